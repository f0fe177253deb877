#!/usr/bin/env python3
"""745_merge.t - t4 branch diff and t4 branch merge, through a server and on the store.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import itertools
import json
import os
import pathlib
import random
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from branchtest import Family, ask, must, start
from outsidetest import Prefixes
from pasttest import call, refusal, sides, values, wait_for_checkpoint, write
from resttest import Rest

TAP = t4test.Tap()
# Every combination of (base, ours, theirs); None is a missing key.
CASES = list(itertools.product((None, b""), (None, b"", b"x"), (None, b"", b"x", b"y")))
CONFLICTS = [case for case in CASES if len(set(case)) == 3]
PREFIXES = (b"ours/", b"theirs/", b"idle/")
HAS_LUA = os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so"))
PATIENT = "--script-exclusive-timeout=1h"
TRIGGERS = b"""#!t4 lua name=rules
trigger{name = "check", before = "put", prefix = "t/", call = function(ev)
  if ev.new.value == "bad" then fail("bad value") end
  ev.new.value = ev.new.value:upper()
end}
trigger{name = "note", after = "put", prefix = "t/", call = function(ev) kv.put("last", ev.key) end}
return {}
"""
QUOTA = b"""#!t4 lua name=space
require("quota").enforce {name = "q", prefix = "q/in/", usage = "q/used/", per_child = true, max_keys = 4}
"""
SHARED = b"""#!t4 lua name=shared
require("quota").enforce {name = "b", prefix = "b/full/in/", usage = "b/used", max_keys = 3}
trigger{name = "open", after = "put", prefix = "b/", call = function(ev)
  local account = ev.key:match("^(b/%a+/)in/")
  if account and not kv.get(account .. "sum") then kv.put(account .. "sum", "0") end
end}
trigger{name = "items", after = "put", prefix = "o/item/", call = function()
  local address, items = kv.value("o/order"):match("(%a+) (%d+)")
  kv.put("o/order", address .. " " .. items + 1)
end}
trigger{name = "newest", after = "put", prefix = "o/item/", call = function(ev) kv.put("o/newest", ev.key) end}
"""
EXPIRY = b"""#!t4 lua name=expiry
trigger{name = "gone", after = "expire", prefix = "e/node/", call = function(ev)
  kv.delete("e/route/" .. ev.key:sub(8))
  kv.put("e/down/" .. ev.key:sub(8), "1")
end}
trigger{name = "keep", before = "expire", prefix = "e/lock", call = function() fail("it stays") end}
trigger{name = "mark", after = "expire", prefix = "e/job", call = function(ev) kv.put(ev.key, "lost") end}
"""
PARENTS = b"""#!t4 lua name=parents
trigger{name = "stamp", before = "put", prefix = "d/", call = function(ev) ev.new.value = ev.new.value .. "+" end}
trigger{name = "refer", after = "put", prefix = "d/", call = function(ev)
  local parent = ev.key:match("^(.*)/child$")
  if parent and not kv.exists(parent) then fail("no parent") end
  if parent then kv.put(parent == "d/counted" and parent or "last-child", kv.value(parent) .. "1") end
end}
"""
LIBRARY = b"""#!t4 lua name=library
require("unique").enforce {name = "mail", prefix = "l/user/", index = "l/mail/", field = "mail"}
require("index").maintain {name = "team", prefix = "l/user/", index = "l/team/", field = "team"}
require("cascade").delete {name = "files", prefix = "l/user/", children = {"l/file/{id}/"}}
require("quota").enforce {name = "disk", prefix = "l/file/", usage = "l/used/", per_child = true, max_keys = 9}
require("appendonly").enforce {name = "news", prefix = "l/news/"}
"""


def key_of(prefix, case):
    return b"%s%02d" % (prefix, CASES.index(case))


def side(which):
    return {key_of(prefix, case): case[which] for prefix in PREFIXES for case in CASES}


def merged(prefix, winner):
    result = {key_of(prefix, case): case[winner if case in CONFLICTS else 2 if case[0] == case[1] else 1]
              for case in CASES}
    return {key: value for key, value in result.items() if value is not None}


def below(client, prefix):
    return values(client, prefix, prefix + b"\xff")


def revision(server):
    return server.client.range(b"a").header.revision


def lines(out):
    return [json.loads(line) for line in out.splitlines() if line.startswith("{")]


def three_way(family, main):
    words = "branch", "diff", "main", "a", "--prefix=ours/", "--json"
    out = must(ask(main, *words))
    TAP.equal([row["key"].encode() for row in lines(out)[:-1]],
              [key_of(b"ours/", case) for case in CASES if case[1] != case[2]], "diff lists what differs")
    TAP.equal([lines(must(result))[:-1] for result in (
        family.run(*words), ask(main, *words, "--max-recv-bytes=1000"))], [lines(out)[:-1]] * 2,
        "the same from the store, and in pages")
    before = revision(main)
    words = "branch", "merge", "a", "--into=main", "--json"
    status, out = ask(main, *words, "--prefix=ours/")
    TAP.equal([tuple(row[name].encode() if name in row else None for name in ("base", "ours", "theirs"))
               for row in lines(out)[:-1]], CONFLICTS, "a merge shows each conflict with three values")
    TAP.equal((status, revision(main)), (1, before), "and writes nothing")
    for number, strategy in ((1, "ours"), (2, "theirs")):
        prefix = strategy.encode() + b"/"
        these = *words, "--prefix=%s/" % strategy, "--strategy=" + strategy
        dry = [must(ask(main, *these, "--dry-run")), must(family.run(*these, "--dry-run"))]
        real = lines(must(ask(main, *these)))
        TAP.equal((below(main.client, prefix), real[-1]["revision"]), (merged(prefix, number), before + number),
                  "--strategy=%s merges in one revision" % strategy)
        TAP.equal([lines(out)[:-1] for out in dry], [real[:-1]] * 2, "as both dry runs said")
    TAP.equal(lines(must(ask(main, *words, "--prefix=theirs/")))[-1]["revision"], 0,
              "a repetition writes nothing")
    status, out = family.run(*words, "--strategy=ours")
    TAP.ok(status == 1 and "--endpoints" in out and revision(main) == before + 2,
           "a merge on the store leaves a running server alone", out)


def relatives(family, main, a):
    for method, fields in (("Merge", {"into": "main"}), ("Read", {"branch": "main"}),
                           ("Merge", {"branch": "main"}),
                           ("Merge", {"branch": "main", "source_proof": bytes(16)})):
        TAP.ok(refusal(a.client, method, **fields).startswith("PERMISSION_DENIED"),
               "a branch's server refuses %s %.40s" % (method, fields))
    span = {"key": b"r/", "range_end": b"r0"}
    a.client.lease_grant(10000, 5)
    a.client.put(b"r/lock", lease=5)
    a.client.put(b"r/a", b"a")
    authtest.add_user(a.client, "stranger")
    call(a.client, "Fork", branch="a/b")
    main.client.put(b"r/early", b"main")
    call(main.client, "Fork", branch="c")
    TAP.equal([b.name for b in call(main.client, "List", branch="a").branches], ["a", "a/b"],
              "List takes a branch")
    main.client.put(b"r/late", b"main")
    for source, target, keys in (("c", "a/b", [b"r/early"]), ("main", "c", [b"r/late"]),
                                 ("a/b", "main", [b"r/a"])):
        report = call(main.client, "Merge", branch=source, into=target, **span)
        there = call(main.client, "Read", branch=target, **span).kvs
        TAP.equal([kv.key for kv in there if kv.mod_revision == report.revision], keys,
                  "main's server merges %s into %s" % (source, target))
    TAP.equal((report.skipped, list(authtest.auth(main.client, "UserList").users)), (1, []),
              "leases and users stay behind")
    must(family.run("branch", "merge", "main", "--into=a", "--prefix=r/late", "--endpoints=" + a.address))
    TAP.equal(below(a.client, b"r/late"), {b"r/late": b"main"},
              "access to the store allows a merge from the parent into a running branch")
    TAP.equal(os.listdir(os.path.join(main.data_dir, "tmp")), [], "temporary nodes leave no files")


def shared_files(family, main, a, big):
    changed = sorted(big)[100::1500]
    write(a.client, dict.fromkeys(changed, b"changed"))
    span = {"before_branch": "main", "branch": "a", "key": b"big/", "range_end": b"big0"}
    wanted = [(key, big[key], b"changed") for key in changed]
    report = call(main.client, "Diff", **span)
    TAP.equal(sides(report.changes), wanted, "a diff finds a few keys among many")
    TAP.ok(report.bytes_read < 1 << 20, "and reads a small part of 8 MB", report.bytes_read)
    family.store.control("fail get sst/ 3 before")
    TAP.equal(sides(call(main.client, "Diff", **span).changes), wanted, "also if requests fail")
    family.store.control()
    got, key = {}, b"big/"
    while key:
        page = call(main.client, "Read", key=key, range_end=b"big0")
        got.update((kv.key, kv.value) for kv in page.kvs)
        key = page.more and page.kvs[-1].key + b"\0"
    TAP.ok(got == big, "a read returns all of it, in pages")


def before_the_log(main, a):
    """A branch has no log before its fork, like any database before its window."""
    report = call(a.client, "Diff", before_revision=2, revision=4, count_only=True, count_writes=True)
    TAP.equal((call(a.client, "Read", revision=2, count_only=True).count, report.created), (100, 200),
              "uncompacted revisions are readable without their log")
    main.client.compact(revision(main))
    call(main.client, "Fork", branch="late")
    got = refusal(main.client, "Read", branch="late", revision=2)
    TAP.ok(got.startswith("OUT_OF_RANGE") and "begins at revision" in got, "compacted ones are refused", got)
    TAP.equal([d.revision for d in call(main.client, "History", branch="late", key=b"big/0100").changes],
              [3], "a history ends where the window begins")


def triggers(main, a):
    main.client.put(b"last", b"none")
    main.client.call("Script/Load", authtest.request("Script/Load", sources=[TRIGGERS]))
    write(a.client, {b"t/1": b"good", b"t/2": b"bad"})
    for dry_run in (True, False):
        got = refusal(main.client, "Merge", branch="a", key=b"t/", range_end=b"t0", dry_run=dry_run)
        TAP.ok("bad value" in got and not below(main.client, b"t/"), "a trigger refuses the whole merge", got)
    TAP.equal(sides(call(main.client, "Merge", branch="a", key=b"t/1", dry_run=True).changes),
              [(b"last", b"none", b"t/1"), (b"t/1", None, b"GOOD")], "a dry run shows what triggers do")
    report = call(main.client, "Merge", branch="a", key=b"t/1")
    then = report.revision
    TAP.equal(below(main.client, b"t/"), {b"t/1": b"GOOD"}, "the merge runs them")
    TAP.equal(sides(report.changes), [(b"last", b"none", b"t/1"), (b"t/1", None, b"GOOD")],
              "and reports what was stored, also by a trigger that only the target has")
    write(main.client, {b"t/1": None, b"last": None})
    call(main.client, "Restore", revision=then, key=b"t/", range_end=b"t0")
    TAP.equal(below(main.client, b"last"), {b"last": b"t/1"}, "so does a restore of a prefix")


def counters(main, a):
    def keys(child, *names, value=b""):
        return {b"q/in/%s/%d" % (child, name): value for name in names}

    def miscounted():
        real = collections.Counter(key.split(b"/")[2] for key in below(main.client, b"q/in/"))
        counted = {key.split(b"/")[2]: json.loads(value)["keys"] for key, value in below(main.client, b"q/used/").items()}
        return real.items() ^ counted.items()

    def merge(**fields):
        return call(main.client, "Merge", branch="a", **span, **fields)

    span = {"key": b"q/", "range_end": b"q0"}
    sources = [pathlib.Path(t4test.SRC_DIR, "lua", name).read_bytes() for name in ("t4lib.lua", "quota.lua")] + [QUOTA]
    for server in (main, a):
        server.client.call("Script/Load", authtest.request("Script/Load", sources=sources))
    write(a.client, keys(b"ann", 1, 2) | keys(b"full", 1, 2, 3, 4) | keys(b"both", 1))
    write(main.client, keys(b"both", 2, 3))
    planned, report = merge(dry_run=True), merge()
    TAP.equal((report.conflicting, len(below(main.client, b"q/in/")), miscounted()), (0, 9, set()),
              "a merge counts each key once, up to the limit, and a counter is no conflict")
    TAP.equal(sides(report.changes), sides(planned.changes), "the dry run has shown the same")
    TAP.equal([(key, after) for key, _, after in sides(report.changes) if key.startswith(b"q/used/")],
              sorted(below(main.client, b"q/used/").items()), "and the report has the stored counters")
    full = report.revision
    write(a.client, keys(b"full", 1, 2, value=None))
    TAP.equal((merge().deleted, miscounted()), (2, set()), "so are deletions")
    lease = a.client.lease_grant(3600).ID
    a.client.put(b"q/in/leased/1", b"", lease=lease)
    TAP.equal((merge().skipped, miscounted()), (1, set()), "a skipped key is not counted")
    write(a.client, keys(b"both", 4, 5))
    got = refusal(main.client, "Merge", branch="a", **span)
    TAP.ok("would exceed its quota" in got and not miscounted(), "the quota still refuses a merge", got)
    write(a.client, keys(b"both", 4, 5, value=None))

    write(main.client, keys(b"ann", 1, value=None) | keys(b"both", 2, value=None) | keys(b"later", 1))
    call(main.client, "Restore", revision=full, **span)
    TAP.equal((len(below(main.client, b"q/in/")), miscounted()), (9, set()), "a restore of a prefix counts each key once")
    for first in range(0, 400, 25):
        write(a.client, {key: b"" for child in range(first, first + 25) for key in keys(b"many%d" % child, 1, 2, 3)})
    TAP.equal((merge().created, miscounted()), (1600, set()), "so does a merge with more keys than a dry run has steps")


def shared_keys(main, a):
    """Clients and triggers write the same keys."""
    def account(report):
        got = below(main.client, b"b/")
        return got[b"b/full/sum"], json.loads(got[b"b/used"])["keys"], [w.key for w in report.warnings]

    def merge(**fields):
        report = call(main.client, "Merge", branch="a", key=b"o/", range_end=b"o0", **fields)
        return ([d.key for d in report.conflicts], b"o/order" in [w.key for w in report.warnings],
                below(main.client, b"o/order")[b"o/order"])

    for server in (main, a):
        server.client.call("Script/Load", authtest.request("Script/Load", sources=[SHARED]))
    main.client.lease_grant(3600, 77)
    main.client.put(b"b/lease/in/session", b"", lease=77)
    kept = {b"b/lease/sum": b"100", b"b/lease/other": b""}
    then = write(main.client, kept)
    main.client.lease_revoke(77)
    write(main.client, dict.fromkeys(kept))
    report = call(main.client, "Restore", revision=then, key=b"b/", range_end=b"b0")
    TAP.equal((report.skipped, below(main.client, b"b/")), (1, kept),
              "a restore brings back a key that a skipped key's trigger would only create")

    full = {b"b/full/in/1": b"", b"b/full/in/2": b""}
    write(a.client, full)
    a.client.put(b"b/full/sum", b"100")
    report = call(main.client, "Merge", branch="a", key=b"b/", range_end=b"b0")
    TAP.equal(account(report), (b"100", 2, []), "so does a merge whose counter would exceed a quota if it counted twice")
    write(main.client, dict.fromkeys([*full, b"b/full/sum"]))
    main.client.put(b"b/used", b'{"bytes":5,"keys":0}')
    report = call(main.client, "Restore", revision=report.revision, key=b"b/", range_end=b"b0")
    TAP.equal(account(report), (b"100", 2, [b"b/used"]), "also if the counter misses its value, which gets a warning")

    a.client.put(b"o/order", b"old 0")
    merge()
    a.client.put(b"o/item/2", b"")
    a.client.put(b"o/item/1", b"")
    TAP.equal(merge(), ([], False, b"old 2"), "keys that only triggers have changed are no conflict, in any order")
    a.client.put(b"o/item/3", b"")
    then = a.client.put(b"o/order", b"new 3").header.revision
    TAP.equal([merge(dry_run=True), merge(), merge()], [([b"o/order"], True, b"old 2")] * 3,
              "a client's change to a key that a trigger edits is a conflict")
    TAP.equal(merge(theirs=[b"o/order"]), ([b"o/order"], True, b"new 4"), "the trigger runs on top of the chosen side")
    a.client.put(b"o/item/4", b"")
    a.client.put(b"o/order", b"newer 4")
    TAP.equal(merge(), ([], True, b"new 5"), "if both sides have changed it, the merge names it in a warning")
    write(a.client, {b"o/item/3": None})
    report = call(a.client, "Restore", revision=then, key=b"o/", range_end=b"o0")
    TAP.equal([w.key for w in report.warnings], [b"o/order"], "a restore does too")


def doubts(main, a):
    """No probe can write a child without its parent, to see whether that writes the parent."""
    main.client.call("Script/Load", authtest.request("Script/Load", sources=[PARENTS]))
    write(a.client, dict.fromkeys([b"d/plain", b"d/plain/child", b"d/counted", b"d/counted/child"], b""))
    report = call(main.client, "Merge", branch="a", key=b"d/p", range_end=b"d/q")
    TAP.equal((len(below(main.client, b"d/")), list(report.warnings)), (2, []), "stamps and references alone leave no doubt")
    words = "branch", "merge", "a", "--into=main", "--prefix=d/c"
    status, out = ask(main, *words)
    TAP.ok(status == 1 and "--accept=trigger-writes" in out and not below(main.client, b"d/c"),
           "a merge stops if a counter may count twice", out)
    ask(main, *words, "--accept=trigger-writes")
    TAP.equal(len(below(main.client, b"d/c")), 2, "unless that is accepted")
    then = write(main.client, dict.fromkeys(below(main.client, b"d/c"))) - 1
    got = refusal(main.client, "Restore", revision=then, key=b"d/c", range_end=b"d/d")
    TAP.ok("accept trigger-writes" in got and not below(main.client, b"d/c"), "so does a restore", got)


def library(main, a):
    """All rules of the library at once."""
    def user(mail, team):
        return json.dumps({"mail": mail, "team": team}).encode()

    def derived():
        got = below(main.client, b"l/")
        return {key: json.loads(value)["keys"] if key.startswith(b"l/used/") else value
                for key, value in got.items() if key.startswith((b"l/mail/", b"l/team/", b"l/used/"))}

    def right():
        want = collections.Counter(b"l/used/%s/" % key.split(b"/")[2] for key in below(main.client, b"l/file/"))
        for key, value in below(main.client, b"l/user/").items():
            fields = json.loads(value)
            want[b"l/mail/" + fields["mail"].encode()] = want[b"l/team/%s/%s" % (fields["team"].encode(), key[7:])] = key
        return dict(want)

    def check(name, method, **fields):
        before, dry = values(main.client, b"l/", b"l0"), call(main.client, method, dry_run=True, **fields)
        real, after = call(main.client, method, **fields), values(main.client, b"l/", b"l0")
        stored = [(key, before.get(key), after.get(key)) for key in sorted({*before, *after})
                  if before.get(key) != after.get(key)]
        TAP.equal((derived(), sides(dry.changes), sides(real.changes), real.count, real.unresolved, bool(stored)),
                  (right(), stored, stored, len(stored), 0, True), name)
        return real.revision

    def load(server):
        server.client.call("Script/Load", authtest.request("Script/Load", sources=sources))

    span = {"key": b"l/", "range_end": b"l0"}
    sources = [pathlib.Path(t4test.SRC_DIR, "lua", name + ".lua").read_bytes()
               for name in ("t4lib", "unique", "index", "cascade", "quota", "appendonly")] + [LIBRARY]
    load(a)
    write(a.client, {b"l/user/ann": user("a", "red"), b"l/file/ann/1": b"", b"l/news/1": b""})
    check("if only the source has triggers, a merge takes their keys", "Merge", branch="a", **span)
    load(main)
    write(a.client, {b"l/user/bob": user("b", "red"), b"l/file/bob/1": b"", b"l/file/ann/2": b"", b"l/news/2": b""})
    write(main.client, {b"l/user/cy": user("c", "red"), b"l/file/ann/3": b""})
    both = check("a merge keeps indexes and counters right, and both reports list what is stored", "Merge", branch="a", **span)
    write(a.client, {b"l/file/ann/1": None, b"l/file/ann/2": None})
    check("the source's deleted counter does not win a conflict", "Merge", branch="a", strategy="THEIRS", **span)
    write(main.client, {b"l/file/bob/2": b""})
    write(a.client, {b"l/user/bob": None})
    gone = check("a report lists what a cascade deletes in the target", "Merge", branch="a", **span)
    check("an undo follows the same rule", "Undo", revision=gone)
    check("so does a restore of a prefix", "Restore", revision=both, **span)
    write(main.client, {b"l/user/ann": user("z", "blue")})
    check("and one of named keys", "Restore", revision=both, keys=[b"l/user/ann", b"l/mail/a"])

    before = below(main.client, b"l/file/ann/")
    write(main.client, dict.fromkeys(before))
    answer = Rest(main).post("/keys:restore", {"to_rev": both, "prefix": "l/file/"})
    TAP.ok("l/used/ann/" in json.dumps(answer) and derived() == right(), "REST lists the counter too", answer)

    write(a.client, {b"l/user/dan": user("d", "red")})
    write(main.client, {b"l/user/dee": user("d", "red")})
    got = refusal(main.client, "Merge", branch="a", strategy="THEIRS", **span)
    TAP.ok("another key has the mail" in got and derived() == right(), "no strategy gets a duplicate past a unique index", got)
    gone = write(main.client, {b"l/user/cy": None})
    write(main.client, {b"l/user/cyd": user("c", "red")})
    got = refusal(main.client, "Undo", revision=gone, strategy="THEIRS")
    TAP.ok("another key has the mail" in got and derived() == right(), "nor does an undo that overwrites", got)

    main.client.call("Script/Remove", authtest.request("Script/Remove", name="library"))
    early = write(main.client, {b"l/file/eve/1": b""})
    load(main)
    write(main.client, {b"l/used/eve/": b'{"bytes":12,"keys":1}'})
    write(main.client, {b"l/file/eve/2": b""})
    last = check("a restore to before a trigger existed keeps its counter", "Restore", revision=early, **span)
    before = below(main.client, b"l/")
    write(main.client, {b"l/file/eve/1": None, b"l/news/3": b""})
    call(main.client, "Restore", revision=last)
    TAP.equal(below(main.client, b"l/"), before, "a restore of the whole database runs no trigger")


def expiries(main):
    """A lease ends in a branch, while its owner still holds it in main."""
    def state():
        return {kv.key: (kv.value, kv.lease) for kv in main.client.prefix(b"e/").kvs}

    def merge(prefix=b"e/", **fields):
        return call(main.client, "Merge", branch="dropped", key=prefix, range_end=prefix + b"\xff", **fields)

    def warned(report):
        return [w.key for w in report.warnings]

    main.client.call("Script/Load", authtest.request("Script/Load", sources=[EXPIRY]))
    main.client.lease_grant(3600, 88)
    for key in (b"e/node/1", b"e/node/2", b"e/lock", b"e/job", b"e/taken", b"q/in/held/0"):
        main.client.put(key, b"up", lease=88)
    write(main.client, {b"e/route/1": b"here", b"e/route/2": b"there"})
    before = state()
    must(ask(main, "branch", "fork", "dropped", "--leases=drop"))
    must(ask(main, "put", "--branch=dropped", "e/taken", "by a client"))
    TAP.equal(sides(merge(b"e/route/1", dry_run=True).changes), [],
              "a merge leaves out what a trigger wrote for the expiry of a key outside its range")
    report = merge(b"e/lock")
    TAP.equal((report.skipped, state()), (1, before), "a key whose expiry a trigger has refused keeps its lease")
    report = merge()
    TAP.equal((state(), warned(report)),
              (before | {b"e/taken": (b"by a client", 0)}, [b"e/down/1", b"e/down/2", b"e/job", b"e/route/1", b"e/route/2"]),
              "a merge brings a client's write, but nothing that triggers wrote for an expiry, and names those keys")
    for key in ("q/in/held/1", "q/in/held/2"):
        must(ask(main, "put", "--branch=dropped", key, "new"))
    TAP.equal((merge(b"q/").conflicting, json.loads(below(main.client, b"q/used/")[b"q/used/held/"])["keys"]), (0, 3),
              "a counter keeps the key that has expired, and counts the merged ones")

    must(ask(main, "branch", "unfork", "dropped", "--force"))
    must(ask(main, "branch", "fork", "dropped", "--leases=drop"))
    must(ask(main, "put", "--branch=dropped", "e/route/2", "elsewhere"))
    merge(b"e/node/")
    report = merge(dry_run=True)
    TAP.equal(([d.key for d in report.conflicts], sides(report.changes)), ([b"e/route/2"], []),
              "the same holds after a merge of the expired keys alone, and a key that a client has written too is a conflict")
    main.client.delete(b"e/node/1")
    TAP.ok(b"e/node/1" in warned(merge(dry_run=True)), "a merge warns if the target lacks the key that has expired")
    must(ask(main, "branch", "unfork", "dropped", "--force"))
    must(ask(main, "branch", "fork", "dropped", "--leases=drop"))
    main.client.delete(b"e/node/2")
    got = refusal(main.client, "Merge", branch="dropped", key=b"e/", range_end=b"e0")
    TAP.ok("accept trigger-writes" in got and b"e/down/2" not in state(), "and stops", got)
    merge(accept="trigger-writes")
    must(ask(main, "put", "--branch=dropped", "e/later", "1"))
    report = merge()
    TAP.equal((report.count, warned(report)), (1, []), "once that is accepted, the expiry does not stop later merges")
    must(ask(main, "branch", "unfork", "dropped", "--force"))

    with Prefixes() as stores:
        prod = stores.start("prod", PATIENT)
        prod.client.call("Script/Load", authtest.request("Script/Load", sources=[EXPIRY]))
        prod.client.lease_grant(3600, 88)
        for key in (b"e/node/1", b"e/lock"):
            prod.client.put(key, b"up", lease=88)
        prod.client.put(b"e/route/1", b"here")
        must(ask(prod, "branch", "fork", "ci", "--into=" + stores.url("ci")))
        job = stores.start("ci", PATIENT)
        job.client.lease_revoke(88)
        job.client.put(b"e/new", b"job")
        out = must(ask(prod, "branch", "merge", "ci", "--into=main", "--from=" + stores.url("ci"), "--json"))
        TAP.equal([row["key"] for row in lines(out) if "type" in row], ["e/new"], "an outside branch's expiry stays behind too")


def idle(family, main, a):
    a.client.put(b"t/3", b"idle")
    main.stop()
    words = "branch", "merge", "a", "--into=main", "--strategy=theirs"
    if HAS_LUA:
        TAP.ok("IDLE" in must(family.run(*words, "--prefix=t/3", "--dry-run", PATIENT)),
               "triggers also run for an idle target")
    family.store.control("fail put wal/ 2 after")
    must(family.run(*words, "--prefix=idle/"))
    family.store.control()
    TAP.equal(below(start(main).client, b"idle/"), merged(b"idle/", 2),
              "a merge into an idle database survives lost responses")


def too_large(main, a):
    for i in range(49):
        a.client.put(b"z/%d" % i, bytes(1 << 20))
    before = revision(main)
    status, out = ask(main, "branch", "merge", "a", "--into=main", "--prefix=z/")
    TAP.ok(status == 1 and "49 keys with 49.0 MiB" in out and revision(main) == before,
           "a merge that is too large is refused with its size", out)
    TAP.equal(Rest(main).post("/branches/a:merge", {"prefix": "z/"}).problem, "too-large", "REST tells it from a full disk")
    report = call(main.client, "Merge", branch="a", key=b"z/1", range_end=b"z/2", limit=2)
    TAP.equal((report.revision, report.created, len(report.changes), report.more), (before + 1, 11, 2, True),
              "the limits of a request and of a list do not limit a merge")


def run():
    chance = random.Random(1)
    big = {b"big/%04d" % i: chance.randbytes(2000) for i in range(4000)}
    with Family() as family:
        main = family.start("main", PATIENT)
        last = write(main.client, {**big, **side(0)})
        main.stop()  # one checkpoint for everything gives the same files on any machine
        main.options.append("--checkpoint-interval=100ms")
        wait_for_checkpoint(start(main).client, last)
        call(main.client, "Fork", branch="a")
        a = family.start("a")
        write(main.client, side(1))
        write(a.client, side(2))
        three_way(family, main)
        relatives(family, main, a)
        shared_files(family, main, a, big)
        before_the_log(main, a)
        if HAS_LUA:
            triggers(main, a)
            counters(main, a)
            shared_keys(main, a)
            doubts(main, a)
            library(main, a)
            expiries(main)
        else:
            TAP.skip("the Lua plugin was not built")
        idle(family, main, a)
        too_large(main, a)
        TAP.equal([main.stop(), a.stop()], [0, 0], "both servers stop cleanly")
    TAP.done()


run()
