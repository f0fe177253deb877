// SPDX-License-Identifier: Apache-2.0

package main

// The two modes of elections, and faults that are directed at voters. Chance would rarely
// produce these, and each runs alone, so it knows who must answer and who must not.

import (
	"bytes"
	"encoding/json"
	"math/rand"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// For starting, reconnecting and a few split votes on a busy machine. It is below memberWait.
	electionTime = 8 * time.Second
	// A leader gives up a switch after 8 s, and the others then elect.
	switchTime = 12 * time.Second
)

func electionsFlag(byMajority bool) string {
	if byMajority {
		return "majority"
	}
	return "lock"
}

func (r *round) mayVote() bool { return r.elections != "lock" }

func (r *round) voters() []*node {
	if r.replica {
		return r.nodes[:r.size-1]
	}
	return r.primary.nodes
}

func without(all []*node, some ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(all), func(x *node) bool { return slices.Contains(some, x) })
}

func names(nodes []*node) (list []string) {
	for _, x := range nodes {
		list = append(list, x.name)
	}
	return list
}

func together(nodes []*node, fn func(*node)) {
	var wg sync.WaitGroup
	for _, x := range nodes {
		wg.Go(func() { fn(x) })
	}
	wg.Wait()
}

// minority returns as many voters as may fail: `first`, and others that are not spared.
func (r *round) minority(g *rand.Rand, first *node, spared ...*node) []*node {
	rest := without(r.voters(), append(spared, first)...)
	g.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	return append(rest[:(len(r.voters())-1)/2-1], first)
}

func (r *round) follower(g *rand.Rand, leader *node) *node {
	return pick(g, without(r.voters(), leader)...)
}

// --- the mode ---

type mode struct {
	Elections string
	Voters    int
}

func (x *node) mode(database string) (s mode) {
	_, text := x.page(database, "/status")
	json.Unmarshal([]byte(text), &s)
	return s
}

// settle waits until all servers are ready, in the mode of their flags. It returns the leader, or nil.
func (r *round) settle() (leader *node) {
	want := mode{Elections: electionsFlag(r.wantsVotes.Load())}
	if r.wantsVotes.Load() {
		want.Voters = len(r.voters())
	}
	var late *node
	if !eventually(75*time.Second, func() bool {
		for _, late = range r.primary.nodes {
			if !r.serves(late) || late.mode("") != want || late.mode(r.database) != want {
				return false
			}
		}
		leader = r.leader(r.database)
		return leader != nil
	}) {
		_, ready := late.page("", "/readyz")
		r.fail("not-settled", "%s has %v, want %v: %s", late.name, late.mode(r.database), want, ready)
	}
	return leader
}

func (x *node) restart(s syscall.Signal) { x.end(s); x.start() }

// switchMode restarts each server with the other flag, whatever else is going on.
func (r *round) switchMode(g *rand.Rand) bool {
	if r.elections != "both" {
		return false
	}
	r.wantsVotes.Store(!r.wantsVotes.Load())
	r.say("switching to %s", electionsFlag(r.wantsVotes.Load()))
	for _, i := range g.Perm(r.size) {
		x := r.nodes[i]
		x.busy.Lock()
		x.restart(pick(g, syscall.SIGTERM, syscall.SIGKILL))
		x.busy.Unlock()
		nap(g, 0, 1500)
	}
	return true
}

// --- who answers ---

// mustServe is the check of liveness.
func (r *round) mustServe(group []*node, within time.Duration) {
	together(group, func(x *node) {
		var err error
		if eventually(within, func() bool { err = r.put(x, "/probe", 0, 0); return err == nil }) {
			r.count("checked-liveness")
		} else if !slices.ContainsFunc(group, (*node).hadToStop) {
			r.fail("no-progress", "%s of %v took no write within %v: %v", x.name, names(group), within, err)
		}
	})
}

func (r *round) mustRefuse(group []*node, d time.Duration) {
	end := time.Now().Add(d)
	probe := func(what string, request func(*node) error) {
		together(group, func(x *node) {
			if eventually(time.Until(end), func() bool { return request(x) == nil }) {
				r.fail("no-quorum", "%s answered a %s, although it reaches only %v", x.name, what, names(group))
			}
			r.count("checked-refusals")
		})
	}
	var wg sync.WaitGroup
	wg.Go(func() { probe("write", func(x *node) error { return r.put(x, "/probe", 0, 0) }) })
	probe("read", func(x *node) error { _, err := r.get(x, &pb.RangeRequest{Key: []byte("/probe")}); return err })
	wg.Wait()
}

