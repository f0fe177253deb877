// SPDX-License-Identifier: Apache-2.0

package t4

// #include <t4.h>
import "C"

import (
	"runtime/cgo"
	"unsafe"
)

// libt4 calls these functions on its own threads. cgo does not allow exports in a file that
// defines C functions, so they stand apart from their users.

//export t4GoLog
func t4GoLog(handle C.uintptr_t, level C.int32_t, event *C.char) {
	logger := cgo.Handle(handle).Value().(Logger)
	write := logger.Infof
	switch level {
	case C.T4_LOG_ERROR:
		write = logger.Errorf
	case C.T4_LOG_WARN:
		write = logger.Warnf
	}
	write("t4: %s", C.GoString(event))
}

//export t4GoDone
func t4GoDone(handle C.uintptr_t, status C.t4_status, result *C.t4_result, e *C.t4_error) {
	defer cgo.Handle(handle).Delete()
	defer C.t4_free(unsafe.Pointer(result))
	done := outcome{err: newError(status, e)}
	if done.err == nil {
		done.result = newResult(result)
	}
	cgo.Handle(handle).Value().(chan outcome) <- done
}
