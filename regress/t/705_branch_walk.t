#!/usr/bin/env python3
"""705_branch_walk.t - every branch equals its reference model at every revision.

A seeded random walk of writes, forks, merges, restores, resets, promotions and removals.  The
store loses responses and applies requests late.  Servers are killed and lose their disks.
Commands, or the servers that carry them out, are killed halfway: the change must then be whole
or absent.  Checkpoints and garbage collection run all the time.

T4_MODEL_STEPS (22) sets the length, and T4_MODEL_SEED (1) the seed.

SPDX-License-Identifier: Apache-2.0
"""

import os
import random
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from branchtest import Family, begin, end, everything, must, start  # noqa: E402
from storetest import metric, until  # noqa: E402

STEPS = int(os.environ.get("T4_MODEL_STEPS") or 22)
SEED = int(os.environ.get("T4_MODEL_SEED") or 1)
FAULTS = ["fault.error_after=0.02", "fault.lost=0.02", "fault.late=0.02", "fault.late_ms=100"]
MOST_DATABASES = 5


class Database:
    """The reference model.  A state is {key: (value, create, mod, version)}."""

    def __init__(self, name, parent, states, compacted, forgets):
        self.name, self.parent, self.states = name, parent, states
        self.compacted = compacted  # {revision: the compacted revision from then on}
        self.forgets = forgets  # it keeps no history in the store
        self.first = self.revision
        self.server = None

    @property
    def revision(self):
        return max(self.states)

    @property
    def now(self):
        return self.states[self.revision]

    def after(self, changes):
        """The state after one transaction; a value of None deletes."""
        state, revision = dict(self.now), self.revision + 1
        for key, value in changes.items():
            _, created, _, version = state.pop(key, (None, revision, 0, 0))
            if value is not None:
                state[key] = (value, created, revision, version + 1)
        return state


def value_of(state, key):
    return state[key][0] if key in state else None


