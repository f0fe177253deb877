"""run.py - servers, commands and measurements for one group of `breadth` at one size.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import collections
import contextlib
import dataclasses
import http.client
import json
import os
import pty
import random
import re
import select
import subprocess
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import bench
import setups

import authtest
import clustertest
import fleettest
import storetest
import t4test
from etcdclient import Client, grpc

LATENCY_MS = 25
REPEATS, ENOUGH_MS = 5, 200  # a job that changes nothing runs this often, or until it has used this much
PATIENCE = 600  # seconds for one request or command
Pairs = Iterable[tuple[str, str]]


@dataclasses.dataclass
class Figures:
    cpu_ms: float = 0  # of the servers and the command
    server_ms: float = 0
    memory_mb: float = 0
    requests: int = 0
    rounds: int = 0  # requests in sequence
    silence: float = 0  # a command's longest time without output, in seconds
    items: int = 0
    is_urgent: bool = False  # it lists or checks branches or databases, for which there is a goal in seconds


Rows = dict[tuple[str, str], Figures]


def b64(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def anonymous_mb(pid: int) -> float:
    with contextlib.suppress(OSError):
        if found := re.search(r"RssAnon:\s*(\d+)", Path("/proc/%d/status" % pid).read_text()):
            return int(found[1]) / 1024
    return 0


class Subject:
    """One or more servers of t4 or etcd, with clients of the first."""

    def __init__(self, servers: list[t4test.Server], stores: list[storetest.Store]) -> None:
        self.servers, self.stores, self.server = servers, stores, servers[0]
        self.is_t4 = not isinstance(self.server, t4test.Etcd)
        self.client = Client(self.server.address)
        self.metadata: list[tuple[str, str]] = []
        self.headers: dict[str, str] = {}
        self.connection = http.client.HTTPConnection(self.server.address, timeout=PATIENCE)

    def named(self, interface: str) -> str:
        return interface if self.is_t4 else "etcd " + interface

    def pids(self) -> list[int]:
        return [server.process.pid for server in self.servers if server.running()]

    def slow_down(self) -> None:
        for store in self.stores:
            store.control("latency %d" % LATENCY_MS)

    def settle(self) -> None:
        """Waits until the work in the background is over, for at most ten seconds."""
        for _ in range(200):
            before = sum(map(setups.process_seconds, self.pids()))
            time.sleep(0.05)
            if sum(map(setups.process_seconds, self.pids())) - before < 0.002 and not any(
                    server.is_awake() for server in self.servers):
                return

    def http(self, method: str, path: str, body: object = None) -> bytes:
        """Unlike the tests' client, it keeps its connection. A path without a leading slash is one of REST."""
        if self.connection.sock and select.select([self.connection.sock], [], [], 0)[0]:
            self.connection.close()  # the server has closed an idle connection
        self.connection.request(method, path if path[0] == "/" else "/t4/v1/" + path,
                                body if body is None or isinstance(body, str) else json.dumps(body), self.headers)
        response = self.connection.getresponse()
        data = response.read()
        if response.status >= 300:
            raise RuntimeError("%d %s" % (response.status, data[-300:].decode(errors="replace")))
        return data

    def pages(self, path: str) -> None:
        token = ""
        while (page := json.loads(self.http("GET", path + token))).get("next"):
            token = "&token=" + urllib.parse.quote(page["next"])

    def grpc_pages(self, key: bytes, end: bytes, limit: int) -> None:
        revision = 0
        while (page := self.client.range(key, end, limit=limit, revision=revision)).more:
            key, revision = page.kvs[-1].key + b"\0", revision or page.header.revision

    def gateway_pages(self, key: bytes, end: bytes, limit: int) -> None:
        request = {"key": b64(key), "range_end": b64(end), "limit": limit}
        while (page := json.loads(self.http("POST", "/v3/kv/range", request))).get("more"):
            request["key"] = b64(base64.b64decode(page["kvs"][-1]["key"]) + b"\0")
            request.setdefault("revision", page["header"]["revision"])

    def stream(self, method: str, path: str, body: object, marker: bytes, count: int) -> None:
        """Reads a streamed response until the marker has appeared `count` times."""
        with contextlib.closing(http.client.HTTPConnection(self.server.address, timeout=PATIENCE)) as connection:
            connection.request(method, path, json.dumps(body) if body else None)
            response, tail = connection.getresponse(), b""
            while count > 0:
                if not (data := response.read1(1 << 20)):
                    raise RuntimeError("the stream has ended")
                count -= (tail + data).count(marker)
                tail = (tail + data)[1 - len(marker):]

    def calls(self, method: str, requests: Iterable[dict], window: int = 64) -> None:
        """Makes gRPC calls, with that many in flight."""
        waiting: collections.deque[grpc.Future] = collections.deque()
        for fields in requests:
            if len(waiting) == window:
                waiting.popleft().result()
            waiting.append(self.client.begin(method, authtest.request(method, **fields), PATIENCE, metadata=self.metadata))
        for call in waiting:
            call.result()

    def puts(self, pairs: Pairs, window: int = 64) -> None:
        self.calls("KV/Put", ({"key": key.encode(), "value": value.encode()} for key, value in pairs), window)

    def fill(self, pairs: Pairs, lease: int = 0) -> None:
        """Puts the keys in transactions of 64."""
        ops = [{"request_put": {"key": key.encode(), "value": value.encode(), "lease": lease}} for key, value in pairs]
        self.calls("KV/Txn", ({"success": ops[i:i + 64]} for i in range(0, len(ops), 64)), 8)

    def revision(self) -> int:
        return self.client.range(b"-").header.revision


