#!/usr/bin/env python3
"""576_predefined_roles.t - what the users of each predefined role can do, and what they cannot reach.

All requests go to a follower. 871_rest_access.t tries each role on every REST route.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import sys
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import (DENIED, FAST, OK, READ, READWRITE, WRITE, add_user, auth, enable, grant, log_in, outcome,
                      password_of, request)
from calltest import ENDLESS, PATIENT, Scripts, fails, failure, source
from clustertest import Cluster, wait_for
from openidtest import t4
from resttest import Rest

TAP = t4test.Tap()
CALL = 100
SHOP = "keys=/shop/"
METHODS = {"Maintenance/Snapshot": "backup", "Maintenance/Hash": "backup", "Maintenance/HashKV": "backup",
           "Branch/Checkpoint": "backup", "Branch/Verify": "backup", "Branch/List": "monitor", "Mirror/Status": "monitor",
           "Script/List": "deploy", "Script/Running": "monitor deploy", "Script/Kill": "", "KV/Compact": "",
           "Maintenance/Defragment": "", "Mirror/Promote": "", "Branch/Collect": "", "Branch/Restore": "",
           "Branch/Forget": "", "Branch/Forgotten": "", "Auth/UserList": "", "Auth/AuthDisable": ""}


def user_with(name, *permissions):
    add_user(root, name, *permissions)
    auth(root, "RoleAdd", name="t4:" + name)
    auth(root, "UserGrantRole", user=name, role="t4:" + name)
    return Scripts(follower.address, token=log_in(follower, name).token)


def command(user, *words):
    return t4(*words, "--endpoints=" + follower.address, "--user=%s:%s" % (user, password_of(user)), "--command-timeout=120s")


def methods():
    for method, expected in METHODS.items():
        TAP.equal(" ".join(name for name, client in USERS.items() if outcome(client, method) != DENIED), expected,
                  "%s is open to: %s" % (method, expected or "only root"))
    TAP.equal({outcome(client, "KV/" + method, key=b"/bank/pin") for client in USERS.values() for method in ("Range", "Put")},
              {DENIED}, "no predefined role gives access to keys")
    TAP.equal(outcome(backup, "Branch/Verify", branch="other"), DENIED, "nor to another branch")


def monitoring():
    rest = Rest(follower, monitor.token)
    watch = root.watch_stream()
    watch.created(b"/bank/pin")
    watch.created(b"/public/news")
    TAP.equal(sorted(w.get("key", "hidden" if w.get("hidden") else "") for w in rest.items("/watches")), ["/public/news", "hidden"],
              "a monitor sees all watchers, but only the keys that it may read")
    watch.cancel()
    root.load("slow", 'trigger {name = "t", before = "put", prefix = "/bank/slow", call = function() while true do end end}',
              ENDLESS.replace("1h", "150ms"))
    failure(root.put, b"/bank/slow")
    root.ask("Remove", name="slow")
    seen = [Rest(leader, client.token).items("/slowlog") for client in (root, monitor)]
    TAP.equal([next(c["subject"] for c in calls if c["request"] == "Put") for calls in seen], ["/bank/slow", ""],
              "and slow requests without their keys")


def store_url():
    def shown(client):
        page = urllib.request.Request("http://%s/status" % leader.address, headers={"Authorization": "Bearer " + client.token})
        with urllib.request.urlopen(page, timeout=60) as response:
            answers = [response.read(), *(Rest(leader, client.token).get(path) for path in ("/status", "/durability")),
                       client.call("Server/Describe", request("Server/Describe"))]
        return [cluster.store.path in str(answer) for answer in answers]

    TAP.equal([shown(client) for client in (root, monitor, deploy)], [[True] * 4, [True] * 4, [False] * 4],
              "only root and monitors learn the store's URL")


def backups():
    path = os.path.join(follower.directory, "backup")
    TAP.equal([command("backup", "snapshot", "save", path + ".db")[0], command("backup", "export", path + ".ndjson")[0]], [0, 0],
              "t4 snapshot save and t4 export work for a backup user")
    TAP.ok(b"/bank/pin" in pathlib.Path(path + ".db").read_bytes(), "the snapshot is complete")
    later = {"Prefer": "respond-async"}
    roots = Rest(follower, root.token).post("/verify", headers=later)
    rest = Rest(follower, backup.token)
    own = rest.post("/verify", headers=later)
    wait_for("the verification", lambda: rest.get("/operations/" + own["id"])["state"] == "done")
    TAP.equal(([o["id"] for o in rest.items("/operations")], rest.get("/operations/" + roots["id"]).status), ([own["id"]], 404),
              "it sees its own operations, and not root's")


def history():
    app = {"key": b"/app/", "range_end": b"/app0"}
    add_user(root, "plain", (READWRITE, b"/app/", b"/app0"))
    plain, historian = log_in(follower, "plain"), user_with("history", (READWRITE, b"/app/", b"/app0"))
    written = root.put(b"/app/password", b"hunter2").header.revision
    deleted = root.call("KV/DeleteRange", request("KV/DeleteRange", key=b"/app/password")).header.revision
    compacted = root.put(b"/app/color", b"blue").header.revision
    later = root.put(b"/app/color", b"red").header.revision
    needs_past = {"Read": dict(app, revision=written), "History": {"key": b"/app/password", "revision": written},
                  "Diff": dict(app, before_revision=written), "Revisions": dict(app, revisions=[deleted], with_changes=True),
                  "Undo": {"revision": deleted, "dry_run": True}, "Restore": dict(app, revision=written, dry_run=True),
                  "Undo of a period": dict(app, after_revision=written, dry_run=True)}

    def answers(client):
        return {name: outcome(client, "Branch/" + name.split()[0], **fields) for name, fields in needs_past.items()}

    def lists(client):
        return [client.call(method, request(method, **fields)) for method, fields in (
            ("Branch/History", {"key": b"/app/password"}), ("Branch/Revisions", dict(app, with_changes=True)))]

    TAP.equal(set(answers(plain).values()), {OK}, "before a compaction, the permission for the keys opens their past")
    root.call("KV/Compact", request("KV/Compact", revision=compacted))
    for name, answer in answers(plain).items():
        TAP.ok("t4:history" in answer, "after it, %s is refused, and the refusal names the role" % name, answer)
    TAP.equal([("hunter2" in str(report), "t4:history" in str(report.warnings)) for report in lists(plain)], [(False, True)] * 2,
              "a key's history and the log end at the compacted revision, and say so")
    TAP.equal([t.revision for t in lists(plain)[1].transactions], [later], "the log keeps what came later")
    TAP.equal([outcome(plain, "Branch/Read", revision=compacted, **app), outcome(plain, "Branch/Undo", revision=later)], [OK, OK],
              "the compacted revision itself can be read, and the next one undone")
    rest = Rest(follower, plain.token).get("/keys", prefix="/app/", at=written)
    TAP.ok(rest.status == 403 and "t4:history" in rest["detail"], "REST refuses it too", rest)
    status, said = command("plain", "inspect", "history", "/app/password")
    TAP.ok(status == 0 and "t4:history" in said and "hunter2" not in said, "the command warns of the omission", said)
    TAP.ok(set(answers(historian).values()) == {OK} and all("hunter2" in str(report) for report in lists(historian)), "t4:history allows all of it")
    TAP.equal(outcome(historian, "Branch/Read", key=b"/bank/pin", revision=written), DENIED, "but only for the user's own keys")


def other_ways_back():
    """The console has only REST. Root's answers show that each request would return the value."""
    rest, key, secret = Rest(follower, root.token), "/app/token", "hunter3hunter"
    written = root.put(key.encode(), json.dumps({"word": secret}).encode()).header.revision
    assert command("root", "mark", "early")[0] == command("root", "branch", "fork", "early")[0] == 0
    when = rest.get("/moment", at=written)["time"]
    replaced = root.put(key.encode(), b"{}").header.revision
    root.load("past", 'function get(a) return kv.value(a.key, {rev = a.rev}) end function all(a) return kv.history(a.key) end')
    grant(root, "plain", CALL, b"past.", b"past/")
    root.call("KV/Compact", request("KV/Compact", revision=replaced))
    app, shown = {"prefix": "/app/"}, {"decode": "true", "show_secrets": "true"}
    routes = [("/keys", dict(app, at=at)) for at in (written, "mark:early", when)] + [
        ("/keys/" + key, {"at": written}), ("/history/" + key, {}), ("/revisions", dict(app, revs=replaced, **shown)),
        ("/revisions", dict(app, after=written - 1, **shown))] + [("/diff", dict(app, preview=99) | sides) for sides in (
            {"from": written}, {"from": written - 1, "to": written}, {"from": "mark:early"}, {"from_branch": "early"}, {"branch": "early", "from_branch": "main"})]
    lines = [f"get {key} --at={written}", f"inspect diff --from-rev={written} --prefix=/app/ --decode --show-secrets", "log --prefix=/app/ --decode --show-secrets",
             f"undo {replaced} --dry-run --show-secrets", "branch diff early main --prefix=/app/ --decode --show-secrets"]

    def answers(user):
        client = Rest(follower, log_in(follower, user).token)
        return {f"{path} {query}": client.get(path, **query) for path, query in routes} | {line: command(user, *line.split()) for line in lines}

    TAP.equal({way: answer for way, answer in answers("root").items() if secret not in str(answer)}, {}, "root reaches a compacted value by revision, time, mark and branch")
    TAP.equal([way for way, answer in answers("plain").items() if secret in str(answer)], [], "an ordinary user does not")
    plain = Scripts(follower.address, token=log_in(follower, "plain").token)
    watch = plain.watch_stream()
    watch.created(key.encode(), start_revision=replaced, prev_kv=True)
    event = watch.next().events[0]
    watch.cancel()
    TAP.equal([event.prev_kv.value, [row["value"] for row in plain.run("past.all", {"key": key})],
               "compacted" in failure(plain.run, "past.get", {"key": key, "rev": written})], [b"", ["{}"], True], "nor by a watch or a script")


