"""tables.py - turns the results of `figures` into Markdown, and puts that into a page.

A page marks each place with the lines <!-- make figures: NAME --> and <!-- end of figures -->.

SPDX-License-Identifier: Apache-2.0
"""

import dataclasses
import re
import statistics
from collections.abc import Callable

import bench
from loads import CPU, LONE_PUT, RANDOM

Results = dict[str, dict[str, dict[str, list[dict[str, float]]]]]  # rounds by part, server and load
PAGES = ["sql-like-docs/guide/performance.md", "README.md"]
PLACE = re.compile(r"^(<!-- make figures: ([\w ]+) -->\n).*?^(<!-- end of figures -->)$", re.M | re.S)


@dataclasses.dataclass
class Cell:
    part: str
    load: str
    figure: str
    unit: float = 1
    summary: Callable[[list[float]], float] = statistics.median
    has_etcd: bool = True

    def values(self, results: Results) -> list[str]:
        def value(server: str) -> float:
            part = results.get(self.part + "." + server) or results[self.part]
            return self.summary([figures[self.figure] for figures in part[server][self.load]]) / self.unit

        return [bench.figure(value(server)) for server in ["t4"] + ["etcd"] * self.has_etcd]


def request(load: str) -> list[Cell]:
    return [Cell("three", load, CPU), Cell("three", load, "p50_us", 1000), Cell("three", load, "p99_us", 1000)]


def api(figure: str, unit: float = 1) -> Cell:
    return Cell("api", "API server (three-tls)", figure, unit)


def reads(read: str) -> list[Cell]:
    return [Cell("reads", setup, f"{read}_{rank}_us", 1000) for setup in ("plain", "three-tls") for rank in ("p50", "p99")]


def giant(figure: str, per_server: bool = False) -> list[Cell]:
    return [Cell(nodes, "giant", figure, servers if per_server else 1, has_etcd=nodes != "20000")
            for nodes, servers in (("100000", 1), ("50000", 3), ("20000", 3))]


def pause(cause: str) -> list[Cell]:
    return [Cell(part, cause, "ms", summary=summary) for part in ("lock", "majority") for summary in (statistics.median, max)]


def crashes(figure: str, summary: Callable[[list[float]], float]) -> list[Cell]:
    return [Cell("crashes", elections, figure, summary=summary) for elections in ("lock", "majority")]


def large(figure: str, has_etcd: bool = True) -> Cell:
    return Cell("large", "pods", figure, has_etcd=has_etcd)


def fleet(load: str, figure: str) -> Cell:
    return Cell("fleet", load, figure, has_etcd=load == "planes")


