#!/usr/bin/env python3
"""810_bad_disks.t - a cluster does not believe a disk that is old, damaged or moved.

Nothing is uploaded by age, so the newest writes are on the members' disks only.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import re
import shutil
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from storetest import metric

tap = t4test.Tap()
JUMP = 2**36
COMPARES = "compares logs before it leads"
ALONE = "going on alone"
STATE = ("wal", "engine", "store-memory")  # a volume's snapshot keeps the other files as they are


def keys(server):
    return {kv.key: kv.value for kv in retry(server.client.range, b"\0", b"\0").kvs}


def revision(server):
    return retry(server.client.range, b"k").header.revision


def start(server, *options):
    """Starts a server with options that apply to this start only."""
    usual, server.options = server.options, [*server.options, *options]
    server.start(wait=False)
    server.options = usual


def snapshot(server):
    """Copies the disk of a running server."""
    copy = server.data_dir + ".snapshot"
    shutil.rmtree(copy, ignore_errors=True)
    with server.frozen():
        shutil.copytree(server.data_dir, copy)


def set_back(server):
    for name in STATE:
        path = os.path.join(server.data_dir, name)
        if os.path.isdir(path):
            shutil.rmtree(path)
        os.replace(os.path.join(server.data_dir + ".snapshot", name), path)


def flip_bit(server, value):
    for name in glob.glob(server.data_dir + "/wal/*.wal"):
        log = bytearray(Path(name).read_bytes())
        if (at := log.rfind(value)) >= 0:
            log[at] ^= 0x20
            Path(name).write_bytes(log)


def crash(*servers):
    """No server outlives another, so none uploads its log."""
    for server in servers:
        server.pause()
    t4test.kill_together(servers)


def let_alone(server):
    """Waits until a restarted server has given up hope, and runs the command that it names."""
    words = wait_for("the advice", lambda: (page := server.page("/readyz")) and re.search(r"t4 (recover --alone \S+)", page[1]))
    return pki.t4(*words[1].split(), "--take-over-now", *server.store.options()[1:])


def write_past_snapshot(cluster, value, *disks):
    """Returns all keys. The snapshots lack the last one."""
    for server in disks:
        snapshot(server)
    leader = cluster.settle(len([s for s in cluster.running() if "--replica" not in s.options]))[0]
    leader.client.put(value, value)
    return keys(leader)


def await_comparison(server):
    return wait_for("the comparison", lambda: (page := server.page("/readyz")) and COMPARES in page[1] and page)


def old_disk_starts_first(cluster):
    a, b, c = cluster.settle()
    silent = {"%x" % a.id(), "%x" % b.id()}
    expected = write_past_snapshot(cluster, b"old disk", c)
    crash(a, b, c)
    set_back(c)
    start(c)
    code, why = await_comparison(c)
    tap.ok(code == 503 and set(re.findall(r"member ([0-9a-f]+)\b", why)) == silent,
           "a restarted server is not ready, and names the members that it waits for", why)
    tap.ok(c.stop() == 0 and "keep this data directory" in c.log(), "SIGTERM ends the wait", c.log_tail())
    start(c, "--member-wait=1s")
    await_comparison(c)
    tap.ok(not any(c.is_ready() for _ in t4test.polls(3)), "alone, it waits beyond --member-wait", c.log_tail())
    doctor = pki.t4("doctor", "--endpoints=" + c.address).stdout
    tap.ok(all("t4 recover --alone" in " ".join(text.split()) for text in (why, c.log(), doctor)),
           "its probe, its log and doctor name the command that ends the wait", why, doctor)
    c.kill()
    start(c)
    await_comparison(c)
    start(a)
    wait_for("an answer", lambda: len(re.findall("waiting for member", c.page("/readyz")[1])) == 1)
    tap.ok(not a.is_ready() and not c.is_ready(), "the answer of another restarted server is not enough")
    start(b)
    tap.ok(all(keys(server) == expected for server in cluster.settle()),
           "a disk that was set back gets the acknowledged write from the others")
    tap.ok(revision(c) < JUMP, "and the revisions do not jump")


def damaged_disk_wins(cluster):
    a, b, c = cluster.settle()
    expected = write_past_snapshot(cluster, b"acknowledged")
    with c.frozen():
        crash(a, b)
        flip_bit(b, b"acknowledged")
        start(b)
        await_comparison(b)
    tap.ok(keys(b) == keys(c) == expected and revision(b) < JUMP,
           "after a flipped bit, one member that kept running supplies the write")
    start(a)


def follower_checks_leader(cluster):
    replica = cluster.add("--replica").start()
    members = cluster.settle(3)
    members.remove(replica)
    write_past_snapshot(cluster, b"only the replica has it", *members)
    keys(replica)
    with replica.frozen():
        crash(*members)
        for server in members:
            set_back(server)
            start(server)
        retry(members[0].client.put, b"another write")
    wait_for("the alarm", lambda: "has another history after entry" in replica.page("/readyz")[1])
    tap.ok(metric(replica, "t4_diverged") == 1 and not replica.is_ready(),
           "a follower stops with an alarm if its leader lacks a committed entry")
    wait_for("the record", lambda: os.path.exists(replica.data_dir + "/diverged"))
    replica.kill()
    start(replica)
    wait_for("the alarm", lambda: "has another history after entry" in replica.page("/readyz")[1])
    retry(members[0].client.put, b"a third write")
    replica.stop()
    shown = pki.t4("inspect", "history", "only the replica has it", "--data-dir=" + replica.data_dir)
    tap.ok(shown.returncode == 0 and "only the replica has it" in shown.stdout,
           "it keeps its log, also after a restart", shown.stdout)


def saved_tail(server):
    """What the server's log says it has saved."""
    path = wait_for("the report", lambda: re.findall(r"may hold acknowledged writes.* saved=(\S+)", server.log()))[-1]
    return pki.t4("wal", "export", "--file=" + path).stdout


