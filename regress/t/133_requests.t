#!/usr/bin/env python3
"""133_requests.t - requests that no ordinary gRPC client would send.

curl sends them, so each header goes out exactly as written here.  A real etcd gets the same
requests first.  The expected gRPC status, HTTP status and text are etcd's, except in OWN_CASES.
We test t4 with --grpc-transport=own, including the behavior that only this transport has.

SPDX-License-Identifier: Apache-2.0
"""

import gzip
import os
import struct
import subprocess
import sys
import tempfile
import zlib

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import http2  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
MIB = 1024 * 1024
RANGE = b"\x0a\x01a"
TYPE = ("content-type: application/grpc",)
BOMB = gzip.compress(b"\x0a\x01a\x12" + http2.varint(3 * MIB) + b"v" * 3 * MIB)
MALFORMED = "malformed grpc-timeout: "
UNKNOWN = 'grpc: Decompressor is not installed for grpc-encoding "snappy"'

# name, headers, body, HTTP status, gRPC status, text (a trailing "..." makes it a prefix)
CASES = (
    ("a request", TYPE, http2.message(RANGE), "200", "0", ""),
    ("a type with a subtype", ("content-type: application/grpc+proto",), http2.message(RANGE),
     "200", "0", ""),
    ("another type", ("content-type: application/json",), None, "415", "3",
     'invalid gRPC request content-type "application/json"'),
    ("a type with the same prefix", ("content-type: application/grpc-web",), None, "415", "3",
     'invalid gRPC request content-type "application/grpc-web"'),
    ("no type", ("content-type:",), None, "415", "3", 'invalid gRPC request content-type ""'),
    ("a timeout without a unit", TYPE + ("grpc-timeout: 5",), None, "400", "13", MALFORMED + "..."),
    ("a timeout in years", TYPE + ("grpc-timeout: 5Y",), None, "400", "13", MALFORMED + "..."),
    ("a timeout of 9 digits", TYPE + ("grpc-timeout: 123456789S",), None, "400", "13",
     MALFORMED + "..."),
    ("an expired timeout", TYPE + ("grpc-timeout: 1n",), None, "200", "4",
     "context deadline exceeded"),
    ("the longest timeout", TYPE + ("grpc-timeout: 99999999H",), http2.message(RANGE), "200", "0",
     ""),
    ("gzip", TYPE + ("grpc-encoding: gzip",), http2.message(gzip.compress(RANGE), 1), "200", "0",
     ""),
    ("gzip announced, not used", TYPE + ("grpc-encoding: gzip",), http2.message(RANGE), "200", "0",
     ""),
    ("damaged gzip", TYPE + ("grpc-encoding: gzip",), http2.message(b"abc", 1), "200", "13",
     "grpc: failed to decompress the message..."),
    ("gzip that unpacks to 3 MiB", TYPE + ("grpc-encoding: gzip",), http2.message(BOMB, 1), "200",
     "8", "grpc: received message after decompression larger than max 2097152"),
    ("an unknown encoding", TYPE + ("grpc-encoding: snappy",), None, "200", "12", UNKNOWN),
    ("compressed without an encoding", TYPE, http2.message(b"abc", 1), "200", "13",
     "grpc: compressed flag set with identity or empty encoding"),
    ("a flag of 2", TYPE, http2.message(b"abc", 2), "200", "13",
     "grpc: received unexpected payload format 2"),
    ("a message cut off", TYPE, http2.message(RANGE)[:-1], "200", "2", "unexpected EOF"),
    ("no message", TYPE, b"", "200", "2", "EOF"),
)
# Cases that etcd answers differently, or not at all.
OWN_CASES = (
    ("another method", TYPE, "GET", "405", "13",
     'the :method of a gRPC request must be POST, not "GET"'),
    ("deflate", TYPE + ("grpc-encoding: deflate",), http2.message(zlib.compress(RANGE), 1), "200",
     "0", ""),
)


