#!/usr/bin/env python3
"""902_mirror_users.t - a mirror of an etcd with TLS and authentication, 3.7 and Debian's 3.4.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import mirrortest
import pki
import t4test
from authtest import BAD_TOKEN, DENIED, FAST, NO_USER, OK, READWRITE, add_user, auth, log_in, outcome, password_of
from clustertest import wait_for
from mirrortest import FENCED, Mirror, content, put
from storetest import until

TAP = t4test.Tap()


def long_key(etcd_root, root, monitor):
    def status(client):
        return client.call("Mirror/Status", authtest.request("Mirror/Status"))

    key = b"/hidden/" + b"k" * 16384
    etcd_root.put(key)
    TAP.ok(until(lambda: "/hidden/" in status(root).problem), "root sees which key stops the mirror")
    seen = wait_for("the problem", lambda: "16 KiB" in (problem := status(monitor).problem) and problem)
    TAP.ok("/hidden/" not in seen and "delete that key" in seen, "a monitor sees the problem without the key", seen)
    etcd_root.delete(key)
    etcd_root.compact(etcd_root.put(b"after").header.revision)
    until(lambda: getattr(authtest.attempt(root, "Mirror/Status", authtest.request("Mirror/Status")), "state", "") == "following")


def move(etcd, source, *flags):
    def check(good, name):
        TAP.ok(good, "%s: %s" % (etcd.name, name))

    def soon(condition):
        """etcd 3.4 has no auth revision, so there the mirror can only poll."""
        return until(condition) if etcd.is_old() else condition()

    root = authtest.enable(etcd)
    add_user(root, "app", (READWRITE, b"app/", b"app0"))
    root.put(b"secret", lease=root.lease_grant(600, 1).ID)
    check("role root" in Mirror(source, *flags, "--mirror-user=app:" + password_of("app")).refusal(),
          "the mirror's user must be an administrator")
    t4 = Mirror(source, *flags, "--mirror-user=root", "--mirror-password-file=" + pki.path("password")).start()
    t4.login = ["--user=root:" + password_of("root")]
    if flags:
        pki.cert("--client=client", "--days=5")
        check(until(lambda: "--mirror-cert" in t4.command("doctor").stdout), "t4 doctor announces the end of the mirror's certificate")
        pki.cert("--client=client")
        check(until(lambda: "--mirror-cert" not in t4.command("doctor").stdout), "until its file is renewed")
    app = log_in(t4, "app")
    check(until(lambda: put(app, b"app/a") == OK), "a user logs in with etcd's password, and writes")
    check((put(app, b"secret"), put(t4.client)) == (DENIED, NO_USER), "a forwarded write gains no rights")
    check({outcome(app, "Lease/LeaseRevoke", ID=1), put(app, b"app/b", lease=1), outcome(app, "Mirror/Promote"),
           outcome(app, "Lease/LeaseTimeToLive", ID=1, keys=True), outcome(app, "KV/Compact", revision=2)} == {DENIED},
          "nor does a request about another user's lease, a compaction or a promotion")
    check(put(app, b"app/b", lease=app.lease_grant(600, 2).ID) == OK and app.keep_alive().ask(2).TTL == 600,
          "the user's own lease works")
    authtest.grant(root, "app", READWRITE, b"more")
    check(soon(lambda: put(app, b"more") == OK), "a new permission in etcd applies, and the token stays valid")
    auth(root, "RoleRevokePermission", role="app", key=b"more")
    check(soon(lambda: put(app, b"more") == DENIED), "so does a revoked one")
    add_user(root, "late")
    check(soon(lambda: outcome(t4.client, "Auth/Authenticate", name="late", password=password_of("late")) == OK),
          "a new user can log in")
    late = log_in(t4, "late")
    auth(root, "RoleAdd", name="t4:monitor")
    auth(root, "UserGrantRole", user="late", role="t4:monitor")
    check(until(lambda: outcome(late, "Mirror/Status") == OK) and outcome(late, "Usage/List") == OK
          and outcome(late, "Mirror/Promote") == DENIED, "a predefined role that was granted in etcd applies")
    admin = log_in(t4, "root")
    if not etcd.is_old():
        long_key(root, admin, late)
    check(outcome(admin, "Usage/Disconnect", address="192.0.2.1") == OK
          and "mirrors etcd" in outcome(admin, "Usage/RevokeTokens", user="late"), "root can disconnect, but not revoke")
    auth(root, "UserChangePassword", name="root", password=password_of("root"))
    check(put(app, b"app/c") == OK, "the mirror logs in again when etcd drops its token")
    root = log_in(etcd, "root")
    auth(root, "UserChangePassword", name="late", password="changed")
    check("is fenced" in t4.command("mirror", "promote", "--force").stdout, "--force still fences a reachable etcd")
    check(put(log_in(t4, "late", "changed")) == DENIED and put(late) == BAD_TOKEN,
          "promote fetches the latest passwords")
    check(content(log_in(t4, "root")) == content(root) and put(app, b"app/d") == OK, "other tokens outlive it")
    etcd.kill()
    etcd.start(wait=False)
    until(lambda: outcome(etcd.client, "Auth/Authenticate", name="root", password=password_of("root")) == OK)
    root = log_in(etcd, "root")
    check({put(root), outcome(root, "KV/DeleteRange", key=b"secret"), outcome(root, "Lease/LeaseRevoke", ID=1)}
          == {FENCED}, "the fence survives a crash of etcd")
    pki.must(t4.command("mirror", "back", source, *t4.options[1:], "--unfence", "--finish"))
    check(content(log_in(t4, "root")) == content(root), "the way back uses the same credentials")
    check(password_of("root") not in t4.log(), "the log shows no password")
    t4.close()
    etcd.close()


def main():
    pki.cert()
    pki.write("password", password_of("root").encode() + b"\r\n")
    etcd = mirrortest.etcd(FAST, "--client-cert-auth", "--trusted-ca-file=" + pki.path("ca.pem"), kind=pki.Etcd).start()
    log = Mirror(etcd.url, "--mirror-user=root:hush").refusal()
    TAP.ok("with --mirror-cacert" in log and "hush" not in log, "an untrusted etcd is refused, with the remedy", log)
    move(etcd, etcd.url, "--mirror-cacert=" + pki.path("ca.pem"), "--mirror-cert=" + pki.path("client.pem"),
         "--mirror-key=" + pki.path("client.key"))
    etcd = mirrortest.etcd(FAST, debian=True).start()
    move(etcd, etcd.address)
    TAP.done()


main()
