#!/usr/bin/env python3
"""334_lost_lock.t - the lock or the manifest is deleted, damaged or set back under running servers.

The cases mostly wait for the leader's next check, so they run side by side.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

from clustertest import retry, wait_for
from etcdclient import api
from losstest import ASYNC, DURABLE, checkpoint, durable_put, path, run_cases, says, single, t4
from storetest import Store, metric
from t4test import T4, kill_together

LOCK, MANIFEST = "leader-lock", "manifest/latest"
SHORT_LEASE = "--leadership-lease=2s"
WORDS = {"deleted": " is missing", "damaged": " is damaged", "older": " was replaced by an older version"}


def replace(cluster, key, content):
    new = pathlib.Path(cluster.store.path + ".new")
    new.write_bytes(content)
    new.rename(path(cluster, key))


def empty(cluster):
    """Returns the folder that has the objects now."""
    away = pathlib.Path(cluster.store.path + ".away")
    away.mkdir()
    for entry in sorted(pathlib.Path(cluster.store.path).glob("[a-z]*")):
        entry.rename(away / entry.name)
    return away


def refuses(server, words):
    server.start(wait=False)
    assert server.wait(60) == 1 and words in server.log()


def in_second_term(cluster, *options):
    """Returns a single server, and the lock and the manifest that its first term left."""
    server = single(cluster, *options)
    server.start()
    server.stop()
    old = {key: path(cluster, key).read_bytes() for key in (LOCK, MANIFEST)}
    server.start()
    retry(server.client.put, b"before")
    return server, old


def is_rewritten(cluster, key, fault, mode):
    """a single server reports and rewrites it"""
    server, old = in_second_term(cluster, mode, "--checkpoint-interval=500ms")
    old[MANIFEST] = path(cluster, MANIFEST).read_bytes()  # with the leader's own term
    checkpoint(server)
    if fault == "deleted":
        path(cluster, key).unlink()
    else:
        replace(cluster, key, old[key] if fault == "older" else old[key].replace(b"term", b"tern"))
    write = durable_put(server, b"during")  # it makes a checkpoint due
    wait_for("the report", lambda: key + WORDS[fault] in server.log() and "uploads are paused" in server.log(), 60)
    acknowledged = write.exception() is None
    checkpoint(server)
    assert metric(server, "t4_store_lost") == 0 and server.stop() == 0
    t4("verify", "--deep", "--object-store=" + cluster.store.plain_url)
    fresh = single(cluster)
    fresh.start()
    assert retry(fresh.client.range, b"before").kvs and (fresh.client.range(b"during").kvs or not acknowledged)


def old_lock(cluster):
    """no server takes the running leader's term from an older lock"""
    server, old = in_second_term(cluster, ASYNC)
    server.store.control("readonly")  # or it would repair the lock
    replace(cluster, LOCK, old[LOCK])
    refuses(single(cluster, ASYNC), WORDS["older"])
    refuses(cluster.add(), WORDS["older"])
    assert path(cluster, LOCK).read_bytes() == old[LOCK]
    replace(cluster, MANIFEST, old[MANIFEST])
    second = single(cluster, ASYNC)
    refuses(second, "were replaced by older versions")
    second.start()  # as a supervisor would
    assert retry(second.client.put, b"a").header.revision > 2**36
    server.kill()


def prefix_set_back(cluster):
    """a new manifest does not hide that the whole prefix was set back"""
    server = single(cluster, ASYNC, "--checkpoint-interval=500ms")
    server.start()
    checkpoint(server)
    with server.frozen():
        copy = shutil.copytree(cluster.store.path, cluster.store.path + ".copy")
    checkpoint(server)
    with server.frozen():
        empty(cluster)
        shutil.copytree(copy, cluster.store.path, dirs_exist_ok=True)
    old = path(cluster, MANIFEST).read_bytes()
    server.client.put(b"after")
    says(server, MANIFEST + WORDS["older"])
    assert "would lose everything: no server can start" in server.status()["at_stake"]
    assert server.stop() == 0 and path(cluster, MANIFEST).read_bytes() == old


def follower_of_set_back_prefix(cluster):
    """a follower that has applied more than a store without members has does not use the revisions again"""
    leader = cluster.start(1)[0]
    durable_put(leader, b"early").result()
    with leader.frozen():
        copy = shutil.copytree(cluster.store.path, cluster.store.path + ".copy")
    follower = cluster.add().start()
    cluster.settle()
    for _ in range(3):  # its log notes how far the store had come, and a start applies that much
        durable_put(leader, b"seen").result()
        retry(follower.client.range, b"seen")
    follower.kill()
    last = retry(leader.client.put, b"unseen").header.revision
    leader.kill()
    empty(cluster)
    shutil.copytree(copy, cluster.store.path, dirs_exist_ok=True)
    assert retry(follower.start().client.put, b"next").header.revision > last
    assert follower.client.range(b"seen").kvs


def snapshot_without_store(cluster):
    """a synchronous server without its prefix gives a snapshot, and keeps a new database out"""
    server, _ = in_second_term(cluster, SHORT_LEASE)
    empty(cluster)
    says(server, "t4 recover")
    save = ["snapshot", "save", cluster.store.path + ".db", "--endpoints=" + server.address]
    t4(*save, "--consistency=s")
    refuses(single(cluster), "has cluster but no leader-lock")


