"""embedded.py - builds and runs the same jobs on libt4 in C, Python and Go.

Each program takes a job, a number of keys and a directory, and prints the job's CPU time in milliseconds.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys
from pathlib import Path

import bench
from features.run import Run

import gotest
import t4test

HERE, TOP = Path(__file__).parent, Path(t4test.SRC_DIR)


def build(r: Run) -> dict[str, list[str]]:
    """Returns the command of each language."""
    include, link = "-I%s/src/include" % TOP, ["-L" + bench.BUILD, "-Wl,-rpath," + bench.BUILD, "-lt4"]
    r.execute([os.environ.get("CC", "gcc"), t4test.C_STANDARD, "-O2", "-o", "jobs-c", str(HERE / "jobs.c"), include, *link])
    shutil.copytree(TOP / "contrib/python", r.folder / "python")
    r.execute([sys.executable, "python/build_t4.py", str(TOP / "src/include"), bench.BUILD])
    programs = {"C": ["./jobs-c"], "Python": ["PYTHONPATH=python", sys.executable, str(HERE / "jobs.py")]}
    if gotest.has_go():
        r.file("t4.pc", "Name: t4\nDescription: t4\nVersion: 0\nCflags: %s\nLibs: %s\n" % (include, " ".join(link)))
        r.execute(["env", "PKG_CONFIG_PATH=%s" % r.folder, "go", "build", "-C", str(TOP / "contrib/go"),
                   "-o", str(r.folder / "jobs-go"), str(HERE / "go/jobs.go")])
        programs["Go"] = ["./jobs-go"]
    return programs


def libt4(r: Run) -> None:
    """20,000 keys of 200 bytes"""
    n = r.count(20000)
    for language, program in (programs := build(r)).items():
        def run(command: list[str], job: str) -> float:
            return float(r.execute(["env", "T4_PLUGIN_DIR=%s/plugins" % bench.BUILD, *command, job, str(n), "data-" + language]))

        def measure(job: str) -> None:
            r.now.cpu_ms = run(program, job)

        r.row("transactions", language, None, lambda: measure("transactions"))
        run(programs["C"], "defragment")  # otherwise only the smaller size would be read from the memtable
        with r.reading():
            for job in ("gets", "list") if language == "Go" else ("gets", "list", "iterate"):  # Go has no iterator
                r.row(job, language, None, lambda: measure(job))
