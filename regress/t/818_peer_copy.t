#!/usr/bin/env python3
"""818_peer_copy.t - with --elections=majority, servers catch up from each other while the bucket is down.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk
from etcdclient import api
from fleettest import FleetCluster
from outagetest import LARGE, MAJORITY, SHORT_LOG, SWITCHED, agree, checkpoint, empty_disk, leader, outgrow_logs, put, voters
from storetest import metric


def fill(cluster, n):
    checkpoint(cluster, max(put(cluster.running()[0], b"key%d" % i, LARGE) for i in range(n)))


def behind():
    # A stalled voter must not count as silent here, because the jump that follows compacts what we compare.
    with Cluster(*SHORT_LOG, "--member-wait=forever") as cluster:
        disks = {server: Disk(server) for server in (cluster.add(), cluster.add(), cluster.add())}
        a, b, c = voters(cluster)
        lease = retry(a.client.lease_grant, 3600).ID
        retry(a.client.put, b"leased", lease=lease)
        c.kill()
        fill(cluster, 6)
        outgrow_logs(cluster)
        with cluster.store_outage():
            put(a, b"not uploaded")
            retry(a.client.compact, put(a, b"but in the engine"), True)
            disks[c].says("copy")
            c.store.control("fail get * 1000000 before")  # a bucket that answers, but delivers nothing, is no better
            c.start(wait=False)
            wait_for("a copy", Path(disks[c].path + ".hung").exists)
            c.kill()
            c.store.control("outage")
            for name in "incoming", "incoming", "store-memory", "wal", "data.mdb":
                disks[c].says("rename /" + name)
                put(a, b"before " + name.encode())
                c.start(wait=False).wait(120)
            disks[c].good()
            c.start(wait=False)
            yield agree(a, c) and SWITCHED in c.log(), "a follower that is far behind catches up, despite a crash in each step"
            wait_for("a handover", lambda: leader(cluster).etcdctl("move-leader", "%x" % c.id()) and c.leads())
            yield retry(c.client.time_to_live, lease, True).keys == [b"leased"], "it leads, and has the leases"
            for server in a, b, c:
                wait_for("a forecast", lambda s=server: put(c, b"more") and metric(s, "t4_outage_disk_left_seconds"))
            yield wait_for("the status", lambda: a.status().get("disk_left_seconds")), "all servers say how long their disks last"
        checkpoint(cluster, put(c, b"last"))
        done = subprocess.run([t4test.T4.binary, "verify", "--object-store=" + cluster.store.plain_url],
                              capture_output=True, text=True, check=False)
        yield done.returncode == 0, "it then uploads the backlog without a hole, and writes a checkpoint", done
        yield wait_for("the end", lambda: metric(a, "t4_outage_disk_left_seconds") == 0), "the forecast ends with the outage"


def old_log():
    with Cluster(*SHORT_LOG) as cluster:
        a, b, c = voters(cluster)
        fill(cluster, 10)
        agree(a, c)
        c.kill()
        term = retry(a.client.status).raftTerm
        fill(cluster, 6)
        wait_for("a flush", lambda: metric(a, "t4_engine_flushed_index") >= retry(a.client.status).raftIndex)
        has_led = retry(a.client.status).raftTerm == term and a.leads()
        with cluster.store_outage():
            a.kill()
            b.kill()
            a.start(wait=False)
            c.start(wait=False)
            yield (agree(a, c) and not (has_led and SWITCHED in c.log()),
                   "a leader keeps the log that a voter lacks, and sends it even after a restart")


def lost_engine():
    with Cluster(*SHORT_LOG) as cluster:
        a, b, c = voters(cluster)
        outgrow_logs(cluster)
        with cluster.store_outage():
            agree(a, b)
            b.kill()
            put(a, b"on two disks")
            a.kill()
            c.kill()
            shutil.rmtree(Path(a.data_dir, "engine"))
            a.start(wait=False)
            b.start(wait=False)
            yield agree(a, b) and SWITCHED in a.log(), "a lost engine is replaced, even without a leader"
            yield retry(b.client.range, b"on two disks").count == 1, "and the write survives that its source lacks"


def empty():
    with Cluster(*SHORT_LOG) as cluster:
        a, b, c = voters(cluster)
        fill(cluster, 6)
        with cluster.store_outage():
            empty_disk(c)
            c.start(wait=False)
            wait_for("a refusal", lambda: metric(a, "t4_peers_refused_total") + metric(b, "t4_peers_refused_total") > 1)
            yield (not Path(c.data_dir, "servers").exists() and "peer.key" in c.log(),
                   "an empty disk learns nothing without a proof, and says which one it needs")
            empty_disk(c, key_of=b)
            disk = Disk(c)
            disk.says("copy")
            c.start(wait=False)
            wait_for("a copy", Path(disk.path + ".hung").exists)
            yield c.status() == {"state": "starting or stopping"}, "until it knows its users, /status says only that it is starting"
            for server in a, b:
                server.kill()
                server.start(wait=False)
            disk.good()
            yield agree(a, c), "with a voter's key it catches up, although its source and the leader crash meanwhile"

            def commits_without_b():
                put(a, b"all three")
                with b.frozen():
                    return c.client.call("KV/Put", api.PutRequest(key=b"two"), 5)

            yield wait_for("its vote", commits_without_b), "and becomes a voter again"


def loading():
    with Cluster(*SHORT_LOG) as cluster:
        a, _, c = voters(cluster)
        fill(cluster, 2)
        empty_disk(c)
        c.store.control("hold get sst/")
        c.start(wait=False)
        wait_for("the new server", c.is_ready)
        c.kill()
        with cluster.store_outage():
            c.start(wait=False)
            wait_for("a copy", lambda: SWITCHED in c.log())
            yield agree(a, c), "a server that was still loading a checkpoint gets the rest from a peer"
        retry(a.client.compact, put(a, b"compacted"))
        checkpoint(cluster, put(a, b"later"))
        empty_disk(c, key_of=a)
        c.options.append("--call-key-prefix=/_call/")  # which its start reads
        c.store.control("fail get wal/ 1000000 before")
        c.start(wait=False)
        wait_for("the checkpoint", lambda: "beginning from a checkpoint" in c.log().rpartition("INFO starting")[2])
        c.store.control("fail head * 1000000 before", "fail get wal/ 1000000 before")
        wait_for("the new server", c.is_ready)
        yield agree(a, c), "so does one that loses the bucket between a compacted checkpoint and the log"


def broken_off():
    with Cluster(*SHORT_LOG, "--history-retention=0") as cluster:
        a, _, c = voters(cluster)
        outgrow_logs(cluster)
        put(a, b"to be damaged")
        wait_for("the entry", lambda: any(b"to be damaged" in path.read_bytes() for path in Path(c.data_dir, "wal").glob("0*")))
        c.kill()
        for path in Path(c.data_dir, "wal").glob("0*"):  # so it asks the bucket before it joins
            path.write_bytes(path.read_bytes().replace(b"to be damaged", b"TO BE DAMAGED"))
        index, manifest = retry(a.client.status).raftIndex, Path(cluster.store.path, "manifest+/latest")

        def is_out_of_reach():
            retry(a.client.compact, put(a, b"hot"))
            return int(re.search(rb"archive-index (\d+)", manifest.read_bytes())[1]) > index

        wait_for("the bucket's old log to go", is_out_of_reach)
        with open(Path(c.data_dir, "engine/data.mdb")) as engine:
            c.store.control("hold get run/")
            c.start(wait=False)
            wait_for("the engine to go", lambda: os.stat(engine.name).st_ino != os.fstat(engine.fileno()).st_ino)
        with cluster.store_outage():
            wait_for("a copy", lambda: SWITCHED in c.log() or not c.running())
            yield c.running() and agree(a, c), "so does one that loses the bucket right after it has deleted its engine"


def small_disk():
    with Cluster(*SHORT_LOG) as cluster:
        a, _, c = voters(cluster)
        fill(cluster, 16)
        outgrow_logs(cluster)
        c.kill()
        outgrow_logs(cluster)
        with cluster.store_outage():
            revision = put(a, b"compared")
            disk = Disk(c)
            disk.says("free 8000000")
            c.start(wait=False)
            wait_for("a copy", lambda: SWITCHED in c.log())
            disk.says("free 8000000000")  # HashKV needs room for temporary files
            same = agree(a, c, revision=revision)
            yield same and "no room for two" in c.log(), "on a disk without room for two engines, the old one goes first"


def catalog():
    pki.cert()
    pki.write("keys", b"k:" + b"ab" * 32)
    with FleetCluster(*MAJORITY, "--peer-tls-ca=" + pki.path("ca.pem"), "--peer-tls-cert=" + pki.path("server.pem"),
                      "--peer-tls-key=" + pki.path("server.key"),
                      "--object-store-encryption-key-command=cat " + pki.path("keys")) as cluster:
        a, _, c = voters(cluster)
        a.create("blue", no_auth=True)
        wait_for("the setting", lambda: a.t4("database", "set", "blue", "--sleep=never")[0] == 0)
        wait_for("its votes", lambda: all(s.rest("blue").get("/members").get("elections") == "majority" for s in cluster.servers))
        wait_for("a write", lambda: a.t4("put", "k", "kept", "--database=blue")[0] == 0)
        with cluster.store_outage():
            os.unlink(pki.path("keys"))
            empty_disk(c)
            c.start()
            yield (wait_for("the record", lambda: c.show("blue").status == 200),
                   "with a CA, an empty disk gets a sealed fleet's catalog by itself, even without the seal's keys")
            wait_for("the key", lambda: "kept" in c.t4("get", "k", "--database=blue")[1])
            yield c.log().count(SWITCHED) >= 2, "and a database that never sleeps"


def main():
    tap = t4test.Tap()
    parts = [part for part in (behind, old_log, lost_engine, empty, loading, broken_off, small_disk, catalog)
             if part.__name__ in sys.argv[1:] or not sys.argv[1:]]
    with ThreadPoolExecutor(3) as pool:
        for checks in pool.map(lambda part: list(part()), parts):
            for check in checks:
                tap.ok(*check)
    tap.done()


main()
