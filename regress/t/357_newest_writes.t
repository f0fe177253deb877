#!/usr/bin/env python3
"""357_newest_writes.t - a reader of a store gets every acknowledged write, or fails.

No server here uploads unasked. A leader looks for requests every ten seconds, so the parts run side by side.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import glob
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import clocktest
import storetest
import t4test
from backuptest import listed
from branchtest import Family, ask, begin, end, must
from clustertest import Cluster, wait_for
from fleettest import Fleet
from resttest import Rest

TAP = t4test.Tap()
LATE = "--upload-max-age=1h"
ASYNCHRONOUS = ("--wal-sync-upload=false", LATE)
IMPATIENT = "--object-store-timeout=1s"
SILENT = "has not released the lock"


def t4(*words):
    return end(begin(*words))


def readers(url, folder):
    """Each prints the value of k in the store's present state, or the revision that wrote it."""
    at = "--object-store=" + url
    return {"a copy": ("restore", "--from=" + url, "--into=file://" + folder + "/copy"),
            "a fork": ("branch", "fork", "new", at),
            "a fork at a time": ("branch", "fork", "timed", "--at=now", at),
            "a diff": ("branch", "diff", "old", "main", at),
            "a merge": ("branch", "merge", "main", "--into=old", at),
            "t4 inspect get": ("inspect", "get", "k", at),
            "t4 inspect history": ("inspect", "history", "k", at),
            "t4 inspect diff": ("inspect", "diff", at),
            "t4 log": ("log", at)}


def cluster():
    with Cluster(LATE) as c:
        leader = c.start(2)[0]
        url = c.store.plain_url
        must(ask(leader, "branch", "fork", "old"))
        after = {"a copy": ("--object-store=file://" + c.store.folder + "/copy",), "a fork": ("--object-store=" + url, "--branch=new"),
                 "a fork at a time": ("--object-store=" + url, "--branch=timed"), "a merge": ("--object-store=" + url, "--branch=old")}
        for name, words in readers(url, c.store.folder).items():
            value = name.replace(" ", "-")
            revision = leader.client.put(b"k", value.encode()).header.revision
            said = must(t4(*words, "--json"))
            if name in after:
                said = must(t4("inspect", "get", "k", *after[name]))
            yield (f'"revision":{revision},' if name == "t4 log" else value) in said, name + " has a cluster's last write", said

        leader.client.put(b"k", b"lost")
        t4test.kill_together(c.servers)
        for name in "new", "timed":
            must(t4("branch", "unfork", name, "--object-store=" + url))
        os.mkdir(folder := c.store.folder + "/later")
        started = {name: begin(*words, IMPATIENT) for name, words in readers(url, folder).items()}
        for name, (status, said) in zip(started, map(end, started.values()), strict=True):
            yield status == 1 and SILENT in said and "naming a revision" in said, name + " fails after a crash", said
        yield str(revision) in must(t4("restore", "list", "--from=" + url)), "t4 restore list shows what the store has"
        for words in (("inspect", "get", "k", f"--rev={revision}"), ("inspect", "history", "k", f"--rev={revision}"),
                      ("branch", "merge", f"main@{revision}", "--into=old"), ("branch", "fork", "new", f"--at={revision}")):
            status, said = t4(*words, "--object-store=" + url)
            yield status == 0, " ".join(words[:2]) + " accepts that state by its revision", said


