#!/usr/bin/env python3
"""332_lost_log.t - startup detects that a disk or a store has lost part of the log.

If a disk is rolled back in place under asynchronous upload, no revision may be reused. A store
may lack its newest segments, one in the middle, or one below a checkpoint, after a clean stop or
a kill. A server that lacks those entries must refuse to start, name what is missing and change nothing. With
--accept-loss it continues above every revision that was issued.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import etcdclient  # noqa: E402
import object_servers  # noqa: E402
import t4test  # noqa: E402
from gcs_servers import Tool  # noqa: E402
from storetest import DirStore, Load, S3Store, metric, server, until  # noqa: E402

TAP = t4test.Tap()
GAP = 1 << 36
STORED = (("t4-durability", "object"),)


def put(instance, *keys, metadata=()):
    """Puts the keys and returns their revisions."""
    client = etcdclient.Client(instance.address)
    revisions = [client.call("KV/Put", etcdclient.api.PutRequest(key=key, value=key),
                             metadata=metadata).header.revision for key in keys]
    client.close()
    return revisions


def state(instance):
    """(revision, {key: mod_revision})"""
    client = etcdclient.Client(instance.address)
    answer = client.range(b"\0", b"\0")
    client.close()
    return answer.header.revision, {kv.key: kv.mod_revision for kv in answer.kvs}


def refused(instance, name, *words):
    """The start must fail with a message that contains all of `words`."""
    try:
        instance.start()
        text = "it serves"
    except t4test.StartError as error:
        text = str(error)
    instance.kill()
    TAP.ok(all(word in text for word in words), name, text[-1500:])


# ---- rolled-back disks -----------------------------------------------------------------------------

class Snapshot:
    """Imitates a volume snapshot of a data directory: taken atomically, restored into the same files."""

    def __init__(self, instance):
        self.data_dir, self.kept = instance.data_dir, instance.data_dir + ".snapshot"
        instance.pause()
        shutil.copytree(self.data_dir, self.kept)
        instance.resume()

    def restore(self):
        for place, _, names in os.walk(self.data_dir, topdown=False):
            there = os.path.join(self.kept, os.path.relpath(place, self.data_dir))
            for name in names:
                if not os.path.exists(os.path.join(there, name)):
                    os.unlink(os.path.join(place, name))
        for place, _, names in os.walk(self.kept):
            there = os.path.join(self.data_dir, os.path.relpath(place, self.kept))
            os.makedirs(there, exist_ok=True)
            for name in names:
                with open(os.path.join(place, name), "rb") as file:
                    content = file.read()
                path = os.path.join(there, name)
                with open(path, "r+b" if os.path.exists(path) else "wb") as file:
                    file.write(content)
                    file.truncate()


def disk_set_back(store):
    with server(store, "--wal-sync-upload=false", "--upload-max-age=1h") as instance:
        instance.start()
        put(instance, b"a", b"b", metadata=STORED)
        snapshot = Snapshot(instance)
        put(instance, b"c", metadata=STORED)
        newest = put(instance, b"only-here")[0]
        instance.kill()
        snapshot.restore()
        instance.start()
        revision, found = state(instance)
        TAP.equal(sorted(found), [b"a", b"b", b"c"], "a rolled-back disk has everything in the store")
        TAP.ok(put(instance, b"d")[0] > newest + GAP, "and no revision is given out twice", revision)
        TAP.ok("went back to an earlier moment" in instance.log(), "the log says so",
               instance.log_tail())
        revision = state(instance)[0]
        instance.kill()
        instance.start()
        TAP.equal(state(instance)[0], revision, "once")


def disk_from_before_a_start(store):
    with server(store, "--wal-sync-upload=false", "--upload-max-age=1h") as instance:
        instance.start()
        put(instance, b"a")
        snapshot = Snapshot(instance)
        instance.stop()
        snapshot.restore()
        instance.start()
        TAP.equal(put(instance, b"b"), [3],
                  "a disk from before a clean stop: the store had everything")
        instance.kill()
        instance.start()
        put(instance, b"only-here")
        instance.kill()
        snapshot.restore()
        refused(instance, "a disk from before an earlier start is refused",
                "went back to an earlier moment", "t4 recover")
        instance.options.append("--take-over-now")
        instance.start()
        TAP.ok(put(instance, b"d")[0] > GAP, "with the flag it continues above all issued revisions")


def log_behind_the_checkpoint(store):
    """Only the log and the engine go back, and the store has dropped the entries that they end with."""
    with server(store, "--wal-sync-upload=false", "--checkpoint-interval=100ms", "--checkpoint-bytes=64KiB",
                "--history-retention=0") as instance:
        instance.start()
        put(instance, b"a", metadata=STORED)
        snapshot = Snapshot(instance)
        client = etcdclient.Client(instance.address)
        manifest = Path(store.path, "manifest+", "latest")

        def is_trimmed():
            client.compact(put(instance, *[b"b"] * 20, metadata=STORED)[-1])
            return manifest.exists() and re.search(rb"^archive-slot [1-9]", manifest.read_bytes(), re.M)

        TAP.ok(until(is_trimmed), "the store drops its early log")
        client.close()
        instance.stop()
        instance.start()
        newest, expected = state(instance)
        instance.kill()
        shutil.copy(instance.data_dir + "/store-memory", snapshot.kept)
        snapshot.restore()
        instance.start()
        revision, found = state(instance)
        TAP.ok(found == expected and revision > newest + GAP,
               "a log that lost its end is not divergent: the server loads the checkpoint, and jumps",
               instance.log_tail())


# ---- stores that lack segments ----------------------------------------------------------------------

def tool(store, command):
    """Runs one command of regress/tools/object_tool.  Returns its listing, without timestamps."""
    keys = {"AWS_ACCESS_KEY_ID": object_servers.ID, "AWS_SECRET_ACCESS_KEY": object_servers.SECRET}
    with Tool(store.plain_url, store.settings, keys) as hand:
        answer = hand.run(command)
        if not answer.startswith("OK"):
            raise RuntimeError(answer)
        return [line.split(" date=")[0] for line in hand.listed]


def segments(store):
    """Keys of the slots that hold entries.  We tell fences by size: they are little more than a header."""
    found = [line.split(" ") for line in tool(store, "list wal/ - 1000")]
    sizes = {words[0]: int(words[2].split("=")[1]) for words in found}
    return [key for key in sorted(sizes) if sizes[key] > min(sizes.values())]


def objects(store):
    """Lists the store without a probe's scratch objects, which a refused start may cut short."""
    return [line for line in tool(store, "list - - 1000") if not line.startswith("probe/")]


