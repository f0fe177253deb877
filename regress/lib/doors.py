"""doors.py - finds the sockets on which a test's server listens, and what each one gives to a caller.

Entry points: sockets(), Caller, Door.  A *way* is one request.  The clients are raw, so that a refusal
is always an answer or a closed connection, and never a timeout.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import functools
import http.client
import json
import os
import pathlib
import re
import socket
import ssl

import http2
import pki
from etcdclient import api

KEY, VALUE, BUCKET = b"marked-key", b"marked-value", "marked-bucket"
# The server accepted the request, so this does not count as a refusal.  With allowed host names, etcd's gateway may fail to reach its own server.
FAILED = b"503"
SECONDS = 120
STATUS_200 = re.compile(rb"([\x20-\x3e]|\x3f[\x80-\xff]*[\0-\x7f])*\x88")  # in HPACK, after any new sizes of its table
WINDOW = (1 << 30).to_bytes(4, "big")


def as_json(**fields):
    return json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()}).encode()


# Ways that etcd has too.  A request with a body is a POST.
CALLS = {"/etcdserverpb." + name: request.SerializeToString() for name, request in {
    "KV/Range": api.RangeRequest(key=KEY), "KV/Put": api.PutRequest(key=b"other"),
    "Cluster/MemberList": api.MemberListRequest(), "Maintenance/Status": api.StatusRequest(),
    "Lease/LeaseLeases": api.LeaseLeasesRequest(), "Auth/UserList": api.AuthUserListRequest()}.items()}
CALLS["/grpc.health.v1.Health/Check"] = b""
GATEWAY = {"/v3/kv/range": as_json(key=KEY), "/v3beta/kv/range": as_json(key=KEY), "/v3/kv/put": as_json(key=b"other")}
PAGES = dict.fromkeys("/metrics /health /livez /readyz /version /debug/vars /debug/pprof/cmdline".split())
READS = {"/etcdserverpb.KV/Range", "/v3/kv/range"}
# t4's own ways.
OWN_CALLS = {"/t4.v1." + name: b"" for name in "Server/Describe Server/Diagnose Branch/List Branch/Revisions Branch/Contents".split()}
OWN_PAGES = dict.fromkeys(["/status", "/st%61tus", "/db/main/status", "/ui/", "/healthz/leader", "/t4/v1/keys/" + KEY.decode(),
                           "/t4/v1/status", "/t4/v1/config", "/t4/v1/diagnosis"])


def secrets_in(answer):
    return [name for name, marks in (("keys", (KEY, VALUE, base64.b64encode(VALUE))), ("the store's URL", (BUCKET.encode(),)))
            if any(mark in answer for mark in marks)]


def sockets(pid):
    """What the process listens on: (host, port), or a unix socket's path."""
    own, found = set(), set()
    for link in pathlib.Path("/proc/%d/fd" % pid).iterdir():
        with contextlib.suppress(FileNotFoundError):
            own.add(os.readlink(link))

    def rows(table, inode):
        path = pathlib.Path("/proc/%d/net" % pid, table)
        lines = path.read_text().splitlines()[1:] if path.exists() else []
        return [row for row in map(str.split, lines) if "socket:[%s]" % row[inode] in own]

    for table, family in ("tcp", socket.AF_INET), ("tcp6", socket.AF_INET6):
        for host, port in (row[1].split(":") for row in rows(table, 9) if row[3] == "0A"):
            words = (int(host[at:at + 8], 16).to_bytes(4, "little") for at in range(0, len(host), 8))
            found.add((socket.inet_ntop(family, b"".join(words)), int(port, 16)))
    return found | {row[7] for row in rows("unix", 6) if int(row[3], 16) & 0x10000}


