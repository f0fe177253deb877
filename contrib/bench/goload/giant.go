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
	"errors"
	"flag"
	"fmt"
	"log"
	"math"
	"math/rand"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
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

func (k *kind) key(object int) string {
	h := uint64(object+1) * scatter
	return fmt.Sprintf("%sns-%04d/object-%016x", k.prefix, h>>32%2000, h)
}

// A value begins with the time at which it was due.  A quarter of it does not compress.
func (k *kind) value(due int64) string {
	return string(binary.BigEndian.AppendUint64(nil, uint64(due))) + shape[:k.size*3/4] +
		pool()[rand.Intn(1<<20-k.size):][:k.size/4]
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
	kinds   []*kind
	clients [apiServers]*clientv3.Client
	lease   clientv3.LeaseID

	sync.Mutex       // guards the rest, and the kinds
	revision   int64 // the newest that a response has shown

	// For this round.
	start                    int64
	inFlight                 int
	writes, delays, refusals *histogram
	counts                   figures
	errors                   map[string]int
}

func (g *giant) locked(do func()) {
	g.Lock()
	defer g.Unlock()
	do()
}

// An API server keeps to its own endpoint, as under kubeadm.  If that fails, it moves to the next.
func connectAPIServer(api int) *clientv3.Client {
	own := api % len(endpoints)
	return must(clientv3.New(clientv3.Config{Endpoints: slices.Concat(endpoints[own:], endpoints[:own]),
		Logger: zap.NewNop(), TLS: tlsConfig(), DialOptions: []grpc.DialOption{grpc.WithDisableServiceConfig(),
			grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy": "pick_first"}`)}}))
}

// persist repeats a call across a change of leader or an overload.  It returns false if the revision is compacted.
func persist(call func() error) bool {
	for ; ; time.Sleep(100 * time.Millisecond) {
		if err := call(); err == nil || errors.Is(err, rpctypes.ErrCompacted) {
			completed.Add(1)
			return err == nil
		}
	}
}

// list returns false if a compaction has overtaken it.
func (g *giant) list(k *kind, each func(*mvccpb.KeyValue), options ...clientv3.OpOption) bool {
	options = append(options, clientv3.WithRange(clientv3.GetPrefixRangeEnd(k.prefix)), clientv3.WithLimit(giantPage))
	for from, revision := k.prefix, int64(0); ; {
		var page *clientv3.GetResponse
		if !persist(func() (err error) {
			page, err = g.clients[apiServers-1].Get(ctx, from, append(options, clientv3.WithRev(revision))...)
			return err
		}) {
			return false
		}
		for _, kv := range page.Kvs {
			each(kv)
		}
		if !page.More {
			return true
		}
		if from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"; revision == 0 {
			revision = page.Header.Revision
		}
	}
}

// stored calls `each` with the revision of every object in the database.
func (g *giant) stored(k *kind, each func(object int, revision int64)) {
	if !g.list(k, func(kv *mvccpb.KeyValue) {
		each(int(must(strconv.ParseUint(string(kv.Key[len(kv.Key)-16:]), 16, 64))*unscatter-1), kv.ModRevision)
	}, clientv3.WithKeysOnly()) {
		log.Fatalf("cannot list %s", k.prefix)
	}
}

// fill creates the objects that an earlier run has not left.
func (g *giant) fill(k *kind) {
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
			puts = append(puts, clientv3.OpPut(k.key(batch*50+i), k.value(0)))
		}
		revision := must(g.clients[0].Txn(ctx).Then(puts...).Commit()).Header.Revision
		for i := range revisions {
			revisions[i] = revision
		}
	})
}

