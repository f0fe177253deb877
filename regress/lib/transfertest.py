"""Shared by the tests of t4 import and t4 export.

SPDX-License-Identifier: Apache-2.0
"""

import hashlib
import json
import os
import subprocess

import grpc
import t4test


def at(server):
    return ["--endpoints=" + server.address, "--dial-timeout=2m", "--command-timeout=2m"]


def start(*words, environment=None, prefix=(), **options):
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}
    return subprocess.Popen([*prefix, t4test.T4.binary, *words], env={**clean, **(environment or {})}, text=True,
                            stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)


def run(*words, **options):
    process = start(*words, **options)
    output, errors = process.communicate()
    return process.returncode, output, errors


def report(*words, **options):
    status, output, errors = run(*words, "--json", **options)
    assert status == 0, errors
    return json.loads(output)


def refuses(tap, name, message, *words, **options):
    status, _, errors = run(*words, **options)
    tap.ok(status == 1 and message in errors, name, status, errors)


def digest(kvs):
    fields = [(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease) for kv in kvs]
    return "%d %s" % (len(fields), hashlib.sha256(repr(fields).encode()).hexdigest()[:16])


def observe(client):
    """What a client sees: the leases, and all keys at each revision that is not compacted."""
    revision = client.range(b"any").header.revision
    leases = sorted(lease.ID for lease in client.leases().leases)
    seen = {"revision": revision}
    for lease in (client.time_to_live(number, keys=True) for number in leases):
        seen["lease %x" % lease.ID] = [lease.grantedTTL, sorted(key.hex() for key in lease.keys)]
    try:
        for past in range(revision, 1, -1):
            seen["at %d" % past] = digest(client.range(b"\0", b"\0", revision=past).kvs)
    except grpc.RpcError as error:
        if "compacted" not in error.details():
            raise
    return seen


def watched(client, revision, number):
    """The first `number` events from a revision on."""
    stream = client.watch_stream()
    stream.created(b"\0", b"\0", start_revision=revision)
    events = stream.events(number)
    stream.cancel()
    return [[event.kv.mod_revision, event.type, event.kv.key.hex()] for _, event in events]
