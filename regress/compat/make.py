#!/usr/bin/env python3
"""make.py - freezes a release's programs, clients and files for run.py.

  make.py PREFIX SOURCE [PART]...     creates the folder for the version installed under PREFIX

SOURCE is the tree from which that version was built.  Run this once per release.  If t4.h has new
functions, first write a program.c that calls them.  Rerun it as needed until you commit.

SPDX-License-Identifier: Apache-2.0
"""

import sys
from pathlib import Path

import run


def rest_api():
    from installed_t4 import HERE, Server
    from resttest import Rest
    sys.path.append(str(HERE.parent / "rest"))
    from changes import freeze
    with Server() as server:
        freeze(Rest(server.start()).get("/openapi.json"))


def main():
    if len(sys.argv) < 3:
        sys.exit("usage: make.py PREFIX SOURCE [PART]..., with the installed release and its tree")
    run.use(sys.argv[1])
    import installed_t4
    version = installed_t4.t4("version", "--short")[1].strip()
    installed_t4.SOURCE = Path(sys.argv[2]).resolve()
    if "[%s]" % version not in (installed_t4.SOURCE / "configure.ac").read_text():
        sys.exit("%s is not the tree of t4 %s" % (sys.argv[2], version))
    installed_t4.RECORD = installed_t4.HERE / version
    installed_t4.RECORD.mkdir(exist_ok=True)
    parts = run.parts(sys.argv[3:])
    for part in parts:
        if hasattr(part, "freeze"):
            run.in_new_folder(part.freeze, installed_t4.RECORD)
    if not sys.argv[3:]:
        rest_api()
    run.check(parts)


main()
