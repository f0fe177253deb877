#!/usr/bin/env python3
"""352_recover_standby.t - t4 recover brings back a database that has a standby.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
sys.path.insert(0, os.path.join(HERE, "..", "drill"))

import t4test  # noqa: E402
from advice import listing  # noqa: E402
from cases import accept_loss, advice_keeps, case, commands, copies, damage_before_intact_slots, first_command_works, leave_later_slots, look, ruin, run_cases, serves, set_store_back, write_some, zero  # noqa: E402
from operations import damage_last_write, empty, restore_in_place, roll_back  # noqa: E402
from sites import Machine, copy_tree, path_of  # noqa: E402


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
        d.operator.do(step | {"words": step["words"] + ["--leadership-lease=1s"] * ("repair" in step["words"])})
    machine.start()
    yield serves(d, machine) and serves(d, machine, "preview") and max(d.ledger.books["preview"].meaning) > 1 << 44, \
        "a branch that the promotion has skipped is repaired, and still jumps", step
    machine.kill()
    ruin(path_of(west.store))
    plan = look(d, machine.disk.path, d.world.shelf[-1].path, "--to=" + west.new_store())
    yield all(d.operator.do(step) for step in plan["steps"] if step["action"] == "run"), \
        "a disk from before the promotion does not stop a re-seed", plan
    for extent in ("whole", "up to its damage"):
        empty(path_of(west.store))
        step = look(d, west.store, east.store, "--to=" + west.new_store())["steps"][0]
        yield step["words"][:1] == ["restore"] and d.world.t4(*step["words"]).returncode == 0, \
            "as the last resort, the old primary's store is restored " + extent, step
        zero(slot)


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
    east.kill()
    lock = Path(path_of(east.store), "leader-lock")
    hidden = lock.rename(d.world.new_name("lock"))  # so the first copy must wait
    machine.swap_disk()
    west.store = west.new_store()
    machine.start()
    d.must("its role", lambda: "this server copies" in machine.last_log())
    empty(path_of(west.store))
    hidden.rename(lock)
    yield any("has lost its object site; if this lasts, run t4 recover" in machine.last_log() for _ in t4test.polls(60)), "a standby that is emptied before its first copy says why it waits"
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
    done = d.world.t4("wal", "export", "--data-dir=" + re.search(r"only (\S+) has, up to", str(aside["gives_up"]))[1])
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


@case("single", standby=True, hosted="fleet")
def damaged_middle_with_standby(d):
    damage_before_intact_slots(d)
    east, west = d.world.sites
    plan = look(d, east.store, "--standby-of=" + west.store)
    yield commands(plan) == [("run", "store", "repair")] and not plan["steps"][0]["gives_up"], \
        "a tenant's damaged slot comes back from the standby", plan
    d.operator.recover()
    yield serves(d, east.machines[0], "blue"), "and the tenant has every write"


@case("single", standby=True)
def restore_from_standby(d):
    restore_in_place(d)
    east, west = set_back_behind_standby(d)
    d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store)
    done = d.world.t4("store", "repair", "--object-store=" + east.store, "--force")
    yield done.returncode == 0, "a repair from the standby brings the checkpoint of a restore along with the log", done.stdout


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
    d.must("the votes", lambda: all(words in machine.last_log() for words in ("INFO ready", "voters elects") for machine in east.machines[1:]))
    with d.frozen():
        set_store_back(d)
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    east.machines[0].kill()
    yield any(len(east.running()) < 2 for _ in t4test.polls(60)), "voters obey a fence in a store that was set back"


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


@case("single", standby=True)
def reseeded_after_repair(d):
    east, west = d.world.sites
    east.kill()
    os.unlink(path_of(east.store) + "/manifest+/latest")
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
    d.must("its copy", lambda: re.search(rb"\ncounter \d{16}", Path(path_of(west.store), "manifest+/latest").read_bytes()))
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + east.machines[0].disk.path, "--to=" + east.store)
    east.start()
    yield d.operator.is_well(30) is None, "the standby follows a re-seed from a disk that has not seen the last repair"


@case("single", standby=True, hosted="branch")
def branch_of_forked_log(d):
    east, west = set_back_behind_standby(d)
    copied = copies(look(d, west.store), "databases")[west.store][0][0]["revision"]
    d.world.t4("recover", "--object-store=" + east.store, "--accept-loss", "--take-over-now", "--above-revision=100")
    done = d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store, "--force", "--leadership-lease=1s")
    yield "another history" in done.stdout and copies(look(d, east.store), "databases")[east.store][0][0]["revision"] == copied, \
        "a repair copies a branch back, although the log of its parent has gone on without the standby", done


@case("single", standby=True, hosted="branch")
def damaged_copy_of_branch(d):
    east, west = d.world.sites
    west.kill()
    east.cut_off()
    os.unlink(*glob.glob(path_of(west.store) + "/branches+/*/manifest+/latest"))
    plan = look(d, west.store)
    yield "preview" in [loss.get("database") for loss in plan["steps"][0]["gives_up"]], "a promotion names a branch whose copy is damaged", plan


@case("single", standby=True)
def late_upload_in_standby(d):
    west = d.world.other
    west.kill()
    slot = Path(max(glob.glob(path_of(west.store) + "/wal+/*")))
    late = slot.read_bytes()
    empty(path_of(west.store))
    slot.write_bytes(late)
    d.operator.follow_plan()
    yield d.operator.is_well(30) is None, "a standby is not started on a prefix that has only a stray segment"


@case("single", standby=True)
def reseeded_log_is_damaged(d):
    east, west = d.world.sites
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    west.kill()
    east.kill()
    before = copies(look(d, west.store), "revision")[west.store]
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + east.machines[0].disk.path, "--to=" + east.store)
    east.start()
    d.must("a write", lambda: serves(d, east.machines[0]))
    east.kill()
    zero(min(glob.glob(path_of(east.store) + "/wal+/*")))
    west.start()
    d.must("its attempt", lambda: "cannot copy" in west.machines[0].last_log() or not west.running())
    yield copies(look(d, west.store), "revision")[west.store] == before, "a standby keeps its writes until a re-seeded log can replace them"


@case("single", standby=True, hosted="fleet")
def set_back_to_before_reseed(d):
    east, west = d.world.sites
    east.kill()
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + east.machines[0].disk.path, "--to=" + east.store)
    east.start()
    set_back_behind_standby(d)
    done = d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store, "--force", "--leadership-lease=1s")
    yield done.returncode == 0, "a repair takes the base of a re-seed that the store's old manifest does not know", done


@case("single", standby=True, hosted="fleet")
def emptied_tenant_with_late_upload(d):
    east = d.world.primary
    d.world.other.stop()
    d.must("a write", lambda: d.ledger.write(east.machines[0], "blue"))
    d.must("another", lambda: d.ledger.write(east.machines[0], "blue"))
    with d.frozen():  # as if the second had come after the loss; a server that has noticed the loss uploads nothing
        folder, = Path(path_of(east.store)).glob("db/blue.*")
        late = max(folder.glob("wal+/*"))
        segment = late.read_bytes()
        empty(folder)
        late.write_bytes(segment)
    plan = look(d, "--endpoints=" + east.machines[0].address, "--standby-of=" + d.world.other.store)
    yield commands(plan) == [("run", "store", "reseed")], "its leader fills it again, and not a standby that lacks writes", plan


@case("single", standby=True, hosted="fleet")
def emptied_tenant_remembered_longer(d):
    east = d.world.primary
    machine, = east.machines
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    d.world.other.stop()
    d.must("a write", lambda: d.ledger.write(machine, "blue"))
    machine.stop()
    damage_last_write(machine.disk)
    empty(*glob.glob(path_of(east.store) + "/db/blue.*"))
    plan = look(d, machine.disk.path, "--standby-of=" + d.world.other.store)
    yield commands(plan) == [("run", "store", "reseed")], "no log is copied back that a disk knows to be too short", plan


@case("single", standby=True)
def fenced_after_forget(d):
    east, west = d.world.sites
    d.must("the forgetting", lambda: d.admin("forget", "--before=now", "--yes", "--wait=60s"))
    d.must("authentication", lambda: d.admin("user", "add", "root:secret") and d.admin("auth", "enable"))
    intact = slots(east)
    d.must("a write", lambda: d.admin("put", "x", "y", "--user=root:secret"))
    east.kill()
    for path in slots(east) - intact:
        zero(path)
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    west.kill()
    empty(path_of(west.store))
    yield first_command_works(d, west.store, east.store, "--to=" + west.new_store()), "a fenced store can be restored up to its damage, with its users"


def interrupt_switchover(d, is_far_enough):
    for _ in t4test.polls(120):  # on a slow machine, it may time out before that
        switchover = d.world.spawn("standby", "switchover", "--object-store=" + d.world.other.store, "--timeout=3s")
        d.must("the switchover", lambda: is_far_enough() or switchover.poll() is not None)
        switchover.kill()
        d.world.finish(switchover)
        if is_far_enough():
            return
    raise RuntimeError("no switchover has come far enough")


def kill_while_yielding(d, folder=""):
    east = d.world.primary
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    site = Path(path_of(east.store), folder, "site")
    east.kill()  # so the switchover cannot get any further
    interrupt_switchover(d, lambda: site.exists() and b"yielding" in site.read_bytes())
    return path_of(east.store)


@case("single", standby=True, hosted="branch")
def branch_lock_lost_in_switchover(d):
    os.unlink(*glob.glob(kill_while_yielding(d) + "/branches+/*/leader-lock"))
    yield advice_keeps(d, "preview"), "a branch without a lock does not keep a switchover from being undone"


@case("single", standby=True, hosted="fleet")
def catalog_damaged_in_switchover(d):
    zero(max(glob.glob(kill_while_yielding(d, "catalog") + "/catalog/wal+/*")))
    yield advice_keeps(d, "blue"), "a damaged catalog does not keep a switchover from being undone"


def promote_damaged(d, folder, *flags):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    east.cut_off()
    zero(max(glob.glob(path_of(west.store) + folder + "/wal+/*")))
    d.note_promotion(east)
    d.world.primary = west
    d.ledger.excuse("the damage", lambda write: write.key > 0)
    return d.world.t4("standby", "promote", "--object-store=" + west.store, "--force", *flags)


@case("single", standby=True)
def damaged_standby(d):
    yield promote_damaged(d, "").returncode == 1, "a promotion does not give up a damaged end unasked"
    yield advice_keeps(d, ""), "the plan finishes it"


@case("single", standby=True, hosted="fleet")
def damaged_tenant_of_standby(d):
    yield "skipping a damaged" in promote_damaged(d, "/db/blue.*").stderr, "a promotion skips a damaged tenant"
    plan = look(d, d.world.primary.store)
    yield commands(plan) == [("type", "standby", "promote")] and advice_keeps(d, "blue"), "the plan opens it", plan


@case("single", standby=True, hosted="fleet")
def damaged_catalog_of_standby(d):
    yield promote_damaged(d, "/catalog", "--accept-loss").returncode == 0 and advice_keeps(d, "blue"), "--accept-loss gives up a damaged end"


@case("single", standby=True)
def standby_without_manifest(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.stop()
    east.cut_off()
    Path(path_of(west.store), "manifest+/latest").unlink()
    plan = d.operator.look(d.operator.arguments(None))
    yield commands(plan) == [("run", "store", "reseed")] and first_command_works(d), "the standby's disk comes before a backup", plan


def slots(site, folder=""):
    return set(glob.glob(path_of(site.store) + folder + "/wal+/*"))


@case("single", standby=True, hosted="fleet")
def tenant_behind_damaged_catalog(d):
    east = d.world.primary
    before = slots(east, "/catalog")
    d.create_hosted("red")
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    blue, red = (Path(*glob.glob(f"{path_of(east.store)}/db/{name}.*/leader-lock")) for name in ("blue", "red"))
    held = blue.read_bytes()
    east.stop()
    blue.write_bytes(held)  # so the switchover cannot get any further
    interrupt_switchover(d, lambda: b"standby" in red.read_bytes())
    for slot in slots(east, "/catalog") - before:
        zero(slot)
    d.operator.recover()
    yield any(east.machines[0].ask("red", "/v3/kv/put", {"key": "eA=="}) for _ in t4test.polls(60)), \
        "a tenant that only the damaged part of the catalog lists is opened too"


@case("single", standby=True)
def damage_hides_promotion(d):
    east, west = d.world.sites
    last = os.path.basename(max(slots(west)))
    east.kill()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    d.world.primary = west
    d.must("a write", lambda: serves(d, west.machines[0]))
    used = max(d.ledger.books[""].meaning)
    d.operator.set_up_standby()
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    east.kill()
    for slot in slots(east):
        if os.path.basename(slot) > last:
            zero(slot)
    done = d.world.t4("standby", "promote", "--object-store=" + east.store, "--force", "--accept-loss")
    yield int(re.search(r"continue at (\d+)", done.stdout)[1]) > used, "a promotion jumps over a jump that the damage hides", done, used
    yield "giving up the damaged end" in done.stderr, "it says what it gives up", done


@case("single", standby=True, hosted="branch")
def rejoin_beside_lost_branch(d):
    east, west = d.world.sites
    west.machines[0].swap_disk()
    east.cut_off()
    d.world.shelf.clear()
    empty(os.path.dirname(*glob.glob(path_of(west.store) + "/branches+/*/cluster")))
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    d.world.primary = west
    east.reconnect()
    yield first_command_works(d), "a branch that the new primary has lost does not stop a rejoin"


@case("single", standby=True, hosted="fleet")
def gap_in_dropped_tenant(d):
    east, west = d.world.sites

    def copy_of_last(folder):
        return max(slots(east, folder)).replace(path_of(east.store), path_of(west.store))

    d.create_hosted("red")
    lost = copy_of_last("/db/red.*")
    d.found("red")
    later = copy_of_last("/db/red.*")
    d.must("the drop", lambda: d.admin("database", "drop", "red"))
    record = copy_of_last("/catalog")
    d.must("the copy", lambda: all(map(os.path.exists, (lost, later, record))))
    west.kill()
    east.cut_off()
    os.unlink(lost)
    yield first_command_works(d, west.store), "a gap in a dropped tenant does not stop the plan's promotion"


@case("single", standby=True, hosted="branch")
def stray_slot_in_promoted_branch(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    east.cut_off()
    last = Path(max(slots(west, "/branches+/*")))
    shutil.copy(last, last.with_name("%020d" % (int(last.name) + 1)))
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    d.world.primary = west
    yield advice_keeps(d, "preview"), "a segment that does not continue the log does not keep a branch closed"


@case("single", standby=True, hosted="branch")
def branches_come_back_first(d):
    east, west = d.world.sites
    east.kill()
    empty(path_of(east.store))
    said = d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store, "--leadership-lease=1s").stdout
    yield said.index("branches/latest is missing: taken") < said.index("wal/"), "a repair that is killed leaves no log without its branches", said


def lose_in_promotion(d, key):
    """A promotion stops before its jump, and the store then loses an object."""
    east, west = d.world.sites
    west.kill()
    east.cut_off()
    store = Path(path_of(west.store))
    slot = Path(max(slots(west)))
    intact = slot.read_bytes()
    zero(slot)
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    slot.write_bytes(intact)
    (store / key).unlink()
    d.note_promotion(east)
    d.world.primary = west
    return b"role opening" in (store / "site").read_bytes() and advice_keeps(d, "") and max(d.ledger.books[""].meaning) > 1 << 44


@case("single", standby=True)
def promotion_without_lock(d):
    yield lose_in_promotion(d, "leader-lock"), "an unfinished promotion that has lost its lock still jumps"


@case("single", standby=True)
def promotion_without_manifest(d):
    yield lose_in_promotion(d, "manifest+/latest"), "so does one that has lost its manifest"


def reseed_both(d, database):
    """Re-seeds east and west, each from its own disk. Returns the revisions at which that database continues."""
    for site in d.world.sites:
        site.kill()
    for site in d.world.sites:
        disk = site.machines[0].disk.path
        empty(path_of(site.store))
        Path(disk, "site").unlink(missing_ok=True)
        said = d.world.t4("store", "reseed", "--data-dir=" + disk, "--to=" + site.store).stdout
        yield int(re.search(f"saved {database} .*revisions continue at ([0-9]+)", said)[1])


@case("single", standby=True)
def both_sites_reseeded(d):
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    east, west = reseed_both(d, "the server's own")
    yield west > east + (1 << 36), "a re-seed from a standby's disk gets above the primary's", east, west


@case("single", standby=True, hosted="fleet")
def diverged_on_standby(d):
    machine, = d.world.other.machines
    machine.stop()
    Path(*glob.glob(machine.disk.path + "/db/*/identity")).with_name("diverged").touch()
    steps = d.operator.look(d.operator.arguments(None))["steps"]
    yield "set aside" in [step["action"] for step in steps], "a standby's diverged tenant is set aside", steps


@case("single", standby=True, hosted="fleet")
def tenant_lock_lost_in_switchover(d):
    os.unlink(*glob.glob(kill_while_yielding(d, "catalog") + "/db/blue.*/leader-lock"))
    done = d.world.t4("standby", "switchover", "--abort", "--object-store=" + d.world.other.store)
    yield done.returncode == 0, "a tenant without a lock does not keep a switchover from being undone", done


def promote_without(d, pattern, but_last=False):
    """The standby's store loses these objects before its promotion."""
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    east.cut_off()
    store = Path(path_of(west.store))
    for path in sorted(filter(Path.is_file, store.glob(pattern)))[:-1 if but_last else None]:
        path.unlink()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    d.world.primary = west
    assert list(store.rglob("skipped"))
    return store