def deleted_prefix(cluster):
    """a cluster reports a deleted prefix, and calls nothing durable until it is back"""
    leader, follower = cluster.start(2)
    durable_put(leader, b"before").result()
    away = empty(cluster)
    says(follower, "degraded: object store: leader-lock is missing")
    says(leader, "degraded: object store: leader-lock is missing and manifest/latest is missing")
    assert [metric(leader, "t4_store_" + name) for name in ("lost", "degraded", "losses_total")] == [1, 1, 1]
    read = leader.client.begin("KV/Range", api.RangeRequest(key=b"before"), metadata=DURABLE)
    t4("snapshot", "save", cluster.store.path + ".db", "--endpoints=" + leader.address)
    write = durable_put(leader, b"durable")
    leader.client.put(b"ordinary")
    for name in (LOCK, "manifest+"):
        (away / name).rename(path(cluster, name))
    says(leader, "object store: wal/")
    assert not read.done() and not write.done()
    shutil.copytree(away / "wal+", path(cluster, "wal+"), dirs_exist_ok=True)
    assert read.result().kvs and write.result()
    assert not leader.status()["degraded"]


def old_lock_in_cluster(cluster):
    """a cluster's leader reports an older lock, and keeps its members"""
    leader = cluster.start(1)[0]
    old = path(cluster, LOCK).read_bytes()
    cluster.start(1)
    replace(cluster, LOCK, old)
    wait_for("the loss", lambda: leader.client.range(b"a") and leader.status()["store_lost"], 60)
    says(leader, LOCK + WORDS["older"])
    leader.client.put(b"a")


def replaced_server(cluster, role):
    """a replaced server creates no database in an idle cluster's emptied prefix"""
    servers = cluster.start(2)
    empty(cluster)
    servers[role == "follower"].kill()
    wait_for("the mark", path(cluster, "cluster").exists, 60)
    refuses(cluster.add(), "t4 recover")
    assert not path(cluster, LOCK).exists()


def patient_cluster(cluster, others):
    """a new cluster member waits for the mark of servers that do not know it"""
    old = []
    if others == "a leader":
        old = cluster.start(1)
    elif others == "a voter without a majority":
        for _ in range(3):
            cluster.add("--elections=majority").start(wait=False)
        wait_for("the voters", lambda: all(server.status().get("voters") == 3 for server in cluster.running()))
        old = [wait_for("a follower", lambda: next((server for server in cluster.running() if not server.leads()), None))]
        kill_together([server for server in cluster.running() if server not in old])
        wait_for("the loss of its leader", lambda: not old[0].is_ready())
    elif others == "a follower whose leader is cut off from the store":
        leader, *old = cluster.start(2)
        leader.store.control("hold any *")
    new = cluster.add()
    new.environment["T4TEST_NEW_PREFIX"] = "0"
    if not old:
        new.start(wait=False)
        wait_for("the wait", lambda: "waiting before creating" in new.log())
        new.kill()
        assert retry(new.start().client.put, b"a") and new.log().count("waiting before creating") == 2
        return
    with old[0].frozen():
        empty(cluster)
        new.start(wait=False)
        wait_for("its look at the store", lambda: "store is empty" in new.log() or "store was empty" in new.log())
    assert not path(cluster, LOCK).exists() and new.wait(60) == 1 and "t4 recover" in new.log()
    assert not path(cluster, LOCK).exists()


def idle(cluster):
    """an idle server notices"""
    server, _ = in_second_term(cluster, ASYNC)
    server.stop()
    server.start()
    path(cluster, MANIFEST).unlink()
    wait_for("the report", lambda: metric(server, "t4_store_losses_total") == 1, 60)


def faster_server(cluster, kind):
    """a new server that creates a database before the mark gives way, and the old ones go on"""
    if kind == "cluster":
        *old, gone = cluster.start(3)
    else:
        old = [in_second_term(cluster, ASYNC)[0]]
    old[0].client.put(b"before")
    with cluster.store_outage(list(cluster.servers)):
        empty(cluster)
        new = single(cluster)
        if kind == "cluster":
            gone.kill()
            new.peer = gone.peer
        new.start()
        retry(new.client.put, b"new")  # being dialed proves nothing
    assert new.wait(60) == 1 and "running servers still have the database" in new.log()
    refuses(new, "running servers still have the database")
    # Three checks refuse this second start, and any may come first.
    assert ("do not belong to one cluster" in new.log() or "holds another database" in new.log() or
            new.log().count("running servers still have the database") == 2)
    for server in old:
        says(server, "another database")
        assert [kv.key for kv in server.client.range(b"a", range_end=b"z", serializable=True).kvs] == [b"before"]


