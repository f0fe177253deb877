#!/usr/bin/env python3
"""409_counts.t - a page has its list's count without a scan: after a restart, on an empty disk, in a fork.

A metric tells how many keys the counts have visited. On the empty disk, the store withholds a file
from the middle of the list.

SPDX-License-Identifier: Apache-2.0
"""

import os
import random
import re
import sys
from contextlib import closing
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import t4test

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from calltest import PATIENT, Scripts  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from storetest import DirStore, metric, server, status_page, until  # noqa: E402
from upgrade import command, settle, unpack  # noqa: E402

KEYS, BATCH = 12000, 500
FEW = 2000  # the intervals at both ends, for the page and for the scrape that follows it
OPTIONS = ["--take-over-now", "--max-txn-ops=%d" % BATCH, "--checkpoint-bytes=1GiB", *PATIENT]
NEVER = "--checkpoint-interval=1h"
END = b"list0"


def key_of(number):
    return b"list/%06d" % number


class List:
    """The keys that exist."""

    def __init__(self):
        self.keys = set()
        self.revision = 0

    def put(self, client, numbers, value=b""):
        keys = [key_of(number) for number in numbers]
        for first in range(0, len(keys), BATCH):
            self.revision = client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=key, value=value))
                                                for key in keys[first:first + BATCH]]).header.revision
        self.keys.update(keys)

    def delete(self, client, numbers):
        keys = [key_of(number) for number in numbers]
        self.revision = client.txn(success=[api.RequestOp(request_delete_range=api.DeleteRangeRequest(key=key))
                                            for key in keys]).header.revision
        self.keys.difference_update(keys)

    def churn(self, instance, client, offset):
        """Deletes keys, creates some for good and some in passing, and recreates one in one revision."""
        self.delete(client, range(2 * offset, 2 * KEYS, 100))
        self.put(client, range(2 * offset + 1, 2 * KEYS, 50))
        self.delete(client, range(2 * offset + 1, 2 * KEYS, 150))
        self.put(client, range(2 * offset, 2 * KEYS, 300))
        Scripts(instance.address).run("m.recreate", key_of(KEYS + 40 + 2 * offset).decode())
        self.put(client, [2 * KEYS + offset])

    def page(self, first, end=END):
        keys = sorted(key for key in self.keys if first <= key < end)
        return keys[:10], len(keys)


def page(client, first, end=END, **fields):
    answer = client.range(first, end, limit=10, **fields)
    return [kv.key for kv in answer.kvs], answer.count


def cheap_page(instance, client, first, **fields):
    """Returns the page, and whether its count has visited only few keys."""
    before = metric(instance, "t4_counted_keys_total")
    answer = page(client, first, **fields)
    return answer, metric(instance, "t4_counted_keys_total") - before < FEW


def restart(instance, option):
    instance.stop()
    instance.options[-1] = option
    return Client(instance.start().address)


def checkpoint(instance, content):
    """Makes exactly one, so that timing cannot change the files."""
    client = restart(instance, "--checkpoint-interval=100ms")
    assert until(lambda: metric(instance, "t4_checkpoint_revision") >= content.revision)
    # A flush follows the checkpoint, and the counts follow the flush.
    assert until(lambda: metric(instance, "t4_engine_flushed_index") >= metric(instance, "t4_checkpoint_index"))
    assert until(lambda: cheap_page(instance, client, b"list/")[1])
    client.close()
    return restart(instance, NEVER)


def after_restarts(store, content):
    with server(store, *OPTIONS) as instance:
        instance.options.append(NEVER)
        client = Client(instance.start().address)
        Scripts(instance.address).load("m", 'function recreate(key) kv.delete(key) kv.put(key, "") end')
        content.put(client, random.Random(1).sample(range(0, 2 * KEYS, 2), KEYS), bytes(2500))
        TAP.ok(until(lambda: cheap_page(instance, client, b"list/") == (content.page(b"list/"), True)),
               "after a bulk load, the first page has its count without a scan")
        client = checkpoint(instance, content)
        TAP.equal(cheap_page(instance, client, b"list/"), (content.page(b"list/"), True), "also after a restart")

        pinned, later = content.revision, content.page(key_of(777))
        content.churn(instance, client, 0)
        client.call("Maintenance/Defragment", api.DefragmentRequest())  # flushes the memtables
        client = restart(instance, NEVER)
        TAP.equal(cheap_page(instance, client, key_of(777), revision=pinned), (later, True),
                  "and so has a later page, at a revision before changes all over the list")
        client.compact(content.revision)
        client = checkpoint(instance, content)
        content.churn(instance, client, 1)
        instance.kill()


