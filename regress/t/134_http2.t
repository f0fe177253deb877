#!/usr/bin/env python3
"""134_http2.t - the duties of a gRPC server, checked frame by frame on t4's own transport.

src/api/h2/README.md maps each duty to its test.  The checks that wait for one of the server's
10-second timeouts run side by side.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import concurrent.futures
import contextlib
import os
import signal
import ssl
import struct
import sys
import time

import hpack

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import http2 as H  # noqa: E402
import t4test  # noqa: E402
from abused import Abused  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from storetest import metric, until  # noqa: E402

TAP = t4test.Tap()
MIB = 1 << 20
RANGE, PUT = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put"
WATCH, KEEPALIVE = "/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"
NO_ERROR, REFUSED_STREAM, CANCEL = 0, 7, 8
HEADER_TABLE_SIZE, INITIAL_WINDOW_SIZE = 1, 4
PING = H.frame(H.PING, 0, 0, b"12345678")


def u32(number):
    return struct.pack(">I", number)


def get(key, end=b""):
    return H.message(api.RangeRequest(key=key, range_end=end).SerializeToString())


def put(key):
    return H.message(api.PutRequest(key=key).SerializeToString())


def watch(key):
    return H.message(api.WatchRequest(create_request={"key": key}).SerializeToString())


class Stream:
    """What the server has sent on one stream."""

    def __init__(self):
        self.headers, self.data = {}, bytearray()
        self.reset, self.granted = None, 0

    def outcome(self):
        """The gRPC status as text, else the code of the reset, else None."""
        return self.headers.get("grpc-status", self.reset)


class Peer(H.Connection):
    """A client that records the server's frames and never responds by itself."""

    def __init__(self, server, window=1 << 30, source="127.0.0.1"):
        super().__init__(server.port, source=source, greeting=H.PREFACE + H.frame(
            H.SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, window)))
        self.decoder = hpack.Decoder()
        self.streams = collections.defaultdict(Stream)
        self.goaways, self.pings, self.pongs, self.last = [], [], [], -1
        self.grant(0, 1 << 30)

    def grant(self, stream, size):
        self.send(H.frame(H.WINDOW_UPDATE, 0, stream, u32(size)))

    def frames(self, path, body=b"", end=True, more=()):
        """The frames of a new call.  `path` may also be an encoded header block."""
        self.last += 2
        block = path if isinstance(path, bytes) else H.request(path, more)
        return (H.frame(H.HEADERS, H.END_HEADERS, self.last, block) +
                H.frame(H.DATA, H.END_STREAM if end else 0, self.last, body))

    def open(self, *args, **options):
        self.send(self.frames(*args, **options))
        return self.streams[self.last]

    def call(self, *args, **options):
        stream = self.open(*args, **options)
        self.outcome(stream)
        return stream

    def outcome(self, stream):
        self.read_until(lambda: stream.outcome() is not None)
        return stream.outcome()

    def read_until(self, condition=lambda: False):
        """False if the connection closes or stays silent first."""
        while not condition():
            found = self.next(40)
            if found is None:
                return False
            kind, flags, number, payload = found
            stream = self.streams[number]
            if kind == H.HEADERS:
                stream.headers.update(self.decoder.decode(payload))
            elif kind == H.DATA:
                stream.data += payload
            elif kind == H.RST_STREAM:
                stream.reset = int.from_bytes(payload, "big")
            elif kind == H.WINDOW_UPDATE:
                stream.granted += int.from_bytes(payload, "big")
            elif kind == H.GOAWAY:
                self.goaways.append(struct.unpack(">II", payload[:8]) + (payload[8:],))
            elif kind == H.PING:
                (self.pongs if flags & H.ACK else self.pings).append(payload)
        return True

    def sync(self):
        """Returns once the server has processed everything that was sent."""
        self.call("/no/Method")


def start(*options):
    return t4test.T4(("--grpc-transport=own",) + options).start()


# ---- calls --------------------------------------------------------------------------------------

