#!/usr/bin/env python3
"""763_scripts_cluster.t - modules, triggers and idempotency keys follow a change of leader.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import ENDLESS, PATIENT, Scripts, command, fails, failure, source
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from storetest import metric, until

TAP = t4test.Tap()
MODULE = """
readonly("get")
function get() return (kv.value("copy")) end
function add() return kv.incr("n") end
trigger {name = "copy", after = "put", key = "n", call = function(ev) kv.put("copy", ev.new.value + 0) end}
"""


def killing(leader, follower, c):
    c.load("k", """readonly("here")
                   function here() while true do end end
                   function there() kv.put("hold", "x") end
                   trigger {name = "t", after = "put", key = "hold",
                            call = function() log("warn", "holding"); while true do end end}""", ENDLESS)
    here = c.start("k.here")
    until(lambda: c.running("k.here"), 120)
    there = c.start("k.there")
    until(lambda: "holding" in leader.log(), 120)
    TAP.ok(until(lambda: sorted(command("running", "--endpoints=" + follower.address)[1].split()[1::4])
                 == ["k.here", "k.there", "k/t"], 120), "a follower lists its own scripts and the leader's")
    TAP.equal([s.name for s in c.ask("Kill", id=c.running("k.there")[0].id).scripts], ["k/t", "k.there"],
              "an id selects one call")
    fails(TAP, failure(there.result), "CANCELLED", "killed", "the follower kills a call that it forwarded")
    c.kill("k")
    fails(TAP, failure(here.result), "CANCELLED", "killed", "and one that it runs itself")


def check(leader, follower):
    c = Scripts(follower.address)
    TAP.equal(wait_for("the module", lambda: c.ask("List").modules)[0].name, "m",
              "the elected server loads --script-dir")
    TAP.equal((retry(c.run, "m.add", idempotency_key=b"k"), c.run("m.get")), (1, "1"),
              "a follower serves calls")
    TAP.equal((metric(follower, "t4_script_calls_total"), metric(follower, "t4_trigger_runs_total")),
              (1, 0), "it runs the read-only one itself, and no trigger")
    TAP.equal((len(c.ask("Explain", key=b"n", value=b"5").effects), c.values(b"n")), (2, {"n": "1"}),
              "a forwarded Explain writes nothing")
    TAP.equal(failure(c.call, "KV/Put", api.PutRequest(key=b"n", value=b"x"),
                      metadata=[("t4-skip-triggers", "1")]), "OK", "a forwarded import skips triggers")
    killing(leader, follower, c)
    leader.client.call("Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=follower.id()))
    TAP.ok(retry(c.response, "m.add", idempotency_key=b"k").replayed, "the new leader knows the key")
    fails(TAP, failure(c.put, b"n", b"x"), "UNKNOWN", "m/copy", "and runs the trigger")


def main():
    with tempfile.TemporaryDirectory() as folder:
        with open(os.path.join(folder, "m.lua"), "wb") as out:
            out.write(source("m", MODULE))
        with Cluster("--election-timeout=60000", "--script-dir=" + folder, *PATIENT) as cluster:
            check(*cluster.start(2))


main()
TAP.done()