def ask(port, headers, body):
    """Returns the HTTP status, gRPC status and text.  A str as `body` is the method to use."""
    argv = ["curl", "--silent", "--show-error", "--include", "--max-time", "30",
            "--http2-prior-knowledge", "-X", body if isinstance(body, str) else "POST"]
    for header in headers + ("te: trailers",):
        argv += ["-H", header]
    with tempfile.NamedTemporaryFile() as file:
        if isinstance(body, bytes):
            file.write(body)
            file.flush()
            argv += ["--data-binary", "@" + file.name]
        done = subprocess.run(argv + ["http://127.0.0.1:%d/etcdserverpb.KV/Range" % port],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    found = {"grpc-message": ""}
    for line in done.stdout.decode("latin-1").splitlines():
        if line.startswith("HTTP/2 "):
            found["http"] = line.split()[1]
        for name in ("grpc-status", "grpc-message"):  # a trailer directly follows the body
            if name + ":" in line:
                found[name] = line.split(name + ":", 1)[1].strip()
    return found.get("http"), found.get("grpc-status"), found["grpc-message"], done.stdout


def check(server, cases):
    for name, headers, body, http, status, text in cases:
        got = ask(server.port, headers, body)
        want = text[:-3] if text.endswith("...") else text
        TAP.ok(got[:2] == (http, status) and
               (got[2].startswith(want) if want != text else got[2] == text),
               "%s: %s" % (server.name, name), got)


def end_of_call(connection, stream=1):
    """The type of the frame that ends a call: HEADERS with a status, or RST_STREAM."""
    while True:
        found = connection.next()
        if found is None:
            return None
        kind, flags, of, _ = found
        if of == stream and (kind == http2.RST_STREAM or
                             kind == http2.HEADERS and flags & http2.END_STREAM):
            return kind


def large_headers(server):
    """A call with over 64 KiB of headers, in several frames, is refused.  Other calls still work."""
    connection = http2.Connection(server.port)
    more = [(b"x-%d" % i, b"v" * 120) for i in range(600)]
    block = http2.request("/etcdserverpb.KV/Range", more)
    parts = [block[at:at + 16000] for at in range(0, len(block), 16000)]
    connection.send(http2.frame(http2.HEADERS, http2.END_STREAM, 1, parts[0]))
    for part in parts[1:]:
        connection.send(http2.frame(http2.CONTINUATION, http2.END_HEADERS if part is parts[-1]
                                    else 0, 1, part))
    TAP.equal(end_of_call(connection), http2.HEADERS, "too many headers are refused by a status")
    ask_in_pieces(connection, 3, 1000)
    TAP.equal(end_of_call(connection, 3), http2.HEADERS, "and the connection goes on")
    connection.close()


def ask_in_pieces(connection, stream, size):
    """A request, sent a few bytes at a time."""
    frames = (http2.frame(http2.HEADERS, http2.END_HEADERS, stream,
                          http2.request("/etcdserverpb.KV/Range")) +
              http2.frame(http2.DATA, http2.END_STREAM, stream, http2.message(RANGE)))
    for at in range(0, len(frames), size):
        connection.send(frames[at:at + size])


def early_resets(server):
    """Resets streams that were never opened, as clients built on gRPC core do.  Calls still work."""
    connection = http2.Connection(server.port)
    for stream in range(1, 41, 4):
        connection.send(http2.frame(http2.RST_STREAM, 0, stream, struct.pack(">I", 8)),
                        http2.frame(http2.SETTINGS, http2.ACK))
        ask_in_pieces(connection, stream + 2, stream)
    TAP.equal([end_of_call(connection, stream + 2) for stream in range(1, 41, 4)],
              [http2.HEADERS] * 10, "resets of streams that were never opened are harmless")
    connection.close()


def main():
    reference = t4test.reference()
    if reference is None or reference.is_old():
        TAP.skip_all("there is no current etcd to compare with")
    with reference.start():
        check(reference, CASES)
    with t4test.T4(["--grpc-transport=own"]) as server:
        server.start()
        check(server, CASES + OWN_CASES)
        large_headers(server)
        early_resets(server)
        TAP.equal(server.stop(), 0, "and the server exits cleanly")
    TAP.done()


main()
