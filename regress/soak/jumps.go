// SPDX-License-Identifier: Apache-2.0

package main

// A restarted majority that hears nothing from a member goes on without it, and jumps its revisions.
// This file records what the nemeses did, and judges each jump by it.

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	jumpSize   = 1 << 36
	memberWait = 12 * time.Second // the default of --member-wait
	// A server needs this long to start, or to connect again after a partition.
	slack = 2 * time.Second
)

// The revisions that clients have seen between two jumps.
type era struct{ lowest, highest int64 }

type jump struct {
	at      time.Time
	kept    int64 // the last revision before it
	mayLose bool
	// Its leader's damaged log has lost an entry that the store lacks too.
	passesDamage bool
}

// A span is open while `to` is zero. round.mu protects it.
type span struct {
	who      *node
	from, to time.Time
}

func (s *span) close() {
	if s.to.IsZero() {
		s.to = time.Now()
	}
}

func (s *span) overlaps(from, to time.Time) bool {
	return s.from.Before(to) && (s.to.IsZero() || s.to.After(from))
}

func (r *round) begin(list *[]*span, who *node) *span {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &span{who: who, from: time.Now()}
	*list = append(*list, s)
	return s
}

// silence notes that other servers may not hear x, until the result is called.
func (r *round) silence(x *node) (end func()) {
	s := r.begin(&r.silences, x)
	return func() { r.mu.Lock(); s.close(); r.mu.Unlock() }
}

func (r *round) during(list *[]*span, from, to time.Time) (found []span) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range *list {
		if s.overlaps(from, to) {
			found = append(found, *s)
		}
	}
	return found
}

// silenceWhileDown covers the time from a process's end until the next one has joined the cluster.
// That takes longer while the bucket fails.
func (x *node) silenceWhileDown() {
	defer x.r.silence(x)()
	joins := func() int { return strings.Count(x.log(), "joining the cluster") }
	for before := joins(); joins() == before && !x.r.over.Load(); {
		time.Sleep(250 * time.Millisecond)
	}
}

// keptSilent is true if some server was silent for the whole wait that ended at this time.
func (r *round) keptSilent(until time.Time) bool {
	// The bucket may fail for some time between the wait and the jump.
	spans := r.during(&r.silences, until.Add(-memberWait-10*time.Second), until)
	return slices.ContainsFunc(r.nodes, func(x *node) bool {
		var from, to time.Time
		for _, s := range spans { // in the order of their beginnings
			if s.who != x {
				continue
			}
			if s.from.After(to.Add(slack)) {
				from = s.from
			}
			if s.to.IsZero() || s.to.After(until) {
				s.to = until
			}
			if s.to.After(to) {
				to = s.to
			}
			if to.Sub(from) >= memberWait-slack {
				return true
			}
		}
		return false
	})
}

var databaseField = regexp.MustCompile(` database=(\S+)`)

// databaseOf returns the name in a line of a server's log, or "" for the server's own database.
func databaseOf(line string) string {
	if m := databaseField.FindStringSubmatch(line); m != nil {
		return m[1]
	}
	return ""
}

// loggedJumps returns the jumps by database, and by the revision that they continue at.
func (r *round) loggedJumps() map[string]map[int64]jump {
	all := map[string]map[int64]jump{r.database: {}}
	for _, x := range append(slices.Clone(r.nodes), &node{dir: r.dir + "/clone"}) {
		hasDamagedLog := map[string]bool{}
		for line := range strings.Lines(x.log()) {
			if strings.Contains(line, "the log is damaged; ") {
				hasDamagedLog[databaseOf(line)] = true
			}
			stamp, _, _ := strings.Cut(line, " ")
			if at, err := time.Parse(time.RFC3339, stamp); err == nil && strings.Contains(line, " newest_kept=") {
				// Servers that fetch the jump later log it too.
				to, database := number(line, " revision="), databaseOf(line)
				if all[database] == nil {
					all[database] = map[int64]jump{}
				}
				jumps := all[database]
				if first, ok := jumps[to]; !ok || at.Before(first.at) {
					jumps[to] = jump{at: at, kept: number(line, " newest_kept="),
						passesDamage: hasDamagedLog[database] && strings.Contains(line, "the store may lack writes")}
				}
			}
		}
	}
	return all
}

// judge returns whether the jump may lose acknowledged writes.
func (r *round) judge(database string, to int64, j jump) bool {
	if *story == "promotion" && to-j.kept >= promotionJump {
		return true
	}
	hadBadDisk := len(r.during(&r.badDisks, j.at.Add(-memberWait), j.at)) > 0
	if r.count("jumps"); r.forever || !r.keptSilent(j.at) {
		// If the lock has no members, such a leader waits for nobody, and must lose no write.
		if j.passesDamage && hadBadDisk {
			return false
		}
		r.fail("needless-jump", "of %q from %d to %d at %v, although no member was silent for too long", database, j.kept, to, j.at)
	}
	return hadBadDisk
}

func (r *round) checkJumps() {
	h := r.h
	h.mu.Lock()
	defer h.mu.Unlock()
	for database, jumps := range r.loggedJumps() {
		if database == r.database {
			h.jumps = jumps
			continue
		}
		for to, j := range jumps {
			r.mayHaveLost[database] = r.judge(database, to, j) || r.mayHaveLost[database]
		}
	}
	for n, e := range h.eras {
		rev := int64(0) // of the jump that began this era; others were lost before anybody saw them
		for to := range h.jumps {
			if to/jumpSize == n && to <= e.lowest {
				rev = max(rev, to)
			}
		}
		if rev == 0 && n > 0 {
			r.fail("silent-jump", "no server has logged a jump to revision %d", e.lowest)
		}
		if rev == 0 {
			continue
		}
		j := h.jumps[rev]
		j.mayLose = r.judge(r.database, rev, j)
		h.jumps[rev] = j
		for m, before := range h.eras {
			if m >= n || before.highest <= j.kept {
				continue
			}
			if j.mayLose {
				r.mayHaveLost[r.database] = true
			} else {
				r.fail("lost-write", "the jump to %d kept %d, but clients had seen %d and no disk was bad", rev, j.kept, before.highest)
			}
		}
	}
}

// excuseLoss drops the findings that a permitted loss explains. Clients report them before the
// loss is known.
func (r *round) excuseLoss() {
	var kinds []string
	if r.mayHaveLost[r.database] {
		kinds = append(kinds, "stale-script", "script-twice", "wrongly-denied", "wrongly-allowed", "lease-early", "two-holders")
	}
	if r.mayHaveLost[""] { // in a fleet, the catalog
		kinds = append(kinds, "tenant-missing", "tenant-down", "command-stuck", "dropped-but-served")
	}
	for _, kind := range kinds {
		if r.found[kind] > 0 {
			r.counts["excused:"+kind] = r.found[kind]
			delete(r.found, kind)
		}
	}
}
