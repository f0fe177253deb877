"""abuses.py - what one client can do to a server, and servers to do it to.

547_neighbours.t checks that other clients do not notice, and contrib/bench/neighbours measures how
much they do.  ann and her friends may use the prefix ann/, and bob bob/; guest has no role.

Entry points: ABUSES, Scene.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import dataclasses
import functools
import itertools
import json
import os
import resource
import threading
import time
from collections.abc import Callable

import authtest
import clustertest
from calltest import Scripts
from etcdclient import api, prefix_end
from flood import Flood, Grpc, Http, Silent

MIB = 1 << 20
MEMORY_LIMIT = 256 * MIB
# The kernel counts reserved memory too, such as unused stacks.  Scene.peak has what is in use.
HARD_CAP = 4 * MEMORY_LIMIT
LARGE_KEYS, SMALL_KEYS = 16, 8192
ANNS_LEASE = 0xa
FRIENDS = ("ann", "amy", "ada", "ava", "abe", "ali")
MODULE = """
function spin(n) local s = 0 for i = 1, n do s = s + i end return s end
function spin_and_put(n) kv.put("ann/sum", spin(n)) end
function pad(n) kv.put("ann/pad", "") return ("x"):rep(n) end
"""


# --- the servers ------------------------------------------------------------------------------

class Capped(clustertest.Member):
    def argv(self):
        cap = [] if os.environ.get("T4_SANITIZER") else ["prlimit", "--core=0", "--data=%d" % HARD_CAP]
        return cap + super().argv()


class Scene:
    """Servers with users and data.  `kind` is one of KINDS.  Clients talk to `server`."""

    KINDS = {"users": "one server", "follower": "through a follower", "addresses": "without authentication"}

    def __init__(self, kind):
        self.kind, self.peak, self.reserved, self.is_over = kind, 0, 0, False
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self.cluster = clustertest.Cluster(
            "--memory-limit=%d" % MEMORY_LIMIT, authtest.FAST, "--segment-size=16MiB", "--auth-token-ttl=3600",
            "--idempotency-max-bytes=8MiB", "--idempotency-retention=1d", "--script-max-fuel=1000000000",
            *(["--election-timeout=10000"] if kind == "follower" else ["--wal-sync-upload=false"]))
        for _ in range(2 if kind == "follower" else 1):
            server = self.cluster.add(kind=Capped)
            server.peer = server.peer if kind == "follower" else None
            server.start(wait=kind != "follower")
        self.servers = self.cluster.settle() if kind == "follower" else self.cluster.servers
        self.leader, self.server = self.servers[0], self.servers[-1]
        self.tokens = dict.fromkeys(("root", "bob", "guest", *FRIENDS))
        self.populate()
        self.sampler = threading.Thread(target=self.sample_memory, daemon=True)
        self.sampler.start()

    def client(self, user):
        """A client with a connection of its own."""
        return Scripts(self.server.address, [("grpc.use_local_subchannel_pool", 1)], self.tokens[user])

    def log_in(self, client, user):
        if self.kind != "addresses":
            client.token = authtest.auth(client, "Authenticate", name=user,
                                         password=authtest.password_of(user)).token
        return client.token

    def populate(self):
        with contextlib.closing(self.client("root")) as c:
            c.load("m", MODULE, "fuel=1000000000 timeout=100ms")
            c.load("counter", 'function next() return kv.incr("bob/count") end', "timeout=5s")
            for i in range(LARGE_KEYS):
                c.put(b"ann/large/%d" % i, bytes(MIB))
            for i in range(0, SMALL_KEYS, 2048):
                c.txn(success=nested([put(b"ann/small/%d" % k) for k in range(i, i + 2048)]))
            if self.kind != "addresses":
                for user in ("bob", *FRIENDS):
                    prefix = b"bob/" if user == "bob" else b"ann/"
                    authtest.add_user(c, user, (authtest.READWRITE, prefix, prefix_end(prefix)), (100, b"a", b"z"))
                authtest.add_user(c, "guest")
                authtest.add_user(c, "root")
                authtest.auth(c, "AuthEnable")
            self.tokens = {user: self.log_in(c, user) for user in self.tokens}
            c.token = self.tokens["ann"]
            c.lease_grant(3600, ANNS_LEASE)
            c.txn(success=nested([put(b"ann/leased/%d" % k, lease=ANNS_LEASE) for k in range(1024)]))
        for server in self.servers:
            server.store.control("latency 2")

    def memory(self, field):
        """The highest figure of that name among the servers."""
        most = 0
        for server in self.servers:
            with contextlib.suppress(OSError, IndexError, AttributeError), \
                    open("/proc/%d/status" % server.process.pid) as status:
                most = max(most, int(status.read().split(field + ":")[1].split()[0]) << 10)
        return most

    def sample_memory(self):
        """Pages of files do not count, because the kernel reclaims them."""
        while not self.is_over:
            in_use, reserved = self.memory("RssAnon"), self.memory("VmData")
            self.peak, self.reserved = max(self.peak, in_use), max(self.reserved, reserved)
            time.sleep(0.02)

    def begin(self, abuse, is_long, is_nice=False):
        """Returns the running Flood.  Without a user, only its address tells it from the others."""
        def connect(flood):
            n, user = next(accounts)
            flood.token = self.tokens.get(user)
            flood.source = "127.0.0.%d" % (1 if flood.token and not abuse.has_own_address else 2 + n)
            return abuse.kind(flood)

        accounts = itertools.cycle(enumerate([abuse.user, *FRIENDS[1:abuse.accounts]]))
        if abuse.prepare:
            with contextlib.closing(self.client("root")) as root:
                abuse.prepare(root)
        return Flood(self.server.port, None, None, connect,
                     abuse.connections if is_long else abuse.few or abuse.connections,
                     abuse.enough * (10 if is_long else 1), is_nice)

    def cpu_seconds(self):
        """What the servers and this process have used."""
        ticks = 0
        for server in self.servers:
            with contextlib.suppress(OSError), open("/proc/%d/stat" % server.process.pid) as stat:
                ticks += sum(map(int, stat.read().split()[13:15]))
        return ticks / os.sysconf("SC_CLK_TCK") + time.process_time()

    def wait_idle(self):
        """The servers may rest in the middle of their work, so they must be idle twice in a row."""
        deadline, rests = time.monotonic() + 120, 0
        while rests < 2 and time.monotonic() < deadline:
            time.sleep(0.05)
            rests = 0 if any(server.is_awake() for server in self.servers) else rests + 1

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.is_over = True
        self.sampler.join()
        self.cluster.__exit__(*exception)


# --- requests ---------------------------------------------------------------------------------

def put(key, value=b"v", **fields):
    return {"request_put": {"key": key, "value": value, **fields}}


def span(prefix):
    return {"key": prefix, "range_end": prefix_end(prefix)}


def nested(operations):
    """Two levels hold nearly 4,000 operations, within the default --max-txn-ops."""
    return [{"request_txn": {"success": operations[i:i + 64]}} for i in range(0, len(operations), 64)]


def grpc(method, fields, **how):
    """`fields` are those of every request, or a function that returns those of the n-th."""
    def encode(n):
        return authtest.request(method, **(fields(n) if callable(fields) else fields)).SerializeToString()

    same = functools.cache(lambda: encode(0))
    service, name = method.split("/")
    path = "/%s/%s" % (api.services[service].full_name, name)
    return lambda flood: Grpc(flood, path, encode if callable(fields) else lambda n: same(), **how)


def http(method, path, body=b"", **how):
    body = json.dumps(body).encode() if isinstance(body, dict) else body
    return lambda flood: Http(flood, method, path if path.startswith("/") else "/t4/v1/" + path, body, **how)


def call(name, argument, **fields):
    return {"name": "m." + name, "json": b"%d" % argument, **fields}


def watch(key, **fields):
    return {"create_request": {**span(key), **fields}}


MANY_GETS = nested([{"request_range": {"key": b"ann/large/0"}}] * 2048)
COMPARISONS = [{"request_txn": {"success": [{"request_txn": {
    "compare": [{**span(b"ann/small/"), "target": "VALUE", "value": b"v"}] * 60}}] * 60}}] * 2
MANY_PUTS = nested([put(b"ann/many/%d" % i) for i in range(3840)])


@dataclasses.dataclass
class Abuse:
    name: str
    kind: Callable
    connections: int = 1
    enough: int = 0  # responses until it is in full effect; 0: it waits for none
    user: str | None = "ann"
    also: str = ""  # the other kinds of Scene in which the short test runs it
    expects: str = "no error"  # an error that is part of the plan
    few: int | None = None  # connections in the short test, if fewer; 0 leaves the abuse out
    needs_users: bool = False
    has_own_address: bool = False  # a connection has no user before its first request
    accounts: int = 1  # the connections take turns at these many users or addresses
    prepare: Callable | None = None  # gets root's client
    reserves: int = HARD_CAP  # by how much it may bring a server closer to the cap

    def runs_in(self, scene, is_long):
        if scene == "addresses" and self.needs_users:
            return False
        return is_long or (self.few != 0 and (scene == "users" or scene in self.also))


def mixed(*kinds):
    """The flood's connections take turns."""
    turns = itertools.cycle(kinds)
    return lambda flood: next(turns)(flood)


