#!/usr/bin/env python3
"""550_client.t - the client commands: endpoints, exit statuses and failures.

Covers the choice of endpoint, exit statuses and error messages, a watch whose server is killed,
keepalives, a transaction with truncated input, and complete, damaged or missing snapshots.
551_etcdctl_alike.t compares the output with etcdctl's.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import hashlib
import os
import random
import re
import signal
import socket
import stat
import subprocess
import sys
import tempfile
import time

import grpc

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from running import SECONDS, Running  # noqa: E402
from t4test import CLOSED_PORT  # noqa: E402

TAP = t4test.Tap()
ENVIRONMENT = {name: value for name, value in os.environ.items()
               if not name.startswith(("ETCD", "T4_"))}


def run(*words, stdin=b"", **variables):
    done = subprocess.run([t4test.T4.binary, *words], input=stdin, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, env=dict(ENVIRONMENT, **variables),
                          timeout=SECONDS)
    return done.returncode, done.stdout, done.stderr.decode(errors="replace")


def expect(name, result, status, out=None, err=""):
    TAP.ok(result[0] == status and out in (None, result[1]) and re.search(err, result[2]),
           name, "status %d, wanted %d" % (result[0], status), result[1], result[2])


def running(*words):
    return Running([t4test.T4.binary, *words], ENVIRONMENT)


def endpoints(one):
    there = one.address
    other = t4test.closed_port()
    try:
        default = t4test.closed_port(3379)
        expect("the default endpoint", run("endpoint", "health"), 1, None, default)
    except OSError:  # leave the developer's own server alone
        TAP.ok(b"127.0.0.1:3379" in run("help", "get")[1], "the help names the default endpoint")
    expect("--endpoints", run("put", "e", "1", "--endpoints", there), 0, b"OK\n")
    expect("with a scheme", run("get", "e", "--endpoints=http://" + there), 0, b"e\n1\n")
    expect("T4_ENDPOINTS", run("get", "e", T4_ENDPOINTS=there), 0, b"e\n1\n")
    for name, variable, value in (("a CR", "T4_ENDPOINTS", there + "\r"),
                                  ("a line end", "T4_ENDPOINTS", there + "\n"),
                                  ("a byte-order mark", "\ufeffT4_ENDPOINTS", there + "\r")):
        expect("a variable out of a file, with " + name, run("get", "e", **{variable: value}), 0,
               b"e\n1\n")
    expect("the flag before the variable",
           run("get", "e", "--endpoints=" + there, T4_ENDPOINTS=CLOSED_PORT), 0, b"e\n1\n")
    expect("of several the first that answers",
           run("get", "e", "--dial-timeout=9s", f"--endpoints={CLOSED_PORT},http://{there},{other}"),
           0, b"e\n1\n")
    expect("nobody answers", run("get", "e", f"--endpoints={CLOSED_PORT}"), 1, b"",
           fr"t4 get: .*\n  is a server running at {CLOSED_PORT}\?")
    expect("none of several answers", run("get", "e", f"--endpoints={CLOSED_PORT},{other}"), 1,
           b"", f"running at {other}")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        flags = "--endpoints=127.0.0.1:%d" % silent.getsockname()[1], "--command-timeout=100ms"
        expect("a write that times out may have happened", run("put", "e", "1", *flags), 1, b"", "in time; a write may still")
        for read in ("get e", "member list", "log"):
            expect(read + " times out without talk of a write", run(*read.split(), *flags), 1, b"", "in time; try t4 doctor")
    for wrong in ("nonsense", "http://", "host:port", "127.0.0.1:", "http://a:1/path", "", "a:1,,b:1"):
        expect("no endpoint: %r" % wrong, run("get", "e", "--endpoints=" + wrong), 2, b"", "endpoint")
    expect("status of each", run("endpoint", "health", f"--endpoints={CLOSED_PORT}," + there), 1, None,
           f"{CLOSED_PORT} is unhealthy")
    path = os.path.join(one.directory, "socket")
    with t4test.T4(["--listen=unix:" + path]) as two:
        two.process = subprocess.Popen(
            [two.binary, "run", "--data-dir", two.data_dir, "--listen", "unix:" + path,
             "--metrics-addr=off"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            env=ENVIRONMENT)
        deadline = time.monotonic() + SECONDS
        while run("get", "e", "--endpoints=unix:" + path)[0] != 0 and time.monotonic() < deadline:
            pass
        expect("a unix socket", run("put", "u", "1", "--endpoints=unix:" + path), 0, b"OK\n")


def global_flags(one):
    """etcdctl's variables work, and so do its flags before, between and after the other words."""
    there, at = one.address, "--endpoints=" + one.address
    expect("flags before the command", run(at, "get", "e"), 0, b"e\n1\n")
    expect("and between its words", run(at, "-w", "json", "lease", "--hex", "list"), 0, None)
    expect("ETCDCTL_ENDPOINTS", run("get", "e", ETCDCTL_ENDPOINTS=there), 0, b"e\n1\n")
    expect("T4_ENDPOINTS before it, and before what it says of another server",
           run("get", "e", T4_ENDPOINTS=there, ETCDCTL_ENDPOINTS=CLOSED_PORT, ETCDCTL_CACERT="/ca",
               ETCDCTL_WRITE_OUT="json"), 0, b"e\n1\n")
    expect("ETCDCTL_WRITE_OUT", run("get", "e", "--count-only", ETCDCTL_ENDPOINTS=there,
                                    ETCDCTL_WRITE_OUT="fields"), 0, None)
    expect("a wrong variable", run("get", "e", ETCDCTL_WRITE_OUT="xml"), 2, b"",
           'invalid value "xml" for ETCDCTL_WRITE_OUT')
    expect("--discovery-srv is refused", run("put", "refused", "1", at, "--discovery-srv=example.org"), 2,
           b"", "needs DNS")
    expect("nothing was written then", run("get", "refused", at), 0, b"")
    for flag in ("--insecure-transport", "--insecure-transport=true", "--insecure-discovery",
                 "--insecure-skip-tls-verify=false", "--dial-timeout=9s", "--keepalive-time=1m"):
        expect("%s is taken" % flag, run("get", "e", at, flag), 0, b"e\n1\n")
    expect("--dial-timeout", run("get", "e", f"--endpoints={CLOSED_PORT}", "--dial-timeout=1m"), 1, b"",
           f"no connection to {CLOSED_PORT} could be made")
    expect("a key of 16 KiB", run("put", "K" * 16384, "v", at), 0, b"OK\n")
    expect("a longer key", run("put", "K" * 16385, "v", at), 1, b"", "key is too long")
    run("del", "K" * 16384, at)
    run("put", "large", "v" * 10000, at)
    expect("--max-recv-bytes", run("get", "large", at, "--max-recv-bytes=5000"), 1, b"", "larger than max")
    expect("--max-request-bytes", run("put", "large", "v" * 10000, at, "--max-request-bytes=5000"), 1, b"",
           "larger than max")
    expect("--debug", run("get", "e", at, "--debug"), 0, b"e\n1\n", "/etcdserverpb.KV/Range of %s: code 0" % there)


