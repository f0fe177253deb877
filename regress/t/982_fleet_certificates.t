#!/usr/bin/env python3
"""982_fleet_certificates.t - in a fleet, a certificate names a user in one database only.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import socket
import ssl
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import pki
import t4test
from authtest import auth
from clustertest import wait_for
from fleettest import Fleet
from selecttest import Selecting, end_of, who

TAP = t4test.Tap()
DENIED, NO_USER, REFUSED = "PERMISSION_DENIED", "INVALID_ARGUMENT", "UNAVAILABLE"


class Server(Fleet):
    def __init__(self, *options):
        self.tls = t4test.free_port()
        self.url = "https://127.0.0.1:%d" % self.tls
        super().__init__("--cert-file=" + pki.path("server.pem"), "--key-file=" + pki.path("server.key"), *options)
        self.options.append("--listen=http://%s,%s" % (self.address, self.url))


def database(name):
    return [("t4-database", name)]


def context(certificate):
    made = ssl.create_default_context(cafile=pki.path("ca.pem"))
    made.load_cert_chain(pki.path(certificate + ".pem"), pki.path(certificate + ".key"))
    return made


def fetch(tls, name, path="/t4/v1/keys/who", host=None, session=None):
    """Returns the response's text, or "refused"; and the TLS session."""
    try:
        with tls.wrap_socket(socket.create_connection(("127.0.0.1", SERVER.tls), 30), server_hostname=name, session=session) as s:
            s.sendall(b"GET %s HTTP/1.0\r\nHost: %s\r\n\r\n" % (path.encode(), (host or name).encode()))
            return s.makefile("rb").read().decode() or "refused", s.session
    except (ssl.SSLError, ConnectionError):
        return "refused", None


def own_cas():
    port = "https://127.0.0.1:%d" % t4test.free_port()
    for name, more in (("blue", {"listen": [port]}), ("green", {})):
        made = SERVER.create(name, client_ca=pki.read(name + "-ca.pem").decode(), **more)
        Selecting(SERVER.url, name + ".db.test", name).put(b"who", name.encode())
    TAP.equal(made["endpoints"], ["https://green.db.test:%d" % SERVER.tls], "a database with a CA has only TLS endpoints")
    TAP.equal([who(port, None, "blue"), who(SERVER.url, "blue.db.test", "blue")], ["blue"] * 2, "its certificate names its root, by address or host")
    for _, binary in t4test.etcdctl_binaries()[-1:]:
        TAP.equal(pki.run(binary, "--endpoints=" + port, "--cacert=ca.pem", *pki.identity("blue"), "get", "who").stdout, "who\nblue\n", "also in etcdctl")
    TAP.equal([who(url, host, name) for url, host in ((port, None), (SERVER.url, "blue.db.test")) for name in ("green", "root", None)],
              [REFUSED] * 6, "the handshake refuses another tenant's certificate, the server's, and none")
    TAP.equal([who(SERVER.url, None, "root", database("blue")), who("http://" + SERVER.address, "blue.db.test")], [DENIED] * 2,
              "a header or plain text is no way around that")
    TAP.equal([who(SERVER.url, "blue.db.test", "blue", database(name)) for name in ("green", "catalog", "bound")], ["INVALID_ARGUMENT"] * 3,
              "its connection cannot be used for another database")
    TAP.equal(who(SERVER.url, None, "blue", database("catalog")), REFUSED, "and its certificate is nothing to the catalog")
    tls = context("blue")
    page, session = fetch(tls, "blue.db.test")
    TAP.ok('"blue"' in page, "HTTP has the same rules")
    TAP.equal([fetch(tls, "blue.db.test", path, host)[0][9:12] for path, host in (("/db/green/t4/v1/keys/who", None), ("/t4/v1/keys/who", "green.db.test"))],
              ["400", "421"], "for a path and for a host")
    TAP.equal(fetch(tls, "green.db.test", session=session)[0], "refused", "a TLS session cannot be resumed at another database")
    hello = pki.run("openssl", "s_client", "-connect", "127.0.0.1:%d" % SERVER.tls, "-servername", "blue.db.test").stdout
    TAP.ok("No client certificate CA names sent" in hello, "a stranger is not told a tenant's CA")

    fork = Selecting(SERVER.url, "blue.db.test", "blue")
    TAP.equal(pki.t4("--endpoints=" + port, "--cacert=ca.pem", *pki.identity("blue"), "branch", "fork", "test").returncode, 0, "its root forks it")
    TAP.equal([who(SERVER.url, "blue--test.db.test", name) for name in ("blue", "green")], ["blue", REFUSED], "and the branch has its CA")

    watch = fork.watch_stream()
    watch.created(b"w")
    ADMIN.call("PATCH", "/databases/blue", {"client_ca": pki.read("green-ca.pem").decode()})
    TAP.equal((end_of(watch)[0], fork.who(), who(SERVER.url, "blue.db.test", "green")), (REFUSED, REFUSED, "blue"),
              "a new CA ends the connections of the old one")
    for settings in ({"client_ca": "text"}, {"client_ca": pki.read("blue-ca.pem").decode(), "listen": ["http://127.0.0.1:1"]}):
        TAP.equal(ADMIN.post("/databases", dict(settings, name="refused")).status, 400, "an unusable CA is refused: " + ", ".join(settings))


