#!/usr/bin/env python3
"""970_packs.t - LMDB's packs in a server: size, stored files of both formats, and damage.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from etcdclient import api  # noqa: E402
from storetest import until  # noqa: E402
from upgrade import command, connect, see, settle, unpack  # noqa: E402

MAGIC = b"\xffref"  # the start of a reference
KEYS, VERSIONS, SIZE = 40, 12, 4096


def value_of(key, version):
    return b"%02d%02d" % (key, version) * (SIZE // 4)


def engine_file(server):
    return Path(server.data_dir, "engine", "data.mdb")


def defragment(server):
    """Also flushes the memtables. It fails while the engine is being rebuilt."""
    assert until(lambda: command("defrag", "--endpoints=" + server.address).returncode == 0)


def convert():
    with t4test.T4() as server:
        unpack(os.path.join(HERE, "..", "upgrade", "format2.tar.xz"), server)
        settle(server)
        with connect(server.start()) as client:
            for version in range(VERSIONS):
                client.txn(success=[api.RequestOp(request_put=api.PutRequest(
                    key=b"p/%02d" % key, value=value_of(key, version))) for key in range(KEYS)])
        defragment(server)
        server.stop()
        TAP.ok(MAGIC not in engine_file(server).read_bytes(),
               "the file of an earlier release gets no packs, even from a defragmentation")
        shutil.rmtree(engine_file(server).parent)
        defragment(server.start())
        with connect(server) as client:
            ratio = client.status().dbSizeInUse / (KEYS * VERSIONS * SIZE)
            TAP.ok(1 < ratio < 1.3, "in a rebuilt engine, 4 KiB values take about their own size", ratio)
            for attempt in ("first", "second"):
                TAP.ok([kv.value for kv in client.range(b"p/", b"p0").kvs] ==
                       [value_of(key, VERSIONS - 1) for key in range(KEYS)],
                       "the %s range skips to the newest versions" % attempt)


def locked():
    def locked_kib():
        return int(Path("/proc/%d/status" % server.process.pid).read_text().split("VmLck:")[1].split()[0])

    with t4test.T4(["--plugin-option=lmdb.lock_memory=65536"]) as server, connect(server.start()) as client:
        for key in range(KEYS):
            client.put(b"p/%02d" % key, value_of(key, 0))
        defragment(server)
        server.stop()
        server.start()
        if re.search("lib[at]san", Path("/proc/%d/maps" % server.process.pid).read_text()):
            return  # a sanitizer ignores mlock()
        TAP.equal(locked_kib(), 64, "a start locks as much of the file as lmdb.lock_memory allows")


def stored_and_damaged():
    with t4test.T4() as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "packs3.tar.xz"), server)
        settle(server)
        TAP.ok(see(server.start()) == expected and "rebuilding" not in server.log(),
               "a stored engine with packs is read as it is", server.log_tail())
        server.stop()
        file = engine_file(server)
        file.write_bytes(file.read_bytes().replace(MAGIC + b"\2\0", MAGIC + b"\2\1"))
        TAP.ok(see(server.start()) == expected and "is damaged" in server.log(),
               "the start finds a reference to a missing pack, and rebuilds the engine")


def stored_journal():
    with t4test.T4() as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "journal4.tar.xz"), server)
        settle(server)
        TAP.ok(see(server.start()) == expected and "rebuilding" not in server.log(),
               "a stored engine with a journal is read as it is", server.log_tail())
        with connect(server) as client:
            client.compact(client.put(b"key/000", b"new").header.revision, True)
        expected = see(server)
        server.stop()
        TAP.ok(see(server.start()) == expected and "rebuilding" not in server.log(),
               "and again after the sweep has ended that journal", server.log_tail())


convert()
locked()
stored_and_damaged()
stored_journal()
TAP.done()
