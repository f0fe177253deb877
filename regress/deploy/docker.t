#!/usr/bin/python3
"""docker.t - the Compose files run on a Docker engine.  Run make check-compose.

SPDX-License-Identifier: Apache-2.0
"""

import os
import secrets
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from deploytest import CONTRIB, compose, need, output

TAP = t4test.Tap()
COMPOSE = compose() or ["Docker Compose"]
need(TAP, COMPOSE[0])

for file, writer, reader in (("one.yaml", "t4", "t4"), ("three.yaml", "t4-1", "t4-3")):
    # A new project name protects the volumes of the user's own project.
    project = [*COMPOSE, "-p", "t4-test-" + secrets.token_hex(4), "-f", CONTRIB / "compose" / file]
    try:
        output(*project, "up", "--build", "--wait")
        TAP.equal(output(*project, "exec", "-T", writer, "t4", "put", "k", "v"), "OK\n", file + " starts")
        output(*project, "down")
        output(*project, "up", "--wait")
        TAP.equal(output(*project, "exec", "-T", reader, "t4", "get", "k"), "k\nv\n", "new containers have the data")
    finally:
        output(*project, "down", "--volumes", "--rmi=local")
TAP.done()
