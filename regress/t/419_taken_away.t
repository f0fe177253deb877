#!/usr/bin/env python3
"""419_taken_away.t - what the primary takes away stays away at its standby. Arguments select cases by name.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import pki
import t4test
from buckettest import REGISTRY, side_by_side
from clustertest import wait_for
from diskfault import error_of
from resttest import Rest
from selecttest import Selecting, end_of
from standbytest import faults, standby_of
from storetest import metric

OFTEN = "--checkpoint-interval=100ms"
USERS = ("ann", "bob", "cat", "dan")
LOSSES = ("user delete ann", "usage revoke-tokens bob", "user revoke-role cat cat", "role revoke-permission dan k l")
REMOVED = ("test", "stem", "old", "old/leaf")


def must(site, line, *more):
    assert site.t4(*line.split(), *more, "--endpoints=" + site.servers[0].address, "--command-timeout=60s") == 0, site.said
    return site.said


def login(server, database, user, password=None):
    return Rest(server, database=database).post("/login", {"user": user, "password": password or authtest.password_of(user)})


def read(server, database, token, **query):
    return Rest(server, token, database).get("/keys", prefix="k", serializable="true", **query)


def watch(server, database, token=None):
    stream = Selecting(server.address, headers=[("t4-database" if "--fleet" in server.options else "t4-branch", database)] if database else [], token=token).watch_stream()
    created = stream.created(b"k", b"l")
    assert created.created and not created.canceled, created
    return stream


def users_and_branches(site):
    """lost rights and removed branches stay so while the copier lacks files, after a restart, and after a promotion"""
    def is_refused(database, token):
        return all(read(server, database, token, **query).status in (401, 403) for query in ({}, {"at": first}))

    def await_refusals():
        for (database, user), token in tokens.items():
            wait_for(f"the refusal of {user} in {database}", lambda d=database, t=token: is_refused(d, t), 60)
        for name in (None, *REMOVED):
            wait_for(f"the refusal of the old password in {name}", lambda n=name: login(server, n, "root").status in (401, 403), 60)
        for name in REMOVED:
            wait_for("the refusal of the new one in " + name, lambda n=name: login(server, n, "root", "new").status == 403, 60)
        assert "only for recovery" in login(server, "test", "root")["detail"]
        wait_for("a living child", lambda: read(server, "stem/live", login(server, "stem/live", "root", "new").get("token")).status == 200)
        assert "its-value" in must(standby, "branch diff main test --json --user=root:new"), standby.said
        assert must(standby, "branch list --user=root:new").count("only for recovery") == len(REMOVED), standby.said

    site.launch(OFTEN, authtest.FAST)
    site.checkpoint()
    first, primary, own = site.revision, site.servers[0], "k-only-in-test"
    root, as_root = authtest.enable(primary), "--user=root:" + authtest.password_of("root")
    for user in USERS:
        authtest.add_user(root, user, (authtest.READWRITE, b"k", b"l"))
    for name in (*REMOVED, "stem/live"):
        must(site, "branch fork " + name, as_root)
    must(site, f"put {own} its-value --branch=test", as_root)
    site.written.clear()
    with standby_of(site, faults(site), wrapper="fault+") as standby:
        server = standby.servers[0]
        callers = [*((database, user) for database in (None, "stem/live") for user in USERS), *((name, "root") for name in REMOVED)]
        tokens = {caller: wait_for("a login", lambda c=caller: login(server, *c).get("token")) for caller in callers}
        wait_for("the branch's write", lambda: own in str(read(server, "test", tokens["test", "root"])))
        for (database, _), token in tokens.items():
            assert read(server, database, token).status == 200 and (database or read(server, None, token, at=first).status == 200)
        watches = {caller: watch(server, caller[0], token) for caller, token in tokens.items()}

        faults(site, "fail get sst/ 1000000 denied")
        root.put(b"a new checkpoint")
        wait_for("the copier's failure", lambda: metric(server, "t4_standby_failing"))
        for database in ([], ["--branch=stem/live"]):
            for line in LOSSES:
                must(site, line, as_root, *database)
        authtest.auth(root, "UserChangePassword", name="root", password="new")
        faults(site, "denied")  # so that the copier never sees the removal of old/leaf by itself
        for words in ("test", "stem --keep-branches", "old/leaf", "old"):
            must(site, "branch unfork --user=root:new " + words)
        faults(site, "fail get sst/ 1000000 denied")
        await_refusals()
        for (database, _), stream in watches.items():
            assert end_of(stream) if database in REMOVED else stream.next().canceled
        assert standby.t4("restore", "--from=" + standby.url, "--branch=test", f"--data-dir={standby.top}/restored") == 0
        standby.kill()
        standby.start()
        await_refusals()
        assert standby.t4("standby", "promote", "--force", "--no-fence", "--object-store=" + standby.url) == 0
        wait_for("the promotion", lambda: Rest(server, login(server, None, "root", "new").get("token")).put("/keys/a", b"").status == 200)
        await_refusals()
        must(standby, "branch fork test/again --user=root:new")
        assert login(server, "test/again", "root").status == 403
        for words in ("merge test --into=main", "unfork test/again", "unfork test"):
            must(standby, "branch " + words, "--user=root:new")
        assert "its-value" in must(standby, f"get {own} --user=root:new")
        assert b"name test" not in standby.objects.get(REGISTRY)


def certificate(site):
    """without authentication, a removed branch stays readable, but not for the certificate that was bound to it"""
    def answer():
        with contextlib.closing(Selecting(secure, certificate="app")) as client:
            return error_of(lambda: client.range(b"k", b"l", serializable=True))

    pki.cert()
    pki.cert("--client=app")
    secure = "https://localhost:%d" % t4test.free_port()
    tls = ["--client-tls-cert=" + pki.path("server.pem"), "--client-tls-key=" + pki.path("server.key"), "--client-tls-ca=" + pki.path("ca.pem")]
    site.launch()
    site.put()
    site.fork("test", "--certificate-name=app")
    with standby_of(site) as standby:
        server = standby.servers[0]
        wait_for("the binding", lambda: "endpoints" in standby.objects.list() and b"app" in standby.objects.get("endpoints"))
        standby.stop()
        standby.start(*tls, f"--listen=http://{server.address},{secure}")
        standby.await_writes()
        wait_for("a read with the certificate", lambda: not answer())
        must(site, "branch unfork test")
        wait_for("its refusal", lambda: (error := answer()) and "not bound" in error.details(), 60)
        standby.await_writes()


def tenants(site):
    """a dropped or detached tenant, and a tenant's removed branch, end their watches and stay away after a restart"""
    def await_refusals():
        for name in names:
            wait_for("the refusal of " + name, lambda n=name: login(server, n, "root", "old").status in (403, 404), 60)
            assert read(server, name, tokens[name]).status in (403, 404)

    site.launch("--fleet", authtest.FAST)
    names = ("dropped", "dropped/fix", "detached", "green/fix")
    site.database = None
    for name in ("dropped", "detached", "green"):
        site.ask("POST", "/databases", {"name": name, "root_password": "old"})
    for name in ("dropped", "green"):
        must(site, "branch fork fix --user=root:old --database=" + name)
    with standby_of(site, "--fleet") as standby:
        server = standby.servers[0]
        tokens = {name: wait_for("a login", lambda n=name: login(server, n, "root", "old").get("token")) for name in names}
        watches = [watch(server, name, token) for name, token in tokens.items()]
        for line in ("database drop dropped", "database detach detached", "branch unfork fix --database=green --user=root:old"):
            must(site, line)
        await_refusals()
        assert all(end_of(stream) for stream in watches)
        standby.kill()
        standby.start()
        await_refusals()


CASES = [case for case in (users_and_branches, certificate, tenants) if case.__name__ in sys.argv or not sys.argv[1:]]
TAP = t4test.Tap()
for case, problem in zip(CASES, side_by_side([(case, False) for case in CASES], 2), strict=True):
    TAP.ok(not problem, case.__doc__, problem)
TAP.done()
