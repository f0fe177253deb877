#!/usr/bin/env python3
"""back.t - the slow cases of the way back: expired leases, and snapshots.  Run make check-mirror.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import mirrortest
import pki
import t4test
from etcdclient import api
from mirrortest import FENCED, Mirror, content, put, puts
from storetest import until

TAP = t4test.Tap()


def expired_lease(t4, etcd):
    old, new = etcd.client, t4.client
    old.put(b"leased", lease=old.lease_grant(10, 1).ID)
    pki.must(t4.command("mirror", "promote"))
    new.put(b"leased", b"for good")
    until(lambda: old.time_to_live(1).TTL < 0)
    back = ["mirror", "back", etcd.address, "--unfence", "--finish"]
    done = t4.command(*back)
    TAP.ok("restart etcd" in done.stdout and put(old) == FENCED, "an expired lease keeps the fence up", done.stdout)
    etcd.restart()
    pki.must(t4.command(*back))
    TAP.equal(content(old), content(new), "after a restart, etcd follows")
    pki.must(t4.command("alarm", "disarm"))


def by_snapshot(t4, etcd):
    new = t4.client
    for hundred in range(120):
        new.txn(success=puts(*[b"many/%d/%d" % (hundred, n) for n in range(100)]))
    for grant in [new.begin("Lease/LeaseGrant", api.LeaseGrantRequest(TTL=3600)) for _ in range(1000)]:
        grant.result()
    new.compact(new.delete(b"leased").header.revision)
    TAP.ok("by snapshot" in t4.command("mirror", "back", etcd.address).stdout, "a compaction in t4 needs a snapshot")
    mirrortest.lose_disk(etcd)
    pki.must(t4.command("snapshot", "save", "t4.db"))
    pki.must(pki.run(os.path.join(t4test.ETCD_DIR, "etcdutl"), "snapshot", "restore", "t4.db", "--name=reference",
                     "--data-dir=" + etcd.data_dir, "--initial-cluster=reference=" + etcd.peer,
                     "--initial-advertise-peer-urls=" + etcd.peer))
    etcd.start()
    new.put(b"later")
    new.delete(b"many/", b"many0")
    pki.must(t4.command("mirror", "back", etcd.address, "--finish"))
    TAP.equal((content(etcd.client), len(etcd.client.leases().leases)), (content(new), 1000),
              "the restored etcd follows, through a deletion of 12,000 keys")


def main():
    etcd = mirrortest.etcd().start()
    t4 = Mirror(etcd.address).start()
    expired_lease(t4, etcd)
    by_snapshot(t4, etcd)
    TAP.done()


main()
