#!/usr/bin/env python3
"""412_online_move.t - t4 store move --online changes the bucket of running servers.

Arguments select cases by name. `faults` and `pause` run only then, or with T4_EXHAUSTIVE=1.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import itertools
import os
import random
import shutil
import subprocess
import sys
import threading
import time
import traceback
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import object_servers
import storetest
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from fleettest import FleetMember
from gcs_servers import Google
from outagetest import voters
from reseedtest import endpoints, t4

PATIENT, SERIAL = "--command-timeout=60s", itertools.count()


def next_options(store):
    return [word.replace("--", "--next-", 1) for word in store.options()]


def add(cluster, new, *options, is_single=False):
    server = cluster.add(*next_options(new), *options, kind=FleetMember)
    if is_single:
        server.peer = None
    return server.start(wait=is_single)


def words(server, new):
    return "store", "move", "--online", "--to=" + new.plain_url, "--dial-timeout=1m", endpoints([server])


@contextlib.contextmanager
def moving(server, new):
    with subprocess.Popen([server.binary, *words(server, new)], text=True, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT) as command:
        try:
            yield command
        finally:
            command.kill()


def select(server, name):
    return [("t4-database" if "--fleet" in server.options else "t4-branch", name)] if name else []


def upload(server, database=None):
    """Returns a new key that is in the bucket."""
    key = b"k/%d" % next(SERIAL)
    retry(server.client.call, "KV/Put", api.PutRequest(key=key),
          metadata=[("t4-durability", "object")] + select(server, database))
    return key


def keys(server, database=None):
    return {kv.key for kv in retry(server.client.call, "KV/Range", api.RangeRequest(key=b"k/", range_end=b"k0"),
                                   metadata=select(server, database)).kvs}


@contextlib.contextmanager
def writing(server, *databases):
    """Yields the acknowledged keys of each database. The store's latency sets the pace."""
    written, ends = {name: {upload(server, name)} for name in databases}, threading.Event()

    def write(name):
        while not ends.is_set():
            written[name].add(upload(server, name))
        written[name].add(upload(server, name))

    with concurrent.futures.ThreadPoolExecutor() as writers:
        results = writers.map(write, databases)
        try:
            yield written
        finally:
            ends.set()
        list(results)


def slow_down(cluster, new, ms=10):
    for store in [new] + [server.store for server in cluster.servers]:
        store.control("latency %d" % ms)


def check_alone(cluster, new, written, *options):
    """An empty disk finds everything in the new store."""
    for server in cluster.running():
        server.stop()
    fresh = cluster.add(*options, kind=FleetMember)
    fresh.options = [word for word in fresh.options if word not in fresh.store.options()] + new.options()
    new.control()
    fresh.environment = cluster.servers[0].environment
    fresh.start()
    for name, wanted in written.items():
        assert not wanted - keys(fresh, name), name


def branches(cluster, new):
    """a cluster moves with its branches under load, once all servers know the target"""
    a, b, c = add(cluster, new, "--checkpoint-interval=300ms"), add(cluster, new), cluster.add().start(wait=False)
    cluster.settle()
    first = upload(a)
    for name in "busy", "idle":
        t4("branch", "fork", name, endpoints([a]), PATIENT)
    assert "--next-object-store is not set" in t4(*words(c, new), status=1)
    assert "the server c " in t4(*words(a, new), status=1) and upload(c)
    c.stop()
    c.options += next_options(new)
    c.start()
    with t4test.T4(["--object-store=" + cluster.store.plain_url, "--branch=idle"]).start() as stranger:
        assert "is not one of these servers" in t4(*words(a, new), status=1)
        stranger.stop()
    t4("branch", "fork", "late", "--object-store=" + cluster.store.plain_url)

    slow_down(cluster, new)
    with writing(b, None, "busy") as written:
        assert "all servers now use" in t4(*words(cluster.settle()[1], new))
    assert retry(a.client.status).header.revision < 1 << 36
    assert "cannot be undone" in t4(*words(a, new), "--abort", status=1)
    for name in "main", "busy", "idle":
        stale = cluster.add("--branch=" + name).start(wait=False)
        assert stale.wait(60) == 1 and "was moved to " + new.plain_url in stale.log()
    shutil.rmtree(cluster.store.path)
    b.restart()
    assert "already uses" in t4(*words(b, new)) and not os.path.exists(cluster.store.path)
    cluster.settle()
    check_alone(cluster, new, written | {"idle": {first}, "late": {first}})
    t4("verify", "--deep", "--object-store=" + new.plain_url)


