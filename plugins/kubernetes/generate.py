#!/usr/bin/env python3
"""generate.py - writes messages.tbl and resources.tbl from Kubernetes' published Go modules.

Run `make kubernetes-tables`. It needs Go 1.27 only to download the modules, and compiles nothing.
The .proto files give each field's number and type, and say how it merges. The Go structs give its
name in JSON, and say when it is left out.

SPDX-License-Identifier: Apache-2.0
"""

import json
import re
import subprocess
import sys
import textwrap
from dataclasses import dataclass, field, replace
from pathlib import Path

# Newest first. A cluster keeps an object in the version that last wrote it, so older releases add
# the kinds and fields that were dropped since. Module version 0.N belongs to Kubernetes 1.N.
RELEASES = ["38.0", "37.2", "36.8", "35.12", "34.3", "33.13", "32.13", "31.0", "30.14", "29.15", "28.4",
            "27.4", "26.9", "25.0", "24.17", "21.14"]
STABLE_RELEASES = ["38.0", "34.3", "21.14"]  # enough for the modules that rarely drop anything
SERVER_RELEASE = "1.38.0"  # of k8s.io/kubernetes, which gives only directories, plurals and short names
MODULES = [("api", "*/v*", RELEASES),
           ("apimachinery", "pkg/apis/meta/v1", STABLE_RELEASES),
           ("apiextensions-apiserver", "pkg/apis/apiextensions/v*", STABLE_RELEASES),
           ("kube-aggregator", "pkg/apis/apiregistration/v*", STABLE_RELEASES)]

SCALARS = {"string": "STRING", "bytes": "BYTES", "bool": "BOOL", "int32": "INT32", "int64": "INT64",
           "double": "DOUBLE"}
# Messages with a JSON form of their own, which protobuf.c knows.
SPECIAL = {"meta_v1_Time": "TIME", "meta_v1_MicroTime": "MICRO_TIME", "meta_v1_Duration": "DURATION",
           "api_resource_Quantity": "QUANTITY", "util_intstr_IntOrString": "INT_OR_STRING",
           "pkg_runtime_RawExtension": "RAW", "meta_v1_FieldsV1": "RAW",
           "apiextensions_v1_JSON": "RAW", "apiextensions_v1beta1_JSON": "RAW"}
UNIONS = {"JSONSchemaPropsOrArray", "JSONSchemaPropsOrBool", "JSONSchemaPropsOrStringArray"}
ATOMIC = {"CustomResourceDefinitionSpec"}  # in the stored version, the schema moves between two of its fields
# Messages whose structs exclude each other. Only the API server's validation says so.
ONE_OF = {"DaemonSetUpdateStrategy", "DeploymentStrategy", "EnvVar", "EnvVarSource", "IngressBackend",
          "LifecycleHandler", "Probe", "StatefulSetUpdateStrategy", "Volume", "WebhookClientConfig"}

# What the newest release does not say about itself.
NEVER_STORED = {"ComponentStatus"}
GROUPS_IN_KEYS = {"apiextensions.k8s.io", "apiregistration.k8s.io"}
OLD_DIRECTORIES = {"podsecuritypolicies": "podsecuritypolicy"}
OLD_SHORT_NAMES = {"podsecuritypolicies": ["psp"]}
# Records that an API server stores and does not serve: directory, a kind for people, plural.
INTERNAL = [("masterleases", "MasterLease", "masterleases"),
            ("peerserverleases", "PeerServerLease", "peerserverleases"),
            ("ranges", "RangeAllocation", "rangeallocations")]


@dataclass(frozen=True)
class Field:
    name: str
    type: str
    flags: frozenset[str]
    keys: str | None = None  # of a list that merges: the members that identify an item; "" for a set


@dataclass
class Api:
    messages: dict[str, dict[int, Field]] = field(default_factory=dict)
    unions: set[str] = field(default_factory=set)
    atomic: set[str] = field(default_factory=set)
    kinds: dict[tuple[str, str], str] = field(default_factory=dict)  # (apiVersion, kind): message
    namespaced: dict[tuple[str, str], bool] = field(default_factory=dict)  # by (group, kind)


def download(module: str, version: str) -> Path:
    done = subprocess.run(["go", "mod", "download", "-json", f"k8s.io/{module}@{version}"],
                          stdout=subprocess.PIPE, text=True, cwd="/")
    answer = json.loads(done.stdout or "{}")
    if "Dir" not in answer:
        sys.exit(f"cannot download k8s.io/{module}@{version}: {answer.get('Error', 'go failed')}")
    return Path(answer["Dir"])


