#!/usr/bin/env python3
"""324_store_trouble.t - a proxy's limit or cache, a slow link, a sick address, throttling and a full bucket
pass, or explain themselves.

Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import socket
import sys
import tempfile
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import azure_servers
import branchtest
import t4test
from branchtest import Family, everything, must, start
from clustertest import retry, wait_for
from etcdclient import api
from gcs_servers import Google, MockServer, Tool
from object_servers import Amazon, Handler
from s3test import TAP, expect, settings
from storetest import NOBODY, AmazonStore, metric

ALWAYS = 1 << 30
VALUE_BYTES = 100000


@contextlib.contextmanager
def services():
    """Yields (name, mock, tool) for each plugin."""
    with Amazon() as amazon, Google() as google, azure_servers.Microsoft(None) as microsoft, \
            Tool("s3://bucket", settings(amazon), NOBODY) as s3, \
            Tool("gs://bucket", (), dict(NOBODY, STORAGE_EMULATOR_HOST=google.url)) as gcs, \
            Tool("az://%s/tests" % azure_servers.ACCOUNT, (), {"AZURE_STORAGE_SERVICE_ENDPOINT": microsoft.endpoint,
                                                             "AZURE_STORAGE_KEY": azure_servers.KEY}) as azure:
        yield ("s3", amazon, s3), ("gcs", google, gcs), ("azure", microsoft, azure)


def body_limit():
    with services() as all_three:
        for name, mock, tool in all_three:
            mock.rule("", mock.raw(413, b"<html>Request Entity Too Large</html>"))
            expect(tool, "put absent k 1200000 1", "INVALID", name + ": a 413 names the limit and the size",
                   "client_max_body_size", "1200000 bytes")
    for status, words in (413, "client_max_body_size"), (502, "keeps failing"):
        with Amazon() as amazon, Family(AmazonStore(amazon)) as family:
            amazon.rule("PUT /bucket/some/prefix/sst/", amazon.status(status), ALWAYS)
            main = family.start("main", "--checkpoint-interval=100ms")
            main.client.put(b"k")
            TAP.ok(wait_for("a warning", lambda main=main, words=words: words in main.log()),
                   "the log reports a %d that only checkpoints get" % status)


def cached_404():
    def cache(h):
        if h.path.removeprefix("/bucket/") not in amazon.objects:
            missed.add(h.path)
        return h.path in missed and h.refuse(404, "NoSuchKey")

    missed = set()
    with Amazon() as amazon, Family(AmazonStore(amazon)) as family:
        amazon.rule("GET /bucket/", cache, ALWAYS)
        main = family.server("main")
        main.start(wait=False)
        TAP.ok(main.wait() == 1 and "switch off its cache" in main.log(), "a cache of 404s is refused", main.log())
        TAP.equal(list(amazon.objects), [], "before the server creates a database")


class SlowFile:
    """Moves 1.3 MB a second."""

    STEP = 65536

    def __init__(self, file):
        self.file = file

    def __getattr__(self, name):
        return getattr(self.file, name)

    def steps(self, n):
        for at in range(0, n, self.STEP):
            time.sleep(0.05)
            yield at, min(n, at + self.STEP)

    def read(self, n):
        return b"".join(self.file.read(end - at) for at, end in self.steps(n))

    def write(self, data):
        for at, end in self.steps(len(data)):
            self.file.write(data[at:end])


class SlowHandler(Handler):
    def setup(self):
        super().setup()
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * SlowFile.STEP)
        self.rfile, self.wfile = SlowFile(self.rfile), SlowFile(self.wfile)


def slow_link():
    with Amazon() as amazon, Tool("s3://bucket", settings(amazon), NOBODY) as tool:
        amazon.server.RequestHandlerClass = SlowHandler
        tool.run("timeout 2000")
        expect(tool, "put absent k 4000000 1", "OK", "an upload that keeps moving outlasts the timeout")
        expect(tool, "get k 0 end", "OK", "so does a download")


def slow_requests():
    with services() as all_three:
        over = threading.Event()
        for name, mock, tool in all_three:
            mock.rule("?delete", mock.status(501, "NotImplemented"))
            mock.rule("DELETE ", lambda h, name=name: time.sleep(0.1) or h.answer(202 if name == "azure" else 204), 25)
            mock.rule("", mock.stall(over))
            tool.run("timeout 2000")
            tool.send("remove " + " ".join("k%d" % i for i in range(25)))
            tool.send("put absent k 200000 1")
        for name, mock, tool in all_three:
            TAP.equal((tool.wait().split()[0], mock.count("DELETE ")), ("OK", 25), name + ": each delete has its own timeout")
            answer = tool.wait()
            TAP.ok(answer.startswith("UNKNOWN") and "of 200000 bytes" in answer and "--object-store-timeout" in answer,
                   name + ": silence times out, with the bytes sent and the flag", answer)
        over.set()


def put(server, key, value=b""):
    return server.client.call("KV/Put", api.PutRequest(key=key, value=value), metadata=[("t4-durability", "object")])


def make_history(main):
    """Only folds leave files that the newest checkpoints do not need, and a busy machine delays them."""
    def has_history():
        revision = put(main, b"k", os.urandom(VALUE_BYTES)).header.revision
        main.client.compact(revision)
        wait_for("a checkpoint", lambda: metric(main, "t4_checkpoint_revision") >= revision)
        return metric(main, "t4_checkpoint_folds_total") >= 6

    wait_for("some folds", has_history)


def free_full_bucket(kind, retention, *options):
    def used():
        return sum(map(len, list(amazon.objects.values())))

    def refuse(h):
        is_over = used() + len(h.body) > quota or (retention == "0" and "/ages-" in h.path)
        return is_over and h.refuse(400, "XMinioAdminBucketQuotaExceeded")

    def checkpoints():
        return {key for key in list(amazon.objects) if "/checkpoint/" in key}

    with Amazon() as amazon, Family(AmazonStore(amazon)) as family:
        main = family.start("main", *options, "--checkpoint-interval=600ms")
        make_history(main)
        main.stop()
        main.options.pop()  # rounds of removal are now minutes apart
        # Set while no upload is under way. One that ended above the quota would leave no room for the lock.
        quota, last = used() + VALUE_BYTES // 2, os.urandom(4 * VALUE_BYTES)
        amazon.rule("PUT ", refuse, ALWAYS)
        retry(put, start(main), b"small")
        manifest = next(body for key, body in list(amazon.objects.items()) if key.endswith("/manifest/latest"))
        # The stop may have interrupted a checkpoint, whose object is garbage.
        history = {key for key in checkpoints() if b"checkpoint-index %d\n" % int(key.split("/")[-2].split("-")[1]) in manifest}
        assert len(history) > 2
        with concurrent.futures.ThreadPoolExecutor() as pool:
            pool.submit(put, main, b"k", last)
            wait_for("its upload", lambda: any("/wal/" in r.path and len(r.body) > len(last) for r in list(amazon.requests)))
            wait_for("the hint", lambda: "shorter --history-retention" in main.log())
            main.kill()
        amazon.requests.clear()
        main.start(wait=False)
        wait_for("a round of removal", lambda: amazon.count("/ages-checkpoints"))
        main.kill()
        TAP.ok(history <= checkpoints(), kind + ": a full bucket keeps the history within the retention")
        main.options.append("--history-retention=" + retention)
        try:
            retry(put, start(main), b"after")
        except TimeoutError as error:
            error.add_note(f"{used()} of {quota} bytes are used\n{main.log()}")
            raise
        main.stop()
        amazon.clear()
        must(family.run("verify", "--deep"))
        found = everything(family.start("main").client)
        TAP.ok(found[b"k"][0] == last and b"after" in found, kind + ": a shorter one frees it, and no write is lost")


def gc_in_full_bucket():
    """The bucket refuses even the manifest until much of it is deleted."""
    def used():
        return sum(map(len, list(amazon.objects.values())))

    with Amazon() as amazon, Family(AmazonStore(amazon)) as family:
        main = family.start("main", "--checkpoint-interval=600ms")
        make_history(main)
        expected = everything(main.client)
        main.kill()
        must(family.run("gc", "--retire"))
        files = {key: amazon.objects.pop(key) for key in list(amazon.objects) if "/sst/" in key}
        rest = set(amazon.objects)
        code, *text = family.run("gc", "--retire", "--history-retention=0")
        TAP.ok(code == 1 and "t4 recover" in str(text) and rest <= set(amazon.objects),
               "t4 gc --retire keeps the history from which a lost file could be rebuilt", *text)
        amazon.objects.update(files)
        quota = used() - 2 * VALUE_BYTES
        amazon.rule("PUT ", lambda h: used() > quota and h.refuse(403, "QuotaExceeded"), ALWAYS)
        must(family.run("gc", "--retire", "--history-retention=0"))
        TAP.ok(used() < quota, "t4 gc --retire frees a bucket that refuses every write")
        must(family.run("verify", "--deep"))
        TAP.ok(retry(everything, start(main).client) == expected, "and the server starts with every key")


def full_bucket():
    gc_in_full_bucket()
    free_full_bucket("single server", "10ms")
    free_full_bucket("asynchronous", "0", "--wal-sync-upload=false")
    free_full_bucket("member", "10ms", "--peer-listen=127.0.0.1:%d" % t4test.free_port())


def sick_address():
    def point(addresses):
        os.symlink(addresses, names + "/new")
        os.rename(names + "/new", names + "/s3.test")

    def spoil(address, action):
        amazon.clear()
        amazon.rule("", lambda h: h.connection.getsockname()[0] == address and action(h), ALWAYS)

    def recovers():
        return any(tool.run("put any k 1 1").startswith("OK") for _ in range(8))

    first, second, released = "127.0.0.1", "127.0.0.2", threading.Event()
    with Amazon() as amazon, tempfile.TemporaryDirectory() as names, \
            MockServer((second, amazon.server.server_address[1]), Handler) as twin:
        twin.amazon = amazon
        threading.Thread(target=twin.serve_forever, args=(0.05,), daemon=True).start()
        preload = os.environ.get("LD_PRELOAD", "") + " " + t4test.BUILD_DIR + "/regress/preload/hosts.so"
        amazon.url = amazon.url.replace(first, "s3.test")
        point(first)
        with Tool("s3://bucket", settings(amazon) + ["s3.path_style=true"],
                  dict(NOBODY, no_proxy="s3.test", HOSTS_DIR=names, LD_PRELOAD=preload.strip())) as tool:
            spoil(first, amazon.status(503))
            TAP.ok(not recovers() and amazon.count("PUT") == 8, "a name's only address gets each request, once")
            point(second)
            TAP.ok(recovers(), "after failures, a name is resolved again")
            point(second + "," + first)
            spoil(second, amazon.status(503))
            TAP.ok(recovers(), "an address that answers 503 is skipped")
            spoil(first, amazon.stall(released))
            tool.run("timeout 300")
            TAP.ok(wait_for("a write", recovers), "so is one that hangs, and the other one gets a new chance")
            released.set()
        twin.shutdown()


def throttled_once():
    with tempfile.TemporaryDirectory() as folder:
        with open(folder + "/control", "w") as control:  # each process meets each line once
            control.writelines("fail %s * 1 busy\n" % call for call in ("get", "head", "list"))
        flags = ["--object-store=seal+fault+file://%s/bucket" % folder, "--plugin-option=fault.control=" + control.name,
                 "--object-store-encryption-key-command=echo a:" + "1a" * 32]
        with t4test.T4(["--fleet", *flags]) as fleet:
            fleet.start(wait=False)
            wait_for("the start to end", lambda: fleet.process.poll() is not None or " INFO ready " in fleet.log())
            TAP.ok(fleet.stop() == 0, "a fleet's first start outlasts a throttled request", fleet.log())
        flags[0] += "/catalog"
        for words in ("status",), ("store", "keys"), ("store", "keys", "--reseal"):
            status, out = branchtest.end(branchtest.begin(*words, *flags))
            TAP.ok(status == 0, "so does t4 " + " ".join(words), out)


for part in (body_limit, cached_404, slow_link, slow_requests, full_bucket, sick_address, throttled_once):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
