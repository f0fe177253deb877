#!/usr/bin/env python3
"""984_fleet_cluster.t - a fleet of three servers. regress/fleet/cluster_failures.t has more failures.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import t4test
from clustertest import retry, wait_for
from etcdclient import follows_unasked
from fleettest import FleetCluster
from hostedtest import Hosted

tap = t4test.Tap()


def create(server, name):
    server.create(name, no_auth=True)
    return Hosted(cluster, name, "t4-database")


def refusal(database, server):
    try:
        database.on(server).range(b"k")
        return None
    except grpc.RpcError as error:
        return error.details()


with FleetCluster("--upload-max-age=300ms") as cluster:
    for _ in range(3):
        cluster.add().start(wait=False)
    wait_for("the catalog", lambda: all(server.is_ready() for server in cluster.servers) and
             any(server.status().get("sync_members") == 3 for server in cluster.servers))
    a, b, c = cluster.servers
    tenants = [create(cluster.servers[i % 3], "t%d" % i) for i in range(6)]
    for i, tenant in enumerate(tenants):
        tenant.on(cluster.servers[(i + 1) % 3]).put(b"k", tenant.name.encode())
    tap.ok(all(tenant.get(server, b"k") == [tenant.name.encode()] for tenant in tenants for server in cluster.servers),
           "any server creates a database, and every server answers for it at once")

    blue = tenants[0]
    tap.ok(all(follows_unasked(blue.on(watching), blue.on(writing), metadata=[blue.header]) for watching, writing in ((a, b), (b, c), (c, a))),
           "after a progress request, each server announces a write through another")
    tap.equal(b.act(blue.name, "sleep").status, 200, "a server puts a database to sleep")
    tap.ok(wait_for("sleep", lambda: all(server.show(blue.name).get("run_state") == "asleep" for server in cluster.servers)), "on all servers")
    blue.get(c, b"k")
    tap.ok(wait_for("the wake", lambda: all(server.show(blue.name).get("run_state") == "awake" for server in cluster.servers)),
           "a request to one wakes it on all")

    tap.equal(c.admin.delete("/databases/" + blue.name, force="true").status, 200, "a server drops an awake database")
    tap.ok(all(refusal(blue, server) for server in cluster.servers), "then none serves it")
    tap.equal((a.act(blue.name, "undrop").status, blue.get(b, b"k")), (200, [b"t0"]), "another one brings it back")

    for i, server in enumerate(cluster.servers):
        server.create("copy%d" % i, template=blue.name, no_auth=True)
    tap.ok(all(Hosted(cluster, "copy%d" % i, "t4-database").get(a, b"k") == [b"t0"] for i in range(3)), "any server copies an awake template")

    for tenant in tenants:
        tenant.settle()
    victim = blue.leader()
    first, second = (server for server in cluster.servers if server is not victim)
    for tenant in tenants:
        tenant.on(victim).put(b"last", b"acknowledged")
    victim.kill()
    for tenant in tenants:
        retry(tenant.on(first).put, b"k", b"again")
    tap.ok(all(tenant.get(second, b"last") == [b"acknowledged"] for tenant in tenants), "a server dies; all write again, and nothing is lost")

    wait_for("the drop", lambda: first.admin.delete("/databases/" + blue.name, force="true").status == 200)
    create(second, blue.name).on(second).put(b"k", b"new")
    victim.start()
    tap.equal([blue.get(victim, key, serializable=True) for key in (b"k", b"last")], [[b"new"], []],
              "it missed a drop and the name's reuse, and serves only the new database")
    tap.equal(tenants[1].get(victim, b"k", serializable=True), [b"again"], "and has caught up with the others")

    for words in (("user", "add", "root:secret"), ("user", "grant-role", "root", "root"), ("auth", "enable")):
        assert a.t4(*words, "--database=catalog")[0] == 0
    for i, server in enumerate(cluster.servers):
        tap.equal([server.t4("database", "create", "late%d" % i, *user)[0] == 0 for user in ([], ["--user=root:secret"])],
                  [False, True], "with authentication on, only the catalog's root creates a database through " + server.name)
tap.done()
