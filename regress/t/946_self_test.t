#!/usr/bin/env python3
"""946_self_test.t - servers prove that they could stand a failure, and every page shows it if one cannot.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import pathlib
import re
import socket
import sys
import threading
from concurrent import futures

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import metrictest
import object_servers
import storetest
import t4test
from clocktest import Clock
from clustertest import Cluster, retry, wait_for
from etcdclient import Client
from fleettest import PATIENT
from resttest import Rest
from sitetest import Site, pair, t4

TAP = t4test.Tap()
CHECK = "self_test_failing"


def finding(server, *words, check=CHECK):
    """A slow machine may make doctor give up on a test that then passes."""
    def ask():
        found = json.loads(t4("doctor", "--json", "--endpoints=" + server.address, *PATIENT, *words).stdout)["findings"]
        return all(f["check"] != "not_checked" for f in found) and [next((f for f in found if f["check"] == check), {})]
    return wait_for("a verdict", ask)[0]


def pages(server):
    """/readyz, t4 status, the console's alarms and the alerts' metric."""
    code, ready = server.page("/readyz")
    return (code, ready.startswith("degraded"), CHECK in server.page("/status?format=text")[1],
            "STORE" in [alarm["name"] for alarm in Rest(server).get("/status")["alarms"]],
            metrictest.total(server, "t4_doctor_findings", check=CHECK))


def on_request():
    with Cluster("--checkpoint-interval=1s") as cluster:
        leader, follower = cluster.start(2)
        retry(leader.client.put, b"key")
        wait_for("a checkpoint", lambda: leader.status()["checkpoint_runs"])
        TAP.equal((finding(leader), pages(follower)), ({}, (200, False, False, False, 0)), "a sound cluster passes")
        before = len(follower.store.requests())
        t4("doctor", "--endpoints=" + follower.address, *PATIENT)
        TAP.equal([line.split()[0] for line in follower.store.requests()[before:] if not line.startswith("get ")],
                  ["list", "put", "remove"], "a test makes the expensive requests that costs.md says")
        idle = re.search(r"one server \| idle \| (\d+)", pathlib.Path(t4test.SRC_DIR, "sql-like-docs/guide/costs.md").read_text())[1]
        TAP.ok(int(idle) >= 2 * 10 * 24, "that page counts them for an idle server, ten times an hour", idle)
        Rest(leader).post("/branches", {"name": "preview"})
        Rest(follower, database="preview").get("/keys/key")
        follower.store.control("fail put probe/member 9999 denied")
        TAP.equal(finding(follower, "--branch=preview").get("reason"), "this server fails its self-test",
                  "a branch has its server tested, and learns no details")
        for fault, reason in [("readonly", "cannot write or delete probe/member-"), ("fail list * 9999 denied", "cannot list"),
                              ("fail get sst/ 9999 denied", "cannot read sst/"), ("fail get run/ 9999 denied", "cannot read run/"),
                              ("denied", "cannot read leader-lock")]:
            follower.store.control(fault)
            found = finding(leader)
            TAP.ok(found.get("servers") == [follower.name] and "could not take over" in found["text"] and reason in found["reason"],
                   "doctor at once finds a follower that could not take over: " + fault, found)
        TAP.equal(pages(follower), (200, True, True, True, 1), "all pages agree, and the server stays ready")
        follower.store.control()
        TAP.ok(storetest.until(lambda: pages(follower) == (200, False, False, False, 0)), "the finding ends by itself")
        follower.store.control("hold get leader-lock")
        TAP.ok(storetest.until(lambda: "not finish in time" in t4("doctor", "--endpoints=" + follower.address,
                                                                  "--command-timeout=3s").stdout),
               "a test that hangs is a finding")
        follower.store.control()
        finding(leader)
        TAP.ok(storetest.until(lambda: not list(pathlib.Path(cluster.store.path).glob("probe*/member-*"))), "no object stays")


def unasked():
    with Cluster("--scrub-interval=1s") as cluster:
        leader, follower = cluster.start(2)
        follower.store.control("readonly")
        TAP.ok(storetest.until(lambda: "cannot write" in follower.page("/readyz")[1]), "the test runs without doctor")
        TAP.ok(storetest.until(lambda: "member_unhealthy" in leader.status()["findings"]), "the leader's status shows it")


def one_write_a_second():
    with object_servers.Amazon() as amazon, storetest.AmazonStore(amazon) as store, storetest.server(store) as server:
        amazon.limits_writes = True
        server.start()
        TAP.equal([finding(server), finding(server)], [{}, {}], "the test passes on a store that takes one write a second to a name")
        TAP.equal([key for _, key in amazon.throttled if "/member-" in key], [], "and keeps to that limit, even if doctor runs twice in a row")
        TAP.equal([key for key in amazon.objects if re.search("/probe/(member|probe|race)-", key)], [], "neither it nor the probe leaves an object")


def versioning():
    with object_servers.Ceph(20) as ceph, storetest.AmazonStore(ceph) as store, storetest.server(store) as server:
        TAP.equal(finding(server.start(), check="conditions_unsafe"), {}, "a bucket of Ceph without versioning is fine")
        ceph.versioning = "Enabled"
        found = finding(server, check="conditions_unsafe")
        TAP.ok(found.get("severity") == "critical" and "versioning" in found["reason"] and "store move" in found["command"],
               "an idle server notices that versioning was switched on", found)
        TAP.equal((metrictest.total(server, "t4_doctor_findings", check="conditions_unsafe"), bool(Client(server.address).put(b"k"))), (1, True),
                  "the alerts see it, and the server goes on")
        server.stop()
        TAP.ok(server.start(wait=False).wait(60) == 1 and "versioning" in server.log_tail(2), "the next start is refused", server.log_tail())
        server.options.append("--object-store-unsafe")
        TAP.equal(finding(server.start(), check="conditions_unsafe"), {}, "unless the operator accepts the risk")


def suspended():
    clock = Clock()
    with storetest.DirStore() as store, t4test.T4(store.options(), clock.environment) as server:
        server.start()
        clock.advance(3600)  # as in a suspended machine, no timer sees that hour
        TAP.equal(Rest(server).get("/status")["alarms"], [], "a suspend raises no alarm")


def other_checks():
    with Cluster("--checkpoint-interval=1s") as cluster:
        server = cluster.add()
        server.peer = None
        server.start().store.control("fail put run/ 9999 denied")
        retry(server.client.put, b"key")
        TAP.ok(storetest.until(lambda: server.page("/readyz") == (200, "degraded: t4 doctor reports checkpoints_failing\n")),
               "/readyz shows what only doctor checks")
        TAP.equal(server.status()["findings"], ["checkpoints_failing", "same_disk"], "t4 status lists doctor's findings")


def branch_without_bucket():
    with t4test.T4() as server:
        Rest(server.start()).post("/branches", {"name": "preview"})
        said = t4("doctor", "--endpoints=" + server.address, "--branch=preview", *PATIENT).stdout
        TAP.ok("A disk failure can destroy all data" in said, "a branch is promised no more than its server", said)


def standby():
    with Site(1) as primary, Site(1) as site:
        pair(primary, site, is_named=False)
        link = storetest.Store(primary.url)
        spare = site.add(*site.naming(link))
        spare.peer = None
        wait_for("the second server", spare.start(wait=False).is_ready)
        TAP.equal(finding(spare), {}, "a standby's second server passes")
        link.control("denied")
        TAP.ok("cannot read the primary's store" in finding(spare).get("reason", ""), "unless it could not copy")
        link.close()


class Door:
    """Passes connections on to a server. Once it is shut, only the open ones go on."""

    def __init__(self, server):
        self.listener, self.target, self.is_shut = socket.create_server(("127.0.0.1", 0)), server.peer.split(":"), False
        server.options.append("--advertise-peer=127.0.0.1:%d" % self.listener.getsockname()[1])
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            near = self.listener.accept()[0]
            far = socket.socket()
            if self.is_shut or far.connect_ex((self.target[0], int(self.target[1]))):
                near.close()
                far.close()
                continue
            for ends in ((near, far), (far, near)):
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    @staticmethod
    def copy(source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


def peers():
    with Cluster("--election-timeout=200") as cluster:
        doors = [Door(cluster.add()) for _ in range(2)]
        for server in cluster.servers:
            server.start(wait=False)
        first = cluster.settle()[0]
        for door in doors:
            door.is_shut = True
        TAP.ok(storetest.until(lambda: CHECK in first.status()["findings"]) and "rejoin" in finding(first)["text"],
               "connected servers that could not connect again")
        doors[0].is_shut = False
        TAP.ok(storetest.until(lambda: not finding(first)), "one direction is enough")


with futures.ThreadPoolExecutor(5) as pool:
    for case in [pool.submit(case) for case in (peers, on_request, unasked, suspended, other_checks, branch_without_bucket, standby,
                                                one_write_a_second, versioning)
                 if case.__name__ in sys.argv or len(sys.argv) == 1]:
        case.result()
TAP.done()
