#!/usr/bin/env python3
"""flips.py - flips one bit after another in the live bytes of an engine, and looks for wrong answers.

README.md describes a round and the variables.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import concurrent.futures
import contextlib
import functools
import multiprocessing
import os
import pathlib
import random
import re
import resource
import socket
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import grpc
import t4test
from clustertest import Cluster
from etcdclient import api
from fleettest import Fleet
from lmdbfile import KINDS, EngineFile
from selecttest import Selecting
from storetest import DirStore, server

TAP = t4test.Tap()
FLIPS, SEED = int(os.environ.get("FLIPS", 2000)), os.environ.get("SEED", "1")
KEYS = 1500
CHECKED_AT_START = 2 << 20  # the plugin examines a smaller file at once, so no read would meet the damage
OPTIONS = ["--plugin-option=lmdb.journal_above=0", "--bcrypt-cost=4", "--auth-token-ttl=86400", "--segment-size=1MiB",
           "--engine-check-interval=0", *os.environ.get("FLIPS_FLAGS", "").split()]
# Any other status, such as "permission denied", is an answer.
FAILURES = ("UNAVAILABLE", "DATA_LOSS", "INTERNAL", "CANCELLED", "DEADLINE_EXCEEDED")
OUTCOMES = ("harmless", "healed", "crashed", "stuck", "wrong")


# ---- the data, and the questions about it ---------------------------------------------------

def key_of(number):
    return b"/k/%04d" % number + (b"/" + b"long" * 130 if number % 100 == 50 else b"")


def fill(client):
    """Leaves old versions, tombstones, packs, a journal and free pages. Returns a past revision."""
    chance = random.Random(0)

    def change(number, may_delete):
        if may_delete and chance.random() < 0.2:
            return api.RequestOp(request_delete_range={"key": key_of(number)})
        size = 40000 if number % 500 == 7 else 600 if number % 3 == 0 else 20
        return api.RequestOp(request_put={"key": key_of(number), "value": chance.randbytes(size),
                                          "lease": number % 40 if number % 40 < 4 else 0})

    for lease in (1, 2, 3):
        client.lease_grant(10 ** 6, lease)
    authtest.add_user(client, "reader", (0, b"/k/", b"/k0"))
    client.put(b"/ballast", bytes(1300000))
    for turn in range(4):
        numbers = chance.sample(range(KEYS), KEYS // 4 if turn else KEYS)
        revisions = [client.txn(success=[change(n, turn > 0) for n in numbers[i:i + 100]]).header.revision
                     for i in range(0, len(numbers), 100)]
        client.compact(revisions[0], physical=True)  # this flushes
    return revisions[1]


def asking(method, **fields):
    return method, authtest.request(method, **fields).SerializeToString()


def near(number, past):
    """Single requests, because an error in a batch would hide a wrong answer beside it."""
    key = key_of(number)
    return [asking("KV/Range", key=key), asking("KV/Range", key=key, revision=past),
            asking("KV/Range", key=key[:6], range_end=key + b"\0", keys_only=True),
            asking("KV/Range", key=key, range_end=b"/k0", limit=2)]


def everywhere(past):
    gets = [asking("KV/Txn", success=[{"request_range": {"key": key_of(n), "revision": revision}} for n in range(i, i + 100)])
            for i in range(0, KEYS, 100) for revision in (0, past)]
    lists = [asking("KV/Range", key=b"/k/", range_end=b"/k0", revision=revision, **kind)
             for revision in (0, past) for kind in ({}, {"keys_only": True}, {"count_only": True})]
    return [*gets, *lists, *(asking("Lease/LeaseTimeToLive", ID=lease, keys=True) for lease in (1, 2, 3)),
            asking("Auth/AuthStatus"), asking("Auth/UserList"), asking("Auth/RoleList"),
            asking("Auth/UserGet", name="reader"), asking("Auth/RoleGet", role="reader"), asking("Maintenance/Alarm")]


def answer(client, question):
    """Without the fields that change from round to round."""
    method, request = question
    response = client.call(method, authtest.request(method).FromString(request), timeout=20)
    for part in (response, *(r.response_range for r in getattr(response, "responses", ()))):
        part.ClearField("header")
    if method == "Lease/LeaseTimeToLive":
        response.TTL = 0
        response.keys.sort()
    return response.SerializeToString()


# ---- the servers ----------------------------------------------------------------------------

class Saved:
    """Sets a folder back in place, because a server would notice a copy by its inodes."""

    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.paths = set(self.folder.rglob("*"))
        self.files = {path: path.read_bytes() for path in self.paths if path.is_file() and path.name != "reserve"}
        self.links = tempfile.TemporaryDirectory()
        for number, path in enumerate(self.files):
            os.link(path, "%s/%d" % (self.links.name, number))

    def restore(self):
        for path in sorted(set(self.folder.rglob("*")) - self.paths, reverse=True):
            path.rmdir() if path.is_dir() else path.unlink()
        for number, (path, content) in enumerate(self.files.items()):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink(missing_ok=True)
            os.link("%s/%d" % (self.links.name, number), path)
            if path.stat().st_size != len(content) or path.read_bytes() != content:
                path.write_bytes(content)


class Wrong(Exception):
    """An answer differs from the one before the damage."""


class Subject:
    """A stopped server with its data, and the answers that it gave before any damage."""

    def __init__(self, role, stack):
        self.role, self.headers, self.token = role, [], None
        if role == "follower":
            self.server = stack.enter_context(Cluster(*OPTIONS)).start(2)[1]
            folder, buckets = self.server.data_dir, []
        elif role == "tenant":
            self.server, self.headers = stack.enter_context(Fleet(*OPTIONS)), [("t4-database", "blue")]
            folder = self.server.data_dir + "/db/" + self.server.create("blue", no_auth=True)["id"]
            buckets = [self.server.store.path]
        else:
            store = stack.enter_context(DirStore())
            self.server = stack.enter_context(server(store, *OPTIONS)).start()
            folder, buckets = self.server.data_dir, [store.path]
        self.engine = pathlib.Path(folder, "engine", "data.mdb")
        with self.connect() as client:
            authtest.add_user(client, "root")
            authtest.auth(client, "AuthEnable")
            self.token = client.token = authtest.auth(client, "Authenticate", name="root", password=authtest.password_of("root")).token
            self.past = fill(client)
            self.everywhere = everywhere(self.past)
            self.right = {question: answer(client, question)
                          for question in self.everywhere + [q for n in range(KEYS) for q in near(n, self.past)]}
        self.server.stop()
        self.saved = [Saved(path) for path in (self.server.data_dir, *buckets)]
        self.file = EngineFile(self.engine.read_bytes())

    def connect(self):
        return contextlib.closing(Selecting(self.server.address, headers=self.headers, token=self.token))

    def persist(self, steps):
        """Takes each step until it works, and starts the server again whenever it ends, as systemd would."""
        steps, deadline, failure = collections.deque(steps), time.monotonic() + 30, None
        while time.monotonic() < deadline and len(self.exits) < 4:
            if not self.server.running():
                self.exits.append(self.server.wait())
                self.server.start(wait=False)
            try:
                socket.create_connection(("127.0.0.1", self.server.port)).close()
                with self.connect() as client:
                    while steps:
                        steps[0](client)
                        steps.popleft()
                return
            except grpc.RpcError as error:
                failure = error.details()
                if error.code().name not in FAILURES:
                    raise Wrong(failure)
            except OSError as error:
                failure = error
            time.sleep(0.02)
        raise TimeoutError("%s; exit statuses: %s" % (failure, self.exits))

    def ask(self, question, client):
        if answer(client, question) != self.right[question]:
            raise Wrong("%s %.100s" % (question[0], " ".join(str(authtest.request(question[0]).FromString(question[1])).split())))

    def rewrite(self, client):
        """A flush, a compaction and a copy must not turn the damage into valid records."""
        client.put(b"/later", bytes(600))
        if self.role != "follower":  # the leader's data stays for the next round
            with contextlib.suppress(grpc.RpcError):  # a repetition finds it compacted
                client.compact(self.past, physical=True)
        client.call("Maintenance/Defragment", api.DefragmentRequest())

    def noticed(self):
        return self.exits or re.search("damaged|diverged", self.server.log())

    def flip(self, kind, chance):
        """Returns the questions to ask."""
        data = self.engine.read_bytes()
        spans = (self.file if data == self.file.data else EngineFile(data)).spans[kind]
        span = chance.choices(spans, [min(span.length, 1000) for span in spans])[0]
        offset, bit = chance.randrange(span.length), 1 << chance.randrange(8)
        with open(self.engine, "r+b") as file:
            os.pwrite(file.fileno(), bytes([data[span.start + offset] ^ bit]), span.start + offset)
        self.flipped = "bit %#x of byte %d of %d, near %r" % (bit, offset, span.length, span.key[:24])
        # The first error ends the damage, so the questions that it would most likely mislead come first.
        close = [q for found in re.findall(rb"/k/(\d{4})", span.key) for n in range(int(found) - 2, int(found) + 3)
                 if 0 <= n < KEYS for q in near(n, self.past)]
        return chance.sample(close, len(close)) + chance.sample(self.everywhere, len(self.everywhere))

    def round(self, damage, while_running):
        """Returns the outcome, and the reason for a bad one."""
        for saved in self.saved:
            saved.restore()
        os.truncate(self.server.log_path, 0)
        self.exits = []
        if while_running:
            self.server.start(wait=False)
            self.persist([lambda client: client.prefix(b"/k/", max_mod_revision=1)])  # it has then seen the pages intact
        steps = [functools.partial(self.ask, question) for question in damage()]
        if not while_running:
            self.server.start(wait=False)
        try:
            self.persist(steps)
            if not self.noticed():
                self.persist([self.rewrite, *steps])
            return "crashed" if min(self.exits, default=0) < 0 else "healed" if self.noticed() else "harmless", None
        except Wrong as error:
            return "wrong", error
        except TimeoutError as error:
            return "stuck", "%s\n%s" % (error, self.server.log_tail(2))
        finally:
            if self.role == "follower":  # the leader would wait for a killed one
                with contextlib.suppress(t4test.StartError):
                    self.server.stop(10)
            self.server.kill()


def run(role, flips):
    """Returns how often each (kind, outcome) happened."""
    counts = collections.Counter()
    with contextlib.ExitStack() as stack:
        subject = Subject(role, stack)
        assert set(subject.file.spans) == set(KINDS) and len(subject.file.data) > CHECKED_AT_START
        control = subject.round(lambda: subject.everywhere, False)
        assert control[0] == "harmless", (control, subject.server.log())
        kinds = os.environ["KINDS"].split(",") if "KINDS" in os.environ else KINDS
        for number in range(flips):
            kind, chance = kinds[number % len(kinds)], random.Random("%s %s %d" % (SEED, role, number))
            while_running = chance.random() < 0.5
            outcome, reason = subject.round(lambda: subject.flip(kind, chance), while_running)
            counts[kind, outcome] += 1
            if reason:
                TAP.diag("%s: %s %s, flip %d, %s, %s: %s" % (
                    outcome, "running" if while_running else "stopped", role, number, kind, subject.flipped, reason))
    return counts


def main():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    roles = os.environ.get("ROLES", "single,follower,tenant").split(",")
    with concurrent.futures.ProcessPoolExecutor(len(roles), multiprocessing.get_context("fork")) as pool:
        results = list(pool.map(run, roles, [len(range(i, FLIPS, len(roles))) for i in range(len(roles))]))
    total = sum(results, collections.Counter())
    TAP.diag(" " * 18 + "".join("%10s" % outcome for outcome in OUTCOMES))
    for kind in KINDS:
        TAP.diag("%-18s" % kind + "".join("%10d" % total[kind, outcome] for outcome in OUTCOMES))
    for role, counts in zip(roles, results):
        sums = {outcome: sum(counts[kind, outcome] for kind in KINDS) for outcome in OUTCOMES}
        TAP.diag("%-18s" % role + "".join("%10d" % n for n in sums.values()))
        TAP.equal(sums["wrong"], 0, role + ": no answer is silently wrong")
        TAP.equal(sums["stuck"], 0, role + ": it serves again after each flip")
        TAP.ok(sums["healed"] > 0, role + ": the flips reach the engine that it reads")
    TAP.done()


if __name__ == "__main__":
    main()
