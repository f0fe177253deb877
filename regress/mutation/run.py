#!/usr/bin/python3
"""Makes random small wrong changes, and runs the tests that cover each. See README.md.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import contextlib
import hashlib
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True

import changes  # noqa: E402

TOP = Path(__file__).resolve().parents[2]
READS_SOURCES = ("_structure.t", "_harness.t", "_error_text.t", "_lint.t", "_configure.t")
RULES = """
LIBS += $(CURDIR)/switch.o
LIBT4_LIBS += $(CURDIR)/switch.o
$(plugins): switch.o
switch.o: $(srcdir)/regress/mutation/switch.c
\t$(CC) -O2 -fPIC -fvisibility=hidden -c -o $@ $<
build.flags: | switch.o
mutation-programs: $(call programs_for,$(chosen_tests))
\t@$(call share_tools,../..)
\t$(file >prove.txt,$(prove))$(file >tests.txt,$(chosen_tests))
"""


class Result(NamedTuple):
    passed: bool
    seconds: float
    marks: str  # see switch.c


def copy_sources(tree: Path, folder: str) -> None:
    names = subprocess.check_output(["git", "ls-files", "-zco", "--exclude-standard", folder], cwd=TOP, text=True)
    for name in names.split("\0"):
        if (TOP / name).is_file():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(TOP / name, tree / name)


def prepare(tree: Path, seed: int, count: int) -> list[changes.Change]:
    """A later run keeps the first one's code and changes, but takes today's tests."""
    plan = tree / "changes.json"
    if not plan.exists():
        shutil.rmtree(tree, ignore_errors=True)
        copy_sources(tree, ".")
        chosen = changes.draw(tree, seed, count)
        changes.insert(tree, chosen)
        with (tree / "Makefile.in").open("a") as makefile:
            makefile.write(RULES)
            makefile.writelines(f"{change.path[:-2]}.o: private WARN = -w\n" for change in chosen)
        (tree / "build/runs").mkdir(parents=True)
        subprocess.run(["../configure", "-q", "--enable-cassert", "--enable-werror"], cwd=tree / "build", check=True)
        plan.write_text(json.dumps(chosen))
    copy_sources(tree, "regress")
    return [changes.Change(*row) for row in json.loads(plan.read_text())]


def end_test(process: subprocess.Popen[bytes], switches: Path) -> None:
    """Gives the test time to clean up. Its servers have their own process groups, but only they map its switches."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGINT)
        for _ in range(10):
            time.sleep(1)
            process.poll()
            os.killpg(process.pid, 0)
        os.killpg(process.pid, signal.SIGKILL)
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if b" %s\n" % bytes(switches) in (folder / "maps").read_bytes():
                os.kill(int(folder.name), signal.SIGKILL)


class Runner:
    """Runs tests, and keeps each result until the test's own file changes."""

    def __init__(self, build: Path, count: int) -> None:
        self.build, self.count, self.is_stopping = build, count, False
        self.prove = ["env", *shlex.split((build / "prove.txt").read_text())]

    def execute(self, test: str, switches: Path, limit: float) -> Result:
        began = time.monotonic()
        with switches.with_suffix(".log").open("w") as log:
            process = subprocess.Popen([*self.prove, test], cwd=self.build, env=dict(os.environ, MUTATION_FILE=str(switches)),
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)
        while process.poll() is None and time.monotonic() - began < limit and not self.is_stopping:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(1)
        end_test(process, switches)
        if self.is_stopping:
            raise InterruptedError
        return Result(process.wait() == 0, time.monotonic() - began, switches.read_text())

    def run(self, test: str, number: int | None, attempt: int, limit: float) -> Result:
        source = self.build / (test if test.endswith(".t") else f"../{test}.c")
        digest = hashlib.sha256(source.read_bytes()).hexdigest()[:8]
        switches = self.build / f"runs/{'correct' if number is None else number}-{source.stem}-{digest}-{attempt}"
        saved = switches.with_suffix(".json")
        with contextlib.suppress(FileNotFoundError, json.JSONDecodeError):
            return Result(*json.loads(saved.read_text()))
        switches.write_text("".join("!" if i == number else "." for i in range(self.count)))
        result = self.execute(test, switches, limit)
        saved.write_text(json.dumps(result))
        return result

    def confirmed(self, test: str, number: int | None = None, limit: float = 3600) -> Result:
        """A test must fail twice, so that a flaky one catches nothing."""
        first = self.run(test, number, 1, limit)
        return first if first.passed else self.run(test, number, 2, limit)

    def judge(self, number: int, correct: dict[str, Result]) -> tuple[str, str]:
        covering = sorted((r.seconds, test) for test, r in correct.items() if r.passed and r.marks[number] == "+")
        for seconds, test in covering:
            if not self.confirmed(test, number, 60 + 5 * seconds).passed:
                return "caught", " by " + Path(test).name
        return ("survived", f" {len(covering)} of the tests") if covering else ("not covered", "")


def report(runner: Runner, pool: ThreadPoolExecutor, chosen: list[changes.Change]) -> bool:
    tests = [test for test in (runner.build / "tests.txt").read_text().split() if not test.endswith(READS_SOURCES)]
    print(f"running {len(tests)} tests on the correct code; the logs are in {runner.build}/runs", flush=True)
    correct = dict(zip(tests, pool.map(runner.confirmed, tests)))
    if broken := [Path(test).name for test in tests if not correct[test].passed]:
        print("left out, because they fail on the correct code:", *broken)
    totals = Counter({"caught": 0, "survived": 0, "not covered": 0})
    for number, (verdict, detail) in enumerate(pool.map(lambda n: runner.judge(n, correct), range(len(chosen)))):
        print(f"{number:3} {verdict}{detail} ({chosen[number].area}): {chosen[number].description}", flush=True)
        totals[verdict] += 1
    print(", ".join(f"{n} {verdict}" for verdict, n in totals.items()))
    return not broken


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=60)
    parser.add_argument("words", nargs="*", help="use only the tests with one of these in their names")
    args = parser.parse_args()
    for name in ("MAKEFLAGS", "MAKELEVEL", "SEED", "COUNT", "T"):  # some tests run make themselves
        os.environ.pop(name, None)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    tree, cores = Path.cwd() / f"mutation-{args.seed}-{args.count}", len(os.sched_getaffinity(0))
    chosen = prepare(tree, args.seed, args.count)
    subprocess.run(["make", "-s", f"-j{cores}", "mutation-programs", "T=" + " ".join(args.words)],
                   cwd=tree / "build", stdout=subprocess.DEVNULL, check=True)
    runner = Runner(tree / "build", len(chosen))
    with ThreadPoolExecutor(2 * cores) as pool:
        try:
            return 0 if report(runner, pool, chosen) else 1
        finally:
            runner.is_stopping = True


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as failure:
        sys.exit("mutation: this command failed: " + shlex.join(failure.cmd))
    except KeyboardInterrupt:
        sys.exit("mutation: stopped. The same command continues from here")
