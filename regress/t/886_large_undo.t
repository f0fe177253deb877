#!/usr/bin/env python3
"""886_large_undo.t - undos and restores that do not fit into one transaction.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import storetest
import t4test
from calltest import PATIENT, Scripts
from etcdclient import prefix_end
from historytest import put
from kubeobjects import Object, create, paste_undo, revision, stored, t4
from pasttest import call, refusal, request, values, write
from restoretest import at, begin, finish
from storetest import until

TAP = t4test.Tap()
SMALL = "--memory-limit=64MiB"  # a transaction then holds 4 MiB
LOCAL = "--wal-sync-upload=false"  # so only an undo waits for the store
N = 1000  # keys of 10 kB, which take three steps


def bulk(prefix):
    return {b"%s%04d" % (prefix, i): b"%04d" % i * 2500 for i in range(N)}


def span(prefix):
    return {"key": prefix, "range_end": prefix_end(prefix)}


def count(c, prefix):
    return c.range(**span(prefix), count_only=True).count


def kvs(c, prefix, **fields):
    """In pages, because so small a server lists little at once."""
    found, key = [], prefix
    while (page := c.range(key, prefix_end(prefix), limit=200, **fields)).kvs:
        found += page.kvs
        key = page.kvs[-1].key + b"\0"
    return found


def under(c, prefix):
    return {kv.key: kv.value for kv in kvs(c, prefix)}


def delete_all(c, prefix):
    return c.delete(**span(prefix)).header.revision


def start_held(store, c, prefix, *words):
    """Starts a command, and returns while its first step waits for the store."""
    call(c, "Window")  # waits for the uploads so far
    store.control("hold put wal/")
    running = begin(*words)
    assert until(lambda: count(c, prefix) > 0 or running.poll() is not None) and running.poll() is None, finish(running)
    return running


def plain(server, c):
    data, last = bulk(b"a/"), b"a/%04d" % (N - 1)
    write(c, data)
    deleted = delete_all(c, b"a/")
    dry = call(c, "Undo", revision=deleted, dry_run=True, keys_only=True)
    TAP.equal((dry.created, [d.key for d in dry.changes], revision(c)), (N, list(data), deleted), "a dry run lists all of a large undo")
    status, out = t4("undo", str(deleted), "--one-revision", at(server))
    TAP.ok((status, revision(c)) == (1, deleted) and "%d keys" % N in out and "--one-revision" in out, "--one-revision refuses it", out)
    rival = write(c, {last: b"rival"})
    r = call(c, "Undo", revision=deleted)
    TAP.equal((r.unresolved, [d.key for d in r.conflicts], r.count, revision(c)), (1, [last], 0, rival),
              "a conflict in the last step prevents the first")
    status, out = t4("undo", str(deleted), "--on-conflict=overwrite", at(server))
    TAP.ok(status == 0 and under(c, b"a/") == data and "999 created, 1 updated" in out and "in 3 transactions" in out,
           "it brings back every key, in several revisions", out[-400:])
    TAP.equal(call(c, "Undo", revision=deleted).revision, 0, "repeating it writes nothing")
    out = paste_undo(out)[1]
    TAP.equal(under(c, b"a/"), {last: b"rival"}, "the printed command undoes those revisions")
    paste_undo(out)
    TAP.ok(under(c, b"a/") == data, "and can be undone in its turn")
    before = c.delete(b"a/", b"a/0400").header.revision
    TAP.equal(call(c, "Undo", revision=before).revision, before + 1, "an undo that fits stays one revision")


def restores(c):
    data, moment = under(c, b"a/"), revision(c)
    delete_all(c, b"a/")
    call(c, "Fork", branch="idle")
    seen = write(c, {b"a/new": b""})
    last = write(c, {b"a/0999": b"rival"})
    r = call(c, "Restore", revision=moment, if_revision=seen, **span(b"a/"))
    TAP.equal((r.unresolved, revision(c)), (1, last), "if_revision covers all of a large restore")
    r = call(c, "Restore", revision=moment, if_revision=last, count_only=True, **span(b"a/"))
    TAP.ok((r.created, r.updated, r.deleted) == (N - 1, 1, 1) and under(c, b"a/") == data, "which restores a prefix of any size")
    counts = [call(c, "Restore", branch="idle", revision=moment, dry_run=dry, count_only=True, **span(b"a/")).created
              for dry in (True, False, True)]
    TAP.equal(counts, [N, N, 0], "also on a branch without a server")


def write_leased(c, data, ttl):
    lease, keeper, items = c.lease_grant(ttl).ID, c.keep_alive(), list(data.items())
    for i in range(0, len(items), 50):
        c.txn(success=[put(key, value, lease=lease) for key, value in items[i:i + 50]])
        keeper.ask(lease)
    keeper.cancel()
    return lease


def leases(store, server, c):
    data = bulk(b"l/")
    lease = write_leased(c, data, 3)
    ended = revision(c) + 1
    assert until(lambda: count(c, b"l/") == 0)
    running = start_held(store, c, b"l/", "undo", str(ended), at(server))
    c.put(b"witness", lease=c.lease_grant(4).ID)
    assert until(lambda: count(c, b"witness") == 0)
    store.control()
    out = finish(running)[1]
    back = kvs(c, b"l/", revision=int(re.search(r"t4 undo [-\d ]*?(\d+) --", out)[1]))
    TAP.ok({kv.key: (kv.value, kv.lease) for kv in back} == {key: (value, lease) for key, value in data.items()} and
           "1 lease granted again" in out, "an expiry is undone, even if that takes longer than the lease lives", len(back), out[-400:])
    TAP.ok(until(lambda: count(c, b"l/") == 0), "and afterwards the lease runs out")


def interruptions(store, server, c):
    data = bulk(b"i/")
    ended = c.lease_revoke(write_leased(c, data, 500)).header.revision
    running = start_held(store, c, b"i/", "undo", str(ended), "--prefix=i/", at(server))
    c.delete(b"i/0000")
    server.kill()
    status, out = finish(running)
    TAP.ok(status == 1 and "--dry-run" in out, "a command that loses its server says how to see what is left", out)
    store.control()
    c = Scripts(server.start().address)
    del data[b"i/0000"]
    TAP.ok(until(lambda: "finished an interrupted" in server.log()) and under(c, b"i/") == data,
           "the server finishes the undo after a crash, and keeps later work")
    TAP.equal([len({kv.lease for kv in kvs(c, b"i/")} - {0}), len(c.leases().leases)], [1, 1], "all keys share one new lease")

    deleted = delete_all(c, b"i/")
    running = start_held(store, c, b"i/", "undo", str(deleted), at(server))
    running.kill()
    finish(running)
    store.control()
    TAP.ok(until(lambda: count(c, b"i/") == N - 1), "it also finishes without its client")

    deleted = delete_all(c, b"i/")
    running = start_held(store, c, b"i/", "undo", str(deleted), at(server))
    c.put(b"i/0500", b"rival")
    store.control()
    status, out = finish(running)
    TAP.ok(status == 1 and "writing 998 of 999 keys" in out and under(c, b"i/") == data | {b"i/0500": b"rival"},
           "a conflict on the way leaves out only that key", out)
    delete_all(c, b"i/")
    return c


# The first step has t/count, but none of the keys that it counts.
COUNTER = """
local function add(ev)
  for _, key in ipairs {"t/count", "t/total"} do
    kv.put(key, tostring(tonumber(kv.value(key) or 0) + (ev.new and 1 or 0) - (ev.old and 1 or 0)))
  end
