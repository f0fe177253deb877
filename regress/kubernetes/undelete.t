#!/usr/bin/env python3
"""undelete.t - real controllers accept a namespace and objects that t4 restore brings back.

Run make check-kubernetes. It needs kubectl and kube-controller-manager beside kube-apiserver.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import subprocess
import sys
import urllib.error

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from guidetest import eventually

TAP = t4test.Tap()
CORE, APPS = "/api/v1/namespaces/shop/", "/apis/apps/v1/namespaces/shop/"
WIDGETS = "/apis/example.com/v1/namespaces/shop/widgets"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
LISTS = [*(CORE + kind for kind in ("pods", "services", "secrets", "configmaps", "serviceaccounts", "persistentvolumeclaims")),
         APPS + "deployments", APPS + "replicasets", SLICES, WIDGETS]
DEPLOYMENTS = 4
IDLE_REPLICA_SETS = 100  # such a burst delays the controllers' watch, and may make the API server close it
STORAGE = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}


def restore(*words):
    done = subprocess.run([server.binary, "restore", "--endpoints", server.address, *words], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    TAP.diag("t4 restore %s\n%s" % (" ".join(words), done.stdout))
    return done.stdout


def get(path):
    """The object, or the API server's refusal."""
    try:
        return kube.call("GET", path)
    except urllib.error.HTTPError as error:
        return json.load(error)


def is_gone(path):
    return get(path).get("code") == 404


def create(path, name, owner=None, **members):
    owners = [{"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
               "uid": owner["metadata"]["uid"]}] if owner else []
    return kube.call("POST", path, {"metadata": {"name": name, "ownerReferences": owners}, **members})


def workload(name, replicas):
    labels = {"app": name}
    return {"replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "none"}]}}}


def create_service(namespace, name, address, port):
    return create("/api/v1/namespaces/%s/services" % namespace, name, spec={
        "type": "NodePort", "clusterIP": address, "selector": {"app": "web0"}, "ports": [{"port": 80, "nodePort": port}]})


def identities():
    return {(path.split("/")[-1], item["metadata"]["name"]): (item["metadata"]["uid"], item["metadata"].get("ownerReferences"))
            for path in LISTS for item in get(path)["items"]}


def differences(a, b):
    return sorted(key for key in {*a, *b} if a.get(key) != b.get(key))


def payloads():
    return [get(CORE + "secrets/db")["data"], get(CORE + "services/web")["spec"], get(WIDGETS + "/blue")["spec"],
            get(APPS + "deployments/web0")["spec"]]


def pods(app=None):
    return len(get(CORE + "pods" + ("?labelSelector=app%3D" + app if app else ""))["items"])


def wait_for_collector(name):
    """Its queue is in order, so it has dealt with everything that it saw before this orphan."""
    create(WIDGETS, name, {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "none", "uid": name}},
           apiVersion="example.com/v1", kind="Widget")
    assert eventually(lambda: is_gone(WIDGETS + "/" + name))


