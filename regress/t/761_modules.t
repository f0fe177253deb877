#!/usr/bin/env python3
"""761_modules.t - modules are versioned records that go wherever the data goes.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import shutil
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import historytest
import storetest
import t4test
from calltest import PATIENT, Scripts, fails, failure, source
from etcdclient import api
from storetest import metric, until

TAP = t4test.Tap()
SHOP = """
readonly("count")
function count() return #kv.prefix("item/") end
function add(key) return kv.incr(key) end
trigger {name = "price", before = "put", prefix = "order/",
         call = function(ev) ev.new.value = kv.value("item/" .. ev.new.value) end}
"""


def t4(server, *words):
    return subprocess.run([t4test.T4.binary, *words, "--endpoints=" + server.address,
                           "--command-timeout=120s"], check=True, stdout=subprocess.PIPE, text=True).stdout


def returning(n):
    return "function f() return %d end" % n


def versions(c):
    loads = [c.begin("Script/Load", api.LoadRequest(sources=[source("v", returning(100 + n))]))
             for n in range(12)]
    result_of = {load.result().modules[0].version: n for n, load in enumerate(loads, 100)}
    TAP.equal(sorted(result_of), list(range(1, 13)), "concurrent loads get one version each")
    TAP.equal([m.version for m in c.ask("List", name="v").modules], list(range(3, 13)),
              "the newest ten are kept")
    TAP.ok(c.load("v", returning(result_of[12])).unchanged, "the same source changes nothing")
    c.load("v", returning(99), dry_run=True)
    TAP.equal(c.run("v.f"), result_of[12], "nor does a dry run")
    c.ask("Rollback", name="v")
    TAP.equal(c.run("v.f"), result_of[11], "a rollback takes the version before")
    TAP.equal(c.ask("Get", name="v", version=5).modules[0].source,
              source("v", returning(result_of[5])), "an old source can be read")
    fails(TAP, failure(c.ask, "Rollback", name="v", version=2), "NOT_FOUND", "version",
          "but not a dropped one")
    fails(TAP, failure(c.load, "v", "", expect_version=12), "FAILED_PRECONDITION", "version 11",
          "a load can expect a version")
    TAP.equal((c.load("v", returning(1), expect_version=11).version, c.revision()), (13, 1),
              "numbers are not reused, and loads take no revision")


def dependencies(c):
    user = source("app", 'local n = require("lib").n + 0\nfunction f() return n end')
    fails(TAP, failure(c.ask, "Load", sources=[source("ok", ""), user]), "INVALID_ARGUMENT", "lib",
          "a missing dependency fails the load")
    TAP.equal([m.name for m in c.ask("List").modules], ["v"], "of all its sources")
    c.load("base", "return {}")
    c.ask("Load", sources=[user, source("lib", 'return require "base"'), source("base", "return {n = 1}")])
    first = c.run("app.f")
    c.load("base", "return {n = 2}")
    TAP.equal((first, c.run("app.f")), (1, 2), "a module follows its indirect dependencies")
    for name, got in (("a load", failure(c.load, "base", "return {}")),
                      ("a rollback", failure(c.ask, "Rollback", name="base", version=1)),
                      ("a removal", failure(c.ask, "Remove", name="base"))):
        fails(TAP, got, "FAILED_PRECONDITION", "module app", name + " cannot break it")
    c.ask("Remove", name="app")
    fails(TAP, failure(c.run, "app.f"), "NOT_FOUND", "", "a removed module is gone")


def headers(c):
    for options, code, text in (
            ("future=1 min-server=99.1", "FAILED_PRECONDITION", "needs t4 99.1 or newer"),
            ("api=99", "FAILED_PRECONDITION", "upgrade the server"),
            ("memory=1GiB", "FAILED_PRECONDITION", "--script-max-memory"),
            ("fule=1", "INVALID_ARGUMENT", "fule=1 is unknown"),
            ("rights=definer\n-- Only a.\n\n--! keys=a", "INVALID_ARGUMENT", "move it up"),
            ("keys=a,,b", "INVALID_ARGUMENT", "empty prefix")):
        fails(TAP, failure(c.load, "h", "", options), code, text, "refused: " + " ".join(options.split()))
    fails(TAP, failure(c.ask, "Load", sources=[b"#!t4 cobol name=h"]), "FAILED_PRECONDITION",
          "cobol.so", "a missing language is named")
    for options, body, text in (
            ("fuel=100000", "for i = 1, 5e5 do end", "fuel"),
            ("memory=1MiB", 'local s = ("x"):rep(2e6)', "memory"),
            ("timeout=50ms\r\n--! fuel=1000000000000", "while true do end", "time"),
            ("reads=2", 'for i = 1, 3 do kv.get("k") end', "2 reads"),
            ("writes=2", 'for i = 1, 3 do kv.put("k", "") end', "2 writes")):
        c.load("h", "function f() %s end" % body, options)
        fails(TAP, failure(c.run, "h.f"), "RESOURCE_EXHAUSTED", text, "a module's limit: " + text)


def lost_disk(store):
    """Scripts must wait for keys that are still in the checkpoint, not take them for missing."""
    store.control("hold get sst/")
    with storetest.server(store, "--take-over-now", *PATIENT) as server:
        c = Scripts(server.start().address)
        waiting = [c.start("shop.count"), c.start("shop.add", "item/7"),
                   c.begin("KV/Put", api.PutRequest(key=b"order/1", value=b"8"))]
        until(lambda: len(c.running("shop")) >= 2 and metric(server, "t4_trigger_runs_total") > 0)
        TAP.equal([one.done() for one in waiting], [False] * 3, "scripts wait for a checkpoint's data")
        store.control()
        waiting[2].result()
        TAP.equal((waiting[0].result().result, waiting[1].result().result, c.values(b"order/")),
                  (b"100", b"8", {"order/1": "8"}), "and then see it")
        TAP.ok(c.response("shop.add", "n", idempotency_key=b"k").replayed,
               "idempotency keys survive the loss of the disk")
        time_travel(store, server, c)


def time_travel(store, server, c):
    revision = c.put(b"mark").header.revision
    t4(server, "branch", "fork", "trial")
    c.put(b"mark")
    c.load("v", returning(2))
    c.load("block", 'trigger {name = "t", before = "put", key = "mark", call = error}')
    TAP.equal(c.run("v.f"), 2, "a module changes after a fork")
    with storetest.server(store, "--branch=trial") as branch:
        TAP.equal(Scripts(branch.start().address).run("v.f"), 1, "the branch keeps the old one")
    c.put(b"item/5", b"changed")
    c.load("note", 'trigger {name = "t", after = "put", key = "item/5", call = function() kv.incr("noted") end}')
    partly = ("restore", "--in-place", "--prefix=item/", "--to-revision=%d" % revision)
    TAP.ok("noted" in t4(server, *partly, "--dry-run"), "the dry run of a prefix's restore shows what triggers do")
    t4(server, *partly)
    TAP.equal(c.values(b"noted"), {"noted": "1"}, "and that restore runs them")
    t4(server, "restore", "--in-place", "--to-revision=%d" % revision)
    TAP.equal((c.run("v.f"), failure(c.put, b"mark")), (1, "OK"),
              "a restore runs no triggers, and brings back the modules of its moment")


def refused_start(server, *options):
    server.kill()
    server.options = list(options)
    server.start(wait=False).wait(120)
    return server.log_tail(3)


def from_snapshot(path, modules):
    with t4test.T4(["--from-snapshot=" + path, *PATIENT]) as server:
        c = Scripts(server.start().address)
        TAP.equal((list(c.ask("List").modules), c.run("shop.count")), (modules, 100),
                  "a snapshot carries the modules")
        TAP.ok(t4(server, "role", "get", "r").endswith("Call:\n\t[shop., shop/) (prefix shop.)\n"),
               "and the permission to call them")
        script_directory(server)
        TAP.ok("keys exist" in refused_start(server, "--call-key-prefix=item/"),
               "a call prefix that is in use stops the start")
        without_language(server)


def script_directory(server):
    folder = os.path.join(server.directory, "scripts")
    os.makedirs(os.path.join(folder, "..data"))

    def write(name, text):
        with open(os.path.join(folder, name), "wb") as out:
            out.write(text)

    write("..data/a.lua", b"\xef\xbb\xbf" + source("a", 'z = require "z"\r\nfunction f() return z end'))
    os.symlink("..data/a.lua", os.path.join(folder, "a.lua"))
    write("a_test.lua", b"not a module")
    write("README.md", b"nor this")
    server.options = ["--script-dir=" + folder]
    for n in (1, 2):
        write("z.lua", source("z", "return %d" % n))
        response = Scripts(server.restart().address).response("a.f")
        TAP.equal((int(response.result), response.version), (n, 1), "--script-dir loads what changed")
    write("z.lua", source("z", "return return"))
    TAP.ok("z:2:" in refused_start(server, *server.options), "a broken file stops the start")


def without_language(server):
    folder = os.path.join(server.directory, "plugins")
    os.mkdir(folder, 0o700)
    for path in glob.glob(os.path.join(t4test.BUILD_DIR, "plugins", "*.so")):
        if not path.endswith("/lua.so"):
            shutil.copy(path, folder)
    server.options, server.environment = [], {"T4_PLUGIN_DIR": folder}
    c = Scripts(server.start().address)
    fails(TAP, failure(c.put, b"order/2"), "UNKNOWN", "LuaJIT",
          "without the language, a trigger refuses its writes")
    c.ask("SetTrigger", name="shop/price", mode="OFF")
    TAP.equal(failure(c.put, b"order/2"), "OK", "until it is turned off")


def main():
    with storetest.DirStore() as store, storetest.server(store, "--checkpoint-interval=1s",
                                                         *PATIENT) as server:
        c = Scripts(server.start().address)
        versions(c)
        dependencies(c)
        headers(c)
        c.load("shop", SHOP)
        c.txn(success=[historytest.put(b"item/%d" % n, b"%d" % n) for n in range(100)])
        authtest.auth(c, "RoleAdd", name="r")
        t4(server, "role", "grant-permission", "r", "call", "shop.", "--prefix")
        revision = c.response("shop.add", "n", idempotency_key=b"k").header.revision
        path = os.path.join(server.directory, "snapshot")
        historytest.save(server.address, path)
        from_snapshot(path, list(c.ask("List").modules))
        if historytest.tools_are_there():
            with historytest.restore_etcd(path) as etcd:
                TAP.equal(Scripts(etcd.address).prefix(b"item/").count, 100, "etcd can still use it")
        until(lambda: metric(server, "t4_checkpoint_revision") >= revision)
        server.kill()
        lost_disk(store)


main()
TAP.done()
