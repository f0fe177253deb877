#!/usr/bin/python3
"""815_cluster_start.t - a new cluster starts on a store that throttles its first writes.

Google Cloud Storage and Cloudflare R2 take one write a second to each object, and answer the
others with 429. The servers of a new cluster all write the same few objects at once.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry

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


CASES = {"leader-lock": 3, "manifest/": 1, "cluster": 1, "probe/": 1, "servers": 1, "wal/": 1}
with ThreadPoolExecutor(len(CASES)) as pool:  # they mostly wait
    for name, result in zip(CASES, pool.map(start, CASES, CASES.values()), strict=True):
        tap.equal(result, (b"v", True), "the cluster starts although writes to %s are throttled" % name)
tap.done()
