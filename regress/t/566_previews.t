#!/usr/bin/env python3
"""566_previews.t - a preview is the real operation without its writes.

The commands come from t4 help, and the routes from the OpenAPI document, so a new preview needs a case here.
Each preview must change nothing, refuse what the real run refuses, and count what that counts.

SPDX-License-Identifier: Apache-2.0
"""

import fcntl
import json
import os
import pathlib
import re
import shlex
import socket
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from branchtest import fill, must, start
from clustertest import wait_for
from commandlines import all_commands
from fleettest import Fleet
from resttest import Rest

TAP = t4test.Tap()
if t4test.subject() is None:
    TAP.skip_all("no t4 in " + t4test.BUILD_DIR)
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}
MODULE = "#!t4 lua name=%s api=1\nfunction put(args) kv.put('called', 'yes') return 7 end\n"
NO_OPERATION = {"etcd"}  # its dry run translates flags, which 915_etcd_flags.t compares
TRIED = set()


def t4(line):
    done = subprocess.run([t4test.T4.binary, *shlex.split(line)], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          env=CLEAN, timeout=120, check=False)
    return done.returncode, done.stdout


def files(*folders):
    """Scratch objects and measured ages are bookkeeping, which any look at a store may write."""
    return lambda: {path: path.is_file() and path.read_bytes() for folder in folders for path in pathlib.Path(folder).rglob("*")
                    if "probe+" not in path.parts and not any(part.startswith(".") for part in path.parts)}


def served(server):
    def state():
        rest = Rest(server)
        return (rest.get("/keys", prefix="").body, rest.get("/scripts").get("items"), rest.get("/checkpoints").get("items"))
    return state


def compare(name, state, preview, real, refused, good, counted):
    """preview() and real() take a case, and return whether it has failed, and what it said."""
    TRIED.add(name)
    for case in refused:
        before, seen = state(), preview(case)
        TAP.equal((seen[0], state() == before), (True, True), f"{name}: the preview refuses {case}")
        TAP.equal(seen, real(case), f"{name}: as the real run does")
    before, seen = state(), preview(good)
    TAP.ok(not seen[0] and state() == before, f"{name}: the preview changes nothing", seen)
    done = real(good)
    TAP.ok(not done[0] and state() != before and counted(seen[1]) and counted(seen[1]) == counted(done[1]),
           f"{name}: the real run counts the same", seen, done)


def command(name, place, state, refused, good, counted, preview="--dry-run", real=""):
    def run(flag):
        def with_flag(case):
            status, said = t4(f"{name} {case} {place} {flag}")
            return status != 0, said if status == 0 else re.sub(r"\n  |; |probe-\w+|needed|made|\nnothing was changed", " ", said).strip()
        return with_flag
    compare(name, state, run(preview), run(real), refused, good, lambda said: re.findall(counted, said))


def needs_rights(line, store, *faults):
    """Credentials that cannot write see the whole preview, and then hear that the real run would fail."""
    plan = t4(line + " --dry-run")[1].splitlines()
    for fault in faults:
        store.control(fault)
        status, said = t4(line + " --dry-run")
        TAP.ok(status == 1 and len(plan) > 1 and plan[-1] in said.partition("the real run would be refused")[0] and "would be refused" in said,
               f"{' '.join(line.split()[:2])}: the preview tells of '{fault}'", said)
        TAP.equal(t4(line)[0], 1, "... and the real run is refused")
    store.control()


def route(name, server, state, refused, good, *counted):
    """A case is a path, a body and perhaps parameters."""
    def run(**flag):
        def with_flag(case):
            reply = Rest(server).call(name.split()[0], case[0], case[1], **(case[2] if len(case) > 2 else {}), **flag)
            if "failure" in reply:  # a call's dry run reports its refusal together with its log
                return True, reply["failure"]
            if name.endswith(":apply") and not reply.problem and reply["unresolved"]:  # its dry run lists the conflicts instead
                return True, 412
            if reply.problem:
                return True, reply["detail"] if name.endswith(":call") else reply.status
            return False, reply
        return with_flag
    compare(name, state, run(dry_run=1), run(), refused, good, lambda reply: [reply[field] for field in counted] or True)


