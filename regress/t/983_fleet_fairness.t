#!/usr/bin/env python3
"""983_fleet_fairness.t - the databases of one server have their own accounts, tokens and crashes.

unit/guests_test.c has the rule between databases, and unit/guest_store_test.c their turns at the store.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import glob
import json
import os
import resource
import socket
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import BAD_TOKEN, OK, add_user, auth, enable, make_jwt, outcome, password_of, request
from branchtest import ask, must
from clustertest import wait_for
from etcdclient import Client
from fleettest import Fleet

TAP = t4test.Tap()
SECRET = b"0123456789abcdef" * 2


class Branch(Client):
    def __init__(self, server, name, user=None, token=None):
        super().__init__(server.address, [("grpc.use_local_subchannel_pool", 1)], token)
        self.name = name
        if user is not None:
            self.token = auth(self, "Authenticate", name=user, password=password_of(user)).token

    def with_token(self, options):
        return super().with_token(dict(options, metadata=[("t4-database" if self.name == "catalog" else "t4-branch", self.name)]))


def get(client):
    return outcome(client, "KV/Range", key=b"k")


def listed(client):
    return {(a.kind, a.name.decode()) for a in client.call("Usage/List", request("Usage/List")).accounts if a.kind != "address"}


def accounts_and_tokens(scratch):
    key, audit = os.path.join(scratch, "key"), os.path.join(scratch, "audit")
    with open(key, "wb") as out:
        out.write(SECRET)
    with t4test.T4(["--bcrypt-cost=4", "--auth-token=jwt,sign-method=HS256,priv-key=" + key, "--audit-log=" + audit]).start() as server:
        root = enable(server)
        for name in ("ann", "bob"):
            add_user(root, name, (2, b"k"))
        root = Branch(server, "main", "root")
        for name in ("blue", "green"):
            must(ask(server, "branch", "fork", name, "--user=root:" + password_of("root")))
        blue, green = Branch(server, "blue", "root"), Branch(server, "green", "root")
        anns = [Branch(server, name, "ann") for name in ("main", "blue", "green")]
        for client in (*anns, Branch(server, "green", "bob")):
            client.put(b"k", b"v")

        TAP.equal([get(Branch(server, name, token=blue.token)) for name in ("blue", "green", "main")], [OK, BAD_TOKEN, BAD_TOKEN],
                  "a branch's token works only there")
        nameless = make_jwt(SECRET, username="root", revision=1000)
        TAP.equal([get(Branch(server, name, token=nameless)) for name in ("main", "blue")], [OK, BAD_TOKEN],
                  "a JWT that names no database works only in main")
        claim = json.loads(base64.urlsafe_b64decode(blue.token.split(".")[1] + "=="))["t4_database"]
        named = make_jwt(SECRET, username="root", revision=1000, t4_database=claim)
        TAP.equal([get(Branch(server, name, token=named)) for name in ("main", "blue")], [BAD_TOKEN, OK],
                  "another issuer names a database with the claim t4_database")
        TAP.equal(listed(blue), {("user", "root"), ("user", "ann")}, "a branch lists only its own users")
        TAP.equal(listed(root), {("user", "root"), ("user", "ann"), ("database", "blue"), ("database", "green")},
                  "main lists each branch as a whole")

        streams = [client.watch_stream() for client in anns]
        for stream in streams:
            stream.created(b"k")
        answer = blue.call("Usage/Disconnect", request("Usage/Disconnect", user="ann"))
        TAP.equal(answer.servers[0].closed, 1, "a branch's root disconnects ann of that branch")
        root.put(b"k", b"main")
        green.put(b"k", b"green")
        TAP.equal([streams[i].next().events[0].kv.value for i in (0, 2)], [b"main", b"green"], "and not her namesakes")
        TAP.equal(server.stop(), 0, "the server stops cleanly")
    with open(audit) as lines:
        TAP.equal([line.get("database") for line in map(json.loads, lines) if line["request"] == "Put" and line["user"] == "ann"],
                  [None, "blue", "green"], "the audit log names the database")


def crash(server, name="blue", folder="db/*"):
    """Cuts the file that a database's engine has mapped, so that its next read faults."""
    client = Branch(server, name)
    client.put(b"big", b"x" * 1000000)
    client.compact(client.put(b"k", b"blue").header.revision, physical=True)

    def has_crashed():
        for path in glob.glob(os.path.join(server.data_dir, folder, "engine", "*.mdb")):
            os.truncate(path, 0)
        outcome(client, "KV/Range", key=b"\0", range_end=b"\0")
        return not server.running()

    wait_for("the crash", has_crashed, 20)


