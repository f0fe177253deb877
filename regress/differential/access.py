"""access.py - sends random requests from random callers to two servers with authentication on.

Users, roles and passwords change along the way, and authentication goes off and on.  Callers keep
their old tokens for a while.  Keys and leases are few, so that requests overlap with permissions.

Entry points: CallerPair, Access(pair, ...), Access.step().

SPDX-License-Identifier: Apache-2.0
"""

import collections

import grpc

import authtest
from etcdclient import api
from generate import Step
from run import Pair

USERS = ["ann", "bob", "cy"]
ROLES = ["r1", "r2", "r3"]
KEYS = [b"\0", b"a", b"a\0", b"a/", b"a/1", b"a0", b"b", b"b/", b"b0", b"c", b"\xff"]
LEASES = [101, 102, 103]
# bcrypt of "moved", in base64, as a client may give it instead of a password.
HASH = "JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXVySnFDZkpJN292b2pnVkVmV3RtQnJlbVdQYURQOEp1"


def is_for_any_user(method, message):
    return (method.startswith("Lease/") or method in ("Maintenance/Status", "Cluster/MemberList") or
            (method == "Maintenance/Alarm" and message.action == 0))


class CallerPair(Pair):
    """Its clients are recording.py's.  They keep no streams open."""

    def open_streams(self):
        pass

    def close(self):
        for client in self.clients:
            client.close()


