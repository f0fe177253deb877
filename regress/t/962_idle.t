#!/usr/bin/python3
"""962_idle.t - when writes pause, the server counts its keys and returns spare memory.

No test here reads /metrics, because a scrape counts keys, too.

SPDX-License-Identifier: Apache-2.0
"""

import glob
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
COUNTED = "counted the keys"


def load(client):
    """Writes more than a memtable. Each batch is large enough to start a count. Returns the last revision."""
    for first in range(0, KEYS, BATCH):
        puts = [api.RequestOp(request_put=api.PutRequest(key=b"list/%06d" % i, value=bytes(1500)))
                for i in range(first, first + BATCH)]
        revision = client.txn(success=puts).header.revision
    return revision


def worker_wakeups(server):
    """A polling thread passes a read to a worker if it has to walk more than 1,000 keys."""
    server.wait_idle("t4-worker")
    threads = [Path(path).read_text() for path in glob.glob("/proc/%d/task/*/status" % server.process.pid)]
    return sum(int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", status, re.MULTILINE)[1])
               for status in threads if status.startswith("Name:\tt4-worker\n"))


def first_page(server, client, when):
    assert until(lambda: "%s keys=%d" % (COUNTED, KEYS) in server.log()), server.log_tail()
    before = worker_wakeups(server)
    page = client.prefix(b"list/", limit=10)
    TAP.equal((len(page.kvs), page.count, worker_wakeups(server) - before), (10, KEYS, 0),
              when + ", the first page has the list's count without walking it")


def pool_bytes(server):
    """Only the blocks of memtables, checkpoints and the cache of recent keys ask for huge pages."""
    mappings = re.findall(r"^Size:\s+(\d+) kB.*?^VmFlags:([^\n]*)",
                          Path("/proc/%d/smaps" % server.process.pid).read_text(), re.MULTILINE | re.DOTALL)
    return 1024 * sum(int(size) for size, flags in mappings if "hg" in flags.split())


with t4test.T4(["--log-level=debug", "--memory-limit=1GiB", "--max-txn-ops=%d" % BATCH,
                "--max-request-bytes=8MiB"]) as server:
    client = Client(server.start().address)
    revision = load(client)
    first_page(server, client, "after a bulk load")
    client.compact(revision, physical=True)  # flushes the memtables
    # The active memtable may keep a block, and the cache has up to 8 MiB.
    TAP.ok(until(lambda: pool_bytes(server) <= 10 * MIB), "the memory of flushed memtables goes back to the system",
           pool_bytes(server))
    client.close()
    server.stop()
    os.truncate(server.log_path, 0)
    first_page(server, Client(server.start().address), "after a start")
TAP.done()
