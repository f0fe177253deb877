"""kept_lock.py - a server of a release stopped with --start-without-store, and starts as this version during an outage.

SPDX-License-Identifier: Apache-2.0
"""

from data import seen, whole
from features import do
from installed_t4 import Single, frozen, pack, read_lines, unpack, write_lines
from storetest import metric, until

OPTIONS = ("--start-without-store", "--wal-sync-upload=false", "--upload-max-age=50ms")


def freeze(release, folder):
    place = folder / "kept_lock"
    (place / "store").mkdir(parents=True)
    with Single(place, *OPTIONS, has_faults=True) as server:
        do(server.start(), "put k 1", "put k 2")
        write_lines(place / "seen.txt", seen(server))
        server.move_out(place / "data")
    pack(release, "kept_lock", folder)


def check(tap, folder):
    for archive in frozen("kept_lock.tar.xz"):
        place = unpack(archive, folder)
        write_lines(place / "faults", ["outage"])
        with Single(place, *OPTIONS, has_faults=True) as server:
            tap.equal(seen(server.move_in(place / "data").start()), read_lines(place / "seen.txt"),
                      archive.parent.name + ": a directory that has kept the lock starts without its store")
            revision = server.json("put", "k", "3")["header"]["revision"]
            (place / "faults").unlink()
            tap.ok(revision == 4 and until(lambda: metric(server, "t4_store_revision") == revision),
                   "it takes a write, and uploads it without a jump once the store is back", server.log_tail())
            server.stop()
        whole(tap, "--object-store=file://%s/store" % place, "its store")
