#!/usr/bin/env python3
"""801_new_leader.t - a new leader acts on no entry of its log until its members confirm it.

The election timeout is a minute, so the lead moves only when the test moves it.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import re
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import storetest
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api

tap = t4test.Tap()


@contextlib.contextmanager
def unconfirmed_term(leader, member):
    """After a crash, the leader knows only that the entries in the store are committed."""
    with member.frozen():
        leader.kill()
        last = max(map(int, re.findall(r"put wal/(\d+) OK", " ".join(leader.store.requests()))))
        leader.store.control("hold put wal/%020d" % (last + 2))  # the slot after its fence
        leader.start(wait=False)
        yield
    leader.store.control()


def compaction(cluster):
    leader, b, c = cluster.settle()
    leader.client.call("KV/Put", api.PutRequest(key=b"k"), metadata=[("t4-durability", "object")])
    revision = leader.client.put(b"k").header.revision
    leader.client.call("KV/Compact", api.CompactionRequest(revision=revision))
    terms = leader.log().count(" INFO leading ")
    with unconfirmed_term(leader, c):
        wait_for("the term", lambda: leader.log().count(" INFO leading ") > terms)
        tap.equal(retry(leader.client.range, b"k", serializable=True).count, 1,
                  "an unconfirmed compaction does not block serializable reads")
        ends = leader.log().count("no longer leading")
        b.kill()
        b.options.append("--take-over-now")
        b.start(wait=False)
        b.options.pop()
        wait_for("the next term", lambda: leader.log().count("no longer leading") > ends)
    cluster.settle()
    tap.ok("compacted" in authtest.outcome(leader.client, "KV/Range", key=b"k", revision=revision - 1),
           "the leader survives losing that term, and compacts as a follower")


def leases(cluster):
    leader, b, _ = cluster.settle()
    lease = leader.client.lease_grant(600).ID
    wait_for("the lease to age", lambda: b.client.time_to_live(lease).TTL < 599)
    stream, renewed = b.client.keep_alive(), time.monotonic()
    stream.ask(lease)
    stream.cancel()
    leader.client.call("Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=b.id()))
    tap.ok(b.client.time_to_live(lease).TTL >= int(600 - (time.monotonic() - renewed)),
           "a new leader honors a keepalive that is not in the log")


def users(cluster):
    leader, b, c = cluster.settle()
    root = authtest.enable(b)
    root.call("KV/Put", api.PutRequest(key=b"k"), metadata=[("t4-durability", "object")])
    authtest.add_user(root, "ann", ("READWRITE", b"ann"))
    ann = authtest.log_in(b, "ann")
    term = root.status().raftTerm
    with unconfirmed_term(leader, c):
        wait_for("the term", lambda: root.status().raftTerm > term and b.is_ready())
        forwarded = storetest.metric(b, "t4_forwarded_requests_total")
        put = ann.begin("KV/Put", api.PutRequest(key=b"ann"), timeout=120)
        wait_for("the put", lambda: storetest.metric(b, "t4_forwarded_requests_total") > forwarded)
        leader.wait_idle()
    tap.equal(put.exception(), None, "a new leader does not refuse a user that it has not applied yet")
    wait_for("the leader", leader.is_ready)
    retry(authtest.log_in, leader, "ann")
    with c.frozen(), cluster.store_outage():
        login = leader.client.begin("Auth/Authenticate", api.AuthenticateRequest(name="bob"), timeout=0.5)
        tap.ok(login.exception().code().name != "INVALID_ARGUMENT",
               "a leader that may be deposed does not judge a login")


with Cluster("--election-timeout=60000", "--upload-max-age=1h", "--bcrypt-cost=4") as three:
    three.start(3)
    for part in (compaction, leases, users):
        part(three)
tap.done()
