#!/usr/bin/env python3
"""tokens.t - t4 accepts service-account tokens of a real API server.  Run make check-kubernetes.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import t4test
from authtest import BAD_TOKEN, DENIED, FAST, OK, READ, WRITE, add_user, enable
from openidtest import Plugin, replace, t4

TAP = t4test.Tap()
if not kubetest.find():
    TAP.skip_all("no kube-apiserver on PATH or in T4_KUBE_APISERVER")


def run(namespace, name, audience, *words):
    response = kube.call("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token",
                         {"spec": {"audiences": [audience]}})
    replace(scratch + "/token", response["status"]["token"])
    return t4(*words, "--endpoints=" + server.address, "--command-timeout=2m", f"--token-file={scratch}/token")[1]


with tempfile.TemporaryDirectory() as scratch, t4test.T4() as storage, \
        kubetest.ApiServer(storage.start().address) as kube:
    kube.call("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
    for space, account in (("shop", "web"), ("shop", "report"), ("default", "web")):
        kube.call("POST", f"/api/v1/namespaces/{space}/serviceaccounts", {"metadata": {"name": account}})
    plugin = Plugin(TAP, scratch)
    replace(plugin.keys, kube.open("GET", "/openid/v1/jwks").read())
    replace(plugin.roles, "shop sub system:serviceaccount:shop:web\nreader /kubernetes.io/namespace shop\n")
    issuer = kube.call("GET", "/.well-known/openid-configuration")["issuer"]
    with t4test.T4([FAST, "--auth-plugin=rbac,openid", "--plugin-dir=" + plugin.folder,
                    *plugin.options(issuer)]) as server:
        root = enable(server.start())
        add_user(root, "shop", (WRITE, b"k"))
        add_user(root, "reader", (READ, b"k"))
        for what, expected, *arguments in (
                ("a service account writes", OK, "shop", "web", "t4", "put", "k", "stored"),
                ("its namespace may read", "stored", "shop", "report", "t4", "get", "k"),
                ("but not write", DENIED, "shop", "report", "t4", "put", "k", "v"),
                ("another namespace is refused", BAD_TOKEN, "default", "web", "t4", "get", "k"),
                ("a token for the API server is refused", BAD_TOKEN, "shop", "web", issuer, "get", "k")):
            output = run(*arguments)
            TAP.ok(expected in output, what, output)
TAP.done()
