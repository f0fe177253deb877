#!/usr/bin/env python3
"""840_seal.t - a sealed store reveals nothing, and everything works through it.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import hashlib
import json
import os
import random
import subprocess
import sys
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import scantest  # noqa: E402
import t4test  # noqa: E402
from branchtest import EAGER, Family, ask, begin, end, everything, must  # noqa: E402
from clustertest import Cluster, retry  # noqa: E402
from gcs_servers import Tool  # noqa: E402
from storetest import DirStore, S3Store, metric, until  # noqa: E402

TAP = t4test.Tap()
OLD, NEW = "old:" + "1a" * 32, "new:" + "2b" * 32
DATA, CHUNK = 16384, 16384 + 80
SECRET = random.Random(1).randbytes(64)  # compression cannot hide it


def tool(store, keys=OLD):
    return Tool("seal+" + store.plain_url, ["seal.key_env=KEYS"], {"KEYS": keys})


def save_keys(store, *keys):
    path = Path(store.folder, "keys")
    path.with_suffix(".new").write_text("\n".join(keys))
    path.with_suffix(".new").chmod(0o600)
    return str(path.with_suffix(".new").rename(path))


def replace_body(path, body):
    """See plugins/dir/README.md for the trailer."""
    path.write_bytes(body + b"t4object" + len(body).to_bytes(8, "little") + bytes(16))


def contract():
    with DirStore() as store:
        status, out = end(begin("plugin", "check", "seal+" + store.plain_url, "--rounds=2",
                                "--set=seal.key_file=" + save_keys(store, OLD)))
        TAP.ok(status == 0, "seal keeps the contract of an object store", out[-2000:])
        sealed, wrong = tool(store), []
        edges = (0, 1, DATA - 1, DATA, DATA + 1, 2 * DATA, 2 * DATA + 7)
        for size in edges:
            sealed.run("put any x %d 1" % size)
            for offset, length in ((a, b) for a in edges for b in edges):
                got = sealed.run("get x %d %d" % (offset, length)).split()
                want = sealed.run("sum %d 1 %d %d" % (size, offset, length)).split()
                if not {*want, "length=%d" % size} <= set(got):
                    wrong.append((size, offset, length, got, want))
        TAP.equal(wrong[:3], [], "ranges are exact at the edges of chunks")


def damage():
    with DirStore() as store:
        sealed, path = tool(store), Path(store.path, "x")
        bodies = []
        for name in "yxx":
            sealed.run("put any %s %d 1" % (name, 2 * DATA + 9))
            bodies.append(Path(store.path, name).read_bytes()[:-32])
        other, earlier, good = bodies
        for keys, words in ((NEW, 'key "old", which is missing'), ("old" + NEW[3:], "is wrong")):
            said = tool(store, keys).run("get x 0 end")
            TAP.ok(said.startswith("DENIED") and words in said, "not damage: " + words, said)
        said = Tool(store.plain_url).run("get x 0 end")
        TAP.ok(said.startswith("INVALID") and "it is sealed" in said, "not damage: no keys", said)
        cases = {"another object": other, "two versions": good[:CHUNK] + earlier[CHUNK:],
                 "reordered": good[CHUNK:2 * CHUNK] + good[:CHUNK] + good[2 * CHUNK:],
                 "extended": good + b"x", "plain": b"text" * 100}
        cases.update({"cut at %d" % n: good[:n] for n in (0, 9, 64, 80, CHUNK, CHUNK + 70, -1)})
        for at in [*range(70), *range(CHUNK - 20, CHUNK + 70), len(good) - 1]:
            cases["byte %d" % at] = good[:at] + bytes([good[at] ^ 1]) + good[at + 1:]
        missed = []
        for name, body in cases.items():
            replace_body(path, body)
            if not sealed.run("get x 0 end").startswith("CORRUPT"):
                missed.append(name)
        TAP.equal(missed, [], "every change is reported as damage")
        replace_body(path, good)
        TAP.ok(sealed.run("get x 0 end").startswith("OK"), "the original still opens")


def names():
    hashes = [hashlib.sha256(bytes([i])).hexdigest() for i in range(9)]
    keys = sorted(["a", "sst/5", "sst0", "z"] + [
        folder + digest + "-1-2" for digest in hashes for folder in ("sst/", "run/", "b/sst/")])
    file = "sst/%s-1-2" % hashes[0]
    with DirStore() as store:
        sealed = tool(store)
        for key in keys:
            sealed.run("put absent %s 5 1" % key)
        stored = " ".join(map(str, Path(store.path).rglob("*")))
        TAP.ok(not any(digest[:16] in stored for digest in hashes), "names show no hash of content")
        TAP.ok(tool(store, NEW + "," + OLD).run("put absent %s 5 1" % file).startswith("PRECOND"),
               "an equal file is stored once, even under a new key")
        wrong = []
        for prefix, after, most in ((p, a, m) for p in ("", "sst/", file[:5])
                                    for a in ["-", *keys] for m in (1, 4, 99)):
            sealed.run("list %s %s %d" % (prefix or "-", after, most))
            if [line.split()[0] for line in sealed.listed] != [
                    key for key in keys if key.startswith(prefix) and key > after][:most]:
                wrong.append((prefix, after, most))
        TAP.equal(wrong, [], "listings are in the order of the plain names")
        with DirStore() as other:
            tool(other).run("put any %s 5 1" % file)
            stray, = Path(other.path).glob("sst+/*")
            Path(store.path, "sst+", stray.name).write_bytes(stray.read_bytes())
            sealed.run("list - - 99")
            TAP.equal([line.split()[0] for line in sealed.listed], sorted([*keys, "sst/" + stray.name]), "a file of another store does not stop them")
        Path(store.path, "seal+", "names").unlink()
        for command in ("get %s 0 end" % file, "put any %s 5 1" % file, "list sst/ - 9"):
            said = tool(store).run(command)
            TAP.ok(said.startswith("UNAVAILABLE") and "seal/names" in said,
                   "%s reports the loss of seal/names" % command.split()[0], said)


def sources():
    with DirStore() as store:
        url, path = "seal+" + store.plain_url, Path(store.folder, "keys")
        tool(store, OLD[4:]).run("put any x 5 1")
        text = "# keys\n%s\ndefault:%s\n" % (NEW, base64.b64encode(b"\x1a" * 32).decode())
        for name, saved in t4test.saved_forms(text):
            path.write_bytes(saved)
            TAP.ok(Tool(url, ["seal.key_file=%s" % path]).run("get x 0 end").startswith("OK"),
                   "a key file with " + name)
        for mode in (0o644, 0o640):
            path.chmod(mode)
            said = subprocess.run([t4test.T4.binary, "status", "--object-store=" + url, "--plugin-option=seal.key_file=%s" % path],
                                  capture_output=True, text=True).stderr
            TAP.equal("other users can read" in said, mode == 0o644, "only a key file that all can read gets a warning")
        sealed = Tool(url, ["seal.key_command=cat " + save_keys(store, OLD), "seal.refresh=1d"])
        tool(store, NEW).run("put any x 5 1")
        save_keys(store, NEW, OLD)
        TAP.ok(sealed.run("get x 0 end").startswith("OK"), "an unknown key reruns the command")
        for command, words in (("true", "empty"), ("echo %s; false" % OLD, "failed"), ("yes", "16 KiB"),
                               ("echo " + OLD[:-1], "key 1 needs a secret"),
                               ("echo %s:x" % OLD[4:], "key 1 needs an ID"),
                               ("echo %s %s" % (OLD, OLD), "key 2 has the same ID")):
            said = Tool(url, ["seal.key_command=" + command]).opened
            TAP.ok(words in said and OLD[4:20] not in said, "refused without the secret: " + words, said)
        with t4test.T4(["--object-store-encryption-key-file=%s" % path]) as server:
            TAP.ok(server.start(wait=False).wait() == 2 and "not encrypted" in server.log(),
                   "keys without a bucket are refused", server.log())


def scanner():
    """Other tests rest on what the scanner does not find."""
    marker = SECRET[:8] * 8  # compression hides it
    for is_sealed in (False, True):
        with Family() as family:
            store = family.store
            keys = [save_keys(store, OLD)]
            store.environment = {"T4_OBJECT_STORE_ENCRYPTION_KEY_FILE": keys[0]} if is_sealed else {}
            main = family.start("main", "--checkpoint-interval=100ms")
            main.client.put(b"small", marker)
            main.client.put(b"large", random.Random(2).randbytes(300000) + marker[::-1])
            assert until(lambda: main.client.put(b"filler", b"") and family.objects("log/"), 120)
            snapshot = os.path.join(store.folder, "snapshot")
            must(ask(main, "snapshot", "save", snapshot))
            assert until(lambda: family.objects("sst/"), 120)
            main.client.put(b"last", marker + marker[::-1])
            main.stop()
            for what, text in (("small", marker), ("large", marker[::-1])):
                found = scantest.find(text, main.data_dir, store.path, snapshot, keys=keys)
                TAP.equal([kind for kind in ("/wal+/", "/log+/", "/sst+/", ".wal", "/data.mdb", "/snapshot")
                           if not any(kind in path for path in found)], [],
                          "the scanner finds a %s value in each kind of file%s" % (what, " with the key" * is_sealed))
            if is_sealed:
                TAP.equal(scantest.find(marker, store.path, keys=[save_keys(store, NEW)]), [], "but not with another key")
            else:
                TAP.ok(any(marker not in Path(path).read_bytes() for path in scantest.find(marker, store.path)), "also where grep does not")
                TAP.equal(scantest.find(SECRET, main.data_dir, store.path), [], "and no value that was never written")


def needed(family, *flags):
    """{key ID: its number of objects in branches}"""
    rows = [line.split() for line in must(family.run("store", "keys", *flags)).splitlines()]
    return {row[0]: int(row[3]) for row in rows if row[1] in ("current", "needed")}


def lost_keys(server):
    findings = json.loads(ask(server, "doctor", "--json")[1])["findings"]
    return "".join(f["reason"] for f in findings if (f["check"], f["severity"]) == ("seal_key_lost", "critical"))


def database():
    with Family() as family:
        store = family.store
        store.environment = {"T4_OBJECT_STORE_ENCRYPTION_KEY_FILE": save_keys(store, OLD)}
        store.settings = ["seal.refresh=100ms"]
        main = family.start("main", *EAGER)
        main.client.put(b"password", SECRET)
        TAP.ok(until(lambda: family.objects("checkpoint/")), "a sealed store gets checkpoints")
        must(ask(main, "branch", "fork", "copy"))
        forked = everything(main.client)
        save_keys(store, "old" + NEW[3:])
        TAP.ok(until(lambda: "has a new secret" in main.log()), "a reused ID is refused")
        TAP.ok(until(lambda: "another secret" in lost_keys(main)), "t4 doctor reports it as critical")
        os.unlink(store.environment["T4_OBJECT_STORE_ENCRYPTION_KEY_FILE"])
        TAP.ok(until(lambda: "unreadable" in lost_keys(main)), "and a key file that is gone")
        save_keys(store, NEW, OLD)
        TAP.ok(until(lambda: "now seals new objects" in main.log()), "the server rotates")
        TAP.ok(until(lambda: not lost_keys(main)), "the finding ends when the keys are back")
        main.client.put(b"later", SECRET)
        TAP.ok(needed(family)["old"] > 0, "the branch still needs the old key")
        TAP.equal(needed(family, "--reseal").get("old", 0), 0, "resealing covers the branch")
        main.client.put(b"last", SECRET)
        want = everything(main.client)
        TAP.ok(main.stop() == 0 and "deposed" not in main.log(), "and does not disturb the server")
        TAP.equal(list(needed(family, "--reseal")), ["new"], "then only the new key is needed")
        files = [path.read_bytes() for path in Path(store.path).rglob("[!.]*") if path.is_file()]
        TAP.ok(all(body.startswith(b"t4seal1\nnew\0") and SECRET not in body for body in files),
               "every object is sealed")

        save_keys(store, OLD)
        before, lost = family.objects(), family.server("main")
        TAP.ok(lost.start(wait=False).wait(120) == 1 and "which is missing" in lost.log() and
               all(family.objects()[key] == size for key, size in before.items()),
               "a server without the key says so and changes nothing", lost.log_tail())
        save_keys(store, NEW)
        for command in ("gc", "verify"):
            status, out = family.run(command)
            TAP.ok(status == 0, "t4 %s works with the new key alone" % command, out)
        TAP.equal(everything(family.start("main").client), want, "so does an empty disk")
        TAP.equal(everything(family.start("copy").client), forked, "and the branch")


def flip(path):
    body = path.read_bytes()
    path.write_bytes(body[:70] + bytes([body[70] ^ 1]) + body[71:])


def past_and_repair():
    with Family() as family, Family() as copy:
        store = family.store
        keys = {"T4_OBJECT_STORE_ENCRYPTION_KEY_FILE": save_keys(store, OLD)}
        store.environment = copy.store.environment = keys

        def t4(*words):
            return end(begin(*words, environment=keys))

        main = family.start("main")
        main.client.put(b"k", b"first")
        first = everything(main.client)
        main.client.compact(main.client.put(b"k", b"second").header.revision)
        last = main.client.put(b"large", SECRET * 1000).header.revision
        main.stop()
        main = family.start("main", "--checkpoint-interval=100ms")  # makes exactly one checkpoint
        assert until(lambda: metric(main, "t4_checkpoint_revision") >= last, 120)
        status, out = t4("restore", "list", "--endpoints=" + main.address)
        TAP.ok(status == 0, "keys in the environment do not disturb a request to a server", out)
        want = everything(main.client)
        main.stop()

        url = "seal+" + store.plain_url
        out = t4("inspect", "history", "k", "--data-dir=" + main.data_dir, "--object-store=" + url)[1]
        TAP.ok("first" in out.split(), "t4 inspect reads compacted versions", out)
        into = ("restore", "--to-revision=2", "--into=seal+" + copy.store.plain_url)
        out = t4(*into, "--from=" + store.plain_url)[1]
        TAP.ok("seal+ before" in out, "a restore says that its source needs seal+", out)
        target = "--into=seal+fault+" + copy.store.plain_url
        copy.store.control("fail put checkpoint/ 99 denied")
        t4(*into[:2], target, "--from=" + url, "--plugin-option=fault.control=" + copy.store.control_path)
        copy.store.control()
        left = list(Path(copy.store.path).glob("sst+/[!.]*"))
        for path in left:
            flip(path)
        status, out = t4(*into, "--from=" + url)
        TAP.ok(left and status == 0, "a repeated restore replaces the damaged files of its first attempt", out)
        TAP.equal(everything(copy.start("main").client), first, "it copies one sealed store to another")

        for pattern in ("cluster", "manifest+/latest", "run+/[!.]*", "sst+/[!.]*"):
            paths = list(Path(store.path).glob(pattern))
            for path in paths:
                flip(path)
            status, out = family.run("verify")
            TAP.ok(status == 1 and any(line.startswith("BAD") and "it was changed" in line and path.name in line
                                       for line in out.splitlines() for path in paths),
                   "t4 verify reports damage under the name that the bucket shows: " + pattern, out)
            for path in paths:
                flip(path)
        for path in paths:
            flip(path)
        healer = family.start("main")
        TAP.equal(everything(healer.client), want, "an empty disk gets all keys although the files are damaged")
        TAP.ok("was rebuilt from the log" in healer.log(), "the server rebuilds them", healer.log_tail())


def move():
    with Family() as plain, Family(S3Store()) as sealed:
        server = plain.start("main", *EAGER)
        server.client.put(b"large", SECRET * 1000)
        until(lambda: plain.objects("checkpoint/"))
        want = everything(server.client)
        server.stop()
        target = sealed.store
        target.environment["T4_OBJECT_STORE_ENCRYPTION_KEY_FILE"] = save_keys(target, OLD)
        plain.store.environment, plain.store.settings = target.environment, target.settings
        status, out = plain.run("store", "move", "--to=" + target.plain_url)
        TAP.ok(status == 2 and "needs seal+" in out, "a move must say which store is sealed", out)
        must(plain.run("store", "move", "--to=seal+fault+" + target.plain_url))
        TAP.equal(everything(sealed.start("main").client), want, "a move to S3 seals a plain store")


def cluster():
    with Cluster("--object-store-encryption-key-command=echo " + OLD) as servers:
        leader, follower = servers.start(2)
        retry(follower.client.put, b"password", SECRET)
        leader.kill()
        TAP.equal(retry(follower.client.range, b"password").kvs[0].value, SECRET,
                  "a cluster fails over on a sealed store")
        TAP.ok(OLD[4:20] not in leader.log() + follower.log() + follower.page("/status")[1],
               "no output shows the key")


def main():
    for part in (contract, damage, names, sources, scanner, database, past_and_repair, move, cluster):
        if part.__name__ in sys.argv[1:] or len(sys.argv) == 1:
            part()
    TAP.done()


main()
