#!/usr/bin/env python3
"""maintenance.t - the guide's table of maintenance, with a sealed bucket.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import secrets
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from deploytest import example, run
from nodetest import Scenario, Witness, inline, kubectl, sh, until

TAP = t4test.Tap()


def change(**changes):
    values.update(changes)
    node.upgrade(values)
    witness.check(json.dumps(changes))


def evict(name):
    return run("kubectl", "create", "--raw=/api/v1/namespaces/maintenance/pods/%s/eviction" % name, "-f-",
               input=json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}))


with Scenario(TAP, "maintenance") as scenario:
    node.create_secret("t4-seal", {"keys": "one:" + secrets.token_hex(32)})
    values = node.three_servers() | example("Other flags") | {"replicaCount": 1}
    node.install(values)
    root = node.generated_root()
    TAP.ok("leading" in node.typed(inline("Maintenance", "kubectl exec -it t4-0 -- t4 status"), root.split(":")[1]), "look at a server")
    with Witness(TAP, scenario.endpoint, root) as witness:
        change(clustered=True)
        change(replicaCount=3)

        node.upgrade(values | {"extraArgs": ["--no-such-flag"]}, wait=False)
        until("a crash", lambda: any(node.container(pod).get("restartCount") for pod in node.pods().values()))
        witness.check("a pod never gets ready")
        TAP.ok("disruption budget" in evict("t4-0").stderr, "a drain may not take a second server")
        change(extraArgs=[])
        until("an eviction", lambda: evict("t4-0").returncode == 0)
        until("the pod's end", lambda: not any("deletionTimestamp" in pod["metadata"] for pod in node.pods().values()))
        node.settle()
        witness.check("a drain takes one")

        sh(inline("Maintenance", "kubectl delete pvc"))
        node.settle()
        witness.check("a lost volume")

        change(replicaCount=2)
        change(replicaCount=1)
        for member in re.findall(r"^(\w+), \w+, t4-[12],", sh("kubectl exec t4-0 -- t4 member list " + root), re.M):
            kubectl("exec", "t4-0", "--", "t4", "member", "remove", member, root)
        kubectl("delete", "pvc/data-t4-1", "pvc/data-t4-2")
        TAP.equal(re.findall(r", (t4-\d),", sh("kubectl exec t4-0 -- t4 member list " + root)), ["t4-0"], "one member is left")
        change(clustered=False)
TAP.done()
