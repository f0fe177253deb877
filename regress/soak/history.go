// SPDX-License-Identifier: Apache-2.0

package main

// The watches of all servers together give one history. Every other observation must agree
// with it: reads at their revision, acknowledged writes, other watches, forks and copies.

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

type row struct {
	key, val                    string // a long value is cut, and gets a checksum
	create, mod, version, lease int64  // version 0: deleted
}

func short(v []byte) string {
	if len(v) <= 40 {
		return string(v)
	}
	id, _, _ := strings.Cut(string(v[:40]), " ")
	return fmt.Sprintf("%s %d:%x", id, len(v), crc32.ChecksumIEEE(v))
}

func rowOf(k *mvccpb.KeyValue) row {
	return row{string(k.Key), short(k.Value), k.CreateRevision, k.ModRevision, k.Version, k.Lease}
}

func rowsOf(kvs []*mvccpb.KeyValue) (rows []row) {
	for _, k := range kvs {
		rows = append(rows, rowOf(k))
	}
	return
}

type read struct {
	what      string
	rev       int64
	key, end  string
	limit     int64
	countOnly bool
	rows      []row
	count     int64
}

func readOf(what string, rev int64, q *pb.RangeRequest, a *pb.RangeResponse) read {
	if q.Revision > 0 {
		rev = q.Revision
	}
	return read{stamp() + " " + what, rev, string(q.Key), string(q.RangeEnd), q.Limit, q.CountOnly, rowsOf(a.Kvs), a.Count}
}

type write struct {
	what, key, val string
	rev            int64 // 0: certainly not applied
}

// What one watch delivered, from `from` to `to`.
type watched struct {
	what, prefix string
	from, to     int64
	revs         map[int64][]row
}

type history struct {
	r        *round
	mu       sync.Mutex
	revs     map[int64][]row
	from     map[int64]string
	bases    map[int64][]row // the state that a restore or a jump has made
	frontier int64           // known up to here, since the last base
	floor    int64           // the highest revision that a client was told
	eras     map[int64]*era  // by revision / jumpSize
	jumps    map[int64]jump  // by the revision that they continue at
	asked    map[int64]bool  // compactions
	targets  []int64         // of restores
	restores [][2]time.Time  // from the request until it has certainly happened or failed
	deleted  map[string]time.Time
	reads    []read
	writes   []write
	watches  []*watched
	leases   []leaseFact
	holds    []hold
	hashes   map[[2]int64]string
}

type leaseFact struct {
	key          string
	begin, until time.Time // it must live until then
}

type hold struct {
	what          string
	asked, lo, hi time.Time
}

func newHistory(r *round) *history {
	return &history{r: r, revs: map[int64][]row{}, from: map[int64]string{}, bases: map[int64][]row{1: nil}, frontier: 1, eras: map[int64]*era{}, jumps: map[int64]jump{}, asked: map[int64]bool{}, deleted: map[string]time.Time{}, hashes: map[[2]int64]string{}}
}

func (h *history) with(fn func()) { h.mu.Lock(); defer h.mu.Unlock(); fn() }
func (h *history) now() (floor int64) {
	h.with(func() { floor = h.floor })
	return
}
func (h *history) known() (frontier int64) {
	h.with(func() { frontier = h.frontier })
	return
}
func (h *history) saw(rev int64) { h.with(func() { h.raise(rev) }) }

func (h *history) raise(rev int64) {
	h.floor = max(h.floor, rev)
	if e := h.eras[rev/jumpSize]; e == nil {
		h.eras[rev/jumpSize] = &era{rev, rev}
	} else {
		e.lowest, e.highest = min(e.lowest, rev), max(e.highest, rev)
	}
}

// A linearizable answer is at least as new as all that was seen before it was asked for.
func (h *history) linear(what string, floor, rev int64) {
	if rev < floor {
		h.r.fail("stale", "%s: revision %d, but %d was seen before", what, rev, floor)
	}
	h.saw(rev)
}

func (h *history) advance() {
	for h.revs[h.frontier+1] != nil {
		h.frontier++
	}
}

func (h *history) add(who string, rev int64, rows []row) {
	h.with(func() {
		if old := h.revs[rev]; old != nil {
			if !slices.Equal(old, rows) {
				h.r.fail("two-histories", "revision %d: %s has %v, %s has %v", rev, h.from[rev], old, who, rows)
			}
			return
		}
		h.revs[rev], h.from[rev] = rows, who
		h.raise(rev)
		for _, e := range rows {
			if _, ok := h.deleted[e.key]; e.version == 0 && !ok {
				h.deleted[e.key] = time.Now()
			}
		}
		h.advance()
	})
}

