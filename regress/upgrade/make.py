#!/usr/bin/env python3
"""make.py - writes a data directory with a given t4, for the upgrade test to start from.

  make.py T4 FORMAT     makes format<FORMAT>.tar.xz (a data directory) and
                        bucket<FORMAT>.tar.xz (a store) here with the program T4
  make.py T4 features   makes features3.tar.xz: a store with a restore, a module and branches,
                        and a sealed copy of it
  make.py T4 mirror     makes mirror3.tar.xz: the store of a promoted mirror, with a mark
  make.py T4 merges     makes merges4.tar.xz: a store whose branch was reset, and merged in part
  make.py T4 unrecorded makes unrecorded3.tar.xz: stores whose merges left no record; T4 must still write format 3
  make.py T4 members    makes members4.tar.xz: the store of a stopped cluster with an announced learner
  make.py T4 deployed   makes deployed4.tar.xz: a store with a module that a deployer loaded
  make.py T4 revoked    makes revoked4.tar.xz: a store in which the JWTs of a user were revoked
  make.py T4 quotas     makes quotas4.tar.xz: a store with quotas, and a lease that has an owner
  make.py T4 receipts   makes receipts4.tar.xz: a store in which ann has used up the room for receipts
  make.py T4 counts     makes counts4.tar.xz: a data directory with counts in its engine and in its checkpoints
  make.py T4 packs      makes packs3.tar.xz: a data directory with format 2 of LMDB's tables
  make.py T4 journal    makes journal4.tar.xz: a data directory whose engine has a journal
  make.py T4 sorted     makes sorted4.tar.xz: a store whose checkpoints have sorted files of format 2
  make.py T4 voters     makes voters5.tar.xz: the store and the directories of three crashed voters
  make.py T4 outside    makes outside6.tar.xz: the stores of a parent and of its outside branch
  make.py T4 stopped    makes stopped6.tar.xz: a data directory whose last entry was too large for t4 0.6.0, without its engine
  make.py T4 halted     makes halted6.tar.xz: the same for three members
  make.py T4 large      makes large7.tar.xz: a store with a segment of format 2
  make.py T4 bare       makes bare7.tar.xz: a store with a bare archive, whose segment is skimmed
  make.py T4 forwarded  makes forwarded7.tar.xz: the store of a stopped cluster, with entries of format 3
  make.py T4 accounts   makes accounts7.tar.xz: a re-seeded store with a signing key, and a branch with inherited users
  make.py T4 merged     makes merged7.tar.xz: a store with an undone merge, and one that wrote no revision
  make.py T4 probes     makes probes7.tar.xz: a store with history that is set aside, and an answered request for uploads
  make.py T4 loads      makes loads7.tar.xz: a store with two loads, and keys that a trigger wrote
  make.py T4 grants     makes grants7.tar.xz: a store with single grants and revocations, in a checkpoint and in the log
  make.py T4 fleet      makes fleet4.tar.xz: a crashed fleet with an awake, a sleeping and a dropped database, and a branch

Run it once for each data directory format, with a t4 that writes that format, and keep the
archives. It needs T4_BUILD_DIR (for the client's stubs), and that t4's plugins beside it.  It stops the
server with kill -9, so that the log holds entries that the storage engine lacks.  The built-in
store has checkpoints.  expected.json in the archive records what a client saw before the kill.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import io
import json
import lzma
import os
import random
import re
import shutil
import struct
import subprocess
import sys
import tarfile
import time
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import authtest  # noqa: E402
import mirrortest  # noqa: E402
import outagetest  # noqa: E402
import pasttest  # noqa: E402
import resttest  # noqa: E402
import t4test  # noqa: E402
from branchtest import Family, ask, begin, checkpoint, end, must, start  # noqa: E402
from calltest import PATIENT, Scripts, failure  # noqa: E402
from clustertest import Cluster  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from fleettest import Fleet  # noqa: E402
from largetest import LARGE, fill  # noqa: E402
from outsidetest import Prefixes  # noqa: E402
from reseedtest import await_loading, directories, reseed, wipe  # noqa: E402
from storetest import DirStore, metric, until  # noqa: E402
from upgrade import JWT, SEAL_KEY, SEALED, everything, write_jwt_key  # noqa: E402

NAME = "--name=frozen"  # instead of the host's name
LEFT_OUT = ("wal/reserve", "lock", "place", "engine/lock.mdb", "peer.key")  # every start recreates these


def write(server, client):
    for number in range(120):
        client.put(b"key/%03d" % (number % 40), b"value %d" % number)
    client.put(b"with\0zeros\0", bytes(range(256)))
    for length in (480, 481, 960, 1500, 16384):
        client.put(b"long/" + b"l" * (length - 5), b"%d" % length)
    client.lease_grant(1000, 11)
    client.lease_grant(50000, 12)
    client.lease_grant(3000, -13)
    for number in range(10):
        client.put(b"leased/%d" % number, b"l", lease=11 + number % 2)
    client.delete(b"key/00", b"key/01")
    client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=b"t/%d" % i, value=b"t"))
                        for i in range(5)])
    client.compact(client.status().header.revision - 30, True)
    client.put(b"above", b"the compaction")
    index = metric(server, "t4_log_index")
    until(lambda: metric(server, "t4_checkpoint_index") >= index)
    client.lease_revoke(12)
    client.delete(b"t/3")
    for number in range(20):
        client.put(b"key/%03d" % (2 * number), b"late %d" % number)
    index = metric(server, "t4_log_index")
    until(lambda: metric(server, "t4_store_index") >= index)
    client.put(b"last", b"in the log only")


def pack(name, folders, expected):
    def keep(member):
        member.uid = member.gid = 0
        member.uname = member.gname = ""
        return None if re.sub(r"^[^/]*/(catalog/|db/[^/]*/)?", "", member.name) in LEFT_OUT else member

    out, text = io.BytesIO(), json.dumps(expected).encode()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for inside, path in folders.items():
            archive.add(path, inside, filter=keep)
        member = tarfile.TarInfo("expected.json")
        member.size = len(text)
        archive.addfile(member, io.BytesIO(text))
    with open(name, "wb") as file:
        file.write(lzma.compress(out.getvalue(), preset=9 | lzma.PRESET_EXTREME if out.tell() < 1 << 27 else 3))
    print("%s: %d bytes" % (name, os.path.getsize(name)))


def write_medium_values(_server, client):
    """Leaves packs with dead entries."""
    for numbers in (range(40), range(0, 40, 2)):
        for number in numbers:
            revision = client.put(b"key/%02d" % number, b"%04d" % number * (150 + 30 * number)).header.revision
        client.compact(revision, True)


def write_journal(_server, client):
    """Leaves puts, deletes and cancels in the journal, and a sweep under way."""
    for step in (1, 7, 11, 37, 41):
        for number in range(0, 400, step):
            revision = client.put(b"key/%03d" % number, b"%04d" % (number + step) * 150).header.revision
        client.compact(revision, True)


def write_counted(server, client):
    """Leaves a table with several intervals, a journal, a run above the base, and creates that only the log has."""
    def put(numbers):
        client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=b"key/%03d" % n)) for n in numbers])

    def settle():
        index = metric(server, "t4_log_index")
        until(lambda: metric(server, "t4_checkpoint_index") >= index)
        client.call("Maintenance/Defragment", api.DefragmentRequest())  # flushes the memtables

    for first in range(0, 500, 100):
        put(range(first, first + 100))
    client.compact(5)
    settle()
    client.delete(b"key/100", b"key/110")
    put([105, 200, 500])
    settle()
    client.delete(b"key/300")
    put([101, 501])


def make(name, store=None, fill=write, options=()):
    where = ["--object-store=" + store.plain_url] if store else []
    with t4test.T4([NAME, "--segment-max-size-mb=1", "--checkpoint-interval=100ms",
                    "--upload-max-age=100ms", *where, *options]) as server:
        client = Client(server.start().address)
        fill(server, client)
        expected = everything(client)
        client.close()
        server.kill()
        pack(name, {"store": store.path} if store else {"data": server.data_dir}, expected)


def make_bucket(name):
    with DirStore() as store:
        make(name, store)


def make_features(name):
    os.environ.update(SEAL_KEY)
    with Family() as family, DirStore() as sealed:
        root = family.start("main", *PATIENT)
        Scripts(root.address).load("rules", """
            trigger {name = "upper", before = "put", prefix = "t/",
                     call = function(ev) ev.new.value = ev.new.value:upper() end}
            function read(key) return kv.value(key) end""")
        root.client.lease_grant(50000, 7)
        root.client.put(b"k", b"good", lease=7)
        root.client.put(b"k", b"abandoned")
        must(ask(root, "restore", "--in-place", "--to-revision=2"))
        root.client.put(b"t/main", b"main")
        expected = {"main": everything(root.client)}
        root.stop()
        for branch in ("a", "a/b"):
            must(family.run("branch", "fork", branch))
            server = family.start(branch, *PATIENT)
            server.client.put(b"t/" + branch.encode(), b"branch")
            expected[branch] = everything(server.client)
            server.stop()
        must(end(begin("restore", "--from=" + family.store.plain_url, "--into=seal+" + sealed.plain_url,
                       "--keep-revisions", SEALED)))
        with t4test.T4(["--object-store=" + sealed.plain_url, SEALED], SEAL_KEY) as server:
            start(server).client.put(b"sealed", b"in the log")
            expected["sealed"] = everything(server.client)
            server.stop()
        pack(name, {"store": family.store.path, "sealed": sealed.path}, expected)


def make_mirror(name):
    with mirrortest.etcd().start() as etcd, DirStore() as store:
        etcd.client.put(b"copied", b"1", lease=etcd.client.lease_grant(50000, 7).ID)
        server = mirrortest.Mirror(etcd.address, *store.options()).start()
        server.client.put(b"forwarded", b"2")
        assert resttest.Rest(server).post("/mirror:promote")["fenced"]
        server.client.compact(2)
        must(ask(server, "mark", "moved in"))
        expected = everything(server.client)
        server.stop()
        pack(name, {"store": store.path}, expected)


def make_merges(name):
    with Family() as family:
        root = family.start("main")
        root.client.put(b"k", b"fork")
        must(ask(root, "branch", "fork", "a"))
        branch = family.start("a")
        branch.client.put(b"k", b"abandoned")
        must(ask(branch, "branch", "reset", "a"))
        for key in (b"m/kept", b"m/undone", b"unmerged"):
            branch.client.put(key, b"a")
        must(ask(root, "branch", "merge", "a", "--into=main", "--prefix=m/"))
        root.client.delete(b"m/undone")
        branch.client.put(b"m/kept", b"again")
        branch.stop()
        root.stop()
        pack(name, {"store": family.store.path}, {"k": "fork", "m/kept": "again", "unmerged": "a"})


def make_unrecorded(name):
    def start_all(family, *branches):
        for branch in branches:
            if branch != "main":
                must(ask(family.servers[0], "branch", "fork", branch))
            yield family.start(branch, NAME, "--data-format=3")

    def put(server, **changes):
        return pasttest.write(server.client, {key.encode(): value and value.encode() for key, value in changes.items()})

    with Family() as undone, Family() as restored, Family() as through:
        root, = start_all(undone, "main")
        put(root, flag="off", same="1")
        stage, = start_all(undone, "stage")
        put(stage, flag="on", guest="admin", scratch="x", same="2")
        must(ask(root, "branch", "merge", "stage", "--into=main"))
        put(root, flag="off", guest=None)
        put(stage, scratch=None, other="1")

        root, = start_all(restored, "main")
        good = put(root, app="1", flag="off", both="1")
        put(root, app=None, flag="on", junk="1", both=None)
        put(*start_all(restored, "b"), x="1")
        must(ask(root, "restore", "--in-place", "--to-revision=%d" % good))

        root, old = start_all(through, "main", "c")
        root.stop()
        root.options.append("--data-format=4")
        start(root)
        for branch in "ad":
            must(ask(root, "branch", "fork", branch))
        put(root, k="1")
        must(through.run("branch", "merge", "main", "--into=c", "--endpoints=" + old.address))

        for server in undone.servers + restored.servers + through.servers:
            server.stop()
        pack(name, {"undone": undone.store.path, "restored": restored.store.path, "through": through.store.path}, {})


class RelativePrefixes(Prefixes):
    """A branch stores its parent's URL, which must not name a folder of this machine."""

    def url(self, name):
        return "file:///proc/self/cwd/" + name

    def server(self, name, *options):
        server = super().server(name, NAME, *options)
        for store in ("parent", "outside"):
            (self.folder / store).mkdir(exist_ok=True)
            os.symlink(self.folder / store, os.path.join(server.directory, store))
        return server


