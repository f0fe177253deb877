#!/usr/bin/env python3
"""make.py - freezes a release for run.py: its interfaces, which become the baseline, and its data.

  make.py PREFIX SOURCE [PART]...     writes the folder of the version that is installed under PREFIX

SOURCE is the tree from which that version was built.  Rerun it as needed until you commit.

SPDX-License-Identifier: Apache-2.0
"""

import json
import platform
import subprocess
import sys
from pathlib import Path

import run
import t4test
from resttest import Rest


class Complete(t4test.Tap):
    def skip(self, reason: str) -> None:
        self.ok(False, "the baseline is incomplete, because " + reason)


def rest_api(server: t4test.T4, path: Path) -> None:
    with server:
        document = json.dumps(Rest(server.start()).get("/openapi.json"), separators=(",", ":"))
    path.write_text(document.replace('{"operationId"', '\n{"operationId"') + "\n")


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit("usage: make.py PREFIX SOURCE [PART]..., with the installed release and its tree")
    if platform.machine() != "x86_64":
        sys.exit("the frozen binaries are for x86-64: run this on such a machine")
    run.use(sys.argv[1])
    version = subprocess.check_output([t4test.T4.binary, "version", "--short"], text=True).strip()
    source, release = Path(sys.argv[2]).resolve(), Path(run.HERE, version)
    if "[%s]" % version not in (source / "configure.ac").read_text():
        sys.exit("%s is not the tree of t4 %s" % (sys.argv[2], version))
    # Only program.c is kept as it is. The move lets git show what the release has changed in the lists.
    release.mkdir(exist_ok=True)
    earlier, = Path(run.HERE).glob("*/interfaces")
    baseline = earlier.rename(release / "interfaces")
    import installed_t4  # it looks for the baseline
    installed_t4.SOURCE, installed_t4.RECORD = source, True
    parts = run.parts(sys.argv[3:])
    for part in parts:
        if hasattr(part, "freeze"):
            run.in_new_folder(part.freeze, release)
    rest_api(installed_t4.Server(), baseline / "openapi.json")
    run.check(parts, Complete())


main()
