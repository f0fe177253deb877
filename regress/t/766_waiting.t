#!/usr/bin/env python3
"""766_waiting.t - a function waits for a change or a time, and one job wakes one worker.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import branchtest
import t4test
from calltest import PATIENT, Scripts, fails, failure
from clustertest import Cluster
from fleettest import Fleet
from resttest import Reply, Rest
from storetest import metric, until

TAP = t4test.Tap()
LONG = 250000  # ms
LIBRARY = [pathlib.Path(t4test.SRC_DIR, "lua", name + ".lua").read_bytes() for name in ("t4lib", "queue", "auditlog")]
MODULE = """
local queue = require "queue"
readonly("value", "mine", "many")
function value(key) return kv.value(key) or kv.wait() and nil end
function mine() return kv.value("for/" .. caller.user) or kv.wait() and nil end
function many() for i = 1, 1000 do if kv.exists("many/" .. i) then return i end end kv.wait() end
function named(worker) return queue.take {queue = "/named"} end
function ended(id) if lease.ttl(id) then kv.wait() return false end return true end
function gone(key) if kv.exists(key) then kv.wait() return false end return true end
function writes() kv.wait() return kv.incr("written") end
function answer() kv.wait() return "old" end
function slow(a)
  if kv.exists("slow") then return true end
  for _ = 1, a.rounds do end
  kv.wait()
