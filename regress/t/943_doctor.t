#!/usr/bin/env python3
"""943_doctor.t - t4 doctor finds real problems of a server, a cluster and a fleet, and its commands help.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import shlex
import shutil
import sys
from concurrent import futures

import grpc

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import clocktest
import metrictest
import t4test
from clustertest import Cluster, wait_for
from diskfault import Disk
from fleettest import PATIENT, Fleet
from resttest import Rest
from sitetest import Site, pair, t4

TAP = t4test.Tap()


def doctor(server, *words):
    return t4("doctor", "--endpoints=" + getattr(server, "address", server), *PATIENT, *words)


def findings(server, *words):
    """By check and subject, in their order."""
    found = json.loads(doctor(server, "--json", *words).stdout)["findings"]
    assert all(f["text"] and f["advice"] and f["command"] for f in found), found
    return {(f["check"] + " " + f.get("subject", "")).strip(): f for f in found}


def finding(server, name, *words):
    return wait_for(name, lambda: findings(server, *words).get(name))


def paste(server, start):
    """Runs the suggested command that begins with these words."""
    done = t4(*shlex.split(re.search("run: t4 (%s.*)" % start, doctor(server).stdout)[1]), *PATIENT)
    assert done.returncode == 0, done.stdout


def nearly_fill(api):
    while (status := api.get("/status"))["used_bytes"] < 0.85 * status["quota_bytes"]:
        assert api.put("/keys/private-" + status["revision"], b"private" * 9000).status < 300


def one_server():
    clock = clocktest.Clock()
    with t4test.T4(["--quota-backend-bytes=4MiB", "--bcrypt-cost=4", "--call-key-prefix=private/"], clock.environment) as server:
        server.add_tls()
        api = Rest(server.start())
        TAP.equal(list(findings(server)), ["same_disk", "no_auth"], "a new server has no bucket and no users")
        quiet = doctor(server, "--ignore=same_disk")
        TAP.equal([doctor(server).returncode, quiet.returncode, "Nothing needs attention" in quiet.stdout,
                   doctor(server, "--ignore=same-disc").returncode], [1, 0, True, 2], "a warning fails unless it is ignored")
        TAP.ok("all data" in quiet.stdout.splitlines()[-1], "and then the last line says what that costs", quiet.stdout)
        nearly_fill(api)
        TAP.ok("% of its quota" in finding(server, "quota_nearly_full")["text"], "a nearly full quota")
        clock.set(360 * clocktest.DAY)
        api.put("/keys/private", b"")
        finding(server, "clock")
        while api.put("/keys/private", bytes(900000)).status < 300:
            pass
        finding(server, "quota_full")
        found = findings(server)
        TAP.equal(list(found), ["quota_full", "clock", "certificate_expiring clients", "same_disk", "no_auth"], "the worst comes first")
        checks = [f["check"] for f in found.values()]
        TAP.equal([[f["check"] for f in api.get("/diagnosis")["findings"]], [a["text"] for a in api.get("/status")["alarms"]],
                   [labels["check"] for name, labels, n in metrictest.samples(metrictest.page(server)) if name == "t4_doctor_findings" and n]],
                  [checks, [found["quota_full"]["text"], found["clock"]["text"]], checks], "REST, the status and the metrics agree")
        clock.set(370 * clocktest.DAY)
        TAP.equal(finding(server, "certificate_expired clients")["severity"], "critical", "an expired certificate")
        for name in ("root", "private-user"):
            api.post("/users", {"name": name, "password": "private"})
        paste(server, "auth enable")
        TAP.ok("t4:monitor" in doctor(server, "--user=private-user:private").stdout, "an ordinary user is told which role it needs")
        path = pathlib.Path(server.directory, "report")
        said = doctor(server, "--user=root:private", "--report=%s" % path).stdout
        TAP.ok("no_auth" not in said and "private" not in said, "the pasted command has helped, and no command has the password", said)
        TAP.equal([word in path.read_text() for word in ("quota_full", "--quota-backend-bytes=4MiB", "t4_nospace 1", "private", server.directory)],
                  [True, True, True, False, False], "a report has findings, settings and metrics, but no key, value, secret or path")
        TAP.ok("cannot write" in doctor(server, "--user=root:private", "--report=/dev/full").stdout, "a lost report is an error")


def cluster():
    with Cluster() as servers:
        first, second = servers.start(2)
        third = servers.add("--object-store-unsafe").start()
        TAP.equal(finding(second, "unsafe_store")["servers"], [third.name], "any server reports what only another one knows")
        TAP.ok(wait_for("all", lambda: len(finding(first, "no_auth")["servers"]) == 3), "what all of them find is listed once")
        third.kill()
        finding(first, "member_unreachable " + third.name)
        TAP.ok("of 3 servers" in doctor(first).stdout, "a dead server is named and counted")
        with servers.store_outage():
            second.kill()
            TAP.ok(wait_for("trouble", lambda: {"not_ready", "store_failing"} & set(findings(first))), "it needs no peer and no store")


def dead_ends(primary, copy):
    """The primary's bucket is gone. What a newcomer tries must lead to the right command."""
    for line, wanted in (("recover --object-store=" + primary.url, "Name more data directories"), ("standby status", "t4 status"),
                         ("standby status --endpoints=" + copy.first.address, "takes --object-store"),
                         ("standby switchover --object-store=" + copy.url, "t4 recover"),
                         ("failover", "t4 help standby"), ("undo last --endpoints=" + copy.first.address, "t4 log")):
        said = t4(*line.split()).stdout
        TAP.ok(wanted in said, "t4 %s leads on: %s" % (line.split("=")[0], wanted), said)
    put = ["put", "a", "b", "--command-timeout=1s", "--endpoints=" + primary.first.address]
    TAP.ok(wait_for("a timeout", lambda: "t4 doctor" in t4(*put).stdout), "a write that hangs leads to t4 doctor")
    TAP.ok(wait_for("the advice", lambda: "t4 recover" in " ".join(doctor(primary.first).stdout.split())), "and that leads to t4 recover")


