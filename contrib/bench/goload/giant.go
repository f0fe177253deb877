// giant.go - the storage load of one very large Kubernetes cluster, at fixed rates.
//
// For N nodes, a second has N/10 lease renewals, N/300 node updates, N/50 pod updates and N/100 events.
// Every write is a compare-and-set.  Each of three API servers watches all four resources with previous
// values.  History is compacted every 20 s, and one API server lists all pods in the middle of a round.
// Latency counts from the moment at which a write was due.
//
// It prints "ready", and runs a round for each line of input, which is a factor for the rates.  A round
// prints "done" when the load ends, then checks that nothing was lost, and prints its figures.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"encoding/binary"
	"encoding/hex"
	"flag"
	"fmt"
	"log"
	"math"
	"math/rand"
	"runtime"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
)

const (
	compactEvery = 20 * time.Second
	giantPage    = 10000
	scatter      = 0x9e3779b97f4a7c15
	unscatter    = 0xf1de83e19937733d // its inverse
)

var (
	maxWrites = flag.Int("max-writes", 3000, "giant: writes in flight, beyond which the API servers drop new ones")
	timeline  = flag.Bool("timeline", false, "giant: log the writes and the longest waits of each second")
	shape     = strings.Repeat(`"name":"app","image":"registry.example/app:1.2.3","resources":{"limits":{"cpu":"1"}},`, 100)
)

type kind struct {
	prefix    string
	size      int
	perSecond float64
	revisions []int64 // by object.  Events have none, because they are only created
	first     int     // the object of this round's first write

	// For this round.  The revisions are by write.
	interval float64
	sent     int
	acked    []int64
	seen     [apiServers][]int64
}

func (k *kind) key(out []byte, object int) []byte {
	h := uint64(object+1) * scatter
	space := h >> 32 % 2000
	out = append(append(out, k.prefix...), "ns-"...)
	out = append(out, byte('0'+space/1000), byte('0'+space/100%10), byte('0'+space/10%10), byte('0'+space%10))
	return hex.AppendEncode(append(out, "/object-"...), binary.BigEndian.AppendUint64(make([]byte, 0, 8), h))
}

// A value begins with the time at which it was due.  A quarter of it does not compress.
func (k *kind) value(out []byte, due int64) []byte {
	out = append(binary.BigEndian.AppendUint64(out, uint64(due)), shape[:k.size*3/4]...)
	return append(out, pool()[rand.Intn(1<<20-k.size):][:k.size/4]...)
}

func (k *kind) end() []byte {
	return []byte(clientv3.GetPrefixRangeEnd(k.prefix))
}

// A histogram has steps of 0.1 ms, up to two minutes.
type histogram struct {
	counts [1200000]uint32
	n      int
	recent int64 // the longest of this second
}

func (h *histogram) add(ns int64) {
	h.counts[min(max(ns/1e5, 0), int64(len(h.counts)-1))]++
	h.n++
	h.recent = max(h.recent, ns)
}

func (h *histogram) report(prefix string, out figures) {
	out[prefix+"operations"] = float64(h.n)
	for name, rank := range map[string]int{"p50_ms": h.n / 2, "p99_ms": h.n * 99 / 100, "max_ms": h.n - 1} {
		for step := 0; h.n > 0 && rank >= 0; step++ {
			rank -= int(h.counts[step])
			out[prefix+name] = float64(step+1) / 10
		}
	}
}

type giant struct {
	kinds    []*kind
	conns    [apiServers]*leanConn
	watched  [apiServers][4]int64 // the last revision of each watch
	lease    int64
	revision int64 // the newest that a response has shown
	scratch  [4]message

	// For this round.
	start                    int64
	inFlight                 int
	writes, delays, refusals *histogram
	counts                   figures
	errors                   map[string]int
}

func locked(do func()) {
	leanLock.Lock()
	defer leanLock.Unlock()
	do()
}

