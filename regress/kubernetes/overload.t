#!/usr/bin/env python3
"""overload.t - real controllers repeat the writes that an overloaded server has refused.

SPDX-License-Identifier: Apache-2.0
"""

import os
import signal
import sys
import urllib.error

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from etcdclient import Client, api
from storetest import until

TAP = t4test.Tap()
CORE = "/api/v1/namespaces/default/"
WEB = {"metadata": {"name": "web"}, "spec": {"replicas": 3, "template": {
    "metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "web"}]}}}}


def overload(server, client):
    calls = []
    server.process.send_signal(signal.SIGUSR1)
    assert until(lambda: "sync is held" in server.log())
    assert until(lambda: calls.extend(client.begin("KV/Put", api.PutRequest(key=b"k"), timeout=600) for _ in range(10))
                 or any(call.done() for call in calls))
    return calls


def refused_pods(kube):
    return sum(float(line.split()[-1]) for line in kube.open("GET", "/metrics").read().decode().splitlines()
               if line.startswith('apiserver_request_total{code="500"') and 'resource="pods"' in line)


def main():
    with (t4test.T4(["--max-pending-writes=100"], {"T4_TEST_HOLD_SYNC": "1"}) as server,
          kubetest.ApiServer(server.start().address) as kube):
        kube.call("POST", CORE + "serviceaccounts", {"metadata": {"name": "default"}})
        kube.call("POST", CORE + "replicationcontrollers", WEB)
        calls = overload(server, Client(server.address))
        try:
            got = 201, kube.call("POST", CORE + "configmaps", {"metadata": {"name": "new"}})
        except urllib.error.HTTPError as error:
            got = error.code, b"etcdserver: too many requests" in error.read()
        TAP.equal(got, (500, True), "the API server passes the refusal on")
        with kubetest.controllers(kube):
            TAP.ok(until(lambda: refused_pods(kube) > 2, 300), "a controller keeps trying")
            TAP.ok(kube.is_ready(), "the API server stays ready")
            server.process.send_signal(signal.SIGUSR2)
            calls[0].result()
            TAP.ok(until(lambda: len(kube.call("GET", CORE + "pods")["items"]) == 3, 300), "and after the overload, its pods exist")


main()
TAP.done()