def define():
    create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "widgets.example.com", spec={
        "group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {
            "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]})
    create("/api/v1/namespaces", "shop")
    assert eventually(lambda: "items" in get(WIDGETS))


def populate():
    widget = create(WIDGETS, "blue", apiVersion="example.com/v1", kind="Widget", spec={"size": 1})
    create(CORE + "configmaps", "made-by-widget", widget)
    create(CORE + "secrets", "db", stringData={"password": "hunter2"})
    create_service("shop", "web", "10.0.0.50", 30050)
    create("/api/v1/persistentvolumes", "disk", spec={**STORAGE, "capacity": {"storage": "1Gi"}, "csi": {"driver": "none", "volumeHandle": "1"}})
    create(CORE + "persistentvolumeclaims", "data", spec={**STORAGE, "resources": {"requests": {"storage": "1Gi"}}})
    for i in range(DEPLOYMENTS):
        create(APPS + "deployments", "web%d" % i, spec=workload("web%d" % i, 2))
    for i in range(IDLE_REPLICA_SETS):
        create(APPS + "replicasets", "idle%d" % i, spec=workload("idle%d" % i, 0))
    assert eventually(lambda: pods() == 2 * DEPLOYMENTS and get(CORE + "persistentvolumeclaims/data")["status"]["phase"] == "Bound")
    wait_for_collector("first")


def whole_namespace():
    before, contents, space = identities(), payloads(), get("/api/v1/namespaces/shop")
    kube.call("DELETE", "/api/v1/namespaces/shop")
    # The namespace controller takes the kinds in a random order. This one makes the collector remember the owners.
    kube.call("DELETE", APPS + "deployments")
    TAP.ok("still being deleted" in restore("--in-place", "--namespace=shop"), "a terminating namespace is refused")
    assert eventually(lambda: is_gone("/api/v1/namespaces/shop") and
                      get("/api/v1/persistentvolumes/disk")["status"]["phase"] == "Released")
    TAP.equal((identities(), is_gone("/apis/networking.k8s.io/v1/ipaddresses/10.0.0.50")), ({}, True), "the deletion leaves nothing")

    watch = kube.open("GET", "/api/v1/secrets?watch=1&resourceVersion=" + get("/api/v1/secrets")["metadata"]["resourceVersion"])
    out = restore("--in-place", "--namespace=shop")
    TAP.ok("disk has been released" in out and "restart kube-controller-manager" in out and out.count("warning") == 2,
           "the restore warns only of the volume and the garbage collector", out)
    event = json.loads(watch.readline())
    TAP.equal((event["type"], event["object"]["metadata"]["name"]), ("ADDED", "db"), "an open watch sees the objects return")
    now = get("/api/v1/namespaces/shop")
    TAP.equal((now["metadata"]["uid"], now["status"]["phase"]), (space["metadata"]["uid"], "Active"), "the namespace is active")
    TAP.ok(eventually(lambda: not is_gone("/apis/networking.k8s.io/v1/ipaddresses/10.0.0.50")),
           "the Service's address is allocated again")
    TAP.ok(eventually(lambda: get("/api/v1/persistentvolumes/disk")["status"]["phase"] == "Bound"), "the retained volume is bound again")
    wait_for_collector("second")
    TAP.equal(differences(identities(), before), [],
              "all %d objects have their UIDs and owners; none was collected or duplicated" % len(before))
    TAP.equal(payloads(), contents, "a Secret, a Service, a custom resource and a Deployment have their contents")
    versions = [item["metadata"]["resourceVersion"] for item in get(APPS + "replicasets")["items"]]
    TAP.equal(len(set(versions)), len(versions), "no two ReplicaSets share a resourceVersion, so a watch can resume after any")
    kubectl("label service web tier=front")
    TAP.ok(eventually(lambda: get(SLICES + "?labelSelector=tier%3Dfront")["items"]), "a Service's EndpointSlice follows it")
    kubectl("scale deployment web0 --replicas=4")
    TAP.ok(eventually(lambda: pods("web0") == 4), "a Deployment scales")
    TAP.equal(differences({key: value for key, value in identities().items() if key in before or key[0] != "pods"}, before), [],
              "with its old ReplicaSet and Pods")


def single_objects():
    secret = get(CORE + "secrets/db")
    kubectl("delete secret db")
    restore("--in-place", "--object=secret/db", "-n", "shop")
    now = get(CORE + "secrets/db")
    TAP.equal((now["metadata"]["uid"], now["data"]), (secret["metadata"]["uid"], secret["data"]), "one Secret comes back")

    uid = get(APPS + "deployments/web1")["metadata"]["uid"]
    kubectl("delete deployment web1 --cascade=foreground --timeout=200s")
    TAP.ok("garbage collector will delete it again" in restore("--dry-run", "--object=replicasets", "-n", "shop"),
           "a ReplicaSet without its Deployment gets a warning")
    restore("--in-place", "--object=deployment/web1", "-n", "shop")
    TAP.ok(eventually(lambda: pods("web1") == 2) and get(APPS + "deployments/web1")["metadata"]["uid"] == uid,
           "after a foreground deletion, a Deployment comes back with its Pods")


def warnings():
    kubectl("delete service/web pvc/data pv/disk widget/blue --timeout=200s")
    TAP.ok(eventually(lambda: is_gone(CORE + "configmaps/made-by-widget")), "a restored custom resource takes its dependent along")
    create_service("default", "squatter", "10.0.0.50", 30050)
    expected = {"service/web": ["address 10.0.0.50 is now used by Service default/squatter", "node port 30050"],
                "pvc/data": ["PersistentVolume disk does not exist"], "cm/made-by-widget": ["owner Widget blue does not exist"]}
    for name, parts in expected.items():
        out = restore("--dry-run", "--object=" + name, "-n", "shop")
        TAP.ok(all(part in out for part in parts), "a preview of %s warns" % name, out)
    create(WIDGETS, "red", apiVersion="example.com/v1", kind="Widget")
    kubectl("delete crd widgets.example.com --timeout=200s")
    TAP.ok("widgets.example.com does not exist" in restore("--dry-run", "--object=widget/blue", "-n", "shop"),
           "so does one of a custom resource without its definition")
    restore("--in-place", "--object=crd/widgets.example.com")
    TAP.ok(eventually(lambda: [w["metadata"]["name"] for w in get(WIDGETS).get("items", [])] == ["red"]),
           "a definition comes back with the objects that it had")


def through_api_server():
    def printed(*words):
        return subprocess.run([server.binary, *words, "--show-secrets", "--endpoints", server.address], text=True,
                              stdout=subprocess.PIPE, check=True).stdout

    def apply(manifests, *flags):
        subprocess.run(["kubectl", "apply", "-f-", *flags], input=manifests, text=True, env=kubectl.environment,
                       check=True, stdout=sys.stderr)

    apply(printed("restore", "--object=service/web", "-n", "shop", "--print=manifests"))
    TAP.ok(get(CORE + "services/web")["spec"]["clusterIP"] != "10.0.0.50", "through a manifest, a Service gets a new address")
    kubectl("create job once --image=none")
    moment = get(CORE + "secrets")["metadata"]["resourceVersion"]
    apply(printed("restore", "-n", "shop", "--to=" + moment, "--print=manifests", "--into-namespace=copy"), "--server-side")
    TAP.equal(get("/api/v1/namespaces/copy/secrets/db")["data"], get(CORE + "secrets/db")["data"], "a namespace is copied")
    for line in ("set image deployment/web2 main=bad", "label deployment/web2 example.com/bad=1", "create configmap bad", "delete secret db"):
        kubectl(line)
    script = printed("undo", "--since=" + moment, "-n", "shop", "--print=kubectl", "--on-conflict=keep")
    kubectl("scale deployment web2 --replicas=3")
    subprocess.run(["sh"], input=script, text=True, env=kubectl.environment, check=True, stdout=sys.stderr)
    spec = get(APPS + "deployments/web2")["spec"]
    TAP.equal((spec["template"]["spec"]["containers"][0]["image"], spec["replicas"], is_gone(CORE + "configmaps/bad"), is_gone(CORE + "secrets/db")),
              ("none", 3, True, False), "the commands of an undo patch, delete and create, and keep a later scale")


if kubetest.find() is None:
    sys.exit("put kube-apiserver on PATH, or set T4_KUBE_APISERVER")
with t4test.T4() as server, kubetest.ApiServer(server.start().address) as kube:
    define()  # before the garbage collector starts, which looks for new kinds only twice a minute
    with kubetest.controllers(kube) as kubectl:
        populate()
        whole_namespace()
        single_objects()
        warnings()
        through_api_server()
TAP.done()
