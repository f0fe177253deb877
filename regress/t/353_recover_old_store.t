#!/usr/bin/env python3
"""353_recover_old_store.t - servers and t4 recover meet a store that was set back, as a whole or in part.

SPDX-License-Identifier: Apache-2.0
"""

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
from cases import (accept_loss, advice_keeps, case, commands, look, run_cases, serves, set_store_back,  # noqa: E402
                   start_with_faults, write_some, zero)
from drill import commits_on_all  # noqa: E402
from operations import empty, restore_backup, restore_in_place, roll_back  # noqa: E402
from sites import copy_tree, encoded, path_of  # noqa: E402


@case("majority", hosted="fleet")
def tenant_of_old_store(d, loses_lock=False):
    east = d.world.primary
    first, second, _ = east.machines
    east.stop()  # only the third keeps its copy of the tenant
    shutil.rmtree(Path(path_of(east.store), "db"))  # so the others cannot open it yet
    manifest = Path(path_of(east.store), "catalog", "manifest+", "latest")
    stopped = manifest.read_bytes()
    for machine in first, second:
        shutil.rmtree(Path(machine.disk.path, "db"))
        machine.start()
    d.must("the starts", lambda: all("INFO ready" in m.last_log() for m in east.running()) and manifest.read_bytes() != stopped)
    with d.frozen():
        set_store_back(d)
        if loses_lock:
            Path(path_of(east.store), "catalog", "leader-lock").unlink()
        tenants = Path(path_of(east.store), "db").rename(d.world.new_name("tenants"))
    d.must("their warnings", lambda: all(re.search("recovery needs reason|uploads are paused", m.last_log()) for m in east.running()))
    tenants.rename(Path(path_of(east.store), "db"))
    refusal = "cannot open the database.*data of the catalog"
    d.must("a verdict", lambda: d.ledger.read(first, "blue") is not None or re.search(refusal, first.last_log()))
    yield re.search(refusal, first.last_log()), "servers that know of an old catalog take no tenant from that store", first.last_log()
    steps = d.operator.look(d.operator.arguments(None))["steps"]
    yield steps[0]["action"] == "stop", "the plan stops them before it mends the catalog", steps
    yield advice_keeps(d, "blue"), "so the advice keeps its writes"


@case("majority", hosted="fleet")
def tenant_of_old_store_without_lock(d):
    yield from tenant_of_old_store(d, loses_lock=True)


@case("majority", hosted="fleet")
def tenant_beside_lost_lock(d):
    east = d.world.primary
    machine = east.machines[0]
    machine.stop()
    shutil.rmtree(Path(machine.disk.path, "db"))
    d.must("the next leader's upload", lambda: d.admin("database", "create", d.world.new_name("red").rpartition("/")[2], "--no-auth"))
    Path(path_of(east.store), "catalog", "leader-lock").unlink()
    d.must("the warning", lambda: any("lost data that a recovery needs" in m.last_log() for m in east.running()))
    tenants = Path(path_of(east.store), "db").rename(d.world.new_name("tenants"))
    machine.start()
    d.must("its warning", lambda: "lost data that a recovery needs reason" in machine.last_log())
    with d.frozen():
        subprocess.run(["cp", "-aT", tenants, Path(path_of(east.store), "db")], check=True)
    d.must("its verdict", lambda: d.ledger.read(machine, "blue") is not None or "data of the catalog" in machine.last_log())
    yield "data of the catalog" not in machine.last_log(), "a catalog that has only lost its lock keeps no server from a tenant", machine.last_log()


@case("majority")
def former_voter_meets_old_lock(d):
    east = d.world.primary
    lock = Path(path_of(east.store), "leader-lock")
    d.world.setup.shape = "lock"
    for _ in range(3):
        east.stop()
        old = lock.read_bytes()
        east.start()
        d.must("the other rule", lambda: b"rule votes" not in lock.read_bytes() and all(d.ledger.write(m, "", durable=True) for m in east.machines))
    follower = min(east.machines, key=lambda machine: "INFO leading" in machine.last_log())
    east.kill()
    lock.write_bytes(old)
    follower.start()
    d.must("its verdict", lambda: lock.read_bytes() != old or re.search("older (version|than the manifest)", follower.last_log()))
    yield lock.read_bytes() == old, "it takes no lock that is older than the manifest", follower.last_log()
    yield advice_keeps(d, ""), "and the advice ends in a database that serves"


