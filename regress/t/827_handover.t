#!/usr/bin/env python3
"""827_handover.t - what writes wait for during a planned change of leader.

The election timeout is a minute, so no timer moves a handover on.

SPDX-License-Identifier: Apache-2.0
"""

import os
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import reseedtest
import t4test
from clustertest import Cluster, wait_for
from etcdclient import api

NO_FENCE = "hold put manifest/"
tap = t4test.Tap()


def move(leader, successor):
    return leader.client.begin("Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=successor.id()), timeout=120)


def put_durably(server):
    return server.client.begin("KV/Put", api.PutRequest(key=b"durable"), metadata=[("t4-durability", "object")],
                               timeout=120)


def term_of_put(server):
    return server.client.put(b"k").header.raft_term


def one_request(cluster):
    a, b, c = cluster.settle()
    term, reads = term_of_put(c), len(b.store.requests())
    b.store.control("hold get leader-lock", NO_FENCE)
    moving = move(a, b)
    wait_for("the successor's read", lambda: "holding a request for leader-lock" in b.log())
    tap.equal(term_of_put(c), term, "writes go on while the successor reads the lock")
    b.store.control(NO_FENCE)
    moving.result()
    durable = put_durably(b)
    tap.equal(term_of_put(c), term + 1, "they resume before it has fenced the chain")
    tap.equal([line.split()[0] for line in b.store.requests()[reads:] if " leader-lock OK" in line][:2], ["get", "put"],
              "it has read the lock only once before its swap")
    tap.ok(not durable.done(), "a write that needs the store waits for the fence")
    b.store.control()
    durable.result()


def store_is_lost(cluster):
    a, b, c = cluster.settle()
    put_durably(a).result()
    b.store.control(NO_FENCE)
    move(a, b).result()
    wait_for("the successor's fence", lambda: "holding a request for manifest/" in b.log())
    tap.ok(b.status()["durable_revision"] > 1, "a successor knows what the store has before its fence")
    revision = c.client.put(b"unfenced").header.revision
    reseedtest.wipe(cluster.store.plain_url.removeprefix("file://"))
    b.store.control()
    reseedtest.reseed(reseedtest.endpoints([a, b, c]))
    tap.equal(put_durably(c).result().header.revision, revision + 1, "a successor without a fence can re-seed a lost store")
    tap.ok("DIVERGED" not in b.log(), "and does not take its own newer writes there for another history")


def stop(cluster):
    a, b, c = cluster.settle()
    for server in (b, c):
        server.store.control(NO_FENCE)
    a.process.send_signal(signal.SIGTERM)
    wait_for("a successor", lambda: b.leads() or c.leads())
    leader, other = (b, c) if b.leads() else (c, b)
    revision = other.client.put(b"last").header.revision
    leader.kill()
    for server in (b, c):
        server.store.control()
    leader.start(wait=False)
    tap.equal(wait_for("a leader", lambda: other.client.range(b"last")).kvs[0].mod_revision, revision,
              "a stop hands over in the same way, and a crash before the fence loses nothing")


def majority(cluster):
    wait_for("three voters", lambda: cluster.settle()[0].status().get("voters") == 3)
    a, b, c = cluster.settle()
    term = term_of_put(c)
    with cluster.store_outage():
        move(a, b).result()
        tap.equal(term_of_put(c), term + 1, "voters need one election, and no request to the store")


for elections, parts in (("lock", (one_request, stop)), ("lock", (store_is_lost,)), ("majority", (majority,))):
    with Cluster("--election-timeout=60000", "--log-level=debug", "--elections=" + elections) as three:
        three.start(3)
        for part in parts:
            part(three)
tap.done()
