// SPDX-License-Identifier: Apache-2.0

package main

// What an operator does meanwhile.

import (
	"crypto/sha256"
	"fmt"
	"math/rand"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A fork, copy or snapshot, which must hold the state of its revision when the round ends.
type copyOf struct {
	name  string
	rev   int64
	flags []string
}

func (r *round) keep(c copyOf) { r.mu.Lock(); r.copies = append(r.copies, c); r.mu.Unlock() }

func number(out, pattern string) int64 {
	m := regexp.MustCompile(pattern + `\s*(\d+)`).FindStringSubmatch(out)
	if m == nil {
		return 0
	}
	n, _ := strconv.ParseInt(m[1], 10, 64)
	return n
}

// past returns a revision whose state the history knows, or 0.
func (r *round) past(g *rand.Rand) (rev int64) {
	r.h.with(func() {
		rev = r.h.frontier - int64(g.Intn(pick(g, 20, 300, 2000)))
		if rev < 10 || r.h.revs[rev] == nil {
			rev = 0
		}
	})
	return
}

func (r *round) writeKeys(ids ...int) {
	text := ""
	for _, id := range ids {
		text += fmt.Sprintf("k%d:%x\n", id, sha256.Sum256([]byte{byte(id)}))
	}
	os.WriteFile(r.dir+"/seal.new", []byte(text), 0o600)
	os.Rename(r.dir+"/seal.new", r.dir+"/seal.keys")
}

var restoreMu, keyMu sync.Mutex

func (r *round) memberID(x *node) uint64 {
	ctx, cancel := r.ctx(time.Second)
	defer cancel()
	a, _ := pb.NewMaintenanceClient(x.conn).Status(ctx, &pb.StatusRequest{})
	return a.GetHeader().GetMemberId()
}

func (r *round) hash(x *node, rev int64) bool {
	ctx, cancel := r.ctx(10 * time.Second)
	defer cancel()
	a, err := pb.NewMaintenanceClient(x.conn).HashKV(ctx, &pb.HashKVRequest{Revision: rev})
	if r.note(x, err); err == nil {
		r.h.with(func() {
			k, v := [2]int64{rev, a.CompactRevision}, fmt.Sprintf("%08x on %s", a.Hash, x.name)
			if old := r.h.hashes[k]; old != "" && old[:8] != v[:8] {
				r.fail("hashes-differ", "revision and compacted %v: %s, %s", k, old, v)
			}
			r.h.hashes[k] = v
		})
	}
	return err == nil
}

func (r *round) moveLead(to *node) bool {
	x := r.leader("")
	if x == nil || x == to {
		return false
	}
	ctx, cancel := r.asOwner()
	defer cancel()
	_, err := pb.NewMaintenanceClient(x.server).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: r.memberID(to)})
	r.say("move the lead from %s to %s: %v", x.name, to.name, err)
	return err == nil
}

