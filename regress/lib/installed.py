"""installed.py - t4 installed by `make install`, and what programs need to find it.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import subprocess

from t4test import BUILD_DIR


def install(folder):
    """Installs below an empty folder.  Returns the prefix, or raises with make's output."""
    environment = {name: value for name, value in os.environ.items()
                   if name not in ("MAKEFLAGS", "MAKELEVEL", "MFLAGS")}
    # Install without rebuilding (-o all), because we do not know which flags make was given.
    done = subprocess.run(["make", "-C", BUILD_DIR, "-o", "all", "install", "DESTDIR=" + folder],
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          env=environment)
    if done.returncode != 0:
        raise RuntimeError("make install: " + done.stdout[-2000:])
    pc = _find(folder)
    with open(pc) as file:
        text = file.read()
    prefix = re.search(r"^prefix=(.*)$", text, re.M).group(1)
    with open(pc, "w") as out:
        out.write(text.replace("prefix=%s\n" % prefix, "prefix=%s%s\n" % (folder, prefix)))
    return folder + prefix


def environment(prefix):
    """The variables that let compilers, the loader and t4 find the installation."""
    configured = {"PKG_CONFIG_PATH": os.path.dirname(_find(prefix))}

    def variable(name):
        return subprocess.run(["pkg-config", "--variable=" + name, "t4"], stdout=subprocess.PIPE,
                              env=dict(os.environ, **configured), text=True,
                              check=True).stdout.strip()

    return dict(configured, LD_LIBRARY_PATH=variable("libdir"), T4_PLUGIN_DIR=variable("plugindir"))


def _find(folder):
    return next(os.path.join(place, "t4.pc") for place, _, names in os.walk(folder)
                if "t4.pc" in names)
