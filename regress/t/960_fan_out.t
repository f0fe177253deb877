#!/usr/bin/env python3
"""960_fan_out.t - writes that have many watchers, on many connections and on one stream.

The server then sends to a few connections per turn, and lets later writes share messages.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import http2client
import t4test
from etcdclient import Client

TAP = t4test.Tap()


def many_connections(server, client):
    def watcher():
        responses = []
        reader = http2client.Reader(server.address, {"key": b"wide"}, responses.append)
        reader.responses = responses
        return reader

    def revisions(reader):
        return [e.kv.mod_revision for response in reader.responses for e in response.events]

    readers, written = [watcher() for _ in range(60)], []
    http2client.read(readers, lambda reader: reader.responses, 60)
    for _ in range(10):
        written.append(client.put(b"wide").header.revision)
        readers.pop().close()
    http2client.read(readers, lambda reader: revisions(reader) == written, 60)
    TAP.equal([revisions(reader) for reader in readers], [written] * 50,
              "50 connections get every event, while others close")


def many_watchers(client):
    # So few watchers that the stream's backlog has room for all events.
    watchers, stream, late = 400, client.watch_stream(), client.watch_stream()
    for _ in range(watchers):
        stream.create(b"deep")
    ids = [stream.next().watch_id for _ in range(watchers)]
    late.created(b"other")
    written = [client.put(b"deep").header.revision for _ in range(6)]
    late.created(b"deep")
    written.append(client.put(b"deep").header.revision)
    stream.progress()
    seen = collections.defaultdict(list)
    while (response := stream.next()).events:
        seen[response.watch_id] += [event.kv.mod_revision for event in response.events]
    TAP.ok(seen == dict.fromkeys(ids, written), "each watcher of a stream gets every event in order")
    TAP.equal(response.header.revision, written[-1], "progress covers the last acknowledged write")
    TAP.equal([event.kv.mod_revision for event in late.next().events], written[-1:],
              "a new watch does not see writes that were acknowledged before it")
    stream.cancel()
    late.cancel()


def main():
    with t4test.T4().start() as server:
        client = Client(server.address)
        many_connections(server, client)
        many_watchers(client)
        client.close()
        TAP.equal(server.stop(), 0, "the server exits cleanly")
    TAP.done()


main()
