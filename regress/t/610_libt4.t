#!/usr/bin/env python3
"""610_libt4.t - the installed library: programs built against it, run for real.

1. We run `make install` into a folder and build contrib/embed there with pkg-config: shared, static
   and as C++.  It prints the expected output in two runs on one directory.
2. contrib/python is built from the installed t4.h and passes its own tests.
3. A process with two databases gets SIGKILL.  Every acknowledged write survives.
4. The log's disk fails.  Calls fail with a message, nothing hangs, and reopening finds every
   acknowledged write.
5. With an object store: durability on request, a new disk, and a takeover by another process.
6. A program exits without closing.  It keeps its own exit status, whatever is in progress.
7. The C in guide/embedding.md compiles and runs.  ref/libt4.md lists every function and status.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import installed  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
SECONDS = 120
SRC, BUILD = t4test.SRC_DIR, t4test.BUILD_DIR
if not os.path.exists(os.path.join(BUILD, "libt4.so")):
    TAP.skip_all("libt4 was not built")

ROOT = tempfile.mkdtemp(prefix="t4-610-")
CC = os.environ.get("CC") or "cc"
SANITIZER = os.environ.get("T4_SANITIZER", "").split()
FLAGS = "".join(" -fsanitize=" + kind for kind in SANITIZER)
PYTHON = os.path.join(ROOT, "python")
ENVIRONMENT = {name: value for name, value in os.environ.items()
               if not name.startswith("T4_") and name not in ("MAKEFLAGS", "MAKELEVEL", "MFLAGS")}


def read(*path):
    with open(os.path.join(SRC, *path)) as source:
        return source.read()


def run(words, cwd=ROOT, **more):
    environment = dict(ENVIRONMENT, **more.pop("environment", {}))
    return subprocess.run(words, cwd=cwd, env=environment, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=120, **more)


def works(words, name, **more):
    done = run(words, **more)
    TAP.ok(done.returncode == 0, name, done.stdout[-3000:])
    return done


# ---- 1 --------------------------------------------------------------------------------------

def install():
    """Installs into a folder, and points the environment at it."""
    ENVIRONMENT.update(installed.environment(installed.install(os.path.join(ROOT, "stage"))))
    del ENVIRONMENT["LD_LIBRARY_PATH"]  # programs have the path built in
    libdir = run(["pkg-config", "--variable=libdir", "t4"]).stdout.strip()
    soname = run(["readelf", "-d", os.path.join(libdir, "libt4.so")]).stdout
    TAP.ok("soname: [libt4.so.0]" in soname, "the library is called libt4.so.0", soname)
    needed = set(re.findall(r"NEEDED.*\[(\w+)", soname))
    TAP.ok(not needed & {"libgrpc", "libgpr", "libmicrohttpd", "liblmdb"},
           "and needs no gRPC", needed)


ONCE = """now:  greeting = hello
now:  running = yes
now:  runs = %d
%sthen: runs = %d
event: runs = %d
event: running = yes
event: greeting = hello
event: deleted running =\x20
run %d is over
"""


def example():
    folder = os.path.join(ROOT, "embed")
    shutil.copytree(os.path.join(SRC, "contrib", "embed"), folder)
    data = os.path.join(ROOT, "embedded")
    flags = "CFLAGS=-O1 -g -Wall -Wextra -Werror" + FLAGS
    for n, (kind, more) in enumerate([("libt4.so", []), ("libt4.a", ["STATIC=1"]),
                                      ("C++", ["CC=%s -x c++" % os.environ.get("CXX", "c++")])], 1):
        run(["make", "clean"], cwd=folder)
        if kind == "C++": # -x would treat the library as C++, too
            words = run(["pkg-config", "--cflags", "--libs", "t4"]).stdout.split()
            libdir = run(["pkg-config", "--variable=libdir", "t4"]).stdout.strip()
            works([os.environ.get("CXX", "c++"), "-std=c++11", "-Wall", "-Wextra", "-Werror"]
                  + FLAGS.split() + ["-x", "c++", "embed.c", "-x", "none", "-o", "embed"] + words
                  + ["-Wl,-rpath," + libdir], "contrib/embed is C++, too", cwd=folder)
        else:
            works(["make", flags, "CC=" + CC] + more, "contrib/embed is built with " + kind,
                  cwd=folder)
        done = run([os.path.join(folder, "embed"), data])
        TAP.equal(done.stdout, ONCE % (n, "then: greeting = hello\n" if n > 1 else "", n, n, n),
                  "and runs (run %d)" % n)
        linked = run(["ldd", os.path.join(folder, "embed")]).stdout
        TAP.equal("libt4.so.0" in linked, kind != "libt4.a", "linked as it should be")
    done = run([os.path.join(folder, "embed"), "/proc/nowhere"])
    TAP.ok(done.returncode == 1 and "/proc/nowhere" in done.stdout and "hint:" in done.stdout,
           "an error names the directory and has a hint", done.stdout)


# ---- 2 --------------------------------------------------------------------------------------

def binding():
    shutil.copytree(os.path.join(SRC, "contrib", "python"), PYTHON)
    if SANITIZER:
        library = {"address": "libasan.so", "thread": "libtsan.so"}[SANITIZER[0]]
        ENVIRONMENT["LD_PRELOAD"] = run([CC, "-print-file-name=" + library]).stdout.strip()
        # The interpreter itself leaks by design. It also ends daemon threads with pthread_exit(), which leaves
        # their stacks poisoned, so the sanitizer would report its own last call of sigaltstack().
        ENVIRONMENT["ASAN_OPTIONS"] = os.environ.get("ASAN_OPTIONS", "") + ":detect_leaks=0:use_sigaltstack=0"
    done = works(["make", "check"], "contrib/python passes its tests", cwd=PYTHON)
    TAP.ok(re.search(r"Ran 1\d tests", done.stdout), "all of them", done.stdout)


def child(program, *words, **more):
    """Starts a Python program that uses the binding, with `words` in sys.argv. Read it by line."""
    environment = dict(ENVIRONMENT, PYTHONPATH=PYTHON, PYTHONUNBUFFERED="1")
    environment.update(more.get("environment", {}))
    return subprocess.Popen([sys.executable, "-W", "ignore:This process:DeprecationWarning", "-c", program] + list(words), env=environment,
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def output(program, *words, **more):
    process = child(program, *words, **more)
    try:
        text, _ = process.communicate(timeout=SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        text, _ = process.communicate()
        text += "(timed out)"
    return text


# ---- 3 --------------------------------------------------------------------------------------

WRITE = """
import sys, t4
first, second = t4.open(sys.argv[1]), t4.open(sys.argv[2])
n = int(sys.argv[3])
while True:
    n += 1
    first.put("n/%06d" % n, str(n))
    second.transaction(success=[t4.put("last", str(n)), t4.put("m/%06d" % n, "x" * 1000)])
    print(n)
