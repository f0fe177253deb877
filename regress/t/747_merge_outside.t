#!/usr/bin/env python3
"""747_merge_outside.t - a merge or a diff reads an outside branch, and does not trust it.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import hashlib
import json
import os
import re
import struct
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

import kubeobjects  # noqa: E402
import storetest  # noqa: E402
from branchtest import Family, ask, checkpoint, everything, fill, must, start  # noqa: E402
from outsidetest import Prefixes  # noqa: E402
from resttest import Rest  # noqa: E402

OFTEN = "--checkpoint-interval=100ms"
QUOTA = """#!t4 lua name=space
require("quota").enforce {name = "q", prefix = "q/in/", usage = "q/used", max_keys = 3}
"""


def refused(result, text, name):
    TAP.ok(result[0] != 0 and text in result[1], name, *result)


def read_object(path):
    """plugins/dir/README.md describes the trailer."""
    return path.read_bytes()[:-32]


def write_object(path, body):
    path.write_bytes(body + b"t4object" + len(body).to_bytes(8, "little") + bytes(16))


def values(server, prefix="k/"):
    return {kv.key.decode()[len(prefix):]: kv.value.decode() for kv in server.client.prefix(prefix.encode()).kvs}


def put(server, **pairs):
    return [server.client.put(b"k/" + key.encode(), value.encode()).header.revision for key, value in pairs.items()][-1]


def changes(result):
    return {row["key"]: row["type"] for row in map(json.loads, must(result).splitlines()) if "key" in row}


def fork(stores, main, name):
    must(ask(main, "branch", "fork", name, "--into=" + stores.url(name), *stores.options))


def merge(stores, main, name, *options):
    return ask(main, "branch", "merge", name, "--into=main", "--from=" + stores.url(name.split("@")[0]), *options)


def merges(stores, main):
    source = "--from=" + stores.url("ci")
    fork(stores, main, "ci")
    job = stores.start("ci", OFTEN)
    put(job, changed="job", new="job")
    job.client.delete(b"k/deleted")
    checkpoint(job)
    put(job, tail="job")
    put(main, ours="main")
    refused(ask(main, "branch", "merge", "ci", "--into=main"), "--from=URL", "without --from, a merge says what it needs")
    want = {"k/changed": "updated", "k/deleted": "deleted", "k/new": "created", "k/tail": "created"}
    only = "--prefix=k/", "--json"
    TAP.equal(changes(ask(main, "branch", "diff", "main", "ci", source, *only)), want | {"k/ours": "deleted"}, "a server compares")
    TAP.equal(changes(stores.run("prod", "branch", "diff", "ci", "main", source, *only))["k/ours"], "created",
              "so does a command, with the branch on either side")
    page = Rest(main).get("/diff", from_branch="main", branch="ci", from_store=stores.url("ci"), prefix="k/")
    TAP.equal(len(page.get("items", ())), 5, "and REST")
    before = everything(main.client)
    TAP.ok(changes(merge(stores, main, "ci", "--dry-run", *only)) == want and everything(main.client) == before, "a dry run lists the changes")
    must(merge(stores, main, "ci"))
    TAP.equal(values(main), {"changed": "job", "new": "job", "tail": "job", "ours": "main", "same": "fork"}, "a merge writes them")

    put(main, new="main", tail="main")
    put(job, changed="again", tail="again")
    refused(merge(stores, main, "ci"), "1 in conflict", "a second merge finds what both have changed since the first")
    reply = Rest(main).post("/branches/ci:merge", {"from_store": stores.url("ci"), "keep_target": ["k/tail"]})
    TAP.equal((reply.status, values(main)), (200, {"changed": "again", "new": "main", "tail": "main", "ours": "main", "same": "fork"}),
              "and brings only what is new")

    put(job, early="job")
    must(ask(job, "mark", "reviewed"))
    put(job, late="job")
    must(merge(stores, main, "ci@reviewed"))
    TAP.ok("early" in values(main) and "late" not in values(main), "a merge may end at a mark of the branch")

    (stores.folder / "space.lua").write_text(QUOTA)
    must(ask(main, "script", "load", "quota", str(stores.folder / "space.lua")))
    main.client.put(b"q/in/main")
    job.client.put(b"q/in/job")
    objects = [kubeobjects.Object("Pod", "shop/" + name) for name in "ab"]
    kubeobjects.create(job.client, *objects)
    said = must(merge(stores, main, "ci"))
    TAP.ok(len({main.client.range(o.key).kvs[0].mod_revision for o in objects}) == 2, "objects get a revision each", said)
    secret = kubeobjects.Object("Secret", "shop/token", type="Opaque")
    kubeobjects.create(job.client, secret)
    must(merge(stores, main, "ci"))
    job.client.put(secret.key, secret.value.replace(b"Opaque", b"other"))
    status, said = merge(stores, main, "ci")
    accept = re.search(r"--accept=[\w-]+", said)
    TAP.ok(status == 1 and accept and merge(stores, main, "ci", accept[0])[0] == 0, "a danger stops it until it is accepted", said)
    for name in "abc":
        job.client.put(b"q/in/" + name.encode())
    refused(merge(stores, main, "ci"), "quota", "the target's triggers count the keys, and may refuse")
    job.client.delete(b"q/in/a", b"q/in/d")
    must(ask(main, "script", "remove", "space"))
    return job


def restores(stores, main, job):
    """The job records these as states of a main, and far ahead of production's revisions."""
    must(ask(main, "branch", "fork", "sibling"))
    for i in range(30):
        kept = put(job, kept=str(i))
    put(job, undone="job")
    must(ask(job, "restore", "--in-place", "--to-revision=%d" % kept))
    put(job, restored="job")
    put(main, changed="main")
    want = values(main) | {"kept": "29", "restored": "job"}
    must(merge(stores, main, "ci"))
    TAP.equal(values(main), want, "after a restore of the branch, a merge brings what it has now")
    put(main, after="main")
    must(ask(main, "branch", "merge", "main", "--into=sibling"))
    TAP.equal(changes(ask(main, "branch", "diff", "main", "sibling", "--json", "--prefix=k/")), {}, "and the next merge of main skips nothing")
    must(ask(job, "branch", "reset", "main"))
    put(job, reset="job")
    must(merge(stores, main, "ci"))
    TAP.equal(values(main), want | {"after": "main", "reset": "job"}, "a reset of the branch takes nothing back")


