#!/usr/bin/env python3
"""989_fleet_backup.t - t4 backup, and snapshots and copies in a fleet. regress/backup has the long runs.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import json
import os
import pathlib
import re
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


def prefixes():
    return sorted(os.listdir(FLEET.store.path + "/fleet/db"))


@contextlib.contextmanager
def missing(path):
    os.rename(path, HOME + "/aside")
    yield
    shutil.rmtree(path, ignore_errors=True)
    os.rename(HOME + "/aside", path)


def interrupt(store, key, *words):
    """Kills a command once it has tried to write that key."""
    store.control("fail put %s 1000 before" % key)
    with subprocess.Popen([FLEET.binary, *words, *store.options()[1:]], env=ENVIRONMENT) as command:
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
    interrupt(BACKUP, "backups/", "backup", "save", "fault+" + URL, KEYS, "--object-store=" + FLEET.store.plain_url)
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


def over_rest():
    job = Rest(FLEET, FLEET.rest("catalog").post("/login", {"user": "job", "password": "job"})["token"])
    revision = put("blue", "over REST")
    SECOND.control("fail put backups/0 1000 after")
    TAP.equal(job.post("/backups").problem, "unknown-outcome", "over REST, a backup whose last write gets no answer has an unknown outcome")
    SECOND.control()
    TAP.equal([job.post("/backups", {"url": "file://%s/elsewhere" % HOME}).status, client("blue").post("/backups").status], [400, 403],
              "a client cannot choose the place, and a tenant's root cannot ask")
    saved = job.post("/backups")
    TAP.equal((saved.get("complete"), saved.get("databases"), listed(SECOND.plain_url, saved.get("number"))["blue"]), (True, 5, revision),
              "the role t4:backup saves the fleet, with writes that were not uploaded")
    TAP.ok("is intact" in t4("backup", "verify", SECOND.plain_url, KEYS), "and the command can verify that")
    with missing(folder("sealed")):
        partial = job.post("/backups")
    TAP.equal((partial["complete"], [text.split(":")[0] for text in partial["problems"]]), (False, ["sealed"]), "the response names a failed database")
    TAP.ok(wait_for("the audit log", lambda: "save_fleet_backup" in pathlib.Path(HOME, "audit.log").read_text()), "the audit log has it")
    before = set(pathlib.Path(SECOND.path).rglob("wal*/0*"))
    SECOND.control("hold-answer put wal")
    job.post("/backups", {"full": True}, {"Prefer": "respond-async"})
    wait_for("its first upload", lambda: set(pathlib.Path(SECOND.path).rglob("wal*/0*")) - before)
    TAP.equal(FLEET.stop(), 0, "a backup whose store hangs does not keep the server from stopping")
    SECOND.control()
    FLEET.start()
    log_in()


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
        save_on(100)
        TAP.equal([is_overdue_on(day) for day in (107, 109)], [False, True], "a very late one only doubles that")
        last = Rest(fleet).get("/fleet")["last_backup"]
        with missing(blue):
            t4("backup", "save", url, *at(), status=1)
        TAP.equal(Rest(fleet).get("/fleet")["last_backup"], last, "a backup in which a database fails does not count")
        TAP.ok(int(last) // 1000 == recorded() and "last backup" in t4("status", *at()), "the metric, GET /fleet and t4 status show the last one")
        advice, = (f["advice"] for f in json.loads(t4("doctor", "--json", *at(), status=1))["findings"] if f["check"] == "backup_overdue")
        t4(*advice.split("run t4 ")[1].rstrip(".").split(), *at())
        TAP.ok(wait_for("its end", lambda: not is_overdue_on(109)), "doctor tells how to give backups up")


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
    interrupt(FLEET.store, "leader-lock", "backup", "restore", URL, KEYS, "--number=3", FLEET.store.options()[0])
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
    said = ask("backup", "restore", URL, "--only=sealed", KEYS, ADMIN)
    TAP.equal(value("sealed"), "second", "a database without data is restored alone")
    TAP.ok("It was damaged" in said and "To undo" not in said, "no undo is offered that would leave the name without data", said)
    TAP.ok("copying all of it again" in save() and "is intact" in t4("backup", "verify", URL, KEYS, "--number=7"),
           "the backup of a fleet that was set back leaves the other history alone")
    ask("database", "set", "green", "--quota=2GiB", ADMIN)
    seen, replaced = put("green", "wrong"), FLEET.show("green")["id"]
    for flag, status in ("--database=copy", 1), ("--branch=fix", 2):
        TAP.ok("cannot take" in ask("backup", "restore", URL, "--only=green", flag, ADMIN, status=status) and value("green") == "wrong",
               f"{flag} is refused, because it looks like another target")
    before = saved_files(), prefixes()
    said = ask("backup", "restore", URL, "--only=green", "--number=1", "--dry-run", ADMIN)
    TAP.ok("would drop the live database green with the id " + replaced in said and (saved_files(), prefixes()) == before and value("green") == "wrong",
           "a dry run names what it would drop, and changes nothing", said)
    said = ask("backup", "restore", URL, "--only=green", "--number=1", ADMIN)
    TAP.equal((value("green"), value("green/fix"), int(FLEET.show("green")["quota_bytes"]), value("blue"), put("green", "x") > seen),
              ("first of green", "fixed", 2 << 30, "third", True), "an awake one keeps its settings, and its revisions go up")
    TAP.ok("green" in ask("database", "list", "--dropped", ADMIN) and "Dropped the live database green with the id " + replaced in said,
           "it drops what it replaces, and says so", said)
    seen = {name: put(name, "x") for name in ("green", "green/fix")}
    for _ in range(2):  # a repetition does no harm
        subprocess.run(said.split("To undo this: ")[1], shell=True, check=True, stdout=subprocess.DEVNULL,
                       env={**ENVIRONMENT, "PATH": os.path.dirname(FLEET.binary), "T4_PASSWORD": "admin"})
    TAP.ok(value("green") == "wrong" and all(put(name, "x") > seen[name] for name in seen), "the printed command brings that back, above its successor's revisions")
    ask("database", "drop", "blue", ADMIN)
    BACKUP.control("readonly")
    words = ["backup", "restore", "fault+" + URL, "--only=blue", "--number=1", ADMIN, "--backup-plugin-option=fault.control=" + BACKUP.control_path]
    TAP.ok("--above-revision" in ask(*words, status=1), "a read-only backup cannot remember a restore")
    ENVIRONMENT["T4_BACKUP_PLUGIN_OPTION"] = words.pop().partition("=")[2] + ",s3.region=elsewhere"
    said = ask(*words, status=1)
    TAP.ok("--above-revision" in said and "ignoring s3.region" in said, "the variable works like the flag, and may be meant for another store", said)
    ask(*words, "--above-revision=%d" % 2**52)
    del ENVIRONMENT["T4_BACKUP_PLUGIN_OPTION"]
    TAP.equal((value("blue"), int(FLEET.show("blue")["quota_bytes"]), put("blue", "x") > 2**52), ("saved", 1 << 30, True),
              "one without a record gets the backup's settings")


def beside():
    def open_as(name, other, *flags, **more):
        return ask("backup", "restore", URL, "--only=" + name, "--as=" + other, KEYS, ADMIN, *flags, **more)

    def reads(token, name):
        return Rest(FLEET, token, name).get("/keys/a").status

    ask("database", "set", "blue", "--listen=unix:own.sock", "--certificate-names=blue-app", "--label=team=a", ADMIN)
    put("blue", "in the backup")
    number = "--number=" + save().split("Backup ")[1].split()[0]
    seen, live = put("blue", "live"), FLEET.show("blue")
    save()
    before = saved_files(), prefixes()
    TAP.ok("would create the independent database old" in open_as("blue", "old", "--dry-run"), "a dry run says what --as would do")
    for name, other, error in (("blue", "green", "green already exists"), ("blue", "blue", "blue already exists"), ("blue", "catalog", "reserved"),
                               ("blue", "../x", "not valid"), ("blue/none", "old", "has no branch"), ("none", "old", "has no database")):
        TAP.ok(all(error in open_as(name, other, *flags, status=1) for flags in ([], ["--dry-run"])), f"--only={name} --as={other}: {error}")
    TAP.ok(all("--only" in restore(flag, status=2) for flag in ("--as=old", "--dry-run")), "neither flag passes for the restore of a fleet")
    TAP.ok((saved_files(), prefixes()) == before, "none of these has written anything")

    for key in ("cluster", "fleet"):  # before the copy is complete, and in the middle of its attachment
        interrupt(FLEET.store, key, "backup", "restore", URL, "--only=blue", "--as=old", number, FLEET.store.options()[0],
                  ADMIN, "--endpoints=" + FLEET.address, *PATIENT)
    open_as("blue", "old", number)
    TAP.equal(len(prefixes()), len(before[1]) + 1, "a restore that was killed continues in its prefix")
    tokens = {name: token_of(FLEET, name, "pw") for name in ("blue", "old")}
    old, shown = Rest(FLEET, tokens["old"], "old"), FLEET.show("old")
    TAP.equal((old.get("/keys/a").get("value"), value("blue"), FLEET.show("blue")["id"]), ("in the backup", "live", live["id"]),
              "an earlier backup is served beside the live database")
    TAP.equal([reads(token, name) for token in tokens.values() for name in tokens], [200, 401, 401, 200], "each accepts only its own tokens")
    TAP.equal([shown.get(name) or None for name in ("quota_bytes", "listen", "certificate_names", "labels")], [live["quota_bytes"], None, None, None],
              "it has the settings, except those that select the live one")
    seen = int(old.put("/keys/a", b"changed")["revision"]), seen
    TAP.ok(seen[0] > seen[1] + 2**36 and value("blue") == "live", "its writes and revisions are its own")
    TAP.ok("already restored" in open_as("blue", "old", number) and old.get("/keys/a")["value"] == "changed", "a repetition succeeds, and leaves it alone")
    TAP.ok("already exists" in open_as("blue", "old", status=1), "but not with another backup")

    TAP.ok("branches are left out" in open_as("green", "trunk", "--number=1"), "a warning says that it has no branches")
    open_as("green/fix/deep", "twig", "--number=1")
    open_as("sealed", "secret", "--number=1")
    TAP.equal([value(name) for name in ("trunk", "twig", "secret")], ["first of green", "fixed", "first of sealed"], "a branch, or a sealed database, opens too")
    TAP.ok(pathlib.Path(folder("secret"), "cluster").read_bytes().startswith(b"t4seal1"), "and stays sealed")
    ask("database", "drop", "secret", ADMIN)
    TAP.equal(value("sealed"), "second", "dropping the copy leaves the original")

    lease = ask("lease", "grant", "3600", "--database=trunk").split()[1]
    ask("branch", "fork", "inside", "--database=trunk")
    fork = "branch", "fork", "outside", "--database=trunk", "--into=file://%s/outside" % HOME
    TAP.ok(folder("trunk") not in ask(*fork, status=1), "a fork does not tell a tenant where its store is")
    ask(*fork, "--parent-store=file://" + folder("trunk"))
    number = int(save().split("Backup ")[1].split()[0])
    TAP.ok("lacks its writes" in open_as("trunk/outside", "stale", status=1), "an outside branch's fork does not pass for its backup")
    open_as("trunk/inside", "awake")
    TAP.equal(["rests" in ask("lease", "timetolive", lease, "--database=" + name) for name in ("trunk/inside", "awake")], [True, False],
              "the leases that rest in a branch run in its copy")
    TAP.ok({"blue", "old"} <= listed(URL, number).keys() and "is intact" in t4("backup", "verify", URL, KEYS), "the next backup has both")
    ask("database", "drop", "old", ADMIN)
    open_as("trunk", "old")
    TAP.ok(put("old", "x") > seen[0] + 2**36, "under a name that was used, it continues above that name's revisions")
    original = folder("green")
    ask("database", "drop", "green", ADMIN)
    with missing(original):
        t4("verify", "--deep", "--object-store=file://" + folder("twig"))
    TAP.ok(value("twig") == "fixed", "a copy outlasts its original, and needs none of its objects")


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

        fleet.t4("database", "create", "red", "--no-auth", snapshot)
        TAP.ok(write() > 2**36, "a snapshot jumps under a new name too")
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
        saved = fleet.rest("red").get("/keys").get("items")
        fleet.rest("red").put("/keys/later", b"")
        t4("restore", "--in-place", "--to=2", "--database=red", *at)
        t4("backup", "save", backup.plain_url, *at)
        for number in (1, 2):
            t4("backup", "restore", backup.plain_url, "--only=red", "--as=red%d" % number, "--number=%d" % number, *at)
        TAP.equal([fleet.rest(name).get("/keys")["items"] for name in ("red1", "red2")], [saved, fleet.rest("red").get("/keys")["items"]],
                  "--as opens that backup, and one that ends with a restore in place")
        destroy(fleet)
        t4("backup", "restore", backup.plain_url, "--object-store=" + fleet.store.plain_url)
        fleet.start()
        TAP.equal(fleet.rest("red").put("/keys/a", b"").status, 200, "and the restored fleet starts")


def tokens():
    old = client("blue")
    FLEET.stop()
    shutil.copytree(FLEET.store.path + "/fleet", HOME + "/copy")
    FLEET.start()
    with storetest.DirStore() as target:
        words = ["restore", "--from=file://%s/copy/db/%s" % (HOME, os.path.basename(folder("blue"))), "--into=fault+" + target.plain_url]
        interrupt(target, "cluster", *words)
        key = re.search(rb"token-key (\w+)", pathlib.Path(target.path, "restoring").read_bytes())
        t4(*words)
        TAP.ok(key and any(bytes.fromhex(key[1].decode()) in path.read_bytes() for path in pathlib.Path(target.path).rglob("*") if path.is_file()),
               "a repeated t4 restore --into keeps the token key that its first run chose")
    TAP.equal(old.get("/keys/a").status, 200, "a token outlasts a restart")
    with Fleet(url="file://%s/copy" % HOME) as copy:
        for name, password in (("catalog", "admin"), ("blue", "pw")):
            both = [token_of(fleet, name, password) for fleet in (FLEET, copy)]
            TAP.equal([Rest(fleet, token, name).get("/keys").status for fleet in (FLEET, copy) for token in both], [200, 401, 401, 200],
                      "a copied fleet and its original accept only their own tokens: " + name)


with tempfile.TemporaryDirectory() as HOME, storetest.DirStore() as BACKUP, storetest.DirStore() as SECOND:
    key_file(HOME + "/key")
    URL, KEYS = BACKUP.plain_url, "--database-key-dir=" + HOME
    with Fleet("--bcrypt-cost=4", "--wal-sync-upload=false", "--upload-max-age=1h", "--auth-token-ttl=3600", "--sleep-after=1h", "--segment-size=1MiB", KEYS,
               "--backup-store=fault+" + SECOND.plain_url, "--backup-plugin-option=fault.control=" + SECOND.control_path,
               "--audit-log=%s/audit.log" % HOME, "--audit-reads=false", "--object-store-timeout=10m") as FLEET:
        fill()
        saving()
        over_rest()
        damage()
        lost_bucket()
        one_database()
        beside()
        snapshots()
        tokens()
    schedule()
    two_urls()
    archived_log()
TAP.done()
