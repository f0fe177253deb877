// SPDX-License-Identifier: Apache-2.0

package main

// The workloads. Each function does one step, and is called until the round ends.

import (
	"encoding/binary"
	"fmt"
	"math/rand"
	"os"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
)

const module = `#!t4 lua name=soak api=1
function inc(args)
  local n = kv.incr("/ctr")
  kv.put("/ctr-by", args.id)
  return n
end
trigger {name = "count", after = "put", prefix = "/t/", call = function(ev) kv.incr("/trig") end}
`
const patience = 3 * time.Second

func (r *round) setUp() bool {
	x := r.nodes[0]
	os.WriteFile(r.dir+"/soak.lua", []byte(module), 0o644)
	auth := r.auth
	r.auth = false
	steps := [][]string{{"script", "load", "soak.lua"}}
	if auth {
		steps = append(steps, []string{"user", "add", "root:pw"}, []string{"role", "add", "root"}, []string{"user", "grant-role", "root", "root"},
			[]string{"user", "add", "ann:pw"}, []string{"role", "add", "r"}, []string{"user", "grant-role", "ann", "r"}, []string{"auth", "enable"})
	}
	for _, s := range steps {
		if out, err := r.t4("check", x, s...); err != nil && !strings.Contains(out, "already") {
			r.fail("set-up", "%v: %s", s, out)
			return false
		}
	}
	if r.auth = auth; auth {
		t, _ := login(x.conn, "root", "pw")
		r.token.Store(t)
	}
	return true
}

func (r *round) any(g *rand.Rand) *node { return pick(g, r.nodes...) }

func (r *round) value(size int) []byte {
	v := []byte(fmt.Sprintf("#%d", r.uniq.Add(1)))
	if size > 0 {
		pad := make([]byte, size)
		rand.Read(pad)
		v = append(append(v, ' '), pad...)
	}
	return v
}

func (r *round) wrote(x *node, floor int64, key string, val []byte, h *pb.ResponseHeader, applied bool, err error) {
	what := stamp() + " write on " + x.name
	r.note(x, err)
	if err == nil && applied {
		r.h.linear(what, floor+1, h.Revision)
		r.h.with(func() { r.h.writes = append(r.h.writes, write{what, key, short(val), h.Revision}) })
	} else if err == nil || has(err, "etcdserver: no leader", "is a standby", "lease not found", "permission denied") {
		r.h.with(func() { r.h.writes = append(r.h.writes, write{fmt.Sprint(what, " ", err), key, short(val), 0}) })
	}
}

func (r *round) put(x *node, key string, size int, lease int64) error {
	ctx, cancel := r.ctx(patience)
	defer cancel()
	val, floor := r.value(size), r.h.now()
	a, err := x.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: val, Lease: lease, PrevKv: true})
	r.wrote(x, floor, key, val, a.GetHeader(), true, err)
	if err == nil {
		q := read{what: stamp() + " prev_kv on " + x.name, rev: a.Header.Revision - 1, key: key}
		if a.PrevKv != nil {
			q.rows, q.count = []row{rowOf(a.PrevKv)}, 1
		}
		r.h.with(func() { r.h.reads = append(r.h.reads, q) })
	}
	return err
}

func (r *round) get(x *node, q *pb.RangeRequest) (*pb.RangeResponse, error) {
	ctx, cancel := r.ctx(patience)
	defer cancel()
	floor := r.h.now()
	a, err := x.kv.Range(ctx, q)
	if r.note(x, err); err != nil {
		return nil, err
	}
	if !q.Serializable {
		r.h.linear("get on "+x.name, floor, a.Header.Revision)
	}
	r.h.saw(a.Header.Revision)
	rd := readOf(fmt.Sprintf("get on %s (serializable=%v rev=%d limit=%d header=%d)", x.name, q.Serializable, q.Revision, q.Limit, a.Header.Revision), a.Header.Revision, q, a)
	r.h.with(func() { r.h.reads = append(r.h.reads, rd) })
	return a, nil
}

