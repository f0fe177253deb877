#!/usr/bin/env python3
"""variants.py [NAME...] - the soak must catch each wrong variant of elections by majority.

`make check-soak-variants` runs this in the build folder, and tells it how t4 was built. The variants are
in regress/simulator/mutants.py. The correct program must pass each fault too.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "simulator"))

import mutants

FAULTS = {"LONE": "lone-follower", "UPLOAD": "lone-leader", "BELIEVE": "forget-writes", "EARLY": "forget-vote",
          "NOPRE": "torn-on", **dict.fromkeys(["READS", "NOCLOSE", "CLOSED", "UNMARKED"], "torn-off"),
          "never-trust-disks": "power-cut"}
# Any other finding may only mean that the program does not start.
EVIDENCE = re.compile(r"FAULT (no-quorum|no-progress|stale[\w-]*|two-histories|lost-write|script-twice|lease-early):"
                      r"|DIVERGED|has {majority \d}, want {lock")
PROGRAM = pathlib.Path("t4-variant").resolve()  # beside the plugins


def build(mutant: str, folder: str) -> None:
    """The changed files and the protocol's invariants lose their assertions, so that the soak's own checks must find the fault."""
    compiler, linker, inputs = (shlex.split(os.environ[f"SERVER_{part}"]) for part in ("CC", "LINK", "INPUTS"))
    objects = []
    invariants = mutants.SOURCES["invariants.c"]
    for path, text in {invariants: invariants.read_text(), **mutants.mutate(mutant)}.items():
        objects.append(f"{folder}/{path.stem}.o")
        subprocess.run([*compiler, "-w", "-c", "-o", objects[-1], "-x", "c", "-"],
                       input=re.sub(r"\b(CHECK|ASSERT)\(", "(void)(", text), text=True, check=True)
    subprocess.run([*linker, "-o", PROGRAM, *objects, *inputs], check=True)


def first_finding(program: pathlib.Path, fault: str, rounds: int, folder: str) -> str | None:
    done = mutants.run("./soak", "-t4", program, "-dir", folder, "-first", "-plain", "-servers=3", "-time=10s", "-ops=none",
                       f"-rounds={rounds}", f"-faults={fault}", "-elections=" + ("both" if "torn" in fault else "majority"))
    found = re.search(r"seed \d+ FAULT .*", done.stdout)
    if not found and (done.returncode != 0 or f"fault:{fault}=" not in done.stdout):
        sys.exit(f"the soak did not run {fault}:\n{done.stdout}")
    return found[0] if found else None


def is_caught(name: str, folder: str) -> bool:
    fault = FAULTS[name]
    build(name, folder)
    found = first_finding(PROGRAM, fault, 10, folder) or "NOT FOUND"
    PROGRAM.unlink()
    print(f"{name:19}{fault:15}{found}", flush=True)
    return bool(EVIDENCE.search(found))


def main(names: list[str]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        missed = [name for name in names if not is_caught(name, folder)]
        for fault in sorted({FAULTS[name] for name in names}):
            if found := first_finding(PROGRAM.with_name("t4"), fault, 1, folder):
                sys.exit(f"the correct server fails {fault} too: {found}")
    if missed:
        sys.exit("not caught: " + " ".join(missed))


if __name__ == "__main__":
    main(sys.argv[1:] or list(FAULTS))
