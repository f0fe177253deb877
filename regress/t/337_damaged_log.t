#!/usr/bin/python3
"""337_damaged_log.t - a damaged log is saved and reported, and a torn one costs nothing.

A single server goes on without a damaged last entry, and never uses its revision again. A member of a cluster
gets over damage anywhere in its log.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import re
import struct
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from diskfault import Disk, wait_for_reserve
from etcdclient import Client
from storetest import DirStore, server

TAP = t4test.Tap()
GAP = 1 << 36
LAST = b"last value " + b"x" * 2000


def segments(instance):
    return sorted(glob.glob(os.path.join(instance.data_dir, "wal", "*.wal")))


def rewrite(instance, value, change):
    """Calls change(data, start, end) with the frame that holds the value."""
    for path in segments(instance):
        with open(path, "r+b") as file:
            data = bytearray(file.read())
            at, start, end = data.find(value), 0, 4096
            while end <= at:
                start, end = end, end + (24 + struct.unpack_from("<I", data, end)[0] + 7) // 8 * 8
            if at >= 0:
                change(data, start, end)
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


def saved(instance):
    """What t4 wal export says about the folder that the newest report names."""
    folders = re.findall(r"saved=\"?([^\s\"]+/damaged-\w+)", instance.log())
    if not folders:
        return ""
    return subprocess.run([instance.binary, "wal", "export", "--data-dir=" + folders[-1]], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False).stdout


def put(instance, key, value=b""):
    client = Client(instance.address)
    revision = retry(client.put, key, value).header.revision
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
    with DirStore() as store, server(store, "--wal-sync-upload=false", "--upload-max-age=1h") as instance:
        only_copy("asynchronous upload", instance)
    with DirStore() as store, server(store, "--wal-sync-upload=false", "--upload-max-age=1h") as instance:
        watch_across_jump(store, instance)
    with DirStore() as store, server(store) as instance:
        revision = crash_with(instance, flip_last)
        TAP.equal(put(instance.start(), b"next"), revision + 1, "synchronous upload: the store has the entry")
    with t4test.T4(["--segment-size=1MiB"]) as instance:
        revision = crash_with(instance, tear)
        TAP.equal((put(instance.start(), b"next"), saved(instance)), (revision, ""), "a torn tail causes no jump")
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

        write(b"old", 4, 700000)
        rewrite(member, b"old 0 ", flip)
        member.client.watch_stream().create(b"k", b"l", start_revision=2)
        member.wait()
        heals("an old segment that a watch reads", "found damaged before the last stop")
        TAP.ok(put(member, b"k") < GAP, "revisions did not jump")


single_servers()
members()
TAP.done()
