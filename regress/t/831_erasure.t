#!/usr/bin/env python3
"""831_erasure.t - no server's disk keeps what the store has given up, by the retention or by t4 forget.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import scantest
import t4test
from buckettest import Directory
from calltest import PATIENT, Scripts, failure, source
from clustertest import Cluster, retry, wait_for
from etcdclient import Client, api
from fleettest import FleetCluster
from hostedtest import Hosted
from outagetest import MAJORITY, voters
from resttest import Rest
from storetest import DirStore, until
from storetest import server as on_store

tap = t4test.Tap()
SECRET = b"marked-" + os.urandom(16).hex().encode()
SHORT = ["--checkpoint-interval=100ms", "--history-retention=0", "--upload-max-age=10ms"]
QUICK = ["--shutdown-grace=0"]


def holders(*folders):
    """The files that have the secret. Logs and engines store it as it is."""
    def has_it(path):
        try:
            return path.is_file() and SECRET in path.read_bytes()
        except FileNotFoundError:
            return False

    return [str(path) for folder in folders for path in Path(folder).rglob("*") if has_it(path)]


def write_secret(client):
    """Leaves it in the log, and in a page of the engine."""
    client.compact(retry(client.put, b"secret", SECRET).header.revision, physical=True)
    retry(client.put, b"kept", b"value")


def forget(server, *words):
    done = subprocess.run([server.binary, "forget", "--before=now", "--yes", "--wait=0s", "--endpoints=" + server.address, *words],
                          capture_output=True, text=True, check=False)
    assert "Forgetting" in done.stdout, done


def lines_of(path):
    return dict(line.partition(" ")[::2] for line in path.read_text(errors="replace").splitlines())


def report(folder, name):
    """Waits for that server's report on the newest request, and returns its lines."""
    def find():
        for path in Path(folder).rglob("forgotten-" + "?" * 16):
            lines, manifest = lines_of(path), lines_of(path.parent.parent / "manifest+" / "latest")
            if lines["name"] == name and lines["number"] == manifest.get("forget-number"):
                return lines
        return None

    return wait_for("the report of " + name, find)


def kept(client):
    return [kv.value for kv in retry(client.range, b"kept").kvs] == [b"value"]


def retention():
    with Cluster(*SHORT, *QUICK) as cluster:
        servers = leader, follower = cluster.start(2)
        retry(leader.client.put, b"secret", SECRET)
        wait_for("the follower's log", lambda: holders(follower.data_dir))

        def is_gone():
            retry(leader.client.put, b"kept", b"value")
            return not holders(*(server.data_dir + "/wal" for server in servers))

        yield until(is_gone), "the retention removes a value from the current segment of leader and follower"
        t4test.kill_together(servers)
        for server in servers:
            server.start(wait=False)
        cluster.settle()
        yield all(kept(server.client) for server in servers), "both start from such a log"


def quiet_database():
    flags = "--checkpoint-interval=100ms", "--history-retention=1s", "--idempotency-retention=3s"
    with DirStore() as store, on_store(store, *flags, *QUICK) as server:
        objects, saved = Directory(store.plain_url), "probe/damaged-slot-%020d-00000000"
        client = Client(server.start().address)
        client.put(b"secret", SECRET)
        assert Rest(server).post("/checkpoints").status == 200
        server.stop()
        objects.put(saved % 4, SECRET)
        objects.put(saved % 10 ** 6, b"of a slot that the log still has")
        server.start()

        def swap():
            return str(Rest(server).put("/keys/secret", b"next", headers={"Idempotency-Key": "once"}, prev_kv="true")).encode()

        assert SECRET in swap()
        client.compact(retry(client.put, b"kept", b"value").header.revision)
        yield until(lambda: not scantest.find(SECRET, store.path)), "without further writes, a stored response and a saved slot leave the bucket"
        yield SECRET not in swap(), "no retry gets that response"
        yield objects.list("probe/damaged-slot-") == [saved % 10 ** 6], "a saved slot stays as long as its part of the log"