def make_outside(name):
    with RelativePrefixes() as stores, contextlib.chdir(stores.folder):
        parent = stores.start("parent")
        parent.client.put(b"inherited", b"1")
        must(ask(parent, "branch", "fork", "a", "--into=" + stores.url("outside")))
        branch = stores.start("outside")
        branch.client.put(b"own", b"2")
        branch.stop()
        parent.stop()
        pack(name, {part: str(stores.folder / part) for part in ("parent", "outside")}, {"inherited": "1", "own": "2"})


def make_members(name):
    with Cluster() as cluster:
        server, = cluster.start(1)
        request = api.MemberAddRequest(peerURLs=["https://learner.example:3380"], isLearner=True)
        added = server.client.call("Cluster/MemberAdd", request).member
        server.stop()
        pack(name, {"store": cluster.store.path}, {"id": added.ID, "url": added.peerURLs[0]})


def make_forwarded(name):
    with Cluster(*PATIENT) as cluster:
        leader, follower = cluster.start(2)
        scripts = Scripts(follower.address)
        scripts.put(b"n", b"1")
        scripts.load("m", "function incr() return kv.incr('n') end")
        scripts.run("m.incr")
        follower.stop()
        leader.stop()
        pack(name, {"store": cluster.store.path}, {"n": "2"})


