#!/usr/bin/env python3
"""Makes random small wrong changes, and finds out which ones the tests catch. See README.md.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import contextlib
import hashlib
import json
import os
import re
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
FAILED_CHECK = re.compile(rb"^not ok (?!.*# TODO).*\n", re.M)
RULES = """
WARN = -w
LIBS += $(CURDIR)/switch.o
LIBT4_LIBS += $(CURDIR)/switch.o
$(plugins): switch.o
switch.o: $(srcdir)/regress/mutation/switch.c
\t$(CC) -O2 -fPIC -fvisibility=hidden -c -o $@ $<
build.flags: | switch.o
mutation-programs: $(call programs_for,$(chosen_tests))
\t@$(call share_tools,../..)
\t$(file >prove.txt,$(prove))$(file >tests.txt,$(chosen_tests))$(file >quick.txt,$(quick_tests))
"""


class Result(NamedTuple):
    passed: bool
    silence: float  # the most seconds between two checks
    reached: list[int]  # the changes that made a difference, or would have; of the drawn ones, the latest first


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
        every = changes.draw(tree, seed, count)
        changes.insert(tree, every)
        with (tree / "Makefile.in").open("a") as makefile:
            makefile.write(RULES)
        (tree / "build/runs").mkdir(parents=True)
        subprocess.run(["../configure", "-q", "--enable-cassert", "--enable-static-grpc"], cwd=tree / "build", check=True)
        plan.write_text(json.dumps(every))
    copy_sources(tree, "regress")
    return [changes.Change(*row) for row in json.loads(plan.read_text())]


def end_test(process: subprocess.Popen[bytes], switches: Path) -> None:
    """Gives the test time to clean up. Its servers have their own process groups, but only they map its switches."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGINT)
        for _ in range(50):
            time.sleep(0.1)
            process.poll()
            os.killpg(process.pid, 0)
        os.killpg(process.pid, signal.SIGKILL)
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if b" %s\n" % bytes(switches) in (folder / "maps").read_bytes():
                os.kill(int(folder.name), signal.SIGKILL)


