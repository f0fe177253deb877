#!/usr/bin/env python3
"""821_forwarding.t - every server of a cluster serves every request, also during planned changes.

The election timeout is a minute, so a loaded machine causes no elections. No request may fail.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import calltest
import pki
import storetest
import t4test
from authtest import outcome, request
from clustertest import Cluster, wait_for
from etcdclient import api
from resttest import Rest

tap = t4test.Tap()
pki.cert()
SLOW = ["--command-timeout=60s", "--dial-timeout=60s"]
TLS_URL = "https://127.0.0.1:%d" % t4test.free_port()  # of server b
WITH_TLS = ["--cert-file=" + pki.path("server.pem"), "--key-file=" + pki.path("server.key"),
            "--trusted-ca-file=" + pki.path("ca.pem"), "--client-cert-auth"]


def call(server, method, /, metadata=(), **fields):
    return server.client.call(method, request(method, **fields), metadata=metadata)


def growing(cluster):
    first = cluster.add()
    peer, first.peer = first.peer, None
    first.start().client.put(b"old", b"from a single server")
    first.peer = peer
    first.restart(crash=False)
    term = first.status()["term"]
    second = cluster.add(*WITH_TLS)
    second.options.append("--listen=http://%s,%s" % (second.address, TLS_URL))
    second.options.append("--advertise-client-urls=http://" + second.address)
    second.start(wait=False)
    leader, follower, _ = cluster.start(1)
    tap.equal((leader.name, leader.status()["term"]), ("a", term), "new servers do not depose the leader")
    tap.equal(follower.client.range(b"old").count, 1, "a single server's data reaches new servers")
    tap.equal([[storetest.metric(s, "etcd_server_%s_leader" % verb) for verb in ("has", "is")]
               for s in (leader, follower)], [[1, 1], [1, 0]], "the metrics tell leader and follower apart")


def keys(leader, b, c):
    key, value = b"bin\xff\xfe\0", os.urandom(1400000)
    watch = c.client.watch_stream()
    watch.created(key)
    header = b.client.put(key, value).header
    tap.equal(header.member_id, b.id(), "a response names the server that the client asked")
    tap.ok(all(s.client.range(key).kvs[0].value == value for s in (c, leader)),
           "a binary key and a large value pass through a follower unchanged")
    tap.equal(watch.events(1)[0][1].kv.mod_revision, header.revision, "a follower serves watches")
    watch.cancel()
    tap.ok(c.client.delete(key, prev_kv=True).prev_kvs[0].value == value, "large responses come back")
    for reader, serializable, name in ((b, True, "a serializable read sees a write through its server"),
                                       (c, False, "a linearizable read sees a write through another")):
        tap.ok(all(b.client.put(b"k").header.revision ==
                   reader.client.range(b"k", serializable=serializable).kvs[0].mod_revision
                   for _ in range(50)), name)
    tap.equal(outcome(b.client, "KV/Put", key=b"k", lease=5), "etcdserver: requested lease not found",
              "the leader's error reaches the client")
    for method in ("KV/Put", "KV/Range"):
        b.client.put(b"k")
        revision = call(b, method, [("t4-durability", "object")], key=b"k").header.revision
        tap.ok(leader.status()["durable_revision"] >= revision, "t4-durability applies to " + method)


def large_delete(leader, b, c):
    for i in range(6):
        b.client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=b"big/%d/%-10000d" % (i, k)))
                              for k in range(100)])
    tap.equal(leader.client.delete(b"big/", b"big0").deleted, 600, "one entry deletes 6 MB of keys")
    tap.equal([s.client.prefix(b"big/").count for s in (b, c)], [0, 0], "it reaches the followers")


def leases_and_locks(leader, b, c):
    one, two = b.client.lease_grant(600).ID, c.client.lease_grant(600).ID
    before = storetest.metric(c, "t4_forwarded_requests_total")
    tap.equal(([int(item["id"], 16) for item in Rest(c).items("/leases", limit=1) if item["ttl"] == 600][-2:],
               storetest.metric(c, "t4_forwarded_requests_total") - before),
              (sorted([one, two]), len(Rest(leader).items("/leases"))), "a follower gets a page of leases with one request")
    stream = c.client.keep_alive()
    tap.equal(stream.ask(one).TTL, 600, "a follower renews a lease")
    held = call(b, "Lock/Lock", name=b"lock", lease=one)
    waiting = c.client.begin("Lock/Lock", api.LockRequest(name=b"lock", lease=two), timeout=300)
    wait_for("the second key", lambda: b.client.prefix(b"lock/").count == 2)
    abandoned = c.client.begin("Lock/Lock", api.LockRequest(name=b"lock"))
    wait_for("the third key", lambda: b.client.prefix(b"lock/").count == 3)
    abandoned.cancel()
    wait_for("the abandoned key to go", lambda: b.client.prefix(b"lock/").count == 2)

    tap.equal(outcome(c.client, "Maintenance/MoveLeader", targetID=b.id()), "etcdserver: not leader",
              "only the leader moves the lead")
    tap.ok("transferred" in leader.etcdctl("move-leader", "%x" % b.id()), "etcdctl move-leader succeeds")
    tap.equal(stream.ask(one).TTL, 600, "a keepalive stream survives the handover")
    tap.equal([s.leads() for s in (leader, b, c)], [False, True, False], "the chosen server leads")
    stream.cancel()
    tap.ok(not waiting.done(), "a lock excludes the clients of other servers")
    call(leader, "Lock/Unlock", key=held.key)
    tap.equal(c.client.time_to_live(two, keys=True).keys, [waiting.result().key], "the waiter gets it next")

    won = call(c, "Election/Campaign", name=b"vote", lease=one, value=b"1").leader
    call(leader, "Election/Proclaim", leader=won, value=b"2")
    tap.equal(call(c, "Election/Leader", name=b"vote").kv.value, b"2", "elections work on followers")
    call(c, "Election/Resign", leader=won)
    tap.equal(b.client.prefix(b"vote").count, 0, "so does resigning")


def scripts(leader, b, c):
    calltest.Scripts(b.address).load("m", """
        readonly("get", "left")
        function get(key) return (kv.value(key)) end
        function left(id) return (lease.ttl(id)) end
        function incr(key) return kv.incr(key) end
        function refuse() fail("NOT_FOUND", "größe") end""")
    client = calltest.Scripts(c.address)
    tap.equal(client.run("m.incr", "n"), 1, "followers forward loads and calls")
    tap.equal(c.client.put(b"call/m.incr", b'"n"', prev_kv=True).prev_kv.value, b"2", "also calls sent as puts")
    forwarded = storetest.metric(c, "t4_forwarded_requests_total")
    tap.equal((client.run("m.get", "n"), storetest.metric(c, "t4_forwarded_requests_total")), ("2", forwarded),
              "a read-only function runs on the follower")
    tap.ok(client.run("m.left", str(client.lease_grant(600).ID)) > 0, "unless it needs the leader's leases")
    calltest.fails(tap, calltest.failure(client.run, "m.refuse"), "NOT_FOUND", "größe",
                   "a function's error keeps its code and text")


def the_past(leader, b, c):
    revision = b.client.put(b"k", b"before").header.revision
    call(c, "Branch/Undo", revision=b.client.put(b"k", b"slip").header.revision)
    tap.equal(leader.client.range(b"k").kvs[0].value, b"before", "a follower forwards an undo")
    pairs = [{"key": b"big/%d" % i, "value": bytes(1 << 20)} for i in range(3)]
    call(c, "Branch/Apply", key=b"big/", range_end=b"big0", content={"pairs": pairs})
    tap.equal(leader.client.range(b"big/", b"big0", count_only=True).count, 3,
              "a follower forwards an apply that is larger than a request")
    b.client.put(b"k", b"after")
    tap.equal(outcome(b.client, "Branch/Fork", branch="preview"), authtest.OK, "a follower forwards a fork")
    call(c, "Branch/Restore", revision=revision)
    tap.equal([s.client.range(b"k").kvs[0].value for s in (c, b, leader)], [b"before"] * 3,
              "a restore through a follower reaches every server")


def users(leader, b, c):
    root = authtest.enable(b)
    tap.equal([outcome(c.client, method, key=b"k") for method in ("KV/Put", "KV/Range")],
              [authtest.NO_USER] * 2, "followers require credentials once authentication is on")
    authtest.add_user(root, "ann", ("READWRITE", b"ann"))
    c.client.token = authtest.log_in(leader, "ann").token
    call(c, "KV/Put", [("x-request-id", "order-17")], key=b"ann")
    tap.equal(outcome(c.client, "KV/Put", key=b"k"), authtest.DENIED,
              "a token from one server has the same rights on another")
    c.client.token = None
    pki.issue("ann")
    tap.equal(pki.t4("put", "ann", "x", "--endpoints=" + TLS_URL, "--cacert=" + pki.path("ca.pem"),
                     *pki.identity("ann"), *SLOW).stdout, "OK\n", "a client certificate names the user too")
    authtest.auth(root, "AuthDisable")
    history = pki.t4("inspect", "history", "ann", "--data-dir=" + leader.data_dir, "--origin", "--json").stdout
    tap.ok('"user":"ann"' in history.replace(" ", "") and "order-17" in history,
           "the log records the user and the request id of a forwarded write", history)


def store_down(cluster):
    _, b, c = cluster.settle()
    with cluster.store_outage():
        revision = b.client.put(b"k").header.revision
        tap.equal(c.client.range(b"k").kvs[0].mod_revision, revision, "a healthy cluster needs no store")


def rolling_restart(cluster):
    failures, missing, statuses = [], [], []
    for server in cluster.settle():
        loads = [storetest.Load(s.address, server.name + s.name, writers=2)
                 for s in cluster.servers if s is not server]
        for load in loads:
            load.wait(5)
        statuses.append(server.stop(60))
        for load in loads:
            load.wait(5)
            load.slow_down_after(50)
        server.peer = "127.0.0.1:%d" % t4test.free_port()
        server.start()
        for load in loads:
            load.slow_down_after(100)
            failures += load.finish().failures
        cluster.settle()
        missing += [key for load in loads for key in load.missing(server.client)]
    tap.equal((failures, missing, statuses), ([], [], [0, 0, 0]),
              "a rolling restart onto new peer addresses fails no write and loses none")


def members(cluster):
    leader, b, c = cluster.settle()
    listed = json.loads(b.etcdctl("member", "list", "-w", "json"))["members"]
    tap.equal(sorted((m["name"], m["ID"], m["peerURLs"], m["clientURLs"]) for m in listed),
              [(s.name, s.id(), ["https://" + s.peer], ["http://" + s.address]) for s in cluster.servers],
              "etcdctl member list shows the current addresses")
    statuses = json.loads(b.etcdctl("endpoint", "status", "--cluster", "-w", "json"))
    tap.equal([s["Status"]["leader"] for s in statuses], [leader.id()] * 3,
              "etcdctl endpoint status --cluster shows one leader")
    tap.equal(pki.t4("endpoint", "health", "--cluster", *SLOW,
                     "--endpoints=" + b.address).stdout.count("is healthy"), 3, "t4 has --cluster too")

    for server in (b, leader):
        watch = server.client.watch_stream()
        watch.created(b"k", start_revision=server.client.status().header.revision + 100)
        watch.cancel()
    tap.ok(wait_for("a warning", lambda: "a watch starts above" in leader.log()) and "a watch starts above" not in b.log(),
           "only the leader warns of a watch from the future, because a follower may just be behind")

    replica = cluster.add("--replica").start()
    tap.ok(replica.client.put(b"k") and replica.client.status().isLearner, "a replica forwards writes")
    tap.equal(outcome(leader.client, "Maintenance/MoveLeader", targetID=replica.id()),
              "etcdserver: bad leader transferee", "it cannot lead")
    tap.ok("promoted" in b.etcdctl("member", "promote", "%x" % replica.id()), "etcdctl promotes it")
    wait_for("the promotion", lambda: not replica.client.status().isLearner)
    for server in (c, leader, b):
        said = replica.etcdctl("member", "remove", "%x" % server.id())
        tap.ok("removed" in said and server.wait(60) == 0, "a removed server leaves and exits", said)
    tap.ok(c.start(wait=False).wait(60) == 1 and "new data directory" in c.log(), "it cannot return")
    tap.ok("not enough" in outcome(replica.client, "Cluster/MemberRemove", ID=replica.id()),
           "the last server cannot be removed")
    revision = replica.client.put(b"k").header.revision
    replica.peer = None
    replica.options.remove("--replica")
    replica.restart(crash=False)
    tap.equal(wait_for("a read", lambda: replica.client.range(b"k")).kvs[0].mod_revision, revision,
              "it continues as a single server")
    replica.stop()
    verified = pki.t4("verify", "--object-store=" + cluster.store.plain_url)
    tap.ok(verified.returncode == 0 and "servers is not" not in verified.stdout, "t4 verify accepts the store",
           verified.stdout)


with Cluster("--election-timeout=60000", "--bcrypt-cost=4", "--call-key-prefix=call/", *calltest.PATIENT) as three:
    growing(three)
    for part in (keys, large_delete, users, leases_and_locks, scripts, the_past):
        part(*three.settle())
    store_down(three)
    rolling_restart(three)
    members(three)
tap.done()
