#!/usr/bin/env python3
"""531_slow_watchers.t - clients that stop reading their sockets while much is written.

Each reader has its own connection and watches one family of keys. Two thirds stop reading at the
start, and the rest halfway. Meanwhile we write two-key transactions, which normal clients all
receive. The server's memory must stay within what sql-like-docs/ref/api/watch.md promises. The
readers then resume in three groups. Those that stopped halfway catch up from the log. Half of
the others catch up from the engine, because their part of the log is gone. The rest resume after
a compaction, which cancels them. Each gets every event once and in order, with revisions
unsplit.
There are 50 readers and 25 MB, with a quarter of the server's buffers. T4_EXHAUSTIVE=1 takes 1,000 of each.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys
import threading

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import storetest  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
MIB = 1 << 20
SHRINK, READERS, WRITTEN = (1, 1000, 1000 * MIB) if t4test.EXHAUSTIVE else (4, 50, 25 * MIB)
FAMILIES = min(READERS // 5, WRITTEN // (5 * MIB))
VALUE = 10 * 1024
AT_ONCE = 50
SEGMENT = 4 * MIB // SHRINK
KEPT = WRITTEN * 6 // 10  # how much of the newest log is kept
SECONDS = 60 + SHRINK * WRITTEN // MIB  # a deadline for each wait, not a measurement
# The guide's bounds: one for all watches, and per stream a share, a message and a connection.
WATCH_BYTES = 64 * MIB // SHRINK
SHARE_BYTES = 16 * 1024
MESSAGE_BYTES = 64 * 1024
CONNECTION_BYTES = 32 * 1024
# The rest of the server: memtables, the engine's work, upload and checkpoint buffers.
SERVER_BYTES = 192 * MIB // SHRINK


class Expected:
    """Records the writes of each family, in order, as [(revision, [keys])]."""

    def __init__(self):
        self.families = [[] for _ in range(FAMILIES)]
        self.all = []

    def add(self, family, revision, keys):
        self.families[family].append((revision, keys))

    def sort(self):
        for family in self.families:
            family.sort()
        self.all = sorted(item for family in self.families for item in family)


class Follower:
    """Compares a watch's events with the expected ones, revision by revision."""

    def __init__(self, expected, family, start=0):
        self.expected, self.family, self.start = expected, family, start
        self.created = False
        self.compacted = 0
        self.got = []   # (revision, [keys]); compared at the end
        self.wrong = None

    def take(self, response):
        if response.created:
            self.created = True
        elif response.canceled:
            self.compacted = response.compact_revision or -1
        elif self.compacted:
            self.wrong = "a response behind the cancellation"
        elif not response.events:
            self.wrong = "an empty response"
        last = 0
        for event in response.events:
            if event.kv.key.endswith(b"/last"):  # see Test.write_last()
                continue
            revision = event.kv.mod_revision
            if len(event.kv.value) < VALUE:
                self.wrong = "an event without its value"
            if revision == last:
                self.got[-1][1].append(event.kv.key)
            else:
                self.got.append((revision, [event.kv.key]))
            last = revision

    def should(self):
        items = (self.expected.all if self.family is None
                 else self.expected.families[self.family])
        return [item for item in items if item[0] >= self.start]

    def complaint(self):
        """Returns None if the watch got all expected events, or a prefix before it was canceled."""
        should = self.should()
        if self.compacted:
            should = should[:len(self.got)]
            if should and should[-1][0] >= self.compacted:
                return "canceled, although it had what was not compacted"
        if self.wrong or self.got == should:
            return self.wrong
        for number, (got, wanted) in enumerate(zip(self.got, should)):
            if got != wanted:
                return "item %d is %s, not %s" % (number, got, wanted)
        return "%d revisions, not %d" % (len(self.got), len(should))


def resident(server):
    """Returns the process's own memory. The kernel can reclaim pages of the engine's file."""
    with open("/proc/%d/status" % server.process.pid) as status:
        return int(re.search(r"RssAnon:\s+(\d+) kB", status.read()).group(1)) * 1024


