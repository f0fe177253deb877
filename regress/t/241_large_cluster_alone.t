#!/usr/bin/env python3
"""241_large_cluster_alone.t - the leader stays through a delete or a lease with more than 64 MiB of keys.

It runs alone, because a leader that other programs starve of CPU time hands over, as it should.
A bulk load can have the same effect, so the other servers join after it.
With T4_EXHAUSTIVE=1, it uses two million keys of 100 bytes, both kinds of elections, and an undo.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from largetest import count, delete, remove_at_once, revoke, upload

TAP = t4test.Tap()


def three_servers(elections, how):
    with Cluster("--elections=" + elections) as cluster:
        first = cluster.add().start()

        def grow():
            followers = [server.client for server in cluster.start(2)[1:]]
            assert all(wait_for("all keys", lambda client=client: count(client), 900) for client in followers)
            return followers

        undo = remove_at_once(TAP, elections, first.client, how, grow)
        upload(first.client)
        fourth = cluster.add().start()
        TAP.ok(count(fourth.client) == 0 and retry(fourth.client.range, b"uploaded").kvs, "a server with an empty disk joins")
        undo(fourth)


for case in [("lock", delete), ("majority", revoke)] if t4test.EXHAUSTIVE else [("lock", revoke)]:
    three_servers(*case)
TAP.done()
