#!/usr/bin/env python3
"""979_fleet_catalog.t - no slip, restart, drop or restore of the catalog exposes or destroys a fleet's data.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from buckettest import LOCK, Directory
from clustertest import retry, wait_for
from fleettest import Fleet, FleetCluster
from hostedtest import Hosted

TAP = t4test.Tap()


def t4(*words):
    subprocess.run([t4test.T4.binary, *words], check=True, capture_output=True)


def restart(fleet, *options):
    fleet.stop()
    fleet.options += options
    fleet.start()


def record(fleet, name):
    return json.loads(fleet.rest("catalog").get("/keys/databases/" + name)["value"])


def edit_record(fleet, name, **members):
    fleet.rest("catalog").put("/keys/databases/" + name, json.dumps(record(fleet, name) | members).encode())


def lock_counter(database):
    return int(re.search(rb"counter\W+(\d+)", pathlib.Path(database["url"].split("://")[1], "leader-lock").read_bytes())[1])


def empty_values(fleet):
    t4("cert", "--dir=" + fleet.directory + "/ca")
    ca = pathlib.Path(fleet.directory, "ca/ca.pem").read_text()
    fleet.create("blue", no_auth=True, quota_bytes=1 << 21, limits={"connections": 50})
    edit_record(fleet, "blue", client_ca=ca)  # this server has no TLS
    before = record(fleet, "blue")
    flags = sorted(set(re.findall(r"^ +(--[a-z-]+=)", fleet.t4("database", "set", "--help")[1], re.M)))
    assert "--client-ca=" in flags, flags
    TAP.equal([flag for flag in flags if fleet.t4("database", "set", "blue", flag)[0] != 2], [], "set refuses every empty flag")
    TAP.equal(fleet.t4("database", "create", "red", "--no-auth", "--client-ca=")[0], 2, "so does create")
    replies = [fleet.admin.post("/databases", {"name": "red", member: ""})
               for member in ("client_ca", "seal_key")]
    replies += [fleet.admin.call("PATCH", "/databases/blue", {"client_ca": ""}),
                fleet.admin.delete("/databases/blue", id=""), fleet.admin.delete("/databases/blue", force=""),
                fleet.act("blue", "detach", id=""), fleet.rest("catalog").delete("/keys", prefix="", all="")]
    TAP.equal([reply.status for reply in replies], [400] * len(replies), "REST refuses empty guards")
    TAP.equal(record(fleet, "blue"), before, "and nothing has changed")
    TAP.ok("open to every client" in fleet.t4("database", "set", "blue", "--client-ca=default")[1], "a reset of the only guard warns")
    edit_record(fleet, "blue", client_ca=ca)
    fleet.admin.call("PATCH", "/databases/blue", {"client_ca": "default"})
    TAP.ok("client_ca" not in record(fleet, "blue"), "REST has the word default too")


def changed_flags(fleet):
    fleet.create("duration", no_auth=True, auto_compaction_retention="1h")
    fleet.create("number", no_auth=True, auto_compaction_retention="24")
    fleet.create("mode", no_auth=True, auto_compaction_mode="periodic")
    edit_record(fleet, "blue", auto_compaction_retention="24")  # as 0.4.0 writes it
    wait_for("the unit", lambda: "auto_compaction_unit" in record(fleet, "blue"), 30)
    restart(fleet, "--auto-compaction-mode=revision", "--auto-compaction-retention=10000")
    for name, mode in (("duration", "periodic"), ("number", "periodic"), ("blue", "periodic"), ("mode", "revision")):
        TAP.equal([fleet.rest(name).put("/keys/a", b"1").status // 100, fleet.t4("database", "set", name, "--label=a=b")[0],
                   fleet.show(name).get("auto_compaction_mode")], [2, 0, mode], "under another server mode, %s is %s" % (name, mode))
    TAP.equal([fleet.t4("database", "set", "number", flag)[0] for flag in ("--auto-compaction-retention=default", "--auto-compaction-mode=periodic")],
              [0, 1], "a new mode still needs a retention")

    edit_record(fleet, "blue", history_retention="soon", labels=7)
    TAP.equal([fleet.t4("database", "set", "blue", "--label=a=b", *flag)[0] for flag in ([], ["--history-retention=1h"])] +
              [fleet.rest("blue").get("/keys/a").get("value")], [1, 0, "1"], "set repairs an invalid record")
    edit_record(fleet, "mode", url="file://%s/unwrapped" % fleet.store.path)
    TAP.ok("outside the fleet's bucket" in fleet.t4("database", "set", "mode", "--label=c=d")[1], "unless more than a setting is wrong")
    edit_record(fleet, "number", url="fault+file://%s/elsewhere" % fleet.directory)
    TAP.ok("/fleet/db/attached." in fleet.show("number")["url"], "a URL in another bucket is never used")


def namesakes(fleet):
    ids = []
    for retention in ("2h", "1h"):
        restart(fleet, "--drop-retention=" + retention)
        ids.append(fleet.create("twice", no_auth=True)["id"])
        fleet.admin.delete("/databases/twice")
    catalog, key = fleet.rest("catalog"), "/keys/dropped/twice." + ids[1]
    assert catalog.put("/keys/dropped/twice.invalid", b"{}").status < 300
    reply = fleet.act("twice", "undrop")
    catalog.delete("/keys/dropped/twice.invalid")
    TAP.ok(reply["id"] == ids[1] and "2 dropped databases" in reply.get("warning", ""), "undrop takes the last valid drop, and says so", reply)

    fleet.admin.delete("/databases/twice")
    dropped = json.loads(catalog.get(key)["value"])
    counter = lock_counter(reply)
    catalog.put(key, json.dumps(dropped | {"deleting": True, "counter": counter - 1, "seal_key": "gone"}).encode())
    TAP.ok("being deleted" in fleet.act("twice", "undrop").get("detail", ""), "undrop gives way to a deletion whose lock it cannot read")
    for seen, status, what in ((counter, 404, "can still"), (counter - 1, 200, "can no longer")):
        catalog.put(key, json.dumps(dropped | {"deleting": True, "counter": seen}).encode())
        TAP.equal(fleet.act("twice", "undrop").status, status, "undrop meets a deletion that %s mark the lock" % what)


def deletions(fleet):
    def said(text, name):
        return wait_for(text, lambda: re.search("%s.*%s.*" % (text, name), fleet.log()), 60)[0]

    def verdict(number):
        pattern = "(deleted|keeping the data of) a dropped database.*name=begun"
        return wait_for("a verdict", lambda: re.findall(pattern, fleet.log())[number:], 60)[0]

    def files(top):
        return {str(path.relative_to(top)) for path in top.rglob("[!.]*") if path.is_file() and "/." not in str(path)[len(str(top)):]}

    stuck, shop = (pathlib.Path(fleet.create(name, no_auth=True)["url"].split("://")[1]) for name in ("a-stuck", "shop"))
    assert fleet.rest("a-stuck").post("/branches", {"name": "b"}).status == 201
    fleet.rest("shop").put("/keys/a", b"1")
    foreign = {"invoices.csv", "backups+/monday.db", "log+/app.log", "wal+/1", "probe+/results.csv", "inner+/cluster", "inner+/addresses"}
    for name in foreign:
        (shop / name).parent.mkdir(exist_ok=True)
        shutil.copy(shop / "cluster", shop / name)
    branch = next((stuck / "branches+").glob("*-*+")).name
    begun = fleet.create("begun", no_auth=True)
    wait_for("the drop", lambda: fleet.admin.delete("/databases/begun").status == 200)
    catalog, key = fleet.rest("catalog"), "/keys/dropped/begun." + begun["id"]
    deleting = json.dumps(json.loads(catalog.get(key)["value"]) | {
        "deleting": True, "counter": lock_counter(begun), "locks": "changed", "delete_after": 1, "retention_ms": 0}).encode()
    catalog.put(key, deleting)
    restart(fleet, "--drop-retention=1s", "--object-store-timeout=2s")
    fleet.store.control("fail put branches/%s/leader-lock 1000000 lost" % branch.rstrip("+"))
    for name in ("a-stuck", "shop"):
        wait_for("the drop", lambda name=name: fleet.admin.delete("/databases/" + name).status == 200)
    TAP.ok(said("deleted a dropped database", "shop"), "a prefix that does not answer delays no other deletion")
    TAP.ok(said("has not finished", "a-stuck"), "and the log names it")
    TAP.ok(not re.search("cannot delete.*name=shop", fleet.log().partition("deleted a dropped database name=shop")[2]),
           "a deletion that has succeeded is not reported as failed")
    TAP.equal(files(shop), foreign | {"leader-lock"}, "a deletion leaves the objects of others")
    TAP.ok("objects=7" in said("kept objects", "shop"), "and logs them")
    TAP.equal(verdict(0), "deleted", "a deletion that can still mark the lock never promises to keep the data")
    marked = lock_counter(begun)
    catalog.delete("/keys/deleted/" + begun["id"])
    catalog.put(key, deleting)
    TAP.equal(verdict(1), "deleted", "one that was interrupted after the mark finishes")
    TAP.equal(lock_counter(begun), marked, "without another write, which a full bucket would refuse")
    fleet.store.control()
    said("deleted a dropped database", "a-stuck")
    TAP.equal(files(stuck), {"leader-lock", "branches+/%s/leader-lock" % branch}, "the delayed one finishes, with its branch")


def claims(fleet):
    """What a deletion makes of the lock and the claim, if they are not as the drop has left them."""
    foreign, damaged, own = b"file:///another/fleet", b"x" * 100000, "own"
    cases = {  # the lock, the claim (None: missing), and whether the data goes
        "idle-foreign": ("idle", foreign, False), "idle-missing": ("idle", None, True), "idle-damaged": ("idle", damaged, True),
        "held-foreign": ("held", foreign, False), "held-missing": ("held", None, True), "held-damaged": ("held", damaged, True),
        "held-own": ("held", own, True), "used-own": ("used", own, False), "lost-own": ("lost", own, True)}
    restart(fleet, "--drop-retention=1h")
    catalog, stores, records = fleet.rest("catalog"), {}, {}
    for name, (state, text, _) in cases.items():
        created = fleet.create(name, no_auth=True)
        store = stores[name] = Directory(created["url"])
        fleet.rest(name).put("/keys/a", b"1")
        held, text = store.get(LOCK), store.get("fleet") if text is own else text
        wait_for("the sleep", lambda name=name: fleet.act(name, "sleep").get("run_state") == "asleep")
        if state == "held":
            store.put(LOCK, held)
            store.put("fleet", damaged)  # so that the drop cannot wake it and release the lock
        elif state == "lost":
            store.delete(LOCK)
        wait_for("the drop", lambda name=name: fleet.admin.delete("/databases/" + name, force="true").status == 200)
        if state == "used":
            store.put(LOCK, held)
        if text is None:
            store.delete("fleet")
        else:
            store.put("fleet", text)
        key = "/keys/dropped/%s.%s" % (name, created["id"])
        records[key] = json.loads(catalog.get(key)["value"])
    for key, dropped in records.items():
        catalog.put(key, json.dumps(dropped | {"delete_after": 1, "retention_ms": 0}).encode())
    restart(fleet, "--drop-retention=1s")  # it looks for due records more often
    wait_for("the decisions", lambda: all("problem" in row for row in fleet.admin.items("/databases", dropped=1) if row["name"] in cases), 60)
    for name, (_, _, goes) in cases.items():
        TAP.equal("cluster" in stores[name].list(), not goes, "%s is %s" % (name, "deleted" if goes else "kept"))


def renewed_claim(fleet):
    """S3 derives an object's tag from its bytes, so a late put of a detach would match an equal claim."""
    url = fleet.create("guest", no_auth=True)["url"]
    texts = [Directory(url).get("fleet")]
    for _ in range(2):
        wait_for("the detach", lambda: fleet.act("guest", "detach").status == 200)
        texts.append(Directory(url).get("fleet"))
        for _ in range(2):
            assert fleet.act("guest", "attach", {"url": url, "no_auth": True}).status == 200
        assert fleet.rest("guest").put("/keys/a", b"1").status == 200
        texts.append(Directory(url).get("fleet"))
    TAP.ok(texts[1::2] == [b"", b""] and len(set(texts[::2])) == 3, "each attach leaves another claim than the one before", texts)