@case("single", standby=True, hosted="fleet")
def skipped_tenant(d):
    store = promote_without(d, "db/blue.*/leader-lock")
    yield advice_keeps(d, "blue") and max(d.ledger.books["blue"].meaning) > 1 << 44 and not list(store.rglob("skipped")), \
        "a tenant that a promotion has skipped still jumps"


@case("single", standby=True, hosted="fleet")
def skipped_tenant_reseeded(d):
    store = promote_without(d, "db/blue.*/**/*", but_last=True)
    yield advice_keeps(d, "blue") and not list(store.rglob("skipped")), "after a re-seed, it no longer counts as skipped"


@case("majority", standby=True, hosted="fleet")
def skipped_tenant_of_all_members(d):
    store, west = promote_without(d, "db/blue.*/**/*", but_last=True), d.world.primary
    west.start()
    for m in west.machines:
        d.must("the catalog", lambda m=m: d.world.t4("database", "list", "--endpoints=" + m.address).returncode == 0)
        d.world.t4("get", "k", "--database=blue", "--consistency=s", "--command-timeout=2s", "--endpoints=" + m.address)
    shutil.rmtree(next(store.glob("db/blue.*")))
    said = d.world.t4("store", "reseed", "--endpoints=" + ",".join(m.address for m in west.machines), "--to=" + west.store).stdout
    yield re.search("saved blue .* revisions continue at", said), "a standby's disks jump, even if all are intact", said


