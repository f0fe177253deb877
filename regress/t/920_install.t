#!/usr/bin/env python3
"""920_install.t - a moved installation works, and `make uninstall` removes it.

The tests of the packages, the image, the wheel and the Go binding are in regress/packages.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "packages"))

from packagetest import BUILD, HOST, SRC, TAP

import installed


def libraries(path):
    with open(os.path.join(SRC, path)) as source:
        return set(re.findall(r"\b(?:lib|zlib)[\w.-]+-dev\b", source.read())) - {"libt4-dev"}


def moved_library(prefix):
    libdir = installed.environment(prefix)["LD_LIBRARY_PATH"]
    flags = "".join(" -fsanitize=" + kind for kind in os.environ.get("T4_SANITIZER", "").split())
    with tempfile.TemporaryDirectory() as scratch:
        HOST.check("libt4 finds the plugins beside itself", f"""cd {scratch}
            ${{CC:-cc}} {flags} -I{SRC}/src/include {SRC}/contrib/embed/embed.c -L{libdir} -lt4 -Wl,-rpath,{libdir}
            ./a.out data""", "run 1 is over")


TAP.equal(libraries("contrib/debian/control"), libraries("configure.ac"),
          "the Debian packages and the image are built with the libraries that configure needs")
with tempfile.TemporaryDirectory() as stage:
    where = installed.install(stage)
    moved_library(where)
    TAP.equal(HOST.run(f"cd {where}/share/t4/examples && for d in *; do make -sn -C $d T4_CFLAGS= >/dev/null && echo $d; done").split(),
              ["hello_auth", "hello_engine", "hello_format", "hello_language", "hello_store"], "the example plugins are installed")
    own = installed.environment(where)["T4_PLUGIN_DIR"] + "/own.so"
    uninstall = f"make -C {BUILD} uninstall DESTDIR={stage} >/dev/null"
    TAP.equal(HOST.run(f"touch {own}; {uninstall}; find {stage} ! -type d"), own + "\n",
              "make uninstall leaves only the user's own plugin")
    TAP.equal(HOST.run(f"rm {own}; {uninstall}; find {stage}/* -name t4"), "", "it removes t4's empty folders")
TAP.done()
