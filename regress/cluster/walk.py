#!/usr/bin/python3
"""walk.py - three servers converge after random faults, with tiny logs and frequent checkpoints.

Followers must often catch up from the store, and leaders often lose uncommitted entries.
T4_SEED and T4_ROUNDS choose the faults.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import os
import random
import shutil
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api

tap = t4test.Tap()
chance = random.Random(int(os.environ.get("T4_SEED", "1")))
acknowledged, serial = {}, itertools.count()


def write(server, ended):
    while not ended.wait(0.01):
        key = b"k/%07d" % next(serial)
        puts = [api.RequestOp(request_put=api.PutRequest(key=k, value=v))
                for k, v in ((key, b""), (b"large", key * 1500))]
        try:
            acknowledged[key] = server.client.txn(success=puts, timeout=3).header.revision
        except grpc.RpcError:
            pass


def wait_for_writes():
    target = len(acknowledged) + chance.choice([5, 50, 400])
    wait_for("writes", lambda: len(acknowledged) >= target)


def kill(server, lost=None):
    server.kill()
    if lost is not None:
        shutil.rmtree(os.path.join(server.data_dir, lost))
    if chance.random() < 0.7:
        wait_for_writes()
    server.start(wait=False)


def lose_disk(server):
    kill(server, "")


def lose_engine(server):
    kill(server, "engine")


def lose_log(server):
    kill(server, "wal")


def stop(server):
    assert server.stop() == 0
    wait_for_writes()
    server.start(wait=False)


def freeze(server):
    with server.frozen():
        wait_for_writes()


def strand(server):
    """A leader keeps logging entries that no other server receives."""
    others = [other for other in cluster.servers if other is not server]
    for other in others:  # after a crash, they would wait for it and jump their revisions
        assert other.stop() == 0
    cluster.settle()
    with cluster.store_outage([server]):
        time.sleep(0.3)
        with server.frozen():
            for other in others:
                other.start(wait=False)
            wait_for_writes()


def roll_back_disk(server):
    wal = os.path.join(server.data_dir, "wal")
    with server.frozen():
        shutil.copytree(wal, wal + ".old")
    wait_for_writes()
    server.kill()
    shutil.rmtree(wal)
    os.rename(wal + ".old", wal)
    server.start(wait=False)


def state(server):
    return {kv.key: kv.mod_revision for kv in retry(server.client.prefix, b"k/").kvs}


def one_round(fault):
    servers = cluster.settle()
    victim = chance.choice(servers[:2])
    before = state(victim)
    watches = [(s, s.process, s.client.watch_stream()) for s in servers]
    for _, _, watch in watches:
        watch.created(b"k/", b"k0", start_revision=max(before.values(), default=1) + 1)
    ended = threading.Event()
    writers = [threading.Thread(target=write, args=(s, ended), daemon=True) for s in servers * 2]
    for writer in writers:
        writer.start()
    time.sleep(chance.random() / 2)
    try:
        fault(victim)
        cluster.settle()
    finally:
        ended.set()
        for writer in writers:
            writer.join()

    states = [state(server) for server in servers]
    good = states[0] == states[1] == states[2] and acknowledged.items() <= states[0].items()
    new = sorted(states[0].items() - before.items(), key=lambda item: item[1])
    for server, process, watch in watches:
        if server.process is process:
            good &= new == [(e.kv.key, e.kv.mod_revision) for _, e in watch.events(len(new))]
        watch.cancel()
    tap.ok(good, "%s %s: keys and watches agree" % (fault.__name__, victim.name))
    if new:
        retry(victim.client.compact, new[-1][1])


with Cluster("--memory-limit=128MiB", "--wal-keep-bytes=0", "--upload-max-age=300ms",
             "--checkpoint-interval=500ms", "--history-retention=0", "--leadership-lease=2s") as cluster:
    cluster.start(3)
    FAULTS = [kill, lose_disk, lose_engine, lose_log, stop, freeze, freeze, strand, roll_back_disk]
    for _ in range(int(os.environ.get("T4_ROUNDS", "30"))):
        one_round(chance.choice(FAULTS))
    tap.equal([server.stop() for server in cluster.servers], [0] * 3, "the servers stop cleanly")
tap.done()
