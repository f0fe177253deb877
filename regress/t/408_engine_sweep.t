#!/usr/bin/env python3
"""408_engine_sweep.t - a server finds damage that nobody reads, and keeps the engine until it has a new one.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import struct
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk, error_of
from etcdclient import Client, api
from fleettest import Fleet
from hostedtest import t4
from lmdbfile import EngineFile
from selecttest import Selecting
from storetest import DirStore, metric, server

TAP = t4test.Tap()
OFTEN, NEVER = ["--engine-check-interval=200ms", "--check-cpu-percent=50"], "--engine-check-interval=0"
DATA = {b"/k/%04d" % i: b"value %04d" % i for i in range(3000)}


def flush(client):
    client.call("Maintenance/Defragment", api.DefragmentRequest())


def fill(client):
    puts = [api.RequestOp(request_put={"key": key, "value": value}) for key, value in DATA.items()]
    for i in range(0, len(puts), 100):
        client.txn(success=puts[i:i + 100])
    flush(client)


def has_data(client):
    return {kv.key: kv.value for kv in retry(client.range, b"/k/", b"/k0").kvs} == DATA


def flip(folder, kind, prefix, offset, bit):
    """Damages the first bytes of that kind whose key has the prefix."""
    with open(Path(folder, "engine", "data.mdb"), "r+b") as file:
        at = next(span.start for span in EngineFile(file.read()).spans[kind] if span.key.startswith(prefix)) + offset
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ bit]), at)


def damage_value(folder):
    flip(folder, "values", b"k/k/2000", 8, 1)


def lose_write(folder):
    """Sets a leaf back to before its last record was added, so the page is valid."""
    with open(Path(folder, "engine", "data.mdb"), "r+b") as file:
        engine = EngineFile(file.read())
        page = next(span.start for span in engine.spans["leaf headers"] if span.key.startswith(b"k/k/1"))
        lower = engine.number("H", page + 12) - 2
        os.pwrite(file.fileno(), struct.pack("<HH", lower, engine.number("H", page + lower - 2)), page + 12)


def alter_auth_state(folder):
    """Gives the record another stamp, and the checksum for that."""
    with open(Path(folder, "engine", "data.mdb"), "r+b") as file:
        engine = EngineFile(file.read())
        key, value = (span for span in engine.spans["system records"] if span.key.startswith(b"sauth/state"))
        record = bytearray(engine.data[key.start:value.start + value.length - 4])
        record[key.length - 1] ^= 1
        os.pwrite(file.fileno(), record + struct.pack("<I", t4test.crc32c(record)), key.start)


def aside(instance):
    return Path(instance.data_dir, "engine", "set-aside")


def await_deletion(instance):
    wait_for("the old engine to go", lambda: metric(instance, "t4_engine_set_aside") == 0)
    return not list(aside(instance).parent.glob("set-aside*"))


def swept(instance, times=1):
    wait_for("a sweep", lambda: metric(instance, "t4_engine_sweeps_total") >= times)
    return instance


def is_rebuilt(one, name, reason):
    TAP.ok(one.wait() == 1 and reason in one.log() and has_data(Client(one.start().address)) and await_deletion(one),
           "an idle single server finds %s, and rebuilds its engine" % name, one.log_tail())


def lost_write():
    with t4test.T4([NEVER]).start() as one:
        for i in range(3):
            Client(one.address).put(b"large/%d" % i, bytes(1000000))
        fill(Client(one.address))
        for when in ("while the server runs", "before a start"):
            flush(Client(one.address))
            if when == "before a start":
                one.stop()
            lose_write(one.data_dir)
            if when == "before a start":
                os.truncate(one.log_path, 0)
                one.start(wait=False)
                wait_for("the start", lambda: not one.running() or " ready " in one.log())
            failure = error_of(lambda: Client(one.address).range(b"/k/", b"/k0"))
            TAP.ok(failure and one.wait() == 1 and has_data(Client(one.start().address)) and await_deletion(one),
                   "a read fails on a page whose write was lost " + when, one.log_tail())


def single_server():
    with t4test.T4([*OFTEN, "--bcrypt-cost=4"]).start() as one:
        fill(Client(one.address))
        one.stop()
        TAP.ok(metric(swept(one.start()), "t4_engine_swept_records_total") > len(DATA) and
               "computed the hash" not in one.log(), "a restart keeps the engine's hash")
        one.stop()
        Path(one.data_dir, "engine-damaged").touch()
        TAP.ok(has_data(Client(one.start().address)) and "keeping the old storage engine" in one.log() and await_deletion(one),
               "an operator can ask for a rebuild")
        flush(Client(one.address))
        # Work that follows a rebuild also reads records, and must not find the damage first.
        swept(one, metric(one, "t4_engine_sweeps_total") + 2)
        damage_value(one.data_dir)
        is_rebuilt(one, "a flip in a value", "a sweep has found damage")
        flush(Client(one.address))
        swept(one, metric(one, "t4_engine_sweeps_total") + 2).stop()
        lose_write(one.data_dir)  # a small engine keeps no checksums of its pages
        TAP.ok(has_data(Client(one.start().address)) and "it has lost records" in one.log() and await_deletion(one),
               "a start finds a write that the disk lost in a small engine, before it serves", one.log_tail())
        system_records(one)


def system_records(one):
    authtest.enable(one)
    one.options = [NEVER]
    for name, damage in [("a flip in the key of auth/state", lambda folder: flip(folder, "system records", b"sauth/state", 0, 4)),
                         ("a valid record that the log never had", alter_auth_state)]:
        flush(authtest.log_in(one, "root"))
        one.stop()
        damage(one.data_dir)
        os.truncate(one.log_path, 0)
        TAP.ok("user name is empty" in str(error_of(lambda: Client(one.start().address).range(b"/k/0001"))) and
               "the storage engine is damaged" in one.log(), "a start checks the system records: " + name, one.log_tail())


def follower():
    with Cluster(*OFTEN, "--peer-check-interval=0") as cluster:
        leader, other = cluster.start(2)
        fill(leader.client)
        assert has_data(other.client)
        flush(other.client)
        swept(other, metric(other, "t4_engine_sweeps_total") + 3)  # by then, the counts no longer move the root
        flip(other.data_dir, "branch keys", b"k/k/1", 6, 2)  # it becomes /k/3...
        TAP.ok(other.wait() == 1 and "is damaged" in other.log(), "a follower finds a flip in an index page")
        TAP.ok(has_data(other.start().client) and await_deletion(other), "and rebuilds its engine")


def tenant():
    with Fleet() as fleet:
        folder = fleet.data_dir + "/db/" + fleet.create("blue", no_auth=True)["id"]
        client = Selecting(fleet.address, headers=[("t4-database", "blue")])
        fill(client)
        fleet.act("blue", "sleep")
        damage_value(folder)
        error_of(client.status)
        wait_for("the damage", lambda: "is damaged" in fleet.log())
        TAP.ok(has_data(client) and fleet.running(), "a tenant is swept when it wakes, and rebuilt while the server runs")


def reader_finds_it():
    with Fleet(NEVER) as fleet:
        folder = fleet.data_dir + "/db/" + fleet.create("blue", no_auth=True)["id"]
        client = Selecting(fleet.address, headers=[("t4-database", "blue")])
        fill(client)
        fleet.act("blue", "sleep")
        damage_value(folder)
        error = error_of(lambda: client.range(b"/k/2000"))
        TAP.ok(error and error.code().name == "UNAVAILABLE" and has_data(client),
               "a read that meets the damage may be repeated, because the tenant is rebuilt", error)


def branch():
    with t4test.T4(OFTEN).start() as one:
        fill(Client(one.address))
        folder = Path(one.data_dir, "db", json.loads(t4(one, "branch", "fork", "--json", "--branch-id=trial").stdout)["id"])
        client = Selecting(one.address, headers=[("t4-branch", "trial")])
        retry(client.put, b"own")
        assert has_data(client)
        flush(client)
        damage_value(folder)
        wait_for("the damage", lambda: "is damaged" in one.log())
        TAP.ok(has_data(client) and client.range(b"own").count == 1 and has_data(Client(one.address)),
               "a branch is rebuilt with its own and its source's keys, while the server runs")


def library():
    """The fault fails only plain reads.  In the map, a real bad sector would end the program."""
    with t4test.T4(environment={"T4_TEST_SWEEP": "100ms"}) as one:
        disk = Disk(one, one.data_dir + "/engine/data.mdb")
        with subprocess.Popen([t4test.BUILD_DIR + "/regress/tools/lib_calls", one.data_dir, "lmdb", "await_failure", "v"],
                              env=os.environ | one.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as program:
            assert any(line.startswith("before") for line in program.stdout)
            disk.says("read")
            said = program.stdout.read()
        TAP.ok("is damaged" in said and Path(one.data_dir, "engine-damaged").exists(), "libt4 reports an unreadable sector as damage", said)


def checkpoint_and_damage(one):
    """Leaves a stopped server that needs the checkpoint's files.  Returns its engine's bytes."""
    client = Client(one.address)
    revision = client.put(b"last").header.revision
    wait_for("a checkpoint", lambda: metric(one, "t4_checkpoint_revision") >= revision)
    one.stop()
    for name in ("wal", "engine"):
        shutil.rmtree(Path(one.data_dir, name))
    one.start()
    assert has_data(Client(one.address))
    wait_for("all keys", lambda: metric(one, "t4_hydration_done_bytes") == metric(one, "t4_hydration_bytes"))
    one.stop()
    damage_value(one.data_dir)
    one.start(wait=False)
    assert one.wait() == 1
    return Path(one.data_dir, "engine", "data.mdb").read_bytes()


def incomplete_bucket():
    with DirStore() as store, server(store, "--checkpoint-interval=100ms") as one:
        disk = Disk(one)
        client = Client(one.start().address)
        for i in range(3):  # or the start would find the damage, and not the sweep
            client.put(b"big/%d" % i, bytes(800000))
        fill(client)
        old, saved = checkpoint_and_damage(one), aside(one) / "data.mdb"
        store.control("fail get sst/ 1000000 denied")
        unfinished = aside(one).with_suffix(".new")
        unfinished.mkdir()
        Path(one.data_dir, "engine", "lock.mdb").rename(unfinished / "lock.mdb")
        Path(one.data_dir, "engine-damaged").unlink()
        TAP.ok(metric(swept(one.start()), "t4_engine_set_aside") == 1 and saved.read_bytes() == old,
               "a damaged engine stays while the bucket withholds files, even after a crash in the middle of the move")
        one.kill()
        Path(one.data_dir, "engine", "data.mdb").write_bytes(b"\xff" * 20000)
        TAP.ok(swept(one.start()) and saved.read_bytes() == old, "damage to its replacement does not displace it")
        disk.says("free 0")
        client = Client(one.address)
        wait_for("a full disk", lambda: error_of(lambda: client.put(b"more", bytes(300000))))
        wait_for("the complaint", lambda: "the old storage engine stays" in one.log())
        TAP.ok(saved.read_bytes() == old, "nor does a full disk")
        store.control()
        disk.good()
        TAP.ok(has_data(client) and await_deletion(one), "it goes once the new engine has all keys")


def no_room_for_two():
    with DirStore() as store, server(store, "--checkpoint-interval=100ms") as one:
        disk, client = Disk(one), Client(one.start().address)
        for i in range(14):
            client.put(b"big/%d" % i, bytes(1000000))
        fill(client)
        checkpoint_and_damage(one)
        with open(Path(one.data_dir, "wal", "reserve"), "wb") as reserve:
            reserve.write(bytes(6 << 20))
        disk.says("size %d" % sum(path.stat().st_size for path in Path(one.data_dir).rglob("*") if path.is_file()))
        client = Client(one.start().address)
        TAP.ok(await_deletion(one) and "no space left" in one.log() and has_data(client) and
               retry(client.range, b"big/", b"big0", keys_only=True).count == 14 and
               wait_for("room", lambda: not error_of(lambda: client.put(b"more"))),
               "without room for two engines, the old one goes once the bucket has shown the whole checkpoint", one.log_tail())


for part in (lost_write, single_server, follower, tenant, reader_finds_it, branch, library, incomplete_bucket, no_room_for_two):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
