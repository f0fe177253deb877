#!/usr/bin/env python3
"""reseed.t - under a kube-apiserver, three servers lose their whole bucket and fill it again.  Run make check-kubernetes.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import json
import os
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from clustertest import Cluster, retry, wait_for
from reseedtest import endpoints, reseed, t4, wipe

TAP = t4test.Tap()
MAPS = "/api/v1/namespaces/default/configmaps"


def load(kube, names, stop):
    """Raises at the first request that fails."""
    while not stop.wait(0.05):
        name = "map-%d" % len(names)
        made = kube.call("POST", MAPS, {"metadata": {"name": name}})
        kube.call("PUT", MAPS + "/" + name, dict(made, data={"a": "b"}))
        assert kube.call("GET", MAPS + "/" + name)["data"] == {"a": "b"}
        kube.call("GET", MAPS + "?limit=1")
        names.append(name)


def watch(stream):
    events = []
    for event in map(json.loads, stream):
        if event["object"]["metadata"].get("name") == "end":
            break
        events.append((event["type"], event["object"]["metadata"].get("name")))
    return events


def lose_bucket(cluster, servers, kube):
    names, stop = [], threading.Event()
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        events = pool.submit(watch, kube.open("GET", MAPS + "?watch=1"))
        requests = pool.submit(load, kube, names, stop)

        def go_on():
            goal = len(names) + 20
            wait_for("more requests", lambda: len(names) > goal or requests.done())

        try:
            for suffix in "", "-new":
                go_on()
                wipe(cluster.store.path)
                wait_for("the loss", lambda: servers[0].status()["store_lost"])
                go_on()
                cluster.store.plain_url += suffix
                reseed(endpoints(servers), "--to=" + cluster.store.plain_url)
                wait_for("health", lambda: not any(server.status()["store_lost"] for server in servers))
            go_on()
        finally:
            stop.set()
        TAP.equal(requests.exception(), None, "none of %d requests fails, with the same prefix or a new one" % (4 * len(names)))
        kube.call("POST", MAPS, {"metadata": {"name": "end"}})
        TAP.ok(events.result() == [(kind, name) for name in names for kind in ("ADDED", "MODIFIED")],
               "one watch sees every change")
    return len(names)


def main():
    if kubetest.find() is None:
        sys.exit("put kube-apiserver on PATH, or set T4_KUBE_APISERVER")
    with Cluster("--election-timeout=10000") as cluster:
        servers = cluster.start(3)
        with kubetest.ApiServer(",".join("http://" + server.address for server in servers)) as kube:
            made = lose_bucket(cluster, servers, kube)
        for server in servers:
            server.stop()
        t4("verify", "--deep", "--object-store=" + cluster.store.plain_url)
        fresh = cluster.add().start()
        TAP.equal(retry(fresh.client.prefix, b"/registry/configmaps/default/map-").count, made,
                  "a server with an empty disk has every object")
    TAP.done()


main()
