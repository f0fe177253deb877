#!/usr/bin/env python3
"""341_scrub.t - running servers find lost objects, say so, and keep their own copies meanwhile.

The store refuses the writes of a repair, so that a loss lasts. The cases mostly wait, so they run side by side.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import pathlib
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import sitetest
import t4test
from authtest import request
from clocktest import Clock
from clustertest import retry, wait_for
from etcdclient import Client, api
from fleettest import PATIENT, Fleet, FleetMember
from losstest import ASYNC, DURABLE, checkpoint, durable_put, path, run_cases, says, single, t4
from resttest import Rest
from storetest import metric, status_page

FAST = ("--scrub-interval=1s", "--scrub-rate=1GiB", "--checkpoint-interval=300ms")
NO_REPAIR = ["fail put %s 1000000 denied" % prefix for prefix in ("sst/", "run/", "checkpoint/")]


def objects(folder, pattern):
    return sorted((p for p in pathlib.Path(folder).glob(pattern) if p.is_file()), key=os.path.getmtime)


def write(file, content):
    new = file.with_name(".new")
    new.write_bytes(content)
    new.rename(file)


@contextlib.contextmanager
def lost(file, how="missing"):
    good = file.read_bytes()
    if how == "missing":
        file.unlink()
    else:
        write(file, good[:20] + bytes([good[20] ^ 1]) + good[21:])
    yield
    write(file, good)


def is_ok(server):
    wait_for("the end of the loss", lambda: server.page("/readyz")[1].strip() == "ok", 60)


def passes(server, n):
    for _ in range(n):
        last = metric(server, "t4_scrub_finished_timestamp_seconds")
        wait_for("a pass", lambda last=last: metric(server, "t4_scrub_finished_timestamp_seconds") > last, 60)


def durable_read(server):
    return server.client.begin("KV/Range", api.RangeRequest(key=b"key"), metadata=DURABLE)


def findings(server, check):
    found = json.loads(sitetest.t4("doctor", "--json", "--endpoints=" + server.address, *PATIENT).stdout)["findings"]
    return {f.get("subject", ""): f for f in found if f["check"] == check}


def overdue(server):
    return metric(server, 't4_doctor_findings{check="scrub_overdue"}')


def seal(cluster):
    keys = pathlib.Path(cluster.store.folder, "keys")
    keys.write_text("one:" + "1a" * 32)
    keys.chmod(0o600)
    cluster.store.plain_url = "seal+" + cluster.store.plain_url
    return "--plugin-option=seal.key_file=%s" % keys


def is_reported(cluster, pattern):
    """is reported, and holds durable requests if a recovery needs it"""
    in_log, is_needed = pattern[:3] in ("wal", "log"), not pattern.startswith("checkpoint")
    server = single(cluster, ASYNC, *FAST[:2 if in_log else 3])
    server.start()
    for _ in range(70 if pattern.startswith("log") else 1):
        durable_put(server, b"key").result()
    wait_for("the object", lambda: pattern.startswith("wal") or server.status()["archived_slots" if in_log else "checkpoint_index"])
    server.store.control("readonly")
    for how in ("missing", "damaged"):
        with lost(objects(cluster.store.path, pattern)[-1], how):
            says(server, "degraded: object store: " + pattern.split("+")[0])
            says(server, " is " + how)
            read, status = durable_read(server), server.status()
            assert status["store_lost"] == is_needed == ("no server can start" in status["at_stake"])
            assert metric(server, "t4_store_lost" if is_needed else "t4_store_history_lost") == 1
            assert how in Rest(server).get("/durability")["store_loss"]
            assert any(how in alarm.get("reason", "") for alarm in Rest(server).get("/status")["alarms"])
            passes(server, 1)
            assert not read.done() if is_needed else read.result()
        assert read.result().kvs
        wait_for("the end of the loss", lambda: "store_loss" not in server.status(), 60)


def is_refused(server):
    error = server.client.begin("KV/Put", api.PutRequest(key=b"refused")).exception()
    return error is not None and "not applied" in error.details() and "t4 recover" in error.details()


def refuses_writes(cluster, *options):
    """only a server that promises the upload refuses writes until its repair, and it keeps the leases"""
    server = single(cluster, *FAST, *options).start()
    checkpoint(server)
    lease = server.client.lease_grant(60).ID
    server.store.control(*NO_REPAIR)
    for file in objects(cluster.store.path, "sst+/*"):
        file.unlink()
    says(server, "is missing")
    if options:
        assert not is_refused(server) and server.page("/health")[0] == 200
        return
    assert is_refused(server) and not server.client.range(b"refused").kvs
    code, text = server.page("/health")
    assert code == 503 and "writes are refused" in text and "t4 recover" in text, text
    assert "writes are refused" in findings(server, "store_lost")[""]["text"]
    assert server.client.keep_alive().ask(lease).TTL == 60
    assert is_refused(server) and server.client.time_to_live(lease).TTL >= 59
    server.store.control()
    is_ok(server)
    server.client.put(b"accepted")
    assert server.page("/health")[0] == 200


def unreadable(cluster):
    """a file that the store refuses is a loss until it is readable again, but a refusal of everything is none"""
    server = single(cluster, ASYNC, *FAST)
    server.start()
    checkpoint(server)
    server.store.control("fail get * 1000000 denied")
    wait_for("failures", lambda: metric(server, "t4_scrub_failures_total") >= 3, 60)
    assert metric(server, "t4_store_losses_total") == 0
    files = {file: file.stat().st_mtime_ns for file in objects(cluster.store.path, "sst+/*")}
    server.store.control("fail get sst/ 1000000 denied")
    says(server, " is unreadable")
    says(server, "restore the archived objects")
    assert "t4 recover" not in str(findings(server, "store_lost")[""]) and "injected: access denied" in server.log()
    passes(server, 1)
    server.store.control()
    is_ok(server)
    assert all(file.stat().st_mtime_ns == then for file, then in files.items())


def unreadable_sleeper(_):
    """a fleet reports a sleeper's unreadable file until it is readable again, and does not wake it"""
    with Fleet(*FAST) as fleet:
        folder = fleet.create("blue", no_auth=True)["url"].split("file://")[1]
        fleet.rest("blue").put("/keys/a", b"1")
        wait_for("a checkpoint", lambda: objects(folder, "checkpoint+/**/*") and objects(folder, "sst+/*"))
        fleet.act("blue", "sleep")
        fleet.wait_state("blue", "asleep")
        fleet.store.control("fail get sst/ 1000000 denied")
        wait_for("the problem", lambda: "is unreadable" in fleet.show("blue").get("problem", ""), 60)
        for check in ("database_damaged", "hosted_damaged"):
            found = str(findings(fleet, check))
            assert "restore the archived objects" in found and "t4 recover" not in found, found
        fleet.store.control()
        wait_for("its end", lambda: "problem" not in fleet.show("blue"), 60)
        assert metric(fleet, "t4_fleet_wake_seconds_count") == 1
        fleet.store.control("fail get fleet 1000000 denied")  # the first object that a visit reads
        wait_for("its name", lambda: "such as blue." in str(findings(fleet, "scrub_overdue")), 120)