// ask repeats a call across a change of leader.  `buffer` saves allocations for large responses.
func (g *giant) ask(api int, method string, request message, buffer *[]byte, use func(message)) codes.Code {
	for ended := make(chan codes.Code, 1); ; time.Sleep(100 * time.Millisecond) {
		call := &leanCall{method: method, request: request.framed, partial: (*buffer)[:0],
			message: func(m []byte) { use(m) }, end: func(code codes.Code, _ string) { ended <- code }}
		locked(func() { g.conns[api].start(call) })
		if code := <-ended; code != codes.Unavailable && code != codes.ResourceExhausted {
			*buffer = call.partial
			completed.Add(1)
			return code
		}
	}
}

// list returns false if a compaction has overtaken it.
func (g *giant) list(k *kind, keysOnly bool, each func(kv message)) bool {
	var buffer []byte
	for from, revision, more := []byte(k.prefix), int64(0), true; more; {
		request := message{}.bytes(1, from).bytes(2, k.end()).number(3, giantPage).number(4, revision)
		if more = false; keysOnly {
			request = request.number(8, 1)
		}
		if g.ask(apiServers-1, "KV/Range", request, &buffer, func(m message) {
			var last message
			for len(m) > 0 {
				switch field, _, content := m.next(); {
				case field == 1 && revision == 0:
					revision, _ = content.find(3)
				case field == 2:
					last = content
					each(content)
				case field == 3:
					_, key := last.find(1)
					from, more = append(append(from[:0], key...), 0), true
				}
			}
		}) != codes.OK {
			return false
		}
	}
	return true
}

// stored calls `each` with the revision of every object in the database.
func (g *giant) stored(k *kind, each func(object int, revision int64)) {
	if !g.list(k, true, func(kv message) {
		_, key := kv.find(1)
		revision, _ := kv.find(3)
		each(int(must(strconv.ParseUint(string(key[len(key)-16:]), 16, 64))*unscatter-1), revision)
	}) {
		log.Fatalf("cannot list %s", k.prefix)
	}
}

// fill creates the objects that an earlier run has not left.
func (g *giant) fill(client clientv3.KV, k *kind) {
	newest := int64(0)
	g.stored(k, func(object int, revision int64) {
		if object < len(k.revisions) {
			k.revisions[object] = revision
		}
		if k.revisions == nil {
			k.first = max(k.first, object+1)
		} else if revision > newest {
			newest, k.first = revision, object+1
		}
	})
	inParallel(8, (len(k.revisions)+49)/50, func(batch int) {
		revisions := k.revisions[batch*50 : min(batch*50+50, len(k.revisions))]
		if revisions[len(revisions)-1] != 0 {
			return
		}
		var puts []clientv3.Op
		for i := range revisions {
			puts = append(puts, clientv3.OpPut(string(k.key(nil, batch*50+i)), string(k.value(nil, 0))))
		}
		revision := must(client.Txn(ctx).Then(puts...).Commit()).Header.Revision
		for i := range revisions {
			revisions[i] = revision
		}
	})
}

func (g *giant) write(k *kind, i int, due int64) {
	object, known := k.first+i, new(int64)
	if k.revisions != nil {
		object %= len(k.revisions)
		known = &k.revisions[object]
	}
	g.inFlight++
	g.conns[i%apiServers].start(&leanCall{method: "KV/Txn", request: func(out []byte) []byte {
		key, a, b, txn := k.key(g.scratch[0][:0], object), g.scratch[1], g.scratch[2], g.scratch[3]
		txn = txn.bytes(1, a.number(2, 2).bytes(3, key).number(6, *known))
		put := a.bytes(1, key).bytes(2, k.value(b, due))
		if k.revisions == nil {
			put = put.number(3, g.lease)
		}
		txn = txn.bytes(2, b.bytes(2, put))
		return txn.bytes(3, b.bytes(1, a.bytes(1, key))).framed(out)
	}, message: func(m []byte) {
		if succeeded, _ := message(m).find(2); succeeded == 0 { // an earlier write is unanswered
			current, _ := message(m).find(3, 1, 2, 3)
			*known = max(*known, current)
			g.counts["conflicts"]++
			return
		}
		k.acked[i], _ = message(m).find(1, 3)
		*known, g.revision = max(*known, k.acked[i]), max(g.revision, k.acked[i])
		g.writes.add(time.Now().UnixNano() - due)
		completed.Add(1)
	}, end: func(code codes.Code, text string) {
		if g.inFlight--; code == codes.ResourceExhausted && text == "etcdserver: too many requests" {
			g.refusals.add(time.Now().UnixNano() - due)
		} else if code != codes.OK {
			g.counts["failed"]++
			g.errors[text]++
		}
	}})
}