@case("lock", hosted="branch")
def members_wait_for_witness(d):
    east = d.world.primary
    *others, witness = east.machines
    lock, = Path(path_of(east.store)).glob("branches+/*/leader-lock")
    d.must("three members", lambda: all(serves(d, m, "preview") for m in east.machines) and lock.read_bytes().count(b"\nmember ") == 3)
    with d.frozen():
        copy_tree(lock.parent, old := d.world.new_name("old"))
    for machine in others:
        machine.kill()
    for _ in range(3):  # an election must not be enough to reach the lock's counter again
        d.must("a write of its own", lambda: serves(d, witness) and serves(d, witness, "preview"))
        d.must("no members", lambda: not any(b"\nmember " in path.read_bytes() for path in Path(path_of(east.store)).rglob("leader-lock")))
        witness.stop()
        witness.start()
    witness.kill()
    empty(lock.parent)
    shutil.copytree(old, lock.parent, dirs_exist_ok=True)
    east.start()
    d.must("the refusals", lambda: d.ledger.write(others[0], "preview") or witness.last_log().count("is older than this data directory") > 5)
    yield "has refused the store" in others[0].last_log() + others[1].last_log(), "members wait for a running one that has seen a newer store"
    yield advice_keeps(d, "preview"), "and the advice keeps its writes"


@case("single", hosted="fleet", seal=True)
def checkpoint_of_another_history(d):
    """It was on its way while the store was set back, and its files have names from another seal."""
    east = d.world.primary
    machine, = east.machines
    restore_backup(d)
    for _ in range(8):  # more slots than the old store has
        d.must("a write", lambda: d.ledger.write(machine, "blue"))
    folder, = Path(path_of(east.store)).glob("db/blue.*")
    earlier = set(folder.rglob("*"))
    restore_in_place(d)
    machine.swap_disk()
    d.world.shelf.clear()
    late = {path: path.read_bytes() for path in set(folder.rglob("*")) - earlier if path.is_file()}
    set_store_back(d)
    for path, content in late.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    d.ledger.excuse("the old store")
    d.ledger.revisions_may_recur = True
    d.world.t4("store", "repair", "--object-store=" + east.store, "--force", "--leadership-lease=1s", *d.world.seal_flags)
    machine.start()
    d.must("its failure", lambda: machine.ask("blue", "/v3/kv/range", {"key": "AA=="}) or "cannot open the database" in machine.last_log())
    plan = d.operator.look(d.operator.arguments(None))
    yield ("type", "backup", "restore") in commands(plan), "the plan does not count on an older checkpoint that no log continues", plan["steps"]
    yield advice_keeps(d, "blue"), "and ends in a tenant that serves"


@case("single", hosted="fleet")
def checkpoint_before_the_log(d):
    east = d.world.primary
    machine, = east.machines
    folder, = Path(path_of(east.store)).glob("db/blue.*")

    def make_checkpoint():
        machine.stop()
        machine.start("--checkpoint-interval=1h")
        for _ in range(3):
            d.must("a write", lambda: d.ledger.write(machine, "blue"))
        revision = max(d.ledger.books["blue"].meaning)
        machine.stop()
        machine.start("--checkpoint-interval=300ms")
        d.must("a checkpoint", lambda: d.ledger.read(machine, "blue") and
               f"checkpoint-revision {revision}\n".encode() in (folder / "manifest+/latest").read_bytes())
        machine.stop()
        return revision

    d.must("an entry without a revision", lambda: [machine.ask("blue", "/v3/lease/grant", {"TTL": 600}) for _ in range(2)][-1])
    revision = make_checkpoint()
    earlier = set(folder.rglob("*"))
    make_checkpoint()
    machine.swap_disk()
    d.world.shelf.clear()
    sorted(set(folder.glob("wal+/*")) - earlier)[1].unlink()
    d.world.t4("store", "repair", "--object-store=" + east.store, "--force", "--leadership-lease=1s")
    for run in set(folder.glob("run+/*")) - earlier:
        run.unlink()
    machine.start()
    d.must("its failure", lambda: machine.ask("blue", "/v3/kv/range", {"key": "AA=="}) or "cannot open the database" in machine.last_log())
    first, second = (d.operator.look(d.operator.arguments(None))["steps"] for _ in range(2))
    yield f"checkpoint of revision {revision} " in first[-1]["text"], "the plan names a checkpoint that is newer than the backup", first
    words = re.search(r"t4 (restore .*--into=)URL", first[-1]["text"])[1] + d.world.url(d.world.new_name("copy"))
    yield (done := d.world.t4(*words.split())).returncode == 0 and f"revision {revision}" in done.stdout, "and the command that keeps it", done
    yield first[-1] == second[-1], "and looking does not make it forget the failure", second


def restore_and_lose_engine(d, lose, database=""):
    """The restore leaves a gap in every log, and the store is set back to before it."""
    east = d.world.primary
    restore_in_place(d, database)
    d.must("a write", lambda: all(d.ledger.write(machine, database, durable=True) for machine in east.machines))
    east.stop()
    set_store_back(d)
    d.world.shelf.clear()
    for machine in east.machines:
        lose(machine)
    return d.operator.look(d.operator.arguments(None))


@case("majority")
def flag_sets_restored_engine_aside(d):
    def start_in_vain(machine):
        machine.start("--discard-divergent-tail")
        d.must("its refusal", lambda: not machine.runs)

    plan = restore_and_lose_engine(d, start_in_vain)
    revisions = {copy["revision"] for copy in plan["copies"] if copy["kind"] == "directory"}
    yield max(revisions) == max(d.ledger.books[""].meaning), "the directories still show the writes after the restore", plan
    yield advice_keeps(d, ""), "and the advice keeps them"


