#!/usr/bin/env python3
"""356_recover_archive.t - t4 recover when an archive after the newest checkpoint is damaged.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import re
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
sys.path.insert(0, os.path.join(HERE, "..", "drill"))

from advice import listing  # noqa: E402
from cases import advice_keeps, case, commands, failed_checks, first_command_works, look, run_cases, serves  # noqa: E402
from operations import fill_archive, ruin_archive  # noqa: E402
from sites import path_of  # noqa: E402


def await_listing(d, archive):
    """A server puts an archive first, and then names it in the manifest."""
    manifest, last = Path(archive).parent.parent / "manifest+/latest", int(archive.rpartition("-")[2])
    d.must("the manifest", lambda: int(re.search(rb"floor-slot (\d+)", manifest.read_bytes())[1]) > last)
    return archive


def lose_second_archive(d, site, database="", keeps_slots=False):
    """Returns the revision of the last write. The site has no disk left."""
    assert fill_archive(d, site, database)
    archive = await_listing(d, fill_archive(d, site, database))
    state = d.ledger.write(d.world.primary.machines[0], database, durable=True)
    d.must("the copy", lambda: (d.ledger.read(site.machines[0], database) or set()) >= state)
    d.world.primary.kill()
    ruin_archive(d, site, archive, keeps_slots)
    for machine in d.world.machines():
        machine.swap_disk()
    d.world.shelf.clear()
    d.ledger.revisions_may_recur = False
    return max(d.ledger.books[database].meaning)


def has_write(d, revision):
    return d.ledger.books[""].meaning[revision] in d.ledger.read(d.world.primary.running()[0], "")


def goes_on_after_first_archive(d, last, *stores):
    words = *stores, "--to=" + (new := d.world.url(d.world.new_name("new")))
    plan = look(d, *words)
    kept = next(loss["after_revision"] for step in plan["steps"] for loss in step["gives_up"])
    yield commands(plan)[0][1] == "restore" and 40 < kept < last, "the plan copies the part before the damage", plan
    yield first_command_works(d, *words), "that command works"
    d.ledger.excuse("the plan", lambda write: write.revision > kept)
    d.world.primary.store, d.world.primary.standby_of = new, None
    d.world.primary.start()
    yield serves(d, d.world.primary.machines[0]), "a server has that part, and uses no revision again"


def goes_on_in_place(d, last, database, *copies):
    words = d.world.primary.store, *copies, "--take-over-now"
    plan = look(d, *words)
    kept = next(loss["after_revision"] for step in plan["steps"] for loss in step["gives_up"] if loss.get("database") == database)
    yield commands(plan)[0][1] == "recover" and 40 < kept < last, "the plan continues from the part before the damage", plan
    yield first_command_works(d, *words) and not failed_checks(d), "that command leaves a sound store"
    d.world.primary.start()
    yield serves(d, d.world.primary.machines[0], database), "a server has that part, and uses no revision again"


@case("single")
def no_disk(d):
    yield from goes_on_in_place(d, lose_second_archive(d, d.world.primary), "")


@case("single", standby=True)
def older_copies(d):
    east, west = d.world.sites
    assert d.save_snapshot(snapshot := d.world.new_name("snapshot"))
    west.kill()
    last = lose_second_archive(d, east)
    os.utime(snapshot)  # as a download does
    yield from goes_on_in_place(d, last, "", west.store, snapshot)


@case("single", hosted="fleet")
def catalog(d):
    east = d.world.primary
    archives = path_of(east.store) + "/catalog/log+/*"
    d.must("two archives", lambda: all(d.admin("put", "key", "value", "--database=catalog") for _ in range(8)) and len(glob.glob(archives)) > 1)
    d.ledger.write(east.machines[0], "blue", durable=True)
    ruin_archive(d, east, await_listing(d, max(glob.glob(archives))))
    east.machines[0].swap_disk()
    d.world.shelf.clear()
    yield first_command_works(d, east.store, "--take-over-now") and not failed_checks(d), "the catalog continues from before the damage"
    east.start()
    yield serves(d, east.machines[0], "blue"), "and its databases have all their writes"


@case("single", hosted="fleet")
def catalog_without_readable_part(d):
    east = d.world.primary
    archives = path_of(east.store) + "/catalog/log+/*"
    d.must("an archive", lambda: d.admin("put", "key", "value", "--database=catalog") and glob.glob(archives))
    d.ledger.write(east.machines[0], "blue", durable=True)
    ruin_archive(d, east, await_listing(d, max(glob.glob(archives))))
    said = d.world.t4("recover", east.store).stdout
    folder, = glob.glob("blue.*", root_dir=path_of(east.store) + "/db")
    words = re.search(r"t4 (restore --from=.*) --into=URL", said)[1].replace("FOLDER", folder).split()
    done = d.world.t4(*words, "--into=" + d.world.url(d.world.new_name("new")))
    yield f"revision {max(d.ledger.books['blue'].meaning)} " in done.stdout, "the plan says how to save an intact database", said, done


@case("single", standby=True)
def standby_alone(d):
    west = d.world.other
    last = lose_second_archive(d, west)
    d.world.primary.cut_off()
    before = listing(path_of(west.store))
    done = d.world.t4("standby", "promote", "--object-store=" + west.store, "--force", "--accept-loss")
    yield done.returncode == 1 and "an archive" in done.stderr and listing(path_of(west.store)) == before, \
        "a promotion notices it before it changes anything", done
    d.world.primary = west
    yield from goes_on_after_first_archive(d, last, west.store)


@case("single")
def segments_are_left(d):
    east = d.world.primary
    last = lose_second_archive(d, east, keeps_slots=True)
    step, = look(d, east.store)["steps"]
    yield "--force" in step["words"] and bool(step["gives_up"]), "the repair warns of a server that may still run", step
    yield advice_keeps(d, "") and has_write(d, last), "the advice keeps every write"


@case("single", standby=True)
def segments_are_left_at_standby(d):
    last = lose_second_archive(d, d.world.other, keeps_slots=True)
    d.world.primary.cut_off()
    yield first_command_works(d, d.world.other.store), "a promotion makes the archive again from its segments"
    store, = look(d, d.world.other.store)["copies"][:1]
    yield store.get("revision", 0) >= last, "the advice makes the whole log readable again", store


@case("single", hosted="branch")
def branch(d):
    yield from goes_on_in_place(d, lose_second_archive(d, d.world.primary, "preview"), "preview")


run_cases("1063:damage-archive,restore-in-place,lose-small-objects",  # members with all writes cannot pass it
          "1045:damage-archive,lose-site,promote")  # it interrupts a promotion