def merges():
    with Family() as family:
        main = family.start("main", *ASYNCHRONOUS)
        main.client.put(b"first")
        must(ask(main, "branch", "fork", "work"))
        work = family.start("work", *ASYNCHRONOUS)
        work.client.put(b"a", b"work")
        yield Rest(main).get("/branches/work/diff").get("count") == 1, "the question before an unfork counts the newest change"
        work.client.put(b"b", b"work")
        must(ask(main, "branch", "merge", "work", "--into=main"))
        yield len(main.client.range(b"a", b"c").kvs) == 2, "a server merges the newest writes of another"
        main.client.put(b"c", b"main")
        must(family.run("branch", "merge", "main", "--into=work", "--endpoints=" + work.address))
        yield len(work.client.range(b"c").kvs) == 1, "and those of its parent"
        old = work.client.put(b"b", b"older").header.revision
        work.client.put(b"b", b"newer")
        said = must(ask(work, "inspect", "history", "b", f"--rev={old}", "--limit=1"))
        yield "older" in said and "newer" not in said, "a history may end at a revision", said

        must(family.run("inspect", "count", "--branch=work"))
        segments = glob.glob(family.store.path + "/branches+/*/wal+/*")
        os.remove(max(segments))
        status, said = family.run("inspect", "count", "--branch=work")
        yield status == 1 and "is missing" in said, "the answer shows that the last segment is lost", said


def read_only():
    clock = clocktest.Clock()
    with storetest.DirStore() as store, storetest.Store(store.plain_url) as job, \
            t4test.T4([*store.options(), *ASYNCHRONOUS], clock.environment) as server:
        Rest(server.start()).put("/keys/k", b"acknowledged")
        job.control("readonly")
        reader = begin("inspect", "get", "k", *job.options())
        wait_for("the reader's request", lambda: any(line.startswith("put probe/uploads") for line in job.requests()))
        clock.advance(300)
        status, said = end(reader)
        yield status == 0 and "acknowledged" in said and "five minutes" in said, "a reader that may not write gets the last write", said


def backups():
    with Fleet(*ASYNCHRONOUS) as fleet, storetest.DirStore() as backup:
        save = ("backup", "save", backup.plain_url, "--object-store=" + fleet.store.plain_url)
        fleet.create("blue", no_auth=True)
        revision = int(fleet.rest("blue").put("/keys/k", b"1")["revision"])
        must(t4(*save))
        yield listed(backup.plain_url, 1)["blue"] == revision, "a job that has only the bucket saves the last write"
        fleet.act("blue", "sleep")
        fleet.wait_state("blue", "asleep")
        awake = [f"t{i}" for i in range(17)]  # more than a backup copies at once
        for name in awake:
            fleet.create(name, no_auth=True)
        must(fleet.t4("branch", "fork", "work", "--database=t0"))
        awake.append("t0/work")
        for name in awake:
            fleet.rest(name).put("/keys/k", b"1")
        fleet.kill()
        clock = clocktest.Clock()
        with storetest.Store(fleet.store.plain_url) as job:
            def count(verb):
                return sum(line.startswith(verb) and "probe/uploads" in line for line in job.requests())

            def time_out(reads):
                wait_for("the backup to wait", lambda: count("get") >= reads)
                asked = count("put")
                clock.advance(100)
                return asked, count("get")

            saver = begin(*save[:3], *job.options(), environment=clock.environment)
            _, reads = time_out(2)  # the catalog comes first
            asked, reads = time_out(reads + len(awake) + 8)  # more than it takes to ask them
            status, said = end(saver)
            late = count("get") - reads
        yield asked == 1 + len(awake), "it asks all leaders before it waits for one", asked
        yield late <= 2 * len(awake), "and all have the same deadline", late
        yield status == 1 and said.count(SILENT) == 18 and "--accept-loss" in said, "it fails after a crash, for the catalog and each awake tenant", said
        yield t4(*save, "--accept-loss")[0] == 0, "unless it accepts the loss"


if t4test.subject() is None:
    TAP.skip_all("no t4 in " + t4test.BUILD_DIR)
PARTS = [part for part in (cluster, merges, read_only, backups) if part.__name__ in sys.argv[1:] or len(sys.argv) == 1]
with concurrent.futures.ThreadPoolExecutor(len(PARTS)) as pool:
    for checks in pool.map(lambda part: list(part()), PARTS):
        for check in checks:
            TAP.ok(*check)
TAP.done()
