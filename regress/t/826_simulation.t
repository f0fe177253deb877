#!/usr/bin/env python3
"""826_simulation.t - whole servers survive a minute of seeds, with losses in the bucket and both kinds of elections.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test

tap = t4test.Tap()
TOP = Path(t4test.SRC_DIR)
SIMULATION = os.path.join(t4test.BUILD_DIR, "regress/simulation/simulation")
# The seeds must reach this many error messages. Raise it when they reach more; see "Error paths" in their README.
REACHED_LEAST = 120
SEEDS_MOST = 200


def simulate(*words):
    return subprocess.run([SIMULATION, *words], capture_output=True, text=True, errors="replace", check=False)


def reached(messages):
    said = subprocess.run([TOP / "regress/simulation/unreached.py", TOP, os.devnull, messages],
                          capture_output=True, text=True, check=True).stdout
    return int(said.split()[0])


if not os.path.exists(SIMULATION):
    tap.skip_all("the simulation needs LuaJIT, liblmdb.a and libmicrohttpd.a")
standby = simulate("--standby=1", "--rate=1", "--servers=1", "--count=1", "--only=crash,restore")
tap.ok(standby.returncode == 0 and "verified puts in a standby" in standby.stdout, "every state of a standby's store is valid", standby.stdout)

# One simulation at a time would still be running when all other tests have ended.
with tempfile.NamedTemporaryFile() as record, concurrent.futures.ThreadPoolExecutor(2) as pool:
    checks = []

    def passes(name, *arguments):
        checks.append((name, pool.submit(search, *arguments)))

    def search(proofs, first, count, *words):
        """Runs that many seeds, and then more until each of the proofs has appeared in a summary."""
        done = simulate(f"--messages={record.name}", f"--first={first}", f"--count={count}", *words)
        said = done.stdout
        for seed in range(first + count, first + SEEDS_MOST):
            if done.returncode != 0 or all(proof in said for proof in proofs):
                break
            done = simulate(f"--messages={record.name}", f"--first={seed}", "--count=1", *words)
            said += done.stdout
        return done, [proof for proof in proofs if proof not in said]

    # Fixed numbers of seeds give every machine the same answer. Few requests leave more time for faults.
    passes("seeds of all kinds pass", ["checked locks", "checked restores"], 1, 8, "--losses=25")
    passes("seeds of fleets pass", ["Database/Create"], 1000, 5, "--rate=5", "--fleet=1")
    passes("seeds whose bucket loses objects pass", ["losses that the servers repaired", "re-seeds from"],
           2000, 14, "--rate=3", "--losses=100")
    passes("seeds that elect by majority pass", ["switch", "sick"], 3000, 8, "--rate=5", "--majority=1", "--losses=25")
    passes("seeds that cross the limits on size pass", ["refusals for size", "sized revocations", "sized undos"], 6000, 2,
           "--rate=1", "--servers=1", "--only=sizes,crash")
    passes("seeds with outside branches pass", ["verified jobs", "verified detached jobs"], 5000, 3,
           "--rate=2", "--outside=1", "--servers=1", "--only=gc,checkpoint,compact,flaky-store")
    passes("when doctor is content, the next failure costs what the guide says",
           ["lasting faults that doctor reported", "promises tested"], 4000, 6, "--rate=2", "--promise=1")
    for name, check in checks:
        done, missing = check.result()
        tap.ok(done.returncode == 0 and not missing, name, done.stdout, done.stderr)
    if not tap.failed and "-fsanitize" not in Path(t4test.BUILD_DIR, "build.flags").read_text():
        # Unlucky seeds only need more seeds. A fault that is no longer injected stays missing.
        first, more = 10, standby
        while (count := reached(record.name)) < REACHED_LEAST and first < SEEDS_MOST and more.returncode == 0:
            more = simulate(f"--first={first}", "--count=10", f"--messages={record.name}")
            first += 10
        tap.ok(count >= REACHED_LEAST and more.returncode == 0, f"the seeds reach {REACHED_LEAST} error messages", more.stdout)
        tap.diag(f"the seeds have reached {count} error messages")
tap.done()
