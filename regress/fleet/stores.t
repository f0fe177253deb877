#!/usr/bin/env python3
"""stores.t - the commands that work on a store, given a fleet or one of its databases.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from fleettest import Fleet, FleetCluster

TAP = t4test.Tap()
TOP = tempfile.TemporaryDirectory()


def t4(*words, **variables):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("T4_")}
    done = subprocess.run([t4test.T4.binary, *words], text=True, timeout=120, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, env=environment | variables, check=False)
    return done.returncode, done.stdout


def refused(result, text, name):
    TAP.ok(result[0] != 0 and text in result[1] and "remove it" not in result[1], name, *result)


def fleet_in(folder, *options):
    fleet = Fleet()
    fleet.url = "file://%s/%s" % (TOP.name, folder)
    fleet.options = ["--fleet", "--object-store=" + fleet.url, *options]
    return fleet


def filled(fleet, name):
    url = fleet.create(name, no_auth=True)["url"]
    fleet.rest(name).put("/keys/a", name.encode())
    return url


def value(fleet, name):
    return fleet.rest(name).get("/keys/a").get("value")


def urls(fleet, *flags):
    return fleet.t4("database", "list", "--urls", *flags)[1].split()


def wrong_urls():
    with fleet_in("plain") as fleet:
        blue = filled(fleet, "blue")
        fleet.act("blue", "sleep")
        refused(t4("restore", "--from=" + blue, "--into=" + fleet.url), "check the URL", "a copy onto a fleet does not advise deleting it")
        TAP.ok("only the catalog" in t4("verify", T4_ENDPOINTS=fleet.address)[1], "without a URL, verify says what it leaves out")
        refused(t4("verify", T4_ENDPOINTS=fleet.address, T4_DATABASE="blue"), "needs the URL", "and does not guess a tenant's store")
        TAP.equal([t4("verify", "--object-store=" + url)[0] for url in urls(fleet)], [0], "the listed URLs can be verified")
        move = ["store", "move", "--object-store=" + blue, "--to=file://%s/moved" % TOP.name]
        refused(t4(*move), "attached to a fleet", "a sleeper cannot be moved behind its fleet's back")
        TAP.equal(value(fleet, "blue"), "blue", "so it still serves")

        fleet.t4("snapshot", "save", TOP.name + "/catalog.db", "--database=catalog")
        fleet.stop()
        for folder in TOP.name + "/plain", fleet.data_dir:
            shutil.rmtree(folder + "/catalog")
        said = t4("snapshot", "restore", TOP.name + "/catalog.db", "--data-dir=%s/catalog" % fleet.data_dir,
                  "--object-store=%s/catalog" % fleet.url)
        fleet.start()
        TAP.equal((said[0], value(fleet, "blue")), (0, "blue"), "a lost catalog comes back from a snapshot")
        fleet.act("blue", "detach")
        TAP.equal(t4(*move)[0], 0, "a detached database can be moved")
    os.mkdir(TOP.name + "/moved/catalog")
    TAP.ok("belongs to a fleet" not in t4("status", "--object-store=file://%s/moved" % TOP.name)[1], "a folder called catalog does not make it a fleet")
    os.rmdir(TOP.name + "/moved/catalog")
    shutil.rmtree(TOP.name + "/moved/manifest+")
    with open(TOP.name + "/moved/stray", "w") as stray:
        stray.write("x")
    refused(t4("verify", "--object-store=file://%s/moved" % TOP.name), "BAD", "a stray file does not hide a lost manifest")


def rotation():
    def keys(*lines):
        with open(os.open(TOP.name + "/keys", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as out:
            out.write("\n".join(lines) + "\n")

    old, new = (name + ":" + os.urandom(32).hex() for name in ("old", "new"))
    flag = "--object-store-encryption-key-file=%s/keys" % TOP.name
    keys(old)
    with fleet_in("sealed", flag) as fleet:
        for name in "sleeper", "dropped":
            filled(fleet, name)
        fleet.admin.delete("/databases/dropped")
        fleet.act("sleeper", "sleep")
        fleet.stop()
        keys(new, old)
        fleet.start()
        TAP.ok("sleeper" in t4("store", "keys", "--object-store=" + fleet.url, flag)[1], "store keys covers a whole fleet")
        said = [t4("store", "keys", "--reseal", "--object-store=" + url, flag)
                for url in [fleet.url + "/catalog", *urls(fleet), *urls(fleet, "--dropped")]]
        TAP.ok(len(said) == 3 and all(status == 0 and "needed" not in text for status, text in said), "so does a loop over its databases", said)
        fleet.stop()
        keys(new)
        shutil.rmtree(fleet.data_dir)
        fleet.start()
        fleet.act("dropped", "undrop")
        TAP.equal([value(fleet, "sleeper"), value(fleet, "dropped")], ["sleeper", "dropped"], "and then the old key can go")


def formats():
    with fleet_in("old", "--data-format=6") as fleet:
        filled(fleet, "blue")
        TAP.equal(fleet.rest("blue").get("/status").get("data_format"), 6, "--data-format applies to new databases")
        fleet.act("blue", "sleep")
        fleet.stop()
        fleet.options[-1] = "--data-format=7"
        fleet.start()
        fleet.rest("blue").put("/keys/b", b"1")
        TAP.equal(fleet.rest("blue").get("/status").get("data_format"), 7, "and raises a sleeper when it wakes")


def older_prefix():
    with fleet_in("back") as fleet:
        path = filled(fleet, "blue").removeprefix("file://")
        fleet.act("blue", "sleep")
        shutil.copytree(path, TOP.name + "/backup")
        fleet.rest("blue").put("/keys/a", b"later")
        fleet.act("blue", "sleep")
        shutil.rmtree(path)
        shutil.move(TOP.name + "/backup", path)
        TAP.equal(value(fleet, "blue"), None, "a prefix that was set back is not served")
        TAP.ok("administrator must keep all data directories, and run t4 recover" in fleet.log_tail(20),
               "the log leads to t4 recover", fleet.log_tail(5))
        shutil.rmtree(os.path.join(fleet.data_dir, "db", path.rpartition(".")[2]))
        TAP.ok(wait_for("blue", lambda: value(fleet, "blue") == "blue", 60), "without its directory, the backup is served")


def all_disks_lost():
    with FleetCluster() as cluster:
        servers = cluster.start(3)
        filled(servers[0], "blue")
        servers[0].act("blue", "sleep")  # uploads the write
        wait_for("blue on all servers", lambda: all(value(server, "blue") == "blue" for server in servers), 60)
        for server in servers:
            server.pause()
        t4test.kill_together(servers)
        for server in servers:
            shutil.rmtree(server.data_dir)
        recover = ["recover", "--accept-loss", "--take-over-now"]
        t4(*recover, "--object-store=%s/catalog" % cluster.store.plain_url)
        for server in servers:
            server.start(wait=False)
        cluster.settle()
        said = [t4(*recover, "--object-store=" + url.removeprefix("fault+")) for url in urls(servers[0])]
        TAP.ok(wait_for("blue to serve", lambda: value(servers[1], "blue") == "blue", 60),
               "after all disks are lost, recover brings back the catalog and then each database", said)


wrong_urls()
rotation()
formats()
older_prefix()
all_disks_lost()
TOP.cleanup()
TAP.done()
