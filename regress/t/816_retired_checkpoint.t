#!/usr/bin/env python3
"""816_retired_checkpoint.t - the leader retires the checkpoint that a follower is still loading.

The store withholds the checkpoint's files from that follower, which stands for a large database.
The follower must start over from a newer checkpoint, and no client may be told that data is lost.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from storetest import metric

tap = t4test.Tap()
OFTEN = ["--checkpoint-interval=100ms", "--history-retention=0", "--upload-max-age=10ms", "--shutdown-grace=0"]
COLD = {b"cold%d" % n: os.urandom(3000) for n in range(3)}
WITHHOLD = "hold get sst/"
SOON_STALLED = "--object-store-timeout=1s"


def begin_loading(cluster, *options):
    """Returns the leader, a follower that cannot finish loading, and the files that it needs."""
    leader = cluster.add().start()
    revision = max(retry(leader.client.put, key, value).header.revision for key, value in COLD.items())
    wait_for("a checkpoint", lambda: metric(leader, "t4_checkpoint_revision") >= revision)
    follower = cluster.add(*options)
    follower.store.control(WITHHOLD)
    follower.start(wait=False)
    cluster.settle()
    assert follower.status()["hydrated"] is False
    return leader, follower, list(Path(cluster.store.path, "sst+").iterdir())


def retire(cluster, leader, files):
    """Writes until the files are gone, and the log that could rebuild them."""
    def is_done():
        leader.client.compact(leader.client.put(b"hot", os.urandom(500)).header.revision)
        manifest = Path(cluster.store.path, "manifest+", "latest").read_bytes()
        return not any(file.exists() for file in files) and b"archive-index 0\n" not in manifest

    wait_for("the leader to retire the checkpoint", is_done)


def cold(server):
    """Raises on DataLoss, because retry() repeats only what is unavailable."""
    return {kv.key: kv.value for kv in retry(server.client.range, b"cold", b"cole").kvs}


def frozen():
    with Cluster(*OFTEN) as cluster:
        leader, follower, files = begin_loading(cluster, "--object-store-timeout=10m")
        with follower.frozen():
            retire(cluster, leader, files)
            follower.store.control()
        values = cold(follower)
        cluster.settle()
        return values, follower.log()


def stalled():
    with Cluster(*OFTEN) as cluster:
        leader, follower, files = begin_loading(cluster, SOON_STALLED)
        retire(cluster, leader, files)
        follower.store.control()
        values = cold(follower)
        cluster.settle()
        return values, follower.log()


def elected():
    with Cluster(*OFTEN) as cluster:
        leader, follower, files = begin_loading(cluster, SOON_STALLED)
        retire(cluster, leader, files)
        retry(follower.client.put, b"last")
        leader.stop()
        wait_for("the follower to lead", follower.leads)
        follower.store.control()
        return cold(follower), follower.log()


def restarted():
    with Cluster(*OFTEN) as cluster:
        leader, follower, files = begin_loading(cluster, SOON_STALLED)
        retire(cluster, leader, files)
        leader.stop()
        leader.options.append("--checkpoint-interval=1h")
        leader.start(wait=False)
        follower.stop()
        cluster.settle()
        follower.store.control()
        follower.start(wait=False)
        return cold(follower), follower.log()


def overtaken():
    """The server has won the lock, and is about to read the log that its successor then removes."""
    with Cluster(*OFTEN, "--follower-wait-mode=none") as cluster:
        first = cluster.add("--log-level=debug").start()
        for key, value in COLD.items():
            retry(first.client.put, key, value)
        first.kill()
        first.store.control("hold get wal/")
        first.start(wait=False)
        wait_for("the read", lambda: "holding a request for wal/" in first.log())
        with first.frozen():
            second = cluster.add("--take-over-now").start()
            retire(cluster, second, list(Path(cluster.store.path, "sst+").glob("*")))
            first.store.control()
        cluster.settle(0)
        return cold(first), first.log()


def takes_over():
    """A single server checks the log before it takes the lock, and the leader removes that log."""
    with Cluster(*OFTEN) as cluster:
        first, second = cluster.add(), cluster.add("--take-over-now", "--log-level=debug", "--object-store-timeout=10m")
        first.peer = second.peer = None
        first.start()
        for key, value in COLD.items():
            first.client.put(key, value)
        wait_for("a checkpoint", lambda: metric(first, "t4_checkpoints_total"))
        second.store.control("hold get wal/", "hold list wal/")
        second.start(wait=False)
        wait_for("the read", lambda: "holding a request for wal/" in second.log())
        for _ in range(2):
            retire(cluster, first, [*Path(cluster.store.path, "sst+").glob("*"), *Path(cluster.store.path, "log+").glob("*")])
        second.store.control()
        second.wait_ready()
        return cold(second), second.log()


def hands_over():
    """The server that gets no files is made the leader. Returns the old value of a key that it lacks."""
    with Cluster(*OFTEN) as cluster:
        complete, loading, _ = begin_loading(cluster, SOON_STALLED)
        retry(complete.client.call, "Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=loading.id()))
        wait_for("the warning", lambda: "the leader cannot take all writes" in complete.page("/readyz")[1])
        wait_for("the handover", complete.leads)
        return retry(loading.client.put, b"cold0", prev_kv=True).prev_kv.value


CASES = {"was deposed while it read the log": overtaken, "takes over from a single server": takes_over,
         "was frozen meanwhile": frozen, "kept following, but got no file": stalled,
         "is elected afterwards": elected, "is restarted afterwards": restarted}
with ThreadPoolExecutor(len(CASES) + 1) as pool:  # they mostly wait
    handover = pool.submit(hands_over)
    for what, future in {what: pool.submit(case) for what, case in CASES.items()}.items():
        read, log = future.result()
        tap.ok(read == COLD, "a follower that %s has every key" % what)
        tap.ok(" ERROR " not in log, "... and reports no damage", log)
    tap.equal(handover.result(), COLD[b"cold0"], "a leader that gets no file tells its followers, and hands over")
tap.done()
