#!/usr/bin/env python3
"""338_absences.t - nothing is lost to a short listing, a wrong 404, or a store that has changed since its probe.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import datetime
import os
import pathlib
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from branchtest import EAGER, Family, ask, everything, must, start
from clustertest import retry, wait_for
from fleettest import Fleet
from object_servers import Amazon
from storetest import AmazonStore, server

TAP = t4test.Tap()
PREFIX = "some/prefix/"
ALWAYS = 1 << 30


@contextlib.contextmanager
def database(*branches):
    with Amazon() as amazon, Family(AmazonStore(amazon)) as family:
        main = family.start("main")
        main.client.put(b"k", b"precious")
        main.stop()
        for name in branches:
            must(family.run("branch", "fork", name))
        yield amazon, family


def refused(result, words, name):
    TAP.ok(result[0] == 1 and words in result[1], name, result)


def collector():
    def checkpoints():
        main.client.put(b"k", b"newer")
        seen.update(now := {key for key in list(amazon.objects) if key.startswith(PREFIX + "checkpoint/")})
        return now

    with database() as (amazon, family):
        main, seen = family.start("main", *EAGER), set()
        wait_for("a checkpoint", checkpoints)
        must(family.run("branch", "fork", "keep"))
        newest = max(checkpoints())
        wait_for("the deletion of a later one", lambda: any(key > newest for key in set(seen) - checkpoints()))
        main.stop()
        amazon.rule("GET /bucket/%sbranches/latest" % PREFIX, amazon.status(404, "NoSuchKey"), ALWAYS)
        TAP.ok("nothing deleted" in family.run("gc")[1], "a 404 for the registry pauses the collector")
        amazon.clear()
        must(family.run("gc"))
        amazon.is_listed = lambda key: "/branches/" not in key
        before = set(amazon.objects)
        must(family.run("gc"))
        TAP.equal(before - set(amazon.objects), set(), "a listing without branches does not free their files")
        amazon.rule("GET /bucket/%sbranches/latest" % PREFIX, amazon.status(404, "NoSuchKey"), ALWAYS)
        said = family.run("gc")
        TAP.ok(before <= set(amazon.objects) and "branches/latest" in said[1], "nor do both together", said)


def past():
    with database() as (amazon, family):
        main = family.start("main")
        main.client.put(b"k", b"newer")
        main.client.put(b"k", b"newest")
        main.stop()
        must(family.run("restore", "--in-place", "--to-revision=2"))
        amazon.rule("GET /bucket/%swal/" % PREFIX, amazon.status(404, "NoSuchKey"), ALWAYS)
        amazon.is_listed = lambda key: "/wal/" not in key
        refused(family.run("branch", "fork", "b", "--revision=3"), "is missing", "a 404 for a segment gives no earlier state")


def present():
    @contextlib.contextmanager
    def missed_segment():
        key = [key for key in list(amazon.objects) if "/wal/" in key and b"newest" in amazon.objects[key]][-1]
        amazon.rule("GET /bucket/" + key, amazon.status(404, "NoSuchKey"), ALWAYS)
        yield
        amazon.clear()

    with database() as (amazon, family):
        main = family.start("main", "--scrub-interval=0")  # it would repair the loss
        main.client.put(b"k", b"newest")
        must(ask(main, "restore", "list"))  # waits for the upload
        with missed_segment():
            refused(ask(main, "branch", "fork", "early"), "is missing", "a 404 for the last segment gives no earlier fork")
        must(ask(main, "branch", "fork", "b"))
        with missed_segment():
            now = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
            refused(ask(main, "restore", "--in-place", "--to-time=" + now), "is missing", "nor an earlier restore")
        must(ask(main, "put", "k", "newest of b", "--branch=b"))
        must(ask(main, "branch", "fork", "b/whole"))
        with missed_segment():
            refused(ask(main, "branch", "fork", "b/early"), "is missing", "nor an earlier fork of a branch")
            refused(ask(main, "branch", "merge", "b", "--into=main"), "is missing", "nor a merge without the last write")
    with Amazon() as amazon, AmazonStore(amazon) as store, \
            Fleet("--scrub-interval=0", url=store.plain_url, environment=store.environment, settings=store.settings) as fleet:
        fleet.create("blue", no_auth=True)
        fleet.rest("blue").put("/keys/k", b"newest")
        fleet.create("whole", template="blue", no_auth=True)
        with missed_segment():
            reply = fleet.admin.post("/databases", {"name": "early", "template": "blue", "no_auth": True})
            TAP.ok(reply.status >= 500 and "is missing" in str(reply), "nor an earlier copy of a template", reply)


def unfork():
    with database("a", "a/child") as (amazon, family):
        folder = "%sbranches/%016x-%s/" % (PREFIX, 0, family.branches()["a"]["id"])
        for key in "cluster", "branches/latest":
            amazon.rule("GET /bucket/" + folder + key, amazon.status(404, "NoSuchKey"), ALWAYS)
        refused(family.run("branch", "unfork", "a", "--force"), "is missing", "a 404 does not hide a child from unfork")
        amazon.clear()
        must(family.run("branch", "unfork", "a", "--keep-branches"))
        amazon.rule("GET /bucket/" + folder + "branches/latest", amazon.status(404, "NoSuchKey"), ALWAYS)
        family.run("gc")
        amazon.clear()
        TAP.equal(list(everything(family.start("a/child").client)), [b"k"], "nor from the collector of a removed branch")


def dropped():
    def hide_claim(request):
        """Until a conditional write has run into it."""
        is_hidden = amazon.count("PUT /bucket/%s/fleet" % prefix) == puts
        return request.answer(404, "<Error><Code>NoSuchKey</Code></Error>") if is_hidden else amazon.serve(request)

    with Amazon() as amazon, AmazonStore(amazon) as store, \
            Fleet("--drop-retention=1s", url=store.plain_url, environment=store.environment, settings=store.settings) as fleet:
        prefix = fleet.create("blue", no_auth=True)["url"].split("bucket/")[1]
        fleet.rest("blue").put("/keys/a", b"precious")
        held = amazon.objects[prefix + "/leader-lock"]
        fleet.act("blue", "sleep")
        amazon.objects.update({prefix + "/leader-lock": held, prefix + "/fleet": b"s3://bucket/another"})
        amazon.rule("GET /bucket/%s/fleet" % prefix, hide_claim, ALWAYS)
        puts = amazon.count("PUT /bucket/%s/fleet" % prefix)
        fleet.admin.delete("/databases/blue", force="true")
        wait_for("the decision", lambda: all("problem" in row for row in fleet.admin.items("/databases", dropped=1)))
        TAP.ok(prefix + "/cluster" in amazon.objects and "keeping the data" in fleet.log(),
               "a 404 for its claim does not delete a database that another fleet has taken")


def tools():
    with database() as (amazon, family):
        key = must(family.run("branch", "fork", "--branch-id=c")).strip()
        amazon.is_listed = lambda key: False
        with server(family.store, "--branch-prefix=" + PREFIX, "--branch-checkpoint=" + key) as alias:
            alias.start(wait=False)
            refused((alias.wait(), alias.log()), "is not empty", "a database that is listed as empty does not become an alias")
    with database() as (amazon, family):
        for first in PREFIX + "sst/", max(amazon.objects):
            amazon.is_listed = lambda key, first=first: key < first
            refused(family.run("store", "move", "--to=file://" + family.store.folder + "/target"), "is incomplete",
                    "a move notices a listing that ends before " + first)
    with Amazon() as amazon, Family(AmazonStore(amazon)) as family:
        path = pathlib.Path(family.store.folder, "keys")
        path.touch(0o600)
        path.write_text(os.urandom(32).hex())
        flag = "--object-store-encryption-key-file=%s" % path
        main = family.start("main", flag)
        main.client.put(b"k", b"")
        main.stop()
        for first in PREFIX + "sst/", max(amazon.objects):
            amazon.is_listed = lambda key, first=first: key < first
            refused(family.run("store", "keys", flag), "is incomplete", "so does the count of the keys in use, before " + first)
        amazon.is_listed = lambda key: True
        stale = amazon.objects[PREFIX + "cluster"]
        path.write_text("new:%s\n%s" % (secret := os.urandom(32).hex(), path.read_text()))
        must(family.run("store", "keys", "--reseal", flag))
        path.write_text("new:" + secret)
        amazon.objects[PREFIX + "probe/ages-branches"] = stale
        said = family.run("store", "keys", "--reseal", flag)
        TAP.ok(said[0] == 0, "ages under a key that is gone do not stop a reseal", said)


def probes():
    def fails(instance, name):
        refused((instance.wait(), instance.log()), "does not honour conditions", name)

    for kind, options in ("single server", ()), ("member", ("--peer-listen=127.0.0.1:%d" % t4test.free_port(),)):
        with Amazon() as amazon, AmazonStore(amazon) as store, server(store, *options) as instance:
            retry(start(instance).client.put, b"k")
            instance.stop()
            amazon.conditions = False
            lock = amazon.objects[PREFIX + "leader-lock"]
            instance.start(wait=False)
            fails(instance, "a %s refuses a service that has begun to ignore conditions" % kind)
            TAP.equal(amazon.objects[PREFIX + "leader-lock"], lock, "before it writes the lock")
    with Amazon() as amazon, AmazonStore(amazon) as store, server(store) as instance:
        instance.start().stop()
        store.control("fail put probe/ 1000000 denied")
        TAP.ok(start(instance).client.put(b"k"), "a probe that proves nothing does not prevent a restart")
        amazon.conditions = False
        store.control()
        fails(instance, "but it goes on in the background")


def election():
    def elect(*rules, is_listed=True):
        """The rules begin when the server takes the lock."""
        def begin(handler):
            for rule in rules:
                amazon.rule(*rule)
            amazon.is_listed = lambda key: is_listed or "probe/" in key
            return amazon.serve(handler)

        main.stop()
        amazon.clear()
        amazon.rule("PUT /bucket/%sleader-lock" % PREFIX, begin)
        main.start(wait=False)

    def serves():
        wait_for("a write or an exit", lambda: not main.running() or ask(main, "put", "k", "v")[0] == 0)
        return main.running()

    with database() as (amazon, family):
        main = family.start("main", "--peer-listen=127.0.0.1:%d" % t4test.free_port())
        manifest = "GET /bucket/%smanifest/latest" % PREFIX
        assert serves()
        elect((manifest, amazon.serve), (manifest, amazon.status(404, "NoSuchKey")))
        TAP.ok(serves(), "an elected member outlasts a 404 for the manifest that it has just written", main.log_tail(3))
        elect(("probe/", amazon.serve, ALWAYS), ("PUT /bucket/", amazon.status(503), ALWAYS),
              (" /bucket/" + PREFIX, amazon.status(404, "NoSuchKey"), ALWAYS), is_listed=False)
        wait_for("the refusal", lambda: "older than this data directory" in main.log())
        amazon.is_listed = lambda key: True
        amazon.clear()
        TAP.ok(serves(), "and a store that looks empty", main.log_tail(3))


for part in (election, collector, past, present, unfork, dropped, tools, probes):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