def strangers(stores, main):
    def from_(url, name="ci"):
        return ask(main, "branch", "diff", "main", name, "--from=" + url)

    fork(stores, main, "other")
    (stores.folder / "text").mkdir()
    write_object(stores.folder / "text" / "cluster", b"a secret")
    said = {from_(stores.url(name)) for name in ("other", "text", "none")}
    TAP.ok(len(said) == 1 and "does not hold the branch ci" in min(said)[1], "every wrong store gets the same answer", said)
    TAP.ok(not (stores.folder / "none").exists(), "and a wrong directory is not created")
    refused(from_(stores.url("ci") + "?x=hidden"), "no parameters", "the URL may have no parameters")
    refused(from_("fault+" + stores.url("prod")), "overlaps", "nor name the server's own store")
    refused(from_(""), "--from is empty", "nor be empty")
    refused(ask(main, "branch", "diff", "main", "ci", "--from=" + stores.url("ci"), "--plugin-option=dir.x=1"),
            "does not apply", "a server does not take the command's credentials")
    must(ask(main, "branch", "fork", "sibling/child", "--into=" + stores.url("child")))
    TAP.equal(changes(ask(main, "branch", "diff", "sibling", "sibling/child", "--json", "--from=" + stores.url("child"))), {},
              "main's server reads the outside branch of a branch")
    reply = Rest(main, database="sibling").post("/branches/sibling%2Fchild:merge", {"from_store": stores.url("child")})
    TAP.ok(reply.status == 403 and b"own main" in reply.body, "but that branch's root cannot make it do so", reply.body)
    must(stores.run("other", "branch", "detach"))
    refused(from_(stores.url("other"), "other"), "detached", "a detached branch is refused")
    lines = [json.loads(line) for line in (stores.folder / "audit").read_text().splitlines()]
    seen = {(line.get("action"), line["store"]) for line in lines if "store" in line}
    TAP.ok(seen >= {("Merge", stores.url("ci")), ("Diff", stores.url("ci")), ("Diff", stores.url("ci") + "?***")},
           "the audit file has the URLs, even without reads", seen)