@case("single")
def flag_sets_restored_engine_of_single_server_aside(d):
    yield from flag_sets_restored_engine_aside(d)


@case("majority")
def restored_engine_is_lost(d):
    restore_and_lose_engine(d, lambda machine: shutil.rmtree(Path(machine.disk.path, "engine")))
    yield advice_keeps(d, ""), "the advice ends in a database that serves"


@case("lock")
def restored_engine_of_member_is_lost(d):
    yield from restored_engine_is_lost(d)


@case("majority", hosted="fleet")
def restored_engine_of_tenant_is_lost(d):
    def lose(machine):
        for engine in Path(machine.disk.path).glob("db/*/engine"):
            shutil.rmtree(engine)

    restore_and_lose_engine(d, lose, "blue")
    yield advice_keeps(d, "blue"), "the advice ends in a tenant that serves"


@case("single", hosted="fleet")
def restored_engine_of_single_servers_tenant_is_lost(d):
    yield from restored_engine_of_tenant_is_lost(d)


@case("lock", hosted="branch")
def branch_names_replaced_server(d):
    """New servers go on with main, and then one of the old disks returns."""
    east = d.world.primary
    returning = east.machines[-1]
    d.must("the branch's members", lambda: d.ledger.write(returning, "preview", durable=True) and
           any(commits_on_all(machine, "preview") for machine in east.machines))
    d.must("an upload of main", lambda: d.ledger.write(returning, "", durable=True))
    east.kill()
    old = returning.disk
    accept_loss(d)
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("the new servers", lambda: all(d.ledger.write(machine, "", durable=True) for machine in east.machines))
    returning.stop()
    returning.swap_disk(old)
    d.world.shelf.clear()
    step = d.operator.look(d.operator.arguments(None))["steps"][0]
    yield "--accept-loss" in step["words"], "the plan does not wait for a server that it will never start", step
    d.operator.note_losses(step)
    yield d.operator.run(step["words"] + ["--take-over-now"]) and serves(d, east.machines[0], "preview"), "and the branch serves again"


@case("lock", hosted="fleet")
def replaced_server_has_newest_writes(d):
    """The tenant's lock names three servers. The one that is left has an old copy."""
    east, w = d.world.primary, d.world

    def await_members():
        d.must("the tenant's members", lambda: all(d.ledger.write(machine, "blue", durable=True) for machine in east.machines) and
               any(commits_on_all(machine, "blue") for machine in east.machines))

    def leads_blue(machine):
        status = machine.ask("blue", "/v3/maintenance/status", {})
        return status["leader"] == status["header"]["member_id"]

    await_members()
    survivor = next(machine for machine in east.machines if not leads_blue(machine))
    lost = [machine for machine in east.machines if machine is not survivor]
    folder, = Path(survivor.disk.path).glob("db/*/")
    with d.frozen():
        copy_tree(str(folder), old := w.new_name("old"))
    await_members()
    d.must("writes that are not uploaded", lambda: all(d.ledger.write(lost[0], "blue") for _ in range(5)))
    east.kill()
    disk = lost[0].disk
    for part in "wal", "engine":
        shutil.rmtree(folder / part)
        Path(old, part).rename(folder / part)
    w.t4("recover", f"--object-store={east.store}/catalog", "--alone", "--take-over-now")
    for machine in lost:
        machine.swap_disk()
    w.shelf.clear()
    # The new servers must not open the tenant yet.
    hidden = {path: path.rename(w.new_name("hidden")) for path in (Path(path_of(east.store), "db"), folder.parent)}
    survivor.start()
    d.must("the survivor", survivor.leads)
    east.start()
    d.must("the new servers", lambda: all(machine.leads() for machine in east.machines))
    east.stop()
    for path, aside in hidden.items():
        shutil.rmtree(path, ignore_errors=True)
        aside.rename(path)
    w.shelf.append(disk)
    d.operator.finds_old_disks = True
    promised = set(d.ledger.books["blue"].promised)
    yield advice_keeps(d, "blue") and promised <= set(d.ledger.books["blue"].promised), "the advice keeps the writes of its disk"


@case("single", standby=True, hosted="branch")
def standby_loses_manifest_of_branch(d):
    east, west = d.world.sites
    manifest, = Path(path_of(west.store)).glob("branches+/*+/manifest+/latest")
    manifest.unlink()
    plan = d.operator.look(d.operator.arguments(None))
    yield plan["steps"] or manifest.exists(), "the plan does not say that all is well", plan
    yield any(manifest.exists() for _ in t4test.polls(120)), "the standby copies it again, although the branch is idle"
    state = d.ledger.write(east.machines[0], "preview", durable=True)
    yield any((d.ledger.read(west.machines[0], "preview") or set()) >= state for _ in t4test.polls(60)), "and serves the next write"


