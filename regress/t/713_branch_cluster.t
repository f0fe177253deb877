#!/usr/bin/env python3
"""713_branch_cluster.t - any server of a cluster answers for a branch, and no failure loses its writes.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import re
import shutil
import signal
import socket
import ssl
import struct
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import t4test
from clustertest import ALL_VOTE, Cluster, frame, retry, wait_for
from etcdclient import api, follows_unasked
from hostedtest import Hosted, t4
from storetest import Load

tap = t4test.Tap()


def locks():
    """Whether each lock in the store is released; main's comes first."""
    paths = glob.glob(cluster.store.plain_url.removeprefix("file://") + "/**/leader-lock", recursive=True)
    return [bool(re.search(rb"released\W+yes", open(path, "rb").read())) for path in sorted(paths, key=len)]


def marks(server):
    return os.listdir(server.data_dir + "/awake")


def fall_asleep():
    return wait_for("sleep", lambda: not any(marks(server) for server in cluster.running()))


def any_server_answers():
    for server in cluster.servers:
        branch.on(server).put(b"from/" + server.name.encode(), b"x")
    tap.equal([len(branch.on(server).prefix(b"from/").kvs) for server in cluster.servers], [3, 3, 3],
              "every server takes writes for the branch, and reads those of the others")
    tap.equal(len(a.client.prefix(b"from/").kvs), 0, "main has none of them")
    tap.equal([branch.on(server).status().header.member_id for server in cluster.servers],
              [server.id() for server in cluster.servers], "a server has one member id in all databases")
    for watching, writing in ((a, b), (b, c), (c, a)):
        tap.ok(follows_unasked(watching.client, writing.client) and
               follows_unasked(branch.on(watching), branch.on(writing), metadata=[branch.header]),
               "after a progress request, %s announces a write through %s, on main and on the branch" % (watching.name, writing.name))
    value = os.urandom(1000000)
    for server in cluster.servers:
        branch.on(server).put(b"long", value)
        server.client.put(b"long", value[1:])
    tap.ok(all(branch.get(server, b"long") == [value] and server.client.range(b"long").kvs[0].value == value[1:]
               for server in cluster.servers), "long messages of the branch and of main arrive whole")
    try:
        branch.on(a).call("Cluster/MemberRemove", api.MemberRemoveRequest(ID=c.id()))
        refused = False
    except grpc.RpcError:
        refused = True
    tap.ok(refused and len(a.client.member_list().members) == 3, "a branch cannot remove a server")


def failover():
    leader = branch.settle()
    others = [server for server in cluster.servers if server is not leader]
    loads = [Load(server.address, server.name, 2, [branch.header]) for server in (leader, others[0])]
    assert all(load.wait(30) for load in loads)
    leader.kill()
    for load in loads:
        load.finish()
    retry(branch.on(others[0]).put, b"after", b"failover")
    tap.ok(not any(load.missing(branch.on(server)) for load in loads for server in others),
           "kill -9 of the branch's leader loses no acknowledged write")
    fall_asleep()
    tap.equal(locks(), [False, True], "it falls asleep without that server, and releases its lock")
    branch.on(others[1]).put(b"after", b"sleep")
    leader.start()
    tap.equal(branch.get(leader, b"after", serializable=True), [b"sleep"], "the server returns, and serves nothing old")
    tap.ok(wait_for("the lead to return", lambda: branch.leader() is leader), "and gets the lead back")


def sleep_and_wake():
    leader = branch.settle()
    follower = next(server for server in cluster.servers if server is not leader)
    slept = len(branch.said(leader, "sleeping"))
    watch = branch.on(follower).watch_stream(metadata=[branch.header])
    watch.created(b"watched")
    branch.on(leader).put(b"watched", b"1")
    clock.get(leader, b"k")
    wait_for("a branch that was used later to sleep", lambda: all(clock.said(server, "sleeping") for server in cluster.servers))
    tap.equal(len(branch.said(leader, "sleeping")), slept, "a watch on a follower keeps the branch awake on its leader")
    watch.cancel()
    fall_asleep()
    tap.equal(locks(), [False, True, True], "without it, all servers close the branch, and the lock is released")
    shutil.rmtree(follower.data_dir + "/db")
    tap.equal(branch.get(follower, b"watched", serializable=True), [b"1"], "a server without its directory wakes it")
    tap.ok(wait_for("all to wake", lambda: all(marks(server) for server in cluster.servers)), "on all servers")


def stopping():
    leader = branch.settle()
    other = next(server for server in cluster.servers if server is not leader)
    closed = len(branch.said(other, "closed|sleeping"))
    load = Load(other.address, "stop", 2, [branch.header])
    assert load.wait(10)
    tap.equal(leader.stop(), 0, "the branch's leader stops")
    tap.ok(load.wait(10) and not load.finish().failures, "no write through another server fails", load.failures)
    tap.equal(len(branch.said(other, "closed|sleeping")), closed, "and the branch stays open there")
    for server in cluster.running():
        server.process.send_signal(signal.SIGTERM)
    tap.equal([server.wait() for server in cluster.running()], [0, 0], "the others stop together")
    tap.equal(locks(), [not ALL_VOTE, True, True], "and release every lock without voters")
    for name in set(os.listdir(other.data_dir)) - {"db", "awake"}:
        path = os.path.join(other.data_dir, name)
        (shutil.rmtree if os.path.isdir(path) else os.unlink)(path)
    for server in cluster.servers:
        server.start(wait=False)
    for server in cluster.servers:
        server.wait_ready()
    retry(branch.on(other).put, b"after", b"restart")
    tap.ok(not load.missing(branch.on(other)), "after a restart nothing is missing, also on a server with a new member id")