def varints(*numbers):
    out = bytearray()
    for n in numbers:
        while n > 127:
            out.append(n & 127 | 128)
            n >>= 7
        out.append(n)
    return bytes(out)


def counted(data):
    return varints(len(data)) + data


def key(name, value=b"forged"):
    return b"k\0" + counted(name) + counted(value) + varints(2, 1, 0)


def record(timeline, *states):
    """A state is (parent, id, timeline, revision, how, since)."""
    return b"s\0" + counted(b"merges") + counted(b"\1" + varints(timeline, 0, 0) + b"".join(
        varints(*state[:4], 0, *state[4:], 0, 0) for state in states))


@contextlib.contextmanager
def forged(folder, revision, *mutations):
    """Continues the log of a killed server with a sound segment. format/segment.c and entry.c describe it."""
    path = max(folder.glob("wal*/*"))
    last = read_object(path)
    (term,), (index,) = struct.unpack_from("<Q", last, 40), struct.unpack_from("<Q", last, 80)
    raw = counted(b"\1\1" + varints(index + 1, term, revision, 1, len(mutations)) + b"".join(mutations))
    frame = b"\x28\xb5\x2f\xfd\xa0" + struct.pack("<I", len(raw)) + (len(raw) << 3 | 1).to_bytes(3, "little") + raw
    body = (last[:72] + struct.pack("<QQQ", index + 1, index + 1, index) + hashlib.sha256(last).digest() +
            struct.pack("<II", len(raw), len(frame)) + frame)
    path = path.with_name("%020d" % (int(path.name) + 1))
    write_object(path, body + struct.pack("<I", t4test.crc32c(body)))
    yield
    path.unlink()


def forgeries(stores, main):
    fork(stores, main, "bad")
    must(ask(main, "branch", "fork", "honest"))
    folder, job = stores.folder / "bad", stores.start("bad")
    revision = put(job, bad="job") + 100
    job.kill()
    before = everything(main.client)
    chain = [(0, 0, revision - 40 + i if i else 0, revision - 40 + i, 0, revision - 39 + i) for i in range(17)]
    for name, text, at, mutation in (
            ("a key that is too long", "longer than 16 KiB", revision, key(b"k" * 16385)),
            ("a value that is too large", "--max-request-bytes", revision, key(b"large", bytes(40000))),
            ("a huge revision", "too high", 1 << 62, key(b"huge")),
            ("a revision before the fork", "before its fork", 1, key(b"early")),
            ("a damaged record of merges", "damaged", revision, b"s\0" + counted(b"merges") + counted(b"?")),
            ("an invented timeline", "does not lead back", revision, record(1 << 62, (0, 0, 0, 1, 0, 1))),
            ("a record that would fill the target's", "16 restores", revision, record(revision - 23, *chain)),
            ("a damaged entry", "cannot be decoded", revision, b"?")):
        with forged(folder, at, mutation):
            refused(merge(stores, main, "bad"), text, name + " is refused")
    for path in folder.rglob("*"):
        if path.is_file() and path.name != "inherits":
            content = path.read_bytes()
            write_object(path, read_object(path)[:-10])
            status, said = stores.run("prod", "branch", "diff", "main", "bad", "--stat", "--from=" + stores.url("bad"))
            assert status in (0, 1), (path, said)
            path.write_bytes(content)
    TAP.ok(everything(main.client) == before, "none of that has changed the target")

    honest = next(int(row["id"], 16) for row in map(json.loads, must(ask(main, "branch", "list", "--json")).splitlines())
                  if row["name"] == "honest")
    seen = int(json.loads(must(ask(main, "put", "--branch=honest", "k/honest", "1", "--write-out=json")))["header"]["revision"])
    write_object(folder / "inherits", b"not followed")
    with forged(folder, revision, key(b"k/forged"), b"s\0" + counted(b"script/x") + counted(b"?"),
                record(0, (0, 0, 0, 1, 0, 1), (0, honest, 0, seen, 2, revision))):
        must(merge(stores, main, "bad"))
    must(ask(main, "branch", "merge", "honest", "--into=main"))
    TAP.ok(values(main).keys() >= {"bad", "forged", "honest"}, "its claim to contain another branch does not hide that one's keys")
    refused(merge(stores, main, "bad"), "already merged", "a store that has gone back is refused")


