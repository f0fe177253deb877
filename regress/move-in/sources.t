#!/usr/bin/env python3
"""sources.t - t4 export of the real kine and t4db/t4, with more than Kubernetes stores.  Run make check-move-in.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import mirrortest
import object_servers
import t4test
from authtest import BAD_LOGIN, DENIED, NO_USER, OK, READ, add_user, auth, enable, log_in, outcome, password_of
from etcdclient import Client, api
from foreigntest import Kine, T4db
from storetest import Load, until
from transfertest import at, refuses, report, run

TAP = t4test.Tap()
KEYS = [b"\1", b"%", b"/", b"/a", b"/a/b", b"/a!", b"0", b"_", b"c", b"c1", b"c2", "é".encode(),
        *[b"/many/%d" % n for n in range(1100)]]


def fields(kvs):
    return {kv.key: (kv.value, kv.create_revision, kv.mod_revision, kv.lease) for kv in kvs}


def create(client, key, value, lease=0):
    """As Kubernetes does it."""
    assert client.txn([api.Compare(key=key, target="MOD", mod_revision=0)],
                      [api.RequestOp(request_put=api.PutRequest(key=key, value=value, lease=lease))]).succeeded


@contextlib.contextmanager
def moved(source, *words):
    said = report("export", "all.ndjson", *at(source), *words)
    with t4test.T4() as copy:
        report("import", "all.ndjson", "--keep-revisions", "--data-dir=" + copy.data_dir)
        yield copy, said


def keys_and_leases(source):
    client = Client(source.start().address)
    for key in KEYS:
        create(client, key, key * 3)
    for n in range(12):
        create(client, b"/large/%d" % n, os.urandom(1 << 20))
    for key, ttl in ((b"/hour", 3600), (b"/day", 86400)):
        create(client, key, b"", client.lease_grant(ttl).ID)
    want = fields(client.range(key).kvs[0] for key in [*KEYS, b"/hour", b"/day", *[b"/large/%d" % n for n in range(12)]])
    with moved(source) as (copy, said):
        ours = Client(copy.start().address, [("grpc.max_receive_message_length", -1)])
        revision, kvs = mirrortest.content(ours)
        got = fields(kv for kv in kvs if kv.key != b"/registry/health")
        TAP.ok(got == want and revision == client.range(b"any").header.revision,
               source.name + ": the copy has the same keys, values and revisions", said, got.keys() ^ want.keys())
        TAP.equal([ours.time_to_live(want[key][3]).grantedTTL for key in (b"/hour", b"/day")], [3600, 86400], "and the leases' TTLs")
    load = Load(source.address, "/load", writers=1)
    assert until(lambda: load.acked)
    with moved(source) as (copy, said):
        load.finish()
        TAP.equal({kv.key: kv.mod_revision for kv in Client(copy.start().address).prefix(b"/load/").kvs},
                  {key: revision for key, (_, revision) in load.acked.items() if revision <= said["revision"]},
                  "under load, it has exactly the writes up to its revision")
    TAP.ok("move with t4 export" in (log := mirrortest.Mirror(source.address).refusal()), "--mirror names t4 export", log)
    refuses(TAP, "so does t4 snapshot save", "use t4 export", "snapshot", "save", "none", *at(source))
    status, output, errors = run("export", "--format=json", "-", *at(source), "--prefix=/many/")
    TAP.ok(status == 0 and output.count(":") == 1100, "the plain export of a prefix works too", output, errors)


def users():
    with T4db("--auth-enabled").start() as source:
        root = enable(source)
        add_user(root, "ann", (READ, b"a", b"b"))
        root.txn(success=mirrortest.puts(b"a1", b"a2", b"\xff", b"\0z"))
        with moved(source, "--user=root:" + password_of("root")) as (copy, said):
            TAP.equal((said["versions"], said["auth_enabled"], said["not_taken"]), (4, True, {"passwords": 2}),
                      "t4db/t4 with users: the report says that the passwords are missing")
            with open("password", "w") as out:
                out.write(password_of("root"))
            assert run("auth", "reset-root", "--data-dir=" + copy.data_dir, "--new-user-password-file=password")[0] == 0
            anyone = Client(copy.start().address)
            TAP.equal([outcome(anyone, "KV/Range", key=b"a1"), outcome(anyone, "Auth/Authenticate", name="ann")],
                      [NO_USER, BAD_LOGIN], "the copy lets nobody in without a password")
            auth(log_in(copy, "root"), "UserChangePassword", name="ann", password=password_of("ann"))
            TAP.equal([outcome(log_in(copy, "ann"), "KV/Range", key=key) for key in (b"a1", b"b")], [OK, DENIED],
                      "with a new one, a user has her old permissions")


def bucket():
    s3 = object_servers.Versitygw()
    with contextlib.closing(s3):
        s3.make_bucket("old")
        s3.start()
        with T4db("--s3-bucket=old", "--s3-endpoint=" + s3.url, "--s3-region=us-east-1", "--s3-access-key-id=" + object_servers.ID,
                  "--s3-secret-access-key=" + object_servers.SECRET).start() as source:
            Client(source.address).put(b"key")
            source.stop()
        refuses(TAP, "the import of its bucket names t4 export", "run t4 export", "import", "--dry-run", s3.files + "/old")


with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch):
    for server in (Kine("sqlite"), Kine("t4"), Kine("memory"), T4db()):
        with server:
            keys_and_leases(server)
    users()
    if os.path.exists(object_servers.Versitygw.path):
        bucket()
    else:
        TAP.skip("no S3 server was built")
TAP.done()
