#!/usr/bin/python3
"""961_deputy.t - the disk hangs while the polling thread syncs a lone write itself.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from diskfault import Disk
from etcdclient import Client
from storetest import metric, until

TAP = t4test.Tap()
POOL = concurrent.futures.ThreadPoolExecutor()


@contextlib.contextmanager
def hanging():
    """Yields a server whose polling thread hangs in the sync of the put `stuck` of `key`."""
    with t4test.T4(["--grpc-transport=own"]) as server:
        disk = Disk(server)
        disk.says("hang")
        with contextlib.closing(Client(server.start().address)) as client:
            for number in range(100):  # the sync thread takes the first write after a pause
                key = b"lone/%d" % number
                stuck = POOL.submit(client.put, key)
                until(lambda: stuck.done() or os.path.exists(disk.path + ".hung"))
                if not stuck.done():
                    break
            TAP.ok(not stuck.done(), "the polling thread syncs a lone write")
            yield server, disk, client, key, stuck


def others_are_served():
    with hanging() as (server, disk, client, key, stuck):
        TAP.equal(client.range(key).count, 0, "a get is answered meanwhile, without that write")
        with contextlib.closing(Client(server.address)) as newcomer:
            stream = newcomer.watch_stream()
            stream.created(key)
            puts = metric(server, "etcd_mvcc_put_total")
            second = POOL.submit(newcomer.put, key)
            TAP.ok(until(lambda: metric(server, "etcd_mvcc_put_total") > puts),
                   "a new connection can watch, and its put is evaluated")
            TAP.ok(not stuck.done() and not second.done(), "neither write is acknowledged")
            disk.good()
            revisions, seen = [put.result().header.revision for put in (stuck, second)], []
            while len(seen) < 2:
                seen += [event.kv.mod_revision for event in stream.next().events]
            TAP.equal(seen, revisions, "both are committed in order once the disk responds")
            stream.cancel()
        TAP.equal(server.stop(), 0, "the server exits cleanly")


def sync_fails():
    with hanging() as (server, disk, _, _, stuck):
        disk.says("eio")  # another thread's sync could use up a single failure
        TAP.equal(server.wait(), 1, "if that sync fails, the server exits")
        TAP.ok(stuck.exception() is not None, "the write is not acknowledged")


def server_stops():
    with hanging() as (server, disk, _, key, _):
        server.process.send_signal(signal.SIGTERM)
        until(lambda: "stopping" in server.log())
        disk.good()
        TAP.equal(server.wait(), 0, "a stop waits for that sync")
        with contextlib.closing(Client(server.start().address)) as client:
            TAP.equal(client.range(key).count, 1, "the write survives")


others_are_served()
sync_fails()
server_stops()
TAP.done()
