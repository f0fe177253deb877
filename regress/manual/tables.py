"""tables.py - the settings, metrics and errors, from their tables in src.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import pathlib
import re

import t4test
from markup import code, table

SRC = pathlib.Path(t4test.SRC_DIR, "src")
STRING = r'"(?:[^"\\]|\\.)*"'
GRPC_CODES = """OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied
    ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable DataLoss
    Unauthenticated""".split()
ERROR_TOPICS = ("requests", "history", "leases", "cluster", "users", "locks", "server")
OBVIOUS = {"a file in PEM, DER or PKCS#12", "a URL, as for --object-store", "a number", "a duration", "a secret", "a token",
           "a text file", "any text", "an access key", "a prefix of keys", "the name of a bucket", "a shell command",
           "the name of an environment variable", "domain names, separated by commas"}
RETRY = {"": "", "retry": "; retry later", "unknown": "; **outcome unknown**"}


def value(literals: str) -> str:
    """Of adjacent C string literals."""
    return re.sub(r"\\(.)", r"\1", "".join(part[1:-1] for part in re.findall(STRING, literals)))


@functools.cache
def rows(path: str, macro: str) -> list[list[str]]:
    """The arguments of each use of a macro, and last the /** comment */ that follows it. NULL is empty."""
    found = re.findall(rf'^(?:{macro})\(((?:{STRING}|[^")])*)\)(?:\s*/\*\*(.*?)\*/)?', (SRC / path).read_text(), re.M | re.S)
    return [[value(word) if word[0] == '"' else word.replace("NULL", "") for word in re.findall(rf"{STRING}|\w+", arguments)]
            + [" ".join(re.sub(r"^ \*", "", comment, flags=re.M).split())] for arguments, comment in found]


def setting_rows(macro: str) -> list[list[str]]:
    return rows("base/settings/settings.tbl", macro)


def setting_facts(kind: str, default: str, valid: str) -> list[str]:
    """Leaves out what the page says once: that a switch is off, and what an argument such as FILE or ID stands for."""
    says_nothing = kind == "PATH" or valid in OBVIOUS
    return [f"default `{default}`" if default not in ("", "false") else "",
            "" if says_nothing else code(re.sub(r"^PLUGIN.NAME=VALUE, ", "", valid).replace("|", ", "))]


def settings(group: str) -> str:
    aliases = {name: alias for alias, name, _ in setting_rows("ALIAS")}
    entries = []
    for _, _, kind, in_group, takers, name, argument, default, valid, text, more in setting_rows("SETTING"):
        if in_group == group and takers != "LIBRARY":
            facts = [f"`T4_{name.upper().replace('-', '_')}{argument and '=' + argument}`",
                     *(setting_facts(kind, default, valid) if group != "WITHOUT_EFFECT" else []),
                     f"in etcd `--{aliases[name]}`" if name in aliases else ""]
            entries.append(f"#### `--{name}`\n\n{' · '.join(filter(None, facts))}\n\n{code(text)} {more}".rstrip())
    return "\n\n".join(entries)


def refused_flags() -> str:
    source = (SRC / "base/settings/settings.c").read_text().replace("\\\n", "")
    needs = {reason: ": ".join(map(value, text.split("ABSENT"))) for reason, text in re.findall(r"#define NEEDS_(\w+)(.*)", source)}
    return table(["flag", "asks for"], [[f"`--{name}`", code(needs[reason])] for name, reason, _ in setting_rows("REFUSED")])


def etcd_flags() -> str:
    def listed(macro: str) -> list[list[str]]:
        return [[", ".join(f"`--{name}`" for name in row[0].split()), code(row[1])] for row in rows("server/etcd_flags.tbl", macro)]

    return "\n\n".join(["These work as in `t4 run`:\n" + ",\n".join(names for names, _ in listed("SAME")) + ".",
                        table(["refused, unless empty or off", "instead"], listed("REFUSED")),
                        table(["ignored", "because"], listed("IGNORED"))])


def library_options() -> str:
    shared, own = [], []
    for _, _, kind, _, takers, name, _, default, valid, text, more in setting_rows("SETTING"):
        option = f"`{name.replace('-', '_')}`"
        if takers == "BOTH":
            shared.append(f"[{option}](t4-run.md#--{name})")
        elif takers == "LIBRARY":
            own.append([option, "; ".join(filter(None, setting_facts(kind, default, valid))), f"{code(text)} {more}".rstrip()])
    return ",\n".join(shared) + ".\n\nOnly the library has these:\n\n" + table(["option", "values", "meaning"], own)


def metric_table(found: list[tuple[str, str, str]]) -> str:
    """Names the kind only where the name does not imply it."""
    return table(["name", "meaning"], [
        [f"`{name}`", text if kind == ("counter" if name.endswith("_total") else "gauge") else f"{text} ({kind})"]
        for name, kind, text in found])


def database_metrics() -> str:
    found: dict[str, tuple[str, str, dict[str, dict[str, None]]]] = {}
    for _, kind, name, labels, text, _ in rows("base/metrics.tbl", "METRIC|ALIAS"):
        values = found.setdefault(name, (kind.split("_")[0], text, {}))[2]
        for label, word in re.findall(r'(\w+)="(.*?)"', labels):
            values.setdefault(label, {})[word] = None
    first: dict[str, str] = {}

    def meaning(name: str, text: str) -> str:
        same = first.setdefault(text.removesuffix(", under etcd's name"), name)
        return f"As `{same}`" if same != name and name.startswith("etcd_") else code(text)

    return metric_table([
        (name, kind, meaning(name, text) + "".join(f". `{label}`: {', '.join(words)}" for label, words in values.items()))
        for name, (kind, text, values) in found.items()])


def metrics(topic: str) -> str:
    """Outside the database, code prints its own metrics. It names each with its kind and help."""
    if topic == "database":
        return database_metrics()
    found: dict[str, tuple[str, str, str]] = {}
    for path in sorted(SRC.rglob("*.c")):
        source = path.read_text()
        heads = [(name, kind, value(text)) for name, kind, text in
                 re.findall(rf'"(\w+_\w+)",\s+"(counter|gauge|histogram)",((?:\s+{STRING})+)', source)]
        heads += [(name, kind, text) for name, text, kind in re.findall(r'"# HELP (\w+) (.*)\\n"\s+"# TYPE \w+ (\w+)', source)]
        for name, kind, text in heads:
            if topic == ({"grpc": "calls", "fleet": "fleet"}.get(path.parent.name) or ("peers" if "_peer" in name else "process")):
                found[name] = (name, kind, code(text))
    return metric_table(sorted(found.values()))


def errors(topic: str) -> str:
    lines = []
    for name, status, text, comment in rows("format/wire/etcd_errors.tbl", "ETCD_ERROR"):
        parts = re.fullmatch(rf"({'|'.join(ERROR_TOPICS)})(?:, (retry|unknown))?(?:: (.+))?", comment)
        if not parts:
            raise ValueError(f"etcd_errors.tbl: {name} needs a comment as the top of that file describes")
        if parts[1] == topic:
            lines.append([f"`{text}`", GRPC_CODES[int(status)] + RETRY[parts[2] or ""], parts[3] or ""])
    return table(["message", "code", "cause and remedy"], lines)