"""
CHECK = """
import sys, t4
with t4.open(sys.argv[1]) as first, t4.open(sys.argv[2]) as second:
    n = int(sys.argv[3])
    print(sum(first.get("n/%06d" % i) is None for i in range(1, n + 1)),
          sum(second.get("m/%06d" % i) is None for i in range(1, n + 1)),
          int(second["last"]) >= n, second.count(prefix="m/") == int(second["last"]))
"""


def killed():
    first, second = os.path.join(ROOT, "first"), os.path.join(ROOT, "second")
    acknowledged = 0
    for turn in range(3):
        process = child(WRITE, first, second, str(acknowledged))
        for _ in range(150):
            line = process.stdout.readline()
            if not line.strip().isdigit():
                TAP.ok(False, "a writer writes", line + process.stdout.read())
                return
            acknowledged = int(line)
        process.send_signal(signal.SIGKILL)
        rest, _ = process.communicate()
        acknowledged = int((["%d" % acknowledged] + re.findall(r"^(\d+)\n", rest, re.M))[-1])
        TAP.equal(output(CHECK, first, second, str(acknowledged)), "0 0 True True\n",
                  "kill -9 with two databases open loses nothing acknowledged (%d)" % turn)
    exported = run([t4test.T4.binary, "wal", "export", "--data-dir=" + first, "--to=1"],
                   environment={"LD_PRELOAD": ""}).stdout
    TAP.ok('"via":"library"' in exported, "the log names the library as the origin", exported)


# ---- 4 --------------------------------------------------------------------------------------

FAIL = """
import os, sys, threading, t4
path, control = sys.argv[1:3]
told = threading.Event()
failures = []
def on_failure(error):
    failures.append(error)
    told.set()