def endpoints_and_unfork():
    cluster.settle()
    assert t4(a, "branch", "fork", "brief").returncode == 0
    sockets = [server.data_dir + "/sockets/brief.sock" for server in cluster.servers]
    tap.ok(wait_for("the sockets", lambda: all(map(os.path.exists, sockets))), "a new branch gets its socket on every server")
    brief = Hosted(cluster, "brief")
    watch = brief.on(c).watch_stream(metadata=[brief.header])
    watch.created(b"k")
    brief.settle()
    tap.equal([url for member in brief.on(c).member_list().members for url in member.clientURLs],
              ["unix://" + os.path.realpath(c.data_dir) + "/sockets/brief.sock"], "MemberList has no URL of main, and no other server's socket")
    lists = [retry(brief.on(server).call, "Cluster/MemberList", api.MemberListRequest(linearizable=True)) for server in cluster.servers]
    tap.equal([[url for member in listed.members for url in member.clientURLs] for listed in lists],
              [["unix://" + os.path.realpath(path)] for path in sockets], "a linearizable one also has the socket of the server that was asked")
    result = t4(b, "branch", "unfork", "brief")
    tap.ok(result.returncode == 0 and not any(brief.is_awake(server) for server in cluster.servers),
           "unfork closes a branch that is in use, on all servers", result.stdout)
    tap.ok(wait_for("the sockets to go", lambda: not any(map(os.path.exists, sockets))), "and removes its sockets")


def message(stream, body):
    return frame(10, struct.pack("<QB", stream, 0) + body)


def messages_of_a_peer():
    """The test takes the place of server c. src/fleet/README.md has the formats."""
    watch = branch.on(a).watch_stream(metadata=[branch.header])  # keeps it awake: a sleeper would answer "opening"
    watch.created(b"k")
    hello = a.hello(c.id(), is_probe=False) + frame(2)
    stream = next(int(name, 16) for name in os.listdir(a.data_dir + "/db") if name in branch.said(branch.leader(), "leading.*store=")[0])
    c.stop()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(c.data_dir + "/peer.key")
    with context.wrap_socket(socket.create_connection(tuple(a.peer.split(":")), 60)) as peer:
        def receives(expected):
            received, deadline = b"", time.monotonic() + 60  # health reports keep the socket from timing out
            while expected not in received and time.monotonic() < deadline and (more := peer.recv(65536)):
                received += more
            return expected in received

        peer.sendall(hello + message(stream, struct.pack("<BII", 2, 0, 77) + b"\x07preview"))
        tap.ok(receives(struct.pack("<QBBI", stream, 0, 2, 77)), "a server tells a peer that it has the branch open too")
        peer.sendall(message(stream, b"\x01") + message(stream, b"\x02\0\0\0\0\xff") + message(stream, b"\x63\0\0\0\0") +
                     b"".join(message(stream, struct.pack("<BI", 1, session) + b"\x01garbage") for session in range(1, 20)) +
                     message(stream, struct.pack("<BI", 4, 0)) + message(2**64 - 1, struct.pack("<BI", 13, 5) + b"\x07preview"))
        tap.ok(receives(message(2**64 - 1, struct.pack("<BI", 14, 5))), "malformed messages of a branch do not end the connection, and a peer's hold is confirmed")
        tap.ok(not branch.is_awake(a) and a.client.put(b"k", b"main"), "the branch is closed meanwhile, and main is not")
    tap.equal(branch.get(a, b"after"), [b"restart"], "the hold ends with its holder's connection")


def abandoned_claim():
    with Cluster("--leadership-lease=2s") as lone, t4test.T4(["--object-store=" + lone.store.plain_url, "--branch=ci"]) as own:
        host, = lone.start(1)
        assert t4(host, "branch", "fork", "ci").returncode == 0
        ci = Hosted(lone, "ci")
        retry(ci.on(host).put, b"k", b"kept")
        host.kill()
        lock, = Path(lone.store.path).glob("branches+/*/leader-lock")
        own.start(wait=False)
        wait_for("the request for the lock", lambda: b"claimant fffffffffffffffe" in lock.read_bytes())
        own.kill()
        shutil.rmtree(host.data_dir)
        tap.equal(ci.get(host.start(), b"k"), [b"kept"], "a host serves a branch whose lock a dead process has asked for")


with Cluster("--sleep-after=1s", "--upload-max-age=300ms") as cluster:
    a, b, c = cluster.start(3)
    branch, clock = Hosted(cluster, "preview"), Hosted(cluster, "clock")
    a.client.put(b"k", b"main")
    result = t4(b, "branch", "fork", "preview")
    tap.equal(result.returncode, 0, "a follower forks a branch")
    any_server_answers()
    failover()
    assert t4(cluster.settle()[0], "branch", "fork", "clock").returncode == 0
    sleep_and_wake()
    stopping()
    endpoints_and_unfork()
    messages_of_a_peer()
abandoned_claim()
tap.done()
