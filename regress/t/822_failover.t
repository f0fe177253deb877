#!/usr/bin/env python3
"""822_failover.t - a cluster survives frozen and killed servers, lost disks and store outages.

A loaded machine may cause extra elections, so requests are retried, and no check depends on
which server leads. regress/simulation and regress/soak have the longer tests.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import os
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from clustertest import NO_LEADER, Cluster, retry, wait_for
from etcdclient import Closed, api

tap = t4test.Tap()
acknowledged, serial = {}, itertools.count()


def write(server):
    key = b"k/%d" % next(serial)
    acknowledged[key] = retry(server.client.put, key).header.revision


def has_all(server):
    found = {kv.key: kv.mod_revision for kv in retry(server.client.prefix, b"k/").kvs}
    return all(found.get(key, 0) >= revision for key, revision in acknowledged.items())


def frozen_leader(cluster):
    leader, b, c = cluster.settle()
    watch = c.client.watch_stream()
    watch.created(b"k/", b"k0")
    write(b)
    with leader.frozen():
        error = b.client.begin("KV/Put", api.PutRequest(key=b"once"), timeout=120).exception()
        write(b)
        late = leader.client.begin("KV/Range", api.RangeRequest(key=b"k/1"))
    tap.ok(late.exception() is not None or late.result().count == 1,
           "a thawed leader does not answer from its old state")
    cluster.settle()
    write(leader)
    tap.ok(has_all(leader), "it serves again, and only one server claims to lead")
    versions = [kv.version for kv in retry(c.client.range, b"once").kvs]
    tap.equal((error and error.details(), versions), (None, [1]) if versions else (NO_LEADER, []),
              "a write in flight is applied at most once, and gets its true answer")
    seen = set()
    tap.ok(wait_for("the events", lambda: seen.update(e.kv.key for _, e in watch.events(1)) or
                    seen == set(acknowledged)), "a follower's watch continues across the election")
    watch.cancel()


def kill_followers(cluster):
    """Tries again if an election has just removed the survivor from the sync set."""
    while True:
        last, b, c = cluster.settle()
        b.kill()
        c.kill()
        with open(os.path.join(cluster.store.path, "leader-lock"), "rb") as lock:
            if last.address.encode() in lock.read():
                return last, b, c
        b.start(wait=False)
        c.start(wait=False)


def put_waits(cluster, server):
    """Returns whether a put outlasted an outage and then succeeded. An election may end it earlier."""
    with cluster.store_outage():
        put = server.client.begin("KV/Put", api.PutRequest(key=b"waits"), timeout=120)
        wait_for("a reason", lambda: server.page("/readyz")[1] != "ok\n")
        waiting = not put.done()
        assert waiting or put.exception(), "a put was acknowledged with no store and no follower"
    succeeded = put.exception() is None
    wait_for("the recovery", lambda: server.page("/readyz")[1] == "ok\n")
    return waiting and succeeded


def store_outage(cluster):
    last, b, c = kill_followers(cluster)
    write(last)
    tap.ok(has_all(last), "one server of three continues through the store")
    tap.ok(any(put_waits(cluster, last) for _ in range(5)), "without the store too, writes wait and /readyz says so")
    write(last)
    tap.ok(has_all(last), "it recovers by itself when the store returns")

    shutil.rmtree(b.data_dir)
    shutil.rmtree(c.data_dir)
    c.peer = c.peer.replace("127.0.0.1", "localhost")
    b.start(wait=False)
    c.start(wait=False)
    cluster.settle()
    tap.ok(has_all(b) and has_all(c), "servers with empty disks catch up")
    tap.ok(wait_for("the list", lambda: {m.ID for m in last.client.member_list().members} ==
                    {s.id() for s in cluster.servers}), "they replace their old entries in the list")


def successor_without_store(cluster):
    """The leader's first choice is unknown, so each follower loses the store once."""
    first = cluster.settle()[0]
    for without in (server for server in cluster.servers if server is not first):
        wait_for("the lead", lambda: first.leads() or "transferred" in
                 cluster.settle()[0].etcdctl("move-leader", "%x" % first.id()))
        cluster.settle()
        with cluster.store_outage([without]):
            tap.ok(first.stop(60) == 0 and "could not leave" not in first.log(),
                   "a stopping leader finds the follower that reaches the store", first.log_tail())
        first.start(wait=False)
        cluster.settle()


def leader_without_store(cluster):
    leader, b, _ = cluster.settle()
    with cluster.store_outage([leader]):
        put = leader.client.begin("KV/Put", api.PutRequest(key=b"not uploaded"), timeout=120,
                                  metadata=[("t4-durability", "object")])
        wait_for("the commit", lambda: put.done() or retry(b.client.range, b"not uploaded").count)
        tap.ok(leader.stop(60) == 0 and "could not leave" not in leader.log(),
               "a stopping leader hands over, although a request waits for its upload", leader.log_tail())
    leader.start(wait=False)


def no_leader(cluster):
    leader, b, c = cluster.settle()
    watch = c.client.watch_stream(metadata=[("hasleader", "true")])
    watch.create(b"nothing")
    with cluster.store_outage():
        leader.kill()
        b.kill()
        try:
            while watch.next(120) is not None:
                pass
            ended = None
        except Closed as closed:
            ended = closed.error.details()
        tap.equal(ended, NO_LEADER, "without a leader, a watch that requires one ends")
        tap.ok(not c.is_ready() and storetest.metric(c, "etcd_server_has_leader") == 0,
               "the server reports that it is not ready")
        tap.ok(c.client.prefix(b"k/", serializable=True).count, "it still answers serializable reads")
        for words in ["snapshot", "save"], ["export"]:
            refused, rescued = (subprocess.run([c.binary, *words, c.directory + "/copy", "--endpoints=" + c.address, flag],
                                               capture_output=True, text=True, check=False)
                                for flag in ("--command-timeout=200ms", "--consistency=s"))
            tap.ok(refused.returncode == 1 and "--consistency=s" in refused.stderr and rescued.returncode == 0,
                   "t4 %s takes its old state only on request" % " ".join(words), refused.stderr + rescued.stderr)
        c.kill()
    for server in cluster.servers:
        server.start(wait=False)
    tap.ok(all(map(has_all, cluster.settle())), "no write is lost when all servers are killed")


with Cluster() as three:
    three.start(3)
    frozen_leader(three)
    successor_without_store(three)
    leader_without_store(three)
    store_outage(three)
    no_leader(three)
acknowledged.clear()
with Cluster() as two:
    first, second = two.start(2)
    write(first)
    first.kill()
    write(second)
    tap.ok(has_all(second), "one server of two takes over after a crash")
tap.done()
