#!/usr/bin/env python3
"""880_revisions.t - who changed what, activity, marks, undo, and merges with choices.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import random
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import storetest
import t4test
from branchtest import Family, ask, must
from pasttest import call, refusal, sides, values, write

TAP = t4test.Tap()
HAS_LUA = os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so"))
A = {"key": b"a/", "range_end": b"a0"}
TRIGGER = b"""#!t4 lua name=rules
trigger{name = "note", after = "put", prefix = "a/", call = function(ev)
  kv.put("secret/roles", table.concat(caller.roles, ","))
end}
return {}
"""


def revisions(client, **fields):
    """[(revision, count, deleted, first keys)] of all pages."""
    found = []
    while True:
        r = call(client, "Revisions", **fields)
        found += [(t.revision, t.count, t.deleted, list(t.keys)) for t in r.transactions]
        if not r.more:
            return found
        fields.update(revision=r.at.revision, after_revision=r.before.revision)


def lines(result):
    return [json.loads(line) for line in must(result).splitlines()]


def marks(client, **fields):
    return [(p.text, p.last.revision) for p in call(client, "Window", **fields).periods if p.kind == p.MARK]


def fill(client):
    """Writes across checkpoints, a compaction and a restore.  Returns the log of a/."""
    rng, log = random.Random(1), []
    for step in range(40):
        present = values(client)
        keys = rng.sample([b"%s/%d" % (p, i) for p in (b"a", b"b") for i in range(6)], rng.randint(1, 8))
        changes = {k: None if k in present and rng.random() < 0.3 else b"%d" % step for k in keys}
        revision = write(client, changes)
        if ours := [k for k in keys if k.startswith(b"a/")]:
            ours.sort(key=lambda k, changes=changes: changes[k] is not None)  # deletions come first
            log.append((revision, len(ours), sum(changes[k] is None for k in ours), ours[:3]))
        if step % 12 == 5:
            assert call(client, "Checkpoint").at.revision == revision
        if step in (2, 15):
            call(client, "Mark", text="step %d" % step)
        if step == 10:
            client.compact(revision)
        if step == 20:
            log.append((call(client, "Restore", revision=8).revision, 0, 0, []))
    return log


def listing(family, main, log):
    c = main.client
    for limit in (1, 7, 0):
        TAP.equal([revisions(c, limit=limit, **A), revisions(c, limit=limit, oldest_first=True, **A)],
                  [log[::-1], log], "with the limit %d, pages list each revision once, in both orders" % limit)
    TAP.equal(revisions(c, max_bytes=1, **A), log[::-1], "a limit on bytes loses nothing")
    TAP.equal(revisions(c, after_revision=log[3][0], revision=log[25][0], **A), log[25:3:-1],
              "the lower bound is excluded, and the upper one is included")
    TAP.equal(revisions(c, revisions=[log[2][0], log[30][0], -1, 10**9], **A), [log[30], log[2]],
              "single revisions can be looked up")
    TAP.equal([row["revision"] for row in lines(family.run("log", "--prefix=a/", "--limit=0", "--json"))],
              [row[0] for row in log[::-1]], "t4 log reads the same from the store alone")

    every = call(c, "Revisions", **A).transactions
    start, step = every[-1].time_ms - 1, (every[0].time_ms - every[-1].time_ms) // 9 + 1
    TAP.equal(list(call(c, "Activity", after_time_ms=start, time_ms=start + 7 * step, buckets=7, **A).buckets),
              [sum(t.count for t in every if i * step < t.time_ms - start <= (i + 1) * step) for i in range(7)],
              "activity counts each change in its interval")
    TAP.equal(marks(c), [("step 2", 4), ("step 15", 17)], "marks survive a restore to an earlier moment")
    call(c, "Fork", branch="early", revision=10)
    TAP.equal(marks(c, branch="early"), [("step 2", 4)], "a branch has the marks up to its fork")
    bad = [("Mark", {"text": text}) for text in ("", "x" * 257, "\x1b[2J", "\x9b")] + [
        ("Activity", {"after_time_ms": 1, "time_ms": end, "buckets": n})
        for end, n in ((1, 1), (2, 0), (2, 10001), (2**63 - 1, 9))] + [
        ("Restore", {"revision": 2, **more})
        for more in ({"keys": [b""]}, {"keys": [b"k"] * 10001}, {"if_revision": 3}, {"keys": [b"k"], **A})]
    TAP.equal({refusal(c, method, **fields).split(":")[0] for method, fields in bad}, {"INVALID_ARGUMENT"},
              "invalid requests are refused")


def undo(main):
    c, keys = main.client, [b"u/%03d" % i for i in range(300)]
    good = write(c, dict.fromkeys(keys, b"good"))
    bad = write(c, {**dict.fromkeys(keys, b"bad"), b"u/000": None, b"u/new": b"x", b"u/other": b"x"})
    r = call(c, "Restore", revision=good, if_revision=bad, keys=[b"u/new", *keys, b"u/001"])
    TAP.equal((r.revision, r.created, r.updated, r.deleted, values(c, b"u/", b"u0")),
              (bad + 1, 1, 299, 1, {**dict.fromkeys(keys, b"good"), b"u/other": b"x"}),
              "only the named keys go back, in one transaction beyond --max-txn-ops")
    write(c, {b"u/001": b"later", b"u/002": None})
    c.compact(write(c, {b"x": b""}))
    for how in ({"keys": keys}, {"key": b"u/", "range_end": b"u0"}):
        again = call(c, "Restore", revision=bad, if_revision=r.revision, **how)
        TAP.equal((again.revision, sides(again.conflicts)),
                  (0, [(b"u/001", b"later", b"bad"), (b"u/002", None, b"bad")]),
                  "a later put or a compacted deletion prevents the whole undo (%s)" % min(how))
    words = ("restore", "--in-place", "--to-revision=%d" % bad, "--if-revision=%d" % r.revision)
    TAP.equal([ask(main, *words, "--only=u/001")[0], ask(main, *words, "--only=u/003")[0],
               list(values(c, b"u/001", b"u/005").values())], [1, 0, [b"later", b"bad", b"good"]],
              "t4 restore --only does the same")


def choices(family, main):
    c, keys = main.client, (b"m/1", b"m/2")
    call(c, "Fork", branch="work")
    write(family.start("work").client, dict.fromkeys(keys, b"work"))
    write(c, dict.fromkeys(keys, b"main"))
    r = call(c, "Merge", branch="work", theirs=[b"m/1"])
    TAP.equal((r.revision, r.conflicting, r.unresolved), (0, 2, 1), "one undecided conflict prevents a merge")
    TAP.ok("both sides" in refusal(c, "Merge", branch="work", theirs=keys, ours=keys), "a key has one choice")
    for flags in (["--ours=/m/1"], ["--ours=/m/1", "--dry-run"], ["--ours=m/1", "--prefix=m/2"]):
        status, said = ask(main, "branch", "merge", "work", "--into=main", "--strategy=theirs", *flags)
        TAP.ok(status != 0 and "has no such key" in said and set(values(c, b"m/", b"m0").values()) == {b"main"},
               "a choice that matches no key is refused: " + " ".join(flags), said)
    write(c, {b"m/1": b"unseen", b"m/own": b"main"})
    words = ("branch", "merge", "work", "--into=main", "--if-revision=%d" % r.target_revision)
    TAP.equal(ask(main, *words, "--theirs=m/1", "--ours=m/2")[0], 1, "a choice does not replace an unseen value")
    must(ask(main, *words, "--ours=m/1", "--theirs=m/2", "--ours=m/own"))
    write(c, {b"m/own": None})
    TAP.equal(values(c, b"m/", b"m0"), {b"m/1": b"unseen", b"m/2": b"work"}, "each key gets its chosen side")


def failover(main):
    def hold(key, value, seconds):
        lease = main.client.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=seconds)).ID
        main.client.put(key, value, lease=lease)
        return lease

    def shown(key, **more):
        return [deleted for _, _, deleted, _ in revisions(main.client, key=key, after_revision=start, skip_routine=True, oldest_first=True, **more)]

    start = main.client.range(b"ha/").header.revision
    main.client.put(b"ha/leader", b"pg1", lease=hold(b"ha/leader", b"pg1", 2))
    for _ in range(15):
        main.client.call("Lease/LeaseRevoke", authtest.request("Lease/LeaseRevoke", ID=hold(b"ha/lock", b"", 600)))
    assert storetest.until(lambda: not main.client.range(b"ha/leader").kvs)
    hold(b"ha/leader", b"pg2", 600)
    TAP.equal(shown(b"ha/leader"), [0, 1, 0], "a failover is not routine, but the leader's heartbeat is")
    TAP.equal(shown(b"ha/lock").count(0), 10, "taking a lock becomes routine")
    for _ in range(15):
        lease = main.client.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=600)).ID
        main.client.put(b"ha/mutex/%x" % lease, lease=lease)
    TAP.equal(len(shown(b"ha/mutex/", range_end=b"ha/mutex0")), 10, "also with a new session each time")
    start = main.client.range(b"ha/").header.revision
    main.client.put(b"ha/leader", b"pg3", lease=hold(b"ha/leader", b"pg3", 600))
    TAP.equal(shown(b"ha/leader"), [0], "taking over a live key is not routine")


def users(main):
    root = authtest.enable(main)
    authtest.add_user(root, "ann", (authtest.READWRITE, b"a/", b"a0"))
    ann = authtest.log_in(main, "ann")
    first = write(root, {b"secret/x": b"", b"a/x": b"1"})
    root.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", ID=7, TTL=9999))
    root.put(b"a/leased", b"", lease=7)
    write(ann, {b"a/x": b"2", b"a/leased": None})
    r = call(ann, "Revisions", after_revision=first - 1, skip_routine=True, **A)
    TAP.equal([(t.user, t.via, t.count, t.keys[0]) for t in r.transactions],
              [(b"ann", "api", 2, b"a/leased"), (b"root", "api", 1, b"a/leased"), (b"root", "api", 1, b"a/x")],
              "a user sees the authors, but nothing about other keys")
    TAP.equal(len(revisions(ann, user=b"ann", **A)), 1, "revisions can be selected by user")
    if HAS_LUA:
        root.call("Script/Load", authtest.request("Script/Load", sources=[TRIGGER]))
    r = call(ann, "Restore", revision=first + 1, dry_run=True, **A)
    TAP.equal((sides(r.changes), r.skipped), ([(b"a/x", b"2", b"1")], 1),
              "a user's restore joins no lease, and its dry run hides what triggers write")
    call(ann, "Restore", revision=first, keys=[b"a/x"])
    TAP.equal(values(root).get(b"secret/roles"), b"ann" if HAS_LUA else None, "triggers see the user's roles")

    def beats(client, n):
        start = root.range(b"a/").header.revision
        for i in range(n):
            client.put(b"a/ha/status", b"%d" % i)
        return len(revisions(root, after_revision=start, skip_routine=True, **A))

    beats(root, 12)
    ann.put(b"a/ha/leader", lease=ann.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=600)).ID)
    TAP.equal([beats(ann, 12), beats(root, 5)], [1, 5], "a new leader continues the heartbeats of the old one, but another user does not")


def run():
    with Family() as family:
        main = family.start("main")
        log = fill(main.client)
        listing(family, main, log)
        TAP.equal(main.stop(), 0, "the server stops cleanly")
        must(family.run("mark", "offline"))
        main = family.start("main", "--script-exclusive-timeout=1h")
        TAP.equal((revisions(main.client, **A), len(marks(main.client))), (log[::-1], 3),
                  "a server on a new disk has the same revisions and marks")
        undo(main)
        choices(family, main)
        failover(main)
        users(main)
        TAP.equal((main.stop(), family.run("verify", "--deep")[0]), (0, 0), "the store is intact")
    TAP.done()


run()
