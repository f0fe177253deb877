#!/usr/bin/env python3
"""605_compat.t - the last release's programs and every release's data work with this one.

The build is installed into a folder; regress/compat/run.py does the rest.  Arguments select its parts.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import installed  # noqa: E402
import t4test  # noqa: E402

if os.environ.get("T4_SANITIZER"):
    t4test.Tap().skip_all("frozen binaries cannot load a library with a sanitizer")
for needed in ("libt4.so", "plugins/lua.so"):
    if not os.path.exists(os.path.join(t4test.BUILD_DIR, needed)):
        t4test.Tap().skip_all(needed + " was not built")
with tempfile.TemporaryDirectory(prefix="t4-605-") as folder:
    prefix = installed.install(folder)
    # The program looks for the Lua library beside itself, and then below the configured prefix.
    os.symlink(glob.glob(folder + "/**/t4/lua", recursive=True)[0], prefix + "/bin/lua")
    status = subprocess.run([sys.executable, os.path.join(HERE, "..", "compat", "run.py"),
                             prefix, *sys.argv[1:]]).returncode
sys.exit(status)
