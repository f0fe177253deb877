#!/usr/bin/env python3
"""cluster_tenants.t - tenants on a cluster: isolation and limits through followers, and five servers.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from authtest import BAD_TOKEN, OK, auth, outcome
from clustertest import retry, wait_for
from fleettest import FleetCluster
from hostedtest import Hosted
from resttest import Rest
from selecttest import Selecting

TAP = t4test.Tap()


def client(server, name, token=None):
    """It has a connection of its own."""
    return Selecting("http://" + server.address, headers=[("t4-database", name)], token=token)


def put(through, key=b"k", value=b"v"):
    return outcome(through, "KV/Put", key=key, value=value)


def roles(cluster, name):
    """The database's leader and its followers, once all sync its writes. It needs no login."""
    def leader():
        said = {server: Hosted(cluster, name).said(server, "writes commit|following")[-1:] for server in cluster.running()}
        found = [server for server, last in said.items() if last and "members=%d" % len(said) in last[0]]
        return len(found) == 1 and found[0]

    first = wait_for(name + " to settle", leader)
    return [first] + [server for server in cluster.running() if server is not first]


def credentials(cluster):
    names = ("blue", "green")
    for name in names:
        cluster.servers[0].create(name, root_password="of " + name, certificate_names=["job-" + name])
    tokens = {name: retry(auth, client(cluster.servers[0], name), "Authenticate", name="root", password="of " + name).token for name in names}
    leaders = [roles(cluster, name)[0] for name in names]
    follower = next(server for server in cluster.servers if server not in leaders)
    TAP.equal([put(client(follower, name, tokens[owner])) for name in names for owner in names], [OK, BAD_TOKEN, BAD_TOKEN, OK],
              "through a follower, a token writes only in its own database")
    TAP.ok(wait_for("the audit lines", lambda: all(map(forwarded, leaders, names))),
           "the leader has checked those writes again, as that database's")
    TAP.equal([Rest(follower, database=name).post("/login", {"user": "root", "password": "of " + owner}).status for name in names for owner in names],
              [200, 401, 401, 200], "so does a password")
    replies = [Rest(server, tokens[name], name).put("/keys/once", b"1", {"Idempotency-Key": "k"})
               for server, name in ((follower, "blue"), (follower, "green"), (leaders[0], "blue"))]
    TAP.equal([(r.status < 300, r.headers["T4-Idempotent-Replay"]) for r in replies], [(True, None), (True, None), (True, "true")],
              "an idempotency key holds on all servers, but in one database")

    for name in names:
        root = client(follower, name, tokens[name])
        for user in ("job-blue", "job-green", "unbound"):
            auth(root, "UserAdd", name=user, password="unused")
            auth(root, "UserGrantRole", user=user, role="root")

    def with_certificate(certificate, name):
        return put(Selecting(follower.url, None, certificate, [("t4-database", name)]))

    wait_for("the users", lambda: with_certificate("job-blue", "blue") == with_certificate("job-green", "green") == OK)
    TAP.equal(["certificate selects" in with_certificate("job-blue", name) for name in ("green", "catalog")], [True] * 2,
              "a bound certificate writes only in its own database")
    TAP.equal(["user name is empty" in with_certificate(certificate, "blue") for certificate in ("unbound", "root")], [True] * 2,
              "an unbound one names no user there, not even on the leader")

    for name in ("red", "pink"):
        cluster.servers[0].create(name, client_ca=pki.read(name + "-ca.pem").decode())

    def at(server, name, certificate, headers=()):
        return put(Selecting(server.url, name + ".db.test", certificate, headers))

    wait_for("the CAs", lambda: all(at(server, name, name) == OK for server in cluster.servers for name in ("red", "pink")))
    TAP.ok(OK not in [at(server, *attempt) for server in cluster.servers for attempt in (
        ("red", "pink"), ("red", "root"), ("blue", "red"), ("red", "red", [("t4-database", "pink")]))],
        "a tenant's own CA names its root on every server, and nobody in a neighbour")


def forwarded(server, name):
    with open(server.directory + "/audit") as lines:
        return next((line for line in lines if '"forwarded":true' in line and '"database":"%s","request":"Put"' % name in line), None)