def make_revoked(name):
    with DirStore() as store, t4test.T4([authtest.FAST, "--object-store=" + store.plain_url, JWT]) as server:
        write_jwt_key(server)
        root = authtest.enable(server.start())
        authtest.add_user(root, "ann")
        root.call("Usage/RevokeTokens", authtest.request("Usage/RevokeTokens", user="ann"))
        server.stop()
        pack(name, {"store": store.path}, {"revoked_at": time.time()})


def make_deployed(name):
    with DirStore() as store, t4test.T4([authtest.FAST, "--object-store=" + store.plain_url, *PATIENT]) as server:
        root = authtest.enable(server.start())
        authtest.add_user(root, "t4:deploy", (authtest.READWRITE, b"a/", b"a0"), (100, b"m.", b"m/"))
        deployer = Scripts(server.address, token=authtest.log_in(server, "t4:deploy").token)
        deployer.load("m", 'function attach(id) kv.put("a/k", "", {lease = id}) end', "keys=a/ rights=definer")
        server.stop()
        pack(name, {"store": store.path}, {})


def make_quotas(name):
    with Family() as family:
        root = family.start("main")
        authtest.add_user(root.client, "ann", (authtest.READWRITE, b"a/", b"a0"))
        root.client.put(b"a/counted", b"1")
        for words in ("user ann --leases=1", "role ann --requests-per-second=1000 --watchers=0", "prefix a/ --bytes=20"):
            must(ask(root, "quota", "set", *words.split()))
        admin = authtest.enable(root)
        ann = authtest.log_in(root, "ann")
        ann.put(b"a/logged", b"2", lease=ann.lease_grant(50000).ID)
        expected = resttest.Rest(root, admin.token).get("/quotas")
        root.stop()
        pack(name, {"store": family.store.path}, expected)


