#!/usr/bin/env python3
"""sites.py - a cluster of an earlier release and its standby upgrade server by server under load, and go back.

  make check-release [RELEASE=/path/to/t4]

It runs with each kind of elections, and with a fleet.  Arguments select among "lock", "majority" and "fleet".
The clients of load.py work on both sites throughout.  Timeouts are the defaults.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

from clustertest import wait_for
from load import Load
from resttest import Rest
from rolling import HOLD, NEW, OLD, TAP, Upgrade
from sitetest import Site, pair
from storetest import until
from upgrade import command, listing, refusal, rows


def settle(site, elections):
    """Returns the servers of a primary, the leader first."""
    if elections == "majority":
        wait_for("three voters", lambda: all(server.status().get("voters") == 3 for server in site.alive()))
    return site.settle()


def databases(site):
    return [lock.parent.as_uri() for lock in site.path.rglob("leader-lock")]


class Sites(Upgrade):
    """`cluster` and `servers` are those of the primary."""

    def __init__(self, primary, standby, load, elections):
        super().__init__(primary, load)
        self.standby, self.elections = standby, elections

    def settle(self):
        self.load.progress()
        wait_for("the standby", lambda: all(server.is_ready() for server in self.standby.alive()))
        return settle(self.cluster, self.elections)

    def step(self, what):
        return super().step("%s: %s" % (self.elections, what))

    def roll_standby(self, release):
        for server in self.standby.servers:
            self.replace(server, release)
            self.settle()

    def switch_over(self, release):
        done = command(*self.standby.words("switchover"), binary=release.binary)
        assert done.returncode == 0, (done.stdout, done.stderr)
        self.cluster, self.standby, self.servers = self.standby, self.cluster, self.standby.servers
        self.load.switch()

    def formats(self):
        return {server.status().get("data_format") for server in self.servers + self.standby.servers}

    def verify(self, release):
        for role, site in (("primary", self.cluster), ("standby", self.standby)):
            for url in databases(site):
                done = command("verify", "--deep", "--object-store=" + url, binary=release.binary)
                TAP.ok(done.returncode == 0, "%s verifies the %s's store" % (release, role), done.stdout, done.stderr)


def standby_first(up):
    with up.step("the standby to %s" % NEW):
        up.roll_standby(NEW)
    with up.step("the primary to %s, followers first" % NEW):
        up.roll(NEW)
    with up.step("the standby back to %s" % OLD):
        up.roll_standby(OLD)


def mixed_switchovers(up):
    for primary, standby in ((NEW, OLD), (OLD, NEW)):
        with up.step("a switchover from %s to %s, with the command of %s" % (primary, standby, primary)):
            up.switch_over(primary)


def the_way_back(up):
    with up.step("kill -9 of the leader, which goes back to %s" % OLD):
        leader = up.settle()[0]
        leader.kill()
        up.load.progress()
        leader.binary = OLD.binary
        leader.start(wait=False)
    with up.step("the rest of the primary back to %s" % OLD):
        up.roll(OLD, leader_first=True)
    TAP.equal(up.formats(), {OLD.data_format}, "both sites still have the data format of %s" % OLD)
    up.verify(OLD)


def raised_format(up):
    with up.step("both sites without the flag"):
        up.go_back(up.servers + up.standby.servers)
    with up.step("the primary to %s, the leader first" % NEW):
        up.roll(NEW, leader_first=True)
    with up.step("it waits while the standby is down"):
        for server in up.standby.servers:
            server.stop()
        up.replace(up.settle()[0], NEW)
        for server in up.standby.servers:
            server.start(wait=False)
    TAP.equal(up.formats(), {OLD.data_format}, "both sites have kept the data format of %s" % OLD)
    with up.step("the standby to %s, and so to data format %d" % (NEW, NEW.data_format)):
        for server in up.standby.servers:  # the first new one lets the format rise
            server.stop()
        for server in up.standby.servers:
            server.binary = NEW.binary
            server.start(wait=False)
        wait_for("the format", lambda: all(server.status().get("data_format") == NEW.data_format for server in up.servers))
    TAP.ok(until(lambda: any(rows("status", "--json", "--object-store=" + url)[0]["data_format"] == NEW.data_format
                             for url in databases(up.standby)), 30),
           "the standby's store gets that format")
    with up.step("a switchover in that format"):
        up.switch_over(NEW)
    TAP.equal(up.formats(), {NEW.data_format}, "now each server of both sites has it")
    up.verify(NEW)


def tenants(up):
    for name in ("busy", "quiet"):
        TAP.ok(until(lambda name=name: {Rest(server, database=name).get("/status").get("data_format") for server in up.servers} == {NEW.data_format}),
               "so has the database " + name)
    TAP.equal(Rest(up.servers[0], database="quiet").get("/keys/k").get("value"), "v", "which has slept through the upgrade")


def refusals(up):
    for role, site in (("primary", up.cluster), ("standby", up.standby)):
        with up.step("the others go on while %s refuses the %s" % (OLD, role)):
            server = up.settle()[-1] if site is up.cluster else site.servers[-1]
            server.stop()
            server.binary = OLD.binary
            before = listing(server.data_dir)
            TAP.ok("has format %d" % NEW.data_format in refusal(server) and listing(server.data_dir) == before,
                   "%s refuses a directory of the %s, and changes nothing" % (OLD, role), server.log_tail(3))
            os.rename(server.data_dir, server.data_dir + "-kept")
            server.start(wait=False)
            TAP.ok(server.wait() == 1 and "newer version" in server.log_tail(5), "on an empty disk it refuses the bucket", server.log_tail(5))
            shutil.rmtree(server.data_dir, ignore_errors=True)
            os.rename(server.data_dir + "-kept", server.data_dir)
            server.binary = NEW.binary
            server.start(wait=False)
    with up.step("the roles stay when the command of %s tries a switchover" % OLD):
        done = command(*up.standby.words("switchover"), binary=OLD.binary)
        TAP.ok(done.returncode == 1 and "newer version" in done.stderr, "that command refuses too", done.stdout, done.stderr)


def unknown_standby():
    """A primary without --standby-of does not wait."""
    with Site(1) as east, Site(1) as west:
        east.first.binary = west.first.binary = OLD.binary
        pair(east, west, is_named=False)
        east.first.binary = NEW.binary
        east.first.restart(False)
        east.put(b"raised")
        TAP.ok(until(lambda: "newer version" in west.first.log(), 30), "a standby of %s stops copying, and says why" % OLD, west.first.log_tail(5))
        west.first.stop()
        west.first.binary = NEW.binary
        west.first.start(wait=False)
        TAP.ok(west.has(b"raised"), "it resumes when it is upgraded")


def upgrade(kind):
    is_fleet = kind == "fleet"
    options = ("--checkpoint-interval=2s", "--fleet" if is_fleet else "--elections=" + kind, HOLD)
    with Site(3, *options) as east, Site(3, *options) as west:
        for server in east.servers + west.servers:
            server.binary = OLD.binary
        east.launch()
        settle(east, kind)
        if is_fleet:
            for line in ("database create busy --no-auth --lua", "database create quiet --no-auth",
                         "put k v --database=quiet", "database sleep quiet"):
                done = command(*line.split(), "--endpoints=" + east.first.address, binary=OLD.binary)
                assert done.returncode == 0, done.stderr
        else:
            east.put(b"first")
        west.launch(east)
        east.other = west
        wait_for("the standby", lambda: all(server.is_ready() for server in west.servers))
        with Load(east.servers, [("t4-database", "busy")] * is_fleet, west.servers) as load:
            up = Sites(east, west, load, kind)
            for server in east.servers:  # from its next start on, as the guide advises
                server.options += east.naming(east.link)
            for part in (standby_first, mixed_switchovers, the_way_back, raised_format, tenants if is_fleet else refusals):
                part(up)
            load.finish(TAP)


unknown_standby()
for kind in sys.argv[1:] or ("lock", "majority", "fleet"):
    upgrade(kind)
TAP.done()
