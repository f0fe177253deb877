#!/usr/bin/env python3
"""lag.t - a standby's lag with 80 ms per request and 5,000 writes a second, and its requests.

Arguments: the size of the database in MB, and the seconds of each load.

SPDX-License-Identifier: Apache-2.0
"""

import bisect
import collections
import contextlib
import os
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import metrictest
import t4test
from buckettest import Site
from clustertest import wait_for
from etcdclient import Client
from standbytest import Standby, faults, status

TAP = t4test.Tap()
MB, SECONDS = map(int, sys.argv[1:] + ["10000", "150"][len(sys.argv) - 1:])
RATE, VALUE = 5000, 8000
FLAGS = ["--plugin-option=fault.latency=80", "--segment-size=64MiB", "--quota-backend-bytes=%d" % 2**36, "--leadership-lease=10s"]


def requests(server):
    counts = collections.Counter()
    for name, labels, value in metrictest.samples(metrictest.page(server)):
        if name == "t4_store_requests_total":
            counts[labels["kind"]] += value
    return counts


def measure(what, rate, seconds):
    """The standby's claim, and the age of the oldest write that its clients cannot read."""
    load = subprocess.Popen([Path(t4test.BUILD_DIR, "contrib/bench/t4-bench"), "--rate=%d" % rate, "--seconds=%d" % seconds,
                             "--keys=1000000", "--values=random", "--connections=16", "--in-flight=200", "par-put", PRIMARY.address]
                            if rate else ["sleep", str(seconds)], stdout=subprocess.DEVNULL)
    before, revisions, times, claimed, seen = requests(SERVER), [], [], [], []
    while load.poll() is None:
        revisions.append(status(PRIMARY)["revision"])
        times.append(time.monotonic())
        now = status(SERVER)
        claimed.append(now["standby_lag_milliseconds"] / 1000)
        seen.append(time.monotonic() - times[max(0, bisect.bisect(revisions, now["revision"]) - 1)])
        time.sleep(0.1)
    took = times[-1] - times[0]
    reached, lags = (revisions[-1] - revisions[0]) / took, [sorted(each)[len(each) * 99 // 100] for each in (claimed, seen)]
    TAP.ok(load.returncode == 0 and reached >= 0.9 * rate and max(lags) < 15,
           "%s: %.0f writes/s; p99 of the lag %.1f s, for readers %.1f s" % (what, reached, *lags))
    print("# requests/s:", ", ".join("%s %.1f" % (kind, n / took) for kind, n in sorted((requests(SERVER) - before).items())), flush=True)


def share_files():
    """Saves a quarter of the disk space."""
    for key in standby.objects.list("sst/"):
        os.link(site.objects.path(key), standby.top + "/link")
        os.replace(standby.top + "/link", standby.objects.path(key))


with contextlib.closing(Site(False)) as site, contextlib.closing(Standby(site)) as standby:
    subprocess.run([Path(t4test.BUILD_DIR, "regress/tools/seed_store"), site.url, str(MB * 10**6 // VALUE), str(VALUE)], check=True)
    site.url, standby.url, began = "fault+" + site.url, "fault+" + standby.url, time.monotonic()
    site.urls = [site.url]
    standby.launch(*FLAGS, "--standby-of=" + site.url, "--standby-plugin-option=fault.latency=80", faults(site), "--object-store-timeout=5m")
    wait_for("the first copy", lambda: standby.manifest("counter"), 3600)
    print("# the first copy of %d MB took %.0f s" % (MB, time.monotonic() - began), flush=True)
    share_files()
    site.launch(*FLAGS, "--upload-window=4")
    PRIMARY, SERVER = site.servers[0], standby.servers[0]
    wait_for("full disks", lambda: time.sleep(1) or all(status(server).get("hydrated") for server in (PRIMARY, SERVER)), 3600)
    measure("idle", 0, 30)
    measure("light", 1, 30)
    faults(site, "hold get sst/")
    measure("while a checkpoint's files do not arrive", RATE, SECONDS)
    faults(site)
    measure("while they do", RATE, SECONDS)
    wait_for("the last write", lambda: status(SERVER)["revision"] == status(PRIMARY)["revision"])
    TAP.equal(*(Client(server.address).range(b"k", range_end=b"l", count_only=True, serializable=True).count for server in (PRIMARY, SERVER)),
              "both sites have the same number of new keys")
    standby.await_manifest()
TAP.done()
