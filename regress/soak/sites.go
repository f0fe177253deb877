// SPDX-License-Identifier: Apache-2.0

package main

// Two clusters: a primary on S3, and its standby on Azure. Clients keep using all servers.

import (
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	switchovers   = 10
	promotionGoal = 30 * time.Second
	promotionJump = 1 << 43 // at least
)

type site struct {
	url   string
	nodes []*node
	other *site
}

func (r *round) addSite(url string) *site {
	s := &site{url: url}
	for range r.size {
		x := newNode(r, len(r.nodes))
		x.site = s
		s.nodes, r.nodes = append(s.nodes, x), append(r.nodes, x)
	}
	return s
}

// startStandby follows the guide: the primary learns of the other site once that exists.
func (r *round) startStandby() bool {
	for _, s := range []*site{r.primary.other, r.primary} {
		for _, x := range s.nodes {
			if x.flags = []string{"--standby-of=" + s.other.url}; s == r.primary {
				x.end(syscall.SIGTERM)
			}
			x.start()
			r.settle()
		}
	}
	return r.compareSites()
}

// compareSites waits until all servers have the newest revision, with one hash.
func (r *round) compareSites() bool {
	rev := r.h.now()
	var hashes []string
	if !eventually(time.Minute, func() bool {
		hashes = nil
		for _, x := range r.nodes {
			ctx, cancel := r.ctx(patience)
			a, err := pb.NewMaintenanceClient(x.conn).HashKV(ctx, &pb.HashKVRequest{Revision: rev})
			cancel()
			if err != nil {
				hashes = append(hashes, x.name+": "+err.Error())
				return false
			}
			hashes = append(hashes, fmt.Sprintf("%08x since %d", a.Hash, a.CompactRevision))
		}
		return len(slices.Compact(slices.Clone(hashes))) == 1
	}) {
		r.fail("sites-differ", "at revision %d: %q", rev, hashes)
		return false
	}
	r.report("%d servers have the hash %.8s at revision %d", len(hashes), hashes[0], rev)
	return true
}

func (r *round) standbyCommand(s *site, verb string, flags ...string) bool {
	out, err := r.t4("check", nil, append([]string{"standby", verb, "--object-store=" + s.url}, flags...)...)
	if err != nil {
		r.fail(verb, "%v: %s", err, out)
	}
	return err == nil
}

// longestPause measures how long the revision stands still, until the result is called.
func (r *round) longestPause() func() time.Duration {
	result := make(chan time.Duration)
	go func() {
		var longest time.Duration
		for rev, at := r.h.now(), time.Now(); ; {
			select {
			case result <- longest:
				return
			case <-time.After(20 * time.Millisecond):
			}
			if longest = max(longest, since(at)); r.h.now() > rev {
				rev, at = r.h.now(), time.Now()
			}
		}
	}()
	return func() time.Duration { return <-result }
}

func (r *round) switchOver() (pause time.Duration, ok bool) {
	measured := r.longestPause()
	if ok = r.standbyCommand(r.primary.other, "switchover"); ok {
		r.primary = r.primary.other
		ok = r.settle() != nil
	}
	return measured(), ok
}

// A watch that moves to each new primary must get every revision. The history checks its events.
func (r *round) resumeWatch(x *node, from int64) (next int64) {
	var compacted int64
	next, end := from, r.h.now()
	eventually(30*time.Second, func() bool {
		next, compacted = r.watch(x, "/", next, time.Second, nil)
		return next > end || compacted != 0
	})
	if next <= end {
		r.fail("watch-not-resumed", "from %d on %s: reached %d of %d, compacted %d", from, x.name, next, end, compacted)
	}
	return next
}

