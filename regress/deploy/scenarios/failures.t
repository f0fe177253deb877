#!/usr/bin/env python3
"""failures.t - a killed leader, failing probes, and a crash of all servers.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "lib"))

import nodetest as node
import t4test
from deploytest import example, output
from nodetest import Scenario, Witness, get, kubectl, sh, until

TAP = t4test.Tap()


def state(name):
    return node.container(get("pod", name))


def process(name):
    return int(re.search(state(name)["containerID"].split("/")[-1] + r"\s+(\d+)", sh("ctr tasks list"))[1])


def restarts():
    return {name: node.container(pod)["restartCount"] for name, pod in node.pods().items()}


def await_restart(before, *names):
    until("a restart", lambda: all(restarts()[name] > before[name] for name in names))
    node.settle()


def in_service():
    slices = get("endpointslices", "-lkubernetes.io/service-name=t4")["items"]
    return {each["targetRef"]["name"] for part in slices for each in part["endpoints"] if each["conditions"]["ready"]}


with Scenario(TAP, "failures") as scenario:
    node.install(node.three_servers() | example("Maintenance") | {"auth": {"open": True}})
    with Witness(TAP, scenario.endpoint) as witness:
        kubectl("delete", "pod", node.leader())
        node.settle()
        witness.check("the leader's pod is deleted")

        victim, before = node.leader(), restarts()
        os.kill(process(victim), signal.SIGKILL)
        await_restart(before, victim)
        witness.check("the leader is killed")

        victim, before = node.leader(), restarts()
        firewall = ["nsenter", "--net", "--target=%d" % process(victim), "nft"]
        output(*firewall, """table ip cut { chain out {
            type filter hook output priority 0; tcp dport { 3380, 7070 } drop; tcp sport 3380 drop; }; }""")
        until("the readiness probe", lambda: in_service() == set(before) - {victim})
        TAP.ok(node.fetch(get("pod", victim), "/livez"), "a leader without peers and bucket leaves the Service, but is alive")
        TAP.equal(node.client("put", "k", "v", scenario.endpoint), "OK\n", "the others serve")
        output(*firewall, "delete table ip cut")
        node.settle()
        TAP.equal(restarts(), before, "it returns without a restart")
        witness.check("the leader was cut off")

        victim = node.leader()
        os.kill(process(victim), signal.SIGSTOP)
        witness.check("the leader hangs")
        await_restart(before, victim)
        TAP.ok("failed liveness probe" in kubectl("events", "--for=pod/" + victim), "the liveness probe restarts it")

        before = restarts()
        for pid in list(map(process, before)):
            os.kill(pid, signal.SIGKILL)
        await_restart(before, *before)
        witness.check("all servers are killed")
TAP.done()
