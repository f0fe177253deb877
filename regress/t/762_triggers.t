#!/usr/bin/env python3
"""762_triggers.t - triggers check, change, refuse and extend writes, in one revision.

SPDX-License-Identifier: Apache-2.0
"""

import os
import random
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import ENDLESS, PATIENT, Scripts, fails, failure
from etcdclient import api
from storetest import metric, until

TAP = t4test.Tap()

RULES = """
local function on(name, when, events, prefix, call, each)
  trigger {name = name, [when] = events, prefix = prefix, call = call, each = each}
end
on("30-check", "before", "put", "a/", function(ev)
  kv.incr("checked")
  assert(kv.value(ev.key) == (ev.old and ev.old.value), "the write is already visible")
  if ev.new.value:find("bad") then fail("INVALID_ARGUMENT", "no bad values", {word = "bad"}) end
  if ev.new.value:find("bug") then return nil + 1 end
  ev.new.value = ev.new.value .. "3"
end)
on("10-first", "before", "put", "a/", function(ev) ev.new.value = ev.new.value .. "1" end)
on("copy", "after", {"put", "delete", "expire"}, "a/", function(ev)
  kv.put("seen/" .. ev.key, ev.type .. " " .. ev.cause .. " " .. tostring(kv.value(ev.key)))
end)
on("batch", "after", "delete", "a/", function(all) kv.put("batch", #all) end, "txn")
on("keep", "before", {"delete", "expire"}, "a/keep", function() fail("PERMISSION_DENIED", "keep it") end)
on("broken", "before", "expire", "a/broken", function() kv.put("seen/half", "x"); error("oops") end)
on("self", "after", "put", "self/", function(ev) kv.put(ev.key .. "+", "x") end)
for from, to in pairs {ping = "pong", pong = "ping"} do
  on(from, "after", "put", from, function(ev)
    if tonumber(ev.new.value) > 1 then kv.put(to, ev.new.value - 1) end
  end)
end
trigger {name = "exact", key = "exact", before = "create", call = function() return false end}
function put(a) kv.put(a[1], a[2]) end

-- An index, and triggers that keep changing the indexed keys.
on("index", "after", {"put", "delete"}, "row/", function(ev)
  if ev.old then assert(kv.delete("by/" .. ev.old.value .. ev.key)) end
  if ev.new then kv.put("by/" .. ev.new.value .. ev.key, "") end
end)
on("evict", "after", "create", "row/", function(ev) kv.delete("row/" .. ev.new.value) end)
on("meddle", "before", "update", "row/1", function(ev)
  kv.put("row/2" .. #kv.prefix("row/") % 10, ev.old.value)
end)
"""


def puts(*pairs):
    return [{"request_put": {"key": key, "value": value}} for key, value in pairs]


