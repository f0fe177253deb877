#!/usr/bin/python3
"""407_engine_damage.t - a bit that flips in the storage engine's file never reaches a client.

We damage keys and values in a stopped server's file. A read of such a record gets an error or no
response, never wrong bytes. The server exits, and the next start rebuilds the engine from the
log and the object store. The same must hold for a file of garbage, for the engine's own state
record, for its stored counts, and when a compaction finds the damage.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from storetest import metric, until  # noqa: E402

TAP = t4test.Tap()
# Values have 100 kB, so many keys fill a memtable.
FEW, MANY = 120, 380
NO_SWEEP = "--engine-check-interval=0"  # or it would find the damage first


def client_of(instance):
    import etcdclient
    return etcdclient.Client(instance.address)


def value_of(number):
    return b"value-%06d-" % number + b"x" * 100000


def fill(instance, keys):
    """Writes the keys, and waits until the first hundred are in the engine's file."""
    import etcdclient
    client = client_of(instance)
    for number in range(keys):
        client.put(b"key/%06d" % number, value_of(number))
    if keys == FEW:  # they do not fill a memtable
        client.call("Maintenance/Defragment", etcdclient.api.DefragmentRequest())  # flushes first
    TAP.ok(until(lambda: metric(instance, "t4_engine_flushed_index") > 100), "keys are in the engine")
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
        client_of(instance).put(b"key/000077", b"older")
        fill(instance, FEW)
        TAP.ok(flip(instance, value_of(77)) > 0, "a value that replaces an older one is damaged")
        instance.start()
        client = client_of(instance)
        try:
            client.compact(client.range(b"key/000001").header.revision, physical=True)
        except Exception:  # the server ends before it answers
            pass
        TAP.equal(instance.wait(), 1, "compaction finds it")
        client.close()
        whole_again(instance, FEW, "compaction", "was found damaged")


def in_the_counts():
    with t4test.T4([NO_SWEEP]) as instance:
        instance.start()
        fill(instance, FEW)
        TAP.ok(flip(instance, b"\1counts\1") > 0, "the head of the stored counts is damaged")
        instance.start(wait=False)
        TAP.equal(instance.wait(), 1, "the engine's thread finds it")
        whole_again(instance, FEW, "counts", "was found damaged")


def at_start(name, damage):
    with t4test.T4([NO_SWEEP]) as instance:
        instance.start()
        fill(instance, MANY)
        damage(instance)
        whole_again(instance, MANY, name, "the storage engine is damaged")


def no_engine(instance):
    with open(engine_file(instance), "r+b") as file:
        file.write(b"\xff" * 8192)


def wrong_root():
    """LMDB's own pages have no checksums. The root of an empty tree is all ones."""
    with t4test.T4([NO_SWEEP]) as instance:
        instance.start().stop()
        TAP.ok(flip(instance, b"keys" + bytes(40) + b"\xff" * 4) > 0, "found")
        whole_again(instance, 0, "a page number", "the storage engine is damaged")


def wrong_page():
    """The first value of each leaf then seems to reach far beyond the file."""
    on_purpose = {name: os.environ.get(name, "") + ":handle_segv=0:handle_sigbus=0"
                  for name in ("ASAN_OPTIONS", "TSAN_OPTIONS", "UBSAN_OPTIONS")}
    with t4test.T4([NO_SWEEP], on_purpose) as instance:
        fill(instance.start(), FEW)
        with open(engine_file(instance), "r+b") as file:
            content = bytearray(file.read())
            for page in range(8192, len(content), 4096):
                first = page + int.from_bytes(content[page + 16:page + 18], "little")
                if content[page + 10:page + 12] == b"\2\0" and content[first + 8:first + 13] == b"kkey/":
                    content[first + 3] ^= 0x40  # in the size of its value
                    content[first + 4] = 0  # which is no longer on other pages
            file.seek(0)
            file.write(content)
        client = client_of(instance.start())
        read_all(client, FEW)
        client.close()
        TAP.ok(instance.wait() < 0, "a page of the engine: the server ends by a memory fault")
        whole_again(instance, FEW, "a page of the engine", "ended by a memory fault")


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    by_a_read("a value", value_of(50), lambda client: client.range(b"key/000050"))
    by_a_read("a value in a range", value_of(50),
              lambda client: client.range(b"key/", b"key0"))
    by_a_read("a key", b"kkey/000050", lambda client: client.range(b"key/", b"key0"))
    by_a_read("a stamp", b"kkey/000050\0\1\xff", lambda client: client.range(b"key/", b"key0"))
    by_compaction()
    in_the_counts()
    at_start("no engine's file", no_engine)
    at_start("the state", lambda instance: TAP.ok(flip(instance, b"\1state") > 0, "found"))
    wrong_root()
    wrong_page()
    TAP.done()


main()
