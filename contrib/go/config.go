// SPDX-License-Identifier: Apache-2.0

package t4

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"time"

	"github.com/t4db/t4/pkg/object"
)

// Config holds the settings for Open. Only DataDir is required; zero means libt4's default.
type Config struct {
	DataDir            string
	ObjectStore        object.Store  // nil keeps everything in DataDir
	WALSyncUpload      *bool         // false acknowledges a write before the store has it
	SegmentMaxSize     int64         // the size of a log file, in bytes
	SegmentMaxAge      time.Duration // the longest time that a write waits for its upload
	CheckpointInterval time.Duration

	AutoCompactMode              AutoCompactMode // by default, the retention that is set decides
	AutoCompactRetention         time.Duration
	AutoCompactRevisionRetention int64

	Logger  Logger            // nil uses log/slog
	Options map[string]string // any options of libt4; they override the fields above
}

// AutoCompactMode says how the database limits its history.
type AutoCompactMode string

// The modes of automatic compaction.
const (
	AutoCompactOff      AutoCompactMode = "off"
	AutoCompactTime     AutoCompactMode = "time"
	AutoCompactRevision AutoCompactMode = "revision"
)

// Logger receives the database's log, from several threads. It must not block or call the Node.
type Logger interface {
	Debugf(format string, args ...any)
	Infof(format string, args ...any)
	Warnf(format string, args ...any)
	Errorf(format string, args ...any)
}

// NoopLogger discards the log.
var NoopLogger Logger = standardLogger{silent: true}

type standardLogger struct{ silent bool }

func (l standardLogger) Debugf(format string, args ...any) { l.log(slog.Debug, format, args) }
func (l standardLogger) Infof(format string, args ...any)  { l.log(slog.Info, format, args) }
func (l standardLogger) Warnf(format string, args ...any)  { l.log(slog.Warn, format, args) }
func (l standardLogger) Errorf(format string, args ...any) { l.log(slog.Error, format, args) }

func (l standardLogger) log(write func(string, ...any), format string, args []any) {
	if !l.silent {
		write(fmt.Sprintf(format, args...))
	}
}

func milliseconds(d time.Duration) string { return fmt.Sprintf("%dms", d.Milliseconds()) }

// options translates c for libt4.
func (c Config) options() (map[string]string, error) {
	// Programs for the Go implementation do not expect etcd's small request limits.
	options := map[string]string{"max_request_bytes": "64MiB", "max_txn_ops": "65536"}
	if c.ObjectStore != nil {
		maps.Copy(options, c.ObjectStore.Options())
		if c.WALSyncUpload != nil {
			options["wal_sync_upload"] = fmt.Sprint(*c.WALSyncUpload)
		}
	}
	if c.SegmentMaxSize != 0 {
		options["segment_size"] = fmt.Sprint(c.SegmentMaxSize)
	}
	if c.SegmentMaxAge != 0 {
		options["upload_max_age"] = milliseconds(c.SegmentMaxAge)
	}
	if c.CheckpointInterval != 0 {
		options["checkpoint_interval"] = milliseconds(c.CheckpointInterval)
	}
	switch mode := c.AutoCompactMode; {
	case (mode == "" || mode == AutoCompactTime) && c.AutoCompactRetention > 0:
		options["auto_compaction_retention"] = milliseconds(c.AutoCompactRetention)
	case (mode == "" || mode == AutoCompactRevision) && c.AutoCompactRevisionRetention > 0:
		options["auto_compaction_mode"] = "revision"
		options["auto_compaction_retention"] = fmt.Sprint(c.AutoCompactRevisionRetention)
	case mode != "" && mode != AutoCompactOff:
		return nil, fmt.Errorf("t4: AutoCompactMode %q is unknown, or its retention is not set", mode)
	}
	maps.Copy(options, c.Options)
	if url, given := options["object_store"]; given && url == "" {
		return nil, errors.New("t4: the object store's URL is empty")
	}
	maps.DeleteFunc(options, func(_, value string) bool { return value == "" })
	for name, value := range options {
		if strings.ContainsRune(c.DataDir+name+value, 0) {
			return nil, errors.New("t4: DataDir or an option contains a NUL byte")
		}
	}
	return options, nil
}
