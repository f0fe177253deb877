"""commands.py - every command: its flags and variables, its exit statuses, and the fields of its JSON.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shlex
import subprocess

import installed_t4
from installed_t4 import PATIENT, Server, choices, compare, names, t4
from t4test import CLOSED_PORT, free_port

MODULE = """#!t4 lua name=m
local counter = require "counter"
function add(args) log("info", "adding") return counter.add {key = "n"} end
function refuse() fail("OUT_OF_RANGE", "no", {left = 0}) end
trigger {name = "upper", before = "put", prefix = "t/", call = function(ev)
  if ev.new.value == "bad" then fail("no") end
  ev.new.value = ev.new.value:upper()
end}
"""
IN_OTHER_PARTS = ("run", "mirror", "database", "backup", "standby", "store reseed", "branch detach")


def listed(text):
    return re.findall(r"^  ([a-z][a-z-]*)  ", text, re.M)


def all_commands(only=None):
    for command in only or listed(t4("help")[1]):
        text = t4("help", command)[1]
        below = listed(text) if "For a subcommand's flags" in text else []
        yield from [command + " " + word for word in below] or [text.split(" - ")[0].removeprefix("t4 ")]


def usage(commands):
    found = set()
    for command in commands:
        found.add("%s --no-such-flag: %d" % (command, t4(*command.split(), "--no-such-flag")[0]))
        for row in t4("help", "--table", *command.split())[1].splitlines() if command != "run" else ():
            flag, argument, variable, _, valid, letter, whose = row.split("\t")[:7]
            owner = "clients" if whose == "client" else command
            found.add("%s %s%s" % (owner, flag, "=" if argument else ""))
            found.update("%s %s %s" % (owner, flag, word) for word in (variable, letter, *choices(valid)) if word)
            if whose == "client":
                found.add(command + " is a client")
    return found


class Session:
    """Runs command lines in a folder.  Collects the fields of their JSON, and wrong exit statuses."""

    def __init__(self, folder, commands):
        self.folder, self.commands = folder, commands
        self.found, self.ran, self.wrong = set(), set(), []
        self.server = None

    def __call__(self, line, status=0, *, label=None, stdin="", prints=None):
        """Returns the last JSON value that the command prints."""
        words = shlex.split(line)
        command = next((name for name in self.commands if (line + " ").startswith(name + " ")), words[0])
        self.ran.add(command)
        got, out, error = t4(*words, stdin=stdin, cwd=self.folder, environment={
            "ETCDCTL_ENDPOINTS": self.server.address if self.server else CLOSED_PORT,
            "ETCDCTL_COMMAND_TIMEOUT": PATIENT, "T4CONTEXTS": str(self.folder / "contexts.yaml")})
        if got != status or prints not in (None, out):
            self.wrong.append("t4 %s: status %d, not %d\n%s%s" % (line, got, status, out, error))
        rows = [out] if out.startswith("{\n") else out.splitlines()
        values = [json.loads(row) for row in rows if row.startswith(("{", "[{"))]
        self.found.update((label or command) + " " + name for value in values for name in names(value))
        return values[-1] if values else None

    def each(self, *lines, status=0):
        for line in lines:
            self(line, status)

    def report(self, tap, what):
        tap.ok(not self.wrong, "exit statuses of the commands " + what, *self.wrong)
        self.wrong = []

    def ran_all(self, tap):
        if installed_t4.RECORD:
            tap.equal(set(self.commands) - self.ran, set(), "every command ran")


def for_keys(run):
    run("put a 1 -w json")
    run("put --prev-kv a 2 -w json", label="put --prev-kv")
    lease = "%x" % run("lease grant 1000 -w json")["ID"]
    run(f"put --lease={lease} b/l x -w json", label="put --lease")
    run("get --prefix b/ -w json")
    run("get --prefix '' --limit=1 -w json", label="get --limit")
    run.each(f"lease timetolive --keys {lease} -w json", "lease list -w json",
             f"lease keep-alive --once {lease} -w json")
    run("txn -w json", stdin='version("a") > "0"\n\nput m 1\nget a\ndel m2\n\n\n')
    # For key_base64: a lease's id may happen to be text.
    run.each("put gone 1", "put %s 1" % os.fsdecode(b"\xff"), "del gone -w json")
    other = "%x" % run("lease grant 1000 -w json")["ID"]
    run.each(f"lease revoke {other} -w json", "endpoint status -w json", "endpoint health -w json",
             "alarm list -w json", "alarm disarm -w json", "defrag")
    for line, out in (("get a", "a\n2\n"), ("put s 1", "OK\n"), ("del s", "1\n"), ("get nothing", "")):
        run(line, prints=out)
    run.each("put --lease=123 x y", f"lease revoke {other}", "get a --rev=1000", "compact 1000", status=1)
    run.each("nonsense", "put", "get", "lease grant x", status=2)
    with subprocess.Popen([run.server.binary, "watch", "a", "--rev=3", "--prev-kv", "-w", "json",
                           "--endpoints=" + run.server.address], stdout=subprocess.PIPE) as watch:
        run.found.update("watch " + name for name in names(json.loads(watch.stdout.readline())))
        watch.kill()
    run.ran.add("watch")


def for_files(run):
    """These read the data directory of a running server."""
    server = run.server
    server.checkpoint()
    for line in ("inspect meta --json", "inspect list --json", "inspect get a --json",
                 "inspect history a --json", "inspect history gone --json", "inspect diff --json",
                 "inspect history a --origin --json", "inspect count --json", "status --json",
                 "verify --json", "verify --deep --json", "wal export", "gc --dry-run", "gc --retire --dry-run"):
        run(f"{line} --data-dir={server.data_dir}")
    run("inspect list --json --endpoints=" + server.address, label="inspect list --endpoints")
    run("status --json --endpoints=" + server.metrics_address, label="status --endpoints")
    run.each("snapshot save snapshot.db", "snapshot status snapshot.db --json", "snapshot restore snapshot.db --data-dir=restored")
    run.each("inspect get nothing --data-dir=" + server.data_dir, "inspect meta --data-dir=none",
             "snapshot status none", status=1)
    run.each("verify --data-dir=none", "gc --data-dir=none", status=2)


def for_scripts(run):
    (run.folder / "m.lua").write_text(MODULE)
    run("script load counter m.lua -w json")
    run("script diff --exit-code m.lua")
    (run.folder / "m.lua").write_text(MODULE + "-- changed\n")
    run("script diff --exit-code m.lua", 1)
    run.each("script load m.lua", "script lint m.lua", *(f"script {line} -w json" for line in (
        "list", "show m", "log m", "call m.add", "call m.add --dry-run", "explain put t/a b", "running",
        "trigger m/upper log", "trigger m/upper on", "rollback m")))
    run("script call m.add", prints="2\n")
    for body, status in (("", 0), ("error('no')", 1)):
        (run.folder / "m_test.lua").write_text('require("t4test").test("t", function() %s end)' % body)
        run("script test m_test.lua", status)
    run.each("script call m.refuse", "script call m.nothing", "script explain put t/a bad",
             "script kill m", "script load --expect-version=9 m.lua", "script remove counter", status=1)


def for_users(run):
    root = " --user=root:secret"
    run.each("auth enable", "user get nobody", "role get nothing", status=1)
    run.each(*(line + " -w json" for line in (
        "user add root:secret", "user add ann:secret", "role add shop",
        "role grant-permission shop readwrite shop/ --prefix", "user grant-role ann shop", "user get ann",
        "user list", "role get shop", "role list")))
    run("user passwd ann --interactive=false -w json", stdin="other\n")
    run.each("auth enable", "auth status -w json" + root, "put shop/a 1 --user=ann:other",
             "mark deployed --json" + root, "log --json" + root, "export all.ndjson --json" + root)
    run.each(*(line + root for line in (
        "quota set user ann --leases=5 --watchers=5", "quota set role shop --requests-per-second=1000", "quota list --json",
        "usage list --json", "usage disconnect ann --json", "usage revoke-tokens ann", "quota remove role shop")))
    run.each("quota remove role shop" + root, "quota list --user=ann:other", "usage list --user=ann:other", status=1)
    run.each("put a 1", "put a 1 --user=ann:other", "get a --user=ann:wrong", status=1)
    run("auth disable" + root)
    run.each(*(line + " -w json" for line in (
        "role revoke-permission shop shop/ --prefix", "user revoke-role ann shop", "role delete shop",
        "user delete ann")))
    for line in (run.folder / "all.ndjson").read_text().splitlines():
        record = json.loads(line)
        run.found.update("export %s %s" % (record["type"], name) for name in names(record))
    run.each("import all.ndjson --data-dir=imported --no-history --json", "script remove m -w json")
    run("import all.ndjson --data-dir=imported --prefix=shop/", 1)


def for_the_past(run):
    store = "--object-store=file://%s/store" % run.folder
    with Server(store) as run.server:
        run.server.start()
        run.each("put k 1", "put gone 1", "branch fork b --expires=7d --json", "branch fork c",
                 "branch set b --expires=8d --json", "put k main", "put new 1", "del gone", "mark here", "branch list --json",
                 "branch diff b main --json", "activity --json")
        with Server(store, "--branch=b") as branch:
            branch.start().must("put", "k", "branch")
            branch.must("put", "only", "1")
            branch.stop()
        run.each("branch merge b --into=main --json", "branch fork b", "branch unfork nothing",
                 "branch promote c", "restore --in-place --to-revision=1000", status=1)
        run.each("branch merge b --into=main --strategy=theirs --json", "branch reset b --json",
                 "branch unfork b --json", "restore --in-place --to-revision=2 --prefix=k --json",
                 "restore --in-place --to-revision=3 --dry-run --json", "restore --in-place --to-revision=3 --json")
        run("restore list --json", label="restore list")
        run.server.stop()
    run.server = None
    run(f"restore --from={store.split('=')[1]} --data-dir=copy --json", label="restore --from")
    run.each(f"status {store} --json", f"wal export {store}", f"branch promote c {store} --json")


def for_forgetting(run):
    store = "file://%s/forgetful" % run.folder
    with Server("--object-store=" + store) as run.server:
        run.server.start()
        run.each("put k 1", "branch fork b --leases=drop", "put k 2", "forget --before=now --json")
        run("forget --before=now --yes --json", 1, label="forget --yes")  # the branch still has that history
        run.each("branch unfork b", "forget --before=now --yes")
        run("forget --status --json", label="forget --status")
        run("forget", 2)
        run.server.stop()
        run(f"recover {store} {run.server.data_dir} --json")


def for_objects(run):
    key, web = "/registry/configmaps/shop/web", "--object=configmap/web -n shop"
    for port in ("80", "81"):
        value = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"port": port}}
        run.each(f"put {key} '{json.dumps(value)}'", f"mark port{port}")
    run.each("usage keys --by=kind,namespace --period=1h --json", f"get {key} --at=port80 --keys-only")
    run(f"get {web} --decode -w json", label="get --decode")
    deleted = run(f"del {key} -w json")["header"]["revision"]
    run(f"log {web} --decode --json", label="log --decode")
    run(f"restore --undo={deleted} --json", label="restore --undo")
    run(f"restore --in-place --to=port80 {web} --decode --json", label="restore --object")
    run("mark --list --json", label="mark --list")
    run("mark --remove=port80 --json", label="mark --remove")
    run(f"restore --undo={deleted}", 1)
    run(f"get {key} --at=port80", 2)


def for_undo(run):
    first, second = (run("put price %d -w json" % price)["header"]["revision"] for price in (1, 2))
    run(f"undo {first} --json", 1, label="undo with a conflict")
    run.each(f"undo {first} --on-conflict=keep", f"undo --since={first} --prefix=price --dry-run", f"undo {second} --json")
    run("get price", prints="price\n1\n")
    run.each("undo", f"undo {second} --on-conflict=nonsense", status=2)


def for_contexts(run):
    """People write this file by hand too."""
    (run.folder / "contexts.yaml").write_text("contexts:\n  written:\n    endpoints: %s\n" % run.server.address)
    run("get price --context=written", prints="price\n1\n")
    run.each("context add added --endpoints=" + run.server.address, "context add added --update --branch=main", "context use added",
             "context list", "context show added", "get price --context=added", "context use --none", "context remove added")
    run("context use added", 1)
    (run.folder / "contexts.yaml").write_text("nonsense: 1\n")
    run("context list", 2)
    (run.folder / "contexts.yaml").unlink()


def for_members(run):
    with Server("--object-store=file://%s/members" % run.folder, "--peer-listen=127.0.0.1:%d" % free_port()) as run.server:
        run.server.start()
        run("move-leader %x" % run("member list -w json")["members"][0]["ID"])
        run("move-leader 1", 1)
        urls = ["--peer-urls=http://127.0.0.1:%d" % free_port() for _ in range(2)]
        new = "%x" % run(f"member add new --learner {urls[0]} -w json")["member"]["ID"]
        run(f"member promote {new}", 1)  # it has not started
        run.each(f"member update {new} {urls[1]} -w json", f"member remove {new} -w json")
        run(f"member remove {new}", 1)


def for_the_doctor(run):
    """A full quota is a finding on every machine."""
    with Server("--quota-backend-bytes=1") as run.server:
        run.server.start()
        run.each("put k v", "doctor --json --report=report.json", status=1)
        run("doctor --limit=0", 2)


def without_a_server(run):
    store = "--object-store=file://%s/moved" % run.folder
    (run.folder / "password").write_text("secret\n")
    (run.folder / "keys").write_text("one:%s\n" % ("ab" * 32))
    (run.folder / "users.json").write_text(
        '{"users": {"root": {"roles": ["root"], "password_file": "password"}}}')
    with Server("--from-snapshot=%s/snapshot.db" % run.folder, "--bcrypt-cost=4") as run.server:
        run.server.start()
        run("get a", prints="a\n2\n")
        run("auth apply users.json")
        directory = "--data-dir=" + run.server.data_dir
        run.each(f"auth reset-root {directory} --new-user-password-file=password",
                 f"store move {directory} --to=file://{run.folder}/moved", status=1)
        run.server.stop()
        run.each(f"auth reset-root {directory} --new-user-password-file=password",
                 f"store move {directory} --to=file://{run.folder}/moved")
    run.server = None
    sealed = f"seal+file://{run.folder}/sealed --object-store-encryption-key-file=keys"
    run.each(f"gc {store}", f"recover {store} --take-over-now", f"restore {store} --into={sealed}",
             f"store keys --object-store={sealed}", f"store repair {store} --dry-run", f"store repair {store}",
             "etcd --version", "etcd --name=a --data-dir=etcd --snapshot-count=10000 --dry-run",
             "cert", "plugin list", "plugin check rbac --rounds=1 --set=rbac.bcrypt_cost=4",
             "completion bash", "version", "version --short", "help")
    run.each("get a --command-timeout=200ms", "endpoint health --command-timeout=200ms", status=1)
    run.each("cert --days=0", "completion nonsense", "version extra", "help nonsense", "plugin check ./password", status=2)


def check(tap, folder):
    commands = list(all_commands())
    compare(tap, "usage.txt", usage(commands), "commands, their flags and their variables")
    run = Session(folder, commands)
    with Server("--checkpoint-interval=200ms", "--upload-max-age=100ms", "--bcrypt-cost=4") as run.server:
        run.server.start()
        for part in (for_keys, for_files, for_scripts, for_users, for_objects, for_undo, for_contexts):
            part(run)
            run.report(tap, part.__name__.replace("_", " "))
        run("compact 3 -w json")
        run("get a --rev=2", 1)
    for part in (for_the_past, for_forgetting, for_members, for_the_doctor, without_a_server):
        part(run)
        run.report(tap, part.__name__.replace("_", " "))
    # An account lists only the pools that it happens to have used.
    found = {line for line in run.found if not re.search(r"accounts\[\]\.pools\.(?!requests)", line)}
    compare(tap, "commands.txt", found, "fields of the commands' JSON")
    if installed_t4.RECORD:
        tap.equal([name for name in commands if name not in run.ran and not name.startswith(IN_OTHER_PARTS)],
                  [], "every command ran, except those of other parts")
