#!/usr/bin/python3
"""348_recover.t - t4 recover shows what is left, and its plans are safe to follow.

It ends with a few sequences of the drill; `make check-drill` plays them all.
Arguments choose cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import glob
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
sys.path.insert(0, os.path.join(HERE, "..", "drill"))

import t4test  # noqa: E402
from advice import listing  # noqa: E402
from drill import Drill, play  # noqa: E402
from operations import damage_last_write, empty, restore_in_place  # noqa: E402
from sites import Setup, copy_tree, path_of  # noqa: E402

TAP = t4test.Tap()
CASES = []


def case(shape, standby=False, hosted="", seal=False, users=False):
    def add(function):
        CASES.append((function, Setup(shape, standby, hosted, seal, users)))
    return add


def look(d, *words):
    return json.loads(d.world.t4("recover", *words, "--json").stdout)


def commands(plan):
    return [(step["action"], *step["words"][:2]) for step in plan["steps"] if step["action"] in ("run", "type")]


def copies(plan, *members):
    return {copy["name"]: tuple(copy.get(member) for member in members) for copy in plan["copies"]}


def serves(d, machine, database=""):
    """The ledger checks the answer."""
    return any(d.ledger.write(machine, database, durable=True) for _ in t4test.polls(60))


def zero(path):
    with open(path, "r+b") as segment:
        segment.write(bytes(os.path.getsize(path) - 32))


def lock_counter(machine):
    return int(re.search(r"lock-counter (\d+)", Path(machine.disk.path, "store-memory").read_text())[1])


def set_store_back(d, site=None):
    site = site or d.world.primary
    empty(path_of(site.store))
    subprocess.run(["cp", "-aT", d.store_snapshots[site][1], path_of(site.store)], check=True)


@case("asynchronous")
def one_server(d):
    east = d.world.primary
    machine, store, disk = east.machines[0], east.store, east.machines[0].disk.path
    plan = look(d, "--endpoints=" + machine.address)
    yield plan["steps"] == [] and store in copies(plan), "a server leads to its store, and needs nothing", plan
    machine.kill()
    last = max(d.ledger.books[""].meaning)
    before = listing(d.world.folder)
    plan = look(d, disk)
    yield listing(d.world.folder) == before, "looking changes no file"
    yield copies(plan, "revision", "relation") == {disk: (last, "best"), store: (last - 1, "behind")}, "the disk is ahead of the store", plan
    yield [(step["words"], step["gives_up"]) for step in plan["steps"]] == [(["--data-dir=" + disk, "--object-store=" + store], [])], "with it, a start loses nothing", plan
    plan = look(d, "--object-store=" + store)
    step, = plan["steps"]
    yield "--take-over-now" in step["words"] and step["gives_up"][0]["after_revision"] == last - 1 and machine.address in plan["unseen"][0], \
        "without it, the plan names the loss and the server that was not seen", plan
    yield plan["needed"] is False and plan["store"] == store, "0.5.0's members are still there", plan

    d.world.environment |= {"T4_ACCEPT_LOSS": "true", "T4_OBJECT_STORE": store}
    zero(sorted(glob.glob(path_of(store) + "/wal+/*"))[-1])
    before = listing(path_of(store))
    done = d.world.t4("recover", "--data-dir=" + disk, "--take-over-now")
    yield listing(path_of(store)) == before and "ignoring" in done.stderr, "a variable does not turn a look into a loss", done
    del d.world.environment["T4_ACCEPT_LOSS"], d.world.environment["T4_OBJECT_STORE"]
    done = d.world.t4("recover", "file://me:hush@/path")
    yield done.returncode == 2 and "hush" not in done.stdout + done.stderr, "a URL's password is not shown", done

    shutil.rmtree(path_of(store))
    plan = look(d, disk)
    yield commands(plan) == [("run", "store", "reseed")] and not os.path.exists(path_of(store)), "a deleted store is not created by looking", plan
    os.mkdir(path_of(store))
    other = east.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + disk, "--to=" + other)
    done = d.world.t4("recover", disk, "--apply=" + plan["plan"])
    yield done.returncode == 1 and "nothing was done" in done.stderr, "a plan is refused once something has changed", done
    yield copies(look(d, store), "role").get(other) == ("primary",), "a store leads to the place to which it has moved"


@case("asynchronous")
def fork(d):
    east = d.world.primary
    machine, old = east.machines[0], east.machines[0].disk
    kept = d.ledger.read(machine, "")
    machine.swap_disk()
    d.ledger.excuse("the take-over")
    machine.start("--take-over-now")
    yield serves(d, machine), "a new disk goes on without the last write"
    machine.stop()
    both, target = (old.path, machine.disk.path), east.new_store()
    plan = look(d, *both, "--to=" + target)
    yield sorted(plan["choices"]) == sorted([old.path, east.store]) and not plan["steps"] and "plan" not in plan, "a fork gets no plan", plan
    plan = look(d, *both, "--to=" + target, "--keep=" + old.path)
    lost = [loss["text"] for step in plan["steps"] for loss in step["gives_up"]]
    yield any(machine.disk.path in text for text in lost), "a choice names what it gives up", lost
    highest = max(d.ledger.books[""].meaning)
    yield any(f"--above-revision={highest}" in step["words"] for step in plan["steps"]), "its re-seed names the other's last revision", plan
    d.world.t4("recover", *both, "--to=" + target, "--keep=" + old.path, "--apply=" + plan["plan"])
    d.ledger.books[""].promised = set(kept)
    machine.swap_disk(old)
    east.store = target
    machine.start()
    yield serves(d, machine) and max(d.ledger.books[""].meaning) > highest + (1 << 38), "the chosen history goes on above the other's revisions"


@case("single")
def zeroed_store(d):
    """This is what a power cut leaves of a store that does not sync."""
    east = d.world.primary
    machine, root, target = east.machines[0], Path(path_of(east.store)), east.new_store()
    machine.kill()
    for path in root / "manifest+/latest", *root.glob("checkpoint+/**/manifest"), *root.glob("log+/*"), *root.glob("wal+/*"):
        zero(path)
    plan = look(d, machine.disk.path, "--to=" + target)
    yield commands(plan) == [("run", "store", "reseed")], "a repair that can do nothing is not proposed", plan
    d.world.t4("recover", machine.disk.path, "--to=" + target, "--apply=" + plan["plan"])
    east.store = target
    machine.start()
    yield serves(d, machine), "the disk fills a new store instead"


def keep_older_tenant(d, loses_store):
    east = d.world.primary
    machine, old, book = east.machines[0], east.machines[0].disk, d.ledger.books["blue"]
    kept = d.ledger.read(machine, "blue")
    # The catalog must not fork too, and has not uploaded its record of the backup yet.
    d.must("its upload", lambda: machine.ask("catalog", "/v3/kv/put", {"key": "eA=="}, durable=True))
    machine.swap_disk()
    d.ledger.excuse("the take-over")
    machine.start("--take-over-now")
    d.must("the other history", lambda: serves(d, machine, "blue"))
    machine.stop()
    highest, book.promised = max(book.meaning), set(kept)
    if loses_store:
        empty(path_of(east.store))
    plan = look(d, east.store, old.path, machine.disk.path, "--keep=" + old.path)
    for step in plan["steps"]:
        if step["action"] != "start":
            d.operator.do(step | {"gives_up": []})
    machine.start()
    return any(f"--above-revision={highest}" in step["words"] for step in plan["steps"]) and serves(d, machine, "blue")


@case("asynchronous", hosted="fleet")
def forked_tenant(d):
    yield keep_older_tenant(d, False), "the chosen history of a tenant goes on above the other's revisions"


@case("asynchronous", hosted="fleet")
def forked_tenant_without_store(d):
    yield keep_older_tenant(d, True), "a re-seed does not take the history that was given up"


@case("single", hosted="fleet")
def tenant_forked_without_era(d):
    east = d.world.primary
    machine, old = east.machines[0], east.machines[0].disk
    machine.stop()
    copy_tree(path_of(east.store), earlier := d.world.new_name("earlier"))
    d.store_snapshots[east] = (east.store, earlier)
    machine.start()
    d.must("two writes", lambda: serves(d, machine, "blue") and serves(d, machine, "blue"))
    machine.stop()
    machine.swap_disk()
    set_store_back(d)
    d.ledger.excuse("the old store")
    d.ledger.revisions_may_recur = True
    for _ in range(2):  # until its term and its index are higher
        machine.start()
        d.must("the other history", lambda: serves(d, machine, "blue") and serves(d, machine, "blue"))
        machine.stop()
    plan = look(d, old.path, machine.disk.path)
    yield any(h["relation"] == "forked" for copy in plan["copies"] for h in copy["databases"]), \
        "a tenant that went on after its store was set back has forked from its old directory", plan


@case("asynchronous", hosted="fleet")
def copy_ahead_and_behind(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start("--upload-max-age=1h")
    d.must("a segment after its fence", lambda: machine.ask("catalog", "/v3/kv/put", {"key": "eA=="}, durable=True))
    d.must("a write that waits", lambda: machine.ask("catalog", "/v3/kv/put", {"key": "eA=="}) and serves(d, machine, "blue"))
    with d.frozen():
        copy_tree(machine.disk.path, copy := d.world.new_name("copy"))
    d.must("a later one", lambda: serves(d, machine, "blue"))
    machine.kill()
    shutil.rmtree(machine.disk.path)
    os.rename(copy, machine.disk.path)
    step, = look(d, machine.disk.path)["steps"]
    yield "--discard-divergent-tail" not in step["words"], "a copied disk can upload what it has beyond the store", step
    for key in ("leader-lock", "manifest+/latest"):
        Path(path_of(east.store), "catalog", key).unlink()
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
    step, = look(d, machine.disk.path)["steps"]
    d.operator.do(step)
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    yield machine.runs and any(machine.disk.path in loss["text"] for loss in step["gives_up"]), \
        "but not behind the fence of a repair, so the plan names those writes, and starts without them", step, machine.last_log()


@case("single", standby=True, seal=True, users=True)
def standby(d):
    east, west = d.world.sites
    key, endpoint = d.world.seal_flags, "--endpoints=" + west.machines[0].address
    plan = look(d, endpoint, *d.world.login, *key)
    yield copies(plan, "role") == {west.machines[0].address: ("standby",), west.store: ("standby",), east.store: ("primary",)}, \
        "a standby's server leads to both stores", plan
    plan = look(d, endpoint, *key)
    yield [step["action"] for step in plan["steps"]] == ["other"], "without a login it describes nothing, and is not taken for lost", plan
    plan = look(d, east.store.removeprefix("seal+"))
    yield "sealed" in plan["steps"][0]["text"] and not commands(plan), "nor is a sealed store without its key", plan

    east.kill()
    empty(path_of(east.store))
    east.standby_of = west.store
    east.machines[0].swap_disk()
    east.start()
    yield east.machines[0].process.wait(60) == 1 and "is still its standby" in east.machines[0].last_log(), \
        "a primary that has lost everything does not become the standby of its standby", east.machines[0].last_log()
    words = (west.store, *key)
    plan = look(d, *words)
    yield commands(plan) == [("type", "standby", "promote")] and "plan" not in plan, "a promotion is only proposed", plan
    yield "the primary's servers and their data directories" in plan["unseen"], "and the primary's disks are missed", plan


@case("asynchronous", hosted="branch")
def branch(d):
    east = d.world.primary
    machine, copy = east.machines[0], d.world.new_name("copy")
    d.admin("branch", "fork", "unused")
    d.ledger.write(machine, "")
    machine.kill()
    copy_tree(machine.disk.path, copy)
    plan = look(d, east.store, copy, "--to=" + east.new_store())
    yield commands(plan) == [("run", "store", "reseed")] and any("all of unused" in loss["text"] for loss in plan["steps"][0]["gives_up"]), \
        "a re-seed from a copied directory names the branch that only the store has", plan


@case("asynchronous", standby=True, hosted="branch")
def late_branch(d):
    east, west = d.world.sites
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    west.kill()
    east.kill()
    ids = Path(path_of(east.store), "cluster")
    mark = ids.read_bytes()
    empty(path_of(east.store))
    ids.write_bytes(mark)  # as a running server does
    d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store)
    plan = look(d, east.store)
    yield [copy["databases"][0]["name"] for copy in plan["copies"] if copy["name"] == east.store and copy["databases"]] == ["preview"], \
        "a repair from the standby brings the branches back", plan
    shutil.rmtree(path_of(west.store) + "/branches+")
    empty(path_of(east.store))
    plan = look(d, east.store, east.machines[0].disk.path, "--standby-of=" + west.store)
    yield commands(plan) == [("run", "store", "reseed")], "a standby that has not copied a branch yet does not fill the store", plan


@case("asynchronous", standby=True, hosted="branch")
def lagging_branch(d):
    east, west = d.world.sites
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    west.kill()
    for _ in range(2):
        d.ledger.write(east.machines[0], "preview", durable=True)
    east.kill()
    empty(path_of(east.store))
    plan = look(d, east.store, east.machines[0].disk.path, "--standby-of=" + west.store)
    yield commands(plan) == [("run", "store", "reseed")], "nor does one whose copy of a branch lags", plan


@case("lock", hosted="fleet")
def displaced(d):
    east = d.world.primary
    old = [machine.disk.path for machine in east.machines]
    lock, = glob.glob(path_of(east.store) + "/db/blue.*/leader-lock")
    d.must("its members", lambda: d.ledger.write(east.machines[0], "blue") and b"members 3" in Path(lock).read_bytes())
    d.must("the catalog's upload", lambda: east.machines[0].ask("catalog", "/v3/kv/deleterange", {"key": "bm9uZQ=="}, durable=True))
    east.kill()
    d.world.t4("recover", f"--object-store={east.store}/catalog", "--accept-loss", "--take-over-now")
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("the new servers", lambda: all(machine.leads() for machine in east.machines))
    plan = look(d, *old, "--endpoints=" + ",".join(m.address for m in east.machines))
    yield "blue" in str(plan["steps"]), "a tenant does not wait for disks that new ones have replaced", plan


@case("single")
def emptied_while_waiting(d):
    east = d.world.primary
    machine = east.machines[0]
    machine.stop()
    machine.start("--leadership-lease=10m")
    d.must("a long lease", machine.leads)
    machine.swap_disk()
    machine.start()
    d.must("the wait", lambda: "not leading yet" in machine.last_log())
    empty(path_of(east.store))
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    yield not machine.runs, "a new server that waits for the lock does not found the database anew", machine.last_log()


@case("single")
def short_gap(d):
    east = d.world.primary
    machine, book = east.machines[0], d.ledger.books[""]
    machine.swap_disk()
    os.unlink(sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-2])
    step, = look(d, east.store)["steps"]
    yield "--accept-loss" in step["words"] and step["gives_up"][0]["after_revision"] == max(book.meaning) - 2, \
        "a gap that the next segment proves is a loss, however short", step
    last = sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-1]
    os.rename(last, f"{os.path.dirname(last)}/{1 << 40:020}")
    yield look(d, east.store)["steps"], "a gap of a trillion slots is not read one by one"


@case("asynchronous", seal=True)
def sealed_remains(d):
    east = d.world.primary
    east.kill()
    *_, last = sorted(glob.glob(path_of(east.store) + "/wal+/*"))
    zero(last)
    os.rename(last, aside := d.world.new_name("slot"))
    empty(path_of(east.store))
    os.rename(aside, last)
    done = d.world.t4("store", "reseed", "--data-dir=" + east.machines[0].disk.path, "--to=" + east.store, *d.world.seal_flags)
    yield done.returncode == 0, "a damaged segment that is left does not stop a re-seed", done


@case("lock")
def abandoned_reseed(d):
    east = d.world.primary
    first, second, third = east.machines
    east.stop()
    os.rename(path_of(east.store), away := d.world.new_name("away"))
    d.world.t4("store", "reseed", "--data-dir=" + first.disk.path, "--to=" + (target := east.new_store()))
    for key in ("leader-lock", "manifest+/latest"):  # as if it had been killed
        Path(path_of(target), key).unlink()
    shutil.rmtree(path_of(east.store), ignore_errors=True)
    os.rename(away, path_of(east.store))
    second.start()
    third.start()
    d.must("the others", lambda: serves(d, second) and serves(d, third))  # the plan would stop one that does not listen yet
    d.operator.follow_plan()
    yield serves(d, first), "an unfinished re-seed does not keep a disk away from the store that went on", first.last_log()


@case("lock")
def forced_repair(d):
    east = d.world.primary

    def members(key):
        return set(re.findall(rb"^member (\w+)$", Path(path_of(east.store), key).read_bytes(), re.M))

    d.must("the sync set", lambda: d.ledger.write(east.machines[0], "") and len(members("leader-lock")) == 3)
    east.kill()
    old = members("leader-lock")
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("the new list", lambda: not any(member in Path(path_of(east.store), "servers").read_bytes() for member in old))
    d.world.t4("store", "repair", "--object-store=" + east.store, "--force")
    yield members("leader-lock") == old, "a forced repair does not hand the lock to servers with empty disks"


@case("lock")
def repaired_for_new_disks(d):
    east = d.world.primary
    d.must("the sync set", lambda: d.ledger.write(east.machines[0], "") and b"members 3" in Path(path_of(east.store), "leader-lock").read_bytes())
    d.ledger.write(east.machines[0], "")
    east.kill()
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("their wait", lambda: all("no contact with the 3 members" in machine.last_log() for machine in east.machines))
    east.kill()
    os.unlink(path_of(east.store) + "/leader-lock")
    d.world.t4("store", "repair", "--object-store=" + east.store)
    plan = look(d, *(disk.path for disk in d.world.shelf + [machine.disk for machine in east.machines]))
    yield commands(plan) == [("run", "store", "reseed")], "a new lock that names empty disks does not hide the old ones", plan
    plan = look(d, *(machine.disk.path for machine in east.machines))
    yield plan["steps"][0]["gives_up"], "without those, the start names what it may give up", plan


@case("single")
def repaired_without_disk(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start("--wal-sync-upload=false")  # no segment tells a repair of that
    d.must("a write", lambda: d.ledger.write(machine, ""))
    machine.swap_disk()
    for key in ("leader-lock", "manifest+/latest"):
        Path(path_of(east.store), key).unlink()
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
    step, = look(d, east.store)["steps"]
    yield step["action"] == "start" and [loss["after_revision"] for loss in step["gives_up"]] == [max(d.ledger.books[""].meaning) - 1], \
        "after a repair, the start names the write that was never uploaded", step


@case("asynchronous")
def repaired_for_copied_disk(d):
    east = d.world.primary
    machine, = east.machines
    machine.kill()
    copy = d.world.new_name("copy")
    copy_tree(machine.disk.path, copy)
    shutil.rmtree(machine.disk.path)
    os.rename(copy, machine.disk.path)
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s", "--force", "--accept-loss")
    d.operator.recover()
    yield serves(d, machine), "a copy of the last leader's disk keeps its last write, although a repair has released the lock"


@case("single", hosted="branch")
def damaged_below_old_store(d):
    east = d.world.primary
    machine, = east.machines
    with d.frozen():
        copy_tree(path_of(east.store), old := d.world.new_name("old"))
    d.store_snapshots[east] = (east.store, old)
    stored = {name: max(book.meaning) for name, book in d.ledger.books.items()}
    for name in stored:
        d.must("a later one", lambda: d.ledger.write(machine, name))
    machine.kill()
    set_store_back(d)
    for name, revision in stored.items():
        d.ledger.excuse("both losses", lambda write: write.revision > revision, name)
    for _ in range(2):
        damage_last_write(machine.disk)
    plan = look(d, machine.disk.path, "--take-over-now")
    lost = {loss.get("database"): loss.get("after_revision") for step in plan["steps"] for loss in step["gives_up"]}
    yield lost == stored, "a log that damage has made shorter than the store's shows that the store was set back", plan
    if lost:
        d.operator.recover()
        yield all(serves(d, machine, name) for name in stored), "main and the branch keep the store's writes, and their revisions jump"


def gives_up_damaged_slot(d, prepare):
    """Damages the last slot of a tenant, and lets an election fail."""
    east = d.world.primary
    d.must("a write", lambda: serves(d, east.machines[0], "blue"))
    east.kill()
    blue, = glob.glob(path_of(east.store) + "/db/blue.*")
    prepare(lock := Path(blue, "leader-lock"))
    zero(max(glob.glob(blue + "/wal+/*")))

    def term():
        return int(re.search(rb"^term (\d+)$", lock.read_bytes(), re.M)[1])
    before = term()
    east.start()
    d.must("a candidate", lambda: any(m.ask("blue", "/v3/kv/put", {"key": "eA=="}, 0.3) for m in east.machines) or term() > before)
    east.kill()
    plan = look(d, *(machine.disk.path for machine in east.machines))
    return any("--accept-loss" in step["words"] for step in plan["steps"])


@case("majority", hosted="fleet")
def members_lack_damaged_end(d):
    def damage(_):
        for machine in d.world.primary.machines:
            damage_last_write(machine.disk)
    yield gives_up_damaged_slot(d, damage), "a failed election does not make the plan wait for an upload that no member can make"


@case("lock", hosted="fleet")
def damaged_fence_of_repair(d):
    def repair(lock):
        lock.unlink()
        d.world.t4("store", "repair", "--object-store=" + d.world.primary.store, "--leadership-lease=1s")
    yield gives_up_damaged_slot(d, repair), "a failed election does not hide that no member has the fence of a repair"


@case("majority")
def leader_lacks_damaged_end(d):
    east = d.world.primary
    for _ in range(2):
        d.must("a write", lambda: serves(d, east.machines[0]))
    east.kill()
    for path in sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-2:]:
        zero(path)
    for machine in east.machines:
        damage_last_write(machine.disk)
    east.start()
    d.must("a leader", lambda: all(machine.leads() for machine in east.machines))
    words = (*(machine.disk.path for machine in east.machines), "--endpoints=" + ",".join(m.address for m in east.machines))
    yield any(commands(look(d, *words)) == [("run", "store", "reseed")] for _ in t4test.polls(20)), \
        "the plan does not wait for a leader whose voters all have damaged logs"


@case("asynchronous")
def repaired_after_forget(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start("--upload-max-age=1h", "--scrub-interval=1h")
    d.must("the forgetting", lambda: d.ledger.write(machine, "") and d.admin("forget", "--before=now", "--yes", "--wait=60s"))
    d.must("a write", lambda: d.ledger.write(machine, ""))
    Path(path_of(east.store), "leader-lock").unlink()
    said = d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s").stdout
    yield "only the last leader's" in said and serves(d, machine), "a repair knows the leader of a log that was forgotten", said


@case("single")
def restored_copy(d):
    d.world.primary.kill()
    empty(path_of(d.world.primary.store))
    step = look(d, d.world.primary.store, "--backup=" + d.backups[-1].name)["steps"][0]
    yield step["words"][0] == "restore" and step["gives_up"][0].keys() == {"database", "text"}, \
        "its own revision says nothing about the writes that it lacks", step


@case("single", hosted="branch")
def leftover_of_branch(d):
    east = d.world.primary
    east.kill()
    slot = Path(max(glob.glob(path_of(east.store) + "/branches+/*/wal+/*")))
    late = slot.read_bytes()
    empty(path_of(east.store))
    slot.parent.mkdir(parents=True, exist_ok=True)
    slot.write_bytes(late)
    plan = look(d, east.store, "--backup=" + d.backups[-1].name, "--to=" + east.new_store())
    done = d.world.t4(*plan["steps"][0]["words"])
    yield done.returncode == 0, "a backup is not sent to an emptied prefix that a late upload has reached", plan, done


def follows_plan(d):
    """Carries out the plan's steps other than starts. Returns the plan, or False if a step is refused."""
    plan = d.operator.look(d.operator.arguments(None))
    return all(d.operator.do(step | {"gives_up": []}) for step in plan["steps"] if step["action"] not in ("start", "other")) and plan


