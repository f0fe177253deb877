"""catalog.py - the commands and the gRPC service that manage the databases of a fleet.

SPDX-License-Identifier: Apache-2.0
"""

import re

import installed_t4
from commands import Session, all_commands
from installed_t4 import Server, compare
from services import Client

# These are left out while they are 0, or depend on whether the database is awake yet.
LEFT_OUT = re.compile(r"requests_per_minute|cost_cents|held\[\]\.state\.|"
                      r"(?<!show )(?<!Upload )(?<!Show \.database)\.(size_bytes|leader|(?<!header\.)revision)")
SETTINGS = ("--label=team=shop --quota=1GiB --history-retention=2h --auto-compaction-mode=revision --auto-compaction-retention=100 "
            "--upload-max-age=1s --sleep=auto --lua --no-auth --max-connections=100 --max-watchers=100 "
            "--max-requests-per-second=1000 --max-bytes-in-flight=64MiB --certificate-names=t4-bound-blue --etcd-prefix=/blue")


def commands(run):
    run.each("database create blue --json", f"database set blue {SETTINGS} --json", "database create green --no-auth",
             "put k v --database=green", "snapshot save green.db --database=green", "database show green --json",
             "database create red --from-snapshot=green.db --no-auth", "database list --json", "database sleep green --json",
             "database wake green --json", "database drop red --json", "database list --dropped --json", "database undrop red --as=pink --json")
    run.each("database create green --from-snapshot=green.db --replace", "database set green --disarm",
             "database list --label=team=shop --sort-by=size --reverse", "database create white --save-context=white",
             "put k v --context=white")
    run("database attach moved %s --no-auth --json" % run("database detach pink --json")["url"])
    run("get k --database=moved", prints="k\nv\n")
    run.each("database create green", "database show nothing", "database undrop nothing", "get k --database=nothing", status=1)


def service(call, snapshot):
    for _ in range(2):
        call("Database/Create", database={"name": "copy"}, template="green")
    call("Database/Create of another", database={"name": "copy"})
    one = {"name": "one", "no_auth": True}
    call("Database/Create from a snapshot", database=one, snapshot=call("Database/Upload", data=snapshot).snapshot)
    call("Database/Set", database={"name": "one", "limits": {"watchers": 7}}, fields=["limits.watchers"])
    call("Database/List", limit=1)
    call("Database/Show", name="moved")
    call("Database/Show of nothing", name="nothing")
    call("Database/Drop", name="one")
    call("Database/Flush")
    call("Database/Flush after a backup", saved=True)
    call("Database/Summary")
    call("Store/Reseed to list", step="LIST")
    call("Store/Reseed to examine", step="EXAMINE")
    call("Store/Reseed to describe", step="DESCRIBE")
    for method in ("Undrop", "Wake", "Sleep"):
        call("Database/" + method, name="one")
    call("Database/Attach", database=one, url=call("Database/Detach", name="one").database.url)
    call.metadata = [("t4-database", "moved")]
    call("Server/Describe")


def check(tap, folder):
    run = Session(folder, list(all_commands(["database"])))
    with Server("--fleet", "--object-store=file://%s/fleet" % folder, "--bcrypt-cost=4") as run.server:
        run.server.start()
        commands(run)
        with Client(run.server, folder) as call:
            service(call, (folder / "green.db").read_bytes())
    run.report(tap, "for fleets")
    compare(tap, "catalog.txt", {line for line in run.found | call.found if not LEFT_OUT.search(line)}, "fields of the catalog's responses")
    if installed_t4.RECORD:
        tap.equal((set(run.commands) - run.ran) | {name for name in call.unused() if name.startswith("Database/")}, set(),
                  "every command ran, and every method was called")
