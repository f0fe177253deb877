#!/usr/bin/python3
"""010_configure.t - configure reports libraries that would break the build; without
--enable-cassert the expensive checks are not compiled.

We fake a libcurl that is too old with a pkg-config file, and a gRPC that is too new with a header.

SPDX-License-Identifier: Apache-2.0
"""

import os
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()


def configure(folder, **variables):
    done = subprocess.run([os.path.join(t4test.SRC_DIR, "configure")], cwd=folder, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300,
                          env=dict(os.environ, **variables))
    return done.returncode, done.stdout


def calls(folder, *flags):
    """The external functions that log/wal/append.c calls."""
    built = os.path.join(folder, "append.o")
    source = os.path.join(t4test.SRC_DIR, "src")
    subprocess.run([*os.environ.get("CC", "cc").split(), "-std=gnu11", "-O2", "-D_GNU_SOURCE",
                    *flags, "-I" + source, "-c", "-o", built, source + "/log/wal/append.c"], check=True)
    said = subprocess.run(["nm", "-u", built], check=True, stdout=subprocess.PIPE, text=True).stdout
    return set(said.split())


with tempfile.TemporaryDirectory() as scratch:
    header = os.path.join(scratch, "include", "grpc", "support")
    os.makedirs(header)
    with open(os.path.join(header, "log.h"), "w") as new:
        new.write("void gpr_unreachable_code(const char *);\n")
    with open(os.path.join(scratch, "libcurl.pc"), "w") as old:
        old.write("Name: libcurl\nDescription: an old one\nVersion: 7.86.0\nLibs: -lcurl\n")
    status, said = configure(scratch, PKG_CONFIG_PATH=scratch, CPPFLAGS="-I%s/include" % scratch)
    missing = said[said.find("this is missing:"):]
    TAP.ok(status != 0 and "libcurl >= 7.87" in missing, "libcurl 7.86 has no CURLOPT_QUICK_EXIT",
           said[-2000:])
    TAP.ok("grpc older than 1.67" in missing, "gRPC 1.67 has no gpr_set_log_function()", said[-2000:])
    TAP.equal(missing.count("Debian package"), 2, "nothing else is missing")
    cheap, expensive = {"assert_failed"}, {"mutex_is_held", "one_thread_enter"}
    TAP.equal(calls(scratch) & (cheap | expensive), cheap, "a release has the cheap checks only")
    TAP.equal(calls(scratch, "-DT4_ASSERTIONS") & (cheap | expensive), cheap | expensive,
              "--enable-cassert adds the others")
TAP.done()