def one_database_crashes_the_server():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    on_purpose = {name: os.environ.get(name, "") + ":handle_sigbus=0" for name in ("ASAN_OPTIONS", "TSAN_OPTIONS")}
    with t4test.T4(environment=on_purpose).start() as server:
        must(ask(server, "branch", "fork", "blue"))
        crash(server)
        TAP.ok("crashed while working for the database blue" in server.log(), "a crash names its database", server.log_tail())
        TAP.ok(not os.path.exists(os.path.join(server.data_dir, "engine-damaged")), "and spares main's engine")
        server.restart()
        TAP.equal(Branch(server, "blue").range(b"k").kvs[0].value, b"blue", "the next start rebuilds the branch's engine")
        crash(server)
        server.restart()
        TAP.equal(get(Branch(server, "main")), OK, "after a second crash main is served")
        reason = get(Branch(server, "blue"))
        TAP.ok("crashed this server twice" in reason, "but the branch stays closed, and says why", reason)
        os.unlink(os.path.join(server.data_dir, reason.split("remove ")[1].split()[0]))
        wait_for("the branch", lambda: get(Branch(server, "blue")) == OK)
        TAP.equal(Branch(server, "blue").range(b"k").kvs[0].value, b"blue", "until an operator does what the error says")
    with Fleet(environment=on_purpose) as fleet:
        crash(fleet, "catalog", "catalog")
        fleet.restart()
        TAP.ok("found damaged or incomplete; rebuilding" in fleet.log(), "a crash in a fleet's catalog has that engine rebuilt")


def small_memory():
    with t4test.T4(["--memory-limit=64MiB"]).start() as server:
        must(ask(server, "branch", "fork", "blue"))
        blue = Branch(server, "blue")
        for put in [blue.begin("KV/Put", request("KV/Put", key=b"%d" % i, value=b"x" * 20000)) for i in range(100)]:
            put.result()
        for i in range(100, 300):
            blue.put(b"%d" % i, b"x" * 20000)
        TAP.equal(blue.range(b"\0", b"\0", count_only=True).count, 300, "a branch writes more than the budget of all memtables")


class FewFiles(t4test.T4):
    def argv(self):
        return ["prlimit", "--nofile=400", *super().argv()]


def few_descriptors():
    with FewFiles().start() as server:
        for name in "abcd":
            must(ask(server, "branch", "fork", name))
        results = [get(Branch(server, name)) for name in ("a", "b", "c", "d", "main")]
        TAP.ok(results[:3] + results[4:] == [OK] * 4 and "limit on open files" in results[3],
               "a wake is refused before the descriptors run out", results)
        with contextlib.ExitStack() as stack:
            for _ in range(100):
                stack.enter_context(socket.create_connection(server.address.rsplit(":", 1)))
            wait_for("a refusal", lambda: "connections are refused" in server.log())
        TAP.ok("awake_databases=3" in server.log(), "the refusal of connections names the awake databases", server.log_tail())


with tempfile.TemporaryDirectory() as SCRATCH:
    accounts_and_tokens(SCRATCH)
one_database_crashes_the_server()
small_memory()
few_descriptors()
TAP.done()
