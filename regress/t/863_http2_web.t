#!/usr/bin/env python3
"""863_http2_web.t - pages, REST and the gateway share an HTTP/2 connection with gRPC calls.

861_gateway_access.t checks the guards and certificates over both protocols, and 891_console.t
the console. T4_EXHAUSTIVE=1 runs the other tests of these APIs over HTTP/2.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import hashlib
import json
import os
import signal
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import http2 as H  # noqa: E402
import t4test  # noqa: E402
from clustertest import wait_for  # noqa: E402
from etcdclient import api  # noqa: E402
from gatewaytest import b64, next_line, tls_context  # noqa: E402
from http2web import WINDOW, Session  # noqa: E402
from storetest import metric  # noqa: E402

TAP = t4test.Tap()
KEYS = "/t4/v1/keys/"
BIG = os.urandom(1400000)
PROTOCOL_ERROR, INTERNAL_ERROR, REFUSED_STREAM = 1, 2, 7


def fetch(session, *request, **options):
    response = session.open(*request, **options).response()
    return response.status, response.read()


def grpc_get(session, key):
    """The value, or None."""
    request = H.message(api.RangeRequest(key=key).SerializeToString())
    _, body = fetch(session, "POST", "/etcdserverpb.KV/Range", request, {"Content-Type": "application/grpc"})
    return next((kv.value for kv in api.RangeResponse.FromString(body[5:]).kvs), None)


def watch(session, key):
    stream = session.open("POST", "/v3/watch", json.dumps({"create_request": {"key": b64(key)}}))
    response = stream.response()
    return response if response.status == 200 and next_line(response)["result"]["created"] else None


def has_no_watchers(server):
    return wait_for("the watches to end", lambda: metric(server, "etcd_debugging_mvcc_watcher_total") == 0)


def curl(server, *arguments):
    return subprocess.run(["curl", "-sS", "--noproxy", "*", "--cacert", "ca.pem", "-o", os.devnull, "-w",
                           "%{http_version} %{http_code}", *arguments], cwd=server.directory, input=BIG * 4,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False).stdout.decode()


def mixed(session):
    TAP.equal(fetch(session, "PUT", KEYS + "big", BIG)[0], 200, "REST takes a body that is larger than any window")
    TAP.ok(grpc_get(session, b"big") == BIG, "gRPC reads it on the same connection")
    streams = [session.open("GET", path) for path in ("/livez", "/metrics", "/ui/", KEYS + "big", "/nothing") * 4]
    responses = [stream.response() for stream in streams]
    TAP.equal([(r.status, len(r.read()) == int(r.headers["content-length"])) for r in responses],
              ([(200, True)] * 4 + [(404, True)]) * 4, "concurrent requests all get their whole responses")
    head = session.open("HEAD", KEYS + "big").response()
    TAP.equal((head.headers["content-length"], head.headers["cache-control"], "date" in head.headers, head.read()),
              (responses[3].headers["content-length"], "no-store", True, b""), "HEAD gets only the headers")
    snapshot = fetch(session, "GET", "/t4/v1/snapshot")[1]
    TAP.ok(hashlib.sha256(snapshot[:-32]).digest() == snapshot[-32:], "a snapshot arrives intact")
    stream = session.open("PUT", KEYS + "asked", headers={"Expect": "100-continue"}, end=False)
    session.read_until(lambda: stream.statuses)
    stream.write(b"v", end=True)
    TAP.equal((stream.response().status, stream.statuses[0]), (200, 100), "a client that asks is told to continue")


def malformed(session):
    method, path, scheme = (":method", "POST"), (":path", "/v3/maintenance/status"), (":scheme", "http")
    good, foreign = [method, scheme, path], (":authority", "evil.test")
    for name, fields, status in (
            ("no authority", good, 200),
            ("a foreign authority before the path", [method, foreign, scheme, path], 403),
            ("a foreign authority after the path", [path, scheme, foreign, method], 403),
            ("a long foreign authority", [(":authority", "e" * 400), *good], 403),
            ("a foreign authority and our Host", [*good, foreign, ("host", "localhost")], 403),
            ("a foreign Host", [*good, ("host", "evil.test")], 403),
            ("no path", [(":method", "GET"), scheme], 400),
            ("two paths", [*good, path], 400),
            ("a late pseudo-header", [*good, ("a", "b"), foreign], 400),
            ("NUL in the path", [method, scheme, (":path", "/v3/maintenance/status\0")], 400),
            ("NUL in a value", [*good, ("a", "b\0c\0d")], 400),
            ("a capital letter in a name", [*good, ("A", "b")], 400),
            ("chunks", [*good, ("transfer-encoding", "chunked")], 400),
            ("a negative length", [*good, ("content-length", "-1")], 400),
            ("20 KB of headers", [*good, ("a", "b" * 20000)], 200),
            ("25 KB of headers", [*good, ("a", "b" * 25000)], 431)):
        TAP.equal(session.begin(fields, end=True).response().status, status, "%s gets %d" % (name, status))
    short = session.open("PUT", KEYS + "cut", b"12", {"Content-Length": "3"})
    session.open("PUT", KEYS + "cut", [b"12"], end=False).cancel()
    session.read_until(short.is_over)
    TAP.equal((short.reset, fetch(session, "GET", KEYS + "cut")[0]), (PROTOCOL_ERROR, 404),
              "a body that is cut off is not stored")
    TAP.equal([fetch(session, "PUT", KEYS + "huge", body)[0] for body in (BIG * 4, [BIG] * 4)], [413] * 2,
              "a huge body is refused, with or without a length")


def back_pressure(server, session):
    slow = watch(session, "big")
    for _ in range(3):
        fetch(session, "PUT", KEYS + "big", BIG)
    session.read_until(lambda: len(slow.raw.data) >= WINDOW)
    TAP.ok(grpc_get(session, b"asked") == b"v" and len(slow.raw.data) == WINDOW,
           "a watch that is not read stays within its window, and holds up no other stream")
    values = []
    while len(values) < 3:
        values += [event["kv"]["value"] for event in next_line(slow)["result"]["events"]]
    TAP.ok(values == [b64(BIG)] * 3, "its events arrive once it reads")
    slow.raw.cancel()
    TAP.ok(has_no_watchers(server), "RST_STREAM ends a watch")
    request = json.dumps({"success": [{"request_range": {"key": b64("big")}}] * 10})
    unread = [session.open("POST", "/v3/kv/txn", request).response().raw for _ in range(2)]
    session.read_until(unread[0].is_over)
    TAP.equal((unread[0].reset, grpc_get(session, b"asked")), (INTERNAL_ERROR, b"v"),
              "above the memory limit, a stalled response is cut off, but not its connection")
    unread[1].cancel()


def many_streams(server):
    with contextlib.closing(Session(server.port)) as session:
        streams = []
        while len(streams) < 200 and (stream := watch(session, "k")):
            streams.append(stream)
        TAP.equal(len(streams), 90, "streams have the same limit as over HTTP/1.1")
        fetch(session, "PUT", KEYS + "k", b"1")
        TAP.ok(all(next_line(stream)["result"]["events"] for stream in streams), "all get an event")
    TAP.ok(has_no_watchers(server), "they end with their connection")


def real_client(server):
    url = "https://127.0.0.1:%d" % server.tls_port
    TAP.equal([curl(server, url + "/health"), curl(server, "--http1.1", url + "/health"),
               curl(server, "--http2-prior-knowledge", "http://%s/health" % server.address)],
              ["2 200", "1.1 200", "2 200"], "curl gets the protocol that it prefers")
    TAP.equal(curl(server, "-X", "PUT", "--data-binary", "@-", url + KEYS + "huge"), "2 413",
              "it sees a refusal that overtakes its upload")


def shutdown(server, session):
    idle = Session(server.port)
    grpc_get(idle, b"k")
    stream = watch(session, "k")
    upload = session.open("PUT", KEYS + "last", [b"be"], end=False)
    download = session.open("GET", KEYS + "big").response()
    server.process.send_signal(signal.SIGTERM)
    TAP.equal(json.load(stream)["error"]["code"], 14, "a watch is told that the server stops")
    TAP.ok(idle.is_closed(), "an idle connection is closed")
    upload.write(b"gun", end=True)
    TAP.equal(upload.response().status, 200, "an upload that has begun is completed")
    TAP.equal(len(download.read()), int(download.headers["content-length"]), "so is a download")
    TAP.equal(server.wait(), 0, "then the server exits")


def main():
    with t4test.T4(["--grpc-transport=own", "--max-connections=160", "--memory-limit=256MiB",
                    "--shutdown-grace=100s"]) as server:
        server.add_tls()
        server.start()
        session = Session(server.tls_port, tls_context(server, "h2", "http/1.1"))
        stalled = session.open("PUT", KEYS + "stalled", [b"v"], end=False)
        mixed(session)
        malformed(session)
        back_pressure(server, session)
        many_streams(server)
        real_client(server)
        session.read_until(stalled.is_over)
        TAP.equal(stalled.reset, REFUSED_STREAM, "an upload that stalls is reset")
        shutdown(server, session)
    for name in ("gateway", "rest_keys", "rest_access", "rest_admin", "rest_server") if t4test.EXHAUSTIVE else ():
        path, = glob.glob(f"{HERE}/???_{name}.t")
        done = subprocess.run([path], capture_output=True, text=True, check=False, env={**os.environ, "T4_HTTP": "2"})
        TAP.ok(done.returncode == 0, f"{os.path.basename(path)} passes over HTTP/2", done.stdout, done.stderr)
    TAP.done()


main()
