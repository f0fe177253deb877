#!/usr/bin/env python3
"""719_branch_rights.t - the manual's S3 policies let a branch work, and keep it from changing production.

The policies come from the manual's text. regress/rights has the same job on a real S3 server.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")

import policytest  # noqa: E402
from branchtest import EAGER, ask, checkpoint, everything, fill, must, outgrow, start  # noqa: E402
from clocktest import Clock  # noqa: E402
from policytest import policy  # noqa: E402
from resttest import Rest  # noqa: E402
from storetest import metric, until  # noqa: E402

PRODUCTION, JOB = "s3://bucket/prod", "s3://bucket/ci/123"
AT_PRODUCTION = "--object-store=" + PRODUCTION
NAMES = {"BUCKET": "bucket", "PREFIX": "prod", "CI_BUCKET": "bucket", "JOB": "ci/123"}
READS_PRODUCTION = policytest.read_only(policy(policytest.DATABASE, **NAMES))
ROOT = "--user=root:only-for-the-job"


def of_production():
    with s3.lock:
        return {key: body for key, body in s3.objects.items() if key.startswith("prod/")}


def was_refused(user):
    return [(action, key) for name, action, key in s3.refused if name == user.name]


def failed_start(user, url, *options):
    """Returns the last lines of the log."""
    with user.t4(url, "--take-over-now", *options) as server:
        server.start(wait=False)
        assert server.wait(60) != 0, server.log()
        return server.log_tail(3)


def complaint(server):
    """Returns the log once it has a hint. A server that cannot read an inherited file may keep trying."""
    server.start(wait=False)
    assert until(lambda: "hint=" in server.log()), server.log()
    return server.log()


def cannot_hurt_production(user):
    """Production's server has stopped, so nothing but the policy is in the way."""
    before = of_production()
    file = next(key for key in before if key.startswith("prod/sst/"))
    TAP.equal({user.request(method, "/bucket/" + key) for method in ("PUT", "DELETE")
               for key in (file, "prod/leader-lock", "prod/branches/latest")}, {403}, f"{user.name} cannot write or delete in production")
    TAP.ok("403" in failed_start(user, PRODUCTION), "nor take it over")
    for words in (("unfork", "main", "--force", "--keep-branches"), ("unfork", "other", "--force"), ("promote", "load", "--force")):
        result = user.run("branch", *words, AT_PRODUCTION)
        TAP.ok(result[0] != 0 and ("main" in words or "403" in result[1]), "nor run t4 branch " + " ".join(words), *result)
    own = "prod/" + FOLDER
    TAP.equal([key for key, _ in before.items() ^ of_production().items() if not key.startswith(own)], [], "production is unchanged")


def ci_job():
    statements = policy(policytest.CI_JOB, **NAMES)
    user = s3.grant("job", [s for s in statements if "/prod/" not in str(s["Resource"])])
    with user.t4(JOB, "--scrub-interval=1s", *EAGER) as job:
        said = complaint(job)
        TAP.ok("allowed to read" in said and PRODUCTION in said and "PutObject" not in said,
               "without its rights in production, the job is told that it must read there", said)
        with s3.lock:
            s3.grant("job", statements)
            s3.refused.clear()
        job.wait_ready()
        TAP.ok("only in the log" in must(ask(job, "get", "tail", ROOT)), "the job has production's keys")
        TAP.ok(until(lambda: must(ask(job, "get", "lock", ROOT)) == ""), "but not its locks")
        must(ask(job, "put", "job", "written", ROOT))
        TAP.ok(until(lambda: metric(job, "t4_scrub_finished_timestamp_seconds") > 0), "it scrubs its store", job.log_tail())
    with user.start(JOB) as job:
        TAP.ok("written" in must(ask(job, "get", "job", ROOT)), "it survives a lost disk")
        job.stop()
    must(user.run("gc", "--object-store=" + JOB))
    must(user.run("verify", "--deep", "--object-store=" + JOB))
    TAP.equal(was_refused(user), [], "the policy allows all that it has asked for")
    TAP.equal({user.request("GET", "/bucket" + path) for path in
               ("?list-type=2&prefix=prod%2Fsst%2F",
                *("/" + key for key in of_production() if {"wal", "log", "checkpoint", "manifest"} & set(key.split("/"))))},
              {403}, "it can neither read production's log nor learn the names of later files")
    cannot_hurt_production(user)

    must(owner.run("branch", "unfork", "ci-123", AT_PRODUCTION))
    with user.t4(JOB) as job:
        said = complaint(job)
    TAP.ok("expired" in said, "although S3 answers 403 for a file that is gone, the job learns the cause", said)


