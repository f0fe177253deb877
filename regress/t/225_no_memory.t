#!/usr/bin/env python3
"""225_no_memory.t - memory runs out in the middle of a request.

For n = 1, 2, 3, ... we fail the n-th allocation of a request, until n exceeds their number. The
server must answer correctly or return a clear error; only the gRPC library may end it. In every
case the request is atomic and agrees with its response, and the server works afterwards. Then we
repeat with the later allocations failing too, for a moment. This covers every kind of request, and
libt4 through regress/tools/lib_calls.c.

T4_EXHAUSTIVE=1 tries every n up to 200, and every request on both engines.
Otherwise n skips ahead from 3, and the memory engine gets only the requests in ENGINE_WORK.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import hashlib
import http.client
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from nomemory import NoMemory  # noqa: E402

TAP = t4test.Tap()
EVERY = t4test.EXHAUSTIVE
LEASE, KEYS, CORRUPT = 77, 1000, 2
READY = "ready endpoints="
ENDS = re.compile("std::bad_alloc|t4: ended by abort")  # the last message, if a library ends the process
MOMENT = 0.005  # seconds
# The errors that a client may get: the process ended, or this request ran out of memory.
CODES = ("UNAVAILABLE", "RESOURCE_EXHAUSTED")
# These requests and calls make every kind of call to the engine.
ENGINE_WORK = ("put", "get", "range in the engine", "iterator", "compact", "compact, physical",
               "defragment", "snapshot")


def is_chosen(engine, name):
    return EVERY or engine == "lmdb" or name in ENGINE_WORK


def api():
    import etcdclient
    return etcdclient.api


def grpc_error():
    import etcdclient
    return etcdclient.grpc.RpcError


class Failed(Exception):
    """A request got an error or no response.  Carries the code and text."""

    def __init__(self, code, text):
        super().__init__("%s: %s" % (code, text))
        self.code, self.text = code, text


class State:
    """The state that the requests below change.  `keys` maps a key to its value and lease."""

    def __init__(self, keys=(), leases=(), alarms=()):
        self.keys, self.leases, self.alarms = dict(keys), set(leases), set(alarms)

    def copy(self):
        return State(self.keys, self.leases, self.alarms)

    def __eq__(self, other):
        return vars(self) == vars(other)

    def __repr__(self):
        return repr(vars(self))


class Bed:
    """A server whose memory can run out, and its expected state."""

    def __init__(self, engine, *objects, options=()):
        self.server = t4test.T4(["--storage-engine=" + engine, "--segment-size=1MiB",
                                 "--upload-max-age=1h", *options])
        self.server.binary = os.path.join(t4test.BUILD_DIR, "t4-shared")
        self.memory = NoMemory(self.server.directory, *objects)
        self.server.environment.update(self.memory.environment(),
                                       T4_PLUGIN_DIR=os.path.join(t4test.BUILD_DIR, "plugins"))
        self.client, self.round, self.revision = None, 0, 0
        self.state = State()
        self.start()

    def start(self):
        """Like Server.start(), but avoids the backoff of a reconnecting client."""
        import etcdclient
        if self.client is not None:
            self.client.close()
        with open(self.server.log_path, "ab") as log:
            self.log_began = log.tell()
        self.server.start(wait=False)
        deadline = time.monotonic() + t4test.START_SECONDS
        while READY not in self.said():
            if not self.server.running() or time.monotonic() > deadline:
                raise t4test.StartError(self.said())
            time.sleep(0.002)
        self.client = etcdclient.Client(self.server.address)

    def said(self):
        """What this process has logged so far."""
        with open(self.server.log_path, "rb") as log:
            log.seek(self.log_began)
            return log.read().decode(errors="replace")

    @property
    def word(self):
        """The value of this round."""
        return b"word-%d" % self.round

    def read(self):
        """Reads the server's current State."""
        found = State()
        kvs = self.client.range(b"k/", b"k0")
        found.keys = {kv.key: (kv.value, kv.lease) for kv in kvs.kvs}
        found.leases = {lease.ID for lease in self.client.leases().leases}
        found.alarms = {alarm.alarm for alarm in
                        self.client.call("Maintenance/Alarm", api().AlarmRequest()).alarms}
        if kvs.header.revision < self.revision:
            raise AssertionError("revision %d after %d" % (kvs.header.revision, self.revision))
        self.revision = kvs.header.revision
        return found

    def attempt(self, call):
        """Returns the request's response, or raises Failed."""
        import etcdclient
        try:
            return call(self)
        except grpc_error() as error:
            raise Failed(error.code().name, error.details())
        except etcdclient.Closed as closed:
            if closed.error is None:
                raise Failed("OK", "the stream ended")
            raise Failed(closed.error.code().name, closed.error.details())
        except (OSError, http.client.HTTPException) as error:  # HTTP gives no further detail
            raise Failed("UNAVAILABLE", repr(error))

    def ended(self):
        """Returns whether the process ended for lack of memory, and restarts it if so."""
        for _ in range(2):  # the first try may fail merely because the connection closed
            try:
                self.client.range(b"\0")
                if not ENDS.search(self.said()):
                    return False
                break
            except grpc_error():
                pass  # after two failures it must be exiting, or wait() complains
        status = self.server.wait()
        if status != -signal.SIGABRT or not ENDS.search(self.said()):
            raise AssertionError("ended with status %d: %s" % (status, self.said()[-2000:]))
        self.start()
        return True


