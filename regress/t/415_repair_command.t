#!/usr/bin/env python3
"""415_repair_command.t - t4 store repair. Arguments select cases by name.

`make check-bucket` tries every kind of object; these cases are about the command's promises.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from buckettest import JUMP, LOCK, MANIFEST, REGISTRY, side_by_side
from clustertest import wait_for
from reseedtest import await_loading

OFTEN, RARELY = "--checkpoint-interval=100ms", "--checkpoint-interval=1h"
ASYNC = ("--wal-sync-upload=false", "--upload-max-age=1h")


def lose_both(site):
    site.objects.delete(LOCK)
    site.flip(MANIFEST)


def refuses(site, words):
    site.start()
    assert site.servers[0].wait(60) == 1 and words in site.servers[0].log().rsplit(" ERROR ", 1)[1]


def put_back(site, old):
    for key in site.objects.list():
        site.objects.put(key, old[key]) if key in old else site.objects.delete(key)


def write_key(site):
    with open(os.open(site.top + "/keys", os.O_WRONLY | os.O_CREAT, 0o600), "w") as keys:
        keys.write("k:" + os.urandom(32).hex() + "\n")


def built_in(site):
    """a built-in store is repaired, as the hint says, and keeps the writes in the log"""
    site.url = ""
    site.launch()
    site.put(durable=False)
    site.stop()
    site.start()
    site.put(durable=False)
    assert site.repair() == 1 and "stop its server" in site.said
    site.kill()
    site.flip(LOCK, 40)
    refuses(site, "t4 recover")
    site.flip(MANIFEST, len("t4-manifest "), 4)  # it now seems to have a newer format
    site.objects.path("cluster").write_bytes(b"")
    before = site.copy()
    assert site.repair("--dry-run") == 0 and "leader-lock is damaged" in site.said and site.copy() == before
    assert site.t4("store", "repair", "--data-dir=" + site.servers[0].data_dir) == 0
    assert site.repair() == 0 and "nothing to repair" in site.said and site.verifies()
    site.start()
    site.check_writes()
    site.put(durable=False)
    assert site.revision < JUMP


def empty_disk(site):
    """a restore needs no lock; without the last leader's disk, revisions jump"""
    site.launch("--data-format=6")
    site.put(2)
    site.stop()
    site.objects.delete(LOCK)
    assert site.t4("restore", "--from=" + site.url, "--into=" + site.url + "2") == 0
    assert site.t4("inspect", "count", "--object-store=" + site.url + "2") == 0 and "2" in site.said.split()
    assert site.repair() == 0 and site.objects.get(LOCK).startswith(b"t4-lock 6\n")
    assert "revisions will jump" in site.said
    site.lose_disks()
    site.start()
    site.check_writes()
    site.put()
    assert site.revision > JUMP


def running_async(site):
    """a running asynchronous server keeps the writes that it has not uploaded"""
    site.launch(*ASYNC)
    site.put()
    site.put(durable=False)
    lose_both(site)
    assert site.repair() == 0
    site.check_bucket()
    assert site.revision < JUMP


def lost_async(site):
    """only --accept-loss lets another disk follow an asynchronous server"""
    site.launch(*ASYNC)
    site.put()
    site.kill()
    lose_both(site)
    site.lose_disks()
    assert site.repair() == 0
    refuses(site, "may be on that disk only")
    assert site.repair("--accept-loss") == 0
    site.start()
    site.put()
    assert site.revision > JUMP


def cluster(site):
    """a cluster keeps what only its members have, and jumps only without the last leader's disk"""
    site.launch("--upload-max-age=1h", servers=2)
    site.await_members()
    site.put(durable=False)
    lose_both(site)
    assert site.repair() == 0
    site.put()
    assert site.revision < JUMP
    site.await_members()
    site.put(durable=False)
    site.kill()
    site.servers.sort(key=lambda server: server.address.encode() in site.objects.get(LOCK))
    site.servers.pop().close()
    lose_both(site)
    assert site.repair() == 0
    assert site.t4("recover", "--object-store=" + site.url, "--alone", "--take-over-now") == 0
    site.start("--member-wait=1s")
    site.check_bucket()
    assert site.revision > JUMP


