#!/usr/bin/env python3
"""336_old_disk.t - a killed server returns after the store has dropped its part of the log.

Its writes can no longer be compared with the store's. With synchronous upload that is no reason
to refuse the start, because the checkpoint has everything that it acknowledged.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from branchtest import EAGER, Family, everything, start  # noqa: E402
from storetest import until  # noqa: E402

TAP = t4test.Tap()

with Family() as family:
    old = family.start("main")
    for number in range(20):
        old.client.put(b"old/%d" % number)
    old.kill()
    new = family.start("main", *EAGER)

    def first_archive_is_gone():
        new.client.put(b"new")
        archives = sorted(family.objects("log/"))
        return archives and int(archives[0][4:24]) > 30

    TAP.ok(until(first_archive_is_gone), "the successor removes the old server's log")
    want = everything(new.client)
    new.kill()
    TAP.equal(everything(start(old).client), want, "the old disk starts, and has every write")
TAP.done()
