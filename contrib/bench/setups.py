"""setups.py - a database under measurement: its servers, what they use, and their deferred work.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import contextlib
import ctypes
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator

import bench

import authtest
import clustertest
import gcs_servers
import kubetest
import object_servers
import storetest
import t4test
from etcdclient import Client, api, grpc

SETUPS = {"plain": "one server", "tls": "TLS", "users": "users", "three": "three servers",
          "three-tls": "three servers with TLS", "bucket": "one server with an S3 bucket",
          "bucket-async": "the same with asynchronous uploads", "three-bucket-tls": "three servers with TLS and an S3 bucket"}
CLUSTERS = {"three", "three-tls", "three-bucket-tls"}
BUCKET_URL = "s3://bucket"
SETTLE = float(os.environ.get("SETTLE", "61"))
QUOTA = "--quota-backend-bytes=%d" % (16 << 30)
QUIET_SECONDS = 0.15  # etcd commits to its backend every 0.1 s


def process_seconds(pid: int) -> float:
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)) != 0:
        raise ProcessLookupError(pid)
    return time.clock_gettime(clock.value)


def cpu_seconds(server: t4test.Server) -> float:
    return process_seconds(server.process.pid)


def wakeups(server: t4test.Server) -> int:
    """How often its threads have gone to sleep, which includes the waits within a sync."""
    total = 0
    for task in os.listdir("/proc/%d/task" % server.process.pid):
        with contextlib.suppress(OSError):  # the thread has ended
            total += bench.process_figure(server, "task/%s/status" % task, "voluntary_ctxt_switches")
    return total


def device_bytes(path: str) -> int | None:
    """Bytes that all processes have written to the block device that holds `path`."""
    device = os.stat(path).st_dev
    stat = pathlib.Path("/sys/dev/block/%d:%d/stat" % (os.major(device), os.minor(device)))
    return 512 * int(stat.read_text().split()[6]) if stat.exists() else None


@contextlib.contextmanager
def profiler(server: t4test.Server, output: str, *options: str) -> Iterator[None]:
    with subprocess.Popen(["perf", "record", "-q", "-g", *options, "-o", output, "-p", str(server.process.pid)]) as perf:
        try:
            time.sleep(1)
            yield
        finally:
            perf.send_signal(signal.SIGINT)


def add_tls(servers: list[t4test.Server], host: str = "localhost") -> None:
    """Gives the servers a port that demands a client certificate. They share one CA."""
    for server in servers:
        for name in ("ca.pem", "ca.key") if server is not servers[0] else ():
            shutil.copy(os.path.join(servers[0].directory, name), server.directory)
        server.add_tls("--trusted-ca-file=ca.pem", "--client-cert-auth", host=host)


def tls_access(server: t4test.Server) -> dict[str, str]:
    """The options that a load client needs for that port."""
    return {option: os.path.join(server.directory, name) for option, name in (
        ("cacert", "ca.pem"), ("cert", "client.pem"), ("key", "client.key"))}


class Bucket(object_servers.Versitygw):
    """Keeps connections open, as S3 does."""

    def argv(self) -> list[str]:
        return ["env", "VGW_KEEP_ALIVE=true", *super().argv()]


class EtcdCluster:
    """With `tls` the peers use it too, as t4's always do."""

    def __init__(self, *options: str, tls: bool = False) -> None:
        self.servers = [bench.Etcd(options) for _ in range(3)]
        if tls:
            add_tls(self.servers)
            for server in self.servers:
                server.peer = server.peer.replace("http:", "https:")
                server.options += ["--peer-cert-file=server.pem", "--peer-key-file=server.key",
                                   "--peer-client-cert-file=client.pem", "--peer-client-key-file=client.key",
                                   "--peer-trusted-ca-file=ca.pem", "--peer-client-cert-auth"]
        peers = ",".join("%d=%s" % (server.port, server.peer) for server in self.servers)
        for server in self.servers:
            server.options += ["--name=%d" % server.port, "--initial-cluster=" + peers]
            server.start(wait=False)

    def settle(self) -> list[t4test.Server]:
        """Returns the servers, the leader first."""
        for server in self.servers:
            server.wait_ready()
        return sorted(self.servers, key=lambda server: -bench.metric(server, "etcd_server_is_leader"))


def t4_cluster(*options: str) -> clustertest.Cluster:
    return clustertest.Cluster("--segment-size=16MiB", *options,
                               "--plugin-option=fault.latency=" + os.environ.get("LATENCY", "28"))


