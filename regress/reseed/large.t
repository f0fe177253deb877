#!/usr/bin/env python3
"""large.t - re-seeding 10 GB (T4_RESEED_MB) takes little memory, and shows progress.  Run make check-reseed.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import pathlib
import pty
import re
import select
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from reseedtest import T4, directories, endpoints, wipe

TAP = t4test.Tap()
KEYS = int(os.environ.get("T4_RESEED_MB", "10000"))
NOISE = os.urandom(64_000_000)  # longer than any window of the compression


def value(i):
    start = i % 64 * 1_000_000
    return NOISE[start:start + 1_000_000]


def memory_mib(process):
    """Leaves out the engine's mapped file, which the kernel can drop."""
    found = re.search(r"RssAnon:\s*(\d+)", pathlib.Path("/proc/%d/status" % process.pid).read_text())
    return int(found[1]) // 1024 if found else 0


def reseed_on_terminal(what, server, *words):
    terminal, other_end = pty.openpty()
    began, shown = time.monotonic(), b""
    before = peak = memory_mib(server) if server else 0
    with subprocess.Popen([T4, "store", "reseed", *words], stdout=other_end, stderr=other_end,
                          env=dict(os.environ, TERM="xterm")) as command:
        while command.poll() is None:
            peak = max(peak, memory_mib(server or command))
            with contextlib.suppress(OSError):
                shown += os.read(terminal, 65536) if select.select([terminal], [], [], 0.1)[0] else b""
    percentages = set(re.findall(rb"writing the checkpoint[^\r%]*?(\d+)%", shown))
    TAP.ok(command.returncode == 0, "%s: %d MB in %d s" % (what, KEYS, time.monotonic() - began), shown[-600:].decode())
    TAP.ok(len(percentages) >= 3, "it shows %d different percentages" % len(percentages))
    TAP.ok(peak - before < 256, "its memory grows from %d to %d MiB" % (before, peak))


def main():
    with Cluster("--wal-sync-upload=false", "--quota-backend-bytes=%d" % (KEYS * 4_000_000)) as cluster:
        server, fresh = cluster.add(), cluster.add()
        for each in server, fresh:
            each.peer = None
            each.options.remove("--segment-size=1MiB")
        server.start()
        wipe(cluster.store.path)  # first, because paused uploads make the fill cheap
        wait_for("the loss", lambda: server.status()["store_lost"])
        for i in range(KEYS):
            retry(server.client.put, b"%06d" % i, value(i))
        reseed_on_terminal("a running server", server.process, endpoints([server]))
        server.kill()
        wipe(cluster.store.path)
        reseed_on_terminal("a killed server", None, *directories([server]), "--to=" + cluster.store.plain_url)
        fresh.start()
        TAP.equal(retry(fresh.client.range, b"0", b":", count_only=True).count, KEYS, "an empty disk finds every key")
        TAP.ok(all(retry(fresh.client.range, b"%06d" % i).kvs[0].value == value(i) for i in (0, KEYS // 2, KEYS - 1)),
               "and their values")
    TAP.done()


main()
