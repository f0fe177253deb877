#!/usr/bin/env python3
"""573_prefix_quotas.t - the bytes under a prefix: every way to write, and every way to get a state.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import json
import os
import random
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import outcome
from branchtest import Family, ask, begin, end, must, start
from calltest import PATIENT, Scripts, fails, failure
from etcdclient import api, prefix_end
from gatewaytest import Gateway, b64
from resttest import Rest
from storetest import metric, until

TAP = t4test.Tap()
FULL = "RESOURCE_EXHAUSTED"
MODULE = """
    function put(a) kv.put(a.key, a.value) end
    function move(a) kv.put(a.to, (kv.value(a.from))); kv.delete(a.from) end
    trigger {name = "copy", prefix = "in/", after = {"put", "delete"},
             call = function(ev) kv.put("a/copy", ev.new and ev.new.value or ("x"):rep(200)) end}"""


def limit(server, prefix, size):
    must(ask(server, "quota", "set", "prefix", prefix, "--bytes=%s" % size))


def used(server):
    return {q["prefix"]: q.get("used_bytes") for q in Rest(server).get("/quotas")["prefixes"]}


def stored(server):
    return {prefix: sum(len(kv.key) + len(kv.value) for kv in server.client.prefix(prefix.encode()).kvs)
            for prefix in used(server)}


def put(key, size):
    """An operation that stores `size` bytes."""
    return api.RequestOp(request_put=api.PutRequest(key=key, value=bytes(size - len(key))))


def delete(key, range_end=b""):
    return api.RequestOp(request_delete_range=api.DeleteRangeRequest(key=key, range_end=range_end))


def write(server, *operations):
    return failure(server.client.txn, success=operations)


def limits(server):
    server.client.put(b"a/old", bytes(35))
    limit(server, "a/", 100)
    limit(server, "a/b/", 30)
    TAP.equal(used(server), {"a/": 40, "a/b/": 0}, "a new quota counts the keys that are there")
    fails(TAP, write(server, put(b"a/b/k", 31)), FULL, '30 bytes under the prefix "a/b/"', "the refusal names the quota")
    TAP.equal(write(server, put(b"a/b/k", 20), put(b"a/k", 40), put(b"a0", 500), put(b"a", 500)), "OK", "the last byte fits")
    fails(TAP, failure(server.client.put, b"a/b/l"), FULL, 'prefix "a/"', "an outer quota applies to an inner prefix")
    fails(TAP, write(server, put(b"other", 9), put(b"a/k", 41)), FULL, "quota", "a transaction is refused")
    TAP.equal(server.client.range(b"other").count, 0, "as a whole")
    TAP.equal(write(server, put(b"a/new", 40), delete(b"a/old")), "OK", "only its net effect counts")
    limit(server, "a/", 10)
    TAP.equal([write(server, put(b"a/k", size)) == "OK" for size in (40, 39, 40)], [True, True, False],
              "above the quota, a write passes unless it grows the prefix")


def ways_in(server):
    scripts, rest = Scripts(server.address), Rest(server)
    scripts.load("m", MODULE)
    fails(TAP, failure(scripts.run, "m.put", {"key": "a/s", "value": "v"}), FULL, 'prefix "a/"', "a script is refused")
    TAP.equal(failure(scripts.run, "m.move", {"from": "a/k", "to": "a/m"}), "OK", "but may move a key")
    fails(TAP, failure(scripts.put, b"in/k", b"v"), FULL, 'prefix "a/"', "a trigger's write refuses its cause")
    TAP.equal([rest.put("/keys/a/r", b"v", **query).problem for query in ({}, {"dry_run": 1})], ["no-space"] * 2,
              "REST is refused, also in a dry run")
    TAP.equal(Gateway(server.port).call("kv/put", {"key": b64("a/g")})["code"], 8, "so is the gateway")
    TAP.ok("quota of" in outcome(scripts, "Lock/Lock", name=b"a/lock"), "and a lock")
    limit(server, "a/", 200)
    scripts.put(b"in/k", b"v")
    TAP.equal((failure(scripts.delete, b"in/k"), used(server)["a/"] > 200), ("OK", True),
              "a delete passes, whatever its trigger writes")
    scripts.ask("Remove", name="m")
    scripts.delete(b"a/", prefix_end(b"a/"))
    scripts.put(b"a/leased", bytes(50), lease=scripts.lease_grant(2).ID)
    TAP.ok(until(lambda: used(server) == {"a/": 0, "a/b/": 0}), "deletes and the expiry of a lease give the bytes back")


def count_under_load(server):
    """Writers change keys on both sides of the count's position."""
    keys = [b"big/%d/%04d" % pair for pair in itertools.product(range(8), range(4000))]
    for first in range(0, len(keys), 4000):
        server.client.txn(success=[put(key, 20) for key in keys[first:first + 4000]])
    done, results = threading.Event(), set()

    def change():
        chance = random.Random(1)
        while not done.is_set():
            results.add(write(server, *(put(key, chance.randrange(12, 60)) if chance.random() < 0.7 else delete(key)
                                        for key in chance.sample(keys, 20))))

    writer = threading.Thread(target=change)
    writer.start()
    for prefix in ("big/3/", "big/"):
        limit(server, prefix, "1GiB")
    until(lambda: None not in used(server).values())
    done.set()
    writer.join()
    TAP.equal((results, used(server)), ({"OK"}, stored(server)), "a count is exact although the writes go on")
    server.client.delete(b"big/2", b"big/3/2")
    TAP.equal(used(server), stored(server), "and stays so after a large delete")
    limit(server, "big/", used(server)["big/"] + 10)


