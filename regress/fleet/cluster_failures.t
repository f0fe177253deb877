#!/usr/bin/env python3
"""cluster_failures.t - many awake databases on three servers, and what can go wrong with them.

    cluster_failures.t [DATABASES [STORY...]]

SPDX-License-Identifier: Apache-2.0
"""

import collections
import concurrent.futures
import glob
import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import metrictest
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import Client, api
from hostedtest import Hosted, t4

tap = t4test.Tap()
N = int(sys.argv[1]) if len(sys.argv) > 1 else 100


def fork(cluster, name):
    result = t4(cluster.running()[0], "branch", "fork", name)
    assert result.returncode == 0, result.stdout
    return Hosted(cluster, name)


def slow_store(cluster):
    for server in cluster.servers:
        server.store.control("latency 25")


def each(function, items):
    with concurrent.futures.ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(function, items))


def awake(server):
    return len(os.listdir(server.data_dir + "/awake"))


def leaders(server, databases):
    return [retry(database.on(server).status).leader for database in databases]


def many():
    with Cluster() as cluster:
        a, b, c = cluster.start(3)
        databases = [fork(cluster, "b%d" % i) for i in range(N)]
        for database in databases:
            retry(database.on(b).put, b"k", b"0")
        for database in databases:
            database.settle()
        first = leaders(b, databases)
        shares = collections.Counter(first)
        tap.ok(len(shares) == 3 and min(shares.values()) >= N // 8, "the leaders are spread, though one server woke them all", shares)

        slow_store(cluster)
        each(lambda database: database.on(a).put(b"last", b"acknowledged"), databases)
        a.kill()
        each(lambda database: retry(database.on(b).put, b"k", b"1"), databases)
        tap.ok(all(database.get(c, b"last") == [b"acknowledged"] for database in databases), "a server dies, and nothing is lost")
        a.start()
        tap.ok(wait_for("the leads to return", lambda: leaders(b, databases) == first), "it gets its leads back")

        for database in databases:
            database.settle()
            database.on(b).put(b"k", b"2")
        t4test.kill_together(cluster.servers)
        for server in cluster.servers:
            server.start(wait=False)
        tap.ok(all(each(lambda database: database.get(c, b"k") == [b"2"], databases)), "all three die, and nothing is lost")
        tap.ok(not any("going on alone" in server.log() for server in cluster.servers),
               "no database goes on without a member's log")
        tap.equal([server.stop() for server in cluster.servers], [0, 0, 0], "they stop one after the other")
        tap.ok(not any("could not leave" in server.log() for server in cluster.servers), "and each leaves all sync sets")


def wakes():
    with Cluster("--sleep-after=300ms", "--upload-max-age=100ms") as cluster:
        cluster.start(3)
        databases = [fork(cluster, "b%d" % i) for i in range(6)]
        for database in databases:
            database.on(cluster.servers[0]).put(b"k", b"v")
        wait_for("sleep", lambda: not any(awake(server) for server in cluster.servers))
        tap.equal([database.on(server).range(b"k").count for database, server in zip(databases, cluster.servers * 2)], [1] * 6,
                  "any server wakes a sleeper")

        # Each write comes about when the database closes.
        branch = databases[0]
        for i in range(12):
            wait_for("a server to close it", lambda: not all(awake(server) for server in cluster.servers))
            revision = branch.on(cluster.servers[i % 3]).put(b"n", b"%d" % i).header.revision
        found = branch.on(cluster.servers[0]).range(b"n").kvs[0]
        tap.equal((found.version, found.mod_revision), (12, revision), "a write that meets a closing database runs exactly once")

        wait_for("sleep", lambda: not any(awake(server) for server in cluster.servers))
        revisions = each(lambda server: retry(databases[1].on(server).put, b"k", b"v").header.revision, cluster.servers)
        tap.equal((len(set(revisions)), databases[1].on(cluster.servers[0]).range(b"k").kvs[0].mod_revision), (3, max(revisions)),
                  "three servers wake it at once, and their writes have one order")


def outage():
    with Cluster("--sleep-after=2s", "--upload-max-age=100ms") as cluster:
        a, b, c = cluster.start(3)
        sleeper, branch = fork(cluster, "sleeper"), fork(cluster, "awake")
        branch.settle()
        with cluster.store_outage():
            try:
                sleeper.on(b).range(b"k")
                why = ""
            except grpc.RpcError as error:
                why = error.details()
            tap.ok("cannot serve sleeper" in why and "store" in why, "without the store a sleeper cannot wake, and says why", why)
            time.sleep(5)  # longer than --sleep-after
            tap.ok(all(branch.on(server).put(b"k", b"v") for server in (a, b, c)), "an awake one stays awake, and takes writes")
        tap.ok(retry(sleeper.on(b).put, b"k", b"v"), "the sleeper wakes when the store is back")


def damage():
    with Cluster("--sleep-after=1s", "--upload-max-age=100ms") as cluster:
        cluster.start(3)
        branch = fork(cluster, "preview")
        branch.on(cluster.servers[0]).put(b"k", b"v")
        leader = branch.settle()
        other = next(server for server in cluster.servers if server is not leader)
        wait_for("sleep", lambda: not any(awake(server) for server in cluster.servers))
        with open(glob.glob(leader.data_dir + "/db/*/identity")[0], "w") as identity:
            identity.write("damaged\n")
        os.mkdir(os.path.dirname(identity.name) + ".damaged")  # or it would repair itself
        tap.equal(branch.get(other, b"k"), [b"v"], "if the preferred server cannot open a database, a peer leads it")
        try:
            branch.on(leader).range(b"k")
            why = ""
        except grpc.RpcError as error:
            why = error.details()
        tap.ok("damaged" in why and leader.client.put(b"k", b"main"), "that server says why, and serves main", why)


def replica():
    with Cluster("--sleep-after=1s", "--upload-max-age=100ms") as cluster:
        a, b = cluster.start(2)
        far = cluster.add("--replica").start()
        databases = [fork(cluster, "b%d" % i) for i in range(6)]
        for database in databases:
            database.on(far).put(b"k", b"v")
        tap.ok(far.id() not in leaders(far, databases), "a replica wakes databases and forwards their writes, but leads none")
        tap.ok(wait_for("sleep", lambda: not any(awake(server) for server in cluster.servers)), "they fall asleep there too")
        branch = databases[0]
        watch = branch.on(a).watch_stream(metadata=[branch.header])
        watch.created(b"k")
        a.client.call("Cluster/MemberPromote", api.MemberPromoteRequest(ID=far.id()))
        tap.ok(branch.settle(), "after its promotion it joins the sync set of an awake branch")
        a.client.call("Cluster/MemberRemove", api.MemberRemoveRequest(ID=b.id()))
        tap.equal((b.wait(), bool(retry(branch.on(far).put, b"k", b"w"))), (0, True), "a removed server leaves the branch, which goes on")


def frozen():
    with Cluster("--sleep-after=1s", "--upload-max-age=100ms") as cluster:
        cluster.start(3)
        branch = fork(cluster, "preview")
        leader = branch.settle()
        other, third = (server for server in cluster.servers if server is not leader)
        with leader.frozen():
            retry(branch.on(other).put, b"k", b"new")
            tap.ok(wait_for("sleep", lambda: not awake(other) and not awake(third)), "a frozen server does not keep a database awake")
        tap.equal(branch.get(leader, b"k"), [b"new"], "and has the newest write when it thaws")


def two_die():
    with Cluster() as cluster:
        a, b, c = cluster.start(3)
        databases = [fork(cluster, "b%d" % i) for i in range(6)]
        for database in databases:
            database.on(a).put(b"k", b"0")
        for database in databases:
            database.settle()
            database.on(a).put(b"last", b"acknowledged")
        a.kill()
        b.kill()
        tap.ok(all(retry(database.on(c).put, b"k", b"1") and database.get(c, b"last") == [b"acknowledged"] for database in databases),
               "two of three die, and the last one commits through the store")
        # A write may commit in the store before the lock drops the dead members.
        tap.ok(wait_for("the metric", lambda: metrictest.total(c, "t4_fleet_troubled_databases", problem="bucket_commits") == 6),
               "the metric for the alert counts them")


def own_server():
    with Cluster() as cluster:
        a, b, c = cluster.start(3)
        branch = fork(cluster, "preview")
        branch.settle()
        branch.on(b).put(b"k", b"cluster")
        with t4test.T4(["--object-store=" + cluster.store.plain_url, "--branch=preview"]) as own:
            own.start(wait=False).wait_ready(180)
            client = Client(own.address)
            tap.equal(client.range(b"k").kvs[0].value, b"cluster", "the cluster yields an awake branch to t4 run --branch")
            try:
                branch.on(c).put(b"k", b"lost")
                why = ""
            except grpc.RpcError as error:
                why = error.details()
            tap.ok("in use" in why and client.put(b"k", b"own"), "and does not take it back meanwhile", why)
            client.close()
            own.stop()
        tap.equal([branch.get(server, b"k") for server in (a, b, c)], [[b"own"]] * 3, "afterwards it serves the branch again")


for story in (many, wakes, outage, damage, replica, frozen, two_die, own_server):
    if story.__name__ in (sys.argv[2:] or [story.__name__]):
        story()
tap.done()
