"""features.py - a release's database with users, scripts, a restore, marks and branches.

It comes as a sealed bucket, a data directory, a snapshot and an export.  The texts in the archive
have what clients saw.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil

from data import seen, whole
from installed_t4 import Server, frozen, pack, read_lines, t4, unpack, write_lines
from upgrade import SEAL_KEY, SEALED

ROOT = "root:secret"
MODULE = """#!t4 lua name=shop
local counter = require "counter"
function order() return "version %d: " .. counter.add {key = "shop/orders"} end
trigger {name = "upper", before = "put", prefix = "shop/names/", call = function(ev)
  ev.new.value = ev.new.value:upper()
end}
trigger {name = "closed", before = "put", prefix = "shop/", call = function() fail("closed") end}
"""
OPTIONS = ("--name=frozen", "--segment-max-size-mb=1", "--bcrypt-cost=4", "--script-max-timeout=1m")


def serve(*options):
    server = Server(*OPTIONS, *options)
    server.user = ROOT
    return server


def do(server, *lines):
    for line in lines:
        server.must(*line.split())


def fill(server):
    server.user = None
    do(server, "user add root:secret", "user add ann:hers", "user add machine --no-password", "role add shop",
       "role grant-permission shop readwrite shop/ --prefix", "role grant-permission shop call shop.order",
       "user grant-role ann shop", "auth enable")
    server.user = ROOT
    for version in (1, 2, 3):
        with open(server.directory + "/shop.lua", "w") as module:
            module.write(MODULE % version)
        do(server, "script load counter " + module.name)
    do(server, "script rollback shop", "script trigger shop/closed off", "put color red", "put size 1",
       "script call shop.order", "mark good", "put color ruined", "restore --in-place --to-revision=4",
       "put shop/names/1 ann", "branch fork merged", "branch fork trial", "branch fork trial/inner",
       "put size 2", "put shop/session open --lease=%x" % server.json("lease", "grant", "4000000000")["ID"],
       "script call shop.order --idempotency-key=once")


def rows(server, line, *fields):
    printed = [json.loads(text) for text in server.must(*line.split(), "--json").splitlines()]
    for row in printed[0] if isinstance(printed[0], list) else printed:
        if line.startswith("log") and row.get("restored"):  # 0.3.0 left whole restores out of its log
            continue
        if row.get("kind") not in ("checkpoint", "window"):  # each server adds to those
            yield line + ": " + " ".join(json.dumps(row.get(field), sort_keys=True) for field in fields)


def content(server):
    """What a snapshot and an export hold, too."""
    lines = seen(server)
    for line in ("auth status", "user list", "user get ann", "role get shop", "script list", "script log shop",
                 "script show shop 1"):
        answer = server.json(*line.split())
        del answer["header"]
        lines.append(line + ": " + json.dumps(known(answer), sort_keys=True))
    return lines


def known(value):
    """Later releases may add fields, so keep only these."""
    fields = ("enabled", "users", "roles", "perm", "permType", "key", "range_end", "modules", "name", "version",
              "current", "sha256", "source", "triggers", "mode", "functions", "dependencies")
    if isinstance(value, dict):
        return {name: known(inner) for name, inner in value.items() if name in fields}
    return [known(inner) for inner in value] if isinstance(value, list) else value


def past(server):
    return [*rows(server, "log --limit=0", "revision", "time_ms", "via", "name", "user", "keys"),
            *rows(server, "restore list", "kind", "restored", "text", "user"),
            *rows(server, "inspect get color --rev=5", "value"),
            *rows(server, "branch list", "name", "parent", "id", "fork_revision", "created_ms"),
            *rows(server, "branch diff main trial", "key", "type", "before", "after"),
            *rows(server, "branch diff trial trial/inner", "key", "type", "before", "after")]


def freeze(release, folder):
    os.environ.update(SEAL_KEY)
    place = folder / "features"
    place.mkdir()
    sealed = ("--object-store=file://%s/sealed" % place, SEALED)
    with serve() as server:
        fill(server.start())
        do(server, "snapshot save %s/snapshot.db" % place, "export %s/export.ndjson" % place)
        write_lines(place / "content.txt", content(server))
        write_lines(place / "past.txt", past(server))
        server.stop()
        shutil.move(server.data_dir, place / "directory")
    with serve(*sealed) as server:
        fill(server.start())
        for name in ("merged", "trial", "trial/inner"):
            with serve(*sealed, "--branch=" + name) as branch:
                do(branch.start(), "put from/%s 1" % name)
                branch.stop()
        do(server, "branch merge merged --into=main")
        write_lines(place / "sealed.txt", content(server) + past(server))
        server.kill()
    pack(release, "features", folder)


def works(server):
    """Old passwords, permissions, modules and triggers apply to new requests."""
    server.user = "ann:hers"
    done = [server.t4(*line.split())[:2] for line in (
        "put shop/names/2 bob", "get shop/names/2 --print-value-only", "put color blue", "script call shop.order")]
    server.user = ROOT
    return done == [(0, "OK\n"), (0, "BOB\n"), (1, ""), (0, '"version 2: 3"\n')]


def same(tap, server, now, then, what):
    tap.ok(now == then and works(server), what + " shows all that clients saw, and works",
           *("new: " + line for line in now if line not in then),
           *("gone: " + line for line in then if line not in now), server.log_tail(5))


def check_sealed(tap, place, release):
    store = "--object-store=file://%s/sealed" % place
    tap.equal(t4("verify", store)[0], 1, release + ": the sealed bucket needs its key")
    with serve(store, SEALED, "--take-over-now") as server:
        same(tap, server, content(server.start()) + past(server), read_lines(place / "sealed.txt"),
             release + ": the sealed bucket of a killed server")
        tap.equal(server.must("script", "call", "shop.order", "--idempotency-key=once"), '"version 2: 2"\n',
                  "a repeated call gets its stored result")
        with serve(store, SEALED, "--branch=trial/inner") as branch:
            do(branch.start(), "put more 1")
            tap.equal(branch.must("get", "--prefix", "", "--keys-only").split(),
                      ["color", "from/trial/inner", "more", "shop/names/1", "shop/orders", "size"],
                      "a branch of a branch is served")
            branch.stop()
        do(server, "branch merge trial --into=main")
        tap.equal(server.must("get", "--prefix", "from/", "--keys-only").split(), ["from/merged", "from/trial"],
                  "another is merged")
        do(server, "branch unfork merged", "restore --in-place --to-revision=5")
        tap.equal((server.must("get", "color"), server.stop()), ("color\nruined\n", 0), "the old restore is undone")
    whole(tap, store, "the sealed bucket afterwards", SEALED)


def check(tap, folder):
    os.environ.update(SEAL_KEY)
    for archive in frozen("features.tar.xz"):
        place, release = unpack(archive, folder), archive.parent.name
        then = read_lines(place / "content.txt")
        with serve("--moved") as server:
            os.rename(place / "directory", server.data_dir)
            same(tap, server, content(server.start()) + past(server), then + read_lines(place / "past.txt"),
                 release + ": the directory")
        with serve("--from-snapshot=%s/snapshot.db" % place, "--keep-revisions") as server:
            same(tap, server, content(server.start()), then, release + ": the snapshot")
        with serve() as server:
            status, _, error = t4("import", "--keep-revisions", "--data-dir=" + server.data_dir, "export.ndjson", cwd=place)
            assert status == 0, error
            same(tap, server, content(server.start()), then, release + ": the export")
        check_sealed(tap, place, release)
