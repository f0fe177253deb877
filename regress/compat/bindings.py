"""bindings.py - the public names of the Python and Go bindings, read from their sources.

SPDX-License-Identifier: Apache-2.0
"""

import ast
import re

import installed_t4
from installed_t4 import compare


def parameters(name, arguments):
    """Callers rely on each parameter's name and position, and on being able to leave it out."""
    positional = arguments.posonlyargs + arguments.args
    required = len(positional) - len(arguments.defaults)
    # A call that gave all the required arguments still works if some have become optional.
    yield from ("%s() requires %d" % (name, n + arguments.kw_defaults.count(None))
                for n in range(required, len(positional) + 1))
    yield from ("%s() %d %s" % (name, n, one.arg) for n, one in enumerate(positional) if one.arg != "self")
    yield from ("%s() keyword %s" % (name, one.arg) for one in arguments.kwonlyargs)
    yield from (name + "() " + stars for stars, one in (("*", arguments.vararg), ("**", arguments.kwarg)) if one)


def python(body, scope):
    fields = [node.target.id for node in body if isinstance(node, ast.AnnAssign)]
    yield from ("%s.%s field %d" % (scope, name, n) for n, name in enumerate(fields) if name[0] != "_")
    for node in body:
        if not isinstance(node, (ast.ClassDef, ast.FunctionDef)) or re.match(r"_[^_]|__init__", node.name):
            continue
        name = scope + "." + node.name
        if isinstance(node, ast.FunctionDef):
            yield from parameters(name, node.args)
        else:
            yield "class " + name
            yield from ("class %s is %s" % (name, ast.unparse(base)) for base in node.bases)
            yield from python(node.body, name)


def go(text):
    """Relies on gofmt: a declaration starts in the first column, and its members after one tab."""
    text = re.sub(r"/\*.*?\*/|//[^\n]*", "", text, flags=re.S)
    package = re.search(r"^package (\w+)", text, re.M)[1]
    for receiver, name, signature in re.findall(
            r"^func (?:\(\w* ?(\*?[A-Z]\w*)\) )?([A-Z]\w*)(\(.*?) \{[\n ]", text, re.M | re.S):
        yield "func %s.%s%s%s" % (package, receiver and "(%s)." % receiver, name, " ".join(signature.split()))
    for kind, name in re.findall(r"^(type|var|const) ([A-Z]\w*)", text, re.M):
        yield "%s %s.%s" % (kind, package, name)
    for kind, block in re.findall(r"^(var|const) \(\n(.*?)^\)", text, re.M | re.S):
        yield from ("%s %s.%s" % (kind, package, name) for name in re.findall(r"^\t([A-Z]\w*)", block, re.M))
    for name, block in re.findall(r"^type ([A-Z]\w*) (?:struct|interface) \{\n(.*?)^\}", text, re.M | re.S):
        for members, rest in re.findall(r"^\t([A-Z]\w*(?:, \w+)*)(.*)", block, re.M):
            yield from ("member %s.%s.%s %s" % (package, name, member, " ".join(rest.split()))
                        for member in members.split(", "))


def check(tap, _folder):
    contrib = installed_t4.SOURCE / "contrib"
    module = ast.parse((contrib / "python/t4/__init__.py").read_text())
    compare(tap, "python.txt", set(python(module.body, "t4")), "names in the Python binding")
    compare(tap, "go.txt", {line for path in contrib.glob("go/**/*.go") if not path.stem.endswith("_test")
                            for line in go(path.read_text())}, "names in the Go binding")
