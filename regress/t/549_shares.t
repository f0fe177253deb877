#!/usr/bin/env python3
"""549_shares.t - a user who has used up a pool is refused, and others still get room.

547_neighbours.t floods the server.  This test fills one pool at a time, and checks who is
refused, with which error, and that the room comes back.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import authtest
import http2
import t4test
from calltest import PATIENT, Scripts, fails, failure
from etcdclient import prefix_end
from resttest import Rest
from storetest import metric, until

TAP = t4test.Tap()
MIB = 1 << 20
CONNECTIONS = 40
LEASES, STREAMS, WATCH_BYTES = 16384, 2048, 4 * MIB  # what 64 MiB of memory allow
OPTIONS = [*PATIENT, authtest.FAST, "--memory-limit=64MiB", "--idempotency-max-bytes=16KiB",
           "--max-connections=%d" % CONNECTIONS]
MODULE = """
function grant(n) for _ = 1, n do lease.grant(3600) end end
function pad(n) return ("x"):rep(n) end
"""
TOKENS = {}


def client(server, user):
    return Scripts(server.address, [("grpc.use_local_subchannel_pool", 1)], TOKENS.get(user))


def set_up(server):
    c = client(server, None)
    c.load("m", MODULE, "fuel=100000000 timeout=1h")
    for user in ("ann", "bob"):
        prefix = user.encode() + b"/"
        authtest.add_user(c, user, (authtest.READWRITE, prefix, prefix_end(prefix)), (100, b"a", b"z"))
    authtest.add_user(c, "root")
    authtest.auth(c, "AuthEnable")
    for user in ("ann", "bob", "root"):
        TOKENS[user] = authtest.auth(c, "Authenticate", name=user, password=authtest.password_of(user)).token
    c.close()


def refusal(action, *arguments):
    """Returns the text of the error, and the limit that its trailer names."""
    try:
        action(*arguments)
    except grpc.RpcError as error:
        return error.details(), dict(error.trailing_metadata()).get("t4-limit")
    return None, None


def open_streams(server, user, n):
    """Returns a connection with n watch streams, once the server has seen them all."""
    raw = http2.Connection(server.port)
    head = http2.request("/etcdserverpb.Watch/Watch", [(b"token", TOKENS[user].encode())] if user else [])
    before = metric(server, "t4_watch_streams")
    raw.send(*(http2.frame(http2.HEADERS, http2.END_HEADERS, 1 + 2 * i, head) for i in range(n)))
    assert until(lambda: metric(server, "t4_watch_streams") == before + n)
    return raw


def watchers(ann, bob):
    def create(stream, user):
        return stream.created(user + b"/" + b"k" * 16000).cancel_reason

    greedy, modest = ann.watch_stream(), bob.watch_stream()
    reasons = [create(greedy, b"ann") for _ in range(WATCH_BYTES // 16000 + 1)]
    TAP.ok(reasons.count("") > 250 and "(limit: watch_memory)" in reasons[-1],
           "the keys of watchers count against a limit", reasons[-1])
    TAP.equal(create(modest, b"bob"), "", "another user can still watch")
    greedy.cancel()
    TAP.ok(until(lambda: create(ann.watch_stream(), b"ann") == ""), "a closed stream frees its share")
    modest.cancel()


def streams(server):
    assert until(lambda: metric(server, "t4_watch_streams") == 0)
    raws = [open_streams(server, "ann", STREAMS // 4) for _ in range(4)]
    ann, bob = client(server, "ann"), client(server, "bob")
    lock = authtest.request("Lock/Lock", name=b"ann/lock")
    TAP.equal(refusal(ann.call, "Lock/Lock", lock), ("etcdserver: too many requests", "streams"),
              "one stream too many gets etcd's error, and a trailer names the limit")
    lease = ann.lease_grant(3600).ID
    TAP.equal(ann.keep_alive().ask(lease).TTL, 3600, "keepalives still have room")
    ann.lease_revoke(lease)
    TAP.equal(bob.watch_stream().created(b"bob/k").cancel_reason, "", "and so has another user")
    for each in (*raws, ann, bob):
        each.close()


def marks(server, ann, bob):
    def mark(c, text):
        return c.begin("Branch/Mark", authtest.request("Branch/Mark", text=text))

    mark(bob, "release").result()
    for _ in range(20):
        for each in [mark(ann, "noise") for _ in range(50)]:
            each.result()
    texts = [m["text"] for m in Rest(server, TOKENS["root"]).items("/marks")]
    TAP.equal((len(texts), texts[-1]), (1000, "release"), "many marks push out only their author's")


def fill_stored(ann):
    for _ in range(LEASES // 1024):
        ann.run("m.grant", 1024)
    keys = (b"%d" % n for n in itertools.count())
    while failure(ann.run, "m.pad", 500, idempotency_key=next(keys)) == "OK":
        pass


def stored(server, when):
    ann, bob = client(server, "ann"), client(server, "bob")
    text, limit = refusal(ann.lease_grant, 60)
    TAP.ok(limit == "leases" and "(limit: leases)" in text, "%s, ann gets no further lease" % when, text)
    fails(TAP, failure(ann.run, "m.grant", 1), "RESOURCE_EXHAUSTED", "leases", "nor does her script")
    problem = Rest(server, TOKENS["ann"]).post("/leases", {"ttl": 60})
    TAP.equal((problem.status, problem.get("limit")), (429, "leases"), "REST names the limit")
    TAP.equal(failure(bob.lease_grant, 60), "OK", "bob gets one")
    key = when.encode()
    fails(TAP, failure(ann.run, "m.pad", 500, idempotency_key=key), "RESOURCE_EXHAUSTED",
          "--idempotency-max-bytes", "ann can store no further result")
    TAP.equal(failure(bob.run, "m.pad", 500, idempotency_key=key), "OK", "bob can")
    ann.close()
    bob.close()


def failed_logins(server):
    guesser = client(server, None)
    for _ in range(3):
        for each in [guesser.begin("Auth/Authenticate", authtest.request("Auth/Authenticate", name="bob")) for _ in range(100)]:
            assert each.exception()
    lines = server.log().count("login failed")
    TAP.ok(0 < lines < 300, "failed logins cannot flood the log", lines)
    guesser.close()


def gets_in(server, user):
    c = client(server, user)
    try:
        return failure(c.status) == "OK"
    finally:
        c.close()


def connections(server):
    bob = client(server, "bob")
    watch = bob.watch_stream()
    watch.created(b"bob/k")
    for user, who in ("ann", "a user"), (None, "a client that does not log in"):
        raws = []
        for _ in range(CONNECTIONS):
            raw = http2.Connection(server.port)
            head = http2.request("/etcdserverpb.Maintenance/Status",
                                 [(b"token", TOKENS[user].encode())] if user else [])
            raw.send(http2.frame(http2.HEADERS, http2.END_HEADERS, 1, head),
                     http2.frame(http2.DATA, http2.END_STREAM, 1, http2.message(b"")))
            raw.wait(http2.HEADERS)
            raws.append(raw)
        TAP.ok(until(lambda: gets_in(server, "root")), "root gets in when %s has all connections" % who)
        for raw in raws:
            raw.close()
    bob.put(b"bob/k")
    TAP.equal(len(watch.events(1)), 1, "and bob has kept his")


def main():
    with t4test.T4(OPTIONS) as server:
        set_up(server.start())
        ann, bob = client(server, "ann"), client(server, "bob")
        watchers(ann, bob)
        marks(server, ann, bob)
        ann.close()
        bob.close()
        streams(server)
        failed_logins(server)
        ann = client(server, "ann")
        fill_stored(ann)
        ann.close()
        stored(server, "at the limit")
        server.restart()
        stored(server, "after a restart")
        connections(server)


main()
TAP.done()
