#!/usr/bin/env python3
"""965_loads.t - the loads of contrib/bench/compare run, count deferred work, and notice errors.

The loads are tiny, and no figure is compared with a goal.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import io
import os
import runpy
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test

BENCH = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "contrib", "bench")
sys.path.insert(0, BENCH)
sys.argv[1:] = [t4test.BUILD_DIR]
os.environ.update(SCALE="0.001", DATA="0.001", SERVERS="t4 etcd")

import bench  # noqa: E402
import loads  # noqa: E402
import setups  # noqa: E402
import tables  # noqa: E402

TAP = t4test.Tap()


def control_plane():
    with setups.Database("t4", "users") as database:
        run = loads.Run(loads.LOADS["control plane"].but(operations=200000, rate=2000), database)
        figures = [run.round(), run.round()][1]
        expected = dict(update=106, create=40, delete=10, get=41, list=2, count=1, relist=1, compact=1,
                        expire=1, watch=3 * 146)
        TAP.equal({verb: figures[verb + "_operations"] for verb in expected}, expected,
                  "the control plane sends its mix, and three watchers receive each write")
        sizes = [len(kv.value) for kv in database.admin.prefix(b"/registry/").kvs]
        TAP.ok(400 < min(sizes) < 600 and 9000 < max(sizes) < 11000, "objects have 0.5 to 10 KiB", sizes)

        database.admin.put(b"/registry/pods/team-00/other")
        try:
            with database:
                run.round()
        except SystemExit:
            pass
        TAP.equal(run.go_client.returncode, 1, "an unexpected event fails the load")


def requests():
    with setups.Database("t4", "tls") as database:
        run = loads.Run(loads.LOADS["put 4 x 16"], database)
        before = bench.metric(database.leader, "t4_log_index")
        figures = run.round()
        done = [bench.metric(database.leader, "t4_%s_index" % stage)
                for stage in ("engine_flushed", "store", "checkpoint")]
        TAP.ok(min(done) >= before + figures["operations"], "a round ends with a flush, upload and checkpoint", done)
        TAP.ok(figures[loads.CPU] > figures["server_cpu_us_per_op"] > 0, "the total includes them", figures)

        if not bench.HAS_GO:
            return
        for mode in ("go-put", "go-get", "go-range", "go-page"):
            with loads.Client(database, mode, dict(keys=1000, range_keys=10, operations=20, idle_watchers=2)) as client:
                TAP.equal(client.round()["operations"], 20, mode)
        wrong = subprocess.run([bench.go_client(), "--keys=1001", "--range-keys=10", "page", database.leader.address],
                               capture_output=True, text=True, check=False)
        TAP.ok(wrong.returncode == 1 and "expected 10 of" in wrong.stderr, "a wrong count fails the load", wrong)


def three_servers():
    with setups.Database("t4", "three-tls") as database:
        figures = loads.Run(loads.LOADS[loads.LONE_PUT if bench.HAS_GO else "put, one by one"], database).round()
        flushed = [bench.metric(server, "t4_engine_flushed_index") for server in database.servers]
        TAP.ok(min(flushed) > figures["operations"], "a round on three servers ends with a flush on each", flushed)
        TAP.ok(figures["floor_p50_us"] > 0 and figures["server_wakeups_per_op"] > 2,
               "a lone put on three servers with TLS has its floor and its wake-ups", figures)


def giant():
    os.environ.update(MEMBERS="3", NODES="300", LOAD_SECONDS="1.5", RATES="5", KILL="1")
    script = runpy.run_path(os.path.join(BENCH, "giant"))
    figures, = script["measure"]("t4", "lock")
    with contextlib.redirect_stdout(io.StringIO()) as out:
        script["report"]({"t4": [figures]})
    TAP.equal(sum(figures[name] for name in ("operations", "failed", "conflicts")), 299, "the giant load sends its mix")
    TAP.ok(script["damage"](figures) == 0 and figures["watch_operations"] >= 3 * figures["operations"],
           "a killed leader loses none of its writes and events", out.getvalue())


def verdicts():
    compare = runpy.run_path(os.path.join(BENCH, "compare"))
    names = ["max_us", "floor_p50_us", *compare["COLUMNS"].values(), *compare["PLANE_COLUMNS"].values()]
    servers = {"t4": [dict.fromkeys(names, n) for n in (1, 4, 90)], "etcd": [dict.fromkeys(names, 20)]}
    with contextlib.redirect_stdout(io.StringIO()) as out:
        for setup in ("plain", "three-tls"):
            compare["report"](dict.fromkeys(loads.LOADS, servers), setup)
    text = " ".join(out.getvalue().split())
    for row in ("control plane: CPU, etcd / t4 | at least 3 | 5.00 | met",
                "Go get 4 x 16: CPU, etcd / t4 | at least 9 | 5.00 | **missed**",
                "control plane: CPU, etcd / t4 | at least 3.5 | 5.00 | met",
                "Go get 4 x 16: CPU, etcd / t4 | at least 7 | 5.00 | **missed**",
                "4 KiB random: written per byte | at most 3 | 4.00 | **missed**"):
        TAP.ok(row in text, "the report has: " + row, out.getvalue())


def written_page():
    results = {}
    cells = [cell for rows in tables.TABLES.values() for row in rows for cell in row if not isinstance(cell, str)]
    for cell in cells:
        for server, values in ("t4", (9000, 1000, 2000)), ("etcd", (6000, 6000, 6000)):
            rounds = results.setdefault(cell.part, {}).setdefault(server, {}).setdefault(cell.load, [{}, {}, {}])
            for figures, value in zip(rounds, values):
                figures[cell.figure] = value
    about = dict.fromkeys(["date", "t4", "etcd", "kubernetes", "machine", "stolen"], "")
    texts = tables.texts(results, about)
    place = "<!-- make figures: %s -->\nstale\n<!-- end of figures -->\n"
    page = tables.fill('![CPU](cpu.svg "CPU, µs")\n\n' + place % "three servers" + "prose\n" + place % "failover", texts)
    TAP.ok("| get | 2,000 / 6,000 | 2.00 / 6.00 |" in page and "| freezes | 2,000 / 6,000 | 9,000 / 6,000 |" in page,
           "a written page has medians and maxima in their units, with t4's first", page)
    TAP.ok("prose" in page and "stale" not in page and tables.fill(page, texts) == page, "only its marked places change", page)
    some = tables.fill(place % "reads" + place % "failover", tables.some_texts({"reads": results["reads"]}, about))
    TAP.ok("| list | 2.00 / 6.00 |" in some and some.count("stale") == some.count("Measured on") == 1,
           "one part fills only its own table, and dates it", some)
    TAP.ok(all(cell in cells for cell in tables.QUOTED), "the summary quotes only the tables")
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "page.md").write_text(page, "utf-8")
        subprocess.run([os.path.join(BENCH, "charts"), folder + "/page.md"], check=True)
        TAP.ok(">3.0×<" in Path(folder, "cpu.svg").read_text("utf-8"), "its chart shows the new ratio")


def charts():
    done = subprocess.run([os.path.join(BENCH, "charts"), "--check"], capture_output=True, text=True)
    TAP.ok(done.returncode == 0, "the manual's charts match its tables", done.stderr)


if bench.HAS_GO:
    control_plane()
else:
    TAP.diag("no Go here, so only the C client is tested")
requests()
three_servers()
verdicts()
written_page()
charts()
if bench.HAS_GO:
    giant()
TAP.done()
