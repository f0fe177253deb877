#!/usr/bin/env python3
"""870_rest_keys.t - keys, lists, transactions, watches and leases over REST.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import itertools
import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import PATIENT, Scripts
from etcdclient import api
from resttest import Rest, key_path
from storetest import metric, until

TAP = t4test.Tap()


def b64(data):
    return base64.b64encode(data).decode()


def bytes_of(item, name):
    return item[name].encode() if name in item else base64.b64decode(item[name + "_base64"])


def put_all(keys, value="v"):
    return R.post("/txn", {"then": [{"put": {"key_base64": b64(k), "value": value}} for k in keys]})["revision"]


def compact(revision):
    GRPC.call("KV/Compact", api.CompactionRequest(revision=int(revision), physical=True))


def any_bytes():
    for key in (b"/a//../b", "grüß + 100%?#".encode(), bytes(range(256)), b"x/history", b"a:restore", b"k" * 4096):
        R.put(key_path(key), key)
        item, stored = R.get(key_path(key)), GRPC.call("KV/Range", api.RangeRequest(key=key)).kvs
        TAP.equal([bytes_of(item, "key"), bytes_of(item, "value"), R.get(key_path(key), raw=1).body, stored[0].value],
                  [key] * 4, "REST and gRPC agree on the key %r" % key[:12])
    TAP.equal(R.get("/keys//a//../b")["key"], "/a//../b", "a path is not normalised")
    R.put("/keys/Li4", {"value_base64": "/wA="}, encoding="base64url")
    TAP.equal(R.get("/keys/..", raw=1).body, b"\xff\0", "a path and a value can be base64")
    R.put("/keys/text", {"value": "a€b"})
    TAP.equal([(i["value"], i["size"]) for i in (R.get("/keys/text", preview=n) for n in (3, 4))], [("a", 5), ("a€", 5)],
              "a preview does not split a character")
    TAP.equal([R.delete("/keys", prefix="").status, R.delete("/keys/").status, R.delete("/keys", all=1)["deleted"]],
              [428, 404, "8"], "deleting everything needs a confirmation")


def conditions():
    TAP.equal(R.put("/keys/c", b"0", {"If-Match": "*"}).status, 412, "If-Match: * needs the key")
    first = R.put("/keys/c", b"1", {"If-None-Match": "*"}).headers["ETag"]
    TAP.equal(R.put("/keys/c", b"x", {"If-None-Match": "*"}).status, 412, "If-None-Match: * creates only once")
    TAP.equal([R.put("/keys/" + key, b"x", {name: tag})["cause"] for key, name, tag in (
        ("c", "If-None-Match", "*"), ("c", "If-Match", '"1"'), ("gone", "If-Match", first))],
        ["key-exists", "key-changed", "key-deleted"], "the cause tells failed conditions apart")
    etag = R.put("/keys/zero", b"a\0b").headers["ETag"]
    TAP.equal(R.put("/keys/zero", b"x", {"If-Match": first})["detail"], f"the key exists with ETag {etag}, so nothing was written",
              "a failed condition names the key's ETag")
    R.delete("/keys/zero")
    TAP.equal([R.get(key_path("a; b"))["summary"], R.get("/branches/a")["summary"], R.get("/moment", at="a; b")["summary"]],
              ['the key "a; b" does not exist', "there is no such branch", '"a; b" is not a time, a revision or the label of a mark'],
              "a summary leaves the advice out, and keeps what the user typed")
    TAP.equal((R.get("/keys/c", headers={"If-None-Match": first}).status, R.call("HEAD", "/keys/c").headers["ETag"]),
              (304, first), "reads have the ETag of the write")
    TAP.equal(R.put("/keys/c", b"2", {"If-Match": first}, prev_kv=1)["previous"]["value"], "1", "If-Match swaps")
    for late in (R.put("/keys/c", b"3", {"If-Match": first}), R.delete("/keys/c", None, {"If-Match": first}),
                 R.put("/keys/c", b"3", {"If-Match": first}, dry_run=1)):
        TAP.equal((late.problem, late["current"]["value"]), ("precondition-failed", "2"), "an old ETag gets the current key")
    TAP.equal([R.delete("/keys/c").status for _ in range(2)], [200, 404], "a key is deleted once")


def errors():
    deep = {}
    for _ in range(200):
        deep = {"then": [{"txn": deep}]}
    for reply, problem, advice in (
            (R.get("/key"), "no-route", "GET /t4/v1"),
            (R.post("/keys/a"), "method-not-allowed", "PUT"),
            (R.put("/keys/a", b"", dryrun=1), "invalid-request", "dry_run"),
            (R.get("/keys", limit=10001), "invalid-request", "1 to 10000"),
            (R.get("/keys", at="soon"), "invalid-request", "10m ago"),
            (R.get("/keys", rev=10**9), "future-revision", "earlier"),
            (R.get("/keys", headers={"Origin": "http://example.invalid"}), "foreign-origin", ""),
            (R.put("/keys/a", {}), "invalid-request", '"value" is missing'),
            (R.put("/keys/a", b"", {"If-Match": "W/1"}), "invalid-request", '"42"'),
            (R.put("/keys/a", b"x" * 1600000), "too-large", "--max-request-bytes"),
            (R.post("/leases", {"ttl": 5}, {"Idempotency-Key": "k"}), "invalid-request", "does not support"),
            (R.post("/txn", b""), "invalid-request", "the body is empty"),
            (R.put("/quotas/users/ann", b""), "invalid-request", "the body is empty"),
            (R.post("/txn", b"{"), "invalid-request", "line 1"),
            (R.post("/txn", {"then": [{"put": {"key": 1}}]}), "invalid-request", "then/0/put/key"),
            (R.post("/txn", {"then": [{"delete": {}}]}), "invalid-request", '"prefix"'),
            (R.post("/txn", {"then": [{}] * 60000}), "too-large", "JSON values"),
            (R.post("/txn", deep), "invalid-request", "32 levels")):
        TAP.ok(reply.problem == problem and advice in reply["detail"] and R.get("/problems/" + problem)["status"] == reply.status,
               "%s says: %s" % (problem, advice), reply)
    TAP.ok(b"hunter2" not in R.post("/login", b'{"password" "hunter2"}').body, "a syntax error does not quote the body")
    TAP.equal(R.get("/keys", count_only=1)["count"], "0", "none of these wrote anything")


def transactions():
    revision = put_all([b"t/1", b"t/2"])
    for condition, holds in (({"value": "v"}, True), ({"value": "v", "op": "!="}, False), ({"version": 0, "op": ">"}, True),
                             ({"create_revision": revision}, True), ({"mod_revision": revision, "op": "<"}, False),
                             ({"lease": "5"}, False)):
        TAP.equal(R.post("/txn", {"compare": [{"prefix": "t/"} | condition]})["succeeded"], holds, "compare %s" % condition)
    done = R.post("/txn", {"compare": [{"key": "t/1", "version": 0}], "else": [
        {"txn": {"then": [{"delete": {"key": "t/1"}}]}}, {"get": {"prefix": "t/", "keys_only": True}}]})
    TAP.equal(done["results"], [
        {"txn": {"succeeded": True, "results": [{"delete": {"deleted": "1"}}]}},
        {"get": {"count": "1", "items": [{"key": "t/2", "create_revision": revision, "mod_revision": revision, "version": "1"}]}},
    ], "the else branch runs in order, with a nested transaction")
    GRPC.load("m", """trigger {name = "t", after = "put", key = "n", call = function(ev) kv.incr("sum", ev.new.value + 0) end}""")
    TAP.equal([e["key"] for e in R.put("/keys/n", b"1", dry_run=1)["effects"]], ["n", "sum"], "a dry run shows a trigger's write")
    TAP.ok("failure" in R.put("/keys/n", b"x", dry_run=1) and R.put("/keys/n", b"x").problem == "script-error", "and its failure")
    TAP.equal((R.delete("/keys", prefix="t/", dry_run=1)["deleted"], R.get("/keys")["revision"]), ("1", done["revision"]),
              "dry runs write nothing")


def lists():
    """One folder is larger than a batch, and one has no successor."""
    keys = sorted([b"l/big/%04d" % i for i in range(1100)] + [b"l/", b"l/a", b"l/a/x", b"l/a/Y/z", b"l/big0", b"l/\xff/\xff"])
    revision = put_all(keys)
    moment = time.time_ns() // 10**6 + 1
    until(lambda: time.time_ns() // 10**6 > moment + 5)
    first = R.get("/keys", prefix="l/", limit=400)
    R.delete("/keys", prefix="l/")
    tree = [(b"l/", None), (b"l/a", None), (b"l/a/", "2"), (b"l/big/", "1100"), (b"l/big0", None), (b"l/\xff/", "1")]
    for where in ("on the server", "below compaction"):
        pages = [first] + R.pages("/keys", prefix="l/", limit=400, token=first["next"])
        TAP.equal(([bytes_of(i, "key") for p in pages for i in p["items"]], [p["remaining"] for p in pages]),
                  (keys, ["706", "306", "0"]), where + ": all pages show one revision")
        for limit, when in itertools.product((1, 100), ({"rev": revision}, {"at": moment})):
            items = R.items("/keys", prefix="l/", delimiter="/", limit=limit, **when)
            TAP.equal([(bytes_of(i, "prefix" if "count" in i else "key"), i.get("count")) for i in items], tree,
                      "%s: folders with %s and limit %d" % (where, *when, limit))
        TAP.equal([i["key"] for word in ("y/Z", "1099") for i in R.items("/keys", match=word, rev=revision, limit=1)],
                  ["l/a/Y/z", "l/big/1099"], where + ": a search in the names")
        TAP.equal((R.get("/keys/l/a", at=moment)["value"], R.get("/keys/l/a").status), ("v", 404), where + ": one key")
        compact(put_all([b"later"]))
    TAP.equal(R.get("/keys", prefix="m", token=first["next"]).status, 400, "a token does not fit another list")


def watches():
    with R.watch(prefix="w/", prev_kv=1) as stream:
        events = stream.take(1)
        put_all([b"w/c", b"other", b"w/a", b"w/\xff"], "line\n\nid: 1")
        revision = R.delete("/keys", prefix="w/")["revision"]
        put_all([b"w/end"])
        events += stream.take(7)
    TAP.equal([kind for _, kind, _ in events], ["progress"] + ["put"] * 3 + ["delete"] * 3 + ["put"], "a watch sees each change")
    TAP.equal(events[4][2]["previous"]["value"], "line\n\nid: 1", "with the previous value")
    TAP.ok(until(lambda: metric(SERVER, "etcd_debugging_mvcc_watcher_total") == 0, 120), "a disconnect ends it")
    SERVER.restart()
    for i, (last, _, _) in enumerate(events[:-1]):
        with R.watch(last, prefix="w/", prev_kv=1) as stream:
            TAP.equal([stream.next()[0]] + stream.take(7 - i), [last] + events[i + 1:], "after a crash it resumes at event %d" % i)
    until(lambda: t4test.answers(GRPC.channel, 1), 120)
    compact(revision)
    with R.watch(events[4][0], prefix="w/") as stream:
        TAP.equal([e[0] for e in stream.take(4)], [e[0] for e in events[4:]], "also inside the compacted revision")
    TAP.equal(R.get("/watch", headers={"Last-Event-ID": events[1][0]}).problem, "compacted", "but not before it")


def large_values():
    with R.watch(prefix="big/") as stream:
        for i in range(8):
            R.put("/keys/big/%d" % i, b"x" * 10**6)
        TAP.equal([(e[2]["key"], len(e[2]["value"])) for e in stream.take(9)[1:]], [("big/%d" % i, 10**6) for i in range(8)],
                  "a client that reads late loses nothing")
    TAP.equal([len(R.get("/keys", prefix="big/", **q)["items"]) for q in ({}, {"preview": 9})], [5, 8], "a page is limited in bytes")
    get = {"get": {"prefix": "big/"}}
    TAP.equal(R.post("/txn", {"then": [get] * 5}).problem, "response-too-large", "and so is a transaction's response")
    TAP.equal((R.post("/txn", {"then": [get, {"delete": {"key": "big/0"}}]}, {"Idempotency-Key": "big"}).problem,
               R.get("/keys/big/0", keys_only=1).status), ("too-large", 200), "a write fails if its response cannot be stored")


def leases():
    ids = [R.post("/leases", {"ttl": 9000, "id": i})["id"] for i in ("f" * 16, "2", "1")]
    path = "/leases/" + ids[0]
    R.put("/keys/held", b"1", lease=ids[0])
    R.put("/keys/held", b"2", keep_lease=1)
    TAP.equal((R.get(path)["keys"], R.get("/keys/held")["lease"], R.post(path + ":keepalive")["left"]),
              (["held"], ids[0], 9000), "a lease holds a key")
    TAP.equal([i["id"] for i in R.items("/leases", limit=1)], sorted(ids), "leases come in pages")
    TAP.equal([r.status for r in (R.delete(path), R.get("/keys/held"), R.get(path), R.post(path + ":keepalive"))],
              [204, 404, 404, 404], "revoking it deletes the key")


def add_once(amount):
    return R.put("/keys/n", amount, {"Idempotency-Key": "once"})


with t4test.T4(["--max-txn-ops=2000", *PATIENT]) as SERVER:
    R, GRPC = Rest(SERVER.start()), Scripts(SERVER.address)
    for part in (any_bytes, conditions, errors, transactions, lists):
        part()
    before = add_once(b"1")
    watches()
    after = add_once(b"1")
    TAP.equal((after, after.headers["T4-Idempotent-Replay"], R.get("/keys/sum")["value"]), (before, "true", "1"),
              "an idempotency key survives a crash and a compaction")
    TAP.equal(add_once(b"2").problem, "idempotency-key-reused", "it fits only one request")
    large_values()
    leases()
    with R.watch():
        TAP.ok(SERVER.stop() == 0, "the server stops with an open watch", SERVER.log_tail())
TAP.done()
