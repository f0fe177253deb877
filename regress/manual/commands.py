"""commands.py - the synopses and flags of the commands, from `t4 help`.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import re
import subprocess
from collections import Counter

import t4test
from markup import code, table


@functools.cache
def help_of(*words: str) -> str:
    return subprocess.run([t4test.T4.binary, "help", *words], stdout=subprocess.PIPE, text=True, check=True).stdout


def table_of(*words: str) -> list[list[str]]:
    return [line.split("\t") for line in help_of(*words, "--table").splitlines()]


def listed(text: str) -> list[tuple[str, str]]:
    """The commands in a list of `t4 help`, each with its summary."""
    return re.findall(r"^  ([a-z][a-z-]*) +(\S.*)$", text, re.M)


def subcommands(name: str) -> list[tuple[str, str]]:
    text = help_of(name)
    if "For a subcommand's flags" in text:
        return listed(text)
    command, summary = text.split("\n")[0].split(" - ", 1)
    return [(word, summary) for word in command.split()[2:]]  # a group of one prints that one's help


def description(text: str) -> str:
    """What the help of a command says between its synopsis and its flags."""
    return re.split(r"^(?:  -|The flags and variables of t4 run|Flags common|Exit status:)",
                    text.split("\n\n", 2)[2], flags=re.M)[0].strip("\n")


def synopsis(name: str, with_description: str = "") -> str:
    """The top of a command's page."""
    forms = re.sub(r"^(?:Usage:)? +", "", help_of(name).split("\n\n")[1], flags=re.M)
    if with_description:
        forms += "\n\n" + description(help_of(name))
    return f"# t4 {name}\n\nt4 {name} — {dict(listed(help_of()))[name]}\n\n## Synopsis\n\n```\n{forms}\n```"


def flag_row(row: list[str], only_for: list[str]) -> list[str]:
    name, argument, variable, default, valid, letter, _, text = row
    limits = valid if re.fullmatch(r"\w+ to \w{1,10}", valid) else ""
    if not all(choice in text for choice in valid.split("|")) and "|" in valid:
        limits = valid.replace("|", ", ")
    facts = "; ".join(filter(None, [variable and f"`{variable}`", limits, default and f"default `{default}`"]))
    return [(letter and f"`-{letter}`, ") + f"`{name}{argument and '=' + argument}`",
            (f"*{', '.join(only_for)}*: " if only_for else "") + code(text) + (facts and f" ({facts})")]


@functools.cache
def common_rows() -> list[tuple[str, ...]]:
    """The flags that three commands describe alike. Of several meanings, only the most frequent one is common."""
    counts: Counter[tuple[str, ...]] = Counter()
    for name in sorted({name for name, _ in listed(help_of())} - {"help", "run"}):
        forms = [[name, word] for word, _ in subcommands(name)] or [[name]]
        counts.update(sorted({tuple(row) for form in forms for row in table_of(*form) if row[6] == "own"}))
    return sorted({row[0]: row for row, count in reversed(counts.most_common()) if count >= 3}.values())


def common_flags() -> str:
    return table(["flag", "meaning"], [flag_row(list(row), []) for row in common_rows()])


def flags(name: str) -> str:
    """A command's own flags, and which shared ones it takes. A row names its subcommands, unless all take it."""
    words = [word for word, _ in subcommands(name)] or [""]
    rows: dict[tuple[str, ...], list[str]] = {}
    shared: dict[str, list[str]] = {}
    for word in words:
        command = [name, word] if word else [name]
        for row in table_of(*command):
            if row[6] == "own":
                rows.setdefault(tuple(row), []).append(word)
        for sign, link in (("\nFlags common", "[client flags](../guide/client.md#flags-of-all-of-them)"),
                           ("\nThe flags and variables", "[store flags](t4-run.md#object-store)")):
            if sign in help_of(*command):
                shared.setdefault(link, []).append(word)

    def only(takers: tuple[str, ...]) -> str:
        others = [word for word in words if word not in takers]
        return "" if not others else f" (except *{', '.join(others)}*)" if len(others) + 1 < len(takers) else f" (*{', '.join(takers)}*)"

    common: dict[tuple[str, ...], list[str]] = {}
    for key in [key for key in rows if key in common_rows()]:
        common.setdefault(tuple(rows.pop(key)), []).append(f"`{key[0]}`")
    start, comma, semicolon = "[Common flags](README.md#common-flags):", ", ", "; "
    if not common:
        start, comma, semicolon = "It also takes the" if rows else "It takes the", " and the ", " and the "
    for link, takers in shared.items():
        common.setdefault(tuple(takers), []).append(link)
    groups = semicolon.join(comma.join(names) + only(takers) for takers, names in common.items())
    return "\n\n".join(filter(None, [
        table(["flag", "meaning"], [flag_row(list(row), [] if takers == words else takers) for row, takers in rows.items()]),
        groups and f"{start} {groups}."]))


def client_flags() -> str:
    return table(["flag", "meaning"], [flag_row(row, []) for row in table_of("put") if row[6] == "client"])


def index() -> str:
    return table(["command", "purpose"], [[f"[t4 {name}](t4-{name}.md)", summary]
                                          for name, summary in listed(help_of()) if name != "help"])
