// SPDX-License-Identifier: Apache-2.0

package main

// The checks at the end of a round.

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// serve runs a single server beside this program, for as long as fn takes.
func (r *round) serve(name string, flags []string, fn func(x *node, token string)) bool {
	addr := fmt.Sprint("127.0.0.1:", 10000+r.uniq.Add(1)%20000)
	x := &node{r: r, name: name, dir: r.dir + "/" + name}
	x.connect(addr, "")
	defer x.hangUp()
	c := exec.Command(*t4Bin, append([]string{"run", "--data-dir=" + x.dir + ".data", "--listen=" + addr, "--metrics-addr=off", "--segment-size=1MiB"}, flags...)...)
	log, _ := os.Create(x.dir + ".log")
	defer log.Close()
	c.Env, c.Dir, c.Stderr = r.env("check"), r.dir, log
	if !strings.Contains(strings.Join(flags, " "), "--object-store=") {
		c.Env = c.Env[:4]
	}
	x.cmd, x.exited = c, launch(c)
	defer os.RemoveAll(x.dir + ".data")
	defer func() {
		if x.signal(syscall.SIGTERM); !x.wait(20 * time.Second) {
			x.signal(syscall.SIGKILL)
		}
	}()
	var err error
	for i := 0; i < 600 && !x.wait(50*time.Millisecond); i++ {
		token := ""
		if token, err = login(x.conn, "root", "pw"); err == nil || has(err, "not enabled") {
			fn(x, token)
			return true
		}
	}
	r.fail("does-not-serve", "%s %v: %v: %s", name, flags, err, x.tail(3))
	return false
}

func (r *round) finalChecks() {
	var left *pb.RangeResponse
	var readErr error
	first := r.primary.nodes[0]
	for i := 0; i < 40; i++ { // no lease is longer than 4 seconds
		if left, readErr = r.get(first, prefix("/l")); left != nil && left.Count == 0 {
			break
		}
		time.Sleep(500 * time.Millisecond)
	}
	if left == nil {
		r.fail("no-progress", "%s answers no read: %v: %s", first.name, readErr, first.tail(3))
	} else if left.Count != 0 {
		r.fail("lease-outlives", "%v", rowsOf(left.GetKvs()))
	}
	r.put(r.primary.nodes[0], "/probe", 0, 0)
	for _, x := range r.primary.nodes {
		reads := func() bool {
			_, err := r.get(x, everything())
			return err == nil && r.hash(x, r.h.now())
		}
		// These reads may be the first to meet a flipped bit, which costs a restart.
		if !reads() && !(x.damaged.Load() && eventually(30*time.Second, reads)) {
			r.fail("final-read", "%s: %s", x.name, x.tail(3))
		}
	}
	for i := 0; i < 100 && r.h.known() < r.h.now(); i++ {
		time.Sleep(100 * time.Millisecond)
	}
	if r.h.known() < r.h.now() {
		r.fail("history-incomplete", "the watches end at %d of %d", r.h.known(), r.h.now())
	}
}

// A server that finds its data wrong rebuilds it, so clients may never see the difference.
func (r *round) checkAlarms() {
	excused := maps.Clone(r.mayHaveLost) // latecomers may have applied what a jump lost
	for _, j := range r.h.jumps {
		excused[r.database] = excused[r.database] || j.mayLose
	}
	for _, x := range r.nodes {
		for line := range strings.Lines(x.log()) {
			if strings.Contains(line, "DIVERGED") && !x.damaged.Load() && !excused[databaseOf(line)] {
				r.fail("diverged", "%s: %.400s", x.name, line)
			}
		}
	}
}

func (r *round) collectAndVerify(url string) {
	r.t4("check", nil, "gc", "--object-store="+url)
	r.verify(url)
}

func (r *round) verify(url string) {
	if out, err := r.t4("check", nil, "verify", "--deep", "--object-store="+url); err != nil {
		r.fail("verify", "%s: %s", url, out)
	}
}

func (r *round) stopAll() { together(r.nodes, func(x *node) { x.end(syscall.SIGTERM) }) }

// A single server refuses the store of voters. So this copies what they left there, and switches them off.
func (r *round) leaveVotes() {
	if out, err := r.t4("check", nil, "restore", fmt.Sprint("--to-revision=", r.h.now()), "--from="+r.url, "--data-dir=voted.data"); err != nil {
		r.fail("lost-write", "after a clean stop of the voters: %s", out)
	} else {
		r.keep(copyOf{"voted", r.h.now(), nil})
	}
	r.wantsVotes.Store(false)
	together(r.nodes, (*node).start)
	r.settle()
	r.stopAll()
}

// All servers stop at once. The bucket must then have everything, for a server without a disk.
func (r *round) offlineChecks() {
	if r.stopAll(); r.wantsVotes.Load() {
		r.leaveVotes()
	}
	if r.collectAndVerify(r.url); r.isFleet() {
		r.checkTenantsOffline()
	}
	for _, c := range append(r.copies, copyOf{"main", 0, []string{"--object-store=" + r.url}}) {
		if c.name[0] == 'b' {
			if out, err := r.t4("check", nil, append([]string{"verify", "--deep"}, c.flags...)...); err != nil {
				r.fail("verify-branch", "%s: %s", c.name, out)
			}
		}
		r.serve(c.name, c.flags, func(x *node, token string) {
			ctx, cancel := withToken(token, 20*time.Second)
			defer cancel()
			q := everything()
			a, err := x.kv.Range(ctx, q)
			if err != nil {
				r.fail("copy-unreadable", "%s: %v", c.name, err)
				return
			}
			if c.rev == 0 {
				c.rev = a.Header.Revision
			}
			if c.name == "main" && c.rev < r.h.now() {
				r.fail("lost-write", "after a clean stop the bucket ends at %d of %d", c.rev, r.h.now())
			}
			r.h.reads = append(r.h.reads, readOf(c.name, c.rev, q, a))
			r.count("checked-copies")
		})
	}
	r.h.check()
}
