#!/usr/bin/env python3
"""undo.t - a bad apply and a bad Helm upgrade are undone under running pods.  Run make check-undo.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test

TAP = t4test.Tap()
GOOD, BAD = "localhost/pause:1", "localhost/missing:1"
os.chdir(os.environ["NODE_DIR"])
os.environ.update(T4_ENDPOINTS="https://10.0.0.1:3379", T4_CACERT="/etc/t4/ca.pem", T4_CERT="/etc/t4/kube-apiserver.pem",
                  T4_KEY="/etc/t4/kube-apiserver.key")


def sh(command):
    done = subprocess.run(command, shell=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert done.returncode == 0, command + "\n" + done.stdout
    return done.stdout


def save_manifests(path, count, is_bad):
    """A Deployment, a Service and a ConfigMap for each app. The bad ones also replace the last app with another."""
    objects = []
    for name in [*("app%d" % i for i in range(count - 1)), "new" if is_bad else "old"]:
        container = {"name": "main", "image": BAD if is_bad else GOOD, "imagePullPolicy": "Never",
                     "env": [{"name": "DEBUG" if is_bad else "MODE", "value": "a&b"}]}
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], "automountServiceAccountToken": False}}
        objects += [("apps/v1", "Deployment", name, {"spec": {"replicas": 1, "strategy": {"type": "Recreate"}, "template": template,
                                                              "selector": {"matchLabels": {"app": name}}}}),
                    ("v1", "Service", name, {"spec": {"selector": {"app": name}, "ports": [{"port": 80 + is_bad}]}}),
                    ("v1", "ConfigMap", name, {"data": {"a": "1"} if is_bad else {"a": "1", "b": "2"}})]
    Path(path).write_text("".join(
        "---\n# %s\n%s\n" % (name, json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": {"part-of": "shop"}}, **rest}))
        for version, kind, name, rest in objects))


def await_pods(space, image, count):
    """Returns their ReplicaSets."""
    for _ in range(450):
        pods = json.loads(sh("kubectl get pods -o json -n " + space))["items"]
        found = [(pod["spec"]["containers"][0]["image"], pod["status"]["phase"]) for pod in pods]
        if found == [(image, "Running" if image == GOOD else "Pending")] * count:
            return {pod["metadata"]["ownerReferences"][0]["name"] for pod in pods}
        time.sleep(2)
    raise AssertionError(found)


def owners(space):
    """Leaves out the controller, and the scale."""
    text = sh("kubectl get configmaps,services,deployments -l part-of=shop --show-managed-fields -o json -n " + space)
    items = json.loads(text, object_hook=lambda members: {name: members[name] for name in members.keys() - {"time", "f:replicas"}})["items"]
    return [entry for item in items for entry in item["metadata"]["managedFields"] if "subresource" not in entry]


def incident(space, count, path, deploy, manager, diff, undo="t4 undo %s"):
    sh("kubectl create namespace " + space)
    save_manifests(path, count, False)
    sh(deploy)
    old, old_owners = await_pods(space, GOOD, count), owners(space)
    sh("t4 mark %s-good" % space)
    save_manifests(path, count, True)
    sh(deploy)
    sh("t4 mark %s-bad && kubectl scale deployment app0 --replicas=2 -n %s" % (space, space))
    await_pods(space, BAD, count + 1)

    filters = "--since=%s-good --until=%s-bad -n %s --manager='%s'" % (space, space, space, manager)
    listed = {key["key"] for line in sh("t4 log --json --limit=0 " + filters).splitlines() for key in json.loads(line)["keys"]}
    planned = {json.loads(line)["key"] for line in sh("t4 undo --json --dry-run " + filters).splitlines()[:-1]}
    TAP.equal(planned, listed, "%s: t4 log lists the %d objects that the undo changes" % (space, len(listed)))
    TAP.diag(sh(undo % filters))
    TAP.equal(await_pods(space, GOOD, count + 1), old, "the old ReplicaSets run their pods again, and the scale stays")
    TAP.equal(re.findall("/(old|new)", sh("kubectl get configmaps,services,deployments -o name -n " + space)), ["old"] * 3,
              "what was created is gone, and what was deleted is back")
    save_manifests(path, count, False)
    TAP.equal(re.findall(r"^[-+] (?! generation:).*", sh(diff + "; test $? = 1"), re.M), ["-  replicas: 2", "+  replicas: 1"],
              "kubectl diff of the old manifests shows only the scale")
    TAP.equal(owners(space), old_owners, "the other fields have their old managers")
    sh("kubectl scale deployment app0 --replicas=1 -n " + space)
    versions = "kubectl get deployments -o jsonpath='{..metadata.generation}' -n " + space
    before = sh(versions)
    sh(deploy)
    TAP.equal(sh(versions), before, "deploying them again meets no conflict, and rolls nothing out")


def apply(space, count, flags="", **more):
    words = " -f shop.yaml -n %s %s" % (space, flags)
    prune = " && kubectl delete --ignore-not-found -n %s configmap,service,deployment $(grep -q missing shop.yaml && echo old || echo new)" % space
    incident(space, count, "shop.yaml", "kubectl apply" + words + prune, "kubectl*", "kubectl diff" + words + (flags and " --force-conflicts"), **more)


def helm():
    os.makedirs("chart/templates", exist_ok=True)
    Path("chart/Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    incident("helm", 10, "chart/templates/shop.yaml", "helm upgrade --install shop chart -n helm", "helm",
             "helm get manifest shop -n helm | kubectl diff -n helm -f -")
    TAP.equal([each["status"] for each in json.loads(sh("helm history shop -n helm -o json"))], ["superseded", "deployed"],
              "the bad release has left Helm's history")


STORIES = {"apply": lambda: apply("apply", 10), "server-side": lambda: apply("server-side", 2, "--server-side"), "helm": helm,
           "patches": lambda: apply("patches", 2, "--server-side", undo="t4 undo %s --print=kubectl >undo.sh && sh -e undo.sh")}
for story in sys.argv[1:] or STORIES:
    STORIES[story]()
TAP.done()