func (g *giant) receiveEvents(api int, m message) {
	for id, now := int64(0), time.Now().UnixNano(); len(m) > 0; {
		switch field, number, event := m.next(); field {
		case 2:
			id = number
		case 4:
			g.counts["watches_cancelled"]++
		case 11:
			_, kv := event.find(2)
			revision, _ := kv.find(3)
			_, value := kv.find(5)
			if value == nil { // an earlier run's events have expired
				continue
			}
			k, due := g.kinds[id], int64(binary.BigEndian.Uint64(value))
			if revision <= g.watched[api][id] {
				log.Fatalf("a watch of %s got revision %d after %d", k.prefix, revision, g.watched[api][id])
			}
			if _, previous := event.find(3); previous == nil && k.revisions != nil {
				g.counts["no_previous"]++
			}
			if g.watched[api][id] = revision; due >= g.start {
				k.seen[api][int(math.Round(float64(due-g.start)/k.interval))] = revision
				g.delays.add(now - due)
			}
		}
	}
}

// watch keeps an API server's watches open, on the next endpoint if its own fails.
func (g *giant) watch(api int) {
	for next, ended := api+1, make(chan bool, 1); ; next++ {
		locked(func() {
			g.conns[api].start(&leanCall{method: "Watch/Watch", stream: true, request: func(out []byte) []byte {
				for id, k := range g.kinds {
					create := message{}.bytes(1, []byte(k.prefix)).bytes(2, k.end()).number(3, g.watched[api][id]+1).number(6, 1)
					out = message{}.bytes(1, create).framed(out)
				}
				return out
			}, message: func(m []byte) { g.receiveEvents(api, m) },
				end: func(codes.Code, string) { ended <- g.conns[api].closed }})
		})
		lost := <-ended
		if time.Sleep(50 * time.Millisecond); !lost {
			continue
		}
		if conn, err := dialLean(endpoints[next%len(endpoints)]); err == nil {
			locked(func() { g.conns[api] = conn; g.counts["reconnects"]++ })
		}
	}
}

// sendDue returns false once all writes are sent.
func (g *giant) sendDue() (more bool) {
	now := time.Now().UnixNano()
	for {
		var next *kind
		due := int64(math.MaxInt64)
		for _, k := range g.kinds {
			if at := g.start + int64(float64(k.sent)*k.interval); k.sent < len(k.acked) && at < due {
				next, due = k, at
			}
		}
		if due > now {
			return next != nil
		}
		if next.sent++; g.inFlight < *maxWrites {
			g.write(next, next.sent-1, due)
		} else {
			g.counts["dropped"]++
		}
	}
}

func (g *giant) compact(revision int64) {
	g.ask(0, "KV/Compact", message{}.number(1, revision), new([]byte), func(message) {})
}

func (g *giant) listPods() {
	began, pods, n := time.Now(), g.kinds[2], 0
	if !g.list(pods, false, func(message) { n++ }) {
		log.Print("a compaction has overtaken the list of pods")
	} else if n < len(pods.revisions) {
		log.Fatalf("the list has %d of %d pods", n, len(pods.revisions))
	} else {
		locked(func() { g.counts["list_seconds"] = time.Since(began).Seconds() })
	}
}

func (g *giant) offerLoad() {
	listed := make(chan bool)
	time.AfterFunc(time.Duration(*seconds*5e8), func() { g.listPods(); close(listed) })
	second, done, old := int64(0), 0, g.revision
	for more := true; more; time.Sleep(time.Millisecond) {
		locked(func() {
			if more = g.sendDue() || g.inFlight > 0; (time.Now().UnixNano()-g.start)/1e9 == second {
				return
			}
			if second++; second%int64(compactEvery.Seconds()) == 0 && float64(second) < *seconds {
				go g.compact(old)
				old = g.revision
			}
			if *timeline {
				log.Printf("%3d s: %6d writes, longest %4d ms, to a watcher %4d ms", second, g.writes.n-done,
					g.writes.recent/1e6, g.delays.recent/1e6)
			}
			done, g.writes.recent, g.delays.recent = g.writes.n, 0, 0
		})
	}
	locked(func() { g.counts["writes_per_s"] = float64(g.writes.n) * 1e9 / float64(time.Now().UnixNano()-g.start) })
	<-listed
}

