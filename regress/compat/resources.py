"""resources.py - the operator accepts the baseline's objects, and keeps the names in those that it writes.

The archive has the release's CRDs, and the objects of its guide.  The names are read from the operator's source.

SPDX-License-Identifier: Apache-2.0
"""

import re
import shutil

import installed_t4
import yaml
from baseline import BASELINE
from chart import leaves, refused
from installed_t4 import compare, none_gone, pack, unpack

CRDS = "contrib/operator/deploy/crds.yaml"
# What it is, the file, the part of that file, and the names in that part.
NAMES = (
    ("key of a client's Secret", "*.go", r'\[\]byte\{\s*"endpoints":.*?\}', r'"([\w.-]+)":'),
    ("end of that Secret's name", "names.go", r"func secretName.*?\}", r'"(.+?)"'),
    ("key of a record's Secret", "record.go", r"map\[string\]\*?\[\]byte\{.*?\}", r'"([\w.-]+)":'),
    ("start of that Secret's name", "record.go", r"recordPrefix =.*?\n", r'"(.+?)"'),
    ("field of a record", "record.go", r"type record struct.*?\n\}", r'json:"(\w+)'),
    ("field of its move", "move.go", r"type move struct.*?\n\}", r'json:"(\w+)'),
    ("field of its refusal", "move.go", r"type refusal struct.*?\n\}", r'json:"(\w+)'),
    ("label, finalizer or type", "*.go", r".+", r'= group \+ "(.+?)"'),
    ("reason", "*.go", r".+", r'failure\("(\w+)"'),
    ("flag", "main.go", r".+", r'flag\.\w+\((?:&[\w.]+, )?"([a-z-]+)"'),
)


def freeze(_release, folder):
    place = folder / "resources"
    place.mkdir()
    shutil.copy(installed_t4.SOURCE / CRDS, place)
    guide = (installed_t4.SOURCE / "sql-like-docs/guide/operator.md").read_text()
    (place / "objects.yaml").write_text("---\n".join(re.findall(r"```yaml\n(apiVersion: t4\..*?)```", guide, re.S)))
    pack(BASELINE, "resources", folder)


def documents(path):
    return list(yaml.safe_load_all(path.read_text()))


def schemas(crds):
    """By apiVersion and kind."""
    return {(crd["spec"]["group"] + "/" + version["name"], crd["spec"]["names"]["kind"]): version["schema"]["openAPIV3Schema"]
            for crd in crds for version in crd["spec"]["versions"] if version["served"]}


def invalid(at, value, schema):
    """Yields the fields that an API server would drop, or refuse without a rule in CEL."""
    kind = {dict: "object", list: "array", str: "string", bool: "boolean", int: "integer"}[type(value)]
    if kind != schema.get("type") or value not in schema.get("enum", [value]) or not re.search(schema.get("pattern", ""), str(value)):
        yield at
    elif kind == "object":
        yield from (at + "." + name for name in schema.get("required", ()) if name not in value)
        for name, inner in value.items():
            yield from invalid(at + "." + name, inner, schema.get("properties", {}).get(name, schema.get("additionalProperties", {})))


def names(crds):
    for crd in crds:
        yield from ("%s %s %s" % (crd["metadata"]["name"], at, value) for at, value in leaves(crd["spec"])
                    if re.match(r"\.(scope|names)|.*Columns\[\]\.name", at))
    for what, files, part, name in NAMES:
        text = "".join(path.read_text() for path in installed_t4.SOURCE.glob("contrib/operator/" + files)
                       if not path.stem.endswith("_test"))
        found = re.findall(name, "".join(re.findall(part, text, re.S)))
        assert found, "%s has no %s: adapt NAMES" % (files, what)
        yield from (what + ": " + one for one in found)


def check(tap, folder):
    crds = documents(installed_t4.SOURCE / CRDS)
    today = schemas(crds)
    place = unpack(BASELINE / "resources.tar.xz", folder)
    for kind, then in schemas(documents(place / "crds.yaml")).items():
        none_gone(tap, refused("", then, today[kind]), "a %s keeps its fields, and accepts no less" % kind[1])
    objects = documents(place / "objects.yaml")
    errors = [at for one in objects for at in invalid("spec", one["spec"], today[one["apiVersion"], one["kind"]]["properties"]["spec"])]
    tap.ok(objects and not errors, "the objects of its guide are valid (%d)" % len(objects), *errors)
    compare(tap, "resources.txt", set(names(crds)), "names in the operator's objects")