def interrupted(cluster, new):
    """voters outlive a move that dies in its freeze; it can be aborted, and resumed"""
    for _ in range(3):
        add(cluster, new, "--elections=majority")
    a, b, c = voters(cluster)
    written = {upload(a)}
    for part, status in ("--database=blue", 1), ("--branch=fix", 2):
        assert "cannot take" in t4(*words(a, new), part, status=status), "a move of one part must not move everything"
    # Only during the freeze does a move ask for the slot after the last.
    for server in a, b:
        server.store.control("hold put wal/")
    last = max(path.name for path in Path(cluster.store.path, "wal+").glob("0*"))
    c.store.control("hold put wal/", "hold get wal/%020d" % (int(last) + 1))
    with moving(c, new):
        wait_for("the freeze", lambda: b"\npatience-ms 1" in Path(cluster.store.path, "probe+/transit").read_bytes())
        c.kill()
    slow_down(cluster, new, 0)
    written.add(upload(b))
    assert "--online" in t4("store", "move", "--abort", "--object-store=" + cluster.store.plain_url,
                            "--to=" + new.plain_url, status=1)
    with t4test.T4(["--object-store=" + new.plain_url]) as early:
        assert early.start(wait=False).wait(60) == 1 and "is not finished" in early.log()
    assert "finishes or aborts the move" in t4("recover", "--object-store=" + cluster.store.plain_url, "--next-object-store=" + new.plain_url)
    assert "keep their store" in t4(*words(a, new), "--abort")
    t4("verify", "--object-store=" + cluster.store.plain_url)

    c.start()
    new.control("hold put cluster")
    with moving(a, new):
        wait_for("the decision", lambda: b"\nphase 3\n" in Path(cluster.store.path, "probe+/transit").read_bytes())
        retry(b.client.put, b"k/on the disks")
        t4test.kill_together([a, b, c])
    new.control()
    for server in a, b, c:
        server.start(wait=False)
    written |= {b"k/on the disks", upload(c)}
    t4(*words(b, new))
    for server in a, b, c:
        wait_for("its memory", lambda s=server: upload(s) and new.plain_url in Path(s.data_dir, "store-memory").read_text())
    new.control("outage")
    for server in a, b, c:
        server.kill()
        server.start(wait=False)
    assert keys(a) >= written and a.status()["elections"] == "majority"
    assert t4("verify", "--deep", "--object-store=" + new.plain_url)


def late_write(cluster, new):
    """a write that reaches the old store after the move is repeated in the new one"""
    server = add(cluster, new, is_single=True)
    upload(server)
    Path(new.path, "stranger").write_bytes(Path(cluster.store.path, "cluster").read_bytes())
    assert "is not empty" in t4(*words(server, new), status=1)
    Path(new.path, "stranger").unlink()
    server.store.control("hold put wal/")
    with concurrent.futures.ThreadPoolExecutor() as client:
        late = client.submit(upload, server)
        t4(*words(server, new))
        server.store.control()
    check_alone(cluster, new, {None: {late.result()}})