@case("single", standby=True, hosted="fleet")
def sleeper_after_switchover(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    for site in east, west:
        d.world.t4("database", "sleep", "blue", "--endpoints=" + site.machines[0].address)
    d.must("the switchover", lambda: d.world.t4("standby", "switchover", "--object-store=" + west.store).returncode == 0)
    d.must("a write", lambda: serves(d, west.machines[0], "blue"))
    for words in ("create", "later", "--no-auth"), ("drop", "later"):  # east then shows that its catalog follows the store
        d.world.t4("database", *words, "--endpoints=" + west.machines[0].address)
        d.must("the new standby", lambda: ("later" in d.world.t4("database", "list", "--endpoints=" + east.machines[0].address).stdout) == (words[0] == "create"))
    standby, primary = reseed_both(d, "blue")
    yield standby > primary + (1 << 36), "the re-seeds of both sites differ for a tenant that has slept through a switchover", standby, primary


def set_back_before_restore(d):
    """The standby has a restore in place. The primary's store lacks it, but has a later segment."""
    east = d.world.primary
    machine, = east.machines
    revision = max(d.ledger.books["blue"].meaning)
    d.must("a write", lambda: serves(d, machine, "blue"))
    d.ledger.excuse("the restore", lambda write: write.revision > revision, "blue")
    d.must("the restore", lambda: d.world.t4("restore", "--in-place", f"--to-revision={revision}", "--database=blue", "--endpoints=" + machine.address).returncode == 0)
    d.ledger.check()
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    d.world.other.kill()
    d.must("two writes", lambda: serves(d, machine, "blue") and serves(d, machine, "blue"))
    east.kill()
    last = Path(max(slots(east, "/db/blue.*")))
    segment = last.read_bytes()
    set_store_back(d)
    last.write_bytes(segment)
    return machine


@case("single", standby=True, hosted="fleet")
def restore_on_standby_and_disk(d):
    set_back_before_restore(d)
    yield advice_keeps(d, "blue"), "a store does not get the segments after a restore without that restore"


@case("single", standby=True, hosted="fleet")
def restore_only_on_standby(d):
    set_back_before_restore(d).swap_disk()
    d.world.shelf.clear()
    yield advice_keeps(d, "blue"), "nor if only the standby has it"


def go_back_behind_standby(d, database="", forgets=False):
    east = d.world.primary
    machine, = east.machines
    for _ in range(1 if forgets else 2):  # so the old disk's next term is one that the standby knows
        d.must("the copy", lambda: d.operator.is_well(30) is None)
        machine.kill()
        machine.start()
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    if forgets:
        d.must("forgetting", lambda: d.admin("forget", "--before=now", "--yes"))
        d.must("the standby's checkpoint", lambda: any(Path(path_of(d.world.other.store)).glob("checkpoint+/**/manifest")) and
               b"\ncheckpoints 0" not in Path(path_of(d.world.other.store), "manifest+/latest").read_bytes())
    east.kill()
    set_store_back(d)
    roll_back(d, machine)
    d.ledger.excuse("the old disk and the old store")
    d.ledger.revisions_may_recur = True
    machine.start()
    d.must("a write", lambda: d.ledger.write(machine, database))
    return machine


@case("asynchronous", standby=True)
def leader_behind_its_standby(d):
    go_back_behind_standby(d)
    yield advice_keeps(d, ""), "a promotion names the writes of a primary that went back with its store"


@case("single", standby=True)
def leader_behind_forgetful_standby(d):
    go_back_behind_standby(d, forgets=True)
    yield advice_keeps(d, ""), "also if its store has them, and the standby has no log to compare"


@case("single", standby=True)
def leader_behind_standby_without_common_slot(d):
    machine = go_back_behind_standby(d, forgets=True)
    east, west = d.world.sites
    west.kill()
    for slot in Path(path_of(east.store)).glob("wal+/*"):  # the standby's own collection may not have run yet
        Path(path_of(west.store), "wal+", slot.name).unlink(missing_ok=True)
    for state, reach in ("runs", lambda: None), ("has stopped", machine.stop), ("has lost its disk", machine.swap_disk):
        reach()
        d.world.shelf.clear()
        plan = d.operator.look(d.operator.arguments(None))
        yield {west.store, west.machines[0].disk.path} & set(plan["choices"]) and not plan["steps"], f"a term that was used twice is a fork, if the leader {state}", plan


@case("single", standby=True)
def standby_has_only_compaction_of_forget(d):
    """It begins from a checkpoint that is compacted no further than its own disk was."""
    (primary,), (standby,) = (site.machines for site in d.world.sites)
    revision = write_some(d, 2)
    assert d.admin("compact", str(revision))
    d.must("the compaction", lambda: "compacted" in d.world.t4("get", "/founded", "--rev=2", "--consistency=s", "--endpoints=" + standby.address).stderr)
    standby.stop()
    old = d.world.new_name("old")
    copy_tree(standby.disk.path, old)
    d.disk_snapshots[standby] = standby.disk, old
    standby.start()
    assert d.admin("lease", "grant", "600")  # an entry without a revision
    d.must("forgetting", lambda: d.admin("forget", "--before=now", "--yes"))
    d.must("its part", lambda: "no longer has the history" in standby.last_log())
    standby.stop()
    roll_back(d, standby)
    standby.start()
    trouble = d.operator.is_well(30)
    yield trouble is None and "beginning from a checkpoint" in standby.last_log(), "the standby serves again", standby.last_log()


@case("asynchronous", standby=True)
def stopped_behind_standby(d):
    go_back_behind_standby(d).kill()
    yield advice_keeps(d, ""), "also if its server has stopped"


@case("single", standby=True, hosted="fleet")
def diskless_tenant_behind_standby(d):
    go_back_behind_standby(d, "blue").swap_disk()
    d.world.shelf.clear()
    yield advice_keeps(d, "blue"), "clearing a tenant names the writes that only its prefix has"


@case("single", standby=True, hosted="fleet")
def switchover_with_forked_sleeper(d):
    east, west = d.world.sites
    tenant, = glob.glob(path_of(east.store) + "/db/blue.*")
    east.stop()
    copy_tree(tenant, old := d.world.new_name("old"))
    east.start()
    d.must("the restart", lambda: serves(d, east.machines[0], "blue"))
    copied_slot(d, "blue")
    west.stop()
    east.stop()
    empty(tenant)
    subprocess.run(["cp", "-aT", old, tenant], check=True)
    east.machines[0].swap_disk()
    east.start()
    d.must("a write", lambda: east.machines[0].ask("blue", "/v3/kv/put", {"key": "eA=="}))
    d.must("its rest", lambda: d.admin("database", "sleep", "blue"))
    west.start()
    done = d.world.t4("standby", "switchover", "--object-store=" + west.store, "--timeout=10s")
    yield done.returncode == 1 and re.search("/db/blue.* does not continue the history", done.stderr) and \
        not Path(path_of(east.store), "catalog/site").exists(), "a switchover finds a fork in a sleeping tenant before it pauses any writes", done


@case("asynchronous", standby=True, hosted="fleet")
def refused_tenant_behind_standby(d):
    go_back_behind_standby(d, "blue").kill()
    yield advice_keeps(d, "blue"), "a tenant that its server refuses is not started again and again"


@case("single", standby=True)
def half_copied_reseed(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    for site in west, east:
        site.kill()
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + east.machines[0].disk.path, "--to=" + east.store)
    for folder in "sst+", "run+", "checkpoint+":
        shutil.copytree(Path(path_of(east.store), folder), Path(path_of(west.store), folder), dirs_exist_ok=True)
    empty(path_of(east.store))
    done = d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store, "--leadership-lease=1s")
    revisions = copies(look(d, east.store, west.store), "revision")
    yield done.returncode == 0 and revisions[east.store] == revisions[west.store], "a repair leaves out a re-seed that the standby had begun to copy", done, revisions


