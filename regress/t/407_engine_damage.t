#!/usr/bin/env python3
"""407_engine_damage.t - a bit that flips in the storage engine's file never reaches a client.

We damage keys and values in a stopped server's file. A read of such a record gets an error or no
response, never wrong bytes. The server exits, and the next start rebuilds the engine from the
log and the object store. The same must hold for a file of garbage, for the engine's own state
record, for its stored counts, for LMDB's own bytes, and when a compaction finds the damage.
A start finds the damage in the pages that it reads, and rebuilds the engine at once.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import os
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from lmdbfile import EngineFile  # noqa: E402
from storetest import metric, until  # noqa: E402

TAP = t4test.Tap()
# Values have 100 kB, so many keys fill a memtable, which has 8 MiB with this limit.
FEW, MANY = 40, 95
LITTLE_MEMORY = "--memory-limit=256MiB"
NO_SWEEP = "--engine-check-interval=0"  # or it would find the damage first


def client_of(instance):
    import etcdclient
    return etcdclient.Client(instance.address)


def value_of(number):
    return b"value-%06d-" % number + b"x" * 100000


def fill(instance, keys):
    """Writes the keys, and waits until the first 35 are in the engine's file."""
    import etcdclient
    client = client_of(instance)
    for number in range(keys):
        client.put(b"key/%06d" % number, value_of(number))
    if keys == FEW:  # they do not fill a memtable
        client.call("Maintenance/Defragment", etcdclient.api.DefragmentRequest())  # flushes first
    TAP.ok(until(lambda: metric(instance, "t4_engine_flushed_index") > 35), "keys are in the engine")
    client.close()
    instance.stop()


def engine_file(instance):
    return os.path.join(instance.data_dir, "engine", "data.mdb")


def flip(instance, needle):
    """Flips a bit in every copy of these bytes."""
    with open(engine_file(instance), "r+b") as file:
        content = file.read()
        at, found = content.find(needle), 0
        while at >= 0:
            file.seek(at + len(needle) - 1)
            file.write(bytes([content[at + len(needle) - 1] ^ 1]))
            found += 1
            at = content.find(needle, at + 1)
    return found


def read_all(client, keys):
    """For each key: whether its value is correct, or the error."""
    import etcdclient
    answers = {}
    for number in range(keys):
        try:
            found = client.range(b"key/%06d" % number)
            answers[number] = [kv.value for kv in found.kvs] == [value_of(number)]
        except etcdclient.grpc.RpcError as error:
            answers[number] = error.code().name
            break
    return answers


def whole_again(instance, keys, name, text):
    instance.start()
    client = client_of(instance)
    TAP.equal(read_all(client, keys), dict.fromkeys(range(keys), True), name + ": all of it is back")
    TAP.ok(text in instance.log(), "and the log says why", instance.log()[-2000:])
    TAP.ok(not os.path.exists(os.path.join(instance.data_dir, "engine-damaged")),
           "the mark is gone")
    client.close()
    instance.stop()


def by_a_read(name, needle, ask):
    import etcdclient
    with t4test.T4([NO_SWEEP]) as instance:
        instance.start()
        fill(instance, FEW)
        TAP.ok(flip(instance, needle) > 0, name + " is damaged")
        instance.start()
        client = client_of(instance)
        try:
            answer = ask(client)
            TAP.ok(False, "a read of it is not answered", answer)
        except etcdclient.grpc.RpcError as error:
            TAP.ok(error.code().name in ("DATA_LOSS", "UNAVAILABLE"), "a read of it fails",
                   error.code().name)
        TAP.equal(instance.wait(), 1, "the server ends")
        TAP.ok("a record of the storage engine" in instance.log(), "and says why")
        client.close()
        whole_again(instance, FEW, name, "was found damaged")


def by_compaction():
    with t4test.T4([NO_SWEEP]) as instance:
        instance.start()
        client_of(instance).put(b"key/000027", b"older")
        fill(instance, FEW)
        TAP.ok(flip(instance, value_of(27)) > 0, "a value that replaces an older one is damaged")
        instance.start()
        client = client_of(instance)
        try:
            client.compact(client.range(b"key/000001").header.revision, physical=True)
        except Exception:  # the server ends before it answers
            pass
        TAP.equal(instance.wait(), 1, "compaction finds it")
        client.close()
        whole_again(instance, FEW, "compaction", "was found damaged")


def at_start(name, damage):
    with t4test.T4([NO_SWEEP, LITTLE_MEMORY]) as instance:
        instance.start()
        fill(instance, MANY)
        damage(instance)
        whole_again(instance, MANY, name, "the storage engine is damaged")


def no_engine(instance):
    with open(engine_file(instance), "r+b") as file:
        file.write(b"\xff" * 8192)


def wrong_root():
    """The root of an empty tree is all ones."""
    with t4test.T4([NO_SWEEP]) as instance:
        instance.start().stop()
        TAP.ok(flip(instance, b"keys" + bytes(40) + b"\xff" * 4) > 0, "found")
        whole_again(instance, 0, "a page number", "the storage engine is damaged")