def setbacks(cluster, new, database=None):
    """a move that is aborted, stopped or refused at any stage fails, and a single server keeps its store"""
    server = add(cluster, new, *(["--fleet"] if database else []), is_single=True)
    old, command = Path(cluster.store.path), words(server, new)
    if database:
        server.create(database, no_auth=True)
    written = {upload(server, database) for _ in range(10)}  # so its log is longer than a catalog's

    def refuse(store, request):
        store.control("fail %s 1000 denied" % request)
        said = t4(*command, status=1)
        store.control()
        assert "has moved" not in said and not any(Path(new.path).glob("catalog/cluster" if database else "cluster")), said
        assert all(b"\nphase 0\n" in path.read_bytes() for path in old.rglob("transit")), request
        written.add(upload(server, database))

    refuse(new, "put moving")
    refuse(new, "list probe/")
    new.control("hold put wal/")
    with moving(server, new) as held, concurrent.futures.ThreadPoolExecutor(8) as pool:
        wait_for("the copy", lambda: any(Path(new.path).rglob("leader-lock")))
        aborts = [pool.submit(server.t4, *command[:-1], "--abort") for _ in range(8)]  # seven may wait
        next(concurrent.futures.as_completed(aborts, 120))
        new.control()
        assert "was aborted" in (said := held.communicate(timeout=120)[0]), said
        assert sum(abort.result()[0] == 0 for abort in aborts) >= 7
    written.add(upload(server, database))
    new.control("hold put wal/")
    before = len(new.requests())
    with moving(server, new) as held:
        wait_for("its answer", lambda: any(line.startswith("put probe/transit-") for line in new.requests()[before:]))
        assert server.stop() == 0 and held.wait(120) == 1
    new.control()
    server.start()
    written.add(upload(server, database))
    refuse(new, "put wal/")
    assert all(b"\nmoved \n" in path.read_bytes() for path in old.rglob("leader-lock"))
    # Only during the freeze does a move ask for the slot after the last.
    refuse(server.store, "get wal/%020d" % (int(max(path.name for path in old.rglob("wal+/0*"))) + 1))
    t4(*command)
    shutil.rmtree(old)
    check_alone(cluster, new, {database: written | {upload(server, database)}}, *(["--fleet"] if database else []))


def setbacks_of_fleet(cluster, new):
    """the same for a fleet"""
    setbacks(cluster, new, "blue")


def fleet(cluster, new):
    """a sealed fleet moves with its sleepers, dropped databases and own keys, while it gets new databases"""
    secrets = Path(cluster.store.folder)
    for name, byte in ("main", "ab"), ("own", "cd"):
        (secrets / name).write_text(name + ":" + byte * 32)
    cluster.options = ("--fleet", "--database-key-dir=%s" % secrets, "--object-store-encryption-key-file=%s/main" % secrets)
    a, b = add(cluster, new), add(cluster, new)
    cluster.settle()

    def create(name, **fields):
        wait_for("a database", lambda: b.admin.post("/databases", {"name": name, "no_auth": True, **fields}).status < 300
                 or b.show(name).get("state") == "ready")
        return {name: {upload(b, name)}}

    others = create("asleep", seal_key="own") | create("busy") | create("dropped") | create("gone")
    t4("branch", "fork", "fix", "--database=busy", endpoints([a]), PATIENT)
    for verb, name in ("sleep", "asleep"), ("drop", "dropped"), ("detach", "gone"):
        t4("database", verb, name, endpoints([a]), PATIENT)
    del others["gone"]
    gone = "seal+fault+file://%s" % next(Path(cluster.store.path, "db").glob("gone*"))
    assert "about to move" in t4("database", "attach", "back", gone, endpoints([a]), PATIENT, status=1)
    slow_down(cluster, new)
    with writing(b, "busy", "busy/fix") as written, moving(a, new) as command:
        wait_for("the first copy", Path(new.path, "catalog", "leader-lock").exists)
        others |= create("during")
        assert "stayed in the old store: 1" in (said := command.communicate(timeout=300)[0]), said
    assert a.show("asleep")["run_state"] == "asleep" and new.plain_url in b.show("busy")["url"]
    shutil.rmtree(cluster.store.path)
    t4("database", "undrop", "dropped", endpoints([b]), PATIENT)
    others |= create("after")
    assert keys(b, "asleep") == others["asleep"]
    assert all(path.read_bytes().startswith(b"t4seal1") for path in Path(new.path).rglob("leader-lock"))
    check_alone(cluster, new, others | written)


