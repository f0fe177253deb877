"""operations.py - the losses, and the commands that a tired operator types.

Each one tells the ledger which writes the manual allows it to cost. Nothing here knows of a fault.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import re
import shutil
import subprocess
import time
from typing import TYPE_CHECKING

import t4test
from sites import Disk, Machine, Site, Violation, copy_tree, path_of

if TYPE_CHECKING:
    from drill import Drill

OPERATIONS = {}
START_FLAGS = ("--discard-divergent-tail", "--moved", "--take-over-now", "--accept-loss")


def operation(function):
    OPERATIONS[function.__name__.replace("_", "-")] = function
    return function


def some(d: "Drill", items: list) -> list:
    return d.rng.sample(items, d.rng.randint(1, len(items))) if items else []


def a_site(d: "Drill", usual: Site) -> Site:
    """Now and then it is the other one."""
    other = d.world.other if usual is d.world.primary else d.world.primary
    return other if d.rng.random() < 0.2 else usual


def perhaps_restart(d: "Drill", site: Site) -> None:
    if d.rng.random() < 0.6:
        site.start()


def databases_in(d: "Drill", site: Site) -> list[str]:
    """The folders of the databases in its store."""
    top = path_of(site.store)
    found = [os.path.dirname(path) for pattern in ("", "catalog/", "db/*/", "branches+/*/")
             for path in glob.glob(f"{top}/{pattern}cluster")]
    return sorted(found)


# --- losses of disks ---


def note_lost_disks(d: "Drill", site: Site) -> None:
    """A store that lacks something relies on the disks (I4, I16)."""
    if site in d.hurt_stores:
        d.ledger.excuse("lost disks beside a damaged store", lambda write: not write.is_stored)
        d.ledger.revisions_may_recur = True


@operation
def crash(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    for machine in some(d, site.machines):
        machine.kill()
    perhaps_restart(d, site)


@operation
def lose_disks(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    for machine in some(d, site.machines):
        machine.swap_disk()
    note_lost_disks(d, site)
    perhaps_restart(d, site)


@operation
def lose_all_disks(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    site.kill()
    for machine in site.machines:
        machine.swap_disk()
    note_lost_disks(d, site)
    perhaps_restart(d, site)


@operation
def return_old_disks(d: "Drill") -> None:
    if not d.world.shelf:
        lose_disks(d)
        d.step_done()
    for disk in {disk.machine: disk for disk in some(d, d.world.shelf)}.values():
        d.rng.choice((disk.machine.kill, disk.machine.stop))()
        disk.machine.swap_disk(disk)
        note_lost_disks(d, disk.machine.site)
        disk.machine.start()


def roll_back(d: "Drill", machine: Machine) -> None:
    """As a volume's snapshot does, it keeps the inodes of the files that would show a copy."""
    machine.kill()
    original, snapshot = d.disk_snapshots[machine]
    if machine.disk is not original:
        machine.swap_disk(original)
    for root, _, names in os.walk(original.path):
        for name in names:
            if name not in ("identity", "place") or not os.path.exists(os.path.join(snapshot + root[len(original.path):], name)):
                os.unlink(os.path.join(root, name))
    subprocess.run(["cp", "-aT", "--sparse=always", snapshot, original.path], check=True)
    original.served = {}
    d.world.say(f"the disk of {machine.name} is rolled back")


def elects_by_lock(d: "Drill", database: str) -> bool:
    return d.world.setup.shape == "lock" or d.world.setup.shape == "majority" and database != ""


def note_forgotten(d: "Drill", machine: Machine, database: str) -> list:
    """Returns the writes that no copy remembers any more. Nothing can show that their revisions were used (I10)."""
    book, present = d.ledger.books[database], {m.disk for m in machine.site.machines}
    at_risk = [write for write in book.writes.values() if not write.is_stored and any(disk.machine.site is machine.site for disk in write.disks)]
    for write in at_risk:
        write.forgotten_by |= {machine.disk}
    gone = [write for write in at_risk if machine.disk in write.disks and not write.disks & present - write.forgotten_by]
    book.forgotten |= {write.key for write in gone}
    return gone


