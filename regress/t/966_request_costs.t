#!/usr/bin/env python3
"""966_request_costs.t [--record] - no request takes 5% more instructions or system calls than regress/request-costs says.

--record rewrites that file, as `make request-costs` does. regress/lib/counting.py says what is counted.
Lists in JSON have a limit of instructions for each item.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import sys
import urllib.request
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import counting
import t4test
from etcdclient import Client, api
from resttest import Rest

TAP = t4test.Tap()
BASELINE = Path(t4test.SRC_DIR, "regress/request-costs")
UNITS = ("instructions", "system calls")
GROWTH = 1.05
ATTEMPTS = 3
ITEMS = 500
PER_ITEM = {"REST's keys": 7000, "the gateway's keys": 7000, "REST's events": 15000, "REST's revisions": 18000, "REST's versions": 35000}


def measure():
    with counting.Counted() as server:
        return counting.measure(server.start())


def measure_lists():
    with counting.Counted() as server:
        client, rest = Client(server.start().address), Rest(server)
        value = b'{"name": "web", "text": "%s"}' % (b"x" * 170)
        for call in [client.begin("KV/Put", api.PutRequest(key=key, value=value), 300)
                     for i in range(ITEMS) for key in (b"k/%04d" % i, b"hot")]:
            call.result()

        def gateway():
            with urllib.request.urlopen("http://%s/v3/kv/range" % server.address, b'{"key": "ay8=", "range_end": "azA="}') as response:
                return json.load(response)["kvs"]

        def events():
            with rest.watch(prefix="k/", from_rev=2) as stream:
                return stream.take(1 + ITEMS)[1:]

        def cost(job):
            job()
            server.end_window()
            assert len(job()) == ITEMS
            return server.end_window().totals()[0] // ITEMS

        return {name: cost(job) for name, job in [
            ("REST's keys", lambda: rest.items("/keys", prefix="k/", limit=ITEMS)),
            ("REST's events", events),
            ("REST's revisions", lambda: rest.items("/revisions", prefix="k/", limit=ITEMS)),
            ("REST's versions", lambda: rest.items("/history/hot", limit=ITEMS)),
            ("the gateway's keys", gateway)]}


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
for name, count in measure_lists().items():
    TAP.ok(count <= PER_ITEM[name], "each of %s takes at most %d instructions" % (name, PER_ITEM[name]), count)
TAP.done()
