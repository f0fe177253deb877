#!/usr/bin/env python3
"""423_forget.t - after t4 forget, no request returns a deleted value, and no file holds it.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import scantest
import t4test
from buckettest import MANIFEST, Directory
from clustertest import Cluster, wait_for
from etcdclient import Client
from fleetsites import FleetSite, await_value, put
from resttest import Rest
from storetest import DirStore, server

TAP = t4test.Tap()
SECRET, OTHER = "s3cr3t-" + os.urandom(12).hex(), "other-" + os.urandom(12).hex()
ROOT = "--user=root:" + authtest.password_of("root")


def t4(at, *words):
    return subprocess.run([t4test.T4.binary, *words, "--endpoints=" + at.address, "--dial-timeout=60s"], stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=280, check=False)


def forget(at, *words):
    done = t4(at, "forget", "--json", *words)
    assert done.stdout.startswith("{"), done.stdout
    answer = json.loads(done.stdout)
    assert done.returncode == (bool(answer["still_in"]) and any(word in words for word in ("--yes", "--status"))), done
    return answer


def holders(answer):
    return sorted((holder["kind"], holder["name"]) for holder in answer["still_in"])


def checkpoint(at, *words):
    rest = Rest(at).log_in("root", authtest.password_of("root")) if words else Rest(at)
    assert rest.post("/checkpoints").status == 200


def ways_back(at, revision, *words):
    """The requests that return the value, which that revision has."""
    lines = {"get": ["get", "password", f"--rev={revision}", "--consistency=s"], "get --at": ["get", "password", f"--at={revision}"],
             "history": ["inspect", "history", "password"], "log": ["log", "--decode", "--show-secrets"],
             "diff": ["inspect", "diff", f"--from-rev={revision}", "--decode", "--show-secrets"],
             "undo": ["undo", str(revision + 1), "--dry-run", "--show-secrets"],
             "restore": ["restore", "--in-place", f"--to={revision}", "--prefix=password", "--dry-run"]}
    return {name for name, line in lines.items() if SECRET in t4(at, *line, *words).stdout}


@contextlib.contextmanager
def writing(client):
    """Yields the keys that were acknowledged.  A failed write fails the test."""
    keys, stop, failures = [], threading.Event(), []

    def write():
        for n in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            try:
                client.put(b"load/%05d" % n, b"x")
                keys.append(n)
            except Exception as error:
                failures.append(error)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield keys
    finally:
        stop.set()
        thread.join()
    assert not failures, failures


def two_sites():
    with Cluster(authtest.FAST, "--election-timeout=3000") as east, Cluster(authtest.FAST) as west:
        leader, follower, absent = east.start(3)
        standby = west.add("--standby-of=fault+" + east.store.plain_url, "--standby-interval=100ms")
        standby.peer = None
        standby.start(wait=False)
        root = authtest.enable(leader)
        authtest.add_user(root, "ann", (authtest.READWRITE, b"\0", b"\0"))
        had = root.put(b"password", SECRET.encode()).header.revision
        checkpoint(leader, ROOT)
        root.delete(b"password")
        root.put(b"kept", OTHER.encode())
        wait_for("the standby", lambda: OTHER in t4(standby, "get", "kept", "--consistency=s", ROOT).stdout)
        places = [east.store.path, west.store.path, *(one.data_dir for one in (leader, follower, standby, absent))]
        TAP.ok(all(wait_for("a copy", lambda: scantest.find(SECRET.encode(), place)) for place in places) and
               ways_back(follower, had, ROOT) == {"get", "get --at", "history", "log", "diff", "undo", "restore"},
               "a deleted value is in both buckets, on every disk, and in the answers")
        absent.stop()
        refused = t4(follower, "forget", "--before=now", "--yes", "--user=ann:" + authtest.password_of("ann"))
        TAP.ok("permission denied" in refused.stdout and "Nothing has changed" in t4(follower, "forget", "--before=now", ROOT).stdout and
               "get" in ways_back(leader, had, ROOT), "t4 forget needs root, and --yes", refused.stdout)
        with writing(root) as keys:
            answer = forget(follower, "--before=now", "--yes", ROOT)
        TAP.equal(holders(answer), [("server", absent.name)], "it waits for the bucket and the running servers, and names the absent one")
        TAP.equal(scantest.find(SECRET.encode(), east.store.path, leader.data_dir, follower.data_dir), [], "those no longer have the value")
        wait_for("the standby to forget", lambda: forget(standby, "--status", ROOT)["gone"])
        TAP.equal(scantest.find(SECRET.encode(), west.store.path, standby.data_dir), [], "nor has the standby, despite --standby-keep-deleted")
        absent.start(wait=False)
        wait_for("the server that was off", absent.is_ready)
        TAP.equal(scantest.find(SECRET.encode(), absent.data_dir), [], "nor has the server that was off, by the time that it is ready")
        TAP.ok(forget(leader, "--status", "--wait=2m", ROOT)["gone"] and
               not any(ways_back(one, had, ROOT) for one in (leader, follower, absent, standby)), "no server returns it")
        fresh = east.add().start(wait=False)
        wait_for("a server with an empty disk", fresh.is_ready)
        TAP.ok(keys and authtest.log_in(fresh, "root").range(b"load/", b"load0", serializable=True).count == len(keys) and
               all(OTHER in t4(one, "get", "kept", "--consistency=s", ROOT).stdout for one in (fresh, standby)),
               "writes went on meanwhile, and a server with an empty disk gets all keys")
        for store in (east.store, west.store):
            done = subprocess.run([t4test.T4.binary, "verify", "--deep", "--object-store=" + store.plain_url], capture_output=True, text=True, check=False)
            TAP.ok(done.returncode == 0, "the store is intact", done.stdout + done.stderr)


def interrupted():
    with DirStore() as store, server(store) as one:
        audit = Path(store.folder, "audit")
        one.options.append(f"--audit-log={audit}")
        client = Client(one.start().address)
        client.put(b"first")
        had = client.put(b"password", SECRET.encode()).header.revision
        checkpoint(one)
        moment = client.put(b"password", b"second").header.revision
        client.put(b"password", b"third")
        store.control("fail put sst/ 1000000 denied")
        answer = forget(one, f"--before={moment}", "--yes", "--wait=0s")
        TAP.ok(holders(answer)[0][0] == "store" and not ways_back(one, had) and scantest.find(SECRET.encode(), store.path),
               "the past is refused at once, while its bytes are still there", answer)
        watch = t4(one, "watch", "password", f"--rev={had}")
        whole = t4(one, "restore", "--in-place", f"--to={had}")
        TAP.ok("compacted" in watch.stdout and "t4 forget" in whole.stdout and "t4 forget" in t4(one, "branch", "fork", "--branch-id=late").stdout,
               "so are a watch, a restore of everything and a fork", watch.stdout + whole.stdout)
        TAP.ok("would bring back" in t4(one, "restore", "--in-place", f"--to={moment}").stdout,
               "and a restore of the moment itself, which still has the older versions")
        TAP.ok(any(line.get("action") == "Forget" and line.get("revision") == moment for line in map(json.loads, audit.read_text().splitlines())),
               "the audit log has the moment")
        one.kill()
        store.control()
        one.start()
        TAP.ok(forget(one, "--status", "--wait=2m")["gone"] and not scantest.find(SECRET.encode(), store.path, one.data_dir),
               "a server that was killed finishes by itself")
        TAP.ok(all("second" in t4(one, "get", "password", flag + str(moment)).stdout for flag in ("--rev=", "--at=")),
               "the moment itself stays readable")
        later = Client(one.address).put(b"password", b"fourth").header.revision
        Client(one.address).put(b"password", b"fifth")
        checkpoint(one)
        answer = forget(one, f"--before={moment}", "--yes")
        TAP.ok(answer["gone"] and answer["rewritten_bytes"] == 0 and f"Would restore revision {later}" in
               t4(one, "restore", "--in-place", f"--to={later}", "--dry-run").stdout, "checkpoints without that past stay, and so does their log", answer)


def incomplete():
    with DirStore() as store, server(store) as one:
        client, objects = Client(one.start().address), Directory(store.plain_url)
        client.put(b"kept", OTHER.encode())
        checkpoint(one)
        client.put(b"password", SECRET.encode())
        client.delete(b"password")
        before = objects.list("checkpoint/")
        store.control("fail get sst/ 1000000 denied")
        forget(one, "--before=now", "--yes", "--wait=0s")
        wait_for("a failure", lambda: "checkpointing fails" in one.log())
        TAP.ok(set(before) <= set(objects.list("checkpoint/")) and b"forget-unlisted 0" in objects.get(MANIFEST),
               "nothing goes while the new checkpoint cannot be read")
        store.control()
        one.stop()
        for name in ("wal", "engine"):
            shutil.rmtree(Path(one.data_dir, name))
        TAP.ok(forget(one.start(), "--status", "--wait=2m")["gone"] and OTHER in t4(one, "get", "kept").stdout,
               "a server that has lost its disk finishes it")


def built_in():
    with t4test.T4().start() as one:
        client, rest = Client(one.address), Rest(one)
        client.put(b"password", SECRET.encode())
        t4(one, "branch", "fork", "--branch-id=old")

        def swap():
            return rest.put("/keys/password", b"next", headers={"Idempotency-Key": "once"}, prev_kv="true")

        assert SECRET in str(swap()) and SECRET in str(swap())
        TAP.equal([holders(forget(one, "--before=now", *yes)) for yes in ([], ["--yes"])], [[("branch", "old")]] * 2,
                  "a branch from before the moment is named, in the preview too")
        client.put(b"password", b"new")
        TAP.ok("t4 forget" in str(swap()) and client.range(b"password").kvs[0].value == b"new", "a stored response goes, and its request still does not run twice")
        t4(one, "branch", "unfork", "--branch-id=old")
        TAP.equal([kind for kind, _ in holders(forget(one, "--status"))], ["store"], "the files of a removed branch do not count as gone")
        Path(one.data_dir, "divergent-7-9.log").write_text(SECRET)
        TAP.equal([kind for kind, _ in holders(forget(one, "--before=now", "--yes"))], ["files"], "files with unapplied writes are listed")
        TAP.equal(scantest.find(SECRET.encode(), one.data_dir), [one.data_dir + "/divergent-7-9.log"], "and nothing else has the value")
        TAP.ok(forget(one, "--before=now", "--yes", "--with-unapplied")["gone"] and not scantest.find(SECRET.encode(), one.data_dir),
               "they go with --with-unapplied")


def everywhere():
    """Each feature that stores users' bytes gets a value of its own, so that the scan shows which one keeps it."""
    features = []

    def secret(feature):
        features.append(feature)
        return f"{SECRET}-{feature}"

    def must(at, *words):
        done = t4(at, *words)
        assert done.returncode == 0, done
        return done.stdout

    def offline(*words):
        done = subprocess.run([t4test.T4.binary, *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done

    def load(at, constant):
        source = Path(at.directory, "hook.lua")
        source.write_text(f'#!t4 lua name=hook\nlocal token = "{constant}"\n'
                          'function quote(a) local v = a.text:reverse() kv.incr("calls") log("info", a.line:reverse()) return v end\n')
        must(at, "script", "load", str(source))

    def kept(*places):
        return [feature for feature in features if scantest.find(f"{SECRET}-{feature}".encode(), *places)]

    with Cluster("--upload-max-age=10ms") as cluster, t4test.T4() as source:
        leader, export = cluster.add(), Path(source.directory, "export")
        Client(source.start().address).put(b"imported", secret("import").encode())
        must(source, "export", str(export))
        source.kill()
        shutil.rmtree(source.data_dir)
        offline("import", "--data-dir=" + source.data_dir, str(export))
        Client(source.start().address).put(b"moved", secret("move").encode())
        source.stop()
        offline("store", "move", "--data-dir=" + source.data_dir, "--to=" + cluster.store.plain_url)
        leader.data_dir = source.data_dir
        leader.start()
        follower = cluster.add().start()
        cluster.settle()
        client, objects, old_store = follower.client, Directory(cluster.store.plain_url), Path(leader.data_dir, "store")
        places = cluster.store.path, leader.data_dir, follower.data_dir

        had = client.put(b"password", secret("put").encode()).header.revision
        lease = must(follower, "lease", "grant", "600").split()[1]
        must(follower, "put", "session", secret("lease"), "--lease=" + lease)
        load(follower, secret("module"))
        must(follower, "mark", secret("mark"))
        must(leader, "branch", "fork", "copy")
        must(leader, "put", "own", secret("branch"), "--branch=copy")
        client.put(b"swapped", secret("response").encode())
        assert SECRET in str(Rest(follower).put("/keys/swapped", b"next", headers={"Idempotency-Key": "once"}, prev_kv="true"))
        objects.put("probe/damaged-slot-%020d-00000000" % 1, secret("slot").encode())
        checkpoint(leader)
        client.put(b"password", b"next")
        must(follower, "restore", "--in-place", f"--to={had}", "--prefix=password")
        for key in b"imported", b"moved", b"password":
            client.delete(key)
        must(follower, "lease", "revoke", lease)
        must(follower, "mark", f"--remove={SECRET}-mark")
        load(follower, "replaced")
        for feature, flags in ("receipt", ["--idempotency-key=call"]), ("result", []):  # the last entry has a forwarded result
            text = {"text": secret(feature)[::-1], "line": secret(feature + "-line")[::-1]}
            must(follower, "script", "call", "hook.quote", json.dumps(text), *flags)
        wait_for("the log", lambda: "result" in kept(cluster.store.path))
        TAP.equal(kept(*places), features, "the scan finds the value of each feature")
        must(leader, "branch", "unfork", "copy")

        stray = Path(follower.data_dir, "engine", "data.mdb.bak")
        stray.write_text(SECRET)
        objects.put("wal/copy", SECRET.encode())
        Path(follower.data_dir, "empty", "folder").mkdir(parents=True)
        preview = forget(leader, "--before=now")
        TAP.ok(preview["lost_versions"] == ["hook@1"] and str(old_store) in str(preview) and "wal/copy" in str(preview) and
               SECRET in must(leader, "script", "show", "hook", "1"), "the preview names replaced modules, and what t4 does not know", preview)
        answer = forget(follower, "--before=now", "--yes", "--with-unapplied")
        named = [re.search(r"values \((.*?)\)", holder["text"])[1] for holder in answer["still_in"]]
        TAP.equal(sorted(named), sorted([str(old_store), str(stray), "wal/copy"]), "it names the store before the move, and an unknown file and object")
        shutil.rmtree(old_store)
        stray.unlink()
        objects.delete("wal/copy")
        TAP.equal((kept(*places), scantest.find(SECRET.encode(), *places)), ([], []), "it has deleted none of them, and no other file has any value")
        TAP.ok(forget(follower, "--before=now", "--yes")["gone"] and "replaced" in must(follower, "script", "show", "hook") and
               all(t4(one, "script", "show", "hook", "1").returncode == 1 for one in (leader, follower)),
               "without them it is gone, and only the module's current version is left")


def deleted_later():
    with t4test.T4() as one:
        one.options.append(f"--object-store=file://{one.data_dir}/bucket")
        os.mkdir(one.data_dir)
        client, source = Client(one.start().address), Path(one.directory, "hook.lua")
        for constant in SECRET, "replaced":
            source.write_text(f'#!t4 lua name=hook\nlocal token = "{constant}"\nfunction f() return 1 end\n')
            assert t4(one, "script", "load", str(source)).returncode == 0
        moment = client.put(b"k").header.revision
        client.compact(client.put(b"k").header.revision)
        checkpoint(one)
        assert t4(one, "script", "remove", "hook").returncode == 0
        TAP.ok(forget(one, f"--before={moment}", "--yes")["gone"], "a bucket in the data directory is not taken for a copy")
        TAP.equal(scantest.find(SECRET.encode(), one.data_dir), [], "no checkpoint keeps a replaced module that was removed after the moment")


def early_time():
    def refuses(at, name):
        client = Client(at.address)
        had = client.put(b"password", SECRET.encode()).header.revision
        checkpoint(at)
        client.put(b"password", b"new")
        before = ways_back(at, had), forget(at, "--status")["revision"]
        done = t4(at, "forget", "--before=30 days ago", "--yes")
        TAP.ok(done.returncode != 0 and "get" in before[0] and (ways_back(at, had), forget(at, "--status")["revision"]) == before,
               f"a time before {name} is refused, and nothing is forgotten", done.stdout)
        return [int(revision) for revision in re.findall(r"--before=(\d+)", done.stdout)]

    with DirStore() as store, DirStore() as copy, server(store, "--history-retention=1s", "--checkpoint-interval=1s") as one:
        def is_trimmed():
            Client(one.address).put(b"counter")
            return forget(one, "--before=now")["oldest_revision"] > 3

        one.start()
        wait_for("the retention", is_trimmed)
        one.stop()
        one.options = [word for word in one.options if not word.startswith(("--history-retention", "--checkpoint-interval"))]
        oldest = forget(one.start(), "--before=now")["oldest_revision"]
        TAP.equal(refuses(one, "a trimmed history"), [oldest], "the error names the oldest kept revision")
        assert forget(one, f"--before={oldest}", "--yes")["gone"]
        TAP.equal(refuses(one, "an earlier t4 forget")[:1], [oldest], "the error says how to repeat that one")
        subprocess.run([t4test.T4.binary, "restore", "--from=" + store.plain_url, "--into=" + copy.plain_url], capture_output=True, check=True)
        with server(copy) as restored:
            refuses(restored.start(), "a restore into a new store")


def marks():
    with DirStore() as store, server(store) as one:
        client = Client(one.start().address)
        for label in "before", "after":
            client.put(b"k", label.encode())
            assert t4(one, "mark", label).returncode == 0
            rotated = client.put(b"k", b"later").header.revision
        moment = f"--before={rotated - 2}"
        preview = t4(one, "forget", moment).stdout
        lost = forget(one, moment, "--yes")["lost_marks"]
        refused = [label for label in ("before", "after") if t4(one, "branch", "fork", label, "--at=" + label).returncode != 0]
        TAP.ok(lost == refused == re.findall(r"^    (\w+) \(revision", preview, re.M) == ["before", "after"] and "restored: 2." in preview,
               "the preview names every mark that is lost, also after the moment", preview, lost, refused)
        dry, real = (t4(one, "restore", "--in-place", f"--to={rotated - 1}", *flags) for flags in (["--dry-run"], []))
        TAP.ok((dry.returncode, dry.stdout) == (1, real.stdout), "a dry run refuses a moment that the restore refuses", dry, real)


def tenant():
    with FleetSite() as east, FleetSite("--standby-interval=100ms") as west:
        east.launch(1)
        west.launch(1, east)
        primary, standby = east.servers[0], west.servers[0]
        for name, value in (("blue", SECRET), ("green", OTHER)):
            primary.create(name, no_auth=True)
            had = put(primary, name, value)
            put(primary, name, "new")
            await_value(standby, name, "new")
        places = [east.store.path, west.store.path, primary.data_dir, standby.data_dir]
        TAP.ok(forget(primary, "--database=blue", "--before=now", "--yes")["gone"] and
               wait_for("the standby", lambda: forget(standby, "--database=blue", "--status")["gone"]) and
               not scantest.find(SECRET.encode(), *places), "one tenant forgets, at both sites", scantest.find(SECRET.encode(), *places))
        TAP.ok(OTHER in t4(primary, "get", "a", f"--at={had}", "--database=green").stdout, "its neighbour keeps its history")
        Path(primary.data_dir, "db", "copy").write_text(SECRET)
        answer = forget(primary, "--database=blue", "--before=now", "--yes")
        TAP.ok("(db/copy)" in str(answer), "an unknown file beside a tenant's directory counts too", answer)


for part in (built_in, everywhere, deleted_later, interrupted, incomplete, early_time, marks, tenant, two_sites):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
TAP.done()
