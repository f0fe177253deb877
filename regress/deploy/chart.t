#!/usr/bin/env python3
"""chart.t - a real API server accepts the chart and the manifests.  Run make check-chart.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from deploytest import CHART, CONTRIB, NAMESPACE, example, need, output, render, run

TAP = t4test.Tap()
need(TAP, "helm", "kubectl", kubetest.find() or "kube-apiserver")
CRDS = os.environ.get("T4_CRDS", "").split()
VARIANTS = {
    "the defaults": {},
    "S3 with users": example("Amazon S3") | example("Users"),
    "Google Cloud": example("Google Cloud"),
    "Azure": example("Azure"),
    "an encrypted bucket": example("Amazon S3") | example("Other flags"),
    "a fleet": example("Amazon S3") | example("A fleet"),
    "secrets and scheduling": {
        "replicaCount": 3, "gcs": {"bucket": "123", "existingSecret": "key"}, "fullnameOverride": "x" * 60,
        "tls": {"enabled": True, "secretName": "a", "clientCertAuth": True, "peer": {"enabled": True, "secretName": "b"}},
        "auth": {"enabled": True, "existingSecret": "c", "clientSecretName": "d", "users": {"e": {"noPassword": True}}},
        "imagePullSecrets": [{"name": "f"}], "nodeSelector": {"g": "1"}, "tolerations": [{"operator": "Exists"}],
        "podLabels": {"h": "true"}, "podAnnotations": {"i": "j"}, "persistence": {"storageClass": "-"}},
    "no volume": {"persistence": {"enabled": False}, "auth": {"open": True}, "serviceAccount": {"create": False},
                  "s3": {"bucket": "b", "credentials": {"accessKeyId": "a", "secretAccessKey": "b"}}},
}


def dry_run(*flags, **options):
    return run("kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", *flags, **options)


def validate(values, *flags):
    return dry_run("-f-", input="".join(map(json.dumps, render(values, *flags).values())))


def upgrade(values):
    return run("helm", "upgrade", "--install", "t4", CHART, "--set=s3.bucket=b," + values)


def accepted(done, what):
    TAP.ok(done.returncode == 0, what, done.stdout, done.stderr)


with t4test.T4() as storage, kubetest.ApiServer(storage.start().address) as kube:
    os.environ.update(KUBECONFIG=kube.directory + "/config", KUBECACHEDIR=kube.directory)
    for words in (["set-cluster", "test", "--server=" + kube.url, "--certificate-authority=" + kube.certificate],
                  ["set-credentials", "test", "--token=" + kube.token],
                  ["set-context", "test", "--cluster=test", "--user=test", "--namespace=" + NAMESPACE],
                  ["use-context", "test"]):
        output("kubectl", "config", *words)
    # "enforce" checks only pods. "warn" checks their templates too.
    kube.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": {
        "pod-security.kubernetes.io/" + mode: "restricted" for mode in ("enforce", "warn")}}})

    accepted(run("helm", "lint", "--strict", CHART), "helm lint")
    for wrong, reason in (("runAsNonRoot=false", "PodSecurity"), ("misspelled=1", "unknown field")):
        done = validate({}, "--set=securityContext." + wrong)
        TAP.ok(done.returncode != 0 and reason in done.stderr, "the API server refuses " + wrong, done.stderr)
    for wrong, reason in (("gcs.bucket=b", "only one of s3.bucket"), ("s3.bucket=,s3.prefix=p", "but no bucket"),
                          ("s3.usePodIdentity=true,s3.existingSecret=s", "only one of s3.useIRSA"),
                          ("s3.credentials.accessKeyId=a", "needs both"), ("s3.useIRSA=true", "s3.iamRoleArn"),
                          ("persistence.enabled=false,config.walSyncUpload=false", "without persistence"),
                          ("tls.enabled=true", "set either"), ("auth.enabled=true", "needs passwords"),
                          ("tls.clientCertAuth=true", "set tls.enabled"), ("auth.existingSecret=s", "set auth.enabled")):
        TAP.ok(reason in upgrade(wrong).stderr, "the chart refuses " + wrong)
    for name, variant in VARIANTS.items():
        accepted(validate(variant), name)
    if CRDS:
        files = ["--filename=" + path for path in CRDS]
        output("kubectl", "create", *files)
        output("kubectl", "wait", "--for=condition=Established", *files)
        accepted(validate(VARIANTS["S3 with users"] | example("TLS") | example("Monitoring"),
                          "--set=tls.peer.enabled=true,tls.peer.certManager.enabled=true"),
                 "cert-manager and the ServiceMonitor")
        accepted(validate(example("TLS"), "--set=tls.certManager.issuerRef.name=ours"), "an existing issuer")
        output("kubectl", "create", "-f", CONTRIB / "operator/deploy/crds.yaml")
        output("kubectl", "wait", "--for=condition=Established", "crd", "--all")
        accepted(validate(example("Fleets", page="operator.md"), "--set=tls.clientCertAuth=true"), "a fleet for the operator")
        accepted(dry_run("-f-", input=(CONTRIB / "operator/deploy/ca.yaml").read_text().replace("t4-system", NAMESPACE)), "and its CA")
    else:
        TAP.skip("T4_CRDS is not set")

    accepted(dry_run("-f", CONTRIB / "manifests/one.yaml"), "one.yaml")
    shutil.copy(CONTRIB / "manifests/three.yaml", kube.directory)
    with open(kube.directory + "/kustomization.yaml", "w") as out:
        json.dump(example("Without Helm"), out)
    done = dry_run("-k", kube.directory, "-oyaml")
    TAP.ok(done.returncode == 0 and "image: registry.example.com/t4:" in done.stdout, "three.yaml with Kustomize", done.stderr)

    accepted(upgrade("replicaCount=1"), "helm install")
    TAP.ok("cannot change" in upgrade("fleet.enabled=true").stderr, "a database does not turn into a fleet")
    for count in ("replicaCount=3", "replicaCount=1"):
        TAP.ok("takes two upgrades" in upgrade(count).stderr, "a direct upgrade to %s is refused" % count)
        accepted(upgrade("replicaCount=1,clustered=true"), "the first step")
        TAP.ok("only while there is one" in upgrade("replicaCount=2,tls.peer.enabled=true,tls.peer.secretName=s").stderr,
               "peers with and without a CA never meet")
        accepted(upgrade(count), "the second step")
TAP.done()
