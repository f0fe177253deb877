#!/usr/bin/env python3
"""812_majority.t - with --elections=majority, most servers go on without the object store.

The store never answers during an outage here, as if its packets were dropped. A loaded machine
may cause extra elections, so requests are retried. regress/simulator has the races.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import itertools
import os
import re
import shutil
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import OK, outcome
from clustertest import Cluster, retry, wait_for
from etcdclient import api

tap = t4test.Tap()
MAJORITY, JUMP = "--elections=majority", 1 << 36
acknowledged, serial = {}, itertools.count()


def write(server, **options):
    key = b"k/%d" % next(serial)
    acknowledged[key] = retry(server.client.call, "KV/Put", api.PutRequest(key=key), **options).header.revision
    return acknowledged[key]


def upload(server):
    return write(server, metadata=[("t4-durability", "object")])


def has_all(server):
    found = {kv.key: kv.mod_revision for kv in retry(server.client.prefix, b"k/").kvs}
    return all(found.get(key, 0) >= revision for key, revision in acknowledged.items())


def voters(cluster):
    with open(os.path.join(cluster.store.path, "leader-lock"), "rb") as lock:
        text = lock.read()
    return {int(n, 16) for n in re.findall(rb"^member:? (\w+)", text, re.MULTILINE) if b" votes\n" in text}


def settle(cluster):
    """Waits until the running servers are the voters, and all know it."""
    ids = {server.id() for server in cluster.running()}
    wait_for("the voters", lambda: voters(cluster) == ids)
    for server in cluster.running():
        upload(server)
    return cluster.settle()


@contextlib.contextmanager
def silent_store(cluster):
    for server in cluster.servers:
        server.store.control("hold any *")
    yield
    for server in cluster.servers:
        server.store.control()


def restart(server, change):
    server.stop()
    change(server.options)
    server.start(wait=False)
    wait_for("the restart", server.is_ready)
    write(server)


def begin_unused(cluster):
    first = cluster.add()
    options, peer, first.options, first.peer = first.options, first.peer, [], None
    first.start().restart().stop()
    first.options, first.peer = options, peer
    tap.ok(write(first.start(wait=False)), "a single server that has never written becomes the first member")


def switch_on(cluster):
    for server in cluster.start(2):
        early = voters(cluster)
        restart(server, lambda options: options.append(MAJORITY))
    tap.ok(not early and all(map(has_all, settle(cluster))), "a rolling restart switches on, with its last server")


def without_store(cluster):
    with silent_store(cluster):
        leader, b, c = cluster.settle()
        with c.frozen():
            write(b)
            tap.ok(has_all(b), "a frozen follower stops neither writes nor linearizable reads")
        leader, b, c = cluster.settle()
        leader.kill()
        write(b)
        tap.ok(has_all(c), "two servers fail over")
        tap.equal(len(wait_for("the list", lambda: c.client.call(
            "Cluster/MemberList", api.MemberListRequest(linearizable=True))).members), 3, "the members can be listed")
        wait_for("a leased key", lambda: outcome(b.client, "KV/Put", key=b"leased", lease=b.client.lease_grant(1).ID) == OK)
        leader.start(wait=False)
        tap.ok(wait_for("the expiry", lambda: c.client.range(b"leased").count == 0), "leases expire")
        tap.ok(wait_for("a handover", lambda: outcome(cluster.settle()[0].client, "Maintenance/MoveLeader",
                                                      targetID=leader.id()) == OK), "the lead moves to a restarted server")
        tap.ok(wait_for("a warning", lambda: "object store" in cluster.settle()[0].page("/readyz")[1]),
               "a leader that has never reached the store says so")
        tap.ok(wait_for("a refusal", lambda: "needs the object store" in remove(b, 1)), "so does a change of members")
        t4test.kill_together(cluster.servers)
        for server in cluster.servers:
            server.start(wait=False)
        tap.ok(write(b) < JUMP and all(map(has_all, cluster.settle())), "all three start again, and lose nothing")


def silent_voter(cluster):
    a, b, c = settle(cluster)
    with cluster.store_outage():
        before = write(a)
        t4test.kill_together([a, b, c])
        for server in (b, c):
            server.options[server.options.index("--member-wait=forever")] = "--member-wait=1s"
            server.start(wait=False)
        tap.ok(write(b) > JUMP and has_all(c), "two of three start after --member-wait, and jump the revisions")
        tap.ok("compacted" in outcome(c.client, "KV/Range", key=b"k", revision=before), "older revisions count as compacted")
        a.start(wait=False)
        tap.ok(has_all(a), "the third follows across the jump")


def no_lone_survivor(cluster):
    a, b, c = settle(cluster)
    with a.frozen(), b.frozen():
        tap.ok(wait_for("a reason", lambda: "majority of the voters" in c.page("/readyz")[1]),
               "one server does not go on through the store, and says why")


def snapshot(server):
    with server.frozen():
        shutil.copytree(server.data_dir, server.data_dir + ".old")


def set_back(server):
    """Like the snapshot of a volume, this keeps the files that identify the directory."""
    for path in Path(server.data_dir).iterdir():
        if path.name not in ("place", "identity"):
            (shutil.rmtree if path.is_dir() else os.unlink)(path)
    shutil.copytree(server.data_dir + ".old", server.data_dir, dirs_exist_ok=True)
    shutil.rmtree(server.data_dir + ".old")


def start(*servers):
    for server in servers:
        server.start(wait=False)


def saved_tails(*servers):
    return [path for server in servers for path in Path(server.data_dir).glob("divergent-*")]


def one_set_back(cluster):
    a, b, c = settle(cluster)
    snapshot(b)
    with cluster.store_outage([a]):
        c.kill()
        a.client.put(b"only on two disks")
        t4test.kill_together([a, b])
    set_back(b)
    for server in (b, c):
        server.options = [word.replace("--member-wait=forever", "--member-wait=1s") for word in server.options]
    start(b, c)
    upload(b)
    start(a)
    tap.ok(has_all(a) and "may hold acknowledged writes" in a.log() and
           any(b"only on two disks" in path.read_bytes() for path in saved_tails(a)),
           "a voter saves the writes that an old disk has made the others lose", a.log_tail())


def set_all_back(cluster):
    """Returns the revision of a write that only the store has."""
    for server in settle(cluster):
        snapshot(server)
    revision = upload(cluster.servers[0])
    t4test.kill_together(cluster.servers)
    for server in cluster.servers:
        set_back(server)
    return revision


def all_set_back(cluster):
    stored = set_all_back(cluster)
    start(*cluster.servers)
    tap.ok(has_all(cluster.servers[0]), "voters on old disks serve nothing older than the store")
    tap.ok(write(cluster.servers[0]) > stored + JUMP, "they jump the revisions, because later writes may be lost")

    stored = set_all_back(cluster)
    key, = (key for key, revision in acknowledged.items() if revision == stored)
    start(*cluster.servers)
    wait_for("the fetch", lambda: any(key in path.read_bytes() for server in cluster.servers for path in Path(server.data_dir).glob("wal/*.wal")))
    t4test.kill_together(cluster.servers)
    start(*cluster.servers)
    tap.ok(write(cluster.servers[0]) > stored + JUMP, "they also jump if they crash after fetching the store's writes")
    settle(cluster)
    wait_for("the end of the debt", lambda: not any(Path(server.data_dir, "log-behind").exists() for server in cluster.servers))

    jumped = []
    for server in cluster.servers:
        snapshot(server)
        server.options = [word.replace("--member-wait=forever", "--member-wait=1s") for word in server.options]
    with cluster.store_outage():
        for _ in range(2):
            t4test.kill_together(cluster.running())
            for server in cluster.servers:
                set_back(server)
                shutil.copytree(server.data_dir, server.data_dir + ".old")
            start(*cluster.servers[:2])
            jumped.append(retry(cluster.servers[0].client.put, b"never uploaded").header.revision)
        t4test.kill_together(cluster.servers[:2])
    tap.ok(min(jumped) > stored + 2 * JUMP and abs(jumped[0] - jumped[1]) > 100, "voters that lose a jump do not jump to the same revisions again", jumped)
    for server in cluster.servers:
        set_back(server)
    start(*cluster.servers)

    set_all_back(cluster)
    with cluster.store_outage():
        start(*cluster.servers)
        retry(cluster.servers[0].client.put, b"forked")
        t4test.kill_together(cluster.servers)
    served = sum(server.log().count("INFO leading") for server in cluster.servers)
    start(*cluster.servers)
    tap.ok(wait_for("the alarm", lambda: any(re.search("DIVERGED.*t4 recover", server.page("/readyz")[1]) for server in cluster.servers)) and
           sum(server.log().count("INFO leading") for server in cluster.servers) <= served,
           "after writes that fork from the store, a winner does not lead, and names t4 recover")
    t4test.kill_together(cluster.servers)
    for server in cluster.servers:
        server.options.append("--discard-divergent-tail")
        server.start(wait=False)
        server.options.pop()
    tap.ok(all(map(has_all, settle(cluster))), "--discard-divergent-tail continues with the store's history")


def remove(server, member):
    return outcome(server.client, "Cluster/MemberRemove", ID=member)


def change_voters(cluster):
    a, b, c = settle(cluster)
    c.kill()
    wait_for("the loss", lambda: "unreachable 1" in a.page("/metrics")[1])
    tap.ok(wait_for("a refusal", lambda: "not enough started members" in remove(a, b.id())),
           "a removal that would leave no majority is refused")
    shutil.rmtree(c.data_dir)
    c.start(wait=False)
    tap.ok(all(map(has_all, settle(cluster))), "an empty disk replaces its voter")

    a, b, c = cluster.settle()
    for member in (a.id(), b.id()):
        wait_for("the removal", lambda member=member: re.search(OK + "|not found", remove(c, member)))
    for server in (a, b):
        wait_for("its exit", lambda server=server: not server.running())
        server.kill()
    write(c)
    tap.ok(not voters(cluster) and has_all(c), "a cluster that shrinks to one server returns to the lock")

    for server in (cluster.add(MAJORITY, "--replica"), cluster.add(MAJORITY, "--replica")):
        server.start()
        write(server)
        early = voters(cluster)
        wait_for("the promotion", lambda server=server: re.search(
            OK + "|only promote a learner member$", outcome(c.client, "Cluster/MemberPromote", ID=server.id())))
    tap.ok(not early and all(map(has_all, settle(cluster))), "it votes again once the third server is promoted")


def switch_off(cluster):
    a, b, c = cluster.settle()
    restart(a, lambda options: options.remove(MAJORITY))
    tap.ok(voters(cluster), "one server without the flag changes nothing")
    restart(b, lambda options: options.remove(MAJORITY))
    wait_for("the lock", lambda: not voters(cluster))
    a.stop()
    b.stop()
    write(c)
    tap.ok(has_all(c), "two switch it off, and then one server goes on alone")


with Cluster("--member-wait=forever") as three:
    begin_unused(three)
    switch_on(three)
    without_store(three)
    silent_voter(three)
    no_lone_survivor(three)
    one_set_back(three)
    all_set_back(three)
    change_voters(three)
    switch_off(three)
tap.done()
