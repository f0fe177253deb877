#!/usr/bin/env python3
"""934_initial_access.t - a new fleet, or a new database that asks for it, needs a login. An existing one does not change.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from fleettest import PATIENT, Fleet, FleetCluster, FleetServer

TAP = t4test.Tap()
FAST, CLOSED, OPEN = "--bcrypt-cost=4", "--initial-access=closed", "--initial-access=open"
t4test.T4.opens_new_fleet = False


class Single(FleetServer, t4test.T4):
    wait_ready = Fleet.wait_ready


def password(server):
    done = pki.t4("auth", "initial-password", "--data-dir=" + server.data_dir)
    return done.stdout.strip() if done.returncode == 0 else None


def root(server):
    return "--user=root:%s" % password(server)


def admits(server, *login):
    status, text = server.t4("user", "list", *login, *PATIENT, *["--database=catalog"] * ("--fleet" in server.options))
    assert status == 0 or "user name is empty" in text or "authentication failed" in text, text
    return status == 0


def must(server, *words):
    status, text = server.t4(*words, *PATIENT)
    assert status == 0, text


def lose_disk(server):
    server.stop()
    shutil.rmtree(server.data_dir)
    server.start()


def holders(secret, *folders):
    return [file.name for folder in folders for file in Path(folder).rglob("*") if file.is_file() and secret.encode() in file.read_bytes()]


def new_fleet():
    with Fleet(FAST, "--segment-size=1MiB", "--log-level=debug", "--audit-log=audit") as fleet:
        login, secret = root(fleet), password(fleet)
        TAP.equal([admits(fleet), admits(fleet, login)], [False, True], "a new fleet needs root's generated password")
        must(fleet, "database", "create", "blue", login)
        TAP.ok(all("user name is empty" in fleet.t4("database", *words, *PATIENT)[1] for words in (
            ["create", "green", "--template=blue", "--no-auth"], ["drop", "blue"])), "nobody else can copy or drop a tenant")
        TAP.equal(holders(secret, fleet.directory, fleet.store.path), ["initial-password"], "no log and no object has the password")
        TAP.equal(os.stat(fleet.data_dir + "/initial-password").st_mode & 0o077, 0, "only the server's user can read the file")
        pki.must(pki.t4("auth", "initial-password", "--delete", "--data-dir=" + fleet.data_dir))
        fleet.restart(crash=True)
        TAP.equal([holders(secret, fleet.directory), admits(fleet, login)], [[], True], "it stays valid without the file")
        lose_disk(fleet)
        TAP.equal([admits(fleet), admits(fleet, login), password(fleet)], [False, True, None], "a new disk does not replace it")
        fleet.stop()
        pki.write("new", b"chosen")
        pki.must(pki.t4("auth", "reset-root", "--new-user-password-file=new", "--data-dir=%s/catalog" % fleet.data_dir,
                        "--object-store=%s/catalog" % fleet.store.plain_url))
        TAP.ok(admits(fleet.start(), "--user=root:chosen"), "reset-root replaces a lost password of the catalog")


def open_fleet():
    def severities():
        found = json.loads(pki.t4("doctor", "--json", "--endpoints=" + fleet.address, *PATIENT).stdout)["findings"]
        return [each["severity"] for each in found if "catalog has authentication off" in each["text"]]

    with Fleet(FAST, OPEN) as fleet:
        fleet.options.remove(OPEN)
        fleet.restart(crash=False)
        TAP.ok(admits(fleet), "an existing catalog stays open, even an empty one")
        fleet.create("public", no_auth=True)
        TAP.equal(severities(), ["warning"], "doctor warns of it")
        fleet.create("private")
        TAP.equal(severities(), ["critical"], "it is critical once a tenant has a password")
        lose_disk(fleet)
        TAP.equal([admits(fleet), password(fleet)], [True, None], "a new disk does not close it")


def several_servers():
    with FleetCluster(FAST) as cluster:
        servers = [cluster.add().start(wait=False) for _ in range(3)]
        for server in servers:
            server.wait_ready()
        winners = [server for server in servers if password(server)]
        TAP.equal(len(winners), 1, "of three servers that create a fleet, one has the password")
        TAP.equal([(admits(each), admits(each, root(winners[0]))) for each in servers], [(False, True)] * 3, "all of them require it")
    with FleetCluster(FAST) as cluster:
        first = cluster.add(OPEN).start()
        first.create("blue")
        TAP.equal([admits(cluster.add().start()), admits(first)], [True, True], "a server that joins an open fleet locks nobody out")


def single_database():
    with Single([FAST]).start() as server:
        TAP.ok(admits(server), "a plain t4 run is open")
    os.mkdir(pki.path("modules"))
    pki.write("modules/m.lua", b"#!t4 lua name=m\nfunction f() end\n")
    with Single([FAST, CLOSED, "--script-dir=" + pki.path("modules")]) as server:
        pki.write("modules/broken.lua", b"#!t4 lua name=broken\nfunction (")
        TAP.ok(server.start(wait=False).wait() != 0 and os.path.exists(server.data_dir + "/identity"),
               "a first start ends after it has created the database", server.log())
        os.remove(pki.path("modules/broken.lua"))
        server.start()
        TAP.equal([admits(server), admits(server, root(server))], [False, True], "the next start closes it")
        must(server, "auth", "disable", root(server))
        server.restart(crash=False)
        TAP.ok(admits(server), "auth disable lasts")
        must(server, "put", "k", "v")
        must(server, "snapshot", "save", pki.path("open.db"))
    with Single([FAST, CLOSED, "--from-snapshot=" + pki.path("open.db")]).start() as server:
        TAP.ok(admits(server), "a restored database is not new")
    pki.must(pki.t4("cert"))
    address = "127.0.0.1:%d" % t4test.free_port()
    with Single([FAST, CLOSED, "--client-tls-dir=" + pki.path("t4-certs")]) as server:
        server.options.append("--listen=http://%s,https://%s" % (server.address, address))
        server.start()
        TAP.equal([pki.t4("put", "k", "v", "--endpoints=" + address, "--cert=t4-certs/client.pem").stdout, password(server)],
                  ["OK\n", None], "client certificates are enough for a single database")


def after_a_jump():
    def jump(server, url):
        shutil.rmtree(server.data_dir)
        pki.must(pki.t4("recover", "--object-store=" + url, "--accept-loss", "--take-over-now", "--above-revision=100"))
        server.start()

    os.mkdir(pki.path("broken"))
    pki.write("broken/broken.lua", b"#!t4 lua name=broken\nfunction (")
    url = "file://" + pki.path("store")
    with Single([FAST, CLOSED, "--object-store=" + url, "--script-dir=" + pki.path("broken")]) as server:
        assert server.start(wait=False).wait() != 0
        os.remove(pki.path("broken/broken.lua"))
        jump(server, url)
        TAP.equal([admits(server), admits(server, root(server))], [False, True], "a jump of revisions does not make a new database look used")
    url = "file://" + pki.path("used")
    with Single([FAST, OPEN, "--object-store=" + url]).start() as server:
        must(server, "put", "k", "v")
        server.stop()
        server.options[server.options.index(OPEN)] = CLOSED
        jump(server, url)
        TAP.ok(admits(server), "nor does it close a database that has keys")
        must(server, "del", "k")
        lose_disk(server)
        TAP.ok(admits(server), "or one that has had keys since")


new_fleet()
open_fleet()
several_servers()
single_database()
after_a_jump()
TAP.done()
