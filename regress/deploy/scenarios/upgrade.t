#!/usr/bin/env python3
"""upgrade.t - from the chart and image of 0.6.0 to these and back at data format 6, and then to format 7.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from nodetest import ROOT, WEB, Scenario, Witness, inline, kubectl, sh

TAP = t4test.Tap()
OLD = "0.6.0"


def expect(version, data_format):
    TAP.equal({kubectl("exec", name, "--", "t4", "--version").split()[1] for name in node.pods()}, {version}, "all pods run " + version)
    status = kubectl("exec", "t4-0", "--", "t4", "status", "--endpoints=127.0.0.1:3381", ROOT)
    TAP.ok(re.search(r"format:? +%d" % data_format, status), "at data format %d" % data_format, status)
    TAP.equal([node.container(pod)["restartCount"] for pod in node.pods().values()], [0] * 3, "none has crashed")
    TAP.equal(node.client("alarm", "list", scenario.endpoint, ROOT), "", "there is no alarm")


with Scenario(TAP, "upgrade-open") as scenario:
    node.push("t4:" + OLD)
    node.install({}, chart="%s/packaging/chart-%s.tgz" % (t4test.BUILD_DIR, OLD))
    with Witness(TAP, scenario.endpoint) as witness:
        node.upgrade({})
        witness.check("a release without a login locks nobody out")
    notes = sh("helm get notes t4")
    TAP.ok("anyone who can reach" in notes and "initial-password" not in notes, "the notes still warn of it", notes)
    TAP.equal(sh(re.search("kubectl .* user list", notes)[0]), "", "their command shows that it is open")

with Scenario(TAP, "upgrade") as scenario:
    values = node.three_servers() | node.users() | {"extraArgs": ["--data-format=6"]}
    node.install(values, chart="%s/packaging/chart-%s.tgz" % (t4test.BUILD_DIR, OLD))
    expect(OLD, 6)
    with Witness(TAP, scenario.endpoint, WEB) as witness:
        node.upgrade(values)
        witness.check("the new chart")
        expect(node.VERSION, 6)

        sh(inline("Maintenance", "helm rollback"))
        node.settle()
        witness.check("the way back")
        expect(OLD, 6)

        values["image"] = {"tag": OLD}
        node.upgrade(values)
        values["image"] = {"tag": node.VERSION}
        node.upgrade(values)
        witness.check("forward again, with image.tag")
        node.upgrade(values | {"extraArgs": []})
        witness.check("a raised format")
        expect(node.VERSION, 7)
TAP.done()
