#!/usr/bin/env python3
"""417_standby.t - a standby copies its primary's store, and serves it. Arguments select cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import sys
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from buckettest import LOCK, MANIFEST, REGISTRY, side_by_side
from clustertest import wait_for
from etcdclient import Client
from reseedtest import await_loading, wipe
from resttest import Rest
from standbytest import faults, standby_of
from storetest import metric

OFTEN, RARELY = "--checkpoint-interval=100ms", "--checkpoint-interval=1h"


def ask(site, *words):
    return site.t4(*words, "--endpoints=" + site.servers[0].address, "--command-timeout=60s", "--dial-timeout=60s")


def serving(site):
    """a standby serves reads, watches, logins, history and snapshots, and names the primary for the rest"""
    site.launch(OFTEN, "--bcrypt-cost=4")
    site.checkpoint()
    first, key = site.revision, next(iter(site.written[None]))
    site.fork("early")
    with standby_of(site) as standby:
        server = standby.servers[0]
        watch = Client(server.address).watch_stream()
        watch.create(key=b"k", range_end=b"l", start_revision=site.revision + 1)
        site.put()
        assert watch.events(1)[0][1].kv.mod_revision == site.revision
        site.fork("late")
        standby.await_writes()
        for database in ([], ["--branch=late"]):
            assert ask(standby, "get", key, "--at=%d" % first, *database) == 0 and key in standby.said
            assert ask(standby, "log", *database) == 0 and "k" in standby.said
            assert ask(standby, "snapshot", "save", "--consistency=s", standby.top + "/snapshot%d" % len(database), *database) == 0
        assert ask(standby, "branch", "list") == 0 and "early" in standby.said
        for words in ("put a b", "get a", "lease grant 9", "lease keep-alive --once 1", "compaction 2", "branch fork x",
                      "branch unfork early", "restore --in-place --to-revision=2", "role add r", "member remove 1"):
            assert ask(standby, *words.split()) != 0 and site.url in standby.said, words
        reply = Rest(server, database="late").put("/keys/a", b"")
        assert reply.status == 503 and str(site.servers[0].port) in str(reply), reply
        status = Rest(server).get("/status")
        assert status["standby"]["primary"] == site.url and not status["alarms"], status
        assert "would cost the writes of the last" in standby.status()["at_stake"] and metric(server, "t4_standby") == 1
        assert standby.verifies()
        for words in ("user add root:secret", "user grant-role root root", "auth enable"):
            assert ask(site, *words.split()) == 0
        wait_for("authentication", lambda: standby.keys(server) is None)
        assert ask(standby, "get", key, "--consistency=s", "--user=root:secret") == 0 and key in standby.said
        assert server.stop() == 0


def slow_files(site):
    """the log, its archives and a new term do not wait for a checkpoint's files; a restore is followed"""
    site.launch(OFTEN)
    site.checkpoint()
    before, revision = dict(site.written[None]), site.revision
    with standby_of(site, faults(site), "--object-store-timeout=5m", wrapper="fault+") as standby:
        faults(site, "hold get sst/")
        site.checkpoint()
        site.stop()
        site.start()
        site.put(70)
        standby.await_writes()
        wait_for("an archive", lambda: standby.manifest("floor-slot"))
        assert standby.manifest("revision") == revision and standby.verifies()
        assert ask(site, "restore", "--in-place", "--to-revision=%d" % revision) == 0
        site.written[None] = before
        site.checkpoint()
        assert standby.verifies()
        faults(site)
        standby.await_writes()
        standby.await_manifest()
        assert standby.verifies()


def one_copier(site):
    """one server copies; another takes over, and an empty disk starts while the primary is out of reach"""
    site.launch(RARELY)
    site.put()
    with standby_of(site, faults(site), "--standby-max-lag=1s", servers=2, wrapper="fault+") as standby:
        copier = standby.servers[int(wait_for("a copier", lambda: standby.status()["copier"])[1])]
        copier.kill()
        site.put()
        standby.await_writes()
        faults(site, "denied")
        for server in standby.servers:
            server.kill()
        standby.lose_disks()
        standby.start()
        standby.await_writes()
        for server in standby.servers:
            wait_for("the lag", lambda s=server: metric(s, "t4_standby_lag_seconds") > 1 and metric(s, "t4_standby_failing"))
            with urllib.request.urlopen("http://%s/readyz" % server.metrics_address) as page:
                assert b"degraded: the standby is" in page.read()
        assert Rest(copier).get("/status")["alarms"][0]["name"] == "STANDBY"


