#!/usr/bin/env python3
"""300_object_stores.t - t4 plugin check: bundled stores pass, faulty ones do not.

1. file:// and fault+file:// honor the contract, with and without latency.
2. regress/plugins/test_store.c breaks one rule at a time, and the check names it.
3. contrib/hello_store is built out of tree, by its own Makefile, and passes.
4. The directory store syncs in the right order: the file, then its name, then the folders.
5. t4 plugin list works, and invalid command lines are refused.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import enginetest  # noqa: E402
import fleettest  # noqa: E402
import t4test  # noqa: E402
from enginetest import lines, t4  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")
TEST_PLUGINS = os.path.join(t4test.BUILD_DIR, "regress", "plugins")
SECONDS = 300

FOLDER = tempfile.mkdtemp(prefix="t4-300-")
# Tests that are not about the directory store run in memory, to avoid disk syncs.
MEMORY = tempfile.mkdtemp(prefix="t4-300-",
                          dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None)
count = 0


def url(wrapper="", folder=FOLDER):
    global count
    count += 1
    return "%sfile://%s/%d" % (wrapper, folder, count)


def passes(what, least, *words):
    enginetest.passes(TAP, what, least, *words)


def left(folder):
    return [os.path.join(at, name) for at, _, names in os.walk(folder) for name in names
            if name != ".lock"]


def bundled():
    passes("file://", 250, url())
    TAP.equal(left(FOLDER), [], "nothing is left in the directory")
    passes("fault+file://", 250, url("fault+"))
    status, output, _ = t4("check", "--rounds=2", "--set", "fault.latency=50:1 99:3",
                           url("fault+"))
    TAP.ok(status == 0 and "# SKIP settings of fault are given" in output,
           "fault+file:// with latency passes too", *lines(output, "not ok"))
    TAP.equal(left(FOLDER), [], "nothing is left in the directory")


FAULTS = {
    "ignore absent": "create-if-absent, the second time",
    "ignore stale": "if-match with a stale tag",
    "retry": "create-if-absent",
    "check first": "never two winners",
    "no tag": "put returns a tag of 1 to 128 bytes",
    "same tag": "and the tag changes",
    "short get": "get returns the bytes of the put",
    "long get": "range of 1 bytes from 1 returns 1 of 100000",
    "list twice": "it has all of them in bytewise order",
    "list skips": "it has all of them in bytewise order",
    "list more": "a listing after a key in a subfolder",
    "list from the start": "they have each object once",
    "remove one": "the others remain (1049)",
    "timeout after": "and its status says truly whether it was carried out",
    "leak": "it leaves no memory of host->alloc()",
}


def failures_up_to(line, words):
    """The rules that a check finds broken. Stops it at `line`, to save its large transfers."""
    failed = []
    with subprocess.Popen([t4test.T4.binary, "plugin", "check", *words], stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL, text=True) as check:
        for text in check.stdout:
            failed += lines(text, "not ok")
            if failed and line in failed[-1]:
                check.kill()
                break
    return failed


def faulty():
    for fault, line in sorted(FAULTS.items()):
        words = ["--rounds=2", "--plugin-dir=" + TEST_PLUGINS, "--set=test_store.fault=" + fault,
                 url("test_store+", MEMORY)]
        if fault == "timeout after":  # found late, so this run may as well finish
            status, output, _ = t4("check", *words)
            failed = lines(output, "not ok")
            TAP.equal(status, 1, "a broken rule makes the check fail")
        else:
            failed = failures_up_to(line, words)
        shutil.rmtree(words[-1].partition("://")[2], ignore_errors=True)
        TAP.ok(any(line in text for text in failed),
               "a store with the fault \"%s\" is noticed" % fault, *failed)
    path = os.path.join(FOLDER, "value")
    for name, data in [("a value", None)] + t4test.saved_forms("open\n"):
        if data is not None:
            with open(path, "wb") as out:
                out.write(data)
        status, output, errors = t4(
            "check", "--plugin-dir=" + TEST_PLUGINS, "--set=test_store.fault=" +
            ("open" if data is None else "@" + path), url("test_store+"))
        TAP.ok(status == 1 and "# object store \"test_store\": cannot open: the door is shut" in
               output and "# knock" in output,
               "a store that does not open shows its message; set by a file with " + name, output, errors)


def verdicts():
    def check(fault, *words):
        where = url("test_store+", MEMORY)
        status, output, _ = t4("check", "--rounds=1", "--plugin-dir=" + TEST_PLUGINS, "--set=test_store.fault=" + fault, where, *words)
        shutil.rmtree(where.partition("://")[2], ignore_errors=True)
        return status, output.splitlines()

    status, output = check("list by folder")
    failed = [line for line in output if line.startswith("not ok")]
    TAP.ok(status == 1 and failed and all("does not matter to t4's own keys" in line for line in failed) and
           "safe for a cluster" in output[-1], "a store that lists a/b before a-b is safe for a cluster", *failed, output[-1])
    TAP.ok("cannot tell whether the store syncs" in output[-2], "the check says what it cannot know", output[-2])
    output = [json.loads(line) for line in check("match creates", "--json")[1]]
    TAP.equal((output[-1].get("verdict"), {line.get("matters") for line in output if line.get("ok") is False}),
              ("one_server", {True}), "a store whose If-Match creates objects is safe for one server only")
    TAP.ok("not safe at all" in check("ignore stale")[1][-1], "a store that ignores a condition is not safe at all")
    TAP.ok("could not be tested" in check("open")[1][-1], "a store that does not open is not judged")
    status, output, _ = t4("check", "dir")
    TAP.ok(status == 1 and "give its URL" in output, "a store's plugin does not pass without a URL", output)


def hello():
    folder = enginetest.copy("hello_store", FOLDER)
    enginetest.make(TAP, "contrib/hello_store", folder,
                    "T4_CFLAGS=-I" + os.path.join(t4test.SRC_DIR, "src", "include"))
    passes("hello_store://", 250, "--plugin-dir", folder, "hello_store://x")
    source = open(os.path.join(folder, "hello_store.c")).read()
    TAP.equal(re.findall(r'#include "(.*)"', source), ["t4_plugin.h"],
              "it includes nothing else of t4")
    with fleettest.Fleet("--plugin-dir=" + folder, url="hello_store://x") as fleet:
        for line in ("database create blue --no-auth", "put k kept --database=blue", "database sleep blue", "get k --database=blue"):
            done = fleet.t4(*line.split(), "--command-timeout=60s")
        TAP.equal(done, (0, "k\nkept\n"), "a fleet finds a database in it again")
    with open(os.path.join(folder, "hello_store.c"), "w") as out:
        out.write(re.sub(r" *\.(license|summary) = .*\n", "", source))
    subprocess.run(["make", "-sB", "-C", folder, "CFLAGS=-O0", "T4_CFLAGS=-I" + os.path.join(t4test.SRC_DIR, "src", "include")], check=True)
    output = t4("list", "--plugin-dir=" + folder)[1]
    TAP.ok(", -): -\n" in output, "t4 plugin list shows a dash for a missing license or summary", output)


def syncs():
    """Each thread must sync a file before naming it.  Before doing anything else, it must then
    sync the file's folder and every folder above it."""
    trace = os.path.join(FOLDER, "trace")
    where = url()
    root = where[len("file://"):]
    preload = os.path.join(t4test.BUILD_DIR, "regress", "preload", "trace_io.so")
    environment = dict(os.environ, T4_TRACE_IO=trace, LD_PRELOAD=(
        os.environ.get("LD_PRELOAD", "") + " " + preload).strip())
    run = subprocess.run([t4test.T4.binary, "plugin", "check", "--rounds=2", where],
                         stdout=subprocess.PIPE, text=True, timeout=SECONDS, env=environment)
    TAP.ok(run.returncode == 0, "a check is traced", *lines(run.stdout, "not ok"))
    calls = {}
    with open(trace) as source:
        for line in source:
            thread, call, paths = line.rstrip("\n").split(" ", 2)
            calls.setdefault(thread, []).append((call, paths.split(" ")))
    named = removed = 0
    wrong = []
    for thread in calls.values():
        synced, owed = set(), set()
        for call, paths in thread:
            if call == "gone":  # another thread has removed the empty folder, which the sync above it covers
                owed.discard(paths[0])
                continue
            if call == "sync":
                synced.add(paths[0])
                owed.discard(paths[0])
                continue
            if call == "unlink" and paths[0].startswith(root + "/.tmp/"):
                if owed:
                    wrong.append("%s, and not synced: %s" % (paths, owed))
                continue
            if call == "name" and paths[0] not in synced:
                wrong.append("%s has a name and was not synced" % paths)
            if call == "name" and owed:
                wrong.append("%s, and not synced: %s" % (paths, owed))
            named += call == "name"
            removed += call == "unlink"
            folder = os.path.dirname(paths[-1])
            while len(folder) >= len(root):
                owed.add(folder)
                folder = os.path.dirname(folder)
        if owed:
            wrong.append("never synced: %s" % owed)
    TAP.ok(named > 1000 and removed > 1000, "puts and removes were traced", named, removed)
    TAP.equal(wrong[:5], [], "the directory store syncs file, name and folders in order")


