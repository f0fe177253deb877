#!/usr/bin/env python3
"""333_second_server.t - how a second server on a store affects the first, and what happens when
it leaves. Also one server on a store that misses objects, refuses some, or allows one write per
second to an object.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import sys
import urllib.error
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import gcs_servers  # noqa: E402
import t4test  # noqa: E402
from diskfault import Disk  # noqa: E402
from storetest import NOBODY, DirStore, metric, server, until  # noqa: E402

TAP = t4test.Tap()


def api():
    import etcdclient
    return etcdclient


def outcome(call):
    """The call's error code, or "OK" if it succeeds."""
    try:
        call()
        return "OK"
    except api().grpc.RpcError as error:
        return error.code().name


def probe(instance, path):
    try:
        with urllib.request.urlopen("http://%s%s" % (instance.metrics_address, path),
                                    timeout=10) as page:
            return page.status
    except urllib.error.HTTPError as error:
        return error.code


def values(client, *keys):
    return [kv.value for key in keys for kv in client.range(key).kvs]


def counter(store):
    with open(os.path.join(store.path, "leader-lock"), "rb") as lock:
        return int(lock.read().split(b"\ncounter ")[1].split(b"\n")[0])


def checkpoint(instance, client):
    """Writes, and waits until a checkpoint has the write."""
    revision = client.put(b"key", b"value").header.revision
    return until(lambda: metric(instance, "t4_checkpoint_revision") >= revision)


def ends(instance, words):
    """Returns whether the start fails with status 1 and logs `words`."""
    instance.start(wait=False)
    status = instance.wait(60)
    return status == 1 and words in instance.log()


def starts_that_fail(store):
    """A server that cannot serve must not depose the leader."""
    with server(store) as first, server(store) as second:
        first.start()
        client = api().Client(first.address)
        client.put(b"before", b"1")
        own, metrics = second.address, second.metrics_address
        for what, address, metrics_address, words in (
                ("whose port is taken", first.address, metrics, "Address already in use"),
                ("with a mistyped address", "unix:%s/missing/socket" % second.directory, metrics,
                 "missing/socket"),
                ("with one port under two names", "%s,localhost:%d" % (own, second.port), metrics,
                 "Address already in use"),
                ("whose metrics' port is taken", own, first.metrics_address,
                 "Address already in use")):
            second.address, second.metrics_address = address, metrics_address
            TAP.ok(ends(second, words), "a second server %s ends and says so" % what,
                   second.log_tail())
            try:
                client.put(b"after", what.encode())
                good = True
            except api().grpc.RpcError as error:
                good = error
            TAP.equal(good, True, "... and the first one still takes writes")
        second.address, second.metrics_address = own, metrics
        Disk(second, second.directory).says("size 80000000")
        with open(os.path.join(second.directory, "filler"), "wb") as filler:
            filler.truncate(75000000)
        TAP.ok(ends(second, "a new log needs 11.5 MiB"),
               "a second server on a nearly full disk ends and says so", second.log_tail())
        TAP.equal((outcome(lambda: client.put(b"after", b"all")), "deposed" in first.log()),
                  ("OK", False), "... and the first one was never deposed")
        client.close()


def comes_back(store):
    """A deposed server leads again once its successor is gone, but never deposes a live one."""
    with server(store, "--leadership-lease=1s") as first, \
            server(store, "--take-over-now") as second:
        first.start()
        client, other = api().Client(first.address), api().Client(second.address)
        client.put(b"a", b"first")
        second.start()
        other.put(b"b", b"second")
        TAP.equal(outcome(lambda: client.put(b"a", b"lost")), "UNAVAILABLE",
                  "a server that another one deposed takes no write")
        TAP.equal((probe(first, "/livez"), probe(first, "/readyz")), (200, 503),
                  "... is live, but not ready")
        before = counter(store)
        TAP.ok(until(lambda: counter(store) >= before + 2),
               "... asks whether the other one is alive, and gets an answer", first.log_tail())
        TAP.equal(outcome(lambda: other.put(b"c", b"second")), "OK", "... which keeps leading")
        TAP.equal(second.stop(), 0, "the second one is stopped")
        TAP.ok(until(lambda: outcome(lambda: client.put(b"d", b"first")) == "OK"),
               "... and the first one leads again by itself", first.log_tail())
        TAP.equal(values(client, b"a", b"b", b"c", b"d"),
                  [b"first", b"second", b"second", b"first"],
                  "... with everything that both have acknowledged, and nothing else")
        second.options.append("--leadership-lease=1s")  # this time the lease is meant to run out
        first.pause()  # but not while the second server is alive
        second.start()
        other.put(b"e", b"second")
        second.kill()
        first.resume()
        TAP.ok(until(lambda: outcome(lambda: client.put(b"f", b"first")) == "OK"),
               "it does so, too, when the other one was killed", first.log_tail())
        TAP.equal(values(client, b"e", b"f"), [b"second", b"first"], "... with everything")
        TAP.ok(until(lambda: probe(first, "/readyz") == 200), "... and is ready")
        client.close()
        other.close()
        TAP.equal(first.stop(), 0, "... and stops cleanly")


