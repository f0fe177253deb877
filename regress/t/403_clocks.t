#!/usr/bin/env python3
"""403_clocks.t - a wrong clock deletes nothing and is reported; time that really passes still does.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import sys
import time
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from branchtest import Family, ask, begin, end, must, start  # noqa: E402
from clocktest import DAY, HOUR, Clock  # noqa: E402
from fleettest import Fleet, FleetCluster  # noqa: E402
from storetest import S3Store, metric, until  # noqa: E402

DOUBT = "a time may select the wrong revision"


def family_with(clock, store=None):
    family = Family(store)
    family.store.environment = {**family.store.environment, **clock.environment}
    return family


def readiness(server):
    with urllib.request.urlopen(f"http://{server.address}/readyz", timeout=60) as response:
        return response.read().decode().strip()


def stamp(server):
    """The time that a write gets now."""
    server.client.put(b"tick")
    return json.loads(must(ask(server, "log", "--limit=1", "--json")).splitlines()[0])["time_ms"] / 1000


def history():
    def write_for_rounds(n):
        def rounds():
            return sum(bool(re.search(r"list .*checkpoint/", line)) for line in family.store.requests())

        last = rounds() + n
        assert until(lambda: server.client.put(b"k", b"later") and rounds() >= last)

    def has_past():
        return "precious" in family.run("inspect", "get", "k", f"--rev={first}")[1]

    clock = Clock()
    with family_with(clock) as family:
        server = family.start("main", "--checkpoint-interval=100ms")
        first = server.client.put(b"k", b"precious").header.revision
        for _ in range(80):  # enough for an archive
            revision = server.client.put(b"k").header.revision
        must(ask(server, "compact", str(revision)))
        write_for_rounds(2)
        for wrong_by in 2 * DAY, 0:
            server.stop()
            clock.set(wrong_by)
            start(server)
            write_for_rounds(4)
        TAP.ok(has_past(), "a start with a fast clock deletes no history")
        TAP.ok(re.match("degraded: .* behind the time of the newest write", readiness(server))
               and "clocks disagree" in server.log(), "the server reports the writes from the future")
        server.stop()
        TAP.ok(DOUBT in family.run("restore", "--in-place", "--dry-run", "--to-time=now")[1], "so does a restore without it")
        clock.advance(13 * HOUR)
        start(server)
        write_for_rounds(3)
        server.stop()
        TAP.ok(has_past(), "13 hours do not delete it either")
        clock.advance(13 * HOUR)
        start(server)
        TAP.ok(until(lambda: write_for_rounds(1) or not has_past()), "26 do, although no server ran meanwhile")


def set_after_start():
    def restore(to):
        return must(end(begin("restore", "--in-place", f"--to-time=@{int(to * 1000)}", "--endpoints=" + server.address,
                              environment=clock.environment)))

    clock = Clock(-HOUR)
    with t4test.T4(environment=clock.environment) as server:
        start(server).client.put(b"config", b"old")
        early = clock.now()
        clock.set(0)
        TAP.ok(re.match("degraded: the clock is 3600 s ahead .*correct it", readiness(server))
               and metric(server, "t4_clock_disagreement_seconds") > 3500, "a step of the clock is reported")
        clock.advance(11)
        TAP.equal((readiness(server), metric(server, "t4_clock_disagreement_seconds")), ("ok", 0), "until it has lasted")
        server.client.put(b"config", b"good")
        good = clock.now() + 1
        clock.advance(2)
        server.client.put(b"config", b"broken")
        TAP.ok(DOUBT not in restore(good) and server.client.range(b"config").kvs[0].value == b"good",
               "a clock that was set right is followed")
        TAP.ok(DOUBT in restore(early), "a restore to a time before that warns")
        clock.set(400 * DAY)
        stamp(server)
        clock.advance(60)
        TAP.ok(stamp(server) < clock.now() + 1, "a clock that is far ahead for a minute is not followed")
        clock.set(0)
        TAP.equal(readiness(server), "ok", "and leaves no trace")


def receipts():
    def call(key):
        return must(ask(server, "script", "call", "m.count", "--idempotency-key=" + key)).split()

    clock = Clock()
    with t4test.T4(environment=clock.environment).start() as server:
        module = pathlib.Path(server.directory, "m.lua")
        module.write_text('#!t4 lua name=m api=1\nfunction count() return kv.incr("n") end\n')
        must(ask(server, "script", "load", str(module)))
        call("a")
        server.stop()
        clock.set(400 * DAY)
        server.start()
        call("b")
        TAP.ok("1" in call("a"), "a start with a fast clock expires no idempotency key")
        server.restart()
        call("c")
        TAP.ok("1" in call("a"), "nor does the next leader, which has not seen the jump")
        clock.advance(700)
        call("d")
        TAP.ok("5" in call("a"), "it expires once the retention has really passed")


def dropped():
    def has_purged():
        """Two rounds have begun, so one has ended. Each saves the ages."""
        for _ in range(2):
            before = ages.exists() and ages.read_bytes()
            assert until(lambda old=before: clock.advance(10) or "deleted a dropped" in fleet.log()
                         or (ages.exists() and ages.read_bytes() != old))
        return "deleted a dropped" in fleet.log()

    clock = Clock()
    with Fleet(environment=clock.environment) as fleet:
        ages = pathlib.Path(fleet.store.path, "fleet/catalog/probe+/ages-drops")
        fleet.create("blue", no_auth=True)
        for at_drop, later, name in (0, 8 * DAY, "is ahead"), (-8 * DAY, 0, "was behind at the drop"):
            clock.set(at_drop)
            fleet.admin.delete("/databases/blue")
            clock.set(later)
            TAP.ok(not has_purged(), f"a clock that {name} deletes no dropped database")
            must(ask(fleet, "database", "undrop", "blue"))
        fleet.admin.delete("/databases/blue")
        has_purged()
        fleet.stop()
        clock.advance(7 * DAY)
        fleet.start()
        TAP.ok(until(lambda: clock.advance(1) or "deleted a dropped" in fleet.log()), "seven days do, across a restart")


def detached():
    def is_remembered():
        return ask(fleet, "database", "detach", "blue")[0] == 0

    clock = Clock()
    with Fleet(environment=clock.environment) as fleet:
        ages = pathlib.Path(fleet.store.path, "fleet/catalog/probe+/ages-records")
        fleet.create("blue", no_auth=True)
        clock.set(-30 * DAY)
        must(ask(fleet, "database", "detach", "blue"))
        clock.set(0)
        for _ in range(2):  # the second round shows that the first has ended
            before = ages.exists() and ages.read_bytes()
            fleet.stop()
            clock.advance(HOUR)
            fleet.start()
            assert until(lambda old=before: clock.advance(1) or (ages.exists() and ages.read_bytes() != old) or not is_remembered())
        TAP.ok(is_remembered(), "a wrong clock does not make the catalog forget a detach")
        fleet.stop()
        clock.advance(7 * DAY)
        fleet.start()
        TAP.ok(until(lambda: clock.advance(1) or "does not exist" in str(ask(fleet, "database", "detach", "blue"))), "seven days do")


def survives_gc(family, *fault):
    must(family.run("gc", fault=fault))
    return "trial" in family.branches()


def branches():
    clock = Clock()
    with family_with(clock) as family:
        family.start("main").stop()
        clock.set(-DAY)
        must(family.run("branch", "fork", "trial", "--expires=1h"))
        clock.set(DAY)
        TAP.ok("only this machine's clock" in must(family.run("gc")) and "trial" in family.branches(),
               "wrong clocks expire no branch, and t4 gc says why it stays")
        ages = pathlib.Path(family.store.path, "probe+/ages-branches")
        text, _, rest = re.sub(rb"boot \w+", b"boot " + b"1" * 16, ages.read_bytes()).partition(b"crc ")
        ages.write_bytes(text + b"crc %08x" % t4test.crc32c(text) + rest[8:])
        clock.advance(DAY)
        TAP.ok(survives_gc(family), "another machine's boot clock proves nothing, nor does a directory's time")
        ages.write_bytes(re.sub(rb"boot-ms \d", b"boot-ms 0", ages.read_bytes()))
        TAP.ok(survives_gc(family), "nor does a damaged object")
        clock.advance(HOUR)
        TAP.ok(not survives_gc(family), "an hour later it expires")


def store_clock():
    def reboot(wrong_by, counted_by_store):
        family.store.server.modified = time.time() - counted_by_store
        clock.advance(-HOUR)
        clock.set(wrong_by - clock.passed)

    clock = Clock(600)  # S3 refuses requests from 15 minutes on
    with family_with(clock, S3Store(mock=True)) as family:
        server = family.start("main")
        TAP.ok(stamp(server) < clock.now() + 1 and "ahead of the object store's" in readiness(server),
               "the store's clock exposes a fast clock at the start")
        server.stop()
        clock.set(-400)
        must(family.run("branch", "fork", "trial", "--expires=5m"))
        reboot(0, 0)
        TAP.ok(survives_gc(family), "after a reboot, the wall clock alone expires nothing")
        reboot(0, 400)
        TAP.ok(survives_gc(family), "nor does the store's")
        reboot(400, 400)
        TAP.ok(not survives_gc(family), "both together do")


def reset():
    clock = Clock()
    with family_with(clock, S3Store(mock=True)) as family:
        family.start("main", "--wal-sync-upload=false").kill()
        clock.set(600)
        server = family.start("main")
        TAP.ok("revisions continue above" in server.log() and stamp(server) < clock.now() + 1,
               "a takeover with a fast clock moves no write into the future")


def creation():
    clock = Clock()
    with Fleet(environment=clock.environment) as fleet:
        fleet.create("blue", no_auth=True)
        fleet.rest("blue").put("/keys/k", {"value": "v"})
        at = f"@{int(clock.now() * 1000) + 1}"
        clock.set(400 * DAY)
        fleet.create("empty", no_auth=True)
        TAP.ok(DOUBT in fleet.create("copy", no_auth=True, template="blue", template_at=at)["warning"],
               "a copy of a template at a time warns")
        replies = fleet.rest("blue").get("/keys/k", at=at), fleet.rest("blue").post("/branches", {"name": "b", "at": at})
        TAP.ok(all(DOUBT in r.headers.get("T4-Clock-Warning", "") for r in replies), "so do a read and a fork", *replies)
        clock.set(0)
        TAP.equal([fleet.rest(name).get("/status")["alarms"] for name in ("empty", "copy")], [[], []],
                  "databases that were created during a jump do not begin in the future")


def hold():
    clock = Clock()
    with family_with(clock) as family:
        family.start("main").stop()
        family.store.control("hold put branches/0")
        fork = family.begin("branch", "fork", "slow")
        assert until(lambda: "put branches/latest OK" in family.store.requests())
        fork.kill()
        end(fork)
        clock.set(DAY)
        TAP.ok("nothing deleted" in must(family.run("gc")), "a fast clock ends no hold")
        clock.advance(HOUR)
        TAP.ok("nothing deleted" not in must(family.run("gc")), "an hour does")


def cluster():
    def members(server):
        return server.rest("blue").get("/members").get("items", [])

    def leader(server):
        return next((m["name"] for m in members(server) if m["role"] == "leader"), None)

    def lead_returns(server, other):
        server.stop()
        assert until(lambda: leader(other) == other.name)
        server.start()
        return until(lambda: leader(other) == server.name, 40)

    clock = Clock(DAY)
    with FleetCluster("--sleep-after=1h") as fleet:
        for _ in range(2):
            fleet.add().environment = clock.environment
            fleet.servers[-1].start(wait=False)
        first = fleet.settle()[0]
        first.create("blue", no_auth=True)
        assert until(lambda: all(s.rest("blue").put("/keys/k", {"value": "v"}).status < 300 for s in fleet.servers))
        name = leader(first)  # usually the preferred one
        a, b = sorted(fleet.servers, key=lambda s: s.name != name)
        clock.set(0)
        TAP.ok(lead_returns(a, b) or lead_returns(b, a), "the lead returns although all members report a clock")
        assert until(lambda: [m["state"] for m in members(a)] == ["degraded"] * 2)
        for server in a, b:
            server.store.control("fail put wal/ 1000000 denied")
        TAP.ok(until(lambda: a.rest("blue").put("/keys/k", {"value": "v"})
                     and any("object store: " in m.get("reason", "") for m in members(a)), 60),
               "and that report hides no failure of the store")


for part in history, set_after_start, receipts, dropped, detached, branches, store_clock, reset, creation, hold, cluster:
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