class Run(contextlib.ExitStack):
    def __init__(self, size: float, seed: int) -> None:
        super().__init__()
        self.size, self.random = size, random.Random(seed)
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="t4test-")))
        self.rows: Rows = {}
        self.failures: list[str] = []
        self.stores: list[storetest.Store] = []
        self.items, self.now, self.child, self.repeats = 0, Figures(), 0, 1

    # ---- data

    def count(self, usual: int) -> int:
        """Scales a number, which becomes the number of items of the following rows."""
        self.items = max(round(usual * self.size), 4)
        return self.items

    def value(self, i: int, size: int = 200) -> str:
        return '{"id": %d, "city": "c%d", "pad": "%s"}' % (i, i % 100, self.random.randbytes(size // 2 - 20).hex())

    def numbered(self, prefix: str, n: int, size: int = 200) -> Pairs:
        return (("%s%08d" % (prefix, i), self.value(i, size)) for i in range(n))

    def file(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return str(self.folder / name)

    # ---- servers

    def subject(self, servers: list[t4test.Server], stores: list[storetest.Store]) -> Subject:
        subject = Subject(servers, stores)
        self.stores += stores
        self.callback(subject.client.close)
        self.callback(subject.connection.close)
        return subject

    def t4(self, *options: str) -> Subject:
        store = self.enter_context(storetest.DirStore().count_rounds())
        return self.subject([self.enter_context(bench.T4([*store.options(), *options])).start()], [store])

    def fleet(self) -> Subject:
        fleet = fleettest.Fleet()
        fleet.options.append("--plugin-option=" + fleet.store.count_rounds().settings[-1])
        return self.subject([self.enter_context(fleet)], [fleet.store])

    def both(self, *options: str) -> Iterator[Subject]:
        """Yields t4, and then etcd if it has been built. Both answer a write once it is on their disk."""
        yield (subject := self.t4("--wal-sync-upload=false", *options))
        subject.server.kill()
        if t4test.Etcd.find():
            yield self.subject([(etcd := self.enter_context(bench.Etcd(options))).start()], [])
            etcd.kill()

    def clusters(self) -> Iterator[Subject]:
        """The same with three servers. The clients talk to a follower."""
        cluster = self.enter_context(clustertest.Cluster())
        for server in (servers := [cluster.add() for _ in range(3)]):
            server.options.append("--plugin-option=" + server.store.count_rounds().settings[-1])
            server.start(wait=False)
        yield self.subject(cluster.settle()[::-1], [server.store for server in servers])
        t4test.kill_together(servers)
        if t4test.Etcd.find():
            servers = setups.EtcdCluster().settle()
            yield self.subject([self.enter_context(server) for server in servers[::-1]], [])

    # ---- commands

    def execute(self, argv: list[str], stdin: str = os.devnull, until: bytes = b"") -> bytes:
        """Runs a command with standard error on a terminal, until it ends or prints that text. Returns its last output."""
        master, terminal = pty.openpty()
        with tempfile.TemporaryFile() as out, open(stdin) as source, open(master, "rb", 0) as errors, open(terminal, "wb"):
            child = subprocess.Popen(argv, stdin=source, stdout=out, stderr=terminal, cwd=self.folder)
            self.child, said, written, tail, is_stopped = child.pid, b"", 0, b"", False
            began = spoke = time.monotonic()
            while True:
                pid, status, usage = os.wait4(child.pid, os.WNOHANG)
                text = errors.read(65536) if select.select([errors], [], [], 0 if pid else 0.01)[0] else b""
                now, size = time.monotonic(), os.fstat(out.fileno()).st_size
                self.now.silence = max(self.now.silence, now - spoke)
                if text or size > written:
                    said, written, spoke, tail = said + text, size, now, os.pread(out.fileno(), 2000, max(0, size - 2000))
                if pid:
                    break
                if (is_stopped := is_stopped or bool(until and until in tail)) or now - began > PATIENCE:
                    os.kill(child.pid, 9)
        child.returncode, self.child = os.waitstatus_to_exitcode(status), 0
        self.now.cpu_ms += 1000 * (usage.ru_utime + usage.ru_stime)
        if child.returncode != 0 and not is_stopped and "doctor" not in argv:  # it fails if it has advice
            raise RuntimeError("exit status %d: %s" % (child.returncode, said[-300:].decode(errors="replace")))
        return tail

    def ask(self, s: Subject, words: str, stdin: str = os.devnull, until: bytes = b"") -> None:
        program = bench.T4.binary if s.is_t4 else os.path.join(t4test.ETCD_DIR, "etcdctl")
        self.execute([program, *words.split(), "--endpoints=" + s.server.address, "--command-timeout=%ds" % PATIENCE], stdin, until)

    # ---- rows

    def attempt(self, what: str, job: Callable[[], object]) -> bool:
        try:
            job()
        except (RuntimeError, OSError, grpc.RpcError, http.client.HTTPException) as error:
            self.failures.append("%s: %s" % (what, " ".join(str(error).split())[:400]))
            return False
        return True

    def requests(self) -> tuple[int, int]:
        return sum(len(store.requests()) for store in self.stores), sum(store.rounds() for store in self.stores)

    @contextlib.contextmanager
    def reading(self) -> Iterator[None]:
        """The rows within change nothing, so a short one can be repeated to get above the noise."""
        self.repeats = REPEATS
        yield
        self.repeats = 1

    def row(self, job: str, interface: str, s: Subject | None, work: Callable[[], object]) -> Figures:
        runs: list[Figures] = []
        while len(runs) < self.repeats and sum(run.cpu_ms for run in runs) < ENOUGH_MS:
            if not self.attempt("%s, %s" % (job, interface), lambda: runs.append(self.measure(s, work))):
                return Figures()
        median = self.rows[job, interface] = sorted(runs, key=lambda run: run.cpu_ms)[len(runs) // 2]
        median.memory_mb = runs[0].memory_mb  # later runs reuse it
        return median

    def measure(self, s: Subject | None, work: Callable[[], object]) -> Figures:
        def memory() -> float:
            return sum(map(anonymous_mb, [*pids, self.child]))

        def sample() -> None:
            while not done.wait(0.02):
                now.memory_mb = max(now.memory_mb, memory() - base)

        if s:
            s.settle()
        pids, done = s.pids() if s else [], threading.Event()
        now = self.now = Figures(items=self.items)
        base, before, began = memory(), self.requests(), {pid: setups.process_seconds(pid) for pid in pids}
        (sampler := threading.Thread(target=sample, daemon=True)).start()
        try:
            work()
        finally:
            done.set()
            sampler.join()
        now.server_ms = 1000 * sum(setups.process_seconds(pid) - began.get(pid, 0) for pid in (s.pids() if s else []))
        now.cpu_ms += now.server_ms
        now.requests, now.rounds = (after - earlier for after, earlier in zip(self.requests(), before))
        self.now = Figures()
        return now

    def command(self, s: Subject, words: str, job: str = "", stdin: str = os.devnull, until: bytes = b"") -> Figures:
        return self.row(job or words, "command" if s.is_t4 else "etcdctl", s, lambda: self.ask(s, words, stdin, until))

    def offline(self, words: str, job: str = "", store_of: Subject | None = None) -> Figures:
        store = store_of.stores[0].options() if store_of else []
        return self.row(job or words, "no server", None, lambda: self.execute([bench.T4.binary, *words.split(), *store]))

    def rest(self, s: Subject, job: str, method: str, path: str, body: object = None, times: int = 1) -> Figures:
        return self.row(job, "REST", s, lambda: [s.http(method, path, body) for _ in range(times)])

    def pages(self, s: Subject, job: str, path: str) -> Figures:
        return self.row(job, "REST", s, lambda: s.pages(path))

    def gateway(self, s: Subject, job: str, path: str, **body: object) -> Figures:
        return self.row(job, s.named("gateway"), s, lambda: s.http("POST", "/v3/" + path, body))

    def grpc(self, s: Subject, job: str, method: str, requests: Iterable[dict], window: int = 64) -> Figures:
        return self.row(job, s.named("gRPC"), s, lambda: s.calls(method, requests, window))
