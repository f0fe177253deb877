#!/usr/bin/env python3
"""962_idle.t - when writes pause, the server returns spare memory, and an idle database is light.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import t4test

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from etcdclient import Client, api  # noqa: E402
from resttest import Rest  # noqa: E402
from storetest import DirStore, until  # noqa: E402

MIB = 1 << 20
KEYS, BATCH = 25000, 5000
ON_DEMAND = {"t4-keeper", "t4-engine", "t4-checkpoint", "t4-chain", "t4-role", "t4-state", "t4-worker"}


def load(client):
    """Writes more than a memtable. Returns the last revision."""
    for first in range(0, KEYS, BATCH):
        puts = [api.RequestOp(request_put=api.PutRequest(key=b"list/%06d" % i, value=bytes(1500)))
                for i in range(first, first + BATCH)]
        revision = client.txn(success=puts).header.revision
    return revision


def pool_bytes(server):
    """Only the blocks of memtables, checkpoints and the cache of recent keys ask for huge pages."""
    mappings = re.findall(r"^Size:\s+(\d+) kB.*?^VmFlags:([^\n]*)",
                          Path("/proc/%d/smaps" % server.process.pid).read_text(), re.MULTILINE | re.DOTALL)
    return 1024 * sum(int(size) for size, flags in mappings if "hg" in flags.split())


def threads(server):
    return [name.strip() for name in server.threads("comm")]


def map_bytes(server):
    ranges = re.findall(r"^(\w+)-(\w+) .*/data\.mdb$", Path("/proc/%d/maps" % server.process.pid).read_text(),
                        re.MULTILINE)
    return sum(int(end, 16) - int(begin, 16) for begin, end in ranges)


def log_bytes(server):
    return sum(path.stat().st_size for path in Path(server.data_dir, "wal").iterdir() if path.name != "progress")


with t4test.T4([]) as small, t4test.T4(["--plugin-option=lmdb.map_size=8GiB", "--memory-limit=1GiB", "--max-txn-ops=%d" % BATCH,
                "--max-request-bytes=8MiB"]) as server:
    few = Client(small.start().address)
    few.put(b"key", b"value")
    client = Client(server.start().address)
    first_map = map_bytes(server)
    revision = load(client)
    client.compact(revision, physical=True)  # flushes the memtables
    # The active memtable may keep a block, and the cache has up to 8 MiB.
    TAP.ok(until(lambda: pool_bytes(server) <= 10 * MIB), "the memory of flushed memtables goes back to the system",
           pool_bytes(server))
    TAP.ok(first_map == 64 * MIB < map_bytes(server), "the engine's map grows with its file", map_bytes(server))
    TAP.ok(client.range(b"list/000007").kvs[0].value == bytes(1500), "its keys can be read afterwards")
    TAP.ok(log_bytes(server) >= 96 * MIB, "segments and the reserve grow to their settings", log_bytes(server))
    TAP.ok(until(lambda: not ON_DEMAND.intersection(threads(small))), "an idle database ends its other threads",
           threads(small))
    TAP.ok(log_bytes(small) <= 3 * MIB, "a small database has a small log and reserve", log_bytes(small))
    TAP.ok(0 < map_bytes(small) <= 1024 * MIB, "and a small map", map_bytes(small))
    lease = few.lease_grant(2).ID
    few.put(b"key", b"leased", lease=lease)
    TAP.ok(until(lambda: not few.range(b"key").kvs), "a lease expires after the keeper's thread has ended")
    few.close()
    client.close()

with DirStore() as store, t4test.T4(store.options()) as server:
    Rest(server.start()).put("/keys/key", b"value")
    subprocess.run([server.binary, "branch", "fork", "cron", "--endpoints=" + server.address], check=True,
                   capture_output=True)
    before = len(store.requests())
    for _ in range(32):  # each wake leaves a fence
        Rest(server, database="cron").get("/keys/key")
        server.stop()
        server.start()
    TAP.equal([line for line in store.requests()[before:] if re.search("branches/.*probe/(?!ages-|set-aside|damaged-slot-|uploads)", line)], [],
              "a branch does not probe the store")
    server.stop()
    server.options.append("--sleep-after=100ms")
    Rest(server.start(), database="cron").get("/keys/key")
    TAP.ok(until(lambda: any(re.match(r"put branches/[^/]*/log/", line) for line in store.requests()), 30),
           "a branch that is only read archives its fences before it sleeps")
    until(lambda: threads(server).count("t4-sync") == 1)
    server.stop()
    shutil.rmtree(Path(server.data_dir, "db"))
    before = len(store.requests())
    TAP.equal(Rest(server.start(), database="cron").get("/keys/key")["value"], "value", "it wakes on an empty disk")
    slots = [line for line in store.requests()[before:] if re.match(r"get branches/.*/wal/", line)]
    TAP.ok(len(slots) < 8, "without reading them", *slots)
TAP.done()
