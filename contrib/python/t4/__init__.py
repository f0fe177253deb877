"""t4: a t4 database inside a Python program, over libt4.

    with t4.open("/tmp/data") as db:
        db.put("a", "1")
        db.get("a").value                                   # b"1", None without the key
        [kv.key for kv in db.range(prefix="a")]
        db.transaction(compare=[t4.version("a") == 1],
                       success=[t4.put("a", "2")], failure=[t4.get("a")]).succeeded

Keys and values are bytes; a str is encoded as UTF-8.  Select a range with a key, with prefix=, or
with start= and end= (exclusive; None means no upper bound).  Giving none selects every key.

Threads: several threads may share a Database and the objects it creates, but only one at a time may
use a Watch or an iterator.  After os.fork(), the child must open its own database.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import datetime
import io
import itertools
import json
import math
import os
import select
import struct
import sys
import time
from typing import Any, Callable, Iterable, Iterator, NamedTuple, Optional, TypeVar, Union

from t4._t4 import ffi
from t4._where import LIBRARY

_lib = ffi.dlopen(os.environ.get("T4_LIBRARY") or LIBRARY)

__all__ = ["open", "Database", "Snapshot", "Watch", "Lease", "KeyValue", "Event", "Result",
           "Report", "Difference", "Branch", "Period", "Moment", "Revision", "ScriptChange",
           "Error", "put", "get", "delete", "version", "mod_revision", "create_revision", "value",
           "lease", "library_version"]

Bytes = Union[bytes, bytearray, memoryview, str]
T = TypeVar("T")


# ---- errors ---------------------------------------------------------------------------------

class Error(Exception):
    """An error from the library, with status (an int), message and hint."""

    def __init__(self, status: int, message: str, hint: str = "") -> None:
        super().__init__(message + (" (%s)" % hint if hint else ""))
        self.status, self.message, self.hint = status, message, hint


class NotFound(Error, LookupError):
    """There is no such key, lease or plugin."""


class Exists(Error):
    """The lease already exists."""


class Busy(Error):
    """Too many requests, or the directory is open elsewhere. Nothing was done."""


class Timeout(Error, TimeoutError):
    """The wait timed out."""


class UnknownOutcome(Error):
    """The write may or may not have happened."""


class Unavailable(Error):
    """The object store does not answer, or another process leads."""


class Invalid(Error, ValueError):
    """An argument is invalid."""


class Corrupt(Error):
    """Stored data is damaged."""


class NoSpace(Error):
    """The disk is full."""


class Failed(Error):
    """The log or the storage failed. Close the database."""


class Compacted(Error):
    """The revision was compacted."""


class FutureRevision(Error):
    """The revision does not exist yet."""


class Closed(Error):
    """The database or the watch was closed."""


class Refused(Error):
    """A trigger or the database refused the request."""


class ScriptFailed(Refused):
    """A call failed. `code` is a gRPC status code, and `details` is what fail() was given."""

    def __init__(self, code: int, message: str, details: str) -> None:
        super().__init__(_lib.T4_E_REFUSED, message)
        self.code = code
        try:
            self.details = json.loads(details or "null")
        except ValueError:  # the stack trace of an error
            self.details = details


_ERRORS = {_lib.T4_E_NOTFOUND: NotFound, _lib.T4_E_EXISTS: Exists, _lib.T4_E_BUSY: Busy,
           _lib.T4_E_TIMEOUT: Timeout, _lib.T4_E_UNKNOWN: UnknownOutcome,
           _lib.T4_E_UNAVAILABLE: Unavailable, _lib.T4_E_INVALID: Invalid,
           _lib.T4_E_CORRUPT: Corrupt, _lib.T4_E_NOSPACE: NoSpace, _lib.T4_E_IO: Failed,
           _lib.T4_E_COMPACTED: Compacted, _lib.T4_E_FUTURE: FutureRevision,
           _lib.T4_E_CLOSED: Closed, _lib.T4_E_REFUSED: Refused}


def _text(chars: Any) -> str:
    return ffi.string(chars).decode("utf-8", "replace")


def _error(status: int, error: Any) -> Error:
    kind = _ERRORS.get(status, Error)
    if error == ffi.NULL or error.status != status:
        return kind(status, _text(_lib.t4_status_text(status)))
    return kind(status, _text(error.message), _text(error.hint))


def _check(status: int, error: Any = ffi.NULL) -> int:
    if status < 0:
        raise _error(status, error)
    return status


def library_version() -> str:
    return _text(_lib.t4_version())


# ---- bytes, ranges, results -----------------------------------------------------------------

_BYTE_ARRAY, _ERROR = ffi.typeof("uint8_t[]"), ffi.typeof("t4_error *")
_NULL, _buffer, _from_buffer, _t4_get, _t4_free = ffi.NULL, ffi.buffer, ffi.from_buffer, _lib.t4_get, _lib.t4_free
_spare_outputs: list[tuple[Any, Any]] = []  # of t4_get(); a call takes its own, so threads share none


def _argument(data: Bytes) -> tuple[Any, int]:
    """A t4_slice that is only passed to a function. It is cheaper than _Call.slice()."""
    buffer = ffi.from_buffer(_BYTE_ARRAY, data.encode() if isinstance(data, str) else data or b"")
    return buffer, len(buffer)


class _Call:
    """Keeps the C values of one call alive."""

    def __init__(self) -> None:
        self.kept: list[Any] = []
        self.error = ffi.new(_ERROR)

    def slice(self, data: Bytes) -> Any:
        self.kept.append(_argument(data))
        return ffi.new("struct t4_slice *", self.kept[-1])[0]

    def slices(self, items: Iterable[Bytes]) -> Any:
        self.kept.append(ffi.new("struct t4_slice[]", [self.slice(item) for item in items]))
        return self.kept[-1]

    def range(self, key: Optional[Bytes] = None, start: Optional[Bytes] = None,
              end: Optional[Bytes] = None, prefix: Optional[Bytes] = None) -> tuple[Any, Any]:
        if sum(x is not None for x in (key, start if start is not None else end, prefix)) > 1:
            raise ValueError("give one of key, start and end, prefix")
        if key is not None:
            return self.slice(key), self.slice(b"")
        if prefix is not None and len(prefix) > 0:
            first = self.slice(prefix)
            room = ffi.new("uint8_t[]", first.len + 1)
            self.kept.append(room)
            return first, _lib.t4_prefix_end(first, room)
        return (self.slice(start if start else b"\0"),
                self.slice(b"\0" if end is None else end))

    def struct(self, name: str, **members: Any) -> Any:
        made = ffi.new(name + " *")
        made.size = ffi.sizeof(name)
        for member, given in members.items():
            setattr(made, member, given)
        self.kept.append(made)
        return made

    def check(self, status: int) -> int:
        return _check(status, self.error)


class KeyValue(NamedTuple):
    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int


class Event(NamedTuple):
    """type: 'put' or 'delete'; kv, and prev if it was asked for, are KeyValues."""
    type: str
    key: bytes
    value: bytes
    kv: KeyValue
    prev: Optional[KeyValue]


class Result(NamedTuple):
    """A response. For a transaction, `results` has one Result per operation."""
    revision: int
    succeeded: bool
    count: int  # type: ignore[assignment]  # tuples have a method of that name
    more: bool
    kvs: list[KeyValue]
    results: list[Any]  # of Result; mypy cannot express a recursive tuple


class Moment(NamedTuple):
    """A state of a database. To name one, set one member."""
    revision: int = 0
    time_ms: int = 0
    checkpoint: int = 0


When = Union[None, int, datetime.datetime, Moment]  # the present, a revision, a time


class Difference(NamedTuple):
    """None means that the key does not exist. In a conflict, `before` is the target's."""
    key: bytes
    before: Optional[KeyValue]
    after: Optional[KeyValue]
    base: Optional[KeyValue]
    revision: int
    first_revision: int
    writes: int