def silent_server():
    """The client notices a server that goes silent, even to the kernel's probes."""
    with t4test.T4() as one:
        one.start()
        at = "--endpoints=" + one.address
        watch = running("watch", "s", at, "--keepalive-time=1s", "--keepalive-timeout=1s")
        deadline = time.monotonic() + SECONDS
        while watch.lines.empty() and time.monotonic() < deadline:
            run("put", "s", "1", at)
        one.pause()
        TAP.ok("the connection was lost" in watch.take(1, errors=True)[0],
               "a silent server is noticed")
        watch.stop()


def statuses(one):
    at = "--endpoints=" + one.address
    for words, status, err in (
            (["put"], 2, "KEY is missing"), (["put", "k", at], 2, "VALUE is missing"),
            (["get"], 2, "KEY is missing"),
            (["get", "k", "--limit=x", at], 2, 'invalid value "x" for --limit'),
            (["get", "k", "--limit"], 2, "--limit needs a value"),
            (["get", "k", "--nothing"], 2, '"--nothing" is not a flag'),
            (["get", "k", "--rev=1000", at], 1, "future revision"),
            (["get", "k", "--command-timeout=0s", at], 2, 'invalid value "0"'),
            (["put", "k", "v", "--lease=1", at], 1, "requested lease not found"),
            (["watch"], 2, "KEY is missing"), (["lease"], 2, ""), (["lease", "grant", at], 2, "TTL"),
            (["lease", "nothing"], 2, '"nothing" is not a command'),
            (["snapshot", "save"], 2, "FILE is missing"),
            (["compact", "x", at], 2, '"x" is not a revision'), (["endpoint"], 2, ""),
            (["alarm", "list", "x"], 2, "unexpected argument")):
        expect("t4 %s" % " ".join(w for w in words if w != at), run(*words), status, b"", err)
    expect("t4 defrag: one of two answers",
           run("defrag", f"--endpoints={CLOSED_PORT}," + one.address), 1, None,
           fr"Failed to defragment etcd member\[{CLOSED_PORT}\] \(.")
    TAP.ok(re.match(rb"Finished defragmenting etcd member\[%s\]. took [\d.]+ms\n$" % one.address.encode(),
                    run("defrag", f"--endpoints={CLOSED_PORT}," + one.address)[1]),
           "and the error names it")
    expect("a full disk behind the output is a failure", (subprocess.run(
        "%s get '' --prefix %s > /dev/full" % (t4test.T4.binary, at), shell=True, env=ENVIRONMENT,
        stderr=subprocess.DEVNULL, check=False).returncode, None, ""), 1)
    names = re.findall(r"^  (\w+)  ", run("help")[1].decode(), re.M)
    for name in names:
        if name not in ("help", "version"):
            help_of = run("help", name)
            expect("t4 help %s" % name, help_of, 0, None)
            TAP.ok(b"Usage: t4 " + name.encode() in help_of[1], "it has the usage of %s" % name)
    for name in ("put", "get", "del", "txn", "watch", "lease", "compact", "endpoint", "alarm", "defrag",
                 "snapshot", "inspect"):
        TAP.equal(run(name, "--help"), (0, run("help", name)[1], ""), "t4 %s --help is the same" % name)
    binary = bytes(range(256)) * 400
    expect("a value from standard input", run("put", "bin", at, stdin=binary), 0, b"OK\n")
    expect("of any bytes", run("get", "bin", "--print-value-only", at), 0, binary + b"\n")
    expect("--count-only", run("get", "bin", "--prefix", "--count-only", at), 0, b"1\n")


