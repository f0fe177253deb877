"""engine.py - a release's storage engine with packs and a journal is served as it is.

data.py starts its directories with --moved, which rebuilds their engines.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil

from installed_t4 import Server, frozen, pack, unpack
from upgrade import connect, has_journal, settle

OPTIONS = ("--name=frozen", "--segment-max-size-mb=1", "--wal-keep-bytes=0", "--plugin-option=lmdb.journal_above=0")
STEPS = (1, 7, 11, 37)


def values(*steps):
    """Each step overwrites keys all over the tree, with values of the size that gets packed."""
    return {"key/%03d" % number: "%04d" % (number + step) * 150 for step in steps for number in range(0, 400, step)}


def read(client):
    return {kv.key.decode(): kv.value.decode() for kv in client.prefix(b"key/").kvs}


def write(client, step):
    for key, value in values(step).items():
        revision = client.put(key.encode(), value.encode()).header.revision
    client.compact(revision, True)  # flushes the engine


def freeze(release, folder):
    with Server(*OPTIONS) as server, connect(server.start()) as client:
        for step in STEPS:
            write(client, step)
        server.kill()
        assert has_journal(server)
        shutil.move(server.data_dir, folder / "engine")
    pack(release, "engine", folder)


def check(tap, folder):
    for archive in frozen("engine.tar.xz"):
        with Server(*OPTIONS) as server:
            os.rename(unpack(archive, folder), server.data_dir)
            settle(server)
            with connect(server.start()) as client:
                tap.ok(read(client) == values(*STEPS), archive.parent.name + ": an engine with a journal has each value")
                write(client, 41)
            with connect(server.restart()) as client:
                tap.ok(read(client) == values(*STEPS, 41) and "rebuilding" not in server.log(),
                       "it takes writes, and is not rebuilt", server.log_tail())
