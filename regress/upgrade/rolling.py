#!/usr/bin/python3
"""rolling.py - a cluster of an earlier release upgrades server by server under load, and goes back.

  make check-release [RELEASE=/path/to/t4]

Clients write, call a script, renew a lease, abandon others and watch throughout.  Timeouts are the defaults.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import itertools
import os
import shutil
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import Client, Closed, api
from upgrade import Release, command, listing, refusal, rows

TAP = t4test.Tap()
OLD, NEW = Release(os.environ["T4_RELEASE"]), Release(t4test.T4.binary)
# Far above a failover, and below the 12 s for which a restarted server waits for silent members.
STALL_SECONDS = 8
KEPT_LEASE, KEPT_TTL = 7, 30
MODULE = b"#!t4 lua name=m\nfunction put(_, key) kv.put(key, key) end"


class Load(contextlib.AbstractContextManager):
    """A writer that starts at each server and moves on after an error, and a watcher that stays."""

    def __init__(self, servers):
        self.clients = [Client(server.address, [("grpc.use_local_subchannel_pool", 1)]) for server in servers]
        self.acked = []  # (time, key, revision)
        self.events = [[] for _ in servers]  # (revision, key, type)
        self.problems = []
        self.writing = self.watching = True
        servers[0].client.call("Script/Load", api.LoadRequest(sources=[MODULE]))
        servers[0].client.lease_grant(KEPT_TTL, KEPT_LEASE)
        self.first = servers[0].client.put(b"kept", lease=KEPT_LEASE).header.revision + 1
        self.writers = [self.begin(self.write, n) for n in range(len(servers))] + [self.begin(self.renew)]
        self.watchers = [self.begin(self.watch, n) for n in range(len(servers))]

    def begin(self, work, *arguments):
        def guarded():
            try:
                work(*arguments)
            except Exception as error:
                self.problems.append("%s: %r" % (work.__name__, error))
        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def repeat(self, home, request, pause):
        n = home
        for serial in itertools.takewhile(lambda _: self.writing, itertools.count()):
            try:
                request(self.clients[n % len(self.clients)], serial)
                if serial % 20 == 0:  # so that a restarted server gets requests again
                    n = home
            except grpc.RpcError as error:
                if error.code().name not in ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED"):
                    self.problems.append("%s: %s" % (error.code().name, error.details()))
                n += 1
            time.sleep(pause)

    def write(self, n):
        def put(client, serial):
            key, lease = b"key/%d/%d" % (n, serial), 0
            if serial % 200 == 0:
                key, lease = b"abandoned/" + key, client.lease_grant(KEPT_TTL // 3).ID
            if serial % 10 == 5:
                revision = client.call("Script/Call", api.CallRequest(name="m.put", strings=[key])).header.revision
            else:
                revision = client.put(key, key, lease=lease).header.revision
            self.acked.append((time.monotonic(), key, revision))
        self.repeat(n, put, 0.01)

    def renew(self):
        def keep_alive(client, _):
            for response in client.method("Lease/LeaseKeepAlive")(
                    iter([api.LeaseKeepAliveRequest(ID=KEPT_LEASE)]), timeout=5):
                assert response.TTL == KEPT_TTL, "the lease has ended"
        self.repeat(0, keep_alive, 0.5)

    def reached(self, n):
        return self.events[n][-1][0] if self.events[n] else self.first - 1

    def watch(self, n):
        while self.watching:
            stream = self.clients[n].watch_stream()
            stream.create(b"\0", b"\0", start_revision=self.reached(n) + 1)
            with contextlib.suppress(Closed):
                while self.watching:
                    if response := stream.next(0.2):
                        assert not response.canceled, response
                        self.events[n] += [(e.kv.mod_revision, e.kv.key, e.type) for e in response.events]
            stream.cancel()
            time.sleep(0.05)

    def progress(self):
        target = len(self.acked) + 30
        wait_for("writes", lambda: len(self.acked) >= target)

    def longest_stall(self, since):
        times = [since] + sorted(when for when, _, _ in self.acked if when > since)
        return max(after - before for before, after in itertools.pairwise(times))

    def stop_writing(self):
        self.writing = False
        for thread in self.writers:
            thread.join()

    def __exit__(self, *exception):
        self.writing = self.watching = False
        for client in self.clients:
            client.close()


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
        """Checks all that clients were promised so far."""
        load, since = self.load, time.monotonic()
        yield
        leader = self.settle()[0]
        stall, acked = load.longest_stall(since), list(load.acked)
        newest = max(revision for _, _, revision in acked)
        wait_for("the watches", lambda: load.problems or all(load.reached(n) >= newest for n in range(3)))
        seen = [[event for event in events if event[0] <= newest] for events in load.events]
        puts = {(revision, key) for revision, key, kind in seen[0] if kind == 0}
        kept = {(revision, key) for _, key, revision in acked if key.startswith(b"key/")}
        failed = load.problems + [problem for problem, happened in (
            ("writes stalled for %.1f s" % stall, stall > STALL_SECONDS),
            ("the watches differ", seen[1:] != seen[:-1]),
            ("revisions jumped or repeated", [event[0] for event in seen[0]] != list(range(load.first, load.first + len(seen[0])))),
            ("a watch missed a write", any((revision, key) not in puts for _, key, revision in acked)),
            ("a server lost a write", any(
                not kept <= {(kv.mod_revision, kv.key) for kv in retry(server.client.prefix, b"key/", keys_only=True).kvs}
                for server in self.servers)),
            ("there is an alarm", retry(leader.client.call, "Maintenance/Alarm", api.AlarmRequest()).alarms),
        ) if happened]
        if not TAP.ok(not failed, "%s (longest stall %.1f s)" % (what, stall), *failed):
            raise AssertionError("later steps would only repeat this")
        retry(leader.client.compact, newest)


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
    with up.step("to data format %d" % NEW.data_format):
        up.roll(NEW)
        TAP.equal({server.status()["data_format"] for server in up.servers}, {OLD.data_format},
                  "until now the data format is that of " + str(OLD))
        first, second, forgotten = up.servers
        up.arrange(NEW, NEW, OLD)
        first.options.append("--data-format=%d" % NEW.data_format)
        up.replace(first, NEW)
        up.give_lead(first)
        wait_for("the format", lambda: second.status()["data_format"] == NEW.data_format)
        up.load.progress()
        TAP.ok(wait_for("/readyz", lambda: not forgotten.is_ready()), "a forgotten server of %s is not ready" % OLD)
        up.replace(forgotten, NEW)
        wait_for("the format", lambda: forgotten.status()["data_format"] == NEW.data_format)
    with up.step("the others go on while %s refuses" % OLD):
        leader, _, follower = up.settle()
        follower.stop()
        follower.options = [option for option in follower.options if "--data-format" not in option]
        follower.binary = OLD.binary
        before = listing(follower.data_dir)
        TAP.ok("has format %d" % NEW.data_format in refusal(follower) and listing(follower.data_dir) == before,
               "%s refuses the directory, and changes nothing" % OLD, follower.log_tail(3))
        stranger = up.cluster.add()
        up.servers.remove(stranger)
        with stranger:
            stranger.binary = OLD.binary
            TAP.ok("newer version" in refusal(stranger) and len(retry(leader.client.member_list).members) == 3,
                   "on an empty disk it refuses the bucket, and does not join", stranger.log_tail(3))
        follower.binary = NEW.binary
        follower.start(wait=False)


def main():
    with Cluster("--checkpoint-interval=2s") as cluster:
        for _ in range(3):
            cluster.add().binary = OLD.binary
            cluster.servers[-1].start(wait=False)
        with Load(cluster.settle()) as load:
            up = Upgrade(cluster, load)
            for part in (server_by_server, killed_leaders, killed_clusters, new_disk, raised_format):
                part(up)
            load.stop_writing()
            client = cluster.settle()[0].client
            TAP.equal(client.range(b"kept").count, 1, "the renewed lease lives")
            TAP.ok(wait_for("leases to expire", lambda: client.prefix(b"abandoned/").count == 0), "the others expire")
            TAP.diag("%d writes were acknowledged" % len(load.acked))


if OLD.data_format < 3:
    TAP.skip_all("%s has no clusters" % OLD)
main()
TAP.done()