def transactions(one):
    at = "--endpoints=" + one.address
    for cut in (b"", b"\n", b"\nput cut 1\n", b"\nput cut 1\n\n", b"\nput cut 1\n\nput cut 2\n",
                b"\nput cut 1\n\nput cut 2", b"version(\"x\") = \"0\""):
        result = run("txn", at, stdin=cut)
        expect("cut off: %r" % cut, result, 2, b"", "the input ended within")
    for rest in (b"put cut 2\n\n", b" \n\nput cut 2"):
        for flags in ((), ("-i", "--json")):
            expect("text after the third part: %r %s" % (rest, flags), run("txn", at, *flags, stdin=b"\nput cut 1\n\n\n" + rest),
                   2, b"", "comes after the third part: put cut 2")
    for request in (b'put cut {"x": 1}', b"get a b c", b"del a b c"):
        expect("surplus words: %r" % request, run("txn", at, stdin=b"\nput cut 1\n%s\n\n\n" % request), 2, b"", "put quotes around")
    expect("more empty lines are harmless", run("txn", at, stdin=b"\n\n\n\n \r\n\t"), 0, b"SUCCESS\n")
    for rest, status in ((b"", 0), (b"put cut 2\n", 2)):
        with subprocess.Popen([one.binary, "txn", at], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                              stderr=subprocess.DEVNULL, bufsize=0) as waiting:
            waiting.stdin.write(b"\n\n\n" + rest)
            TAP.equal(waiting.wait(timeout=120), status, "a writer need not close its pipe: %r" % rest)
    expect("nothing was done", run("get", "c", "--prefix", at), 0, b"")
    expect("keys of any bytes but zero",
           run("txn", at, stdin=b'value("q\\x01\\"") = ""\n\n\nput "q\\xff\\"" \'a "b" c\'\n\n'), 0,
           b"FAILURE\n\nOK\n")
    expect("as they were written", run("get", b"q\xff\"", at), 0, b'q\xff"\na "b" c\n')
    for name, data in t4test.saved_forms('value("no") = "x"\n\n\nput saved \u00e4\n\n')[1:]:
        wanted = (2, b"", "end in a bare CR") if name == "CR alone" else (0, b"FAILURE\n\nOK\n")
        expect("a file with " + name, run("txn", at, stdin=data), *wanted)
    expect("what is no text", run("txn", at, stdin=b"\n\0p\0u\0"), 2, b"",
           "the standard input, line 2: a NUL byte")
    for request in (b'put q "a', b"put 'q a"):
        expect("an open quote: %r" % request, run("txn", at, stdin=b"\n%s\n\n\n" % request), 2, b"", "close each quote")
    expect("a malformed escape", run("txn", at, stdin=b'\nput "\\q" 1\n\n\n'), 2, b"", "malformed quoted")
    expect("flags in requests", run("txn", at, stdin=b"\nput q 1 --nothing\n\n\n"), 2, b"",
           "is not a flag")