def through_a_server():
    with Prefixes() as stores:
        main = stores.start("prod", OFTEN, "--max-request-bytes=32KiB", "--audit-reads=false", "--audit-log=%s/audit" % stores.folder)
        fill(main)
        put(main, changed="fork", deleted="fork", same="fork")
        checkpoint(main)
        restores(stores, main, merges(stores, main))
        strangers(stores, main)
        forgeries(stores, main)
        must(ask(main, "user", "add", "root:secret"))
        must(ask(main, "user", "grant-role", "root", "root"))
        must(ask(main, "user", "add", "ann:secret"))
        must(ask(main, "auth", "enable"))
        refused(merge(stores, main, "ci", "--user=ann:secret"), "permission denied", "a user cannot merge")
        must(merge(stores, main, "ci", "--user=root:secret"))


def sealed_two_steps():
    with Prefixes(scheme="seal+file") as stores:
        (stores.folder / "keys").touch(0o600)
        (stores.folder / "keys").write_text("one:" + "1a" * 32)
        stores.options.append("--object-store-encryption-key-file=%s/keys" % stores.folder)
        main = stores.start("prod")
        put(main, same="fork")
        point = must(stores.run("prod", "branch", "fork", "--branch-id=ci")).strip()
        job = stores.start("ci", "--branch-prefix=prod/", "--branch-checkpoint=" + point)
        put(job, first="job")
        status, said = ask(main, "branch", "merge", "ci", "--into=main")
        TAP.ok(status == 1 and "give its store with --from" in said, "a merge that forgets --from fails", said)
        must(merge(stores, main, "ci"))
        TAP.equal(values(main), {"same": "fork", "first": "job"}, "a server merges a sealed fork of the two-step form")
        put(main, first="main")
        put(job, second="job")
        main.stop()
        must(stores.run("prod", "branch", "merge", "ci", "--into=main", "--from=" + stores.url("ci").removeprefix("seal+")))
        main = stores.start("prod")
        TAP.equal(values(main), {"same": "fork", "first": "main", "second": "job"}, "so does a command, into an idle target")
        must(ask(main, "put", "--branch=ci", "k/inside", "1"))
        refused(merge(stores, main, "ci"), "has writes in its parent's store", "unless the fork was also written in its parent")


def on_s3():
    with Family(storetest.S3Store(mock=True)) as family:
        main = family.start("main")
        put(main, same="fork")
        must(family.run("branch", "fork", "ci", "--into=s3://bucket/ci"))
        options = [word for word in family.store.options() if not word.startswith("--object-store=")]
        family.servers.append(t4test.T4([*options, "--object-store=fault+s3://bucket/ci"], environment=family.store.environment))
        put(start(family.servers[-1]), new="job")
        must(ask(main, "branch", "merge", "ci", "--into=main", "--from=s3://bucket/ci"))
        TAP.equal(values(main), {"same": "fork", "new": "job"}, "a server reads a bucket with its own endpoint and credentials")
        TAP.equal(changes(family.run("branch", "diff", "main", "ci", "--json", "--from=s3://bucket/ci")), {}, "so does a command")
        refused(ask(main, "branch", "diff", "main", "ci", "--from=s3://bucket/none"), "does not hold", "an empty prefix is refused")


for part in (through_a_server, sealed_two_steps, on_s3):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