func (g *giant) write(k *kind, i int, due int64) {
	object, known, options := k.first+i, new(int64), []clientv3.OpOption{clientv3.WithLease(g.lease)}
	if k.revisions != nil {
		object %= len(k.revisions)
		known, options = &k.revisions[object], nil
	}
	g.inFlight++
	go func(key string, expected int64) {
		response, err := g.clients[i%apiServers].Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", expected)).
			Then(clientv3.OpPut(key, k.value(due), options...)).Else(clientv3.OpGet(key)).Commit()
		waited := time.Now().UnixNano() - due
		g.Lock()
		defer g.Unlock()
		switch g.inFlight--; {
		case errors.Is(err, rpctypes.ErrTooManyRequests):
			g.refusals.add(waited)
		case err != nil:
			g.counts["failed"]++
			g.errors[err.Error()]++
		case !response.Succeeded: // an earlier write is unanswered
			for _, kv := range response.Responses[0].GetResponseRange().Kvs {
				*known = max(*known, kv.ModRevision)
			}
			g.counts["conflicts"]++
		default:
			k.acked[i] = response.Header.Revision
			*known, g.revision = max(*known, k.acked[i]), max(g.revision, k.acked[i])
			g.writes.add(waited)
			completed.Add(1)
		}
	}(k.key(object), *known)
}

// The client resumes a watch by itself if its endpoint fails.
func (g *giant) watch(api int, k *kind, last int64) {
	for response := range g.clients[api].Watch(ctx, k.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(last+1)) {
		now := time.Now().UnixNano()
		g.Lock()
		for _, event := range response.Events {
			if event.Type == mvccpb.DELETE { // an earlier run's events have expired
				continue
			}
			if event.Kv.ModRevision <= last {
				log.Fatalf("a watch of %s got revision %d after %d", k.prefix, event.Kv.ModRevision, last)
			}
			if last = event.Kv.ModRevision; event.PrevKv == nil && k.revisions != nil {
				g.counts["no_previous"]++
			}
			if due := int64(binary.BigEndian.Uint64(event.Kv.Value)); due >= g.start {
				k.seen[api][int(math.Round(float64(due-g.start)/k.interval))] = last
				g.delays.add(now - due)
			}
		}
		g.Unlock()
	}
	g.locked(func() { g.counts["watches_cancelled"]++ })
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
	persist(func() error {
		_, err := g.clients[0].Compact(ctx, revision)
		return err
	})
}

func (g *giant) listPods() {
	began, pods, n := time.Now(), g.kinds[2], 0
	if !g.list(pods, func(*mvccpb.KeyValue) { n++ }) {
		log.Print("a compaction has overtaken the list of pods")
	} else if n < len(pods.revisions) {
		log.Fatalf("the list has %d of %d pods", n, len(pods.revisions))
	} else {
		g.locked(func() { g.counts["list_seconds"] = time.Since(began).Seconds() })
	}
}

func (g *giant) offerLoad() {
	listed := make(chan bool)
	time.AfterFunc(time.Duration(*seconds*5e8), func() { g.listPods(); close(listed) })
	second, done, old := int64(0), 0, g.revision
	for more := true; more; time.Sleep(time.Millisecond) {
		g.locked(func() {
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
	g.locked(func() { g.counts["writes_per_s"] = float64(g.writes.n) * 1e9 / float64(time.Now().UnixNano()-g.start) })
	<-listed
}

// missingEvents waits while events still arrive.  Then it counts those of acknowledged writes that did not.
func (g *giant) missingEvents() (missing int) {
	for idle, before := 0, -1; idle < 200; idle++ {
		g.locked(func() {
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
	g.locked(func() {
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
	g.locked(func() {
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
	for api := range g.clients {
		g.clients[api] = connectAPIServer(api)
	}
	client := g.clients[0]
	for _, k := range g.kinds {
		g.fill(k)
	}
	// The first compaction visits all that was filled in.  A running cluster has that behind it.
	for pass := 0; pass < 2; pass++ { // each leaves its last flush to the next
		g.revision = must(client.Put(ctx, "compact_rev_key", "")).Header.Revision
		must(client.Compact(ctx, g.revision, clientv3.WithCompactPhysical()))
	}
	lease := must(client.Grant(ctx, 86400))
	g.lease, g.revision = lease.ID, lease.Revision
	for api := range g.clients {
		for _, k := range g.kinds {
			go g.watch(api, k, g.revision)
		}
	}
	runSteps(func(line string) figures { return g.round(must(strconv.ParseFloat(line, 64))) })
}