def tree(store):
    return sorted((place, name, os.stat(os.path.join(place, name)).st_mtime_ns)
                  for place, _, names in os.walk(store.path) for name in names
                  if not place.endswith(("/probe+", "/.tmp")))


def verified(store):
    """Runs t4 verify.  Returns (status, output)."""
    run = subprocess.run([t4test.T4.binary, "verify", "--deep", "--object-store=" + store.plain_url] +
                         ["--plugin-option=" + setting for setting in store.settings],
                         stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                         env=dict(os.environ, **store.environment))
    return run.returncode, run.stdout


def filled(store, keys, kill=False):
    """Writes one segment per key, then discards the server and its disk."""
    with server(store, "--leadership-lease=1s") as instance:
        instance.start()
        put(instance, *keys)
        instance.kill() if kill else instance.stop()


def newest_lost(store, count):
    """The newest segments are lost after a clean stop, and a server with an empty disk notices."""
    filled(store, [b"a", b"b", b"c", b"d"])
    lost = segments(store)[-count:]
    tool(store, "remove " + " ".join(lost))
    before = objects(store)
    code, text = verified(store)
    TAP.ok(code == 1 and "leader-lock" in text, "%s: t4 verify finds it" % store.name, text)
    with server(store) as instance:
        refused(instance, "%s: without its newest %d segments a store is refused" % (store.name, count),
                "has lost a part of the log", lost[0], "entry 4, revision 5", "t4 recover")
        TAP.equal(objects(store), before, "%s: and nothing there changes" % store.name)
        instance.options.append("--accept-loss")
        instance.start()
        revision, found = state(instance)
        TAP.ok(revision > GAP and sorted(found) == [b"a", b"b", b"c", b"d"][:4 - count],
               "%s: with the flag it continues above all issued revisions" % store.name, revision, found)
        put(instance, b"e")
        instance.kill()
    with server(store, "--take-over-now") as instance:
        instance.start()
        TAP.equal(state(instance)[0], revision + 1, "%s: the next start is an ordinary one" % store.name)
        instance.stop()
    code, text = verified(store)
    TAP.equal(code, 0, "%s: t4 verify finds nothing wrong" % store.name)


