#!/usr/bin/env python3
"""811_member_health.t - every member tells how the others are doing, and t4 member works like etcdctl member.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import json
import os
import re
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import metrictest
import t4test
from clustertest import Cluster, retry
from etcdclient import api
from resttest import Rest
from storetest import until

tap = t4test.Tap()
FACTS = ("state", "in_sync_set")
HEALTHY = ("healthy", True)


def t4(server, *words):
    return subprocess.run([server.binary, *words, "--endpoints=" + server.address], capture_output=True, text=True,
                          check=False)


def views(server):
    """Each source's members, as {name: (state, in the sync set)}."""
    described = server.client.call("Server/Describe", api.DescribeRequest())
    lists = {"REST": Rest(server).get("/members")["items"],
             "t4 status": json.loads(t4(server, "status", "--json").stdout)["members"],
             "t4 member list": json.loads(t4(server, "member", "list", "-w", "json").stdout)["members"]}
    return {source: {m["name"]: tuple(map(m.get, FACTS)) for m in members} for source, members in lists.items()} | {
        "gRPC": {m.name: (m.state, m.in_sync_set if described.knows_sync_set else None) for m in described.members}}


def sees(server, expected, what):
    until(lambda: {m["name"]: tuple(map(m.get, FACTS)) for m in server.status()["members"]} == expected, 60)
    # The status omits members that have not started, and the news of a removal may still be on its way.
    until(lambda: len(Rest(server).get("/members")["items"]) == len(expected), 60)
    seen = views(server)
    tap.equal(seen, dict.fromkeys(seen, expected), what)


def lag_of(server, member):
    return next(m.get("lag") for m in Rest(server).get("/members")["items"] if m["name"] == member.name)


def alarms(server):
    return {alarm["name"]: alarm["text"] for alarm in Rest(server).get("/status")["alarms"]}


def like_etcdctl(a, b):
    for flags in [], ["-w=fields"], ["-w=fields", "--hex"]:
        ours, theirs = t4(b, "member", "list", *flags).stdout, b.etcdctl("member", "list", *flags)
        tap.equal(re.sub(r", (leader|follower), .*", "", ours), theirs, "list %s begins as etcdctl's" % flags)
    for flags in [], ["--learner"], ["-w=json"], ["-w=json", "--hex"]:
        said = []
        for run in lambda *words: t4(b, *words).stdout, b.etcdctl:
            text = run("member", "add", "d", "--peer-urls=http://d.example:1,http://d.example:2", *flags)
            new = next(m.ID for m in a.client.call("Cluster/MemberList", api.MemberListRequest()).members if not m.name)
            rest = [flag for flag in flags if flag != "--learner"]
            text += run("member", "update", "%x" % new, "--peer-urls=http://d.example:3", *rest)
            tap.equal(alarms(a), {}, "a member that has not started raises no alarm")
            text += run("member", "remove", "%x" % new, *rest)
            said.append(re.sub(r" *(%x|%d)" % (new, new), "ID", text))
        tap.equal(*said, "add, update and remove %s print what etcdctl prints" % flags)
    tap.equal([t4(b, "member", *words).returncode for words in (["remove", "b!"], ["add", "d"], ["remove", "1"])], [2, 2, 1],
              "a bad ID and missing URLs are usage errors, and an unknown member is a failure")


