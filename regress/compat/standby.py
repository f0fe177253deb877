"""standby.py - a primary and its standby were killed, and start again as this version.

They have switched once, so both stores record a role.  The standby lacks the last writes, and since 0.6.0
it keeps a removed branch.  This also compares the commands for standbys, and a standby's pages.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import shutil

import grpc
from commands import Session, all_commands
from data import first_part, second_part, seen, whole
from features import do
from installed_t4 import LINKS, RETENTION, Server, compare, frozen, pack, read_lines, t4, unpack, write_lines
from pages import fields
from storetest import until
from upgrade import settle

# Each store records the other's URL. See installed_t4.LINKS.
EAST, WEST = LINKS + "east", LINKS + "west"


@contextlib.contextmanager
def sites(place):
    options = ("--segment-max-size-mb=1", "--standby-interval=100ms", RETENTION)
    with Server("--object-store=" + EAST, "--name=east", *options) as east, \
            Server("--object-store=" + WEST, "--name=west", "--standby-of=" + EAST, *options) as west:
        for server in east, west:
            for name in ("east", "west"):
                os.symlink(place / name, server.directory + "/" + name)
        yield east, west


def has(server, key, value):
    def is_there():
        with contextlib.suppress(grpc.RpcError):
            return [kv.value for kv in client.range(key.encode(), serializable=True).kvs] == [str(value).encode()]

    with server.connect() as client:
        return until(is_there)


def content(server):
    server.wait_ready()
    return seen(server) + ["fix: " + line for line in seen(server.select(branch="fix"))]


def branches(place, url):
    return [json.loads(line)["name"] for line in t4("branch", "list", "--json", "--object-store=" + url, cwd=place)[1].splitlines()]


def freeze(release, folder):
    place = folder / "standby"
    for name in ("east", "west"):
        (place / name).mkdir(parents=True)
    run = Session(place, [])
    with sites(place) as (east, west):
        first_part(east.start())
        do(east, "branch fork fix", "put k 1 --branch=fix")
        east.stop()
        east.options.append("--standby-of=" + WEST)
        east.start()
        assert has(west.start(wait=False), "counter", 4), west.log_tail()
        run("standby switchover --object-store=" + WEST)
        assert not run.wrong, run.wrong
        west.wait_ready()
        do(west, "put switched 1", "branch fork gone")
        assert until(lambda: "gone" in branches(place, EAST)), east.log_tail()
        do(west, "branch unfork gone")
        # This time marks a removed branch.
        assert until(lambda: b"until-ms 253402214400001" in (place / "east/branches+/latest").read_bytes()), east.log_tail()
        assert has(east, "switched", 1), east.log_tail()
        east.kill()
        second_part(west)
        do(west, "put k 2 --branch=fix")
        write_lines(place / "seen.txt", content(west))
        west.kill()
        for name, server in (("east", east), ("west", west)):
            shutil.move(server.data_dir, place / (name + "-data"))
    pack(release, "standby", folder)


def check(tap, folder):
    for archive in frozen("standby.tar.xz"):
        place, release = unpack(archive, folder), archive.parent.name
        run, then = Session(place, list(all_commands(["standby"]))), read_lines(place / "seen.txt")
        with sites(place) as (east, west):
            east.options.append("--standby-of=" + WEST)
            for name, server in (("east", east), ("west", west)):
                os.rename(place / (name + "-data"), server.data_dir)
                settle(server)
                server.start(wait=False)
            tap.equal(content(west), then, release + ": a killed primary has each write at its revision")
            tap.ok(has(east, "counter", "last") and east.t4("put", "k", "v", "--command-timeout=1s")[0] == 1,
                   "its standby catches up, and takes no writes", east.log_tail())
            assert until(lambda: east.status().get("standby_lag_milliseconds") is not None)
            found = fields(east)
            tap.equal([run("standby status --json --object-store=" + url)["role"] for url in (EAST, WEST)], ["standby", "primary"],
                      "the stores have their roles")
            run("standby switchover --object-store=" + EAST)
            tap.equal(content(east), then, "after a switchover, the former standby has each write at its revision")
            tap.equal(branches(place, EAST), ["main", "fix"], "it has dropped any removed branch that it kept")
            do(east, "put new 1")
            tap.ok(has(west, "new", 1), "and the former primary follows it", west.log_tail())
            east.kill()
            run("standby promote --object-store=" + WEST, 1)
            run("standby promote --force --object-store=" + WEST)
            tap.ok(until(lambda: west.t4("put", "newer", "1")[0] == 0) and has(west, "new", 1), "which can be promoted", west.log_tail())
            run(f"standby rejoin --object-store={EAST} --data-dir={east.data_dir} --to={EAST}-2")
        run.report(tap, "for standbys")
        whole(tap, "--object-store=file://%s/west" % place, "its store")
    run.ran_all(tap)
    compare(tap, "standby.txt", run.found | {line for line in found if "standby" in line}, "fields of a standby's status and metrics")
