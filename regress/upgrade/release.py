#!/usr/bin/env python3
"""release.py - tries sql-like-docs/guide/upgrade.md with single servers of a real earlier release.

  make check-release [RELEASE=/path/to/t4]

The suite cannot do this, because it has only the data of that release and not its program.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from storetest import DirStore, metric, until
from upgrade import Release, command, connect, has_journal, listing, put, refusal, rows, see

TAP = t4test.Tap()
RELEASE = Release(os.environ["T4_RELEASE"])
OLD, NEW = RELEASE.binary, t4test.T4.binary
RAISED = Release(NEW).data_format
HELD = {"T4_DATA_FORMAT": str(RELEASE.data_format)}
OPTIONS = ["--segment-max-size-mb=1", "--checkpoint-interval=100ms", "--upload-max-age=100ms"]


def server_of(binary, *options):
    server = t4test.T4(OPTIONS + list(options))
    server.binary = binary
    return server


def work(server):
    """Leaves data in the engine, a checkpoint, the store's log and the local log."""
    with connect(server) as client:
        lease = client.lease_grant(10000, 0).ID
        for number in range(70):
            client.put(b"key/%d" % (number % 5), os.urandom(number * 100), lease=lease)
        client.compact(client.delete(b"key/0").header.revision - 3, True)
        client.put(b"checkpoint", b"1")  # a compaction alone does not make one due
        index = metric(server, "t4_log_index")
        assert until(lambda: metric(server, "t4_checkpoint_index") >= index), server.log_tail()
        client.put(b"last", b"1")
    return see(server)


def back_and_forth(name, first, *options):
    with server_of(first, *options) as server:
        place = options[0] if options else "--data-dir=" + server.data_dir
        server.environment = HELD
        seen = work(server.start())
        for crash in (True, True, False, False):
            server.binary = NEW if server.binary == OLD else OLD
            server.restart(crash)
            TAP.ok(see(server) == seen, "%s: %s continues after %s" % (
                name, RELEASE if server.binary == OLD else "this version",
                "kill -9" if crash else "a stop"))
            seen = work(server)
            done = command("verify", "--deep", place, binary=OLD)
            TAP.ok(done.returncode == 0, f"{RELEASE} verifies the store", done.stdout, done.stderr)
        server.binary, server.environment = NEW, {}
        seen = work(server.restart())
        snapshot = os.path.join(server.directory, "back.db")
        command("snapshot", "save", "--endpoints=" + server.address, snapshot)
        server.kill()
        server.binary = OLD
        before = listing(server.data_dir)
        TAP.ok(f"has format {RAISED}" in refusal(server) and listing(server.data_dir) == before,
               f"{name}: {RELEASE} refuses format {RAISED} and changes nothing")
        TAP.ok("newer version" in command("gc", place, binary=OLD).stderr, "so does its gc")
        with server_of(OLD, "--from-snapshot=" + snapshot) as back:
            TAP.ok(see(back.start()) == seen, f"a snapshot takes everything back to {RELEASE}")


def with_journal():
    """Each continues what the other keeps to check the engine."""
    with server_of(NEW, f"--data-format={RELEASE.data_format}", "--plugin-option=lmdb.journal_above=0") as server:
        values = {}
        for turn, step in enumerate((1, 7, 11, 13, 37, 41, 43)):
            server.binary = OLD if turn % 2 else NEW
            server.environment = {} if turn % 2 else {"T4_CHECK_CPU_PERCENT": "100"}
            with connect(server.start()) as client:
                for number in range(0, 400, step):
                    key = b"key/%03d" % number
                    values[key] = b"%04d" % (number + step) * 150
                    revision = client.put(key, values[key]).header.revision
                client.compact(revision, True)
                is_checked = server.binary == OLD or until(lambda: metric(server, "t4_engine_sweeps_total") >= 1)
                TAP.ok(is_checked and {kv.key: kv.value for kv in client.prefix(b"key/").kvs} == values,
                       "%s continues with the engine's packs and journal" % (RELEASE if turn % 2 else "this version"), server.log_tail())
            server.kill() if turn < 4 else server.stop()
        TAP.ok(has_journal(server) and "damaged" not in server.log() and "rebuilding" not in server.log(),
               "neither takes that engine for damaged", server.log_tail())


def side_by_side(store):
    bucket = "--object-store=" + store.plain_url
    with server_of(OLD, bucket) as old, server_of(NEW, bucket) as new:
        work(old.start())
        old.stop()
        new.environment = HELD
        seen = work(new.start())
        old.start(wait=False)
        until(lambda: "leads (term" in old.log())
        renewals = metric(new, "t4_store_lease_renewals_total")
        TAP.ok(until(lambda: see(new) == seen and
                     metric(new, "t4_store_lease_renewals_total") > renewals + 4),
               f"{RELEASE} waits for longer than a lease while this version leads")
        new.kill()
        old.wait_ready()
        TAP.ok(see(old) == seen, "and takes over after a crash")
        new.environment = {}
        new.options.append("--take-over-now")
        put(new.start(), b"new")
        TAP.ok(command("put", "--endpoints=" + old.address, "stale", "1").returncode != 0,
               f"a running {RELEASE} cannot write after the format was raised")
        term = rows("status", "--json", bucket)[0]["term"]
        with server_of(OLD, bucket, "--take-over-now") as empty:
            TAP.ok("newer version" in refusal(empty), "on an empty disk it refuses the bucket")
        TAP.equal(rows("status", "--json", bucket)[0]["term"], term, "and deposes nobody")


with_journal()
back_and_forth("directory", OLD)
back_and_forth("new directory", NEW)
with DirStore() as one, DirStore() as two, DirStore() as three:
    back_and_forth("bucket", OLD, "--object-store=" + one.plain_url)
    back_and_forth("new bucket, asynchronous", NEW, "--object-store=" + two.plain_url,
                   "--wal-sync-upload=false")
    side_by_side(three)
TAP.done()
