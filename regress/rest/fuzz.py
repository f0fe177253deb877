#!/usr/bin/env python3
"""fuzz.py - runs schemathesis against a server of its own. Arguments go to schemathesis.

SPDX-License-Identifier: Apache-2.0
"""

import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import Scripts
from resttest import ROOT, Rest, key_path

PACKAGES = ["schemathesis==4.32.5", "openapi-spec-validator==0.9.0"]
VENV = os.path.join(t4test.BUILD_DIR, "schemathesis")
CONFIG = os.path.join(os.path.dirname(os.path.abspath(__file__)), "schemathesis.toml")
TAP = t4test.Tap()


def tool(name, *arguments, **options):
    return subprocess.run([os.path.join(VENV, "bin", name), *arguments], stdout=sys.stderr, **options).returncode


def fill(server):
    """The generator likes the name 0, and schemathesis.toml uses the name a."""
    rest = Rest(server)
    rest.post("/leases", {"ttl": 9000, "id": "1"})
    for key in (b"0", b"0/0", b"00", b"a", b"\xff\0") * 2:
        rest.put(key_path(key), key, lease="1")
    for path, name in (("/users", "0"), ("/roles", "0"), ("/branches", "a")):
        rest.post(path, {"name": name})
    Scripts(server.address).load("a", 'function a(x) kv.incr("n") return x end')


def main():
    if not os.path.exists(VENV):
        subprocess.run([sys.executable, "-m", "venv", VENV], check=True)
    tool("pip", "-q", "install", *PACKAGES, check=True)
    with t4test.T4() as server:
        fill(server.start())
        url = "http://%s%s/openapi.json" % (server.address, ROOT)
        TAP.equal(tool("openapi-spec-validator", "-", input=Rest(server).get("/openapi.json").body), 0,
                  "the document is valid OpenAPI 3.1")
        TAP.equal(tool("schemathesis", "--config-file=" + CONFIG, "run", url,
                       "--exclude-operation-id=watch_keys",  # its response never ends
                       "--max-examples=" + os.environ.get("T4_REST_EXAMPLES", "50"),
                       "--seed=" + os.environ.get("T4_REST_SEED", "1"), "--request-timeout=120",
                       "--suppress-health-check=all", "--no-shrink", "--no-color", *sys.argv[1:], cwd=server.directory),
                  0, "schemathesis finds nothing")
        TAP.ok(server.running() and server.stop() == 0, "the server stops cleanly", server.log_tail(60))
    TAP.done()


main()
