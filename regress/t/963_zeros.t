#!/usr/bin/python3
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
from etcdclient import Client
from storetest import until

TAP = t4test.Tap()
POOL = concurrent.futures.ThreadPoolExecutor()


def is_logged(server, key):
    return any(key in path.read_bytes() for path in pathlib.Path(server.data_dir, "wal").glob("*.wal"))


def check(name, server, disk, client):
    """Puts through `client`, one at a time, until `server` hangs in its zeros."""
    puts = {}
    disk.says("zeros")
    while len(puts) < 1000 and not os.path.exists(disk.path + ".hung"):
        key = b"%s/%04d" % (name.encode(), len(puts))
        put = puts[key] = POOL.submit(client.put, key, b"v" * 2000)
        until(lambda put=put: put.done() or os.path.exists(disk.path + ".hung"))
    TAP.ok(os.path.exists(disk.path + ".hung"), name + " writes zeros ahead")
    TAP.ok(not is_logged(server, key) or put.exception() is None, "no write in its log waits for them")
    disk.good()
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


def cluster():
    with clustertest.Cluster() as servers:
        disks = {server: Disk(server) for server in [servers.add() for _ in range(3)]}
        for server in disks:
            server.start(wait=False)
        leader, follower, _ = servers.settle()
        check("the leader", leader, disks[leader], leader.client)
        check("a follower", follower, disks[follower], leader.client)


single_server()
cluster()
TAP.done()
