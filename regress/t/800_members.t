#!/usr/bin/env python3
"""800_members.t - a database grows into a cluster, loses all its members, and shrinks again.

The election timeout is a minute, so the lead moves only when the test moves it.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api

tap = t4test.Tap()
T4 = t4test.T4.binary


def t4(*words):
    return subprocess.run([T4, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, check=False).stdout


def keys(server, **options):
    return {kv.key for kv in retry(server.client.range, b"\0", b"\0", **options).kvs}


def start(server, *options, clustered=True):
    """Starts a server with options that apply to this start only."""
    usual, peer = server.options, server.peer
    server.options, server.peer = [*usual, *options], peer if clustered else None
    server.start(wait=False)
    server.options, server.peer = usual, peer


def lock(cluster):
    return t4("status", "--object-store=" + cluster.store.plain_url)


def grow(cluster, a, b, c):
    start(a, "--wal-sync-upload=false", clustered=False)
    retry(a.client.put, b"single")
    a.kill()
    for server in (b, a, c):
        start(server)
    cluster.settle()
    tap.equal(keys(b), {b"single"}, "a write that only a single server's disk had reaches the cluster")
    tap.ok("enough servers have the write" in lock(cluster), "t4 status shows the rule")


def uncommitted_tail(cluster):
    old, b, c = cluster.settle()
    watch = old.client.watch_stream()
    watch.created(b"tail/", b"tail0")
    b.stop()
    c.stop()
    cluster.settle()
    old.store.control("outage")
    entries = storetest.metric(old, "t4_wal_entries_total")
    lost = [old.client.begin("KV/Put", api.PutRequest(key=b"tail/lost"), timeout=300),
            old.client.begin("Script/Load", api.LoadRequest(sources=[b"#!t4 lua name=lost"]), timeout=300),
            old.client.begin("Lease/LeaseGrant", api.LeaseGrantRequest(ID=7, TTL=600), timeout=300)]
    wait_for("the entries", lambda: storetest.metric(old, "t4_wal_entries_total") >= entries + len(lost))
    with old.frozen():
        start(b, "--take-over-now", "--election-timeout=1000")
        retry(b.client.put, b"tail/kept")
        b.stop()
    start(b)
    start(c)
    old.store.control()
    tap.ok(all(call.exception() for call in lost), "a deposed leader fails its uncommitted requests")
    leader = cluster.settle()[0]
    tap.equal(keys(old), {b"single", b"tail/kept"}, "it replaces their entries, without a restart")
    tap.equal([e.kv.key for _, e in watch.events(1)], [b"tail/kept"], "its watch sees only the committed one")
    watch.cancel()
    leader.client.call("Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=old.id()))
    tap.equal(retry(old.client.time_to_live, 7).TTL, -1, "leading again, it has forgotten the lease")
    tap.equal(list(retry(old.client.call, "Script/List", api.ModuleRequest()).modules), [], "and the module")
    old.kill()
    start(old)
    cluster.settle()
    tap.equal(keys(old), {b"single", b"tail/kept"}, "the truncated log survives a crash")


def unconfirmed(cluster):
    leader, b, _ = cluster.settle()
    with b.frozen(), cluster.store_outage():
        calls = [leader.client.begin("KV/Range", api.RangeRequest(key=b"x"), timeout=0.5),
                 leader.client.begin("KV/DeleteRange", api.DeleteRangeRequest(key=b"x"), timeout=0.5)]
        tap.ok(all(call.exception() for call in calls),
               "a read and an empty delete wait until all members confirm the leader")


def restore(cluster):
    leader, b, c = cluster.settle()
    before = keys(leader)
    revision = leader.client.put(b"mistake").header.revision
    c.stop()
    said = t4("restore", "--endpoints=" + leader.address, "--to-revision=%d" % (revision - 1), "--in-place",
              "--command-timeout=120s")
    retry(b.client.put, b"after")
    start(c)
    tap.ok(all(keys(s) == before | {b"after"} for s in cluster.settle()),
           "a restore in place reaches every server, including a stopped one", said)


def lose_all(cluster, a, b, c):
    store = "--object-store=" + cluster.store.plain_url
    a.client.call("KV/Put", api.PutRequest(key=b"stored"), metadata=[("t4-durability", "object")])
    kept = keys(a)
    revision = c.client.put(b"lost").header.revision
    c.client.call("Maintenance/Defragment", api.DefragmentRequest())  # now its engine has the write
    t4test.kill_together(cluster.servers)
    shutil.rmtree(a.data_dir)
    shutil.rmtree(b.data_dir)

    start(a, "--take-over-now", clustered=False)
    tap.ok(a.wait() == 1 and "belongs to a cluster" in a.log(), "a single server refuses a lock with members")
    start(a, "--take-over-now", "--election-timeout=1000")
    wait_for("the advice", lambda: "start one of them; if their disks are lost, keep all" in a.log())
    said = t4("recover", store)
    tap.ok("after revision %d " % (revision - 1) in said and not a.leads(),
           "an empty server waits, and t4 recover says what would be lost", said)
    said = t4("recover", store, "--accept-loss", "--take-over-now")
    tap.ok(retry(a.client.put, b"stored").header.revision > revision + 2**36 and keys(a) == kept,
           "with --accept-loss it continues above every lost revision", said)
    start(c)
    tap.equal(keys(c), kept, "a former member does not mix the two histories")
    saved, = glob.glob(c.data_dir + "/replaced-*")
    tap.ok("lost" in t4("inspect", "list", "--data-dir=" + saved), "and keeps the lost write in a folder")


def shrink(cluster, a, c):
    retry(c.client.put, b"last")
    expected = keys(a)
    c.stop()
    a.stop()
    start(c, clustered=False)
    tap.equal(keys(c), expected, "after a clean stop, a follower's directory runs as a single server")
    c.stop()

    for server in (a, c):
        start(server, "--follower-wait-mode=none")
    revision = cluster.settle(0)[1].client.put(b"none").header.revision
    tap.ok(str(revision) in lock(cluster), "with --follower-wait-mode=none, the store has each write")


with Cluster("--election-timeout=60000", "--upload-max-age=1h") as three:
    first, second, third = three.add(), three.add(), three.add()
    grow(three, first, second, third)
    uncommitted_tail(three)
    unconfirmed(three)
    restore(three)
    lose_all(three, first, second, third)
    shrink(three, first, third)
tap.done()
