#!/usr/bin/env python3
"""918_routines.t - the routines of etcd's manual, Kubespray and Talos, under the names etcd, etcdctl and etcdutl.

`make check-stand-in` adds the longer ones.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from stackedtest import ETCD, ETCDCTL, ETCDUTL, Machine

tap = t4test.Tap()
BUMP = 1000000000
SNAPSHOT = pki.path("snapshot.db")


class Host(Machine):
    """`advertised` replaces the manifest's peer URL."""

    advertised = None

    def argv(self):
        return [re.sub("^(--initial-advertise-peer-urls=).*", lambda flag: flag[1] + ",".join(self.advertised or [self.peer_url]), word)
                for word in super().argv()]


def attempt(line, *servers):
    """Kubespray gives everything but the command in variables."""
    folder = servers[0].pki + "/etcd/"
    variables = {"API": "3", "ENDPOINTS": ",".join(server.url for server in servers), "CACERT": folder + "ca.crt",
                 "CERT": folder + "peer.crt", "KEY": folder + "peer.key", "DIAL_TIMEOUT": "60s", "COMMAND_TIMEOUT": "60s"}
    return subprocess.run([ETCDCTL, *line.split()], capture_output=True, text=True, check=False, cwd=pki.FOLDER,
                          env=pki.ENVIRONMENT | {"ETCDCTL_" + name: value for name, value in variables.items()})


def etcdctl(line, *servers):
    """Repeats the command until it succeeds, as those tools do."""
    return wait_for("etcdctl " + line, lambda: (done := attempt(line, *servers)).returncode == 0 and [done.stdout])[0]


def fails(line, server, words):
    """Returns True once the command gets this error.  An election may cause another one first."""
    return wait_for(words, lambda: words in attempt(line, server).stderr)


def change(line, server, if_repeated):
    """An attempt that has failed may have taken effect."""
    wait_for("etcdctl " + line, lambda: (done := attempt(line, server)).returncode == 0 or re.search(if_repeated, done.stderr, re.M))


def members(server):
    return {member.get("name"): member for member in json.loads(etcdctl("member list -w json --consistency=l", server))["members"]}


def keys(server):
    return [kv.key.decode() for kv in retry(server.client.prefix, b"/").kvs]


def upload(server, key):
    return retry(server.client.call, "KV/Put", api.PutRequest(key=key), metadata=[("t4-durability", "object")]).header.revision


def objects(url):
    return {path: path.read_bytes() for path in pathlib.Path(url.removeprefix("file://")).rglob("*") if path.is_file() and "probe" not in path.parts}


def says(text, name, *words):
    tap.ok(all(word in text for word in words), name, text)


def settle(cluster):
    """Waits until the store names all running servers as those that hold the log."""
    cluster.settle()
    lock = pathlib.Path(cluster.running()[0].store.plain_url.removeprefix("file://"), "leader-lock")
    ids = [b"%016x" % server.id() for server in cluster.running()]
    wait_for("the lock's members", lambda: all(word in lock.read_bytes() for word in ids))


def start_three(cluster, *options):
    servers = [cluster.add(*options, kind=Host) for _ in range(3)]
    a, b, _ = servers
    a.peer_url = "http://" + a.peer
    b.advertised = [b.peer_url, "https://127.0.0.2:%s" % b.peer.split(":")[1]]
    for server in servers:
        server.others = [other for other in servers if other is not server]
        server.start()
    settle(cluster)
    upload(a, b"/a")
    etcdctl("snapshot save " + SNAPSHOT, a)
    return servers


def restore(server, *more, program=ETCDUTL, bump=("--bump-revision", str(BUMP), "--mark-compacted")):
    """As in etcd's manual."""
    cluster = ",".join(m.name + "=" + m.peer_url for m in sorted([server, *server.others], key=lambda m: m.name))
    server.kill()
    shutil.rmtree(server.data_dir, ignore_errors=True)
    pathlib.Path(server.log_path).write_text("")
    return pki.must(pki.run(program, "snapshot", "restore", SNAPSHOT, "--name", server.name, "--data-dir", server.data_dir,
                            "--initial-cluster", cluster, "--initial-cluster-token", "etcd-cluster-1",
                            "--initial-advertise-peer-urls", server.peer_url, *bump, *more))


