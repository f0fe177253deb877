#!/usr/bin/env python3
"""512_origins.t - history says when, how and by whom a key was changed.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test

TAP = t4test.Tap()
if t4test.subject() is None:
    TAP.skip_all("no t4 in " + t4test.BUILD_DIR)

import authtest  # noqa: E402
from etcdclient import api  # noqa: E402
from storetest import DirStore, metric, until  # noqa: E402
from upgrade import command, connect, rows  # noqa: E402

SMALL = ["--segment-size=1MiB"]
CHECKPOINTS = ["--checkpoint-interval=100ms", "--upload-max-age=100ms"]


def put(client, key, request_id, *metadata):
    client.call("KV/Put", api.PutRequest(key=key, value=b"v"),
                metadata=[("x-request-id", request_id), *metadata])


def origins(lines):
    return [" ".join(line[name] for name in ("via", "via_name", "user", "request_id")
                     if name in line) for line in lines if line.get("key") != "eras"]


def history(key, *source):
    return origins(rows("inspect", "history", "--origin", "--json", *source, key))


def ways_in():
    with t4test.T4(SMALL + [authtest.FAST]) as server, connect(server.start()) as client:
        directory, endpoint = "--data-dir=" + server.data_dir, "--endpoints=" + server.address
        put(client, b"k", 'say "hi"')
        client.put(b"k", b"v")
        put(client, b"k", "x" * 3000)
        put(client, b"k", "forged", ("t4-via", "server"))
        command("put", endpoint, "k", "v")
        # On a busy machine, the lease can expire before its first use.
        until(lambda: authtest.outcome(client, "KV/Put", key=b"k", value=b"v",
                                       lease=client.lease_grant(2).ID) == authtest.OK)
        until(lambda: not client.range(b"k").kvs)
        expected = ['api say "hi"', "api", "api " + "x" * 255, "api forged", "command", "api",
                    "server lease-expiry"]
        TAP.equal(origins(line for line in rows("wal", "export", directory)
                          if line.get("space") == "keys"), expected,
                  "wal export shows each origin; ids are truncated, no client passes for the server")
        TAP.equal(history("k", directory), expected[::-1], "inspect history shows the same")
        TAP.equal(history("k", directory, "--limit=2"), expected[::-1][:2], "also with a limit")
        table = command("inspect", "history", "--origin", directory, "k").stdout.splitlines()
        TAP.equal((table[0].split()[5:], table[1].split()[6:]),
                  (["TIME", "VIA", "USER", "REQUEST"], ["server:lease-expiry", "-", "-"]),
                  "and as a table")
        done = command("inspect", "history", "--origin", endpoint, "k")
        TAP.ok(done.returncode == 2 and "--object-store" in done.stderr,
               "with only an endpoint, the command says what it needs", done.stderr)
        server.options += ["--auto-compaction-mode=periodic", "--auto-compaction-retention=1s"]
        server.restart()
        TAP.ok(until(lambda: "server auto-compaction" in origins(rows("wal", "export", directory))),
               "an automatic compaction names its task")
        root = authtest.enable(server)
        put(root, b"signed", "r1")
        key = root.call("Lock/Lock", api.LockRequest(name=b"lock"),
                        metadata=[("x-request-id", "r2")]).key
        TAP.equal(history("signed", directory) + history(key.decode(), directory),
                  ["api root r1", "api root r2"], "puts and locks record the authenticated user")
        TAP.equal({"value_base64" in line for line in rows("wal", "export", directory)
                   if line.get("key", "").startswith("auth/")}, {False},
                  "wal export hides password hashes and the signing key")


def archives():
    with DirStore() as store:
        bucket = "--object-store=" + store.plain_url
        ids = ["r%d" % number for number in range(80)]
        expected = ["api " + one for one in ids]
        with t4test.T4([bucket] + SMALL + CHECKPOINTS) as server, connect(server.start()) as client:
            for one in ids:
                put(client, b"k", one)
            TAP.ok(until(lambda: glob.glob(store.path + "/log+/*") and
                         metric(server, "t4_checkpoint_index") == 80), "the log is archived")
            server.stop()
        TAP.equal(origins(rows("wal", "export", bucket)), expected, "wal export reads a bucket")
        TAP.equal(origins(rows("wal", "export", bucket, "--from=70", "--to=72")), expected[69:72],
                  "or a part of it")
        with t4test.T4([bucket] + SMALL) as server, connect(server.start()) as client:
            directory = "--data-dir=" + server.data_dir
            client.lease_grant(100, 7)  # has the revision of the last put
            until(lambda: rows("inspect", "meta", "--json", directory)[0]["complete"])
            TAP.equal(history("k", directory), [""] * 80, "a new disk knows no origins")
            said = command("inspect", "history", "--origin", directory, "k").stderr
            TAP.ok("80 of these" in said and "--object-store" in said, "and says so", said)
            TAP.equal(history("k", directory, bucket), expected[::-1], "the bucket has them")
            TAP.equal(history("k", "--endpoints=" + server.address, bucket, "--limit=3"),
                      expected[::-1][:3], "also for an endpoint")
        with t4test.T4(SMALL) as other, connect(other.start()) as client:
            client.put(b"k", b"v")
            said = command("inspect", "history", "--origin", "--endpoints=" + other.address,
                           bucket, "k").stderr
            TAP.ok("another database" in said, "the bucket of another database is refused", said)


def built_in_store():
    options = SMALL + CHECKPOINTS + ["--wal-keep-bytes=0", "--history-retention=1h"]
    with t4test.T4(options) as server, connect(server.start()) as client:
        directory = "--data-dir=" + server.data_dir
        put(client, b"k", "early")

        def is_trimmed():
            client.put(b"filler", bytes(300000))
            return not os.path.exists(server.data_dir + "/wal/0000000000000001.wal")
        TAP.ok(until(is_trimmed), "the server trims its local log")
        server.stop()
        TAP.equal(history("k", directory), ["api early"], "the built-in store still has the origin")


ways_in()
archives()
built_in_store()
TAP.done()
