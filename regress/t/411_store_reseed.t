#!/usr/bin/env python3
"""411_store_reseed.t - the disks of running or stopped servers fill a lost store.

Arguments select cases by name. T4_RESEED=more runs the other variants.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import itertools
import os
import pathlib
import shutil
import subprocess
import sys
import traceback
import types

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
import upgrade
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from fleettest import FleetMember
from object_servers import Amazon
from reseedtest import T4, await_loading, directories, endpoints, reseed, t4, wipe
from s3test import settings

ASYNC, SYNC = "--wal-sync-upload=false", "--wal-sync-upload=true"
ROOT, PATIENT = "--user=root:secret", "--command-timeout=60s"
JUMP = 1 << 36
OLD_FORMAT = "--data-format=test-5"


def single(cluster, *options, **kind):
    server = cluster.add(*options, **kind)
    server.peer = None
    return server.start()


def durable_put(server, key):
    return retry(server.client.call, "KV/Put", api.PutRequest(key=key, value=key),
                 metadata=(("t4-durability", "object"),)).header.revision


def checkpointed_put(server, key):
    revision = durable_put(server, key)
    wait_for("a checkpoint", lambda: server.status()["checkpoint_revision"] >= revision)


def state(server):
    return list(retry(server.client.range, b"\0", b"\0").kvs)


def target(cluster, where):
    """Servers that are added from now on use it. Returns the flag."""
    cluster.store.plain_url += "-new" if where == "new" else ""
    return "--to=" + cluster.store.plain_url


def seal(cluster):
    key = pathlib.Path(cluster.store.path + ".key")
    key.write_text("ab" * 32 + "\n")
    key.chmod(0o600)
    flag = "--object-store-encryption-key-file=%s" % key
    cluster.options += (flag,)
    return flag


def from_store_alone(cluster, *flags):
    """Stops the servers, verifies the store, and returns a server with an empty disk."""
    for server in cluster.running():
        server.stop()
    t4("verify", "--deep", "--object-store=" + cluster.store.plain_url, *flags)
    return single(cluster)


def running_server(cluster, mode, where):
    """a sealed server keeps its keys, history, leases and revisions, twice over"""
    key = seal(cluster)
    server = single(cluster, mode, "--checkpoint-interval=200ms")
    lease = retry(server.client.lease_grant, 600).ID
    first = server.client.put(b"a", b"old").header.revision
    server.client.put(b"a", b"new", lease=lease)
    assert "nothing to re-seed" in reseed(endpoints([server]))
    for name in b"b", b"c", b"d":
        revision = durable_put(server, name)
        wait_for("a checkpoint", lambda wanted=revision: server.status()["checkpoint_revision"] >= wanted)
        if name != b"d":
            wipe(cluster.store.plain_url.removeprefix("file://"))
            assert "with all its writes" in reseed(endpoints([server]), target(cluster, where))
    before = state(server)
    server.kill()
    server.start()  # with its old flags
    assert revision == first + 4 and state(server) == before
    fresh = from_store_alone(cluster, key)
    assert state(fresh) == before and fresh.client.range(b"a", revision=first).kvs[0].value == b"old"
    assert list(fresh.client.time_to_live(lease, keys=True).keys) == [b"a"]


def running_cluster(cluster, where):
    """a cluster's clients notice nothing, and it can fail over again"""
    servers = cluster.start(3)
    term = servers[0].client.put(b"before").header.raft_term
    wipe(cluster.store.path)
    to = target(cluster, where)
    assert "is running too" in reseed(endpoints(servers[:1]), to, status=1)
    with concurrent.futures.ThreadPoolExecutor(1) as background:
        command = background.submit(reseed, endpoints(servers[::-1]), to)
        for i in itertools.count():
            header = servers[i % 3].client.put(b"key%d" % i).header
            assert (header.revision, header.raft_term) == (i + 3, term)
            if concurrent.futures.wait([command], 0.02).done:
                break
        command.result()
    before = state(servers[0])
    servers[0].kill()
    assert state(cluster.settle()[0]) == before == state(from_store_alone(cluster))


def handover(cluster):
    """the leader may hand over as soon as the new lock exists"""
    old, new, _ = servers = cluster.start(3)
    move = api.MoveLeaderRequest(targetID=new.id())
    old.client.put(b"before")
    wipe(cluster.store.path)
    old.store.control("hold-answer put leader-lock")
    with concurrent.futures.ThreadPoolExecutor(1) as background:
        command = background.submit(reseed, endpoints(servers))
        wait_for("the lock", lambda: os.path.exists(cluster.store.path + "/leader-lock"))
        retry(old.client.call, "Maintenance/MoveLeader", move)
        old.store.control()
        command.result()
    assert state(new) == state(from_store_alone(cluster))


def late_upload(cluster):
    """an upload that ends as the re-seed begins does not make it fail"""
    server = single(cluster, SYNC, "--leadership-lease=1s")
    store = pathlib.Path(cluster.store.path)
    durable_put(server, b"early")
    slots = set(store.glob("wal+/0*"))
    server.store.control("hold-answer put wal/")
    write = server.client.begin("KV/Put", api.PutRequest(key=b"late"))
    wait_for("the upload", lambda: set(store.glob("wal+/0*")) - slots)
    # The missing lock keeps the server busy, so that it learns of both events at once.
    server.store.control("hold-answer put wal/", "hold put leader-lock")
    wipe(cluster.store.path)
    wait_for("its notice", lambda: "has no lock" in server.log())
    server.store.control("hold put leader-lock")
    with concurrent.futures.ThreadPoolExecutor(1) as background:
        command = background.submit(reseed, endpoints([server]))
        wait_for("its first object", (store / "cluster").exists)
        server.store.control()
        assert "with all its writes" in command.result()
    write.exception()  # waits for its answer, which may be a timeout
    assert [kv.key for kv in state(from_store_alone(cluster))] == [b"early", b"late"]


