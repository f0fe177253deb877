#!/usr/bin/env python3
"""restore.t - a running kube-apiserver follows a restore in place.  Run make check-kubernetes.

The API server's watch cache is a real client-go reflector. A list with resourceVersion=0 shows it.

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
from storetest import until

TAP = t4test.Tap()
MAPS = "/api/v1/namespaces/default/configmaps"


def create(kube, name):
    made = kube.call("POST", MAPS, {"metadata": {"name": name}})
    return int(made["metadata"]["resourceVersion"])


def cached(kube):
    try:
        items = kube.call("GET", MAPS + "?resourceVersion=0")["items"]
    except urllib.error.HTTPError:  # 429 while the cache lists again
        return None
    return sorted(item["metadata"]["name"] for item in items)


def main():
    if kubetest.find() is None:
        sys.exit("put kube-apiserver on PATH, or set T4_KUBE_APISERVER")
    with t4test.T4() as server, kubetest.ApiServer(server.start().address) as kube:
        good = create(kube, "precious")
        kube.call("DELETE", MAPS + "/precious")
        seen = create(kube, "later")
        TAP.ok(until(lambda: cached(kube) == ["later"]), "the cache has seen the deletion")
        resume = MAPS + "?watch=1&resourceVersion=%d" % seen
        watch = kube.open("GET", resume)
        subprocess.run([server.binary, "restore", "--in-place", "--to-revision=%d" % good,
                        "--endpoints", server.address], check=True, stdout=subprocess.DEVNULL)
        TAP.ok(until(lambda: cached(kube) == ["precious"]), "the cache lists the restored state")
        TAP.ok(all(json.loads(line)["type"] == "ERROR" for line in watch), "an open watch ends")
        TAP.equal(json.loads(kube.open("GET", resume).readline())["object"].get("code"), 410,
                  "resuming it gets 410 Gone, which makes an informer list again")
        TAP.ok(create(kube, "later") > seen, "resource versions keep growing")
        old = kube.call("GET", MAPS + "/precious")
        TAP.equal(kube.call("PUT", MAPS + "/precious", dict(old, data={"a": "b"}))["data"],
                  {"a": "b"}, "a restored object can be updated")
        TAP.ok(until(lambda: cached(kube) == ["later", "precious"]), "the cache follows again")
    TAP.done()


main()