def middle_file(store):
    """Returns the name of the file of the base that has the key at three fifths of the list."""
    for path in Path(store.path).glob("sst*/**/*"):
        # The file's index is not compressed, and its keys have this terminator.
        numbers = [int(n) for n in re.findall(rb"klist/(\d{6})\x00\x01", path.read_bytes())] if path.is_file() else []
        if numbers and 0 < min(numbers) <= KEYS * 6 // 5 <= max(numbers) < KEYS * 19 // 10:
            return re.search(r"[0-9a-f]{32}", path.name)[0]
    raise AssertionError("no such file")


def on_an_empty_disk(store, content):
    with server(store, *OPTIONS, NEVER) as instance:
        store.control("hold get sst/")
        client = Client(instance.start().address)
        TAP.equal(client.prefix(b"list/", count_only=True).count, len(content.keys),
                  "on an empty disk, the count of a whole list needs no file of the checkpoint")
        store.control("hold get sst/" + middle_file(store))
        TAP.equal(page(client, b"list/"), content.page(b"list/"), "the first page does not need the middle of the list")
        pinned, later = content.revision, content.page(key_of(777), key_of(2 * KEYS - 99))
        content.put(client, [779, 781])
        content.delete(client, [778])
        TAP.equal(page(client, key_of(777), key_of(2 * KEYS - 99), revision=pinned), later,
                  "nor does a later one, in the past, with both ends inside files")
        TAP.equal(page(client, key_of(777)), content.page(key_of(777)), "new writes count")
        TAP.equal(status_page(instance)["hydrated"], False, "all that while the file is withheld")
        store.control()
        assert until(lambda: status_page(instance)["hydrated"])
        TAP.ok(until(lambda: cheap_page(instance, client, b"list/") == (content.page(b"list/"), True)),
               "the filled engine has its own counts")


def count_without_files(store, *options):
    with server(store, *OPTIONS, NEVER, *options) as instance:
        store.control("hold get sst/")
        with closing(Client(instance.start().address)) as client:
            count = client.prefix(b"list/", count_only=True).count
        store.control()
        return count


def forks_and_restores(store, content):
    """Each makes a checkpoint of its own, here for a moment between two checkpoints."""
    with server(store, *OPTIONS, NEVER) as instance, closing(Client(instance.start().address)) as client:
        there = ["--endpoints=" + instance.address, "--command-timeout=50s"]
        content.delete(client, range(8, 2 * KEYS, 200))
        revision, count = content.revision, len(content.keys)
        content.put(client, range(3 * KEYS, 3 * KEYS + 77))
        for words in (["branch", "fork", "side"], ["restore", "--in-place", "--to-revision=%d" % revision]):
            done = command(*words, *there)
            assert done.returncode == 0, done.stderr
        TAP.equal(page(client, b"list/")[1], count, "after a restore in place, the count is that of its moment")
    TAP.equal(count_without_files(store), count, "and an empty disk needs no file for it")
    TAP.equal(count_without_files(store, "--branch=side"), len(content.keys), "nor does a fork")


def stored():
    archive = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "upgrade", "counts4.tar.xz")
    with t4test.T4() as instance:
        before = unpack(archive, instance)["kvs"]
        settle(instance)
        done = command("verify", "--deep", "--data-dir", instance.data_dir)
        TAP.ok(done.returncode == 0, "the counts of a stored database pass the verification", done.stdout)
        client = Client(instance.start().address)
        TAP.equal({at: client.range(b"key/", b"key0", revision=int(at), count_only=True).count for at in before},
                  {at: len(kvs) for at, kvs in before.items()}, "and its engine counts as it did")


stored()
with DirStore() as bucket:
    expected = List()
    after_restarts(bucket, expected)
    on_an_empty_disk(bucket, expected)
    forks_and_restores(bucket, expected)
TAP.done()
