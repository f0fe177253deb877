#!/usr/bin/env python3
"""715_branch_pause.t - no branch lengthens its parent's pause in a restore, a move, a switchover or a stop.

Arguments select cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import pathlib
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import storetest
import t4test
from branchtest import begin, end
from clustertest import Member, wait_for
from etcdclient import api
from fleetsites import FleetSite, put
from fleettest import PATIENT
from sitetest import Site, pair, t4

TAP = t4test.Tap()
LATE_UPLOADS = ("--wal-sync-upload=false", "--upload-max-age=10m")
PAUSES = "reopening, because the role"


def own_server(stack, url, branch, *options):
    """Starts a server for that branch, and writes the branch's name there."""
    server = Member(url, "job", ["--branch=" + branch, "--leadership-lease=2s", *options])
    stack.callback(server.close)
    server.peer = None
    server.start()
    wait_for("a write", lambda: server.client.put(b"a", branch.encode()))
    return server


def fork(site, name):
    """Returns the key of the new branch's folder."""
    before = set(site.path.glob("branches+/*-*"))
    site.ask("branch", "fork", name)
    folder, = set(site.path.glob("branches+/*-*")) - before
    return "branches/" + folder.name.removesuffix("+")


def is_closed(server, branch):
    try:
        server.client.call("KV/Range", api.RangeRequest(key=b"a", serializable=True), metadata=[("t4-branch", branch)])
    except grpc.RpcError as error:
        return "server stopped" in error.details()
    return False


def names(text, branch):
    return (f"branch {branch}: " in text and f"t4 branch unfork {branch} --force" in text and
            "promote" not in text and "branches/" not in text)


def single_server():
    with (Site(1, "--wal-sync-upload=false", "--upload-max-age=200ms") as a, Site(1) as b, storetest.DirStore() as new,
          contextlib.ExitStack() as stack):
        def get_stuck():
            a.first.store.control("hold put %s/wal" % folders["hosted"])
            a.ask("put", "a", "hosted", "--branch=hosted")

        a.first.options.append("--next-object-store=" + new.plain_url)
        pair(a, b, is_named=False)
        folders = {name: fork(a, name) for name in ("hosted", "hosted/lost", "running", "killed", "frozen", "asleep")}
        a.ask("put", "a", "first", "--branch=hosted")
        own_server(stack, a.url, "hosted/lost", *LATE_UPLOADS).kill()
        done = t4("store", "move", "--online", "--to=" + new.plain_url, "--endpoints=" + a.first.address)
        TAP.ok(done.returncode == 1 and names(done.stdout, "hosted/lost") and not pathlib.Path(new.path, "leader-lock").exists(),
               "a move names a branch that has a server of its own, before it copies anything", done.stdout)

        running = own_server(stack, a.url, "running", *LATE_UPLOADS)
        own_server(stack, a.url, "killed").kill()
        stack.enter_context(own_server(stack, a.url, "frozen").frozen())
        get_stuck()
        done = t4("restore", "--to=%d" % a.put(b"restored"), "--in-place", "--endpoints=" + a.first.address, *PATIENT)
        TAP.ok(done.returncode == 0, "a restore waits for none of them, nor for a stuck one", done.stdout)
        a.first.store.control()

        done = b.command("switchover", "--timeout=200s")
        TAP.ok(done.returncode == 1 and names(done.stdout, "hosted/lost"),
               "a switchover names a branch whose killed server may have its last writes", done.stdout)
        TAP.ok(a.put(b"served") and PAUSES not in a.first.log(), "... and main has never paused")
        TAP.ok(a.ask("put", "b", "v", "--branch=hosted") and wait_for("its return", lambda: running.client.put(b"b")),
               "... and the other branches serve again")

        a.ask("branch", "unfork", "hosted/lost", "--force")
        get_stuck()
        with b.killed("switchover", "--timeout=200s"):
            wait_for("the host to close it", lambda: is_closed(a.first, "hosted"))
            TAP.ok(a.first.client.put(b"meanwhile") and PAUSES not in a.first.log(), "main serves while a stuck branch closes")
        a.first.store.control()
        b.command("switchover", "--abort")
        a.ask("put", "b", "v", "--branch=hosted")

        b.far.control("hold put %s/leader-lock" % folders["asleep"])
        with b.killed("switchover", "--timeout=200s"):
            a.becomes("yielding")
        done = b.command("switchover", "--timeout=200s")
        TAP.ok(done.returncode == 0 and b.has(b"meanwhile"), "a repetition settles running, killed and frozen servers, and finishes", done.stdout)
        kept = ["hosted", "running", "killed", "frozen"]
        TAP.equal([b.ask("get", "a", "--print-value-only", "--branch=" + name).strip() for name in kept], kept,
                  "... and no branch has lost a write")


