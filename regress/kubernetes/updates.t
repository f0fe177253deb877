#!/usr/bin/env python3
"""updates.t - a real API server refuses the updates that t4 calls dangerous, and no others.  Run make check-kubernetes.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys
import urllib.error

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import kubeupdates
import t4test
from etcdclient import Client
from kubeobjects import t4
from restoretest import at
from storetest import until

TAP = t4test.Tap()
# Only validation is in question, so no admission plugin may object.
OPTIONS = ["--runtime-config=api/all=true", "--feature-gates=ClusterTrustBundle=true,CoordinatedLeaderElection=true", "--watch-cache=false",
           "--service-cluster-ip-range=10.0.0.0/24,fd00::/112",
           "--disable-admission-plugins=ServiceAccount,Priority,PersistentVolumeClaimResize,RuntimeClass"]


def place_of(kube, value):
    """The object's path and API version. The recorded version may no longer be served."""
    group, space = value["apiVersion"].rpartition("/")[0], value["metadata"].get("namespace")
    for version in [each["groupVersion"] for each in kube.call("GET", "/apis/" + group)["versions"]] if group else ["v1"]:
        root = ("/apis/" if group else "/api/") + version
        for each in kube.call("GET", root)["resources"]:
            if each["kind"] == value["kind"] and "/" not in each["name"]:
                return "%s/%s/%s" % (root + "/namespaces/" + space if space else root, each["name"], value["metadata"]["name"]), version
    raise LookupError(value["kind"] + " is not served")


def complaint(kube, c, update, path, now, wanted):
    """Stores one value, and returns what the API server has against the other, or None."""
    method = "PUT"
    if update.via == "binding" and "nodeName" in wanted["spec"] and now != wanted:
        path, method = path + "/binding", "POST"
        wanted = {"metadata": wanted["metadata"], "target": {"name": wanted["spec"]["nodeName"]}}
    elif update.via not in ("", "binding"):
        path += "/" + update.via
    while True:
        stored = c.put(update.key, json.dumps(now).encode()).header.revision
        try:
            kube.call(method, path + "?dryRun=All", kubeupdates.edited(wanted, {"metadata.resourceVersion": str(stored)}))
            return None
        except urllib.error.HTTPError as error:
            if error.code != 409:  # one of its own controllers has written meanwhile
                return "%d %s" % (error.code, json.load(error)["message"].partition("\n")[0])


def is_served(kube):
    try:
        return kube.call("GET", "/apis/example.com/v1/gadgets")
    except urllib.error.HTTPError:
        return False


def rules(kube, c):
    key, definition = kubeupdates.definition()
    minor = int(kube.call("GET", "/version")["minor"].rstrip("+"))
    updates = [each for each in kubeupdates.updates() if each.since <= minor]
    kube.call("POST", "/api/v1/namespaces", {"metadata": {"name": "sample"}})
    c.put(key, json.dumps(definition).encode())
    assert until(lambda: is_served(kube))
    for update in sorted(updates, key=lambda each: each.kind != "Gadget"):  # before other updates replace their definition
        path, version = place_of(kube, update.old)
        old, new = (side | {"apiVersion": version} for side in (update.old, update.new))
        found = [complaint(kube, c, update, path, *pair) for pair in ((old, new), (new, old), (old, old))]
        TAP.ok([text and text[:3] for text in found] == ["422" if refused else None for refused in (*update.refused, False)],
               update.name, *map(str, found))


def expansion(server, kube):
    """The API server writes these values itself, in protobuf."""
    path = "/api/v1/namespaces/default/persistentvolumeclaims"
    claim = kube.call("POST", path, {"metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "volumeName": "disk", "resources": {"requests": {"storage": "1Gi"}}}})
    claim = kube.call("PUT", path + "/data/status", claim | {"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}})
    grown = kube.call("PUT", path + "/data", kubeupdates.edited(claim, {"spec.resources.requests.storage": "5Gi"}))
    labelled = kube.call("PUT", path + "/data", kubeupdates.edited(grown, {"metadata.labels.a": "b"}))
    status, out = t4("undo", grown["metadata"]["resourceVersion"], at(server))
    TAP.ok(status == 1 and "--accept=refused-update" in out, "an undo does not shrink a claim", out)
    status, out = t4("undo", labelled["metadata"]["resourceVersion"], at(server))
    TAP.ok(status == 0 and "refuse" not in out, "but it takes back a label", out)


if kubetest.find() is None:
    sys.exit("put kube-apiserver on PATH, or set T4_KUBE_APISERVER")
with t4test.T4() as SERVER, kubetest.ApiServer(SERVER.start().address, options=OPTIONS) as KUBE:
    expansion(SERVER, KUBE)
    rules(KUBE, Client(SERVER.address))
TAP.done()