def live_commands(server):
    at, state, put = "--endpoints=" + server.address, served(server), server.client.put
    first = put(b"a", b"1").header.revision
    put(b"b", b"1")
    last = put(b"b", b"2").header.revision
    counts = r'"(?:created|updated|deleted)":\d+'
    command("undo", at, state, ["999"], f"{last} --json", counts)
    command("restore", at, state, ["--in-place --to=999", "--in-place --to=999 --prefix=a"], f"--in-place --to={first}", r"\d+ (?:created|updated|deleted)")
    must(t4(f"branch fork work {at}"))
    must(t4(f"put c 1 --branch=work {at}"))
    command("branch merge", at, state, ["none --into=main", "work --into=main --ours=typo"], "work --into=main --json", counts)
    pathlib.Path("m.lua").write_text(MODULE % "m")
    pathlib.Path("bad.lua").write_text(MODULE % "bad" + "end")
    command("script load", at, state, ["bad.lua", "m.lua --expect-version=5"], "m.lua", r"version \d+")
    command("script call", at, state, ["m.none"], "m.put", r"\b7\b")
    command("script rollback", at, state, ["--load=999"], "--load=last", r"(\w+: version \d+) (?:would be|is) (\w+)")
    put(b"app/old", b"1")
    pathlib.Path("app.yml").write_text("old: 2\n")
    command("apply", "app.yml --prefix=app/ --prune " + at, state, [f"--if-revision={first}"], "--json", counts)


def users(server):
    at = f"--endpoints={server.address} --user=root:secret"
    root = {"roles": ["root"], "password_file": "password"}
    pathlib.Path("password").write_text("secret")
    pathlib.Path("users.json").write_text(json.dumps({"users": {"root": root}}))
    pathlib.Path("roleless.json").write_text(json.dumps({"users": {"root": root, "web": {"roles": ["none"]}}}))
    command("auth apply", at, lambda: t4("auth status " + at), ["roleless.json"], "users.json", r"(?:User|Role) \w+")


def live_routes(server):
    state, put = served(server), server.client.put
    first = put(b"r/1", b"1").header.revision
    route("PUT /keys/{key}", server, state, [("/keys/r/2", {"value": "1"}, {"lease": 5})], ("/keys/r/2", {"value": "1"}))
    route("POST /txn", server, state, [("/txn", {"then": [{"put": {"key": "r/3", "value": "1", "lease": 5}}]})],
          ("/txn", {"then": [{"put": {"key": "r/3", "value": "1"}}]}), "succeeded")
    route("DELETE /keys/{key}", server, state, [("/keys/" + "k" * 17000, None)], ("/keys/r/3", None), "deleted")
    route("DELETE /keys", server, state, [("/keys", None, {"prefix": ""})], ("/keys", None, {"prefix": "r/"}), "deleted")
    route("POST /keys:restore", server, state, [("/keys:restore", {"prefix": "r/", "to_rev": 999})],
          ("/keys:restore", {"prefix": "r/", "to_rev": first}), "count")
    changed = put(b"r/1", b"2").header.revision
    route("POST /undo", server, state, [("/undo", {"revision": 999})], ("/undo", {"revision": changed}), "count")
    Rest(server, database="work").put("/keys/d", b"1")
    route("POST /branches/{name}:merge", server, state, [("/branches/work:merge", {"keep_target": ["typo"]})],
          ("/branches/work:merge", {}), "count")
    route("POST /scripts", server, state, [("/scripts", {"sources": [MODULE % "n" + "end"]})], ("/scripts", {"sources": [MODULE % "n"]}))
    route("PUT /scripts/{module}", server, state, [("/scripts/o", {"source": MODULE % "other"})], ("/scripts/o", {"source": MODULE % "o"}), "version")
    route("POST /scripts/{module}/functions/{name}:call", server, state, [("/scripts/o/functions/none:call", {})],
          ("/scripts/o/functions/put:call", {}), "result")
    route("POST /loads:rollback", server, state, [("/loads:rollback", {"load": 999})], ("/loads:rollback", {"last": True}), "items")
    route("POST /keys:apply", server, state, [("/keys:apply", {"2": "1"}, {"prefix": "r/", "prune": 1, "if_rev": first})],
          ("/keys:apply", {"2": "1"}, {"prefix": "r/", "prune": 1}), "count")
    route("POST /restore", server, state, [("/restore", {"to_rev": 999, "confirm": True})], ("/restore", {"to_rev": first, "confirm": True}))


