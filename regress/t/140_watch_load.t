#!/usr/bin/env python3
"""140_watch_load.t - watchers that stop reading use bounded memory and miss no event.

Many streams stop reading. We then write 50 MB to five families of keys, each stream
watching one, while a normal client receives everything. The server may queue only 1 MiB of
events plus one revision per stream. When the streams resume, each must get every event of its
family exactly once and in order.

T4_EXHAUSTIVE=1 takes 100 streams. Otherwise there are 25, and the server's buffers have a quarter
of their size.

SPDX-License-Identifier: Apache-2.0
"""

import os
import queue
import re
import sys
import threading
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import grpc  # noqa: E402

import t4test  # noqa: E402
from storetest import until  # noqa: E402

TAP = t4test.Tap()
SHRINK = 1 if os.environ.get("T4_EXHAUSTIVE") == "1" else 4
STREAMS = 100 // SHRINK
FAMILIES = 5
PUTS = 5000
VALUE = 10 * 1024
AT_ONCE = 50
MIB = 1 << 20
# Per stream: the hub's limit and its last revision, a message in flight, gRPC's windows and
# write buffers.  Per server: three 32 MiB memtables, and as much again for everything else.
STREAM_BYTES = int(2.5 * MIB)
SERVER_BYTES = 192 * MIB // SHRINK
# Memtables and the memory for events have their full size from 1 GiB on.
OPTIONS = ["--memory-limit=%dMiB" % (1024 // SHRINK)] if SHRINK > 1 else []


# Without these options the client library grows its windows to fit whatever is sent, and
# reading ahead like that would defeat the test.
NARROW = [("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 65536)]


class Sleeper:
    """A watch that reads responses only on demand, never in the background."""

    def __init__(self, etcdclient, client, family):
        self.family = family
        self.requests = queue.Queue()
        self.call = client.method("Watch/Watch")(iter(self.requests.get, None))
        key = b"%d/" % family
        self.requests.put(etcdclient.api.WatchRequest(
            create_request=etcdclient.api.WatchCreateRequest(
                key=key, range_end=etcdclient.prefix_end(key))))
        self.created = next(self.call).created
        self.got = []
        self.why = None

    def read(self, number):
        """Reads until it has `number` events."""
        try:
            while len(self.got) < number:
                response = next(self.call)
                if response.canceled:
                    raise ValueError("canceled")
                self.got += [(event.kv.mod_revision, event.kv.key, len(event.kv.value))
                             for event in response.events]
        except Exception as error:  # the main thread reports it
            self.why = repr(error)

    def end(self):
        self.requests.put(None)
        self.call.cancel()


def memory(server, field):
    with open("/proc/%d/status" % server.process.pid) as status:
        return int(re.search(field + r":\s+(\d+) kB", status.read()).group(1)) * 1024


def metric(server, name):
    with urllib.request.urlopen("http://%s/metrics" % server.metrics_address) as page:
        text = page.read().decode()
    return int(float(re.search("^%s (.*)$" % name, text, re.M).group(1)))


def write(etcdclient, client):
    """Returns [(revision, key)] for every put."""
    written = []
    for first in range(0, PUTS, AT_ONCE):
        calls = []
        for i in range(first, min(PUTS, first + AT_ONCE)):
            key = b"%d/%05d" % (i % FAMILIES, i % 700)
            calls.append((key, client.begin("KV/Put", etcdclient.api.PutRequest(
                key=key, value=b"%d " % i + os.urandom(16) * (VALUE // 16)))))
        for key, call in calls:
            written.append((call.result().header.revision, key))
    return sorted(written)


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    import etcdclient
    with t4test.T4(OPTIONS) as server:
        server.start()
        clients = [etcdclient.Client(server.address) for _ in range(5)]
        for client in clients[1:]:
            client.channel.close()
            client.channel = grpc.insecure_channel(
                server.address, options=list(t4test.CHANNEL_OPTIONS) + NARROW)
        sleepers = [Sleeper(etcdclient, clients[1 + i % 4], i % FAMILIES)
                    for i in range(STREAMS)]
        TAP.ok(all(s.created for s in sleepers), "%d streams watch" % STREAMS)
        reader = clients[0].watch_stream()
        reader.created(b"\0", b"\0")
        before = memory(server, "VmRSS")

        written = write(etcdclient, clients[0])
        TAP.equal(len(reader.events(PUTS, 60)), PUTS, "a client that reads gets every event")
        backlog = metric(server, "t4_watch_backlog_bytes")
        grown = memory(server, "VmHWM") - before
        TAP.diag("written %d MiB; waiting for clients %.1f MiB, unsynced %d; memory grew by "
                 "%.1f MiB" % (PUTS * VALUE // MIB, backlog / MIB,
                               metric(server, "t4_watchers_unsynced"), grown / MIB))
        TAP.ok(backlog <= STREAMS * (MIB + 2 * VALUE), "the backlog is bounded", backlog)
        TAP.ok(metric(server, "t4_watchers_unsynced") > STREAMS // 2,
               "streams were full, so most watchers must catch up from the log")
        TAP.at_most_memory(grown, STREAMS * STREAM_BYTES + SERVER_BYTES, "so is the server's memory")

        threads = [threading.Thread(target=s.read, args=(PUTS // FAMILIES,), daemon=True)
                   for s in sleepers]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(120)
        # To show that nothing else is queued, write once more: that event must come next.
        for family in range(FAMILIES):
            last = clients[0].put(b"%d/last" % family, b"x").header.revision
            written.append((last, b"%d/last" % family))
        for s in sleepers:
            s.read(PUTS // FAMILIES + 1)
        TAP.equal([s.why for s in sleepers if s.why], [], "every stream resumes")
        wrong = [s.family for s in sleepers if [(r, k) for r, k, _ in s.got] !=
                 [(r, k) for r, k in written if k.startswith(b"%d/" % s.family)]]
        TAP.equal(wrong, [], "each gets every event of its keys once and in order")
        TAP.ok(all(n >= VALUE for s in sleepers for _, _, n in s.got[:-1]), "with its value")
        TAP.ok(until(lambda: metric(server, "t4_watch_backlog_bytes") == 0), "the backlog is empty")
        for s in sleepers:
            s.end()
        for client in clients:
            client.close()
        TAP.equal(server.stop(), 0, "clean stop")
    TAP.done()


main()
