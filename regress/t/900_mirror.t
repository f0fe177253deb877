#!/usr/bin/env python3
"""900_mirror.t - a live move from a real etcd to t4, and the way back.

SPDX-License-Identifier: Apache-2.0
"""

import os
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import calltest
import gatewaytest
import mirrortest
import resttest
import storetest
import t4test
from authtest import OK, outcome
from etcdclient import api
from mirrortest import FENCED, Mirror, content, history, leases, put, puts
from storetest import until

TAP = t4test.Tap()
TRIGGER = """trigger{name = "note", after = "put", prefix = "t/", call = function(ev) kv.put("fired", ev.key) end}
return {write = function() kv.put("by-script", "") end}"""


def is_compacted(client, revision):
    return "compacted" in outcome(client, "KV/Range", key=b"a", revision=revision)


def following(t4, old, new):
    TAP.equal(content(new), content(old), "the mirror starts with etcd's keys and revision")
    TAP.equal(new.range(b"a", revision=2).kvs[0].value, b"first", "and with its history")
    TAP.ok("skipped to revision" in t4.command("restore", "--in-place", "--to-revision=2", "--prefix=a",
                                               "--dry-run").stdout,
           "a revision before the snapshot is not mistaken for the empty database")
    scripts = calltest.Scripts(t4.address)
    scripts.load("rules", TRIGGER)
    seen = []
    for n in range(30):
        value = b"%d" % n
        old.put(b"t/direct", value)
        seen.append(any(kv.value == value for kv in new.range(b"t/direct").kvs))
        new.put(b"t/forwarded", value)
        seen.append(any(kv.value == value for kv in new.range(b"t/forwarded", serializable=True).kvs))
    TAP.ok(all(seen[0::2]), "a linearizable read sees every write that etcd has acknowledged")
    TAP.ok(all(seen[1::2]), "even a serializable read sees the client's own write")
    new.txn(success=puts(b"z", b"b", b"m"))
    new.delete(b"b", b"n")
    lock = new.call("Lock/Lock", api.LockRequest(name=b"lock", lease=1))
    TAP.equal(old.range(lock.key).count, 1, "a lock through the mirror is a lock in etcd")
    new.call("Lock/Unlock", api.UnlockRequest(key=lock.key))
    TAP.equal(put(new, lease=404), "etcdserver: requested lease not found", "etcd's errors reach the client")
    header = new.put(b"a").header
    TAP.equal(header.cluster_id, new.status().header.cluster_id, "responses carry t4's own cluster id")
    TAP.equal(history(new, 2, header.revision), history(old, 2, header.revision),
              "both have the same events, and no trigger has fired")
    for what, refusal in [("a function that writes", outcome(new, "Script/Call", name="rules.write")),
                          ("a new role", outcome(new, "Auth/RoleAdd", name="r")),
                          ("a restore", outcome(new, "Branch/Restore", revision=10)),
                          ("a restore of one key", outcome(new, "Branch/Restore", revision=10, key=b"a"))]:
        TAP.ok("mirrors etcd" in refusal, "the mirror refuses " + what, refusal)
    new.compact(10)
    TAP.ok(is_compacted(old, 9) and is_compacted(new, 9), "a compaction through the mirror applies to both")
    old.compact(37)
    TAP.ok(until(lambda: is_compacted(new, 36)) and not is_compacted(new, 37), "the mirror follows etcd's compaction")
    status = t4.status()
    TAP.equal([status[name] for name in ("state", "etcd_revision", "lag")], ["following", header.revision, 0],
              "t4 mirror status shows the lag")
    TAP.ok("still a mirror" in t4.command("mirror", "back", status["endpoint"]).stdout,
           "the way back refuses to feed a mirror's own etcd")


def over_http(t4, old):
    rest = resttest.Rest(t4)
    gatewaytest.Gateway(t4.port).call("/v3/kv/put", {"key": gatewaytest.b64("http/gateway")})
    TAP.ok(rest.get("/status")["mirror"] and rest.get("/durability")["mirror"], "the REST API says that this is a mirror")
    TAP.equal(rest.get("/mirror")["state"], "following", "and shows its state")
    rest.put("/keys/http/rest", b"")
    rest.put("/keys/http/dry", b"", dry_run=1)
    rest.put("/keys/http/once", b"", {"Idempotency-Key": "k"})
    TAP.equal([kv.key for kv in old.prefix(b"http/").kvs], [b"http/gateway", b"http/rest"],
              "writes over HTTP are forwarded, but not with options that etcd would ignore")


def leasing(old, new):
    new.put(b"leased", lease=new.lease_grant(900, 2).ID)
    TAP.equal(new.keep_alive().ask(2).TTL, 900, "grants and keepalives are forwarded")
    old.put(b"revoked", lease=old.lease_grant(900, 3).ID)
    new.lease_revoke(3)
    until(lambda: put(old, b"short", lease=old.lease_grant(2).ID) == OK)
    TAP.ok(until(lambda: len(old.leases().leases) == 2) and content(new) == content(old),
           "a revocation and an expiry have etcd's revisions")


