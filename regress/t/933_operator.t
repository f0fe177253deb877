#!/usr/bin/env python3
"""933_operator.t - the operator builds, go vet finds nothing, and its unit tests pass.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import gotest
import t4test
from deploytest import CONTRIB, example, run

TAP = t4test.Tap()
SOURCE = CONTRIB / "operator"
GO = SOURCE / "go"
if not gotest.has_go():
    TAP.skip_all("Go 1.27 is missing; contrib/quickstart check-more installs it")


def passes(what, *argv):
    done = run(*argv)
    TAP.ok(done.returncode == 0, what, done.stdout[-3000:], done.stderr[-3000:])


with tempfile.TemporaryDirectory() as scratch:
    passes("the operator builds", GO, "build", "-o", scratch + "/t4-operator")
    TAP.ok("-certificate-lifetime" in run(scratch + "/t4-operator", "-help").stderr, "and runs")
passes("its unit tests pass", GO, "test", "-vet=off", "-count=1")
TAP.equal(gotest.vet(SOURCE), (0, ""), "go vet finds nothing")

# The unit tests pin this name, and make check-operator applies the guide's other examples.
host = re.search(r'"(blue-\w{13})"', (SOURCE / "operator_test.go").read_text())[1] + ".t4-system.svc:3379"
for heading, number in (("HyperShift", 0), ("vCluster", 0), ("k0smotron", 1)):
    TAP.ok(host in json.dumps(example(heading, number, page="operator.md")), "the guide gives %s the right endpoint" % heading)
TAP.done()