class Test:
    def __init__(self, server):
        import etcdclient
        import http2client
        self.api, self.http2 = etcdclient.api, http2client
        self.prefix_end = etcdclient.prefix_end
        self.server = server
        self.client = etcdclient.Client(server.address)
        self.expected = Expected()
        self.number = 0
        self.most = self.most_resident = 0

    def reader(self, family, start=0, small=True):
        follower = Follower(self.expected, family, start)
        key = b"\0" if family is None else b"%03d/" % family
        end = b"\0" if family is None else self.prefix_end(key)
        reader = self.http2.Reader(self.server.address, self.api.WatchCreateRequest(
            key=key, range_end=end, start_revision=start), follower.take, small)
        reader.follower = follower
        return reader

    def readers(self, number, start=0):
        """Returns `number` readers that have created their watch and stopped reading."""
        found = [self.reader(i % FAMILIES, start) for i in range(number)]
        self.http2.read(found, lambda reader: reader.follower.created, SECONDS)
        TAP.ok(all(reader.follower.created for reader in found),
               "%d clients watch, and stop reading" % number,
               [reader.why for reader in found if reader.why])
        return found

    def write(self, size):
        for _ in range(size // (2 * VALUE * AT_ONCE)):
            calls = []
            for _ in range(AT_ONCE):
                family = self.number % FAMILIES
                keys = [b"%03d/%04d" % (family, (self.number + i) % 500) for i in range(2)]
                value = b"%d " % self.number + os.urandom(16) * (VALUE // 16)
                calls.append((family, keys, self.client.begin("KV/Txn", self.api.TxnRequest(
                    success=[self.api.RequestOp(request_put=self.api.PutRequest(
                        key=key, value=value)) for key in keys]))))
                self.number += 1
            for family, keys, call in calls:
                self.expected.add(family, call.result().header.revision, keys)
            self.look()

    def look(self):
        self.most = max(self.most, storetest.metric(self.server, "t4_watch_memory_bytes"))
        self.most_resident = max(self.most_resident, resident(self.server))

    def check(self, readers, name):
        wrong = ["family %s: %s" % (reader.follower.family, reader.why or
                                    reader.follower.complaint())
                 for reader in readers if reader.why or reader.follower.complaint()]
        TAP.ok(not wrong, name, *wrong[:5])

    def has_all(self, reader):
        got, should = reader.follower.got, reader.follower.should_end
        return bool(got) and got[-1][0] >= should

    def read_all(self, readers):
        for reader in readers:
            reader.follower.should_end = reader.follower.should()[-1][0]
        return self.http2.read(readers, self.has_all, SECONDS)

    def run(self):
        before = resident(self.server)
        slow = self.readers(READERS * 2 // 3)
        healthy = [self.reader(None, small=False), self.reader(0, small=False)]
        self.http2.read(healthy, lambda reader: reader.follower.created, SECONDS)
        over = threading.Event()
        for reader in healthy:
            reader.follower.should_end = 1 << 62
        thread = threading.Thread(target=self.http2.read, args=(
            healthy, lambda reader: over.is_set() and self.has_all(reader), 4 * SECONDS))
        thread.start()
        self.write(WRITTEN // 2)
        middle = self.readers(READERS - len(slow),
                              self.client.range(b"x").header.revision + 1)
        self.write(WRITTEN - WRITTEN // 2)
        self.expected.sort()
        for reader in healthy:
            reader.follower.should_end = reader.follower.should()[-1][0]
        over.set()
        # Wakes the readers that already have every event.
        self.write_last()
        thread.join()
        self.check(healthy, "clients that read have everything, while %d do not" % READERS)

        grown = self.most_resident - before
        events = WATCH_BYTES + READERS * SHARE_BYTES
        bound = (events + READERS * (MESSAGE_BYTES + CONNECTION_BYTES) + SERVER_BYTES)
        TAP.diag("%d MiB written, %d readers; events took %.1f MiB at most; the server grew by "
                 "%.1f MiB, allowed %.1f" % (WRITTEN // MIB, READERS, self.most / MIB,
                                             grown / MIB, bound / MIB))
        # The readers of a family share their pending events, and so any excess over the bound.
        TAP.ok(self.most <= events + FAMILIES * (MESSAGE_BYTES + 2 * 2 * VALUE),
               "the memory of watches is bounded", self.most)
        TAP.at_most_memory(grown, bound, "and so is the server's")
        unsynced = storetest.metric(self.server, "t4_watchers_unsynced")
        TAP.ok(unsynced > READERS // 2, "most have to catch up", unsynced)
        TAP.equal(storetest.metric(self.server, "etcd_debugging_mvcc_slow_watcher_total"),
                  unsynced, "etcd's metric says the same")
        TAP.ok(storetest.metric(self.server, "etcd_debugging_mvcc_events_total") >=
               2 * len(self.expected.all) and storetest.metric(
                   self.server, "etcd_debugging_mvcc_pending_events_total") > READERS,
               "other metrics count sent and pending events")

        scans = storetest.metric(self.server, "t4_watch_scans_total")
        self.read_all(middle)
        self.check(middle, "who stopped in the middle gets each event once, from the log")
        TAP.equal(storetest.metric(self.server, "t4_watch_scans_total"), scans,
                  "without a scan")
        past, rest = slow[::2], slow[1::2]
        TAP.ok(storetest.until(lambda: storetest.metric(self.server, "t4_wal_segments")
                               <= KEPT // SEGMENT + 2), "the log is shorter now")
        self.read_all(past)
        self.check(past, "who stopped at the beginning, too")
        TAP.ok(storetest.metric(self.server, "t4_watch_scans_total") > scans,
               "from the versions in the engine, as the log begins later")

        compacted = self.expected.all[-1][0]
        self.client.compact(compacted)
        self.http2.read(rest, lambda reader: reader.follower.compacted, SECONDS)
        self.check(rest, "who is behind a compaction gets what was waiting, and is canceled")
        TAP.equal({reader.follower.compacted for reader in rest}, {compacted},
                  "with the compacted revision")
        for reader in healthy + slow + middle:
            reader.close()
        TAP.ok(storetest.until(lambda: set(self.left().values()) == {0}),
               "closed watches leave nothing behind", self.left())
        self.client.close()

    def left(self):
        """Opens and cancels one more watch, then returns the watch metrics."""
        stream = self.client.watch_stream()
        stream.created(b"x")
        stream.cancel()
        names = ["etcd_debugging_mvcc_" + name for name in (
            "watch_stream_total", "watcher_total", "slow_watcher_total", "pending_events_total")]
        storetest.until(lambda: storetest.metric(self.server, names[0]) == 0, 5)
        return {name: storetest.metric(self.server, name)
                for name in names + ["t4_watch_memory_bytes", "t4_watch_backlog_bytes"]}

    def write_last(self):
        """Sends every reader a final event, which the comparison ignores."""
        for family in range(FAMILIES):
            self.client.put(b"%03d/last" % family, bytes(VALUE))


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    # Otherwise the server, like etcd, closes a connection that reads nothing for 20 s.
    options = ["--grpc-keepalive-timeout=10m", "--checkpoint-interval=500ms",
               "--segment-max-size-mb=%d" % (SEGMENT // MIB), "--wal-keep-bytes=%d" % KEPT]
    if SHRINK > 1:  # memtables and the memory for events have their full size from 1 GiB on
        options.append("--memory-limit=%dMiB" % (1024 // SHRINK))
    with t4test.T4(options) as server:
        server.start()
        Test(server).run()
        TAP.equal(server.stop(), 0, "clean stop")
    TAP.done()


main()
