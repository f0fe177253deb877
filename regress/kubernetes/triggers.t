#!/usr/bin/env python3
"""triggers.t - what the users of a real kube-apiserver see when a trigger refuses their write.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys
import urllib.error

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from calltest import PATIENT, Scripts
from storetest import metric

TAP = t4test.Tap()
MAPS = "/api/v1/namespaces/default/configmaps"
CODES = ("FAILED_PRECONDITION", "INVALID_ARGUMENT", "NOT_FOUND", "ALREADY_EXISTS",
         "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "OUT_OF_RANGE")
FREEZE = """trigger {name = "maps", before = {"put", "delete"}, prefix = "/registry/configmaps/default/",
                     call = function() fail("%s", "frozen until Monday") end}"""


def refusal(kube, method, path, body=None):
    try:
        return kube.call(method, path, body)
    except urllib.error.HTTPError as error:
        return json.load(error)


def main():
    with t4test.T4(PATIENT) as server, kubetest.ApiServer(server.start().address) as kube:
        c = Scripts(server.address)
        old = kube.call("POST", MAPS, {"metadata": {"name": "old"}})
        requests = [("POST", MAPS, {"metadata": {"name": "new"}}),
                    ("PUT", MAPS + "/old", dict(old, data={"a": "b"})), ("DELETE", MAPS + "/old")]
        for code in CODES:
            c.load("freeze", FREEZE % code, "allow-registry")
            for request in requests:
                got = refusal(kube, *request)
                TAP.ok(got.get("code") == 500 and "frozen until Monday" in got["message"],
                       "%s, %s: status 500 with the trigger's message" % (code, request[0]), got)
        TAP.equal(metric(server, "t4_trigger_refusals_total"), len(CODES) * len(requests),
                  "the API server retries none of them")
        TAP.ok(kube.is_ready() and kube.call("GET", MAPS + "/old") == old, "and stays healthy")
        c.ask("SetTrigger", name="freeze/maps", mode="OFF")
        TAP.equal(kube.call(*requests[0])["metadata"]["name"], "new", "writes resume at once")


main()
TAP.done()
