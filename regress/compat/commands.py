"""commands.py - the fields of the commands' JSON, with their types; simple output; exit statuses.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os

from installed_t4 import Server, compare, names, t4
from storetest import metric, until
from t4test import CLOSED_PORT

FILES = ("inspect meta --json", "inspect list --json", "inspect get a --json",
         "inspect history a --json", "inspect history gone --json", "inspect diff --json",
         "inspect count --json", "status --json", "verify --json", "wal export")


def client(server):
    """Collects the field names that the client prints with --write-out=json."""
    found = set()

    def take(what, *words, stdin=None):
        answer = server.json(*words, stdin=stdin)
        found.update(what + " " + name for name in names(answer))
        return answer

    take("put", "put", "a", "1")
    take("put --prev-kv", "put", "--prev-kv", "a", "2")
    lease = "%x" % take("lease grant", "lease", "grant", "1000")["ID"]
    take("put --lease", "put", "--lease=" + lease, "b/l", "x")
    take("get", "get", "--prefix", "b/")
    take("get --limit", "get", "--prefix", "", "--limit=1")
    take("lease timetolive", "lease", "timetolive", "--keys", lease)
    take("lease list", "lease", "list")
    take("lease keep-alive", "lease", "keep-alive", "--once", lease)
    take("txn", "txn", stdin='version("a") > "0"\n\nput m 1\nget a\ndel m2\n\n\n')
    server.t4("put", "gone", "1")
    server.t4("put", os.fsdecode(b"\xff"), "1")  # for key_base64: a lease's id may happen to be text
    take("del", "del", "gone")
    for words in ("endpoint status", "endpoint health", "alarm list"):
        take(words, *words.split())
    return found


def simple(tap, server):
    for words, status, out in (
            ("get a", 0, "a\n2\n"), ("put s 1", 0, "OK\n"), ("del s", 0, "1\n"),
            ("get nothing", 0, ""), ("put --lease=123 x y", 1, ""), ("put --no-such-flag", 2, "")):
        tap.equal(server.t4(*words.split())[:2], (status, out), "t4 " + words)
    tap.equal(t4("nonsense")[0], 2, "a command that does not exist")
    tap.equal(t4("get", "a", f"--endpoints={CLOSED_PORT}", "--command-timeout=1s")[0], 1,
              "t4 get without a server")


def of_files(tap, server):
    """The same for the commands that read a running server's data directory, and for --endpoint."""
    found = set()
    index = metric(server, "t4_log_index")
    until(lambda: metric(server, "t4_checkpoint_index") >= index)

    def take(what, *words):
        status, out, error = t4(*words)
        tap.ok(status == 0, "t4 " + " ".join(words[:-1]), error)
        found.update(what + " " + name for line in out.splitlines()
                     for name in names(json.loads(line)))

    for words in FILES:
        take(" ".join(words.split()[:2]).replace(" --json", ""), *words.split(),
             "--data-dir=" + server.data_dir)
    take("inspect list --endpoint", "inspect", "list", "--json", "--endpoint=" + server.address)
    take("status --endpoint", "status", "--json", "--endpoint=" + server.metrics_address)
    return found


def check(tap, release, folder):
    snapshot = os.path.join(folder, "snapshot.db")
    with Server("--checkpoint-interval=200ms", "--upload-max-age=100ms") as server:
        server.start()
        found = client(server)
        simple(tap, server)
        found |= of_files(tap, server)
        tap.equal(server.t4("snapshot", "save", snapshot)[0], 0, "t4 snapshot save")
        out = json.loads(t4("snapshot", "status", snapshot, "--json")[1])
        found.update("snapshot status " + name for name in names(out))
        found.update("compact " + name for name in names(server.json("compact", "3")))
        tap.equal(server.t4("get", "a", "--rev=2")[0], 1, "t4 get of a compacted revision")
        compare(tap, os.path.join(release, "commands.txt"), found,
                "%d fields of the commands' JSON" % len(found))
    with Server("--from-snapshot=" + snapshot) as server:
        server.start()
        tap.equal(server.t4("get", "a")[1], "a\n2\n", "--from-snapshot takes the file")