def dead_leader(cluster, disk):
    """followers re-seed after their leader has died, and jump unless they get its disk"""
    leader, *others = cluster.start(3)
    for words in ("user", "add", "root:secret"), ("user", "grant-role", "root", "root"), ("user", "add", "eve:eve"), \
            ("auth", "enable"):
        t4(*words, endpoints([leader]), PATIENT)
    wipe(cluster.store.path)
    assert "permission denied" in reseed(endpoints([leader]), "--user=eve:eve", status=1)
    t4("put", "last", "write", endpoints([leader]), ROOT, PATIENT)
    leader.kill()
    wait_for("no leader", lambda: not any(server.is_ready() for server in others))
    more = [*directories([leader]), target(cluster, "same")] if disk == "kept" else []
    said = reseed(endpoints(others), ROOT, *more)
    assert ("revisions continue at" in said) == (disk == "lost"), said
    leader.start(wait=False)
    wait_for("all three", lambda: all(server.is_ready() for server in cluster.servers))
    assert t4("get", "last", endpoints([leader]), ROOT, PATIENT) == "last\nwrite\n"
    assert "user name is empty" in t4("get", "last", endpoints(others), PATIENT, status=1)


def twice_from_one_disk(cluster):
    """a second re-seed from the same old disk does not use the revisions of the first"""
    server = single(cluster)
    durable_put(server, b"a")
    server.stop()
    revisions = []
    for _ in range(2):
        wipe(cluster.store.path)
        revisions.append(int(reseed(*directories([server]), target(cluster, "same")).split("continue at ")[1].split()[0]))
    assert abs(revisions[1] - revisions[0]) >= 1000, revisions


def dead_follower(cluster):
    """a leader that could not drop a dead member commits again"""
    leader, other, dead = cluster.start(3)
    wipe(cluster.store.path)
    revision = leader.client.put(b"a").header.revision
    dead.kill()
    write = leader.client.begin("KV/Put", api.PutRequest(key=b"b"))
    wait_for("the stall", lambda: leader.status()["store_lost"] and not leader.is_ready())
    assert "with all its writes" in reseed(endpoints([other, leader]))
    write.exception()
    assert durable_put(other, b"c") == revision + 2
    assert state(leader) == state(from_store_alone(cluster))


def damaged_engine(cluster, size):
    """a flipped bit does not reach the store"""
    cluster.options += ("--checkpoint-interval=200ms",)
    servers = cluster.start(2)
    for i in range(100 if size == "many pages" else 0):
        for side in b"a", b"z":
            retry(servers[0].client.put, side + b"%0200d" % i)
    durable_put(servers[0], b"precious" * 9)
    engine = pathlib.Path(servers[0].data_dir, "engine", "data.mdb")
    wait_for("the flush", lambda: b"precious" in engine.read_bytes())
    durable_put(servers[0], b"other")
    before = state(servers[0])
    t4test.kill_together(servers)
    engine.write_bytes(engine.read_bytes().replace(b"precious", b"prectous"))
    wipe(cluster.store.path)
    said = reseed(*directories(servers), target(cluster, "same"))
    # With damage in its only page the engine does not open, and the same disk's log replaces it.
    assert size == "one page" or "cannot use" in said, said
    assert state(from_store_alone(cluster)) == before


def damage_log(server, old, new):
    segment, = (path for path in pathlib.Path(server.data_dir, "wal").glob("0*") if old in path.read_bytes())
    segment.write_bytes(segment.read_bytes().replace(old, new))


def zero_log(server, start=None):
    """From those bytes, or the first frame, to the end of the file. So no later frame vouches for a write."""
    for path in pathlib.Path(server.data_dir, "wal").glob("0*"):
        data = path.read_bytes()
        path.write_bytes((data.partition(start)[0] if start else data[:4096]).ljust(len(data), b"\0"))


def join_after_checkpoint(cluster):
    first = cluster.add("--checkpoint-interval=200ms").start()
    checkpointed_put(first, b"early")
    second = cluster.add().start()
    cluster.settle()
    await_loading([second])
    return first, second


def damaged_newest(cluster, damage):
    """a stale copy does not pass for complete beside a newer one that is damaged"""
    stale, newest = join_after_checkpoint(cluster)
    stale.stop()
    cluster.settle()
    for key in (b"precious", b"more") if damage in ("middle", "set aside") else (b"precious",):
        revision = retry(newest.client.put, key).header.revision
    newest.kill()
    wipe(cluster.store.path)
    if damage == "engine":
        shutil.rmtree(newest.data_dir + "/engine")
    elif damage == "diverged":
        os.rename(newest.data_dir + "/wal", newest.data_dir + "/wal-diverged-1")
    else:
        damage_log(newest, b"precious", b"prectous")
    if damage in ("cut off", "set aside"):
        newest.start(wait=False)
        wait_for("the saved log", lambda: "shows what was saved" in newest.log())
        newest.kill()
    words = (*directories([stale, newest]), target(cluster, "same"))
    assert "cannot save the writes" in reseed(*words, status=1)
    reseed(*words, "--accept-loss")
    found = retry(from_store_alone(cluster).client.range, b"early")
    assert found.kvs and found.header.revision > revision + JUMP


def damaged_twin(cluster, damage):
    """damage costs no write that another disk has, but revisions jump because it may hide more"""
    damaged, other = servers = cluster.start(2)
    retry(damaged.client.put, b"key", b"precious" * 64)
    before = state(damaged)
    assert state(other) == before
    other.kill()
    if damage.startswith("blank"):  # a stop records how far the log went
        damaged.stop()
    else:
        damaged.kill()
    wipe(cluster.store.path)
    if damage == "bytes":
        damage_log(damaged, b"precious", b"prectous")
    else:
        zero_log(damaged, b"precious" if damage == "torn" else None)
    if damage == "blank, started":
        damaged.start(wait=False)
        wait_for("its notice", lambda: "has lost entries" in damaged.log())
        damaged.kill()
    said = reseed(*directories(servers), target(cluster, "same"))
    assert "revisions continue at" in said and damaged.data_dir + " is or was damaged" in said, said
    assert state(from_store_alone(cluster)) == before


def empty_log(cluster, log):
    """a log that begins after a checkpoint is told from one that has turned into zeros"""
    servers = join_after_checkpoint(cluster)
    t4test.kill_together(servers)
    wipe(cluster.store.path)
    if log != "intact":
        zero_log(servers[1])
    said = reseed(*directories(servers), target(cluster, "same"))
    assert ("with all its writes" in said) == (log == "intact"), said