func (r *round) switchoverStory(g *rand.Rand) {
	var pauses []time.Duration
	operate := r.chooser("op", "compact,bulk,fork,snapshot,defrag", opList, &r.stage, 100, 600)
	for i := range switchovers {
		for range 3 {
			operate(g)
		}
		next := r.resumeWatch(pick(g, r.primary.nodes...), r.h.now())
		var crash sync.WaitGroup
		if x, delay := r.any(g), time.Duration(g.Intn(5000))*time.Millisecond; i%3 == 2 {
			crash.Go(func() { time.Sleep(delay); x.restart(syscall.SIGKILL) })
		}
		pause, ok := r.switchOver()
		if crash.Wait(); !ok {
			return
		}
		pauses = append(pauses, pause)
		r.resumeWatch(pick(g, r.primary.nodes...), next)
	}
	r.report("%d switchovers, every third with a crash, paused writes for %v", switchovers, pauses)
	r.compareSites()
	r.verify(r.primary.other.url)
}

// --- a disaster ---

// mustStop waits until the servers exit, because they have found the fence.
func (r *round) mustStop(s *site) {
	together(s.nodes, func(x *node) {
		if !x.wait(promotionGoal) || !strings.Contains(x.tail(10), "is fenced: its standby") ||
			!strings.Contains(x.tail(10), "t4 recover") {
			r.fail("not-fenced", "%s: %s", x.name, x.tail(3))
			x.end(syscall.SIGKILL)
		}
	})
}

// rejoin makes the old site a standby in a new prefix. It must save the write that only it has.
func (r *round) rejoin(s *site, lost string) bool {
	flags := []string{"--save-to=lost", "--to=" + s.url + "-2"}
	for _, x := range s.nodes {
		flags = append(flags, "--data-dir="+x.dir)
	}
	if !r.standbyCommand(s, "rejoin", flags...) {
		return false
	}
	files, _ := filepath.Glob(r.dir + "/lost/*")
	if !slices.ContainsFunc(files, func(file string) bool {
		out, _ := r.t4("check", nil, "wal", "export", "--file="+file)
		return strings.Contains(out, lost)
	}) {
		r.fail("rejoin", "%s is in none of %v", lost, files)
	}
	s.url += "-2"
	r.url = s.url
	for _, x := range s.nodes {
		must(os.RemoveAll(x.dir))
	}
	return r.startStandby()
}

// promote cuts the primary's region off, while its servers and its bucket keep running.
// It returns the name of an object that only they have.
func (r *round) promote(kube kubernetes, front *balancer) (lost string) {
	old, next := r.primary, r.primary.other
	reconnect := sync.OnceFunc(r.dropPort(s3Port, append([]*node{{name: "commands", ip: hubIP}}, next.nodes...)))
	defer reconnect()
	lost = kube.mustWork(time.Minute)
	defer r.dropPort(azurePort, old.nodes)()
	defer r.dropPort(clientPort, old.nodes)()
	time.Sleep(patience) // the operator notices

	began := time.Now()
	if !r.standbyCommand(next, "promote", "--force") {
		return ""
	}
	r.primary = next
	front.pointAt(next.nodes)
	took := since(began)
	if kube.mustWork(promotionGoal-took) == "" {
		return ""
	}
	r.report("the promotion took %v, and Kubernetes works %v after its start", took, since(began))

	for _, x := range old.nodes {
		x.expected.Store(true)
	}
	reconnect()
	began = time.Now()
	r.mustStop(old)
	r.report("the old site stops %v after the partition has healed", since(began))
	return lost
}

func (r *round) promotionStory(*rand.Rand) {
	old := r.primary
	front := newBalancer(old.nodes)
	defer front.Close()
	kube := r.startKubernetes(front.Addr().String())
	defer kube.stop()
	kept := kube.mustWork(kubeStart)
	if kept == "" || !r.compareSites() {
		return
	}
	lost := r.promote(kube, front)
	if lost == "" {
		return
	}
	if kube.cached(kept) != nil || kube.cached(lost) == nil {
		r.fail("kubernetes", "its cache must have %s (%v), but not %s (%v)", kept, kube.cached(kept), lost, kube.cached(lost))
	}
	if !r.rejoin(old, lost) {
		return
	}
	if pause, ok := r.switchOver(); ok {
		front.pointAt(old.nodes)
		kube.mustWork(promotionGoal)
		r.report("the old site has rejoined, and the way back paused writes for %v", pause)
		r.compareSites()
	}
}
