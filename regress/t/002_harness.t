#!/usr/bin/env python3
"""002_harness.t - the ways into the tests work, and a failed check shows its values.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

LIB = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib")
sys.path.insert(0, LIB)

import t4test  # noqa: E402

TAP = t4test.Tap()
CHECK_ALL = t4test.SRC_DIR + "/regress/check-all"
FAILING = """
import t4test  # noqa: E402
tap, numbers, reply = t4test.Tap(), iter(range(10)), {"keys": [b"a"]}
def take(): return next(numbers)
def again(condition): return condition() or condition()
tap.ok(take() == 0, "passes")
tap.ok(again(lambda: take() > 5) or
       len(reply["keys"]) == 2, "fails")
tap.equal(take(), 3, "no call was repeated")
tap.at_most_memory(2, 1, "memory")
tap.diag(t4test.BUILD_DIR)
"""


def run(*words, folder, **variables):
    """Runs a command without the variables that make gave us."""
    done = subprocess.run(words, cwd=folder, env={"PATH": os.environ["PATH"], **variables}, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300)
    return done.returncode, done.stdout


def failed_check(scratch):
    (scratch / "failing.py").write_text(FAILING)
    output = run(sys.executable, "-B", scratch / "failing.py", folder=t4test.BUILD_DIR, PYTHONPATH=LIB,
                 T4_SANITIZER="address")[1]
    TAP.equal(re.findall(r"^(?:not )?ok \d(?: # SKIP)?", output, re.M), ["ok 1", "not ok 2", "ok 3", "ok 4 # SKIP"],
              "explaining repeats no call, and a sanitizer skips a check of memory")
    for line in "take() = 2", """reply["keys"] = [b'a']""", 'len(reply["keys"]) = 1':
        TAP.ok("#   %s\n" % line in output, "a failed check shows " + line)
    TAP.ok("# %s\n" % os.path.realpath(t4test.BUILD_DIR) in output, "a test finds its build without variables")


def sanitizer_reports(scratch):
    subprocess.run([*os.environ.get("CC", "cc").split(), "-fsanitize=address,undefined", "-xc", "-", "-o", scratch / "overflow"],
                   input=b"int main(int n, char **words) { return n + 0x7fffffff; }", check=True)
    for name, command in (("ignored", "./overflow 2>/dev/null"),
                          ("killed", 'echo "==1==ERROR: AddressSanitizer: heap-use-after-free" >"${ASAN_OPTIONS##*=}.1"'),
                          ("late", 'echo "WARNING: ThreadSanitizer: data race" >"${TSAN_OPTIONS##*=}-earlier.1"')):
        (scratch / name).write_text(command + "; echo 1..1; echo ok")
        status, output = run("prove", "--harness=T4::Harness", "--exec=sh", name, folder=scratch, PERL5LIB=LIB, T4_SANITIZER="address")
        TAP.ok(status != 0 and any(scratch.glob(f"sanitizer-reports/{name}*")), f"a report fails the run, and is kept: {name}", output)


def costs(scratch):
    cheap = [f"cheap{n}" for n in range(10)]
    for name in cheap:
        (scratch / name).write_text("echo 1..1; echo ok")
    (scratch / "dear").write_text(f"{sys.executable} -c 'import time\nwhile time.process_time() < 0.3: pass'; echo 1..1; echo ok")
    output = run("prove", "--harness=T4::Harness", "--exec=sh", *cheap[:5], "dear", *cheap[5:], folder=scratch, PERL5LIB=LIB)[1]
    rows = re.findall(r"^ +([\d.]+) +[\d.]+  (\w+)$", output, re.M)
    TAP.ok(len(rows) == 10 and rows[0][1] == "dear" and float(rows[0][0]) >= 0.3, "a run ends with its ten most expensive files", output)


def chosen_by_name():
    def plan(names):
        return run("make", "-n", "check", "T=" + names, folder=t4test.BUILD_DIR)

    command = plan("sst_merge 745_")[1].partition("T4::Harness")[2]
    TAP.equal(re.findall(r"\w+(?:_test|\.t)\b", command), ["745_merge.t", "sst_merge_test"], "T= chooses tests of both kinds")
    status, output = plan("merge misspelled")
    TAP.ok(status != 0 and '"misspelled"' in output, "a name that matches nothing is an error")


def all_targets(scratch):
    in_makefile = set(re.findall(r"\bcheck-[\w-]+", " ".join(re.findall(
        r"^(check-[\w -]+):", Path(t4test.SRC_DIR, "Makefile.in").read_text(), re.M))))
    listed = {target for target in runpy.run_path(CHECK_ALL)["targets"]() if target.startswith("check-")}
    TAP.equal(listed ^ in_makefile - {"check-quick", "check-all"}, set(), "CONTRIBUTING.md has a row for each test target")

    (scratch / "Makefile").write_text("check-flips: ; echo the reason; false\ncheck-bucket: ; true\n"
                                      "check-mirror: ; @echo 'skipped: back.t: no etcd'; echo 'Result: NOTESTS'\n")
    for program in ("make", "python3", "true"):
        (scratch / program).symlink_to(shutil.which(program))
    status, output = run(CHECK_ALL, "check-flips", "check-helm", "check-mirror", "check-bucket", folder=scratch, PATH=str(scratch))
    TAP.equal((status, re.findall(r"^check-(\w+) +(\w+)", output, re.M)),
              (1, [("flips", "failed"), ("helm", "skipped"), ("mirror", "skipped"), ("bucket", "passed")]),
              "check-all goes on after a failure")
    TAP.ok("micromamba" in output and "no etcd" in output, "it says why it skips")
    TAP.ok("the reason" in (scratch / "check-logs/check-flips.log").read_text(), "and keeps the output")

    def again(*words):
        status, output = run(CHECK_ALL, *words, "check-bucket", "check-flips", folder=scratch, PATH=str(scratch))
        return status, re.findall(r"^check-(\w+) +(\w+)", output, re.M)

    (scratch / "Makefile").write_text("check-flips: ; true\ncheck-bucket: ; false\n")
    TAP.equal(again(), (0, [("flips", "passed"), ("bucket", "passed")]), "a second run repeats only what has not passed")
    record = scratch / "check-logs/check-bucket.json"
    record.write_text(record.read_text().replace('"commit": "', '"commit": "old'))
    TAP.equal(again("--minutes=0"), (1, [("bucket", "passed"), ("flips", "passed")]), "a pass on another commit is shown, but is not enough")
    TAP.equal(again(), (1, [("bucket", "failed"), ("flips", "passed")]), "and its target runs again")


with tempfile.TemporaryDirectory() as folder:
    failed_check(Path(folder))
    sanitizer_reports(Path(folder))
    costs(Path(folder))
    chosen_by_name()
    all_targets(Path(folder))
TAP.done()