def restored_prefix(cluster, state):
    """voters leave a prefix to a restored database, and write nothing there"""
    for _ in range(3):
        cluster.add("--elections=majority").start(wait=False)
    old = cluster.running()
    wait_for("the voters", lambda: any(server.status().get("voters") == 3 for server in old))
    retry(old[0].client.put, b"before")
    new, snapshot = single(cluster), os.path.join(old[0].directory, "snapshot.db")
    t4("snapshot", "save", snapshot, "--endpoints=" + old[0].address)
    with cluster.store_outage(old):
        kill_together(old if state == "stopped" else ())
        empty(cluster)
        t4("snapshot", "restore", snapshot, "--data-dir=" + new.data_dir, "--object-store=" + cluster.store.plain_url)
    if state == "stopped":
        for server in old:
            server.start(wait=False)
    else:  # a change of members makes the leader look now; each server also does once a minute
        old = [wait_for("a leader", lambda: next((server for server in old if server.leads()), None))]
        member = api.MemberAddRequest(peerURLs=["http://" + old[0].metrics_address])
        assert old[0].client.begin("Cluster/MemberAdd", member, timeout=60).exception()
    for server in old:
        assert server.wait(300) == 1 and "holds another database" in server.log()
    assert not path(cluster, "servers").exists()
    new.start()
    retry(new.client.put, b"restored")


def repair(cluster, store=None):
    """Returns the command's words. The store, if any, adds faults."""
    place = store.options() if store else ["--object-store=" + cluster.store.plain_url]
    return ["store", "repair", "--leadership-lease=500ms", *place]


def unfinished_repair(cluster):
    """no command or server takes a lock that a repair has not released; then a deposed server does, even if it meets another repair"""
    deposed, last = single(cluster, SHORT_LEASE), single(cluster, "--take-over-now", "--leadership-lease=10m")
    deposed.start()
    last.start().client.put(b"before")
    last.client.put(b"later")
    wait_for("the news", lambda: "deposed" in deposed.log())
    last.kill()
    with deposed.frozen(), Store(cluster.store.plain_url) as slow:
        path(cluster, LOCK).unlink()
        slow.control("hold-answer put " + LOCK)
        with subprocess.Popen([T4.binary, *repair(cluster, slow)], stdout=subprocess.DEVNULL) as command:
            try:
                wait_for("a new lock", path(cluster, LOCK).exists)
            finally:
                command.kill()
        lock, seen = path(cluster, LOCK).read_bytes(), len(deposed.store.requests())
    restore = [T4.binary, "restore", "--to-revision=2", "--in-place", "--object-store=" + cluster.store.plain_url]
    done = subprocess.run(restore, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1 and "is in use" in done.stderr, done
    refuses(single(cluster), "may be on that disk only")
    wait_for("looks that outlast the lease", lambda: deposed.store.requests()[seen:].count(f"get {LOCK} OK") >= 4)
    assert path(cluster, LOCK).read_bytes() == lock and "restarting" not in deposed.log()
    deposed.store.control("hold put probe/")
    t4(*repair(cluster))
    wait_for("its return", lambda: "restarting" in deposed.log(), 30)
    with Store(cluster.store.plain_url) as failing:
        failing.control(f"fail put {LOCK} 100 denied")
        assert subprocess.run([T4.binary, *repair(cluster, failing), "--force"], capture_output=True, timeout=60, check=False).returncode
    seen = len(deposed.log())
    deposed.store.control()
    wait_for("a look at the unfinished repair", lambda: "replaced by an older version" in deposed.log()[seen:], 30)
    t4(*repair(cluster))
    assert retry(deposed.client.range, b"later").kvs


def member_awaits_repair(cluster):
    """a member that started without the lock leads after a repair, although another server led last"""
    member = cluster.add("--elections=lock").start()  # a voter waits for t4 recover instead
    durable_put(member, b"first").result()
    member.stop()
    last = single(cluster)
    last.start().client.put(b"before")
    last.stop()
    path(cluster, LOCK).unlink()
    member.start(wait=False)
    retry(member.client.range, b"first", serializable=True)
    t4(*repair(cluster))
    assert wait_for("a leader", lambda: member.client.range(b"before"), 60).kvs


def outage(cluster):
    """in an outage, a cluster's leader is degraded, but has lost nothing"""
    leader = cluster.start(2)[0]
    with cluster.store_outage():
        write = durable_put(leader, b"a")
        says(leader, "degraded: object store: ")
        assert leader.is_ready() and not leader.client.status().errors and not leader.status()["store_lost"]
    write.result()


CASES = [*((patient_cluster, others) for others in ("a leader", "a voter without a majority", "nobody",
                                                    "a follower whose leader is cut off from the store")),
         (restored_prefix, "running"), (restored_prefix, "stopped"), (unfinished_repair,), (member_awaits_repair,),
         *((is_rewritten, LOCK, fault, mode) for fault in WORDS for mode in (ASYNC, SHORT_LEASE)),
         *((is_rewritten, MANIFEST, fault, SHORT_LEASE) for fault in WORDS),
         (old_lock,), (prefix_set_back,), (follower_of_set_back_prefix,),
         (snapshot_without_store,), (deleted_prefix,), (old_lock_in_cluster,),
         (replaced_server, "leader"), (replaced_server, "follower"), (outage,), (idle,),
         (faster_server, "cluster"), (faster_server, "single")]
run_cases(CASES)
