#!/usr/bin/env python3
"""980_fleet.t - t4 run --fleet and t4 database. regress/fleet has the failures and the figures.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import wait_for
from fleettest import Fleet
from resttest import Rest

TAP = t4test.Tap()


def problem(reply):
    return reply.status, reply.get("type", "").rsplit("/", 1)[-1]


def value(database, key="a", password=None, fleet=None):
    return (fleet or FLEET).rest(database, password).get("/keys/" + key).get("value")


def objects(url):
    top = url.split("://")[1]
    return sorted(os.path.relpath(os.path.join(folder, name), top) for folder, _, names in os.walk(top)
                  for name in names if "/." not in os.path.join(folder, name)[len(top):])


def refused(*options):
    with t4test.T4(options) as server:
        return subprocess.run(server.argv(), capture_output=True, text=True, timeout=60, check=False).stderr


def create():
    status, text = FLEET.t4("database", "create", "blue", "--label=team=a", "--json")
    blue = json.loads(text.splitlines()[-1])
    TAP.ok(status == 0 and "authentication off" in text and "authentication off" in FLEET.log(), "an open catalog gets warnings", text)
    password = blue["root_password"]
    put = subprocess.run([FLEET.binary, "put", "a", "1", "--endpoints=" + blue["endpoints"][0], "--user=root:" + password],
                         capture_output=True, text=True, check=False)
    TAP.equal((put.stdout, value("blue", password=password)), ("OK\n", "1"), "the endpoint and the password of a new database work")
    TAP.equal(FLEET.rest("blue").get("/keys/a").status, 401, "it has authentication on")
    TAP.ok(password not in json.dumps(FLEET.rest("catalog").items("/keys")) + FLEET.log(), "the password is not stored or logged")
    again = FLEET.create("blue", labels={"team": "a"})
    TAP.equal((again.status, again["id"], "root_password" in again), (200, blue["id"], False), "create is idempotent")
    lost = FLEET.create("lost")["root_password"]
    TAP.ok("--root-password-file" in FLEET.create("lost").get("warning", ""), "a repeated create says how to replace a lost password")
    said = FLEET.t4("database", "set", "lost", "--root-password-file=-", stdin="found\n")
    TAP.equal([FLEET.rest("lost").post("/login", {"user": "root", "password": text}).status for text in (lost, "found")], [401, 200],
              "and that works: %s" % said[1].strip())
    FLEET.act("lost", "detach")
    TAP.equal([problem(FLEET.admin.post("/databases", {"name": "blue", "labels": {"team": "a"}} | other))
               for other in ({"lua": True}, {"root_password": "x"}, {"root_password": password})],
              [(409, "already-exists")] * 2 + [(200, "")], "a different request is a conflict")
    bad = [{"name": name} for name in ("catalog", "a--b", "A", "-a", "a/b")] + [{"name": "x"} | fields for fields in (
        {"history_retention": "soon"}, {"labels": {"a": "\x1b"}}, {"seal_key": "../key"}, {"keep_users": True}, {"client_ca": "x"})]
    TAP.equal({FLEET.admin.post("/databases", body).status for body in bad} | {FLEET.show("x").status}, {400, 404}, "bad requests are refused")
    TAP.equal([FLEET.rest("nope").get("/keys/a").status, FLEET.admin.get("/keys/a").status], [404, 400], "so are unknown and missing names")
    return password


def copies(password):
    blue = FLEET.rest("blue", password)
    first = blue.get("/keys/a")["mod_revision"]
    blue.put("/keys/a", b"2", {"Idempotency-Key": "k"})
    now, then = FLEET.create("now", template="blue"), FLEET.create("then", template="blue", template_at=first, no_auth=True)
    FLEET.create("same", template="blue", keep_users=True)
    TAP.equal([value("now", password=now["root_password"]), value("then"), value("same", password=password)], ["2", "1", "2"],
              "a template is copied as it is or was, with new users or its own")
    token = blue.headers["Authorization"].split()[1]
    TAP.equal([Rest(FLEET, token, name).get("/keys/a").status for name in ("now", "same")], [401, 401], "its tokens are worthless there")
    TAP.equal(FLEET.rest("same", password).put("/keys/a", b"3", {"Idempotency-Key": "k"}).status, 200, "and so are its idempotency keys")
    path = os.path.join(FLEET.directory, "snapshot")
    blue.put("/keys/big", os.urandom(600000))
    FLEET.t4("snapshot", "save", path, "--database=blue", "--user=root:" + password)
    texts = [FLEET.t4("database", "create", "saved", "--from-snapshot=" + path, "--root-password-file=-", stdin="pw\n")[1] for _ in "12"]
    TAP.ok(value("saved", password="pw") == "2" and "was already created" in texts[1], "a snapshot is uploaded in pieces", texts)
    status, text = FLEET.t4("database", "create", "junk", "--from-snapshot=" + __file__)
    TAP.equal((status, FLEET.show("junk").status, os.listdir(FLEET.data_dir + "/uploads")), (1, 404, []), "a bad one leaves nothing behind")
    return then


def settings():
    FLEET.t4("database", "set", "then", "--quota=64MiB", "--label=a=b")
    page = wait_for("the new quota", lambda: json.loads(FLEET.t4("endpoint", "status", "-wjson", "--database=then")[1]))
    TAP.equal((page[0]["Status"]["dbSizeQuota"], FLEET.show("then")["labels"]), (64 << 20, {"a": "b"}), "set reaches an awake database")
    FLEET.admin.call("PATCH", "/databases/then", {"no_auth": False})
    TAP.equal(FLEET.rest("then").get("/keys/a").status, 403, "without no_auth, a database that has no authentication is refused")
    FLEET.admin.call("PATCH", "/databases/then", {"no_auth": True})
    value("then")
    FLEET.admin.call("PATCH", "/databases/then", {"quota_bytes": 65 << 20})  # the sleep meets the reopening
    asleep = FLEET.act("then", "sleep")
    pages = FLEET.admin.pages("/databases", limit=2)
    TAP.equal([[item["name"] for item in page["items"]] for page in pages], [["blue", "now"], ["same", "saved"], ["then"]], "lists have pages")
    TAP.ok(FLEET.show("then")["run_state"] == "asleep" and asleep["size_bytes"] > 0, "a sleeper stays asleep, and keeps its size", asleep)
    TAP.equal((FLEET.act("then", "wake")["run_state"], FLEET.admin.get("/fleet")["databases"]), ("awake", 5), "wake and the summary")


def garbage():
    catalog = FLEET.rest("catalog")
    record = json.loads(catalog.get("/keys/databases/then")["value"])
    values = [b"", b"\xff", b"[" * 5000, json.dumps(record).encode(), json.dumps(record | {"name": "g4", "version": 2}).encode(),
              json.dumps(record | {"name": "g5", "url": "fault+file://%s/../else" % FLEET.store.path}).encode()]
    for i, text in enumerate(values):
        catalog.put("/keys/databases/g%d" % i, text)
    TAP.equal([item["state"] for item in FLEET.admin.items("/databases", prefix="g")], ["invalid"] * 6, "garbage is listed as invalid")
    TAP.equal({FLEET.rest("g%d" % i).get("/keys/a").status for i in range(6)}, {503}, "and is not served")
    catalog.put("/keys/databases/then", json.dumps(record | {"later": [1]}).encode())
    FLEET.admin.call("PATCH", "/databases/then", {"labels": {}, "sleep": "never"})
    TAP.equal(json.loads(catalog.get("/keys/databases/then")["value"])["later"], [1], "unknown members survive a change")
    FLEET.act("now", "sleep")
    FLEET.create("eager", sleep="never", no_auth=True)
    FLEET.restart()
    FLEET.wait_state("eager", "awake")
    TAP.equal((value("then"), FLEET.show("now")["run_state"]), ("1", "asleep"), "after a crash, sleepers sleep and the others wake")


def move(then):
    FLEET.rest("then").post("/branches", {"name": "fix"})
    FLEET.rest("then/fix").put("/keys/a", b"fixed")
    url = then["url"]
    with Fleet(url=FLEET.store.plain_url + "2") as other:
        def attach(name="moved", **fields):
            return other.act(name, "attach", {"url": url, "no_auth": True} | fields)

        TAP.equal((problem(attach()), other.act("moved", "attach", {"url": url}, dry_run=1).status), ((409, "conflict"), 200),
                  "a database in use cannot be attached, except in a dry run")
        FLEET.admin.call("PATCH", "/databases/then", {"sleep": "auto"})
        FLEET.act("then", "sleep")
        TAP.ok("another fleet" in attach()["detail"], "nor can the sleeper of another fleet")
        record = FLEET.rest("catalog").get("/keys/databases/then")["value"].encode()
        TAP.equal([FLEET.act("then", "detach")["url"] for _ in "12"] + [FLEET.show("then").status, value("then")], [url, url, 404, None],
                  "detach can be repeated")
        with t4test.T4(["--object-store=" + url]).start() as alone:
            TAP.equal((Rest(alone).get("/keys/a")["value"], attach().status), ("1", 409), "t4 run serves it alone")
            Rest(alone).put("/keys/a", b"3")
            alone.stop()
        TAP.equal([attach().status, attach().status, value("moved", fleet=other), value("moved/fix", fleet=other)], [200, 200, "3", "fixed"],
                  "another fleet attaches it with its branch")
        other.act("moved", "sleep")
        FLEET.rest("catalog").put("/keys/databases/then", record)  # as a restore of the catalog would
        TAP.equal([value("then"), FLEET.admin.delete("/databases/then").status, FLEET.admin.delete("/databases/then", force=1).status,
                   FLEET.act("then", "detach").status], [None, 409, 409, 200], "the first fleet can neither serve nor drop it, even with an old record")
        top = url.rsplit("/", 3)[0]
        TAP.equal([attach("x", url=text).status for text in (
            url, url + "/wal", top + "/empty", top + "/fleet2/catalog", top + "/fleet/../fleet2", "fault+file:///", "s3://b/p")],
            [409] * 3 + [400] * 4, "attach refuses a second name, nested prefixes and other buckets")
    wait_for("the directory to go", lambda: not os.path.exists(FLEET.data_dir + "/db/" + then["id"]), 60)


def drop():
    old = FLEET.create("red", no_auth=True)
    FLEET.rest("red").put("/keys/a", b"old")
    FLEET.rest("red").post("/branches", {"name": "fix"})
    TAP.equal([FLEET.admin.delete("/databases/red")["state"] for _ in "12"] + [value("red"), value("red/fix")], ["dropped"] * 2 + [None] * 2,
              "a drop stops a database and its branches")
    FLEET.create("red", no_auth=True)
    TAP.equal((value("red"), FLEET.admin.delete("/databases/red", id="1").status, problem(FLEET.act("red", "undrop"))),
              (None, 404, (409, "already-exists")), "its name can be reused")
    FLEET.t4("database", "undrop", "red", "--as=pink")
    TAP.equal((value("pink"), value("pink/fix")), ("old", "old"), "undrop brings it back")
    FLEET.options.append("--drop-retention=0")
    FLEET.restart(crash=False)
    TAP.equal(FLEET.admin.delete("/databases/pink").get("detail"), None, "a database can be dropped while a restart wakes it")
    wait_for("the deletion", lambda: not FLEET.admin.items("/databases", dropped=1), 60)
    TAP.equal([os.path.basename(key) for key in objects(old["url"])], ["leader-lock"] * 2, "after the retention, only the marked locks remain")


def access():
    catalog = ("--database=catalog",)
    for words in (("user", "add", "root:r"), ("user", "grant-role", "root", "root"), ("user", "add", "eve:e"), ("auth", "enable")):
        FLEET.t4(*words, *catalog)
    TAP.equal([FLEET.t4("database", "list", *user)[0] for user in ((), ("--user=eve:e",), ("--user=root:r",))], [1, 1, 0],
              "only the catalog's root administers")
    FLEET.t4("database", "create", "audited", "--user=root:r", "--no-auth")
    FLEET.t4("database", "attach", "far", FLEET.store.plain_url + "-far", "--user=root:r")
    FLEET.stop()
    with open(AUDIT) as audit:
        text = audit.read()
    TAP.ok('"Create","name":"audited","user":"root"' in text, "the audit log names the database")
    TAP.ok('"Attach","name":"far","store":"%s-far"' % FLEET.store.plain_url in text, "and the store that it comes from")


def starts():
    url = FLEET.store.plain_url
    for options, text in ((["--fleet"], "needs --object-store"), (["--fleet", "--object-store=" + url, "--branch=a"], "single database"),
                          (["--object-store=" + url], "belongs to a fleet"), (["--data-dir=" + FLEET.data_dir], "belongs to a fleet"),
                          (["--fleet", "--object-store=" + url + "/catalog"], "holds a single database")):
        TAP.ok(text in (said := refused(*options)), "a start is refused: " + text, said)
    for words in (["verify"], ["gc"], ["log"], ["restore", "list"], ["store", "move", "--to=" + url + "-moved"]):
        done = subprocess.run([FLEET.binary, *words, "--object-store=" + url], capture_output=True, text=True, check=False)
        TAP.ok(done.returncode != 0 and "belongs to a fleet" in done.stderr, "t4 %s refuses the URL of the whole fleet" % words[0], done)


FLEET = Fleet("--bcrypt-cost=4")
AUDIT = os.path.join(FLEET.directory, "audit")
FLEET.options.append("--audit-log=" + AUDIT)
with FLEET:
    THEN = copies(create())
    settings()
    garbage()
    move(THEN)
    drop()
    access()
    starts()
TAP.done()
