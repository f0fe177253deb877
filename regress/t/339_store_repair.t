#!/usr/bin/env python3
"""339_store_repair.t - servers put back what the store has lost, or give up only history.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from storetest import metric

TAP = t4test.Tap()
OFTEN = ("--checkpoint-interval=100ms", "--upload-max-age=10ms")
RARELY = "--checkpoint-interval=1h"


def objects(cluster, folder):
    return sorted(path for path in Path(cluster.store.path, folder + "+").rglob("*") if path.is_file())


def first_kept_slot(cluster):
    found = re.search(rb"^archive-slot (\d+)", Path(cluster.store.path, "manifest+", "latest").read_bytes(), re.M)
    return int(found[1]) if found else 0


def manifest_term(cluster):
    return int(re.search(rb"^term (\d+)", Path(cluster.store.path, "manifest+", "latest").read_bytes(), re.M)[1])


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


def stored(server, *keys):
    """Writes one segment for each key."""
    for key in keys:
        retry(server.client.call, "KV/Put", api.PutRequest(key=key, value=key), metadata=(("t4-durability", "object"),))


def single(cluster, *options):
    server = cluster.add(*options)
    server.peer = None
    return server.start()


def command(cluster, *words):
    return subprocess.run([t4test.T4.binary, *words, "--object-store=" + cluster.store.plain_url],
                          capture_output=True, text=True, check=False)


def logged(server, text, times=1):
    wait_for(text, lambda: server.log().count(text) >= times)


def check_store(cluster, leader, name, *options):
    """Waits for the repair, and then uses the store without any of the disks."""
    wait_for("the repair", lambda: not is_degraded(leader) and command(cluster, "verify", *options).returncode == 0)
    expected = contents(leader)
    for server in cluster.running():
        server.stop()
    run = command(cluster, "verify", "--deep", *options)
    TAP.ok(run.returncode == 0, name + ": t4 verify finds nothing wrong", run.stdout, run.stderr)
    fresh = single(cluster, *options)
    TAP.ok(contents(fresh) == expected, name + ": an empty disk gets every write")
    return fresh


def failover(cluster):
    """The leader dies first, and no checkpoint has the lost entries."""
    old, new = cluster.start(2)
    stored(old, b"a", b"b", b"c", b"d", b"e")
    expected, slots = contents(new), objects(cluster, "wal")
    old.kill()
    slots[0].unlink()
    flip(slots[-4])
    slots[-2].unlink()
    cluster.settle()
    TAP.equal(contents(new), expected, "a follower takes over although a fence and two segments are lost")
    check_store(cluster, new, "segments from a follower's log")
    TAP.equal(first_kept_slot(cluster), 0, "no history was given up")


def killed(cluster):
    """The directory does not remember how far it had uploaded."""
    server = single(cluster)
    for harm, which in ((Path.unlink, -3), (flip, -3), (flip, -1)):
        stored(server, *(os.urandom(4) for _ in range(4)))
        expected, revision = contents(server), server.client.status().header.revision
        server.kill()
        harm(objects(cluster, "wal")[which])
        server.start()
        TAP.ok(contents(server) == expected and server.client.status().header.revision == revision,
               "a killed server starts after %s of segment %d" % (harm.__name__, which))
    check_store(cluster, server, "segments from the own log").stop()
    objects(cluster, "wal")[0].unlink()
    TAP.ok(contents(single(cluster)) == expected, "an empty disk replaces a lost fence")


def long_gap(cluster):
    """Nothing tells where the lost segments ended, so they cannot be rebuilt."""
    server = single(cluster, RARELY)
    stored(server, b"a", b"b", b"c", b"d", b"e")
    server.kill()
    lost = objects(cluster, "wal")[-4:-2]
    away = [path.rename(Path(cluster.store.folder, path.name)) for path in lost]
    logged(server.start(), "to cover a gap")
    wait_for("the report", lambda: "wal/" in server.page("/readyz")[1])
    server.stop()
    fresh = single(cluster)
    TAP.equal(len(contents(fresh)), 5, "a checkpoint covers a long gap at once")
    logged(fresh, "set aside the log")
    last = check_store(cluster, fresh, "a gap that lasts")
    TAP.equal(command(cluster, "gc").returncode, 0, "t4 gc works beside the history that is set aside")
    for path, origin in zip(away, lost, strict=True):
        path.rename(origin)
    wait_for("the history", lambda: first_kept_slot(cluster) == 0, 30)
    check_store(cluster, last, "segments that return after their history was set aside")


def without_server(cluster):
    """The command cannot rebuild a segment, because it has no local log."""
    server = single(cluster)
    checkpointed(server, b"a", b"b", b"c")
    server.stop()
    lost = objects(cluster, "wal")[-2]
    away = lost.rename(Path(cluster.store.folder, "away"))

    for words in ([], ["--force"]):
        run = command(cluster, "store", "repair", *words)
        TAP.ok(run.returncode == 0 and "is set aside" in run.stdout and first_kept_slot(cluster) > 0 and
               command(cluster, "gc").returncode == 0 and command(cluster, "verify", "--deep").returncode == 0,
               "t4 store repair %s leaves a store without a gap" % words, run.stdout, run.stderr)
        command(cluster, "gc", "--retire", "--history-retention=0", "--dry-run")
        command(cluster, "gc")
        away.rename(lost)
        run = command(cluster, "store", "repair")
        TAP.ok("can be restored again" in run.stdout and first_kept_slot(cluster) == 0 and
               command(cluster, "verify", "--deep").returncode == 0, "and brings the history back with the object, even after a preview of its end", run.stdout, run.stderr)
        command(cluster, "gc")
        lost = objects(cluster, "log")[0]
        lost.rename(away)
    run = command(cluster, "store", "repair", "--accept-loss")
    command(cluster, "gc")
    away.rename(lost)
    TAP.ok(run.returncode == 0 and command(cluster, "store", "repair").returncode == 0 and first_kept_slot(cluster) > 0,
           "with --accept-loss it is gone", run.stdout, run.stderr)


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
    logged(behind, "will be set aside")
    TAP.ok(not lost.exists(), "its fence leaves the slot free")
    away.rename(lost)
    check_store(cluster, behind, "a segment that returns")
    TAP.equal(first_kept_slot(cluster), 0, "and no history was given up")


def whole_log(cluster):
    server = single(cluster)
    checkpointed(server, b"a", b"b")
    for path in objects(cluster, "wal"):
        path.unlink()
    wait_for("an archive", lambda: stored(server, *[b"c"] * 10) or objects(cluster, "log"))
    check_store(cluster, server, "all segments of a running leader")
    TAP.equal(first_kept_slot(cluster), 0, "and all its history")


def run_indexes(cluster):
    server = single(cluster)
    checkpointed(server, b"a", b"b", b"c", b"d", b"e")
    server.stop()
    for path in objects(cluster, "run"):
        path.unlink()
    check_store(cluster, server.start(), "all run indexes")
    TAP.ok("WARN set aside" not in server.log(), "with every checkpoint", server.log())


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
    logged(server, "will be set aside")
    TAP.ok(newest.read_bytes().startswith(good), "the newest checkpoint object is written again")
    logged(server, "set aside an older checkpoint", 2)
    check_store(cluster, server, "lost checkpoint objects")


def old_files(cluster, has_changed=False):
    """Only the engine has the records, among them old versions, a tombstone and a lease's keys."""
    server = single(cluster)
    client = server.client
    client.call("Lease/LeaseGrant", api.LeaseGrantRequest(ID=7, TTL=3600))
    for number in range(70):
        client.put(b"k%02d" % (number % 50), os.urandom(2000), lease=7 if 20 <= number < 30 else 0)
    client.call("KV/DeleteRange", api.DeleteRangeRequest(key=b"k30"))
    wait_for("the end of the early log", lambda: checkpointed(server, b"k40") or first_kept_slot(cluster) > 0)
    server.stop()
    if has_changed:
        server.options.append(RARELY)
        retry(server.start().client.put, b"k20", b"without its lease")
        client.call("KV/Compact", api.CompactionRequest(revision=client.put(b"k00").header.revision, physical=True))
        server.stop()
        server.options.pop()
    for path in objects(cluster, "sst"):
        path.unlink()
    server.start()
    how = "wrote a new base" if has_changed else "rebuilt from the storage engine"
    wait_for(how, lambda: client.put(b"k41", os.urandom(5000)) and how in server.log())
    checkpointed(server, b"x", b"y", b"z")
    fresh = check_store(cluster, server, how)
    lease = fresh.client.call("Lease/LeaseTimeToLive", api.LeaseTimeToLiveRequest(ID=7, keys=True))
    TAP.equal(len(lease.keys), 10 - has_changed, how + ": the lease has its keys")


