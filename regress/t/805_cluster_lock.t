#!/usr/bin/env python3
"""805_cluster_lock.t - the members of a cluster obey the data format and the marks of the lock.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from upgrade import command, identity, refusal, rows

TAP = t4test.Tap()


def formats(cluster):
    """Of the store, and of each directory."""
    stored = rows("status", "--json", "--object-store=" + cluster.store.plain_url)[0]["data_format"]
    return [stored] + [int(identity(server)[0].split()[1]) for server in cluster.servers]


def raising():
    with Cluster("--data-format=6") as cluster:
        leader, raiser, absent = cluster.start(3)
        raiser.options[raiser.options.index("--data-format=6")] = "--data-format=7"
        raiser.restart(False)
        cluster.settle()
        absent.stop()
        shutil.rmtree(absent.data_dir)
        absent.options.remove("--data-format=6")
        absent.start()
        cluster.settle()
        retry(leader.client.put, b"before", b"1")
        TAP.equal(formats(cluster), [6] * 4, "a follower with --data-format=7 raises nothing, nor does one with a new disk")
        absent.kill()
        cluster.settle()
        leader.etcdctl("move-leader", "%x" % raiser.id())
        wait_for("the new leader", raiser.leads)
        retry(raiser.client.put, b"after", b"2")
        retry(leader.client.range, b"after")
        TAP.equal((formats(cluster)[0], identity(raiser)[0], identity(leader)[0]),
                  (7, "t4-identity 7", "t4-identity 7"),
                  "its election raises the store, and a running follower goes along")
        absent.start()
        cluster.settle()
        TAP.equal(formats(cluster), [7] * 4, "so does a server that was down")
        raiser.kill()
        retry(absent.client.put, b"later", b"3")
        TAP.equal((formats(cluster), len(retry(absent.client.range, b"a", b"z").kvs)), ([7] * 4, 3),
                  "a leader without the flag keeps the format and the keys")


def replaced_parent():
    with Cluster() as cluster:
        first, second = cluster.start(2)
        store = "--object-store=" + cluster.store.plain_url
        retry(first.client.put, b"k", b"old")
        command("branch", "fork", "next", "--endpoints=" + first.address)
        second.stop()
        first.stop()
        done = command("branch", "promote", "next", store)
        assert done.returncode == 0, done.stderr
        for server in (first, second):
            open(server.log_path, "w").close()
            TAP.ok("branch next has replaced" in refusal(server) and
                   "listening" not in server.log(), "a member of a replaced parent does not start",
                   server.log_tail())
        open(first.log_path, "w").close()
        first.store.control("outage")
        first.start(wait=False)
        wait_for("a start without the store", lambda: "needs the object store" in first.log())
        first.store.control()
        wait_for("its exit", lambda: not first.running())
        TAP.ok("branch next has replaced" in first.log(),
               "one that started during an outage of the store stops when it reads the lock")


if t4test.subject() is None:
    TAP.skip_all("no t4 in " + t4test.BUILD_DIR)
raising()
replaced_parent()
TAP.done()
