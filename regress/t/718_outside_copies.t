#!/usr/bin/env python3
"""718_outside_copies.t - standbys, moves, backups, repairs, seals and t4 forget know outside branches.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import hashlib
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

import etcdclient  # noqa: E402
from branchtest import EAGER, ask, checkpoint, everything, fill, must, outgrow  # noqa: E402
from clustertest import retry, wait_for  # noqa: E402
from outsidetest import Prefixes, t4  # noqa: E402
from reseedtest import await_loading  # noqa: E402

PATIENT = "--dial-timeout=1m"


def says(result, text, name, status=0):
    TAP.ok(result[0] == status and text in result[1], name, *result)


def forked(stores, *options, job_options=()):
    """Starts production, forks ci, and writes to that. Returns production's server and the keys of ci."""
    main = stores.start("prod", *EAGER, *options)
    fill(main)
    checkpoint(main)
    main.client.put(b"tail", b"only in the log")
    must(ask(main, "branch", "fork", "ci", "--into=" + stores.url("ci"), *(job_options or options)))
    job = stores.start("ci", *(job_options or options))
    job.client.put(b"job", b"1")
    want = everything(job.client)
    job.stop()
    return main, want


def serves(stores, store, want, name, *options):
    """Starts a server on an empty disk."""
    server = stores.start(store, *options)
    TAP.ok(everything(server.client) == want, name, server.log_tail())
    server.stop()


def state(stores, store):
    rows = map(json.loads, must(stores.run(store, "branch", "list", "--json")).splitlines())
    return {row["name"]: row["state"] for row in rows}.get("ci")


def standby(stores, name, of, key):
    server = stores.server(name, "--standby-of=" + stores.url(of), "--standby-interval=100ms")
    server.start(wait=False)
    wait_for("the first copy", lambda: etcdclient.Client(server.address).range(key, serializable=True).kvs)
    return server


def path_of(stores, store, pattern):
    return next((stores.folder / store).glob(pattern))


def key_file(folder, *names):
    path = folder / "-".join(names)
    path.touch(0o600)
    path.write_text("".join("%s:%s\n" % (name, hashlib.sha256(name.encode()).hexdigest()) for name in names))
    return str(path)


def production_changes_its_place():
    with Prefixes() as stores:
        main, want = forked(stores)
        outgrow(main)
        far = standby(stores, "far", "prod", b"tail")
        wait_for("the branch at the standby", lambda: state(stores, "far") == "outside")
        says(stores.run("far", "standby", "switchover"), "--parent-store=" + stores.url("far"), "a switchover names the new parent")
        serves(stores, "ci", want, "the branch still reads the old site")
        far.kill()
        says(stores.run("prod", "standby", "promote", "--force"), "outside branches (ci)", "so does a promotion")
        TAP.equal((state(stores, "prod"), state(stores, "far")), ("outside", "outside"), "the branch stays outside at both sites")
        serves(stores, "ci", want, "it can read the standby's copy", "--parent-store=" + stores.url("far"))
        serves(stores, "ci", want, "and the promoted site")

    with Prefixes() as stores:
        main, want = forked(stores)
        outgrow(main)
        must(ask(main, "restore", "--in-place", "--to-revision=%d" % (main.client.put(b"undone").header.revision - 1)))
        main.stop()
        says(stores.run("prod", "store", "move", "--to=" + stores.url("second")), "--parent-store=" + stores.url("second"),
             "an offline move takes the fork along")
        main = stores.start("second", "--next-object-store=" + stores.url("third"))
        says(ask(main, "store", "move", "--online", "--to=" + stores.url("third"), PATIENT), "outside branches (ci)",
             "so does an online move")
        for old in ("prod", "second"):
            shutil.rmtree(stores.folder / old)
        moved = "--parent-store=" + stores.url("third")
        job = stores.start("ci", moved)
        TAP.equal(everything(job.client), want, "the branch outlives a restore in place and both moves")

        await_loading([main, job])
        main.stop()
        job.stop()
        shutil.rmtree(stores.folder / "third")
        must(t4("store", "reseed", "--data-dir=" + main.data_dir, "--to=" + stores.url("fourth")))
        must(t4("store", "reseed", "--data-dir=" + job.data_dir, "--to=" + stores.url("saved"), "--accept-loss"))
        serves(stores, "saved", want, "its own re-seed needs no parent")


def repairs():
    with Prefixes() as stores:
        main, want = forked(stores)
        outgrow(main)
        far = standby(stores, "far", "prod", b"tail")
        wait_for("the branch at the standby", lambda: state(stores, "far") == "outside")
        far.stop()
        main.stop()
        path_of(stores, "prod", "branches*/latest").unlink()
        says(stores.run("prod", "store", "repair"), "found the outside branch ci", "a repair finds the branch again")
        TAP.equal(state(stores, "prod"), "outside", "which does not become an ordinary one")
        must(stores.run("prod", "gc"))
        must(stores.run("ci", "verify"))
        oldest = min((stores.folder / "prod").glob("sst*/[0-9a-f]*"), key=lambda path: path.name.split("-")[-1])
        oldest.unlink()
        says(stores.run("prod", "store", "repair"), "the outside branch ci reads", "it says whom a lost file concerns", 1)
        must(stores.run("prod", "store", "repair", "--from-copy=" + stores.url("far")))
        serves(stores, "ci", want, "and takes that file from the standby")

        path_of(stores, "ci", "inherits").unlink()
        says(stores.run("ci", "store", "repair"), "add --parent-store", "a branch that has lost its parent's URL is told so", 1)
        path_of(stores, "ci", "branches*/latest").unlink()
        said = must(stores.run("ci", "store", "repair", "--parent-store=" + stores.url("prod")))
        TAP.ok("from the parent's store" in said and "no effect" not in said, "and gets it back", said)
        job = stores.start("ci", *EAGER)
        TAP.equal(everything(job.client), want, "it then has its keys")
        must(ask(job, "branch", "reset", "main"))
        TAP.ok(b"job" not in everything(job.client), "and its fork, although its registry was lost too")


