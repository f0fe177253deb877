#!/usr/bin/env python3
"""348_recover.t - t4 recover shows what is left, and its plans are safe to follow.

It ends with a few sequences of the drill; `make check-drill` plays them all.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import re
import shutil
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
sys.path.insert(0, os.path.join(HERE, "..", "drill"))

import t4test  # noqa: E402
from advice import listing  # noqa: E402
from cases import accept_loss, advice_keeps, case, commands, copies, first_command_works, leave_later_slots, look, run_cases, serves, set_store_back, write_some, zero  # noqa: E402
from drill import commits_on_all  # noqa: E402
from operations import damage_last_write, empty, restore_in_place, roll_back, snapshot_of  # noqa: E402
from sites import Machine, Site, copy_tree, path_of  # noqa: E402


def lock_counter(machine):
    return int(re.search(r"lock-counter (\d+)", Path(machine.disk.path, "store-memory").read_text())[1])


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
    step, _ = plan["steps"]
    yield "--accept-loss" in step["words"] and step["gives_up"][0]["after_revision"] == last - 1 and machine.address in plan["unseen"][0], \
        "without it, the plan names the loss and the server that was not seen", plan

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
    step, _ = look(d, east.store)["steps"]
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
    d.must("their wait", lambda: all("members that have the newest writes" in machine.last_log() for machine in east.machines))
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
    step, _ = look(d, east.store)["steps"]
    yield "--accept-loss" in step["words"] and [loss["after_revision"] for loss in step["gives_up"]] == [max(d.ledger.books[""].meaning) - 1], \
        "after a repair, the plan names the write that was never uploaded", step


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


@case("lock")
def set_back(d):
    east = d.world.primary
    east.kill()  # if only segments were lost, the leader could put them back
    east.start()
    d.must("a new term", lambda: all(d.ledger.write(machine, "", durable=True) for machine in east.machines))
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
    used = max(d.ledger.books[""].meaning)
    d.operator.follow_plan()
    yield commands(plan) and write_some(d, 1) > used + (1 << 35), "revisions jump if only a damaged directory knows of a lost write", plan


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
    second.kill()
    write_some(d, 1)
    east.kill()
    yield not commands(look(d, first.disk.path, second.disk.path)), "two stopped voters only have to start, even if one lags"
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


@case("lock")
def waiting_pod(d):
    """A pod sees only the store and its own directory, and Kubernetes keeps its server running."""
    east = d.world.primary
    first = east.machines[0]
    d.must("the members", lambda: any(commits_on_all(machine, "") for machine in east.machines))
    yield [step["action"] for step in look(d, first.disk.path)["steps"]] == ["stop"], "a running member must be asked at its endpoint"
    east.kill()
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("the new servers", lambda: all("no contact with" in machine.last_log() for machine in east.machines))
    plan = look(d, first.disk.path, "--take-over-now")
    yield "--accept-loss" in plan["steps"][0]["words"] and plan["unseen"] and "stop" not in [step["action"] for step in plan["steps"]], \
        "a new server that waits for lost members need not stop", plan
    d.world.environment |= {"T4_S3_BUCKET": "of-the-pod", "T4_S3_PREFIX": "prod"}
    has_worked = d.operator.do(plan["steps"][0])
    del d.world.environment["T4_S3_BUCKET"], d.world.environment["T4_S3_PREFIX"]
    yield has_worked and serves(d, first), "its command works with a pod's variables, and the waiting servers go on"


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


@case("single")
def keep_earlier_disk(d):
    east = d.world.primary
    machine, = east.machines
    write_some(d, 1)
    machine.stop()
    old = d.disk_snapshots[machine][1]
    plan = look(d, machine.disk.path, old, "--keep=" + old)
    yield f"does not go back to {old}" in plan["steps"][-1]["text"], "a plan says why it does not follow --keep", plan


@case("single")
def new_database_beside_copy(d):
    east = d.world.primary
    machine, = east.machines
    machine.swap_disk()
    empty(path_of(east.store))
    machine.start()
    d.must("the new database", machine.leads)
    plan = look(d, east.store, "--endpoints=" + machine.address, "--backup=" + d.backups[-1].name)
    yield "choose it with --keep" in str(plan["steps"]), "a database that nobody has written to does not pass for the one in a backup", plan
    machine.stop()
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
    plan = look(d, east.store, d.backups[0].name)
    yield "choose it with --keep" in str(plan["steps"]), "nor after a re-seed has jumped its revisions", plan


@case("asynchronous")
def fork_beyond_old_store(d):
    east = d.world.primary
    machine, old = east.machines[0], east.machines[0].disk
    machine.swap_disk()
    copy_tree(path_of(east.store), earlier := d.world.new_name("old"))
    d.store_snapshots[east] = (east.store, earlier)
    d.ledger.excuse("the take-over")
    machine.start("--take-over-now")
    d.must("the new disk", lambda: serves(d, machine))
    machine.kill()
    set_store_back(d)
    plan = look(d, old.path, machine.disk.path, "--to=" + east.new_store(), "--keep=" + old.path)
    yield f"--above-revision={max(d.ledger.books[''].meaning)}" in str(plan["steps"]), \
        "revisions pass those of a fork that was given up, even if the store has no trace of it", plan


@case("single")
def lost_restore_before_late_slot(d):
    east = d.world.primary
    machine, = east.machines
    restore_in_place(d)
    d.must("a write", lambda: d.ledger.write(machine, ""))
    with d.frozen():
        set_store_back(d)
    for _ in range(2):  # these reach the store before the server notices
        d.ledger.write(machine, "")
    machine.kill()
    d.world.t4("store", "repair", "--object-store=" + east.store, "--force", "--leadership-lease=1s")
    machine.start()
    d.must("its verdict", lambda: not machine.runs or machine.leads())
    machine.kill()
    plan = look(d, machine.disk.path)
    yield commands(plan) == [("run", "store", "reseed")], "a leader that has passed the gap does not hide a lost restore", plan


@case("single")
def remains_of_new_database(d):
    east = d.world.primary
    machine, = east.machines
    store, disk = Path(path_of(east.store)), machine.disk
    ids = (store / "cluster").read_bytes()
    machine.swap_disk()
    empty(store)
    machine.start()
    d.must("the new database", lambda: machine.ask("", "/v3/kv/put", {"key": "AA=="}))
    machine.kill()
    (store / "cluster").write_bytes(ids)  # as it does when it meets a server of the old one
    for name in "leader-lock", "manifest+/latest":
        (store / name).unlink()
    plan = look(d, disk.path, "--to=" + east.new_store())
    done = d.world.t4(*plan["steps"][0]["words"])
    yield done.returncode == 0, "a re-seed avoids a prefix with the segments of another database", plan, done


@case("majority")
def voters_meet_lock_of_single_server(d):
    east = d.world.primary
    d.must("a write", lambda: serves(d, east.machines[0]))
    east.kill()
    for _ in range(2):
        d.world.t4("store", "repair", "--object-store=" + east.store, "--force", "--accept-loss", "--leadership-lease=1s")
    d.operator.follow_plan()
    yield any(east.machines[0].leads() for _ in t4test.polls(30)), "voters take a lock that a repair has made for a single server"


@case("majority")
def waiting_voter(d):
    east = d.world.primary
    first, second, _ = east.machines
    d.must("the voters", lambda: serves(d, first) and b"rule votes" in Path(path_of(east.store), "leader-lock").read_bytes())
    east.kill()
    first.start()
    d.must("its answer", lambda: first.ask("", "/v3/maintenance/status", {}))
    steps = look(d, second.disk.path, "--endpoints=" + first.address)["steps"]
    yield (steps[0]["action"], steps[-1]["action"], steps[-1]["words"][-1:]) == ("start", "wait", ["--alone"]), \
        "voters that may wait in vain are told of a way out, after the starts", steps


@case("single")
def reseed_repeated(d):
    east = d.world.primary
    store = Path(path_of(east.store))
    east.kill()
    for folders in ("",), ("wal+", "manifest+", "checkpoint+"):  # the second time, the mark of the first attempt stays
        for folder in folders:
            empty(store / folder)
        (store / "leader-lock").unlink(missing_ok=True)
        done = d.world.t4("store", "reseed", "--data-dir=" + east.machines[0].disk.path, "--to=" + east.store)
    term = int(re.search(rb"^term (\d+)$", (store / "leader-lock").read_bytes(), re.M)[1])
    yield term < 10_000_000, "a second attempt adds fewer terms than a promotion, which must win over it", term, done


@case("single")
def segments_of_another_database(d):
    east = d.world.primary
    store, other = Path(path_of(east.store)), d.backups[-1].name
    disk = east.machines[0].disk
    east.machines[0].swap_disk()
    east.store, ours = other, east.store
    east.start()
    d.must("the other database", lambda: d.found(""))
    east.kill()
    empty(store)
    shutil.copy(max(Path(path_of(other)).glob("wal+/*")), store / "wal+")
    step = look(d, disk.path, "--to=" + east.new_store())["steps"][0]
    yield "--to=" + ours not in step["words"] and d.world.t4(*step["words"]).returncode == 0, \
        "a plan does not re-seed a prefix that has another database's segments", step


@case("majority")
def voter_left_at_old_store(d):
    east = d.world.primary
    first, second, third = east.machines
    third.kill()
    d.must("a write that it lacks", lambda: serves(d, first))
    east.kill()
    copy_tree(path_of(east.store), unfenced := d.world.new_name("old"))
    d.world.t4("store", "reseed", "--data-dir=" + first.disk.path, "--data-dir=" + second.disk.path,
               "--to=" + (target := east.new_store()), "--accept-loss")
    for key in "leader-lock", "manifest+/latest":  # as if it had been killed
        Path(path_of(target), key).unlink()
    shutil.rmtree(path_of(east.store))
    os.rename(unfenced, path_of(east.store))
    east.start()
    d.must("the others' refusal", lambda: third.ask("", "/v3/maintenance/status", {}) and east.running() == [third])
    yield first_command_works(d), "a server that still uses the old store does not stop the rest of a re-seed"


def diverge_member(d, has_higher_counters):
    """Two re-seeds begin with the same state, and a disk of one history joins the other. Returns its machine."""
    east, store = d.world.primary, Path(path_of(d.world.primary.store))
    east.kill()
    seeds = []
    for machine in east.machines[:2]:
        empty(store)
        d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
        counter = int(re.search(rb"counter (\d+)", (store / "leader-lock").read_bytes())[1])
        seeds.append((counter, machine, store.rename(d.world.new_name("seed"))))
        store.mkdir()
    seeds.sort(key=lambda seed: seed[0], reverse=has_higher_counters)
    for _, machine, seed in seeds:
        east.stop()  # after a kill, a disk may not know that its entries were committed, and would simply replace them
        store.rename(d.world.new_name("aside"))
        seed.rename(store)
        d.ledger.excuse("the re-seed")
        east.machines[2].swap_disk()
        machine.start()
        east.machines[2].start()
        d.must("a write", lambda: serves(d, machine) and serves(d, east.machines[2]))
    d.world.shelf.clear()
    stray = seeds[0][1]
    stray.start()
    d.must("the alarm", lambda: os.path.exists(stray.disk.path + "/diverged") and stray.ask("", "/v3/maintenance/status", {}))
    return stray


@case("majority")
def diverged_witness(d):
    stray = diverge_member(d, True)
    plan = d.operator.look(d.operator.arguments(None))
    yield commands(plan) == [], "a diverged member does not make the store look set back", plan
    d.operator.follow_plan()
    yield serves(d, stray), "its machine then serves again"


@case("majority")
def rebuilt_member(d):
    stray = diverge_member(d, False)
    stray.stop()
    stray.start("--discard-divergent-tail")
    d.must("the rebuild", lambda: d.ledger.write(stray, "", durable=True) and "phase 0" in Path(stray.disk.path, "diverged").read_text())
    d.world.primary.kill()
    empty(path_of(d.world.primary.store))
    yield first_command_works(d, stray.disk.path), "a member that has rebuilt itself can fill a store"


def leave_leader_alone(d):
    east = d.world.primary
    for machine in east.machines[1:]:
        machine.stop()
    d.must("a lone leader", lambda: d.ledger.write(east.machines[0], "") and b"\nmembers" not in Path(path_of(east.store), "leader-lock").read_bytes())
    return east, *east.machines


@case("lock")
def follower_sees_gap(d):
    east, first, second, _ = leave_leader_alone(d)
    d.must("two segments", lambda: serves(d, first) and serves(d, first))
    second.start()
    d.must("two members", lambda: d.ledger.read(second, "") and b"members 2" in Path(path_of(east.store), "leader-lock").read_bytes())
    second.stop()
    d.must("a lone leader", lambda: b"\nmembers" not in Path(path_of(east.store), "leader-lock").read_bytes())
    first.stop()
    os.unlink(sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-2])
    second.start()
    yield serves(d, second) and max(d.ledger.books[""].meaning) < 1 << 36, "a gap before an intact end needs no jump", second.last_log()


@case("lock")
def follower_sees_lost_end(d):
    east, first, second, third = leave_leader_alone(d)
    with d.frozen():
        copy_tree(path_of(east.store), old := d.world.new_name("old"))
    d.store_snapshots[east] = (east.store, old)
    third.start()
    d.must("two members", lambda: serves(d, first) and b"members 2" in Path(path_of(east.store), "leader-lock").read_bytes())
    east.kill()
    for machine in east.machines:
        machine.swap_disk()
        machine.start()
    d.must("their wait", lambda: all("no contact with the 2 members" in machine.last_log() for machine in east.machines))
    east.stop()
    set_store_back(d)
    d.ledger.excuse("the rollback")
    east.start()
    yield serves(d, second) and max(d.ledger.books[""].meaning) > 1 << 36, "new servers that find the end of the log lost jump their revisions"


@case("single")
def lost_checkpoint_of_restore(d):
    machine, = d.world.primary.machines
    restore_in_place(d)
    machine.stop()
    machine.swap_disk()
    copy_tree(d.disk_snapshots[machine][1], machine.disk.path)
    d.world.shelf.clear()
    empty(path_of(d.world.primary.store) + "/run+")
    plan = look(d, machine.disk.path)
    yield "choose a backup" in plan["steps"][0]["text"], "no server is started that would need that checkpoint", plan
    yield advice_keeps(d, ""), "a backup then brings the database back"


@case("majority")
def lone_voter_after_repair(d):
    east = d.world.primary
    first, second, third = east.machines
    lock = Path(path_of(east.store), "leader-lock")
    d.must("the voters", lambda: serves(d, first) and b"rule votes" in lock.read_bytes())
    Path(path_of(east.store), "manifest+/latest").unlink()
    lock.unlink()
    d.must("the alarm", lambda: "leader-lock is missing" in first.last_log())
    second.kill()
    third.kill()
    d.must("the end of the term", lambda: not first.leads())
    d.world.t4("store", "repair", "--object-store=" + east.store, "--leadership-lease=1s")
    plan = d.operator.look(d.operator.arguments(None))
    yield commands(plan) == [] and "start" in [step["action"] for step in plan["steps"]], "a repaired store needs its voters, and no further repair", plan


def other_key(path):
    Path(path).write_text("first:" + "1a" * 32)
    Path(path).chmod(0o600)
    return f"--object-store-encryption-key-file={path}"


def only_asks(plan):
    return [step["action"] for step in plan["steps"]] == ["other"]


def lose_roots(site):
    for name in "cluster", "leader-lock", "manifest+/latest":
        Path(path_of(site.store), name).unlink()


@case("single")
def plain_store_with_key(d):
    east = d.world.primary
    east.stop()
    plan = look(d, east.store, other_key(d.world.new_name("keys")), "--backup=" + d.backups[0].name, "--to=" + east.new_store())
    yield only_asks(plan), "a key does not make a plain store look lost", plan


@case("single", seal=True)
def sealed_log_without_key(d):
    east = d.world.primary
    east.stop()
    lose_roots(east)
    disk = east.machines[0].disk.path
    yield commands(look(d, east.store, disk, *d.world.seal_flags)) == [("run", "store", "repair")], "with its key, a repair is enough"
    for what, words in ("a wrong key", (east.store, other_key(d.world.new_name("keys")))), ("no key", (east.store.removeprefix("seal+"),)):
        plan = look(d, *words, disk)
        yield only_asks(plan), f"with {what}, a sealed log is not taken for lost", plan


@case("single", hosted="fleet")
def tenant_key_without_catalog(d):
    east = d.world.primary
    machine, keys = east.machines[0], Path(d.world.new_name("keys"))
    keys.mkdir()
    other_key(keys / "red")
    machine.stop()
    machine.start(flag := f"--database-key-dir={keys}")
    d.must("the sealed tenant", lambda: d.admin("database", "create", "red", "--no-auth", "--seal-key=red") and d.found("red"))
    machine.stop()
    empty(path_of(east.store) + "/catalog")
    done = d.world.t4(*look(d, east.store, machine.disk.path)["steps"][0]["words"])
    yield "--database-key-dir" in done.stdout + done.stderr, "a re-seed names the flag that a tenant's key needs", done
    yield first_command_works(d, east.store, machine.disk.path, flag), "and works with it"


@case("single", seal=True)
def lost_name_key(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    empty(path_of(east.store))
    d.must("a checkpoint", lambda: first_command_works(d))
    machine.start()
    d.must("a write", lambda: serves(d, machine))
    machine.stop()
    os.unlink(path_of(east.store) + "/seal+/names")
    plan = look(d, east.store, machine.disk.path, "--to=" + east.new_store(), *d.world.seal_flags)
    yield commands(plan) == [("run", "store", "reseed")], "no start brings seal/names back", plan
    lose_roots(east)
    yield first_command_works(d), "and the re-seed goes to a new prefix"


@case("majority")
def voters_lack_damaged_end(d):
    east = d.world.primary
    d.must("the uploads", lambda: d.ledger.write(east.machines[0], "", durable=True))
    east.kill()
    for path in sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-2:]:
        zero(path)
    for machine in east.machines:
        shutil.rmtree(machine.disk.path)
        copy_tree(d.disk_snapshots[machine][1], machine.disk.path)
    east.start("--moved")
    d.must("a write", lambda: east.machines[0].ask("", "/v3/kv/put", {"key": "eA=="}))
    d.must("the refusal", lambda: any("cannot show that it has those writes" in m.last_log() for m in east.machines))
    plan = d.operator.look(d.operator.arguments(None))
    yield commands(plan) == [("run", "store", "reseed")], "the plan does not wait for voters that lack the damaged end", plan["steps"]


@case("single")
def store_out_of_sight(d):
    east = d.world.primary
    machine, = east.machines
    os.rename(east.folder, east.folder + "-unmounted")  # the server has the store open
    plan = look(d, east.store, "--endpoints=" + machine.address, "--to=" + d.world.url(d.world.new_name("store")))
    yield [step["action"] for step in plan["steps"]] == ["wait"], "a store that only this machine cannot reach is not replaced", plan["steps"]


@case("asynchronous")
def empty_disk_that_saw_a_reseed(d):
    east = d.world.primary
    machine, = east.machines
    east.kill()
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)
    machine.start()
    d.must("a write", lambda: serves(d, machine))
    machine.kill()
    machine.swap_disk()
    d.world.shelf.clear()
    machine.start()
    d.must("the refusal", lambda: not machine.runs)
    set_store_back(d)
    d.ledger.excuse("the lost disk and the old store")
    d.ledger.revisions_may_recur = True
    yield advice_keeps(d, ""), "a disk that remembers more than any repair restores is set aside"


@case("lock")
def repair_killed_among_new_servers(d):
    east = d.world.primary
    lock, servers = (Path(path_of(east.store), name) for name in ("leader-lock", "servers"))

    def members():
        return re.findall(rb"\nmember (\w+)", lock.read_bytes())

    d.must("the members", lambda: len(members()) == 3)
    east.kill()
    before, old, left = lock.read_bytes(), members(), []
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("the new servers", lambda: not any(b"\nserver " + member in servers.read_bytes() for member in old))
    east.kill()
    for _ in range(2):
        lock.write_bytes(before)  # as if the first run were killed before its last step
        d.world.t4("store", "repair", "--object-store=" + east.store, "--force", "--leadership-lease=1s")
        left.append(members())
    yield old and left == [old, old], "the lock still waits for the old disks", old, left


@case("asynchronous", hosted="branch")
def words_of_a_take_over(d):
    east = d.world.primary
    machine, = east.machines
    machine.swap_disk()
    machine.start("--take-over-now")
    d.must("the new server", machine.leads)
    said = " ".join(d.world.t4("recover", east.store, "--endpoints=" + machine.address).stdout.split())
    yield "go on with preview from the store" in said and "Stop the server" not in said, "the branch is taken over while the server runs", said
    said = " ".join(d.world.t4("recover", east.store, d.backups[-1].name).stdout.split())
    yield re.findall(r"If (\S+) is only a backup, name it with --backup", said) == [d.backups[-1].name], "a backup that looks like a rival gets a hint", said
    machine.stop()
    d.operator.run(look(d, east.store)["steps"][0]["words"])
    said = " ".join(d.world.t4("recover", machine.disk.path).stdout.split())
    yield "Start the" in said and "--apply" not in said, "a plan without commands does not mention --apply", said


def leave_later_term(d):
    """The store goes back to before the last leader's term, but has that leader's last segment."""
    east = d.world.primary
    machine = east.machines[0]
    east.stop()
    if len(east.machines) > 1:  # new servers would wait for the members that an earlier lock may name
        d.store_snapshots[east] = east.store, snapshot_of(d, path_of(east.store))
    machine.swap_disk()
    east.start()
    target = write_some(d, 1)
    d.must("the restore", lambda: d.admin("restore", "--in-place", f"--to-revision={target}"))
    write_some(d, 4)
    leave_later_slots(d)
    return machine


@case("single")
def old_disk_after_recovery(d):
    machine = leave_later_term(d)
    accept_loss(d)
    machine.start()
    d.must("the start", lambda: not machine.runs or machine.leads())
    yield serves(d, machine) and glob.glob(machine.disk.path + "/replaced-*"), "the old disk does not continue its history behind the gap", machine.last_log()


@case("single")
def new_disk_accepts_later_slot(d):
    machine = leave_later_term(d)
    machine.swap_disk()
    machine.start("--accept-loss")
    d.must("a write", lambda: d.ledger.write(machine, ""))
    machine.stop()
    machine.swap_disk()
    machine.start()
    d.must("the start", lambda: not machine.runs or machine.leads())
    yield machine.runs and all(d.ledger.write(machine, "") for _ in range(10)), "a server that accepts the loss leaves a usable log", machine.last_log()


@case("lock")
def new_cluster_accepts_later_slot(d):
    east = d.world.primary
    leave_later_term(d)
    for machine in east.machines:
        machine.swap_disk()
    d.world.shelf.clear()
    east.machines[0].start("--accept-loss")
    d.must("the start", lambda: not east.running() or d.ledger.write(east.machines[0], ""))
    east.kill()
    yield "its lock is older than the segments" in east.machines[0].last_log(), \
        "a member does not write below a segment that has its term, or a higher one", east.machines[0].last_log()
    yield advice_keeps(d, ""), "the advice then works"


def return_after_reused_term(d, more_slots):
    """A new disk has led the store that was set back, in the old disk's term."""
    east = d.world.primary
    machine, = east.machines
    old = machine.disk
    machine.kill()
    machine.start()
    d.must("two writes", lambda: serves(d, machine) and serves(d, machine))
    machine.swap_disk()
    end = len(glob.glob(path_of(east.store) + "/wal+/*"))
    set_store_back(d)
    d.ledger.excuse("a store that is old without a sign of it")
    d.ledger.revisions_may_recur = True
    machine.start()
    d.must("the new history", lambda: serves(d, machine) and len(glob.glob(path_of(east.store) + "/wal+/*")) >= end + more_slots)
    machine.swap_disk(old)
    lock = Path(path_of(east.store), "leader-lock")
    before = re.search(rb"\nterm \d+", lock.read_bytes())[0]
    machine.start()
    d.must("the start", lambda: not machine.runs or "INFO leading" in machine.last_log())
    return "that the history in" in machine.last_log() and before + b"\n" in lock.read_bytes(), machine.last_log()


