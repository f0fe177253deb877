#!/usr/bin/env python3
"""435_snapshot.t - snapshots: t4's to a real etcd, a real etcd's to t4, and back.

  To etcd: etcdctl saves a snapshot of t4, and etcdutl inspects and restores it.  etcd must then have
  the same keys at every retained revision, the same leases with their keys, and the same HashKV.
  From etcd: t4 run --from-snapshot loads a saved snapshot into the built-in store or an external
  one.  We also cover an etcd whose revisions were bumped by a restore, and etcd 3.7.  For a member's
  raw database file, see 436_from_snapshot.t.

SPDX-License-Identifier: Apache-2.0
"""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
import etcdclient  # noqa: E402
import historytest  # noqa: E402
from historytest import QUICK, restore_etcd, tool  # noqa: E402

TAP = t4test.Tap()
SEED = int(os.environ.get("T4_TEST_SEED", "20240309"))


def save(server, path):
    done = tool("etcdctl", "--endpoints", server.address, "snapshot", "save", path)
    if done.returncode != 0:
        TAP.diag(done.stdout)
    return done.returncode == 0


def same_status(path, name):
    """t4 snapshot status must agree with etcdutl."""
    ours = subprocess.run([t4test.T4.binary, "snapshot", "status", path, "--json"],
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    theirs = tool("etcdutl", "snapshot", "status", path, "-w", "json")
    try:
        TAP.equal(json.loads(ours.stdout), json.loads(theirs.stdout.splitlines()[-1]),
                  name + ": t4 snapshot status")
    except (ValueError, IndexError):
        TAP.ok(False, name + ": t4 snapshot status", ours.stdout, theirs.stdout)


def state(server, history, extra=()):
    revisions = range(max(1, history.compacted), history.revision + 1, 7)
    client = etcdclient.Client(server.address)
    try:
        return historytest.state_of(client, history.compacted, list(revisions) + list(extra))
    finally:
        client.close()


def compare(got, want, name):
    wrong = [key for key in sorted(set(got) | set(want)) if got.get(key) != want.get(key)]
    TAP.ok(not wrong, name, *["%s: got %s, want %s" % (
        key, t4test.short(got.get(key), 300), t4test.short(want.get(key), 300))
        for key in wrong[:4]])


def to_etcd(directory):
    server = t4test.T4().start()
    history = historytest.History([etcdclient.Client(server.address)], SEED)
    for name, steps, compact in (("empty", 0, False), ("some history", 150, False),
                                 ("compacted", 60, True), ("all compacted", 0, True)):
        history.steps(steps)
        if name == "compacted":
            history.clients[0].put(b"large", b"x" * 1000000)  # pages that overflow
            history.revision += 1
        if compact:
            history.compact(history.revision - steps // 3)
        path = os.path.join(directory, name.replace(" ", "-"))
        TAP.ok(save(server, path), name + ": etcdctl snapshot save")
        status = tool("etcdutl", "snapshot", "status", path, "-w", "json")
        try:
            said = json.loads(status.stdout.splitlines()[-1])
        except (ValueError, IndexError):
            said = {"error": status.stdout}
        wanted = history.revision if history.revision > 1 else 0
        TAP.ok(said.get("revision") == wanted and said.get("version") == "3.6.0" and
               said.get("totalSize") == os.path.getsize(path) - 32,
               name + ": etcdutl snapshot status", said)
        same_status(path, name)
        done = subprocess.run([server.binary, "snapshot", "save", path + "-again", "--endpoints",
                               server.address], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        with open(path, "rb") as first, open(path + "-again", "rb") as second:
            TAP.ok(first.read() == second.read(), name + ": t4 snapshot save gives the same bytes",
                   done.stdout)
        other = restore_etcd(path)
        compare(state(other, history), state(server, history), name + ": etcd has the same")
        with_etcd = etcdclient.Client(other.address)
        answer = with_etcd.put(b"after", b"1")
        TAP.equal(answer.header.revision, history.revision + 1, name + ": and goes on")
        other.close()
    server.close()


def run_t4(directory, *flags):
    """Starts a `t4 run` that should fail, and returns its log."""
    server = t4test.T4(options=list(flags))
    if directory is not None:
        server.data_dir = directory
    try:
        server.start()
        TAP.diag("it started")
        return ""
    except t4test.StartError:
        with open(server.log_path, encoding="utf-8") as log:
            return log.read()
    finally:
        server.close()


def verify(server, *flags):
    done = subprocess.run([server.binary, "verify", "--deep", "--data-dir", server.data_dir,
                           *flags], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    return done.returncode == 0, done.stdout


def from_etcd(directory):
    etcd = t4test.Etcd(QUICK).start()
    history = historytest.History([etcdclient.Client(etcd.address)], SEED + 1)
    for name, steps, compact, store in (
            ("empty", 0, False, False), ("some history", 150, False, True),
            ("compacted", 60, True, False), ("all deleted", 0, True, True)):
        history.steps(steps)
        if name == "all deleted":
            history.delete_all()
        if compact:
            history.compact(history.revision - steps // 3)
        path = os.path.join(directory, "etcd-" + name.replace(" ", "-"))
        save(etcd, path)
        same_status(path, name)
        flags = ["--from-snapshot", path, "--keep-revisions"]
        if store:
            flags += ["--object-store", "file://" + os.path.join(directory, "store-" + name[:4])]
        server = t4test.T4(options=flags).start()
        wanted = state(etcd, history)
        if history.compacted > 0:  # etcd's cache of the compacted revision, see 430
            wanted["hash"] = historytest.hash_kv(etcdclient.Client(etcd.address), 0)[:3]
        compare(state(server, history), wanted, name + ": t4 has what etcd has")
        client = etcdclient.Client(server.address)
        answer = client.put(b"after", b"1")
        TAP.equal(answer.header.revision, history.revision + 1, name + ": and goes on")
        server.kill()
        server.start()
        answer = client.range(b"after")
        TAP.ok(answer.header.revision == history.revision + 1 and answer.count == 1,
               name + ": also after kill -9, the flag still given", answer)
        lease = history.leases[0] if history.leases else 0
        if lease:
            keys = client.time_to_live(lease, keys=True).keys
            revoked = client.lease_revoke(lease)
            left = [k for k in keys if client.range(k).count]
            TAP.ok(not left and revoked.header.revision == answer.header.revision +
                   bool(keys), name + ": a lease takes its keys with it", left)
        server.stop()
        good, text = verify(server, *(flags[3:] if store else []))
        TAP.ok(good, name + ": t4 verify --deep", text)
        server.close()
    etcd.close()


def bumped(directory):
    """etcdutl's --bump-revision leaves a record without a key."""
    with t4test.T4() as server:
        client = etcdclient.Client(server.start().address)
        client.put(b"a", b"1")
        path = os.path.join(directory, "before-the-bump")
        save(server, path)
    etcd = restore_etcd(path, "--bump-revision", "1000000000", "--mark-compacted")
    client = etcdclient.Client(etcd.address)
    for compact in (False, True):
        revision = client.put(b"a", b"2").header.revision
        if compact:
            client.compact(revision, True)
        path = os.path.join(directory, "bumped-%s" % compact)
        save(etcd, path)
        same_status(path, "bumped")
        with t4test.T4(["--from-snapshot", path, "--keep-revisions"]) as server:
            answer = etcdclient.Client(server.start().address).range(b"\0", b"\0")
            TAP.ok(answer.header.revision == revision > 1000000000 and
                   [kv.value for kv in answer.kvs] == [b"2"],
                   "an etcd that was restored with a bump, %s" % (
                       "compacted" if compact else "as it is"), answer)
    etcd.close()


def storage_versions(directory):
    """etcd 3.7 writes the 3.6 format but labels it 3.7.0.  Later formats are unknown, so t4 refuses them."""
    path = os.path.join(directory, "version")
    with t4test.T4() as server:
        etcdclient.Client(server.start().address).put(b"a", b"1")
        save(server, path)
    with open(path, "rb") as file:
        data = file.read()[:-32]
    for version, taken in ((b"3.7.0", True), (b"3.8.0", False)):
        other = data.replace(b"storageVersion3.6.0", b"storageVersion" + version)
        with open(path, "wb") as out:
            out.write(other + hashlib.sha256(other).digest())
        done = subprocess.run([t4test.T4.binary, "snapshot", "status", path],
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        TAP.ok(version.decode() in done.stdout and done.returncode == (not taken),
               "t4 snapshot status of storage version %s" % version.decode(), done)
        if taken:
            with t4test.T4(["--from-snapshot", path]) as server:
                client = etcdclient.Client(server.start().address)
                TAP.equal(client.range(b"a").kvs[0].value, b"1", "which t4 run accepts")
        else:
            TAP.ok("storage version is 3.8.0" in run_t4(None, "--from-snapshot", path) and
                   "storage version is 3.8.0" in done.stderr, "which t4 run refuses", done)


if not historytest.tools_are_there():
    TAP.skip_all("no etcd with its tools was built")
WORK = tempfile.mkdtemp(prefix="t4test-snapshot-")
try:
    to_etcd(WORK)
    from_etcd(WORK)
    bumped(WORK)
    storage_versions(WORK)
finally:
    shutil.rmtree(WORK, ignore_errors=True)
TAP.done()
