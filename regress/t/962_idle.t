#!/usr/bin/python3
"""962_idle.t - when writes pause, the server returns spare memory.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import t4test

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from etcdclient import Client, api  # noqa: E402
from storetest import until  # noqa: E402

MIB = 1 << 20
KEYS, BATCH = 25000, 5000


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


with t4test.T4(["--memory-limit=1GiB", "--max-txn-ops=%d" % BATCH,
                "--max-request-bytes=8MiB"]) as server:
    client = Client(server.start().address)
    revision = load(client)
    client.compact(revision, physical=True)  # flushes the memtables
    # The active memtable may keep a block, and the cache has up to 8 MiB.
    TAP.ok(until(lambda: pool_bytes(server) <= 10 * MIB), "the memory of flushed memtables goes back to the system",
           pool_bytes(server))
    client.close()
TAP.done()
