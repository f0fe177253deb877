"""losstest.py - for tests in which a directory store loses objects under running servers.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import pathlib
import subprocess
import sys
import traceback

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api

ASYNC = "--wal-sync-upload=false"
DURABLE = (("t4-durability", "object"),)


def path(cluster, key):
    return pathlib.Path(cluster.store.path, key.replace("/", "+/"))


def single(cluster, *options):
    server = cluster.add(*options)
    server.peer = None
    return server


def durable_put(server, key):
    return server.client.begin("KV/Put", api.PutRequest(key=key), metadata=DURABLE)


def says(server, words):
    wait_for(words, lambda: words in server.page("/readyz")[1], 60)


def t4(*words):
    done = subprocess.run([os.path.join(t4test.BUILD_DIR, "t4"), *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def checkpoint(server):
    revision = retry(lambda: durable_put(server, b"key").result()).header.revision
    wait_for("a checkpoint", lambda: server.status()["checkpoint_revision"] >= revision)


def run(case):
    """Returns what went wrong."""
    try:
        with Cluster("--election-timeout=3000") as cluster:
            case[0](cluster, *case[1:])
    except Exception:
        return traceback.format_exc()
    return ""


def run_cases(cases):
    """Each is a function and its arguments, and gets a cluster of its own. The command line may name some."""
    cases = [case for case in cases if not sys.argv[1:] or case[0].__name__ in sys.argv]
    tap = t4test.Tap()
    with concurrent.futures.ThreadPoolExecutor(9) as pool:
        for (test, *details), failure in zip(cases, pool.map(run, cases), strict=True):
            tap.ok(not failure, ", ".join([*details, test.__doc__]), failure)
    tap.done()
