#!/usr/bin/env python3
"""547_neighbours.t - whatever one user sends, the others are served.

Each abuse of regress/lib/abuses.py runs against a server with 256 MiB. Meanwhile bob uses every
kind of request, keeps a lease alive, and must lose nothing that he stored. Root must get in on a
new connection, and the probes must respond. contrib/bench/neighbours measures the delays.

T4_EXHAUSTIVE=1      every abuse in every scene, at full size
T4_ABUSES=REGEX      only the abuses whose "scene: name" matches

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import http.client
import itertools
import os
import re
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import grpc
import t4test
from abuses import ABUSES, MEMORY_LIMIT, MIB, Scene, nested, put
from etcdclient import CALL_SECONDS, Closed, api
from flood import OK

TAP = t4test.Tap()
IS_LONG = t4test.EXHAUSTIVE
LEASE_SECONDS = 2 if IS_LONG else 5  # the short test shares its machine with others
CPU_SECONDS = 10 if IS_LONG else 0.1
# These would mean that the abuse never reached what it aims at.
MISSED = re.compile(r"(5|7|12|13|16|401|403|404|405) |(3|400) (?!.*(too|limit))|.*permission denied")


def page(port, path, token=None):
    """Fetches a page on a new connection."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, CALL_SECONDS)) as connection:
        connection.request("GET", path, headers={"Authorization": "Bearer " + token} if token else {})
        response = connection.getresponse()
        body = response.read()
        assert response.status == 200, "%d %s" % (response.status, body[:300])


def ask(client, method, /, **fields):
    return client.call(method, authtest.request(method, **fields))


class Bob:
    """A well-behaved client.  Each method named in CHECKS raises an exception if he is hurt."""

    CHECKS = ("keys", "watches", "leases", "lock", "connection", "rest", "scripts", "history", "root", "probes")

    def __init__(self, scene):
        self.scene, self.client, self.numbers = scene, scene.client("bob"), itertools.count()
        self.client.txn(success=nested([put(b"bob/list/%d" % i) for i in range(1100)]))
        self.receipt = self.client.run("counter.next", idempotency_key=b"first")
        ask(self.client, "Branch/Mark", text="bob's mark")
        self.watch = self.client.watch_stream()
        self.watch.created(b"bob/watched")
        self.lease = self.client.lease_grant(LEASE_SECONDS).ID
        self.client.put(b"bob/leader", lease=self.lease)
        self.keepalives, self.stopped = self.client.keep_alive(), threading.Event()
        self.renewer = threading.Thread(target=self.renew, daemon=True)
        self.renewer.start()

    def renew(self):
        while not self.stopped.wait(LEASE_SECONDS / 10):
            self.keepalives.send(api.LeaseKeepAliveRequest(ID=self.lease))

    def close(self):
        self.stopped.set()
        self.renewer.join()
        self.keepalives.cancel()
        self.watch.cancel()
        self.client.close()

    def keys(self):
        value = b"%d" % next(self.numbers) + bytes(100000)
        self.client.txn(success=[put(b"bob/key", value)])
        assert self.client.range(b"bob/key").kvs[0].value == value
        assert len(self.client.prefix(b"bob/list/").kvs) == 1100

    def watches(self):
        revision = self.client.put(b"bob/watched").header.revision
        new = self.client.watch_stream()
        try:
            created = new.created(b"bob/watched", start_revision=revision)
            assert created and not created.canceled, created
            for stream in (new, self.watch):
                while (found := stream.next()) and found.events and found.events[-1].kv.mod_revision < revision:
                    pass
                assert found and found.events, "no event: %s" % found
        finally:
            new.cancel()

    def leases(self):
        self.client.lease_revoke(self.client.lease_grant(600).ID)
        while response := self.keepalives.next(0):
            assert response.TTL > 0, "his lease has expired"
        assert self.client.range(b"bob/leader").kvs, "his leased key is gone"

    def lock(self):
        ask(self.client, "Lock/Unlock", key=ask(self.client, "Lock/Lock", name=b"bob/lock", lease=self.lease).key)

    def connection(self):
        with contextlib.closing(self.scene.client("bob")) as client:
            self.scene.log_in(client, "bob")
            client.put(b"bob/new")

    def rest(self):
        page(self.scene.server.port, "/t4/v1/keys/bob/leader", self.client.token)

    def scripts(self):
        assert self.client.run("counter.next", idempotency_key=b"bob %d" % next(self.numbers)) > self.receipt
        assert self.client.run("counter.next", idempotency_key=b"first") == self.receipt, "his receipt is gone"

    def history(self):
        assert "bob's mark" in [p.text for p in ask(self.client, "Branch/Window").periods], "his mark is gone"

    def root(self):
        with contextlib.closing(self.scene.client("root")) as client:
            token = self.scene.log_in(client, "root")
            client.put(b"root")
            ask(client, "Branch/List")
        page(self.scene.server.port, "/t4/v1/status", token)

    def probes(self):
        for server in self.scene.servers:
            page(server.metrics_port, "/readyz")
        page(self.scene.server.port, "/livez")

    def complaints(self):
        found = []
        for name in self.CHECKS:
            try:
                getattr(self, name)()
            except (AssertionError, OSError, grpc.RpcError, Closed, http.client.HTTPException) as error:
                cause = error.error if isinstance(error, Closed) else error
                found.append("%s: %s" % (name, cause.details() if isinstance(cause, grpc.RpcError) else repr(cause)))
                if re.search("Deadline|timed out", found[-1]) or not self.scene.server.running():
                    break
        return found


