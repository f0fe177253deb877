#!/usr/bin/env python3
"""331_damaged_end.t - a power cut has damaged the newest objects of the store's log.

Names of cases on the command line select them.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import os
import shutil
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from buckettest import JUMP, LOCK, side_by_side
from clustertest import wait_for
from diskfault import Disk, wait_for_reserve
from etcdclient import Client
from standbytest import standby_of

ASYNC = ("--wal-sync-upload=false", "--upload-max-age=1h")
HARMS = (lambda body: bytes(len(body)), lambda body: b"", lambda body: body[:len(body) // 2])


def damage(site, n):
    """Zeroes, empties or truncates the last n slots. Returns their former bytes."""
    former = {key: site.objects.get(key) for key in site.objects.list("wal/")[-n:]}
    damaged = [harm(body) for body, harm in zip(former.values(), itertools.cycle(HARMS))]
    for key, body in zip(former, damaged, strict=True):
        site.objects.put(key, body)
    site.damaged = damaged
    return former


def check_copies(site):
    kept = [site.objects.get(key) for key in site.objects.list("probe/damaged-slot-")]
    assert all(body in kept for body in site.damaged), "a damaged object was not kept"


def check_restored(site, former):
    site.start()
    site.check_writes()
    wait_for("the former bytes", lambda: all(site.objects.get(key) == body for key, body in former.items()))
    site.put()
    assert site.revision < JUMP
    check_copies(site)


def check_refusal(site, reason="its end is damaged"):
    before = site.copy()
    site.start()
    server = site.servers[0]
    assert server.wait(120) == 1 and reason in server.log_tail(3) and "t4 recover" in server.log_tail(3)
    assert all(body == before.get(key) for key, body in site.copy().items() if key != LOCK and "probe/" not in key)


def forget_slots(site):
    """A power cut takes these notes from the disks, too."""
    for server in site.servers:
        Path(server.data_dir, "store-slots").unlink(missing_ok=True)


def set_aside(server):
    """Returns a function that puts the present files back in place, as a volume's snapshot does."""
    files = {path: path.read_bytes() for path in Path(server.data_dir).rglob("*") if path.is_file()}

    def put_back():
        for path in Path(server.data_dir).rglob("*"):
            if path.is_file() and path not in files:
                path.unlink()
        for path, content in files.items():
            path.write_bytes(content)

    return put_back


def single(site, *options):
    """a single server restores segments and fences, after a kill and after a clean stop"""
    site.launch(*options)
    for end, n in (site.kill, 4), (site.stop, 9):
        site.put(2, durable=False)
        site.put(4)
        end()
        check_restored(site, damage(site, n))
    site.check_bucket()


def asynchronous(site):
    """a server with asynchronous upload restores them"""
    single(site, *ASYNC)


def hosted(site):
    """a fleet's database restores them"""
    single(site, "--fleet")


def standby(site):
    """a standby that has copied the lost objects goes on"""
    site.launch()
    site.put(4)
    with standby_of(site) as other:
        site.kill()
        check_restored(site, damage(site, 3))
        other.await_writes()


def launch_cluster(site, elections):
    site.launch("--elections=" + elections, "--election-timeout=1000", servers=3)
    site.await_members()
    if elections == "majority":
        wait_for("the votes", lambda: b"\nrule votes\n" in site.objects.get(LOCK))
    site.put(4)


def cluster(site, elections="lock"):
    """members restore what each of them wrote, whoever wins the election"""
    launch_cluster(site, elections)
    site.kill()
    check_restored(site, damage(site, 3))
    site.await_members()
    site.put(2)
    # A successor must see its fence stored before it stops. Otherwise it cannot prove that the slot is its own.
    first = site.servers.pop(0)
    first.stop(120)
    site.put()
    site.stop()
    site.servers.insert(0, first)
    check_restored(site, damage(site, 6))
    assert site.verifies()


def voters(site):
    """voters restore what each of them wrote"""
    cluster(site, "majority")


def unproven(site):
    """a disk that cannot prove that it has every write uploads its log, and jumps"""
    site.launch()
    site.put(4)
    site.kill()
    damage(site, 3)
    forget_slots(site)
    site.start()
    site.check_writes()
    site.put()
    assert site.revision > JUMP and "cannot prove that it has every write" in site.servers[0].log()
    check_copies(site)
    site.check_bucket()


def remembered(site):
    """a disk needs no jump if it remembers the place after the damage, but does if that is just before it"""
    site.launch()
    for end in site.stop, site.kill:
        site.put()
        end()
        damage(site, 1)
        forget_slots(site)
        site.start()
        site.check_writes()
        site.put()
        assert (site.revision > JUMP) == (end == site.kill)
        if end == site.stop:
            wait_for("the repair", lambda: "was written again" in site.servers[0].log())
            site.stop()
            site.start()
    site.check_bucket()


