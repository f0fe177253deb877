"""cases.py - runs the tests of t4 recover, each in a set-up of the drill, and holds what they share.

A case is a generator that yields (is_ok, what it shows, details).

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import glob
import json
import os
import subprocess
import sys
import traceback
from pathlib import Path
from unittest import mock

import t4test
from drill import Drill, play
from operations import empty
from sites import Setup, path_of

CASES = []


def case(shape, standby=False, hosted="", seal=False, users=False):
    def add(function):
        CASES.append((function, Setup(shape, standby, hosted, seal, users)))
        return function
    return add


def look(d, *words):
    return json.loads(d.world.t4("recover", *words, "--json").stdout)


def commands(plan):
    return [(step["action"], *step["words"][:2]) for step in plan["steps"] if step["action"] in ("run", "type")]


def failed_checks(d):
    """Runs t4 verify on each database in the primary's store."""
    root = Path(path_of(d.world.primary.store))
    folders = [*root.glob("catalog"), *root.glob("db/blue.*")] or [root]
    checks = (d.world.t4("verify", f"--object-store=file://{folder}") for folder in folders)
    return [done for done in checks if done.returncode != 0]


def copies(plan, *members):
    return {copy["name"]: tuple(copy.get(member) for member in members) for copy in plan["copies"]}


def serves(d, machine, database=""):
    """The ledger checks the answer."""
    return any(d.ledger.write(machine, database, durable=True) for _ in t4test.polls(60))


def first_command_works(d, *words):
    """Carries out a plan up to its first command. By default the plan sees what the drill's operator would name."""
    for step in d.operator.look(["recover", *words] if words else d.operator.arguments(None))["steps"]:
        is_done = d.operator.do(step)
        if step["action"] in ("run", "type"):
            return is_done
    return False


def advice_keeps(d, database):
    """The ledger raises if a write is gone that no plan has given up."""
    d.operator.recover()
    return serves(d, d.world.primary.running()[0], database)


def zero(path):
    with open(path, "r+b") as segment:
        segment.write(bytes(os.path.getsize(path) - 32))


def set_store_back(d, site=None):
    site = site or d.world.primary
    empty(path_of(site.store))
    subprocess.run(["cp", "-aT", d.store_snapshots[site][1], path_of(site.store)], check=True)


def leave_later_slots(d, n=1):
    """The store is set back, but has the last n segments, as if a running leader had added them."""
    east = d.world.primary
    east.kill()
    segments = {path: Path(path).read_bytes() for path in sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-n:]}
    set_store_back(d)
    for path, segment in segments.items():
        Path(path).write_bytes(segment)
    d.ledger.excuse("--accept-loss")
    return list(segments)


def write_some(d, n):
    for _ in range(n):
        d.must("a write", lambda: d.ledger.write(d.world.primary.machines[0], "", durable=True))
    return d.ledger.books[""].writes[max(d.ledger.books[""].writes)].revision


def accept_loss(d):
    d.world.t4("recover", "--object-store=" + d.world.primary.store, "--accept-loss", "--take-over-now")


def ruin(folder):
    """No repair can mend that database."""
    Path(folder, "manifest+/latest").unlink()
    for path in *Path(folder).glob("wal+/*"), *Path(folder).glob("checkpoint+/**/manifest"):
        zero(path)


def damage_before_intact_slots(d):
    """Returns the revision before the damaged write."""
    east = d.world.primary
    machine, = east.machines
    before = max(d.ledger.books["blue"].meaning)
    d.ledger.write(machine, "blue", durable=True)
    slot = max(glob.glob(path_of(east.store) + "/db/blue.*/wal+/*"))
    state = d.ledger.write(machine, "blue", durable=True)
    d.must("the copy", lambda: all((d.ledger.read(m, "blue") or set()) >= state for m in d.world.running()))
    east.kill()
    machine.swap_disk()
    d.world.shelf.clear()
    zero(slot)
    return before


def start_with_faults(d, folder, faults="", *flags):
    """Returns the file that controls them."""
    control = Path(d.world.new_name("control"))
    control.write_text(faults)
    with mock.patch.dict(d.world.environment, LD_PRELOAD=os.path.join(t4test.BUILD_DIR, "regress/preload/disk_fault.so"),
                         T4_FAULT_DIR=f"{folder}/", T4_FAULT_CONTROL=str(control)):
        d.world.primary.start(*flags)
    return control


def run_case(function, setup):
    d = Drill(0, [], t4test.T4.binary, setup)
    results = []
    try:
        d.set_up()
        results += [(is_ok, f"{function.__name__}: {what}", *map(str, more)) for is_ok, what, *more in function(d)]
    except Exception:  # the other cases still count, and the story stays beside its cause
        results.append((False, function.__name__ + ": it runs to its end", traceback.format_exc()))
    finally:
        d.world.close(keep=False)
        if not results or not all(result[0] for result in results):
            print("\n".join(d.world.story), file=sys.stderr)
    return results


def run_sequence(sequence):
    seed, _, names = sequence.partition(":")
    title, failure = play(int(seed), names.split(","))
    return [(failure is None, "the drill: " + title, str(failure))]


def run_cases(*sequences):
    """The program's arguments choose cases by name, and "drill" chooses the sequences."""
    tap = t4test.Tap()
    jobs = [(run_case, *row) for row in CASES if row[0].__name__ in sys.argv[1:] or not sys.argv[1:]]
    jobs += [(run_sequence, sequence) for sequence in sequences if "drill" in sys.argv[1:] or not sys.argv[1:]]
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        for results in pool.map(lambda job: job[0](*job[1:]), jobs):
            for result in results:
                tap.ok(*result)
    tap.done()
