#!/usr/bin/env python3
"""554_output.t - output errors, progress and interruption of commands.

If standard output is a full disk or a closed pipe, every command must fail and say why on
standard error, in every output form.

A command that waits for a store, a server or a file must show its activity and elapsed time on a
terminal. Ctrl-C must say what is left and how to resume.

SPDX-License-Identifier: Apache-2.0
"""

import codecs
import json
import os
import pty
import re
import select
import signal
import subprocess
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import diskfault  # noqa: E402
import storetest  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")
SECONDS = 30


def start(words, stdout, address, **more):
    environment = {name: value for name, value in os.environ.items()
                   if not name.startswith("T4_") or name == "T4_PLUGIN_DIR"}
    return subprocess.Popen([t4test.T4.binary] + words, stdin=subprocess.DEVNULL, stdout=stdout,
                            stderr=subprocess.PIPE, text=True,
                            env=dict(environment, T4_ENDPOINTS=address), **more)


def ends(process):
    """(status, standard error)"""
    try:
        err = process.communicate(timeout=SECONDS)[1]
    except subprocess.TimeoutExpired:
        process.kill()
        return "no end", process.communicate()[1]
    return process.returncode, err


def of_store(server):
    """Commands that work on a store. A stopped server leaves its store complete."""
    data = "--data-dir=" + server.data_dir
    return (["status", data], ["status", data, "--json"], ["verify", data],
            ["verify", data, "--json"], ["gc", data, "--dry-run"],
            ["store", "move", data, "--dry-run", "--to=file://" + server.directory + "/to"])


def of_server(server, snapshot):
    """Commands that ask a server. Each prints something."""
    data = "--data-dir=" + server.data_dir
    for words in (["help"], ["help", "run"], ["run", "--help"], ["version"], ["version", "--short"],
                  ["plugin", "list"], ["plugin", "check", "memory", "--rounds=1"],
                  ["snapshot", "status", snapshot], ["snapshot", "status", "--json", snapshot],
                  ["snapshot", "save", snapshot + "-again"],
                  ["wal", "export", data], ["wal", "export", data, "--format=text"],
                  ["status"], ["status", "--json"],
                  ["lease", "grant", "60"], ["endpoint", "status"], ["endpoint", "health"],
                  ["defrag"], ["del", "none"], ["put", "new", "v"], ["compact", "2"]):
        yield words
    for source in (data, "--endpoints=" + server.address):
        for more in ([], ["--json"]):
            for words in (["meta"], ["list"], ["list", "--limit=0"], ["get", "large"], ["count"],
                          ["history", "large"], ["diff"]):
                yield ["inspect"] + words + [source] + more
    for form in ("simple", "json"):
        for words in (["get", "large"], ["get", "--prefix", ""], ["lease", "list"], ["put", "k", "v"]):
            yield words + ["-w", form]


def on_full_disk(name, commands, address):
    wrong = []
    for words in commands:
        with open("/dev/full", "w") as full:
            status, err = ends(start(words, full, address))
        if status != 1 or "standard output" not in err:
            wrong.append((" ".join(words), status, err))
    TAP.equal(wrong, [], "a full disk gives status 1 and a message for every command " + name)


class OnTerminal:
    """A command whose standard error is a terminal."""

    def __init__(self, words, address, with_output=False):
        self.terminal, theirs = pty.openpty()
        environment = {name: value for name, value in os.environ.items()
                       if not name.startswith("T4_") or name == "T4_PLUGIN_DIR"}
        self.process = subprocess.Popen([t4test.T4.binary] + words, stdin=subprocess.DEVNULL,
                                        stdout=theirs if with_output else subprocess.DEVNULL, stderr=theirs,
                                        env=dict(environment, T4_ENDPOINTS=address))
        os.close(theirs)
        self.text, self.decoder = "", codecs.getincrementaldecoder("utf-8")()

    def until(self, pattern):
        deadline = time.monotonic() + SECONDS
        while not re.search(pattern, self.text) and time.monotonic() < deadline:
            if select.select([self.terminal], [], [], 0.1)[0]:
                try:
                    self.text += self.decoder.decode(os.read(self.terminal, 4096))
                except OSError:  # the other end is closed
                    break
        return re.search(pattern, self.text) is not None

    def end(self):
        self.process.kill()
        self.process.wait()
        os.close(self.terminal)


