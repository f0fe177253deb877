#!/usr/bin/env python3
"""docker.t - the Compose files on the node's Docker.  Run make check-compose.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import nodetest as node
import t4test
from deploytest import commands
from nodetest import Witness, sh

TAP = t4test.Tap()
UP, PUT = commands("Docker Compose")
os.chdir(t4test.SRC_DIR)

for size, ports in (("one", {"t4": 3379}), ("three", {"t4-1": 13379, "t4-2": 23379, "t4-3": 33379})):
    up = UP.replace("one.yaml", size + ".yaml")
    compose = up.partition(" up")[0]
    endpoints = "--endpoints=" + ",".join("127.0.0.1:%d" % port for port in ports.values())
    for service in ports:
        # Compose builds only a missing image, and the build needs a registry.
        sh("docker tag t4:%s t4-%s-%s" % (node.VERSION, size, service))
    sh(up)
    TAP.equal(sh(PUT.replace("one.yaml exec t4", "%s.yaml exec %s" % (size, min(ports)))), "OK\n", size + ".yaml starts")
    with Witness(TAP, endpoints) as witness:
        for service in ports:
            sh("%s kill %s; %s" % (compose, service, up))
            witness.check(service + " is killed")
        sh(compose + " down; " + up)
        witness.check("down and up")
    sh(compose + " down --volumes; " + up)
    TAP.equal(node.client("get", "greeting", endpoints), "", "down --volumes deletes the data")
    sh(compose + " down --volumes")
TAP.done()
