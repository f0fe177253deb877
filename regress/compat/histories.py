"""histories.py - a release's eras tell which data directories belong to the history of a store.

The store was set back and used again, until its counters had passed those of the directory `forked`.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil

from data import seen, whole
from features import do
from installed_t4 import LINKS, Single, frozen, pack, read_lines, t4, unpack, write_lines
from storetest import until

RELATIONS = {"behind": "behind", "forked": "forked", "current": "same"}
TRAILER = 32  # the bytes with which a directory store ends each file
CHECKPOINTS = ("--checkpoint-interval=100ms", "--wal-keep-bytes=0")


def eras(store):
    """The lines about eras in a store's manifest. A checkpoint copies them from the log's record."""
    return [line.decode() for line in re.findall(rb"^era-.*", (store / "manifest+/latest").read_bytes(), re.M)]


def has_more_eras(store, place):
    then, now = read_lines(place / "eras.txt"), eras(store)
    return len(now) > len(then) and now[:len(then)] == then


def freeze(release, folder):
    place = folder / "histories"
    (place / "store").mkdir(parents=True)
    with Single(place) as server:
        do(server.start(), "put k first", "put k ruined", "restore --in-place --to-revision=2")
        server.move_out(place / "behind")
    shutil.copytree(place / "store", folder / "earlier")
    with Single(place, *CHECKPOINTS) as server:
        do(server.start(), "put k forked")
        server.checkpoint()
        server.move_out(place / "forked")
    shutil.rmtree(place / "store")
    os.rename(folder / "earlier", place / "store")
    with Single(place, *CHECKPOINTS) as server:
        for number in range(3):
            do(server.start(), "put k %d" % number)
            server.checkpoint()
            server.stop()
        del server.options[-len(CHECKPOINTS):]
        do(server.start(), "put k current")
        write_lines(place / "seen.txt", seen(server))
        server.move_out(place / "current")
    write_lines(place / "eras.txt", eras(place / "store"))
    assert (place / "forked/eras").exists()
    pack(release, "histories", folder)


def relations(place):
    out = t4("recover", "--json", LINKS + "store", *RELATIONS, cwd=place)[1]
    return {copy["name"]: copy["relation"] for copy in json.loads(out)["copies"] if copy["kind"] == "directory"}


def check(tap, folder):
    for archive in frozen("histories.tar.xz"):
        place = unpack(archive, folder)
        tap.equal(relations(place), RELATIONS, archive.parent.name + ": t4 recover knows how each directory relates to the store")
        shutil.rmtree(place / "forked/engine")
        with Single(place) as server:
            tap.equal(server.move_in(place / "forked").start(wait=False).wait(120), 1, "the forked directory is refused, even without its engine")
        end = {path: path.read_bytes() for path in sorted(place.glob("store/wal+/[0-9]*"))[-2:]}  # a fence and a segment
        for path, good in end.items():
            path.write_bytes(bytes(64) + good[64:])
        with Single(place) as server:
            tap.equal(seen(server.move_in(place / "current").start()), read_lines(place / "seen.txt"), "the current one has each write")
            tap.ok(until(lambda: all(path.read_bytes()[:-TRAILER] == good[:-TRAILER] for path, good in end.items())),
                   "it restores the damaged end of the store's log from its notes")
            server.stop()
        with Single(place, *CHECKPOINTS) as server:
            tap.equal(seen(server.move_in(place / "behind").start()), read_lines(place / "seen.txt"), "the one that was behind catches up")
            server.checkpoint()
            server.stop()
        tap.ok(has_more_eras(place / "store", place), "it adds an era, and keeps the earlier ones")
        whole(tap, "--object-store=file://%s/store" % place, "their store")
