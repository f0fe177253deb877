#!/usr/bin/env python3
"""sleepers.t - 10,000 sleeping databases can be listed, and take almost nothing.

The records are written directly, because a sleeper's prefix is never read.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from fleettest import Fleet

TAP = t4test.Tap()
N = 10000


def restart(fleet):
    """Returns the bytes of private memory and the threads of a new start."""
    fleet.stop()
    fleet.start()
    with open("/proc/%d/status" % fleet.process.pid) as status:
        text = status.read()
    return 1024 * int(re.search(r"RssAnon:\s*(\d+)", text)[1]), int(re.search(r"Threads:\s*(\d+)", text)[1])


with Fleet("--database-domain=db.test") as FLEET:
    FLEET.create("a")
    EMPTY = restart(FLEET)
    CATALOG = FLEET.rest("catalog")
    RECORD = json.loads(CATALOG.get("/keys/databases/a")["value"])
    for FIRST in range(0, N, 125):
        PUTS = [{"put": {"key": "databases/s%d" % i, "value": json.dumps(RECORD | {"name": "s%d" % i, "id": "%016x" % (i + 1)})}}
                for i in range(FIRST, FIRST + 125)]
        assert CATALOG.post("/txn", {"then": PUTS}).status == 200
    FULL = restart(FLEET)
    BEFORE = len(FLEET.store.requests())
    TAP.equal([item["run_state"] for item in FLEET.admin.items("/databases", prefix="s")], ["asleep"] * N, "a listing pages through them all")
    TAP.ok(len(FLEET.store.requests()) - BEFORE < 100, "without asking the bucket about them")
    TAP.ok(FULL[1] < EMPTY[1] + 20, "sleepers have no threads")
    TAP.at_most_memory(FULL[0] - EMPTY[0], 1024 * N, "each takes at most 1 KiB")
TAP.done()