func (h *history) addBase(rev int64, rows []row) {
	h.with(func() {
		if old, ok := h.bases[rev]; ok && !slices.Equal(old, rows) {
			h.r.fail("two-histories", "servers differ at revision %d, after a restore or a jump", rev)
		}
		h.bases[rev], h.frontier = rows, max(h.frontier, rev)
		h.advance()
	})
}

func (h *history) restoredBetween(lo, hi time.Time) bool {
	return slices.ContainsFunc(h.restores, func(w [2]time.Time) bool { return w[0].Before(hi) && (w[1].IsZero() || w[1].After(lo)) })
}

// A state has the rows of one revision, sorted by key.
type state []row

func (s state) find(key string) (int, bool) {
	return slices.BinarySearchFunc(s, key, func(e row, key string) int { return strings.Compare(e.key, key) })
}

func (s state) between(key, end string) []row {
	lo, found := s.find(key)
	switch {
	case end == "" && found:
		return s[lo : lo+1]
	case end == "":
		return nil
	case end == "\x00":
		return s[lo:]
	}
	hi, _ := s.find(end)
	return s[lo:max(lo, hi)]
}

// apply returns the row that e replaces.
func (s *state) apply(e row) (old row) {
	i, found := s.find(e.key)
	if found {
		old = (*s)[i]
	}
	switch {
	case found && e.version == 0:
		*s = slices.Delete(*s, i, i+1)
	case found:
		(*s)[i] = e
	case e.version != 0:
		*s = slices.Insert(*s, i, e)
	}
	return old
}

func differ(got, want []row) string {
	for i := 0; i < max(len(got), len(want)); i++ {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			return fmt.Sprintf("%d rows, want %d; from row %d got %v, want %v", len(got), len(want), i, got[i:min(i+2, len(got))], want[i:min(i+2, len(want))])
		}
	}
	return ""
}

// checkEvents applies one revision to s. `ids` has the revision of each unique value so far.
func (h *history) checkEvents(s *state, rev int64, ids map[string]int64) {
	r, triggers, counted := h.r, false, false
	for _, e := range h.revs[rev] {
		old := s.apply(e)
		if e.version == 0 {
			if old.version == 0 {
				r.fail("bad-event", "%d deletes the missing key %s", rev, e.key)
			}
			continue
		}
		if e.version != old.version+1 || (old.version > 0 && e.create != old.create) || (old.version == 0 && e.create != rev) {
			r.fail("bad-event", "%v follows %v", e, old)
		}
		if (e.key == "/ctr" || e.key == "/trig") && e.val != fmt.Sprint(e.version) {
			r.fail("counter", "%v", e)
		}
		counted = counted || e.key == "/trig"
		triggers = triggers || strings.HasPrefix(e.key, "/t/")
		if strings.HasPrefix(e.val, "#") {
			id := e.key + "=" + e.val
			if at := ids[id]; at != 0 {
				r.fail("applied-twice", "%s at %d and %d", id, at, rev)
			}
			ids[id] = rev
		}
	}
	if triggers != counted {
		r.fail("trigger", "%d: %v", rev, h.revs[rev])
	}
}

func (h *history) checkRead(s state, q read) {
	want := s.between(q.key, q.end)
	if q.count != int64(len(want)) {
		h.r.fail("bad-count", "%s of %q at %d: %d, want %d", q.what, q.key, q.rev, q.count, len(want))
	}
	if q.countOnly {
		want = nil
	} else if q.limit > 0 && int64(len(want)) > q.limit {
		want = want[:q.limit]
	}
	if d := differ(q.rows, want); d != "" {
		h.r.fail("bad-read", "%s of %q at %d: %s", q.what, q.key, q.rev, d)
	}
	h.r.count("checked-reads")
}

// checkBase compares the state after a restore or a jump with the earlier one that it must repeat.
func (h *history) checkBase(rev int64, earlier map[int64]state) {
	rows := h.bases[rev]
	if j, ok := h.jumps[rev]; ok {
		if want, known := earlier[j.kept]; known && !j.mayLose && differ(rows, want) != "" {
			h.r.fail("bad-jump", "the state at %d is not that of %d: %s", rev, j.kept, differ(rows, want))
		}
	} else if !slices.ContainsFunc(h.targets, func(t int64) bool { return earlier[t] != nil && slices.Equal(earlier[t], rows) }) {
		h.r.fail("bad-restore", "the state at %d is that of none of the targets %v", rev, h.targets)
	}
}