def two_steps():
    flags = "--branch-prefix=prod/", "--branch-checkpoint=" + must(owner.run("branch", "fork", "--branch-id=two", AT_PRODUCTION)).strip()
    statements = policy(policytest.CI_JOB, **NAMES | {"JOB": "ci/two"})
    said = failed_start(s3.grant("two", statements), "s3://bucket/ci/two", *flags)
    TAP.ok("allowed to read" in said and "PutObject" not in said, "the two-step form asks for more, but only to read", said)
    with s3.grant("two", statements + READS_PRODUCTION).start("s3://bucket/ci/two", *flags) as job:
        TAP.ok(b"tail" in everything(job.client), "which is enough")


def server_of_its_own():
    parent, _, own = FOLDER.removeprefix("branches/").rstrip("/").partition("-")
    user = s3.grant("branch", policy(policytest.ONE_BRANCH, PARENT=parent, ID=own, **NAMES))
    with user.start(PRODUCTION, "--branch=load", *EAGER) as server:
        outgrow(server)
        must(ask(server, "branch", "fork", "child"))
        must(ask(server, "put", "--branch=load/child", "k", "v"))
        must(ask(server, "branch", "unfork", "child"))
        written = everything(server.client)
    with user.start(PRODUCTION, "--branch=load") as server:
        TAP.equal(everything(server.client), written, "a branch with a server of its own survives a lost disk")
        server.stop()
    TAP.equal(was_refused(user), [], "the policy allows all that it has asked for")
    cannot_hurt_production(user)


def sealed_production():
    """Then its prefix is deleted, which the job sees only as denied requests."""
    names, parent, own = NAMES | {"PREFIX": "sealed", "JOB": "ci/sealed"}, "s3://bucket/sealed", "s3://bucket/ci/sealed"
    admin = s3.grant("admin", policy(policytest.DATABASE, **names) + policy(policytest.DATABASE, BUCKET="bucket", PREFIX="ci"))
    user, clock = s3.grant("sealed-job", policy(policytest.CI_JOB, **names)), Clock()
    with tempfile.NamedTemporaryFile("w") as keys:
        print(os.urandom(32).hex(), file=keys, flush=True)
        seal = "--object-store-encryption-key-file=" + keys.name
        with admin.start(parent, seal, *EAGER) as production:
            fill(production)
            checkpoint(production)
            forked = everything(production.client)
            must(admin.run("branch", "fork", "ci", "--into=seal+" + own, seal, "--endpoints=" + production.address))
        status, said = user.run("verify", "--deep", "--object-store=" + own, seal)
        TAP.ok(status == 0 and was_refused(user) == [], "the job's policy is enough for a sealed production", said, *was_refused(user))

        name = next(key for key in s3.objects if key.startswith("sealed/sst/"))
        file = s3.objects.pop(name)
        said = user.run("verify", "--deep", "--object-store=" + own, seal)[1]
        TAP.ok("allowed to read" in said and "has lost it" in said, "for a denied file of a readable parent, the hint names both causes", said)
        s3.objects[name] = file

        user.environment |= clock.environment
        with user.start(own, seal, "--scrub-interval=1s") as job:
            TAP.equal(everything(job.client), forked, "the job has the sealed keys")
            assert until(lambda: Rest(job).get("/status")["hydrated"] and metric(job, "t4_scrub_finished_timestamp_seconds") > 0)
            TAP.equal(metric(job, "t4_store_losses_total"), 0, "its scrub misses nothing, although it has no file of its own yet")
            with s3.lock:
                s3.objects = {key: body for key, body in s3.objects.items() if not key.startswith("sealed/")}
            TAP.ok(until(lambda: "cannot read its parent" in ask(job, "doctor")[1]) and until(lambda: "may have been deleted" in job.log()) and
                   "has saved its keys" not in job.log(), "a job whose parent was deleted names that as a possible cause", job.log_tail())
            clock.advance(11 * 60)
            TAP.ok(until(lambda: "has saved its keys" in job.log()), "if that lasts, it saves its keys", job.log_tail())
            said = ask(job, "doctor")[1]
            TAP.ok("may have been deleted" in said and "t4 branch detach" in said, "and doctor says how to end the finding", said)
            job.kill()
        with user.start(own, seal) as job:
            TAP.equal(everything(job.client), forked, "it then survives a lost disk")
            must(admin.run("branch", "detach", "--object-store=" + own, seal))
            TAP.ok(until(lambda: "parent" not in ask(job, "doctor")[1]), "the detach works", ask(job, "doctor")[1])


