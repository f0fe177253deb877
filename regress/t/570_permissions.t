#!/usr/bin/env python3
"""570_permissions.t - every method, with every right, on every kind of range.

RULES says what each method needs.  A method of proto/ without a row fails the test.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from authtest import BAD_TOKEN, DENIED, NO_USER, OK, READ, READWRITE, WRITE
from etcdclient import Client

TAP = t4test.Tap()

# Each user has one kind of right on GRANTED.
RIGHTS = {"none": ("", None), "reader": ("r", READ), "writer": ("w", WRITE),
          "both": ("rw", READWRITE)}
GRANTED = [(b"c", b"e"), (b"e", b"g"), (b"h", b"j"), (b"m", b""), (b"x", b"\0")]
# (key, range_end, whether GRANTED covers it)
KEYS = [(b"b\xff", b"", False), (b"c", b"", True), (b"g", b"", False), (b"m", b"", True),
        (b"m\0", b"", False), (b"\xff", b"", True)]
RANGES = KEYS + [
    (b"c", b"g", True),      # two permissions that touch
    (b"c", b"g\0", False),   # one key too far
    (b"b", b"d", False),     # begins too early
    (b"f", b"i", False),     # both ends are covered, the middle is not
    (b"m", b"m\0", True), (b"m", b"n", False),
    (b"y", b"\0", True), (b"c", b"\0", False), (b"\0", b"\0", False)]
NAMES = [(b"d", b"", True), (b"m", b"", False)]  # for locks and elections
LEASE = 7


def span(key, end):
    return {"key": key, "range_end": end}


def in_transactions(needs, spans, kind, make):
    """Rows for an operation in the branch taken, in the other branch, and nested in the latter."""
    def branch(key, end):
        return [{"request_txn": {}}, {"request_" + kind: make(key, end)}]
    return [("KV/Txn", needs, spans, lambda k, e: {"success": branch(k, e)}),
            ("KV/Txn", needs, spans, lambda k, e: {"failure": branch(k, e)}),
            ("KV/Txn", needs, spans,
             lambda k, e: {"failure": [{"request_txn": {"failure": branch(k, e)}}]})]


def operation(method, kind, needs, spans, make):
    return [(method, needs, spans, make)] + in_transactions(needs, spans, kind, make)


def plain(needs, *methods, **fields):
    return [(method, needs, [(b"", b"", True)], lambda k, e: fields) for method in methods]


def leader(key, _):
    return {"leader": {"name": key, "key": key + b"/7", "rev": 1, "lease": LEASE}}


# (method, needs, ranges, fields of the request).  Needs are rights on the range, or: "lease r"
# and "lease w" for the right on a key of the lease, "root", "user", "no bad token", "nothing".
RULES = [
    *operation("KV/Range", "range", "r", RANGES, span),
    *operation("KV/Put", "put", "w", KEYS, lambda k, e: {"key": k}),
    *operation("KV/Put", "put", "rw", KEYS, lambda k, e: {"key": k, "prev_kv": True}),
    *operation("KV/Put", "put", "lease w", KEYS, lambda k, e: {"key": b"d", "lease": LEASE}),
    *operation("KV/DeleteRange", "delete_range", "w", RANGES, span),
    *operation("KV/DeleteRange", "delete_range", "rw", RANGES,
               lambda k, e: dict(span(k, e), prev_kv=True)),
    *operation("KV/Txn", "txn", "r", RANGES, lambda k, e: {"compare": [{"key": b"d"}, span(k, e)]}),
    ("KV/RangeStream", "r", RANGES, span),
    ("Branch/Read", "r", RANGES + [(b"", b"", False)], span),
    ("Branch/Diff", "r", RANGES + [(b"", b"", False)], span),
    ("Branch/History", "r", KEYS, lambda k, e: {"key": k}),
    *plain("root", "Branch/Read", "Branch/History", "Branch/Diff", "Branch/Merge", key=b"d",
           branch="other"),
    *plain("root", "Branch/Diff", key=b"d", before_branch="other"),
    ("Branch/Revisions", "r", RANGES + [(b"", b"", False)], span),
    ("Branch/Activity", "r", RANGES + [(b"", b"", False)], span),
    ("Branch/Contents", "r", RANGES + [(b"", b"", False)], span),
    ("Branch/Restore", "rw", RANGES + [(b"", b"", False)], span),
    ("Branch/Restore", "rw", KEYS, lambda k, e: {"keys": [b"d", k]}),
    ("Branch/Apply", "rw", RANGES + [(b"", b"", False)], span),
    ("Branch/Undo", "rw", RANGES, span),
    ("Branch/Undo", "rw", KEYS, lambda k, e: {"keys": [b"d", k]}),
    *plain("user", "Branch/Window", "Branch/Mark", "Branch/Unmark", "Branch/Undo"),
    *plain("root", "Branch/Window", "Branch/Mark", "Branch/Unmark", "Branch/Revisions", "Branch/Restore",
           "Branch/Undo", "Branch/Apply", branch="other"),
    *plain("root", "Branch/Checkpoint", "Branch/Verify", "Branch/Collect", "Branch/Forgotten"),
    *plain("root", "Branch/Forget", dry_run=True),
    *plain("root", "Branch/List", "Branch/Fork", "Branch/Reset", "Branch/Promote",
           "Branch/Unfork", "Branch/Set"),
    ("Watch/Watch", "r", RANGES, lambda k, e: {"create_request": span(k, e)}),
    ("Lease/LeaseRevoke", "lease w", KEYS, lambda k, e: {"ID": LEASE}),
    ("Lease/LeaseKeepAlive", "lease w", KEYS, lambda k, e: {"ID": LEASE}),
    ("Lease/LeaseTimeToLive", "lease r", KEYS, lambda k, e: {"ID": LEASE, "keys": True}),
    ("Lease/LeaseLeases", "lease r", KEYS, lambda k, e: {}),
    ("Lock/Lock", "rw", NAMES, lambda k, e: {"name": k, "lease": LEASE}),
    ("Lock/Unlock", "w", KEYS, lambda k, e: {"key": k}),
    ("Election/Campaign", "rw", NAMES, lambda k, e: {"name": k, "lease": LEASE}),
    ("Election/Proclaim", "rw", NAMES, leader),
    ("Election/Resign", "rw", NAMES, leader),
    ("Election/Leader", "r", NAMES, lambda k, e: {"name": k}),
    ("Election/Observe", "r", NAMES, lambda k, e: {"name": k}),
    *plain("nothing", "Health/Check", "Health/List", "Health/Watch", "Auth/Authenticate"),
    *plain("no bad token", "Auth/AuthStatus"),
    *plain("user", "Lease/LeaseGrant", "Lease/LeaseTimeToLive", "Maintenance/Status",
           "Maintenance/Alarm", "Cluster/MemberList", "Server/Describe"),
    *plain("root", "Maintenance/Alarm", action=1),
    *plain("root", "Maintenance/Alarm", action=2),
    *plain("root", "Script/Call", "Script/List", "Script/Get", "Script/Rollback", "Script/Remove",
           "Script/SetTrigger", "Script/Running", "Script/Kill", name="m.f"),
    *plain("root", "Quota/Set", "Quota/Remove", "Quota/List"),
    *plain("root", "Mirror/Status", "Mirror/Promote", "Usage/List", "Store/Reseed", "Server/Diagnose"),
    *plain("root", *("Database/" + name for name in ("Create", "List", "Show", "Set", "Drop", "Undrop", "Sleep",
                                                     "Wake", "Attach", "Detach", "Upload", "Summary", "Flush"))),
    *plain("root", "Usage/Disconnect", "Usage/RevokeTokens", user="unknown"),
    *plain("root", "Script/Load", sources=[b"x"]),
    *plain("root", "Script/Loads", "Script/RollbackLoad", "Script/Errors"),
    ("Script/Explain", "w", KEYS, lambda k, e: {"key": k}),
    ("Script/Explain", "rw", RANGES, lambda k, e: dict(span(k, e), kind=1)),
    *plain("root", "Cluster/MemberAdd", peerURLs=["http://127.0.0.1:1"]),
    *plain("root", "Auth/UserGet", "Auth/UserAdd", name="root"),
    *plain("root", "KV/Compact", "Maintenance/Defragment", "Maintenance/Hash", "Maintenance/HashKV",
           "Maintenance/Snapshot", "Maintenance/MoveLeader", "Maintenance/Downgrade",
           "Cluster/MemberRemove", "Cluster/MemberUpdate", "Cluster/MemberPromote",
           "Auth/UserList", "Auth/UserDelete", "Auth/UserChangePassword", "Auth/UserGrantRole",
           "Auth/UserRevokeRole", "Auth/RoleAdd", "Auth/RoleGet", "Auth/RoleList",
           "Auth/RoleDelete", "Auth/RoleGrantPermission", "Auth/RoleRevokePermission",
           "Auth/AuthEnable", "Auth/AuthDisable"),  # this one last: root succeeds
]


def expected(who, needs, covered):
    if who == "root" or needs == "nothing":
        return OK
    if who == "forger":
        return BAD_TOKEN
    if needs == "no bad token":
        return OK
    if who == "nobody":
        return NO_USER
    if needs in ("user", "root"):
        return OK if needs == "user" else DENIED
    return OK if covered and set(needs.removeprefix("lease ")) <= set(RIGHTS[who][0]) else DENIED


def fill_lease(root, *keys):
    authtest.outcome(root, "Lease/LeaseRevoke", ID=LEASE)
    root.lease_grant(1000, LEASE)
    root.txn(success=[{"request_put": {"key": key, "lease": LEASE}} for key in keys])


def check(clients, method, needs, spans, make):
    wrong = []
    for key, end, covered in spans:
        if needs.startswith("lease"):  # between permitted keys, which the server skips
            fill_lease(clients["root"], b"c1", b"c2", b"i", b"z", key)
        elif spans is NAMES:
            fill_lease(clients["root"], key + b"/7")
        for who, client in clients.items():
            got = authtest.outcome(client, method, **make(key, end))
            verdict = got if got in (DENIED, NO_USER, BAD_TOKEN) else OK
            if verdict != expected(who, needs, covered):
                wrong.append("%s, %s %s: %s" % (who, key, make(key, end), got))
    TAP.ok(not wrong, "%s needs %s: %s" % (method, needs, make(b"KEY", b"END")), *wrong[:10])


def own_lease(server):
    root = authtest.enable(server.start())
    for name in ("ann", "bob"):
        authtest.add_user(root, name, (authtest.READWRITE, name.encode()))
    ann, bob = authtest.log_in(server, "ann"), authtest.log_in(server, "bob")
    lease = bob.lease_grant(1000).ID
    ann.put(b"ann", lease=lease)
    server.restart()
    ann, bob = authtest.log_in(server, "ann"), authtest.log_in(server, "bob")
    TAP.equal([authtest.outcome(bob, "Lease/LeaseKeepAlive", ID=lease),
               authtest.outcome(bob, "KV/Put", key=b"bob", lease=lease)], [OK, OK],
              "another user's key does not keep a lease's owner from renewing and using it")
    TAP.equal([authtest.outcome(ann, "Lease/LeaseKeepAlive", ID=lease),
               authtest.outcome(bob, "Lease/LeaseRevoke", ID=lease),
               authtest.outcome(bob, "Lease/LeaseTimeToLive", ID=lease, keys=True)], [DENIED] * 3,
              "but he can neither delete nor see that key")


def main():
    TAP.equal(sorted(authtest.every_method(ours=True) ^ {rule[0] for rule in RULES}), [],
              "every method has a rule")
    with t4test.T4([authtest.FAST]) as server:
        root = authtest.enable(server.start())
        clients = {"nobody": Client(server.address),
                   "forger": Client(server.address, token=root.token[:-8] + "A" * 8)}
        for name, (rights, kind) in RIGHTS.items():
            authtest.add_user(root, name, *[(kind, *one) for one in GRANTED if rights])
            clients[name] = authtest.log_in(server, name)
        clients["root"] = root
        for rule in RULES:
            check(clients, *rule)
        TAP.equal(server.stop(), 0, "the server stops cleanly")
    with t4test.T4([authtest.FAST]) as server:
        own_lease(server)
    TAP.done()


main()