// replay judges events, reads and bases. It returns the revision of each unique value.
func (h *history) replay(revs []int64) (ever map[string]int64) {
	reads, needed, earlier := map[int64][]read{}, slices.Clone(h.targets), map[int64]state{}
	for _, q := range h.reads {
		reads[q.rev] = append(reads[q.rev], q)
	}
	for _, j := range h.jumps {
		needed = append(needed, j.kept)
	}
	var s state
	ever, ids, last := map[string]int64{}, map[string]int64{}, int64(0)
	for _, rev := range revs {
		if rows, ok := h.bases[rev]; ok {
			maps.Copy(ever, ids)
			clear(ids)
			if s = append(state{}, rows...); rev > 1 {
				h.checkBase(rev, earlier)
			}
		} else if rev == last+1 {
			h.checkEvents(&s, rev, ids)
		} else {
			continue // a restore or a jump has cancelled all watches before they had the one before
		}
		if last = rev; slices.Contains(needed, rev) {
			earlier[rev] = slices.Clone(s)
		}
		for _, q := range reads[rev] {
			h.checkRead(s, q)
		}
	}
	maps.Copy(ever, ids)
	return ever
}

// check may be called again: it judges only what has been added since.
func (h *history) check() {
	h.mu.Lock()
	defer h.mu.Unlock()
	r, revs := h.r, slices.AppendSeq(slices.Collect(maps.Keys(h.revs)), maps.Keys(h.bases))
	slices.Sort(revs)
	revs = slices.Compact(revs)
	ever := h.replay(revs)
	for _, w := range h.writes {
		rows := h.revs[w.rev]
		_, isBase := h.bases[w.rev]
		_, beforeBase := h.bases[w.rev+1]
		if at := ever[w.key+"="+w.val]; w.rev == 0 && at != 0 {
			r.fail("refused-but-applied", "%s: %s=%s at %d", w.what, w.key, w.val, at)
		} else if w.rev != 0 && (rows != nil || isBase || beforeBase) && !slices.ContainsFunc(rows, func(e row) bool { return e.key == w.key && e.val == w.val }) {
			r.fail("lost-write", "%s: %s=%s at %d, which has %v", w.what, w.key, w.val, w.rev, rows)
		} else if rows != nil {
			r.count("checked-writes")
		}
	}
	for _, w := range h.watches {
		lo, _ := slices.BinarySearch(revs, w.from)
		hi, _ := slices.BinarySearch(revs, w.to+1)
		for _, rev := range revs[lo:hi] {
			want := slices.DeleteFunc(slices.Clone(h.revs[rev]), func(e row) bool { return !strings.HasPrefix(e.key, w.prefix) })
			if _, ok := h.bases[rev]; ok && rev > w.from {
				r.fail("watch-passes-restore", "%s from %d to %d was not cancelled at %d", w.what, w.from, w.to, rev)
			} else if h.revs[rev] != nil && !slices.Equal(w.revs[rev], want) {
				r.fail("watch-gap", "%s from %d to %d, at %d: got %v, want %v", w.what, w.from, w.to, rev, w.revs[rev], want)
				break
			}
		}
		r.count("checked-watches")
	}
	for _, l := range h.leases {
		if at, ok := h.deleted[l.key]; ok && at.Before(l.until) && !h.restoredBetween(l.begin, at) {
			r.fail("lease-early", "%s ended at %s, %v early", l.key, at.UTC().Format("15:04:05.000"), l.until.Sub(at))
		}
		r.count("checked-leases")
	}
	for i, a := range h.holds {
		for _, b := range h.holds[:i] {
			if a.lo.Before(b.hi) && b.lo.Before(a.hi) && a.lo.Before(a.hi) && b.lo.Before(b.hi) && !h.restoredBetween(a.asked, a.hi) && !h.restoredBetween(b.asked, b.hi) {
				r.fail("two-holders", "%s and %s", a.what, b.what)
			}
		}
		r.count("checked-locks")
	}
	h.reads, h.writes, h.watches, h.leases, h.holds = nil, nil, nil, nil, nil
}
