#!/usr/bin/env python3
"""850_openid.t - stacked auth plugins, and foreign identities from contrib/openid.

PyJWT makes the tokens and key sets, so they come from an independent implementation.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import textwrap
import time
import urllib.error
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import enginetest
import grpc
import jwt
import t4test
from authtest import (BAD_TOKEN, DENIED, FAST, OK, READ, READWRITE, add_user, auth, base64url, enable,
                      grant, log_in, make_jwt, outcome, password_of, request)
from branchtest import ask, must
from calltest import PATIENT, Scripts, fails, failure
from clustertest import DIRECT, Cluster, retry
from cryptography.hazmat.primitives import serialization as form
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from openidtest import Plugin, replace, t4
from storetest import until

TAP = t4test.Tap()
GUIDE = pathlib.Path(t4test.SRC_DIR, "sql-like-docs/guide/openid.md").read_text()
ROLES = re.search(r"^# ROLE .*?(?=^```)", GUIDE, re.M | re.S)[0]
ISSUER, OTHER = "https://id.example.com", "https://other.example.com"
RSA = rsa.generate_private_key(65537, 2048)
NEXT = ec.derive_private_key(851, ec.SECP256R1())
KEYS = {**{kind + bits: RSA for kind in ("RS", "PS") for bits in ("256", "384", "512")},
        "ES256": ec.derive_private_key(850, ec.SECP256R1()),
        "ES384": ec.derive_private_key(850, ec.SECP384R1()),
        "ES512": ec.derive_private_key(850, ec.SECP521R1()),
        "EdDSA": ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))}
CLAIMS = {"iss": ISSUER, "aud": "t4", "sub": "ann", "exp": int(time.time()) + 86400, "groups": ["Shop Team"]}


def jwk(algorithm, key, **more):
    text = jwt.algorithms.get_default_algorithms()[algorithm].to_jwk(key.public_key())
    return {**json.loads(text), "kid": algorithm, "alg": algorithm, **more}


JWKS = json.dumps({"keys": [{"kty": "future"}, jwk("ES256", NEXT, use="enc"),
                            *(jwk(*pair) for pair in KEYS.items())]}, indent=1) + "\n"


def pem(key, kind=form.PublicFormat.SubjectPublicKeyInfo):
    return key.public_key().public_bytes(form.Encoding.PEM, kind).decode()


def token(algorithm="ES256", key=None, header=None, **changes):
    claims = {name: value for name, value in {**CLAIMS, **changes}.items() if value is not None}
    return jwt.encode(claims, jwt.Key.load(key or KEYS[algorithm], algorithm), algorithm, {"kid": algorithm, **(header or {})})


def token_of_length(n):
    """At most n bytes, and at most three fewer."""
    return token(padding="x" * ((n - len(token(padding=""))) * 3 // 4 - 1))


def send(text, method="KV/Range", key=b"/shop/a"):
    anybody.token = text
    return outcome(anybody, method, **({"key": key} if key else {}))


def eventually(text, expected, name):
    TAP.ok(until(lambda: send(text) == expected, 120), name)


def set_up(member):
    admin = Scripts(member.address, token=enable(member).token)
    add_user(admin, "shop", (READWRITE, b"/shop/", b"/shop0"))
    add_user(admin, "reader", (READ, b"/", b"0"))
    return admin


def good_tokens():
    for algorithm in KEYS:
        TAP.equal(send(token(algorithm)), OK, algorithm + " is accepted")
    TAP.equal(send("Bearer " + token(aud=["x", "t4"], nbf=1)), OK, "so are Bearer and a list of audiences")
    TAP.equal([send(scheme + token()) for scheme in ("bearer ", "BEARER  ", "Bearer")],
              [OK, OK, BAD_TOKEN], "the scheme has any case")
    TAP.equal(send(token(), key=b"/other"), DENIED, "the role limits the keys")
    nested = token(realm_access={"roles": ["auditor"]})
    TAP.equal([send(nested, key=b"/other"), send(nested, "KV/Put")], [OK, OK], "the roles of all lines add up")
    TAP.equal(send(token(sub="root", username="root", groups=["root", "Shop Team"]), "Auth/UserList", None),
              DENIED, "a subject or group called root is not root")
    TAP.equal([send(token(email="ops@example.com", email_verified=verified), "Auth/UserList", None)
               for verified in (True, False, None)], [OK, DENIED, DENIED], "only a verified address counts")
    outcome(root, "Quota/Set", subject="role", name=b"shop", limits=[{"name": "leases", "limit": 1}])
    TAP.equal([send(token(sub=name), "Lease/LeaseGrant", None) == OK for name in ("x", "x", "y")], [True, False, True],
              "a role's quota applies to each identity")
    outcome(root, "Quota/Remove", subject="role", name=b"shop")
    twin = token(sub="twin")
    before = send(twin)
    add_user(root, "openid:twin")
    TAP.equal([before, send(twin)], [OK, BAD_TOKEN], "an identity cannot share a local user's name")
    TAP.equal([send(token(key=key, iss=OTHER, login="bob")) for key in (NEXT, None)], [OK, BAD_TOKEN],
              "the next plugin serves a second issuer, with its own keys")


def branches():
    must(ask(server, "branch", "fork", "blue", "--user=root:" + password_of("root")))

    def works(audience, branch):
        try:
            anybody.token = token(aud=audience)
            return bool(anybody.call("KV/Range", request("KV/Range", key=b"/shop/a"), metadata=[("t4-branch", branch)]))
        except grpc.RpcError as error:
            return error.details()

    TAP.equal([[works(audience, branch) for branch in ("main", "blue")] for audience in ("t4", "t4/blue", ["t4/blue", "t4"], "t4/blu")],
              [[True, BAD_TOKEN], [BAD_TOKEN, True], [True, True], [BAD_TOKEN, BAD_TOKEN]], "the audience chooses the database")


def bad_tokens():
    head, body, signature = token().split(".")
    twice = json.dumps(CLAIMS)[:-1] + ', "sub": "bob"}'
    for what, text in {
        "another audience": token(aud="t44"), "no audience": token(aud=None),
        "another issuer": token(iss=ISSUER + "/"), "no issuer": token(iss=None),
        "expired": token(exp=time.time() - 1), "no expiry": token(exp=None),
        "expiry as text": token(exp="9999999999"), "endless": token(exp=1e300),
        "not valid yet": token(nbf=CLAIMS["exp"]), "no subject": token(sub=None),
        "empty subject": token(sub=""), "long subject": token(sub="a" * 513),
        "line break in the subject": token(sub="a\nroot"), "NUL in a group": token(groups=["Shop Team\0x"]),
        "no mapped role": token(groups=["shop"]), "encryption key": token(key=NEXT),
        "its own key": token(key=NEXT, header={"jwk": jwk("ES256", NEXT)}),
        "unknown key ID": token(header={"kid": "x"}), "crit": token(header={"crit": ["x"]}),
        "key of another algorithm": token("PS256", header={"kid": "RS256"}),
        "unsigned": jwt.encode(CLAIMS, None, "none"),
        "HMAC with the public key": make_jwt(pem(RSA).encode(), **CLAIMS),
        "changed claims": f"{head}.{token(sub='bob').split('.')[1]}.{signature}",
        "zero signature": f"{head}.{body}.{base64url(bytes(64))}",
        "short signature": f"{head}.{body}.{signature[:40]}", "two parts": f"{head}.{body}",
        "duplicate claim": jwt.api_jws.encode(twice.encode(), jwt.Key.load(RSA, "RS256"), "RS256"),
        "deep nesting": f"{head}.{base64url(b'[' * 4000)}.{signature}", "dots": "." * 20,
    }.items():
        TAP.equal(send(text), BAD_TOKEN, "refused: " + what)
    TAP.ok(until(lambda: send(token(sub="")) == BAD_TOKEN and "name or a role is empty" in server.log(), 30),
           "the log tells a bad name from a wrong audience")
    TAP.ok("refused a token" in server.log() and body not in server.log(), "the log has reasons, but no token")


def scripts_and_watches():
    ann = Scripts(server.address, token=token())
    root.load("m", 'function put(key) kv.put(key, caller.user .. " " .. caller.roles[1]) end\n'
                   'function take() if kv.exists("/shop/job") then kv.delete("/shop/job") else kv.wait() end end')
    fails(TAP, failure(ann.run, "m.put", "/shop/w"), "PERMISSION_DENIED", "", "a call needs CALL")
    watch = ann.watch_stream()
    watch.created(b"/shop/w")
    others = [token(sub=str(i), padding="x" * 5000) for i in range(1300)]
    TAP.equal({send(text) for text in others}, {OK}, "more tokens than the cache holds are accepted")
    grant(root, "shop", 100, b"m.put")
    ann.run("m.put", "/shop/w")
    TAP.equal(watch.next().events[0].kv.value, b"openid:ann shop",
              "a script sees the name and roles, and a watch outlives its cache entry")
    fails(TAP, failure(ann.run, "m.put", "/other"), "PERMISSION_DENIED", "", "the roles limit the script")
    auth(root, "RoleRevokePermission", role="shop", key=b"/shop/", range_end=b"/shop0")
    root.put(b"/shop/w")
    TAP.ok(DENIED in watch.next().cancel_reason, "the watch ends with the role's permission")
    watch.cancel()
    grant(root, "shop", READWRITE, b"/shop/", b"/shop0")
    grant(root, "shop", 100, b"m.take")
    brief = token(exp=time.time() + 3)
    watch = Scripts(server.address, token=brief).watch_stream()
    watch.created(b"/shop/w")
    call = Scripts(server.address, token=brief).start("m.take", wait_ms=250000)
    eventually(brief, BAD_TOKEN, "use does not extend a cached token")
    root.put(b"/shop/job")
    TAP.equal((failure(call.result).split(":")[0], root.range(b"/shop/job").count), ("UNAUTHENTICATED", 1), "a waiting call ends with its token")
    root.put(b"/shop/w")
    TAP.ok(watch.next().events, "a watch outlives its token")
    auth(root, "RoleAdd", name="any change")
    root.put(b"/shop/w")
    TAP.ok(BAD_TOKEN in watch.next().cancel_reason, "until the users or roles change")
    watch.cancel()


def revoking():
    old, timeless = token(sub="eve", iat=int(time.time()) - 1), token(sub="eve")
    watch = Scripts(server.address, token=old).watch_stream()
    watch.created(b"/shop/w")
    revision = root.revision()
    TAP.equal([outcome(root, "Usage/RevokeTokens", user=name) for name in ("openid:eve", "opneid:eve")],
              [OK, "etcdserver: user name not found"], "root revokes an identity's tokens")
    TAP.ok(BAD_TOKEN in watch.next().cancel_reason, "which ends its watch")
    watch.cancel()
    root.put(b"/shop/w")
    TAP.equal(outcome(root, "Branch/Restore", revision=revision, with_users=True), OK, "root restores earlier users")
    root.token = log_in(server, "root").token
    TAP.equal([send(text) for text in (old, timeless, token(sub="eve", iat=time.time() + 60), token())], [BAD_TOKEN, BAD_TOKEN, OK, OK],
              "the tokens stay refused; later ones and those of others work")
    saved, lines, converted = (os.path.join(scratch, name) for name in ("saved.db", "lines.ndjson", "converted.db"))
    must(ask(server, "snapshot", "save", saved, "--user=root:" + password_of("root")))
    must(t4("export", "--from=" + saved, lines))
    must(t4("export", "--from=" + lines, "--format=snapshot", converted))
    for path, what in ((saved, "a snapshot"), (converted, "NDJSON")):
        with t4test.T4(["--auth-plugin=rbac,openid", *common, "--from-snapshot=" + path]) as copy:
            copy.start()
            TAP.equal([outcome(Scripts(copy.address, token=text), "KV/Range", key=b"/shop/a") for text in (old, token(sub="eve", iat=time.time() + 60), token())],
                      [BAD_TOKEN, OK, OK], what + " keeps the revocation")


def page(text, url=None, body=None):
    request = urllib.request.Request(url or f"http://{server.metrics_address}/status", body,
                                     headers={"Authorization": "bearer " + text})
    try:
        return DIRECT.open(request, timeout=120).status
    except urllib.error.HTTPError as error:
        return error.code


def long_tokens():
    longest, excessive = token_of_length(16384), token_of_length(16390)
    TAP.equal([send(longest), page(longest), page(longest, f"http://{server.address}/t4/v1/whoami"),
               page(longest, f"http://{server.address}/v3/kv/range", b'{"key": "L3Nob3AvYQ=="}')],
              [OK, 200, 200, 200], "gRPC, pages, REST and the gateway take a token of 16 KiB")
    TAP.ok(until(lambda: send(excessive) == BAD_TOKEN and "longer than 16 KiB" in server.log(), 120),
           "a longer one is refused, and the log says why")


def token_file():
    path = scratch + "/token"
    get = ["get", "/shop/none", "--endpoints=" + server.address, "--command-timeout=2m", "--dial-timeout=2m"]
    replace(path, (token() + " \r\n").encode("utf-16"))
    TAP.equal(t4(*get, T4_TOKEN_FILE=path), (0, ""), "the client reads a token file, even from PowerShell")
    replace(path, "\n")
    TAP.ok("one token" in t4(*get, "--token-file=" + path)[1], "and explains an empty one")
    TAP.equal(t4(*get, "--user=shop:secret-of-shop", T4_TOKEN_FILE=path), (0, ""), "--user overrides the variable")

    old, new = token(), token(key=NEXT)
    replace(path, old)
    first = root.put(b"/shop/r", b"first").header.revision
    with subprocess.Popen(["timeout", "200", t4test.T4.binary, "watch", "/shop/r", f"--rev={first}", *get[2:],
                           "--token-file=" + path], stdout=subprocess.PIPE, text=True) as watch:
        TAP.ok("first\n" in watch.stdout, "t4 watch works with the file")
        replace(path, new)
        replace(plugin.keys, textwrap.indent(pem(RSA, form.PublicFormat.PKCS1) + pem(NEXT), "  "))
        eventually(new, OK, "a new key is accepted without a restart")
        eventually(old, BAD_TOKEN, "a cached token ends with its key")
        auth(root, "RoleAdd", name="recheck")
        root.put(b"/shop/r", b"second")
        TAP.ok("second\n" in watch.stdout, "t4 watch continues with the rotated token")
        watch.terminate()


def is_asleep(thread):
    return any(f"({thread}) S " in stat for stat in server.threads("stat"))


def reloading():
    TAP.ok(until(lambda: all(is_asleep("t4-auth-keys") for _ in range(10)), 30), "the server rests between two looks at the files")
    replace(plugin.keys, JWKS[:100])
    TAP.ok(until(lambda: "invalid JSON" in server.log(), 120), "a broken key file is logged")
    cached = token("RS256", sub="new")
    TAP.equal(send(cached), OK, "and the old keys stay")
    replace(plugin.roles, "reader sub bob\n")
    eventually(cached, BAD_TOKEN, "the role file is still reloaded")
    replace(plugin.keys, '{"keys": []}')
    eventually(token("RS256", sub="bob"), BAD_TOKEN, "an empty key set refuses every token")


def bad_settings():
    private = RSA.private_bytes(form.Encoding.PEM, form.PrivateFormat.PKCS8, form.NoEncryption())
    for expected, stack, keys, roles in (
            ("key 1 is private", "rbac,openid", private, ROLES),
            ("2048 to 8192", "rbac,openid", pem(rsa.generate_private_key(65537, 1024)), ROLES),
            ("key 2 is malformed", "rbac,openid", pem(NEXT) + pem(RSA)[:99], ROLES),
            ("limit of 32", "rbac,openid", pem(NEXT) * 33, ROLES),
            ("jwks_uri", "rbac,openid", '{"issuer": "x"}', ROLES),
            ("line 2 must", "rbac,openid", JWKS, "\nshop groups\n"),
            ("cannot be first", "openid,rbac", JWKS, ROLES),
            ("twice", "rbac,openid,openid", JWKS, ROLES)):
        replace(plugin.keys, keys)
        replace(plugin.roles, roles)
        with t4test.T4(["--auth-plugin=" + stack, *common]) as refused:
            status, output = t4(*refused.argv()[1:])
            TAP.ok(status != 0 and expected in output, "no start: " + expected, output)


def origin(member, key):
    return json.loads(t4("inspect", "history", "--data-dir=" + member.data_dir, "--origin", "--json",
                         key)[1].splitlines()[0])["user"]


def follower():
    with Cluster("--auth-plugin=rbac,openid", "--election-timeout=60000", *common) as cluster:
        leader, member = cluster.start(2)
        set_up(leader)
        retry(log_in, member, "root")  # makes the follower catch up
        ann = Scripts(member.address, token=token(sub="a" * 248))
        retry(ann.put, b"/shop/f")
        TAP.equal(outcome(ann, "KV/Put", key=b"/other"), DENIED, "a follower enforces the roles")
        ann.token = token_of_length(16384)
        TAP.equal(outcome(ann, "KV/Put", key=b"/shop/long"), OK, "and forwards a token of 16 KiB")
        ann.token = token(exp=1)
        TAP.equal(outcome(ann, "KV/Put", key=b"/shop/f"), BAD_TOKEN, "it enforces the expiry")
        leader.kill()
        TAP.equal(origin(leader, "/shop/f"), "openid:" + "a" * 248, "a forwarded write keeps its origin")


def systemd():
    """Expands the guide's drop-in as systemd would."""
    drop_in = re.search(r"^\[Service\].*?(?=^```)", GUIDE, re.M | re.S)[0]
    variables = dict(line.replace("%d", scratch).split("=", 1)
                     for line in re.findall(r"^Environment=(.*)", drop_in, re.M))
    TAP.equal([f"{scratch}/{name}" for name in re.findall(r"^LoadCredential=(.*):", drop_in, re.M)],
              [plugin.keys, plugin.roles], "the drop-in loads both files")
    with t4test.T4([FAST, "--plugin-dir=" + plugin.folder], variables) as unit:
        set_up(unit.start())
        TAP.equal(outcome(Scripts(unit.address, token=token()), "KV/Put", key=b"/shop/a"), OK,
                  "and its variables configure the plugin")