def server_ca():
    for name, settings in (("bound", {"certificate_names": ["job"]}), ("other", {})):
        SERVER.create(name, root_password="secret", **settings)
        client = Selecting("http://" + SERVER.address, name + ".db.test")
        client.token = auth(client, "Authenticate", name="root", password="secret").token
        client.put(b"who", name.encode())
        auth(client, "UserAdd", name="job", password="unused")
        auth(client, "UserGrantRole", user="job", role="root")
    TAP.equal([who(SERVER.url, None, "job", headers) for headers in ((), database("other"), database("catalog"))],
              ["bound"] + ["INVALID_ARGUMENT"] * 2, "a bound name selects its database, and no other")
    TAP.equal([who(SERVER.url, "other.db.test", "root", token=token) for token in (None, client.token)], [NO_USER, "other"],
              "an unbound one names no user in a tenant, but its client may log in")
    TAP.equal(fetch(context("root"), "localhost", "/db/other/t4/v1/keys/who")[0][9:12], "401", "over HTTP too")


def leaving():
    client = Selecting(SERVER.url, "green.db.test", "green")
    client.who()
    with context("green").wrap_socket(socket.create_connection(("127.0.0.1", SERVER.tls), 30), server_hostname="green.db.test") as idle:
        ADMIN.post("/databases/green:detach")
        try:
            TAP.equal(idle.recv(1), b"", "a detach closes even idle connections")
        except (ssl.SSLError, ConnectionError):
            TAP.ok(True, "a detach closes even idle connections")
    TAP.equal(client.who(), REFUSED, "so that clients try again")
    early = Selecting(SERVER.url, "later.db.test", "root")
    TAP.equal(early.who(), REFUSED, "an unknown server name is a reason to try again too")
    SERVER.create("later", no_auth=True, client_ca=pki.read("ca.pem").decode())
    wait_for("a new handshake", lambda: put_works(early))


def catalog():
    client = Selecting("http://" + SERVER.address, headers=database("catalog"))
    for name in ("root", "job"):
        auth(client, "UserAdd", name=name, password="unused")
        auth(client, "UserGrantRole", user=name, role="root")
    auth(client, "AuthEnable")
    TAP.equal([fetch(context(name), host, "/t4/v1/databases")[0][9:12] == "200"
               for name, host in (("root", "localhost"), ("job", "localhost"), ("green", "blue.db.test"))], [True, False, False],
              "only an unbound certificate of the server's CA names a user in the catalog")
    SERVER.admin.log_in("root", "unused").delete("/databases/bound")
    SERVER.stop()
    os.unlink(os.path.join(SERVER.data_dir, "bound-names"))
    SERVER.start()
    wait_for("the stored names", lambda: os.path.exists(os.path.join(SERVER.data_dir, "bound-names")))
    TAP.equal(fetch(context("job"), "localhost", "/t4/v1/databases")[0][9:12], "503", "that of a dropped database never does")


def put_works(client):
    try:
        return client.put(b"who", b"later")
    except grpc.RpcError as error:
        assert error.code().name == REFUSED, error
        return False


def crowd():
    """More hellos than the threads may queue are there at once, so the server has to pause and resume accepting."""
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context("blue").wrap_bio(ssl.MemoryBIO(), hello, server_hostname="green.db.test").do_handshake()
    hello = hello.read()
    with contextlib.ExitStack() as stack:
        SERVER.pause()
        sockets = [stack.enter_context(socket.create_connection(("127.0.0.1", SERVER.tls), 60)) for _ in range(350)]
        for one in sockets:
            one.sendall(hello)
        SERVER.resume()
        TAP.equal({one.recv(1) for one in sockets}, {b"\x16"}, "350 clients that arrive at once all get their handshake")
        TAP.equal(who(SERVER.url, "green.db.test", "green"), "green", "and those that never finish it keep nobody out")
    threads = list(SERVER.threads("comm"))
    TAP.ok(threads.count("t4-tls\n") >= min(2, len(os.sched_getaffinity(0))), "several threads have shaken hands")


pki.cert("--host=*.db.test")
for NAME in ("root", "job"):
    pki.cert("--client=" + NAME)
for NAME in ("blue", "green"):
    pki.issue(NAME + "-ca", "-addext basicConstraints=CA:TRUE", ca=None, subject="/CN=tenant")
    pki.issue(NAME, ca=NAME + "-ca", subject="/CN=root")
with Server("--database-domain=db.test", "--bcrypt-cost=4", "--client-cert-auth", "--trusted-ca-file=" + pki.path("ca.pem")) as SERVER:
    ADMIN = SERVER.admin
    server_ca()
    own_cas()
    crowd()
    SERVER.restart()
    TAP.equal([who(SERVER.url, "green.db.test", "green"), who(SERVER.url, None, "job"), who(SERVER.url, None, "root", database("green"))],
              ["green", "bound", DENIED], "the rules hold from the first request after a crash")
    leaving()
    catalog()
    TAP.equal(SERVER.stop(), 0, "the server stops cleanly")
TAP.done()
