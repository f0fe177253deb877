// SPDX-License-Identifier: Apache-2.0

package main

// A story replaces a round's random faults with fixed steps. The clients and the checks stay.

import (
	"fmt"
	"math/rand"
	"slices"
	"syscall"
	"time"
)

const (
	failovers    = 20
	failoverGoal = 1500 * time.Millisecond // in nine of ten
)

var stories = map[string]struct {
	steps                     func(*round, *rand.Rand)
	hasStandby, hasKubernetes bool
}{
	"outage":     {steps: (*round).outageStory, hasKubernetes: true},
	"switchover": {steps: (*round).switchoverStory, hasStandby: true},
	"promotion":  {steps: (*round).promotionStory, hasStandby: true, hasKubernetes: true},
}

func (r *round) report(f string, a ...any) {
	r.say(f, a...)
	fmt.Printf("%s seed %d: %s\n", stamp(), r.seed, fmt.Sprintf(f, a...))
}

func since(t time.Time) time.Duration { return time.Since(t).Round(time.Millisecond) }

// timeFailovers measures from the leader's end until a follower acknowledges a write.
func (r *round) timeFailovers(g *rand.Rand) {
	var times []time.Duration
	for i := range failovers {
		leader := r.settle()
		if leader == nil {
			return
		}
		nap(g, 0, 300)
		x, began := r.follower(g, leader), time.Now()
		write := func() {
			for r.put(x, "/probe", 0, 0) != nil && since(began) < electionTime {
				time.Sleep(10 * time.Millisecond)
			}
			times = append(times, since(began))
		}
		if i%2 == 0 {
			leader.whileStopped(write) // a lost machine does not close its connections
		} else {
			leader.end(syscall.SIGKILL)
			write()
			leader.start()
		}
	}
	slices.Sort(times)
	most := times[failovers*9/10-1]
	r.report("%d failovers: median %v, nine of ten %v, longest %v", failovers, times[failovers/2], most, times[failovers-1])
	if most > failoverGoal || times[failovers-1] >= electionTime {
		r.fail("slow-failover", "%v", times)
	}
}

// The bucket drops all packets from the first step to the last.
func (r *round) outageStory(g *rand.Rand) {
	if r.settle() == nil {
		return
	}
	defer r.dropBucket(r.nodes)()
	r.timeFailovers(g)
	requests := r.s3.requests.Load()
	r.randomFaults(g, "kill,term,all,freeze,partition,bare-majority", "compact,bulk,hash,move")
	var endpoints []string
	for _, x := range r.nodes {
		endpoints = append(endpoints, x.addr())
	}
	for _, late := range [][]*node{nil, r.minority(g, r.any(g))} {
		if r.settle() == nil {
			return
		}
		began := time.Now()
		r.coldStart(late, func() {
			r.report("%d of %d servers take writes %v after a power cut", r.size-len(late), r.size, since(began))
			kube := r.startKubernetes(endpoints...)
			defer kube.stop()
			if kube.mustWork(kubeStart) != "" {
				r.report("an API server works on them after %v", since(began))
			}
		})
	}
	if n := r.s3.requests.Load() - requests; n != 0 {
		r.fail("set-up", "%d requests have reached the bucket", n)
	}
}