@case("single")
def longer_history_returns(d):
    is_refused, log = return_after_reused_term(d, -2)
    yield is_refused, "the old disk does not take the new history for its own with a lost end", log


@case("single")
def equal_history_returns(d):
    is_refused, log = return_after_reused_term(d, 0)
    yield is_refused, "nor for its own, if both have as many segments", log


@case("single")
def damaged_later_slot(d):
    machine, = d.world.primary.machines
    machine.stop()
    machine.start()
    write_some(d, 7)
    zero(leave_later_slots(d, 3)[-1])
    for flag, writes in ("--accept-loss", 10), ("--take-over-now", 1):
        machine.swap_disk()
        machine.start(flag)
        d.must("the start", lambda: not machine.runs or machine.leads())
        yield all(d.ledger.write(machine, "") for _ in range(writes)), f"a new disk with {flag} passes the slots that were given up", machine.last_log()


@case("asynchronous")
def gap_hides_jumps(d):
    machine, = d.world.primary.machines
    for _ in range(2):
        machine.swap_disk()
        d.ledger.excuse("--take-over-now")
        machine.start("--take-over-now")
        highest = write_some(d, 2)
    leave_later_slots(d)
    machine.swap_disk()
    machine.start("--accept-loss", "--take-over-now")
    yield write_some(d, 1) > highest, "revisions continue above those of the segment behind the gap"


