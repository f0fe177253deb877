#!/usr/bin/env python3
"""966_request_costs.t [--record] - no request takes 5% more instructions or system calls than regress/request-costs says.

--record rewrites that file, as `make request-costs` does. regress/lib/counting.py says what is counted.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import counting
import t4test

TAP = t4test.Tap()
BASELINE = Path(t4test.SRC_DIR, "regress/request-costs")
UNITS = ("instructions", "system calls")
GROWTH = 1.05
ATTEMPTS = 3


def measure():
    with counting.Counted() as server:
        return counting.measure(server.start())


def as_text(costs):
    return "".join(["# The baseline of 966_request_costs.t, which `make request-costs` writes.\n",
                    "build %s\n" % counting.build_key(), "# request, instructions, system calls\n",
                    *("%-8s %7d %6.2f\n" % (name, *cost.totals()) for name, cost in costs.items())])


def read_baseline():
    """Returns the build, and the totals of each request."""
    build, *rows = [line.split() for line in BASELINE.read_text().splitlines() if not line.startswith("#")]
    return " ".join(build[1:]), {name: [float(n) for n in totals] for name, *totals in rows}


def is_plausible(count, recorded):
    """The lower bound keeps a broken count, or a baseline that is long out of date, from passing everything."""
    return recorded / 2 <= count <= recorded * GROWTH


if sys.argv[1:] == ["--record"]:
    BASELINE.write_text(as_text(measure()))
    sys.stdout.write(BASELINE.read_text())
    sys.exit()

build, baseline = read_baseline()
if build != counting.build_key():
    TAP.skip_all("the baseline is for %s, but this is %s" % (build, counting.build_key()))
if not shutil.which("valgrind"):
    TAP.skip_all("valgrind is not installed")

# Only what is wrong in every attempt fails. Each has a server of its own.
failing = [(name, unit) for name in baseline for unit in range(len(UNITS))]
for _ in range(ATTEMPTS):
    costs = measure()
    TAP.diag(as_text(costs))
    failing = [(name, unit) for name, unit in failing if not is_plausible(costs[name].totals()[unit], baseline[name][unit])]
    if not failing:
        break

for name, cost in costs.items():
    for unit, count in enumerate(cost.totals()):
        TAP.ok((name, unit) not in failing, "%s: the %s match the baseline" % (name, UNITS[unit]),
               "%g instead of %g (%+.1f%%). If that is intended, run `make request-costs`." % (
                   count, baseline[name][unit], 100 * count / baseline[name][unit] - 100), cost.describe(functions=15))
TAP.done()
