#!/usr/bin/env python3
"""349_idle_repair.t - what the scrub finds is repaired without any request.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import retry, wait_for
from etcdclient import Client, api
from fleettest import FleetMember
from losstest import checkpoint, durable_put, run_cases, single, t4

SCRUB = ("--scrub-interval=2s", "--scrub-rate=1GiB")
OFTEN = "--checkpoint-interval=300ms"


def objects(folder, *kinds):
    found = sorted(path for kind in kinds for path in Path(folder, kind + "+").rglob("*") if path.is_file())
    assert found
    return found


def remove(paths):
    for path in paths:
        path.unlink(missing_ok=True)


def flip(path):
    data = bytearray(path.read_bytes())
    data[60] ^= 1
    path.write_bytes(data)


def url(cluster):
    return "--object-store=" + cluster.store.plain_url


def becomes_whole(*store):
    def is_whole():
        time.sleep(0.5)  # a look costs a process
        return subprocess.run([t4test.T4.binary, "verify", "--deep", *store], capture_output=True, check=False).returncode == 0

    wait_for("the repair", is_whole)


def contents(server):
    return list(retry(server.client.range, b"\0", b"\0").kvs)


def survives(cluster, server, *options):
    becomes_whole(url(cluster), *options)
    expected = contents(server)
    server.stop()
    assert contents(single(cluster, *options).start()) == expected


def archived(cluster, first=lambda _: None):
    server = single(cluster, *SCRUB, OFTEN).start()
    first(server)
    for i in range(70):
        durable_put(server, b"%d" % i).result()
    wait_for("the removal of segments", lambda: len(objects(cluster.store.path, "wal")) < 10)
    return server


def archive(cluster):
    """an archive and a fence below the floor are rebuilt; a later leader gives up that history"""
    server = archived(cluster)
    for harm, kind in ((flip, "log"), (Path.unlink, "wal")):
        harm(objects(cluster.store.path, kind)[0])
        becomes_whole(url(cluster))
    assert "WARN set aside" not in server.log()
    server.stop()
    remove(objects(cluster.store.path, "log", "wal"))
    survives(cluster, server.start())
    assert "set aside the log" in server.log()


def damaged_archive(cluster):
    """t4 verify --deep accepts a damaged archive that was set aside, also above an older checkpoint"""
    server = archived(cluster, checkpoint)
    server.stop()
    for path in objects(cluster.store.path, "log"):
        flip(path)
    survives(cluster, server.start())
    assert "set aside the log" in server.log()


def built_in(_):
    """the built-in store is repaired before its first upload"""
    with t4test.T4([*SCRUB, OFTEN, "--upload-max-age=10ms"]) as server:
        client = Client(server.start().address)
        client.put(b"k")
        client.close()
        wait_for("a checkpoint", lambda: " checkpoint index" in server.log())
        server.stop()
        remove(objects(server.data_dir + "/store", "sst"))
        server.start()
        becomes_whole("--object-store=file://%s/store" % server.data_dir)


def branch(cluster):
    """a branch rebuilds its parent's file, and writes a base of its own if it cannot"""
    parent = single(cluster, OFTEN).start()
    checkpoint(parent)
    parent.stop()
    t4("branch", "fork", "b", url(cluster))
    child = single(cluster, "--branch=b", *SCRUB, OFTEN).start()
    retry(child.client.call, "Maintenance/HashKV", api.HashKVRequest())  # waits for all files
    remove(objects(cluster.store.path, "sst"))
    becomes_whole(url(cluster))
    remove(objects(cluster.store.path, "run"))
    wait_for("the repair", lambda: "WARN set aside" in child.log())
    survives(cluster, child, "--branch=b")


def restored(cluster):
    """a lost restore is not undone"""
    server = single(cluster, *SCRUB, OFTEN).start()
    checkpoint(server)
    server.client.put(b"undone")
    t4("restore", "--in-place", "--to-revision=2", "--endpoints=" + server.address)
    retry(server.client.call, "Maintenance/HashKV", api.HashKVRequest())
    remove(objects(cluster.store.path, "run", "sst"))
    survives(cluster, server)


def sleeper(cluster):
    """only the directory of a sleeper in a sealed fleet has its keys"""
    keys = Path(cluster.store.folder, "keys")
    keys.write_text("one:" + "1a" * 32)
    keys.chmod(0o600)
    cluster.store.plain_url = "seal+" + cluster.store.plain_url
    seal = "--plugin-option=seal.key_file=%s" % keys
    server = cluster.add("--fleet", seal, *SCRUB, OFTEN, "--sleep-after=2s", kind=FleetMember)
    server.start(wait=False)
    cluster.settle()
    folder = server.create("red", no_auth=True)["url"].split("file://")[1]
    wait_for("checkpoints", lambda: server.rest("red").put("/keys/a", b"1").status < 300 and
             len(list(Path(folder).glob("checkpoint+/*/*/*"))) > 1)
    server.wait_state("red", "asleep")
    for path in objects(folder, "sst", "run", "checkpoint", "wal"):
        flip(path)
    becomes_whole("--object-store=seal+file://" + folder, seal)
    server.stop()
    shutil.rmtree(server.data_dir)
    server.start(wait=False)
    wait_for("the key", lambda: server.rest("red").get("/keys/a").status == 200)


def sleepers_history(cluster):
    """one short wake repairs lost history, and does not take it for whole before"""
    server = cluster.add("--fleet", *SCRUB, OFTEN, "--sleep-after=200ms", kind=FleetMember)
    server.start(wait=False)
    cluster.settle()
    folder = server.create("red", no_auth=True)["url"].split("file://")[1]
    wait_for("checkpoints", lambda: server.rest("red").put("/keys/a", b"1").status < 300 and
             len(list(Path(folder).glob("checkpoint+/*/*/*"))) > 2)
    server.wait_state("red", "asleep")
    flip(objects(folder, "wal")[1])
    wait_for("the finding", lambda: "lost data of a sleeping database" in server.log())
    assert server.rest("red").get("/keys/a").status == 200
    wait_for("the repair", lambda: "written again" in server.log())
    assert "complete again" not in server.log().partition("written again")[0]
    wait_for("the end of the report", lambda: server.page("/readyz")[1].strip() == "ok")


def deposed(cluster):
    """a late repair does not overwrite the next leader's fence"""
    old = single(cluster, *SCRUB, "--log-level=debug").start()
    durable_put(old, b"a").result()
    last = objects(cluster.store.path, "wal")[-1]
    old.store.control("hold put wal/" + last.name)
    last.unlink()
    wait_for("the repair", lambda: "holding a request" in old.log())
    new = single(cluster, "--take-over-now", "--accept-loss").start()
    fence = last.read_bytes()
    n = len(old.store.requests())
    old.store.control()
    wait_for("its write", lambda: any("put" in r and last.name in str(r) for r in old.store.requests()[n:]))
    old.stop()
    assert last.read_bytes() == fence
    survives(cluster, new)


run_cases([(case,) for case in (archive, damaged_archive, built_in, branch, restored, sleeper, sleepers_history, deposed)])
