#!/usr/bin/env python3
"""405_hydration.t - an empty disk answers at once: checkpoints, lazy hydration, lost engines.

While the store withholds every checkpoint file, the server must start, lead, read the log's
tail, write and keep its leases. A read that needs the checkpoint waits until the store responds.
Hydration resumes after a kill. A missing or damaged file is rebuilt from the log, byte for byte.
If the log is gone too, only that file's keys fail. A deleted engine, log or both come back from
the newest checkpoint and the log after it.

SPDX-License-Identifier: Apache-2.0
"""

import atexit
import copy
import functools
import os
import random
import shutil
import subprocess
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from storetest import DirStore, metric, server, status_page, until  # noqa: E402

TAP = t4test.Tap()
KEYS = 12000
OFTEN = ["--checkpoint-interval=1s", "--checkpoint-bytes=1MiB"]
NEVER = ["--checkpoint-interval=1h", "--checkpoint-bytes=1GiB"]


def client_of(instance):
    import etcdclient
    return etcdclient.Client(instance.address)


def key_of(number):
    return b"base/%06d" % number


def reading(client, key, range_end=b"", **fields):
    import etcdclient
    return client.call("KV/Range", etcdclient.api.RangeRequest(key=key, range_end=range_end,
                                                               **fields), timeout=120)


class Content:
    """What was written, as {key: (value, mod_revision, version)}."""

    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.keys = {}

    def write(self, client, keys, most=100):
        """Puts the keys in transactions of at most `most` keys."""
        import etcdclient
        api = etcdclient.api
        keys = list(keys)
        for start in range(0, len(keys), most):
            some = keys[start:start + most]
            values = [self.chance.randbytes(self.chance.randrange(200, 1200)) for _ in some]
            answer = client.txn(success=[
                api.RequestOp(request_put=api.PutRequest(key=key, value=value))
                for key, value in zip(some, values)])
            for key, value in zip(some, values):
                version = self.keys[key][2] + 1 if key in self.keys else 1
                self.keys[key] = (value, answer.header.revision, version)

    def delete(self, client, key):
        client.delete(key)
        self.keys.pop(key, None)

    def wrong(self, client, keys=None):
        """Returns the keys that differ from what was written, including unexpected ones."""
        if keys is not None:
            found = {}
            for key in keys:
                for kv in reading(client, key).kvs:
                    found[kv.key] = (kv.value, kv.mod_revision, kv.version)
            return [key for key in keys if found.get(key) != self.keys.get(key)]
        found, key = {}, b"\0"
        while True:
            page = reading(client, key, b"\0", limit=1000)
            found.update({kv.key: (kv.value, kv.mod_revision, kv.version) for kv in page.kvs})
            if not page.more:
                break
            key = page.kvs[-1].key + b"\0"
        return [key for key in set(found) | set(self.keys) if found.get(key) != self.keys.get(key)]


def hydrated(instance):
    return status_page(instance).get("hydrated") is True


def checkpointed(instance, revision):
    return until(lambda: metric(instance, "t4_checkpoint_revision") >= revision)


def objects(store, kind):
    """Paths of all objects below a folder of the store."""
    found = []
    for folder, _, names in os.walk(store.path):
        if os.path.relpath(folder, store.path).split(os.sep)[0].rstrip("+") == kind:
            found += [os.path.join(folder, name) for name in names]
    return sorted(found)


def make_checkpoint(store, instance, content):
    """Restarts the server to make exactly one checkpoint, so timing cannot change the files."""
    instance.stop()
    never = instance.options
    instance.options = [o for o in never if o not in NEVER] + ["--checkpoint-interval=100ms"]
    newest = max(revision for _, revision, _ in content.keys.values())
    TAP.ok(checkpointed(instance.start(), newest), "a checkpoint has all of it")
    instance.stop()
    # The next write may start a fold, whose objects belong to no checkpoint yet.
    content.files, content.runs = objects(store, "sst"), objects(store, "run")
    instance.options = never
    instance.start()


