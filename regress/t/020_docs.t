#!/usr/bin/env python3
"""020_docs.t - the documentation says what the server does.

The generated text must be current, and the site must build. The examples in the guide and the reference
must print what the page shows.

Arguments select parts and pages: 020_docs.t formats guide/start.md ref/lua

Every page with a ```console block gets a new server and a shell in an empty folder. Lines that start
with "$ " are commands. The lines below each are its output, and ... matches anything. We stop a watch
once it has printed the expected lines. A ```lua block with a module header or a test's file name is
saved as that file. 127.0.0.1:3379, its metrics port 3381 and /var/lib/t4 stand for the server's, and
other ports on 127.0.0.1 for free ones. A page can direct the test with comments, each on its own line:

    <!-- test: --FLAG... -->           flags for the server
    <!-- test: no server -->           the page starts its own servers
    <!-- test: etcd -->                likewise, and a real etcd runs at 127.0.0.1:2379
    <!-- test: kubernetes -->          the server has the history of lib/kubevalues.py
    <!-- test: replace OLD NEW -->     replaces a word throughout the page
    <!-- $ COMMAND -->                 a command that readers do not need; it must print nothing
    <!-- $ stop the server -->

QUIET lists the points at which a guide has built a set-up. Neither t4 doctor nor a log may complain there.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import functools
import glob
import json
import os
import queue
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
sys.path.insert(0, os.path.join(HERE, "..", "manual"))

import api  # noqa: E402
import commands  # noqa: E402
import generate  # noqa: E402
import kubevalues  # noqa: E402
import productionguide  # noqa: E402
import quiettest  # noqa: E402
import t4test  # noqa: E402
from etcdclient import Client  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

for variable in [name for name in os.environ if name.startswith("T4_")]:
    if variable != "T4_STUBS_DIR":
        del os.environ[variable]

DOCS = os.path.join(t4test.SRC_DIR, "sql-like-docs")
PAGES = ["README.md"] + sorted(glob.glob("sql-like-docs/**/*.md", root_dir=t4test.SRC_DIR, recursive=True))
SECONDS = 60


def read(*path):
    with open(os.path.join(t4test.SRC_DIR, *path)) as source:
        return source.read()


def page(name):
    return read("sql-like-docs", name)


def output(*words):
    return subprocess.run([t4test.T4.binary] + list(words), stdout=subprocess.PIPE, text=True,
                          check=True).stdout


def section(text, title):
    """The text under a heading, up to the next heading of the same or a higher level."""
    level = title.split(" ")[0]
    found = re.search(r"^%s\n(.*?)(?=^#{1,%d} |\Z)" % (re.escape(title), len(level)), text,
                      re.M | re.S)
    return found.group(1) if found else ""


def table_rows(text):
    """The cells of each table row, without the header and separator rows."""
    rows = [[cell.strip() for cell in re.split(r"(?<!\\)\|", line.strip())[1:-1]]
            for line in text.splitlines() if line.startswith("|")]
    return [row for i, row in enumerate(rows)
            if not set("".join(row)) <= set("-: ")
            and not (i + 1 < len(rows) and set("".join(rows[i + 1])) <= set("-: "))]


def same(got, want, name):
    """Compares two sets of strings and reports the differences."""
    got, want = set(map(str, got)), set(map(str, want))
    TAP.ok(got == want, name, *(["missing in the page: %s" % s for s in sorted(want - got)]
                                + ["not in the server: %s" % s for s in sorted(got - want)]))


# ---- tables ---------------------------------------------------------------------------------

ONE_LINE = """
#include <stdio.h>
#include <string.h>
#include "server/options.h"
int main(void)
{
    struct settings s;
    settings_default(&s);
    printf("%d", (int)s.wal.patience);
    printf(" %s", setting_set(setting_find(SETTINGS_SERVER, "patience", 8), "11", &s));
    setting_set(setting_find(SETTINGS_LIBRARY, "patience", 8), "7", &s);
    printf(" %d\\n", (int)s.wal.patience);
    run_options_help(stdout);
    return 0;
}
"""


def one_line():
    """A line in settings.tbl is all that a new setting takes: flag, variable, option and help."""
    with tempfile.TemporaryDirectory() as root:
        folder = os.path.join(root, "base", "settings")
        shutil.copytree(os.path.join(t4test.SRC_DIR, "src", "base", "settings"), folder)
        with open(os.path.join(folder, "settings.tbl")) as source:
            table = source.read()
        with open(os.path.join(folder, "settings.tbl"), "w") as out:
            out.write(table.replace("END(wal)", 'SETTING(wal, patience, NUMBER, DATA, BOTH, "patience", '
                                    '"N", "3", "1 to 10", "How long.")\nEND(wal)', 1))
        with open(os.path.join(root, "main.c"), "w") as out:
            out.write(ONE_LINE)
        source = os.path.join(t4test.SRC_DIR, "src")
        done = subprocess.run(
            [*os.environ.get("CC", "cc").split(), t4test.C_STANDARD, "-D_GNU_SOURCE", "-I", root, "-I", source,
             "-o", root + "/main", root + "/main.c", folder + "/settings.c",
             source + "/server/option_help.c", source + "/base/parse.c",
             source + "/base/distance.c", source + "/server/values.c", "-ffunction-sections", "-Wl,--gc-sections"],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        shown = subprocess.run([root + "/main"], stdout=subprocess.PIPE, text=True).stdout \
            if done.returncode == 0 else done.stdout
    TAP.ok(shown.startswith("3 is too large 7\n") and "  --patience=N\n        How long.\n"
           "        [T4_PATIENCE; default 3; valid: 1 to 10]\n" in shown,
           "one line in settings.tbl makes a setting", shown[:2000])


def current():
    TAP.equal([str(path) for path in generate.stale()], [], "the generated text is current (make manual)")
    same(re.findall(r"^#### `(--.*)`$", page("ref/t4-run.md"), re.M), [row[0] for row in commands.table_of("run")],
         "ref/t4-run.md has a section for each group of settings")


# ---- pages ----------------------------------------------------------------------------------

HEADINGS = ["Synopsis", "Description", "Parameters", "Outputs", "Errors", "Notes", "Examples",
            "Compatibility", "See Also"]


def bounds():
    text, = [read(name) for name in PAGES if "# What bounds each operation\n" in read(name)]
    text = re.sub(r"^#+ ", "### ", text, flags=re.M)
    same({(service, name) for service, names, _ in table_rows(section(text, "### What bounds each operation"))
          for name in names.split(", ")},
         {(service, name) for service, (_, methods) in api.services().items() for name, _, _ in methods},
         "the manual says what bounds every operation")
    same({name for row in table_rows(section(text, "### Pools")) for name in re.findall(r"`(\w+)`", row[0])},
         re.findall(r'^USAGE_\w+\(\w+, "(\w+)"', read("src", "base", "usage", "pools.tbl"), re.M),
         "and lists every pool")


def pages():
    """What the generator cannot write: a page for each command and service, and words on each method."""
    known = {name for name, _ in commands.listed(commands.help_of())} - {"help"}
    same([name[len("t4-"):-len(".md")] for name in glob.glob("t4-*.md", root_dir=DOCS + "/ref")], known,
         "each command has its page, each page its command")
    for name in sorted(known):
        text = page("ref/t4-%s.md" % name)
        found = re.findall(r"^## (.*)$", text, re.M)
        TAP.ok(found == [h for h in HEADINGS if h in found] and {"Description", "See Also"} <= set(found)
               and text.startswith("<!-- generated: synopsis " + name)
               and (name == "run" or "<!-- generated: flags %s." % name in text or not commands.flags(name)),
               "t4-%s.md has its synopsis, its flags, and its headings in order" % name, found)
    for service, (_, methods) in api.services().items():
        text = page("ref/api/%s.md" % service.lower())
        prose = generate.SECTION.sub("", text)
        TAP.equal([name for name, _, _ in methods if prose == text or not re.search(r"\b%s\b" % name, prose)], [],
                  "%s.md lists and describes each method" % service.lower())
    names = [line.split(" ", 1)[0] for line in output("version").splitlines()]
    block = re.search(r"```\n(.*?)```", section(page("ref/t4-version.md"), "## Outputs"), re.S)
    TAP.equal([line.split(" ", 1)[0] for line in block.group(1).splitlines()], names,
              "ref/t4-version.md shows the lines that are printed")


def site():
    """MkDocs fails on a broken link or anchor, and on a page that the navigation lacks."""
    mkdocs = os.path.join(t4test.BUILD_DIR, "mkdocs", "bin", "mkdocs")
    if not os.path.exists(mkdocs):
        TAP.skip("MkDocs is missing: make site installs it")
        return
    with tempfile.TemporaryDirectory() as root:
        done = subprocess.run([mkdocs, "build", "-f", os.path.join(HERE, "..", "manual", "mkdocs.yml"), "-d", root],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        TAP.ok(done.returncode == 0, "the site builds, and its links resolve", done.stdout)
        texts = {name: read(root, name) for name in glob.glob("**/*.html", root_dir=root, recursive=True)}
        TAP.equal([name for name, text in texts.items() if re.search(r'(<link [^>]*href|\bsrc)="(https?:)?//', text)], [],
                  "no page loads anything from another site")
        TAP.equal([name for name, text in texts.items() if re.search(
            r"^(<p>)?(```|#+ |\|---|- )", re.sub(r"<pre>.*?</pre>", "", text, flags=re.S), re.M)], [],
            "no Markdown is left unrendered")
        titles = {entry["title"] for entry in json.loads(read(root, "search", "search_index.json"))["docs"]}
        TAP.equal({"--dry-run", "t4_revision", "etcdserver: no leader"} - titles, set(),
                  "flags, metrics and errors are search results")


# ---- formats --------------------------------------------------------------------------------

def line_names(rows):
    """Names in the first column: `a-b`, `-c` means a-b, a-c.  The first row holds the kind and format."""
    names, stem = [], ""
    for row in rows:
        for name in re.findall(r"`([^`]+)`", row[0]):
            if name.startswith("-"):
                name = stem + name
            else:
                stem = name.rpartition("-")[0]
            names.append(name.split(" ")[0])
    return names


def formats():
    """Each text record on the page follows its table's order and has a correct checksum."""
    text = page("internals/formats.md")
    wrong, seen = [], 0
    for part in re.split(r"^## ", text, flags=re.M)[1:]:
        for example in re.findall(r"^```text\n(t4-.*?)^```$", part, re.M | re.S):
            seen += 1
            body, _, crc = example.rpartition("crc ")
            right = "%08x\n" % t4test.crc32c(body.encode())
            if crc != right:
                wrong.append("%s: crc is %s" % (body.split("\n")[0], right))
            table = re.search(r"^\| line \|.*?\n\n", part + "\n\n", re.M | re.S)
            if not table:
                continue
            want = line_names(table_rows(table.group(0))) + ["crc"]
            got = [line.split(" ")[0] for line in example.splitlines()]
            if got != want:
                wrong.append("%s: %s" % (got[0], [pair for pair in zip(got + [""], want + [""])
                                                  if pair[0] != pair[1]][:1]))
    TAP.equal(wrong, [], "the text records in internals/formats.md match their tables")
    TAP.ok(seen >= 9, "the examples were found", seen)