def ruin(folder):
    """No repair can mend that database."""
    Path(folder, "manifest+/latest").unlink()
    for path in *Path(folder).glob("wal+/*"), *Path(folder).glob("checkpoint+/**/manifest"):
        zero(path)


def empty_but_last_slot(d, folder):
    slot = Path(max(glob.glob(f"{path_of(d.world.primary.store)}{folder}/wal+/*")))
    late = slot.read_bytes()
    empty(path_of(d.world.primary.store))
    slot.write_bytes(late)


@case("single", hosted="fleet")
def tenant_and_catalog_apart(d):
    east = d.world.primary
    machine, root = east.machines[0], path_of(east.store)

    def serves_again():
        machine.start()
        is_served = serves(d, machine, "blue")
        machine.stop()
        return is_served

    machine.stop()
    ruin(*glob.glob(root + "/db/blue.*"))
    follows_plan(d)  # it clears the prefix
    plan = follows_plan(d)
    yield plan and commands(plan) and serves_again(), "a tenant that no repair can mend comes back from a directory", plan
    machine.swap_disk()  # nothing opens blue on this one
    older, = d.world.shelf
    d.world.shelf.clear()
    machine.start()
    d.must("the catalog", machine.leads)
    machine.stop()
    ruin(root + "/catalog")
    plan = follows_plan(d)
    yield plan and plan["next_store"] == east.store and "all of blue" not in str([step["gives_up"] for step in plan["steps"]]) and serves_again(), \
        "the loss of a catalog does not cost a tenant that only the store has", plan
    machine.swap_disk(older)
    d.world.shelf.clear()
    empty_but_last_slot(d, "/db/blue.*")
    yield follows_plan(d), "a tenant's late upload from a lost disk does not stop a re-seed"


