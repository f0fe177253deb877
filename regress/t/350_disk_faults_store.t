#!/usr/bin/env python3
"""350_disk_faults_store.t - local disks that are full or fail, under a server with an object store.

A full local disk refuses writes before evaluation, acknowledged writes survive its loss, and the
alarm clears automatically. EIO from the log's sync stops the process, and an empty disk then
recovers every acknowledged write. If only the store's folder is full or failing, that is an
ordinary outage, in both modes.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from diskfault import (FULL, NEARLY_FULL, Disk, error_of, lost, put_until_refused,  # noqa: E402
                       start_with_whole_reserve, wait_for_reserve)
from storetest import DirStore, Load, server, status_page, until  # noqa: E402

TAP = t4test.Tap()


def api():
    import etcdclient
    return etcdclient


def put(client, key, timeout=20):
    return client.call("KV/Put", api().api.PutRequest(key=key, value=b"v"), timeout=timeout)


def t4_status(instance):
    """The table that t4 status prints for a server."""
    return subprocess.run([t4test.T4.binary, "status", "--endpoints", instance.metrics_address],
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout


def another_disk(instance):
    """kill -9, rm -rf, and a start on the empty disk."""
    instance.kill()
    shutil.rmtree(instance.data_dir)
    return instance.start()


# ---- the local disk is full ---------------------------------------------------------------------

def local_disk_full(store):
    stored = {}
    with server(store, "--take-over-now") as instance:
        disk = Disk(instance)
        start_with_whole_reserve(instance)
        client = api().Client(instance.address)
        client.put(b"before", b"x")
        wait_for_reserve(instance)  # without it the disk counts as full at once
        disk.says(NEARLY_FULL)
        error = put_until_refused(client, stored)
        TAP.equal(error and (error.code().name, error.details()), ("RESOURCE_EXHAUSTED", FULL),
                  "sync mode, local disk full: puts are refused with etcd's error")
        TAP.ok(len(stored) > 10, "after some puts fit (%d)" % len(stored))
        refused = b"key-%d" % len(stored)
        seen = client.range(refused)
        TAP.equal((seen.header.revision, len(seen.kvs)), (len(stored) + 2, 0),
                  "the refused put took no revision and is not visible")
        error = error_of(lambda: client.put(b"x", b"y", lease=404))
        TAP.equal(error and error.details(), FULL,
                  "before evaluation: the put's lease is not checked")
        TAP.equal(status_page(instance)["durable_revision"], len(stored) + 2,
                  "the store holds everything acknowledged and nothing else")
        TAP.equal(lost(client, stored), [], "linearizable reads go on")
        TAP.ok(any("NOSPACE" in text for text in client.status().errors),
               "Status names the alarm", client.status().errors)
        TAP.ok(status_page(instance)["nospace"] is True
               and status_page(instance)["degraded"] is False,
               "so does /status, which does not blame the store", status_page(instance))
        gone, _ = stored.popitem()
        TAP.equal(client.delete(gone).deleted, 1, "a delete goes on, into the store")
        disk.good()
        TAP.ok(until(lambda: error_of(lambda: client.put(b"after", b"y")) is None),
               "with room again the alarm clears by itself")
        stored[b"after"] = b"y"
        TAP.ok(until(lambda: status_page(instance)["nospace"] is False), "/status says so")
        disk.says(NEARLY_FULL)
        error = put_until_refused(client, stored)
        TAP.equal(error and error.details(), FULL, "it fills up a second time")
        refused = b"key-%d" % len(stored)
        client.close()
        disk.good()
        another_disk(instance)
        client = api().Client(instance.address)
        TAP.equal(lost(client, stored), [],
                  "all %d acknowledged writes survive the full disk's loss" % len(stored))
        TAP.equal([client.range(key).count for key in (gone, refused)], [0, 0],
                  "the deleted one is deleted, the refused one never was")
        client.close()
        TAP.equal(instance.stop(), 0, "a clean stop")


# ---- the local disk fails ----------------------------------------------------------------------

def local_disk_fails(store):
    with server(store, "--take-over-now") as instance:
        disk = Disk(instance)
        instance.start()
        client = api().Client(instance.address)
        put(client, b"kept")
        wait_for_reserve(instance)
        disk.says("eio")
        error = error_of(lambda: put(client, b"unknown"))
        TAP.equal(error and error.code().name, "UNAVAILABLE",
                  "EIO of the log's sync: the put is not acknowledged")
        stopped(instance)
        client.close()
        disk.good()
        shutil.rmtree(instance.data_dir)

        instance.start()
        load = Load(instance.address, "eio")
        enough = load.wait(100)
        wait_for_reserve(instance)
        disk.says("eio")
        stopped(instance)
        load.join()
        TAP.ok(enough and {code for code, _ in load.failures} == {"UNAVAILABLE"},
               "under load: clients are told that the outcome is not known", load.failures)
        disk.good()
        shutil.rmtree(instance.data_dir)
        instance.start()
        client = api().Client(instance.address)
        wrong = load.missing(client)
        TAP.ok(not wrong and client.range(b"kept").count == 1,
               "all %d acknowledged writes are there on an empty disk" % (len(load.acked) + 1),
               *wrong[:5])
        found = {kv.key for kv in client.range(b"eio/", b"eio0").kvs}
        TAP.ok(found <= load.sent, "and no write that was never sent")
        client.close()
        TAP.equal(instance.stop(), 0, "a clean stop")


def stopped(instance):
    """The process must exit by itself and log the reason."""
    status = instance.wait(60)
    last = instance.log_tail(5)
    TAP.ok(status == 1 and re.search(r"%s/wal/\S+: Input/output error" %
                                     re.escape(instance.data_dir), last),
           "the process ends with status 1, naming file and reason", status, last)


# ---- the store's folder is full, or fails -------------------------------------------------------

SICK = (("full", "free 0", "No space left on device"), ("failing", "eio", "Input/output error"))


def store_sick_sync(store):
    with server(store, "--take-over-now") as instance:
        disk = Disk(instance, store.path)
        instance.start()
        client = api().Client(instance.address)
        kept = []
        for name, fault, words in SICK:
            before = b"before-" + name.encode()
            put(client, before)
            disk.says(fault)
            error = error_of(lambda: put(client, b"late-" + name.encode(), timeout=2))
            TAP.equal(error and error.code().name, "DEADLINE_EXCEEDED",
                      "sync mode, store %s: a write waits, and fails at its deadline" % name)
            waits = b"waits-" + name.encode()
            waiting = client.begin("KV/Put", api().api.PutRequest(key=waits, value=b"v"),
                                   timeout=60)
            TAP.ok(until(lambda: words in status_page(instance).get("reason", "")),
                   "%s: /status shows the store's error" % name, status_page(instance))
            text = t4_status(instance)
            TAP.ok("degraded              yes\n" in text and words in text,
                   "%s: so does t4 status" % name, text)
            TAP.equal([kv.value for kv in client.range(before, serializable=True).kvs], [b"v"],
                      "%s: serializable reads go on" % name)
            TAP.equal(client.range(waits, serializable=True).count, 0,
                      "%s: nothing that is not committed is shown" % name)
            TAP.equal(status_page(instance)["nospace"], False,
                      "%s: no alarm: the local disk is fine" % name)
            disk.good()
            TAP.equal(error_of(waiting.result), None,
                      "%s: the waiting write is acknowledged when the store recovers" % name)
            TAP.ok(until(lambda: status_page(instance)["degraded"] is False),
                   "%s: it is no longer degraded" % name, status_page(instance))
            put(client, b"after-" + name.encode())
            kept += [before, waits, b"after-" + name.encode()]
        client.close()
        another_disk(instance)
        client = api().Client(instance.address)
        TAP.equal([key for key in kept if client.range(key).count != 1], [],
                  "all that was acknowledged is there on another disk")
        client.close()
        TAP.equal(instance.stop(), 0, "a clean stop")


def store_sick_async(store):
    with server(store, "--take-over-now", "--wal-sync-upload=false",
                "--upload-max-age=100ms") as instance:
        disk = Disk(instance, store.path)
        instance.start()
        client = api().Client(instance.address)
        loads = []
        for name, fault, words in SICK:
            disk.says(fault)
            load = Load(instance.address, name)
            loads.append(load)
            TAP.ok(load.wait(300), "async mode, store %s: writes go on" % name, load.failures)
            TAP.ok(until(lambda: words in status_page(instance).get("reason", "")),
                   "%s: /status shows the store's error" % name, status_page(instance))
            load.finish()
            TAP.ok(until(lambda: status_page(instance)["lag_entries"] >= 300) and not load.failures,
                   "%s: and the lag; no writer was stopped" % name, status_page(instance),
                   load.failures)
            disk.good()
            TAP.ok(until(lambda: load.is_uploaded(instance)),
                   "%s: the upload catches up by itself" % name, status_page(instance))
            TAP.ok(until(lambda: status_page(instance)["degraded"] is False), "%s: and recovers" % name)
        client.close()
        another_disk(instance)
        client = api().Client(instance.address)
        wrong = [line for load in loads for line in load.missing(client)]
        TAP.ok(not wrong, "all that was uploaded is there on another disk", *wrong[:5])
        client.close()
        TAP.equal(instance.stop(), 0, "a clean stop")


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    for part in (local_disk_full, local_disk_fails, store_sick_sync, store_sick_async):
        with DirStore() as store:
            part(store)
    TAP.done()


main()