def replaced_module():
    with DirStore() as store, on_store(store, "--checkpoint-interval=100ms", *QUICK, *PATIENT) as server:
        def versions():
            return {name: [n for n in (1, 2) if failure(scripts.ask, "Get", name=name, version=n) == "OK"] for name in ("new", "back")}

        scripts = Scripts(server.start().address)
        scripts.load("pruned", f'return "{SECRET.decode()}"')
        scripts.ask("Load", sources=[source("first", "return {}")], prune=True)
        scripts.load("undone", f'return "{SECRET.decode()}"')
        scripts.ask("RollbackLoad")
        for name, values in ("new", (SECRET, b"")), ("back", (b"", SECRET)):
            for value in values:
                scripts.load(name, f'local token = "{value.decode()}" function f() return 1 end')
        scripts.ask("Rollback", name="back")
        assert Rest(server).post("/checkpoints").status == 200
        server.restart()
        scripts = Scripts(server.address)
        scripts.put(b"kept")
        yield versions() == {"new": [1, 2], "back": [1, 2]}, "replaced versions of modules stay within the retention"
        server.options.append("--history-retention=1s")
        server.restart()
        scripts = Scripts(server.address)
        yield until(lambda: versions() == {"new": [2], "back": [1]}), "after it, only the current ones are left, without further writes"
        yield until(lambda: "no longer stored" in failure(scripts.ask, "RollbackLoad", load=2, dry_run=True)), "the rollback of a load says so"
        scripts.compact(scripts.put(b"kept").header.revision)
        yield until(lambda: not scantest.find(SECRET, store.path, server.data_dir + "/wal")), "the others and a pruned module leave the bucket and the log like deleted values"


def absent_servers():
    with Cluster(*QUICK) as cluster:
        leader, = cluster.start(1)
        present, absent = cluster.add("--replica").start(), cluster.add("--replica")
        absent.start()
        write_secret(leader.client)
        wait_for("the replicas", lambda: kept(present.client) and kept(absent.client))
        absent.kill()
        unapplied = Path(present.data_dir, "divergent-7-9.log")
        unapplied.write_bytes(b"never applied")
        retry(leader.client.delete, b"secret")
        forget(leader)
        reports = [report(cluster.store.path, server.name) for server in (leader, present)]
        yield not holders(leader.data_dir, present.data_dir), "after their reports, no file of leader or follower has the value"
        yield ([(lines["problem"], lines["files"]) for lines in reports] == [("", ""), ("", unapplied.name)] and unapplied.exists(),
               "a file with unapplied writes is listed, and stays")

        assert holders(absent.data_dir)
        absent.store.control("hold get sst/")
        absent.start(wait=False)
        yield (until(lambda: "t4 forget" in absent.page("/readyz")[1]) and not absent.is_ready(),
               "a server that was off follows, but says why it is not ready")
        absent.store.control()
        wait_for("the absent server", absent.is_ready)
        yield not holders(absent.data_dir) and kept(absent.client), "once it is ready, it has reloaded, and its disk is clean"

        forget(leader, "--with-unapplied")
        yield until(lambda: report(cluster.store.path, present.name)["unapplied"] == "0") and not unapplied.exists(), \
            "--with-unapplied deletes that file"
        unapplied.write_bytes(b"a later one")
        present.stop()
        record = Path(present.data_dir, "forgotten")  # as if the store had been set back behind a later request
        text = re.sub(rb"deleter \d+", b"deleter 1", record.read_bytes().replace(b"number ", b"number 9")).rpartition(b"crc ")[0]
        record.write_bytes(text + b"crc %08x\n" % t4test.crc32c(text))
        present.start()
        yield (until(lambda: report(cluster.store.path, present.name)["unapplied"] == "1") and unapplied.exists(),
               "a request with a lower number is carried out, but deletes no later file")


