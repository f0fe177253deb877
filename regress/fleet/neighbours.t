#!/usr/bin/env python3
"""neighbours.t - one tenant takes all that it can get of a server, and its neighbour is still served.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import itertools
import json
import os
import pathlib
import socket
import sys
import tempfile
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import http2
import t4test
from authtest import OK, outcome
from clustertest import wait_for
from diskfault import Disk
from fleettest import Fleet
from selecttest import Selecting

TAP = t4test.Tap()


def tenants(fleet, *names):
    for name in names:
        fleet.create(name, no_auth=True)
        fleet.rest(name).put("/keys/a", b"1")


def grpc_client(fleet, name):
    return Selecting("http://" + fleet.address, headers=[("t4-database", name)])


def pool(fleet, database, name):
    """What the catalog's root sees of a tenant's use."""
    found = [p for a in fleet.admin.get("/usage", limit=1000)["items"] if a["name"] == database for p in a["pools"] if p["name"] == name]
    return (int(found[0]["amount"]), int(found[0]["refusals"])) if found else (0, 0)


def open_calls(stack, fleet, database, path, n, message=None):
    """Starts n calls on a new connection, and never reads their responses."""
    connection = stack.enter_context(contextlib.closing(http2.Connection(fleet.port, 600)))
    head = http2.request(path, [(b"t4-database", database.encode())])
    connection.send(*(http2.frame(http2.HEADERS, http2.END_HEADERS, 2 * i + 1, head) +
                      (b"" if message is None else http2.frame(http2.DATA, http2.END_STREAM, 2 * i + 1, http2.message(message)))
                      for i in range(n)))
    return connection


def streams():
    with Fleet("--memory-limit=4GiB") as fleet, contextlib.ExitStack() as stack:
        tenants(fleet, "blue", "green")
        for name, n in (("blue", 22000), ("blue", 22000), ("blue", 22000), ("green", 20000)):
            connection = open_calls(stack, fleet, name, "/etcdserverpb.Watch/Watch", n)
        wait_for("the streams", lambda: sum(pool(fleet, "blue", "streams") + pool(fleet, "green", "streams")) >= 86000, 300)
        TAP.equal(pool(fleet, "blue", "streams"), (65536, 464), "with 4 GiB a tenant gets half of 131,072 streams")
        TAP.equal(pool(fleet, "green", "streams"), (20000, 0), "and its neighbour gets more")
        TAP.equal(http2.settings_of(connection.wait(http2.SETTINGS))[http2.MAX_CONCURRENT_STREAMS], 32768, "one connection gets no more than before")


def snapshots():
    with Fleet() as fleet, contextlib.ExitStack() as stack:
        tenants(fleet, "blue", "green")
        for i in range(12):  # more than the buffers of a socket
            fleet.rest("blue").put("/keys/%d" % i, os.urandom(1000000))
        for name in "abcd":
            fleet.rest("blue").post("/branches", {"name": name})
        for name in ["blue", "blue/a", "blue/b", "blue/c", "blue/d"] * 2:
            connection = open_calls(stack, fleet, name, "/etcdserverpb.Maintenance/Snapshot", 1, b"")
            connection.wait(http2.HEADERS, 120)
            download = stack.enter_context(contextlib.closing(fleet.rest(name).send("GET", "/snapshot")))
            stack.enter_context(download.getresponse())
        for name in ("green", "catalog"):
            TAP.equal(fleet.t4("snapshot", "save", fleet.directory + "/" + name, "--database=" + name)[0], 0,
                      name + " saves a snapshot while a tenant and its branches stall theirs")
            TAP.equal(fleet.rest(name).get("/snapshot").status, 200, "also over REST")
        stack.close()
        TAP.ok(wait_for("a snapshot", lambda: fleet.t4("snapshot", "save", fleet.directory + "/blue", "--database=blue")[0] == 0),
               "the tenant gets its turns back")


def operations():
    later = {"Prefer": "respond-async"}
    with Fleet() as fleet:
        tenants(fleet, "blue", "green")
        names = ["blue"] + ["blue/" + fleet.rest("blue").post("/branches", {"name": name})["name"] for name in "abc"]
        for name in names:
            fleet.rest(name).put("/keys/a", b"2")
        fleet.store.control("hold put manifest/")
        started = [fleet.rest(name).post("/checkpoints", None, later).status for name in names * 4]
        TAP.equal((started.count(202), fleet.rest("green").post("/checkpoints", None, later).status), (4, 202),
                  "a tenant's branches share its background operations")
        fleet.store.control()


def rest_workers():
    with Fleet("--bcrypt-cost=4") as fleet, contextlib.ExitStack() as stack:
        tenants(fleet, "green")
        fleet.create("blue", root_password="pw")
        root = fleet.rest("blue", "pw")
        root.post("/roles", {"name": "writer"})
        assert fleet.t4("role", "grant-permission", "writer", "readwrite", "a", "--database=blue", "--user=root:pw")[0] == 0
        for name in map(str, range(30)):
            root.post("/users", {"name": name, "password": "pw"})
            root.put("/users/%s/roles/writer" % name)
        users = [root.log_in(name, "pw") for name in map(str, range(30))]
        fleet.store.control("hold put wal/")
        writes = [stack.enter_context(contextlib.closing(user.send("PUT", "/keys/a", b"1"))) for user in users]
        wait_for("the writes", lambda: pool(fleet, "blue", "rest_requests")[0] in range(1, 23))
        read = stack.enter_context(contextlib.closing(fleet.rest("green").send("GET", "/keys/a")))
        status = read.getresponse().status
        answered = 0
        for write in writes:
            write.sock.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                answered += bool(write.sock.recv(1, socket.MSG_PEEK))
            write.sock.setblocking(True)
        TAP.equal((status, answered), (200, 0), "a neighbour's REST request overtakes the stuck ones of a tenant with many users")
        fleet.store.control()
        TAP.equal({write.getresponse().status // 100 for write in writes}, {2}, "which all finish later")


def audit():
    """The log is a pipe that nobody reads for a while, like a disk that cannot keep up."""
    with tempfile.TemporaryDirectory() as folder:
        path, lines = folder + "/audit", []
        os.mkfifo(path)
        with Fleet("--audit-log=" + path) as fleet, open(path, "rb") as pipe:
            tenants(fleet, "blue", "green")
            blue, green = grpc_client(fleet, "blue"), grpc_client(fleet, "green")
            for size in (16000, 1000, 1):  # fills the queue to the brim
                for _ in range(20):
                    blue.txn(compare=[{"key": b"\1" * size, "range_end": b"\2" * size}] * 7)
            for key in (b"mine" + b"\1" * 16000, b"last"):
                green.put(key, b"")
            fleet.rest("catalog").put("/keys/note" + "%01" * 2000, b"")
            reader = threading.Thread(target=lambda: lines.extend(map(json.loads, pipe)))
            reader.start()
            wait_for("the queue to drain", lambda: any("lost_lines" in line for line in lines))  # a stop gives up on a full pipe
            fleet.stop()
            reader.join()
    TAP.equal([line["checks"][0]["key"][:4] for line in lines if line.get("database") == "green" and line.get("request") == "Put"],
              ["mine", "last"], "a tenant that floods the audit log costs its neighbour no line")
    TAP.equal({line.get("database") for line in lines if "lost_lines" in line}, {"blue"}, "the log says whose lines are missing")
    TAP.equal({line.get("database") for line in lines}, {"blue", "green", "catalog"}, "every line names its database")


def audit_disk():
    def flood():
        for _ in range(30):
            blue.txn(compare=[{"key": b"\1" * 16000, "range_end": b"\2" * 16000}] * 3)

    def has_line(key):
        return path.exists() and b'"key":"%s"' % key in path.read_bytes()

    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder, "audit")
        fleet = Fleet("--audit-log=%s" % path, "--audit-failure-stops-writes")
        Disk(fleet, folder).says("size 8000000")
        with fleet:
            tenants(fleet, "blue", "green")
            blue, green = grpc_client(fleet, "blue"), grpc_client(fleet, "green")
            wait_for("a first line", lambda: has_line(b"a"))
            flood()
            wait_for("a lost line or a full disk", lambda: b"lost_lines" in path.read_bytes() or "cannot write the audit log" in fleet.log())
            TAP.equal((outcome(green, "KV/Put", key=b"green"), "audit log" in outcome(blue, "KV/Put", key=b"blue")), (OK, True),
                      "a tenant that would fill the audit log's disk stops only its own writes")
            TAP.ok(wait_for("the neighbour's line", lambda: has_line(b"green"), 30), "its neighbour's lines are written")
            path.unlink()
            TAP.ok(wait_for("the rotation", lambda: outcome(blue, "KV/Put", key=b"again") == OK and has_line(b"again")), "and its own after a rotation")


def awake_branches():
    with Fleet("--max-awake=6") as fleet:
        tenants(fleet, "blue")
        fleet.create("green", no_auth=True)
        fleet.act("green", "sleep")
        for name in "abcde":
            fleet.rest("blue").post("/branches", {"name": name})
        replies = [fleet.rest("blue/" + name).get("/keys/a") for name in "abcde"]
        TAP.equal([reply.status for reply in replies], [200, 200, 503, 503, 503], "a tenant's branches leave half of the room for awake databases")
        TAP.equal(fleet.rest("green").put("/keys/a", b"1").status // 100, 2, "so its neighbour wakes")


def many_branches():
    with Fleet() as fleet:
        tenants(fleet, "blue", "green")
        replies = [fleet.rest("blue").post("/branches", {"name": "b%d" % i}) for i in range(129)]
        TAP.equal(([reply.status for reply in replies[:-1]], "128 branches" in replies[-1].get("detail", "")), ([201] * 128, True),
                  "a tenant cannot take the server's sockets by forking without end")
        fleet.rest("blue").delete("/branches/b0")
        TAP.equal([fleet.rest(name).post("/branches", {"name": "more"}).status for name in ("green", "blue")], [201, 201],
                  "its neighbour forks, and so does it after an unfork")


def unknown_branches():
    with Fleet() as fleet:
        tenants(fleet, "blue", "green")
        fleet.rest("green").post("/branches", {"name": "a"})
        fleet.act("pink", "attach", {"url": fleet.act("green", "detach")["url"], "no_auth": True})
        names = ("blue/x%d" % i for i in itertools.count())
        wait_for("the limit", lambda: any("does not know" in fleet.rest(next(names)).get("/keys/a")["detail"] for _ in range(100)))
        TAP.equal(fleet.rest("pink/a").get("/keys/a").status, 200, "guessing one tenant's branches does not hide those of an attached one")


def waiting():
    with Fleet("--memory-limit=4GiB") as fleet, contextlib.ExitStack() as stack:
        tenants(fleet, "blue", "green")
        fleet.act("green", "sleep")
        fleet.store.control("hold get *")
        for name in "abcde":
            connection = open_calls(stack, fleet, "blue/" + name, "/etcdserverpb.KV/Range", 8192, b"\x0a\x01a")
            connection.send(http2.frame(http2.PING, 0, 0, bytes(8)))
            while connection.next(120)[0] != http2.PING:
                pass
        reads = [stack.enter_context(contextlib.closing(fleet.rest("green").send("GET", "/keys/a"))) for _ in range(20)]
        fleet.wait_state("green", "waking")
        fleet.store.control()
        TAP.ok(429 not in [read.getresponse().status for read in reads], "requests that wait for one tenant's branches leave room for a neighbour's")


for part in (streams, snapshots, operations, rest_workers, audit, audit_disk, awake_branches, many_branches, unknown_branches, waiting):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
