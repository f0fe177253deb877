#!/usr/bin/env python3
"""337_damaged_log.t - a damaged log is saved and reported, and heals wherever the store has its entries.

A single server goes on without a damaged or torn last entry, and never uses its revision again. A member of a
cluster gets over damage anywhere in its log. Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import pathlib
import re
import shutil
import struct
import subprocess
import sys
import threading
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk, error_of, wait_for_reserve
from etcdclient import Client, api
from storetest import DirStore, metric, server

TAP = t4test.Tap()
GAP = 1 << 36
LAST = b"last value " + b"x" * 2000
ASYNCHRONOUS = ("--wal-sync-upload=false", "--upload-max-age=1h")
UPLOADED = [("t4-durability", "object")]


def segments(instance):
    return sorted(glob.glob(os.path.join(instance.data_dir, "wal", "*.wal")))


def frame_of(data, value):
    at, start, end = data.index(value), 0, 4096
    while end <= at:
        start, end = end, end + (24 + struct.unpack_from("<I", data, end)[0] + 7) // 8 * 8
    return start, end


def rewrite(instance, value, change):
    """Calls change(data, start, end) with the frame that holds the value."""
    for path in segments(instance):
        with open(path, "r+b") as file:
            data = bytearray(file.read())
            if value in data:
                change(data, *frame_of(data, value))
                file.seek(0)
                file.write(data)
                return
    raise AssertionError("the log lacks %r" % value[:20])


def flip(data, start, end):
    data[end - 20] ^= 1


def flip_last(data, start, end):
    """Also removes the mark that an idle server writes, as if it had been killed sooner."""
    flip(data, start, end)
    data[end:] = bytes(len(data) - end)


def tear(data, start, end):
    sector = start // 512 * 512 + 1024
    data[sector:sector + 512] = bytes(512)
    data[end:] = bytes(len(data) - end)


def erase(data, start, _):
    data[start:] = bytes(len(data) - start)


def saved(instance):
    """What t4 wal export says about the folder that the newest report names."""
    folders = re.findall(r"saved=\"?([^\s\"]+/damaged-\w+)", instance.log())
    if not folders:
        return ""
    return subprocess.run([instance.binary, "wal", "export", "--data-dir=" + folders[-1]], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False).stdout


def put(instance, key, value=b"", metadata=()):
    client = Client(instance.address)
    revision = retry(client.call, "KV/Put", api.PutRequest(key=key, value=value), metadata=metadata).header.revision
    client.close()
    return revision


def crash_with(instance, change):
    """Returns the revision of the last write."""
    instance.start()
    wait_for_reserve(instance)
    put(instance, b"first")
    revision = put(instance, b"last", LAST)
    instance.kill()
    rewrite(instance, LAST, change)
    return revision


def only_copy(name, instance):
    revision = crash_with(instance, flip_last)
    after = put(instance.start(), b"next")
    TAP.ok(after > revision + GAP, name + ": the revision of a damaged entry is not used again", after)
    TAP.ok("may have been acknowledged" in instance.log() and "entries 2 to 2 cannot be read" in saved(instance),
           name + ": the damage is reported and saved", instance.log_tail(), saved(instance))
    TAP.equal(put(instance.restart(), b"next"), after + 1, name + ": the next start does not jump")


def watch_across_jump(store, instance):
    """The watch's client has seen the lost write, and resumes before the server can lead."""
    revision = crash_with(instance, flip_last)
    store.control("outage")
    instance.start(wait=False)
    client = Client(instance.address)
    retry(client.range, b"last", serializable=True)
    watch = client.watch_stream()
    watch.created(b"last", start_revision=revision + 1)
    store.control()
    put(instance, b"last")
    response = watch.next()
    TAP.ok(response.canceled and response.compact_revision > GAP, "a jump cancels the watches that are open", response)
    client.close()


def single_servers():
    with t4test.T4(["--segment-size=1MiB"]) as instance:
        only_copy("built-in store", instance)
    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        only_copy("asynchronous upload", instance)
    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        watch_across_jump(store, instance)
    with DirStore() as store, server(store) as instance:
        revision = crash_with(instance, flip_last)
        TAP.equal(put(instance.start(), b"next"), revision + 1, "synchronous upload: the store has the entry")
    with t4test.T4(["--segment-size=1MiB"]) as instance:
        disk = Disk(instance)
        crash_with(instance, flip_last)
        disk.says("free 0")
        TAP.ok("cannot be read" in saved(instance.start()), "a full disk does not prevent saving", instance.log_tail())


