#!/usr/bin/env python3
"""804_short_log.t - a follower rejoins after its log has lost its end.

Its directory then remembers a place in the store that its log no longer reaches. The store has
dropped its early log, so the follower cannot compare the two from the beginning either.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from storetest import Load, metric

tap = t4test.Tap()
NEW_MEMBER = "rejoining the cluster as a new member"
OFTEN = ["--checkpoint-interval=100ms", "--checkpoint-bytes=64KiB"]


def store(server, key):
    """Puts a key, and waits until the object store has it."""
    return retry(server.client.call, "KV/Put", api.PutRequest(key=key), metadata=[("t4-durability", "object")])


def keys(server):
    return {kv.key: kv.mod_revision for kv in retry(server.client.range, b"\0", b"\0").kvs}


def trim(cluster):
    """Starts three servers on a store without its early log. They make no further checkpoints."""
    first = cluster.add(*OFTEN).start()
    load = Load(first.address, "load")
    load.slow_down_after(400)  # the checkpointer has a low priority
    manifest = Path(cluster.store.path, "manifest+", "latest")

    def is_trimmed():
        first.client.compact(first.client.put(b"k").header.revision)
        return manifest.exists() and re.search(rb"^archive-slot [1-9]", manifest.read_bytes(), re.M)

    wait_for("the store to drop its early log", is_trimmed)
    load.finish()
    first.stop()
    first.options = [option for option in first.options if option not in OFTEN]
    first.start(wait=False)
    cluster.start(2)


def roll_back(cluster, *folders):
    leader, follower, _ = cluster.settle()
    name = " and ".join(folders)
    paths = [os.path.join(follower.data_dir, folder) for folder in folders]

    store(leader, b"kept with " + name.encode())
    keys(follower)  # waits until it has applied the put
    follower.stop()
    end = metric(leader, "t4_log_index")
    for path in paths:
        shutil.copytree(path, path + ".old")

    def remembers_more():
        follower.start(wait=False)
        cluster.settle()
        store(leader, b"lost with " + name.encode())
        keys(follower)
        follower.stop()
        memory = Path(follower.data_dir, "store-memory").read_text()
        return int(re.search(r"^last-index (\d+)", memory, re.M)[1]) > end

    wait_for("the follower to remember a place beyond the copy", remembers_more)
    for path in paths:
        shutil.rmtree(path)
        os.rename(path + ".old", path)
    warnings = follower.log().count(NEW_MEMBER)
    follower.start(wait=False)
    cluster.settle()
    tap.equal(keys(follower), keys(leader), "older %s: the follower has every key again" % name)
    tap.ok(follower.log().count(NEW_MEMBER) > warnings,
           "older %s: it does not pass for the old member" % name, follower.log_tail())


with Cluster("--election-timeout=60000", "--history-retention=0") as three:
    trim(three)
    roll_back(three, "wal", "engine")
    roll_back(three, "wal")
tap.done()
