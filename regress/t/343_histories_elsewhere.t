#!/usr/bin/env python3
"""343_histories_elsewhere.t - peers, backups, switchovers and re-seeds compare histories too.

342_histories.t has the starts of single servers. Arguments choose cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import retry, wait_for
from fleetsites import FleetSite, await_value
from fleetsites import put as put_into
from fleettest import PATIENT, Fleet
from forktest import FORMATS, GIVEN_UP, MANIFEST, fork_sites, keys, refusal, rejoin, session, single
from outagetest import MAJORITY, SHORT_LOG, SWITCHED, agree, empty_disk, outgrow_logs, put, voters
from reseedtest import directories, reseed, t4, wipe
from sitetest import Site, pair
from sitetest import t4 as any_t4
from storetest import metric

TAP = t4test.Tap()
QUICK = ("--checkpoint-interval=100ms", "--upload-max-age=10ms", "--member-wait=1s")


def files(server, pattern):
    return list(pathlib.Path(server.data_dir).glob(pattern))


def saved_writes(server):
    return "".join([t4("wal", "export", "--file=%s" % path) for path in files(server, "divergent-*")] +
                   [t4("wal", "export", "--data-dir=%s" % path) for path in files(server, "damaged-*")])


def reseed_from(site, *servers):
    wipe(site.path)
    return reseed(*directories(servers), "--to=" + site.url)


def forked_voter():
    for name, options in FORMATS.items():
        with Site(3, *SHORT_LOG, *options) as site:
            a, b, c = voters(site)
            agree(a, c)
            c.kill()
            outgrow_logs(site)
            put(b, b"paid")
            agree(a, b)
            last = retry(a.client.status).raftIndex
            t4test.kill_together([a, b])
            reseed_from(site, c)
            empty_disk(a)
            for server in c, a:
                server.start()
            wait_for("a longer log", lambda: put(c, b"other") and retry(c.client.status).raftIndex > last)
            b.store.control("outage")
            b.start(wait=False)
            wait_for("a copy", lambda: SWITCHED in b.log())
            TAP.ok(agree(c, b) and "paid" not in keys(b), name + ": a voter that a re-seed left out copies a peer")
            TAP.ok("paid" in saved_writes(b) and "went on without this server" in b.log(), "... but saves its log, and says so")
            TAP.ok(files(b, "engine/set-aside-*"), "... and keeps its engine, because that log begins after the fork")


def voter_of_other_reseed():
    """Both have the same generation, so nothing sends it to the store."""
    with Site(3, *MAJORITY, "--member-wait=1s") as site:
        a, b, c = voters(site)
        agree(a, b, c)
        t4test.kill_together([a, b, c])
        reseed_from(site, a)
        for server in a, b:
            server.start()
        put(a, b"first")
        agree(a, b)
        t4test.kill_together([a, b])
        reseed_from(site, c)
        empty_disk(a)
        for server in c, a:
            server.start()
        put(c, b"second")
        b.store.control("outage")
        b.start(wait=False)
        wait_for("its verdict", lambda: "DIVERGED" in b.log() or SWITCHED in b.log() or b.is_ready())
        TAP.ok("has another history" in b.log(), "a voter from another re-seed of the same copy raises DIVERGED", b.log_tail())
        put(c, b"later")
        b.kill()
        log = t4("wal", "export", *directories([b]))
        TAP.ok("first" in log and "second" not in log and "first" not in keys(c), "... and neither side takes the other's writes", log)


def backup_after_reseed():
    def write(fleet, key):
        t4("put", key, "1", "--database=blue", "--endpoints=" + fleet.address, *PATIENT)

    def save(fleet):
        return t4("backup", "save", url, "--endpoints=" + fleet.address, *PATIENT)

    def restored(number):
        fleet = Fleet()
        t4("backup", "restore", url, "--number=%d" % number, "--object-store=" + fleet.store.plain_url)
        with fleet:
            return t4("get", "", "--prefix", "--keys-only", "--database=blue", "--endpoints=" + fleet.address, *PATIENT).split()

    with Fleet() as old:
        url = "file://%s/backup" % old.store.path
        old.create("blue", no_auth=True)
        write(old, "early")
        old.stop()
        with Fleet(url=old.store.plain_url) as new:
            write(new, "paid")
            save(new)
            new.stop()
        wipe(old.store.plain_url.removeprefix("file://"))
        reseed(*directories([old]), "--to=" + old.store.plain_url)
        write(old.start(), "other")
        said = save(old)
        TAP.ok("writes that only earlier backups have" in said, "a backup warns after a re-seed from an older disk", said)
        TAP.ok("earlier backups" not in save(old), "... but only once")
        TAP.equal([restored(1), restored(2)], [["early", "paid"], ["early", "other"]], "... and each backup restores its own history")


def switchover_to_stuck_standby():
    """A server with a forked disk exits. One that cannot read the log keeps running, for the copier's sake."""
    with Site(1) as east, Site(1) as west:
        pair(east, west)
        store = west.first.store
        store.control("fail get wal/ 1000000 denied", "latency 80")  # so that it is also asked during a retry
        wait_for("its trouble", lambda: "object store" in west.first.page("/readyz")[1])
        with west.killed("switchover", "--timeout=10m") as switchover:
            wait_for("the question", lambda: "role=asked" in west.first.log())
            looks = store.requests().count("get site OK")
            wait_for("further looks", lambda: store.requests().count("get site OK") > looks + 12)
            TAP.equal(west.line("site", "role"), "asked", "a standby that cannot follow its store does not answer a switchover")
            store.control()
            TAP.ok(switchover.wait(120) == 0 and west.put(b"last"), "... until it can")


