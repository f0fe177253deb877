#!/usr/bin/env python3
"""351_recover_hosted.t - t4 recover brings back the branches and the tenants of a server.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import ctypes
import fcntl
import glob
import os
import re
import select
import shutil
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
sys.path.insert(0, os.path.join(HERE, "..", "drill"))

import t4test  # noqa: E402
from cases import advice_keeps, case, commands, damage_before_intact_slots, failed_checks, first_command_works, look, ruin, run_cases, serves, set_store_back, write_some, zero  # noqa: E402
from operations import at_primary, damage_last_write, empty, note_hurt_store, note_lost_disks, roll_back, snapshot_of, store_of_own_database  # noqa: E402
from sites import copy_tree, path_of  # noqa: E402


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
    # A copy that is still loading has no state that a plan could give up.
    d.must("whole copies", lambda: machine.last_log().count("beginning from a checkpoint") ==
           machine.last_log().count("now holds the whole checkpoint"))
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


@case("asynchronous", hosted="branch")
def copy_ahead_and_behind(d):
    east = d.world.primary
    machine, = east.machines
    hosted = d.world.setup.databases[-1]
    own = "catalog" if d.world.setup.hosted == "fleet" else ""
    machine.stop()
    machine.start("--upload-max-age=1h")
    d.must("a segment after its fence", lambda: machine.ask(own, "/v3/kv/put", {"key": "eA=="}, durable=True))
    d.must("a write that waits", lambda: machine.ask(own, "/v3/kv/put", {"key": "eA=="}) and serves(d, machine, hosted))
    with d.frozen():
        copy_tree(machine.disk.path, copy := d.world.new_name("copy"))
    d.must("a later one", lambda: serves(d, machine, hosted))
    machine.kill()
    shutil.rmtree(machine.disk.path)
    os.rename(copy, machine.disk.path)
    step, = look(d, machine.disk.path)["steps"]
    yield "--discard-divergent-tail" not in step["words"], "a copied disk can upload what it has beyond the store", step
    for key in ("leader-lock", "manifest+/latest"):
        Path(path_of(east.store), own, key).unlink()
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
    yield advice_keeps(d, hosted) and machine.ask(own, "/v3/kv/range", {"key": "eA=="})["kvs"][0]["version"] == "2", \
        "behind the fence of a repair, the advice saves that write, and the store's later ones"
    yield not (failed := failed_checks(d)), "the store is complete after a re-seed in place", failed


@case("asynchronous", hosted="fleet")
def catalog_ahead_and_tenant_behind(d):
    yield from copy_ahead_and_behind(d)


@case("asynchronous", hosted="branch")
def branch(d):
    east = d.world.primary
    machine, copy = east.machines[0], d.world.new_name("copy")
    d.admin("branch", "fork", "unused")
    d.ledger.write(machine, "")
    machine.kill()
    copy_tree(machine.disk.path, copy)
    plan = look(d, east.store, copy, "--to=" + east.new_store())
    yield commands(plan) == [("run", "store", "reseed")] and plan["next_store"] == east.store and "unused" not in str(plan["steps"]), \
        "a re-seed from a copied directory keeps the branch that only the store has", plan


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
    lost = {loss.get("database"): loss.get("after_revision") for step in plan["steps"] if step["action"] == "run" for loss in step["gives_up"]}
    yield lost == stored, "a log that damage has made shorter than the store's shows that the store was set back", plan
    if lost:
        d.operator.recover()
        yield all(serves(d, machine, name) for name in stored), "main and the branch keep the store's writes, and their revisions jump"


def gives_up_damaged_slot(d, prepare):
    """Damages the last slot of a tenant, and lets an election fail."""
    east = d.world.primary
    for _ in range(2):  # the first one may share its slot with earlier writes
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
    yield commands(follows_plan(d) or {"steps": []}) == [("run", "store", "reseed")], "an earlier branch of the same name does not stop a re-seed"
    east.start()
    yield serves(d, first, "preview"), "which saves the later one"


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
    yield commands(plan) and "blue" not in str(lost), "a new era of the catalog keeps a tenant that only the store has", plan
    if "blue" in str(lost):
        return
    yield all(d.operator.do(step) for step in plan["steps"]), "its steps succeed", plan
    machine.start()
    yield serves(d, machine, "blue") and int(put()["header"]["revision"]) > seen + 1, "the tenant has its writes, and the catalog's revisions jump"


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


@case("single", hosted="fleet")
def newer_backup(d):
    east = d.world.primary
    d.must("a backup", d.take_backup)
    east.kill()
    set_store_back(d)
    plan = look(d, east.store, "--backup=" + d.backups[-1].name)
    yield "higher revision than blue" in str(plan["steps"]), "a backup shows that a tenant was set back", plan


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


@case("single", hosted="fleet")
def reseeded_below_intact_writes(d):
    east = d.world.primary
    machine, = east.machines
    keys = [max(d.ledger.write(machine, "blue")) for _ in range(2)]
    east.kill()
    for path in Path(machine.disk.path).glob("db/*/wal/*.wal"):
        with open(path, "r+b") as log:
            if (at := log.read(1 << 20).rfind(b"/w/%d" % keys[0])) > 0:
                log.seek(at)
                log.write(b".")
    empty(*glob.glob(path_of(east.store) + "/db/blue.*"))
    d.ledger.books["blue"].promised -= set(keys)
    d.operator.recover()
    yield serves(d, machine, "blue"), "a tenant does not join the rest of its damaged log to the re-seeded history"


@case("lock", hosted="fleet")
def candidate_holds_lock(d):
    east = d.world.primary
    machine = east.machines[0]
    for other in east.machines[1:]:
        other.stop()
    d.must("a write", lambda: serves(d, machine, "blue"))
    machine.stop()
    blue, = glob.glob(path_of(east.store) + "/db/blue.*")
    machine.swap_disk()
    zero(max(glob.glob(blue + "/wal+/*")))
    before = Path(blue, "leader-lock").read_bytes()
    machine.start()
    d.must("a candidate", lambda: machine.ask("blue", "/v3/kv/put", {"key": "eA=="}, 0.3) or Path(blue, "leader-lock").read_bytes() != before)

    def is_accepted():
        step = look(d, east.store, "--endpoints=" + machine.address)["steps"][0]
        return "--take-over-now" in step["words"] and d.world.t4(*step["words"]).returncode == 0
    yield any(is_accepted() for _ in t4test.polls(30)), "a server that cannot open a tenant does not pass for its leader"


@case("single", hosted="branch")
def repair_beside_fuller_disk(d):
    east = d.world.primary
    machine, old = east.machines[0], east.machines[0].disk.path
    machine.stop()
    machine.swap_disk()
    branch = Path(*glob.glob(path_of(east.store) + "/branches+/*+"))
    (branch / "leader-lock").unlink()
    max(branch.glob("wal+/*")).unlink()
    machine.start()
    d.must("the new disk", machine.leads)
    plan = look(d, old, "--endpoints=" + machine.address)
    yield [step["action"] for step in plan["steps"]] == ["stop", "run"], "a server that lacks a disk's writes stops before the repair that would let it lead", plan


@case("lock", hosted="fleet")
def new_disks(d):
    east = d.world.primary
    lock = Path(*glob.glob(path_of(east.store) + "/db/blue.*/leader-lock"))
    d.must("its members", lambda: d.ledger.write(east.machines[0], "blue") and b"members 3" in lock.read_bytes())
    d.must("the catalog's upload", lambda: east.machines[0].ask("catalog", "/v3/kv/deleterange", {"key": "bm9uZQ=="}, durable=True))
    east.kill()
    d.world.t4("recover", f"--object-store={east.store}/catalog", "--accept-loss", "--take-over-now")
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    for machine in east.machines:
        d.must("its copy", lambda: machine.ask("blue", "/v3/kv/range", {"key": "eA=="}, 0.3) or "whole checkpoint database=blue" in machine.last_log())
    east.kill()
    empty(path_of(east.store))
    done = d.world.t4("store", "reseed", *("--data-dir=" + machine.disk.path for machine in east.machines), "--to=" + east.store, "--accept-loss")
    yield re.search("saved blue .* later writes", done.stdout), "new disks that have only read a tenant from the store do not vouch for its last writes", done


@case("single", hosted="fleet")
def tenant_adopted_twice(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    copy_tree(path_of(east.store), earlier := d.world.new_name("earlier"))
    d.store_snapshots[east] = (east.store, earlier)
    disks = []
    for _ in range(2):  # both histories reach the same term, index and revision
        machine.swap_disk()
        machine.start()
        d.must("a write", lambda: machine.ask("blue", "/v3/kv/put", {"key": "eA=="}, 60))
        machine.stop()
        disks.append(machine.disk.path)
        set_store_back(d)
    plan = look(d, *disks)
    yield {database["relation"] for copy in plan["copies"] if copy["name"] in disks for database in copy["databases"]} == {"forked"}, \
        "a tenant that two servers have continued from one state has forked", plan


@case("single", hosted="branch")
def repaired_after_reseed(d):
    east = d.world.primary
    machine, = east.machines
    store = Path(path_of(east.store))

    def lose_and_repair(name):
        """Returns True if the object's counter has grown."""
        def counter():
            return int(re.search(rb"^counter (\d+)$", (store / name).read_bytes(), re.M)[1])
        machine.stop()
        before = counter()
        (store / name).unlink()
        d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
        return counter() > before
    machine.stop()
    empty(store)
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
    yield lose_and_repair("branches+/latest"), "a repaired list of branches is not older than the re-seeded one"
    lose_and_repair("leader-lock")
    machine.start()
    d.must("a leader", machine.leads)
    yield lose_and_repair("leader-lock"), "a second repair of the lock passes the first, although the re-seed is ahead of the clock"


