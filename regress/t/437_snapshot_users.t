#!/usr/bin/env python3
"""437_snapshot_users.t - users, roles and passwords move from real etcd to t4, and back.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import boltfile
import historytest
import t4test
from authtest import (BAD_TOKEN, FAST, OK, READ, READWRITE, WRITE, add_user, auth, enable,
                      log_in, outcome, password_of)
from etcdclient import Client, api

TAP = t4test.Tap()
LONG_NAME = "ü" * 31  # its password has bcrypt's maximum of 72 bytes
RANGES = [(b"a", b""), (b"a/", b"a0"), (b"a/", b"b"), (b"k\0\xff", b""), (b"z", b"\0"), (b"m", b"")]


def populate(server):
    root = enable(server)
    add_user(root, "ann", (READ, b"a/", b"a0"), (READWRITE, b"k\0\xff"), (WRITE, b"x", b"\0"))
    add_user(root, LONG_NAME, (READ, b"a0", b"b"))
    add_user(root, "gone")
    auth(root, "UserGrantRole", user=LONG_NAME, role="ann")
    auth(root, "UserAdd", name="by-certificate", options={"no_password": True})
    return root


def behavior(server):
    """Everything that clients can see of the users and roles."""
    root, nobody = log_in(server, "root"), Client(server.address)
    seen = {"anonymous": outcome(nobody, "KV/Put", key=b"a")}
    for role in set(auth(root, "RoleList").roles) - {"root"}:  # etcd 3.4 shows root's as empty
        seen["role", role] = list(auth(root, "RoleGet", role=role).perm)
    for name in auth(root, "UserList").users:
        logins = [outcome(nobody, "Auth/Authenticate", name=name, password=password) == OK
                  for password in (password_of(name), password_of(name)[:-1], "")]
        seen["user", name] = list(auth(root, "UserGet", name=name).roles), logins
        if logins[0]:
            client = log_in(server, name)
            seen["rights", name] = [outcome(client, method, key=key, range_end=end) == OK
                                    for key, end in RANGES for method in ("KV/Range", "KV/DeleteRange")]
    return seen


def details(server):
    """The details that etcd 3.4 cannot report."""
    client = Client(server.address)
    status = auth(client, "AuthStatus")
    return (status.enabled, status.authRevision,
            outcome(client, "Auth/Authenticate", name="by-certificate", password="x"))


def save(server):
    return historytest.save(server.address, os.path.join(server.directory, "snapshot"),
                            metadata=[("token", log_in(server, "root").token)])


def restore(path):
    return t4test.T4([FAST, "--from-snapshot", path, "--keep-revisions"]).start()


def token_key(server):
    """Makes the server log its state record, and reads the key there (formats.md)."""
    root = log_in(server, "root")
    auth(root, "RoleAdd", name="role-%d" % server.port)
    head = b"\1\1" + bytes([auth(root, "AuthStatus").authRevision])
    log = b"".join(path.read_bytes() for path in pathlib.Path(server.data_dir, "wal").glob("*.wal"))
    return re.search(b"auth/state.{1,8}?" + re.escape(head) + b".(.{32})", log, re.S)[1]


def there_and_back():
    with t4test.Etcd(historytest.QUICK + [FAST]).start() as etcd:
        populate(etcd)
        ours = restore(save(etcd))
        TAP.equal((behavior(ours), details(ours)), (behavior(etcd), details(etcd)), "from etcd")
    root = log_in(ours, "root")
    add_user(root, "é" * 31, (READWRITE, b"m"))
    auth(root, "UserDelete", name="gone")
    auth(root, "RoleDelete", role="gone")
    key, path = token_key(ours), save(ours.restart())
    with historytest.restore_etcd(path) as etcd:
        TAP.equal((behavior(etcd), details(etcd)), (behavior(ours), details(ours)),
                  "back to etcd, with changes made in t4")
    TAP.ok(key not in pathlib.Path(path).read_bytes(), "the token key is not in the snapshot")
    with restore(path) as copy, restore(path) as other:
        TAP.equal(behavior(copy), behavior(ours), "from t4 to t4")
        TAP.equal(len({key, token_key(copy), token_key(other), bytes(32)}), 4,
                  "each restored database has its own key")
        TAP.equal(outcome(Client(copy.address, token=root.token), "Auth/UserList"), BAD_TOKEN,
                  "the original's tokens do not work on a copy")
    return ours


def disabled(ours):
    wanted = behavior(ours)
    auth(log_in(ours, "root"), "AuthDisable")
    path = historytest.save(ours.address, os.path.join(ours.directory, "disabled"))
    with historytest.restore_etcd(path) as etcd, restore(historytest.save(etcd.address, path)) as back:
        TAP.equal([details(etcd), details(back)], [details(ours)] * 2, "disabled stays disabled")
        auth(Client(back.address), "AuthEnable")
        TAP.equal(behavior(back), wanted, "and the users are still there")


def from_etcd_34():
    with t4test.Etcd(historytest.QUICK + [FAST], debian=True).start() as etcd:
        root = populate(etcd)
        # 3.4 accepts ranges that later versions refuse.  They must not permit more in t4.
        invalid = [(b"", b"\0"), (b"", b"n"), (b"m", b"a")] if etcd.version.startswith("3.4.") else []
        for number, (key, end) in enumerate(invalid):
            add_user(root, "invalid-%d" % number, (READWRITE, key, end))
        with restore(save(etcd)) as ours:
            TAP.equal(behavior(ours), behavior(etcd), "from " + etcd.name)


def user(name=b"root", roles=("root",), tail=b""):
    return {name: api.User(name=name, password=b"a-secret-hash", roles=roles).SerializeToString() + tail}


def role(*keys, tail=b""):
    message = api.Role(name=b"r", keyPermission=[{"key": key} for key in keys])
    return {b"r": message.SerializeToString() + tail}


def hostile(path):
    good = dict(key={}, meta={}, auth={b"authEnabled": b"\1"}, authUsers=user(), authRoles=role(b"a"))
    path.write_bytes(boltfile.snapshot(**good))
    with restore(path) as ours:
        TAP.equal(details(ours)[:2], (True, 1), "the file that the next cases spoil is accepted")
    for name, bucket, records, text in (
            ("an unclear switch", "auth", {b"authEnabled": b"\2"}, "authEnabled in"),
            ("an empty switch", "auth", {b"authEnabled": b""}, "authEnabled in"),
            ("a revision that would wrap", "auth", {b"authRevision": b"\xff" * 8}, "authRevision in"),
            ("no root", "authUsers", user(b"ann"), "no user root"),
            ("root without its role", "authUsers", user(roles=["r"]), "no user root"),
            ("a user under another name", "authUsers", {b"ann": user()[b"root"]}, "is damaged"),
            ("a repeated role", "authUsers", user(roles=["root"] * 2), "is damaged"),
            ("a truncated record", "authUsers", user(tail=b"\x1a\x7f"), "is damaged"),
            ("an unknown field", "authUsers", user(tail=b"\x28\1"), "is damaged"),
            ("unsorted permissions", "authRoles", role(b"b", b"a"), "is damaged"),
            ("a long name", "authUsers", user(b"n" * 1025), "exceed t4's limits"),
            ("too many bytes", "authRoles", role(bytes(32 << 20)), "exceed t4's limits"),
            ("too many permissions", "authRoles", role(tail=b"\x12\0" * 3000000), "exceed t4's limits")):
        path.write_bytes(boltfile.snapshot(**{**good, bucket: records}))
        with t4test.T4(["--from-snapshot", path]) as ours:
            status = ours.start(wait=False).wait()
            told = subprocess.run([ours.binary, "snapshot", "status", path], capture_output=True, text=True)
            TAP.ok(status == told.returncode == 1 and
                   all(text in output and "secret-hash" not in output for output in (ours.log(), told.stderr)),
                   "refused: " + name, ours.log(), told)


if not historytest.tools_are_there() or not os.path.exists(t4test.ETCD_DEBIAN):
    TAP.skip_all("the real etcds were not built")
disabled(there_and_back())
from_etcd_34()
with tempfile.TemporaryDirectory(prefix="t4-437-") as scratch:
    hostile(pathlib.Path(scratch, "snapshot"))
TAP.done()
