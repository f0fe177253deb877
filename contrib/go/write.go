// SPDX-License-Identifier: Apache-2.0

package t4

/*
#include <t4.h>

extern void t4GoDone(uintptr_t, t4_status, t4_result *, t4_error *);

static void on_done(void *handle, t4_status status, t4_result *result, const t4_error *error) {
	t4GoDone((uintptr_t)handle, status, result, (t4_error *)error);
}

static t4_status start_put(t4_db *db, struct t4_slice key, struct t4_slice value,
                           t4_write_options *options, uintptr_t handle, t4_error *error) {
	return t4_put_async(db, key, value, options, on_done, (void *)handle, error);
}

static t4_status start_txn(t4_txn *txn, uintptr_t handle, t4_error *error) {
	return t4_txn_commit_async(txn, 0, on_done, (void *)handle, error);
}
*/
import "C"

import (
	"context"
	"fmt"
	"runtime/cgo"
)

type outcome struct {
	result
	err error
}

func unknownOutcome(ctx context.Context) error {
	return fmt.Errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
}

// write starts an asynchronous write and waits for it, so a waiting goroutine holds no thread.
func (n *Node) write(ctx context.Context, start func(C.uintptr_t, *C.t4_error) C.t4_status) (result, error) {
	if err := ctx.Err(); err != nil {
		return result{}, err
	}
	done := make(chan outcome, 1)
	handle := cgo.NewHandle(done)
	if err := n.call(func(e *C.t4_error) C.t4_status { return start(C.uintptr_t(handle), e) }); err != nil {
		handle.Delete()
		return result{}, err
	}
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		return result{}, unknownOutcome(ctx)
	}
}

// writeBlocking is for the writes that have no asynchronous form.
func (n *Node) writeBlocking(ctx context.Context, f func(*C.t4_error) C.t4_status) error {
	_, err := await(ctx, unknownOutcome, func() (any, error) { return nil, n.call(f) })
	return err
}

func (n *Node) commit(ctx context.Context, build func(*C.t4_txn)) (result, error) {
	return n.write(ctx, func(handle C.uintptr_t, e *C.t4_error) C.t4_status {
		txn := C.t4_txn_new(n.db)
		build(txn)
		return C.start_txn(txn, handle, e)
	})
}

func writeOptions(lease int64, flags C.uint32_t) *C.t4_write_options {
	return &C.t4_write_options{size: C.sizeof_t4_write_options, flags: flags, lease: C.int64_t(lease)}
}

// Put sets a key, and returns the new revision once it is durable. lease is 0, or comes from Grant.
//
// If ctx ends during this or any other write, the error matches both ctx.Err() and ErrUnknownOutcome.
func (n *Node) Put(ctx context.Context, key string, value []byte, lease int64) (int64, error) {
	r, err := n.write(ctx, func(handle C.uintptr_t, e *C.t4_error) C.t4_status {
		return C.start_put(n.db, text(key), data(value), writeOptions(lease, 0), handle, e)
	})
	return r.revision, err
}

// Create is like Put, but returns ErrKeyExists instead of replacing a key.
func (n *Node) Create(ctx context.Context, key string, value []byte, lease int64) (int64, error) {
	r, err := n.Txn(ctx, TxnRequest{
		Conditions: []TxnCondition{{Key: key, Target: TxnCondVersion, Version: 0}},
		Success:    []TxnOp{{TxnPut, key, value, lease}},
	})
	if err == nil && !r.Succeeded {
		return 0, ErrKeyExists
	}
	return r.Revision, err
}

// Delete removes a key. It returns the new revision, or 0 if there was no such key.
func (n *Node) Delete(ctx context.Context, key string) (int64, error) {
	r, err := n.Txn(ctx, TxnRequest{Success: []TxnOp{{Type: TxnDelete, Key: key}}})
	if len(r.DeletedKeys) == 0 {
		return 0, err
	}
	return r.Revision, nil
}

// Update replaces a key if it exists and was last changed at revision. It returns the database's
// revision, the key as it was before the call, and whether it wrote.
func (n *Node) Update(ctx context.Context, key string, value []byte, revision, lease int64) (int64, *KeyValue, bool, error) {
	return n.swap(ctx, TxnOp{TxnPut, key, value, lease}, TxnCondEqual, revision)
}

// DeleteIfRevision is like Update, but deletes the key. Revision 0 matches any existing key.
func (n *Node) DeleteIfRevision(ctx context.Context, key string, revision int64) (int64, *KeyValue, bool, error) {
	relation := TxnCondEqual
	if revision == 0 {
		relation = TxnCondGreater
	}
	return n.swap(ctx, TxnOp{Type: TxnDelete, Key: key}, relation, revision)
}

func (n *Node) swap(ctx context.Context, op TxnOp, relation TxnCondResult, revision int64) (int64, *KeyValue, bool, error) {
	r, err := n.commit(ctx, func(txn *C.t4_txn) {
		TxnCondition{Key: op.Key, Target: TxnCondVersion, Result: TxnCondGreater}.addTo(txn)
		TxnCondition{Key: op.Key, Result: relation, ModRevision: revision}.addTo(txn)
		op.addTo(txn, C.T4_SUCCESS, C.T4_PREV_KV)
		C.t4_txn_range(txn, C.T4_FAILURE, text(op.Key), text(""), nil)
	})
	if err != nil {
		return 0, nil, false, err
	}
	return r.revision, r.results[0].first(), r.succeeded, nil
}

// Compact removes the history before revision.
func (n *Node) Compact(ctx context.Context, revision int64) error {
	return n.writeBlocking(ctx, func(e *C.t4_error) C.t4_status { return C.t4_compact(n.db, C.int64_t(revision), 0, e) })
}

// Flush returns when all acknowledged writes are on the disk, and in Config.ObjectStore if it is set.
func (n *Node) Flush() error {
	var flags C.uint32_t
	if n.config.ObjectStore != nil {
		flags = C.T4_OBJECT_DURABLE
	}
	return n.call(func(e *C.t4_error) C.t4_status { return C.t4_barrier(n.db, flags, e) })
}
