#!/usr/bin/env python3
"""574_user_quotas.t - the quotas of users and roles in a cluster, mostly through a follower.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import FAST, OK, READWRITE, add_user, attempt, auth, enable, grant, log_in, outcome, password_of
from branchtest import ask, must
from calltest import PATIENT, Scripts, fails, failure
from clustertest import Cluster, retry, wait_for
from etcdclient import Client, api
from gatewaytest import Gateway, b64
from resttest import Rest

TAP = t4test.Tap()
FULL = "RESOURCE_EXHAUSTED"
EVERYTHING = (READWRITE, b"\0", b"\0")
CALL = 100


def command(*words):
    return must(ask(FOLLOWER, *words, "--user=root:" + password_of("root")))


def quota(words):
    return command("quota", *words.split())


def listed(server):
    return Rest(server, ROOT.token).get("/quotas")


def on(server, client):
    return Scripts(server.address, token=client.token)


def grants(client):
    """How many more leases the client gets, up to ten.  It gives them back."""
    leases = []
    while len(leases) < 10 and failure(lambda: leases.append(client.lease_grant(900).ID)) == OK:
        pass
    for lease in leases:
        client.lease_revoke(lease)
    return len(leases)


def may_watch(client):
    return not attempt(client, "Watch/Watch", api.WatchRequest(create_request={"key": b"k"})).canceled


def combinations(ann):
    TAP.equal(grants(ann), 10, "there is no quota by default")
    quota("set role ann --leases=2")
    TAP.equal(grants(ann), 2, "a role's quota applies to a user who is already logged in")
    for role in ("large", "free"):
        auth(ROOT, "RoleAdd", name=role)
        auth(ROOT, "UserGrantRole", user="ann", role=role)
    quota("set role large --leases=5")
    TAP.equal(grants(ann), 5, "among roles, the largest quota applies")
    quota("set user ann --leases=3")
    quota("set user ann --watchers=2")
    TAP.equal(grants(ann), 3, "the user's own comes first")
    auth(ROOT, "UserGrantRole", user="ann", role="root")
    TAP.equal(grants(ann), 10, "the role root lifts it")
    auth(ROOT, "UserRevokeRole", name="ann", role="root")


def leases(ann):
    on(LEADER, ROOT).load("m", "function grant() return lease.grant(900) end function one() return 1 end")
    for role in ("ann", "bob"):
        grant(ROOT, role, CALL, b"m.", b"m/")
    first = ann.lease_grant(900).ID
    on(LEADER, ann).run("m.grant")
    Rest(FOLLOWER, ann.token).post("/leases", {"ttl": 900})
    got = failure(ann.lease_grant, 900)
    TAP.ok(got.startswith(FULL) and "quota" in got and "leases" in got, "leases count across servers, scripts and REST", got)
    fails(TAP, failure(ann.run, "m.grant"), FULL, "leases", "a script gets no more")
    fails(TAP, failure(ann.call, "Lock/Lock", api.LockRequest(name=b"lock")), FULL, "leases", "nor does a lock")
    TAP.equal(ann.keep_alive().ask(first).TTL, 900, "keepalives go on")
    ROOT.lease_revoke(first)
    TAP.equal(grants(ann), 1, "a lease is given back, whoever ends it")


def watchers(ann):
    stream = ann.watch_stream()
    stream.created(b"a")
    with Rest(FOLLOWER, ann.token).watch(key="a") as first:
        first.next()
        refused = stream.created(b"b")
        TAP.ok(refused.canceled and "quota" in refused.cancel_reason and "watchers" in refused.cancel_reason,
               "watchers count across gRPC and REST", refused)
        with Rest(FOLLOWER, ann.token).watch(key="a") as events:
            TAP.equal(events.next()[2].get("limit"), "watchers", "REST gets no more")
        TAP.ok(may_watch(on(LEADER, ann)), "another server has its own count")
        TAP.equal(listed(FOLLOWER)["users"], [{"name": "ann", "leases": 3, "watchers": 2, "used": {"leases": 2, "watchers": 2}}],
                  "the list shows the use")
    TAP.ok(wait_for("room", lambda: not stream.created(b"b").canceled), "a watcher is given back when it ends")
    stream.cancel()


def rates():
    """With one request a second, a request that counted twice would never pass."""
    bob = log_in(FOLLOWER, "bob")
    scripts, rest, gateway = on(FOLLOWER, bob), Rest(FOLLOWER, bob.token), Gateway(FOLLOWER.port)
    spare, lease = (bob.lease_grant(900).ID for _ in range(2))
    quota("set user bob --requests-per-second=1")
    ways = {"a put": lambda: outcome(bob, "KV/Put", key=b"k") == OK,
            "a streamed range": lambda: outcome(bob, "KV/RangeStream", key=b"k") == OK,
            "a call": lambda: failure(scripts.run, "m.one") == OK,
            "a watch": lambda: may_watch(bob),
            "a lock": lambda: outcome(bob, "Lock/Lock", name=b"lock", lease=lease) == OK,
            "REST": lambda: rest.put("/keys/k", b"v").status == 200,
            "REST without keys": lambda: rest.get("/whoami").status == 200,
            "the gateway": lambda: gateway.status("kv/range", {"key": b64("k")}, {"Authorization": bob.token}) == 200}
    for name, passes in ways.items():
        TAP.ok(wait_for(name, passes) and not all(passes() for _ in range(50)), name + " counts, and only once")
    refused = wait_for("a refusal", lambda: (reply := rest.get("/keys/k")).status != 200 and reply)
    TAP.ok((refused.status, refused.headers["Retry-After"]) == (429, "1") and "requests per second" in refused["detail"],
           "REST says when to try again", refused)
    fails(TAP, wait_for("a refusal", lambda: failure(bob.range, b"k").replace(OK, "")), FULL, "requests per second",
          "gRPC names the quota")
    keeper, deletion = bob.keep_alive(), api.RequestOp(request_delete_range=api.DeleteRangeRequest(key=b"k"))
    TAP.equal({(keeper.ask(lease).TTL, failure(bob.delete, b"k"), failure(bob.txn, success=[deletion]), rest.delete("/keys/k").status,
                outcome(bob, "Lock/Unlock", key=b"lock/0")) for _ in range(10)} | {failure(bob.lease_revoke, spare)},
              {(900, OK, OK, 404, OK), OK}, "keepalives, deletes, unlocks and revokes pass")
    keeper.cancel()
    same, other = (api.RequestOp(request_range=api.RangeRequest(key=key)) for key in (b"k", b"other"))
    TAP.equal([all(failure(bob.txn, success=success, failure=otherwise) == OK for _ in range(20)) for success, otherwise in (
        ([deletion], [same]), ([same], [deletion]), ([deletion], [other]), ([other, deletion], []), ([deletion], [same, same]))],
              [True, False, False, False, False], "so does Kubernetes' delete, but a delete does not hide other reads")
    TAP.ok(wait_for("the leader", lambda: failure(on(LEADER, bob).range, b"k") == OK), "another server has its own rate")
    auth(ROOT, "UserDelete", name="bob")
    auth(ROOT, "RoleDelete", role="large")
    TAP.equal([[q["name"] for q in listed(FOLLOWER)[kind]] for kind in ("users", "roles")], [["ann"], ["ann"]],
              "quotas go with their user or role")


def prefixes(ann):
    quota("set prefix p/ --bytes=10")
    ann.put(b"p/k", b"12345")
    fails(TAP, failure(ann.put, b"p/l"), FULL, 'prefix "p/"', "a follower passes on the refusal of a prefix")
    TAP.equal((failure(on(FOLLOWER, ROOT).put, b"p/r", b"123"), listed(FOLLOWER)["prefixes"][0]["used_bytes"]), (OK, 14),
              "root is not refused, but its bytes count")
    revision = ROOT.delete(b"p/r").header.revision
    ROOT.delete(b"p/k")
    ann.put(b"p/m", b"12345")
    reply = Rest(FOLLOWER, ann.token).post("/keys:restore", {"keys": ["p/k"], "to_rev": revision})
    TAP.equal(reply.problem, "no-space", "a user cannot restore beyond it")
    TAP.equal({outcome(ann, "Quota/List"), outcome(ann, "Quota/Remove", subject="prefix", name=b"p/"),
               outcome(ann, "Quota/Set", subject="user", name=b"ann")}, {"etcdserver: permission denied"},
              "a user can neither see nor change quotas")


def audit():
    def quotas():
        with open(os.path.join(FOLLOWER.directory, "audit.log")) as log:
            lines = [json.loads(line) for line in log if '"quota"' in line and line.endswith("\n")]
        return [(line["action"], line["user"], line["allowed"], line["quota"]) for line in lines]

    wait_for("the audit log", lambda: ("QuotaRemove", "ann", False, {"subject": "prefix", "name": "p/"}) in quotas())
    TAP.ok(("QuotaSet", "root", True, {"subject": "user", "name": "ann", "leases": 3}) in quotas(), "changes are audited", quotas())


def still_hold(server, ann, name):
    ann = on(server, ann)
    retry(ann.range, b"k")
    TAP.equal((grants(ann), failure(ann.put, b"p/l").partition(":")[0], failure(ann.put, b"p/m", b"1234567")),
              (1, FULL, OK), name)
    ann.put(b"p/m", b"12345")


with Cluster(FAST, "--audit-log=audit.log", "--audit-reads=false", *PATIENT) as cluster:
    LEADER, FOLLOWER = cluster.start(2)
    for user in ("ann", "bob"):
        add_user(Client(LEADER.address), user, EVERYTHING)
    ROOT = enable(LEADER)
    user = on(FOLLOWER, log_in(FOLLOWER, "ann"))
    combinations(user)
    leases(user)
    watchers(user)
    rates()
    prefixes(user)
    audit()
    LEADER.kill()
    wait_for("a new leader", FOLLOWER.leads)
    still_hold(FOLLOWER, user, "leases and bytes are counted after a failover")
    newcomer = cluster.add().start(wait=False)
    wait_for("the new server", newcomer.is_ready)
    FOLLOWER.stop()
    wait_for("the new server to lead", newcomer.leads)
    still_hold(newcomer, user, "and on a server that began with an empty disk")
TAP.done()
