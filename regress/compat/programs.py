"""programs.py - a program that calls all of t4.h, freshly compiled and as its old binary; the header's structs and options.

SPDX-License-Identifier: Apache-2.0
"""

import ctypes
import os
import platform
import re
import subprocess
from pathlib import Path

import layout
from baseline import BASELINE
from installed_t4 import compare, pack, to_try, unpack

CC = os.environ.get("CC", "cc").split()
PROGRAM = BASELINE / "program.c"
RUNS_BINARIES = platform.machine() == "x86_64"
# Programs put these in arrays, in other structs, or on their stack without telling the size.
CANNOT_GROW = ("t4_error", "t4_kv", "t4_result", "t4_event", "t4_module", "t4_moment")


def works(tap, words, what):
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=120)
    return tap.ok(done.returncode == 0, what, done.stdout[-2000:])


def pkg_config(*words):
    return subprocess.check_output(["pkg-config", *words, "t4"], text=True).split()


def compiler(source, out, *more):
    """A command that fails on any warning."""
    return CC + ["-std=c11", "-D_GNU_SOURCE", "-Wall", "-Wextra", "-Werror", "-o", out, source,
                 *more, *pkg_config("--cflags", "--libs")]


def header():
    return Path(*pkg_config("--variable=includedir"), "t4.h").read_text()


def freeze_binary(source: Path, out: Path, *more: str) -> None:
    """It must run on a plain Debian 12, wherever t4 is installed."""
    subprocess.run(compiler(source.name, out, "-O2", "-s", *more), cwd=source.parent, check=True)
    needs = subprocess.check_output(["readelf", "--dynamic", "--version-info", out], text=True)
    assert not re.search(r"RPATH|RUNPATH|GLIBC_2\.(3[7-9]|[4-9]\d)", needs), \
        "%s needs a library path or a newer C library: freeze on Debian 12, with a CC that adds no path\n%s" % (out.name, needs)


def freeze(_release, folder):
    missing = set(re.findall(r"^T4_API[^;]*?\b(t4_\w+)\(", header(), re.M)) - set(re.findall(r"\w+", PROGRAM.read_text()))
    assert not missing, "call these in %s: %s" % (PROGRAM, missing)
    (folder / "binaries").mkdir()
    freeze_binary(PROGRAM, folder / "binaries/program")
    pack(BASELINE, "binaries", folder)


def structs():
    names = re.findall(r"^typedef struct (t4_\w+) \{", header(), re.M)
    return {"%s %s" % (what, number)
            for what, number in layout.facts(header(), names, *pkg_config("--cflags")).items()
            if what not in names or what in CANNOT_GROW}


def options():
    """Those that the library knows.  An unknown one comes last, so nothing is ever opened."""
    library = ctypes.CDLL(os.path.join(*pkg_config("--variable=libdir"), "libt4.so"))
    library.t4_options_new.restype = ctypes.c_void_p

    def complaint(name):
        given, error = ctypes.c_void_p(library.t4_options_new()), ctypes.create_string_buffer(2048)
        for one in (name, "no_such_option"):
            library.t4_options_set(given, one.encode(), b"1")
        assert library.t4_open(os.devnull.encode(), given, ctypes.byref(ctypes.c_void_p()), error) != 0
        library.t4_options_free(given)
        return error.raw[4:].split(b"\0")[0].decode()

    unknown = complaint("another_option")
    assert "another_option" in unknown, unknown
    return {name for name in to_try("options.txt", "sql-like-docs/ref/libt4.md", r"^(?:\| |\[)`([a-z][a-z0-9_]+)`")
            if complaint(name) != unknown.replace("another_option", name)}


def check(tap, folder):
    works(tap, compiler(PROGRAM, folder / "program"), "program.c compiles without warnings")
    works(tap, [folder / "program", folder / "now"], "it works")
    if RUNS_BINARIES:
        works(tap, [unpack(BASELINE / "binaries.tar.xz", folder) / "program", folder / "then"], "and so does its old binary")
        compare(tap, "structs.txt", structs(), "constants, sizes and offsets of t4.h")
    compare(tap, "options.txt", options(), "options of libt4")
