#!/usr/bin/env python3
"""577_stop_user.t - root sees who uses what, ends a client's connections, and revokes tokens.

572_credentials.t and 850_openid.t revoke the other kinds of tokens.

SPDX-License-Identifier: Apache-2.0
"""

import http.client
import json
import os
import pathlib
import socket
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import http2web
import t4test
from authtest import BAD_TOKEN, DENIED, FAST, OK, READWRITE, add_user, auth, enable, log_in, outcome, password_of, request
from calltest import ENDLESS, PATIENT, Scripts, failure
from clustertest import Cluster, retry, wait_for
from etcdclient import Closed
from gatewaytest import tls_context
from openidtest import t4
from resttest import Events, Rest

TAP = t4test.Tap()
EVERYTHING = (READWRITE, b"/", b"0")
HOSTILE = "eve\x1b[2J\nroot"
ENDED = "an administrator"


def connect(server, token=None):
    """A client with a connection of its own."""
    return Scripts(server.address, [("grpc.use_local_subchannel_pool", 1)], token)


def watching(client, key=b"/w", n=1):
    stream = client.watch_stream()
    for _ in range(n):
        assert not stream.created(key).canceled
    return stream


def fate(stream):
    """The reason why the watcher ended, or "event"."""
    try:
        response = stream.next()
        return response.cancel_reason or ("event" if response.events else "nothing")
    except Closed as end:
        return str(end.error)
    finally:
        stream.cancel()


def is_over(stream):
    """True once the stream fails as with a lost connection. Its watcher may be cancelled first."""
    try:
        while (response := stream.next()) is not None and not response.events:
            continue
        return False
    except Closed as end:
        return end.error.code() == grpc.StatusCode.UNAVAILABLE
    finally:
        stream.cancel()


def event_stream(connection, token=None):
    connection.request("GET", "/t4/v1/watch?key=/w", headers={"Authorization": "Bearer " + token} if token else {})
    events = Events(connection)
    events.next()
    return events


def has_ended(events):
    """Call it after a put to the watched key."""
    try:
        return all(event[1] != "put" for event in iter(events.next, None))
    except (OSError, EOFError, http.client.HTTPException):
        return True


def usage(server, *words):
    return t4("usage", *words, "--endpoints=" + server.address, "--user=root:" + password_of("root"),
              *([] if any("timeout" in word for word in words) else ["--command-timeout=2m"]))


def call(client, method, **fields):
    return client.call("Usage/" + method, request("Usage/" + method, **fields))


def audit_lines(server):
    text = pathlib.Path(server.directory, "audit.log").read_text().rpartition("\n")[0]
    return [json.loads(line) for line in text.splitlines()]


def seeing():
    streams = [watching(connect(server, TOKENS[name]), n=n) for server, name, n in ((b, "ann", 3), (a, "bob", 1), (c, HOSTILE, 2))]
    reply = call(root, "List", sort="watchers", limit=3)
    TAP.equal([(u.name.decode(), u.server, next(p.amount for p in u.pools if p.name == "watchers")) for u in reply.accounts],
              [("ann", b.name, 3), (HOSTILE, c.name, 2), ("bob", a.name, 1)], "a follower lists the whole cluster, largest first")
    Rest(c, root.token).put("/quotas/users/ann", {"watchers": 50})
    streams.append(watching(connect(b, log_in(b, "ann").token), n=1))
    page = Rest(c, TOKENS["watchman"]).get("/usage", sort="watchers", limit=1)
    TAP.equal([(u["name"], p["amount"], p["limit"]) for u in page["items"] for p in u["pools"] if p["name"] == "watchers"],
              [("ann", "4", "50")], "so does REST, for a monitor, with the quota")
    TAP.equal([outcome(connect(c, TOKENS[name]), "Usage/" + method, **fields) for name, method, fields in (
        ("ann", "List", {}), ("watchman", "Disconnect", {"user": "ann"}), ("watchman", "RevokeTokens", {"user": "ann"}))],
              [DENIED] * 3, "others see nothing, and a monitor stops nobody")
    status, table = usage(c, "list", "--sort=watchers")
    TAP.ok(status == 0 and table.splitlines()[1].split()[:3] == ["user", "ann", b.name] and " 4/50 " in table
           and r'"eve\x1b[2J\x0aroot"' in table,
           "the command prints a table, and escapes names", table)
    TAP.equal(json.loads(usage(c, "list", "--sort=watchers", "--json")[1])["accounts"][0]["pools"]["watchers"]["amount"], 4, "or JSON")
    TAP.ok("no pool" in outcome(root, "Usage/List", sort="x") and "either" in outcome(root, "Usage/Disconnect"), "bad requests are explained")
    for stream in streams:
        stream.cancel()