def holds(server, name):
    """The first requests to this state must find exactly ten bytes of room."""
    got = [write(server, put(b"big/z", size)).partition(":")[0] for size in (11, 10)]
    server.client.delete(b"big/z")
    until(lambda: None not in used(server).values())
    TAP.equal((got, used(server)), ([FULL, "OK"], stored(server)), name)


def past(family, server):
    before = server.client.put(b"a/p", bytes(150)).header.revision
    server.client.delete(b"a/p")
    server.client.put(b"a/q", bytes(150))
    status, text = ask(server, "restore", "--in-place", "--only=a/p", "--to-revision=%d" % before)
    TAP.ok(status != 0 and 'prefix "a/"' in text, "a restore of keys is refused", text)
    must(ask(server, "branch", "fork", "b"))
    branch = family.start("b")
    holds(branch, "a branch inherits quotas")
    must(ask(branch, "quota", "remove", "prefix", "a/"))
    branch.client.put(b"a/r", bytes(100))
    branch.stop()
    status, text = ask(server, "branch", "merge", "b", "--into=main", "--prefix=a/")
    TAP.ok(status != 0 and 'prefix "a/"' in text, "a merge is refused", text)
    server.client.delete(b"a/q")
    must(ask(server, "branch", "merge", "b", "--into=main", "--prefix=a/"))
    TAP.equal(used(server)["a/"], 103, "until it fits")

    # At that revision, big/ has no figure, and a/ has one that will lack its quota.
    room = used(server)["big/"] + 10
    must(ask(server, "quota", "remove", "prefix", "big/"))
    until(lambda: '"used/big/"' in must(end(begin("wal", "export", "--data-dir=" + server.data_dir))).splitlines()[-1])
    before = server.client.put(b"a/r", bytes(10)).header.revision
    limit(server, "big/", room)
    server.client.delete(b"big/5", b"big/6")
    must(ask(server, "quota", "remove", "prefix", "a/"))
    must(ask(server, "restore", "--in-place", "--to-revision=%d" % before))
    server.client.put(b"a/s", bytes(500))
    limit(server, "a/", 1000)
    holds(server, "a restore keeps today's quotas, and counts the keys of the past")


def lost_disk(family, server):
    server.restart()
    holds(server, "quotas hold after a crash")
    server.client.put(b"big/tail", b"")
    server.client.delete(b"big/tail")
    expected = used(server)
    index = metric(server, "t4_log_index")
    until(lambda: metric(server, "t4_checkpoint_index") >= index)
    server.kill()
    server = family.server("main", "--checkpoint-interval=1h")
    family.store.control("hold get sst/")
    TAP.equal(used(start(server)), expected, "a new disk knows the use before it has loaded a key")
    refused = server.client.begin("KV/Txn", api.TxnRequest(success=[put(b"big/z", 11)]))
    family.store.control()
    TAP.equal(refused.code().name, FULL, "and refuses a write that arrived meanwhile")
    holds(server, "and so on afterwards")
    return server


def copies(server):
    snapshot, lines = (os.path.join(server.directory, name) for name in ("snapshot.db", "export.ndjson"))
    must(ask(server, "snapshot", "save", snapshot))
    with t4test.T4(["--from-snapshot=" + snapshot]) as copy:
        holds(start(copy), "a snapshot has the quotas")
    must(ask(server, "export", lines))
    with t4test.T4() as copy:
        must(end(begin("import", lines, "--data-dir=" + copy.data_dir)))
        holds(start(copy), "so has an export")


def commands(server):
    TAP.equal(json.loads(must(ask(server, "quota", "list", "--json")).splitlines()[1]),
              {"subject": "prefix", "name": "a/b/", "resource": "bytes", "limit": 30, "used": 0}, "list prints JSON")
    for words, status, text in (("set prefix a/", 2, "no limit"), ("set prefix a/ --leases=1", 2, "has no --leases"),
                                ("set group a --leases=1", 2, "cannot have"), ("set prefix a/ --bytes=much", 2, "size"),
                                ("set user u --requests-per-second=0", 2, "from 1"), ("set user u --leases=1", 1, "not found"),
                                ("set role root --leases=1", 1, "never limited"), ("remove prefix z", 1, "quota not found")):
        got = ask(server, "quota", *words.split())
        TAP.ok(got[0] == status and text in got[1], "quota %s is refused" % words, got)
    for subject, name, resource, value in (("prefix", b"", "bytes", 1), ("prefix", bytes(1025), "bytes", 1), ("", b"a", "bytes", 1),
                                           ("prefix", b"a", "leases", 1), ("prefix", b"a", "keys", 1), ("prefix", b"a", "bytes", -2),
                                           ("prefix", b"a", "bytes", 1 << 53)):
        got = outcome(server.client, "Quota/Set", subject=subject, name=name, limits=[api.QuotaLimit(name=resource, limit=value)])
        TAP.ok("quota is invalid" in got, "so is %r of %d bytes with %s=%d" % (subject, len(name), resource, value), got)
    rest = Rest(server)
    TAP.equal(rest.put("/quotas/prefixes/%FF%FF", {"bytes": 0}).status, 204, "REST sets a quota on the last prefix")
    fails(TAP, failure(server.client.put, b"\xff\xff\xff"), FULL, "0 bytes", "where 0 allows nothing")
    TAP.equal([rest.delete("/quotas/prefixes/%FF%FF").status for _ in range(2)] + [failure(server.client.put, b"\xff\xff\xff")],
              [204, 404, "OK"], "and removes it")


with Family() as databases:
    main = databases.start("main", "--max-txn-ops=4000", "--checkpoint-interval=500ms", *PATIENT)
    limits(main)
    ways_in(main)
    commands(main)
    count_under_load(main)
    past(databases, main)
    copies(lost_disk(databases, main))
TAP.done()