def hidden_jump(cluster):
    """revisions jump above an earlier jump that was lost with its log"""
    stale, newest = servers = cluster.start(2)
    durable_put(stale, b"early")
    t4test.kill_together(servers)
    wipe(cluster.store.path)
    reseed(*directories([newest]), target(cluster, "same"))
    revision = durable_put(newest.start(), b"late")
    newest.kill()
    wipe(cluster.store.path)
    shutil.rmtree(newest.data_dir + "/wal")
    reseed(*directories(servers), target(cluster, "same"), "--accept-loss")
    assert durable_put(from_store_alone(cluster), b"next") > revision + JUMP // 2


def stale_disks(cluster, history):
    """Without a jump, they pass for the intact disks of a whole cluster."""
    servers = cluster.start(2) if history == "no jump" else [single(cluster)]
    durable_put(servers[0], b"early")
    for server in servers:
        state(server)
    for server in servers:
        server.stop()
    if history == "lost jump":
        single(cluster, ASYNC).kill()
    return servers


def write_history(server, key, writes):
    for _ in range(writes):
        durable_put(server, key)
    for _ in range(3):  # the store always keeps two checkpoints, and their log
        checkpointed_put(server, key)


def left_out_disk(cluster, kind, log, history, seed):
    """a newer disk that was left out does not mix its data with the re-seeded history"""
    def start(*options):
        return single(cluster, *options) if kind == "single" else cluster.add(*options).start()

    writes = 70 if seed == "collected" else 0  # only archives are collected, and 64 segments make one
    stale = stale_disks(cluster, history)
    writer = single(cluster, "--checkpoint-interval=200ms", "--take-over-now")
    write_history(writer, b"lost", writes + 5)
    writer.stop()
    newer = start()  # its log begins after the last checkpoint
    await_loading([newer])
    revision = durable_put(newer, b"last") if log == "entries" else state(newer)[-1].mod_revision
    newer.stop()
    wipe(cluster.store.path)
    reseed(*directories(stale), target(cluster, "same"))
    leader = start("--checkpoint-interval=200ms", "--history-retention=" + ("0s" if writes else "1h"))
    write_history(leader, b"new", writes)
    before = state(leader)
    assert before[-1].mod_revision < revision if history == "no jump" else before[-1].create_revision > revision
    if kind == "single":
        leader.stop()
    for attempt in 1, 2:
        newer.start(wait=False)
        wait_for("its decision", lambda: not newer.running() or newer.is_ready())
        assert not newer.running() and newer.wait(10) == 1
        assert newer.log().count(f"ERROR the disk of {newer.data_dir} holds acknowledged writes") == attempt
    assert "lost" in t4("inspect", "get", "lost", *directories([newer]))
    assert state(from_store_alone(cluster)) == before


def same_seed_twice(cluster):
    """a directory that followed one seed does not mistake a second one from the same copy for it"""
    def seed_slot():
        wipe(cluster.store.path)
        reseed(*directories(stale), target(cluster, "same"))
        return min(pathlib.Path(cluster.store.path).glob("wal+/0*"))

    stale = stale_disks(cluster, "plain")
    first, follower = seed_slot(), single(cluster)
    durable_put(follower, b"first")
    await_loading([follower])
    follower.stop()
    assert seed_slot() != first or seed_slot() != first  # one draw of 4,096 repeats it
    other = single(cluster)
    durable_put(other, b"second")
    other.stop()
    follower.start(wait=False)
    wait_for("its decision", lambda: not follower.running() or follower.is_ready())
    assert not follower.running() and follower.wait(10) == 1
    assert [kv.key for kv in state(from_store_alone(cluster))] == [b"early", b"second"]


def foreign_family(cluster, first):
    """a branch and the main of another database never share a prefix"""
    _, own = outgrown_host(cluster, False)
    with Cluster() as other:
        commands = [[*directories([own]), "--branch=up"], directories(stale_disks(other, "plain"))]
        own.stop()
        wipe(cluster.store.path)
        wipe(other.store.path)
        to = target(cluster, "new")
        reseed(*commands.pop(first == "main"), to)
        assert "holds another database" in reseed(*commands.pop(), to, status=1)


def attached_database(cluster):
    """a database that was attached without seal+ in its URL follows a sealed fleet to a new prefix"""
    seal(cluster)
    server = single(cluster, "--fleet", kind=FleetMember)
    at = (endpoints([server]), PATIENT)
    server.create("shop", no_auth=True)
    t4("database", "detach", "shop", *at)
    (folder,) = pathlib.Path(cluster.store.path).glob("db/shop.*")
    for _ in range(2):  # as after a lost answer
        t4("database", "attach", "shop", f"fault+file://{folder}", "--no-auth", *at)
    t4("put", "key", "value", "--database=shop", *at)
    await_loading([server])
    wipe(cluster.store.path)
    reseed(at[0], target(cluster, "new"))
    server.stop()
    wipe(cluster.store.path)
    assert t4("get", "key", "--database=shop", endpoints([single(cluster, "--fleet", kind=FleetMember)]), PATIENT) == "key\nvalue\n"


def repaired_store(cluster):
    """a repair does not pass for a re-seed that has lost writes"""
    server = single(cluster, ASYNC)
    durable_put(server, b"early")
    server.store.control("outage")
    server.client.put(b"tail")
    server.kill()
    os.unlink(cluster.store.path + "/leader-lock")
    t4("store", "repair", "--object-store=" + cluster.store.plain_url)
    assert "nothing to re-seed" in reseed(*directories([server]), target(cluster, "same"))


def restarted_follower(cluster):
    """a follower that has seen a re-seed can still restart without the manifest"""
    leader, _, follower = servers = cluster.start(3)
    durable_put(leader, b"early")
    wipe(cluster.store.path)
    reseed(endpoints(servers))
    durable_put(leader, b"late")
    before = state(follower)
    follower.stop()
    follower.store.control("fail get manifest/ 100000 before")
    assert state(follower.start()) == before


def has_on_disk(server, files, text):
    return any(text in path.read_bytes() for path in pathlib.Path(server.data_dir).glob(files))


def flushed_put(server, key):
    checkpointed_put(server, key)
    wait_for("the flush", lambda: has_on_disk(server, "engine/data.mdb", key))


