#!/usr/bin/env python3
"""faults.py - t4 on self-hosted S3 servers, through kills, lost disks and power cuts. See README.md.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import hashlib
import json
import os
import re
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import policytest
import storetest
import t4test
from branchtest import ask
from clustertest import Cluster, Member, retry, wait_for
from losstest import DURABLE, durable_put
from object_servers import ID, SECRET
from servers import Ceph, Disk, Seaweedfs, Store, Versitygw, change_boot_id

TAP = t4test.Tap()
ROUNDS = int(os.environ.get("ROUNDS") or 2)
# Frequent uploads and checkpoints, so that a fault meets them under way.
BUSY = ("--upload-max-age=300ms", "--checkpoint-interval=3s")


class Server(Member):
    def is_made_to_vote(self) -> bool:
        return "majority" in self.store.plain_url


class Site(Cluster):
    """t4's servers, each on a disk of its own, with a record of the writes that they acknowledged."""

    def __init__(self, s3: Store, elections: str) -> None:
        self.s3, self.is_single = s3, elections == "single"
        self.access = (f"--plugin-option=s3.endpoint={s3.url}",)
        super().__init__(*self.access, *BUSY)
        self.store.close()
        self.store = storetest.Store("s3://bucket/" + elections)
        self.disks: dict[Member, Disk] = {}
        self.loads: list[storetest.Load] = []
        for _ in range(1 if self.is_single else 3):
            server = self.add(kind=Server)
            self.disks[server] = Disk()
            server.data_dir = str(self.disks[server].path / "t4")
            if self.is_single:
                server.peer = None
            else:
                server.options.append("--election-timeout=3000")

    def __exit__(self, *exception: object) -> None:
        super().__exit__(*exception)
        for disk in self.disks.values():
            disk.close()

    def t4(self, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([t4test.T4.binary, *words, "--object-store=" + self.store.plain_url, *self.access],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=600, check=False)

    def move_to(self, url: str) -> None:
        for server in self.servers:
            server.options = [word.replace(self.store.plain_url, url) for word in server.options]
        self.store.plain_url = url

    def launch(self) -> None:
        for server in self.servers:
            if server.process is None:
                server.start(wait=False)

    def resume(self) -> Member:
        """Starts whatever is down, and returns the leader."""
        self.s3.resume()
        self.launch()
        if self.is_single:
            self.servers[0].wait_ready()
            return self.servers[0]
        return self.settle()[0]

    def write(self, server: Member, metadata: tuple[tuple[str, str], ...] = (), count: int = 20) -> storetest.Load:
        """Starts two writers, which end at their first error, and waits for some of their writes."""
        def attempt() -> storetest.Load | None:
            load = storetest.Load(server.address, f"load{len(self.loads)}", 2, metadata)
            self.loads.append(load)
            load.slow_down_after(200)
            if load.wait(count):
                return load
            load.finish()
            return None
        return wait_for("writes on " + server.name, attempt)

    @contextlib.contextmanager
    def under_load(self) -> Iterator[Member]:
        """Yields the leader. Every server has writers, and those of the first also wait for the bucket."""
        leader = self.resume()
        for server in self.servers:
            self.write(server)
        self.write(self.servers[0], DURABLE)
        try:
            yield leader
        finally:
            for load in self.loads:
                load.ended = True
            for load in self.loads:
                load.join()

    def cut_power(self, commit_journal: bool) -> bool:
        """Returns whether the store has kept an object that it acknowledged just before."""
        witness = f"/witness-{time.time_ns()}"
        wait_for("the witness", lambda: self.s3.s3("PUT", witness, witness)[0] == 200)
        if commit_journal:
            self.s3.disk.commit_journal()
        programs, disks = [*self.s3.daemons(), *self.running()], [self.s3.disk, *self.disks.values()]
        for program in programs:
            program.process.kill()
        for disk in disks:
            disk.cut()
        for program in programs:
            program.kill()
        for disk in disks:
            disk.reboot()
        change_boot_id()
        self.s3.resume()
        return self.s3.s3("GET", witness) == (200, witness.encode())

    def lose_disks(self) -> None:
        """Only the bucket is left, which has promised every write up to the last one that waited for it."""
        t4test.kill_together(self.servers)
        for load in self.loads:
            load.finish()
        for disk in self.disks.values():
            disk.wipe()
        if not self.is_single:
            promised = max(revision for load in self.loads if load.metadata for _, revision in load.acked.values())
            for load in self.loads:
                load.acked = {key: write for key, write in load.acked.items() if write[1] <= promised}

    def missing(self, server: Member) -> list[str]:
        everything = storetest.Load("", "", 0)
        everything.acked = {key: write for load in self.loads for key, write in load.acked.items()}
        return retry(lambda: [everything.missing(server.client)])[0]

    def check(self, what: str, repair_seconds: int = 0) -> None:
        self.resume()
        missing = [line for server in self.servers for line in self.missing(server)]
        count = sum(len(load.acked) for load in self.loads)
        TAP.ok(not missing, f"{what}: every server has all {count} promised writes", len(missing), *missing[:5])
        self.write(self.servers[-1], DURABLE, 1).finish()
        deadline = time.monotonic() + repair_seconds
        while (verified := self.t4("verify", "--deep")).returncode != 0 and time.monotonic() < deadline:
            self.write(self.servers[-1], DURABLE, 5).finish()
        TAP.ok(verified.returncode == 0, f"{what}: new writes reach the bucket, and it passes t4 verify --deep", verified.stdout)


def accept_loss(site: Site) -> None:
    if not site.is_single:
        done = site.t4("recover", "--accept-loss", "--take-over-now")
        assert done.returncode == 0, done.stdout


def survives(site: Site, name: str) -> None:
    for _ in range(ROUNDS):
        with site.under_load() as leader:
            leader.kill()
            for server in site.running():
                site.write(server)
    site.check(f"{name}, kills of the leader")

    with site.under_load() as leader:
        for daemon in site.s3.daemons():
            daemon.kill()
        if not site.is_single:
            site.write(leader)
        site.s3.resume()
        site.write(leader, DURABLE)
    site.check(f"{name}, a kill of the store")

    if not site.is_single:
        with site.under_load() as leader:
            leader.kill()
            site.disks[leader].wipe()
        site.check(f"{name}, the leader's disk is lost")

    with site.under_load():
        site.lose_disks()
    accept_loss(site)
    site.check(f"{name}, all disks are lost")

    for number in range(ROUNDS):
        with site.under_load():
            TAP.ok(site.cut_power(number % 2 == 0), f"{name}, power cut: the store keeps its last object")
        site.check(f"{name}, power cut")

        with site.under_load():
            TAP.ok(site.cut_power(number % 2 == 1), f"{name}, power cut and no disks: the store keeps its last object")
        site.lose_disks()
        accept_loss(site)
        site.check(f"{name}, power cut and no disks")


def cut_unsynced(site: Site, name: str) -> None:
    """What came before the load is safe, so the store still has a database afterwards."""
    site.write(site.resume(), DURABLE).finish()
    site.s3.disk.sync()
    with site.under_load():
        TAP.ok(not site.cut_power(commit_journal=True), f"{name}: the store loses its last object")


def outcome_of_start(site: Site) -> str:
    """Returns t4's complaint, or nothing once all servers serve and upload."""
    def outcome() -> list[str]:
        for server in site.servers:
            said = server.log().rpartition(" INFO starting ")[2]
            if complaint := re.search(r"^.* (WARN|ERROR) .*t4 recover.*", said, re.M):
                return [complaint[0]]
        # Voters are ready before they have looked at the store, so only an upload settles it.
        ready = all(server.is_ready() for server in site.servers)
        return [""] if ready and durable_put(site.servers[0], b"upload").result() else []

    site.launch()
    return wait_for("the servers to serve or to complain", outcome)[0]


def follow_recover(site: Site) -> None:
    """A repair may leave problems. Then the next plan must go further."""
    t4test.kill_together(site.servers)
    copies = [server.data_dir for server in site.servers]
    for _ in range(5):
        plan = json.loads(site.t4("recover", "--json", *copies).stdout)
        if plan["needs_to"]:
            copies.append(f"--to={site.store.plain_url}-new")
            continue
        TAP.diag("t4 recover: " + " ".join(step["text"] for step in plan["steps"]))
        if not plan.get("plan"):
            return
        done = site.t4("recover", "--apply=" + plan["plan"], *copies)
        if done.returncode == 0 and any(step["action"] == "start" for step in plan["steps"]):
            site.move_to(plan["next_store"])
            return
    raise AssertionError("t4 recover does not get any further:\n" + site.t4("recover", *copies).stdout)


def notices(site: Site, name: str) -> None:
    """The control. This store does not sync, so t4 must repair it from the disks, or say that it is damaged."""
    for _ in range(ROUNDS):
        cut_unsynced(site, f"{name}, power cut")
        if complaint := outcome_of_start(site):
            TAP.diag(complaint)
            follow_recover(site)
        # The leader gives up lost history only after 20 checkpoint intervals.
        site.check(f"{name}, power cut", repair_seconds=300)

    if site.is_single:
        cut_unsynced(site, f"{name}, power cut and no disks")
        site.lose_disks()
        complaint = outcome_of_start(site)
        if isinstance(site.s3, Versitygw):
            TAP.ok(complaint and site.servers[0].wait() != 0, f"{name}: t4 refuses objects that have lost their bytes")
        else:
            # The whole prefix went back in time, which only a disk could reveal (I16).
            TAP.ok(complaint or site.missing(site.servers[0]), f"{name}: acknowledged writes are lost, and this test sees it")
        TAP.diag(complaint or "t4 serves the older state")


def is_called_safe(s3: Store, name: str) -> None:
    done = subprocess.run([t4test.T4.binary, "plugin", "check", "--json", "--allow-refused-keys", "s3://bucket/scratch", "--set", "s3.endpoint=" + s3.url],
                          capture_output=True, text=True, timeout=900, check=False)
    *rules, last = map(json.loads, done.stdout.splitlines())
    TAP.ok(last["verdict"] == "cluster", f"{name}: t4 plugin check calls it safe for a cluster",
           last, *(rule for rule in rules if rule.get("ok") is False), done.stderr)


def has_known_habits(ceph: Ceph, name: str) -> None:
    """It has buckets of its own, because versioning cannot be undone."""
    owner, user, is_old = policytest.User(ceph, ID, SECRET), policytest.User(ceph, "limited"), ceph.release == 18
    url, numbers = "s3://habits/owned", iter(range(1000))

    def set_versioning(status: str) -> None:
        assert owner.request("PUT", "/habits?versioning=", f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>".encode()) == 200

    def create(key: str) -> int:
        return int(owner.request("PUT", "/habits/" + key, b"one", {"If-None-Match": "*"}))

    def replace(form: str) -> int:
        assert create(key := str(next(numbers))) == 200
        return int(owner.request("PUT", "/habits/" + key, b"two", {"If-Match": form % hashlib.md5(b"one").hexdigest()}))

    def has_two_winners() -> bool:
        with ThreadPoolExecutor(2) as pool:
            return any(list(pool.map(create, [str(next(numbers))] * 2)) == [200, 200] for _ in range(20))

    def is_refused() -> bool:
        with owner.t4(url + "-new") as server:
            return bool(server.start(wait=False).wait(60) == 1 and "versioning" in server.log_tail(2))

    ceph.add_user(user.name, user.secret)
    assert owner.request("PUT", "/habits") == owner.request("PUT", "/unversioned") == 200
    TAP.equal([replace('"%s"'), replace("%s")], [412 if is_old else 200, 200], f"{name}: only release 18 refuses a tag in quotes")
    statements = [statement | {"Principal": {"AWS": ["arn:aws:iam:::user/" + user.name]}}
                  for statement in policytest.policy(policytest.DATABASE, BUCKET="habits", PREFIX="db")]
    assert owner.request("PUT", "/habits?policy=", json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()) < 300
    TAP.equal(user.request("GET", "/habits/db/missing"), 403 if is_old else 404, f"{name}: only release 18 needs the policy without its condition")
    TAP.ok(not has_two_winners(), f"{name}: without versioning, one of two writers wins")

    if not is_old:
        with user.start("s3://habits/db") as server:
            TAP.ok(server.client.put(b"key"), f"{name}: a first start works with that policy")
    with owner.start(url) as server:
        server.client.put(b"key", b"value")
        set_versioning("Enabled")
        TAP.ok(has_two_winners(), f"{name}: with versioning, both win")
        TAP.ok("conditions_unsafe" in (said := ask(server, "doctor", "--json")[1]), f"{name}: the running server reports that", said)
        TAP.ok(is_refused(), f"{name}: a start is refused, and names versioning")
        set_versioning("Suspended")
        server.stop()
    TAP.equal([create("again"), owner.request("DELETE", "/habits/again"), create("again")], [200, 204, 412],
              f"{name}: once versioning is suspended, a deleted object cannot be created again")
    TAP.ok(is_refused(), f"{name}: so a start is still refused")
    status, said = owner.run("store", "move", "--object-store=" + url, "--to=s3://unversioned/db")
    assert status == 0, said
    with owner.start("s3://unversioned/db") as server:
        TAP.equal(server.client.range(b"key").kvs[0].value, b"value", f"{name}: t4 store move saves the database")


STORES: dict[str, tuple[Callable[[], Store], Callable[[Site, str], None]]] = {
    "ceph20": (lambda: Ceph(20), survives),
    "ceph18": (lambda: Ceph(18), survives),
    "seaweedfs": (lambda: Seaweedfs("sync"), survives),
    "seaweedfs-unsynced": (Seaweedfs, notices),
    "versitygw-unsynced": (Versitygw, notices),
}


def main() -> None:
    os.environ.update(storetest.NOBODY, AWS_ACCESS_KEY_ID=ID, AWS_SECRET_ACCESS_KEY=SECRET, AWS_REGION="us-east-1")
    for store, (make, story) in STORES.items():
        cases = ["verdict", *["habits"] * store.startswith("ceph"), "single", "lock", "majority"]
        cases = [case for case in cases if re.search(os.environ.get("CASES", ""), f"{store} {case}")]
        if not cases:
            continue
        with make() as s3:
            s3.create()
            if isinstance(s3, Seaweedfs) and story is notices:
                s3.ask_for_fsync()
            for case in cases:
                name, began = f"{store} {case}", time.monotonic()
                try:
                    if case == "verdict":
                        is_called_safe(s3, name)
                    elif case == "habits":
                        assert isinstance(s3, Ceph)
                        has_known_habits(s3, name)
                    else:
                        with Site(s3, case) as site:
                            story(site, name)
                except Exception:
                    TAP.ok(False, name, traceback.format_exc(), s3.log_tail())
                TAP.diag(f"{name} took {time.monotonic() - began:.0f} s")
    TAP.done()


if __name__ == "__main__":
    main()
