#!/usr/bin/env python3
"""910_import_go.t - t4 import reads buckets that the Go implementation wrote.

regress/go-buckets/README.md describes them.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import json
import os
import struct
import sys
import tarfile
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import READ, WRITE, auth, log_in
from etcdclient import Client
from object_servers import ID, SECRET, Amazon
from storetest import DirStore, until
from transfertest import observe, refuses, report, run, start, watched

TAP = t4test.Tap()


def matches_go(name, client):
    want = json.loads(Path(name + ".json").read_text())
    if TAP.equal(observe(client), want["state"], name + ": leases and every revision match the Go server"):
        TAP.equal(watched(client, want["watch_from"], len(want["events"])), want["events"],
                  name + ": a watch replays the same events")
    return want["state"]["revision"]


def folders():
    for name, *flags in (("log",), ("failover",), ("branch", "--ancestor=parent")):
        with t4test.T4() as server:
            report("import", name, "--keep-revisions", "--data-dir=" + server.data_dir, *flags)
            client = Client(server.start().address)
            revision = matches_go(name, client)
            if name == "log":
                TAP.equal(report("export", "copy", "--endpoints=" + server.address)["revision"], revision,
                          "a snapshot keeps a last revision that only a lease used")
            TAP.equal(client.put(b"next").header.revision, revision + 1, name + ": revisions continue")
    TAP.equal(report("import", "--dry-run", "parent")["not_taken"], {"branches": 1}, "branches are reported")


def sealed():
    Path("seal.keys").touch(0o600)
    Path("seal.keys").write_text("first:" + "3c" * 32 + "\n")
    target = ["--object-store=file://%s/sealed" % os.getcwd(),
              "--object-store-encryption-key-file=" + os.path.abspath("seal.keys")]
    report("import", "encrypted", "--keep-revisions", "--source-key-file=encrypted.key", *target)
    TAP.equal(run("verify", target[0])[0], 1, "a sealed target is unreadable without its key")
    with t4test.T4(target) as server:
        matches_go("encrypted", Client(server.start().address))


@contextlib.contextmanager
def edited(path, edit):
    """Replaces a file's bytes for a while.  A result of None removes it."""
    path = Path(path)
    before = path.read_bytes()
    path.unlink()
    if edit(before) is not None:
        path.write_bytes(edit(before))
    yield
    path.write_bytes(before)


def flip(data):
    return data[:40] + bytes([data[40] ^ 1]) + data[41:]


def without_tables(data):
    index = json.loads(data)
    return json.dumps(dict(index, sst_files=[])).encode()


def damage():
    log = sorted(glob.glob("log/wal/*/*"))
    manifest = "collected/manifest/latest"
    index = "collected/" + json.loads(Path(manifest).read_text())["checkpoint_key"]
    table = "collected/" + json.loads(Path(index).read_text())["sst_files"][0]
    for name, path, edit, message in (
            ("a gap in the log", log[3], lambda _: None, "entries 4 to 4 are missing"),
            ("a damaged entry", log[-1], flip, "the log is damaged"),
            ("a newer segment", log[-1], lambda data: b"T4\3" + data[3:], "run t4 export"),
            ("a newer manifest", manifest, lambda _: b'{"format_version":2}', "run t4 export"),
            ("a collected log without its manifest", manifest, lambda _: None, "entries 1 to"),
            ("a checkpoint without tables", index, without_tables, "entries 1 to"),
            ("a missing table", table, lambda _: None, table),
            ("a damaged table", table, flip, "is damaged")):
        with edited(path, edit):
            refuses(TAP, name + " is refused", message, "import", "--dry-run", path.split("/")[0])
    with edited(log[-1], lambda data: data[:-1]):
        TAP.equal(report("import", "--dry-run", "log")["not_taken"].get("torn"), 1, "a torn entry is reported")
    Path("wrong.key").write_text("k" * 32)
    for message, *words in (("--source-key-file", "encrypted"), ("--ancestor", "branch"), ("found no database", "."),
                            ("the key is wrong", "encrypted", "--source-key-file=wrong.key")):
        refuses(TAP, "the error says: " + message, message, "import", "--dry-run", *words)