def join_and_kill_all(cluster):
    """Returns the new member, whose log is empty."""
    fresh = cluster.add().start()
    await_loading(cluster.settle())
    t4test.kill_together(cluster.running())
    return fresh


def keys_after_reseed(cluster, servers, *flags):
    wipe(cluster.store.path)
    reseed(*directories(servers), target(cluster, "same"), *flags)
    server = from_store_alone(cluster)
    keys = [kv.key for kv in state(server)]
    server.kill()
    return keys


def assert_doubt(cluster, chosen, other):
    """Without eras, the command asks. It offers the copy that has seen the later term, which has the acknowledged writes."""
    wipe(cluster.store.path)
    said = reseed(*directories([other, chosen]), target(cluster, "same"), status=1)
    assert "cannot be compared" in said and "takes the copy on " + chosen.data_dir in said, said
    assert keys_after_reseed(cluster, (other, chosen), "--accept-loss") == [b"early", b"precious"]


def write_unanswered(server, count):
    calls = [server.client.begin("KV/Put", api.PutRequest(key=b"unanswered%d" % i)) for i in range(count)]
    wait_for("the tail", lambda: all(has_on_disk(server, "wal/0*", b"unanswered%d" % i) for i in range(len(calls))))


def uncommitted_tail(cluster, length, *options):
    """an old leader's uncommitted writes never replace acknowledged ones, whichever disk is named first"""
    cluster.options += options
    cluster.options += ("--checkpoint-interval=200ms",)
    old, new = cluster.start(2)
    checkpointed_put(old, b"early")
    old.store.control("outage")
    new.pause()
    write_unanswered(old, int(length))
    old.kill()
    new.kill()
    # Revisions would jump if the server stayed away. So it returns without its tail, and a copy keeps that.
    returning, old = old, cluster.add()
    shutil.copytree(returning.data_dir, old.data_dir)
    zero_log(returning, b"unanswered")
    for server in new, returning:
        server.start(wait=False)
    cluster.settle()
    returning.stop()
    cluster.settle()
    flushed_put(new, b"precious")
    fresh = join_and_kill_all(cluster)
    for servers in (old, new), (fresh, new, old), (old, fresh, new):
        assert keys_after_reseed(cluster, servers) == [b"early", b"precious"]
    # Only the stored history orders an empty log against a longer one.
    if not options:
        assert keys_after_reseed(cluster, (old, fresh)) == [b"early", b"precious"]
    else:
        assert_doubt(cluster, chosen=fresh, other=old)
        zero_log(fresh)
        assert_doubt(cluster, chosen=fresh, other=old)


def earlier_generation(cluster, *options):
    """a longer log that an earlier re-seed gave up does not replace the writes since then"""
    cluster.options += ("--checkpoint-interval=200ms", *options)
    kept, given_up = cluster.start(2)
    durable_put(kept, b"early")
    kept.stop()
    cluster.settle()
    for _ in range(20):
        retry(given_up.client.put, b"given up")
    flushed_put(given_up, b"committed")
    given_up.stop()
    wipe(cluster.store.path)
    reseed(*directories([kept]), target(cluster, "same"))
    leader, stale = cluster.add().start(), cluster.add().start()
    await_loading(cluster.settle())
    retry(leader.client.put, b"early", b"again")
    wait_for("the entry", lambda: has_on_disk(stale, "wal/0*", b"again"))
    stale.stop()
    checkpointed_put(leader, b"precious")
    fresh = join_and_kill_all(cluster)
    for servers in (given_up, leader), (leader, given_up), (given_up, fresh, stale):
        assert keys_after_reseed(cluster, servers) == [b"early", b"precious"]
    if options:
        assert_doubt(cluster, chosen=fresh, other=given_up)
    else:
        assert keys_after_reseed(cluster, (given_up, fresh)) == [b"early", b"precious"]


def voted_leader(cluster, followers):
    """the writes of a leader that was elected without the store win over its predecessor's disk"""
    cluster.options += ("--elections=majority",)
    old, *others = servers = cluster.start(3)
    wait_for("the votes", lambda: b" votes\n" in pathlib.Path(cluster.store.path, "leader-lock").read_bytes())
    durable_put(old, b"early")
    assert all(state(server) for server in servers)
    wipe(cluster.store.path)
    if followers == "restarted":  # which leaves the old leader with the longest log
        for server in others:
            server.pause()
        write_unanswered(old, 8)
    old.kill()
    for server in others if followers == "restarted" else ():
        server.kill()
        server.start(wait=False)
    revision = retry(others[0].client.put, b"precious").header.revision
    before = state(others[0])
    t4test.kill_together(others)
    for named in (old, others[0]), (others[0], old), servers:
        wipe(cluster.store.path)
        said = reseed(*directories(named), target(cluster, "same"))
        assert old.data_dir not in said and ("with all its writes" in said) == (named is servers), said
    for server in servers:
        server.start(wait=False)
    assert all(state(server) == before for server in servers)
    assert revision < durable_put(old, b"next") < revision + JUMP
    t4("verify", "--deep", "--object-store=" + cluster.store.plain_url)


def promoted_branch(cluster):
    """a promoted branch wins over its own disk from before the promotion"""
    main = single(cluster)
    durable_put(main, b"early")
    t4("branch", "fork", "heir", endpoints([main]), PATIENT)
    main.stop()
    cluster.options += ("--branch=heir",)
    stale = single(cluster)
    durable_put(stale, b"early")
    await_loading([stale])
    stale.stop()
    t4("branch", "promote", "heir", "--object-store=" + cluster.store.plain_url)
    heir = single(cluster)
    revision = durable_put(heir, b"precious")
    await_loading([heir])
    heir.kill()
    for servers in (stale, heir), (heir, stale):
        wipe(cluster.store.path)
        reseed(*directories(servers), target(cluster, "same"), "--branch=heir", "--promoted=heir")
        fresh = from_store_alone(cluster, "--branch=heir")
        assert [kv.key for kv in state(fresh)] == [b"early", b"precious"] and durable_put(fresh, b"next") > revision
        fresh.kill()


