#!/usr/bin/env python3
"""709_branch_users.t - what a parent takes away from its users, its hosted branches take away too.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import BAD_LOGIN, FAST, OK, READ, READWRITE, add_user, auth, enable, grant, outcome, password_of, request
from clustertest import Cluster, wait_for
from fleettest import Fleet
from reseedtest import await_loading, directories, reseed, wipe
from resttest import Rest
from selecttest import Selecting

TAP = t4test.Tap()
USERS = ("deleted", "renewed", "demoted", "roleless", "revoked", "narrowed", "cut", "kept")


def connect(server, name):
    return Selecting("http://" + server.address, headers=[("t4-database" if isinstance(server, Fleet) else "t4-branch", name)])


def log_in(server, name, user, password=None):
    client = connect(server, name)
    client.token = auth(client, "Authenticate", name=user, password=password or password_of(user)).token
    return client


def login(server, name, user, password=None):
    return outcome(connect(server, name), "Auth/Authenticate", name=user, password=password or password_of(user))


def rights(client):
    return "".join(letter for letter, method in (("r", "KV/Range"), ("w", "KV/Put")) if outcome(client, method, key=b"k") == OK)


def fork(root, name, **fields):
    root.call("Branch/Fork", request("Branch/Fork", branch=name, **fields))


def take_away(root):
    auth(root, "UserDelete", name="deleted")
    auth(root, "UserChangePassword", name="renewed", password="new")
    auth(root, "UserRevokeRole", name="demoted", role="demoted")
    auth(root, "RoleDelete", role="roleless")
    auth(root, "RoleRevokePermission", role="revoked", key=b"k")
    grant(root, "narrowed", READ, b"k")
    root.call("Usage/RevokeTokens", request("Usage/RevokeTokens", user="cut"))


def in_a_cluster():
    with Cluster(FAST, "--election-timeout=60000") as cluster:
        leader, follower = cluster.start(2)
        root = enable(leader)
        for user in USERS:
            add_user(root, user, (READWRITE, b"k"))
        fork(root, "a")
        fork(root, "reset", root_password=b"own")
        add_user(log_in(leader, "a", "root"), "local", (READWRITE, b"k"))
        fork(root, "a/b")
        places = [(server, name) for server in (leader, follower) for name in ("a", "a/b")]
        clients = [{user: log_in(*place, user) for user in (*USERS, "local")} for place in places]
        watches = {user: client.watch_stream() for user, client in clients[-1].items()}
        assert all(not watch.created(b"k").canceled for watch in watches.values())
        take_away(root)
        auth(root, "UserChangePassword", name="root", password="new")
        wait_for("the follower", lambda: login(follower, "main", "root", "new") == OK)
        TAP.ok(all(watches[user].next().canceled for user in USERS if user not in ("narrowed", "kept")),
               "watches end, although nothing was written to the branch")
        left = dict.fromkeys(USERS, "") | {"narrowed": "r", "kept": "rw", "local": "rw"}
        TAP.equal([{user: rights(client) for user, client in place.items()} for place in clients], [left] * 4,
                  "earlier tokens lose the same in a branch and in its branch, on each server")
        TAP.ok(all(watches[user].next().events for user in ("narrowed", "kept", "local")), "other watches go on")
        TAP.equal([login(follower, "a/b", *who) for who in (["deleted"], ["renewed"], ["root"], ["renewed", "new"], ["cut"])],
                  [BAD_LOGIN] * 3 + [OK] * 2, "old passwords fail, and the parent's new one works")
        def over_http(user):
            rest = Rest(follower, clients[-1][user].token)
            rest.headers["T4-Branch"] = "a/b"
            gateway = urllib.request.Request(f"http://{follower.address}/v3/kv/range", b'{"key": "aw=="}', rest.headers)
            try:
                with urllib.request.urlopen(gateway, timeout=60) as response:
                    status = response.status
            except urllib.error.HTTPError as error:
                status = error.code
            return {status, rest.get("/keys/k").status, rest.get("/history/k").status}

        TAP.equal([over_http(user) for user in ("deleted", "revoked", "kept")], [{401}, {403}, {200}], "so do REST and the gateway, also in the past")
        TAP.equal([login(follower, "reset", "root", word) for word in ("own", "new")], [OK, BAD_LOGIN], "a reset root keeps its own")
        middle = log_in(follower, "a", "root", "new")
        TAP.ok("deleted" not in auth(middle, "UserList").users, "the branch no longer lists the user")
        auth(log_in(leader, "a", "root", "new"), "UserDelete", name="local")
        wait_for("the refusal", lambda: not any(rights(place["local"]) for place in clients))
        TAP.equal(rights(clients[-1]["kept"]), "rw", "a branch takes its own user away from its branch, and nobody else")


def after_a_reseed():
    """The branches no longer have the checkpoints of their forks."""
    with Cluster(FAST) as cluster:
        server = cluster.add()
        server.peer = None
        fork(server.start().client, "early")
        early = connect(server, "early")
        add_user(early, "root")
        auth(early, "AuthEnable")
        root = enable(server)
        auth(root, "UserChangePassword", name="root", password="new")
        root = log_in(server, "main", "root", "new")
        for user in USERS:
            add_user(root, user, (READWRITE, b"k"))
        fork(root, "a")
        fork(root, "reset", root_password=b"own")
        add_user(log_in(server, "a", "root", "new"), "local", (READWRITE, b"k"))
        assert login(server, "reset", "root", "own") == OK
        await_loading([server])
        server.stop()
        wipe(cluster.store.path)
        reseed(*directories([server]), "--to=" + cluster.store.plain_url)
        root = log_in(server.start(), "main", "root", "new")
        TAP.equal([login(server, "early", "root"), login(server, "reset", "root", "own"), login(server, "a", "local")], [OK] * 3,
                  "re-seeded branches keep their own users")
        clients = {user: log_in(server, "a", user) for user in USERS}
        take_away(root)
        TAP.equal([{user: rights(client) for user, client in clients.items()}, login(server, "a", "renewed"), login(server, "a", "renewed", "new")],
                  [dict.fromkeys(USERS, "") | {"narrowed": "r", "kept": "rw"}, BAD_LOGIN, OK], "and still lose what the parent takes away")


def with_an_open_parent():
    with Cluster(FAST) as cluster:
        server, = cluster.start(1)
        root = enable(server)
        add_user(root, "deleted")
        fork(root, "a")
        fork(root, "own")
        auth(log_in(server, "own", "root"), "UserChangePassword", name="root", password="own")
        first = log_in(server, "a", "root")
        auth(root, "UserChangePassword", name="root", password="new")
        auth(log_in(server, "main", "root", "new"), "AuthDisable")

        def ways_in():
            return [word for word in (password_of("root"), "new", "again") if login(server, "a", "root", word) == OK] + ["token"] * bool(rights(first))

        auth(server.client, "UserDelete", name="deleted")
        auth(server.client, "UserRevokeRole", name="root", role="root")
        TAP.equal(ways_in(), ["new"], "an open parent that demotes root does not bring back a replaced password")
        second = log_in(server, "a", "root", "new")
        TAP.equal(auth(second, "UserList").users, ["root"], "the branch loses every other user, and root keeps its role")
        auth(server.client, "UserDelete", name="root")
        TAP.equal([ways_in(), rights(second)], [[], ""], "deleting root ends the passwords and tokens that the branch has inherited")
        TAP.equal(auth(log_in(server, "own", "root", "own"), "UserList").users, ["root"], "a root with a password of its own stays")
        auth(server.client, "UserAdd", name="root", password="again")
        TAP.equal([ways_in(), rights(second), rights(log_in(server, "a", "root", "again"))], [["again"], "", "rw"],
                  "the parent's next root opens the branch again")


def in_a_fleet(key):
    with Fleet(FAST, "--auth-token=jwt,sign-method=HS256,priv-key=" + key) as fleet:
        fleet.create("blue", root_password=password_of("root"))
        root = log_in(fleet, "blue", "root")
        for user in USERS:
            add_user(root, user, (READWRITE, b"k"))
        fork(root, "a")
        fork(root, "a/b")
        earlier = {user: log_in(fleet, "blue/a/b", user) for user in USERS}
        assert {rights(client) for client in earlier.values()} == {"rw"}
        fleet.act("blue", "sleep")
        take_away(root)
        fleet.act("blue", "sleep")
        fleet.wait_state("blue", "asleep")
        TAP.equal({user: rights(client) for user, client in earlier.items()}, dict.fromkeys(USERS, "") | {"narrowed": "r", "kept": "rw"},
                  "a branch that slept through the changes wakes with them, also for JWTs")
        later = log_in(fleet, "blue/a/b", "renewed", "new")
        TAP.equal([rights(later), rights(log_in(fleet, "blue/a/b", "cut")), fleet.show("blue")["run_state"]], ["rw", "rw", "asleep"],
                  "new logins work, and the parent sleeps on")
        auth(root, "UserChangePassword", name="renewed", password="newer")
        TAP.equal(rights(later), "", "a parent that wakes later reaches the awake branch")


in_a_cluster()
after_a_reseed()
with_an_open_parent()
with tempfile.NamedTemporaryFile() as file:
    Path(file.name).write_bytes(os.urandom(32).hex().encode())
    in_a_fleet(file.name)
TAP.done()
