#!/usr/bin/env python3
"""532_overload.t - a server refuses the writes that would wait too long, and paces them for watchers.

pacing_test and watch_hub_test have the rates.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import os
import signal
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import http2
import http2client
import t4test
from clustertest import Cluster
from etcdclient import Client, api
from storetest import metric, until

TAP = t4test.Tap()
PENDING, EVENTS = 100, 8000


def put(client, key):
    return client.begin("KV/Put", api.PutRequest(key=key), timeout=300)


def refusals():
    with t4test.T4([authtest.FAST, "--max-pending-writes=%d" % PENDING], {"T4_TEST_HOLD_SYNC": "1"}) as server:
        heavy = authtest.enable(server.start())
        authtest.add_user(heavy, "light", (authtest.READWRITE, b"a", b"z"))
        # On a shared connection, its calls would count for the first user.
        light = Client(server.address, [("grpc.use_local_subchannel_pool", 1)], authtest.log_in(server, "light").token)
        light.put(b"light")
        server.process.send_signal(signal.SIGUSR1)
        assert until(lambda: "sync is held" in server.log())
        calls = [put(heavy, b"k%d" % i) for i in range(PENDING)]
        assert until(lambda: calls.append(put(heavy, b"k%d" % len(calls))) or any(call.done() for call in calls))
        refusal = put(heavy, b"k").exception()
        TAP.equal((refusal.code().name, refusal.details()), ("RESOURCE_EXHAUSTED", "etcdserver: too many requests"),
                  "while too many writes wait, the next is refused at once")
        TAP.equal(heavy.prefix(b"k").count, 0, "reads go on")
        others = [put(light, b"light"), heavy.begin("Lease/LeaseGrant", api.LeaseGrantRequest(TTL=600))]
        light.range(b"light")  # so both have arrived
        heavy.range(b"light")
        server.process.send_signal(signal.SIGUSR2)
        TAP.equal([call.exception() for call in others], [None, None], "so do leases, and a light user's writes")
        applied = sorted(b"k%d" % i for i, call in enumerate(calls) if call.exception() is None)
        TAP.ok(len(applied) >= PENDING and [kv.key for kv in heavy.prefix(b"k").kvs] == applied,
               "the waiting writes are applied, and no refused one is")
        TAP.equal(metric(server, "t4_writes_shed_total"), len(calls) + 1 - len(applied), "a metric counts the refusals")
        TAP.ok(all(call.result() for call in [put(heavy, b"k") for _ in range(PENDING)]), "then writes are taken again")


def unread_writes():
    """Under flow control, a client sends the headers of its calls, and holds their messages back."""
    def begin(method="Put"):
        stream = next(numbers)
        connection.send(http2.frame(http2.HEADERS, http2.END_HEADERS, stream, http2.request("/etcdserverpb.KV/" + method)))
        return stream

    def succeeds(stream):
        connection.send(http2.frame(http2.DATA, http2.END_STREAM, stream, http2.message(b"\n\1k")))
        flags = next(flags for kind, flags, number, _ in iter(connection.next, None) if (kind, number) == (http2.HEADERS, stream))
        return not flags & http2.END_STREAM

    with t4test.T4(["--max-pending-writes=%d" % PENDING]) as server:
        connection, numbers = http2.Connection(server.start().port), itertools.count(1, 2)
        waiting = [begin() for _ in range(PENDING)]
        TAP.ok(until(lambda: begin() and metric(server, "t4_writes_shed_total")) and not succeeds(begin()),
               "writes that wait in their client count too")
        TAP.ok(succeeds(begin("Range")) and Client(server.address).put(b"other"), "its reads go on, and so do other clients' writes")
        TAP.ok(all(map(succeeds, waiting)), "those that have waited are applied")
        connection.send(*(http2.frame(http2.RST_STREAM, 0, stream, bytes(4)) for stream in range(1, begin(), 2)))
        TAP.ok(all(map(succeeds, [begin() for _ in range(PENDING - 1)])), "answered and cancelled ones no longer count")
        connection.close()


def pacing():
    def read_slowly():
        """Writes while it takes 2,000 old events a second."""
        events, began = [], time.monotonic()
        reader = http2client.Reader(follower.address, api.WatchCreateRequest(key=b"k", range_end=b"l", start_revision=1),
                                    lambda response: events.extend(response.events), small=False)
        while len(events) < EVENTS and not metric(leader, "t4_writes_paced_total"):
            due = min(EVENTS, 2000 * (time.monotonic() - began))
            http2client.read([reader], lambda _, due=due: len(events) >= due, 60)
            for call in [put(follower.client, b"other") for _ in range(80)]:
                call.result()
        reader.close()
        return metric(leader, "t4_writes_paced_total")

    # 8,000 writes also show that a follower forgets each one that it has answered.
    with Cluster("--max-pending-writes=%d" % PENDING, "--election-timeout=10000") as cluster:
        leader, follower = cluster.start(2)
        subprocess.run([os.path.join(t4test.BUILD_DIR, "contrib", "bench", "t4-bench"), "--keys=%d" % EVENTS, "--settle=0",
                        "--in-flight=20", "fill", follower.address], check=True, stdout=subprocess.DEVNULL)
        TAP.ok(until(read_slowly), "the leader paces writes for a watcher that is behind on a follower")
        TAP.equal([metric(server, "t4_watch_pacings_total") > 0 for server in (leader, follower)], [False, True],
                  "a metric shows where that watcher is")


refusals()
unread_writes()
pacing()
TAP.done()
