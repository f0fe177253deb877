#!/usr/bin/env python3
"""721_restore_faults.t - restores with crashes, lost responses, stale servers and damage.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import os
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, wait_for
from diskfault import Disk, wait_for_reserve
from etcdclient import Client, api
from restoretest import (at, back_to, begin, damage, finish, listed, put, restore,
                         state, t4)
from storetest import DirStore, metric, server, until

TAP = t4test.Tap()
STEPS = ["wal/", "sst/", "run/", "checkpoint/", "manifest/"]


def two_states(db):
    """Returns a revision, its state, and a later state."""
    good, before = put(db, b"k", b"good"), state(db)
    put(db, b"later%d" % good)
    return good, before, state(db)


def start_error(db):
    try:
        db.start()
    except t4test.StartError as error:
        return str(error)
    finally:
        db.kill()
    return ""


def held(store, db, fault, revision, *more_faults):
    """Starts a restore, and returns it once the store holds its request."""
    def holds():
        return db.log().count("holding a request for " + fault.split()[-1])

    before = holds()
    store.control(fault, *more_faults)
    command = begin("restore", at(db), *back_to(revision))
    assert until(lambda: holds() > before), fault
    return command


def crashes(store, db):
    for fault in ["hold put manifest/"] + ["hold-answer put " + step for step in STEPS]:
        good, before, after = two_states(db)
        command = held(store, db, fault, good)
        db.kill()
        status = finish(command)[0]
        store.control()
        swapped = fault == "hold-answer put manifest/"
        TAP.equal((status, state(db.start()), put(db, b"k")),
                  (1, before, good + 4) if swapped else (1, after, good + 2),
                  "kill -9 at '%s' leaves the %s state" % (fault, "restored" if swapped else "old"))


def local_failures(store, db):
    """The swap succeeds, but replacing the engine or continuing the log does not."""
    db.options.append("--wal-sync-upload=false")  # the gap must not look like lost writes
    for folder in ("engine", "wal"):
        disk = Disk(db, os.path.join(db.data_dir, folder))
        db.restart(crash=False)
        good, before, _ = two_states(db)
        command = held(store, db, "hold-answer put manifest/", good)
        disk.says("write")
        store.control()
        statuses = finish(command)[0], db.wait()
        disk.good()
        TAP.equal((statuses, state(db.start()), put(db, b"k")), ((1, 1), before, good + 4),
                  "if %s/ fails, the server exits and the next start finishes the restore" % folder)


def full_follower():
    def revision():
        return follower.client.range(b"k", serializable=True).header.revision

    with Cluster("--shutdown-grace=0") as cluster:
        leader, follower = cluster.add().start(), cluster.add()
        disk = Disk(follower)
        follower.start(wait=False)
        cluster.settle()
        wait_for_reserve(follower)
        good, before, _ = two_states(leader)
        os.remove(os.path.join(follower.data_dir, "wal", "reserve"))  # as if it were used up
        disk.says("free 0")
        for _ in range(2):  # the second goes into the last segment of 512 KiB
            put(leader, b"big", os.urandom(300000))
        wait_for("the alarm", lambda: "NOSPACE" in follower.log())
        restore(at(leader), *back_to(good))
        wait_for("its attempt",
                 lambda: "loading a checkpoint needs" in follower.log() or not follower.running(), 30)
        TAP.ok(follower.running() and revision() > good, "a follower without room for a restore keeps serving",
               follower.log_tail())
        disk.good()
        cluster.settle()
        TAP.equal(state(follower), before, "it loads the restore once there is room")


def lost_responses(store, db):
    for kind in ("after", "lost", "late 20"):
        good, before, _ = two_states(db)
        store.control(*("fail put %s 1 %s" % (step, kind) for step in STEPS))
        done = restore(at(db), *back_to(good))
        TAP.equal((state(db), done["revision"]), (before, good + 3),
                  "with the fault '%s' at every step, the restore happens once" % kind)
    good, _, after = two_states(db)
    store.control("fail put manifest/ 100 denied")
    status = t4("restore", at(db), *back_to(good))[0]
    store.control()
    TAP.equal((status, state(db), put(db, b"k")), (1, after, good + 2),
              "a refused swap changes nothing, and writes continue")


def waiting_write(store, db):
    """A write that queued before the switch must wait until the new engine has its key."""
    good, before, _ = two_states(db)
    command = held(store, db, "hold put manifest/", good)
    client = Client(db.address)
    write = client.begin("KV/Put", api.PutRequest(key=b"k", prev_kv=True), timeout=120)
    assert until(lambda: metric(db, "etcd_server_proposals_pending") > 0)
    store.control("hold get sst/")
    finish(command)
    store.control()
    TAP.equal([write.result().prev_kv], before, "a write during a restore sees the restored state")


def shutdown(store, db):
    good, before, _ = two_states(db)
    command = held(store, db, "hold-answer put manifest/", good)
    statuses = db.stop(120), finish(command)[0]
    store.control()
    TAP.equal((statuses, state(db.start())), ((0, 1), before),
              "a server can stop while the swap is undecided")


def takeover(store, db):
    """Another server takes over while the swap is in flight, and its response is lost."""
    for fault, status in (("hold", 1), ("hold-answer", 0)):
        good, before, after = two_states(db)
        command = held(store, db, fault + " put manifest/", good, "fail put manifest/ 1 after")
        with t4test.T4(["--object-store=" + store.plain_url, "--take-over-now",
                        "--segment-max-size-mb=1"]) as other:
            other.start()
            store.control()
            TAP.equal((finish(command)[0], state(other)), (status, after if status else before),
                      "a takeover during '%s': the exit status tells the outcome" % fault)
            db.kill()
            other.stop()
        db.start()


def stale_directory(store, db):
    good, before, _ = two_states(db)
    db.stop()
    restore("--from", store.plain_url, *back_to(good))
    TAP.equal(state(db.start()), before, "a directory follows a restore of its idle bucket")

    good, before, _ = two_states(db)
    db.stop()
    restore("--from", store.plain_url, *back_to(good))
    store.control("outage")
    seen = len(db.log())
    db.start(wait=False)
    assert until(lambda: "serving reads only" in db.log()[seen:])
    store.control()
    db.wait_ready()
    TAP.equal(state(db), before, "even if it already serves reads when it finds out")
    TAP.equal(damage(store.plain_url), "", "the store is intact")


def interrupted_copy(store, db):
    with DirStore() as target, server(target) as copy:
        words = ["--from", store.plain_url, "--into=fault+" + target.plain_url,
                 "--to-revision=%d" % put(db, b"k"), *target.options()[1:]]
        wanted = state(db)
        for step in ("restoring", "sst/", "checkpoint/", "leader-lock", "manifest/", "cluster"):
            target.control("hold-answer put " + step)
            command = begin("restore", *words)
            assert until(lambda: glob.glob(os.path.join(target.path, step.rstrip("/") + "*"))), step
            command.kill()
            finish(command)
            target.control()
            if step == "manifest/":
                TAP.ok("is not finished" in start_error(copy), "no server starts on half a copy")
            put(db, b"k")
        restore(*words)
        TAP.equal((damage(target.plain_url), state(copy.start())), ("", wanted),
                  "the same command finishes a copy that was killed at every step")


def damaged_restore(store, db):
    restore(at(db), *back_to(put(db, b"k")))  # makes an older checkpoint
    good, before, _ = two_states(db)
    restore(at(db), *back_to(good))
    index = listed(at(db), "restore")[-1]["last"]["checkpoint"]
    db.stop()
    runs = glob.glob(os.path.join(store.path, "run*", "*-%020d" % index))
    assert runs, os.listdir(store.path)
    os.remove(runs[0])
    with server(store) as fresh:
        TAP.ok("missing" in start_error(fresh) and "older one" not in fresh.log(),
               "a start never falls back to before a restore")
    with t4test.T4(["--segment-max-size-mb=1"]) as copy:
        restore("--from", store.plain_url, "--data-dir", copy.data_dir, "--with-users",
                "--to-revision=%d" % good)
        TAP.equal(state(copy.start()), before, "a copy still rescues the moment")


def longer_tail():
    """A lost server's log reaches past the index that a restore has taken since."""
    with DirStore() as store, server(store, "--take-over-now") as other, \
            server(store, "--wal-sync-upload=false", "--upload-max-age=1h") as db:
        good, before, _ = two_states(db.start())
        db.restart(crash=False)
        seen = [put(db, b"unsent") for _ in range(10)][-1]
        db.kill()
        done = restore(at(other.start()), *back_to(good))
        other.stop()
        TAP.ok(done["revision"] > seen, "a restore passes revisions that were never uploaded")
        TAP.ok("10 acknowledged writes" in start_error(db), "those writes are not dropped silently")
        db.options.append("--discard-divergent-tail")
        TAP.equal(state(db.start()), before, "on request, the server follows the restore")


