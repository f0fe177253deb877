#!/usr/bin/env python3
"""722_restore_gives_up.t - a slow change whose client gives up, and a restore whose leader loses the store.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import sys
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc

import t4test
from calltest import Scripts, source
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from restoretest import at, back_to, begin, finish, listed, t4
from resttest import Rest

tap = t4test.Tap()
OPTIONS = ["--log-level=debug", "--election-timeout=3000"]
CANCELLED = "a restore was cancelled"
DROPPED = "dropping a request"


def value(server, key=b"k"):
    return b"".join(kv.value for kv in retry(server.client.range, key).kvs)


def two_values(server):
    """Returns the revision of the first."""
    good = retry(server.client.put, b"k", b"first").header.revision
    retry(server.client.put, b"k", b"second")
    return good


@contextlib.contextmanager
def logs(server, text):
    """Waits at the end until the server has logged the text once more."""
    before = server.log().count(text)
    yield
    wait_for("the log to say: " + text, lambda: server.log().count(text) > before, 60)


def hold(leader, fault):
    leader.store.control(fault)
    return logs(leader, "holding a request for " + fault.split()[-1])


def settled(leader):
    """Changes run one after the other, so this returns when the abandoned one has ended."""
    leader.store.control()
    assert Rest(leader).post("/marks", {"text": "settled"}).status == 201


# Each starts a restore, and returns the function that makes its client give up.
def by_deadline(server, revision):
    command = begin("restore", at(server), *back_to(revision), "--command-timeout=5s")
    return lambda: finish(command)


def by_kill(server, revision):
    command = begin("restore", at(server), *back_to(revision))
    return lambda: (command.kill(), finish(command))


def by_cancel(server, revision):
    return server.client.begin("Branch/Restore", api.RestoreRequest(revision=revision)).cancel


def by_rest(server, revision):
    return Rest(server).send("POST", "/restore", {"to_rev": revision, "confirm": True}).close


def restores(transport):
    with Cluster(*OPTIONS, "--grpc-transport=" + transport) as cluster:
        leader, follower = cluster.start(2)
        ways = [by_deadline, by_kill, by_cancel, by_rest] if transport == "own" else [by_cancel]
        for way, server in ((way, server) for way in ways for server in (leader, follower)):
            good = two_values(leader)
            with logs(leader, CANCELLED):
                with hold(leader, "hold put sst/"):
                    give_up = way(server, good)
                if way is by_kill and server is follower:
                    yield (([p["restored"] for p in listed(at(server), "restoring")],
                            Rest(server).get("/restore/points")["restoring"]["restored_revision"],
                            leader.status()["restore_revision"]), ([good], str(good), good),
                           "the lists and the status show a restore in progress")
                give_up()
            retry(server.client.put, b"k", b"later")
            settled(leader)
            yield ((value(server), listed(at(server), "restore"), listed(at(server), "restoring")), (b"later", [], []),
                   "%s: a restore given up %s at the %s never lands"
                   % (transport, way.__name__.replace("_", " "), "leader" if server is leader else "follower"))

        good = two_values(leader)
        with logs(leader, CANCELLED):
            with hold(leader, "hold put sst/"):
                command = begin("restore", at(follower), *back_to(good))
            follower.kill()
            finish(command)
        settled(leader)
        yield value(leader), b"second", "%s: nor does one whose follower was killed" % transport


def siblings():
    with Cluster(*OPTIONS) as cluster:
        single = cluster.add()
        single.peer = None
        single.start()
        good = two_values(single)
        assert t4("branch", "fork", "side", at(single))[0] == 0
        with t4test.T4(["--object-store=" + cluster.store.plain_url, "--branch=side",
                        "--segment-size=1MiB"]) as side:
            assert t4("put", "merged", "yes", at(side.start()))[0] == 0
            side.stop()
        for name, words, first in (("merge", ["branch", "merge", "side", "--into=main"], "branches/"),
                                   ("restore of a prefix", ["restore", *back_to(good), "--prefix=k"], "cluster"),
                                   ("reset", ["branch", "reset", "side"], "branches/")):
            with hold(single, "hold get " + first):
                command = begin(*words, at(single))
            command.kill()
            finish(command)
            retry(single.client.put, b"k", b"second")  # the server has seen the connection close
            settled(single)
            differences = t4("branch", "diff", "main", "side", at(single))[1]
            yield ((value(single), value(single, b"merged"), "merged" in differences), (b"second", b"", True),
                   "a %s whose client was killed never lands" % name)

        # A restore that holds up writes also delays the load.
        scripts = Scripts(single.address)
        scripts.load("m", "function f() return 1 end")
        with hold(single, "hold put checkpoint/"):
            give_up = by_cancel(single, good)
        with contextlib.suppress(grpc.RpcError):
            scripts.call("Script/Load", api.LoadRequest(sources=[source("m", "function f() return 2 end")]), timeout=1)
        wait_for("the server not to be ready", lambda: not single.is_ready())
        yield "restore" in single.page("/readyz")[1], True, "a server is not ready while a restore holds up writes"
        with logs(single, DROPPED):
            give_up()
        yield scripts.run("m.f"), 1, "a module whose load has timed out never lands"
        scripts.close()


def lost_swap(fault, lands):
    """Only the leader loses the store, with its swap in flight."""
    with Cluster(*OPTIONS) as cluster:
        leader, follower, _ = cluster.start(3)
        good = two_values(leader)
        with hold(leader, "hold put checkpoint/"):
            command = begin("restore", at(leader), *back_to(good))
        leader.store.control(fault, "hold late manifest/", "fail put leader-lock 100000 before",
                             "fail get manifest/ 100000 before")
        status, said = finish(command)
        yield (status, "may or may not" in said), (1, True), "'%s': the outcome is reported as unknown" % fault
        retry(follower.client.put, b"other", b"new")
        leader.store.control("drain late")
        wanted = (b"first" if lands else b"second", b"new", int(lands))
        yield ([(value(s), value(s, b"other"), len(listed(at(s), "restore"))) for s in cluster.settle()], [wanted] * 3,
               "'%s': another server takes over, and all agree on the outcome" % fault)


def lost_checkpoint():
    with Cluster(*OPTIONS) as cluster:
        leader, follower = cluster.start(2)
        good = two_values(leader)
        leader.store.control("fail put checkpoint/ 100000 lost")
        status, said = t4("restore", at(follower), *back_to(good))
        retry(follower.client.put, b"other")
        yield ((status, "nothing has changed" in said, value(follower)), (1, True, b"second"),
               "a restore that loses the store before its swap fails, and writes continue")


PARTS = [restores("own"), restores("core"), siblings(), lost_checkpoint(),
         lost_swap("fail put manifest/ 100000 late 1", False), lost_swap("hold-answer put manifest/", True)]
with ThreadPoolExecutor(len(PARTS)) as pool:  # they mostly wait
    for results in pool.map(list, PARTS):
        for result in results:
            tap.equal(*result)
tap.done()