class Walk:
    def __init__(self, family):
        self.family, self.chance = family, random.Random(SEED)
        self.live = [Database("main", None, {1: {}}, {1: 1}, False)]
        self.forks = self.reads = 0
        self.crashes = False
        self.new_disk(self.live[0])

    def faults(self):
        return FAULTS + ["fault.seed=%d" % self.chance.randrange(1, 1 << 30)]

    def new_disk(self, d):
        if d.server is not None:
            d.server.close()
        d.server = self.family.start(d.name, "--checkpoint-interval=100ms", "--wal-keep-bytes=0",
                                     "--history-retention=" + ("0" if d.forgets else "1h"),
                                     fault=self.faults())

    def command(self, *words, at=None):
        """Runs on the store, or at a database's server.  True: it reported success."""
        log = self.family.store.log_path
        limit = os.path.getsize(log) + self.chance.randrange(6000 if "promote" in words else 1200)
        process = (begin(*words, "--endpoints=" + at.server.address) if at else
                   self.family.begin(*words, fault=self.faults()))
        if not self.crashes:
            must(end(process))
            return True
        while process.poll() is None and os.path.getsize(log) < limit:
            time.sleep(0.002)
        if at:
            at.server.kill()
        process.kill()
        status = end(process)[0]
        if at:
            start(at.server)
        return status == 0

    def settle(self, d, done, state, above=None):
        """Records the change if it happened.  A restore must go above the given revision."""
        revision = d.server.client.range(b"x").header.revision
        if revision == d.revision:
            assert not done or (above is None and state == d.now), "a reported change is lost"
            return
        assert revision == d.revision + 1 if above is None else revision > above + 1, revision
        d.states[revision] = state
        if above is not None:
            d.compacted[revision] = revision

    def moment(self, d):
        return d.revision if d.forgets else self.chance.choice([r for r in d.states if r >= d.first])

    def write(self, d):
        for _ in range(self.chance.randrange(1, 5)):
            key = b"k%d" % self.chance.randrange(12)
            value = self.chance.randbytes(self.chance.randrange(400))
            if key in d.now and self.chance.random() < 0.3:
                value = None
                d.server.client.delete(key)
            else:
                d.server.client.put(key, value)
            self.settle(d, True, d.after({key: value}))

    def check(self, d):
        assert d.server.client.range(b"x").header.revision == d.revision, d.name
        for revision in [r for r in d.states if r >= max(d.compacted.values())]:
            self.reads += 1
            assert everything(d.server.client, revision) == d.states[revision], (d.name, revision)

    # ---- steps

    def kill(self, d):
        d.server.kill()
        start(d.server)

    def compact(self, d):
        d.compacted[d.revision] = d.revision - 1
        if list(d.compacted.values()).count(d.revision - 1) == 1:
            d.server.client.compact(d.revision - 1)

    def collect(self, d):
        must(self.family.run("gc", "--drop-holds", "--branch=" + d.name))

    def fork(self, d):
        self.forks += 1
        name = ("%s/b%d" % (d.name, self.forks)).removeprefix("main/")
        revision = self.moment(d)
        done = self.command("branch", "fork", name, "--revision=%d" % revision,
                            at=self.chance.choice((d, None)))
        if done or name in self.family.branches():
            states, compacted = ({r: x for r, x in table.items() if r <= revision}
                                 for table in (d.states, d.compacted))
            self.live.append(Database(name, d, states, compacted, self.chance.random() < 0.5))
            self.new_disk(self.live[-1])
        self.collect(d)

    def merge(self, d):
        strategy, target = self.chance.choice(("ours", "theirs")), d.parent
        changes = {}
        for key in set(d.states[d.first]) | set(d.now):
            base, ours, theirs = (value_of(s, key) for s in (d.states[d.first], target.now, d.now))
            if theirs not in (base, ours) and (ours == base or strategy == "theirs"):
                changes[key] = theirs
        if d.forgets:  # its next checkpoints would delete the files that the merge reads
            assert until(lambda: metric(d.server, "t4_checkpoint_revision") >= d.revision)
        done = self.command("branch", "merge", d.name, "--into=" + target.name,
                            "--strategy=" + strategy, at=target)
        self.settle(target, done, target.after(changes))

    def restore(self, d):
        revision = self.moment(d)
        done = self.command("restore", "--in-place", "--to-revision=%d" % revision, at=d)
        self.settle(d, done, d.states[revision], above=d.revision)

    def reset(self, d):
        done = self.command("branch", "reset", d.name, at=d)
        self.settle(d, done, d.states[d.first], above=d.revision)

    def promote(self, d):
        d.parent.server.close()
        self.live.remove(d.parent)
        done = False
        while not done:
            d.server.stop()
            done = self.command("branch", "promote", d.name, "--force")
            start(d.server)
            self.settle(d, False, d.now, above=max(d.revision, d.parent.revision))
            self.crashes = False
        assert d.revision > d.parent.revision

    def unfork(self, d):
        d.server.close()
        self.live.remove(d)
        words = ("branch", "unfork", d.name, "--force", "--keep-branches")
        if not self.command(*words):
            self.family.run(*words)
        assert self.family.branches().get(d.name, {"state": "removed"})["state"] == "removed"

    def step(self, step):
        allowed = self.live
        if step in (self.merge, self.promote):
            if not any(d.parent in self.live for d in self.live):
                crashes, self.crashes = self.crashes, False
                self.fork(self.live[-1])
                self.crashes = crashes
            allowed = [d for d in self.live if d.parent in self.live]
        elif step in (self.reset, self.unfork):
            allowed = [d for d in self.live if d.parent and len(self.live) > 1]
        if not allowed or (step == self.fork and len(self.live) >= MOST_DATABASES):
            return
        chosen = self.chance.choice(allowed)
        TAP.diag("%s %s%s" % (step.__name__, chosen.name, ", killing any command" * self.crashes))
        for d in self.live:
            self.write(d)
        step(chosen)
        for d in self.live:
            self.check(d)


def main():
    with Family() as family:
        w = Walk(family)
        steps = [w.fork, w.fork, w.merge, w.restore, w.fork, w.reset, w.compact, w.new_disk,
                 w.promote, w.kill, w.unfork]
        try:
            for number in range(STEPS):
                turn, at = divmod(number, len(steps))  # each step once, then killed, then at random
                w.crashes = turn == 1 or (turn > 1 and w.chance.random() < 0.5)
                w.step(steps[at] if turn < 2 else w.chance.choice(steps))
            for d in w.live:
                w.new_disk(d)
                w.check(d)
                d.server.stop()
                must(family.run("verify", "--deep", "--branch=" + d.name))
        except Exception:
            for d in w.live:
                TAP.diag("%s:\n%s" % (d.name, d.server and d.server.log_tail(8)))
            raise
        TAP.ok(True, "seed %d, %d steps: %d states equal the model" % (SEED, STEPS, w.reads))
    TAP.done()


main()
