#!/usr/bin/env python3
"""912_any_etcd.t - random histories of a real etcd, and every way from there into t4.

    912_any_etcd.t [SEED...]

Each way must give etcd's keys at every revision, its events, leases, users and roles.
check-exhaustive runs 20 seeds instead of two, and a quarter of them on Debian's older etcd.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import itertools
import json
import os
import random
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import mirrortest
import t4test
from authtest import auth, log_in, password_of
from etcdclient import Client, api
from storetest import until
from transfertest import at, digest, observe, refuses, report, run

TAP = t4test.Tap()
KEYS = [b"\1", b"a", b"a\0", b"a/1", b"a/2", b"b", "é".encode(), b"\xff\xff"]
NAMES = ["ann", "bob", "Zoë"]
ROOT = "root:" + password_of("root")
DELETE = 1  # the type of an event


def nested(*operations):
    return api.RequestOp(request_txn=api.TxnRequest(success=operations))


class History:
    """Sends random requests.  etcd refuses some of them, and that is part of the history."""

    def __init__(self, client, seed):
        self.client, self.random = client, random.Random(seed)
        self.leases, self.passwords, self.compacted = [], {}, 1

    def put(self, key=None):
        pick = self.random
        fields = pick.choices([{}, {"ignore_value": True, "value": b""}, {"ignore_lease": True, "lease": 0}], [8, 1, 1])[0]
        return api.RequestOp(request_put=api.PutRequest(**{
            "key": key or pick.choice(KEYS), "value": pick.randbytes(pick.choice([0, 3, 5000])),
            "lease": pick.choice([0, pick.choice(self.leases or [0])]), **({} if key else fields)}))

    def delete(self, key=None, end=None):
        end = self.random.choice([b"", b"", b"\0", self.random.choice(KEYS)]) if end is None else end
        return api.RequestOp(request_delete_range=api.DeleteRangeRequest(key=key or self.random.choice(KEYS), range_end=end))

    def txn(self, depth=0):
        def branch():
            kinds = [self.put, self.put, self.delete, lambda: api.RequestOp(request_txn=self.txn(depth + 1))]
            return [self.random.choice(kinds[:3 if depth == 2 else 4])() for _ in range(self.random.randrange(4))]
        exists = api.Compare(key=self.random.choice(KEYS), target="VERSION", result="GREATER", version=0)
        return api.TxnRequest(compare=[exists], success=branch(), failure=branch())

    def twice(self, order, existed):
        """etcd's check for duplicates misses open-ended deletions, and nested ones that follow a nested put."""
        key = self.random.choice(KEYS)
        self.client.txn(success=[self.put(key) if existed else self.delete(key, b"")])
        self.client.txn(success=[nested(self.put(key)), nested(self.delete(key, b""))] if order == "nested" else
                        [self.put(key) if step == "p" else self.delete(key, b"\0") for step in order])

    def grant(self):
        chosen = self.random.choice([0, self.random.randrange(1, 2**63), -self.random.randrange(1, 2**63)])
        self.leases.append(self.client.lease_grant(self.random.randrange(9000, 90000), chosen).ID)

    def revoke(self):
        if self.leases:
            self.client.lease_revoke(self.leases.pop(self.random.randrange(len(self.leases))))

    def expire(self):
        lease = self.client.lease_grant(1).ID
        self.client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=key, lease=lease))
                                 for key in self.random.sample(KEYS, 2)])
        assert until(lambda: lease not in [one.ID for one in self.client.leases().leases])

    def compact(self):
        now = self.client.range(b"any").header.revision
        target = self.random.choice([now, self.random.randint(self.compacted, now)])
        self.client.compact(target, physical=True)
        self.compacted = target

    def account(self):
        user, role, password = self.random.choice(NAMES), self.random.choice(NAMES), "%x" % self.random.getrandbits(32)
        key, end = self.random.choice([(b"a", b""), (b"a", b"b"), (b"\0", b"\0"), (b"\xff", b"\0")])
        method, fields = self.random.choice(3 * [
            ("UserAdd", {"name": user, "password": password}), ("RoleAdd", {"name": role}),
            ("UserGrantRole", {"user": user, "role": role}),
            ("RoleGrantPermission", {"name": role, "perm": {"permType": self.random.randrange(3), "key": key, "range_end": end}})] + [
            ("UserAdd", {"name": "keyed", "options": {"no_password": True}}),
            ("UserChangePassword", {"name": user, "password": password}), ("UserRevokeRole", {"name": user, "role": role}),
            ("RoleRevokePermission", {"role": role, "key": key, "range_end": end}),
            ("UserDelete", {"name": user}), ("RoleDelete", {"role": role})])
        auth(self.client, method, **fields)
        if "password" in fields:
            self.passwords[user] = password
        elif method == "UserDelete":
            del self.passwords[user]

    def write(self):
        rewrites = [lambda case=case: self.twice(*case) for case in itertools.product(("dp", "pd", "dpd", "nested"), (False, True))]
        ordinary = (15 * [lambda: self.client.txn(success=[self.put()])] + 3 * [lambda: self.client.txn(success=[self.delete()])]
                    + 20 * [lambda: self.client.call("KV/Txn", self.txn())] + 4 * [self.grant] + 2 * [self.revoke] + 20 * [self.account])
        # Only some seeds compact in the second half, so the others are certain to keep every kind of rewrite.
        for steps in ([self.compact] * self.random.randrange(3), [self.expire] + [self.compact] * (self.random.random() < 0.3)):
            steps += rewrites + ordinary
            self.random.shuffle(steps)
            for step in steps:
                try:
                    step()
                except grpc.RpcError as error:
                    if step in rewrites or not error.details().startswith("etcdserver: "):
                        raise
        self.random.choice(rewrites)()  # the last revision may leave no record in t4


