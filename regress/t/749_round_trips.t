#!/usr/bin/env python3
"""749_round_trips.t - independent store requests run side by side, and a waiting command shows progress.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import pty
import select
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from etcdclient import Client
from fleettest import Fleet
from resttest import Rest

MANY, AT_ONCE = 12, 8
HELD = "holding a request for "
tap = t4test.Tap()


def overlap(store, prefix, log, job):
    """Holds the reads of a prefix until several have arrived. Returns whether they did, and the job's result."""
    store.control("hold get " + prefix)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        result = pool.submit(job)
        arrived = storetest.until(lambda: len({line.partition(HELD)[2] for line in log().splitlines()
                                               if HELD + prefix in line}) >= AT_ONCE or result.done(), 30)
        arrived = arrived and not result.done()
        store.control()
        return arrived, result.result()


def check_command(store, words, prefix):
    with tempfile.NamedTemporaryFile("a+") as log:
        def run():
            return subprocess.run([t4test.T4.binary, *words.split(), *store.options()], stdout=subprocess.DEVNULL, stderr=log,
                                  env=dict(os.environ, T4_LOG_LEVEL="debug"), check=False).returncode

        tap.equal(overlap(store, prefix, lambda: log.seek(0) or log.read(), run), (True, 0),
                  "t4 %s reads %s side by side" % (words, prefix))


def shows(store, text, *words):
    """Whether the command writes that to its terminal while the store holds all writes."""
    master, slave = pty.openpty()
    store.control("hold put *")
    said = b""
    with subprocess.Popen([t4test.T4.binary, *words], stdout=subprocess.DEVNULL, stderr=slave) as command:
        while text not in said and select.select([master], [], [], 20)[0]:
            said += os.read(master, 4096)
        store.control()
    os.close(master)
    os.close(slave)
    return text in said and command.returncode == 0


with storetest.DirStore() as store, storetest.server(store, "--log-level=debug") as server:
    client, rest = Client(server.start().address), Rest(server)
    for i in range(MANY):
        client.put(b"%d" % i)
        rest.post("/checkpoints", {})
    for i in range(MANY):
        client.put(b"%d" % i)
    for words, prefix in [("gc --dry-run", "checkpoint/"), ("gc --dry-run", "run/"), ("verify", "checkpoint/"), ("verify", "wal/")]:
        check_command(store, words, prefix)

    names = []
    for i in range(MANY):
        names += ["b%02d" % i, "b%02d/child" % i]
        rest.post("/branches", {"name": names[-2]})
        rest.post("/branches", {"name": "child", "from": names[-2]})
    check_command(store, "gc --dry-run", "branches/")
    arrived, listed = overlap(store, "branches/", server.log, lambda: rest.get("/branches")["items"])
    tap.ok(arrived, "a list reads the branches side by side")
    tap.equal([branch["name"] for branch in listed], names, "it has parents first, and siblings by name")
    before = len(store.requests())
    tap.equal(rest.get("/branches/b07%2Fchild"), listed[15], "one branch is the same as in the list")
    tap.ok(len(store.requests()) - before < 16, "it takes a few requests")
    tap.equal([rest.get("/branches/" + name).status for name in ("main", "b07", "b7", "child", "b07%2Fb07")],
              [200, 200, 404, 404, 404], "only a branch's own name finds it")

with Fleet() as fleet:
    tap.ok(shows(fleet.store, b"waiting for the server (0:0", "database", "create", "a", "--no-auth", "--endpoints=" + fleet.address),
           "t4 database create shows the elapsed time")

tap.done()
