#!/usr/bin/env python3
"""841_sealed_copies.t - every copy of a sealed fleet is sealed, and a rotation reaches them all.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import scantest
import t4test
from backuptest import ENVIRONMENT, t4
from clustertest import wait_for
from fleetsites import await_value, put
from fleettest import PATIENT, Fleet
from gcs_servers import Tool
from storetest import S3Store

TAP = t4test.Tap()
FOLDER = tempfile.TemporaryDirectory(prefix="t4test-sealed-")
HOME = Path(FOLDER.name)
MARKER = "Zq7-secret" * 8
NAMES = ("blue", "blue/fix", "own")
SECRETS = {name: os.urandom(32).hex() for name in ("old", "new", "own-old", "own-new")}


def give_keys(site, *ages):
    """Returns the flags. Each site has files of its own, so that they can rotate one after the other."""
    (HOME / (site + "-tenants")).mkdir(exist_ok=True)
    for path, prefix in (HOME / (site + ".keys"), ""), (HOME / (site + "-tenants") / "key", "own-"):
        (HOME / "next").touch(0o600)
        (HOME / "next").write_text("".join("%s:%s\n" % (prefix + age, SECRETS[prefix + age]) for age in ages))
        (HOME / "next").rename(path)
    return ["--object-store-encryption-key-file=%s/%s.keys" % (HOME, site), "--database-key-dir=%s/%s-tenants" % (HOME, site)]


KEYS = give_keys("east", "old")
give_keys("leaked", "old")


def url(name):
    return "file://%s/%s" % (HOME, name)


def opened_by(site, *names):
    return scantest.find(MARKER.encode(), *(HOME / name for name in names), keys=[HOME / (site + ".keys"), HOME / (site + "-tenants/key")])


def is_sealed(name, what):
    """With the keys, the scanner must find the value: an empty copy has no plain text either."""
    found = scantest.find(MARKER.encode(), HOME / name) + scantest.sealed_with(HOME / name).get(None, [])
    TAP.ok(opened_by("east", name) and not found, what + " is sealed", found)


def fleet(name, *options):
    return Fleet("--plugin-option=seal.refresh=100ms", *options, url=url(name))


def ask(server, *words):
    return t4(*words, "--endpoints=" + server.address, *PATIENT)


def doctor(server):
    found = json.loads(server.t4("doctor", "--json", *PATIENT)[1])["findings"]
    return " ".join(f["text"] + " " + f.get("reason", "") for f in found if f["check"] == "old_key")


def census(*flags, status=0):
    """{key: where it is in use} of the keys that are not current, and the remarks"""
    lines = t4("store", "keys", "--json", "--object-store=" + url("east"), *flags, status=status).splitlines()
    rows = [json.loads(line) for line in lines if line.startswith("{")]
    return {row["key"]: row["needed_by"] for row in rows if row["state"] != "current"}, "\n".join(lines)


def save(east, name):
    return ask(east, "backup", "save", url(name), *KEYS)


def fill(east, west):
    east.create("own", no_auth=True, seal_key="key")
    for name in "blue", "gone":
        east.create(name, no_auth=True)
    ask(east, "branch", "fork", "fix", "--database=blue")
    for name in (*NAMES, "gone"):
        put(east, name, MARKER)
    ask(east, "database", "drop", "gone")
    save(east, "backup")
    for name in NAMES:
        await_value(west, name, MARKER)
    ask(east, "database", "sleep", "own")
    for name, what in ("east", "the primary"), ("west", "the standby"), ("backup", "a backup"):
        is_sealed(name, what)
    TAP.equal(doctor(east) + doctor(west), "", "with one key, doctor says nothing about keys")


def rotate(east, west):
    copies = ["--standby-of=seal+" + url("west"), "--backup=" + url("backup"), *KEYS]
    give_keys("west", "old", "new")
    give_keys("east", "new", "old")
    wait_for("the new key", lambda: "now seals" in east.log())
    needed, said = census(*copies, "--standby-plugin-option=seal.key_file=%s/east.keys" % HOME)
    TAP.equal(needed, dict.fromkeys(("old", "own-old"), "this store, the standby, the backups"), "t4 store keys says where old keys are in use")
    TAP.ok(all(words in said for words in ("branch fix of blue", "gone (dropped)", "own in backup 1")), "and by whom", said)
    said = census(*KEYS)[1]
    TAP.ok("covers no standby" in said and "covers no backups" in said, "it says what it has not examined", said)
    TAP.equal(census("--standby-of=seal+" + url("lost"), "--backup=" + url("none"), KEYS[0], status=1)[0]["?"],
              "this store, the standby, the backups", "what it cannot examine is unknown")
    # An earlier census may have seen the tenant's new key, but not yet the server's.
    said = wait_for("doctor's census", lambda: "key old" in (said := doctor(east)) and "own-old" in said and said)
    TAP.ok("key old" in said and "branch fix of blue" in said and "unknown which seal keys the fleet's backups" in said, "doctor says so too", said)

    shutil.copytree(HOME / "backup", HOME / "archived")
    before = scantest.sealed_with(HOME / "backup/db")
    save(east, "backup")
    after = scantest.sealed_with(HOME / "backup/db")
    TAP.ok(after["old"] == before["old"] and "is intact" in t4("backup", "verify", url("backup"), *give_keys("fresh", "new")),
           "a backup after a rotation needs no old key, not even for sleepers")
    TAP.ok("copying all" not in (said := save(east, "backup")), "the next one shares its objects", said)

    give_keys("west", "new", "old")
    wait_for("the standby's census", lambda: "needs no old seal key, and seals with new" in doctor(west))
    TAP.equal(sorted(scantest.sealed_with(HOME / "west")), ["new", "own-new"], "a standby reseals itself, and doctor says when it is done")
    put(east, "blue", MARKER + "2")
    ask(east, "branch", "fork", "later", "--database=blue")
    TAP.ok(await_value(west, "blue/later", MARKER + "2") and "cannot copy" not in west.log(), "it goes on copying", west.log_tail())

    east.stop()  # a leader's lock is its own
    old = Tool("seal+" + url("east/catalog"), ["seal.key_file=%s/leaked.keys" % HOME])
    for name in "scrub", "duty", "damaged-slot-1-2":
        assert old.run("put any probe/%s 5 1" % name).startswith("OK")
    for copy in list((HOME / "backup/db").glob("*.1")):
        shutil.copytree(copy, copy.with_suffix(".9"))  # as if an interrupted run had left it
    TAP.ok("own in an unfinished backup" in census(*copies)[1], "the rest of an interrupted backup counts too")
    TAP.equal(census("--reseal", *copies)[0], {}, "--reseal leaves nothing that needs an old key")
    TAP.equal((opened_by("leaked", "east", "west", "backup"), sorted(scantest.sealed_with(*(HOME / name for name in ("east", "west", "backup"))))),
              ([], ["new", "own-new"]), "a leaked key then opens nothing")


def destroy_old_keys(east, west):
    give_keys("east", "new")
    keys = give_keys("west", "new")
    east.start()
    TAP.ok("copying everything again" in save(east, "archived") and "is intact" in t4("backup", "verify", url("archived"), *KEYS),
           "backups go on even if the earlier ones need a key that is gone")
    wait_for("doctor to fall silent", lambda: doctor(east) + doctor(west) == "")
    with S3Store(mock=True) as bucket:
        flags = [*KEYS, *("--backup-plugin-option=" + setting for setting in bucket.settings)]
        ENVIRONMENT.update({name.replace("T4_S3_", "AWS_"): value for name, value in bucket.environment.items()})
        ask(east, "backup", "save", bucket.plain_url, *flags)
        objects = bucket.server.objects
        objects.update({key.replace(".1/", ".9/"): objects[key] for key in list(objects) if ".1/" in key})
        said = census("--backup=" + bucket.plain_url, *give_keys("turned", "old", "new"), *flags[2:])[1]
        TAP.ok("catalog in backup 1" in said and "own in an unfinished backup" in said, "t4 store keys finds all copies in a bucket too", said)
    east.stop()
    t4("standby", "promote", "--force", "--object-store=" + url("west"), *keys)
    TAP.ok(put(west, "own", "promoted") and await_value(west, "blue/fix", MARKER), "the standby is promoted without the old keys")


def other_copies():
    plain = ["backup", "restore", "seal+" + url("backup"), "--object-store=" + url("plain"), KEYS[1],
             "--backup-plugin-option=seal.key_file=%s/east.keys" % HOME]
    TAP.ok("is sealed, but" in t4(*plain, status=1) and not (HOME / "plain").exists(), "a sealed backup is not restored in plain text")
    TAP.ok("not encrypted" in t4(*plain, "--standby-unsealed") and scantest.find(MARKER.encode(), HOME / "plain"), "unless a flag asks for that")
    t4("backup", "restore", url("backup"), "--number=1", "--object-store=" + url("restored"), *KEYS)
    is_sealed("restored", "a restored backup")
    with fleet("restored", *KEYS, "--next-object-store=" + url("moved")) as server:
        TAP.ok(all(await_value(server, name, MARKER) for name in NAMES), "the oldest backup works without the old keys")
        ask(server, "store", "move", "--online", "--to=" + url("moved"))
        is_sealed("moved", "an online move")
        detached = server.act("blue", "detach")["url"].replace("fault+", "")
        server.stop()
        reseed = ["store", "reseed", "--data-dir=" + server.data_dir, "--to=" + url("reseeded"), "--accept-loss", KEYS[1]]
        TAP.ok("is sealed, but" in t4(*reseed, status=1), "a re-seed needs the keys")
        t4(*reseed, KEYS[0])
        is_sealed("reseeded", "a re-seed")

    t4("restore", "--from=" + detached, "--into=" + url("copied"), KEYS[0])
    is_sealed("copied", "t4 restore --into")
    repair = ["store", "repair", "--object-store=" + url("repaired"), "--from-copy=seal+" + url("west"), "--dry-run", *KEYS]
    TAP.ok("is sealed, but" in t4(*repair, status=2), "a repair fills no plain store from a sealed one")
    TAP.ok("not encrypted" in t4(*repair, "--standby-unsealed", status=1), "unless a flag asks for that")
    said = t4("store", "move", "--object-store=seal+" + url("copied"), "--to=" + url("carried"), KEYS[0])
    TAP.ok("--object-store=seal+" + url("carried") in said, "a move prints the sealed URL", said)
    is_sealed("carried", "a move")


def main():
    with FOLDER:
        with fleet("east", *KEYS) as east, fleet("west", *give_keys("west", "old"), "--standby-of=seal+" + url("east"),
                                                 "--standby-interval=200ms") as west:
            fill(east, west)
            rotate(east, west)
            destroy_old_keys(east, west)
        other_copies()
    TAP.done()


main()