def the_branch_changes_its_place():
    with Prefixes() as stores:
        main, want = forked(stores)
        main.stop()
        must(stores.run("ci", "restore", "--into=" + stores.url("restored")))
        must(stores.run("ci", "store", "move", "--to=" + stores.url("second")))
        job = stores.start("second", "--next-object-store=" + stores.url("third"))
        must(ask(job, "snapshot", "save", str(stores.folder / "snapshot")))
        must(ask(job, "store", "move", "--online", "--to=" + stores.url("third"), PATIENT))
        job.stop()
        job = stores.start("third")
        TAP.equal(everything(job.client), want, "a branch that has moved offline and online still reads its parent")

        far = standby(stores, "far", "third", b"job")
        for inherited in (stores.folder / "prod").glob("**/sst*/[0-9a-f]*"):
            inherited.write_bytes(inherited.read_bytes()[::-1])
        says(stores.run("third", "store", "repair", "--from-copy=" + stores.url("far")), "taken from the copy",
             "its standby replaces a file that is damaged in the parent")
        must(stores.run("far", "standby", "switchover"))
        job.stop()
        far.stop()
        shutil.rmtree(stores.folder / "prod")
        TAP.ok(not stores.files("far", "inherits") and not stores.files("restored", "inherits"), "its other copies have no parent")
        says(stores.run("far", "store", "repair"), "nothing to repair", "and do not miss one")
        serves(stores, "far", want, "its standby is complete")
        serves(stores, "restored", want, "so is t4 restore --into")
        serves(stores, "imported", want, "and a snapshot", "--from-snapshot=%s/snapshot" % stores.folder)


def seals_and_forgetting():
    with Prefixes(scheme="seal+file") as stores:
        old, new, both, own = (key_file(stores.folder, *names) for names in (["old"], ["new"], ["new", "old"], ["own"]))
        seal, parent = "--object-store-encryption-key-file=", "--parent-plugin-option=seal.key_file="
        main, want = forked(stores, seal + old, job_options=[seal + own, parent + old])
        main.stop()
        says(stores.run("prod", "store", "keys", "--reseal", seal + both), "outside branches (ci of main) need these keys",
             "t4 store keys names outside branches")
        says(stores.run("ci", "store", "keys", seal + own), "the keys of its parent", "and their parent")
        job = stores.start("ci", seal + own, parent + new, *EAGER)
        TAP.equal(everything(job.client), want, "a branch with a key of its own reads a resealed parent")

        main = stores.start("prod", seal + new, *EAGER)
        for server in (main, job):
            server.client.put(b"tail", b"replaced")
        for words in (["--before=now"], ["--before=now", "--yes"]):
            said = ask(main, "forget", *words)[1]
            TAP.ok(re.search(r"outside branch +ci +its own store and disks", said), "t4 forget %s names it" % " ".join(words), said)
        says(ask(job, "forget", "--before=now", "--yes"), "keeps the values that this branch has inherited",
             "the branch's t4 forget names its parent", 1)
        must(stores.run("ci", "branch", "detach", seal + own, parent + new))
        says(ask(job, "forget", "--before=now", "--yes"), "is gone from", "until it is detached")


def backups():
    with Prefixes() as stores:
        fleet = stores.server("fleet", "--fleet")
        fleet.start(wait=False)
        wait_for("the fleet", lambda: "INFO ready" in fleet.log())
        must(ask(fleet, "database", "create", "blue", "--no-auth"))
        must(ask(fleet, "put", "--database=blue", "inherited", "1"))
        blue, = stores.folder.glob("fleet/db/blue.*")
        must(ask(fleet, "branch", "fork", "ci", "--database=blue", "--into=" + stores.url("ci"), f"--parent-store=file://{blue}"))
        fleet.stop()
        says(stores.run("fleet", "backup", "save", stores.url("backups")), "not their own data",
             "a backup says what it does not cover")
        shutil.rmtree(stores.folder / "fleet")
        said = must(stores.run("again", "backup", "restore", stores.url("backups")))
        job = stores.start("ci", re.search(r"--parent-store=\S+", said)[0])
        TAP.equal(list(everything(job.client)), [b"inherited"], "its restore says where the branch finds its files")


def cluster():
    with Prefixes() as stores:
        main = stores.start("prod")
        main.client.put(b"inherited", b"1")
        main.stop()
        key = must(stores.run("prod", "branch", "fork", "--branch-id=ci")).strip()
        servers = [t4test.T4(["--object-store=" + stores.url("ci"), "--branch-prefix=prod/", "--branch-checkpoint=" + key,
                              "--name=" + name, "--peer-listen=127.0.0.1:%d" % t4test.free_port()]) for name in "abc"]
        for server in servers:
            stores.callback(server.close)
            server.start(wait=False)
        clients = [etcdclient.Client(server.address) for server in servers]
        retry(clients[0].put, b"job", b"1")
        TAP.equal([list(retry(everything, client)) for client in clients], [[b"inherited", b"job"]] * 3,
                  "three servers begin a branch at once")


for part in (production_changes_its_place, repairs, the_branch_changes_its_place, seals_and_forgetting, backups, cluster):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