end
trigger {name = "middle", after = {"put", "delete"}, prefix = "t/data/05", call = add}
trigger {name = "last", after = {"put", "delete"}, prefix = "t/data/09", call = add}
trigger {name = "twins", after = "put", prefix = "w/twin", call = function(ev)
  local twin = ({["w/twin"] = "w/twins", ["w/twins"] = "w/twin"})[ev.key]
  if twin then kv.put(twin, ev.new.value .. "+") end
end}
trigger {name = "parent", after = "put", key = "v/z/child", call = function() kv.put("v/z", assert(kv.value("v/z")) .. "+") end}
"""


def triggers(c):
    if not os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so")):
        TAP.skip("Lua was not built")
        return
    c.load("count", COUNTER)
    write(c, bulk(b"t/data/"))
    deleted = delete_all(c, b"t/data/")
    write(c, {b"t/data/05-later": b""})
    dry = call(c, "Undo", revision=deleted, dry_run=True, count_only=True)
    TAP.equal((dry.count, dry.unresolved, sorted({w.key for w in dry.warnings})), (N, 0, [b"", b"t/count", b"t/total"]),
              "counters in the first and the last step are left to the triggers")
    c.delete(b"t/data/05-later")
    r = call(c, "Undo", revision=deleted, keys_only=True)
    TAP.equal((values(c, b"t/count", b"t/d"), values(c, b"t/total", b"t0"), r.count, [d.key for d in r.changes].count(b"t/count"), list(r.warnings)),
              ({b"t/count": b"200"}, {b"t/total": b"200"}, N + 2, 1, []),
              "they count each key once, and the report counts them once")
    write(c, bulk(b"w/twin-") | {b"w/twin": b"1"})
    deleted = delete_all(c, b"w/")
    got = refusal(c, "Undo", revision=deleted)
    TAP.ok("cannot tell" in got and count(c, b"w/") == 0, "keys that write each other are not silently left out", got)
    write(c, bulk(b"v/") | {b"v/z": b""})
    moment = write(c, {b"v/z/child": b""})
    delete_all(c, b"v/")
    got = refusal(c, "Restore", revision=moment, key=b"v/", range_end=b"v0")
    TAP.ok("accept trigger-writes" in got and count(c, b"v/") == 0, "a doubt in the last step prevents the first", got)
    c.ask("Remove", name="count")


def objects(server, c):
    prefix = b"/registry/events/"
    create(c, Object("Namespace", "default"), Object("Namespace", "shop"))
    events = stored(*(Object("Event", "shop/e%d" % i, message="x" * 800) for i in range(9000)))
    write(c, events)
    deleted = delete_all(c, prefix)
    dry = call(c, "Undo", revision=deleted, dry_run=True, count_only=True)
    TAP.equal([(t.kind, t.created) for t in dry.tallies], [(b"Event", 9000)], "objects may be too large for the server's memory")
    r = call(c, "Undo", revision=deleted, count_only=True)
    back = kvs(c, prefix)
    TAP.ok({kv.key: kv.value for kv in back} == events and len({kv.mod_revision for kv in back}) == 9000,
           "each still gets its own revision")
    listed = [each for t in r.transactions for each in range(t.first_revision or t.revision, t.revision + 1)]
    TAP.ok(len(r.transactions) < 9000 and listed == sorted(kv.mod_revision for kv in back), "the report joins so many revisions")
    out = t4("undo", "%d-%d" % (listed[0], listed[-1]), at(server))[1]
    TAP.ok(count(c, prefix) == 0 and "in 9000 transactions" in out and "undo %d-%d " % (r.revision + 1, r.revision + 9000) in out,
           "and they can be undone again", out[-400:])
    secret = Object("Secret", "shop/db")
    create(c, secret)
    undone = [deleted, write(c, {secret.key: None})]
    last = c.delete(b"/registry/namespaces/shop").header.revision
    got = refusal(c, "Undo", revisions=undone)
    TAP.ok("missing-namespace" in got and revision(c) == last, "a danger in the last batch stops all of it", got)


def rights(store, server, c):
    authtest.add_user(c, "ann", (authtest.READWRITE, b"a/", b"a/0990"))
    root = authtest.enable(server)
    ann = authtest.log_in(server, "ann")
    deleted = delete_all(root, b"a/")
    got = refusal(ann, "Undo", revision=deleted)
    TAP.ok(got.startswith("PERMISSION_DENIED") and revision(root) == deleted, "a user needs the rights for all steps", got)
    call(root, "Undo", revision=deleted, count_only=True)
    deleted = root.delete(b"a/", b"a/0990").header.revision
    call(root, "Checkpoint")
    store.control("hold put wal/")
    running = ann.begin(*request("Undo", revision=deleted, count_only=True), timeout=300)
    assert until(lambda: count(root, b"a/") > 10 or running.done())
    written = count(root, b"a/")
    authtest.auth(root, "RoleRevokePermission", role="ann", key=b"a/", range_end=b"a/0990")
    store.control()
    got = running.exception().details()
    TAP.ok("stopped after writing %d of 990" % (written - 10) in got and count(root, b"a/") == written, "and must keep them", got)
    TAP.equal((call(root, "Undo", revision=deleted, count_only=True).created, count(root, b"a/")), (N - written, N),
              "repeating a stopped undo writes the rest")


def quota():
    with t4test.T4([SMALL, "--quota-backend-bytes=19MiB"]) as server:
        c = Scripts(server.start().address)
        c.compact(write(c, bulk(b"q/")))
        deleted = delete_all(c, b"q/")
        status, out = t4("undo", str(deleted), at(server))
        TAP.ok((status, revision(c), list(c.status().errors)) == (1, deleted, []) and "t4 compact" in out,
               "an undo beyond the quota writes nothing, and raises no alarm", out[-400:])
        c.compact(deleted, physical=True)
        TAP.equal(call(c, "Undo", revision=deleted, count_only=True).created, N, "and a compaction makes room for it")


def main():
    with storetest.DirStore() as store, storetest.server(store, SMALL, LOCAL, authtest.FAST, *PATIENT) as server:
        c = Scripts(server.start().address)
        plain(server, c)
        restores(c)
        leases(store, server, c)
        c = interruptions(store, server, c)
        triggers(c)
        objects(server, c)
        rights(store, server, c)
    quota()


main()
TAP.done()
