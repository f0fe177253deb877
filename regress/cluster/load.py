#!/usr/bin/env python3
"""load.py - a cluster with default timeouts, under loads that are too heavy for CI.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import json
import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import NO_LEADER, Cluster, retry, wait_for
from etcdclient import api

tap = t4test.Tap()
GO_CLIENT = os.path.join(t4test.BUILD_DIR, "regress", "cluster-client")


def rolling_restarts(cluster):
    endpoints = ",".join(server.address for server in cluster.servers)
    with subprocess.Popen([GO_CLIENT, endpoints, "3"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          text=True, bufsize=1) as clients:
        clients.stdout.readline()
        for server in cluster.servers * 4:
            assert server.stop() == 0
            wait_for("/readyz", server.start(wait=False).is_ready)
        cluster.settle()[0].client.put(b"seen/end")
        clients.stdin.write("seen/end\n")
        report = json.loads(clients.stdout.readline())
    tap.ok(not any(report.values()), "Go clients with three endpoints see no error in 12 restarts", report)


def large_entries(cluster):
    leader, b, c = cluster.settle()
    for i in range(480):
        b.client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=b"big/%0110d%02d" % (i, k)))
                              for k in range(100)])
    tap.equal((leader.client.delete(b"big/", b"big0").deleted, c.client.prefix(b"big/").count), (48000, 0),
              "a delete of 48,000 keys reaches the followers")
    value = os.urandom(60 << 20)
    retry(b.client.put, b"large", value)
    tap.ok(retry(c.client.range, b"large").kvs[0].value == value, "so does a value of 60 MiB")


def flood(cluster):
    leader, b, _ = cluster.settle()
    with cluster.store_outage():
        leader.kill()
        wait_for("the loss of the leader", lambda: not b.is_ready())
        puts = [b.client.begin("KV/Put", api.PutRequest(key=b"flood", value=bytes(1 << 20))) for _ in range(300)]
        errors = collections.Counter(put.exception().details() for put in puts)
    tap.ok(NO_LEADER in errors and any("too much uncommitted" in text for text in errors),
           "a server without a leader holds a limited backlog", errors)
    tap.equal(cluster.settle()[0].client.range(b"flood").count, 0, "none of these writes is applied later")
    tap.ok(b.client.put(b"k"), "the backlog is free again")


subprocess.run(["../go", "build", "-o", GO_CLIENT, "./restart"],
               cwd=os.path.join(t4test.SRC_DIR, "regress", "etcd"), check=True)
with Cluster("--max-request-bytes=64MiB", "--segment-size=16MiB", "--plugin-option=fault.latency=28") as three:
    three.start(3)
    for part in (rolling_restarts, large_entries, flood):
        part(three)
tap.done()