def change_prefix(servers, suffix):
    for server in servers:
        server.store.plain_url += suffix


# ---- the routines ---------------------------------------------------------------------------

def flags_anywhere(a):
    wait_for("its own list", lambda: etcdctl("member list", a).count("\n") == 3)
    tap.equal(etcdctl("endpoint --cluster status", a).count("\n"), 3, "Kubespray's endpoint --cluster status")
    tap.equal(etcdctl("endpoint --cluster health", a).count("is healthy"), 3, "and endpoint --cluster health")
    for line, usual in (("--prefix=true --limit 1 get / --keys-only", "get / --prefix --limit=1 --keys-only"),
                        ("--prefix --keys-only get /", "get / --prefix --keys-only"),
                        ("member --consistency l -wtable list", "member list -w table")):
        tap.equal(etcdctl(line, a), etcdctl(usual, a), "etcdctl " + line)
    tap.ok(fails("member --peer-urls %s add x" % a.peer_url, a, "Peer URLs already exists"), "Kubespray recognizes a repeated member add")
    says(attempt("endpoint --clustre status", a).stderr, "a wrong flag is still refused", "--clustre")


def peer_urls(a, b):
    """Talos compares its own member's URLs with its addresses, and updates them if they differ."""
    def is_listed(urls):
        return wait_for("the URLs", lambda: members(b)[b.name]["peerURLs"] == urls)

    def update(*urls):
        return "member update %x --peer-urls=%s" % (b.id(), ",".join(urls))

    tap.equal(members(a)[a.name]["peerURLs"], [a.peer_url], "member list shows an advertised http:// URL")
    tap.equal(members(a)[b.name]["peerURLs"], b.advertised, "and both of two advertised URLs")
    urls = ["https://127.0.0.3:1", *b.advertised]
    tap.ok(etcdctl(update(*urls), b) and is_listed(urls), "member update lists what it was given")
    tap.ok(fails(update(urls[0]), b, "by themselves"), "it must include the running member's address")
    tap.ok(fails("member update %x --peer-urls=%s,%s" % (a.id(), a.peer_url, urls[0]), a, "already exists"),
           "another member cannot take one of those URLs")
    b.restart(crash=False)
    tap.ok(is_listed(urls) and "another process" not in b.log(), "the update outlasts a restart")


def replace(cluster, a, c, flags):
    """The new member has the old one's name and address."""
    old = c.id()
    c.reset().others = [server for server in cluster.servers if server is not c]
    change("member remove %x" % old, a, "member not found")
    change("member add %s --peer-urls=%s %s" % (c.name, c.peer_url, flags), a, "already exists")
    new, c.joins = members(a)[None]["ID"], True
    c.start()
    if flags:
        change("member promote %x" % new, a, "can only promote a learner member$")
    settle(cluster)
    found = members(a)
    tap.equal((len(found), found[c.name]["ID"], "isLearner" in found[c.name], keys(c)), (3, new, False, keys(a)),
              "member remove, member add %s and an empty disk replace a member" % flags)


def restore_on_three(cluster, servers):
    a, b, c = servers
    last = upload(a, b"/later")
    t4test.kill_together(servers)
    before = objects(a.store.plain_url)
    says([restore(server, bump=()) for server in servers][0], "etcdutl snapshot restore says what the members need", "new, empty prefix")
    says(a.refusal(), "with the old store, one message has all steps", "another database", "on each", "new, empty prefix", "kubeadm-config")
    tap.ok(objects(a.store.plain_url) == before, "and that store is unchanged")
    change_prefix(servers, "-2")
    for server in servers:
        server.start(wait=False)
    settle(cluster)
    tap.equal([keys(server) for server in servers], [["/a"]] * 3, "with a new prefix, all three start together, and have the snapshot")
    tap.ok(upload(b, b"/b") > BUMP > last and keys(a) == keys(c) == ["/a", "/b"] and len(members(c)) == 3,
           "they are one cluster, above the old revisions")
    tap.ok(fails("get /a --rev=%d" % last, a, "has been compacted"), "which are compacted")


