#!/usr/bin/env python3
"""760_calls.t - a call is one transaction, whatever conflicts with it, stops it or repeats it.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import random
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from calltest import ENDLESS, PATIENT, Scripts, fails, failure
from etcdclient import api
from storetest import metric, until

TAP = t4test.Tap()

MODULE = """
readonly("get", "cheat", "idle", "total", "left")
function get(key) return (kv.value(key)) end
function cheat() kv.put("cheat", "x") end
function idle() while true do end end
function incr(key) return kv.incr(key) end
function drop(key) kv.delete(key) end
function peek(key) fail("NOT_FOUND", kv.value(key) or "nothing") end
function spin(exclusive)
  kv.put("spun", "x")
  if exclusive then lease.ttl("1") end
  while true do end
end
function several()
  kv.put("s/b", "1"); kv.put("s/a", "1"); kv.put("s/b", "2")
  kv.put("s/c", "1"); kv.delete("s/c"); kv.delete("s/old")
  local seen = {}
  for i, row in ipairs(kv.prefix("s/")) do seen[i] = row.key .. "=" .. row.value end
  return seen
end
function half(how)
  kv.put("half", "x", {ttl = 100})
  log("info", "so far")
  if how == "fail" then fail("ALREADY_EXISTS", "no", {n = 1}) end
  if how == "big" then for i = 1, 20 do kv.put("half" .. i, ("x"):rep(1e6)) end end
  if how == "lease" then return kv.put("half", "y", {lease = "12345"}) end
  error("oops")
end

local reads = {
  key = function() return kv.value("r/3") end,
  absent = function() return kv.value("r/0") end,
  range = function() return #kv.prefix("r/") end,
  first = function() return kv.prefix("r/", {limit = 1})[1].key end,
  last = function() return kv.prefix("r/", {limit = 1, order = "desc"})[1].key end,
  revision = function() return tonumber(kv.REV) end,
}
function slow(a)
  kv.put("slow", "x")
  local before = reads[a.read]()
  if kv.rev() == a.at then for _ = 1, a.rounds do end end
  assert(before == reads[a.read](), "the snapshot changed")
  return {seen = before, at = kv.rev()}
end

function total()
  local sum = 0
  for _, row in ipairs(kv.prefix("bank/")) do sum = sum + row.value end
  return sum
end
function transfer(a)
  kv.incr("bank/" .. a[1], -7)
  for _ = 1, a[3] do end
  kv.incr("bank/" .. a[2], 7)
  assert(total() == 0)
  return kv.incr("transfers")
end
function pay(n) kv.incr("paid/" .. n); return kv.incr("payments") end

