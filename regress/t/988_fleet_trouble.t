#!/usr/bin/env python3
"""988_fleet_trouble.t - the administrator sees and ends tenants' trouble, and sleep changes nothing for clients.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import pathlib
import shutil
import sys
import traceback

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import etcdclient
import metrictest
import t4test
from clocktest import Clock
from clustertest import retry, wait_for
from fleettest import PATIENT, Fleet, FleetCluster

TAP = t4test.Tap()
MIB = 1 << 20


def put(client, value=b"1", key="a"):
    return client.put("/keys/" + key, value).get("revision")


def fill(client):
    wait_for("the quota", lambda: "space exceeded" in client.put("/keys/big", os.urandom(100000)).get("detail", ""))


def sleep(server, name):
    wait_for("sleep", lambda: server.act(name, "sleep").get("run_state") == "asleep")


def must(server, line):
    status, text = server.t4(*line.split(), *PATIENT)
    assert status == 0, text
    return text


def call(server, name, method, request):
    with contextlib.closing(etcdclient.Client(server.address)) as client:
        database, _, branch = name.partition("/")
        return retry(client.call, method, request, metadata=[("t4-database", database), ("t4-branch", branch or "main")])


def is_compacted(server, name, revision):
    """REST would read the revision from the bucket."""
    try:
        call(server, name, "KV/Range", etcdclient.api.RangeRequest(key=b"a", revision=revision))
    except grpc.RpcError as error:
        assert "compacted" in error.details(), error
        return True
    return False


def has_problem(server, name, problem):
    return metrictest.total(server, "t4_tenant_problem", database=name, problem=problem) == 1


def alarms():
    """alarms are shown for sleepers and after a crash, and a quota with room ends them"""
    with Fleet("--bcrypt-cost=4", "--quota-backend-bytes=1MiB") as fleet:
        fleet.create("blue", root_password="pw", quota_bytes=MIB)
        fleet.create("plain", no_auth=True)
        blue = fleet.rest("blue", "pw")
        for name, client in ("blue", blue), ("plain", fleet.rest("plain")):
            fill(client)
            assert fleet.show(name).get("alarms") == ["NOSPACE"]
            sleep(fleet, name)
            wait_for("the record", lambda name=name: "alarms" in fleet.rest("catalog").get("/keys/databases/" + name)["value"])
        fleet.options[-1] = "--quota-backend-bytes=8MiB"
        fleet.restart()
        shown = fleet.show("blue")
        assert (shown["run_state"], shown["alarms"]) == ("asleep", ["NOSPACE"]) and shown["quota_used_percent"] > 80, shown
        assert "NOSPACE" in must(fleet, "database list blue") and "blue" in fleet.admin.get("/fleet")["troubled"]
        assert has_problem(fleet, "blue", "no_space") and metrictest.total(fleet, "t4_tenant_quota_used_ratio", database="blue") > 0.8
        wait_for("the server's new quota", lambda: not fleet.show("plain").get("alarms"))
        assert "keeps its NOSPACE" in must(fleet, "database set blue --quota=800KiB")
        assert fleet.t4("database", "set", "blue", "--disarm")[0] == 1
        must(fleet, "database set blue --quota=1500KiB")
        assert put(blue) and not has_problem(fleet, "blue", "no_space")
        fill(blue)
        sleep(fleet, "blue")  # the fleet has then seen it full
        must(fleet, "compact %s --physical --database=blue --user=root:pw" % blue.delete("/keys/big")["revision"])
        wait_for("the end of the alarm after a compaction", lambda: put(blue))


def branches():
    """branches are shown with their bytes and alarms, and tell the truth about the disk"""
    with Fleet() as fleet:
        fleet.create("blue", no_auth=True)
        must(fleet, "branch fork ci --database=blue")
        ci = fleet.rest("blue/ci")
        assert put(ci, os.urandom(200000))
        assert all(client.get("/durability")["same_disk"] for client in (ci, fleet.rest("blue")))
        for kind in "NOSPACE", "CORRUPT":
            call(fleet, "blue/ci", "Maintenance/Alarm", etcdclient.api.AlarmRequest(action="ACTIVATE", alarm=kind))
        sleep(fleet, "blue")
        wait_for("the alarms", lambda: fleet.show("blue").get("alarms") == ["NOSPACE in ci", "CORRUPT in ci"])
        shown = fleet.show("blue")
        assert shown["branches"] == 1 and shown["branch_bytes"] > 150000 and not put(ci), shown
        must(fleet, "database set blue --disarm")
        assert put(ci) and not fleet.show("blue").get("alarms")


def missing_data():
    """a catalog that has lost its databases says so without a wake, also after a restart"""
    with Fleet() as fleet:
        folder = pathlib.Path(fleet.create("blue", no_auth=True)["url"].split("://")[1]).parent
        fleet.stop()
        folder.rename(folder.with_name("away"))
        shutil.rmtree(fleet.data_dir)
        fleet.start()
        wait_for("the record", lambda: '"lost"' in fleet.rest("catalog").get("/keys/databases/blue")["value"], 60)
        fleet.restart()
        assert "missing data" in must(fleet, "database list") and has_problem(fleet, "blue", "missing_data")
        wait_for("the reason", lambda: "is missing" in fleet.show("blue").get("problem", ""))
        assert "its data is missing" in fleet.rest("blue").get("/keys/a")["detail"]
        wait_for("the failure to be kept", lambda: "missing" in fleet.show("blue").get("last_failure", ""))
        folder.with_name("away").rename(folder)
        wait_for("the end of the problem", lambda: not fleet.show("blue").get("missing_data"))
        wait_for("the next attempt to open it", lambda: put(fleet.rest("blue")))
        assert "last_failure" not in fleet.show("blue")


def compaction():
    """both modes of compaction count the time asleep, and neither is early"""
    with Fleet() as fleet:
        kinds = {"short": ("periodic", "3s"), "long": ("periodic", "1h"), "counted": ("revision", "1")}
        for name, (mode, retention) in kinds.items():
            fleet.create(name, no_auth=True, auto_compaction_mode=mode, auto_compaction_retention=retention)
            assert [put(fleet.rest(name)) for _ in range(3)] == ["2", "3", "4"]
            sleep(fleet, name)
        fleet.restart()
        for name in "short", "counted":
            wait_for(name, lambda name=name: is_compacted(fleet, name, 2) or sleep(fleet, name), 60)
        assert not is_compacted(fleet, "long", 2) and not is_compacted(fleet, "counted", 3)


def sessions():
    """a token that use has extended outlasts a sleep, but not a new password"""
    clock = Clock()
    with Fleet("--bcrypt-cost=4", "--auth-token-ttl=3000", environment=clock.environment) as fleet:
        fleet.create("blue", root_password="pw")
        used = fleet.rest("blue", "pw")
        clock.set(1)  # two logins within one tick of the clock get the same token
        unused = fleet.rest("blue", "pw")
        clock.set(2000)
        assert used.get("/keys/a").status == 404
        clock.set(4000)
        sleep(fleet, "blue")
        assert (used.get("/keys/a").status, unused.get("/keys/a").status) == (404, 401)
        fleet.admin.call("PATCH", "/databases/blue", {"root_password": "new"})
        assert used.get("/keys/a").status == 401


def full_disk():
    """on a full disk, awake databases outlast a restart and new settings, and errors hide a relative path"""
    fleet = Fleet()
    control, top = pathlib.Path(fleet.directory, "fault"), fleet.data_dir
    fleet.data_dir = os.path.relpath(top, fleet.directory)
    fleet.environment = {"LD_PRELOAD": t4test.BUILD_DIR + "/regress/preload/disk_fault.so", "T4_FAULT_DIR": fleet.data_dir,
                         "T4_FAULT_CONTROL": str(control)}
    with fleet:
        ids = {name: fleet.create(name, no_auth=True)["id"] for name in ("blue", "green", "red")}
        for name, folder in ids.items():
            assert put(fleet.rest(name))
            pathlib.Path(top, "db", folder, "witness").touch()
        fleet.stop()
        control.write_text("free 1000000\n")
        shutil.rmtree(pathlib.Path(top, "db", ids.pop("red")))
        fleet.start()
        for name, folder in ids.items():
            wait_for(name, lambda name=name: fleet.rest(name).get("/keys/a").get("value"), 30)
            assert pathlib.Path(top, "db", folder, "witness").exists()
        refusal = fleet.rest("red").get("/keys/a")["detail"]
        assert "***" in refusal and "/db/" not in refusal, refusal
        must(fleet, "database set blue --quota=1GiB")
        wait_for("the reopening", lambda: fleet.rest("blue").get("/keys/a").get("value"), 30)


def dead_holder():
    """detach waits for the lease of a holder that has died"""
    with Fleet() as fleet:
        fleet.create("blue", no_auth=True)
        assert put(fleet.rest("blue"))
        sleep(fleet, "blue")
        os.rename(fleet.data_dir + "/db", fleet.directory + "/old")
        assert put(fleet.rest("blue")) and fleet.rest("blue").get("/keys/a").status == 200
        fleet.kill()
        for folder in "/db", "/awake":
            shutil.rmtree(fleet.data_dir + folder)
        os.rename(fleet.directory + "/old", fleet.data_dir + "/db")
        must(fleet.start(), "database detach blue")


def sleep_while_peer_opens(server, peer):
    """The peer's note that a database is awake would wake it again."""
    def is_noted():
        return any(path.read_text() == "green" for path in pathlib.Path(peer.data_dir, "awake").iterdir())

    def sleep_ends_note():
        """Another server's call to open it may cross the sleep. Only an awake database can then be put to sleep again."""
        wait_for("a write", lambda: put(server.rest("green")))
        wait_for("the peer to open it", is_noted)
        sleep(server, "green")
        return not is_noted()

    server.create("green", no_auth=True)
    peer.store.control("hold get manifest/latest")
    wait_for("a lasting sleep", sleep_ends_note, 60)
    peer.store.control()