# ---- the requests ---------------------------------------------------------------------------
# Each has a name, a setup step, the call, its effect on a State, and a check of its response.

def nothing(*_):
    pass


def puts(key, value=None):
    def effect(bed, state):
        state.keys[key] = (bed.word if value is None else value, 0)
    return effect


def removes(prefix):
    def effect(_, state):
        state.keys = {k: v for k, v in state.keys.items() if not k.startswith(prefix)}
    return effect


def with_keys(prefix, number, lease=0):
    """Returns a setup step that puts `number` keys under `prefix`."""
    def prepare(bed):
        bed.client.txn(success=[api().RequestOp(request_put=api().PutRequest(
            key=prefix + b"%03d" % i, value=b"x", lease=lease)) for i in range(number)])
    return prepare


def without(prefix):
    def prepare(bed):
        bed.client.delete(prefix, prefix[:-1] + b"0")
    return prepare


def lease_exists(bed, lease=LEASE):
    if lease not in {one.ID for one in bed.client.leases().leases}:
        bed.client.lease_grant(3600, lease)


def lease_is_gone(bed):
    if LEASE + 1 in {one.ID for one in bed.client.leases().leases}:
        bed.client.lease_revoke(LEASE + 1)


def leased_keys(bed):
    lease_exists(bed, LEASE + 1)
    with_keys(b"k/leased/", 3, LEASE + 1)(bed)


def revoked(_, state):
    state.leases.discard(LEASE + 1)
    removes(b"k/leased/")(None, state)


def granted(_, state):
    state.leases.add(LEASE + 1)


def nested(bed):
    """A transaction of four operations, one of which is a transaction."""
    a = api()
    put = lambda key: a.RequestOp(request_put=a.PutRequest(key=key, value=bed.word))  # noqa: E731
    inner = a.TxnRequest(
        compare=[a.Compare(result=a.Compare.EQUAL, target=a.Compare.VERSION, key=b"k/none",
                           version=0)],
        success=[put(b"k/txn/2"), a.RequestOp(request_delete_range=a.DeleteRangeRequest(
            key=b"k/txnd/", range_end=b"k/txnd0"))])
    return bed.client.txn(
        [a.Compare(result=a.Compare.GREATER, target=a.Compare.MOD, key=b"big/0001",
                   mod_revision=0)],
        [put(b"k/txn/1"), a.RequestOp(request_txn=inner), put(b"k/txn/3"),
         a.RequestOp(request_range=a.RangeRequest(key=b"big/0002"))])


def nested_changes(bed, state):
    removes(b"k/txnd/")(bed, state)
    for i in b"123":
        state.keys[b"k/txn/%c" % i] = (bed.word, 0)


def nested_is_right(_, answer):
    inner = answer.responses[1].response_txn
    return (answer.succeeded and inner.succeeded
            and inner.responses[1].response_delete_range.deleted == 3
            and [kv.key for kv in answer.responses[3].response_range.kvs] == [b"big/0002"])