class Branch(NamedTuple):
    name: str
    parent: str
    state: str
    server: str
    fork_revision: int
    created_ms: int
    expires_ms: int


class Period(NamedTuple):
    """kind: 'window', 'gap', 'checkpoint', 'restore', 'restoring' or 'mark'."""
    kind: str
    first: Moment
    last: Moment
    restored: int
    text: str


class Revision(NamedTuple):
    """Who wrote a revision, how many keys it changed in the range, and up to three of them."""
    revision: int
    time_ms: int
    via: str
    user: bytes
    changed: int
    keys: list[bytes]
    manager: bytes = b""
    changes: tuple[Difference, ...] = ()


class Tally(NamedTuple):
    """Counts the changes of one kind of object or, if `kind` is empty, under one prefix."""
    kind: bytes
    group: bytes
    prefix: bytes
    changed: int


class ScriptChange(NamedTuple):
    """What a restore of the whole database does to a module or a trigger."""
    kind: str
    name: str
    change: str
    detail: str


class Report(NamedTuple):
    """The result of a call about the past or branches; see t4_report in t4.h."""
    at: Moment
    before: Moment
    revision: int
    more: bool
    count: int  # type: ignore[assignment]
    created: int
    updated: int
    deleted: int
    conflicting: int
    skipped: int
    kvs: list[KeyValue]
    changes: list[Difference]
    conflicts: list[Difference]
    branches: list[Branch]
    periods: list[Period]
    revisions: list[Revision]
    scripts: tuple[ScriptChange, ...] = ()
    routine: int = 0
    tallies: tuple[Tally, ...] = ()
    warnings: tuple[tuple[bytes, str], ...] = ()  # a key, and what will not come back as it was
    dangers: tuple[str, ...] = ()  # in a dry run: what `accept` must name
    missing: int = 0  # objects that do not come back


# Reading a struct member by member through cffi costs more than the library's whole call.
_KV_BYTES = 8 * 8
assert _KV_BYTES == ffi.sizeof("t4_kv")
_kv_numbers = struct.Struct("24x5q").unpack  # from the value's length on
_new_tuple = tuple.__new__


def _bytes(s: Any) -> bytes:
    return ffi.buffer(s.data, s.len)[:] if s.len else b""


def _kv(kv: Any) -> KeyValue:
    return _new_tuple(KeyValue, (_bytes(kv.key), _bytes(kv.value), kv.create_revision, kv.mod_revision,
                                 kv.version, kv.lease))


