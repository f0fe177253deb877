#!/usr/bin/env python3
"""806_compaction.t - a compaction makes room on every server, before any of them raises NOSPACE.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import Scripts, failure
from clustertest import Cluster, retry, wait_for
from diskfault import Disk
from etcdclient import api
from storetest import metric, until

MB = 1000000
tap = t4test.Tap()


def fill(server, megabytes):
    """Overwrites one key, and returns the revision."""
    return [retry(server.client.put, b"k", os.urandom(MB)) for _ in range(megabytes)][-1].header.revision


def is_empty(server):
    return server.client.status().dbSizeInUse < 3 * MB


def alarms(server):
    return list(server.client.call("Maintenance/Alarm", api.AlarmRequest()).alarms)


def followers():
    with Cluster() as cluster:
        leader, = cluster.start(1)
        follower = cluster.add("--replica")
        disk = Disk(follower)
        follower.start()
        cluster.settle(syncing=0)
        leader.client.compact(fill(leader, 6))
        retry(follower.client.range, b"k")
        tap.ok(until(lambda: is_empty(leader) and is_empty(follower), 30),
               "a plain compaction frees space on the leader and on a follower")

        disk.says("engine")
        request = api.CompactionRequest(revision=fill(leader, 6), physical=True)
        compaction = follower.client.begin("KV/Compact", request)
        wait_for("the leader's compaction", lambda: is_empty(leader))
        for _ in range(3):
            retry(follower.client.put, b"later")
        tap.ok(not compaction.done(), "a physical compaction waits for the follower that was asked")
        disk.good()
        tap.ok(compaction.result().header.revision and is_empty(follower), "the space is free when it responds")


def quota():
    with t4test.T4(["--quota-backend-bytes=%d" % (6.5 * MB)]) as server:
        disk = Disk(server)
        server.start()
        server.client = c = Scripts(server.address)
        c.load("m", "function put(value) kv.put('k', value) end")
        writes = {"put": lambda: c.begin("KV/Put", api.PutRequest(key=b"k", value=b"x" * MB)),
                  "call": lambda: c.start("m.put", "x" * MB)}
        for name, begin in writes.items():
            c.compact(fill(server, 1), physical=True)
            disk.says("engine")
            c.compact(fill(server, 5))
            write = begin()
            wait_for("the write", lambda write=write: write.done() or metric(server, "etcd_server_proposals_pending"))
            tap.equal(failure(c.delete, b"other"), "OK", "other requests go on while a %s waits" % name)
            disk.good()
            tap.equal((write.exception(), alarms(server)), (None, []), "it gets the room that a compaction has made")
        c.compact(c.revision())
        errors = [failure(c.put, b"large/%d" % i, os.urandom(MB)) for i in range(8)]
        tap.ok("space exceeded" in errors[-1] and alarms(server), "without room, the alarm is still raised", errors)
        c.close()


followers()
quota()
tap.done()
