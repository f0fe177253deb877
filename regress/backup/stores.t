#!/usr/bin/env python3
"""stores.t - backups across providers, beside a busy leader, and with lost responses.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import glob
import os
import sys
import tempfile
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from backuptest import ENVIRONMENT, counts, key_file, listed, t4
from clustertest import wait_for
from fleettest import Fleet

TAP = t4test.Tap()
FAULTS = ["--plugin-option=fault." + text for text in ("error_before=0.02", "error_after=0.02", "lost=0.02", "late=0.02", "late_ms=50")]


def providers():
    seal = ["--object-store-encryption-key-file=" + key_file(HOME + "/fleet.key"), "--database-key-dir=" + HOME]
    key_file(HOME + "/own")
    with storetest.S3Store() as s3, storetest.GcsStore() as gcs:
        ENVIRONMENT.update(s3.environment | gcs.environment)
        with Fleet(*seal, "--drop-retention=20s", url=s3.plain_url, environment=s3.environment, settings=s3.settings) as fleet:
            flags = [gcs.plain_url, "--endpoints=" + fleet.address, *seal, *("--plugin-option=" + text for text in s3.settings)]
            fleet.create("blue", no_auth=True)
            fleet.create("red", no_auth=True, seal_key="own")
            fleet.create("gone", no_auth=True)
            for name in ("blue", "red"):
                fleet.rest(name).put("/keys/a", name.encode())
                fleet.t4("branch", "fork", "fix", "--database=" + name)
                fleet.act(name, "sleep")
                fleet.wait_state(name, "asleep")
            fleet.t4("database", "drop", "gone")
            t4("backup", "save", *flags)
            TAP.equal(counts(t4("backup", "save", *flags))["unchanged"], 3, "S3's listing proves that sealed databases are unchanged")
            fleet.rest("red").put("/keys/a", b"wrong")
            t4("backup", "restore", "--only=red", *flags)
            TAP.equal(fleet.rest("red").get("/keys/a")["value"], "red", "one of them comes back from Google's API")
        TAP.ok("sealed" in t4("backup", "verify", gcs.plain_url, status=1), "the backup needs the fleet's key")
        t4("backup", "restore", gcs.plain_url, "--object-store=file://%s/moved" % HOME, *seal)
    with Fleet(*seal, "--drop-retention=1s", url="file://%s/moved" % HOME) as fleet:
        TAP.equal([fleet.rest(name).get("/keys/a")["value"] for name in ("blue", "red/fix")], ["blue", "red"], "and all in a directory")
        TAP.ok(wait_for("the deletion", lambda: "deleted a dropped database" in fleet.log(), 60), "a restored drop runs its course")


def busy():
    url, stop, values = "file://%s/busy" % HOME, threading.Event(), {}

    def write(client):
        while not stop.is_set():
            value = os.urandom(500).hex()
            values[int(client.put("/keys/a", value.encode())["revision"])] = value
            if len(values) % 170 == 0:
                fleet.t4("restore", "--in-place", "--to-revision=%d" % max(values), "--database=blue")
                fleet.t4("branch", "unfork" if len(values) % 340 == 0 else "fork", "fix", "--database=blue")

    with Fleet("--checkpoint-interval=300ms", "--history-retention=2s") as fleet, concurrent.futures.ThreadPoolExecutor(1) as pool:
        fleet.create("blue", no_auth=True)
        writer, texts = pool.submit(write, fleet.rest("blue")), []
        try:
            for step in (5, 5, 100, 5, 200, 30, 900, 5, 70, 70):
                goal = len(values) + step
                wait_for("writes", lambda goal=goal: len(values) >= goal or writer.done())
                texts.append(t4("backup", "save", url, "--endpoints=" + fleet.address))
        finally:
            stop.set()
        writer.result()
    TAP.ok(glob.glob(HOME + "/busy/db/*/log*/0*") and not any("warning" in text for text in texts), "each backup continues the last", texts)
    for number in range(1, len(texts) + 1):
        place, saved = "%s/restored%d" % (HOME, number), listed(url, number)["blue"]
        t4("backup", "restore", "fault+" + url, "--number=%d" % number, "--object-store=fault+file://" + place, *FAULTS,
           "--plugin-option=fault.seed=%d" % number)
        t4("verify", "--deep", "--object-store=file://" + glob.glob(place + "/db/blue.*")[0])
        with Fleet(url="file://" + place) as fleet:
            TAP.equal(fleet.rest("blue").get("/keys/a")["value"], values[max(r for r in values if r <= saved)], "backup %d is exact" % number)


with tempfile.TemporaryDirectory() as HOME:
    for part in sys.argv[1:] or ("providers", "busy"):
        {"providers": providers, "busy": busy}[part]()
TAP.done()