def earlier_release(cluster):
    """the disks of a killed cluster of 0.4.0 count as intact, and keep each write at its revision"""
    folder = pathlib.Path(cluster.store.path).with_name("cluster")
    subprocess.run(["tar", "-xf", t4test.SRC_DIR + "/regress/compat/0.4.0/cluster.tar.xz", "-C", folder.parent], check=True)
    shutil.rmtree(folder / "store")
    upgrade.settle(types.SimpleNamespace(data_dir=folder))
    # The disks remember a store below the working directory, and the command tries to fence it.
    said = subprocess.check_output([T4, "store", "reseed", *("--data-dir=" + name for name in "abc"), target(cluster, "same")],
                                   cwd=folder, text=True, timeout=600)
    assert "with all its writes" in said, said
    events = upgrade.everything(from_store_alone(cluster).client)["events"]
    seen = [line for line in (folder / "seen.txt").read_text().splitlines() if line.startswith("event ")]
    assert ["event %d %d %s" % (kv[2], kind, kv[0]) for kind, kv, _ in events] == seen, (events, seen)


def saved_directory(cluster):
    """the writes in a fleet's directory that was set aside are not given up silently"""
    cluster.options += ("--fleet",)
    for _ in range(2):
        cluster.add(kind=FleetMember).start(wait=False)
    stale, newest = servers = cluster.settle()
    stale.create("tenant", no_auth=True)
    t4("put", "early", "x", "--database=tenant", endpoints([stale]), PATIENT)
    await_loading(servers)
    stale.stop()
    wait_for("a write", lambda: newest.t4("put", "late", "x", "--database=tenant")[0] == 0)
    newest.kill()
    log, = pathlib.Path(newest.data_dir).glob("db/*/wal")
    log.parent.rename(log.parent.with_suffix(".damaged"))
    wipe(cluster.store.path)
    assert "cannot save the writes to tenant" in reseed(*directories(servers), target(cluster, "same"), status=1)


def outgrown_host(cluster, promotes):
    """Returns main, which has stopped with an old copy of the branch up, and that branch's own server."""
    main = single(cluster)
    durable_put(main, b"early")
    for name in "up", "other":
        t4("branch", "fork", name, endpoints([main]), PATIENT)
        t4("put", "hosted", "x", "--branch=" + name, endpoints([main]), PATIENT)
    await_loading([main])
    main.stop()
    if promotes:
        t4("branch", "promote", "up", "--object-store=" + cluster.store.plain_url)
    own = single(cluster, "--branch=up")
    durable_put(own, b"precious")
    await_loading([own])
    return main, own


def moved_store(cluster):
    """--replace does not revive a store that has moved"""
    server = single(cluster)
    durable_put(server, b"key")
    server.stop()
    t4("store", "move", "--object-store=" + cluster.store.plain_url, "--to=file://%s/next" % cluster.store.folder)
    assert "has moved to" in reseed(*directories([server]), target(cluster, "same"), "--replace=main", "--accept-loss", status=1)


def stale_host(cluster, how):
    """a host's old copy of a branch does not silently replace that of the branch's own server"""
    main, own = outgrown_host(cluster, how == "promoted")
    before, to = state(own), target(cluster, "same")
    words = [*directories([own]), to, "--branch=up"]
    words += ["--promoted=up"] if how == "promoted" else []
    if how != "running":
        own.stop()
    wipe(cluster.store.path)
    reseed(*directories([main]), to)
    if how == "running":
        assert "a copy that lacks them" in reseed(endpoints([own]), status=1)
        own.kill()
    assert "add --replace" in reseed(*words, status=1)
    wipe(cluster.store.path)
    reseed(*words)
    reseed(*directories([main]), to)
    assert "nothing to re-seed" in reseed(*words)
    assert state(own.start()) == before
    own.stop()
    assert state(single(cluster, "--branch=up")) == before


def branch_first(cluster, *flags):
    """main follows a branch's own server to a new prefix"""
    key = seal(cluster) if not flags else None
    main, own = outgrown_host(cluster, bool(flags))
    before = state(own)
    own.stop()
    wipe(cluster.store.path)
    to = [target(cluster, "new"), *([key] if key else [])]
    reseed(*directories([own]), *to, "--branch=up", *flags)
    assert "saved other" in reseed(*directories([main]), *to)
    assert state(single(cluster, "--branch=up")) == before


def kept_promotion(cluster, how):
    """a promoted branch stays protected, and its parent stays retired"""
    main, own = outgrown_host(cluster, True)
    before, to, store = state(own), target(cluster, "same"), "--object-store=" + cluster.store.plain_url
    words = [endpoints([own])] if how == "running" else [*directories([own]), to, "--branch=up"]
    if how != "running":
        own.stop()
    wipe(cluster.store.path)
    assert "add --promoted=up" in reseed(*words, status=1)
    assert "no branch typo" in reseed(*words, "--promoted=typo", status=1)
    if how in ("denied", "revived"):
        reseed(*words, "--none-promoted")
    if how == "revived":
        reseed(*directories([main]), to)
        assert "t4 branch promote up --with-users" in reseed(*words, "--promoted=up", status=1)
        t4("branch", "promote", "up", "--with-users", store)
    reseed(*words, "--promoted=up")
    assert "replaced" in t4("branch", "list", store)
    assert "nothing to repair" in t4("store", "repair", store)
    assert "the branch up has replaced" in reseed(*directories([main]), to)
    main.start(wait=False)
    assert main.wait(60) != 0 and "the branch up has replaced" in main.log()
    if how == "running":
        own.stop()
    assert "has replaced its parent" in t4("branch", "unfork", "up", store, status=1)
    for name in "main", "up", "other":
        t4("verify", "--deep", store, "--branch=" + name)
    assert state(single(cluster, "--branch=up")) == before