@case("majority", standby=True)
def standbys_objects_under_leader(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    d.must("a write", lambda: serves(d, east.machines[0]))
    os.rename(path_of(east.store), d.world.new_name("old"))  # the servers have it open, so they go on leading
    shutil.copytree(path_of(west.store), path_of(east.store))
    promised = set(d.ledger.books[""].promised)
    yield advice_keeps(d, "") and promised <= d.ledger.read(d.world.primary.running()[0], ""), "servers that lead are not taken for a standby's"


def lock_of(site, database=""):
    store = Path(path_of(site.store))
    return (next(store.glob(f"db/{database}.*")) if database else store).joinpath("leader-lock").read_bytes()


def stop_copying(d, database=""):
    """Returns the primary's machines, with the leader first."""
    east, west = d.world.sites
    d.must("the members", lambda: d.operator.is_well(30) is None and lock_of(east, database).count(b"\nmember ") == 3)
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    holder = re.search(b"holder (.{8})", lock_of(east, database))[1]
    return sorted(east.machines, key=lambda m: not any(holder in path.read_bytes() for path in Path(m.disk.path).glob("**/identity")))


def repair_from_standby(d, database=""):
    """The standby lacks the last write, and the repair knows of no cluster."""
    east, west = d.world.sites
    d.must("a write", lambda: d.ledger.write(east.running()[0], database, durable=True))
    east.kill()
    empty(path_of(east.store))
    d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store, "--leadership-lease=1s")


