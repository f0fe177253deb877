#!/usr/bin/env python3
"""814_dead_process.t - nobody waits out a timeout for a server whose process has died.

The election timeout is a minute. The simulators give false evidence, and cut single links.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, wait_for
from etcdclient import api
from fleettest import FleetCluster
from hostedtest import Hosted

PATIENT = "--election-timeout=60000"
BEFORE_ANY_TIMEOUT = 28  # seconds; a leader drops a silent member after 30

tap = t4test.Tap()


def put(client):
    return wait_for("a write", lambda: client.call("KV/Put", api.PutRequest(key=b"after"), timeout=2), BEFORE_ANY_TIMEOUT)


def crashes(cluster, elections):
    cluster.start(3)
    if elections == "majority":
        wait_for("three voters", lambda: cluster.settle()[0].status().get("voters") == 3)
    leader, b, c = cluster.settle()
    before = b.client.put(b"before").header
    leader.kill()
    term = put(b.client).header.raft_term
    tap.ok(term > before.raft_term and put(c.client), elections + ": the followers of a killed leader elect the next one")
    tap.equal(c.client.range(b"before").kvs[0].mod_revision, before.revision, "it has the last write")
    leader.start(wait=False)
    leader, b, c = cluster.settle()
    b.kill()
    tap.equal(put(c.client).header.raft_term, term, "a killed follower holds up no write, and causes no election")


def fleet(cluster):
    for _ in range(3):
        cluster.add().start(wait=False)
    wait_for("the catalog", lambda: all(server.is_ready() for server in cluster.servers))
    cluster.servers[0].create("blue", no_auth=True)
    blue = Hosted(cluster, "blue", "t4-database")
    blue.on(cluster.servers[0]).put(b"before")
    blue.settle()
    leader = blue.leader()
    leader.kill()
    tap.ok(all(put(blue.on(server)) for server in cluster.running()), "a database of a fleet fails over in the same way")


for kind in "lock", "majority":
    with Cluster(PATIENT, "--elections=" + kind) as three:
        crashes(three, kind)
with FleetCluster(PATIENT) as three:
    fleet(three)
tap.done()