def keys(member):
    return [kv.key for kv in retry(member.client.prefix, b"k", serializable=True, keys_only=True).kvs]


def flip_header(member):
    with open(segments(member)[0], "r+b") as file:
        file.seek(100)
        file.write(b"\1")


def torn_tails():
    for name, change in (("a sector", tear), ("all", erase)):
        with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
            revision = crash_with(instance, change)
            TAP.ok(put(instance.start(), b"next") > revision + GAP and "may have been acknowledged" in instance.log(),
                   name + " of an acknowledged write turns into zeros: its revision is not used again")
    with t4test.T4(["--segment-size=1MiB"]) as instance:
        revision = crash_with(instance, tear)
        os.unlink(instance.data_dir + "/wal/progress")
        after = put(instance.start(), b"next")
        TAP.ok(after > revision + GAP, "nor without the second record of the end")
        instance.kill()
        disk = Disk(instance, instance.data_dir + "/wal/")
        wait_for_reserve(instance.start())
        disk.says("kill")
        error_of(lambda: Client(instance.address).put(b"cut short", LAST * 10))
        instance.wait()
        disk.good()
        TAP.equal((put(instance.start(), b"next"), "a crash interrupted" in instance.log()), (after + 1, True),
                  "a kill in the middle of a write causes no jump")


def reboot(instance, synced, writing=0):
    """The file `progress` is from another boot, and has lost its last versions."""
    path = pathlib.Path(instance.data_dir, "wal", "progress")
    fields = path.read_bytes()[:8] + struct.pack("<QQQ", synced, writing, 1)
    path.write_bytes(fields + struct.pack("<I", t4test.crc32c(fields)))


def power_failures():
    def start_of(value):
        files = (pathlib.Path(path).read_bytes() for path in segments(instance))
        return next(frame_of(data, value)[0] for data in files if value in data)

    with t4test.T4(["--segment-size=1MiB"]) as instance:
        revision = crash_with(instance, tear)
        reboot(instance, 1, 2)
        after = put(instance.start(), b"next")
        TAP.ok(after > revision + GAP, "after a reboot, nothing proves that a torn write was unfinished")
    for at_sector, name in ((True, "a zeroed sector that leaves no torn frame causes a jump too"),
                            (False, "a log that ends within an intact sector causes no jump")):
        with t4test.T4(["--segment-size=1MiB"]) as instance:
            client = Client(instance.start().address)
            for number in range(2000):
                value = b"value %d." % number + b"x" * (number % 23)
                revision = client.put(b"k", value).header.revision
                if start_of(value) % 512 in ([0] if at_sector else range(128, 512)):
                    break
            instance.kill()
            rewrite(instance, value, erase)
            reboot(instance, 0)
            TAP.equal(put(instance.start(), b"next") > revision + GAP, at_sector, "after a reboot, " + name)


def stored_keys(instance):
    return [kv.key for kv in retry(Client(instance.address).prefix, b"k", keys_only=True).kvs]


def flip_marked(instance):
    rewrite(instance, b"marked", flip)


def fill(instance, metadata=()):
    """Three segments.  Returns the last revision."""
    put(instance.start(), b"k0", b"marked" * 20)
    put(instance, b"k1", bytes(600000))
    put(instance, b"k2", bytes(600000), metadata)
    return put(instance, b"k3", LAST)


def heals_at_start(name, instance, revision):
    instance.start()
    TAP.equal((stored_keys(instance), put(instance, b"next"), "repaired it from the object store" in instance.log()),
              ([b"k0", b"k1", b"k2", b"k3"], revision + 1, True), name + ": the start repairs the log, without a jump")


def make_unreadable(instance, path=None):
    """The fault follows the link, so it spares the new log's file of that name."""
    path, bad = path or segments(instance)[0], instance.directory + "/bad"
    os.rename(path, bad)
    os.symlink(bad, path)
    Disk(instance, bad).says("read")


def newest_segment(instance):
    return next(path for path in segments(instance) if LAST in pathlib.Path(path).read_bytes())


def destroy_headers(instance):
    for path in segments(instance):
        with open(path, "r+b") as file:
            file.write(bytes(4096))


