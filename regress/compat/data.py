"""data.py - data directories and a bucket of a release are read: keys, history, leases, watches.

Entry points: freeze() and check().  seen() and inspected() record what clients and `t4 inspect` see.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import shutil
import subprocess

from google.protobuf.json_format import MessageToDict
from installed_t4 import Server, frozen, pack, read_lines, t4, unpack, write_lines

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


def text(data):
    return base64.b64encode(data).decode()


def states(client, compacted, newest):
    """All keys at the oldest and newest revisions, and the changes of each revision in between."""
    for revision in range(compacted, newest + 1):
        at = MessageToDict(client.range(b"\0", b"\0", revision=revision), preserving_proto_field_name=True)
        for kv in at.get("kvs", []):
            if revision in (newest, compacted, int(kv["mod_revision"])):
                yield ("at %d: %s" % (revision, " ".join(str(kv.get(field, "")) for field in (
                    "key", "create_revision", "mod_revision", "version", "lease",
                    "value"))[:200]))
        yield "at %d: %s keys" % (revision, at.get("count", 0))


def leases(client):
    for lease in sorted(one.ID for one in client.leases().leases):
        answer = client.time_to_live(lease, keys=True)
        yield "lease %x granted %d keys %s" % (lease, answer.grantedTTL, " ".join(sorted(map(text, answer.keys))))


def events(client, compacted, newest):
    watch = client.watch_stream()
    watch.created(b"\0", b"\0", start_revision=compacted + 1)
    last = newest if compacted == newest else 0
    while last < newest:
        for event in watch.next().events:
            last = event.kv.mod_revision
            yield "event %d %s %s" % (last, event.type, text(event.kv.key))
    watch.cancel()


def seen(server):
    """Everything that clients can see, as lines."""
    compacted = json.loads(server.must("status", "--json"))["compacted_revision"]
    with server.connect() as client:
        newest = client.range(b"a").header.revision
        return ["revision %d" % newest, "oldest readable revision %d" % compacted,
                *states(client, compacted, newest), *leases(client),
                *events(client, compacted, newest)]


def whole(tap, store, what, *flags):
    status, out, error = t4("verify", store, "--deep", *flags)
    tap.ok(status == 0, "t4 verify finds %s intact" % what, out, error)


def last_state(lines):
    """The keys at the newest revision, whose number changes when a crashed server's data is moved."""
    last = [line.split(":")[0] for line in lines if line.startswith("at ")][-1]
    return [line.split(": ", 1)[1] for line in lines if line.startswith(last + ":")]


def first_part(server):
    """What checkpoints and the storage engine hold."""
    server.t4("lease", "grant", "4000000000")
    for number in range(20):
        server.t4("put", "config/%02d" % number, "value %d" % number)
    for number in range(5):
        server.t4("put", "counter", str(number))
    subprocess.run([server.binary, "put", "binary", "--endpoints=" + server.address],
                   input=b"\x00\xff\n\x80 \xc3\xbc", check=True)
    server.t4("put", "empty", "")
    server.t4("put", "large", stdin="0123456789" * 2000)
    server.t4("del", "config/07")
    server.t4("put", "config/07", "again")
    server.t4("compact", "12")
    server.t4("defrag", "--command-timeout=60s")


def second_part(server):
    """What only the log holds."""
    lease = "%x" % server.json("lease", "list")["leases"][0]["id"]
    for number in range(4):
        server.t4("put", "member/%d" % number, "here", "--lease=" + lease)
    server.t4("txn", stdin='version("counter") = "5"\n\nput t/1 a\nput t/2 b\ndel empty\n\n\n')
    server.t4("del", "--prefix", "config/1")
    server.t4("put", "counter", "last")


def filled(*options):
    """Returns a running server with both parts of the data."""
    server = Server("--upload-max-age=100ms", "--segment-max-size-mb=1", "--wal-keep-bytes=0",
                    "--checkpoint-interval=2s", "--name=frozen", *options).start()
    first_part(server)
    server.checkpoint()
    server.stop()
    server.options.remove("--checkpoint-interval=2s")
    second_part(server.start())
    return server


def freeze(release, folder):
    server = filled()  # the same directory twice: killed, then stopped cleanly
    write_lines(release / "killed.txt", seen(server))
    server.kill()
    write_lines(release / "inspected.txt", inspected(server.data_dir))
    subprocess.run(["cp", "-a", server.data_dir, folder / "killed"], check=True)
    server.start().t4("put", "after", "a crash")
    write_lines(release / "directory.txt", seen(server))
    server.stop()
    shutil.move(server.data_dir, folder / "directory")
    server = filled("--object-store=file://%s/bucket" % folder)
    write_lines(release / "bucket.txt", seen(server))
    server.kill()
    for name in ("killed", "directory", "bucket"):
        pack(release, name, folder)


def check_release(tap, release, folder):
    def lines(name):
        return read_lines(release / (name + ".txt"))

    place = {name: str(unpack(release / (name + ".tar.xz"), folder))
             for name in ("directory", "killed", "bucket")}
    killed, bucket = place["killed"], place["bucket"]
    tap.equal(inspected(killed), lines("inspected"), "t4 inspect reads engine and log of a killed "
              "server")
    for name in ("killed", "directory"):
        with Server("--moved") as server:
            os.rename(place[name], server.data_dir)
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


def check(tap, folder):
    for path in frozen("directory.txt"):
        tap.diag("data of " + path.parent.name)
        check_release(tap, path.parent, folder)