def late_expiry():
    with Site(1) as a, Site(1) as b:
        pair(a, b)
        a.ask("branch", "fork", "x", "--expires=1h")
        a.near.control("hold put branches/latest")
        seen = len(a.near.requests())
        change = begin("branch", "set", "x", "--expires=never", *a.near.options())
        wait_for("its last look", lambda: a.near.requests()[seen:].count("get leader-lock OK") >= 2)
        assert b.command("switchover", "--timeout=200s").returncode == 0
        a.near.control()
        status, said = end(change)
        TAP.ok(status == 1, "a change of an expiry that a switchover has overtaken is not acknowledged", said)


def stop():
    with Site(1, *LATE_UPLOADS) as a:
        a.launch().put(b"first")
        folder = fork(a, "busy")
        a.ask("put", "a", "last", "--branch=busy")
        a.first.store.control("hold put %s/" % folder)
        a.first.process.send_signal(signal.SIGTERM)
        wait_for("its refusal", lambda: is_closed(a.first, "busy"))
        TAP.ok(a.first.client.put(b"meanwhile"), "after SIGTERM, main serves until its branches have closed")
        a.first.store.control()
        TAP.equal(a.first.wait(120), 0, "... and then stops")
        a.first.start()
        TAP.ok(a.has(b"meanwhile") and "last" in a.ask("get", "a", "--branch=busy"), "... and neither loses a write")


def fleet():
    with FleetSite() as a, FleetSite() as b, contextlib.ExitStack() as stack:
        a.launch(1)
        east = a.servers[0]
        east.create("blue", no_auth=True)
        for name in "hosted", "lost":
            assert east.t4("branch", "fork", name, "--database=blue", *PATIENT)[0] == 0
        put(east, "blue/hosted", "kept")
        own_server(stack, "file://%s" % next(pathlib.Path(a.store.path).glob("db/blue.*")), "lost", *LATE_UPLOADS).kill()
        east.create("red", no_auth=True)
        prefix = "file://%s" % next(pathlib.Path(a.store.path).glob("db/red.*"))
        for words in ("branch", "fork", "new", "--database=red"), ("database", "detach", "red"):
            assert east.t4(*words, *PATIENT)[0] == 0
        assert t4("branch", "promote", "new", "--object-store=" + prefix).returncode == 0
        for words in ("attach", "red", "fault+" + prefix), ("set", "red", "--no-auth"):
            assert east.t4("database", *words, *PATIENT)[0] == 0
        put(east, "red/new", "production")
        b.launch(1, a)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            switchover = pool.submit(b.command, "switchover", "--timeout=200s", status=1)
            wait_for("the branches to close", lambda: "server stopped" in east.t4("get", "a", "--database=blue/hosted")[1])
            said = east.t4("put", "a", "v", "--database=red/new", *PATIENT)[1]
            TAP.ok(said == "OK\n" and "closed database=red/new" not in east.log(), "a promoted branch serves while the others close", said)
        text = switchover.result()
        TAP.ok("database blue: " in text and names(text, "lost") and PAUSES not in east.log(),
               "a fleet's switchover names a tenant's branch, and pauses no tenant", text)
        TAP.ok(put(east, "blue/hosted", "again"), "... and its other branch serves again")


for case in single_server, late_expiry, stop, fleet:
    if case.__name__ in sys.argv or len(sys.argv) == 1:
        case()
TAP.done()