def accounts(client):
    return ({name: list(auth(client, "UserGet", name=name).roles) for name in auth(client, "UserList").users},
            {name: [(p.permType, p.key, p.range_end) for p in auth(client, "RoleGet", role=name).perm]
             for name in auth(client, "RoleList").roles if name != "root"})  # etcd 3.4 shows none for root


def events(client, first, last):
    """They end at the revision `last`, which must have one."""
    return [(e.kv.mod_revision, e.kv.key, e.type, digest([e.kv]), e.kv.version) for e in mirrortest.history(client, first, last)]


def net_events(theirs):
    """What t4 makes of a key's events in one revision: the last one, after the deletion of an older version."""
    for _, group in itertools.groupby(sorted(theirs, key=lambda e: e[:2]), key=lambda e: e[:2]):
        first, *_, last = 2 * list(group)
        existed = first[4] != 1
        if first[2] == DELETE and last[2] != DELETE:
            yield first
        if existed or last[2] != DELETE:
            yield last


class Source:
    """What etcd shows at the end of its history."""

    def __init__(self, client, history, seed):
        self.seed, self.history, self.is_locked = seed, history, False
        self.seen, self.accounts = observe(client), accounts(client)
        self.revision, self.keys = mirrortest.content(client)
        self.events = []
        if history.compacted < self.revision:
            self.events = list(net_events(events(client, history.compacted + 1, self.revision)))

    def check(self, way, server, has_history=True, jumps=False):
        client = log_in(server, "root") if self.is_locked else Client(server.address)
        seen, want = observe(client), self.seen
        if jumps:
            want = {**want, "revision": max(seen["revision"], self.revision + 1), "at %d" % seen["revision"]: digest(self.keys)}
        if jumps or not has_history:
            want = {name: value for name, value in want.items() if not name.startswith("at ") or name == "at %d" % want["revision"]}
        got, want = {**seen, "accounts": accounts(client)}, {**want, "accounts": self.accounts}
        if has_history and not jumps and self.events:
            got["events"] = sorted(events(client, self.history.compacted + 1, self.events[-1][0]), key=lambda e: e[:2])
            want["events"] = self.events
        if self.is_locked:
            for name, password in self.history.passwords.items():
                log_in(server, name, password)
        differences = {name: (got.get(name), want.get(name)) for name in got | want if got.get(name) != want.get(name)}
        TAP.equal(differences, {}, "seed %d: %s" % (self.seed, way))