@case("single", hosted="fleet")
def late_tenant_in_next_store(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    copy_tree(machine.disk.path, older := d.world.new_name("older"))
    empty(path_of(east.store))
    east.store = east.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
    machine.start()
    d.must("the new store", lambda: serves(d, machine, "blue"))
    machine.kill()
    slot = Path(max(glob.glob(path_of(east.store) + "/db/blue.*/wal+/*")))
    late = slot.read_bytes()
    empty(path_of(east.store))
    slot.write_bytes(late)
    yield first_command_works(d, east.store, older, "--to=" + east.new_store()), "a late upload does not stop a re-seed from a disk of the earlier store"


@case("single", hosted="branch")
def namesake_without_copy(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.swap_disk()
    machine.start()  # it lists preview, but nothing opens it
    d.must("the list", lambda: serves(d, machine) and any(b"preview" in p.read_bytes() for p in Path(machine.disk.path).glob("endpoints")))
    machine.stop()
    d.world.shelf.clear()
    machine.swap_disk()
    machine.start()
    d.must("the third disk", lambda: serves(d, machine))
    d.ledger.excuse("its removal", database="preview")
    d.replace_hosted("preview")
    d.must("the new branch", lambda: serves(d, machine, "preview"))
    machine.stop()
    empty(path_of(east.store))
    d.operator.finds_old_disks = True
    yield first_command_works(d), "an earlier branch that a disk only lists does not stop a re-seed"


@case("asynchronous", hosted="branch")
def branch_beside_damaged_main(d):
    machine, = d.world.primary.machines
    d.ledger.write(machine, "", durable=True)
    d.ledger.write(machine, "")
    d.ledger.write(machine, "preview")
    machine.kill()
    damage_last_write(machine.disk, "")
    d.ledger.excuse("the damage", lambda write: not write.is_stored, "")
    yield advice_keeps(d, "preview"), "damage in main's log costs no write to a branch"


@case("single", hosted="fleet")
def unopened_tenant_on_replaced_disk(d):
    machine, = d.world.primary.machines
    machine.swap_disk()
    set_store_back(d)
    machine.start()
    d.must("the catalog", machine.leads)
    d.operator.finds_old_disks = True
    yield advice_keeps(d, "blue"), "a plan saves the writes that only a replaced disk has"


@case("single", hosted="fleet")
def unreleased_lock(d):
    east = d.world.primary
    east.kill()
    lock, = Path(path_of(east.store)).glob("db/blue.*/leader-lock")
    lock.unlink()
    repair = d.world.spawn("store", "repair", "--object-store=" + east.store, "--leadership-lease=60s")
    d.must("the new lock", lock.exists)
    repair.kill()
    d.world.finish(repair)
    plan = look(d, east.store)
    yield commands(plan) and advice_keeps(d, "blue"), "a repair that was killed before it released a lock does not keep the tenant closed", plan


@case("single", hosted="fleet")
def tenant_beside_released_catalog(d):
    machine, = d.world.primary.machines
    machine.swap_disk()
    set_store_back(d)
    machine.start()
    d.must("the catalog", machine.leads)
    machine.stop()
    d.operator.finds_old_disks = True
    yield advice_keeps(d, "blue"), "a plan saves the writes of a replaced disk, although its successor has stopped"


def damage_writes(d, n):
    """Of three writes, only the first is uploaded. Returns what the plan gives up if the first n are damaged."""
    machine, = d.world.primary.machines
    machine.stop()
    machine.start("--upload-max-age=1h")
    d.must("an upload", lambda: serves(d, machine, "blue"))
    keys = [max(d.ledger.write(machine, "blue", durable)) for durable in (True, False, False)]
    machine.kill()
    for key in keys[:n]:
        damage_last_write(machine.disk, key=b"/w/%d" % key)
    return [loss.get("database") for step in look(d, machine.disk.path)["steps"] for loss in step["gives_up"]]


@case("asynchronous", hosted="fleet")
def damage_beyond_store(d):
    yield "blue" in damage_writes(d, 2) and advice_keeps(d, "blue"), "a tenant goes on without a damaged write that the store lacks"


@case("asynchronous", hosted="fleet")
def damage_within_store(d):
    yield not damage_writes(d, 1) and advice_keeps(d, "blue"), "damage that the store can fill costs no later write"


@case("asynchronous", hosted="fleet")
def damaged_identity(d):
    machine, = d.world.primary.machines
    machine.kill()
    Path(*glob.glob(machine.disk.path + "/db/*/identity")).write_text("damaged")
    yield advice_keeps(d, "blue"), "a tenant's folder whose identity is damaged is set aside"


@case("majority", hosted="fleet")
def diverged_tenant(d):
    east = d.world.primary
    first = east.machines[0]
    d.must("its copy", lambda: serves(d, first, "blue"))
    first.stop()
    Path(*glob.glob(first.disk.path + "/db/*/identity")).with_name("diverged").touch()  # an alarm that allows no rebuild
    first.start()
    d.must("its server", first.leads)
    d.must("a leader", lambda: serves(d, east.machines[1], "blue") and east.machines[1].leads())
    steps = d.operator.look(d.operator.arguments(None))["steps"]
    yield [bool(step["gives_up"]) for step in steps if step["action"] == "set aside"] == [True], "a member's diverged tenant is set aside", steps
    d.operator.follow_plan()
    yield serves(d, first, "blue"), "that member then serves it"


def keeps_child(d, steps, parent, *child):
    def read():
        return d.world.t4("get", "", "--prefix", *child, "--endpoints=" + d.world.primary.machines[0].address)
    yield any("--replace=" + parent in step["words"] for step in steps) and "/kid" not in str([step["gives_up"] for step in steps]), \
        "a plan replaces only the database that needs it", steps
    before = read().stdout
    yield before and advice_keeps(d, parent) and read().stdout == before, "its branch keeps the writes that only the store has", before
    yield not (failed := failed_checks(d)), "and the files that it has inherited", failed


def fork_only_in_store(d, database, *fork):
    """Only an old disk has the last write of the database, and only the store that of a new branch. Returns the plan's steps."""
    east = d.world.primary
    machine, = east.machines
    slots = os.path.dirname(*glob.glob(path_of(east.store) + ("/db/blue.*/cluster" if database == "blue" else "/branches+/*/cluster"))) + "/wal+/*"
    d.must("the fork", lambda: d.admin("branch", "fork", *fork) and serves(d, machine, database))
    last = max(glob.glob(slots))
    for _ in range(2):  # the second disk takes it further, and is lost
        d.must("its write", lambda: d.admin("put", "x", "y", "--branch=" + fork[0], *fork[1:]))
        machine.swap_disk()
        machine.start()
    d.world.shelf.pop()
    d.must("the third disk", machine.leads)
    os.unlink(last)
    d.operator.finds_old_disks = True
    return d.operator.look(d.operator.arguments(None))["steps"]


@case("single", hosted="branch")
def branch_beside_newer_branch(d):
    fork_only_in_store(d, "preview", "other")
    yield advice_keeps(d, "preview"), "a branch's last writes are saved, although only the store has another branch's"


@case("single", hosted="branch")
def branch_with_child(d):
    steps = fork_only_in_store(d, "preview", "preview/kid")
    yield from keeps_child(d, steps, "preview", "--branch=preview/kid")


@case("single", hosted="fleet")
def tenant_with_child(d):
    steps = fork_only_in_store(d, "blue", "kid", "--database=blue")
    yield from keeps_child(d, steps, "blue", "--database=blue", "--branch=kid")


@case("lock", hosted="fleet")
def damaged_again(d):
    east = d.world.primary
    first = east.machines[0]
    d.must("its copy", lambda: serves(d, first, "blue"))
    first.stop()
    identity = Path(*glob.glob(first.disk.path + "/db/*/identity"))
    copy_tree(str(identity.parent), str(identity.parent) + ".damaged")  # as the first damage has left it
    identity.write_text("damaged")
    first.start()
    d.must("its server", first.leads)
    d.must("a leader", lambda: serves(d, east.machines[1], "blue") and east.machines[1].leads())
    steps = d.operator.look(d.operator.arguments(None))["steps"]
    yield "set aside" in [step["action"] for step in steps], "a member's tenant that is damaged again is set aside", steps


@case("single", hosted="fleet")
def tenant_that_fails_to_open(d):
    machine, = d.world.primary.machines
    machine.stop()
    with open(*glob.glob(machine.disk.path + "/db/*/lock"), "r+") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        machine.start()
        for _ in t4test.polls(120):  # once the lock is free, the server may open the tenant by itself
            d.ledger.write(machine, "blue")
            steps = d.operator.look(d.operator.arguments(None))["steps"]
            if any("could not open blue" in step["text"] for step in steps):
                break
    yield [step["words"][:3] for step in steps] == [["database", "wake", "blue"]], "a plan does not call a failing tenant well", steps
    yield all(d.operator.run(step["words"]) for step in steps) and not d.operator.look(d.operator.arguments(None))["steps"], "its command wakes the tenant"


@case("single", hosted="fleet")
def tenant_without_its_runs(d):
    east = d.world.primary
    machine, = east.machines
    d.backups.clear()
    d.must("the restore", lambda: d.admin("restore", "--in-place", f"--to-revision={max(d.ledger.books['blue'].meaning)}", "--database=blue"))
    machine.swap_disk()
    d.world.shelf.clear()
    for path in glob.glob(path_of(east.store) + "/db/blue.*/run+/*"):
        os.unlink(path)
    machine.start()
    d.must("the catalog", machine.leads)

    def plan():
        machine.ask("blue", "/v3/kv/range", {"key": "AA=="})
        return d.operator.look(d.operator.arguments(None))["steps"]

    yield any("No usable copy of blue" in step["text"] for _ in t4test.polls(20) for step in plan()), "the plan does not wait for a leader that cannot exist", plan()


@case("asynchronous", hosted="fleet")
def tenant_fails_for_another_reason(d):
    east = d.world.primary
    machine, = east.machines
    folder, = glob.glob(path_of(east.store) + "/db/blue.*")
    first = set(glob.glob(folder + "/run+/*"))
    machine.stop()
    machine.start("--checkpoint-interval=1s")
    d.must("a second checkpoint", lambda: d.ledger.write(machine, "blue", durable=True) and
           b"\ncheckpoints 1\n" not in Path(folder, "manifest+/latest").read_bytes())
    machine.stop()
    machine.swap_disk()
    d.world.shelf.clear()
    for path in set(glob.glob(folder + "/run+/*")) - first:
        os.unlink(path)
    machine.start()
    d.must("the catalog", machine.leads)
    obstacle = Path(machine.disk.path, "db", folder.rpartition(".")[2])  # as on a full disk, the folder cannot be made
    obstacle.parent.mkdir(exist_ok=True)
    obstacle.touch()
    machine.ask("blue", "/v3/kv/range", {"key": "AA=="}, 8)
    plan = d.operator.look(d.operator.arguments(None))
    yield not any(loss.get("database") == "blue" for step in plan["steps"] for loss in step["gives_up"]), \
        "a tenant that an older checkpoint can open is not given up", plan


def set_primary_back(d):
    """Its disk goes back with its store, so it takes a term again that the standby has copied."""
    east = d.world.primary
    east.kill()
    east.start()
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    east.kill()
    set_store_back(d)
    note_hurt_store(d, east)
    roll_back(d, east.machines[0])
    note_lost_disks(d, east)
    east.start()
    d.must("a write", lambda: serves(d, east.machines[0], "blue"))
    return d.world.sites


@case("single", standby=True, hosted="fleet")
def damage_hides_fork(d):
    east, west = set_primary_back(d)
    east.kill()
    folder, = glob.glob(path_of(east.store) + "/db/blue.*")
    slots = set(glob.glob(folder + "/wal+/*"))
    zero(max(slots))
    done = d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s", "--from-copy=" + west.store)
    yield set(glob.glob(folder + "/wal+/*")) == slots, "a repair takes no segment of the other history", done.stdout


@case("single", standby=True, hosted="fleet")
def checkpoint_hides_fork(d):
    east, _ = set_primary_back(d)
    for _ in range(8):
        d.must("a write", lambda: serves(d, east.machines[0], "blue"))
    d.world.t4("forget", "--before=now", "--yes", "--wait=60s", *at_primary(d, "blue"))
    plan = d.operator.look(d.operator.arguments(None))
    named = [loss.get("database") for step in plan["steps"] if step["standby"] for loss in step["gives_up"]]
    yield "blue" in named, "a plan that replaces the standby names the writes that only it may have", plan


def return_given_up_voters(d, database, one_lags=False):
    """They meet the survivor while the store is empty."""
    east = d.world.primary
    survivor, *others = east.machines
    d.must("the voters", lambda: all("INFO a majority of the voters elects the leader\n" in m.last_log() for m in east.machines))
    others[0].kill()
    if one_lags:
        d.must("a write", lambda: d.ledger.write(others[1], database))
    others[1].kill()
    d.await_no_leader(east)
    d.world.t4("recover", "--object-store=" + store_of_own_database(d, east), "--alone", "--take-over-now")
    d.ledger.excuse("--alone", lambda write: not write.is_stored)
    d.must("its write", lambda: survivor.leads() and serves(d, survivor, database))
    east.kill()
    empty(path_of(east.store))
    survivor.start()
    d.must("its answer", lambda: "an election needs the object store" in survivor.last_log())
    east.start()
    yield any(all("has gone on without" in m.last_log() or m.leads() for m in others) for _ in t4test.polls(180)), \
        "the others reach a verdict", *(m.last_log() for m in east.machines)
    survivor.kill()
    twice_member_wait = 6
    yield not any(m.leads() for _ in t4test.polls(twice_member_wait) for m in others), "they elect nobody, even after it has stopped"


@case("majority", hosted="fleet", users=True)
def given_up_voters_return(d):
    yield from return_given_up_voters(d, "blue")
    yield advice_keeps(d, "blue"), "and the advice keeps its write"


@case("majority")
def survivor_is_lost_too(d):
    east = d.world.primary
    yield from return_given_up_voters(d, "", one_lags=True)
    set_store_back(d)
    d.ledger.excuse("the loss of its disk and its store")
    d.ledger.revisions_may_recur = True  # no copy remembers its jump (I10)
    d.operator.follow_plan()
    yield serves(d, east.machines[1]), "the plan lets them go on"


def forget_members(d, writes):
    """The store is set back to a lock without members. Returns the key of the first write that it lacks."""
    east = d.world.primary
    leader, *others = east.machines
    east.stop()
    leader.start("--upload-max-age=1h", "--scrub-interval=1h")
    write_some(d, 1)
    with d.frozen():  # its lock has no members
        old = d.world.new_name("old")
        copy_tree(path_of(east.store), old)
        memory = Path(leader.disk.path, "store-memory").read_bytes()
    east.start()
    d.must("the members", lambda: "writes commit on the members" in leader.last_log())
    for _ in range(writes):
        d.must("a write", lambda: d.ledger.write(leader, ""))
    east.kill()
    d.store_snapshots[east] = east.store, old
    set_store_back(d)
    Path(leader.disk.path, "store-memory").write_bytes(memory)  # it is written late
    d.ledger.excuse("damage beside a store that was set back", lambda write: not write.is_stored)
    return b"/w/%d" % sorted(d.ledger.books[""].writes)[-writes]


def jumps(d):
    d.world.primary.machines[0].start()
    return write_some(d, 1) > 1 << 36


@case("lock")
def damaged_write_of_forgotten_members(d):
    key = forget_members(d, 1)
    damage_last_write(d.world.primary.machines[0].disk, key=key)
    yield jumps(d), "the leader jumps over the revision of its damaged write"


@case("lock")
def intact_write_after_damaged_one(d):
    key = forget_members(d, 2)
    damage_last_write(d.world.primary.machines[0].disk, key=key)
    yield jumps(d), "the leader jumps over both revisions"


def damage_log_and_store(d, key):
    east = d.world.primary
    machine, = east.machines
    damage_last_write(machine.disk, key=key)
    zero(max(glob.glob(path_of(east.store) + "/wal+/*")))
    shutil.rmtree(Path(machine.disk.path, "engine"))  # so a start needs the whole log
    return machine


@case("single")
def log_and_store_repair_each_other(d):
    write_some(d, 1)
    key = max(d.ledger.books[""].writes)
    write_some(d, 2)
    d.world.primary.kill()
    machine = damage_log_and_store(d, b"/w/%d" % key)
    machine.start()
    yield serves(d, machine), "each has the write that is damaged in the other", machine.last_log()


@case("single")
def old_damaged_log_and_damaged_store(d):
    machine, = d.world.primary.machines
    machine.kill()
    machine.start()  # its last write is no longer the end of the log
    d.must("its start", machine.leads)
    machine.kill()
    d.disk_snapshots[machine] = machine.disk, snapshot_of(d, machine.disk.path)
    machine.start()
    write_some(d, 2)
    roll_back(d, machine)
    damage_log_and_store(d, b"/w/")
    d.ledger.excuse("damage to the only copy", lambda write: write.key == max(d.ledger.books[""].writes))
    machine.start("--accept-loss")
    yield serves(d, machine), "--accept-loss gives up only the store's damaged end", machine.last_log()


@case("asynchronous")
def damage_hides_no_divergent_tail(d):
    machine, = d.world.primary.machines
    machine.stop()
    machine.start("--upload-max-age=1h", "--scrub-interval=1h")
    write_some(d, 2)
    key = max(d.ledger.books[""].writes)
    d.must("a write", lambda: d.ledger.write(machine, ""))
    old = machine.disk
    machine.swap_disk()
    d.ledger.excuse("the loss of its disk", lambda write: not write.is_stored)
    machine.start("--take-over-now")
    write_some(d, 8)
    machine.swap_disk(old)
    damage_log_and_store(d, b"/w/%d" % key)
    machine.start("--accept-loss", "--take-over-now")
    d.must("its decision", lambda: not machine.runs or machine.leads())
    yield not machine.runs and not list(Path(old.path).glob("damaged-*")), "--accept-loss leaves a log with other writes alone", machine.last_log()


@case("single")
def damaged_log_and_empty_store(d):
    east = d.world.primary
    machine, = east.machines
    write_some(d, 1)
    key = max(d.ledger.books[""].writes)
    write_some(d, 2)
    empty(path_of(east.store))
    d.must("its alarm", lambda: "no server could start" in machine.last_log())
    east.kill()
    damage_last_write(machine.disk, key=b"/w/%d" % key)
    shutil.rmtree(Path(machine.disk.path, "engine"))
    machine.start()
    d.must("its end", lambda: not machine.runs)
    yield "t4 recover" in machine.last_log().splitlines()[-1], "it refuses with a hint", machine.last_log()


@case("single")
def old_disk_moves_away_from_restored_store(d):
    east = d.world.primary
    machine, = east.machines
    old = machine.disk
    machine.swap_disk()
    empty(path_of(east.store))
    snapshot = next(backup.name for backup in d.backups if "://" not in backup.name)
    d.world.t4("snapshot", "restore", snapshot, "--data-dir=" + machine.disk.path, "--object-store=" + east.store)
    said = d.world.t4("store", "reseed", "--data-dir=" + old.path, "--to=" + east.new_store()).stdout
    yield "holds another database" in said and "is fenced" not in said, "the re-seed says that it has left that store alone", said


@case("single", standby=True)
def restore_while_promoted_site_is_away(d):
    east, west = d.world.primary, d.world.other
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    west.kill()
    west.cut_off()
    plan = look(d, west.store, "--standby-of=" + east.store, "--to=" + east.new_store())
    yield commands(plan)[0][1] == "restore" and west.store in plan["unseen"][0], \
        "a restore fences nobody, so the plan first asks for the site that may still serve", plan


@case("lock", hosted="branch")
def branch_without_lock_and_last_leader(d):
    east = d.world.primary
    east.stop()  # the branch's first era may have begun before all servers were listed
    east.start()
    d.must("the branch", lambda: all(d.ledger.write(machine, "preview") for machine in east.machines))
    _, leader = max(((line, m) for m in east.machines for line in m.last_log().splitlines() if "INFO leading database=preview" in line),
                    key=lambda pair: pair[0])
    east.kill()
    for path in *Path(path_of(east.store)).glob("**/leader-lock"), *Path(path_of(east.store)).glob("**/manifest+/latest"):
        path.unlink()
    east.start()

    def losses():
        running = east.running()
        d.must("the servers", lambda: all("serving reads only" in machine.last_log() for machine in running))
        plan = look(d, east.store, *(machine.disk.path for machine in running), "--endpoints=" + ",".join(machine.address for machine in running))
        return [loss.get("database") for loss in plan["steps"][0]["gives_up"]]

    yield losses() == [], "new locks cost nothing while all disks are there"
    leader.kill()
    yield "preview" in losses(), "without one, the repair names what it may cost the branch"


@case("majority")
def voters_pass_damage_before_gap(d):
    east = d.world.primary
    writer, *others = east.machines
    write_some(d, 2)
    slots = sorted(glob.glob(path_of(east.store) + "/wal+/*"))
    write_some(d, 3)
    for machine in others:
        machine.stop()
    writer.kill()
    for path in set(glob.glob(path_of(east.store) + "/wal+/*")) - set(slots):
        os.unlink(path)
    zero(slots[-1])
    for machine in others:
        machine.start()
    yield serves(d, others[0]), "they upload again without the server that had filled those slots"


@case("majority")
def leader_that_cannot_upload_stays_degraded(d):
    east = d.world.primary
    others = east.machines[1:]
    write_some(d, 1)
    east.kill()
    zero(max(glob.glob(path_of(east.store) + "/wal+/*")))
    for machine in others:
        machine.start()
    d.must("the end of the wait", lambda: serves(d, others[0]))
    said = "".join(machine.last_log() for machine in others)
    yield said.count("is not responding correctly") == 1 == said.count("answers again"), "it reports one fault, and one end of it", said


def old_disk_after_lost_end(d, *flags, is_damaged=False, has_checkpoint=False, is_replaced=False):
    """Another disk has led since, and the store has lost its writes and the old disk's last ones."""
    east = d.world.primary
    machine, = east.machines
    write_some(d, 1)
    slots = sorted(glob.glob(path_of(east.store) + "/wal+/*"))
    write_some(d, 2)
    if has_checkpoint:
        machine.stop()
        machine.start("--checkpoint-interval=1s")
        last = write_some(d, 1)
        d.must("its checkpoint", lambda: re.search(rf"INFO checkpoint .*revision={last}\b", machine.last_log()))
    machine.stop()
    old = machine.disk
    Path(old.path, "store-slots").unlink()  # so it cannot restore a damaged slot
    machine.swap_disk()
    machine.start()
    used = write_some(d, 2)
    machine.swap_disk(None if is_replaced else old)
    for path in set(glob.glob(path_of(east.store) + "/wal+/*")) - set(slots):
        os.unlink(path)
    if is_damaged:
        zero(slots[-1])
    d.ledger.excuse("the loss of their disk and their segments", lambda write: write.revision > used - 2)
    machine.start(*flags)
    yield write_some(d, 1) > used + 2**35, "it continues above the revisions that the other disk may have used"


@case("single")
def old_disk_after_gap(d):
    yield from old_disk_after_lost_end(d, "--wal-sync-upload=false")
    east = d.world.primary
    yield "rule local" in Path(path_of(east.store), "leader-lock").read_text(errors="replace"), "the lock warns the next server of its asynchronous upload"


@case("single")
def old_disk_after_gap_below_checkpoint(d):
    yield from old_disk_after_lost_end(d, has_checkpoint=True)


@case("single")
def accepted_gap_below_checkpoint(d):
    yield from old_disk_after_lost_end(d, "--accept-loss", has_checkpoint=True)


@case("single")
def damage_and_gap_below_checkpoint(d):
    yield from old_disk_after_lost_end(d, is_damaged=True, has_checkpoint=True)


@case("single")
def new_disk_after_damage_and_gap_below_checkpoint(d):
    yield from old_disk_after_lost_end(d, is_damaged=True, has_checkpoint=True, is_replaced=True)


@case("single")
def old_disk_after_damage_and_gap(d):
    yield from old_disk_after_lost_end(d, "--accept-loss", is_damaged=True)


@case("single", standby=True)
def discarded_engine_without_checkpoint(d):
    east, west = d.world.primary, d.world.other
    machine, = east.machines
    machine.stop()
    empty(path_of(east.store))
    east.store = east.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
    machine.start()
    write_some(d, 1)
    d.must("a shorter log", lambda: '"index":1,' not in d.world.t4("wal", "export", "--data-dir=" + machine.disk.path).stdout.replace(" ", ""))
    east.kill()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    d.world.primary = west
    d.must("the new primary", lambda: serves(d, west.machines[0]))
    target = east.new_store()
    d.world.t4("standby", "rejoin", "--object-store=" + east.store, "--data-dir=" + machine.disk.path, "--to=" + target, "--standby-of=" + west.store)
    east.store, east.standby_of = target, west.store
    machine.start("--discard-divergent-tail")
    d.must("its complaint", lambda: "no checkpoint that reaches" in machine.last_log())
    east.kill()
    yield advice_keeps(d, ""), "the advice brings the standby back without that directory"


@case("single", standby=True)
def primary_claimed_as_standby_of_its_standby(d):
    east, west = d.world.sites
    machine, = east.machines
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.cut_off()
    old = machine.disk
    machine.swap_disk()
    empty(path_of(east.store))
    east.standby_of = west.store
    machine.start()
    d.must("its wait", lambda: "still starting" in machine.last_log())
    yield not Path(path_of(east.store), "site").exists(), "a new disk does not claim the prefix while the other site is out of reach"
    west.reconnect()
    d.must("its end", lambda: not machine.runs)
    yield "is still its standby" in machine.last_log(), "it refuses once that is back", machine.last_log()
    machine.swap_disk(old)
    yield advice_keeps(d, ""), "the advice refills the prefix"


@case("single", standby=True)
def secret_in_url_of_other_site(d):
    east, west = d.world.sites
    machine, = west.machines
    users = [(east.store.replace("://", f"://key:{password}@"), "contains a user") for password in ("hunter2", "ab/hunter2")]
    for url, text in *users, (east.store + "?token=hunter2", "? and #"):
        machine.swap_disk()
        empty(path_of(west.store))
        west.standby_of = url
        machine.start()
        d.must("its complaint", lambda: not machine.runs or "still starting" in machine.last_log())
        yield text in machine.last_log() and "hunter2" not in machine.last_log(), "it says why, without the secret", machine.last_log()
        saved = [path for folder in (path_of(west.store), machine.disk.path) for path in Path(folder).rglob("*") if path.is_file()]
        yield not any(b"hunter2" in path.read_bytes() for path in saved), "and saves it nowhere"
        yield not machine.runs and not Path(path_of(west.store), "site").exists(), "it stops without claiming the prefix"


def lose_end_twice(d, is_damaged=False, is_rolled_back=True):
    """The store loses its end, from below its checkpoint.  The leader's disk is rolled back, or its last write is damaged.

    Returns the highest revision that was used, and the slot that follows the checkpoint.
    """
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start("--checkpoint-interval=2s")
    write_some(d, 1)
    slots = sorted(glob.glob(path_of(east.store) + "/wal+/*"))
    with d.frozen():
        d.disk_snapshots[machine] = machine.disk, snapshot_of(d, machine.disk.path)
    last = write_some(d, 3)
    d.must("its checkpoint", lambda: re.search(rf"INFO checkpoint .*revision={last}\b", machine.last_log()))
    next_slot = int(os.path.basename(max(glob.glob(path_of(east.store) + "/wal+/*")))) + 1
    used = write_some(d, 2)
    machine.kill()
    if is_rolled_back:
        roll_back(d, machine)
    else:
        damage_last_write(machine.disk)
    for path in set(glob.glob(path_of(east.store) + "/wal+/*")) - set(slots):
        os.unlink(path)
    if is_damaged:
        zero(slots[-1])
        Path(machine.disk.path, "store-slots").unlink()
    d.ledger.excuse("the loss of their entries and their segments", lambda write: write.revision > last)
    return used, next_slot


def last_leader_lacks_end(d, *flags, **how):
    machine, = d.world.primary.machines
    used, _ = lose_end_twice(d, **how)
    machine.start(*flags)
    yield write_some(d, 1) > used + 2**35, "it continues above the revisions that it may have used"
    yield "has lost a part of the log" in machine.last_log() and "no write is missing" not in machine.last_log(), "and reports the loss", machine.last_log()


@case("single")
def rolled_back_leader_after_gap(d):
    yield from last_leader_lacks_end(d)


@case("single")
def rolled_back_leader_after_accepted_gap(d):
    yield from last_leader_lacks_end(d, "--accept-loss")


@case("single")
def damaged_log_after_damage_and_gap(d):
    yield from last_leader_lacks_end(d, is_damaged=True, is_rolled_back=False)


@case("single")
def crash_between_fence_and_jump(d):
    east = d.world.primary
    machine, = east.machines
    used, slot = lose_end_twice(d)
    machine.start("--object-store=fault+" + east.store, "--plugin-option=fault.latency=100")  # so the jump comes much later
    d.must("its fence", Path(path_of(east.store), f"wal+/{slot:020}").exists)
    machine.swap_disk()
    machine.start("--take-over-now")
    yield write_some(d, 1) > used + 2**35, "a server on another disk makes the jump"


@case("single")
def damage_after_last_upload(d):
    """The disk still has every write that the store has lost, but no server starts on it."""
    east = d.world.primary
    machine, = east.machines
    write_some(d, 2)
    with d.frozen():
        empty(path_of(east.store))
    machine.ask("", "/v3/kv/put", {"key": "dW5zZW50"}, 1)  # once the server has reported the loss, it logs no more writes
    d.must("its entry", lambda: any(b"unsent" in path.read_bytes() for path in Path(machine.disk.path).glob("wal/*.wal")))
    d.must("its report", lambda: "uploads are paused" in machine.last_log())
    machine.kill()
    set_store_back(d)
    damage_last_write(machine.disk, key=b"unsent")
    yield advice_keeps(d, ""), "the advice keeps those writes"


@contextlib.contextmanager
def reads_of(path):
    """Yields a descriptor that becomes readable whenever someone has read the file."""
    libc, in_close_nowrite = ctypes.CDLL(None), 0x10
    with open(libc.inotify_init(), "rb", buffering=0) as events:
        assert libc.inotify_add_watch(events.fileno(), bytes(path), in_close_nowrite) >= 0
        yield events


@case("lock")
def slot_restored_during_start(d):
    """Its writer restores it after each number of reads by a member that is starting."""
    east = d.world.primary
    writer, member, third = east.machines
    member.stop()
    third.stop()
    write_some(d, 2)
    writer.stop()
    d.disk_snapshots[member] = member.disk, snapshot_of(d, member.disk.path)
    d.store_snapshots[east] = east.store, snapshot_of(d, path_of(east.store))
    slot = Path(max(glob.glob(path_of(east.store) + "/wal+/*")))
    intact = Path(d.world.new_name("intact"))
    for reads in range(1, 7):
        roll_back(d, member)
        set_store_back(d)
        shutil.copy(slot, intact)
        zero(slot)
        with reads_of(slot) as events:
            member.start("--object-store=fault+" + east.store, "--plugin-option=fault.latency=5")
            for _ in range(reads):
                d.must("its read", lambda: not member.runs or select.select([events], [], [], 0.1)[0] and events.read(4096))
            intact.rename(slot)
        d.must("its start", lambda: not member.runs or "INFO leading" in member.last_log())
        yield member.runs, f"it starts after {reads} reads of the damage", member.last_log()


def replace_all_disks(d):
    east = d.world.primary
    east.kill()
    for machine in east.machines:
        machine.swap_disk()
    d.world.shelf.clear()
    return east


@case("lock", hosted="branch")
def branch_of_cluster_after_two_repairs(d):
    """The second repair finds no members for the branch's lock, and no disk has the branch."""
    east = replace_all_disks(d)
    east.start()
    d.must("the new servers", lambda: all("joining the cluster" in machine.last_log() for machine in east.machines))
    east.kill()
    d.ledger.excuse("--accept-loss")
    for flags in ["--accept-loss"], []:
        for path in *Path(path_of(east.store)).rglob("leader-lock"), *Path(path_of(east.store)).rglob("manifest+/latest"):
            path.unlink()
        d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s", "--force", *flags)
    plan = look(d, east.store, *(machine.disk.path for machine in east.machines))
    yield any("--accept-loss" in step["words"] and "/branches/" in step["words"][1] for step in plan["steps"]), \
        "the plan frees the branch's lock with a command", plan["steps"]
    yield advice_keeps(d, "preview"), "and the branch serves again"


def lead_alone(d):
    """The lock then has no members, so only the store commits."""
    east = d.world.primary
    for machine in east.machines[1:]:
        machine.stop()
    del east.machines[1:]
    return east.machines[0]


def faults(d, rule):
    control = Path(d.world.folder, "faults")
    control.write_text(rule + "\n")
    return f"--plugin-option=fault.control={control}"


@case("lock")
def rolled_back_member_leads_alone(d):
    lead_alone(d)
    yield from last_leader_lacks_end(d)


def member_crashes_before_jump(d, keeps_disk):
    east, machine = d.world.primary, lead_alone(d)
    used, slot = lose_end_twice(d)
    machine.swap_disk()
    machine.start("--object-store=fault+" + east.store, faults(d, f"fail put wal/{slot + 1:020} 100000 full"))
    d.must("its fence", Path(path_of(east.store), f"wal+/{slot:020}").exists)
    machine.kill()
    if not keeps_disk:
        machine.swap_disk()
    machine.start()
    yield write_some(d, 1) > used + 2**35, "the next start makes the jump"


@case("lock")
def member_restarts_between_fence_and_jump(d):
    yield from member_crashes_before_jump(d, keeps_disk=True)


@case("lock")
def member_is_lost_between_fence_and_jump(d):
    yield from member_crashes_before_jump(d, keeps_disk=False)


@case("lock", hosted="branch")
def interrupted_recovery_of_branch(d):
    east = replace_all_disks(d)
    d.ledger.excuse("--accept-loss")
    branch, = glob.glob(path_of(east.store) + "/branches+/*+")
    folder = "branches/" + os.path.basename(branch)[:-1]
    url = f"{east.store}/{folder}"
    done = d.world.t4("recover", "--object-store=fault+" + url, "--accept-loss", "--above-revision=9", "--take-over-now",
                      faults(d, f"fail put {folder}/wal/ 1000 full"))
    yield done.returncode != 0 and b"t4 recover" in Path(branch, "leader-lock").read_bytes(), "a full store stops the command, which keeps the lock", done.stderr
    plan = look(d, east.store)
    yield any("--object-store=" + url in step["words"] for step in plan["steps"]) and "leader, t4 recover" not in str(plan["unseen"]), \
        "the next plan repeats it", plan
    yield advice_keeps(d, "preview"), "and the branch serves again"


@case("single", hosted="branch")
def unreadable_list_of_branches(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start("--object-store=fault+" + east.store)
    write_some(d, 1)
    plan = look(d, "--endpoints=" + machine.address, faults(d, "fail get branches/latest 100000 before"))
    yield len(plan["steps"]) == 1 and re.match("Make .* readable.*branches/latest", plan["steps"][0]["text"]), \
        "a read error proves neither that a branch is missing, nor that the store is lost", plan


run_cases()