// split cuts the group off from all other servers.
func (r *round) split(group []*node) (heal func()) {
	others := without(r.nodes, group...)
	r.say("%v cut from the others", names(group))
	endSilence := r.silence(group[0])
	together(group, func(x *node) { x.partition(others, others) })
	return func() {
		together(group, func(x *node) { x.partition(nil, nil) })
		endSilence()
		r.say("%v reconnected", names(group))
	}
}

// --- directed faults ---

// directed runs the fault on a healthy cluster in the given mode.
func directed(byMajority bool, fault func(r *round, g *rand.Rand, leader *node) bool) func(*round, *rand.Rand) bool {
	return func(r *round, g *rand.Rand) bool {
		r.diskMu.Lock()
		defer r.diskMu.Unlock()
		if r.wantsVotes.Load() != byMajority && !r.switchMode(g) {
			return false
		}
		leader := r.settle()
		if leader == nil {
			return false
		}
		for _, x := range r.nodes {
			x.busy.Lock()
		}
		done := fault(r, g, leader)
		for _, x := range r.nodes {
			x.busy.Unlock()
		}
		r.settle()
		r.closeBadDisks()
		return done
	}
}

// restartWait is how long voters may take if most of them are new processes, and another is silent.
func (r *round) restartWait() time.Duration {
	if r.isFleet() { // the catalog waits first
		return 2 * (memberWait + electionTime)
	}
	return memberWait + electionTime
}

// bareMajority takes a minority away, restarts any of the others, and spoils the bucket.
func (r *round) bareMajority(g *rand.Rand, leader *node) bool {
	if f := pick(g, nil, nil, &storeFault{outage: true}, &storeFault{before: .3, after: .3, late: .3}); f == nil {
		defer r.dropBucket(r.nodes)()
	} else {
		r.s3.setFault("*", f)
		defer r.s3.setFault("*", nil)
	}
	gone := r.minority(g, pick(g, leader, r.follower(g, leader)))
	switch pick(g, "cut", "kill", "freeze") {
	case "cut":
		defer r.split(gone)()
	case "kill":
		killTogether(gone)
		defer together(gone, (*node).start)
	case "freeze":
		r.say("%v frozen", names(gone))
		defer r.silence(gone[0])()
		together(gone, func(x *node) { x.signal(syscall.SIGSTOP) })
		defer together(gone, func(x *node) { x.signal(syscall.SIGCONT) })
	}
	rest, within := without(r.voters(), gone...), electionTime
	for i := g.Intn(3); i > 0 && !r.forever; i-- {
		nap(g, 0, 2000)
		pick(g, rest...).restart(syscall.SIGKILL)
		within = r.restartWait()
	}
	r.mustServe(rest, within)
	return true
}

// coldStart is a power cut, after which the bucket and the late servers are still down.
func (r *round) coldStart(late []*node, then func()) {
	defer r.dropBucket(r.nodes)()
	killTogether(r.nodes)
	defer together(late, (*node).start)
	together(without(r.nodes, late...), (*node).start)
	within := electionTime
	if len(late) > 0 {
		within = r.restartWait()
	}
	r.mustServe(without(r.voters(), late...), within)
	then()
}

func (r *round) powerCut(g *rand.Rand, _ *node) bool {
	var late []*node
	if !r.forever && g.Intn(2) == 0 {
		late = r.minority(g, pick(g, r.voters()...))
	}
	r.coldStart(late, func() {})
	return true
}

// lone gives the bucket to a minority only, for long enough to take a lock.
func (r *round) lone(g *rand.Rand, first *node) bool {
	few := r.minority(g, first)
	defer r.dropBucket(without(r.nodes, few...))()
	defer r.split(few)()
	r.mustServe(without(r.voters(), few...), electionTime)
	r.mustRefuse(few, 6*time.Second)
	return true
}