def before_and_after(server, c):
    revision = c.put(b"a/x", b"v").header.revision
    TAP.equal([(kv.key, kv.value, kv.mod_revision, kv.version) for kv in c.range(b"\0", b"\0").kvs],
              [(b"a/x", b"v123", revision, 1), (b"checked", b"1", revision, 1),
               (b"seen/a/x", b"put client v123", revision, 1)],
              "triggers run in the order of their names, across modules, in one revision")
    TAP.equal(failure(c.txn, success=puts((b"plain", b""), (b"a/y", b""), (b"a/z", b"bad"))),
              'INVALID_ARGUMENT: t4: trigger rules/30-check refused "a/z": no bad values; '
              'details: {"word":"bad"}', "one refusal fails the whole transaction")
    fails(TAP, failure(c.put, b"a/\xff\n", b"bug"), "UNKNOWN", 'failed on "a/? "', "so does an error")
    fails(TAP, failure(c.run, "rules.put", ["a/z", "bad"]), "INVALID_ARGUMENT", "30-check",
          "a function's writes are checked, too")
    for version, program in t4test.etcdctl_binaries():
        done = subprocess.run([program, "--endpoints", server.address, "--command-timeout=60s",
                               "--dial-timeout=60s", "put", "a/z", "bad"], capture_output=True, text=True)
        TAP.ok(done.returncode == 1 and 'refused "a/z": no bad values' in done.stderr,
               "etcdctl %s shows the reason" % version, done.stderr)
    TAP.equal(c.revision(), revision, "refused writes leave nothing")
    c.run("rules.put", ["a/keep", ""])
    TAP.equal(c.values(b"seen/a/k"), {"seen/a/keep": "put script 123"}, "a trigger learns the cause")
    log = subprocess.run([t4test.T4.binary, "wal", "export", "--data-dir=" + server.data_dir],
                         capture_output=True, text=True, check=True).stdout
    TAP.ok("rules/10-first@1" in log and "rules.put@1" in log, "the log names triggers and functions", log)
    fails(TAP, failure(c.delete, b"a/", b"a0"), "PERMISSION_DENIED", "keep it", "a delete is refused")
    c.put(b"a/y")
    TAP.equal((c.delete(b"a/x", b"a0").deleted, c.values(b"batch")), (2, {"batch": "2"}),
              'each = "txn" gets all changes at once')
    runs = metric(server, "t4_trigger_runs_total")
    c.txn(success=puts(*[(key, b"") for key in (b"a", b"a0", b"exac", b"exact\0", b"z")]))
    c.call("KV/Put", api.PutRequest(key=b"a/imported", value=b"bad"), metadata=[("t4-skip-triggers", "1")])
    TAP.equal(metric(server, "t4_trigger_runs_total"), runs, "other keys and imports run no trigger")
    fails(TAP, failure(c.put, b"exact"), "FAILED_PRECONDITION", "rules/exact", "a trigger on one key")


def nesting(c):
    c.put(b"self/a")
    TAP.equal(list(c.values(b"self/")), ["self/a", "self/a+"], "a trigger ignores its own writes")
    TAP.equal(failure(c.put, b"ping", b"8"), "OK", "triggers nest 8 deep")
    c.load("hidden", """
        trigger {name = "copy", after = "put", prefix = "open/", call = function(ev)
          kv.put("a/secret", ev.new.value)
        end}
        function put() kv.put("a/secret", "bad") end""", "rights=definer")
    fails(TAP, failure(c.txn, success=puts((b"open/1", b""), (b"open/2", b"bad"), (b"open/3", b""))),
          "INVALID_ARGUMENT", 'refused a write caused by "open/2": no', "a nested refusal names the writer's key")
    fails(TAP, failure(c.run, "hidden.put"), "INVALID_ARGUMENT", "refused a write of hidden.put: no",
          "and none of a definer function")
    c.ask("Remove", name="hidden")
    fails(TAP, failure(c.put, b"ping", b"9"), "UNKNOWN", "8 deep", "but not 9")
    chance, wrong = random.Random(1), 0
    for _ in range(40):
        c.txn(success=puts(*[(b"row/%d" % n, b"%d" % chance.randrange(40))
                             for n in chance.sample(range(40), 15)]))
        wrong += set(c.values(b"by/")) != {"by/" + v + k for k, v in c.values(b"row/").items()}
    TAP.equal(wrong, 0, "an index stays correct while other triggers change its keys")


def expiry(server, c):
    c.lease_grant(1000, 7)
    for key in (b"a/gone", b"a/broken", b"a/keep2"):
        c.put(key, lease=7)
    c.lease_revoke(7)
    TAP.equal([c.values(b"seen/").get("seen/" + key) for key in ("a/gone", "a/broken", "half")],
              ["expire expire nil", "expire expire nil", None],
              "a broken trigger neither stops the end of a lease nor leaves half its work")
    TAP.ok("rules/broken" in server.log(), "the log names it")
    TAP.equal([kv.lease for kv in c.range(b"a/keep2").kvs], [0], "a refused expiry keeps the key")
    TAP.ok(until(lambda: c.values(b"seen/a/short") == {"seen/a/short": "expire expire nil"}, 120),
           "a lease that times out runs triggers")