def starts():
    def wipe(instance):
        for path in segments(instance):
            os.truncate(path, 0)

    for name, damage, options in (("a bit", flip_marked, ()), ("all files", wipe, ()),
                                  ("a bit before writes that only the disk has", flip_marked, ASYNCHRONOUS),
                                  ("a header", flip_header, ASYNCHRONOUS),
                                  ("all headers", destroy_headers, ASYNCHRONOUS),
                                  ("a read error", make_unreadable, ASYNCHRONOUS),
                                  ("a lost file", lambda i: os.unlink(segments(i)[1]), ASYNCHRONOUS)):
        with DirStore() as store, server(store, *options) as instance:
            revision = fill(instance, UPLOADED)
            instance.kill()
            damage(instance)
            heals_at_start(name, instance, revision)
    with DirStore() as store, server(store, *ASYNCHRONOUS, "--checkpoint-interval=1s") as instance:
        revision = fill(instance, UPLOADED)
        wait_for("a checkpoint", lambda: metric(instance, "t4_checkpoint_revision") == revision - 1)
        instance.kill()
        flip_marked(instance)
        heals_at_start("a bit below a checkpoint", instance, revision)
    with t4test.T4(["--segment-size=1MiB"]) as instance:
        revision = fill(instance)
        instance.stop()
        rewrite(instance, LAST, flip)
        heals_at_start("the built-in store", instance, revision)
    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        revision = fill(instance, UPLOADED)
        instance.kill()
        flip_marked(instance)
        rewrite(instance, LAST, erase)
        TAP.ok(put(instance.start(), b"next") > revision + GAP, "a repair does not hide that the log has lost its end")
    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        revision = put(instance.start(), b"k", LAST, UPLOADED)
        Client(instance.address).call("Maintenance/Defragment", api.DefragmentRequest())
        instance.kill()
        rewrite(instance, LAST, flip_last)
        TAP.equal((stored_keys(instance.start()), put(instance, b"next") > revision), ([b"k"], True),
                  "the damaged last entry may be in the engine already")
    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        revision = put(instance.start(), b"k", LAST, UPLOADED)
        instance.kill()
        make_unreadable(instance, newest_segment(instance))
        TAP.equal((put(instance.start(), b"next") > revision + GAP, stored_keys(instance)), (True, [b"k"]),
                  "the whole newest file may be lost if the store has its writes")


def interrupted_repairs():
    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        revision = fill(instance)
        log = instance.data_dir + "/wal"
        for name, leave in (("while it writes the new log", lambda: shutil.copytree(log, log + ".tmp")),
                            ("before it moves the old log", lambda: os.mkdir(log + ".new")),
                            ("after it has moved the old log", lambda: os.rename(log, log + ".new"))):
            instance.kill()
            leave()
            revision += 1
            TAP.equal((put(instance.start(), b"next"), glob.glob(log + ".*")), (revision, []), "a repair may crash " + name)


def refusals():
    def refuses(name, words):
        instance.start(wait=False)
        TAP.equal((instance.wait(), words in instance.log(), glob.glob(instance.data_dir + "/damaged-*")), (1, True, []),
                  name + ": the server refuses to start, and keeps its log")

    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        fill(instance)
        instance.kill()
        flip_marked(instance)
        refuses("the store never had the entry", "may exist nowhere else")
        with server(store, "--take-over-now") as other:
            fill(other)
        refuses("the store has another leader's entry in its place", "may exist nowhere else")
    with DirStore() as store, server(store, *ASYNCHRONOUS) as instance:
        fill(instance, UPLOADED)
        instance.kill()
        path = pathlib.Path(newest_segment(instance))
        path.write_bytes(bytes(path.stat().st_size))
        refuses("a file of zeros had the only copy of a write", "may exist nowhere else")
    with DirStore() as store, server(store) as instance:
        fill(instance)
        instance.kill()
        flip_marked(instance)
        os.rename(store.path, store.path + ".gone")
        refuses("the store was emptied", "older than this data directory remembers")


def watched(client, count):
    watch, seen = client.watch_stream(), []
    watch.create(b"k", b"l", start_revision=2)
    while len(seen) < count:
        seen += [event.kv.key for event in watch.next().events]
    return seen


def readiness(instance):
    with urllib.request.urlopen("http://%s/readyz" % instance.address, timeout=30) as page:
        return page.read().decode()


