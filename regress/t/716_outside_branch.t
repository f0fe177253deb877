#!/usr/bin/env python3
"""716_outside_branch.t - a branch in a store of its own only reads its parent.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

import authtest  # noqa: E402
from branchtest import EAGER, ask, checkpoint, everything, fill, must, outgrow, start  # noqa: E402
from outsidetest import Prefixes  # noqa: E402
from resttest import Rest  # noqa: E402
from storetest import metric, until  # noqa: E402

WRITTEN_IN_ORDER = ["checkpoint", "branches", "manifest", "leader-lock", "cluster"]


def refused(result, text, name):
    TAP.ok(result[0] != 0 and text in result[1], name, *result)


def does_not_start(server, text, name):
    server.start(wait=False)
    refused((server.wait(60), server.log()), text, name)


def production(stores, *options):
    main = stores.start("prod", *EAGER, *options)
    fill(main)
    checkpoint(main)
    main.client.put(b"tail", b"only in the log")
    return main, everything(main.client)


def fork(stores, main, name="ci", *options):
    return ask(main, "branch", "fork", name, "--into=" + stores.url(name), *stores.options, *options)


def branches(main):
    return {row["name"]: row for row in map(json.loads, must(ask(main, "branch", "list", "--json")).splitlines())}


def after_lost_disk(stores, server, *options):
    server.kill()
    return stores.start("ci", *options)


def life():
    with Prefixes() as stores:
        main, forked = production(stores)
        TAP.ok("t4 run with --object-store=" + stores.url("ci") in must(fork(stores, main)), "a fork says how to serve it")
        TAP.ok(stores.files("ci", "sst/") == {}, "it copies no data")
        listed = branches(main)["ci"]
        TAP.ok(listed["state"] == "outside" and "endpoints" not in listed, "the parent lists it, but gives it no endpoint", listed)
        for words in (("put", "--branch=ci", "k", "v"), ("branch", "fork", "ci/x"), ("branch", "reset", "ci")):
            refused(ask(main, *words), "store of its own", "the parent refuses t4 " + " ".join(words))
        refused(stores.run("prod", "branch", "promote", "ci", "--force"), "store of its own", "it cannot replace its parent")
        does_not_start(stores.server("prod", "--branch=ci"), "store of its own", "nor be served from the parent's store")
        refused(ask(main, "branch", "fork", "again", "--into=" + stores.url("ci")), "not empty", "a second fork needs its own prefix")
        refused(ask(main, "branch", "fork", "again", "--into=" + stores.url("prod")), "overlaps", "which is not the parent's")
        refused(fork(stores, main, "again", "--parent-store=" + stores.url("none")), "could not begin", "a fork may fail half-way")
        TAP.equal(list(branches(main)), ["main", "ci"], "and leaves no branch behind")
        main.stop()

        before = stores.files("prod")
        job = stores.start("ci", *EAGER)
        TAP.equal(everything(job.client), forked, "the branch begins with its parent's keys")
        for _ in range(20):
            checkpoint(job)
        own = sum(size for size, _ in stores.files("ci", "sst/").values())
        TAP.ok(metric(job, "t4_checkpoint_folds_total") > 0 and own < 20000, "its folds copy no inherited file", own)
        must(ask(job, "branch", "fork", "child"))
        TAP.ok("only in the log" in must(ask(job, "get", "--branch=child", "tail")), "its own branches read the parent too")
        refused(fork(stores, job, "deeper"), "must stay in that store", "but they stay in its store")
        must(ask(job, "branch", "reset", "main"))
        TAP.equal({key: kv[0] for key, kv in everything(job.client).items()}, {key: kv[0] for key, kv in forked.items()},
                  "it can be reset to its fork")
        job.client.put(b"job", b"1")
        must(stores.run("ci", "gc"))
        must(stores.run("ci", "verify"))
        TAP.ok(stores.files("prod") == before, "none of that has changed the parent's store")

        outgrow(start(main))
        must(stores.run("prod", "gc"))
        must(stores.run("prod", "verify"))
        TAP.ok(b"job" not in everything(main.client), "production does not see its writes")
        want = everything(job.client)
        job = after_lost_disk(stores, job)
        TAP.equal(everything(job.client), want, "it survives a lost disk after its parent has collected garbage")

        main.stop()
        job.stop()
        os.rename(stores.folder / "prod", stores.folder / "moved")
        does_not_start(stores.server("ci"), "--parent-store", "after the parent has moved, a start says what to do")
        job = stores.start("ci", "--parent-store=" + stores.url("moved"))
        TAP.equal(everything(job.client), want, "which works")

        said = must(stores.run("ci", "branch", "detach", "--parent-store=" + stores.url("moved")))
        shutil.rmtree(stores.folder / "moved")
        job = after_lost_disk(stores, job)
        TAP.equal(everything(job.client), want, "a branch that was detached while it ran needs no parent")
        TAP.ok("only in the log" in must(ask(job, "get", "--branch=child", "tail")), "nor do its branches", said)
        must(stores.run("ci", "verify"))
        refused(stores.run("ci", "branch", "detach"), "is not a branch", "it is an ordinary database")


def family():
    """Both stores have a main, which the record of merges must not confuse."""
    with Prefixes() as stores:
        main = stores.start("prod")
        must(ask(main, "branch", "fork", "a"))
        for number in range(10):
            main.client.put(b"p%d" % number)
        must(ask(main, "branch", "merge", "main", "--into=a"))
        must(ask(main, "branch", "fork", "a/ci", "--into=" + stores.url("ci")))
        refused(ask(main, "branch", "fork", "nested", "--into=" + stores.url("prod/ci")), "overlap", "a branch cannot begin inside its parent")
        must(stores.run("prod", "verify"))
        job = stores.start("ci")
        must(ask(job, "branch", "fork", "child"))
        job.client.put(b"z")
        for key in "first", "second":
            must(ask(job, "put", "--branch=child", key, "1"))
            must(ask(job, "branch", "merge", "child", "--into=main"))
        want = everything(job.client).keys()
        TAP.ok({b"p0", b"z", b"first", b"second"} <= want, "merges within an outside branch keep both sides' keys", want)

        must(ask(job, "branch", "merge", "main", "--into=child"))
        job.stop()
        must(stores.run("ci", "branch", "promote", "child"))
        must(stores.run("ci", "branch", "detach"))
        main.stop()
        shutil.rmtree(stores.folder / "prod")
        TAP.equal(everything(stores.start("ci", "--branch=child").client).keys(), want, "it can be detached after a promotion")


def secrets():
    with Prefixes(scheme="seal+file") as stores:
        keys = stores.folder / "keys"
        keys.touch(0o600)
        keys.write_text("one:" + "1a" * 32)
        stores.options.append(f"--object-store-encryption-key-file={keys}")
        main, forked = production(stores)
        TAP.ok("tokens" not in must(fork(stores, main)), "a fork of a database without users has no warning")
        authtest.enable(main)
        main.stop()
        said = must(stores.run("prod", "branch", "fork", "users", "--into=" + stores.url("users")))
        TAP.ok("tokens" not in said, "nor has one with users, because the job gets no key that signs tokens", said)
        os.rename(stores.folder / "prod", stores.folder / "moved")
        job = stores.start("ci", f"--parent-store=file://{stores.folder}/moved")
        TAP.equal(everything(job.client), forked, "the new URL of a sealed parent needs no seal+")


def expiry():
    """The parent does not ask the branch, whose server then saves what it has."""
    with Prefixes() as stores:
        main, forked = production(stores)
        must(fork(stores, main, "ci", "--expires=1h"))
        must(fork(stores, main, "unused"))
        job = stores.start("ci", "--scrub-interval=1s", "--checkpoint-interval=100ms")
        TAP.equal(everything(job.client), forked, "a branch that expires is served")
        assert until(lambda: metric(job, "t4_hydration_done_bytes") >= metric(job, "t4_hydration_bytes"))
        must(ask(main, "branch", "set", "ci", "--expires=1ms"))
        must(ask(main, "branch", "unfork", "unused"))
        TAP.ok(until(lambda: stores.run("prod", "gc")[0] == 0 and list(branches(main)) == ["main"]),
               "it expires in its parent, although its server runs")
        outgrow(main)
        must(stores.run("prod", "gc"))
        does_not_start(stores.server("unused"), "expired there", "an empty disk is told why the files are gone")
        refused(stores.run("unused", "branch", "detach"), "was not detached", "and that branch cannot be detached")
        TAP.ok(until(lambda: stores.run("ci", "branch", "detach")[0] == 0), "a running server saves its keys in its own store",
               job.log_tail())
        TAP.equal(everything(after_lost_disk(stores, job).client), forked, "so it survives a lost disk")


def two_steps():
    with Prefixes() as stores:
        main, forked = production(stores)

        def flags(name):
            key = must(stores.run("prod", "branch", "fork", "--branch-id=" + name)).strip()
            return "--branch-prefix=prod/", "--branch-checkpoint=" + key

        new, used = flags("ci"), flags("used")
        must(ask(main, "put", "--branch=used", "used", "1"))
        made = Rest(main).post("/branches", {"name": "rest", "outside": True})
        main.stop()
        before = stores.files("prod")
        job = stores.start("ci", *new)
        job.client.put(b"job", b"1")
        TAP.ok("standby and backups do not cover it" in job.log(), "the first start of the two-step form warns")
        for options in (new, ()):
            job = after_lost_disk(stores, job, *options)
            TAP.ok(list(everything(job.client)) == sorted([*forked, b"job"]) and "do not cover" not in job.log(),
                   f"a later start with {len(options)} flags finds its writes")
        by_rest = "--branch-prefix=" + made["parent_store"], "--branch-checkpoint=" + made["checkpoint"]
        does_not_start(stores.server("ci", *by_rest), "not empty", "another fork cannot take its prefix")
        TAP.equal(everything(stores.start("rest", *by_rest).client), forked, "a REST fork begins at its first start")
        TAP.ok(stores.files("prod") == before, "none of them has written to the parent")
        refused(stores.run("prod", "branch", "promote", "ci"), "another store", "its stale fork does not replace production")
        TAP.ok(b"used" in everything(stores.start("used", *used).client), "a branch that has writes in its parent stays there")

        for number, first_missing in enumerate(WRITTEN_IN_ORDER):
            must(stores.run(first_missing, "branch", "list", *new))
            for key in WRITTEN_IN_ORDER[number:]:
                for path in (stores.folder / first_missing).glob(key + "*"):
                    (shutil.rmtree if path.is_dir() else os.unlink)(path)
            TAP.equal(everything(stores.start(first_missing, *new).client), forked,
                      f"a start that ended before it wrote {first_missing} is continued")

    with Prefixes() as stores:
        main, forked = production(stores, "--data-format=test-5")
        refused(fork(stores, main), "needs data format 6", "--into needs format 6")
        key = must(stores.run("prod", "branch", "fork", "--branch-id=ci")).strip()
        job = stores.start("ci", "--branch-prefix=prod/", "--branch-checkpoint=" + key)
        TAP.ok(everything(job.client) == forked and list(stores.files("ci")) == ["alias"],
               "in an older format, the two-step form keeps the branch in its parent", stores.files("ci"))


for part in (life, family, secrets, expiry, two_steps):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
