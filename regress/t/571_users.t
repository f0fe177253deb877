#!/usr/bin/env python3
"""571_users.t - permissions while they change, after failures, and at every entry point.

"Hole N" marks the ten ways around authentication that the Go implementation of t4 has had.
Arguments select parts by name.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import grpc
import storetest
import t4test
from authtest import (BAD_LOGIN, BAD_TOKEN, DENIED, FAST, NO_USER, OK, READWRITE,
                      WRITE, add_user, auth, enable, log_in, outcome, request)
from etcdclient import Client, api
from resttest import Rest
from storetest import metric, until

TAP = t4test.Tap()
OWN = (READWRITE, b"ann/", b"ann0")
REVOKE = ("Auth/UserRevokeRole", request("Auth/UserRevokeRole", name="ann", role="ann"))
ALL = {"key": b"\0", "range_end": b"\0"}


def root_and_ann(server):
    root = enable(server.start())
    add_user(root, "ann", OWN)
    return root, log_in(server, "ann")


def reads(client, key=b"ann/a"):
    return outcome(client, "KV/Range", key=key, serializable=True)


def result(call):
    return call.exception().details() if call.exception() else OK


def page(address, path, authorization=None):
    headers = {"Authorization": authorization} if authorization else {}
    try:
        with urllib.request.urlopen(urllib.request.Request(
                "http://" + address + path, headers=headers), timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def basic(credentials):
    return "Basic " + base64.b64encode(credentials.encode()).decode()


def t4(*words):
    return subprocess.run([t4test.T4.binary, *words], stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, check=False)


def holes(transport):
    with t4test.T4([FAST, "--grpc-transport=" + transport]) as server:
        root, ann = root_and_ann(server)
        add_user(root, "writer", (WRITE, b"\0", b"\0"))
        nobody, writer = Client(server.address), log_in(server, "writer")
        root.put(b"secret", lease=root.lease_grant(1000, 5).ID)
        for hole, client, method, fields, want in (
                (1, nobody, "Auth/AuthDisable", {}, NO_USER),
                (2, ann, "Auth/UserGrantRole", {"user": "ann", "role": "root"}, DENIED),
                (3, ann, "KV/Range", {"key": b"ann/", "range_end": b"z"}, DENIED),
                (3, ann, "KV/DeleteRange", {"key": b"ann/", "range_end": b"\0"}, DENIED),
                (4, ann, "Watch/Watch", {"create_request": {"range_end": b"\0"}}, DENIED),
                (5, ann, "Lease/LeaseRevoke", {"ID": 5}, DENIED),
                (5, ann, "Maintenance/Snapshot", {}, DENIED),
                (7, writer, "KV/Put", {"key": b"secret", "prev_kv": True}, DENIED),
                (7, writer, "KV/Txn",
                 {"success": [{"request_txn": {"success": [{"request_range": ALL}]}}]}, DENIED)):
            TAP.equal(outcome(client, method, **fields), want,
                      "%s: hole %d: %s is refused" % (transport, hole, method))
        TAP.equal([kv.key for kv in root.delete(prev_kv=True, **ALL).prev_kvs], [b"secret"],
                  "hole 6: no range contains the users")
        TAP.equal([result(nobody.begin("KV/Range", api.RangeRequest(key=b"ann/a"),
                                       metadata=[("authorization", scheme + ann.token)]))
                   for scheme in ("", "Bearer ", "Basic ")], [OK, OK, BAD_TOKEN],
                  "the token may come as `authorization`")
        auth(root, "RoleDelete", role="ann")
        auth(root, "RoleAdd", name="ann")
        authtest.grant(root, "ann", *OWN)
        TAP.equal(reads(ann), DENIED, "hole 9: a new role does not inherit a deleted one's users")


def both_transports():
    holes("own")
    holes("core")


def revoked_tokens():
    same = {"name": "ann", "password": authtest.password_of("ann")}
    with t4test.T4([FAST]) as server:
        root, ann = root_and_ann(server)
        for what, steps in (
                ("a password change", [("UserChangePassword", same)]),
                ("deleting the user", [("UserDelete", {"name": "ann"}), ("UserAdd", same),
                                       ("UserGrantRole", {"user": "ann", "role": "ann"})]),
                ("auth disable", [("AuthDisable", {}), ("AuthEnable", {})])):
            ann = log_in(server, "ann")
            watch = ann.watch_stream()
            before = watch.created(b"ann/a").canceled
            for method, fields in steps:
                auth(root, method, **fields)
            TAP.equal((before, reads(ann), watch.next().cancel_reason.endswith(BAD_TOKEN)),
                      (False, BAD_TOKEN, True), "hole 9: %s ends a token and its watch" % what)
            watch.cancel()


def log_order():
    """We hold the log's sync, so the writes are admitted before the change is published."""
    with t4test.T4([FAST], {"T4_TEST_HOLD_SYNC": "1"}) as server:
        root, ann = root_and_ann(server)
        root.lease_grant(1000, 5)
        # Each call starts when the server has counted the one before it.
        line = Client(server.address)

        def queued(*requests):
            held = server.log().count("sync is held")
            server.process.send_signal(signal.SIGUSR1)
            until(lambda: server.log().count("sync is held") > held)
            calls = []
            for token, method, message in requests:
                started = 'grpc_server_started_total{grpc_method="%s",grpc_service="etcdserverpb.' \
                    '%s",grpc_type="unary"}' % tuple(reversed(method.split("/")))
                before = metric(server, started)
                line.token = token
                calls.append(line.begin(method, message))
                until(lambda started=started, before=before: metric(server, started) > before)
            meanwhile = reads(ann)
            server.process.send_signal(signal.SIGUSR2)
            return [result(call) for call in calls] + [meanwhile]

        put = ("KV/Put", api.PutRequest(key=b"ann/a"))
        TAP.equal(queued((root.token, "KV/Put", api.PutRequest(key=b"secret", lease=5)),
                         (ann.token, "Lease/LeaseRevoke", api.LeaseRevokeRequest(ID=5))),
                  [OK, DENIED, OK], "an uncommitted key already protects its lease")
        TAP.equal(queued((ann.token, *put), (root.token, *REVOKE), (ann.token, *put)),
                  [OK, OK, DENIED, OK],
                  "a write behind an uncommitted revocation is refused; a read is not yet")
        auth(root, "AuthDisable")
        TAP.equal(queued((None, *put), (None, "Auth/AuthEnable", api.AuthEnableRequest()),
                         (None, *put)), [OK, OK, NO_USER, OK], "the same behind auth enable")


