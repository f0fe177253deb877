#!/usr/bin/env python3
"""226_shortages.t - the system refuses threads, descriptors or memory.

A wake or a request may fail with an error that clients retry. The server must not exit, lose a
write, or take the shortage for damage. 225_no_memory.t covers each kind of request.

We fail the n-th call of each piece of work, for a few n. T4_EXHAUSTIVE=1 tries every n.
Arguments select parts by their names. Most rounds wait
for a retry, so eight processes then share them: T4_NOMEM_SHARD=0/8 is the first.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import http.client
import itertools
import json
import os
import re
import resource
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from authtest import OK, outcome, request
from clustertest import Cluster, retry, wait_for
from etcdclient import Client, Closed
from fleettest import Fleet
from nomemory import KINDS, NoMemory
from resttest import Rest

TAP = t4test.Tap()
SHARD, SHARDS = map(int, os.environ.get("T4_NOMEM_SHARD", "0/1").split("/"))
MOMENT, FOREVER = 0.02, 3600  # seconds
WORDS = {"allocation": "out of memory", "thread start": "cannot start a thread", "open": "out of file descriptors"}
BLAME = re.compile(".*(damaged|rebuil|crashed|database has failed).*")
LARGE = b"x" * 600000  # two fill a segment of the log


class Refused(Exception):
    pass


def served(reply):
    if reply.status in (429, 503):
        raise Refused(reply)
    assert reply.status in (200, 201, 204), reply
    return reply


def attempt(work):
    """False: it failed in a way that a client retries."""
    try:
        work()
        return True
    except (Refused, ConnectionError, http.client.HTTPException):
        return False


def readiness(server):
    with urllib.request.urlopen(f"http://{server.metrics_address}/readyz", timeout=30) as page:
        return page.read().decode()


def limited(server):
    server.binary = os.path.join(t4test.BUILD_DIR, "t4-shared")  # only t4's own calls fail
    server.faults = NoMemory(server.directory)
    server.environment.update(server.faults.environment())
    return server


def unharmed(server):
    assert server.running(), server.log_tail()
    assert not (blame := BLAME.search(server.log())), blame[0]
    return True


def fail_each(server, name, work, prepare=lambda: None):
    """`work` checks its own answers. After a refusal, we repeat it until it succeeds."""
    def run(kind, nth):
        prepare()
        server.faults.fail(nth, MOMENT, kind)
        try:
            succeeded = attempt(work)
            calls, failures = server.faults.good()
            wait_for(name, lambda: unharmed(server) and (succeeded or attempt(work)), 60)
        except Exception:
            TAP.diag(f"{name}: {kind} {nth}")
            raise
        return calls if succeeded or failures else run(kind, nth)  # the last shortage was not over yet

    for kind in KINDS:
        calls = run(kind, 0)
        step = 1 if t4test.EXHAUSTIVE else calls // 3 + 1
        sample = range(step // 2 + 1, calls + 1, step)[SHARD::SHARDS]
        for nth in sample:
            run(kind, nth)
        if sample:
            TAP.ok(unharmed(server), f"{name} survives {len(sample)} of its {calls} {kind}s failing")


class Writer:
    """Writes numbers to one key, and checks that the last acknowledged one is still there."""

    def __init__(self, api):
        self.api, self.acknowledged = api, 0
        retry(attempt, lambda: served(api.put("/keys/n", b"0")))

    def __call__(self):
        found = int(served(self.api.get("/keys/n"))["value"])
        assert found >= self.acknowledged, (found, self.acknowledged)
        served(self.api.put("/keys/n", b"%d" % (found + 1)))
        self.acknowledged = found + 1


def tenant(fleet, name):
    retry(attempt, lambda: served(fleet.admin.post("/databases", {"name": name, "no_auth": True})))
    return Writer(fleet.rest(name))


def sleep(fleet, name):
    served(fleet.act(name, "sleep"))
    fleet.wait_state(name, "asleep")


def wakes():
    with limited(Fleet()) as fleet:
        rounds, name, write = itertools.count(), None, None

        def be_awake():
            nonlocal name, write
            if (n := next(rounds)) % 16 == 0:  # each wake leaves objects, which make the next one longer
                if name:
                    sleep(fleet, name)
                name = f"d{n}"
                write = tenant(fleet, name)
            wait_for("a wake", lambda: attempt(write))

        def be_asleep():
            be_awake()
            sleep(fleet, name)

        def lose_directory():
            be_asleep()
            shutil.rmtree(fleet.data_dir + "/db")

        fail_each(fleet, "a wake", lambda: write(), be_asleep)
        fail_each(fleet, "a wake from the store", lambda: (write(), served(write.api.post("/checkpoints"))), lose_directory)
        fail_each(fleet, "falling asleep", lambda: served(fleet.act(name, "sleep")), be_awake)
        write, neighbour = tenant(fleet, "shop"), tenant(fleet, "other")
        for kind in ("thread start", "open"):
            sleep(fleet, "shop")
            fleet.faults.fail(1, FOREVER, kind)
            status, said = fleet.t4("get", "n", "--database=shop")
            TAP.ok(status != 0 and WORDS[kind] in said and "ulimit" in said, f"while every {kind} fails, a wake says so", said)
            TAP.equal(fleet.t4("get", "n", "--database=other", "--consistency=s")[0], 0, "an awake database answers")
            fleet.faults.good()
            wait_for("both", lambda: attempt(write) and attempt(neighbour))
        TAP.ok(unharmed(fleet) and fleet.stop() == 0, "both are served afterwards")


def background():
    with limited(t4test.T4(["--segment-size=1MiB"])).start() as server:
        api = Rest(server)
        write, numbers, rounds = Writer(api), itertools.count(), itertools.count(1)

        def flush():
            served(api.post("/compact", {"rev": served(api.put("/keys/k", b"v"))["revision"], "physical": True}))

        def watch():
            revision = served(api.put("/keys/k", b"new"))["revision"]
            with contextlib.closing(Client(server.address)) as client:
                stream = client.watch_stream()
                stream.create(b"k", start_revision=int(revision), prev_kv=True)
                with contextlib.suppress(Closed):
                    assert stream.events(1)[0][1].prev_kv.value in (b"v", b"new")

        def restore():
            served(api.post("/restore", {"to_rev": served(api.put("/keys/k", b"v"))["revision"], "confirm": True}))

        def fork():
            name = f"b{next(numbers)}"
            served(api.post("/branches", {"name": name}))
            served(api.delete("/branches/" + name))

        def settle():
            nonlocal write
            if next(rounds) % 40 == 0:  # a history holds only so many restores
                server.kill()
                shutil.rmtree(server.data_dir)
                write = Writer(Rest(server.start()))
            wait_for("a write", lambda: attempt(write))

        fail_each(server, "a checkpoint", lambda: served(api.post("/checkpoints")), settle)
        fail_each(server, "a flush", flush, settle)
        fail_each(server, "a watch", watch, flush)
        fail_each(server, "defragmenting", lambda: served(api.post("/defragment")), settle)
        fail_each(server, "a restore", restore, settle)
        fail_each(server, "a fork", fork, settle)
        fail_each(server, "a new segment", lambda: [served(api.put("/keys/large", LARGE)) for _ in range(2)], settle)
        server.restart()
        TAP.ok(attempt(write) and unharmed(server), "a restart finds no damage")


def cluster():
    with Cluster() as servers:
        for _ in range(2):
            limited(servers.add()).start(wait=False)
        other, short = servers.settle()
        write = Writer(Rest(short))

        def hand_over(old, new):
            wait_for("a new leader", lambda: unharmed(short) and (
                outcome(old.client, "Maintenance/MoveLeader", targetID=ids[new]) == OK or not old.leads()))

        def lead_and_follow():
            for old, new in ((other, short), (short, other)):
                hand_over(old, new)
                write()

        ids = {server: server.id() for server in (other, short)}
        fail_each(short, "a change of leader", lead_and_follow, servers.settle)
        hand_over(other, short)
        servers.settle()
        short.faults.fail(1, FOREVER, "thread start")
        delete_all = request("KV/DeleteRange", key=b"a", range_end=b"b")  # too heavy for the thread that reads the connection
        calls = []
        wait_for("a handover", lambda: calls.append(short.client.begin("KV/DeleteRange", delete_all)) or other.leads(), 30)
        TAP.ok(retry(other.client.put, b"k"), "a leader that gets no thread for its writes hands over")
        short.faults.good()
        servers.settle()
        other.stop()
        short.faults.fail(1, FOREVER, "thread start")
        other.start(wait=False)
        wait_for("a refused peer", lambda: short.faults.failures() > 3)
        short.faults.good()
        servers.settle()
        TAP.ok(retry(attempt, write) and unharmed(short), "a peer that got no thread connects later")


def takeover():
    with storetest.DirStore() as store, limited(storetest.server(store)).start() as server:
        write = Writer(Rest(server))
        server.stop()
        store.control("hold get *")
        server.start(wait=False)
        wait_for("its start", lambda: "serving reads only" in server.log())
        server.faults.fail(1, 1)
        store.control()
        wait_for("a failure", server.faults.failures)
        TAP.ok(wait_for("a write", lambda: unharmed(server) and attempt(write), 60), "a server takes the lead although the store's plugin lacked memory")


def stop():
    with limited(t4test.T4(["--segment-size=1MiB", "--shutdown-grace=100ms"])).start() as server:
        client = Client(server.address)
        client.put(b"small", b"v")
        server.faults.fail(1, FOREVER, "open")
        puts = [client.begin("KV/Put", request("KV/Put", key=b"k%d" % i, value=LARGE)) for i in range(8)]
        wait_for("the warning", lambda: WORDS["open"] in server.log())
        TAP.ok(wait_for("/readyz", lambda: WORDS["open"] in readiness(server)), "/readyz names a shortage")
        TAP.ok(server.stop(60) == 1 and any(put.exception() for put in puts), "a shortage does not hold up a stop for ever")
        server.faults.good()
        TAP.ok(Rest(server.start()).get("/keys/small")["value"] == "v" and unharmed(server), "and nothing is lost")


@contextlib.contextmanager
def ulimit(server, which, amount):
    before = resource.prlimit(server.process.pid, which)
    resource.prlimit(server.process.pid, which, (amount, before[1]))
    yield
    resource.prlimit(server.process.pid, which, before)


def data_bytes(server):
    return 1024 * int(re.search(r"VmData:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text())[1])


def real_limits():
    if os.environ.get("T4_SANITIZER"):
        TAP.skip("under a sanitizer, which needs memory and descriptors of its own")
        return
    with t4test.T4(["--segment-size=1MiB", "--memory-limit=4GiB"]).start() as server:
        client = Client(server.address)
        client.put(b"small", b"v")
        with ulimit(server, resource.RLIMIT_NOFILE, 3):
            puts = [client.begin("KV/Put", request("KV/Put", key=b"k%d" % i, value=LARGE)) for i in range(8)]
            wait_for("the warning", lambda: WORDS["open"] in server.log() or not server.running())
        TAP.ok(all(put.result() for put in puts), "writes wait for a descriptor")
        read = {"request_range": {"key": b"k", "range_end": b"l"}}
        with ulimit(server, resource.RLIMIT_DATA, data_bytes(server) + (16 << 20)):
            said = outcome(client, "KV/Txn", success=[read] * 64)
            TAP.ok("out of memory" in said, "a response beyond ulimit -d fails alone", said)
            TAP.ok(client.put(b"small", b"w") and unharmed(server), "and small requests go on")
        done = subprocess.run([t4test.BUILD_DIR + "/regress/tools/lib_calls", server.directory + "/lib", "lmdb", "no_files", "v"],
                              capture_output=True, timeout=60, check=False)
        TAP.ok(done.returncode == 0, "t4_close() returns in a program that has used up its descriptors", done)


def starts():
    with limited(t4test.T4()) as server:
        server.faults.fail(4, FOREVER, "thread start")
        TAP.ok(server.start(wait=False).wait() == 1 and "ulimit -u" in server.log(), "a start without threads exits, and says why", server.log_tail())
        for kind in ("thread start", "open"):
            server.faults.fail(1, FOREVER, kind)
            done = subprocess.run([t4test.BUILD_DIR + "/regress/tools/lib_calls", server.directory + "/lib", "memory", "put", "v"],
                                  env=os.environ | server.environment, capture_output=True, text=True, timeout=60, check=False)
            TAP.ok(done.returncode > 0 and WORDS[kind] in done.stdout + done.stderr, f"t4_open() returns an error if every {kind} fails", done)


def endless():
    if not t4test.EXHAUSTIVE:
        return
    with limited(Fleet("--shutdown-grace=100ms")) as fleet:
        write = tenant(fleet, "shop")
        sleep(fleet, "shop")
        fleet.faults.fail(200, 35)
        with contextlib.suppress(TimeoutError):
            attempt(write)
        TAP.ok(wait_for("a write", lambda: unharmed(fleet) and attempt(write), 120), "a server outlasts 35 seconds without memory")
        fleet.faults.fail(1, FOREVER)
        TAP.equal(fleet.stop(60), 1, "and can be stopped without any")


def needed_threads(server):
    """Those that load a checkpoint are optional."""
    return sum(name != "t4-hydrate\n" for name in server.threads("comm"))


def plans():
    with tempfile.TemporaryDirectory() as group:
        for name, text in {"self": "0::/t4", "memory.max": "max", "memory.high": 300 << 20, "pids.max": 120}.items():
            Path(group, name).write_text(f"{text}\n")
        preload = os.environ.get("LD_PRELOAD", "") + f" {t4test.BUILD_DIR}/regress/preload/cgroup.so"
        with Fleet(environment={"LD_PRELOAD": preload.strip(), "T4_TEST_CGROUP": group}) as fleet:
            pools = json.loads(fleet.t4("usage", "list", "--pools", "--json", "--database=catalog")[1])["servers"][0]["pools"]
            TAP.equal(pools["work_memory"]["limit"], 75 << 20, "the pools follow memory.high")
            threads = []
            for name in "abcdefghijkl":
                fleet.create(name, no_auth=True)
                reply = fleet.rest(name).put("/keys/k", b"v")
                if reply.status == 503:
                    break
                threads.append(needed_threads(fleet))
            TAP.ok("limit on threads" in reply.get("detail", "") and threads[-1] <= 120, "wakes stop before the threads run out", reply, threads)
            TAP.ok((threads[-1] - threads[0]) / (len(threads) - 1) * len(threads) <= 60, "databases that have just woken fit into their half", threads)


def cores():
    preload = (os.environ.get("LD_PRELOAD", "") + f" {t4test.BUILD_DIR}/regress/preload/cgroup.so").strip()
    version_1 = {"self": "3:cpuset:/other\n2:cpu,cpuacct:/t4", "cpu/other/cpu.cfs_quota_us": 1, "cpu/other/cpu.cfs_period_us": 1,
                 "cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 100000,
                 "cpu/t4/cpu.cfs_quota_us": 450000, "cpu/t4/cpu.cfs_period_us": 50000}
    for what, machine, files, flags, wanted in (
            ("four cores", 4, {}, [], 1),
            ("five cores", 5, {}, [], 2),
            ("64 cores", 64, {"self": "0::/t4", "t4/cpu.max": "max 100000"}, [], 8),
            ("a parent group's limit of 11.5 cores", 64, {"self": "0::/t4", "cpu.max": "1150000 100000"}, [], 4),
            ("a limit of nine cores in cgroups version 1", 64, version_1, [], 3),
            ("a flag", 64, {}, ["--threads=1"], 1)):
        with tempfile.TemporaryDirectory() as group:
            for name, text in files.items():
                Path(group, name).parent.mkdir(parents=True, exist_ok=True)
                Path(group, name).write_text(f"{text}\n")
            with t4test.T4(flags, {"LD_PRELOAD": preload, "T4_TEST_CGROUP": group, "T4_TEST_CORES": str(machine)}) as server:
                server.start()
                TAP.equal(list(server.threads("comm")).count("t4-grpc\n"), wanted, "the threads for clients follow " + what)


if t4test.EXHAUSTIVE and SHARDS == 1:
    for shard in [subprocess.Popen(sys.argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                                   env={**os.environ, "T4_NOMEM_SHARD": f"{n}/8"}) for n in range(8)]:
        output = shard.communicate()[0]
        TAP.ok(shard.returncode == 0, "a share of the rounds passes", output)
    TAP.done()
for part in (wakes, background, cluster, takeover, stop, real_limits, starts, endless, plans, cores):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
TAP.done()