def fill_slots(db):
    """Makes an archive due. Only archived log can be deleted."""
    with contextlib.closing(Client(db.address)) as client:
        for _ in range(64):
            revision = client.put(b"k").header.revision
            assert until(lambda: metric(db, "t4_store_revision") >= revision)


def ageing():
    with DirStore() as store, server(store, "--checkpoint-interval=100ms") as db:
        good, _, _ = two_states(db.start())
        restore(at(db), *back_to(good))
        db.options.append("--history-retention=0")
        db.restart(crash=False)
        fill_slots(db)
        TAP.ok(until(lambda: checkpointed(db) and not listed(at(db), "restore")),
               "a restore leaves the list when its retention ends")
        TAP.ok("begins at revision" in t4("restore", at(db), *back_to(good + 1))[1],
               "the history before it has gone, too")
        wanted = state(db)
        db.stop()
        shutil.rmtree(db.data_dir)
        TAP.equal((damage(store.plain_url), state(db.start())), ("", wanted),
                  "garbage collection has kept the restored data")


def checkpointed(db, value=b""):
    revision = put(db, b"k", value)
    assert until(lambda: metric(db, "t4_checkpoint_revision") >= revision)
    return revision


def gaps():
    with DirStore() as store, server(store, "--checkpoint-interval=100ms", "--accept-loss") as db:
        first, before = checkpointed(db.start()), state(db)
        last = checkpointed(db)
        db.stop()
        os.remove(sorted(glob.glob(os.path.join(store.path, "wal*", "*")))[-1])
        found = listed(at(db.start()), "gap")
        TAP.equal([(gap["first"]["revision"], gap["last"]["revision"]) for gap in found],
                  [(first, last)], "the list shows a lost part of the log as a gap")
        restore(at(db), *back_to(first))
        TAP.equal(state(db), before, "the checkpoint before the gap can be restored")