def streams():
    with t4test.T4([FAST]) as server:
        early = Client(server.start().address).watch_stream()
        early.created(b"a")
        root = enable(server)
        TAP.ok(early.next().cancel_reason.endswith(NO_USER), "auth enable ends anonymous watches")
        add_user(root, "ann", OWN)
        add_user(root, "news", (READWRITE, b"news"))
        auth(root, "UserGrantRole", user="ann", role="news")
        ann = log_in(server, "ann")
        lock = {"name": b"ann/lock"}
        root.call("Lock/Lock", api.LockRequest(lease=root.lease_grant(1000).ID, **lock))
        waiting = ann.begin("Lock/Lock", api.LockRequest(lease=ann.lease_grant(1000).ID, **lock))
        until(lambda: root.prefix(b"ann/lock").count == 2)
        observer = ann.call("Election/Observe", api.LeaderRequest(**lock))
        next(observer)
        watch = ann.watch_stream()
        lost, kept = watch.created(b"ann/a").watch_id, watch.created(b"news").watch_id
        root.call(*REVOKE)
        root.put(b"ann/a")
        root.put(b"news")
        first, second = watch.next(), watch.next()
        TAP.ok(first.watch_id == lost and first.canceled and not first.events
               and first.cancel_reason.endswith(DENIED), "a revocation cancels the watch", first)
        TAP.ok(second.watch_id == kept and second.events, "the stream's other watch continues")
        TAP.equal((result(waiting), result(observer)), (DENIED, DENIED),
                  "a waiting lock and an observer end too")
        TAP.ok(until(lambda: root.prefix(b"ann/lock").count == 1), "the lock's key is removed")
        watch.cancel()
        early.cancel()


def downloads():
    with t4test.T4([FAST]) as server:
        root, ann = root_and_ann(server)
        auth(root, "UserGrantRole", user="ann", role="root")
        for i in range(8):
            root.put(b"big/%d" % i, b"v" * 1000000)
        slow = Client(server.address, [("grpc.http2.bdp_probe", 0)], ann.token)
        calls = [slow.call("KV/RangeStream", api.RangeRequest(**ALL)),
                 slow.call("Maintenance/Snapshot", api.SnapshotRequest())]
        for call in calls:
            next(call)
        auth(root, "UserRevokeRole", name="ann", role="root")
        for call in calls:
            with contextlib.suppress(grpc.RpcError):
                list(call)
        TAP.equal([result(call) for call in calls], [DENIED] * 2,
                  "a revocation stops a range stream and a snapshot halfway")


