"""groups.py - the jobs of `breadth`. Rows with the same name do the same job, and are compared.

Each group's docstring gives its usual size.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

import bench
from features import embedded
from features.run import Run, Subject, b64

import authtest
import storetest
import t4test
from etcdclient import api

GROUPS: dict[str, Callable[[Run], None]] = {}
HERE = Path(__file__).parent


def group(function: Callable[[Run], None]) -> Callable[[Run], None]:
    GROUPS[function.__name__] = function
    return function


def list_keys(r: Run, s: Subject) -> None:
    s.calls("Maintenance/Defragment", [{}])  # otherwise only the smaller size would be read from the memtable
    with r.reading():
        r.command(s, "get --prefix /k/", "list")
        r.grpc(s, "list", "KV/Range", [{"key": b"/k/", "range_end": b"/k0"}])
        r.gateway(s, "list", "kv/range", key=b64("/k/"), range_end=b64("/k0"))
        if s.is_t4:
            r.pages(s, "list", "keys?prefix=/k/&limit=10000")
            r.row("list in pages of 100", "gRPC", s, lambda: s.grpc_pages(b"/k/", b"/k0", 100))
            r.row("list in pages of 100", "gateway", s, lambda: s.gateway_pages(b"/k/", b"/k0", 100))
            r.pages(s, "list in pages of 100", "keys?prefix=/k/&limit=100")
            r.rest(s, "folders", "GET", "keys?prefix=/&delimiter=/")
            r.pages(s, "search without a hit", "keys?prefix=/k/&match=nothing")


@group
def keys(r: Run) -> None:
    """20,000 keys of 200 bytes"""
    n = r.count(20000)
    for s in r.both():
        r.row("fill", s.named("gRPC"), s, lambda: s.fill(r.numbered("/k/", n)))
        list_keys(r, s)
        for flags in "-w json", "-w fields", "--keys-only", "--sort-by=MODIFY --limit=10", "--order=DESCEND --limit=10":
            r.command(s, "get --prefix /k/ " + flags)
        r.command(s, "snapshot save %s.db" % ("t4" if s.is_t4 else "etcd"), "snapshot save")
        if s.is_t4:
            r.command(s, "get --prefix /k/ --at=%d" % (s.revision() - 1), "get --prefix --at")
            r.rest(s, "contents", "GET", "contents")
            for words in "get --prefix /k/ --decode", "inspect list /k/", "status", "doctor", "usage keys", "export all.ndjson":
                r.command(s, words)
        r.command(s, "del --prefix /k/")
        if s.is_t4:
            r.command(s, "undo %d" % s.revision(), "undo that del")
        r.command(s, "compaction %d --physical" % s.revision(), "compact")
        r.command(s, "defrag")
    r.offline("import all.ndjson --data-dir=imported", "import")
    r.offline("snapshot status t4.db", "snapshot status")
    r.offline("snapshot restore t4.db --data-dir=restored", "snapshot restore")
    if os.path.exists(etcdutl := os.path.join(t4test.ETCD_DIR, "etcdutl")):
        for verb in "status", "restore":
            r.row("snapshot " + verb, "etcdutl", None, lambda: r.execute([etcdutl, "snapshot", verb, "etcd.db"]))


@group
def large(r: Run) -> None:
    """500 random values of 40 KiB"""
    n = r.count(500)
    for s in r.both():
        r.grpc(s, "puts", "KV/Put", ({"key": b"/k/%d" % i, "value": r.random.randbytes(40 << 10)} for i in range(n)), 8)
        r.command(s, "get --prefix /k/")
        if s.is_t4:
            r.rest(s, "checkpoint", "POST", "checkpoints", {})
            r.offline("verify --deep", store_of=s)


@group
def txn(r: Run) -> None:
    """1,000 operations in one transaction"""
    names = ["/t/%08d" % i for i in range(r.count(1000))]
    for s in r.both("--max-txn-ops=65536"):
        for job, compares, ops in [
                ("puts", [], ["put %s v" % key for key in names]),
                ("compares", ['version("%s") > "0"\n' % key for key in names], ["put x y"]),
                ("gets", [], ["get " + key for key in names]),
                ("puts and ranges", [], [op % key for key in names[::2] for op in ("put %s w", "get %s --prefix")])]:
            r.command(s, "txn", job, stdin=r.file("txn", "".join(compares) + "\n" + "\n".join(ops) + "\n\n\n"))
        r.gateway(s, "puts", "kv/txn", success=[{"request_put": {"key": b64(key), "value": b64("v")}} for key in names])
        if s.is_t4:
            r.rest(s, "puts", "POST", "txn", {"then": [{"put": {"key": key, "value": "v"}} for key in names]})
            r.rest(s, "gets", "POST", "txn", {"then": [{"get": {"key": key}} for key in names]})


@group
def apply(r: Run) -> None:
    """a file of 1,000 keys"""
    n, s = r.count(1000), r.t4()
    for job, flags in ("create", ""), ("dry run", "--dry-run"), ("change", "--prune"):
        r.file("keys.json", json.dumps(dict(r.numbered("", n, 100))))
        r.command(s, "apply --prefix=/app/ keys.json " + flags, job)
    r.command(s, "apply --prefix=/app/ keys.json", "nothing to change")


def read_past(r: Run, s: Subject, key: str) -> None:
    last = s.revision()
    middle = last // 2
    for words in "log", "log /quiet", "activity", "restore list":
        r.command(s, words)
    with r.reading():
        r.command(s, "inspect history " + key, "versions without their authors")
        r.pages(s, "versions with their authors", "history/%s?limit=10000" % key)
        r.pages(s, "versions with their authors in pages of 100", "history/%s?limit=100" % key)
        # The command asks for pages of 10,000 too.
        for job, words, path in [
                ("revisions", "log --limit=0", "revisions?"),
                ("revisions without routine ones", "log --limit=0 --skip-routine", "revisions?skip_routine=true&"),
                ("revisions of a key", "log --limit=0 " + key, "revisions?key=%s&" % key),
                ("diff", "branch diff main@%d main@%d" % (middle, last), "diff?from=%d&to=%d&" % (middle, last))]:
            r.command(s, words, job)
            r.pages(s, job, path + "limit=10000")
            r.pages(s, job + " in pages of 100", path + "limit=100")
    r.command(s, "get %s --at=%d" % (key, middle), "get --at")
    r.command(s, "undo --since=%d --dry-run" % middle, "undo --since --dry-run")
    r.command(s, "restore --to=%d --in-place --prefix=/h/ --dry-run" % middle, "restore --prefix --dry-run")


@group
def history(r: Run) -> None:
    """10,000 revisions of 5,000 keys"""
    n = r.count(10000)
    for s in r.both():
        s.puts([("/quiet", "x"), *(("/h/%08d" % (i % (n // 2)), r.value(i)) for i in range(n))])
        s.puts([("/h/last", "the-end")])
        request = {"create_request": {"key": b64("/h/"), "range_end": b64("/h0"), "start_revision": 2}}
        with r.reading():
            r.command(s, "watch --prefix /h/ --rev=2", "watch", until=b"the-end")
            r.row("watch", s.named("gateway"), s, lambda: s.stream("POST", "/v3/watch", request, b'"kv"', n))
            if s.is_t4:
                r.row("watch", "REST", s, lambda: s.stream("GET", "/t4/v1/watch?prefix=/h/&from_rev=2", None, b"event: put", n))
        if not s.is_t4:
            continue
        read_past(r, s, "/h/00000001")
        r.command(s, "export all.ndjson")
        for words in "verify", "verify --deep", "gc --dry-run", "recover":
            r.offline(words, store_of=s)
        r.offline("restore --to=%d --data-dir=copy" % (n // 2), "restore into a new directory", s)
        r.command(s, "restore --to=%d --in-place" % (n // 2), "restore --in-place")
        r.command(s, "forget --before=now --yes")
        s.server.stop()
        r.offline("store move --to=file://%s/moved" % r.folder, "store move", s)


@group
def versions(r: Run) -> None:
    """one key with 10,000 versions"""
    n, s = r.count(10000), r.t4("--wal-sync-upload=false")
    s.puts([("/quiet", "x"), *(("/h/one", r.value(i)) for i in range(n))])
    read_past(r, s, "/h/one")
    r.grpc(s, "1,000 gets of an old version", "KV/Range", [{"key": b"/h/one", "revision": 5}] * 1000)


@group
def slow_store(r: Run) -> None:
    """200 segments after 10 checkpoints, with 25 ms for each request"""
    s = r.t4()
    for i in range(r.count(10)):
        s.puts([("/quiet", str(i))])
        s.http("POST", "checkpoints", {})
    s.puts((("/h/%08d" % (i % 100), r.value(i)) for i in range(r.count(200))), window=1)
    s.slow_down()
    for words in "log", "log /quiet", "restore list", "mark here", "branch fork b", "put x y --branch=b", "branch merge b --into=main", "doctor":
        r.command(s, words)
    for words in "verify", "gc --dry-run", "recover", "status", "log":
        r.offline(words, store_of=s)
    s.server.stop()
    shutil.rmtree(s.server.data_dir)
    r.row("start with an empty disk", "server", s, s.server.start)


@group
def leases(r: Run) -> None:
    """5,000 leases, and as many keys on one of them"""
    ids = range(1, r.count(5000) + 1)
    for s in r.both():
        r.grpc(s, "grant", "Lease/LeaseGrant", ({"TTL": 3600, "ID": i} for i in ids))
        with r.reading():
            r.command(s, "lease list", "list")
            r.gateway(s, "list", "lease/leases")
        s.fill(r.numbered("/on/", len(ids)), lease=1)
        r.command(s, "lease timetolive 1 --keys")
        if s.is_t4:
            r.pages(s, "list with times and keys", "leases?limit=100")
            r.rest(s, "200 renewals", "POST", "leases/1:keepalive", times=200)
        r.command(s, "lease revoke 1")
        r.grpc(s, "revoke the others", "Lease/LeaseRevoke", ({"ID": i} for i in ids[1:]))


@group
def auth(r: Run) -> None:
    """300 users with a role each, and as many permissions in one role"""
    n, s = r.count(300), r.t4(authtest.FAST)
    r.file("password", "password\n")
    r.file("users.json", json.dumps({
        "roles": {"r%d" % i: [{"access": "readwrite", "prefix": "/u/%d/" % i}] for i in range(n)},
        "users": {"u%d" % i: {"roles": ["r%d" % i], "password_file": "password"} for i in range(n)}
        | {"root": {"roles": ["root"], "password_file": "password"}}}))
    r.command(s, "auth apply users.json")
    r.command(s, "auth apply users.json --user=root:password", "auth apply without a change")
    r.grpc(s, "logins", "Auth/Authenticate", ({"name": "u%d" % i, "password": "password"} for i in range(n)), 4)
    s.client.token = s.client.call("Auth/Authenticate", api.AuthenticateRequest(name="root", password="password")).token
    s.headers["Authorization"] = "Bearer " + s.client.token
    r.grpc(s, "grants to one role", "Auth/RoleGrantPermission",
           ({"name": "r0", "perm": {"key": b"/v/%d" % i}} for i in range(n)), 8)
    r.grpc(s, "revocations from one role", "Auth/RoleRevokePermission", ({"role": "r0", "key": b"/v/%d" % i} for i in range(n)), 8)
    r.row("a quota for each role", "REST", s, lambda: [s.http("PUT", "quotas/roles/r%d" % i, {"leases": 10}) for i in range(n)])
    for words in "quota list", "usage list":
        r.command(s, words + " --user=root:password", words)
    for kind in "user", "role":
        r.command(s, kind + " list --user=root:password", kind + " list")
        r.pages(s, kind + " list", kind + "s")


@group
def locks(r: Run) -> None:
    """200 waiters"""
    ids = range(1, r.count(200) + 1)
    for s in r.both():
        def take_turns() -> None:
            waiters = [s.client.begin("Lock/Lock", api.LockRequest(name=b"lock", lease=i), 600) for i in ids]
            storetest.until(lambda: s.client.range(b"lock/", b"lock0", count_only=True).count == len(ids))
            for kv in sorted(s.client.range(b"lock/", b"lock0").kvs, key=lambda kv: kv.create_revision):
                s.client.delete(waiters[kv.lease - 1].result().key)

        s.calls("Lease/LeaseGrant", ({"TTL": 3600, "ID": i} for i in ids))
        r.row("each takes its turn", s.named("gRPC"), s, take_turns)


@group
def merge(r: Run) -> None:
    """20,000 keys, of which a branch changes half"""
    n, s = r.count(20000), r.t4()
    s.fill(r.numbered("/k/", n, 100))
    r.command(s, "branch fork b")
    r.command(s, "get /k/00000001 --branch=b")
    s.metadata = [("t4-branch", "b")]
    s.fill(r.numbered("/k/", n // 2, 100))
    r.command(s, "branch diff main b", "diff")
    r.pages(s, "diff", "diff?from_branch=main&branch=b")
    for words in "merge b --into=main --dry-run", "merge b --into=main", "reset b", "unfork b":
        r.command(s, "branch " + words)


@group
def branches(r: Run) -> None:
    """30 branches, with 25 ms for each request"""
    n, s = r.count(30), r.t4()
    s.fill(r.numbered("/k/", 1000))
    r.row("fork all", "REST", s, lambda: [s.http("POST", "branches", {"name": "b%d" % i}) for i in range(n)])
    s.slow_down()
    for words in "branch list", "status", "doctor":
        r.command(s, words).is_urgent = True
    r.rest(s, "one branch", "GET", "branches/b3").is_urgent = True
    for words in "gc --dry-run", "verify", "recover":
        r.offline(words, store_of=s).is_urgent = True
    for words in "branch fork one-more", "branch unfork b2":
        r.command(s, words)


@group
def fleet(r: Run) -> None:
    """30 databases, with 25 ms for each request"""
    n, s = r.count(30), r.fleet()
    r.grpc(s, "create all", "Database/Create", ({"database": {"name": "d%d" % i, "no_auth": True}} for i in range(n)), 1)
    r.row("a put in each", "REST", s, lambda: [s.http("PUT", "/db/d%d/t4/v1/keys/a" % i, "b") for i in range(n)])
    backup = "file://%s/backup" % r.folder
    r.command(s, "backup save " + backup, "backup save")
    r.command(s, "backup save " + backup, "backup save without a change")
    r.offline("backup verify " + backup, "backup verify")
    r.offline("backup restore %s --object-store=file://%s/restored" % (backup, r.folder), "backup restore")
    s.slow_down()
    for words in "database list", "status", "doctor":
        r.command(s, words).is_urgent = True
    r.pages(s, "database list", "databases?limit=100").is_urgent = True
    for words in "create copy --no-auth --template=d1", "sleep d1", "wake d1", "drop d2":
        r.command(s, "database " + words)
    s.server.kill()  # its requests would count as the command's
    r.offline("recover", store_of=s).is_urgent = True


@group
def cluster(r: Run) -> None:
    """20,000 keys and 2,000 puts, through a follower of three servers"""
    for s in r.clusters():
        r.row("puts", s.named("gRPC"), s, lambda: s.puts(r.numbered("/p/", r.count(2000))))
        r.row("fill", s.named("gRPC"), s, lambda: s.fill(r.numbered("/k/", r.count(20000))))
        list_keys(r, s)
        for words in "member list", "snapshot save %s.db" % s.server.port, "del --prefix /k/":
            r.command(s, words, re.sub(r" \d+\.db", "", words))
        if s.is_t4:
            for words in "log --limit=0", "branch fork b", "doctor":
                r.command(s, words)
            s.calls("Lease/LeaseGrant", [{"TTL": 3600}] * r.count(1000))
            r.pages(s, "leases", "leases?limit=100")


@group
def kubernetes(r: Run) -> None:
    """2,000 objects in a namespace"""
    n, s = r.count(2000), r.t4()
    for size in 1, 2:
        first = s.revision()
        s.puts(("/registry/example.com/widgets/shop/w%d" % i, json.dumps({
            "apiVersion": "example.com/v1", "kind": "Widget", "spec": {"size": size},
            "metadata": {"name": "w%d" % i, "namespace": "shop", "uid": str(i), "labels": {"app": "web"}}})) for i in range(n))
    r.command(s, "get --object=widgets -n shop --decode", "decoded list")
    r.pages(s, "decoded list", "keys?object=widgets&decode=true&limit=1000")
    r.command(s, "branch diff main@%d main --decode" % first, "decoded diff")
    r.pages(s, "decoded diff", "diff?from=%d&decode=true" % first)
    for words in "log --limit=0 --decode", "log --limit=0 -l app=web", "log --limit=0 --skip-routine":
        r.command(s, words)
    r.command(s, "restore --to=%d --in-place -n shop" % first, "restore -n")


@group
def lua(r: Run) -> None:
    """2,000 keys in one call, as many writes with a trigger, and 100 waiting calls"""
    n, s = r.count(2000), r.t4("--script-exclusive-timeout=30s")
    r.ask(s, "script load queue index unique %s" % (HERE / "jobs.lua"))
    for name in re.findall(r"^function (\w+)", (HERE / "jobs.lua").read_text(), re.M):
        r.row(name, "Lua", s, lambda: s.http("POST", "scripts/jobs/functions/%s:call" % name, {"args": n}))
    for rule in "none", "empty", "index", "unique":
        r.row("puts with the trigger " + rule, "gRPC", s, lambda: s.fill(r.numbered("/%s/" % rule, n)))

    def serve_workers() -> None:
        take = authtest.request("Script/Call", name="queue.take", json=b'{"queue": "/q", "timeout": 3600}', wait_ms=280000)
        workers = [s.client.begin("Script/Call", take, 300) for _ in range(r.count(100))]
        storetest.until(lambda: bench.metric(s.server, "t4_script_waiting_calls") == len(workers))
        s.calls("Script/Call", [{"name": "queue.push", "json": b'{"queue": "/q", "body": "job"}'}] * len(workers), 1)
        for worker in workers:
            worker.result()

    r.row("a job for each waiting call", "gRPC", s, serve_workers)


@group
def deployments(r: Run) -> None:
    """20 modules with 10 functions each"""
    n, s = r.count(20), r.t4()
    (r.folder / "modules").mkdir()
    for version, job in enumerate(["load", "load again"]):
        for i in range(n):
            r.file("modules/m%d.lua" % i, "#!t4 lua name=m%d\n" % i + "".join(
                "function f%d() return %d end\n" % (k, version) for k in range(10)))
        r.command(s, "script load modules", job)
    for words in "list", "log", "rollback --load=last":
        r.command(s, "script " + words)


group(embedded.libt4)