def make_runs(root):
    """A read of the past opens every run of a checkpoint."""
    for _ in range(14):
        root.put(b"ann/small/1")
        root.call("Branch/Checkpoint", authtest.request("Branch/Checkpoint"))


EVERY_KIND = (
    grpc("KV/Txn", {"success": MANY_GETS}),
    grpc("KV/Range", span(b"ann/large/"), calls=16, takes_responses=False),
    grpc("KV/Put", {"key": b"ann/k", "value": bytes(1400000)}, calls=16),
    grpc("KV/Put", {"key": b"ann/k", "value": bytes(MIB)}, calls=8, withhold=1),
    grpc("Watch/Watch", watch(b"ann/", prev_kv=True), calls=100, messages=50, takes_responses=False),
    http("GET", "keys?prefix=ann/large/", reads=False))

# What leaves something behind comes last.
ABUSES = [
    Abuse("a transaction with a response of 2 GiB", grpc("KV/Txn", {"success": MANY_GETS}), 2, 2,
          also="follower addresses"),
    Abuse("the same transaction with a write", grpc("KV/Txn", {"success": MANY_GETS + [put(b"ann/k")]}), 2, 2, also="follower"),
    Abuse("the same transaction over REST",
          http("POST", "txn", {"then": [{"txn": {"then": [{"get": {"key": "ann/large/0"}}] * 64}}] * 32}), 2, 2),
    Abuse("large lists", grpc("KV/Range", span(b"ann/large/"), calls=32), 2, 8),
    Abuse("large lists over the gateway",
          http("POST", "/v3/kv/range", {"key": "YW5uL2xhcmdlLw==", "range_end": "YW5uL2xhcmdlMA=="}), 24, 1, few=3),
    Abuse("sorted lists", grpc("KV/Range", {**span(b"ann/"), "sort_target": "VALUE", "sort_order": "DESCEND",
                                            "limit": 1}, calls=8), 8, 2, few=1),
    Abuse("responses that nobody reads", grpc("KV/Range", span(b"ann/large/"), calls=16, takes_responses=False), 8,
          also="addresses"),
    Abuse("values that nobody reads", grpc("KV/Range", {"key": b"ann/large/0"}, calls=64, takes_responses=False), 8),
    Abuse("REST responses that nobody reads", http("GET", "keys?prefix=ann/large/", reads=False), 64, few=8),
    Abuse("uploads that never end", grpc("KV/Put", {"key": b"ann/k", "value": bytes(MIB)}, calls=8, withhold=1), 16),
    Abuse("REST uploads that never end", http("PUT", "keys/ann/k", bytes(MIB), withhold=1), 64, user=None),
    Abuse("every kind of memory at once", mixed(*EVERY_KIND), 48, 16, few=0),
    Abuse("every kind of memory, one account each", mixed(*EVERY_KIND), 48, 16, few=0, accounts=6),
    Abuse("every kind of memory from each of five accounts", mixed(*EVERY_KIND), 120, 16, few=0, accounts=5),
    Abuse("transactions with 7,200 range comparisons",
          grpc("KV/Txn", {"success": COMPARISONS + [put(b"ann/k")]}), 4, 1, few=1),
    Abuse("the same comparisons without a write", grpc("KV/Txn", {"success": COMPARISONS}, calls=8), 1, 1, few=0),
    Abuse("transactions with 3,840 puts", grpc("KV/Txn", {"success": MANY_PUTS}, calls=2), 8, 2, few=1),
    Abuse("small puts", grpc("KV/Put", {"key": b"ann/k"}, calls=500), 4, 2000, also="follower addresses"),
    Abuse("large puts", grpc("KV/Put", {"key": b"ann/k", "value": bytes(1400000)}, calls=16), 8, 16, also="follower", few=2),
    Abuse("puts over REST", http("PUT", "keys/ann/k", b"v"), 64, 200),
    Abuse("small gets", grpc("KV/Range", {"key": b"ann/small/1"}, calls=500), 4, 2000, also="follower"),
    Abuse("long reads", grpc("KV/Range", {**span(b"ann/"), "min_mod_revision": 1 << 40}, calls=20), 100, 8, few=1),
    Abuse("watchers", grpc("Watch/Watch", watch(b"ann/quiet/"), messages=500), 4, 10000, also="addresses"),
    Abuse("watchers of the whole history that nobody reads",
          grpc("Watch/Watch", watch(b"ann/", start_revision=1, prev_kv=True), calls=8, messages=4,
               takes_responses=False), 8),
    Abuse("new watchers whose responses nobody reads",
          grpc("Watch/Watch", watch(b"ann/quiet/"), calls=100, messages=100, takes_responses=False), 70, few=30,
          reserves=160 * MIB),
    Abuse("watch streams", grpc("Watch/Watch", watch(b"ann/quiet/"), calls=2000, messages=1), 5, 8000, few=4),
    Abuse("watch streams over REST", http("GET", "watch?prefix=ann/quiet/"), 1100, 1100),
    Abuse("waiting locks", grpc("Lock/Lock", lambda n: {"name": b"ann/lock"}, calls=100), 4),
    Abuse("silent connections", Silent, 1500, user=None),
    Abuse("idle connections", grpc("Watch/Watch", watch(b"ann/quiet/"), messages=1), 1500, 1500, also="addresses",
          has_own_address=True),
    Abuse("wrong passwords", grpc("Auth/Authenticate", {"name": "bob", "password": "guess"}, calls=500), 4, 20,
          user=None, expects="authentication failed", needs_users=True),
    Abuse("logins", grpc("Auth/Authenticate", {"name": "ann", "password": authtest.password_of("ann")}, calls=500),
          4, 20, needs_users=True),
    Abuse("long scripts", grpc("Script/Call", call("spin", 10 ** 9), calls=4), 32, 2, few=1),
    Abuse("long scripts that write", grpc("Script/Call", call("spin_and_put", 10 ** 6), calls=4), 32, 2, few=1),
    Abuse("long scripts over REST, without waiting",
          http("POST", "scripts/m/functions/spin:call", {"args": 10 ** 9}, hangs_up=True), 8, 40,
          has_own_address=True),
    Abuse("lists of restore points", grpc("Branch/Window", {}, calls=200), 1, 8, user="guest", also="addresses"),
    Abuse("histories", grpc("Branch/History", {"key": b"ann/small/1"}, calls=200), 4, 20, accounts=4, prepare=make_runs,
          reserves=160 * MIB),
    Abuse("histories of a large key", grpc("Branch/History", {"key": b"ann/k"}, calls=8), 4, 1, accounts=4, few=0),
    Abuse("differences of everything", grpc("Branch/Diff", {
        **span(b"ann/"), "before_revision": 30, "count_writes": True}, calls=8), 4, 1, accounts=4, few=0),
    Abuse("lists of revisions", grpc("Branch/Revisions", {**span(b"ann/"), "limit": 10000}, calls=8), 4, 1, accounts=4, few=0),
    Abuse("histories over REST", http("GET", "history/ann/small/1"), 64, 2),
    Abuse("keepalives", grpc("Lease/LeaseKeepAlive", {"ID": ANNS_LEASE}, messages=500), 4, 4000, also="follower"),
    Abuse("lists of a lease's keys", grpc("Lease/LeaseTimeToLive", {"ID": ANNS_LEASE, "keys": True}, calls=500), 2, 50),
    Abuse("marks", grpc("Branch/Mark", {"text": "guest was here"}, calls=8), 1, 110, user="guest", few=0,
          needs_users=True),
    Abuse("receipts", grpc("Script/Call", lambda n: call("pad", 50000, idempotency_key=b"%d" % n), calls=8), 1, 400),
    Abuse("leases that expire at once", grpc("Lease/LeaseGrant", {"TTL": 2}, calls=500), 2, 2000, user="guest"),
    Abuse("leases", grpc("Lease/LeaseGrant", {"TTL": 3600}, calls=500), 2, 8000, also="follower addresses"),
    Abuse("lists of all leases", grpc("Lease/LeaseLeases", {}, calls=200), 1, 4, expects="permission denied"),
]