@case("single", standby=True)
def standby_loses_manifest_of_last_copy(d):
    east, west = d.world.sites
    east.kill()
    shutil.rmtree(path_of(east.store))
    d.must("the copier's error", lambda: "cannot copy" in west.machines[0].last_log())
    manifest = Path(path_of(west.store), "manifest+", "latest")
    manifest.unlink()
    yield any(manifest.exists() for _ in t4test.polls(120)), "the standby writes it again, without trusting the primary's store"


def return_after_restore(d):
    """The other members go on from a backup with new disks. The last one comes back with its old disk."""
    east, w = d.world.primary, d.world
    *others, old = east.machines
    east.kill()
    empty(path_of(east.store))
    assert w.t4("backup", "restore", d.backups[0].name, "--object-store=" + east.store).returncode == 0
    for machine in others:
        machine.swap_disk()
        machine.start()
    w.shelf.clear()
    shutil.rmtree(Path(old.disk.path, "db"))
    d.must("the new servers", lambda: all(machine.leads() for machine in others))
    old.start("--discard-divergent-tail")


@case("majority", hosted="fleet")
def member_discards_engine_without_checkpoint(d):
    """Its log begins after a re-seed, and the restored backup has only a log."""
    east, w = d.world.primary, d.world
    old = east.machines[-1]
    east.kill()
    empty(path_of(east.store))
    w.t4("store", "reseed", *("--data-dir=" + machine.disk.path for machine in east.machines), "--to=" + east.store)
    east.start()
    d.must("a shorter log", lambda: d.ledger.write(old, "blue") and
           '"index":1,' not in w.t4("wal", "export", f"--data-dir={old.disk.path}/catalog").stdout.replace(" ", ""))
    return_after_restore(d)
    d.must("its refusal", lambda: not old.runs and "no checkpoint that reaches" in old.last_log())
    # If the engine was flushed before the kill, the directory is a fork.
    step, *_ = d.operator.look(d.operator.arguments(None))["steps"] or d.operator.look(d.operator.arguments(east.store))["steps"]
    yield (step["action"], step.get("copy")) == ("set aside", old.disk.path), "the plan does not start it again and again", step


def meet_fence_of_repair(d, trims_log):
    """After a re-seed it does not remember its uploads, so it takes the lock before it finds the fence."""
    east, w = d.world.primary, d.world
    machine, = east.machines
    database, = w.setup.databases
    machine.stop()
    machine.swap_disk()
    w.shelf.clear()
    machine.start()
    d.must("the new disk", lambda: serves(d, machine, database))
    empty(path_of(east.store))
    assert w.t4("store", "reseed", "--endpoints=" + machine.address, "--to=" + east.store, "--accept-loss").returncode == 0
    d.must("a write", lambda: serves(d, machine, database))
    if database:
        assert w.t4("database", "create", "green", "--no-auth", "--endpoints=" + machine.address).returncode == 0
    if trims_log:
        d.must("the trim", lambda: any(path.stat().st_size < 65536 for path in Path(machine.disk.path).glob("wal/*.wal")))
    with d.frozen():
        set_store_back(d)
        w.t4("store", "repair", "--object-store=" + east.store, "--force", "--leadership-lease=1s")
    refusal = "does not contain" if w.setup.shape == "single" else "are on this disk only"  # an asynchronous server goes on running
    d.must("its refusal", lambda: refusal in machine.last_log())


@case("single")
def holder_behind_fence_of_repair(d, trims_log=False):
    database, = d.world.setup.databases
    meet_fence_of_repair(d, trims_log)
    yield advice_keeps(d, database), "the advice does not start it again and again"
    yield not any("may be lost" in line or "--discard" in line for line in d.world.story), "and gives up no write"


@case("single")
def trimmed_log_behind_fence_of_repair(d):
    """Its log no longer has the first write that the store lacks."""
    yield from holder_behind_fence_of_repair(d, trims_log=True)


def refuses_to_discard(d):
    """That start sets the engine aside before it is refused."""
    machine, = d.world.primary.machines

    def keys():
        return d.world.t4("inspect", "list", "--data-dir=" + machine.disk.path).stdout

    before = keys()
    assert "/founded" in before
    machine.start("--discard-divergent-tail")
    d.must("its exit", lambda: not machine.runs)
    yield keys() == before, "t4 inspect shows the same keys after a refused start", keys()


@case("single")
def trimmed_log_cannot_be_discarded(d):
    machine, = d.world.primary.machines
    meet_fence_of_repair(d, trims_log=True)
    machine.stop()
    yield from refuses_to_discard(d)
    yield "are not discarded" in machine.last_log(), "the server says that the flag cannot help", machine.last_log()
    yield advice_keeps(d, ""), "and the advice keeps the writes"


