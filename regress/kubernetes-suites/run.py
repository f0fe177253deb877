#!/usr/bin/env python3
"""run.py - runs Kubernetes' own tests on `t4 etcd`, and those that fail on etcd too.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import batched
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
# Below test/integration. Those that rely most on the store come first, because the time may run out.
PACKAGES = """apiserver etcd apimachinery apiserver/storage controlplane/transformation conformance client controlplane
    garbagecollector namespace staleness storageversion storageversionmigrator dryrun events secrets examples
    controlplane/audit""".split()
CONFORMANCE_PROGRAMS = ["kube-apiserver", "kube-controller-manager", "kubectl", "test/e2e"]
CONFORMANCE_BATCH = 15  # tests for each start of a control plane
TIMEOUT_SECONDS = 1200
VERDICTS = ["passes", "skips", "varies", "fails on both", "FAULT", "not run"]
# The end of the namespaces removes the test's files and processes. An API server wants a default route, which leads nowhere.
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", """
    ip link set lo up; ip link add here up type veth peer name there; ip link set there up
    ip address add 192.0.2.2/24 dev here; ip route add default via 192.0.2.1
    mount -t tmpfs tmpfs $TMPDIR; "$@"; exit""", "sh"]


@dataclass(frozen=True)
class Test:
    package: str
    function: str

    def __str__(self) -> str:
        return f"{self.package}.{self.function}"


class Suites:
    def __init__(self, options: argparse.Namespace) -> None:
        self.version, self.programs, self.out = options.kubernetes, options.programs.resolve(), options.out.resolve()
        self.deadline = time.monotonic() + 60 * options.minutes
        self.journal = self.out / "results.jsonl"
        self.source = self.out / f"source/k8s.io/kubernetes@v{self.version}"
        if not options.resume:
            self.journal.unlink(missing_ok=True)
            shutil.rmtree(self.out / "logs", ignore_errors=True)
        (self.out / "logs").mkdir(parents=True, exist_ok=True)
        self.journal.touch()
        self.verdicts: dict[str, str] = dict(map(json.loads, self.journal.read_text().splitlines()))
        for server, program in ("t4", options.t4), ("etcd", options.etcd):
            link = self.out / server / "etcd"
            link.parent.mkdir(exist_ok=True)
            link.unlink(missing_ok=True)
            link.symlink_to(program.resolve(strict=True))
        self.copy_module("k8s.io/kubernetes@v" + self.version, self.source)
        self.copy_module("k8s.io/api@v0" + self.version[1:], self.source / "staging/src/k8s.io/api")
        # The server for custom resources keeps its certificates here.
        (self.source.parent / "apiextensions-apiserver@v0.0.0/pkg/cmd/server/testing/testdata").mkdir(parents=True, exist_ok=True)

    def copy_module(self, module: str, folder: Path) -> None:
        """The tests write beside their sources, which Go's cache forbids."""
        if not folder.exists():
            found = json.loads(subprocess.check_output(["go", "mod", "download", "-json", module], cwd="/"))
            folder.parent.mkdir(parents=True, exist_ok=True)
            subprocess.run(["cp", "-rT", "--no-preserve=mode", found["Dir"], self.out / "new"], check=True)
            (self.out / "new").rename(folder)

    def seconds_left(self) -> float:
        return self.deadline - time.monotonic()

    def packages(self) -> list[str]:
        top = self.source / "test/integration"
        below = {str(file.parent.relative_to(top)) for file in top.glob("apiserver/**/*_test.go")}
        return PACKAGES + sorted(below - set(PACKAGES))

    def tests(self, package: str) -> list[Test]:
        """From the sources, so that we can also name those that were never compiled."""
        if package == "conformance":
            wanted = "|".join(line for line in (HERE / "conformance.txt").read_text().splitlines() if line and line[0] != "#")
            specs = yaml.safe_load((self.source / "test/conformance/testdata/conformance.yaml").read_text())
            return [Test(package, spec["codename"]) for spec in specs if re.search(wanted, spec["codename"])]
        return [Test(package, name) for file in sorted((self.source / "test/integration" / package).glob("*_test.go"))
                if not re.search(r"^//go:build (?!.*(linux|!))", text := file.read_text(), re.M)
                for name in re.findall(r"^func (Test\w+)\(\w+ \*testing\.T\)", text, re.M)]

    def build(self, package: str) -> None:
        programs = CONFORMANCE_PROGRAMS if package == "conformance" else ["test/integration/" + package]
        subprocess.run([HERE / "../node/build-kubernetes", self.version, self.programs, *programs], check=True)

    def call(self, server: str, command: list[str | Path], folder: Path, log: Path) -> int:
        # Other variables could configure t4 or a proxy. The TEST ones lead to the sources of a program built with -trimpath.
        environment = {name: value for name, value in os.environ.items() if name in ("T4_BUILD_DIR", "PYTHONDONTWRITEBYTECODE")} | dict(
            PATH=f"{self.out / server}:{self.programs}:{os.environ['PATH']}", TMPDIR="/dev/shm", HOME="/dev/shm",
            TEST_SRCDIR=str(self.out), TEST_WORKSPACE="source")
        with log.open("w") as out:
            try:
                return subprocess.call([*ISOLATED, *command], cwd=folder, env=environment, stdin=subprocess.DEVNULL,
                                       stdout=out, stderr=out, timeout=self.seconds_left())
            except subprocess.TimeoutExpired:
                raise TimeoutError from None

    def attempt(self, server: str, tests: list[Test], label: str) -> dict[Test, str]:
        """Each result is "passed", "skipped" or something else. Raises TimeoutError at the deadline."""
        if self.seconds_left() <= 0:
            raise TimeoutError
        first = tests[0]
        log = self.out / "logs" / ("%s.%s.log" % (re.sub(r"[^\w.]+", "-", str(first))[:200], label))
        if first.package == "conformance":
            report = log.with_suffix(".json")
            report.unlink(missing_ok=True)
            # Ginkgo's own text of a test has its tags in other places.
            focus = ["--ginkgo.focus=" + ".*".join(map(re.escape, words_of(test.function))) + r"( \[.*)?$" for test in tests]
            self.call(server, [sys.executable, HERE / "conformance.py", self.programs / "test/e2e.test", *focus,
                               f"--ginkgo.timeout={TIMEOUT_SECONDS}s", f"--ginkgo.json-report={report}"], self.source, log)
            specs = json.loads(report.read_text())[0]["SpecReports"] if report.exists() else []
            states = {words_of(" ".join([*(spec["ContainerHierarchyTexts"] or []), spec["LeafNodeText"]])): spec["State"]
                      for spec in specs if spec["NumAttempts"] > 0}
            return {test: states.get(words_of(test.function), "failed") for test in tests}
        status = self.call(server, [self.programs / f"test/integration/{first.package}.test", "-test.v", f"-test.run=^{first.function}$",
                                    f"-test.timeout={TIMEOUT_SECONDS}s"], self.source / "test/integration" / first.package, log)
        found = re.search(rf"^--- (PASS|SKIP): {first.function} ", log.read_text(errors="replace"), re.M)
        return {first: "failed" if status != 0 or not found else "passed" if found[1] == "PASS" else "skipped"}

    def judge(self, test: Test, result: str) -> str:
        """Many tests have short deadlines, so a fault must fail twice, with a pass on etcd in between."""
        if result in ("passed", "skipped"):
            return "passes" if result == "passed" else "skips"
        if self.attempt("etcd", [test], "etcd")[test] != "passed":
            return "fails on both"
        return "varies" if self.attempt("t4", [test], "t4-again")[test] == "passed" else "FAULT"

    def run(self, tests: list[Test]) -> None:
        try:
            for test, result in self.attempt("t4", tests, "t4").items():
                verdict = self.verdicts[str(test)] = self.judge(test, result)
                with self.journal.open("a") as journal:
                    journal.write(json.dumps([str(test), verdict]) + "\n")
                print(f"{verdict}: {test}", flush=True)
        except TimeoutError:
            pass  # the report lists them as not run