def watched(bed):
    """Create, an event, cancel."""
    stream = bed.client.watch_stream()
    try:
        created = stream.created(b"k/watched", prev_kv=True)
        bed.client.put(b"k/watched", bed.word)
        events = [event for _, event in stream.events(1)]
        stream.cancel_watch(created.watch_id)
        return created, events, stream.next()
    finally:
        stream.cancel()


def watched_is_right(bed, answer):
    created, events, canceled = answer
    return (created.created and canceled.canceled
            and [event.kv.value for event in events] == [bed.word])


def catch_up(bed):
    stream = bed.client.watch_stream()
    try:
        stream.create(b"new/", b"new0", start_revision=bed.first_new)
        return [event.kv.key for _, event in stream.events(KEYS)]
    finally:
        stream.cancel()


def keep_alive(bed):
    stream = bed.client.keep_alive()
    try:
        return stream.ask(LEASE)
    finally:
        stream.cancel()


def lock_key(name):
    return name + b"/%x" % LEASE


def locks(name):
    return lambda bed: bed.client.call("Lock/Lock", api().LockRequest(name=name, lease=LEASE))


def held(name, value=b""):
    def effect(_, state):
        state.keys[lock_key(name)] = (value, LEASE)
    return effect


def lock_first(bed):
    lease_exists(bed)
    locks(b"k/lock")(bed)


def campaign(bed):
    return bed.client.call("Election/Campaign", api().CampaignRequest(
        name=b"k/vote", lease=LEASE, value=b"me"))


def campaign_first(bed):
    lease_exists(bed)
    bed.leader = campaign(bed).leader


def says(method, request):
    return lambda bed: bed.client.call(method, request(bed))


def first_of(method, request):
    """The first message of a stream."""
    def call(bed):
        stream = bed.client.call(method, request(bed))
        try:
            return next(stream)
        finally:
            stream.cancel()
    return call


def all_of(method, request):
    return lambda bed: list(bed.client.call(method, request(bed)))


def snapshot(bed):
    return b"".join(part.blob for part in bed.client.call("Maintenance/Snapshot",
                                                          api().SnapshotRequest()))


def alarm(action):
    return says("Maintenance/Alarm", lambda _: api().AlarmRequest(
        action=action, alarm=CORRUPT))


def alarm_first(bed):
    alarm(api().AlarmRequest.ACTIVATE)(bed)


def alarm_gone(bed):
    alarm(api().AlarmRequest.DEACTIVATE)(bed)


def page(path):
    def call(bed):
        connection = http.client.HTTPConnection(bed.server.metrics_address, timeout=20)
        connection.request("GET", path)
        answer = connection.getresponse()
        body = answer.read()
        connection.close()
        if answer.status == 503:
            raise Failed("UNAVAILABLE", body)
        return answer.status, len(body)
    return call


def compact(physical):
    def call(bed):
        return bed.client.compact(bed.client.put(b"k/compact", b"c").header.revision, physical)
    return call


def some(_, answer):
    return bool(answer)


def equal(want):
    return lambda _, answer: answer == want


SAME = object()  # the response must equal that of the same request without a failure