def _batch(kvs: Any, n: int) -> Iterator[KeyValue]:
    """Converts the keys from t4_iterator_next_batch(), without running Python code for each."""
    words = memoryview(ffi.buffer(kvs, n * _KV_BYTES)[:]).cast("q")
    keys, key_sizes, values, value_sizes, *numbers = (words[i::8] for i in range(8))
    read = io.BytesIO(ffi.buffer(kvs.key.data, values[-1] + value_sizes[-1] - keys[0])[:]).read
    return map(_new_tuple, itertools.repeat(KeyValue), zip(map(read, key_sizes), map(read, value_sizes), *numbers))


_PERIODS = {_lib.T4_PERIOD_WINDOW: "window", _lib.T4_PERIOD_GAP: "gap",
            _lib.T4_PERIOD_CHECKPOINT: "checkpoint", _lib.T4_PERIOD_RESTORE: "restore",
            _lib.T4_PERIOD_MARK: "mark", _lib.T4_PERIOD_RESTORING: "restoring"}
_STRATEGIES = {"fail": _lib.T4_MERGE_FAIL, "ours": _lib.T4_MERGE_OURS,
               "theirs": _lib.T4_MERGE_THEIRS}


def _when(at: When) -> Moment:
    if isinstance(at, datetime.datetime):
        return Moment(time_ms=int(at.timestamp() * 1000))
    if isinstance(at, Moment):  # a report's moment has a time too
        return Moment(at.revision) if at.revision else at
    return Moment(at or 0)


def _moment(m: Any) -> Moment:
    return Moment(m.revision, m.time_ms, m.checkpoint)


def _difference(d: Any) -> Difference:
    before, after, base = (_kv(kv) if kv else None for kv in (d.before, d.after, d.base))
    return Difference(_bytes(d.key), before, after, base, d.revision, d.first_revision, d.writes)


def _report(r: Any) -> Report:
    def each(name: str) -> list[Any]:
        return [getattr(r, name)[i] for i in range(getattr(r, "n_" + name))]
    return Report(
        _moment(r.at), _moment(r.before), r.revision, bool(r.more), r.count, r.created, r.updated,
        r.deleted, r.conflicting, r.skipped, [_kv(kv) for kv in each("kvs")],
        [_difference(d) for d in each("changes")], [_difference(d) for d in each("conflicts")],
        [Branch(_text(b.name), _text(b.parent), _text(b.state), _text(b.server), b.fork_revision,
                b.created_ms, b.expires_ms) for b in each("branches")],
        [Period(_PERIODS.get(p.kind, "other"), _moment(p.first), _moment(p.last), p.restored,
                ffi.string(p.text).decode())
         for p in each("periods")],
        [Revision(t.revision, t.time_ms, ffi.string(t.via).decode(), _bytes(t.user), t.count,
                  [_bytes(t.keys[i]) for i in range(t.n_keys)], _bytes(t.manager),
                  tuple(_difference(t.changes[i]) for i in range(t.n_changes)))
         for t in each("transactions")],
        tuple(ScriptChange(*(ffi.string(text).decode() for text in (s.kind, s.name, s.change, s.detail)))
              for s in each("scripts")),
        r.routine,
        tuple(Tally(_bytes(t.kind), _bytes(t.group), _bytes(t.prefix), t.count) for t in each("tallies")),
        tuple((_bytes(w.key), ffi.string(w.text).decode()) for w in each("warnings")),
        tuple(_bytes(name).decode() for name in each("dangers")), r.missing)


def _result(r: Any) -> Result:
    return _new_tuple(Result, (r.revision, r.succeeded != 0, r.count, r.more != 0,
                               [_kv(kv) for kv in r.kvs[0:r.n_kvs]] if r.n_kvs else [],
                               [_result(one) for one in r.results[0:r.n_results]] if r.n_results else []))


def _take(pointer: Any, convert: Callable[[Any], T]) -> T:
    """Converts a result from the library, and frees it."""
    try:
        return convert(pointer[0])
    finally:
        _lib.t4_free(pointer[0])


def _returned(r: Any) -> Any:
    if r.code != 0:
        raise ScriptFailed(r.code, _text(r.message), _text(r.details))
    return json.loads(ffi.string(r.json))


def _event(e: Any) -> Event:
    kv = _kv(e.kv)
    return Event("delete" if e.type == _lib.T4_EVENT_DELETE else "put", kv.key, kv.value, kv,
                 _kv(e.prev) if e.prev != ffi.NULL else None)


def _events(events: Any) -> tuple[int, list[Event]]:
    return events.revision, [_event(events.events[i]) for i in range(events.n_events)]


# ---- transactions ---------------------------------------------------------------------------

_RELATIONS = {"==": _lib.T4_EQUAL, "!=": _lib.T4_NOT_EQUAL, ">": _lib.T4_GREATER,
              "<": _lib.T4_LESS}


class Comparison(NamedTuple):
    key: Bytes
    target: Optional[int]  # None: the value
    relation: int
    operand: Any


class _Target:
    """The subject of a comparison. Its operators build a Comparison."""

    def __init__(self, key: Bytes, target: Optional[int]) -> None:
        self.key, self.target = key, target

    def _compare(self, relation: str, operand: Any) -> Comparison:
        return Comparison(self.key, self.target, _RELATIONS[relation], operand)

    def __eq__(self, operand: Any) -> Comparison:  # type: ignore[override]
        return self._compare("==", operand)

    def __ne__(self, operand: Any) -> Comparison:  # type: ignore[override]
        return self._compare("!=", operand)

    def __gt__(self, operand: Any) -> Comparison:
        return self._compare(">", operand)

    def __lt__(self, operand: Any) -> Comparison:
        return self._compare("<", operand)

    __hash__ = None  # type: ignore[assignment]


