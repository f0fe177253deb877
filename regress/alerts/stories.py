#!/usr/bin/env python3
"""stories.py - a real fault for each alert, which must fire, and clear when the fault is gone.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import http.server
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
import traceback
from concurrent import futures
from pathlib import Path

import grpc

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

from prometheus import LONGEST, PROGRAM, Prometheus

import clocktest
import http2
import http2client
import losstest
import outagetest
import pki
import sitetest
import storetest
import t4test
from calltest import Scripts
from clustertest import Cluster, wait_for
from diskfault import Disk
from etcdclient import api
from fleettest import Fleet, FleetCluster

TAP = t4test.Tap()
PATIENCE = 180
CALM = "--election-timeout=3000"  # for a busy machine
SCRUB = ("--scrub-interval=1s", "--scrub-rate=1GiB", "--checkpoint-interval=300ms")
MIB = 1 << 20
STORIES, PROVEN = {}, set()


def story(function):
    STORIES[function.__name__] = function
    return function


class Stage(contextlib.ExitStack):
    """The servers of one story, which are one job. Its name lacks "t4", as under kubeadm."""

    def __init__(self, name):
        super().__init__()
        self.job, self.fired = "etcd-" + name, set()
        self.callback(PROMETHEUS.scrape, self.job, [])

    def cluster(self, *options, kind=Cluster, two_disks=False):
        cluster = self.enter_context(kind(CALM, *options))
        if two_disks:
            cluster.store.close()
            cluster.store = storetest.DirStore(on_another_disk=True)
        return cluster

    def single(self, *options, **how):
        """Returns a server that has not started."""
        return losstest.single(self.cluster(**how), *options)

    def voters(self, *options, **how):
        cluster = self.cluster("--elections=majority", *options, **how)
        return cluster, self.scrape(*outagetest.voters(cluster))

    def scrape(self, *servers):
        """Returns once Prometheus has seen each of them."""
        addresses = [getattr(server, "metrics_address", server.address) for server in servers]
        PROMETHEUS.scrape(self.job, addresses)
        self.until("the scrapes", lambda: {labels["instance"] for labels in PROMETHEUS.query('up{job="%s"} == 1' % self.job)} == set(addresses))
        return servers

    def until(self, what, condition, work=None):
        """`work` is repeated meanwhile, and its requests may fail."""
        deadline = time.monotonic() + PATIENCE
        while not condition():
            assert time.monotonic() < deadline, "waited in vain for %s; firing: %s" % (what, sorted(PROMETHEUS.firing(self.job)))
            with contextlib.suppress(grpc.RpcError):
                if work:
                    work()
            time.sleep(0.5)

    def fires(self, names, work=None):
        """Each release of etcd lacks some of the names."""
        wanted = {alert for alert in PROMETHEUS.alerts if alert[0] in names.split()}
        assert {name for name in names.split() if name.startswith("T4")} <= {name for name, _ in wanted}
        seen = set()
        self.until(names, lambda: seen.update(PROMETHEUS.firing(self.job)) or wanted <= seen, work)
        self.fired |= wanted

    def clears(self, work=None):
        """For all that fired. The servers must be up, or their alerts would merely have lost their series."""
        self.until("the end of %s" % sorted(self.fired), lambda: not self.fired & PROMETHEUS.firing(self.job) and
                   PROMETHEUS.query('min(up{job="%s"}) == 1' % self.job), work)
        PROVEN.update(self.fired)
        self.fired = set()

    def idle(self, work=None):
        """Gives every rule the time to fire."""
        end = time.monotonic() + LONGEST + 5
        self.until("time", lambda: time.monotonic() > end, work)


def writes(server, size=0):
    return lambda: server.client.call("KV/Put", api.PutRequest(key=b"key", value=bytes(size)), timeout=5)


def alarm(server, action, kind):
    server.client.call("Maintenance/Alarm", api.AlarmRequest(action=action, alarm=kind, memberID=server.id()))


def defragment(server):
    server.client.call("Maintenance/Defragment", api.DefragmentRequest())


@contextlib.contextmanager
def lost(path):
    aside = path.rename(path.with_name(".aside"))
    yield
    aside.rename(path)


# ---- no false alarms ------------------------------------------------------------------------

@story
def healthy(s):
    """From the first start, through a rolling restart under load."""
    cluster, (leader, *followers) = s.voters("--metrics=extensive", two_disks=True)
    s.idle(writes(leader))
    for server, other in zip([*followers, leader], [leader, *followers], strict=True):
        load = storetest.Load(other.address, server.name, writers=1)
        server.restart(crash=False)
        cluster.settle()
        load.finish()
    s.idle(writes(leader))
    assert not PROMETHEUS.ever_fired(s.job), PROMETHEUS.ever_fired(s.job)


@story
def failover(s):
    cluster, (leader, *_) = s.voters()
    with leader.frozen():
        wait_for("another leader", lambda: any(server.leads() for server in cluster.servers if server is not leader))
    cluster.settle()
    s.idle()
    assert "T4SeveralLeaders" not in str(PROMETHEUS.ever_fired(s.job))


@story
def real_etcd(s):
    etcd, = s.scrape(s.enter_context(t4test.Etcd()).start())
    etcd.kill()
    s.idle()
    fired = str(PROMETHEUS.ever_fired(s.job))
    assert "etcdMembersDown" in fired and "T4" not in fired, fired


# ---- availability ---------------------------------------------------------------------------

def no_targets(s):
    s.job = ""  # this alert has none
    s.fires("T4NoTargets")
    server = s.single().start()
    PROMETHEUS.scrape("t4", [server.metrics_address])
    s.callback(PROMETHEUS.scrape, "t4", [])
    s.until("the end", lambda: not PROMETHEUS.firing(""))
    PROVEN.update(s.fired)


@story
def dead_member(s):
    _, (a, b, c) = s.voters()
    c.kill()
    s.fires("T4ServerDown T4MemberUnreachable etcdMembersDown")
    c.start()
    s.clears()
    s.scrape(a, b)  # as when its pod is gone
    c.kill()
    s.fires("T4MemberUnreachable etcdMembersDown")
    c.start()
    s.clears()


@story
def no_majority(s):
    cluster, (a, b, c) = s.voters()
    with cluster.store_outage():
        a.kill()
        b.kill()
        s.fires("T4NoLeader T4NotReady T4CallsFailing etcdNoLeader etcdInsufficientMembers etcdHighNumberOfFailedGRPCRequests",
                lambda: c.client.call("KV/Put", api.PutRequest(key=b"key"), timeout=5, metadata=[("hasleader", "true")]))
    outagetest.voters(cluster)
    s.clears(writes(c))


@story
def second_database(s):
    cluster, typo = s.cluster(), s.cluster()
    wrong = typo.add("--name=typo")
    s.scrape(*cluster.start(2), wrong.start())
    s.fires("T4SeveralLeaders")
    wrong.stop()
    shutil.rmtree(wrong.data_dir)
    wrong.options[0] = cluster.servers[0].options[0]
    wrong.start()
    s.clears()


@story
def finding(s):
    server, = s.scrape(s.single("--object-store-unsafe", two_disks=True).start())
    s.fires("T4NeedsAttention")
    server.options.remove("--object-store-unsafe")
    server.restart(crash=False)
    s.idle()  # the restart alone would end it for a while
    s.clears()


@story
def crash_loop(s):
    server, = s.scrape(s.single().start())

    def restart():
        server.restart()
        began = storetest.metric(server, "process_start_time_seconds")
        wait_for("its scrape", lambda: PROMETHEUS.query('process_start_time_seconds{job="%s"} == %r' % (s.job, began)))

    s.fires("T4Restarting", restart)
    s.clears()


@story
def flapping(s):
    cluster, _ = s.voters()

    def hand_over():
        leader, follower, _ = cluster.settle()
        leader.client.call("Maintenance/MoveLeader", api.MoveLeaderRequest(targetID=follower.id()))

    s.fires("T4LeaderFlapping etcdHighNumberOfLeaderChanges", hand_over)
    s.clears()


@story
def deposed_leader(s):
    cluster, _ = s.voters()

    def depose():
        leader, b, c = cluster.settle()
        with cluster.store_outage(), b.frozen(), c.frozen():
            calls = [leader.client.begin("KV/Put", api.PutRequest(key=b"key"), timeout=20) for _ in range(600)]
            for call in calls:
                call.exception()

    s.fires("T4UnknownOutcomes etcdHighNumberOfFailedProposals", depose)
    s.clears()


@story
def slow_network(s):
    cluster = s.cluster()
    leader, follower = s.scrape(*cluster.start(2))
    for line in ("qdisc add dev lo root handle 1: htb", "class add dev lo parent 1: classid 1:1 htb rate 400kbit quantum 1500",
                 *("filter add dev lo parent 1: protocol ip u32 match ip %s %s 0xffff flowid 1:1" % (end, server.peer.split(":")[1])
                   for end in ("sport", "dport") for server in (leader, follower))):
        subprocess.run(["tc", *line.split()], check=True)
    s.fires("etcdMemberCommunicationSlow", lambda: leader.client.put(b"key", os.urandom(50000)))
    subprocess.run("tc class change dev lo classid 1:1 htb rate 1gbit quantum 1500".split(), check=True)
    s.clears(writes(leader))


# ---- durability -----------------------------------------------------------------------------

@story
def stuck_follower(s):
    cluster = s.cluster()
    leader, stuck = cluster.add().start(), cluster.add()
    disk = Disk(stuck)
    stuck.start()
    cluster.add().start()
    s.scrape(*cluster.settle())
    disk.says("hang")
    s.fires("T4SyncSetSmall", writes(leader))
    disk.good()
    s.clears(writes(leader))


@story
def two_voters(s):
    cluster = s.cluster("--elections=majority")
    s.scrape(*cluster.start(2))
    s.fires("T4NoMajorityElections")
    cluster.add().start()
    s.clears()


@story
def bucket_outage(s):
    cluster = s.cluster("--elections=majority")
    disks = [Disk(cluster.add()) for _ in range(3)]
    leader, *_ = s.scrape(*outagetest.voters(cluster))
    with cluster.store_outage():
        s.fires("T4StoreDegraded T4StoreErrors T4OutageFillsDisk T4UploadsBehind", writes(leader))
        for disk in disks:
            disk.says("free %d" % (300 * MIB))
        s.fires("T4OutageDiskNearlyFull", writes(leader, 100000))
    s.clears(writes(leader))


@story
def lost_objects(s):
    server, = s.scrape(s.single(losstest.ASYNC, *SCRUB).start())
    bucket = Path(server.store.plain_url.removeprefix("file://"))
    losstest.checkpoint(server)
    server.store.control("readonly")  # or it would repair the loss at once
    for name, pattern in ("T4StoreHistoryLost", "checkpoint+/**/*"), ("T4StoreLost", "sst+/*"):
        with lost(max((path for path in bucket.glob(pattern) if path.is_file()), key=os.path.getmtime)):
            s.fires(name)
        s.clears()


@story
def no_checkpoints(s):
    server, = s.scrape(s.single("--checkpoint-interval=300ms").start())
    server.store.control("fail put sst/ 1000000 denied")
    for _ in range(60):
        writes(server, MIB)()
    s.fires("T4CheckpointsFailing T4RecoverySlow")
    server.store.control()
    s.clears()


@story
def wrong_clock(s):
    server, clock = s.single(), clocktest.Clock()
    server.environment.update(clock.environment)
    s.scrape(server.start())
    clock.set(30 * clocktest.DAY)  # the server would soon follow a small jump
    s.fires("T4ClocksDisagree", writes(server))
    clock.set(0)
    s.clears(writes(server))


@story
def standby(s):
    primary, copy = s.enter_context(sitetest.Site(1)), s.enter_context(sitetest.Site(1))
    sitetest.pair(primary, copy)
    s.scrape(copy.first)
    copy.link.control("outage")
    s.fires("T4StandbyBehind T4StandbyFailing")
    copy.link.control()
    s.clears()


@story
def forced_promotion(s):
    primary, copy = s.enter_context(sitetest.Site(1)), s.enter_context(sitetest.Site(1))
    sitetest.pair(primary, copy)
    s.scrape(copy.first)
    for link in primary.link, copy.link, copy.far:
        link.control("outage")
    pki.must(copy.command("promote", "--force"))
    s.fires("T4OldPrimaryNotFenced T4RevisionJumped")
    copy.link.control()
    s.clears()


@story
def wrong_data(s):
    cluster = s.cluster("--peer-check-interval=100ms")
    leader, wrong = cluster.add().start(), cluster.add()
    for name in ("plugins/dir.so", "plugins/fault.so", "regress/plugins/test_engine.so"):
        shutil.copy(Path(t4test.BUILD_DIR, name), wrong.directory)
    wrong.options += ["--plugin-dir=" + wrong.directory, "--storage-engine=test_engine", "--plugin-option=test_engine.fault=loses a record",
                      "--plugin-option=test_engine.trigger=%s/armed" % wrong.directory]
    wrong.start()
    cluster.add().start()
    s.scrape(*cluster.settle())
    with cluster.store_outage():  # or it would rebuild itself at once
        Path(wrong.directory, "armed").touch()
        leader.client.put(b"victim")
        wrong.client.range(b"victim")
        s.fires("T4Diverged T4DataWasWrong", lambda: (writes(leader)(), defragment(wrong)))
    s.clears()


# ---- resources ------------------------------------------------------------------------------

@story
def full_quota(s):
    server, = s.scrape(s.single("--quota-backend-bytes=8MiB").start())
    s.fires("T4QuotaNearlyFull T4NoSpace etcdBackendQuotaLowSpace etcdDatabaseQuotaLowSpace etcdExcessiveDatabaseGrowth",
            lambda: server.client.put(b"key", os.urandom(200000)))
    server.client.compact(server.client.delete(b"key").header.revision, True)
    defragment(server)
    for member in server.client.call("Maintenance/Alarm", api.AlarmRequest()).alarms:
        alarm(server, "DEACTIVATE", member.alarm)
    s.clears()


@story
def fragments(s):
    if not any(name == "etcdDatabaseHighFragmentationRatio" for name, _ in PROMETHEUS.alerts):
        return
    server, = s.scrape(s.single().start())
    client = server.client
    for number in range(280):
        client.put(b"%d/%d" % (number % 5, number), os.urandom(MIB))
    defragment(server)
    client.compact(client.delete(b"2", b"5").header.revision, True)
    s.fires("etcdDatabaseHighFragmentationRatio")
    defragment(server)
    s.clears()


@story
def corrupt_alarm(s):
    server, = s.scrape(s.single().start())
    alarm(server, "ACTIVATE", "CORRUPT")
    s.fires("T4CorruptAlarm")
    alarm(server, "DEACTIVATE", "CORRUPT")
    s.clears()


@story
def slow_disk(s):
    server = s.single("--metrics=extensive", "--checkpoint-interval=1s")
    disk = Disk(server)
    s.scrape(server.start())
    disk.says("crawl")
    s.fires("T4DiskSlow etcdHighFsyncDurations etcdHighCommitDurations etcdGRPCRequestsSlow", writes(server))
    disk.good()
    s.clears(writes(server))


@story
def many_connections(s):
    server, = s.scrape(s.single("--max-connections=20").start())
    with contextlib.ExitStack() as clients:
        for _ in range(17):
            clients.enter_context(contextlib.closing(http2.Connection(server.port))).wait(http2.SETTINGS)
        s.fires("T4ConnectionsNearLimit")
    s.clears(writes(server))


@story
def deaf_watcher(s):
    server, = s.scrape(s.single("--grpc-keepalive-timeout=1h").start())
    answers = []
    reader = http2client.Reader(server.address, api.WatchCreateRequest(key=b"key"), answers.append)
    with reader.socket:
        http2client.read([reader], lambda _: answers, PATIENCE)
        wait_for("a backlog", lambda: writes(server, MIB)() and storetest.metric(server, "t4_watchers_unsynced"))
        s.fires("T4WatchersBehind")
    s.clears()


# ---- optional features ----------------------------------------------------------------------

@story
def certificates(s):
    pki.cert("--host=localhost")
    pki.issue("own", "-days 2")
    own, key, ca = (pki.path(name) for name in ("own.pem", "own.key", "ca.pem"))
    server, port = s.cluster().add("--peer-tls-cert=" + own, "--peer-tls-key=" + key, "--peer-tls-ca=" + ca), t4test.free_port()
    server.options += ["--cert-file=" + own, "--key-file=" + key, "--listen=http://%s,https://127.0.0.1:%d" % (server.address, port)]
    s.scrape(server.start())
    s.fires("T4CertificateExpiring T4PeerCertificateExpiring")
    pki.write("own.pem", b"half a file")
    s.fires("T4CertificateReloadFailed T4PeerCertificateReloadFailed")
    pki.issue("own", "-days 90")
    s.clears()


@story
def audit_disk_full(s):
    server = s.single()
    folder = Path(server.directory, "audit")
    folder.mkdir()
    server.options.append("--audit-log=%s/log" % folder)
    disk = Disk(server, str(folder))
    s.scrape(server.start())
    disk.says("free 0")
    s.fires("T4AuditLogFailing", writes(server))
    disk.good()
    s.clears(writes(server))


@story
def broken_trigger(s):
    server, = s.scrape(s.single().start())
    scripts = s.enter_context(contextlib.closing(Scripts(server.address)))
    trigger = 'trigger {name = "index", prefix = "key", before = "expire", call = function() %s end}'

    def expire():
        scripts.put(b"key" + os.urandom(4), lease=scripts.lease_grant(1).ID)

    scripts.load("rules", trigger % 'error("a bug")')
    s.fires("T4TriggerFailuresIgnored", expire)
    scripts.load("rules", trigger % "")
    s.clears(expire)


class Collector(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        t4test.request_body(self)
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")


@story
def no_collector(s):
    port = t4test.free_port()
    server, = s.scrape(s.single("--enable-distributed-tracing", "--distributed-tracing-sampling-rate=1000000",
                                "--distributed-tracing-address=http://127.0.0.1:%d" % port).start())
    s.fires("T4SpansDropped", writes(server))
    collector = s.enter_context(http.server.HTTPServer(("127.0.0.1", port), Collector))
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    s.callback(collector.shutdown)
    s.clears(writes(server))


# ---- fleets ---------------------------------------------------------------------------------

def tenant(s, *options, **fields):
    """Returns a fleet, the folder of its one database, and a function that writes to that."""
    fleet, = s.scrape(s.enter_context(Fleet("--bcrypt-cost=4", *options)))
    folder = Path(fleet.create("blue", no_auth=True, **fields)["url"].split("://")[1])
    return fleet, folder, lambda: fleet.t4("put", "key", "value", "--database=blue", "--command-timeout=2s")


@story
def failed_tenant(s):
    fleet, folder, put = tenant(s)
    fleet.act("blue", "sleep")
    fleet.wait_state("blue", "asleep")
    intact = (folder / "fleet").read_bytes()
    (folder / "fleet").write_text("garbage")
    s.fires("T4DatabaseFailed T4WakesRefused", put)
    (folder / "fleet").write_bytes(intact)
    s.clears(put)


@story
def full_tenant(s):
    fleet, _, put = tenant(s, quota_bytes=4 * MIB)
    s.fires("T4DatabasesFull T4TenantNeedsHelp T4DatabaseQuotaNearlyFull T4DatabasesUnprotected",
            lambda: fleet.rest("blue").put("/keys/key", bytes(500000)))
    fleet.rest("blue").post("/users", {"name": "root", "password": "secret"})
    for line in "database set blue --quota=64MiB", "database set blue --no-auth=false":
        status, said = fleet.t4(*line.split())
        assert status == 0, said
    s.clears(put)


@story
def tenant_bucket(s):
    fleet, folder, put = tenant(s, *SCRUB, "--sleep-after=1s")
    fleet.wait_state("blue", "asleep")
    with lost(folder / "leader-lock"):
        s.fires("T4DatabasesDamaged")
    s.clears()
    wait_for("a write", lambda: put()[0] == 0)
    fleet.store.control("fail put wal/ 1000000 denied")
    s.fires("T4DatabaseUploadsFailing", put)
    fleet.store.control()
    s.clears(put)


@story
def lone_fleet_server(s):
    cluster = s.cluster(kind=FleetCluster)
    a, b = cluster.start(2)
    s.scrape(a)
    a.create("blue", no_auth=True)

    def put():
        a.t4("put", "key", "value", "--database=blue", "--command-timeout=2s")

    put()
    b.kill()
    s.fires("T4DatabasesCommitThroughBucket", put)
    with cluster.store_outage():
        s.fires("T4DatabasesWithoutLeader", put)
    b.start()
    s.clears(put)


def run(function):
    """Returns what went wrong."""
    began = time.monotonic()
    try:
        with Stage(function.__name__) as stage:
            function(stage)
    except Exception:
        return traceback.format_exc()
    finally:
        TAP.diag("%s took %d s" % (function.__name__, time.monotonic() - began))
    return ""


if not PROGRAM.exists():
    TAP.skip_all("no Prometheus; contrib/quickstart check-more unpacks it")
assert [name for _, name in socket.if_nameindex()] == ["lo"], "one story slows the network down: run make check-alerts"
subprocess.run("ip link set lo up".split(), check=True)
chosen = sys.argv[1:] or ["no_targets", *STORIES]
with Prometheus().start() as PROMETHEUS, futures.ThreadPoolExecutor(int(os.environ.get("WIDTH", "12"))) as pool:
    if "no_targets" in chosen:  # before there are any
        chosen.remove("no_targets")
        TAP.equal(run(no_targets), "", "no_targets")
    for name, failure in zip(chosen, pool.map(run, [STORIES[name] for name in chosen]), strict=True):
        TAP.ok(not failure, name, failure)
    if not sys.argv[1:]:
        TAP.equal(sorted(PROMETHEUS.alerts - PROVEN), [], "each of the %d rules has fired and cleared" % len(PROMETHEUS.alerts))
TAP.done()
