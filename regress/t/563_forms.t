#!/usr/bin/env python3
"""563_forms.t - every command prints JSON, people get one style, and pipes keep theirs.

The commands come from t4 help, so a new one needs a line here.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import pathlib
import pty
import re
import shlex
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from clustertest import Cluster, wait_for
from commandlines import all_commands
from fleettest import Fleet
from sitetest import Site, pair

TAP = t4test.Tap()
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}
ENVIRONMENT.update(ETCDCTL_COMMAND_TIMEOUT="100s", TZ="XST-2")
TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}\+02:00"
OTHER_STYLES = r"│|\d[KMG]?i?B\b|\d [kMG]B|\d bytes|bytes\D{1,22}\d+\n|\b0\.0 MiB|[A-Z]_[A-Z]|\b1\d{12}\b|\dZ\b"
UNTRIED = set(all_commands(t4test.T4.binary)) - {"mirror status", "mirror promote", "mirror back"}  # see 900_mirror.t
FILES = {"password": "secret\n", "keys.yaml": "a: 1\n", "key": "ab" * 32 + "\n",
         "m.lua": '#!t4 lua name=m\nfunction f() return 1 end\n',
         "m_test.lua": 'require("t4test").test("t", function() end)',
         "users.json": '{"users": {"root": {"roles": ["root"], "password_file": "password"}}}'}


def start(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE):
    return subprocess.Popen([t4test.T4.binary, *shlex.split(line)], stdin=subprocess.PIPE, stdout=stdout, stderr=stderr,
                            text=True, env=ENVIRONMENT)


def piped(line):
    with start(line) as process:
        out, err = process.communicate("\n\n\n", timeout=240)
    assert not re.search(": t4: |; hint: ", err), (line, err)
    if process.returncode != 0:
        raise OSError("t4 %s: %s" % (line, err))
    return out


def on_terminal(line, **streams):
    ours, theirs = pty.openpty()
    text = b""
    with start(line, stdout=theirs, **streams), contextlib.suppress(OSError):  # the end is an error
        os.close(theirs)
        while piece := os.read(ours, 65536):
            text += piece
    os.close(ours)
    return text.decode().replace("\r\n", "\n")


def parsed(line, text):
    UNTRIED.difference_update({line.split()[0], " ".join(line.split()[:2])})
    return [json.loads(one) for one in text.splitlines()]


def as_json(line):
    return parsed(line, piped(line + " --json"))


def walk(script, flags=""):
    """Runs commands, separated by semicolons or lines. After => stands a part of the JSON."""
    for step in re.split(r"[;\n]\s*", script):
        line, _, part = step.partition(" => ")
        values = as_json(line + " " + flags)
        TAP.ok(values and part in json.dumps(values), "t4 %s prints JSON" % line.split(" --")[0], values)


def styles(line, for_people, for_pipes):
    seen, asked, plain = on_terminal(line), piped(line + " -w table"), piped(line)
    name = "t4 " + line.split(" --")[0]
    folder = tempfile.gettempdir()  # its random name may look like a size or a time
    TAP.ok(all(re.search(for_people, text) and not re.search(OTHER_STYLES, text.replace(folder, "")) for text in (seen, asked)),
           name + " has the one style on a terminal and with -w table", seen, asked)
    TAP.ok(re.search(for_pipes, plain), name + " keeps its form in a pipe", plain)


def one_server(server):
    ENVIRONMENT["ETCDCTL_ENDPOINTS"] = server.address
    lease = "%x" % as_json("lease grant 1000")[0]["ID"]
    walk(f"""put k {'v' * 3000}; get k => "key": "aw=="; del none; txn -i; mark here; put l 1; put m 1
        lease timetolive {lease}; lease keep-alive --once {lease}; lease list; lease revoke {lease}
        endpoint status => "dbSize"; endpoint health; alarm list; defrag => "defragmented": true
        user add ann:secret; user get ann; user list; user passwd ann --new-user-password-file=password
        role add r; role get r; role list; role grant-permission r read k; role revoke-permission r k
        user grant-role ann r; user revoke-role ann r; role delete r
        usage list; usage keys; usage disconnect ann; usage revoke-tokens ann; user delete ann
        quota set prefix k --bytes=1536KiB; quota list => 1572864
        apply keys.yaml --prefix=p/ --dry-run => "created": 1
        script lint m.lua => "ok": true; script test m_test.lua => "tests": 1; script load m.lua; script list
        script show m; script log m; script call m.f; script errors; script running; script kill --all; script explain put k v
        log; activity; undo --since=here --prefix=m; restore list; status; doctor --ignore=same_disk => "findings"
        branch fork b; put n 1 --branch=b; branch list; branch diff b main; branch merge b --into=main
        branch set b --expires=1h; branch reset b; branch unfork b; branch fork c
        inspect meta; inspect list; inspect get k; inspect count; inspect history k; inspect diff
        snapshot save snapshot => "file": "snapshot"; snapshot status snapshot; export export; forget --before=now => still_in""")
    TAP.equal(as_json("alarm disarm"), [], "an empty list has no lines")
    with start("watch k --rev=1 --json") as watch:
        TAP.ok(parsed("watch", watch.stdout.readline())[0]["Events"], "t4 watch prints JSON")
        watch.kill()

    styles("quota list", r"LIMIT +USED\nprefix +k +bytes +1.5 MiB", "│ 1572864 │")
    styles("usage keys", r"BUSIEST KEY", r"2.9KiB[\s\S]*BUSIEST_KEY")
    styles("usage list --pools", "PER SECOND", "PER_SECOND")
    styles("log", "FIRST KEY.*\n.*" + TIME, "FIRST_KEY")
    styles("activity", "^TIME +CHANGES.*\n" + TIME, "^" + TIME + " +0 \n")
    styles("restore list", r"^KIND +TIME[\s\S]*\nmark +" + TIME + " +2 +here", "\nmark +" + TIME + ", revision 2: here")
    styles("script log m", r"^VERSION.*\n1 \(current\) +" + TIME, r"^\* 1  " + TIME)
    styles("inspect list", r"\(2.9 KiB\)", r"\(3000 bytes\)")
    styles("status", r"engine, size +[\d.]+ .iB", r"engine, bytes +\d+\n")
    TAP.equal(on_terminal("log -w simple"), piped("log"), "-w simple gives a terminal what a pipe gets")
    TAP.ok("To undo one of these: t4 undo REVISION" in on_terminal("log", stderr=subprocess.STDOUT), "t4 log points to t4 undo")
    TAP.ok("│" in on_terminal("member list -w table") and ", started, " in on_terminal("member list")
           and piped("defrag -w json").startswith("Finished"), "what copies etcdctl keeps its output")

    pathlib.Path("m.lua").write_text(FILES["m.lua"] + 'trigger {name = "t", before = "put", prefix = "z", call = function() end}\n')
    walk("""script diff m.lua => +trigger; script load m.lua; script trigger m/t off; script rollback m; script remove m
        quota remove prefix k; compact 2; auth status; auth apply users.json => User root created
        auth disable --user=root:secret => "enabled": false; auth enable => "enabled": true""")


def no_server(data_dir):
    here = "--data-dir=" + data_dir
    styles("status " + here, "newest entry, time +" + TIME, r"newest entry, unix ms \d{13}\n")
    styles("verify " + here, r"size read +[\d.]+ KiB", r"bytes read +\d+\n")
    styles("gc --dry-run " + here, r"left \d+ objects, [\d.]+ .?i?B", r"left \d+ objects, \d+ bytes")
    pathlib.Path(data_dir, "initial-password").write_text("generated\n")
    walk("""auth initial-password => "password": "generated"; auth initial-password --delete => "deleted": true""", here)
    outside = "file://%s/outside" % os.getcwd()
    walk(f"""branch fork d --into={outside} {here} => "state": "outside"
        branch detach --object-store={outside} => "lost_files": 0""")
    walk("""verify; gc => "kept_objects"; recover => "steps"; wal export --format=text; store repair => "problems": 0
        auth reset-root --new-user-password-file=password; branch promote c""", here)
    sealed = "--object-store=seal+file://%s/sealed --plugin-option=seal.key_file=key" % os.getcwd()
    walk(f"""snapshot restore snapshot --data-dir=restored
        import export {sealed}; store keys {sealed} => "state": "current"; cert => t4-certs/client.key
        store move {sealed} --to=seal+file://{os.getcwd()}/moved --dry-run => "bytes"
        plugin list => "kind": "storage_engine"; plugin check kubernetes => "failed": 0
        run --check => "source"; etcd --dry-run => "settings"; help get; completion bash; version => "etcd_api\"""")
    walk("context add c --endpoints=unix:none; context list => /none; context show c; context use c; context remove c")
    styles("store keys " + sealed, r"SIZE\n.* KiB", r"BYTES\n.* \d+\n")
    TAP.equal(json.loads(piped("version -w json")), as_json("version")[0], "-w json is the same as --json")


