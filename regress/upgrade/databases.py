#!/usr/bin/env python3
"""databases.py - a single server with a branch, and fleets, upgrade under load and go back.

  make check-release [RELEASE=/path/to/t4]

The clients of load.py work on a database and on its branch throughout.  Timeouts are the defaults.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import shutil
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from fleettest import Fleet, FleetCluster
from load import Load
from resttest import Rest
from upgrade import Release, command, listing, refusal

TAP = t4test.Tap()
OLD, NEW = Release(os.environ["T4_RELEASE"]), Release(t4test.T4.binary)
HOLD = "--data-format=%d" % OLD.data_format
OPTIONS = (HOLD, "--checkpoint-interval=2s", "--segment-max-size-mb=1")


class Site(contextlib.ExitStack):
    """Running servers of the old release, and their clients."""

    def __init__(self, title, servers, settle=lambda: None):
        super().__init__()
        self.title, self.servers, self.settle = title, servers, settle
        self.is_fleet = "--fleet" in servers[0].options
        self.quiet = []  # databases and branches that have only the key "k"
        self.loads = {}
        if self.is_fleet:
            self.must("database create busy --no-auth --lua")
        database = [("t4-database", "busy")] * self.is_fleet
        self.must("branch fork b" + " --database=busy" * self.is_fleet)
        for name, headers in (("database", database), ("branch", [*database, ("t4-branch", "b")])):
            self.loads[name] = self.enter_context(Load(servers, headers))
        self.busy = ["catalog", "busy", "busy/b"] if self.is_fleet else ["main", "b"]

    def must(self, line):
        server = self.servers[0]
        done = command(*line.split(), "--endpoints=" + server.address, "--command-timeout=50s", binary=server.binary)
        assert done.returncode == 0, (line, done.stderr)

    def create(self, name):
        """Makes a database in each way that the servers have."""
        if not self.is_fleet:
            self.must("branch fork " + name)
            self.must("put k v --branch=" + name)
            self.quiet.append(name)
            return
        snapshot = self.servers[0].directory + "/" + name
        for line in (f"database create {name} --no-auth", f"put k v --database={name}", f"branch fork b --database={name}",
                     f"snapshot save {snapshot} --database={name}", f"database create {name}-restored --no-auth --from-snapshot={snapshot}",
                     f"database create {name}-copy --no-auth --template={name}", f"database sleep {name}"):
            self.must(line)
        self.quiet += [name, name + "/b", name + "-restored", name + "-copy"]

    def ask(self, names, path, field):
        """The different answers of all servers."""
        def answer(server, name):
            return wait_for(name + path, lambda: Rest(server, database=name).get(path).get(field))
        return {answer(server, name) for server in self.servers for name in names}

    def formats(self):
        return self.ask(self.busy + self.quiet, "/status", "data_format")

    def replace(self, server, release, crash=False):
        server.binary = release.binary
        server.restart(crash)
        self.progress()

    def progress(self):
        self.settle()
        for load in self.loads.values():
            load.progress()

    @contextlib.contextmanager
    def step(self, what):
        since = time.monotonic()
        yield
        self.progress()
        for name, load in self.loads.items():
            load.check(TAP, "%s, %s: the %s" % (self.title, what, name), since)


def back_and_forth(site):
    site.create("old")
    for release, crash in ((NEW, False), (OLD, False), (NEW, True), (OLD, True)):
        for number, server in enumerate(site.servers, 1):
            with site.step("server %d to %s after %s" % (number, release, "kill -9" if crash else "a stop")):
                site.replace(server, release, crash)
        if (release, crash) == (NEW, False):
            site.create("new")
        TAP.equal((site.ask(site.quiet, "/keys/k", "value"), site.formats()), ({"v"}, {OLD.data_format}),
                  "%s serves what either release has created, in format %d" % (release, OLD.data_format))


def new_disk(site):
    server = site.servers[-1]
    with site.step("a server of %s joins with an empty disk, and goes back" % NEW):
        server.stop()
        shutil.rmtree(server.data_dir)
        site.replace(server, NEW, crash=True)
        TAP.equal(site.formats(), {OLD.data_format}, "its directories get the format of their databases")
        site.replace(server, OLD)


def raised_format(site):
    with site.step("to data format %d" % NEW.data_format):
        for server in site.servers:
            TAP.equal(site.formats(), {OLD.data_format}, "a server of %s holds the format of every database" % OLD)
            server.options.remove(HOLD)
            site.replace(server, NEW)
    names = site.busy + site.quiet
    TAP.ok(wait_for("the format", lambda: site.ask(names, "/status", "data_format") == {NEW.data_format}), "it is raised on each server")
    for load in site.loads.values():
        load.finish(TAP)
    TAP.equal([line for server in site.servers for line in server.log().splitlines() if "damaged" in line], [],
              "neither release has taken the other's files for damaged")
    server = site.servers[-1]
    server.stop()
    server.binary = OLD.binary
    before = listing(server.data_dir)
    TAP.ok("has format %d" % NEW.data_format in refusal(server) and listing(server.data_dir) == before,
           "%s refuses the directory, and changes nothing" % OLD, server.log_tail(3))
    if site.is_fleet:
        shutil.rmtree(server.data_dir)
        TAP.ok("newer version" in refusal(server), "on an empty disk it refuses the bucket", server.log_tail(3))


def moved_fleet():
    with FleetCluster("--bcrypt-cost=4", HOLD) as cluster:
        with Fleet(HOLD, "--bcrypt-cost=4") as original:
            original.create("blue", root_password="pw")
            original.stop()
            shutil.copytree(original.store.path + "/fleet", cluster.store.path, dirs_exist_ok=True)
        for release in (NEW, OLD):
            cluster.add().binary = release.binary
            cluster.servers[-1].start()

        def accept_each_other():
            tokens = [server.rest("blue").post("/login", {"user": "root", "password": "pw"}).get("token") for server in cluster.servers]
            return all(Rest(server, token, "blue").put("/keys/k", b"").status < 300 for server in cluster.servers for token in tokens)

        TAP.ok(wait_for("the tokens", accept_each_other), "in a fleet that was moved, both releases accept each other's tokens")


def main():
    moved_fleet()
    with t4test.T4(OPTIONS) as server:
        server.binary = OLD.binary
        with Site("a single server", [server.start()]) as site:
            back_and_forth(site)
            raised_format(site)
    fleet = Fleet(*OPTIONS)
    fleet.binary = OLD.binary
    with fleet, Site("a fleet of one", [fleet]) as site:
        back_and_forth(site)
        raised_format(site)
    with FleetCluster(*OPTIONS[:2]) as cluster:
        for _ in range(3):
            cluster.add().binary = OLD.binary
            cluster.servers[-1].start(wait=False)
        with Site("a fleet of three", cluster.settle(), cluster.settle) as site:
            for part in (back_and_forth, new_disk, raised_format):
                part(site)


main()
TAP.done()