def changed_files(cluster):
    old_files(cluster, True)


def lost_last_segment(cluster):
    """Only the lock, which a change of members has rewritten, shows that the log was longer."""
    leader, follower, leaver = cluster.start(3)
    stored(leader, b"a", b"b")
    leaver.stop()
    cluster.settle()
    expected = contents(leader)
    t4test.kill_together([follower, leader])
    objects(cluster, "wal")[-1].unlink()
    leader.store.control("hold put wal/")
    for _ in range(2):
        term = manifest_term(cluster)
        leader.start(wait=False)
        wait_for("the swap before the fence", lambda term=term: manifest_term(cluster) > term, 20)
        leader.kill()
    leader.store.control()
    times = leader.log().count("no write is missing here")
    logged(leader.start(wait=False), "no write is missing here", times + 1)
    follower.start(wait=False)
    leader = cluster.settle()[0]
    TAP.equal(contents(leader), expected,
              "after a crash of all members, the last leader uploads a lost last segment again, even if it is interrupted")
    TAP.ok(retry(leader.client.put, b"c").header.revision < 10, "without a jump")
    check_store(cluster, leader, "a lost last segment")


def futile_elections(cluster):
    """Some stores take one write a second to an object."""
    old, *others = cluster.start(3)
    lock = Path(cluster.store.path, "leader-lock")

    def term():
        return int(re.search(rb"^term (\d+)", lock.read_bytes(), re.M)[1])

    first = term()
    old.pause()
    flip(Path(cluster.store.path, "manifest+", "latest"))
    old.kill()
    began = time.monotonic()
    wait_for("three elections", lambda: term() >= first + 3)
    TAP.ok(time.monotonic() - began > 4, "servers that cannot lead without a repair leave the lock alone for seconds")
    TAP.ok(re.search(r"manifest/latest is damaged.*run t4 recover", "".join(server.log() for server in others)), "they say what to do")
    run = command(cluster, "store", "repair")
    old.start(wait=False)
    TAP.ok(run.returncode == 0 and retry(others[0].client.put, b"k"), "and lead after it", run.stdout, run.stderr)


def run_part(part, *options):
    if part.__name__ in sys.argv[1:] or len(sys.argv) == 1:
        with Cluster(*OFTEN, *options) as servers:
            part(servers)


PARTS = ((long_gap,), (without_server,), (checkpoint_objects,), (changed_files, "--history-retention=0"),
         (old_files, "--history-retention=0"), (failover, RARELY, "--election-timeout=2000"), (killed, RARELY),
         (segment_returns, "--checkpoint-interval=2s"), (whole_log,), (run_indexes,),
         (lost_last_segment, RARELY, "--election-timeout=500"), (futile_elections, RARELY, "--election-timeout=500"))
for row in PARTS:
    run_part(*row)
TAP.done()
