"""largetest.py - fills a range with so many bytes of keys that their deletion is a large entry.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os

import grpc

from etcdclient import api

LARGE = b"large/", b"large0"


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