Operation = Callable[[_Call, Any, int], None]


def version(key: Bytes) -> _Target:
    """A key's version, which is 0 if the key does not exist."""
    return _Target(key, _lib.T4_COMPARE_VERSION)


def mod_revision(key: Bytes) -> _Target:
    return _Target(key, _lib.T4_COMPARE_MOD)


def create_revision(key: Bytes) -> _Target:
    return _Target(key, _lib.T4_COMPARE_CREATE)


def lease(key: Bytes) -> _Target:
    return _Target(key, _lib.T4_COMPARE_LEASE)


def value(key: Bytes) -> _Target:
    return _Target(key, None)


def put(key: Bytes, value: Bytes, lease: Union[int, Lease] = 0, prev_kv: bool = False) -> Operation:
    """A put for a transaction. See also get() and delete()."""
    def add(call: _Call, txn: Any, branch: int) -> None:
        options = call.struct("t4_write_options", lease=getattr(lease, "id", lease),
                              flags=_lib.T4_PREV_KV if prev_kv else 0) if lease or prev_kv else ffi.NULL
        _lib.t4_txn_put(txn, branch, _argument(key), _argument(value), options)
    return add


def get(key: Optional[Bytes] = None, limit: int = 0, keys_only: bool = False,
        **where: Optional[Bytes]) -> Operation:
    def add(call: _Call, txn: Any, branch: int) -> None:
        options = call.struct("t4_read_options", limit=limit,
                              flags=_lib.T4_KEYS_ONLY if keys_only else 0)
        _lib.t4_txn_range(txn, branch, *call.range(key, **where), options)
    return add


def delete(key: Optional[Bytes] = None, prev_kv: bool = False,
           **where: Optional[Bytes]) -> Operation:
    def add(call: _Call, txn: Any, branch: int) -> None:
        options = call.struct("t4_write_options", flags=_lib.T4_PREV_KV if prev_kv else 0)
        _lib.t4_txn_delete(txn, branch, *call.range(key, **where), options)
    return add


# ---- the database ---------------------------------------------------------------------------

_LEVELS = {"error": _lib.T4_LOG_ERROR, "warn": _lib.T4_LOG_WARN, "info": _lib.T4_LOG_INFO,
           "debug": _lib.T4_LOG_DEBUG}
_open_file = open


def open(path: Union[str, bytes, os.PathLike[Any]], log: Optional[Callable[[str, str], Any]] = None,
         log_level: str = "info", on_failure: Optional[Callable[[Error], Any]] = None,
         **options: object) -> Database:
    """Opens the database in a directory, creating it if necessary.

    Options are those of libt4, with __ for the dot: storage_engine="memory",
    object_store="s3://bucket/prefix", lmdb__map_size="1 GB". log(level, event) may run on any
    thread. on_failure(error) runs once if the database fails permanently.
    """
    return Database(path, log, log_level, on_failure, options)