def force_new_cluster(cluster, servers):
    a, b, c = servers
    t4test.kill_together(servers)
    a.options += ["--force-new-cluster", "--member-wait=1s"]
    a.start(wait=False)
    command = wait_for("the advice", lambda: re.search(r'WARN --force-new-cluster.*"t4 (recover .*?)\\"', a.log()))[1]
    words = [*command.split(), "--kubeadm-dir=" + a.pki, "--command-timeout=60s", "--take-over-now", *a.store.options()[1:]]
    plan = wait_for("a plan", lambda: "--apply=" in (text := pki.run(a.binary, *words).stdout) and
                    pki.run(a.binary, *words, re.search("--apply=[0-9a-f]+", text)[0]).returncode == 0 and text)
    says(plan, "--force-new-cluster names the command that has a plan for the survivor", "--alone")
    tap.ok(upload(a, b"/alone") and "/a" in keys(a), "after that, it serves alone")
    for server in (b, c):
        change("member remove %x" % members(a)[server.name]["ID"], a, "member not found")
        a.admit(server.reset())
    settle(cluster)
    upload(a.restart(), b"/again")
    tap.equal((len(members(a)), keys(b)), (3, keys(a)), "the flag does no harm at a restart of the grown cluster")
    a.kill()
    a.peer_url = "https://127.0.0.1:%d" % t4test.free_port()
    says(a.refusal(), "a copy at another address does not take the member's place", "separate cluster", "restore a snapshot")


def usual_day(cluster):
    a, b, c = servers = start_three(cluster)
    flags_anywhere(a)
    peer_urls(a, b)
    settle(cluster)
    replace(cluster, a, c, "--learner")
    restore_on_three(cluster, servers)
    t4test.kill_together(servers)
    restore(a, bump=())
    says(a.refusal(), "a second restore does not just rejoin the first one's database", "an earlier restore", "new, empty prefix")
    restore(a, "--object-store=" + a.store.plain_url + "-3")
    says(a.refusal(), "nor does a restore into another store", "was restored into", "-3")


def one_machine(cluster):
    a = cluster.add("--force-new-cluster", kind=Host)
    a.has_bucket, a.advertised = False, [a.peer_url, "https://127.0.0.2:1"]
    retry(a.start().client.put, b"/a")
    tap.equal(members(a)[a.name]["peerURLs"], a.advertised, "a single server takes --force-new-cluster, and lists both of its URLs")
    etcdctl("member update %x --peer-urls=%s" % (a.id(), a.peer_url), a)
    tap.equal(members(a)[a.name]["peerURLs"], [a.peer_url], "or those of member update")
    etcdctl("snapshot save " + SNAPSHOT, a)
    said = pki.must(pki.run(ETCDUTL, "snapshot", "restore", SNAPSHOT, "--name", "m1"))
    tap.ok(os.path.isdir(pki.path("m1.etcd")) and "no effect" not in said, "etcdutl restores into NAME.etcd by default")
    says(pki.run(ETCDUTL, "defrag", "--data-dir", "m1.etcd").stdout, "etcdutl defrag says what to type", "run defrag with --endpoints")
    says(pki.run(ETCDUTL, "snapshot", "restore", SNAPSHOT, "--wal-dir=log").stdout, "so does --wal-dir", "remove it")

    # Talos and Kubespray restore with etcd's own code.
    restore(a, program=os.path.join(t4test.ETCD_DIR, "etcdutl"))
    a.has_bucket = a.joins = True
    refusal = a.refusal()
    says(refusal, "a directory from etcd's own etcdutl: one message has all steps", "empty directories", "new, empty --object-store")
    a.joins = False
    a.options += re.search("start one member with (.*?), and", refusal)[1].split()
    tap.ok(upload(a.start(), b"/b") > BUMP and keys(a) == ["/a", "/b"], "they serve its keys, with its bump")
    tap.equal(keys(a.restart()), ["/a", "/b"], "those flags may stay")
    del a.options[-3:]
    tap.equal(keys(a.restart()), ["/a", "/b"], "or go")

    a.options += ["--wal-sync-upload=false", "--start-without-store"]
    restore(a)
    says(a.refusal(), "a restored asynchronous server refuses the old prefix", "new, empty prefix")
    change_prefix([a], "-2")
    tap.ok(upload(a.start(), b"/c") > BUMP and keys(a.restart()) == ["/a", "/c"], "and serves the snapshot from a new one")