def imported(source, way, *words, **expected):
    with t4test.T4() as copy:
        dry = run("import", *words, "--dry-run", "--json", "--data-dir=" + copy.data_dir)
        status, output, errors = run("import", *words, "--json", "--data-dir=" + copy.data_dir)
        real = {name: value for name, value in json.loads(output or "{}").items() if name not in ("target", "new_revision")}
        if TAP.equal((dry[0], json.loads(dry[1] or "{}"), status, errors), (0, real, 0, ""),
                     "seed %d: %s succeeds, and reports what its dry run did" % (source.seed, way)):
            source.check(way, copy.start(), **expected)


def mirrored(source, way, mirror):
    client = log_in(mirror, "root") if source.is_locked else mirror.client
    until(lambda: observe(client).keys() == source.seen.keys() and accounts(client) == source.accounts)
    source.check(way, mirror)


def try_seed(seed):
    is_old = t4test.EXHAUSTIVE and seed % 4 == 2 and os.path.exists(t4test.ETCD_DEBIAN)
    # A short election timeout allows leases of one second.
    with mirrortest.etcd("--bcrypt-cost=4", "--heartbeat-interval=10", "--election-timeout=100", debian=is_old) as etcd:
        client, history, login = etcd.start().client, History(etcd.client, seed), []
        with mirrortest.Mirror(etcd.address).start() as early:
            auth(client, "UserAdd", name="root", password=password_of("root"))
            auth(client, "RoleAdd", name="root")
            auth(client, "UserGrantRole", user="root", role="root")
            history.write()
            source = Source(client, history, seed)
            mirrored(source, "a mirror that has followed it all", early)
        if seed % 2:
            auth(client, "AuthEnable")
            source.is_locked, login = True, [ROOT]
        with mirrortest.Mirror(etcd.address, *["--mirror-user=" + user for user in login]).start() as late:
            mirrored(source, "a new mirror", late)
        flags = [*at(etcd), *["--user=" + user for user in login]]
        assert run("snapshot", "save", "etcd.db", *flags)[0] == 0
        report("export", "etcd.ndjson", *flags)
        etcd.stop()
        member = etcd.data_dir + "/member/snap/db"
        refuses(TAP, "a member's file needs the flag", "use --skip-hash-check", "export", "--from=" + member, "member.ndjson")
        report("export", "--from=" + member, "--skip-hash-check", "--no-history", "member.ndjson")
        imported(source, "import of a member's file", member, "--skip-hash-check", "--keep-revisions")
    TAP.equal(report("snapshot", "status", "etcd.db")["totalKey"], len(source.keys), "snapshot status counts the keys")
    imported(source, "import", "etcd.db", jumps=True)
    imported(source, "import --no-history", "etcd.db", "--keep-revisions", "--no-history", has_history=False)
    imported(source, "export and import", "etcd.ndjson", "--keep-revisions")
    imported(source, "export --from --no-history and import", "member.ndjson", "--keep-revisions", has_history=False)
    with t4test.T4() as copy:
        status, _, errors = run("snapshot", "restore", "etcd.db", "--keep-revisions", "--data-dir=" + copy.data_dir)
        assert status == 0, errors
        source.check("snapshot restore", copy.start())
        copy.stop()
        status, output, errors = run("verify", "--deep", "--data-dir=" + copy.data_dir)
        TAP.ok(status == 0, "t4 verify finds nothing wrong with it", output, errors)
    with t4test.T4(["--from-snapshot=" + os.path.abspath("etcd.db"), "--keep-revisions"]) as copy:
        source.check("--from-snapshot", copy.start())


if t4test.Etcd.find() is None:
    TAP.skip_all("no etcd was built")
for number in map(int, sys.argv[1:]) if sys.argv[1:] else range(20 if t4test.EXHAUSTIVE else 2):
    with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch):
        try_seed(number)
TAP.done()
