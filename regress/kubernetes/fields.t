#!/usr/bin/env python3
"""fields.t - t4 decodes and encodes every field as Kubernetes does.  Run make check-kubernetes.

Kubernetes publishes each kind in protobuf and in JSON, with all its fields set. This needs Go to
download them, for the oldest release that the plugin knows, the newest, and one between.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import subprocess
import sys
import zipfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubevalues
import t4test
from etcdclient import Client
from pasttest import call, values, write

TAP = t4test.Tap()
TABLE = Path(t4test.SRC_DIR, "plugins/kubernetes/messages.tbl").read_text()
KINDS = set(re.findall(r'KIND\("(\w+)", "(.*?)"', TABLE))
RELEASES = re.findall(r"0\.\d+\.\d+", TABLE.partition("apimachinery")[0])

with t4test.T4() as server:
    client = Client(server.start().address)
    for release in (RELEASES[0], RELEASES[len(RELEASES) // 3], RELEASES[-1]):
        # An older Go downloads the archive too, though it then fails.
        download = subprocess.run(["go", "mod", "download", "-json", "k8s.io/api@v" + release], cwd="/", capture_output=True, check=False)
        folder = zipfile.Path(json.loads(download.stdout)["Zip"], "k8s.io/api@v%s/testdata/HEAD/" % release)
        stored = []
        for path in (each for each in folder.iterdir() if each.suffix == ".pb"):
            served = json.loads((folder / (path.stem + ".json")).read_text(), object_hook=lambda members: {
                # Since 1.34, an API server leaves out this null.
                name: value for name, value in members.items() if (name, value) != ("creationTimestamp", None)})
            if (served.get("kind"), served.get("apiVersion")) in KINDS:
                stored.append(kubevalues.Stored(path.name.encode(), path.read_bytes(), served))
        TAP.ok(len(stored) > 90, "k8s.io/api %s has fixtures of %d stored kinds and versions" % (release, len(stored)))
        TAP.equal(kubevalues.mismatches(server, client, stored), [], "each decodes to its JSON")
        old = {b"/registry/pods/n/" + each.key: each.value for each in stored}
        since = write(client, old)
        until = write(client, {key: value.replace(b"labelsValue", b"labelsWrong") for key, value in old.items()})
        # Every kind is stored as a pod here, and a pod's rules forbid most changes.
        call(client, "Undo", after_revision=since, revision=until, count_only=True, accept="refused-update")
        now = values(client)
        # A label in a template also raises the generation, which is field 7 and is 7.
        TAP.equal([key for key in old if now[key] not in (old[key], old[key].replace(b"\x38\x07", b"\x38\x08", 1))], [],
                  "and an undo writes it with the same bytes")
        write(client, dict.fromkeys(old))
TAP.done()
