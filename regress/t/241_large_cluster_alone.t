#!/usr/bin/env python3
"""241_large_cluster_alone.t - the leader stays through a delete or a lease with more than 64 MiB of keys.

It runs alone, because a leader that other programs starve of CPU time hands over, as it should.
With T4_EXHAUSTIVE=1, it uses two million keys of 100 bytes, and both kinds of elections.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry
from largetest import count, delete, expire, remove_at_once, revoke, upload

TAP = t4test.Tap()

for elections in sys.argv[1:] or (["lock", "majority"] if t4test.EXHAUSTIVE else ["lock"]):
    with Cluster("--elections=" + elections) as cluster:
        leader, second, third = cluster.start(3)
        for how in (delete, expire) if t4test.EXHAUSTIVE else (revoke,):
            remove_at_once(TAP, elections, leader.client, third.client, how, second.client)
        upload(second.client)
        fourth = cluster.add().start()
        TAP.ok(count(fourth.client) == 0 and retry(fourth.client.range, b"uploaded").kvs, "a server with an empty disk joins")
TAP.done()
