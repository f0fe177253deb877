#!/usr/bin/env python3
"""845_audit.t - the audit log says who asked for what, and survives rotation and a bad disk.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import hashlib
import http.client
import json
import os
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
import authtest  # noqa: E402
from calltest import Scripts, failure  # noqa: E402
from diskfault import Disk  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from historytest import delete, put  # noqa: E402
from storetest import metric, until  # noqa: E402

TAP = t4test.Tap()
VALUE = b"secret-value"


def audited(*options):
    server = t4test.T4()
    server.audit = Path(server.directory, "logs", "audit")
    server.audit.parent.mkdir()
    server.options = ["--audit-log=%s" % server.audit, authtest.FAST, *options]
    return server


def lines(path, **wanted):
    found = map(json.loads, path.read_bytes().split(b"\n")[:-1])
    return [line for line in found if wanted.items() <= line.items()]


def checks(path, **wanted):
    return [(check["access"], check.get("key"), check["rule"])
            for line in lines(path, **wanted) for check in line.get("checks", ())]


def has_key(path, key):
    return any(check[1] == key for check in checks(path, allowed=True))


def decisions():
    with audited() as server:
        anybody, log = Scripts(server.start().address), server.audit
        anybody.put(b'a"\n{', VALUE)
        anybody.put(b"\xff", VALUE)
        anybody.load("m", "function peek(x) return kv.get('a/1'), kv.get('hidden') end")
        failure(anybody.ask, "SetTrigger", name="m/t", mode="OFF")
        authtest.add_user(anybody, "ann", (authtest.READWRITE, b"a/", b"a0"), (100, b"m.peek"))
        root, ann = authtest.enable(server), authtest.log_in(server, "ann")
        ann.put(b"a/1", VALUE)
        failure(ann.txn, success=[put(b"a/2", VALUE)], failure=[delete(b"b", b"c")])
        failure(ann.compact, 2)
        failure(anybody.range, b"a/1")
        failure(authtest.log_in, server, "ann", "secret-guess")
        failure(authtest.log_in, server, "secret-in-the-wrong-field")
        anybody.token = ann.token
        failure(anybody.run, "m.peek", VALUE.decode())
        failure(anybody.run, "m.other")
        root.call("KV/DeleteRange", api.DeleteRangeRequest(key=b"quiet"), metadata=[("t4-skip-triggers", "1")])
        list(root.call("Maintenance/Snapshot", api.SnapshotRequest()))
        authtest.auth(root, "RoleAdd", name="t4:deploy")
        authtest.auth(root, "UserGrantRole", user="ann", role="t4:deploy")
        authtest.grant(root, "ann", 100, b"own.", b"own/")
        anybody.load("own", "function f() end", "keys=a/")
        watch = ann.watch_stream()
        watch.created(b"a/1")
        authtest.auth(root, "UserRevokeRole", name="ann", role="ann")
        watch.next()
        watch.cancel()
        server.stop()

        first, second, third = lines(log, request="Put")
        TAP.equal((first["checks"][0]["key"], second["checks"][0]["key_base64"]), ('a"\n{', "/w=="),
                  "keys of any bytes stay text")
        TAP.equal((third["user"], third["client"], third["allowed"], third["checks"]),
                  ("ann", "127.0.0.1", True,
                   [{"access": "write", "key": "a/1", "rule": "role", "role": "ann",
                     "permission": {"access": "readwrite", "key": "a/", "range_end": "a0"}}]),
                  "a line has the user, the key and the rule")
        for name, wanted, want in (
                ("a transaction", dict(request="Txn", error=authtest.DENIED),
                 [("write", "a/2", "role"), ("write", "b", "none")]),
                ("maintenance", dict(request="Compact", allowed=False), [("admin", None, "none")]),
                ("no user", dict(error=authtest.NO_USER), [("read", "a/1", "none")]),
                ("a call and only its refused key", dict(name="m.peek", user="ann"),
                 [("call", "m.peek", "role"), ("read", "hidden", "none")]),
                ("a refused call", dict(name="m.other"), [("call", "m.other", "none")]),
                ("a write that skips triggers", dict(skip_triggers=True),
                 [("admin", None, "root"), ("write", "quiet", "root")]),
                ("a load names its modules", dict(action="Load", modules=["m"]), [("admin", None, "auth off")]),
                ("a trigger's new mode", dict(name="m/t", mode="off"), [("admin", None, "auth off")]),
                ("a watch that loses its permission", dict(request="Watch"),
                 [("read", "a/1", "role"), ("read", "a/1", "none")]),
                ("a snapshot has one line, not one per piece", dict(request="Snapshot"), [("admin", None, "root")]),
                ("a change of roles", dict(action="UserRevokeRole", user="root", name="ann"),
                 [("admin", None, "root")])):
            TAP.equal(checks(log, **wanted), want, name)
        TAP.equal([(line.get("user"), line["allowed"]) for line in lines(log, request="Authenticate")],
                  [("root", True), ("ann", True), ("ann", False), (None, False)], "logins")
        TAP.equal([line["allowed"] for line in lines(log, action="Load", user="ann")], [True], "a deployer's load shows no refusal")
        TAP.ok("secret" not in log.read_text() and ann.token not in log.read_text(),
               "no line has a value, a password or a token")
        TAP.equal(log.stat().st_mode & 0o777, 0o600, "only the owner can read the file")


def targets():
    with audited() as server:
        client, folder = Client(server.start().address), "file://" + server.directory
        urls = {folder + "/a@b": folder + "/a@b", "none://id:hush@bucket/p": "none://***@bucket/p",
                "none://id:hu/sh@bucket/p": "none://***@bucket/p", "none://bucket/p?sig=hush": "none://bucket/p?***"}
        for url in urls:
            failure(client.call, "Store/Reseed", api.ReseedRequest(step="DESCRIBE", to=url))
        server.stop()
        TAP.equal([line.get("store") for line in lines(server.audit, request="Reseed")], list(urls.values()),
                  "a re-seed's line names its target, without credentials")


def padding():
    with audited() as server:
        anybody, log = Scripts(server.start().address), server.audit
        authtest.add_user(anybody, "ann", (authtest.READWRITE, b"a/", b"a0"))
        authtest.enable(server)
        long_key = b"a/" + b"\1" * 16000
        authtest.log_in(server, "ann").txn(
            compare=[{"key": long_key, "range_end": long_key}] * 7,
            success=[{"request_range": {"key": key}} for key in ("a/\x9b".encode(), long_key)])
        failure(anybody.range, long_key, long_key)
        server.stop()
        *_, short, long = lines(log, request="Txn", truncated=True)[0]["checks"]
        TAP.equal((short["key"], long["key"].encode(), long["key_sha256"]),
                  ("a/\x9b", long_key[:256], hashlib.sha256(long_key).hexdigest()),
                  "long comparisons push no key out of the line")
        TAP.ok(len(json.dumps(lines(log, error=authtest.NO_USER)[0])) < 4096, "a refusal has a short line")
        TAP.ok("\x9b".encode() not in log.read_bytes(), "U+009B is escaped, because terminals obey it")


def rotation():
    with audited("--audit-reads=false") as server:
        server.audit.write_text('{"without":"a line end"}')
        client = Client(server.start().address)
        client.range(b"read")
        client.put(b"before")
        until(lambda: has_key(server.audit, "before"))
        old = server.audit.rename(server.audit.with_suffix(".1"))
        client.put(b"after")
        server.stop()
        TAP.equal((checks(old), checks(server.audit)),
                  ([("write", "before", "auth off")], [("write", "after", "auth off")]),
                  "a renamed file is replaced; reads can be left out")
        server.options = ["--audit-log=%s/missing/audit" % server.directory]
        TAP.ok(server.start(wait=False).wait() == 1 and "cannot open the audit log" in server.log(),
               "a server without its audit log does not start")


def bad_disk(stops):
    with audited("--audit-failure-stops-writes=%s" % str(stops).lower()) as server:
        disk = Disk(server, str(server.audit.parent))
        client = Client(server.start().address)
        for fault in ("free 0", "eio"):
            disk.says(fault)
            client.range(fault.encode())
            TAP.ok(until(lambda: metric(server, "t4_audit_log_failing") == 1 and
                         "cannot write the audit log" in server.log()), fault + ": it is reported")
            said = failure(client.put, fault.encode())
            TAP.equal(("audit log" in said, client.range(fault.encode()).count), (stops, 1 - stops),
                      "%s: writes %s, and reads continue" % (fault, "stop" if stops else "continue"))
            with contextlib.closing(http.client.HTTPConnection(server.address, timeout=60)) as probe:
                probe.request("GET", "/health")
                TAP.equal(probe.getresponse().status, 503 if stops else 200, fault + ": /health tells whether they do")
            disk.good()
            TAP.ok(until(lambda: metric(server, "t4_audit_log_failing") == 0 and
                         has_key(server.audit, fault)) and failure(client.put, b"k") == "OK",
                   fault + ": the log recovers with its waiting lines")
        if stops:
            disk.says("free 0")
            while metric(server, "t4_audit_lines_lost_total") == 0:
                for _ in range(20):
                    client.range(b"\1" * 16000, b"\2" * 16000)
            lost = metric(server, "t4_audit_lines_lost_total")
            disk.good()
            until(lambda: metric(server, "t4_audit_log_failing") == 0)
            server.stop()
            TAP.equal(sum(line.get("lost_lines", 0) for line in lines(server.audit)), lost,
                      "the log counts the lines that did not fit")


def main():
    decisions()
    targets()
    padding()
    rotation()
    bad_disk(False)
    bad_disk(True)
    TAP.done()


main()
