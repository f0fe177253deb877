#!/usr/bin/env python3
"""830_divergence.t - servers find the one among them whose data is wrong, and it rebuilds itself.

Every fault here keeps all checksums intact. The last part has no fault, and must raise no alarm.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import glob
import os
import re
import shutil
import struct
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import t4test
from clustertest import Cluster, Member, retry, wait_for
from etcdclient import Closed, api
from resttest import Rest
from storetest import Load, metric

tap = t4test.Tap()
OFTEN = "--peer-check-interval=100ms"
REFUSED = ("UNAVAILABLE", "t4: this server's data differs from the cluster's, so the request was not applied; "
                          "use another server")
RAISED, OVER = "DIVERGED: this server's data differs", "the alarm DIVERGED is over"


class Faulty(Member):
    """Its engine mistreats the next record of a key with "victim", each time that it is armed."""

    fault = "loses a record"

    def argv(self):
        plugins = Path(self.directory, "plugins")
        if not plugins.exists():
            plugins.mkdir()
            for name in ("plugins/dir.so", "plugins/fault.so", "regress/plugins/test_engine.so"):
                shutil.copy(Path(t4test.BUILD_DIR, name), plugins)
        return [*super().argv(), "--plugin-dir=%s" % plugins, "--storage-engine=test_engine",
                "--plugin-option=test_engine.fault=" + self.fault,
                "--plugin-option=test_engine.trigger=%s/armed" % self.directory]

    def arm(self):
        """Call it before the write if checkpoints are frequent, because each one causes a flush."""
        Path(self.directory, "armed").touch()

    def spoil(self, leader, is_armed=False):
        if not is_armed:
            self.arm()
        flush(self)
        try:
            leader.client.put(b"only a write leads to another sweep")
        except grpc.RpcError:  # it was found already
            pass


class Altering(Faulty):
    fault = "alters a record"


def flush(server):
    """The engine then gets the memtable, whether or not it can be defragmented."""
    retry(server.client.status)
    try:
        server.client.call("Maintenance/Defragment", api.DefragmentRequest())
    except grpc.RpcError:
        pass


def stored(server, key, value=b""):
    return retry(server.client.call, "KV/Put", api.PutRequest(key=key, value=value),
                 metadata=[("t4-durability", "object")])


def keys(server):
    return [(kv.key, kv.value, kv.mod_revision) for kv in retry(server.client.range, b"\0", b"\0").kvs]


def refusal(call, *arguments, **options):
    try:
        return call(*arguments, **options)
    except (grpc.RpcError, Closed) as error:
        error = error.error if isinstance(error, Closed) else error
        return error.code().name, error.details()


def has_alarm(server):
    return any("alarm:DIVERGED" in text for text in server.client.status().errors)


def healed(cluster, wrong, times=1):
    """True once `wrong` serves again with the others' data, and no other server had the alarm."""
    wait_for("the rebuild", lambda: wrong.log().count(OVER) >= times)
    servers = cluster.settle()
    return (all(keys(server) == keys(wrong) and not has_alarm(server) for server in servers) and
            [server for server in servers if metric(server, "t4_diverged_timestamp_seconds")] == [wrong])


def start(cluster, *kinds):
    """The first server leads."""
    cluster.add(kind=kinds[0]).start()
    for kind in kinds[1:]:
        cluster.add(kind=kind).start(wait=False)
    return cluster.settle()


