#!/usr/bin/env python3
"""rolling.py - a cluster of an earlier release upgrades server by server under load, and goes back.

  make check-release [RELEASE=/path/to/t4]

It holds the data format until the last part.  The clients of load.py work throughout.  Timeouts are the defaults.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import shutil
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from load import Load
from upgrade import Release, command, listing, refusal, rows

TAP = t4test.Tap()
OLD, NEW = Release(os.environ["T4_RELEASE"]), Release(t4test.T4.binary)
HOLD = "--data-format=%d" % OLD.data_format


class Upgrade:
    def __init__(self, cluster, load):
        self.cluster, self.load, self.servers = cluster, load, cluster.servers

    def settle(self):
        self.load.progress()
        return self.cluster.settle()

    def replace(self, server, release):
        assert server.stop() == 0, server.log_tail()
        server.binary = release.binary
        wait_for("/readyz", server.start(wait=False).is_ready)

    def formats(self):
        return {server.status().get("data_format") for server in self.servers if server.running()}

    def go_back(self, servers):
        """As before an upgrade that has no flag."""
        for server in servers:
            server.options.remove(HOLD)
            self.replace(server, OLD)
            self.settle()

    def roll(self, release, leader_first=False):
        while todo := [server for server in self.settle() if server.binary != release.binary]:
            self.replace(todo[0 if leader_first else -1], release)

    def arrange(self, *releases):
        """Gives the servers these versions, and the first of them the lead."""
        for server, release in zip(self.servers, releases):
            if server.binary != release.binary:
                self.replace(server, release)
        self.give_lead(self.servers[0])
        return self.settle()[0]

    def give_lead(self, server):
        def leads():
            for leader in [other for other in self.servers if other is not server and other.leads()]:
                with contextlib.suppress(grpc.RpcError):
                    leader.client.call("Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=server.id()))
            return server.leads()
        self.settle()
        wait_for("the lead to move", leads)

    def kill_all(self, *releases):
        """The first server wins the lock before the others start again."""
        def term():
            return rows("status", "--json", "--object-store=" + self.cluster.store.plain_url)[0]["term"]

        for server in self.servers:
            server.pause()
        for server, release in zip(self.servers, releases):
            server.kill()
            server.binary = release.binary
        before = term()
        self.servers[0].start(wait=False)
        wait_for("a new term", lambda: term() > before)
        for server in self.servers[1:]:
            server.start(wait=False)

    @contextlib.contextmanager
    def step(self, what):
        since = time.monotonic()
        yield
        self.settle()
        self.load.check(TAP, what, since)


def server_by_server(up):
    for release, leader_first in ((NEW, False), (OLD, True), (NEW, True), (OLD, False)):
        with up.step("to %s, %s first" % (release, "the leader" if leader_first else "followers")):
            up.roll(release, leader_first)


def killed_leaders(up):
    for releases in ((OLD, OLD, NEW), (OLD, NEW, NEW), (NEW, OLD, NEW), (NEW, OLD, OLD)):
        what = "kill -9 of a leader of %s with followers of %s and %s" % releases
        with up.step(what):
            leader = up.arrange(*releases)
            leader.kill()
            up.load.progress()
            leader.start(wait=False)
        with up.step(what + ", which restarts at once as " + str(NEW)):
            up.arrange(*releases).kill()
            leader.binary = NEW.binary
            leader.start(wait=False)


def killed_clusters(up):
    for before, after in (((NEW, OLD, OLD), (NEW, OLD, OLD)), ((OLD, NEW, NEW), (OLD, NEW, NEW)),
                          ((NEW,) * 3, (OLD,) * 3), ((OLD,) * 3, (NEW,) * 3)):
        with up.step("kill -9 of %s, %s and %s, which come back as %s, %s and %s" % (before + after)):
            up.arrange(*before)
            up.kill_all(*after)


def new_disk(up):
    with up.step("a server of %s with an empty disk joins" % OLD):
        follower = up.settle()[-1]
        follower.kill()
        shutil.rmtree(follower.data_dir)
        follower.binary = OLD.binary
        follower.start(wait=False)
    done = command("verify", "--deep", "--object-store=" + up.cluster.store.plain_url, binary=OLD.binary)
    TAP.ok(done.returncode == 0, "%s verifies the store" % OLD, done.stdout, done.stderr)


def raised_format(up):
    with up.step("back to %s, without the flag" % OLD):
        up.go_back(up.servers)
    first, second, last = up.servers
    with up.step("two servers to %s, while the third is down; it returns with %s" % (NEW, OLD)):
        up.arrange(NEW, NEW, OLD)
        last.kill()
        up.replace(first, NEW)
        up.settle()
        up.replace(second, NEW)
        up.settle()
        wait_for("/readyz", last.start(wait=False).is_ready)
    TAP.equal(up.formats(), {OLD.data_format}, "until now the data format is that of %s" % OLD)
    with up.step("the third to %s, and so to data format %d" % (NEW, NEW.data_format)):
        up.replace(last, NEW)
        wait_for("the format", lambda: up.formats() == {NEW.data_format})
    with up.step("the others go on while %s refuses" % OLD):
        leader, _, follower = up.settle()
        follower.stop()
        follower.binary = OLD.binary
        before = listing(follower.data_dir)
        TAP.ok("has format %d" % NEW.data_format in refusal(follower) and listing(follower.data_dir) == before,
               "%s refuses the directory, and changes nothing" % OLD, follower.log_tail(3))
        stranger = up.cluster.add()
        up.servers.remove(stranger)
        with stranger:
            stranger.binary = OLD.binary
            stranger.options.remove(HOLD)
            TAP.ok("newer version" in refusal(stranger) and len(retry(leader.client.member_list).members) == 3,
                   "on an empty disk it refuses the bucket, and does not join", stranger.log_tail(3))
        follower.binary = NEW.binary
        follower.start(wait=False)


def older_format(data_format, *options):
    flag = "--data-format=%d" % data_format
    with Cluster("--checkpoint-interval=2s", flag, *options) as cluster:
        for _ in range(3):
            cluster.add().binary = OLD.binary
            cluster.servers[-1].start(wait=False)
        with Load(cluster.settle()) as load:
            up = Upgrade(cluster, load)
            leader, follower, _ = up.settle()
            for server in up.servers:
                server.options.remove(flag)
            with up.step("%s follows a leader of %s in data format %d" % (NEW, OLD, data_format)):
                up.replace(follower, NEW)
            TAP.equal(up.formats(), {data_format}, "and raises nothing")
            with up.step("it raises the format to %d when it leads, and the others follow" % OLD.data_format):
                leader.kill()
                load.progress()
                leader.start(wait=False)
                up.give_lead(follower)
                wait_for("the format", lambda: up.formats() == {OLD.data_format})
            with up.step("from there to data format %d" % NEW.data_format):
                up.roll(NEW)
                wait_for("the format", lambda: up.formats() == {NEW.data_format})


def main():
    older_format(3)
    older_format(5, "--elections=majority")
    with Cluster("--checkpoint-interval=2s", HOLD) as cluster:
        for _ in range(3):
            cluster.add().binary = OLD.binary
            cluster.servers[-1].start(wait=False)
        with Load(cluster.settle()) as load:
            up = Upgrade(cluster, load)
            for part in (server_by_server, killed_leaders, killed_clusters, new_disk, raised_format):
                part(up)
            load.finish(TAP)


if __name__ == "__main__":
    main()
    TAP.done()
