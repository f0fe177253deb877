#!/usr/bin/env python3
"""603_auth_plugins.t - t4 plugin check catches broken auth plugins, and the example serves.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import enginetest
import t4test
from authtest import BAD_LOGIN, DENIED, FAST, OK, READ, add_user, enable, log_in, outcome

TAP = t4test.Tap()
SEED = "--seed=" + (os.environ.get("T4_TEST_SEED") or "20240229")
COVER = "only if permissions cover all of its keys"
# Each bug of regress/plugins/test_auth.c, and the line that must fail.
FAULTS = {
    "missing function": "can be used",
    "long hash": "writes at most 256 bytes",
    "plain text": "does not contain the password",
    "truncates": "right password of length 72",
    "expects a NUL": "right password of length 1",
    "empty password": "empty, shorter and longer",
    "empty hash": "foreign hashes",
    "logs the password": "no log line or error",
    "hash in an error": "no log line or error",
    "first key only": COVER,
    "ignores open ends": COVER,
    "read implies write": COVER,
    "keeps the array": COVER,
    "denies empty ranges": "counts as that key",
    "root by prefix": "neither ADMIN",
    "unknown is read": "unknown access",
    "no root": "root has every access",
    "endless extent": "extent()",
    "mixes up users": "other threads or users",
    "crash without memory": "rights: the plugin survives it",
    "leak": "frees all memory",
}


def bundled():
    words = (SEED, "--set=rbac.bcrypt_cost=4", "rbac")
    enginetest.passes(TAP, "rbac", 27, *words)
    output = enginetest.t4("check", *words)[1]
    TAP.ok("stricter than etcd" not in output, "rbac permits everything that etcd does", output)
    TAP.ok("  auth: rbac\n" in enginetest.t4("list")[1], "t4 plugin list shows its role")


def faulty():
    words = (SEED, "--rounds=10", os.path.join(t4test.BUILD_DIR, "regress/plugins/test_auth.so"))
    enginetest.passes(TAP, "test_auth without a bug", 27, *words)
    for fault, line in FAULTS.items():
        status, output, _ = enginetest.t4("check", "--set=test_auth.fault=" + fault, *words)
        TAP.ok(status == 1 and any(line in text for text in enginetest.lines(output, "not ok")),
               "caught: " + fault, output)


def example(folder):
    enginetest.make(TAP, "contrib/hello_auth", folder, f"T4_CFLAGS=-I{t4test.SRC_DIR}/src/include")
    words = (SEED, "--set=hello_auth.cost=1", folder + "/hello_auth.so")
    enginetest.passes(TAP, "hello_auth", 26, *words)
    TAP.ok("stricter than etcd" in enginetest.t4("check", *words)[1], "its policy gets a note")
    page = pathlib.Path(t4test.SRC_DIR, "sql-like-docs/guide/auth-plugin.md").read_text()
    source = pathlib.Path(folder, "hello_auth.c").read_text()
    TAP.equal([piece in source for piece in re.findall(r"^```c\n(.*?)^```", page, re.M | re.S)],
              [True], "the guide quotes the example")
    with t4test.T4([FAST]) as server:
        enable(server.start())
        server.options = re.search(r"^t4 run (.*)", page, re.M)[1].replace("$PWD", folder).split()
        root = log_in(server.restart(crash=False), "root")  # with the hash that rbac made
        add_user(root, "ann", (READ, b"shared"))
        add_user(root, "ann/x")
        ann = log_in(server, "ann")
        TAP.equal([outcome(ann, "KV/Put", key=key) for key in (b"/home/ann/a", b"/home/anne/a", b"shared")],
                  [OK, DENIED, DENIED], "a user may write only in her home")
        TAP.equal(outcome(ann, "KV/Range", key=b"shared"), OK, "her roles still count")
        TAP.equal(outcome(log_in(server, "ann/x"), "KV/Put", key=b"/home/ann/x/a"), DENIED,
                  "homes do not nest")
        TAP.equal(outcome(ann, "Auth/Authenticate", name="ann", password="wrong"), BAD_LOGIN,
                  "a wrong password is refused")
        lease = ann.lease_grant(600).ID
        ann.put(b"/home/ann/a", lease=lease)
        root.put(b"z", lease=lease)
        TAP.equal(outcome(ann, "Lease/LeaseRevoke", ID=lease), DENIED,
                  "without extent(), the server checks each key of a lease")


bundled()
faulty()
with tempfile.TemporaryDirectory(prefix="t4-603-") as scratch:
    example(enginetest.copy("hello_auth", scratch))
TAP.done()