def century_ahead(store):
    """The environment of a server whose receipts and tokens must not expire."""
    clock = Path(store.folder, "clock")
    clock.write_bytes(struct.pack("qq", 0, 100 * 365 * 86400))
    return {"LD_PRELOAD": t4test.BUILD_DIR + "/regress/preload/late_clock.so", "LATE_CLOCK_FILE": str(clock)}


def make_accounts(name):
    with DirStore() as store, t4test.T4([NAME, authtest.FAST, "--object-store=" + store.plain_url], century_ahead(store)) as server:
        root = authtest.enable(server.start())
        authtest.add_user(root, "inherited")
        on_branch = "--branch=a", "--user=root:" + authtest.password_of("root")
        must(ask(server, "branch", "fork", "a", on_branch[1]))
        must(ask(server, "user", "add", "own:" + authtest.password_of("own"), *on_branch))
        await_loading([server])
        server.stop()
        wipe(store.path)
        reseed(*directories([server]), "--to=" + store.plain_url)
        token = authtest.log_in(server.start(), "root").token
        server.stop()
        pack(name, {"store": store.path}, {"token": token})


def make_merged(name):
    with Family() as family:
        root = family.start("main")
        must(ask(root, "branch", "fork", "a"))
        branch = family.start("a")
        for server in root, branch:
            server.client.put(b"same", b"1")
        must(ask(root, "branch", "merge", "a", "--into=main"))
        root.client.delete(b"same")
        branch.client.put(b"undone", b"1")
        must(ask(root, "branch", "merge", "a", "--into=main"))
        must(ask(root, "undo", str(root.client.status().header.revision)))
        branch.stop()
        root.stop()
        pack(name, {"store": family.store.path}, {"undone": "1"})


