#!/usr/bin/env python3
"""damage.t - damage, a read error or crashes fail one tenant, which heals if its writes are elsewhere.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import pathlib
import resource
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from diskfault import Disk
from fleettest import Fleet, FleetCluster
from hostedtest import Hosted
from selecttest import Selecting

TAP = t4test.Tap()


def filled(fleet, name):
    """Returns its directory."""
    database = fleet.create(name, no_auth=True)
    assert fleet.rest(name).put("/keys/a", name.encode()).status in (200, 201)
    return pathlib.Path(fleet.data_dir, "db", database["id"])


def value(fleet, name):
    return fleet.rest(name).get("/keys/a").get("value")


def refusal(fleet, name):
    return fleet.rest(name).get("/keys/a").get("detail", "")


def aside(directory):
    return directory.with_suffix(".damaged")


@contextlib.contextmanager
def faulty_fleet(*options):
    """Yields a fleet of blue and green, blue's directory, and the disk under that directory."""
    with Fleet(*options) as fleet:
        filled(fleet, "green")
        blue = filled(fleet, "blue")
        fleet.stop()
        disk = Disk(fleet, str(blue) + "/")
        value(fleet.start(), "blue")
        yield fleet, blue, disk


def read_error(*options):
    with faulty_fleet(*options) as (fleet, blue, disk):
        revision = fleet.rest("blue").put("/keys/a", b"new")["revision"]
        for _ in range(8):  # a watch finds the newest entries in memory
            fleet.rest("blue").put("/keys/big", bytes(1000000))
        disk.says("read")
        with contextlib.suppress(OSError, AssertionError), fleet.rest("blue").watch(key="a", from_rev=revision):
            wait_for("the read", lambda: "Input/output error" in fleet.log(), 30)
        TAP.ok("the database has failed" not in fleet.log(), "a watch does without a log that cannot be read")
        failure = "refusing further writes" if options else "the database has failed"
        for _ in range(5):  # enough for an upload, which must read them back
            if failure not in fleet.log():
                fleet.rest("blue").put("/keys/big", bytes(1000000))
        TAP.ok(wait_for("the failure", lambda: not fleet.running() or failure in fleet.log()) and
               fleet.running() and value(fleet, "green") == "green", "a read error in a tenant's log fails only that tenant")
        disk.good()
        if options:
            wait_for("blue", lambda: fleet.rest("blue").put("/keys/b", b"").status < 300)
            TAP.equal((value(fleet, "blue"), aside(blue).exists()), ("new", False), "a log that may have the only copy of a write stays in use")
            return
        TAP.equal((wait_for("blue", lambda: value(fleet, "blue")), aside(blue).is_dir()), ("new", True), "it comes back from the bucket")


def read_error_before_upload():
    read_error("--wal-sync-upload=false", "--upload-max-age=1h")


def failed_sync_with_only_copy():
    """987_fleet_errors.t has the other failed syncs."""
    with faulty_fleet("--wal-sync-upload=false") as (fleet, blue, disk):
        fleet.store.control("fail put wal/ 1000000 before")
        fleet.rest("blue").put("/keys/a", b"only here")
        fleet.kill()
        fleet.store.control()
        disk.says("eio")
        fleet.start()
        TAP.equal(("only on this disk" in refusal(fleet, "blue"), aside(blue).exists(), value(fleet, "green")), (True, False, "green"),
                  "a directory that cannot be synced stays if it may have the only copy of a write")
        disk.good()
        TAP.equal(wait_for("blue", lambda: value(fleet, "blue")), "only here", "and is recovered once the disk works")


def failed_sync_in_cluster():
    with FleetCluster() as cluster:
        servers = cluster.start(3)
        name = filled(servers[0], "blue").name
        filled(servers[0], "green")
        blue = Hosted(cluster, "blue", "t4-database")
        bad = blue.settle()
        bad.kill()
        disk = Disk(bad, f"{bad.data_dir}/db/{name}/")
        disk.says("eio")
        bad.start()
        wait_for("the failure", lambda: blue.said(bad, "Input/output error"), 60)
        TAP.equal(wait_for("green", lambda: value(bad, "green")), "green", "a member that cannot sync one database serves the others")
        disk.good()
        TAP.equal(wait_for("blue", lambda: value(bad, "blue"), 90), "blue", "and that one too once the disk works")


