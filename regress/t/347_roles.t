#!/usr/bin/env python3
"""347_roles.t - no command and no server writes to a store in the wrong role, or makes a second primary.

Arguments select cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from fleetsites import FleetSite, await_value, put
from sitetest import Site, pair, t4
from storetest import DirStore

TAP = t4test.Tap()


def says(done, status, text, name):
    TAP.ok(done.returncode == status and text in done.stdout, name, done.stdout)


def objects(site):
    return {path: path.read_bytes() for path in site.path.rglob("*")
            if path.is_file() and not {"probe+", ".lock", ".tmp"} & set(path.parts)}


def refuses(site, role, words, commands):
    for command in commands:
        before = objects(site)
        done = t4(*command.split())
        changed = [str(path) for path, _ in before.items() ^ objects(site).items()]
        name = " ".join(word for word in command.split() if "=" not in word and "/" not in word)
        TAP.ok(done.returncode == 1 and words in done.stdout and not changed, "%s refuses %s" % (name, role),
               done.stdout, *changed)


def every_command():
    with Site(1) as a, Site(1) as b, Site(1) as moved, Site(1) as stranger:
        folder = a.first.directory
        password, snapshot = os.path.join(folder, "password"), os.path.join(folder, "snapshot.db")
        with open(password, "w") as file:
            file.write("secret")

        def with_directory(site, data_dir):
            both = " --data-dir=%s --object-store=%s" % (data_dir, site.url)
            return ["auth reset-root --new-user-password-file=" + password + both,
                    "run --listen=127.0.0.1:%d --metrics-addr=off" % t4test.free_port() + both]

        def writers(site):
            return [command + " --object-store=" + site.url for command in (
                "gc", "store repair --force", "recover --accept-loss", "branch fork new", "branch unfork side --force",
                "branch set side --expires=1h", "branch reset side", "branch promote side --force",
                "store move --to=file://%s/elsewhere" % folder)]

        def creators(site):
            return ["import %s --object-store=%s" % (snapshot, site.url),
                    "snapshot restore %s --data-dir=%s/new --object-store=%s" % (snapshot, folder, site.url),
                    "restore --from=%s --into=%s" % (stranger.url, site.url),
                    "store move --object-store=%s --to=%s" % (stranger.url, site.url),
                    "store reseed --data-dir=%s --to=%s" % (stranger.first.data_dir, site.url)]

        def reseed(site):
            return "store reseed --accept-loss --data-dir=%s --to=file://%s/elsewhere" % (site.first.data_dir, folder)

        stranger.launch().put(b"strange")
        stranger.ask("snapshot", "save", snapshot)
        stranger.first.stop()
        pair(a, b, is_named=False)
        a.ask("branch", "fork", "side")
        b.ask("get", "first", "--branch=side", "--consistency=s")
        for site in b, a:
            site.first.stop()
        refuses(b, "a standby", "is a standby of", [*writers(b), with_directory(b, b.first.data_dir)[0], reseed(b)])
        refuses(a, "another database's store", "another database", with_directory(a, stranger.first.data_dir))
        refuses(a, "another database's store", a.url, creators(a))
        refuses(b, "another database's standby", b.url, creators(b))

        says(b.command("promote", "--force"), 0, "is fenced", "a promotion fences the stopped primary")
        refuses(a, "a fenced store", "is fenced", [*writers(a), *with_directory(a, a.first.data_dir), reseed(a)])
        readers = ["restore --from=%s --into=file://%s/copy" % (a.url, folder), "restore --from=%s --data-dir=%s/copied" % (a.url, folder),
                   "inspect get first --object-store=" + a.url, "inspect get first --branch=side --object-store=" + a.url]
        refuses(a, "to take a fenced store for the present", b.url, readers)
        says(t4(*readers[0].split(), "--to=2"), 0, "", "a revision of it can still be copied")
        says(t4(*readers[2].split(), "--rev=2"), 0, "value", "... and read")
        t4("branch", "unfork", "side", "--force", "--object-store=" + b.url)
        says(t4("store", "move", "--object-store=" + b.url, "--to=" + moved.url), 0, "", "the new primary moves")
        refuses(b, "a moved store", "was moved to",
                [command for command in writers(b) + with_directory(b, b.first.data_dir) if " side" not in command])


def replaced_parent():
    with Site(1) as a:
        store = "--object-store=" + a.url
        a.launch().put(b"first")
        a.first.stop()
        t4("branch", "fork", "heir", store)
        says(t4("branch", "promote", "heir", "--force", store), 0, "", "a branch replaces main")
        refuses(a, "to take a replaced main for the present", "--branch=heir",
                ["restore --from=%s --into=file://%s/copy" % (a.url, a.first.directory), "inspect get first " + store])
        says(t4("inspect", "get", "first", "--branch=heir", store), 0, "value", "the branch can be read")


def backup_after_promotion():
    with FleetSite() as east, FleetSite("--standby-interval=100ms") as west, DirStore() as backups:
        def save(site):
            return t4("backup", "save", backups.plain_url, "--object-store=" + site.store.plain_url)

        def saved():
            return {path: path.read_bytes() for path in Path(backups.path).rglob("*") if path.is_file()}

        east.launch(1)
        west.launch(1, east)
        east.servers[0].create("blue", no_auth=True)
        put(east.servers[0], "blue", "old")
        await_value(west.servers[0], "blue", "old")
        says(save(west), 0, "", "a standby can be backed up")
        east.servers[0].stop()
        west.command("promote", "--force")
        put(west.servers[0], "blue", "new")
        says(save(west), 0, "", "so can the new primary")
        before, done = saved(), save(east)
        TAP.ok(done.returncode == 1 and "is fenced" in done.stdout and west.store.path in done.stdout and saved() == before,
               "backup save refuses the fenced site, names the primary, and changes no backup", done.stdout)


def emptied_standby():
    with Site(1) as a, Site(1) as b:
        def repair(*words):
            return t4("store", "repair", "--object-store=" + b.url, *words)

        pair(a, b)
        b.first.stop()
        (b.path / "leader-lock").unlink()
        says(repair(), 1, "restart the standby's servers", "a repair gives a standby no lock of a primary")
        (b.path / "site").unlink()
        says(repair("--from-copy=" + a.url), 1, "restart the standby's servers", "... even if only the primary shows its role")
        TAP.ok(not (b.path / "leader-lock").exists(), "... and writes none")

        shutil.rmtree(b.path)
        b.path.mkdir()
        says(t4("store", "reseed", "--data-dir=" + b.first.data_dir, "--to=" + b.url), 1, "restart the standby's servers",
             "a standby's directory seeds no store")
        b.first.start(wait=False)
        a.put(b"later")
        TAP.ok(b.has(b"later") and b.line("leader-lock", "move") == "standby", "a restart fills the prefix again")

        for path in b.path.glob("[a-z]*"):
            path.rename(b.path / ("." + path.name))
        advice = wait_for("the doctor's finding", lambda: (
            (text := t4("doctor", "--endpoints=" + b.first.address).stdout) and "store_" in text and text))
        TAP.ok("t4 recover" in " ".join(advice.split()) and "reseed" not in advice,
               "the doctor advises no re-seed of a standby", advice)


def unsaved_role():
    with Site(1) as a, Site(1) as b:
        pair(a, b)
        copy, obstacle = Path(b.first.data_dir, "site"), Path(b.first.data_dir, "site.new")
        (obstacle / "file").mkdir(parents=True)
        says(b.command("promote", "--force"), 0, "", "a standby is promoted although its disk refuses the new role")
        wait_for("the promotion's end", lambda: b.put(b"promoted") and b.line("site", "must-fence") == "0")
        shutil.rmtree(obstacle)
        wait_for("the saved role", lambda: b"role primary" in copy.read_bytes())
        TAP.equal(b.first.log().count("cannot save the role"), 1, "... warns once, and saves the role when it can")


def reseeded_old_site():
    for is_named in True, False:
        with Site(1) as a, Site(1) as b, Site(1) as new:
            sign = "the other site" if is_named else "the old lock"
            pair(a, b, is_named)
            a.link.control("outage")
            a.first.kill()
            away = a.path.rename(a.path.with_name("away"))
            says(b.command("promote", "--force"), 0, "not fenced", "a standby is promoted without the old bucket")
            says(t4("store", "reseed", "--data-dir=" + a.first.data_dir, "--to=" + new.url), 0, "re-seeded",
                 "the old site is re-seeded meanwhile")
            a.first.start(wait=False)
            a.put(b"astray")
            if is_named:
                a.link.control()
            else:
                away.rename(a.path)
            TAP.ok(a.first.wait(60) == 1 and "was promoted" in a.first.log(), "it stops when %s shows the promotion" % sign)

            shutil.rmtree(a.path, ignore_errors=True)
            a.link.control("outage")
            TAP.equal(a.first.start(wait=False).wait(60), 1, "... and needs no sign to stay down")
            saved, new.other = os.path.join(a.first.directory, "saved"), b
            done = new.command("rejoin", "--save-to=" + saved)
            TAP.ok(done.returncode == 0 and
                   "astray" in "".join(t4("wal", "export", "--file=" + file.path).stdout for file in os.scandir(saved)),
                   "rejoin saves its writes", done.stdout)
            TAP.ok(b.put(b"promoted") and new.line("leader-lock", "move") == "fenced", "one primary is left")


for case in every_command, replaced_parent, backup_after_promotion, emptied_standby, unsaved_role, reseeded_old_site:
    if case.__name__ in sys.argv or len(sys.argv) == 1:
        case()
TAP.done()
