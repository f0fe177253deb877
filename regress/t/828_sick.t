#!/usr/bin/env python3
"""828_sick.t - a half-broken server leaves the sync set, or gives up the lead.

The simulator has the timing, and the cases in which nothing may move.  In play() the election timeout is
a minute, so only the servers' fitness moves the lead.  In a fleet, such a server holds up no tenant.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import os
import sys
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk
from etcdclient import api, grpc
from fleettest import PATIENT, FleetCluster
from sitetest import t4
from storetest import until

tap = t4test.Tap()


def write_until(what, server, condition):
    wait_for(what, lambda: retry(server.client.put, b"k") and condition())


def slow_disks(cluster, disks, elections):
    a, b, c = cluster.settle()
    disks[a].says("slow")
    write_until("another leader", b, lambda: b.leads() or c.leads())
    tap.ok(until(lambda: "its disk is far slower" in a.log()), elections + ": a leader with a slow disk hands over, and says why")
    if elections == "majority":
        return
    disks[a].good()
    leader, other = (b, c) if b.leads() else (c, b)
    write_until("its return", leader, lambda: leader.status()["sync_members"] == 3)

    disks[other].says("slow")
    reason = f'member={other.id():x} reason="it stores writes far more slowly'
    write_until("the drop", leader, lambda: reason in leader.log() and leader.status()["sync_members"] == 2)
    with other.frozen():
        tap.ok(leader.client.put(b"k"), "writes do not wait for a slow follower")
    write_until("its own report", leader, lambda: "far more slowly" in other.page("/readyz")[1])
    advice = t4("doctor", "--json", "--endpoints=" + leader.address, *PATIENT).stdout
    tap.ok("sync_set_small" in advice, "t4 doctor reports the smaller sync set", advice)


def starved_leader(cluster, _disks, elections):
    a, b, c = cluster.settle()

    def has_moved():
        """The leader runs only until it has answered the last write, so its followers always wait for it."""
        with a.frozen():
            put = b.client.begin("KV/Put", api.PutRequest(key=b"k"))
            with contextlib.suppress(grpc.FutureTimeoutError):
                put.exception(0.3)
        put.exception()
        return b.leads() or c.leads()

    wait_for("another leader", has_moved)
    tap.ok(until(lambda: "it answers far more slowly" in a.log()), elections + ": a leader that rarely runs hands over, and says why")


def tests_of(server):
    return sum(line.startswith("put") and "probe/member-" in line for line in server.store.requests())


def refusing_bucket(cluster, _disks, elections):
    a, b, c = cluster.settle()
    term = a.client.put(b"k").header.raft_term
    for server in (a, b, c):
        server.store.control("readonly")
    write_until("the tests of the bucket", a, lambda: min(tests_of(server) for server in (a, b, c)) >= 4)
    tap.equal(a.client.put(b"k").header.raft_term, term, elections + ": the lead stays if the bucket refuses all servers")
    tap.ok("hands over" not in a.log(), "and writes do not pause for an attempt")
    c.store.control()
    wait_for("the handover", c.leads)
    stored = c.client.call("KV/Put", api.PutRequest(key=b"k"), metadata=[("t4-durability", "object")], timeout=120)
    tap.equal(stored.header.raft_term, term + 1, "it moves straight to the one server that can upload")


def hanging_bucket(cluster, _disks, _elections):
    a, b, c = cluster.settle()
    a.store.control("hold any *")
    write_until("the handover", b, lambda: b.leads() or c.leads())
    tap.ok(until(lambda: "only it cannot write to the object store" in a.log()), "a leader whose requests to the bucket hang hands over too")


def put(server, database):
    return server.rest(database).put("/keys/k", b"v").status in (200, 201)


def create(server, name, sleep):
    wait_for(name, lambda: server.admin.post("/databases", {"name": name, "no_auth": True, "sleep": sleep}).status in (200, 201, 409))


def endless_opening(elections):
    with FleetCluster("--member-wait=3s", "--elections=" + elections) as fleet:  # a peer says once a second that it is opening
        a, b, c = fleet.start(3)
        create(a, "blue", "never")
        joined = "database=blue members=3" if elections == "lock" else "elects the leader database=blue"
        wait_for("three members", lambda: put(a, "blue") and put(c, "blue") and joined in a.log() + b.log() + c.log())
        for server in (a, b, c):
            server.pause()
        t4test.kill_together([a, b, c])
        identity, = glob.glob(c.data_dir + "/db/*/identity")
        os.unlink(identity)
        os.mkfifo(identity)  # opening it hangs
        for server in (a, b, c):
            server.start(wait=False)
        tap.ok(wait_for("blue", lambda: put(a, "blue")), elections + ": a tenant goes on without a server that never finishes opening it")


def endless_closing():
    with FleetCluster("--sleep-after=1s") as fleet:
        a, b = fleet.start(2)
        c = fleet.add("--replica")  # so that it never leads
        disk = Disk(c)
        c.start()
        disk.says("engine")
        for name, sleep in (("idle", "auto"), ("gone", "never")):
            create(a, name, sleep)
            wait_for(name, lambda name=name: put(c, name))
        tap.ok(wait_for("the drop", lambda: a.t4("database", "drop", "gone", *PATIENT)[0] == 0 or a.rest("gone").get("/keys/k").status == 404),
               "a drop goes on without a server that cannot close the tenant")
        tap.ok(wait_for("sleep", lambda: all(server.show("idle").get("run_state") == "asleep" for server in (a, b))), "and so does sleep")


def play(part, elections):
    with Cluster("--election-timeout=60000", "--elections=" + elections, "--upload-max-age=200ms", "--object-store-timeout=2s") as cluster:
        disks = {server: Disk(server) for server in [cluster.add() for _ in range(3)]}
        for server in disks:
            server.start(wait=False)
        wait_for("the voters", lambda: elections == "lock" or cluster.settle()[0].status().get("voters") == 3)
        part(cluster, disks, elections)


STORIES = [(part, elections) for part in (slow_disks, starved_leader, refusing_bucket) for elections in ("lock", "majority")] + [(hanging_bucket, "lock")]
JOBS = [(play, *row) for row in STORIES] + [(endless_opening, "lock"), (endless_opening, "majority"), (endless_closing,)]
with ThreadPoolExecutor(len(JOBS)) as pool:
    for story in [pool.submit(*job) for job in JOBS]:
        story.result()
tap.done()
