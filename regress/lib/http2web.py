"""http2web.py - an HTTP/2 client for pages, REST and the gateway, shaped like http.client.

With T4_HTTP=2, gatewaytest and resttest use it, so any test of those APIs runs over HTTP/2.
A stream's window opens only as the test reads the response.

SPDX-License-Identifier: Apache-2.0
"""

import http.client
import io
import os
import socket
import struct

import hpack

import http2 as H

SECONDS = 120
WINDOW = 65535
CANCEL = 8
VERSION = os.environ.get("T4_HTTP", "1")


class Stream(io.RawIOBase):
    def __init__(self, session, number):
        self.session, self.number, self.window = session, number, WINDOW
        self.fields, self.data, self.ended, self.reset = [], bytearray(), False, None
        self.statuses = []

    def is_over(self):
        return self.ended or self.reset is not None

    def write(self, data, end=False):
        """Obeys flow control, and stops once the server has responded."""
        session, data = self.session, memoryview(data)
        while len(data) > 0:
            session.read_until(lambda: min(self.window, session.window) > 0 or self.is_over())
            if self.is_over():
                return
            n = min(self.window, session.window, len(data), 16384)
            session.send(H.frame(H.DATA, 0, self.number, bytes(data[:n])))
            self.window, session.window, data = self.window - n, session.window - n, data[n:]
        if end:
            session.send(H.frame(H.DATA, H.END_STREAM, self.number))

    def readable(self):
        return True

    def readinto(self, to):
        self.session.read_until(lambda: self.data or self.is_over())
        n = min(len(to), len(self.data))
        if n == 0 and not self.ended:
            raise ConnectionResetError("RST_STREAM %d" % self.reset)
        to[:n] = self.data[:n]
        del self.data[:n]
        if not self.is_over():
            self.session.grant(self.number, n)
        return n

    def cancel(self):
        self.session.send(H.frame(H.RST_STREAM, 0, self.number, struct.pack(">I", CANCEL)))

    def response(self):
        self.session.read_until(lambda: self.fields or self.is_over())
        if not self.fields:
            raise ConnectionResetError("RST_STREAM %d" % self.reset)
        return Response(self)


class Response(io.BufferedReader):
    def __init__(self, stream):
        super().__init__(stream)
        self.status, self.headers = stream.statuses[-1], http.client.HTTPMessage()
        for name, value in stream.fields:
            if not name.startswith(":"):
                self.headers[name] = value
        self.getheader = self.headers.get

    def close(self):
        if self.raw.session.is_single:
            self.raw.session.close()
        super().close()


class Session(H.Connection):
    """One connection with any number of streams."""

    is_single = False

    def __init__(self, port, context=None, source=None):
        self.socket = socket.create_connection(("127.0.0.1", port), SECONDS, source)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context:
            self.socket = context.wrap_socket(self.socket, server_hostname="127.0.0.1")
            assert self.socket.selected_alpn_protocol() == "h2"
        self.origin = [(":scheme", "https" if context else "http"), (":authority", "127.0.0.1:%d" % port)]
        self.read, self.window, self.streams = b"", WINDOW, {}
        self.encoder, self.decoder = hpack.Encoder(), hpack.Decoder()
        self.send(H.GREETING)
        self.grant(0, 1 << 30)

    def grant(self, number, n):
        self.send(H.frame(H.WINDOW_UPDATE, 0, number, struct.pack(">I", n)))

    def begin(self, fields, end=False):
        """Opens a stream with exactly these headers."""
        number = 2 * len(self.streams) + 1
        block = self.encoder.encode(fields, huffman=False)
        for at in range(0, len(block), 16384):
            flags = H.END_HEADERS * (at + 16384 >= len(block)) | H.END_STREAM * (end and at == 0)
            self.send(H.frame(H.CONTINUATION if at else H.HEADERS, flags, number, block[at:at + 16384]))
        return self.streams.setdefault(number, Stream(self, number))

    def open(self, method, path, body=None, headers=None, end=True):
        """`body` is text, bytes, or an iterable of bytes whose length is not announced."""
        fields = dict([(":method", method), *self.origin, (":path", path)])
        body = body.encode() if isinstance(body, str) else body
        if isinstance(body, bytes):
            fields["content-length"], body = str(len(body)), [body]
        for name, value in (headers or {}).items():
            fields[":authority" if name == "Host" else name.lower()] = value
        stream = self.begin(list(fields.items()), end and body is None)
        if body is not None:
            for part in body:
                stream.write(part)
            stream.write(b"", end)
        return stream

    def read_until(self, condition):
        while not condition():
            found = self.next(SECONDS)
            if found is None:
                raise ConnectionResetError("the connection is closed or silent")
            self.take(*found)

    def take(self, kind, flags, number, payload):
        stream = self.streams.get(number, self)
        if kind == H.HEADERS:
            fields = self.decoder.decode(payload)
            stream.statuses += [int(value) for name, value in fields if name == ":status"]
            stream.fields += fields if stream.statuses[-1] >= 200 else []
        elif kind == H.DATA:
            stream.data += payload
        elif kind == H.RST_STREAM:
            stream.reset = int.from_bytes(payload, "big")
        elif kind == H.WINDOW_UPDATE:
            stream.window += int.from_bytes(payload, "big")
        elif kind in (H.SETTINGS, H.PING) and not flags & H.ACK:
            self.send(H.frame(kind, H.ACK, 0, payload if kind == H.PING else b""))
        if kind in (H.HEADERS, H.DATA) and flags & H.END_STREAM:
            stream.ended = True


class Connection(Session):
    """Serves one request. Closing the response closes the connection."""

    is_single, sock = True, None

    def request(self, method, path, body=None, headers=None):
        self.open(method, path, body, headers)

    def getresponse(self):
        return self.streams[1].response()