def unreadable_hints(cluster):
    """the scrub's own notes may be archived, or sealed with a key that is gone"""
    server = single(cluster, *FAST)
    server.store.control("fail get probe/scrub 1000000 denied", "fail get probe/duty 1000000 denied")
    server.start()
    passes(server, 2)
    wait_for("its note", path(cluster, "probe/duty").exists, 60)
    assert metric(server, "t4_store_losses_total") == 0


def stuck(cluster):
    """doctor reports a scrub that keeps failing, also that of a sleeper, and neither is a loss"""
    server = single(cluster, *FAST)
    server.start()
    checkpoint(server)
    t4("branch", "fork", "a", "--endpoints=" + server.address)
    server.store.control("fail get sst/ 1000000 busy", "fail get branches/0 1000000 denied")
    wait_for("the findings", lambda: overdue(server) == 2, 120)
    found = findings(server, "scrub_overdue")
    assert found.keys() == {"", "hosted"} and "has lost" not in server.log()
    assert "such as a." in found["hosted"]["text"] and "archived" in found["hosted"]["advice"], found
    server.store.control()
    wait_for("their end", lambda: overdue(server) == 0, 120)


def short_terms(cluster):
    """restarts that leave the scrub no time are reported, but a new database and a long stop are not"""
    server, clock, duty = single(cluster, "--scrub-interval=60s"), Clock(), path(cluster, "probe/duty")
    server.environment = {**server.environment, **clock.environment}

    def restart_after(seconds):
        before = duty.read_bytes()
        server.stop()
        clock.set(clock.wrong_by + seconds)
        server.start()
        wait_for("its note", lambda: duty.read_bytes() != before, 60)

    server.start()
    wait_for("its note", duty.exists, 60)
    restart_after(1000)
    assert not findings(server, "scrub_overdue")
    for _ in range(30):  # on a busy machine, a restart may count as a long stop
        restart_after(20)
        if findings(server, "scrub_overdue"):
            break
    assert clock.wrong_by > 1020 and "has not finished" in findings(server, "scrub_overdue")[""]["text"]
    server.stop()
    server.options.append("--scrub-interval=0")
    server.options.remove("--scrub-interval=60s")
    server.start()
    assert findings(server, "scrub_off")[""]["severity"] == "note" and not overdue(server)