def switchover_to_forked_branch():
    with Site(1) as east, Site(1) as west, Site(1) as again:
        pair(east, west, is_named=False)
        east.ask("branch", "fork", "fix")
        east.ask("put", "copied", "1", "--branch=fix")
        wait_for("its copy", lambda: west.ask("get", "copied", "--consistency=s", "--branch=fix"))
        west.first.stop()
        east.ask("put", "lost", "1", "--branch=fix")
        old = east.first
        old.stop()
        assert west.command("promote", "--force").returncode == 0
        west.first.start()
        rejoin(east, old, again, west)
        old.start(wait=False)
        with again.killed("switchover", "--timeout=10m") as switchover:
            TAP.ok(switchover.wait(120) == 0, "a standby takes over although its copy of a branch had forked", old.log_tail())
        words = "get", "--prefix", "", "--branch=fix", "--endpoints=" + old.address
        wait_for("the branch", lambda: any_t4(*words).returncode == 0)
        found = t4(*words)
        TAP.ok("copied" in found and "lost" not in found, "... with the branch as the promotion chose it", found)
        TAP.ok(any('"lost"' in t4("wal", "export", "--data-dir=%s" % path) for path in files(old, "db/*/replaced-*")),
               "... and keeps the write that it gave up")


def switchover_to_forked_sleeper():
    with FleetSite("--standby-interval=100ms") as east, FleetSite("--standby-interval=100ms") as west, FleetSite() as again:
        east.launch(1)
        old, = east.servers
        for name in ("blue", "green"):
            old.create(name, no_auth=True)
            put_into(old, name, "copied")
        west.launch(1, east)
        new, = west.servers
        for name in ("blue", "green"):
            await_value(new, name, "copied")
        new.stop()
        put_into(old, "blue", "lost")
        for name in ("blue", "green"):
            old.act(name, "sleep")
        old.stop()
        west.command("promote", "--force")
        new.start()
        east.command("rejoin", "--to=" + again.url, "--save-to=%s/lost" % old.directory)
        shutil.rmtree(old.data_dir + "/catalog")  # it may have forked too
        old.options += ["--object-store=" + again.url, "--standby-of=" + west.url, "--standby-interval=100ms"]
        old.start()
        words = [t4test.T4.binary, "standby", "switchover", "--object-store=" + again.url, "--timeout=10m"]
        with subprocess.Popen(words, stdout=subprocess.DEVNULL) as switchover:
            try:
                TAP.ok(switchover.wait(120) == 0 and put_into(old, "blue", "last"),
                       "so does one with a forked tenant that no client has asked for", old.log_tail())
                TAP.ok(any('"lost"' in t4("wal", "export", "--data-dir=%s" % path) for path in files(old, "db/*/replaced-*")),
                       "... and keeps the write that it gave up")
            finally:
                switchover.kill()


