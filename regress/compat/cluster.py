"""cluster.py - three servers of a release were killed at once, and start again as this version.

Their last writes are on their disks only.  This also compares the pages of cluster members.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import shutil
import socket

import upgrade
from baseline import BASELINE
from data import first_part, second_part, seen, whole
from installed_t4 import STORE, Server, compare, frozen, pack, page, read_lines, unpack, write_lines
from pages import fields
from storetest import metric, until

# The frozen store lists these addresses, and the servers dial them. So they cannot be chosen freely.
PEERS = {name: ("127.0.3.%d" % number, 19380) for number, name in enumerate("abc", 1)}


@contextlib.contextmanager
def members(place, *options):
    """Waits until no other run of this test has the addresses.  Raises if something else does."""
    with contextlib.ExitStack() as stack:
        turn = stack.enter_context(socket.socket(socket.AF_UNIX))
        assert until(lambda: turn.bind("\0t4test-compat-peers") is None)
        for address in PEERS.values():
            socket.create_server(address).close()
        servers = [stack.enter_context(Server(
            STORE, "--name=" + name, "--peer-listen=%s:%d" % address,
            "--segment-max-size-mb=1", "--upload-max-age=1h", *options)) for name, address in PEERS.items()]
        for server in servers:
            os.symlink(place / "store", server.directory + "/store")
        yield servers


def start(servers, role="sync_members"):
    """Returns the leader, once its /status counts all three in that role."""
    def leaders():
        return [server for server in servers if page(server.metrics_address, "/healthz/leader")[0] == 200
                and server.status().get(role) == 3]

    for server in servers:
        server.start(wait=False)
    for server in servers:
        server.wait_ready()
    assert until(leaders), [server.log_tail() for server in servers]
    return leaders()[0]


def kill(servers, place):
    """Kills all at once, and moves their directories to the place."""
    for server in filter(Server.running, servers):
        server.pause()
    for name, server in zip(PEERS, servers):
        server.kill()
        shutil.move(server.data_dir, place / name)


def move_in(servers, place):
    for name, server in zip(PEERS, servers):
        os.rename(place / name, server.data_dir)
        upgrade.settle(server)


def sees_all_healthy(server):
    status = server.status()
    return status["ready"] and all(member["state"] == "healthy" for member in status["members"])


def roster(server):
    answer = server.json("endpoint", "status")[0]["Status"]["header"]
    return "cluster %x, member %x" % (answer["cluster_id"], answer["member_id"])


def peer_urls(server):
    return sorted(" ".join([member["name"], *member["peerURLs"]]) for member in server.json("member", "list")["members"])


def write_and_kill(leader, servers, place):
    second_part(leader)
    write_lines(place / "seen.txt", seen(leader) + [roster(server) for server in servers])
    assert metric(leader, "t4_store_lag_entries") > 0
    kill(servers, place)


def have_each_write(tap, servers, place, what):
    ids = [roster(server) for server in servers]
    for name, server in zip(PEERS, servers):
        tap.equal(seen(server) + ids, read_lines(place / "seen.txt"),
                  "%s: member %s of %s has each write at its revision" % (place.parent.name, name, what))


def new_fields(servers, leader, *lists):
    """Those of their pages that these lists lack. Each server takes a write first."""
    assert until(lambda: all(map(sees_all_healthy, servers)))  # until then, /status has other fields
    found = set()
    for server in servers:
        role = "leader" if server is leader else "follower"
        server.must("put", "new", role)
        found |= {role + " " + line if line.startswith("/status") else line for line in fields(server)}
    return found - {line for name in lists for line in read_lines(BASELINE / name)}


def freeze(release, folder):
    place = folder / "cluster"
    (place / "store").mkdir(parents=True)
    with members(place) as servers:
        leader = start(servers)
        first_part(leader)
        member, = (one["ID"] for one in leader.json("member", "list")["members"] if one["name"] == "a")
        leader.must("member", "update", "%x" % member, "--peer-urls=http://%s:%d,http://127.0.3.4:19380" % PEERS["a"])
        write_lines(place / "urls.txt", peer_urls(leader))
        leader.must("restore", "list")  # uploads the log so far
        write_and_kill(leader, servers, place)
    pack(release, "cluster", folder)


def check(tap, folder):
    for archive in frozen("cluster.tar.xz"):
        place = unpack(archive, folder)
        with members(place) as servers:
            move_in(servers, place)
            leader = start(servers)
            have_each_write(tap, servers, place, "a killed cluster")
            if (place / "urls.txt").exists():
                tap.equal(peer_urls(leader), read_lines(place / "urls.txt"), "a member keeps the peer URLs that it was given")
            found = new_fields(servers, leader, "pages.txt")
            tap.equal([server.stop() for server in servers], [0, 0, 0], "they take writes, and stop")
        whole(tap, "--object-store=file://%s/store" % place, "their store")
    compare(tap, "members.txt", found, "metrics and status of cluster members")