class Database(contextlib.ExitStack):
    """`name` is t4, etcd, baseline (the program in BASELINE) or core (t4 on gRPC's C core)."""

    def __init__(self, name: str, setup: str) -> None:
        super().__init__()
        self.name, self.setup = name, setup
        self.has_tls = setup.endswith("tls")
        self.access: dict[str, str] = {}  # options for the load clients

    def start(self) -> None:
        self.servers = self.start_etcd() if self.name == "etcd" else self.start_t4()
        self.leader = self.servers[0]
        if self.has_tls:
            self.access = tls_access(self.leader)
        self.endpoints = ["https://127.0.0.1:%d" % server.tls_port if server.tls_port
                          else "http://" + server.address for server in self.servers]
        self.admin = self.enable_users() if self.setup == "users" else Client(self.leader.address)
        self.callback(self.admin.close)

    def start_etcd(self) -> list[t4test.Server]:
        if self.setup in CLUSTERS:
            return [self.enter_context(server) for server in EtcdCluster(QUOTA, tls=self.has_tls).settle()]
        return self.start_single(bench.Etcd([QUOTA]))

    def start_t4(self) -> list[t4test.Server]:
        def configure(server: t4test.T4) -> t4test.T4:
            if self.name == "baseline":
                server.binary = os.path.abspath(os.environ["BASELINE"])
            elif self.name == "core":
                server.options.append("--grpc-transport=core")
            if bucket:
                server.options += bucket
                server.environment = dict(storetest.NOBODY, T4_S3_ACCESS_KEY_ID=object_servers.ID,
                                          T4_S3_SECRET_ACCESS_KEY=object_servers.SECRET)
            return server

        bucket = self.start_bucket() if "bucket" in self.setup else []
        if self.setup.startswith("bucket"):
            bucket += ["--object-store=" + BUCKET_URL, "--wal-sync-upload=" + str(self.setup == "bucket").lower()]
        if self.setup not in CLUSTERS:
            return self.start_single(configure(bench.T4([QUOTA])))
        cluster = self.enter_context(t4_cluster(QUOTA))
        if bucket:
            cluster.store.plain_url = BUCKET_URL
        servers = [configure(cluster.add()) for _ in range(3)]
        if self.has_tls:
            add_tls(servers)
        for server in servers:
            server.start(wait=False)
        return cluster.settle()

    def start_bucket(self) -> list[str]:
        """A real S3 server, over TLS. Its files are in memory, so that only t4 writes to the disk."""
        folder = self.enter_context(tempfile.TemporaryDirectory(prefix="t4test-", dir="/dev/shm"))
        store = self.enter_context(Bucket(gcs_servers.certificate(folder), parent=folder))
        store.start().make_bucket("bucket")
        return ["--plugin-option=s3." + setting for setting in (
            "endpoint=" + store.url, "region=us-east-1", "ca_bundle=" + store.certificate[0])]

    def start_single(self, server: t4test.Server) -> list[t4test.Server]:
        self.enter_context(server)
        if self.has_tls:
            add_tls([server])
        elif self.setup == "users":
            server.options += [authtest.FAST, "--auth-token-ttl=86400"]
        return [server.start()]

    def start_api_server(self, **options: object) -> kubetest.ApiServer:
        names = {"cacert": "etcd_cafile", "cert": "etcd_certfile", "key": "etcd_keyfile"}
        options |= {names[name]: path for name, path in self.access.items()}
        return self.enter_context(kubetest.ApiServer(",".join(self.endpoints), options=bench.flags(options)))

    def enable_users(self) -> Client:
        """The load runs as an ordinary user, because root skips the permission checks."""
        root = authtest.enable(self.leader)
        authtest.add_user(root, "load", (authtest.READWRITE, b"/", b"z"))
        with contextlib.closing(authtest.log_in(self.leader, "load")) as user:
            for name, client in (("token_file", user), ("root_token_file", root)):
                pathlib.Path(self.leader.directory, name).write_text(client.token)
        self.access = {"token_file": os.path.join(self.leader.directory, "token_file")}
        return root

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self.servers))

    def usage(self) -> collections.Counter:
        """Running totals over all servers."""
        total = collections.Counter(cpu=self.cpu_seconds())
        for server in self.servers:
            total["dirtied"] += bench.process_figure(server, "io", "write_bytes")
            total["wakeups"] += wakeups(server)
        total["written"] = device_bytes(self.leader.directory) or total["dirtied"]
        return total

    def finish_work(self) -> collections.Counter:
        """Makes t4 flush, upload and checkpoint now. Returns the usage once the servers are idle."""
        if self.name == "etcd":
            return self.usage_when_idle()
        index = self.flush()
        try:
            self.admin.call("Branch/Checkpoint", api.BranchRequest(), timeout=600)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.UNIMPLEMENTED:
                raise
            time.sleep(SETTLE)  # 0.1.0 only makes checkpoints on its own schedule
        while True:
            usage = self.usage_when_idle()  # first, because a scrape takes CPU time too
            if all(bench.metric(server, "t4_engine_flushed_index") >= index for server in self.servers):
                return usage
            self.flush()  # t4 skips a flush while another is under way

    def flush(self) -> int:
        """Starts each server's flush with a physical compaction of one revision. Returns the log index."""
        clients = [self.admin, *(server.client for server in self.servers[1:])]
        for _ in clients:
            self.admin.put(b"flush")
        request = urllib.request.Request("http://%s/status" % self.leader.metrics_address)
        if self.admin.token:
            request.add_header("Authorization", self.admin.token)
        with clustertest.DIRECT.open(request, timeout=60) as page:
            status = json.load(page)
        for revision, client in enumerate(clients, max(int(status["compacted_revision"]), 0) + 1):
            client.compact(revision, physical=True)
        return int(status["index"])

    def usage_when_idle(self) -> collections.Counter:
        clustertest.wait_for("the servers to become idle", self.is_idle, 600)
        return self.usage()

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(QUIET_SECONDS)
        return (self.cpu_seconds() - before < 0.04 * QUIET_SECONDS * len(self.servers) and
                not any(server.is_awake() for server in self.servers))
