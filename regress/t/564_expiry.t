#!/usr/bin/env python3
"""564_expiry.t - t4 doctor announces the end of certificates and credentials, and a cluster of one.

SPDX-License-Identifier: Apache-2.0
"""

import http.client
import json
import os
import socket
import ssl
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import clocktest
import etcdclient
import metrictest
import object_servers
import pki
import t4test
from clocktest import DAY
from clustertest import Cluster, wait_for
from fleettest import PATIENT, Fleet
from pki import aged

TAP = t4test.Tap()
IS_CA = "-addext basicConstraints=critical,CA:TRUE"
PAIR = ["--client-tls-cert=" + pki.path("server.pem"), "--client-tls-key=" + pki.path("server.key")]


def connect(port, name, host="localhost", source="127.0.0.1"):
    """Returns a connection on which the server has answered, or None."""
    tls = ssl.create_default_context(cafile=pki.path("ca.pem"))
    tls.load_cert_chain(pki.path(name + ".pem"), pki.path(name + ".key"))
    c = http.client.HTTPConnection(host)
    try:
        c.sock = tls.wrap_socket(socket.create_connection(("127.0.0.1", port), 60, (source, 0)), server_hostname=host)
        c.request("GET", "/version")
        c.getresponse().read()
    except (ssl.SSLError, ConnectionError):
        return c.close()
    return c


def findings(server, *words):
    return json.loads(pki.t4("doctor", "--json", "--endpoints=" + server.address, *PATIENT, *words).stdout)["findings"]


def ends(server, *words):
    return [" ".join((f["severity"], f["text"], f.get("reason", ""))) for f in findings(server, *words) if "_expir" in f["check"]]


def has(found, *wanted):
    """Is there exactly one finding for each list of words?"""
    return len(found) == len(wanted) and all(word in line for line, words in zip(found, wanted) for word in words)


def expect(name, server, *wanted, words=()):
    found = ends(server, *words)
    TAP.ok(has(found, *wanted), name, *found)


def counted(server, check):
    return sum(n for name, labels, n in metrictest.samples(metrictest.page(server)) if name == "t4_doctor_findings" and labels["check"] == check)


