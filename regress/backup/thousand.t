#!/usr/bin/env python3
"""thousand.t - a large fleet is backed up under load, destroyed and restored.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from backuptest import counts, destroy, listed, t4
from clustertest import retry, wait_for
from etcdclient import Client
from fleettest import FleetCluster

TAP = t4test.Tap()
NAMES = ["d%d" % i for i in range(int(sys.argv[1]) if len(sys.argv) > 1 else 1000)]
BUSY = NAMES[::50]
WRITES = {name: [] for name in NAMES}  # the revision, key and value of each
ENDPOINTS = {}
STOP = threading.Event()


def write(name):
    n = len(WRITES[name])
    key, value = "k%d" % (n % 50), "%s %d" % (name, n)
    reply = SERVERS[n % 3].rest(name).put("/keys/" + key, value.encode())
    assert reply.status in (200, 201), reply
    WRITES[name].append((int(reply["revision"]), key.encode(), value.encode()))


def create(name):
    ENDPOINTS[name] = SERVERS[0].create(name, no_auth=True, sleep="never" if name in BUSY else "auto")["endpoints"][0]
    write(name)


def keep_writing(name):
    while not STOP.wait(0.3):
        write(name)


def awake():
    return {item["name"] for server in SERVERS for item in server.admin.items("/databases") if item["run_state"] != "asleep"}


def backup(action, *flags):
    """Returns its output, and the requests that both stores have logged."""
    before, began = len(BACKUP.requests()), time.monotonic()
    text = t4("backup", action, "fault+" + BACKUP.plain_url, *BACKUP.options()[1:], *flags)
    requests = len(BACKUP.requests()) - before
    TAP.diag("%s%d requests in %.1f s" % (text, requests, time.monotonic() - began))
    return text, requests


def is_restored(name):
    with contextlib.closing(Client(ENDPOINTS[name])) as client:
        found = retry(client.range, b"k", range_end=b"l")
    wanted = {key: (value, revision) for revision, key, value in WRITES[name] if revision <= SAVED[name]}
    return {kv.key: (kv.value, kv.mod_revision) for kv in found.kvs} == wanted and found.header.revision > WRITES[name][-1][0]


with (FleetCluster("--sleep-after=1s") as CLUSTER, storetest.DirStore() as BACKUP,
      concurrent.futures.ThreadPoolExecutor(4) as POOL, concurrent.futures.ThreadPoolExecutor(len(BUSY)) as WRITERS):
    SERVERS = CLUSTER.start(3)
    list(POOL.map(create, NAMES))
    wait_for("the others to sleep", lambda: awake() == set(BUSY), 300)
    WRITING = WRITERS.map(keep_writing, BUSY)
    try:
        _, FIRST = backup("save", "--endpoints=" + SERVERS[1].address)
        SAVED = listed(BACKUP.plain_url, 1)
        wait_for("more writes", lambda: all(WRITES[name][-1][0] > SAVED[name] for name in BUSY))
        ACKNOWLEDGED = {name: WRITES[name][-1][0] for name in NAMES}
        TEXT, SECOND = backup("save", "--endpoints=" + SERVERS[2].address)
        SAVED = listed(BACKUP.plain_url, 2)
        wait_for("writes that the backup lacks", lambda: all(WRITES[name][-1][0] > SAVED[name] for name in BUSY))
    finally:
        STOP.set()
    list(WRITING)
    TAP.equal((counts(TEXT)["unchanged"], awake()), (len(NAMES) - len(BUSY), set(BUSY)), "no sleeper was woken")
    TAP.ok(SECOND <= FIRST / 10, "the second backup takes at most a tenth of the requests")
    TAP.ok(all(SAVED[name] >= ACKNOWLEDGED[name] for name in NAMES), "it has every write that was acknowledged before it")
    destroy(*SERVERS)
    backup("verify")
    backup("restore", SERVERS[0].store.options()[0])
    for SERVER in SERVERS:
        SERVER.start(wait=False)
    CLUSTER.settle()
    TAP.equal([name for name, good in zip(NAMES, POOL.map(is_restored, NAMES), strict=True) if not good], [],
              "each has its state at the backup's revision, at its old endpoint, and a higher revision")
    list(POOL.map(write, BUSY))
    REPLACED = SERVERS[0].show(BUSY[0])["id"]
    backup("restore", "--only=" + BUSY[0], "--endpoints=" + SERVERS[0].address)
    TAP.ok(is_restored(BUSY[0]), "one that is awake on all servers is restored again, above its new revisions")
    write(BUSY[0])
    assert SERVERS[1].admin.delete("/databases/" + BUSY[0]).status == SERVERS[2].act(BUSY[0], "undrop", id=REPLACED).status == 200
    for _ in SERVERS:
        write(BUSY[0])
    TAP.equal(WRITES[BUSY[0]], sorted(WRITES[BUSY[0]]), "the one that it has replaced comes back above those")
TAP.done()