def long_commands():
    with t4test.T4() as server, t4test.T4() as other:
        server.start().stop()
        other.start()
        other.pause()
        control, fifo = (os.path.join(server.directory, name) for name in ("control", "fifo"))
        with open(control, "w") as lines:
            lines.write("hold any *\n")
        os.mkfifo(fifo)
        store = ["--object-store=fault+file://%s/store" % server.data_dir,
                 "--plugin-option=fault.control=" + control]
        target = os.path.join(server.directory, "snapshot")
        patient = ["--command-timeout=10m"]
        running = [(OnTerminal(words, other.address), words, left) for words, left in (
            (["verify"] + store, "starts from the beginning"),
            (["gc"] + store, "run the same command again to resume"),
            (["store", "move", "--to=file://%s/to" % server.directory] + store,
             "run the same command again to resume, or add --abort"),
            (["status"] + store, "nothing was changed"),
            (["inspect", "count"] + patient, "nothing was changed"),
            (["snapshot", "save", target] + patient, "run the command again"),
            (["snapshot", "status", fifo], "nothing was changed"),
            (["wal", "export", "--file=" + fifo], "set --from to the index"))]
        for command, words, left in running:
            name = "t4 " + " ".join(word for word in words[:2] if word[0] not in "-/")
            TAP.ok(command.until(r"\w.* \(0:0\d\)"), name + ": a line says what it does", command.text[-300:])
            command.process.send_signal(signal.SIGINT)
            TAP.ok(command.until("interrupted") and command.until(re.escape(left)),
                   "... and Ctrl-C what is left", command.text[-300:])
            TAP.ok(command.process.wait(SECONDS) != 0, "... and it ends, not with status 0")
            command.end()
        TAP.equal([name for name in os.listdir(server.directory) if name.startswith("snapshot")], [],
                  "nothing is left of a snapshot that was not saved")
        server.options += store
        server.start(wait=False)
        deadline = time.monotonic() + SECONDS
        while "still starting" not in server.log() and time.monotonic() < deadline:
            time.sleep(0.05)
        TAP.ok(re.search(r'INFO still starting step="\w.*" seconds=\d', server.log()),
               "a slow start logs what it is doing", server.log())
        TAP.equal(server.stop(), 0, "a signal ends it")
        TAP.ok("run the same command to resume" in server.log(), "... and it says how to go on",
               server.log())


def work_in_the_server():
    def status(*flags):
        with start(["status", *flags], subprocess.PIPE, server.address) as process:
            return process.stdout.read()

    with t4test.T4() as server:
        store = storetest.Store("file://%s/bucket" % server.directory, parent=server.directory)
        server.options += store.options()
        disk = diskfault.Disk(server)
        server.start()
        # The second defragmentation must not have to wait for a flush.
        for words in [["put", "k", "v"]] * 3 + [["defrag"]]:
            assert ends(start(words, subprocess.DEVNULL, server.address))[0] == 0
        disk.says("engine")
        store.control("hold put branches/0")
        defrag, fork = (OnTerminal(words, server.address) for words in (["defrag"], ["branch", "fork", "x"]))
        TAP.ok(fork.until(r"the server is writing a checkpoint: 100% \(0:"), "a fork shows the server's progress",
               fork.text[-300:])
        TAP.ok(defrag.until(r"the server is copying the engine's file \(0:0[6-9]"),
               "so does a defragmentation, which outlasts the default timeout", defrag.text[-300:])
        tasks = {task["method"]: task for task in json.loads(status("--json"))["tasks"]}
        TAP.ok(set(tasks) == {"Defragment", "Fork"} and tasks["Fork"]["done"] == tasks["Fork"]["total"] >= 3 and
               re.search(r"working on.*Fork: writing a checkpoint: \d of \d entries, 100%", status()),
               "the status lists both", tasks)
        disk.good()
        store.control()
        TAP.equal([command.process.wait(SECONDS) for command in (defrag, fork)], [0, 0], "both succeed")
        TAP.ok("tasks" not in json.loads(status("--json")), "... and leave the status")
        store.control("hold get wal/")
        verify = OnTerminal(["verify", *store.options()], server.address)
        TAP.ok(verify.until(r"checking the store: \d+ of \d+ MiB, \d+%"), "a command shows its own count", verify.text[-300:])
        for command in defrag, fork, verify:
            command.end()


def escapes(server):
    key = "e/\x1b[2J\x9b\r"
    ends(start(["put", key + "!", "é" * 3000 + "\tend"], subprocess.DEVNULL, server.address))
    shown = re.escape(r"e/\x1b[2J\xc2\x9b\x0d")
    for words, pattern in ((["get", "e/", "--prefix"], shown + "!\r\né{3000}\tend"), (["get", "--" + key + "!"], shown)):
        command = OnTerminal(words, server.address, with_output=True)
        TAP.ok(command.until(pattern), "control characters do not reach a terminal", command.text[:300])
        command.end()
    with start(["get", "e/", "--prefix"], subprocess.PIPE, server.address) as process:
        TAP.ok(process.stdout.buffer.read().startswith(key.encode()), "a pipe gets the bytes")


def main():
    long_commands()
    work_in_the_server()
    with t4test.T4() as server:
        server.start()
        snapshot = os.path.join(server.directory, "snapshot")
        # The output exceeds one stdio buffer, so a write fails before the command ends.
        for words in (["put", "large", "v" * 100000], ["put", "other", "v"],
                      ["snapshot", "save", snapshot]):
            status, err = ends(start(words, subprocess.DEVNULL, server.address))
            assert status == 0, err
        escapes(server)
        on_full_disk("about a server", of_server(server, snapshot), server.address)
        for words in (["get", "large"], ["inspect", "list", "--limit=0"], ["watch", "large", "--rev=2"]):
            reader, writer = os.pipe()
            os.close(reader)
            process = start(words, writer, server.address, restore_signals=False)  # Python ignores SIGPIPE
            os.close(writer)
            status, err = ends(process)
            TAP.ok(status == 1 and "standard output" in err,
                   "a reader that is gone, SIGPIPE ignored: t4 %s" % " ".join(words), status, err)
        server.stop()
        on_full_disk("about a store", of_store(server), server.address)
    TAP.done()


main()