@contextlib.contextmanager
def running(scene, abuse):
    """Once the abuse has used up its CPU time, it only keeps what it has, however slow the machine is."""
    def limit():
        while not is_over.wait(0.02):
            if flood.pressing.is_set() and scene.cpu_seconds() > until:
                flood.hold()

    until, is_over = scene.cpu_seconds() + CPU_SECONDS, threading.Event()
    with contextlib.closing(scene.begin(abuse, IS_LONG)) as flood:
        threading.Thread(target=limit, daemon=True).start()
        try:
            yield flood
        finally:
            is_over.set()


def suffer(scene, bob, abuse):
    """Returns what went wrong, and the responses that the abuse got."""
    scene.peak = scene.reserved = 0
    reserved = scene.memory("VmData")
    with running(scene, abuse) as flood:
        wrong = [] if flood.begun.wait(4 * CALL_SECONDS) else ["the abuse did not begin"]
        if abuse.enough == 0:  # let the server produce all that the abuse makes it hold
            flood.hold()
            scene.wait_idle()
        elif not flood.pressing.is_set():
            wrong += bob.complaints()
        if not wrong and not flood.pressing.wait(20 * CALL_SECONDS):
            wrong.append("the abuse got neither responses nor refusals")
        wrong = wrong or bob.complaints()
    scene.wait_idle()
    wrong += ["the abuse missed: " + outcome for outcome in flood.outcomes
              if MISSED.match(outcome) and abuse.expects not in outcome]
    wrong += ["the server has ended" for server in scene.servers if not server.running()]
    if scene.peak > MEMORY_LIMIT and not os.environ.get("T4_SANITIZER"):
        wrong.append("the server took %d MiB" % (scene.peak // MIB))
    if scene.reserved - reserved > abuse.reserves and not os.environ.get("T4_SANITIZER"):
        wrong.append("the server reserved %d MiB more" % ((scene.reserved - reserved) // MIB))
    return wrong + [server.log_tail(12) for server in scene.servers if wrong], flood.outcomes


def run(kind, abuses):
    """Takes abuses from the list until one does harm, so that the next gets a new scene."""
    with Scene(kind) as scene, contextlib.closing(Bob(scene)) as bob:
        while abuses:
            abuse = abuses.pop(0)
            began = scene.cpu_seconds()
            wrong, outcomes = suffer(scene, bob, abuse)
            TAP.ok(not wrong, "%s: %s" % (Scene.KINDS[kind], abuse.name), *wrong)
            print("# %.1f s of CPU; %d MiB; %d OK%s" % (scene.cpu_seconds() - began, scene.peak // MIB, outcomes.pop(OK, 0), "".join(
                "; %d x %.110s" % (n, text) for text, n in outcomes.most_common(2))), flush=True)
            if wrong:
                return
        TAP.equal(bob.complaints(), [], "%s: all is well afterwards" % Scene.KINDS[kind])


def main():
    sys.setswitchinterval(0.0005)  # or bob would mostly wait for the flood's thread
    if t4test.transport() == "core":
        TAP.skip_all("gRPC's C core does not protect clients from each other")
    for kind, title in Scene.KINDS.items():
        abuses = [abuse for abuse in ABUSES if abuse.runs_in(kind, IS_LONG) and
                  re.search(os.environ.get("T4_ABUSES", ""), "%s: %s" % (title, abuse.name))]
        while abuses:
            run(kind, abuses)
    TAP.done()


main()