func prefix(p string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(p), RangeEnd: []byte(p[:len(p)-1] + string(p[len(p)-1]+1))}
}
func everything() *pb.RangeRequest { return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}} }
func putOp(k string, v []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(k), Value: v}}}
}
func rangeOp(q *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}}
}

func (r *round) writer(g *rand.Rand, x *node) {
	nap(g, 10, 70)
	key := fmt.Sprintf("/r/%02d", g.Intn(20))
	ctx, cancel := r.ctx(pick(g, 300*time.Millisecond, patience))
	defer cancel()
	floor := r.h.now()
	switch d := g.Intn(100); {
	case d < 30:
		r.put(x, key, pick(g, 0, 0, 0, 100, 700, 3000, 3000, 40000), 0)
	case d < 38:
		r.put(x, fmt.Sprint("/t/", g.Intn(4)), 0, 0)
	case d < 70: // adds to a set, and counts it in the same transaction
		key, val, q := fmt.Sprintf("/s/%03d/%d", g.Intn(1000), r.uniq.Add(1)), r.value(pick(g, 0, 0, 600)), prefix("/s/")
		q.Limit = 1
		a, err := x.kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{putOp(key, val), rangeOp(q)}})
		if r.wrote(x, floor, key, val, a.GetHeader(), true, err); err == nil {
			rd := readOf("txn on "+x.name, a.Header.Revision, q, a.Responses[1].GetResponseRange())
			r.h.with(func() { r.h.reads = append(r.h.reads, rd) })
		}
	case d < 90: // compare and swap
		q := &pb.RangeRequest{Key: []byte(key), Serializable: true}
		old, err := r.get(x, q)
		if err != nil {
			return
		}
		mod, val := int64(0), r.value(0)
		if len(old.Kvs) > 0 {
			mod = old.Kvs[0].ModRevision
		}
		a, err := x.kv.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{{Key: q.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: mod}}},
			Success: []*pb.RequestOp{putOp(key, val)}, Failure: []*pb.RequestOp{rangeOp(q)}})
		if r.wrote(x, floor, key, val, a.GetHeader(), a.GetSucceeded(), err); err != nil {
			return
		}
		rd := readOf("swap on "+x.name, a.Header.Revision-1, q, old)
		if !a.Succeeded {
			r.h.linear("failed swap on "+x.name, floor, a.Header.Revision)
			rd = readOf("failed swap on "+x.name, a.Header.Revision, q, a.Responses[0].GetResponseRange())
		}
		r.h.with(func() { r.h.reads = append(r.h.reads, rd) })
	default:
		q := &pb.RangeRequest{Key: []byte(key)}
		if d >= 96 {
			q = prefix(fmt.Sprintf("/s/%02d", g.Intn(100)))
		}
		a, err := x.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: q.Key, RangeEnd: q.RangeEnd, PrevKv: true})
		if r.note(x, err); err == nil {
			r.h.linear("delete on "+x.name, floor, a.Header.Revision)
			rd := readOf("delete on "+x.name, a.Header.Revision-min(a.Deleted, 1), q, &pb.RangeResponse{Kvs: a.PrevKvs, Count: a.Deleted})
			r.h.with(func() { r.h.reads = append(r.h.reads, rd) })
		}
	}
}

func (r *round) readerAt(x *node) func(*rand.Rand) {
	return func(g *rand.Rand) {
		nap(g, 10, 60)
		q := &pb.RangeRequest{Key: []byte(fmt.Sprintf("/r/%02d", g.Intn(20)))}
		switch g.Intn(8) {
		case 0:
			q = prefix("/r/")
		case 1:
			q = prefix("/s/")
			q.CountOnly = true
		case 2:
			q = prefix("/s/")
			q.Key, q.Limit = []byte(fmt.Sprintf("/s/%03d", g.Intn(1000))), 5
		case 3:
			q = prefix("/")
			q.Limit = 3
		}
		q.Serializable = g.Intn(2) == 0
		if g.Intn(5) == 0 {
			q.Revision = max(1, r.h.now()-int64(g.Intn(pick(g, 5, 300, 2000))))
		}
		r.get(x, q)
	}
}