@case("single")
def restore_cannot_be_discarded(d):
    east = d.world.primary
    write_some(d, 2)
    restore_in_place(d, "")
    write_some(d, 2)
    east.stop()
    set_store_back(d)
    yield from refuses_to_discard(d)


@case("single")
def restore_without_later_write_cannot_be_discarded(d):
    east = d.world.primary
    machine, = east.machines
    revision = write_some(d, 1)
    d.world.t4("put", "/deleted", "1", "--endpoints=" + machine.address)
    assert d.world.t4("restore", "--in-place", f"--to-revision={revision}", "--endpoints=" + machine.address).returncode == 0
    east.stop()
    set_store_back(d)
    yield from refuses_to_discard(d)
    d.operator.recover()
    found = d.world.t4("get", "/deleted", "--endpoints=" + machine.address)
    yield (found.returncode, found.stdout) == (0, ""), "the advice keeps the restore", found


@case("single")
def engine_without_log_cannot_be_discarded(d):
    east = d.world.primary
    machine, = east.machines
    empty(path_of(east.store))
    assert d.world.t4("store", "reseed", "--endpoints=" + machine.address, "--to=" + east.store, "--accept-loss").returncode == 0
    machine.stop()
    machine.swap_disk()
    machine.start()
    d.must("the checkpoint", lambda: "/founded" in d.world.t4("inspect", "list", "--data-dir=" + machine.disk.path).stdout)
    machine.stop()
    set_store_back(d)
    yield from refuses_to_discard(d)


@case("single")
def new_database_loses_its_store(d):
    """The re-seed would jump above the backup's revision, and no later plan would name the backup."""
    east = d.world.primary
    machine, = east.machines
    machine.kill()
    machine.swap_disk()
    d.world.shelf.clear()
    empty(path_of(east.store))
    machine.start()
    d.must("a new database", machine.leads)
    machine.kill()
    empty(path_of(east.store))
    step, *_ = d.operator.look(d.operator.arguments(None))["steps"]
    yield "has a higher revision" in step["text"], "the plan names the backup before it re-seeds an empty database", step


@case("single", hosted="fleet")
def old_disk_of_fleet_loses_its_store(d, databases=("blue",)):
    """The catalog has the same revision in the backup, so only the tenant shows that the disk is old."""
    east = d.world.primary
    machine, = east.machines

    def t4(*words):
        done = d.world.t4(*words, "--endpoints=" + machine.address)
        assert done.returncode == 0, done
        return done.stdout

    t4("branch", "create", "dev", "--database=blue")
    t4("put", "/old", "1", "--database=blue/dev")
    machine.stop()
    old = d.world.new_name("old")
    copy_tree(machine.disk.path, old)
    d.disk_snapshots[machine] = machine.disk, old
    machine.start()
    d.must("its start", machine.leads)
    for database in databases:
        t4("put", "/saved", "kept", "--database=" + database)
    d.backups.clear()
    d.must("a backup", d.take_backup)
    east.kill()
    roll_back(d, machine)
    d.world.shelf.clear()
    empty(path_of(east.store))
    plan = d.operator.look(d.operator.arguments(None))
    offer, steps = plan["steps"][-1], plan["steps"][1:-len(databases)]  # it needs the servers, so it comes last
    assert offer["words"][:2] == ["backup", "restore"], plan
    yield not plan.get("plan"), "the plan names the backup before it re-seeds", plan
    assert all(d.operator.do(step) for step in steps)
    d.must("its start", machine.leads)
    t4(*(word.replace("BRANCH", "dev").replace("NAME", "saved") for word in offer["words"] if not word.startswith("--endpoints")))
    yield "kept" in t4("get", "/saved", "--database=saved"), "and its command brings the write back afterwards"


@case("single", hosted="fleet")
def old_disk_of_fleets_branch_loses_its_store(d):
    yield from old_disk_of_fleet_loses_its_store(d, ["blue/dev"])


@case("single", hosted="fleet")
def old_disk_of_tenant_and_branch_loses_its_store(d):
    yield from old_disk_of_fleet_loses_its_store(d, ["blue", "blue/dev"])


@case("single")
def restore_loses_engine_and_store(d):
    east = d.world.primary
    machine, = east.machines
    write_some(d, 2)
    restore_in_place(d, "")
    east.kill()
    shutil.rmtree(Path(machine.disk.path, "engine"))
    empty(path_of(east.store))
    losses = [step["gives_up"] for step in d.operator.look(["recover", east.store, machine.disk.path])["steps"]]
    yield "its damaged directory" in str(losses), "the plan does not blame the loss on other disks alone", losses


@case("single", users=True)
def server_is_asked_without_user(d):
    east = d.world.primary
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("T4_USER", "ETCDCTL_"))}
    said = subprocess.run([t4test.T4.binary, "recover", east.store, str(east.machines[0].disk.path), "--endpoints=" + east.machines[0].address],
                          env=environment, capture_output=True, text=True, timeout=60, check=False).stdout
    yield "--user=root" in said and "older than" not in said and "stop it" not in said, "t4 recover only asks for root", said


