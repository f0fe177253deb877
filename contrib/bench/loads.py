"""loads.py - the loads, their goals, and how one load is measured.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import dataclasses
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator

import bench
import floor
import setups

import kubetest

Figures = dict[str, float]
SCALE = float(os.environ.get("SCALE", "1"))
DATA = float(os.environ.get("DATA", "1"))
CPU = "server_total_cpu_us_per_op"
SYNCS = "etcd_disk_wal_fsync_duration_seconds_count"
GO_MODES = {"go-get", "go-put", "go-range", "go-page", "go-plane"}
READ_MODES = {"go-get", "go-range", "go-page", "seq-get", "par-get", "range"}


@dataclasses.dataclass
class Load:
    mode: str  # of t4-bench, or with go- of t4-bench-go
    options: dict[str, float | str]
    versions: int = 1
    beside_puts: bool = False
    api_server: bool = False

    def but(self, **options: float | str) -> "Load":
        return dataclasses.replace(self, options=self.options | options)

    def scaled_options(self) -> dict[str, float | str]:
        options = {"keys": 10000, "value_size": 256} | self.options
        for name, factor, least in (("operations", SCALE, 100), ("keys", DATA, 1000), ("pods", DATA, 20),
                                    ("nodes", DATA, 5), ("resources", DATA, 6)):
            if name in options:
                options[name] = max(min(least, options[name]), int(options[name] * factor))
        if "seconds" in options:
            options["seconds"] *= SCALE
        return options

    def obstacle(self, setup: str) -> str | None:
        """Why it cannot run here."""
        if self.mode in GO_MODES and not bench.HAS_GO:
            return "needs Go"
        if self.api_server and not kubetest.find():
            return "needs kube-apiserver in PATH or T4_KUBE_APISERVER"
        if self.api_server and setup == "users":
            return "the API server cannot send a token"
        return None


GET = Load("par-get", dict(operations=30000))
PUT = Load("par-put", dict(operations=30000))
LARGE_PUT = PUT.but(operations=12000, value_size=4096)
RANGE = Load("range", dict(operations=600))
WATCH = Load("watch", dict(operations=300))
GO_GET = Load("go-get", dict(seconds=1.5))
GO_PUT = Load("go-put", dict(operations=40000))  # half a memtable
PAGE = Load("go-page", dict(seconds=1, connections=1, in_flight=1, range_keys=10))

REQUESTS = {
    "put, one by one": Load("seq-put", dict(operations=1500)),
    "put 4 x 16": PUT,
    "put 4 x 16, 4 KiB": LARGE_PUT,
    "get, one by one": Load("seq-get", dict(operations=3000)),
    "get 4 x 16": GET,
    "get 64 x 1": GET.but(connections=64, in_flight=1),
    "get 4 x 16, 4 KiB": GET.but(value_size=4096),
    "mixed 4 x 16": Load("mixed", dict(operations=20000)),
    "txn-cas 4 x 16": Load("txn-cas", dict(operations=15000)),
    "range of 1,000 4 x 16": RANGE,
    "event, 100 watching connections": WATCH.but(operations=2000, in_flight=16, watchers=100),
    "event, 1,000 watchers": WATCH,
    "keepalive 4 x 16": Load("keepalive", dict(operations=50000)),
}
LOADS = REQUESTS | {
    "control plane": Load("go-plane", dict(operations=2000, nodes=500, pods=5000, resources=100)),
    # Slower and smaller, because the API server shares the CPUs and needs far more than the database.
    "API server": Load("go-plane", dict(operations=600, rate=60, nodes=500, pods=1000), api_server=True),
    "Go get 4 x 16": GO_GET,
    "Go put 4 x 16": GO_PUT,
    "Go range of 1,000 4 x 16": Load("go-range", dict(operations=500)),
    "Go put, one by one": GO_PUT.but(operations=1500, connections=1, in_flight=1),
    "Go put 4 x 16, 4 KiB random": GO_PUT.but(operations=12000, value_size=4096, values="random"),
    "Go put 4 x 16, 40 KiB random": GO_PUT.but(keys=1000, operations=4000, value_size=40960, values="random"),
    "range over 31 versions": dataclasses.replace(RANGE, versions=31),
    "gets beside puts": Load("par-get", dict(operations=5000, rate=2000), beside_puts=True),
    "page of 1,000 keys": PAGE.but(keys=1000),
    "page of 1,000,000 keys": PAGE.but(keys=1000000),
}

# The least that etcd's figure may be over t4's.
GOALS = {
    "control plane": {CPU: 3},
    "API server": {CPU: 4},
    "Go get 4 x 16": {CPU: 9},
    "Go put 4 x 16": {CPU: 6},
    "Go range of 1,000 4 x 16": {CPU: 10},
    "put 4 x 16, 4 KiB": {CPU: 3},
    "Go put 4 x 16, 4 KiB random": {CPU: 3},
    "mixed 4 x 16": {CPU: 3.5},
    "txn-cas 4 x 16": {CPU: 4},
    "range over 31 versions": {CPU: 4},
    "gets beside puts": {"p99_us": 4},
}
# The same for the setup three-tls, which is what production runs.
HEADLINE = {"control plane": {CPU: 3.5}, "Go get 4 x 16": {CPU: 7}, "Go put 4 x 16": {CPU: 7}}
LONE_PUT = "Go put, one by one"  # the disk and the client take most of its time, so it is compared with floor.py
OTHER_GOALS = {"put 4 x 16": {CPU: 3}, "get 4 x 16": {CPU: 4}, "get 64 x 1": {CPU: 3},
               "range of 1,000 4 x 16": {CPU: 6}, "event, 100 watching connections": {CPU: 2.5}}
WRITTEN_MOST = {"put 4 x 16, 4 KiB": 3, "Go put 4 x 16, 4 KiB random": 3}
RANDOM = ["Go put 4 x 16, 4 KiB random", "Go put 4 x 16, 40 KiB random"]  # with a bucket, they may cost as much as in etcd
PAGES = ("page of 1,000 keys", "page of 1,000,000 keys")


def tenfold(load: Load, option: str, first: int) -> tuple[Load, Load]:
    return load.but(**{option: first}), load.but(**{option: 10 * first})


GROWTH = {
    "get: 10,000 keys": tenfold(GO_GET, "keys", 10000),
    "put: 10,000 keys": tenfold(GO_PUT, "keys", 10000),
    "range: 10,000 keys": tenfold(RANGE, "keys", 10000),  # the larger one outgrows the cache of excerpts
    "range: 3 versions": tuple(dataclasses.replace(RANGE.but(keys=3000), versions=n) for n in (3, 30)),
    "put: 100 watchers of the key": tenfold(WATCH.but(watch_connections=10), "watchers", 100),
    "put: 300 watchers of other keys": tenfold(GO_PUT.but(operations=15000), "idle_watchers", 300),
    "get: 64 connections": tenfold(GO_GET.but(in_flight=1), "connections", 64),
    "get: 4 KiB": tenfold(GO_GET.but(keys=1000), "value_size", 4096),
    "put: 4 KiB random": tenfold(PUT.but(keys=1000, operations=4000, values="random"), "value_size", 4096),
}
LOADS |= {name + suffix: load for name, pair in GROWTH.items() for suffix, load in zip(("", " x 10"), pair)}
GROUPS = {"requests": list(REQUESTS), "headline": [*HEADLINE, LONE_PUT], "goals": [*GOALS, LONE_PUT, *PAGES],
          "random": RANDOM, "growth": [name + suffix for name in GROWTH for suffix in ("", " x 10")]}


class Client(subprocess.Popen):
    """A load client that has connected and waits for the signal to start."""

    def __init__(self, database: setups.Database, mode: str, options: dict, **environment: str) -> None:
        self.database = database
        program, endpoints = [bench.CLIENT, "--json"], database.endpoints[:1]
        if mode.startswith("go-"):
            program, endpoints = [bench.go_client()], database.endpoints
        super().__init__([*program, "--stepwise", *bench.flags(options | database.access),
                          mode.removeprefix("go-"), ",".join(endpoints)], env=os.environ | environment,
                         stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.read()

    def read(self) -> bytes:
        return self.stdout.readline() or self.fail()

    def fail(self) -> None:
        sys.exit("%s: the load on %s failed. The server's log:\n%s" % (
            bench.NAME, self.database.name, self.database.leader.log_tail()))

    def begin(self) -> None:
        self.stdin.write(b"\n")

    def round(self) -> Figures:
        self.begin()
        figures = json.loads(self.read())
        if figures.get("failed"):
            self.fail()
        return figures

    def __exit__(self, kind: type | None, *exception: object) -> None:
        if kind is not None:
            self.kill()
        super().__exit__(kind, *exception)
        if kind is None and self.returncode > 0:
            self.fail()


class Run:
    """One load on one new database."""

    def __init__(self, load: Load, database: setups.Database) -> None:
        self.load, self.database, self.options = load, database, load.scaled_options()
        self.api_server = self.go_client = None
        database.start()
        environment = {}
        if load.api_server:
            self.start_api_server()
            environment["KUBE_TOKEN"] = self.api_server.token
        if load.mode != "go-plane":
            self.fill()
        elif database.setup == "users":
            self.options["root_token_file"] = os.path.join(database.leader.directory, "root_token_file")
        if load.mode in GO_MODES:  # it runs all rounds; t4-bench runs only one
            self.go_client = database.enter_context(Client(database, load.mode, self.options, **environment))
        database.finish_work()

    def fill(self) -> None:
        mode = "go-fill" if bench.HAS_GO else "fill"
        data = {name: self.options[name] for name in ("keys", "value_size")}
        for _ in range(self.load.versions):
            with Client(self.database, mode, data) as client:
                client.round()

    def start_api_server(self) -> None:
        # The load compacts, so that each round has one compaction. No controller makes service accounts.
        self.api_server = self.database.start_api_server(etcd_compaction_interval=0, disable_admission_plugins="ServiceAccount")
        self.options.update(api_server=self.api_server.url, api_cacert=self.api_server.certificate)

    def counters(self) -> Figures:
        """The API server's histogram starts at 5 ms, so only its sum and count are of use."""
        found = {"syncs": bench.metric(self.database.leader, SYNCS)}
        if self.api_server:
            found["sync_seconds"] = bench.metric(self.database.leader, SYNCS.replace("_count", "_sum"))
            with self.api_server.open("GET", "/metrics") as page:
                text = page.read().decode()
            for part in ("sum", "count"):
                found[part] = sum(map(float, re.findall(
                    r"^etcd_request_duration_seconds_%s\S* (\S+)" % part, text, re.MULTILINE)))
        return found

    @contextlib.contextmanager
    def writer(self) -> Iterator[None]:
        """Puts at full speed. The low priority keeps this client from delaying the reading one."""
        with Client(self.database, "par-put", dict(prefix="write", seconds=3600)) as client:
            os.setpriority(os.PRIO_PROCESS, client.pid, 10)
            try:
                client.begin()
                time.sleep(0.2)
                yield
                if client.poll() is not None:
                    client.fail()
            finally:
                client.kill()

    def round(self) -> Figures:
        database, load = self.database, self.load
        with contextlib.ExitStack() as stack:
            client = self.go_client or stack.enter_context(Client(database, load.mode, self.options))
            if "PERF" in os.environ and database.name == "t4":
                stack.enter_context(setups.profiler(database.leader, os.environ["PERF"]))
            counters, before = self.counters(), database.usage()
            with self.writer() if load.beside_puts else contextlib.nullcontext():
                figures = client.round()
            foreground = database.cpu_seconds() - before["cpu"]
            writes = load.mode not in READ_MODES or load.beside_puts
            used = (database.finish_work() if writes else database.usage()) - before
            counters = {name: value - counters[name] for name, value in self.counters().items()}
        if not load.beside_puts:  # there the puts use most of it
            self.add_costs(figures, foreground, used, counters)
        if load.mode == "seq-put" or load is LOADS[LONE_PUT]:
            figures["floor_p50_us"] = floor.median_us(database.leader.directory, len(database.servers),
                                                      self.options["operations"], 64 + self.options["value_size"])
        return figures

    def add_costs(self, figures: Figures, foreground: float, used: Figures, counters: Figures) -> None:
        n = figures["operations"]
        figures.update({"server_cpu_us_per_op": 1e6 * foreground / n, CPU: 1e6 * used["cpu"] / n,
                        "server_wakeups_per_op": used["wakeups"] / n})
        for name, field in (("server_rss_anon_mib", "RssAnon"), ("server_rss_mib", "VmRSS")):
            figures[name] = bench.process_figure(self.database.leader, "status", field) / 1024
        if self.load.mode.endswith(("put", "cas")):
            figures["puts"] = n - figures.get("lost_races", 0)
        if "puts" in figures:
            figures["bytes_put"] = figures["puts"] * (64 + self.options["value_size"])
            figures["puts_per_sync"] = figures["puts"] / max(1, counters["syncs"])
        if "bytes_put" in figures:
            for name in ("written", "dirtied"):
                figures[name + "_per_byte"] = used[name] / figures["bytes_put"]
        if self.api_server:
            figures["storage_mean_us"] = 1e6 * counters["sum"] / counters["count"]
            figures["storage_sync_us"] = 1e6 * counters["sync_seconds"] / counters["count"]
            figures["storage_requests"] = counters["count"]


def measure(load: Load, names: list[str], setup: str, rounds: int) -> dict[str, list[Figures]]:
    """Returns each database's rounds. They take turns, in reverse order every other round."""
    if bench.HAS_GO:
        bench.go_client()  # builds it before the threads need it
    figures: dict[str, list[Figures]] = {name: [] for name in names}
    with contextlib.ExitStack() as stack:
        databases = [stack.enter_context(setups.Database(name, setup)) for name in names]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            runs = list(pool.map(lambda database: Run(load, database), databases))
        for i in range(rounds):
            for run in runs[::-1 if i % 2 else 1]:
                figures[run.database.name].append(run.round())
    return figures
