"""advice.py - the operator who does what t4 recover prints, and the fifth check.

He reads only the JSON form, and knows only what a person would: the URLs, the machines, and the
disks and backups that he can find.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import time
from typing import TYPE_CHECKING

import t4test
from sites import Disk, Site, Violation, path_of

if TYPE_CHECKING:
    from drill import Drill

ROUNDS = 8


def listing(folder: str) -> dict:
    """Opening a directory store makes its gate and clears its scratch files, and a reader registers with LMDB."""
    return {os.path.join(root, name): (stat.st_size, stat.st_mtime_ns)
            for root, _, names in os.walk(folder) if ".tmp" not in root for name in names
            if name != ".lock" and "lock" not in name[-8:].replace("leader-lock", "")
            for stat in [os.lstat(os.path.join(root, name))]}


class Operator:
    def __init__(self, drill: "Drill") -> None:
        self.drill, self.world, self.ledger, self.rng = drill, drill.world, drill.ledger, drill.rng
        self.finds_old_disks = self.rng.random() < 0.5
        self.waits = []
        self.repairs_in_vain = 0
        self.left_out = set()  # backups; the operations still need the first one
        self.types_commands = self.rng.random() < 0.3

    # --- looking ---

    def disks(self) -> list[Disk]:
        found = [machine.disk for machine in self.world.machines()] + self.world.shelf * self.finds_old_disks
        return [disk for disk in found if disk.is_used and not disk.machine.site.is_down]

    def arguments(self, keep: str | None) -> list[str]:
        world = self.world
        reachable = next((site for site in (world.primary, world.other) if not site.is_cut_off), world.primary)
        words = ["recover", world.primary.store, *(disk.path for disk in self.disks()), *world.seal_flags,
                 "--to=" + world.url(os.path.join(reachable.folder, f"store{world.names + 1}"))]
        if world.other is not world.primary:
            words.append("--standby-of=" + world.other.store)
        names = [backup.name for backup in self.drill.backups]
        words += ["--backup=" + name for name in [name for name in names if name not in self.left_out] or names]
        if world.running():
            words += ["--endpoints=" + ",".join(machine.address for machine in world.running()), *world.login]
        return words + self.drill.skip_wait() + (["--keep=" + keep] if keep else [])

    def look(self, words: list[str]) -> dict:
        world = self.world
        before = None if world.running() else listing(world.folder)
        done = world.finish(world.spawn(*words, "--json", program=world.advisor), quiet=True)
        if done.returncode != 0:
            raise Violation("5: t4 recover has failed: " + done.stderr)
        if before is not None and before != (after := listing(world.folder)):
            raise Violation(f"5: looking has changed {sorted(set(before.items()) ^ set(after.items()))[:4]}")
        plan = json.loads(done.stdout)
        for copy in plan["copies"]:
            world.say("    " + " ".join(str(copy[name]) for name in ("name", "role", "state", "revision", "relation", "problem") if name in copy)
                      + "".join(f" [{d['name']} {d['state']} {d.get('revision')} {d['relation']} {d.get('problem', '')}]" for d in copy["databases"]))
        for step in plan["steps"]:
            world.say(f"    -> {step['action']}: {step['text']} {' '.join(step['words'])}")
        return plan

    def choose(self, plan: dict) -> str | None:
        """He recognizes an empty database, but between two forks he may take either."""
        real = [copy for copy in plan["copies"] if copy.get("revision", 0) > 1]
        self.repairs_in_vain += any("choose a backup with --keep" in step["text"] for step in plan["steps"])
        if self.repairs_in_vain > 1:
            self.repairs_in_vain = 0
            return [copy["name"] for copy in real if copy["role"] == "backup"][-1]
        live = [copy for copy in real if copy["role"] != "backup"]
        if plan["choices"]:
            return self.rng.choice([copy["name"] for copy in live if copy["name"] in plan["choices"]] or plan["choices"])
        doubted = [step.get("copy") for step in plan["steps"] if step["action"] == "other"]
        if real and not live and (self.ledger.met_new_database or any(copy["name"] in doubted for copy in real)):
            return real[-1]["name"]
        return None

    # --- doing ---

    def site_of(self, url: str, is_standby: bool) -> Site:
        world = self.world
        idle = [site for site in world.sites if not site.running()]
        fitting = sorted((site for site in world.sites if site.store == url), key=lambda site: not site.running()) + \
            [site for site in idle if os.path.dirname(path_of(url)) == site.folder]
        return next(iter(fitting), world.other if is_standby else world.primary)

    def note_losses(self, step: dict) -> None:
        for loss in step["gives_up"]:
            if "after_revision" in loss:
                self.ledger.excuse("the plan", lambda write: write.revision > loss["after_revision"], loss["database"])
            elif loss["text"].endswith("went back to an earlier state"):
                self.ledger.excuse("the plan", lambda write: not write.is_copied, loss["database"])
            elif "database" in loss and (step["action"] in ("run", "type") or step["action"] == "other" and "copy" not in step):
                self.ledger.excuse("the plan", database=loss["database"])
            elif loss["text"] == "the branches and the history":
                for branch in filter(None, self.ledger.books):
                    self.ledger.excuse("the plan", database=branch)

    def note_choice(self, plan: dict, keep: str) -> None:
        """All that the chosen copy has must stay."""
        kept = next(copy for copy in plan["copies"] if copy["name"] == keep)
        self.world.may_lack_users |= any(copy.get("relation") == "foreign" for copy in plan["copies"])  # a new database may be kept (I16)
        revisions = {"": kept.get("revision")} | {d["name"]: d.get("revision") for d in kept["databases"]}
        for name, book in self.ledger.books.items():
            may_recur = self.ledger.revisions_may_recur or book.revisions_may_recur or book.has_recurred
            state = book.writes[book.meaning[revisions[name]]].state if revisions.get(name) in book.meaning else ()
            self.ledger.excuse("the choice", lambda write: may_recur or write.key not in state, name)

    def start(self, step: dict) -> None:
        flags = dict(word.partition("=")[::2] for word in step["words"])
        flags.pop("--data-dir", None)
        url, source = flags.pop("--object-store"), flags.pop("--standby-of", None)
        disk = next((disk for disk in self.disks() if disk.path == step.get("copy")), None)
        site = disk.machine.site if disk else self.site_of(url, step["standby"])
        if site.store != url:
            site.stop()
        elif not url.startswith(self.world.url(site.folder)):  # its machines are back, and run on a backup
            site.reconnect()
        site.store = url
        if disk and not step["standby"]:
            self.world.primary = site
        if source or "Leave out --standby-of" in step["text"]:
            site.standby_of = source
        if disk and (disk.machine.disk is disk or not disk.machine.disk.is_used):
            disk.machine.stop()  # if it runs, it hangs in its start, and the plan has not seen that
        for machine in [disk.machine] if disk else site.machines[:1] if "--from-snapshot" in flags else site.machines:
            if (step["standby"] or "--from-snapshot" in flags) and not disk and not machine.disk.is_used:
                machine.stop()  # the same without a directory
            if not machine.runs:
                if machine.disk is not disk:
                    machine.swap_disk(disk)
                    if not disk:
                        self.forget(lambda old: old.machine is machine)
                machine.start(*(name + "=" * bool(value) + value for name, value in flags.items()),
                              names_other_site=step["standby"] or (bool(disk) and "--from-snapshot" not in flags))
        if "--from-snapshot" in flags:
            self.drill.settle()

    def forget(self, is_gone) -> None:
        self.world.shelf[:] = [disk for disk in self.world.shelf if not is_gone(disk)]

    def run(self, words: list[str]) -> bool:
        world = self.world
        # A plan that was given no server shows the default endpoint, which is none of his.
        words = [f"--endpoints={world.primary.machines[0].address}" if word.startswith("--endpoints=") and
                 not any(machine.address in word for machine in world.machines()) else word for word in words]
        run = world.t4(*(word + ":secret" * (word == "--user=root") for word in words))
        return run.returncode == 0

    def do(self, step: dict) -> bool:
        """Returns False if the rest of the plan makes no sense."""
        world, action, place = self.world, step["action"], step.get("place", "")
        machine = next((m for m in world.machines() if step.get("copy") in (m.disk.path, m.address)), None)
        self.note_losses(step)
        if action == "type" and any(word.startswith("--endpoints=") for word in step["words"]):
            self.drill.await_leader()  # an earlier step may just have started the servers
        if action in ("run", "type"):
            return self.run(step["words"])
        if action == "start":
            self.start(step)
        elif action == "stop":
            machine.stop()
        elif action == "set aside" and place != step["copy"]:
            os.rename(place, world.new_name("aside"))
        elif action == "set aside":
            if machine:
                machine.swap_disk()
            self.forget(lambda disk: disk.path == place)
        elif action == "clear" and os.path.exists(place):
            os.rename(place, world.new_name("aside"))
        elif action == "wait":
            self.wait(step)
        elif action == "other" and step["standby"] and world.other is not world.primary:
            self.set_up_standby()
        elif action == "other" and place:
            self.drill.replace_hosted(place)
        elif action == "other":  # he did not choose that backup, so he leaves it out
            self.left_out.add(step.get("copy"))
            self.drill.backups[1:] = [backup for backup in self.drill.backups[1:] if backup.name != step.get("copy")]
        return True

    def wait(self, step: dict) -> None:
        """The second time, he does what the step offers instead."""
        is_standby = step.get("copy") == self.world.other.store != self.world.primary.store
        self.waits.append(step["text"])
        if self.world.other.is_cut_off:
            self.world.other.reconnect()
        elif self.waits.count(step["text"]) > 1 and step["words"]:
            self.run(step["words"] + self.drill.skip_wait() * (step["words"][0] == "recover"))
        elif self.waits.count(step["text"]) > 2 and is_standby:
            self.set_up_standby()

    def set_up_standby(self) -> None:
        site = self.world.other
        site.reconnect()
        for machine in site.machines:
            machine.swap_disk()
        self.forget(lambda disk: disk.machine.site is site)
        site.store, site.standby_of = site.new_store(), self.world.primary.store
        self.drill.forget_copies()
        site.start()

    def follow_plan(self) -> bool:
        """One round. Returns False if there was nothing to do."""
        world = self.world
        words = self.arguments(None)
        plan = self.look(words)
        if keep := self.choose(plan):
            words = self.arguments(keep)
            plan = self.look(words)
            self.note_choice(plan, keep)
            self.ledger.met_new_database = False
        world.names += 1
        steps, url = plan["steps"], plan.get("next_store")
        restores = any(word.startswith(("restore", "--from-snapshot=")) for step in steps if step["action"] != "other"
                       for word in step["words"])
        if url and not any("promote" in step["words"] for step in steps):
            roles = {copy["name"]: copy["role"] for copy in plan["copies"]}
            owners = [site for site in world.sites if os.path.dirname(path_of(url)) == site.folder and
                      (roles.get(url), roles.get(site.store)) != ("primary", "standby")]  # its machines have a new job
            world.primary = owners[0] if keep and owners else self.site_of(url, False)
        if plan.get("plan") and not self.types_commands:
            while steps and steps[0]["action"] == "run":
                self.note_losses(steps.pop(0))
            done = world.t4(*words, "--apply=" + plan["plan"])
            if done.returncode != 0:
                return True
        is_done = all(self.do(step) for step in steps)
        if is_done and url and os.path.exists(path_of(url)):
            if any("promote" in step["words"] for step in steps) and world.primary.is_cut_off and world.primary.store != url:
                self.ledger.doomed.add(world.primary.store)  # the command has said that it is not fenced
                self.drill.promoted_stores.add(url)
            if any("promote" in step["words"] for step in steps) or world.other.store == url != world.primary.store:
                world.primary = self.site_of(url, False)
            world.primary.store = url
            if url in self.drill.restored_stores and any(store in text for store in self.drill.promoted_stores - {url} for text in plan["unseen"]):
                self.ledger.excuse("going on with a backup, without a store that the plan has asked for")
            # A promoted site that the plan could not see wins when it returns (I17).
            if any(copy["state"] == "no answer" and copy["name"] in self.drill.promoted_stores - {url} for copy in plan["copies"]):
                self.ledger.doomed |= {url} if self.ledger.doomed else set()
                self.ledger.strangers += [{url, store} for store in self.drill.promoted_stores - {url}
                                          if restores and any(store in text for text in plan["unseen"])]
            else:
                self.ledger.doomed.discard(url)
        self.replace_missing(plan)
        return bool(keep or plan.get("plan") or any(step["action"] != "wait" for step in plan["steps"]))

    def replace_missing(self, plan: dict) -> None:
        """A backup has no branches, and a tenant may have lost all of its log."""
        store = next((copy for copy in plan["copies"] if copy["name"] == plan.get("next_store")), None)
        for name, book in self.ledger.books.items():
            if name and store and "revision" in store and not book.promised and self.world.primary.running() and \
                    all(d["name"] != name or self.ledger.met_new_database for d in store["databases"]):
                self.drill.replace_hosted(name)
                self.ledger.met_new_database = False

    # --- the fifth check ---

    def is_well(self, seconds: float) -> str | None:
        """Returns what is not."""
        world, ledger = self.world, self.ledger
        for database in ledger.books:
            state = None
            for _ in t4test.polls(seconds):
                state = next(filter(None, (ledger.write(m, database, True, 5) for m in world.primary.running())), None)
                if state or not world.primary.running() or ledger.met_new_database:
                    break
                time.sleep(0.3)
            if not state:
                return f"'{database}' accepts no writes"
            for _ in t4test.polls(seconds + 12 * bool(database)) if world.other is not world.primary else ():
                if any((ledger.read(m, database) or set()) >= state for m in world.other.running()):
                    break
                if not world.other.running():
                    return "the standby does not run"
                time.sleep(0.3)
            else:
                if world.other is not world.primary:
                    return f"the standby does not copy '{database}'"
        for _ in t4test.polls(seconds):
            if self.drill.take_backup():
                return None
            time.sleep(2)
        return "no backup can be taken"

    def recover(self) -> None:
        """In the end all must work, and t4 recover must have nothing more to ask for."""
        trouble = "no server runs"
        self.left_out.clear()
        for attempt in range(ROUNDS):
            has_steps = self.follow_plan()
            if not has_steps and trouble is None:
                return
            self.drill.settle()
            self.ledger.check()
            trouble = self.is_well(4 if has_steps and attempt < 3 else 12)
            if trouble is None and not has_steps:
                return
            self.world.say(f"not done yet: {trouble}")
        if trouble is None:  # the last round may have been enough
            plan = self.look(self.arguments(None))
            if not plan["steps"] and not plan["choices"]:
                return
        raise Violation(f"5: after {ROUNDS} rounds of advice, {trouble or 'there is still more advice'}")
