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
from storetest import metric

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
    before = t4("auth", "status")
    planned = apply("--dry-run")[1]
    TAP.equal(t4("auth", "status"), before, "a dry run changes nothing")
    status, done = apply()
    TAP.equal(status, 0, "the manual's file applies")
    TAP.equal(planned.replace("would be granted", "is granted").replace("would be enabled", "Enabled").replace("would be ", ""),
              done, "and does what the dry run has shown")
    TAP.equal([t4("put", key, "v", user="web:first")[0] for key in ("/shop/a", "/version")], [0, 1],
              "the user has its password and permissions")
    before = t4("auth", "status")
    TAP.equal((apply(), t4("auth", "status")), ((0, ""), before), "a second run changes nothing")
    TAP.equal((apply("--dry-run", "--prune", file={"users": {"root": FILE["users"]["root"]}}), t4("auth", "status")),
              ((0, "User web would be deleted\nRole shop would be deleted\n"), before), "a dry run shows what it would prune")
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


def file_of(n):
    return {"roles": {"r%d" % i: [{"access": "read", "prefix": "/%d/" % i}] for i in range(n)},
            "users": {"root": {"roles": ["root"], "password_file": "web.password"}} | {"u%d" % i: {"roles": ["r%d" % i]} for i in range(n)}}


pki.write("etc/users.json", json.dumps(file_of(50)).encode())
for how in (["--initial-users=" + pki.path("etc/users.json")], []):
    store = pki.path("bucket%d" % len(how))
    with t4test.T4(["--bcrypt-cost=4", "--object-store=fault+file://" + store, "--plugin-option=fault.latency=30", *how]) as server:
        server.start()
        apply(file=file_of(50))
        segments = sum(len(files) for _, _, files in os.walk(store))
        TAP.ok(t4("user", "get", "u49")[1].endswith("r49\n") and segments < 60, "200 changes share a few segments: %s" % (how or "apply")[0][:15], segments)


def role_of(n):
    return dict(file_of(0), roles={"big": [{"access": "read", "prefix": "/team/%04d/" % i} for i in n]})


for data_format in (7, 6):
    with t4test.T4(["--bcrypt-cost=4", "--data-format=%d" % data_format]) as server:
        server.start()
        apply(file=role_of(range(200)))
        before = metric(server, "t4_wal_written_bytes_total")
        t4("role", "grant-permission", "big", "write", "/team/0007/", "--prefix")
        logged = metric(server, "t4_wal_written_bytes_total") - before
        TAP.equal(logged < 1000, data_format == 7, "a grant logs about one permission, unless the format is older")
        t4("role", "revoke-permission", "big", "/team/0008/", "--prefix")
        logged = metric(server, "t4_wal_written_bytes_total") - before - logged
        TAP.equal((logged < 1000, "/team/0008/" in t4("role", "get", "big")[1]), (data_format == 7, False), "and so does a revocation")
        t4("role", "revoke-permission", "big", "/team/0007/", "--prefix")
        t4("role", "grant-permission", "big", "write", "/team/0008/", "--prefix")
        shown = t4("role", "get", "big")
        for crash in (True, False):
            server.restart(crash=crash)
            TAP.equal(t4("role", "get", "big"), shown, "the role is the same after a restart")
        TAP.equal(apply(file=role_of(range(1, 200))), (0, "Role big updated\n"), "a permission is revoked")
        server.restart(crash=False)
        TAP.equal(apply(file=role_of(range(1, 200))), (0, ""), "and stays so")
        t4("role", "delete", "big")
        apply(file=role_of(range(20)))
        t4("role", "delete", "big")
        t4("role", "add", "big")
        server.restart(crash=False)
        TAP.ok("/team/" not in t4("role", "get", "big")[1], "a new role gets nothing from a deleted one")
TAP.done()
