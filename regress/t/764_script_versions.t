#!/usr/bin/env python3
"""764_script_versions.t - a server that was frozen never runs an older version of a module.

It may run an older source: a load that waited in its socket is carried out when it wakes up, and gets the next
version number, on every server.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from calltest import PATIENT, Scripts, source
from clustertest import Cluster, retry, wait_for

TAP = t4test.Tap()
MODULE = "function get() return '%s' end readonly('get')"


def unread(server):
    """The bytes that wait in the sockets of the server's client port."""
    with open("/proc/net/tcp") as table, open("/proc/net/tcp6") as table6:
        rows = [line.split() for line in [*table, *table6]]
    return sum(int(row[4].split(":")[1], 16) for row in rows if row[1].endswith(":%04X" % server.port))


def queued(server, begin):
    """Returns the future of a request, once the frozen server's kernel has it."""
    before = unread(server)
    future = begin()
    wait_for("the request to arrive", lambda: unread(server) > before)
    return future


def shown(response):
    return json.loads(response.result), response.version


def runs(client):
    return shown(retry(client.response, "m.get"))


def answer(future, client):
    """A server without a leader may refuse the call."""
    return runs(client) if future.exception() else shown(future.result())


with Cluster(*PATIENT) as cluster:
    leader, follower = cluster.start(2)
    at = {server: Scripts(server.address) for server in (leader, follower)}
    retry(at[leader].load, "m", MODULE % "first")
    TAP.equal([runs(client) for client in at.values()], [("first", 1)] * 2, "both servers have compiled the module")

    with follower.frozen():
        retry(at[leader].load, "m", MODULE % "second")
        call = queued(follower, lambda: at[follower].start("m.get"))
    TAP.equal(answer(call, at[follower]), ("second", 2), "a follower catches up before it runs a function")

    leader, follower = cluster.settle()
    with leader.frozen():
        wait_for("a new leader", follower.leads)
        retry(at[follower].load, "m", MODULE % "third")
        call = queued(leader, lambda: at[leader].start("m.get"))
    TAP.equal(answer(call, at[leader]), ("third", 3), "so does a deposed leader")

    leader, follower = cluster.settle()
    with follower.frozen():
        request = authtest.request("Script/Load", sources=[source("m", MODULE % "late")])
        late = queued(follower, lambda: at[follower].begin("Script/Load", request))
        TAP.equal(retry(at[leader].load, "m", MODULE % "fourth").version, 4, "a load overtakes one that waits")
    TAP.equal((late.result().modules[0].version, [runs(client) for client in at.values()]), (5, [("late", 5)] * 2),
              "the one that waited becomes the newest version everywhere")
TAP.done()