def disconnecting():
    ann, bob = TOKENS["ann"], TOKENS["bob"]
    own, bystander = watching(connect(b, ann)), watching(connect(b, bob))
    proxy = connect(b, ann)
    shared = watching(proxy)
    proxy.token = bob
    neighbour = watching(proxy)
    web = [event_stream(http.client.HTTPConnection(a.address, timeout=120), ann),
           event_stream(http2web.Connection(int(c.address.rpartition(":")[2]), None, None), ann)]
    lease = root.lease_grant(9000).ID
    root.call("Lock/Lock", request("Lock/Lock", name=b"/lock", lease=lease))
    proxy.token = ann
    anns_lease = proxy.lease_grant(9000).ID
    waiting = proxy.method("Lock/Lock").future(request("Lock/Lock", name=b"/lock", lease=anns_lease), **proxy.with_token({}))
    wait_for("the lock's queue", lambda: root.prefix(b"/lock/").count == 2)

    reply = call(root, "Disconnect", user="ann")
    TAP.ok(all(s.closed > 0 and not s.error for s in reply.servers) and len(reply.servers) == 3, "each server closes connections", reply)
    TAP.ok(ENDED in fate(shared), "on a shared connection, the user's idle watch ends")
    TAP.ok(ENDED in failure(waiting.result) and wait_for("the lock's queue", lambda: root.prefix(b"/lock/").count == 1),
           "and so does a waiting lock, which leaves the queue")
    root.put(b"/w")
    TAP.ok(is_over(own), "the user's own gRPC connection ends")
    TAP.equal([has_ended(events) for events in web], [True, True], "so do HTTP/1.1 and HTTP/2")
    TAP.equal([fate(bystander), fate(neighbour)], ["event"] * 2, "other users go on, also on the shared connection")
    TAP.ok(proxy.time_to_live(anns_lease).TTL > 0, "the user keeps its leases, and may come back")
    TAP.equal([wait_for("the audit log", lambda: [(e["user"], e["name"]) for e in audit_lines(server) if e["request"] == "Disconnect" and e["allowed"]])
               for server in (a, c)], [[("root", "ann")]] * 2, "the servers audit it")


def queued_work():
    """A trigger holds all writes meanwhile, so this also shows that root's requests need no writer."""
    root.load("hold", 'trigger {name = "t", before = "put", prefix = "/hold", call = function() while true do end end}', ENDLESS)
    holder = root.begin("KV/Put", request("KV/Put", key=b"/hold"), timeout=300)
    wait_for("the trigger", lambda: root.running(""))
    clients = [(connect(server, TOKENS[name]), f"/queued/{name}/{server.name}") for name in ("ann", "bob") for server in (a, b)]
    puts = [client.begin("KV/Put", request("KV/Put", key=key.encode()), timeout=300) for client, key in clients]
    wait_for("the puts to arrive", lambda: sum("/queued/" in str(e["checks"]) for e in audit_lines(a)) == 4)
    TAP.ok(call(root, "List").accounts and not any(s.error for s in call(root, "Disconnect", user="ann").servers),
           "root sees and stops while all writes are held")
    root.ask("Kill")
    for future in (holder, *puts):
        failure(future.result)
    root.put(b"/w")
    TAP.equal(sorted(root.values(b"/queued/")), sorted(key for _, key in clients[2:]),
              "the user's queued writes are dropped, also those that a follower forwarded")