def whole_files(site):
    """the files of a directory store may have lost their trailers, too"""
    site.launch()
    for has_notes in True, False:
        site.put(4)
        site.kill()
        for key in site.objects.list("wal/")[-3:]:
            path = site.objects.path(key)
            path.write_bytes(bytes(path.stat().st_size))
        if not has_notes:
            forget_slots(site)
        site.start()
        site.put()
        assert (site.revision < JUMP) == has_notes
    site.put(4)
    site.kill()
    earlier = site.objects.path(site.objects.list("wal/")[-3])
    earlier.write_bytes(b"")
    forget_slots(site)
    site.start()
    wait_for("the slot before intact ones", lambda: earlier.stat().st_size > 0)
    site.check_bucket()


def unproven_cluster(site, elections="lock"):
    """a cluster that cannot prove that it has every write uploads its log, and jumps"""
    launch_cluster(site, elections)
    site.put(durable=False)
    site.kill()
    damage(site, 3)
    forget_slots(site)
    site.start()
    site.put()
    assert (site.revision > JUMP) == (elections == "lock")
    check_copies(site)
    site.stop()
    assert site.verifies()
    shutil.rmtree(site.servers[0].data_dir)
    site.start()
    site.check_writes()


def elected(site):
    """an election by majority is proof enough, so voters do not jump"""
    unproven_cluster(site, "majority")


def old_disk(site):
    """a disk that is older than the damaged segments is refused, and jumps with --accept-loss"""
    site.launch(*ASYNC)
    site.put()
    site.put(5, durable=False)  # enough to have filled those slots
    server, kept = site.servers[0], dict(site.written[None])
    server.pause()
    put_back = set_aside(server)
    server.resume()
    site.put(3)
    site.kill()
    damage(site, 3)
    put_back()
    check_refusal(site)
    site.written[None] = kept
    site.start("--accept-loss")
    site.check_bucket()
    assert site.revision > JUMP


def deposed(site):
    """the disk of an earlier leader is refused, and the jump clears one that the damage hides"""
    site.launch(*ASYNC)
    site.put(2)
    kept = dict(site.written[None])
    site.kill()
    old = site.servers.pop()
    site.launch(*ASYNC, "--take-over-now")
    site.put(2)
    assert site.revision > JUMP
    site.kill()
    site.servers.pop().close()
    site.servers.append(old)
    damage(site, 4)
    old.options.append("--take-over-now")
    check_refusal(site)
    site.written[None] = kept
    site.start("--accept-loss")
    site.check_bucket()
    check_copies(site)


def amid_damage(site):
    """the disk of an earlier leader is refused, too, if the damage surrounds the place that it remembers"""
    site.launch()
    site.put(2)
    site.stop()
    forget_slots(site)
    old, n = site.servers.pop(), len(site.objects.list("wal/"))
    site.launch()
    site.put()
    site.stop()
    site.servers.pop().close()
    site.servers.append(old)
    for before in 0, 1:
        damage(site, len(site.objects.list("wal/")) - n + before)
        check_refusal(site)


def lost_jump(site):
    """the lock reveals a vanished end and its jump, even to a disk that remembers a longer log of another database"""
    with t4test.T4([*ASYNC, "--object-store=" + site.url + "-other"]) as other:
        client = Client(other.start().address)
        for _ in range(10):
            client.put(b"k")
        client.close()
        other.stop()
        memory = Path(other.data_dir, "store-memory").read_bytes()
    site.launch(*ASYNC)
    site.put(3)
    kept, n = dict(site.written[None]), len(site.objects.list("wal/"))
    site.kill()
    site.lose_disks()
    site.start("--take-over-now")
    site.put()
    site.stop()
    for key in site.objects.list("wal/")[n:]:
        site.objects.delete(key)
    site.lose_disks()
    os.mkdir(site.servers[0].data_dir, 0o700)
    Path(site.servers[0].data_dir, "store-memory").write_bytes(memory)
    check_refusal(site, "leader-lock says")
    site.lose_disks()
    site.written[None], issued = kept, site.revision
    site.start("--accept-loss")
    site.put()
    site.check_writes()
    assert site.revision > issued + JUMP > 2 * JUMP


def no_disk(site):
    """an empty disk is refused, and --accept-loss also gives up intact segments after the damage"""
    site.launch()
    site.put(2)
    kept = dict(site.written[None])
    site.put(4)
    site.kill()
    site.lose_disks()
    key, body = list(damage(site, 4).items())[1]
    site.objects.put(key, body)
    check_refusal(site)
    site.written[None] = kept
    site.start("--accept-loss")
    site.check_bucket()
    assert site.revision > JUMP


def recovered(site):
    """t4 recover gives up the damaged end of a cluster that has lost all disks"""
    launch_cluster(site, "lock")
    kept = dict(site.written[None])
    site.put(2)
    site.kill()
    site.lose_disks()
    damage(site, 2)
    site.written[None] = kept
    assert site.t4("recover", "--object-store=" + site.url, "--accept-loss", "--take-over-now") == 0 and site.verifies()
    for server in site.servers[1:]:
        server.close()
    del site.servers[1:]
    site.start()
    site.check_writes()
    site.put()