def accepts_loss_once(store):
    """--accept-loss applies only at startup, not when the server later regains the lead."""
    with server(store, "--accept-loss", "--leadership-lease=1s") as first, \
            server(store, "--take-over-now") as second:
        first.start().pause()
        client = api().Client(second.start().address)
        client.put(b"a", b"1")
        client.close()
        second.stop()
        os.unlink(max(glob.glob(store.path + "/wal+/*")))
        first.resume()
        TAP.ok(until(lambda: not first.running()) and "t4 recover" in first.log_tail(2),
               "a server that returns does not accept a new loss", first.log_tail())


def lock_is_left_alone(store):
    """The leader confirms reads by reading the lock, not by writing it.  That read may be wrong."""
    lock = os.path.join(store.path, "leader-lock")
    with server(store, "--leadership-lease=1s") as instance:
        instance.start()
        client = api().Client(instance.address)

        def requests(what):
            return sum(line.startswith(what + " leader-lock") for line in store.requests())

        client.put(b"a", b"1")
        writes, looks = requests("put"), requests("get")
        TAP.ok(until(lambda: values(client, b"a") and requests("get") >= looks + 5),
               "under linearizable reads the lock is read")
        TAP.equal(requests("put"), writes, "... and not written")
        store.control("fail list leader-lock 1000000 before")  # so nothing confirms the absence
        os.rename(lock, lock + ".away")
        TAP.ok(until(lambda: "says that it has no lock" in instance.log()),
               "a store that misses the lock", instance.log_tail())
        TAP.equal(outcome(lambda: client.put(b"b", b"2")), "OK", "... still takes writes")
        os.rename(lock + ".away", lock)
        TAP.ok(until(lambda: outcome(lambda: client.range(b"b")) == "OK"),
               "... and the server goes on when it is found again", instance.log_tail())
        client.close()
        TAP.equal(instance.stop(), 0, "... and stops cleanly")


def cluster_object_is_missed(store):
    """A store that briefly lacks the `cluster` object is neither treated as new nor taken over."""
    cluster = os.path.join(store.path, "cluster")
    with server(store, "--checkpoint-interval=100ms") as first, server(store) as second:
        first.start()
        client = api().Client(first.address)
        checkpoint(first, client)
        os.rename(cluster, cluster + ".away")
        store.control("fail put checkpoint/ 1 denied")  # so the checkpointer reopens the store
        client.put(b"a", b"1")
        until(lambda: "cluster is missing" in first.log(), 20)
        TAP.ok(ends(second, "if this lasts, keep all data directories"),
               "a start that misses the object cluster does not advise deleting the store",
               second.log_tail())
        os.rename(cluster + ".away", cluster)
        TAP.ok(checkpoint(first, client), "... and the leader's checkpoints resume",
               first.log_tail())
        client.close()


def archives_fail(store):
    """One kind of upkeep that keeps failing does not stop the others."""
    with server(store, "--checkpoint-interval=100ms") as instance:
        store.control("fail put log/ 1000000 denied")
        instance.start()
        client = api().Client(instance.address)
        until(lambda: client.put(b"a", b"1") and "checkpointing fails" in instance.log())
        TAP.ok(checkpoint(instance, client), "checkpoints continue while every archive fails",
               instance.log_tail())
        client.close()


def one_write_a_second():
    """Google Cloud Storage and Cloudflare R2 allow only one write per second to an object."""
    real = gcs_servers.FakeGcs if os.path.exists(gcs_servers.FakeGcs.path) else None
    behind = real().start() if real else gcs_servers.Google()
    if real:
        behind.make_bucket("bucket")
    limited = gcs_servers.Limited(behind.address)
    with t4test.T4(["--object-store=gs://bucket/p", "--checkpoint-interval=100ms"],
                   dict(NOBODY, STORAGE_EMULATOR_HOST=limited.address)) as instance:
        instance.start()
        TAP.ok(limited.refused, "a new store is set up where one object takes one write a second")
        first = metric(instance, "t4_term")
        TAP.equal(instance.stop(), 0, "... and released")
        instance.start()
        TAP.equal(metric(instance, "t4_term"), first + 1, "... a restart needs one try")
        client = api().Client(instance.address)
        del limited.refused[:]
        for _ in range(4):
            checkpoint(instance, client)
        client.close()
        paced = [name for name in limited.refused if "/probe/ages-" not in name]  # ages.c only retries its writes
        TAP.ok(len(paced) <= 1, "... one refusal is enough to end bursts of writes", limited.refused)
        TAP.ok("is not responding correctly" not in instance.log(),
               "... and nothing is wrong with the store", instance.log_tail())
    limited.close()
    behind.close()


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    for part in (starts_that_fail, comes_back, accepts_loss_once, lock_is_left_alone,
                 cluster_object_is_missed, archives_fail):
        with DirStore() as store:
            part(store)
    one_write_a_second()
    TAP.done()


main()