def passing_denials():
    names, parent, own = NAMES | {"PREFIX": "moody", "JOB": "ci/moody"}, "s3://bucket/moody", "s3://bucket/ci/moody"
    admin = s3.grant("admin", policy(policytest.DATABASE, **names) + policy(policytest.DATABASE, BUCKET="bucket", PREFIX="ci"))
    user, clock = s3.grant("moody-job", policy(policytest.CI_JOB, **names)), Clock()
    user.environment |= clock.environment
    reads = "GET /bucket/moody/"

    def saves():
        return job.log().count("has saved its keys")

    def refuse_for_long(code):
        s3.clear()
        s3.rule(reads, s3.status(403, code), 1 << 30)
        assert until(lambda: "cannot read its parent" in ask(job, "doctor")[1])
        for step in 11 * 60, 0:  # the job must look at its parent before and after the jump
            looks = s3.count(reads + "branches/latest")
            assert until(lambda n=looks: s3.count(reads + "branches/latest") > n + 2)
            clock.advance(step)

    with admin.start(parent, *EAGER) as production:
        fill(production)
        checkpoint(production)
        must(admin.run("branch", "fork", "ci", "--into=" + own, "--endpoints=" + production.address))
    with user.start(own, "--scrub-interval=1s") as job:
        assert until(lambda: Rest(job).get("/status")["hydrated"])
        refuse_for_long("ExpiredToken")
        said = ask(job, "doctor")[1] + job.log()
        TAP.ok("denied access for over" not in said and saves() == 0, "an expired token is not taken for a deleted parent", said)
        refuse_for_long("AccessDenied")
        TAP.ok(until(lambda: saves() > 0), "a lasting denial of access is", job.log_tail())
        s3.clear()
        assert until(lambda: "can rely on its parent again" in job.log())
        looks = s3.count(reads + "branches/latest")
        assert until(lambda: s3.count(reads + "branches/latest") > looks + 1)
        before = saves()
        must(admin.run("branch", "unfork", "ci", "--object-store=" + parent))
        TAP.ok(until(lambda: saves() > before), "if the denial ends, the job saves its keys again when it is released", job.log_tail())


with policytest.Amazon() as s3:
    owner = s3.grant("production", policy(policytest.DATABASE, **NAMES))
    trusted = s3.grant("trusted", policy(policytest.DATABASE, BUCKET="bucket", PREFIX="ci") + READS_PRODUCTION)
    with start(owner.t4(PRODUCTION, *EAGER)) as main:
        fill(main)
        main.client.put(b"lock", lease=main.client.lease_grant(3600).ID)
        checkpoint(main)
        main.client.put(b"tail", b"only in the log")
        must(trusted.run("branch", "fork", "ci-123", "--into=" + JOB, "--expires=2h", "--leases=drop", "--reset-users",
                        "--new-user-password-file=-", "--endpoints=" + main.address, text=ROOT.partition(":")[2]))
        FOLDER = json.loads(must(ask(main, "branch", "fork", "load", "--json")))["checkpoint"].partition("checkpoint/")[0]
        must(ask(main, "branch", "fork", "other"))
        main.stop()
    TAP.equal(s3.refused, [], "production needs no rights in the job's store, and the fork only reads production's")
    ci_job()
    two_steps()
    server_of_its_own()
    sealed_production()
    passing_denials()
TAP.done()