def branch_server():
    with Site(1) as site:
        site.launch().put(b"first")
        site.ask("branch", "fork", "a")
        with t4test.T4(["--object-store=" + site.url, "--branch=a", "--quota-backend-bytes=1MiB"]).start() as server:
            assert Rest(site.first, database="a").get("/keys").status >= 400
            TAP.ok("database_failed a" not in findings(site.first), "a branch with a server of its own has not failed")
            TAP.ok("different_databases" in findings(server.address + "," + site.first.address), "a branch is not main")
            name = Rest(server).post("/branches", {"name": "b"})["name"]
            while Rest(server, database=name).put("/keys/a", bytes(900000)).status < 300:
                pass
            finding(server, "database_full " + name)
            command = re.search("run: t4 (doctor.*)", doctor(server, "--branch=a").stdout)[1]
            TAP.ok("quota_full" in t4(*command.split(), *PATIENT).stdout, "the command for a branch's branch reaches that one", command)


def standby():
    with Site(1) as primary, Site(1, "--standby-max-lag=1s") as copy:
        pair(primary, copy, is_named=False)
        TAP.ok("auth enable" not in doctor(copy.first).stdout, "a standby gets no command that it would refuse")
        TAP.ok(not any("differ" in name for name in findings(copy.first.address + "," + primary.first.address)),
               "it is the same database as its primary")
        TAP.ok("Losing the primary" in json.loads(doctor(copy.first, "--json").stdout)["promise"]["text"], "and has a promise of its own")
        copy.link.control("outage")
        TAP.ok(re.search(r"\d+ s behind", finding(copy.first, "standby_behind")["text"]), "a standby's lag")
        deleted = primary.path.rename(primary.path.with_name("deleted"))
        wait_for("the deletion", lambda: shutil.rmtree(deleted, ignore_errors=True) or not deleted.exists())
        dead_ends(primary, copy)


def fleet():
    with Fleet("--object-store-unsafe", "--bcrypt-cost=4") as server:
        server.create("fine")
        for name in ("full", "tight", "broken"):
            server.create(name, no_auth=True, quota_bytes=4 << 20)
        nearly_fill(server.rest("tight"))
        while server.rest("full").put("/keys/a", bytes(900000)).status < 300:
            pass
        for name in ("fine", "full", "tight", "broken"):
            server.act(name, "sleep")
            server.wait_state(name, "asleep")
        wakes = metrictest.total(server, "t4_fleet_wake_seconds_count")
        found = findings(server, "--limit=1")
        TAP.equal(list(found), ["open_access", "database_full full", "unsafe_store", "database_nearly_full tight", "same_disk",
                                "database_unprotected broken", "database_unprotected"], "a fleet's list covers its sleepers")
        TAP.ok("2 more" in found["database_unprotected"]["text"], "those beyond the limit are counted")
        for no_auth in (True, False):
            for name in ("fine", "broken"):
                server.rest("catalog").call("PATCH", "/databases/" + name, {"no_auth": no_auth == (name == "fine")})
            TAP.equal([name for name in findings(server) if name.endswith((" fine", " broken"))],
                      ["database_locked broken" if no_auth else "database_unprotected broken"],
                      "what a sleeper's authentication really is decides, not only its setting")
        TAP.equal(metrictest.total(server, "t4_fleet_wake_seconds_count"), wakes, "none has woken")
        pathlib.Path(server.show("broken")["url"].split("://")[1], "fleet").write_text("garbage")
        server.act("broken", "wake")
        TAP.ok(finding(server, "database_failed broken")["reason"], "a failed database, with the reason")
        path = pathlib.Path(server.directory, "report")
        TAP.equal(list(findings(server, "--database=full")), ["quota_full", "no_auth"], "a tenant gets only its own findings")
        for name in ("full", "tight"):
            paste(server, "database set %s --quota" % name)
        TAP.ok(wait_for("room", lambda: not any("_full" in name for name in findings(server))), "the suggested quotas help")
        wait_for("a write", lambda: server.rest("tight").put("/keys/a", b"").status < 300)
        server.store.control("fail put wal/ 1000000 denied")
        wait_for("the outage", lambda: server.t4("put", "a", "b", "--database=tight", "--command-timeout=1s")
                 and {"store_failing", "not_ready"} & set(findings(server, "--database=tight")))
        told = doctor(server, "--database=tight", "--json", "--report=%s" % path).stdout.replace(str(path), "") + path.read_text()
        TAP.equal([word for word in ("broken", "unsafe", "process_", "t4_fleet", "shared_settings", "://", server.store.path, server.directory) if word in told], [],
                  "even during an outage, it learns nothing of the host or of others")
        TAP.ok(finding(server, "database_uploads tight"), "the administrator sees whose uploads fail")
        server.store.control()


