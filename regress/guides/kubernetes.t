#!/usr/bin/env python3
"""kubernetes.t - runs guide/kubernetes.md with kubeadm and the control plane.  Run make check-guides.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shlex
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from guidetest import ADDRESSES, Guide, eventually

TAP = t4test.Tap()
EXTERNAL = "An external t4"

# Keeps kubeadm from looking for a release, an image or a container runtime.
MACHINE = """kubernetesVersion: %s
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.1}
nodeRegistration: {name: localhost, criSocket: "unix:///none.sock", imagePullPolicy: Never}
"""


def kubeadm(phase, ending=""):
    return guide.run("kubeadm init phase %s --rootfs=%s --config=/kubeadm.yaml" % (phase, guide.root) + ending)


def preflight():
    """Without a container runtime it fails at the images, which come after all checks."""
    output = kubeadm("preflight --ignore-preflight-errors=all", " || true")
    assert "Pulling images" in output, output
    return output


def kubectl(words):
    return guide.run("kubectl --kubeconfig=/etc/kubernetes/super-admin.conf " + words)


def start(program, flags=()):
    """Runs the command of kubeadm's static Pod, with these flags instead of its own."""
    manifest = (guide.root / "etc/kubernetes/manifests" / (program + ".yaml")).read_text()
    by_name = {flag.split("=")[0]: flag for flag in [*re.findall(r"^ +- (--.*)", manifest, re.M), *flags]}
    return guide.start(program, shlex.join([program, *by_name.values()]))


def has_pods(number):
    return eventually(lambda: kubectl("get pods -o name").count("pod/") == number)


with Guide(TAP, "kubernetes", "kubeadm", "kubectl", "kube-apiserver", "kube-controller-manager", section=EXTERNAL) as guide:
    version = guide.run("kubeadm version -o short").strip()
    TAP.diag(version)
    (guide.root / "kubeadm.yaml").write_text(guide.block(EXTERNAL, 2) + MACHINE % version)
    (guide.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    guide.run(guide.block(EXTERNAL))
    TAP.ok("ExternalEtcdVersion" in preflight(), "the preflight check complains without t4")
    guide.start_t4(ADDRESSES)
    output = preflight()
    TAP.ok("ExternalEtcd" not in output, "it accepts t4", output)
    for step in ("certs all", "kubeconfig all", "control-plane all"):
        kubeadm(step)
    api_server = start("kube-apiserver")
    assert eventually(lambda: kubectl("get --raw=/readyz") and kubectl("get namespace default"))
    controllers = start("kube-controller-manager", ["--flex-volume-plugin-dir=/var/lib/flex"])
    kubectl("create deployment web --image=none --replicas=2")
    TAP.ok(has_pods(2), "a Deployment gets its Pods")
    killed = guide.kill_t4_leader()
    TAP.ok(eventually(lambda: kubectl("scale deployment web --replicas=5")) and has_pods(5),
           "it scales after the t4 leader was killed")
    for process in (controllers, api_server):
        process.kill()
        process.wait()

    guide.start_t4([killed])
    guide.run(guide.block("Hosted control planes"))
    start("kube-apiserver", guide.block("Hosted control planes", 1).split())
    TAP.ok(eventually(lambda: kubectl("get --raw=/readyz") and kubectl("create configmap own")),
           "a tenant's API server stores objects")
    TAP.ok(has_pods(0), "it sees no Pods from the other prefix")
    get = ("t4 get --endpoints=https://10.0.0.1:3379 --cacert=/etc/t4/ca.pem --cert=/etc/t4/blue.pem "
           "--key=/etc/t4/blue.key --keys-only --prefix %s || true")
    TAP.ok("/default/own" in guide.run(get % "/blue/") and "permission denied" in guide.run(get % "/registry/"),
           "its certificate reads only its own prefix")
TAP.done()
