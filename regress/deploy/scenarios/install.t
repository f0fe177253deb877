#!/usr/bin/env python3
"""install.t - the guide's first commands, its values for the clouds, and the plain manifests.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from deploytest import commands, example, run
from nodetest import WEB, Scenario, Witness, inline, kubectl, sh, until

TAP = t4test.Tap()

with Scenario(TAP, "first") as first:
    install, show, put = commands("Helm")
    notes = sh(install)
    password = sh(show).strip()
    TAP.ok("OK" in node.typed(put, password), "the guide's first commands work")
    for command in re.findall(r"^  (kubectl .*)", notes, re.M):
        TAP.ok(node.typed(command, password), "so does the note's " + command)
    TAP.equal(sh(re.search(r"^  for .*", notes, re.M)[0]).strip(), password, "the note's loop prints the password")
    TAP.ok(password not in notes + kubectl("logs", "t4-0") + sh("helm get all t4"), "neither the log nor the release has it")
    root = node.generated_root()
    node.client("get", "greeting", first.endpoint, root)
    TAP.ok("user name is empty" in run("t4", "get", "greeting", first.endpoint).stderr, "a client without a login is refused")
    with Witness(TAP, first.endpoint, root) as witness:
        sh("helm template t4 contrib/helm --set image.repository=registry.example.com/t4 | kubectl apply -f- && kubectl delete pod t4-0")
        node.settle()
        witness.check("rendered again without the cluster, as Argo CD does")
        node.upgrade({"auth": {"enabled": True, "existingSecret": "t4-passwords"}})
        witness.check("auth.enabled takes over with that password")
        sh(inline("Maintenance", "helm uninstall"))
        until("the pod's end", lambda: not node.pods())
        sh(install)
        witness.check("uninstalled and installed again")

    # No pod starts, because there is no cloud to give it credentials.
    for cloud in ("Amazon S3", "Google Cloud", "Azure"):
        node.save("cloud.yaml", example(cloud))
        rendered = sh("helm template cloud contrib/helm -f cloud.yaml")
        TAP.ok(kubectl("create", "--dry-run=server", "--warnings-as-errors", "-f-", input=rendered), "Kubernetes accepts the values for " + cloud)

for size in ("one", "three"):
    with Scenario(TAP, size) as plain:
        kustomization = example("Without Helm") | {"resources": [shutil.copy("contrib/manifests/%s.yaml" % size, ".")]}
        literals = kustomization["secretGenerator"][0]["literals"]
        literals[0] += "-" + size
        literals += map("=".join, node.STORE.items())
        node.save("kustomization.yaml", kustomization)
        sh(inline("Without Helm", "kubectl apply"))
        node.settle()
        with Witness(TAP, plain.endpoint, node.generated_root()) as witness:
            kubectl("delete", "pvc/data-t4-0", "pod/t4-0")
            node.settle()
            witness.check(size + ".yaml loses a volume")

with Scenario(TAP, "rendered") as own:
    node.save("FILE", node.users())
    kubectl("apply", "-f-", input=sh(inline("Without Helm", "helm template").replace("NAMESPACE", own.namespace)))
    kubectl("wait", "--for=condition=Complete", "job/t4-users", "--timeout=10m")
    TAP.equal(node.client("put", "/shop/k", "v", own.endpoint, WEB), "OK\n", "manifests from helm template work")
TAP.done()
