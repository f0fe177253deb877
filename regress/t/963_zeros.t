#!/usr/bin/env python3
"""963_zeros.t - the disk hangs while the log writes zeros ahead of small groups.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import pathlib
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import clustertest
import t4test
from diskfault import Disk
from etcdclient import Client, Closed
from fleettest import PATIENT
from sitetest import t4
from storetest import until

TAP = t4test.Tap()
POOL = concurrent.futures.ThreadPoolExecutor()


def is_logged(server, key):
    return any(key in path.read_bytes() for path in pathlib.Path(server.data_dir, "wal").glob("*.wal"))


def hang(name, disk, client):
    """Puts, one at a time, until the disk hangs in zeros. Returns the puts by key."""
    puts = {}
    disk.says("zeros")
    while len(puts) < 1000 and not os.path.exists(disk.path + ".hung"):
        key = b"%s/%04d" % (name.encode(), len(puts))
        put = puts[key] = POOL.submit(client.put, key, b"v" * 2000)
        until(lambda put=put: put.done() or os.path.exists(disk.path + ".hung"))
    TAP.ok(os.path.exists(disk.path + ".hung"), name + " writes zeros ahead")
    return puts


def release(disk):
    """A thread that missed the good spell would stay in its old hang, and report no new one."""
    disk.good()
    until(lambda: not os.path.exists(disk.path + ".hung"))


def check(name, server, disk, client):
    puts = hang(name, disk, client)
    key, put = list(puts.items())[-1]
    TAP.ok(not is_logged(server, key) or put.exception() is None, "no write in its log waits for them")
    release(disk)
    put.result()
    return puts


def single_server():
    with t4test.T4(["--segment-size=1MiB"]) as server:
        disk = Disk(server)
        with contextlib.closing(Client(server.start().address)) as client:
            puts = check("a single server", server, disk, client)
            for number in range(600):  # through the zeros, and into the next segment
                client.put(b"a single server/later/%d" % number, b"v" * 2000)
        server.kill()
        with contextlib.closing(Client(server.start().address)) as client:
            TAP.equal(client.range(b"a", b"b").count, len(puts) + 600, "all writes survive a kill")


def watch_with_leader(server):
    stream = server.client.watch_stream(metadata=[("hasleader", "true")])
    stream.create(b"watched")
    return stream


def outcome(stream):
    """Waits for an event, or for the stream's error."""
    try:
        return stream.events(1, 120)[0][1].kv.key
    except Closed as closed:
        return closed.error.details()


def refusal_of_watch(server):
    try:
        watch_with_leader(server).next()
    except Closed as closed:
        return closed.error.details()
    return None


def stays_stuck(follower, disk, leader, other):
    stuck, healthy = watch_with_leader(follower), watch_with_leader(other)
    hang("once more, a follower", disk, leader.client)
    TAP.equal(outcome(stuck), clustertest.NO_LEADER, "if its disk stays stuck, it ends a watch that requires a leader")
    TAP.equal(refusal_of_watch(follower), clustertest.NO_LEADER, "and refuses a new one")
    code, page = follower.page("/readyz")
    TAP.ok(code == 503 and "the disk does not respond" in page, "it is not ready, and blames its disk", page)
    advice = t4("doctor", "--endpoints=" + follower.address, *PATIENT).stdout
    TAP.ok("Check this server's disk" in advice, "so does t4 doctor", advice)
    release(disk)
    until(follower.is_ready)
    clustertest.retry(leader.client.put, b"watched")
    TAP.equal(outcome(healthy), b"watched", "the other follower has kept its watch")
    TAP.ok(until(lambda: refusal_of_watch(follower) is None), "the first takes watches again once its disk responds")


def cluster():
    with clustertest.Cluster() as servers:
        disks = {server: Disk(server) for server in [servers.add() for _ in range(3)]}
        for server in disks:
            server.start(wait=False)
        leader, follower, other = servers.settle()
        check("the leader", leader, disks[leader], leader.client)
        check("a follower", follower, disks[follower], leader.client)
        stays_stuck(follower, disks[follower], leader, other)
        leader, follower, other = servers.settle()
        hang("once more, the leader", disks[leader], leader.client)
        TAP.ok(until(lambda: follower.leads() or other.leads()), "if its disk stays stuck, another server leads")
        disks[leader].good()


single_server()
cluster()
TAP.done()
