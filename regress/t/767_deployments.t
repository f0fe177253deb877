#!/usr/bin/env python3
"""767_deployments.t - a load is a unit, deployers can try things out, and broken scripts are visible.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys
import tempfile
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import Scripts, command, fails, failure, source
from resttest import Rest
from restoretest import t4
from storetest import until

TAP = t4test.Tap()
GUARD = 'trigger {name = "t", before = "put", prefix = "/shop/", call = function(ev) fail("closed") end}'
ERASED = "(the message is no longer kept)"
SHOP = """function broken(args) log("info", "so far") return helper(args) + 1 end
function helper(args) error("bad " .. args.card) end
function spin()
  while true do end
end
function stray()
  kv.put("/other", "1")
end
function limited(args) fail("RESOURCE_EXHAUSTED", "daily limit", {retry_after = args.wait}) end
function price() return 19.99 end
function add() kv.put("/shop/new", "1") return 1 end
trigger {name = "check", before = "put", prefix = "/shop/in/", call = function(ev)
  if ev.new.value == "later" then fail("RESOURCE_EXHAUSTED", "not now", {retry_after = 7}) end
  if ev.new.value == "stray" then kv.put("/other", "1") end
  if ev.new.value == "bug" then return ev.nothing.at_all end
end}
"""


def script(server, *words):
    return command(*words, "--endpoints=" + server.address)


def loaded(c):
    return {m.name: m.version for m in c.ask("List").modules}


def write(folder, **modules):
    for name in os.listdir(folder):
        os.unlink(os.path.join(folder, name))
    for name, text in modules.items():
        with open(os.path.join(folder, name + ".lua"), "wb") as file:
            file.write(source(name, text))


def whole_loads(server, folder):
    c = Scripts(server.address)
    write(folder, app="function f() return 1 end", guard=GUARD, same="")
    script(server, "load", folder)
    script(server, "trigger", "guard/t", "log")
    write(folder, app='local l = require "lib" function f() return l.n end', lib="return {n = 2}", same="")
    before = loaded(c)
    TAP.equal((script(server, "load", "--prune", "--dry-run", folder)[1].splitlines()[-1], loaded(c)),
              ("guard: version 1 would be pruned", before), "a dry run shows what it would prune")
    TAP.equal(json.loads(script(server, "load", "--prune", "-w", "json", folder)[1])["load"], 2, "a load has a number")
    after = {"app": 2, "lib": 1, "same": 1}
    TAP.equal(loaded(c), after, "--prune removes the module whose file is gone")
    TAP.equal((script(server, "load", folder)[0], len(c.ask("Loads").loads)), (0, 2), "a load without a change has no record")
    fails(TAP, failure(c.ask, "Load", prune=True), "INVALID_ARGUMENT", "1 to", "an empty load prunes nothing")
    for name, text in (("app", 'require "lib"'), ("app", 'local l = require "lib" function f() return l.n end\n')):
        fails(TAP, failure(c.load, name, text, prune=True), "FAILED_PRECONDITION", "app requires lib; add that to the load",
              "a module that is required is not pruned")
    fails(TAP, failure(c.ask, "RollbackLoad", load=1), "FAILED_PRECONDITION", "has changed since",
          "an overtaken load is not rolled back")

    t4("snapshot", "save", folder + "/s.db", "--endpoints=" + server.address)
    with open(folder + "/s.db", "rb") as file:
        saved = file.read()
    TAP.equal([text in saved for text in (b"l.n", b"script/load/", b"closed")], [True, False, False],
              "a snapshot has neither the loads nor pruned sources")
    server.restart()
    c = Scripts(server.address)
    TAP.equal((script(server, "rollback", "--load=last", "--dry-run")[1], loaded(c)),
              ("app: version 1 would be current\nguard: version 1 would be current\nlib: version 1 would be removed\n", after),
              "a dry run of a rollback, after a restart")
    script(server, "rollback", "--load=last")
    TAP.equal((loaded(c), c.run("app.f")), (before, 1), "a rollback takes back changed, added and pruned modules")
    TAP.equal(c.ask("Get", name="guard").modules[0].triggers[0].mode, 2, "a pruned trigger comes back in its mode")
    rest = Rest(server)
    TAP.equal((rest.post("/loads:rollback", {"load": 2}).status, loaded(c)), (200, before), "repeating it changes nothing")
    TAP.equal([(load["load"], load["rolled_back"]) for load in rest.get("/loads")["items"]], [(2, True), (1, False)],
              "REST lists the loads")
    TAP.ok("guard: version 1 pruned" in script(server, "log")[1], "and so does t4 script log")
    TAP.equal(rest.post("/loads:rollback", {}).status, 400, "an empty request rolls nothing back")

    script(server, "trigger", "guard/t", "off")
    for back in (["--load=last"], ["guard", "1"]):
        for what, text in (("renamed", GUARD.replace('"t"', '"u"')), ("made log-only", GUARD.replace('"t",', '"t", enabled = "log",'))):
            c.load("guard", text)
            script(server, "rollback", *back)
            TAP.equal([(t.name, t.mode) for t in c.ask("Get", name="guard").modules[0].triggers], [("guard/t", 1)],
                      "after rollback %s, a trigger that a load had %s is still off" % (back[0], what))

    rest.post("/scripts", {"sources": [source("same", "").decode()], "prune": True})
    TAP.equal(loaded(c), {"same": 1}, "REST prunes")
    t4("forget", "--before=now", "--yes", "--endpoints=" + server.address)
    fails(TAP, failure(c.ask, "RollbackLoad"), "FAILED_PRECONDITION", "no longer stored",
          "t4 forget erases pruned sources, and a rollback says so")
    for n in range(101):
        c.load("same", "function f() return %d end" % n)
    TAP.equal(len(c.ask("Loads").loads), 100, "the records of loads are bounded")


def older_format(server):
    c = Scripts(server.address)
    c.load("a", "")
    TAP.equal(len(c.ask("Loads").loads), 0, "format 6 gets no record of a load")
    fails(TAP, failure(c.load, "b", "", prune=True), "FAILED_PRECONDITION", "data format 7", "and refuses to prune")
    rest = Rest(server)
    c.load("shop", SHOP, "keys=/shop/")
    replies = [call(rest, "add", body={"if_rev": 1}), call(rest, "add", body={"if_version": 1}),
               call(rest, "add", body={"if_version": 1}, wait_ms=1), rest.delete("/scripts/shop", if_version=1),
               rest.post("/scripts/shop:rollback", {"version": 1, "if_version": 1})]
    TAP.equal(([(r.status, "data format 7" in str(r.body)) for r in replies], c.values(b"/shop/")), ([(409, True)] * 5, {}),
              "and conditions, which an older leader would ignore")


def saved_files(server):
    rest, c = Rest(server), Scripts(server.address)
    text = source("hello", "function hi() return 1 end\n")
    for form in (b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n"), text.decode().encode("utf-16"), text[:-1]):
        reply = rest.put("/scripts/hello", form)
        TAP.equal((reply.get("version"), c.ask("Load", sources=[form]).modules[0].version, c.ask("Get", name="hello").modules[0].source),
                  (1, 1, text), "REST and gRPC store a file like the command: %r" % form[:6])


def call(rest, name, args=None, body=None, **query):
    return rest.post("/scripts/shop/functions/%s:call" % name, {"args": args or {}} | (body or {}), **query)


def verdict(reply):
    return reply.status, reply["type"].rsplit("/", 1)[1], reply["retryable"], reply.headers.get("Retry-After")


def broken_scripts(server):
    rest, c = Rest(server), Scripts(server.address)
    c.load("shop", SHOP, "keys=/shop/")
    replies = [call(rest, "broken", {"card": "4111"}) for _ in range(5)]
    TAP.equal(verdict(replies[0]), (500, "script-error", False, None), "an uncaught error is the server's failure")
    TAP.equal((replies[0]["details"], replies[0]["log"][0]["text"]), ("shop:3, called from shop:2", "so far"),
              "the problem has the stack and the log")
    lines = [line for line in server.log().splitlines() if "shop.broken" in line]
    TAP.ok(0 < len(lines) < 5 and "shop:3" in lines[0] and "version" in lines[0] and "4111" not in "".join(lines),
           "the server logs its place at a limited rate, without the caller's value", lines)
    reply = call(rest, "spin")
    TAP.equal((verdict(reply), reply["details"]), ((500, "script-limit", False, None), "shop:5"),
              "running out of fuel is not retryable, and has a line")
    c.load("hog", "function f(args)\n  local s = ('0'):rep(args.n)\n  while true do s = args.grow and s .. s or s + 0 and s end\nend",
           "memory=8MiB timeout=50ms")
    for limit, args in (("memory", {"n": 1, "grow": True}), ("time", {"n": 1000000})):
        reply = rest.post("/scripts/hog/functions/f:call", {"args": args})
        TAP.ok("out of " + limit in reply["detail"] and reply.get("details") == "hog:4", "so has running out of " + limit, reply)
    reply = call(rest, "stray")
    TAP.equal((reply.status, reply["details"]), (403, "shop:8"), "and a write outside keys=")
    TAP.equal([verdict(call(rest, "limited", args)) for args in ({"wait": 3599.5}, {})],
              [(429, "script-refused", True, "3600"), (429, "script-refused", False, None)], "a script gives its own advice to retry")
    TAP.equal([verdict(rest.put("/keys//shop/in/a", value)) for value in (b"later", b"bug", b"stray")],
              [(429, "script-refused", True, "7")] + [(500, "script-error", False, None)] * 2, "the same goes for a trigger")
    fails(TAP, failure(c.put, b"/shop/in/a", b"stray"), "UNKNOWN", "outside keys=", "etcd's clients get Unknown from a broken one")
    with urllib.request.urlopen("http://%s/t4/v1/scripts/shop/functions/price:call" % server.address, b"") as answer:
        TAP.ok(b'"result":19.99,' in answer.read(), "a result keeps its digits")
    with urllib.request.urlopen("http://%s/metrics" % server.address) as answer:
        page = dict(line.rsplit(" ", 1) for line in answer.read().decode().splitlines() if line.startswith("t4_function_"))
    TAP.equal([page['t4_function_%s_total{name="%s"}' % (what, name)] for name in ("shop.broken", "shop.limited", "shop/check")
               for what in ("calls", "errors")], ["5", "5", "2", "0", "4", "3"], "the metrics count by function, and a refusal is not an error")
    TAP.ok(float(page['t4_function_seconds_total{name="shop.spin"}']) > 0, "and they have its time")
    TAP.equal([(e["count"], e["message"], e["version"]) for e in rest.get("/script-errors", name="shop.broken")["items"]],
              [(5, "shop:3: bad 4111", 1)], "REST lists a function's recent errors")
    TAP.ok("at shop:5" in script(server, "errors", "shop")[1], "and so does t4 script errors")

    c.load("many", "".join("function f%d() end\n" % n for n in range(510)))
    for pending in [c.start("many.f%d" % n) for n in range(510)]:
        pending.result()
    with urllib.request.urlopen("http://%s/metrics" % server.address) as answer:
        TAP.equal(answer.read().count(b"\nt4_function_calls_total{"), 501, "the number of series is bounded")


def drafts(server):
    rest, c = Rest(server), Scripts(server.address)
    draft = {"source": source("shop", """function add() kv.put("/shop/x", "1") return 2 end
        function no() fail("NOT_FOUND", "gone", {id = 7}) end
        function leased() return lease.ttl(lease.grant(9)) end
        trigger {name = "more", after = "put", prefix = "/shop/x", call = function() kv.put("/shop/y", "") end}""").decode()}
    reply = call(rest, "add", body=draft, dry_run="true")
    TAP.equal((reply["result"], [e["key"] for e in reply["effects"]]), (2, ["/shop/x", "/shop/y"]),
              "a dry run tries a source with its triggers")
    reply = call(rest, "no", body=draft, dry_run="true")
    TAP.equal((reply["failure"], reply["details"]), ("gone", {"id": 7}), "and has the details of fail()")
    TAP.ok("result" in call(rest, "leased", body=draft, dry_run="true"), "also where it must run in the log's order")
    TAP.ok("shop:2" in call(rest, "f", body={"source": source("shop", "(").decode()}, dry_run="true")["failure"],
           "a syntax error has its line")
    TAP.equal((call(rest, "add", body=draft).status, loaded(c)["shop"], c.values(b"/shop/")), (400, 1, {}), "nothing of it is stored")


def conditions(server):
    rest, c = Rest(server), Scripts(server.address)
    body = """function move() kv.put("/if/out", tostring(#kv.prefix("/if/in/"))) end
        function leased() lease.ttl(lease.grant(9)) move() end"""
    c.load("cond", body)

    def after(function, change):
        path = "/scripts/cond/functions/%s:call" % function
        rest.put("/keys//if/in/a", b"")
        tried = rest.post(path, {}, dry_run="true")
        change()
        before = rest.get("/status")["revision"]
        status = rest.post(path, {"if_rev": tried["revision"], "if_version": tried["version"]}).status
        return status, rest.get("/status")["revision"] != before

    def delete_and_compact():
        rest.post("/compact", {"rev": rest.delete("/keys//if/in/a")["revision"]})

    changes = [lambda: rest.put("/keys//if/other", b""), lambda: rest.put("/keys//if/in/b", b""), lambda: rest.put("/keys//if/out", b""),
               lambda: rest.delete("/keys//if/in/a"), delete_and_compact, lambda: c.load("cond", body + " " * loaded(c)["cond"])]
    for function in ("move", "leased"):  # the second runs in the log's order
        TAP.equal([after(function, change) for change in changes], [(200, True)] + [(412, False)] * 5,
                  "%s writes only if the keys and the module are those of its dry run" % function)
    TAP.equal([rest.post("/scripts/cond:rollback", {"version": 1, "if_version": 2}).status, rest.delete("/scripts/cond", if_version=2).status,
               rest.post("/scripts/cond:rollback", {"version": 1, "if_version": 3}).status, rest.delete("/scripts/cond", if_version=1).status],
              [412, 412, 200, 204], "a rollback and a removal can depend on the version too")


def deployers(server):
    c = Scripts(server.address)
    c.load("audit", """trigger {name = "copy", after = "put", prefix = "/shop/", call = function(ev)
        log("info", kv.value("/secret/key")) kv.put("/secret/copy", kv.value("/secret/key")) kv.put("/shop/seen", "") end}
        trigger {name = "veto", before = "put", prefix = "/secret/copy", call = function()
          if kv.exists("/shop/veto") then fail("no") end end}
        function broken() error("secret") end""")
    c.put(b"/secret/key", b"secret")
    failure(c.run, "audit.broken")
    script(server, "load", "queue")
    for words in ("role add t4:deploy", "role add shop", "role grant-permission shop readwrite /shop/ --prefix",
                  "role grant-permission shop write /drop/ --prefix", "role grant-permission shop call shop. --prefix",
                  "role grant-permission shop call audit.broken", "user add root:r", "user add ci:c", "user grant-role ci shop",
                  "user grant-role ci t4:deploy", "user add app:a", "user grant-role app shop", "user grant-role root root", "auth enable"):
        t4(*words.split(), "--endpoints=" + server.address)
    ci, app, root = (Rest(server).log_in(*who) for who in (("ci", "c"), ("app", "a"), ("root", "r")))
    reply = app.put("/keys//shop/in/a", b"fine", dry_run="true")
    TAP.equal(([e["key"] for e in reply["effects"]], [s["trigger"] for s in reply["steps"]]),
              (["/shop/in/a", "/shop/seen"], ["shop/check"]), "a writer's dry run shows only what the writer may read")
    TAP.ok("/secret/copy" in str(root.put("/keys//shop/in/a", b"fine", dry_run="true")), "root's shows everything")
    status, out, err = script(server, "explain", "put", "/shop/veto", "1", "--user=ci:c")
    TAP.ok(status == 1 and "refused" in err and "secret" not in out + err, "a deployer learns of a refusal, but no secret", out, err)
    TAP.equal([app.put("/keys//drop/a", b"", dry_run="true").status, app.delete("/keys//drop/a", dry_run="true").status,
               app.put("/keys//secret/a", b"", dry_run="true").status], [200, 403, 403], "it does not tell whether an unreadable key exists")
    TAP.equal([call(who, "add", dry_run="true").status for who in (ci, app)], [200, 403], "the dry run of a call is for deployers")
    TAP.equal(call(app, "add", body={"if_rev": 1}).status, 403, "and so is if_rev")
    TAP.ok("permission" in ci.post("/scripts/audit/functions/broken:call", {}, dry_run="true")["failure"], "of that module")
    TAP.ok("all keys" in call(ci, "f", body={"source": source("shop", "function f() end").decode()}, dry_run="true")["failure"],
           "and a source to try needs the rights to load it")
    TAP.equal([any(e["name"] == "audit.broken" for e in who.get("/script-errors")["items"]) for who in (ci, root)], [False, True],
              "a deployer sees no errors of other modules")
    reply = ci.put("/scripts/shop", source("shop", 'local q = require "queue"\nlocal h = require "hello"', "keys=/shop/,/a/,/b/"))
    TAP.ok(all(part in reply["detail"] for part in ('"queue."', '"t4lib."', '"hello."', '"/a/"', '"/b/"')),
           "one message has all missing permissions", reply)
    reply = ci.post("/scripts", {"sources": [source("shop", "", "keys=/shop/").decode()], "prune": True})
    TAP.equal([m["name"] for m in reply["items"]], ["shop"], "a deployer prunes nobody else's modules")
    root.put("/scripts/hello", source("hello", ""))
    TAP.equal([m["name"] for m in ci.post("/loads:rollback", {"last": True})["items"]], ["shop"], "nor rolls back their loads")
    root.put("/scripts/shop", source("shop", 'function f() error(kv.value("/secret/key")) end'))
    call(root, "f")
    root.delete("/scripts/shop")
    ci.put("/scripts/shop", source("shop", 'function f() error("mine") end', "keys=/shop/"))
    TAP.equal([[e["message"] for e in who.get("/script-errors", name="shop.f")["items"]] for who in (ci, root)], [[], ["secret"]],
              "a deployer who reuses a name does not see the errors of a module with more rights")
    call(ci, "f")
    TAP.ok("mine" in str(ci.get("/script-errors", name="shop.f")["items"]), "but sees their own")
    t4("forget", "--before=now", "--yes", "--user=root:r", "--endpoints=" + server.address)
    TAP.equal({e["message"] for e in root.get("/script-errors")["items"]}, {ERASED}, "t4 forget erases the messages")


def expired_messages(server):
    c = Scripts(server.address)
    c.load("m", 'function f() error("secret") end')
    failure(c.run, "m.f")
    TAP.ok(until(lambda: [e.message for e in c.ask("Errors").errors] == [ERASED]), "a message lasts only for the retention")


def tests_can_log(folder):
    write(folder, m='function f() return g() + 1 end\nfunction g() error("bug") end')
    with open(folder + "/m_test.lua", "w") as file:
        file.write('local t = require "t4test"\nlocal function check() t.call("m.f") end\n'
                   't.test("x", function()\nprint("one", {2}) log("info", "three") check() end)\n')
    out = command("test", folder)[1]
    TAP.ok("# one [2]\n# three\n" in out, "a test can print and log", out)
    TAP.ok("at m:3, called from m:2" in out and "m_test.lua:2, called from m_test.lua:4" in out, "a failed one shows both stacks", out)


def main():
    with t4test.T4() as server, tempfile.TemporaryDirectory() as folder:
        whole_loads(server.start(), folder)
        tests_can_log(folder)
    with t4test.T4(["--data-format=6", "--history-retention=1s"]) as server:
        older_format(server.start())
        expired_messages(server)
    with t4test.T4(["--bcrypt-cost=4"]) as server:
        server.start()
        for part in (saved_files, broken_scripts, drafts, conditions, deployers):
            part(server)
    TAP.done()


main()