def databases(fleet):
    def listed(flags):
        return "".join(one["name"] for one in as_json("database list " + flags))

    ENVIRONMENT["ETCDCTL_ENDPOINTS"] = fleet.address
    walk("""database create b --label=tier=gold --label=eu=1; database create c --label=tier=golden; database create a
        database set c --quota=1MiB""", "--no-auth")
    fleet.rest("c").put("/keys/k", os.urandom(300000))
    for flags, names in {"": "abc", "-l tier=gold": "b", "-l tier==gold": "b", "-l tier!=gold": "ac", "-l tier": "bc", "-l !tier": "a",
                         "-l tier,!eu": "c", "-l tier -l eu=1": "b", "-l tie": "", "--reverse": "cba", "--sort-by=created": "acb",
                         "--sort-by=quota": "cab", "--sort-by=size -l tier": "cb"}.items():
        TAP.equal(listed(flags), names, "t4 database list " + flags)
    TAP.equal({fleet.t4("database", "list", "--label=" + text)[0] for text in ("", "=a", "a,", "!a=b", "a!", "a in (b)")}, {2},
              "a malformed selector is refused")
    styles("database list", r"^NAME  ID .*LABELS\na .*\nb .*tier=gold", r"│ +a │ \w+ │ +\w+ │ \d.\d MiB │")
    styles("database show c", r"\nquota +1.0 MiB\n", r"\nquota_bytes +1048576\n")
    backups = "file://%s/backups" % os.getcwd()
    walk(f"""database show a; database sleep a; database wake a; database drop a; database undrop a
        backup save {backups} => "databases"; backup list {backups} => "databases": 3; backup verify {backups} => "failed": 0
        backup list {backups} --number=1 => "name": "b"; backup restore {backups} --object-store={backups}-restored""",)
    styles("backup list " + backups, "BEGAN\n1 +3 +0 +" + TIME, "BEGAN\n     1          3       0  " + TIME)
    walk("database attach a " + as_json("database detach a")[0]["url"], "--no-auth")