def lost_disk():
    with storetest.DirStore() as store, \
            storetest.server(store, FAST, "--checkpoint-interval=200ms") as first, \
            storetest.server(store, FAST) as second:
        root, ann = root_and_ann(first)
        first.restart()
        TAP.equal(reads(Client(first.address, token=ann.token)), OK, "a token survives kill -9")
        root = Client(first.address, token=root.token)
        revision = root.put(b"secret", lease=root.lease_grant(1000, 5).ID).header.revision
        until(lambda: metric(first, "t4_checkpoint_revision") >= revision)
        add_user(root, "late", OWN)
        add_user(root, "reader", (READWRITE, b"secret"))
        first.stop()
        verified = t4("verify", "--object-store=" + store.plain_url)
        TAP.ok(verified.returncode == 0, "t4 verify accepts a store with users", verified.stdout)

        store.control("hold get sst/")
        ann = Client(second.start().address, token=ann.token)
        renewal = ann.keep_alive()
        renewal.send(api.LeaseKeepAliveRequest(ID=5))
        listing = ann.begin("Lease/LeaseLeases", api.LeaseLeasesRequest())
        TAP.equal((reads(Client(second.address)), reads(ann, b"secret"), renewal.next(0.2),
                   listing.done()), (NO_USER, DENIED, None, False),
                  "hole 8: a server on an empty disk knows the users before it has any key")
        delayed = log_in(second, "reader").begin("KV/Range", api.RangeRequest(key=b"secret"))
        auth(log_in(second, "root"), "RoleDelete", role="reader")
        store.control()
        TAP.equal(result(delayed), DENIED, "a read that waited for its data is checked again")
        TAP.equal(result(listing), DENIED, "the check of a lease waits for its keys")
        TAP.equal((reads(ann), reads(log_in(second, "late"))), (OK, OK),
                  "hole 8: tokens and passwords from the first server work")
        renewal.cancel()

        # The local log does not record that its last entry reached the store.
        log_in(second, "root").call(*REVOKE)
        second.kill()
        store.control("outage")
        second.start(wait=False)
        TAP.ok(until(lambda: "users or roles changed" in second.log(), 20),
               "in an outage, a restart does not serve with outdated permissions", second.log_tail())
        store.control()
        second.wait_ready()
        TAP.equal(reads(Client(second.address, token=ann.token)), DENIED, "the revocation holds")


def without_plugin():
    with tempfile.TemporaryDirectory() as folder, t4test.T4(["--plugin-dir=" + folder]) as server:
        plugins = os.path.join(t4test.BUILD_DIR, "plugins")
        for name in ("lmdb.so", "dir.so"):
            shutil.copy(os.path.join(plugins, name), folder)
        # Away from the build tree, the program finds no other plugin folder.
        server.binary = shutil.copy(server.binary, server.directory)
        client = Client(server.start().address)
        TAP.equal(outcome(client, "KV/Put", key=b"a"), OK, "a server without rbac works")
        TAP.ok("rbac.so" in outcome(client, "Auth/UserAdd", name="u"), "and says what users need")
        rbac = shutil.copy(os.path.join(plugins, "rbac.so"), folder)
        enable(server.restart(crash=False))
        server.stop()
        os.unlink(rbac)
        TAP.ok(server.start(wait=False).wait() == 1 and "plugin is missing" in server.log(),
               "with authentication on, it does not start without rbac", server.log_tail())


def trial():
    with t4test.T4([FAST, "--auth-trial"]) as server:
        nobody = Client(server.start().address)
        add_user(nobody, "ann", OWN)
        ann = log_in(server, "ann")
        nobody.put(b"secret", lease=nobody.lease_grant(1000, 5).ID)
        TAP.equal([reads(ann), reads(ann, b"other\n"), reads(ann, b"other"),
                   outcome(ann, "Watch/Watch", create_request=ALL),
                   outcome(ann, "Lease/LeaseRevoke", ID=5),
                   outcome(nobody, "Auth/Authenticate", name="ann", password="wrong")],
                  [OK] * 5 + ["etcdserver: authentication is not enabled"], "a trial refuses nothing")
        rows = [line.split("\t") for line in page(server.address, "/auth/trial")[1].splitlines()]
        TAP.equal([(row[2], row[3], row[5]) for row in rows if row[:2] == ["127.0.0.1", "ann"]],
                  [("Range", "2", DENIED), ("Watch", "1", DENIED), ("LeaseRevoke", "1", DENIED),
                   ("Authenticate", "1", BAD_LOGIN)], "it lists what it would refuse")
        TAP.ok(until(lambda: "x0a" in server.log()), "the log has the key, escaped")
        assert Rest(server).put("/quotas/users/ann", {"leases": 1}).status < 300
        TAP.equal([outcome(ann, "Lease/LeaseGrant", TTL=1000) for _ in range(2)], [OK] * 2, "a user's quota does not apply yet")
        enable(server)
        TAP.equal([outcome(ann, "Lease/LeaseGrant", TTL=1000) == OK for _ in range(2)], [True, False], "but after auth enable")
        TAP.equal((reads(ann), reads(ann, b"other"), page(server.address, "/auth/trial")[0]),
                  (OK, DENIED, 404), "auth enable ends the trial, and keeps its tokens")


