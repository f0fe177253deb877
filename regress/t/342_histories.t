#!/usr/bin/env python3
"""342_histories.t - no directory, standby or backup is trusted because its numbers look right.

Each case combines two recovery tools. Those that need no stored history also run in data format 5.
Arguments choose cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from branchtest import EAGER  # noqa: E402
from clocktest import Clock  # noqa: E402
from clustertest import retry, wait_for  # noqa: E402
from diskfault import Disk  # noqa: E402
from etcdclient import api  # noqa: E402
from forktest import FORMATS, MANIFEST, OLD_FORMAT, checkpoint, fork_sites, keys, refusal, rejoin, session, single  # noqa: E402
from reseedtest import directories, reseed, t4, wipe  # noqa: E402
from sitetest import Site, pair  # noqa: E402
from storetest import metric  # noqa: E402

TAP = t4test.Tap()


def collect_history(site, server):
    """Leaves the store with a checkpoint and none of the log before it."""
    before = max(int(path.name) for path in site.path.glob("wal+/*"))

    def is_collected():
        server.client.put(b"filler", b"x")
        return (site.path / MANIFEST).exists() and int(site.line(MANIFEST, "archive-slot") or 0) > before

    kept = list(server.options)
    server.options += EAGER
    server.start()
    for _ in range(64):  # enough slots for an archive
        server.client.call("KV/Put", api.PutRequest(key=b"filler", value=b"x"), metadata=[("t4-durability", "object")])
    wait_for("the collection of the log", is_collected)
    found = keys(server)
    server.stop()
    server.options = kept
    return found


def upgraded(server):
    """From now on it raises format 5, as every server does outside tests."""
    server.options = [option for option in server.options if option != OLD_FORMAT]
    return server


def left_out(site, *more):
    """Re-seeds the store from an older disk. Returns that server, and the one with the newer disk."""
    old, new = site.first, single(site)
    session(old, "k=old")
    session(new, "k=given-up", "gone1=1", "gone2=1", "gone3=1", *more)
    wipe(site.path)
    reseed(*directories([old]), "--to=" + site.url)
    return old, new


def saved_writes(server):
    folder = pathlib.Path(server.data_dir)
    return ("".join(t4("wal", "export", "--file=%s" % path) for path in folder.glob("divergent-*")) +
            "".join(t4("wal", "export", "--data-dir=%s" % path) for path in folder.glob("replaced-*")))


def discard():
    for name, options in FORMATS.items():
        with Site(1, *options) as site:
            old, new = left_out(site)
            want = session(old, "k=current", *("paid%d=1" % i for i in range(6)))
            if OLD_FORMAT in options:  # no era says that an operator has chosen
                TAP.ok("t4 recover" in refusal(upgraded(new)), name + ": a disk that a re-seed left out needs a flag")
            flags = ["--discard-divergent-tail"] if OLD_FORMAT in options else []
            TAP.equal(session(new, options=flags), want, name + ": a disk that a re-seed left out gets the store's keys")
            TAP.equal(session(new), want, "... also after a restart")
            TAP.ok("gone3" in saved_writes(new), "... and its own writes are saved")

    with Site(1) as site:
        old, new = left_out(site, *("large%d=%s" % (i, os.urandom(600000).hex()) for i in range(4)))
        session(old, "k=current")
        pathlib.Path(new.data_dir, "wal", "reserve").unlink(missing_ok=True)
        Disk(new).says("free 100000")
        new.options.append("--discard-divergent-tail")
        TAP.ok("make room" in refusal(new) and not list(pathlib.Path(new.data_dir).glob("divergent-*")),
               "a disk without room for those writes is refused, and keeps no part of the file", new.log_tail(3))


def collected_seed():
    with Site(1) as site:
        harmless = single(site)
        session(harmless, "early=1")
        old, new = left_out(site)
        want = collect_history(site, old)
        TAP.ok("lacks them" in reseed(*directories([new]), "--to=" + site.url, status=1),
               "reseed reports a left-out disk's writes after the seed's log is collected")
        TAP.ok("nothing to re-seed" in reseed(*directories([harmless]), "--to=" + site.url), "an older disk is no loss")
        TAP.equal(session(harmless), want, "... and catches up")
        TAP.equal(session(new), want, "the left-out disk follows")
        TAP.ok("gone3" in saved_writes(new), "... and keeps its own writes")


def collected_seed_without_eras():
    with Site(1, OLD_FORMAT) as site:
        old, new = left_out(site)
        want = collect_history(site, old)
        TAP.equal(session(upgraded(new)), want, "format 5: a disk that cannot be compared begins from the checkpoint")
        kept = list(pathlib.Path(new.data_dir).glob("engine/set-aside-*")) + list(pathlib.Path(new.data_dir).glob("divergent-*"))
        TAP.ok(len(kept) == 2 and all(str(path) in new.log() for path in kept), "... but keeps its engine and log, and says so")


def two_reseeds():
    with Site(1) as site:
        first, twin = site.first, single(site, "--moved")
        session(first, "k=old")
        shutil.copytree(first.data_dir, twin.data_dir)
        for server, value in (first, "k=first"), (twin, "k=second"):
            wipe(site.path)
            reseed(*directories([server]), "--to=" + site.url)
            want = session(server, value)
        TAP.ok("acknowledged writes" in refusal(first), "a disk of the first of two re-seeds from one copy is refused")
        wipe(site.path)
        said = reseed(*directories([first, twin]), "--to=" + site.url, status=1)
        TAP.ok("other writes" in said, "a third re-seed does not choose between them")
        reseed(*directories([twin]), "--to=" + site.url)
        TAP.equal(session(first, options=["--discard-divergent-tail"]), want, "the first follows the second on request")


def set_back(site):
    """Takes two writes out of the store. Returns the server that has them, and one with an empty disk."""
    newer = site.first
    session(newer, "k=old")
    copy = shutil.copytree(site.path, site.path.parent / "copy")
    session(newer, "k=newer", "paid=1")
    shutil.rmtree(site.path)
    copy.rename(site.path)
    return newer, single(site)


def set_back_prefix():
    with Site(1) as site:
        newer, other = set_back(site)
        for _ in range(4):  # until its counters have passed those of the newer disk
            session(other, "k=other")
        collect_history(site, other)
        TAP.ok("acknowledged writes" in refusal(newer), "a disk survives a prefix that was set back and used again")


def reseed_between_forks():
    with Site(1) as site:
        newer, other = set_back(site)
        retry(other.start().client.put, b"k", b"other")
        wipe(site.path)
        said = reseed("--endpoints=" + other.address, *directories([newer]), "--to=" + site.url, status=1)
        TAP.ok("other writes" in said, "a re-seed does not prefer a fork because its server leads", said)
        other.kill()
        said = reseed(*directories([newer, other]), "--to=" + site.url, status=1)
        TAP.ok("other writes" in said, "... nor because the other fork's writes are not in its engine yet", said)


def second_discard():
    with Site(1) as site:
        old, new = left_out(site)
        session(new, "again1=1", "again2=1", "again3=1", options=["--discard-divergent-tail"])
        wipe(site.path)
        reseed(*directories([old]), "--to=" + site.url)
        session(new, options=["--discard-divergent-tail"])
        saved = {path.name: t4("wal", "export", "--file=%s" % path) for path in pathlib.Path(new.data_dir).glob("divergent-*")}
        TAP.ok(len({tuple(re.findall(r"\d+", name)[:2]) for name in saved}) == 1 and
               all(key in "".join(saved.values()) for key in ("gone3", "again3")),
               "a second discarded tail with the same indexes does not replace the first", saved)


def lost_keepalive():
    """The standby has only the time that was left before the last keepalive."""
    clock = Clock()
    with Site(1) as east, Site(1) as west:
        east.first.environment |= clock.environment
        pair(east, west, is_named=False)
        lease = east.first.client.lease_grant(3600).ID
        logged = east.first.client.status().raftIndex
        clock.advance(1800)
        wait_for("the entry with the remaining time",
                 lambda: east.first.client.time_to_live(lease) and east.first.client.status().raftIndex > logged)
        east.put(b"copied")
        west.has(b"copied")
        east.first.kill()
        assert west.command("promote", "--force").returncode == 0
        for name in "a lease has its full time after a promotion", "... also after a restart":
            west.put(b"promoted")
            TAP.ok(retry(west.first.client.time_to_live, lease).TTL > 3000, name)
            west.first.restart()


def accepted_loss():
    for name, options in FORMATS.items():
        with Site(1, *options) as site:
            newer = site.first
            session(newer, "k=old", *("gone%d=1" % i for i in range(6)))
            for path in sorted(site.path.glob("wal+/*"))[-5:]:
                path.unlink()
            session(single(site), options=["--accept-loss"])
            said = refusal(upgraded(newer))
            TAP.ok(newer.data_dir in said and "acknowledged writes" in said,
                   name + ": after --accept-loss, an old disk blames itself, not the store")


def restarted_member():
    """A member usually starts without reading the chain. It would then take the lock before it notices."""
    def is_refused(words, name):
        lock, seen = (site.path / "leader-lock").read_bytes(), len(member.log())
        said = refusal(member)
        TAP.ok(words in said and "listening" not in member.log()[seen:] and (site.path / "leader-lock").read_bytes() == lock,
               "a member neither serves nor takes the lock " + name, said)

    with Site(1) as site:
        member, manifest = site.add(), site.path / MANIFEST
        session(member, "k=old")
        older, copy = manifest.read_bytes(), shutil.copytree(site.path, site.path.parent / "copy")
        checkpoint(site, member)
        session(member, "paid=1")
        newer = manifest.read_bytes()
        manifest.write_bytes(older)
        is_refused("older", "under an older manifest")
        manifest.write_bytes(newer)
        counter = int(site.line(MANIFEST, "counter"))
        shutil.rmtree(site.path)
        copy.rename(site.path)
        while int(site.line(MANIFEST, "counter")) < counter:
            session(site.first, "k=other")
        checkpoint(site, site.first)
        is_refused("acknowledged writes", "of a prefix that was set back and used again")


def replaced_tail():
    with Site(1, "--wal-sync-upload=false", "--take-over-now") as site:
        first, second = site.first, single(site, "--upload-max-age=10ms")
        session(first, "k=old")
        first.options.append("--upload-max-age=1h")
        for server, count in (first, 2), (second, 5):
            server.start()
            for i in range(count):
                revision = server.client.put(b"k", b"%d" % i).header.revision
            wait_for("the upload", lambda: server is first or metric(server, "t4_store_revision") == revision)
            server.kill()
        session(first, options=["--discard-divergent-tail"])
        want = checkpoint(site, first)
        TAP.equal(session(second), want, "a jump after a discarded tail keeps the eras that replaced the tail")


def repaired_manifest():
    with Site(1) as site:
        first, second = site.first, single(site)
        checkpoint(site, first)
        manifest = (site.path / MANIFEST).read_bytes()
        checkpoint(site, second)
        want = session(second, "paid=1")
        (site.path / MANIFEST).write_bytes(manifest)
        max(site.path.glob("wal+/*")).unlink()
        t4("store", "repair", "--force", "--object-store=" + site.url, status=1)
        TAP.equal(session(second), want, "a repaired manifest has the eras of its checkpoint, so the last disk heals the log")


def restore_as_first_write():
    with Site(1) as site:
        session(site.first, "k=old", "k=new")
        at = "--endpoints=" + site.first.start().address
        t4("restore", "--to-revision=2", "--in-place", at)
        TAP.ok("command:restore" in t4("log", at), "a restore that is its term's first write keeps its caller")


def short_log_after_restore():
    with Site(1) as site:
        server = single(site)
        session(server, "k=old", "k=new")
        t4("restore", "--to-revision=2", "--in-place", "--endpoints=" + server.start().address)
        retry(server.client.put, b"same term", b"1")
        server.stop()
        checkpoint(site, server)
        shutil.rmtree(server.data_dir)  # the next log begins after all that
        session(server, "a=1")
        older = shutil.copytree(server.data_dir, server.directory + "/older")
        want = checkpoint(site, server)
        shutil.copy(server.data_dir + "/store-memory", older)
        shutil.rmtree(server.data_dir)
        os.rename(older, server.data_dir)
        TAP.equal(session(server, options=["--moved"]), want, "a log that has lost its end is compared across a restore in place")


def slow_successor():
    with Site(1, "--checkpoint-interval=100ms") as site:
        first = site.add().start()
        revision = retry(first.client.put, b"k", b"v").header.revision
        wait_for("a checkpoint", lambda: site.line(MANIFEST, "revision") == str(revision))
        second = site.add()
        disk = Disk(second)
        second.start()
        site.settle()
        disk.says("slow")
        first.etcdctl("move-leader", "%x" % second.id())
        wait_for("its term", lambda: second.leads() or "DIVERGED" in second.log())
        retry(first.client.put, b"k", b"later")
        TAP.ok("DIVERGED" not in second.log(), "a leader with only a checkpoint is not misled by its own unsynced entry")


def old_disk_as_standby():
    def checks(name, history):
        options = FORMATS[name]
        with Site(1, "--wal-sync-upload=false", *options) as east, Site(1, *options) as west, Site(1) as again:
            fork_sites(east, west, history == "a checkpoint")
            old = east.servers[-1]
            rejoin(east, old, again, west)
            said = refusal(upgraded(old))
            yield old.data_dir in said, f"{name}, {history}: the old primary's disk is refused as a standby's", said

    with ThreadPoolExecutor(4) as pool:  # each of them mostly waits
        for results in pool.map(list, [checks(name, history) for name in FORMATS for history in ("a checkpoint", "no checkpoint")]):
            for result in results:
                TAP.ok(*result)


def newer_standby():
    for name, options in FORMATS.items():
        with Site(1, *options) as east, Site(1, *options) as west:
            old, east.first = east.first, single(east)
            session(old, "k=old")
            east.servers.remove(old)
            pair(east, west, is_named=False)
            east.put(b"paid", b"1")
            west.has(b"paid")
            east.first.kill()
            east.servers.append(old)
            wipe(east.path)
            reseed(*directories([old]), "--to=" + east.url)
            session(old, "z=1")
            wait_for("the standby's report", lambda: "does not continue" in west.first.log())
            assert west.command("promote", "--force").returncode == 0
            west.put(b"promoted")
            TAP.ok("paid" in keys(west.first) and "z" not in keys(west.first),
                   name + ": a standby keeps the writes that a re-seed has left out")


def jump_with_new_engine():
    """The first jump is only in the log after the checkpoint."""
    with Site(1, "--wal-sync-upload=false") as site:
        checkpoint(site, site.first)
        second, third, fourth = single(site), single(site, "--take-over-now"), single(site, "--take-over-now")
        session(second, "k=2")
        for server in (fourth, third):
            server.start().client.call("KV/Put", api.PutRequest(key=b"k"), metadata=[("t4-durability", "object")])
            server.kill()
        eras = set(re.findall(rb"^era-id .*", (site.path / MANIFEST).read_bytes(), re.M))
        shutil.rmtree(pathlib.Path(second.data_dir, "engine"))
        session(second, "k=3", options=["--take-over-now"])
        after = set(re.findall(rb"^era-id .*", (site.path / MANIFEST).read_bytes(), re.M))
        TAP.ok(eras < after, "a server that jumps with a new engine keeps the earlier eras", (eras, after))


def damaged_log_beside_old_store():
    with Site(1) as site:
        server = site.first.start()
        server.client.put(b"k", b"old")
        copy = shutil.copytree(site.path, site.path.parent / "copy")
        server.client.put(b"k", b"acknowledged")
        server.kill()
        shutil.rmtree(site.path)
        copy.rename(site.path)
        log, = pathlib.Path(server.data_dir, "wal").glob("*1.wal")
        with log.open("r+b") as file:
            file.seek(file.read(1 << 20).index(b"acknowledged"))
            file.write(b"?")
        server.start(wait=False)
        wait_for("its verdict", lambda: not server.running() or server.log().count("INFO ready") > 1)
        TAP.ok("has lost a part of the log" in server.log_tail(3), "a start notices a write that both its log and the store have lost",
               server.log_tail())


def earlier_fence():
    with Site(1, OLD_FORMAT) as site:  # without eras, a term may leave only its fence
        server = site.first
        session(server, "k=old")
        session(single(site))
        server.options += ["--wal-sync-upload=false", "--upload-max-age=1h"]
        server.start().client.put(b"k", b"acknowledged")
        want = keys(server)
        server.kill()
        memory = pathlib.Path(server.data_dir, "store-memory")  # a start that doubts its place reads the whole log
        text = re.sub(rb"(next-slot|chain-term|last-index) \d+", rb"\1 0", memory.read_bytes()).rpartition(b"crc ")[0]
        text = re.sub(rb"hash \w+", b"hash " + b"0" * 64, text)
        memory.write_bytes(text + b"crc %08x\n" % t4test.crc32c(text))
        TAP.equal(session(upgraded(server)), want, "another server's fence from before our own term does not make our writes divergent")


for case in (discard, collected_seed, collected_seed_without_eras, two_reseeds, set_back_prefix,
             reseed_between_forks, second_discard, lost_keepalive, accepted_loss,
             restarted_member, replaced_tail, repaired_manifest, restore_as_first_write, short_log_after_restore,
             slow_successor, old_disk_as_standby, newer_standby, jump_with_new_engine, damaged_log_beside_old_store,
             earlier_fence):
    if case.__name__ in sys.argv or len(sys.argv) == 1:
        case()
TAP.done()