SMALL = {b"/k/%04d" % i: b"alice" for i in range(3000)}


def xor(kind, prefix, offset, bit):
    """Returns a function that damages the first bytes of that kind whose key has the prefix."""
    def damage(data):
        data[next(s.start for s in EngineFile(bytes(data)).spans[kind] if s.key.startswith(prefix)) + offset] ^= bit
    return damage


def drop_record(data):
    """Removes a leaf's last record without a trace, as if the disk had lost the page's last write."""
    page = next(s.start for s in EngineFile(bytes(data)).spans["leaf headers"] if s.key.startswith(b"k/k/15"))
    words = memoryview(data)[page:].cast("H")
    words[6] -= 2
    words[7] = words[words[6] // 2 - 1]


def hidden_keys():
    from diskfault import error_of
    from etcdclient import api

    def get(client):
        return client.range(b"/k/2500")

    def list_all(client):
        return client.range(b"/k/", b"/k0")

    def create(client):
        return client.txn(compare=[api.Compare(key=b"/k/2500", target="CREATE", create_revision=0)],
                          success=[api.RequestOp(request_put={"key": b"/k/2500", "value": b"bob"})])

    def defragment(client):
        return client.call("Maintenance/Defragment", api.DefragmentRequest())

    def snapshot(client):
        return list(client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", timeout=60))

    def has_stored_counts():
        before = metric(instance, "t4_counted_keys_total")
        client_of(instance).range(b"/k/", b"/k0", count_only=True)
        return metric(instance, "t4_counted_keys_total") - before < len(SMALL) / 3

    def restart(damage):
        defragment(client_of(instance))  # it moves the keys into the file
        assert until(has_stored_counts)
        instance.stop()
        data = bytearray(Path(engine_file(instance)).read_bytes())
        damage(data)
        Path(engine_file(instance)).write_bytes(data)
        os.truncate(instance.log_path, 0)
        instance.start(wait=False)
        until(lambda: not instance.running() or " ready " in instance.log())
        return client_of(instance)

    def is_whole():
        return {kv.key: kv.value for kv in list_all(client_of(instance)).kvs} == SMALL

    record = b"k/k/2500"
    with t4test.T4([NO_SWEEP]).start() as instance:
        puts = [api.RequestOp(request_put={"key": key, "value": value}) for key, value in SMALL.items()]
        for i in range(0, len(puts), 100):
            client_of(instance).txn(success=puts[i:i + 100])
        for i in range(3):  # a start would examine all of a small file
            client_of(instance).put(b"large/%d" % i, bytes(1000000))
        for name, damage, ask in [("a get of a key that has become the next", xor("leaf keys", record, 7, 1), get),
                                  ("its creation", xor("leaf keys", record, 7, 1), create),
                                  ("a list that a key would end", xor("leaf keys", record, 0, 4), list_all),
                                  ("a snapshot that it would end", xor("leaf keys", record, 0, 4), snapshot),
                                  ("a get with a wrong stamp", xor("leaf keys", record, 17, 1), get),
                                  ("a get of a value that reaches beyond the file", xor("node headers", record, 3, 0x40), get),
                                  ("a defragmentation", xor("leaf keys", record, 17, 1), defragment),
                                  ("a snapshot with fewer keys than were counted", drop_record, snapshot)]:
            failure = error_of(functools.partial(ask, restart(damage)))
            TAP.ok(failure and instance.wait() == 1 and instance.start() and is_whole(),
                   name + " fails, and the next start rebuilds the engine", instance.log_tail())
        TAP.ok(restart(xor("list of tables", b"keys", 4 + 20, 1)).status().dbSizeInUse < 2 ** 30 and is_whole() and
               "is damaged" in instance.log(), "a start finds a counter of pages that says 16 TiB", instance.log_tail())


def memory_fault():
    """As when the disk cannot read a page of the map."""
    from diskfault import error_of
    on_purpose = {name: os.environ.get(name, "") + ":handle_segv=0:handle_sigbus=0"
                  for name in ("ASAN_OPTIONS", "TSAN_OPTIONS", "UBSAN_OPTIONS")}
    with t4test.T4([NO_SWEEP], on_purpose) as instance:
        fill(instance.start(), FEW)
        client = client_of(instance.start())
        os.truncate(engine_file(instance), 0)
        error_of(lambda: client.range(b"key/000017"))
        client.close()
        TAP.ok(instance.wait() < 0, "an unreadable page: the server ends by a memory fault")
        whole_again(instance, FEW, "an unreadable page", "ended by a memory fault")


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    by_a_read("a value", value_of(17), lambda client: client.range(b"key/000017"))
    by_a_read("a value in a range", value_of(17),
              lambda client: client.range(b"key/", b"key0"))
    hidden_keys()
    by_compaction()
    at_start("the counts", lambda instance: TAP.ok(flip(instance, b"\1counts\1") > 0, "found"))
    at_start("no engine's file", no_engine)
    at_start("the state", lambda instance: TAP.ok(flip(instance, b"\1state") > 0, "found"))
    wrong_root()
    memory_fault()
    TAP.done()


main()