def go_fields(source: str) -> dict[str, dict[int, tuple[str, list[str]]]]:
    """For each struct and field number: the Go type, and the parts of the json tag."""
    structs: dict[str, dict[int, tuple[str, list[str]]]] = {}
    for name, body in re.findall(r"^type (\w+) struct \{\n(.*?)^\}", source, re.M | re.S):
        structs[name] = {}
        for words, tags in re.findall(r"^\t([^/\s][^`\n]*)`(.*)`", body, re.M):
            number, tag = re.search(r'protobuf:"\w+,(\d+)', tags), re.search(r'json:"(.*?)"', tags)
            if number:
                parts = (tag[1] if tag else "").split(",")
                if len(words.split()) > 1:  # only an embedded struct is inlined
                    parts[0] = parts[0] or words.split()[0]
                structs[name][int(number[1])] = words.split()[-1], parts
    return structs


def make_field(label: str, kind: str, proto_name: str, go_type: str, tag: list[str]) -> Field:
    flags = {"repeated": {"LIST"}, "optional": set()}.get(label, {"MAP"})
    is_pointer = go_type.startswith("*")
    if not tag[0]:
        return Field(proto_name, kind, frozenset({"INLINE"}))
    if not {"omitempty", "omitzero"} & set(tag[1:]):
        if flags or is_pointer or kind == "BYTES":
            flags.add("OR_NULL")
    elif not flags and not is_pointer and (kind in SCALARS.values() or "omitzero" in tag):
        flags.add("OMIT_EMPTY")  # Go's omitempty never leaves out a struct
    return Field(tag[0], kind, frozenset(flags))


def marked(comment: str, marker: str) -> list[str]:
    return sorted(set(re.findall(rf"^ *// \+(?:k8s:)?(?:{marker})=(\w+)", comment, re.M)))


def with_merge_rule(plain: Field, comment: str) -> Field:
    """As in server-side apply, a list without a listType follows its patchStrategy."""
    if "LIST" not in plain.flags:
        is_atomic = marked(comment, "mapType|structType") == ["atomic"]
        return replace(plain, flags=plain.flags | {"ATOMIC"}) if is_atomic else plain
    rule = marked(comment, "listType") or marked(comment, "patchStrategy")
    key_marker = {"map": "listMapKey", "set": "listMapKey", "merge": "patchMergeKey"}.get("".join(rule))
    return replace(plain, keys=" ".join(marked(comment, key_marker))) if key_marker else plain


def add_message(api: Api, name: str, fields: dict[int, Field]) -> None:
    """The newest definition of a field wins. A field is null only if it is in every release."""
    known = api.messages.setdefault(name, fields)
    for number in known.keys() | fields.keys():
        if not all(number in side and "OR_NULL" in side[number].flags for side in (known, fields)):
            newest = known.get(number) or fields[number]
            known[number] = replace(newest, flags=newest.flags - {"OR_NULL"})


def go_source(folder: Path) -> str:
    return "".join(path.read_text() for path in sorted(folder.glob("*.go"))
                   if not re.search(r"generated|_test\.go", path.name))


def read_package(api: Api, folder: Path) -> None:
    package, source = f"{folder.parent.name}_{folder.name}", go_source(folder)
    structs, wrapped_lists = go_fields(source), re.findall(r"^type (\w+) \[\]", source, re.M)
    for name, version, original in re.findall(r"^type (\w+) (v\d\w*)\.(\w+)$", source, re.M):
        structs[name] = go_fields(go_source(folder.parent / version)).get(original, {})
    proto = (folder / "generated.proto").read_text()
    for heading, name, body in re.findall(r"^((?://[^\n]*\n)*)message (\w+) \{(.*?)^\}", proto, re.M | re.S):
        message, fields = f"{package}_{name}", {}
        if message in SPECIAL or message == "core_v1_List":  # a List is never stored
            continue
        if name in UNIONS or name in wrapped_lists:
            api.unions.add(message)
        if name in ATOMIC or (message not in api.messages and marked(heading, "structType|mapType") == ["atomic"]):
            api.atomic.add(message)
        for comment, label, kind, proto_name, number in re.findall(
                r"^((?: *//.*\n)*) *(optional|repeated|map<string,) ([\w.]+)>? (\w+) = (\d+);", body, re.M):
            kind = SCALARS.get(kind) or "_".join(f"{package}.{kind}".split(".")[-3:])
            go_type, tag = ("*", [proto_name, "omitempty"]) if message in api.unions else structs[name][int(number)]
            plain = make_field(label, SPECIAL.get(kind, kind), proto_name, go_type, tag)
            fields[int(number)] = with_merge_rule(plain, comment)
        add_message(api, message, fields)
    group = re.search(r'GroupName = "(.*)"', source)
    for markers, kind in re.findall(r"^// \+genclient\n((?://.*\n|\n)*)type (\w+) struct", source, re.M):
        if group and not re.search("genclient:(noVerbs|onlyVerbs)", markers) and kind not in NEVER_STORED:
            api.kinds[f"{group[1]}/{folder.name}".lstrip("/"), kind] = f"{package}_{kind}"
            api.namespaced.setdefault((group[1], kind), "genclient:nonNamespaced" not in markers)


