#!/usr/bin/env python3
"""803_cluster_tools.t - commands that change a store refuse to drop writes that only members have.

The election timeout is a minute, so the lead moves only when the test moves it.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from clustertest import Cluster, retry, wait_for

tap = t4test.Tap()


def t4(*words):
    done = pki.t4(*words)
    return done.returncode, done.stdout


def values_after_start(cluster, *options):
    """Starts the servers, reads the key from each, and stops them."""
    for server in cluster.servers:
        server.options += options
        server.start(wait=False)
    found = {retry(server.client.range, b"k").kvs[0].value for server in cluster.servers}
    assert all(server.stop() == 0 for server in cluster.servers)
    return found


def stop_during_handover(cluster):
    for server in cluster.servers:
        server.options.append("--follower-wait-mode=none")
        server.start(wait=False)
    old, new = cluster.settle(0)
    new.client.put(b"other")
    new.store.control("hold-answer put leader-lock")
    terms = old.log().count("no longer leading")
    old.process.terminate()
    wait_for("the swap", lambda: new.address in t4("status", "--object-store=" + cluster.store.plain_url)[1])
    new.process.terminate()
    wait_for("the old leader to notice",
             lambda: old.log().count("no longer leading") > terms or not old.running())
    new.store.control()
    old.wait()
    new.wait()


with Cluster("--election-timeout=60000", "--upload-max-age=1h") as two:
    leader, follower = two.start(2)
    url = two.store.plain_url
    store = "--object-store=" + url
    revision = follower.client.put(b"k", b"old").header.revision
    assert t4("branch", "fork", "side", "--endpoints=" + follower.address, "--command-timeout=60s")[0] == 0
    follower.client.put(b"k", b"new")
    leader.kill()
    follower.kill()

    move = ("store", "move", store, "--to=" + url + "-moved")
    restore = ("restore", "--in-place", store, "--to-revision=%d" % revision)
    for command in (move, restore, ("branch", "promote", store, "--force", "side")):
        status, said = t4(*command)
        tap.ok(status == 1 and leader.address in said,
               "t4 %s %s refuses the store of a crashed cluster" % command[:2], said)
    tap.equal(values_after_start(two), {b"new"}, "the cluster still has its last write")

    status, said = t4(*restore)
    tap.ok(status == 0 and values_after_start(two) == {b"old"}, "a stopped cluster can be restored", said)
    t4("branch", "unfork", store, "side")
    stop_during_handover(two)
    status, said = t4(*move)
    tap.ok(status == 0 and values_after_start(two, "--object-store=fault+" + url + "-moved") == {b"old"},
           "and moved, even if its last server was stopped during a handover", said)
tap.done()