def nested_promotion(cluster, how):
    """a branch that has replaced another branch stays promoted"""
    server = single(cluster)
    at, store = (endpoints([server]), PATIENT), "--object-store=" + cluster.store.plain_url
    promoted = ["a/b"] if how == "hosted" else ["a", "a/b"]
    for name in "a", "a/b":
        t4("branch", "fork", name, *at)
    if how == "hosted":
        t4("branch", "promote", "a/b", *at)
    else:
        server.stop()
        for name in promoted:
            t4("branch", "promote", name, store)
        server = single(cluster, "--branch=a/b")
    t4("put", "precious", "x", "--branch=a/b", endpoints([server]), PATIENT)
    await_loading([server])
    wipe(cluster.store.path)
    assert "add --promoted=a/b" in reseed(endpoints([server]), status=1)
    reseed(endpoints([server]), *("--promoted=" + name for name in promoted))
    server.stop()
    assert t4("branch", "list", store).count("replaced") == len(promoted)
    assert "has replaced its parent" in t4("branch", "unfork", "a/b", store, status=1)
    assert [kv.key for kv in state(single(cluster, "--branch=a/b"))] == [b"precious"]


def sleeping_branch(cluster):
    """even all members of a cluster cannot vouch for a branch that they do not lead"""
    servers = cluster.start(2)
    t4("branch", "fork", "up", endpoints(servers), PATIENT)
    for server in servers:
        t4("put", "hosted", "x", "--branch=up", endpoints([server]), PATIENT)
    await_loading(servers)
    for server in servers:
        server.stop()
    wipe(cluster.store.path)
    reseed(*directories(servers), target(cluster, "same"))
    assert durable_put(single(cluster, "--branch=up"), b"next") > JUMP


def branch_server(cluster):
    """a branch with a server of its own is saved beside main"""
    main = single(cluster)
    durable_put(main, b"main")
    t4("branch", "fork", "own", endpoints([main]), PATIENT)
    own = single(cluster, "--branch=own")
    durable_put(own, b"own")
    before = state(own)
    await_loading([own])
    wipe(cluster.store.path)
    for server in own, main:
        reseed(endpoints([server]))
    own.kill()
    wipe(cluster.store.path)
    reseed(*directories([own]), target(cluster, "same"), "--branch=own")
    reseed(endpoints([main]))
    from_store_alone(cluster, "--branch=own")
    assert state(single(cluster, "--branch=own")) == before


def with_repairs(cluster):
    """repairs and re-seeding may follow each other"""
    server = single(cluster)
    for i in range(3):
        durable_put(server, b"key%d" % i)
        server.stop()
        if i == 1:
            wipe(cluster.store.path)
            reseed(*directories([server]), target(cluster, "same"))
        else:
            os.unlink(cluster.store.path + "/leader-lock")
            assert "t4 recover" in reseed(*directories([server]), target(cluster, "same"), status=1)
            t4("store", "repair", "--object-store=" + cluster.store.plain_url)
        server.start()
    assert len(state(from_store_alone(cluster))) == 3


def killed_cluster(cluster, given):
    """the best log of killed servers wins; a server that was left out saves its later writes"""
    leader, second, behind = cluster.start(3)
    durable_put(leader, b"early")
    behind.kill()
    cluster.settle()
    wipe(cluster.store.path)
    revision = leader.client.put(b"late").header.revision
    to = target(cluster, "new")
    assert "another server uses" in reseed(*directories([leader]), to, status=1)
    leader.kill()
    second.kill()
    reseed(*directories([behind, second, leader] if given == "all" else [behind]), to)
    for server in cluster.servers:
        server.options = [word + "-new" if word.startswith("--object-store=") else word for word in server.options]
        server.start(wait=False)
    found = retry(cluster.settle()[0].client.range, b"late")
    if given == "all":
        assert found.kvs[0].mod_revision == revision and found.header.revision > JUMP
    else:
        assert not found.kvs and found.header.revision > JUMP and list(pathlib.Path(leader.data_dir).glob("divergent-*"))
    assert state(leader) == state(behind) == state(from_store_alone(cluster))


def killed_server(cluster, *options):
    """a killed server goes on with its directory, above all its revisions"""
    server = single(cluster, "--checkpoint-interval=200ms", *options)
    durable_put(server, b"a")
    revision = durable_put(server, b"a")
    wait_for("a checkpoint", lambda: server.status()["checkpoint_revision"] >= revision)
    server.client.compact(revision, physical=True)
    server.client.put(b"b")
    before = state(server)
    server.kill()
    wipe(cluster.store.path)
    reseed(*directories([server]), target(cluster, "same"))
    server.start()
    assert state(server) == before and server.client.range(b"a").header.revision > JUMP
    assert state(from_store_alone(cluster)) == before


def sealed_remains(cluster):
    """sealed files that have lost the key of their names need a new prefix"""
    key = seal(cluster)
    server = single(cluster, "--checkpoint-interval=200ms")
    revision = durable_put(server, b"a")
    wait_for("a checkpoint", lambda: server.status()["checkpoint_revision"] >= revision)
    before = state(server)
    server.stop()
    files, = pathlib.Path(cluster.store.path).glob("sst*")
    aside = files.rename(cluster.store.path + ".sst")
    wipe(cluster.store.path)
    os.renames(aside, files)
    assert "seal/names is missing" in reseed(*directories([server]), key, target(cluster, "same"), status=1)
    reseed(*directories([server]), key, target(cluster, "new"))
    assert state(from_store_alone(cluster, key)) == before


def refusals(cluster):
    """nobody redirects a healthy server, or overwrites other data; a store that returns is fenced"""
    server = single(cluster, ASYNC)
    durable_put(server, b"a")
    old, at = cluster.store.path, endpoints([server])
    assert "is not lost" in reseed(at, "--to=file://%s-x" % old, status=1) and not os.path.exists(old + "-x")
    server.store.control("fail get leader-lock 2 before")
    assert "is not lost" in reseed(at, "--to=file://%s-x" % old, status=1) and not os.path.exists(old + "-x")
    server.store.control()
    forgotten = cluster.add("--take-over-now")
    target(cluster, "new")
    single(cluster).stop()
    assert "another database" in reseed(*directories(cluster.servers[2:]), "--to=file://" + old, status=1)
    shutil.copytree(old, old + ".backup")
    wipe(old)
    for url, words in ((cluster.store.plain_url, "another database"), ("other://x/y", "keeps the kind"),
                       ("file://%s/below" % old, "inside the other"), ("file://%s-x\r" % old, "plain"),
                       ("file://%s-x?a=b" % old, "keeps the kind"), ("seal+file://%s-x" % old, "keeps the kind"),
                       ("file://%s/./%s/below" % os.path.split(old), "plain")):
        assert words in reseed(at, "--to=" + url, status=1)
    assert "is fenced" in reseed(at, target(cluster, "new"))
    shutil.rmtree(old)
    os.rename(old + ".backup", old)
    wait_for("the fence", lambda: b"-new-new" in pathlib.Path(old, "leader-lock").read_bytes())
    forgotten.start(wait=False)
    assert forgotten.wait(60) == 1 and "was moved to" in forgotten.log()


