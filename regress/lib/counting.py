"""counting.py - counts the instructions and system calls of requests, so that the machine's speed and load do not matter.

The server runs under callgrind, which shows it the same processor on every x86-64 machine with AVX2. The counts
cover all threads and libraries. Four things keep noise out of them:

- preload/still_time.c stops all periodic work, and lets the clocks advance only with the requests.
- Each request arrives in one piece, and only when every thread sleeps. So nothing is batched.
- The cost of an empty window is subtracted.
- A figure comes from the second cheapest of several windows, so no single window can move it.

Flushes, uploads and other work that follows many requests are not counted.

Entry points: Counted, Caller, measure(), build_key().

SPDX-License-Identifier: Apache-2.0
"""

import collections
import contextlib
import itertools
import os
import platform
import random
import re
import socket
import struct
import subprocess
from pathlib import Path

import hpack

import http2
import t4test
from etcdclient import api

WINDOWS = 7
REQUESTS = 16  # in each window
KEYS = 64
SMALL, POD = 256, 4096  # bytes of a value
PRELOAD = os.path.join(t4test.BUILD_DIR, "regress/preload/still_time.so")
# These enter the kernel only under valgrind, or for the preloaded library.
IN_VDSO = {"clock_gettime", "gettimeofday", "time", "getcpu"}


class Cost:
    """Instructions by "file:function", and system calls by name."""

    def __init__(self, instructions, calls):
        self.instructions, self.calls = instructions, calls

    def minus(self, other, divisor=1):
        def each(ours, theirs):
            return collections.Counter({name: (ours[name] - theirs[name]) / divisor
                                        for name in ours.keys() | theirs.keys() if ours[name] != theirs[name]})
        return Cost(each(self.instructions, other.instructions), each(self.calls, other.calls))

    def totals(self):
        return round(self.instructions.total()), round(self.calls.total(), 2)

    def describe(self, functions):
        return "\n".join([", ".join("%.3g %s" % (n, name) for name, n in self.calls.most_common()),
                          *("%7.0f %s" % (n, where) for where, n in self.instructions.most_common(functions))])


def by_function(profile):
    """Sums the instructions of a callgrind profile by "file:function", without the callees'."""
    counts, now, is_call = collections.Counter(), {}, False
    for line in profile.splitlines():
        if found := re.match(r"f([lien])=(.*)", line):
            now["function" if found[1] == "n" else "file"] = found[2]
        elif re.match(r"[\d+*-]", line) and not is_call:
            counts["%(file)s:%(function)s" % now] += int([*line.split(), 0][1])
        is_call = line.startswith("calls=")
    return counts


class Counted(t4test.T4):
    """A server under callgrind."""

    def __init__(self, options=()):
        # valgrind has too little address space for the default map. The default of --threads depends on the machine.
        super().__init__(["--plugin-option=lmdb.map_size=1GiB", "--grpc-transport=own", "--threads=1", *options],
                         {"LD_PRELOAD": PRELOAD + " " + t4test.SPARSE_RESERVE, "STILL_TIME_SOCKET": "windows"})
        self.windows, self.traced = None, 0

    def argv(self):
        return ["valgrind", "--tool=callgrind", "--callgrind-out-file=counts", "--dump-before=end_window",
                "--compress-strings=no", "--trace-syscalls=yes", "--log-file=trace", "--fair-sched=yes", "--vgdb=no",
                *super().argv()]

    def start(self, wait=True):
        with socket.socket(socket.AF_UNIX) as listener, contextlib.chdir(self.directory):  # the full path may be too long
            listener.bind("windows")
            listener.listen()
            listener.settimeout(t4test.START_SECONDS)
            super().start(wait=False)
            self.wait_ready(5 * t4test.START_SECONDS)
            self.windows = listener.accept()[0]
        return self

    def end_window(self):
        """Returns the cost of everything since the last call."""
        self.wait_idle()
        self.windows.sendall(b".")
        assert self.windows.recv(1), "the server has ended:\n" + self.log_tail()
        self.wait_idle()
        dump, = Path(self.directory).glob("counts.*")
        instructions = by_function(dump.read_text())
        dump.unlink()
        with open(os.path.join(self.directory, "trace"), "rb") as trace:
            trace.seek(self.traced)
            text = trace.read()
        self.traced += len(text)
        names = re.findall(r"SYSCALL\[\d+,\d+\]\(\d+\) (?:sys_)?(\w+)", text.decode(errors="replace"))
        return Cost(instructions, collections.Counter(name for name in names if name not in IN_VDSO))


