#!/usr/bin/env python3
"""build_t4.py - generates t4/_t4.py, the cffi declarations, from the installed t4.h.

    python3 build_t4.py [INCLUDEDIR [LIBDIR]]     default: what pkg-config says of t4

Needs cffi but no compiler, because the library is loaded at run time.
Reading the headers avoids a second copy of the declarations.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import subprocess
import sys
from typing import Optional

import cffi

HERE = os.path.dirname(os.path.abspath(__file__))
SONAME = "libt4.so.0"


def pkg_config(option: str) -> str:
    try:
        return subprocess.check_output(["pkg-config", option, "t4"], text=True).strip()
    except (OSError, subprocess.CalledProcessError):
        sys.exit("pkg-config cannot find libt4. Install libt4-dev and pkg-config, "
                 "or run pip install on contrib/python inside t4's source tree")


def without_comments(path: str) -> str:
    with open(path) as header:
        return re.sub(r"/\*.*?\*/|\\\n", "", header.read(), flags=re.S)


def constants(text: str) -> list[str]:
    """#define NAME 123, also (-123) and 123u."""
    return ["#define %s %s" % found for found in re.findall(
        r"^#define (T4_\w+)\s+\(?(-?\d+)u?\)?\s*$", text, re.M)]


def declarations(includedir: str) -> str:
    plugin = without_comments(os.path.join(includedir, "t4_plugin.h"))
    parts = re.findall(r"typedef int32_t t4_status;|enum \{.*?\};|struct t4_slice \{.*?\};",
                       plugin, re.S)
    parts += [line for line in constants(plugin) if " T4_LOG_" in line]
    header = without_comments(os.path.join(includedir, "t4.h"))
    parts += constants(header)
    header = re.sub(r"^#.*$", "", header, flags=re.M)
    header = header.replace("T4_API", "").replace('extern "C" {', "")
    header = re.sub(r"^\}$", "", header, flags=re.M)
    return "\n".join(parts) + header


def generate(folder: str, includedir: Optional[str] = None, libdir: Optional[str] = None) -> None:
    """Writes to folder/t4. A relative libdir is inside the package; with "" the loader searches."""
    if libdir is None:
        libdir = pkg_config("--variable=libdir")
    builder = cffi.FFI()
    builder.set_source("t4._t4", None)
    builder.cdef(declarations(includedir or pkg_config("--variable=includedir")))
    builder.compile(tmpdir=folder)
    library = repr(os.path.join(libdir, SONAME))
    with open(os.path.join(folder, "t4", "_where.py"), "w") as where:
        if libdir:
            where.write("import os\n")
            library = "os.path.join(os.path.dirname(os.path.abspath(__file__)), %s)" % library
        where.write("LIBRARY = %s\n" % library)


if __name__ == "__main__":
    generate(HERE, *map(os.path.abspath, sys.argv[1:3]))
