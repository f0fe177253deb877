#!/usr/bin/env python3
"""trickle.t - what a quiet server does late to save CPU time still gets done.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import http2
import t4test
from clustertest import Cluster, wait_for
from hostedtest import Hosted, t4

TAP = t4test.Tap()


def checks(server):
    return int(re.search(r"\nt4_checks_total (\d+)", server.page("/db/quiet/metrics")[1])[1])


with Cluster("--peer-check-interval=720h", "--grpc-keepalive-interval=25s") as CLUSTER:
    SERVERS = CLUSTER.start(3)
    SILENT = http2.Connection(SERVERS[0].port)
    assert t4(SERVERS[0], "branch", "fork", "quiet").returncode == 0
    QUIET = Hosted(CLUSTER, "quiet")
    LEADER = QUIET.settle()
    CLIENT = QUIET.on(LEADER)
    for ROUND in range(4):  # the first ones may meet the checks of a new leader
        BEFORE = checks(LEADER)
        CLIENT.put(b"k", b"%d" % ROUND)
        wait_for("a comparison", lambda before=BEFORE: checks(LEADER) > before, 60)
    TAP.ok(True, "each lone write is compared with the followers")
    CLIENT.put(b"leased", b"", lease=CLIENT.lease_grant(2).ID)
    TAP.ok(wait_for("the expiry", lambda: not CLIENT.range(b"leased").kvs, 30), "a lease expires")
    TAP.ok(SILENT.wait(http2.PING, 90) is not None, "a connection without a timer in the near future gets its ping")
TAP.done()
