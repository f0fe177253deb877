#!/usr/bin/python3
"""334_lost_lock.t - the lock or the manifest is deleted, damaged or set back under running servers.

The cases mostly wait for the leader's next check, so they run side by side.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import pathlib
import shutil
import subprocess
import sys
import traceback

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from storetest import metric

LOCK, MANIFEST = "leader-lock", "manifest/latest"
ASYNC, SHORT_LEASE = "--wal-sync-upload=false", "--leadership-lease=2s"
DURABLE = (("t4-durability", "object"),)
WORDS = {"deleted": " is missing", "damaged": " is damaged", "older": " was replaced by an older version"}


def path(cluster, key):
    return pathlib.Path(cluster.store.path, key.replace("/", "+/"))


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


def single(cluster, *options):
    server = cluster.add(*options)
    server.peer = None
    return server


def durable_put(server, key):
    return server.client.begin("KV/Put", api.PutRequest(key=key), metadata=DURABLE)


def says(server, words):
    wait_for(words, lambda: words in server.page("/readyz")[1], 60)


def refuses(server, words):
    server.start(wait=False)
    assert server.wait(60) == 1 and words in server.log()


def t4(*words):
    done = subprocess.run([os.path.join(t4test.BUILD_DIR, "t4"), *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def checkpoint(server):
    revision = retry(lambda: durable_put(server, b"key").result()).header.revision
    wait_for("a checkpoint", lambda: server.status()["checkpoint_revision"] >= revision)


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


def snapshot_without_store(cluster):
    """a synchronous server without its prefix gives a snapshot, and keeps a new database out"""
    server, _ = in_second_term(cluster, SHORT_LEASE)
    empty(cluster)
    says(server, "t4 snapshot save")
    t4("snapshot", "save", cluster.store.path + ".db", "--endpoints=" + server.address)
    refuses(single(cluster), "has cluster but no leader-lock")


def deleted_prefix(cluster):
    """a cluster reports a deleted prefix, and calls nothing durable until it is back"""
    leader = cluster.start(2)[0]
    durable_put(leader, b"before").result()
    away = empty(cluster)
    wait_for("the loss", lambda: leader.client.range(b"before") and leader.status()["store_lost"], 60)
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
    refuses(cluster.add(), "t4 store reseed")
    assert not path(cluster, LOCK).exists()


def outage(cluster):
    """in an outage, a cluster's leader is degraded, but has lost nothing"""
    leader = cluster.start(2)[0]
    with cluster.store_outage():
        write = durable_put(leader, b"a")
        says(leader, "degraded: object store: ")
        assert leader.is_ready() and not leader.client.status().errors and not leader.status()["store_lost"]
    write.result()


def run(case):
    """Returns what went wrong."""
    try:
        with Cluster("--election-timeout=3000") as cluster:
            case[0](cluster, *case[1:])
    except Exception:
        return traceback.format_exc()
    return ""


CASES = [*((is_rewritten, LOCK, fault, mode) for fault in WORDS for mode in (ASYNC, SHORT_LEASE)),
         *((is_rewritten, MANIFEST, fault, SHORT_LEASE) for fault in WORDS),
         (old_lock,), (prefix_set_back,), (snapshot_without_store,), (deleted_prefix,), (old_lock_in_cluster,),
         (replaced_server, "leader"), (replaced_server, "follower"), (outage,)]
TAP = t4test.Tap()
with concurrent.futures.ThreadPoolExecutor(9) as pool:
    for (test, *details), failure in zip(CASES, pool.map(run, CASES), strict=True):
        TAP.ok(not failure, ", ".join([*details, test.__doc__]), failure)
TAP.done()
