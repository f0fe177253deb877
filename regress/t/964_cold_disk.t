#!/usr/bin/env python3
"""964_cold_disk.t - requests for keys that are only on the disk stand aside, and get the right answers.

overtaking_test shows that others pass them meanwhile.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import os
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pagecache
import storetest
import t4test
from clustertest import wait_for
from etcdclient import Client

KEYS = 3000
tempfile.tempdir = "/var/tmp"  # other tests keep their files in memory
tap = t4test.Tap()
unread = (b"k%04d" % (i * 611 % KEYS) for i in itertools.count())


def value(key):
    return key * 800


def put(key):
    return {"request_put": {"key": key, "value": value(key)}}


def stands_aside(request):
    """The server trusts for some seconds that a page is in memory, and the kernel may keep any."""
    pagecache.evict(server)
    before = storetest.metric(server, "t4_cold_requests_total")
    assert request(next(unread)), "a wrong answer"
    return storetest.metric(server, "t4_cold_requests_total") > before


REQUESTS = {
    "a get": lambda key: client.range(key).kvs[0].value == value(key),
    "a page": lambda key: client.range(key, b"l", limit=3).count == KEYS - int(key[1:]),
    "a compare-and-set": lambda key: client.txn([{"key": key, "target": "VALUE", "value": value(key)}], [put(key)]).succeeded,
    "a put": lambda key: client.put(key, value(key), prev_kv=True).prev_kv.value == value(key),
}

with t4test.T4(["--plugin-option=lmdb.journal_above=16kB"]).start() as server:
    client = Client(server.address)
    for _ in range(3):  # later flushes go through the engine's journal
        for _ in range(KEYS // 300):
            revision = client.txn(success=[put(next(unread)) for _ in range(100)]).header.revision
        client.compact(revision, physical=True)
    server.wait_idle()
    if pagecache.evict(server) > 0.5:
        tap.skip_all("this system keeps the file in memory")
    for name, each in REQUESTS.items():
        tap.ok(wait_for(name, lambda each=each: stands_aside(each)), name + " waits for the disk on another thread")
    tap.ok(wait_for("a warm key", lambda: storetest.metric(server, "t4_cold_requests_total") == (
        client.range(b"k0001") and storetest.metric(server, "t4_cold_requests_total"))), "a key in memory does not")
    listed = client.txn(success=[put(b"kx"), {"request_range": {"key": b"k", "range_end": b"l", "keys_only": True}}])
    tap.equal((len(listed.responses[1].response_range.kvs), storetest.metric(server, "t4_long_transactions_total")),
              (KEYS + 1, 1), "a writing transaction stands aside for a long list")
tap.done()
