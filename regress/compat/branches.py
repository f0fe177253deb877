"""branches.py - a server of a release was killed while it served branches, and starts again as this version.

The last writes of the awake branches are on its disk only.

SPDX-License-Identifier: Apache-2.0
"""

import shutil

from data import seen, whole
from features import do
from installed_t4 import Single, frozen, pack, read_lines, unpack, write_lines

NAMES = ("main", "asleep", "awake", "awake/inner")
OPTIONS = ("--wal-sync-upload=false", "--upload-max-age=1h")


def content(server, names):
    return [name + ": " + line for name in names for line in seen(server.select(branch=name))]


def freeze(release, folder):
    place = folder / "branches"
    (place / "store").mkdir(parents=True)
    with Single(place, *OPTIONS) as server:
        do(server.start(), "put k main", "branch fork asleep --certificate-name=t4-bound-ci", "put k asleep --branch=asleep")
        lines = content(server, ["asleep"])
        do(server.restart(False), "branch fork awake", "put merged 1 --branch=awake", "branch merge awake --into=main", "del merged",
           "branch fork awake/inner", "put k inner --branch=awake/inner", "put last 1 --branch=awake")
        write_lines(place / "seen.txt", sorted(lines + content(server, set(NAMES) - {"asleep"})))
        server.kill()
        shutil.move(server.data_dir, place / "data")
    pack(release, "branches", folder)


def check(tap, folder):
    for archive in frozen("branches.tar.xz"):
        place = unpack(archive, folder)
        with Single(place, *OPTIONS) as server:
            server.move_in(place / "data")
            tap.equal(sorted(content(server.start(), NAMES)), read_lines(place / "seen.txt"),
                      archive.parent.name + ": the branches of a killed server have each write at its revision")
            tap.ok("t4-bound-ci" in server.must("branch", "list", "--json"), "a certificate's name stays bound")
            do(server, "put new 1 --branch=awake", "branch merge awake --into=main")
            tap.equal((server.must("get", "--prefix", "", "--keys-only").split(), server.stop()), (["k", "last", "new"], 0),
                      "a second merge continues from the first")
        whole(tap, "--object-store=file://%s/store" % place, "their store")