def wrong_follower(cluster):
    leader, wrong, _ = start(cluster, Member, Faulty, Member)
    member = wrong.id()
    watch = wrong.client.watch_stream()
    watch.created(b"watched")
    with cluster.store_outage():  # so that only the majority can decide, and the alarm stays
        leader.client.put(b"victim", b"acknowledged")
        wrong.client.range(b"victim")
        wrong.spoil(leader)
        wait_for("the alarm", lambda: has_alarm(wrong))
        tap.ok("according to 2 of 3 servers" in wrong.log(), "a majority finds the follower whose engine lost a record")
        tap.equal([refusal(wrong.client.range, b"victim", serializable=True), refusal(wrong.client.put, b"k"),
                   refusal(watch.next), refusal(wrong.client.watch_stream().created, b"k"),
                   refusal(next, wrong.client.method("Maintenance/Snapshot")(api.SnapshotRequest()))],
                  [REFUSED] * 5, "it refuses reads, writes, old and new watches, and snapshots")
        tap.equal(Rest(wrong).get("/keys/victim").status, 503, "and REST")
        code, text = wrong.page("/readyz")
        tap.ok(code == 503 and "DIVERGED" in text + wrong.page("/readyz?verbose")[1] and
               RAISED in wrong.page("/status")[1] and metric(wrong, "t4_diverged") == 1 and
               "DIVERGED" in [alarm["name"] for alarm in Rest(wrong).get("/status")["alarms"]],
               "the alarm shows in /readyz, /status, the metrics and REST", code, text)
        tap.ok(leader.client.put(b"meanwhile") and not leader.client.status().errors,
               "the cluster takes writes, and has no alarm")
        wait_for("the alarm's file", Path(wrong.data_dir, "diverged").exists)
        wrong.kill()
    wrong.start(wait=False)
    tap.ok(healed(cluster, wrong), "it rebuilds itself, even after a crash, and serves again")
    tap.ok(wrong.id() == member and not glob.glob(wrong.data_dir + "/wal-*"), "it has kept its log")

    for times in (2, 3):
        wrong.spoil(leader)
        assert healed(cluster, wrong, times)
    wrong.spoil(leader)
    wait_for("it to give up", lambda: re.search("DIVERGED.*t4 recover", wrong.page("/status")[1]))
    wrong.stop()
    wrong.start(wait=False)
    tap.ok(wait_for("the alarm", lambda: re.search("DIVERGED.*t4 recover", wrong.page("/status")[1])) and
           not wrong.is_ready() and wrong.log().count(OVER) == 3,
           "after three rebuilds it waits for the operator, also across a restart")
    wrong.stop()
    wrong.options.append("--discard-divergent-tail")
    wrong.start(wait=False)
    tap.ok(healed(cluster, wrong, 4), "who can have it rebuilt")


def wrong_leader_of_three(cluster):
    wrong, *_ = start(cluster, Faulty, Member, Member)
    wrong.client.put(b"victim", b"acknowledged")
    wrong.spoil(wrong)
    tap.ok(healed(cluster, wrong) and "according to 2 of 3" in wrong.log() and not wrong.leads(),
           "the followers outvote a wrong leader")


def wrong_leader_of_two(cluster):
    wrong, other = start(cluster, Altering, Member)
    stored(wrong, b"first")
    wait_for("a checkpoint", lambda: metric(wrong, "t4_checkpoints_total"))
    for server in (wrong, other):
        server.store.control("hold get sst/")
    wrong.arm()
    stored(wrong, b"victim", b"acknowledged")
    wrong.spoil(wrong, is_armed=True)
    wait_for("the difference", lambda: all(metric(server, "t4_check_undecided") for server in (wrong, other)))
    wrong.wait_idle("t4-checkpoint")
    made = metric(wrong, "t4_checkpoints_total")
    for _ in t4test.polls(1.5):  # many times --checkpoint-interval
        stored(wrong, b"meanwhile", bytes(10000))
    tap.ok(metric(wrong, "t4_checkpoints_total") == made and wrong.is_ready() and other.is_ready(),
           "while two servers differ and neither is proven wrong, both serve and checkpoints wait")
    for server in (wrong, other):
        server.store.control()
    tap.ok(healed(cluster, wrong) and "according to a replay" in wrong.log() and other.leads(),
           "the replay finds that the leader's engine altered a record; it hands over and rebuilds itself")
    stored(other, b"afterwards")
    tap.ok(wait_for("a checkpoint", lambda: metric(other, "t4_checkpoints_total")), "checkpoints resume")


def wrong_role_of_two(cluster):
    """The checkpoint has a run of plain puts, which has no part for system records."""
    leader, wrong = start(cluster, Member, Faulty)
    for key in (b"first", b"second"):
        revision = stored(leader, key).header.revision
        wait_for("a checkpoint", lambda: metric(leader, "t4_checkpoint_revision") >= revision)
    wrong.arm()
    leader.client.call("Auth/RoleAdd", api.AuthRoleAddRequest(name="victim"))
    keys(wrong)
    wrong.spoil(leader, is_armed=True)
    tap.ok(healed(cluster, wrong) and "according to a replay" in wrong.log(),
           "the replay also finds a lost system record")


def forge(server, old, new):
    """Changes a value in the server's log, and gives its frame the right checksum."""
    for path in glob.glob(server.data_dir + "/wal/*.wal"):
        data, at = Path(path).read_bytes(), 4096
        while old in data[at:]:
            size = (24 + struct.unpack_from("<I", data, at)[0] + 7) // 8 * 8
            frame = data[at:at + size].replace(old, new)
            if new in frame:
                crc = t4test.crc32c(data[40:48] + struct.pack("<Q", at) + frame[:4] + frame[8:])
                with open(path, "r+b") as file:
                    file.seek(at)
                    file.write(frame[:4] + struct.pack("<I", crc) + frame[8:])
            at += size