def trigger(prefix):
    return 'trigger {name = "t", after = "put", prefix = "%s", call = function(e) kv.put("/shop/copy", e.new.value) end}' % prefix


def deploying():
    path = pathlib.Path(follower.directory, "shop.lua")
    path.write_bytes(source("shop", 'function get(key) return kv.get(key) end\n' + trigger("/shop/in/"), SHOP + " rights=definer"))
    TAP.equal(command("deploy", "script", "load", str(path))[0], 0, "a deployer loads a module for its own keys")
    root.put(b"/shop/in/a", b"1")
    TAP.equal(deploy.run("shop.get", "/shop/copy")["value"], "1", "its function and its trigger work")
    fails(TAP, failure(root.run, "shop.get", "/bank/pin"), "PERMISSION_DENIED", "keys=", "even root's call stays within them")
    TAP.equal([failure(deploy.ask, "SetTrigger", name="shop/t", mode=1), failure(deploy.load, "shop", "function f() end", SHOP),
               failure(deploy.ask, "Rollback", name="shop"), failure(deploy.ask, "Remove", name="shop")], [OK] * 4,
              "it switches, replaces, rolls back and removes it")


def refused(name, text, action, /, *arguments, **fields):
    fails(TAP, failure(action, *arguments, **fields), "PERMISSION_DENIED", text, "refused: " + name)


