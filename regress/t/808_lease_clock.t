#!/usr/bin/env python3
"""808_lease_clock.t - a lease loses time only while a leader works, and gains no other time.

The checks compare a lease's remaining time with the time that has passed here.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import Scripts
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from resttest import Rest

TTL = 200
OUTAGE = 3  # seconds; more than a remaining time is rounded by
tap = t4test.Tap()


def left(server, lease):
    return retry(server.client.time_to_live, lease).TTL


def lead(cluster, server):
    while (leader := cluster.settle()[0]) is not server:
        retry(leader.client.call, "Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=server.id()))


def outlives_outage(server, lease, granted, name):
    tap.ok(TTL - left(server, lease) <= time.monotonic() - granted - OUTAGE + 1.5, name)


def old_outage():
    with Cluster() as cluster:
        a, b = cluster.start(2)
        granted, old = time.monotonic(), a.client.lease_grant(TTL).ID
        with b.frozen(), cluster.store_outage([a]):
            wait_for("the outage", lambda: not a.is_ready())
            time.sleep(OUTAGE)
        cluster.settle()
        outlives_outage(a, old, granted, "an outage does not count against a lease")
        with b.frozen(), cluster.store_outage([a]):
            wait_for("the outage", lambda: not a.is_ready())
            time.sleep(OUTAGE)
        lead(cluster, b)
        lease = retry(b.client.lease_grant, TTL).ID
        lead(cluster, a)
        tap.ok(0 < left(a, lease) <= TTL, "a leader adds no earlier outage to the leases that it takes over")


def slow_bucket():
    with Cluster() as cluster:
        server, = cluster.start(1)
        lease = server.client.lease_grant(TTL).ID
        server.store.control("latency 500")
        began = time.monotonic()
        for _ in range(10):
            retry(server.client.range, b"k")
        passed = time.monotonic() - began
        server.store.control()
        tap.ok(TTL - left(server, lease) > passed / 2, "slow reads do not stop the clock")

        def renew_slowly():
            """The second response, if the first was in time and the second request followed at once."""
            server.store.control()
            short, stream = server.client.lease_grant(2).ID, server.client.keep_alive()
            server.store.control("latency 2200")
            if stream.ask(short).TTL == 0:
                return None
            answered = time.monotonic()
            server.store.control()
            stream.send(api.LeaseKeepAliveRequest(ID=short))
            return time.monotonic() - answered < 0.5 and [stream.next().TTL, short]

        ttl, short = wait_for("a slow keepalive", renew_slowly)
        tap.equal(ttl, 2, "a lease's time starts at the response, even if its keepalive took longer than the TTL")
        tap.ok(wait_for("the expiry", lambda: left(server, short) == -1), "it then expires")


def single_server():
    with Cluster("--leadership-lease=500ms") as cluster:
        server = cluster.add()
        server.peer = None
        server.start()
        scripts = Scripts(server.address)
        scripts.load("m", "function grant(ttl) return lease.grant(ttl) end\n"
                          "function left(id) return (lease.ttl(id)) end")
        granted, old = time.monotonic(), server.client.lease_grant(TTL).ID
        with cluster.store_outage():
            wait_for("the outage", lambda: server.client.begin(
                "KV/Range", api.RangeRequest(key=b"k"), timeout=0.5).exception())
            time.sleep(OUTAGE)
            during = server.client.begin("Lease/LeaseGrant", api.LeaseGrantRequest(TTL=TTL))
            wait_for("the grant", lambda: "\nt4_leases 2\n" in server.page("/metrics")[1])
        retry(server.client.range, b"k")
        new = {"Lua": int(scripts.run("m.grant", TTL)), "gRPC, during the outage": during.result().ID,
               "REST": int(Rest(server).post("/leases", {"ttl": TTL})["id"], 16)}
        for how, lease in new.items():
            tap.ok(0 < left(server, lease) <= TTL, "single server: a lease gains no time from before its grant: " + how)
        outlives_outage(server, old, granted, "single server: an outage does not count against a lease")
        tap.ok(scripts.run("m.left", str(old)) >= left(server, old), "Lua reads the same clock")
        scripts.close()


old_outage()
slow_bucket()
single_server()
tap.done()
