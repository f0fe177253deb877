#!/usr/bin/env python3
"""832_lost_responses.t - a forwarded write gets its true answer, although the leader's response is lost.

Under load, the leader is killed once with each kind of elections, or 30 times with T4_EXHAUSTIVE.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import contextlib
import itertools
import json
import os
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import authtest
import calltest
import resttest
import storetest
import t4test
from clustertest import LEADER_LOST, NO_LEADER, Cluster, Relayed, retry, wait_for
from etcdclient import Closed, api
from hostedtest import Hosted

tap = t4test.Tap()
OPTIONS = ["--bcrypt-cost=4", "--call-key-prefix=call/", *calltest.PATIENT]
CRASHES = 30 if t4test.EXHAUSTIVE else 1
MODULE = calltest.source("m", """
    function incr(key) return kv.incr(key) end
    function slow(key) local x = 0 for i = 1, 3e7 do x = x + i end return kv.incr(key) end
    trigger {name = "shout", before = "put", prefix = "loud/", call = function(ev)
      ev.new.value = ev.new.value:upper()
    end}""", calltest.ENDLESS)


def begin(client, method, /, metadata=(), **fields):
    return client.begin(method, authtest.request(method, **fields), timeout=120, metadata=metadata)


def value(client, key):
    return [kv.value for kv in retry(client.range, key).kvs]


def total(servers, name):
    return sum(storetest.metric(server, "t4_forwarded_%s_total" % name) for server in servers)


def begin_all(client, p):
    """Starts one write of each kind. They commit, but their responses wait for an upload."""
    for key in b"put", b"gone/1", b"gone/2", b"txn", b"txn/other":
        client.put(p + key, b"old")
    client.put(b"loud/" + p, b"old")
    lease = client.lease_grant(600).ID
    client.put(p + b"leased", lease=lease)
    writes = {
        "put": ("KV/Put", dict(key=p + b"put", value=b"new", prev_kv=True)),
        "plain": ("KV/Put", dict(key=p + b"plain")),
        "trigger": ("KV/Put", dict(key=b"loud/" + p, value=b"new", prev_kv=True)),
        "delete": ("KV/DeleteRange", dict(key=p + b"gone/", range_end=p + b"gone0", prev_kv=True)),
        "txn": ("KV/Txn", dict(compare=[api.Compare(key=p + b"txn", target="VALUE", value=b"old")], success=[
            api.RequestOp(request_range=api.RangeRequest(key=p + b"txn")),
            api.RequestOp(request_put=api.PutRequest(key=p + b"txn", value=b"new")),
            api.RequestOp(request_range=api.RangeRequest(key=p + b"txn", range_end=p + b"txo", limit=1))])),
        "grant": ("Lease/LeaseGrant", dict(TTL=700 + len(p))),
        "revoke": ("Lease/LeaseRevoke", dict(ID=lease)),
        "call": ("Script/Call", dict(name="m.incr", json=b'"%sn"' % p)),
        "call as put": ("KV/Put", dict(key=b"call/m.incr", value=b'"%sm"' % p, prev_kv=True)),
        "load": ("Script/Load", dict(sources=[calltest.source("m%d" % len(p), "function f() end")])),
        "role": ("Auth/RoleAdd", dict(name="r%d" % len(p))),
        "alarm": ("Maintenance/Alarm", dict(action="ACTIVATE", memberID=len(p), alarm=7))}
    index = retry(client.status).raftAppliedIndex + len(writes)
    calls = {name: begin(client, method, [("t4-durability", "object")], **fields) for name, (method, fields) in writes.items()}
    wait_for("the commits", lambda: client.status().raftAppliedIndex >= index)
    return calls


def check_all(client, p, calls, when):
    got = {name: call.result() for name, call in calls.items()}
    now = {kv.key.removeprefix(p): kv for kv in retry(client.prefix, p).kvs}
    first, _, second = got["txn"].responses
    page = second.response_range
    tap.equal([got[name].header.revision for name in ("put", "plain", "txn", "call", "call as put")],
              [now[key].mod_revision for key in (b"put", b"plain", b"txn", b"n", b"m")], when + ": each write has its revision")
    tap.equal({key: kv.version for key, kv in now.items()},
              {b"put": 2, b"plain": 1, b"txn": 2, b"txn/other": 1, b"n": 1, b"m": 1}, "each was applied once")
    tap.equal([got["put"].prev_kv.value, got["trigger"].prev_kv.value, value(client, b"loud/" + p),
               got["delete"].deleted, [kv.value for kv in got["delete"].prev_kvs]],
              [b"old", b"OLD", [b"NEW"], 2, [b"old"] * 2], "puts and deletes return the old values")
    tap.equal([got["txn"].succeeded, first.response_range.kvs[0].value, page.kvs[0].value, page.count, page.more],
              [True, b"old", b"new", 2, True], "a transaction returns what it read")
    tap.equal([got["grant"].TTL, retry(client.time_to_live, got["grant"].ID).grantedTTL], [700 + len(p)] * 2,
              "a grant returns its lease")
    tap.equal([got["call"].result, got["call"].replayed, got["call as put"].prev_kv.value, got["load"].modules[0].version,
               [alarm.memberID for alarm in got["alarm"].alarms]], [b"1", False, b"1", 1, [len(p)]],
              "scripts, modules and alarms return their results")


def every_kind(cluster):
    leader, b, c = cluster.settle()
    root = authtest.enable(b)
    leases = len(root.leases().leases)
    leader.store.control("hold put wal/")
    early = begin_all(root, b"a/")
    root.compact(root.put(b"later").header.revision, physical=True)
    late = begin_all(root, b"bb/")
    root.put(b"later")
    for server in b, c:
        server.store.control("hold put wal/")
    leader.kill()
    leader.store.control()
    retry(root.put, b"later")  # voters elect without the store
    tap.ok(not any(call.done() for call in late.values()), "a write that asks for an upload is not answered before that")
    for server in b, c:
        server.store.control()
    check_all(root, b"a/", early, "after a crash and a compaction")
    check_all(root, b"bb/", late, "after a crash")
    tap.equal(len(retry(root.leases).leases), leases + 2, "no lease was granted twice")


class Load:
    """Raises counters in several ways, reads, watches and renews a lease. It repeats nothing."""

    def __init__(self, cluster, branch):
        self.cluster, self.branch = cluster, branch
        self.raised, self.errors = collections.defaultdict(list), []
        self.lease = retry(cluster.running()[0].client.lease_grant, 600).ID

    def steps(self, server):
        client, stream, watch = server.client, server.client.keep_alive(), server.client.watch_stream()
        revisions = itertools.count(watch.created(b"\0", b"\0").header.revision + 1)
        self.streams += [stream, watch]

        def by_put(client):
            return client.put(b"version", prev_kv=True).prev_kv.version + 1

        def by_txn():
            old = client.range(b"swapped")
            n = int(old.kvs[0].value) + 1 if old.kvs else 1
            unchanged = api.Compare(key=b"swapped", target="VERSION", version=n - 1)
            put = api.RequestOp(request_put=api.PutRequest(key=b"swapped", value=b"%d" % n))
            return client.txn([unchanged], [put]).succeeded and n

        def by_rest():
            reply = resttest.Rest(server).post("/scripts/m/functions/incr:call", {"args": "rest"})
            assert reply.status == 200, reply.body
            return reply["result"]

        def watch_and_renew():
            assert stream.ask(self.lease).TTL == 600
            while (response := watch.next(0)) is not None:
                assert all(event.kv.mod_revision == next(revisions) for event in response.events), "the watch has a gap"

        return [("put", lambda: by_put(client)), ("put", lambda: by_put(client)), ("txn", by_txn), ("rest", by_rest),
                ("call", lambda: json.loads(begin(client, "Script/Call", name="m.incr", json=b'"call"').result().result)),
                ("branch", lambda: by_put(self.branch.on(server))), (None, watch_and_renew)]

    def run(self, name, step, progress):
        while not self.stop.is_set():
            try:
                if n := step():
                    self.raised[name].append(n)
            except (grpc.RpcError, Closed, AssertionError, OSError) as error:
                self.errors.append(str(error))
            progress[0] += 1

    def advance(self):
        goals = [progress[0] + 3 for progress in self.progress]
        wait_for("the load", lambda: all(progress[0] >= goal for progress, goal in zip(self.progress, goals, strict=True)))

    @contextlib.contextmanager
    def on(self, servers):
        self.stop, self.streams = threading.Event(), []
        steps = [step for server in servers for step in self.steps(server)]
        self.progress = [[0] for _ in steps]
        threads = [threading.Thread(target=self.run, args=(*step, progress), daemon=True)
                   for step, progress in zip(steps, self.progress, strict=True)]
        for thread in threads:
            thread.start()
        self.advance()
        yield
        self.advance()
        self.stop.set()
        for thread in threads:
            thread.join()
        for stream in self.streams:
            stream.cancel()

    def check(self, what, is_disturbed=False):
        """A loaded machine may cause further elections, and a leader that they depose fails its own clients."""
        server = self.cluster.running()[0]
        stored = {"put": retry(server.client.range, b"version").kvs[0].version,
                  "branch": retry(self.branch.on(server).range, b"version").kvs[0].version,
                  "txn": int(*value(server.client, b"swapped")), "call": int(*value(server.client, b"call")),
                  "rest": int(*value(server.client, b"rest"))}
        if self.errors and not t4test.EXHAUSTIVE and (is_disturbed or all(NO_LEADER in error for error in self.errors)):
            tap.diag("another election interfered: %s" % self.errors[0])
            return
        tap.equal(self.errors, [], what + ": no client sees an error")
        tap.equal([name for name, n in stored.items() if sorted(self.raised[name]) != list(range(1, n + 1))], [],
                  "the counters are exact, and each value went to one client")


def prepare(cluster):
    leader = cluster.settle()[0]
    retry(lambda: begin(leader.client, "Script/Load", sources=[MODULE]).result())
    begin(leader.client, "Branch/Fork", branch="side").result()
    return Load(cluster, Hosted(cluster, "side"))


def await_voters(cluster):
    wait_for("three voters", lambda: cluster.settle()[0].status().get("voters") == 3)


def depositions(servers):
    return sum(server.log().count("no longer leading") for server in servers)


def crashes(cluster, load, elections):
    is_disturbed, settled = False, collections.Counter()
    for n in range(CRASHES):
        load.branch.settle()
        servers = cluster.settle()
        victim = load.branch.leader() if n % 5 == 4 else servers[0]
        survivors = [server for server in servers if server is not victim]
        before = depositions(survivors)
        with load.on(survivors):
            settled.subtract({name: total(survivors, name) for name in ("rebuilt", "resent")})
            victim.kill()
        settled.update({name: total(survivors, name) for name in ("rebuilt", "resent")})
        is_disturbed |= depositions(survivors) > before
        victim.start(wait=False)
    tap.diag("%d responses were rebuilt, and %d writes were sent again" % (settled["rebuilt"], settled["resent"]))
    load.check("crashes of a leader that the %s elects" % elections, is_disturbed)


def broken_links(cluster):
    load = prepare(cluster)
    leader, b, c = cluster.settle()
    term = leader.status()["term"]

    def cut():
        for server in cluster.servers:
            server.cut()

    for attempt in itertools.count():
        resent, key = total([b], "resent"), b"slow/%d" % attempt
        call = begin(b.client, "Script/Call", name="m.slow", json=b'"%s"' % key)
        wait_for("the script", lambda call=call: call.done() or begin(leader.client, "Script/Running").result().scripts)
        cut()
        result = call.result().result
        wait_for("the first copy to end", lambda: not begin(leader.client, "Script/Running").result().scripts)
        if total([b], "resent") > resent:
            break
    tap.equal((result, value(c.client, key)), (b"1", [b"1"]), "a call that outlasts its connection runs again, but commits once")
    for _ in range(CRASHES):
        with load.on([b, c]):
            cut()
    load.check("broken links")
    tap.equal(leader.status()["term"], term, "the leader has stayed")


def old_format(cluster):
    leader, b, _ = cluster.start(3)
    leader.store.control("hold put wal/")
    put = begin(b.client, "KV/Put", [("t4-durability", "object")], key=b"k")
    wait_for("the commit", lambda: put.done() or b.client.range(b"k", serializable=True).count)
    leader.kill()
    tap.equal(put.exception().details(), LEADER_LOST, "in data format 6, the outcome is unknown")


with Cluster(*OPTIONS, "--elections=lock") as three:
    three.start(3)
    crashes(three, prepare(three), "lock")
with Cluster(*OPTIONS, "--elections=majority") as three:
    three.start(3)
    await_voters(three)
    crashes(three, prepare(three), "majority")
    await_voters(three)
    every_kind(three)
with Cluster(*OPTIONS, "--election-timeout=10000") as three:
    for _ in range(3):
        three.add(kind=Relayed).start(wait=False)
    broken_links(three)
with Cluster("--data-format=6") as three:
    old_format(three)
tap.done()
