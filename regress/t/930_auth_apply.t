#!/usr/bin/env python3
"""930_auth_apply.t - t4 auth apply makes users and roles match a file.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from clustertest import Cluster

TAP = t4test.Tap()
with open(t4test.SRC_DIR + "/sql-like-docs/ref/t4-auth.md") as page:
    MANUAL = re.search(r"```json\n(.*?)```", page.read(), re.S)[1]
FILE = json.loads(MANUAL)


def t4(*words, user="root:first"):
    done = pki.t4(*words, "--endpoints=" + server.address, "--command-timeout=50s", "--user=" + user)
    return done.returncode, done.stdout


def apply(*flags, file=FILE, **login):
    pki.write("etc/users.json", file if isinstance(file, bytes) else json.dumps(file).encode())
    return t4("auth", "apply", "etc/users.json", *flags, **login)


def shop(*permissions):
    return dict(FILE, roles={"shop": permissions})


os.mkdir(pki.path("etc"))
pki.write("etc/root.password", b"first\n")
pki.write("etc/web.password", b"first")
pki.write("etc/empty", b"")
with t4test.T4(["--bcrypt-cost=4"]) as server:
    TAP.equal(apply("--wait=1ms")[0], 1, "--wait gives up without a server")
    server.start()
    for reason, file in (
            ("invalid JSON", b"hunter"),
            ("the file has no such user", dict(FILE, quotas={"users": {"ann": {"leases": 1}}})),
            ("cannot have the limit bytes", dict(FILE, quotas={"users": {"web": {"bytes": 1}}})),
            ("bytes has an invalid value", dict(FILE, quotas={"prefixes": {"a": {"bytes": "much"}}})),
            ("duplicate name", b'{"users": {}, "users": {}}'),
            ("root is missing", {"users": {}}),
            ("needs the role root", {"users": {"root": {}}}),
            ("password", {"users": {"root": {"roles": ["root"], "password": "hunter"}}}),
            ("empty", {"users": {"root": {"roles": ["root"], "password_file": "empty"}}}),
            ("user web: the file has no role shop", dict(FILE, roles={})),
            ("either a prefix or a key", shop({"access": "read"})),
            ("access must be", shop({"access": "all", "key": "k"})),
            ("same range", shop({"access": "read", "key": "k"}, {"access": "write", "key": "k"}))):
        status, output = apply(file=file)
        TAP.ok(status == 2 and reason in output and "hunter" not in output, "refused: " + reason, output)
    TAP.equal(t4("role", "list"), (0, ""), "a refused file changes nothing")

    t4("user", "add", "web:outdated")
    TAP.equal(apply()[0], 0, "the manual's file applies")
    TAP.equal([t4("put", key, "v", user="web:first")[0] for key in ("/shop/a", "/version")], [0, 1],
              "the user has its password and permissions")
    before = t4("auth", "status")
    TAP.equal((apply(), t4("auth", "status")), ((0, ""), before), "a second run changes nothing")
    TAP.equal(apply(user="root:wrong")[0], 1, "a wrong login fails")

    t4("quota", "set", "role", "shop", "--watchers=1")
    t4("quota", "set", "user", "web", "--leases=1")
    TAP.equal(apply("--prune", file={name: FILE[name] for name in ("users", "roles")}), (0, ""), "a file need not have quotas")
    TAP.equal(apply("--prune"), (0, "Quota of role shop set\nQuota of user web removed\n"), "if it has, they are applied")
    TAP.equal([json.loads(line)["limit"] for line in t4("quota", "list", "--json")[1].splitlines()], [64 << 20, 500, 100],
              "exactly")

    call = {"access": "call", "key": "a"}
    apply(file=shop(call, {"access": "write", "key": "a"}, {"access": "write", "prefix": ""}))
    apply(file=shop(call, {"access": "read", "key": "a", "range_end": "c"}))
    TAP.equal(t4("role", "get", "shop")[1], "Role shop\nKV Read:\n\t[a, c)\nKV Write:\nCall:\n\ta\n",
              "a role gets exactly the listed permissions")

    t4("user", "grant-role", "web", "root")
    pki.write("etc/root.password", b"second")
    TAP.equal(apply(), (0, "Role shop updated\nPassword of user root updated\nRole root is revoked from user web\n"),
              "root changes its own password, and goes on to revoke a role")
    del FILE["roles"], FILE["users"]["web"], FILE["quotas"]
    TAP.ok("User web is not in the file" in apply(user="root:second")[1], "other users are reported")
    TAP.equal(apply("--prune", user="root:second"), (0, "User web deleted\nRole shop deleted\n"),
              "only --prune deletes them")

pki.write("etc/users.json", b"{}")
with t4test.T4(["--bcrypt-cost=4", "--initial-users=" + pki.path("etc/users.json")]) as server:
    TAP.ok(server.start(wait=False).wait() == 1 and "--initial-users" in server.log(), "a wrong file prevents the start")
    pki.write("etc/users.json", MANUAL.encode())
    server.start()
    TAP.equal([t4("put", key, "v", user="web:first")[0] for key in ("/shop/a", "/version")], [0, 1],
              "--initial-users applies the file before the first request")
    pki.write("etc/users.json", b"{}")
    server.restart(crash=False)
    TAP.equal(t4("user", "list", user="root:second"), (0, "root\nweb\n"), "it is not read while authentication is on")

pki.write("etc/users.json", MANUAL.encode())
with Cluster("--bcrypt-cost=4", "--initial-users=" + pki.path("etc/users.json")) as cluster:
    server = cluster.add().start()
    other = cluster.add().start()
    pki.write("etc/rotated", b"rotated")
    t4("user", "passwd", "root", "--new-user-password-file=etc/rotated", user="root:second")
    os.rename(pki.path("etc/root.password"), pki.path("etc/gone"))
    other.stop()
    shutil.rmtree(other.data_dir)
    other.start()
    TAP.equal(t4("user", "list", user="root:rotated")[0], 0, "a server on a new disk needs no file, and keeps a rotated password")
TAP.done()