# ---- make check-stand-in --------------------------------------------------------------------

def lost_quorum(cluster):
    servers = start_three(cluster)
    replace(cluster, servers[0], servers[2], "")
    force_new_cluster(cluster, servers)


def elections_by_lock(cluster):
    a, _, c = servers = start_three(cluster, "--elections=lock")
    replace(cluster, a, c, "")
    replace(cluster, c, a, "--learner")
    restore_on_three(cluster, servers)


def kubespray_recovery(cluster):
    """It takes the snapshot from a survivor that has no majority."""
    a, b, c = servers = start_three(cluster)
    tap.ok(re.search(r"etcd Version: \d+\.\d+\.\d+", pki.run(ETCD, "--version").stdout), "Kubespray reads the version")
    upload(a, b"/b")
    b.kill()
    health = wait_for("two healthy members", lambda: (done := attempt("endpoint health --dial-timeout=2s --command-timeout=5s", *servers)).stdout.count("is healthy") == 2 and done)
    tap.equal(health.stderr.count("is unhealthy"), 1, "it counts healthy members in the output, and the others in the errors")
    c.kill()
    wait_for("the loss of the majority", lambda: not a.is_ready())
    etcdctl("snapshot save " + SNAPSHOT, a)
    a.others, a.joins = [], True
    restore(a, program=ETCDCTL)
    says(a.refusal(), "its restore of one member is told to use a new prefix", "new, empty prefix")
    change_prefix(servers, "-2")
    a.start()
    for server in (b, c):
        change("member add %s --peer-urls=%s" % (server.name, server.peer_url), a, "already exists")
        server.reset().joins = True
        server.start()
    settle(cluster)
    tap.equal([keys(server) for server in servers], [["/a", "/b"]] * 3, "and then takes the others back")


def restores_that_go_wrong(cluster):
    a, b, c = servers = start_three(cluster)
    for server in servers:
        restore(server)
    a.has_bucket = False
    says(a.refusal(), "without a store, one message has all steps", "a database of its own", "new, empty")
    a.has_bucket = True
    change_prefix(servers, "-2")
    a.store.control("hold put manifest/")
    a.start(wait=False)
    wait_for("the move", lambda: os.path.exists(cluster.store.path + "-2/moving"))
    a.kill()
    tap.ok(b.start(wait=False).waits_for("finish moving"), "a member waits for the one that has begun to fill the store")
    a.store.control("hold-answer put cluster")
    a.start(wait=False)
    tap.ok(b.waits_for("one of its members"), "and then for that member to run")
    a.kill()
    a.store.control()
    a.start()
    upload(b, b"/b")
    restore(c, "--bump-revision=7")
    says(c.refusal(), "a member with another bump is refused", "another database", "the same flags")
    restore(c)
    with a.frozen(), b.frozen():
        c.start(wait=False)
        wait_for("its decision", lambda: not c.running() or "one of its members" in c.log())
        tap.ok(c.running(), "a restored member waits for members that are too slow to answer", c.log_tail())
    c.kill()
    tap.equal(keys(c.start()), ["/a", "/b"], "a late member joins, and gets the writes since")


LONG = [lost_quorum, elections_by_lock, kubespray_recovery, restores_that_go_wrong]
PARTS = [usual_day, one_machine, *LONG * bool(os.environ.get("T4_EXHAUSTIVE"))]
for part in [globals()[name] for name in sys.argv[1:]] or PARTS:
    with Cluster() as machines:
        part(machines)
tap.done()