def healing():
    with Fleet("--drop-retention=1s") as fleet:
        blue, green = filled(fleet, "blue"), filled(fleet, "green")
        fleet.act("blue", "sleep")
        (blue / "identity").write_text("first")
        TAP.equal((value(fleet, "blue"), (aside(blue) / "identity").read_text()), ("blue", "first"),
                  "a damaged sleeper comes back from the bucket, and its directory is kept")
        fleet.act("blue", "sleep")
        (blue / "identity").write_text("second")
        TAP.ok("damaged before" in refusal(fleet, "blue") and str(aside(blue)) in fleet.log(),
               "a second time, the log says what to delete", refusal(fleet, "blue"))
        TAP.ok(fleet.data_dir not in refusal(fleet, "blue"), "and the tenant learns no path")
        aside(blue).rename(fleet.directory + "/checked")
        TAP.equal(wait_for("blue", lambda: value(fleet, "blue")), "blue", "then it heals again")
        fleet.kill()
        min((green / "wal").glob("0*")).write_bytes(b"damage" * 1000)
        fleet.start()
        TAP.equal(wait_for("green", lambda: value(fleet, "green")), "green", "so does a crashed one that committed in the bucket")
        fleet.act("green", "sleep")
        (green / "identity").write_text("damaged")
        value(fleet, "green")
        fleet.admin.delete("/databases/blue", force="true")
        wait_for("the deletion", lambda: not blue.exists())
        TAP.equal((aside(blue).exists(), aside(green).exists()), (False, True), "a dropped database leaves no saved directory behind")


def only_copy():
    with Fleet("--wal-sync-upload=false") as fleet:
        blue = filled(fleet, "blue")
        fleet.act("blue", "sleep")
        value(fleet, "blue")
        fleet.store.control("fail put wal/ 1000000 before")
        fleet.rest("blue").put("/keys/a", b"only here")
        fleet.kill()
        fleet.store.control()
        identity = (blue / "identity").read_bytes()
        (blue / "identity").write_text("damaged")
        fleet.start()
        TAP.ok("t4 recover" in refusal(fleet, "blue") and not aside(blue).exists(),
               "a directory that may have the only copy of a write stays, and the error says what to do", refusal(fleet, "blue"))
        (blue / "identity").write_bytes(identity)
        TAP.equal(wait_for("blue", lambda: value(fleet, "blue")), "only here", "a repair brings the write back")
        fleet.kill()
        blue.rename(fleet.directory + "/given-up")
        fleet.options.append("--take-over-now")
        fleet.start()
        TAP.ok(wait_for("blue", lambda: value(fleet, "blue")), "the other advice works too")


def peer_leads():
    with FleetCluster() as cluster:
        a = cluster.start(3)[0]
        name = filled(a, "blue").name
        blue = Hosted(cluster, "blue", "t4-database")
        leader = blue.settle()
        blue.on(leader).put(b"a", b"not uploaded")
        leader.kill()
        directory = pathlib.Path(leader.data_dir, "db", name)
        (directory / "identity").write_text("damaged")
        leader.start()
        TAP.equal((blue.get(leader, b"a", serializable=True), aside(directory).is_dir()), ([b"not uploaded"], True),
                  "a server with a damaged directory heals once a peer leads")
        TAP.ok(blue.settle(), "and counts for commits again")


def holder_is_gone():
    with FleetCluster("--upload-max-age=1h") as cluster:
        servers = cluster.start(3)
        name = filled(servers[0], "blue").name
        blue = Hosted(cluster, "blue", "t4-database")
        leader = blue.settle()
        blue.on(leader).put(b"a", b"not uploaded")
        for server in servers:
            server.pause()
        t4test.kill_together(servers)
        for server in servers:
            directory = pathlib.Path(server.data_dir, "db", name)
            if server is leader:
                shutil.rmtree(directory)
            else:
                (directory / "identity").write_text("damaged")
        followers = [server for server in servers if server is not leader]
        for server in servers:
            server.start(wait=False)
        for server in followers:
            wait_for("its verdict", lambda server=server: blue.said(server, "identity"), 90)
        TAP.equal([aside(pathlib.Path(server.data_dir, "db", name)).exists() for server in followers], [False] * 2,
                  "damaged directories stay if the lock's holder has lost its own")


def crashes():
    def has_crashed():
        for path in blue.glob("engine/*.mdb"):  # it is mapped, so the next read faults
            os.truncate(path, 0)
        with contextlib.suppress(OSError):
            fleet.rest("blue").get("/keys")
        return not fleet.running()

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with Fleet() as fleet:
        blue, _ = filled(fleet, "blue"), filled(fleet, "green")
        for _ in range(2):
            revision = fleet.rest("blue").put("/keys/big", bytes(1000000))["revision"]
            Selecting("http://" + fleet.address, headers=[("t4-database", "blue")]).compact(int(revision), physical=True)
            wait_for("the crash", has_crashed)
            fleet.restart()
        TAP.equal((value(fleet, "green"), "t4 database wake blue" in refusal(fleet, "blue")), ("green", True),
                  "failure 1: a tenant that has crashed the server twice stays closed, and its neighbour is served")
        TAP.equal((fleet.t4("database", "wake", "blue")[0], value(fleet, "blue")), (0, "blue"), "failure 1: until the administrator wakes it")


for part in (read_error, read_error_before_upload, failed_sync_with_only_copy, failed_sync_in_cluster,
             healing, only_copy, peer_leads, holder_is_gone, crashes):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
