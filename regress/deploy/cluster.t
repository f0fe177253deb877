#!/usr/bin/env python3
"""cluster.t - the chart runs on any Kubernetes cluster, in a temporary namespace.  Run make check-helm.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import secrets
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
import yaml
from clustertest import wait_for
from deploytest import CHART, CONTRIB, example, need, output, run

TAP = t4test.Tap()
need(TAP, "helm", "kubectl")
CONTEXT, IMAGE = os.environ.get("CONTEXT"), os.environ.get("IMAGE")
if not CONTEXT or not IMAGE:
    sys.exit("usage: make check-helm CONTEXT=KUBECTL-CONTEXT IMAGE=REPOSITORY:TAG")
NAMESPACE = "t4-test-" + secrets.token_hex(4)
KUBECTL = ["kubectl", "--context", CONTEXT, "-n", NAMESPACE]
S3 = yaml.safe_load((CONTRIB / "compose/services.yaml").read_text())["services"]["s3"]
VALUES = example("Users") | {
    "replicaCount": 3, "image": dict(zip(("repository", "tag"), IMAGE.rsplit(":", 1))),
    "s3": {"bucket": "t4-data", "endpoint": "http://s3:7070", "credentials": {
        "accessKeyId": S3["environment"]["ROOT_ACCESS_KEY"], "secretAccessKey": S3["environment"]["ROOT_SECRET_KEY"]}}}


def upgrade(*flags):
    output("helm", "--kube-context", CONTEXT, "-n", NAMESPACE, "upgrade", "--install", "t4", CHART,
           "--wait", "--timeout=10m", "-f-", *flags, input=json.dumps(VALUES))


def says(pod, expected, *words):
    return wait_for(expected, lambda: expected in run(*KUBECTL, "exec", pod, "--", "t4", "--user=web:webpw", *words).stdout, 600)


output(*KUBECTL, "create", "namespace", NAMESPACE)
try:
    output(*KUBECTL, "run", "s3", "--image", S3["image"], "--port=7070", "--expose",
           *("--env=%s=%s" % pair for pair in S3["environment"].items()), "--command", "--", *S3["entrypoint"])
    output(*KUBECTL, "create", "secret", "generic", "t4-passwords",
           *("--from-literal=%s=%spw" % (user, user) for user in ("root", *VALUES["auth"]["users"])))
    upgrade()
    TAP.ok(says("t4-0", "Status: true", "auth", "status") and says("t4-0", "OK", "put", "/shop/k", "kept"), "install")
    upgrade("--set=config.logFormat=json")
    TAP.ok(says("t4-1", "kept", "get", "/shop/k"), "a rolling update keeps the data")
    output(*KUBECTL, "delete", "pvc/data-t4-2", "pod/t4-2")
    TAP.ok(says("t4-2", "kept", "get", "/shop/k"), "a server recovers from a lost volume")
finally:
    output(*KUBECTL, "delete", "namespace", NAMESPACE)
TAP.done()
