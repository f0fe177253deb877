#!/usr/bin/env python3
"""135_transports.t - clients notice no difference between the two transports.

We rerun the tests that depend most on the transport, using the one that is not the default.
The random walk of 530_watch_sessions.t is short here, unless T4_EXHAUSTIVE=1.

SPDX-License-Identifier: Apache-2.0
"""

import os
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TESTS = ("130_transport", "131_restart", "530_watch_sessions", "543_connections", "545_garbage")
OTHER = {"core": "own", "own": "core"}[t4test.transport()]
SIZES = {} if os.environ.get("T4_EXHAUSTIVE") == "1" else {"T4_SESSION_STEPS": "50"}


def main():
    tap = t4test.Tap()
    for name in TESTS:
        done = subprocess.run([os.path.join(HERE, name + ".t")], stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, check=False,
                              env={**SIZES, **os.environ, "T4_TRANSPORT": OTHER})
        # A summary shows only the first lines of a failure, so leave out what passed before it.
        bad = done.stdout[max(done.stdout.find("\nnot ok"), 0):].strip()
        tap.ok(done.returncode == 0 and "ok 1" in done.stdout,
               "%s passes with --grpc-transport=%s" % (name, OTHER), bad)
    tap.done()


main()
