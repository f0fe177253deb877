#!/usr/bin/env python3
"""recover.t - a cluster loses all its volumes at once.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from nodetest import Scenario, inline, kubectl, sh, until

TAP = t4test.Tap()

with Scenario(TAP, "recover") as scenario:
    node.install(node.three_servers())
    node.client("put", "k", "uploaded", scenario.endpoint)
    recover = inline("Maintenance", "kubectl exec t4-0 -- t4 recover")
    until("the upload", lambda: re.search(r"revision:? +2\b", sh("kubectl exec t4-0 -- t4 status")))
    # Stopped servers cannot hand over or upload.
    for pod in node.pods().values():
        sh("ctr tasks kill --signal=SIGSTOP " + node.container(pod)["containerID"].split("/")[-1])
    kubectl("delete", "pvc,pods", "--all", "--grace-period=1")
    until("the new pods", lambda: [node.container(pod).get("started") for pod in node.pods().values()] == [True] * 3)
    TAP.ok("--accept-loss" in sh(recover + " 2>&1"), "t4 recover finds the bucket, and says how to go on")
    TAP.ok(not any(node.container(pod)["ready"] for pod in node.pods().values()), "no server serves until then")
    sh(recover + " --accept-loss")
    node.settle()
    TAP.equal(node.client("get", "k", scenario.endpoint), "k\nuploaded\n", "the cluster goes on with what the bucket has")
TAP.done()
