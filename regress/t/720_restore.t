#!/usr/bin/env python3
"""720_restore.t - t4 restore in place and to new places, and what clients notice.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import sys
import threading
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import grpc
import t4test
from calltest import PATIENT, Scripts
from etcdclient import Client, api
from restoretest import at, back_to, begin, damage, listed, put, restore, state, t4
from storetest import DirStore, server, until

TAP = t4test.Tap()
SMALL = ["--segment-max-size-mb=1"]


def refused(wanted, *words):
    status, out = t4("restore", *words)
    TAP.ok(status in (1, 2) and wanted in out, "refused: " + wanted, out)


def running(db):
    client = Client(db.address)
    client.lease_grant(600, 1)
    client.put(b"leased", lease=1)
    good, before = put(db, b"a", b"1"), state(db)
    client.lease_revoke(1)
    client.lease_grant(600, 2)
    seen, after = put(db, b"b"), state(db)
    client.compact(seen, physical=True)
    client.call("Maintenance/Alarm", api.AlarmRequest(action=1, memberID=7, alarm=1))
    watch = client.watch_stream()
    watch.created(b"a")

    refused("in the future", at(db), *back_to(seen + 1))
    refused("did not exist yet", at(db), "--in-place", "--to-time=3d ago")
    refused("no checkpoint 99", at(db), "--in-place", "--checkpoint=99")
    refused("name one moment", at(db), "--in-place")
    refused("name one target", at(db), "--to-revision=2")
    refused("--endpoints", "--from", db.data_dir, *back_to(good))
    TAP.ok("leased" in t4("restore", at(db), "--dry-run", *back_to(good))[1], "a dry run lists keys")
    TAP.equal(state(db), after, "none of these changes anything")

    done = restore(at(db), *back_to(good))
    TAP.equal(state(db), before, "a restore reaches below the compacted revision")
    TAP.equal(watch.next().compact_revision, done["revision"], "an open watch is cancelled")
    watch.created(b"a", start_revision=seen + 1)
    TAP.equal(watch.next().compact_revision, done["revision"], "so is one that resumes")
    watch.created(b"a", start_revision=done["revision"] + 1, prev_kv=True)
    TAP.equal(put(db, b"a", b"2"), seen + 3, "revisions keep growing")
    TAP.equal(watch.next().events[0].prev_kv.value, b"1", "the stream serves new watches")
    TAP.equal((list(client.time_to_live(1, keys=True).keys), client.time_to_live(2).TTL),
              ([b"leased"], -1), "the leases are those of the moment")
    watch.cancel()

    restore(at(db), *back_to(listed(at(db), "restore")[0]["first"]["revision"]))
    TAP.equal(state(db), after, "a second restore undoes the first")
    TAP.equal(list(client.call("Maintenance/Alarm", api.AlarmRequest()).alarms), [],
              "the alarm of that moment stays behind")
    db.restart(crash=True)
    TAP.equal((state(db), put(db, b"c")), (after, seen + 6), "it survives kill -9")
    return good, before


def copies(db, good, before):
    """The server is running, and its newest write is only in the local log."""
    newest = put(db, b"d")
    with t4test.T4(SMALL) as copy:
        restore("--from", db.data_dir, "--data-dir", copy.data_dir)
        TAP.equal(state(copy.start()), state(db), "a new directory runs by itself")
        TAP.ok(put(copy, b"x") > newest + 2**45, "its revisions are above all that the source's jumps can reach")
        refused("already holds a database", "--from", db.data_dir, "--data-dir", copy.data_dir)
        earlier = put(copy, b"x")
    with DirStore() as store, server(store) as copy:
        words = ["--from", db.data_dir, "--into", store.plain_url]
        TAP.ok(restore(*words, "--dry-run")["revision"] > earlier, "a later copy continues above an earlier one")
        refused("excludes --keep-revisions", *words, "--keep-revisions", "--above-revision=5")
        restore(*words, "--above-revision=%d" % 2**52)
        TAP.ok(put(copy.start(), b"x") > 2**52 + 2**36, "and above --above-revision")
    with DirStore() as store, server(store) as copy:
        words = ["--from", db.data_dir, "--into", store.plain_url, "--to-revision=%d" % good]
        restore(*words, "--dry-run")
        TAP.equal([name for _, _, names in os.walk(store.path) for name in names], [], "a dry run writes nothing to the target")
        restore(*words, "--keep-revisions")
        TAP.equal((state(copy.start()), put(copy, b"x"), damage(store.plain_url)),
                  (before, good + 1, ""), "--into with --keep-revisions continues at the moment")
        refused("is not empty", *words)
        refused("is not empty", *words, "--dry-run")


def idle(db, before):
    db.kill()
    source = "--from=" + db.data_dir
    first = listed(source, "checkpoint")[0]["last"]["checkpoint"]
    restore(source, "--in-place", "--checkpoint=%d" % first)
    TAP.equal(state(db.start()), before, "an idle directory goes back to a checkpoint")
    restore(at(db), *back_to(1))
    db.stop()
    shutil.rmtree(os.path.join(db.data_dir, "engine"))
    TAP.equal(state(db.start()), [], "revision 1 is empty, even after losing the engine")
    TAP.equal(damage("file://%s/store" % db.data_dir), "", "t4 verify follows all restores")


def triggers(db):
    client = Scripts(db.address)
    for word in ("old", "new"):
        moment = put(db, b"a")
        put(db, b"a")
        client.load("stamp", 'trigger {name = "stamp", before = "put", prefix = "t", '
                    'call = function(ev) ev.new.value = "%s" end}' % word)
    restore(at(db), *back_to(moment))
    put(db, b"t")
    TAP.equal(client.values(b"t"), {"t": "old"}, "the triggers are those of the moment")

    client.load("hole", "function peek(key) return kv.value(key) end", "rights=definer")
    moment = put(db, b"a")
    put(db, b"a")
    client.ask("Remove", name="hole")
    client.ask("SetTrigger", name="stamp/stamp", mode="OFF")
    client.load("later", "function f() end")
    changes = [("added", "hole", "version 1, with rights=definer"),
               ("changed", "stamp/stamp", "mode off becomes on"), ("removed", "later", "version 1")]

    def scripts(report):
        return [(item["change"], item["name"], item["detail"]) for item in report["scripts"]]

    def modules():
        return sorted(module.name for module in client.ask("List").modules)

    TAP.ok("added    module hole (version 1, with rights=definer)" in
           t4("restore", at(db), "--dry-run", *back_to(moment))[1], "a dry run shows a module that comes back")
    request = urllib.request.Request("http://%s/t4/v1/restore?dry_run=true" % db.address, b'{"to_rev":%d}' % moment)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        TAP.equal(scripts(json.load(response)), changes, "so does REST, with every module and trigger that changes")
    TAP.equal((scripts(restore(at(db), "--keep-scripts", *back_to(moment))), modules()), ([], ["later", "stamp"]),
              "--keep-scripts keeps today's")
    with t4test.T4(SMALL) as copy:
        restore("--from", db.data_dir, "--data-dir", copy.data_dir, "--keep-scripts", "--to-revision=%d" % moment)
        TAP.equal([module.name for module in Scripts(copy.start().address).ask("List").modules],
                  ["later", "stamp"], "also in a copy")
    TAP.equal((scripts(restore(at(db), *back_to(moment))), modules()), (changes, ["hole", "stamp"]),
              "without it, the restore reports what it brought back")


def can_log_in(db, name):
    try:
        return bool(authtest.log_in(db, name).token)
    except grpc.RpcError:
        return False


def can_read(client):
    try:
        return bool(client.range(b"k"))
    except grpc.RpcError:
        return False


def users(db):
    no_users = put(db, b"k")
    auth_off = put(db, b"k")
    for name in ("root", "fired"):
        authtest.add_user(Client(db.address), name)
    put(db, b"k")
    authtest.auth(Client(db.address), "AuthEnable")
    root = authtest.log_in(db, "root")
    as_root = [at(db), "--user=root:" + authtest.password_of("root")]
    t4("branch", "fork", "earlier", *as_root)
    warning = begin("user", "delete", "fired", *as_root).communicate()[1]
    TAP.ok("earlier" in warning and "fired" in warning, "deleting a user warns of branches that keep it", warning)
    t4("branch", "unfork", "earlier", *as_root)
    authtest.add_user(root, "hired")

    def access(where):
        return can_log_in(where, "fired"), can_log_in(where, "hired"), can_read(Client(where.address))

    refused("permission denied", at(db), "--user=hired:" + authtest.password_of("hired"),
            *back_to(auth_off))
    with t4test.T4(SMALL) as copy:
        restore("--from", db.data_dir, "--data-dir", copy.data_dir, "--to-revision=%d" % auth_off)
        TAP.equal(access(copy.start()), (False, True, False), "a copy has today's users")
    restore(*as_root, *back_to(auth_off))
    TAP.equal(access(db), (False, True, False), "so does a restore in place")
    TAP.ok(can_read(root), "tokens stay valid")
    refused("no root user", *as_root, "--with-users", *back_to(no_users))
    restore(*as_root, "--with-users", *back_to(auth_off))
    TAP.equal(access(db), (True, False, False), "--with-users leaves authentication on")
    TAP.ok(not can_read(root), "and invalidates tokens")


def under_load():
    """The key "fixed" exists at every moment, so no request may ever find it missing."""
    def work(request):
        newest = 0
        while not stop.is_set():
            try:
                revision, found = request()
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.UNAVAILABLE:
                    wrong.append(error)
                continue
            if not found or revision < newest:
                wrong.append((request.__name__, found, revision, newest))
            newest = revision
            stop.wait(0.002)

    def read():
        response = client.range(b"fixed")
        return response.header.revision, response.count

    def write():
        response = client.put(b"fixed", prev_kv=True)
        return response.header.revision, response.prev_kv.key

    with DirStore() as store, server(store, "--checkpoint-interval=100ms") as db:
        client, stop, wrong = Client(db.start().address), threading.Event(), []
        moments = [put(db, b"fixed")]
        threads = [threading.Thread(target=work, args=(request,), daemon=True)
                   for request in (read, read, write, write)]
        for thread in threads:
            thread.start()
        for number in range(int(os.environ.get("T4_RESTORES", 6))):
            moments += [put(db, b"fixed") for _ in range(12)]
            restore(at(db), *back_to(moments[number * 7]))
        stop.set()
        for thread in threads:
            thread.join()
        TAP.equal(wrong, [], "requests during restores see whole states and growing revisions")
        TAP.ok(until(lambda: any(line.startswith("put log/") for line in store.requests())),
               "the log is archived across restores")
        TAP.equal((db.stop(), damage(store.plain_url)), (0, ""), "the store is intact")


def memory_engine():
    """This engine replays the whole log at each start, but must not do so across a restore."""
    with t4test.T4(SMALL + ["--storage-engine=memory"]) as db:
        good, before = put(db.start(), b"a"), state(db)
        put(db, b"b")
        restore(at(db), *back_to(good))
        live = state(db)
        db.restart(crash=True)
        TAP.equal((live, state(db), put(db, b"c")), (before, before, good + 4),
                  "a restore works with the memory engine")


def main():
    with t4test.T4(SMALL + PATIENT) as db:
        good, before = running(db.start())
        copies(db, good, before)
        idle(db, before)
        triggers(db)
        users(db)
    under_load()
    memory_engine()
    TAP.done()


main()