class Caller:
    """`certificate`: None for plain text, "" for TLS without one, or a name in pki's folder."""

    def __init__(self, name, certificate=None, newest=ssl.TLSVersion.TLSv1_3, host="localhost"):
        self.name, self.certificate, self.newest, self.host = name, certificate, newest, host

    @functools.cached_property
    def context(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # the socket is known to be the server's
        context.maximum_version = self.newest
        if self.certificate:
            context.load_cert_chain(pki.path(self.certificate + ".pem"), pki.path(self.certificate + ".key"))
        return context


REFUSALS = (ConnectionError, ssl.SSLError, http.client.HTTPException)


class Door:
    """One caller at one socket.  Its methods return {way: the answer} for the requests that succeed."""

    def __init__(self, address, caller, token=None):
        self.address, self.caller, self.token = address, caller, token

    @contextlib.contextmanager
    def connect(self, *protocols):
        with socket.socket(socket.AF_UNIX if isinstance(self.address, str) else
                           socket.AF_INET6 if ":" in self.address[0] else socket.AF_INET) as plain:
            plain.settimeout(SECONDS)
            plain.connect(pki.path(self.address) if isinstance(self.address, str) else self.address)
            if not isinstance(self.address, str):
                plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.caller.certificate is None:
                yield plain
                return
            self.caller.context.set_alpn_protocols(protocols)
            with self.caller.context.wrap_socket(plain, server_hostname="localhost") as secure:
                yield secure

    def fields(self):
        return [("authorization", self.token)] * bool(self.token)

    def over_http1(self, requests):
        found, left = {}, list(requests.items())
        with contextlib.suppress(*REFUSALS):
            while left:
                with self.connect("http/1.1") as connection:
                    while left:
                        path, body = left.pop()
                        fields = [("host", self.caller.host), *self.fields(), *[("content-length", len(body or ""))] * bool(body)]
                        head = "%s %s HTTP/1.1\r\n%s\r\n" % ("POST" if body else "GET", path, "".join("%s: %s\r\n" % pair for pair in fields))
                        connection.sendall(head.encode() + (body or b""))
                        with http.client.HTTPResponse(connection) as response:
                            response.begin()
                            answer = response.read()
                        if response.status == 200 or secrets_in(answer.replace(path.encode(), b"")):
                            found[path] = answer
                        elif response.status == 503:
                            found[path] = FAILED
                        if response.will_close:
                            break
        return found

    def over_http2(self, calls, requests=()):
        """One request at a time, because a server may limit the streams."""
        found = {}
        with contextlib.suppress(*REFUSALS), self.connect("h2") as connection, connection.makefile("rb") as source:
            connection.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, payload=b"\0\4" + WINDOW) +
                               http2.frame(http2.WINDOW_UPDATE, payload=WINDOW))
            for number, (path, body) in enumerate({**calls, **dict(requests)}.items()):
                fields = [(":method", "GET" if body is None else "POST"), (":path", path), (":authority", self.caller.host),
                          (":scheme", "http" if self.caller.certificate is None else "https"), *self.fields(),
                          *[("content-type", "application/grpc"), ("te", "trailers")] * (path in calls)]
                stream, block = 2 * number + 1, http2.headers((name.encode(), value.encode()) for name, value in fields)
                connection.sendall(
                    http2.frame(http2.HEADERS, http2.END_HEADERS | http2.END_STREAM * (body is None), stream, block) +
                    (b"" if body is None else http2.frame(http2.DATA, http2.END_STREAM, stream, http2.message(body) if path in calls else body)))
                head, answer = self.response(connection, source, stream)
                # A failed gRPC call has the status 200 too, but no message.
                if STATUS_200.match(head) and (path not in calls or answer.startswith(b"\0")):
                    found[path] = answer[5:] if path in calls else answer
        return found

    @staticmethod
    def response(connection, source, stream):
        head, answer = b"", b""
        while True:
            start = source.read(9)
            if len(start) < 9 or start.startswith(b"HTTP/") or start[3] == http2.GOAWAY:
                raise ConnectionResetError
            kind, flags, payload = start[3], start[4], source.read(int.from_bytes(start[:3], "big"))
            if kind == http2.SETTINGS and not flags & http2.ACK:
                connection.sendall(http2.frame(http2.SETTINGS, http2.ACK))
            if int.from_bytes(start[5:], "big") != stream:
                continue
            head += payload * (kind == http2.HEADERS)
            answer += payload * (kind == http2.DATA)
            if kind == http2.RST_STREAM or (kind in (http2.HEADERS, http2.DATA) and flags & http2.END_STREAM):
                return head, answer

    def passes_handshake(self):
        """For t4's peers, who answer no request of ours: does TLS end without an alert?"""
        try:
            with self.connect("http/1.1") as connection:
                socket.socket.shutdown(connection, socket.SHUT_WR)  # below TLS, which goes on reading
                return connection.recv(1) == b"" and self.caller.certificate is not None
        except TimeoutError:
            raise
        except OSError:
            return False
