#!/usr/bin/env python3
"""944_doctor_endpoints.t - t4 doctor asks and compares all endpoints, and says what the next failure costs.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import re
import shutil
import sys
import threading
from concurrent import futures

import grpc

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from fleettest import PATIENT
from resttest import Rest
from sitetest import t4
from storetest import DirStore

TAP = t4test.Tap()
CONTENT = "Nothing needs attention"


def doctor(*endpoints, words=()):
    return t4("doctor", "--ignore=no_auth", "--endpoints=" + ",".join(getattr(e, "address", e) for e in endpoints), *PATIENT, *words)


def diagnosis(*endpoints):
    return json.loads(doctor(*endpoints, words=["--json"]).stdout)


def findings(*endpoints):
    return {(f["check"] + " " + f.get("subject", "")).strip(): f for f in diagnosis(*endpoints)["findings"]}


def promise(*endpoints):
    p = diagnosis(*endpoints)["promise"]
    return [p["setup"], p["servers"], p["one_server_loses"], p.get("survives_one_server", False), p["all_disks_lose"]]


def content(*endpoints, words=()):
    """Its lines, once it is content."""
    return wait_for("a content doctor", lambda: (done := doctor(*endpoints, words=words)).returncode == 0 and done.stdout.splitlines())


@contextlib.contextmanager
def stand_in(diagnose=None):
    """An endpoint that has only Diagnose, or like etcd not even that."""
    server = grpc.server(futures.ThreadPoolExecutor(1))
    if diagnose:
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t4.v1.Server", {
            "Diagnose": grpc.unary_unary_rpc_method_handler(diagnose, api.DiagnoseRequest.FromString, api.DiagnoseResponse.SerializeToString)})])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield "127.0.0.1:%d" % port
    finally:
        server.stop(0).wait()


def odd_members(leader):
    """What real servers cannot be made to say."""
    with grpc.insecure_channel(leader.address) as channel:
        real = api.DiagnoseResponse.FromString(channel.unary_unary("/t4.v1.Server/Diagnose")(b"", timeout=100))
    del real.servers[1:], real.findings[:]
    own = real.servers[0]

    def beside(**facts):
        other = api.DiagnosedServer(**{"name": "z", "member_id": "f" * 16, **facts})
        with stand_in(lambda *_: real) as a, stand_in(lambda *_: api.DiagnoseResponse(header=real.header, servers=[other, own])) as b:
            return list(findings(a, b))

    TAP.equal([beside(leader_id="f" * 16, term=own.term), beside(leader_id="f" * 16, term=own.term + 1)], [["leaders_differ"], []],
              "two leaders in one term are a finding, but a failover is none")
    TAP.equal([beside(time_ms=own.time_ms + 3600000), beside(time_ms=own.time_ms + 50000)], [["clock clocks"], []], "clocks are compared")
    TAP.equal(beside(version="0.0.1"), ["versions_differ"], "an older server differs only in its version")


def unchecked_endpoints(leader):
    both = threading.Barrier(2)

    def refuse(request, context):
        both.wait(60)
        context.abort(grpc.StatusCode.PERMISSION_DENIED, "fresh" if request.fresh else "stale")

    dead = "127.0.0.1:%d" % t4test.free_port()
    with stand_in() as etcd, stand_in(refuse) as a, stand_in(refuse) as b:
        found = findings(dead, etcd, a, leader, b)
        TAP.equal({name for name in found if ":" in name}, {"endpoint_silent " + dead, *("not_checked " + e for e in (etcd, a, b))},
                  "each endpoint that gave no answer is named")
        TAP.equal([found["not_checked " + e]["reason"] for e in (a, b)], ["fresh"] * 2, "with its reason; all are asked at once")
        done = doctor(dead, etcd)
        TAP.ok(done.returncode == 1 and dead in done.stdout and etcd in done.stdout, "also if none has answered", done.stdout)
    done = doctor(leader, dead)
    TAP.ok(done.returncode == 1 and "1 of 2 endpoints" in done.stdout and CONTENT not in done.stdout and "Losing" not in done.stdout,
           "doctor then promises nothing", done.stdout)
    TAP.ok("ignored" in content(leader, dead, words=["--ignore=endpoint_silent"])[-1], "--ignore limits the promise")
    done = doctor(leader, "root:private@127.0.0.1:1")
    TAP.ok(done.returncode == 2 and "private" not in done.stdout, "a mistyped endpoint is a usage error", done.stdout)


def cluster():
    with Cluster("--upload-max-age=1h") as servers:
        servers.store.close()
        servers.store = DirStore(on_another_disk=True)
        [leader] = servers.start(1)
        TAP.equal(promise(leader), ["lock", 1, "nothing", False, "nothing"], "one member promises its data, but no service")
        servers.add("--quota-backend-bytes=2GiB").start(wait=False)
        leader, second, third = servers.start(1)
        lines = content(second, third, leader)
        TAP.ok("3 of 3 servers. " + CONTENT in lines[0] and "one of the 3 " in lines[-1] and "the service goes on" in lines[-1]
               and "about the last 1h" in lines[-1], "three endpoints of one cluster are quiet, and the last line is the promise", lines)
        TAP.ok(wait_for("the promise", lambda: promise(second) == [leader.status()["elections"], 3, "nothing", True, "not_uploaded"]), "programs get it too")
        retry(leader.client.put, b"key")
        wait_for("the cost", lambda: re.search(r"acknowledged; all disks would lose \d+ writes", leader.status()["at_stake"]))
        TAP.ok("all disks would lose the writes that are not yet uploaded" in second.status()["at_stake"], "t4 status gives the cost of all disks")
        costs = [[(f["event"], f["loses"].split()[:2], f["outcome"]) for f in Rest(server).get("/diagnosis")["promise"]["failures"]]
                 for server in (leader, second)]
        TAP.ok(costs[0] == costs[1] and costs[1][2][:2] == ("all disks are lost", ["The", "last"]),
               "a follower knows what each failure would cost now, as its leader does", costs)
        odd_members(leader)
        unchecked_endpoints(leader)

        servers.add("--replica", "--max-txn-ops=64", "--auth-token-ttl=60").start()
        wanted = {"settings_differ --max-txn-ops", "settings_differ --auth-token-ttl"}
        TAP.ok(wait_for("the flags", lambda: set(findings(second)) == wanted), "one endpoint is enough to compare limits and authentication")
        TAP.equal([f["check"] for f in Rest(second).get("/diagnosis")["findings"]].count("settings_differ"), 2, "so the console sees that too")
        TAP.equal(promise(third)[1], 3, "a replica does not count for the promise")


def two_databases():
    with DirStore(on_another_disk=True) as store, contextlib.ExitStack() as stack:
        def server(prefix, *options):
            os.makedirs(os.path.join(store.path, prefix), exist_ok=True)
            return stack.enter_context(t4test.T4(["--object-store=%s/%s" % (store.plain_url, prefix), *options])).start()

        prod, typo = server("prod"), server("prd", "--wal-sync-upload=false")
        TAP.equal([promise(prod), promise(typo)], [["synchronous", 1, "nothing", False, "nothing"], ["asynchronous", 1, "not_uploaded", False, "not_uploaded"]],
                  "the promises of single servers")
        TAP.ok("1 of" not in content(prod, prod)[0], "two endpoints may be the same server")
        found = findings(prod, typo)
        f = found["different_databases"]
        TAP.ok(len(found) == 1 and f["severity"] == "critical" and typo.address in f["text"] and "/prd" in f["reason"], "a mistyped prefix", found)
        prod.stop()
        shutil.copytree(os.path.join(store.path, "prod"), os.path.join(store.path, "copy"))
        TAP.equal(list(findings(prod.start(), server("copy"))), ["different_databases"], "a copy of the bucket is another database, despite its ID")


for part in (cluster, two_databases):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
TAP.done()
