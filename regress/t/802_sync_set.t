#!/usr/bin/env python3
"""802_sync_set.t - which servers sync a write: five servers, replicas, wait modes and a full disk.

The election timeout is a minute, so the lead moves only when the test moves it.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk
from etcdclient import api

tap = t4test.Tap()
PATIENT = "--election-timeout=60000"


def everywhere(servers, key):
    return all(retry(server.client.range, key).count == 1 for server in servers)


def five_servers(cluster):
    first = cluster.add().start()
    for _ in range(2):
        cluster.add().start(wait=False)
    cluster.settle(3)
    spare, replica = cluster.add("--follower-wait-mode=all").start(), cluster.add("--replica").start()
    with spare.frozen(), replica.frozen(), cluster.store_outage():
        first.client.put(b"quorum")
    tap.ok(everywhere(cluster.settle(3), b"quorum"), "quorum: three of five servers commit a write")

    wait_for("the handover", lambda: "transferred" in first.etcdctl("move-leader", "%x" % spare.id()))
    tap.ok(cluster.settle(4)[0] is spare, "a server outside the set can be given the lead")
    last = cluster.add().start()
    cluster.settle(5)
    with replica.frozen(), cluster.store_outage():
        spare.client.put(b"all")
        t4test.kill_together(cluster.servers)
    replica.options.append("--take-over-now")
    replica.start(wait=False)
    last.options += ["--take-over-now", "--election-timeout=1000", "--member-wait=1s"]
    pki.t4("recover", "--alone", "--take-over-now", *cluster.store.options())
    last.start(wait=False)
    tap.ok(everywhere([last, replica], b"all"), "all: the fifth server alone has every write")
    tap.ok(cluster.settle(0)[0] is last, "a replica neither leads nor joins the set")


def rewrite(leader, times, size):
    """Makes the log grow, but not the engine. Returns the last revision."""
    for _ in range(times):
        revision = leader.client.call("KV/Put", api.PutRequest(key=b"k", value=bytes(size)),
                                      timeout=120).header.revision
        leader.client.call("KV/Compact", api.CompactionRequest(revision=revision), timeout=120)
    return revision


def full_follower(cluster):
    """Without a checkpoint no server can drop its log, so the smallest disk fills up."""
    leader, _ = cluster.start(2)
    small = cluster.add()
    Disk(small).says("size %d" % (8 << 20))
    small.start()
    cluster.settle()
    leader.store.control("hold put manifest/")
    revision = rewrite(leader, 100, 100000)
    tap.equal(leader.status()["sync_members"], 2, "a follower with a full disk leaves the set")
    leader.store.control()
    cluster.settle()
    tap.equal(small.client.range(b"k").kvs[0].mod_revision, revision,
              "it drops its log after the next checkpoint, and returns by itself")

    # Each value takes a segment of its own, so one message needs more room than the disk has.
    small.stop()
    revision = rewrite(leader, 40, 140000)
    small.start(wait=False)
    cluster.settle()
    tap.equal(small.client.range(b"k").kvs[0].mod_revision, revision,
              "it catches up on more log than its disk holds")


with Cluster(PATIENT, "--upload-max-age=1h") as five:
    five_servers(five)
with Cluster(PATIENT, "--checkpoint-interval=500ms", "--upload-max-age=200ms") as three:
    full_follower(three)
tap.done()
