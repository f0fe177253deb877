// SPDX-License-Identifier: Apache-2.0

// Package t4 runs a t4 database inside a Go program. It binds libt4, and has the API of the Go
// implementation. README.md lists the differences.
package t4

/*
#cgo pkg-config: t4
#include <t4.h>

extern void t4GoLog(uintptr_t, int32_t, char *);

static void on_log(void *handle, int32_t level, const char *event) {
	t4GoLog((uintptr_t)handle, level, (char *)event);
}

static void set_log(t4_options *options, uintptr_t handle) {
	t4_options_set_log(options, T4_LOG_INFO, on_log, (void *)handle);
}
*/
import "C"

import (
	"context"
	"fmt"
	"os"
	"runtime/cgo"
	"sync"
	"unsafe"
)

// Node is an open database. It is safe for concurrent use.
type Node struct {
	config  Config
	logger  cgo.Handle
	open    context.Context // ends when Close begins
	cancel  context.CancelFunc
	watches sync.WaitGroup

	mu sync.RWMutex // calls hold it for reading, so that Close cannot free db under them
	db *C.t4_db
}

// Open opens the database in config.DataDir, and creates or recovers it if necessary.
func Open(config Config) (*Node, error) {
	settings, err := config.options()
	if err != nil {
		return nil, err
	}
	// libt4 would ignore Pebble's files, and the database would look empty.
	if _, err := os.Stat(config.DataDir + "/db/CURRENT"); err == nil {
		return nil, fmt.Errorf("t4: %s holds a database of the Go implementation "+
			"(convert its bucket with t4 import, and use a new DataDir)", config.DataDir)
	}
	if config.Logger == nil {
		config.Logger = standardLogger{}
	}
	options := C.t4_options_new()
	defer C.t4_options_free(options)
	for name, value := range settings {
		C.t4_options_set(options, cString(name), cString(value))
	}
	logger := cgo.NewHandle(config.Logger)
	C.set_log(options, C.uintptr_t(logger))

	var db *C.t4_db
	err = check(func(e *C.t4_error) C.t4_status { return C.t4_open(cString(config.DataDir), options, &db, e) })
	if err != nil {
		logger.Delete()
		return nil, err
	}
	n := &Node{config: config, logger: logger, db: db}
	n.open, n.cancel = context.WithCancel(context.Background())
	return n, nil
}

// Close ends all watches, finishes the uploads and releases the directory. You may call it again.
func (n *Node) Close() error {
	n.cancel()
	defer n.watches.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.db == nil {
		return nil
	}
	if err := check(func(*C.t4_error) C.t4_status { return C.t4_close(n.db) }); err != nil {
		return err
	}
	n.db = nil
	n.logger.Delete()
	return nil
}

// call runs f, which may use n.db, unless the database is closed.
func (n *Node) call(f func(*C.t4_error) C.t4_status) error {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.db == nil {
		return ErrClosed
	}
	return check(f)
}

// await runs a blocking call, but stops waiting for it when ctx ends. It then returns
// abandoned(ctx).
func await[T any](ctx context.Context, abandoned func(context.Context) error, call func() (T, error)) (T, error) {
	var value, zero T
	if ctx.Done() == nil {
		return call()
	}
	if err := ctx.Err(); err != nil {
		return zero, err
	}
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = call()
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return zero, abandoned(ctx)
	}
}

func (n *Node) info() (C.t4_info, error) {
	info := C.t4_info{size: C.sizeof_t4_info}
	err := n.call(func(e *C.t4_error) C.t4_status { return C.t4_get_info(n.db, &info, e) })
	return info, err
}

// Config returns the settings that opened the database.
func (n *Node) Config() Config { return n.config }

// CurrentRevision returns the newest revision, or 0 if the database is closed or has failed.
func (n *Node) CurrentRevision() int64 {
	info, _ := n.info()
	return int64(info.revision)
}

// CompactRevision returns the revision of the last compaction, or 0.
func (n *Node) CompactRevision() int64 {
	info, _ := n.info()
	return int64(info.compacted_revision)
}

// IsLeader reports whether this process accepts writes.
func (n *Node) IsLeader() bool {
	info, _ := n.info()
	return info.leads != 0
}

// DBSize returns the size of the storage engine's file in bytes.
func (n *Node) DBSize() (int64, error) {
	info, err := n.info()
	return int64(info.db_bytes), err
}

// DBSizeInUse returns the part of DBSize that holds data.
func (n *Node) DBSizeInUse() (int64, error) {
	info, err := n.info()
	return int64(info.db_bytes_in_use), err
}

// Metrics returns the database's metrics in the Prometheus text format.
func (n *Node) Metrics() (string, error) {
	var text *C.char
	err := n.call(func(e *C.t4_error) C.t4_status { return C.t4_get_metrics(n.db, &text, e) })
	defer C.t4_free(unsafe.Pointer(text))
	return C.GoString(text), err
}