def request_checks(server):
    peer = Peer(server)
    method, path = (b":method", b"POST"), (b":path", RANGE.encode())
    kind = (b"content-type", b"application/grpc")
    for name, fields, status in (
            ("a request without te: trailers", [method, path, kind], "0"),
            ("a URL as :authority", [method, path, (b":authority", b"http://a:1/"), kind], "0"),
            ("a missing :path", [method, kind], "13"),
            ("a repeated :path", [method, path, path, kind], "13"),
            ("a repeated :authority", [method, path] + [(b":authority", b"a")] * 2 + [kind], "13"),
            ("a late pseudo-header", [method, kind, path], "13"),
            ("a timeout of 900 us", [method, path, kind, (b"grpc-timeout", b"900u")], "0")):
        TAP.equal(peer.call(H.headers(fields), get(b"a")).outcome(), status,
                  "%s gets status %s" % (name, status))
    TAP.equal(peer.call(H.request(RANGE) + repeated_header(500), get(b"a")).outcome(), "8",
              "headers beyond 64 KiB get status 8")
    TAP.equal(peer.call(RANGE, more=[(b"grpc-encoding", b"zstd")]).headers.get(
        "grpc-accept-encoding"), "identity,deflate,gzip", "an unknown encoding gets the known ones")
    stream = peer.call("/100%/\u00e9 /Method", end=False)
    TAP.equal((stream.data, stream.headers["grpc-message"]),
              (b"", "unknown service 100%25/%C3%A9%20"), "an error text is percent-encoded")
    peer.sync()
    TAP.equal(stream.reset, NO_ERROR, "a client that is still sending is told to stop")
    peer.send(peer.frames(RANGE, get(b"a"), end=False), peer.frames(RANGE, get(b"a")))
    stream = peer.streams[peer.last - 2]
    peer.outcome(peer.streams[peer.last])
    TAP.equal((len(stream.data), peer.outcome(stream)), (0, "0"),
              "a unary call waits for its half-close, but is served even without one")
    TAP.equal(peer.call(PUT, put(b"a") + H.message(b"", 2)).outcome(), "0",
              "garbage after a put's message does not turn its success into an error")
    TAP.equal(peer.call(WATCH, watch(b"a") + b"\0" + u32(1 << 30), end=False).outcome(), "8",
              "an oversized message ends a busy stream with status 8")


def repeated_header(times):
    """A header of 159 bytes that HPACK repeats with one byte each."""
    return b"\x40\x01x\x7e" + b"v" * 126 + b"\xbe" * times


def response_sizes(server, client):
    """The trailers land on each of the last bytes of the send buffer."""
    wrong = []
    for size in (n - less for n in (128 << 10, 256 << 10) for less in range(90, 260, 6)):
        value, peer = os.urandom(size), Peer(server)
        client.put(b"size", value)
        peer.sync()
        stream = peer.call(RANGE, get(b"size"))
        if stream.outcome() != "0" or value not in stream.data:
            wrong.append(size)
        peer.close()
    TAP.equal(wrong, [], "responses around the size of the send buffer arrive intact")


def flow_control(server):
    peer = Peer(server, window=10)
    stream = peer.open(RANGE, get(b"size"))
    peer.read_until(lambda: stream.data)
    peer.sync()
    TAP.equal(len(stream.data), 10, "a response stops at the client's window")
    peer.grant(1, MIB)
    TAP.equal(peer.outcome(stream), "0", "it continues when the window opens")

    stream = peer.open(RANGE, get(b"size"))
    peer.read_until(lambda: stream.data)
    peer.send(H.frame(H.SETTINGS, 0, 0, struct.pack(">HI", HEADER_TABLE_SIZE, 0)))
    peer.grant(peer.last, MIB)
    TAP.equal((peer.outcome(stream), peer.decoder.header_table_size), ("0", 0),
              "its trailer confirms a header table that has shrunk meanwhile")

    peer = Peer(server, window=0)
    peer.send(H.frame(H.SETTINGS, H.ACK))
    stream = peer.open(KEEPALIVE, end=False)
    peer.send(*[H.frame(H.DATA, 0, 1, H.message(b"") * 1000)] * 13)
    peer.grant(1, 200)
    peer.read_until(lambda: len(stream.data) == 200)
    peer.sync()
    TAP.equal(stream.granted, 0, "a client that reads few responses gets no window for requests")
    peer.grant(1, MIB)
    peer.read_until(lambda: stream.granted)
    peer.send(H.frame(H.DATA, H.END_STREAM, 1))
    TAP.equal((peer.outcome(stream), len(stream.data) / (5 + stream.data[4])), ("0", 13000),
              "once it reads, every request is answered, and its half-close ends the stream")