@case("single")
def gap_hides_recovery(d):
    machine, = d.world.primary.machines
    for _ in range(2):
        highest = write_some(d, 4)
        leave_later_slots(d)
        accept_loss(d)
        machine.swap_disk()
        machine.start()
        yield write_some(d, 1) > highest, "so they do after t4 recover --accept-loss"


@case("majority")
def voters_lead_beyond_lost_end(d):
    east = d.world.primary
    write_some(d, 3)
    d.must("forgetting", lambda: d.admin("forget", "--before=now", "--yes"))
    write_some(d, 1)
    east.kill()
    set_store_back(d)
    east.start()
    d.must("a write", lambda: d.ledger.write(east.machines[0], ""))
    yield advice_keeps(d, ""), "the plan does not wait for a leader whose log begins after the store's end"


def return_to_damaged_history(d, has_filled_slot):
    """The old disk remembers the slot in which the new history has its damaged end. Returns the new disk."""
    east = d.world.primary
    machine, = east.machines
    write_some(d, 6)
    machine.kill() if has_filled_slot else machine.swap_disk()
    machine.start()
    write_some(d, 1)
    old = machine.disk
    machine.swap_disk()
    set_store_back(d)
    d.ledger.excuse("a store that is old without a sign of it")
    d.ledger.revisions_may_recur = True
    machine.start()
    end = 8 if has_filled_slot else int(re.search(r"next-slot (\d+)", Path(old.path, "store-memory").read_text())[1])
    d.must("the new history", lambda: serves(d, machine) and len(glob.glob(path_of(east.store) + "/wal+/*")) >= end)
    new = machine.disk
    machine.swap_disk(old)
    zero(max(glob.glob(path_of(east.store) + "/wal+/*")))
    machine.start()
    d.must("the start", lambda: not machine.runs or d.ledger.write(machine, ""))
    machine.swap_disk(new)
    machine.start()
    return machine