def set_back(site, servers=1):
    """after a whole prefix was set back, the servers upload their log again"""
    site.launch(RARELY, servers=servers)
    site.put()
    if servers > 1:  # --force cannot know of a server that joined later
        site.await_members()
    old = site.copy()
    site.put(1 if servers == 1 else 8)
    site.stop()
    put_back(site, old)
    if servers == 1:
        refuses(site, "t4 recover")
    assert site.repair("--force") == 0
    site.start()
    if servers > 1:
        site.await_members()
    site.check_bucket()


def earlier_term(site):
    """an asynchronous server knows its lock, although the prefix was set back past its term"""
    site.launch(*ASYNC)
    site.put()
    site.stop()
    old = site.copy()
    site.start()
    site.put()
    site.put(durable=False)
    site.kill()
    put_back(site, old)
    assert site.repair("--force") == 0
    site.start()
    site.check_bucket()


def cluster_set_back(site):
    """a follower then forgets its place in the longer chain"""
    set_back(site, 2)


def interrupted(site):
    """a repair that failed at any write can be repeated, and a failed read changes nothing"""
    site.launch()
    site.put()
    site.stop()

    def repair_with(line):
        with open(site.top + "/control", "w") as control:
            control.write(line + "\n")
        return site.repair("--plugin-option=fault.control=" + control.name, url="fault+" + site.url)

    before = site.copy()
    assert repair_with("fail get leader-lock 99 denied") == 1 and site.copy() == before
    site.objects.delete(MANIFEST)
    for key in MANIFEST, "wal/", LOCK:
        assert repair_with(f"fail put {key} 99 denied") == 1
        refuses(site, "t4 recover")
    assert site.repair() == 0
    site.lose_disks()
    site.start()
    site.check_writes()
    site.put()
    assert site.revision < JUMP, "the released lock has proved that nothing is missing"


def restored(site):
    """a new manifest keeps a restore in place, whether writes have followed it or not"""
    site.launch(OFTEN)
    site.checkpoint()
    kept, revision = dict(site.written[None]), site.revision
    site.checkpoint()
    assert site.t4("restore", f"--to={revision}", "--in-place", "--endpoints=" + site.servers[0].address) == 0
    site.written[None] = kept
    for _ in range(2):
        site.stop()
        lose_both(site)
        assert site.repair() == 0 and site.manifest("restore-previous") == revision + 1
        site.start()
        site.check_bucket()


def gap(site):
    """a lost segment is named, and no fence takes its slot"""
    site.launch(RARELY)
    site.put(3)
    site.kill()
    key = site.objects.list("wal/")[-2]
    body = site.objects.get(key)
    site.objects.delete(key)
    lose_both(site)
    assert site.repair() == 1 and key in site.said and key not in site.objects.list()
    site.lose_disks()
    refuses(site, "has lost a part of the log")
    site.objects.put(key, body)
    site.start()
    site.check_bucket()
    site.stop()
    for key in site.objects.list():
        site.objects.delete(key)
    assert site.repair() == 1 and "t4 recover" in site.said and not site.objects.list()
    assert not site.objects.path("catalog").exists()


def archived(site):
    """a damaged segment that an archive has too is deleted, also beside a leader"""
    site.launch(OFTEN)
    site.put(3)
    slots = {key: site.objects.get(key) for key in site.objects.list("wal/")[-2:]}
    site.put(70)
    wait_for("their removal", lambda: site.checkpoint() or not slots.keys() & site.objects.list("wal/"))
    for key, body in slots.items():
        site.objects.put(key, body[:-1])
        assert not site.verifies() and key in site.said
        assert site.repair("--dry-run") == 0 and key in site.objects.list()
        assert site.repair() == 0 and key in site.said and site.verifies()
        if site.servers[0].running():
            site.stop()
    site.start()
    site.check_writes()


