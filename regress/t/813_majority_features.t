#!/usr/bin/env python3
"""813_majority_features.t - recovery, restores, repairs and fleets with --elections=majority.

Arguments select cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import pathlib
import shutil
import subprocess
import sys
import traceback

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk
from etcdclient import api
from fleettest import FleetMember
from reseedtest import directories, endpoints, reseed, t4, wipe
from resttest import Rest
from storetest import metric

JUMP, PATIENT = 1 << 36, "--command-timeout=60s"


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


def restart(servers, *options):
    for server in servers:
        server.options = [word for word in server.options if word.split("=")[0] not in {o.split("=")[0] for o in options}]
        server.options += options
        server.start(wait=False)


def on_store(cluster, *words, **expected):
    return t4(*words, "--object-store=" + cluster.store.plain_url, **expected)


def lone_survivor(cluster):
    """t4 recover --alone keeps the survivor's log, no snapshot lacks that, and voters that went on elsewhere give way"""
    a, b, c = start(cluster)
    for server in (a, b, c):
        server.store.control("outage")
    put(c, b"survivor's")
    keys(c)
    t4test.kill_together([a, b, c])
    disks = [Disk(a), Disk(b)]
    for disk in disks:
        disk.says("copy")  # so that they keep their own history
    restart([a, b], "--member-wait=1s")
    lost = put(a, b"lost")
    assert lost > JUMP
    with a.frozen(), b.frozen():
        c.store.control()
        restart([c], "--member-wait=1s")
        wait_for("its old state", lambda: c.client.range(b"stored", serializable=True))
        save = ["snapshot", "save", c.directory + "/snapshot", "--consistency=s", endpoints([c]), PATIENT]
        assert "t4 recover" in t4(*save, status=1) and not os.path.exists(save[2])
        assert "--alone" in on_store(cluster, "recover", endpoints([c])) and has_votes(cluster.store.path)
        on_store(cluster, "recover", "--alone", "--accept-loss", status=2)
        assert "may be lost: acknowledged writes" in on_store(cluster, "recover", "--alone", "--take-over-now")
        assert put(c, b"alone") > lost + JUMP
        t4(*save)
    wait_for("the new term", lambda: all(os.path.exists(disk.path + ".hung") for disk in disks))
    with c.frozen():  # a restart makes them forget it, and they elect each other in a still higher term
        t4test.kill_together([a, b])
        restart([a, b])
        put(a, b"lost")
    wait_for("the old voters", lambda: not a.leads() and not b.leads())
    put(c, b"later")
    for disk in disks:
        disk.good()
    for server in (a, b):
        server.store.control()
    for server in settle(cluster):
        assert keys(server) == {b"stored", b"survivor's", b"alone", b"later"}
    assert " saved=" in a.log()


def no_survivor(cluster):
    """without any disk, t4 recover --accept-loss continues from the store, and no repair brings the voters back"""
    t4test.kill_together(start(cluster))
    single = cluster.add("--take-over-now")
    single.peer = None
    single.start(wait=False)
    assert single.wait(60) == 1 and "--elections=lock" in single.log()
    assert "lost: all later writes" in on_store(cluster, "recover", "--accept-loss", "--take-over-now")
    copy = shutil.copytree(cluster.store.path, cluster.store.path + "-copy", ignore=shutil.ignore_patterns("leader-lock"))
    t4("store", "repair", "--object-store=file://" + copy, "--leadership-lease=1500ms")
    assert not has_votes(copy)
    new = cluster.add().start()
    assert put(new, b"new") > 2 * JUMP and keys(new) == {b"stored", b"new"}


def shows_voters(cluster, follower):
    status, members = follower.status(), Rest(follower).get("/members")
    assert (status["elections"], status["voters"], metric(follower, "t4_cluster_voters")) == ("majority", 3, 3)
    assert members["elections"] == "majority" and Rest(follower).get("/durability")["voters"] == 3
    wait_for("the voters", lambda: all(m["voter"] for m in Rest(follower).get("/members")["items"]))
    assert t4("member", "list", endpoints([follower]), PATIENT).count(", voter,") == 3
    assert "majority" in on_store(cluster, "status")