def keeps_log(cluster):
    """the local log stays during a loss"""
    server = single(cluster, ASYNC, *FAST, "--wal-keep-bytes=0")
    server.start()
    checkpoint(server)
    server.store.control("fail put cluster 1000000 denied")
    first = min(objects(server.data_dir, "wal/0*"))
    with lost(path(cluster, "cluster"), "damaged"):  # so checkpoints go on
        says(server, "cluster is damaged")
        for _ in range(4):
            server.client.put(b"large", bytes(700000))
        held = durable_put(server, b"key")
        wait_for("a flush", lambda: metric(server, "t4_engine_flushed_index") >= 6, 60)
        passes(server, 2)
        assert first.exists() and not held.done()
    held.result()
    wait_for("a shorter log", lambda: not first.exists(), 60)


def old_manifest(cluster):
    """under an old manifest, a read of the history does not pass an earlier state for the present"""
    server = single(cluster, "--checkpoint-interval=300ms", "--wal-keep-bytes=0").start()
    checkpoint(server)
    manifest, n_slots = path(cluster, "manifest/latest"), len(objects(cluster.store.path, "wal+/*"))
    old, first = manifest.read_bytes(), min(objects(server.data_dir, "wal/0*"))
    for _ in range(4):
        revision = server.client.put(b"large", bytes(700000)).header.revision
    checkpoint(server)
    wait_for("a shorter log", lambda: not first.exists(), 60)
    server.store.control("fail put manifest/ 1000000 denied")
    write(manifest, old)
    path(cluster, "wal/%020d" % (n_slots + 1)).unlink(missing_ok=True)
    path(cluster, "wal/%020d" % n_slots).unlink(missing_ok=True)
    read = server.client.begin("Branch/Read", request("Branch/Read", key=b"large", keys_only=True))
    assert "is missing" in read.exception().details() if read.exception() else read.result().at.revision >= revision


def restart(cluster):
    """a restart does not forget a damaged file"""
    server = single(cluster, ASYNC, *FAST)
    server.start()
    checkpoint(server)
    server.store.control(*NO_REPAIR)
    with lost(objects(cluster.store.path, "sst+/*")[0], "damaged"):
        wait_for("the note", pathlib.Path(server.data_dir, "store-loss").exists, 60)
        assert server.stop() == 0
        server.options[server.options.index(FAST[0])] = "--scrub-interval=168h"
        server.start()
        assert server.status()["store_lost"]
        n = len(server.store.requests())
        wait_for("checks", lambda: str(server.store.requests()[n:]).count("cluster") >= 4, 60)
        assert server.status()["store_lost"]
    retry(lambda: durable_read(server).result())


def resumes(cluster):
    """a server with an empty disk continues the pass"""
    server = single(cluster, ASYNC, FAST[0], "--scrub-rate=64KiB", "--log-level=debug")
    server.start()
    for _ in range(12):
        durable_put(server, b"key").result()
    server.store.control("hold get wal/%020d" % 11)
    wait_for("the read", lambda: "holding a request" in server.log(), 60)  # an earlier pass may end before that slot
    wait_for("progress", lambda: b"after wal/" in path(cluster, "probe/scrub").read_bytes(), 60)
    assert server.stop() == 0
    after = path(cluster, "probe/scrub").read_bytes().split(b"after ")[1].split()[0].decode()
    second = single(cluster, ASYNC, "--scrub-interval=3s")
    second.start()
    passes(second, 1)
    reads = str(second.store.requests()).split("get probe/scrub")[2].split("probe/scrub")[0]  # the first read is for doctor
    assert after not in reads and "wal/%020d" % 11 in reads, reads