class Caller(http2.Connection):
    """Sends the headers that etcd's Go client sends. A gRPC library would add pings and split its writes at random."""

    SECONDS = 300

    def __init__(self, server, token=None):
        wide = 1 << 30
        super().__init__(server.port, self.SECONDS, http2.PREFACE + http2.frame(http2.SETTINGS, payload=struct.pack(">HI", 4, wide)))
        self.wait(http2.SETTINGS, self.SECONDS)
        self.send(http2.frame(http2.SETTINGS, http2.ACK), http2.frame(http2.WINDOW_UPDATE, payload=struct.pack(">I", wide)))
        self.encoder, self.streams, self.stream = hpack.Encoder(), itertools.count(1, 2), 0
        self.metadata = [("client-api-version", "3.7.0"), *([("token", token)] if token else [])]

    def frames_of(self, method, request, flags=http2.END_STREAM):
        stream = self.stream = next(self.streams)
        headers = self.encoder.encode([
            (":method", "POST"), (":scheme", "http"), (":path", "/etcdserverpb." + method), (":authority", "127.0.0.1:2379"),
            ("content-type", "application/grpc"), ("user-agent", "grpc-go/1.80.0"), ("te", "trailers"),
            ("grpc-accept-encoding", "gzip"), ("grpc-timeout", "%du" % (99999999 - stream)), *self.metadata])
        return (http2.frame(http2.HEADERS, http2.END_HEADERS, stream, headers) +
                http2.frame(http2.DATA, flags, stream, http2.message(request.SerializeToString())))

    def receive(self, kind):
        data = b""
        while len(data) < 5 or len(data) < 5 + struct.unpack_from(">I", data, 1)[0]:
            frame = self.next(self.SECONDS)
            assert frame and not (frame[0] == http2.HEADERS and frame[1] & http2.END_STREAM and frame[2] == self.stream), \
                "the call ended without a response: %r" % (frame,)
            if frame[0] == http2.DATA:
                data += frame[3]
        return kind.FromString(data[5:])

    def call(self, method, request, kind):
        self.send(self.frames_of(method, request))
        return self.receive(kind)


class Load:
    """The requests. Each checks its response, because a refusal would look cheap."""

    def __init__(self, server, token):
        self.server, self.token, self.caller = server, token, Caller(server, token)
        self.random, self.revisions, self.watcher = random.Random(1), {}, None
        self.small_keys = itertools.cycle(b"/registry/leases/kube-node-lease/node-%04d" % i for i in range(KEYS))
        self.pod_keys = itertools.cycle(b"/registry/pods/default/web-%04d" % i for i in range(KEYS))

    def burst(self):
        """Leaves the server with spare calls. Otherwise their number would depend on how often start() had to ask."""
        self.caller.send(*(self.caller.frames_of("KV/Range", api.RangeRequest(key=b"/registry/health")) for _ in range(REQUESTS)))
        for _ in range(REQUESTS):
            self.caller.receive(api.RangeResponse)

    def put(self):
        request = api.PutRequest(key=next(self.small_keys), value=self.random.randbytes(SMALL))
        assert self.caller.call("KV/Put", request, api.PutResponse).header.revision

    def get(self):
        assert self.caller.call("KV/Range", api.RangeRequest(key=next(self.small_keys)), api.RangeResponse).count == 1

    def update(self):
        key = next(self.pod_keys)
        response = self.caller.call("KV/Txn", api.TxnRequest(
            compare=[api.Compare(key=key, target=api.Compare.MOD, mod_revision=self.revisions.get(key, 0))],
            success=[api.RequestOp(request_put=api.PutRequest(key=key, value=self.random.randbytes(POD)))],
            failure=[api.RequestOp(request_range=api.RangeRequest(key=key))]), api.TxnResponse)
        assert response.succeeded
        self.revisions[key] = response.header.revision
        if self.watcher:
            event, = self.watcher.receive(api.WatchResponse).events
            assert event.kv.mod_revision == self.revisions[key] and len(event.prev_kv.value) == POD

    def watch(self):
        self.watcher = Caller(self.server, self.token)
        self.watcher.send(self.watcher.frames_of("Watch/Watch", api.WatchRequest(create_request=api.WatchCreateRequest(
            key=b"/registry/pods/", range_end=b"/registry/pods0", prev_kv=True)), flags=0))
        assert self.watcher.receive(api.WatchResponse).created


def per_request(server, request):
    def window(requests):
        for _ in range(requests):
            server.wait_idle()
            request()
        return server.end_window()

    def second_cheapest(windows):
        return Cost(*(sorted(counts, key=collections.Counter.total)[1]
                      for counts in ([w.instructions for w in windows], [w.calls for w in windows])))

    window(KEYS)  # creates the keys, and fills the caches
    empty = second_cheapest([window(0) for _ in range(3)])
    windows = [window(REQUESTS) for _ in range(WINDOWS)]
    return second_cheapest(windows).minus(empty, REQUESTS)


def measure(server, token=None):
    """Returns the Cost of each operation by its name. An event costs what its watcher adds to an update."""
    server.end_window()
    load = Load(server, token)
    load.burst()
    costs = {name: per_request(server, getattr(load, name)) for name in ("put", "get", "update")}
    load.watch()
    costs["event"] = per_request(server, load.update).minus(costs["update"])
    load.watcher.close()
    load.caller.close()
    return costs


def build_key():
    """Names all that changes the counts, other than t4's sources."""
    def output(*command):
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()

    words = Path(t4test.BUILD_DIR, "build.flags").read_text().split("|")[0].split()
    compiler = list(itertools.takewhile(lambda word: not word.startswith("-"), words))
    flags = [word for word in words if re.match(r"-(O|m|f(?!\w+-prefix-map)|DT4_ASSERTIONS|D_FORTIFY)", word)]
    libraries = ["%s-%s" % (name, *output("pkg-config", "--modversion", name)) for name in ("libnghttp2", "libprotobuf-c")]
    features = set(Path("/proc/cpuinfo").read_text().split()) & {"avx2"}
    return " ".join([platform.machine(), *features, "%s-%s" % (os.path.basename(compiler[-1]), output(*compiler, "-dumpversion")[0].split(".")[0]),
                     "-".join(platform.libc_ver()), *libraries, *flags])