@case("single", hosted="branch")
def refusals_of_reseed(d):
    east = d.world.primary
    machine, first = east.machines[0], east.store
    machine.stop()
    copy_tree(machine.disk.path, older := d.world.new_name("older"))
    copy_tree(path_of(first), unfenced := d.world.new_name("old"))
    east.store = east.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store, "--accept-loss")
    empty(path_of(east.store))
    shutil.rmtree(path_of(first))
    os.rename(unfenced, path_of(first))
    plan = follows_plan(d)
    yield plan, "a re-seed that was killed while it left a sound store is resumed"
    if not plan:
        return
    machine.start()
    d.must("the new store", lambda: serves(d, machine) and serves(d, machine, "preview"))
    machine.kill()
    copy_tree(path_of(east.store), later := d.world.new_name("later"))

    def reseeds(*directories):
        plan = look(d, east.store, *directories, "--to=" + east.new_store())
        return d.world.t4(*plan["steps"][0]["words"]).returncode == 0

    empty_but_last_slot(d, "")
    copy_tree(older, oldest := d.world.new_name("oldest"))
    yield reseeds(machine.disk.path, oldest), "a late upload does not stop a re-seed that has a disk from an earlier store"
    shutil.rmtree(path_of(first))
    os.rename(later, path_of(first))
    east.store = first
    empty_but_last_slot(d, "/branches+/*")
    yield reseeds(older), "nor does a branch's late upload from a lost disk"


