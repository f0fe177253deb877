// SPDX-License-Identifier: Apache-2.0

// The tests in this file also pass with the Go implementation: see `make check-go`.
package t4_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/t4db/t4"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func failure[T any](_ T, err error) error { return err }

func equal(t *testing.T, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func is(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func open(t *testing.T, config t4.Config) *t4.Node {
	if config.DataDir == "" {
		config.DataDir = t.TempDir()
	}
	if config.Logger == nil {
		config.Logger = t4.NoopLogger
	}
	n := must(t4.Open(config))
	t.Cleanup(func() { n.Close() })
	return n
}

func put(n *t4.Node, key, value string) int64 { return must(n.Put(ctx, key, []byte(value), 0)) }

func show(kvs ...*t4.KeyValue) (shown []string) {
	for _, kv := range kvs {
		if kv != nil {
			shown = append(shown, kv.Key+"="+string(kv.Value))
		}
	}
	return shown
}

func TestReads(t *testing.T) {
	n := open(t, t4.Config{})
	first := put(n, "a/1", "old")
	for _, key := range []string{"a/1", "a/2", "a0"} {
		put(n, key, "v")
	}
	kv := must(n.Get("a/1"))
	equal(t, []int64{kv.CreateRevision, kv.Revision, kv.Version}, []int64{first, first + 1, 2})
	equal(t, must(n.Get("a")) == nil, true)
	equal(t, []bool{must(n.Exists("a")), must(n.Exists("a0")), must(n.LinearizableExists(ctx, "a0"))}, "[false true true]")
	equal(t, show(must(n.LinearizableGet(ctx, "a/1", t4.WithRevision(first)))), "[a/1=old]")
	equal(t, show(must(n.List("a/"))...), "[a/1=v a/2=v]")
	equal(t, show(must(n.LinearizableList(ctx, "", t4.WithFromKey("a/2"), t4.WithLimit(1), t4.WithKeysOnly()))...), "[a/2=]")
	equal(t, must(n.Count("a/", t4.WithFromKey("b"))), 0)
	equal(t, must(n.LinearizableCount(ctx, "", t4.WithLimit(1))), 3)
	equal(t, must(n.LinearizableRevision(ctx)), first+3)

	is(t, n.Compact(ctx, first+2), nil)
	equal(t, n.CompactRevision(), first+2)
	is(t, failure(n.Get("a/1", t4.WithRevision(first))), t4.ErrCompacted)
	is(t, failure(n.Watch(ctx, "a", first)), t4.ErrCompacted)
	is(t, failure(n.List("a", t4.WithRevision(99))), t4.ErrFutureRevision)
}

func TestConditionalWrites(t *testing.T) {
	n := open(t, t4.Config{})
	first := must(n.Create(ctx, "k", []byte("1"), 0))
	is(t, failure(n.Create(ctx, "k", nil, 0)), t4.ErrKeyExists)
	outcome := func(revision int64, previous *t4.KeyValue, wrote bool, err error) string {
		return fmt.Sprint(must(revision, err)-first, show(previous), wrote)
	}
	equal(t, outcome(n.Update(ctx, "missing", nil, 0, 0)), "0 [] false")
	equal(t, outcome(n.Update(ctx, "k", nil, 0, 0)), "0 [k=1] false")
	equal(t, outcome(n.Update(ctx, "k", []byte("2"), first, 0)), "1 [k=1] true")
	equal(t, outcome(n.DeleteIfRevision(ctx, "k", first)), "1 [k=2] false")
	equal(t, outcome(n.DeleteIfRevision(ctx, "k", 0)), "2 [k=2] true")
	equal(t, outcome(n.DeleteIfRevision(ctx, "k", 0)), "2 [] false")
	equal(t, must(n.Delete(ctx, "k")), 0)
	put(n, "k", "")
	equal(t, must(n.Delete(ctx, "k")), first+4)
}

func TestTxn(t *testing.T) {
	n := open(t, t4.Config{})
	created, changed := put(n, "k", "a"), put(n, "k", "b")
	request := t4.TxnRequest{
		Conditions: []t4.TxnCondition{
			{Key: "k", ModRevision: changed},
			{Key: "k", Target: t4.TxnCondCreate, CreateRevision: created},
			{Key: "k", Target: t4.TxnCondVersion, Result: t4.TxnCondNotEqual},
			{Key: "k", Result: t4.TxnCondGreater, ModRevision: created},
			{Key: "k", Target: t4.TxnCondValue, Value: []byte("b")},
			{Key: "k", Target: t4.TxnCondLease, Result: t4.TxnCondLess, Lease: 1},
		},
		Success: []t4.TxnOp{{Key: "new"}, {Type: t4.TxnDelete, Key: "k"}, {Type: t4.TxnDelete, Key: "missing"}},
		Failure: []t4.TxnOp{{Type: t4.TxnDelete, Key: "new"}},
	}
	for i, want := range []string{"true map[k:{}]", "false map[new:{}]"} {
		r := must(n.Txn(ctx, request))
		equal(t, fmt.Sprint(r.Succeeded, r.DeletedKeys), want)
		equal(t, r.Revision, changed+1+int64(i))
	}
}

func TestWatch(t *testing.T) {
	n := open(t, t4.Config{})
	watching, cancel := context.WithCancel(ctx)
	events := must(n.Watch(watching, "a/", put(n, "a/1", "x"), t4.WithPrevKV()))
	progress := must(n.Watch(ctx, "quiet", 0, t4.WithProgressNotify()))
	reached := make(chan error)
	go func(revision int64) { reached <- n.WaitForRevision(ctx, revision) }(n.CurrentRevision() + 3)
	put(n, "b", "ignored")
	put(n, "a/1", "y")
	last := must(n.Delete(ctx, "a/1"))
	for _, want := range []string{"0 [a/1=x]", "0 [a/1=y a/1=x]", "1 [a/1= a/1=y]"} {
		event := <-events
		equal(t, fmt.Sprint(int(event.Type), show(event.KV, event.PrevKV)), want)
	}
	for event := <-progress; event.Revision < last; event = <-progress {
		equal(t, event.Type, t4.EventProgress)
	}
	is(t, <-reached, nil)
	cancel()
	for range events {
	}
	is(t, n.WaitForRevision(watching, 99), context.Canceled)
	is(t, failure(n.Put(watching, "late", nil, 0)), context.Canceled)
	equal(t, n.CurrentRevision(), last)
}

func TestCloseAndReopen(t *testing.T) {
	n := open(t, t4.Config{})
	must(n.Put(ctx, "large", make([]byte, 2<<20), 0))
	events := must(n.Watch(ctx, "", 0))
	is(t, errors.Join(n.Flush(), n.Close(), n.Close()), nil)
	for range events {
	}
	is(t, failure(n.Get("k")), t4.ErrClosed)
	is(t, failure(n.Put(ctx, "k", nil, 0)), t4.ErrClosed)
	is(t, failure(n.Watch(ctx, "", 0)), t4.ErrClosed)
	n = open(t, t4.Config{DataDir: n.Config().DataDir})
	equal(t, len(must(n.Get("large")).Value), 2<<20)
	equal(t, n.IsLeader(), true)
}