# ---- examples -------------------------------------------------------------------------------

def examples(text):
    """[(command, [expected lines])] of the page's console blocks and hidden commands."""
    found = []
    for block, hidden in re.findall(r"^```console\n(.*?)^```$|^<!-- (\$ [^\n]*) -->$", text, re.M | re.S):
        for line in (block or hidden).splitlines():
            if line.startswith("$ "):
                found.append((line[2:], []))
            else:
                found[-1][1].append(line.rstrip())
    return found


def matches(lines, expected):
    lines = [line.rstrip() for line in lines]
    while lines and lines[-1] == "":
        lines = lines[:-1]
    while expected and expected[-1] == "":
        expected = expected[:-1]
    return len(lines) == len(expected) and all(
        re.fullmatch(re.escape(want).replace(re.escape("..."), ".+"), got)
        for got, want in zip(lines, expected))


class Shell:
    """One sh runs all commands, so that variables persist.  Reading its output has a deadline."""

    END = "--end-of-the-command--"

    def __init__(self, environment, folder=None, program="/bin/sh"):
        environment = dict(environment, ETCDCTL_DIAL_TIMEOUT="20s", ETCDCTL_COMMAND_TIMEOUT="20s")
        self.process = subprocess.Popen(
            [program], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, bufsize=1, env=environment,
            cwd=folder, start_new_session=True)
        self.lines = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self.process.stdout:
            self.lines.put(line.rstrip("\n"))
        self.lines.put(None)

    def run(self, command):
        """What the command prints, standard error included."""
        self.process.stdin.write("{ %s\n} 2>&1 </dev/null; echo; echo %s\n" % (command, self.END))
        return self._until(lambda line, _: line == self.END)

    def watch(self, command, number):
        """The first lines of a command that does not end by itself."""
        self.process.stdin.write("%s 2>&1 </dev/null &\n" % command)
        lines = self._until(lambda _, lines: len(lines) == number, keep=True)
        self.process.stdin.write("kill $!; wait $! 2>/dev/null\n")
        self.run(":")  # discards what it printed after those lines
        return lines

    def _until(self, done, keep=False):
        lines, deadline = [], time.monotonic() + SECONDS
        while True:
            try:
                line = self.lines.get(timeout=max(deadline - time.monotonic(), 0))
            except queue.Empty:
                return lines + ["(nothing more came within %d s)" % SECONDS]
            if line is None:
                return lines + ["(the shell ended)"]
            if keep:
                lines.append(line)
            if done(line, lines):
                return lines
            if not keep:
                lines.append(line)

    def close(self):
        """Also ends the servers that the page has left running."""
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(SECONDS)


