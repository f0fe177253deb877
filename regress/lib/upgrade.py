"""upgrade.py - dumps everything that a client can see of a server, in a form that suits JSON.

Entry points: everything(), and small helpers for the tests of upgrades and origins.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import json
import os
import re
import subprocess
import tarfile
import types
from pathlib import Path

import t4test

SEAL_KEY = {"FIXTURE_KEY": "test:" + bytes(range(32)).hex()}
SEALED = "--object-store-encryption-key-env=FIXTURE_KEY"


def _text(data):
    return base64.b64encode(data).decode()


def _kv(kv):
    return [_text(kv.key), kv.create_revision, kv.mod_revision, kv.version, kv.lease,
            _text(kv.value)]


def _compacted(client):
    """Returns the compacted revision, as reported to a watch that starts below it."""
    watch = client.watch_stream()
    watch.created(b"a", start_revision=1)
    revision = watch.next().compact_revision
    watch.cancel()
    return revision


def everything(client):
    """{revision, oldest, kvs: {revision: [...]}, events, leases: {id: [ttl, keys]}}"""
    revision = client.status().header.revision
    oldest = _compacted(client)
    kvs = {str(at): [_kv(kv) for kv in client.range(b"\0", b"\0", revision=at).kvs]
           for at in range(oldest, revision + 1)}
    watch = client.watch_stream()
    watch.created(b"\0", b"\0", start_revision=oldest + 1, prev_kv=True)
    number, events = revision - oldest, []
    while len({event[1][2] for event in events}) < number:
        events += [[event.type, _kv(event.kv), _kv(event.prev_kv)]
                   for _, event in watch.events(1)]
    watch.cancel()
    leases = {}
    for lease in client.leases().leases:
        answer = client.time_to_live(lease.ID, keys=True)
        leases[str(lease.ID)] = [answer.grantedTTL, sorted(_text(key) for key in answer.keys)]
    return {"revision": revision, "oldest": oldest, "kvs": kvs, "events": events,
            "leases": leases}


def unpack(archive, server):
    """Unpacks the archive as the server's data directory.  Returns what its clients saw."""
    with tarfile.open(archive) as content:
        content.extractall(server.directory)
    with open(os.path.join(server.directory, "expected.json")) as expected:
        return json.load(expected)


def identity(server):
    with open(os.path.join(server.data_dir, "identity")) as text:
        return text.read().splitlines()


def rewrite(server, text):
    """Overwrites the identity file in place, and appends the checksum."""
    with open(os.path.join(server.data_dir, "identity"), "r+b") as out:
        out.truncate(0)
        out.write(text + b"crc %08x\n" % t4test.crc32c(text))


def settle(server):
    """Makes the server treat an unpacked directory as the original instead of a copy."""
    for path in Path(server.data_dir).rglob("identity"):  # each of its databases has one
        database = types.SimpleNamespace(data_dir=path.parent)
        device = os.statvfs(path).f_fsid or os.stat(path).st_dev
        lines = identity(database)[:-3] + ["inode %d" % os.stat(path).st_ino, "device %016x" % device]
        rewrite(database, ("\n".join(lines) + "\n").encode())


def has_journal(server):
    """LMDB stores a record's size before its key. A journal makes this record longer than seven numbers."""
    engine = Path(server.data_dir, "engine/data.mdb").read_bytes()
    return max(re.findall(rb"(.)\0{5}\x05\0state\x02\0{7}", engine, re.DOTALL))[0] > 56


def command(*words, binary=None):
    """Runs a t4 with the plugins beside it; returns the completed process."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("T4_")}
    return subprocess.run([binary or t4test.T4.binary, *words], capture_output=True, text=True,
                          env=environment, timeout=600 if t4test.EXHAUSTIVE else 60)


class Release:
    """A t4 program, with its version and the newest data format that it reads."""

    def __init__(self, binary):
        self.binary = os.path.abspath(binary)
        self.version = command("version", binary=self.binary).stdout.split()[1]
        valid = re.search(r"T4_DATA_FORMAT;[^]]*(\d)]", command("run", "--help", binary=self.binary).stdout)
        self.data_format = int(valid[1])

    def __str__(self):
        return self.version


def rows(*words):
    """The JSON lines that a command prints."""
    done = command(*words)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def connect(server):
    import etcdclient
    return contextlib.closing(etcdclient.Client(server.address))


def see(server):
    with connect(server) as client:
        return everything(client)


def put(server, key, value=b"1"):
    with connect(server) as client:
        return client.put(key, value).header.revision


def refusal(server):
    """What a server says when it refuses to start."""
    try:
        server.start()
    except t4test.StartError as error:
        return str(error)
    finally:
        server.kill()
    return "it started"


def listing(top):
    """The time and size of each file, to show that none was touched."""
    paths = [os.path.join(folder, name) for folder, _, names in os.walk(top) for name in names
             if not folder.endswith(".tmp")]  # opening a store removes unfinished uploads
    return {path: (os.stat(path).st_mtime_ns, os.stat(path).st_size) for path in paths}


JWT = "--auth-token=jwt,sign-method=HS256,priv-key=jwt.key"


def write_jwt_key(server):
    with open(os.path.join(server.directory, "jwt.key"), "wb") as out:
        out.write(b"key")
    return b"key"
