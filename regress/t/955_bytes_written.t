#!/usr/bin/env python3
"""955_bytes_written.t - the log, the built-in store and a restore avoid writing data twice.

The command line may name some cases.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import glob
import os
import random
import shutil
import struct
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import t4test

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

import object_servers  # noqa: E402
from diskfault import wait_for_reserve  # noqa: E402
from etcdclient import Client, api  # noqa: E402
from storetest import DirStore, S3Store, metric, status_page, until  # noqa: E402
from upgrade import unpack  # noqa: E402

MIB = 1 << 20
SCRUB = ["--scrub-interval=1s", "--scrub-rate=1GiB"]


def written(server):
    return int(Path("/proc/%d/io" % server.process.pid).read_text().split("wchar:")[1].split()[0])


def is_allocated(file):
    return file.st_blocks * 512 >= file.st_size


def can_allocate(folder):
    """ZFS cannot preallocate."""
    with open(folder + "/probe", "wb") as probe:
        os.posix_fallocate(probe.fileno(), 0, MIB)
        return is_allocated(os.fstat(probe.fileno()))


def log():
    really_allocate = {"LD_PRELOAD": os.environ.get("LD_PRELOAD", "")}  # without sparse_reserve.so
    with t4test.T4(["--segment-size=1MiB"], really_allocate) as server:
        client = Client(server.start().address)
        wait_for_reserve(server)
        before = written(server)
        TAP.ok(before < MIB, "an empty server starts without writing its log files", before)
        files = [os.stat(path) for path in glob.glob(server.data_dir + "/wal/*")]
        TAP.ok(all(map(is_allocated, files)) or not can_allocate(server.directory),
               "their space is reserved all the same", files)
        for _ in range(48):
            client.put(b"key", bytes(MIB // 16))
        TAP.ok(written(server) - before < 4 * MIB, "3 MiB of large puts are written to the log once",
               written(server) - before)


def folds():
    with t4test.T4(["--checkpoint-interval=100ms", "--upload-max-age=10ms"]) as server:
        client = Client(server.start().address)

        def checkpoint():
            revision = client.put(b"key", b"value").header.revision
            assert until(lambda: metric(server, "t4_checkpoint_revision") >= revision)
            return metric(server, "t4_checkpoint_folds_total")

        TAP.equal([checkpoint() for _ in range(8)], [0] * 8,
                  "the built-in store does not rewrite its first checkpoints")
        TAP.ok(until(lambda: checkpoint() > 0), "it folds them once there are many")


def compactions():
    with t4test.T4(["--checkpoint-interval=1s", "--wal-sync-upload=false", "--upload-max-age=1h"]) as server:
        server.options.append("--object-store=file://%s/store" % server.directory)
        client = Client(server.start().address)

        def write(**options):
            revision = client.call("KV/Put", api.PutRequest(key=b"key", value=os.urandom(1000)), **options).header.revision
            client.compact(revision)
            return revision

        for _ in range(2):
            write()
            revision = write(metadata=[("t4-durability", "object")])
            assert until(lambda revision=revision: write() and metric(server, "t4_checkpoint_revision") >= revision)
        began, before = time.monotonic(), metric(server, "t4_checkpoints_total")
        for _ in range(300):
            write()
        made = metric(server, "t4_checkpoints_total") - before
        TAP.ok(made <= 3 + 2 * (time.monotonic() - began), "compactions of a small database cause no flood of checkpoints", made)


def t4(*words, environment=()):
    done = subprocess.run([t4test.T4.binary, *words], capture_output=True, text=True, env=os.environ | dict(environment), check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def put_secrets(client, numbers):
    """One segment for each number. Its 80 values are random, except for a header like Kubernetes'."""
    calls = []
    for number in numbers:
        puts = [api.PutRequest(key=b"%03d/%02d" % (number, i), value=secret(number, i)) for i in range(80)]
        calls.append(client.begin("KV/Txn", api.TxnRequest(success=[api.RequestOp(request_put=put) for put in puts]), 60))
    for call in calls:
        call.result()


def secret(number, i):
    return b"k8s:enc:kms:v2:the-provider-of-this-cluster:with-the-id-of-its-key/0123456789ABCDEF:" + random.Random(number * 80 + i).randbytes(4000)


def stored(folder):
    """Returns the sizes of its files, by inode."""
    return {file.st_ino: file.st_size for file in (path.stat() for path in folder.glob("*+/*") if path.is_file())}


def body(path):
    return path.read_bytes()[:-32]  # without the trailer of a directory store


def in_flight(path):
    """Returns how many earlier entries were still being uploaded when this segment was made."""
    first, _, committed = struct.unpack_from("<QQQ", body(path), 72)
    return first - 1 - committed


def comes_back(path):
    """Damages the file in place, and waits until the leader has rebuilt its object."""
    good = body(path)
    with path.open("r+b") as file:
        file.seek(200)
        file.write(bytes(20))
    return until(lambda: body(path) == good, 60)