def note_bad_disk(d: "Drill", machine: Machine, database: str) -> None:
    """With elections by the lock, a write is lost only if most disks have forgotten it, or all that had it (I4)."""
    gone, present = note_forgotten(d, machine, database), {m.disk for m in machine.site.machines}
    d.ledger.excuse("several bad disks", lambda write: write in gone or len(write.forgotten_by & present) > 1, database)


@operation
def roll_back_disk(d: "Drill") -> None:
    machine = d.rng.choice(a_site(d, d.world.primary).machines)
    roll_back(d, machine)
    others = {m.disk for m in machine.site.running() if m.disk.served}  # an empty disk cannot show the loss (I4)
    for name in d.ledger.books if d.world.setup.shape != "single" else ():
        if elects_by_lock(d, name):
            note_bad_disk(d, machine, name)
            continue
        note_forgotten(d, machine, name)
        if len(others) < 2:
            d.ledger.excuse("a disk that is old without a sign of it", lambda write: not write.is_stored, name)
        else:  # new disks may have served only a branch
            d.ledger.excuse("an old disk beside disks that never had them", lambda write: not write.is_stored and not write.disks & others, name)
    note_lost_disks(d, machine.site)  # it may fit a store that was set back, and lead first (I16)
    d.has_silent_old_disk = True
    perhaps_restart(d, machine.site)


def damage_last_write(disk: Disk, folders: str = "/**", key: bytes = b"/w/") -> None:
    for path in glob.glob(disk.path + folders + "/wal/*.wal", recursive=True):
        with open(path, "r+b") as log:
            at = log.read(1 << 20).rfind(key)
            if at > 0:
                log.seek(at)
                log.write(b".")  # one bit; more damage may look like a torn tail (I3)
    disk.served = {}


@operation
def damage_log(d: "Drill") -> None:
    site = d.world.primary
    machine = d.rng.choice(site.machines)
    (site if d.rng.random() < 0.5 else machine).kill()
    damage_last_write(machine.disk)
    d.world.say(f"the last write in the log of {machine.name} is damaged")
    d.damaged_disks.add(machine.disk)
    if d.world.setup.shape == "asynchronous" or site in d.hurt_stores or \
            sum(m.disk in d.damaged_disks or not m.disk.is_used for m in site.machines) > 1:
        d.ledger.excuse("damage to the only copies", lambda write: not write.is_stored)
    for name in d.ledger.books:
        if elects_by_lock(d, name):
            note_bad_disk(d, machine, name)
    machine.start()


# --- losses in the bucket ---


def note_hurt_store(d: "Drill", site: Site) -> None:
    d.hurt_stores.add(site)
    d.ledger.forget_uploads()
    d.ledger.unaware |= {machine.process for machine in site.running()}
    d.ledger.may_split |= bool(d.ledger.doomed)  # only that store said that the old site needs a fence (I17)
    if not all(machine.disk.is_used and machine.disk not in d.damaged_disks for machine in site.machines) or d.has_silent_old_disk:
        note_lost_disks(d, site)
    if site is not d.world.primary:
        d.forget_copies()
        d.ledger.first_proof_of_copy = next(d.ledger.serial)


def empty(folder: str) -> None:
    """A bucket's objects go, but its folders stay open in the servers."""
    for root, _, names in os.walk(folder):
        for name in names:
            if name != ".lock" and not root.endswith(".tmp"):
                try:
                    os.unlink(os.path.join(root, name))
                except FileNotFoundError:
                    pass


def empty_store(d: "Drill", site: Site) -> None:
    if not site.is_cut_off:
        d.world.say(f"{site.store} is emptied")
        with d.frozen():
            empty(path_of(site.store))
        note_hurt_store(d, site)
        present = {machine.disk for machine in site.machines}
        for name in filter(None, d.ledger.books) if site is d.world.primary else ():  # a new disk may never have opened it
            d.ledger.excuse("the loss of its disks and its store", lambda write: not write.disks & present, name)