@case("single", hosted="fleet")
def holder_of_catalog_behind_fence_of_repair(d):
    yield from holder_behind_fence_of_repair(d)


@case("asynchronous", hosted="fleet")
def catalog_behind_fence_beside_reseeded_tenant(d):
    """The advice re-seeds the tenant first, so the directory no longer has all of the store."""
    yield from holder_behind_fence_of_repair(d)


@case("single", standby=True)
def damaged_standby_of_forked_primary(d):
    east, west = d.world.sites
    machine, = east.machines
    state = d.ledger.write(machine, "", durable=True)
    d.must("the copy", lambda: d.ledger.read(west.machines[0], "") == state)
    east.kill()
    west.stop()
    Path(path_of(west.store), "manifest+", "latest").unlink()
    set_store_back(d)
    machine.swap_disk()
    machine.start("--take-over-now")
    d.must("its start", machine.leads)
    steps = look(d, east.store, "--standby-of=" + west.store, "--endpoints=" + machine.address)["steps"]
    yield [loss["database"] for step in steps if step["standby"] for loss in step["gives_up"]] == [""], \
        "the step that replaces the standby says that it may have the only copy of a write", steps


@case("asynchronous")
def deposed_by_repair_without_leader(d):
    """Only a part of a checkpoint is left, so the repair's fence is in nobody's name."""
    east, w = d.world.primary, d.world
    machine, = east.machines
    restore_in_place(d)
    d.must("a write that is not uploaded", lambda: d.ledger.write(machine, ""))  # or the server might simply start again
    with d.frozen():
        for folder in "wal+", "run+":
            empty(os.path.join(path_of(east.store), folder))
        for key in "leader-lock", "manifest+/latest":
            Path(path_of(east.store), key).unlink()
        w.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
    d.must("its refusal", lambda: d.ledger.write(machine, "") is None and "are on this disk only" in machine.last_log())
    steps = d.operator.look(d.operator.arguments(None))["steps"]
    yield [step["action"] for step in steps] == ["stop", "run"], "the plan stops a deposed server that keeps running", steps
    yield advice_keeps(d, ""), "and its writes are kept"


@case("majority", hosted="fleet")
def member_discards_uploaded_tail(d):
    """The restored catalog is shorter than what that member had seen in the store."""
    old = d.world.primary.machines[-1]
    for _ in range(12):
        d.must("a write", lambda: old.ask("catalog", "/v3/kv/put", {"key": "eA=="}, durable=True))
    return_after_restore(d)
    d.must("its return", lambda: "INFO following" in old.last_log())
    yield any(old.leads() for _ in t4test.polls(20)), "it serves the restored history", old.last_log()
    old.stop()
    problems = [copy.get("problem") for copy in d.operator.look(d.operator.arguments(None))["copies"]]
    yield not any(problems), "and does not take the end of the store's log for lost", problems


@case("majority")
def repair_lists_new_servers(d):
    east = d.world.primary
    east.kill()
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("their wait", lambda: all("joining the cluster" in machine.last_log() for machine in east.machines))
    Path(path_of(east.store), "leader-lock").unlink()
    said = d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s", "--dry-run").stdout
    yield "only a replaced disk has are lost" in said, "a repair says beforehand that new servers will go on without the old disks", said


def go_on_without(d, machine):
    """Another disk continues the store from an earlier state. Returns the old disk."""
    old = machine.disk
    machine.kill()
    machine.swap_disk()
    d.world.shelf.clear()
    set_store_back(d)
    machine.start("--take-over-now")
    d.must("its write", lambda: machine.ask("", "/v3/kv/put", {"key": "eQ=="}))
    return old


def discard_tail(d, machine):
    old = go_on_without(d, machine)
    machine.stop()
    machine.swap_disk(old)
    d.world.shelf.clear()
    machine.start("--discard-divergent-tail")
    d.must("its return", machine.leads)


@case("single")
def repaired_log_discards_tail(d):
    """A repair writes into every frame how far the store had the log."""
    machine, = d.world.primary.machines
    d.must("a write", lambda: machine.ask("", "/v3/kv/put", {"key": encoded("to be damaged")}))
    write_some(d, 20)
    machine.kill()
    for path in Path(machine.disk.path).glob("wal/*.wal"):
        path.write_bytes(path.read_bytes().replace(b"to be damaged", b"it is damaged"))
    machine.start()
    d.must("the repair", lambda: "repaired it" in machine.last_log() and machine.leads())
    discard_tail(d, machine)
    machine.stop()
    plan = d.operator.look(d.operator.arguments(None))
    yield not commands(plan), "the store needs no re-seed afterwards", plan


@case("single")
def discards_uploaded_writes(d):
    machine, = d.world.primary.machines
    write_some(d, 20)
    discard_tail(d, machine)
    yield "tail of acknowledged writes" in machine.last_log(), "they are reported as acknowledged", machine.last_log()


