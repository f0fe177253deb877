#!/usr/bin/env python3
"""users.t - the guide's sections on users and monitoring.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from deploytest import example, run
from nodetest import PASSWORDS, ROOT, WEB, Scenario, get, inline, sh

TAP = t4test.Tap()

with Scenario(TAP, "users-later") as scenario:
    node.install({})
    root = node.generated_root()
    node.upgrade(node.users())
    TAP.equal([node.client("put", "/shop/k", "v", scenario.endpoint, user) for user in (root, WEB)], ["OK\n"] * 2,
              "in the guide's order, root keeps its generated password, and the other users get theirs")
    node.reset_root()
    TAP.equal(node.client("get", "/shop/k", scenario.endpoint, ROOT), "/shop/k\nv\n", "the guide replaces a lost password of root")

with Scenario(TAP, "users") as scenario:
    # There is no Prometheus, so the test follows the ServiceMonitor itself.
    node.define("monitoring.coreos.com/v1", "ServiceMonitor", "Namespaced")
    values = node.users() | example("Monitoring")
    node.install(values)
    monitor = get("servicemonitor/t4")["spec"]
    service, = get("services", "-l" + ",".join(map("=".join, monitor["selector"]["matchLabels"].items())))["items"]
    port, = (each["port"] for each in service["spec"]["ports"] if each["name"] == monitor["endpoints"][0]["port"])
    TAP.ok("etcd_server_has_leader 1" in sh("busybox wget -qO- http://%s.users.svc:%d/metrics" % (service["metadata"]["name"], port)),
           "the ServiceMonitor leads to metrics that need no user")

    def logs_in(user):
        return run("t4", "get", "/shop/k", scenario.endpoint, "--command-timeout=1m", user).returncode == 0

    TAP.ok(logs_in(WEB) and run("t4", "get", "/shop/k", scenario.endpoint).returncode != 0, "a client needs a user")
    node.client("snapshot", "save", "backup.db", scenario.endpoint, "--user=backup:" + PASSWORDS["backup"])
    node.typed(inline("Users", "kubectl exec"), PASSWORDS["root"], "new-root", "new-root")
    node.create_secret("t4-passwords", {"root": "new-root", "web": "new-web"})
    node.upgrade(values)
    TAP.equal([logs_in(user) for user in (ROOT, WEB, "--user=root:new-root", "--user=web:new-web")], [False, False, True, True],
              "passwords change as the guide says")
    TAP.ok("web" in sh(inline("Users", "kubectl logs")), "the Job's log shows the change")
    del values["auth"]["users"]["web"]
    for prune in (False, True):
        values["auth"]["prune"] = prune
        node.upgrade(values)
        TAP.equal(logs_in("--user=web:new-web"), not prune, "a removed user with prune=%s" % prune)
TAP.done()