def failover(cluster):
    """followers report a loss, and the next leader refuses writes while it has no other member"""
    cluster.options += FAST
    leader, follower = cluster.start(2)
    checkpoint(leader)
    for server in cluster.servers:
        server.store.control(*NO_REPAIR)
    with lost(objects(cluster.store.path, "sst+/*")[0], "damaged"):
        says(follower, "is damaged, so only the servers' disks")
        assert "could not be replaced" in follower.status()["at_stake"] and not follower.client.status().errors
        follower.client.put(b"on both disks")
        leader.stop()
        wait_for("the refusal", lambda: "writes are refused" in follower.page("/health")[1], 60)
        assert is_refused(follower)
        held = durable_read(follower)
        passes(follower, 2)
        assert not held.done()
    held.result()


def no_false_alarm(cluster):
    """removals, restores, unforks, failing requests and a brief absence raise no alarm"""
    server = single(cluster, "--scrub-interval=200ms", FAST[1], "--checkpoint-interval=100ms", "--history-retention=1s")
    server.start()
    at = "--endpoints=" + server.address
    for i in range(2):
        for _ in range(30):
            revision = retry(server.client.put, b"key").header.revision
        t4("branch", "fork", "b", at)
        t4("restore", "--in-place", "--to-revision=%d" % revision, at)
        server.store.control("fail get sst/ 6 before #%d" % i)
        passes(server, 1)
        server.store.control()
        t4("branch", "unfork", "b", at)
    server.store.control("hold-answer list cluster")  # so that only one check misses it
    n = len(server.store.requests())
    with lost(path(cluster, "cluster")):
        wait_for("the miss", lambda: any(r.startswith("get cluster NOT") for r in server.store.requests()[n:]), 60)
    server.store.control()
    passes(server, 3)
    assert metric(server, "t4_store_losses_total") == 0 and "has lost" not in server.log()


def sleeping_branch(cluster):
    """a sleeping branch and the registry are checked without a wake"""
    server = single(cluster, *FAST)
    server.start()
    checkpoint(server)
    for name in ("a", "a/b"):
        t4("branch", "fork", name, "--endpoints=" + server.address)
    with lost(objects(cluster.store.path, "branches+/*/manifest+/latest")[-1]):
        says(server, "1 of the hosted databases and branches")
        wait_for("its name", lambda: "name=a/b" in server.log())
    is_ok(server)
    with lost(path(cluster, "branches/latest")):
        says(server, "branches/latest is missing")
    assert metric(server, "t4_fleet_wake_seconds_count") == 0


def sealed_fleet(cluster):
    """all servers of a sealed fleet name a sleeper's loss, and keep a database awake that they could repair"""
    options = ("--fleet", seal(cluster), *FAST, "--sleep-after=1s")
    for _ in range(2):
        cluster.add(*options, kind=FleetMember).start(wait=False)
    leader, follower = cluster.settle()
    folders = {}
    for name in ("blue", "red"):
        folders[name] = leader.create(name, no_auth=True)["url"].split("file://")[1]
    with lost(pathlib.Path(folders["red"], "leader-lock")):
        for server in (leader, follower):
            wait_for("the problem", lambda s=server: "leader-lock is missing" in s.show("red").get("problem", ""), 60)
            assert metric(server, "t4_store_damaged_databases") == 1 and "problem" not in server.show("blue")
            assert "red" not in server.page("/readyz")[1].split() and server.show("red")["run_state"] == "asleep"
    is_ok(follower)
    wait_for("a write", lambda: leader.rest("blue").put("/keys/a", b"1").status < 300)
    for server in (leader, follower):
        server.wait_state("blue", "asleep")
    for server in (leader, follower):
        server.store.control(*NO_REPAIR)
    with lost(objects(folders["blue"], "sst+/*")[-1]):
        follower.wait_state("blue", "awake")
        passes(leader, 4)
        assert follower.show("blue")["run_state"] == "awake" and "sst/" in follower.show("blue")["problem"]
    for server in (leader, follower):
        server.store.control()
    is_ok(leader)