def unwritten(site):
    """a database without any write has lost nothing"""
    site.launch()
    site.ask("GET", "/keys")
    site.stop()
    site.objects.delete(LOCK)
    assert site.repair() == 0 and "breaks off" not in site.said
    site.start()
    site.put()


def checkpoints(site):
    """--force keeps the checkpoints; files that only a disk can rebuild are left to its server"""
    site.launch(OFTEN)
    site.checkpoint()
    site.stop()
    assert site.repair("--force") == 0 and site.manifest("revision") == site.revision
    for key in site.objects.list("sst/") + site.objects.list("wal/")[:2]:
        site.objects.delete(key)
    assert site.repair() == 1 and "keep all data directories" in site.said


def sealed(site):
    """a sealed store is repaired only with its key"""
    write_key(site)
    site.store_flags = ["--object-store-encryption-key-file=" + site.top + "/keys"]
    site.launch()
    site.put()
    site.stop()
    lose_both(site)
    before = site.copy()
    assert site.t4("store", "repair", "--object-store=" + site.url) == 1 and site.copy() == before
    assert site.repair() == 0
    site.start()
    site.check_bucket()


def fleet(site):
    """one command repairs a catalog, a database, its files and its branch, without any disk"""
    site.launch("--fleet", OFTEN)
    site.checkpoint()
    site.fork("side")
    site.checkpoint()
    site.stop()
    site.lose_disks()
    branch = site.objects.list("branches/0")[0].rpartition("branches/")[0]
    for key in "fleet", REGISTRY, branch + LOCK, branch + REGISTRY, site.objects.list("sst/")[0], site.objects.list("wal/")[0]:
        site.objects.delete(key)
    lose_both(site)
    site.prefix(site.urls[0]).delete(MANIFEST)
    assert site.repair() == 0
    site.flip(branch + "inherits")
    before = site.copy()
    assert site.repair("--dry-run") == 0 and site.copy() == before
    assert site.repair(url=site.urls[-1]) == 0 and site.verifies()
    site.start()
    site.check_writes()


def own_key(site):
    """a fleet's database with a key of its own is repaired too"""
    write_key(site)
    site.launch("--fleet", "--database-key-dir=" + site.top)
    site.create("red", seal_key="keys")
    site.put()
    site.stop()
    lose_both(site)
    assert site.repair() == 1 and "--database-key-dir" in site.said
    assert site.repair("--database-key-dir=" + site.top, "--data-format=6") == 0 and "data format 6" in site.said
    site.start()
    site.check_writes()


def reseeded(site):
    """a reseeded database and its branch can be repaired too"""
    site.launch()
    site.put()
    site.fork("side")
    await_loading(site.servers)
    site.kill()
    for key in site.objects.list():
        site.objects.delete(key)
    assert site.t4("store", "reseed", "--data-dir=" + site.servers[0].data_dir, "--to=" + site.url) == 0
    site.lose_disks()
    for names in (LOCK, MANIFEST, REGISTRY), "inherits":
        for key in site.objects.list():
            if key.endswith(names):
                site.objects.delete(key)
        assert site.repair("--accept-loss") == 0 and site.verifies()
    site.start()
    site.check_writes()


CASES = [case for case in (cluster, built_in, empty_disk, running_async, lost_async, set_back, interrupted, restored, gap,
                           archived, earlier_term, cluster_set_back, unwritten, checkpoints, sealed, fleet, own_key, reseeded)
         if case.__name__ in sys.argv or len(sys.argv) == 1]
TAP = t4test.Tap()
for case, failure in zip(CASES, side_by_side([(case, False) for case in CASES], 6), strict=True):
    TAP.ok(not failure, case.__doc__, failure)
TAP.done()