def requests():
    a = api()
    big = dict(key=b"big/", range_end=b"big0")
    return (
        ("put", nothing, lambda bed: bed.client.put(b"k/put", bed.word, prev_kv=True),
         puts(b"k/put"), some),
        ("put of 100 KB", nothing,
         lambda bed: bed.client.put(b"k/large", bed.word * 12000),
         lambda bed, state: puts(b"k/large", bed.word * 12000)(bed, state), some),
        ("get", nothing, lambda bed: bed.client.range(b"big/0500"), nothing, SAME),
        ("range in the engine", nothing, lambda bed: bed.client.range(**big), nothing, SAME),
        ("range in the memtables", nothing, lambda bed: bed.client.range(b"new/", b"new0"),
         nothing, SAME),
        ("range, sorted", nothing, lambda bed: bed.client.range(
            sort_target=a.RangeRequest.VALUE, sort_order=a.RangeRequest.DESCEND, limit=10, **big),
         nothing, SAME),
        ("range stream", nothing, all_of("KV/RangeStream", lambda _: a.RangeRequest(**big)),
         nothing, SAME),
        ("delete range", with_keys(b"k/d/", 100),
         lambda bed: bed.client.delete(b"k/d/", b"k/d0", prev_kv=True), removes(b"k/d/"),
         lambda _, answer: answer.deleted == len(answer.prev_kvs) == 100),
        ("nested transaction", with_keys(b"k/txnd/", 3), nested, nested_changes, nested_is_right),
        ("compact", nothing, compact(False), puts(b"k/compact", b"c"), some),
        ("compact, physical", nothing, compact(True), puts(b"k/compact", b"c"), some),
        ("lease grant", lease_is_gone, lambda bed: bed.client.lease_grant(3600, LEASE + 1),
         granted, some),
        ("lease revoke", leased_keys, lambda bed: bed.client.lease_revoke(LEASE + 1), revoked,
         some),
        ("lease keepalive", lease_exists, keep_alive, nothing, lambda _, a: a.TTL == 3600),
        ("lease time to live", leased_keys,
         lambda bed: bed.client.time_to_live(LEASE + 1, keys=True), nothing,
         lambda _, answer: len(answer.keys) == 3),
        ("leases", lease_exists, lambda bed: bed.client.leases(), nothing, some),
        ("watch", nothing, watched, puts(b"k/watched"), watched_is_right),
        ("watch, catching up", nothing, catch_up, nothing, SAME),
        ("lock", lambda bed: (lease_exists(bed), without(b"k/lock/")(bed)), locks(b"k/lock"),
         held(b"k/lock"), lambda _, answer: answer.key == lock_key(b"k/lock")),
        ("unlock", lock_first, says("Lock/Unlock", lambda _: a.UnlockRequest(
            key=lock_key(b"k/lock"))), removes(b"k/lock/"), some),
        ("campaign", lambda bed: (lease_exists(bed), without(b"k/vote/")(bed)), campaign,
         held(b"k/vote", b"me"), some),
        ("proclaim", campaign_first, says("Election/Proclaim", lambda bed: a.ProclaimRequest(
            leader=bed.leader, value=b"word")), held(b"k/vote", b"word"), some),
        ("leader", campaign_first, says("Election/Leader", lambda _: a.LeaderRequest(
            name=b"k/vote")), nothing, SAME),
        ("observe", campaign_first, first_of("Election/Observe", lambda _: a.LeaderRequest(
            name=b"k/vote")), nothing, SAME),
        ("resign", campaign_first, says("Election/Resign", lambda bed: a.ResignRequest(
            leader=bed.leader)), removes(b"k/vote/"), some),
        ("alarm", alarm_gone, alarm(a.AlarmRequest.ACTIVATE),
         lambda _, state: state.alarms.add(CORRUPT), some),
        ("alarm, taken down", alarm_first, alarm(a.AlarmRequest.DEACTIVATE),
         lambda _, state: state.alarms.discard(CORRUPT), some),
        ("status", nothing, lambda bed: bed.client.status().header.revision, nothing, SAME),
        ("member list", nothing, lambda bed: bed.client.member_list(), nothing, some),
        ("hash", nothing, says("Maintenance/Hash", lambda _: a.HashRequest()), nothing, SAME),
        ("hash kv", nothing, says("Maintenance/HashKV", lambda _: a.HashKVRequest()), nothing,
         SAME),
        ("defragment", nothing, says("Maintenance/Defragment", lambda _: a.DefragmentRequest()),
         nothing, some),
        ("snapshot", nothing, snapshot, nothing,
         lambda _, file: hashlib.sha256(file[:-32]).digest() == file[-32:] and len(file) > 200000),
        ("/metrics", nothing, page("/metrics"), nothing, lambda _, answer: answer[0] == 200),
        ("/status", nothing, page("/status"), nothing, lambda _, answer: answer[0] == 200),
        ("/health", nothing, page("/health"), nothing, lambda _, answer: answer[0] == 200),
    )


# ---- the loop -------------------------------------------------------------------------------

