"""manual.py - the REST reference from the server's OpenAPI document.

SPDX-License-Identifier: Apache-2.0
"""

import pathlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from document import SRC_DIR, Json, element, operations, required

FOLDER = pathlib.Path(SRC_DIR, "sql-like-docs", "ref", "rest")
ACCESS = {"root": "the role root", "permission": "permission for what it touches", "user": "a login", "public": "no login"}
LARGEST = 2**53 - 1  # SCALARS names this bound once
EVERYWHERE = ("pretty", "T4-Durability")  # ref/http.md describes them once
INTRODUCTION = """The [guide](../../guide/rest.md) has examples. See also the [rules that all routes share](../http.md#the-rest-api), the
[types](types.md) and the [problems](problems.md). All paths start with `/t4/v1`. A route returns 200 on success,
unless it names another status. With the header `Prefer`, it can also return [202](long-operations.md).
A parameter in a path, such as `{name}`, is described at the first route that has it."""
SCALARS = """| type | form |
|---|---|
| text | a UTF-8 string |
| bytes | a string; `NAME_base64` replaces `NAME` if the bytes are not UTF-8 |
| integer | a number below 2^53 |
| int64 | a decimal string, because JavaScript's numbers have only 53 bits; a request may send a number |
| id | up to 16 hexadecimal digits |
| time | milliseconds since 1970; a request may also send RFC 3339, `10m ago`, or `14:03` in the server's time zone |
| moment | a revision, or a time that is not a plain number |
| any | any JSON |

On all these pages, a **bold** name is required in a request, and always present in a response."""


def slug(title: str) -> str:
    return re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")