def modes(server, c):
    revision = c.revision()
    plan = c.ask("Explain", key=b"a/new", value=b"v")
    TAP.equal([(s.trigger, s.event, s.outcome) for s in plan.steps],
              [("rules/10-first", "before create", "changed"), ("more/20", "before create", "changed"),
               ("rules/30-check", "before create", "changed"), ("rules/copy", "after create", "passed")],
              "Explain lists the steps")
    TAP.equal([e.key for e in plan.effects], [b"checked", b"a/new", b"seen/a/new"], "and the effects")
    TAP.equal((c.ask("Explain", kind="DELETE", key=b"a/keep").failure.code,
               c.ask("Explain", kind="EXPIRE", key=b"a/keep").steps[0].event, c.revision()),
              (7, "before expire", revision), "also for a delete or an expiry, and it writes nothing")
    checked = c.values(b"checked")
    c.ask("SetTrigger", name="rules/30-check", mode="LOG_ONLY")
    c.ask("SetTrigger", name="more/20", mode="OFF")
    c.load("rules", RULES + "\n")
    c.txn(success=puts((b"a/m1", b"bad"), (b"a/m2", b"good")))
    TAP.equal((c.values(b"a/m"), c.values(b"checked")), ({"a/m1": "bad1", "a/m2": "good1"}, checked),
              "log-only and off have no effect, and survive a load")
    TAP.ok("would have refused" in server.log(), "log-only reports what it would refuse")


def log_only_limits(c):
    c.load("trial", """
        trigger {name = "1", before = "put", key = "trial", enabled = "log", call = function()
          for i = 1, 20 do kv.put("big" .. i, ("x"):rep(1e6)) end
        end}
        trigger {name = "2", after = "put", key = "trial", call = function() kv.incr("trials") end}""", ENDLESS)
    TAP.equal(failure(c.put, b"trial"), "OK", "a log-only trigger does not use up the bytes of the others")


def way_out(server, c):
    text = 'trigger {name = "all", before = "put", prefix = "", call = function() while true do end end}'
    fails(TAP, failure(c.load, "block", text), "FAILED_PRECONDITION", "allow-registry",
          "a trigger on the keys of Kubernetes needs consent")
    c.load("block", text, "allow-registry " + ENDLESS)
    put = c.begin("KV/Put", api.PutRequest(key=b"k"), timeout=300)
    until(lambda: c.running("block"), 120)
    TAP.equal(c.range(b"k").count, 0, "reads go on beside an endless trigger")
    c.kill("block/all")
    fails(TAP, failure(put.result), "CANCELLED", "killed", "which can be killed")
    server.options = PATIENT[1:] + ["--script-exclusive-timeout=50ms"]
    c = Scripts(server.restart().address)
    fails(TAP, failure(c.put, b"k"), "RESOURCE_EXHAUSTED", "--script-exclusive-timeout",
          "it survives a crash, and cannot hold up writes for long")
    c.ask("SetTrigger", name="block/all", mode="LOG_ONLY")
    # On a busy machine, the other trigger can exceed the timeout by itself.
    TAP.ok(until(lambda: failure(c.put, b"self/b") == "OK", 60),
           "in log-only mode, it does not use up the time of the other triggers")
    c.ask("SetTrigger", name="block/all", mode="ON")
    server.options = ["--no-triggers"]
    TAP.equal(failure(Scripts(server.restart().address).put, b"k"), "OK", "--no-triggers is the way out")


def main():
    with t4test.T4(PATIENT) as server:
        c = Scripts(server.start().address)
        c.load("rules", RULES)
        c.load("more", """trigger {name = "20", before = "put", prefix = "a/",
                                   call = function(ev) ev.new.value = ev.new.value .. "2" end}
                          function short() kv.put("a/short", "", {ttl = 2}) end""")
        before_and_after(server, c)
        c.run("more.short")
        nesting(c)
        expiry(server, c)
        modes(server, c)
        log_only_limits(c)
        way_out(server, c)


main()
TAP.done()