@case("single")
def log_fails_while_tail_is_discarded(d):
    """The old tail is longer than the checkpoint that is to replace the engine."""
    machine, = d.world.primary.machines
    write_some(d, 20)
    old = go_on_without(d, machine)
    assert d.world.t4("restore", "--in-place", "--to-revision=3", "--endpoints=" + machine.address).returncode == 0
    machine.stop()
    machine.swap_disk(old)

    def refusal():
        machine.start()
        machine.process.wait(60)
        return re.findall(r"holds \d+ acknowledged writes", machine.last_log())

    before = refusal()
    start_with_faults(d, Path(old.path, "wal"), "write", "--discard-divergent-tail")
    machine.process.wait(60)
    yield before and refusal() == before, "the next start still sees the whole divergent tail", before, machine.last_log()


@case("single")
def start_fails_for_lost_checkpoint(d):
    """That start has taken the lock."""
    east = d.world.primary
    machine, = east.machines
    old = go_on_without(d, machine)
    assert d.world.t4("restore", "--in-place", "--to-revision=3", "--endpoints=" + machine.address).returncode == 0
    machine.stop()
    machine.swap_disk(old)
    d.world.shelf.clear()
    empty(os.path.join(path_of(east.store), "run+"))
    machine.start("--discard-divergent-tail")
    machine.process.wait(60)
    plan = look(d, east.store, old.path)
    yield commands(plan) == [("run", "store", "repair")], "the plan does not repeat that start", plan, machine.last_log()
    said = d.world.t4(*plan["steps"][-1]["words"]).stdout
    yield "databases checked: 1" in said and "holds the lock" not in said, "and the lock does not keep the repair out", said


@case("single", standby=True)
def damaged_log_without_manifest(d):
    east = d.world.primary
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    east.kill()
    for slot in Path(path_of(east.store)).glob("wal+/*"):
        zero(slot)
    for key in "leader-lock", "manifest+/latest":
        Path(path_of(east.store), key).unlink()
    run = d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + d.world.other.store, "--leadership-lease=1s")
    yield run.returncode == 0, "a repair replaces the damaged segments with the standby's", run.stdout


@case("single", standby=True)
def copy_of_other_database(d):
    """Only the log still says whose store it is."""
    east, west = d.world.sites
    machine, = east.machines
    root = Path(path_of(east.store))
    d.must("the standby", lambda: d.operator.is_well(30) is None)
    east.kill()
    west.kill()
    empty(root)
    machine.swap_disk()
    machine.start(names_other_site=False)
    d.must("a new database", lambda: machine.ask("", "/v3/kv/put", {"key": "eA=="}, durable=True))
    machine.kill()
    for key in "leader-lock", "manifest+/latest", "cluster":
        (root / key).unlink()
    log = {slot: slot.read_bytes() for slot in root.glob("wal+/*")}
    run = d.world.t4("store", "repair", "--object-store=" + east.store, "--from-copy=" + west.store, "--leadership-lease=1s")
    yield run.returncode != 0 and "another database" in run.stdout, "the repair refuses that copy", run.stdout
    yield log and all(slot.read_bytes() == text for slot, text in log.items()), "and leaves the log alone", run.stdout


def restart_one(d, database):
    """All crash, and only one returns."""
    east = d.world.primary
    d.must("three members", lambda: d.ledger.write(east.machines[0], database) and any(commits_on_all(m, database) for m in east.machines))
    east.kill()
    machine = east.machines[0]
    machine.start()
    d.must("its wait", lambda: "t4 recover --alone" in machine.last_log())
    return machine


def hosted_waits_for_operator(d, database):
    machine, commands = restart_one(d, database), set()
    for n in 1, 2:  # the server's own database comes first
        def advised():
            d.ledger.write(machine, database, seconds=0.3)
            return set(re.findall(r"t4 (recover --alone [^\" ]+)", machine.last_log())) - commands

        d.must("the advice", advised)
        words = min(advised(), key=len)
        if n == 2:
            d.must("its own database", machine.leads)
            yield not d.ledger.write(machine, database, seconds=4), "it waits beyond --member-wait"
            yield any(words in d.world.t4("doctor", "--json", "--endpoints=" + machine.address).stdout for _ in t4test.polls(30)), \
                "doctor names the same command as the log", words
        commands.add(words)
        d.world.t4(*words.split(), "--take-over-now", *d.world.seal_flags)
    yield serves(d, machine, database), "those commands let it go on with all writes"


@case("lock", hosted="branch")
def branch_on_one_restarted_server(d):
    yield from hosted_waits_for_operator(d, "preview")


@case("lock", hosted="fleet", seal=True)
def tenant_on_one_restarted_server(d):
    yield from hosted_waits_for_operator(d, "blue")