def reachable(api: Api) -> set[str]:
    found, todo = set(), list(api.kinds.values())
    while todo:
        name = todo.pop()
        if name not in found and not name.isupper():
            found.add(name)
            todo += [each.type for each in api.messages[name].values()]
    return found


def representatives(api: Api) -> dict[str, str]:
    """Maps each message to the most stable one with the same name and structure."""
    names = sorted(reachable(api), key=lambda n: ("alpha" in n, "beta" in n, "extensions_" in n, n))
    same = {name: name.split("_")[-1] for name in names}
    while True:  # split the classes until nothing changes, because messages are recursive
        first: dict[object, str] = {}
        finer = {name: first.setdefault((same[name], name in api.atomic, frozenset(
            (number, replace(each, type=same.get(each.type, each.type)))
            for number, each in api.messages[name].items())), name) for name in names}
        if finer == same:
            return same
        same = finer


def write(name: str, what: str, rows: list[str]) -> None:
    modules = "; ".join(f"k8s.io/{module} " + ", ".join("0." + each for each in releases)
                        for module, _, releases in MODULES)
    credit = ("The names, numbers and types are those of the Kubernetes API (The Kubernetes Authors, "
              f"Apache-2.0): {modules}; k8s.io/kubernetes {SERVER_RELEASE}.")
    head = [f"{name} - {what}", "Written by generate.py; do not edit.", "",
            *textwrap.wrap(credit, 86, break_on_hyphens=False), "", "SPDX-License-Identifier: Apache-2.0"]
    lines = ["/*", *(f" * {line}".rstrip() for line in head), " */", *rows]
    Path(__file__).with_name(name).write_text("\n".join(lines) + "\n")


def write_messages(api: Api) -> None:
    same = representatives(api)
    rows = [f'KIND("{kind}", "{version}", {same[api.kinds[version, kind]]})'
            for version, kind in sorted(api.kinds, key=lambda pair: pair[::-1])]
    for name in sorted(set(same.values())):
        flags = {"UNION": name in api.unions, "ATOMIC": name in api.atomic, "ONE_OF": name.split("_")[-1] in ONE_OF}
        rows.append(f"MESSAGE({name}, {' | '.join(flag for flag in flags if flags[flag]) or 0})")
        for number, each in sorted(api.messages[name].items()):
            row = f'{number}, "{each.name}", {same.get(each.type, each.type)}, {" | ".join(sorted(each.flags)) or 0}'
            rows.append(f"FIELD({row})" if each.keys is None else f'KEYED({row}, "{each.keys}")')
    write("messages.tbl", "the protobuf messages that an API server stores.  See schema.h.", rows)


def plural_of(word: str) -> str:
    if word.endswith("s"):
        return word + "es" if word.endswith("ss") else word
    return word[:-1] + "ies" if word.endswith("y") else word + "s"


def write_resources(api: Api) -> None:
    source = download("kubernetes", "v" + SERVER_RELEASE)
    factory = (source / "pkg/kubeapiserver/default_storage_factory_builder.go").read_text()
    directories = OLD_DIRECTORIES | dict(re.findall(r'Resource: "(\w+)"\}: +"([\w/]+)",', factory))
    plurals, short_names = {}, dict(OLD_SHORT_NAMES)
    for path in sorted((source / "api/discovery").glob("api*__*.json")):
        for resource in json.loads(path.read_text()).get("resources", []):
            if "/" not in resource["name"]:
                plurals[resource["kind"]] = resource["name"]
                short_names[resource["name"]] = resource.get("shortNames", [])
    rows = [(directory, kind, "", plural, "", False) for directory, kind, plural in INTERNAL]
    for (group, kind), is_namespaced in api.namespaced.items():
        plural = plurals.get(kind) or plural_of(kind.lower())
        directory = f"{group}/{plural}" if group in GROUPS_IN_KEYS else directories.get(plural, plural)
        rows.append((directory, kind, group, plural, " ".join(short_names.get(plural, [])), is_namespaced))
    rows.sort(key=lambda row: (row[0], row[2] == "extensions", row[2]))
    write("resources.tbl", "the built-in resources.  See struct kube_resource.",
          [f"RESOURCE({json.dumps(row)[1:-1]})" for row in rows])


def main() -> None:
    api = Api()
    for module, pattern, releases in MODULES:
        for release in releases:
            for proto in sorted(download(module, "v0." + release).glob(pattern + "/generated.proto")):
                read_package(api, proto.parent)
    write_resources(api)
    api.kinds["v1", "RangeAllocation"] = "core_v1_RangeAllocation"  # stored, but never served
    write_messages(api)


main()
