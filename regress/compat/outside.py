"""outside.py - a release's outside branches are served, merged and detached.

`own` was forked with --into, and `stepped` in the two-step form.  Each has a store of that name.

SPDX-License-Identifier: Apache-2.0
"""

from commands import Session
from data import seen, whole
from features import do, rows
from installed_t4 import LINKS, STORE, Single, compare, frozen, pack, read_lines, t4, unpack, write_lines

NAMES = ("own", "stepped")


def listed(server):
    return list(rows(server, "branch list", "name", "id", "state", "fork_revision", "expires_ms"))


def freeze(release, folder):
    place = folder / "outside"
    for name in ("store", *NAMES):
        (place / name).mkdir(parents=True)
    run = Session(place, [])
    with Single(place) as run.server:
        do(run.server.start(), "put inherited 1", "put k main")
        run.each(f"branch fork own --into={LINKS}own --expires=1d", "branch set own --expires=3650d")
        status, key, error = t4("branch", "fork", "--branch-id=stepped", STORE, cwd=place)
        assert status == 0 and not run.wrong, (error, run.wrong)
        for name, flags in zip(NAMES, ((), (f"--branch-prefix={LINKS}store", "--branch-checkpoint=" + key.strip()))):
            with Single(place, *flags, name=name) as branch:
                do(branch.start(), "put from/%s 1" % name)
                write_lines(place / (name + ".txt"), seen(branch))
                branch.stop()
        do(run.server, "put k later")
        write_lines(place / "listed.txt", listed(run.server))
        run.server.stop()
    pack(release, "outside", folder)


def check(tap, folder):
    for archive in frozen("outside.tar.xz"):
        place = unpack(archive, folder)
        run = Session(place, [])
        run("branch promote stepped " + STORE, 1)  # its writes would stay behind
        with Single(place) as run.server:
            tap.equal(listed(run.server.start()), read_lines(place / "listed.txt"), archive.parent.name + ": a parent lists its outside branches")
            run.each(*(f"branch merge {name} --into=main --from=file://{place}/{name}" for name in NAMES))
            tap.equal(run.server.must("get", "--prefix", "from/", "--keys-only").split(), ["from/" + name for name in NAMES], "it merges them")
            run.server.stop()
        run(f"status --json --object-store={LINKS}own")
        run(f"branch detach --object-store={LINKS}own")
        for name, what in (("stepped", "a branch reads its parent's files"), ("own", "a detached one needs no parent")):
            with Single(place, name=name) as branch:
                tap.equal(seen(branch.start()), read_lines(place / (name + ".txt")), what)
                do(branch, "put new 1")
                branch.stop()
            if name == "stepped":
                (place / "store").rename(place / "lost")
        run.report(tap, "for outside branches")
        whole(tap, "--object-store=file://%s/own" % place, "the detached store")
    compare(tap, "outside.txt", {line for line in run.found if "outside" in line or "parent_store" in line}, "fields about outside branches")
