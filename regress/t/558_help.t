#!/usr/bin/env python3
"""558_help.t - on a terminal the help fits a screen, and leads to the rest.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import pty
import re
import shlex
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test

TAP = t4test.Tap()


def on_terminal(*words):
    ours, theirs = pty.openpty()
    text = b""
    with subprocess.Popen([t4test.T4.binary, *words], stdout=theirs, stderr=theirs, env=pki.ENVIRONMENT):
        os.close(theirs)
        with contextlib.suppress(OSError):  # the command has closed the terminal
            while piece := os.read(ours, 65536):
                text += piece
    os.close(ours)
    return text.decode().replace("\r\n", "\n")


def listed(text):
    return re.findall(r"^  ([a-z][a-z-]*) +[a-z]", text, re.M)


def flags_in(text):
    return re.findall(r"^  (--[a-z0-9-]+)", text, re.M)


def screens():
    first, commands = on_terminal("help"), listed(pki.t4("help").stdout)
    TAP.equal(set(commands) - set(re.findall(r"[a-z-]+", first.split("How to")[0])), set(), "the first screen names every command")
    headings = re.findall(r"^([A-Z][a-z ]+):\n  [a-z]", pki.t4("help").stdout, re.M)
    TAP.ok(headings[:1] == ["Every day"] and headings == re.findall(r"^  ([A-Z][a-z ]+?)  ", first, re.M) and "put" in commands[:3],
           "the full list has the same headings, with the everyday commands first", headings)
    texts = {name: on_terminal(name, "--help") for name in commands}
    for name in commands:
        if "For a subcommand's flags" in texts[name]:
            texts.update({name + " " + word: on_terminal("help", name, word) for word in listed(texts[name])})
    TAP.equal(set(re.findall(r"\S  +t4 help (.*)", first)) - set(texts), set(), "its tasks lead to commands")
    TAP.equal({name: text.count("\n") for name, text in {"": first, **texts}.items() if text.count("\n") > 50}, {},
              "each help fits 50 lines")
    TAP.equal([name for name, text in texts.items() if "\n    t4 " + name not in text], [], "and has an example in help.tbl")
    # The parser checks the flags before --help, and the command does not run.
    examples = {line for text in texts.values() for line in re.findall(r"^    (?:.*\| )?t4 ([^<>\n]* -[^<>\n]*)", text, re.M)}
    TAP.equal([line for line in examples if pki.t4(*shlex.split(line), "--help").returncode], [], "whose flags exist")
    return texts["run"]


def layers(first):
    whole = pki.t4("run", "--help").stdout
    for words in ("help run --all", "run --help=all", "run --help --all", "run --all -h"):
        TAP.ok(on_terminal(*words.split()) == whole, "t4 %s prints what a pipe gets" % words)
    groups = re.findall(r"\w+", re.search(r"GROUP(.*?)t4 help", first, re.S)[1])
    texts = {group: on_terminal("help", "run", group) for group in groups}
    texts |= {word: on_terminal("help", "run", word) for word in re.findall(r"^  t4 help run (\w+)$", texts["store"], re.M)}
    TAP.equal(set(flags_in("".join(texts.values()))), set(flags_in(whole)), "the groups lead to every flag")
    TAP.equal([word for word, text in texts.items() if text.count("\n") > 50], [], "and each fits 50 lines")
    for words, flag in (("run listen", "--listen"), ("run --fleet", "--fleet"), ("run T4_DATA_DIR", "--data-dir"),
                        ("run cert-file", "--client-tls-cert"), ("get --cacert", "--cacert"), ("database set quota", "--quota")):
        TAP.equal(flags_in(pki.t4("help", *words.split()).stdout), [flag], "t4 help %s explains one flag" % words)
    for words, wanted in (("options", "--context=NAME"), ("run encrypt", "--object-store-encryption-key-file"),
                          ("deleted bucket", "t4 store reseed"), ("--search dead server", "t4 member remove"),
                          ("start a cluster", "t4 run - "), ("store", "t4 store move"), ("key", "more: add a word"), ("restore list", "Usage: t4 restore"),
                          ("run clustr", "did you mean t4 help run cluster?"), ("snapsot", "did you mean t4 snapshot?")):
        text = on_terminal("help", *words.split())
        TAP.ok(wanted in text, "t4 help %s: %s" % (words, wanted), text)
    TAP.equal([pki.t4("help", *words).returncode for words in (["bucket"], ["--search", "bucket"])], [2, 0],
              "a script can still tell that a word is not a command")


layers(screens())
TAP.done()