@case("single", standby=True, hosted="branch")
def after_promotion(d):
    east, west = d.world.sites
    machine, = west.machines
    slot = sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-1]
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    east.kill()
    machine.swap_disk()  # its file site goes on saying that it is a standby's
    os.unlink(*glob.glob(path_of(west.store) + "/branches+/*/manifest+/latest"))
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    for _ in range(2):
        step = look(d, west.store)["steps"][0]
        if step["action"] in ("clear", "run"):
            d.operator.do(step | {"words": [*step["words"], "--leadership-lease=1s"]})
    machine.start()
    yield serves(d, machine) and "repair" in step["words"] and serves(d, machine, "preview"), \
        "a branch that the promotion has skipped is repaired", step
    machine.kill()
    ruin(path_of(west.store))
    plan = look(d, machine.disk.path, d.world.shelf[-1].path, "--to=" + west.new_store())
    yield all(d.operator.do(step) for step in plan["steps"] if step["action"] in ("clear", "run")), \
        "a disk from before the promotion does not stop a re-seed", plan
    zero(slot)
    empty(path_of(west.store))
    step = look(d, west.store, east.store, "--to=" + west.new_store())["steps"][0]
    yield step["words"][:1] == ["restore"] and d.world.t4(*step["words"]).returncode == 0, \
        "as the last resort, the old primary's store is restored up to its damage", step


@case("majority", hosted="branch")
def survivor_and_namesake(d):
    east = d.world.primary
    first, second, third = east.machines
    d.must("every copy of the branch", lambda: all(serves(d, machine, "preview") for machine in east.machines))
    third.stop()
    d.ledger.excuse("its removal", database="preview")
    d.must("a leader", lambda: serves(d, first))
    d.replace_hosted("preview")
    d.must("the new branch", lambda: serves(d, first, "preview") and serves(d, first))
    slot = max(glob.glob(path_of(east.store) + "/wal+/*"))
    d.must("a later slot", lambda: serves(d, first))
    east.kill()
    zero(slot)
    done = d.world.t4("recover", "--object-store=" + east.store, "--alone", "--take-over-now")
    yield done.returncode == 0, "a damaged slot before intact ones does not stop --alone", done
    empty(path_of(east.store))
    yield follows_plan(d) and commands(follows_plan(d) or {"steps": []}) == [("run", "store", "reseed")], \
        "an earlier branch of the same name does not stop a re-seed"


@case("single", standby=True)
def fork_without_common_slot(d):
    east, west = d.world.sites
    machine, = east.machines
    machine.stop()
    machine.start()  # the standby's term will not be below that of the other history
    d.must("a write", lambda: serves(d, machine))
    restore_in_place(d)
    set_back_behind_standby(d)
    machine.swap_disk()
    machine.start("--take-over-now")
    d.must("the other history", lambda: machine.ask("", "/v3/kv/put", {"key": "eA=="}, durable=True))
    machine.stop()
    for name in os.listdir(path_of(east.store) + "/wal+"):  # as t4 forget does
        Path(path_of(west.store), "wal+", name).unlink(missing_ok=True)
    before = listing(path_of(east.store))
    done = d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store)
    yield "another history" in done.stdout and listing(path_of(east.store)) == before, "a repair takes nothing from another history", done


