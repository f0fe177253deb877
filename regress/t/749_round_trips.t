#!/usr/bin/env python3
"""749_round_trips.t - independent store requests run side by side, and a waiting command shows progress.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import fnmatch
import os
import pty
import select
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from etcdclient import Client
from fleettest import Fleet
from resttest import Rest

MANY, AT_ONCE = 12, 8
tap = t4test.Tap()


def newest(store, pattern, n=MANY):
    """The keys of the last objects that were written, oldest first."""
    written = dict.fromkeys(line.split()[1] for line in store.requests() if line.startswith("put "))
    return fnmatch.filter(written, pattern)[-n:]


def overlap(store, keys, job):
    """Holds the read of the first key. Returns whether the job reads the others meanwhile, and its result."""
    def has_read_others():
        return len({line.split()[1] for line in store.requests()[before:] if line.startswith("get ")} & set(keys)) >= AT_ONCE

    before = len(store.requests())
    store.control("hold get " + keys[0])
    with concurrent.futures.ThreadPoolExecutor() as pool:
        result = pool.submit(job)
        has_read = storetest.until(has_read_others, 20) and not result.done()
        store.control()
        value = result.result()
    return has_read and "get %s OK" % keys[0] in store.requests()[before:], value


def check_command(store, words, what, keys):
    def run():
        return subprocess.run([t4test.T4.binary, *words.split(), *store.options()], stdout=subprocess.DEVNULL, check=False).returncode

    tap.equal(overlap(store, keys, run), (True, 0), "t4 %s reads %s side by side" % (words, what))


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


with storetest.DirStore() as store, storetest.server(store) as server:
    client, rest = Client(server.start().address), Rest(server)
    for i in range(MANY):
        client.put(b"%d" % i)
        rest.post("/checkpoints", {})
    for i in range(MANY):
        client.put(b"%d" % i)
    server.kill()  # its own reads must not count
    for words in "gc --dry-run", "verify":
        check_command(store, words, "checkpoints", newest(store, "checkpoint/*")[::-1])
    runs = [key for key in newest(store, "run/*", 3 * MANY) if int(key.rpartition("-")[2]) <= MANY]  # no checkpoint has later ones
    check_command(store, "gc --dry-run", "runs", sorted(runs, key=lambda key: -int(key.rpartition("-")[2])))
    check_command(store, "verify", "segments", newest(store, "wal/*"))

    server.start()
    for i in range(MANY):
        rest.post("/branches", {"name": "b%02d" % i})
    locks = newest(store, "branches/*/leader-lock")
    check_command(store, "gc --dry-run", "branches", locks)
    before = len(store.requests())
    check_command(store, "store repair --dry-run", "the branches' ancestry", sorted(newest(store, "branches/*/inherits")))
    files = [line for line in store.requests()[before:] if line.startswith("get sst/")]
    tap.ok(0 < len(files) == len(set(files)), "and reads a file that they share once", files)
    for i in range(MANY):
        rest.post("/branches", {"name": "child", "from": "b%02d" % i})
    names = [name % i for i in range(MANY) for name in ("b%02d", "b%02d/child")]
    arrived, listed = overlap(store, locks, lambda: rest.get("/branches")["items"])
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