// Repeats a call with its idempotency key until it gets an answer.
func (r *round) counter(g *rand.Rand) {
	nap(g, 20, 100)
	id := r.value(0)
	call := &pb.PutRequest{Key: []byte("/_call/soak.inc/" + string(id[1:])), Value: []byte(`{"id":"` + string(id) + `"}`), PrevKv: true}
	first, began := "", time.Now()
	for i := 0; i < 40 && !r.done.Load(); i++ {
		x := r.any(g)
		ctx, cancel := r.ctx(pick(g, 3*time.Millisecond, patience, patience))
		a, err := x.kv.Put(ctx, call)
		cancel()
		if r.note(x, err); err != nil {
			nap(g, 10, 200)
			continue
		}
		got := string(a.PrevKv.Value)
		r.h.with(func() {
			if first != "" && got != first && !r.h.restoredBetween(began, time.Now()) {
				r.fail("script-twice", "%s returned %s, then %s on %s", id, first, got, x.name)
			}
			if i == 0 {
				r.h.writes = append(r.h.writes, write{"call on " + x.name, "/ctr", got, a.Header.Revision})
			}
		})
		r.count("calls")
		if first = got; g.Intn(3) > 0 {
			return
		}
		nap(g, 0, pick(g, 10, 1500))
	}
}