@functools.cache
def template():
    """The store of a killed server, and its content: a checkpoint of all base keys, and a log tail after it."""
    store, content = DirStore(), Content(1)
    atexit.register(store.close)
    with server(store, "--take-over-now", *NEVER) as instance:
        instance.start()
        client = client_of(instance)
        content.lease = client.lease_grant(3600).ID
        content.write(client, [key_of(n) for n in range(KEYS // 8)])
        client.close()
        make_checkpoint(store, instance, content)  # some cases need an older checkpoint too
        client = client_of(instance)
        content.write(client, [key_of(n) for n in range(KEYS // 8, KEYS)])
        content.write(client, [key_of(n) for n in range(0, KEYS, 7)])
        for number in range(0, KEYS, 100):
            content.delete(client, key_of(number))
        client.put(b"leased", b"x", lease=content.lease)
        revision = client.range(b"leased").header.revision
        content.keys[b"leased"] = (b"x", revision, 1)
        client.close()
        make_checkpoint(store, instance, content)
        client = client_of(instance)
        content.write(client, [b"tail/%03d" % n for n in range(50)])
        content.write(client, [key_of(8), key_of(15)])
        client.close()
        instance.kill()
    return store, content


def fill(store):
    """Copies the template into the store, and returns its content."""
    original, content = template()
    shutil.copytree(original.path, store.path)
    content = copy.copy(content)
    content.keys = dict(content.keys)
    content.files, content.runs = ([path.replace(original.path, store.path) for path in paths]
                                   for paths in (content.files, content.runs))
    return content


def held_back():
    import etcdclient
    with DirStore() as store:
        content = fill(store)
        TAP.ok(len(objects(store, "sst")) >= 3, "the checkpoint has several files", objects(store, "sst"))
        with server(store, "--take-over-now", *NEVER) as instance:
            store.control("hold get sst/")
            before = len(store.requests())
            instance.start()
            client = client_of(instance)
            tail = client.prefix(b"tail/")
            TAP.equal(({kv.key: (kv.value, kv.mod_revision, kv.version) for kv in tail.kvs},
                       tail.count),
                      ({k: v for k, v in content.keys.items() if k.startswith(b"tail/")}, 50),
                      "no file can be read: it leads and lists what the log's tail holds")
            TAP.equal(content.wrong(client, [key_of(8), key_of(15), b"tail/007"]), [],
                      "and reads it, with the versions that the checkpoint began")
            content.write(client, [b"tail/%03d" % n for n in range(40, 60)])
            TAP.equal(content.wrong(client, [b"tail/%03d" % n for n in range(60)]), [],
                      "and writes both existing and new keys")
            TAP.ok(client.time_to_live(content.lease).TTL > 3000, "leases are there")
            TAP.equal(status_page(instance)["hydrated"], False, "the status says that it is not hydrated")
            waiting = client.begin("KV/Range", etcdclient.api.RangeRequest(key=key_of(77)), timeout=60)
            putting = client.begin(
                "KV/Put", etcdclient.api.PutRequest(key=key_of(78), value=b"new"), timeout=60)
            ranging = client.begin(
                "KV/Range",
                etcdclient.api.RangeRequest(key=key_of(200), range_end=key_of(240)), timeout=60)
            TAP.equal([line for line in store.requests()[before:] if "get sst/" in line], [],
                      "nothing was read from a file")
            TAP.ok(not waiting.done() and not putting.done() and not ranging.done(),
                   "requests that need a file wait")
            store.control()
            TAP.equal([kv.value for kv in waiting.result().kvs], [content.keys[key_of(77)][0]],
                      "the read is answered once the store responds")
            revision = putting.result().header.revision
            content.keys[key_of(78)] = (b"new", revision, content.keys[key_of(78)][2] + 1)
            TAP.equal(ranging.result().count, 39, "and the range")
            TAP.ok(until(lambda: hydrated(instance)), "then all of it is fetched",
                   status_page(instance))
            TAP.equal(content.wrong(client), [], "and everything is as it was")
            TAP.equal(client.time_to_live(content.lease, keys=True).keys, [b"leased"],
                      "the keys of leases, too")
            client.lease_revoke(content.lease)
            content.keys.pop(b"leased")
            TAP.equal(content.wrong(client), [], "and a revoke deletes them")
            client.close()
            instance.stop()
        # A directory that has lost its engine, its log or both is as good as empty.
        with server(store, "--take-over-now", *NEVER) as instance:
            instance.start()
            for lost in (["engine"], ["wal"], ["engine", "wal"]):
                until(lambda: status_page(instance).get("hydrated") is not False)
                client = client_of(instance)
                content.write(client, [b"again/%s" % "+".join(lost).encode()])
                client.close()
                instance.kill()
                for name in lost:
                    shutil.rmtree(os.path.join(instance.data_dir, name))
                instance.start()
                client = client_of(instance)
                TAP.equal(content.wrong(client), [], "%s deleted: everything comes back"
                          % " and ".join(lost))
                client.close()
            instance.stop()


def over_the_quota():
    """No compaction runs while a checkpoint is loading, so a write must not wait for one."""
    import etcdclient
    with DirStore() as store:
        fill(store)
        with server(store, "--take-over-now", "--quota-backend-bytes=1048576", *NEVER) as instance:
            store.control("hold get sst/")
            client = client_of(instance.start())
            client.compact(client.range(b"tail/000").header.revision)
            put = client.begin("KV/Put", etcdclient.api.PutRequest(key=b"tail/000", value=bytes(1 << 20)),
                               timeout=20)
            TAP.equal(put.code().name, "RESOURCE_EXHAUSTED",
                      "a write over the quota is refused while no file can be read")
            store.control()
            client.close()
            instance.stop()


def killed():
    """Kills the server repeatedly during hydration."""
    chance = random.Random(3)
    with DirStore() as store:
        content = fill(store)
        with server(store, "--take-over-now", *NEVER) as instance:
            store.control("latency 30")
            for number in range(5):
                instance.start()
                client = client_of(instance)
                some = [key_of(chance.randrange(KEYS)) for _ in range(6)]
                TAP.equal(content.wrong(client, some), [], "life %d: single reads" % number)
                content.write(client, [chance.choice(some), b"life/%d" % number])
                client.close()
                instance.kill()
            store.control()
            instance.start()
            TAP.ok(until(lambda: status_page(instance).get("hydrated") is not False), "hydration finishes")
            client = client_of(instance)
            TAP.equal(content.wrong(client), [], "everything is there")
            client.close()
            instance.stop()


def held_while_checkpoints_come_and_go():
    """Checkpoints continue while the engine hydrates from an older one, with almost no retention."""
    with DirStore() as store:
        content = fill(store)
        largest = largest_files(content)[-1]
        with server(store, "--take-over-now", "--checkpoint-interval=100ms", "--history-retention=0") as instance:
            store.control("hold get sst/" + os.path.basename(largest))
            instance.start()
            client = client_of(instance)
            for number in range(5):
                content.write(client, [b"round/%d" % number])
                TAP.ok(checkpointed(instance, content.keys[b"round/%d" % number][1]),
                       "checkpoint %d during hydration" % number)
            TAP.equal(status_page(instance)["hydrated"], False, "hydration is still running")
            TAP.ok(os.path.exists(largest), "what it needs is still there")
            store.control()
            TAP.ok(until(lambda: hydrated(instance)), "then it is complete")
            TAP.equal(content.wrong(client), [], "and nothing is missing")
            client.close()
            instance.stop()


def move_aside(store, paths):
    """Moves objects out of the store.  Returns a function that puts them back."""
    aside = os.path.join(store.folder, "aside")
    os.makedirs(aside)
    for number, path in enumerate(paths):
        os.rename(path, os.path.join(aside, str(number)))

    def back():
        for number, path in enumerate(paths):
            os.rename(os.path.join(aside, str(number)), path)
    return back


def body_of(path):
    """An object's content: its file without the 32-byte trailer."""
    with open(path, "rb") as file:
        return file.read()[:-32]


def largest_files(content):
    """The largest file of each checkpoint.  Whatever was folded, the newest checkpoint uses one."""
    return [max((path for path in content.files if path.endswith(index)), key=os.path.getsize)
            for index in sorted({path[-20:] for path in content.files})]


def forget_the_log(store):
    """Removes everything that could rebuild a file: older checkpoints and the start of the log."""
    checkpoints = sorted(objects(store, "checkpoint"), key=lambda path: path.split("-")[-1])
    archives = objects(store, "log")
    TAP.ok(archives, "the log's beginning is in archives")
    for path in checkpoints[:-1] + archives:
        os.remove(path)


def made_again():
    with DirStore() as store:
        content = fill(store)
        bodies = {path: body_of(path) for path in content.files}
        for number, path in enumerate(largest_files(content)):
            with open(path, "rb") as file:
                trailer = file.read()[-32:]
            os.remove(path)
            if number % 2:
                with open(path, "wb") as file:
                    file.write(bytes([bodies[path][0] ^ 1]) + bodies[path][1:] + trailer)
        with server(store, "--take-over-now", *NEVER) as instance:
            instance.start()
            client = client_of(instance)
            TAP.equal(content.wrong(client), [], "files are gone or damaged: nothing is missing")
            TAP.ok(until(lambda: hydrated(instance)), "and the disk is filled")
            TAP.ok("was rebuilt from the log" in instance.log(), "because they were rebuilt")
            named = [path for path in bodies if "sst/" + os.path.basename(path) in instance.log()]
            TAP.ok(named and all(body_of(path) == bodies[path] for path in named),
                   "byte for byte, and put back into the store", named)
            client.close()
            instance.stop()


def long_history():
    """One key has more versions than fit into a file."""
    with DirStore() as store:
        chance, values = random.Random(2), {}
        with server(store, "--take-over-now", *NEVER) as instance:
            client = client_of(instance.start())
            for _ in range(22):
                value = chance.randbytes(1_400_000)
                values[client.put(b"hot", value).header.revision] = value
            client.close()
            instance.stop()
            instance.options += ["--checkpoint-interval=100ms", "--scrub-interval=1s", "--scrub-rate=1GiB"]
            instance.options.remove(NEVER[0])
            assert checkpointed(instance.start(), max(values))
            sizes = {path: os.path.getsize(path) for path in objects(store, "sst")}
            TAP.ok(len(sizes) == 3 and max(sizes.values()) < 14 << 20, "a key's long history is split", sizes)
            for path in sizes:
                os.remove(path)
            TAP.ok(until(lambda: instance.log().count("rebuilt from the storage engine") == 3),
                   "the leader rebuilds each of those files")
            instance.stop()
        with server(store, "--take-over-now", *NEVER) as instance:
            client = client_of(instance.start())
            TAP.ok(all(reading(client, b"hot", revision=at).kvs[0].value == values[at] for at in values),
                   "an empty disk gets every version")
            client.close()
            instance.stop()


def lost_index():
    """The newest checkpoint has lost a run's index.  An older one and the log repair the store."""
    with DirStore() as store:
        content = fill(store)
        newest = max(path[-20:] for path in content.runs)
        for path in content.runs:
            if path.endswith(newest):
                os.remove(path)
        verify = [t4test.T4.binary, "verify", "--object-store=" + store.plain_url]
        TAP.equal(subprocess.run(verify, capture_output=True).returncode, 1,
                  "the newest checkpoint has lost an index")
        with server(store, "--take-over-now", *OFTEN) as instance:
            instance.start()
            client = client_of(instance)
            TAP.ok("beginning from an older one" in instance.log(), "the server starts from an older one")
            TAP.equal(content.wrong(client), [], "nothing is missing")
            content.write(client, [b"tail/more"])
            TAP.ok(until(lambda: "run index was missing or damaged, and was rebuilt" in instance.log()),
                   "and writes the index again")
            content.write(client, [b"tail/again"])
            TAP.ok(until(lambda: subprocess.run(verify, capture_output=True).returncode == 0),
                   "then the store is whole again")
            client.close()
            instance.stop()
        with server(store, "--take-over-now", *NEVER) as instance:
            instance.start()
            client = client_of(instance)
            TAP.equal(content.wrong(client), [], "and has everything")
            client.close()
            instance.stop()


def watched_below_the_log(client, content, keys):
    """Watches on available keys get their events, although the rest of the checkpoint never arrives."""
    wrong = []
    for key in keys[:20]:
        value, revision, _ = content.keys[key]
        stream = client.watch_stream()
        stream.created(key, start_revision=revision)
        events = stream.events(1)
        if [(e.kv.value, e.kv.mod_revision) for _, e in events] != [(value, revision)]:
            wrong.append(key)
        stream.cancel()
    TAP.equal((bool(keys), wrong), (True, []), "watches below the log wait for their own keys only")


def damaged():
    import etcdclient
    with DirStore() as store:
        content = fill(store)
        forget_the_log(store)
        victims = largest_files(content)
        back = move_aside(store, victims)
        # A synchronous server would refuse writes until the files are back.
        with server(store, "--take-over-now", "--wal-sync-upload=false", *NEVER) as instance:
            instance.start()
            client = client_of(instance)
            failed, good, fine = [], [], []
            for number in range(3, KEYS, 53):
                try:
                    found = reading(client, key_of(number))
                    good.append([kv.value for kv in found.kvs] ==
                                [content.keys[key][0] for key in [key_of(number)]
                                 if key in content.keys])
                    fine += [key_of(number)] if found.kvs else []
                except etcdclient.grpc.RpcError as error:
                    failed.append((error.code().name, error.details()))
            TAP.ok(failed and good and all(good), "files are gone, and what they were made of: some "
                   "keys fail, others do not", len(failed), len(good))
            TAP.equal(set(failed), {("DATA_LOSS", "t4: an object of the checkpoint is missing or "
                                     "damaged; the server's log names it")}, "with an error")
            TAP.ok(any("the object sst/" + os.path.basename(path) in instance.log()
                       for path in victims) and "is missing" in instance.log(),
                   "and the log names it", victims)
            content.write(client, [b"tail/more"])
            TAP.equal(content.wrong(client, [b"tail/more", b"tail/003"]), [], "writes go on")
            watched_below_the_log(client, content, fine)
            back()
            TAP.equal(content.wrong(client), [], "with the files back all of it is there")
            client.close()
            instance.stop()


def reads_during_replay():
    """The log has a newer version of the key, which reads cannot see until the replay is over."""
    import etcdclient
    with DirStore() as store, server(store, *NEVER) as reader:
        with server(store, "--checkpoint-interval=100ms") as first:
            assert checkpointed(first.start(), client_of(first).put(b"k", b"old").header.revision)
            first.stop()
        store.control("hold get sst/")
        reader.start().stop()
        store.control()
        with server(store, *NEVER) as other:
            client = client_of(other.start())
            client.put(b"k", b"new")
            for batch in range(200):
                request = etcdclient.api.TxnRequest()
                for n in range(128):
                    request.success.add().request_put.key = b"%d/%d" % (batch, n)
                client.call("KV/Txn", request)
            other.kill()
        store.control("hold get sst/", "hold get leader-lock")
        reader.options.append("--take-over-now")
        reader.start(wait=False)
        assert until(lambda: "serving reads only" in reader.log())
        client, gets = client_of(reader), []
        client.status()
        store.control("hold get sst/")
        # One connection may have 512 waiting reads.
        while len(gets) < 500 and not any(get.done() for get in gets[-10:]):
            gets.append(client.begin("KV/Range", etcdclient.api.RangeRequest(key=b"k", serializable=True)))
            time.sleep(0.005)
        store.control()
        TAP.equal({get.result().count for get in gets}, {1}, "no get misses its key while the log is replayed")


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    reads_during_replay()
    held_back()
    over_the_quota()
    killed()
    held_while_checkpoints_come_and_go()
    made_again()
    long_history()
    lost_index()
    damaged()
    TAP.done()


main()