def while_running():
    with DirStore() as store, server(store, "--checkpoint-interval=1s") as instance:
        client = Client(instance.start().address)
        store.control("hold-answer put wal/")  # the store has the entry, but no checkpoint can begin
        slots = set(glob.glob(store.path + "/wal+/*"))
        threading.Thread(target=put, args=(instance, b"k0", b"marked" * 20)).start()
        slot, = wait_for("the upload", lambda: set(glob.glob(store.path + "/wal+/*")) - slots)
        flip_marked(instance)
        os.rename(slot, store.folder + "/slot")
        store.control()
        put(instance, b"k1")
        TAP.ok(wait_for("the failure", lambda: any(map(readiness(instance).count, ("checkpoints fail", "object store: wal/")))),
               "/readyz tells if both copies are bad")
        os.rename(store.folder + "/slot", slot)
        TAP.ok(wait_for("a checkpoint", lambda: metric(instance, "t4_checkpoint_revision") >= 2),
               "a checkpoint takes a damaged entry from the store")
        put(instance, b"k2")
        TAP.equal(watched(client, 3), [b"k0", b"k1", b"k2"], "a watch gets its event all the same")
        wait_for("health", lambda: readiness(instance) == "ok\n")
        TAP.equal(instance.log().count("local log cannot be read"), 1,
                  "the server is healthy, and has reported the damage once")
    with DirStore() as store, server(store, *ASYNCHRONOUS, "--upload-segment-size=1MiB") as instance:
        put(instance.start(), b"k0", b"marked" * 20)
        flip_marked(instance)
        put(instance, b"k1", bytes(1100000))
        TAP.ok(wait_for("the upload", lambda: "the log is damaged" in readiness(instance)) and
               error_of(lambda: Client(instance.address).put(b"k2", b"")), "damage before the upload shows in /readyz, and stops writes")
        snapshot = pathlib.Path(instance.directory, "snapshot")
        subprocess.run([instance.binary, "snapshot", "save", snapshot, "--endpoints=" + instance.address], capture_output=True, check=True)
        TAP.ok(b"marked" * 20 in snapshot.read_bytes(), "a snapshot rescues the write")
        flip_marked(instance)
        TAP.ok(put(instance, b"k2", metadata=UPLOADED), "uploads resume if the disk recovers")
    with DirStore() as store, server(store, *ASYNCHRONOUS, "--upload-segment-size=1MiB") as instance:
        disk = Disk(instance, instance.data_dir + "/wal/")
        put(instance.start(), b"k0")
        disk.says("read")
        put(instance, b"k1", bytes(1100000))
        wait_for("the upload", lambda: "the log is damaged" in readiness(instance))
        TAP.equal(stored_keys(instance), [b"k0", b"k1"], "a read error does not end the only server that has the writes either")


def members():
    with Cluster("--upload-max-age=1h") as cluster:
        leader, member = cluster.start(2)

        def heals(name, words):
            member.start(wait=False)
            cluster.settle()
            want = keys(leader)
            TAP.ok(wait_for("the keys", lambda: keys(member) == want) and words in member.log(),
                   name + ": the member says so, and gets everything again", member.log_tail())

        def write(name, count=3, size=100):
            for number in range(count):
                put(member, b"k/%s/%d" % (name, number), b"%s %d " % (name, number) + b"x" * size)

        write(b"tail")
        member.kill()
        rewrite(member, b"tail 2 ", flip_last)
        heals("its last entry", "may have been acknowledged")

        write(b"middle")
        member.kill()
        rewrite(member, b"middle 0 ", flip)
        heals("a durable entry", "but was durable")
        TAP.ok("k/middle/2" in saved(member), "the entries after the damage are saved", saved(member))

        member.kill()
        flip_header(member)
        heals("a header", "the header (offset 0) is damaged")

        member.kill()
        make_unreadable(member)
        heals("a read error", "Input/output error")

        write(b"old", 4, 700000)
        rewrite(member, b"old 0 ", flip)
        TAP.equal(sorted(watched(member.client, 10)), keys(leader), "a member's watch gets past damage")
        member.kill()
        heals("an old segment that a watch reads", "found damaged before the last stop")

        member.kill()
        for number in range(4):
            put(leader, b"k/missed/%d" % number, b"missed %d " % number + bytes(700000), UPLOADED)
        rewrite(leader, b"missed 0 ", flip)
        member.start(wait=False)
        TAP.ok(wait_for("the keys", lambda: keys(member) == keys(leader)), "a follower catches up past damage in the leader's log")
        TAP.ok(put(member, b"k") < GAP, "revisions did not jump")


for part in (single_servers, torn_tails, power_failures, starts, interrupted_repairs, refusals, while_running, members):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
