// SPDX-License-Identifier: Apache-2.0

package t4

// #include <t4.h>
import "C"

import (
	"context"
	"errors"
)

// Grant creates a lease and returns its ID. After ttl seconds without KeepAlive, the database
// deletes the lease and its keys.
func (n *Node) Grant(ctx context.Context, ttl int64) (int64, error) {
	var lease C.int64_t
	err := n.writeBlocking(ctx, func(e *C.t4_error) C.t4_status {
		return C.t4_lease_grant(n.db, C.int64_t(ttl), &lease, nil, e)
	})
	if err != nil {
		return 0, err
	}
	return int64(lease), nil
}

// KeepAlive renews a lease once. It returns ErrNotFound if the lease has ended.
func (n *Node) KeepAlive(ctx context.Context, lease int64) error {
	return n.writeBlocking(ctx, func(e *C.t4_error) C.t4_status { return C.t4_lease_keep_alive(n.db, C.int64_t(lease), nil, e) })
}

// Revoke deletes a lease and its keys.
func (n *Node) Revoke(ctx context.Context, lease int64) error {
	return n.writeBlocking(ctx, func(e *C.t4_error) C.t4_status { return C.t4_lease_revoke(n.db, C.int64_t(lease), e) })
}

// LeaseKeys returns the keys of a lease. An unknown lease has none.
func (n *Node) LeaseKeys(lease int64) ([]string, error) {
	r, err := n.query(func(out **C.t4_result, e *C.t4_error) C.t4_status {
		return C.t4_lease_time_to_live(n.db, C.int64_t(lease), out, e)
	})
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	var keys []string
	for _, kv := range r.kvs {
		keys = append(keys, kv.Key)
	}
	return keys, err
}

// LinearizableLeaseKeys is LeaseKeys with the check of LinearizableGet.
func (n *Node) LinearizableLeaseKeys(ctx context.Context, lease int64) ([]string, error) {
	if _, err := n.LinearizableRevision(ctx); err != nil {
		return nil, err
	}
	return n.LeaseKeys(lease)
}