@operation
def empty_bucket(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    if d.rng.random() < 0.4:
        site.kill()
    empty_store(d, site)
    perhaps_restart(d, site)


def note_unwitnessed(d: "Drill", site: Site) -> None:
    """Only a disk that has seen a newer state can tell that the store was set back (I16).

    A start shows a server its own database, if that has a lock, a manifest and an intact end. A branch or a tenant may not have been opened, and voters do not ask the store (I4).
    """
    present = {machine.disk for machine in site.machines}
    is_blind = d.world.setup.shape == "majority" or all(disk.saw_no_database for disk in present) or \
        site.store in d.restored_stores  # the older disks have seen only another database there

    def is_unseen(write) -> bool:
        return not write.disks & present and any(disk.machine.site is site for disk in write.disks)

    for name, book in d.ledger.books.items():
        if (name or is_blind) and any(map(is_unseen, book.writes.values())):
            d.ledger.excuse("a store that is old without a sign of it", is_unseen, name)
            d.ledger.revisions_may_recur = True

    for name in d.ledger.books if site is d.world.primary else ():
        if d.world.setup.shape == "lock" or d.world.setup.shape == "majority" and name and name in d.snapshot_lacks_member:  # no votes yet
            note_passed_over(d, site, name)


def note_passed_over(d: "Drill", site: Site, name: str) -> None:
    """The stopped witnesses of a write refuse the store. If most members lack it, they then go on without them (I4, I16)."""
    present, book = {machine.disk for machine in site.machines}, d.ledger.books[name]
    # Nobody asks a running server that the older lock does not name.  And only a leader exposes the rollback (I16).
    guards = {machine.disk for machine in site.running() if name not in d.snapshot_lacks_member and (book.has_leader or not name)}
    needed = 1 if name in d.snapshot_lacks_member else 2

    def may_be_passed_over(write) -> bool:
        witnesses = {disk for disk in write.disks if not name or name in disk.served}  # a server may run without opening it
        return not write.disks & guards and sum(disk.is_used for disk in present - witnesses) >= needed

    d.ledger.excuse("a member that has not seen the newer store", may_be_passed_over, name)
    # The older lock may not name the witness.  Nobody then misses it, so nobody jumps (I16).
    if name in d.snapshot_lacks_member:
        book.revisions_may_recur |= any(map(may_be_passed_over, book.writes.values()))


@operation
def set_back_bucket(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    url, snapshot = d.store_snapshots[site]
    if site.is_cut_off or url != site.store or d.has_changed_roles:  # t4 cannot notice an undone change of roles
        return
    if d.rng.random() < 0.6:
        site.kill()
    d.world.say(f"{site.store} is set back")
    with d.frozen():
        empty(path_of(url))
        subprocess.run(["cp", "-aT", snapshot, path_of(url)], check=True)
    note_hurt_store(d, site)
    note_unwitnessed(d, site)
    d.ledger.revisions_may_recur |= url in d.restored_stores  # the disk that had seen the newer state is gone (I16)
    perhaps_restart(d, site)


@operation
def lose_small_objects(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    if d.rng.random() < 0.5:
        site.kill()
    for folder in some(d, databases_in(d, site)):
        for name in some(d, ["leader-lock", "manifest+/latest"]):
            d.world.say(f"{folder}/{name} is deleted")
            if os.path.exists(os.path.join(folder, name)):
                os.unlink(os.path.join(folder, name))
    perhaps_restart(d, site)


@operation
def cut_power_of_bucket(d: "Drill") -> None:
    site = d.world.primary
    site.kill()
    for folder in databases_in(d, site):
        for path in sorted(glob.glob(folder + "/wal+/*"))[-d.rng.randint(1, 3):]:
            d.world.say(f"{path} turns into zeros")
            with open(path, "r+b") as segment:
                segment.write(bytes(os.path.getsize(path) - 32))  # the trailer is the directory store's
    d.hurt_stores.add(site)
    d.ledger.forget_uploads()
    perhaps_restart(d, site)


def fill_archive(d: "Drill", site: Site, database: str) -> str | None:
    """Writes until that site's store has another archive, and returns its path."""
    pattern = path_of(site.store) + {"": "", "preview": "/branches+/*"}.get(database, f"/db/{database}.*") + "/log+/*"
    before = set(glob.glob(pattern))
    for n in range(120):
        if not any(d.ledger.write(machine, database, durable=True) for machine in d.world.primary.running()):
            break
        for _ in t4test.polls(2 if n % 70 == 69 else 0.01):  # a standby copies it a little later
            if new := set(glob.glob(pattern)) - before:
                return max(new)
    return None


def ruin_archive(d: "Drill", site: Site, path: str, keeps_slots: bool = False) -> None:
    site.kill()
    slots = {slot: os.path.getsize(slot) for slot in glob.glob(os.path.dirname(path) + "/../wal+/*")}
    for slot, size in slots.items():  # as a leader does after a while; fences are the smallest, and stay (I6)
        if not keeps_slots and os.path.basename(slot) <= path.rpartition("-")[2] and size > min(slots.values()):
            os.unlink(slot)
    d.world.say(f"{path} turns into zeros")
    with open(path, "r+b") as archive:
        archive.write(bytes(os.path.getsize(path) - 32))
    note_hurt_store(d, site)


@operation
def damage_archive(d: "Drill") -> None:
    """No checkpoint follows it, so a start on an empty disk needs it."""
    site, database = a_site(d, d.world.primary), d.rng.choice(d.world.setup.databases)
    if d.rng.random() < 0.6:
        fill_archive(d, site, database)  # an intact one comes first
    if path := fill_archive(d, site, database):
        for _ in range(d.rng.choice((0, 3))):
            any(d.ledger.write(machine, database, durable=True) for machine in d.world.primary.running())
        ruin_archive(d, site, path, keeps_slots=d.rng.random() < 0.3)
        perhaps_restart(d, site)


@operation
def lose_site(d: "Drill") -> None:
    """It comes back with the next one."""
    lost = [site for site in d.world.sites if site.is_cut_off]
    if lost:
        lost[0].reconnect()
        lost[0].start()
    else:
        site = a_site(d, d.world.primary)
        site.cut_off(with_machines=d.rng.random() < 0.5)
        for machine in some(d, site.machines):
            machine.start()


# --- commands ---


def tiredly(d: "Drill", *words: str) -> list[subprocess.CompletedProcess]:
    """Runs a command once, twice, twice at once, or kills it and perhaps runs it again."""
    world, manner = d.world, d.rng.choice(("once", "once", "twice", "together", "killed"))
    words = (*words, *world.seal_flags) if "--endpoints" not in " ".join(words) else (*words, *world.login)
    if manner == "together":
        return [world.finish(process) for process in [world.spawn(*words), world.spawn(*words)]]
    if manner == "killed":
        process = world.spawn(*words)
        time.sleep(d.rng.uniform(0.01, 0.15))
        process.kill()
        return [world.finish(process)] + [world.t4(*words) for _ in range(d.rng.randint(0, 1))]
    return [world.t4(*words) for _ in range(1 + (manner == "twice"))]


def took_effect(runs: list[subprocess.CompletedProcess]) -> bool:
    """A command that was killed may have."""
    return any(run.returncode <= 0 for run in runs)


def succeeded(runs: list[subprocess.CompletedProcess]) -> bool:
    return any(run.returncode == 0 for run in runs)


def store_of_own_database(d: "Drill", site: Site) -> str:
    return site.store + "/catalog" * (d.world.setup.hosted == "fleet")


@operation
def reseed(d: "Drill") -> None:
    world, site = d.world, a_site(d, d.world.primary)
    uses_endpoints = bool(site.running()) and d.rng.random() < 0.3
    if not uses_endpoints:
        d.rng.choice((site.kill, site.stop))()
    if d.rng.random() < 0.7:
        empty_store(d, site)
    target = world.url(world.new_name("store")) if site.is_cut_off else d.rng.choice((site.new_store(), site.store))
    disks = some(d, [disk for disk in [m.disk for m in site.machines] + world.shelf
                     if disk.machine.site is site and disk.is_used])
    if uses_endpoints:
        names = ["--endpoints=" + ",".join(machine.address for machine in site.running())]
    elif not (names := ["--data-dir=" + disk.path for disk in disks]):
        return
    runs = tiredly(d, "store", "reseed", *names, "--to=" + target, *["--accept-loss"] * d.rng.randint(0, 1))
    said = "".join(run.stdout for run in runs)
    if any(run.returncode < 0 for run in runs) or re.search("later writes|cannot save", said) and took_effect(runs):
        d.ledger.excuse("what the re-seed has said")
    if took_effect(runs) and d.has_changed_roles and site is not world.primary:
        d.ledger.doomed.add(target)  # a disk from before a switchover knows nothing of the other site (I17)
        d.ledger.from_before_switchover.add(target)
    if took_effect(runs) and target != site.store:
        d.ledger.may_split |= site.store in d.promoted_stores  # only that store said that the old site needs a fence (I17)
        d.ledger.doomed |= {target} if site.store in d.ledger.doomed else set()  # until it finds the fence (I17)
        d.ledger.doomed.add(site.store)
        d.reseeded_restores |= {target} if site.store in d.restored_stores | d.reseeded_restores else set()
    if succeeded(runs):
        site.store = target
        if not uses_endpoints:
            for machine in site.machines:
                if machine.disk not in disks and d.rng.random() < 0.5:
                    machine.swap_disk()
                    if "saved" not in said:  # the store is as it was, and that disk may have been the only witness (I16)
                        note_lost_disks(d, site)
    site.reconnect()
    site.start()


@operation
def repair(d: "Drill") -> None:
    world, site = d.world, a_site(d, d.world.primary)
    flags = [flag for flag in ("--force", "--accept-loss") if d.rng.random() < 0.3]
    if world.setup.standby and d.rng.random() < 0.5:
        flags.append("--from-copy=" + (world.other if site is world.primary else world.primary).store)
    if "--accept-loss" in flags:  # the manual says to stop the servers first
        site.kill()
        d.ledger.excuse("--accept-loss", lambda write: not write.is_stored)
    runs = tiredly(d, "store", "repair", "--object-store=" + site.store, "--leadership-lease=1s", *flags)
    if len(site.machines) > 1 and any("only a replaced disk has are lost" in run.stdout or run.returncode < 0 for run in runs):
        present = {machine.disk for machine in site.machines}
        d.ledger.excuse("what the repair has said", lambda write: not write.is_stored and not write.disks & present)
    perhaps_restart(d, site)


@operation
def recover_alone(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    for machine in d.rng.sample(site.machines, len(site.machines) * 2 // 3):
        machine.swap_disk() if d.rng.random() < 0.5 else machine.kill()
    note_lost_disks(d, site)
    d.await_no_leader(site)
    if took_effect(tiredly(d, "recover", "--object-store=" + store_of_own_database(d, site), "--alone", *d.skip_wait(site))):
        d.ledger.excuse("--alone", lambda write: not write.is_stored)
    perhaps_restart(d, site)


@operation
def recover_without_disks(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    site.kill()
    if took_effect(tiredly(d, "recover", "--object-store=" + store_of_own_database(d, site), "--accept-loss", "--take-over-now")):
        d.ledger.excuse("--accept-loss", lambda write: not write.is_stored)
    for machine in site.machines:
        if d.rng.random() < 0.7:
            machine.swap_disk()
            note_lost_disks(d, site)
    site.start()


def try_flags(d: "Drill", machines: list) -> None:
    """He takes the flag that the last refusal names, or else any."""
    for machine in machines:
        if not machine.runs:
            hint = machine.last_log().rpartition("hint=")[2]
            flag = next((flag for flag in START_FLAGS if flag in hint), d.rng.choice(START_FLAGS))
            if flag in ("--take-over-now", "--accept-loss"):
                d.ledger.excuse(flag, lambda write: not write.is_stored)
            machine.start(flag)


@operation
def start_with_flag(d: "Drill") -> None:
    site = a_site(d, d.world.primary)
    if len(site.running()) == len(site.machines):
        site.kill()
    try_flags(d, site.machines)


@operation
def promote(d: "Drill") -> None:
    world = d.world
    site, old = (world.primary, world.other) if d.rng.random() < 0.1 else (world.other, world.primary)
    if old is not site and d.rng.random() < 0.6:
        old.cut_off()
    runs = tiredly(d, "standby", "promote", "--object-store=" + site.store, "--force")
    is_refused = site.is_cut_off or any("nothing was changed" in run.stderr for run in runs)
    if site is not world.primary and not is_refused:  # the servers finish what a failed command has begun
        d.note_promotion(old)
    if succeeded(runs):
        world.primary = site
    site.start()


@operation
def rejoin(d: "Drill") -> None:
    world = d.world
    if world.setup.standby and not d.has_changed_roles and d.rng.random() < 0.7:
        promote(d)
        d.step_done()
    site = a_site(d, world.other)
    site.reconnect()
    target = site.new_store()
    disks = ["--data-dir=" + machine.disk.path for machine in site.machines if machine.disk.is_used]
    if succeeded(tiredly(d, "standby", "rejoin", "--object-store=" + site.store, *disks, "--to=" + target,
                         "--standby-of=" + (world.other if site is world.primary else world.primary).store)):
        d.rng.choice((site.kill, site.stop))()
        site.store, site.standby_of = target, world.primary.store
        for machine in site.machines:
            if d.rng.random() < 0.6:
                machine.swap_disk()
        site.start()


@operation
def switch_over(d: "Drill") -> None:
    site = a_site(d, d.world.other)
    runs = tiredly(d, "standby", "switchover", "--object-store=" + site.store, "--timeout=8s")
    d.has_changed_roles |= took_effect(runs)
    if succeeded(runs) and site is not d.world.primary:
        d.world.primary = site
        d.forget_copies()
        if not d.hurt_stores and not any(d.ledger.write(machine, d.world.setup.databases[0])
                                         for _ in t4test.polls(60) for machine in site.machines):
            raise Violation("2: a switchover has succeeded, but the new primary accepts no writes")


@operation
def back_up(d: "Drill") -> None:
    d.take_backup()


@operation
def restore_backup(d: "Drill") -> None:
    """Into the emptied prefix, but some machines may keep their disks."""
    world, site = d.world, d.world.primary
    site.reconnect()
    site.kill()
    empty_store(d, site)
    shutil.rmtree(path_of(site.store), ignore_errors=True)
    backup, first = d.rng.choice(d.backups), site.machines[0]
    first.swap_disk()
    if "://" in backup.name and world.setup.hosted != "fleet" and len(d.backups) > 1 and d.rng.random() < 0.7:
        d.backups.remove(backup)  # the servers run on the copy itself
        d.ledger.doomed |= {backup.name} if site.store in d.ledger.doomed else set()  # a killed promotion may have finished
        site.store, words = backup.name, ["verify", "--object-store=" + backup.name]
    elif world.setup.hosted == "fleet":
        words = ["backup", "restore", backup.name, "--object-store=" + site.store]
    elif "://" in backup.name:
        words = ["restore", "--from=" + backup.name, "--into=" + site.store]
    else:
        words = ["snapshot", "restore", backup.name, "--data-dir=" + first.disk.path, "--object-store=" + site.store,
                 f"--above-revision={time.time_ns() // 1000}"]
    tiredly(d, *words)
    d.ledger.excuse("the restore")
    d.restored_stores.add(site.store)
    for machine in site.machines[1:]:
        if d.rng.random() < 0.5:
            machine.swap_disk()
        d.has_silent_old_disk |= machine.disk.is_used  # it would fit a store that goes back to before this restore
    for machine in site.machines:
        machine.start(names_other_site=False)


def at_primary(d: "Drill", database: str) -> list[str]:
    """The flags that send a command to that database."""
    is_fleet = d.world.setup.hosted == "fleet"
    return ["--endpoints=" + ",".join(machine.address for machine in d.world.primary.running()),
            *[("--database=" if is_fleet else "--branch=") + database] * bool(database), *d.world.login * (not is_fleet)]


@operation
def restore_in_place(d: "Drill", database: str | None = None) -> None:
    if database is None:
        database = d.rng.choice(d.world.setup.databases)
    book = d.ledger.books[database]
    if not book.promised or not d.world.primary.running():
        return
    target = book.writes[d.rng.choice(sorted(book.promised)[:-1] or sorted(book.promised))]
    d.world.t4("restore", "--in-place", f"--to-revision={target.revision}", *at_primary(d, database))
    book.undone |= book.writes.keys() - target.state
    d.ledger.excuse("the restore", lambda write: write.key not in target.state, database)


@operation
def forget(d: "Drill") -> None:
    """It costs no present key. Half of the time, the next loss meets it at work."""
    if d.world.primary.running():
        d.world.t4("forget", "--before=now", "--yes", "--wait=" + d.rng.choice(["0s", "10s"]), "--command-timeout=15s",
                   *at_primary(d, d.rng.choice(d.world.setup.databases)))


@operation
def follow_advice(d: "Drill") -> None:
    d.operator.follow_plan()


def snapshot_of(d: "Drill", folder: str) -> str:
    target = d.world.new_name("snapshot")
    copy_tree(folder, target)
    return target
