#!/usr/bin/env python3
"""404_retention.t - history that is older than --history-retention goes, also if nobody writes.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import pathlib
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from backuptest import t4
from branchtest import Family, ask, must, start
from clocktest import DAY, HOUR, Clock
from fleetsites import FleetSite, await_value, put
from storetest import metric, until

TAP = t4test.Tap()
BRIEF = ["--history-retention=1s", "--checkpoint-interval=200ms"]
REFUSAL = "history that is kept begins"
# Every byte of a random value is a literal for the compression, so a scan finds it.
SECRET, KEPT = os.urandom(3000), os.urandom(3000)


def holders(folder, value=SECRET):
    """The objects that contain the value. A round may delete them meanwhile."""
    found = []
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                if value[1500:1516] in pathlib.Path(parent, name).read_bytes():
                    found.append(name)
    return found


def is_clean(folder):
    return not holders(folder) and holders(folder, KEPT) and not holders(folder)


def leave_secret(server, folder):
    """It is in the base, and then deleted and compacted. Returns its revision."""
    server.client.put(b"kept", KEPT)
    revision = server.client.put(b"password", SECRET).header.revision
    assert until(lambda: metric(server, "t4_checkpoint_revision") == revision) and holders(folder)
    server.client.compact(server.client.delete(b"password").header.revision)
    return revision


def overdue(server):
    found = json.loads(ask(server, "doctor", "--json")[1])["findings"]
    return {f["subject"] for f in found if f["check"] == "history_overdue"}


def idle():
    with Family() as family:
        server = family.start("main", *BRIEF)
        revision = leave_secret(server, family.store.path)
        TAP.ok(until(lambda: is_clean(family.store.path)), "a deleted value leaves the bucket without another write")
        said = [ask(server, *words) for words in (["get", "password", f"--at={revision}"], ["restore", "--in-place", "--dry-run", f"--to-revision={revision}"],
                                                  ["branch", "fork", "old", f"--at={revision}"])]
        TAP.ok(all(code == 1 and REFUSAL in text for code, text in said), "its moment is refused", said)
        TAP.ok("kept" in must(ask(server, "get", "kept", "--keys-only", f"--at={revision + 1}")), "the state at the window's beginning is not")
        TAP.equal(overdue(server), set(), "doctor has nothing to say")
        must(ask(server, "branch", "fork", "side"))
        for _ in range(2):
            revision = server.client.put(b"k").header.revision
            assert until(lambda revision=revision: metric(server, "t4_checkpoint_revision") == revision)
        TAP.ok(until(lambda: overdue(server) == {"branches"}), "it names a branch that keeps older history")
        assert until(lambda: not family.objects("log/") and metric(server, "t4_checkpoints_kept") == 1)
        server.stop()
        must(family.run("verify", "--deep"))
        TAP.ok(str(revision) in must(family.run("status")) and start(family.server("main")).client.range(b"kept").kvs[0].value == KEPT,
               "a store without any log has a status, and fills an empty disk")


def no_retention():
    clock = Clock()
    with Family() as family:
        family.store.environment = {**family.store.environment, **clock.environment}
        server = family.start("main", "--history-retention=0", "--checkpoint-interval=200ms")
        leave_secret(server, family.store.path)

        def has_gone():
            server.stop()
            clock.advance(HOUR)
            start(server)
            return until(lambda: is_clean(family.store.path), 3)

        TAP.ok(until(has_gone) and metric(server, "t4_checkpoints_kept") == 2, "it also goes with a retention of 0, which keeps two checkpoints")


def built_in():
    clock = Clock()
    with t4test.T4(["--checkpoint-interval=200ms", "--upload-max-age=10ms"], clock.environment) as server:
        store = os.path.join(server.data_dir, "store")
        leave_secret(start(server), store)
        server.stop()
        server.options.append(BRIEF[0])
        clock.advance(DAY)
        start(server)
        TAP.ok(until(lambda: is_clean(store)), "the built-in store gives it up after a restart without writes")


def by_hand():
    with Family() as family:
        server = family.start("main", BRIEF[1])
        revision = server.client.put(b"password", SECRET).header.revision
        last = server.client.put(b"password", KEPT).header.revision
        server.client.compact(last)
        last = server.client.put(b"k").header.revision
        assert until(lambda: metric(server, "t4_checkpoint_revision") == last)
        server.stop()
        files = family.store.path + "/sst+"
        os.rename(files, family.store.folder + "/aside")
        TAP.ok(until(lambda: "incomplete" in family.run("gc", "--retire", BRIEF[0])[1]), "the last history stays while the checkpoint is incomplete")
        os.rename(family.store.folder + "/aside", files)
        TAP.ok(until(lambda: must(family.run("gc", "--retire", BRIEF[0])) and
                     REFUSAL in family.run("restore", "--in-place", "--dry-run", f"--to-revision={revision}")[1]), "t4 gc --retire gives up the rest")
        start(server).client.put(b"k")


def sleepers():
    options = ("--standby-interval=100ms", BRIEF[0])
    with FleetSite(*options) as east, FleetSite(*options, "--standby-keep-deleted=1s") as west:
        east.launch(1)
        west.launch(1, east)
        server = east.servers[0]
        server.create("blue", no_auth=True)
        blue = server.rest("blue")
        assert blue.put("/keys/kept", KEPT).status < 300 and blue.put("/keys/password", SECRET).status < 300
        assert blue.delete("/keys/password").status < 300
        must(server.t4("compact", str(put(server, "blue", "last")), "--database=blue"))
        await_value(west.servers[0], "blue", "last")
        server.options += ["--sleep-after=1s", BRIEF[1]]
        server.act("blue", "sleep")  # without a checkpoint
        server.stop()
        folder = next(pathlib.Path(east.store.path).glob("db/blue.*"))
        plan = folder / "probe+/expiry"
        plan.unlink(missing_ok=True)  # a visit before the stop has planned with the old --checkpoint-interval
        server.start()
        TAP.ok(until(lambda: is_clean(folder) and plan.exists() and b"due-ms 0\n" in plan.read_bytes()),
               "a sleeper gives it up, and then has nothing due")
        TAP.equal((server.show("blue")["run_state"], server.log().count("sleeping")), ("asleep", 1), "it has woken once, for a checkpoint")
        TAP.ok(until(lambda: west.servers[0].rest("blue").get("/keys/a", serializable="true") and is_clean(west.store.path)), "so does its standby")
        for site in east, west:
            t4("verify", "--deep", "--object-store=file://%s" % next(pathlib.Path(site.store.path).glob("db/blue.*")))
        await_value(server, "blue", "last")


for part in idle, no_retention, built_in, by_hand, sleepers:
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