def watching(one):
    """The server is killed during a watch, and comes back."""
    at = "--endpoints=" + one.address
    watch = running("watch", "w", "--prefix", at)
    number, deadline = 0, time.monotonic() + SECONDS
    while watch.lines.empty() and time.monotonic() < deadline:  # until the watch exists
        number += 1
        run("put", "w", "begin", at)
    first = watch.take(3)
    TAP.equal(first, ["PUT", "w", "begin"], "a watch shows what happens")
    run("put", "w", "marker", at)
    got = []
    while got[-1:] != ["marker"] and "(nothing more came)" not in got:
        got += watch.take(1)
    one.kill()
    TAP.ok("the connection was lost" in watch.take(1, errors=True)[0],
           "the watch reports the lost server")
    one.start()
    for value in ("after", "again"):
        run("put", "w", value, at)
    TAP.equal(watch.take(6), ["PUT", "w", "after", "PUT", "w", "again"],
              "the watch resumes after the restart, without gaps or duplicates")
    TAP.equal(watch.stop(), 0, "Ctrl-C ends it with status 0")
    revision = int(re.search(rb'"revision":(\d+)', run("get", "w", "-w", "json", at)[1])[1])
    expect("compact", run("compact", str(revision), at), 0, b"compacted revision %d\n" % revision)
    expect("a watch of what is compacted", run("watch", "w", "--rev=1", at), 1, b"",
           "compacted.*\n.*oldest revision to watch from is %d" % revision)
    expect("compacted twice", run("compact", str(revision), at), 1, b"", "has been compacted")
    watch = running("watch", "--progress-notify", "w", at)
    deadline = time.monotonic() + SECONDS
    while watch.lines.empty() and time.monotonic() < deadline:  # by then it catches signals
        run("put", "w", "x", at)
    TAP.equal(watch.stop(signal.SIGTERM), 0, "so does SIGTERM")


def leases(one):
    at = "--endpoints=" + one.address
    out = run("lease", "grant", "6", at)[1].decode()
    lease = out.split()[1]
    run("put", "l", "v", "--lease=" + lease, at)
    alive = running("lease", "keep-alive", lease, at)
    lines = alive.take(5)
    TAP.ok(all(re.match(r"lease %s keepalived with TTL\(\d+\)$" % lease, line) for line in lines),
           "a lease is kept alive", lines)
    expect("for longer than it had", run("get", "l", at), 0, b"l\nv\n")
    expect("until it is revoked", run("lease", "revoke", lease, at), 0)
    lines, status = [], None
    while not lines or lines[-1].startswith("lease %s keep" % lease):
        lines += alive.take(1)
    status = alive.process.wait(SECONDS)
    TAP.equal((lines[-1], status), ("lease %s expired or revoked." % lease, 0), "which ends it")
    out = run("lease", "grant", "1m40s", "--max-recv-bytes=1Mi", at)[1].decode()
    alive = running("lease", "keep-alive", out.split()[1], at)
    alive.take(1)
    TAP.equal(alive.stop(), 0, "Ctrl-C ends it, too")


