// SPDX-License-Identifier: Apache-2.0

package t4

// #include <t4.h>
import "C"

import (
	"context"
	"unsafe"
)

// ReadOption modifies a read.
type ReadOption func(*readOptions)

type readOptions struct {
	revision, limit int64
	from            string
	keysOnly        bool
}

// WithRevision reads an earlier state. 0 means the newest.
func WithRevision(revision int64) ReadOption { return func(o *readOptions) { o.revision = revision } }

// WithFromKey makes List and Count skip the keys that sort before key.
func WithFromKey(key string) ReadOption { return func(o *readOptions) { o.from = key } }

// WithLimit makes List return at most n keys. 0 means all.
func WithLimit(n int64) ReadOption { return func(o *readOptions) { o.limit = max(n, 0) } }

// WithKeysOnly makes List leave out the values.
func WithKeysOnly() ReadOption { return func(o *readOptions) { o.keysOnly = true } }

// query runs a call that returns a t4_result.
func (n *Node) query(f func(**C.t4_result, *C.t4_error) C.t4_status) (result, error) {
	var out *C.t4_result
	if err := n.call(func(e *C.t4_error) C.t4_status { return f(&out, e) }); err != nil {
		return result{}, err
	}
	defer C.t4_free(unsafe.Pointer(out))
	return newResult(out), nil
}

type scope bool

const oneKey, wholePrefix scope = false, true

func (n *Node) read(key string, s scope, flags C.uint32_t, opts []ReadOption) (result, error) {
	var o readOptions
	for _, apply := range opts {
		apply(&o)
	}
	end := ""
	if s == wholePrefix {
		key, end = prefixRange(key)
		key = max(key, o.from)
		if o.keysOnly {
			flags |= C.T4_KEYS_ONLY
		}
	}
	options := C.t4_read_options{
		size: C.sizeof_t4_read_options, flags: flags,
		revision: C.int64_t(o.revision), limit: C.int64_t(o.limit),
	}
	return n.query(func(out **C.t4_result, e *C.t4_error) C.t4_status {
		return C.t4_range(n.db, text(key), text(end), &options, out, e)
	})
}

func (n *Node) readLatest(ctx context.Context, key string, s scope, flags C.uint32_t, opts []ReadOption) (result, error) {
	return await(ctx, context.Context.Err, func() (result, error) { return n.read(key, s, flags, opts) })
}

// Get returns a key from the local state, or nil if it does not exist.
func (n *Node) Get(key string, opts ...ReadOption) (*KeyValue, error) {
	r, err := n.read(key, oneKey, C.T4_SERIALIZABLE, opts)
	return r.first(), err
}

// Exists reports whether Get would find the key.
func (n *Node) Exists(key string, opts ...ReadOption) (bool, error) {
	r, err := n.read(key, oneKey, C.T4_SERIALIZABLE|C.T4_COUNT_ONLY, opts)
	return r.count > 0, err
}

// List returns the keys that begin with prefix, in order.
func (n *Node) List(prefix string, opts ...ReadOption) ([]*KeyValue, error) {
	r, err := n.read(prefix, wholePrefix, C.T4_SERIALIZABLE, opts)
	return r.kvs, err
}

// Count returns how many keys begin with prefix.
func (n *Node) Count(prefix string, opts ...ReadOption) (int64, error) {
	r, err := n.read(prefix, wholePrefix, C.T4_SERIALIZABLE|C.T4_COUNT_ONLY, opts)
	return r.count, err
}

// LinearizableGet is like Get, but fails if another process may have taken over the object store.
func (n *Node) LinearizableGet(ctx context.Context, key string, opts ...ReadOption) (*KeyValue, error) {
	r, err := n.readLatest(ctx, key, oneKey, 0, opts)
	return r.first(), err
}

// LinearizableExists is Exists with the check of LinearizableGet.
func (n *Node) LinearizableExists(ctx context.Context, key string, opts ...ReadOption) (bool, error) {
	r, err := n.readLatest(ctx, key, oneKey, C.T4_COUNT_ONLY, opts)
	return r.count > 0, err
}

// LinearizableList is List with the check of LinearizableGet.
func (n *Node) LinearizableList(ctx context.Context, prefix string, opts ...ReadOption) ([]*KeyValue, error) {
	r, err := n.readLatest(ctx, prefix, wholePrefix, 0, opts)
	return r.kvs, err
}

// LinearizableCount is Count with the check of LinearizableGet.
func (n *Node) LinearizableCount(ctx context.Context, prefix string, opts ...ReadOption) (int64, error) {
	r, err := n.readLatest(ctx, prefix, wholePrefix, C.T4_COUNT_ONLY, opts)
	return r.count, err
}

// LinearizableRevision is CurrentRevision with the check of LinearizableGet.
func (n *Node) LinearizableRevision(ctx context.Context) (int64, error) {
	r, err := n.readLatest(ctx, "\x00", oneKey, C.T4_COUNT_ONLY, nil)
	return r.revision, err
}