@case("lock", hosted="fleet")
def plan_for_one_restarted_server(d):
    machine = restart_one(d, "blue")
    words = ["recover", "--endpoints=" + machine.address, "--take-over-now"]
    plan = d.operator.look(words)
    yield sum("--alone" in step["words"] for step in plan["steps"]) == 2, "the plan frees the catalog and the tenant", plan
    d.world.t4(*words, "--apply=" + plan["plan"])
    yield serves(d, machine, "blue"), "which then goes on with all writes"


@case("majority")
def old_voters_without_manifest(d):
    east = d.world.primary
    east.kill()
    Path(path_of(east.store), "manifest+/latest").unlink()
    for machine in east.machines[:2]:
        roll_back(d, machine)
        machine.start()
    d.must("their decision", lambda: any(re.search("disks have lost|without comparing", m.last_log()) for m in east.machines[:2]))
    yield not any(d.ledger.write(machine, "", seconds=1) for machine in east.machines[:2]), "they do not go on without an uploaded write"
    yield advice_keeps(d, ""), "the advice keeps it"


def leave_disk_with_more(d):
    """Returns that disk, and the keys that it has. The machine gets an empty one."""
    machine, = d.world.primary.machines
    old, state = machine.disk, d.ledger.write(machine, "")
    machine.kill()
    machine.swap_disk()
    d.ledger.excuse("the recovery", lambda write: not write.is_stored)
    return old, state


def steps_aside(d, disk, state, *flags):
    machine = disk.machine
    machine.swap_disk(disk)
    machine.start(*flags)
    yield serves(d, machine), "the old disk's server goes on with the chosen history", machine.last_log()
    saved, = Path(disk.path).glob("replaced-*")
    keys = d.world.t4("inspect", "list", f"--data-dir={saved}").stdout
    yield str(saved) in machine.last_log() and all(f"/w/{key}" in keys for key in state), "it names a folder that has all its writes", keys


@case("asynchronous")
def disk_obeys_recovery(d):
    old, state = leave_disk_with_more(d)
    d.world.t4("recover", "--object-store=" + d.world.primary.store, "--accept-loss", "--take-over-now", "--above-revision=1")
    yield from steps_aside(d, old, state)


@case("asynchronous")
def disk_obeys_reseed_after_crash(d):
    east = d.world.primary
    old, state = leave_disk_with_more(d)
    d.ledger.excuse("the re-seed")
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + d.disk_snapshots[old.machine][1], "--to=" + east.store, "--accept-loss")
    os.renames(old.path + "/wal", old.path + "/replaced-new/wal")  # an earlier start got this far
    yield from steps_aside(d, old, state)


@case("asynchronous")
def disk_with_own_decision_refuses(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    words = "recover", "--object-store=" + east.store, "--accept-loss", "--take-over-now", "--above-revision=1"
    d.world.t4(*words)
    machine.start()
    d.must("a write", lambda: serves(d, machine))
    machine.kill()
    set_store_back(d)
    for _ in range(3):  # so its counters are higher than the disk remembers
        d.world.t4(*words)
    machine.start()
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    yield not machine.runs and not list(Path(machine.disk.path).glob("replaced-*")), "if both have been recovered, nobody has chosen", machine.last_log()


@case("asynchronous")
def disk_continues_damaged_log(d):
    east = d.world.primary
    machine, = east.machines
    first, _ = write_some(d, 1), write_some(d, 2)
    d.ledger.write(machine, "")
    machine.kill()
    zero(max(Path(path_of(east.store), "wal+").iterdir()))
    plan = look(d, machine.disk.path)
    yield commands(plan) == [("run", "store", "reseed")] and plan["next_store"] == east.store, "the plan keeps the store's URL", plan
    d.world.t4("recover", machine.disk.path, "--apply=" + plan["plan"])
    machine.swap_disk()
    machine.start()
    yield serves(d, machine), "the store then has every write of that disk"
    done = d.world.t4("inspect", "list", "--object-store=" + east.store, f"--rev={first}")
    yield f"/w/{d.ledger.books[''].meaning[first]}" in done.stdout, "and its history", done


@case("asynchronous")
def disk_replaces_lost_checkpoint(d):
    east = d.world.primary
    machine, = east.machines
    restore_in_place(d)  # so no log can rebuild that checkpoint
    write_some(d, 1)
    machine.stop()
    empty(path_of(east.store) + "/run+")
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store, "--replace=main", "--accept-loss")
    machine.swap_disk()
    machine.start()
    yield serves(d, machine), "a re-seed does not continue a log whose checkpoint is lost", machine.last_log()


@case("asynchronous")
def disk_keeps_out_of_a_copy(d):
    east = d.world.primary
    machine, = east.machines
    machine.kill()
    copy_tree(path_of(east.store), path_of(copy := east.new_store()))
    d.world.t4("recover", "--object-store=" + copy, "--accept-loss", "--take-over-now", "--above-revision=1")
    east.store = copy
    machine.start()
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    yield not machine.runs and not list(Path(machine.disk.path).glob("replaced-*")), "a mistaken URL does not make it step aside", machine.last_log()


run_cases()