EAST, WEST = "--endpoints=127.0.0.1:13379", "--endpoints=127.0.0.1:23379"
# Page: {a part of the command that completes a set-up: doctor's flags for each site}
QUIET = {
    "start.md": {"t4 branch diff main trial": [""]},
    "cluster.md": {"t4 put greeting hello": [""]},
    "standby.md": {"grep ^role": [EAST, WEST], "grep sent": [EAST, WEST]},
    "fleet.md": {"t4 get greeting --database=green": [""], "t4 backup verify": [""]},
    "branches.md": {"t4 branch diff main@rehearsal": ["", "--branch=upgrade"]},
    "move-from-etcd.md": {"t4 get greeting --rev=2": [""], "t4 mirror status | head": [""], '"only in t4"': [""]},
}
# What a page's own commands ask for, and the page explains.
ANNOUNCED = {"fleet.md": ("database_unprotected",),
             "move-from-etcd.md": ("promoted: this server has taken over",)}


def expect_quiet(name, shell, folder, sites=("",), announced=()):
    endpoints = shell.run("echo $T4_ENDPOINTS")[0].split(",")
    if len(endpoints) > 1:
        quiettest.await_connections(endpoints, lambda at: json.loads(shell.run("t4 member list --json 2>/dev/null --endpoints=" + at)[0])["members"])
    found = [problem for flags in sites for problem in quiettest.findings("\n".join(shell.run("t4 doctor --json " + flags)), *announced)]
    TAP.equal(found, [], "%s: t4 doctor is content" % name)
    logs = glob.glob(folder + "/*log")
    assert logs, name
    TAP.equal([line for log in logs for line in quiettest.warnings(read(log), *announced)], [], "and no server has warned")