@case("asynchronous", hosted="fleet")
def stray_segment(d):
    east = d.world.primary
    machine, = east.machines
    east.kill()
    old = d.world.new_name("old")
    copy_tree(path_of(east.store), old)
    blue, = (os.path.basename(path) for path in glob.glob(old + "/db/blue.*"))
    slot = f"db/{blue}/wal+/{len(os.listdir(f'{old}/db/{blue}/wal+')):020}"
    shutil.rmtree(path_of(east.store))
    d.world.t4("backup", "restore", d.backups[0].name, "--object-store=" + east.store)
    d.ledger.excuse("the restore")
    machine.swap_disk()
    machine.start()
    d.must("that slot", lambda: d.ledger.write(machine, "blue", durable=True) and os.path.exists(f"{path_of(east.store)}/{slot}"))
    machine.swap_disk()
    d.world.shelf.clear()
    shutil.copy(f"{path_of(east.store)}/{slot}", f"{old}/{slot}")
    shutil.rmtree(path_of(east.store))
    os.rename(old, path_of(east.store))
    d.ledger.excuse("the old store")
    d.operator.recover()
    yield serves(d, machine, "blue"), "a segment of another history is moved out of a store that was set back"


@case("lock")
def set_back(d):
    east = d.world.primary
    with d.frozen():
        set_store_back(d)
    words = ("store", "reseed", "--endpoints=" + ",".join(m.address for m in east.machines), "--to=" + east.new_store(), "--accept-loss")
    for machine in east.machines:
        d.ledger.write(machine, "")
    yield any(d.world.t4(*words).returncode == 0 for _ in t4test.polls(60)), "running servers leave a store that was set back"


@case("lock")
def follower_as_witness(d):
    east = d.world.primary
    d.must("the sync set", lambda: d.ledger.write(east.machines[0], "") and b"members 3" in Path(path_of(east.store), "leader-lock").read_bytes())
    east.kill()
    copy_tree(path_of(east.store), old := d.world.new_name("old"))
    d.store_snapshots[east] = (east.store, old)
    east.start()
    d.must("a new term", lambda: all(d.ledger.write(machine, "") for machine in east.machines))
    east.kill()
    set_store_back(d)
    plan = look(d, min(east.machines, key=lock_counter).disk.path)
    yield "set back" in str(plan["copies"]), "the term of a follower's log shows that the store was set back", plan


def set_back_behind_standby(d):
    east, west = d.world.sites
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    east.kill()
    west.kill()
    set_store_back(d)
    return east, west


@case("single", standby=True)
def emptied_before_first_copy(d):
    east, west = d.world.sites
    machine, = west.machines
    east.cut_off()
    machine.swap_disk()
    west.store = west.new_store()
    machine.start()
    d.must("its role", lambda: "this server copies" in machine.last_log())
    empty(path_of(west.store))
    east.reconnect()
    yield any("has lost its object site" in machine.last_log() for _ in t4test.polls(60)), "a standby that is emptied before its first copy says why it waits"
    d.operator.recover()
    yield d.ledger.read(machine, ""), "and the plan starts it anew"


@case("single", standby=True)
def leader_after_standby(d):
    east, west = d.world.sites
    machine, = east.machines
    copied_slot(d, "")
    west.kill()
    machine.swap_disk()
    machine.start()
    d.must("a write", lambda: serves(d, machine))
    machine.kill()
    Path(machine.disk.path, "store-slots").unlink()  # a power cut may take the newest notes
    set_store_back(d)
    words = (east.store, "--standby-of=" + west.store, machine.disk.path, *(disk.path for disk in d.world.shelf))
    plan = look(d, *words)
    yield commands(plan) == [("run", "store", "reseed")], "a repair from a standby that knows only an earlier leader would cost the last one's write", plan
    d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store, "--force", "--leadership-lease=1s")
    plan = look(d, *words)
    yield commands(plan) == [("run", "store", "reseed")], "and so would a start after that repair", plan


@case("single", standby=True)
def started_too_early(d):
    east, west = set_back_behind_standby(d)
    machine, = east.machines
    words = (east.store, "--standby-of=" + west.store)
    plan = look(d, *words)
    yield commands(plan) == [("run", "store", "repair")], "the standby brings a store that was set back up to date", plan
    disk = machine.disk
    machine.swap_disk()
    machine.start("--take-over-now")
    d.must("a new leader", lambda: "INFO ready" in machine.last_log())
    machine.stop()
    plan = look(d, *words, disk.path)
    yield commands(plan) == [("run", "store", "reseed")], "but not after a new leader has taken its next slot", plan


@case("single", standby=True)
def repaired_too_early(d):
    east, west = set_back_behind_standby(d)
    d.world.t4("store", "repair", "--object-store=" + east.store, "--force", "--leadership-lease=1s")
    words = (east.store, "--standby-of=" + west.store)
    plan = look(d, *words, east.machines[0].disk.path)
    yield commands(plan) == [("run", "store", "reseed")], "after its fence, a disk fills a new store", plan
    plan = look(d, *words)
    yield commands(plan) == [("type", "standby", "promote")], "and without one, the standby is the best that is left", plan


def copied_slot(d, database):
    """Writes, and returns the standby's slot with that write, and the revision before it."""
    east, west = d.world.sites
    before = max(d.ledger.books[database].meaning)
    state = d.ledger.write(east.machines[0], database, durable=True, seconds=60)
    d.must("the copy", lambda: (d.ledger.read(west.machines[0], database) or set()) >= state)
    folder = {"": "", "preview": "/branches+/*", "blue": "/db/blue.*"}[database]
    return Path(max(glob.glob(f"{path_of(west.store)}{folder}/wal+/*"))), before


@case("single", standby=True, hosted="fleet")
def standby_loses_slot(d):
    east, west = d.world.sites
    slot, _ = copied_slot(d, "blue")
    slot.unlink()
    d.ledger.write(east.machines[0], "blue")
    done = d.world.t4("standby", "switchover", "--object-store=" + west.store)
    yield slot.exists(), "a slot that a running standby loses is copied again"
    yield done.returncode == 0 and serves(d, west.machines[0], "blue"), "a switchover waits for that", done


@case("single", standby=True)
def switchover_before_reseed(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    switchover = d.world.spawn("standby", "switchover", "--object-store=" + west.store, "--timeout=1h")
    d.must("the question", lambda: b"asked" in Path(path_of(west.store), "site").read_bytes())
    switchover.kill()
    d.world.finish(switchover)
    east.kill()
    empty(path_of(east.store))
    east.store = east.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + east.machines[0].disk.path, "--to=" + east.store)
    east.start()
    d.must("the primary", lambda: serves(d, east.machines[0]))
    d.operator.follow_plan()
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    yield any(not d.operator.follow_plan() for _ in range(3)), "the advice ends, although a switchover was killed before a re-seed"


@case("single", standby=True, hosted="fleet")
def standby_set_back(d):
    east, west = d.world.sites
    done = d.world.t4("backup", "restore", d.backups[0].name, "--only=blue", "--endpoints=" + west.machines[0].address)
    yield done.returncode == 1 and len(glob.glob(path_of(west.store) + "/db/blue.*")) == 1, \
        "a restore of one database leaves nothing in a standby", done
    with d.frozen():
        copy_tree(path_of(west.store), old := d.world.new_name("old"))
    d.create_hosted("red")
    d.must("its rest", lambda: d.admin("database", "sleep", "red"))
    manifest, = glob.glob(path_of(east.store) + "/db/red.*/manifest+/latest")
    copy, report = Path(manifest.replace(path_of(east.store), path_of(west.store))), Path(path_of(west.store), "catalog/probe+/copier")
    d.must("its copy", copy.exists)
    last = report.read_bytes()
    d.must("a newer report", lambda: report.read_bytes() != last)
    with d.frozen():
        empty(path_of(west.store))
        subprocess.run(["cp", "-aT", old, path_of(west.store)], check=True)
    yield any(copy.exists() for _ in t4test.polls(60)), "a standby that is set back copies a sleeping tenant again"