func (r *round) grant(x *node, ttl int64) (int64, time.Time) {
	ctx, cancel := r.ctx(patience)
	defer cancel()
	began := time.Now()
	a, err := pb.NewLeaseClient(x.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
	r.note(x, err)
	return a.GetID(), began.Add(time.Duration(a.GetTTL()) * time.Second)
}

func (r *round) leaser(g *rand.Rand) {
	nap(g, 50, 300)
	began := time.Now()
	id, until := r.grant(r.any(g), int64(2+g.Intn(3)))
	key := fmt.Sprintf("/l/%x", id)
	if id == 0 {
		return
	}
	r.put(r.any(g), key, 0, id)
	for i := g.Intn(5); i > 0 && !r.done.Load(); i-- {
		nap(g, 100, 1800)
		x, asked := r.any(g), time.Now()
		ctx, cancel := r.ctx(patience)
		var a *pb.LeaseKeepAliveResponse
		s, err := pb.NewLeaseClient(x.conn).LeaseKeepAlive(ctx)
		if err == nil {
			s.Send(&pb.LeaseKeepAliveRequest{ID: id})
			a, err = s.Recv()
		}
		cancel()
		if r.note(x, err); err == nil && a.TTL > 0 {
			until = asked.Add(time.Duration(a.TTL) * time.Second)
		} else if err == nil {
			r.h.with(func() {
				if time.Now().Before(until) && !r.h.restoredBetween(began, time.Now()) {
					r.fail("lease-early", "%s: keepalive on %s says it is gone, %v early", key, x.name, time.Until(until))
				}
			})
			break
		}
	}
	r.h.with(func() { r.h.leases = append(r.h.leases, leaseFact{key, began, until}) })
}

// The Lock service's types are in etcd's server module, so its request is written by hand.
type rawCodec struct{}

func (rawCodec) Name() string                  { return "proto" }
func (rawCodec) Marshal(v any) ([]byte, error) { return v.([]byte), nil }
func (rawCodec) Unmarshal(b []byte, v any) error {
	*v.(*[]byte) = append([]byte(nil), b...)
	return nil
}

func (r *round) locker(g *rand.Rand) {
	nap(g, 20, 200)
	x, asked := r.any(g), time.Now()
	id, until := r.grant(x, 3)
	if id == 0 {
		return
	}
	ctx, cancel := r.ctx(4 * time.Second)
	defer cancel()
	q := binary.AppendUvarint([]byte("\x0a\x05/lock\x10"), uint64(id)) // LockRequest{name, lease}
	var a []byte
	err := x.conn.Invoke(ctx, "/v3lockpb.Lock/Lock", q, &a, grpc.ForceCodec(rawCodec{}))
	if r.note(x, err); err == nil {
		h := hold{what: fmt.Sprintf("%x on %s at %s", id, x.name, stamp()), asked: asked, lo: time.Now()}
		nap(g, 20, 300)
		if h.hi = time.Now(); until.Before(h.hi) {
			h.hi = until
		}
		r.h.with(func() { r.h.holds = append(r.h.holds, h) })
	}
	ctx, cancel = r.ctx(patience)
	defer cancel()
	pb.NewLeaseClient(r.any(g).conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
}

func field(tag byte, text string) []byte {
	return append(binary.AppendUvarint([]byte{tag}, uint64(len(text))), text...)
}

// fieldOf returns a field of a protobuf message: its bytes, or its number.
func fieldOf(message []byte, want protowire.Number) (text []byte, number uint64) {
	for len(message) > 0 {
		n, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			break
		}
		if value := message[protowire.SizeTag(n):size]; n == want && kind == protowire.BytesType {
			text, _ = protowire.ConsumeBytes(value)
		} else if n == want {
			number, _ = protowire.ConsumeVarint(value)
		}
		message = message[size:]
	}
	return
}

// Once a module is loaded, every server runs that version or a later one, also for read-only
// functions. The server's version numbers decide what is later, and not the order of the requests:
// a load that timed out on a frozen server is carried out when that server wakes up.
func (r *round) versions(g *rand.Rand) {
	nap(g, 300, 900)
	began, tag := time.Now(), fmt.Sprintf(`"v%d"`, r.uniq.Add(1))
	call := func(x *node, method string, q []byte) (a []byte, err error) {
		ctx, cancel := r.ctx(time.Second)
		defer cancel()
		err = x.conn.Invoke(ctx, "/t4.v1.Script/"+method, q, &a, grpc.ForceCodec(rawCodec{}))
		r.note(x, err)
		return
	}
	a, err := call(r.any(g), "Load", field(0x0a, "#!t4 lua name=ver api=1\nfunction get() return "+tag+" end\nreadonly('get')\n"))
	if err != nil {
		r.openLoads[tag] = true
		return
	}
	described, _ := fieldOf(a, 2)
	_, loaded := fieldOf(described, 2)
	var wg sync.WaitGroup
	for _, x := range r.nodes {
		wg.Go(func() {
			a, err := call(x, "Call", field(0x0a, "ver.get"))
			if err != nil && !has(err, "NotFound") {
				return
			}
			got, _ := fieldOf(a, 2)
			_, version := fieldOf(a, 3)
			if r.count("checked-versions"); version == loaded && string(got) == tag {
				return
			}
			r.h.with(func() {
				if version > loaded && r.openLoads[string(got)] {
					r.count("late-loads")
				} else if !r.h.restoredBetween(began, time.Now()) {
					r.fail("stale-script", "%s runs %s as version %d (%v) after %s was loaded as version %d", x.name, got, version, err, tag, loaded)
				}
			})
		})
	}
	wg.Wait()
}

// A permission counts on every server from the moment that it is granted or revoked.
func (r *round) users(g *rand.Rand) {
	if nap(g, 100, 400); !r.auth {
		return
	}
	token, err := login(r.any(g).conn, "ann", "pw")
	if err != nil {
		return
	}
	for _, allow := range []bool{true, false} {
		key := []byte(fmt.Sprint("/u/", r.uniq.Add(1)))
		change := func(allow bool) (err error) {
			ctx, cancel := r.ctx(patience)
			defer cancel()
			c := pb.NewAuthClient(r.any(g).conn)
			if allow {
				_, err = c.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: key}})
			} else {
				_, err = c.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: key})
			}
			return err
		}
		if change(true) != nil {
			return
		}
		if nap(g, 0, pick(g, 0, 1000)); !allow && change(false) != nil {
			return
		}
		nap(g, 0, pick(g, 0, 1000))
		for _, x := range r.nodes {
			ctx, cancel := withToken(token, time.Second)
			_, err := x.kv.Range(ctx, &pb.RangeRequest{Key: key})
			cancel()
			if (err == nil && !allow) || (allow && has(err, "permission denied")) {
				r.fail(map[bool]string{true: "wrongly-denied", false: "wrongly-allowed"}[allow], "get %s on %s: allowed=%v, got %v", key, x.name, allow, err)
			}
			r.count("checked-permissions")
		}
		if allow {
			change(false)
		}
	}
}