def three_servers():
    """every server of a cluster shows and ends a sleeper's alarm, respects leases, and counts the time asleep"""
    with FleetCluster("--upload-max-age=300ms") as cluster:
        a, b, c = servers = [cluster.add().start(wait=False) for _ in range(3)]
        wait_for("the catalog", lambda: all(s.is_ready() for s in servers) and any(s.status().get("sync_members") == 3 for s in servers))
        a.create("blue", no_auth=True, quota_bytes=MIB)
        fill(a.rest("blue"))
        sleep(b, "blue")
        wait_for("the alarm", lambda: all(s.show("blue").get("alarms") == ["NOSPACE"] for s in servers))
        must(c, "database set blue --quota=1500KiB --auto-compaction-retention=3s")
        lease = wait_for("a lease", lambda: a.rest("blue").post("/leases", {"ttl": 600}).get("id"))
        for server in servers:
            wait_for("a read", lambda server=server: server.rest("blue").get("/keys/a").status == 404)
            assert "Database blue stays awake" in must(server, "database sleep blue")
        wait_for("the revocation", lambda: a.rest("blue").delete("/leases/" + lease).status == 404)
        sleep(c, "blue")
        wait_for("no alarm", lambda: not any(s.show("blue").get("alarms") for s in servers))
        wait_for("the compaction", lambda: is_compacted(b, "blue", 2) or sleep(a, "blue"), 60)
        sleep_while_peer_opens(*sorted(servers, key=lambda server: not server.leads())[:2])


PARTS = [part for part in (three_servers, alarms, sessions, dead_holder, missing_data, branches, compaction, full_disk)
         if part.__name__ in sys.argv[1:] or not sys.argv[1:]]
with concurrent.futures.ThreadPoolExecutor(3) as pool:
    for part, done in [(part, pool.submit(part)) for part in PARTS]:
        TAP.ok(done.exception() is None, part.__doc__, *traceback.format_exception(done.exception()))
TAP.done()