def make_probes(name):
    with DirStore() as store, t4test.T4([NAME, "--object-store=" + store.plain_url, "--checkpoint-interval=100ms", "--wal-sync-upload=false"]) as server:
        start(server)
        for _ in range(3):
            checkpoint(server)
        server.client.put(b"k", b"1")
        must(end(begin("inspect", "get", "k", "--object-store=" + store.plain_url)))
        server.stop()
        lost = sorted(Path(store.path, "wal+").iterdir())[2]
        away = lost.rename(Path(store.folder, "lost"))
        assert "is set aside" in must(end(begin("store", "repair", "--object-store=" + store.plain_url)))
        pack(name, {"store": store.path, "lost": str(away)}, {"lost": str(lost.relative_to(store.path))})


def make_receipts(name):
    with DirStore() as store:
        with t4test.T4([authtest.FAST, "--object-store=" + store.plain_url, "--idempotency-max-bytes=4KiB", *PATIENT], century_ahead(store)) as server:
            root = Scripts(server.start().address, token=authtest.enable(server).token)
            root.load("m", "function f() return 1 end")
            for user in ("ann", "bob"):
                authtest.add_user(root, user, (100, b"m.", b"m/"))
            ann = Scripts(server.address, token=authtest.log_in(server, "ann").token)
            next(n for n in range(1000) if failure(ann.run, "m.f", idempotency_key=b"%d" % n) != "OK")
            server.stop()
        pack(name, {"store": store.path}, {})


def make_fleet(name):
    with Fleet(authtest.FAST, "--wal-sync-upload=false", "--upload-max-age=1h", "--segment-size=1MiB") as fleet:
        for database in ("asleep", "dropped", "forked"):
            fleet.create(database, no_auth=True)
            fleet.rest(database).put("/keys/a", database.encode())
        fleet.rest("forked").post("/branches", {"name": "fix"})
        fleet.rest("forked/fix").put("/keys/a", b"forked/fix")
        fleet.admin.call("PATCH", "/databases/asleep", {"labels": {"team": "shop"}, "quota_bytes": 1 << 26, "limits": {"watchers": 7}})
        catalog, key = fleet.rest("catalog"), "/keys/dropped/dropped." + fleet.admin.delete("/databases/dropped")["id"]
        catalog.put(key, json.dumps(json.loads(catalog.get(key)["value"]) | {"delete_after": 10**13}).encode())  # so that it never expires
        for database in ("asleep", "forked"):
            fleet.act(database, "sleep")
        fleet.create("awake", root_password="pw")
        fleet.rest("awake", "pw").put("/keys/a", b"in the log only")
        expected = {item["name"]: {member: item[member] for member in ("id", "created", "labels", "quota_bytes", "limits") if member in item}
                    for item in fleet.admin.items("/databases")}
        fleet.kill()
        pack(name, {"data": fleet.data_dir, "store": fleet.store.path + "/fleet"}, expected)


def make_voters(name):
    """The checkpoint has a list of voters, and the logs have a later one with a jump of revisions."""
    with Cluster(*outagetest.MAJORITY, "--checkpoint-interval=100ms", "--member-wait=1s") as cluster:
        a, b, c = outagetest.voters(cluster)
        outagetest.checkpoint(cluster, outagetest.put(a, b"stored"))
        with cluster.store_outage():
            c.kill()
            b.kill()
            b.start(wait=False)
            revision = outagetest.put(a, b"on two disks")
            a.kill()
            b.kill()
        pack(name, {"store": cluster.store.path} | {s.name: s.data_dir for s in (a, b, c)}, {"revision": revision})


SHORT_LOG = "--checkpoint-interval=1s", "--wal-keep-bytes=0", "--segment-size=1MiB"


def delete_much(server, client):
    fill(client, 4400, 16000)
    index = metric(server, "t4_log_index")
    until(lambda: metric(server, "t4_checkpoint_index") >= index and metric(server, "t4_wal_segments") <= 4, 40)
    client.put(b"acknowledged")
    with contextlib.suppress(Exception):  # the server may exit before it responds
        client.delete(*LARGE)


def make_stopped(name):
    with t4test.T4([NAME, *SHORT_LOG]) as server:
        delete_much(server, Client(server.start().address))
        assert server.wait() != 0
        shutil.rmtree(server.data_dir + "/engine")
        pack(name, {"data": server.data_dir}, {})


