#!/usr/bin/env python3
"""555_completion.t - shells complete t4's commands, flags and values.

Completion must offer exactly the flags and subcommands in the help, wherever they are valid. We
then try real shells: we press Tab in bash and zsh on a terminal, and ask fish for its
completions.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pty
import re
import select
import shutil
import subprocess
import sys
import tempfile
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import fleettest  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
SECONDS = 30
# The typed text, and the line after Tab is pressed.
TYPED = (("t4 snap", "t4 snapshot "), ("t4 lease gr", "t4 lease grant "), ("t4 gc --dry", "t4 gc --dry-run "),
         ("t4 run --log-f", "t4 run --log-format="), ("t4 get --order=D", "t4 get --order=DESCEND "),
         ("t4 get -w j", "t4 get -w json "), ("t4 --endpoints x wat", "t4 --endpoints x watch "),
         ("t4 context use p", "t4 context use prod "), ("t4 --context=p", "t4 --context=prod "),
         ("t4 help run clu", "t4 help run cluster "), ("t4 database drop b", "t4 database drop blue "),
         ("t4 get --context=prod --database=g", "t4 get --context=prod --database=green "),
         ("t4 doc", "t4 doctor "), ("t4 run --config=FOLDER/a-f", "t4 run --config=FOLDER/a-file "),
         ("t4 snapshot save FOLDER/a-f", "t4 snapshot save FOLDER/a-file "))


def said(*words):
    return subprocess.run([t4test.T4.binary, *words], capture_output=True, text=True, check=True).stdout


def offered(*words):
    return [line.split("\t")[0] for line in said("completion", "words", "--", *words).splitlines()]


def tables():
    commands = re.findall(r"^  ([a-z][a-z-]*) ", said("help"), re.M)
    TAP.equal(offered(""), commands, "all commands are offered")
    TAP.equal(offered("lease", ""), re.findall(r"^  ([a-z-]+) ", said("help", "lease"), re.M),
              "and subcommands")
    for words in (["get"], ["lease", "grant"], ["plugin", "check"], ["inspect", "diff"], ["verify"]):
        listed = set(re.findall(r"^  (?:-\w, )?(--[a-z0-9-]+=?)", said("help", *words), re.M))
        found = set(offered(*words, "--"))
        TAP.ok(listed - found == set() and "--help" in found,
               "t4 %s: the flags of its help are offered" % " ".join(words), listed - found)
    for words, wanted in ((["get", "--order="], ["--order=ASCEND", "--order=DESCEND"]),
                          (["get", "--order", "="], ["ASCEND", "DESCEND"]),
                          (["get", "--order", "=", "D"], ["DESCEND"]), (["get", "--order", "D"], ["DESCEND"]),
                          (["run", "--log-level", "w"], ["warn"]), (["get", "k"], []), (["nothing", ""], []),
                          (["get", "--rev", "--"], []), (["--endpoints", "x", "ge"], ["get"])):
        TAP.equal(offered(*words), wanted, "after t4 %s" % " ".join(words))


class Terminal:
    """An interactive shell whose prompt is "ready> "."""

    def __init__(self, argv, environment):
        self.process, self.fd = pty.fork()
        if self.process == 0:
            os.execvpe(argv[0], argv, environment)

    def until(self, pattern):
        """Reads until the pattern appears. Returns the output without escapes and bells."""
        text, deadline = "", time.monotonic() + SECONDS
        while not re.search(pattern, text) and time.monotonic() < deadline:
            if select.select([self.fd], [], [], 0.1)[0]:
                text += os.read(self.fd, 65536).decode(errors="replace")
                text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]|\x07", "", text)
        return text

    def type(self, text):
        os.write(self.fd, text.encode())

    def end(self):
        os.close(self.fd)
        os.waitpid(self.process, 0)


def at_terminal(name, argv, load, folder):
    environment = {"PATH": t4test.BUILD_DIR + os.pathsep + os.environ["PATH"], "TERM": "dumb", "HOME": folder,
                   **t4test.SANITIZER_OPTIONS}
    environment.update({key: os.environ[key] for key in ("LD_LIBRARY_PATH", "FPATH", "T4CONTEXTS", "ETCDCTL_COMMAND_TIMEOUT")
                        if key in os.environ})
    shell = Terminal(argv, environment)
    shell.type("PS1='re''ady> '; %s; echo loaded\n" % load)  # the echo must not match the prompt
    shell.until(r"loaded\r?\n[^\n]*ready> ")
    for typed, wanted in TYPED:
        typed, wanted = typed.replace("FOLDER", folder), wanted.replace("FOLDER", folder)
        # The mark at the end of the line shows that the completion has finished.
        shell.type(typed + "\t#end")
        found = shell.until("#end")
        TAP.ok((wanted + "#end") in re.sub("[\r\b ]+", " ", found), "%s: %s" % (name, typed), found)
        shell.type("\x15")
        shell.type("echo again\n")
        shell.until(r"again\r?\n[^\n]*ready> ")
    shell.end()


def in_fish(folder):
    script = os.path.join(folder, "t4.fish")
    with open(script, "w") as out:
        out.write(said("completion", "fish"))
    for typed, wanted in TYPED:
        typed, wanted = typed.replace("FOLDER", folder), wanted.replace("FOLDER", folder)
        found = subprocess.run(["fish", "-N", "-c", "source %s; complete -C '%s'" % (script, typed)],
                               stdout=subprocess.PIPE, text=True, check=True, env=dict(
                                   os.environ, HOME=folder, PATH=t4test.BUILD_DIR + ":" + os.environ["PATH"])).stdout
        words = [line.split("\t")[0] for line in found.splitlines()]
        TAP.equal(words, [wanted.split()[-1]], "fish: %s" % typed)


def names(fleet, folder):
    os.environ.update(T4CONTEXTS=folder + "/contexts", ETCDCTL_COMMAND_TIMEOUT="60s")
    for name in ("blue", "green"):
        fleet.create(name, no_auth=True)
    said("context", "add", "prod", "--endpoints=" + fleet.address, "--use")
    said("context", "add", "down", "--endpoints=" + t4test.CLOSED_PORT)
    for line, wanted in (("database show", ["blue", "green"]), ("database show blue", []), ("database create", []),
                         ("database undrop", []), ("database show --user=ann", []), ("database show --context down", []),
                         ("get --endpoints = http : //127.0.0.1 : %d --database" % fleet.port, ["blue", "green"]),
                         ("get --context", ["prod", "down"])):
        TAP.equal(offered(*line.split(), ""), wanted, "after t4 " + line)


def main(fleet):
    tables()
    folder = tempfile.mkdtemp(prefix="t4test-")
    names(fleet, folder)
    with open(os.path.join(folder, "a-file"), "w"):
        pass
    at_terminal("bash", ["bash", "--norc", "--noprofile", "-i"], "source <(t4 completion bash)", folder)
    if shutil.which("zsh"):
        at_terminal("zsh", ["zsh", "-d", "-i"],
                    "autoload -U compinit; compinit -u -D; source <(t4 completion zsh)", folder)
    else:
        TAP.skip("no zsh here; Debian package zsh")
    if shutil.which("fish"):
        in_fish(folder)
    else:
        TAP.skip("no fish here; Debian package fish")
    shutil.rmtree(folder)


with fleettest.Fleet() as server:
    main(server)
TAP.done()
