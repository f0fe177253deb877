#!/usr/bin/env python3
"""740_past.t - reads in the past, and restores of some keys.

A client records the state after each revision.  Reads, histories and diffs from the store must
match that record, across checkpoints, compactions and restores.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import random
import sys
from datetime import datetime, timedelta

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from branchtest import Family, ask, must, start
from etcdclient import api
from historytest import History, put
from pasttest import call, refusal, request, sides, values, wait_for_checkpoint, write
from storetest import until

TAP = t4test.Tap()
OFTEN = "--checkpoint-interval=100ms"
CHANCE = random.Random(7)


def content(kv):
    return kv and (kv.value, kv.lease)


def record(client):
    """Returns {revision: {key: KeyValue}}, and the revisions that restores made."""
    history, states, restores = History([client], 5, keys=12), {1: {}}, []

    def note():
        answer = client.range(b"\0", b"\0")
        states[answer.header.revision] = {kv.key: kv for kv in answer.kvs}

    for turn in range(8):
        for _ in range(20):
            history.step()
            note()
        history.compact(history.revision - turn % 3)
        if turn in (2, 4):
            restores.append(call(client, "Restore", revision=sorted(states)[-25]).revision)
            history.leases = []
            note()
        elif turn < 7:
            wait_for_checkpoint(client, client.put(b"turn").header.revision)
            note()
    return states, restores


def history_of(key, states, restores):
    order = sorted(states)
    pairs = [(new, states[old].get(key), states[new].get(key)) for old, new in zip(order, order[1:])]
    return [(revision, now) for revision, was, now in reversed(pairs)
            if (content(was) != content(now) if revision in restores else was != now)]


def against_the_record(client, states, restores):
    TAP.equal([revision for revision, state in states.items()
               if list(call(client, "Read", revision=revision).kvs) != list(state.values())], [],
              "each of %d revisions reads as it did then" % len(states))
    TAP.ok("compacted" in authtest.outcome(client, "KV/Range", key=b"a", revision=5),
           "etcd's Range still says compacted")
    keys = sorted({key for state in states.values() for key in state})
    TAP.equal([key for key in keys if history_of(key, states, restores) != [
        (d.revision, d.after if d.HasField("after") else None)
        for d in call(client, "History", key=key).changes]], [], "each key's history is complete")
    wrong = []
    for _ in range(40):
        a, b = CHANCE.choices(sorted(states), k=2)
        lo, hi = sorted(CHANCE.sample(keys, 2))
        pairs = [(key, states[a].get(key), states[b].get(key)) for key in keys if lo <= key < hi]
        got = call(client, "Diff", before_revision=a, revision=b, key=lo, range_end=hi)
        if sides(got.changes) != [(key, was and was.value, now and now.value)
                                  for key, was, now in pairs if content(was) != content(now)]:
            wrong.append((a, b, lo, hi))
    TAP.equal(wrong, [], "diffs between random revisions, in both directions")
    last = restores[0] - 2
    writes = {key: [r for r, _ in history_of(key, states, restores) if 3 < r <= last] for key in keys}
    TAP.equal([(d.key, d.first_revision, d.revision, d.writes) for d in
               call(client, "Diff", before_revision=3, revision=last, count_writes=True).changes],
              [(key, w[-1], w[0], len(w)) for key, w in writes.items() if w],
              "a diff counts writes that compactions have removed")


def commands(family, server, states, restores):
    old = max(sorted(states)[:40], key=lambda revision: len(states[revision]))
    whole = must(ask(server, "get", "", "--prefix", "--at=%d" % old, "-w", "json"))
    TAP.equal(len(json.loads(whole)["kvs"]), len(states[old]), "t4 get --at reads a compacted revision")
    TAP.equal(ask(server, "get", "", "--prefix", "--at=%d" % old, "-w", "json", "--max-recv-bytes=600"),
              (0, whole), "and gets the same in small pages")
    before = call(server.client, "Read", key=b"turn").at
    until(lambda: server.client.put(b"tick") and
          call(server.client, "Read", key=b"turn").at.time_ms > before.time_ms)
    server.client.put(b"turn", b"later")
    time = "--at=" + (datetime(1970, 1, 1) + timedelta(milliseconds=before.time_ms)).isoformat() + "Z"
    out = must(ask(server, "get", "turn", time))
    TAP.ok(out.startswith("t4 get: at 2") and out.endswith("\nturn\n\n"), "and a time, shown in full", out)
    TAP.equal([ask(server, "get", "a", *words)[0] for words in (
        ["--at=soon"], ["--at=0"], ["--at=3", "--rev=3"], ["--at=3", "--order=DESCEND"])], [2] * 4,
        "it refuses what it cannot do")
    words = "inspect", "history", "k/03", "--json", "--limit=0"
    for name, result in (("a server", ask(server, *words)),
                         ("a directory", family.run(*words, "--data-dir=" + server.data_dir))):
        TAP.equal([json.loads(line)["revision"] for line in must(result).splitlines() if line[0] == "{"],
                  [revision for revision, _ in history_of(b"k/03", states, restores)],
                  "t4 inspect history of %s covers the window" % name)
    out = must(ask(server, "inspect", "diff", "--prefix=turn", "--json", time.replace("--at", "--since")))
    TAP.equal(json.loads(out)["after"], "later", "t4 inspect diff takes a time")


def mistakes(client):
    for code, method, fields in (
            ("OUT_OF_RANGE", "Read", {"revision": 1 << 62}),
            ("OUT_OF_RANGE", "Read", {"time_ms": 1}),
            ("INVALID", "Read", {"revision": 2, "time_ms": 1}),
            ("INVALID", "Read", {"limit": -1}),
            ("INVALID", "Read", {"key": b"k" * 20000}),
            ("INVALID", "Read", {"branch": "../store"}),
            ("NOT_FOUND", "Read", {"branch": "absent"}),
            ("INVALID", "History", {}),
            ("INVALID", "Restore", {}),
            ("INVALID", "Restore", {"revision": 2, "range_end": b"z"}),
            ("INVALID", "Merge", {"strategy": 9}),
            ("INVALID", "Merge", {})):
        got = refusal(client, method, **fields)
        TAP.ok(got.startswith(code), "%s %.40s: %s" % (method, fields, code), got)
    method, message = request("Restore", revision=2)
    message.MergeFromString(b"\xf8\x7f\x01")  # field 2047
    TAP.ok("does not know" in str(authtest.attempt(client, method, message)), "an unknown field is refused")
    unpacked = client.channel.unary_unary("/t4.v1.Branch/Revisions", bytes, api.Report.FromString)(b"\xe8\x01\x02", timeout=60)
    TAP.equal(unpacked.transactions, call(client, "Revisions", revisions=[2]).transactions, "a list of numbers need not be packed")


def held(family, server, client, method, **fields):
    """Starts a call, and returns its future once it waits for a file."""
    seen = len(server.log())
    family.store.control("hold get sst/")
    future = client.begin(*request(method, **fields), timeout=300)
    assert until(lambda: "holding a request for sst/" in server.log()[seen:])
    return future


def restore_keys(family, server, then, wanted):
    client, span = server.client, {"key": b"p/", "range_end": b"p0"}
    now = write(client, {b"p/1": b"new", b"p/2": None, b"p/new": b"", b"q": b"new"})
    dry = call(client, "Restore", revision=then, dry_run=True, **span)
    TAP.equal((sides(dry.changes), dry.skipped, dry.header.revision),
              ([(b"p/1", b"new", b"old"), (b"p/2", None, b"old"), (b"p/leased", b"", b""),
                (b"p/new", b"", None)], 1, now),
              "a dry run lists the changes, and skips a key whose lease has ended")
    future = held(family, server, client, "Restore", revision=then, **span)
    now = write(client, {b"p/1": b"newer", b"p/3": b"late", b"p/4": None, b"p/late": b"", b"q": b"late"})
    family.store.control()
    TAP.equal((future.result().revision, values(client, b"p/", b"r")), (now + 1, {**wanted, b"q": b"late"}),
              "one revision restores the prefix, even if clients write to it meanwhile")
    TAP.equal(client.range(b"p/leased").kvs[0].lease, 2, "a key keeps a lease that still exists")
    TAP.equal(call(client, "Restore", revision=then, **span).revision, 0, "a repetition writes nothing")
    future = held(family, server, client, "Restore", revision=then, **span)
    client.compact(client.put(b"p/5", b"late").header.revision)
    family.store.control()
    TAP.ok("try again" in str(future.exception()), "a compaction in between is reported")


def permissions(family, server, then):
    root = authtest.enable(server)
    authtest.add_user(root, "ann", (authtest.READ, b"p/", b"p0"))
    authtest.auth(root, "RoleAdd", name="t4:history")
    for role in ("root", "t4:history"):
        authtest.auth(root, "UserGrantRole", user="ann", role=role)
    ann = authtest.log_in(server, "ann")
    future = held(family, server, ann, "Restore", revision=then, key=b"p/5")
    authtest.auth(root, "UserRevokeRole", name="ann", role="root")
    family.store.control()
    TAP.ok(authtest.DENIED in str(future.exception()), "a restore fails if its user loses root meanwhile")
    TAP.ok(authtest.DENIED in refusal(ann, "Read", revision=then, key=b"q"),
           "today's permissions apply to a time without users")
    future = held(family, server, ann, "Read", revision=then, key=b"p/1")
    authtest.auth(root, "UserRevokeRole", name="ann", role="ann")
    family.store.control()
    TAP.ok(authtest.DENIED in str(future.exception()), "a read fails if its permission ends meanwhile")
    return root


def overload(family, server, root, then):
    futures = [held(family, server, root, "Read", revision=then)]
    futures += [root.begin(*request("Read", revision=then), timeout=300) for _ in range(66)]
    until(lambda: any(future.done() for future in futures))
    refused = [future.details() for future in futures if future.done()]
    # The second thread may not have taken its read yet.
    TAP.ok(refused in (["etcdserver: too many requests"] * n for n in (1, 2)), "only 64 reads may wait", refused)
    TAP.equal(refusal(root, "Restore", revision=then, key=b"\xff"), "", "they do not hold up a change")
    for future in futures:
        future.cancel()
    TAP.equal(server.stop(), 0, "nor a shutdown")


def main():
    with Family() as family:
        server = family.start("main", OFTEN)
        client = server.client
        states, restores = record(client)
        against_the_record(client, states, restores)
        commands(family, server, states, restores)
        mistakes(client)
    with Family() as family:
        server = family.start("main", "--log-level=debug")
        client = server.client
        for lease in (1, 2):
            client.lease_grant(10000, lease)
        wanted = {b"p/%d" % i: b"old" for i in range(6)}
        then = client.txn(success=[put(*pair) for pair in wanted.items()] + [
            put(b"p/lock", lease=1), put(b"p/leased", lease=2)]).header.revision
        server.stop()  # a single checkpoint leaves nothing to fold
        server.options.append(OFTEN)
        wait_for_checkpoint(start(server).client, then)
        server.stop()
        server.options.remove(OFTEN)  # from now on only our requests read files
        start(server).client.lease_revoke(1)
        server.client.put(b"p/leased")
        restore_keys(family, server, then, {**wanted, b"p/leased": b""})
        overload(family, server, permissions(family, server, then), then)
    TAP.done()


main()
