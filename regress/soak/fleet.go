// SPDX-License-Identifier: Apache-2.0

package main

// What the administrator of a fleet does meanwhile.

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	domain       = "fleet.test"
	catalog      = "catalog"
	firstTenants = 3
	maxTenants   = 10
)

func (r *round) admin(x *node, args ...string) (string, error) {
	return r.t4("cli", nil, slices.Concat([]string{"database"}, args, x.clientFlags())...)
}

// insist repeats a command on any server until it succeeds, which it must once the faults have
// ended. It calls `failed` after each attempt that may have reached a server.
func (r *round) insist(g *rand.Rand, args []string, failed func()) (out string, ok bool) {
	for end := time.Now(); !r.stop.Load() || time.Since(end) < 90*time.Second; nap(g, 100, 1000) {
		if !r.stop.Load() {
			end = time.Now()
		}
		var err error
		if out, err = r.admin(r.any(g), args...); err == nil {
			return out, true
		}
		if !strings.Contains(out, "Connection refused") {
			failed()
		}
	}
	r.fail("command-stuck", "t4 database %v: %s", args, out)
	return out, false
}

// create returns the new database's URL, or "".
func (r *round) create(g *rand.Rand, name string, flags ...string) string {
	out, ok := r.insist(g, append([]string{"create", name, "--json"}, flags...), func() {})
	var made struct{ URL string }
	for line := range strings.Lines(out) { // the others are warnings
		json.Unmarshal([]byte(line), &made)
	}
	if ok && made.URL == "" {
		r.fail("set-up", "create printed no URL: %s", out)
	}
	return made.URL
}

