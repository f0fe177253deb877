#!/usr/bin/env python3
"""750_travel_edges.t - restores and branches on cloud stores, with long logs, and in unusual places.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from branchtest import EAGER, Family, ask, begin, end, must, start
from calltest import PATIENT, Scripts
from pasttest import call, sides, values
from restoretest import back_to, listed, restore
from storetest import GcsStore, S3Store, metric, until

TAP = t4test.Tap()
SMALL = ["--segment-max-size-mb=1", "--bcrypt-cost=4"]


def t4(*words):
    return end(begin(*words))


def cloud_stores():
    for kind in (S3Store, GcsStore):
        with Family(kind()) as family:
            main = family.start("main")
            good = main.client.put(b"k", b"good").header.revision
            main.client.put(b"k", b"bad")
            must(ask(main, "restore", *back_to(good)))
            must(family.run("branch", "fork", "a"))
            family.start("a").client.put(b"k", b"branch")
            diff = call(main.client, "Diff", before_branch="main", branch="a")
            TAP.equal(sides(diff.changes), [(b"k", b"good", b"branch")], kind.name + ": restore, fork and diff")
            main.stop()
            must(family.run("branch", "merge", "a", "--into=main"))
            must(family.run("restore", "--into=" + family.store.plain_url + "-copy"))
            must(family.run("branch", "unfork", "a", "--force"))
            family.store.plain_url += "-copy"
            TAP.equal(values(family.start("main").client), {b"k": b"branch"}, kind.name + ": merge and copy")


def long_log():
    """Above 32 MiB, the log is read twice and becomes several runs."""
    def heads(server):
        return [server.client.range(b"%d" % i).kvs[0].value[0] for i in (0, 1, 2, 31)]

    with Family() as family:
        main = family.start("main")
        revisions = [main.client.put(b"%d" % (i % 32), bytes([i]) * (1 << 20)).header.revision for i in range(35)]
        main.stop()  # flushes everything to the engine
        start(main)
        TAP.equal(family.objects("checkpoint/"), {}, "34 MiB of log have no checkpoint")
        call(main.client, "Fork", branch="a", revision=revisions[33])
        call(main.client, "Restore", revision=revisions[33])
        TAP.equal([heads(main), heads(family.start("a"))], [[32, 33, 2, 31]] * 2,
                  "a restore and a fork end at the right entry")
        files = Path("/proc/%d/fd" % main.process.pid)
        TAP.ok(until(lambda: not any(os.readlink(fd).endswith("data.mdb (deleted)") for fd in files.iterdir())),
               "the old engine's space is freed")


def removed_parent():
    with Family() as family:
        main = family.start("main")
        main.client.put(b"k", b"old")
        for name in ("a", "a/b"):
            call(main.client, "Fork", branch=name)
        must(family.run("branch", "unfork", "a", "--keep-branches"))
        family.start("a/b").client.put(b"k", b"new")
        result = ask(main, "branch", "merge", "a/b", "--into=main")
        TAP.ok(values(main.client) == {b"k": b"new"}, "a branch merges after its parent was removed", *result)


def racing_collectors():
    def checkpoint():
        revision = main.client.put(b"k").header.revision
        return until(lambda: metric(main, "t4_checkpoint_revision") >= revision)

    with Family() as family, Family() as slow:
        main = family.start("main", *EAGER)
        checkpoint()
        slow.store.plain_url = family.store.plain_url
        slow.store.control("hold get checkpoint/")
        gc = slow.begin("gc")
        assert until(lambda: any(line.startswith("list branches/") for line in slow.store.requests()))
        old = set(family.objects("checkpoint/"))
        assert until(lambda: checkpoint() and not old & set(family.objects("checkpoint/")))
        slow.store.control()
        result = end(gc)
        TAP.ok(result[0] == 0, "t4 gc does not take the server's deletions for damage", *result)


def promoted_scripts():
    def stamp(client, word):
        client.load(word, 'trigger {name = "stamp", before = "put", prefix = "t", '
                    'call = function(ev) ev.new.value = ev.new.value .. "%s" end}' % word)

    with Family() as family:
        main = family.start("main", *PATIENT)
        call(main.client, "Fork", branch="a")
        a = family.start("a", *PATIENT)
        stamp(Scripts(main.address), "main")
        stamp(Scripts(a.address), "tester")
        authtest.enable(main)
        main.stop()
        a.stop()
        must(family.run("branch", "promote", "a"))
        root = authtest.log_in(start(a), "root")
        root.put(b"t")
        TAP.equal(values(root), {b"t": b"main"}, "a tester's trigger does not reach production")


def built_in_store():
    """The server takes the lock only when it uploads, and the store lacks its newest writes."""
    with t4test.T4(SMALL + ["--upload-max-age=1h"]) as main:
        url = "--object-store=file://%s/store" % main.data_dir
        good = start(main).client.put(b"k").header.revision
        call(main.client, "Fork", branch="a")
        authtest.add_user(authtest.enable(main), "fired")
        main.stop()
        authtest.auth(authtest.log_in(start(main), "root"), "UserDelete", name="fired")
        result = t4("restore", url, *back_to(good))
        TAP.ok(result[0] == 1 and "another server" in result[1], "a URL does not hide the running server", *result)
        main.kill()
        must(t4("branch", "promote", "a", "--force", "--data-dir=" + main.data_dir))
        with t4test.T4(SMALL + [url, "--branch=a"]) as a:
            TAP.equal(list(authtest.auth(authtest.log_in(start(a), "root"), "UserList").users), ["root"],
                      "a promotion does not bring back a user that was just deleted")


def unstarted_copy():
    def inspect(server, *words):
        out = must(t4("inspect", *words, "--json", "--data-dir=" + server.data_dir))
        return json.loads(out.splitlines()[0])

    with t4test.T4(SMALL) as main, t4test.T4(SMALL) as copy:
        good = start(main).client.put(b"k", b"good").header.revision
        main.client.put(b"k", b"bad")
        main.stop()
        done = restore("--from", main.data_dir, "--data-dir", copy.data_dir, "--to-revision=%d" % good)
        TAP.equal(listed("--from=" + copy.data_dir, "window")[0]["last"]["revision"], done["revision"],
                  "t4 restore list reads a copy before its first start")
        TAP.ok(str(done["revision"]) in must(t4("verify", "--data-dir=" + copy.data_dir)),
               "t4 verify shows its revision")
        meta = inspect(copy, "meta")
        TAP.equal((meta["revision"], meta["keys"], inspect(copy, "count")["count"]), (done["revision"], 1, 1),
                  "t4 inspect counts its keys")
        must(t4("inspect", "diff", "--data-dir=" + copy.data_dir))
        must(t4("inspect", "history", "k", "--origin", "--data-dir=" + copy.data_dir))
        restore("--from", main.data_dir, *back_to(good))
        TAP.equal([inspect(server, word, "k")["value"] for server in (copy, main)
                   for word in ("get", "list", "history")], ["good"] * 6,
                  "it shows the keys of the copy, and of a directory that was restored in place")


def token_key():
    def content(folder):
        return b"".join(path.read_bytes() for path in sorted(Path(folder).rglob("*")) if path.is_file())

    with t4test.T4(SMALL) as main, t4test.T4(SMALL) as copy:
        authtest.enable(start(main))
        main.stop()
        part = content(main.data_dir + "/wal").rsplit(b"auth/state", 1)[1][12:28]
        restore("--from", main.data_dir, "--data-dir", copy.data_dir)
        TAP.ok(part not in content(copy.data_dir), "a copy lacks the key that signs the source's tokens")


for part in (cloud_stores, long_log, removed_parent, racing_collectors, promoted_scripts, built_in_store,
             unstarted_copy, token_key):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