def type_of(schema: Json) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](types.md#{slug(name)})"
    if inner := element(schema):
        return ("list of " if "items" in schema else "map of ") + type_of(inner)
    if 0 < len(schema.get("enum", [])) < 12:
        text = ", ".join(f"`{word}`" for word in schema["enum"])
    else:
        text = schema.get("x-t4-type", "object")
    if schema.get("maximum") == LARGEST:
        text += f" from {schema['minimum']:,}"
    elif "maximum" in schema:
        text += f", {schema['minimum']:,} to {schema['maximum']:,}"
    if "maxLength" in schema:
        text += f", up to {schema['maxLength']:,}"
    return text + (f"; default `{schema['default']}`" if "default" in schema else "")


class Row(NamedTuple):
    label: str
    type: str
    text: str

    def meaning(self) -> tuple[str, str, str]:
        """The same for `items[].key` and `key`."""
        return self.label.strip("*`").rpartition(".")[2], self.type, self.text


def rows(name: str, schema: Json, text: str, is_required: bool, note: str = "") -> Iterator[Row]:
    inner = element(schema) or schema
    if "contentEncoding" not in inner:
        yield Row((f"**`{name}`**" if is_required else f"`{name}`") + note, type_of(schema), text.replace("|", "\\|"))
        yield from members(inner, name + ("." if inner is schema else "[]."))


def members(schema: Json, prefix: str = "") -> list[Row]:
    return [row for name, member in schema.get("properties", {}).items()
            for row in rows(prefix + name, member, member.get("description", ""), name in required(schema))]


def parameters(operation: Json) -> list[Row]:
    return [row for p in operation["parameters"] if p["name"] not in EVERYWHERE
            for row in rows(p["name"], p["schema"], p["description"], "required" in p, " (header)" * (p["in"] == "header"))]


def access(operation: Json) -> str:
    return " or ".join([ACCESS[operation["x-t4-access"]], *(f"`{role}`" for role in operation.get("x-t4-roles", []))])


def common_parameters(document: Json) -> list[Row]:
    """Those that three routes share. If a name has several meanings, only the most frequent one is common."""
    counts = Counter(row for _, _, operation in operations(document) for row in parameters(operation))
    found: dict[str, Row] = {}
    for row, count in counts.most_common():
        if count >= 3 and not row.label.startswith("**"):
            found.setdefault(row.label.lower(), row)
    return [found[name] for name in sorted(found)]


def table(heading: str, fields: list[Row]) -> str:
    body = "\n".join("| %s | %s | %s |" % row for row in fields)
    return body and f"| {heading} | type | meaning |\n|---|---|---|\n{body}"


def names(fields: Iterable[Row]) -> str:
    return ", ".join(row.label for row in fields)


class Table(NamedTuple):
    heading: str  # "member" for a named type
    link: str
    fields: list[Row]
    written: list[Row]  # those that it does not take from elsewhere


class Tables:
    """Writes the tables of all pages. Rows that an earlier table has become a link to it."""

    def __init__(self, common: list[Row]):
        self.common = common
        self.earlier: list[Table] = []
        self.in_paths: set[tuple[str, Row]] = set()

    def new_parameters(self, path: str, operation: Json) -> list[Row]:
        """Leaves out those in the path that an earlier route to the same resource has described."""
        found = []
        for row in parameters(operation):
            start, is_in_path, _ = path.partition("{%s}" % row.label.strip("*`"))
            if not is_in_path or (start, row) not in self.in_paths:
                found.append(row)
            self.in_paths.add((start, row))
        return found

    def borrow(self, heading: str, fields: list[Row]) -> tuple[str, list[Row]]:
        """A phrase that stands for as many of these rows as possible, and those rows."""
        choices: list[tuple[str, list[Row]]] = [("", [])]
        for other in self.earlier:
            if other.heading not in (heading, "member") or not other.written:
                continue
            meanings = {row.meaning() for row in other.written if "." not in row.label}
            if len(other.fields) >= 2 and set(other.fields) <= set(fields):
                choices.append((f"as in {other.link}", other.fields))
            elif len(shared := [row for row in fields if row in other.written or row.meaning() in meanings]) >= 3:
                absent = [row for row in other.fields if row not in fields]
                is_shorter = len(absent) + 1 < len(shared) and set(shared) == set(other.fields) - set(absent)
                choices.append((f"as in {other.link} without {names(absent)}" if is_shorter
                                else f"{names(shared)} as in {other.link}", shared))
        return max(choices, key=lambda choice: len(choice[1]))

    def write(self, heading: str, fields: list[Row], link: str) -> Iterator[str]:
        common = [row for row in fields if row in self.common and heading == "parameter"]
        own = [row for row in fields if row not in common]
        phrase = ""
        while (found := self.borrow(heading, own))[1]:
            phrase += ("; also " if phrase else "") + found[0]
            own = [row for row in own if row not in found[1]]
        self.earlier.append(Table(heading, link, fields, own))
        title = heading.capitalize()
        if phrase:
            title += "s" * (heading in ("parameter", "member"))
        if len(own) == 1:
            yield f"{title}: {phrase and phrase + '; also '}{own[0].label} ({own[0].type}). {own[0].text}".strip()
        else:
            yield phrase and f"{title}: {phrase}{', and these:' if own else '.'}"
            yield table(heading, own)
        if common:
            yield f"[Common parameters](README.md#common-parameters): {names(common)}."


def describe(method: str, path: str, operation: Json, tables: Tables, target: str, usual_access: str) -> Iterator[str]:
    successes = {status: response for status, response in operation["responses"].items() if status < "4"}
    link = f"[`{method} {path.removeprefix('/t4/v1')}`]({target})"
    yield "## " + operation["summary"]
    yield f"`{method} {path}`"
    takes_prefer = any(p["name"] == "Prefer" for p in operation["parameters"])
    statuses = [status for status in successes if status != "202" or not takes_prefer]
    yield " ".join(filter(None, [operation.get("description", ""),
                                 "" if access(operation) == usual_access else f"Needs {access(operation)}.",
                                 "" if statuses == ["200"] else f"Returns {' or '.join(statuses)}."]))
    yield from tables.write("parameter", tables.new_parameters(path, operation), link)
    for body in operation.get("requestBody", {}).get("content", {}).values():
        if fields := members(body["schema"]):
            yield from tables.write("body", fields, link)
        else:
            yield body["schema"].get("description", "")
    for body in next(iter(successes.values())).get("content", {}).values():
        if fields := members(body["schema"]):
            yield from tables.write("response", fields, link)
        else:
            yield from tables.write("event", members(body["schema"].get("x-t4-event", {})), link)


def pages(document: Json, problems: Json) -> dict[str, str]:
    """Maps file names to their text."""
    tables = Tables(common_parameters(document))
    index: dict[str, dict[str, None]] = {}
    blocks = {"types.md": ["# REST: types", SCALARS],
              "problems.md": ["# REST: problems", "Every error is a [Problem](types.md#problem) of one of these types."]}
    for name, schema in sorted(document["components"]["schemas"].items()):
        blocks["types.md"] += ["## " + name, *tables.write("member", members(schema), f"[{name}](types.md#{slug(name)})")]
    for method, path, operation in operations(document):
        chapter = operation["tags"][0]
        name = slug(chapter) + ".md"
        target = f"{name}#{slug(operation['summary'])}"
        needs = Counter(access(other) for _, _, other in operations(document) if other["tags"][0] == chapter)
        usual, count = needs.most_common(1)[0]
        if count == 1:
            usual = ""
        top = usual and f"Each route needs {usual}{', unless it says otherwise' * (len(needs) > 1)}."
        blocks.setdefault(name, ["# REST: " + chapter, top]).extend(describe(method, path, operation, tables, target, usual))
        resource = re.split("[/:]", path.removeprefix("/t4/v1").removeprefix("/"))[0]
        index.setdefault(f"[{chapter}]({name})", {})[f"`/{resource}`"] = None
    for p in problems["items"]:
        blocks["problems.md"] += ["## " + p["type"].rpartition("/")[2], f"**{p['status']}: {p['title']}.** {p['detail']}"]
    routes = "| topic | paths |\n|---|---|" + "".join(f"\n| {topic} | {', '.join(paths)} |" for topic, paths in index.items())
    blocks["README.md"] = ["# REST reference", INTRODUCTION, routes, "## Common parameters",
                           "Each route lists those that it takes.", table("parameter", tables.common)]
    notice = "<!-- Generated by `make manual` from the routes in src/api/rest. -->\n"
    return {name: notice + "\n\n".join(filter(None, parts)) + "\n" for name, parts in blocks.items()}
