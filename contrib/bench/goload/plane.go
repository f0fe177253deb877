// plane.go - the load of a Kubernetes control plane.
//
// Operations start at random times at a fixed mean rate, whether or not earlier ones have
// finished.  A round ends when every watcher has received every change.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"flag"
	"log"
	"math/rand"
	"slices"
	"sync"
	"time"
)

const pageSize = 500

var (
	rate      = flag.Float64("rate", 200, "plane, reads: operations per second")
	nodeCount = flag.Int("nodes", 500, "plane: nodes; there are as many leases, config maps and events")
	podCount  = flag.Int("pods", 5000, "plane: pods")
)

// The shares add up to 200, which is one second at the default rate.  Each of 500 nodes then
// renews its lease every 10 seconds, as a kubelet does.
var mix = []struct {
	share int
	step
}{
	{50, step{"update", leases}}, {2, step{"update", nodes}}, {4, step{"update", configMaps}},
	{10, step{"create", pods}}, {50, step{"update", pods}}, {10, step{"delete", pods}},
	{30, step{"create", events}},
	{30, step{"get", pods}}, {5, step{"get", configMaps}}, {6, step{"get", leases}},
	{2, step{"list", pods}}, {1, step{"count", nil}},
}

// These run once per round, far more often than in a real cluster, so that every round has them.
var periodic = []step{{"compact", nil}, {"relist", pods}, {"expire", events}}

type step struct {
	verb     string
	resource *resource
}

// A change as both the writer and a watcher see it.  A deletion has no revision or checksum.
type change struct {
	key                string
	revision, previous int64
	checksum           uint32
}

// A backend checks each response against object.last.
type backend interface {
	write(o *object, value []byte) change
	remove(o *object) change
	get(o *object)
	list(r *resource, namespace string)
	count(r *resource)
	expire() []change
	watch(r *resource) []*watcher
}

type watcher struct {
	sync.Mutex
	exclusive bool // no other client writes, so an unexpected event is an error
	revision  int64
	received  map[change]time.Time
}

func (w *watcher) receive(revision int64, c change) {
	w.Lock()
	defer w.Unlock()
	if _, again := w.received[c]; again || revision < w.revision {
		log.Fatalf("a watcher received %+v twice or out of order", c)
	}
	w.revision, w.received[c] = revision, time.Now()
}

func (w *watcher) await(c change) time.Time {
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		w.Lock()
		at, found := w.received[c]
		delete(w.received, c)
		w.Unlock()
		if found {
			return at
		}
		if time.Since(began) > patience/2 {
			log.Fatalf("a watcher did not receive %+v", c)
		}
	}
}

func (w *watcher) checkNothingLeft() {
	w.Lock()
	defer w.Unlock()
	if w.exclusive && len(w.received) > 0 {
		log.Fatalf("a watcher received %d unexpected events; is another client writing?", len(w.received))
	}
}

type write struct {
	change
	resource *resource
	sent     time.Time
	bytes    int
}

type plane struct {
	backend
	compact  func()
	random   *rand.Rand
	watchers map[*resource][]*watcher
	counts   int

	sync.Mutex
	writes []write
}

func newPlane() *plane {
	p := &plane{random: rand.New(rand.NewSource(1)), watchers: map[*resource][]*watcher{}}
	if *apiServer != "" {
		p.backend = newKube()
	} else {
		p.backend = newDirect()
	}
	for _, r := range busy {
		n := *nodeCount
		if r == pods {
			n = *podCount
		}
		for range n {
			r.add()
		}
		inParallel(16, n, func(i int) { p.perform(step{"create", r}, r.live[i]) })
		p.watchers[r] = p.watch(r)
	}
	p.compact = newCompactor()
	return p
}

func (p *plane) schedule() (steps []step) {
	var deck []step
	for _, entry := range mix {
		deck = append(deck, slices.Repeat([]step{entry.step}, entry.share)...)
	}
	for len(steps) < *operations {
		p.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		steps = append(steps, deck...)
	}
	steps = steps[:*operations]
	for i, s := range periodic {
		steps = slices.Insert(steps, *operations*(i+1)/(len(periodic)+1), s)
	}
	return steps
}

// choose returns a step's object, locked.  Steps without one get a placeholder.
func (p *plane) choose(s step) *object {
	r := s.resource
	o := &object{number: p.random.Int()}
	switch s.verb {
	case "create":
		o = r.add()
	case "get", "update":
		o = r.live[o.number%len(r.live)]
	case "delete":
		o, r.live = r.live[0], r.live[1:]
	case "count":
		o.resource = busy[p.counts%len(busy)]
		p.counts++
	}
	o.Lock()
	return o
}

// perform returns the step's latency.
func (p *plane) perform(s step, o *object) time.Duration {
	var changes []change
	var value []byte
	sent := time.Now()
	switch s.verb {
	case "create", "update":
		o.version++
		value = o.encode()
		sent = time.Now()
		o.last = p.write(o, value)
		changes = []change{o.last}
	case "delete":
		changes = []change{p.remove(o)}
	case "expire":
		changes = p.expire()
	case "get":
		p.get(o)
	case "list":
		p.list(s.resource, namespace(o.number))
	case "relist":
		p.list(s.resource, "")
	case "count":
		p.count(o.resource)
	case "compact":
		p.compact()
	}
	latency := time.Since(sent)
	p.Lock()
	defer p.Unlock()
	for _, c := range changes {
		p.writes = append(p.writes, write{c, s.resource, sent, len(value)})
	}
	return latency
}

func (p *plane) round() figures {
	var group sync.WaitGroup
	var all latencies
	byVerb := map[string]*latencies{}
	p.writes = nil
	due := time.Now()
	for _, s := range p.schedule() {
		due = due.Add(time.Duration(p.random.ExpFloat64() / *rate * float64(time.Second)))
		time.Sleep(time.Until(due))
		if s.verb == "delete" && len(s.resource.live) == 1 {
			s.verb = "create" // updates and gets need an object
		}
		if byVerb[s.verb] == nil {
			byVerb[s.verb] = &latencies{}
		}
		o, times := p.choose(s), byVerb[s.verb]
		group.Go(func() {
			defer o.Unlock()
			latency := p.perform(s, o)
			all.add(latency)
			times.add(latency)
		})
	}
	group.Wait()
	out := p.checkDelivery()
	all.report("", out)
	for verb, times := range byVerb {
		times.report(verb+"_", out)
	}
	return out
}

func (p *plane) checkDelivery() figures {
	var delivery latencies
	out := figures{}
	for _, done := range p.writes {
		out["bytes_put"] += float64(done.bytes)
		for _, w := range p.watchers[done.resource] {
			// An expiry deletes hundreds of keys at once, which would dominate the percentiles.
			if at := w.await(done.change); done.revision != 0 {
				delivery.add(at.Sub(done.sent))
			}
		}
	}
	for _, watchers := range p.watchers {
		for _, w := range watchers {
			w.checkNothingLeft()
		}
	}
	delivery.report("watch_", out)
	return out
}