def interrupted(cluster, how):
    """an attempt that fails at any object can be repeated"""
    server = single(cluster, ASYNC)
    durable_put(server, b"a")
    before = state(server)
    words = [endpoints([server])]
    if how == "stopped":
        server.kill()
        words = [*directories([server]), *server.store.options()]
    wipe(cluster.store.path)
    for key in "sst/", "run/", "checkpoint/", "manifest/", "leader-lock", "leader-lock":
        server.store.control("fail put %s 1000 denied" % key)
        reseed(*words, status=1)
    server.store.control()
    assert "re-seeded" in reseed(*words) and "nothing to re-seed" in reseed(*words)
    assert state(from_store_alone(cluster)) == before


def late_segments(cluster):
    """segments of interrupted attempts may arrive after the last attempt"""
    server = single(cluster, ASYNC)
    durable_put(server, b"a")
    before = state(server)
    server.kill()
    words = [*directories([server]), *server.store.options()]
    wipe(cluster.store.path)
    server.store.control("fail put checkpoint/ 1000 denied")
    late = {}
    for _ in range(8):
        reseed(*words, status=1)
        for path in pathlib.Path(cluster.store.path).glob("wal+/*"):
            assert all(path > earlier for earlier in late), "an attempt wrote below an earlier one"
            late[path] = path.read_bytes()
            path.unlink()
    server.store.control()
    reseed(*words)
    for path, content in late.items():
        path.write_bytes(content)
    t4("verify", "--deep", "--object-store=" + cluster.store.plain_url)
    # A repair gives the lock back to the writer with the highest term, and that must not be an attempt.
    revision = durable_put(server.start(), b"b")
    server.kill()
    t4("store", "repair", "--force", "--leadership-lease=500ms", "--object-store=" + cluster.store.plain_url)
    assert durable_put(server.start(), b"c") == revision + 1
    server.stop()
    assert len(late) == 8 and state(from_store_alone(cluster))[:len(before)] == before


def branches(cluster):
    """branches keep their names below an empty main and a lost parent"""
    server = single(cluster)
    at = (endpoints([server]), PATIENT)
    for name in "used", "unused", "unused/child":
        t4("branch", "fork", name, *at)
    for name in "used", "unused/child":
        t4("put", "key", name, "--branch=" + name, *at)
    await_loading([server])
    wipe(cluster.store.path)
    assert "cannot save unused:" in reseed(at[0], status=1)
    reseed(at[0], "--accept-loss")
    t4("put", "other", "main", *at)
    at = (endpoints([from_store_alone(cluster)]), PATIENT)
    for name in "used", "unused/child":
        assert t4("get", "key", "--branch=" + name, *at) == "key\n%s\n" % name
        assert name in t4("branch", "list", *at)
        t4("verify", "--deep", "--object-store=" + cluster.store.plain_url, "--branch=" + name)
    assert "re-seeded" in t4("branch", "merge", "used", "--into=main", *at, status=1)
    assert "other" in t4("branch", "diff", "used", "main", *at)
    t4("branch", "unfork", "unused/child", *at)


def fleet(cluster, how, where, size):
    """a fleet saves awake and sleeping databases and branches, and names those without a copy"""
    key = seal(cluster)
    keys = "--database-key-dir=" + os.path.dirname(cluster.store.path)
    cluster.options += ("--fleet", keys)
    if size == "alone":
        servers = [single(cluster, kind=FleetMember)]
    else:
        for _ in range(2):
            cluster.add(kind=FleetMember).start(wait=False)
        servers = cluster.settle()
    first, at = servers[0], (endpoints(servers), PATIENT)
    first.create("awake", no_auth=True, seal_key=os.path.basename(key))
    for name in "sleeper", "unused":
        first.create(name, no_auth=True)
    t4("branch", "fork", "fix", "--database=awake", *at)
    names = {"awake": ["--database=awake"], "sleeper": ["--database=sleeper"], "fix": ["--database=awake", "--branch=fix"]}
    for name, flags in names.items():
        t4("put", "key", name, *flags, *at)
    for server in servers:  # the write may have committed in the store, before a follower had joined
        wait_for("its copy", lambda server=server: t4("get", "key", "--consistency=s", "--database=sleeper", endpoints([server]), PATIENT))
    await_loading(servers)
    first.act("sleeper", "sleep")
    for server in servers:
        server.wait_state("sleeper", "asleep")
    if size != "alone":  # as when its disk runs low
        for note in wait_for("the note", lambda: list(pathlib.Path(first.data_dir).glob("db/*.closed"))):
            shutil.rmtree(note.with_suffix(""))
    wipe(cluster.store.path)
    words = [target(cluster, where), *([at[0]] if how == "running" else [*directories(servers), key, keys])]
    t4test.kill_together(servers if how == "stopped" else ())
    assert reseed(*words, status=1).count("cannot save") == 1
    assert "cannot save unused" in reseed(*words, "--accept-loss")
    for server in servers if how == "stopped" else ():
        server.start()
    for flags in names.values():
        wait_for("a write", lambda flags=flags: first.t4("put", "later", "x", *flags)[0] == 0)
    first.create("next", no_auth=True)
    for server in servers:
        server.stop()
    folders = list(pathlib.Path(cluster.store.plain_url.removeprefix("file://")).glob("db/[asn]*"))
    assert len(folders) >= 3, folders
    for folder in folders:
        t4("verify", "--deep", "--object-store=file://%s" % folder, key)
    at = (endpoints([single(cluster, kind=FleetMember)]), PATIENT)
    for name, flags in names.items():
        assert (got := t4("get", "", "--prefix", *flags, *at)) == "key\n%s\nlater\nx\n" % name, (name, got)
    t4("get", "a", "--database=next", *at)
    t4("database", "drop", "unused", "--force", *at)


