#!/usr/bin/env python3
"""887_apply.t - t4 apply, its REST route, and the exports that it reads.

With T4_EXHAUSTIVE, it also applies a change that is too large for one revision.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import fleettest
import t4test
from branchtest import Family, ask, must, start
from pasttest import call, refusal, write
from resttest import Rest

TAP = t4test.Tap()
HAS_LUA = os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so"))
RULES = b"""#!t4 lua name=rules
trigger{name = "count", after = "put", prefix = "t/item/", call = function(ev)
  if not ev.old then kv.incr("t/count") end
  kv.put("secret/last", ev.new.value)
end}
trigger{name = "check", before = "put", prefix = "secret/", call = function(ev)
  if ev.new.value == "bad" then fail("INVALID_ARGUMENT", "not this value") end
  if ev.new.value == "bug" then error("oops") end
end}
return {}
"""
INDEX = b"""#!t4 lua name=index
trigger{name = "index", after = "put", prefix = "m/item/", call = function(ev)
  kv.incr("m/count")
  kv.delete("m/last")
  kv.put("m/last", ev.key)
  kv.put("m/log/" .. ev.new.value, "")
end}
"""


def under(client, prefix):
    return {kv.key[len(prefix):]: kv.value for kv in client.range(prefix, prefix[:-1] + b"0").kvs}


def lease(client):
    return client.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=9999)).ID


def apply(server, text, prefix, *flags, name="in.yaml"):
    pathlib.Path(name).write_bytes(text if isinstance(text, bytes) else text.encode())
    return ask(server, "apply", name, "--prefix=" + prefix, *flags)


def outcome(*arguments, **options):
    return json.loads(must(apply(*arguments, "--json", **options)).splitlines()[0])


def fails(result, words, title, status=1):
    TAP.ok(result[0] == status and words in result[1], title, result)


def changes(main):
    c = main.client
    write(c, {b"a/same": b"1", b"a/old": b"1", b"a/extra": b"1", b"a0": b"outside"})
    first = c.put(b"a/lock", b"held", lease=lease(c)).header.revision
    before, text = under(c, b"a/"), "same: 1\nold: 2\nnew: 3\n"
    fails(apply(main, text, "a/", "--prune", "--dry-run", "--exit-code"),
          "deleted a/extra\n- 1\ncreated a/new\n+ 3\nupdated a/old\n- 1\n+ 2\n", "a dry run prints the differences", 3)
    r = outcome(main, text, "a/", "--prune")
    TAP.equal((r["revision"], [x["key"] for x in r["changes"]], under(c, b"a/"), c.range(b"a0").count),
              (first + 1, ["a/extra", "a/new", "a/old"], {b"same": b"1", b"old": b"2", b"new": b"3", b"lock": b"held"}, 1),
              "one revision has only the differences, and pruning spares a leased key")
    TAP.equal((apply(main, text, "a/", "--prune", "--dry-run", "--exit-code")[0], outcome(main, text, "a/", "--prune")["revision"]),
              (0, 0), "repeating it writes nothing")
    must(ask(main, "undo", str(r["revision"])))
    TAP.equal(under(c, b"a/"), before, "t4 undo reverses it")
    fails(apply(main, "", "a/"), "is empty", "an empty file is a mistake")
    for empty in ("# nothing\n", "{}\n"):
        fails(apply(main, empty, "a/", "--prune"), "has no keys", f"{empty!r} does not prune everything")
    fails(apply(main, text, "a"), "separator", "a prefix must not cover longer names", 2)
    fails(apply(main, text, "a/", "--exit-code"), "--dry-run", "a check does not write by mistake", 2)
    fails(apply(main, "big: " + "x" * (2 << 20), "a/"), "--max-request-bytes", "a value has the limit of a put")
    TAP.equal(under(c, b"a/"), before, "none of these wrote anything")
    for keys in ([b"a0"], [b"a/2", b"a/1"], [b"a/1", b"a/1"]):
        said = refusal(c, "Apply", key=b"a/", range_end=b"a0", content={"pairs": [{"key": key} for key in keys]})
        TAP.ok(said.startswith("INVALID_ARGUMENT"), f"the server refuses the keys {keys}", said)


def reviews(main):
    c, text = main.client, "a: 2\nb: 2\nsame: 1\n"
    for compacts in (False, True):
        for title, later in (("an update", {b"r/a": b"x"}), ("a deletion", {b"r/same": None}), ("a new key", {b"r/z": b"x"}), (None, {b"s": b""})):
            write(c, {b"r/a": b"1", b"r/b": None, b"r/same": b"1", b"r/z": None})
            seen = outcome(main, text, "r/", "--prune", "--dry-run")["target_revision"]
            write(c, later)
            newest = c.put(b"r/lock", lease=lease(c)).header.revision
            if compacts:
                c.compact(newest, physical=True)
            status, said = apply(main, text, "r/", "--prune", f"--if-revision={seen}")
            TAP.ok((status, under(c, b"r/").get(b"b"), "conflict r/" in said) == ((1, None, True) if title else (0, b"2", False)),
                   f"after the review{' and a compaction' * compacts}, " + (f"{title} prevents the write" if title else "other keys may change"), said)
    fails(apply(main, text, "r/", "--if-revision=999999"), "does not exist yet", "a future revision is not a condition")
    plan = must(apply(main, text, "r/", "--dry-run"))
    c.put(b"r/a", b"a later fix")
    fails(apply(main, text, "r/", "--if-revision=" + plan.partition("--if-revision=")[2].strip()), "conflict r/a", "a plan without differences is a condition too")
    fails(apply(main, text, "r/", "--if-revision="), "needs a value", "a missing plan stops the job", 2)
    TAP.equal(Rest(main).post("/keys:apply", text.encode(), prefix="r/", if_rev="").status, 400, "also over REST")


def dangers(main):
    c, objects = main.client, "configmaps/shop/a: 1\nsecrets/shop/a: 1\n"
    c.put(b"d/leader", b"pg1", lease=lease(c))
    for prefix, text, name in (("d/", "leader: pg1\n", "leased-key"), ("/registry/", objects + "configmaps/shop/b: 1\n", "missed-objects")):
        revision = c.range(b"d/").header.revision
        fails(apply(main, text, prefix, "--dry-run"), f"[danger: {name}]", f"a dry run lists the danger {name}", 0)
        fails(apply(main, text, prefix), "--accept=" + name, "it stops the real run")
        TAP.equal(outcome(main, text, prefix, "--accept=" + name)["revision"], revision + 1, "until it is accepted")
    fails(apply(main, objects.replace("1", "2") + "configmaps/shop/b: 1\n", "/registry/"), "2 updated", "one object of each kind is safe", 0)


def files(main):
    def stored(text, name="in.yaml"):
        must(apply(main, text, "f/", "--prune", name=name))
        return {key.decode(): value for key, value in under(main.client, b"f/").items()}

    text = ("a: no\nb: &b\n  x: 010\n  y: {z: 1.10}\nc:\n  <<: *b\n  y: ''\nb/x/y: é\n"
            "---\n---\nd: |\n  1\n  2\ne: !!binary /wA=\n")
    wanted = {"a": b"no", "b/x": b"010", "b/y/z": b"1.10", "c/x": b"010", "c/y": b"", "b/x/y": "é".encode(), "d": b"1\n2\n", "e": b"\xff\0"}
    TAP.equal(stored(text), wanted, "YAML keeps its text, with nested mappings, anchors and documents")
    for encoding in ("utf-8-sig", "utf-16"):
        TAP.equal(stored(text.replace("\n", "\r\n").encode(encoding)), wanted, f"also in {encoding} with CRLF")
    TAP.equal(stored('{"a": {"b": 1.10, "c": true}, "d": "\\ud83d\\ude00\\u0000", "e": {"$base64": "/w=="}}'.encode("utf-16"), "in.json"),
              {"a/b": b"1.10", "a/c": b"true", "d": "😀\0".encode(), "e": b"\xff"}, "so does JSON")
    bomb = "a0: &a0 {x: 1}\n" + "".join(f"a{i + 1}: &a{i + 1} {{x: *a{i}, y: *a{i}, z: *a{i}}}\n" for i in range(25))
    for bad, words in (("a: 1\nb: 2\na: hunter2\n", "line 3: the name \"a\" is already on line 1"), ("a/b: 1\na: {b: hunter2}\n", "lines 1 and 2"),
                       ("a: 1\nb:\n", "line 2: a value or a name is missing"), ("a: #fff\n", "missing"),
                       ("a: 1\nb: {}\n", "line 2: an empty mapping"), ('{"a": {"b": {}}}', "an empty mapping"), ("a: [hunter2]\n", "a list"),
                       ("a: !vault hunter2\n", "tag"), ("a: {{ hunter2 }}\n", "line 1"), ("A=hunter2\n", "not a mapping"), ("a: &a {b: *a}\n", "anchor"),
                       (b"a: 1\nb: caf\xe9s\n", "line 2"), ("a: " + "{a: " * 99999, "levels"), (bomb, "grow too much"),
                       ('{"a": 1,\n"a": 2}', "line 2"), ('{"a": null}', "null"), ('{"a": 1, // hunter2\n"b": 2}', "invalid JSON"), ('{"a": 1}\n{"b": 2}', "NDJSON")):
        status, said = apply(main, bad, "f/", name="input")
        TAP.ok(status == 1 and words in said and "hunter2" not in said, f"{bad[:24]!r} is refused with its cause, and without values", said)


def exports(main):
    c = main.client
    names = [b"", b"db", b"db/host", b"db/", b"db//", b"Port", b"port", b"Port/x", b"../../out", b"/abs", b".", b".git/config", b"a b", b"x~", b"100%",
             b"%=", b"%41", b"nul\0", b"line\n", b"<<", b"null", b"$base64", "é".encode(), b"C:\\x"]
    texts = [b"", b"no", b"010", b"null", b" x ", b"a\r\nb\n\n", b"\xff\0", b"\xef\xbb\xbfx", b" a\nb", b"#", "a\u2028b\x85\n".encode()]
    keys = {name: texts[i % len(texts)] for i, name in enumerate(names)}
    write(c, {b"e/" + name: value for name, value in keys.items()})
    c.put(b"e/lock", b"", lease=lease(c))
    os.mkdir("x")
    for i, target in enumerate((["x/e.yaml"], ["x/e.json", "--format=json"], ["x/e/"])):
        said = must(ask(main, "export", "--prefix=e/", *target))
        must(ask(main, "apply", target[0], f"--prefix=copy{i}/"))
        TAP.equal((under(c, b"copy%d/" % i), "left out 1 with a lease" in said), (keys, True), f"{target[0]} has odd names and values, but no leased key")
        fails(ask(main, "apply", target[0], "--prefix=e/", "--prune"), "Nothing to change", "applying it changes nothing", 0)
    paths = [str(p).lower() for p in pathlib.Path("x/e").rglob("*")]
    TAP.equal((sorted(os.listdir("x")), os.path.exists("out"), len(set(paths))), (["e", "e.json", "e.yaml"], False, len(paths)),
              "no file is outside the folder, and no two differ only in case")
    write(c, {b"e/\xff": b"1", b"e/db/host": None, b"e/db/": None, b"e/db//": None})
    fails(ask(main, "export", "--prefix=e/", "--format=json", "-"), "not UTF-8", "JSON refuses a binary name")
    for path in ("x/e/.git/config", "x/e/.hg/hgrc", "x/e/.env", "x/e/port~", "elsewhere/x", "x/e.yaml.new"):
        os.makedirs(os.path.dirname(path), exist_ok=True)
        pathlib.Path(path).write_text("mine")
    fails(ask(main, "export", "--prefix=e/", "x/e/"), "has 4 files", "an export neither keeps nor deletes stale files unasked")
    fails(ask(main, "export", "--prefix=e/", "elsewhere/", "--prune"), "another folder", "it does not prune a folder that has none of the keys")
    pathlib.Path("elsewhere/x").write_text("mine")
    fails(ask(main, "export", "--prefix=typo/", "x/e.yaml"), "has no keys", "a mistyped prefix does not empty a file")
    must(ask(main, "export", "--prefix=e/", "x/e.yaml"))
    TAP.equal(sorted(os.listdir("x")), ["e", "e.json", "e.yaml", "e.yaml.new"], "an export to a file touches no other")
    fails(ask(main, "export", "--prefix=typo/", "x/e/", "--prune"), "has no keys", "a mistyped prefix does not empty the folder")
    write(c, {b"e/link/x": b"new"})
    os.symlink("../../elsewhere", "x/e/link")
    fails(ask(main, "export", "--prefix=e/", "x/e/", "--prune"), 'Deleted "db/host"', "pruning names the files", 0)
    TAP.equal([pathlib.Path(p).read_text() for p in ("x/e/.git/config", "elsewhere/x")], ["mine"] * 2, "it spares .git, and does not write through a link")
    status, said = ask(main, "apply", "x/e", "--prefix=e/", "--prune")
    TAP.ok(status == 0 and "Nothing to change" in said and "skipped 2 " in said, "the new export matches, without an editor's file", said)
    for target, wanted in (("port", 0), ("../../elsewhere/x", 1), (".git/config", 1), (".hg/hgrc", 1), (".env", 1), ("missing", 1), (".", 1)):
        os.symlink(target, "x/e/alias")
        status, said = ask(main, "apply", "x/e", "--prefix=e/", "--dry-run")
        TAP.ok(status == wanted and "alias" in said and "mine" not in said, f"a link to {target} is {'refused' if wanted else 'followed'}", said)
        os.remove("x/e/alias")
    pathlib.Path("x/e/.t4-export-unfinished").touch()
    fails(ask(main, "apply", "x/e", "--prefix=e/", "--prune"), "has not finished", "an interrupted export is not applied")


def links(main):
    """A commit can turn any part of PATH into a link."""
    for path in ("repo/.git/config", "repo/src/a", "repo/src/b", "mount/..2027/app.yaml", "mount/..2027/sub/b"):
        os.makedirs(os.path.dirname(path), exist_ok=True)
        pathlib.Path(path).write_text("a: hunter2\n" if path.startswith("repo") else "a: 1\n")
    for link, target in {"repo/keys": ".git", "repo/keys.yaml": ".git/config", "repo/out": "src", "repo/..data": ".git", "repo/k8s": "..data",
                         "mount/..data": "..2027", "mount/app.yaml": "..data/app.yaml", "mount/sub": "..data/sub"}.items():
        os.symlink(target, link)
    for path in ("repo/keys", "repo/keys/", "repo/keys/config", "repo/keys.yaml", "repo/k8s", os.path.abspath("repo/keys")):
        status, said = ask(main, "apply", path, "--prefix=l/", "--dry-run")
        TAP.ok(status == 1 and "is a link" in said and "hunter2" not in said, f"{path[-16:]} is not followed", said)
    main.client.put(b"l/a", b"1")
    for words in (["repo/out/", "--prune"], ["repo/out/a", "--format=yaml"]):
        fails(ask(main, "export", "--prefix=l/", *words), "is a link", f"nor does an export write through {words[0]}")
    for path, key in (("mount", "l/sub/b"), ("mount/app.yaml", "Nothing to change"), ("mount/sub", "l/b"), ("mount/..data", "l/app.yaml")):
        fails(ask(main, "apply", path, "--prefix=l/", "--dry-run"), key, f"{path} of a Kubernetes volume is read", 0)


def copies(main, text):
    def pruned(*flags, imports=None):
        with Family() as family:
            if imports:
                must(family.run("import", imports))
            changed = outcome(family.start("main", *flags), text, "m/", "--prune")["changes"]
            return [x["key"] for x in changed]

    by_hand = ["m/log/by hand", "m/stale"]
    must(ask(main, "snapshot", "save", "m.db"))
    TAP.equal(pruned("--from-snapshot=" + os.path.abspath("m.db")), by_hand, "after a start from a snapshot, --prune still spares the triggers' keys")
    must(ask(main, "export", "--prefix=m/", "m.ndjson"))
    TAP.equal(pruned(imports="m.ndjson"), by_hand, "and after an import of NDJSON")
    TAP.ok("m/count" in pruned("--from-snapshot=" + os.path.abspath("m.db"), "--data-format=6"), "data format 6 gets no marks, which 0.6.0 could not read")


def maintained(main):
    if not HAS_LUA:
        return
    c = main.client
    c.call("Script/Load", authtest.request("Script/Load", sources=[INDEX]))
    c.put(b"m/count", b"0")
    for text in ("item/1: x\nitem/2: y\n", "item/1: x\nitem/2: z\n"):
        must(apply(main, text, "m/"))
    c.put(b"m/stale", b"")
    c.compact(c.put(b"m/log/by hand", b"").header.revision, physical=True)
    call(c, "Checkpoint")
    main.stop()
    start(main)
    c = main.client
    status, said = ask(main, "export", "--prefix=m/", "--format=json", "-")
    TAP.ok(status == 0 and "Exported 4 keys" in said and "5 that triggers" in said and "count" not in said, "an export leaves out what triggers maintain", said)
    copies(main, text)
    TAP.equal([x["key"] for x in outcome(main, text, "m/", "--prune")["changes"]], ["m/log/by hand", "m/stale"], "and so does --prune, also after a compaction")
    TAP.equal(outcome(main, "count: 7\n", "m/")["updated"], 1, "a file can still name such a key")


def rest(main):
    def post(body, **query):
        return Rest(main).post("/keys:apply", body, prefix="h/", **query)

    TAP.equal((post(b"a: 010\nb: 1\n")["writes"], under(main.client, b"h/")), (2, {b"a": b"010", b"b": b"1"}), "REST takes YAML")
    dry = post({"a": "2"}, prune=1, dry_run=1)
    TAP.equal([(x["key"], x["type"]) for x in dry["items"]], [("h/a", "updated"), ("h/b", "deleted")], "and JSON, in a dry run")
    main.client.put(b"h/b", b"later")
    TAP.equal([post({"a": "2"}, prune=1, if_rev=dry["target_revision"]).status, post(b"").status, post(b"a: [1]\n").status, post(b"a: 1  2").status],
              [412, 400, 400, 400], "it refuses a conflict, an empty body, a bad file, and one that has lost its line ends")


def large(main):
    def text(n, changed=0):
        return "".join(f"service{i // 100}/key{i}: {'changed' if i < changed else 'a value of the usual length'} {i}\n" for i in range(n))

    r = outcome(main, text(100000), "big/")
    TAP.equal((r["created"], main.client.range(b"big/", b"big0", min_mod_revision=r["revision"] + 1).kvs[:1], r["revision"] - r["target_revision"]),
              (100000, [], 1), "100,000 keys take one revision")
    TAP.equal(Rest(main).post("/keys:apply", text(100000, 10).encode(), prefix="big/", prune=1)["count"], 10, "REST changes ten of them")
    r = outcome(main, "service0/key50: x\nservice999/key99999: a value of the usual length 99999\nz: x\n", "big/")
    TAP.equal([(x["key"], x["type"]) for x in r["changes"]], [("big/service0/key50", "updated"), ("big/z", "created")], "a small file finds its keys among them")
    if os.environ.get("T4_EXHAUSTIVE"):
        fails(apply(main, text(400000), "huge/"), "too large for one transaction", "the limit is that of a merge")


def rights(main):
    root = authtest.enable(main)
    authtest.add_user(root, "ann", (authtest.READWRITE, b"t/", b"t0"), (authtest.READ, b"a/", b"a0"))
    ann = "--user=ann:" + authtest.password_of("ann")
    fails(apply(main, "a: 1\n", "a/", ann, "--dry-run"), "permission denied", "a dry run needs the right to write")
    must(ask(main, "export", "--prefix=a/", "a.yaml", ann))
    must(ask(main, "quota", "set", "prefix", "t/", "--bytes=64KiB", "--user=root:" + authtest.password_of("root")))
    for flags in (["--dry-run"], []):
        fails(apply(main, "a: " + "x" * 100000, "t/", ann, *flags), "quota", f"a quota refuses it {flags}")
    if not HAS_LUA:
        return
    root.call("Script/Load", authtest.request("Script/Load", sources=[RULES]))
    dry, real = (apply(main, "item/1: bad\nitem/2: bad\n", "t/", ann, *flags) for flags in (["--dry-run"], []))
    TAP.ok(dry == real and real[0] == 1 and "not this value" in real[1] and "secret/" not in real[1],
           "a user's dry run gets a trigger's refusal as the real one does", dry, real)
    api = Rest(main).log_in("ann", authtest.password_of("ann"))
    dry, real = (api.post("/keys:apply", {"item/1": "bug"}, prefix="t/", **flag) for flag in ({"dry_run": 1}, {}))
    TAP.equal((dry.status, dry["detail"]), (500, real["detail"]), "and a trigger's bug")
    dry, real = (outcome(main, "item/1: x\nitem/2: y\ncount: 2\n", "t/", ann, *flags) for flags in (["--dry-run"], []))
    TAP.equal([[x["key"] for x in r["changes"]] for r in (dry, real)], [["t/count", "t/item/1", "t/item/2"]] * 2, "both list only the keys that the user may read")
    TAP.equal((under(root, b"t/")[b"count"], under(root, b"secret/")), (b"2", {b"last": b"y"}), "triggers run, and their counter does not count twice")


def elsewhere(main):
    call(main.client, "Fork", branch="work")
    must(apply(main, "k: 1\n", "w/", "--branch=work"))
    TAP.equal((must(ask(main, "export", "--prefix=w/", "--format=yaml", "-", "--branch=work")).count('k: "1"'), under(main.client, b"w/")),
              (1, {}), "a branch has its own keys")
    with fleettest.Fleet() as fleet:
        fleet.create("shop", root_password="secret")
        r = fleet.rest("shop", "secret").post("/keys:apply", b"".join(b"k%d: %s\n" % (i, b"x" * 1000000) for i in range(5)), prefix="w/")
        TAP.equal((r.status, r.get("writes")), (200, 5), "a tenant takes a file that is larger than a request")


def run():
    with Family() as family, tempfile.TemporaryDirectory() as folder:
        main = family.start("main")
        os.chdir(folder)
        for part in (changes, reviews, dangers, files, exports, links, maintained, rest, elsewhere, large, rights):
            part(main)
        os.chdir("/")
    TAP.done()


run()