def own_disk(store):
    """The server's own log has what the store has lost."""
    with server(store) as instance:
        instance.start()
        put(instance, b"a", b"b", b"c")
        instance.kill()
        tool(store, "remove " + segments(store)[-1])
        instance.start()
        TAP.equal(state(instance)[0], 4, "a killed server uploads the newest segment again")
        instance.stop()
        lost = segments(store)[-2:]
        tool(store, "remove " + " ".join(lost))
        instance.start()
        want = (4, {b"a": 2, b"b": 3, b"c": 4})
        TAP.equal(state(instance), want, "so does a stopped one, without a flag")
        instance.kill()
    with server(store, "--take-over-now") as instance:
        instance.start()
        TAP.equal(state(instance), want, "so that nothing is lost")
        instance.stop()
    TAP.equal(verified(store)[0], 0, "and t4 verify finds nothing wrong")


def log_tree(store):
    """Everything except the lock, which a waiting server writes to ask whether the holder is alive."""
    return [entry for entry in tree(store) if entry[1] != "leader-lock"]


def middle_lost(store):
    """A segment in the middle is lost after a kill, and later comes back."""
    keys = [b"%02d" % number for number in range(12)]
    filled(store, keys, kill=True)
    lost = segments(store)[1]
    path = os.path.join(store.path, "wal+", lost[4:])
    os.rename(path, path + "%away")
    before = log_tree(store)
    with server(store) as instance:
        refused(instance, "without a segment in the middle a store is refused", lost,
                "was written after it")
        TAP.ok(verified(store)[0] == 1 and lost in verified(store)[1], "t4 verify names it")
        TAP.equal(log_tree(store), before, "and nothing there changes")
        os.rename(path + "%away", path)
        instance.start()
        TAP.equal(sorted(state(instance)[1]), keys, "with the segment back everything is there")
        instance.kill()
        os.unlink(path)
    with server(store, "--accept-loss", "--take-over-now") as instance:
        instance.start()
        revision, found = state(instance)
        TAP.ok(revision > GAP and list(found) == keys[:1], "or it continues with the entries before the gap",
               revision, found)
        load = Load(instance.address, "since")
        TAP.ok(load.wait(200), "and its writes get past the segments after the gap")
        instance.kill()
        load.join()
    with server(store, "--take-over-now") as instance:
        instance.start()
        client = etcdclient.Client(instance.address)
        TAP.equal(load.missing(client), [], "which survive later starts")
        client.close()
        instance.stop()
    TAP.equal(verified(store)[0], 0, "t4 verify finds nothing wrong")


def t4(line):
    done = subprocess.run([t4test.T4.binary, *line.split()], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120)
    return done.returncode, done.stdout


def readers(store):
    """No command takes the state before a gap for the newest, whichever witness is left."""
    for name, kill, gap in (("a later segment", True, slice(2, 3)), ("the lock", False, slice(2, None))):
        shutil.rmtree(store.path, ignore_errors=True)
        filled(store, [b"k%d" % number for number in range(4)], kill=kill)
        url, lost = store.plain_url, segments(store)[gap]
        for key in lost:
            os.unlink(os.path.join(store.path, "wal+", key[4:]))
        with tempfile.TemporaryDirectory() as folder:
            for line in (f"restore --from={url} --into=file://{folder}/copy", f"restore --from={url} --data-dir={folder}/data",
                         *(f"{words} --object-store={url}" for words in ("branch fork side", "inspect get k0", "log", "wal export"))):
                status, out = t4(line)
                TAP.ok(status == 1 and lost[0] in out and "revision 3" in out, "t4 %s reports a gap that %s shows" % (line.split("=")[0], name), out)
            TAP.equal(t4(f"restore --from={url} --into=file://{folder}/copy --to=3 --with-users")[0], 0, "the state before the gap can be copied")
            TAP.ok("k1" in t4(f"inspect get k1 --object-store=file://{folder}/copy")[1], "and the copy has its keys")