def escalation():
    code = "function f() end"
    refused("rights=definer for all keys", "all keys", deploy.load, "shop", code, "rights=definer")
    refused("a module that would use its caller's keys", "all keys", deploy.load, "shop", code)
    for prefix in ("/bank/", "/shop", "/read-only/", "/write-only/"):
        refused("keys= with " + prefix, '"%s"' % prefix, deploy.load, "shop", code, "keys=/shop/," + prefix)
    refused("a trigger on other keys", "shop/t", deploy.load, "shop", trigger("/bank/"), SHOP)
    refused("another name", '"bank."', deploy.load, "bank", code, SHOP)
    grant(root, "deploy", CALL, b"bank.f")
    refused("a name of which it may call one function", '"bank."', deploy.load, "bank", code, SHOP)

    root.load("bank", 'return {secret = "s3cret"}', SHOP)
    refused("reading another module", '"bank."', deploy.ask, "Get", name="bank")
    refused("requiring it", '"bank."', deploy.load, "shop", 'error(require("bank").secret)', SHOP, dry_run=True)
    for text, options in ((code, ""), (trigger("/bank/"), SHOP)):
        root.load("shop", text, options)
        refused("replacing root's wider module", "shop", deploy.load, "shop", code, SHOP)
        refused("removing it", "shop", deploy.ask, "Remove", name="shop")
    refused("switching off its trigger", "shop/t", deploy.ask, "SetTrigger", name="shop/t", mode=1)
    TAP.equal([m.name for m in deploy.ask("List").modules], ["shop"], "a deployer lists only its own modules")
    root.load("shop", "return {}", SHOP)
    for version in (1, 2):
        refused("rolling back to a wider version", "shop", deploy.ask, "Rollback", name="shop", version=version)
    root.load("middle", 'return require("shop")', SHOP)
    grant(root, "deploy", CALL, b"middle.", b"middle/")
    TAP.equal(failure(deploy.load, "shop", "return {1}", SHOP), OK, "it changes a library that only its own modules use")
    root.load("bank", 'local m = require("middle") function f() end')
    refused("changing a library of root's module", "bank would run", deploy.load, "shop", "return {2}", SHOP)