def long_pause(site):
    """a standby continues after the primary has deleted the log that it needs, and deletes what it no longer needs"""
    site.launch(OFTEN, "--history-retention=0")
    site.checkpoint()
    with standby_of(site) as standby:
        standby.await_manifest()
        old = set(standby.objects.list("checkpoint/"))
        standby.kill()
        site.put(70)
        wait_for("lost history", lambda: site.checkpoint() or site.manifest("archive-slot") > 10)
        standby.start()
        standby.await_writes()
        assert standby.verifies() and old <= set(standby.objects.list())
        standby.stop()
        standby.start("--standby-keep-deleted=1s")
        wait_for("a deletion", lambda: not old & set(standby.objects.list()))
        site.put()
        standby.await_writes()
        assert standby.verifies()


def unfork(site):
    """a removed branch stays for a while, under another name if a new one has its own"""
    site.launch(RARELY)
    site.put()
    site.fork("fix")
    with standby_of(site) as standby:
        folder, written = standby.objects.list("branches/0")[0].split("/")[1], site.written["fix"]
        assert ask(site, "branch", "unfork", "fix") == 0
        site.fork("fix")
        name = "fix-removed-" + folder[-8:]
        wait_for("the new name", lambda: name.encode() in standby.objects.get(REGISTRY))
        site.written[name] = written
        standby.await_writes()
        del site.written[name]
        standby.stop()
        standby.start("--standby-keep-deleted=1s")
        wait_for("its deletion", lambda: not standby.objects.list("branches/" + folder))
        assert standby.objects.get(REGISTRY) == site.objects.get(REGISTRY) and standby.verifies()


def damage(site):
    """damage is not copied, and an emptied, older or replaced source changes nothing"""
    def data():
        return {key: body for key, body in standby.copy().items() if not key.startswith("probe/")}

    site.launch(RARELY)
    site.put()
    older = site.objects.get(MANIFEST)
    with standby_of(site, "--standby-keep-deleted=0") as standby:
        site.stop()
        standby.stop()
        standby.objects.delete(LOCK)  # the copier makes these anew
        standby.objects.delete(MANIFEST)
        site.start()
        site.put(3)
        site.stop()
        slots = site.objects.list("wal/")
        site.flip(slots[-2])
        standby.start()
        standby.await_problem(slots[-2])
        assert standby.objects.list("wal/") == slots[:-2] and standby.verifies()
        site.flip(slots[-2])
        standby.await_writes()
        wait_for("the end of the problem", lambda: "standby_reason" not in standby.status())
        whole = data()
        site.objects.put(MANIFEST, older)
        standby.await_problem("does not continue")
        for key in site.objects.list():
            site.objects.delete(key)
        standby.await_problem("is missing")
        site.lose_disks()
        site.start()
        standby.await_problem("does not continue")
        assert data() == whole


