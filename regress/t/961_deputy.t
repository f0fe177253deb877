#!/usr/bin/env python3
"""961_deputy.t - the disk hangs while the thread that has read a lone write syncs it itself.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk
from etcdclient import Client
from storetest import metric, until

TAP = t4test.Tap()
POOL = concurrent.futures.ThreadPoolExecutor()


def put_until_hung(disk, client, thread):
    """Returns the key and the future of the put in whose sync that thread hangs."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(disk.path + ".hung")
    disk.says("hang")
    for number in range(100):  # another thread may take the first write after a pause
        key = b"%s/%d" % (thread.encode(), number)
        stuck = POOL.submit(client.put, key)
        until(lambda: stuck.done() or os.path.exists(disk.path + ".hung"))
        if not stuck.done():
            break
    TAP.ok(not stuck.done(), thread + " syncs a lone write")
    return key, stuck


@contextlib.contextmanager
def hanging():
    """Yields a server whose polling thread hangs in the sync of the put `stuck` of `key`."""
    with t4test.T4(["--grpc-transport=own"]) as server:
        disk = Disk(server)
        with contextlib.closing(Client(server.start().address)) as client:
            yield server, disk, client, *put_until_hung(disk, client, "the polling thread")


def others_are_served():
    with hanging() as (server, disk, client, key, stuck):
        TAP.equal(client.range(key).count, 0, "a get is answered meanwhile, without that write")
        with contextlib.closing(Client(server.address)) as newcomer:
            stream = newcomer.watch_stream()
            stream.created(key)
            puts = metric(server, "etcd_mvcc_put_total")
            second = POOL.submit(newcomer.put, key)
            TAP.ok(until(lambda: metric(server, "etcd_mvcc_put_total") > puts),
                   "a new connection can watch, and its put is evaluated")
            TAP.ok(not stuck.done() and not second.done(), "neither write is acknowledged")
            disk.good()
            revisions, seen = [put.result().header.revision for put in (stuck, second)], []
            while len(seen) < 2:
                seen += [event.kv.mod_revision for event in stream.next().events]
            TAP.equal(seen, revisions, "both are committed in order once the disk responds")
            stream.cancel()
        TAP.equal(server.stop(), 0, "the server exits cleanly")


def sync_fails():
    with hanging() as (server, disk, _, _, stuck):
        disk.says("eio")  # another thread's sync could use up a single failure
        TAP.equal(server.wait(), 1, "if that sync fails, the server exits")
        TAP.ok(stuck.exception() is not None, "the write is not acknowledged")


def server_stops():
    with hanging() as (server, disk, _, key, _):
        server.process.send_signal(signal.SIGTERM)
        until(lambda: "stopping" in server.log())
        disk.good()
        TAP.equal(server.wait(), 0, "a stop waits for that sync")
        with contextlib.closing(Client(server.start().address)) as client:
            TAP.equal(client.range(key).count, 1, "the write survives")


def is_evaluated(leader, client, key):
    """Sends a put, and returns its future once the leader has evaluated it."""
    puts = metric(leader, "etcd_mvcc_put_total")
    put = POOL.submit(client.put, key)
    wait_for("the leader to evaluate a put", lambda: metric(leader, "etcd_mvcc_put_total") > puts)
    return put


def follower_hangs(leader, follower, disk):
    key, stuck = put_until_hung(disk, leader.client, "a follower's reading thread")
    TAP.equal(leader.client.range(key).count, 0, "that follower still confirms reads")
    second = is_evaluated(leader, leader.client, key)
    TAP.ok(not stuck.done() and not second.done(), "it acknowledges no write")
    TAP.ok(until(lambda: "the disk does not respond" in follower.page("/readyz")[1]), "and says that its disk hangs")
    disk.good()
    TAP.equal(second.result().header.revision - stuck.result().header.revision, 1, "both commit afterwards")
    TAP.equal(follower.client.range(key).kvs[0].version, 2, "the follower has both")


def leader_hangs(leader, follower, disk):
    key, stuck = put_until_hung(disk, leader.client, "the leader's polling thread")
    TAP.equal([server.client.range(key).count for server in (leader, follower)], [0, 0], "reads go on meanwhile")
    disk.good()
    stuck.result()

    key, stuck = put_until_hung(disk, follower.client, "the leader's reading thread")
    second = is_evaluated(leader, follower.client, key)
    TAP.ok(not stuck.done() and not second.done(), "it takes more forwarded writes, and acknowledges none")
    follower.kill()
    follower.start(wait=False)
    wait_for("a leader", lambda: follower.client.status().leader)
    third = is_evaluated(leader, follower.client, key)
    disk.good()
    third.result()
    TAP.equal(retry(follower.client.range, key).kvs[0].version, 3, "a new connection replaces the one that hung")


def cluster_hangs():
    with Cluster("--grpc-transport=own", "--election-timeout=60000") as cluster:
        disks = {server: Disk(server) for server in (cluster.add(), cluster.add())}
        for server in disks:
            server.start(wait=False)
        leader, follower = cluster.settle()
        follower_hangs(leader, follower, disks[follower])
        leader_hangs(leader, follower, disks[leader])

        cluster.settle()
        _, stuck = put_until_hung(disks[follower], leader.client, "the restarted follower's reading thread")
        with cluster.store_outage():  # or the leader would drop it, and commit through the store
            disks[follower].says("eio")
            TAP.equal((follower.wait(), stuck.done()), (1, False), "if that sync fails, it exits and acknowledges nothing")


others_are_served()
sync_fails()
server_stops()
cluster_hangs()
TAP.done()
