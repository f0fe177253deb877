#!/usr/bin/env python3
"""kubernetes.t - an API server moves from kine and from t4db/t4, as the guide says.  Run make check-move-in.

The controller manager runs through the whole move, so its informers are real ones from before it.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shlex
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from etcdclient import Client
from foreigntest import PROGRAMS, Kine, T4db
from storetest import until
from transfertest import run

TAP = t4test.Tap()
GUIDE = os.path.join(t4test.SRC_DIR, "sql-like-docs", "guide", "move-from-kine.md")
SHOP = "/api/v1/namespaces/shop/"
LABELS = {"app": "web"}
OBJECTS = [
    ("/api/v1/namespaces", {"metadata": {"name": "shop"}}),
    (SHOP + "secrets", {"metadata": {"name": "token"}, "data": {"bytes": "AP8A"}}),
    (SHOP + "events", {"metadata": {"name": "leased"}, "involvedObject": {"namespace": "shop"}}),
    *[(SHOP + "configmaps", {"metadata": {"name": "c%d" % n}, "data": {"text": "é" * n}}) for n in range(20)],
    ("/apis/apps/v1/namespaces/shop/deployments", {"metadata": {"name": "web"}, "spec": {
        "replicas": 2, "selector": {"matchLabels": LABELS},
        "template": {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "web", "image": "web"}]}}}}),
    ("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": "teas.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"kind": "Tea", "plural": "teas"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}),
    ("/apis/example.com/v1/teas", {"apiVersion": "example.com/v1", "kind": "Tea", "metadata": {"name": "green"}})]


def everything(kube):
    """All stored objects, except the lease that the API server renews for itself."""
    groups = ["/api/v1"] + ["/apis/" + group["preferredVersion"]["groupVersion"] for group in kube.call("GET", "/apis")["groups"]]
    paths = [group + "/" + kind["name"] for group in groups for kind in kube.call("GET", group)["resources"] if "watch" in kind["verbs"]]
    return {(path, item["metadata"].get("namespace"), item["metadata"]["name"]): item
            for path in paths for item in kube.call("GET", path)["items"]
            if "apiserver.kubernetes.io/identity" not in item["metadata"].get("labels", {})}


def as_in_guide(command, source, target):
    with open(GUIDE) as page:
        line = re.search(r"^ *t4 (%s .*)" % command, page.read(), re.M)[1]
    line = line.replace("127.0.0.1:2379", source.address).replace("/var/lib/t4", target.data_dir)
    status, output, errors = run(*shlex.split(line), cwd=target.directory)
    assert status == 0 and not errors, errors
    return output


def follow(kube, version):
    """Like an informer: resumes, and lists again after 410 Gone.  Yields the config maps' names."""
    while True:
        with kube.open("GET", SHOP + "configmaps?watch=1&resourceVersion=" + version) as watch:
            for event in map(json.loads, watch):
                if event["type"] == "ERROR":
                    assert event["object"]["code"] == 410, event
                    break
                yield event["object"]["metadata"]["name"]
        listed = kube.call("GET", SHOP + "configmaps")
        version = listed["metadata"]["resourceVersion"]
        yield from (item["metadata"]["name"] for item in listed["items"])


def pods(kube):
    return len(kube.call("GET", SHOP + "pods")["items"])


def compactions(server):
    return sum(kv.version for kv in Client(server.address).range(b"compact_rev_key").kvs)


def move(source):
    with (source.start(), t4test.T4() as target,
          kubetest.ApiServer(source.address, PROGRAMS + "/kube-apiserver", ["--etcd-compaction-interval=5s"]) as kube,
          kubetest.controllers(kube) as kubectl):
        for path, body in OBJECTS:
            assert until(lambda path=path, body=body: kube.call("POST", path, body)), path
        kube.call("DELETE", SHOP + "configmaps/c0")
        assert until(lambda: pods(kube) == 2 and compactions(source) > 0)
        kubectl.process.send_signal(signal.SIGSTOP)  # or it would change the objects between the two lists
        lists = [None]
        assert until(lambda: lists.append(everything(kube)) or lists[-1] == lists[-2])
        before, version = lists[-1], kube.call("GET", SHOP + "configmaps")["metadata"]["resourceVersion"]

        kube.stop()
        TAP.diag(as_in_guide("export", source, target))
        last, compacted = Client(source.address).range(b"any").header.revision, compactions(source)
        source.stop()
        as_in_guide("import", source, target)
        kube.start(target.start().address)

        after = everything(kube)
        TAP.equal({name: (before.get(name), after.get(name)) for name in before | after if before.get(name) != after.get(name)}, {},
                  "%s: the API server lists the same %d objects" % (source.name, len(before)))
        old = kube.call("GET", SHOP + "configmaps/c1")
        updated = kube.call("PUT", SHOP + "configmaps/c1", dict(old, data={"a": "b"}))
        TAP.ok(int(updated["metadata"]["resourceVersion"]) > last, "an old object can be updated, at a higher resource version")
        informer = follow(kube, version)
        TAP.ok("c1" in informer, "a watch from before the move resumes, or lists again")
        kube.call("POST", SHOP + "configmaps", {"metadata": {"name": "later"}})
        TAP.ok("later" in informer, "and it sees later changes")
        kubectl.process.send_signal(signal.SIGCONT)
        kubectl("scale deployment web --replicas=5")
        TAP.ok(until(lambda: pods(kube) == 5, 300), "the controllers scale a deployment, without a restart")
        client = Client(target.address)
        TAP.ok(3000 < client.time_to_live(client.range(b"/registry/events/shop/leased").kvs[0].lease).TTL <= 3660,
               "an event still expires")
        TAP.ok(compactions(target) >= compacted and until(lambda: compactions(target) > compacted), "the API server goes on compacting")


for server in (Kine("sqlite"), Kine("t4"), T4db()):
    move(server)
TAP.done()