@case("lock", standby=True)
def both_sites_set_back(d):
    east, west = d.world.sites
    copied_slot(d, "")
    west.stop()  # a start records how far the server has read
    west.start()
    d.must("the restart", lambda: d.ledger.read(west.machines[0], ""))
    for site in d.world.sites:
        site.kill()
        set_store_back(d, site)
    east.start()
    for _ in range(6):  # the log grows beyond its old end
        d.must("a write", lambda: serves(d, east.machines[0]))
    west.start()
    yield any((d.ledger.read(west.machines[0], "") or set()) >= d.ledger.books[""].promised for _ in t4test.polls(60)), \
        "a standby's server follows a log whose end was uploaded again in other segments", west.machines[0].last_log()


def promote_over_gap(d, database):
    east, west = d.world.sites
    slot, kept = copied_slot(d, database)
    copied_slot(d, database)
    east.cut_off()
    west.kill()
    slot.unlink()
    disk, before = west.machines[0].disk.path, listing(path_of(west.store))
    done = d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    yield done.returncode == 1 and f"after revision {kept}\n" in done.stderr and listing(path_of(west.store)) == before, \
        "a promotion does not take a gap for the end of the log", done
    if done.returncode == 0:
        return
    plan = look(d, west.store, disk)
    aside, promotion = plan["steps"][0], plan["steps"][-1]
    yield aside["action"] == "set aside" and "--accept-loss" in promotion["words"] and \
        (database, kept) in [(loss.get("database"), loss.get("after_revision")) for loss in promotion["gives_up"]], \
        "the plan saves the standby's disk, and names the loss", plan
    done = d.world.t4("wal", "export", "--data-dir=" + re.search(r"that (\S+) has, up to", aside["text"])[1])
    yield f'"revision":{max(d.ledger.books[database].meaning)},' in done.stdout, "that disk has the last write", done
    for step in plan["steps"]:
        d.operator.do(step)
    west.start()
    yield serves(d, west.machines[0], database), "the plan leads to a primary"


@case("single", standby=True, hosted="fleet")
def gap_in_tenant(d):
    yield from promote_over_gap(d, "blue")


@case("single", standby=True, hosted="branch")
def gap_in_branch(d):
    yield from promote_over_gap(d, "preview")


@case("single", standby=True)
def standby_loses_end(d):
    east, west = d.world.sites
    slot, kept = copied_slot(d, "")
    east.kill()
    empty(path_of(east.store))
    slot.unlink()
    noticed = any("has lost a part of its log" in west.machines[0].last_log() for _ in t4test.polls(60))
    done = d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    yield noticed and done.returncode == 1 and f"after revision {kept}\n" in done.stderr, "a promotion knows how far the copy had come", done
    for step in look(d, west.store, west.machines[0].disk.path, "--endpoints=" + west.machines[0].address)["steps"]:
        d.operator.do(step)
    west.start()
    yield serves(d, west.machines[0]), "the plan leads to a primary"


@case("single", hosted="fleet")
def lost_twice(d):
    east = d.world.primary
    machine, = east.machines
    for _ in range(2):
        d.ledger.write(machine, "blue")
    east.kill()
    os.unlink(max(glob.glob(path_of(east.store) + "/db/blue.*/wal+/*")))
    damage_last_write(machine.disk)
    d.ledger.books["blue"].promised.remove(max(d.ledger.books["blue"].promised))
    d.operator.recover()
    yield serves(d, machine, "blue"), "a tenant goes on above a write that both its log and its store have lost"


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


@case("single", standby=True, hosted="fleet")
def damaged_middle_with_standby(d):
    damage_before_intact_slots(d)
    east, west = d.world.sites
    plan = look(d, east.store, "--standby-of=" + west.store)
    yield commands(plan) == [("run", "store", "repair")] and not plan["steps"][0]["gives_up"], \
        "a tenant's damaged slot comes back from the standby", plan
    d.operator.recover()
    yield serves(d, east.machines[0], "blue"), "and the tenant has every write"


@case("single", hosted="fleet")
def tenant_on_replaced_disk(d):
    east = d.world.primary
    machine, = east.machines
    machine.swap_disk()
    zero(max(glob.glob(path_of(east.store) + "/db/blue.*/wal+/*")))
    machine.start()
    d.must("the catalog", machine.leads)
    d.operator.finds_old_disks = True
    d.operator.recover()
    yield serves(d, machine, "blue"), "a tenant's damaged end comes back from a disk that another has replaced"


@case("single", hosted="fleet")
def catalog_before_tenant(d):
    east = d.world.primary
    east.kill()
    for slot in sorted(glob.glob(path_of(east.store) + "/catalog/wal+/*"))[-2:]:
        zero(slot)
    for key in ("leader-lock", "manifest+/latest"):
        os.unlink(*glob.glob(f"{path_of(east.store)}/db/blue.*/{key}"))
    Path(path_of(east.store), "catalog/leader-lock").unlink()
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
    d.operator.recover()
    yield serves(d, east.machines[0], "blue"), "a damaged catalog is mended before the re-seed of a tenant, which must read it"


@case("single", hosted="fleet")
def damaged_middle(d):
    before = damage_before_intact_slots(d)
    plan = look(d, d.world.primary.store)
    yield [loss["after_revision"] for loss in plan["steps"][0]["gives_up"]] == [before], \
        "without another copy, the plan gives up a damaged slot and the intact ones after it", plan
    d.operator.recover()
    yield serves(d, d.world.primary.machines[0], "blue"), "and the tenant goes on"


@case("single")
def lost_fence(d):
    east = d.world.primary
    machine, = east.machines
    slots = path_of(east.store) + "/wal+/*"
    machine.stop()
    fence = len(glob.glob(slots))
    machine.start()
    yield serves(d, machine), "a new term has one write"
    machine.kill()
    os.unlink(sorted(glob.glob(slots))[fence])
    yield d.world.t4("verify", "--object-store=" + east.store).returncode != 0, "without its fence, the store does not pass a check"
    plan = look(d, east.store)
    yield commands(plan) == [("run", "store", "repair")], "the plan has the fence made anew", plan
    machine.swap_disk()
    d.world.t4(*plan["steps"][0]["words"], "--leadership-lease=1s")
    machine.start()
    yield serves(d, machine), "and an empty disk then has that write"


@case("single")
def lost_restore(d):
    east = d.world.primary
    restore_in_place(d)
    yield serves(d, east.machines[0]), "a write follows a restore in place"
    east.kill()
    set_store_back(d)
    plan = look(d, east.machines[0].disk.path)
    yield commands(plan) == [("run", "store", "reseed")], "no log gives that restore back to an older store", plan


@case("single", standby=True)
def restore_from_standby(d):
    restore_in_place(d)
    east, west = set_back_behind_standby(d)
    d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store)
    done = d.world.t4("store", "repair", "--object-store=" + east.store, "--force")
    yield done.returncode == 0, "a repair from the standby brings the checkpoint of a restore along with the log", done.stdout