def leader_changes(cluster):
    def counts():
        return [metrictest.total(server, "etcd_server_leader_changes_seen_total") for server in cluster.servers]

    first, second, _ = cluster.settle()
    for old, new in (first, second), (second, first):
        wanted = [count + 1 for count in counts()]
        retry(old.client.call, "Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=new.id()))
        tap.ok(until(lambda wanted=wanted: counts() == wanted, 60), "every member counts a new leader once, as etcd's alert expects", counts())
        cluster.settle()


def failures(a, b, c):
    for server in a, b:
        sees(server, {a.name: HEALTHY, b.name: HEALTHY, c.name: HEALTHY}, "all members are healthy")
    tap.equal((alarms(b), t4(b, "member", "list", "-w=json", "--hex").stderr), ({}, ""), "so there is no warning")

    with c.frozen():
        retry(a.client.put, b"k")
        sees(b, {a.name: HEALTHY, b.name: HEALTHY, c.name: ("unreachable", False)}, "a follower notices a frozen follower")
    sees(b, {a.name: HEALTHY, b.name: HEALTHY, c.name: HEALTHY}, "and its return")

    c.kill()
    for _ in range(20):
        retry(a.client.put, b"k")
    summary = "2 of 3 members are reachable; %s is unreachable" % c.name
    for server in a, b:
        sees(server, {a.name: HEALTHY, b.name: HEALTHY, c.name: ("unreachable", False)}, "a dead member shows")
        tap.ok(until(lambda server=server: lag_of(server, c) >= 20 and lag_of(server, b) == 0), "with its lag",
               lag_of(server, c), lag_of(server, b))
        tap.equal((alarms(server), Rest(server).get("/status")["members"]),
                  ({"MEMBERS": summary + "."}, {"total": 3, "reachable": 2}), "the status has an alarm")
        tap.ok(until(lambda server=server: metrictest.total(server, "t4_cluster_members_unreachable") == 1),
               "the metric of the alert T4MemberUnreachable rises")
        unsent = functools.partial(metrictest.total, server, "etcd_network_peer_sent_failures_total")
        before = unsent()
        tap.ok(until(lambda unsent=unsent, before=before: unsent() > before), "and that of etcdMembersDown keeps rising")
        tap.equal([server.page(path)[0] for path in ("/readyz", "/livez", "/health")], [200] * 3, "the probes stay good")
    listed, status = t4(b, "member", "list"), t4(b, "status").stdout
    tap.ok(summary in listed.stderr and summary in status and "unreachable, not confirming writes, lag " in listed.stdout,
           "the commands say so in words", listed, status)

    b.store.control("outage")
    with a.frozen():
        until(lambda: not b.is_ready(), 60)
        sees(b, {a.name: ("unreachable", None), b.name: ("not ready", None), c.name: ("unreachable", None)},
             "a member answers without a leader and a store, and claims no sync set")
        tap.ok("1 of 3 members is reachable" in t4(b, "member", "list").stderr, "it counts itself")
        b.store.control()
    retry(b.client.put, b"k")


def failing_leader(cluster):
    a, b = cluster.settle()
    a.store.control("outage")
    retry(a.client.put, b"k")
    tap.ok(until(lambda: a.name + " is degraded" in alarms(b).get("MEMBERS", ""), 60),
           "a follower tells that the leader's uploads fail", alarms(b))
    a.store.control()


def promotion_and_branch(cluster):
    a, _ = cluster.settle()
    replica = cluster.add("--replica").start()
    tap.ok(until(lambda: ", true, replica, healthy, not confirming writes" in t4(a, "member", "list").stdout), "a replica shows")
    said = t4(a, "member", "promote", "%x" % replica.id())
    tap.ok(re.fullmatch(r"Member +%x promoted in cluster +\w+\n" % replica.id(), said.stdout), "promote works", said)
    replica.kill()

    t4(a, "branch", "fork", "rehearsal")
    with t4test.T4(["--object-store=" + cluster.store.plain_url, "--branch=rehearsal"]) as branch:
        branch.start()
        for server, name in (a, "main"), (branch, "rehearsal"):
            status = Rest(server).get("/status")
            tap.equal((status["branch"], json.loads(t4(server, "status", "--json").stdout)["branch"]), (name, name),
                      "the status names the branch " + name)
            tap.ok(status["store"].endswith(cluster.store.plain_url), "and main's store", status)


with Cluster() as servers:
    leader, *followers = servers.start(3)
    like_etcdctl(leader, followers[0])
    leader_changes(servers)
    failures(*servers.settle())
    failing_leader(servers)
    promotion_and_branch(servers)
tap.done()