def start_in_turn(d, first, second):
    first.start()
    d.must("its wait", lambda: "compares logs" in first.last_log())
    second.start()


@case("lock", standby=True)
def follower_after_repair(d):
    _, follower, other = stop_copying(d)
    repair_from_standby(d)
    start_in_turn(d, follower, other)
    yield serves(d, follower), "a follower that starts first keeps the writes that the standby lacked"


@case("lock", standby=True, hosted="fleet")
def follower_opens_tenant_after_repair(d):
    _, follower, other = stop_copying(d, "blue")
    repair_from_standby(d, "blue")
    start_in_turn(d, follower, other)
    yield serves(d, follower, "blue"), "also those of a tenant"


@case("lock", standby=True)
def former_leader_after_repair(d):
    first = stop_copying(d)[0]
    first.kill()
    repair_from_standby(d)
    first.start()
    d.must("its wait", lambda: "t4 recover --alone" in first.last_log())
    d.world.t4("recover", "--object-store=" + d.world.primary.store, "--alone", "--take-over-now")
    d.ledger.excuse("--alone")
    yield serves(d, first), "if the standby has missed a failover, the former leader reuses no revision"


@case("lock", standby=True)
def old_list_after_repair(d):
    east = d.world.primary
    d.retire_disk(replaced := east.machines[-1])
    old, = d.world.shelf
    stop_copying(d)
    t4test.kill_together(east.machines[:-1])
    repair_from_standby(d)
    d.ledger.excuse("the loss of the only disk that has it")
    replaced.swap_disk(old)
    before = lock_of(east)
    replaced.start()
    d.must("the lock", lambda: lock_of(east) != before)
    east.start()
    yield serves(d, east.machines[0]), "nor do servers whose list lacks the one that had the last write"


@case("lock", standby=True)
def old_disk_of_other_site(d):
    east, west = d.world.sites
    d.retire_disk(east.machines[-1])
    old, = d.world.shelf
    d.must("the switchover", lambda: d.world.t4("standby", "switchover", "--object-store=" + west.store).returncode == 0)
    d.world.primary = west
    d.must("a write through each server", lambda: all(serves(d, machine) for machine in west.machines))
    d.must("their lists", lambda: all("listed 3" in Path(machine.disk.path, "servers").read_text() for machine in west.machines))
    for site in west, east:
        site.kill()
        empty(path_of(site.store))
    d.operator.finds_old_disks = True
    plan = d.operator.look(d.operator.arguments(None))
    started = {step.get("copy") for step in plan["steps"] if step["action"] == "start" and not step["standby"]}
    yield started == {m.disk.path for m in west.machines}, "the primary gets no fourth server from the other site's shelf", old.path, plan


def promote_stopped_standby(d):
    east, west = d.world.sites
    machine, = west.machines
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    for site in west, east:
        site.kill()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    return east, west, machine


def undo_promotion(d, is_in_place):
    east, west, machine = promote_stopped_standby(d)
    Path(machine.disk.path, "site").unlink()  # so a re-seed takes this disk, which has not seen the promotion
    east.machines[0].swap_disk()
    d.world.shelf.clear()
    east.store, east.standby_of, d.world.primary = east.new_store(), west.store, west
    east.start()
    d.must("the promotion's copy", lambda: copies(look(d, east.store), "revision")[east.store][0] == copies(look(d, west.store), "revision")[west.store][0])
    empty(path_of(west.store))
    west.store = west.store if is_in_place else west.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + west.store)
    west.start()
    d.must("a write", lambda: d.ledger.write(machine, ""))
    return west