def one_failure(bed, request, nth, all_later):
    """Fails the request's nth allocation.  Returns (whether it made that many, whether the process ended)."""
    name, prepare, call, effect, right = request
    bed.round += 1
    prepare(bed)
    before = bed.read()
    after = before.copy()
    effect(bed, after)
    want = bed.attempt(call) if right is SAME else None
    failure = answer = None
    bed.memory.fail(nth, MOMENT * all_later)
    try:
        answer = bed.attempt(call)
    except Failed as caught:
        failure = caught
    finally:
        bed.memory.good()
        # The failure may have hit a background thread, which has yet to end the process.
        bed.server.wait_idle()
        _, failed = bed.memory.good()
    ended = failed > 0 and bed.ended()
    now = bed.read()
    where = "%s, allocation %d%s" % (name, nth, " and later ones" if all_later else "")
    if failure is None:
        if not (answer == want if right is SAME else right(bed, answer)):
            raise AssertionError("%s: a wrong answer: %s" % (where, t4test.short(answer)))
        possible = (after,)
    elif failed == 0:
        raise AssertionError("%s: nothing failed, but: %s" % (where, failure))
    elif failure.code not in CODES:
        raise AssertionError("%s: %s" % (where, failure))
    else:
        possible = (before, after) if failure.code == "UNAVAILABLE" else (before,)
    if now not in possible:
        raise AssertionError("%s: %s\nfound: %s\npossible: %s" % (
            where, failure or "answered", now, possible))
    return failed > 0, ended


def step(nth):
    """The increment for n.  A request with over 200 allocations repeats the same one for each key."""
    return 1 if EVERY and nth < 200 else 1 + nth // 3


def exhaust(bed, request):
    """Tries each n.  Returns how many failures we injected."""
    nth, tried = 1, 0
    while True:
        failed, ended = one_failure(bed, request, nth, False)
        if not failed:
            return tried
        if ended or one_failure(bed, request, nth, True)[1]:
            raise AssertionError("%s, allocation %d: the server ended" % (request[0], nth))
        tried += 1
        nth += step(nth)


def try_one(bed, request):
    """Returns (passed, description)."""
    try:
        tried = exhaust(bed, request)
        return tried > 0, "%s: survives %d failed allocations" % (request[0], tried)
    except (AssertionError, Failed, t4test.StartError) as error:
        return False, str(error)


def fill(client, prefix, value):
    for first in range(0, KEYS, 100):
        client.txn(success=[api().RequestOp(request_put=api().PutRequest(
            key=prefix + b"%04d" % i, value=value(i))) for i in range(first, first + 100)])


def server(engine):
    """Tests the server on one engine.  Returns lines for TAP."""
    bed = Bed(engine)
    client = bed.client
    fill(client, b"big/", lambda i: b"v%03d" % (i % 321) * 25)
    # A physical compaction flushes these keys to the engine.
    client.compact(client.status().header.revision, True)
    bed.first_new = client.status().header.revision + 1
    fill(client, b"new/", lambda i: b"n" * 100)
    # A watch cannot catch up on compacted history, so compactions come last.
    order = sorted(requests(), key=lambda request: request[0].startswith("compact"))
    lines = []
    for request in (request for request in order if is_chosen(engine, request[0])):
        lines.append(try_one(bed, request))
        if not bed.server.running():
            return [*lines, (False, "the server has ended: " + bed.said()[-2000:])]
    counts = [bed.client.range(p + b"/", p + b"0", count_only=True).count for p in (b"big", b"new")]
    lines.append((counts == [KEYS, KEYS], "every key survives"))
    lines.append((bed.server.stop() == 0, "and the server exits cleanly"))
    bed.client.close()
    bed.server.close()
    return lines


# The gRPC and C++ libraries can only end the process.  We try three failures per request in each.
GRPC = ("put", "get", "lock", "watch")


def grpc():
    """Lines for TAP."""
    lines = []
    for objects in ("libgpr", "libstdc++"):
        if objects == "libstdc++" and os.environ.get("T4_SANITIZER"):
            TAP.skip("under a sanitizer, which replaces operator new")
            continue
        bed = Bed("memory", objects, options=["--grpc-transport=core"])
        for request in (request for request in requests() if request[0] in GRPC):
            try:
                bed.client.put(b"big/0500", b"x")
                ends = [one_failure(bed, request, nth, False) for nth in (1, 2, 4)]
                lines.append((any(ended for _, ended in ends),  # the others were t4's own
                              "%s, %s: the process ends with a message" % (objects, request[0])))
            except (AssertionError, Failed, t4test.StartError) as error:
                lines.append((False, "%s: %s" % (objects, error)))
        bed.client.close()
        bed.server.close()
    return lines


