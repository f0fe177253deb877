#!/usr/bin/env python3
"""782_languages.t - a second language that is built out of tree, and a t4 without LuaJIT.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import calltest
import enginetest
import t4test

TAP = t4test.Tap()


def second_language(folder):
    """The server's only plugin directory has tally.so, and no lua.so."""
    os.mkdir("include")
    shutil.copy(t4test.SRC_DIR + "/src/include/t4_plugin.h", "include")
    enginetest.make(TAP, "contrib/hello_language", folder, "T4_CFLAGS=-I../include")
    for plugin in (folder + "/tally.so", t4test.BUILD_DIR + "/plugins/lua.so"):
        status, output, _ = enginetest.t4("check", plugin)
        TAP.ok(status == 0, "t4 plugin check accepts " + os.path.basename(plugin), output)
    for name in ("lmdb", "dir", "rbac"):
        shutil.copy("%s/plugins/%s.so" % (t4test.BUILD_DIR, name), folder)
    page = pathlib.Path(t4test.SRC_DIR, "sql-like-docs/guide/language-plugin.md").read_text()
    pathlib.Path("site.tally").write_text(re.search(r"#!t4 tally[^`]*", page)[0])
    TAP.equal(calltest.command("lint", "--plugin-dir", folder), (0, "", ""), "lint knows the language")

    os.environ["T4_PLUGIN_DIR"] = folder
    with t4test.T4(calltest.PATIENT, {"T4_PLUGIN_DIR": folder}) as server:
        client = calltest.Scripts(server.start().address)
        TAP.equal(calltest.command("load", "site.tally", "--endpoints", server.address, "--command-timeout=5m"),
                  (0, "site: version 1 loaded\n", ""), "the guide's module loads")
        calls = [client.start("site.visit") for _ in range(20)]
        TAP.equal(sorted(int(call.result().result) for call in calls), list(range(1, 21)), "its calls are atomic")
        for text, code, message in ((b"#!t4 tally name=bad\nword", "INVALID_ARGUMENT", "line 2: expected FUNCTION KEY"),
                                    (b"#!t4 cobol name=m\n", "FAILED_PRECONDITION", "cobol.so"),
                                    (b"#!t4 lua name=m\n", "FAILED_PRECONDITION", "needs LuaJIT")):
            calltest.fails(TAP, calltest.failure(client.ask, "Load", sources=[text]), code, message, "refused: " + message)
    status, output, _ = calltest.command("lint", "counter")
    TAP.ok(status == 1 and "libluajit-5.1-dev" in output, "lint names the missing package", output)


def without_luajit():
    """configure leaves this variable empty if it finds no LuaJIT."""
    done = subprocess.run(["make", "-n", "LUAJIT_LIBS=", "install", "test-programs", "fuzz-here"],
                          cwd=t4test.BUILD_DIR, capture_output=True, text=True, env={"PATH": os.environ["PATH"]})
    TAP.ok(done.returncode == 0 and "plugins/lmdb.so" in done.stdout
           and not re.search(r"plugins/lua|/lua_|luajit", done.stdout), "nothing in that build needs LuaJIT", done.stderr)


with tempfile.TemporaryDirectory(prefix="t4-782-") as scratch:
    os.chdir(scratch)
    second_language(enginetest.copy("hello_language", scratch))
    without_luajit()
TAP.done()