def latecomers(cluster):
    a, b, c = cluster.settle()
    kept = keys(a)
    write_past_snapshot(cluster, b"late", c)
    seen = revision(b)
    b.client.call("Maintenance/Defragment", api.DefragmentRequest())  # now its engine has the write
    with a.frozen():
        crash(b, c)
        set_back(c)
        start(c, "--member-wait=1s")
        let_alone(c)
        tap.ok(retry(c.client.put, b"k").header.revision > seen + JUMP and ALONE in c.log(),
               "after that command, a server goes on alone, says so and jumps its revisions")
    start(b)
    cluster.settle()
    for server, name in ((a, "the thawed leader"), (b, "a restarted member")):
        tap.equal(keys(server), {**kept, b"k": b""}, name + " follows by itself")
        tap.ok("has a jump of revisions" in server.log(), name + " logs the jump too", server.log_tail())
        tap.ok("late" in saved_tail(server) and metric(server, "t4_log_entries_given_up_total") > 0,
               name + " saves its tail, and reports it", saved_tail(server))


def latecomer_after_restore(cluster):
    a, b, c = cluster.settle()
    write_past_snapshot(cluster, b"before the restore", c)
    keys(b)
    b.client.call("Maintenance/Defragment", api.DefragmentRequest())
    crash(a, b, c)
    set_back(c)
    start(c, "--member-wait=1s")
    let_alone(c)
    moment = retry(c.client.put, b"restored").header.revision
    c.client.put(b"mistake")
    done = pki.t4("restore", "--endpoints=" + c.address, "--to-revision=%d" % moment, "--in-place",
                  "--command-timeout=120s")
    start(a)
    start(b)
    cluster.settle()
    tap.ok(done.returncode == 0 and keys(b) == keys(c) and "before the restore" in saved_tail(b),
           "a latecomer also rejoins if a restore followed the jump", done.stdout, saved_tail(b))


def all_disks_damaged(cluster):
    servers = cluster.settle()
    write_past_snapshot(cluster, b"damaged everywhere")
    seen = revision(servers[0])
    crash(*servers)
    for server in servers:
        flip_bit(server, b"damaged everywhere")
        joins = server.log().count("joining the cluster")
        start(server)
        wait_for("the start", lambda: server.log().count("joining the cluster") > joins)
        server.kill()  # its log now looks whole
    for server in servers:
        start(server)
    tap.ok(revision(cluster.settle()[0]) > seen + JUMP, "if every disk is damaged, the revisions jump")


def damaged_beside_old(cluster):
    a, b, c = cluster.settle()
    expected = write_past_snapshot(cluster, b"intact on one disk", a)
    crash(a, b, c)
    set_back(a)
    flip_bit(b, b"intact on one disk")
    before = [len(server.log()) for server in (a, b)]
    for server in (a, b):
        start(server, "--member-wait=1s")
    said = wait_for("their decision", lambda: re.search(ALONE + "|cannot serve.*t4 recover --alone", a.log()[before[0]:] + b.log()[before[1]:]))
    start(c)
    tap.ok(all(keys(server) == expected for server in cluster.settle()), "a damaged log and an old one do not overrule the third", said)


def damaged_survivor(cluster):
    def survivor_of(value):
        a, b, c = cluster.settle()
        expected = write_past_snapshot(cluster, value)
        crash(a, b, c)
        flip_bit(b, value)
        before = len(b.log())
        start(b, "--member-wait=1s")
        wait_for("its decision", lambda: re.search(ALONE + "|cannot serve.*log has lost entries.*t4 recover", b.log()[before:]))
        return a, b, c, expected

    a, b, c, expected = survivor_of(b"on two disks")
    tap.ok(not b.is_ready(), "a server that has lost entries says so, and names t4 recover", b.log_tail())
    start(a)
    start(c)
    tap.equal(keys(b), expected, "the intact members then bring the acknowledged write back")
    a, b, c, expected = survivor_of(b"given up")
    done = let_alone(b)
    del expected[b"given up"]
    tap.ok("may be lost" in done.stdout and keys(b) == expected, "after t4 recover --alone, it goes on with what it has", done.stdout)
    start(a)
    start(c)
    tap.ok(all(keys(server) == expected for server in cluster.settle()), "and the others can still rejoin")


def moved_directory(cluster):
    a, b, c = cluster.settle()
    expected = write_past_snapshot(cluster, b"rescued")
    crash(a, b, c)
    shutil.copytree(b.data_dir, b.data_dir + ".rescued")
    shutil.rmtree(b.data_dir)
    os.rename(b.data_dir + ".rescued", b.data_dir)
    start(b, "--moved", "--member-wait=1s")
    await_comparison(b)
    start(a)
    tap.ok(keys(b) == expected and ALONE in b.log(),
           "a moved directory is still a member, but cannot vouch for its disk", b.log_tail())


with Cluster("--upload-max-age=1h", "--member-wait=forever", "--leadership-lease=1s", "--election-timeout=2000") as three:
    three.start(3)
    for part in (old_disk_starts_first, damaged_disk_wins, follower_checks_leader, latecomers,
                 latecomer_after_restore, all_disks_damaged, damaged_beside_old, damaged_survivor, moved_directory):
        part(three)
tap.done()