# ---- libt4 ----------------------------------------------------------------------------------

def put_of(*keys):
    return lambda state, word: dict(state, **{key: word for key in keys})


def deleted(state, *_):
    return {key: value for key, value in state.items() if not key.startswith("k/d")}


def leases(by):
    return lambda state, word: dict(state, leases=str(int(state["leases"]) + by))


def no_change(state, _):
    return state


# Maps each call in regress/tools/lib_calls.c to its effect on the state.
CALLS = {
    "put": put_of("k/put"), "delete": deleted,
    "txn": lambda state, word: put_of("k/t1", "k/t2")(deleted(state), word),
    "get": no_change, "range": no_change, "iterator": no_change, "compact": no_change,
    "defragment": no_change, "metrics": no_change, "lease_grant": leases(1),
    "lease_keep_alive": no_change, "lease_time_to_live": no_change,
    "lease_revoke": lambda state, word: leases(-1)(deleted(state), word),
    "watch": put_of("k/w")}


class Library:
    """A database directory.  Each call on it runs in a new process."""

    def __init__(self, engine):
        self.engine, self.round, self.found = engine, 0, None
        self.directory = tempfile.mkdtemp(prefix="t4-225-")
        self.memory = NoMemory(self.directory)
        self.environment = dict(os.environ, T4_PLUGIN_DIR=os.path.join(t4test.BUILD_DIR, "plugins"),
                                **self.memory.environment())

    def call(self, name, nth, all_later):
        """Runs one process.  Returns the number of failed allocations."""
        self.round += 1
        word = "word-%d" % self.round
        self.memory.fail(nth, MOMENT * all_later)
        self.memory.good()  # the process arms it
        done = subprocess.run(
            [os.path.join(t4test.BUILD_DIR, "regress", "tools", "lib_calls"),
             os.path.join(self.directory, "db"), self.engine, name, word],
            env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
            timeout=60)
        _, failed = self.memory.good()
        said = dict(line.split(": ", 1) for line in done.stdout.splitlines())
        where = "%s, allocation %d%s: status %d, %s%s" % (
            name, nth, " and later ones" if all_later else "", done.returncode, done.stdout,
            done.stderr)
        states = {when: dict(pair.split("=") for pair in said[when].split())
                  for when in ("at open", "before", "after") if when in said}
        if "before" not in states:
            raise AssertionError(where)
        if self.found is not None and states["at open"] not in self.found:
            raise AssertionError("%s\npossible at the open: %s" % (where, self.found))
        after = CALLS[name](states["before"], word)
        if done.returncode != 0:
            raise AssertionError(where)
        self.found = (states["before"],) if said["status"] != "ok" else (after,)
        if states["after"] not in self.found or said["status"] not in ("ok", "out of memory") \
                or said["status"] != "ok" and not failed:
            raise AssertionError(where)
        return failed

    def exhaust(self, name):
        nth, tried = 1, 0
        while self.call(name, nth, True):
            if EVERY:
                self.call(name, nth, False)
            tried += 1
            nth += step(nth)
        return "libt4, %s: survives %d failed allocations" % (name, tried)


def library(engine):
    """Tests libt4 on one engine.  Returns lines for TAP."""
    bed, lines = Library(engine), []
    for name in (name for name in CALLS if is_chosen(engine, name)):
        try:
            lines.append((True, bed.exhaust(name)))
        except AssertionError as error:
            bed.found = None
            lines.append((False, str(error)))
    shutil.rmtree(bed.directory)
    return lines


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    if "thread" in os.environ.get("T4_SANITIZER", ""):
        TAP.skip_all("under a sanitizer: the allocator stands between the gRPC library and ThreadSanitizer, "
                     "which then reports the library's own accesses")
    engines = ("memory", "lmdb")
    with concurrent.futures.ThreadPoolExecutor(len(engines)) as side_by_side:
        for engine, lines in zip(engines, side_by_side.map(
                lambda engine: server(engine) + library(engine), engines)):
            for good, text in lines:
                TAP.ok(good, "%s: %s" % (engine, text))
    for good, text in grpc():
        TAP.ok(good, text)
    TAP.done()


main()
