#!/usr/bin/env python3
"""run.py - the last release's programs and every release's data against an installed t4.

  run.py PREFIX [PART]...     the prefix of `make install`; by default all parts run

Prints TAP.  Each folder (0.1.0, ...) holds the files frozen for that release.  README.md says what
is compared.

SPDX-License-Identifier: Apache-2.0
"""

import importlib
import os
import sys
import tempfile
import traceback
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.dont_write_bytecode = True
sys.path[:0] = [HERE, os.path.join(HERE, "..", "lib")]

import installed  # noqa: E402
import t4test  # noqa: E402

# Each has check(tap, folder). Those with more than lists also have freeze(release, folder).
PARTS = ("baseline", "programs", "plugins", "modules", "bindings", "commands", "services", "mirror", "catalog", "pages",
         "flags", "chart", "resources", "data", "engine", "features", "branches", "outside", "histories", "forgotten",
         "kept_lock", "cluster", "voters", "reseeded", "standby", "fleet", "backups")


def use(prefix):
    """Makes all checks use the t4 installed under this prefix."""
    if not os.path.exists(os.path.join(prefix, "bin", "t4")):
        sys.exit("there is no t4 in %s/bin: give the prefix of an installed t4" % prefix)
    for name in [name for name in os.environ if name.startswith(("T4_", "ETCDCTL_"))]:
        del os.environ[name]
    os.environ.update(installed.environment(os.path.abspath(prefix)))
    t4test.T4.binary = os.path.join(os.path.abspath(prefix), "bin", "t4")


def parts(names):
    if not set(names) <= set(PARTS):
        sys.exit("the parts are " + ", ".join(PARTS))
    return [importlib.import_module(name) for name in names or PARTS]


def in_new_folder(function, argument):
    with tempfile.TemporaryDirectory(prefix="t4-compat-") as folder:
        function(argument, Path(folder))


def check(chosen, tap):
    for part in chosen:
        tap.diag(part.__name__)
        try:
            in_new_folder(part.check, tap)
        except Exception:  # one broken interface must not hide the others
            tap.ok(False, part.__name__ + ".py runs to its end", traceback.format_exc())
    tap.done()


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: run.py PREFIX [PART]..., with the prefix of an installed t4")
    use(sys.argv[1])
    check(parts(sys.argv[2:]), t4test.Tap())
