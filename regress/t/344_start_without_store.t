#!/usr/bin/env python3
"""344_start_without_store.t - --start-without-store: who may restart in an outage, and what the store's return does.

Arguments select cases by name.  346_switchover.t has a switchover with the flag.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import t4test
from clustertest import Member, retry, wait_for
from etcdclient import api
from stackedtest import Machine
from storetest import DirStore, metric

ASYNC, FLAG = "--wal-sync-upload=false", "--start-without-store"
NO_RECORD = "has no record that it still holds the store's lock"
WITHOUT = "has run without its store"
JUMP = 1 << 36


def single(bucket, *options):
    server = Member(bucket.plain_url, "one", [ASYNC, "--upload-max-age=50ms", "--shutdown-grace=0", *options])
    server.peer = None
    return server


def t4(*words):
    return subprocess.run([t4test.T4.binary, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          check=False).stdout


def put(server, key, **fields):
    """The read waits until the client has reconnected, so the write is sent once."""
    retry(server.client.range, key)
    return server.client.put(key, **fields).header.revision


def keys(server):
    return [kv.key for kv in retry(server.client.range, b"\0", b"\0").kvs]


def await_upload(server, revision):
    wait_for("the upload", lambda: metric(server, "t4_store_revision") >= revision and
             server.page("/readyz")[1].strip() == "ok")


def begin(server, *faults):
    """Kills the server, and starts it with an empty log and these faults of its store."""
    server.kill()
    server.store.control(*faults)
    Path(server.log_path).write_text("")
    return server.start(wait=False)


def restart(server, *faults):
    begin(server, *faults).wait_ready()
    wait_for("readiness", server.is_ready)
    return server


def obstacle(server):
    """Restarts the server in an outage.  Returns why it does not lead, or "" if it does."""
    begin(server, "outage")
    wait_for("a decision", lambda: "without the object store" in server.log())
    found = re.search("cannot start without the object store.*", server.log())
    server.kill()
    return found[0] if found else ""


def refusal(server):
    begin(server)
    return server.log() if server.wait() == 1 else ""


def error_of(call, *arguments, **options):
    try:
        call(*arguments, **options)
    except grpc.RpcError as error:
        return error.details()
    return ""


def outage():
    with DirStore() as bucket, single(bucket, FLAG) as a, single(bucket) as b:
        lease = a.start().client.lease_grant(3600).ID
        first = put(a, b"1", lease=lease)
        await_upload(a, first)
        restart(a, "outage")
        yield put(a, b"2") == first + 1, "after a crash it restarts in an outage, and its revisions go on"
        yield a.client.keep_alive().ask(lease).TTL == 3600, "... and renews its leases"
        code, page = a.page("/readyz")
        yield code == 200 and "degraded" in page and WITHOUT in page, "/readyz says that it has no store", page
        status = t4("status", "--endpoints=" + a.address)
        yield WITHOUT in status and metric(a, "t4_store_degraded") == 1, "so do the status and the metric", status
        doctor = t4("doctor", "--endpoints=" + a.address)
        yield WITHOUT in doctor and "store_failing" in doctor, "so does doctor", doctor
        yield error_of(a.client.call, "KV/Range", api.RangeRequest(key=b"2"), timeout=0.2,
                       metadata=[("t4-durability", "object")]), "the new write does not count as uploaded"
        yield a.stop() == 0, "it stops in the outage"
        yield put(restart(a, "outage"), b"3") == first + 2, "... and starts a second time"

        watch, term = a.client.watch_stream(), a.client.status().header.raft_term
        watch.created(b"4")
        a.store.control()
        await_upload(a, first + 2)
        yield a.client.put(b"4").header.raft_term == term + 1, "when the store returns, it takes the next term"
        yield watch.events(1)[0][1].kv.mod_revision == first + 3, "... and its watches stay open"
        watch.cancel()

        a.stop()
        yield FLAG in refusal(b), "after a clean stop, no other directory gets the lock", b.log_tail()
        yield put(restart(a, "hold any *"), b"5") == first + 4, "so it may restart, also if the store hangs"
        a.options.remove(FLAG)
        restart(a).stop()
        yield keys(restart(b)) == [b"1", b"2", b"3", b"4", b"5"], "a stop without the flag hands every write over"
        yield put(b, b"6") == first + 5, "... without a jump"
        a.options.append(FLAG)
        yield NO_RECORD in obstacle(a), "a directory that has released the lock needs the store"


def objects(bucket, prefix):
    name = prefix.rstrip("/")
    paths = [Path(bucket.path, name), *Path(bucket.path, name + "+").glob("[!.]*")]
    return {path: path.read_bytes() for path in paths if path.is_file()}


def interrupted_return():
    with DirStore() as bucket, single(bucket, FLAG) as a:
        revision = put(a.start(), b"0")
        # The second step fails before its swap, after the first has taken a term.
        steps = ("manifest", "leader-lock", "wal/")
        for step in steps:
            restart(a, "fail put %s 1000000 before" % step)
            revision += 1
            yield put(a, step.encode()) == revision, "it leads if the outage begins at the start's write to " + step
        for step in steps:
            restart(a, "outage")
            before = objects(bucket, step)
            a.store.control("hold-answer put " + step)
            wait_for("that write", lambda step=step, before=before: objects(bucket, step) != before)
            revision += 1
            yield put(a, b"held " + step.encode()) == revision, "it serves while the return hangs at " + step
        revision += 1
        yield put(restart(a, "outage"), b"last") == revision, "crashes during the return cost no jump"
        a.store.control()
        await_upload(a, revision)
        a.kill()
        with single(bucket, "--take-over-now") as b:
            yield len(keys(b.start())) == 8, "the store has every write in the end"


def successor():
    with DirStore() as bucket, single(bucket, FLAG) as a, single(bucket, "--take-over-now") as b:
        await_upload(a.start(), put(a, b"shared"))
        own = put(restart(a, "outage"), b"only here")
        yield put(b.start(), b"theirs") > own + JUMP // 2, "a forced successor uses none of its revisions"
        a.store.control()
        wait_for("its end", lambda: "deposed" in a.log())
        line = re.search(".*deposed.*", a.log())[0]
        yield "on this disk only" in line and "t4 recover" in line, "it names its writes, and t4 recover", line
        yield "no leader" in error_of(a.client.put, b"late") and not a.is_ready(), "... and takes no more"
        yield NO_RECORD in obstacle(a), "a deposed directory needs the store"
        yield put(b, b"still") and "deposed" not in b.log(), "the successor is not disturbed"
        b.stop()
        yield "t4 recover" in refusal(a), "the next start is refused", a.log_tail()
        a.options.append("--discard-divergent-tail")
        yield keys(restart(a)) == [b"shared", b"still", b"theirs"], "... until the operator chooses the store's history"
        saved = t4("wal", "export", "--data-dir=" + a.data_dir, "--file=%s" % next(Path(a.data_dir).glob("divergent-*")))
        yield "only here" in saved, "... which saves the writes", saved


def seen_successor():
    with DirStore() as bucket, single(bucket, FLAG) as a, single(bucket, "--take-over-now") as b:
        a.start().stop()
        b.start()
        yield refusal(a) and NO_RECORD in obstacle(a), "a directory whose start has met a successor needs the store"


def old_store():
    with DirStore() as bucket, single(bucket, FLAG) as a:
        a.start().stop()
        shutil.copytree(bucket.path, bucket.path + ".old")
        await_upload(restart(a), put(a, b"uploaded"))
        put(restart(a, "outage"), b"only here")
        for path in Path(bucket.path).glob("*+"):
            shutil.rmtree(path)
        shutil.copytree(bucket.path + ".old", bucket.path, dirs_exist_ok=True)
        a.store.control()
        yield a.wait() == 1 and "is older than" in a.log() and "t4 recover" in a.log(), \
            "it stops if the store was set back", a.log_tail()
        yield NO_RECORD in obstacle(a), "... and needs the store from then on"


def old_disk(misses_start=False):
    with DirStore() as bucket, single(bucket, FLAG) as a:
        await_upload(a.start(), put(a, b"shared"))
        # A snapshot of the volume keeps the files by which a copy is recognized.
        with a.frozen():
            shutil.copytree(a.data_dir, a.data_dir + ".old", ignore=shutil.ignore_patterns("identity", "place", "engine"))
        await_upload(restart(a) if misses_start else a, put(a, b"newer"))
        a.kill()
        for name in ("identity", "place"):
            os.rename(Path(a.data_dir, name), Path(a.data_dir + ".old", name))
        shutil.rmtree(a.data_dir)
        os.rename(a.data_dir + ".old", a.data_dir)
        put(restart(a, "outage"), b"forked")
        lock = Path(bucket.path, "leader-lock").read_bytes()
        a.store.control()
        yield a.wait() == 1 and "t4 recover" in a.log(), "a disk that was set back stops at the return", a.log_tail()
        yield Path(bucket.path, "leader-lock").read_bytes() == lock, "... and leaves the store alone"


def older_disk():
    return old_disk(misses_start=True)


def lock_writes(server):
    return sum(line.startswith("put leader-lock") for line in server.store.requests())


def partial_return():
    # This format has no eras, so the server reads a segment before it judges the lock.
    with DirStore() as bucket, single(bucket, FLAG, "--data-format=test-5") as a, single(bucket, "--take-over-now") as b:
        await_upload(a.start(), put(a, b"shared"))
        a.stop()
        restart(a, "fail put leader-lock 1000000 before")
        before = lock_writes(a)
        wait_for("another attempt", lambda: lock_writes(a) > before)
        yield "answers again" not in a.log(), "the log claims no end of the outage while only reads work", a.log_tail()
        restart(a, "outage")
        b.start()
        a.store.control("fail get wal/ 1000000 before")
        yield wait_for("its end", lambda: "deposed" in a.log()), "a successor's lock deposes it, even if other reads fail"


def upgrade():
    with DirStore() as bucket, single(bucket, FLAG, "--data-format=test-5") as a, single(bucket, "--take-over-now") as b:
        await_upload(a.start(), put(a, b"before"))
        a.options[a.options.index("--data-format=test-5")] = "--data-format=6"
        revision = put(restart(a, "outage"), b"during")
        yield a.status()["data_format"] == 6, "an upgrade during an outage raises the directory before it writes"
        a.store.control()
        await_upload(a, revision)
        a.kill()
        yield Path(bucket.path, "leader-lock").read_bytes().startswith(b"t4-lock 6"), "the store follows when it is back"
        yield keys(b.start()) == [b"before", b"during"], "and has all writes"


def needs_store():
    with DirStore() as bucket, single(bucket, FLAG) as a:
        put(a.start(), b"kept")
        begin(a, "denied")
        wait_for("a refusal", lambda: "not leading yet" in a.log())
        yield not a.is_ready() and "starting without" not in a.log(), "refused credentials are not an outage"
        for flag, reason in ("--take-over-now", "needs the store"), ("--object-store=fault+file://%s/other" % bucket.folder, "another store"):
            a.options.append(flag)
            yield reason in obstacle(a), "it needs the store with " + flag.split("=")[0]
            a.options.pop()
        yield obstacle(a) == "", "none of that has cost it the right to start"
        shutil.copytree(a.data_dir, a.data_dir + ".copy")
        a.data_dir += ".copy"
        a.options.append("--moved")
        yield NO_RECORD in obstacle(a), "a copy of the directory needs the store"
        a.options.pop()
        a.data_dir = a.data_dir.removesuffix(".copy")

        revision = put(restart(a, "outage"), b"the last write")
        a.kill()
        segment = next(path for path in Path(a.data_dir, "wal").glob("0*") if b"the last write" in path.read_bytes())
        with segment.open("r+b") as log:
            log.seek(segment.read_bytes().index(b"the last write"))
            log.write(bytes(4096))
        yield all("lost its end" in obstacle(a) for _ in range(2)), "so does a log that has lost its end, at every start"
        yield put(restart(a), b"later") > revision + JUMP // 2, "... which then jumps"
        yield obstacle(a) == "", "... and may start alone again"


def restore():
    with DirStore() as bucket, single(bucket, FLAG) as a:
        revision = put(a.start(), b"kept")
        put(a, b"undone")
        command = [t4test.T4.binary, "restore", "--to=%d" % revision, "--in-place", "--endpoints=" + a.address]
        a.store.control("hold-answer put manifest")
        before = objects(bucket, "manifest")
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
            wait_for("the swap", lambda: objects(bucket, "manifest") != before)
            a.kill()
            client.kill()
        yield NO_RECORD in obstacle(a), "after a crash in a restore it needs the store"
        yield keys(restart(a)) == [b"kept"], "... which has that restore"
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        yield Path(a.data_dir, "kept-lock").exists(), "a restore that ends gives the right back"


def reseed():
    with DirStore() as bucket, DirStore() as new, single(bucket, FLAG) as a:
        put(a.start(), b"1")
        put(restart(a, "outage"), b"2")
        said = t4("store", "reseed", "--endpoints=" + a.address, "--to=fault+" + new.plain_url)
        yield "--data-dir" in said and WITHOUT in said, "a re-seed asks for such a server to be stopped", said
        a.kill()
        shutil.rmtree(bucket.path)
        said = t4("store", "reseed", "--data-dir=" + a.data_dir, "--to=fault+" + bucket.plain_url)
        yield NO_RECORD in obstacle(a), "a directory that has filled a new store needs that store", said
        yield keys(restart(a)) == [b"1", b"2"], "... which has its writes"


def sealed():
    with DirStore() as bucket:
        key = Path(bucket.folder, "key")
        key.write_text("k:" + "ab" * 32)
        with single(bucket, FLAG, "--object-store-encryption-key-file=%s" % key) as a:
            a.start().stop()
            key.write_text("k:" + "cd" * 32)
            revision = put(restart(a, "outage"), b"sealed")
            a.store.control()
            wait_for("the key's failure", lambda: "injected" not in (page := a.page("/readyz")[1]) and "key" in page)
            yield put(a, b"more") and metric(a, "t4_store_revision") < revision, \
                "with a wrong seal key it keeps serving, and uploads nothing"
            key.write_text("k:" + "ab" * 32)
            await_upload(restart(a), revision)


def flags():
    bucket = "--object-store=file:///nowhere"
    for words, reason in (([ASYNC], "needs --object-store"), ([bucket], "needs --wal-sync-upload=false"),
                          ([bucket, "--peer-listen=127.0.0.1:1"], "is for a single server"),
                          ([bucket, ASYNC, "--fleet"], "not for --fleet"),
                          ([bucket, ASYNC, "--branch=side"], "not for a branch"),
                          ([bucket, ASYNC, "--mirror=127.0.0.1:1"], "--mirror")):
        said = t4("run", "--check", FLAG, *words)
        yield FLAG in said and reason in said, "the flag is refused: " + reason, said
    for words, reason in (([], "needs --wal-sync-upload=false"),
                          ([ASYNC, "--initial-cluster-state=existing"], "is for a single server"),
                          ([ASYNC, "--initial-cluster=default=http://a:1,b=http://b:1"], "is for a single server")):
        said = t4("etcd", "--dry-run", FLAG, bucket, *words)
        yield reason in said, "t4 etcd refuses it with " + (words[-1].split("=")[0] if words else "synchronous uploads"), said


def kubeadm():
    with DirStore() as bucket, Machine(bucket.plain_url, "a", ["--upload-max-age=50ms", "--shutdown-grace=0"]) as a:
        put(a.start(), b"1")
        a.stop()
        a.options += [ASYNC, FLAG]
        put(restart(a), b"2")
        a.stop()
        revision = put(restart(a, "outage"), b"3")
        yield keys(a) == [b"1", b"2", b"3"] and list(a.members()) == [a.peer_url], \
            "etcd: the only member takes the flags, and restarts in an outage"
        said = error_of(a.client.call, "Cluster/MemberAdd", api.MemberAddRequest(peerURLs=["https://127.0.0.1:1"]))
        yield ASYNC in said, "etcd: it says why it takes no second member", said
        a.store.control()
        await_upload(a, revision)
        yield "--adopt-store" in a.reset().refusal(), "etcd: an empty directory does not continue its database unasked"
        a.options.append("--adopt-store=once")
        yield "t4 recover" in a.reset().refusal(), "etcd: nor does it take the kept lock"
        a.options.append("--take-over-now")
        yield put(restart(a), b"4") > revision + JUMP // 2 and len(keys(a)) == 4, "etcd: both flags replace a lost machine"
        yield put(restart(a, "outage"), b"5"), "etcd: they may stay in the manifest"
        a.options = [word for word in a.options if word not in (ASYNC, FLAG)]
        yield len(keys(restart(a))) == 5 and wait_for("members", lambda: "members" in t4("status", "--endpoints=" + a.address)), \
            "etcd: without the two flags it is a member again"


def main():
    tap = t4test.Tap()
    cases = [interrupted_return, outage, successor, seen_successor, old_store, old_disk, older_disk, needs_store, restore,
             reseed, sealed, partial_return, upgrade, flags, kubeadm]
    with ThreadPoolExecutor(4) as pool:
        for checks in pool.map(list, [case() for case in cases if case.__name__ in (sys.argv[1:] or [case.__name__])]):
            for check in checks:
                tap.ok(*check)
    tap.done()


main()
