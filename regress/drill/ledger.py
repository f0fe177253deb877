"""ledger.py - what the clients were told, and the first four checks. It knows nothing of the faults.

Each write adds a new key, in a transaction that also returns all keys. So the ledger knows every
state that an acknowledged write has produced.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import dataclasses
import itertools
import os
import re
import signal
import time
from collections.abc import Callable

from sites import Machine, Violation, World, encoded, path_of

ALL_KEYS = {"key": encoded("/w/"), "range_end": encoded("/w0"), "keys_only": True}
FENCE_SECONDS = 150  # voters read their store only every two minutes


@dataclasses.dataclass
class Write:
    key: int
    revision: int
    state: frozenset
    is_stored: bool = False  # the bucket had it when it was acknowledged, or a later one of its history
    is_copied: bool = False  # the standby has shown it
    disks: frozenset = frozenset()  # their servers ran when it was acknowledged, or a later one of its history
    forgotten_by: frozenset = frozenset()  # disks that have been rolled back or damaged since then


class Book:
    """One database."""

    def __init__(self) -> None:
        self.writes = {}
        self.states = {frozenset()}
        self.doubtful = set()  # they got no answer
        self.promised = set()  # every server that accepts writes must have these
        self.undone = set()  # by a restore in place
        self.meaning = {}
        self.revisions_may_recur = False  # in this one alone
        self.forgotten = set()  # no copy remembers these, so their revisions may recur
        self.has_recurred = False  # one of them has, so a revision no longer names a state
        self.cluster_id = None  # of its last acknowledgement
        self.has_leader = True  # a server accepted a write at the last check


class Ledger:
    def __init__(self, world: World) -> None:
        self.world = world
        self.books = {name: Book() for name in world.setup.databases}
        self.serial = itertools.count()
        self.first_proof_of_copy = 0  # a standby's disk may still show earlier keys that its store has lost
        self.doomed = set()  # stores whose servers may acknowledge writes that are then lost (I17)
        self.revisions_may_recur = False
        self.may_split = False  # the two copies have no way to learn of each other
        self.strangers = []  # pairs of a restored store and one that the plan could not see; neither fences the other (I17)
        self.from_before_switchover = set()  # stores that an old disk has re-seeded
        self.met_new_database = False
        self.unaware = set()  # processes that may not have noticed a loss in their store, and so trust it (I16)

    def excuse(self, why: str, is_lost: Callable[[Write], bool] = lambda write: True, database: str | None = None) -> None:
        """These writes may now be gone."""
        for name, book in self.books.items():
            lost = {key for key in book.promised if database in (None, name) and is_lost(book.writes[key])}
            book.promised -= lost
            if lost:
                self.world.say(f"  may be lost, because of {why}: {name} {sorted(lost)}")

    def forget_uploads(self) -> None:
        """The bucket no longer has what it had."""
        for book in self.books.values():
            for write in book.writes.values():
                write.is_stored = False

    def keys_of(self, book: Book, answer: dict) -> frozenset:
        return frozenset(int(base64.b64decode(kv["key"])[3:]) for kv in answer.get("kvs", ())) - book.doubtful

    def check_state(self, machine: Machine, database: str, state: frozenset) -> None:
        if state not in self.books[database].states:
            raise Violation(f"1: {machine.name} has a state of '{database}' that no writes produced: {sorted(state)}")

    def read(self, machine: Machine, database: str) -> frozenset | None:
        answer = machine.ask(database, "/v3/kv/range", ALL_KEYS | {"serializable": True}, seconds=1)
        if answer is None:
            return None
        state = self.keys_of(self.books[database], answer)
        self.check_state(machine, database, state)
        machine.disk.served[database] = state
        return state

    def write(self, machine: Machine, database: str, durable: bool = False, seconds: float = 2) -> frozenset | None:
        """Returns the new state, or None without an acknowledgement."""
        book, key = self.books[database], next(self.serial)
        answer = machine.ask(database, "/v3/kv/txn", {
            # An empty database in a prefix that was emptied is another one (I16), and gets no writes.
            "compare": [{"key": encoded("/founded"), "target": "VERSION", "result": "GREATER", "version": 0}],
            "success": [{"request_put": {"key": encoded(f"/w/{key}")}}, {"request_range": ALL_KEYS}]}, seconds, durable)
        if answer is None:
            book.doubtful.add(key)
            return None
        if not answer.get("succeeded"):
            # An allowed loss may take the first key too. And once a new database has jumped, it no longer looks empty.
            is_taken_for_ours = answer["header"]["cluster_id"] == book.cluster_id or int(answer["header"]["revision"]) > 1 << 36
            if is_taken_for_ours and not book.promised:
                machine.ask(database, "/v3/kv/put", {"key": encoded("/founded")}, seconds, True)
            else:
                self.met_new_database = True
            return None
        book.cluster_id = answer["header"]["cluster_id"]
        state, revision = self.keys_of(book, answer["responses"][1]["response_range"]), int(answer["header"]["revision"])
        self.world.say(f"  {machine.name} acknowledges {database} {key} as revision {revision}")
        self.check_state(machine, database, state - {key})
        book.states.add(state)
        book.writes[key] = Write(key, revision, state)
        is_stored = (durable or self.world.setup.shape == "single") and machine.process not in self.unaware
        for earlier in map(book.writes.get, state):
            earlier.is_stored |= is_stored
            earlier.disks |= {m.disk for m in machine.site.running()}
            earlier.forgotten_by = frozenset()
        if (former := book.meaning.setdefault(revision, key)) != key:
            both = f"the revision {revision} of '{database}' means both {former} and {key}"
            if not (self.revisions_may_recur or book.revisions_may_recur or former in book.forgotten):
                raise Violation("3: " + both)
            self.world.say("  excused: " + both)
            book.has_recurred = True
        if machine.store not in self.doomed:
            if book.promised - state:
                raise Violation(f"2: {machine.name} accepts writes to '{database}' without {sorted(book.promised - state)}")
            book.promised.add(key)
        return state

    def write_everywhere(self, database: str) -> tuple[list[Machine], bool]:
        """Returns the servers that accept writes, and whether they are more than one copy."""
        writers, last, is_split = [], frozenset(), False
        for machine in self.world.running():
            state = self.write(machine, database)
            if state is not None:
                is_split |= not last <= state
                writers.append(machine)
                last = state
        return writers, is_split

    def is_split_excused(self) -> bool:
        """Only --standby-of leads the servers of such a store to the record of the switchover or the promotion (I17)."""
        primary = self.world.primary.store
        if any(re.search("is not fenced.* holds another database", m.last_log()) for m in self.world.primary.running()):
            return self.may_split or any(m.standby_of != primary for m in self.world.other.running())
        has_record = any(os.path.exists(os.path.join(path_of(primary), folder, "site")) for folder in ("", "catalog"))
        return self.may_split or any(m.store in self.from_before_switchover and (m.standby_of != primary or not has_record)
                                     for m in self.world.running())

    def check(self) -> None:
        for machine in self.world.machines():
            status = machine.process and machine.process.poll()
            if status is not None and status < 0 and status != -signal.SIGKILL and status != -signal.SIGTERM:
                raise Violation(f"{machine.name} has crashed: {machine.last_log()[-400:]}")
        for database, book in self.books.items():
            for machine in self.world.running():
                state = self.read(machine, database)
                is_standby = machine.site is not self.world.primary and machine.store not in self.doomed and \
                    "role=standby" in machine.last_log().rpartition("INFO ready")[2].partition("\n")[0]
                for key in state if state and is_standby and max(state) >= self.first_proof_of_copy else ():
                    book.writes[key].is_copied = True
            began = time.monotonic()
            while (found := self.write_everywhere(database))[1] and not self.is_split_excused() and \
                    {machine.store for machine in found[0]} not in self.strangers:
                if time.monotonic() - began > FENCE_SECONDS:
                    raise Violation(f"4: two copies of '{database}' accept writes: {[m.name for m in found[0]]}")
                time.sleep(3)
            book.has_leader = bool(found[0])
