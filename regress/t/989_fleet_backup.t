#!/usr/bin/python3
"""989_fleet_backup.t - t4 backup, and snapshots and copies in a fleet. regress/backup has the long runs.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import clocktest
import storetest
import t4test
from backuptest import ENVIRONMENT, counts, destroy, key_file, listed, t4
from buckettest import MANIFEST, Directory
from clustertest import wait_for
from fleettest import PATIENT, Fleet
from resttest import Rest

TAP = t4test.Tap()
ADMIN = "--user=root:admin"
ARCHIVE_SLOTS = 64


def ask(*words, **more):
    return t4(*words, "--endpoints=" + FLEET.address, *PATIENT, **more)


def save(*flags, **more):
    return ask("backup", "save", URL, KEYS, "--user=job:job", *flags, **more)


def restore(*flags, **more):
    return t4("backup", "restore", URL, "--object-store=" + FLEET.store.plain_url, *flags, **more)


def client(name):
    return FLEET.rest(name, "pw" if name == "blue" else None)


def put(name, text, key="a"):
    return int(client(name).put("/keys/" + key, text.encode())["revision"])


def value(name):
    return client(name).get("/keys/a").get("value")


def folder(name):
    return FLEET.show(name)["url"].split("://")[1]


def sleep(*names):
    for name in names:
        FLEET.act(name, "sleep")
        FLEET.wait_state(name, "asleep")


def token_of(fleet, name, password):
    return fleet.rest(name).post("/login", {"user": "root", "password": password})["token"]


def log_in():
    FLEET.token = token_of(FLEET, "catalog", "admin")


def saved_files():
    return {path: path.read_bytes() for path in pathlib.Path(BACKUP.path).rglob("*") if path.is_file()}


@contextlib.contextmanager
def missing(path):
    os.rename(path, HOME + "/aside")
    yield
    shutil.rmtree(path, ignore_errors=True)
    os.rename(HOME + "/aside", path)


def interrupt(store, key, *words):
    """Kills a command once it has tried to write that key."""
    store.control("fail put %s 1000 before" % key)
    with subprocess.Popen([FLEET.binary, "backup", *words, KEYS, *store.options()[1:]], env=ENVIRONMENT) as command:
        wait_for("the write", lambda: any(line.startswith("put " + key) and "UNAVAILABLE" in line for line in store.requests()))
        command.kill()
    store.control()


def fill():
    FLEET.create("blue", root_password="pw", quota_bytes=1 << 30)
    FLEET.create("sealed", no_auth=True, seal_key="key")
    for name in ("green", "far", "gone"):
        FLEET.create(name, no_auth=True)
    for name in ("blue", "sealed", "green", "far", "gone"):
        put(name, "first of " + name)
    ask("branch", "fork", "fix", "--database=green")
    put("green/fix", "fixed")
    ask("branch", "fork", "deep", "--database=green/fix")
    os.rename(FLEET.act("far", "detach")["url"].split("://")[1], FLEET.store.path + "/far")
    ask("database", "attach", "far", "fault+file://" + FLEET.store.path + "/far", "--no-auth")
    ask("database", "drop", "gone")
    for words in ("user add root:admin", "user grant-role root root", "user add job:job", "user add guest:guest",
                  "role add t4:backup", "user grant-role job t4:backup", "auth enable"):
        FLEET.t4(*words.split(), "--database=catalog")
    log_in()
    sleep("sealed")
    client("green").post("/leases", {"ttl": 3600})


def saving():
    TAP.ok("permission denied" in ask("backup", "save", URL, "--user=guest:guest", status=1) and
           "permission denied" in ask("database", "drop", "blue", "--user=job:job", status=1), "a backup needs its role, which may do no more")
    interrupt(BACKUP, "backups/", "save", "fault+" + URL, "--object-store=" + FLEET.store.plain_url)
    TAP.ok("no finished backup" in t4("backup", "verify", URL, status=1), "an interrupted backup does not count")
    before = {path: path.stat().st_ino for path in saved_files() if "wal" in str(path)}
    revision = put("blue", "saved")
    TAP.equal((counts(save())["databases"], listed(URL, 1)["blue"]), (5, revision), "a backup has writes that were not uploaded")
    TAP.ok(int(FLEET.admin.get("/fleet")["last_backup"]) > 0, "that role has it recorded")
    TAP.ok(before and all(path.stat().st_ino == inode for path, inode in before.items()), "it has continued the interrupted one")
    TAP.equal([FLEET.show(name)["run_state"] for name in ("sealed", "far")], ["asleep"] * 2, "it wakes no sleeper")
    sealed = [body for path, body in saved_files().items() if FLEET.show("sealed")["id"] in str(path) and body]
    TAP.ok(sealed and all(body.startswith(b"t4seal1") for body in sealed), "a sealed database stays sealed")
    again = counts(save())
    TAP.equal((again["unchanged"], again["objects"] < 5), (3, True), "the next one copies only what is new")
    put("sealed", "second")
    sleep("sealed")
    t4("branch", "fork", "offline", "--object-store=file://" + folder("far"))
    TAP.equal(counts(save())["unchanged"], 1, "it notices a sleeper that was awake, and a fork without a server")
    for words in (["snapshot", "save", HOME + "/c.db"], ["export", HOME + "/c.json"]):
        TAP.ok("t4 backup save" in ask(*words, "--database=catalog", ADMIN), words[0] + " of the catalog says what it lacks")
    TAP.ok("t4 backup save" in t4("restore", "--from=%s/catalog" % FLEET.store.plain_url, "--into=file://%s/c" % HOME), "and so does a copy")


def schedule():
    clock = clocktest.Clock()
    fleet = Fleet()
    fleet.environment = {**fleet.environment, **clock.environment}
    url, at = "file://%s/scheduled" % HOME, lambda: ("--endpoints=" + fleet.address, *PATIENT)

    def recorded():
        return storetest.metric(fleet, "t4_fleet_backup_timestamp_seconds")

    def save_on(day):
        clock.set(day * clocktest.DAY)
        before = recorded()
        t4("backup", "save", url, *at())
        wait_for("the record", lambda: recorded() > before)

    def is_overdue_on(day):
        clock.set(day * clocktest.DAY)
        return storetest.metric(fleet, 't4_doctor_findings{check="backup_overdue"}') == 1

    with fleet:
        blue = fleet.create("blue", no_auth=True)["url"].split("://")[1]
        TAP.ok(not is_overdue_on(30) and recorded() == 0, "a fleet without backups has no finding")
        save_on(30)
        TAP.equal([is_overdue_on(day) for day in (37, 39)], [False, True], "after the first backup, the job may be a weekly one")
        for day in (32, 34, 36, 38, 39):
            save_on(day)
        TAP.equal([is_overdue_on(day) for day in (43, 44)], [False, True], "later, a backup is overdue after twice the longest gap")
        last = Rest(fleet).get("/fleet")["last_backup"]
        with missing(blue):
            t4("backup", "save", url, *at(), status=1)
        TAP.equal(Rest(fleet).get("/fleet")["last_backup"], last, "a backup in which a database fails does not count")
        TAP.ok(int(last) // 1000 == recorded() and "last backup" in t4("status", *at()), "the metric, GET /fleet and t4 status show the last one")
        advice, = (f["advice"] for f in json.loads(t4("doctor", "--json", *at(), status=1))["findings"] if f["check"] == "backup_overdue")
        t4(*advice.split("run t4 ")[1].rstrip(".").split(), *at())
        TAP.ok(wait_for("its end", lambda: not is_overdue_on(44)), "doctor tells how to give backups up")


def damage():
    put("far", "second")
    sleep("far")
    with missing(max(glob.glob(folder("far") + "/wal*/0*"))):
        TAP.ok("is missing" in save(status=1), "a lost segment does not pass for the end of the log")
    with missing(folder("sealed")):
        TAP.equal(counts(save(status=1))["failed"], 1, "an emptied database fails alone")
    TAP.ok("state of backup 4" in t4("backup", "verify", URL, KEYS), "and the backup keeps its last state")
    before = saved_files()
    put("blue", "later")
    save()
    for path in saved_files().keys() - before.keys():
        if "wal" in str(path):
            path.write_bytes(b"?" + path.read_bytes()[1:])
    TAP.ok("blue: " in t4("backup", "verify", URL, KEYS, status=1), "verify finds damage")
    TAP.ok("is intact" in t4("backup", "verify", URL, KEYS, "--number=3"), "which does not reach an earlier backup")
    save("--full")
    TAP.ok("is intact" in t4("backup", "verify", URL, KEYS), "nor a later full one")


def lost_bucket():
    seen = {name: put(name, "lost") for name in ("blue", "green/fix")}
    endpoints, before = FLEET.show("blue")["endpoints"], saved_files()
    sockets = os.path.dirname(endpoints[0].removeprefix("unix://"))
    names = set(os.listdir(sockets))
    assert len(names) >= 6, names
    TAP.ok("is not empty" in restore(KEYS, status=1), "a restore refuses a fleet's prefix")
    destroy(FLEET)
    shutil.rmtree(FLEET.store.path + "/far")
    TAP.ok("servers" not in t4("backup", "save", URL, "--object-store=" + FLEET.store.plain_url, status=1), "with only a store, it asks no server")
    FLEET.start()
    TAP.ok("another fleet" in ask("backup", "save", URL, status=1) and saved_files() == before, "an emptied fleet changes no backup")
    destroy(FLEET)
    interrupt(FLEET.store, "leader-lock", "restore", URL, "--number=3", FLEET.store.options()[0])
    TAP.ok("--database-key-dir" in restore("--number=3", status=1), "a restore names the key that it lacks")
    start = subprocess.run(FLEET.argv(), capture_output=True, text=True, timeout=60, check=False)
    TAP.ok("not finished" in start.stderr, "no server starts on an unfinished restore", start)
    restore("--number=3", KEYS)
    for words in (["catalog"], ["db/green.*"], ["db/green.*", "--branch=fix/deep"]):
        t4("verify", "--deep", "--object-store=file://" + glob.glob(FLEET.store.path + "/fleet/" + words[0])[0], *words[1:])
    FLEET.start()
    log_in()
    wait_for("the branches' sockets", lambda: set(os.listdir(sockets)) >= names)
    FLEET.wait_state("green", "awake")  # for its lease
    FLEET.act("gone", "undrop")
    TAP.equal([value(name) for name in ("blue", "sealed", "green", "green/fix", "green/fix/deep", "far", "far/offline", "gone")],
              ["saved", "second", "first of green", "fixed", "fixed", "first of far", "first of far", "first of gone"], "everything is back")
    TAP.equal((FLEET.show("blue")["endpoints"], int(FLEET.show("blue")["quota_bytes"]), FLEET.rest("blue").get("/keys/a").status),
              (endpoints, 1 << 30, 401), "with its endpoints, settings and users")
    TAP.ok("compacted" in FLEET.t4("watch", "a", "--rev=%d" % (seen["green/fix"] + 1), "--database=green/fix")[1], "an old watch is told")
    seen = {name: put(name, "lost again") for name in seen}
    destroy(FLEET)
    restore("--number=3", "--accept-loss")
    FLEET.start()
    log_in()
    TAP.ok(all(put(name, "third") > seen[name] + 2**36 for name in seen), "a second restore of that backup continues above the first")


def one_database():
    ask("backup", "restore", URL, "--only=sealed", KEYS, ADMIN)
    TAP.equal(value("sealed"), "second", "a database without data is restored alone")
    TAP.ok("copying all of it again" in save() and "is intact" in t4("backup", "verify", URL, KEYS, "--number=7"),
           "the backup of a fleet that was set back leaves the other history alone")
    ask("database", "set", "green", "--quota=2GiB", ADMIN)
    seen, replaced = put("green", "wrong"), FLEET.show("green")["id"]
    for flag, status in ("--database=copy", 1), ("--branch=fix", 2):
        TAP.ok("cannot take" in ask("backup", "restore", URL, "--only=green", flag, ADMIN, status=status) and value("green") == "wrong",
               f"{flag} is refused, because it looks like another target")
    ask("backup", "restore", URL, "--only=green", "--number=1", ADMIN)
    TAP.equal((value("green"), value("green/fix"), int(FLEET.show("green")["quota_bytes"]), value("blue"), put("green", "x") > seen),
              ("first of green", "fixed", 2 << 30, "third", True), "an awake one keeps its settings, and its revisions go up")
    TAP.ok("green" in ask("database", "list", "--dropped", ADMIN), "what it replaces is dropped")
    seen = {name: put(name, "x") for name in ("green", "green/fix")}
    ask("database", "drop", "green", ADMIN)
    ask("database", "undrop", "green", "--id=" + replaced, ADMIN)
    TAP.ok(value("green") == "wrong" and all(put(name, "x") > seen[name] for name in seen), "and comes back above its successor's revisions")
    ask("database", "drop", "blue", ADMIN)
    BACKUP.control("readonly")
    words = ["backup", "restore", "fault+" + URL, "--only=blue", "--number=1", ADMIN, "--backup-plugin-option=fault.control=" + BACKUP.control_path]
    TAP.ok("--above-revision" in ask(*words, status=1), "a read-only backup cannot remember a restore")
    ask(*words, "--above-revision=%d" % 2**52)
    TAP.equal((value("blue"), int(FLEET.show("blue")["quota_bytes"]), put("blue", "x") > 2**52), ("saved", 1 << 30, True),
              "one without a record gets the backup's settings")


def snapshots():
    def create(name, *flags, **more):
        return ask("database", "create", name, "--from-snapshot=%s/red.db" % HOME, ADMIN, *flags, **more)

    FLEET.create("red", no_auth=True)
    put("red", "snapped")
    ask("snapshot", "save", HOME + "/red.db", "--database=red")
    for attempt in ("first", "second"):
        seen = put("red", "lost")
        ask("database", "drop", "red", ADMIN)
        create("red", "--no-auth", "--label=team=a")
        TAP.ok(put("red", "x") > seen + 2**36, "the %s creation from a snapshot continues far above the name's revisions" % attempt)
    seen = put("red", "lost")
    sleep("red")
    shutil.rmtree(folder("red"))
    create("red", "--replace")
    TAP.equal((value("red"), FLEET.show("red")["labels"], put("red", "x") > seen + 2**36), ("snapped", {"team": "a"}, True),
              "a snapshot replaces lost data, and the settings stay")
    TAP.ok("does not exist" in create("pink", "--replace", status=1) and "give none" in create("red", "--replace", "--lua", status=1),
           "--replace needs a database, and takes no settings")
    create("pink", "--no-auth", "--keep-revisions")
    TAP.equal(put("pink", "x"), 3, "--keep-revisions does")


def two_urls():
    with Fleet() as fleet:
        words, snapshot = ["--object-store=" + fleet.store.plain_url], "--from-snapshot=%s/red.db" % HOME

        def write():
            return int(fleet.rest("red").put("/keys/a", b"")["revision"])

        TAP.ok("--replace" in fleet.t4("database", "create", "red", "--no-auth", snapshot)[1] and write() == 3,
               "under a new name, a snapshot keeps its revisions, with a warning")
        fleet.t4("database", "create", "red", snapshot, "--replace")
        urls = ["file://%s/%s" % (HOME, name) for name in ("east", "west")]
        for url in urls:
            t4("backup", "save", url, *words)
        for _ in range(2):
            fleet.t4("database", "create", "red", snapshot, "--replace")
        for url, what in zip(urls, ("replacements that no backup has", "a restore from another URL"), strict=True):
            seen = write()
            destroy(fleet)
            t4("backup", "restore", url, *words)
            fleet.start()
            TAP.ok(write() > seen, "a restore continues above " + what)


def archived_log():
    """The last entry of each log is in an archive, and no checkpoint has it."""
    with Fleet("--wal-sync-upload=true", "--checkpoint-interval=1h", "--sleep-after=1h") as fleet, storetest.DirStore() as backup:
        at = ("--endpoints=" + fleet.address, *PATIENT)

        def fill_archive(url, write):
            objects = Directory(url)
            while len(objects.list("wal/")) < ARCHIVE_SLOTS and not objects.list("log/"):
                write(os.urandom(8).hex())
            wait_for("an archive", lambda: b"\nfloor-slot 0\n" not in objects.get(MANIFEST))

        fill_archive(fleet.create("red", no_auth=True)["url"], lambda name: fleet.rest("red").put("/keys/" + name, b""))
        fill_archive(fleet.store.plain_url + "/catalog", lambda name: t4("role", "add", name, "--database=catalog", *at))
        t4("backup", "save", backup.plain_url, *at)
        TAP.equal(listed(backup.plain_url, 1)["red"], int(fleet.rest("red").get("/status")["revision"]),
                  "a backup knows the revision of a log that ends in an archive")
        destroy(fleet)
        t4("backup", "restore", backup.plain_url, "--object-store=" + fleet.store.plain_url)
        fleet.start()
        TAP.equal(fleet.rest("red").put("/keys/a", b"").status, 200, "and the restored fleet starts")


def tokens():
    old = client("blue")
    FLEET.stop()
    shutil.copytree(FLEET.store.path + "/fleet", HOME + "/copy")
    FLEET.start()
    TAP.equal(old.get("/keys/a").status, 200, "a token outlasts a restart")
    with Fleet(url="file://%s/copy" % HOME) as copy:
        for name, password in (("catalog", "admin"), ("blue", "pw")):
            both = [token_of(fleet, name, password) for fleet in (FLEET, copy)]
            TAP.equal([Rest(fleet, token, name).get("/keys").status for fleet in (FLEET, copy) for token in both], [200, 401, 401, 200],
                      "a copied fleet and its original accept only their own tokens: " + name)


with tempfile.TemporaryDirectory() as HOME, storetest.DirStore() as BACKUP:
    key_file(HOME + "/key")
    URL, KEYS = BACKUP.plain_url, "--database-key-dir=" + HOME
    with Fleet("--bcrypt-cost=4", "--wal-sync-upload=false", "--upload-max-age=1h", "--auth-token-ttl=3600", "--sleep-after=1h", "--segment-size=1MiB", KEYS) as FLEET:
        fill()
        saving()
        damage()
        lost_bucket()
        one_database()
        snapshots()
        tokens()
    schedule()
    two_urls()
    archived_log()
TAP.done()