with tempfile.TemporaryDirectory(prefix="t4-850-") as scratch:
    plugin, second = Plugin(TAP, scratch), Plugin(TAP, scratch, "second")
    common = [FAST, "--plugin-dir=" + plugin.folder, *plugin.options(ISSUER, leeway="0s")]
    bad_settings()
    replace(plugin.keys, JWKS.replace("\n", "\r\n").encode("utf-16"))
    replace(second.keys, json.dumps(jwk("ES256", NEXT)))
    replace(second.roles, "reader login bob")
    enginetest.passes(TAP, "openid", 8, *plugin.options(ISSUER, "--set"), plugin.folder + "/openid.so")
    follower()
    systemd()
    with t4test.T4(["--auth-plugin=rbac,openid,second", *common, *PATIENT, f"--audit-log={scratch}/audit",
                    *second.options(OTHER, name_claim="login")]) as server:
        root, anybody = set_up(server.start()), Scripts(server.address)
        good_tokens()
        branches()
        bad_tokens()
        scripts_and_watches()
        TAP.equal([page(token()), page(token(exp=1))], [200, 401], "HTTP pages take the token")
        long_tokens()
        revoking()
        token_file()
        reloading()
        TAP.ok(server.stop() == 0, "the server stops cleanly", server.log_tail(60))
        TAP.equal(origin(server, "/shop/a"), "openid:ann", "the log records the identity")
        TAP.ok('"second:bob"' in pathlib.Path(scratch, "audit").read_text(), "so does the audit log")
TAP.done()
