// SPDX-License-Identifier: Apache-2.0

package t4_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/t4db/t4"
	"github.com/t4db/t4/pkg/object"
)

type countingLogger struct {
	t4.Logger
	lines atomic.Int64
}

func (l *countingLogger) Infof(string, ...any) { l.lines.Add(1) }

func TestListAllocatesInGroups(t *testing.T) {
	n := open(t, t4.Config{})
	var request t4.TxnRequest
	for i := range 128 {
		request.Success = append(request.Success, t4.TxnOp{Type: t4.TxnPut, Key: fmt.Sprintf("k%03d", i), Value: []byte("v")})
	}
	must(n.Txn(ctx, request))
	var kvs []*t4.KeyValue
	if allocations := testing.AllocsPerRun(3, func() { kvs = must(n.List("k")) }); allocations > 32 {
		t.Errorf("a list of 128 keys made %v allocations", allocations)
	}
	if longer := append(kvs[0].Value, "more"...); string(longer) != "vmore" || kvs[1].Key != "k001" || kvs[127].Key != "k127" {
		t.Errorf("appending to a value changed the list: %v", show(kvs...))
	}
}

func TestLostDisk(t *testing.T) {
	stores := []object.Store{object.URL("file://" + t.TempDir())}
	if s3 := strings.Fields(os.Getenv("TEST_S3")); len(s3) > 0 {
		stores = append(stores, must(object.NewS3StoreFromConfig(ctx, object.S3Config{
			Endpoint: s3[0], Bucket: s3[1], Prefix: "/go/", Region: "us-east-1", AccessKeyID: s3[2], SecretAccessKey: s3[3],
		})))
	}
	for _, store := range stores {
		logger := &countingLogger{Logger: t4.NoopLogger}
		n := open(t, t4.Config{
			ObjectStore: store, WALSyncUpload: new(bool), SegmentMaxSize: 50 << 20, SegmentMaxAge: time.Minute,
			CheckpointInterval: time.Hour, AutoCompactRetention: 72 * time.Hour, Logger: logger,
		})
		put(n, "k", "v")
		is(t, errors.Join(n.Flush(), n.Close()), nil)
		equal(t, logger.lines.Load() > 0, true)
		n = open(t, t4.Config{ObjectStore: store, AutoCompactRevisionRetention: 100})
		equal(t, show(must(n.Get("k"))), "[k=v]")
	}
}

func TestInvalidInput(t *testing.T) {
	n := open(t, t4.Config{})
	is(t, failure(t4.Open(n.Config())), t4.ErrBusy)
	dir, old := t.TempDir(), t.TempDir()
	is(t, errors.Join(os.Mkdir(old+"/db", 0o700), os.WriteFile(old+"/db/CURRENT", nil, 0o600)), nil)
	for want, err := range map[string]error{
		"data directory": failure(t4.Open(t4.Config{})),
		"t4 import":      failure(t4.Open(t4.Config{DataDir: old})),
		"NUL":            failure(t4.Open(t4.Config{DataDir: dir + "\x00x"})),
		"URL":            failure(t4.Open(t4.Config{DataDir: dir, ObjectStore: object.URL("")})),
		"retention":      failure(t4.Open(t4.Config{DataDir: dir, AutoCompactMode: t4.AutoCompactTime})),
		"nonsense":       failure(t4.Open(t4.Config{DataDir: dir, Options: map[string]string{"nonsense": "1"}})),
		"key":            failure(n.Put(ctx, "", nil, 0)),
		"Type":           failure(n.Txn(ctx, t4.TxnRequest{Success: []t4.TxnOp{{Type: 9, Key: "k"}}})),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error about %q", err, want)
		}
	}
}

func TestBinaryKeysAndLeases(t *testing.T) {
	n := open(t, t4.Config{})
	lease := must(n.Grant(ctx, 3600))
	// cgo must accept a value that shares its allocation with a pointer.
	holder := &struct {
		node  *t4.Node
		value [2]byte
	}{node: n}
	keys := []string{"\x00", "\x7f\xff", "\x80", "\xff\xff"}
	for _, key := range keys {
		must(n.Put(ctx, key, holder.value[:], lease))
	}
	for _, key := range keys {
		equal(t, show(must(n.List(key))...), []string{key + "=\x00\x00"})
	}
	equal(t, len(must(n.LinearizableLeaseKeys(ctx, lease))), len(keys))
	is(t, errors.Join(n.KeepAlive(ctx, lease), n.Revoke(ctx, lease)), nil)
	equal(t, must(n.Count("")), 0)
	is(t, failure(n.Put(ctx, "k", nil, lease)), t4.ErrNotFound)
	equal(t, strings.Contains(must(n.Metrics()), "# TYPE"), true)
}

func TestSlowReceiverMissesNothing(t *testing.T) {
	n := open(t, t4.Config{})
	events := must(n.Watch(ctx, "", 0, t4.WithProgressNotify()))
	next := n.CurrentRevision() + 1
	var writers sync.WaitGroup
	for i := 0; i < 400; i++ {
		writers.Add(1)
		go func() {
			defer writers.Done()
			must(n.Put(ctx, "k", make([]byte, 10_000), 0))
		}()
	}
	writers.Wait()
	for next <= n.CurrentRevision() {
		if event := <-events; event.Type == t4.EventProgress {
			equal(t, event.Revision, next-1)
		} else {
			equal(t, event.KV.Revision, next)
			next++
		}
	}
}

// Writes race with their deadlines and with Close. Each outcome that is reported as known must be true.
func TestOutcomesAreTruthful(t *testing.T) {
	n := open(t, t4.Config{})
	must(n.Watch(ctx, "", 0)) // a watch without a receiver must not block Close
	var outcomes sync.Map
	var writers sync.WaitGroup
	for w := 0; w < 8; w++ {
		writers.Add(1)
		go func(w int) {
			defer writers.Done()
			var err error
			for i := 0; err != t4.ErrClosed; i++ {
				limited, cancel := context.WithTimeout(ctx, time.Microsecond<<(i%24))
				key := fmt.Sprint(w, i)
				n.LinearizableGet(limited, key)
				n.Watch(limited, key, 0)
				_, err = n.Put(limited, key, nil, 0)
				outcomes.Store(key, err)
				cancel()
			}
		}(w)
	}
	is(t, errors.Join(n.WaitForRevision(ctx, 200), n.Close()), nil)
	writers.Wait()
	n = open(t, n.Config())
	outcomes.Range(func(key, outcome any) bool {
		if err, _ := outcome.(error); !errors.Is(err, t4.ErrUnknownOutcome) {
			equal(t, must(n.Exists(key.(string))), err == nil)
		}
		return true
	})
}
