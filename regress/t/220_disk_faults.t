#!/usr/bin/env python3
"""220_disk_faults.t - a full disk and a failing disk, end to end.

On a full disk, puts and grants get etcd's error while reads, deletes and compaction still work.
No acknowledged write is lost, even after kill -9, and the alarm clears when space returns. When
a sync fails with EIO, the server exits with a message and a failure status. It claims no outcome
that it does not know, and a restart has every acknowledged write.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import storetest  # noqa: E402
import t4test  # noqa: E402
from clustertest import Cluster, retry  # noqa: E402
from diskfault import (FULL, NEARLY_FULL, Disk, error_of, lost, put_until_refused,  # noqa: E402
                       start_with_whole_reserve, wait_for_reserve)
from storetest import metric, until  # noqa: E402

TAP = t4test.Tap()


def full_disk(start, least):
    import etcdclient
    stored = {}
    with t4test.T4(["--segment-max-size-mb", "1"]) as server:
        disk = Disk(server)
        start(server)
        client = etcdclient.Client(server.address)
        client.put(b"before", b"x")
        wait_for_reserve(server)  # without it the disk counts as full at once
        disk.says(NEARLY_FULL)
        error = put_until_refused(client, stored)
        TAP.equal(error and error.details(), FULL, "puts are refused when the disk is full")
        TAP.equal(error and error.code().name, "RESOURCE_EXHAUSTED", "with etcd's code")
        TAP.ok(len(stored) > least, "after some puts fit (%d)" % len(stored))
        TAP.equal(lost(client, stored), [], "everything acknowledged is readable")
        error = error_of(lambda: client.lease_grant(60))
        TAP.equal(error and error.details(), FULL, "grants are refused")
        TAP.ok(any("NOSPACE" in text for text in client.status().errors),
               "Status names the alarm")
        TAP.ok(until(lambda: metric(server, "t4_nospace") == 1), "the metric is 1")
        with urllib.request.urlopen("http://%s/readyz" % server.metrics_address, timeout=30) as page:
            TAP.equal(page.read(), b"degraded: NOSPACE: the disk is full, writes are refused until there is room\n",
                      "/readyz says why")
        key, _ = stored.popitem()
        TAP.equal(client.delete(key).deleted, 1, "a delete goes on")
        TAP.equal(error_of(lambda: client.compact(client.status().header.revision)), None,
                  "a compaction goes on")
        server.kill()
        server.start()
        TAP.equal(lost(client, stored), [], "kill -9 on the full disk loses nothing")
        TAP.equal(client.range(key).count, 0, "and the delete stays")
        disk.good()
        # The alarm clears at the keeper's next attempt.
        until(lambda: error_of(lambda: client.put(b"after", b"y")) is None)
        TAP.equal(client.range(b"after").count, 1, "with space again the alarm clears by itself")
        # The metric is set a moment after the alarm is cleared.
        TAP.ok(until(lambda: metric(server, "t4_nospace") == 0.0), "the metric is 0")
        TAP.equal(server.stop(), 0, "clean stop")
        client.close()


def failing_disk():
    import etcdclient
    stored = {}
    with t4test.T4(["--segment-max-size-mb", "1"]) as server:
        disk = Disk(server)
        server.start()
        client = etcdclient.Client(server.address)
        for i in range(20):
            stored[b"k%d" % i] = b"v%d" % i
            client.put(b"k%d" % i, b"v%d" % i)
        disk.says("eio")
        error = error_of(lambda: client.put(b"unknown", b"z"))
        TAP.ok(error is not None, "a put whose sync fails is not acknowledged",
               str(error and error.details()))
        TAP.ok(server.wait() not in (0, None), "the server stops with a failure")
        TAP.ok("log" in server.log() and "error" in server.log().lower(), "and says why")
        disk.good()
        server.start()
        TAP.equal(lost(client, stored), [], "everything acknowledged is there")
        client.close()


def fails_when_quiet(server, disk):
    """After a quiet second, a server syncs a mark of its log's end. Returns whether a failure of that ends it."""
    def syncs():
        return metric(server, "t4_wal_fsync_seconds_count")

    def has_ended():
        return not server.running() or "Input/output error" in server.log()

    while not has_ended():
        before = syncs()
        retry(server.client.put, b"k")
        retry(server.client.range, b"k")
        disk.says("eio")
        if not until(lambda n=before: has_ended() or syncs() >= n + 2, 60):
            return False
        disk.good()  # if it still runs, the mark came before the fault
    return server.wait() == 1 and "Input/output error" in server.log()


def failing_mark():
    with Cluster("--election-timeout=3000") as cluster:
        disks = {server: Disk(server, os.path.join(server.data_dir, "wal")) for server in (cluster.add(), cluster.add())}
        for server in disks:
            server.start(wait=False)
        leader, follower = cluster.settle()
        for name, server in ("follower", follower), ("leader", leader):
            TAP.ok(fails_when_quiet(server, disks[server]), "an idle %s exits when a sync fails" % name, server.log_tail())


def failing_store():
    """The repeated put finds its own file, whose name a power failure could still undo."""
    import etcdclient
    with storetest.DirStore() as store, storetest.server(store) as server:
        disk = Disk(server, folder=store.path)
        client = etcdclient.Client(server.start().address)
        client.put(b"first")
        disk.says("folders")
        seen = len(store.requests())
        put = client.begin("KV/Put", etcdclient.api.PutRequest(key=b"k"))
        until(lambda: put.done() or sum(line.startswith("put wal/") for line in store.requests()[seen:]) >= 3)
        TAP.ok(not put.done(), "no write is acknowledged while a directory store cannot sync its folders", store.requests()[seen:])
        disk.good()
        TAP.equal(put.exception(), None, "it is once the store can")
        client.close()


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    full_disk(start_with_whole_reserve, 10)
    full_disk(t4test.T4.start, 0)  # a reserve that cannot grow raises the alarm sooner
    failing_disk()
    failing_mark()
    failing_store()
    TAP.done()


main()