def silent_server():
    with b.frozen():
        status, text = usage(c, "disconnect", "bob", "--command-timeout=6s")
    TAP.ok(status == 1 and f"no answer from the server {b.name}: it did not respond" in text and " on " + c.name in text,
           "the command names a server that does not answer", text)


def revoking():
    old = TOKENS["ann"]
    stream, events = watching(connect(b, old)), event_stream(http.client.HTTPConnection(a.address, timeout=120), old)
    TAP.equal(Rest(c, root.token).post("/tokens:revoke", {"user": "ann"}).status, 204, "root revokes a user's tokens")
    root.put(b"/w")
    TAP.ok(BAD_TOKEN in fate(stream) and has_ended(events), "the watches that used them end")
    TAP.equal([outcome(connect(b, token), "KV/Range", key=b"/w") for token in (old, log_in(b, "ann").token, TOKENS["bob"])],
              [BAD_TOKEN, OK, OK], "a new login works, and so do the tokens of others")
    TAP.ok("not found" in usage(c, "revoke-tokens", "anne")[1], "a misspelt name is an error")
    a.stop()
    wait_for("a new leader", lambda: b.leads() or c.leads())
    reply = Rest(c, root.token).get("/usage")
    TAP.ok(not reply["complete"] and a.name in [s["name"] for s in reply["servers"] if "error" in s], "REST names a stopped server", reply)
    a.start(wait=False)
    wait_for("the restart", a.is_ready)
    TAP.equal([outcome(connect(server, token), "KV/Range", key=b"/w") for server in (a, b, c) for token in (old, TOKENS["bob"])],
              [BAD_TOKEN, OK] * 3,
              "the revocation holds on every server, after a failover and a restart")


def address_without_users():
    with t4test.T4(["--grpc-transport=core"]) as server:
        stream = watching(connect(server.start()))
        elsewhere = event_stream(http.client.HTTPConnection(server.address, timeout=120, source_address=("127.0.0.2", 0)))
        reply = Rest(server).post("/usage:disconnect", {"address": "127.0.0.1"})
        TAP.ok(reply["servers"][0]["closed"] > 0, "an address can be disconnected from that same address", reply)
        Rest(server).put("/keys//w", b"")
        TAP.ok(is_over(stream), "with gRPC's own transport too")
        TAP.equal(elsewhere.next()[1], "put", "other addresses go on")


def address_with_tls():
    with t4test.T4([FAST]) as server:
        server.add_tls()
        admin = connect(server.start(), enable(server).token)
        stream, sockets = watching(admin), []
        for protocol in ("http/1.1", "h2"):
            sockets.append(tls_context(server, protocol).wrap_socket(socket.create_connection(("127.0.0.1", server.tls_port), 120),
                                                                     server_hostname="127.0.0.1"))
        Rest(server, admin.token).post("/usage:disconnect", {"address": "127.0.0.1"})
        TAP.equal([is_closed(s) for s in sockets], [True, True], "idle TLS connections are closed")
        admin.put(b"/w")
        TAP.equal(fate(stream), "event", "but not root's, which may come through the same proxy")


def is_closed(tls):
    """Gives up before the server would close an idle connection by itself."""
    tls.settimeout(8)
    try:
        while tls.recv(4096):
            continue
    except OSError as error:
        return not isinstance(error, TimeoutError)
    return True


with Cluster("--election-timeout=60000", FAST, "--audit-log=audit.log", "--audit-reads=false", *PATIENT) as cluster:
    a, b, c = cluster.start(3)
    root = connect(c, enable(c).token)
    for user in ("ann", "bob", HOSTILE, "watchman"):
        add_user(root, user, EVERYTHING)
    auth(root, "RoleAdd", name="t4:monitor")
    auth(root, "UserGrantRole", user="watchman", role="t4:monitor")
    TOKENS = {user: retry(log_in, c, user).token for user in ("ann", "bob", HOSTILE, "watchman")}
    for test in (seeing, disconnecting, queued_work, silent_server, revoking):
        test()
address_without_users()
address_with_tls()
TAP.done()
