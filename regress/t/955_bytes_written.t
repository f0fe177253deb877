#!/usr/bin/env python3
"""955_bytes_written.t - the log and the built-in store avoid writing data twice.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import t4test

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from diskfault import wait_for_reserve  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from storetest import metric, until  # noqa: E402

MIB = 1 << 20


def written(server):
    return int(Path("/proc/%d/io" % server.process.pid).read_text().split("wchar:")[1].split()[0])


def is_allocated(file):
    return file.st_blocks * 512 >= file.st_size


def can_allocate(folder):
    """ZFS cannot preallocate."""
    with open(folder + "/probe", "wb") as probe:
        os.posix_fallocate(probe.fileno(), 0, MIB)
        return is_allocated(os.fstat(probe.fileno()))


def log():
    really_allocate = {"LD_PRELOAD": os.environ.get("LD_PRELOAD", "")}  # without sparse_reserve.so
    with t4test.T4(["--segment-size=1MiB"], really_allocate) as server:
        client = Client(server.start().address)
        wait_for_reserve(server)
        before = written(server)
        TAP.ok(before < MIB, "an empty server starts without writing its log files", before)
        files = [os.stat(path) for path in glob.glob(server.data_dir + "/wal/*")]
        TAP.ok(all(map(is_allocated, files)) or not can_allocate(server.directory),
               "their space is reserved all the same", files)
        for _ in range(48):
            client.put(b"key", bytes(MIB // 16))
        TAP.ok(written(server) - before < 4 * MIB, "3 MiB of large puts are written to the log once",
               written(server) - before)


def folds():
    with t4test.T4(["--checkpoint-interval=100ms", "--upload-max-age=10ms"]) as server:
        client = Client(server.start().address)

        def checkpoint():
            revision = client.put(b"key", b"value").header.revision
            assert until(lambda: metric(server, "t4_checkpoint_revision") >= revision)
            return metric(server, "t4_checkpoint_folds_total")

        TAP.equal([checkpoint() for _ in range(8)], [0] * 8,
                  "the built-in store does not rewrite its first checkpoints")
        TAP.ok(until(lambda: checkpoint() > 0), "it folds them once there are many")


def compactions():
    with t4test.T4(["--checkpoint-interval=1s", "--wal-sync-upload=false", "--upload-max-age=1h"]) as server:
        server.options.append("--object-store=file://%s/store" % server.directory)
        client = Client(server.start().address)

        def write(**options):
            revision = client.call("KV/Put", api.PutRequest(key=b"key", value=os.urandom(1000)), **options).header.revision
            client.compact(revision)
            return revision

        for _ in range(2):
            write()
            revision = write(metadata=[("t4-durability", "object")])
            assert until(lambda revision=revision: write() and metric(server, "t4_checkpoint_revision") >= revision)
        began, before = time.monotonic(), metric(server, "t4_checkpoints_total")
        for _ in range(300):
            write()
        made = metric(server, "t4_checkpoints_total") - before
        TAP.ok(made <= 3 + 2 * (time.monotonic() - began), "compactions of a small database cause no flood of checkpoints", made)


log()
folds()
compactions()
TAP.done()