end
trigger {name = "t", after = "put", key = "triggered", call = function() kv.put("may-wait", tostring(kv.wait())) end}
"""


def load(c):
    c.ask("Load", sources=LIBRARY)
    c.load("m", MODULE, "fuel=1000000000000 timeout=1h")


def waiting(server, n):
    assert until(lambda: metric(server, "t4_script_waiting_calls") == n), "%d calls should wait" % n


def start(server, c, name, argument=None, **fields):
    """Returns the future of a call once it waits."""
    before = metric(server, "t4_script_waiting_calls")
    call = c.start(name, argument, wait_ms=LONG, **fields)
    waiting(server, before + 1)
    return call


def result(call):
    return json.loads(call.result().result)


def bodies(call):
    return [message["body"] for message in result(call)]


def push(c, queue, body, **more):
    c.run("queue.push", {"queue": queue, "body": body, **more})


def take(queue):
    return {"queue": queue, "timeout": 3600}


def wakeups(server):
    return metric(server, "t4_script_wakeups_total")


def crowd(server, c):
    first = [start(server, c, "queue.take", take("/q")) for _ in range(3)]
    others = [c.start("queue.take", take("/q"), wait_ms=LONG) for _ in range(997)]
    waiting(server, 1000)
    for i in range(20):
        c.put(b"/elsewhere", b"%d" % i)
    TAP.equal(wakeups(server), 0, "1,000 idle workers never run, although other keys change")
    for i, call in enumerate(first):
        push(c, "/q", "job %d" % i)
        TAP.equal(bodies(call), ["job %d" % i], "the worker that has waited longest gets the job")
        until(lambda: wakeups(server) >= 2 * (i + 1))
    waiting(server, 997)
    TAP.ok(wakeups(server) <= 9, "a job runs that worker, and one more that finds nothing", wakeups(server))
    for call in [c.start("queue.push", {"queue": "/q", "body": str(i)}) for i in range(997)]:
        call.result()
    TAP.equal(sorted(int(body) for call in others for body in bodies(call)), list(range(997)), "each job of a burst is taken once")
    TAP.ok(wakeups(server) <= 4000, "with a few runs for each", wakeups(server))

    calls = [start(server, c, "m.named", "worker %d" % i) for i in range(5)]
    for i, call in enumerate(calls):
        server.wait_idle()
        push(c, "/named", str(i))
        TAP.equal(bodies(call), [str(i)], "calls with different arguments keep their order too")


def changes(server, c):
    TAP.equal(c.run("queue.take", take("/empty")), [], "without wait_ms, a call answers at once")
    TAP.equal(c.run("queue.take", take("/empty"), wait_ms=20), [], "when the time is up, it answers what it has")
    request = authtest.request("Script/Call", name="m.answer", wait_ms=LONG)
    TAP.equal(c.call("Script/Call", request, timeout=4).result, b'"old"', "it does so before the gRPC deadline")
    TAP.equal(c.run("m.writes", wait_ms=LONG), 1, "a call that writes does not wait")
    c.put(b"triggered")
    TAP.equal(c.values(b"may-wait"), {"may-wait": "false"}, "nor does a trigger")
    TAP.equal(c.response("m.answer", wait_ms=LONG, dry_run=True).result, b'"old"', "nor does a dry run")
    fails(TAP, failure(c.run, "m.answer", wait_ms=86400001), "INVALID_ARGUMENT", "24 hours", "the time has a limit")

    call = start(server, c, "queue.take", take("/late"))
    push(c, "/late", "never", delay=3000)
    push(c, "/late", "soon", delay=0.1)
    TAP.equal(bodies(call), ["soon"], "a delayed job wakes a worker when it is due")

    calls = [start(server, c, "m.value", "flag") for _ in range(5)]
    c.put(b"flag", b"up")
    TAP.equal([result(call) for call in calls], ["up"] * 5, "a change reaches all readers")
    call = start(server, c, "m.many")
    c.put(b"many/999")
    TAP.equal(result(call), 999, "also one that has read 1,000 keys")

    call = c.start("m.slow", {"rounds": 50000000}, wait_ms=LONG)
    until(lambda: c.running("m.slow"))
    c.put(b"slow")
    TAP.equal((result(call), call.result().header.revision), (True, c.revision()), "a change between the read and the wait is seen")

    lease = c.lease_grant(3600).ID
    c.put(b"leased", lease=lease)
    calls = [start(server, c, "m.gone", "leased"), start(server, c, "m.ended", str(lease))]
    c.lease_revoke(lease)
    TAP.equal([result(call) for call in calls], [True, True], "the end of a lease wakes a call")

    twins = [start(server, c, "queue.take", take("/once"), idempotency_key=b"k") for _ in range(2)]
    push(c, "/once", "a")
    TAP.equal([(bodies(call), call.result().replayed) for call in twins], [(["a"], False), (["a"], True)],
              "a repeated call gets the job of the first")

    calls = [start(server, c, "m.answer") for _ in range(3)]
    c.load("m", MODULE + "function answer() return 'new' end", "fuel=1000000000000 timeout=1h")
    TAP.equal([result(call) for call in calls], ["new"] * 3, "a new version of the module runs at once")

    call = start(server, c, "m.value", "never")
    TAP.equal([s.name for s in c.ask("Kill", id=c.running("m")[0].id).scripts], ["m.value"], "a waiting call is listed")
    fails(TAP, failure(call.result), "CANCELLED", "killed", "and can be killed")


def transports(server, c):
    def grpc():
        call = c.start("queue.take", take("/t"), wait_ms=LONG)
        return call.cancel, lambda: result(call)

    def rest():
        connection = Rest(server).send("POST", "/scripts/queue/functions/take:call", {"args": take("/t")}, wait_ms=LONG)
        return connection.close, lambda: Reply(connection.getresponse())["result"]

    def gateway():
        connection = http.client.HTTPConnection(server.address, timeout=120)
        fields = {"key": b"/call/queue.take?wait=4m", "value": json.dumps(take("/t")).encode()}
        connection.request("POST", "/v3/kv/put", json.dumps(
            {name: base64.b64encode(value).decode() for name, value in fields.items()} | {"prev_kv": True}))
        return connection.close, lambda: json.loads(base64.b64decode(Reply(connection.getresponse())["prev_kv"]["value"]))

    def command():
        process = branchtest.begin("script", "call", "--wait=4m", "--endpoints=" + server.address, "queue.take", json.dumps(take("/t")))
        return lambda: (process.kill(), process.communicate()), lambda: json.loads(branchtest.must(branchtest.end(process)))

    for way in (grpc, rest, gateway, command):
        leave, _ = way()
        waiting(server, 1)
        _, answer = way()
        waiting(server, 2)
        leave()
        waiting(server, 1)
        push(c, "/t", way.__name__)
        TAP.equal(answer()[0]["body"], way.__name__, "%s: a caller that has gone takes no job, and the next one does" % way.__name__)
        waiting(server, 0)


def many_over_rest(server, c):
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            stack.enter_context(contextlib.closing(
                Rest(server).send("POST", "/scripts/m/functions/value:call", {"args": "never"}, wait_ms=LONG)))
        waiting(server, 20)
        TAP.equal(Rest(server).get("/keys/flag").status, 200, "more calls wait than REST has threads")
        TAP.equal([(w["key"], w.get("client")) for w in Rest(server).get("/watches")["items"]], [("never", None)],
                  "they share one watcher, which belongs to the server")
    waiting(server, 0)


def past(server, c):
    c.load("trail", 'require("auditlog").record {name = "a", prefix = "/c/", log = "/log/"}')
    c.put(b"/c/mode", b"good")
    branchtest.must(branchtest.ask(server, "undo", str(c.put(b"/c/mode", b"bad").header.revision)))
    TAP.equal((c.values(b"/c/"), [json.loads(record)["type"] for record in c.values(b"/log/").values()]),
              ({"/c/mode": "good"}, ["create", "update", "update"]), "an undo adds to the audit log, and erases nothing")

    revision = c.put(b"restored", b"back").header.revision
    c.delete(b"restored")
    call = start(server, c, "m.value", "restored")
    branchtest.must(branchtest.ask(server, "restore", "--in-place", "--to=%d" % revision))
    TAP.equal(result(call), "back", "a restore wakes a call")


def users(server):
    root = Scripts(server.address, token=authtest.enable(server).token)
    clients = {}
    for name in ("ann", "bob", "cy"):
        authtest.add_user(root, name, (2, b"/u/", b"/u0"), (0, b"for/", b"for0"), (100, b"m", b"r"))
        clients[name] = Scripts(server.address, token=authtest.log_in(server, name).token)
    calls = [start(server, c, "m.mine") for c in clients.values()]
    for name, call in reversed(list(zip(clients, calls, strict=True))):
        root.put(b"for/" + name.encode(), name.encode())
        TAP.equal(result(call), name, "a function that looks at its caller waits for itself")
    ann, bob, cy = [start(server, c, "queue.take", take("/u")) for c in clients.values()]
    authtest.auth(root, "RoleRevokePermission", role="bob", key=b"/u/", range_end=b"/u0")
    fails(TAP, failure(bob.result), "PERMISSION_DENIED", "may not read", "a lost permission ends the wait")
    for name, call in (("ann", ann), ("cy", cy)):
        server.wait_idle()
        push(root, "/u", name)
        TAP.equal(bodies(call), [name], "the other users go on in order")
    call = start(server, root, "queue.take", take("/u"))
    TAP.equal(server.stop(), 0, "the server stops although its grace period is ten minutes")
    fails(TAP, failure(call.result), "UNAVAILABLE", "server stopped", "and the waiting call may try elsewhere")


def hosted():
    with Fleet("--memory-limit=128MiB", "--sleep-after=100ms", authtest.FAST, *PATIENT) as server:
        server.create("blue", lua=True, root_password="secret")
        rest, c = server.rest("blue", "secret"), Scripts(server.address)
        token = rest.headers["Authorization"].split()[1]
        c.with_token = lambda options: dict(options, metadata=[("t4-database", "blue"), ("token", token)])
        load(c)
        calls = [c.start("queue.take", take("/q"), wait_ms=LONG) for _ in range(1400)]
        until(lambda: any(call.done() for call in calls))
        fails(TAP, failure(next(call for call in calls if call.done()).result), "RESOURCE_EXHAUSTED", "waiting_calls",
              "the number of waiting calls is bounded")
        until(lambda: sum(call.done() for call in calls) + len(c.running("")) == len(calls))
        TAP.equal(rest.post("/scripts/queue/functions/push:call", {"args": {"queue": "/q", "body": "a"}}).status, 200,
                  "a producer still gets in")
        TAP.ok(until(lambda: any(call.done() and call.exception() is None for call in calls)), "and reaches a worker")
        TAP.equal(server.act("blue", "sleep").status, 200, "waiting calls do not keep a database from closing")
        TAP.equal({failure(call.result).split(":")[0] for call in calls}, {"OK", "RESOURCE_EXHAUSTED", "UNAVAILABLE"}, "they end")


def failover():
    with Cluster(*PATIENT) as cluster:
        leader, *followers = cluster.start(3)
        clients = [Scripts(server.address) for server in followers]
        load(clients[0])
        calls = [c.start("queue.take", take("/q"), wait_ms=LONG) for c in clients for _ in range(30)]
        for server in followers:
            waiting(server, 30)
        pushes = [clients[i % 2].start("queue.push", {"queue": "/q", "body": str(i)}) for i in range(40)]
        until(lambda: any(call.done() for call in calls))
        leader.kill()
        for i in range(40, 60):
            push(clients[i % 2], "/q", str(i))
        for call in pushes:
            call.result()
        TAP.equal(sorted((int(m["body"]), m["attempts"]) for call in calls for m in result(call)), [(i, 1) for i in range(60)],
                  "workers at the followers wait through a failover, and each job is taken once")
        follower = next(server for server in followers if not server.leads())
        c = clients[followers.index(follower)]
        calls = [start(follower, c, "m.answer"), start(follower, c, "m.value", "never")]
        c.load("m", "function answer() return 'new' end")
        TAP.equal((result(calls[0]), failure(calls[1].result)[:9]), ("new", "NOT_FOUND"), "a follower notices a new module")


def main():
    with t4test.T4(["--call-key-prefix=/call/", "--shutdown-grace=10m", authtest.FAST, *PATIENT]).start() as server:
        c = Scripts(server.address)
        load(c)
        for part in (crowd, changes, transports, many_over_rest, past):
            part(server, c)
        users(server)
    hosted()
    failover()


main()
TAP.done()