// watch follows one watch until it ends. It returns where to resume, or the compacted revision.
func (r *round) watch(x *node, pre string, from int64, d time.Duration, slow *rand.Rand) (next, compacted int64) {
	ctx, cancel := r.ctx(d)
	defer cancel()
	w := &watched{what: stamp() + " watch on " + x.name, prefix: pre, from: from, to: from - 1, revs: map[int64][]row{}}
	defer r.h.with(func() { r.h.watches = append(r.h.watches, w) })
	s, err := pb.NewWatchClient(x.conn).Watch(ctx)
	if err != nil {
		return from, 0
	}
	q := prefix(pre)
	s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: q.Key, RangeEnd: q.RangeEnd, StartRevision: from, PrevKv: slow != nil, ProgressNotify: true}}})
	for {
		a, err := s.Recv()
		if r.note(x, err); err != nil {
			return w.to + 1, 0
		}
		if a.Canceled {
			if a.CompactRevision == 0 {
				r.note(x, fmt.Errorf("watch: %s", a.CancelReason))
			} else if a.CompactRevision <= w.to+1 {
				r.fail("watch-cancelled", "%s at %d: compacted %d", w.what, w.to+1, a.CompactRevision)
			}
			return w.to + 1, a.CompactRevision
		}
		if a.Created {
			continue
		}
		if len(a.Events) == 0 {
			if a.Header.Revision < w.to {
				r.fail("progress-goes-back", "%s from %d: %d after %d", w.what, from, a.Header.Revision, w.to)
			}
			w.to = max(w.to, a.Header.Revision)
			r.count("progress")
		}
		before := w.to
		for _, e := range a.Events {
			rev := e.Kv.ModRevision
			if rev <= before || rev < w.to {
				r.fail("watch-order", "%s from %d: %d after %d", w.what, from, rev, w.to)
			}
			w.to, w.revs[rev] = rev, append(w.revs[rev], rowOf(e.Kv))
			if e.PrevKv != nil {
				rd := read{what: w.what + " prev_kv", rev: rev - 1, key: string(e.Kv.Key), rows: []row{rowOf(e.PrevKv)}, count: 1}
				r.h.with(func() { r.h.reads = append(r.h.reads, rd) })
			}
		}
		for i, e := range a.Events {
			if rev := e.Kv.ModRevision; pre == "/" && (i == 0 || rev != a.Events[i-1].Kv.ModRevision) {
				r.h.add(x.name, rev, w.revs[rev])
			}
		}
		if slow != nil && slow.Intn(10) == 0 {
			s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
		}
	}
}

func (r *round) fullWatcher(x *node) func(*rand.Rand) {
	next := int64(2)
	return func(g *rand.Rand) {
		var compacted, frontier int64
		var ours bool
		if next, compacted = r.watch(x, "/", next, 8*time.Second, nil); compacted == 0 {
			nap(g, 30, 60)
			return
		}
		r.h.with(func() { ours, frontier = r.h.asked[compacted], r.h.frontier })
		if ours || compacted <= frontier {
			next = compacted
			return
		}
		q := everything() // nobody asked for this compaction, so it is a restore or a jump
		q.Revision, q.Serializable = compacted, true
		if a, err := r.get(x, q); err == nil {
			r.say("%s shows a restore or a jump at %d", x.name, compacted)
			r.h.addBase(compacted, rowsOf(a.Kvs))
			next = compacted
		}
	}
}

func (r *round) roamingWatcher(g *rand.Rand) {
	pre, next := pick(g, "/r/", "/r/0", "/s/", "/l/", "/t/1"), max(2, r.h.now()-int64(g.Intn(pick(g, 10, 2000))))
	for i := 0; i < 4 && !r.over.Load(); i++ {
		var compacted int64
		if next, compacted = r.watch(r.any(g), pre, next, time.Duration(200+g.Intn(2000))*time.Millisecond, g); compacted != 0 {
			next = compacted
		}
		nap(g, 10, 50)
	}
}
