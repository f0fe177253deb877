// SPDX-License-Identifier: Apache-2.0

package t4

// #include <t4.h>
import "C"

import (
	"errors"
	"sync"
)

// The errors of the Go implementation. Test for them with errors.Is.
var (
	ErrKeyExists      = errors.New("t4: the key already exists")
	ErrClosed         = errors.New("t4: the database is closed")
	ErrCompacted      = errors.New("t4: the revision was compacted")
	ErrFutureRevision = errors.New("t4: the revision does not exist yet")
	ErrTimeout        = errors.New("t4: the request timed out")
	ErrNotLeader      = errors.New("t4: the object store does not respond, or another process leads")
	ErrNoLeader       = ErrNotLeader // an embedded database has no peers, so the cases are the same
)

// Further errors of libt4. After any error but ErrUnknownOutcome, nothing was written.
var (
	ErrUnknownOutcome = errors.New("t4: the write may or may not have happened")
	ErrNotFound       = errors.New("t4: no such lease or plugin")
	ErrBusy           = errors.New("t4: too many requests, or the directory is in use")
	ErrNoSpace        = errors.New("t4: the disk is full")
	ErrRefused        = errors.New("t4: a trigger refused the write")
)

var errorOfStatus = map[int]error{
	C.T4_E_CLOSED: ErrClosed, C.T4_E_COMPACTED: ErrCompacted, C.T4_E_FUTURE: ErrFutureRevision,
	C.T4_E_TIMEOUT: ErrTimeout, C.T4_E_UNAVAILABLE: ErrNotLeader, C.T4_E_UNKNOWN: ErrUnknownOutcome,
	C.T4_E_NOTFOUND: ErrNotFound, C.T4_E_BUSY: ErrBusy, C.T4_E_NOSPACE: ErrNoSpace,
	C.T4_E_REFUSED: ErrRefused,
}

// Error is a failure that libt4 reported.
type Error struct {
	Status        int // one of T4_E_* in t4.h
	Message, Hint string
}

func (e *Error) Error() string {
	if e.Hint == "" {
		return "t4: " + e.Message
	}
	return "t4: " + e.Message + " (" + e.Hint + ")"
}

// Unwrap returns the Err variable for the status, if there is one.
func (e *Error) Unwrap() error { return errorOfStatus[e.Status] }

func newError(status C.t4_status, e *C.t4_error) error {
	switch {
	case status >= 0:
		return nil
	case status == C.T4_E_CLOSED || status == C.T4_E_COMPACTED || status == C.T4_E_FUTURE:
		return errorOfStatus[int(status)] // existing programs may compare these with ==
	case e.status != status:
		return &Error{int(status), C.GoString(C.t4_status_text(status)), ""}
	}
	return &Error{int(status), C.GoString(&e.message[0]), C.GoString(&e.hint[0])}
}

// A t4_error takes 1 KiB, and cgo would allocate one for each call.
var errorBuffers = sync.Pool{New: func() any { return new(C.t4_error) }}

func check(call func(*C.t4_error) C.t4_status) error {
	e := errorBuffers.Get().(*C.t4_error)
	defer errorBuffers.Put(e)
	e.status = C.T4_OK
	return newError(call(e), e)
}