db = t4.open(path, on_failure=on_failure)
for n in range(20):
    db.put("k%d" % n, "v")
watch = db.watch("never")
with open(control + ".new", "w") as out:
    out.write("eio")
os.rename(control + ".new", control)
def failing(number):
    try:
        db.put("lost%d" % number, "v")
        print("acknowledged")
    except (t4.UnknownOutcome, t4.Failed) as error:
        assert "log" in error.message, error.message
threads = [threading.Thread(target=failing, args=(n,)) for n in range(4)]
for thread in threads: thread.start()
for thread in threads: thread.join()
print(told.wait(20), len(failures), type(failures[0]).__name__)
for call in (lambda: db.get("k1"), lambda: db.put("x", "y"), lambda: next(watch)):
    try:
        call()
        print("goes on")
    except t4.Failed as error:
        print("Failed", "log" in error.message)
db.close()
os.unlink(control)
with t4.open(path) as db:
    print(db.count(prefix="k"), db.put("x", "y") > 0)
"""


def disk_fails():
    data, control = os.path.join(ROOT, "failing"), os.path.join(ROOT, "control")
    preload = os.path.join(BUILD, "regress", "preload", "disk_fault.so")
    before = ENVIRONMENT.get("LD_PRELOAD", "")
    text = output(FAIL, data, control, environment={
        "LD_PRELOAD": (before + " " + preload).strip(), "T4_FAULT_DIR": data,
        "T4_FAULT_CONTROL": control})
    TAP.equal(text, "True 1 Failed\n" + 3 * "Failed True\n" + "20 True\n",
              "every call and the callback report a failed log; the process survives")


# ---- 5 --------------------------------------------------------------------------------------

STORE = """
import os, shutil, sys, threading, time, t4
root = sys.argv[1]
url = "file://" + root + "/store"
told = threading.Event()
failures = []
def on_failure(error):
    failures.append(error)
    told.set()
options = dict(object_store=url, checkpoint_bytes="64 kB", checkpoint_interval="100 ms")
with t4.open(root + "/one", **options) as db:
    for n in range(200):
        db.transaction(success=[t4.put("k%06d" % n, "v" * 1000)])
    db.put("last", "1", object_durable=True)
    while "\\nt4_checkpoints_total 0\\n" in db.metrics():
        time.sleep(0.01)
with t4.open(root + "/two", **options) as db:   # a new disk
    print(sum(len(kv.value) for kv in db.range(prefix="k")), db["last"])
    db.put("last", "2", object_durable=True)
shutil.rmtree(root + "/one")
one = t4.open(root + "/one", wal_sync_upload=False, on_failure=on_failure, **options)
one.put("last", "3", object_durable=True)
print(one["last"])
with t4.open(root + "/two", take_over_now=True, wal_sync_upload=False, **options) as two:
    while not told.is_set():
        try:
            one.put("last", "4", object_durable=True)
        except (t4.Unavailable, t4.UnknownOutcome):
            told.wait(20)
    print(type(failures[0]).__name__, two["last"])
    try:
        one.put("late", "x")
    except t4.Unavailable as error:
        print("refused")
    one.close()
try:
    with t4.open(root + "/plain") as plain:
        plain.put("a", "b", object_durable=True)
except t4.Invalid as error:
    print(error.message)
"""


def object_store():
    root = os.path.join(ROOT, "stores")
    os.makedirs(os.path.join(root, "store"))
    TAP.equal(output(STORE, root).splitlines(),
              ["200000 b'1'", "b'3'", "Unavailable b'3'", "refused",
               "T4_OBJECT_DURABLE without an object store"],
              "an object store: durable on request, a new disk, a take-over")


# ---- 6 --------------------------------------------------------------------------------------

EXIT = """
import hashlib, os, sys, threading
hashlib.sha256(b"").digest()   # who begins with OpenSSL has it cleaned up at exit
import t4
path, kind = sys.argv[1:3]
def options(number):
    return {"object_store": "file://%s/store%d" % (path, number)} if kind == "store" else \
        {"log": lambda level, event: None, "log_level": "debug"} if kind == "log" else {}
