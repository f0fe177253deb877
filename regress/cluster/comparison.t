#!/usr/bin/env python3
"""comparison.t - those cells of the README's comparison with etcd that no other test shows.

t4 runs with its default timings. etcd's full disk is a tmpfs, which needs root.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import error_of
from etcdclient import Client, api
from outagetest import agree, put
from reseedtest import t4
from storetest import metric

TAP = t4test.Tap()


def takes_writes(client):
    return client.begin("KV/Put", api.PutRequest(key=b"probe"), timeout=5).exception() is None


def sixteen():
    with Cluster() as cluster:
        for _ in range(16):
            cluster.add().start(wait=False)
        servers = cluster.settle(syncing=9)
        for server in servers:
            put(server, b"by/" + server.name.encode())
        leader, *others = servers
        leader.kill()
        TAP.equal({retry(server.client.prefix, b"by/").count for server in others}, {16},
                  "16 servers take writes, and keep them through a failover")
        TAP.ok(agree(*others), "their histories agree")


def three_disks():
    with Cluster() as cluster:
        leader, follower, _ = cluster.start(3)
        # Without the bucket, the leader cannot drop the silent follower.
        with cluster.store_outage(), follower.frozen():
            TAP.ok(not takes_writes(leader.client), "a write waits for the third server")


def one_survivor():
    with Cluster() as cluster:
        leader, follower, survivor = cluster.start(3)
        put(leader, b"before")
        leader.kill()
        follower.kill()
        put(survivor, b"after")
        TAP.equal(survivor.client.range(b"before").count, 1, "one follower of three servers takes over by itself")


def all_disks():
    with Cluster() as cluster:
        leader = cluster.start(3)[0]
        revision = put(leader, b"old")
        wait_for("the upload", lambda: metric(leader, "t4_store_revision") >= revision, seconds=12)
        t4test.kill_together(cluster.servers)
        for server in cluster.servers:
            shutil.rmtree(server.data_dir)
        t4("recover", "--object-store=" + cluster.store.plain_url, "--accept-loss", "--take-over-now")
        leader.start()
        TAP.equal(retry(leader.client.range, b"old").count, 1, "after about ten seconds, a write survives all disks")


def etcd_majority():
    with contextlib.ExitStack() as stack:
        members = {name: stack.enter_context(t4test.Etcd()) for name in "abc"}
        peers = ",".join(f"{name}={member.peer}" for name, member in members.items())
        for name, member in members.items():
            member.options += ["--name=" + name, "--initial-cluster=" + peers]
            member.start(wait=False)
        members["a"].wait_ready()
        client = Client(members["a"].address)
        members["b"].kill()
        retry(client.put, b"two")
        members["c"].kill()
        TAP.ok(not takes_writes(client), "etcd takes writes with two members of three, but not with one")


def etcd_mirror():
    with t4test.Etcd().start() as source, t4test.Etcd().start() as target:
        old, new, key = Client(source.address), Client(target.address), b"k" * 2**20
        TAP.equal(error_of(lambda: old.put(key)), None, "etcd takes a key of 1 MiB")
        revision = old.put(key, lease=old.lease_grant(600).ID).header.revision
        with subprocess.Popen([t4test.ETCD_DIR + "/etcdctl", "--endpoints=" + source.address, "--dial-timeout=60s",
                               "make-mirror", target.address]) as mirror:
            try:
                copy, = wait_for("the copy", lambda: new.range(key).kvs)
            finally:
                mirror.kill()
        TAP.ok(copy.mod_revision != revision and copy.lease == 0, "make-mirror copies neither its revision nor its lease")


class SmallEtcd(t4test.Etcd):
    def argv(self):
        script = 'mkdir data && mount -t tmpfs -o size=160m,mode=700 tmpfs data && exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, "sh", *super().argv()]


def etcd_full_disk():
    with SmallEtcd().start() as etcd:
        client = Client(etcd.address)
        wait_for("a refusal", lambda: error_of(lambda: client.put(b"key", bytes(2**20))))
        TAP.ok(etcd.wait() != 0 and "no space left" in etcd.log(), "etcd exits on a full disk", etcd.log_tail())


for part in sixteen, three_disks, one_survivor, all_disks, etcd_majority, etcd_mirror, etcd_full_disk:
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