def wrong_entry(cluster, servers):
    """The entry is overwritten and compacted, so only the running hash can see it."""
    leader, wrong, *_ = cluster.start(servers)
    stored(wrong, b"before")
    # It then restarts without reading the store, and gets what it has missed from the leader's log.
    wait_for("its place in the store", lambda: "next-slot 0" not in Path(wrong.data_dir, "store-memory").read_text())
    wrong.kill()
    stored(leader, b"key", b"the original")
    leader.client.compact(stored(leader, b"key", b"the next").header.revision)
    forge(leader, b"the original", b"the  forgery")
    wrong.start(wait=False)
    tap.ok(healed(cluster, wrong) and "its log entries" in wrong.log(),
           "a follower that got another entry at one index is found, among %d servers" % servers)
    tap.ok(any(b"the  forgery" in Path(path).read_bytes() for path in glob.glob(wrong.data_dir + "/wal-diverged-*/*")),
           "it has set its log aside")


def foreign_engine(cluster):
    """The engine comes from a copy of this database that went on with other writes."""
    first = cluster.add().start()
    stored(first, b"common")
    first.stop()
    with Cluster() as copy:
        shutil.copytree(cluster.store.path, copy.store.path, dirs_exist_ok=True)
        stranger = copy.add().start()
        stranger.client.put(b"key", b"of the copy")
        flush(stranger)
        stranger.stop()
        first.start(wait=False)
        leader, wrong, _ = cluster.start(2)
        for i in range(10):
            stored(leader, b"key%d" % i)
        keys(wrong)
        wrong.stop()
        shutil.rmtree(wrong.data_dir + "/engine")
        shutil.copytree(stranger.data_dir + "/engine", wrong.data_dir + "/engine")
    wrong.start(wait=False)
    tap.ok(healed(cluster, wrong), "an engine folder of another server is found after the start, without any write")


def swept(cluster):
    """Waits until each server has taken part in another whole sweep."""
    servers = cluster.settle()
    before = [metric(server, "t4_check_sweeps_total") for server in servers]
    lease = retry(servers[0].client.lease_grant, 600).ID
    for i in range(3):
        revision = retry(servers[0].client.put, b"leased\0%d" % i, lease=lease).header.revision
        lease = lease if i < 2 else retry(servers[0].client.delete, b"leased\0%d" % i)
    retry(servers[0].client.compact, revision)
    wait_for("a sweep", lambda: retry(servers[0].client.put, b"tick") and all(
        metric(server, "t4_check_sweeps_total") > n + 1 for server, n in zip(servers, before)))
    return servers


def no_fault(cluster):
    leader, follower, _ = cluster.start(3)
    load = Load(leader.address, "load", writers=2)
    load.wait(200)
    load.slow_down_after(0)
    for first in range(0, 6000, 100):  # more than one slice
        leader.client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=b"many/%d" % i))
                                   for i in range(first, first + 100)])
    flush(follower)
    moment = leader.client.delete(b"many/2", b"many/3").header.revision
    swept(cluster)
    wait_for("a checkpoint", lambda: metric(leader, "t4_checkpoints_total"))
    cluster.add().start(wait=False)
    follower.kill()
    follower.start(wait=False)
    wait_for("the new server", cluster.servers[-1].is_ready)
    cluster.servers[2 if cluster.servers[2] is not leader else 1].stop()
    swept(cluster)
    leader.kill()
    load.finish()
    leader.start(wait=False)
    leader = swept(cluster)[0]
    subprocess.run([t4test.T4.binary, "restore", "--endpoints=" + leader.address, "--to-revision=%d" % moment,
                    "--in-place", "--command-timeout=120s"], check=True, capture_output=True)
    servers = swept(cluster)
    tap.ok(not any("differ" in server.log() or "is wrong" in server.log() for server in cluster.servers),
           "flushes, compactions, a start from a checkpoint, crashes and a restore cause no difference")

    def is_quiet():
        before = [metric(server, "t4_checks_total") for server in servers]
        time.sleep(1.2)  # many times --peer-check-interval
        return before == [metric(server, "t4_checks_total") for server in servers]

    tap.ok(wait_for("the checks to end", is_quiet), "an idle cluster compares nothing")


for part, *options in [(wrong_follower, OFTEN), (wrong_leader_of_three, OFTEN),
                       (wrong_leader_of_two, OFTEN, "--checkpoint-interval=100ms"),
                       (wrong_role_of_two, OFTEN, "--checkpoint-interval=100ms"),
                       (functools.partial(wrong_entry, servers=2),), (functools.partial(wrong_entry, servers=3),),
                       (foreign_engine,), (no_fault, OFTEN, "--checkpoint-interval=200ms")]:
    with Cluster(*options) as fresh:
        part(fresh)
tap.done()
