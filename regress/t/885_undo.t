#!/usr/bin/env python3
"""885_undo.t - moments, undo, marks, and what destructive commands say.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import storetest
import t4test
from branchtest import Family
from pasttest import call, refusal, sides, values, write
from resttest import Rest

TAP = t4test.Tap()


def under(client, prefix):
    return values(client, prefix, prefix[:-1] + b"0")


def labels(client):
    return [p.text for p in call(client, "Window").periods if p.kind == p.MARK]


def undo(c):
    write(c, {b"u/kept": b"1", b"u/changed": b"1", b"u/deleted": b"1"})
    before = under(c, b"u/")
    bad = write(c, {b"u/changed": b"2", b"u/deleted": None, b"u/new": b"2"})
    c.compact(write(c, {b"u/kept": b"later"}))
    dry = call(c, "Undo", revision=bad, dry_run=True)
    r = call(c, "Undo", revision=bad)
    TAP.equal((dry.count, dry.revision, r.created, r.updated, r.deleted, under(c, b"u/")),
              (3, 0, 1, 1, 1, before | {b"u/kept": b"later"}),
              "an undo reverses one compacted transaction, and keeps later work")
    TAP.equal(call(c, "Undo", revision=bad).revision, 0, "repeating it writes nothing")
    write(c, {b"u/changed": b"3"})
    again = call(c, "Undo", revision=r.revision)
    TAP.equal((again.revision, sides(again.conflicts)), (0, [(b"u/changed", b"3", b"2")]),
              "a key that has changed since prevents the whole undo")
    call(c, "Undo", revision=r.revision, keys=[b"u/new", b"u/kept"])
    TAP.equal(sorted(under(c, b"u/")), [b"u/changed", b"u/deleted", b"u/kept", b"u/new"], "a part can be undone")
    TAP.equal([refusal(c, "Undo", **fields).split(":")[0] for fields in
               ({}, {"revision": 1}, {"revision": bad, "key": b"other"}, {"revision": 10**6})],
              ["INVALID_ARGUMENT"] * 3 + ["OUT_OF_RANGE"], "a revision without such a change is refused")


def leases(c, rest):
    def lease_of(key):
        return [kv.lease for kv in c.range(key).kvs]

    lease = c.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=500)).ID
    c.put(b"l/a", b"1", lease=lease)
    c.put(b"l/b", b"1", lease=lease)
    unlocked = write(c, {b"l/b": None})
    revoke = authtest.request("Lease/LeaseRevoke", ID=lease)
    revoked = c.call("Lease/LeaseRevoke", revoke).header.revision
    TAP.equal(call(c, "Undo", revision=unlocked).skipped, 1, "a deleted key does not revive a lease that ended later")
    dry = rest.post("/undo", {"revision": revoked}, dry_run="true")
    TAP.equal((dry["writes"], dry["leases"], rest.items("/leases")), (1, 1, []), "a dry run grants no lease")
    r = call(c, "Undo", revision=revoked)
    granted = c.call("Lease/LeaseTimeToLive", authtest.request("Lease/LeaseTimeToLive", ID=lease)).grantedTTL
    TAP.equal((r.leases, lease_of(b"l/a"), granted), (1, [lease], 500), "undoing a revocation brings back the lease")
    call(c, "Undo", revision=c.call("Lease/LeaseRevoke", revoke).header.revision, deleted_only=True)
    TAP.ok(lease_of(b"l/a")[0] not in (0, lease), "a partial undo does not give the old holder its lease back")

    short = c.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=2)).ID
    expiry = c.put(b"l/short", b"1", lease=short).header.revision + 1
    assert storetest.until(lambda: not lease_of(b"l/short"), 60)
    r = call(c, "Undo", revision=expiry)
    TAP.equal([kv.lease for kv in c.range(b"l/short", revision=r.revision).kvs], [short], "so does undoing an expiry")
    TAP.ok(storetest.until(lambda: not lease_of(b"l/short"), 60), "and that lease expires again")


def whole(c, rest):
    old = write(c, {b"w/a": b"1"})
    lease = c.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=500)).ID
    write(c, {b"w/a": b"2"})
    c.put(b"w/leased", b"1", lease=lease)
    before = values(c)
    restore = call(c, "Restore", revision=old).revision
    row = rest.get("/revisions", prefix="w/", limit=1)["items"][0]
    TAP.equal((row["revision"], row.get("restored_revision"), row["via"]), (str(restore), str(old), "api"),
              "the log has a row for a restore of the whole database")
    r = rest.post("/undo", {"revision": restore})
    TAP.equal((r.get("whole"), values(c)), (True, before), "an undo right after it brings back everything")
    changed = write(c, {b"w/a": b"3"})
    restore = call(c, "Restore", revision=changed - 1).revision
    write(c, {b"w/later": b"1"})
    r = call(c, "Undo", revision=restore)
    TAP.equal((r.whole, values(c)), (False, before | {b"w/a": b"3", b"w/later": b"1"}), "a later undo keeps what was written since")


def moments(c, rest):
    write(c, {b"m/a": b"0"})
    call(c, "Mark", text="deploy 4.1")
    marked = write(c, {b"m/a": b"1", b"m/b": b"1", b"m/c": b"1"})
    for text in ("deploy 4.1", "14:03"):
        call(c, "Mark", text=text)
    write(c, {b"m/a": b"2", b"m/b": None, b"m/new": b"2"})
    write(c, {b"m/c": b"1"})
    names = ("deploy 4.1", "mark:14:03", str(marked))
    TAP.equal([(rest.get("/keys/m%2Fa", at=at)["value"], rest.get("/moment", at=at)["revision"]) for at in names],
              [("1", str(marked))] * 3, "REST takes a revision, or the newest mark with a label")
    TAP.equal([rest.get("/keys/m%2Fa", at=at).status for at in ("deploy", "2999-01-01", "mark:")], [400] * 3,
              "an unknown label is not a missing key")
    typed = typing_at(rest.server)
    TAP.ok("m/a" in typed("t4 log --since=10h --prefix=m/").stdout and typed("t4 activity --since=10h").returncode == 0 and
           typed("t4 log --since=10h --until=9h --prefix=m/").stdout.count("m/a") == 0, "10h means ten hours ago")
    call(c, "Mark", text="10h")
    TAP.equal(rest.get("/keys/m%2Fa", at="10h")["value"], "2", "unless it is the label of a mark")
    call(c, "Unmark", text="10h")
    diff = {"from": "deploy 4.1", "prefix": "m/", "limit": 1}
    TAP.equal(([i["key"] for i in rest.items("/diff", **diff) if i.get("same")],
               [i["key"] for i in rest.items("/diff", skip_same="true", **diff)],
               len(rest.items("/revisions", after="deploy 4.1", limit=1)),
               rest.get("/activity", **{"from": "deploy 4.1"}).status,
               rest.post("/branches", {"name": "marked", "at": "deploy 4.1"}).get("fork_rev")),
              (["m/c"], ["m/a", "m/b", "m/new"], 2, 200, str(marked)), "so do diffs, the log, activity and forks")
    r = rest.post("/keys:restore", {"prefix": "m/", "to": "deploy 4.1", "deleted_only": True})
    TAP.equal(under(c, b"m/"), {b"m/a": b"2", b"m/b": b"1", b"m/c": b"1", b"m/new": b"2"},
              "a restore can bring back only the deleted keys")
    write(c, {b"m/b": b"2"})
    TAP.equal([rest.post("/undo", {"revision": r["revision"]}).status,
               rest.post("/undo", {"revision": r["revision"], "keys": []}).status,
               rest.post("/keys:restore", {"prefix": "m/", "to": "2", "to_rev": 2}).status,
               refusal(c, "Restore", revision=2, deleted_only=True).split(":")[0]],
              [412, 400, 400, "INVALID_ARGUMENT"], "conflicts and doubtful requests are refused")
    overwrite = {"revision": write(c, {b"if/a": b"1"}), "on_conflict": "overwrite"}
    write(c, {b"if/a": b"2"})
    seen = rest.post("/undo", overwrite, dry_run="true")["target_revision"]
    unseen = write(c, {b"if/a": b"3"})
    write(c, {b"if/%d" % i: b"" for i in range(4)} | {b"if/Zoo\0": b""})
    TAP.equal([(rest.post("/undo", overwrite | {"if_rev": rev}).status, values(c).get(b"if/a")) for rev in (seen, unseen)],
              [(412, b"3"), (200, None)], "with if_rev, an undo overwrites only what its dry run showed")
    write(c, dict.fromkeys(under(c, b"if/")))
    TAP.equal([(row["keys"], row["deleted"]) for row in rest.items("/revisions", after=seen, match="/zO", deleted_only="true")],
              [(["if/Zoo\0"], 1)], "the log finds a deleted key by a part of its name")
    TAP.equal([len(rest.delete("/marks", text="deploy 4.1", revision=marked)["items"]), labels(c),
               rest.delete("/marks", text="deploy").status],
              [1, ["deploy 4.1", "14:03"], 404], "a mark can be removed")


def shell(line, **variables):
    """Runs a line as a person would type or paste it."""
    path = os.path.dirname(t4test.T4.binary) + os.pathsep + os.environ["PATH"]
    return subprocess.run(["bash", "-c", line], capture_output=True, text=True, timeout=120,
                          stdin=subprocess.DEVNULL, env=os.environ | {"PATH": path, **variables})


def typing_at(server):
    return lambda line, **variables: shell(line, T4_ENDPOINTS=server.address, **variables)


def paste_undo(done):
    """Runs the first printed command without the variables of the one that printed it."""
    return shell(re.search(r"o undo this: (t4 .*)", done.stdout + done.stderr)[1])


COUNTER = """#!t4 lua name=counter
local function add(n)
  local usage = (tonumber((kv.value("usage"))) or 0) + n
  if usage > 3 then fail("RESOURCE_EXHAUSTED", "too many keys") end
  kv.put("usage", tostring(usage))
