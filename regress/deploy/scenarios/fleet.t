#!/usr/bin/env python3
"""fleet.t - a fleet's host names lead to their databases and branches.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from deploytest import example
from nodetest import PASSWORDS, ROOT, Scenario, Witness, get, inline, kubectl

TAP = t4test.Tap()


def at(host):
    return ["--endpoints=https://%s:3379" % host, *ca]


with Scenario(TAP, "fleet"):
    values = node.three_servers() | node.users() | example("A fleet") | example("TLS")
    values["tls"]["clientCertAuth"] = False
    values["fleet"]["domains"] = ["db.example"]
    node.install(values)
    created = node.typed(inline("A fleet", "kubectl exec"), PASSWORDS["root"])
    owner = "--user=root:" + re.findall(r"password.*: (\S+)", created)[-1]
    ca = node.tls_flags(node.secret("t4-tls"), client=False)
    blue, preview = ([*at(name + ".fleet.svc"), owner] for name in values["fleet"]["hostNames"])
    node.client("put", "k", "parent", *blue)
    node.client("branch", "fork", "preview", *blue)
    TAP.equal(node.client("get", "k", *preview), "k\nparent\n", "the branch's host name works from outside its pod")
    node.client("put", "k", "branch", *preview)

    with open("/etc/hosts", "a") as hosts:
        print(get("service/t4")["spec"]["clusterIP"], "blue.db.example blue--preview.db.example", file=hosts)
    for domain in ("fleet.svc", "fleet.svc.cluster.local", "db.example"):
        TAP.equal([node.client("get", "k", *at(name + "." + domain), owner) for name in values["fleet"]["hostNames"]],
                  ["k\nparent\n", "k\nbranch\n"], "each name in %s has its own data" % domain)
    for host in ("t4.fleet", "t4.fleet.svc", "t4.fleet.svc.cluster.local",
                 "t4-1.t4-headless.fleet.svc", "t4-1.t4-headless.fleet.svc.cluster.local"):
        TAP.ok("blue" in node.client("database", "list", *at(host), ROOT), host + " reaches the catalog")

    with Witness(TAP, *blue) as parent, Witness(TAP, *preview) as branch:
        node.upgrade(values | {"config": {"logFormat": "json"}})
        parent.check("a tenant in a rolling update")
        branch.check("its branch")

with Scenario(TAP, "domain"):
    node.install({"extraArgs": ["--database-domain=db.example"]})
    root = node.generated_root()
    kubectl("exec", "t4-0", "--", "t4", "put", "greeting", "hello", root)
    for host in ("t4.domain", "t4.domain.svc", "t4.domain.svc.cluster.local", "t4-headless.domain.svc", "t4-0.t4-headless.domain.svc",
                 get("service/t4")["spec"]["clusterIP"]):
        TAP.equal(node.client("get", "greeting", "--endpoints=%s:3379" % host, root), "greeting\nhello\n", "without a fleet, %s reaches main" % host)
TAP.done()