def readers_without_a_gap(store):
    """A wrong 404 is no gap, nor is a slot that a running leader fills meanwhile."""
    with server(store) as instance:
        put(instance.start(), b"a", b"b", b"c", b"d")
        whole = t4("inspect get d --object-store=" + store.plain_url)
        with DirStore() as link:
            link.plain_url = store.plain_url
            key = segments(store)[1]
            path = Path(store.path, "wal+", key[4:])
            away = path.rename(Path(link.folder, "away"))
            link.control("hold list wal/")
            with concurrent.futures.ThreadPoolExecutor() as pool:
                reader = pool.submit(t4, "inspect get d " + " ".join(link.options()))
                missed = until(lambda: f"get {key} NOTFOUND" in link.requests() or reader.done())
                away.rename(path)
                link.control()
            TAP.ok(missed and whole[0] == 0 and reader.result() == whole, "a reader goes on if the missing segment appears", reader.result())
        load = Load(instance.address, "busy")
        load.wait(20)
        results = {t4("inspect get d --object-store=" + store.plain_url) for _ in range(5)}
        instance.kill()
        load.join()
        TAP.equal(results | {t4("inspect get d --object-store=" + store.plain_url)}, {whole}, "and finds no gap under load, or after a kill")


def below_a_checkpoint(store):
    """A checkpoint's data survives the loss of the log that it was built from."""
    with server(store, "--checkpoint-interval=100ms") as instance:
        instance.start()
        put(instance, b"a", b"b", b"c")
        TAP.ok(until(lambda: metric(instance, "t4_checkpoint_index") == 3), "a checkpoint is made")
        put(instance, b"d")
        instance.kill()
    tool(store, "remove " + segments(store)[1])
    with server(store, "--take-over-now") as instance:
        TAP.equal(state(instance.start())[0], 5, "an empty disk starts past a gap below the newest checkpoint")
        instance.stop()
        instance.options.append("--accept-loss")
        instance.start()
        TAP.equal(state(instance), (5, {b"a": 2, b"b": 3, b"c": 4, b"d": 5}),
                  "the flag gives up that history at once, and loses no write")
        instance.stop()
    code, text = verified(store)
    TAP.equal((code, text if code else ""), (0, ""), "t4 verify finds nothing wrong")


def archive_lost(store):
    """Only a disk that is far behind needs the lost archive."""
    often = ("--checkpoint-interval=100ms", "--checkpoint-bytes=64KiB")
    with server(store) as behind, server(store, *often) as instance:
        behind.start()
        put(behind, b"a")
        behind.stop()
        instance.start()
        load = Load(instance.address, "load")
        load.slow_down_after(400)  # the checkpointer has a low priority
        TAP.ok(until(lambda: metric(instance, "t4_checkpoint_archives_total") > 0),
               "a part of the log is archived")
        load.finish()
        instance.stop()
        archives = [line.split(" ")[0] for line in tool(store, "list log/ - 1000")]
        tool(store, "remove " + " ".join(archives))
        code, text = verified(store)
        TAP.ok(code == 1 and "log/" in text, "without it t4 verify says so", text)
        instance.start()
        newest = put(instance, b"new")[0]
        TAP.ok(until(lambda: metric(instance, "t4_checkpoint_index") >= newest - 1),
               "the server that led last starts, and makes a checkpoint")
        instance.stop()
        behind.start()
        client = etcdclient.Client(behind.address)
        TAP.equal(load.missing(client), [], "with which a disk from before the archive has everything")
        client.close()


def built_in_store():
    with t4test.T4() as instance:
        instance.start()
        put(instance, b"a", b"b")
        instance.stop()
        slots = os.path.join(instance.data_dir, "store", "wal+")
        os.unlink(os.path.join(slots, max(os.listdir(slots))))
        instance.start()
        TAP.equal(state(instance), (3, {b"a": 2, b"b": 3}), "the log restores the lost segment of a built-in store")


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    with DirStore() as store:
        disk_set_back(store)
    with DirStore() as store:
        disk_from_before_a_start(store)
    for kind, count in ((DirStore, 1), (S3Store, 2)):
        with kind() as store:
            newest_lost(store, count)
    built_in_store()
    for part in (log_behind_the_checkpoint, own_disk, middle_lost, readers, readers_without_a_gap, below_a_checkpoint, archive_lost):
        with DirStore() as store:
            part(store)
    TAP.done()


main()