def archived(site):
    """archived slots after the newest checkpoint are no part of a damaged end"""
    site.launch("--checkpoint-interval=1s")
    site.checkpoint()
    site.stop()
    site.start("--checkpoint-interval=1h")
    wait_for("an archive", lambda: site.put(8) or site.manifest("floor-slot") > 60)
    site.put(2)
    kept, revision = dict(site.written[None]), site.revision
    site.put()
    site.kill()
    assert site.t4("gc", "--object-store=" + site.url) == 0
    site.lose_disks()
    [key] = damage(site, 1)
    site.t4("recover", "--object-store=" + site.url)
    assert f"after revision {revision} " in site.said, site.said
    site.written[None] = kept
    site.start("--accept-loss")
    site.check_bucket()
    assert f"objects={key}\n" in site.servers[0].log()


def fill_archive(site):
    """Writes until an archive ends with the last slot."""
    def is_archived():
        return site.manifest("floor-slot") > int(site.objects.list("wal/")[-1].removeprefix("wal/"))

    site.put()
    site.put(64 - len(site.objects.list("wal/")))
    wait_for("an archive", is_archived)


def lose_end_after_archived_jump(site):
    site.launch("--checkpoint-interval=1s", *ASYNC)
    site.checkpoint()
    site.stop()
    site.lose_disks()
    assert site.t4("recover", "--object-store=" + site.url, "--accept-loss", f"--above-revision={2**50}") == 0, site.said
    site.start("--checkpoint-interval=1h")
    fill_archive(site)
    site.kill()
    site.lose_disks()
    site.start("--take-over-now")
    site.put(2)
    site.kill()
    site.lose_disks()
    damage(site, sum(key >= f"wal/{site.manifest('floor-slot'):020}" for key in site.objects.list("wal/")))


def archived_jump(site):
    """the jump after a lost end also passes one that only an archive knows"""
    lose_end_after_archived_jump(site)
    site.start("--accept-loss")
    site.put()  # fails if a revision is used twice


def hidden_archive(site):
    """a start that misses that archive at first does not guess the revision"""
    lose_end_after_archived_jump(site)
    key, control = site.objects.list("log/")[-1], Path(site.top, "control")
    body = site.objects.get(key)
    site.objects.delete(key)
    control.write_text("hold put leader-lock\n")
    site.start("--accept-loss", "--object-store=fault+" + site.url, f"--plugin-option=fault.control={control}")
    server = site.servers[0]
    wait_for("its decision", lambda: not server.running() or "continuing without it" in server.log_tail(5))
    site.objects.put(key, body)
    control.unlink()
    if not server.running():
        site.start("--accept-loss")
    site.put()  # fails if a revision is used twice


def damaged_archive(site):
    """t4 recover knows that an old disk lacks the writes of a damaged archive"""
    site.launch("--checkpoint-interval=1s")
    site.checkpoint()
    site.stop()
    site.start("--checkpoint-interval=1h")
    site.put(4)
    server = site.servers[0]
    server.pause()
    put_back = set_aside(server)
    server.resume()
    fill_archive(site)
    site.kill()
    put_back()
    assert site.t4("gc", "--object-store=" + site.url) == 0  # or its segments could replace the archive
    site.flip(site.objects.list("log/")[-1])
    site.t4("recover", "--object-store=" + site.url, "--data-dir=" + server.data_dir)
    assert "t4 store reseed" in site.said and "log has lost" in site.said and "no effect" not in site.said, site.said


def full_disk():
    with t4test.T4() as server:
        disk = Disk(server)
        wait_for_reserve(server.start())
        Client(server.address).put(b"k", b"kept")
        server.stop()
        slots = sorted(Path(server.data_dir).glob("store/wal+/*"))
        slots[-1].write_bytes(bytes(slots[-1].stat().st_size))
        disk.says("free 0")
        return [kv.value for kv in Client(server.start().address).range(b"k").kvs]


CASES = [case for case in (unproven_cluster, elected, cluster, voters, recovered, single, asynchronous, hosted, standby,
                           unproven, remembered, whole_files, old_disk, deposed, amid_damage, lost_jump, no_disk, archived,
                           archived_jump, hidden_archive, damaged_archive)
         if case.__name__ in sys.argv or len(sys.argv) == 1]
TAP = t4test.Tap()
for case, failure in zip(CASES, side_by_side([(case, False) for case in CASES], 5), strict=True):
    TAP.ok(not failure, case.__doc__, failure)
if len(sys.argv) == 1 or "full_disk" in sys.argv:
    TAP.equal(full_disk(), [b"kept"], "a built-in store on a full disk starts, although its last slot cannot be restored")
TAP.done()
