"""programs.py - programs for t4.h and storage engines for t4_plugin.h, freshly compiled and as old binaries.

SPDX-License-Identifier: Apache-2.0
"""

import os
import platform
import shutil
import subprocess

from installed_t4 import Server, t4

CC = os.environ.get("CC", "cc").split()


def works(tap, words, what):
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=120)
    return tap.ok(done.returncode == 0, what, done.stdout[-2000:])


def compiled(tap, source, out, *more):
    flags = subprocess.run(["pkg-config", "--cflags", "--libs", "t4"], stdout=subprocess.PIPE,
                           text=True, check=True).stdout.split()
    works(tap, CC + ["-std=c11", "-D_GNU_SOURCE", "-Wall", "-Wextra", "-Werror", "-o", out,
                     source, *more, *flags], "%s compiles without warnings" % os.path.basename(out))


def serves(tap, which, folder):
    with Server("--storage-engine=hello_engine", "--plugin-dir=" + folder) as server:
        server.start()
        for number in range(50):
            server.t4("put", "k%02d" % number, "v%d" % number)
        server.restart()
        out = server.t4("get", "--prefix", "k")[1].split()
        tap.ok(len(out) == 100 and out[-2:] == ["k49", "v49"],
               "t4 run serves from the engine compiled %s, also after kill -9" % which, out[-4:])
        tap.equal(server.stop(), 0, "and stops with 0")


def check(tap, release, folder):
    """program.c calls every function of t4.h once; engine.c is contrib/hello_engine as it was."""
    kinds = [("now", os.path.join(folder, "now"))]
    os.mkdir(kinds[0][1])
    compiled(tap, os.path.join(release, "program.c"), os.path.join(kinds[0][1], "program"))
    compiled(tap, os.path.join(release, "engine.c"),
             os.path.join(kinds[0][1], "hello_engine.so"), "-fPIC", "-fvisibility=hidden",
             "-shared", "-lpthread")
    if platform.machine() == "x86_64":
        shutil.unpack_archive(os.path.join(release, "binaries.tar.xz"), folder)
        kinds.append(("then", os.path.join(folder, "binaries")))
    for which, place in kinds:
        works(tap, [os.path.join(place, "program"), os.path.join(folder, "data-" + which)],
              "the program compiled %s works" % which)
        status, out, error = t4("plugin", "check", "--seed=20240229",
                                os.path.join(place, "hello_engine.so"))
        tap.ok(status == 0, "the engine compiled %s keeps its contract" % which, out, error)
        serves(tap, which, place)