def limits(cluster):
    a = cluster.servers[0]
    a.create("free", no_auth=True)
    a.create("few", no_auth=True, limits={"connections": 1, "watchers": 2})
    clients = [client(server, "few") for server in cluster.servers]
    TAP.ok(all(retry(one.put, b"k", b"v") for one in clients), "each server gives a tenant its connection, and forwarded writes take none")
    TAP.equal(["limit of connections" in put(client(server, "few")) for server in cluster.servers], [True] * 3, "and no second one")
    streams = [one.watch_stream() for one in clients]
    TAP.equal([["limit of watchers" in stream.created(b"k").cancel_reason for _ in range(3)] for stream in streams], [[False, False, True]] * 3,
              "each server counts its watchers")

    a.create("slow", no_auth=True)
    retry(client(a, "slow").put, b"k", b"v")
    a.admin.call("PATCH", "/databases/slow", {"limits": {"requests_per_second": 1}})
    for server in cluster.servers:
        slow = client(server, "slow")
        wait_for("the limit", lambda slow=slow: "limit of requests per second" in put(slow))
    TAP.equal([put(client(server, "free")) for server in cluster.servers], [OK] * 3, "a new rate limit reaches every server, and binds one tenant")

    a.create("full", no_auth=True, quota_bytes=1 << 20)
    retry(client(a, "full").put, b"k", b"v")
    leader, follower, third = roles(cluster, "full")
    full = client(follower, "full")
    TAP.ok(any("space exceeded" in put(full, b"big", bytes(300000)) for _ in range(20)), "a tenant fills its quota through a follower")
    TAP.equal([("space exceeded" in put(client(server, "full")), put(client(server, "free")), server.is_ready()) for server in cluster.servers],
              [(True, OK, True)] * 3, "every server refuses its writes, takes its neighbour's, and stays ready")
    leader.kill()
    wait_for("a new leader", lambda: "space exceeded" in put(full))
    TAP.ok(retry(full.range, b"k").count == 1 and retry(client(third, "free").put, b"k", b"v"), "the next leader does the same")


def three():
    pki.cert("--host=*.db.test")
    for name in ("root", "unbound", "job-blue", "job-green"):
        pki.cert("--client=" + name)
    for name in ("red", "pink"):
        pki.issue(name + "-ca", "-addext basicConstraints=CA:TRUE", ca=None, subject="/CN=tenant")
        pki.issue(name, ca=name + "-ca", subject="/CN=root")
    with FleetCluster("--bcrypt-cost=4", "--database-domain=db.test", "--client-cert-auth", "--trusted-ca-file=" + pki.path("ca.pem"),
                      "--cert-file=" + pki.path("server.pem"), "--key-file=" + pki.path("server.key")) as cluster:
        for _ in range(3):
            server = cluster.add()
            server.url = "https://127.0.0.1:%d" % t4test.free_port()
            server.options += ["--listen=http://%s,%s" % (server.address, server.url), "--audit-log=%s/audit" % server.directory]
            server.start(wait=False)
        cluster.settle()
        credentials(cluster)
        limits(cluster)


def five():
    with FleetCluster() as cluster:
        for _ in range(5):
            cluster.add().start(wait=False)
        servers = cluster.settle(3)
        tenants = [Hosted(cluster, "t%d" % i, "t4-database") for i in range(5)]
        for tenant, server in zip(tenants, servers):
            server.create(tenant.name, no_auth=True)
            retry(tenant.on(server).put, b"k", b"0")
        leaders = [tenant.settle(3) for tenant in tenants]
        for tenant in tenants:
            retry(tenant.on(servers[4]).put, b"last", b"acknowledged")
        dead = list(dict.fromkeys([servers[0], *leaders, servers[1]]))[:2]
        alive = [server for server in servers if server not in dead]
        t4test.kill_together(dead)
        TAP.ok(all(retry(tenant.on(alive[0]).put, b"k", b"1") and tenant.get(alive[1], b"last") == [b"acknowledged"] for tenant in tenants),
               "two of five die; all write again, and nothing is lost")
        wait_for("a creation", lambda: alive[2].admin.post("/databases", {"name": "late", "no_auth": True}).status < 300)
        for server in dead:
            server.start(wait=False)
        cluster.settle(3)
        TAP.ok(all(tenant.get(server, b"k") == [b"1"] and tenant.settle(3) for tenant in tenants for server in dead), "they return and catch up")

        sixth = cluster.add().start()
        late = Hosted(cluster, "late", "t4-database")
        TAP.ok(retry(late.on(sixth).put, b"k", b"6") and all(tenant.get(sixth, b"k") == [b"1"] for tenant in tenants),
               "a sixth server joins and serves every database")


for part in (three, five):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