def overlapping_terms():
    """Writes segments of format 1, in which a deposed leader went further than its successor."""
    for term, first, values in ((1, 1, [b"a", b"lost", b"lost"]), (2, 2, [b"b"])):
        data = b"T4\1\n" + struct.pack(">QQ", term, first)
        for revision, value in enumerate(values, first):
            entry = struct.pack(">B5QII", 2, revision, term, 0, 1, revision - 1, 1, len(value)) + b"k" + value
            data += struct.pack(">II", len(entry), t4test.crc32c(entry)) + entry
        os.makedirs("terms/wal/%010d" % term)
        Path("terms/wal/%010d/%020d" % (term, first)).write_bytes(data)
    _, lines, said = run("export", "--from=terms", "--json", "-")
    TAP.equal(([json.loads(line)["value"] for line in lines.splitlines()[2:-1]], json.loads(said)["not_taken"]),
              (["a", "b"], {"overruled": 2}), "the later term wins")


def interruptions(source, target):
    source.objects.update({"some/prefix/" + str(path.relative_to("collected")): path.read_bytes()
                           for path in Path("collected").rglob("*") if path.is_file()})
    words = ["import", "fault+s3://bucket/some/prefix", "--keep-revisions", "--progress", "--object-store-timeout=5m", *target.options(),
             "--s3-endpoint=" + source.url, "--s3-region=us-east-1"]
    keys = {"T4_S3_ACCESS_KEY_ID": ID, "T4_S3_SECRET_ACCESS_KEY": SECRET}

    log = sorted(key for key in source.objects if "/wal/" in key)
    for name, end in ("last segment", log[-1]), ("log", log[0]):
        source.is_listed = lambda key, end=end: key < end
        status, _, said = run(*words[:2], "--dry-run", *words[-2:], environment=keys)
        TAP.ok(status == 1 and "is incomplete" in said, "a listing without the %s is refused" % name, said)
    source.is_listed = lambda key: True

    def held(request, step):
        target.control("hold " + request)
        process = start(*words, environment=keys)
        assert any(line.startswith(step) for line in process.stderr), "it ended before " + step
        return process

    def kill(process, when):
        process.kill()
        process.communicate()
        target.control()
        with t4test.T4(["--object-store=" + target.plain_url]) as server:
            TAP.ok(server.start(wait=False).wait() != 0 and "is not finished" in server.log(),
                   "no server starts after a kill " + when, server.log())

    process = held("get wal/", "reading log segments")
    refuses(TAP, "a second import cannot share the work folder", "another process", "import", "--dry-run", "log")
    kill(process, "during the download")

    process = held("get wal/", "reading log segments")
    late = "some/prefix/wal/%010d/%020d" % (9, 999)
    source.objects[late] = b"a running server wrote this"
    target.control()
    TAP.ok("the bucket changed" in process.stderr.read() and process.wait() == 1, "a changing bucket is refused")
    del source.objects[late]

    process = held("put cluster", "storing versions")
    assert until(lambda: glob.glob(target.path + "/manifest*"))
    kill(process, "during the upload")
    refuses(TAP, "another source cannot continue that upload", "is not finished",
            "import", "log", "--tmp=" + target.folder, *target.options())

    saved = sorted(Path("t4-import.work").iterdir())
    saved[0].write_bytes(saved[0].read_bytes()[:-1])
    earlier = len(target.requests())
    result = report(*words, environment=keys)
    repeated = [line for line in target.requests()[earlier:] if line.startswith(("get wal/", "get sst/", "put sst/"))]
    TAP.equal((result["reused"], len(repeated)), (len(saved) - 1, 1), "resuming repeats only a torn download")
    TAP.ok(not os.path.exists("t4-import.work"), "the work folder is gone")
    TAP.equal([result["not_taken"].get(name) for name in ("tokens", "lease_deadlines")], [1, 1],
              "the report counts tokens and deadlines")
    TAP.equal(run("verify", "--object-store=" + target.plain_url)[0], 0, "t4 verify accepts the store")
    refuses(TAP, "a complete database is not replaced", "is not empty", "import", "log", *target.options())
    with t4test.T4(["--object-store=" + target.plain_url]) as server:
        root = log_in(server.start(), "root")
        matches_go("collected", root)
        TAP.equal(list(auth(root, "UserList").users), ["alice", "root"], "a deleted user stays deleted")
        TAP.equal([(p.permType, p.key, p.range_end) for p in auth(root, "RoleGet", role="alice").perm],
                  [(READ, b"/app/", b"/app0"), (WRITE, b"/z", b"")], "roles keep their permissions")
        TAP.ok(log_in(server, "alice").put(b"/z"), "users keep their passwords and roles")


with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch), Amazon() as bucket, DirStore() as store:
    with tarfile.open(os.path.join(t4test.SRC_DIR, "regress", "go-buckets", "1.1.17.tar.xz")) as archive:
        archive.extractall()
    folders()
    sealed()
    damage()
    overlapping_terms()
    interruptions(bucket, store)
TAP.done()