@case("single")
def old_disk_meets_damaged_place(d):
    yield serves(d, return_to_damaged_history(d, False)), "an old disk does not drop the segments of a new history with a damaged end"


@case("single")
def old_disk_meets_damaged_slot(d):
    yield serves(d, return_to_damaged_history(d, True)), "nor does it put its own segment there"


@case("single", seal=True)
def reseed_beside_damaged_site(d):
    east = d.world.primary
    east.kill()
    site, text = Path(path_of(east.store), "site"), Path(path_of(east.store), "cluster").read_bytes()
    empty(path_of(east.store))
    site.write_bytes(text)
    zero(site)
    yield first_command_works(d), "a re-seed ignores a record of the site that cannot be read"


@case("asynchronous")
def repair_below_the_disks_term(d):
    east = d.world.primary
    machine, = east.machines
    write_some(d, 1)
    machine.kill()
    d.store_snapshots[east] = east.store, snapshot_of(d, path_of(east.store))
    for repairs in 2, 1:
        machine.kill()
        set_store_back(d)
        for _ in range(repairs):
            d.world.t4("store", "repair", "--object-store=" + east.store, "--force")
        if repairs > 1:
            machine.start()
            d.must("the leader", lambda: "INFO leading" in machine.last_log())
    yield advice_keeps(d, ""), "the plan starts no disk that has had a higher term than the repaired lock"


