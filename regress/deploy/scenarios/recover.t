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
from deploytest import run
from nodetest import Scenario, inline, kubectl, sh, until

TAP = t4test.Tap()

with Scenario(TAP, "recover") as scenario:
    node.install(node.three_servers())
    root = node.generated_root()
    node.client("put", "k", "uploaded", scenario.endpoint, root)
    recover = inline("Maintenance", "kubectl exec t4-0 -- t4 recover")
    until("the upload", lambda: re.search(r"revision:? +2\b", sh("kubectl exec t4-0 -- t4 status")))
    # Stopped servers cannot hand over or upload.
    for pod in node.pods().values():
        sh("ctr tasks kill --signal=SIGSTOP " + node.container(pod)["containerID"].split("/")[-1])
    kubectl("delete", "pvc,pods", "--all", "--grace-period=1")
    until("the new pods", lambda: [node.container(pod).get("started") for pod in node.pods().values()] == [True] * 3)
    until("the hint", lambda: "t4 recover" in kubectl("logs", "t4-0"))
    plan = sh(recover + " 2>&1")
    first_step = re.search(r"^ +1\. (?:.*\n)+? +t4 recover (--.*--accept-loss.*)", plan, re.M)
    TAP.ok(first_step and not re.search(r"\b[Ss]top\b", plan), "t4 recover finds the bucket, and says how to go on", plan)
    TAP.ok(not any(node.container(pod)["ready"] for pod in node.pods().values()), "no server serves until then")
    sh(recover + " " + first_step[1])
    node.settle()
    TAP.equal(node.client("get", "k", scenario.endpoint, root), "k\nuploaded\n", "the cluster goes on with what the bucket has")
    TAP.ok("user name is empty" in run("t4", "get", "k", scenario.endpoint).stderr, "it still needs a login")
    node.reset_root()
    TAP.equal(node.client("get", "k", scenario.endpoint, node.ROOT), "k\nuploaded\n", "the guide replaces root's password in a cluster")
TAP.done()