def clients():
    clock = clocktest.Clock()
    with t4test.T4([*PAIR, "--client-tls-ca=" + pki.path("ca.pem")], clock.environment) as server:
        port = t4test.free_port()
        server.options.append("--listen=http://%s,https://127.0.0.1:%d" % (server.address, port))
        server.start()

        def visit(name, **more):
            connect(port, name, **more).close()

        for name in ("client", aged("hourly", 0.02, life=0.04), aged("weekly", 2, life=7), aged("monthly", 10, life=30)):
            visit(name)
        expect("fresh certificates are quiet, and so are short-lived ones", server)
        visit(aged("shop", 4.5))
        expect("a client's end is announced", server, ["warning", "5 days", '"shop"', "127.0.0.1"])
        TAP.equal(counted(server, "credential_expiring"), 1, "also to Prometheus")
        pki.t4("doctor", "--endpoints=" + server.address, "--report=report", *PATIENT)
        TAP.equal([word in pki.read("report") for word in (b"credential_expiring", b"shop")], [True, False], "a report names no user")
        twin = connect(port, "shop")
        visit(aged("renewed", 365, user="shop"), source="127.0.0.2")
        expect("a renewal elsewhere does not hide an instance that is still connected", server, ['"shop"'])
        visit("renewed")
        expect("its own renewal ends the warning", server)
        twin.close()

        visit(aged("late", 0.5, life=7))
        expect("a short-lived certificate counts when its renewal is late", server, ["1 day", '"late"'])
        assert connect(port, aged("over", -1, user="late")) is None
        expect("a client that is refused for its age is critical", server, ["critical", "has expired", '"late"'])
        TAP.equal(metrictest.DIRECT.open("http://%s/readyz" % server.metrics_address, timeout=60).read().decode().strip(), "ok", "but the server is not degraded")
        visit(aged("again", 7, life=7, user="late"))
        pki.issue("other-ca", IS_CA, ca=None, subject="/CN=other")
        assert connect(port, aged("stranger", -1, ca="other-ca")) is None
        assert connect(port, aged("replayed", -8)) is None
        expect("a stranger's certificate raises nothing, and neither does one that expired over a week ago", server)

        own = ["--endpoints=https://127.0.0.1:%d" % port, "--cacert=ca.pem"]
        expect("a login for an hour is quiet", server, words=own + pki.identity("hourly"))
        expect("t4 doctor warns of its own certificate", server, ["this command's --cert", "10 days"], words=own + pki.identity("monthly"))

        lasting = [connect(port, name) for name in ("weekly", "hourly")]
        visit(aged("login", 0.003, life=0.04))
        clock.set(DAY // 2)
        expect("a login that came in its last minutes is forgotten at its end, and one for an hour may stay connected", server)
        clock.set(3 * DAY // 2)
        expect("a lasting connection counts from the last tenth of its certificate's life", server, ["1 day", '"weekly"'])
        for c in lasting:
            c.close()
        clock.set(0)
        for user in ("weekly", "login"):
            visit(aged("next", 7, life=7, user=user))

        for days in (7, 6, 5, 4, 3):
            visit(aged("many", days))
        stays = connect(port, aged("stays", 15.5))
        expect("one client is one finding, with its earliest end", server, ['"many"', "3 days"])
        clock.set(2 * DAY)
        TAP.ok(wait_for("oblivion", lambda: has(ends(server), ['"stays"'])), "a client that has left is forgotten, and one that stays is not")
        stays.close()


def authorities():
    aged("old-ca", 2.5, user="old", ca=None)
    pki.write("bundle.pem", pki.read("old-ca.pem") + pki.read("ca.pem"))
    with pki.T4(["--client-tls-ca=" + pki.path("bundle.pem")]) as server:
        server.start()
        expect("an old CA that nothing uses is quiet", server)
        pki.write("empty.cnf", b"")
        pki.openssl("req -x509 -config empty.cnf -key old-ca.key -out longer.pem -subj /CN=old -days 999 " + IS_CA)
        pki.write("bundle.pem", pki.read("old-ca.pem") + pki.read("longer.pem"))
        aged("a", 300, ca="old-ca")
        connect(server.tls, "a").close()
        expect("so is one beside its renewal", server)
        pki.write("bundle.pem", pki.read("old-ca.pem") + pki.read("ca.pem"))
        for name in ("a", aged("b", 300, ca="old-ca")):
            connect(server.tls, name).close()
        expect("one that clients use is announced once", server, ["A client's CA", "3 days", '"old"'])
        pki.write("bundle.pem", pki.read("old-ca.pem"))
        connect(server.tls, "a").close()
        TAP.ok("certificate_expiring" in {f["check"] for f in findings(server)}, "the end of the only CA counts as the server's")


def tenants():
    port = t4test.free_port()
    server = Fleet(*PAIR, "--database-domain=db.test")
    server.options.append("--listen=http://%s,https://127.0.0.1:%d" % (server.address, port))
    with server:
        pki.issue("blue-ca", IS_CA + " -days 999", ca=None)
        server.create("blue", client_ca=pki.read("blue-ca.pem").decode(), listen=["https://127.0.0.1:%d" % (own := t4test.free_port())])
        server.create("green", no_auth=True)
        connect(port, aged("secret-name", 2.5, ca="blue-ca"), "blue.db.test").close()
        aged("blue-root", 300, user="root", ca="blue-ca")
        expect("a tenant learns which client of its CA expires", server, ['"secret-name"'],
               words=["--endpoints=https://127.0.0.1:%d" % own, "--cacert=ca.pem", *pki.identity("blue-root")])
        expect("another tenant learns nothing", server, words=["--database=green"])
        found = ends(server)
        TAP.ok(has(found, ["database blue", "3 days"]) and "secret" not in found[0], "the administrator learns only the database", *found)
        assert connect(port, aged("secret-name", -1, ca="blue-ca"), "blue.db.test") is None
        expect("to the administrator, even a tenant's expired client is only a note", server, ["note", "database blue", "has expired"])
        TAP.equal(counted(server, "credential_expired"), 0, "which raises no alert")


def peers_and_sizes():
    def sizes(server):
        return {f["check"]: (f["severity"], "--elections" in f["text"]) for f in findings(server) if f["check"] in ("one_member", "few_voters")}

    pki.issue("peer-ca", IS_CA + " -days 6", ca=None)
    pki.issue("peer", "-days 99", ca="peer-ca")
    pki.write("peer-cas.pem", pki.read("ca.pem") + pki.read("peer-ca.pem"))
    with Cluster(*("--peer-tls-%s=%s" % (flag, pki.path(name)) for flag, name in
                   (("ca", "peer-cas.pem"), ("cert", "peer.pem"), ("key", "peer.key")))) as cluster:
        a, = cluster.start(1)
        expect("the peers' CA ends before their certificate", a, ["for peers", "6 days"])
        TAP.equal(round((metrictest.total(a, "t4_peer_tls_certificate_expiry_seconds") - time.time()) / DAY), 6, "the alert's series agrees")
        TAP.equal((wait_for("a finding", lambda: sizes(a)), counted(a, "one_member")), ({"one_member": ("warning", False)}, 1), "a cluster of one")
        b = cluster.add().start()
        wait_for("the second member", lambda: not sizes(a))
        b.stop(60)
        TAP.equal(sizes(a), {}, "a member that restarts still counts")

    class StandIn(t4test.T4):
        def argv(self):
            return [self.binary, "etcd", "--data-dir=" + self.data_dir, "--object-store=file://" + pki.path("bucket"),
                    "--listen-client-urls=http://" + self.address, "--listen-metrics-urls=http://" + self.metrics_address,
                    "--listen-peer-urls=http://127.0.0.1:%d" % t4test.free_port()]

    os.mkdir(pki.path("bucket"))
    with StandIn().start() as server:
        wait_for("the findings", lambda: len(sizes(server)) == 2)
        TAP.equal([(*found, counted(server, check)) for check, found in sizes(server).items()], [("note", False, 0)] * 2,
                  "under t4 etcd, one member gives only notes, which name no flag and raise no alert")


def store():
    with object_servers.Amazon() as amazon:
        s3 = ["--object-store=s3://bucket/a", "--s3-endpoint=" + amazon.url, "--object-store-unsafe"]
        keys = dict(zip(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_CREDENTIAL_EXPIRATION"), amazon.give()))
        with t4test.T4(s3, keys).start() as server:
            expect("a token that nothing can renew", server, ["AWS_SESSION_TOKEN", "1 day"])
        amazon.objects.clear()
        clock = clocktest.Clock()
        role = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": amazon.url + "/container", "AWS_CONTAINER_AUTHORIZATION_TOKEN": amazon.container_token}
        with t4test.T4([*s3, "--upload-max-age=10ms"], role | clock.environment).start() as server:
            expect("credentials that t4 renews are quiet", server)
            amazon.rule("/container", amazon.status(500), 10 ** 6)
            client = etcdclient.Client(server.address)

            def fails(n):
                clock.set(1800 + 200 * n)
                return client.put(b"k") and server.log().count("cannot renew") >= n

            wait_for("a failure", lambda: fails(1))
            expect("so is one failed renewal", server)
            wait_for("another", lambda: fails(2))
            TAP.ok(has(wait_for("the finding", lambda: ends(server)), ["renewal keeps failing"]), "but not a second")
            amazon.clear()
            amazon.life = DAY
            clock.set(2600)
            TAP.ok(wait_for("the renewal", lambda: client.put(b"k") and not ends(server)), "a renewal ends that")
            client.close()


pki.cert("--host=*.db.test")
for part in (clients, authorities, tenants, peers_and_sizes, store):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
TAP.done()