def eviction(_):
    """a low disk keeps the directory of a sleeper whose loss nobody has noticed yet"""
    fleet = Fleet()
    control = pathlib.Path(fleet.directory, "fault")
    fleet.environment = {"LD_PRELOAD": t4test.BUILD_DIR + "/regress/preload/disk_fault.so", "T4_FAULT_DIR": fleet.data_dir,
                         "T4_FAULT_CONTROL": str(control)}
    with fleet:
        harmed, whole = (fleet.create(name, no_auth=True) for name in ("harmed", "whole"))
        for name in ("harmed", "whole"):
            fleet.rest(name).put("/keys/a", b"1")
            fleet.act(name, "sleep")
            fleet.wait_state(name, "asleep")
        pathlib.Path(harmed["url"].split("file://")[1], "manifest+/latest").unlink()
        control.write_text("free %d\n" % min(10**8, shutil.disk_usage(fleet.data_dir).total // 70))
        wait_for("the eviction", lambda: not pathlib.Path(fleet.data_dir, "db", whole["id"]).exists(), 60)
        assert pathlib.Path(fleet.data_dir, "db", harmed["id"]).exists()
        wait_for("the problem", lambda: "manifest/latest is missing" in fleet.show("harmed").get("problem", ""), 60)


def unlisted_branch(_):
    """a low disk keeps the directory of a branch that was forked after the state to which the store went back"""
    fleet = Fleet("--sleep-after=1s")
    control = pathlib.Path(fleet.directory, "fault")
    fleet.environment = {"LD_PRELOAD": t4test.BUILD_DIR + "/regress/preload/disk_fault.so", "T4_FAULT_DIR": fleet.data_dir,
                         "T4_FAULT_CONTROL": str(control)}
    with fleet:
        blue, other = (fleet.create(name, no_auth=True) for name in ("blue", "other"))
        branches = pathlib.Path(blue["url"].split("file://")[1], "branches+")
        t4("branch", "fork", "early", "--database=blue", "--endpoints=" + fleet.address)
        old = shutil.copytree(branches, pathlib.Path(fleet.directory, "old"))
        t4("branch", "fork", "late", "--database=blue", "--endpoints=" + fleet.address)
        fleet.rest("blue/late").put("/keys/a", b"1")
        wait_for("its sleep", lambda: "sleeping database=blue/late" in fleet.log(), 60)
        fleet.stop()
        note, = (path for path in pathlib.Path(fleet.data_dir, "db").glob("*.closed") if "late" in path.read_text())
        shutil.rmtree(branches)
        old.rename(branches)
        fleet.start()
        fleet.rest("other").put("/keys/a", b"1")
        fleet.act("other", "sleep")  # the oldest directories go first
        fleet.wait_state("other", "asleep")
        control.write_text("free %d\n" % min(10**8, shutil.disk_usage(fleet.data_dir).total // 70))
        wait_for("the eviction", lambda: not pathlib.Path(fleet.data_dir, "db", other["id"]).exists(), 60)
        assert note.with_suffix("").exists()


def seal_names(cluster):
    """the key of a sealed store's names is written again"""
    key = seal(cluster)
    server = single(cluster, ASYNC, key, *FAST)
    server.start()
    checkpoint(server)
    path(cluster, "seal/names").unlink()
    wait_for("the repair", path(cluster, "seal/names").exists, 60)
    t4("verify", "--object-store=" + cluster.store.plain_url, key)


def built_in(_):
    """the built-in store is checked, also by a server that has not written to it"""
    with t4test.T4([*FAST, "--upload-max-age=100ms"]) as server, contextlib.closing(Client(server.address)) as client:
        server.start()
        retry(client.put, b"key")
        wait_for("a checkpoint", lambda: status_page(server)["checkpoint_index"])
        server.stop()
        server.start()
        manifest = objects(server.data_dir, "*/manifest+/latest")[0]
        manifest.unlink()
        wait_for("the repair", manifest.exists, 60)
        revision = retry(client.put, b"key").header.revision
        wait_for("a checkpoint", lambda: status_page(server)["checkpoint_revision"] >= revision)
        objects(server.data_dir, "*/sst+/*")[-1].unlink()
        wait_for("the report", lambda: 'reason="sst/' in server.log(), 60)


run_cases([(stuck,), (short_terms,), (unreadable,), (unreadable_sleeper,), (unreadable_hints,),
           (sealed_fleet,), (built_in,), (eviction,), (unlisted_branch,), (sleeping_branch,), (failover,), (no_false_alarm,), (keeps_log,), (restart,), (resumes,),
           (refuses_writes,), (refuses_writes, ASYNC), (old_manifest,), *((is_reported, pattern) for pattern in ("sst+/*", "run+/*", "wal+/*", "log+/*", "checkpoint+/**/*")), (seal_names,)])