def repair(site):
    """each site's store repairs the other's: history, history that was given up, and an emptied prefix"""
    def has_history():
        return site.t4("inspect", "get", key, "--at=%d" % first, "--object-store=" + site.url) == 0 and site.manifest("archive-slot") == 0

    site.launch(OFTEN)
    site.put()
    first, key = site.revision, next(iter(site.written[None]))
    site.put(66)
    site.fork("fix")
    wait_for("an archive", lambda: site.manifest("floor-slot"))
    assert ask(site, "compaction", str(site.revision)) == 0
    site.checkpoint()
    site.stop()
    with standby_of(site) as standby:
        copy = "--from-copy=fault+" + standby.url, "--standby-plugin-option=fault.latency=0"
        for victim, flags in ((site, copy), (standby, ["--from-copy=" + site.url])):
            victim.flip(victim.objects.list("sst/")[0])
            for prefix in ("log/", "run/", "checkpoint/", "wal/"):
                victim.objects.delete(victim.objects.list(prefix)[0])
            assert victim.repair(*flags) == 0 and victim.said.count("taken from the copy") >= 4 and victim.verifies()
        assert has_history()
        for lost in site.objects.list("log/") + [slot for slot in site.objects.list("wal/") if 0 < int(slot[4:]) < 60]:
            site.objects.delete(lost)
        site.repair()
        assert not has_history()
        standby.await_manifest()
        assert site.repair("--force", *copy) == 0 and has_history()
        standby.await_manifest()
        for lost in site.objects.list():
            site.objects.delete(lost)
        assert site.repair(*copy) == 0 and has_history() and site.verifies()
        site.start()
        site.put()
        standby.await_writes()
        assert standby.verifies()


def other_history(site):
    """a longer copy repairs nothing once the primary has given up its last writes"""
    site.launch(RARELY)
    site.put()
    site.stop()
    shutil.copytree(site.top + "/bucket", site.top + "/old")
    site.start()
    site.put(8)
    site.stop()
    with standby_of(site) as standby:
        standby.stop()
        shutil.rmtree(site.top + "/bucket")
        os.rename(site.top + "/old", site.top + "/bucket")
        site.lose_disks()
        site.start()
        site.ask("PUT", "/keys/other", b"")
        site.stop()
        slots = site.objects.list("wal/")
        assert site.repair("--from-copy=" + standby.url) == 1 and "another history" in site.said
        assert site.objects.list("wal/") == slots


def repair_fleet(site):
    """the copy refills a fleet's emptied prefix, with branches and dropped databases"""
    site.launch("--fleet", RARELY)
    site.put()
    site.fork("fix")
    assert ask(site, "database", "create", "old", "--no-auth") == 0 and ask(site, "database", "drop", "old") == 0
    site.stop()
    with standby_of(site, "--fleet") as standby:
        wait_for("the first copy", lambda: standby.t4("standby", "status", "--json", "--object-store=" + standby.url) == 0
                 and json.loads(standby.said)["complete"])
        standby.stop()
        shutil.rmtree(site.top + "/bucket")
        assert site.repair("--from-copy=" + standby.url) == 0 and site.verifies()
        site.start()
        site.put()
        assert ask(site, "database", "undrop", "old") == 0
        site.written["old"] = {}
        site.check_writes()
        standby.start()
        standby.await_writes()


def switch_to(standby):
    assert standby.t4("standby", "switchover", "--object-store=" + standby.url, "--timeout=60s") == 0


def reseeded(site):
    """it follows a re-seed with and without saved branches, keeps the lost ones until they are unforked, and takes over"""
    site.launch(OFTEN)
    site.checkpoint()
    with standby_of(site) as standby:
        missing = []
        for lost, saved in ("first", None), ("second", "fix"):
            assert ask(site, "branch", "fork", lost) == 0
            kept = dict(site.written[None])
            if saved:
                site.fork(saved)
            standby.await_writes()
            await_loading(site.servers)
            wait_for("the copy", lambda lost=lost: lost.encode() in standby.copy().get(REGISTRY, b""))
            standby.stop()
            wipe(site.top + "/bucket")
            assert ask(site, "store", "reseed", "--accept-loss") == 0 and "cannot save " + lost in site.said
            site.put()
            if saved:
                site.written[saved]["k"] = "later"
                site.ask("PUT", "/keys/k", b"later", database=saved)
            standby.start()
            standby.await_writes()
            found = wait_for("its new name", lambda lost=lost: re.search(lost + r"-missing-\w+", standby.objects.get(REGISTRY).decode()))
            missing.append(found[0])
            wait_for("the lost branch", lambda kept=kept: standby.keys(standby.servers[0], missing[-1]) == kept)
        assert ask(standby, "branch", "list") == 0 and standby.said.count("may be its only copy") == 2
        assert standby.t4("standby", "switchover", "--object-store=" + standby.url) != 0 and "only copy" in standby.said
        assert standby.t4("branch", "unfork", missing[0], "--object-store=" + standby.url) != 0
        assert ask(site, "branch", "unfork", missing[0]) == 0, site.said
        standby.stop()
        standby.start("--standby-keep-deleted=1s")
        wait_for("its deletion", lambda: not standby.objects.list("branches/%016x-%s" % (0, missing[0][-16:])))
        assert standby.t4("restore", "--from=" + standby.url, "--branch=" + missing[1], f"--into=file://{site.top}/saved") == 0
        assert standby.verifies() and ask(site, "branch", "unfork", missing[1]) == 0
        switch_to(standby)
        standby.check_bucket()


