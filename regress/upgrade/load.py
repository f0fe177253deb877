"""load.py - clients that write, call a script, renew a lease, abandon others and watch, while servers are replaced.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import itertools
import threading
import time

import grpc
from clustertest import retry, wait_for
from etcdclient import Closed, api
from selecttest import Selecting

# Far above a failover, and below the 12 s for which a restarted server waits for silent members.
STALL_SECONDS = 8
KEPT_LEASE, KEPT_TTL = 7, 30
MODULE = b"#!t4 lua name=m\nfunction put(_, key) kv.put(key, key) end"


class Load(contextlib.AbstractContextManager):
    """A writer that starts at each server and moves on after an error, and a watcher that stays.

    The servers of a standby get watchers too, and the writers move on to them.  After a switchover, call switch().
    """

    def __init__(self, servers, headers=(), standby=()):
        self.primary, self.standby = ([Selecting(server.address, headers=headers) for server in site] for site in (servers, standby))
        self.clients = self.primary + self.standby
        self.acked = []  # (time, key, revision)
        self.events = [[] for _ in self.clients]  # (revision, key, type)
        self.problems = []
        self.writing = self.watching = True
        self.clients[0].call("Script/Load", api.LoadRequest(sources=[MODULE]))
        self.clients[0].lease_grant(KEPT_TTL, KEPT_LEASE)
        self.first = self.clients[0].put(b"kept", lease=KEPT_LEASE).header.revision + 1
        self.writers = [self.begin(self.write, n) for n in range(len(servers))] + [self.begin(self.renew)]
        self.watchers = [self.begin(self.watch, n) for n in range(len(self.clients))]

    def switch(self):
        self.primary, self.standby = self.standby, self.primary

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
                    iter([api.LeaseKeepAliveRequest(ID=KEPT_LEASE)]), timeout=5, metadata=client.headers):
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

    def check(self, tap, what, since):
        """Checks all that clients were promised so far."""
        stall, acked = self.longest_stall(since), list(self.acked)
        newest = max(revision for _, _, revision in acked)
        wait_for("the watches", lambda: self.problems or all(self.reached(n) >= newest for n in range(len(self.clients))))
        seen = [[event for event in events if event[0] <= newest] for events in self.events]
        puts = {(revision, key) for revision, key, kind in seen[0] if kind == 0}
        kept = {(revision, key) for _, key, revision in acked if key.startswith(b"key/")}
        failed = self.problems + [problem for problem, happened in (
            ("writes stalled for %.1f s" % stall, len(self.clients) > 1 and stall > STALL_SECONDS),
            ("the watches differ", seen[1:] != seen[:-1]),
            ("revisions jumped or repeated", [event[0] for event in seen[0]] != list(range(self.first, self.first + len(seen[0])))),
            ("a watch missed a write", any((revision, key) not in puts for _, key, revision in acked)),
            ("a server lost a write", any(
                not kept <= {(kv.mod_revision, kv.key) for kv in retry(
                    client.prefix, b"key/", keys_only=True, serializable=client in self.standby).kvs}
                for client in self.clients)),
            ("there is an alarm", retry(self.primary[0].call, "Maintenance/Alarm", api.AlarmRequest()).alarms),
        ) if happened]
        if not tap.ok(not failed, "%s (longest stall %.1f s)" % (what, stall), *failed):
            raise AssertionError("later steps would only repeat this")
        retry(self.primary[0].compact, newest)

    def finish(self, tap):
        self.writing = False
        for thread in self.writers:
            thread.join()
        client = self.primary[0]
        tap.equal(retry(client.range, b"kept").count, 1, "the renewed lease lives")
        tap.ok(wait_for("leases to expire", lambda: client.prefix(b"abandoned/").count == 0), "the others expire")
        tap.diag("%d writes were acknowledged" % len(self.acked))

    def __exit__(self, *exception):
        self.writing = self.watching = False
        for client in self.clients:
            client.close()
