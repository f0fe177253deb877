#!/usr/bin/env python3
"""rehearsal.t - the guide's upgrade rehearsal, with real API servers.  Run make check-kubernetes.

T4_KUBE_APISERVER_NEXT names the newer kube-apiserver.  Without it, both run the same version.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from branchtest import Family, ask, must
from storetest import until

TAP = t4test.Tap()
MAPS = "/api/v1/namespaces/default/configmaps"
if not kubetest.find():
    TAP.skip_all("no kube-apiserver on PATH or in T4_KUBE_APISERVER")


def names(kube, query=""):
    return [item["metadata"]["name"] for item in kube.call("GET", MAPS + query)["items"]]


with Family() as family:
    main = family.start("main")
    with kubetest.ApiServer(main.address) as production:
        production.call("POST", MAPS, {"metadata": {"name": "old"}})
        must(ask(main, "branch", "fork", "upgrade", "--expires=1d"))
        branch = family.start("upgrade")
        with kubetest.ApiServer(branch.address, os.environ.get("T4_KUBE_APISERVER_NEXT")) as rehearsal:
            TAP.equal(names(rehearsal), ["old"], "an API server on the fork has production's objects")
            rehearsal.call("DELETE", MAPS + "/old")
            rehearsal.call("POST", MAPS, {"metadata": {"name": "migrated"}})
            TAP.equal(names(production), ["old"], "production does not see the migration")
            TAP.equal(must(ask(main, "branch", "diff", "main", "upgrade", "--stat",
                               "--prefix=/registry/configmaps/default/")),
                      "1 created, 0 updated, 1 deleted\n", "the diff shows it")
            assert until(lambda: names(rehearsal, "?resourceVersion=0") == ["migrated"])
            must(ask(branch, "branch", "reset", "upgrade"))
            TAP.ok(until(lambda: names(rehearsal, "?resourceVersion=0") == ["old"]),
                   "the running API server's cache follows a reset")
TAP.done()