def run_examples(name):
    text = read(name)
    set_ups = dict(QUIET.get(name.removeprefix("sql-like-docs/guide/"), {}))
    directions = re.findall(r"^<!-- test: (.*) -->$", text, re.M)
    options = [flag for line in directions if line.startswith("--") for flag in line.split()]
    if "```lua" in text or "t4 script" in text:  # a loaded machine must not end a script
        options.append("--script-exclusive-timeout=1h")
    for old, new in re.findall(r"^<!-- test: replace (\S+) (\S+) -->$", text, re.M):
        text = text.replace(old, new)
    if "etcd" in directions and not os.path.exists(os.path.join(t4test.ETCD_DIR, "etcdutl")):
        TAP.skip("%s: no etcd with its tools was built" % name)
        return
    if "etcdctl " in text and shutil.which("etcdctl") is None:
        TAP.skip("%s: no etcdctl here; Debian package etcd-client" % name)
        return
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(t4test.T4())
        server.options = [flag.replace("$PWD", server.directory) for flag in options]
        addresses = {"127.0.0.1:3379": server.address, "127.0.0.1:3381": server.metrics_address}
        path = [t4test.BUILD_DIR, os.path.dirname(sys.executable), os.environ["PATH"]]
        variables = dict(os.environ, T4_ENDPOINTS=server.address, TZ="UTC")
        if not re.search(r"^\$ .*(etcdctl .*--endpoints|ETCDCTL_ENDPOINTS=)", text, re.M):
            variables["ETCDCTL_ENDPOINTS"] = server.address
        if "etcd" in directions:
            addresses["127.0.0.1:2379"] = stack.enter_context(t4test.Etcd()).start().address
            path.insert(0, t4test.ETCD_DIR)
        if "etcd" in directions or "no server" in directions:
            variables.update(T4_LISTEN=server.address, T4_METRICS_ADDR=server.metrics_address)
        else:
            server.start()
        if "kubernetes" in directions:
            kubevalues.replay(Client(server.address))
        text = re.sub(r"127\.0\.0\.1:\d+", lambda found: addresses.setdefault(
            found[0], "127.0.0.1:%d" % t4test.free_port()), text)
        text = text.replace("/var/lib/t4", server.data_dir).replace("./build/", t4test.BUILD_DIR + "/")
        for source, module, test in re.findall(
                r"^```lua\n((?:#!t4 lua name=([\w-]+)|-- (\w+_test)\.lua).*?)^```$", text, re.M | re.S):
            with open(os.path.join(server.directory, (module or test) + ".lua"), "w") as out:
                out.write(source)
        shell = Shell(dict(variables, PATH=":".join(path)), server.directory)
        stack.callback(shell.close)
        for command, expected in examples(text):
            if command == "stop the server":
                server.stop()
                continue
            if command.startswith(("etcdctl watch", "t4 watch", "curl -sN \"$api/watch")):
                lines = shell.watch(command, len(expected))
            else:
                lines = shell.run(command)
            TAP.ok(matches(lines, expected), "%s: %s" % (name, command), "printed:", *lines,
                   "expected:", *expected)
            for last in [last for last in set_ups if last in command]:
                sites = [re.sub(r"127\.0\.0\.1:\d+", lambda found: addresses[found[0]], flags) for flags in set_ups.pop(last)]
                expect_quiet("%s, after %s" % (name, last), shell, server.directory, sites, ANNOUNCED.get(os.path.basename(name), ()))
    assert not set_ups, "%s lacks %s" % (name, list(set_ups))


