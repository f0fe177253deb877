#!/usr/bin/env python3
"""005_lint.t - the linters find nothing in the tree, and each catches a planted fault.

C: clang-format (.clang-format) and clang-tidy (.clang-tidy). Python: ruff, and mypy for
the binding (pyproject.toml). Shell: shellcheck (.shellcheckrc). JavaScript: Biome (biome.json).
Go: gofmt, and go vet for the soak, if a Go that can build it is installed.
Those files list the rules and say why some are off. Use the versions from Debian 12 and
regress/linters/build, because others give different results. `make lint` runs only this test.
clang-tidy takes minutes, so only there does it also read the files that are as in the last release.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import gotest  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
TOP = os.path.abspath(os.path.join(HERE, "..", ".."))
TOOLS = os.path.join(t4test.BUILD_DIR, "linters")
PROGRESS = re.compile(r"^(\[\d+/\d+\] Processing file .*|\d+ warnings? generated\.)\n", re.M)  # of clang-tidy
JOBS = 3
C_FOLDERS = ["src", "plugins", "regress", "contrib"]


def files(folders, chosen):
    """Paths relative to the top of the tree, without build products."""
    found = []
    for folder in folders:
        for place, below, names in os.walk(os.path.join(TOP, folder)):
            below[:] = sorted(name for name in below
                              if not name.startswith((".git", "build")) and name != "pb")
            found += [os.path.relpath(os.path.join(place, name), TOP) for name in sorted(names)]
    return [path for path in found if chosen(path)]


def is_c(path):
    return path.endswith((".c", ".h"))


def runs_with(path, interpreter):
    if not os.access(os.path.join(TOP, path), os.X_OK):
        return False
    with open(os.path.join(TOP, path), "rb") as script:
        return re.match(rb"#!.*\b%s\b" % interpreter, script.readline()) is not None


def is_shell(path):
    return os.path.basename(path) != "configure" and runs_with(path, b"(ba)?sh")  # configure is generated


def is_python(path):
    return path.endswith(".py") or runs_with(path, b"python3")


def since_release(paths):
    """The files that differ from the last release, which has passed. Without git's history, all of them."""
    release = re.findall(r"^\| [\d.]+ \| (\w+) \|$", Path(TOP, "regress/compat/README.md").read_text(), re.M)[-1]
    if os.environ.get("T4_EXHAUSTIVE") or shutil.which("git") is None:
        return paths
    status, known = run(["git", "ls-tree", "-r", "--name-only", release])
    if status != 0:
        return paths
    same = set(known.splitlines()) - set(run(["git", "diff", "--name-only", release])[1].splitlines())
    return [path for path in paths if path not in same] or paths[:2]


def clang_tidy(paths):
    libraries = run(["pkg-config", "--cflags-only-I", "libxml-2.0", "luajit"])[1].split()
    folders = ["src", "src/include", "plugins", "plugins/gcs", "plugins/s3", "regress/unit", "regress/simulation", t4test.BUILD_DIR + "/src"]
    return ["clang-tidy-22", "--quiet", "--config-file=.clang-tidy", *paths, "--", t4test.C_STANDARD, "-Wall",
            "-D__builtin_clear_padding=(void)", "-D__builtin_shuffle(v,order)=((v) + (order))",  # only GCC has them
            "-D_GNU_SOURCE", "-DT4_ASSERTIONS", *(f'-DT4_{name}=""' for name in ("VERSION", "PLUGIN_DIR", "LIBRARY_DIR", "SRC_DIR")),
            *("-I" + folder for folder in folders), f"-iquote{t4test.BUILD_DIR}/src/pb", *libraries]


def ruff(paths):
    return [os.path.join(TOOLS, "venv", "bin", "ruff"), "check", "-q", "--output-format=concise",
            "--cache-dir", os.path.join(TOOLS, "ruff"), *paths]


def mypy(paths):
    return [os.path.join(TOOLS, "venv", "bin", "mypy"), "--no-error-summary",
            "--cache-dir", os.path.join(TOOLS, "mypy"), *paths]


def biome(paths):
    return [os.path.join(TOOLS, "node_modules", ".bin", "biome"), "check", "--error-on-warnings",
            "--reporter=github", "--config-path=biome.json", *paths]


# Name, version, where to get it, its command line, the paths it checks, and a file with a fault
# that it must find.
LINTERS = [
    ("clang-format", "version 14", "Debian's package clang-format",
     lambda paths: ["clang-format", "--dry-run", "-Werror", *paths],
     lambda: files(C_FOLDERS, is_c), ("x.c", "int  x;\n")),
    ("clang-tidy", "version 22", "Debian's package clang-tidy-22", clang_tidy,
     lambda: since_release(files(C_FOLDERS, lambda path: path.endswith(".c"))),
     ("x.c", "int\nf(void)\n{\n    int a[2] = {0};\n    return a[2];\n}\n")),
    ("shellcheck", "version: 0.9", "Debian's package shellcheck",
     lambda paths: ["shellcheck", "-f", "gcc", *paths],
     lambda: files(["."], is_shell), ("x.sh", "#!/bin/sh\nrm $1\n")),
    ("ruff", "ruff", "regress/linters/build", ruff,
     lambda: files(["contrib", "regress"], is_python), ("x.py", "print(unknown)\n")),
    ("Biome", "Version: 2.6", "regress/linters/build", biome,
     lambda: files(["console"], lambda path: path.endswith(".js")), ("x.js", "unknown();\n")),
    ("mypy", "mypy", "regress/linters/build", mypy,
     lambda: [], ("x.py", "x: int = 'one'\n")),
]


def run(words):
    done = subprocess.run(words, cwd=TOP, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    return done.returncode, PROGRESS.sub("", done.stdout)


def check(name, version, source, call, tree, fault):
    program = call([])[0]
    if shutil.which(program) is None:
        TAP.skip("%s is missing: %s" % (name, source))
        return
    here = run([program, "--version"])[1]
    if version not in here:
        TAP.skip("%s is of another version, which judges otherwise: %s" % (name, here.split("\n")[0]))
        return
    with tempfile.TemporaryDirectory(dir=TOOLS) as folder:
        path = os.path.join(folder, fault[0])
        with open(path, "w") as broken:
            broken.write(fault[1])
        shutil.copy(os.path.join(TOP, ".clang-format"), folder)
        status, said = run(call([path]))
    TAP.ok(status != 0 and fault[0] in said, name + " finds a fault", status, said)
    # One process alone would still be running when all other tests have ended.
    paths = tree()
    parts = [paths[n::JOBS] for n in range(JOBS)] if len(paths) >= JOBS else [paths]
    with concurrent.futures.ThreadPoolExecutor(JOBS) as pool:
        statuses, outputs = zip(*pool.map(run, map(call, parts)), strict=True)
    said = "".join(outputs)
    TAP.ok(not any(statuses) and said == "", name + " finds nothing in the tree", *said.split("\n")[:60])


def check_go():
    if not gotest.has_go():
        TAP.diag("Go 1.27 is missing, so nothing builds the Go files")
        return
    gofmt = os.path.join(run(["go", "env", "GOROOT"])[1].strip(), "bin", "gofmt")
    TAP.equal(run([gofmt, "-l", "contrib", "regress"]), (0, ""), "gofmt finds nothing in the tree")
    TAP.equal(gotest.vet(Path(TOP, "regress/soak")), (0, ""), "go vet finds nothing in the soak")


def main():
    os.makedirs(TOOLS, exist_ok=True)
    for linter in LINTERS:
        check(*linter)
    check_go()
    TAP.done()


main()