def listing():
    status, output, _ = t4("list")
    TAP.equal(status, 0, "t4 plugin list")
    for text in ("\ndir 0.1.0 ", "  object store: file://...", "\nfault 0.1.0 ",
                 "  object store, a wrapper: fault+URL", "  storage engine: lmdb",
                 "  lmdb.map_size=SIZE (default 128 GB)"):
        TAP.ok(text in output, "it has \"%s\"" % text.strip(), output)
    status, output, errors = t4("list", "--plugin-dir=" + FOLDER)
    TAP.ok(status == 1 and "no plugin in " + FOLDER in errors, "an empty folder", errors)


def wrong_words():
    binary = os.path.join(FOLDER, "binary")
    with open(binary, "wb") as out:
        out.write("key".encode("utf-16-le"))
    for words, text in (
            (("frob",), '"frob" is not a command'),
            (("check",), "is missing"),
            (("check", "--rounds=0", "x://"), 'invalid value "0" for --rounds'),
            (("check", "--rounds", "many", "x://"), 'invalid value "many" for --rounds'),
            (("check", "--set=region=x", "x://"), "PLUGIN.NAME=VALUE"),
            (("check", "--set=s3.secret", "x://"), "PLUGIN.NAME=VALUE"),
            (("check", "--set=s3.key=@/no/file", "x://"), "cannot read /no/file"),
            (("check", "--set=s3.key=@/dev/null", "x://"), "/dev/null is empty"),
            (("check", "--set=s3.key=@" + binary, "x://"), binary + ", line 1: a NUL byte"),
            (("check", "--frob", "x://"), '"--frob" is not a flag'),
            (("check", "a", "b"), 'unexpected argument "b"'),
            (("list", "b"), 'unexpected argument "b"'),
            (("check", "--seed=-1", "x"), 'invalid value "-1" for --seed'),
            (("check", "--dir=tmp", "x"), 'invalid value "tmp" for --dir'),
            (("check", "./lmdb"), 'no plugin is called "./lmdb"'),
            (("check", "--plugin-dir=/x", "./lmdb.so"), "a folder is given twice")):
        status, _, errors = t4(*words)
        TAP.ok(status == 2 and text in errors, "t4 plugin " + " ".join(words), status, errors)
    for words in (("--help",), ("list", "--help"), ("check", "--help")):
        status, output, _ = t4(*words)
        TAP.ok(status == 0 and output.startswith("t4 plugin"), "t4 plugin " + " ".join(words))
    for words in (["--s3-endpoint=localhost:1"], ["--plugin-option=s3.endpoint=localhost:1"]):
        status, output, _ = t4("check", *words, "s3://bucket")
        TAP.ok(status == 1 and "endpoint does not begin with" in output, "the plugin gets " + words[0], output)
    status, output, _ = t4("check", "--set=s3.region=x", url())
    TAP.ok(status == 1 and "setting s3.region belongs to a plugin of the URL"
           in "".join(lines(output, "not ok")), "a setting of another plugin")


def main():
    try:
        for part in (bundled, faulty, verdicts, hello, syncs, listing, wrong_words):
            part()
    finally:
        shutil.rmtree(FOLDER, ignore_errors=True)
        shutil.rmtree(MEMORY, ignore_errors=True)
    TAP.done()


main()