databases = [t4.open("%s/%d" % (path, number), segment_size="1MiB", **options(number))
             for number in range(2)]
written = threading.Event()
def forever(call):
    def run():
        while True:
            call()
            written.set()
    threading.Thread(target=run, daemon=True).start()
def write():
    for db in databases:
        db.put("k", "v")
write()
if kind in ("store", "log", "watch"):
    forever(write)
    written.wait()
if kind == "watch":
    watches = [db.watch("k") for db in databases]
    forever(lambda: next(watches[0]))
    called = databases[1].watch("k", callback=lambda event: None)
if kind == "fork" and os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
if kind == "unload":
    t4.ffi.dlclose(t4._lib)
"""


def exits():
    running = []
    for kind in ("idle", "store", "log", "watch", "fork", "unload"):
        for number in range(4):
            path = os.path.join(ROOT, "exit-%s-%d" % (kind, number))
            os.mkdir(path)
            running.append((kind, path, child(EXIT, path, kind)))
    ended = {}
    for kind, _, process in running:
        text, _ = process.communicate(timeout=SECONDS)
        ended.setdefault(kind, []).append((process.returncode, text))
    for kind, found in ended.items():
        TAP.equal(found, [(0, "")] * 4, "a program ends with open databases: " + kind)
    TAP.equal(output("import sys, t4\nwith t4.open(sys.argv[1]) as db: print(db['k'])",
                     os.path.join(running[0][1], "0")), "b'v'\n", "and has lost nothing")


# ---- 7 --------------------------------------------------------------------------------------

def documentation():
    guide = read("sql-like-docs", "guide", "embedding.md")
    blocks = re.findall(r"^```c\n(.*?)^```", guide, re.M | re.S)
    whole = [block for block in blocks if "int main(" in block or "\nmain(" in block]
    TAP.ok(len(whole) == 1 and len(blocks) > 4, "guide/embedding.md has C", len(blocks))
    words = run(["pkg-config", "--cflags", "--libs", "t4"]).stdout.split()
    libdir = run(["pkg-config", "--variable=libdir", "t4"]).stdout.strip()
    compiler = [CC, "-std=c11", "-D_GNU_SOURCE", "-Wall", "-Wextra", "-Werror"] + FLAGS.split()
    for n, block in enumerate(blocks):
        source = os.path.join(ROOT, "guide%d.c" % n)
        program = source[:-2]
        if block not in whole: # wrap it in a function that has the guide's db
            block = ("#include <poll.h>\n#include <stdio.h>\n#include <t4.h>\n"
                     "void snippet(t4_db *db);\nvoid snippet(t4_db *db)\n{\n    (void)db;\n"
                     + block + "}\nint main(void) { return 0; }\n")
        with open(source, "w") as out:
            out.write(block)
        if works(compiler + ["-Wno-unused-function", source, "-o", program] + words
                 + ["-Wl,-rpath," + libdir],
                 "example %d of the guide is compiled" % n).returncode == 0 and n == 0:
            shown = re.search(r"It prints\n\n```\n(.*?)```", guide, re.S)
            TAP.equal(run([program]).stdout, shown.group(1) if shown else "",
                      "and prints what the guide shows")
    page = read("sql-like-docs", "ref", "libt4.md")
    declared = set(re.findall(r"^T4_API[^;]*?\b(t4_\w+)\(", read("src", "include", "t4.h"),
                              re.M))
    TAP.equal(sorted(set(re.findall(r"`(t4_\w+)\(\)`", page))), sorted(declared),
              "ref/libt4.md has each function")
    statuses = set(re.findall(r"\b(T4_E_\w+) = ", read("src", "include", "t4_plugin.h")))
    statuses |= set(re.findall(r"#define (T4_E_\w+)", read("src", "include", "t4.h")))
    TAP.equal(sorted(statuses - set(re.findall(r"^\| `(T4_E_\w+)`", page, re.M))), [],
              "and each status")


try:
    install()
    documentation()
    example()
    binding()
    killed()
    disk_fails()
    object_store()
    exits()
finally:
    shutil.rmtree(ROOT, ignore_errors=True)
TAP.done()
