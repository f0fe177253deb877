#!/usr/bin/env python3
"""553_man.t - the manual page formats without a warning, and is installed.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
sys.path.insert(0, os.path.join(HERE, "..", "manual"))

import commands as tables  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
PAGE = os.path.join(t4test.SRC_DIR, "sql-like-docs", "t4.1")


def said(*words):
    return subprocess.run([t4test.T4.binary, *words], stdout=subprocess.PIPE, text=True, check=True).stdout


def commands():
    with open(PAGE) as page:
        text = page.read()
    listed = re.findall(r"^  (\w+) +\S", said("help"), re.M)
    TAP.ok(len(listed) > 10, "t4 help lists the commands", listed)
    TAP.equal(re.findall(r"^\.SS t4 (\w+)$", text, re.M), listed, "the page has a section for each command")
    TAP.equal(re.findall(r"^\.TP\n\.B (\d)\n", text, re.M), ["0", "1", "2"], "exit statuses")


def flags():
    for words in ("status", "inspect list", "log", "mirror back"):
        names = re.findall(r"^  (?:-\w, )?(--[\w-]+)", said("help", *words.split()), re.M)
        TAP.ok(names and len(names) == len(set(names)), "t4 help %s lists each flag once" % words, names)
    listen = next(row[2] for row in tables.table_of("run") if row[0] == "--listen")
    endpoints = next(row[3] for row in tables.table_of("put") if row[0] == "--endpoints")
    TAP.equal(endpoints, listen, "the default of --endpoints is the default of --listen")


def formatting():
    if shutil.which("groff") is None:
        TAP.skip("no groff here: only the text was compared")
        return
    for device in ("utf8", "ascii"):
        done = subprocess.run(["groff", "-man", "-ww", "-T" + device, PAGE], stdout=subprocess.PIPE,
                              stderr=subprocess.PIPE, text=True, errors="replace", check=False)
        TAP.ok(done.returncode == 0 and done.stderr == "", "groff has no warning (%s)" % device,
               done.stderr)
    plain = re.sub("\x1b\\[[0-9;]*m|.\x08", "", done.stdout)
    TAP.ok("EXIT STATUS" in plain and r"\x61\x62" in plain and "--endpoints=LIST" in plain,
           "and shows what it should", plain)


def installed():
    if not os.path.exists(os.path.join(t4test.BUILD_DIR, "Makefile")):
        TAP.diag("no Makefile in " + t4test.BUILD_DIR)
        return
    with tempfile.TemporaryDirectory() as root:
        done = subprocess.run(["make", "-s", "install", "DESTDIR=" + root], cwd=t4test.BUILD_DIR,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        found = [os.path.relpath(os.path.join(base, name), root)
                 for base, _, names in os.walk(root) for name in names]
        TAP.ok(any(name.endswith("share/man/man1/t4.1") for name in found), "make install installs it",
               done.stdout[-500:])
        TAP.ok(any(name.endswith("share/doc/t4/ref/api/kv.md") for name in found)
               and any(name.endswith("share/doc/t4/ref/t4-inspect.md") for name in found),
               "and the pages beside it")
        TAP.ok(any(name.endswith("share/t4/lua/queue.lua") for name in found), "and the Lua library")
        TAP.equal(sorted(os.path.basename(name) for name in found if "share/t4/monitoring/" in name),
                  ["dashboard.json", "fleet-dashboard.json", "rules.yml"], "and the alerts and dashboards")
        TAP.equal([(page.name, link) for page in pathlib.Path(root).rglob("*.md")
                   for link in re.findall(r"\]\((?![a-z]+:)([^)#\s]+)", page.read_text()) if not (page.parent / link).exists()],
                  [], "no link of an installed page leads nowhere")
        for shell, path in (("bash", "bash-completion/completions/t4"),
                            ("zsh", "zsh/site-functions/_t4"),
                            ("fish", "fish/vendor_completions.d/t4.fish")):
            path = next((os.path.join(root, name) for name in found if name.endswith("share/" + path)),
                        os.devnull)
            with open(path) as script:
                TAP.equal(script.read(), said("completion", shell), "and the completion for " + shell)


commands()
flags()
formatting()
installed()
TAP.done()