var opList = []action{
	{"compact", 4, func(r *round, g *rand.Rand) bool {
		x, rev := r.any(g), r.past(g)
		if rev == 0 {
			return false
		}
		r.h.with(func() { r.h.asked[rev] = true })
		ctx, cancel := r.ctx(patience)
		defer cancel()
		_, err := x.kv.Compact(ctx, &pb.CompactionRequest{Revision: rev, Physical: g.Intn(2) == 0})
		r.say("compact %d on %s: %v", rev, x.name, err)
		return err == nil
	}},
	{"bulk", 4, func(r *round, g *rand.Rand) bool { // enough for flushes, folds and the cache of counts
		x, size := r.any(g), pick(g, 10, 700, 5000)
		for range 4 {
			q, floor := &pb.TxnRequest{}, r.h.now()
			for range 100 {
				q.Success = append(q.Success, putOp(fmt.Sprintf("/s/%03d/%d", g.Intn(1000), r.uniq.Add(1)), r.value(size)))
			}
			ctx, cancel := r.ctx(patience)
			a, err := x.kv.Txn(ctx, q)
			cancel()
			last := q.Success[99].GetRequestPut()
			if r.wrote(x, floor, string(last.Key), last.Value, a.GetHeader(), true, err); err != nil {
				return false
			}
		}
		return true
	}},
	{"defrag", 3, func(r *round, g *rand.Rand) bool {
		x := r.any(g)
		ctx, cancel := r.ctx(patience)
		defer cancel()
		_, err := pb.NewMaintenanceClient(x.conn).Defragment(ctx, &pb.DefragmentRequest{})
		r.say("defrag %s: %v", x.name, err)
		return err == nil
	}},
	{"hash", 3, func(r *round, g *rand.Rand) bool {
		rev, n := r.h.known(), 0
		for _, x := range r.nodes {
			if r.hash(x, rev) {
				n++
			}
		}
		return n > 1
	}},
	{"snapshot", 1, func(r *round, g *rand.Rand) bool {
		file := fmt.Sprintf("snap%d.db", r.uniq.Add(1))
		_, err := r.t4("cli", r.any(g), "snapshot", "save", file)
		if err == nil {
			r.keep(copyOf{file, 0, []string{"--from-snapshot=" + file, "--keep-revisions"}})
		}
		return err == nil
	}},
	{"gc", 3, func(r *round, g *rand.Rand) bool {
		out, err := r.t4("cli", nil, "gc", "--object-store="+r.url)
		if strings.Contains(out, "damaged") {
			r.fail("gc-sees-damage", "%s", out)
		}
		return err == nil
	}},
	{"verify", 1, func(r *round, g *rand.Rand) bool {
		out, err := r.t4("check", nil, "verify", "--deep", "--object-store="+r.url)
		if err != nil {
			r.fail("verify-live", "%s", out)
		}
		return true
	}},
	{"fork", 2, func(r *round, g *rand.Rand) bool {
		name, floor, x := fmt.Sprint("b", r.uniq.Add(1)), r.h.now(), r.any(g)
		args, rev := []string{"branch", "fork", name}, r.past(g)
		if rev != 0 && g.Intn(2) == 0 {
			args, floor = append(args, fmt.Sprint("--revision=", rev)), rev
		}
		if g.Intn(4) == 0 {
			args, x, floor = append(args, "--object-store="+r.url), nil, 0
		}
		out, err := r.t4("cli", x, args...)
		if err != nil {
			return false
		}
		if rev = number(out, "at revision"); rev < floor {
			r.fail("stale-fork", "%s, but %d was acknowledged", out, floor)
		}
		if g.Intn(2) == 0 {
			r.t4("cli", r.any(g), "branch", "unfork", name)
		} else {
			r.keep(copyOf{name, rev, []string{"--object-store=" + r.url, "--branch=" + name}})
		}
		return true
	}},
	{"merge", 1, func(r *round, g *rand.Rand) bool {
		name := fmt.Sprint("m", r.uniq.Add(1))
		if _, err := r.t4("cli", r.any(g), "branch", "fork", name); err != nil {
			return false
		}
		key, val := "/m/"+name, r.value(0)
		if !r.serve(name, []string{"--object-store=" + r.url, "--branch=" + name}, func(x *node, token string) {
			ctx, cancel := withToken(token, 10*time.Second)
			defer cancel()
			if _, err := x.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: val}); err != nil {
				val = nil
			}
		}) || val == nil {
			return false
		}
		out, err := r.t4("cli", r.any(g), "branch", "merge", name, "--into=main", "--prefix=/m/")
		if err == nil {
			r.h.with(func() { r.h.writes = append(r.h.writes, write{"merge", key, string(val), number(out, "at revision")}) })
		}
		r.t4("cli", r.any(g), "branch", "unfork", name)
		return err == nil
	}},
	{"copy", 1, func(r *round, g *rand.Rand) bool {
		rev, dir := r.past(g), fmt.Sprint("copy", r.uniq.Add(1))
		if rev == 0 {
			return false
		}
		_, err := r.t4("cli", nil, "restore", fmt.Sprint("--to-revision=", rev), "--from="+r.url, "--data-dir="+dir+".data")
		if err == nil {
			r.keep(copyOf{dir, rev, nil})
		}
		return err == nil
	}},
	{"restore", 2, func(r *round, g *rand.Rand) bool {
		rev, floor := r.past(g), r.h.now()
		if rev == 0 || r.h.known() < floor-50 || !restoreMu.TryLock() {
			return false
		}
		defer restoreMu.Unlock()
		var i int
		r.h.with(func() {
			i, r.h.targets, r.h.restores = len(r.h.restores), append(r.h.targets, rev), append(r.h.restores, [2]time.Time{time.Now()})
		})
		var wg sync.WaitGroup
		if own := rand.New(rand.NewSource(g.Int63())); g.Intn(3) == 0 && (*faults == "" || strings.Contains(","+*faults, ",trap")) {
			wg.Go(func() { r.springTrap(own, "PUT", pick(own, "manifest", "checkpoint/", "leader-lock"), time.Second) })
		}
		out, err := r.t4("cli", r.any(g), "restore", "--in-place", fmt.Sprint("--to-revision=", rev))
		if err == nil {
			r.h.saw(number(out, "as revision"))
			r.h.with(func() { r.h.restores[i][1] = time.Now() })
		}
		wg.Wait()
		for k, floor := 0, r.h.now(); k < 150 && r.h.known() < floor; k++ {
			time.Sleep(100 * time.Millisecond)
		}
		if end := time.Now(); err != nil {
			if strings.Contains(out, "may") || out == "" { // it may still happen, long after its deadline
				end = end.Add(40 * time.Second)
			}
			r.h.with(func() { r.h.restores[i][1] = end })
		}
		return err == nil
	}},
	{"rotate", 2, func(r *round, g *rand.Rand) bool {
		if !r.sealed || !keyMu.TryLock() {
			return false
		}
		defer keyMu.Unlock()
		var ids []int
		r.keyN++
		for id := r.keyN; id >= 0; id-- {
			ids = append(ids, id)
		}
		r.writeKeys(ids...)
		time.Sleep(1500 * time.Millisecond)
		_, err := r.t4("cli", nil, "store", "keys", "--reseal", "--object-store="+r.url)
		return err == nil
	}},
	{"move", 3, func(r *round, g *rand.Rand) bool { return r.moveLead(r.any(g)) }},
	{"remove", 1, badDisk((*round).remove)},
}
