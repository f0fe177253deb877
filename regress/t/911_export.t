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
from authtest import BAD_LOGIN, DENIED, FAST, NO_USER, OK, READ, add_user, auth, enable, log_in, outcome, password_of
from etcdclient import Client, api
from foreigntest import StandIn
from mirrortest import Mirror, content, leases, puts
from storetest import until
from transfertest import at, observe, refuses, report, run

TAP = t4test.Tap()
ROOT = "--user=root:" + password_of("root")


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


def without_snapshots():
    """regress/move-in has the real servers."""
    with t4test.T4([FAST]) as server, StandIn(server) as source, t4test.T4([FAST]) as copy:
        client = Client(server.start().address)
        client.txn(success=puts(*[b"/%d" % n for n in range(30)], b"\0", b"a", b"\xff\xff"))
        client.put(b"held", lease=client.lease_grant(9000, 1).ID)
        client.put(b"ended", lease=client.lease_grant(9000, 2).ID)
        client.lease_grant(8000, 3)
        source.after_page = lambda: client.compact(client.put(b"/busy").header.revision)
        refuses(TAP, "an export that compactions keep overtaking fails", "3 times in a row", "export", "ranged", *at(source))
        source.hidden, source.after_page = b"/17", lambda: None
        refuses(TAP, "so does one that misses a key", "but lists fewer", "export", "ranged", *at(source))
        TAP.equal(glob.glob("ranged*"), [], "neither leaves a file")
        TAP.ok("move with t4 export" in Mirror(source.address).refusal(), "--mirror of such a server names t4 export")

        source.hidden, source.lacks = None, ("/Snapshot", "/AuthStatus")
        TAP.ok(not report("export", "open", ROOT, *at(source))["auth_enabled"], "a needless password does not lock the export")
        root = enable(server)
        add_user(root, "alice", (READ, b"a", b"b"))
        said = report("export", "locked", ROOT, *at(source))
        TAP.equal((said["auth_enabled"], said["not_taken"].get("passwords")), (True, 2), "without AuthStatus, the login shows that authentication is on")
        source.lacks = ("/Snapshot",)
        want = content(root)[0] + 1
        steps = [lambda: root.compact(root.put(b"/before").header.revision), lambda: root.put(b"/after"), lambda: root.lease_revoke(2)]
        source.after_page = lambda: steps and steps.pop(0)()
        said = report("export", "ranged", ROOT, *at(source))
        TAP.equal((said["revision"], said["not_taken"]), (want, {"passwords": 2, "lease_deadlines": 3}),
                  "after one compaction, it starts again at a newer revision")
        report("import", "ranged", "--data-dir=" + copy.data_dir)
        Path("password").write_text(password_of("root"))
        status, _, errors = run("auth", "reset-root", "--data-dir=" + copy.data_dir, "--new-user-password-file=password", FAST)
        assert status == 0, errors
        anyone, ours = Client(copy.start().address), log_in(copy, "root")
        assert until(lambda: ours.range(b"ended").count == 0)
        TAP.equal(content(ours)[1], [kv for kv in content(root, revision=want)[1] if kv.key != b"ended"],
                  "the copy has that revision's keys, and the key of an ended lease expires")
        TAP.ok(content(ours)[0] > content(root)[0], "its revisions continue above the source's")
        TAP.equal(leases(ours), {1: 9000, 3: 8000}, "it has the other leases")
        TAP.equal([outcome(anyone, "KV/Range", key=b"a"), outcome(anyone, "Auth/Authenticate", name="alice")],
                  [NO_USER, BAD_LOGIN], "nobody gets in without a password")
        auth(ours, "UserChangePassword", name="alice", password=password_of("alice"))
        TAP.equal([outcome(log_in(copy, "alice"), "KV/Range", key=key) for key in (b"a", b"held")], [OK, DENIED],
                  "with a new one, a user has the old permissions")


def like_kine():
    with t4test.T4() as server, StandIn(server, is_kine=True) as source:
        client = Client(server.start().address)
        # The first page of four keys ends between, and then after, the two keys of one name.
        client.txn(success=puts(b"/a", b"c1", b"c2", b"c3", b"compact_rev_key", b"cz"))
        client.put(b"compact_rev_key_apiserver")
        client.put(b"/a", lease=client.lease_grant(5000, 3660).ID)
        for _ in range(2):
            report("export", "kine", *at(source))
            lines = [json.loads(line) for line in Path("kine").read_text().splitlines()]
            TAP.equal([(line.get("key"), line.get("version", line.get("ttl"))) for line in lines
                       if line["type"] in ("lease", "put") and line.get("key") not in ("c1", "c2", "c3")],
                      [(None, 3660), ("cz", 1), ("compact_rev_key", 7), ("/a", 2)],
                      "from kine, a lease's id is its TTL, and only the API server's compact_rev_key is kept")
            client.delete(b"c3")
        source.counts_all = False
        status, output, errors = run("export", "-", *at(source))
        TAP.ok(status == 0 and output.count('"put"') == 1 and "only those that begin with /" in errors,
               "an older kine gives Kubernetes' keys, with a warning", errors)
        source.hidden = b"/a"
        refuses(TAP, "and is refused if it skips one", "but lists fewer", "export", "skipped", *at(source))


with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch):
    round_trip()
    filters()
    if os.path.exists(t4test.ETCD_DIR + "/etcdutl"):
        through_etcd()
    else:
        TAP.skip("no etcd with its tools was built")
    edited_files()
    resume()
    without_snapshots()
    like_kine()
TAP.done()
