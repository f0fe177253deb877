"""data.py - data directories and a bucket of a release are read: keys, history, leases, watches.

Entry point: check().  seen() and inspected() record what clients and `t4 inspect` see; make.py uses
them too.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import subprocess

import t4test
from installed_t4 import Server, t4

FIELDS = ("key_base64", "revision", "op", "create_revision", "version", "lease", "type",
          "first_revision", "last_revision", "operations")


def inspected(directory):
    """What t4 inspect reads from the storage engine and the log, without starting a server."""
    lines = []
    for words in (["list", "--limit=0"], ["history", "counter"], ["diff", "--limit=0"]):
        _, out, error = t4("inspect", words[0], "--data-dir=" + directory, "--json", *words[1:])
        rows = [json.loads(line) for line in out.splitlines()]
        lines += [words[0] + " " + " ".join(str(row.get(field, "")) for field in FIELDS)
                  for row in rows] or [error]
    return lines


def states(server, compacted, newest):
    """All keys at the oldest and newest revisions, and the changes of each revision in between."""
    for revision in range(compacted, newest + 1):
        at = server.json("get", "--prefix", "", "--rev=%d" % revision)
        for kv in at.get("kvs", []):
            if revision in (newest, compacted, kv["mod_revision"]):
                yield ("at %d: %s" % (revision, " ".join(str(kv.get(field, "")) for field in (
                    "key", "create_revision", "mod_revision", "version", "lease",
                    "value"))[:200]))
        yield "at %d: %d keys" % (revision, at.get("count", 0))


def leases(server):
    for lease in sorted(one["id"] for one in server.json("lease", "list").get("leases", [])):
        answer = server.json("lease", "timetolive", "--keys", "%x" % lease)
        yield "lease %x granted %d keys %s" % (lease, answer["granted-ttl"],
                                               " ".join(sorted(answer.get("keys", []))))


def events(server, compacted, newest):
    watch = subprocess.Popen(
        [t4test.T4.binary, "watch", "--prefix", "", "--rev=%d" % (compacted + 1), "-w", "json",
         "--endpoints=" + server.address], stdout=subprocess.PIPE, text=True)
    last = newest if compacted == newest else 0
    while last < newest:
        for event in json.loads(watch.stdout.readline()).get("Events") or []:
            last = event["kv"]["mod_revision"]
            yield "event %d %s %s" % (last, event.get("type", 0), event["kv"]["key"])
    watch.kill()
    watch.communicate()


def seen(server):
    """Everything that clients can see, as lines."""
    newest = server.json("get", "a")["header"]["revision"]
    compacted = server.status()["compacted_revision"]
    return ["revision %d" % newest, "oldest readable revision %d" % compacted,
            *states(server, compacted, newest), *leases(server),
            *events(server, compacted, newest)]


def whole(tap, store, what):
    status, out, error = t4("verify", store, "--deep")
    tap.ok(status == 0, "t4 verify finds %s intact" % what, out, error)


def last_state(lines):
    """The keys at the newest revision, whose number changes when a crashed server's data is moved."""
    last = [line.split(":")[0] for line in lines if line.startswith("at ")][-1]
    return [line.split(": ", 1)[1] for line in lines if line.startswith(last + ":")]


def check(tap, release, folder):
    def lines(name):
        with open(os.path.join(release, name + ".txt")) as file:
            return file.read().splitlines()

    for name in ("directory", "killed", "bucket"):
        shutil.unpack_archive(os.path.join(release, name + ".tar.xz"), folder)
    killed, bucket = os.path.join(folder, "killed"), os.path.join(folder, "bucket")
    tap.equal(inspected(killed), lines("inspected"), "t4 inspect reads engine and log of a killed "
              "server")
    for name in ("killed", "directory"):
        with Server("--moved") as server:
            os.rename(os.path.join(folder, name), server.data_dir)
            server.start()
            now, then = seen(server), lines(name)
            if name == "killed":
                now, then = last_state(now), last_state(then)
            tap.equal(now, then, "the %s of a server, moved, shows all that clients saw" % (
                "directory" if name == "directory" else "directory of a kill -9"))
            tap.equal((server.t4("put", "new", "1")[0], server.stop()), (0, 0), "and takes writes")
            whole(tap, "--data-dir=" + server.data_dir, "its store")
    whole(tap, "--object-store=file://" + bucket, "the bucket")
    with Server("--object-store=file://" + bucket, "--take-over-now") as server:
        server.start()
        tap.equal(seen(server), lines("bucket"), "a server with an empty disk recovers the bucket")
        tap.equal((server.t4("put", "new", "1")[0], server.stop()), (0, 0), "and takes writes")
    whole(tap, "--object-store=file://" + bucket, "the bucket afterwards")
