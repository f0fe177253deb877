#!/usr/bin/env python3
"""catch_up.t - a long outage of the bucket at full size.  Run make check-catch-up, or add MB=1000.

First, small disks fill up. Then an empty disk copies 10 GB from a peer, the log grows by a tenth
of that, and the bucket returns.
One client writes throughout. The values compress well, so that the bucket takes little disk.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import re
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk, error_of
from outagetest import MAJORITY, SWITCHED, empty_disk, leader, put, voters
from storetest import metric

TAP = t4test.Tap()
KEYS = int(os.environ.get("T4_CATCH_UP_MB") or "10000")
MEMORY_MIB = 512
DISK_MB = 200
HOUR = 3600


def value(i):
    return b"%09d," % i * 100_000


def anonymous_mib(server):
    """Leaves out the engine's mapped file, which the kernel can drop."""
    return int(re.search(r"RssAnon:\s*(\d+)", Path("/proc/%d/status" % server.process.pid).read_text())[1]) // 1024


@contextlib.contextmanager
def measured(what, cluster, server):
    over, times, peak = threading.Event(), [], dict.fromkeys(cluster.running(), 0)

    def write():
        while not over.wait(0.01):
            sent = time.monotonic()
            server.client.put(b"small", bytes(256))
            times.append(1000 * (time.monotonic() - sent))
            for each in peak:
                peak[each] = max(peak[each], anonymous_mib(each))

    began = time.monotonic()
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            over.set()
    times.sort()
    TAP.ok(writer.exception() is None, "%s in %d s: no put fails; median %.1f ms, 99%% %.0f ms, slowest %.0f ms" % (
        what, time.monotonic() - began, times[len(times) // 2], times[len(times) * 99 // 100], times[-1]), writer.exception())
    TAP.ok(max(peak.values()) < MEMORY_MIB, "peak memory: " + ", ".join("%s %d MiB" % (s.name, n) for s, n in peak.items()))


def full_disks():
    with Cluster(*MAJORITY, "--election-timeout=3000") as cluster:
        for _ in range(3):
            Disk(cluster.add()).says("size %d" % (DISK_MB * 1_000_000))
        a = voters(cluster)[0]
        forecasts = []
        with cluster.store_outage(), contextlib.suppress(grpc.RpcError):
            while True:
                revision = a.client.put(b"hot", bytes(250_000)).header.revision
                a.client.compact(revision)
                forecasts.append((time.monotonic(), metric(a, "t4_outage_disk_left_seconds")))
        TAP.ok(len(forecasts) / 4 > DISK_MB * 0.7, "disks of %d MB take %d MB without the bucket" % (DISK_MB, len(forecasts) / 4))
        at, expected = forecasts[len(forecasts) // 2]
        took = forecasts[-1][0] - at
        TAP.ok(took / 3 < expected < took * 3, "halfway, the forecast was %d s, and the rest took %d s" % (expected, took))
        TAP.ok(wait_for("room", lambda: not error_of(lambda: a.client.put(b"hot", bytes(250_000)))),
               "writes resume when the bucket is back")


def large_copy():
    with Cluster("--elections=majority", "--quota-backend-bytes=-1", "--wal-keep-bytes=0", "--election-timeout=3000") as cluster:
        for _ in range(3):
            cluster.add().options.remove("--segment-size=1MiB")
        a, b, c = voters(cluster)
        for i in range(KEYS):
            put(a, b"%06d" % i, value(i))
        with cluster.store_outage():
            empty_disk(c, key_of=b)
            c.start(wait=False)
            with measured("%s copies %d MB" % (c.name, KEYS), cluster, a):
                wait_for("the copy", lambda: SWITCHED in c.log() and c.is_ready(), HOUR)
            TAP.ok(retry(c.client.range, b"0", b":", count_only=True).count == KEYS and
                   all(c.client.range(b"%06d" % i).kvs[0].value == value(i) for i in range(0, KEYS, 97)), "it has the keys")
            with measured("the log grows by %d MB" % (KEYS // 10), cluster, a):
                last = max(put(a, b"backlog", value(i)) for i in range(KEYS // 10))
            wait_for("a handover", lambda: leader(cluster).etcdctl("move-leader", "%x" % c.id()) and c.leads())
        with measured("%s uploads the backlog and checkpoints it" % c.name, cluster, c):
            wait_for("the backlog", lambda: c.status().get("durable_revision", 0) >= last and
                     metric(c, "t4_checkpoint_lag_bytes") < 64 << 20, HOUR)


full_disks()
large_copy()
TAP.done()