@case("lock")
def new_member_saw_damaged_store(d):
    east = d.world.primary
    machine = east.machines[0]
    east.stop()
    d.store_snapshots[east] = east.store, snapshot_of(d, path_of(east.store))
    east.start()
    write_some(d, 1)
    for other in east.machines:
        other.swap_disk()
    d.world.shelf.clear()
    zero(max(glob.glob(path_of(east.store) + "/wal+/*")))
    machine.start()
    d.must("the damage", lambda: "is damaged" in machine.last_log())
    machine.kill()
    set_store_back(d)
    d.ledger.excuse("a store that was set back")
    machine.start()
    d.must("the start", lambda: not machine.runs or machine.leads())
    yield "older than this data directory remembers" in machine.last_log(), "a member that could not join still notices that", machine.last_log()
    yield advice_keeps(d, ""), "the advice works"


@case("lock")
def old_member_in_reused_term(d):
    east = d.world.primary
    leader, stray, _ = east.machines
    for machine in east.machines[1:] + [leader]:
        machine.stop()
    leader.start("--take-over-now")
    d.must("its term", leader.leads)
    leader.stop()
    d.disk_snapshots[leader] = leader.disk, snapshot_of(d, leader.disk.path)
    d.store_snapshots[east] = east.store, snapshot_of(d, path_of(east.store))
    leader.start("--take-over-now")
    d.must("the next term", leader.leads)
    stray.start()
    d.must("a write", lambda: serves(d, stray))
    east.kill()
    set_store_back(d)
    roll_back(d, leader)
    d.ledger.excuse("the rollback")
    d.ledger.revisions_may_recur = True
    leader.start("--take-over-now")
    write_some(d, 9)
    stray.start()
    for _ in t4test.polls(60):
        d.ledger.read(stray, "")  # the ledger raises if it mixes the two histories
        if is_refused := "serving reads only" in stray.last_log():
            break
    yield is_refused, "a member does not append a rolled-back leader's entries to its own"
    plan = d.operator.look(["recover", east.store, stray.disk.path, f"--endpoints={leader.address},{stray.address}"])
    yield [bool(step["gives_up"]) for step in plan["steps"] if step["action"] == "set aside"] == [True], \
        "the step that gives up its writes says so", plan


