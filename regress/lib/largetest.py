"""largetest.py - fills a range with so many bytes of keys that their deletion is a large entry, and empties it.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import hashlib
import os
import subprocess

import grpc

from clustertest import retry, wait_for
from etcdclient import api
from t4test import EXHAUSTIVE, T4

LARGE = b"large/", b"large0"
KEYS, LENGTH = (2_000_000, 100) if EXHAUSTIVE else (4400, 16000)


def fill(client, keys, length, lease=0):
    """Puts numbered keys, and keeps their lease alive meanwhile.  Only long ones compress.  Returns the revision."""
    keep, calls, batch, revision = client.keep_alive(), [], min(2048, 1_000_000 // length), 0
    for first in range(0, keys, batch):
        puts = [api.RequestOp(request_put=api.PutRequest(
            key=LARGE[0] + b"%07d" % n + (os.urandom if length < 1000 else bytes)(length - 13), lease=lease))
            for n in range(first, min(keys, first + batch))]
        calls.append(client.begin("KV/Txn", api.TxnRequest(success=[
            api.RequestOp(request_txn=api.TxnRequest(success=puts[at:at + 64])) for at in range(0, len(puts), 64)])))
        while len(calls) >= (8 if first + batch < keys else 1):
            with contextlib.suppress(grpc.FutureTimeoutError):
                revision = max(revision, calls[0].result(0.5).header.revision)
                calls.pop(0)
            if lease:
                keep.send(api.LeaseKeepAliveRequest(ID=lease))
    keep.cancel()
    return revision


def count(client):
    return retry(client.range, *LARGE, count_only=True).count


def digest(client):
    total, start = hashlib.sha256(), LARGE[0]
    while kvs := retry(client.range, start, LARGE[1], limit=20000).kvs:
        total.update(b"".join(kv.key + kv.value for kv in kvs))
        start = kvs[-1].key + b"\0"
    return total.digest()


def upload(client):
    client.call("KV/Put", api.PutRequest(key=b"uploaded"), 300, metadata=[("t4-durability", "object")])


def watch(client, **fields):
    stream = client.watch_stream()
    stream.created(*LARGE, **fields)
    return stream


def revisions_of_deletions(stream, number):
    """Returns None unless it gets exactly that many deletions."""
    revisions = []
    while number > 0 and (response := stream.next(300)):
        number -= len(response.events)
        revisions += {event.kv.mod_revision if event.type == event.DELETE else 0 for event in response.events}
    stream.cancel()
    return len(revisions) if number == 0 and all(revisions) else None


def delete(client, _lease=0):
    return client.call("KV/DeleteRange", api.DeleteRangeRequest(key=LARGE[0], range_end=LARGE[1]), 300)


def revoke(client, lease):
    client.call("Lease/LeaseRevoke", api.LeaseRevokeRequest(ID=lease), 300)


def expire(client, lease):
    wait_for("the expiry", lambda: not any(each.ID == lease for each in client.leases().leases), 300)


def remove(tap, name, client, how, keys=KEYS, length=LENGTH, grow=None):
    """Fills the range, and empties it.  Returns how many revisions a watcher saw that take.

    In between, grow() may start more servers.  It returns the clients to ask, and to watch at.
    """
    lease = 0 if how is delete else client.lease_grant(8 if how is expire else 3600).ID
    last = fill(client, keys, length, lease)
    asking, watching = grow() if grow else (client, client)
    stream = watch(watching, start_revision=last + 1)
    term = watching.status().raftTerm
    how(asking, lease)
    tap.equal((count(asking), count(watching), watching.status().raftTerm), (0, 0, term),
              "%s: no key is left after the %s, and the leader has stayed" % (name, how.__name__))
    return revisions_of_deletions(stream, keys)


def remove_at_once(tap, name, client, how, grow=None):
    """Returns a function that undoes it through a server.  Only the exhaustive run does, and not for a lease that would expire again."""
    keys = KEYS if EXHAUSTIVE or how is delete else KEYS // 2  # a leased key counts twice
    before = []

    def look():
        before.append(digest(client) if EXHAUSTIVE and how is not expire else None)
        return grow() if grow else (client, client)

    tap.equal(remove(tap, name, client, how, keys, grow=look), 1, "... and a watcher gets them all in one revision")
    revision = client.range(b"none").header.revision

    def undo(server):
        if before[0]:
            result = subprocess.run([T4.binary, "undo", str(revision), "--endpoints=" + server.address], capture_output=True, check=False)
            tap.ok(result.returncode == 0 and digest(client) == before[0], "t4 undo brings every key back", result.stderr)

    return undo