def providers(cluster, _):
    """a fleet moves from S3 to Google Cloud"""
    with object_servers.Amazon() as amazon, Google() as google, storetest.Store("gs://bucket/new") as new:
        cluster.store.plain_url = "s3://bucket/old"
        server = cluster.add("--fleet", *next_options(new), kind=FleetMember)
        server.environment = storetest.NOBODY | {
            "T4_S3_ENDPOINT": amazon.url, "T4_S3_REGION": "us-east-1", "T4_S3_ACCESS_KEY_ID": object_servers.ID,
            "T4_S3_SECRET_ACCESS_KEY": object_servers.SECRET, "STORAGE_EMULATOR_HOST": google.url}
        server.start().create("blue", no_auth=True)
        before = upload(server, "blue")
        t4(*words(server, new))
        check_alone(cluster, new, {"blue": {before, upload(server, "blue")}}, "--fleet")


def faults(cluster, new):
    """no write is lost while both stores fail, delay and hide requests, and moves die at any moment"""
    odds = ["fault.%s=0.02" % kind for kind in ("error_before", "error_after", "late", "throttle")]
    odds.append("fault.seed=%d" % random.randrange(1 << 30))
    cluster.options = ("--fleet", "--checkpoint-interval=1s")
    a, b, c = (add(cluster, new, *("--%splugin-option=%s" % (side, o) for side in ("", "next-") for o in odds)) for _ in range(3))
    cluster.settle()
    for name in "blue", "green":
        wait_for("a database", lambda name=name: a.t4("database", "create", name, "--no-auth") and a.show(name).get("state") == "ready")
    slow_down(cluster, new, 20)
    with writing(a, "blue", "green") as written:
        for seconds in range(3, 40, 2):
            server = random.choice((b, c))
            with moving(server, new) as command, contextlib.suppress(subprocess.TimeoutExpired):
                if command.wait(seconds + random.random()) == 0:
                    break
                TAP.diag(command.stdout.read())
            server.restart()
        t4(*words(a, new))
    shutil.rmtree(cluster.store.path)
    for name, wanted in written.items():
        url = "--object-store=file://%s" % next(Path(new.path, "db").glob(name + "*"))
        t4("verify", "--deep", url)
        assert not wanted - keys(c, name) and len(wanted) <= int(t4("inspect", "count", url).split()[-1])


def pause(cluster, new):
    """no write of a single server or a cluster takes more than 2 s, with 80 ms for each request"""
    with Cluster() as three, storetest.DirStore() as other:
        for servers, target, n in (cluster, new, 1), (three, other, 3):
            server = [add(servers, target, is_single=n == 1) for _ in range(n)][0]
            if n > 1:
                servers.settle()
            slow_down(servers, target, 80)
            times = [time.monotonic()]
            with moving(server, target) as command:
                while command.poll() is None:
                    server.client.put(b"k")
                    times.append(time.monotonic())
                assert command.returncode == 0, command.stdout.read()
            longest = max(b - a for a, b in itertools.pairwise(times))
            TAP.diag("%d servers: the slowest of %d writes took %.2f s" % (n, len(times), longest))
            assert longest <= 2


def run(case):
    try:
        with storetest.DirStore() as new, Cluster() as cluster:
            case(cluster, new)
    except Exception:
        return traceback.format_exc()
    return ""


CASES = [branches, interrupted, fleet, late_write, providers, setbacks, setbacks_of_fleet]
CASES = [case for case in [*CASES, faults, pause] if case.__name__ in sys.argv] or CASES + [faults, pause] * t4test.EXHAUSTIVE
TAP = t4test.Tap()
with concurrent.futures.ThreadPoolExecutor(3) as pool:
    for test, failure in zip(CASES, pool.map(run, CASES), strict=True):
        TAP.ok(not failure, test.__doc__, failure)
TAP.done()