@case("lock")
def new_servers_without_lock(d):
    east = d.world.primary
    endpoints = "--endpoints=" + ",".join(machine.address for machine in east.machines)

    def losses_of_repair():
        for name in "leader-lock", "manifest+/latest":
            Path(path_of(east.store), name).unlink()
        east.start()
        d.must("the servers", lambda: all("serving reads only" in machine.last_log() for machine in east.machines))
        return [len(step["gives_up"]) for step in look(d, east.store, endpoints)["steps"] if step["words"][:2] == ["store", "repair"]]

    east.kill()
    yield losses_of_repair() == [0], "a new lock costs nothing while the last leader's disk is there"
    yield advice_keeps(d, ""), "the advice works"
    d.must("the members", lambda: any(commits_on_all(machine, "") for machine in east.machines))
    east.kill()
    for machine in east.machines:
        machine.swap_disk()
    d.world.shelf.clear()
    east.start()
    d.must("the new servers", lambda: all("no contact with" in machine.last_log() for machine in east.machines))
    east.kill()
    yield losses_of_repair() == [1], "the plan names the loss if it lets new servers go on"


@case("lock")
def member_missed_all_eras(d):
    east = d.world.primary
    leader, idle, stopped = east.machines
    for machine in stopped, idle, leader:
        machine.stop()
    leader.start("--take-over-now", "--checkpoint-interval=100ms")
    revision = write_some(d, 1)
    d.must("a checkpoint", lambda: re.search(f"checkpoint index=.* revision={revision} ", leader.last_log()))
    idle.start()
    d.must("the member", idle.leads)
    idle.stop()
    for _ in range(66):
        leader.stop()
        leader.start("--take-over-now")
        write_some(d, 1)
    leader.stop()
    plan = look(d, east.store, idle.disk.path, stopped.disk.path)
    yield [copies(plan, "relation")[machine.disk.path] for machine in (idle, stopped)] == [("behind",)] * 2, \
        "after more restarts than the list of eras holds, the store's log shows that a disk is behind", plan