def failed_branch():
    with Fleet() as server:
        server.create("blue", no_auth=True)
        server.rest("blue").post("/branches", {"name": "p"})
        main = pathlib.Path(server.show("blue")["url"].split("://")[1], "cluster")
        [identity] = [path for path in main.parent.rglob("cluster") if path != main]
        intact = identity.read_bytes()
        identity.write_text("garbage")
        assert server.rest("blue/p").get("/keys").status >= 400
        wait_for("its sleep", lambda: "t4_database_failed{" not in metrictest.page(server))
        TAP.ok("database_failed blue/p" in findings(server), "a failed branch stays listed between two attempts")
        identity.write_bytes(intact)
        paste(server, "database wake")
        TAP.ok("database_failed blue/p" not in findings(server), "until the suggested command has run")


def bad_disk():
    with t4test.T4() as server:
        disk = Disk(server)
        api = Rest(server.start())
        disk.says("crawl")
        wait_for("the warning", lambda: api.put("/keys/kept", b"v") and "syncs of the log are slow" in server.log())
        api.put("/keys/kept", b"v")
        disk.good()
        TAP.ok("over 0.5 s" in finding(server, "disk_slow")["text"], "slow syncs")
        TAP.equal(server.log().count("syncs of the log are slow"), 1, "the log does not repeat that for each sync")

        def is_refused():
            answer = t4("put", "k", "v", "--endpoints=" + server.address, *PATIENT)
            return answer.returncode != 0 and "t4 snapshot save" in answer.stdout

        os.rename(server.data_dir, server.data_dir + "-moved")
        wait_for("a refusal", is_refused)
        os.rename(server.data_dir + "-moved", server.data_dir)
        TAP.ok(any(api.put("/keys/last", b"v").status < 300 for _ in t4test.polls(120)),
               "a moved directory refuses writes only until it is back", server.log_tail())
        os.rename(server.data_dir, server.data_dir + "-removed")
        shutil.rmtree(server.data_dir + "-removed", ignore_errors=True)
        wait_for("a refusal", is_refused)
        found = findings(server)
        TAP.ok("t4 snapshot save" in found["log_removed"]["command"] and "store_failing" not in found,
               "a removed directory: writes are refused, and the advice is a snapshot", found)
        t4("defrag", "--endpoints=" + server.address, *PATIENT)  # the server must survive that
        snapshot = os.path.join(server.directory, "rescue.db")
        saved = t4("snapshot", "save", snapshot, "--endpoints=" + server.address, *PATIENT)
        TAP.ok(saved.returncode == 0, "which works", saved.stdout)
        server.kill()
        shutil.rmtree(server.data_dir)
        t4("snapshot", "restore", snapshot, "--data-dir=" + server.data_dir)
        TAP.equal(Rest(server.start()).get("/keys/last").status, 200, "and has the acknowledged writes")


def moved_before_upload():
    for _ in t4test.polls(120):
        with t4test.T4(["--upload-max-age=1s"]) as server:
            api, moved = Rest(server.start()), server.data_dir + "-moved"
            api.put("/keys/kept", b"v")
            os.rename(server.data_dir, moved)
            if os.path.exists(moved + "/store/leader-lock"):  # the upload was faster
                continue
            wait_for("the upload to fail", lambda: "store-memory" in server.log())
            os.rename(moved, server.data_dir)
            wait_for("a write", lambda: api.put("/keys/last", b"v").status < 300, 30)
            TAP.equal(api.get("/keys/kept").status, 200, "the first upload into a moved directory does not end the server")
            return
    raise TimeoutError("each upload came before the move")


def etcd_server():
    old = grpc.server(futures.ThreadPoolExecutor(1))
    port = old.add_insecure_port("127.0.0.1:0")
    old.start()
    done = t4("doctor", "--endpoints=127.0.0.1:%d" % port, *PATIENT)
    old.stop(0).wait()
    TAP.ok(done.returncode == 1 and "is etcd" in done.stdout and "t4 status" in done.stdout,
           "a server without the method does not pass for healthy", done.stdout)


for part in (one_server, bad_disk, moved_before_upload, cluster, branch_server, standby, fleet, failed_branch, etcd_server):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
TAP.done()