def run_across_stop(cluster, *words):
    """Does what the command says. Running servers would need a minute to notice it."""
    t4test.kill_together(cluster.servers)
    with subprocess.Popen([t4test.T4.binary, *words, "--object-store=" + cluster.store.plain_url], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as command:
        try:
            assert any("start them" in line for line in command.stdout)
            restart(cluster.servers)
            assert any("stop the servers" in line for line in command.stdout)
            for server in reversed(cluster.settle()):
                server.stop()
            assert command.wait(120) == 0, command.stdout.read()
        finally:
            command.kill()


def promotion(cluster):
    """one command suspends the votes, and promotes a branch"""
    a, _, _ = start(cluster)
    on_store(cluster, "branch", "fork", "next")
    revision = put(a, b"replaced")
    run_across_stop(cluster, "branch", "promote", "next")
    new = cluster.add("--branch=next").start()
    assert put(new, b"new") > revision and keys(new) == {b"stored", b"new"}


def restore_and_move(cluster):
    """a restore and a move suspend the votes, which return by themselves"""
    servers = start(cluster)
    shows_voters(cluster, servers[1])
    revision = put(servers[0], b"kept")
    put(servers[0], b"mistake")
    t4("restore", "--in-place", "--to=%d" % revision, endpoints(servers), PATIENT)
    assert all(keys(server) == {b"stored", b"kept"} for server in settle(cluster))

    run_across_stop(cluster, "store", "move", "--to=%s-new" % cluster.store.plain_url)
    restart(servers, "--object-store=fault+%s-new" % cluster.store.plain_url)
    wait_for("the votes", lambda: has_votes(cluster.store.path + "-new"))
    assert keys(servers[0]) == {b"stored", b"kept"}


def lost_objects(cluster):
    """a repair keeps the votes; any leader, or the stopped voters, can re-seed the store"""
    a, b, c = start(cluster)
    os.unlink(cluster.store.path + "/leader-lock")
    assert "3 voters still elects" in on_store(cluster, "store", "repair")
    a, b, c = settle(cluster)

    wipe(cluster.store.path)
    assert "with all its writes" in reseed(endpoints([a, b, c]))
    a, b, c = settle(cluster)

    wipe(cluster.store.path)
    a.kill()
    put(b, b"without a store")
    wait_for("the alarm", lambda: b.status().get("store_lost"))
    assert "with all its writes" in reseed(endpoints([b, c])) and has_votes(cluster.store.path)
    restart([a])
    settle(cluster)
    wait_for("the alarm to end", lambda: not b.status().get("store_lost"))

    t4test.kill_together([a, b, c])
    wipe(cluster.store.path)
    assert "revisions continue at" in reseed(*directories([a, b, c]), "--to=" + cluster.store.plain_url)
    assert "--accept-loss" not in on_store(cluster, "recover")  # after the jump, no disk can have more
    restart([a, b, c])
    assert put(settle(cluster)[0], b"stored") > JUMP and keys(a) == {b"stored", b"without a store"}
    on_store(cluster, "verify", "--deep")


def fleet(cluster):
    """the catalog and a database that never sleeps fail over and start without the store; a drop releases the lock"""
    def write(server, key):
        wait_for("a write", lambda: server.t4("put", key, "x", "--database=vital")[0] == 0)

    def elections(server):
        return server.rest("vital").get("/members").get("elections")

    def await_votes():
        wait_for("the votes", lambda: all(elections(s) == s.status()["elections"] == "majority" for s in servers))
        write(servers[0], "first")

    for _ in range(3):
        cluster.add("--fleet", kind=FleetMember).start(wait=False)
    servers = cluster.settle()
    servers[0].create("vital", no_auth=True)
    write(servers[0], "first")
    assert elections(servers[0]) == "lock"
    t4("database", "set", "vital", "--sleep=never", endpoints(servers), PATIENT)
    await_votes()
    for server in servers:
        server.store.control("hold any *")
    name = wait_for("its leader", lambda: [m["name"] for m in servers[0].rest("vital").get("/members")["items"]
                                           if m["role"] == "leader"])
    a, b, c = sorted(servers, key=lambda server: server.name not in name)
    a.kill()
    write(b, "failover")
    t4test.kill_together([b, c])
    restart(servers)
    write(a, "start")
    for server in servers:
        server.store.control()
    assert t4("get", "", "--prefix", "--keys-only", "--database=vital", endpoints([c]), PATIENT).split() == [
        "failover", "first", "start"]

    folder, = pathlib.Path(cluster.store.path).glob("db/vital*")
    wait_for("the drop", lambda: a.t4("database", "drop", "vital", PATIENT)[0] == 0)
    assert "released the lock" in t4("status", "--object-store=file://%s" % folder)
    t4("database", "undrop", "vital", endpoints(servers), PATIENT)
    await_votes()


def run(case):
    try:
        with Cluster("--elections=majority", "--member-wait=forever") as cluster:
            case(cluster)
    except Exception:
        return traceback.format_exc()
    return ""


CASES = [fleet, lost_objects, lone_survivor, restore_and_move, promotion, no_survivor]
CASES = [case for case in CASES if case.__name__ in sys.argv or len(sys.argv) == 1]
TAP = t4test.Tap()
with concurrent.futures.ThreadPoolExecutor(3) as pool:
    for test, failure in zip(CASES, pool.map(run, CASES), strict=True):
        TAP.ok(not failure, test.__doc__, failure)
TAP.done()