def archives():
    with t4test.T4(["--upload-segment-size=256KiB", "--upload-max-age=100ms", *SCRUB]) as server, S3Store(mock=True) as bucket:
        client, store = Client(server.start().address), Path(server.data_dir, "store")
        wait_for_reserve(server)
        before = written(server)
        put_secrets(client, range(20))
        client.put(b"small", b"a segment between large ones")
        assert until(lambda: metric(server, "t4_store_index") == metric(server, "t4_log_index"))
        put_secrets(client, range(20, 70))
        assert until(lambda: status_page(server)["archived_slots"] >= 12)
        put = 70 * 80 * len(secret(0, 0))
        TAP.ok(written(server) - before < 2.1 * put, "large writes go to the log and a segment, and archives add no copy",
               (written(server) - before) / put)
        TAP.ok(sum(stored(store).values()) < 1.1 * put, "the built-in store has them once", sum(stored(store).values()) / put)

        names = sorted(store.glob("log+/*"))
        archive, segment = names[5], store / "wal+" / names[5].name[:20]
        t4("gc", "--object-store=file://%s" % store)
        TAP.ok(len(names) > 8 and not segment.exists(), "archived segments are deleted as usual", names)
        TAP.ok(comes_back(archive), "the leader rebuilds a damaged archive from its log")
        TAP.ok(archive.samefile(segment) and comes_back(archive), "also while its segment shares the damage")
        server.stop()
        server.start()
        TAP.ok(comes_back(max(names[6:16], key=in_flight)), "also after a restart, in another term", server.log_tail())
        server.stop()

        settings = [*bucket.settings, "s3.access_key_id=" + object_servers.ID, "s3.secret_access_key=" + object_servers.SECRET]
        t4("store", "move", "--data-dir=" + server.data_dir, "--to=" + bucket.plain_url, environment={"T4_TO_PLUGIN_OPTION": ",".join(settings)})
        t4("verify", "--deep", *bucket.options(), environment=bucket.environment)
        os.unlink(bucket.log_path)
        past = t4("inspect", "get", "010/07", "--at=30", "--json", *bucket.options(), environment=bucket.environment)
        listings = [line for line in bucket.requests() if "list" in line and "log/" in line]
        TAP.ok(base64.b64encode(secret(10, 7)).decode() in past and len(listings) <= 2,
               "after a move to a bucket, a read in the past does not list the archives again for each", listings)
        shutil.rmtree(server.data_dir)
        server.options, server.environment = bucket.options(), bucket.environment
        TAP.equal(Client(server.start().address).range(b"003/04").kvs[0].value, secret(3, 4), "and an empty disk starts from them")


def skimming():
    with DirStore() as store, t4test.T4(["--object-store=" + store.plain_url, "--data-format=6"]) as server:
        folder, made = Path(store.path), {}
        for data_format in 6, 7:
            client, before = Client(server.start().address), set(folder.glob("*+/*"))
            put_secrets(client, [data_format])
            put_secrets(client, [10 + data_format])  # it has the hash of the first one
            client.call("Branch/Checkpoint", api.BranchRequest())
            new = sorted(set(folder.glob("*+/*")) - before)
            made[data_format] = [next(path for path in new if path.parent.name == kind and (kind == "run+" or path.stat().st_size > MIB / 4))
                                 for kind in ("wal+", "sst+", "run+")]
            server.stop()
            server.options[-1] = "--data-format=7"
        sizes = {number: [path.stat().st_size for path in paths[:2]] for number, paths in made.items()}
        TAP.ok(all(old < new - 2000 < old * 1.05 for old, new in zip(*sizes.values(), strict=True)),
               "format 7 does not search segments and files of random values for short repeats", sizes)
        server.options += SCRUB
        server.start()
        for data_format, paths in made.items():
            for path in paths:
                TAP.ok(comes_back(path), f"the leader rebuilds an object of format {data_format} in {path.parent.name}")


def fixture():
    with t4test.T4() as server:
        unpack(os.path.join(t4test.SRC_DIR, "regress/upgrade/bare7.tar.xz"), server)
        server.options.append(f"--object-store=file://{server.directory}/store")
        os.unlink(server.directory + "/store/leader-lock")
        TAP.ok("data format 7" in t4("store", "repair", server.options[-1]), "a repair sees that a bare archive needs format 7")
        TAP.equal(len(Client(server.start().address).range(b"large").kvs[0].value), 320 << 10, "a store with a bare archive opens")


def restore():
    with t4test.T4() as source, t4test.T4() as server:
        client = Client(source.start().address)
        for number in range(40):
            client.put(b"%d" % number, bytes(MIB))
        t4("snapshot", "save", source.directory + "/saved.db", "--endpoints=" + source.address)
        server.options += [f"--from-snapshot={source.directory}/saved.db", "--memory-limit=1GiB", "--storage-engine=memory"]
        server.start()
        TAP.ok(written(server) < 4 * MIB, "a restore sorts 40 MiB without a temporary file", written(server))
        files = list(Path(server.data_dir).glob("store/sst+/*"))
        TAP.equal({body(path)[-16] for path in files}, {2}, "its files have the format that hashes a value only once")


CASES = log, folds, compactions, archives, skimming, fixture, restore
for case in CASES:
    if case.__name__ in sys.argv or not sys.argv[1:]:
        case()
TAP.done()
