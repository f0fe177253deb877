#!/usr/bin/env python3
"""882_rest_admin.t - the REST routes for history, branches, scripts and maintenance.

Everything goes to a follower, so it also passes through forwarding.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import glob
import hashlib
import json
import os
import random
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import calltest
import t4test
from clustertest import Cluster, wait_for
from pasttest import values, write
from resttest import ROOT, Rest

TAP = t4test.Tap()
HAS_LUA = os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so"))
ASYNC = {"Prefer": "respond-async"}
MODULE = b"""#!t4 lua name=shop %s
trigger{name = "check", before = "put", prefix = "t/", call = function() fail("closed") end}
function add(args) kv.put("s/n", tostring(args.n)) return {n = args.n + 1} end
function refuse() fail("NOT_FOUND", "no such article", {sku = 7}) end
function imitate() fail("NOT_FOUND", "the write would exceed the quota of this idempotency key was used for a different ") end
function echo(args, fails) if fails then fail("NOT_FOUND", "no", args) end return args end
function spin() while true do end end
""" % calltest.ENDLESS.encode()


def pick(items, *names):
    return [tuple(item.get(name) for name in names) for item in items]


def history(root, ann, client):
    first = write(client, {b"a/1": "äöü".encode(), b"a/2": b"two", b"secret": b"x"})
    mark = ann.post("/marks", {"text": "deploy 1"})
    ann.put("/keys/a/1", b"new", {"X-Request-Id": "ticket-7"})
    last = write(client, {b"a/2": None, b"a/\xff": b"\xfe"})
    TAP.equal(root.post("/compact", {"rev": last}).status, 200, "a compaction")
    TAP.equal(pick(ann.items("/history/a/1", limit=1, preview=3), "value", "truncated", "user", "request_id"),
              [("new", None, "ann", "ticket-7"), ("ä", True, "root", None)], "a history has values and authors")
    since = {"from": first, "prefix": "a/"}
    TAP.equal(pick(ann.items("/diff", limit=1, preview=9, **since), "type", "user", "before", "after_base64"),
              [("updated", "ann", "äöü", None), ("deleted", "root", "two", None), ("created", "root", None, "/g==")],
              "so does a diff, page by page")
    TAP.equal([ann.get("/diff", **since)["users"], ann.get("/diff", user="ann", **since)["counts"],
               ann.get("/diff", count_only=1, **since)["counts"]],
              [{"ann": 1, "root": 2}, {"created": 0, "updated": 1, "deleted": 0},
               {"created": 1, "updated": 1, "deleted": 1}], "it counts by user and by type")
    TAP.equal([[int(r["revision"]) - first for r in ann.items("/revisions", prefix="a/", limit=1, **query)]
               for query in ({}, {"after": first}, {"before": last}, {"revs": "%d,%d" % (first, last)})],
              [[2, 1, 0], [1, 2], [1, 0], [2, 0]], "revisions have bounds, an order and pages")
    TAP.equal(sum(ann.get("/activity", prefix="a/", to=mark["time"] + 1800000)["buckets"]), 5,
              "activity counts only the prefix")
    TAP.equal((mark["revision"], mark["user"], ann.get("/marks")["items"], ann.get("/restore/points")["marks"]),
              (str(first), "ann", [mark], [mark]), "a mark is a restore point")
    TAP.equal([ann.get("/moment").get("revision"), ann.get("/moment", rev=999).problem, ann.get("/moment", at=1).problem],
              [str(last), "future-revision", "compacted"], "a moment is found, or refused with the reason")

    undo = {"prefix": "a/", "to_rev": first}
    stale = ann.post("/keys:restore", undo | {"if_rev": first})
    TAP.ok(stale.status == 412 and "ann changed a/1" in stale["detail"], "an outdated undo names the author", stale)
    TAP.equal(pick([ann.post("/keys:restore", undo, dry_run=1), ann.post("/keys:restore", undo | {"if_rev": last})],
                   "writes", "deletes", "revision"), [(2, 1, None), (2, 1, str(last + 1))], "a dry run, then the undo")
    TAP.equal([root.post("/keys:restore", {"to_rev": 1, **body}).status for body in ({}, {"keys": []})],
              [400, 400], "no keys never means all keys")
    TAP.equal({ann.get(path).status for path in ("/diff", "/revisions", "/activity", "/history/secret", "/snapshot",
                                                 "/revisions?prefix=a/&branch=main", "/operations", "/branches")} |
              {ann.post("/keys:restore", {"keys": ["a/1", "secret"], "to_rev": 1}).status},
              {403}, "a user reaches no other keys")


def branches(root, client):
    old = write(client, dict.fromkeys((b"m/1", b"m/2", b"m/3"), b"source"))
    write(client, dict.fromkeys((b"m/1", b"m/2", b"m/3"), b"base"))
    made = [root.post("/branches", body).status
            for body in ({"name": "b"}, {"name": "b"}, {"name": "c", "from": "b", "ttl": 9999}, {"name": "../x"})]
    TAP.equal((made, pick(root.get("/branches")["items"], "name", "from"), "expires" in root.get("/branches/b%2Fc")),
              ([201, 409, 201, 400], [("b", "main"), ("b/c", "b")], True), "branches are created and listed")
    root.post("/keys:restore", {"prefix": "m/", "to_rev": old}, branch="b")
    write(client, {b"m/1": b"target", b"m/3": b"target"})
    diff = root.get("/branches/b/diff")
    clash = (True, "base", "source", "target", "root")
    TAP.equal(pick(diff["items"], "conflict", "base", "source", "target", "user"),
              [clash, (False, None, "source", "base", None), clash], "a branch's diff shows all sides of a conflict")
    body = {"take_source": ["m/1"], "rev": diff["source_revision"], "if_rev": diff["target_revision"]}
    TAP.equal(root.post("/branches/b:merge", body).status, 409, "an undecided conflict fails the merge")
    merged = root.post("/branches/b:merge", body | {"keep_target": ["m/3"]})
    TAP.equal((merged["count"], len(merged["items"]), list(values(client, b"m/", b"m0").values())),
              (2, 3, [b"source", b"source", b"target"]), "a merge follows the choices")
    TAP.equal([len(root.items("/diff", from_branch="b/c", branch="b")), root.post("/branches/b:reset").status,
               len(root.items("/diff", from_branch="b/c", branch="b"))], [3, 200, 0], "a reset undoes a branch's changes")
    TAP.equal([root.post("/branches/b%2Fc:promote", {"confirm": yes}).status for yes in (False, True)],
              [428, 200], "a promotion needs a confirmation")
    root.post("/branches", {"name": "gone"})
    TAP.equal([root.delete("/branches/gone").status for _ in range(2)], [204, 404], "a branch is removed")


def scripts(root, ann):
    path, second = "/scripts/shop", MODULE + b"-- 2\n"
    TAP.equal([root.put(path, MODULE, dry_run=1).status, root.put(path, MODULE, {"If-None-Match": "*"}).status,
               root.put("/scripts/other", MODULE).status, root.put(path, second, {"If-Match": '"2"'}).status,
               root.put(path, second, {"If-Match": root.get(path).headers["ETag"]}).status],
              [200, 200, 400, 412, 200], "a load checks the name and the version")
    TAP.equal([root.post(path + ":rollback")["version"], root.get(path)["source"], len(root.items(path + "/versions")),
               pick(root.post("/scripts", {"sources": [MODULE.decode()]})["items"], "unchanged")],
              [1, MODULE.decode(), 2, [(True,)]], "a rollback brings back the first source")
    add = (path + "/functions/add:call", {"args": {"n": 1}})
    TAP.equal((pick(root.post(*add, dry_run=1)["effects"], "key"), root.get("/keys/s/n").status, ann.post(*add).status),
              ([("s/n",)], 404, 403), "a dry run writes nothing, and a call needs permission")
    TAP.equal(pick([root.post(*add, {"Idempotency-Key": "k"}) for _ in range(2)], "result", "replayed"),
              [({"n": 2}, False), ({"n": 2}, True)], "a repeated call runs once")
    TAP.equal([root.post(add[0], {"args": {"n": 2}}, {"Idempotency-Key": "k"}).problem,
               root.post(path + "/functions/imitate:call").problem], ["idempotency-key-reused", "not-found"],
              "a follower takes the kind of a problem from the leader's code, not from its words")
    TAP.equal(pick([root.post(path + "/functions/refuse:call")], "status", "details"), [(404, {"sku": 7})],
              "a script's failure is a problem with details")
    echo, body = path + "/functions/echo:call", b'{"strings": [%s], "\\u0061rgs" : {"a\\"}": [19.99, {}], "b": 0.1} }'
    text = b'{"a\\"}":[19.99,{}],"b":0.1}'
    TAP.ok(b'"result":' + text in root.post(echo, body % b"").body and b'"details":' + text in root.post(echo, body % b'",}"').body,
           "fractions keep their digits")
    pretty = root.post(echo, body % b"", pretty="true")
    TAP.equal(pretty.body.decode(), json.dumps(pretty, indent=2) + "\n", "also if they are indented")
    TAP.equal([root.post(echo, b'{"args":%s}' % number, {"Idempotency-Key": "digits"}).problem for number in (b"0.1", b"0.10000000000000000001")],
              [None, "idempotency-key-reused"], "the arguments reach the call as they were sent")
    TAP.equal([pick(root.items("/triggers"), "name", "prefix", "enabled"),
               pick(root.post("/triggers:explain", {"key": "t/x"})["steps"], "outcome"),
               root.call("PATCH", "/triggers/shop/check", {"enabled": "log"})["enabled"], root.put("/keys/t/x", b"").problem],
              [[("shop/check", "t/", "on")], [("refused",)], "log", None], "a trigger is explained and switched")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        spinning = pool.submit(root.post, path + "/functions/spin:call")
        wait_for("a kill", lambda: any(root.delete("/calls/" + run["id"]).status == 204 for run in root.items("/calls")))
        TAP.ok("kill" in spinning.result()["detail"], "a running script is stopped", spinning.result())
    TAP.equal([root.delete(path).status, root.items("/scripts")], [204, []], "a module is removed")


def finished(root, started):
    path = started.headers["Location"].removeprefix(ROOT)
    wait_for("the operation", lambda: root.get(path)["state"] != "running")
    return root.get(path)


def upkeep(cluster, root, client):
    revision = write(client, {b"large": random.Random(1).randbytes(1000000)})
    made = root.post("/checkpoints")
    listed = root.items("/checkpoints")[0]
    TAP.equal((made["revision"], listed["id"], listed["bytes"] > 1000000), (str(revision), made["id"], True),
              "a checkpoint is made on request")
    TAP.equal(root.post("/checkpoints/%s:verify" % made["id"]).get("intact"), True, "it is intact")
    largest = max(glob.glob(cluster.store.path + "/sst*/**", recursive=True), key=os.path.getsize)
    os.rename(largest, cluster.store.path + "/.hidden")
    result = finished(root, root.post("/verify", None, ASYNC))["result"]
    os.rename(cluster.store.path + "/.hidden", largest)
    TAP.ok(not result["intact"] and os.path.basename(largest) in result["problems"][0],
           "a verification in the background names a missing file", result)
    TAP.equal([root.post("/gc", dry_run=1).status, root.post("/gc").status, root.post("/defragment").status],
              [200, 200, 204], "garbage collection and defragmentation")
    TAP.equal(root.get("/hash")["hash"], client.call("Maintenance/HashKV", authtest.request("Maintenance/HashKV")).hash,
              "the follower has the leader's hash")
    file = root.get("/snapshot").body
    TAP.ok(len(file) > 1000000 and hashlib.sha256(file[:-32]).digest() == file[-32:], "a snapshot arrives whole")
    client.call("Maintenance/Alarm", authtest.request("Maintenance/Alarm", action=1, memberID=5, alarm=1))
    TAP.equal([pick(r["items"], "name") for r in (root.get("/alarms"), root.delete("/alarms", name="CORRUPT"),
                                                  root.delete("/alarms"))],
              [[("NOSPACE",)], [("NOSPACE",)], []], "an alarm is listed and disarmed")

    started = [root.post("/restore", {"to_rev": 2}, ASYNC)]
    TAP.equal((started[0].status, finished(root, started[0])["error"]["status"]), (202, 428),
              "an operation keeps its problem")
    for _ in range(64):
        started.append(wait_for("room", lambda: root.post("/restore", None, ASYNC).get("id")))
    TAP.equal((len(root.items("/operations")), root.get("/operations/" + started[0]["id"]).status), (64, 404),
              "old operations are forgotten")


def members(leader, root, client):
    me = next(m for m in root.items("/members") if m["self"])
    TAP.equal([me["role"], root.post("/leader:transfer", {"to": "1"}).status,
               root.post("/members/%s:promote" % me["id"]).status], ["follower", 409, 409], "impossible changes fail")
    TAP.equal(root.post("/leader:transfer", {"to": me["id"]}).status, 204, "a follower accepts a leader transfer")
    TAP.equal(pick([m for m in root.items("/members") if m["self"]], "role"), [("leader",)], "it then leads")
    back = {"to_rev": write(client, {b"accident": b""}) - 1}
    other = next(m for m in root.items("/members") if not m["self"])
    TAP.equal((root.delete("/members/" + other["id"]).status, leader.wait(120)), (204, 0), "a removed server exits")
    TAP.equal([root.post("/restore", back, dry_run=1)["deletes"], root.get("/keys/accident").status,
               root.post("/restore", back | {"confirm": True})["previous_revision"], root.get("/keys/accident").status],
              [1, 200, str(back["to_rev"] + 1), 404], "the whole database is restored")


def run():
    with Cluster("--election-timeout=60000", authtest.FAST, *calltest.PATIENT) as cluster:
        leader, follower = cluster.start(2)
        client = authtest.enable(leader)
        authtest.add_user(client, "ann", (authtest.READWRITE, b"a/", b"a0"))
        authtest.open_history(client, "ann")
        root, ann = (Rest(follower).log_in(name, authtest.password_of(name)) for name in ("root", "ann"))
        history(root, ann, client)
        if HAS_LUA:
            scripts(root, ann)
        else:
            TAP.skip("the Lua plugin was not built")
        upkeep(cluster, root, client)
        branches(root, client)
        members(leader, root, client)
        root.post("/verify", {"deep": True}, ASYNC)
        TAP.equal(follower.stop(), 0, "the server stops cleanly, even during an operation")
    TAP.done()


run()
