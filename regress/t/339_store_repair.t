#!/usr/bin/python3
"""339_store_repair.t - running servers get past a lost segment, checkpoint object or file.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from storetest import metric

TAP = t4test.Tap()
OFTEN = ("--checkpoint-interval=100ms", "--upload-max-age=10ms")


def objects(cluster, folder):
    return sorted(path for path in Path(cluster.store.path, folder + "+").rglob("*") if path.is_file())


def first_kept_slot(cluster):
    found = re.search(rb"^archive-slot (\d+)", Path(cluster.store.path, "manifest+", "latest").read_bytes(), re.M)
    return int(found[1]) if found else 0


def checkpointed(server, *keys):
    for key in keys:
        revision = retry(server.client.put, key, key).header.revision
        wait_for("a checkpoint", lambda revision=revision: metric(server, "t4_checkpoint_revision") >= revision)


def contents(server):
    return {kv.key: (kv.value, kv.mod_revision) for kv in retry(server.client.range, b"\0", b"\0").kvs}


def is_degraded(server):
    return "degraded" in server.page("/readyz")[1]


def flip(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def single(cluster):
    server = cluster.add()
    server.peer = None
    return server.start()


def check_store(cluster, leader, name):
    """Waits for the repair, and then uses the store without any of the disks."""
    wait_for("the repair", lambda: not is_degraded(leader))
    expected = contents(leader)
    for server in cluster.running():
        server.stop()
    run = subprocess.run([t4test.T4.binary, "verify", "--deep", "--object-store=" + cluster.store.plain_url],
                         capture_output=True, text=True, check=False)
    TAP.ok(run.returncode == 0, name + ": t4 verify finds nothing wrong", run.stdout, run.stderr)
    TAP.ok(contents(single(cluster)) == expected, name + ": an empty disk gets every write")


def failover(cluster):
    cluster.start(2)
    old, new = cluster.settle()
    checkpointed(old, b"a", b"b", b"c", b"d")
    expected, lost = contents(old), objects(cluster, "wal")[-3]
    lost.unlink()
    old.kill()
    cluster.settle()
    TAP.equal(contents(new), expected, "a follower takes over although a segment is lost")
    wait_for("the report", lambda: is_degraded(new))
    TAP.ok(lost.name in new.page("/readyz")[1], "/readyz names the segment")
    check_store(cluster, new, "a lost segment")
    TAP.equal(first_kept_slot(cluster), int(lost.name) + 1, "the history after the gap stays")


def segment_returns(cluster):
    """The server that is elected has never seen the missing entries."""
    behind, other = cluster.add().start(), cluster.add()
    checkpointed(behind, b"a")
    behind.stop()
    checkpointed(other.start(), b"b", b"c", b"d")
    expected, lost = contents(other), objects(cluster, "wal")[-2]
    other.stop()
    away = lost.rename(Path(cluster.store.folder, "away"))
    behind.start()
    TAP.equal(contents(behind), expected, "a server whose log ends before the gap leads from the checkpoint")
    wait_for("several looks", lambda: metric(behind, "t4_checkpoint_failures_total") >= 2)
    TAP.ok(not lost.exists(), "its fence leaves the slot free")
    away.rename(lost)
    check_store(cluster, behind, "a segment that returns")
    TAP.equal(first_kept_slot(cluster), 0, "and no history was given up")


def damaged_segment(cluster):
    server = single(cluster)
    checkpointed(server, b"a", b"b")
    flip(objects(cluster, "wal")[-1])
    wait_for("an archive", lambda: server.client.put(b"c") and is_degraded(server))
    check_store(cluster, server, "a damaged segment under a single server")


def checkpoint_objects(cluster):
    server = single(cluster)
    checkpointed(server, b"a", b"b", b"c", b"d")
    server.stop()
    oldest, _, older, newest = objects(cluster, "checkpoint")
    good = newest.read_bytes().rpartition(b"\nrun-hash")[0]  # without the store's trailer, which changes
    oldest.unlink()
    flip(older)
    flip(newest)
    assert not newest.read_bytes().startswith(good)
    server.start()
    wait_for("the report", lambda: is_degraded(server))
    TAP.ok(newest.read_bytes().startswith(good), "the newest checkpoint object is written again")
    check_store(cluster, server, "lost checkpoint objects")
    TAP.ok(not older.exists(), "rounds of removal work again")


def old_files(cluster):
    """Only the engine has the records, among them old versions, a tombstone and a lease's keys."""
    server = single(cluster)
    client = server.client
    client.call("Lease/LeaseGrant", api.LeaseGrantRequest(ID=7, TTL=3600))
    for number in range(70):
        client.put(b"k%02d" % (number % 50), os.urandom(2000), lease=7 if 20 <= number < 30 else 0)
    client.call("KV/DeleteRange", api.DeleteRangeRequest(key=b"k30"))
    wait_for("the end of the early log", lambda: checkpointed(server, b"k40") or first_kept_slot(cluster) > 0)
    server.stop()
    for path in objects(cluster, "sst"):
        path.unlink()
    server.start()
    wait_for("a fold", lambda: client.put(b"k41", os.urandom(5000)) and metric(server, "t4_checkpoint_folds_total") > 0)
    TAP.ok("rebuilt from the storage engine" in server.log(), "a file that is older than the log comes from the engine")
    checkpointed(server, b"x", b"y", b"z")
    wait_for("the older checkpoints to go", lambda: metric(server, "t4_checkpoints_kept") <= 2)
    check_store(cluster, server, "lost files")


for part, *options in ((failover, "--election-timeout=2000"), (segment_returns,), (damaged_segment,),
                       (checkpoint_objects,), (old_files, "--history-retention=0")):
    if part.__name__ in sys.argv[1:] or len(sys.argv) == 1:
        with Cluster(*OFTEN, *options) as servers:
            part(servers)
TAP.done()
