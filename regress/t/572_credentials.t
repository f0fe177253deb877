#!/usr/bin/env python3
"""572_credentials.t - expiry, JWT exchanged with a real etcd, and certificates as user names.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import t4test
from authtest import (BAD_TOKEN, DENIED, FAST, NO_USER, OK, OLD_TOKEN, READ,
                      add_user, auth, enable, log_in, make_jwt, outcome, password_of, request)
from branchtest import Family, ask, must, start
from etcdclient import Client
from storetest import until

TAP = t4test.Tap()
FOLDER = tempfile.TemporaryDirectory(prefix="t4-572-")
KEYS = pathlib.Path(FOLDER.name)
SECRET = b"a secret\n"


def run(*argv):
    return subprocess.run(argv, cwd=KEYS, check=True, capture_output=True, text=True).stdout


def make_keys():
    (KEYS / "secret").write_bytes(SECRET)
    run("openssl", "genrsa", "-traditional", "-out", "rsa", "2048")
    run("openssl", "pkey", "-in", "rsa", "-pubout", "-out", "rsa.pub")
    run("openssl", "ecparam", "-genkey", "-noout", "-name", "secp521r1", "-out", "p521")
    run("openssl", "genpkey", "-algorithm", "ed25519", "-out", "ed25519")
    run(t4test.T4.binary, "cert", "--dir=.", "--client=ann")


def jwt(method, private=None, public=None):
    files = [",%s=%s" % (option, KEYS / name)
             for option, name in (("priv-key", private), ("pub-key", public)) if name]
    return [FAST, "--auth-token=jwt,sign-method=" + method + "".join(files)]


def tries(server, token, method="Auth/UserList"):
    return outcome(Client(server.address, token=token), method)


def expiry():
    with t4test.T4([FAST, "--auth-token-ttl=1"]) as server:
        root = enable(server.start())

        def renewed():
            """Logs in with the old token still attached, as clients do."""
            root.token = auth(root, "Authenticate", name="root", password=password_of("root")).token
            return root

        # On a busy machine, a token can expire before its first use.
        while (watch := renewed().watch_stream()).created(b"a").cancel_reason.endswith(BAD_TOKEN):
            watch.cancel()
        deadline = time.time() + 1.1  # asking the server would extend the token
        until(lambda: time.time() > deadline)
        TAP.equal(tries(server, root.token), BAD_TOKEN, "an unused token expires")
        until(lambda: outcome(renewed(), "Auth/RoleAdd", name="unrelated") == OK)
        until(lambda: outcome(renewed(), "KV/Put", key=b"a") == OK)
        TAP.ok(watch.next().events, "its watch continues, even when it is checked again")
        watch.cancel()


def with_etcd():
    for method, *files in (("RS256", "rsa", "rsa.pub"), ("PS384", "rsa"), ("ES512", "p521"),
                           ("EdDSA", "ed25519")):
        options = jwt(method, *files)
        with t4test.Etcd(options + ["--heartbeat-interval=10", "--election-timeout=100"]) as etcd, \
                t4test.T4(options) as server:
            ours, theirs = enable(server.start()).token, enable(etcd.start()).token
            TAP.equal((tries(etcd, ours), tries(server, theirs)), (OK, OK),
                      method + ": t4 and etcd accept each other's tokens")


def revoking(server, root):
    def outcomes():
        return [tries(server, token, "Maintenance/Status") for token in tokens]

    tokens = [log_in(server, "ann").token] + [make_jwt(SECRET, username="ann", revision=2**50, **claim)
                                              for claim in ({"iat": 1}, {}, {"iat": time.time() + 9000})]
    before = outcomes()
    outcome(root, "Usage/RevokeTokens", user="ann")
    tokens.append(log_in(server, "ann").token)
    TAP.equal((before, outcomes()), ([OK] * 4, [OLD_TOKEN, BAD_TOKEN, BAD_TOKEN, OK, OK]),
              "root revokes the JWTs so far, even those with a very high revision")
    outcome(root, "Usage/RevokeTokens", user="ann", undo=True)
    TAP.equal(outcomes(), [OLD_TOKEN] + [OK] * 4, "and can undo that for another service's")


def revoking_in_branches():
    def revoke(server, name):
        assert outcome(log_in(server, "root"), "Usage/RevokeTokens", user=name) == OK

    def outcomes(server, **issued):
        for name in issued:
            outcome(log_in(server, "root"), "Auth/UserAdd", name=name, password="pw")
        return [tries(server, make_jwt(SECRET, username=name, revision=2**50, iat=at), "Maintenance/Status")
                for name, at in issued.items()]

    options = jwt("HS256", "secret")
    with Family() as family:
        main = family.start("main", *options)
        root = enable(main)
        for name in ("ann", "bob", "eve"):
            add_user(root, name)
        revoke(main, "ann")
        revoke(main, "bob")
        must(ask(main, "branch", "fork", "a", "--reset-users", "--new-user-password-file=-",
                 "--user=root:" + password_of("root"), text=password_of("root") + "\n"))
        branch = family.start("a", *options)
        TAP.equal(outcomes(branch, ann=1, bob=1, eve=1), [BAD_TOKEN, BAD_TOKEN, OK], "a branch with its own users keeps revocations")
        between = int(time.time()) + 1
        until(lambda: time.time() > between + 0.01)
        revoke(main, "ann")
        revoke(branch, "bob")
        revoke(branch, "eve")
        main.stop()
        branch.stop()
        must(family.run("branch", "promote", "a"))
        TAP.equal(outcomes(start(branch), ann=between, bob=between, eve=between, root=between), [BAD_TOKEN] * 3 + [OK],
                  "a promotion keeps the later revocation of parent and branch")


def claims():
    with t4test.T4(jwt("HS256", "secret")) as server, t4test.T4(jwt("HS256", "secret")) as other:
        root = enable(server.start())
        good = {"username": "root", "revision": 4}
        TAP.equal(tries(server, make_jwt(SECRET, **good)), OK, "another service can issue tokens")
        for what, token in (
                ("no signature", make_jwt(SECRET, "none", **good).rpartition(".")[0] + "."),
                ("another algorithm", make_jwt(SECRET, "HS512", **good)),
                ("a start in the future", make_jwt(SECRET, nbf=1e11, **good)),
                ("text as its expiry", make_jwt(SECRET, exp="never", **good)),
                ("no revision", make_jwt(SECRET, username="root")),
                ("a zero byte in the name", make_jwt(SECRET, username="root\0x", revision=4)),
                ("another database's id", enable(other.start()).token)):
            TAP.equal(tries(server, token), BAD_TOKEN, "refused: a JWT with " + what)
        add_user(root, "ann")
        revoking(server, root)
        ann = log_in(server, "ann")
        auth(root, "UserDelete", name="ann")
        TAP.equal(tries(server, ann.token, "Maintenance/Status"), OLD_TOKEN,
                  "deleting its user revokes a JWT")
        auth(root, "UserChangePassword", name="root", password="new")
        TAP.equal(tries(server, root.token), OLD_TOKEN, "so does a new password")
        root = log_in(server, "root", "new")
        auth(root, "AuthDisable")
        auth(root, "AuthEnable")
        TAP.equal(tries(server, root.token), OLD_TOKEN, "and auth disable")


def settings():
    with t4test.T4(jwt("ES256", "server.key")) as server:
        token = enable(server.start()).token
        TAP.equal(tries(server, token + "AAAA"), BAD_TOKEN, "refused: a JWT with bytes after its signature")
        server.options = jwt("ES256", public="server.pem")
        server.restart(crash=False)
        TAP.equal(tries(server, token), OK, "a certificate is enough to verify tokens")
        TAP.ok("verify-only" in outcome(Client(server.address), "Auth/Authenticate", name="root",
                                        password=password_of("root")), "but not to issue them")
    for options, text in ((["--auth-token=fancy"], "simple or jwt"), (jwt("none"), "sign-method"),
                          (jwt("RS256"), "needs priv-key"), (jwt("ES256", "p521"), "521 bits"),
                          (jwt("RS256,tll=1m"), "option 2"), (jwt("RS256", "secret"), "no unencrypted"),
                          (jwt("ES256", "server.key", "ca.pem"), "not a pair"),
                          (jwt("HS256", "pasted-key"), "priv-key file"),
                          (jwt("RS256", "pasted-key"), "priv-key file"),
                          (["--bcrypt-cost=3"], "bcrypt_cost"), (["--auth-plugin=lmdb"], "has no")):
        with t4test.T4(options) as server:
            TAP.ok(server.start(wait=False).wait() == 1 and text in server.log()
                   and "pasted-key" not in server.log(), "the start fails: " + text, server.log())


def certificates():
    secure = "127.0.0.1:%d" % t4test.free_port()

    def as_ann(key, *metadata, method="KV/Range"):
        client = Client(secure)
        client.channel = grpc.secure_channel(secure, grpc.ssl_channel_credentials(
            *((KEYS / name).read_bytes() for name in ("ca.pem", "ann.key", "ann.pem"))),
            t4test.CHANNEL_OPTIONS)
        error = client.begin(method, request(method, **({"key": key} if key else {})),
                             metadata=metadata, wait_for_ready=True).exception()
        return error.details() if error else OK

    with t4test.T4([FAST] + ["--client-tls-%s=%s" % (flag, KEYS / name) for flag, name in (
            ("cert", "server.pem"), ("key", "server.key"), ("ca", "ca.pem"))]) as server:
        server.options.append("--listen=http://%s,https://%s" % (server.address, secure))
        root = enable(server.start())
        add_user(root, "ann", (READ, b"a"))
        TAP.equal(as_ann(b"a"), NO_USER, "a certificate names no user without --client-cert-auth")
        server.options.append("--client-cert-auth")
        server.restart(crash=False)
        TAP.equal((as_ann(b"a"), as_ann(b"b")), (OK, DENIED), "with it, the CN is the user")
        TAP.equal((as_ann(b"b", ("token", root.token)), as_ann(b"a", ("token", "x"))),
                  (OK, BAD_TOKEN), "a token wins, even an invalid one")
        TAP.equal(as_ann(b"a", ("grpcgateway-accept", "*/*")), NO_USER,
                  "a gateway does not lend its certificate to its clients")
        TAP.ok("revision" in run("curl", "-s", "--cacert", "ca.pem", "--cert", "ann.pem", "--key",
                                 "ann.key", "https://%s/status" % secure), "/status accepts it")
        auth(log_in(server, "root"), "UserDelete", name="ann")
        TAP.equal(as_ann(b"a"), DENIED, "an unknown name may read nothing")
        for method in ("Lease/LeaseGrant", "Lease/LeaseRevoke", "Lease/LeaseLeases", "Cluster/MemberList"):
            TAP.equal(as_ann(None, method=method), DENIED, "nor call " + method)


def main():
    if t4test.Etcd.find() is None:
        TAP.skip_all("no etcd was built")
    for part in (make_keys, expiry, with_etcd, claims, revoking_in_branches, settings, certificates):
        if part is not with_etcd or not t4test.Etcd().is_old():  # make check-more has a current one
            part()
    TAP.done()


main()