def promotion(t4, etcd, old, new):
    first = content(new)[0] + 1
    watch = new.watch_stream()
    watch.created(b"\0", b"\0", start_revision=first)
    moved, left = storetest.Load(t4.address, "moved"), storetest.Load(etcd.address, "left", writers=1)
    moved.wait(20)
    old.lease_revoke(old.lease_grant(700, 5).ID)
    old.lease_grant(800, 4)
    done = t4.command("mirror", "promote")
    last = content(old)[0]
    TAP.ok("revision %d." % last in done.stdout, "promote names etcd's last revision", done.stdout)
    again = resttest.Rest(t4).post("/mirror:promote")
    TAP.equal((again["etcd_revision"], again["fenced"]), (str(last), True), "so does a repeat over REST")
    moved.wait(20)
    TAP.equal(moved.finish().failures, [], "no write through the mirror has failed")
    left.finish()
    TAP.equal(moved.missing(new) + left.missing(new), [],
              "t4 has every write that either side acknowledged")
    revisions = list(range(first, content(new)[0] + 1))
    events = [event.kv for _, event in watch.events(len(revisions))]
    TAP.equal([(kv.mod_revision, kv.version) for kv in events], [(revision, 1) for revision in revisions],
              "a watch continues without a gap, and no write ran twice")
    TAP.equal(leases(new), {1: 600, 2: 900, 4: 800}, "t4 has etcd's leases, including one without keys")
    etcd.restart(crash=False)
    TAP.equal({put(old), outcome(old, "KV/DeleteRange", key=b"a"), outcome(old, "KV/Txn", success=puts(b"a")),
               outcome(old, "Lease/LeaseRevoke", ID=1), outcome(old, "Lease/LeaseGrant", TTL=9),
               outcome(old, "KV/Compact", revision=last)}, {FENCED}, "etcd refuses every write, even after a restart")
    new.put(b"t/own")
    TAP.equal(new.range(b"fired").count, 1, "triggers fire from now on")
    before = content(new)
    t4.restart()
    TAP.ok(content(new) == before and put(new) == OK, "a restart with --mirror keeps the data, and accepts writes")
    TAP.equal(t4.command("mirror", "promote").stdout, done.stdout, "promote can be repeated")
    TAP.ok(t4.command("mirror", "promote", "--json").stdout.startswith('{"state":"promoted"'), "also as JSON")
    TAP.ok("has taken over" in Mirror(etcd.address).refusal(), "an empty server refuses to mirror the fenced etcd")


def way_back(t4, etcd, old, new):
    back = ["mirror", "back", etcd.address]
    first = content(old)[0]
    TAP.ok("--unfence" in t4.command(*back).stdout and put(old) == FENCED, "the way back leaves the fence unless told")
    follower = t4.begin(*back, "--unfence")
    TAP.ok("equal revisions" in follower.stdout.readline(), "the old etcd follows t4")
    for hundred in range(3):
        new.txn(success=puts(*[b"many/%d/%d" % (hundred, n) for n in range(100)]))
    new.delete(b"many/", b"many0")
    new.put(b"new-lease", lease=new.lease_grant(500, 6).ID)
    last = new.lease_revoke(2).header.revision
    until(lambda: old.range(b"a").header.revision == last or follower.poll() is not None)
    follower.send_signal(signal.SIGINT)
    TAP.ok(follower.wait() == 0, "Ctrl-C stops it", follower.stdout.read())
    new.lease_grant(400, 7)
    last = new.put(b"a", b"last").header.revision
    done = t4.command(*back, "--finish", "--json")
    TAP.ok('{"state":"finished","revision":%d}' % last in done.stdout, "--json gives the last revision", done.stdout)
    TAP.ok(done.returncode == 0 and put(new) == FENCED, "--finish resumes, and fences t4", done.stdout)
    TAP.equal((content(old), leases(old)), (content(new), leases(new)), "etcd has t4's keys, revision and leases")
    TAP.equal(history(old, first, last), history(new, first, last), "and its events, even 300 in one revision")
    t4.command("alarm", "disarm")
    old.put(b"a", b"one")
    new.put(b"a", b"another")
    TAP.ok("by snapshot" in t4.command(*back).stdout, "an etcd with writes of its own needs a snapshot")
    TAP.equal(outcome(new, "Branch/Restore", revision=first - 1), OK, "t4 restores a moment before the promotion")
    t4.restart(crash=False)
    TAP.ok(t4.status()["state"] == "promoted" and put(new) == OK, "and stays promoted")


def main():
    etcd = mirrortest.etcd().start()
    old = etcd.client
    old.put(b"a", b"first")
    old.put(b"a", b"second", lease=old.lease_grant(600, 1).ID)
    t4 = Mirror("http://" + etcd.address).start()
    following(t4, old, t4.client)
    over_http(t4, old)
    leasing(old, t4.client)
    promotion(t4, etcd, old, t4.client)
    way_back(t4, etcd, old, t4.client)
    TAP.done()


main()
