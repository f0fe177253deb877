#!/usr/bin/python3
"""run.py - programs, binaries and data of earlier releases against an installed t4.

  run.py PREFIX         the prefix of `make install`

Prints TAP.  Each folder (0.1.0, ...) holds the files frozen for that release.  README.md says what
is compared.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.dont_write_bytecode = True
sys.path[:0] = [HERE, os.path.join(HERE, "..", "lib")]

import installed  # noqa: E402
import t4test  # noqa: E402


def use(prefix):
    """Makes all checks use the t4 installed under this prefix."""
    if not os.path.exists(os.path.join(prefix, "bin", "t4")):
        sys.exit("there is no t4 in %s/bin: give the prefix of an installed t4" % prefix)
    for name in [name for name in os.environ if name.startswith("T4_")]:
        del os.environ[name]
    os.environ.update(installed.environment(os.path.abspath(prefix)))
    t4test.T4.binary = os.path.join(os.path.abspath(prefix), "bin", "t4")


def main():
    if len(sys.argv) != 2:
        sys.exit("usage: run.py PREFIX, that of an installed t4")
    use(sys.argv[1])
    import commands
    import data
    import flags
    import pages
    import programs
    tap = t4test.Tap()
    for release in sorted(glob.glob(os.path.join(HERE, "[0-9]*"))):
        tap.diag("release " + os.path.basename(release))
        for part in (programs, commands, pages, flags, data):
            with tempfile.TemporaryDirectory(prefix="t4-compat-") as folder:
                part.check(tap, release, folder)
    tap.done()


if __name__ == "__main__":
    main()
