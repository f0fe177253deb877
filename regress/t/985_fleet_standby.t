#!/usr/bin/env python3
"""985_fleet_standby.t - a standby of a whole fleet. regress/backup/standby.t has clusters and many databases.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import shutil
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from backuptest import key_file, t4
from clustertest import wait_for
from fleetsites import FleetSite, await_value, put
from fleettest import PATIENT

TAP = t4test.Tap()
NAMES = ("blue", "blue/fix", "sealed", "far")


def must(server, line):
    status, text = server.t4(*line.split(), *PATIENT)
    assert status == 0, text
    return text


def folder(site, name):
    return next(pathlib.Path(site.store.path).glob("db/%s.*" % name))


def delete_now(server, name):
    """Ends the retention of a dropped database."""
    catalog = server.rest("catalog")
    item, = catalog.get("/keys", prefix="dropped/" + name)["items"]
    catalog.put("/keys/" + item["key"], json.dumps(json.loads(item["value"]) | {"retention_ms": 0, "delete_after": 1}).encode())
    wait_for("the deletion of " + name, lambda: not catalog.get("/keys", prefix="dropped/" + name).get("items"))


def fill(east):
    east.create("sealed", no_auth=True, seal_key="key")
    for name in ("blue", "far", "gone", "kept"):
        east.create(name, no_auth=True)
    must(east, "branch fork fix --database=blue")
    for name in (*NAMES, "gone", "kept"):
        put(east, name, "first")
    os.rename(east.act("far", "detach")["url"].split("://")[1], EAST.store.folder + "/far")
    must(east, "database attach far fault+file://%s/far --no-auth" % EAST.store.folder)
    for line in ("drop gone", "drop kept", "sleep sealed", "sleep blue"):
        must(east, "database " + line)


def copying(east, west):
    TAP.ok(all(await_value(west, name, "first") for name in NAMES), "a standby serves branches, and sealed and attached databases")
    TAP.equal({item["run_state"] for item in east.admin.items("/databases")}, {"asleep"}, "it has woken none at the primary")
    TAP.ok((folder(WEST, "sealed") / "cluster").read_bytes().startswith(b"t4seal1"), "a copy stays sealed")
    refusals = [west.rest("blue").put("/keys/a", b""), west.admin.delete("/databases/blue")]
    TAP.ok(all("primary" in reply["detail"] for reply in refusals) and "blue" in must(west, "database list"), "it only reads", refusals)
    wait_for("the first copy", lambda: WEST.report().get("complete"))
    TAP.ok("copied by" in WEST.command("status", "--plugin-option=fault.control=%s/faults" % HOME), "one failed request does not hide the fleet")
    for name in ("sealed", "blue/fix"):
        put(east, name, "brief")
        east.act(name.split("/")[0], "sleep")
        TAP.ok(await_value(west, name, "brief"), "it notices a brief wake of " + name)

    must(east, "backup save file://%s/backups %s" % (HOME, KEYS))
    must(east, "backup restore file://%s/backups --only=far --as=far-saved" % HOME)
    put(east, "far", "live")
    TAP.ok(await_value(west, "far", "live") and await_value(west, "far-saved", "first"), "it copies a backup that was opened beside its database")

    east.create("late", no_auth=True)
    put(east, "late", "first")
    await_value(west, "late", "first")
    east.act("late", "sleep")
    (folder(EAST, "late") / "manifest+/latest").unlink()
    TAP.ok("database late" in WEST.command("switchover", KEYS, "--timeout=100s", status=1), "a damaged database prevents a switchover")
    east.restart(False)  # a new leader makes the standby look at all
    wait_for("the problem", lambda: "database late" in WEST.report().get("problem", ""))
    put(east, "blue", "second")
    TAP.ok(await_value(west, "blue", "second") and await_value(west, "late", "first"), "but it harms neither its copy nor the others")
    must(east, "database drop late --force")
    wait_for("its end", lambda: "problem" not in WEST.report())


def switching(east, west):
    TAP.ok("--database-key-dir" in WEST.command("switchover", status=1), "a switchover names the key that it lacks")
    east.rest("far").post("/leases", {"ttl": 3600})
    wait_for("the news", lambda: b'"far"' in pathlib.Path(WEST.store.path, "catalog/probe+/awake").read_bytes())
    for old, new, site in ((east, west, WEST), (west, east, EAST)):
        seen = [put(old, name, "before") for name in NAMES]
        site.command("switchover", KEYS)
        TAP.equal([put(new, name, "after") - 1 for name in NAMES], seen, "after a switchover, each continues at its next revision")
        TAP.ok(all(await_value(old, name, "after") for name in NAMES), "and the old site follows")


def deleting(east, west):
    delete_now(east, "gone")
    wait_for("the deletion of the copy", lambda: not (folder(WEST, "gone") / "leader-lock").exists())
    TAP.ok(not (folder(WEST, "gone") / "cluster").exists(), "a database that was dropped before the switches is deleted at both sites")


def promotion(east, west):
    west.stop()
    seen = [put(east, name, "lost") for name in NAMES]
    (folder(WEST, "sealed") / "manifest+/latest").unlink()  # as in the middle of a first copy
    shutil.rmtree(west.data_dir)
    said = WEST.command("promote", KEYS, status=1)
    TAP.ok(re.search(r"all data of\W+sealed\n", said), "promote says beforehand which database it would lose", said)
    said = WEST.command("promote", "--force", KEYS)
    TAP.ok("sealed" in said and "is fenced" in said, "a promotion names a database without a copy, and goes on", said)
    wait_for("the old site to exit", lambda: not east.running())
    west.start()
    west.wait_state("far", "awake")  # for its lease
    TAP.ok(all(await_value(west, name, "after") and put(west, name, "new") > max(seen) + 2**43 for name in NAMES if name != "sealed"),
           "the others continue far above the old site")
    must(west, "database drop sealed --force")
    delete_now(west, "kept")
    for words in ([], ["--branch=fix"]):
        t4("verify", "--deep", "--object-store=file://%s" % folder(WEST, "blue"), *words)
    with FleetSite(*OPTIONS) as again:
        said = EAST.command("rejoin", KEYS, "--save-to=%s/saved" % HOME, "--to=" + again.url)
        TAP.equal(sum(b"lost" in path.read_bytes() for path in pathlib.Path(HOME, "saved").iterdir()), len(NAMES), "rejoin saves the lost writes of each")
        again.launch(1, WEST)
        TAP.ok(await_value(again.servers[0], "far", "new") and "--object-store=%s " % again.url in said, "and prepares a new standby", said)
    shutil.rmtree(EAST.store.path + "/catalog/manifest+")
    said = EAST.command("rejoin", KEYS, "--save-to=%s/disks" % HOME, "--data-dir=" + east.data_dir)
    TAP.ok(any(b"lost" in path.read_bytes() for path in pathlib.Path(HOME, "disks").iterdir()), "it needs no old catalog for the disks", said)


with tempfile.TemporaryDirectory() as HOME:
    KEYS = "--database-key-dir=" + os.path.dirname(key_file(HOME + "/key"))
    OPTIONS = (KEYS, "--standby-interval=200ms")
    with FleetSite(*OPTIONS) as EAST, FleetSite(*OPTIONS, "--standby-keep-deleted=2s", "--drop-retention=2s") as WEST:
        EAST.launch(1)
        fill(*EAST.servers)
        EAST.servers[0].options += ["--standby-of=" + WEST.url, "--drop-retention=2s"]
        pathlib.Path(HOME, "faults").write_text("fail head leader-lock 1 before\n")
        WEST.launch(1, EAST)
        for part in (copying, switching, deleting, promotion):
            part(*EAST.servers, *WEST.servers)
TAP.done()