def service():
    """The commands that install t4 as a service put the program where the unit expects it."""
    block, = [block for name in PAGES for block in re.findall(r"^```\w*\n(.*?)^```", read(name), re.M | re.S)
              if "make -C build" in block and "systemctl" in block]
    with tempfile.TemporaryDirectory() as root:
        for folder in ("bin", "etc/default", "etc/systemd/system"):
            os.makedirs(os.path.join(root, folder))
        with open(os.path.join(root, "bin", "systemctl"), "w") as stub:
            stub.write("#!/bin/sh\necho \"$@\" >>%s/systemctl.log\n" % root)
        os.chmod(os.path.join(root, "bin", "systemctl"), 0o755)
        script = block.replace("make -C build", "make -C '%s' prefix=/usr/local" %
                               t4test.BUILD_DIR).replace("/etc/", root + "/etc/")
        done = subprocess.run(["sh", "-e"], input=script, cwd=t4test.SRC_DIR, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300,
                              env={"PATH": root + "/bin:" + os.environ["PATH"], "DESTDIR": root, **t4test.SANITIZER_OPTIONS})
        with open(os.path.join(root, "etc/systemd/system/t4.service")) as unit:
            program = re.search(r"^ExecStart=(\S+)", unit.read(), re.M).group(1)
        TAP.ok(done.returncode == 0 and os.access(root + program, os.X_OK)
               and "enable --now t4" in open(root + "/systemctl.log").read(),
               "the commands for systemd install what the unit starts", program, done.stdout)