def make_halted(name):
    with Cluster(*SHORT_LOG) as cluster:
        leader = cluster.start(3)[0]
        delete_much(leader, leader.client)
        for server in cluster.servers:
            assert server.wait(120) != 0
            shutil.rmtree(server.data_dir + "/engine")
            os.unlink(server.data_dir + "/servers")  # it lists ports that other tests may be using
        os.unlink(cluster.store.path + "/servers")
        pack(name, {"store": cluster.store.path} | {s.name: s.data_dir for s in cluster.servers}, {})


def make_large(name):
    with DirStore() as store, t4test.T4([NAME, "--object-store=" + store.plain_url, *SHORT_LOG]) as server:
        delete_much(server, Client(server.start().address))
        server.kill()
        pack(name, {"store": store.path}, {})


def make_bare(name):
    """The value looks random, but xz finds its repeats, which are too short for zstd."""
    chance = random.Random(1)
    words = [chance.randbytes(4) for _ in range(2048)]
    with DirStore() as store, t4test.T4([NAME, "--object-store=" + store.plain_url]) as server:
        client = Client(server.start().address)
        client.put(b"first", b"shares an archive with the fence")
        client.put(b"large", b"".join(chance.choices(words, k=80 << 10)))
        for number in range(70):
            client.put(b"small", b"%d" % number)
        assert until(lambda: metric(server, "t4_checkpoint_archives_total") >= 3)
        server.stop()
        subprocess.run([server.binary, "gc", "--object-store=" + store.plain_url], check=True)
        pack(name, {"store": store.path}, {})


def make_loads(name):
    with DirStore() as store, t4test.T4([NAME, "--object-store=" + store.plain_url, "--checkpoint-interval=1s", *PATIENT], century_ahead(store)) as server:
        scripts = Scripts(start(server).address)
        for copy in "stored", "logged":
            scripts.load("m", 'trigger{name = "t", after = "put", prefix = "a/own", call = function() kv.put("a/%s", "") end}' % copy)
            scripts.put(b"a/own", b"1")
            if copy == "stored":
                checkpoint(server)
        server.kill()
        pack(name, {"store": store.path}, {})


def make_grants(name):
    """Only a role with at least 8 permissions gets a record for each change."""
    with DirStore() as store, t4test.T4([NAME, "--object-store=" + store.plain_url, "--checkpoint-interval=1h"]) as server:
        must(ask(start(server), "role", "add", "r"))
        for number in range(8):
            must(ask(server, "role", "grant-permission", "r", "read", "k/%d" % number))
        for number, copy in enumerate(["stored", "logged"]):
            must(ask(server, "role", "grant-permission", "r", "read", "k/" + copy))
            must(ask(server, "role", "revoke-permission", "r", "k/%d" % number))
            if copy == "stored":
                server.client.call("Branch/Checkpoint", api.BranchRequest())
        server.kill()
        pack(name, {"store": store.path}, {"keys": ["k/%s" % key for key in (*range(2, 8), "logged", "stored")]})


def main():
    t4test.T4.binary = os.path.abspath(sys.argv[1])
    makers = {"mirror3": make_mirror, "merges4": make_merges, "members4": make_members, "revoked4": make_revoked,
              "deployed4": make_deployed, "quotas4": make_quotas, "receipts4": make_receipts, "features3": make_features,
              "counts4": lambda name: make(name, fill=write_counted),
              "sorted4": make_bucket, "fleet4": make_fleet, "voters5": make_voters, "outside6": make_outside,
              "stopped6": make_stopped, "halted6": make_halted, "large7": make_large, "unrecorded3": make_unrecorded,
              "forwarded7": make_forwarded, "accounts7": make_accounts, "merged7": make_merged, "probes7": make_probes,
              "loads7": make_loads, "bare7": make_bare, "grants7": make_grants,
              "packs3": lambda name: make(name, fill=write_medium_values),
              "journal4": lambda name: make(name, fill=write_journal, options=["--plugin-option=lmdb.journal_above=0"])}
    for name, maker in makers.items():
        if name[:-1] == sys.argv[2]:
            maker(os.path.join(HERE, name + ".tar.xz"))
            return
    make(os.path.join(HERE, "format%s.tar.xz" % sys.argv[2]))
    make_bucket(os.path.join(HERE, "bucket%s.tar.xz" % sys.argv[2]))


main()
