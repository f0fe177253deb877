#!/usr/bin/env python3
"""862_http_hostile.t - slow, greedy and malformed HTTP clients hurt nobody else.

It opens 90 streams, or 10,000 with T4_EXHAUSTIVE=1.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import http.client
import os
import resource
import select
import socket
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from abused import Abused  # noqa: E402
from clustertest import wait_for  # noqa: E402
from gatewaytest import SECONDS, Gateway, b64, next_line  # noqa: E402

TAP = t4test.Tap()
STREAMS = 10000 if t4test.EXHAUSTIVE else 90
# HTTP gets three quarters of all connections, and streams get three quarters of those.
CONNECTIONS = -(-STREAMS // 9) * 16
PUT = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n"
MIB = 1 << 20


class Target(Abused):
    def __init__(self, server):
        super().__init__(TAP, server)
        self.api = Gateway(server.port)

    def serves_all(self, what):
        self.serves(what)
        TAP.equal([self.api.status("kv/put", {"key": b64("k"), "value": b64("v" * 50000)}),
                   self.api.status("lease/keepalive", {"ID": 1}),
                   self.api.status("/livez", method="GET"),
                   Gateway(self.server.metrics_port).status("/readyz", method="GET")],
                  [200] * 4, what + ": so are HTTP clients and probes")

    def raw(self, data, port=None):
        connection = socket.create_connection(("127.0.0.1", port or self.server.port), SECONDS)
        with contextlib.suppress(ConnectionError):
            connection.sendall(data)
        return connection

    def close_all(self, connections):
        for connection in connections:
            connection.close()
        wait_for("the server to close them", lambda: self.metric("t4_connections") < 6)


def first_bytes(connection):
    with connection, contextlib.suppress(ConnectionError):
        return connection.recv(12)
    return b""


def malformed(t):
    for name, data in (
            ("a bad escape", b"POST /v3/%zz HTTP/1.1\r\n\r\n"),
            ("a bad length", PUT + b"Content-Length: -1\r\n\r\n"),
            ("two framings", PUT + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n"),
            ("a bad chunk", PUT + b"Transfer-Encoding: chunked\r\n\r\nxyz\r\n"),
            ("a terabyte", PUT + b"Content-Length: 1099511627776\r\n\r\n"),
            ("a long header", PUT + b"A: " + b"a" * 40000),
            ("many parameters", b"POST /v3/kv/put?" + b"a&" * 3000 + b" HTTP/1.1\r\n\r\n")):
        TAP.ok(first_bytes(t.raw(data))[:10] in (b"", b"HTTP/1.1 4"), name + " is refused")
    TAP.equal(t.api.status("kv/put", '{"x":' + "[" * 100000), 400, "deep nesting is refused")
    TAP.equal(t.api.status("lease/keepalive", "{}" * 10001), 400, "too many messages are refused")
    t.serves_all("malformed requests")


def slow_headers(t):
    for name, port, n in (("client", t.server.port, 135), ("probe", t.server.metrics_port, 100)):
        slow = [t.raw(PUT + b"X-Slow: ", port) for _ in range(n)]
        t.serves_all("unfinished headers on the %s port" % name)
        t.close_all(slow)
    with t.raw(b"") as early, t.raw(PUT + b"X-Slow: ") as drip:
        with contextlib.suppress(ConnectionError):
            wait_for("a timeout", lambda: drip.send(b"x") and select.select([drip], [], [], 0.5)[0])
        TAP.equal(first_bytes(drip), b"", "a client that drips its headers is disconnected")
        TAP.equal(first_bytes(early), b"", "a browser's spare connection gets no HTTP/2 frame")


def huge_bodies(t):
    before = t.resident_kib()
    TAP.equal(t.api.status("kv/put", iter([b" " * MIB] * 5)), 429, "a huge chunked body is refused")
    stalled = [t.raw(PUT + b"Content-Length: 4000000\r\n\r\n" + b" " * (3 * MIB)) for _ in range(40)]
    t.server.wait_idle("t4-http")
    t.serves_all("120 MiB of unfinished bodies")
    t.grown(before, 64, "unfinished bodies")
    t.close_all(stalled)


def is_cut(response):
    with response, contextlib.suppress(http.client.IncompleteRead, ConnectionError):
        response.read()
        return False
    return True


def unread_responses(t):
    stream = t.api.watch("big")
    for _ in range(8):
        t.client.put(b"big", b"x" * MIB)
    t.serves_all("a watch that is not read")
    versions = []
    while len(versions) < 8:
        versions += [int(event["kv"]["version"]) for event in next_line(stream)["result"]["events"]]
    TAP.equal(versions, list(range(1, 9)), "its events arrive once it reads")
    request = {"success": [{"request_range": {"key": b64("big")}}] * 12}
    unread = [t.api.open("kv/txn", request) for _ in range(3)]
    t.serves_all("48 MiB of unread responses")
    TAP.ok(any(map(is_cut, unread)), "above the memory limit, a stalled client is cut off")
    t.close_all([stream, *unread])
    if t4test.EXHAUSTIVE:  # the server waits ten seconds
        for i in range(10):
            t.client.put(b"list/%d" % i, b"x" * MIB)
        unread = [t.api.open("kv/range", {"key": b64("list/"), "range_end": b64("list0")}) for _ in range(2)]
        wait_for("a dropped response", lambda: t.metric("t4_answers_dropped_total") > 0)
        TAP.ok(any([is_cut(response) for response in unread]), "so is one that stalls in a long list")


def event_stream(api, key):
    """The REST counterpart of Gateway.watch()."""
    stream = api.open("/t4/v1/watch?key=" + key, method="GET")
    return stream if stream.status == 200 else stream.close()


def many_streams(t, kind, watch):
    spellings = (kind.encode(), b64(kind).encode())
    before, streams = t.resident_kib(), []
    while stream := watch(t.api, kind):
        streams.append(stream)
    TAP.ok(len(streams) >= STREAMS - 1,
           "%d %s streams are open, and the next is refused" % (len(streams), kind))
    TAP.diag("%d KiB per stream" % ((t.resident_kib() - before) / len(streams)))
    t.serves_all("all streams in use")
    other = watch(Gateway(t.server.port, source=("127.0.0.2", 0)), kind)
    if TAP.ok(other, "another host can still open a stream"):
        streams.append(other)
    began = time.monotonic()
    t.client.put(kind.encode(), b"1")
    TAP.ok(all(any(key in line for line in stream for key in spellings) for stream in streams),
           "all get an event")
    TAP.diag("in %.2f s" % (time.monotonic() - began))
    if kind == "REST" and t4test.EXHAUSTIVE:  # takes 15 s
        TAP.ok(all(any(line.startswith(b":") for line in stream) for stream in streams),
               "all get a ping")
    t.close_all(streams)
    TAP.ok(wait_for("the watches to end", lambda: t.metric("etcd_debugging_mvcc_watcher_total") == 0),
           "closed streams leave no watches behind")


def main():
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    flags = ["--max-connections=%d" % CONNECTIONS, "--shutdown-grace=1s", "--grpc-keepalive-timeout=10m"]
    with t4test.T4([*flags, "--memory-limit=256MiB"]) as server:
        t = Target(server.start())
        for part in (malformed, slow_headers, huge_bodies, unread_responses):
            part(t)
        TAP.equal(server.stop(), 0, "the server stops cleanly")
    # The pool of streams grows with the memory.
    with t4test.T4([*flags, "--memory-limit=%dMiB" % max(256, STREAMS // 16)]) as server:
        t = Target(server.start())
        many_streams(t, "gateway", Gateway.watch)
        many_streams(t, "REST", event_stream)
        with t.api.open("maintenance/snapshot"), t.raw(PUT + b"Content-Length: 9\r\n\r\n"):
            TAP.equal(server.stop(), 0, "stalled clients do not prevent a shutdown")
    TAP.done()


main()
