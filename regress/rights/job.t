#!/usr/bin/env python3
"""job.t - the guide's CI job with a real API server, on an S3 server that enforces its policy.  Run make check-rights.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import pathlib
import shutil
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import policytest
import quiettest
import t4test
from branchtest import EAGER, ask, checkpoint, everything, must, outgrow, start
from clustertest import wait_for
from etcdclient import Client
from policytest import policy
from storetest import metric, until

TAP = t4test.Tap()
MAPS = "/api/v1/namespaces/default/configmaps"
EAST, WEST, FIRST, SECOND = "s3://east/prod", "s3://west/prod", "s3://jobs/1", "s3://jobs/2"
BALLAST = 10000000  # otherwise the job would soon fold everything into files of its own
if not kubetest.find():
    TAP.skip_all("no kube-apiserver on PATH or in T4_KUBE_APISERVER")
if not os.path.exists(policytest.Versitygw.path):
    TAP.skip_all("versitygw was not built; run contrib/quickstart check-more")


def files(bucket, folder="prod/sst"):
    return {path.name for path in pathlib.Path(s3.files, bucket, folder).glob("*")}


def database(bucket, prefix):
    return policy(policytest.DATABASE, BUCKET=bucket, PREFIX=prefix)


def job_policy(number, site):
    return policy(policytest.CI_JOB, BUCKET=site, PREFIX="prod", CI_BUCKET="jobs", JOB=str(number))


def names(kube):
    return {item["metadata"]["name"] for item in kube.call("GET", MAPS)["items"]}


def create(kube, name):
    kube.call("POST", MAPS, {"metadata": {"name": name}, "data": {"random": os.urandom(2000).hex()}})


@contextlib.contextmanager
def creating(kube, acknowledged):
    """Creates objects during the block, and gives the list of failures."""
    stop, failures = threading.Event(), []

    def work():
        while not stop.wait(0.1):
            name = "job-" + os.urandom(6).hex()
            try:
                create(kube, name)
                acknowledged.add(name)
            except OSError as error:
                failures.append(error)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield failures
    finally:
        stop.set()
        thread.join()


def write_ballast(site):
    for number in range(20):
        site.client.put(b"ballast/%d" % number, os.urandom(BALLAST // 20))


def replace_everything(site, bucket):
    """Deletes every key, and collects the files that only the deleted keys needed."""
    written, folds = set(), metric(site, "t4_checkpoint_folds_total")
    while metric(site, "t4_checkpoint_folds_total") < folds + 2:
        write_ballast(site)
        site.client.delete(b"\0", b"\0")
        site.client.compact(checkpoint(site))
        written |= files(bucket)
    outgrow(site)
    must(owner.run("gc", f"--object-store=s3://{bucket}/prod"))
    TAP.ok(written - files(bucket), f"production has replaced all its data in {bucket}, and collected the garbage")


def lose_disk(server):
    """The new server has the same address, so the API server finds it."""
    server.kill()
    shutil.rmtree(server.data_dir)
    start(server)


def is_enforced(user):
    file = "/east/prod/sst/" + min(inherited)
    TAP.equal([user.request("GET", file), user.request("PUT", "/jobs/1/probe/test"), user.request("DELETE", "/jobs/1/probe/test")],
              [200, 200, 204], "the S3 server lets the job read an inherited file, and write its own prefix")
    for method, path in (("PUT", file), ("DELETE", file), ("PUT", "/east/prod/leader-lock"), ("DELETE", "/east/prod/manifest/latest"),
                         ("GET", "/east/prod/manifest/latest"), ("GET", "/east?list-type=2&prefix=prod%2F"), ("PUT", "/jobs/2/leader-lock")):
        TAP.equal(user.request(method, path), 403, f"it refuses {method} {path[:36]}")


def with_other_credentials(want):
    """The second job's own credentials have no rights in production, and it reads the site that has taken over."""
    statements = job_policy(2, "west")
    user = s3.grant("second", [s for s in statements if "jobs" in str(s["Resource"])])
    reader = s3.grant("reader", [s for s in statements if "jobs" not in str(s["Resource"])])
    profiles = pathlib.Path(s3.directory, "credentials")
    profiles.write_text(f"[production]\naws_access_key_id={reader.name}\naws_secret_access_key={reader.secret}\n")
    user.environment["AWS_SHARED_CREDENTIALS_FILE"] = str(profiles)
    with user.t4(SECOND, "--parent-store=" + WEST) as job:
        job.start(wait=False)
        TAP.ok(until(lambda: "--parent-plugin-option" in job.log()), "a job that may not read its parent is told what to do", job.log_tail())
    with user.start(SECOND, "--parent-store=" + WEST, "--parent-plugin-option=s3.profile=production") as job:
        job.client.put(b"second", b"1")
        lose_disk(job)
        got = everything(job.client)
        TAP.ok(got.pop(b"second") and got == want, "with other credentials, it reads the new primary's copy of the files")


