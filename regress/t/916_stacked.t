#!/usr/bin/env python3
"""916_stacked.t - t4 etcd under kubeadm's commands: first starts, joins, resets and the loss of all machines.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import pathlib
import re
import select
import shutil
import socket
import socketserver
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import quiettest
import t4test
from authtest import outcome
from clustertest import Cluster, retry, wait_for
from etcdclient import api
from resttest import Rest
from stackedtest import ETCDCTL, ETCDUTL, Machine, certificates

tap = t4test.Tap()
ADOPT = ["--adopt-store", "--take-over-now"]


def keys(server):
    return [kv.key.decode() for kv in retry(server.client.prefix, b"/").kvs]


def upload(server, key):
    return retry(server.client.call, "KV/Put", api.PutRequest(key=key), metadata=[("t4-durability", "object")]).header.revision


def attempt(server, *words, program=ETCDCTL):
    return pki.run(program, *words, "--kubeadm-dir=" + server.pki, "--endpoints=" + server.url, "--command-timeout=60s")


def client(server, *words, **options):
    return pki.must(attempt(server, *words, **options))


def refuses(server, words, name):
    tap.ok(words in server.refusal(), name, server.log_tail())


def wait_for_votes(cluster):
    words = [b" votes\n", *(b"%x" % server.id() for server in cluster.running())]
    wait_for("the voters", lambda: all(word in pathlib.Path(cluster.store.path, "leader-lock").read_bytes() for word in words))
    cluster.settle()
    for server in cluster.running():
        upload(server, b"/a")


def init(a):
    a.joins = True
    refuses(a, "there is no database", "empty directory, existing, empty prefix: refused")
    a.reset().options += ADOPT
    refuses(a, "--adopt-store expects", "--adopt-store with a wrong prefix creates no empty cluster")
    del a.options[-2:]
    os.makedirs(a.data_dir + "/member/snap")
    refuses(a, "--from-snapshot", "etcd's directory: refused, with the way to migrate")
    tap.equal(os.listdir(a.data_dir), ["member"], "and left as it was")
    a.reset().store.control("outage")
    a.start(wait=False)
    wait_for("the warning", lambda: "does not answer" in a.log())
    a.store.control("hold-answer put cluster")
    wait_for("the new database", lambda: os.path.exists(a.store.plain_url.removeprefix("file://") + "/cluster"))
    a.kill()
    a.store.control()
    tap.ok(upload(a.start(), b"/a"), "empty directory, new, empty prefix: creates the database, despite an outage and a crash")
    tap.equal(re.findall("WARN.*(?:no effect|not known|more than once).*", a.log()), [], "kubeadm's flags cause no warning")


def join(cluster, a, b, c):
    b.joins = True
    tap.ok(b.start(wait=False).waits_for("not a member") and list(retry(a.members)) == [a.peer_url],
           "empty directory, existing, a database: waits for its announcement")
    a.store.control("latency 1100")  # a read and a write take longer than kubeadm waits
    tap.ok("DEADLINE_EXCEEDED" in a.announce(b), "MemberAdd takes effect although the bucket is too slow for kubeadm")
    tap.ok("DEADLINE_EXCEEDED" in a.promote(b), "so does MemberPromote")
    a.store.control("fail put servers 2 after")
    a.admit(c)
    a.store.control()
    tap.equal({url: (m.name, m.isLearner) for url, m in retry(a.members).items()}, {m.peer_url: (m.name, False) for m in (a, b, c)},
              "with lost answers too, each machine is a member once")
    wait_for_votes(cluster)
    tap.equal([keys(b), keys(c)], [["/a"]] * 2, "and has the keys")


def cold_start(cluster):
    t4test.kill_together(cluster.servers)
    for server in cluster.servers:
        server.joins, server.others = False, []
    with cluster.store_outage():
        for server in cluster.servers:
            server.start(wait=False)
        for server in cluster.servers:
            wait_for("the startup probe", server.is_ready)
            tap.ok(retry(server.client.put, b"/a") and not retry(server.client.status).errors,
                   "t4's directory: %s starts and is healthy, without the bucket" % server.name)


def move_leader(cluster):
    leader, other, _ = cluster.settle()
    return "transferred from %x to %x" % (leader.id(), other.id()) in pki.run(
        ETCDCTL, "move-leader", "%x" % other.id(), "--endpoints=%s,%s" % (other.address, leader.address)).stdout


def runbook(cluster, a):
    tap.ok(wait_for("a handover", lambda: move_leader(cluster)), "etcdctl move-leader finds the leader")
    cluster.settle()
    tap.equal(client(a, "endpoint", "health", "--cluster").count("is healthy"), 3, "etcdctl endpoint health")
    tap.equal(client(a, "member", "list"), a.etcdctl("member", "list"), "etcdctl member list has the real one's columns")
    deleted = retry(a.client.delete, b"/a").header.revision
    client(a, "restore", "--undo=%d" % deleted, program=a.binary)
    tap.equal(keys(a), ["/a"], "a delete is undone with kubeadm's certificates")


def lose_one(cluster, a, c):
    c.reset().pki = certificates("other")
    refuses(c, "TLS handshake", "kubeadm init with a new CA does not join the old cluster")
    c.pki = a.pki
    c.options += ADOPT
    tap.ok(keys(c.start()) == ["/a"] and "adopted" not in c.log(), "empty directory, new, a database: a listed server joins the others")
    wait_for_votes(cluster)
    with cluster.store_outage():
        tap.equal(keys(c.reset().start()), ["/a"], "also while the bucket is down")
    wait_for_votes(cluster)
    for server in cluster.servers:
        server.store.control("latency 300", "fail put servers 1 after")
    a.remove(c)
    tap.equal(c.wait(), 0, "MemberRemove works with a slow bucket and a lost answer")
    for server in cluster.servers:
        server.store.control()
    refuses(c.reset(), "is running", "a reset machine neither rejoins nor adopts the store of a living cluster")
    a.admit(c)
    wait_for_votes(cluster)


def lose_all(cluster, a, b, c):
    upload(a, b"/b")
    client(a, "branch", "fork", "awake", program=a.binary)
    client(a, "put", "/on-branch", "1", "--branch=awake")
    with cluster.store_outage():
        last = retry(a.client.put, b"/lost").header.revision
        t4test.kill_together(cluster.servers)
    c.reset().joins = True
    tap.ok(c.start(wait=False).waits_for("another member"), "a listed joiner that has lost its disk does not continue alone")
    with cluster.store_outage([c]):
        wait_for("it to listen for peers", lambda: "waiting for a peer" in c.log())
        refuses(a.reset(), "add --adopt-store", "empty directory, new, a database, only another empty server answers: refused")
        c.kill()
    a.options += [*ADOPT, "--member-wait=forever"]
    tap.equal(keys(a.start()), ["/a", "/b"], "--adopt-store continues with what the bucket has")
    tap.ok(re.search("WARN.*writes after this revision are lost.*revision=\\d", a.log()), "and says what is lost", a.log_tail())
    tap.ok(upload(a, b"/c") > last + 1 and list(retry(a.members)) == [a.peer_url], "revisions jump, and the old members are gone")
    wait_for("the branch's election", lambda: attempt(a, "get", "/b", "--branch=awake").returncode == 0)
    tap.equal(client(a, "get", "/b", "--keys-only", "--branch=awake").split(), ["/b"], "a branch does not wait for them")
    b.start(wait=False).wait()
    tap.ok(list(retry(a.members)) == [a.peer_url], "an old member cannot return with its disk", b.log_tail())
    a.admit(c.reset())
    revision = upload(a.restart(crash=False), b"/d")
    tap.ok(keys(c) == ["/a", "/b", "/c", "/d"] and (a.log() + c.log()).count("adopted the store") == 1, "the flag is harmless at joins and restarts")
    cluster.settle()
    c.stop()
    a.stop()
    refuses(c.reset(), "already used", "and for a member that loses its disk while the others are down")
    c.options.append("--adopt-store=again")
    tap.ok(upload(c.start(), b"/e") == revision + 1 and "no acknowledged write is lost" in c.log(),
           "a new word adopts again; after a clean stop, nothing is lost", c.log_tail())


def life_of_a_cluster(cluster):
    a, b, c = (cluster.add(kind=Machine) for _ in range(3))
    init(a)
    join(cluster, a, b, c)
    cold_start(cluster)
    runbook(cluster, a)
    lose_one(cluster, a, c)
    lose_all(cluster, a, b, c)


def unreachable_leader(cluster):
    a = cluster.add("--advertise-peer=" + t4test.CLOSED_PORT).start()
    b = cluster.add("--adopt-store", kind=Machine)
    b.start(wait=False)
    wait_for("the refusal", lambda: not b.running() or b.is_ready())
    tap.ok("holds the lock" in b.log() and upload(a, b"/a") == 2, "a leader that only the bucket can reach keeps its store", b.log_tail())


def static_cluster(cluster):
    a, b, c = (cluster.add(kind=Machine) for _ in range(3))
    for server in cluster.servers:
        server.others = [other for other in cluster.servers if other is not server]
    upload(a.start(), b"/a")
    c.store.plain_url += "-typo"
    c.start(wait=False)
    wait_for("its decision", lambda: "the same --object-store" in c.log() or c.is_ready())
    tap.ok(not c.is_ready(), "a member with a wrong prefix starts no second cluster")
    c.kill()
    with socket.create_connection(a.peer.split(":"), 120) as probe:  # as if that had happened during a handshake
        probe.sendall(b"\x16\x03\x01")
        probe.shutdown(socket.SHUT_WR)
        while probe.recv(4096):
            pass
    c.store.plain_url = a.store.plain_url
    a.stop()
    tap.ok(b.start(wait=False).waits_for("another member"), "a member of a static --initial-cluster waits for the others")
    a.start(wait=False)
    tap.equal([keys(c.start()), keys(b)], [["/a"]] * 2, "and joins them without an announcement")
    tap.equal([line for server in cluster.servers for line in re.findall("WARN refused.*", server.log())], [],
              "the probes of a first start cause no warning")


class Proxy(socketserver.ThreadingTCPServer):
    """Stands before a machine's peer port. If that is closed, it hangs up, or stays silent as the proxy of etcd's tests does."""

    daemon_threads = allow_reuse_address = True

    def __init__(self, machine):
        super().__init__(("127.0.0.1", t4test.free_port()), None)
        self.target, self.hangs_up = machine.peer.split(":"), True
        machine.options.append("--listen-peer-urls=" + machine.peer_url)
        machine.peer_url = "https://%s:%d" % self.server_address
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, _):
        with contextlib.suppress(OSError), socket.socket() as target:
            if target.connect_ex((self.target[0], int(self.target[1]))) != 0:
                while not self.hangs_up and request.recv(65536):
                    pass
                return
            while data := (source := select.select([request, target], [], [])[0][0]).recv(65536):
                (target if source is request else request).sendall(data)


def behind_proxies(cluster):
    a, b = (cluster.add(kind=Machine) for _ in range(2))
    before_a, before_b = Proxy(a), Proxy(b)
    a.others, b.others, before_b.hangs_up = [b], [a], False
    for server in (a, b):  # without a CA, an empty directory has no key for its probes
        server.command = re.sub(r" --peer-\S+", "", server.command)
    a.start(wait=False)
    wait_for("its decision", lambda: "the same --object-store" in a.log() or a.is_ready())
    tap.ok(a.is_ready(), "a proxy with nothing behind it is not taken for a running member", a.log_tail())
    upload(a, b"/a")
    tap.ok(wait_for("the line", lambda: "ready to serve client requests" in a.log()), "the log has the line that etcd's users wait for")
    a.stop()
    before_a.hangs_up = False
    b.options += ADOPT
    refuses(b, "is running", "a silent listener may be a frozen member, so the store is not adopted")
    del b.options[-2:]
    tap.ok(b.start(wait=False).waits_for("another member"), "a member of the static list waits for it instead")
    before_a.hangs_up = True
    a.start(wait=False)
    tap.equal(keys(b), ["/a"], "and joins through the proxies")
    tap.equal(re.findall("WARN refused.*", a.log()), [], "without a CA too, its probes cause no warning")
    a.reset().options += ADOPT
    b.kill()
    before_b.hangs_up = True
    tap.equal(keys(a.start()), ["/a"], "proxies that hang up do not prevent an adoption")


def quiet_cluster(cluster):
    def is_quiet(name):
        endpoints = ",".join(server.url for server in cluster.running())
        said = pki.run(t4test.T4.binary, "doctor", "--json", "--kubeadm-dir=" + a.pki, "--endpoints=" + endpoints, "--command-timeout=60s")
        tap.equal(quiettest.findings(said.stdout), [], name + ": t4 doctor is content")
        tap.equal([line for server in cluster.servers for line in quiettest.warnings(server.log())], [], "and no server has warned")

    a, b, c = (cluster.add("--election-timeout=50000", kind=Machine) for _ in range(3))
    upload(a.start(), b"/a")
    is_quiet("one machine")
    a.admit(b)
    a.admit(c)
    wait_for_votes(cluster)
    wait_for("each server's list of voters", lambda: all(server.status().get("voters") == 3 for server in cluster.servers))
    quiettest.await_connections(cluster.servers, lambda server: Rest(server).get("/members")["items"])
    is_quiet("three machines")


def different_stores(cluster):
    a, b, c = (cluster.add(kind=Machine) for _ in range(3))
    for server in cluster.servers:
        server.others = [other for other in cluster.servers if other is not server]
    c.store.plain_url += "-typo"
    upload(c.start(), b"/c")  # as if they started together: neither finds the other running
    c.stop()
    upload(a.start(), b"/a")
    with a.frozen():
        c.start(wait=False)
        wait_for("its start", lambda: c.log().count("joining the cluster") == 2)
    stopped = wait_for("an exit", lambda: [server for server in (a, c) if not server.running()], 60)[0]
    tap.ok(stopped.wait() == 1 and "belongs to another database" in stopped.log(),
           "of two members that have each created a database, one stops", stopped.log_tail())
    a.kill()
    c.kill()
    a.start()
    upload(b.start(), b"/b")
    wait_for("the end of the checks", lambda: not any(os.path.exists(server.data_dir + "/forming") for server in (a, b)))
    tap.ok(c.start(wait=False).wait() == 1 and keys(a) == keys(b) == ["/a", "/b"], "a majority goes on, and the other stops at each start")


def without_bucket(cluster):
    a, b = cluster.add(kind=Machine), cluster.add(kind=Machine)
    a.has_bucket = b.has_bucket = False
    b.joins = True
    refuses(b, "needs --object-store", "without a bucket, a joining server starts no database of its own")
    retry(a.start().client.put, b"/a")
    tap.equal(list(retry(a.members)), [a.peer_url], "one machine works, with kubeadm's peer URL")
    tap.ok("--object-store=" in outcome(a.client, "Cluster/MemberAdd", peerURLs=[b.peer_url]), "MemberAdd says how to get a bucket")
    client(a, "snapshot", "save", "snapshot")
    for form in ("simple", "table", "json", "fields"):
        tap.equal(*(pki.run(program, "--write-out=" + form, "snapshot", "status", "snapshot").stdout
                    for program in (ETCDUTL, os.path.join(t4test.ETCD_DIR, "etcdutl"))), "etcdutl snapshot status, as " + form)
    address = re.search("unix://(\\S+)", client(a, "branch", "fork", "trial", program=a.binary))[1]
    tap.ok(pathlib.Path(address).is_socket() and not any(path.is_socket() for path in pathlib.Path(a.data_dir).rglob("*")),
           "a branch's socket is outside the directory that an upgrade copies")
    client(a, "branch", "unfork", "trial", program=a.binary)
    a.stop()
    with t4test.Etcd() as etcd:
        etcd.data_dir = a.data_dir
        tap.ok(etcd.start(wait=False).wait() != 0 and not os.path.exists(a.data_dir + "/member"),
               "etcd does not start empty on t4's directory either", etcd.log_tail())
    os.makedirs(a.data_dir + "/member/snap")
    refuses(a, "either may be stale", "a restore by etcd's own tools into t4's directory is not ignored")
    shutil.rmtree(a.data_dir + "/member")
    shutil.move(shutil.copytree(a.data_dir, a.directory + "/etcd"), a.data_dir)  # as kubeadm 1.34 after a failed upgrade
    last = retry(a.start().client.put, b"/b").header.revision
    a.kill()
    a.has_bucket = b.has_bucket = True
    a.store.control("hold put manifest/")
    a.start(wait=False)
    wait_for("the move", lambda: os.path.exists(cluster.store.path + "/moving"))
    a.kill()
    a.store.control()
    a.start().admit(b)
    tap.equal((keys(b), upload(b, b"/c")), (["/a", "/b"], last + 1), "--object-store moves the data, despite crashes before and during the move")
    b.stop()
    a.stop()
    a.has_bucket = False
    refuses(a, cluster.store.path, "if the flag is lost again, the stale built-in store is not served")
    pki.must(pki.run(ETCDUTL, "--data-dir", b.reset().data_dir, "snapshot", "restore", "snapshot"))
    b.has_bucket, b.others = False, [a]
    refuses(b, "a database of its own", "members that etcd's recovery has restored do not become separate databases")
    c = cluster.add("--from-snapshot=" + pki.path("snapshot"), kind=Machine)
    c.has_bucket, c.others = False, [a]
    refuses(c, "a database of its own", "nor do members with --from-snapshot")
    c.others = []
    c.start().others = [a]
    c.stop()
    refuses(c, "a database of its own", "nor does one that has served before")
    b.has_bucket, b.others = True, []
    refuses(b, "already holds another database", "a directory from etcdutl snapshot restore is not dropped for the bucket's database")
    b.store.plain_url += "2"
    tap.equal(keys(b.start()), ["/a"], "and moves to a new prefix")


def young_database(cluster):
    for written in ([], ["/a"]):
        a = cluster.add(kind=Machine)
        a.has_bucket, a.store.plain_url = False, cluster.store.plain_url + a.name
        a.start()
        for key in written:
            retry(a.client.put, key.encode())
        a.has_bucket = True
        tap.equal(keys(a.restart()), written, "a database with %d writes moves before its built-in store has any" % len(written))


def reset_while_running(cluster):
    for has_bucket in (True, False):
        a = cluster.add(kind=Machine)
        a.has_bucket = has_bucket
        retry(a.start().client.put, b"/a")
        wait_for("the deletion", lambda a=a: pki.run("find", a.data_dir, "-mindepth", "1", "-delete").returncode == 0)
        outcome(a.client, "KV/Put", key=b"/b")
        a.process.terminate()
        a.wait()
        tap.equal(list(pathlib.Path(a.data_dir).rglob("*")), [], "a directory that kubeadm reset has emptied stays empty; bucket: %s" % has_bucket)


def promoted_mirror(cluster):
    a, b = cluster.add(kind=Machine), cluster.add(kind=Machine)
    with t4test.Etcd() as etcd:
        a.options.append("--mirror=http://" + etcd.start().address)
        retry(a.start().client.put, b"/a")
        tap.ok("members" not in a.restart().status(), "a mirror is a single server")
        client(a, "mirror", "promote", program=a.binary)
    a.admit(b)
    tap.equal(keys(b), ["/a"], "once promoted, it takes members without a restart")
    upload(a.restart(), b"/b")
    tap.equal((keys(b), len(retry(a.members))), (["/a", "/b"], 2), "it stays a member if --mirror stays")
    refuses(a.reset(), "remove --mirror", "with that flag and an empty directory, it leaves the cluster's store alone")


for part in (life_of_a_cluster, unreachable_leader, static_cluster, behind_proxies, quiet_cluster, different_stores, without_bucket,
             young_database, reset_while_running, promoted_mirror):
    if part.__name__ in (sys.argv[1:] or [part.__name__]):
        with Cluster() as machines:
            part(machines)
tap.done()