// missingEvents waits while events still arrive.  Then it counts those of acknowledged writes that did not.
func (g *giant) missingEvents() (missing int) {
	for idle, before := 0, -1; idle < 200; idle++ {
		locked(func() {
			if missing = 0; g.delays.n != before {
				idle, before = 0, g.delays.n
				completed.Add(1)
			}
			for _, k := range g.kinds {
				for _, seen := range k.seen {
					for i, revision := range k.acked {
						if revision != 0 && seen[i] != revision {
							missing++
						}
					}
				}
			}
		})
		if missing == 0 {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return missing
}

// lostWrites counts the objects that are absent, or older than their last acknowledged write.
func (g *giant) lostWrites(k *kind) (lost int) {
	wanted, first := k.revisions, 0
	if wanted == nil {
		wanted, first = k.acked, k.first
	}
	for _, revision := range wanted {
		lost += int(min(revision, 1))
	}
	g.stored(k, func(object int, revision int64) {
		if i := object - first; i >= 0 && i < len(wanted) && wanted[i] != 0 && revision >= wanted[i] {
			lost--
		}
	})
	return lost
}

func (g *giant) round(factor float64) figures {
	locked(func() {
		for _, k := range g.kinds {
			n := int(k.perSecond * factor * *seconds)
			k.first, k.sent, k.interval, k.acked = k.first+k.sent, 0, 1e9/(k.perSecond*factor), make([]int64, n)
			for api := range k.seen {
				k.seen[api] = make([]int64, n)
			}
		}
		g.writes, g.delays, g.refusals, g.errors = new(histogram), new(histogram), new(histogram), map[string]int{}
		g.start = time.Now().UnixNano()
	})
	g.offerLoad()
	fmt.Println("done")
	out := figures{"events_missing": float64(g.missingEvents())}
	for _, k := range g.kinds {
		out["lost"] += float64(g.lostWrites(k))
	}
	locked(func() {
		g.writes.report("", out)
		g.delays.report("watch_", out)
		g.refusals.report("refused_", out)
		for name, n := range g.counts {
			out[name] = n
		}
		clear(g.counts)
		for text, n := range g.errors {
			log.Printf("%d writes failed: %s", n, text)
		}
	})
	return out
}

func runGiant() {
	n := *nodeCount
	g := &giant{counts: figures{}, start: math.MaxInt64, kinds: []*kind{
		{prefix: "/registry/leases/", size: 480, perSecond: float64(n) / 10, revisions: make([]int64, max(n, *keys-4*n))},
		{prefix: "/registry/minions/", size: 6144, perSecond: float64(n) / 300, revisions: make([]int64, n)},
		{prefix: "/registry/pods/", size: 4096, perSecond: float64(n) / 50, revisions: make([]int64, 3*n)},
		{prefix: "/registry/events/", size: 600, perSecond: float64(n) / 100}}}
	for i := range g.scratch {
		g.scratch[i] = make(message, 0, 8192)
	}
	for api := range g.conns {
		g.conns[api] = must(dialLean(endpoints[api%len(endpoints)]))
	}
	client := connect(endpoints[0], "")
	for _, k := range g.kinds {
		g.fill(client.KV, k)
	}
	// The first compaction visits all that was filled in.  A running cluster has that behind it.
	for pass := 0; pass < 2; pass++ { // each leaves its last flush to the next
		g.revision = must(client.Put(ctx, "compact_rev_key", "")).Header.Revision
		must(client.Compact(ctx, g.revision, clientv3.WithCompactPhysical()))
	}
	lease := must(client.Grant(ctx, 86400))
	g.lease, g.revision = int64(lease.ID), lease.Revision
	client.Close()
	runtime.GOMAXPROCS(1) // more threads would only wake each other
	for api := range g.conns {
		g.watched[api] = [4]int64{g.revision, g.revision, g.revision, g.revision}
		go g.watch(api)
	}
	runSteps(func(line string) figures { return g.round(must(strconv.ParseFloat(line, 64))) })
}
