#!/usr/bin/env python3
"""run.py - runs etcd's own tests against t4, and compares the results with exceptions.txt.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from build import HERE, PACKAGES, VERSION, build

TIMEOUT_SECONDS, HANG_SECONDS = 400, 45
REPEATS = 2
# What each kind of exception allows a test to do.
KINDS: dict[str, set[str]] = {
    "differs": {"fails"}, "internals": {"fails"}, "varies": {"fails", "passes", "skips"},
    "skips": {"skips"}, "not-run": set()}
# The end of the namespaces removes the test's files and processes.
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", """
    ip link set lo up && mount -t tmpfs tmpfs $TMPDIR && mkdir $TMPDIR/state || exit
    "$@"
    status=$?
    tail -v -n 60 $TMPDIR/state/*.log 2>/dev/null
    exit $status""", "sh"]


@dataclass(frozen=True)
class Entry:
    kind: str
    pattern: str  # PACKAGE.TEST or PACKAGE.TEST/SUBTEST
    hangs: bool

    def covers(self, name: str) -> bool:
        return fnmatchcase(name, self.pattern) or fnmatchcase(name, self.pattern + "/*")


@dataclass
class Test:
    folder: Path
    name: str  # PACKAGE.TEST
    entries: list[Entry]
    problem: str = ""
    runs: int = 0


def read_exceptions() -> list[Entry]:
    entries, kind = [], ""
    for line in (HERE / "exceptions.txt").read_text().splitlines():
        if line.startswith(" "):
            entries.append(Entry(kind, line.split()[0], line.endswith(" hangs")))
        elif line and not line.startswith("#") and (kind := line.partition(":")[0]) not in KINDS:
            sys.exit(f"exceptions.txt: a reason must begin with one of {', '.join(KINDS)}: {line}")
    return entries


def find_tests(out: Path, entries: list[Entry]) -> list[Test]:
    tests = []
    for package in PACKAGES:
        folder = out / "tests" / package
        listing = subprocess.check_output([*ISOLATED, out / f"bin/{folder.name}.test", "-test.list=^(Test|Example)"],
                                          cwd=folder, text=True, stderr=subprocess.STDOUT)
        for function in re.findall(r"^(?:Test|Example)\w*$", listing, re.M):
            name = f"{folder.name}.{function}"
            tests.append(Test(folder, name, [e for e in entries if fnmatchcase(name, e.pattern.split("/")[0])]))
    return tests


def innermost(names: set[str]) -> set[str]:
    """A test only repeats the results of its subtests."""
    return {name for name in names if not any(other.startswith(name + "/") for other in names)}


def judge(test: Test, output: str) -> str:
    """Returns what is wrong with a run, or nothing."""
    def named(pattern: str) -> set[str]:
        return {f"{test.folder.name}.{name}" for name in re.findall(pattern + r" +(\S+)", output)}

    if "\nt4 crashed:" in output:
        return "crashes t4"
    if not named("=== RUN"):
        return "does not start"
    failed = innermost(named("=== RUN") - named("--- (?:PASS|SKIP):"))
    result = ("fails" if failed else "skips" if innermost(named("=== RUN")) <= named("--- SKIP:")
              else "passes" if re.search(r"^==> .*\.log <==$", output, re.M) else "starts no t4")
    culprits = failed or {test.name}
    for entry in test.entries:
        if result not in KINDS[entry.kind]:
            return f"{result}, but is listed under '{entry.kind}'"
        if entry.kind != "varies" and not any(map(entry.covers, culprits)):
            return f"does not fail in {entry.pattern}, which is listed"
    unlisted = sorted(name for name in culprits if not any(entry.covers(name) for entry in test.entries))
    return f"{result}, and is not listed: {' '.join(unlisted[:3])}" if result != "passes" and unlisted else ""


def run(out: Path, test: Test) -> None:
    package, function = test.name.split(".")
    seconds = HANG_SECONDS if any(entry.hangs for entry in test.entries) else TIMEOUT_SECONDS
    test.runs += 1
    path = out / f"logs/{test.name}.{test.runs}.log"
    # In this mode a subtest reports at once, so its result survives a later hang.
    with path.open("w") as log:
        subprocess.call([*ISOLATED, out / f"bin/{package}.test", "-test.v=test2json", f"-test.run=^{function}$",
                         f"-test.timeout={seconds}s"], cwd=test.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    test.problem = judge(test, path.read_text(errors="replace"))
    if test.problem:
        print(f"run {test.runs}: {test.name} {test.problem}", flush=True)


def report(tests: list[Test]) -> None:
    columns = ["tests", "pass", *KINDS, "unexpected"]
    rows: dict[str, Counter[str]] = {}
    for test in tests:
        column = "unexpected" if test.problem else test.entries[0].kind if test.entries else "pass"
        rows.setdefault(test.folder.name, Counter()).update(["tests", column])
    rows["all"] = sum(rows.values(), Counter())
    print(f"\n{'etcd ' + VERSION:<14}", *(f"{column:>10}" for column in columns))
    for package, counts in rows.items():
        print(f"{package:<14}", *(f"{counts[column]:>10}" for column in columns))
    for test in tests:
        if test.problem:
            print(f"FAILED: {test.name} {test.problem}")
        elif test.runs > 1:
            print(f"{test.name} needed {test.runs} runs")


def main() -> int:
    parser = argparse.ArgumentParser(description="Runs etcd's own tests against t4.")
    parser.add_argument("--t4", type=Path, required=True, help="the program")
    parser.add_argument("--etcd", type=Path, required=True, help="a folder from regress/etcd/build")
    parser.add_argument("--out", type=Path, required=True, help="the folder for sources, programs and logs")
    parser.add_argument("--jobs", type=int, default=6 * len(os.sched_getaffinity(0)), help="tests that run at once")
    parser.add_argument("words", nargs="*", help="run only the tests whose names match one of these expressions")
    options = parser.parse_args()
    if os.geteuid() != 0 or not all(map(shutil.which, ("go", "ip", "nft", "curl"))):
        sys.exit("etcd's suites need root, go, ip, nft and curl")
    out, t4, etcd = options.out.resolve(), options.t4.resolve(), options.etcd.resolve()
    build(out)
    for program, target in (("etcd", t4), ("etcdctl", etcd / "etcdctl"), ("etcdutl", etcd / "etcdutl")):
        (out / "bin" / program).unlink(missing_ok=True)
        (out / "bin" / program).symlink_to(target)
    shutil.rmtree(out / "logs", ignore_errors=True)
    (out / "logs").mkdir()
    # The caller's variables could configure t4, etcdctl or a proxy.
    for name in set(os.environ) - {"PATH", "HOME"}:
        del os.environ[name]
    # With EXPECT_DEBUG, the end-to-end framework prints what its servers log.
    os.environ.update(TMPDIR="/dev/shm", GOMAXPROCS="1", EXPECT_DEBUG="1")
    # Tests interrupt etcdctl, which would inherit that a background job ignores the signal.
    signal.signal(signal.SIGINT, signal.default_int_handler)

    entries = read_exceptions()
    tests = find_tests(out, entries)
    if stale := set(entries).difference(*(test.entries for test in tests)):
        sys.exit("exceptions.txt names tests that do not exist: " + " ".join(entry.pattern for entry in stale))
    tests = [test for test in tests if re.search("|".join(options.words), test.name)]
    pending = [test for test in tests if all(entry.kind != "not-run" for entry in test.entries)]
    print(f"running {len(pending)} tests; their logs are in {out / 'logs'}", flush=True)
    # Many tests have short deadlines, so they get further chances on a quieter machine. A crash gets none.
    for jobs in [options.jobs] + [max(1, options.jobs // 4)] * REPEATS:
        with ThreadPoolExecutor(jobs) as pool:
            list(pool.map(lambda test: run(out, test), pending))
        pending = [test for test in pending if test.problem not in ("", "crashes t4")]
    report(tests)
    return int(not tests or any(test.problem for test in tests))


if __name__ == "__main__":
    sys.exit(main())
