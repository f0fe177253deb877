"""fleet.py - three servers of a release's fleet were killed at once, and start again as this version.

The last writes of the awake databases are on their disks only.

SPDX-License-Identifier: Apache-2.0
"""

import json

from cluster import kill, members, move_in, start
from commands import Session
from data import seen, whole
from features import do, rows
from installed_t4 import RETENTION, compare, frozen, pack, read_lines, unpack, write_lines
from pages import fields
from resttest import Rest
from upgrade import SEAL_KEY

OPTIONS = ("--fleet", "--bcrypt-cost=4", "--database-key-dir=store/../keys")
ROOT = "root:secret"


def settings(server):
    return [*rows(server, "database list", "name", "id", "created", "labels", "quota_bytes", "limits", "lua", "no_auth", "seal_key", "sleep"),
            *rows(server.select("awake", user=ROOT), "quota list", "subject", "name", "resource", "limit", "used")]


def content(server, *names):
    return [name + ": " + line for name in names
            for line in seen(server.select(*name.split("/"), user=ROOT if name.startswith("awake") else None))]


def fill_sleepers(server):
    do(server, "database create asleep --no-auth --label=team=shop --quota=64MiB --max-watchers=7", "put k 1 --database=asleep",
       "database create sealed --no-auth --template=asleep --seal-key=tenant", "put k 2 --database=sealed",
       "database create dropped --no-auth", "put k 3 --database=dropped")
    lines = content(server, "asleep", "sealed", "dropped")
    do(server, "database sleep asleep", "database sleep sealed", "database drop dropped")
    key, record = server.must("get", "--prefix", "dropped/", "--database=catalog").splitlines()
    server.must("put", key, json.dumps(json.loads(record) | {"delete_after": 10**13}), "--database=catalog")  # it never expires
    return lines


def fill_awake(server):
    server.must("database", "create", "awake", "--lua", "--sleep=never", "--root-password-file=-", stdin="secret\n")
    tenant = server.select("awake", user=ROOT)
    do(tenant, "quota set prefix k --bytes=1000", "put k 4", "branch fork fix", "put k 5 --branch=fix",
       "put k 6 --lease=%x" % tenant.json("lease", "grant", "4000000000")["ID"])
    return content(server, "awake", "awake/fix")


def records(server):
    """What releases before 0.6.0 lack: the time of the last backup, and a claim on a database that was attached again."""
    return ["last backup %s" % Rest(server).get("/fleet")["last_backup"], *content(server, "attached")]


def fill_records(server, place):
    run = Session(place, [])
    run.server = server
    run.each("database create detached --no-auth", "put k 7 --database=detached")
    run("database attach attached %s --no-auth" % run("database detach detached --json")["url"])
    run.each("database sleep attached", f"backup save file://{place.parent}/backups --database-key-dir=keys")
    assert not run.wrong, run.wrong
    return records(server)


def freeze(release, folder):
    place = folder / "fleet"
    for name in ("store", "keys"):
        (place / name).mkdir(parents=True)
    write_lines(place / "keys/tenant", SEAL_KEY.values())
    with members(place, RETENTION, *OPTIONS) as servers:
        leader = start(servers)
        write_lines(place / "records.txt", fill_records(leader, place))
        write_lines(place / "seen.txt", fill_sleepers(leader) + fill_awake(leader))
        write_lines(place / "settings.txt", settings(leader))
        kill(servers, place)
    pack(release, "fleet", folder)


def check(tap, folder):
    for archive in frozen("fleet.tar.xz"):
        place = unpack(archive, folder)
        with members(place, RETENTION, *OPTIONS) as servers:
            move_in(servers, place)
            leader = start(servers)
            tap.equal(settings(leader), read_lines(place / "settings.txt"), archive.parent.name + ": a killed fleet has its settings")
            do(leader, "database undrop dropped")
            tap.equal(content(leader, "asleep", "sealed", "dropped", "awake", "awake/fix"), read_lines(place / "seen.txt"),
                      "its databases and their branch have each write at its revision")
            if (place / "records.txt").exists():
                tap.equal(records(leader), read_lines(place / "records.txt"), "it knows its last backup, and owns an attached database")
            for server in servers:
                do(server.select("awake", user=ROOT), "put new 1")
            found = {line for server in servers for line in fields(server) if line.startswith("labels t4_database")}
            tap.equal([server.stop() for server in servers], [0, 0, 0], "they take writes, and stop")
        for store in (place / "store/catalog", *place.glob("store/db/awake.*")):
            whole(tap, "--object-store=file://%s" % store, "the store of " + store.stem)
    compare(tap, "fleet.txt", found, "labels of the metrics of databases")
