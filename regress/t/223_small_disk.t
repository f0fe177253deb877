#!/usr/bin/env python3
"""223_small_disk.t - a server with default settings on a small volume.

It accepts writes, keeps accepting them while history is compacted, explains a full disk, and
recovers by itself once the keys are deleted and compacted.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import http.client
import os
import re
import shutil
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import etcdclient  # noqa: E402
import t4test  # noqa: E402
from diskfault import Disk, error_of, lost, wait_for_reserve  # noqa: E402
from storetest import DirStore, metric, until  # noqa: E402

TAP = t4test.Tap()
MB = 1000 * 1000
VALUE = 250 * 1000


def put(client, stored, key, seconds=60):
    """Retries, because a fast writer can fill the disk before the server has made room."""
    value = os.urandom(VALUE)  # does not compress
    if not until(lambda: error_of(lambda: client.put(key, value)) is None, seconds):
        return False
    stored[key] = value
    return True


def overwrite(client, stored, total):
    """Writes `total` bytes to a few keys and compacts, as Kubernetes does."""
    def compact():
        error_of(lambda: client.compact(client.status().header.revision))  # it may be a repeat

    for i in range(total // VALUE):
        # Kubernetes compacts on a timer, so it continues while its writes are refused.
        if not until(lambda key=b"key-%d" % (i % 4): put(client, stored, key, 2) or compact(), 60):
            return False
        if i % 8 == 7:
            compact()
    return True


def small_volume(name, volume, options):
    stored = {}
    with t4test.T4(options) as server:
        Disk(server).says("size %d" % volume)
        server.start()
        client = etcdclient.Client(server.address)
        if not TAP.ok(until(lambda: os.path.exists(server.data_dir + "/wal/reserve"), 20) and
                      put(client, stored, b"key") and "NOSPACE" not in server.log(),
                      "%s: %d MB are enough for writes" % (name, volume // MB), server.log_tail()):
            return
        done = subprocess.run([server.binary, "snapshot", "save", server.directory + "/snapshot",
                               "--endpoints=" + server.address], capture_output=True, check=False)
        TAP.ok(done.returncode == 0, "and to save a snapshot", done.stderr)

        while put(client, stored, b"key-%d" % len(stored), 2):
            pass
        TAP.diag("%d MB of values fit" % (len(stored) * VALUE // MB))
        TAP.ok(re.search(r"no space left.*MiB free, \S+ MiB needed.*engine/ [1-9].*wal/ (0\.)?[1-9].*"
                         r"store/ .*other files", server.log()),
               "the alarm says how much space is needed and what uses it", server.log_tail())
        TAP.equal(lost(client, stored), [], "every acknowledged value is readable")

        client.compact(client.delete(b"key", b"kez").header.revision)
        stored.clear()
        TAP.ok(until(lambda: metric(server, "t4_nospace") == 0),
               "the alarm clears after a delete and a compaction", server.log_tail())
        TAP.ok(overwrite(client, stored, volume // 2),
               "old log gives way to new writes",
               server.log_tail())

        server.kill()
        shutil.rmtree(server.data_dir + "/engine")
        server.start()
        TAP.equal(lost(client, stored), [], "what was kept is enough to rebuild the engine")
        client.close()


@contextlib.contextmanager
def low_disk(*options):
    """Yields a server with 6 MB free and 10 MB of log that no checkpoint has yet, and its revision."""
    with t4test.T4(["--checkpoint-interval=1h", "--segment-size=1MiB", *options]) as server:
        disk = Disk(server)
        with contextlib.closing(etcdclient.Client(server.start().address)) as client:
            for i in range(10 * MB // VALUE):
                revision = client.put(b"key-%d" % i, os.urandom(VALUE)).header.revision
            client.call("KV/Compact", etcdclient.api.CompactionRequest(revision=revision, physical=True))  # flushes
            assert until(lambda: metric(server, "t4_store_revision") >= revision)
            disk.says("free %d" % (6 * MB))
            error_of(lambda: client.put(b"key"))  # an idle server rarely looks at its disk
            yield server, revision


def room_for_checkpoint():
    with low_disk("--upload-max-age=10ms") as (server, _):
        until(lambda: "MiB needed" in server.log())
        # The reserve and two segments make 66 MiB.
        TAP.ok(re.search(r" 7\d\.\d MiB needed", server.log()), "the built-in store needs room for its next checkpoint", server.log_tail())
    with DirStore() as store, low_disk(*store.options()) as (server, revision):
        TAP.ok(until(lambda: metric(server, "t4_checkpoint_revision") >= revision) and "NOSPACE" not in server.log(),
               "an object store needs none", server.log_tail())


def garbage_without_writes():
    """The disk runs low after the last checkpoint, whose base still has the deleted values."""
    with t4test.T4(["--checkpoint-interval=100ms", "--upload-max-age=10ms", "--segment-size=1MiB"]) as server:
        disk = Disk(server)

        def checkpointed(revision):
            assert until(lambda: metric(server, "t4_checkpoint_revision") >= revision)

        with contextlib.closing(etcdclient.Client(server.start().address)) as client:
            for i in range(5 * MB // VALUE):
                revision = client.put(b"key-%d" % i, os.urandom(VALUE)).header.revision
            checkpointed(revision)
            client.compact(client.delete(b"key", b"kez").header.revision)
            checkpointed(client.put(b"last").header.revision)
            assert metric(server, "t4_checkpoint_bytes") > 4 * MB
            disk.says("free %d" % (6 * MB))  # it keeps looking at its disk for seconds after a checkpoint
            TAP.ok(until(lambda: metric(server, "t4_checkpoint_bytes") < MB, 30), "a low disk folds deleted values away without further writes",
                   server.log_tail())


@contextlib.contextmanager
def stopped_server():
    """Yields a server without a bucket, its disk, and a function that tries to move it to one."""
    def move():
        words = ["store", "move", "--data-dir=" + server.data_dir, f"--to=file://{server.directory}/bucket"]
        return subprocess.run([server.binary, *words], capture_output=True, text=True, timeout=60, check=False)

    with t4test.T4() as server:
        disk = Disk(server)
        with contextlib.closing(etcdclient.Client(server.start().address)) as client:
            client.put(b"key")
        server.stop()
        yield server, disk, move


def stops_on_full_disk():
    with stopped_server() as (server, disk, move):
        wait_for_reserve(server.start())
        disk.says("free 0")
        server.stop()
        done = move()
        TAP.ok(done.returncode == 0 and "not released" not in server.log(), "an idle server stops cleanly on a full disk",
               done.stderr, server.log_tail())


def start_without_a_byte(server):
    with contextlib.suppress(FileNotFoundError):
        os.unlink(server.data_dir + "/wal/reserve")
    Disk(server).says("free 0")
    return contextlib.closing(etcdclient.Client(server.start().address))


def refuses_delete(client):
    error = error_of(lambda: client.delete(b"key"))
    return error is not None and "built-in store is full" in error.details() and client.range(b"key").count == 1


def output_of(server, *words):
    done = subprocess.run([server.binary, *words, "--endpoints=" + server.address], capture_output=True, text=True, timeout=60, check=False)
    return done.stdout + done.stderr


def probes(server):
    def status(path):
        with contextlib.closing(http.client.HTTPConnection(server.address, timeout=60)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status

    return [status(path) for path in ("/health?exclude=NOSPACE", "/healthz/leader", "/health?exclude=NOSPACE&serializable=true", "/readyz")]


def starts_on_full_disk():
    with stopped_server() as (server, disk, move):
        with start_without_a_byte(server) as client:
            TAP.ok(refuses_delete(client), "without a byte for the store's lock, it serves reads and refuses a delete")
        assert until(lambda: metric(server, "t4_nospace") == 1)
        said = output_of(server, "doctor")
        TAP.ok("Only reads work" in said and "all writes are refused" in said and "credentials" not in said,
               "t4 doctor advises neither deletes nor a look at a bucket", said)
        for words in (["put", "key", "value"], ["del", "key"]):
            said = output_of(server, *words)
            TAP.ok("free some space" in said, f"t4 {words[0]} names the remedy", said)
        server.stop()
        done = move()
        TAP.ok(done.returncode == 0, "and its store can still move", done.stderr)
    with stopped_server() as (server, disk, move):
        store = Disk(server, server.data_dir + "/store/")
        server.start()
        store.says("readonly")
        server.stop()
        with start_without_a_byte(server) as client:
            TAP.ok(refuses_delete(client), "it also refuses after a stop that could not release the lock", server.log_tail())
            TAP.equal(probes(server), [503, 503, 200, 200], "it is not healthy, but needs no restart, and gets reads")
            disk.good()
            is_deleted = until(lambda: error_of(lambda: client.delete(b"key")) is None)
            TAP.ok(until(lambda: probes(server) == [200] * 4), "it is healthy once it accepts writes")
        server.kill()
        done = move()
        TAP.ok(is_deleted and done.returncode == 1 and "not shut down properly" in done.stderr,
               "with room it accepts the delete, and a move does not leave that behind", done.stdout, done.stderr)


stops_on_full_disk()
starts_on_full_disk()
room_for_checkpoint()
garbage_without_writes()
small_volume("built-in store", 80 * MB, [])
with DirStore() as STORE:
    small_volume("object store", 24 * MB, STORE.options())
TAP.done()
