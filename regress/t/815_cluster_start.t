#!/usr/bin/env python3
"""815_cluster_start.t - a new cluster starts on a store that throttles its first writes, or is slow to show them.

Google Cloud Storage and Cloudflare R2 take one write a second to each object, and answer the
others with 429. The servers of a new cluster all write the same few objects at once.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import object_servers
import storetest
import t4test
from branchtest import begin, end
from clustertest import Cluster, retry, wait_for
from etcdclient import Client

tap = t4test.Tap()
REFUSALS = 6  # more than one request's own retries


def start(prefix, servers):
    """Returns a value written through one server and read through another, and the refusals."""
    with Cluster() as cluster:
        for _ in range(servers):
            cluster.add().store.control("fail put %s %d busy" % (prefix, REFUSALS))
        for server in cluster.servers:
            server.start(wait=False)
        ready = cluster.settle()
        retry(ready[0].client.put, b"k", b"v")
        refused = [line for server in ready for line in server.store.requests() if line.endswith("BUSY")]
        return retry(ready[-1].client.range, b"k").kvs[0].value, len(refused) >= REFUSALS


def joiner(store):
    return storetest.server(store, "--peer-listen=127.0.0.1:%d" % t4test.free_port())


def stale_list():
    """A cache, or another region of the bucket, has not seen the list of servers yet."""
    with object_servers.Amazon() as amazon, storetest.AmazonStore(amazon) as store, joiner(store) as first, joiner(store) as second:
        probe_may_end = threading.Event()
        amazon.rule("/probe/race-", lambda h: not probe_may_end.wait(60), 1)
        first.start(wait=False)
        wait_for("the log to name the probe that the start waits for", lambda: "waiting for the probe" in first.log())
        probe_may_end.set()
        first.wait_ready()
        first.pause()  # only the second server may get the stale reads
        amazon.clear()
        amazon.rule("GET /bucket/some/prefix/servers", amazon.status(404, "NoSuchKey"), 1 << 30)
        second.start(wait=False)
        wait_for("the warning", lambda: "outdated list of servers" in second.log() or second.process.poll() is not None)
        tap.ok(second.process.poll() is None and "strongly consistent" in second.log(), "a new server outwaits stale reads", second.log_tail())
        tap.equal(second.stop(), 0, "SIGTERM ends that wait")
        second.start(wait=False)
        wait_for("the warning", lambda: second.log().count("outdated list of servers") == 2)
        amazon.clear()
        first.resume()
        second.wait_ready()
        tap.ok("joining the cluster" in second.log(), "and joins when they end", second.log_tail())


def bare_tags():
    """The swap of the list of servers comes before the probe, and so do the swaps of a command."""
    with object_servers.Ceph(18) as ceph, storetest.AmazonStore(ceph) as store, joiner(store) as first, joiner(store) as second:
        first.start()
        second.start()
        tap.ok(retry(Client(second.address).put, b"k"), "a cluster starts without a setting on a store that wants bare tags")
        second.stop()
        first.stop()
        for words in ("fork", "one"), ("fork", "two"), ("unfork", "one"):
            status, said = end(begin("branch", *words, *store.options(), environment=store.environment))
            tap.ok(status == 0, "t4 branch %s works there too" % words[0], said)


CASES = {"leader-lock": 3, "manifest/": 1, "cluster": 1, "probe/": 1, "servers": 1, "wal/": 1}
stale_list()
bare_tags()
with ThreadPoolExecutor(len(CASES)) as pool:  # they mostly wait
    for name, result in zip(CASES, pool.map(start, CASES, CASES.values()), strict=True):
        tap.equal(result, (b"v", True), "the cluster starts although writes to %s are throttled" % name)
tap.done()
