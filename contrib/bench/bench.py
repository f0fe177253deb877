"""bench.py - paths, servers and the load client, for the benchmarks in Python.

Each benchmark takes the build directory (default: build) as its first argument.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import glob
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import time
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
BUILD = os.path.abspath(sys.argv[1] if len(sys.argv) > 1 else "build")
NAME = os.path.basename(sys.argv[0])
os.environ["T4_BUILD_DIR"] = BUILD  # t4test needs it
sys.path.insert(0, os.path.join(HERE, "..", "..", "regress", "lib"))

import t4test  # noqa: E402

START_SECONDS = 900
CLIENT = os.path.join(BUILD, "contrib", "bench", "t4-bench")
# A Go that could build etcd 3.7 can also build our client.
HAS_GO = bool(shutil.which("go")) and os.path.exists(os.path.join(BUILD, "etcd37", "etcd"))


def want(*programs, client=CLIENT):
    """Exits unless the client and these programs exist, and are release builds."""
    status = os.path.join(BUILD, "config.status")
    if os.path.exists(status) and "--enable-cassert" in subprocess.run(
            [status, "--config"], stdout=subprocess.PIPE, text=True, check=True).stdout:
        sys.exit("%s: %s checks its invariants, as the tests want it, and that costs time.  Build it "
                 "without:\n    cd %s && %s/configure && make all test-programs" % (
                     NAME, BUILD, BUILD, os.path.abspath(t4test.SRC_DIR)))
    for program in (client,) + programs:
        if program is None or not os.path.exists(program):
            sys.exit("%s: %s is missing: run contrib/quickstart check-more" % (
                NAME, program or "etcd"))


# ---- servers --------------------------------------------------------------------------------

T4 = t4test.T4


class Etcd(t4test.Etcd):
    """An etcd that syncs its writes, as t4 does."""

    def argv(self):
        return [word for word in super().argv() if word != "--unsafe-no-fsync"]


def versions():
    return "; ".join(subprocess.run([program, "--version"], stdout=subprocess.PIPE, text=True,
                                    check=True).stdout.splitlines()[0]
                     for program in (T4.binary, Etcd.find()))


def metrics(server) -> dict[str, float]:
    """The metrics without labels."""
    address = server.http_address if isinstance(server, Etcd) else server.metrics_address
    with urllib.request.urlopen("http://%s/metrics" % address, timeout=60) as page:
        lines = [line.split() for line in page.read().decode().splitlines() if line[:1].isalpha() and "{" not in line]
    return {words[0]: float(words[1]) for words in lines}


def metric(server, name):
    return metrics(server)[name]


def process_figure(server: t4test.Server, file: str, name: str) -> int:
    """A number from one of the server's files in /proc."""
    with open("/proc/%d/%s" % (server.process.pid, file)) as text:
        return int(text.read().split("\n%s:" % name)[1].split()[0])


def first_read(server, request):
    """Returns the response to a linearizable read, sent as soon as the server listens."""
    import etcdclient
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline and server.running():
        try:
            socket.create_connection(("127.0.0.1", server.port), 1).close()
        except OSError:
            time.sleep(0.005)
            continue
        client = etcdclient.Client(server.address)
        try:
            return client.call("KV/Range", request, timeout=START_SECONDS)
        except etcdclient.grpc.RpcError:
            pass
        finally:
            client.close()
    sys.exit("%s: %s does not start:\n%s" % (NAME, server.name, server.log_tail()))


# ---- the load client --------------------------------------------------------------------------

@functools.cache
def go_client() -> str:
    """Builds goload/ and returns the program. regress/etcd pins the version of etcd's client."""
    subprocess.run(["../go", "build", "-o", CLIENT + "-go",
                    *sorted(glob.glob(os.path.join(HERE, "goload", "*.go")))], check=True,
                   cwd=os.path.join(t4test.SRC_DIR, "regress", "etcd"))
    return CLIENT + "-go"


def flags(options: dict) -> list[str]:
    return ["--" + name.replace("_", "-") + ("" if value is True else "=%s" % value) for name, value in options.items()]


def go_command(server: t4test.Server, mode: str, **options: object) -> list[str]:
    return [go_client(), *flags(options), mode, server.address]


def go_load(server: t4test.Server, mode: str, **options: object) -> dict[str, float]:
    """Runs the Go client to its end, and returns its figures by name."""
    return end_load(server, subprocess.Popen(go_command(server, mode, **options), stdout=subprocess.PIPE,
                                             stderr=subprocess.PIPE, text=True))


def start_load(server, mode, **options):
    """Starts the load client. Options use _ for -, and override the defaults taken from the server."""
    options = dict({"server_pid": server.process.pid}, **options)
    return subprocess.Popen(
        [CLIENT, "--json", *flags(options), mode, server.address],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def end_load(server, client):
    """Waits for the load client, and returns its figures by name."""
    out, complaint = client.communicate()
    if client.returncode != 0:
        sys.exit("%s: %s: %s\n%s" % (NAME, server.name, complaint.strip(), server.log_tail()))
    return json.loads(out)


def load(server, mode, **options):
    return end_load(server, start_load(server, mode, **options))


# ---- results --------------------------------------------------------------------------------------

SAVED: dict[str, dict[str, list[dict]]] = {}


def save(server: str, name: str, rounds: list[dict]) -> None:
    """Adds a load's raw figures to the file that the variable JSON names, if any."""
    SAVED.setdefault(server, {})[name] = rounds
    if "JSON" in os.environ:
        with open(os.environ["JSON"], "w") as out:
            json.dump(SAVED, out, indent=1, skipkeys=True)


def median(rounds, name):
    """The median of one figure over the rounds, or None if no round has it."""
    values = [figures[name] for figures in rounds if name in figures]
    return statistics.median(values) if values else None


def table(head, rows):
    """Formats a table of strings like those in sql-like-docs/guide/performance.md."""
    rows = [head] + rows
    widths = [max(len(row[i]) for row in rows) for i in range(len(head))]
    rows.insert(1, ["-" * width for width in widths])
    for row in rows:
        print("| %s |" % " | ".join(cell.ljust(width) for cell, width in zip(row, widths)))
    print(flush=True)


def figure(value, unit=""):
    """Formats a number with only its meaningful digits."""
    if value is None:
        return ""
    text = format(round(value), ",") if abs(value) >= 100 else "%.*f" % (
        1 if abs(value) >= 10 else 2, value)
    return text + (" " + unit if unit else "")


class Gates:
    """Records the targets, and whether each was met."""

    def __init__(self):
        self.rows = []

    def add(self, what, value, unit="", least=None, most=None):
        """A figure without a bound is only shown."""
        if least is None and most is None:
            self.rows.append([what, "", figure(value, unit), ""])
            return
        met = value >= least if least is not None else value <= most
        self.rows.append([what, "at least %g" % least if least is not None else "at most %g" % most,
                          figure(value, unit), "met" if met else "**missed**"])

    def report(self):
        table(["gate", "wanted", "measured", "verdict"], self.rows)