def pages_and_secrets():
    password = authtest.password_of("ann")
    with t4test.T4([FAST, "--log-level=debug"]) as server:
        TAP.equal(page(server.start().address, "/status", basic("a:b"))[0], 200,
                  "/status ignores credentials while authentication is off")
        server.stop()
        root, ann = root_and_ann(server)
        ann.put(b"ann/a")
        for address in (server.address, server.metrics_address):
            TAP.equal([page(address, "/status", header)[0] for header in (
                None, "x", "Basic !", basic("ann"), basic("ann:x"), basic("ann:%s\0" % password),
                basic(password + ":ann"), basic("ann:" + password), "Bearer " + ann.token)],
                [401] * 7 + [200] * 2, "hole 10: /status needs a user")
        TAP.equal([page(server.address, path)[0] for path in ("/health", "/readyz", "/metrics")],
                  [200] * 3, "probes and metrics stay open, as in etcd")
        reflection = Client(server.address).channel.unary_unary(
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo").future(b"")
        TAP.equal(reflection.code().name, "UNIMPLEMENTED", "hole 10: there is no reflection")
        TAP.ok("malformed" in outcome(ann, "Auth/Authenticate", name="ann", password=password + "\0x"),
               "a password is not cut at a zero byte")
        shown = page(server.address, "/metrics")[1] + page(server.address, "/status", ann.token)[1]
        TAP.equal(server.stop(), 0, "the server stops cleanly")
        export = t4("wal", "export", "--data-dir=" + server.data_dir).stdout
        TAP.ok(any("ann/a" in line and '"user":"ann"' in line for line in export.splitlines()),
               "the log records who wrote a key", export)
        TAP.equal([line for line in export.splitlines()
                   if '"key":"auth/' in line and '"value_base64"' in line], [],
                  "t4 wal export hides the hashes and the token key")
        shown += server.log() + export
        TAP.equal([secret for secret in ("secret-of", root.token, ann.token, "$2a$")
                   if secret in shown], [], "no output has a password, a hash or a token")


def limits():
    with t4test.T4(["--auth-threads=1"]) as server:
        root = enable(server.start())
        TAP.ok("too long" in outcome(root, "Auth/RoleAdd", name="r" * 1025), "names have a limit")
        for i in range(12):
            auth(root, "RoleAdd", name=str(i))
            authtest.grant(root, str(i), WRITE, b"k" * 1400000)
        TAP.ok("16 MiB" in outcome(root, "Auth/RoleAdd", name="r"), "so do all accounts together")
        auth(root, "RoleDelete", role="0")
        add_user(root, "slow")
        auth(root, "UserChangePassword", name="slow",
             hashedPassword=base64.b64encode(b"$2a$31$" + b"." * 53))
        TAP.equal(outcome(root, "Auth/Authenticate", name="slow"), BAD_LOGIN,
                  "a hash that would take a day is refused")
        guesser = Client(server.address, [("grpc.use_local_subchannel_pool", 1)])
        guess = api.AuthenticateRequest(name="root", password="guess")
        guesses = [guesser.begin("Auth/Authenticate", guess, timeout=300) for _ in range(1400)]
        TAP.ok(until(lambda: any(call.done() and result(call) == "etcdserver: too many requests"
                                 for call in guesses)), "a flood of guesses fills the queue")
        TAP.ok(reads(log_in(server, "root")) == OK and sum(not g.done() for g in guesses) > 500,
               "root still logs in, ahead of the guesses")
        guesser.close()
        TAP.equal(server.stop(), 0, "the server stops cleanly")


def main():
    for part in (both_transports, revoked_tokens, log_order, streams, downloads, lost_disk,
                 without_plugin, trial, pages_and_secrets, limits):
        if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
            part()
    TAP.done()


main()