def two_promotions(site):
    """two promoted standbys of one primary do not use the same revisions"""
    site.launch(RARELY)
    site.put()
    with standby_of(site) as standby:
        standby.stop()
        site.stop()
        shutil.copytree(standby.top + "/bucket", standby.top + "/twin")
        revisions = []
        for folder in standby.top + "/bucket", standby.top + "/twin":
            assert standby.t4("standby", "promote", "--force", "--no-fence", "--object-store=file://" + folder) == 0
            revisions.append(int(re.search(r"continue at (\d+)", standby.said)[1]))
        assert abs(revisions[1] - revisions[0]) >= 1000, revisions


def reseeded_fleet(site):
    """backups and standbys of a re-seeded fleet leave out a dropped database, as after a later drop --force"""
    def save():
        return site.t4("backup", "save", f"file://{site.top}/backup", "--object-store=" + site.url) == 0

    site.launch("--fleet", RARELY)
    site.put()
    assert ask(site, "database", "create", "old", "--no-auth") == 0 and ask(site, "database", "drop", "old") == 0
    wipe(site.top + "/bucket")
    assert ask(site, "store", "reseed") == 0 and "not covered: old" in site.said
    wait_for("the record", lambda: "no data of a dropped database" in site.servers[0].log())
    site.database = None
    url = site.ask("POST", "/databases", {"name": "later", "no_auth": True})["url"]
    assert ask(site, "database", "drop", "later") == 0 and save()
    wipe(url.removeprefix("file://"))
    assert not save() and ask(site, "database", "drop", "later", "--force") == 0 and save()
    with standby_of(site, "--fleet") as standby:
        switch_to(standby)
        standby.check_writes()


def scrub(site):
    """the copier finds damage in its own bucket, also in a sleeping branch"""
    site.launch(OFTEN)
    site.checkpoint()
    site.fork("fix")
    wait_for("the branch's own checkpoint", lambda: "INFO checkpoint database=fix" in site.servers[0].log())
    site.stop()
    del site.written["fix"]
    with standby_of(site, "--scrub-interval=1s") as standby:
        server = standby.servers[0]
        wait_for("the copy", lambda: b"fix" in standby.objects.get(REGISTRY) and "endpoints" in standby.objects.list())
        wait_for("the note for scrub_overdue", lambda: "probe/duty" in standby.objects.list())
        assert "has lost" not in server.log()
        standby.flip(standby.objects.list("wal/")[-1])
        standby.flip(next(key for key in standby.objects.list("branches/0") if "/sst/" in key))
        wait_for("both findings", lambda: "has lost data that" in server.log() and "of a sleeping database" in server.log())
        assert standby.repair() == 1 and "--from-copy" in standby.said
        assert standby.repair("--from-copy=" + site.url) == 0
        wait_for("the end of the loss", lambda: "complete again" in server.log())


CASES = (one_copier, reseeded, reseeded_fleet, scrub, repair, other_history, repair_fleet, serving, slow_files, long_pause, unfork, damage,
         two_promotions)
CASES = [case for case in CASES if case.__name__ in sys.argv or not sys.argv[1:]]
TAP = t4test.Tap()
for case, problem in zip(CASES, side_by_side([(case, False) for case in CASES], 3), strict=True):
    TAP.ok(not problem, case.__doc__, problem)
TAP.done()