end
trigger{name = "up", after = "put", prefix = "counted/", call = function() add(1) end}
trigger{name = "down", after = "delete", prefix = "counted/", call = function() add(-1) end}
trigger{name = "stamp", before = "put", prefix = "counted/stamped", call = function(ev) ev.new.value = ev.new.value .. "+" end}
trigger{name = "mirror", after = "put", prefix = "twin/", call = function(ev)
  kv.put(ev.key == "twin/a" and "twin/b" or "twin/a", ev.new.value .. "+")
end}
return {}
"""
TRAIL = b"""#!t4 lua name=trail
trigger{name = "t", after = {"put", "delete"}, prefix = "a/in/", call = function(ev)
  for _, key in ipairs {"a/last", "hidden"} do kv.put(key, ev.new and "put" or "delete") end
end}
"""


def triggers(c, t4):
    def undone(revision):
        return t4("t4 restore --undo=%d" % revision).returncode, values(c).get(b"usage"), len(under(c, b"counted/"))

    def start_with(*names):
        write(c, dict.fromkeys([*under(c, b"counted/")]))
        write(c, {b"usage": b"0"})
        write(c, {b"counted/" + name: b"" for name in names})

    if not os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so")):
        TAP.skip("Lua was not built")
        return
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as module:
        print(COUNTER, file=module, flush=True)
        done = t4("t4 script load " + module.name)
    assert done.returncode == 0, done
    write(c, {b"counted/a": b"", b"counted/b": b""})
    call(c, "Undo", revision=write(c, {b"counted/a": None, b"counted/b": None}))
    TAP.equal(values(c)[b"usage"], b"2", "an undo does not apply the effects of triggers twice")
    deleted = write(c, {b"counted/a": None})
    write(c, {b"counted/c": b""})
    TAP.equal((call(c, "Undo", revision=deleted).unresolved, values(c)[b"usage"]), (0, b"3"),
              "and their later writes are no conflict")
    TAP.equal(undone(write(c, {b"counted/a": None, b"counted/b": None})), (0, b"3", 3), "a counter can return to its limit")
    start_with(b"stamped", b"b")
    TAP.equal(undone(write(c, {b"counted/stamped": None})), (0, b"2", 2), "a key that a trigger rewrites is counted once")
    start_with(b"stamped1", b"stamped2", b"b")
    TAP.equal(undone(write(c, {b"counted/stamped1": None, b"counted/stamped2": None})), (0, b"3", 3), "so are several")
    start_with(b"a", b"d")
    deleted = write(c, {b"counted/a": None})
    write(c, {b"counted/c": b""})
    write(c, {b"counted/d": None})
    TAP.equal(undone(deleted), (0, b"2", 2), "a counter that is back at the same value is no conflict")
    start_with(b"a", b"b", b"c")
    deleted = write(c, {b"counted/a": None})
    write(c, {b"counted/d": b""})
    done = t4("t4 restore --undo=%d" % deleted)
    TAP.ok(done.returncode == 1 and "too many keys" in done.stderr and values(c)[b"usage"] == b"3",
           "a trigger can still refuse an undo", done)
    write(c, {b"twin/a": b"1"})
    changed = write(c, {b"twin/a": b"2"})
    done = t4("t4 restore --undo=%d" % changed)
    TAP.ok(done.returncode == 1 and "--only" in done.stderr and
           t4("t4 restore --undo=%d --only=twin/a" % changed).returncode == 0 and
           under(c, b"twin/") == {b"twin/a": b"1", b"twin/b": b"1+"}, "keys that write each other must be named", done)
    t4("t4 script remove counter")
    audit_trail(c, t4)


AUDIT = """#!t4 lua name=audit
trigger {name = "record", after = "put", prefix = "config/", call = function(ev)
  kv.put("audit/" .. kv.REV, ev.new.value)
end}
trigger {name = "stamp", before = "put", prefix = "config/stamped", call = function(ev)
  kv.put(ev.key, "early")
end}
"""


def audit_trail(c, t4):
    def state():
        return list(under(c, b"config/").values()), [value for _, value in sorted(under(c, b"audit/").items(), key=lambda kv: int(kv[0][6:]))]

    with tempfile.NamedTemporaryFile("w", suffix=".lua") as module:
        print(AUDIT, file=module, flush=True)
        assert t4("t4 script load " + module.name).returncode == 0
    call(c, "Undo", revision=write(c, {b"config/stamped": b"new"}))
    TAP.equal(state(), ([], [b"new"]), "undoing a creation keeps its audit record, although no trigger runs")
    write(c, {b"config/mode": b"good"})
    call(c, "Undo", revision=write(c, {b"config/mode": b"bad"}))
    TAP.equal(state(), ([b"good"], [b"new", b"good", b"bad", b"good"]), "an undo adds to the audit trail")
    revisions = [write(c, {b"config/mode": value}) for value in (b"1", b"2")]
    call(c, "Undo", revisions=revisions)
    TAP.equal(state(), ([b"good"], [b"new", b"good", b"bad", b"good", b"1", b"2", b"good"]), "so does one of several revisions")
    call(c, "Undo", revision=revisions[0], keys=[key for key, value in under(c, b"audit/").items() if value == b"1"])
    TAP.ok(b"1" not in state()[1], "a record that is named is deleted")
    t4("t4 script remove audit")


def with_only_help(c, t4):
    write(c, {b"app/a": b"1", b"app/b": b"2"})
    c.call("KV/DeleteRange", authtest.request("KV/DeleteRange", key=b"app/", range_end=b"app0"))
    write(c, {b"app/new": b"3"})
    command, finder, flag = re.search(r"(\w+) +undo a change from (t4 \w+) \((--\w+=)REVISION", t4("t4 help").stdout).groups()
    revision = re.search(r"^(\d+) .* 2 +app/a +delete$", t4(finder).stdout, re.M)[1]
    done = t4("t4 %s %s%s" % (command, flag, revision))
    TAP.equal((done.returncode, under(c, b"app/")), (0, {b"app/a": b"1", b"app/b": b"2", b"app/new": b"3"}),
              "t4 help leads to a deleted prefix in two commands")


def printed_undos(main, t4):
    c, where = main.client, "main at " + main.address
    before = values(c)
    done = t4("t4 del --prefix app/")
    TAP.ok(done.stdout == "3\n" and "3 keys from " + where in done.stderr, "del says where and how much", done)
    TAP.equal((paste_undo(done).returncode, values(c)), (0, before), "and its command undoes it")
    TAP.equal(t4("t4 put n 1 >/dev/null; t4 del --prefix n 2>&1").stdout, "1\n", "a script that merges the outputs sees no note")
    lease = t4("t4 lease grant 500").stdout.split()[1]
    done = t4("t4 put n 1 --lease=%s; t4 lease revoke %s" % (lease, lease))
    TAP.ok("1 lease granted again" in paste_undo(done).stdout and values(c).pop(b"n"), "so does a revocation's", done)
    before = values(c)
    for line in ("t4 restore --in-place --to=2 --prefix=app/", "t4 restore --in-place --to='deploy 4.1'"):
        done = t4(line)
        TAP.ok(values(c) != before and where in done.stdout and re.search(r"[1-9]\d* deleted", done.stdout) and
               paste_undo(done).returncode == 0 and values(c) == before, line + " says the same", done)
    done = t4("t4 compact %d" % write(c, {b"n": None}))
    TAP.ok(where in done.stderr and "cannot be undone" in done.stderr, "compact says that nothing undoes it", done)


def on_branches(family, main, t4):
    def value():
        return [kv.value for kv in call(main.client, "Read", branch="marked", key=b"m/a").kvs]

    link = os.path.join(family.store.path, "it's $HOME")
    os.symlink(family.store.path, link)
    for name, run in {"a server": t4, "a store": lambda line: shell(line, T4_OBJECT_STORE="file://" + link)}.items():
        done = run("t4 branch merge main --into=marked --prefix=m/")
        TAP.ok(value() == [b"2"] and "branch marked" in done.stderr and paste_undo(done).returncode == 0 and
               value() == [b"1"], "a merge through %s can be undone" % name, done)
        merged = re.search(r"--undo=(\d+)", done.stderr)[1]
        run("t4 restore --in-place --prefix=m/ --on-branch=marked --to=" + merged)
        done = run("t4 branch reset marked")
        TAP.ok(value() == [b"1"] and "branch marked" in done.stdout and "2 updated, 1 deleted" in done.stdout and
               paste_undo(done).returncode == 0 and value() == [b"2"], "a reset through %s can be undone" % name, done)
        run("t4 branch reset marked")
    os.unlink(link)
    TAP.ok("cannot be undone" in t4("t4 branch unfork marked").stderr, "an unfork cannot")


def slips(c, t4):
    before = values(c)
    lines = ["--to=2 --prefix=app/", "--to=2 --deleted-only", "--in-place --to=2 --prefix=", "--in-place --to=",
             "--in-place --to=typo", "--in-place --to-time=2", "--undo=3 --to=2", "--undo=3 --with-users", "list --dry-run"]
    TAP.equal([t4("t4 restore " + line).returncode for line in lines], [2] * len(lines), "doubtful restores are refused")
    done = t4("t4 restore --in-place --to=00:00", TZ="Nowhere/Land")
    TAP.ok(done.returncode == 2 and "TZ" in done.stderr, "so is a local time in an unknown zone", done)
    out = t4("t4 restore --in-place --to=2 --prefix=ap/").stdout
    TAP.ok("nothing matched --prefix=ap/" in out and "Restored" not in out and values(c) == before,
           "a mistyped prefix restores nothing, and says so", out)

    key = "k" * 70 + "-end"
    revision = write(c, {key.encode(): b"1"})
    row = t4("t4 log --limit=1", TZ="XXX-9").stdout.splitlines()[1].split()
    TAP.ok(key in row and row[1].endswith("+09:00"), "t4 log shows whole keys and local times", row)
    done = t4("t4 mark list")
    TAP.ok("--list" in done.stderr and "list" in labels(c), "t4 mark list makes a mark, and points to the flag", done)
    write(c, {key.encode(): b"2"})
    ms = json.loads(t4("t4 log --json --until=%d --limit=1" % revision).stdout)["time_ms"]
    TAP.equal([t4("t4 get %s --print-value-only --at=%s" % (key, at), TZ="XXX+5").stdout
               for at in (row[1], "@%d" % ms, "list", revision)], ["1\n"] * 4, "all names of a moment agree")
    uses = ["inspect get %s --at=list" % key, "log --since=list", "activity --since=list", "branch diff main@list main",
            "branch fork listed --at=list", "mark --remove=list"]
    TAP.equal([(done.returncode, done.stderr) for done in (t4("t4 " + use) for use in uses)], [(0, "")] * len(uses),
              "every command takes a label")
    TAP.equal([json.loads(line)["text"] for line in t4("t4 mark --list --json").stdout.splitlines()],
              ["deploy 4.1", "14:03"], "t4 mark lists and removes marks")


def certificates(folder):
    shell("t4 cert --client=deployer --dir=" + folder)
    secure = "https://127.0.0.1:%d" % t4test.free_port()
    with t4test.T4(["--client-tls-%s=%s/%s" % (flag, folder, name) for flag, name in (
            ("cert", "server.pem"), ("key", "server.key"), ("ca", "ca.pem"))]) as server:
        server.options.append("--listen=http://%s,%s" % (server.address, secure))
        server.start()
        done = shell("t4 put a 1 && t4 del --prefix a && t4 log --limit=1", T4_ENDPOINTS=secure, T4_CACERT=folder + "/ca.pem",
                     T4_CERT=folder + "/deployer.pem", T4_KEY=folder + "/deployer.key")
        TAP.ok(" deployer " in done.stdout, "without users, t4 log shows the name in the certificate", done)
        TAP.equal(paste_undo(done).returncode, 0, "a printed command has the certificates")


def triggers_of_users(root, ann):
    if not os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so")):
        return
    root.call("Script/Load", authtest.request("Script/Load", sources=[TRAIL]))
    then = write(ann, {b"a/in/1": b""})
    write(ann, {b"a/in/1": None})
    span = {"revision": then, "key": b"a/", "range_end": b"a0"}
    dry = call(ann, "Restore", dry_run=True, **span)
    TAP.ok([w.key for w in dry.warnings] == [b"", b"a/last"] and "triggers decide" in dry.warnings[1].text,
           "a user's dry run says which keys triggers decide", dry)
    TAP.equal([d.key for d in call(ann, "Restore", revision=then, keys=[b"a/in/1"]).changes], [b"a/in/1", b"a/last"],
              "a user's report has only those of their writes that the user may read")
    root.call("Script/Remove", authtest.request("Script/Remove", name="trail"))


def users(main):
    authtest.add_user(main.client, "ann", (2, b"a/", b"a0"))
    root = authtest.enable(main)
    ann = authtest.log_in(main, "ann")
    own, mixed = write(ann, {b"a/own": b"1"}), write(root, {b"a/x": b"1", b"secret": b"1"})
    denied = [refusal(ann, "Undo", revision=mixed, dry_run=dry) for dry in (True, False)]
    denied.append(refusal(ann, "Undo", revision=mixed, deleted_only=True))
    TAP.ok(all(d.startswith("PERMISSION_DENIED") and "secret" not in d for d in denied),
           "a user cannot undo or preview a change to other keys", denied)
    call(ann, "Undo", revision=own)
    call(ann, "Undo", revision=mixed, key=b"a/", range_end=b"a0")
    TAP.equal((under(root, b"a/"), values(root)[b"secret"]), ({}, b"1"), "but can undo changes to their own")
    triggers_of_users(root, ann)
    restore = call(root, "Restore", revision=own).revision
    TAP.ok(refusal(ann, "Undo", revision=restore).startswith("PERMISSION_DENIED"),
           "an undo gives a user no restore of the whole database")
    out = typing_at(main)("t4 del --prefix a/ --user=root:" + authtest.password_of("root")).stderr
    TAP.ok(re.search(r"--undo=\d+ .*--user=root ", out), "a printed command has no password", out)
    call(root, "Mark", text="safe")
    call(ann, "Mark", text="safe")
    call(ann, "Mark", text="yesterday")
    call(ann, "Mark", text="5m")
    out = typing_at(main)("t4 undo --since=5m --dry-run --user=root:" + authtest.password_of("root")).stderr
    TAP.ok("another user" in out, "another user's mark does not pass for a time", out)
    TAP.ok("different users" in refusal(root, "Restore", mark="mark:safe") and
           "another user" in refusal(root, "Restore", mark="yesterday") and
           not refusal(root, "Restore", mark="mark:yesterday", dry_run=True), "another user's mark redirects no restore")
    TAP.equal([call(ann, "Unmark", text="safe").count, refusal(ann, "Unmark", text="safe").split(":")[0],
               call(root, "Unmark", text="14:03").count], [1, "PERMISSION_DENIED", 1],
              "users remove their own marks, and root anybody's")


def run():
    with Family() as family:
        main = family.start("main")
        rest = Rest(main)
        undo(main.client)
        leases(main.client, rest)
        whole(main.client, rest)
        moments(main.client, rest)
        t4 = typing_at(main)
        triggers(main.client, t4)
        with_only_help(main.client, t4)
        printed_undos(main, t4)
        on_branches(family, main, t4)
        slips(main.client, t4)
        users(main)
        TAP.equal((main.stop(), family.run("verify", "--deep")[0]), (0, 0), "the store is intact")
    with tempfile.TemporaryDirectory() as folder:
        certificates(folder)
    TAP.done()


run()