// forget sets a voter's disk back. It then meets only servers that have missed what it forgot.
func (r *round) forget(g *rand.Rand, first *node) bool {
	behind := r.minority(g, first)
	ahead := without(r.voters(), behind...)
	x := pick(g, ahead...)
	defer r.dropBucket(r.nodes)()
	r.takeImage(x)
	defer r.split(behind)()
	r.mustServe(ahead, electionTime)
	x.end(syscall.SIGKILL)
	r.begin(&r.badDisks, x)
	x.goBack(x.images[len(x.images)-1])
	group := append(behind, x)
	defer r.split(group)()
	x.start()
	r.mustRefuse(group, memberWait-patience-slack)
	return true
}

// forgetWithOldLeader slows the leader's timers, so that it outlasts the election of its successor.
func (r *round) forgetWithOldLeader(g *rand.Rand, leader *node) bool {
	if r.isFleet() { // only the catalog's lead can be moved
		return false
	}
	slow := r.follower(g, leader)
	slow.flags = []string{"--election-timeout=6000"}
	slow.restart(syscall.SIGTERM)
	slow.flags = nil
	done := r.settle() != nil && r.moveLead(slow) && r.settle() == slow && r.forget(g, slow)
	r.settle()
	slow.restart(syscall.SIGTERM)
	return done
}

// tearSwitch switches the mode. When the lock has its new rule, `torn` runs before the leader is told.
func (r *round) tearSwitch(g *rand.Rand, torn func(leader *node)) bool {
	if r.elections != "both" || r.sealed { // a seal hides the rule
		return false
	}
	toVotes := !r.wantsVotes.Load()
	hit, release := make(chan *node, 1), make(chan struct{})
	answer := sync.OnceFunc(func() { close(release) })
	defer answer()
	r.s3.setTrap(&trap{method: "PUT", key: strings.TrimPrefix(r.url, "s3://soak/") + "/leader-lock", after: true,
		content: func(lock []byte) bool { return bytes.Contains(lock, []byte("\nrule votes\n")) == toVotes },
		fn: func(who string) {
			r.s3.setFault(who, &storeFault{hang: true, onlyPrefix: "leader-lock"})
			hit <- r.node(who)
			<-release
			r.s3.setFault(who, nil)
		}})
	defer r.s3.setTrap(nil)
	r.wantsVotes.Store(toVotes)
	done, isHit := false, func() bool { return len(hit) > 0 }
	for _, i := range g.Perm(r.size) {
		x := r.nodes[i]
		x.restart(syscall.SIGTERM)
		eventually(electionTime, func() bool { ready, _ := x.page("", "/readyz"); return ready || isHit() })
		if !done && eventually(3*time.Second, isHit) {
			leader := <-hit
			r.say("%s does not learn that it has switched to %s", leader.name, electionsFlag(toVotes))
			torn(leader)
			answer()
			done = true
		}
	}
	return done
}

// Once the lock says `votes`, its holder must not commit through the bucket.
func (r *round) tearSwitchOn(g *rand.Rand, _ *node) bool {
	return r.tearSwitch(g, func(leader *node) {
		defer r.dropBucket(without(r.nodes, leader))()
		defer r.split([]*node{leader})()
		r.mustRefuse([]*node{leader}, 5*time.Second)
	})
}

// Once it no longer does, one server may take it, so a majority without the bucket must not answer.
func (r *round) tearSwitchOff(g *rand.Rand, _ *node) bool {
	return r.tearSwitch(g, func(leader *node) {
		few := r.minority(g, r.follower(g, leader), leader)
		most := without(r.nodes, few...)
		defer r.dropBucket(most)()
		defer r.split(few)()
		r.mustRefuse(most, switchTime)
	})
}

func atFollower(fault func(*round, *rand.Rand, *node) bool) func(*round, *rand.Rand, *node) bool {
	return func(r *round, g *rand.Rand, leader *node) bool { return fault(r, g, r.follower(g, leader)) }
}

var directedList = []action{
	{"bare-majority", 5, directed(true, (*round).bareMajority)},
	{"power-cut", 2, directed(true, (*round).powerCut)},
	{"lone-leader", 1, directed(true, (*round).lone)},
	{"lone-follower", 1, directed(true, atFollower((*round).lone))},
	{"forget-writes", 1, directed(true, atFollower((*round).forget))},
	{"forget-vote", 1, directed(true, (*round).forgetWithOldLeader)},
	{"torn-on", 2, directed(false, (*round).tearSwitchOn)},
	{"torn-off", 2, directed(true, (*round).tearSwitchOff)},
}