@case("single", standby=True)
def undone_promotion_without_store(d):
    west = undo_promotion(d, is_in_place=True)
    west.kill()
    empty(path_of(west.store))
    plan = d.operator.look(d.operator.arguments(None))
    yield plan["choices"], "a standby's copy of a promotion does not replace the promoted site's directory", plan


@case("single", standby=True)
def reseed_undoes_promotion(d):
    west = undo_promotion(d, is_in_place=False)
    plan = d.operator.look(d.operator.arguments(None))
    yield plan["choices"] and not plan["steps"], "a standby's copy of a promotion does not replace the site that was promoted", plan
    d.operator.choose = lambda plan: west.store if plan["choices"] else None
    yield advice_keeps(d, ""), "the operator can keep that site"


@case("single", standby=True)
def both_sites_have_later_slot(d):
    east, west = d.world.sites
    machine, = east.machines
    target = write_some(d, 5)
    d.must("the restore", lambda: d.admin("restore", "--in-place", f"--to-revision={target}"))
    write_some(d, 1)
    d.must("the copy", lambda: os.path.basename(max(slots(west), default="")) == os.path.basename(max(slots(east))) and
           d.ledger.read(west.machines[0], "") == d.ledger.read(machine, ""))
    west.kill()
    leave_later_slots(d)
    accept_loss(d)
    machine.swap_disk()
    machine.start()
    write_some(d, 1)
    machine.swap_disk()
    os.unlink(path_of(east.store) + "/manifest+/latest")
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s", "--from-copy=" + west.store)
    machine.start()
    yield serves(d, machine), "a repair from the standby does not bring back the history that was given up"