def damaged_base(store, db):
    """A restore deletes the engine, which has the only good copy of a file that no log can rebuild."""
    put(db, b"copied")
    with DirStore() as target, server(target) as copy:
        restore("--from", store.plain_url, "--into=" + target.plain_url)
        good, before, after = two_states(copy.start())
        files = glob.glob(os.path.join(target.path, "sst*", "*"))
        assert files and until(lambda: metric(copy, "t4_hydration_done_bytes") == metric(copy, "t4_hydration_bytes"))
        for path in files:
            os.truncate(path, 10)
        target.control("fail put sst/ 100 denied")
        status, out = t4("restore", at(copy), *back_to(good))
        TAP.ok(status != 0 and "cannot be restored whole" in out, "a restore is refused while a file stays damaged", out)
        TAP.equal(state(copy), after, "and the server keeps its keys")
        target.control()
        restore(at(copy), *back_to(good))
        TAP.equal((state(copy), damage(target.plain_url)), (before, ""), "otherwise it repairs the file first")


def built_in_history():
    def overwrite():
        return t4("compact", str(checkpointed(db, os.urandom(200000))), at(db))

    def oldest():
        return listed(at(db), "checkpoint")[0]["last"]["revision"]

    with t4test.T4(["--checkpoint-interval=100ms", "--upload-max-age=10ms"]) as db:
        Disk(db).says("size %d" % (160 << 20))
        first = checkpointed(db.start())
        for _ in range(12):  # more than 1% of that disk
            overwrite()
        TAP.equal(oldest(), first, "the built-in store keeps history by default")
        db.options.append("--history-disk-percent=1")
        db.restart(crash=False)
        fill_slots(db)
        TAP.ok(until(lambda: overwrite() and oldest() > first),
               "it drops what exceeds its share of the free disk")


def main():
    for part in (crashes, local_failures, lost_responses, waiting_write, shutdown, takeover,
                 stale_directory, interrupted_copy, damaged_restore, damaged_base):
        # A new store is too short for archives, so only the restore writes its manifest.
        with DirStore() as store, server(store, "--log-level=debug", "--shutdown-grace=1s") as db:
            part(store, db.start())
    full_follower()
    longer_tail()
    ageing()
    gaps()
    built_in_history()
    TAP.done()


main()
