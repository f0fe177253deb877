#!/usr/bin/env python3
"""failures.t - a fleet with a crash in create or in a deletion, a full disk, a restored catalog, a cut-off server, or no bucket.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import glob
import json
import os
import pathlib
import shutil
import struct
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from fleettest import Fleet, FleetCluster
from hostedtest import Hosted
from resttest import Rest

TAP = t4test.Tap()
POOL = concurrent.futures.ThreadPoolExecutor()


def filled(fleet, name, **fields):
    database = fleet.create(name, no_auth=True, **fields)
    assert fleet.rest(name).put("/keys/a", name.encode()).status in (200, 201)
    return database


def value(fleet, name):
    return fleet.rest(name).get("/keys/a").get("value")


def is_cached(fleet, database):
    return os.path.isdir(fleet.data_dir + "/db/" + database["id"])


def claim_of(database):
    return pathlib.Path(database["url"].split("://")[1], "fleet")


def has_asked(server, request, since):
    return any(line.startswith(request) for line in server.store.requests()[since:])


def left_on_disk(server, database):
    return [name for name in os.listdir(server.data_dir + "/db") if name.startswith(database["id"])]


def interrupted_create():
    with Fleet("--bcrypt-cost=4") as fleet:
        for name, key in (("early", "cluster"), ("late", "fleet")):
            fleet.store.control("hold put " + key)
            before = len(fleet.store.requests())
            POOL.submit(fleet.create, name, root_password="pw")
            last = "put manifest/latest" if key == "cluster" else "put cluster"
            wait_for("the creation", lambda: has_asked(fleet, last, before), 30)
            first = fleet.show(name)
            fleet.kill()
            fleet.store.control()
            fleet.start().wait_state(name, "asleep")
            TAP.equal((first["state"], fleet.show(name)["id"] == first["id"], fleet.rest(name, "pw").put("/keys/a", b"1").get("revision")),
                      ("creating", name == "late", "2"), "a creation that crashes %s is finished, with its password" % name)


def full_disk():
    fleet = Fleet()
    control = fleet.directory + "/fault"
    fleet.environment = {"LD_PRELOAD": t4test.BUILD_DIR + "/regress/preload/disk_fault.so", "T4_FAULT_DIR": fleet.data_dir,
                         "T4_FAULT_CONTROL": control}
    fleet.options.append("--wal-sync-upload=false")
    with fleet:
        sleeper, busy = filled(fleet, "sleeper"), filled(fleet, "busy")
        fleet.act("sleeper", "sleep")
        fleet.store.control("fail put wal/ 1000000 before")
        fleet.rest("busy").put("/keys/a", b"only here")
        fleet.kill()
        with open(control, "w") as out:
            out.write("free 100000000\n" if shutil.disk_usage(fleet.data_dir).total > 7e9 else "free %d\n" % (shutil.disk_usage(fleet.data_dir).total // 70))
        fleet.store.control()
        fleet.start()
        wait_for("the eviction", lambda: not is_cached(fleet, sleeper), 30)
        TAP.equal((is_cached(fleet, busy), value(fleet, "busy")), (True, "only here"), "failure 4: a low disk keeps writes that the bucket lacks")
        TAP.ok("nearly full" in fleet.rest("sleeper").get("/keys/a").get("detail", ""), "failure 4: then wakes are refused")
        with open(control, "w") as out:
            out.write("free 0\n")
        TAP.ok(any("space exceeded" in fleet.rest("busy").put("/keys/big", bytes(500000)).get("detail", "") for _ in range(60)) and
               value(fleet, "busy") == "only here", "failure 4: on a full disk an awake one refuses writes, and serves reads")
        os.unlink(control)
        TAP.equal(wait_for("the sleeper", lambda: value(fleet, "sleeper"), 30), "sleeper", "failure 4: an evicted sleeper comes back")


def restored_catalog():
    with Fleet("--drop-retention=4s") as fleet:
        filled(fleet, "back")
        fleet.admin.delete("/databases/back")
        moment = fleet.rest("catalog").get("/keys").headers["T4-Revision"]
        fleet.act("back", "undrop")
        later = filled(fleet, "later")
        status, text = fleet.t4("restore", "--in-place", "--to-revision=" + moment, "--database=catalog")
        assert status == 0, text
        wait_for("the database to close", lambda: value(fleet, "later") is None, 30)
        wait_for("the deletion to be refused", lambda: "problem" in fleet.admin.items("/databases", dropped=1)[0], 30)
        fleet.act("back", "undrop")
        TAP.equal(value(fleet, "back"), "back", "failure 6: a drop that a restore revives deletes nothing")
        fleet.act("later", "attach", {"url": later["url"], "no_auth": True})
        TAP.equal(value(fleet, "later"), "later", "failure 6: attach rebuilds a record")
        fleet.kill()
        shutil.rmtree(fleet.data_dir + "/catalog")
        shutil.rmtree(fleet.store.path + "/fleet/catalog")
        fleet.start()
        again = fleet.act("later", "attach", {"url": later["url"], "no_auth": True, "force": True})
        TAP.equal((again.get("id"), value(fleet, "later")), (later["id"], "later"), "failure 6: also after a crash has lost the catalog")


def undrop_during_deletion():
    with Fleet("--drop-retention=1h") as fleet:
        database = filled(fleet, "blue")
        fleet.act("blue", "sleep")
        with t4test.T4(["--object-store=" + database["url"]]).start() as stranger:
            Rest(stranger).put("/keys/a", b"stranger")
            stranger.kill()
        TAP.equal([fleet.admin.delete("/databases/blue", force=force).status for force in (0, 1)], [409, 200], "a taken lock needs a forced drop")
        catalog, key = fleet.rest("catalog"), "/keys/dropped/blue." + database["id"]
        catalog.put(key, json.dumps(json.loads(catalog.get(key)["value"]) | {"delete_after": 1, "retention_ms": 0}).encode())
        fleet.options.append("--drop-retention=0")
        fleet.store.control("fail get branches 1000000 before")  # until the catalog has its own lock
        fleet.restart(crash=False)
        before = len(fleet.store.requests())
        fleet.store.control("hold-answer list wal/")
        wait_for("the deletion to begin", lambda: has_asked(fleet, "put leader-lock", before), 60)
        reply = fleet.act("blue", "undrop")
        fleet.store.control()
        TAP.equal((reply.status, "being deleted" in reply.get("detail", "")), (404, True), "undrop is refused once the deletion has begun")
        wait_for("the deletion", lambda: not fleet.admin.items("/databases", dropped=1), 60)
        filled(fleet, "blue")
        TAP.equal(fleet.act("blue", "undrop").status, 404, "a new database of that name does not count as brought back")


def crash_during_deletion():
    with Fleet("--drop-retention=0") as fleet:
        database = filled(fleet, "blue")
        fleet.rest("blue").post("/branches", {"name": "fix"})
        value(fleet, "blue/fix")
        fleet.kill()
        top = database["url"].split("://")[1]
        os.unlink(top + "/leader-lock")
        fleet.start()
        fleet.store.control("hold-answer remove *")
        assert fleet.admin.delete("/databases/blue", force=1).status == 200
        wait_for("the objects to go", lambda: not os.path.exists(top + "/cluster"), 60)
        TAP.equal((fleet.act("blue", "undrop").status, is_cached(fleet, database)), (404, True), "undrop does not bring back half of a database without a lock")
        fleet.kill()
        fleet.store.control()
        fleet.start()
        TAP.ok(wait_for("its directories to go", lambda: not os.listdir(fleet.data_dir + "/db"), 60),
               "after a crash the deletion ends, and takes the directories that were not closed cleanly")
        locks = glob.glob(top + "/branches*/*/leader-lock")
        TAP.equal([b"a dropped database" in pathlib.Path(lock).read_bytes() for lock in locks], [True], "and its branch is marked, so that no server takes it")


def templates():
    with Fleet("--wal-sync-upload=false", "--upload-max-age=1h") as fleet:
        filled(fleet, "blue")
        fleet.rest("blue").post("/branches", {"name": "fix"})
        for i, (written, template) in enumerate((("blue", "blue/main"), ("blue/fix", "blue/main/fix"))):
            fleet.rest(written).put("/keys/a", b"newest %d" % i)
            fleet.create("copy%d" % i, template=template, no_auth=True)
            TAP.equal(value(fleet, "copy%d" % i), "newest %d" % i, "a copy of %s has the newest write" % template)
        fleet.rest("blue").put("/keys/a", b"before the crash")
        fleet.kill()
        shutil.rmtree(fleet.data_dir + "/awake")
        fleet.start().create("late", template="blue", no_auth=True)
        TAP.equal(value(fleet, "late"), "before the crash", "so has a copy of a template that sleeps here, but has not released its lock")


def cluster_upkeep():
    with FleetCluster("--upload-max-age=1h", "--drop-retention=0") as servers:
        leader, near, far = everyone = servers.start(3)
        blue = filled(near, "blue")
        wait_for("its followers to count for commits", lambda: any(
            json.loads(server.t4("status", "--json", "--database=blue")[1]).get("sync_members") == 3 for server in everyone), 60)
        note = "/db/crashed-" + os.listdir(near.data_dir + "/awake")[0][:16]
        for server in everyone:
            near.rest("blue").put("/keys/a", server.name.encode())
            server.create("copy", template="blue/main", no_auth=True)
            TAP.equal(value(server, "copy"), server.name, "a copy through %s has the newest write" % server.name)
            server.admin.delete("/databases/copy")

        near.create("green", root_password="lost")
        for server in everyone:
            server.admin.call("PATCH", "/databases/green", {"root_password": server.name})
            TAP.equal(near.rest("green").post("/login", {"user": "root", "password": server.name}).status, 200,
                      server.name + " sets the password of a tenant's root")

        near.act("blue", "sleep")
        for server in (leader, far):
            with open(server.data_dir + note, "wb") as out:
                out.write(struct.pack("2Q", int(time.time()), int(time.time())))
        TAP.ok("twice" in far.rest("blue").get("/keys/a").get("detail", ""), "two crashes keep a database closed on a server")
        near.act("blue", "wake")
        TAP.ok(wait_for("all to serve it", lambda: all(value(server, "blue") for server in everyone), 30), "wake opens it on all servers")

        far.kill()
        wait_for("the drop", lambda: near.admin.delete("/databases/blue").status == 200, 90)
        wait_for("the deletion", lambda: not near.admin.items("/databases", dropped=1), 60)
        with open(far.data_dir + note, "wb") as out:
            out.write(struct.pack("2Q", int(time.time()), int(time.time())))
        far.start()
        TAP.ok(wait_for("the directories to go", lambda: not any(left_on_disk(server, blue) for server in everyone), 60),
               "a server that was down during a deletion removes the directory later")
        filled(near, "blue")
        TAP.equal(value(far, "blue"), "blue", "a new database does not inherit the crashes of its name")


def interrupted_attach():
    with Fleet() as old, Fleet(url=old.store.plain_url + "2") as new:
        url = filled(old, "blue")["url"]
        old.act("blue", "detach")
        new.create("first", no_auth=True)  # or the attach would begin with the key `home`

        def crash_attach(held, when):
            before = len(new.store.requests())
            new.store.control(held)
            POOL.submit(new.act, "blue", "attach", {"url": url, "no_auth": True})
            wait_for("the attach", lambda: has_asked(new, when, before), 30)
            new.kill()
            new.store.control()
            new.start()

        crash_attach("hold put wal/", "put leader-lock")
        TAP.equal([old.act("blue", "attach", {"url": url}).status, old.act("blue", "detach").status], [200, 200],
                  "an attach that ends before its record does not keep other fleets out")
        crash_attach("hold put fleet", "put wal/")
        TAP.equal((new.act("blue", "attach", {"url": url, "no_auth": True}).status, value(new, "blue")), (200, "blue"),
                  "one that ends after it is finished by a repetition")


def moved_away():
    with Fleet() as old, Fleet(url=old.store.plain_url + "2") as new:
        url = filled(old, "blue")["url"]
        old.rest("blue").post("/branches", {"name": "fix"})
        moment = old.rest("catalog").get("/keys").headers["T4-Revision"]

        def restore():
            status, text = old.t4("restore", "--in-place", "--to-revision=" + moment, "--database=catalog")
            assert status == 0, text

        old.act("blue", "detach")
        restore()
        TAP.ok("detached" in old.rest("blue").get("/keys/a").get("detail", ""), "a restored catalog does not serve a detached database")
        TAP.equal((old.act("blue", "attach", {"url": url}).status, value(old, "blue")), (200, "blue"), "until it is attached again")
        old.act("blue", "detach")
        new.act("blue", "attach", {"url": url, "no_auth": True})
        new.rest("blue").put("/keys/a", b"moved")
        restore()
        before = len(old.store.requests())
        details = [old.rest(name).get("/keys/a").get("detail", "") for name in ("blue", "blue/fix")]
        TAP.ok(all("another fleet" in text for text in details), "nor one that has moved to another fleet, nor its branch", details)
        TAP.equal([line for line in old.store.requests()[before:] if line.startswith("put") and "endpoints" not in line], [], "it writes nothing there")
        TAP.equal(old.admin.post("/databases", {"name": "copy", "template": "blue"}).status, 409, "and does not copy it")
        TAP.equal((old.act("blue", "detach").status, value(new, "blue")), (200, "moved"), "detach removes the record while the other fleet serves it")

        old.act("blue", "attach", {"url": url, "no_auth": True, "force": True})
        new.rest("blue").put("/keys/a", b"last")
        new.act("blue", "sleep")
        TAP.equal(("another fleet" in new.rest("blue").get("/keys/a").get("detail", ""), wait_for("the move", lambda: value(old, "blue"), 60)),
                  (True, "last"), "after a forced attach, the fleet that had it does not wake it again")


def moved_away_from_cluster():
    with FleetCluster() as servers:
        first, second = servers.start(2)
        url = filled(first, "blue")["url"]
        record = first.rest("catalog").get("/keys/databases/blue")["value"].encode()
        first.act("blue", "detach")
        with Fleet(url=servers.store.plain_url + "2") as new:
            new.act("blue", "attach", {"url": url, "no_auth": True})
            first.rest("catalog").put("/keys/databases/blue", record)
            details = [server.rest("blue").get("/keys/a").get("detail", "") for server in (first, second)]
            TAP.ok(all("another fleet" in text for text in details) and value(new, "blue") == "blue", "a cluster refuses a moved database too", details)


def lost_claim():
    def attach(server, database):
        return server.act(database["name"], "attach", {"url": database["url"], "no_auth": True, "force": True}).get("detail")

    with Fleet("--wal-sync-upload=false", "--upload-max-age=1h") as fleet:
        blue, green = filled(fleet, "blue"), filled(fleet, "green")
        fleet.kill()
        claim_of(blue).unlink()
        identity = pathlib.Path(fleet.data_dir, "db", green["id"], "identity")
        intact = identity.read_bytes()
        identity.write_text("damaged")
        fleet.start().act("green", "detach", force=1)
        identity.write_bytes(intact)
        with Fleet(url=fleet.store.plain_url + "2") as other:
            TAP.ok("only on the disks" in attach(other, green), "another fleet cannot attach a database whose writes are on our disk")
        for database, loss in ((blue, "a lost claim"), (green, "a forced detach")):
            name = database["name"]
            TAP.equal(attach(fleet, database) or wait_for(name, lambda name=name: value(fleet, name)), name, "its own fleet can, after " + loss)
    with FleetCluster("--upload-max-age=1h") as servers:
        first = servers.start(3)[0]
        blue = filled(first, "blue")
        Hosted(servers, "blue", "t4-database").settle()
        first.rest("blue").put("/keys/a", b"not uploaded")
        claim_of(blue).unlink()
        TAP.equal((attach(first, blue), value(first, "blue")), (None, "not uploaded"), "so can a cluster whose servers are the lock's members")


def hanging_claims():
    with FleetCluster() as servers:
        first, _, last = servers.start(3)
        filled(first, "blue")
        Hosted(servers, "blue", "t4-database").settle()
        last.kill()
        last.store.control("hold get fleet")
        last.start()
        TAP.ok(wait_for("blue", lambda: value(last, "blue"), 50), "a server rejoins a database before a hanging read of its claim has ended")


def late_detach():
    with Fleet() as old, Fleet(url=old.store.plain_url + "2") as new:
        blue = filled(old, "blue")
        old.store.control("hold put fleet", "hold remove *")
        detach = POOL.submit(old.act, "blue", "detach")
        wait_for("its record to go", lambda: "detached a database" in old.log())
        new.act("blue", "attach", {"url": blue["url"], "no_auth": True, "force": True})
        claim = claim_of(blue).read_bytes()
        old.store.control()
        TAP.equal((detach.result().status, claim_of(blue).exists() and claim_of(blue).read_bytes()), (200, claim), "a slow detach leaves the next fleet's claim")
        new.act("blue", "detach")
        TAP.equal((old.act("blue", "attach", {"url": blue["url"], "no_auth": True}).status, value(old, "blue"), old.act("blue", "detach").status),
                  (200, "blue", 200), "a detached database is attached without force")
        move = subprocess.run([old.binary, "store", "move", "--object-store=" + blue["url"], "--to=file://%s/moved" % old.store.path],
                              capture_output=True, text=True, check=False)
        TAP.ok(move.returncode == 0, "and can be moved", move.stderr)


def stored_answers():
    with Fleet("--wal-sync-upload=false", "--upload-max-age=1h", "--bcrypt-cost=4") as fleet:
        fleet.create("blue", root_password="old")
        fleet.rest("blue", "old").put("/keys/a", b"1", {"T4-Durability": "object"})
        before = len(fleet.store.requests())
        fleet.admin.call("PATCH", "/databases/blue", {"root_password": "new"})
        TAP.ok(has_asked(fleet, "put wal/", before), "root's new password is in the bucket when set answers")
        url = filled(fleet, "green")["url"]
        for name, request in (("create", lambda: fleet.create("green", no_auth=True)),
                              ("set", lambda: fleet.admin.call("PATCH", "/databases/green", {"labels": {"a": "b"}})),
                              ("drop", lambda: fleet.admin.delete("/databases/green")),
                              ("undrop", lambda: fleet.act("green", "undrop")),
                              ("detach", lambda: fleet.act("green", "detach")),
                              ("attach", lambda: fleet.act("green", "attach", {"url": url}))):
            request()
            fleet.rest("catalog").put("/keys/unsent", b"1")
            before = len(fleet.store.requests())
            TAP.equal((request().get("repeated"), has_asked(fleet, "put wal/", before)), (True, True), "a repeated %s waits for the catalog's upload" % name)


def silent_server():
    with FleetCluster("--drop-retention=0") as servers:
        near, _, far = servers.start(3)
        locks = {name: claim_of(filled(near, name)).with_name("leader-lock") for name in ("blue", "green")}
        for name in locks:
            near.act(name, "sleep")
        far.kill()
        wait_for("the catalog", lambda: near.rest("catalog").put("/keys/a", b"1").status in (200, 201))
        before = locks["green"].read_bytes()
        near.act("green", "detach")
        TAP.ok(locks["green"].read_bytes() != before, "a detach changes the lock, so that a silent server's late swap fails")
        near.admin.delete("/databases/blue")
        TAP.ok(wait_for("the deletion", lambda: not near.admin.items("/databases", dropped=1), 60), "a drop that does so still deletes the data")


def cluster():
    with FleetCluster() as servers:
        leader, near, far = servers.start(3)
        old = filled(near, "blue")
        TAP.equal([value(server, "blue") for server in (leader, far)], ["blue"] * 2, "a follower creates a database for all")
        far.admin.call("PATCH", "/databases/blue", {"no_auth": False})
        wait_for("set", lambda: all(server.rest("blue").get("/keys/a").status == 403 for server in (leader, near, far)), 60)
        far.admin.call("PATCH", "/databases/blue", {"no_auth": True})
        near.create("copy", template="blue", no_auth=True)
        TAP.equal((value(far, "copy"), near.act("blue", "sleep").get("run_state")), ("blue", "asleep"), "set, copy and sleep work on followers")
        with far.frozen():
            wait_for("the drop", lambda: near.admin.delete("/databases/blue").status == 200, 90)
            near.create("blue", no_auth=True)
        reply = wait_for("an answer", lambda: (reply := far.rest("blue").get("/keys/a")).status != 503 and [reply], 60)[0]
        TAP.equal((reply.status, far.show("blue")["id"] != old["id"]), (404, True), "failure 7: a cut-off server does not wake a dropped database")
        filled(leader, "vital", sleep="never")
        leader.act("copy", "sleep")
        wait_for("all to have it", lambda: value(near, "vital") and value(far, "vital"), 60)
        wait_for("its followers to count for commits", lambda: any(
            json.loads(server.t4("status", "--json", "--database=vital")[1]).get("sync_members") == 3 for server in (leader, near, far)), 30)
        with servers.store_outage():
            TAP.ok("revision" in near.rest("vital").put("/keys/a", b"2"), "failure 8: an awake database works without the bucket")
            refusal = near.rest("copy").get("/keys/a")
            TAP.ok(refusal.status == 503 and "store" in refusal["detail"], "failure 8: a sleeper says why it cannot wake", refusal)
            TAP.equal(len(far.admin.items("/databases")), 3, "failure 8: the list still works")
        TAP.equal(wait_for("the sleeper", lambda: value(near, "copy"), 90), "blue", "failure 8: it wakes when the bucket is back")


def not_leading():
    """An outdated directory lacks the entry that turned authentication on, until the old lease has run out."""
    with Fleet("--bcrypt-cost=4") as fleet:
        filled(fleet, "blue")
        fleet.act("blue", "sleep")
        os.rename(fleet.data_dir + "/db", fleet.data_dir + "/old")
        for words in (("user", "add", "root:pw"), ("user", "grant-role", "root", "root"), ("auth", "enable")):
            assert fleet.t4(*words, "--database=blue")[0] == 0
        fleet.admin.call("PATCH", "/databases/blue", {"no_auth": False})
        token = wait_for("a login", lambda: fleet.rest("blue").post("/login", {"user": "root", "password": "pw"}).get("token"))
        blue, seen = Rest(fleet, token, "blue"), set()
        wait_for("a read", lambda: blue.get("/keys/a").status == 200)
        fleet.kill()
        shutil.rmtree(fleet.data_dir + "/db")
        os.rename(fleet.data_dir + "/old", fleet.data_dir + "/db")
        fleet.start()
        wait_for("the lead", lambda: seen.add(blue.get("/keys/a").status) or 200 in seen)
        TAP.equal(seen - {503}, {200}, "a tenant that does not lead yet tells its clients to try again")


def regular_visitor():
    def awake_seconds():
        fleet.wait_state("blue", "asleep")
        value(fleet, "blue")
        began = time.monotonic()
        fleet.wait_state("blue", "asleep")
        return time.monotonic() - began

    with Fleet("--sleep-after=500ms") as fleet:
        filled(fleet, "blue")
        TAP.ok(any(awake_seconds() > 3.5 for _ in range(12)), "failure 9: a database that is woken again and again stays awake for longer")


def daily_look():
    with Fleet(environment={"T4_TEST_LOOK_PERIOD": "1s"}) as fleet:
        database = filled(fleet, "blue")
        fleet.kill()
        shutil.rmtree(fleet.data_dir)
        fleet.start().wait_state("blue", "awake")
        TAP.equal(fleet.show("blue")["id"], database["id"], "the daily look wakes a database whose lock was abandoned")


for part in (interrupted_create, full_disk, restored_catalog, undrop_during_deletion, crash_during_deletion, templates,
             interrupted_attach, moved_away, moved_away_from_cluster, cluster_upkeep, cluster, not_leading, regular_visitor, daily_look,
             lost_claim, hanging_claims, late_detach, stored_answers, silent_server):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
