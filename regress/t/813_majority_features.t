#!/usr/bin/python3
"""813_majority_features.t - recovery, restores, repairs and fleets with --elections=majority.

Arguments select cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import pathlib
import sys
import traceback

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from reseedtest import t4

JUMP = 1 << 36


def put(server, key):
    return retry(server.client.put, key).header.revision


def upload(server, key):
    return retry(server.client.call, "KV/Put", api.PutRequest(key=key), metadata=[("t4-durability", "object")]).header.revision


def keys(server):
    return {kv.key for kv in retry(server.client.range, b"\0", b"\0").kvs}


def has_votes(folder):
    return b" votes\n" in pathlib.Path(folder, "leader-lock").read_bytes()


def settle(cluster):
    """Waits until all servers and the store know the voters."""
    wait_for("the votes", lambda: has_votes(cluster.store.path))
    for server in cluster.running():
        upload(server, b"stored")
        keys(server)
    return cluster.settle()


def start(cluster):
    cluster.start(3)
    return settle(cluster)


def kill(servers):
    for server in servers:
        server.kill()


def restart(servers, *options):
    for server in servers:
        server.options = [word for word in server.options if word.split("=")[0] not in {o.split("=")[0] for o in options}]
        server.options += options
        server.start(wait=False)


def on_store(cluster, *words, **expected):
    return t4(*words, "--object-store=" + cluster.store.plain_url, **expected)


def lone_survivor(cluster):
    """t4 recover --alone keeps the survivor's log, and voters that went on elsewhere give way"""
    a, b, c = start(cluster)
    for server in (a, b, c):
        server.store.control("outage")
    put(c, b"survivor's")
    keys(c)
    kill([a, b, c])
    restart([a, b], "--member-wait=1s")
    lost = put(a, b"lost")
    assert lost > JUMP
    with a.frozen(), b.frozen():
        c.store.control()
        restart([c], "--member-wait=1s")
        assert "add --alone" in on_store(cluster, "recover") and has_votes(cluster.store.path)
        on_store(cluster, "recover", "--alone", "--accept-loss", status=2)
        assert "may be lost: acknowledged writes" in on_store(cluster, "recover", "--alone", "--take-over-now")
        assert put(c, b"alone") > lost + JUMP
    wait_for("the old voters", lambda: not a.leads() and not b.leads())
    put(c, b"later")
    for server in (a, b):
        server.store.control()
    for server in settle(cluster):
        assert keys(server) == {b"stored", b"survivor's", b"alone", b"later"}
    assert list(pathlib.Path(a.data_dir).glob("divergent-*"))


def no_survivor(cluster):
    """without any disk, t4 recover --accept-loss continues from the store"""
    kill(start(cluster))
    single = cluster.add("--take-over-now")
    single.peer = None
    single.start(wait=False)
    assert single.wait(60) == 1 and "--elections=lock" in single.log()
    assert "lost: all later writes" in on_store(cluster, "recover", "--accept-loss", "--take-over-now")
    new = cluster.add().start()
    assert put(new, b"new") > 2 * JUMP and keys(new) == {b"stored", b"new"}


def run(case):
    try:
        with Cluster("--elections=majority", "--member-wait=forever") as cluster:
            case(cluster)
    except Exception:
        return traceback.format_exc()
    return ""


CASES = [lone_survivor, no_survivor]
CASES = [case for case in CASES if case.__name__ in sys.argv or len(sys.argv) == 1]
TAP = t4test.Tap()
with concurrent.futures.ThreadPoolExecutor(3) as pool:
    for test, failure in zip(CASES, pool.map(run, CASES), strict=True):
        TAP.ok(not failure, test.__doc__, failure)
TAP.done()