function grant() local id = lease.grant(500); kv.put("leased", "x", {lease = id}); return id end
function left(id) return {select(2, lease.ttl(id)), lease.keys(id)} end
function renew(id) return lease.keepalive(id) end
function revoke(id) lease.revoke(id) end
"""


def atomic(c):
    before = c.put(b"s/old").header.revision
    response = c.response("m.several")
    TAP.equal(json.loads(response.result), ["s/a=1", "s/b=2"], "a function sees its own writes")
    TAP.equal([(kv.key, kv.mod_revision, kv.version) for kv in c.prefix(b"s/").kvs],
              [(b"s/a", before + 1, 1), (b"s/b", before + 1, 1)], "all effects get one revision")
    TAP.equal(response.header.revision, before + 1, "which the response has")
    for how, code, text in (("fail", "ALREADY_EXISTS", 't4: m.half: no; details: {"n":1}'),
                            ("error", "UNKNOWN", "oops"), ("lease", "NOT_FOUND", "lease 12345"),
                            ("big", "RESOURCE_EXHAUSTED", "16 MiB")):
        fails(TAP, failure(c.run, "m.half", how), code, text, "a call ends early: " + how)
    inline = c.response("m.half", "fail", inline_failure=True)
    TAP.equal((inline.failure.code, inline.failure.details, inline.log[0].text),
              (6, b'{"n":1}', b"so far"), "an inline failure has its details and the log")
    fails(TAP, failure(c.run, "m.cheat"), "FAILED_PRECONDITION", "read-only",
          "a read-only function cannot write")
    fails(TAP, failure(c.run, "m.none"), "NOT_FOUND", "m.none", "an unknown function")
    TAP.equal([(e.key, e.value) for e in c.response("m.incr", "dry", dry_run=True).effects],
              [(b"dry", b"1")], "a dry run shows the effects")
    TAP.equal((c.revision(), len(c.leases().leases)), (before + 1, 0), "none of these left anything")


def overtake(c, read, write):
    """Makes a write between a call's snapshot and its commit.  Returns the call's response."""
    rounds = 10 ** 7
    while True:
        c.delete(b"r/", b"r0")
        c.txn(success=[{"request_put": {"key": key, "value": b"old"}} for key in (b"r/3", b"r/6")])
        # After one slow run, the function no longer starts with a short try.
        at = c.response("m.slow", {"read": read, "at": c.revision(), "rounds": 10 ** 5}).header.revision
        call = c.start("m.slow", {"read": read, "at": at, "rounds": rounds})
        while not (call.done() or c.running("m.slow")):
            pass
        write()
        in_time = c.running("m.slow")
        response = call.result()
        if in_time:
            return response
        rounds *= 2


def conflicts(server, c):
    def put(key):
        return lambda: c.put(key, b"new")

    def delete_and_compact():
        c.delete(b"r/3")
        c.compact(c.put(b"other").header.revision, physical=True)

    for read, write, attempts, seen, name in (
            ("key", put(b"r/3"), 2, "new", "a changed key repeats the call"),
            ("key", lambda: c.delete(b"r/3"), 2, None, "a deleted key does"),
            ("key", delete_and_compact, 2, None, "even if its tombstone is compacted"),
            ("absent", put(b"r/0"), 2, "new", "a key that appears does"),
            ("range", put(b"r/4"), 2, 3, "a new key in a range does"),
            ("range", lambda: c.delete(b"r/6"), 2, 1, "a key that leaves a range does"),
            ("first", put(b"r/1"), 2, "r/1", "a new first key does"),
            ("last", put(b"r/9"), 2, "r/9", "a new last key does"),
            ("first", put(b"r/4"), 1, "r/3", "a key beyond the limit does not"),
            ("range", put(b"other"), 1, 2, "an unrelated write does not")):
        response = overtake(c, read, write)
        # The compaction may overtake the second attempt, too.
        TAP.equal((min(response.attempts, 2), json.loads(response.result).get("seen")), (attempts, seen), name)
    response = overtake(c, "revision", put(b"other"))
    TAP.equal(json.loads(response.result)["seen"], response.header.revision,
              "kv.REV is the revision of the commit")

    chance = random.Random(1)
    calls, totals = [], []
    for i in range(300):
        calls.append(c.start("m.transfer", [*chance.sample(range(5), 2), 10 ** 5 * (i % 7 == 0)]))
        totals.append(c.start("m.total"))
    done = sorted((call.result() for call in calls), key=lambda r: r.header.revision)
    TAP.equal([int(r.result) for r in done], list(range(1, 301)),
              "concurrent calls on hot keys all commit, in the order of their revisions")
    TAP.ok(max(r.attempts for r in done) <= 4, "each within four attempts")
    TAP.equal({t.result().result for t in totals}, {b"0"}, "no reader sees half a transfer")
    TAP.diag("%d conflicts" % metric(server, "t4_script_conflicts_total"))


def killing(c):
    for name, argument, where in (("m.spin", False, "on a snapshot"), ("m.idle", None, "read-only"),
                                  ("m.spin", True, "while all writes wait")):
        call = c.start(name, argument)
        until(lambda name=name: any(s.elapsed_ms > 20 for s in c.running(name)), 120)
        if not argument:
            TAP.equal(failure(c.put, b"beside"), "OK", "writes go on beside an endless call")
        c.kill(name)
        fails(TAP, failure(call.result), "CANCELLED", "killed", "a call is killed " + where)
    TAP.equal((c.run("m.get", "spun"), c.running("")), (None, []), "and leaves nothing")
    c.load("hog", "function f() while true do end end", ENDLESS)
    calls = [c.start("hog.f") for _ in range(10)]
    until(lambda: len(c.running("hog")) >= 2, 120)
    TAP.equal(failure(c.ask, "Remove", name="hog"), "OK", "a module that fills all threads can be removed")
    until(lambda: not c.ask("Kill").scripts and all(call.done() for call in calls), 120)


def killing_while_waiting(server, c):
    """Each call has run once, and waits behind an endless trigger."""
    c.load("w", """function hold() kv.put("hold", "x") end
                   trigger {name = "t", after = "put", key = "hold",
                            call = function() log("warn", "holding"); while true do end end}
                   function put() kv.put("waited", "x") end
                   function again() kv.put("waited", "x"); lease.ttl("1"); while true do end end""", ENDLESS)
    holder = c.start("w.hold")
    until(lambda: "holding" in server.log(), 120)
    calls = {}
    for name, what in (("w.put", "its commit"), ("w.again", "its next attempt")):
        calls[what] = c.start(name)
        until(lambda name=name: any(s.elapsed_ms > 50 for s in c.running(name)), 120)
        TAP.equal([s.name for s in c.ask("Kill", id=c.running(name)[0].id).scripts], [name],
                  "Kill finds a call that waits for " + what)
    c.kill("w.hold")
    fails(TAP, failure(holder.result), "CANCELLED", "killed", "and one that is in its triggers")
    for what, call in calls.items():
        fails(TAP, failure(call.result), "CANCELLED", "killed", "a killed call ends without " + what)
    TAP.equal((c.values(b"waited"), c.running("")), ({}, []), "neither leaves anything")


def uncommitted(server, c):
    server.process.send_signal(signal.SIGUSR1)
    until(lambda: "sync is held" in server.log())
    calls = metric(server, "t4_script_calls_total")
    write = c.start("m.incr", "held")
    until(lambda: metric(server, "t4_script_calls_total") == calls + 1)
    peek = c.start("m.peek", "held")
    until(lambda: metric(server, "t4_script_calls_total") == calls + 2)
    TAP.equal((c.run("m.get", "held"), write.done(), peek.done()), (None, False, False),
              "neither a read-only function nor a failure reveals an uncommitted write")
    server.process.send_signal(signal.SIGUSR2)
    TAP.equal(failure(peek.result), "NOT_FOUND: t4: m.peek: 1", "the failure follows the commit")


def through_put(c):
    key = b"/call/m.incr"
    response = c.put(key, b'"p"', prev_kv=True)
    TAP.equal((response.prev_kv.value, response.header.revision), (b"1", c.revision()),
              "a put below the prefix is a call")
    put = {"request_put": {"key": key + b"/once", "value": b'"p"', "prev_kv": True}}
    TAP.equal([c.txn(success=[put]).responses[0].response_put.prev_kv.value for _ in range(2)],
              [b"2", b"2"], "also in a transaction, and with an idempotency key")
    fails(TAP, failure(c.txn, success=[{"request_txn": {"failure": [put]}}]), "INVALID_ARGUMENT",
          "alone", "but not inside a larger one")
    failure(c.run, "m.incr", "/call/x")
    TAP.equal(c.values(b"/call/"), {}, "nothing is stored there, not even by a script")


def no_space(c):
    alarm = {"memberID": 1, "alarm": 1}
    c.call("Maintenance/Alarm", api.AlarmRequest(action=1, **alarm))
    fails(TAP, failure(c.run, "m.incr", "p"), "RESOURCE_EXHAUSTED", "space exceeded",
          "the alarm NOSPACE refuses a call that puts")
    TAP.equal(failure(c.run, "m.drop", "p"), "OK", "but not one that deletes")
    c.call("Maintenance/Alarm", api.AlarmRequest(action=2, **alarm))


def crash(server, c):
    def pay_all(client):
        return [client.start("m.pay", n, idempotency_key=b"%d" % n) for n in list(range(200)) * 2]

    lease = c.run("m.grant")
    calls = pay_all(c)
    calls[100].result()
    server.kill()
    known = {n % 200: call.result() for n, call in enumerate(calls) if not call.exception()}
    c = Scripts(server.start().address)
    TAP.equal(len(c.values(b"paid/")), int(c.run("m.get", "payments")), "a crash leaves no half call")
    again = [call.result() for call in pay_all(c)]
    TAP.equal((c.run("m.get", "payments"), set(c.values(b"paid/").values())), ("200", {"1"}),
              "repeated calls with an idempotency key take effect once")
    TAP.equal([(again[n].result, again[n].header.revision, again[n].replayed) for n in known],
              [(r.result, r.header.revision, True) for r in known.values()],
              "and return their first response")
    fails(TAP, failure(c.run, "m.pay", 2, idempotency_key=b"1"), "INVALID_ARGUMENT", "new key",
          "a key cannot be used for another call")
    TAP.equal((c.run("m.left", lease), c.run("m.renew", lease)), ([500, ["leased"]], 500),
              "a script's lease survives the crash")
    c.run("m.revoke", lease)
    TAP.equal((c.values(b"leased"), len(c.leases().leases)), ({}, 0), "and a script revokes it")
    return c


def permissions(server):
    root = Scripts(server.address, token=authtest.enable(server).token)
    root.load("own", """function put(key) kv.put(key, caller.user .. " " .. caller.roles[1]) end
                        function list(prefix) return #kv.prefix(prefix) end
                        function revoke(id) lease.revoke(id) end""", 'rights=definer keys="own/"')
    root.load("mine", """function put(a) return kv.put(a[1], "x", {lease = a[2]}) end""")
    authtest.add_user(root, "ann", (authtest.READWRITE, b"r/", b"r0"), (authtest.READWRITE, b"slow"),
                      (authtest.WRITE, b"transfers"), (authtest.READ, b"m.get"))
    ann = Scripts(server.address, token=authtest.log_in(server, "ann").token)

    def denied(name, *call, **fields):
        fails(TAP, failure(ann.run, *call, **fields), "PERMISSION_DENIED", "", name)

    denied("a call needs CALL", "m.get", "r/3")
    authtest.grant(root, "ann", 100, b"m.get")
    TAP.equal((ann.run("m.get", "r/3"), failure(ann.range, b"m.get")), ("old", "OK"),
              "CALL allows it, and leaves a key of the same name readable")
    denied("but no other function", "m.incr", "r/n")
    authtest.grant(root, "ann", 100, b"m", b"p")
    fails(TAP, failure(ann.put, b"m.incr"), "PERMISSION_DENIED", "", "CALL opens no key")
    denied("the caller's rights limit reads", "m.get", "transfers")
    denied("ranges", "m.total")
    denied("and writes", "m.drop", "s/a")
    TAP.equal(ann.run("mine.put", ["transfers"]), None, "a write-only caller gets no old value")
    lease = root.run("m.grant")
    denied("a caller cannot use another's lease", "mine.put", ["r/l", lease])
    denied("or revoke it", "m.revoke", lease)
    ann.put(b"/call/own.put", b'"own/a"')
    TAP.equal((root.values(b"own/"), ann.run("own.list", "own/")), ({"own/a": "ann ann"}, 1),
              "a definer module has its own rights")
    denied("which end at its prefixes", "own.put", "r/3")
    denied("for ranges", "own.list", "own")
    denied("and for leases", "own.revoke", lease)
    denied("a dry run is for deployers", "m.get", "r/3", dry_run=True)
    fails(TAP, failure(ann.call, "KV/Put", api.PutRequest(key=b"r/3"),
                       metadata=[("t4-skip-triggers", "1")]), "PERMISSION_DENIED", "",
          "and so is skipping triggers")
    TAP.equal([who.run("m.incr", "r/n", idempotency_key=b"k") for who in (root, ann, ann)], [1, 2, 2],
              "each user has separate idempotency keys")

    for rounds in (10 ** 7 * 2 ** n for n in range(12)):
        authtest.grant(root, "ann", authtest.READWRITE, b"slow")
        call = ann.start("m.slow", {"read": "key", "at": root.revision(), "rounds": rounds})
        while not (call.done() or root.running("m.slow")):
            pass
        authtest.auth(root, "RoleRevokePermission", role="ann", key=b"slow")
        if root.running("m.slow"):
            break
        call.exception()
    fails(TAP, failure(call.result), "PERMISSION_DENIED", "slow",
          "a permission that is revoked during a call stops its commit")
    authtest.auth(root, "AuthDisable")


def server_limits(server, c):
    call = c.start("m.spin", True)
    until(lambda: c.running("m.spin"))
    TAP.equal((server.stop(), call.exception() is not None), (0, True),
              "the server stops in spite of an endless call")
    server.options = PATIENT[1:] + ["--script-exclusive-timeout=50ms", "--idempotency-retention=1ms",
                                    "--idempotency-max-bytes=1KiB"]
    c = Scripts(server.start().address)
    fails(TAP, failure(c.run, "m.spin", True), "ABORTED", "--script-exclusive-timeout",
          "a call cannot hold up the other writes for long")
    c.load("echo", "function it(text) return text end")
    fails(TAP, failure(c.run, "echo.it", "x" * 2000, idempotency_key=b"big"), "RESOURCE_EXHAUSTED",
          "--idempotency-max-bytes", "stored results have a limit")
    TAP.ok(all(until(lambda n=n: failure(c.run, "echo.it", "x" * 600, idempotency_key=b"e%d" % n) == "OK")
               for n in range(5)), "expired ones make room")


def loops(server, c):
    def scanned(function):
        c.run("loop.fill")
        before = metric(server, "t4_script_scanned_keys_total")
        return c.run("loop." + function), metric(server, "t4_script_scanned_keys_total") - before

    c.load("loop", """
        function fill() for i = 1, 3000 do kv.put(("loop/%04d"):format(i), "") end end
        function first()
          for i = 1, 3000 do kv.delete(kv.prefix("loop/", {limit = 1})[1].key) end
          return kv.prefix("loop/")
        end
        function backwards()
          local n = 3000
          for row in kv.each("loop/", {order = "desc"}) do
            assert(row.key == ("loop/%04d"):format(n))
            n = n - 1
          end
          return n
        end""", ENDLESS)
    left, keys = scanned("first")
    TAP.ok(left == [] and keys < 9000, "a loop that deletes the first key skips those that it has deleted", keys)
    left, keys = scanned("backwards")
    TAP.ok(left == 0 and keys < 7000, "a descending loop walks its range twice, not once a page", keys)
    c.delete(b"loop/", b"loop0")


def main():
    options = PATIENT + ["--call-key-prefix=/call/", "--shutdown-grace=100ms", authtest.FAST]
    with t4test.T4(options, {"T4_TEST_HOLD_SYNC": "1"}) as server:
        c = Scripts(server.start().address)
        c.load("m", MODULE, ENDLESS)
        atomic(c)
        conflicts(server, c)
        killing(c)
        killing_while_waiting(server, c)
        uncommitted(server, c)
        through_put(c)
        loops(server, c)
        no_space(c)
        c = crash(server, c)
        permissions(server)
        server_limits(server, c)


main()
TAP.done()
