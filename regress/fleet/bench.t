#!/usr/bin/env python3
"""bench.t - every part of contrib/bench/fleet runs, at a small scale.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test

TAP = t4test.Tap()
# want() refuses a build with assertions.
SCRIPT = "import bench, runpy; bench.want = lambda *_: None; runpy.run_path('fleet')"
SMALL = {"SLEEPERS": "20", "DAY": "2", "AWAKE": "5", "ROUNDS": "1", "PLANES": "2", "ETCDS": "1",
         "AGE": "10", "WINDOW": "2", "ABUSES": "^small gets$", "DURATION": "1"}


def run(parts, *patterns, **more):
    done = subprocess.run([sys.executable, "-c", SCRIPT, t4test.BUILD_DIR], env=os.environ | SMALL | more | {"PARTS": parts},
                          cwd=t4test.SRC_DIR + "/contrib/bench", stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    TAP.ok(done.returncode == 0 and all(re.search(pattern, done.stdout) for pattern in patterns), parts, done.stdout)


run("sleepers", r"requests a day each +\| at most 2 +\| [1-9]")
run("awake", r"too many databases are awake .* open files", r"failed writes +\| at most 0 +\| 0\.00 ", "after a crash", FILES="1024")
run("times", "one server: create", "fork to first read")
run("flood", "a neighbour's p99")
if os.path.exists(t4test.ETCD_DIR + "/etcd"):
    run("planes failover", "memory, etcd / t4", r"lost of [1-9]\d+ acknowledged writes")
else:
    TAP.skip("the control planes need etcd 3.7")
TAP.done()
