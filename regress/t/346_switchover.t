#!/usr/bin/env python3
"""346_switchover.t - t4 standby: planned switches, their interruption, forced promotions and the way back.

Arguments select cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import json
import os
import re
import pathlib
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import storetest
import t4test
from buckettest import Directory
from clustertest import retry, wait_for
from etcdclient import api
from resttest import Rest
from sitetest import Site, pair, t4

TAP = t4test.Tap()
LATE_UPLOADS = ("--wal-sync-upload=false", "--upload-max-age=10m")


def says(done, status, text, name):
    TAP.ok(done.returncode == status and text in done.stdout, name, done.stdout)


def switch(to, name):
    says(to.command("switchover", "--timeout=100s"), 0, "no write was lost", name)


def refuses_writes(site):
    for server in site.alive():
        try:
            server.client.put(b"refused")
            return False
        except grpc.RpcError:
            pass
    return True


def planned():
    with Site(1, *LATE_UPLOADS, "--start-without-store") as a, Site(1) as b:
        pair(a, b)
        before = a.put(b"kept")
        a.put(b"undone")
        a.ask("restore", "--to=%d" % before, "--in-place")
        address = "127.0.0.1:%d" % t4test.free_port()
        a.ask("branch", "fork", "awake", "--listen=" + address)
        a.ask("branch", "fork", "asleep")
        a.ask("put", "k", "on the branch", "--branch=awake")
        lease = a.first.client.lease_grant(3600).ID
        seen = a.put(b"/w/1", lease=lease)
        a.put(b"/w/2")
        switch(b, "a switchover follows a restore, and writes that are only on a disk")
        TAP.equal(b.put(b"/w/3"), seen + 2, "revisions continue")
        watch = b.first.client.watch_stream()
        watch.created(b"/w/", b"/w0", start_revision=seen + 1)
        TAP.equal([event.kv.key for _, event in watch.events(2)], [b"/w/2", b"/w/3"], "a watch resumes")
        watch.cancel()
        TAP.ok(b.first.client.time_to_live(lease).TTL > 3000 and not b.first.client.range(b"undone").kvs,
               "the lease and the restore are there")
        TAP.ok("on the branch" in b.ask("get", "k", "--branch=awake") and b.ask("put", "k", "woken", "--branch=asleep"),
               "so are the branches")
        TAP.ok(a.has(b"/w/3") and refuses_writes(a), "the old primary follows")
        says(t4("branch", "fork", "no", "--object-store=" + a.url), 1, "is a standby", "no command changes its store")
        TAP.ok(int(a.line("branches+/latest", "counter")) <= int(b.line("branches+/latest", "counter")),
               "... not even for a moment, which would put its registry ahead")
        says(b.command("switchover"), 0, "already the primary", "a repetition changes nothing")
        says(b.command("switchover", "--abort"), 1, "too late", "nor does a late abort")

        files = {path: path.stat().st_ino for path in (a.path / "sst+").iterdir()}
        switch(a, "the way back is the same command")
        TAP.ok(a.put(b"back") == seen + 3 and "woken" in a.ask("get", "k", "--branch=asleep"), "... and loses nothing")
        TAP.ok(files and all(path.stat().st_ino == inode for path, inode in files.items()), "... nor copies anything again")
        TAP.equal(a.damage() + b.damage() + b.damage("--branch=asleep"), "", "both stores are intact")
        a.first.stop()
        TAP.ok(wait_for("the address", lambda: "on the branch" in t4("get", "k", "--consistency=s", "--endpoints=" + address).stdout),
               "a branch has its address at the other site too")


def over_rest():
    def post(site, action, body=None):
        return Rest(site.first).post("/standby:" + action, body)

    with Site(1) as a, Site(1, "--audit-log=audit.log", "--audit-reads=false") as b, concurrent.futures.ThreadPoolExecutor() as pool:
        pair(a, b)
        a.has(b"first")  # it has just restarted
        TAP.equal([post(a, "switchover").problem, post(b, "abort")], ["conflict", {"changed": False}],
                  "over REST, a primary refuses a switchover, and an idle standby has nothing to abort")
        b.link.control("fail put site 1000 denied")
        TAP.equal([post(b, "switchover", {"timeout": 600}).problem, b.line("site", "role")], ["unknown-outcome", "taking"],
                  "one that can neither go on nor be undone has an unknown outcome")
        b.link.control("hold put site")
        a.put(b"last")
        both = concurrent.futures.as_completed([pool.submit(post, b, "switchover", {"timeout": 600}) for _ in range(2)])
        TAP.equal(next(both).result().problem, "limit-reached", "a server runs one at a time")
        b.link.control()
        TAP.equal(next(both).result(), {"changed": True}, "a repetition finishes it, and is answered before the server reopens")
        TAP.ok(b.put(b"after") and b.has(b"last") and a.has(b"after"), "... and the roles are swapped without loss")
        TAP.equal([post(b, "switchover"), post(b, "abort").problem], [{"changed": False}, "conflict"], "afterwards, nothing changes")
        log = pathlib.Path(b.first.directory, "audit.log")
        TAP.ok(wait_for("the audit log", lambda: "abort_standby_switchover" in log.read_text()) and "switch_to_standby" in log.read_text(),
               "the audit log has both requests")
        t4("branch", "fork", "side", "--object-store=" + b.url)
        with t4test.T4(["--object-store=" + b.url, "--branch=side"]) as server:
            TAP.equal(Rest(server.start()).post("/standby:switchover").status, 403, "a branch's own server has no say in it")


def promoted_over_rest():
    def serve_heir(site):
        shutil.rmtree(site.first.data_dir)
        site.first.options.append("--branch=heir")
        site.first.start(wait=False)

    with Site(1) as a, Site(1) as b:
        a.launch().put(b"first")
        a.first.stop()
        for action in "fork", "promote":
            t4("branch", action, "heir", "--object-store=" + a.url).check_returncode()
        serve_heir(a)
        a.put(b"last")
        b.first.options.append("--branch=typo")
        b.launch(a)
        TAP.ok(b.first.wait(120) == 1 and "typo" in b.first.log_tail(1), "a standby refuses a branch that the primary lacks", b.first.log())
        b.first.options.remove("--branch=typo")
        shutil.rmtree(b.path)
        serve_heir(b)
        wait_for("its verdict", lambda: not b.first.running() or "INFO ready" in b.first.log())
        TAP.ok(b.first.running() and b.has(b"last"), "on an empty store, it waits for the copy of its branch", b.first.log())
        TAP.equal(Rest(b.first).post("/standby:switchover", {"timeout": 600}), {"changed": True},
                  "the server of a branch that has replaced main can switch over")


def late_fork():
    with Site(1) as a, Site(1) as b:
        pair(a, b)
        for old, new, name in (a, b, "the first fork"), (b, a, "a later fork"):
            with storetest.Store(old.url) as slow, concurrent.futures.ThreadPoolExecutor() as pool:
                slow.control("hold put branches/latest")
                fork = pool.submit(t4, "branch", "fork", "late", *slow.options(), "--object-store-timeout=5m")
                wait_for("its look at the lock", lambda: any("leader-lock" in line for line in slow.requests()))
                switch(new, name + " stalls across a switchover")
                slow.control()
                says(fork.result(), 1, "is a standby", "... and fails")
            old.first.stop()
            new.put(name.encode())
            old.first.start(wait=False)
            TAP.ok(old.has(name.encode()), "... and the copying goes on")
            if old is a:
                b.ask("branch", "fork", "side")
        switch(b, "the registries agree again")


def late_collector():
    with Site(1) as a, Site(1) as b:
        pair(a, b)
        a.first.stop()
        switch(b, "a stopped primary switches over")
        objects, counter = Directory(a.url), int(a.line("manifest+/latest", "counter"))
        text = objects.get("manifest/latest").rpartition(b"crc ")[0].replace(b"\ncounter %d\n" % counter, b"\ncounter %d\n" % (counter + 20))
        objects.put("manifest/latest", text + b"crc %08x\n" % t4test.crc32c(text))
        b.put(b"later")
        a.first.start(wait=False)
        TAP.ok(a.has(b"later"), "... and copies on, although its garbage collector has swapped the manifest afterwards")


def moved():
    with Site(1) as a, Site(1) as b, storetest.DirStore() as new:
        a.first.options.append("--next-object-store=" + new.plain_url)
        pair(a, b)
        Directory(a.url).put("probe/sizes", b"")
        a.ask("store", "move", "--online", "--to=" + new.plain_url)
        TAP.ok(Directory(new.plain_url).list("probe/sizes"), "an online move keeps what the branches' quota has counted")
        shutil.rmtree(a.path)
        b.first.stop()
        b.first.options = [word.replace(a.url, new.plain_url) for word in b.first.options]
        b.first.start(wait=False)
        wait_for("the new URL", lambda: b.line("site", "other").endswith(new.plain_url))
        says(t4("standby", "switchover", "--object-store=" + b.url), 0, "no write was lost", "a moved primary switches without a restart")
        TAP.ok(b.put(b"moved") and a.has(b"moved"), "... and follows in its new store")


def interrupted():
    def until_marked(to, *words):
        to.far.control("hold-answer put leader-lock")
        return to.killed("switchover", *words)

    def is_marked(site):
        return site.line("leader-lock", "move") == "standby"

    with Site(1) as a, Site(1) as b:
        pair(a, b)
        b.far.control("hold put site")
        with b.killed("switchover"):
            b.becomes("taking")
        says(b.command("switchover", "--abort"), 0, "aborted", "an abort before the primary knows")

        a.put(b"last")
        b.has(b"last")
        change = b.line("site", "change")
        b.near.control("hold-answer put site")
        with b.killed("switchover", "--timeout=1s"):
            wait_for("the question", lambda: b.line("site", "change") != change)
        TAP.ok(b.becomes("standby"), "the standby gives up a command that has died there")

        b.link.control("outage")
        a.put(b"not copied")
        says(b.command("switchover", "--timeout=1s"), 1, "not caught up", "a standby that lags does not stop the primary")
        b.link.control()

        # With the primary stopped, the command writes its lock only to mark it.
        a.first.stop()
        b.far.control("hold put leader-lock")
        with b.killed("switchover", "--timeout=10m") as late:
            a.becomes("yielding")
            done = t4("standby", "switchover", "--abort", "--object-store=" + b.url, "--standby-of=" + a.url)
            b.far.control()
            TAP.ok(done.returncode == 0 and late.wait(100) == 1 and not is_marked(a), "a mark that follows the abort fails",
                   done.stdout)

        with until_marked(b, "--timeout=10m"):
            wait_for("the mark", lambda: is_marked(a))
        a.first.start(wait=False)
        wait_for("the server to wait", lambda: "switchover" in a.first.page("/readyz")[1])
        TAP.ok(refuses_writes(b) and b.command("switchover", "--abort").returncode == 0 and a.put(b"aborted"),
               "an abort after the mark gives the primary back")

        b.has(b"aborted")
        b.far.control("hold put site")
        with b.killed("switchover"):
            b.becomes("taking")
        b.far.control("hold-answer put site")
        with b.killed("switchover", "--timeout=2s"):
            wait_for("the primary to be asked", lambda: a.line("site", "change") == b.line("site", "change"))
        TAP.ok(b.becomes("standby") and a.put(b"abandoned"), "the servers undo a switchover that nobody finishes")

        a.first.stop()
        with until_marked(b, "--timeout=10m"):
            wait_for("the mark", lambda: is_marked(a))
        b.far.control("hold-answer put site")
        with b.killed("switchover"):
            a.becomes("standby")
        TAP.ok(b.put(b"decided") and b.has(b"abandoned"), "a repetition continues, and the servers finish a decided one")

        shutil.rmtree(a.first.data_dir)
        a.first.options = [word for word in a.first.options if not word.startswith("--standby-of")]
        a.first.start(wait=False)
        TAP.ok(a.has(b"decided") and refuses_writes(a), "an empty disk learns its role from the store")
        for faults in a.near, a.far:
            faults.control("fail put site 2 after", "fail put leader-lock 1 after")
        switch(a, "lost answers do no harm")


def clusters():
    with Site(3, "--elections=majority", "--upload-max-age=1s") as a, Site(2, "--upload-max-age=1s") as b:
        def has_voters():
            return any(server.status().get("voters") == 3 for server in a.alive())

        pair(a, b, is_named=False)
        wait_for("the voters", has_voters)
        a.ask("branch", "fork", "side")
        for old, new, name in (a, b, "voters that know of no standby"), (b, a, "members"):
            old.ask("put", "k", name, "--branch=side")
            load = storetest.Load(old.first.address, name, writers=2)
            load.wait(20)
            load.slow_down_after(100)
            switch(new, name + " switch over under load")
            load.finish()
            load.join()
            TAP.ok(new.put(name.encode()) < 2**30 and not retry(lambda: [load.missing(new.first.client)])[0] and
                   name in new.ask("get", "k", "--branch=side"), "... without a loss or a jump")
            TAP.ok(old.has(name.encode()) and refuses_writes(old), "... and all of them follow")

        wait_for("the voters", has_voters)
        a.put(b"voted")
        b.has(b"voted")
        says(b.command("promote", "--force"), 0, "is fenced", "a promotion fences a site that it can reach")
        TAP.ok(b.put(b"promoted") > 2**44 and [server.wait(120) for server in a.servers] == [1] * 3,
               "the voters exit, and the standby leads without them")


def forced():
    with Site(1, *LATE_UPLOADS) as a, Site(1) as b, Site(1) as again:
        def put_in_store(key):
            a.first.client.call("KV/Put", api.PutRequest(key=key), metadata=[("t4-durability", "object")])

        pair(a, b)
        a.ask("branch", "fork", "side")
        put_in_store(b"copied")
        b.has(b"copied")
        wait_for("the branch's copy", lambda: b"side" in (b.path / "branches+/latest").read_bytes())
        for link in a.link, b.link, b.far:
            link.control("outage")
        for key in b"in-store-1", b"in-store-2", b"in-store-3", b"in-store-4", b"in-store-5", b"in-store-6":
            put_in_store(key)
        says(b.command("promote"), 1, "would lose", "without --force, a promotion only says what it would lose")
        TAP.ok(refuses_writes(b), "... and changes nothing")

        b.first.stop()
        (b.path / "site").unlink()
        b.near.control("hold put branches/0")
        with b.killed("promote", "--force"):
            wait_for("main to open", lambda: b.line("leader-lock", "promoted-index"))
        says(t4("recover", b.url), 0, "that the old site has", "t4 recover says what the unfinished promotion gives up")
        b.far.control("outage")
        manifest, = b.path.glob("branches+/*/manifest+/latest")
        intact = manifest.read_bytes()
        manifest.write_bytes(b"damaged")
        says(b.command("promote", "--force"), 0, "skipping a damaged", "a promotion resumes, despite a lost role and a damaged branch")
        manifest.write_bytes(intact)
        says(b.command("promote", "--force"), 0, "not fenced", "... and says that it cannot reach the old site")
        last = max((a.path / "wal+").iterdir())
        shutil.copy(last, b.path / "wal+")  # a late request of the copier
        TAP.equal(b.damage(), "", "a late segment is not damage")
        b.first.start(wait=False)
        old = a.put(b"on-disk")
        a.ask("put", "on-branch", "v", "--branch=side")
        TAP.ok(2**44 < b.put(b"promoted") < 2**45 and not b.first.client.prefix(b"in-store").kvs, "revisions jump once")
        TAP.ok(json.loads(b.ask("put", "k", "v", "--branch=side", "-wjson"))["header"]["revision"] > 2**44, "... on branches too")
        watch = b.first.client.watch_stream()
        watch.created(b"k", start_revision=old + 1)
        TAP.ok(watch.next().compact_revision > old, "a watch from the old site must list again")
        (b.path / "site").unlink()
        wait_for("the lost role", (b.path / "site").exists)
        TAP.ok(json.loads(b.command("status", "--json").stdout)["must_fence"], "the status shows the unfenced site")

        b.link.control()
        b.far.control()
        TAP.ok(a.first.wait(120) == 1 and "fenced" in a.first.log(), "it stops when the partition heals")
        wait_for("the end of the warning", lambda: b.line("site", "must-fence") == "0")
        TAP.equal(a.first.start(wait=False).wait(120), 1, "... and does not start again")

        saved = os.path.join(a.first.directory, "saved")
        says(b.command("rejoin", "--save-to=" + saved), 1, "old primary", "the new primary cannot rejoin")
        done = a.command("rejoin", "--data-dir=" + a.first.data_dir, "--save-to=" + saved, "--to=" + again.url)
        text = "".join(t4("wal", "export", "--file=" + entry.path).stdout for entry in os.scandir(saved))
        TAP.ok([text.count(key) for key in ("copied", "in-store", "on-disk", "on-branch")] == [0, 6, 1, 1],
               "rejoin saves exactly the lost writes", done.stdout, text)
        again.launch(b).has(b"promoted")
        switch(again, "the old site takes over again")
        for n in range(6):  # past the slot of the late segment
            again.put(b"home %d" % n)
        TAP.ok(b.has(b"home 5") and b.damage() + again.damage() == "", "... and the other follows its new prefix")


def rejoin_after_restore():
    with Site(1) as a, Site(1) as b:
        pair(a, b, is_named=False)
        before = a.put(b"kept")
        a.put(b"undone")
        b.has(b"undone")
        for link in b.link, b.far:
            link.control("outage")
        b.command("promote", "--force")
        a.ask("restore", "--to=%d" % before, "--in-place")
        a.first.stop()
        done = a.command("rejoin", "--save-to=%s/saved" % a.first.directory)
        TAP.ok("it lacks the entries" in done.stdout and "found no entries" not in done.stdout and "t4 inspect" in done.stdout,
               "rejoin names a change that no log has, and says where its result is", done.stdout)
        newest = re.search(r"^window.* to (\d+)$", t4("restore", "list", "--object-store=" + a.url).stdout, re.M)[1]
        text = t4("inspect", "list", "--object-store=" + a.url, "--rev=" + newest).stdout
        TAP.ok("kept" in text and "undone" not in text, "... and that command shows it", text)


def rejoin_after_collection():
    with Site(1, "--checkpoint-interval=100ms", "--history-retention=0") as a, Site(1) as b:
        pair(a, b, is_named=False)
        for link in b.link, b.far:
            link.control("outage")
        b.command("promote", "--force")
        a.put(b"collected")
        a.first.stop()
        old_disk = shutil.copytree(a.first.data_dir, a.first.data_dir + "-old")
        a.first.start()
        wait_for("the collection", lambda: a.put(b"filler") and int(a.line("manifest+/latest", "archive-index")) > 2)
        a.put(b"last")
        a.first.stop()
        saved = os.path.join(a.first.directory, "saved")
        done = a.command("rejoin", "--data-dir=" + old_disk, "--save-to=" + saved)
        TAP.ok(any("collected" in t4("wal", "export", "--file=" + entry.path).stdout for entry in os.scandir(saved)),
               "rejoin takes from a disk that stopped earlier what the store has collected", done.stdout)


def files_in_transit():
    def manifest(site, name):
        return int(site.line("manifest+/latest", name) or 0)

    with Site(1, "--checkpoint-interval=100ms") as a, Site(1, "--checkpoint-interval=100ms") as b:
        pair(a, b, is_named=False)
        wait_for("a checkpoint", lambda: manifest(b, "revision"))
        b.link.control("hold get sst/")
        for n in range(70):
            a.put(b"k%d" % n)
        wait_for("archives beyond the checkpoint", lambda: manifest(b, "floor-slot") > manifest(b, "place-slot"))
        b.has(b"k69")
        b.command("promote", "--force")
        revision = b.put(b"promoted")
        wait_for("a new checkpoint", lambda: manifest(b, "revision") >= revision)
        TAP.ok(b.damage() == "" and b.first.client.prefix(b"k").count == 70, "a promotion needs no checkpoint that is on its way")


def lost_bucket():
    with Site(1) as a, Site(1) as b:
        pair(a, b, is_named=False)
        says(a.command("promote", "--force"), 1, "not a standby", "only a standby can be promoted")
        a.first.kill()
        shutil.rmtree(a.path)
        a.path.mkdir()
        says(b.command("promote", "--force"), 0, "not fenced", "an empty store proves nothing about its servers")
        TAP.ok(b.put(b"promoted") and b.has(b"first") and a.first.start(wait=False).wait(120) == 1, "... but none starts on it")
        b.command("promote", "--force", "--no-fence")
        TAP.equal(b.line("site", "must-fence"), "0", "the operator can give up a site")


def old_disk():
    with Site(1) as a, Site(1) as b:
        pair(a, b)
        a.put(b"before")
        a.first.stop()
        os.rename(a.first.data_dir, shelf := a.first.data_dir + "-shelf")
        a.first.start(wait=False)
        a.put(b"on the new disk")
        switch(b, "a switchover leaves an old disk on the shelf")
        b.put(b"after")
        a.first.stop()
        for path in a.path, a.first.data_dir:
            shutil.rmtree(path)
        a.path.mkdir()
        os.rename(shelf, a.first.data_dir)
        done = t4("store", "reseed", "--data-dir=" + a.first.data_dir, "--to=" + a.url, "--accept-loss")
        assert done.returncode == 0, done.stdout
        server = a.first.start(wait=False)
        wait_for("its decision", lambda: not server.running() or server.is_ready())
        TAP.ok(not server.running() and "is fenced" in server.log_tail(1),
               "a store that this disk has re-seeded does not become a second primary", server.log_tail())
        TAP.ok(b.put(b"still") and b.has(b"after"), "... and the real one goes on")


def sealed():
    with Site(1) as a, Site(1) as b:
        key = a.path.parent / "key"
        key.write_text("1:" + os.urandom(32).hex())
        key.chmod(0o600)
        for site in a, b:
            site.seal(key)
        pair(a, b)
        switch(b, "sealed stores switch over")
        b.put(b"sealed")
        a.has(b"sealed")
        says(a.command("promote", "--force"), 0, "is fenced", "... and are promoted")
        TAP.ok(a.put(b"promoted") and b"primary" not in (a.path / "site").read_bytes(), "... and stay sealed")
        rejoin = ["rejoin", "--to=file://%s-2" % b.path, "--save-to=%s-lost" % b.path]
        says(b.command(*rejoin), 1, "is sealed, but", "rejoin makes no plain standby of a sealed store")
        says(b.command(*rejoin, "--standby-unsealed"), 0, "start this site's servers", "... unless a flag asks for that")


def unsealed():
    with Site(1) as a, Site(1) as b:
        key = a.path.parent / "key"
        key.write_text("1:" + os.urandom(32).hex())
        key.chmod(0o600)
        a.seal(key)
        a.launch().put(b"first")
        server = b.first
        server.options.append("--standby-plugin-option=seal.key_file=%s" % key)
        b.launch(a)
        wait_for("its decision", lambda: not server.running() or server.is_ready())
        TAP.ok(not server.running() and "--standby-unsealed" in server.log_tail(1) and not any(b.path.glob("[!.]*")),
               "a standby of a sealed store refuses a plain prefix, and leaves it empty", server.log_tail())
        server.kill()
        server.options.append("--standby-unsealed")
        server.start(wait=False)
        TAP.ok(b.has(b"first") and "not encrypted" in server.log(), "... unless a flag asks for that")
        server.stop()
        server.options.remove("--standby-unsealed")
        a.put(b"second")
        server.start(wait=False)
        wait_for("a round", lambda: "cannot copy" in server.log() or server.client.range(b"second", serializable=True).kvs)
        TAP.ok(b.has(b"first") and not server.client.range(b"second", serializable=True).kvs,
               "without the flag, an existing plain standby serves what it has, and copies no more")
        TAP.ok(wait_for("the report", lambda: "is sealed, but" in t4("standby", "status", "--object-store=" + b.url).stdout),
               "... and its status says why")
        said = t4("doctor", "--endpoints=" + server.address, "--command-timeout=100s").stdout
        TAP.ok("in plain text" in said and "--object-store-encryption-key-file" in said, "... and doctor what to do", said)


for case in (planned, over_rest, promoted_over_rest, late_fork, late_collector, moved, interrupted, clusters, forced, files_in_transit,
             rejoin_after_restore, rejoin_after_collection, lost_bucket, old_disk, sealed, unsealed):
    if case.__name__ in sys.argv or len(sys.argv) == 1:
        case()
TAP.done()
