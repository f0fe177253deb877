#!/usr/bin/env python3
"""402_checkpoint_lag.t - the log that no checkpoint holds: it shows, and nothing lets it grow freely.

Checkpoints go on during a long fold. If they are slow, writers are paced, also through a follower.
If they fail, writers are not. pacing_test has the rates and the waits.

SPDX-License-Identifier: Apache-2.0
"""

import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster
from etcdclient import Client, api
from resttest import Rest
from storetest import DirStore, metric, server, status_page, until

TAP = t4test.Tap()
MIB = 1 << 20
TIGHT = ["--checkpoint-bytes=64KiB", "--checkpoint-max-lag=1MiB", "--upload-max-age=10ms"]


def burst(client):
    """Puts half a MiB."""
    for call in [client.begin("KV/Put", api.PutRequest(key=b"%d" % i, value=bytes(MIB // 16))) for i in range(8)]:
        call.result()
    return True


def pacing():
    with DirStore() as store, server(store, *TIGHT, "--wal-sync-upload=false") as instance:
        client, rest = Client(instance.start().address), Rest(instance)

        def paced():
            return metric(instance, "t4_writes_paced_total")

        burst(client)
        TAP.ok(until(lambda: metric(instance, "t4_checkpoints_total") >= 3 or not burst(client), 20),
               "busy writers get checkpoints without the usual pause between them")
        store.control("latency 100")
        TAP.ok(until(lambda: burst(client) and paced() > 0 and status_page(instance)["writes_paced"]),
               "writers are paced when checkpoints are slow")

        store.control("fail put sst/ 1000000 denied")
        assert until(lambda: burst(client) and metric(instance, "t4_checkpoint_failures_total") > 0)
        before = paced()
        for _ in range(40):
            burst(client)
        TAP.ok(paced() == before and not status_page(instance)["writes_paced"], "but not when checkpoints fail")

        assert until(lambda: metric(instance, "t4_store_lag_entries") == 0)
        assert until(lambda: metric(instance, "t4_checkpoint_lag_bytes") >= 20 * MIB)
        seen, recovery = status_page(instance), rest.get("/durability")["recovery"]
        TAP.ok(seen["checkpoint_lag_bytes"] >= 20 * MIB and recovery["log_bytes"] >= 20 * MIB,
               "status and REST show the log that a recovery would replay", seen, recovery)
        store.control()
        assert until(lambda: metric(instance, "t4_checkpoint_lag_bytes") < MIB)
        TAP.ok(0 < 1000 * metric(instance, "t4_recovery_estimate_seconds") < min(recovery["ms"], seen["recovery_milliseconds"]),
               "the estimate of its time falls when checkpoints catch up")


def in_a_cluster():
    with Cluster(*TIGHT) as cluster:
        leader, follower = cluster.start(2)
        leader.store.control("latency 100")
        TAP.ok(until(lambda: burst(follower.client) and metric(leader, "t4_writes_paced_total") > 0),
               "a leader paces the writes that a follower forwards")
        leader.store.control()


def long_fold():
    with DirStore() as store, server(store, "--checkpoint-interval=100ms", "--history-retention=0s") as instance:
        client = Client(instance.start().address)

        def command(*words):
            return subprocess.run([t4test.T4.binary, *words, "--object-store=" + store.plain_url],
                                  capture_output=True, text=True, check=False)

        def checkpoint():
            revision = client.put(os.urandom(8), os.urandom(100)).header.revision
            return until(lambda: metric(instance, "t4_checkpoint_revision") >= revision, 120)

        store.control("hold get sst/")  # only folds read these
        TAP.ok(all(checkpoint() for _ in range(6)) and metric(instance, "t4_checkpoint_folds_total") == 0,
               "checkpoints go on while a fold is stuck")
        store.control()
        assert until(lambda: metric(instance, "t4_checkpoint_folds_total") > 0)
        assert command("gc").returncode == 0
        assert checkpoint() and checkpoint()
        instance.stop()
        verified = command("verify", "--deep")
        TAP.ok(verified.returncode == 0, "a later checkpoint has all of the fold", verified.stdout)


pacing()
in_a_cluster()
long_fold()
TAP.done()
