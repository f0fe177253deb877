"""forgotten.py - what a release was told to forget stays unreadable, and this version finishes deleting it.

In `finished`, the server has done all its work, but a branch keeps older history, and the directory `absent`
has missed the request.  In `begun`, the server was killed while the store still had the value.

SPDX-License-Identifier: Apache-2.0
"""

import json
import shutil
from pathlib import Path

import scantest
from data import whole
from features import do
from installed_t4 import Single, frozen, pack, read_lines, unpack, write_lines
from storetest import until

SECRET = "value-to-forget"
HAD = 3  # the revision that wrote it


def forget(server, *words):
    """Leaves out the texts, which are for people."""
    answer = json.loads(server.t4("forget", "--json", *words)[1])
    return [*("%s %s" % (name, answer[name]) for name in ("revision", "time_ms", "gone")),
            *("still in %(kind)s %(name)s" % holder for holder in answer["still_in"])]


def fill(server, *lines):
    do(server.start(), "put kept 1", *lines, "put password " + SECRET, "put password rotated")


def freeze(release, folder):
    finished, begun = places = [folder / "forgotten" / name for name in ("finished", "begun")]
    for place in places:
        (place / "store").mkdir(parents=True)
    with Single(finished, has_faults=True) as server:
        fill(server, "branch fork early")
        server.move_out(finished / "absent")
    with Single(finished, has_faults=True) as server:
        write_lines(finished / "status.txt", forget(server.start(), "--before=now", "--yes"))
        server.move_out(finished / "data")
    with Single(begun, "--checkpoint-interval=100ms", has_faults=True) as server:
        fill(server)
        server.checkpoint()
        write_lines(begun / "faults", ["fail put sst/ 1000000 denied"])
        write_lines(begun / "status.txt", forget(server, "--before=now", "--yes", "--wait=0s")[:2] + ["gone True"])
        server.kill()
        shutil.move(server.data_dir, begun / "data")
    assert has_secret(finished / "absent") and has_secret(begun / "store")
    pack(release, "forgotten", folder)


def has_secret(*folders):
    return bool(scantest.find(SECRET.encode(), *folders))


def reads(server):
    """The present value, and whether any command still shows the old one."""
    return server.must("get", "password", "--print-value-only"), any(SECRET in server.t4(*line.split())[1] for line in (
        f"get password --rev={HAD}", f"get password --at={HAD}", "inspect history password"))


def check_finished(tap, place, release):
    write_lines(place / "faults", ["fail put probe/forgotten 1000000 denied"])  # so only the old reports can count
    record = (place / "data/forgotten").read_bytes()
    with Single(place, has_faults=True) as server:
        tap.equal(forget(server.move_in(place / "data").start(), "--status"), read_lines(place / "status.txt"),
                  release + ": a server knows what it has forgotten, and which branch still has it")
        server.stop()
        tap.equal(Path(server.data_dir, "forgotten").read_bytes(), record, "it does not begin again")
    (place / "faults").unlink()
    with Single(place, has_faults=True) as server:
        tap.equal(reads(server.move_in(place / "absent").start()), ("rotated\n", False), "one that was absent refuses the old value")
        tap.ok(until(lambda: not has_secret(server.data_dir)), "and erases it from its disk", server.log_tail())


def check_begun(tap, place):
    with Single(place, has_faults=True) as server:
        tap.equal(reads(server.move_in(place / "data").start()), ("rotated\n", False), "an unfinished request hides what the store still has")
        (place / "faults").unlink()
        tap.equal(forget(server.restart(), "--status", "--wait=100s"), read_lines(place / "status.txt"), "the server finishes it")
        server.stop()
        tap.ok(not has_secret(place / "store", server.data_dir), "the value is gone from the store and the disk")
    whole(tap, "--object-store=file://%s/store" % place, "that store")


def check(tap, folder):
    for archive in frozen("forgotten.tar.xz"):
        place = unpack(archive, folder)
        check_finished(tap, place / "finished", archive.parent.name)
        check_begun(tap, place / "begun")