def members(cluster):
    cluster.start(2)
    ENVIRONMENT["ETCDCTL_ENDPOINTS"] = ",".join(server.address for server in cluster.servers)
    replica = cluster.add("--replica").start()
    added = wait_for("a member", lambda: as_json("member add m --peer-urls=http://" + t4test.CLOSED_PORT))[0]["member"]["ID"]
    for line in ("member list", "member update %x --peer-urls=https://%s" % (added, t4test.CLOSED_PORT), "member remove %x" % added,
                 "member promote %x" % replica.id(), "move-leader %x" % cluster.servers[1].id()):
        TAP.ok(wait_for(line, lambda line=line: as_json(line)), "t4 %s prints JSON" % line[:14])


def sites(first, second):
    pair(first, second, is_named=False)
    walk('standby status => "role": "standby"; standby switchover --timeout=200s => "role": "primary"', "--object-store=" + second.url)
    second.put(b"second")
    first.has(b"second")
    second.first.stop()
    walk(f"""standby promote --force --object-store={first.url} => "role": "primary"
        standby rejoin --object-store={second.url} => "role": "fenced\"""")
    first.put(b"third")
    first.first.stop()
    first.path.rename("lost")
    walk(f"store reseed --data-dir={first.first.data_dir} --to=file://{os.getcwd()}/seeded => re-seeded")


with tempfile.TemporaryDirectory() as FOLDER, contextlib.chdir(FOLDER):
    ENVIRONMENT["T4CONTEXTS"] = FOLDER + "/contexts"
    for NAME, TEXT in FILES.items():
        pathlib.Path(NAME).write_text(TEXT)
    with t4test.T4(["--bcrypt-cost=4"]) as SERVER:
        one_server(SERVER.start())
        SERVER.stop()
        no_server(SERVER.data_dir)
    with Fleet("--bcrypt-cost=4", url="file://%s/fleet" % FOLDER) as FLEET:
        databases(FLEET)
    with Cluster() as CLUSTER:
        members(CLUSTER)
    with Site(1) as FIRST, Site(1) as SECOND:
        sites(FIRST, SECOND)
TAP.equal(UNTRIED, set(), "every command was tried")
TAP.done()