def restored_creation(fleet):
    url = fleet.create("left", no_auth=True)["url"]
    claim, earlier = pathlib.Path(url.split("://")[1], "fleet"), record(fleet, "left") | {"state": "creating"}
    assert fleet.act("left", "detach").status == 200
    emptied = claim.read_bytes()
    fleet.rest("catalog").put("/keys/databases/left", json.dumps(earlier).encode())
    restart(fleet)
    wait_for("the end of the creation", lambda: fleet.show("left").get("state") != "creating")
    TAP.equal((fleet.show("left").status, claim.read_bytes()), (404, emptied),
              "a catalog from the time of a creation does not take back a database that was detached since")


def restored_catalog(cluster):
    def start():
        for server in cluster.servers:
            server.start(wait=False)
        wait_for("the catalog", lambda: all(server.is_ready() for server in cluster.servers))

    first, _, last = (cluster.add() for _ in range(3))
    start()
    snapshot = first.directory + "/catalog.db"
    first.create("blue", no_auth=True, upload_max_age="5m")
    assert first.t4("snapshot", "save", snapshot, "--database=catalog")[0] == 0
    url = first.create("later", no_auth=True, upload_max_age="5m")["url"]
    catalog, blue, later = (Hosted(cluster, name, "t4-database") for name in ("catalog", "blue", "later"))
    for database in (blue, later):
        retry(database.on(database.settle()).put, b"k", b"not uploaded")
    t4test.kill_together(cluster.servers)
    for server in cluster.servers:
        shutil.rmtree(server.data_dir + "/catalog")
    shutil.rmtree(cluster.store.path + "/catalog")
    t4("snapshot", "restore", snapshot, "--data-dir=%s/catalog" % first.data_dir, "--object-store=%s/catalog" % cluster.store.plain_url)
    start()
    TAP.equal(blue.get(last, b"k"), [b"not uploaded"], "a crash of all servers and a restore of the catalog lose no write")
    wait_for("the attach", lambda: first.act("later", "attach", {"url": url, "no_auth": True, "force": True}).status == 200)
    TAP.equal(later.get(last, b"k"), [b"not uploaded"], "nor in a database that is newer than the snapshot")

    removed = retry(catalog.on(last).status).header.member_id
    last.stop()
    wait_for("the removal", lambda: re.search("removed|not found", first.t4("member", "remove", "%x" % removed, "--database=catalog")[1]))
    shutil.rmtree(last.data_dir + "/catalog")
    last.start()
    TAP.ok(retry(catalog.on(last).status).header.member_id != removed, "a removed server does not get its id back")


with Fleet("--bcrypt-cost=4") as FLEET:
    empty_values(FLEET)
    changed_flags(FLEET)
    namesakes(FLEET)
    deletions(FLEET)
    claims(FLEET)
    renewed_claim(FLEET)
    restored_creation(FLEET)
with FleetCluster() as CLUSTER:
    restored_catalog(CLUSTER)
TAP.done()
