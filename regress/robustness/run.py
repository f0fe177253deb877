#!/usr/bin/env python3
"""run.py - runs etcd's robustness tests against t4, and counts the runs by fault and kind of elections.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TextIO

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "etcd-suites"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "soak"))

import build
import variants

HERE = Path(__file__).resolve().parent
TEST = (HERE / "t4_test.go").read_text()
FAULTS = re.findall(r'^\t"([\w-]+)": func\(', TEST, re.M)
TRAFFICS = re.findall(r'"([\w-]+)": traffic\.', TEST)
ELECTIONS = ["lock", "majority"]
# Each wrong variant, and the run that must expose it. The simulators have the first one too.
VARIANTS = {"read-without-a-round": ("isolate-leader", "lock"), "watches-miss-deletes": ("kill-one", "majority")}
variants.mutants.SERVER_MUTANTS["watches-miss-deletes"] = [("src/data/watch/event.c", "w->no_put : w->no_delete", "w->no_put : true")]
TRIES = 5  # for a run that counts, or that exposes a variant
# The end of the namespaces removes the run's files, processes and networks. Linux shares the processors among sessions,
# and etcd's framework gives each member one. So the clients need one too, or their requests time out on a busy machine.
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", 'mount -t tmpfs tmpfs $TMPDIR && setsid -w "$@"', "sh"]


@dataclass
class Run:
    fault: str
    elections: str
    traffic: str
    outcome: str = "failed"
    reason: str = "it left no verdict"
    operations: int = 0
    cpu_seconds: float = 0


def compile_test(out: Path) -> Path:
    package = build.download(out) / "robustness"
    (package / "t4_test.go").write_text(TEST)
    (package / "t4_s3_test.go").write_text(build.replace_once("^package main$", "package robustness", (HERE.parent / "soak/s3.go").read_text()))
    build.go(package, "test", "-c", "-mod=mod", "-vet=off", "-tags=t4", "-o", str(out / "robustness.test"))
    return out / "robustness.test"


def freeze(t4: Path, test: Path) -> Path:
    """Copies the programs to a folder named after their content, so only runs of the same programs add up."""
    files = {"t4": t4, test.name: test, **{"plugins/" + path.name: path for path in sorted(t4.parent.glob("plugins/*.so"))}}
    folder = test.parent / hashlib.sha256(b"".join(path.read_bytes() for path in files.values())).hexdigest()[:12]
    if not (folder / "bin/etcd").exists():
        (folder / "bin/plugins").mkdir(parents=True, exist_ok=True)
        for name, path in files.items():
            shutil.copy(path, folder / "bin" / name)
        (folder / "bin/etcd").symlink_to("t4")
    return folder


def start(folder: Path, test: str, evidence: Path, *flags: str, log: TextIO | None = None) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [*ISOLATED, folder / "bin/robustness.test", "-test.v", f"-test.run=^{test}$", f"-bin-dir={folder}/bin", f"-out={evidence}", *flags],
        # The caller's variables could configure t4 or a proxy.
        env={"PATH": os.environ["PATH"], "TMPDIR": "/dev/shm", "GOMAXPROCS": "1", "GOGC": "400"},
        cwd=evidence, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def execute(folder: Path, run: Run) -> Run:
    evidence, began = Path(tempfile.mkdtemp(prefix=f"{run.fault}-{run.elections}-", dir=folder)), time.monotonic()
    with (evidence / "test.log").open("w") as log:
        process = start(folder, "TestT4", evidence, f"-fault={run.fault}", f"-elections={run.elections}", f"-traffic={run.traffic}", log=log)
        _, process.returncode, usage = os.wait4(process.pid, 0)
    if (evidence / "verdict").exists():
        run = Run(run.fault, run.elections, run.traffic, **json.loads((evidence / "verdict").read_text()))
    run.cpu_seconds = round(usage.ru_utime + usage.ru_stime, 1)
    if run.outcome in ("valid", "weak"):
        shutil.rmtree(evidence)
    print(f"{run.fault:16}{run.elections:9}{run.traffic:18}{time.monotonic() - began:4.0f} s, CPU {run.cpu_seconds:4} s  "
          f"{run.outcome}: {run.reason}{f'; see {evidence}' * evidence.exists()}\n", end="", flush=True)
    return run


def recorded(folder: Path) -> list[Run]:
    (folder / "runs").touch()
    return [Run(**json.loads(line)) for line in (folder / "runs").read_text().splitlines()]


def run_until_it_counts(folder: Path, plan: Run) -> None:
    for _ in range(TRIES):
        run = execute(folder, plan)
        with (folder / "runs").open("a") as file:
            file.write(json.dumps(asdict(run)) + "\n")
        if run.outcome not in ("weak", "undecided"):
            return


def missing(folder: Path, faults: list[str], rounds: int) -> list[Run]:
    """Each fault meets each traffic in turn, and a single round has all of them too."""
    done = Counter((run.fault, run.elections, run.traffic) for run in recorded(folder) if run.outcome == "valid")
    plans = []
    for turn in range(rounds):
        for fault in faults:
            for elections in ELECTIONS:
                case = fault, elections, TRAFFICS[(turn + FAULTS.index(fault) + 2 * ELECTIONS.index(elections)) % len(TRAFFICS)]
                done[case] -= 1
                if done[case] < 0:
                    plans.append(Run(*case))
    return plans


def report(runs: list[Run]) -> None:
    valid = Counter((run.fault, run.elections) for run in runs if run.outcome == "valid")
    print(f"\n{'valid runs':16}", *(f"{elections:>9}" for elections in ELECTIONS))
    for fault in FAULTS:
        print(f"{fault:16}", *(f"{valid[fault, elections]:9}" for elections in ELECTIONS))
    outcomes = Counter(run.outcome for run in runs)
    print(f"etcd {build.VERSION}:", ", ".join(f"{outcomes[name]} {name}" for name in ("valid", "weak", "undecided", "invalid", "failed")) +
          f"; {sum(run.operations for run in runs)} operations, {sum(run.cpu_seconds for run in runs):.0f} s of CPU time", flush=True)


def is_caught(name: str, test: Path) -> bool:
    """Only etcd's validation counts. Any other failure may only mean that the program does not start."""
    print(f"\nthe wrong variant {name}:", flush=True)
    with tempfile.TemporaryDirectory() as scratch:
        variants.build(name, scratch)
    folder = freeze(variants.PROGRAM, test)
    variants.PROGRAM.unlink()
    return any(execute(folder, Run(*VARIANTS[name], TRAFFICS[turn % len(TRAFFICS)])).outcome == "invalid" for turn in range(TRIES))


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs etcd's robustness tests against t4.")
    parser.add_argument("--t4", type=Path, required=True, help="the program, with the folder plugins beside it")
    parser.add_argument("--out", type=Path, required=True, help="the folder for sources, programs and results")
    parser.add_argument("--rounds", type=int, default=10, help="valid runs of each fault with each kind of elections")
    parser.add_argument("--jobs", type=int, default=2 * len(os.sched_getaffinity(0)), help="runs at once")
    parser.add_argument("--variants", action="store_true", help="also try the wrong variants; this needs the variables that make sets")
    parser.add_argument("--again", type=Path, help="only validate the history in this folder of evidence once more")
    parser.add_argument("faults", nargs="*", help="run only these: " + " ".join(FAULTS))
    options = parser.parse_args()
    if unknown := set(options.faults) - set(FAULTS):
        parser.error("unknown faults: " + " ".join(unknown))
    if os.geteuid() != 0 or not all(map(shutil.which, ("go", "ip", "nft"))):
        sys.exit("etcd's robustness tests need root, go, ip and nft")
    options.out.mkdir(parents=True, exist_ok=True)
    test = compile_test(options.out.resolve())
    folder, faults = freeze(options.t4.resolve(), test), options.faults or FAULTS
    if options.again:
        sys.exit(start(folder, "TestT4Again", options.again.resolve()).wait())
    plans = missing(folder, faults, options.rounds)
    print(f"{len(plans)} runs are missing in {folder}", flush=True)
    with ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(lambda plan: run_until_it_counts(folder, plan), plans))
    report(recorded(folder))
    if any(run.outcome in ("invalid", "failed") for run in recorded(folder)):
        sys.exit(f"some runs were invalid or failed; their evidence is in {folder}")
    if missing(folder, faults, options.rounds):
        sys.exit("too many runs were weak or undecided; try again with fewer jobs")
    if missed := [name for name in VARIANTS if options.variants and not is_caught(name, test)]:
        sys.exit("these wrong variants were not caught: " + " ".join(missed))


if __name__ == "__main__":
    main()
