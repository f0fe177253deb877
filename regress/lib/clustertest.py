"""clustertest.py - several test servers on one object store.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import fcntl
import functools
import json
import os
import socket
import struct
import subprocess
import threading
import urllib.error
import urllib.request

import grpc

import storetest
import t4test
from etcdclient import Client, Closed

NO_LEADER = "etcdserver: no leader"
LEADER_LOST = "etcdserver: request timed out, possibly due to previous leader failure"
ALL_VOTE = os.environ.get("T4_TEST_ELECTIONS") == "majority"  # make check-majority
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def frame(kind, body=b""):
    """src/api/peer/README.md has the formats."""
    return struct.pack("<IB", len(body), kind) + body


def wait_for(what, condition, seconds=120):
    """Returns the condition's first true result. An unavailable server counts as false."""
    last = None
    for _ in t4test.polls(seconds):
        try:
            if last := condition():
                return last
        except grpc.RpcError as error:
            if error.code().name not in ("UNAVAILABLE", "DEADLINE_EXCEEDED"):
                raise
            last = error
        except (OSError, Closed) as error:
            last = error
    raise TimeoutError("waited in vain for %s: %s" % (what, last))


def retry(call, *arguments, **options):
    """Repeats a request across elections."""
    return wait_for("a response", lambda: call(*arguments, **options))


class Member(t4test.T4):
    """A clustered server. store.control() causes store faults for this server alone."""

    def __init__(self, url, name, options=()):
        self.store = storetest.Store(url)
        super().__init__([*self.store.options(), "--name=" + name, "--segment-size=1MiB", *options])
        self.name = name
        self.peer = "127.0.0.1:%d" % t4test.free_port()  # None: a single server

    def argv(self):
        return (super().argv() + (["--peer-listen=" + self.peer] if self.peer else []) +
                (["--elections=majority"] if self.is_made_to_vote() else []))

    def is_made_to_vote(self):
        return ALL_VOTE and self.peer and not any(
            str(word).startswith(("--elections", "--follower-wait-mode", "--data-format")) for word in self.options)

    @functools.cached_property
    def client(self):
        return Client(self.address, [("grpc.use_local_subchannel_pool", 1)])

    def page(self, path):
        """Returns the HTTP status and the body."""
        try:
            with DIRECT.open("http://" + self.metrics_address + path, timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def status(self):
        code, body = self.page("/status")
        return json.loads(body) if code == 200 else {}

    def id(self):
        return retry(self.client.status).header.member_id

    def hello(self, sender, receiver=None, version=1, process=1, is_probe=True):
        """The first frame that a peer sends to this server."""
        header = retry(self.client.status).header
        return frame(1, struct.pack("<BBQQQ24x?3xQ", version, 0, sender, receiver or header.member_id, process, is_probe, header.cluster_id))

    def is_ready(self):
        return self.page("/readyz")[0] == 200

    def leads(self):
        return self.page("/healthz/leader")[0] == 200

    def pause(self):
        """Holds a directory store's lock meanwhile. A server that froze with it would block the others."""
        with contextlib.ExitStack() as stack:
            if self.store.plain_url.startswith("file://"):
                lock = stack.enter_context(open(self.store.plain_url.removeprefix("file://") + "/.lock"))
                fcntl.flock(lock, fcntl.LOCK_EX)
            super().pause()

    @contextlib.contextmanager
    def frozen(self):
        self.pause()
        try:
            yield
        finally:
            if self.process is not None:
                self.resume()

    def etcdctl(self, *words):
        return subprocess.run(
            [t4test.etcdctl_binaries()[-1][1], "--endpoints=" + self.address,
             "--dial-timeout=60s", "--command-timeout=60s", *words],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout

    def close(self):
        if "client" in vars(self):
            self.client.close()
        super().close()
        self.store.close()


class Relayed(Member):
    """Its peers reach it through a relay, which can refuse them, go silent or break."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.is_reachable = True  # for new connections
        self.sockets, self.silenced = [], set()
        self.relay = socket.create_server(("127.0.0.1", t4test.free_port()))
        self.advertised = "%s:%d" % self.relay.getsockname()
        self.options.append("--advertise-peer=" + self.advertised)
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            outer = self.relay.accept()[0]
            try:
                if not self.is_reachable:
                    raise ConnectionRefusedError
                inner = socket.create_connection(tuple(self.peer.split(":")))
            except OSError:
                outer.close()
                continue
            self.sockets += [outer, inner]
            for ends in (outer, inner), (inner, outer):
                threading.Thread(target=self.pump, args=ends, daemon=True).start()

    def pump(self, source, sink):
        with contextlib.suppress(OSError):
            while (data := source.recv(65536)) and source not in self.silenced:
                sink.sendall(data)
        if source not in self.silenced:
            with contextlib.suppress(OSError):
                sink.shutdown(socket.SHUT_WR)

    def silence(self):
        """The present connections stay open, but carry nothing more."""
        self.silenced.update(self.sockets)

    def cut(self):
        """Breaks the present connections, and loses what is on its way."""
        sockets, self.sockets = self.sockets, []
        self.silenced.update(sockets)
        for end in sockets:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Cluster:
    """Prints the servers' logs if its `with` block ends in an exception."""

    def __init__(self, *options):
        self.options = options
        self.store = storetest.DirStore()
        self.servers = []

    def add(self, *options, kind=Member):
        """Returns a new server that has not started."""
        name = chr(ord("a") + len(self.servers))
        self.servers.append(kind(self.store.plain_url, name, [*self.options, *options]))
        return self.servers[-1]

    def start(self, n):
        for _ in range(n):
            self.add().start(wait=False)
        return self.settle()

    def running(self):
        return [server for server in self.servers if server.process is not None]

    def settle(self, syncing=None):
        """Waits until all servers are ready and sync writes. Returns them, the leader first."""
        servers = self.running()
        if syncing is None:
            syncing = len(servers) if len(servers) > 1 else 0

        def has_members(status):
            if all(server.is_made_to_vote() for server in servers) and (syncing >= 3 or "voters" in status):
                return status.get("voters", 0) >= syncing  # a stopped voter stays one
            return status.get("sync_members") == syncing

        def leader():
            assert all(server.running() for server in servers), "a server has exited"
            leaders = [server for server in servers if server.leads()]
            return (len(leaders) == 1 and has_members(leaders[0].status()) and
                    all(server.is_ready() for server in servers) and leaders[0])

        first = wait_for("the cluster to settle", leader)
        for server in servers:
            retry(server.client.status)  # reconnects the client
        return [first] + [server for server in servers if server is not first]

    @contextlib.contextmanager
    def store_outage(self, servers=None):
        for server in servers or self.servers:
            server.store.control("outage")
        yield
        for server in servers or self.servers:
            server.store.control()

    def __enter__(self):
        return self

    def __exit__(self, kind, *exception):
        for server in self.servers:
            if kind is not None:
                os.write(2, ("log of %s:\n%s\n" % (server.name, server.log_tail(25))).encode())
            server.close()
        self.store.close()