def words_of(text: str) -> tuple[str, ...]:
    return tuple(re.sub(r"\[.*?\]", " ", text).split())


def report(suites: Suites, tests: dict[str, list[Test]]) -> bool:
    """Prints the results. Returns True if the tests found no faults."""
    verdicts = {test: suites.verdicts.get(str(test), "not run") for some in tests.values() for test in some}
    rows = {package: Counter(verdicts[test] for test in some) for package, some in tests.items() if some}
    rows["all"] = Counter(verdicts.values())
    width = max(map(len, [*rows, title := "Kubernetes " + suites.version]))
    print(f"\n{title:<{width}}", *VERDICTS, sep="  ")
    for package, counts in rows.items():
        print(f"{package:<{width}}", *(f"{counts[verdict]:>{len(verdict)}}" for verdict in VERDICTS), sep="  ")
    for test, verdict in verdicts.items():
        if verdict not in ("passes", "not run"):
            print(f"{verdict}: {test}")
    left = suites.out / "not-run.txt"
    left.write_text("".join(f"{test}\n" for test, verdict in verdicts.items() if verdict == "not run"))
    if rows["all"]["not run"]:
        print(f"The time ran out. {left} lists the tests that did not run, and RESUME=1 continues with them.")
    return rows["all"]["FAULT"] == 0 and rows["all"]["passes"] > 0


def main() -> int:
    parser = argparse.ArgumentParser(description="Runs Kubernetes' own tests on t4.")
    parser.add_argument("--t4", type=Path, required=True, help="the program")
    parser.add_argument("--etcd", type=Path, required=True, help="the program to compare with")
    parser.add_argument("--kubernetes", required=True, help="the version")
    parser.add_argument("--programs", type=Path, required=True, help="the folder for regress/node/build-kubernetes")
    parser.add_argument("--out", type=Path, required=True, help="the folder for sources, logs and results")
    parser.add_argument("--minutes", type=float, default=240, help="the time limit; a build that has begun is completed")
    parser.add_argument("--jobs", type=int, default=len(os.sched_getaffinity(0)), help="tests that run at once")
    parser.add_argument("--resume", action="store_true", help="keep the results of the last run, except its faults")
    parser.add_argument("words", nargs="*", help="run only the tests whose PACKAGE.TEST matches one of these expressions")
    options = parser.parse_args()
    if os.geteuid() != 0 or not all(map(shutil.which, ("go", "ip"))):
        sys.exit("Kubernetes' suites need root, go and ip")
    suites = Suites(options)
    tests = {package: [test for test in suites.tests(package) if re.search("|".join(options.words), str(test))]
             for package in suites.packages()}
    if not any(tests.values()):
        sys.exit("no test matches " + " or ".join(options.words))
    print(f"the logs are in {suites.out / 'logs'}", flush=True)
    with ThreadPoolExecutor(options.jobs) as pool:
        for package, some in tests.items():
            pending = [test for test in some if suites.verdicts.get(str(test), "FAULT") == "FAULT"]
            if pending and suites.seconds_left() > 0:
                suites.build(package)
                size = CONFORMANCE_BATCH if package == "conformance" else 1
                list(pool.map(suites.run, map(list, batched(pending, size, strict=False))))
    return 0 if report(suites, tests) else 1


if __name__ == "__main__":
    sys.exit(main())