def latent_code():
    def attempt(author, code, library="return {v = 2}"):
        root.load("util", "return {v = 1}", SHOP)
        author.load("shop", 'if require("util").v ~= 1 then %s end' % code, SHOP)
        result = failure(root.load, "util", library, SHOP)
        root.ask("Remove", name="shop")
        return result

    grant(root, "deploy", CALL, b"util.", b"util/")
    root.load("vault", "return {}")
    for name, code in (("a trigger", trigger("/bank/")), ("a dependency", 'require("vault")')):
        fails(TAP, attempt(deploy, code), "FAILED_PRECONDITION", "module shop", "root's load cannot give a deployer's module " + name)
        TAP.equal(attempt(root, code), OK, "but root's own module")
    TAP.equal(attempt(deploy, "function f() end", 'require("vault") return {v = 2}'), OK, "a library may gain a dependency")
    root.ask("Remove", name="util")


def leases():
    code = """function attach(id) kv.put("/shop/leased", "", {lease = id}) end
              function fresh() kv.put("/shop/leased", "", {ttl = 900}) end
              trigger {name = "t", after = "put", prefix = "/shop/in/", call = function(e) attach(e.new.value) end}"""

    def attempts(lease):
        return [failure(deploy.run, "shop.attach", str(lease)).partition(":")[0],
                failure(deploy.put, b"/shop/in/a", b"%d" % lease).partition(":")[0]]

    theirs, ours = root.lease_grant(900).ID, deploy.lease_grant(900).ID
    root.put(b"/bank/session", lease=theirs)
    deploy.load("shop", code, SHOP + " rights=definer")
    TAP.equal(attempts(theirs), ["PERMISSION_DENIED", "UNKNOWN"], "a deployer's function and trigger cannot use another's lease")
    TAP.equal(attempts(ours) + [failure(deploy.run, "shop.fresh")], [OK] * 3, "but their own")
    root.load("shop", code + " ", SHOP + " rights=definer")
    TAP.equal(attempts(theirs), [OK] * 2, "root's module can")
    root.ask("Remove", name="shop")


def revocation():
    """The load compiles until the test kills it, so only a second attempt can give another error."""
    root.ask("Remove", name="bank")
    load = deploy.begin("Script/Load", source_request("shop", "while true do end", SHOP + " " + ENDLESS), timeout=300)
    wait_for("the load to compile", lambda: root.running(""))
    auth(root, "RoleRevokePermission", role="deploy", key=b"shop.", range_end=b"shop/")
    root.ask("Kill")
    fails(TAP, failure(load.result), "PERMISSION_DENIED", '"shop."', "a load is judged by the rights at its place in the log")


def source_request(*module):
    return request("Script/Load", sources=[source(*module)])


def audit():
    def lines():
        text = pathlib.Path(follower.directory, "audit.log").read_text().rpartition("\n")[0]
        return [e for e in map(json.loads, text.splitlines()) if e["request"] == "Snapshot" and e["allowed"]]

    TAP.equal(wait_for("the audit log", lines)[0]["checks"], [{"access": "admin", "rule": "role", "role": "t4:backup"}],
              "the audit log names the role")


with Cluster("--election-timeout=60000", FAST, "--audit-log=audit.log", *PATIENT) as cluster:
    leader, follower = cluster.start(2)
    root = Scripts(follower.address, token=enable(follower).token)
    root.put(b"/bank/pin", b"1234")
    monitor = user_with("monitor", (READ, b"/public/", b"/public0"))
    backup = user_with("backup")
    deploy = user_with("deploy", (READWRITE, b"/shop/", b"/shop0"), (CALL, b"shop.", b"shop/"),
                       (READ, b"/read-only/", b"/read-only0"), (WRITE, b"/write-only/", b"/write-only0"))
    USERS = {"monitor": monitor, "backup": backup, "deploy": deploy}
    for test in (methods, monitoring, store_url, backups, deploying, latent_code, leases, escalation, revocation, audit, history, other_ways_back):
        test()
TAP.done()
