"""conformance.py E2E_PROGRAM FLAG... - runs Kubernetes' end-to-end tests on a control plane without nodes.

The store is the program `etcd` in the PATH. run.py provides a network of its own.

SPDX-License-Identifier: Apache-2.0
"""

import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))

import kubetest

OPTIONS = ["--authorization-mode=RBAC", "--allow-privileged", "--advertise-address=192.0.2.2", "--endpoint-reconciler-type=lease",
           "--etcd-compaction-interval=1m"]  # one test waits for a compaction

subprocess.Popen(["etcd", "--data-dir=" + tempfile.mkdtemp(), "--log-level=warn"])  # ends with the namespace
with kubetest.ApiServer("127.0.0.1:2379", options=OPTIONS) as kube, kubetest.controllers(kube, publishes_ca=True) as kubectl:
    sys.exit(subprocess.call([*sys.argv[1:], "--kubeconfig=" + kubectl.environment["KUBECONFIG"], "--num-nodes=0",
                              "--allowed-not-ready-nodes=-1", "--minStartupPods=-1", "--ginkgo.no-color"]))
