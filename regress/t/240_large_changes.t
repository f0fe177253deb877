#!/usr/bin/env python3
"""240_large_changes.t - a delete or a lease with more than 64 MiB of keys stops no server.

It uses a few thousand long keys.  With T4_EXHAUSTIVE=1, it uses two million random ones of 100 bytes, and undoes their deletion.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from calltest import PATIENT, Scripts  # noqa: E402
from clustertest import Cluster, retry, wait_for  # noqa: E402
from diskfault import Disk, error_of  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from largetest import LARGE, count, delete, expire, fill, remove, remove_at_once, revisions_of_deletions, revoke, upload, watch  # noqa: E402
from storetest import DirStore, metric  # noqa: E402
from upgrade import command, identity, settle, unpack  # noqa: E402

TAP = t4test.Tap()
MIB = 1 << 20
FIXTURES = os.path.join(HERE, "..", "upgrade")


def verify(place):
    result = command("verify", place)
    TAP.ok(result.returncode == 0, "t4 verify finds its store whole", result)


def single():
    for how in (delete, revoke, expire) if t4test.EXHAUSTIVE else (delete, expire):
        with DirStore() as store, t4test.T4(["--object-store=" + store.plain_url]) as server:
            client = Client(server.start().address)
            undo = remove_at_once(TAP, "one server", client, how)
            upload(client)
            server.kill()
            shutil.rmtree(server.data_dir)
            server.start()
            TAP.ok(count(client) == 0 and client.range(b"uploaded").kvs, "it starts with an empty disk")
            verify("--object-store=" + store.plain_url)
            undo(server)


def little_quota():
    with t4test.T4(["--quota-backend-bytes=68MiB"]) as server:
        client = Client(server.start().address)
        lease = client.lease_grant(3600).ID
        fill(client, 120_000, 100, lease)
        revoke(client, lease)
        TAP.equal(error_of(lambda: client.put(b"next")), None, "a deletion that is not flushed yet does not use up the quota")


def format_6():
    with DirStore() as store, t4test.T4(["--object-store=" + store.plain_url, "--wal-sync-upload=false", "--upload-max-age=1h",
                                         "--data-format=6"]) as server:
        client = Client(server.start().address)
        fill(client, 4400, 16000)
        TAP.ok("split it" in str(error_of(lambda: delete(client))) and count(client) == 4400, "format 6 refuses such a delete")
        upload(client)
        client.put(b"before", bytes(MIB))  # with the next entry, it exceeds a segment
        TAP.equal(client.delete(LARGE[0], LARGE[0] + b"%07d" % 4190).deleted, 4190, "but accepts one just below 64 MiB")
        upload(client)
        delete(client)
        for how in revoke, expire:
            TAP.ok(remove(TAP, "format 6", client, how, 2200, 16000) in (2, 3), "... which takes several revisions")
        upload(client)
        TAP.equal((server.stop(), identity(server)[0]), (0, "t4-identity 6"), "the format has stayed")
        heads = [entry.read_bytes()[:12] for entry in Path(store.path).glob("wal*/**") if entry.is_file()]
        TAP.equal(set(heads), {b"t4chain\n\1\0\0\0"}, "and t4 0.6.0 can read every segment")


def little_memory():
    with t4test.T4(["--memory-limit=128MiB"]) as server:
        client = Client(server.start().address)
        TAP.ok(remove(TAP, "little memory", client, revoke, 600, 16000) > 1, "... which takes several revisions")
        for i in range(40):
            client.put(LARGE[0] + b"%d" % i, bytes(MIB))
        plain, previous = watch(client), watch(client, prev_kv=True)
        revision = delete(client).header.revision
        response = previous.next()
        TAP.equal((response.canceled, response.compact_revision, len(response.events)), (True, revision + 1, 0),
                  "a watcher whose previous values exceed the memory is told to read the keys again")
        TAP.equal(revisions_of_deletions(plain, 40), 1, "the others get their events")


def stubborn_lease():
    """Nothing prolongs a lease that ends in several revisions."""
    with t4test.T4(["--memory-limit=128MiB", *PATIENT]) as server:
        client = Scripts(server.start().address)
        for name, action in (("renews it", "lease.keepalive(ev.old.lease)"),
                             ("attaches a key to it", 'kv.put(ev.key, "", {lease = ev.old.lease})')):
            client.load("m", 'trigger {name = "t", after = "expire", prefix = "large/", call = function(ev) %s end}' % action)
            lease = client.lease_grant(3600).ID
            fill(client, 400, 16000, lease)
            client.call("Lease/LeaseRevoke", api.LeaseRevokeRequest(ID=lease))
            TAP.equal((count(client), client.time_to_live(lease).TTL), (0, -1), "a large lease ends although a trigger " + name)


def little_disk():
    with DirStore(on_another_disk=True) as store, t4test.T4([*store.options(), "--segment-size=1MiB"]) as server:
        disk = Disk(server)
        client = Client(server.start().address)
        fill(client, 1000, 16000)
        used = sum(os.stat(os.path.join(top, name)).st_size for top, _, names in os.walk(server.data_dir) for name in names)
        disk.says("size %d" % (used + 40 * MIB))
        TAP.ok("no room" in str(error_of(lambda: delete(client))), "a delete that the disk cannot hold is refused")
        TAP.equal(client.delete(LARGE[0], LARGE[0] + b"%07d" % 20).deleted, 20, "and a smaller one works")


def largest_value():
    with t4test.T4(["--max-request-bytes=64MiB"]) as server:
        Client(server.start().address).put(b"k", bytes(64 * MIB - 64))
        command("snapshot", "save", server.directory + "/s.db", "--endpoints=" + server.address)
        with t4test.T4(["--from-snapshot=" + server.directory + "/s.db"]) as restored:
            TAP.equal(len(Client(restored.start().address).range(b"k").kvs[0].value), 64 * MIB - 64,
                      "the largest value passes through a snapshot and a checkpoint")


def has_all_writes(client):
    return count(client) == 0 and retry(client.range, b"acknowledged").kvs


def stopped_by_0_6_0():
    with t4test.T4(["--data-format=6"]) as server:
        unpack(FIXTURES + "/stopped6.tar.xz", server)
        settle(server)
        client = Client(server.start().address)
        client.put(b"new")
        TAP.ok(has_all_writes(client), "a server that such a delete has stopped starts again")
        TAP.equal((server.stop(), identity(server)[0]), (0, "t4-identity 7"), "its format rises, because 0.6.0 cannot run it")
        verify("--data-dir=" + server.data_dir)
    with t4test.T4() as home, Cluster() as cluster:
        unpack(FIXTURES + "/halted6.tar.xz", home)
        shutil.copytree(home.directory + "/store", cluster.store.path, dirs_exist_ok=True)
        for server in cluster.add(), cluster.add(), cluster.add():
            shutil.move(os.path.join(home.directory, server.name), server.data_dir)
            settle(server)
            server.start(wait=False)
        leader = cluster.settle()[0]
        wait_for("the upload", lambda: metric(leader, "t4_store_index") >= metric(leader, "t4_log_index"))
        TAP.ok(all(has_all_writes(server.client) for server in cluster.servers), "so does a cluster")


def fixture_of_format_7():
    with t4test.T4() as server:
        unpack(FIXTURES + "/large7.tar.xz", server)
        server.options += ["--object-store=file://" + server.directory + "/store"]
        os.unlink(server.directory + "/store/leader-lock")
        said = command("store", "repair", server.options[-1]).stdout
        TAP.ok("data format 7" in said, "a repair sees that a large segment needs format 7", said)
        TAP.ok(has_all_writes(Client(server.start().address)), "a store with a large segment opens")


CASES = {"single": single, "format_6": format_6, "memory": little_memory, "stubborn": stubborn_lease, "disk": little_disk,
         "quota": little_quota, "value": largest_value, "old": stopped_by_0_6_0, "fixture": fixture_of_format_7}
for case in sys.argv[1:] or CASES:
    CASES[case]()
TAP.done()
