#!/usr/bin/env python3
"""docker.t - the Compose files on the node's Docker.  Run make check-compose.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import nodetest as node
import t4test
from deploytest import commands, run
from nodetest import Witness, sh

TAP = t4test.Tap()
UP, SHOW, PUT = commands("Docker Compose")
os.chdir(t4test.SRC_DIR)

for size, ports in (("one", {"t4": 3379}), ("three", {"t4-1": 13379, "t4-2": 23379, "t4-3": 33379})):
    up = UP.replace("one.yaml", size + ".yaml")
    compose = up.partition(" up")[0]
    endpoints = "--endpoints=" + ",".join("127.0.0.1:%d" % port for port in ports.values())
    for service in ports:
        # Compose builds only a missing image, and the build needs a registry.
        sh("docker tag t4:%s t4-%s-%s" % (node.VERSION, size, service))
    sh(up)
    show, put = (command.replace("one.yaml exec t4", size + ".yaml exec %s") for command in (SHOW, PUT))
    password = "".join(run("sh", "-c", show % service).stdout for service in ports).strip()
    TAP.ok("OK" in node.typed(put % min(ports), password), size + ".yaml starts")
    TAP.ok("user name is empty" in run("t4", "get", "greeting", endpoints).stderr, "a client needs a login")
    TAP.ok(password not in sh(compose + " logs"), "no log has the password")
    with Witness(TAP, endpoints, "--user=root:" + password) as witness:
        for service in ports:
            sh("%s kill %s; %s" % (compose, service, up))
            witness.check(service + " is killed")
        sh(compose + " down; " + up)
        witness.check("down and up")
    sh(compose + " down --volumes; T4_INITIAL_ACCESS=open " + up)
    TAP.equal(node.client("get", "greeting", endpoints), "", "down --volumes deletes the data, and the next database can be open")
    sh(compose + " down --volumes")
TAP.done()
