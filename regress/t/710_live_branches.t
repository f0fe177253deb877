#!/usr/bin/env python3
"""710_live_branches.t - a fork is live at once, and the recipes for branches work on live ones.

711_selectors.t has the ways to select a branch, and 713_branch_cluster.t failures in a cluster.
Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import json
import os
import pathlib
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import storetest  # noqa: E402
import t4test  # noqa: E402
from clustertest import Cluster  # noqa: E402
from etcdclient import api  # noqa: E402
from fleettest import Fleet  # noqa: E402
from resttest import Rest  # noqa: E402
from running import Running  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}
QUICK = ["--leadership-lease=1s", "--bcrypt-cost=4"]
SMALL = [*QUICK, "--segment-size=1MiB"]  # each branch that wakes allocates two segments


def t4(server, line, **variables):
    variables = dict(CLEAN, T4_ENDPOINTS=server.address, **variables)
    return subprocess.run([t4test.T4.binary, *shlex.split(line)], capture_output=True, text=True, timeout=120,
                          env=variables, input="")


def must(server, line):
    done = t4(server, line)
    assert done.returncode == 0, (line, done.stderr, server.log_tail())
    return done.stdout.strip()


def refused(server, line, reason, name):
    done = t4(server, line)
    TAP.ok(done.returncode != 0 and reason in done.stderr, name, done.stdout, done.stderr)


def value(server, key, flags=""):
    return t4(server, f"get {key} --print-value-only {flags}").stdout.strip()


def eventually(condition):
    deadline = time.monotonic() + 40
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.3)
    return condition()


def listed(server):
    return {b["name"]: b for b in map(json.loads, must(server, "branch list --json").splitlines())}


def fork(server, words):
    return json.loads(must(server, "branch fork --json " + words))


def directory(server, branch):
    return pathlib.Path(server.data_dir, "db", branch["id"])


def listens(branch):
    scheme, place = branch["endpoints"][0].split("://")
    with socket.socket(socket.AF_UNIX if scheme == "unix" else socket.AF_INET) as s:
        return s.connect_ex(place if scheme == "unix" else ("127.0.0.1", int(place.split(":")[1]))) == 0


def is_gone(server, branch):
    return not listens(branch) and not directory(server, branch).exists()


def at(branch):
    return "--endpoints=" + branch["endpoints"][0]


def with_store(*options):
    server = t4test.T4([*SMALL, *options])
    server.store = f"--object-store=file://{server.directory}/bucket"
    server.options.append(server.store)
    return server


def watch(server, branch):
    """Returns once the watch is open."""
    watcher = Running([t4test.T4.binary, "watch", "w", "--rev=1", at(branch)], CLEAN)
    must(server, "put w 1 " + at(branch))
    assert watcher.take(3) == ["PUT", "w", "1"]
    return watcher


def built_in_store():
    with t4test.T4(SMALL).start() as main:
        must(main, "put k main")
        url = must(main, "branch fork ci --expires=1h --print-endpoint")
        TAP.equal(listed(main)["ci"]["state"], "idle", "a fork sleeps until its first request")
        TAP.equal(value(main, "k", "--endpoints=" + url), "main", "the printed endpoint works at once")
        must(main, "put k ci --branch=ci")
        TAP.equal([value(main, "k"), value(main, "k", "--endpoints=" + url)], ["main", "ci"], "--branch leaves main alone")
        ci = listed(main)["ci"]
        TAP.equal((ci["state"], ci["endpoints"]), ("awake", [url]), "the list has its state and its endpoint")
        refused(main, "put k x --branch=typo", "branch typo", "an unknown branch is an error")
        refused(main, "put k x --database=blue", "only one database", "and so is a database without a fleet")
        nested = fork(main, "fix " + at(ci))
        TAP.equal((nested["name"], value(main, "k", at(nested))), ("ci/fix", "ci"), "a branch forks through its own endpoint")
        refused(main, f"branch fork own --listen=127.0.0.1:{t4test.free_port()} " + at(ci), "own root",
                "but may not choose an address")
        refused(main, "branch promote ci/fix " + at(ci), "send the request to main", "nor retire itself")
        refused(main, "branch fork taken --listen=" + main.address, "", "an address that is in use is refused")
        TAP.ok("taken" not in listed(main), "before anything is created")
        port = t4test.free_port()
        made = Rest(main).post("/branches", {"name": "web", "listen": [f"127.0.0.1:{port}"]})
        TAP.ok(made["endpoints"][0].endswith(f":{port}") and listens(made), "REST takes an address too", made)
        must(main, "branch promote ci/fix")
        TAP.ok(is_gone(main, ci) and value(main, "k", at(nested)) == "ci", "a promotion closes the parent for good")
        refused(main, "get k --branch=ci", "ci was replaced", "its clients learn why")
        TAP.ok(is_gone(main, ci), "and do not bring it back")

        must(main, "branch fork open")
        for line in ("user add root:secret", "user grant-role root root", "auth enable"):
            must(main, line)
        refused(main, "get k --branch=open", "authentication is off", "a branch must not be a way around authentication")
        must(main, "branch fork closed --user=root:secret")
        refused(main, "get k --branch=closed", "log in", "a later fork has authentication")
        TAP.equal(value(main, "k", "--branch=closed --user=root:secret"), "main", "and the parent's users")


def restarts():
    with with_store().start() as main:
        must(main, "put k main")
        port = t4test.free_port()
        kept, doomed = fork(main, f"kept --listen=127.0.0.1:{port}"), fork(main, "doomed")
        for branch in (kept, doomed):
            must(main, f"put k {branch['name']} " + at(branch))
        main.stop()
        must(main, "branch unfork doomed " + main.store)
        main.start()
        TAP.ok(eventually(lambda: is_gone(main, doomed)), "a branch that was removed meanwhile leaves nothing behind")
        must(main, "put k last " + at(kept))
        main.kill()
        shutil.rmtree(main.data_dir)
        main.start()
        TAP.ok(eventually(lambda: value(main, "k", at(kept)) == "last"),
               "after a lost disk, the new server takes the branch over at its address", main.log_tail())
        done = t4(main, "verify " + main.store)
        TAP.ok(done.returncode == 0 and "endpoints" not in done.stdout + done.stderr, "t4 verify knows the list", done)

        watcher = watch(main, kept)
        must(main, "branch unfork kept " + main.store)
        TAP.ok(eventually(lambda: is_gone(main, kept)), "another process can remove a branch that has a client")
        watcher.stop()
        again = fork(main, f"kept --listen=127.0.0.1:{port}")
        TAP.equal(value(main, "k", at(again)), "main", "its name and address are free again")
        must(main, "branch unfork kept")
        TAP.ok(is_gone(main, again), "an unfork through the server cleans up before it returns")

        TAP.ok("--branch=offline" in must(main, "branch fork offline " + main.store), "a fork in the store says how to use it")
        TAP.equal(value(main, "k", "--branch=offline"), "main", "and that works")
        refused(main, "branch fork none --print-endpoint " + main.store, "only a server", "it cannot print an endpoint")

        parent = fork(main, "parent")
        watched, nested = fork(main, "watched --expires=5s"), fork(main, "parent/nested --expires=1s")
        watcher = watch(main, watched)
        TAP.ok(eventually(lambda: is_gone(main, watched) and is_gone(main, nested)),
               "branches expire while main is idle, with a watch and below a sleeper", main.log_tail())
        watcher.stop()
        TAP.equal(sorted(listed(main)), ["main", "offline", "parent"], "and only those")
        TAP.ok(not directory(main, parent).exists(), "the sleeper was not woken")


def yields(options=(), own_options=()):
    """With asynchronous upload, only the open node has the newest writes. The other server is then a cluster."""
    with with_store("--upload-max-age=1h", *options).start() as main:
        live = fork(main, "live")
        watcher = watch(main, live)
        if options:
            must(main, "put a 1 " + at(live))
            TAP.ok("2 created" in must(main, "branch diff main live --stat"), "a diff sees a live branch's newest writes")
            must(main, "put b 1 " + at(live))
            TAP.equal(value(main, "b", at(fork(main, "live/child"))), "1", "and so does a fork")
            must(main, "put c 1 " + at(live))
            must(main, "branch merge live --into=main --prefix=c")
            TAP.equal(value(main, "c"), "1", "and a merge")
            must(main, "put w 2")
            must(main, "branch merge main --into=live --strategy=theirs")
            TAP.equal(watcher.take(3), ["PUT", "w", "2"], "a merge into it reaches its watchers")
            must(main, "branch reset live")
            TAP.equal(value(main, "a", at(live)), "", "a reset empties it")
            TAP.ok('"closed"' not in main.log() and " closed " not in main.log(), "none of that has closed it", main.log())
        must(main, "put k hosted " + at(live))
        with t4test.T4([*SMALL, main.store, "--branch=live", *own_options]).start() as own:
            TAP.ok(eventually(lambda: value(own, "k") == "hosted"), "it yields to t4 run --branch, with every write",
                   own.log_tail(), main.log_tail())
            must(own, "put k own")
            TAP.ok(eventually(lambda: own.address in t4(main, "get k " + at(live)).stderr), "and then says who serves it")
            TAP.equal(listed(main)["live"]["state"], "in use", "as does the list")
            TAP.equal(value(own, "k", "--branch=live"), "own", "that server is not deposed, and answers to its name")
            if not options:
                below = fork(own, "below")
                TAP.equal(value(own, "k", at(below)), "own", "it serves its own branches")
                refused(own, "get k --branch=main", "serves live", "but not main")
            own.stop()
        TAP.ok(eventually(lambda: value(main, "k", at(live)) == "own"), "when it has stopped, the branch wakes here again")
        watcher.stop()


def missed_object():
    with storetest.DirStore() as store, storetest.server(store, *QUICK).start() as main:
        must(main, "put k v")
        pathlib.Path(store.path, "cluster").unlink()
        reply = Rest(main).post("/branches", {"name": "new"})
        TAP.equal(reply.status, 503, "a server does not deny its own database because the store misses an object")


def aborted_promotion():
    with storetest.DirStore() as store, storetest.server(store, *QUICK).start() as main:
        parent = fork(main, "parent")
        must(main, "put k kept --branch=parent")
        must(main, "branch fork parent/child")
        main.kill()
        promote = "branch promote parent/child " + shlex.join(store.options())
        store.control(f"fail put branches/{0:016}-{parent['id']}/branches/latest 9 denied")
        refused(main, promote, "not finished", "a promotion takes the lock from a dead host, and is interrupted")
        store.control()
        must(main, promote + " --abort")
        main.start()
        TAP.ok(eventually(lambda: value(main, "k", "--branch=parent") == "kept"), "after --abort the host serves the parent again",
               main.log_tail())


def killed_promotion():
    with storetest.DirStore() as store, storetest.server(store, *QUICK, "--wal-sync-upload=false").start() as main:
        parent = fork(main, "parent")
        folders = {name: f"{parent['id']}-{fork(main, 'parent/' + name)['id']}" for name in ("promoted", "served")}
        for name in folders:
            must(main, f"put k kept --branch=parent/{name}")
        main.stop()
        for name, folder in folders.items():
            lock = pathlib.Path(store.path, "branches+", folder + "+", "leader-lock")
            store.control(f"hold put branches/{folder}/wal")
            promotion = Running([t4test.T4.binary, "branch", "promote", "parent/" + name, *store.options()], CLEAN)
            assert eventually(lambda lock=lock: b"command" in lock.read_bytes())
            promotion.stop(signal.SIGKILL)
        store.control()
        main.start()
        os.utime(lock, (time.time() + 3600,) * 2)
        refused(main, "get k --branch=parent/served", "try again", "a host leaves an asynchronous branch to a command that has just taken it")
        os.utime(lock, (time.time() - 20,) * 2)
        TAP.ok(eventually(lambda: value(main, "k", "--branch=parent/served") == "kept"), "but takes it back 20 s later",
               main.log_tail())
        TAP.ok("a command was interrupted" in main.log(), "and says why the revisions jump", main.log_tail())
        must(main, "branch delete parent/served")
        main.stop()
        done = t4(main, "branch promote parent/promoted " + shlex.join(store.options()))
        TAP.ok(done.returncode == 0, "the killed promotion can be repeated", done)


def killed_leader():
    with storetest.DirStore() as store, storetest.server(store, *QUICK, "--wal-sync-upload=false").start() as main:
        parent = fork(main, "parent")
        lock = pathlib.Path(store.path, "branches+", f"{parent['id']}-{fork(main, 'parent/child')['id']}+", "leader-lock")
        must(main, "put k kept --branch=parent/child")
        main.stop()
        store.control(f"hold put branches/{0:016}-{parent['id']}/")
        promotion = Running([t4test.T4.binary, "branch", "promote", "parent/child", "--leadership-lease=1s", *store.options()], CLEAN)
        assert eventually(lambda: b"rule object" in lock.read_bytes())
        promotion.stop(signal.SIGKILL)
        store.control()
        main.start()
        TAP.ok(eventually(lambda: value(main, "k", "--branch=parent/child") == "kept"),
               "a host takes an asynchronous branch back after the lease of a command that was killed while it led", main.log_tail())


def asynchronous():
    yields(["--wal-sync-upload=false"], [f"--peer-listen=127.0.0.1:{t4test.free_port()}"])


def in_a_cluster():
    with Cluster(*QUICK, "--upload-max-age=1h") as cluster:
        leader, follower = cluster.start(2)
        live = fork(follower, "live")
        sockets = [{"endpoints": [f"unix://{server.data_dir}/sockets/live.sock"], "id": live["id"]}
                   for server in (leader, follower)]
        TAP.ok(eventually(lambda: all(map(listens, sockets))), "every server of a cluster gets the endpoint")
        must(follower, "put a 1 --branch=live")
        TAP.ok(eventually(lambda: "database=live" in "".join(line for server in cluster.servers
                                                             for line in server.log().splitlines() if "members=2" in line)),
               "the branch commits on their disks")
        must(follower, "put b 1 --branch=live")  # the leads are spread, so this server usually leads it
        TAP.ok("2 created" in must(leader, "branch diff main live --stat"), "a diff sees its newest write")
        must(leader, "put m 1")
        must(leader, "branch merge main --into=live")
        TAP.equal(value(follower, "m", "--branch=live"), "1", "a merge reaches it")
        watcher = watch(leader, sockets[0])
        follower.restart(crash=False)
        TAP.ok(eventually(lambda: value(follower, "m", "--branch=live") == "1"), "a restarted server knows its name")
        must(follower, "branch unfork live")
        TAP.ok(eventually(lambda: all(map(is_gone, (leader, follower), sockets))), "an unfork cleans up on every server")
        watcher.stop()
        must(leader, "put lock held --lease=" + must(leader, "lease grant 3600").split()[1])
        fresh = fork(follower, "fresh --leases=drop")
        TAP.equal(must(follower, "get lock --branch=fresh"), "", "a cluster's fork drops leases")
        must(follower, "branch set fresh --expires=1s")
        TAP.ok(eventually(lambda: not any(directory(server, fresh).exists() for server in (leader, follower))
                          and "fresh" not in listed(leader)), "and expires at a new time")


def in_a_fleet():
    with Fleet(*QUICK) as fleet:
        fleet.create("blue", no_auth=True)
        must(fleet, "put k blue --database=blue")
        kept = fork(fleet, "kept --database=blue")
        TAP.equal([value(fleet, "k", flags) for flags in (at(kept), "--database=blue --branch=kept")],
                  ["blue"] * 2, "a fork of a fleet's database is live too")
        expiry = time.monotonic() + 3
        brief = fork(fleet, "brief --database=blue --expires=3s")
        cut = fork(fleet, "cut --database=blue")
        must(fleet, "branch set cut --database=blue --expires=3s")
        TAP.ok(value(fleet, "k", at(brief)) == "blue" or time.monotonic() > expiry, "so is a brief one, until it expires")
        refused(fleet, f"branch fork own --database=blue --listen=127.0.0.1:{t4test.free_port()}", "own root",
                "a tenant may not choose an address")
        refused(fleet, "branch promote kept --database=blue", "detach", "nor retire its database")
        fleet.act("blue", "sleep")
        folders = lambda: [path for path in pathlib.Path(fleet.data_dir, "db").iterdir() if path.is_dir()]  # noqa: E731
        TAP.ok(eventually(lambda: not listens(brief) and not listens(cut) and len(folders()) == 2) and listens(kept),
               "a branch of a sleeping database expires", folders(), fleet.log_tail())
        must(fleet, "get k " + at(kept))
        for line in ("user add root:secret", "user grant-role root root", "auth enable"):
            must(fleet, line + " --database=blue")
        refused(fleet, "get k " + at(kept), "authentication is off", "an old branch is refused once its database has users")
        fleet.stop()
        shutil.rmtree(fleet.data_dir)
        fleet.start()
        TAP.ok(eventually(lambda: listens(kept)), "its endpoint survives a lost disk")
        refused(fleet, "get k " + at(kept), "authentication is off", "and it is refused while its database sleeps")
        fleet.admin.delete("/databases/blue")
        TAP.ok(eventually(lambda: not listens(kept)), "a drop takes the endpoint away")


def leases():
    with t4test.T4([*SMALL, "--sleep-after=1s"]).start() as main:
        lease = must(main, "lease grant 3600").split()[1]
        must(main, "put k main --lease=" + lease)
        renewed, inherited = fork(main, "renewed"), fork(main, "inherited")
        must(main, f"lease keep-alive --once {lease} " + at(renewed))
        must(main, "get k " + at(inherited))
        TAP.ok(eventually(lambda: listed(main)["inherited"]["state"] == "idle"), "an inherited lease lets a branch sleep")
        TAP.equal(listed(main)["renewed"]["state"], "awake", "a renewed one does not")


def previews():
    with with_store().start() as main:
        lease = must(main, "lease grant 3600").split()[1]
        must(main, "put lock held --lease=" + lease)
        must(main, "put plain 1")
        TAP.ok("inherited leases: 1, resting" in must(main, "branch fork kept"), "a fork counts the leases that rest")
        TAP.ok("rests" in t4(main, f"lease timetolive {lease} --branch=kept").stderr
               and Rest(main, database="kept").get("/leases/" + lease)["rests"]
               and t4(main, "lease timetolive " + lease).stderr == "", "and such a lease says so")

        fresh = fork(main, "fresh --leases=drop")
        revision = fresh["fork_revision"]
        must(main, "branch fork offline --leases=drop " + main.store)
        for name in "fresh", "offline":
            TAP.ok("0 created, 0 updated, 1 deleted" in must(main, f"branch diff main {name} --stat"),
                   f"the leased keys are gone when a fork with --leases=drop returns ({name})")
        watcher = Running([t4test.T4.binary, "watch", "lock", f"--rev={revision + 1}", at(fresh)], CLEAN)
        TAP.equal(watcher.take(2), ["DELETE", "lock"], "a watch from the fork sees the deletion")
        watcher.stop()
        TAP.equal(value(main, "lock", f"--branch=fresh --rev={revision}"), "held", "the history has them")
        must(main, "branch reset fresh")
        TAP.equal((value(main, "lock", "--branch=fresh"), must(main, "lease list --branch=fresh")), ("", "found 0 leases"),
                  "a reset drops them again")
        must(main, "del plain --branch=fresh")
        merged = must(main, "branch merge fresh --into=main")
        TAP.ok((value(main, "lock"), value(main, "plain")) == ("held", "") and "1 skipped" in merged,
               "a merge leaves production's leased keys alone", merged)
        TAP.equal(t4(main, "verify --deep --branch=fresh").returncode, 0, "such a branch is sound")

        must(main, "branch fork running --leases=run")
        TAP.ok(eventually(lambda: Rest(main, database="running").get("/leases/" + lease)["left"] < 3599),
               "with --leases=run their time runs")
        created = Rest(main).post("/branches", {"name": "web", "leases": "drop", "ttl": 3600})
        TAP.equal((created["inherited_leases"], value(main, "lock", "--branch=web")), (1, ""), "REST has the choice too")

        web = at(listed(main)["web"])
        must(main, "branch fork sub " + web)
        refused(main, "branch set web --expires=never " + web, "cannot reach", "a branch cannot extend its own life")
        capped = t4(main, "branch set sub --expires=never " + web)
        TAP.ok("expires with its parent" in capped.stderr and listed(main)["web/sub"]["expires_ms"] == created["expires"],
               "nor let its child outlive it", capped.stderr)
        TAP.ok("expires" not in Rest(main).call("PATCH", "/branches/web%2Fsub", {"never_expires": True})
               and listed(main)["web/sub"]["expires_ms"] == 0, "main's root can")
        TAP.ok("before some of its branches" in t4(main, "branch set web --expires=2h").stderr, "and hears of such a child")
        TAP.equal(Rest(main).call("PATCH", "/branches/web", {}).status, 400,
                  "an empty change is refused")

        must(main, "put short 1 --branch=web/sub")
        for line in "diff web sub", "merge sub --into=web", "reset sub":
            done = t4(main, f"branch {line} {web}")
            TAP.ok(done.returncode == 0, f"a branch's server takes short names: {line}", done.stderr)
        TAP.equal((value(main, "short", web), Rest(main, database="web").get("/branches/sub")["name"]), ("1", "web/sub"), "so does REST")
        for name in "main", "main/", "./main", "main/main", "web", "kept", "''":
            for where in "", web:
                if where or name not in ("web", "kept"):
                    assert t4(main, f"branch unfork {name} --force --keep-branches {where}").returncode != 0, (name, where)
        must(main, "branch unfork sub " + web)
        TAP.equal((must(main, "put still 1"), list(listed(main))), ("OK", ["main", "fresh", "kept", "offline", "running", "web"]),
                  "unfork takes a short name, but no odd one leads to main, the branch itself or a sibling")

        kept = listed(main)["kept"]
        must(main, "branch set kept --expires=1s")
        TAP.ok(eventually(lambda: is_gone(main, kept)), "the server removes a branch at its new time")


def emptied_store():
    with with_store("--wal-sync-upload=false", "--upload-max-age=1h").start() as main:
        live = fork(main, "live")
        bucket = pathlib.Path(main.directory, "bucket")
        must(main, "put k unsent " + at(live))
        for path in bucket.iterdir():
            path.rename(bucket.with_name("away-" + path.name))
        t4(main, f"branch fork other --listen=127.0.0.1:{t4test.free_port()}")  # it compares the lists first
        TAP.ok(directory(main, live).exists(), "a store that looks empty does not delete the only copy of a write")
        for path in [*bucket.parent.glob("away-*"), *bucket.parent.glob("away-*/**/*")]:
            if path.is_file():  # one by one, because the server may have created a folder again
                os.renames(path, bucket / str(path.relative_to(bucket.parent))[len("away-"):])
        for path in [*bucket.glob("branches+/0*"), *bucket.glob("**/endpoints")]:
            path.rename(bucket.with_name("away-" + path.name))
        t4(main, f"branch fork third --listen=127.0.0.1:{t4test.free_port()}")
        TAP.ok(any(b"unsent" in path.read_bytes() for path in directory(main, live).glob("wal/*.wal")),
               "nor does a registered branch whose objects seem to be missing")


def store_set_back():
    """Main is idle, so only its branches go back."""
    def replace_branches(copy):
        shutil.rmtree(branches)
        shutil.copytree(copy, branches)

    with with_store().start() as main:
        bucket = pathlib.Path(main.directory, "bucket")
        branches = bucket / "branches+"
        fork(main, "early")
        old = shutil.copytree(branches, bucket.with_name("old"))
        late = {name: fork(main, name) for name in ("late", "late/child", "early/child")}
        for name in late:
            must(main, "put k precious --branch=" + name)
        main.stop()
        new = shutil.copytree(branches, bucket.with_name("new"))
        replace_branches(old)
        (bucket / "endpoints").unlink()
        main.start()
        for name, branch in late.items():
            answer = Rest(main, database=name).get("/keys/k")
            TAP.ok(answer.status == 503 and directory(main, branch).exists(),
                   f"a store that went back to before the fork of {name} does not remove it", answer)
        refused(main, "branch fork more", "has gone back", "and the server refuses forks, which would hide that")
        main.stop()
        replace_branches(new)
        done = subprocess.run([t4test.T4.binary, "branch", "unfork", "late/child", main.store], capture_output=True, env=CLEAN)
        assert done.returncode == 0, done
        main.start()
        TAP.ok(eventually(lambda: not directory(main, late["late/child"]).exists()), "a removal behind the server's back still does")
        must(main, "branch unfork early/child")
        TAP.ok(eventually(lambda: not directory(main, late["early/child"]).exists()) and
               not list(pathlib.Path(main.data_dir).glob("db/*.unlisted")), "and no removal leaves a directory aside")

        main.stop()
        replace_branches(old)
        done = subprocess.run([t4test.T4.binary, "store", "repair", "--force", "--leadership-lease=1s", main.store], capture_output=True, env=CLEAN)
        assert done.returncode == 0, done
        main.start()
        TAP.equal(Rest(main, database="late").get("/keys/k").status, 404, "after a forced repair, the name is free")
        aside = directory(main, late["late"]).with_suffix(".unlisted")
        TAP.ok(eventually(aside.exists) and b"precious" in b"".join(path.read_bytes() for path in aside.glob("wal/*.wal")),
               "but the only copy is set aside")


def forks_hide_rollback():
    with with_store().start() as main:
        branches = pathlib.Path(main.directory, "bucket", "branches+")
        fork(main, "early")
        old = shutil.copytree(branches, pathlib.Path(main.directory, "old"))
        late = fork(main, "late")
        must(main, "put k precious --branch=late")
        main.stop()
        shutil.rmtree(branches)
        shutil.copytree(old, branches)
        for words in ("fork a", "fork b", "unfork a"):
            subprocess.run([t4test.T4.binary, "branch", *words.split(), main.store], capture_output=True, env=CLEAN, check=True)
        Rest(main.start(), database="late").get("/keys/k")
        assert eventually(lambda: not directory(main, late).exists())
        TAP.ok(any(b"precious" in path.read_bytes() for path in directory(main, late).with_suffix(".unlisted").glob("wal/*.wal")),
               "if later forks hide the rollback, the only copy is set aside", main.log_tail())


def store_set_back_into_fork():
    with storetest.DirStore() as store, storetest.server(store, *QUICK).start() as main:
        branches = pathlib.Path(store.path, "branches+")
        fork(main, "early")
        counter = (branches / "latest").read_bytes()
        store.control("hold put branches/0")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            forking = pool.submit(fork, main, "late")
            assert eventually(lambda: (branches / "latest").read_bytes() != counter)
            old = shutil.copytree(branches, pathlib.Path(main.directory, "old"))
            store.control()
            late = forking.result()
        must(main, "put k precious --branch=late")
        main.stop()
        shutil.rmtree(branches)
        shutil.copytree(old, branches)
        main.start()
        answer = Rest(main, database="late").get("/keys/k")
        TAP.ok(answer.status == 503 and directory(main, late).exists(), "nor does a store that went back to the middle of its fork", answer)


def unknown_names():
    with with_store().start() as main:
        fork(main, "real")
        answers = [Rest(main, database=f"guess{i}").get("/branches") for i in range(150)]
        looked_up = sum(b"does not know" not in answer.body for answer in answers)
        TAP.ok(all(answer.status == 404 for answer in answers) and looked_up < 150,
               "a flood of unknown names stops reaching the store", looked_up, answers[-1])
        TAP.equal(t4(main, "get k --branch=real").returncode, 0, "and known names still work")


def created_during_lookup():
    with Cluster("--log-level=debug", *SMALL) as cluster:
        main = cluster.add().start()
        fork(main, "first")

        def begin_get():
            return main.client.begin("KV/Range", api.RangeRequest(key=b"k"), metadata=[("t4-branch", "late")])

        main.store.control("hold-answer get branches/latest")
        early = begin_get()
        storetest.until(lambda: "holding a request for branches/latest" in main.log())
        must(main, "branch fork late --object-store=" + cluster.store.plain_url)
        later = begin_get()
        main.client.status()  # it follows that request on their connection
        main.store.control()
        early.exception()
        TAP.equal(later.exception(), None, "a request after a fork does not share the outcome of an earlier lookup")


def other_servers():
    etcd = t4test.reference()
    if etcd is None:
        TAP.skip("no etcd")
        return
    with etcd.start():
        refused(etcd, "put k v --branch=ci", "serves main", "a server that ignores --branch gets no write")
        refused(etcd, "put k v --database=blue", "only one database", "nor one that ignores --database")
        TAP.equal(value(etcd, "k"), "", "it has none")


for part in (built_in_store, restarts, yields, missed_object, aborted_promotion, killed_promotion, killed_leader,
             asynchronous, in_a_cluster, in_a_fleet, leases, previews, emptied_store, store_set_back,
             forks_hide_rollback, store_set_back_into_fork, unknown_names, created_during_lookup, other_servers):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
TAP.done()
