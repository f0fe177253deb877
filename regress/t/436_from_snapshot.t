#!/usr/bin/env python3
"""436_from_snapshot.t - t4 run --from-snapshot: what it refuses, and kill -9 at every step.

It must refuse these with a remedy, leaving nothing behind: a non-empty directory or store,
foreign, truncated or damaged files, and a second restore. We kill a restore
after each object. A start without the flag must then be refused with the reason, and the same
command must finish the job. --skip-hash-check accepts a member's database file, and snapshots of
etcd 3.4 work. Clients that are ahead of the snapshot miss no new change, unless --keep-revisions is given.
`t4 snapshot status` must agree with t4 run on each file.

SPDX-License-Identifier: Apache-2.0
"""

import gzip
import os
import shutil
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
import etcdclient  # noqa: E402
import historytest  # noqa: E402
from historytest import QUICK, save  # noqa: E402
from storetest import DirStore, server, until  # noqa: E402

TAP = t4test.Tap()
SEED = int(os.environ.get("T4_TEST_SEED", "20240310"))


def judged(path, wanted):
    """t4 snapshot status must also exit with status 1, and give the same message."""
    done = subprocess.run([t4test.T4.binary, "snapshot", "status", path], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    TAP.ok(done.returncode == 1 and wanted in done.stderr, "t4 snapshot status agrees", done)


def state(instance, history):
    client = etcdclient.Client(instance.address)
    try:
        return historytest.state_of(client, history.compacted,
                                    range(max(1, history.compacted), history.revision + 1, 9))
    finally:
        client.close()


def refused(name, wanted, *flags, instance=None, hint=""):
    """A start that must fail, and say why."""
    one = instance or t4test.T4(options=list(flags))
    try:
        one.start()
        TAP.ok(False, name, "it started")
    except t4test.StartError as error:
        TAP.ok(wanted in str(error) and hint in str(error), name, error)
    finally:
        one.kill()
        if instance is None:
            one.close()


def files_of(store):
    return sorted(os.path.join(folder, name)[len(store.path) + 1:]
                  for folder, _, names in os.walk(store.path) for name in names
                  if not name.startswith(".") and "/.tmp" not in folder)


def write(path, data):
    with open(path, "wb") as out:
        out.write(data)
    return path


def other_files(snapshot, directory):
    with open(snapshot, "rb") as source:
        good = source.read()
    path = os.path.join(directory, "other")
    for name, data, wanted, hint in (
            ("empty", b"", "but empty", "another copy"),
            ("other bytes", bytes(20000), "it is not a bbolt database", "etcdctl snapshot save"),
            ("an error message", b"<html>hello\n", "but text", "etcdctl snapshot save"),
            ("compressed", gzip.compress(good), "but compressed with gzip", "gunzip"),
            ("copied as text", good.decode("utf-8", "replace").encode(), "changed by a text conversion",
             "binary mode"),
            ("with other line ends", good.replace(b"\n", b"\r\n"), "changed during a transfer",
             "binary mode"),
            ("without its last byte", good[:-1], "it was cut off", "another copy"),
            ("cut to half", good[:len(good) // 2], "cut off", ""),
            ("without its hash", good[:-32], "it has no hash at its end", "--skip-hash-check"),
            ("another hash", good[:-32] + bytes(32), "does not match the hash", "another copy"),
            ("a byte changed", good[:20000] + bytes([good[20000] ^ 1]) + good[20001:],
             "does not match the hash", "another copy"),
            ("both metas damaged", good[:20] + b"x" + good[21:4116] + b"x" + good[4117:],
             "both meta pages", "")):
        refused("refused: " + name, wanted, "--from-snapshot", write(path, data), hint=hint)
        judged(path, wanted)
    refused("refused: no such file", "cannot open", "--from-snapshot", path + "-none")
    refused("refused: a directory", "but a directory", "--from-snapshot", directory,
            hint="member/snap/db")
    return good


def not_empty(snapshot, other):
    with DirStore() as store:
        with server(store) as used:
            used.start()
            etcdclient.Client(used.address).put(b"a", b"1")
            used.stop()
            before = files_of(store)
            used.options += ["--from-snapshot", snapshot]
            refused("refused: a directory in use", "is not empty",
                    hint="leave out --from-snapshot", instance=used)
        with server(store, "--from-snapshot", snapshot) as fresh:
            refused("refused: a store in use", "is not empty", hint="leave out --from-snapshot",
                    instance=fresh)
            TAP.equal(files_of(store), before, "and the store is as it was")
    begun = t4test.T4(options=["--from-snapshot", snapshot])
    for name in ("lost+found", ".Trash-0", "System Volume Information"):
        os.makedirs(os.path.join(begun.data_dir, name), mode=0)
    begun.start()
    TAP.ok(True, "a volume with only the file system's own folders counts as empty")
    begun.stop()
    begun.options = ["--from-snapshot", other]
    refused("refused: restored from another snapshot", "was restored from another snapshot",
            instance=begun)
    begun.options = ["--from-snapshot", snapshot + "-gone"]
    begun.start()
    TAP.ok(True, "once restored, it starts even if the file is gone")
    begun.close()
    with DirStore() as store:
        with server(store) as used:
            used.start()
            used.stop()
        for name in ("cluster", "leader-lock"):
            os.unlink(os.path.join(store.path, name))
        with server(store, "--from-snapshot", snapshot) as fresh:
            refused("refused: objects without a lock", "is not empty", instance=fresh)


def member_file(directory):
    etcd = t4test.Etcd(QUICK).start()
    etcdclient.Client(etcd.address).put(b"a", b"1")
    etcd.stop()
    member = shutil.copy(os.path.join(etcd.data_dir, "member", "snap", "db"),
                         os.path.join(directory, "db"))
    etcd.close()
    refused("refused: a member's file", "it has no hash", "--from-snapshot", member,
            hint="--skip-hash-check")
    instance = t4test.T4(options=["--from-snapshot", member, "--skip-hash-check"]).start()
    TAP.equal(etcdclient.Client(instance.address).range(b"a").kvs[0].value, b"1",
              "a member's file with --skip-hash-check")
    instance.close()


def etcd_34(directory):
    if not os.path.exists(t4test.ETCD_DEBIAN):
        TAP.skip("no etcd 3.4 here")
        return
    etcd = t4test.Etcd(QUICK, debian=True).start()
    history = historytest.History([etcdclient.Client(etcd.address)], SEED + 2)
    history.steps(80)
    history.compact(history.revision - 20)
    path = os.path.join(directory, "etcd34")
    save(etcd.address, path)
    instance = t4test.T4(options=["--from-snapshot", path, "--keep-revisions"]).start()
    ours, theirs = state(instance, history), state(etcd, history)
    ours.pop("hash")
    theirs.pop("hash")  # 3.4 has no field for the hashed revision
    TAP.equal(ours, theirs, etcd.name + "'s snapshot")
    instance.close()
    etcd.close()


def older(directory):
    """Restores a snapshot while clients remember later revisions."""
    path = os.path.join(directory, "older")
    with t4test.T4() as source:
        client = etcdclient.Client(source.start().address)
        client.put(b"pod/1", b"old")
        save(source.address, path)
        for number in range(6):
            seen = client.put(b"pod/2", b"%d" % number).header.revision
    for flags, wanted in ((["--bump-revision=5"], "needs --mark-compacted"),
                          (["--mark-compacted"], "needs --bump-revision"),
                          (["--above-revision=5", "--bump-revision=5"], "excludes --bump-revision"),
                          (["--keep-revisions", "--above-revision=5"], "excludes --bump-revision and")):
        refused("refused: " + flags[0], wanted, "--from-snapshot", path, *flags)
    refused("refused: a bump without a snapshot", "needs --from-snapshot", "--bump-revision=5",
            "--mark-compacted")
    latest = seen
    for attempt in ("a restore", "a second restore of that file"):
        with t4test.T4(["--from-snapshot", path]) as copy:
            client = etcdclient.Client(copy.start().address)
            watch = client.watch_stream()
            watch.created(b"pod/", b"pod0", start_revision=latest + 1)
            TAP.ok(watch.next().compact_revision > latest, attempt + " cancels the watch of a client that was ahead")
            latest = client.put(b"pod/2", b"new").header.revision
            TAP.equal(etcdclient.Client(copy.restart().address).range(b"pod/2").header.revision, latest, "and jumps only once")
    with DirStore() as store, server(store, "--from-snapshot", path) as instance:
        store.control("hold-answer put manifest/")
        instance.start(wait=False)
        until(lambda: has_effect(store, "manifest"))
        instance.kill()
        store.control()
        TAP.ok(etcdclient.Client(instance.start().address).range(b"pod/1").header.revision > 2**45,
               "an interrupted restore finishes the same jump")
    with t4test.T4() as copy:
        subprocess.run([copy.binary, "snapshot", "restore", path, "--keep-revisions", "--data-dir=" + copy.data_dir],
                       capture_output=True, check=True)
        TAP.equal(etcdclient.Client(copy.start().address).range(b"pod/1").header.revision, 2, "--keep-revisions does")
        watch = etcdclient.Client(copy.address).watch_stream()
        watch.created(b"leader", start_revision=2**63 - 3)
        watch.created(b"pod/", b"pod0", start_revision=seen + 1)
        TAP.ok(until(lambda: "a watch starts above the newest revision" in copy.log()) and
               "start_revision=%d " % (seen + 1) in copy.log(),
               "the log then warns of a client that is ahead, but not of etcd's gRPC proxy", copy.log_tail())
        watch.cancel()
    with DirStore() as store:
        instance = server(store, "--from-snapshot", path, "--bump-revision=1000", "--mark-compacted")
        store.control("hold-answer put checkpoint/")
        instance.start(wait=False)
        until(lambda: has_effect(store, "checkpoint"))
        instance.kill()
        store.control()
        with server(store, "--from-snapshot", path) as stranger:
            refused("the restore goes on with the same bump only", "another snapshot or",
                    hint="the same --bump-revision", instance=stranger)
        client = etcdclient.Client(instance.start().address)
        now = client.range(b"pod/1")
        TAP.ok(now.header.revision == 1002 and now.kvs[0].value == b"old",
               "--bump-revision is exact", now)
        watch = client.watch_stream()
        watch.created(b"pod/", b"pod0", start_revision=seen + 1)
        TAP.equal(watch.next().compact_revision, now.header.revision,
                  "a watch that resumes is told to read again")
        watch.created(b"pod/", b"pod0", start_revision=now.header.revision + 1)
        client.put(b"pod/1", b"new")
        TAP.equal([event.kv.value for _, event in watch.events(1)], [b"new"],
                  "and then hears of new writes")
        TAP.ok("too small" in instance.log(), "a bump that a jump would outrun gets a warning", instance.log_tail())
        instance.stop()
        TAP.equal(instance.start().stop(), 0, "and the flags may stay")
        instance.close()
    with t4test.T4(["--from-snapshot", path, "--above-revision=%d" % 2**50]) as copy:
        first = etcdclient.Client(copy.start().address).range(b"pod/1").header.revision
        copy.restart()
        watch = etcdclient.Client(copy.address).watch_stream()
        watch.created(b"pod/", b"pod0", start_revision=2**50 + 2**36)
        TAP.ok(watch.next().compact_revision == first and "restore again" not in copy.log(),
               "--above-revision continues above that, and the same command starts it again", copy.log_tail())


# For each object that a restore creates: the request, and the name that shows its effect.
POINTS = [("put restoring", "restoring"), ("put sst/", "sst"), ("put run/", "run"),
          ("put checkpoint/", "checkpoint"), ("put leader-lock", "leader-lock"),
          ("put manifest/", "manifest"), ("put cluster", "cluster"), ("remove *", None)]


def has_effect(store, what):
    files = files_of(store)
    if what is None:
        return "cluster" in files and "restoring" not in files
    return any(name.startswith(what) for name in files)


def killed(snapshot, other, wanted, history):
    for request, effect in POINTS:
        name = "killed after " + request
        with DirStore() as store:
            instance = server(store, "--from-snapshot", snapshot, "--keep-revisions")
            store.control("hold-answer " + request)
            instance.start(wait=False)
            TAP.ok(until(lambda: has_effect(store, effect)), name)
            instance.kill()
            store.control()
            if effect not in ("cluster", None):
                with server(store) as stranger:
                    refused(name + ": an ordinary start is refused", "is not finished",
                            hint="same file", instance=stranger)
                with server(store, "--from-snapshot", other) as stranger:
                    refused(name + ": another snapshot is refused", "another snapshot",
                            hint="with that file", instance=stranger)
            if effect == "checkpoint":
                with t4test.T4() as stranger:
                    os.makedirs(stranger.data_dir)
                    shutil.copytree(store.path, os.path.join(stranger.data_dir, "store"))
                    refused(name + ": in the built-in store, too", "is not finished",
                            hint="same file", instance=stranger)
            instance.start()
            got = state(instance, history)
            TAP.ok(got == wanted and "restoring" not in files_of(store),
                   name + ": the same command finishes", files_of(store))
            instance.close()


def cut_built_in(snapshot, wanted, history):
    """Kills a restore into the built-in store at various points."""
    for number in range(6):
        instance = t4test.T4(options=["--from-snapshot", snapshot, "--keep-revisions"])
        instance.start(wait=False)
        store = os.path.join(instance.data_dir, "store")
        names = ["restoring", "sst+", "run+", "checkpoint+", "leader-lock", "cluster"]
        # A fast restore can remove "restoring" again before we look.
        until(lambda: {names[number], "cluster"} & set(os.listdir(store)))
        instance.kill()
        instance.start()
        TAP.ok(state(instance, history) == wanted, "built-in store: killed around %s" %
               names[number])
        instance.close()


if not historytest.tools_are_there():
    TAP.skip_all("no etcd with its tools was built")

WORK = tempfile.mkdtemp(prefix="t4test-snapshot-")
try:
    SOURCE = t4test.T4().start()
    HISTORY = historytest.History([etcdclient.Client(SOURCE.address)], SEED)
    HISTORY.steps(10)
    OTHER = os.path.join(WORK, "first")
    save(SOURCE.address, OTHER)
    HISTORY.steps(120)
    # With a role, the restored database gets a random token key, which a retry must reuse.
    etcdclient.Client(SOURCE.address).call("Auth/RoleAdd", etcdclient.api.AuthRoleAddRequest(name="r"))
    HISTORY.compact(HISTORY.revision - 40)
    SNAPSHOT = os.path.join(WORK, "second")
    save(SOURCE.address, SNAPSHOT)
    WANTED = state(SOURCE, HISTORY)
    SOURCE.close()
    other_files(SNAPSHOT, WORK)
    not_empty(SNAPSHOT, OTHER)
    member_file(WORK)
    etcd_34(WORK)
    older(WORK)
    killed(SNAPSHOT, OTHER, WANTED, HISTORY)
    cut_built_in(SNAPSHOT, WANTED, HISTORY)
finally:
    shutil.rmtree(WORK, ignore_errors=True)
TAP.done()
