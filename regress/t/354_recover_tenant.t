#!/usr/bin/env python3
"""354_recover_tenant.t - t4 recover meets one lost database of a fleet, with its backups and branches.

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
from cases import case, look, ruin, run_cases, start_with_faults, zero  # noqa: E402
from sites import copy_tree, path_of  # noqa: E402


def endpoints(d):
    return "--endpoints=" + d.world.primary.machines[0].address


def on_blue(d, *words):
    done = d.world.t4(*words, "--database=blue", endpoints(d))
    assert done.returncode == 0, done
    return done.stdout


def save(d):
    url = d.world.url(d.world.new_name("backup"))
    assert d.admin("backup", "save", url)
    return url


def lose_blue(d, damage=ruin, other_than=()):
    """Returns its folder in the store. No disk has a copy."""
    machine, = d.world.primary.machines
    machine.stop()
    machine.swap_disk()
    d.world.shelf.clear()
    folder, = set(Path(path_of(d.world.primary.store)).glob("db/blue.*")) - set(other_than)
    damage(folder)
    machine.start()
    d.must("the start", machine.leads)
    return folder


def steps(d, *backups):
    return look(d, d.world.primary.store, *backups, endpoints(d))["steps"]


def losses(step):
    return {loss.get("database"): loss["text"] for loss in step["gives_up"]}


def lose_runs(folder):
    for path in folder.glob("run+/*"):
        path.unlink()


def lose_log(folder):
    (folder / "manifest+/latest").unlink()
    for path in folder.glob("wal+/*"):
        zero(path)


def zero_all(folder):
    for path in folder.rglob("*"):
        if path.is_file() and path.stat().st_size > 32:
            zero(path)


@case("single", hosted="fleet")
def newest_backup(d):
    on_blue(d, "put", "k", "old")
    old = save(d)
    on_blue(d, "put", "k", "new")
    new = save(d)
    lose_blue(d)
    yield new in steps(d, old, new)[0]["words"] and new in steps(d, new, old)[0]["words"], "the order of the backups does not matter"
    step = steps(d, old, new)[0]
    yield "t4 auth status" in losses(step).get(None, ""), "the plan says that the users go back too", step
    yield d.operator.do(step) and on_blue(d, "get", "k").split() == ["k", "new"], "and the newest write is back"


@case("single", hosted="fleet")
def backup_of_namesake(d):
    for i in range(5):
        on_blue(d, "put", "k", str(i))
    first, folders = save(d), list(Path(path_of(d.world.primary.store)).glob("db/blue.*"))
    assert d.admin("database", "drop", "blue") and d.admin("database", "create", "blue", "--no-auth")
    second = save(d)
    lose_blue(d, other_than=folders)
    yield "a different database with the same name" in (step := steps(d, first)[0])["text"], "the plan warns of it", step
    step = steps(d, first, second)[0]
    yield second in step["words"] and "different" not in step["text"], "and prefers a backup of this database", step


@case("single", hosted="fleet")
def intact_branch(d):
    on_blue(d, "branch", "fork", "dev")
    backup = save(d)
    on_blue(d, "put", "k", "v", "--branch=dev")
    lose_blue(d)
    yield "blue/dev" in losses(step := steps(d)[0]), "a drop names the branch that goes with the database", step
    yield "blue/dev" in losses(step := steps(d, backup)[0]), "and so does a restore", step
    words = re.search(r"t4 (restore .*--into=)URL", step["text"])[1] + d.world.url(d.world.new_name("copy"))
    yield (done := d.world.t4(*words.split())).returncode == 0, "the command that keeps the branch works", done


@case("single", hosted="fleet")
def unreadable_branch(d):
    on_blue(d, "branch", "fork", "dev")
    backup = save(d)
    lose_blue(d, lose_runs)
    for flags in [], ["--branch=dev"]:
        d.world.t4("get", "k", "--database=blue", endpoints(d), *flags)
    texts = [step["text"] for step in steps(d, backup)]
    yield any("Restore blue" in text for text in texts) and not any("unfork" in text for text in texts), \
        "the plan does not remove a branch that it has just restored", texts


@case("single", hosted="fleet")
def backups_beyond_the_logs(d):
    store = d.world.primary.store
    assert d.admin("database", "create", "green", "--no-auth") and d.world.t4("put", "k", "v", "--database=green", endpoints(d)).returncode == 0
    old = save(d)
    on_blue(d, "put", "k", "new")
    new = save(d)
    lose_blue(d, lambda folder: [lose_log(tenant) for tenant in folder.parent.glob("[bg]*.*")])
    d.world.t4("store", "repair", "--object-store=" + store)
    plan = look(d, store, new, old, endpoints(d))
    blue, green, *rest = plan["steps"]
    yield any("--accept-loss" in step["words"] for step in rest) and "--only=blue" in blue["words"] and "--only=green" in green["words"], \
        "the plan names the backup of each before it accepts a loss", plan
    yield not plan.get("plan"), "so --apply cannot pass over it", plan
    yield d.operator.run(blue["words"]) and on_blue(d, "get", "k").split() == ["k", "new"], "its command restores the newest one", blue


@case("single", hosted="fleet")
def backup_of_lost_branch(d, damage=ruin):
    on_blue(d, "branch", "fork", "dev")
    on_blue(d, "put", "k", "saved", "--branch=dev")
    backup = save(d)
    lose_blue(d, lambda folder: damage(*folder.glob("branches+/*+")))
    d.world.t4("store", "repair", "--object-store=" + d.world.primary.store)
    step = steps(d, backup)[0]
    yield "--only=blue/dev" in step["words"], "the plan begins with it", step
    d.operator.run([word.replace("NAME", "copy") for word in step["words"]])
    yield "saved" in d.world.t4("get", "k", "--database=copy", endpoints(d)).stdout, "and its command saves the write"


@case("single", hosted="fleet")
def backup_of_short_branch(d):
    yield from backup_of_lost_branch(d, lose_log)


@case("single", hosted="fleet")
def backup_of_restored_tenants_branch(d):
    on_blue(d, "branch", "fork", "dev")
    backup, folders = save(d), list(Path(path_of(d.world.primary.store)).glob("db/blue.*"))
    assert d.admin("backup", "restore", backup, "--only=blue")
    lose_blue(d, lambda folder: ruin(*folder.glob("branches+/*+")), other_than=folders)
    d.world.t4("store", "repair", "--object-store=" + d.world.primary.store)
    yield "--only=blue/dev" in (plan := steps(d, backup))[0]["words"], "the plan names it, although the tenant has a new id", plan
    yield "a different database with the same name" in plan[0]["text"], "and warns of that", plan


def set_blue_back(d, *flags):
    """Returns a backup with writes that the store has lost since."""
    on_blue(d, "branch", "fork", "dev")
    old = d.world.new_name("old")
    lose_blue(d, lambda folder: copy_tree(str(folder), old))
    for _ in range(5):
        on_blue(d, "put", "k", "saved", *flags)
    backup = save(d)
    assert not steps(d, backup)
    lose_blue(d, lambda folder: (shutil.rmtree(folder), copy_tree(old, str(folder))))
    return backup


@case("single", hosted="fleet")
def tenant_was_set_back(d):
    step, = steps(d, set_blue_back(d))
    yield "--only=blue" in step["words"] and losses(step).keys() == {"blue", "blue/dev", None}, \
        "the restore names the later writes, the branch and the users", step


@case("single", hosted="fleet")
def branch_was_set_back(d):
    plan = steps(d, set_blue_back(d, "--branch=dev"))
    yield plan and "--only=blue/BRANCH" in plan[0]["words"], "the plan does not say that all is well", plan
    d.operator.run([word.replace("BRANCH", "dev").replace("NAME", "copy") for word in plan[0]["words"]])
    yield "saved" in d.world.t4("get", "k", "--database=copy", endpoints(d)).stdout, "and its command saves the write"


@case("single", hosted="fleet")
def branch_was_removed(d):
    on_blue(d, "branch", "fork", "dev")
    on_blue(d, "put", "k", "v", "--branch=dev")
    backup = save(d)
    on_blue(d, "branch", "unfork", "dev")
    d.world.primary.stop()
    plan = look(d, d.world.primary.store, backup)
    yield [step["action"] for step in plan["steps"]] == ["start"], "its backup does not hold up another recovery", plan


@case("single", hosted="fleet")
def damaged_claim(d):
    backup = save(d)
    lose_blue(d, zero_all)
    step = next(step for step in steps(d, backup) if "--only=blue" in step["words"])
    yield d.operator.do(step) and "/founded" in on_blue(d, "get", "/founded"), "it is not taken for another fleet's, so the restore works"


@case("single", hosted="fleet")
def dropped_without_runs(d, damage=lose_runs):
    assert d.admin("database", "drop", "blue")
    yield not (plan := steps(d)), "an intact one needs no step", plan
    lose_blue(d, damage)
    yield not d.admin("backup", "save", d.world.url(d.world.new_name("backup"))), "it stops backups"
    plan = steps(d)
    yield [step["words"][:2] for step in plan[:1]] == [["database", "drop"]], "the plan says what to do", plan
    yield d.operator.do(plan[0]) and save(d) and not steps(d), "and then they work again"


@case("single", hosted="fleet")
def dropped_without_log(d):
    yield from dropped_without_runs(d, lambda folder: [path.unlink() for path in folder.glob("wal+/*")])


@case("single", hosted="fleet")
def dropped_without_log_of_branch(d):
    on_blue(d, "branch", "fork", "dev")
    on_blue(d, "put", "k", "v", "--branch=dev")
    yield from dropped_without_runs(d, lambda folder: [path.unlink() for path in folder.glob("branches+/*/wal+/*")])


@case("asynchronous", hosted="fleet")
def unreadable_folder(d):
    machine, = d.world.primary.machines
    d.must("a write", lambda: d.ledger.write(machine, "blue"))
    machine.kill()
    start_with_faults(d, *Path(machine.disk.path).glob("db/*/"), "read")
    d.must("its failure", lambda: machine.ask("blue", "/v3/kv/range", {"key": "AA=="}) or "cannot open the database" in machine.last_log())
    plan = steps(d)
    yield plan and not any(step["action"] == "set aside" for step in plan), "read errors are no reason to set it aside", plan


@case("asynchronous", hosted="fleet")
def forbidden_identity(d):
    machine, = d.world.primary.machines
    machine.kill()
    next(Path(machine.disk.path).glob("db/*/identity")).chmod(0)
    as_user = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] * (os.geteuid() == 0)
    said = subprocess.check_output([*as_user, t4test.T4.binary, "recover", d.world.primary.store, machine.disk.path], text=True)
    yield "readable, or leave it out" in said and "gives up" not in said, "the plan asks for the permission, and gives up nothing", said


@case("asynchronous")
def failing_uploads(d, database="", command=("put", "k", "v")):
    machine, = d.world.primary.machines
    machine.stop()
    control = start_with_faults(d, d.world.primary.folder)
    d.must("an upload", lambda: d.ledger.write(machine, database, durable=True))
    control.write_text("free 0")
    assert d.admin(*command, *([f"--database={database}"] if database else []))
    plans = (steps(d) for _ in t4test.polls(60))
    yield any("cannot upload" in step["text"] for plan in plans for step in plan), "the plan does not say that all is well"


@case("asynchronous", hosted="fleet")
def failing_uploads_of_tenant(d):
    yield from failing_uploads(d, "blue")


@case("asynchronous")
def failing_uploads_without_revision(d):
    yield from failing_uploads(d, command=("lease", "grant", "600"))


run_cases()
