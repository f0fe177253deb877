#!/usr/bin/env python3
"""987_fleet_errors.t - whom a failed sync stops, and how a server's error reaches commands and programs.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import pathlib
import re
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import t4test
from clustertest import wait_for
from diskfault import Disk, error_of
from fleettest import PATIENT, Fleet

TAP = t4test.Tap()
MANUAL = pathlib.Path(__file__).resolve().parents[2] / "sql-like-docs" / "guide"


def value(fleet, name):
    return fleet.rest(name).get("/keys/a").get("value")


def filled(fleet, name):
    """Returns its directory."""
    database = fleet.create(name, no_auth=True)
    fleet.rest(name).put("/keys/a", name.encode())
    return os.path.join(fleet.data_dir, "db", database["id"])


def printed(fleet, command, *flags):
    """Its output, without the command's name."""
    return fleet.t4(*command.split(), *flags)[1].partition(": ")[2]


def one_form(fleet):
    said = printed(fleet, "log")
    TAP.ok(said.startswith("the request selects no database\n  use "), "a hint has a line of its own", said)
    commands = ("get x", "put x y", "watch x", "lease grant 5", "user list", "script list")
    TAP.equal({printed(fleet, command) for command in commands}, {said}, "all commands print that error alike")
    TAP.ok(printed(fleet, "endpoint health", "--branch=b").endswith("proposal: " + said), "also after etcdctl's words")
    TAP.equal(printed(fleet, "status", "--database=none"), printed(fleet, "get x", "--database=none"), "and over HTTP")
    TAP.equal(fleet.t4("get", "a", "--at=yesterdy", "--database=green")[0], 2, "a mistyped moment is a usage error")


def about_servers(fleet):
    commands = ("endpoint health", "endpoint health --cluster", "member list", "alarm list", "alarm disarm", "defrag", "usage list")
    TAP.equal([command for command in commands if fleet.t4(*command.split(), *PATIENT)[0] != 0], [],
              "commands about a fleet's servers need no database")
    for flag in ("--database", "--branch"):
        status, said = fleet.t4("database", "list", flag + "=green", *PATIENT)
        TAP.ok(status == 0 and flag + " has no effect" in said, "t4 database list warns of %s, and ignores it" % flag, said)
        status, said = fleet.t4("database", "drop", "green", flag + "=green", *PATIENT)
        TAP.ok(status != 0 and "green" in fleet.t4("database", "list", *PATIENT)[1], "but with %s, nothing is dropped" % flag, said)
        TAP.ok(status == (2 if flag == "--branch" else 1) and "cannot take " + flag in said and "no effect" not in said,
               "and only the refusal names it", said)
    status, said = fleet.t4("database", "show", "green", "--database=catalog", "--branch=main", *PATIENT)
    TAP.ok(status == 0, "flags that select the catalog itself are accepted", said)


def limits(fleet):
    fleet.create("slow", no_auth=True, limits={"requests_per_second": 1})
    TAP.equal(fleet.t4("get", "a", "--database=slow", *PATIENT), (0, ""), "a command's check of its server does not use up a rate limit")
    fleet.create("full", no_auth=True, quota_bytes=1)
    TAP.ok("space exceeded\n  t4 usage keys" in printed(fleet, "put a b", "--database=full", *PATIENT), "etcd's errors get hints too")

    manual = (MANUAL / "limits.md").read_text()
    addresses, names = map(int, re.search(r"may have (\d+) addresses, (\d+) certificate names", manual).groups())
    for flag, item, most in (("listen", "unix:s%d.sock", addresses), ("certificate-names", "t4-bound-%d", names)):
        fits, *others = (fleet.t4("database", "set", "slow", "--%s=%s" % (flag, ",".join(item % i for i in range(n))), *PATIENT)
                         for n in (most, most + 1, 40))
        TAP.ok(fits[0] == 0 and all(f"at most {addresses} addresses and {names} certificate names" in said for _, said in others),
               "--%s has the manual's limit, and its refusals name it" % flag, fits, *others)
    TAP.ok(re.search(r"need a bucket\?[^#]*fleet[^#]*directory", (MANUAL / "faq.md").read_text()),
           "the FAQ says that a fleet needs a store, and that a directory like this one will do")


def trailer(fleet):
    def refusal(method, request, *metadata):
        error = error_of(lambda: channel.unary_unary(method)(request, metadata=metadata, timeout=30))
        return error.details(), dict(error.trailing_metadata()).get("t4-cause")

    with grpc.insecure_channel(fleet.address, options=t4test.CHANNEL_OPTIONS) as channel:
        TAP.equal(refusal("/t4.v1.Branch/Merge", b"\xf8\x07\x01", ("t4-database", "green")),
                  ("t4: the request has a field that this server does not know", "unknown-field"), "a trailer names the cause")
        fleet.t4("quota", "set", "prefix", "q", "--bytes=1", "--database=green")
        TAP.equal(refusal("/etcdserverpb.KV/Put", b"\x0a\x01q\x12\x03abc", ("t4-database", "green"))[1], "prefix-full", "also of a write")
        text, cause = refusal("/etcdserverpb.KV/Range", b"")
        TAP.ok(text.startswith("t4: the request selects no database; hint: use ") and cause == "no-database", "the wire has the hint in its text")


def store_error(fleet):
    fleet.store.control("fail get branches 1000000 before")
    said = printed(fleet, "branch list", "--database=green")
    fleet.store.control()
    TAP.ok(said.splitlines()[0].endswith("object store ***"), "a tenant does not learn what the store's plugin said", said)


def failed_syncs(fleet):
    def write_fails(fault):
        disk.says(fault)
        with contextlib.suppress(OSError):
            assert fleet.rest("blue").put("/keys/b", b"lost").status >= 500

    blue = filled(fleet, "blue")
    fleet.stop()
    disk = Disk(fleet, blue + "/")
    value(fleet.start(), "blue")
    write_fails("eio")
    TAP.equal(fleet.wait(), 1, "a failed sync of an awake tenant ends the server")

    disk.good()
    fleet.start()
    wait_for("blue", lambda: value(fleet, "blue"))
    write_fails("once")
    TAP.ok(wait_for("blue", lambda: value(fleet, "blue") == "blue" and os.path.isdir(blue + ".damaged")),
           "the second time, its directory is set aside instead")

    fleet.act("blue", "sleep")
    disk.says("eio")
    said = printed(fleet, "get a", "--database=blue")
    TAP.equal(value(fleet, "green"), "green", "a failed sync during a wake fails only that tenant")
    TAP.ok(said.startswith("cannot serve blue: ") and "check the disk" in said and fleet.directory not in said,
           "which learns the remedy, but no path", said)
    disk.good()
    TAP.equal(wait_for("blue", lambda: value(fleet, "blue")), "blue", "and is served again once the disk works")

    shutil.rmtree(blue + ".damaged")
    pathlib.Path(blue, "ended-server").touch()
    fleet.store.control("fail get leader-lock 1000000 before")  # so that it cannot be set aside yet
    write_fails("once")
    fleet.kill()
    disk.good()
    fleet.store.control()
    fleet.start()
    TAP.ok(wait_for("blue", lambda: value(fleet, "blue")) and os.path.isdir(blue + ".damaged"),
           "a restart does not forget a bad file", fleet.log_tail())


with Fleet() as FLEET:
    filled(FLEET, "green")
    one_form(FLEET)
    about_servers(FLEET)
    limits(FLEET)
    trailer(FLEET)
    store_error(FLEET)
    failed_syncs(FLEET)
TAP.done()
