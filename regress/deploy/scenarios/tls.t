#!/usr/bin/env python3
"""tls.t - client and peer TLS from cert-manager, renewed while the servers run.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from deploytest import example, run
from nodetest import WEB, Scenario, Witness, kubectl, sh, until

TAP = t4test.Tap()


def presented(pod, port):
    shown = run("openssl", "s_client", "-connect", "%s:%d" % (pod["status"]["podIP"], port), input="").stdout
    return "".join(re.findall(r"-----BEGIN CERTIFICATE.*?END CERTIFICATE-----\n", shown, re.S))


def renew(name):
    """Sets the condition that cmctl renew sets, and returns the new certificate."""
    old = node.secret(name)["tls.crt"]
    issuing = {"type": "Issuing", "status": "True", "reason": "ManuallyTriggered", "lastTransitionTime": sh("date -u +%FT%TZ").strip()}
    kubectl("patch", "certificate", name, "--subresource=status", "--type=json", "-p",
            json.dumps([{"op": "add", "path": "/status/conditions/-", "value": issuing}]))
    return until("a new " + name, lambda: (new := node.secret(name)["tls.crt"]) != old and new)


def containers():
    return [node.container(pod)["containerID"] for pod in node.pods().values()]


with Scenario(TAP, "tls"):
    values = node.three_servers() | node.users() | example("TLS")
    values["tls"]["peer"] = {"enabled": True, "certManager": {"enabled": True}}
    node.install(values)
    node.apply({"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": {"name": "web"},
                "spec": {"issuerRef": {"name": "t4-ca"}, "usages": ["client auth"], "commonName": "web", "secretName": "web"}})
    kubectl("wait", "--for=condition=Ready", "certificate/web", "--timeout=5m")
    endpoint, flags = "--endpoints=https://t4.tls.svc:3379", node.tls_flags(node.secret("web"))
    with Witness(TAP, endpoint, *flags) as witness:
        TAP.ok("permission denied" in run("t4", "put", "/other", "v", endpoint, *flags).stderr, "a certificate has only its user's rights")
        TAP.ok(run("t4", "get", "/shop/k", endpoint, flags[0], WEB).returncode != 0, "a client without one is refused")

        before = containers()
        renew("t4-ca")
        renew("t4-peer-ca")
        for port, certificate in {3379: renew("t4-tls"), 3380: renew("t4-peer")}.items():
            for pod in node.pods().values():
                until("the new certificate on port %d" % port, lambda: presented(pod, port) == certificate)
        TAP.equal(containers(), before, "all servers present renewed certificates to clients and peers, without a restart")
        witness.check("renewed CAs and certificates")

        kubectl("delete", "pod", node.leader())
        node.settle()
        witness.check("the peers connect again")
        renew("web")
        for age, files in (("old", flags), ("renewed", node.tls_flags(node.secret("web")))):
            TAP.equal(node.client("put", "/shop/k", "v", endpoint, *files), "OK\n", "a client connects with its %s Secret" % age)
TAP.done()
