"""backups.py - the backups that a release has saved of a fleet are verified, restored and continued.

There are two, and the second shares objects with the first.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os

from commands import Session, all_commands
from data import whole
from features import do, rows
from fleet import OPTIONS, ROOT, fill_awake, fill_sleepers
from histories import eras, has_more_eras
from installed_t4 import STORE, Single, frozen, pack, read_lines, unpack, write_lines
from upgrade import SEAL_KEY

BACKUPS = "file:///proc/self/cwd/backups --database-key-dir=keys"


def content(server):
    """A restore gives up the history, and jumps the revisions."""
    lines = list(rows(server, "database list", "name", "labels", "quota_bytes", "limits", "lua", "no_auth", "seal_key", "sleep"))
    for name in ("asleep", "sealed", "awake", "awake/fix"):
        tenant = server.select(*name.split("/"), user=ROOT if name.startswith("awake") else None)
        lines += ["%s: %s" % (name, json.dumps([kv.get(field) for field in ("key", "value", "version", "lease")]))
                  for kv in tenant.json("get", "--prefix", "")["kvs"]]
    return lines


def freeze(release, folder):
    place = folder / "backups"
    for name in ("store", "keys"):
        (place / name).mkdir(parents=True)
    write_lines(place / "keys/tenant", SEAL_KEY.values())
    run = Session(place, [])
    with Single(place, *OPTIONS) as run.server:
        fill_sleepers(run.server.start())
        fill_awake(run.server)
        run("backup save " + BACKUPS)
        do(run.server, "put k later --database=asleep")
        write_lines(place / "seen.txt", content(run.server))
        run("backup save " + BACKUPS)
    assert not run.wrong, run.wrong
    write_lines(place / "eras.txt", eras(*place.glob("store/db/asleep.*")))
    os.rename(place / "store", folder / "lost")
    pack(release, "backups", folder)


def check(tap, folder):
    for archive in frozen("backups.tar.xz"):
        place = unpack(archive, folder)
        run = Session(place, list(all_commands(["backup"])))
        run.each("backup list " + BACKUPS.split()[0], f"backup verify {BACKUPS} --number=1", f"backup restore {BACKUPS} {STORE}")
        run(f"backup verify {BACKUPS} --number=3", 1)
        with Single(place, *OPTIONS) as run.server:
            tap.equal(content(run.server.start()), read_lines(place / "seen.txt"),
                      archive.parent.name + ": a fleet that is restored from its backup has each setting and key")
            if (place / "eras.txt").exists():
                do(run.server, "put new 1 --database=asleep", "database sleep asleep")
                tap.ok(has_more_eras(*place.glob("store/db/asleep.*"), place), "a restored database continues the eras of the saved one")
            run.each("database undrop dropped", f"backup restore {BACKUPS} --only=asleep --number=1")
            tap.equal([run.server.must("get", "k", "--database=" + name) for name in ("dropped", "asleep")], ["k\n3\n", "k\n1\n"],
                      "a dropped database comes back, and another returns to the first backup")
            run.each("put new 1 --database=sealed", "backup save " + BACKUPS, f"backup verify {BACKUPS} --number=3")
        run.report(tap, "for backups")
        whole(tap, "--object-store=file://%s/store/catalog" % place, "the restored catalog")
    run.ran_all(tap)