class Database:
    def __init__(self, path: Union[str, bytes, os.PathLike[Any]],
                 log: Optional[Callable[[str, str], Any]], log_level: str,
                 on_failure: Optional[Callable[[Error], Any]], options: dict[str, object]) -> None:
        call = _Call()
        out = ffi.new("t4_db **")
        self._callbacks: list[Any] = []
        given = _lib.t4_options_new()
        try:
            for name, text in options.items():
                text = str(text).lower() if isinstance(text, bool) else str(text)
                _lib.t4_options_set(given, name.replace("__", ".").encode(), text.encode())
            if log is not None:
                names = {number: name for name, number in _LEVELS.items()}
                self._keep("t4_log_fn", lambda _, level, event: log(
                    names.get(level, str(level)), _text(event)))
                _lib.t4_options_set_log(given, _LEVELS[log_level], self._callbacks[-1], ffi.NULL)
            if on_failure is not None:
                self._keep("t4_failed_fn", lambda _, error: on_failure(
                    _error(error.status, error)))
                _lib.t4_options_set_failed(given, self._callbacks[-1], ffi.NULL)
            call.check(_lib.t4_open(os.fsencode(path), given, out, call.error))
        finally:
            _lib.t4_options_free(given)
        self._db = out[0]

    def _keep(self, kind: str, function: Callable[..., Any]) -> Any:
        self._callbacks.append(ffi.callback(kind + " *", function))
        return self._callbacks[-1]

    @property
    def _handle(self) -> Any:
        if self._db is None:
            raise Closed(_lib.T4_E_CLOSED, "the database is closed")
        return self._db

    def close(self) -> None:
        """Closes the database. Safe to repeat, but not allowed in a callback."""
        if self._db is None:
            return
        _check(_lib.t4_close(self._db))
        self._db = None

    def __enter__(self) -> Database:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __del__(self) -> None:
        if getattr(self, "_db", None) is not None and not sys.is_finalizing():
            _lib.t4_close(self._db)
            self._db = None

    # -- writes

    def _write(self, function: Callable[..., int], a: Any, b: Any, lease: Union[int, Lease],
               flags: int, call: _Call) -> Result:
        out = ffi.new("t4_result **")
        options = call.struct("t4_write_options", lease=getattr(lease, "id", lease), flags=flags)
        call.check(function(self._handle, a, b, options, out, call.error))
        return _take(out, _result)

    def put(self, key: Bytes, value: Bytes, lease: Union[int, Lease] = 0, prev_kv: bool = False,
            object_durable: bool = False) -> Any:
        """Writes durably. Returns the revision, or (revision, KeyValue) with prev_kv."""
        call = _Call()
        flags = (_lib.T4_PREV_KV * prev_kv) | (_lib.T4_OBJECT_DURABLE * object_durable)
        r = self._write(_lib.t4_put, call.slice(key), call.slice(value), lease, flags, call)
        return (r.revision, r.kvs[0] if r.kvs else None) if prev_kv else r.revision

    def delete(self, key: Optional[Bytes] = None, object_durable: bool = False,
               **where: Optional[Bytes]) -> int:
        """Returns the number of deleted keys."""
        call = _Call()
        first, end = call.range(key, **where)
        flags = _lib.T4_OBJECT_DURABLE * object_durable
        return self._write(_lib.t4_delete, first, end, 0, flags, call).count

    def __setitem__(self, key: Bytes, value: Bytes) -> None:
        self.put(key, value)

    def __delitem__(self, key: Bytes) -> None:
        if self.delete(key) == 0:
            raise KeyError(key)

    def transaction(self, compare: Iterable[Comparison] = (), success: Iterable[Operation] = (),
                    failure: Iterable[Operation] = (), object_durable: bool = False) -> Result:
        """compare: t4.version(k) == 1 ...; success, failure: t4.put(), get(), delete()."""
        call = _Call()
        txn = _lib.t4_txn_new(self._handle)
        out = ffi.new("t4_result **")
        try:
            for c in compare:
                first, end = call.slice(c.key), call.slice(b"")
                if c.target is None:
                    _lib.t4_txn_compare_value(txn, first, end, c.relation, call.slice(c.operand))
                else:
                    _lib.t4_txn_compare(txn, first, end, c.target, c.relation,
                                        getattr(c.operand, "id", c.operand))
            for branch, operations in ((_lib.T4_SUCCESS, success), (_lib.T4_FAILURE, failure)):
                for add in operations:
                    add(call, txn, branch)
            flags = _lib.T4_OBJECT_DURABLE * object_durable
            call.check(_lib.t4_txn_commit(txn, flags, out, call.error))
        finally:
            _lib.t4_txn_free(txn)
        return _take(out, _result)

    def barrier(self, object_durable: bool = False) -> None:
        call = _Call()
        flags = _lib.T4_OBJECT_DURABLE * object_durable
        call.check(_lib.t4_barrier(self._handle, flags, call.error))

    def compact(self, revision: int, physical: bool = False) -> None:
        call = _Call()
        flags = _lib.T4_PHYSICAL * physical
        call.check(_lib.t4_compact(self._handle, revision, flags, call.error))

    def defragment(self) -> None:
        """Returns the storage engine's unused space to the file system."""
        call = _Call()
        call.check(_lib.t4_defragment(self._handle, call.error))

    # -- scripts

    def load(self, *sources: Bytes, dry_run: bool = False) -> None:
        """Stores new versions of all these modules, or of none."""
        call = _Call()
        call.check(_lib.t4_script_load(self._handle, call.slices(sources), len(sources),
                                       _lib.T4_DRY_RUN * dry_run, call.error))

    def call(self, name: str, argument: Any = None, *strings: Bytes, idempotency_key: Bytes = b"",
             serializable: bool = False, object_durable: bool = False, wait: float = 0) -> Any:
        """Runs "module.function", which may wait that many seconds. Argument and result travel as JSON."""
        call = _Call()
        out = ffi.new("t4_call_result **")
        options = call.struct(
            "t4_call_options", strings=call.slices(strings), n_strings=len(strings),
            idempotency_key=call.slice(idempotency_key), wait_ms=round(wait * 1000),
            flags=(_lib.T4_INLINE_FAILURE | _lib.T4_SERIALIZABLE * serializable
                   | _lib.T4_OBJECT_DURABLE * object_durable))
        text = call.slice("" if argument is None else json.dumps(argument))
        call.check(_lib.t4_script_call(self._handle, name.encode(), text, options, out, call.error))
        return _take(out, _returned)

    def modules(self) -> dict[str, int]:
        """The current version of each module."""
        call = _Call()
        out = ffi.new("t4_modules **")
        call.check(_lib.t4_script_list(self._handle, ffi.NULL, out, call.error))
        return _take(out, lambda r: {_text(m.name): m.version for m in r.modules[0:r.n_modules]})

    def rollback_module(self, name: str, version: int = 0) -> None:
        call = _Call()
        call.check(_lib.t4_script_rollback(self._handle, name.encode(), version, call.error))

    def remove_module(self, name: str) -> None:
        call = _Call()
        call.check(_lib.t4_script_remove(self._handle, name.encode(), call.error))

    def set_trigger(self, name: str, mode: str) -> None:
        """Sets "module/trigger" to "on", "off" or "log"."""
        call = _Call()
        modes = {"on": _lib.T4_MODE_ON, "off": _lib.T4_MODE_OFF, "log": _lib.T4_MODE_LOG_ONLY}
        call.check(_lib.t4_script_set_trigger(self._handle, name.encode(), modes.get(mode, -1),
                                              call.error))

    def kill(self, name: str = "") -> int:
        """Stops the running scripts with this name, or all. Returns their number."""
        call = _Call()
        killed = ffi.new("size_t *")
        call.check(_lib.t4_script_kill(self._handle, name.encode(), killed, call.error))
        return killed[0]

    # -- reads

    def get(self, key: Bytes, revision: int = 0, default: Any = None,
            snapshot: Optional[Snapshot] = None) -> Any:
        """The KeyValue, or `default` if there is no such key."""
        # Each use of cffi costs a good part of the library's whole call, so this makes as few as it can.
        options = _NULL
        if revision or snapshot is not None:
            options = _Call().struct("t4_read_options", revision=revision,
                                     snapshot=_NULL if snapshot is None else snapshot._handle)
        if type(key) is not bytes:
            key = key.encode() if isinstance(key, str) else bytes(memoryview(key or b""))
        try:
            out, error = outputs = _spare_outputs.pop()
        except IndexError:
            out, error = outputs = ffi.new("t4_kv **"), ffi.new(_ERROR)
        status = _t4_get(self._handle, (_from_buffer(_BYTE_ARRAY, key), len(key)), options, out, error)
        if status < 0 and status != _lib.T4_E_NOTFOUND:
            raise _error(status, error)
        kv = out[0]
        _spare_outputs.append(outputs)
        if status < 0:
            return default
        try:
            size, created, modified, version, lease = _kv_numbers(_buffer(kv))
            return _new_tuple(KeyValue, (key, _buffer(kv.value.data, size)[:], created, modified, version, lease))
        finally:
            _t4_free(kv)

    def __getitem__(self, key: Bytes) -> bytes:
        kv = self.get(key)
        if kv is None:
            raise KeyError(key)
        return kv.value

    def __contains__(self, key: Bytes) -> bool:
        return self.count(key) > 0

    def count(self, key: Optional[Bytes] = None, revision: int = 0,
              **where: Optional[Bytes]) -> int:
        call = _Call()
        out = ffi.new("t4_result **")
        options = call.struct("t4_read_options", flags=_lib.T4_COUNT_ONLY, revision=revision)
        call.check(_lib.t4_range(self._handle, *call.range(key, **where), options, out,
                                 call.error))
        return _take(out, _result).count

    def range(self, key: Optional[Bytes] = None, limit: int = 0, keys_only: bool = False,
              revision: int = 0, snapshot: Optional[Snapshot] = None,
              **where: Optional[Bytes]) -> Iterator[KeyValue]:
        """Iterates over KeyValues at one revision in key order, fetching them in batches."""
        call = _Call()
        out = ffi.new("t4_iterator **")
        options = call.struct("t4_read_options", limit=limit, revision=revision,
                              flags=_lib.T4_KEYS_ONLY if keys_only else 0)
        if snapshot is not None:
            options.snapshot = snapshot._handle
        call.check(_lib.t4_iterator_open(self._handle, *call.range(key, **where), options, out,
                                         call.error))
        return self._iterate(ffi.gc(out[0], _lib.t4_iterator_close), call)

    @staticmethod
    def _iterate(iterator: Any, call: _Call) -> Iterator[KeyValue]:
        kvs, n = ffi.new("t4_kv **"), ffi.new("size_t *")
        while call.check(_lib.t4_iterator_next_batch(iterator, kvs, n, call.error)) != _lib.T4_DONE:
            yield from _batch(kvs[0], n[0])

    def __iter__(self) -> Iterator[KeyValue]:
        return self.range()

    def snapshot(self, revision: int = 0) -> Snapshot:
        return Snapshot(self, revision)

    # -- the past and branches.  An empty branch name means this database.  Beside a range,
    # `where` may select objects, as in object="deployment/web", namespace="shop".

    def _travel(self, function: Callable[..., int], *names: str, at: When = None,
                where: Optional[dict[str, Bytes]] = None, password: Bytes = b"",
                **members: Any) -> Report:
        call = _Call()
        out = ffi.new("t4_report **")
        options = call.struct("t4_travel_options", at=_when(at), root_password=call.slice(password),
                              **members)
        where = dict(where or {})
        for word, member in (("object", "object"), ("namespace", "name_space")):
            if word in where:
                setattr(options, member, call.slice(where.pop(word)))
                options.flags |= _lib.T4_OBJECTS
                if getattr(options, member).len == 0:  # that would select more
                    raise ValueError("the %s is empty" % word)
        if where:
            options.key, options.end = call.range(**where)
            if options.key.len == 0:  # the library would treat that as the whole database
                raise ValueError("the key is empty")
        call.check(function(self._handle, *(name.encode() for name in names), options, out,
                            call.error))
        return _take(out, _report)

    def read_at(self, at: When, branch: str = "", limit: int = 0, **where: Bytes) -> Report:
        """The keys at a moment, even a compacted one, in `kvs`. Check `more`."""
        return self._travel(_lib.t4_read_at, branch, at=at, where=where, limit=limit)

    def history(self, key: Optional[Bytes] = None, at: When = None, branch: str = "", limit: int = 0,
                **where: Bytes) -> Report:
        """The `changes` of a key, or of one object, newest first."""
        return self._travel(_lib.t4_history, branch, at=at, limit=limit,
                            where=where if key is None else {"key": key, **where})

    def diff(self, a: str = "", b: str = "", a_at: When = None, b_at: When = None, limit: int = 0,
             skip_routine: bool = False, **where: Bytes) -> Report:
        """The `changes` that lead from branch a to branch b."""
        return self._travel(_lib.t4_diff, a, b, before=_when(a_at), at=b_at, where=where,
                            limit=limit, flags=_lib.T4_SKIP_ROUTINE * skip_routine)

    def revisions(self, after: When = None, at: When = None, branch: str = "", limit: int = 0,
                  skip_routine: bool = False, deleted_only: bool = False, with_managers: bool = False,
                  with_changes: bool = False, **where: Bytes) -> Report:
        """Who changed the keys, newest first, in `revisions`. If `more`, continue from `at`."""
        return self._travel(_lib.t4_revisions, branch, before=_when(after), at=at, where=where,
                            limit=limit,
                            flags=_lib.T4_SKIP_ROUTINE * skip_routine | _lib.T4_DELETED_ONLY * deleted_only
                            | _lib.T4_WITH_MANAGERS * with_managers | _lib.T4_WITH_CHANGES * with_changes)

    def mark(self, text: str) -> Moment:
        """Labels the present moment for restore_list()."""
        return self._travel(lambda db, label, _, *rest: _lib.t4_mark(db, label, *rest), text).at

    def restore_list(self, branch: str = "") -> list[Period]:
        return self._travel(_lib.t4_restore_list, branch).periods

    def restore(self, at: When, branch: str = "", dry_run: bool = False, with_users: bool = False,
                keep_scripts: bool = False, accept: str = "", one_revision: bool = False,
                no_dependents: bool = False, **where: Bytes) -> Report:
        """Restores a range or objects or, without either, the whole database.

        For objects, `at` may be None: the moment before their deletion began.
        `accept` names the dangers that do not stop it, separated by commas.
        """
        return self._travel(_lib.t4_restore, branch, at=at, where=where,
                            flags=_lib.T4_DRY_RUN * dry_run | _lib.T4_WITH_USERS * with_users
                            | _lib.T4_KEEP_SCRIPTS * keep_scripts | _lib.T4_ONE_REVISION * one_revision
                            | _lib.T4_NO_DEPENDENTS * no_dependents,
                            accept=ffi.new("char[]", accept.encode()))

    def branches(self) -> list[Branch]:
        return self._travel(_lib.t4_branch_list, "").branches

    def fork(self, name: str, at: When = None, expires: float = 0,
             root_password: Bytes = b"") -> Branch:
        """`expires` is in seconds. To use the branch, pass branch=name to open()."""
        return self._travel(_lib.t4_branch_fork, name, at=at, password=root_password,
                            expires_ms=math.ceil(expires * 1000)).branches[0]

    def merge(self, name: str, into: str = "", strategy: str = "fail", dry_run: bool = False,
              at: When = None, accept: str = "", one_revision: bool = False, **where: Bytes) -> Report:
        """strategy: 'fail', 'ours' or 'theirs'. A conflict raises nothing: check `conflicting`."""
        return self._travel(_lib.t4_branch_merge, name, into, at=at, where=where,
                            strategy=_STRATEGIES.get(strategy, -1), accept=ffi.new("char[]", accept.encode()),
                            flags=_lib.T4_DRY_RUN * dry_run | _lib.T4_ONE_REVISION * one_revision)

    def reset(self, name: str = "") -> Report:
        return self._travel(_lib.t4_branch_reset, name)

    def promote(self, name: str, force: bool = False, abort: bool = False) -> Report:
        return self._travel(_lib.t4_branch_promote, name,
                            flags=_lib.T4_FORCE * force | _lib.T4_ABORT * abort)

    def unfork(self, name: str, force: bool = False, keep_files: bool = False) -> None:
        self._travel(_lib.t4_branch_unfork, name,
                     flags=_lib.T4_FORCE * force | _lib.T4_KEEP_FILES * keep_files)

    # -- leases, watches, info and metrics

    def lease(self, ttl: int, id: int = 0) -> Lease:
        """Grants a lease. Used as a context manager, it is revoked on exit."""
        return Lease(self, ttl, id)

    def leases(self) -> list[int]:
        call = _Call()
        out = ffi.new("t4_result **")
        call.check(_lib.t4_lease_list(self._handle, out, call.error))
        return [kv.lease for kv in _take(out, _result).kvs]

    def watch(self, key: Optional[Bytes] = None, start_revision: int = 0, prev_kv: bool = False,
              callback: Optional[Callable[[Event], Any]] = None, **where: Optional[Bytes]) -> Watch:
        """Returns an iterator of Events, or calls callback(event) on the library's thread."""
        return Watch(self, key, start_revision, prev_kv, callback, where)

    def info(self) -> dict[str, Any]:
        """revision, compacted_revision, cluster_id, member_id, db_bytes, ... as a dict."""
        call = _Call()
        made = call.struct("t4_info")
        call.check(_lib.t4_get_info(self._handle, made, call.error))
        return {name: getattr(made, name) for name, _ in ffi.typeof("t4_info").fields
                if name != "size"}

    @property
    def revision(self) -> int:
        return self.info()["revision"]

    def metrics(self) -> str:
        call = _Call()
        out = ffi.new("char **")
        call.check(_lib.t4_get_metrics(self._handle, out, call.error))
        return _take(out, _text)


