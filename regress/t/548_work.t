#!/usr/bin/env python3
"""548_work.t - what one user makes the server do leaves room for the others.

ann asks for huge responses, costly transactions, and more threads than there are. She is refused,
a refused write has no effect, and bob and root are served meanwhile. Large but reasonable requests
work. regress/unit/fairness_test.c covers the writer's queue and keepalives.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import functools
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import calltest
import t4test
from authtest import READWRITE, outcome, request
from clustertest import Cluster, wait_for
from etcdclient import Client, api
from gatewaytest import Gateway, b64
from resttest import Rest
from storetest import until

TAP = t4test.Tap()
MIB = 1 << 20
CALL = 100  # the type of permission
MEMORY = "limit: work_memory"  # a quarter of --memory-limit
TOO_LARGE = "(limit: work_memory); split it"
TOO_MUCH = "examines too many keys"
TOO_MANY = "etcdserver: too many requests"
BIG, SMALL = {"key": b"ann/big/", "range_end": b"ann/big0"}, {"key": b"ann/k/", "range_end": b"ann/k0"}


def get(**fields):
    return api.RequestOp(request_range=api.RangeRequest(**fields))


def put(key, **fields):
    return api.RequestOp(request_put=api.PutRequest(key=key, **fields))


def nested(**fields):
    return api.RequestOp(request_txn=api.TxnRequest(**fields))


def refuses(client, text, name, **txn):
    """The transaction is refused, also together with a put, which then does not happen."""
    reads = txn.pop("success")

    def lasting_outcome(more):
        """The request before it returns its memory only after its response, and may still crowd this one out."""
        said = outcome(client, "KV/Txn", success=[*more, *reads], **txn)
        return [said] if text in said or "try again later" not in said else None

    got = [wait_for("the memory", functools.partial(lasting_outcome, more))[0] for more in ([], [put(b"ann/x")])]
    TAP.ok(all(text in each for each in got) and not client.range(b"ann/x").kvs, name, got)


def memory(server, ann):
    for i in range(12):
        ann.put(b"ann/big/%d" % i, bytes(MIB))
    one = get(key=b"ann/big/0")
    refuses(ann, TOO_LARGE, "many gets of a large key are refused", success=[nested(success=[one] * 64)] * 32)
    refuses(ann, MEMORY, "and many lists", success=[get(**BIG)] * 3)
    refuses(ann, MEMORY, "and sorted ones", success=[get(**BIG, sort_order=2)] * 3)
    copies = [put(b"ann/big/%d" % i, ignore_value=True) for i in range(12)]
    TAP.ok(MEMORY in outcome(ann, "KV/Txn", success=copies), "and puts that copy large values")
    # A connection that holds such a response takes no new request, so each list has its own.
    clients = [Client(server.address, [("grpc.use_local_subchannel_pool", 1)], ann.token) for _ in range(4)]
    for client in clients:
        client.range(b"ann/x")
    lists = [client.begin("KV/Range", api.RangeRequest(**BIG)) for client in clients]
    TAP.equal([len(call.result().kvs) for call in lists], [12] * 4, "lists that fit only one by one all succeed")

    reply = Rest(server, ann.token).post("/txn", {"then": [{"delete": {"prefix": "ann/big/"}}]})
    TAP.equal(reply["results"][0]["delete"]["deleted"], "12", "a delete does not count its values")
    for i in range(6):
        ann.put(b"ann/big/%d" % i, bytes(MIB))
    reply = Rest(server, ann.token).post("/txn", {"then": [{"get": {"prefix": "ann/big/"}}, {"delete": {"prefix": "ann/big/"}}]})
    TAP.equal((reply.status, reply.get("limit")), (429, "work_memory"), "REST counts its copies of a response")
    reply = Gateway(server.port).call("kv/deleterange", {"key": b64("ann/big/"), "range_end": b64("ann/big0"), "prev_kv": True},
                                      {"Authorization": ann.token})
    TAP.ok(MEMORY in reply.get("message", ""), "and so does the gateway", reply)
    TAP.equal(len(ann.delete(**BIG, prev_kv=True).prev_kvs), 6, "neither has deleted anything")


def steps(ann):
    """A value counts as one step for each 512 bytes, and one in the memtable costs no time."""
    ann.put(b"ann/big/0", bytes(MIB))
    compare = api.Compare(**BIG, target=api.Compare.VERSION, result=api.Compare.GREATER, version=0)
    TAP.ok(ann.txn([compare] * 128, [put(b"ann/y")]).succeeded, "128 comparisons of a range work")
    costly = [nested(compare=[compare] * 500)]
    TAP.ok(TOO_MUCH in outcome(ann, "KV/Txn", success=costly * 5 + [put(b"ann/x")]), "2,500 are refused in a write")
    TAP.equal(outcome(ann, "KV/Txn", success=costly * 5), "OK", "but not in a read")
    refuses(ann, TOO_MUCH, "which has a limit too", success=costly * 32)

    ann.txn(success=[nested(success=[put(b"ann/k/%02d%02d" % (i, k), value=b"%d" % (k * i % 7)) for k in range(64)])
                     for i in range(64)])
    for target in api.RangeRequest.KEY, api.RangeRequest.VALUE:
        whole, top = (ann.range(**SMALL, sort_order=2, sort_target=target, limit=n) for n in (0, 700))
        TAP.equal((list(top.kvs), top.count, top.more), (list(whole.kvs)[:700], 4096, True), "a sort keeps only its limit")


def history(server, root, ann, bob):
    bob.put(b"bob/k")
    server.store.control("hold get manifest")
    flood = [ann.begin("Branch/Window", request("Branch/Window")) for _ in range(80)]
    until(lambda: sum(call.done() for call in flood) >= 80 - 66)
    TAP.equal({call.details() for call in flood if call.done()}, {TOO_MANY}, "ann fills the queue for the past")
    others = [client.begin("Branch/Window", request("Branch/Window")) for client in (bob, root)]
    for client in bob, root:
        client.range(b"bob/k")  # the requests above have arrived
    server.store.control()
    TAP.equal([call.exception() for call in others], [None, None], "bob and root still get in")
    for call in flood:
        call.exception()


def threads(server, root, ann, bob):
    scripts = calltest.Scripts(server.address, token=root.token)
    scripts.load("m", "function spin() while true do end end\n"
                 "function sum() local s = 0 for i = 1, 1e6 do s = s + i end return s end", calltest.ENDLESS)
    lease = ann.lease_grant(100).ID
    as_ann, as_bob, as_root = (Rest(server, client.token) for client in (ann, bob, root))
    calls = [as_ann.send("POST", "/scripts/m/functions/spin:call", {}) for _ in range(16)]
    until(lambda: len(scripts.running("m.spin")) >= 2)
    gone = as_ann.send("PUT", "/keys/ann/gone", b"")
    TAP.equal([as_bob.get("/keys/bob/k").status, as_root.get("/status").status], [200, 200],
              "ann has all REST threads, and bob and root are served")
    TAP.equal(as_bob.post("/scripts/m/functions/sum:call", {}).status, 200, "bob's long call gets a script thread")
    TAP.equal(as_ann.post("/leases/%016x:keepalive" % lease).status, 200, "and ann's keepalive gets through")
    gone.close()
    as_bob.get("/keys/bob/k")  # the server has seen that
    with concurrent.futures.ThreadPoolExecutor() as pool:
        statuses = pool.submit(lambda: [call.getresponse().status for call in calls])
        until(lambda: scripts.ask("Kill", name="m.spin") and statuses.done())
    TAP.ok(200 not in statuses.result(), "root ends her calls")
    TAP.equal(as_ann.get("/keys/ann/gone").status, 404, "the request of a closed connection was dropped")


def charges(server, root):
    def pools():
        ann, = (item for item in Rest(server, root.token).get("/usage")["items"] if item["name"] == "ann")
        return {pool["name"] for pool in ann["pools"] if int(pool["amount"]) > 0}

    TAP.equal({"writer_time", "read_time", "script_time", "bucket_requests"} - pools(), set(), "ann's work was charged to her")
    held = {"work_memory", "backlog", "long_reads", "script_calls", "history_reads", "rest_requests", "rest_history"}
    TAP.ok(until(lambda: not held & pools(), 30), "and she holds nothing afterwards", pools())


def follower(cluster, ann):
    second = cluster.add().start(wait=False)
    wait_for("the follower", second.is_ready)
    relayed = authtest.log_in(second, "ann")
    relayed.put(b"ann/large", bytes(MIB))
    refuses(relayed, TOO_LARGE, "a follower's client is refused alike", success=[get(key=b"ann/large")] * 30)
    relayed.put(b"ann/leased", lease=relayed.lease_grant(2).ID)
    TAP.ok(until(lambda: not ann.range(b"ann/leased").kvs, 30), "a follower answers the leader's ping, so leases expire")


def main():
    with Cluster("--memory-limit=64MiB", "--max-txn-ops=1000", "--election-timeout=60000", authtest.FAST, *calltest.PATIENT) as cluster:
        server = cluster.add().start()
        root = authtest.enable(server)
        for name in "ann", "bob":
            authtest.add_user(root, name, (READWRITE, name.encode() + b"/", name.encode() + b"0"), (CALL, b"m.", b"m/"))
        ann, bob = (authtest.log_in(server, name) for name in ("ann", "bob"))
        steps(ann)
        memory(server, ann)
        history(server, root, ann, bob)
        threads(server, root, ann, bob)
        charges(server, root)
        follower(cluster, ann)
    TAP.done()


main()
