#!/usr/bin/env python3
"""901_mirror_faults.t - a mirror through crashes, lost disks, and the loss or replacement of etcd.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys
import time
import urllib.error
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import mirrortest
import pki
import storetest
import t4test
from authtest import OK, outcome
from etcdclient import api
from mirrortest import FENCED, Mirror, content, lose_disk, put
from storetest import metric, until

TAP = t4test.Tap()


def is_ready(t4):
    try:
        urllib.request.urlopen("http://%s/readyz" % t4.metrics_address).close()
    except urllib.error.HTTPError:
        return False
    return True


def refuses_everything(t4):
    calls = [t4.client.begin("KV/Put", api.PutRequest(key=b"stray"), timeout=1),
             t4.client.begin("KV/Range", api.RangeRequest(key=b"a"), timeout=1)]
    return all(call.exception() for call in calls) and not is_ready(t4)


def crashes(store):
    etcd = mirrortest.etcd().start()
    t4 = Mirror(t4test.CLOSED_PORT, *store.options())
    old, new = etcd.client, t4.client
    TAP.ok(t4test.CLOSED_PORT in t4.refusal(), "the first start fails if etcd is unreachable")
    t4.options[0] += "," + etcd.address
    t4.start()
    new.put(b"a", b"1", lease=new.lease_grant(600, 1).ID)
    TAP.equal(content(new), content(old), "a mirror skips a dead endpoint, and follows an empty etcd")
    for name, crash in [("kill -9", Mirror.kill), ("a lost disk", lose_disk)]:
        crash(t4)
        old.put(name.encode())
        t4.start()
        TAP.equal((content(new), metric(t4, "t4_mirror_snapshots_total")), (content(old), 0),
                  "after %s it continues without a snapshot" % name)

    t4.stop()
    flags, t4.options = t4.options, [*store.options(), "--peer-listen=127.0.0.1:%d" % t4test.free_port()]
    TAP.ok("promote it first" in t4.refusal(), "a cluster refuses a mirror's database", t4.log_tail())
    t4.options = flags
    t4.start()

    watch = new.watch_stream()
    watch.created(b"a")
    t4.pause()
    etcd.kill()
    etcd.start()
    old.delete(b"a")
    old.compact(old.put(b"b", lease=1).header.revision)
    old.put(b"c")
    t4.resume()
    TAP.ok(watch.next(120).compact_revision > 0, "if etcd compacts past it, its watchers are told")
    t4.reaches("following")
    TAP.equal((content(new), metric(t4, "t4_mirror_snapshots_total")), (content(old), 1),
              "and it starts again from a snapshot")

    long_key = b"/long/\x1b" + b"k" * 16384
    old.put(long_key)
    TAP.ok(t4.reaches("disconnected", r'above 16 KiB, the limit of t4: "/long/\x1bkkk'), "it names a key that is too long")
    with Mirror(etcd.address) as second:
        TAP.ok("/long/" in second.refusal(), "so does a first start", second.log_tail())
    old.delete(long_key)
    old.compact(old.put(b"c").header.revision)
    TAP.ok(t4.reaches("following") and content(new) == content(old), "it continues once that key is compacted")

    ours = new.status().header.cluster_id
    lose_disk(t4)
    while True:  # what a promotion leaves if the server dies right after the fence
        put(old, b"short", lease=old.lease_grant(2).ID)
        old.call("Maintenance/Alarm", api.AlarmRequest(action="ACTIVATE", memberID=ours, alarm="CORRUPT"))
        if old.range(b"short").count:
            break
        old.call("Maintenance/Alarm", api.AlarmRequest(action="DEACTIVATE", memberID=ours, alarm="CORRUPT"))
    last = content(old)
    t4.start()
    TAP.ok(t4.reaches("promoted"), "a server that finds its fence completes the promotion")
    TAP.equal(content(new, revision=last[0])[1], last[1], "with etcd's last revision")
    TAP.ok(until(lambda: new.range(b"short").count == 0) and content(old) == last, "leases now expire in t4, not in etcd")
    new.lease_revoke(1)
    TAP.equal(new.range(b"b").count, 0, "a key from a snapshot ends with its lease")
    before = content(new)
    lose_disk(t4)
    t4.start()
    TAP.ok(content(new) == before and put(new) == OK, "a lost disk does not undo the promotion")
    t4.stop()
    done = pki.t4("verify", "--deep", "--object-store=" + store.plain_url)
    TAP.ok(done.returncode == 0, "t4 verify accepts the store", done.stdout)
    etcd.close()


def replaced_etcd():
    etcd = mirrortest.etcd().start()
    t4 = Mirror(etcd.address)
    old, new = etcd.client, t4.client
    flags, t4.options = t4.options, []
    t4.start().client.put(b"own")
    t4.stop()
    t4.options = flags
    TAP.ok("data of its own" in t4.refusal(), "--mirror refuses a database with other data")
    shutil.rmtree(t4.data_dir)
    t4.start()
    new.put(b"a", b"1")
    until(lambda: put(new, b"short", lease=new.lease_grant(2).ID) == OK)
    lose_disk(etcd)
    expired = time.monotonic() + 3
    TAP.ok(t4.reaches("disconnected") and refuses_everything(t4), "without etcd, writes and linearizable reads fail")
    ours = content(new, serializable=True)
    done = t4.command("mirror", "promote")
    TAP.ok(done.returncode == 1 and "--force takes over the keys of revision %d" % ours[0] in done.stdout,
           "promote names the revision from which it could continue", done.stdout)

    etcd.start()
    TAP.ok(t4.reaches("diverged", "behind this mirror"), "it notices an etcd that has lost revisions")
    for _ in range(ours[0] + 1):
        last = old.put(b"a", b"other").header.revision
    TAP.ok(t4.reaches("diverged", "history differs"), "and one with a different history")
    old.compact(last)
    TAP.ok(t4.reaches("diverged", "has compacted it"), "even after that is compacted")
    t4.kill()
    t4.start(wait=False)
    TAP.ok(t4.reaches("diverged", "has compacted it"), "and after a restart")
    TAP.ok(refuses_everything(t4) and old.range(b"stray").count == 0, "it sends such an etcd no write")
    lose_disk(etcd)
    etcd.options.append("--initial-cluster-token=another")
    etcd.start()
    TAP.ok(t4.reaches("diverged", "is the cluster"), "it notices another cluster at the same address")
    until(lambda: time.monotonic() > expired)
    TAP.equal(content(new, serializable=True), ours, "its data is unchanged, and it has expired no lease")

    TAP.equal(t4.stop(), 0, "a mirror stops cleanly")
    t4.options = []
    t4.start(wait=False)
    TAP.ok(t4.reaches("disconnected", "without --mirror") and refuses_everything(t4),
           "a restart without --mirror accepts no write")
    done = t4.command("mirror", "promote", "--force", "--bump-revision=1000")
    TAP.ok("revision %d." % ours[0] in done.stdout and "NOT fenced" in done.stdout, "--force takes over", done.stdout)
    TAP.ok(new.put(b"b").header.revision > ours[0] + 1000 and
           "compacted" in outcome(new, "KV/Range", key=b"a", revision=ours[0]), "above the skipped revisions")
    TAP.ok(until(lambda: new.range(b"short").count == 0), "and expires leases from then on")
    t4.close()
    etcd.close()


def three_members():
    members = [mirrortest.etcd("--name=m%d" % n) for n in range(3)]
    for member in members:
        member.options.append("--initial-cluster=" + ",".join("m%d=%s" % (n, m.peer) for n, m in enumerate(members)))
        member.start(wait=False)
    until(lambda: all(put(member.client) == OK for member in members))
    t4, second = (Mirror(",".join(member.address for member in members)).start() for _ in range(2))
    members[0].kill()
    TAP.ok(until(lambda: put(t4.client, b"after") == OK), "the mirror moves to another member of etcd")
    TAP.ok(until(lambda: t4.command("mirror", "promote").returncode == 0), "and takes over")
    members[0].start()
    TAP.ok(until(lambda: all(put(member.client) == FENCED for member in members)),
           "the fence holds on every member, even one that was down")
    TAP.ok(second.reaches("disconnected", "has taken over") and second.command("mirror", "promote").returncode == 1,
           "a second mirror cannot take over too")
    used = t4.client.put(b"later").header.revision
    t4test.kill_together(members)
    TAP.ok(until(lambda: second.command("mirror", "promote", "--force").returncode == 0) and
           second.client.put(b"later").header.revision > used, "by force it can, but it repeats no revision")


with storetest.DirStore() as directory:
    crashes(directory)
replaced_etcd()
three_members()
TAP.done()