class Snapshot:
    """Reads at one revision. Raises Compacted once that revision is compacted."""

    def __init__(self, db: Database, revision: int) -> None:
        call = _Call()
        out = ffi.new("t4_snapshot **")
        call.check(_lib.t4_snapshot_open(db._handle, revision, out, call.error))
        self._db, self._handle = db, ffi.gc(out[0], _lib.t4_snapshot_close)
        self.revision = _lib.t4_snapshot_revision(out[0])

    def get(self, key: Bytes, default: Any = None) -> Any:
        return self._db.get(key, default=default, snapshot=self)

    def range(self, key: Optional[Bytes] = None, **where: Any) -> Iterator[KeyValue]:
        return self._db.range(key, snapshot=self, **where)

    def __iter__(self) -> Iterator[KeyValue]:
        return self.range()

    def __enter__(self) -> Snapshot:
        return self

    def __exit__(self, *exception: object) -> None:
        ffi.release(self._handle)


class Lease:
    def __init__(self, db: Database, ttl: int, id: int) -> None:
        call = _Call()
        number, granted = ffi.new("int64_t *", id), ffi.new("int64_t *")
        call.check(_lib.t4_lease_grant(db._handle, ttl, number, granted, call.error))
        self._db, self.id, self.granted_ttl = db, number[0], granted[0]

    def keep_alive(self) -> int:
        """Renews the lease and returns its TTL in seconds. Raises NotFound if it has ended."""
        call = _Call()
        ttl = ffi.new("int64_t *")
        call.check(_lib.t4_lease_keep_alive(self._db._handle, self.id, ttl, call.error))
        return ttl[0]

    def revoke(self) -> None:
        call = _Call()
        call.check(_lib.t4_lease_revoke(self._db._handle, self.id, call.error))

    def time_to_live(self) -> tuple[int, list[bytes]]:
        """(seconds left, attached keys)."""
        call = _Call()
        out = ffi.new("t4_result **")
        call.check(_lib.t4_lease_time_to_live(self._db._handle, self.id, out, call.error))
        return _take(out, lambda r: (r.ttl, [_bytes(r.kvs[i].key) for i in range(r.n_kvs)]))

    def __enter__(self) -> Lease:
        return self

    def __exit__(self, *exception: object) -> None:
        try:
            self.revoke()
        except (NotFound, Closed):
            pass


