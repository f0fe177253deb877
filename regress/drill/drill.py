#!/usr/bin/env python3
"""drill.py - plays a tired operator against real t4 programs. README.md explains it.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import itertools
import json
import os
import pathlib
import random
import signal
import sys
import time
import traceback
from collections.abc import Iterator

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from advice import Operator
from ledger import Ledger
from operations import OPERATIONS, snapshot_of, try_flags
from sites import PASSWORD, Machine, Setup, Site, Violation, World, path_of

NEEDS_STANDBY = {"promote", "rejoin", "switch-over"}
LONGEST = 6


@dataclasses.dataclass
class Backup:
    name: str  # a snapshot's path, or a URL


def chance_of(seed: int, names: list[str]) -> random.Random:
    return random.Random(f"{seed} {names}")


def commits_on_all(machine: Machine, database: str) -> bool:
    lines = [line for line in machine.last_log().splitlines() if "INFO writes commit " in line and
             (f"database={database}" in line if database else "database=" not in line)]
    return bool(lines) and "members=3" in lines[-1]


class Drill:
    """One sequence of operations, in one set-up."""

    def __init__(self, seed: int, names: list[str], program: str, setup: Setup | None = None) -> None:
        self.rng = chance_of(seed, names)
        self.seed, self.names = seed, names
        setup = setup or Setup.draw(self.rng)
        setup.standby |= bool(NEEDS_STANDBY & set(names))
        self.world = World(setup, program, t4test.T4.binary)
        self.ledger = Ledger(self.world)
        self.operator = Operator(self)
        self.backups, self.disk_snapshots, self.store_snapshots = [], {}, {}
        self.hurt_stores, self.damaged_disks = set(), set()
        self.restored_stores, self.reseeded_restores, self.promoted_stores = set(), set(), set()
        self.has_changed_roles = self.has_silent_old_disk = False
        self.snapshot_lacks_member = set()  # databases

    # --- what the operations share ---

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        running = self.world.running()
        for machine in running:
            machine.process.send_signal(signal.SIGSTOP)
        for machine in running:
            with contextlib.suppress(ChildProcessError):
                os.waitid(os.P_PID, machine.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield
        finally:
            for machine in running:
                machine.process.send_signal(signal.SIGCONT)

    def skip_wait(self, site: Site | None = None) -> list[str]:
        """Without a leader, the 75 seconds would only pass."""
        return [] if any(m.leads() for m in (site or self.world.primary).machines) else ["--take-over-now"]

    def await_leader(self) -> None:
        for _ in t4test.polls(10):
            if not self.world.primary.running() or any(machine.leads() for machine in self.world.primary.machines):
                return

    def await_no_leader(self, site: Site) -> None:
        for _ in t4test.polls(4):
            if self.skip_wait(site):
                return

    def forget_copies(self) -> None:
        for book in self.ledger.books.values():
            for write in book.writes.values():
                write.is_copied = False

    def note_promotion(self, old: Site) -> None:
        self.has_changed_roles = True
        for book in self.ledger.books.values():  # a standby gives nothing up, whatever its primary has done since
            book.promised = {key for key, write in book.writes.items() if write.is_copied} - book.undone
        self.ledger.doomed.add(old.store)
        self.promoted_stores |= {site.store for site in self.world.sites if site is not old}
        self.ledger.may_split |= old.store in self.restored_stores | self.reseeded_restores  # nobody fences another database (I16)

    def settle(self, seconds: float = 5) -> None:
        """Waits until each server that is going to answer has begun to."""
        database = self.world.setup.databases[0]
        for _ in t4test.polls(seconds):
            if all(m.ask(database, "/v3/kv/range", {"key": "AA==", "serializable": m.site is not self.world.primary}, 1)
                   for m in self.world.running()):
                return
            time.sleep(0.1)

    def step_done(self) -> None:
        self.settle()
        self.ledger.check()

    def admin(self, *words: str) -> bool:
        endpoints = ",".join(machine.address for machine in self.world.primary.running())
        return bool(endpoints) and self.world.t4(*words, "--endpoints=" + endpoints, *self.world.login).returncode == 0

    def take_backup(self, as_copy: bool = False) -> bool:
        world = self.world
        name = world.new_name("backup")
        if world.setup.hosted == "fleet":
            is_saved = self.admin("backup", "save", name := world.url(name), *world.seal_flags)
        elif as_copy or self.rng.random() < 0.2:
            # With a revision, the copy does not wait ten seconds for the leader's uploads.
            listed = world.t4("restore", "list", "--json", "--from=" + world.primary.store, *world.seal_flags)
            kept = json.loads(listed.stdout) if listed.returncode == 0 and world.setup.shape != "single" else []
            moment = [f"--to={line['last']['revision']}" for line in kept if line["kind"] == "window"][:1]
            is_saved = world.t4("restore", "--from=" + world.primary.store, "--into=" + (name := world.url(name)),
                                *moment, *world.seal_flags).returncode == 0
        else:
            is_saved = self.save_snapshot(name)
        if is_saved and (not self.ledger.met_new_database or not self.backups):
            self.backups[2:] = [Backup(name)]
        return is_saved

    def save_snapshot(self, path: str) -> bool:
        world = self.world
        for machine in world.primary.running():
            if world.t4("snapshot", "save", path, "--endpoints=" + machine.address, *world.login).returncode == 0:
                keys = json.loads(world.t4("snapshot", "status", path, "--json").stdout)["totalKey"]
                served = machine.disk.served.get("", frozenset()) & self.ledger.books[""].promised
                if keys < len(served) + bool(served):
                    raise Violation(f"2: a snapshot of {machine.name} has {keys} keys, but it had served {sorted(served)}")
                return True
        return False

    def create_hosted(self, name: str) -> bool:
        if self.world.setup.hosted == "fleet":
            return self.admin("database", "create", name, "--no-auth") and self.found(name)
        if not self.admin("branch", "fork", name):
            return False
        self.ledger.books[name].states |= self.ledger.books[""].states
        self.ledger.books[name].doubtful |= self.ledger.books[""].doubtful
        self.ledger.books[name].writes |= {key: dataclasses.replace(write) for key, write in self.ledger.books[""].writes.items()}
        return True

    def replace_hosted(self, name: str) -> None:
        """Nothing is left of it."""
        self.ledger.revisions_may_recur = True
        self.admin(*("database", "drop") if self.world.setup.hosted == "fleet" else ("branch", "unfork"), name, "--force")
        self.create_hosted(name)

    def found(self, database: str) -> bool:
        machine = self.world.primary.running()[0]
        return any(machine.ask(database, "/v3/kv/put", {"key": "L2ZvdW5kZWQ="}, 5, True) for _ in t4test.polls(60))

    # --- a sequence ---

    def must(self, what: str, condition) -> None:
        if not any(condition() for _ in t4test.polls(180)):
            raise RuntimeError("the set-up has failed: " + what)

    def retire_disk(self, machine: Machine) -> None:
        """A planned replacement, which leaves an old disk on the shelf."""
        machine.stop()
        machine.swap_disk()
        machine.start()
        for database in self.ledger.books:
            self.must("the new disk", lambda: self.ledger.write(machine, database, durable=True))
        self.must("the standby", lambda: self.operator.is_well(30) is None)

    def set_up(self) -> None:
        world, setup, east = self.world, self.world.setup, self.world.primary
        east.machines[0].start()
        self.must("the first server", east.machines[0].leads)
        east.start()
        self.must("the servers", lambda: all(machine.leads() for machine in east.machines))
        if setup.users:
            self.must("root", lambda: all(world.t4(*words, "--endpoints=" + east.machines[0].address, *["--database=catalog"] * (setup.hosted == "fleet")).returncode == 0
                                          for words in (("user", "add", "root:" + PASSWORD), ("auth", "enable"))))
            world.login = ["--user=root:" + PASSWORD]
        if setup.hosted == "fleet":
            self.must("the tenant", lambda: self.create_hosted("blue"))
            self.must("a dropped tenant", lambda: self.admin("database", "create", "gone", "--no-auth") and self.admin("database", "drop", "gone"))
        else:
            self.must("the first key", lambda: self.found(""))
        if setup.hosted == "branch":
            self.must("the branch", lambda: self.create_hosted("preview"))
        if setup.standby:
            world.other.standby_of = east.store
            world.other.start()
            if self.rng.random() < 0.6:
                east.standby_of = world.other.store
        self.must("a working set-up", lambda: self.operator.is_well(30) is None)
        if setup.hosted != "fleet":
            self.must("a second backup", lambda: self.take_backup(as_copy=True))
        if self.names and self.rng.random() < 0.5:
            self.retire_disk(east.machines[-1])
        with self.frozen():
            self.disk_snapshots = {m: (m.disk, snapshot_of(self, m.disk.path)) for m in world.machines()}
            self.store_snapshots = {site: (site.store, snapshot_of(self, path_of(site.store))) for site in world.sites}
            self.snapshot_lacks_member = {name for name in setup.databases if not any(commits_on_all(m, name) for m in east.machines)}
        for database in setup.databases:
            self.ledger.write(east.machines[0], database, durable=True)
        self.ledger.check()

    def run(self) -> str | None:
        """Returns what went wrong."""
        failure = None
        try:
            self.set_up()
            for name in self.names:
                self.world.say("=== " + name)
                OPERATIONS[name](self)
                self.step_done()
                refused = [m for m in self.world.machines() if m.process and m.process.poll() == 1]
                if refused and self.rng.random() < 0.5:
                    try_flags(self, refused)
                    self.step_done()
            self.world.say("=== the advice")
            if self.rng.random() < 0.5 or all(site.is_cut_off for site in self.world.sites):
                for site in self.world.sites:
                    site.reconnect()
            self.operator.recover()
        except Violation as violation:
            failure = str(violation).replace(self.world.folder + "/", "")
        except Exception:
            failure = traceback.format_exc()
        self.world.close(keep=failure is not None)
        if failure is not None:
            with open(os.path.join(self.world.folder, "story"), "w") as story:
                story.write("\n".join([*self.world.story, failure, ""]))
        return failure


def all_pairs(seed: int) -> list[tuple[int, list[str]]]:
    pairs = [(seed, list(pair)) for pair in itertools.product(OPERATIONS, repeat=2)]
    random.Random(seed).shuffle(pairs)
    return pairs


def random_sequence(seed: int) -> tuple[int, list[str]]:
    rng = random.Random(seed)
    return seed, rng.choices(list(OPERATIONS), k=rng.randint(3, LONGEST))


def parse(text: str) -> tuple[int, list[str]]:
    return int(text.partition(":")[0]), list(filter(None, text.partition(":")[2].split(",")))


def sequence_near_found(seed: int) -> tuple[int, list[str]]:
    """Changes a sequence that once failed, and keeps its servers. A fix often misses such a neighbor."""
    rng = random.Random(seed)
    found = [parse(line) for line in pathlib.Path(__file__).with_name("found").read_text().split()]
    old_seed, names = rng.choice(found)
    old = Setup.draw(chance_of(old_seed, names))
    names = list(names)
    for _ in range(rng.randint(1, 3)):
        at = rng.randint(0, len(names))
        names[at:at + rng.randint(0, 1)] = [rng.choice(rng.choice(found)[1])]
    del names[LONGEST:]
    while True:
        setup = Setup.draw(chance_of(seed := rng.randrange(10**9), names))
        if (setup.shape, setup.standby, setup.hosted) == (old.shape, old.standby, old.hosted):
            return seed, names


def play(seed: int, names: list[str], program: str = t4test.T4.binary) -> tuple[str, str | None]:
    """Returns the sequence in words, and what went wrong."""
    drill = Drill(seed, names, program)
    failure = drill.run()
    title = f"{seed} {','.join(names)} ({drill.world.setup})"
    return title, failure and f"{failure}\n  see {drill.world.folder}/story"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("sequence", nargs="*", help="SEED:OPERATION,...; the operations are " + " ".join(OPERATIONS))
    parser.add_argument("--seed", type=int, default=1, help="of the pairs' set-ups, and of the first random sequence")
    parser.add_argument("--pairs", type=int, nargs="?", const=len(OPERATIONS) ** 2, default=0, help="all ordered pairs, or so many")
    parser.add_argument("--minutes", type=float, default=0, help="then begin random sequences for this long")
    parser.add_argument("--count", type=int, default=0, help="or play so many of them")
    parser.add_argument("--near-found", action="store_true", help="make those from the sequences in the file found")
    parser.add_argument("--jobs", type=int, default=4 * os.cpu_count(), help="sequences at a time; they mostly wait")
    parser.add_argument("--program", default=t4test.T4.binary, help="another release; the advice stays this one's")
    options = parser.parse_args()

    def sequences() -> Iterator[tuple[int, list[str]]]:
        yield from map(parse, options.sequence)
        yield from all_pairs(options.seed)[:options.pairs]
        end = time.monotonic() + options.minutes * 60
        draw = sequence_near_found if options.near_found else random_sequence
        yield from map(draw, range(options.seed, options.seed + options.count))
        yield from itertools.takewhile(lambda _: time.monotonic() < end, map(draw, itertools.count(options.seed + options.count)))

    todo, played, failed, began = sequences(), 0, 0, time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        pending = set()
        while pending := pending | {pool.submit(play, *sequence, options.program)
                                    for sequence in itertools.islice(todo, options.jobs - len(pending))}:
            done, pending = concurrent.futures.wait(pending, return_when=concurrent.futures.FIRST_COMPLETED)
            for title, failure in (future.result() for future in done):
                played, failed = played + 1, failed + bool(failure)
                print(f"FAILED {title}: {failure}" if failure else "ok " + title, flush=True)
    print(f"{played} sequences in {(time.monotonic() - began) / 60:.1f} minutes, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
