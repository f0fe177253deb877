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

PATH = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "kubernetes", "recorded.jsonl.gz")

# `served` is what the API server returned, without resourceVersion; None if it serves no such object.
Stored = collections.namedtuple("Stored", "key value served")
# `value` is None for a deletion.
Write = collections.namedtuple("Write", "step key value")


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


def save(stored, writes):
    lines = [dict(each._asdict(), key=each.key.decode(), value=each.value and base64.b64encode(each.value).decode())
             for each in stored + writes]
    with open(PATH, "wb") as out:
        out.write(gzip.compress("".join(json.dumps(line) + "\n" for line in lines).encode(), mtime=0))
