"""branchtest.py - a store with branches: its servers, and commands that work on it.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import random
import subprocess

import etcdclient
import storetest
import t4test

SECONDS = 120
CHANCE = random.Random(1)
# Checkpoints and garbage collection run all the time.
EAGER = ["--checkpoint-interval=100ms", "--history-retention=0"]


def begin(*words, environment=()):
    return subprocess.Popen([t4test.T4.binary, *words], text=True, stdin=subprocess.PIPE,
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                            env={**os.environ, **dict(environment)})


def end(process, text=""):
    """The exit status and the output."""
    try:
        out = process.communicate(text, SECONDS)[0]
    finally:
        process.kill()
    return process.returncode, out


def must(result):
    assert result[0] == 0, result
    return result[1]


def ask(server, *words, text=""):
    return end(begin(*words, "--endpoints=" + server.address), text)


def everything(client, revision=0):
    return {kv.key: (kv.value, kv.create_revision, kv.mod_revision, kv.version)
            for kv in client.range(b"\0", b"\0", revision=revision).kvs}


def start(server):
    """Starts the server, and gives it a new `client`."""
    server.start()
    server.client = etcdclient.Client(server.address)
    return server


def fill(server):
    """Overwrites 200 kB."""
    for i in range(10):
        server.client.put(b"big/%d" % i, CHANCE.randbytes(20000))


def checkpoint(server):
    revision = server.client.put(b"big/5/tick").header.revision
    assert storetest.until(lambda: storetest.metric(server, "t4_checkpoint_revision") >= revision), server.log_tail()
    return revision


def outgrow(server):
    """Replaces all data, and waits until no kept checkpoint needs an earlier file."""
    folds = storetest.metric(server, "t4_checkpoint_folds_total")
    while storetest.metric(server, "t4_checkpoint_folds_total") < folds + 2:
        fill(server)
        server.client.compact(checkpoint(server))
    checkpoint(server)
    checkpoint(server)
    assert storetest.until(lambda: storetest.metric(server, "t4_checkpoints_kept") == 2), server.log_tail()


class Family:
    def __init__(self, store=None):
        self.store = store or storetest.DirStore()
        self.servers = []

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        for server in self.servers:
            server.close()
        self.store.close()

    def server(self, name, *options, fault=()):
        """A server of the branch on an empty disk, not started."""
        self.servers.append(storetest.server(self.store, "--branch=" + name, "--take-over-now",
                                             "--bcrypt-cost=4", *options, fault=fault))
        return self.servers[-1]

    def start(self, name, *options, fault=()):
        return start(self.server(name, *options, fault=fault))

    def begin(self, *words, fault=()):
        return begin(*words, *self.store.options(*fault), environment=self.store.environment)

    def run(self, *words, fault=()):
        return end(self.begin(*words, fault=fault))

    def branches(self):
        rows = map(json.loads, must(self.run("branch", "list", "--json")).splitlines())
        return {row["name"]: row for row in rows}

    def objects(self, part=""):
        """{key: bytes} of a directory store, for the keys that contain `part`."""
        found = {}
        for folder, _, names in os.walk(self.store.path):
            for name in names:
                path = os.path.join(folder, name)
                key = os.path.relpath(path, self.store.path).replace("+/", "/")
                if part in key and "/." not in "/" + key:
                    try:
                        found[key] = os.path.getsize(path)
                    except FileNotFoundError:
                        pass
        return found
