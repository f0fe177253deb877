#!/usr/bin/env python3
"""565_long_input.t - commands stop reading input that is too long or too deep, and name the limit.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import socket
import subprocess
import sys

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
MIB = 1 << 20
SANITIZED = bool(os.environ.get("T4_SANITIZER"))
NOWHERE = "--endpoints=" + t4test.CLOSED_PORT


def refuses(what, words, said, *, head=b"", endless=b"", within=0, **variables):
    """Repeats `endless` on the standard input, of which the command may take `within` MiB."""
    piece, sent = endless * (MIB // max(len(endless), 1)), 0
    with subprocess.Popen([t4test.T4.binary, *words], cwd=pki.FOLDER, env=dict(pki.ENVIRONMENT, **variables), bufsize=0,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as command:
        with contextlib.suppress(BrokenPipeError):
            command.stdin.write(head)
            while piece and sent <= within * MIB:
                sent += command.stdin.write(piece)
        command.stdin.close()
        text = command.stdout.read().decode(errors="replace")
        _, status, usage = os.wait4(command.pid, 0)
    peak = usage.ru_maxrss // 1024
    print(f"# {what}: {usage.ru_utime + usage.ru_stime:.2f} s of CPU, {peak} MiB")
    TAP.ok(os.waitstatus_to_exitcode(status) in (1, 2) and said in text and sent <= within * MIB
           and (peak < 100 + 2 * within or SANITIZED), f"{what}: {said}", text[:500], sent, peak)


def standard_input(at):
    refuses("a value", ["put", "k", at], "64MiB, the highest --max-request-bytes", endless=b"\0", within=66)
    for what, head, line in (("conditions", b"", b'mod("a") = "1"\n'), ("requests", b"\n", b"put a b\n"), ("other requests", b"\n\n", b"get a\n")):
        refuses(what, ["txn", at], "--max-txn-ops", head=head, endless=line, within=2)
    refuses("long requests", ["txn", at], "--max-request-bytes", head=b"\n", endless=b"put a '%s'\n" % (b"v" * 99999), within=66)
    refuses("one line", ["txn", at], "line 2: the line is longer than the limit of 64MiB", head=b"\nput a ", endless=b"v", within=66)
    refuses("words", ["txn", at], "more than 64 words", head=b"\nput" + b" a" * (4 * MIB) + b"\n")
    refuses("empty lines", ["txn", at], "more than 262144 lines", endless=b"\n", within=1)
    for endless in (b"\n", b"x"):
        refuses("a call's JSON", ["script", "call", "m.f", "-", at], "limit of 4MiB", endless=endless, within=5)
        refuses("a context", ["context", "add", "c", "--from=-"], "limit of 4MiB", endless=endless, within=5, T4CONTEXTS="new")
    refuses("a password", ["get", "k", "--user=u", "--password-file=-", at], "limit of 4KiB", endless=b"x", within=1)
    TAP.equal(pki.t4("get", "", "--prefix", at).stdout, "", "nothing was written")


def broken_input(at):
    """The reader of a socket gets its data, and then an error, if the writer closes it with unread data."""
    theirs, ours = socket.socketpair()
    theirs.send(b"unread")
    ours.send(b"the first half")
    ours.close()
    done = subprocess.run([t4test.T4.binary, "put", "half", at], stdin=theirs, env=pki.ENVIRONMENT, capture_output=True, text=True)
    TAP.ok("cannot read the standard input" in done.stderr and pki.t4("get", "half", at).stdout == "",
           "a value is not stored if reading it fails midway", done)


def files(at):
    for content, said in ((b"[" * 30000, "deeper than 32"), (b"{" * 30000, "deeper than 32"), (b"]" * 9000 + b"[" * 20000, "deeper than 32"),
                          (b"- " * 15000, "deeper than 32"), (b"a: [%s]" % b"".join(b"&a%d ," % i for i in range(2000)), "1000 anchors")):
        pki.write("yaml", content)
        refuses("--config", ["run", "--check", "--config=yaml"], said)
    refuses("--config-file", ["etcd", "--dry-run", "--config-file=yaml"], "1000 anchors")
    for content, said in ((b"[" * 20000, "deeper than 32"), (b"a: [%s]" % (b"a," * 500000), "200000 YAML tokens"), (b" " * 2 * MIB, "larger than")):
        pki.write("yaml", content)
        refuses("the contexts", ["context", "list"], said, T4CONTEXTS="yaml")
    for content, said in ((b"[" * 9999, "too deeply"), (b" " * 5 * MIB, "limit of 4MiB"), (b"[%s{}]" % (b"{}," * MIB), "limit of 500000")):
        pki.write("json", content)
        refuses("a users file", ["auth", "apply", "json", at], said)
    refuses("a context's JSON", ["context", "add", "c", "--from=json"], "limit of 500000", T4CONTEXTS="new")
    refuses("a certificate", ["get", "k", "--cacert=/dev/zero", NOWHERE], "32MiB")


def refusals_of_the_server(at):
    for size in (1_600_000, 3 * MIB, 20 * MIB):  # the service refuses it, or the transport, or gRPC's library
        refuses(f"{size} bytes", ["put", "k", at], "raise the server's --max-request-bytes", head=bytes(size))
    pki.must(pki.t4("put", "large", "v" * 9999, at))
    refuses("the client's limit", ["put", "k", at, "--max-request-bytes=5000"], "this command's --max-request-bytes", head=bytes(9999))
    refuses("a response", ["get", "large", at, "--max-recv-bytes=5000"], "raise --max-recv-bytes")
    pki.must(pki.t4("del", "large", at))
    refuses("65,536 requests", ["txn", at], "raise the server's --max-txn-ops", head=b"\n" + b"get a\n" * 65536 + b"\n\n")


for transport in ("own", "core"):
    with t4test.T4(["--grpc-transport=" + transport]) as server:
        server.start()
        there = "--endpoints=" + server.address
        refusals_of_the_server(there)
        if transport == "own":
            standard_input(there)
            broken_input(there)
            files(there)
TAP.done()