@case("lock")
def forget_before_reseed(d):
    east = d.world.primary
    *others, late = east.machines
    d.must("a compaction", lambda: late.ask("", "/v3/kv/compaction", {"revision": 3}))
    east.stop()
    empty(path_of(east.store))
    yield first_command_works(d), "the plan re-seeds the store"
    text = (b"t4-forgetting 1\nnumber 5\nindex 900\nrevision 3\ntime-ms 5\ncompacted-by 2\nunapplied 0\n"
            b"phase 3\ndeleter 0\ndoomed \n")  # this history has its compaction, but no such checkpoint
    for machine in others:
        machine.start()
    write_some(d, 3)
    late.start()
    d.must("the member", late.leads)
    late.stop()
    Path(late.disk.path, "forgotten").write_bytes(text + b"crc %08x\n" % t4test.crc32c(text))
    late.start()
    d.must("the member", late.leads)
    yield not re.search("cannot remove|run t4 forget again", late.last_log()), \
        "a member does not hold its clients for a checkpoint that nobody has asked for", late.last_log()


@case("lock")
def old_member_beside_running_cluster(d):
    east = d.world.primary
    *running, old = east.machines
    d.must("three members", lambda: "members=3" in running[0].last_log())
    with d.frozen():
        d.store_snapshots[east] = east.store, snapshot_of(d, path_of(east.store))
        d.disk_snapshots[old] = old.disk, snapshot_of(d, old.disk.path)
    east.kill()
    accept_loss(d)
    d.ledger.excuse("--accept-loss")
    for machine in east.machines:
        machine.swap_disk()
    east.start()
    d.must("the new cluster", lambda: all(serves(d, machine) for machine in east.machines))
    roll_back(d, old)
    write_some(d, 2)
    with d.frozen():
        set_store_back(d)
    d.must("the report", lambda: any("uploads are paused" in machine.last_log() for machine in running))
    old.start()
    d.must("its decision", lambda: not old.runs or re.search("INFO leading|serving reads only", old.last_log()))  # it exits if the leader has added a segment
    yield "INFO leading" not in old.last_log(), "an old disk does not lead a rolled-back store beside a running cluster", old.last_log()
    yield advice_keeps(d, ""), "the advice keeps the running cluster's writes"


@case("majority")
def report_of_what_was_not_checked(d):
    east = d.world.primary
    *running, lost = east.machines
    lost.kill()
    said = d.world.t4("recover", east.store, "--endpoints=" + ",".join(machine.address for machine in running),
                      "--backup=" + d.backups[1].name).stdout
    advice = re.findall(r"the member \w+, (\w+).*run t4 (member remove \w+)", said)
    yield [name for name, _ in advice] == [lost.name], "a cluster that serves is not called well while it lists a lost server", said
    yield "its data may be older" in said, "a backup does not look newer than the database", said
    yield d.admin(*advice[0][1].split()) and look(d, east.store, "--endpoints=" + ",".join(m.address for m in running))["unseen"] == [], \
        "the printed command removes that server"
    east.kill()
    for name in "leader-lock", "manifest+/latest":
        Path(path_of(east.store), name).unlink()
    said = d.world.t4("recover", east.store, lost.disk.path).stdout
    yield "has the newest writes that could be read" in said, "a disk does not claim the writes of a store that cannot be read", said


@case("single")
def rollback_after_emptying(d):
    east = d.world.primary
    machine, = east.machines
    machine.stop()
    machine.start()  # so the snapshot's lock is an older one
    write_some(d, 4)
    last = Path(max(glob.glob(path_of(east.store) + "/wal+/*")))
    with d.frozen():
        empty(path_of(east.store))
    d.must("the report", lambda: "uploads are paused" in machine.last_log())
    with d.frozen():
        set_store_back(d)
    yield any(last.exists() for _ in t4test.polls(60)), "the leader also shows a rollback that follows the deletion of the prefix"