def returning_fleet(cluster):
    """an old store that returns piece by piece is fenced in all that was saved, and nowhere else"""
    server = single(cluster, "--fleet", kind=FleetMember)
    old, at = pathlib.Path(cluster.store.path), (endpoints([server]), PATIENT)
    for name in "saved", "unused", "dropped":
        server.create(name, no_auth=True)
    t4("database", "drop", "dropped", "--force", *at)
    t4("put", "a", "b", "--database=saved", *at)
    t4("branch", "fork", "fix", "--database=saved", *at)
    t4("get", "a", "--database=saved", "--branch=fix", *at)
    away = pathlib.Path(str(old) + ".away")
    await_loading([server])
    server.stop()
    old.rename(away)
    assert "not covered: dropped" in reseed(*directories([server]), target(cluster, "new"), "--accept-loss")
    server.start()
    os.renames(away / "catalog", old / "catalog")
    wait_for("the fence", lambda: b"-new" in (old / "catalog/leader-lock").read_bytes())
    (away / "db").rename(old / "db")
    locks = list(old.glob("db/saved*/**/leader-lock"))
    assert len(locks) == 2, locks
    wait_for("the fences", lambda: all(b"-new/db/saved" in lock.read_bytes() for lock in locks))
    assert [b"-new" in lock.read_bytes() for lock in old.glob("db/unused*/leader-lock")] == [False]
    for flags in (), ("--branch=fix",):
        t4("put", "a", "c", "--database=saved", *flags, *at)


def hidden_object(cluster):
    """a store that neither takes nor returns an object ends the command"""
    server = single(cluster)
    durable_put(server, b"a")
    server.stop()
    wipe(cluster.store.path)
    with Amazon() as amazon:
        amazon.rule("PUT /bucket/new/sst/", lambda h: h.refuse(412, "PreconditionFailed"), 16)
        words = [*directories([server]), "--to=s3://bucket/new", *("--plugin-option=" + s for s in settings(amazon))]
        assert "does not return it" in reseed(*words, status=1)
        assert "re-seeded" in reseed(*words)


def read_branches(cluster, how):
    """branches that were only read keep their parents' keys"""
    server = single(cluster)
    at, names = (endpoints([server]), PATIENT), ("a", "a/b", "a/b/c")
    durable_put(server, b"key")
    for name in names:
        t4("branch", "fork", name, *at)
        t4("get", "key", "--branch=" + name, *at)
    await_loading([server])
    if how == "stopped":
        server.stop()
    wipe(cluster.store.path)
    reseed(*(at[:1] if how == "running" else directories([server])), target(cluster, "same"))
    at = (endpoints([from_store_alone(cluster)]), PATIENT)
    for name in names:
        assert t4("get", "key", "--branch=" + name, *at) == "key\nkey\n"
        t4("verify", "--deep", "--object-store=" + cluster.store.plain_url, "--branch=" + name)


def run(case):
    try:
        with Cluster("--election-timeout=3000", "--bcrypt-cost=4") as cluster:
            case[0](cluster, *case[1:])
    except Exception:
        return traceback.format_exc()
    return ""


CASES = [(moved_store,), (running_server, SYNC, "same"), (running_cluster, "new"), (dead_leader, "lost"), (killed_cluster, "all"),
         (killed_server, ASYNC), (refusals,), (interrupted, "running"), (branches,), (fleet, "running", "new", "cluster"),
         (damaged_newest, "middle"), (damaged_newest, "cut off"), (damaged_twin, "bytes"), (uncommitted_tail, "8"),
         (late_upload,), (late_segments,), (twice_from_one_disk,), (stale_host, "stopped"), (kept_promotion, "stopped"),
         (left_out_disk, "member", "empty", "lost jump", "kept"), (returning_fleet,), (damaged_newest, "engine")]
if os.environ.get("T4_RESEED") == "more":
    CASES = [(running_server, ASYNC, "new"), (running_cluster, "same"), (dead_leader, "kept"), (killed_cluster, "one"),
             (killed_server, SYNC), (killed_server, "--data-format=6"), (killed_server, "--storage-engine=memory"),
             (handover,), (dead_follower,), (branch_server,), (with_repairs,), (sealed_remains,),
             (interrupted, "stopped"), (fleet, "running", "same", "cluster"), (fleet, "running", "same", "alone"),
             (fleet, "stopped", "new", "cluster"), (fleet, "stopped", "same", "alone"), (hidden_object,),
             (read_branches, "running"), (read_branches, "stopped"), (damaged_engine, "one page"), (damaged_engine, "many pages"),
             (damaged_newest, "end"), (damaged_newest, "set aside"), (damaged_newest, "diverged"),
             (damaged_twin, "torn"), (damaged_twin, "blank"), (damaged_twin, "blank, started"), (empty_log, "intact"),
             (empty_log, "blank"), (hidden_jump,), (saved_directory,), (earlier_generation,),
             (voted_leader, "running"), (voted_leader, "restarted"), (promoted_branch,), (earlier_release,),
             (stale_host, "running"), (stale_host, "promoted"), (sleeping_branch,), (kept_promotion, "running"),
             (kept_promotion, "denied"), (kept_promotion, "revived"), (nested_promotion, "hosted"), (nested_promotion, "twice"),
             (branch_first,), (branch_first, "--promoted=up"), (same_seed_twice,), (foreign_family, "main"),
             (foreign_family, "branch"), (repaired_store,), (restarted_follower,), (attached_database,),
             (earlier_generation, OLD_FORMAT), (uncommitted_tail, "8", OLD_FORMAT),
             (uncommitted_tail, "2")]  # as long as the new leader's log
    CASES += itertools.product([left_out_disk], ("single", "member"), ("empty", "entries"), ("plain", "no jump"),
                               ("kept", "collected"))
CASES = [case for case in CASES if case[0].__name__ in sys.argv or len(sys.argv) == 1]
TAP = t4test.Tap()
with concurrent.futures.ThreadPoolExecutor(4) as pool:
    for (test, *details), failure in zip(CASES, pool.map(run, CASES), strict=True):
        TAP.ok(not failure, ", ".join([*details, test.__doc__]), failure)
TAP.done()
