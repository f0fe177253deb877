// SPDX-License-Identifier: Apache-2.0

package t4

// #include <t4.h>
import "C"

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"
	"unsafe"
)

// EventType says what an Event reports.
type EventType int

// The types of an event.
const (
	EventPut EventType = iota
	EventDelete
	EventProgress
)

// Event is a change of one key, or a progress report.
type Event struct {
	Type     EventType
	KV       *KeyValue // a delete has only Key and Revision
	PrevKV   *KeyValue // needs WithPrevKV
	Revision int64     // EventProgress: the watch has delivered everything up to here
}

// WatchOption modifies a watch.
type WatchOption func(*watcher)

// WithPrevKV adds the previous version of the key to each event.
func WithPrevKV() WatchOption { return func(w *watcher) { w.flags |= C.T4_PREV_KV } }

// WithProgressNotify adds an EventProgress after each batch of events, and after changes to other keys.
func WithProgressNotify() WatchOption { return func(w *watcher) { w.progress = true } }

const progressInterval = 100 * time.Millisecond

type watcher struct {
	node     *Node
	flags    C.uint32_t
	progress bool
	handle   *C.t4_watch
	ready    *os.File // Go's poller waits for it, so an idle watch holds no thread
	revision int64
}

// Watch delivers the changes of the keys that begin with prefix, from startRevision on. 0 means
// from now on. A slow receiver misses nothing, and delays no one else.
//
// The channel closes when ctx ends, the database closes or fails, or a compaction overtakes the
// watch. Calling Watch again with the next revision returns the reason.
func (n *Node) Watch(ctx context.Context, prefix string, startRevision int64, opts ...WatchOption) (<-chan Event, error) {
	w := &watcher{node: n}
	for _, apply := range opts {
		apply(w)
	}
	if err := w.open(prefix, startRevision); err != nil {
		return nil, err
	}
	events := make(chan Event, 64)
	go func() {
		defer w.close()
		defer close(events)
		w.deliver(ctx, events)
	}()
	return events, nil
}

func (w *watcher) open(prefix string, startRevision int64) error {
	key, end := prefixRange(prefix)
	options := C.t4_watch_options{size: C.sizeof_t4_watch_options, flags: w.flags, start_revision: C.int64_t(startRevision)}
	var handle *C.t4_watch
	err := w.node.call(func(e *C.t4_error) C.t4_status {
		status := C.t4_watch_open(w.node.db, text(key), text(end), &options, &handle, e)
		if status == C.T4_OK {
			w.node.watches.Add(1)
		}
		return status
	})
	if err != nil {
		return err
	}
	w.handle = handle
	// An os.File closes its descriptor, and so does libt4.
	fd, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(C.t4_watch_fd(handle)), syscall.F_DUPFD_CLOEXEC, 0)
	if errno != 0 {
		w.close()
		return os.NewSyscallError("t4: cannot open a watch", errno)
	}
	w.ready = os.NewFile(fd, "t4 watch")
	return nil
}

func (w *watcher) close() {
	w.ready.Close()
	C.t4_watch_close(w.handle)
	w.node.watches.Done()
}

func (w *watcher) deliver(ctx context.Context, events chan<- Event) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.node.open, cancel)()
	defer context.AfterFunc(ctx, func() { w.ready.Close() })()
	for batch := w.next(); batch != nil; batch = w.next() {
		for _, event := range w.take(batch) {
			select {
			case events <- event:
			case <-ctx.Done():
				return
			}
		}
	}
}

// next waits for a batch. It returns nil if the watch has ended.
func (w *watcher) next() (batch *C.t4_events) {
	poller, err := w.ready.SyscallConn()
	if err != nil {
		return nil
	}
	for {
		if w.progress {
			w.ready.SetReadDeadline(time.Now().Add(progressInterval))
		}
		err := poller.Read(func(uintptr) bool { return C.t4_watch_next(w.handle, 0, &batch, nil) != C.T4_E_TIMEOUT })
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return batch
		}
		if w.node.CurrentRevision() > w.revision {
			C.t4_watch_progress(w.handle, nil)
		}
	}
}

// take copies a batch and frees it.
func (w *watcher) take(batch *C.t4_events) []Event {
	defer C.t4_free(unsafe.Pointer(batch))
	events := make([]Event, 0, batch.n_events+1)
	for _, e := range unsafe.Slice(batch.events, batch.n_events) {
		event := Event{Type: EventPut, KV: newKeyValue(&e.kv), PrevKV: newKeyValue(e.prev)}
		if e._type == C.T4_EVENT_DELETE {
			event.Type = EventDelete
		}
		events = append(events, event)
	}
	w.revision = int64(batch.revision)
	if w.progress {
		events = append(events, Event{Type: EventProgress, Revision: w.revision})
	}
	return events
}

// WaitForRevision returns when the database has reached revision.
func (n *Node) WaitForRevision(ctx context.Context, revision int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for n.CurrentRevision() < revision {
		if err := ctx.Err(); err != nil {
			return err
		}
		events, err := n.Watch(ctx, "", revision, WithProgressNotify())
		if err == nil {
			for event := range events {
				if event.Revision >= revision {
					return nil
				}
			}
		} else if err != ErrCompacted {
			return err
		}
	}
	return nil
}