@case("asynchronous", standby=True, hosted="branch")
def reseed_into_standbys_remains(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    for site in west, east:
        site.kill()
    east.machines[0].swap_disk()
    d.world.shelf.clear()
    empty(path_of(east.store))
    d.ledger.excuse("the loss of the primary", lambda write: not write.is_copied)
    store, disk = Path(path_of(west.store)), west.machines[0].disk.path
    for path in *store.glob("**/leader-lock"), store / "manifest+/latest", Path(disk, "site"):
        path.unlink()
    done = d.world.t4("store", "reseed", "--data-dir=" + disk, "--to=" + west.store, "--accept-loss")
    yield done.returncode == 1 and "remains of a standby" in done.stdout + done.stderr, "a re-seed refuses a store that still calls itself a standby", done
    yield advice_keeps(d, "preview"), "the plan takes another prefix"


@case("lock", standby=True, seal=True)
def repair_makes_new_seal_names(d):
    east, west = d.world.sites
    machine = east.machines[0]
    target = write_some(d, 1)
    d.must("the restore", lambda: d.admin("restore", "--in-place", f"--to-revision={target}"))
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    os.mkdir(repaired := d.world.new_name("repaired"))  # elsewhere, or the leader could put its own key back first
    shutil.copy(Path(path_of(east.store), "servers"), repaired)
    d.world.t4("store", "repair", "--object-store=" + d.world.url(repaired), "--from-copy=" + west.store, *d.world.seal_flags)
    with d.frozen():
        empty(path_of(east.store))
        shutil.copytree(repaired, path_of(east.store), ignore=shutil.ignore_patterns(".*"), dirs_exist_ok=True)
    target = write_some(d, 1)
    yield any(d.admin("restore", "--in-place", f"--to-revision={target}") for _ in t4test.polls(30)), \
        "a running server takes the key for names that a repair has made", machine.last_log()
    yield d.world.t4("verify", "--object-store=" + east.store, *d.world.seal_flags).returncode == 0, "others can read its files"


@case("asynchronous", standby=True)
def forced_repair_after_promotion(d):
    _, west, machine = promote_stopped_standby(d)
    machine.start("--upload-max-age=1h")
    d.must("a write", lambda: d.ledger.write(machine, ""))
    machine.kill()
    said = d.world.t4("store", "repair", "--object-store=" + west.store, "--force", "--leadership-lease=1s").stdout
    yield "only the last leader's data directory may lead" in said, "a repair keeps the lock of a server that has not uploaded yet", said
    machine.start()
    yield serves(d, machine), "that server goes on"


def promote_unfenced(d):
    east, west = d.world.sites
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    east.cut_off()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.must("the new primary", lambda: all(machine.leads() for machine in west.machines))
    west.kill()
    east.reconnect()


def fence_without_locks(d, *sites):
    east, west = d.world.sites
    promote_unfenced(d)
    for site in sites:
        Path(path_of(site.store), "leader-lock").unlink()
    west.start()
    yield any("the old primary is fenced" in machine.last_log() for _ in t4test.polls(60) for machine in west.machines), \
        "voters whose store has lost its lock still fence the old primary"
    yield copies(look(d, east.store), "role")[east.store] == ("fenced",), "its store says so"
    east.start()
    yield any(not east.running() for _ in t4test.polls(60)), "and its servers refuse to start"


@case("majority", standby=True)
def fence_without_own_lock(d):
    yield from fence_without_locks(d, d.world.other)


@case("majority", standby=True)
def fence_without_either_lock(d):
    yield from fence_without_locks(d, *d.world.sites)


@case("majority", standby=True)
def fence_after_unread_manifest(d):
    east, west = d.world.sites
    east.kill()
    d.world.t4("recover", "--object-store=" + east.store, "--alone", "--take-over-now")  # its term is now above a fence's
    east.start()
    write_some(d, 1)
    promote_unfenced(d)
    manifest = Path(path_of(east.store), "manifest+/latest")
    content = manifest.read_bytes()
    for path in manifest, *(Path(path_of(site.store), "leader-lock") for site in d.world.sites):
        path.unlink()
    west.start()
    d.must("the first attempt", Path(path_of(east.store), "leader-lock").exists)
    manifest.write_bytes(content)
    yield any("the old primary is fenced" in machine.last_log() for _ in t4test.polls(90) for machine in west.machines), \
        "a fence that began without the manifest ends once that is back"


def remember_far_slot(d, last_index):
    """A member has met a re-seeded store, whose slots lie far ahead. Then the old store came back."""
    east = d.world.primary
    member = east.machines[-1]  # the last to stop
    write_some(d, 3)
    east.stop()
    memory = Path(member.disk.path, "store-memory")
    text = re.sub(rb"next-slot .*", b"next-slot 1808950030761984", memory.read_bytes().partition(b"crc ")[0])
    text = re.sub(rb"last-index .*", last_index, text)
    memory.write_bytes(text + b"crc %08x\n" % t4test.crc32c(text))
    member.start()
    yield serves(d, member), "the member leads"


@case("lock")
def place_in_reseeded_store(d):
    yield from remember_far_slot(d, b"last-index 1")
    last_slot = max(int(path.name) for path in Path(path_of(d.world.primary.store), "wal+").iterdir() if path.name.isdigit())
    yield last_slot < 1000, "it continues the store's log, which has more entries than its remembered place", last_slot


@case("lock")
def gap_of_countless_slots(d):
    yield from remember_far_slot(d, rb"\g<0>")
    d.operator.recover()
    yield serves(d, d.world.primary.running()[0]), "and the advice ends well"


@case("single", standby=True)
def promoted_site_copies_its_fenced_primary(d):
    east, west = d.world.sites
    machine, = west.machines
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    write_some(d, 1)  # the sites fork
    east.kill()
    d.ledger.excuse("the promotion")
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.world.primary = west
    west.start()
    write_some(d, 2)
    east.store, east.standby_of = east.new_store(), west.store
    east.machines[0].swap_disk()
    east.start()  # a second standby, which the plan prefers
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    east.kill()
    west.kill()
    disk = machine.disk.path
    machine.swap_disk()
    empty(path_of(west.store))
    machine.start()  # still with --standby-of
    d.must("the copy", lambda: "is no longer the primary's store" in machine.last_log())
    yield "restart with" not in machine.last_log(), "the server is not told to become its own standby", machine.last_log()
    machine.stop()
    words = west.store, east.store, disk, "--keep=" + disk, "--to=" + west.new_store()
    plan = look(d, *words)
    yield ("run", "store", "reseed") in commands(plan) and any("writes" in loss["text"] for step in plan["steps"] if step["action"] == "run"
                                                               for loss in step["gives_up"]), "the plan gives up that copy", plan["steps"]
    yield "--as-primary" in str(plan["steps"]) and first_command_works(d, *words), "and its re-seed accepts the old disk"


def promote_without_fence(d):
    east, west = d.world.sites
    east.cut_off()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    west.kill()
    return east, west


@case("single", standby=True)
def promoted_site_is_away_while_old_one_leads(d):
    east, west = promote_without_fence(d)
    west.cut_off()
    east.reconnect()
    east.kill()
    east.start()
    d.must("the old site", east.machines[0].leads)
    plan = look(d, west.store, "--standby-of=" + east.store, "--endpoints=" + east.machines[0].address)
    yield any(west.store in text for text in plan["unseen"]), "a leader does not hide that a named store gives no answer", plan


@case("single", standby=True)
def promoted_store_needs_repair_while_old_site_leads(d):
    east, west = promote_without_fence(d)
    for name in "leader-lock", "manifest+/latest":
        Path(path_of(west.store), name).unlink()
    east.reconnect()
    empty(path_of(east.store))
    east.machines[0].swap_disk()
    d.world.t4("restore", "--from=" + d.backups[1].name, "--into=" + east.store)
    east.start()
    d.must("the old site", east.machines[0].leads)
    plan = look(d, west.store, "--standby-of=" + east.store, "--endpoints=" + east.machines[0].address)
    yield any(west.store in text and "t4 store repair" in text for text in plan["unseen"]), "nor that one cannot be read before a repair", plan


@case("majority")
def refused_voters_return_without_store(d):
    east = d.world.primary
    new, *old = east.machines
    d.must("the voters", lambda: all("INFO a majority of the voters elects the leader\n" in m.last_log() for m in east.machines))
    write_some(d, 2)
    east.kill()
    set_store_back(d)
    d.world.t4("recover", "--object-store=" + east.store, "--accept-loss", "--take-over-now")
    d.ledger.excuse("--accept-loss")
    new.swap_disk()
    new.start()
    write_some(d, 1)
    east.start()
    d.must("their refusal", lambda: not any(m.runs for m in old))
    new.kill()
    Path(path_of(east.store), "leader-lock").unlink()
    for machine in old:
        machine.start()
    d.must("their verdicts", lambda: any(m.leads() for m in old) or not any(m.runs for m in old))
    yield not any(m.leads() for m in old), "voters whose writes the store has given up do not go on with them"
    yield advice_keeps(d, ""), "and the advice ends in a database that serves"


@case("lock", standby=True)
@case("single", standby=True)  # no other server takes a term while it stops
def switchover_to_new_lock(d):
    east, west = d.world.sites
    for _ in range(3):  # each term raises the lock's counter
        east.stop()
        east.start()
        write_some(d, 1)
    d.must("the switchover", lambda: d.world.t4("standby", "switchover", "--object-store=" + west.store).returncode == 0)
    d.must("the standby", lambda: all("role=standby" in m.last_log().rpartition("INFO ready")[2] for m in east.machines))
    d.world.primary = west
    write_some(d, 1)
    state = d.ledger.read(west.machines[0], "")
    d.must("the new term on all disks", lambda: all(d.ledger.read(machine, "") == state for machine in east.machines))
    east.stop()
    east.start()  # a start notes the log's term
    d.must("the starts", lambda: all(d.ledger.read(machine, "") == state for machine in east.machines))
    Path(path_of(east.store), "leader-lock").unlink()
    d.must("the way back", lambda: d.world.t4("standby", "switchover", "--object-store=" + east.store).returncode == 0)
    d.world.primary = east
    d.must("their verdicts", lambda: all(not m.runs or d.ledger.write(m, "") for m in east.machines))
    yield all(m.runs for m in east.machines), "servers accept the lock that their copier has made anew", [m.last_log()[-600:] for m in east.machines]


@case("single", standby=True)
def former_primary_is_set_back(d):
    east, west = d.world.sites
    machine, = east.machines
    east.stop()
    east.start()
    write_some(d, 2)
    with d.frozen():
        old = d.world.new_name("old")
        copy_tree(path_of(east.store), old)
    d.must("the switchover", lambda: d.world.t4("standby", "switchover", "--object-store=" + west.store).returncode == 0)
    d.world.primary = west
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    east.kill()
    empty(path_of(east.store))
    subprocess.run(["cp", "-aT", old, path_of(east.store)], check=True)
    machine.start(names_other_site=False)
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    yield not machine.runs and "the lock's counter" in machine.last_log(), "a former primary refuses the lock from before the switchover", machine.last_log()


@case("single")
def leader_uses_damaged_store_beside_old_one(d):
    east = d.world.primary
    machine, = east.machines
    old, new = east.store, d.world.url(d.world.new_name("store"))
    east.cut_off(with_machines=False)
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + new, "--accept-loss")
    machine.swap_disk()  # only that disk knows of the old store, which is not fenced
    east.reconnect()
    east.store = new
    east.start()
    write_some(d, 1)
    with d.frozen():
        for name in "leader-lock", "manifest+/latest":
            Path(path_of(new), name).unlink()
    plan = look(d, old, new, "--endpoints=" + machine.address)
    yield plan["next_store"] != old and commands(plan), "the plan mends the leader's store, and does not go back to the old one", plan