def garbage(store, server):
    """Only the route collects it, because nobody leads that branch."""
    others = set(pathlib.Path(store.path).glob("branches+/*/run+/*"))
    must(t4("branch fork idle --endpoints=" + server.address))
    run, = set(pathlib.Path(store.path).glob("branches+/*/run+/*")) - others
    run.with_name("%064d-%s-%020d" % (0, run.name.split("-")[1], 1)).write_bytes(run.read_bytes())
    route("POST /gc", server, files(run.parent.parent), [("/gc", {}, {"branch": "none"})], ("/gc", {}, {"branch": "idle"}), "objects", "bytes")
    must(t4("branch unfork idle --endpoints=" + server.address))


def stored_commands(store, server):
    at, state = "--object-store=" + store.plain_url, files(store.path)
    must(t4(f"export --endpoints={server.address} all.ndjson"))
    server.stop()
    counts = r"retir\w+ the checkpoint at index (\d+)|branch (\S+ with [1-9]\d*)|delet\w+ (wal/\S+|(?:run|sst|checkpoint|log)/\S+|\d+ objects.*)|left (.*)"
    must(t4(f"branch fork old/child --expires=1ms {at}"))
    must(t4(f"branch set old --expires=1ms {at}"))
    wait_for("their age", lambda: t4(f"gc --dry-run {at}")[1].count("expired branch") == 2)
    faulty = f"--object-store=fault+{store.plain_url} --plugin-option=fault.control={store.control_path}"
    needs_rights(f"gc --retire --history-retention=0 {faulty}", store, "readonly")
    store.control("fail remove * 1000000 denied")
    TAP.equal(t4(f"gc --dry-run {faulty}")[0], 1, "gc: the preview also tests the right to delete")
    store.control("full")
    TAP.equal(t4(f"gc --dry-run {faulty}")[0], 0, "gc: a full bucket is not a refusal")
    command("gc", "", state, ["--retire --object-store=file://" + os.getcwd() + "/empty"], f"--retire --history-retention=0 {at}", counts)
    os.remove(store.path + "/manifest+/latest")
    needs_rights("store repair " + faulty, store, "readonly")
    store.control("readonly")
    command("store repair", "", state, ["--object-store=file://" + os.getcwd() + "/empty"], at, r"(?:needed|made): (\d+)")
    os.makedirs("targets/busy")
    os.mkdir("targets/unwritable")
    unwritable = f"fault+file://{os.getcwd()}/targets/unwritable --plugin-option=fault.control={store.control_path}"
    for line in f"import all.ndjson --object-store={unwritable}", f"restore --from={store.plain_url} --into={unwritable}":
        TAP.equal([t4(line + more)[0] for more in (" --dry-run", "")], [1, 1], line.split()[0] + ": both refuse a target that takes no writes")
    with open("targets/busy/lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        TAP.ok(all("another server uses" in t4("import all.ndjson --data-dir=targets/busy" + more)[1] for more in (" --dry-run", "")),
               "import: both refuse a directory that is in use")
    command("import", "all.ndjson", files("targets", store.path), [at, "--data-dir=" + server.data_dir, "--object-store=file:///none/below"],
            f"--object-store=file://{os.getcwd()}/targets/imported", r"versions +(\d+)")
    command("restore", "--from=" + store.plain_url, files("targets"), [f"--into=file://{os.getcwd()}/targets/imported", "--into=file:///none/below"],
            "--data-dir=targets/copy", r"revision (\d+) \(")
    os.mkdir("targets/moved")
    source = f"--object-store=file://{os.getcwd()}/targets/imported"
    command("store move", source, files("targets"), ["--to=" + store.plain_url, f"--to=fault+file://{os.getcwd()}/targets/moved --to-plugin-option=fault.control={store.control_path}"],
            f"--to=file://{os.getcwd()}/targets/moved", r"(\d+) objects")


