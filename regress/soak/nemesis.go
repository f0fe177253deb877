// SPDX-License-Identifier: Apache-2.0

package main

// Faults of processes, of the network and of the bucket. disks.go has those of disks.

import (
	"math/rand"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// An action returns true if it did something.
type action struct {
	name   string
	weight int
	fn     func(*round, *rand.Rand) bool
}

func (r *round) chooser(kind, only string, all []action, stage sync.Locker, lo, hi int) func(*rand.Rand) {
	var list []action
	names := strings.Split(only, ",")
	for _, a := range all {
		if !slices.Contains(names, "-"+a.name) && (only == "" || only[0] == '-' || slices.Contains(names, a.name)) {
			list = append(list, slices.Repeat([]action{a}, a.weight)...)
		}
	}
	return func(g *rand.Rand) {
		eventually(time.Duration(lo+g.Intn(hi-lo+1))*time.Millisecond, r.stop.Load)
		if len(list) == 0 {
			return
		}
		stage.Lock()
		defer stage.Unlock()
		if !r.stop.Load() {
			if a := pick(g, list...); a.fn(r, rand.New(rand.NewSource(g.Int63()))) {
				r.count(kind + ":" + a.name)
			}
		}
	}
}

// randomFaults runs the chosen faults and operations, several at once, for the round's time.
func (r *round) randomFaults(g *rand.Rand, faults, ops string) {
	var nemeses sync.WaitGroup
	shared := r.stage.RLocker()
	repeat(g, &nemeses, &r.stop, r.chooser("fault", faults, faultList, shared, 200, 2500))
	repeat(g, &nemeses, &r.stop, r.chooser("fault", faults, faultList, shared, 1000, 8000))
	if ms := int(min(*duration, time.Minute).Milliseconds()); r.mayVote() {
		repeat(g, &nemeses, &r.stop, r.chooser("fault", faults, directedList, &r.stage, ms/4, ms/2))
	}
	for range 2 {
		repeat(g, &nemeses, &r.stop, r.chooser("op", ops, opList, shared, 100, 1200))
		if r.isFleet() {
			repeat(g, &nemeses, &r.stop, r.chooser("op", ops, fleetOpList, shared, 100, 1500))
		}
	}
	time.Sleep(*duration)
	r.stop.Store(true)
	nemeses.Wait()
}

// victim is the leader half of the time.
func (r *round) victim(g *rand.Rand) *node {
	x := r.any(g)
	if g.Intn(2) == 0 {
		if l := r.leader(pick(g, r.database, r.database, "")); l != nil {
			x = l
		}
	}
	return x
}

func owning(fn func(r *round, g *rand.Rand, x *node) bool) func(*round, *rand.Rand) bool {
	return func(r *round, g *rand.Rand) bool {
		x := r.victim(g)
		if !x.busy.TryLock() {
			return false
		}
		defer x.busy.Unlock()
		return fn(r, g, x)
	}
}

func downtime(g *rand.Rand) { nap(g, 0, pick(g, 100, 2000, 2000, 9000)) }

func restart(s syscall.Signal) func(*round, *rand.Rand) bool {
	return owning(func(r *round, g *rand.Rand, x *node) bool { x.end(s); downtime(g); x.start(); return true })
}

func (r *round) freeze(g *rand.Rand, x *node) bool {
	r.say("%s frozen", x.name)
	defer r.silence(x)()
	x.signal(syscall.SIGSTOP)
	nap(g, 300, pick(g, 1500, 3000, 9000))
	x.signal(syscall.SIGCONT)
	r.say("%s thawed", x.name)
	return true
}

func (r *round) node(name string) *node { return r.nodes[name[1]-'0'] }

func (r *round) storeFault(g *rand.Rand, f storeFault) bool {
	who := "*"
	if g.Intn(2) == 0 {
		who = r.victim(g).name
	}
	f.onlyPrefix = pick(g, "", "", "", "manifest", "leader-lock", "wal/", "sst/")
	r.say("bucket for %s: %+v", who, f)
	r.s3.setFault(who, &f)
	nap(g, 500, 6000)
	r.s3.setFault(who, nil)
	r.say("bucket for %s is well", who)
	return true
}

// springTrap kills or freezes a server in the middle of a request to the bucket.
func (r *round) springTrap(g *rand.Rand, method, key string, wait time.Duration) bool {
	t, hit := &trap{method: method, key: key, after: g.Intn(2) == 0}, make(chan *node, 1)
	sig := pick(g, syscall.SIGKILL, syscall.SIGSTOP)
	var mu sync.Mutex
	open := true
	t.fn = func(who string) {
		mu.Lock()
		defer mu.Unlock()
		if x := r.node(who); open && x.busy.TryLock() {
			r.say("%s gets %v at %s %s (after=%v)", who, sig, method, key, t.after)
			x.expected.Store(sig == syscall.SIGKILL)
			x.signal(sig)
			hit <- x
		}
	}
	r.s3.setTrap(t)
	for end := time.Now().Add(wait); len(hit) == 0 && time.Now().Before(end); {
		time.Sleep(20 * time.Millisecond)
	}
	mu.Lock()
	open = false
	mu.Unlock()
	if len(hit) == 0 {
		return false
	}
	x := <-hit
	defer x.busy.Unlock()
	if sig == syscall.SIGSTOP {
		return r.freeze(g, x)
	}
	<-x.exited
	downtime(g)
	x.start()
	return true
}

var faultList = []action{
	{"kill", 4, restart(syscall.SIGKILL)},
	{"term", 3, restart(syscall.SIGTERM)},
	{"freeze", 4, owning((*round).freeze)},
	{"damage", 4, badDisk((*round).flipBits)},
	{"set-back", 4, badDisk((*round).setBack)},
	{"moved", 1, badDisk((*round).move)},
	{"wipe", 2, badDisk((*round).wipe)},
	{"clone", 3, badDisk((*round).clone)},
	{"absent", 1, badDisk((*round).stayAway)},
	{"evict", 3, (*round).evict},
	{"image", 3, owning(func(r *round, g *rand.Rand, x *node) bool {
		if !r.diskMu.TryLock() { // an image of a bad disk would bring its fault back later
			return false
		}
		defer r.diskMu.Unlock()
		return r.takeImage(x)
	})},
	{"engine", 1, owning(func(r *round, g *rand.Rand, x *node) bool {
		x.end(pick(g, syscall.SIGKILL, syscall.SIGTERM))
		dirs := x.directories()
		g.Shuffle(len(dirs), func(i, j int) { dirs[i], dirs[j] = dirs[j], dirs[i] })
		for _, dir := range dirs[:1+g.Intn(len(dirs))] {
			r.say("%s loses its engine", dir)
			must(os.RemoveAll(dir + "/engine"))
		}
		downtime(g)
		x.start()
		return true
	})},
	{"all", 1, func(r *round, g *rand.Rand) bool {
		var wg sync.WaitGroup
		sig := pick(g, syscall.SIGKILL, syscall.SIGTERM)
		for _, x := range r.nodes {
			if d := time.Duration(g.Intn(3000)) * time.Millisecond; x.busy.TryLock() {
				wg.Go(func() { x.end(sig); time.Sleep(d); x.start(); x.busy.Unlock() })
			}
		}
		wg.Wait()
		return true
	}},
	{"partition", 6, func(r *round, g *rand.Rand) bool {
		x := r.victim(g)
		if !x.netBusy.TryLock() {
			return false
		}
		defer x.netBusy.Unlock()
		others := without(r.nodes, x)
		if g.Intn(2) == 0 {
			others = []*node{pick(g, others...)}
		}
		in, out, way, bucket := others, others, pick(g, "both", "in", "out"), g.Intn(3) == 0
		if way == "in" {
			out = nil
		} else if way == "out" {
			in = nil
		}
		r.say("%s cut (%s) from %d servers, first %s; bucket too: %v", x.name, way, len(others), others[0].name, bucket)
		defer r.silence(x)()
		if x.partition(in, out); bucket {
			r.s3.setFault(x.name, &storeFault{hang: true})
			defer r.s3.setFault(x.name, nil)
		}
		nap(g, 400, pick(g, 2000, 5000, 10000))
		x.partition(nil, nil)
		r.say("%s reconnected", x.name)
		return true
	}},
	{"stutter", 3, owning(func(r *round, g *rand.Rand, x *node) bool { // too short for a failover
		r.say("%s stutters", x.name)
		for range 10 {
			x.signal(syscall.SIGSTOP)
			nap(g, 50, 350)
			x.signal(syscall.SIGCONT)
			nap(g, 20, 200)
		}
		return true
	})},
	{"outage", 2, func(r *round, g *rand.Rand) bool {
		return r.storeFault(g, pick(g, storeFault{outage: true}, storeFault{hang: true}))
	}},
	{"blackout", 2, func(r *round, g *rand.Rand) bool {
		defer r.dropBucket(pick(g, r.nodes, without(r.nodes, r.victim(g))))()
		nap(g, 500, 8000)
		return true
	}},
	{"switch", 8, (*round).switchMode},
	{"slow", 2, func(r *round, g *rand.Rand) bool {
		return r.storeFault(g, storeFault{latency: pick[time.Duration](g, 30, 150, 600) * time.Millisecond})
	}},
	{"flaky", 3, func(r *round, g *rand.Rand) bool {
		return r.storeFault(g, storeFault{before: .1, after: .15, late: .15, latency: 10 * time.Millisecond})
	}},
	{"trap", 3, func(r *round, g *rand.Rand) bool {
		t := pick(g, "PUT leader-lock", "PUT manifest", "PUT wal/", "PUT checkpoint/", "PUT log/", "PUT branches/", "GET sst/", "GET run/", "GET wal/", "POST ")
		method, key, _ := strings.Cut(t, " ")
		return r.springTrap(g, method, key, 4*time.Second)
	}},
}