@case("single")
def damaged_witness(d):
    east = d.world.primary
    machine = east.machines[0]
    with d.frozen():
        copy_tree(path_of(east.store), old := d.world.new_name("old"))
    d.store_snapshots[east] = (east.store, old)
    for _ in range(2):
        d.must("a write", lambda: d.ledger.write(machine, ""))
    machine.kill()
    set_store_back(d)
    damage_last_write(machine.disk)
    machine.start()
    d.must("its refusal", lambda: not machine.runs)
    damage_last_write(machine.disk)
    plan = look(d, machine.disk.path)
    yield commands(plan) == [("run", "store", "reseed")], "revisions jump if only a damaged directory knows of a lost write", plan


@case("single", hosted="fleet")
def tenant_only_in_store(d):
    east = d.world.primary
    machine, = east.machines
    d.must("its upload", lambda: d.ledger.write(machine, "blue", durable=True))
    machine.stop()
    machine.swap_disk()  # nothing opens blue on this one
    machine.start()

    def put():
        return machine.ask("catalog", "/v3/kv/put", {"key": "L3cveA=="}, 5, True)  # /w/x
    d.must("a write", put)
    with d.frozen():
        copy_tree(path_of(east.store), old := d.world.new_name("old"))
    d.store_snapshots[east] = (east.store, old)
    for _ in range(2):
        d.must("a write", put)
    seen = int(machine.ask("catalog", "/v3/kv/range", {"key": "eA=="})["header"]["revision"])
    machine.kill()
    set_store_back(d)
    damage_last_write(machine.disk)
    machine.start()
    d.must("its refusal", lambda: not machine.runs)
    damage_last_write(machine.disk)
    plan = look(d, machine.disk.path)
    lost = [loss["text"] for step in plan["steps"] for loss in step["gives_up"]]
    yield commands(plan) == [("run", "store", "reseed")] and "blue" not in str(lost), "a re-seed keeps a tenant that only the store has", plan
    if "blue" in str(lost):
        return
    yield all(d.operator.do(step) for step in plan["steps"]), "its steps succeed", plan
    machine.start()
    yield serves(d, machine, "blue") and int(put()["header"]["revision"]) > seen + 1, "the tenant has its writes, and the catalog's revisions jump"


@case("lock")
def lost_restore_after_repair(d):
    east = d.world.primary
    lock = Path(path_of(east.store), "leader-lock")
    restore_in_place(d)
    d.must("a later write", lambda: all(d.ledger.write(machine, "") for machine in east.machines))
    east.kill()
    set_store_back(d)
    lock.unlink()
    zero(sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-1])
    d.world.t4("store", "repair", "--object-store=" + east.store)
    east.start()
    d.must("a candidate", lambda: b"address http" in lock.read_bytes())
    east.kill()
    plan = look(d, *(machine.disk.path for machine in east.machines))
    yield commands(plan) == [("run", "store", "reseed")], "that also holds once a repair has raised the store's counters", plan