class Watch:
    """An endless iterator of Events. Use fileno() with select or asyncio."""

    def __init__(self, db: Database, key: Optional[Bytes], start_revision: int, prev_kv: bool,
                 callback: Optional[Callable[[Event], Any]],
                 where: dict[str, Optional[Bytes]]) -> None:
        call = _Call()
        out = ffi.new("t4_watch **")
        options = call.struct("t4_watch_options", start_revision=start_revision,
                              flags=_lib.T4_PREV_KV if prev_kv else 0)
        self._db, self.revision = db, 0
        self._waiting: collections.deque[Event] = collections.deque()
        self.failure: Optional[Error] = None  # with a callback: the Error that ended the watch
        if callback is not None:
            self._function = ffi.callback("t4_watch_fn *", self._called)
            self._callback = callback
            options.callback = self._function
        call.check(_lib.t4_watch_open(db._handle, *call.range(key, **where), options, out,
                                      call.error))
        self._handle = out[0]

    def _called(self, _: Any, status: int, events: Any, error: Any) -> None:
        if status != _lib.T4_OK:
            self.failure = _error(status, error)
            return
        self.revision, taken = _take([events], _events)
        for event in taken:
            self._callback(event)

    def fileno(self) -> int:
        return _lib.t4_watch_fd(self._handle)

    def get(self, timeout: Optional[float] = None) -> Event:
        """Returns the next Event. Raises Timeout after `timeout` seconds; 0 does not wait."""
        call = _Call()
        out = ffi.new("t4_events **")
        end = None if timeout is None else time.monotonic() + timeout
        while not self._waiting:
            if self._handle is None:
                raise Closed(_lib.T4_E_CLOSED, "the watch is closed")
            status = _lib.t4_watch_next(self._handle, 0, out, call.error)
            if status == _lib.T4_E_TIMEOUT and self._wait(end):
                continue
            call.check(status)
            self.revision, events = _take(out, _events)
            self._waiting.extend(events)
        return self._waiting.popleft()

    def _wait(self, end: Optional[float]) -> bool:
        """Waits in Python, so that Ctrl-C works. Returns False on timeout."""
        ready = select.poll()
        ready.register(self.fileno(), select.POLLIN)
        return bool(ready.poll(None if end is None else
                               math.ceil(max(0, end - time.monotonic()) * 1000)))

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        return self.get()

    def close(self) -> None:
        if self._handle is not None:
            handle, self._handle = self._handle, None
            _lib.t4_watch_close(handle)

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __del__(self) -> None:
        if getattr(self, "_handle", None) is not None and not sys.is_finalizing():
            self.close()