class Runner:
    """Keeps each catch for good, and what a test has missed until the test's own file changes."""

    def __init__(self, build: Path, count: int, total: int) -> None:
        self.build, self.runs, self.count, self.total, self.is_stopping = build, build / "runs", count, total, False
        # The default formatter for files prints nothing until a test has ended.
        self.prove = ["env", *shlex.split((build / "prove.txt").read_text()), "-v", "--formatter=TAP::Formatter::Console"]
        self.quick = (build / "quick.txt").read_text().split()

    def catcher(self, number: int) -> Path:
        return self.runs / f"{number}.caught"

    def uncaught(self) -> set[int]:
        return {number for number in range(self.count) if not self.catcher(number).exists()}

    def run(self, test: str, active: set[int], limit: float) -> Result:
        """Stops at the first failed check, or after `limit` seconds without a check."""
        switches = self.runs / Path(test).stem
        switches.write_text("".join("!" if number in active else "." for number in range(self.total)))  # see switch.c
        log = Path(f"{switches}-{'several' if len(active) > 1 else min(active, default='correct')}.log")
        with log.open("w") as output:
            process = subprocess.Popen([*self.prove, test], cwd=self.build, env=dict(os.environ, MUTATION_FILE=str(switches)),
                                       stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)
        reached, text, silence, last_check, has_ended = list[int](), b"", 0.0, time.monotonic(), False
        with log.open("rb") as lines:
            while not (has_ended or silence > limit or self.is_stopping or FAILED_CHECK.search(text)):
                time.sleep(0.1)
                has_ended, text = process.poll() is not None, lines.read()
                reached[:0] = [i for i, mark in enumerate(switches.read_text()[:self.count]) if mark in "+*" and i not in reached]
                silence = max(silence, time.monotonic() - last_check)
                if re.search(rb"^ok ", text, re.M):
                    last_check = time.monotonic()
        end_test(process, switches)
        if self.is_stopping:
            raise InterruptedError
        reached += [i for i, mark in enumerate(switches.read_text()) if mark == "+" and i >= self.count]
        return Result(process.wait() == 0, silence, reached)

    def bisect(self, test: str, suspects: set[int], limit: float) -> None:
        suspects = suspects & self.uncaught()
        if not suspects or (result := self.run(test, suspects, limit)).passed:
            return
        if len(suspects) > 1:
            # The culprit was reached, and probably just before the failure.
            likely = [number for number in result.reached if number in suspects] or sorted(suspects)
            part = set(likely[:(len(likely) + 2) // 3])
            self.bisect(test, part, limit)
            self.bisect(test, suspects - part, limit)
        # Neither a flaky test nor a machine that has become busy may catch anything.
        elif self.run(test, set(), limit / 2).passed and not self.run(test, suspects, limit).passed:
            self.catcher(min(suspects)).write_text(Path(test).name)

    def examine(self, test: str) -> list[int] | None:
        """Returns the changes that the test reaches, or None if it fails without them."""
        source = self.build / (test if test.endswith(".t") else f"../{test}.c")
        saved = self.runs / f"{source.stem}-{hashlib.sha256(source.read_bytes()).hexdigest()[:8]}.json"
        with contextlib.suppress(FileNotFoundError, json.JSONDecodeError):
            return list(json.loads(saved.read_text()))
        result = self.run(test, self.uncaught(), 20 if test in self.quick else 150)
        if not result.passed:
            result = self.run(test, set(), 900)
            if not result.passed:
                return None
            self.bisect(test, set(result.reached), 15 + 4 * result.silence)
        saved.write_text(json.dumps(sorted(result.reached)))
        return result.reached


def report(runner: Runner, pool: ThreadPoolExecutor, every: list[changes.Change]) -> bool:
    tests = [test for test in (runner.build / "tests.txt").read_text().split() if not test.endswith(READS_SOURCES)]
    # A failure costs several runs, so the cheap tests get the first try. The Makefile lists the longest first.
    tests = sorted(reversed(tests), key=lambda test: (test not in runner.quick, test.endswith(".t")))
    print(f"running {len(tests)} tests; the logs are in {runner.runs}", flush=True)
    reached, broken = Counter[int](), []
    for done, (test, numbers) in enumerate(zip(tests, pool.map(runner.examine, tests)), 1):
        reached.update(numbers or [])
        if numbers is None:
            broken.append(Path(test).name)
        if done % 20 == 0:
            print(f"after {done} tests, {len(runner.uncaught())} changes are left", flush=True)
    if broken:
        print("left out until the next run, because they failed on the correct code:", *broken)
    totals = Counter({"caught": 0, "survived": 0, "not covered": 0})
    for number, change in enumerate(every[:runner.count]):
        if runner.catcher(number).exists():
            verdict, detail = "caught", " by " + runner.catcher(number).read_text()
        else:
            verdict, detail = ("survived", f" {reached[number]} of the tests") if reached[number] else ("not covered", "")
        print(f"{number:3} {verdict}{detail} ({change.area}): {change.description}")
        totals[verdict] += 1
    print(", ".join(f"{n} {verdict}" for verdict, n in totals.items()))
    gaps = sorted((change for number, change in enumerate(every) if not reached[number]), key=lambda c: (c.path, c.start))
    (runner.runs / "not-covered.txt").write_text("".join(change.description + "\n" for change in gaps))
    print(f"of all {len(every)} possible changes, {len(gaps)} are not covered: see {runner.runs}/not-covered.txt")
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
    every = prepare(tree, args.seed, args.count)
    subprocess.run(["make", "-s", f"-j{cores}", "mutation-programs", "T=" + " ".join(args.words)],
                   cwd=tree / "build", stdout=subprocess.DEVNULL, check=True)
    os.environ.pop("CFLAGS", None)  # they were for configure, not for what the tests compile
    runner = Runner(tree / "build", args.count, len(every))
    with ThreadPoolExecutor(4 * cores) as pool:
        try:
            return 0 if report(runner, pool, every) else 1
        finally:
            runner.is_stopping = True


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as failure:
        sys.exit("mutation: this command failed: " + shlex.join(failure.cmd))
    except KeyboardInterrupt:
        sys.exit("mutation: stopped. The same command continues from here")