@case("asynchronous", standby=True)
def copier_replaces_checkpoint_during_start(d):
    """An old disk begins from the checkpoint of one re-seed. Then the copier brings a second one, whose checkpoint is older."""
    east, west = d.world.sites
    west.machines.append(Machine(west, 1))
    (primary,), (standby, copier) = east.machines, west.machines
    write_some(d, 2)
    empty(path_of(east.store))
    d.must("the first re-seed", lambda: d.admin("store", "reseed", "--to=" + east.store))
    state = d.ledger.write(primary, "", durable=True)
    east.kill()  # before it flushes its engine, from which the second checkpoint is made
    d.must("the copy", lambda: d.ledger.read(standby, "") == state)
    west.stop()
    roll_back(d, standby)
    empty(path_of(east.store))
    east.store = east.new_store()
    d.world.t4("store", "reseed", "--data-dir=" + primary.disk.path, "--to=" + east.store, "--accept-loss")
    east.start()
    control = Path(d.world.folder, "faults")
    control.write_text("fail get wal/000000000 1000000 before\n")  # the slots before the second re-seed
    standby.start("--object-store=fault+" + west.store, f"--plugin-option=fault.control={control}", names_other_site=False)
    d.must("its checkpoint", lambda: "injected" in standby.last_log())
    standby.process.send_signal(signal.SIGSTOP)  # so the other server copies
    try:
        west.standby_of = east.store
        copier.start()
        write_some(d, 1)
        state = d.ledger.read(primary, "")
        d.must("the second copy", lambda: d.ledger.read(copier, "") == state)
    finally:
        standby.process.send_signal(signal.SIGCONT)
    yield any(d.ledger.read(standby, "") == state for _ in t4test.polls(60)), "the server follows the new log", standby.last_log()


@case("asynchronous", standby=True)
def format_is_lost_with_lock(d):
    east = d.world.primary
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    east.machines[0].swap_disk()
    store = Path(path_of(east.store))
    (store / "leader-lock").unlink()
    for slot in sorted(store.glob("wal+/*"))[1:]:
        zero(slot)
    d.ledger.excuse("the lost disk")
    d.world.t4("store", "repair", "--object-store=" + east.store)  # nothing that is left shows the format
    d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + d.world.other.store)
    east.start("--take-over-now", "--accept-loss")
    d.must("a write", lambda: serves(d, east.machines[0]))
    yield any((store / "leader-lock").read_bytes().startswith(b"t4-lock 7") for _ in t4test.polls(60)), "the lock gets its format back"
    yield d.operator.is_well(30) is None, "so the standby copies again"


@case("majority", standby=True, seal=True)
def new_servers_meet_former_voters(d):
    east, west = d.world.sites
    east.kill()
    empty(path_of(east.store))  # after a re-seed, its lock's counter is far above the other site's
    d.world.t4("store", "reseed", *("--data-dir=" + m.disk.path for m in east.machines), "--to=" + east.store, "--accept-loss", *d.world.seal_flags)
    east.start()
    d.must("the voters", lambda: d.operator.is_well(30) is None and "majority of the voters elects" in east.machines[0].last_log())
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    east.cut_off()
    before = set(glob.glob(path_of(west.store) + "/wal+/*"))
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force", *d.world.seal_flags)
    d.note_promotion(east)
    d.world.primary = west
    d.must("the promotion", lambda: serves(d, west.machines[0]))
    west.kill()
    for slot in set(glob.glob(path_of(west.store) + "/wal+/*")) - before:
        zero(slot)  # so the log ends with the old site's list of voters
    for machine in west.machines:
        machine.swap_disk()
    d.world.shelf.clear()
    d.ledger.excuse("the lost disks")
    west.start()
    d.must("their wait", lambda: all(not m.runs or "no leader" in m.last_log() for m in west.machines))
    d.operator.follow_plan()
    yield any(d.ledger.write(west.machines[0], "") for _ in t4test.polls(20)), "after one plan, they no longer wait for those voters"


@case("lock", standby=True, hosted="fleet")
def old_disk_before_first_copy(d):
    east, west = d.world.sites
    machine = east.machines[0]
    d.must("the copy", lambda: d.operator.is_well(30) is None)
    west.kill()
    slots, = Path(path_of(west.store)).glob("db/blue.*/wal+")
    before, copied = set(slots.iterdir()), d.ledger.read(machine, "blue")
    for _ in range(3):  # its log must show that one of them was committed
        d.must("a write", lambda: serves(d, machine, "blue"))
    machine.stop()
    east.cut_off()
    west.start()
    d.world.t4("standby", "promote", "--object-store=" + west.store, "--force")
    d.note_promotion(east)
    d.world.primary = west
    d.must("the promotion", lambda: serves(d, west.machines[0], "blue"))
    west.kill()
    east.reconnect()
    old, east.store, east.standby_of = east.store, east.new_store(), west.store
    d.world.t4("standby", "rejoin", "--object-store=" + old, "--data-dir=" + machine.disk.path, "--to=" + east.store, "--standby-of=" + west.store)
    later = {path: path.read_bytes() for path in set(slots.iterdir()) - before}
    for path in later:  # the copy stops before the promotion
        path.unlink()
    machine.start()
    d.must("its verdict", lambda: d.ledger.read(machine, "blue") or "has not reached" in machine.last_log())
    yield (d.ledger.read(machine, "blue") or copied) <= copied, "during its first copy, a standby on an old disk serves no write that was given up"
    for path, segment in later.items():
        path.write_bytes(segment)
    west.start()
    d.must("the primary", lambda: serves(d, west.machines[0], "blue"))
    state = d.ledger.read(west.machines[0], "blue")
    yield any(d.ledger.read(machine, "blue") == state for _ in t4test.polls(60)), "and then it follows", machine.last_log()


run_cases("61510:promote,recover-without-disks,roll-back-disk,set-back-bucket,empty-bucket,return-old-disks")  # the roles swap back
