"""Values that a real API server and controller manager (1.34) stored, for tests that run without them.

`regress/kubernetes/kinds.t --record` writes the file. Every password in it is "hunter2" or "hunter3".

SPDX-License-Identifier: Apache-2.0
"""

import base64
import collections
import functools
import gzip
import json
import os
import re
import subprocess

PATH = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "kubernetes", "recorded.jsonl.gz")

# `served` is what the API server returned, without resourceVersion; None if it serves no such object.
Stored = collections.namedtuple("Stored", "key value served")
# `value` is None for a deletion.
Write = collections.namedtuple("Write", "step key value")

# The only differences between a decoded value and the API server's: defaults that it adds when it reads.
DEFAULTS = {("Job", ".metadata.labels"), ("PersistentVolumeClaim", ".status.phase"),
            ("StatefulSet", ".spec.volumeClaimTemplates[].apiVersion"), ("StatefulSet", ".spec.volumeClaimTemplates[].kind")}
ABSENT = "(absent)"


@functools.cache
def _read(wanted):
    with gzip.open(PATH, "rt") as lines:
        return [(line, line["key"].encode(), line["value"] and base64.b64decode(line["value"]))
                for line in map(json.loads, lines) if wanted in line]


def objects():
    """An object of every kind, most of them called "sample" in the namespace "sample".

    The namespace "json" has built-in kinds in JSON and a Gadget in CBOR. "vault" has encrypted values.
    """
    return [Stored(key, value, line["served"]) for line, key, value in _read("served")]


def history():
    """All writes to the namespace "shop" and the definition of widgets.example.com, controllers' included.

    The steps, with the commands of kubectl:
      namespace       create namespace shop
      deploy          create deployment web --image=nginx:1.27 --replicas=3
      scale up        scale deployment web --replicas=5
      set image       set image deployment/web nginx=nginx:1.28
      scale down      scale deployment web --replicas=0, which records no field manager
      service         expose deployment web --port=80 --type=NodePort
      secret          apply of the Secret db, with password: hunter2
      change secret   the same with hunter3
      definition      apply of widgets.example.com
      widget          apply of the Widget blue, with spec.size: 1
      change widget   patch to spec.size: 2
      lease           the Lease leader is created
      renew           and renewed three times
      event           the Event web.1 is created, and its count rises
      delete          delete namespace shop
    """
    return [Write(line["step"], key, value) for line, key, value in _read("step")]


def value(key, step=None):
    """The value of a key in objects(), or else after a step of history()."""
    if step is None:
        return next(each.value for each in objects() if each.key == key)
    return [write.value for write in _through(step) if write.key == key][-1]


def _through(step):
    writes = history()
    return writes[:max(i for i, write in enumerate(writes) if step in (None, write.step)) + 1]


def load(client):
    """Puts objects(). Returns each key's revision."""
    return {each.key: client.put(each.key, each.value).header.revision for each in objects()}


def replay(client, through=None):
    """Repeats history(), or its steps up to one. Returns the revision after each step."""
    return {write.step: (client.delete(write.key) if write.value is None
                         else client.put(write.key, write.value)).header.revision
            for write in _through(through)}


def decode(server, client, *flags):
    """Maps each key of the server to what `t4 get --decode` prints for it."""
    text = subprocess.run([server.binary, "get", "--endpoints", server.address, "--decode", "--write-out=json",
                           "--prefix", "", *flags], capture_output=True, text=True).stdout
    documents = [json.loads(each) for each in re.findall(r"^\{(?:\}|.*?^\})", text, re.M | re.S)]
    return dict(zip((row.key for row in client.range(b"\0", b"\0", keys_only=True).kvs), documents, strict=True))


def differences(a, b, path=""):
    """Lists (path, a's side, b's side)."""
    if isinstance(a, dict) and isinstance(b, dict):
        return [each for name in sorted({*a, *b})
                for each in differences(a.get(name, ABSENT), b.get(name, ABSENT), path + "." + name)]
    if isinstance(a, list) and isinstance(b, list) and len(a) == len(b):
        return [each for pair in zip(a, b) for each in differences(*pair, path + "[]")]
    return [] if a == b and isinstance(a, bool) == isinstance(b, bool) else [(path, a, b)]


def mismatches(server, client, stored):
    """Puts the values, and lists how the unencrypted ones decode differently from what was served."""
    revisions = {each.key: client.put(each.key, each.value).header.revision for each in stored}
    decoded = decode(server, client, "--show-secrets")
    return [(key, path, got, want) for key, value, served in stored if served and not value.startswith(b"k8s:enc:")
            for path, got, want in differences(decoded[key], dict(
                served, metadata=dict(served["metadata"], resourceVersion=str(revisions[key]))))
            if got != ABSENT or (served["kind"], path) not in DEFAULTS]


def save(stored, writes):
    lines = [dict(each._asdict(), key=each.key.decode(), value=each.value and base64.b64encode(each.value).decode())
             for each in stored + writes]
    with open(PATH, "wb") as out:
        out.write(gzip.compress("".join(json.dumps(line) + "\n" for line in lines).encode(), mtime=0))


def varint(n):
    n %= 1 << 64
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def message(*fields):
    """Each field is (number, an integer or bytes or a list of fields)."""
    out = b""
    for number, value in fields:
        value = message(*value) if isinstance(value, list) else value
        out += varint(number << 3) + varint(value) if isinstance(value, int) else varint(number << 3 | 2) + varint(len(value)) + value
    return out


def protobuf(version, kind, *fields):
    return b"k8s\0" + message((1, [(1, version.encode()), (2, kind.encode())]), (2, list(fields)))
