// SPDX-License-Identifier: Apache-2.0

package t4

// #include <t4.h>
import "C"

import "unsafe"

// KeyValue is one version of a key.
type KeyValue struct {
	Key            string
	Value          []byte
	Revision       int64 // of the last change
	CreateRevision int64
	Version        int64 // 1 for a new key; each put adds 1
	Lease          int64
}

// libt4 borrows its arguments only during a call, so these three may point into Go's memory.

func cString(s string) *C.char { return (*C.char)(unsafe.Pointer(unsafe.StringData(s + "\x00"))) }

func text(s string) C.struct_t4_slice {
	return C.struct_t4_slice{data: (*C.uint8_t)(unsafe.StringData(s)), len: C.size_t(len(s))}
}

func data(b []byte) C.struct_t4_slice {
	return C.struct_t4_slice{data: (*C.uint8_t)(unsafe.SliceData(b)), len: C.size_t(len(b))}
}

func view(s C.struct_t4_slice) []byte { return unsafe.Slice((*byte)(s.data), s.len) }

// prefixRange returns the bounds of the keys that begin with prefix. The end "\x00" is unbounded.
func prefixRange(prefix string) (start, end string) {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			return prefix, prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return max(prefix, "\x00"), "\x00"
}

func newKeyValue(kv *C.t4_kv) *KeyValue {
	if kv == nil {
		return nil
	}
	return &KeyValue{
		Key: string(view(kv.key)), Value: append([]byte(nil), view(kv.value)...),
		Revision: int64(kv.mod_revision), CreateRevision: int64(kv.create_revision),
		Version: int64(kv.version), Lease: int64(kv.lease),
	}
}

// result is a copy of a t4_result.
type result struct {
	revision, count int64
	succeeded       bool
	kvs             []*KeyValue
	results         []result
}

func newResult(r *C.t4_result) result {
	copied := result{revision: int64(r.revision), count: int64(r.count), succeeded: r.succeeded != 0}
	kvs, results := unsafe.Slice(r.kvs, r.n_kvs), unsafe.Slice(r.results, r.n_results)
	for i := range kvs {
		copied.kvs = append(copied.kvs, newKeyValue(&kvs[i]))
	}
	for i := range results {
		copied.results = append(copied.results, newResult(&results[i]))
	}
	return copied
}

func (r result) first() *KeyValue {
	if len(r.kvs) == 0 {
		return nil
	}
	return r.kvs[0]
}