// derive adds the tenant that `create` makes, as a copy of source if there is one.
func (r *round) derive(g *rand.Rand, t, source *tenant, create func() bool) bool {
	t.source, t.tried, t.acked = source, map[string]string{}, map[string]int64{}
	if source != nil {
		r.visit(r.any(g), source, false, 0, 0) // writes that the bucket may lack
		t.acked, t.floor = source.promises()
	}
	if !create() {
		return false
	}
	if source != nil {
		source.with(func() { t.tried = maps.Clone(source.tried) })
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tenants = append(r.tenants, t)
	return true
}

func (r *round) createTenant(g *rand.Rand, template *tenant) bool {
	name := fmt.Sprint("t", r.uniq.Add(1))
	t, flags := &tenant{name: name, family: &family{database: name, auth: g.Intn(2) == 0, returns: map[string][]string{}}}, []string{"--no-auth"}
	if t.auth {
		flags = []string{"--root-password-file=password"}
	}
	if template != nil {
		flags = append(flags, "--template="+template.name)
	}
	return r.derive(g, t, template, func() bool { t.url = r.create(g, name, flags...); return t.url != "" })
}

// setUpFleet creates the database of the workloads, and its first neighbours.
func (r *round) setUpFleet(g *rand.Rand) bool {
	must(os.WriteFile(r.dir+"/password", []byte("pw"), 0o600))
	r.stop.Store(true) // no faults yet, so commands must succeed soon
	defer r.stop.Store(false)
	flags := []string{"--no-auth", "--lua"}
	if r.mayVote() { // a database that may sleep keeps the lock
		flags = append(flags, "--sleep=never")
	}
	r.url = r.create(g, r.database, flags...)
	for i := 0; i < firstTenants && len(r.found) == 0; i++ {
		r.createTenant(g, nil)
	}
	return len(r.found) == 0
}

// hasAwakeOnes is true once x has all that was committed in the catalog, and in each database
// that some server has open. The bucket has all of a sleeper, which therefore stays asleep.
func (r *round) hasAwakeOnes(x *node) bool {
	names := map[string]bool{catalog: true}
	marks, _ := filepath.Glob(r.dir + "/n?/awake/*")
	for _, mark := range marks {
		if name, _ := os.ReadFile(mark); len(name) > 0 {
			names[string(name)] = true
		}
	}
	for name := range names {
		token, err := x.enter(name)
		if err == nil {
			_, err = x.readIn(name, token, &pb.RangeRequest{Key: []byte("/probe")})
		}
		if err != nil && status.Code(err) != codes.NotFound {
			r.say("%s has not caught up in %s: %v", x.name, name, err)
			return false
		}
	}
	return true
}

func owningTenant(fn func(r *round, g *rand.Rand, t *tenant) bool) func(*round, *rand.Rand) bool {
	return func(r *round, g *rand.Rand) bool {
		t := pick(g, r.allTenants()...)
		if !t.busy.TryLock() {
			return false
		}
		defer t.busy.Unlock()
		return fn(r, g, t)
	}
}

// once runs a command that no check depends on, also on the database of the workloads.
func once(verb string, flags ...string) func(*round, *rand.Rand) bool {
	return func(r *round, g *rand.Rand) bool {
		args := []string{verb, pick(g, r.allTenants()...).database}
		if g.Intn(4) == 0 {
			args[1] = r.database
		}
		if flags != nil {
			args = append(args, pick(g, flags...))
		}
		_, err := r.admin(r.any(g), args...)
		return err == nil
	}
}

// trip takes a database out of the fleet, and brings it back. `alone` runs in between, unless an
// earlier request may bring it back too soon.
func (r *round) trip(g *rand.Rand, f *family, leave, back []string, alone func()) bool {
	step := func(command []string) bool {
		_, ok := r.insist(g, command, func() { // a frozen server may still carry it out, at any time
			f.with(func() { f.returns[back[0]] = back })
			_, returns := f.state()
			for verb, other := range returns {
				if verb != back[0] { // a late drop would keep a detach from ever succeeding
					r.admin(r.any(g), other...)
				}
			}
		})
		return ok
	}
	f.with(func() { f.trips++ })
	defer f.with(func() { f.trips++ })
	if !step(leave) {
		return false
	}
	if _, returns := f.state(); len(returns) == 0 {
		alone()
	}
	return step(back)
}

// serveAlone writes to a detached database, which leaves the fleet's directories behind.
func (r *round) serveAlone(t *tenant) {
	r.serve(fmt.Sprint("alone", r.uniq.Add(1)), []string{"--object-store=" + t.url}, func(x *node, token string) {
		ctx, cancel := withToken(token, 20*time.Second)
		defer cancel()
		err := r.audit(t, x.name, false, func() (*pb.RangeResponse, error) { return x.kv.Range(ctx, everything()) })
		if err == nil {
			err = r.add(t, x.name, 0, func(q *pb.PutRequest) (*pb.PutResponse, error) { return x.kv.Put(ctx, q) })
		}
		if r.count("served-alone"); err != nil {
			r.fail("tenant-down", "%s on %s: %v", t.name, x.name, err)
		}
	})
}

func (r *round) hasRoom() bool { return len(r.allTenants()) < maxTenants }

var fleetOpList = []action{
	{"create", 1, func(r *round, g *rand.Rand) bool { return r.hasRoom() && r.createTenant(g, nil) }},
	{"template", 2, owningTenant(func(r *round, g *rand.Rand, t *tenant) bool { return r.hasRoom() && r.createTenant(g, t) })},
	{"live-fork", 2, owningTenant(func(r *round, g *rand.Rand, t *tenant) bool {
		if t.name != t.database || !r.hasRoom() {
			return false
		}
		branch := fmt.Sprint("f", r.uniq.Add(1))
		args := append([]string{"branch", "fork", branch, "--database=" + t.name}, r.any(g).clientFlags()...)
		if t.auth {
			args = append(args, "--user=root:pw")
		}
		return r.derive(g, &tenant{name: t.name + "/" + branch, family: t.family}, t, func() bool {
			_, err := r.t4("cli", nil, args...)
			return err == nil
		})
	})},
	{"sleep", 3, once("sleep")},
	{"wake", 2, once("wake")},
	{"set", 3, once("set", "--quota=1GiB", "--quota=2GiB", "--upload-max-age=50ms", "--upload-max-age=5s", "--upload-max-age=default")},
	{"drop", 3, owningTenant(func(r *round, g *rand.Rand, t *tenant) bool {
		return r.trip(g, t.family, []string{"drop", t.database}, []string{"undrop", t.database}, func() {
			if x := r.any(g); r.visit(x, t, false, 0) == nil {
				r.fail("dropped-but-served", "%s on %s", t.name, x.name)
			}
		})
	})},
	{"detach", 3, owningTenant(func(r *round, g *rand.Rand, t *tenant) bool {
		attach := []string{"attach", t.database, t.url, fmt.Sprint("--no-auth=", !t.auth)}
		return r.trip(g, t.family, []string{"detach", t.database}, attach, func() {
			if t.name == t.database && g.Intn(3) > 0 {
				r.serveAlone(t)
			}
		})
	})},
}