def fleet_commands(fleet):
    at = "--endpoints=" + fleet.address

    def state():
        return [(database["name"], database["id"]) for database in fleet.admin.get("/databases")["items"]]

    urls = {}
    for name in ("one", "two"):
        urls[name] = f"fault+file://{fleet.store.path}/{name}"
        with t4test.T4(["--object-store=" + urls[name], "--wal-sync-upload=false"]) as own:
            Rest(own.start()).put("/keys/k", b"1")
            if name == "one":
                reply = fleet.act(name, "attach", {"url": urls[name], "no_auth": True}, dry_run=1)
                TAP.ok("stop that server" in reply.get("warning", ""), "REST's dry run of an attach tells of the server that has the database", reply)
                own.kill()
                for flags in ("", "--force"):
                    line = f"database attach one {urls[name]} --no-auth {at} {flags}"
                    seen, done = (re.sub(r"\n  |; ", " ", t4(line + more)[1]) for more in (" --dry-run", ""))
                    TAP.ok(seen == done and state() == [], f"database attach {flags}: both refuse a killed server's database", seen, done)
                own.start()
            own.stop()
    command("database attach", at, state, [f"one {urls['one']}/none"], f"one {urls['one']} --no-auth", "Database one")
    route("POST /databases/{name}:attach", fleet, state, [("/databases/one:attach", {"url": urls["two"]})],
          ("/databases/two:attach", {"url": urls["two"], "no_auth": True}))

    with socket.create_server(("127.0.0.1", 0)) as free:
        address = "127.0.0.1:%d" % free.getsockname()[1]
    fleet.create("red", no_auth=True, listen=[address])
    backup = f"file://{os.getcwd()}/backups"
    must(t4(f"backup save {backup} {at}"))
    must(t4(f"database drop red {at}"))
    fleet.create("rival", no_auth=True, listen=[address])
    seen, done = (t4(f"backup restore {backup} --only=red {at} {more}") for more in ("--dry-run", ""))
    TAP.ok(all(status == 1 and "rival" in said for status, said in (seen, done)), "backup restore: both refuse an address that is taken", seen, done)
    with storetest.DirStore() as rights:
        options = f"--plugin-option=fault.control={rights.control_path} --backup-plugin-option=fault.control={rights.control_path}"
        needs_rights(f"backup restore fault+{backup} --only=one {options} {at}", rights, "fail put restores/ 1000000 denied", "readonly")
    command("backup restore", f"{backup} {at}", state, ["--only=none", "--only=one --as=two"], "--only=one", r"the live database one with the id (\w+)")


with tempfile.TemporaryDirectory() as home, storetest.DirStore() as STORE, \
        t4test.T4(["--object-store=" + STORE.plain_url, "--checkpoint-interval=1h"]) as SERVER:
    os.chdir(home)
    start(SERVER)
    live_commands(SERVER)
    live_routes(SERVER)
    must(t4("branch unfork work --endpoints=" + SERVER.address))
    command("forget", "--endpoints=" + SERVER.address, served(SERVER), ["--before=999"], "--before=now", r"(?i)checkpoints.*?(\d+)", preview="", real="--yes")
    must(t4("branch fork old --endpoints=" + SERVER.address))  # it keeps files that main gives up
    for _ in range(4):
        fill(SERVER)
        Rest(SERVER).post("/checkpoints")
    garbage(STORE, SERVER)
    DOCUMENT = Rest(SERVER).get("/openapi.json")
    stored_commands(STORE, SERVER)
    with Fleet() as FLEET:
        fleet_commands(FLEET)
    with t4test.T4(["--bcrypt-cost=4"]) as OTHER:
        users(OTHER.start())
    os.chdir("/")

OFFERED = {name for name in all_commands(t4test.T4.binary)
           if re.search(r"^ +--(dry-run|yes)\b", t4(f"help {name} --all")[1], re.MULTILINE)}
OFFERED |= {f"{method.upper()} {path.removeprefix('/t4/v1')}" for path, methods in DOCUMENT["paths"].items() for method, operation in methods.items()
            if any(parameter.get("name") == "dry_run" for parameter in operation.get("parameters", []))}
TAP.equal(sorted(TRIED), sorted(OFFERED - NO_OPERATION), "every command and route with a preview has a case")
TAP.done()
