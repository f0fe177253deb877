"""api.py - the methods of the gRPC services and their fields, from proto/.

SPDX-License-Identifier: Apache-2.0
"""

import pathlib
import re

import t4test
from markup import table

PROTO = {path.relative_to(t4test.SRC_DIR): re.sub(r"//.*", "", path.read_text())
         for path in sorted(pathlib.Path(t4test.SRC_DIR, "proto").rglob("*.proto"))}


def services() -> dict[str, tuple[pathlib.Path, list[tuple[str, str, str]]]]:
    """Each service's file, and its methods with their requests and responses."""
    return {name: (path, re.findall(r"rpc (\w+)\((.*?)\)\s+returns \((.*?)\)", body))
            for path, text in PROTO.items() for name, body in re.findall(r"^service (\w+) {(.*?)^}", text, re.M | re.S)}


def fields(path: pathlib.Path, message: str) -> str:
    text = PROTO[path] + "".join(PROTO.values())  # its own file first
    body = re.findall(rf"^message {message.split()[-1].split('.')[-1]} {{(.*?)}}(?=\n+(?:\w|\Z))", text, re.M | re.S)[0]
    found = []
    own = re.sub(r"^( +)message \w+ {(?:[^\n]*|.*?^\1)}", "", body, flags=re.M | re.S)  # without nested messages
    for kind, name in re.findall(r"([\w.>]+) (\w+) = \d+[; ]", own):
        values = None if f"message {kind} {{" in body else re.search(rf"enum {kind} {{(.*?)}}", body + text, re.S)
        if name != "header":
            found.append(f"`{name}`" + (f" ({', '.join(re.findall(r'([A-Z_]+) =', values[1]))})" if values else ""))
    return ("*stream of* " if message.startswith("stream ") else "") + ", ".join(found)


def methods(service: str) -> str:
    path, rows = services()[service]
    package = re.findall(r"^package (.*);", PROTO[path], re.M)[0]
    responses = [response for _, _, response in rows]
    first: dict[str, str] = {}

    def once(name: str, message: str) -> str:
        text = fields(path, message)
        return text if first.setdefault(message, name) == name or text.count(",") < 3 else f"as for {first[message]}"

    return f"`/{package}.{service}/METHOD`. [{path}](../../../{path}) has the types.\n\n" + table(
        ["method", "request", "response"],
        [[name, once(name, request), response if responses.count(response) > 2 else once(name, response)]
         for name, request, response in rows])