TABLES: dict[str, list[list[str | Cell]]] = {
    "three servers": [
        ["load", "CPU, µs", "p50, ms", "p99, ms"],
        ["simulated control plane", *request("control plane (three-tls)")],
        ["get", *request("Go get 4 x 16 (three-tls)")],
        ["put", *request("Go put 4 x 16 (three-tls)")],
        ["range of 1,000 keys", *request("Go range of 1,000 4 x 16 (three-tls)")],
        ["put, one at a time", *request(LONE_PUT + " (three-tls)")]],
    "kubernetes": [
        ["", "real API server", "100,000 nodes, one server", "50,000 nodes, three", "20,000 nodes, three"],
        ["writes a second, offered", "", "13,333", "6,667", "2,667"],
        ["writes a second, completed", "", *giant("writes_per_s")],
        ["CPU per request, µs", api(CPU), *giant("server_us")],
        ["p50 of a write, ms", api("update_p50_us", 1000), *giant("p50_ms")],
        ["p99 of a write, ms", api("update_p99_us", 1000), *giant("p99_ms")],
        ["p99 to a watcher, ms", api("watch_p99_us", 1000), *giant("watch_p99_ms")],
        ["storage latency, ms", api("storage_mean_us", 1000), "", "", ""],
        ["memory of a server, MiB", api("server_rss_anon_mib"), *giant("anon_mib", per_server=True)]],
    "reads": [
        ["read", "one server: p50, ms", "p99", "three with TLS: p50, ms", "p99"],
        ["get", *reads("get")],
        ["get with `resourceVersion=0`", *reads("stale_get")],
        ["list", *reads("list")],
        ["list with `resourceVersion=0`", *reads("stale_list")]],
    "failover": [
        ["the leader", "default: median, ms", "longest", "majority: median, ms", "longest"],
        ["freezes", *pause("freeze")],
        ["stops (SIGTERM)", *pause("SIGTERM")],
        ["hands over (move-leader)", *pause("move-leader")]],
    "crashes": [
        ["after kill -9 of the leader", "default", "majority"],
        ["pause: median, ms", *crashes("pause_ms", statistics.median)],
        ["pause: longest, ms", *crashes("pause_ms", max)],
        ["failed writes per crash", *crashes("failed", statistics.mean)],
        ["miscounted writes per crash", *crashes("miscounted", statistics.mean)]],
    "large databases": [
        ["", "at 10 GB"],
        ["first 500 keys of the list and its count, ms", large("first page, ms")],
        *([figure, large(figure)] for figure in (
            "CPU per loaded key, µs", "CPU per update, µs", "written to the disk per update, KB", "p99 of a write, ms",
            "longest wait of a write, ms", "first read after a restart, s")),
        ["peak memory during the updates, MiB", large("peak anonymous memory during updates, MiB")],
        ["first read on an empty disk, s", large("first read on an empty disk, s", has_etcd=False)],
        ["first 500 keys after that read, s", large("first page there, s more", has_etcd=False)]],
    "fleets": [
        ["", "result"],
        ["an idle control plane: CPU, ms a second", fleet("planes", "CPU, ms a second")],
        ["an idle control plane: memory, MiB", fleet("planes", "memory, MiB")],
        ["a server is killed: until all 100 write again, s", fleet("failover", "seconds")],
        ["`t4 database create`, s", fleet("three servers", "create")],
        ["first read after sleep, s", fleet("three servers", "first read after sleep")],
        ["one server with 10,000 sleeping databases: memory for each, KiB", fleet("sleepers", "KiB")],
        ["a start of that server, s", fleet("sleepers", "start")]],
    "losses": [
        ["setup", "figure", "result"],
        ["three servers", "pause for move-leader, ms", pause("move-leader")[0]],
        ["one, with a bucket", "put, one at a time: p50, ms", Cell("bucket", LONE_PUT + " (bucket)", "p50_us", 1000)],
        ["one, with a bucket", "put of 40 KiB, random: CPU, µs", Cell("bucket", RANDOM[1] + " (bucket)", CPU)],
        ["one, built-in store", "put of 40 KiB, random: CPU, µs", Cell("built-in", RANDOM[1], CPU)],
        ["one, built-in store", "put of 4 KiB, random: written per byte", Cell("built-in", RANDOM[0], "written_per_byte")],
        ["one, built-in store", "put: written per byte", Cell("built-in", "Go put 4 x 16", "written_per_byte")],
        ["one, built-in store", "disk space for 10 GB after the updates, GB", large("on the disk after the updates, GB")]],
}
RUN = ("Measured on {date}: t4 {t4}, beside etcd {etcd}, with kube-apiserver {kubernetes}.\n"
       "Servers and clients shared an otherwise idle machine with {machine}.\n"
       "CPU steal was at most {stolen}% in each benchmark.")
SUMMARY = """\
| | t4 | etcd |
|---|---|---|
| a get through the Kubernetes API server, while others write | {} ms | {} ms |
| the pause in writes after the leader's process crashes | {} ms | {} ms |
| with 10 GB of data, the first read after a start on an empty disk | {} s | needs a snapshot or its peers |
| the same after a restart on its own disk | {} s | {} s |
| the servers' CPU time for a request through the API server | {} µs | {} µs |"""
QUOTED = [Cell("reads", "three-tls", "get_p50_us", 1000), crashes("pause_ms", statistics.median)[0],
          large("first read on an empty disk, s", has_etcd=False), large("first read after a restart, s"), api(CPU)]


def table(rows: list[list[str | Cell]], results: Results) -> str:
    head, *body = ("| %s |" % " | ".join(cell if isinstance(cell, str) else " / ".join(cell.values(results)) for cell in row)
                   for row in rows)
    return "\n".join([head, "|---" * len(rows[0]) + "|", *body])


def texts(results: Results, about: dict[str, str]) -> dict[str, str]:
    """The text for each place."""
    return {"run": RUN.format(**about), **{name: table(rows, results) for name, rows in TABLES.items()},
            "summary": SUMMARY.format(*(value for cell in QUOTED for value in cell.values(results)))}


def some_texts(results: Results, about: dict[str, str]) -> dict[str, str]:
    """Only the tables that these parts can fill. The page's top describes another run, so each names its own."""
    return {name: table(rows, results) + "\n\n" + RUN.format(**about) for name, rows in TABLES.items()
            if all(isinstance(cell, str) or cell.part in results for row in rows for cell in row)}


def fill(page: str, by_place: dict[str, str]) -> str:
    return PLACE.sub(lambda place: "%s\n%s\n\n%s" % (place[1], by_place[place[2]], place[3]) if place[2] in by_place else place[0], page)
