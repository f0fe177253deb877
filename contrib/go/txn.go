// SPDX-License-Identifier: Apache-2.0

package t4

// #include <t4.h>
import "C"

import (
	"context"
	"errors"
	"slices"
)

// TxnRequest runs Success if all Conditions hold, and Failure otherwise.
type TxnRequest struct {
	Conditions       []TxnCondition
	Success, Failure []TxnOp
}

// TxnResponse says which list ran, and which existing keys it deleted.
type TxnResponse struct {
	Succeeded   bool
	Revision    int64
	DeletedKeys map[string]struct{}
}

// TxnCondition compares a key with the field that Target selects. A missing key's numbers are 0.
type TxnCondition struct {
	Key                                  string
	Target                               TxnCondTarget
	Result                               TxnCondResult
	ModRevision, CreateRevision, Version int64
	Value                                []byte
	Lease                                int64
}

// TxnCondTarget selects what a condition compares.
type TxnCondTarget uint8

// The targets of a condition.
const (
	TxnCondMod TxnCondTarget = iota
	TxnCondVersion
	TxnCondCreate
	TxnCondValue
	TxnCondLease
)

// TxnCondResult selects how a condition compares.
type TxnCondResult uint8

// The relations of a condition.
const (
	TxnCondEqual TxnCondResult = iota
	TxnCondNotEqual
	TxnCondGreater
	TxnCondLess
)

// TxnOp is a put or a delete.
type TxnOp struct {
	Type  TxnOpType
	Key   string
	Value []byte
	Lease int64
}

// TxnOpType selects what an operation does.
type TxnOpType uint8

// The types of an operation.
const (
	TxnPut TxnOpType = iota
	TxnDelete
)

func (c TxnCondition) invalid() bool { return c.Target > TxnCondLease || c.Result > TxnCondLess }

func (c TxnCondition) addTo(txn *C.t4_txn) {
	relation := [...]C.int32_t{C.T4_EQUAL, C.T4_NOT_EQUAL, C.T4_GREATER, C.T4_LESS}[c.Result]
	compare := func(target C.int32_t, number int64) {
		C.t4_txn_compare(txn, text(c.Key), text(""), target, relation, C.int64_t(number))
	}
	switch c.Target {
	case TxnCondMod:
		compare(C.T4_COMPARE_MOD, c.ModRevision)
	case TxnCondVersion:
		compare(C.T4_COMPARE_VERSION, c.Version)
	case TxnCondCreate:
		compare(C.T4_COMPARE_CREATE, c.CreateRevision)
	case TxnCondLease:
		compare(C.T4_COMPARE_LEASE, c.Lease)
	case TxnCondValue:
		C.t4_txn_compare_value(txn, text(c.Key), text(""), relation, data(c.Value))
	}
}

func (op TxnOp) invalid() bool { return op.Type > TxnDelete }

func (op TxnOp) addTo(txn *C.t4_txn, branch C.int32_t, flags C.uint32_t) {
	if op.Type == TxnPut {
		C.t4_txn_put(txn, branch, text(op.Key), data(op.Value), writeOptions(op.Lease, flags))
	} else {
		C.t4_txn_delete(txn, branch, text(op.Key), text(""), writeOptions(0, flags))
	}
}

// Txn runs a transaction atomically, in one revision.
func (n *Node) Txn(ctx context.Context, request TxnRequest) (TxnResponse, error) {
	if slices.ContainsFunc(request.Conditions, TxnCondition.invalid) ||
		slices.ContainsFunc(request.Success, TxnOp.invalid) ||
		slices.ContainsFunc(request.Failure, TxnOp.invalid) {
		return TxnResponse{}, errors.New("t4: the transaction has an unknown Target, Result or Type")
	}
	r, err := n.commit(ctx, func(txn *C.t4_txn) {
		for _, condition := range request.Conditions {
			condition.addTo(txn)
		}
		for _, op := range request.Success {
			op.addTo(txn, C.T4_SUCCESS, 0)
		}
		for _, op := range request.Failure {
			op.addTo(txn, C.T4_FAILURE, 0)
		}
	})
	if err != nil {
		return TxnResponse{}, err
	}
	ops, deleted := request.Failure, map[string]struct{}{}
	if r.succeeded {
		ops = request.Success
	}
	for i, op := range ops {
		if op.Type == TxnDelete && r.results[i].count > 0 {
			deleted[op.Key] = struct{}{}
		}
	}
	return TxnResponse{r.succeeded, r.revision, deleted}, nil
}
