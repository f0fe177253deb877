#!/usr/bin/env python3
"""890_rest_server.t - the REST routes that describe a server report what really happens to it.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import http2
import storetest
import t4test
from clustertest import Cluster
from etcdclient import Client, api as rpc
from resttest import Rest
from storetest import until

TAP = t4test.Tap()
SECRET = "do-not-show-this"
ROOT_ONLY = ["/config", "/plugins", "/events", "/watches", "/slowlog"]


def alarms(api):
    return [alarm["name"] for alarm in api.get("/status")["alarms"]]


def settings_and_plugins(api):
    reply = api.get("/config")
    found = {s["name"]: (s.get("value"), s.get("default"), s["source"]) for s in reply["items"]}
    TAP.equal([found[name] for name in ("max-txn-ops", "log-format", "log-level", "audit-log")],
              [("200", "128", "flag"), ("json", "text", "env"), ("info", "info", "default"), (None, None, "default")],
              "a setting has its value, its default and its source")
    TAP.equal(found["node-id"], (api.get("/status")["name"], None, "derived"), "a derived value is the one in effect")
    TAP.ok(SECRET.encode() not in reply.body and found["s3-secret-access-key"][0] == "***"
           and "fault.log=***" in found["plugin-option"][0], "secrets and plugin options are hidden", found)
    plugins = {p["name"]: p["roles"][0]["kind"] for p in api.items("/plugins")}
    TAP.equal([plugins.get(name) for name in ("lmdb", "fault", "gcs")], ["storage engine", "object store", None],
              "only loaded plugins are listed")


def slow_upload(api, client, store):
    until(lambda: api.get("/durability")["lag"]["entries"] == 0)
    store.control("outage")
    put = client.begin("KV/Put", rpc.PutRequest(key=b"slow\xff", value=SECRET.encode()),
                       metadata=[("t4-durability", "object")])
    TAP.ok(until(lambda: api.get("/durability")["lag"]["revisions"] == 1), "a write that waits for upload is lag")
    then = api.get("/durability")["lag"]["ms"]
    until(lambda: api.get("/durability")["lag"]["ms"] > then + 200)
    TAP.ok(until(lambda: "STORE" in alarms(api) and "store_error" in api.get("/durability")), "an outage raises an alarm")
    store.control()
    put.exception()  # waits; a timeout would be a slow call too
    revision = api.get("/status")["revision"]
    TAP.ok(until(lambda: alarms(api) == [] and api.get("/durability")["store_revision"] == revision),
           "the alarm clears, and the store catches up")
    history = api.get("/durability", minutes=1440)["lag_history"]
    TAP.ok(max(point["ms"] for point in history) >= 200, "the history keeps the peak", history)
    reply = api.get("/slowlog")
    calls = [(c["request"], c["client"]) for c in reply["items"] if c.get("subject_base64") == "c2xvd/8="]
    TAP.equal(calls, [("Put", "127.0.0.1")], "the slow put is listed once, with its key")
    TAP.ok(SECRET.encode() not in reply.body, "but without its value")


def many_slow_calls(api, server, store):
    def put_all(source, keys):
        connection = http2.Connection(server.port, source=source)
        head = http2.request("/etcdserverpb.KV/Put", [(b"t4-durability", b"object")])
        waiting = api.get("/durability")["lag"]["revisions"] + len(keys)
        for number, key in enumerate(keys):
            body = http2.message(rpc.PutRequest(key=key.encode()).SerializeToString())
            connection.send(http2.frame(http2.HEADERS, http2.END_HEADERS, 2 * number + 1, head),
                            http2.frame(http2.DATA, http2.END_STREAM, 2 * number + 1, body))
        until(lambda: api.get("/durability")["lag"]["revisions"] == waiting)
        return connection

    def listed():
        return [call.get("subject", "") for call in api.items("/slowlog")]

    flood = ["flood/%03d" % number for number in range(200)]
    store.control("outage")
    connections = [put_all("127.0.0.2", ["modest"]), put_all("127.0.0.3", flood)]
    then = api.get("/durability")["lag"]["ms"]
    until(lambda: api.get("/durability")["lag"]["ms"] > then + 200)
    store.control()
    until(lambda: flood[-1] in listed() and alarms(api) == [])
    subjects = listed()
    kept = [subject for subject in subjects if subject in flood]
    TAP.ok(len(subjects) == 128 and "modest" in subjects, "a flood of slow calls does not displace those of others", subjects)
    TAP.ok(kept and kept == flood[::-1][:len(kept)], "its own newest calls remain, newest first", kept)
    for connection in connections:
        connection.close()


def events(api):
    every = api.items("/events", limit=500)
    TAP.ok(every[-1]["text"].startswith("starting version=") and SECRET not in str(every),
           "events come newest first, as text, even if the log is JSON", every)
    levels = {e["level"] for e in api.items("/events", level="warn")}
    TAP.ok(levels and "info" not in levels, "level selects the serious ones", levels)
    TAP.equal(api.items("/events", after=1, limit=500)[-1]["id"], "2", "after skips the known ones")


def watches(api, client):
    stream = client.watch_stream()
    stream.created(b"/one")
    with api.watch(prefix="/all/") as second:
        second.next()
        TAP.ok(until(lambda: sorted((w.get("key") or w["prefix"], w["client"], w["behind"]) for w in api.items("/watches"))
                     == [("/all/", "127.0.0.1", 0), ("/one", "127.0.0.1", 0)]), "gRPC and REST watchers are listed")

        def falls_behind():
            client.put(b"/all/big", b"x" * 1000000)
            return api.items("/watches", limit=1)[0]["behind"] > 0
        TAP.ok(until(falls_behind), "a client that does not read falls behind")
        page = api.get("/watches", limit=1)
        TAP.equal((len(page["items"]), page["total"]), (1, 2), "limit cuts the list, not the total")
    stream.cancel()
    TAP.ok(until(lambda: api.get("/watches")["total"] == 0), "closed watchers disappear")


def traffic(api):
    """Returns the requests and failures of each kind."""
    steps = api.items("/traffic")
    return {kind: [sum(step[kind][n] for step in steps) for n in ("requests", "failed")] for kind in ("reads", "writes", "calls")}


def recent_requests(api, client):
    TAP.ok(max(step["writes"].get("p99_us", 0) for step in api.items("/traffic")) >= 100000, "the latency shows the slow put")
    before = traffic(api)
    client.put(b"counted", b"")
    marked = api.post("/txn", b'\xef\xbb\xbf{"then": [{"put": {"key": "counted", "value": ""}}]}')
    TAP.equal(marked.status, 200, "JSON may start with a byte order mark")
    api.get("/keys/counted", rev=10**9)
    api.post("/scripts/none/functions/f:call")
    client.txn(success=[rpc.RequestOp(request_range=rpc.RangeRequest(key=b"counted"))])
    after = traffic(api)
    TAP.equal({kind: [a - b for a, b in zip(after[kind], before[kind], strict=True)] for kind in after},
              {"reads": [2, 1], "writes": [2, 0], "calls": [1, 1]}, "requests and failures of gRPC and REST are counted")
    for _ in range(3000):  # one interval gets more than are measured one by one
        client.call("KV/Range", rpc.RangeRequest(key=b"counted"))
    estimate = traffic(api)["reads"][0] - after["reads"][0]
    TAP.ok(3000 <= estimate <= 3030, "a sample of many reads gives nearly their number", estimate)


def permissions(api):
    for user in ("root", "ann"):
        api.post("/users", {"name": user, "password": "pw"})
    api.put("/users/root/roles/root")
    api.put("/auth", {"enabled": True})
    for name, caller, want in [("without a login, nothing is shown", api, [401] * 8),
                               ("a user sees status, durability and traffic", api.log_in("ann", "pw"), [200] * 3 + [403] * 5),
                               ("root sees everything", api.log_in("root", "pw"), [200] * 8)]:
        TAP.equal([caller.get(path).status for path in ["/status", "/durability", "/traffic", *ROOT_ONLY]], want, name)


def in_a_cluster():
    def views():
        return sorted((Rest(s).get("/status")["state"], Rest(s).get("/durability").get("sync_members", -1))
                      for s in cluster.running())
    with Cluster() as cluster:
        cluster.start(2)
        TAP.ok(until(lambda: views() == [("following", -1), ("leading", 2)]), "only the leader reports the copies")
        follower = Rest(next(s for s in cluster.running() if not s.leads()))
        follower.put("/keys/forwarded", b"")
        follower.get("/keys/forwarded")
        TAP.equal(traffic(follower), {"reads": [1, 0], "writes": [1, 0], "calls": [0, 0]}, "a follower counts each request once")


def main():
    environment = {"T4_LOG_FORMAT": "json", "T4_S3_SECRET_ACCESS_KEY": SECRET, "T4_S3_ACCESS_KEY_ID": "id",
                   "T4_S3_ENDPOINT": "http://user:%s@%s" % (SECRET, t4test.CLOSED_PORT)}
    flags = ["--wal-sync-upload=false", "--max-txn-ops=200", "--plugin-option=rbac.bcrypt_cost=4"]
    with storetest.DirStore() as store, t4test.T4(store.options() + flags, environment).start() as server:
        api, client = Rest(server), Client(server.address)
        revision = client.call("KV/Put", rpc.PutRequest(key=b"a"), metadata=[("t4-durability", "object")]).header.revision
        status = api.get("/status")
        TAP.equal((status["state"], status["revision"], api.get("/durability")["mode"]),
                  ("leading", str(revision), "asynchronous"), "the state, the revision and the mode")
        settings_and_plugins(api)
        slow_upload(api, client, store)
        recent_requests(api, client)
        many_slow_calls(api, server, store)
        events(api)
        watches(api, client)
        client.call("Maintenance/Alarm", rpc.AlarmRequest(action=1, memberID=1, alarm=1))
        TAP.ok("NOSPACE" in alarms(api), "etcd's alarms are part of the status")
        permissions(api)
    in_a_cluster()
    TAP.done()


main()
