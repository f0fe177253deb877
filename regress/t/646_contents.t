#!/usr/bin/env python3
"""646_contents.t - t4 usage keys: what fills the database, and who writes it.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import json
import os
import random
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import t4test
from etcdclient import Client
from pasttest import write
from resttest import Rest
from upgrade import command

TAP = t4test.Tap()
HEARTBEAT = b"/registry/leases/kube-system/scheduler"
WIDGET = json.dumps({"apiVersion": "example.com/v1", "kind": "Widget",
                     "metadata": {"managedFields": [{"manager": "maker", "operation": "Update"}]}}).encode()
SMALL = {b"/registry/secrets/shop/a": b"x" * 1000, b"/registry/secrets/shop/b": b"x" * 1000,
         b"/registry/secrets/blog/a": b"x" * 500, b"/registry/pods/shop/a": b"x" * 100,
         b"/registry/example.com/widgets/shop/w": WIDGET, b"/registry/namespaces/shop": b"x", HEARTBEAT: b"x",
         b"/app/one/a": b"x" * 300, b"/app/two/a": b"x", b"/app/top": b"x", b"/\x1b[31m/a": b"x", b"plain": b"x"}


def usage(server, *flags):
    return command("usage", "keys", "--endpoints=" + server.address, "--command-timeout=1m", "--period=1h", *flags)


def groups(server, *flags):
    """{name: group}, in the order of the report."""
    done = usage(server, "--json", "--limit=1000", *flags)
    assert done.returncode == 0, done.stderr
    return {" ".join(g[part] for part in ("kind", "namespace", "prefix") if part in g): g
            for g in json.loads(done.stdout)["groups"]}


def counts(server, *flags):
    return {name: g["keys"] for name, g in groups(server, *flags).items()}


def size(data, prefix):
    return sum(len(key) + len(value) for key, value in data.items() if key.startswith(prefix))


def small(server, client):
    TAP.equal(usage(server).stdout.splitlines()[0], "Total: 0 keys, 0B, without their old versions", "an empty database")
    write(client, SMALL)
    for _ in range(29):
        client.put(HEARTBEAT, WIDGET)
    client.put(HEARTBEAT, b"x")
    write(client, {b"/gone/a": b"x" * 5000})
    client.delete(b"/gone/a")

    found = groups(server)
    TAP.equal([(name, g["keys"], g["bytes"]) for name, g in found.items()][:2],
              [("Secret", 3, size(SMALL, b"/registry/secrets/")), ("/app/", 3, size(SMALL, b"/app/"))],
              "kinds and prefixes, largest first")
    TAP.equal((found["Lease"]["writes"], found["Lease"]["busiest_key"]), (31, HEARTBEAT.decode()), "the writes of a kind")
    TAP.equal(found["Lease"].get("manager"), "maker", "updates have a manager too")
    TAP.equal((found["/gone/"]["keys"], found["/gone/"]["writes"]), (0, 2), "a group may have only writes")
    TAP.equal((found["widgets"].get("manager"), found["Secret"].get("busiest_key")), ("maker", None),
              "a manager is named, and a key only if it stands out")
    TAP.equal(counts(server, "--by=namespace", "--prefix=/registry/"), {"shop": 5, "blog": 1, "kube-system": 1},
              "by namespace")
    TAP.equal(counts(server, "--by=kind,namespace", "--object=secrets"), {"Secret shop": 2, "Secret blog": 1}, "by both")
    TAP.equal(counts(server, "--namespace=shop"), {"Secret": 2, "Pod": 1, "widgets": 1, "Namespace": 1}, "one namespace")
    TAP.equal(counts(server, "--prefix=/app/"), {"/app/one/": 1, "/app/two/": 1, "/app/": 1}, "one level further")
    TAP.equal(counts(server, "--by=prefix", "--depth=2")["/registry/secrets/"], 3, "objects by prefix")

    lines = [line.split()[:3] for line in usage(server, "--limit=1").stdout.splitlines()]
    TAP.equal((lines[1], lines[5][0]), (["Secret", "-", "3"], "Lease.coordination.k8s.io"),
              "the tables show the largest and the busiest")
    TAP.ok("\x1b" not in usage(server).stdout, "a key's control characters are escaped")
    TAP.ok("kind,namespace" in usage(server, "--by=size").stderr, "a wrong grouping is explained")
    page = Rest(server).get("/contents", by="namespace", object="secrets", seconds=3600)
    TAP.equal(([(g["namespace"], g["keys"]) for g in page["items"]], page["keys"]), ([("shop", "2"), ("blog", "1")], "3"),
              "REST tells the same")


def large(server, client):
    """Adds pods until the server takes a sample, which needs fewer with assertions."""
    rng, data = random.Random(1), {}
    write(client, {b"/registry/namespaces/empty%d" % i: b"x" for i in range(800)})
    while len(data) < 200000 and not groups(server, "--object=pods")["Pod"]["bytes_estimated"]:
        for _ in range(10):
            batch = {b"/registry/pods/n%d/%x" % (int(rng.expovariate(0.5)), rng.getrandbits(64)): b"x" * rng.randrange(99)
                     for _ in range(1000)}
            revision = write(client, batch)
            data.update(batch)
        client.compact(revision, physical=True)  # moves them into the engine
    write(client, {b"/registry/pods/n0a/tiny": b"x" * 100000})
    exact = collections.Counter(key.split(b"/")[3].decode() for key in data)
    found = groups(server, "--by=namespace", "--prefix=/registry/pods/")
    TAP.equal({name: g["keys"] for name, g in found.items()}, {**exact, "shop": 1, "n0a": 1},
              "in a large database, the numbers of keys are exact")
    TAP.ok(found["n0"]["bytes_estimated"] and abs(found["n0"]["bytes"] / size(data, b"/registry/pods/n0/") - 1) < 0.05,
           "a large group's size is a close estimate", found["n0"])
    TAP.ok(not found["n0a"]["bytes_estimated"] and found["n0a"]["bytes"] > 100000, "a small group is not missed")
    TAP.equal(counts(server, "--namespace=n0a"), {"Pod": 1}, "nor is a small selection")
    TAP.equal([keys for name, keys in counts(server, "--by=namespace").items() if name.startswith("empty")], [1] * 800,
              "each Namespace object counts for its own namespace")


def rights(server):
    root = authtest.enable(server)
    authtest.add_user(root, "ann", (authtest.READWRITE, b"/app/", b"/app0"))
    authtest.log_in(server, "ann").put(b"/app/new/a", b"x")
    login = "--user=ann:" + authtest.password_of("ann")
    TAP.equal(groups(server, login, "--prefix=/app/")["/app/new/"].get("user"), "ann", "the writer is named")
    TAP.ok(all("permission denied" in usage(server, login, *flags).stderr for flags in ([], ["--namespace=shop"])),
           "a user learns nothing about other keys")


with t4test.T4([authtest.FAST, "--max-txn-ops=1000"]) as SERVER:
    CLIENT = Client(SERVER.start().address)
    small(SERVER, CLIENT)
    large(SERVER, CLIENT)
    rights(SERVER)
TAP.done()
