#!/usr/bin/env python3
"""places.t - where databases come from and where they lie: older formats, seal keys, copies, etcd, and real object stores.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys
import tarfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import mirrortest
import storetest
import t4test
from azure_servers import AzureStore, Azurite
from clustertest import wait_for
from etcdclient import api
from fleettest import Fleet, FleetCluster
from resttest import Rest
from upgrade import JWT, write_jwt_key

TAP = t4test.Tap()


def single(path):
    with t4test.T4(["--object-store=file://" + path]).start() as server:
        Rest(server).put("/keys/a", b"kept")
        server.stop()
    return "fault+file://" + path


def frozen(path, number):
    """A store of that data format, with its lock released as after a clean stop."""
    with tarfile.open("%s/regress/upgrade/bucket%s.tar.xz" % (t4test.SRC_DIR, number)) as archive:
        archive.extractall(path)
    with open(path + "/store/leader-lock", "r+b") as lock:  # the text keeps its length
        text = lock.read().split(b"crc ")[0].replace(b"6000\nreleased no", b"600\nreleased yes")
        lock.seek(0)
        lock.write(text + b"crc %08x" % t4test.crc32c(text))
    return "fault+file://%s/store" % path


def value(fleet, name, password=None):
    return fleet.rest(name, password).get("/keys/a").get("value")


def formats_and_seals():
    fleet = Fleet("--drop-retention=0")
    with open(fleet.directory + "/key", "w") as key:
        key.write(os.urandom(32).hex() + "\n")
    fleet.options.append("--database-key-dir=" + fleet.directory)
    with fleet:
        for number in "23":
            url = frozen(fleet.store.path + "/old" + number, number)
            reply = fleet.act("old" + number, "attach", {"url": url, "no_auth": True})
            TAP.equal((reply.get("detail"), fleet.rest("old" + number).get("/keys/above").get("value")), (None, "the compaction"),
                      "attach adopts format " + number)
        single(fleet.store.path + "/outer")
        TAP.ok("inside" in fleet.act("inner", "attach", {"url": single(fleet.store.path + "/outer/inner")}).get("detail", ""),
               "but not a database inside another")

        TAP.equal([fleet.admin.post("/databases", {"name": "x", "seal_key": "missing"}).status, fleet.show("x").status], [400, 404],
                  "a missing seal key creates nothing")
        url = fleet.create("sealed", seal_key="key", no_auth=True)["url"]
        fleet.rest("sealed").put("/keys/a", b"secret")
        TAP.equal(fleet.admin.post("/databases", {"name": "plain", "template": "sealed"}).status, 400, "a sealed template is not copied without a key")
        fleet.create("copy", template="sealed", seal_key="key", no_auth=True)
        fleet.act("sealed", "detach")
        TAP.ok(fleet.act("again", "attach", {"url": url, "no_auth": True}).status != 200, "a sealed database needs its key")
        fleet.act("again", "attach", {"url": url, "no_auth": True, "seal_key": "key"})
        TAP.equal([fleet.rest(name).get("/keys/a").get("value") for name in ("copy", "again")], ["secret"] * 2, "with it, it is copied and attached")
        TAP.equal([fleet.admin.delete("/databases/" + name).get("state") for name in ("again", "old2")], ["dropped"] * 2, "both kinds are dropped")
        TAP.ok(wait_for("the deletion", lambda: not fleet.admin.items("/databases", dropped=1), 30), "and deleted")
        os.unlink(fleet.directory + "/key")
        fleet.restart(crash=False)
        TAP.equal([fleet.act("copy", "detach", force=force).status == 200 for force in (0, 1, 1)] + [fleet.show("copy").status], [False, True, True, 404],
                  "a forced detach removes a database whose key is lost")


def unservable():
    with FleetCluster() as servers:
        server, = servers.start(1)
        reply = server.act("old", "attach", {"url": frozen(servers.store.folder + "/old", 2), "no_auth": True})
        TAP.ok("cannot serve" in reply.get("detail", ""), "a cluster refuses format 2", reply)
        with t4test.T4(["--object-store=file://%s/killed" % servers.store.folder, "--wal-sync-upload=false"]).start() as killed:
            killed.kill()
        reply = server.act("killed", "attach", {"url": "fault+file://%s/killed" % servers.store.folder, "force": True})
        TAP.ok("t4 recover" in reply.get("detail", ""), "even a forced attach refuses a lock whose holder may have the only copy of a write", reply)


def copies():
    for kind, options in (("simple token", []), ("JWT", [JWT])):
        fleet = Fleet(authtest.FAST, *options)
        write_jwt_key(fleet)
        with fleet:
            fleet.create("blue", root_password="pw")
            blue, path = fleet.rest("blue", "pw"), fleet.directory + "/snapshot"
            blue.put("/keys/a", b"1", {"Idempotency-Key": "k"})
            fleet.t4("snapshot", "save", path, "--database=blue", "--user=root:pw")
            fleet.t4("database", "create", "saved", "--from-snapshot=" + path, "--keep-users")
            fleet.create("same", template="blue", keep_users=True)
            token = blue.headers["Authorization"].split()[1]
            TAP.equal([Rest(fleet, token, name).get("/keys/a").status for name in ("blue", "saved", "same")], [200, 401, 401],
                      "a %s is worthless in a copy, even with the same users" % kind)
            TAP.equal([fleet.rest(name, "pw").put("/keys/a", b"2", {"Idempotency-Key": "k"}).status == 200 for name in ("blue", "saved", "same")],
                      [False, True, True], "so is an idempotency key")


def copied_prefixes():
    with Fleet() as fleet:
        def attach_copy(url, folder):
            shutil.copytree(url.split("://")[1], "%s/%s" % (fleet.store.path, folder), dirs_exist_ok=True)
            return fleet.act("twin", "attach", {"url": "fault+file://%s/%s" % (fleet.store.path, folder), "no_auth": True, "force": True})

        blue = fleet.create("blue", no_auth=True)["url"]
        fleet.rest("blue").put("/keys/a", b"1")
        fleet.rest("blue").post("/branches", {"name": "fix"})
        urls = {"blue": blue, "green": fleet.create("green", template="blue", no_auth=True)["url"], "catalog": fleet.store.plain_url + "/catalog",
                "red": fleet.act("red", "attach", {"url": single(fleet.store.path + "/red"), "no_auth": True})["url"]}
        fleet.act("blue", "sleep")
        for name, url in urls.items():
            reply = attach_copy(url, "copy-of-" + name)
            TAP.ok(reply.status == 409 and "copy of the database " + name in reply["detail"], "attach refuses a copied prefix of " + name, reply)
        fleet.admin.delete("/databases/blue")
        TAP.equal((attach_copy(blue, os.path.basename(blue)).status, value(fleet, "twin"), value(fleet, "twin/fix")), (200, "1", "1"),
                  "but a copy replaces a dropped database")
        TAP.ok("copy of the database twin" in fleet.act("blue", "undrop").get("detail", ""), "which then cannot come back beside it")


def copied_fleet():
    with Fleet() as fleet:
        for name in ("made", "old", "again"):
            fleet.create(name, no_auth=True)
            fleet.rest(name).put("/keys/a", b"kept")
        fleet.admin.delete("/databases/old")
        fleet.act("old", "undrop", new_name="renamed")
        fleet.act("again", "attach", {"url": fleet.act("again", "detach")["url"], "no_auth": True})
        fleet.act("outside", "attach", {"url": single(fleet.store.path + "/outside"), "no_auth": True})
        fleet.stop()
        shutil.copytree(fleet.store.path + "/fleet", fleet.store.path + "/backup")
        names = ("made", "renamed", "again", "outside")
        with Fleet(url=fleet.store.plain_url.removesuffix("fleet") + "backup") as backup:
            TAP.equal([backup.rest(name).put("/keys/a", b"changed").status for name in names] + [backup.admin.delete("/databases/made").status],
                      [200, 200, 200, 503, 200], "a copy of a whole fleet owns the databases below its prefix, and only those")
        fleet.start()
        TAP.equal([value(fleet, name) for name in names], ["kept"] * 4, "it never writes to the original's")


def from_etcd():
    with mirrortest.etcd(authtest.FAST).start() as etcd, Fleet(authtest.FAST) as fleet:
        lease = etcd.client.lease_grant(5000).ID
        revision = etcd.client.put(b"a", b"from etcd", lease=lease).header.revision
        etcd.client.put(b"big", os.urandom(1200000))
        authtest.enable(etcd)
        path, password = fleet.directory + "/snapshot", authtest.password_of("root")
        with open(path, "wb") as out:
            root = authtest.log_in(etcd, "root")
            out.writelines(piece.blob for piece in root.call("Maintenance/Snapshot", api.SnapshotRequest()))
        fleet.t4("database", "create", "kept", "--from-snapshot=" + path, "--keep-users")
        fleet.t4("database", "create", "fresh", "--from-snapshot=" + path, "--root-password-file=-", stdin="new\n")
        for name, text in (("kept", password), ("fresh", "new")):
            key = fleet.rest(name, text).get("/keys/a")
            TAP.equal((key.get("value"), key.get("mod_revision"), int(key.get("lease", "0"), 16)), ("from etcd", str(revision), lease),
                      "a snapshot of etcd keeps its keys, revisions and leases, with %s users" % name)
        TAP.equal(fleet.rest("fresh").post("/login", {"user": "root", "password": password}).status, 401, "without --keep-users, etcd's password is gone")


def on(store, elsewhere):
    def fleet(prefix):
        return Fleet("--drop-retention=0", url=store.plain_url + prefix, environment=store.environment, settings=store.settings)

    with store, fleet("/a") as a, fleet("/b") as b:
        url = a.create("blue", no_auth=True)["url"]
        a.rest("blue").put("/keys/a", b"1")
        a.rest("blue").post("/branches", {"name": "fix"})
        copy = a.create("copy", template="blue", no_auth=True)["url"]
        TAP.equal(value(a, "copy"), "1", store.name + ": create, and a template")
        TAP.equal([b.act("blue", "attach", {"url": url}).status, a.act("blue", "detach").status,
                   b.act("blue", "attach", {"url": url, "no_auth": True}).status, value(b, "blue"), value(b, "blue/fix")],
                  [409, 200, 200, "1", "1"], store.name + ": detach and attach")
        TAP.equal(b.act("far", "attach", {"url": "fault+" + elsewhere}).status, 400, store.name + ": but not from another bucket")
        with fleet("/a/db/%s/inner" % os.path.basename(copy)) as inner:
            inner.create("blue", no_auth=True)
            inner.rest("blue").put("/keys/a", b"inner")
            inner.act("blue", "sleep")
            a.admin.delete("/databases/copy")
            wait_for("the deletion", lambda: not a.admin.items("/databases", dropped=1), 60)
            TAP.equal(("does not hold" in b.act("copy", "attach", {"url": copy}).get("detail", ""), value(b, "blue"), value(inner, "blue")),
                      (True, "1", "inner"), store.name + ": a deletion takes one database, and not even a fleet below it")


def s3():
    on(storetest.S3Store(), "s3://other/blue")


def gs():
    on(storetest.GcsStore(), "gs://other/blue")


def az():
    if not os.path.exists(Azurite.path):
        TAP.skip("Azurite is not installed")
        return
    azurite = Azurite().start()
    try:
        on(AzureStore(azurite, "fleets"), azurite.make_container("other") + "/blue")
    finally:
        azurite.close()


for part in (formats_and_seals, unservable, copies, copied_prefixes, copied_fleet, from_etcd, s3, gs, az):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