def bandwidth_probes(server, client):
    """The server delays its reply to the ping that Go's client sends after a response."""
    payload = bytes([2, 4, 16, 16, 9, 14, 7, 7])
    probe, peer = H.frame(H.PING, 0, 0, payload), Peer(server)
    peer.send(probe, PING)
    peer.sync()
    TAP.equal(peer.pongs, [payload, b"12345678"], "other pings get their reply at once, in order")
    client.put(b"probed", bytes(200000))
    peer.send(probe)
    peer.call(RANGE, get(b"probed"))
    TAP.equal(peer.pongs[2:], [payload], "a probe gets its reply during a large response")
    peer = Peer(server)
    peer.send(probe)
    TAP.ok(peer.read_until(lambda: peer.pongs), "a probe on an idle connection gets its reply")


def ends_of_calls(server, client):
    peer, timeout = Peer(server, window=1000), [(b"grpc-timeout", b"300m")]
    stream = peer.open(WATCH, watch(b"event"))
    peer.read_until(lambda: stream.data)
    client.put(b"event")
    TAP.ok(peer.read_until(lambda: b"event" in stream.data), "a half-closed watch gets events")
    peer.send(H.frame(H.RST_STREAM, 0, 1, u32(CANCEL)))
    TAP.ok(until(lambda: metric(server, "t4_watch_streams") == 0), "a reset cancels the watch")
    streams = [peer.open(WATCH, watch(b"a"), end=False, more=timeout),
               peer.open(PUT, put(b"a")[:-1], end=False, more=timeout),
               peer.open(RANGE, get(b"size"), more=timeout)]
    TAP.equal([peer.outcome(stream) for stream in streams], ["4", "4", CANCEL],
              "a deadline ends a watch, an incomplete request and an unread response")


def stream_limit(server):
    peer = Peer(server)
    streams = [peer.open(PUT, end=False) for _ in range(11)]
    TAP.equal((peer.outcome(streams[10]), streams[9].outcome()), (REFUSED_STREAM, None),
              "a stream beyond --max-concurrent-streams is refused")


def threads(server, client):
    peers = [Peer(server) for _ in range(8)]
    streams = [peer.open(WATCH, watch(b"to all")) for peer in peers]
    for peer, stream in zip(peers, streams):
        peer.read_until(lambda s=stream: s.data)
    client.put(b"to all")
    TAP.ok(all(peer.read_until(lambda s=stream: b"to all" in s.data)
               for peer, stream in zip(peers, streams)), "an event reaches clients on all threads")


def handshakes():
    def wake_ups():
        status, = [text for text in server.threads("status") if "t4-grpc" in text]
        return int(status.split("voluntary_ctxt_switches:")[1].split()[0])

    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
            ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    greeting = hello.read()
    with t4test.T4(["--grpc-transport=own"]) as server:
        server.add_tls()
        server.start()
        before = wake_ups()
        replies = {H.Connection(server.tls_port, greeting=greeting).socket.recv(1)
                   for _ in range(50)}
        TAP.ok(replies == {b"\x16"} and wake_ups() - before < 25,
               "TLS handshakes do not involve the thread that serves calls")


# ---- GOAWAY -------------------------------------------------------------------------------------

def turns(server):
    def revision(peer, stream):
        assert peer.outcome(stream) == "0", stream.headers
        return api.PutResponse.FromString(bytes(stream.data[5:])).header.revision

    def race():
        """Returns how many of 300 earlier puts from two other connections go before one put."""
        before = max(revision(peer, peer.call(PUT, put(b"turn"))) for peer in peers)
        server.pause()
        for peer in peers[:2]:
            peer.send(*(peer.frames(PUT, put(b"turn")) for _ in range(150)))
        single = peers[2].open(PUT, put(b"turn"))
        server.resume()
        last = [revision(peer, peer.streams[peer.last]) for peer in peers[:2]]
        return revision(peers[2], single) - before - 1, max(last) - min(last)

    peers = [Peer(server, source=source) for source in ("127.0.0.2", "127.0.0.2", "127.0.0.1")]
    # Sharing lapses after a quiet second, which a busy machine may insert.
    overtaken, spread = min(race() for _ in range(3))
    TAP.ok(overtaken < 50, "a request does not wait for another account's backlog", overtaken)
    TAP.ok(spread < 50, "the connections of one account take turns", spread)
    for peer in peers:
        peer.close()