class Snapshots(grpc.GenericRpcHandler):
    """A server that sends these parts as its snapshot, and then perhaps an error."""

    def __init__(self):
        self.parts = []
        self.code = None

    def service(self, details):
        if details.method != "/etcdserverpb.Maintenance/Snapshot":
            return None
        return grpc.unary_stream_rpc_method_handler(self.answer)

    def answer(self, _, context):
        for part in self.parts:
            yield b"\x1a" + varint(len(part)) + part + b"\x22\x053.6.0"
        if self.code is not None:
            context.abort(self.code, "cut off")


def varint(number):
    out = b""
    while number > 127:
        out, number = out + bytes([number & 127 | 128]), number >> 7
    return out + bytes([number])


def snapshots():
    folder = tempfile.mkdtemp(prefix="t4test-")
    path = os.path.join(folder, "file")
    handler = Snapshots()
    stub = grpc.server(concurrent.futures.ThreadPoolExecutor(4))
    stub.add_generic_rpc_handlers((handler,))
    at = "--endpoints=127.0.0.1:%d" % stub.add_insecure_port("127.0.0.1:0")
    stub.start()
    data = random.Random(1).randbytes(512 * 300)  # "x" below must differ from what it replaces
    whole = data + hashlib.sha256(data).digest()
    good = (b"Snapshot saved at %s\nServer version 3.6.0\n" % path.encode())
    for name, parts, code, status in (
            ("whole", [whole], None, 0), ("in small parts", [whole[i:i + 7] for i in range(0, 2100, 7)]
                                          + [whole[2100:]], None, 0),
            ("its hash in two parts", [whole[:-5], whole[-5:]], None, 0),
            ("damaged", [b"x" + whole[1:]], None, 1), ("its hash damaged", [whole[:-1] + b"x"], None, 1),
            ("without a hash", [data], None, 1), ("empty", [], None, 1),
            ("short", [whole[:512 * 7 + 32]], None, 1),
            ("cut off", [whole[:5000]], grpc.StatusCode.UNAVAILABLE, 1)):
        handler.parts, handler.code = parts, code
        if os.path.exists(path):
            os.unlink(path)
        result = run("snapshot", "save", path, at)
        expect("a snapshot that comes %s" % name, result, status, b"" if status else good)
        TAP.equal(sorted(os.listdir(folder)), [] if status else ["file"], "leaves what it should")
        if status == 0:
            with open(path, "rb") as saved:
                TAP.ok(saved.read() == whole, "the file is complete")
            TAP.equal(stat.S_IMODE(os.stat(path).st_mode), 0o600, "for its owner only")
    handler.parts, handler.code = [whole], None
    expect("no such folder", run("snapshot", "save", folder + "/no/file", at), 1, b"", "cannot create")
    stub.stop(None)
    with t4test.reference().start() as etcd:
        at = "--endpoints=" + etcd.address
        run("put", "snapshot", "of a real etcd", at)
        expect("of a real etcd", run("snapshot", "save", path, at), 0, None)
        with open(path, "rb") as saved:
            found = saved.read()
        TAP.ok(len(found) % 512 == 32 and hashlib.sha256(found[:-32]).digest() == found[-32:]
               and b"of a real etcd" in found, "it is whole", len(found))
    os.unlink(path)
    os.rmdir(folder)


def main():
    if t4test.subject() is None or t4test.reference() is None:
        TAP.skip_all("no t4, or no etcd to compare with")
    with t4test.T4() as one:
        one.start()
        endpoints(one)
        global_flags(one)
        statuses(one)
        transactions(one)
        watching(one)
        leases(one)
    silent_server()
    snapshots()
    TAP.done()


main()