@case("single")
def deposed_leader_repeats_nothing(d):
    east = d.world.primary
    machine, = east.machines
    write_some(d, 1)
    last = Path(max(glob.glob(path_of(east.store) + "/wal+/*")))
    successor = Machine(east, 1)
    with d.frozen():
        east.machines.append(successor)
        successor.start("--take-over-now")
        d.must("the successor", lambda: serves(d, successor))
        d.must("the erasure", lambda: d.world.t4("forget", "--before=now", "--yes", "--endpoints=" + successor.address).returncode == 0 and not last.exists())
        successor.stop()
        zero(path_of(east.store) + "/leader-lock")
    d.must("its end", lambda: "ERROR deposed" in machine.last_log())
    yield not last.exists(), "a deposed leader does not put back a segment that was erased"


@case("single")
def given_up_segment_is_no_loss(d):
    east = d.world.primary
    machine, = east.machines
    write_some(d, 8)
    leftover, = leave_later_slots(d)
    machine.swap_disk()
    d.world.shelf.clear()
    accept_loss(d)
    machine.start()
    plans = []
    while True:
        write_some(d, 1)
        plans.append(look(d, east.store, "--endpoints=" + machine.address))
        if max(glob.glob(path_of(east.store) + "/wal+/*")) > leftover:
            break
    yield not any(plan["steps"] for plan in plans), "a segment that was given up is no loss, while the log nears and passes it", \
        [copies(plan, "problem") for plan in plans]


@case("single")
def standby_copies_given_up_segment(d):
    east, west = d.world.primary, Site(d.world, "west")
    d.world.sites.append(west)
    machine, = east.machines
    machine.stop()
    empty(path_of(east.store))
    d.world.t4("store", "reseed", "--data-dir=" + machine.disk.path, "--to=" + east.store)  # its slots lie far ahead
    machine.start()
    write_some(d, 1)
    leftover, = leave_later_slots(d)
    machine.swap_disk()
    accept_loss(d)
    machine.start()
    write_some(d, 1)
    west.standby_of = east.store
    west.start()
    d.must("the copy", lambda: os.path.exists(leftover.replace(path_of(east.store), path_of(west.store))) and
           d.ledger.read(west.machines[0], "") == d.ledger.read(machine, ""))
    done = d.world.t4("verify", "--object-store=" + west.store)
    yield done.returncode == 0, "a standby's copy of a segment that was given up is no gap", done


@case("single")
def damage_before_own_slots(d):
    east = d.world.primary
    machine, = east.machines
    foreign = max(glob.glob(path_of(east.store) + "/wal+/*"))
    machine.stop()
    machine.swap_disk()
    machine.start()
    write_some(d, 1)
    machine.stop()
    for path in glob.glob(path_of(east.store) + "/wal+/*"):
        if path >= foreign:
            zero(path)
    machine.start("--scrub-interval=168h")
    d.must("the start", machine.leads)
    yield any(d.world.t4("restore", "--from=" + east.store, "--into=" + d.world.url(d.world.new_name("copy"))).returncode == 0
              for _ in t4test.polls(30)), "a start that meets damage in another disk's segment repairs the store without the scrub", machine.last_log()


@case("asynchronous")
def damage_after_accepted_loss(d):
    east = d.world.primary
    machine, = east.machines

    def cut_power(n):
        machine.kill()
        for path in sorted(glob.glob(path_of(east.store) + "/wal+/*"))[-n:]:
            zero(path)

    cut_power(1)
    accept_loss(d)
    d.ledger.excuse("--accept-loss")
    machine.swap_disk()
    machine.start()
    d.must("its term", machine.leads)
    cut_power(2)  # the jump of t4 recover, and the server's fence
    machine.start()
    d.must("the start", lambda: not machine.runs or machine.leads())
    yield machine.runs and serves(d, machine), "a server uploads again what it has read from the store after another one's fence", machine.last_log()


@case("single")
def gap_below_given_up_segment(d):
    east = d.world.primary
    machine, = east.machines
    write_some(d, 24)
    leftover, = leave_later_slots(d)
    machine.swap_disk()
    accept_loss(d)
    machine.start()
    write_some(d, 6)
    east.kill()
    os.unlink([path for path in sorted(glob.glob(path_of(east.store) + "/wal+/*")) if path < leftover][-3])
    plan = look(d, east.store)
    yield any("--accept-loss" in step["words"] and step["gives_up"] for step in plan["steps"]), \
        "a segment that was given up hides no gap below it", plan["steps"]


run_cases("3:lose-all-disks,return-old-disks", "2:empty-bucket,lose-small-objects", "4:rejoin,reseed", "5:set-back-bucket,crash",
          "70310:repair,recover-without-disks,crash,reseed,damage-log",  # a log that is damaged in two segments
          "107802:set-back-bucket,cut-power-of-bucket,recover-without-disks,cut-power-of-bucket",  # the lock names a disk whose start was refused
          "45416:restore-in-place,cut-power-of-bucket,cut-power-of-bucket,repair,roll-back-disk,damage-log")  # a repaired log without entries
