#!/usr/bin/env python3
"""781_script_command.t - t4 script against a server, and the library under concurrent clients.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import random
import re
import sys
import tempfile
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import calltest
import t4test
from calltest import source
from storetest import until

TAP = t4test.Tap()
MODULE = source("m", """require "helper"
function echo(...) return {...} end
function long() return [[a
é]] end
function crash() log("warn", "\\27[2J") echo(#nil) end
function spin() kv.put("half", 1) while true do end end
function write() kv.put("/t/a", "x") end
readonly("echo")
trigger {name = "no", before = "put", prefix = "/t/", call = function() fail("closed") end}
""", calltest.ENDLESS)


def script(*words, **options):
    return calltest.command(*words, "--endpoints", server.address, "--command-timeout=5m", **options)


def prints(words, status, pattern, **options):
    got = script(*words.split(), **options)
    TAP.ok(got[0] == status and re.search(pattern, got[1] + got[2]), "t4 script " + words, got)


def modules():
    for name, text in {"m.lua": MODULE, "helper.lua": source("helper", ""), "m_test.lua": b"(", "notes.txt": b"\0"}.items():
        pathlib.Path(name).write_bytes(text)
    prints("load m.lua", 1, "module 'helper' not found")
    prints("load m_test.lua", 1, "load: m_test.lua: .*#!t4")
    prints("load absent", 1, 'no file or library module "absent"')
    prints("load --dry-run .", 0, "m: version 1 would be loaded")
    prints("list", 0, r"\A\Z")
    prints("load .", 0, "helper: version 1 loaded\nm: version 1 loaded")
    prints("list", 0, r'(?s)requires helper.*echo \(read-only\).*m/no \(on\): before create, update in \["/t/", "/t0"\)')
    prints("list -w json", 0, '"name":"helper"')
    for name, text in t4test.saved_forms(MODULE.decode()):
        pathlib.Path("m.lua").write_bytes(text)
        TAP.equal(script("load", "m.lua"), (0, "m: version 1 is unchanged\n", ""), "the same module with " + name)
    prints("diff --exit-code .", 0, r"\A\Z")
    pathlib.Path("m.lua").write_bytes(MODULE + b"-- new\n")
    prints("diff --exit-code .", 1, r"\+-- new")
    prints("load --expect-version=0 m.lua", 1, "version")
    prints("load m.lua", 0, "version 2 loaded")
    prints("rollback m 1", 0, "version 1 is current")
    prints("log m", 0, r"(?m)^\* 1  \d{4}-.*  [0-9a-f]{12}$")
    prints("show m 2", 0, "-- new\n$")
    prints("show m two", 2, "not a version number")
    prints("remove helper", 1, "helper")


def patched(lines, diff):
    result, at = [], 0
    for start, removed, new_start, added, body in re.findall(r"^@@ -(\d+),(\d+) \+(\d+),(\d+) @@\n([^@]*)", diff, re.M):
        old, new = ([line[1:] for line in body.splitlines() if line[0] != other] for other in "+-")
        result += lines[at:int(start) - 1]
        at = int(start) - 1 + int(removed)
        if lines[int(start) - 1:at] != old or (len(result) + 1, len(new)) != (int(new_start), int(added)):
            return None
        result += new
    return result + lines[at:]


def diffs():
    chance = random.Random(1)
    before = ["#!t4 lua name=d"] + ["-- %d" % chance.randrange(9) for _ in range(40)]
    client.ask("Load", sources=["\n".join(before + [""]).encode()])
    for edits in range(1, 7):
        after = list(before)
        for _ in range(edits):
            at = chance.randint(1, len(after))
            after[at:at + chance.randrange(3)] = ["-- new"] * chance.randrange(3)
        client.ask("Load", sources=["\n".join(after + [""]).encode()])
        diff = script("diff", "d", "1")[1]
        TAP.ok(patched(before, diff) == after and len(re.findall(r"^[-+]", diff, re.M)) <= 2 + 4 * edits,
               "a diff of %d edits applies, and is short" % edits, diff)


def calls():
    prints("call m.echo - b", 0, r'^\[{"a":1},"b"\]\n$', input='\ufeff{"a":\r\n1}')
    prints("call m.echo {a}", 1, "invalid JSON at byte 2")
    prints("call --verbose m.long", 0, r'^"a\\né"\nrevision \d+, module version 1, fuel \d+, attempts 1')
    prints("call m.crash", 1, r"^warn: \\x1b\[2J\n.*m:6: attempt to get length.*\n  at m:6")
    prints("explain put /t/a x", 1, 'trigger m/no, before create "/t/a": refused: closed')
    prints("trigger m/no log", 0, "m/no: log")
    prints("call --dry-run m.write", 0, r'refused \(log only\): closed\nwould put "/t/a" "x"')
    prints("trigger m/no maybe", 2, "on, off or log")
    client.load("tank", "function f() return fuel_left() end")
    TAP.ok(min(client.run("tank.f") for _ in range(10)) > 990000, "fuel_left() counts from the module's limit on every thread")
    call = client.start("m.spin")
    until(lambda: client.running("m.spin"))
    prints("kill", 2, "--all")
    prints("kill 0", 1, "no running script")
    TAP.ok(until(lambda: re.match(r"killed \d+  m.spin", script("kill", (script("running")[1] or "0").split()[0])[1])),
           "kill takes the id that running shows")
    TAP.ok(calltest.failure(call.result).startswith("CANCELLED"), "the call ends")


def warnings():
    careless = source("w", """function delete() kv.delete("/w/", {prefix = true}) end
local function change(ev) ev.new.value = "changed" kv.delete("/x/", {prefix = ev.key == "/w/all"}) end
trigger {name = "late", after = "put", prefix = "/w/", call = function(ev) change(ev) end}
trigger {name = "all", after = "put", prefix = "/w/", each = "txn", call = function(all) all[1].key = "" end}
trigger {name = "idle", after = "put", key = "/idle", enabled = false, call = type}""")
    pathlib.Path("w.lua").write_bytes(careless)
    for state in ("loaded", "is unchanged"):
        prints("load w.lua", 0, r"\Aw: version 1 %s\nt4 script load: warning: w:2: kv.delete ignores its argument 2.*\n.*w:3: .*\n\Z" % state)
    prints("call w.delete", 1, "warn: w:2: kv.delete ignores its argument 2\n.*use kv.delete_prefix")
    client.load("writer", "function put() kv.put('/w/1', '') end")
    client.run("writer.put")
    for line in ("w:2: kv.delete ignores", "w:3: kv.delete ignores", "w:4: assigning ev.new.value", "w:5: assigning ev.key"):
        TAP.ok(until(lambda line=line: line in server.log()), "the server logs: " + line)
    TAP.ok("use kv.delete_prefix" in calltest.failure(lambda: client.put(b"/w/all", b"")), "a trigger cannot ask kv.delete for a prefix either")

    # Each call has one argument too many. The lease does not exist, and the keys do not matter.
    calls = """kv.get('k',{}) kv.value('k',{}) kv.exists('k',{}) kv.history('k',{}) kv.range('a','b',{}) kv.prefix('a',{})
        kv.each('a',{}) kv.count('a','b') kv.put('k',1,{}) kv.cas('k',0,1,{}) kv.incr('k',1) kv.delete('k')
        kv.delete_range('a','b') kv.delete_prefix('k') kv.rev() kv.uid() lease.grant(9) lease.revoke(1) lease.keepalive(1)
        lease.ttl(1) lease.keys(1) json.encode(1) json.decode(1,{}) json.array({}) json.type(1) json.number(1) sorted({})
        hex.encode(1) hex.decode(10) base64.encode(1) base64.decode(10) sha256(1) crc32c(1) struct.pack('b',1)
        struct.unpack('b',1,1) now() now_ms() fuel_left()""".split()
    client.load("surplus", "function f(n) (({%s})[n])() end" % ",".join(
        "function() %s, true) %s end" % (call[:-1], call) for call in calls).replace("(, ", "("))
    for n, call in enumerate(calls, 1):
        log = [line.text.decode() for line in client.start("surplus.f", n).result().log]
        TAP.ok(len(log) == 1 and call.split("(")[0] + " ignores its argument" in log[0], "a surplus argument: " + call, log)

    script("trigger", "w/late", "off")
    pathlib.Path("w.lua").write_bytes(re.sub(rb", {prefix = .*?}", b"", careless))
    still = r"warning: the trigger w/late is still off; to turn it on: t4 script trigger w/late on\n\Z"
    prints("load w.lua", 0, r"\Aw: version 2 loaded\nt4 script load: " + still)
    prints("rollback w", 0, still)
    request = urllib.request.Request("http://%s/t4/v1/scripts/w" % server.address, careless, {"Content-Type": "text/plain"}, method="PUT")
    with urllib.request.urlopen(request) as response:
        got = json.load(response)["warnings"]
    TAP.ok(len(got) == 3 and "kv.delete" in got[0] and "still off" in got[2], "REST has the same warnings", got)


def at_once(name, arguments):
    return [json.loads(call.result().result) for call in [client.start(name, a) for a in arguments]]


def library():
    prints("load queue lock ratelimit", 0, "t4lib: version 1 loaded")
    ids = at_once("queue.push", [{"queue": "/q", "body": ""}] * 50)
    taken = at_once("queue.take", [{"queue": "/q", "timeout": 3600}] * 60)
    TAP.equal(sorted(m["id"] for batch in taken for m in batch), sorted(ids), "concurrent workers get each message once")
    locks = at_once("lock.acquire", [{"key": "/l", "owner": str(n), "ttl": 3600} for n in range(30)])
    TAP.equal(sum(lock["acquired"] for lock in locks), 1, "one contender gets the lock")
    limits = at_once("ratelimit.allow", [{"key": "/r", "rate": 7, "per": 86400}] * 30)
    TAP.equal(sum(limit["allowed"] for limit in limits), 7, "a rate limit admits exactly its burst")


with tempfile.TemporaryDirectory(prefix="t4-781-") as folder, t4test.T4(calltest.PATIENT) as server:
    client = calltest.Scripts(server.start().address)
    os.chdir(folder)
    for part in (modules, diffs, calls, warnings, library):
        part()
TAP.done()