def absent_voter():
    with Cluster(*MAJORITY) as cluster:
        leader, present, absent = voters(cluster)
        write_secret(leader.client)
        wait_for("the voter", lambda: kept(absent.client))
        absent.stop()
        retry(leader.client.delete, b"secret")
        forget(leader)
        report(cluster.store.path, leader.name)
        t4test.kill_together([leader, present])
        absent.start(wait=False)
        wait_for("its reason", lambda: "majority of the voters" in absent.page("/readyz")[1] + absent.log())
        read = absent.client.begin("KV/Range", api.RangeRequest(key=b"secret", serializable=True), timeout=1)
        yield read.exception() is not None, "a voter that was off, and starts before the others, does not serve the forgotten value"
        voters(cluster)
        yield kept(absent.client) and until(lambda: not holders(absent.data_dir)), "it serves once it has caught up, and cleans its disk"


def abandoned_request():
    with Cluster(*QUICK) as cluster:
        leader, follower = cluster.start(2)
        retry(leader.client.put, b"kept", b"value")
        follower.stop()
        text = (b"t4-forgetting 1\nnumber 5\nindex 900\nrevision 900\ntime-ms 5\ncompacted-by 901\nunapplied 0\n"
                b"phase 3\ndeleter 0\ndoomed \n")  # it holds clients, for a compaction that this history never had
        Path(follower.data_dir, "forgotten").write_bytes(text + b"crc %08x\n" % t4test.crc32c(text))
        follower.start(wait=False)
        yield until(lambda: "run t4 forget again" in follower.log()) and until(follower.is_ready) and kept(follower.client), \
            "a server drops a request from a history that was given up, says so, and serves"
        forget(leader)
        yield report(cluster.store.path, follower.name)["problem"] == "", "it carries out the next request"


def unable_server():
    with Cluster(*QUICK) as cluster:
        leader, = cluster.start(1)
        unable = cluster.add("--replica", "--storage-engine=memory").start()
        retry(leader.client.put, b"kept", b"value")
        unable.stop()
        retry(leader.client.put, b"other")
        forget(leader)
        report(cluster.store.path, leader.name)
        unable.start(wait=False)
        yield "memory engine" in report(cluster.store.path, unable.name)["problem"], "a server that cannot finish says why"
        yield until(unable.is_ready) and kept(unable.client), "it serves nevertheless"
        done = subprocess.run([leader.binary, "forget", "--status", "--wait=1h", "--endpoints=" + leader.address],
                              capture_output=True, text=True, timeout=120, check=False)
        yield done.returncode == 1 and "memory engine" in done.stdout, "the command does not wait for it"


def single_server():
    with t4test.T4([*QUICK, "--name=alone"]) as server:
        client = Client(server.start().address)
        write_secret(client)
        client.delete(b"secret")
        forget(server)
        report(server.data_dir, "alone")
        yield not holders(server.data_dir), "a server with the built-in store cleans its disk"
        server.restart()
        yield kept(client), "it starts again"
        client.close()


def sleeper():
    with FleetCluster(*QUICK, "--upload-max-age=10ms") as cluster:
        leader, absent = cluster.start(2)
        leader.create("blue", no_auth=True)
        blue = Hosted(cluster, "blue", "t4-database")
        write_secret(blue.on(leader))
        wait_for("the follower", lambda: kept(blue.on(absent)))
        leader.act("blue", "sleep")
        wait_for("its sleep", lambda: list(Path(absent.data_dir, "db").glob("*.closed")))
        absent.stop()
        retry(blue.on(leader).delete, b"secret")
        forget(leader, "--database=blue")
        report(cluster.store.path, leader.name)
        leader.act("blue", "sleep")
        leader.wait_state("blue", "asleep")
        assert holders(absent.data_dir)
        absent.start()
        yield until(lambda: not holders(leader.data_dir, absent.data_dir)), "a server that was off cleans the directory of a sleeping tenant"


CASES = [retention, quiet_database, replaced_module, absent_servers, absent_voter, abandoned_request, unable_server, single_server, sleeper]
with ThreadPoolExecutor(len(CASES)) as pool:  # they mostly wait
    for future in [pool.submit(list, case()) for case in CASES]:
        for good, name in future.result():
            tap.ok(good, name)
tap.done()