def expelled(server, client):
    peer = Peer(server)
    peer.send(PING * 5, peer.frames(PUT, put(b"expelled")))
    peer.read_until()
    TAP.equal(peer.goaways, [(0, H.ENHANCE_YOUR_CALM, b"too_many_pings")], "a ping flood is ended")
    client.put(b"after")
    TAP.equal(client.range(b"expelled").count, 0, "a put that the GOAWAY disowns has no effect")
    TAP.ok(metric(server, 't4_http2_ended_total{reason="pings"}') == 1 and
           until(lambda: "too_many_pings" in server.log()), "the server counts and logs it")


def goodbye(server):
    peer = Peer(server)
    peer.sync()
    peer.send(H.frame(H.GOAWAY, 0, 0, u32(peer.last) + u32(NO_ERROR)))
    peer.read_until()
    TAP.equal((peer.goaways, metric(server, 't4_http2_ended_total{reason="protocol"}')), ([], 0),
              "Go's GOAWAY, which names its own last stream, is no protocol error")


def late_data(server):
    peer = Peer(server)
    peer.call(PUT, b"\0" + u32(1 << 30), end=False)
    peer.sync()
    peer.send(H.frame(H.DATA, 0, 1, b"x") * 3000)
    TAP.equal(peer.call(RANGE, get(b"a")).outcome(), "0", "the rest of a refused upload is ignored")


def graceful_stop(server):
    peer, deaf = Peer(server), Peer(server)
    watcher = peer.open(WATCH, watch(b"a"), end=False)
    incomplete = peer.open(PUT, put(b"a")[:-1], end=False)
    peer.read_until(lambda: watcher.data)
    peer.sync()
    deaf.sync()
    server.process.send_signal(signal.SIGTERM)
    peer.read_until(lambda: peer.pings)
    TAP.equal(peer.goaways, [(2**31 - 1, NO_ERROR, b"")], "a stop sends a GOAWAY, then a PING")
    peer.send(peer.frames(PUT, put(b"stop/7")), H.frame(H.PING, H.ACK, 0, b"".join(peer.pings)),
              peer.frames(PUT, put(b"stop/9")))
    peer.read_until()
    deaf.read_until()
    last = peer.goaways[-1][0]  # 5 if this process was too slow for the server
    TAP.ok((last, peer.streams[7].outcome()) in ((7, "0"), (5, None)),
           "the second GOAWAY names the last call that is served", peer.goaways)
    TAP.equal((watcher.outcome(), incomplete.outcome()), ("14", REFUSED_STREAM),
              "a watch gets status 14, and an incomplete put may be retried")
    TAP.equal([goaway[0] for goaway in deaf.goaways], [2**31 - 1, 1],
              "a client that ignores the PING gets both GOAWAYs too")
    TAP.equal(server.wait(), 0, "the server exits cleanly")
    client = Client(server.start().address)
    TAP.equal([kv.key for kv in client.prefix(b"stop/").kvs], [b"stop/7"] * (last == 7),
              "only the puts up to that call took effect")
    client.close()


# ---- greedy clients -----------------------------------------------------------------------------

def interleaved(server):
    """Sends large requests round-robin, as Go's client does, and more than fit in memory."""
    peer, body = Peer(server), H.message(b"\x0a\x01a\x7a" + H.varint(1400000) + bytes(1400000))
    for _ in range(32):
        peer.open(RANGE, end=False)
    sent = dict.fromkeys(range(1, 64, 2), 0)

    def room(number):
        return min(16384, len(body) - sent[number],
                   65535 + peer.streams[number].granted - sent[number],
                   65535 + peer.streams[0].granted - sum(sent.values()))

    def outcomes():
        return {peer.streams[number].outcome() for number in sent}

    while None in outcomes() and peer.read_until(
            lambda: any(map(room, sent)) or None not in outcomes()):
        for number in filter(room, sent):
            part = body[sent[number]:sent[number] + room(number)]
            sent[number] += len(part)
            peer.send(H.frame(H.DATA, H.END_STREAM * (sent[number] == len(body)), number, part))
    TAP.equal(outcomes(), {"0"}, "32 interleaved requests of 1.4 MB wait for memory, and none fails")


