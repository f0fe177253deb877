"""recording.py - records how etcd answers the requests in access.py, so that the test can run without etcd 3.7.

A seed and the responses so far determine each request, so a run repeats exactly.  A recording is
gzipped JSON: etcd's version, root's token, and for each request its method, a checksum and the
response.  After a change to the requests, record again:

    T4_DIFF_RECORD=1 make check T=101_

Entry points: Caller, Recorder, Playback.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import collections
import gzip
import json
import time
import zlib

import grpc

import authtest
from compare import Failure
from etcdclient import Client, api, status_of


class Caller(Client):
    def outcome(self, method, message):
        """Returns the first response, or a Failure."""
        answer = authtest.attempt(self, method, message)
        if isinstance(answer, grpc.RpcError):
            return Failure(*status_of(answer))
        if answer is None:
            return Failure("OK", "the stream ended without a response")
        if method in ("Maintenance/Snapshot", "KV/RangeStream"):
            answer.Clear()  # each server splits the response differently
        return answer

    def range(self, key):
        return self.outcome("KV/Range", api.RangeRequest(key=key))

    def member_list(self):
        return self.outcome("Cluster/MemberList", api.MemberListRequest())

    def checksum(self, message):
        return zlib.crc32((self.token or "").encode() + message.SerializeToString())


class Recorder(Caller):
    def __init__(self, server, token):
        super().__init__(server.address, token=token)
        self.recording = {"version": server.version, "token": token, "calls": []}

    def outcome(self, method, message):
        answer = super().outcome(method, message)
        fields = ([answer.code, answer.text] if isinstance(answer, Failure) else
                  [answer.DESCRIPTOR.name, base64.b64encode(answer.SerializeToString()).decode()])
        self.recording["calls"].append([method, self.checksum(message), *fields])
        return answer

    def save(self, path):
        with open(path, "wb") as file:
            file.write(gzip.compress(json.dumps(self.recording).encode(), mtime=0))


class Playback(Caller):
    """Stands in for both the reference and its client.  It has no connection."""

    def __init__(self, path):
        with gzip.open(path) as file:
            recording = json.load(file)
        self.version, self.token = recording["version"], recording["token"]
        self.name = "etcd-%s (recorded)" % self.version
        self.calls = collections.deque(recording["calls"])
        self.renewed = {}  # when, by lease

    def outcome(self, method, message):
        assert self.calls and self.calls[0][:2] == [method, self.checksum(message)], \
            "the recording has another request; see regress/differential/recording.py"
        kind, text = self.calls.popleft()[2:]
        if kind in grpc.StatusCode.__members__:
            return Failure(kind, text)
        answer = getattr(api, kind).FromString(base64.b64decode(text))
        # Leases run down by this run's clock.
        if method in ("Lease/LeaseGrant", "Lease/LeaseKeepAlive"):
            self.renewed[answer.ID] = time.monotonic()
        elif method == "Lease/LeaseTimeToLive" and answer.TTL > 0:
            answer.TTL = int(answer.grantedTTL - (time.monotonic() - self.renewed[answer.ID]))
        return answer

    def close(self):
        pass