def with_a_sealed_production():
    parent, own = "s3://east/sealed", "s3://jobs/3"
    admin = s3.grant("admin", database("east", "sealed") + database("jobs", "3"))
    user = s3.grant("third", policy(policytest.CI_JOB, BUCKET="east", PREFIX="sealed", CI_BUCKET="jobs", JOB="3"))
    keys = pathlib.Path(s3.directory, "seal.keys")
    keys.write_text(os.urandom(32).hex())
    seal = f"--object-store-encryption-key-file={keys}"
    with admin.start(parent, seal, *EAGER) as production:
        production.client.put(b"secret", b"value")
        checkpoint(production)
        must(admin.run("branch", "fork", "ci", "--into=seal+" + own, seal, "--endpoints=" + production.address))
        with user.start(own, seal) as job:
            TAP.equal(everything(job.client), everything(production.client), "the policy is enough for a sealed production")


with contextlib.ExitStack() as stack:
    s3 = stack.enter_context(policytest.Versitygw(["east", "west", "jobs"], ["production", "trusted", "first", "second", "reader", "admin", "third"]))
    with_a_sealed_production()
    owner = s3.grant("production", database("east", "prod") + database("west", "prod"))
    trusted = s3.grant("trusted", database("jobs", "1") + database("jobs", "2") + policytest.read_only(database("east", "prod")))
    user = s3.grant("first", job_policy(1, "east"))

    east = stack.enter_context(owner.start(EAST, "--standby-keep-deleted=0s", "--standby-interval=200ms", *EAGER))
    write_ballast(east)
    with kubetest.ApiServer(east.address) as production:
        for number in range(50):
            create(production, f"production-{number}")
        expected = names(production)
    checkpoint(east)
    west = stack.enter_context(owner.t4(WEST, "--standby-of=" + EAST, "--standby-interval=200ms", *EAGER)).start(wait=False)
    for name, url, leases in ("ci-1", FIRST, "drop"), ("ci-2", SECOND, "keep"):
        must(trusted.run("branch", "fork", name, "--into=" + url, "--expires=2h", "--leases=" + leases, "--endpoints=" + east.address))
    forked = everything(east.client)
    TAP.equal(files("jobs", "1/sst"), set(), "the fork copies no data")

    job = stack.enter_context(user.start(FIRST, "--checkpoint-interval=2s", "--scrub-interval=5s"))
    kube = stack.enter_context(kubetest.ApiServer(job.address))
    TAP.equal(names(kube), expected, "the job's API server has production's objects")
    with creating(kube, expected) as failures:
        inherited = files("east")
        replace_everything(east, "east")
        inherited &= files("east")
        is_enforced(user)
    TAP.equal(failures, [], "meanwhile, the job has served every request")

    with creating(kube, expected):
        lose_disk(job)
        said = must(owner.run("standby", "switchover", "--object-store=" + WEST, "--timeout=100s"))
        TAP.ok("no write was lost" in said, "production switches sites while the job runs", said)
        west.wait_ready()
        west.client = Client(west.address)
        replace_everything(west, "west")
        must(owner.run("verify", "--deep", "--object-store=" + WEST))
        lose_disk(job)
        count, lost_at = len(expected), time.time()
        wait_for("a write through the API server", lambda: len(expected) > count)
    TAP.equal(expected - names(kube), set(), "after two lost disks, the job has production's objects and all of its own")
    own = sum(path.stat().st_size for path in pathlib.Path(s3.files, "jobs/1/sst").iterdir())
    TAP.ok(own < BALLAST and b"ballast/0" in everything(job.client), "it still reads the inherited files from the old primary's store", own)
    wait_for("the scrub", lambda: metric(job, "t4_scrub_finished_timestamp_seconds") > lost_at)
    # On a busy machine, a scrub may take longer than the test's short interval.
    TAP.equal(quiettest.findings(ask(job, "doctor", "--json")[1], "scrub_overdue"), [], "its scrub and its doctor find nothing")
    TAP.ok("403" not in " ".join(quiettest.warnings(job.log())), "and the S3 server has refused it nothing", job.log_tail())
    must(user.run("verify", "--deep", "--object-store=" + FIRST))
    TAP.equal([key for key in everything(west.client) if key.startswith(b"/registry/")], [], "production has none of the job's objects")

    with_other_credentials(forked)

    for name in "ci-1", "ci-2":
        must(ask(west, "branch", "unfork", name))
    TAP.equal([json.loads(line)["name"] for line in must(ask(west, "branch", "list", "--json")).splitlines()], ["main"],
              "the new primary removes the branches")
    TAP.ok(wait_for("the collector", lambda: owner.run("gc", "--object-store=" + WEST) and not inherited & files("west")),
           "and then deletes the files that it had kept for them")
TAP.done()
