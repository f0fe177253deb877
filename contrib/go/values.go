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
	return newKeyValues(unsafe.Slice(kv, 1))[0]
}

// A list allocates its keys in groups of this size. A key that the program keeps holds on to its group.
const groupKeys, groupBytes = 64, 16 << 10

func newKeyValues(kvs []C.t4_kv) []*KeyValue {
	if len(kvs) == 0 {
		return nil
	}
	list := make([]*KeyValue, 0, len(kvs))
	for len(kvs) > 0 {
		n, size := 0, 0
		for ; n < min(len(kvs), groupKeys) && size < groupBytes; n++ {
			size += int(kvs[n].key.len + kvs[n].value.len)
		}
		group, bytes := make([]KeyValue, n), make([]byte, 0, size)
		take := func(s C.struct_t4_slice) []byte {
			if s.len == 0 {
				return nil
			}
			start := len(bytes)
			bytes = append(bytes, view(s)...)
			return bytes[start:len(bytes):len(bytes)] // an append must not reach the next key
		}
		for i := range group {
			kv := &kvs[i]
			key := take(kv.key)
			group[i] = KeyValue{
				Key: unsafe.String(unsafe.SliceData(key), len(key)), Value: take(kv.value),
				Revision: int64(kv.mod_revision), CreateRevision: int64(kv.create_revision),
				Version: int64(kv.version), Lease: int64(kv.lease),
			}
			list = append(list, &group[i])
		}
		kvs = kvs[n:]
	}
	return list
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
	copied.kvs = newKeyValues(unsafe.Slice(r.kvs, r.n_kvs))
	results := unsafe.Slice(r.results, r.n_results)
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