def abuse(server):
    abused, bystander = Abused(TAP, server), Peer(server)
    watcher = bystander.open(WATCH, watch(b"at last"))
    before = abused.resident_kib()
    peer = Peer(server)
    peer.send(*[peer.frames(H.request(PUT) + repeated_header(400), end=False)
                for _ in range(1500)])
    peer.sync()
    abused.grown(before, 64, "1,500 calls with 64 KiB of headers each")
    TAP.ok(abused.client.put(b"large", bytes(MIB)), "another client can still put 1 MiB")
    TAP.equal(peer.streams[peer.last - 2].outcome(), "8", "the calls that do not fit get status 8")
    hoarder = peer

    peers = [Peer(server), Peer(server)]
    for peer, calls in zip(peers, (20000, 12000)):
        peer.send(*[peer.frames(RANGE, end=False) for _ in range(calls)])  # so many writes would be refused
        peer.sync()
    TAP.equal([peer.call(RANGE, get(b"a")).outcome() for peer in peers], [None, "0"],
              "when open calls use up the memory, the connection with the most is closed")
    peer.close()

    peer = Peer(server)
    ended = 't4_http2_ended_total{reason="protocol"}'
    while metric(server, ended) == 0 and peer.last < 1000000:
        peer.send(*[peer.frames(PUT, end=False) + H.frame(H.RST_STREAM, 0, peer.last, u32(CANCEL))
                    for _ in range(10000)])
    peer.read_until()
    TAP.equal([goaway[2] for goaway in peer.goaways], [b"too_many_resets"], "rapid reset is ended")
    TAP.equal(hoarder.outcome(hoarder.streams[1]), "8", "stalled requests lose their memory")
    abused.client.put(b"at last")
    TAP.ok(bystander.read_until(lambda: b"at last" in watcher.data), "a watch survives all this")
    abused.client.close()


def slow_reader():
    """Reads one list for longer than the server tolerates a client that reads nothing."""
    with start("--memory-limit=256MiB") as server:
        client, peer = Client(server.address), Peer(server, window=1)
        for i in range(20):
            client.put(b"list%d" % i, bytes(MIB))
        client.close()
        stream = peer.open(RANGE, get(b"list", b"lisu"))
        until(lambda: metric(server, "t4_answers_crowded") == 1)
        for step in range(1, 13):
            peer.grant(1, MIB)
            peer.read_until(lambda n=step: len(stream.data) > n * MIB or stream.reset)
            time.sleep(1)
        peer.grant(1, 20 * MIB)
        return peer.outcome(stream)


def main():
    with concurrent.futures.ThreadPoolExecutor() as pool, \
            start("--threads=3", "--max-concurrent-streams=10") as server, \
            start("--max-request-memory=64MiB", "--max-connections=64") as small:
        slow = pool.submit(slow_reader)
        unfinished = H.Connection(small.port,
                                  greeting=H.PREFACE + H.frame(H.SETTINGS, 0, 0, bytes(6))[:-1])
        client = Client(server.address)
        request_checks(server)
        response_sizes(server, client)
        flow_control(server)
        bandwidth_probes(server, client)
        ends_of_calls(server, client)
        stream_limit(server)
        threads(server, client)
        goodbye(server)
        late_data(server)
        expelled(server, client)
        client.close()
        graceful_stop(server)
        handshakes()
        turns(small)
        interleaved(small)
        abuse(small)
        TAP.ok(unfinished.is_closed(), "a client that never completes its SETTINGS is closed")
        TAP.equal(slow.result(), "0", "a slow reader keeps its call while memory is short")
        TAP.equal(small.stop(), 0, "the abused server exits cleanly")
    TAP.done()


main()
