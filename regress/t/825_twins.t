#!/usr/bin/env python3
"""825_twins.t - of two processes on copies of one data directory, one stops and names the other.

Peers reach each server through a relay of the test, which can refuse them or go silent.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import shutil
import socket
import ssl
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, Member, Relayed, retry, wait_for

tap = t4test.Tap()
PATIENT = "--election-timeout=60000"


def start(cluster, n):
    for _ in range(n):
        cluster.add(kind=Relayed).start(wait=False)
    return cluster.settle()


def copy_of(cluster, original):
    """Like a copy of the volume's blocks, the link keeps the inode that would give the copy away."""
    copy = cluster.add(kind=Relayed)
    with original.frozen():
        shutil.copytree(original.data_dir, copy.data_dir, ignore=shutil.ignore_patterns("place"))
    os.link(original.data_dir + "/place", copy.data_dir + "/place")
    return copy


def names(server, words, *others):
    """Whether a line of its log has these words, and the names and addresses of the others."""
    wanted = [words] + [text for other in others for text in (other.name, other.advertised)]
    return any(all(text in line for text in wanted) for line in server.log().splitlines())


def stops_for(copy, original, what):
    tap.ok(copy.wait() == 1 and names(copy, 'is already running as "%s"' % original.name, original),
           what, copy.log())


def roster_writes(*servers):
    return sum(line.split()[:2] == ["put", "servers"] for server in servers for line in server.store.requests())


def reread_roster(server, hello):
    """The hello of an unlisted id makes a server read the list before it hangs up."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(server.data_dir + "/peer.key")
    with context.wrap_socket(socket.create_connection(tuple(server.peer.split(":")), 60)) as connection:
        connection.sendall(hello)
        with contextlib.suppress(OSError):
            connection.recv(1)


def peer_urls(server):
    return {url for member in retry(server.client.member_list).members for url in member.peerURLs}


def beside_the_original():
    with Cluster(PATIENT) as cluster:
        servers = start(cluster, 3)
        term = servers[0].client.put(b"k", b"old").header.raft_term
        for original, role in zip(servers, ("leader", "follower")):
            copy = copy_of(cluster, original)
            original.client.put(b"k", role.encode())
            stops_for(copy.start(wait=False), original, "a copy of the %s stops, and names it" % role)
            tap.ok(wait_for("the log", lambda o=original, c=copy: names(o, "runs on a copy", c)), "the original names the copy")
            tap.equal([line for line in copy.store.requests() if line.startswith(("put", "delete")) and
                       not line.split()[1].startswith(("probe/probe-", "probe/race-"))], [],
                      "the copy has written nothing but the scratch objects of its start's probe")
        os.unlink(copy.data_dir + "/peer.key")
        os.unlink(copy.log_path)
        stops_for(copy.start(wait=False), original, "a new key does not hide the original")
        tap.equal({(answer.kvs[0].value, answer.header.raft_term) for answer in (s.client.range(b"k") for s in servers)},
                  {(b"follower", term)}, "the cluster serves on in the same term")

        original.is_reachable = False
        copy = copy_of(cluster, original)
        stops_for(copy.start(wait=False), original, "a copy that cannot reach its original hears of it from a peer")
        tap.ok(wait_for("the log", lambda: any(names(s, "refused a second process", original, copy) for s in servers)),
               "that peer names both")


def after_a_partition():
    with Cluster(PATIENT) as cluster:
        leader, original = start(cluster, 2)
        hello = original.hello(7)
        for healed, how in (original, "directly"), (leader, "through a peer"):
            copy = copy_of(cluster, original)
            leader.is_reachable = original.is_reachable = copy.is_reachable = False
            before = roster_writes(*cluster.servers)
            copy.start(wait=False)
            wait_for("the copy to join", lambda c=copy: "joining the cluster" in c.log())
            for server in (original, copy) * 2:
                wait_for("the peer port", lambda s=server: reread_roster(s, hello) or True)
            healed.is_reachable = True
            stops_for(copy, original, "a copy that meets its original later, %s, stops" % how)
            tap.ok(original.client.put(b"k") and roster_writes(*cluster.servers) - before == 2,
                   "the original serves on, and each has written the list once")
            leader.is_reachable = original.is_reachable = True
            wait_for("the original's entry", lambda: peer_urls(leader) == peer_urls(original) ==
                     {"https://" + leader.advertised, "https://" + original.advertised})
            original.restart(crash=False)
            cluster.settle()


def copy_has_taken_over():
    with Cluster() as cluster:
        leader, = start(cluster, 1)
        original = cluster.add("--replica", kind=Relayed).start()  # so that it does not campaign
        copy = copy_of(cluster, original)
        copy.options.append("--replica")
        original.is_reachable = False
        for server in leader, original:
            server.silence()
        wait_for("the original to lose its leader", lambda: not original.is_ready())
        copy.start()
        original.is_reachable = True
        stops_for(original, copy, "a twin without a leader stops, even if it is the older one")


def alone():
    with Cluster() as cluster:
        original, = start(cluster, 1)
        copy = copy_of(cluster, original)
        stops_for(copy.start(wait=False), original, "a copy of a lone server stops")

        original.is_reachable = copy.is_reachable = False
        copy.start(wait=False)
        wait_for("the copy to join", lambda: "joining the cluster" in copy.log())
        original.is_reachable = copy.is_reachable = True
        wait_for("one to stop", lambda: not (original.running() and copy.running()))
        winner, loser = (original, copy) if original.running() else (copy, original)
        stops_for(loser, winner, "of lone twins that meet later, one stops")
        tap.ok(retry(winner.client.put, b"k") and winner.running(), "and the other serves")


def restart_is_no_twin():
    with Cluster() as cluster:
        servers = start(cluster, 2)
        for server in sorted(servers, key=Member.id):  # the lower id decides which connection counts
            for each in servers:
                each.silence()
            server.kill()
            server.peer = "127.0.0.1:%d" % t4test.free_port()
            server.options.append("--advertise-peer=" + server.peer)
            server.start(wait=False)
            cluster.settle()
            if server is min(servers, key=Member.id):  # back behind its relay, for the next round
                server.options.pop()
                server.restart(crash=False)
                cluster.settle()
        tap.ok(not any("copy" in server.log() for server in servers),
               "a server returns at a new address while its old connections linger")


beside_the_original()
after_a_partition()
copy_has_taken_over()
alone()
restart_is_no_twin()
tap.done()