def killed_member_as_standby():
    def go_on_alone(site):
        any_t4("recover", "--object-store=" + site.url, "--alone", "--take-over-now")
        site.first.start()
        for text in GIVEN_UP:
            revision = site.put(*text.encode().split(b"="))
        wait_for("the upload", lambda: metric(site.first, "t4_store_revision") == revision)

    for name, options in FORMATS.items():
        with Site(2, "--member-wait=1s", "--upload-max-age=10ms", *options) as east, Site(1, *options) as west, Site(1) as again:
            fork_sites(east, west, True, go_on_alone)
            old = east.first
            old.kill()
            rejoin(east, old, again, west)
            seen = len(old.log())
            old.start(wait=False)
            wait_for("its verdict", lambda: not old.running() or old.is_ready())
            TAP.ok(not old.running() and old.data_dir in old.log_tail(3) and "listening" not in old.log()[seen:],
                   name + ": a killed member of the old primary is refused as a standby", old.log()[seen:])


def discard_after_promotion():
    def go_on(site):
        session(site.first, *GIVEN_UP)
        session(single(site), "its own=1")

    for name, options in FORMATS.items():
        with Site(1, *options) as east, Site(1, *options) as west, Site(1) as again:
            fork_sites(east, west, False, go_on)
            leader, standby = east.servers
            rejoin(east, standby, again, west)
            standby.options.append("--discard-divergent-tail")
            standby.start(wait=False)
            wait_for("the standby", lambda: not standby.running() or standby.is_ready())
            assert standby.running(), standby.log_tail()
            west.put(b"last")
            want = keys(west.first)
            wait_for("the last write", lambda: "last" in keys(standby))
            TAP.equal(keys(standby), want, name + ": a standby that discards the old primary's writes has the new one's keys")
            west.first.stop()
            leader.options.append("--object-store=fault+" + west.url)
            TAP.ok("acknowledged writes" in refusal(leader), "... as a primary, such a disk is refused", leader.log_tail(3))
            TAP.equal(session(leader, options=["--discard-divergent-tail"]), want, "... and with the flag leads with those keys")
            TAP.ok(all("gone11" in saved_writes(server) for server in east.servers), "... and both save their own writes")


def empty_log():
    def begin_from_checkpoint(site, leader):
        """Returns a killed member whose log has no entry."""
        revision = put(leader, b"covered")
        wait_for("a checkpoint", lambda: site.line(MANIFEST, "revision") == str(revision))
        member = site.add().start()
        wait_for("its keys", lambda: "holds the whole checkpoint" in member.log())
        member.kill()
        assert "no entries to show" in t4("wal", "export", *directories([member]))
        return member

    def keys_after_reseed(site, *disks):
        t4test.kill_together(site.servers)
        reseed_from(site, *disks)
        return session(single(site))

    with Site(2, *QUICK) as site:  # with only one, the next member would bring a new term
        leader, _ = site.launch().settle()
        empty = begin_from_checkpoint(site, leader)
        put(leader, b"paid")
        TAP.ok("paid" in keys_after_reseed(site, empty, leader), "a re-seed prefers a longer log to an older, empty one")

    with Site(1) as site:
        longer = site.first
        session(longer, "k=old")
        longer.options += ["--wal-sync-upload=false", "--upload-max-age=1h"]
        longer.start()
        for _ in range(40):
            put(longer, b"only here")
        longer.kill()
        session(single(site, "--take-over-now"))
        leader, _ = [site.add(*QUICK).start() for _ in range(2)]
        empty = begin_from_checkpoint(site, leader)
        t4test.kill_together(site.servers)
        wipe(site.path)
        words = *directories([longer, empty]), "--to=" + site.url
        TAP.ok("gone on with other writes" in reseed(*words, status=1), "a re-seed does not drop the writes of a fork unasked")
        reseed(*words, "--accept-loss")
        found = session(single(site))
        TAP.ok("covered" in found and "only here" not in found, "... and then prefers a newer, empty log to a longer one", list(found))


for case in (forked_voter, voter_of_other_reseed, backup_after_reseed, switchover_to_stuck_standby,
             switchover_to_forked_branch, switchover_to_forked_sleeper, killed_member_as_standby, discard_after_promotion, empty_log):
    if case.__name__ in sys.argv or len(sys.argv) == 1:
        case()
TAP.done()
