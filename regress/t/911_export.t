#!/usr/bin/env python3
"""911_export.t - t4 export, and t4 import of what it wrote.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import gzip
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import FAST, READ, add_user, enable, log_in, password_of
from etcdclient import Client, api
from transfertest import observe, refuses, report, run

TAP = t4test.Tap()
ROOT = "--user=root:" + password_of("root")


def at(server):
    return ["--endpoints=" + server.address, "--dial-timeout=2m", "--command-timeout=2m"]


def state(server):
    root = log_in(server, "root")
    return (observe(root), root.call("Maintenance/HashKV", api.HashKVRequest()).hash,
            log_in(server, "alice").range(b"a\xff\0").kvs[0].value, run("script", "list", ROOT, *at(server)))


def round_trip():
    with t4test.T4([FAST]) as server:
        status, _, errors = run("script", "load", "counter", *at(server.start()))
        assert status == 0, errors
        client = enable(server)
        add_user(client, "alice", (READ, b"a", b"\xff"))
        client.lease_grant(90000, 2**62 + 1)
        client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=key)) for key in (b"b", b"a2", b"a1")])
        client.compact(client.put(b"b", "é\n\"\0".encode()).header.revision)
        client.put(b"a\xff\0", bytes(range(256)), lease=2**62 + 1)
        client.delete(b"a1")
        client.put(b"b", b"last")
        want = state(server)
        refuses(TAP, "only root may export", "permission denied",
                "export", "denied", "--user=alice:" + password_of("alice"), *at(server))
        TAP.equal(glob.glob("denied*"), [], "a refused export leaves nothing")
        for form in ("ndjson", "snapshot"):
            said = report("export", form, "--format=" + form, ROOT, *at(server))
            TAP.equal([said[name] for name in ("revision", "versions", "leases", "users", "modules")],
                      [6, 6, 1, 2, 2], form + ": the report counts the content")
            TAP.equal(os.stat(form).st_mode & 0o777, 0o600, form + ": only the owner can read it")
            with t4test.T4() as copy:
                report("import", form, "--keep-revisions", "--data-dir=" + copy.data_dir)
                TAP.equal(state(copy.start()), want, form + ": the copy has the history, leases, users and scripts")
        later = client.put(b"b", b"after the export").header.revision
        with t4test.T4() as copy:
            said = report("import", "ndjson", "--no-users", "--data-dir=" + copy.data_dir)
            TAP.ok(Client(copy.start().address).put(b"b").header.revision == said["new_revision"] + 1 > later,
                   "by default, the copy uses no revision of its source's later writes", said)
        refuses(TAP, "a used data directory is refused", "is not empty",
                "import", "ndjson", "--data-dir=" + server.data_dir)


def filters():
    said = report("export", "--from=snapshot", "--prefix=a", "--no-history", "--no-users", "part")
    TAP.equal((said["versions"], said["compact_revision"], said["not_taken"]),
              (2, 6, {"outside_prefix": 2, "history": 2, "users_and_roles": 4, "members": 1}),
              "the report counts what each filter left out")
    TAP.ok("password" not in Path("part").read_text(), "--no-users leaves out the hashes")


def through_etcd():
    report("export", "--from=ndjson", "--prefix=a", "--no-users", "--format=snapshot", "etcd.db")
    with t4test.Etcd() as etcd, t4test.T4() as copy:
        subprocess.run([t4test.ETCD_DIR + "/etcdutl", "snapshot", "restore", "etcd.db", "--data-dir", etcd.data_dir,
                        "--name=reference", "--initial-cluster=reference=" + etcd.peer,
                        "--initial-advertise-peer-urls=" + etcd.peer], check=True, capture_output=True)
        want = observe(Client(etcd.start().address))
        TAP.equal(want["revision"], 6, "etcd restores a filtered snapshot at its revision")
        report("export", "etcd.ndjson", *at(etcd))
        refuses(TAP, "an empty input is refused", "incomplete",
                "import", "-", "--data-dir=" + copy.data_dir, stdin=subprocess.DEVNULL)
        TAP.ok(copy.start(wait=False).wait() != 0 and "is not finished" in copy.log(),
               "no server starts after a failed import", copy.log())
        with open("etcd.ndjson") as lines:
            report("import", "-", "--keep-revisions", "--data-dir=" + copy.data_dir, stdin=lines)
        TAP.equal(observe(Client(copy.start().address)), want, "a second import takes etcd's export")


def edited_files():
    text = Path("ndjson").read_text()
    header, *records, _ = text.splitlines(keepends=True)
    end = '{"type":"end"}\n'
    forms = dict(t4test.saved_forms(text), reordered="\n".join([header, *reversed(records), end]).encode())
    del forms["CR alone"]
    for name, data in forms.items():
        Path("edited").write_bytes(data)
        TAP.equal(run("export", "--from=edited", "-")[1], text, "the same database from: " + name)
    last = records[-1]
    for message, data in (
            ('no "end" line', header + last), ("invalid JSON", text[:-5]), ("must be the last line", text + text),
            ("but the file has", text.replace(last, "")), ("line 1: the header", last),
            ("needs a newer t4", text.replace('"format":1', '"format":2')),
            ('"leese" is not expected', text.replace('"lease":', '"leese":')),
            ('"value" must be a string', text.replace('"last"', "7")),
            ("hexadecimal", text.replace('"4000000000000001"', "4000000000000001")),
            ("from 1 to 6", header + last.replace('"revision":6', '"revision":7') + end),
            ("the same key twice", header + last + last + end),
            ('the same "sub"', header + last + last.replace('"b"', '"c"') + end),
            ("more than 1000000 JSON values", header + '{"x":[%s{}]}\n' % ("{}," * 500000)),
            ("above 16 KiB", text.replace('"b"', json.dumps("k" * 20000))),
            ("no user root", text.replace('"root"', '"boss"')), ("compressed", gzip.compress(text.encode()))):
        Path("edited").write_bytes(data if isinstance(data, bytes) else data.encode())
        refuses(TAP, "the error says: " + message, message, "import", "--dry-run", "edited")


def resume():
    """A file size limit ends the export in the middle of a line, after its first sync."""
    limited = ["prlimit", "--core=0", "--fsize=%d" % (9 << 20)]  # preexec_fn can hang in gRPC's fork handler
    with t4test.T4() as server:
        client = Client(server.start().address)
        for key in (b"a", b"b", b"c"):
            client.put(key, b"\1" * 720000)
        report("export", "whole", *at(server))
        Path("resumed").write_text("an older export")
        status, _, progress = run("export", "resumed", "--progress", *at(server), prefix=limited)
    TAP.ok("downloading bytes: " in progress and "writing versions: 1 of 3" in progress, "it shows progress", progress)
    TAP.ok(status != 0 and Path("resumed").read_text() == "an older export", "an interruption keeps the old file")
    refuses(TAP, "--resume refuses other flags", "different flags",
            "export", "resumed", "--resume", "--prefix=a", *at(server))
    TAP.equal(report("export", "resumed", "--resume", *at(server))["reused"], 2, "it resumes without the server")
    TAP.ok(Path("resumed").read_bytes() == Path("whole").read_bytes(), "the result equals an uninterrupted export")
    TAP.equal(glob.glob("*.work"), [], "no work folder is left")


with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch):
    round_trip()
    filters()
    if os.path.exists(t4test.ETCD_DIR + "/etcdutl"):
        through_etcd()
    else:
        TAP.skip("no etcd with its tools was built")
    edited_files()
    resume()
TAP.done()
