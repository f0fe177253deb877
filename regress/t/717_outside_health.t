#!/usr/bin/env python3
"""717_outside_health.t - the server and the tools of an outside branch know what it is, and what threatens it.

Arguments name the parts to run.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

from branchtest import EAGER, ask, begin, checkpoint, end, everything, fill, must, start  # noqa: E402
from clustertest import Cluster  # noqa: E402
from fleettest import Fleet  # noqa: E402
from outsidetest import Prefixes, t4  # noqa: E402
from resttest import Rest  # noqa: E402
from storetest import metric, status_page, until  # noqa: E402

PATIENT = "--command-timeout=60s"


def says(result, text, name, fails=False):
    TAP.ok((result[0] != 0) == fails and text in result[1], name, *result)


def does_not_start(server, text, name):
    """The log may only warn, so the text must be in the last error."""
    server.start(wait=False)
    says((server.wait(60), "\n".join(server.log().splitlines()[-2:])), text, name, fails=True)


def findings(server):
    found = json.loads(ask(server, "doctor", "--json", PATIENT)[1]).get("findings", [])
    return {f["check"]: f for f in found if f["severity"] != "note" and f["check"] != "same_disk"}


def alarms(server):
    return [alarm["name"] for alarm in Rest(server).get("/status").get("alarms", [])]


def production(stores, *names, options=()):
    main = stores.start("prod", *EAGER, *options)
    fill(main)
    checkpoint(main)
    for name in names:
        must(ask(main, "branch", "fork", name, "--expires=1h", "--into=" + stores.url(name)))
    return main


def hydrated(server):
    assert until(lambda: Rest(server).get("/status")["hydrated"])
    return server


def restart(server):
    server.stop()
    return start(server)


def delete(stores, name, *patterns):
    for pattern in patterns:
        for path in (stores.folder / name).glob(pattern):
            (shutil.rmtree if path.is_dir() else os.unlink)(path)


def identity():
    with Prefixes() as stores:
        main = production(stores, "ci")
        label = "outside branch ci of " + stores.url("prod")
        job = restart(hydrated(stores.start("ci", "--scrub-interval=1s")))
        TAP.ok(until(lambda: status_page(job).get("outside_branch") == "ci"), "after a warm start, /status names the branch")
        status = Rest(job).get("/status")
        TAP.equal((status["branch"], status["parent_store"]), ("main", stores.url("prod")), "it is still selected as main")
        TAP.ok("outside_branch" not in status_page(main), "production is no branch")
        says(ask(job, "status"), stores.url("prod"), "t4 status names the parent")
        says(stores.run("ci", "status"), stores.url("prod"), "also without the server")
        says(ask(job, "branch", "list"), label, "so does t4 branch list")
        job.client.put(b"k", b"v")
        says(ask(job, "restore", "--in-place", "--to-revision=12"), label, "and the line that names a command's database")
        expiry = [json.loads(line)["expires_ms"] for line in must(ask(main, "branch", "list", "--json")).splitlines()][1]
        says(stores.run("ci", "branch", "list", "--json"), f'"expires_ms":{expiry}', "the list has the expiry from the parent")
        TAP.equal((findings(job), alarms(job)), ({}, []), "a healthy branch is quiet")

        must(ask(main, "branch", "set", "ci", "--expires=9m"))
        found = findings(job)
        TAP.ok(list(found) == ["branch_expiring"] and alarms(job) == ["PARENT"] and until(lambda: "expires soon" in job.log()),
               "doctor, the alarms and the log warn of the expiry", found)
        main.stop()
        must(t4(*found["branch_expiring"]["command"].split()[1:]))
        TAP.equal(findings(job), {}, "doctor's command ends that")

        inherits, = (stores.folder / "ci").glob("inherits*")
        for harm in (inherits.unlink, lambda: inherits.write_bytes(inherits.read_bytes().replace(b"forks", b"spoon"))):
            before = job.log().count("was written again")
            harm()
            TAP.ok(until(lambda n=before: job.log().count("was written again") > n) and b"forks" in inherits.read_bytes(),
                   "a server puts a lost or damaged inherits back")
        job.stop()
        must(stores.run("ci", "verify"))
        saved = inherits.read_bytes()
        inherits.unlink()
        lost = "inherits, which names its parent, is missing"
        says(stores.run("ci", "verify"), lost, "verify notices the loss", fails=True)
        TAP.ok("t4 store repair" in (plan := stores.run("ci", "recover")[1]) and lost in plan, "so does t4 recover", plan)
        does_not_start(stores.server("ci"), lost, "and a start on an empty disk")
        start(job)
        TAP.ok(until(lambda: "parent_unreadable" in findings(job)), "and a server that never knew the parent")
        TAP.ok(until(lambda: metric(job, "t4_store_history_lost") + metric(job, "t4_store_lost") > 0), "whose scrub reports it")
        inherits.write_bytes(saved)
        assert until(lambda: status_page(job).get("outside_branch") == "ci")

        must(stores.run("ci", "branch", "detach"))
        TAP.ok(until(lambda: findings(job) == {}) and "outside_branch" not in status_page(job),
               "after a detach, the running server is an ordinary one", findings(job))
        TAP.ok(not inherits.exists(), "and does not bring inherits back")


def two_steps():
    with Prefixes() as stores:
        main = production(stores)
        key, other = (must(stores.run("prod", "branch", "fork", "--branch-id=" + name)).strip() for name in ("ci", "other"))
        job = stores.start("ci", "--branch-prefix=prod/", "--branch-checkpoint=" + key)

        def run(server, checkpoint_key, *words):
            variables = {"T4_OBJECT_STORE": stores.url("ci"), "T4_BRANCH_PREFIX": "prod/", "T4_BRANCH_CHECKPOINT": checkpoint_key}
            return end(begin(*words, "--endpoints=" + server.address, environment=variables))

        for words in (("put", "k", "v"), ("status",), ("branch", "list")):
            says(run(job, key, *words), "", f"with T4_BRANCH_CHECKPOINT, t4 {words[0]} accepts the branch's server")
        says(run(main, key, "put", "k", "v"), "serves main", "but not production", fails=True)
        says(run(job, other, "put", "k", "v"), "serves main", "nor the server of another fork", fails=True)
        must(ask(main, "branch", "fork", "--branch-id=asked"))
        main.stop()
        says(stores.run("prod", "branch", "promote", "asked"), "another store", "a two-step fork through a server is not promoted without its writes", fails=True)


def cluster():
    with Prefixes() as stores, Cluster() as servers:
        main = production(stores)
        must(ask(main, "branch", "fork", "ci", "--into=" + servers.store.plain_url))
        members = servers.start(2)
        must(ask(main, "branch", "unfork", "ci"))
        TAP.ok(until(lambda: sorted(findings(members[1]).get("branch_expired", {}).get("servers", [])) == ["a", "b"]) and
               status_page(members[1])["outside_branch"] == "ci", "a follower knows the branch and its fate too")


def outage():
    with Prefixes() as stores:
        main = production(stores, "ci", options=["--next-object-store=" + stores.url("moved")])
        control = stores.folder / "control"

        def parent_fails(line):
            control.with_suffix(".new").write_text(line + "\n")
            control.with_suffix(".new").rename(control)

        flags = "--parent-store=fault+" + stores.url("prod"), f"--parent-plugin-option=fault.control={control}"
        job = hydrated(stores.start("ci", *EAGER, "--scrub-interval=1s", *flags))
        for fault in ("outage", "denied"):
            parent_fails("hold any *" if fault == "denied" else fault)
            if fault == "denied":
                checkpoint(restart(job))
                TAP.ok(until(lambda: status_page(job).get("outside_branch")), "a parent that hangs does not stop a warm start")
                parent_fails(fault)
            removed, folds = metric(job, "t4_checkpoint_removed_objects_total"), metric(job, "t4_checkpoint_folds_total")
            fill(job)  # this makes a fold with the inherited runs due
            while metric(job, "t4_checkpoint_folds_total") == folds:
                checkpoint(job)
            checkpoint(job)
            TAP.ok(until(lambda n=removed: metric(job, "t4_checkpoint_removed_objects_total") > n),
                   f"a branch writes, folds and collects garbage without its parent: {fault}")
            scrubbed = metric(job, "t4_scrub_bytes_total")
            assert until(lambda n=scrubbed: metric(job, "t4_scrub_bytes_total") > n and "PARENT" in alarms(job))
            TAP.equal((list(findings(job)), metric(job, "t4_checkpoint_failures_total"), metric(job, "t4_store_losses_total")),
                      (["parent_unreadable"], 0, 0), "that is reported, but not as damage")
        plan = must(stores.run("ci", "recover", *flags))
        TAP.ok("must be allowed to read" in plan and not re.search("damaged|no effect", plan),
               "t4 recover asks for the right to read", plan)
        parent_fails("")
        TAP.ok(until(lambda: findings(job) == {}), "the finding ends with the outage", findings(job))

        must(ask(main, "store", "move", "--online", "--to=" + stores.url("moved"), "--dial-timeout=1m"))
        TAP.ok(until(lambda: stores.url("moved") in findings(job).get("parent_unreadable", {}).get("reason", "")),
               "a move is noticed while the old store is still there")


def release():
    with Prefixes() as stores:
        main = production(stores, "early", "late", "idle", "unused")
        forked = everything(main.client)
        early, late = (hydrated(stores.start(name, *EAGER)) for name in ("early", "late"))
        late.stop()
        for name in ("early", "late", "idle", "unused"):
            must(ask(main, "branch", "unfork", name))
        main.stop()
        # An unfork deletes the branch's own runs at once, but leaves the files that main still uses.
        TAP.ok("branch_expired" in findings(early) and "PARENT" in alarms(early), "doctor and the alarms report an unfork")
        TAP.ok(until(lambda: "has saved its keys" in early.log()), "the server saves its keys at once", early.log_tail())
        delete(stores, "prod", "sst*", "run*")
        restart(early)
        for _ in range(4):
            checkpoint(early)
        TAP.ok(until(lambda: metric(early, "t4_checkpoint_removed_objects_total") > 0), "its collector goes on")
        want = everything(early.client)
        early.kill()
        TAP.equal(everything(stores.start("early").client), want, "it survives a lost disk")

        gone = "has expired there or was unforked"
        does_not_start(stores.server("unused"), gone, "a start on an empty disk ends with the cause")
        says(stores.run("unused", "verify"), gone, "verify names it", fails=True)
        says(stores.run("unused", "recover"), "fork again", "t4 recover knows that no repair can help")
        # S3 denies a missing object to those who may not list the bucket.
        (stores.folder / "control").write_text("fail read branches/0 1000 denied\n")
        no_list = "--parent-store=fault+" + stores.url("prod"), f"--parent-plugin-option=fault.control={stores.folder}/control"
        does_not_start(stores.server("idle", *no_list), gone, "the cause is also found without the right to list")

        plan = stores.run("late", "recover", "--data-dir=" + late.data_dir)[1]
        TAP.ok("Start the server on" in plan and "t4 branch detach" in plan, "with a data directory, it has a plan", plan)
        start(late)
        assert until(lambda: "has saved its keys" in late.log()), late.log_tail()
        plan = must(stores.run("late", "recover", "--endpoints=" + late.address))
        must(stores.run("late", "recover", "--endpoints=" + late.address, re.search(r"--apply=\w+", plan)[0]))
        TAP.ok(until(lambda: "branch_expired" not in findings(late)), "the next plan detaches it, which ends the finding")
        late.kill()
        TAP.equal(everything(stores.start("late").client), forked, "that plan works")


def fleet():
    with Fleet() as host:
        host.create("db", no_auth=True)
        host.rest("db").put("/keys/key", b"value")
        url = "fault+file://" + host.store.path + "/ci"
        must(host.t4("branch", "fork", "ci", "--database=db", "--into=" + url, "--parent-store=" + host.show("db")["url"]))
        says(host.t4("database", "attach", "job", url), "t4 branch detach", "a fleet refuses to attach an outside branch", fails=True)
        says(host.t4("database", "create", "job", "--template=db/ci"), "t4 branch detach", "or to copy one", fails=True)
        must(t4("branch", "detach", "--object-store=" + url))
        says(host.t4("database", "attach", "job", url), "", "until it is detached")


for part in (identity, two_steps, cluster, outage, release, fleet):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