class Access:
    def __init__(self, pair, strangers, is_jwt):
        """strangers: {name: (token for the reference, token for the subject)}."""
        self.pair = pair
        self.random = pair.generator.random
        self.services = pair.generator.services
        self.is_jwt = is_jwt
        self.strangers = list(strangers)
        self.tokens = dict(strangers, root=[client.token for client in pair.clients])
        self.passwords = {"root": authtest.password_of("root")}
        self.outcomes = collections.Counter()
        self.methods = collections.defaultdict(set)  # by caller
        self.leader = {"name": b"a", "key": b"a/65", "rev": 1, "lease": 101}

    # ---- sending -----------------------------------------------------------------------------

    def send(self, who, method, fields):
        """Compares the two responses, and returns the reference's; None for an error."""
        message = authtest.request(method, **fields) if isinstance(fields, dict) else fields
        if who == "unknown" and is_for_any_user(method, message):
            return self.expect_denial(who, method, message)
        if method == "Lease/LeaseGrant" and who != "root":
            message.ID += 100  # keep it unused: only t4 lets its owner renew it whatever its keys are
        answers = []
        for client, token, own in zip(self.pair.clients, self.tokens.get(who, (None, None)),
                                      (message, self.pair.ids.to_subject(message))):
            client.token = token
            answers.append(client.outcome(method, own))
        self.pair.number += 1
        self.methods[who].add(method)
        self.outcomes[getattr(answers[0], "text", authtest.OK)] += 1
        answer = self.pair.compare(Step("as " + who, method, message), *answers)
        if answer is not None:
            self.learn(method, message, answers)
        return answer

    def expect_denial(self, who, method, message):
        """etcd takes any name in a valid token for a user; t4 wants that user to exist."""
        client = self.pair.clients[1]
        client.token = self.tokens[who][1]
        answer = authtest.attempt(client, method, message)
        assert isinstance(answer, grpc.RpcError) and answer.details() == authtest.DENIED, (method, answer)
        self.methods[who].add(method)

    def learn(self, method, message, answers):
        if method == "Auth/Authenticate":
            self.tokens[message.name] = [getattr(answer, "token", None) for answer in answers]
        elif method == "Election/Campaign":
            self.leader = answers[0].leader
        elif method in ("Auth/UserAdd", "Auth/UserChangePassword"):
            moved = method != "Auth/UserAdd" and message.hashedPassword == HASH
            self.passwords[message.name] = message.password or ("moved" if moved else "")
        # etcd still accepts these JWTs for everything but keys; t4 always rejects them.
        if self.is_jwt and method in ("Auth/UserDelete", "Auth/UserChangePassword"):
            self.tokens.pop(message.name, None)
        if method == "Auth/AuthDisable":
            self.send("ann", "KV/Range", {"key": b"a"})
            self.send("nobody", "Auth/AuthEnable", {})
            for user in USERS if self.is_jwt else ():
                self.tokens.pop(user, None)
            self.log_in("root")

    def log_in(self, user):
        self.send(user, "Auth/Authenticate",
                  {"name": user, "password": self.passwords.get(user, "")})

    # ---- requests ----------------------------------------------------------------------------

    def flag(self):
        return self.random.random() < 0.3

    def span(self):
        """Never inverts a range, because etcd's decision then depends on the shape of its tree."""
        key, end = sorted(self.random.sample(KEYS, 2))
        return {"key": key, "range_end": self.random.choice([b"", b"", end, end, b"\0"])}

    def put(self):
        return {"key": self.random.choice(KEYS), "prev_kv": self.flag(),
                "lease": self.random.choice([0, 0] + LEASES)}

    def delete(self):
        return dict(self.span(), prev_kv=self.flag())

    def txn(self):
        """Each branch has at most one operation, so that any one part sometimes decides."""
        def branch():
            name, make = self.random.choice([("range", self.span), ("put", self.put),
                                             ("delete_range", self.delete), ("txn", self.txn)])
            return [] if self.flag() else [{"request_" + name: make()}]
        return {"compare": [self.span()] if self.flag() else [], "success": branch(),
                "failure": branch()}

    def about_keys(self):
        lease = self.random.choice(LEASES)
        return {
            "KV/Range": self.span(), "KV/RangeStream": self.span(), "KV/Put": self.put(),
            "KV/DeleteRange": self.delete(), "KV/Txn": self.txn(),
            "Watch/Watch": {"create_request": self.span()},
            "Lease/LeaseGrant": {"ID": lease, "TTL": 1000 * lease},
            "Lease/LeaseRevoke": {"ID": lease}, "Lease/LeaseKeepAlive": {"ID": lease},
            "Lease/LeaseTimeToLive": {"ID": lease, "keys": not self.flag()},
            "Lease/LeaseLeases": {}}

    def about_accounts(self):
        pick = self.random.choice
        user, role = pick(USERS * 4 + ["", "x"]), pick(ROLES * 4 + ["", "root"])
        secret = {"password": pick(["", "p", "q", "\u00e4" * 36, "p" * 73]),
                  "hashedPassword": pick(["", HASH, "!"])}
        anyone = pick([user, user, "root"])
        return {"Auth/" + method: fields for method, fields in {
            "AuthStatus": {}, "AuthEnable": {}, "UserList": {}, "RoleList": {},
            "Authenticate": {"name": anyone, "password": secret["password"]},
            "UserAdd": dict(secret, name=user, options={"no_password": self.flag()}),
            "UserChangePassword": dict(secret, name=user),
            "UserGet": {"name": anyone}, "UserDelete": {"name": anyone},
            "UserGrantRole": {"user": user, "role": role},
            "UserRevokeRole": {"name": anyone, "role": role},
            "RoleAdd": {"name": role}, "RoleGet": {"role": role}, "RoleDelete": {"role": role},
            "RoleGrantPermission": {"name": role, "perm": self.permission()},
            "RoleRevokePermission": dict(self.span(), role=role)}.items()}

    def permission(self):
        return dict(self.span(), permType=self.random.choice([0, 1, 2, 2, 2, 7]))

    def the_rest(self):
        """Nothing waits: the lock and the election each have one contender."""
        member = {"ID": self.services.member_id}
        return {
            "KV/Compact": {"revision": 1 << 40},
            "Maintenance/Alarm": {"action": self.random.choice([0, 2])},
            "Maintenance/Downgrade": {"action": 2}, "Maintenance/Status": {},
            "Maintenance/Defragment": {}, "Maintenance/Hash": {}, "Maintenance/Snapshot": {},
            "Maintenance/HashKV": {"revision": 1 << 40}, "Maintenance/MoveLeader": {"targetID": 1},
            "Cluster/MemberAdd": {"peerURLs": [self.random.choice(["x", self.services.peer])]},
            "Cluster/MemberList": {}, "Cluster/MemberRemove": member,
            "Cluster/MemberPromote": member, "Cluster/MemberUpdate": {"ID": 1},
            "Health/Check": {}, "Health/List": {}, "Health/Watch": {},
            "Lock/Lock": {"name": b"b/l", "lease": 100}, "Lock/Unlock": {"key": b"b/l/64"},
            "Election/Campaign": {"name": b"a/e", "lease": 100},
            "Election/Leader": {"name": b"a/e"},
            "Election/Proclaim": {"leader": self.leader, "value": b"news"},
            "Election/Resign": {"leader": self.leader}}

    # ---- runs --------------------------------------------------------------------------------

    def replenish(self):
        """Restores what random deletions removed, so that requests often succeed."""
        self.send("root", "Lease/LeaseGrant", {"ID": 100, "TTL": 100000})
        for user, role in zip(USERS, ROLES):
            self.send("root", "Auth/UserAdd", {"name": user, "password": "p"})
            self.send("root", "Auth/RoleAdd", {"name": role})
            self.send("root", "Auth/UserGrantRole", {"user": user, "role": role})
            # etcd sorts more than 12 permissions unstably.
            for _ in range(5 - len(self.send("root", "Auth/RoleGet", {"role": role}).perm)):
                self.send("root", "Auth/RoleGrantPermission",
                          {"name": role, "perm": self.permission()})
        for user in USERS + ["root"]:
            self.log_in(user)

    def every_method(self, who):
        self.replenish()
        self.send("root", "KV/Put", {"key": b"a/o/1"})
        self.send(who, "Election/Observe", api.LeaderRequest(name=b"a/o"))
        for method, fields in {**self.about_keys(), **self.the_rest(), **self.about_accounts(),
                               "Auth/AuthDisable": {}}.items():
            self.send(who, method, fields)

    def step(self):
        pick, chance = self.random.choice, self.random.random()
        who = pick(USERS * 8 + ["root"] * 3 + self.strangers)
        if chance < 0.01:
            self.replenish()
        elif chance < (0.19 if self.is_jwt else 0.12):
            self.log_in(pick(USERS + ["root"]))
        elif chance < 0.25:
            self.send(pick(["root", "root", who]), *pick(list(self.about_accounts().items())))
        elif chance < 0.3:
            self.send(who, *pick(list(self.the_rest().items())))
        else:
            requests = self.about_keys()
            method = pick(list(requests) + ["KV/Txn", "KV/Put"] * 3)
            self.send(who, method, requests[method])
