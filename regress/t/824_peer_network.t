#!/usr/bin/env python3
"""824_peer_network.t - the names and addresses of peers, their list, their metrics, and what must not delay a stop.

regress/preload/hosts.c stands in for the name server.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import metrictest
import pki
import t4test
from authtest import OK, outcome
from clustertest import Cluster, wait_for
from outagetest import MAJORITY, put, voters

tap = t4test.Tap()
PATIENT = "--election-timeout=60000"


class Names(tempfile.TemporaryDirectory):
    def __enter__(self):
        return self

    def serve(self, server):
        preload = os.environ.get("LD_PRELOAD", "") + " " + t4test.BUILD_DIR + "/regress/preload/hosts.so"
        server.environment.update(LD_PRELOAD=preload.strip(), HOSTS_DIR=self.name)
        return server

    def point(self, name, target):
        os.symlink(target, self.name + "/new")
        os.rename(self.name + "/new", os.path.join(self.name, name))

    def wait_asked(self, name):
        wait_for("a lookup", lambda: os.path.exists("%s/%s.asked" % (self.name, name)))


def series(server, metric, label):
    return {int(labels[label], 16): value for name, labels, value in metrictest.samples(metrictest.page(server))
            if name == "etcd_network_" + metric}


def metrics_and_removal():
    with Cluster(PATIENT) as cluster:
        a, b, c = cluster.start(3)
        ids = [server.id() for server in (a, b, c)]
        tap.equal(series(a, "known_peers", "Remote"), dict.fromkeys(ids, 1), "every member is a known peer")
        tap.equal(series(a, "active_peers", "Remote"), dict.fromkeys(ids[1:], 1), "the others are active")
        a.client.put(b"k", b"v" * 100000)
        tap.ok(series(a, "peer_sent_bytes_total", "To")[ids[1]] > 100000 > series(b, "peer_sent_bytes_total", "To")[ids[0]]
               and series(b, "peer_received_bytes_total", "From")[ids[0]] > 100000, "bytes count by peer and direction")
        tap.ok(wait_for("a sample", lambda: series(a, "peer_round_trip_time_seconds_sum", "To")[ids[1]]),
               "round trips are measured")
        c.stop()
        wait_for("an inactive peer", lambda: series(a, "active_peers", "Remote") == {ids[1]: 1, ids[2]: 0})
        tap.ok(series(a, "disconnected_peers_total", "Remote")[ids[2]] >= 1, "a stopped peer counts as disconnected")
        b.etcdctl("member", "remove", "%x" % ids[2])
        tap.ok(wait_for("the removal", lambda: set(series(a, "known_peers", "Remote")) == set(ids[:2])),
               "a removed one is no longer listed")

        a.store.control("hold-answer put leader-lock")  # so that the stop lasts
        b.store.control("hold-answer put leader-lock")
        a.etcdctl("member", "remove", "%x" % ids[1])
        wait_for("the stop to begin", lambda: "INFO stopping" in b.log())
        b.process.terminate()
        a.store.control()
        b.store.control()
        tap.equal(b.wait(), 0, "one SIGTERM does not cut short the stop of a removed server")


def silent_name_server():
    with Names() as names, Cluster(PATIENT) as cluster:
        names.point("b.test", "127.0.0.1")
        a = names.serve(cluster.add()).start()
        b = cluster.add()
        b.options.append("--advertise-peer=b.test:" + b.peer.split(":")[1])
        b.start().stop()
        names.point("b.test", "silent")
        names.wait_asked("b.test")
        tap.equal(a.stop(), 0, "a stop does not wait for the lookup of a peer")

        for name, option in [("etcd.test", "--mirror=https://etcd.test:2379"), ("self.test", "--listen=self.test:3379")]:
            names.point(name, "silent")
            with names.serve(t4test.T4([option])) as server:
                server.start(wait=False)
                names.wait_asked(name)
                tap.equal(server.stop(), 0, "nor for that of " + option.split("=")[0])


def stale_names():
    """A rolling update: each server returns at a new address, and the name server lags behind."""
    with Names() as names, Cluster(PATIENT) as cluster:
        for _ in range(2):
            server = names.serve(cluster.add())
            names.point(server.name + ".test", "127.0.0.1")
            server.options.append("--advertise-peer=%s.test:%s" % (server.name, server.peer.split(":")[1]))
            server.start(wait=False)
        cluster.settle()
        for address, what in ("127.0.0.2", "has old addresses"), ("127.0.0.3", "is silent"):
            for server in cluster.servers:
                server.stop()
                server.peer = address + ":" + server.peer.split(":")[1]
                server.start(wait=False)
                cluster.settle()
            tap.ok(all(server.client.put(b"k") for server in cluster.servers), "servers meet while the name server " + what)
            for server in cluster.servers:
                names.point(server.name + ".test", "silent")
        for server in cluster.servers:
            server.stop()
        said = pki.t4("verify", "--object-store=" + cluster.store.plain_url).stdout
        tap.ok(re.search(r"unknown keys +0\n", said), "t4 verify knows the object with the addresses", said)


def same_address():
    with Cluster(PATIENT) as cluster:
        a, _ = cluster.start(2)  # the follower passes on that the list has changed
        b = cluster.add("--advertise-peer=" + a.peer).start(wait=False)
        wait_for("the new server", lambda: "joining the cluster" in b.log())
        tap.ok(re.search("WARN .*same peer address name=%s .*--advertise-peer" % a.name, b.log()),
               "a server that takes another's address says so", b.log())
        tap.ok(wait_for("a warning", lambda: re.search("same peer address name=c .*--advertise-peer", a.log())),
               "so does the other one")


def list_without_bucket():
    """A member is replaced while the bucket refuses one follower."""
    def known(server):
        return set(series(server, "known_peers", "Remote"))

    with Cluster(*MAJORITY) as cluster:
        a, b, c = voters(cluster)
        old, stored = c.id(), Path(cluster.store.path, "servers")
        b.kill()
        d = cluster.add().start()
        new, earlier = d.id(), stored.read_bytes()
        b.store.control("denied")
        b.start(wait=False)
        tap.ok(wait_for("the new member", lambda: new in known(b)), "a server that starts without the bucket learns of a new member")
        wait_for("four voters", lambda: b.is_ready() and b.status().get("voters") == 4)

        def b_follows():
            """A busy machine may elect it."""
            return not b.leads() or outcome(b.client, "Maintenance/MoveLeader", targetID=new) == OK

        wait_for("the removal", lambda: b_follows() and re.search(
            OK + "|not found", outcome(a.client, "Cluster/MemberRemove", ID=old)))
        tap.ok(wait_for("the news", lambda: "removed-server" in Path(b.data_dir, "servers").read_text()),
               "it learns of a removal too, and keeps the list for its next start")
        wait_for("the exit", lambda: not c.running())
        c.kill()
        wait_for("three voters", lambda: b.status().get("voters") == d.status().get("voters") == 3)
        warning = "cannot refresh the list of servers"
        code, text = wait_for("a warning", lambda: b_follows() and warning in (page := b.page("/readyz"))[1] and page)
        tap.ok(code == 200 and text.startswith("degraded") and metrictest.total(b, "t4_store_degraded") == 1,
               "it stays ready, but /readyz and the metric say degraded", text)
        tap.ok(wait_for("a finding", lambda: b_follows() and
                        "could not take over" in pki.t4("doctor", "--endpoints=" + b.address).stdout),
               "t4 doctor says what that means")
        a.kill()
        tap.ok(put(b, b"k"), "it and the new member are a majority")
        stored.with_name("earlier").write_bytes(earlier)
        stored.with_name("earlier").rename(stored)
        b.store.control()
        tap.ok(wait_for("the bucket's list", lambda: old in known(b)), "the bucket wins once it answers, even with an older list")
        tap.ok(wait_for("the recovery", lambda: metrictest.total(b, "t4_store_degraded") == 0), "and the metric recovers")


metrics_and_removal()
list_without_bucket()
stale_names()
same_address()
silent_name_server()
tap.done()
