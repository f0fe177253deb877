#!/usr/bin/env python3
"""809_member_add.t - tools that announce a member before they start its server.

The election timeout is a minute, so the lead moves only when the test moves it.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import OK, outcome
from clustertest import DIRECT, Cluster, retry, wait_for
from etcdclient import api

tap = t4test.Tap()
EXISTS, INVALID = "etcdserver: Peer URLs already exists", "etcdserver: given member URLs are invalid"
NOT_FOUND, NOT_LEARNER = "etcdserver: member not found", "etcdserver: can only promote a learner member"


def change(server, verb, **fields):
    return outcome(server.client, "Cluster/Member" + verb, **fields)


def add(server, *urls, learner=False):
    return server.client.call("Cluster/MemberAdd", api.MemberAddRequest(peerURLs=urls, isLearner=learner))


def listed(server, linearizable=True):
    members = retry(server.client.call, "Cluster/MemberList", api.MemberListRequest(linearizable=linearizable)).members
    return {m.ID: (m.name, list(m.peerURLs), bool(m.clientURLs), m.isLearner) for m in members}


def started(server, learner=False):
    return server.name, ["https://" + server.peer], True, learner


def announce(cluster, c):
    leader, follower = cluster.settle()
    said = follower.etcdctl("member", "add", "c", "--learner", "--peer-urls=http://old.example:1")
    tap.ok("c=http://old.example:1" in said and "%s=https://%s" % (leader.name, leader.peer) in said,
           "etcdctl member add prints the new cluster", said)
    learner = int(re.search(r"Member +(\w+) added", said)[1], 16)
    urls = ["http://[::1]:1", "https://Name.example:2"]
    response = add(follower, *urls)
    voter = response.member.ID
    tap.equal((list(response.member.peerURLs), len(response.members)), (urls, 4), "the response has all members")
    tap.equal(change(follower, "Update", ID=learner, peerURLs=["http://" + c.peer]), OK, "an announced address can change")

    for expected, verb, fields in (
            (EXISTS, "Add", {"peerURLs": ["http://x:1", "http://" + leader.peer]}),
            (EXISTS, "Add", {"peerURLs": ["http://name.example:2"]}),
            (EXISTS, "Update", {"ID": voter, "peerURLs": ["https://" + c.peer]}),
            (INVALID, "Add", {"peerURLs": ["http://no-port"]}),
            (INVALID, "Add", {"peerURLs": ["http://%s:1" % ("x" * 250)] * 2}),
            (INVALID, "Update", {"ID": voter}),
            (NOT_FOUND, "Update", {"ID": 0, "peerURLs": ["http://x:1"]}),
            (NOT_LEARNER, "Promote", {"ID": voter}),
            (NOT_LEARNER + " which is in sync with leader", "Promote", {"ID": learner}),
            ("etcdserver: too many learner members in cluster", "Add", {"peerURLs": ["http://x:1"], "isLearner": True}),
            (OK, "Update", {"ID": follower.id(), "peerURLs": ["https://" + follower.peer]})):
        tap.equal(change(follower, verb, **fields), expected, "Member%s: %s" % (verb, expected))
    tap.ok(all("by themselves" in change(follower, "Update", ID=server.id(), peerURLs=["http://x:1"])
               for server in (leader, follower)), "a running server cannot be given another address")
    tap.equal(outcome(leader.client, "Maintenance/MoveLeader", targetID=voter), "etcdserver: bad leader transferee",
              "an announced member cannot lead")

    expected = {leader.id(): started(leader), follower.id(): started(follower),
                learner: ("", ["http://" + c.peer], False, True), voter: ("", urls, False, False)}
    tap.ok(wait_for("the follower's list", lambda: listed(follower, False) == expected), "every server lists them")
    tap.equal(follower.etcdctl("member", "list").count("unstarted"), 2, "etcdctl calls them unstarted")
    with DIRECT.open("http://%s/t4/v1/members" % follower.address) as page:
        tap.equal([m["peer_urls"] for m in json.load(page)["items"] if not m["started"]], [["http://" + c.peer], urls],
                  "so does REST")
    return learner, voter


def never_counted(cluster):
    leader, follower = cluster.settle()
    extra = [add(leader, "http://extra:%d" % port).member.ID for port in range(12)]
    tap.ok("16 members" in change(leader, "Add", peerURLs=["http://x:1"]), "a cluster has at most 16 members")
    expected = listed(leader)
    leader.stop()
    retry(follower.client.put, b"k")
    tap.equal(listed(follower), expected, "a new leader writes, and has the list")
    leader.start(wait=False)
    t4test.kill_together(cluster.settle())
    for server in (leader, follower):
        server.start(wait=False)
    cluster.settle()
    tap.ok(listed(leader) == expected and "going on alone" not in leader.log() + follower.log(),
           "after a crash of all servers they wait only for each other, and have the list")
    tap.equal([change(leader, "Remove", ID=n) for n in (*extra, extra[0])], [OK] * 12 + [NOT_FOUND],
              "an announced member can be removed")


def join(cluster, c, learner):
    a = cluster.servers[0]
    c.start()
    tap.equal((c.id(), listed(a)[learner]), (learner, started(c, True)), "a new server takes its announced id and role")
    c.restart(crash=False)
    tap.ok(retry(c.client.status).isLearner and "too many" in change(a, "Add", peerURLs=["http://x:1"], isLearner=True),
           "it is still a learner after a restart")
    tap.equal(change(a, "Promote", ID=learner), OK, "that id promotes it")
    cluster.settle()
    c.restart(crash=False)
    cluster.settle()
    tap.ok("another process" not in c.log(), "it stays in the sync set, and takes no change for a twin's", c.log_tail())


def move(cluster, c, voter):
    a, own = cluster.servers[0], c.id()
    c.stop()
    c.peer = "127.0.0.1:%d" % t4test.free_port()
    wait_for("the update", lambda: change(a, "Update", ID=own, peerURLs=["https://" + c.peer]) == OK)
    tap.equal(listed(a)[own], started(c), "a stopped server's address can change")

    c.peer = "127.0.0.1:%d" % t4test.free_port()
    change(a, "Update", ID=voter, peerURLs=["https://" + c.peer])
    c.start()
    expected = [started(server) for server in cluster.servers]  # c registers in the store, and tells a afterwards
    tap.ok(wait_for("the list of a", lambda: sorted(listed(a).values()) == expected),
           "a server with its own id also ends the announcement of its address")
    tap.ok(change(a, "Remove", ID=voter) == OK and c.wait(120) == 0, "the announced id removes it")
    c.options.append("--final-exit-status=78")
    tap.equal(c.start(wait=False).wait(120), 78, "its next start fails for good")


def emptied_learner(cluster):
    leader, d = cluster.settle()[0], cluster.add()
    port = d.peer.split(":")[1]
    d.options.append("--advertise-peer=localhost:" + port)
    add(leader, "https://localhost:" + port, learner=True)
    d.start().stop()
    shutil.rmtree(d.data_dir)
    d.start()
    own = d.id()
    tap.ok(retry(d.client.status).isLearner and listed(leader)[own][3], "a learner stays one on an emptied disk")

    tap.equal(change(leader, "Add", peerURLs=["http://" + d.peer]), EXISTS, "a member's numeric address is taken")
    d.stop()
    wait_for("the update", lambda: change(leader, "Update", ID=own, peerURLs=["https://localhost:1"]) == OK)
    tap.equal(change(leader, "Add", peerURLs=["http://" + d.peer]), OK, "it is free once the member has moved")


def lost_answer(cluster):
    leader = cluster.servers[0] if cluster.servers[0].leads() else cluster.servers[1]
    before = listed(leader)
    leader.store.control("fail put servers 1 after")
    added = add(leader, "http://x:1").member.ID
    tap.equal(listed(leader).keys() - before.keys(), {added}, "a member is added once if the store's answer is lost")
    leader.store.control()


def failed_requests(cluster):
    cluster.store.control("fail get addresses 1 before", "fail put servers 1 before")
    server = cluster.add().start()
    tap.ok(server.id() in listed(server), "a new server joins although the store fails a read and a write")


def spellings(cluster):
    leader = cluster.settle()[0]
    for learner in [member for member, fields in listed(leader).items() if fields[3]]:
        change(leader, "Remove", ID=learner)

    def replace(server, listen, advertised):
        """Starts the server on an empty disk. Returns its id, and whether it is a learner."""
        shutil.rmtree(server.data_dir, ignore_errors=True)
        server.peer = "%s:%d" % (listen, port)
        server.options[-1] = "--advertise-peer=%s:%d" % (advertised, port)
        status = retry(server.start().client.status)
        if not status.isLearner:
            cluster.settle()  # so that it does not stop while it enters the sync set
        server.stop()
        return status.header.member_id, status.isLearner

    e, port = cluster.add("--advertise-peer="), t4test.free_port()
    for url, listen, advertised in (("https://127.0.0.1:", "", "localhost"), ("unix://127.0.0.1:", "127.0.0.1", "127.0.0.1"),
                                    ("http://[::ffff:7f00:1]:0", "127.0.0.1", "127.0.0.1"),
                                    ("https://localhost:", "127.0.0.1", "127.0.0.1")):
        learner = add(leader, url + str(port), learner=True).member.ID
        tap.equal(replace(e, listen, advertised), (learner, True), "the learner %sPORT may advertise %s" % (url, advertised))
        if "localhost" not in url:
            change(leader, "Remove", ID=learner)
    f = cluster.add("--advertise-peer=")
    tap.ok(replace(f, "127.0.0.1", "localhost")[1] and learner not in listed(leader),
           "a learner stays one if it keeps only its address, spelled anew")
    tap.ok(replace(f, "127.0.0.2", "127.0.0.2")[1], "or only its name and port")

    for learner in [member for member, fields in listed(leader).items() if fields[3]]:
        change(leader, "Remove", ID=learner)
    add(leader, "https://127.0.0.3:%d" % port, learner=True)
    tap.ok(not replace(e, "127.0.0.1", "127.0.0.1")[1] and re.search("WARN.*learner.*127.0.0.3", e.log()),
           "a server at another address is no learner, and says so", e.log_tail())


def last_running(cluster):
    leader, follower = cluster.settle()
    stopped = follower.id()
    cluster.add("--replica").start()
    follower.stop()
    wait_for("the leader to notice", lambda: follower.name + " is unreachable" in leader.page("/status")[1])
    tap.ok("not enough started members" in change(leader, "Remove", ID=leader.id()),
           "the leader cannot be removed while the others are stopped, unstarted or replicas")
    tap.ok(change(leader, "Remove", ID=stopped) == OK and leader.client.put(b"k"), "a stopped member can, and the leader serves on")


with Cluster("--election-timeout=60000", "--member-wait=forever") as three:
    three.start(2)
    third = three.add()
    learner_id, voter_id = announce(three, third)
    never_counted(three)
    join(three, third, learner_id)
    move(three, third, voter_id)
    lost_answer(three)
    emptied_learner(three)
    spellings(three)
    last_running(three)
with Cluster() as one:
    failed_requests(one)
tap.done()