@case("single")
def trimmed_log(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start("--wal-keep-bytes=0", "--checkpoint-interval=100ms")
    d.must("a write", lambda: d.ledger.write(machine, ""))
    copy_tree(path_of(east.store), old := d.world.new_name("old"))
    d.store_snapshots[east] = (east.store, old)
    first = min(Path(machine.disk.path, "wal").glob("*.wal"))
    d.must("a shorter log", lambda: machine.ask("", "/v3/kv/put", {"key": "eA==", "value": "A" * 400000}) and not first.exists())
    east.kill()
    set_store_back(d)
    plan = look(d, machine.disk.path)
    yield commands(plan) == [("run", "store", "reseed")], "a log that no longer reaches back to an older store cannot fill it", plan


@case("single", hosted="fleet")
def restored_twice(d):
    east = d.world.primary
    machine, = east.machines
    machine.swap_disk()
    for writes, flags in ((20, ()), (1, ("--discard-divergent-tail",))):
        shutil.rmtree(path_of(east.store))
        d.world.t4("backup", "restore", d.backups[0].name, "--object-store=" + east.store)
        machine.start(*flags)
        for _ in range(writes):
            d.must("a write", lambda: machine.ask("catalog", "/v3/kv/put", {"key": "eA=="}))
        machine.stop()
    machine.start()
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    yield machine.runs, "a disk's notes about the same term of another history accuse no store", machine.last_log()


@case("majority", standby=True)
def fenced_old_store(d):
    east, west = d.world.sites
    east.kill()
    d.world.t4("recover", "--object-store=" + east.store, "--accept-loss", "--take-over-now")  # its term is above the fence's
    d.ledger.excuse("--accept-loss")
    for machine in east.machines[1:]:
        machine.swap_disk()
    east.standby_of = None  # so they learn only from their own store
    east.start()
    d.must("the votes", lambda: all("elects the leader" in machine.last_log().rpartition("INFO ready")[2] for machine in east.machines[1:]))
    with d.frozen():
        set_store_back(d)
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    east.machines[0].kill()
    yield any(len(east.running()) < 2 for _ in t4test.polls(60)), "voters obey a fence in a store that was set back"


@case("majority")
def voters_meet_old_store(d):
    east = d.world.primary
    for machine in east.machines[::-1]:  # each notes the store's counters while it leads
        target = {"targetID": machine.ask("", "/v3/maintenance/status", {})["header"]["member_id"]}
        d.must("a handover", lambda: any(m.ask("", "/v3/maintenance/transfer-leadership", target) is not None for m in east.machines))
        d.must("its upload", lambda: serves(d, machine))
    east.kill()
    set_store_back(d)
    east.start()
    d.must("the leader's verdict", lambda: any(re.search("no server could start|not responding", m.last_log()) for m in east.machines))
    log = "".join(machine.last_log() for machine in east.machines)
    yield re.search("no server could start.*is older than", log) and "not responding" not in log, "the next one does not take its older state for an outage", log


@case("single", standby=True)
def promoted_store_is_damaged(d):
    east, west = d.world.sites
    east.cut_off()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    d.must("a write", lambda: serves(d, west.machines[0]))
    west.kill()
    east.reconnect()
    for key in ("leader-lock", "manifest+/latest"):
        Path(path_of(west.store), key).unlink()
    plan = look(d, west.store, east.store)
    yield [step["words"] for step in plan["steps"]] == [["store", "repair", "--object-store=" + west.store]], \
        "a promoted store that has lost its lock and its manifest is repaired, and the old primary stays off", plan
    Path(path_of(west.store), "site").unlink()
    plan = look(d, west.store, east.store)
    yield any(west.store in loss["text"] for step in plan["steps"] for loss in step["gives_up"]), \
        "if nothing shows the promotion, a start on the other store names that loss", plan


@case("single", standby=True, hosted="fleet")
def restored_beside_promoted(d):
    east, west = d.world.sites
    east.kill()
    west.stop()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    west.start()
    yield serves(d, west.machines[0], "blue"), "the promoted site has a write"
    d.world.t4("backup", "restore", d.backups[0].name, "--object-store=" + (restored := east.new_store()))
    plan = look(d, west.store, restored)
    yield sorted(plan["choices"]) == sorted([west.store, restored]), "a restored backup beside it needs a choice", plan


@case("single", hosted="fleet")
def own_key(d):
    east = d.world.primary
    machine, keys = east.machines[0], Path(d.world.new_name("keys"))
    keys.mkdir()
    Path(keys, "red").write_text("one:" + "1a" * 32)
    Path(keys, "red").chmod(0o600)
    machine.stop()
    machine.start(flag := f"--database-key-dir={keys}")
    d.must("the sealed tenant", lambda: d.admin("database", "create", "red", "--no-auth", "--seal-key=red"))
    endpoint = "--endpoints=" + machine.address
    plan = look(d, endpoint)
    yield [step["action"] for step in plan["steps"]] == ["other"] and "seal key" in plan["steps"][0]["text"], \
        "a tenant is not taken for lost without its key", plan
    plan = look(d, endpoint, flag)
    yield plan["steps"] == [], "and needs nothing with it", plan


@case("majority", users=True)
def voters(d):
    east = d.world.primary
    first, second, third = east.machines
    yield look(d, "--endpoints=" + second.address, *d.world.login)["steps"] == [], "one voter of a running majority needs nothing"
    yield not commands(look(d, second.disk.path)), "nor does its directory lead to a command while it runs"
    empty(path_of(east.store))
    d.ledger.write(first, "", durable=True)  # a plan is void once the leader has noticed the loss, and has marked the prefix
    d.must("the mark", lambda: os.path.exists(path_of(east.store) + "/cluster"))
    text = d.world.t4("recover", "--endpoints=" + ",".join(m.address for m in east.machines), *d.world.login).stdout
    yield "--user=root" in text and "secret" not in text, "a step has the flags that it needs, but no password", text
    d.operator.follow_plan()
    yield serves(d, third), "running servers fill their store again"
    east.kill()
    yield not commands(look(d, first.disk.path, second.disk.path)), "two stopped voters only have to start"
    plan = look(d, first.disk.path)
    yield "--alone" in plan["steps"][0]["words"] and len(plan["unseen"]) == 2 and third.address in str(plan["unseen"]), \
        "one alone is told of the other two", plan


@case("lock")
def new_disks(d):
    east = d.world.primary
    east.kill()
    for machine in east.machines:
        machine.swap_disk()
    for _ in range(2):  # the second start shows each of them the list with only new servers
        east.start()
        d.must("their starts", lambda: all("joining the cluster" in machine.last_log() for machine in east.machines))
        east.kill()
    east.cut_off()
    done = d.world.t4("store", "reseed", *("--data-dir=" + machine.disk.path for machine in east.machines),
                      "--to=" + d.world.url(d.world.new_name("store")))
    yield done.returncode == 0 and "later writes" in done.stdout, "disks that have never had a leader do not vouch for the last writes", done


@case("majority")
def nothing_applied(d):
    east = d.world.primary
    machine = east.machines[0]
    east.kill()
    machine.swap_disk()
    machine.start()
    d.must("its wait", lambda: "joining the cluster" in machine.last_log())
    machine.kill()
    empty(path_of(east.store))
    machine.start()
    d.must("its answer", lambda: machine.ask("", "/v3/maintenance/status", {}))
    done = d.world.t4("store", "reseed", "--endpoints=" + machine.address, "--accept-loss")
    yield done.returncode == 0, "a running server that has applied nothing gives its log", done


@case("single")
def engine_set_aside(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start("--checkpoint-interval=100ms")
    d.must("a checkpoint", lambda: serves(d, machine) and glob.glob(path_of(east.store) + "/checkpoint+/*"))
    machine.stop()
    machine.swap_disk()
    machine.start()  # its log begins after the checkpoint
    d.must("its engine", lambda: serves(d, machine) and "holds the whole checkpoint" in machine.last_log())
    machine.stop()
    empty(path_of(east.store))
    for _ in range(2):
        machine.start("--discard-divergent-tail")
        machine.process.wait(60)
    copy_tree(machine.disk.path, hollow := d.world.new_name("copy"))
    Path(hollow, "engine", "aside-is-sound").unlink(missing_ok=True)
    for path in Path(hollow, "wal").glob("*.wal"):
        path.unlink()
    plan = look(d, hollow, "--backup=" + d.backups[-1].name)
    yield commands(plan)[0][1] == "restore", "a directory without an entry does not hide a backup", plan
    done = d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
    machine.start()
    yield done.returncode == 0 and serves(d, machine), "a flag that sets the engine aside does not cost the only copy", done


@case("single", standby=True, hosted="fleet")
def promoted_after_reseeds(d):
    east, west = d.world.sites
    machine, = east.machines
    east.kill()
    for _ in range(2):
        empty(path_of(east.store))
        east.store = east.new_store()
        d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
        machine.start(names_other_site=False)
        d.must("the new store", machine.leads)
        machine.kill()
    done = d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    machine.start(names_other_site=False)
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    yield not machine.runs, "a promotion fences a primary that has moved on", done


@case("single", hosted="fleet")
def newer_backup(d):
    east = d.world.primary
    d.must("a backup", d.take_backup)
    east.kill()
    set_store_back(d)
    plan = look(d, east.store, "--backup=" + d.backups[-1].name)
    yield "higher revision than blue" in str(plan["steps"]), "a backup shows that a tenant was set back", plan


@case("lock")
def reseeded_from_follower(d):
    east = d.world.primary
    os.unlink(path_of(east.store) + "/leader-lock")
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")  # its counter comes from the clock
    d.must("the new counter", lambda: serves(d, east.machines[0]) and max(map(lock_counter, east.machines)) > 1 << 40)
    east.kill()
    empty(path_of(east.store))
    donor, east.store = min(east.machines, key=lock_counter), east.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + donor.disk.path, "--to=" + east.store)
    d.operator.follow_plan()
    yield all(serves(d, machine) for machine in east.machines), "a disk that would refuse the new store is replaced"


@case("single", hosted="fleet")
def fleet(d):
    east = d.world.primary
    machine = east.machines[0]
    for name, slot in (("old", -1), ("older", 0)):
        d.create_hosted(name)
        d.admin("database", "drop", name)
        zero(sorted(glob.glob(f"{path_of(east.store)}/db/{name}.*/wal+/*"))[slot])
    for _ in range(5):
        d.ledger.write(machine, "blue")
    machine.swap_disk()
    os.unlink(sorted(glob.glob(f"{path_of(east.store)}/db/blue.*/wal+/*"))[-5])
    book = d.ledger.books["blue"]
    book.promised -= set(sorted(book.promised)[-5:])
    plan = look(d, east.store, "--take-over-now")
    yield commands(plan)[0][:2] == ("run", "recover") and plan["steps"][0]["gives_up"][0]["database"] == "blue", "one tenant's log has a hole", plan
    d.world.t4("recover", east.store, "--apply=" + plan["plan"], "--take-over-now")
    machine.start()
    yield serves(d, machine, "blue"), "it goes on without that end"
    yield not d.take_backup(), "a damaged database that was dropped stops the backup"
    d.world.shelf.clear()
    d.operator.follow_plan()
    yield d.take_backup(), "until the plan leaves it out"


SEQUENCES = ((3, "lose-all-disks,return-old-disks"), (2, "empty-bucket,lose-small-objects"), (4, "rejoin,reseed"),
             (5, "set-back-bucket,crash"))


def run_case(function, setup):
    d = Drill(0, [], t4test.T4.binary, setup)
    results = []
    try:
        d.set_up()
        results += [(is_ok, f"{function.__name__}: {what}", *map(str, more)) for is_ok, what, *more in function(d)]
    finally:
        d.world.close(keep=False)
        if not results or not all(result[0] for result in results):
            print("\n".join(d.world.story), file=sys.stderr)
    return results


def run_sequence(seed, names):
    title, failure = play(seed, names.split(","))
    return [(failure is None, "the drill: " + title, str(failure))]


def main():
    jobs = [(run_case, *row) for row in CASES if row[0].__name__ in sys.argv[1:] or not sys.argv[1:]]
    jobs += [(run_sequence, *row) for row in SEQUENCES if "drill" in sys.argv[1:] or not sys.argv[1:]]
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        for results in pool.map(lambda job: job[0](*job[1:]), jobs):
            for result in results:
                TAP.ok(*result)
    TAP.done()


main()
