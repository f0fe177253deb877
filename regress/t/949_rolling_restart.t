#!/usr/bin/env python3
"""949_rolling_restart.t - a cluster's first start and a rolling restart raise no false alarm.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import quiettest
import t4test
from clustertest import Cluster, retry, wait_for
from fleettest import PATIENT, FleetCluster
from hostedtest import Hosted
from resttest import Rest
from sitetest import t4

tap = t4test.Tap()
CASES = {"elections by the lock": (Cluster, "lock"), "by a majority": (Cluster, "majority"), "a fleet": (FleetCluster, "lock")}
ABSENT = "cannot connect to a peer"
LEADERLESS = "The database blue has no leader"


def doctor(cluster):
    """The guides say to wait for /readyz."""
    wait_for("/readyz", lambda: all(server.is_ready() for server in cluster.servers))
    quiettest.await_connections(cluster.servers, lambda server: Rest(server).get("/members")["items"])
    endpoints = ",".join(server.address for server in cluster.servers)
    return quiettest.findings(t4("doctor", "--json", "--endpoints=" + endpoints, *PATIENT).stdout, *quiettest.OPEN_FLEET)


def write(cluster):
    for server in cluster.running():
        if isinstance(cluster, FleetCluster):
            wait_for("a tenant's write", lambda server=server: server.rest("blue").put("/keys/k", b"v").status < 300)
        else:
            retry(server.client.put, b"k", b"v")


def roll(name):
    """Returns the findings and the warnings. On a busy machine, only the long timeout keeps a leader in place."""
    kind, elections = CASES[name]
    with kind("--elections=" + elections, "--election-timeout=60000") as cluster:
        for _ in range(3):
            cluster.add().start(wait=False)
        if elections == "majority":  # writes pause for a moment when the voters take over from the lock
            wait_for("the voters", lambda: all("voters elects" in server.log() for server in cluster.servers))
        found = doctor(cluster)
        order = sorted(cluster.servers, key=lambda server: not server.leads())
        if kind is FleetCluster:
            order[0].create("blue", no_auth=True)
        for server in order:
            write(cluster)
            server.stop()
            write(cluster)
            server.start(wait=False)
            found += doctor(cluster)
        if elections == "majority":
            order[0].stop()
            wait_for("a warning of a member that stays away", lambda: any(ABSENT in server.log() for server in order))
        return found, [line for server in order for line in quiettest.warnings(server.log(), ABSENT, *quiettest.OPEN_FLEET)]


def leaderless_tenant(is_lasting):
    """Returns doctor's words. No server can take the lock, so the election timeout alone decides whether the loss counts as lasting."""
    def said():
        return t4("doctor", "--endpoints=" + cluster.running()[0].address, *PATIENT).stdout

    def has_lost_leader():
        """The lead may be on its way to the other server."""
        statuses = {server: blue.on(server).status() for server in cluster.running()}
        for server, status in statuses.items():
            if status.leader == status.header.member_id and len(cluster.running()) > 1:
                server.kill()
        return not any(status.leader for status in statuses.values())

    with FleetCluster("--election-timeout=%d" % (500 if is_lasting else 60000)) as cluster:
        cluster.start(2)[0].create("blue", no_auth=True)
        write(cluster)
        blue = Hosted(cluster, "blue", "t4-database")
        for server in cluster.servers:
            server.store.control("hold put leader-lock")
        wait_for("the loss of its leader", has_lost_leader)
        return wait_for("the finding", lambda: LEADERLESS in (text := said()) and text) if is_lasting else said()


with ThreadPoolExecutor() as pool:
    brief, lasting = (pool.submit(leaderless_tenant, is_lasting) for is_lasting in (False, True))
    for case, (problems, lines) in zip(CASES, pool.map(roll, CASES), strict=True):
        tap.ok(not problems, case + ": doctor is content after the first start, and after each restart", *problems)
        tap.ok(not lines, "and the logs warn of nothing but the absent member", *lines)
    tap.ok("Checked" in brief.result() and LEADERLESS not in brief.result(),
           "a tenant may lack a leader for a moment, as when its lead returns to a restarted server", brief.result())
    tap.ok(lasting.result(), "but not for three election timeouts")
tap.done()
