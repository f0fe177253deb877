#!/usr/bin/env python3
"""010_configure.t - configure and quickstart say what a system lacks; without --enable-cassert the
expensive checks are not compiled.

We fake a libcurl that is too old with a pkg-config file. `make check-debian13` tries a real bare system.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()


def configure(folder, **variables):
    done = subprocess.run([os.path.join(t4test.SRC_DIR, "configure")], cwd=folder, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300,
                          env=dict(os.environ, **variables))
    return done.returncode, done.stdout


def quickstart(scratch, manager):
    """Runs a copy on a system that has little more than a shell and this package manager."""
    top = os.path.join(scratch, manager)
    os.makedirs(top + "/contrib")
    os.makedirs(top + "/bin")
    for program in "bash", "dirname", "mkdir":
        os.symlink(shutil.which(program), top + "/bin/" + program)
    os.symlink(shutil.which("false"), top + "/bin/" + manager)
    done = subprocess.run([shutil.copy(t4test.SRC_DIR + "/contrib/quickstart", top + "/contrib"), "run"], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300, env={"PATH": top + "/bin"})
    return done.returncode, done.stdout


def calls(folder, *flags):
    """The external functions that log/wal/append.c calls."""
    built = os.path.join(folder, "append.o")
    source = os.path.join(t4test.SRC_DIR, "src")
    subprocess.run([*os.environ.get("CC", "cc").split(), t4test.C_STANDARD, "-O2", "-D_GNU_SOURCE",
                    *flags, "-I" + source, "-c", "-o", built, source + "/log/wal/append.c"], check=True)
    said = subprocess.run(["nm", "-u", built], check=True, stdout=subprocess.PIPE, text=True).stdout
    return set(said.split())


def server_headers_in_library(folder):
    """pip builds with --disable-server, and so has no generated messages. Our own build shows what each object includes."""
    os.mkdir(folder)
    subprocess.run([t4test.SRC_DIR + "/configure", "-q", "--disable-server"], cwd=folder, check=True)
    plan = subprocess.check_output(["make", "-n"], cwd=folder, text=True, env={"PATH": os.environ["PATH"]})
    objects = set(re.findall(r"-o (src/\S+)\.o ", plan))
    assert len(objects) > 100
    return sorted(name for name in objects if ".pb-c.h" in Path(t4test.BUILD_DIR, name + ".d").read_text())


with tempfile.TemporaryDirectory() as scratch:
    with open(os.path.join(scratch, "libcurl.pc"), "w") as old:
        old.write("Name: libcurl\nDescription: an old one\nVersion: 7.86.0\nLibs: -lcurl\n")
    status, said = configure(scratch, PKG_CONFIG_PATH=scratch)
    missing = said[said.find("this is missing:"):]
    TAP.ok(status != 0 and re.search(r"libcurl >= 7\.87 .*7\.86\.0", missing),
           "libcurl 7.86 has no CURLOPT_QUICK_EXIT", said[-2000:])
    TAP.equal(missing.count("Debian package"), 1, "nothing else is missing")
    status, said = configure(scratch, CPPFLAGS="-U__SIZEOF_POINTER__ -D__SIZEOF_POINTER__=4")
    TAP.ok(status != 0 and "needs a 64-bit processor, because" in said, "32 bits are refused", said[-2000:])
    status, said = configure(scratch, CPPFLAGS="-U__GNUC__ -D__GNUC__=15")
    TAP.ok(status != 0 and "needs GCC 16 or later, because" in said, "an older compiler is refused", said[-2000:])

    TAP.equal(server_headers_in_library(scratch + "/library"), [], "the library builds without the server")

    status, said = quickstart(scratch, "dnf")
    TAP.ok(status != 0 and re.search(r"^ +dnf install .* gcc .* grpc-devel .* luajit-devel ", said, re.M)
           and "libgrpc-dev" not in said, "on Fedora, quickstart prints the line for dnf", said)
    status, said = quickstart(scratch, "pacman")
    TAP.ok(status != 0 and "libgrpc-dev" in said, "elsewhere it gives Debian's names", said)

    cheap, expensive = {"assert_failed"}, {"mutex_is_held", "one_thread_enter"}
    TAP.equal(calls(scratch) & (cheap | expensive), cheap, "a release has the cheap checks only")
    TAP.equal(calls(scratch, "-DT4_ASSERTIONS") & (cheap | expensive), cheap | expensive,
              "--enable-cassert adds the others")
TAP.done()