def production():
    """Follows guide/production.md on loopback, with a folder as the bucket. make check-production has real machines."""
    steps = productionguide.set_up()
    TAP.ok(productionguide.count_commands(steps) <= 15, "production.md takes at most 15 commands", productionguide.count_commands(steps))
    TAP.ok(productionguide.count_settings(steps) <= 7, "and 7 settings", productionguide.count_settings(steps))
    TAP.equal(productionguide.count_commands([(None, "for h in a b c; do\n x $h 'y && z'\ndone\nu | v\n"), ("file", "a\nb\n")]), 9,
              "a command counts each time it runs, and a file counts as one")
    with tempfile.TemporaryDirectory() as root, contextlib.closing(
            Shell(dict(os.environ, PATH=t4test.BUILD_DIR + ":" + os.environ["PATH"], T4CONTEXTS=root + "/contexts"), root, "bash")) as shell:
        address = {name: "127.0.0.1:%d" % t4test.free_port() for name in ("db1:3379", "db2:3379", "db3:3379", "127.0.0.1:13379")}

        def run(script):
            for old, new in (*address.items(), ("s3://bucket", "file://%s/bucket" % root), (" --s3-region=eu-central-1", ""),
                             ("s3-region: eu-central-1\n", ""), (": /etc/t4", ": etc")):
                script = script.replace(old, new)
            return shell.run(script.strip())

        # A server sees only the files that the guide copies to it.
        run("""mkdir bucket; sudo() { :; }; rsync() { mkdir -p $host/etc; cp "${@:1:$#-1}" $host/etc; }; ssh() { start_$host; }""")
        for name in ("db1", "db2", "db3"):
            run(f"start_{name}() {{ env -C {name} t4 run --config=etc/t4.yaml --data-dir=data --name={name} --listen={name}:3379 "
                f"--peer-listen=127.0.0.1:{t4test.free_port()} --metrics-addr=off --election-timeout=60000 >{name}.log 2>&1 & }}")
        for script in map(productionguide.as_script, steps):
            printed = run(re.sub("t4 plugin check.*", "", script).replace("t4 doctor", "until t4 endpoint health; do sleep 0.2; done"))
        TAP.ok(any(line.startswith("Snapshot saved at") for line in printed), "production.md: the backup user takes a snapshot", *printed)
        expect_quiet("production.md", shell, root)
        restore, get = productionguide.blocks("Restore a backup")
        for command, expected in (
                ("t4 doctor | grep -o '[0-9] of [0-9] servers'", ["3 of 3 servers"]),
                ("for key in /shop/a /b; do t4 put $key 1 --command-timeout=50s --cert=t4-certs/shop.pem 2>&1 | head -1; done",
                 ["OK", "...permission denied"]),
                ("t4 get /b --endpoints=db1:3379 --cacert=t4-certs/ca.pem 2>&1 | head -1", ["...certificate required"]),
                ("{ %s & } >drill.out 2>&1; until grep -q 'INFO ready' drill.out || ! kill -0 $!; do sleep 0.1; done; %s"
                 % (restore.strip(), get), ["/shop/a", "1"])):
            lines = run(command)
            TAP.ok(matches(lines, expected), "production.md: " + command.splitlines()[0], *lines, read(root, "db1.log"))


def matcher():
    """Tests matches() itself."""
    TAP.ok(matches(["a", "b 17 c ", ""], ["a", "b ... c"]), "the comparison accepts ...")
    for lines, expected in ((["a"], []), ([], ["a"]), (["a", "b"], ["a"]), (["ab"], ["a"]),
                            (["b  c"], ["b ... c"]), (["a.b"], ["a+b"])):
        TAP.ok(not matches(lines, expected), "it refuses %s for %s" % (lines, expected))


def main():
    parts = [matcher, current, one_line, pages, bounds,
             site, formats, service, production]
    runs = {part.__name__: part for part in parts}
    runs.update({name: functools.partial(run_examples, name) for name in PAGES if "```console" in read(name)})
    TAP.ok(len(runs) > 50, "pages with examples were found", *runs)
    chosen = set()
    for word in sys.argv[1:] or [""]:
        found = [word] if word in runs else [name for name in runs if word in name]
        if not found:
            sys.exit("%s is neither a page with examples nor a part: %s"
                     % (word, ", ".join(part.__name__ for part in parts)))
        chosen.update(found)
    for name, run in runs.items():
        if name in chosen:
            run()
    TAP.done()


main()
