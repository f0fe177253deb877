#!/usr/bin/env python3
"""standby.t - a large fleet on three servers switches to its standby and back, which is then promoted.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from fleetsites import FleetSite, await_value, put

TAP = t4test.Tap()
NAMES = ["d%d" % i for i in range(int(sys.argv[1]) if len(sys.argv) > 1 else 1000)]
BUSY = NAMES[::50]
OPTIONS = ("--sleep-after=1s", "--upload-max-age=2s")


def create(name):
    EAST.servers[0].create(name, no_auth=True, sleep="never" if name in BUSY else "auto")


def write_until(stop, server, name):
    """Returns the acknowledged keys."""
    keys = set()
    while not stop.wait(0.5):
        key = "k" + os.urandom(6).hex()
        try:
            if server.rest(name).put("/keys/" + key, b"").status < 300:
                keys.add(key)
        except OSError:
            pass
    return keys


def await_copy(site):
    began = time.monotonic()
    wait_for("the copy", lambda: site.servers[0].is_ready() and (report := site.report()).get("complete") and report["lag_ms"] < 10000, 900)
    TAP.diag("the standby had looked at all after %.1f s" % (time.monotonic() - began))


def take_over(site, *words):
    began = time.monotonic()
    site.command(*words)
    revisions = [put(site.servers[1], name, name) for name in BUSY]
    seconds = time.monotonic() - began
    TAP.ok(seconds < 60, "%s: the awake databases take writes after %.1f s" % (words[0], seconds))
    return revisions


with FleetSite(*OPTIONS) as EAST, FleetSite(*OPTIONS) as WEST, concurrent.futures.ThreadPoolExecutor(len(BUSY)) as POOL:
    EAST.launch(3)
    list(POOL.map(create, NAMES))
    FILLED = NAMES[::10]
    list(POOL.map(lambda name: put(EAST.servers[0], name, name), FILLED))
    WEST.launch(3, EAST)
    for OLD, NEW in ((EAST, WEST), (WEST, EAST)):
        await_copy(NEW)
        STOP = threading.Event()
        WRITERS = [POOL.submit(write_until, STOP, OLD.servers[i % 3], name) for i, name in enumerate(BUSY)]
        try:
            REVISIONS = take_over(NEW, "switchover", "--timeout=5m")
        finally:
            STOP.set()
        for NAME in BUSY:  # each server takes its new role by itself
            put(NEW.servers[2], NAME, NAME)
        TAP.ok(max(REVISIONS) < 2**36 and all(writer.result() <= {item["key"] for item in NEW.servers[2].rest(name).items("/keys")}
                                              for name, writer in zip(BUSY, WRITERS, strict=True)), "no write is lost, and no revision jumps")
    await_copy(WEST)
    t4test.kill_together(EAST.servers)
    TAP.ok(min(take_over(WEST, "promote", "--force", "--no-fence")) > 2**44, "a promotion jumps")
    TAP.ok(all(POOL.map(lambda name: await_value(WEST.servers[0], name, name), FILLED)), "the sleepers have their data")
TAP.done()
