#!/usr/bin/env python3
"""undo.t - t4 undo agrees with Kubernetes' own libraries on random edits.  Run make check-kubernetes.

    undo.t [SEED [CASES]]

Strategic merge patch gives the expected object, server-side apply's comparison the conflicts, and the API
server's field manager the owners. See edits/main.go. This needs `go`.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import random
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubevalues
import t4test
from etcdclient import Client
from pasttest import call, values, write

TAP = t4test.Tap()
SEED, COUNT = (sys.argv[1:] or [str(random.getrandbits(31))])[0], (sys.argv[2:] or ["1000"])[0]
MERGED_LISTS = {"containers", "env", "ports", "volumes", "finalizers"}


def content(value, name=""):
    """A patch has its own rule for where returning items go, so this ignores the order of merged lists."""
    if isinstance(value, dict):
        return {name: content(value[name], name) for name in sorted(value.keys() - {"apiVersion", "managedFields", "resourceVersion"})}
    return sorted(map(content, value), key=json.dumps) if name in MERGED_LISTS else value


def owners(value):
    return {entry["manager"]: entry["fieldsV1"] for entry in value["metadata"]["managedFields"]}


def compare(what, directory, encode):
    cases = {b"/registry/%s/n/%d" % (directory, i): case for i, case in enumerate(CASES)}
    with t4test.T4() as server:
        c = Client(server.start().address)
        since, until, _ = [write(c, {key: encode(case, i) for key, case in cases.items()}) for i in range(3)]
        request = {"after_revision": since, "revision": until, "strategy": "OURS", "keys_only": True}
        conflicts = {d.key for d in call(c, "Undo", **request).conflicts}
        TAP.equal(sorted(conflicts ^ {key for key in cases if not cases[key]["Expected"]}), [], "%s: the same %d conflicts" % (what, len(conflicts)))
        got, stored = kubevalues.decode(server, c), values(c)
        for name, view, keys in (("fields", content, [key for key in cases if cases[key]["Expected"]]),
                                 ("owners", owners, [key for key in cases if not cases[key]["Overlaps"]])):
            wrong = [(key, *each) for key in keys for each in kubevalues.differences(view(got[key]), view(cases[key]["Expected"]))]
            TAP.equal(wrong[:3], [], "%s: the same %s in %d objects" % (what, name, len(keys)))
        TAP.equal([key for key, case in cases.items() if encode(case, 1) == encode(case, 2) and stored[key] != encode(case, 0)], [],
                  what + ": without a later change, the old bytes return")
        TAP.equal([call(c, "Undo", **request | {"strategy": how}).count for how in ("OURS", "THEIRS", "THEIRS")], [0, len(conflicts), 0],
                  what + ": a repeat writes only the conflicts, and only if it is told to")


def as_custom_resource(case, i):
    text = json.dumps(case["Versions"][i] | {"apiVersion": "example.com/v1"}, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return (text.replace("<", "\\u003c").replace(">", "\\u003e") + "\n").encode()


with tempfile.TemporaryDirectory() as scratch:
    subprocess.run([t4test.SRC_DIR + "/contrib/operator/go", "build", "-o", scratch + "/edits",
                    os.path.abspath(t4test.SRC_DIR + "/regress/kubernetes/edits/main.go")], check=True)
    CASES = [json.loads(line) for line in subprocess.check_output([scratch + "/edits", SEED, COUNT]).splitlines()]
TAP.diag("seed " + SEED)
compare("protobuf", b"deployments", lambda case, i: base64.b64decode(case["Stored"][i]))
compare("a custom resource", b"example.com/deployments", as_custom_resource)
TAP.done()
