#!/usr/bin/env python3
"""700_branches.t - branches are independent databases that share files.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

import authtest  # noqa: E402
from branchtest import EAGER, Family, ask, begin, checkpoint, end, everything, fill, must, outgrow, start  # noqa: E402
from clocktest import HOUR, Clock  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from resttest import Rest  # noqa: E402
from storetest import S3Store, metric, until  # noqa: E402


def refused(result, text, name):
    TAP.ok(result[0] != 0 and text in result[1], name, *result)


def does_not_start(server, text, name):
    server.start(wait=False)
    refused((server.wait(60), server.log()), text, name)


def sharing():
    with Family() as family:
        main = family.start("main", *EAGER)
        fill(main)
        revision = checkpoint(main)
        forked = everything(main.client)
        must(family.run("branch", "fork", "a"))
        main.stop()
        seen = len(family.store.requests())
        a = family.start("a", *EAGER)
        TAP.ok(everything(a.client) == forked and a.client.status().header.revision == revision,
               "a branch begins with its parent's keys and revision")
        for _ in range(20):
            checkpoint(a)
        own = sum(family.objects("/sst/").values())
        TAP.ok(metric(a, "t4_checkpoint_folds_total") > 0 and own < 20000,
               "20 checkpoints and their folds copy no shared file", own)
        must(ask(a, "branch", "fork", "b"))
        nested = everything(a.client)
        TAP.equal([line for line in family.store.requests()[seen:]
                   if re.match("(put|remove) (?!branches/[0-9a-f]{16}-)", line)], [], "it writes nothing to its parent")
        refused(ask(a, "branch", "fork", "main/x"), "main", "its server cannot fork the parent")
        start(main)
        TAP.equal(everything(main.client), forked, "the parent has not changed")
        outgrow(main)
        outgrow(a)
        for collector in [family.begin("gc", "--branch=" + name) for name in ("main", "a")]:
            must(end(collector))
        want = everything(a.client)
        a.kill()
        a = family.start("a")
        TAP.equal(everything(a.client), want, "a branch that lost its disk recovers")
        refused(family.run("branch", "unfork", "a"), "has branches: b", "unfork names children")
        refused(family.run("branch", "unfork", "a", "--keep-branches"), "in use", "and a server")
        must(family.run("branch", "unfork", "a", "--keep-branches", "--force"))
        TAP.ok(authtest.outcome(a.client, "KV/Put", key=b"late") != authtest.OK,
               "after --force its server acknowledges nothing")
        a.kill()
        does_not_start(family.server("a"), "was removed", "a removed branch does not start")
        remove_main = "branch", "unfork", "main", "--force", "--keep-branches"
        TAP.equal(Rest(main).delete("/branches/main", force="true", keep_branches="true").status, 409, "REST does not remove main")
        refused(ask(main, *remove_main), "no branch has replaced it", "nor does the command")
        refused(family.run(*remove_main), "no branch has replaced it", "even on the store")
        TAP.equal(authtest.outcome(main.client, "KV/Put", key=b"still"), authtest.OK, "main still takes writes")
        main.stop()
        refused(family.run(*remove_main), "no branch has replaced it", "a stopped main stays too")
        refused(family.run("store", "move", "--to=file://" + family.store.folder + "/moved"),
                "has branches: a", "a move names the branches")
        out = must(family.run("verify", "--deep"))
        TAP.ok("its branches: a" in out and "not an object" not in out, "verify names them", out)
        for words in ("fork heir", "promote heir", "unfork main --keep-branches", "unfork heir --force"):
            must(family.run("branch", *words.split()))
        b = family.start("a/b")
        TAP.equal(everything(b.client), nested, "a branch outlives all its ancestors")
        b.stop()
        must(family.run("verify", "--deep", "--branch=a/b"))
        must(family.run("branch", "unfork", "a/b"))
        TAP.equal((family.objects("sst/"), list(family.objects("branches/"))),
                  ({}, ["branches/latest"]), "the last branch takes their files with it")


def registry():
    with Family() as family:
        refused(family.run("branch", "fork", "a"), "no database", "an empty store has no fork")
        TAP.equal(family.objects(), {}, "and stays empty")
        main = family.start("main", "--checkpoint-interval=100ms")
        first = checkpoint(main)
        main.client.put(b"later")
        main.stop()
        for words, text in ((["../x"], "not valid"), (["main"], "reserved"), (["x" * 64], "not valid"),
                            (["no/x"], "no branch no"), (["x", "--revision=99"], "future"),
                            (["x", "--checkpoint=99"], "no checkpoint"),
                            (["x", "--time=yesterday 14:03"], "did not exist")):
            refused(family.run("branch", "fork", *words), text, "fork refuses %s" % words)
        key = min(family.objects("checkpoint/"))
        TAP.ok("revision %d " % first in must(family.run("branch", "fork", "k", "--checkpoint=" + key)),
               "it forks at a checkpoint")
        path = family.store.path + "/branches+/latest"
        shutil.copy(path, family.store.folder + "/older")
        rivals = [family.begin("branch", "fork", name) for name in "aaabcd"]
        TAP.equal((sorted(end(rival)[0] for rival in rivals), list(family.branches())),
                  ([0, 0, 0, 0, 1, 1], ["main", *"abcdk"]), "concurrent forks get each name once")

        # Nested folders would exceed the length of a key. With users, each fork adds a run,
        # until one of them must fold inherited files.
        name = "a/x"
        must(end(family.begin("branch", "fork", name, "--reset-users", "--new-user-password-file=-"),
                 authtest.password_of("root") + "\n"))
        for _ in range(61):
            name += "/x"
            must(family.run("branch", "fork", name))
        TAP.equal(len(everything(authtest.log_in(family.start(name), "root"))), 2, "a branch at depth 63 runs")

        family.store.control("hold put branches/0")
        seen = len(family.store.requests())
        slow = family.begin("branch", "fork", "slow")
        assert until(lambda: "put branches/latest OK" in family.store.requests()[seen:])
        TAP.ok("nothing deleted" in must(family.run("gc")), "a running fork pauses t4 gc")
        must(family.run("gc", "--drop-holds"))
        family.store.control()
        refused(end(slow), "lost its hold", "a fork fails if its hold was dropped")
        must(family.run("gc"))
        TAP.equal(len(family.objects("inherits")), 67, "t4 gc deletes what failed forks left")

        family.start("b").stop()
        shutil.copy(family.store.folder + "/older", path)
        TAP.ok("out of date" in must(family.run("gc")) and len(family.objects("inherits")) == 67,
               "nothing is deleted if the registry was rolled back")
        os.unlink(path)
        refused(family.run("branch", "fork", "z"), "is missing", "a lost registry is not replaced")
        refused(family.run("branch", "reset", "b"), "is missing", "and does not pass for a database without branches")
        refused(family.run("verify"), "branches/latest", "verify reports it")


def overlaps():
    """Holds one request, and waits for another that must not depend on it."""
    with Family() as family:
        main = family.start("main", *EAGER)
        checkpoint(main)
        main.stop()
        must(family.run("branch", "fork", "a"))

        def sent(pattern):
            return sum(bool(re.match(pattern, line)) for line in family.store.requests()[seen:])

        seen = len(family.store.requests())
        family.store.control("hold get cluster")
        fork = family.begin("branch", "fork", "b")
        TAP.ok(until(lambda: sent("get (leader-lock|manifest/latest)") == 4), "a fork reads its parent in parallel")
        first, *looks, hold = family.store.requests()[seen:seen + 4]
        TAP.equal([first, *sorted(looks), hold], ["get leader-lock OK", "get branches/latest OK", "get leader-lock OK", "put branches/latest OK"],
                  "but only after it has ruled out late uploads and a standby, and has its hold")
        before = set(family.objects("branches/0"))
        family.store.control("hold-answer put branches/0")
        until(lambda: set(family.objects("branches/0")) - before)
        (run,) = set(family.objects("branches/0")) - before  # it holds the record of merges
        family.store.control(*("hold-answer put " + run.split("run/")[0] + name for name in (
            "cluster", "leader-lock", "manifest/", "branches/", "inherits", "checkpoint/")))
        TAP.ok(until(lambda: len(family.objects("branches/0")) == len(before) + 1 + 6),
               "it writes its other objects in parallel")
        TAP.equal(list(family.branches()), ["main", "a"], "and publishes the branch after that")
        family.store.control()
        must(end(fork))

        folder = "branches/%016x-%s/" % (0, family.branches()["b"]["id"])
        seen = len(family.store.requests())
        family.store.control("hold remove " + folder + "probe/")
        b = family.server("b").start(wait=False)
        TAP.ok(until(lambda: sent("list .*/probe/") == 2 and sent("get .*/probe/") == 6),
               "the checks of the probe run in parallel")
        family.store.control()
        b.wait_ready()


def object_path(family, branch, key):
    return "%s/branches+/%016x-%s+/%s" % (family.store.path, 0, family.branches()[branch]["id"], key)


def overtaken():
    with Family() as family:
        family.start("main").stop()
        must(family.run("branch", "fork", "a"))
        lock = "branches/%016x-%s/leader-lock" % (0, family.branches()["a"]["id"])
        seen = len(family.store.requests())
        family.store.control("hold-answer put " + lock)
        unfork = family.begin("branch", "unfork", "a")
        assert until(lambda: must(family.run("gc")) and not family.objects(lock)), family.store.requests()[seen:]
        family.store.control()
        status, text = end(unfork)
        TAP.ok(status == 0 and list(family.branches()) == ["main"], "an unfork succeeds if a collector finishes it first", text)


def expiry():
    clock = Clock()
    with Family() as family:
        family.store.environment = clock.environment
        main = family.start("main", *EAGER)
        main.stop()
        for name, time in ("old", "1ms"), ("used", "1ms"), ("young", "7d"), ("young/old", "1ms"):
            must(family.run("branch", "fork", name, "--expires=" + time))
        used = family.start("used")
        must(family.run("gc", fault=["fault.skew_ms=-3600000"]))
        TAP.equal(len(family.branches()), 5, "one clock alone expires nothing")
        TAP.equal((re.findall(r"expired branch (\S+)", must(family.run("gc", "--dry-run"))), len(family.branches())),
                  (["old", "young/old"], 5), "a dry run names the idle, expired branches, and keeps them")
        must(family.run("gc"))
        TAP.equal(list(family.branches()), ["main", "used", "young"], "t4 gc removes idle, expired branches")
        used.stop()
        must(family.run("branch", "fork", "killed", "--expires=1ms"))
        family.start("killed").kill()
        checkpoint(start(main))
        TAP.ok(until(lambda: "used" not in family.branches()), "so does the parent's server")
        main.stop()
        must(family.run("gc"))
        lock = object_path(family, "killed", "leader-lock")
        os.utime(lock, (1e9, 1e9))
        must(family.run("gc"))
        TAP.ok("killed" in family.branches(), "the time of its lock does not prove that a server is dead")
        clock.advance(2 * HOUR)
        must(family.run("gc"))
        TAP.ok("killed" not in family.branches(), "a killed server keeps its branch only for a while")
        os.unlink(object_path(family, "young", "leader-lock"))
        TAP.equal(family.branches()["young"]["state"], "damaged", "the list shows a damaged branch")
        must(family.run("branch", "unfork", "young", "--force"))
        TAP.equal(list(family.objects("branches/")), ["branches/latest"], "--force removes it")


def new_expiry():
    clock = Clock()
    with Family() as family:
        def expire(name, time):
            return family.run("branch", "set", name, "--expires=" + time)

        def left_after(hours):
            clock.advance(hours * HOUR)
            must(family.run("gc"))
            return list(family.branches())

        family.store.environment = clock.environment
        family.start("main").stop()
        for name, time in ("cut", "7d"), ("kept", "1h"), ("longer", "1h"), ("raced", "7d"):
            must(family.run("branch", "fork", name, "--expires=" + time))
        TAP.equal(must(expire("kept", "never")), "kept never expires\n", "an expiry can be lifted")
        must(expire("longer", "30h"))
        TAP.equal(len(left_after(24)), 5, "or put off")
        must(expire("cut", "1h"))
        TAP.equal(left_after(2), ["main", "kept", "longer", "raced"], "a new expiry counts from the change, however old the branch is")
        TAP.equal(left_after(5), ["main", "kept", "raced"], "a later one comes too")
        refused(expire("kept", "soon"), "not valid", "a bad duration is refused")
        refused(expire("main", "1h"), "main was not forked", "main cannot expire")

        lock = "branches/%016x-%s/leader-lock" % (0, family.branches()["raced"]["id"])

        def collect_until(call, has_reached):
            must(expire("raced", "1h"))
            clock.advance(2 * HOUR)
            seen = len(family.store.requests())
            family.store.control("hold %s %s" % (call, lock))
            gc = family.begin("gc")
            assert until(lambda: has_reached("\n".join(family.store.requests()[seen:]))), family.store.requests()[seen:]
            return gc

        gc = collect_until("head", lambda sent: re.search("get %s OK.*get branches/latest" % lock, sent, re.S))
        must(expire("raced", "never"))
        family.store.control()
        must(end(gc))
        TAP.ok("raced" in family.branches(), "a change that overtakes the removal keeps the branch")
        gc = collect_until("put", lambda sent: re.search("head %s OK.*put branches/latest" % lock, sent, re.S))
        refused(expire("raced", "never"), "has begun", "one that comes too late says so")
        family.store.control()
        must(end(gc))
        TAP.ok("raced" not in family.branches(), "and the branch goes")


def leases_and_alarms(ttl=2):
    """Runs on the built-in store, which lags behind its server."""
    with t4test.T4() as main:
        start(main)
        must(ask(main, "branch", "fork", "empty"))
        for lease in (1, 2):
            main.client.lease_grant(ttl, lease)
        revision = main.client.put(b"k").header.revision
        main.client.call("Maintenance/Alarm", api.AlarmRequest(action=1, memberID=1, alarm=1))
        fork = json.loads(must(ask(main, "branch", "fork", "a", "--json")))
        TAP.equal(fork["fork_revision"], revision, "a live server forks at its exact revision")
        if len(main.client.leases().leases) < 2:  # they may have expired before the fork
            return leases_and_alarms(2 * ttl)
        with t4test.T4(["--branch=a", "--object-store=file://%s/store" % main.data_dir,
                        "--take-over-now"]) as a:
            start(a)
            TAP.equal(list(a.client.call("Maintenance/Alarm", api.AlarmRequest()).alarms), [],
                      "alarms stay behind")
            TAP.equal(a.client.keep_alive().ask(1).TTL, ttl, "an inherited lease can be renewed")
            a.kill()
            start(a)
            TAP.ok(until(lambda: a.client.time_to_live(1).TTL == -1), "then it expires")
            TAP.equal(a.client.time_to_live(2).TTL, ttl, "the other one rests, also after a restart")
        must(end(begin("branch", "fork", "a/b", "--data-dir=" + main.data_dir)))
        main.client.call("Maintenance/Alarm", api.AlarmRequest(action=2, memberID=1, alarm=1))
        fill(main)
        fill(main)
        TAP.ok(until(lambda: ask(main, "branch", "fork", "c") and metric(main, "t4_checkpoints_total") > 0),
               "a fork turns a long log into a checkpoint that branches can share")
        promote = ("branch", "promote", "c", "--data-dir=" + main.data_dir)
        main.restart(crash=False)
        refused(end(begin(*promote)), "in use", "promote notices the server of a built-in store")
        main.stop()
        must(end(begin(*promote, "--force")))
        does_not_start(main, "--branch=c", "and retires that store once it has stopped")


def can_log_in(server, name, password=None):
    return authtest.outcome(server.client, "Auth/Authenticate", name=name,
                            password=password or authtest.password_of(name)) == authtest.OK


def accepts(server, client):
    return authtest.outcome(Client(server.address, token=client.token), "KV/Range",
                            key=b"k") == authtest.OK


def users_and_promotion():
    with Family() as family:
        main = family.start("main")
        root = authtest.enable(main)
        authtest.add_user(root, "fired")
        root.lease_grant(1000, 7)
        past = root.put(b"k", b"1").header.revision
        root.put(b"k", b"2")
        authtest.auth(root, "UserDelete", name="fired")
        must(family.run("branch", "fork", "a", "--revision=%d" % past))
        must(ask(main, "branch", "fork", "own", "--reset-users", "--new-user-password-file=-",
                 "--user=root:" + authtest.password_of("root"), text="other\n"))
        a, own = family.start("a"), family.start("own")
        tester = authtest.log_in(a, "root")
        TAP.equal([accepts(server, client) for server in (main, a) for client in (root, tester)],
                  [True, False, False, True], "a branch and its parent refuse each other's tokens")
        TAP.ok(not can_log_in(a, "fired"), "a fork of the past brings no deleted user back")
        TAP.ok(can_log_in(own, "root", "other") and not can_log_in(own, "root") and
               not can_log_in(main, "root", "other") and not accepts(own, own.client),
               "--reset-users gives the branch its own root password")

        authtest.add_user(tester, "intruder")
        tester.put(b"k", b"new")
        a.stop()
        refused(family.run("branch", "promote", "a"), "in use", "promote needs a stopped parent")
        main.stop()
        family.store.control("fail put branches/latest 9 denied")
        refused(family.run("branch", "promote", "a"), "not finished", "it reports an interruption")
        family.store.control()
        does_not_start(main, "--abort", "the parent then waits")
        must(family.run("branch", "promote", "a", "--abort"))
        root = authtest.log_in(start(main), "root")
        last = [root.put(b"k").header.revision for _ in range(9)][-1]
        family.store.control("hold put branches/latest")
        promotion = begin("branch", "promote", "a", "--force", "--endpoints=" + main.address,
                          "--user=root:" + authtest.password_of("root"))
        assert until(lambda: family.branches()["main"]["state"] == "promoting")
        TAP.ok(authtest.outcome(root, "KV/Put", key=b"k") != authtest.OK, "--force fences the parent")
        family.store.control()
        must(end(promotion))
        main.kill()
        does_not_start(main, "--branch=a", "a replaced parent points to the branch")
        root = authtest.log_in(start(a), "root")
        watch = root.watch_stream()
        watch.created(b"k", start_revision=last + 1)
        TAP.ok(watch.next().compact_revision > last and root.range(b"k").kvs[0].value == b"new",
               "the parent's watchers list again, and find the branch's keys")
        TAP.ok(not can_log_in(a, "intruder") and not accepts(a, tester),
               "users and tokens from the branch do not reach production")
        TAP.ok(until(lambda: root.time_to_live(7).TTL < 1000), "its leases run again")
        refused(family.run("branch", "unfork", "a", "--force"), "stop its server", "no flag removes it while it serves")
        TAP.equal(authtest.outcome(root, "KV/Put", key=b"k"), authtest.OK, "so it still takes writes")
        a.stop()
        refused(family.run("branch", "unfork", "a"), "replaced its parent", "unfork protects it")


def cheap_promotion():
    """The parent is down meanwhile, so the time must not grow with its size."""
    with Family() as family:
        main = family.start("main", *EAGER)
        checkpoint(main)
        must(family.run("branch", "fork", "a"))
        main.stop()
        family.store.control("fail get sst/ 1000 denied")
        status, said = family.run("branch", "promote", "a")
        TAP.ok(status == 0, "a promotion does not read the parent's files", said)


def two_steps():
    with Family(S3Store()) as family:
        family.start("main").client.put(b"k", b"main")
        environment = family.store.environment
        bucket = ["--s3-bucket=bucket", "--s3-region=us-east-1",
                  "--s3-endpoint=" + family.store.server_url]
        source = bucket + ["--s3-prefix=some/prefix/", "--branch-id=experiment"]
        key = must(end(begin("branch", "fork", *source, environment=environment))).strip()
        flags = ["--branch-prefix=some/prefix/", "--branch-checkpoint=" + key]

        def at(prefix, *options):
            return t4test.T4([*bucket, "--s3-prefix=" + prefix, *options], environment)

        with at("some/prefix/experiment/", *flags) as server:
            start(server).client.put(b"own")
            server.stop()
        with at("some/prefix/experiment/", *flags) as server:
            TAP.equal(list(everything(start(server).client)), [b"k", b"own"],
                      "a prefix inside the parent stands for a branch on S3, also after a lost disk")
            server.stop()
        does_not_start(at("some/prefix/experiment/"), "stands for a branch", "its prefix needs the flags")
        does_not_start(at("second/", *flags), "another prefix", "two prefixes cannot share it")
        must(end(begin("branch", "unfork", *source, environment=environment)))
        does_not_start(at("some/prefix/experiment/", *flags), "no branch", "unfork --branch-id removes it")


for part in (sharing, registry, overlaps, overtaken, expiry, new_expiry, leases_and_alarms, users_and_promotion,
             cheap_promotion,
             two_steps):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
