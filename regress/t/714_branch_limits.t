#!/usr/bin/env python3
"""714_branch_limits.t - a branch stays within its parent's quota and expiry, and a name passes nothing on.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from fleettest import PATIENT, Fleet, FleetCluster

TAP = t4test.Tap()
QUICK = ["--leadership-lease=1s", "--bcrypt-cost=4"]
PART = 200000
QUOTA = 5 * PART + 150000  # five parts, and the engines' overhead


def must(server, line):
    status, text = server.t4(*line.split(), *PATIENT)
    assert status == 0, (line, text)
    return text


def fill(server, name, most=8):
    """Returns how many parts the database takes."""
    def put():
        reply = server.rest(name).put("/keys/" + os.urandom(4).hex(), bytes(PART))
        return "taken" if reply.status < 300 else "space" in str(reply) and "full"

    return next((n for n in range(most) if wait_for("an answer of " + name, put, 60) == "full"), most)


def listed(server, database):
    return {branch["name"]: branch for branch in server.rest(database).get("/branches").get("items", [])}


def all_asleep(*servers):
    wait_for("sleep", lambda: not any(path for server in servers for path in pathlib.Path(server.data_dir, "awake").iterdir()))


def quota(fleet):
    fleet.create("blue", no_auth=True, quota_bytes=QUOTA)
    fill(fleet, "blue", 2)
    for name in "abc":
        must(fleet, f"branch fork {name} --database=blue")
    TAP.equal([fill(fleet, "blue/a", 2), fill(fleet, "blue/b"), fill(fleet, "blue")], [2, 1, 0],
              "a database and its branches share one quota, and inherited keys count once")
    all_asleep(fleet)
    status, text = fleet.t4("branch", "merge", "a", "--into=c", "--database=blue")
    TAP.ok(status != 0 and "space" in text, "a merge into a sleeping branch needs room too", text)
    all_asleep(fleet)
    fleet.stop()
    shutil.rmtree(fleet.data_dir)
    fleet.start()
    TAP.equal(fill(fleet, "blue/c"), 0, "sleepers count, even after the loss of the disk")
    must(fleet, "branch unfork a --database=blue")
    must(fleet, "branch merge b --into=c --database=blue")
    TAP.equal(fill(fleet, "blue"), 1, "an unfork makes room at once, and a merge takes some")
    fleet.restart()
    for name in ("blue", "blue/c"):  # their last writes count once they have opened again
        must(fleet, "get k --database=" + name)
    TAP.equal(fill(fleet, "blue/b"), 0, "a crash makes none")


def whole_restores(fleet):
    fleet.create("gray", no_auth=True, quota_bytes=QUOTA)
    for name in "ab":
        must(fleet, f"branch fork {name} --database=gray")
    fill(fleet, "gray/a", 4)
    restore = "restore --in-place --database=gray/a --to-revision=" + fleet.rest("gray/a").put("/keys/k", b"")["revision"]
    must(fleet, "branch reset a --database=gray")
    wait_for("room", lambda: fill(fleet, "gray/a", 1) and fill(fleet, "gray/b", 3))
    TAP.ok("would exceed" in fleet.t4(*restore.split())[1], "a restore of a whole branch needs room")
    must(fleet, f"database set gray --quota={2 * PART}")
    TAP.ok("used up their quota" in fleet.t4("branch", "fork", "c", "--database=gray")[1], "and so does a fork")
    must(fleet, f"database set gray --quota={2 * QUOTA}")
    must(fleet, restore)


def coming_back(fleet):
    socket = pathlib.Path(listed(fleet, "blue")["b"]["endpoints"][0].removeprefix("unix://"))
    url = fleet.show("blue")["url"]
    for away, back in (("drop blue", "undrop blue"), ("detach blue", f"attach blue {url} --no-auth --quota={QUOTA}")):
        must(fleet, "database " + away)
        wait_for("the socket to go", lambda: not socket.exists())
        must(fleet, "database " + back)
        TAP.ok(wait_for("the socket", socket.exists, 60) and fill(fleet, "blue/b") == 0, back.split()[0] + " brings the branches' endpoints and sizes back")
    all_asleep(fleet)
    lease = fleet.rest("gray/b").post("/leases", {"ttl": 3600})["id"]
    url = fleet.act("gray", "detach")["url"]
    listing = pathlib.Path(fleet.store.path, "fleet/catalog/endpoints")
    wait_for("the fleet to forget the branches", lambda: b"gray/" not in listing.read_bytes())
    fleet.store.control("fail put endpoints 1000000 before")
    must(fleet, f"database attach gray {url} --no-auth")
    fleet.kill()
    fleet.store.control()
    shutil.rmtree(fleet.data_dir)
    fleet.start()
    wait_for("the arrival", lambda: "arrived" not in fleet.rest("catalog").get("/keys/databases/gray").get("value", "arrived"))
    TAP.equal((b"gray/a" in listing.read_bytes(), [path.read_text() for path in pathlib.Path(fleet.data_dir, "awake").iterdir()]),
              (True, ["gray/b"]), "even after a crash, attached branches get their endpoints, and one with a lease wakes")
    fleet.rest("gray/b").delete("/leases/" + lease)


def keeping_main(fleet):
    unfork = "branch unfork main --keep-branches --force"
    must(fleet, "branch fork b --database=catalog")
    for line in (unfork + " --database=blue", unfork + " --database=catalog", "branch promote b --force --database=catalog"):
        TAP.ok("main cannot be removed" in fleet.t4(*line.split())[1], "refused: " + line)
    all_asleep(fleet)
    for line in (unfork, "branch promote b"):
        done = subprocess.run([fleet.binary, *line.split(), "--object-store=" + fleet.show("blue")["url"]], capture_output=True, text=True, check=False)
        TAP.ok("belongs to a fleet" in done.stderr, "refused in a tenant's prefix: " + line, done.stderr)
    must(fleet, "get k --database=blue")


def same_name(fleet):
    def seen(name):
        return str([fleet.rest(name).get(path) for path in ("/events", "/usage")])

    for name in ("blue", "blue/b"):
        fill(fleet, name)
    before = seen("blue")
    first_event = fleet.admin.get("/events")["items"][0]["id"]
    must(fleet, "database drop blue")
    fleet.create("blue", no_auth=True, quota_bytes=QUOTA)
    TAP.ok("blue/b" in before and "blue/b" not in seen("blue"), "a new tenant has none of the accounts of its name", before, seen("blue"))
    must(fleet, "branch fork b --database=blue")
    events = [int(event["id"]) for name in ("blue", "blue/b") for event in fleet.rest(name).get("/events")["items"]]
    TAP.ok(min(events) > int(first_event), "nor the log events, and neither has its branch", events, first_event)
    TAP.equal(fill(fleet, "blue/b"), 5, "it has its whole quota")


def expiry(fleet):
    fleet.create("green", no_auth=True)
    must(fleet, "branch fork ci --expires=1h --database=green")
    said = [must(fleet, f"branch fork {words} --database=green/ci") for words in ("plain", "long --expires=2h", "ci/plain/deep")]
    ends = {branch.get("expires") for branch in listed(fleet, "green").values()}
    TAP.ok(len(ends) == 1 and all("expires with its parent" in text for text in said), "children expire with their parent", ends, said)
    text = fleet.t4("branch", "promote", "ci/plain/deep", "--database=green/ci")[1]
    TAP.ok("only main's root" in text, "a promotion is not a way around that", text)

    def fork_in_time(seconds):
        name = f"job{seconds}"
        forks = ({"name": name, "ttl": seconds}, {"name": name + "/child"}, {"name": name + "/kept", "ttl": 3600})
        return all(fleet.rest("green").post("/branches", fork).status < 300 for fork in forks) and name

    job = next(filter(None, map(fork_in_time, (2, 8, 32))))
    wait_for("the expiry", lambda: listed(fleet, "green")[job]["state"] == "removed" and job + "/child" not in listed(fleet, "green"))
    TAP.equal([fleet.rest(f"green/{name}").put("/keys/k", b"").status < 300 for name in (job, job + "/kept")], [False, True],
              "main's root can give a child longer, but the expired parent is not served")


def older_branches():
    """t4 0.4.0 stored no limit in a branch's registry."""
    with Fleet(*QUICK) as fleet:
        fleet.create("old", no_auth=True, quota_bytes=QUOTA)
        url = fleet.show("old")["url"]
        fleet.stop()
        for words in ("ci --expires=1ms", "ci/keep --expires=1h"):
            subprocess.run([t4test.T4.binary, "branch", "fork", *words.split(), "--object-store=" + url], check=True, capture_output=True)
        for path in pathlib.Path(url.partition("://")[2]).glob("branches+/*/branches+/latest"):
            text, rest = path.read_bytes().replace(b"until-ms 1\n", b"until-ms 0\n").split(b"crc ", 1)
            path.write_bytes(text + b"crc %08x" % t4test.crc32c(text) + rest[8:])
        text = must(fleet.start(), "branch list --database=old")
        TAP.ok("does not expire" in text and text.count("does not count") == 2, "older branches get warnings", text)
        wait_for("the warning", lambda: "keeping an expired branch" in fleet.log(), 60)
        must(fleet, "branch fork new --database=old")
        TAP.equal([fill(fleet, "old" + name, 4) for name in ("/ci", "/ci/keep", "", "/new")], [4, 4, 4, 1], "but only new ones are bound")


def three_servers():
    with FleetCluster("--sleep-after=1s") as cluster:
        a, b, c = cluster.start(3)
        wait_for("a database", lambda: a.create("red", no_auth=True, quota_bytes=QUOTA))
        for name in "xyz":
            must(a, f"branch fork {name} --database=red")
        TAP.equal([fill(a, "red/x", 2), fill(b, "red/y", 2)], [2, 2], "on three servers, branches take what fits")
        all_asleep(a, b, c)
        c.restart(False)
        TAP.equal(fill(c, "red/z"), 1, "sleepers count there")
        a.stop()
        all_asleep(b, c)
        TAP.equal([fill(b, "red" + name) for name in ("", "/x", "/y")], [0] * 3, "whichever server leads")


with Fleet(*QUICK, "--sleep-after=300ms") as FLEET:
    for part in (quota, whole_restores, coming_back, keeping_main, same_name, expiry):
        part(FLEET)
three_servers()
older_branches()
TAP.done()
