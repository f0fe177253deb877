"""build.py - downloads etcd's tests, puts t4 in place of their servers, and compiles them.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
MODULE = "go.etcd.io/etcd/tests/v3"
VERSION = re.findall(r"etcd/server/v3 (\S+)", (HERE.parent / "etcd/go.mod").read_text())[0]
# The other packages test etcd as a Go library, or inject faults into its code.
PACKAGES = ["e2e", "common", "integration", "integration/proxy/grpcproxy", "integration/clientv3"] + [
    "integration/clientv3/" + name
    for name in ("concurrency", "connectivity", "examples", "experimental/recipes", "lease", "naming", "watch")]


def go(folder: Path, *words: str) -> str:
    return subprocess.check_output([HERE.parent / "go", *words], cwd=folder, text=True,
                                   env={**os.environ, "T4_GO_INLINE": "no"})


def replace_once(pattern: str, replacement: str, text: str) -> str:
    text, count = re.subn(pattern, replacement, text, flags=re.M)
    if count != 1:
        raise SystemExit(f"{pattern} matches {count} places in the framework of etcd {VERSION}; adapt {__file__}")
    return text


def make_room(theirs: str, ours: str) -> str:
    """Deletes the functions that `ours` defines too, and the imports that only those used."""
    for head in re.findall(r"^func (?:\(.*?\) )?\w+\(", ours, re.M):
        theirs = re.sub(rf"^{re.escape(head)}.*?^}}\n", "", theirs, flags=re.M | re.S)
    theirs = replace_once(r"\*\w+\.EtcdServer$", "*t4Server; asked MemberConfig", theirs)
    theirs = replace_once(r"&Member\{$", r"\g<0> asked: mcfg,", theirs)
    code = re.sub(r"\s// .*", "", theirs)
    for line, alias, name in re.findall(r'^(\t(?:(\w+) )?"(?:\S+?/)??(\w+)(?:/v\d)?"\n)', theirs, re.M):
        if not re.search(rf"\b{alias or name}\.[A-Z]", code):
            theirs = theirs.replace(line, "")
    return theirs


def download(out: Path) -> Path:
    """Writes the sources to out/tests, as a module that builds by itself."""
    tests = out / "tests"
    original = json.loads(go(out, "mod", "download", "-json", f"{MODULE}@{VERSION}"))["Dir"]
    shutil.rmtree(tests, ignore_errors=True)
    subprocess.check_call(["cp", "-r", "--no-preserve=mode", original, tests])
    # The module expects the rest of etcd's repository beside it.
    replaced = json.loads(go(out, "mod", "edit", "-json", "tests/go.mod"))["Replace"]
    go(out, "mod", "edit", "-toolchain=none", *("-dropreplace=" + r["Old"]["Path"] for r in replaced), "tests/go.mod")
    # etcd's experimental module "cache" was not available at this version.
    go(out, "mod", "edit", "-droprequire=go.etcd.io/etcd/cache/v3", "tests/go.mod")
    (tests / "integration/cache_test.go").unlink()
    return tests


def build(out: Path) -> None:
    """Writes the sources to out/tests, and the programs to out/bin. Go's cache makes a second run quick."""
    programs = out / "bin"
    programs.mkdir(parents=True, exist_ok=True)
    tests = download(out)
    framework, ours = tests / "framework/integration/cluster.go", (HERE / "member.go").read_text()
    framework.write_text(make_room(framework.read_text(), ours))
    framework.with_name("t4.go").write_text(ours)
    (tests / "framework/t4store").mkdir()
    shutil.copy(HERE / "store.go", tests / "framework/t4store")
    spawn = tests / "framework/e2e/etcd_spawn.go"
    text = replace_once(r"expect\.NewExpectWithEnv", "t4store.Expect", spawn.read_text())
    spawn.write_text(replace_once(r"^import \($", rf'\g<0> "{MODULE}/framework/t4store"', text))
    # No goroutine is t4's, and on a busy machine the search for leaked ones skips subtests.
    options = framework.with_name("testing.go")
    options.write_text(replace_once(r"(LeakDetection:) true", r"\1 false", options.read_text()))
    go(tests, "test", "-c", "-mod=mod", "-vet=off", "-tags=t4,integration", "-o", f"{programs}/",
       *("./" + package for package in PACKAGES))
