// requests.go - one kind of request at full speed, on the same keys as t4-bench.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	connections  = flag.Int("connections", 4, "connections")
	inFlight     = flag.Int("in-flight", 16, "requests in flight on each connection")
	seconds      = flag.Float64("seconds", 0, "length of a round, instead of --operations; not for plane")
	keys         = flag.Int("keys", 10000, "number of keys")
	valueSize    = flag.Int("value-size", 256, "bytes in a value")
	seed         = flag.Int64("seed", 0, "selects the sequence of random keys")
	rangeKeys    = flag.Int("range-keys", 1000, "keys in a range or page")
	idleWatchers = flag.Int("idle-watchers", 0, "watchers of prefixes that never change")
	podSpaces    = flag.Int("namespaces", 0, "fill, get, put: the keys of t4-bench --namespaces --prefix=/registry/pods/")
	values       = flag.String("values", "same", "how much of a value is random: same (nothing), quarter or random")

	randomQuarters = map[string]int{"same": 0, "quarter": 1, "random": 4}
	letters        = sync.OnceValue(func() string {
		return strings.Repeat("v", *valueSize-*valueSize*randomQuarters[*values]/4)
	})
	pool = sync.OnceValue(func() string {
		bytes := make([]byte, poolSize+*valueSize)
		rand.New(rand.NewSource(1)).Read(bytes)
		return string(bytes)
	})
)

const poolSize = 16 << 20 // bytes that the random parts of values are cut from

func value() string {
	n := *valueSize - len(letters())
	if n == 0 {
		return letters()
	}
	return pool()[rand.Intn(poolSize):][:n] + letters()
}

type request func(clientv3.KV, *rand.Rand)

var requests = map[string]request{
	"put": func(kv clientv3.KV, random *rand.Rand) {
		must(kv.Put(ctx, key(random.Intn(*keys)), value()))
	},
	"get": func(kv clientv3.KV, random *rand.Rand) {
		read(kv, random.Intn(*keys), 1, 1)
	},
	"range": func(kv clientv3.KV, random *rand.Rand) {
		first := random.Intn(*keys - *rangeKeys + 1)
		read(kv, first, *rangeKeys, *rangeKeys, clientv3.WithRange(key(first+*rangeKeys)))
	},
	// The start varies, so that a server cannot reuse its last count.
	"page": func(kv clientv3.KV, random *rand.Rand) {
		first := random.Intn(*keys/10 + 1)
		read(kv, first, *rangeKeys, *keys-first, clientv3.WithRange(key(*keys)),
			clientv3.WithLimit(int64(*rangeKeys)))
	},
	"list": func(kv clientv3.KV, _ *rand.Rand) {
		found := must(kv.Get(ctx, "/registry/pods/", clientv3.WithPrefix(), clientv3.WithLimit(int64(*rangeKeys))))
		if len(found.Kvs) != min(*rangeKeys, *keys) || found.Count != int64(*keys) {
			log.Fatalf("a list returned %d of %d keys, but there are %d", len(found.Kvs), found.Count, *keys)
		}
	},
}

// Must match key() in load/requests.c.
func key(number int) string {
	if *podSpaces > 0 {
		hash := uint64(number)
		hash = (hash ^ hash>>30) * 0xbf58476d1ce4e5b9
		hash = (hash ^ hash>>27) * 0x94d049bb133111eb
		hash ^= hash >> 31
		return fmt.Sprintf("/registry/pods/ns-%04d/pod-%016x", hash%uint64(*podSpaces), hash)
	}
	return fmt.Sprintf("k%063d", number)
}

func read(kv clientv3.KV, first, n, count int, options ...clientv3.OpOption) {
	found := must(kv.Get(ctx, key(first), options...))
	if len(found.Kvs) != n || found.Count != int64(count) || found.More != (count > n) {
		log.Fatalf("a read returned %d of %d keys, expected %d of %d", len(found.Kvs), found.Count, n, count)
	}
	if last := found.Kvs[n-1]; string(last.Key) != key(first+n-1) || len(last.Value) != *valueSize ||
		string(last.Value[*valueSize-len(letters()):]) != letters() {
		log.Fatalf("a read from %s returned the wrong key or value", key(first))
	}
}

func fill() figures {
	client := connect(endpoints[0], *tokenFile)
	batch := min(125, 1+(256<<10)/(*valueSize+1)) // within the default limits of a transaction
	var times latencies
	inParallel(4, (*keys+batch-1)/batch, func(i int) {
		var puts []clientv3.Op
		for n := i * batch; n < min(*keys, (i+1)*batch); n++ {
			puts = append(puts, clientv3.OpPut(key(n), value()))
		}
		sent := time.Now()
		must(client.Txn(ctx).Then(puts...).Commit())
		times.add(time.Since(sent))
	})
	out := figures{"operations": float64(*keys)}
	times.report("txn_", out)
	return out
}

// etcd drops writes while its leader changes, so no put waits for another.
func sendProbes() {
	client, began := connect(endpoints[0], *tokenFile), time.Now()
	var printing sync.Mutex // keeps the times in order
	go func() {
		for range time.Tick(time.Duration(1e9 / *rate)) {
			go func() {
				if _, err := client.Put(ctx, "probe", ""); err == nil {
					completed.Add(1)
					printing.Lock()
					defer printing.Unlock()
					fmt.Println(time.Since(began).Seconds())
				}
			}()
		}
	}()
	must(io.Copy(io.Discard, os.Stdin))
}

func prepareUpdates() func() figures {
	client, k := connect(endpoints[0], *tokenFile).Client, key(0)
	revision := must(client.Put(ctx, k, value())).Header.Revision
	responses := startWatch(client, k)
	return func() figures {
		inParallel(1, *operations, func(int) {
			unchanged := clientv3.Compare(clientv3.ModRevision(k), "=", revision)
			revision = must(client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(k, value())).Commit()).Header.Revision
			if events := (<-responses).Events; len(events) != 1 || events[0].Kv.ModRevision != revision {
				log.Fatalf("the event of revision %d is missing", revision)
			}
		})
		return figures{"operations": float64(*operations)}
	}
}

func prepareRequests(send request) func() figures {
	clients := make([]*clientv3.Client, *connections)
	for i := range clients {
		clients[i] = connect(endpoints[0], *tokenFile).Client
	}
	for i := range *idleWatchers {
		startWatch(clients[i%len(clients)], key(i%*keys)+"/")
	}
	randoms := make([]*rand.Rand, *connections**inFlight)
	for i := range randoms {
		randoms[i] = rand.New(rand.NewSource(*seed<<20 + int64(i)))
	}
	return func() figures {
		var times latencies
		var started atomic.Int64
		began := time.Now()
		more := func() bool {
			n := int(started.Add(1))
			if *seconds > 0 {
				return n == 1 || time.Since(began).Seconds() < *seconds
			}
			return n <= *operations
		}
		inParallel(len(randoms), len(randoms), func(i int) {
			for more() {
				sent := time.Now()
				send(clients[i%len(clients)].KV, randoms[i])
				times.add(time.Since(sent))
			}
		})
		out := figures{}
		times.report("", out)
		return out
	}
}
