#!/usr/bin/env python3
"""871_rest_access.t - users, permissions and the audit log over REST, all on a follower.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
sys.path.insert(0, os.path.join(sys.path[0], "..", "rest"))

import t4test
from clustertest import Cluster, wait_for
from document import operations
from etcdclient import api
from examples import try_route
from resttest import Rest

TAP = t4test.Tap()
# Listed here, so that a mistake in the table of routes cannot open a route unnoticed.
PUBLIC = {"list_routes", "get_openapi", "list_problems", "get_problem", "log_in"}
ANY_USER = {"get_traffic", "remove_marks", "whoami", "grant_lease", "get_moment", "get_restore_points",
            "list_marks", "add_mark", "list_members", "list_alarms", "get_status", "get_durability"}
PREDEFINED = {
    "t4:monitor": {"list_settings", "list_plugins", "list_watches", "list_slow_calls", "list_calls", "list_checkpoints",
                   "list_branches", "get_branch", "get_mirror", "list_usage", "list_quotas", "get_diagnosis"},
    "t4:backup": {"get_snapshot", "get_hash", "list_checkpoints", "create_checkpoint", "verify_checkpoint", "verify_store",
                  "list_operations", "get_operation", "save_fleet_backup"},
    # The routes that name a module also need a permission for it.
    "t4:deploy": {"list_scripts", "load_scripts", "put_script", "list_triggers", "list_calls", "list_loads", "roll_back_load",
                  "list_script_errors"}}


def forwarding(rest):
    revision = rest.put("/keys/a", b"old")["revision"]
    TAP.equal((rest.put("/keys/a", b"dry", dry_run=1)["effects"][0]["value"], rest.get("/keys/a")["value"]), ("dry", "old"),
              "a forwarded dry run writes nothing")
    rest.post("/leases", {"ttl": 9000, "id": "1"})
    first, again = (r.put("/keys/a", b"new", {"Idempotency-Key": "k"}, lease="1") for r in (rest, Rest(LEADER)))
    TAP.equal((again, again.headers["T4-Idempotent-Replay"]), (first, "true"), "another server knows an idempotency key")
    TAP.equal((rest.post("/leases/1:keepalive")["ttl"], rest.items("/leases")[0]["keys"]), (9000, ["a"]), "leases work")
    FOLLOWER.client.call("KV/Compact", api.CompactionRequest(revision=int(first["revision"]), physical=True))
    TAP.equal(rest.get("/keys/a", rev=revision)["value"], "old", "and so do reads below compaction")


def set_up(rest):
    replies = [rest.post("/users", {"name": name, "password": "secret"}) for name in ("root", "team:a/maria", "nobody")]
    replies += [rest.post("/roles", {"name": "app"}),
                rest.post("/roles/app/permissions", {"op": "readwrite", "prefix": "app/"}),
                rest.post("/roles/app/permissions", {"op": "call", "key": "m.f"}),
                rest.put("/users/team:a%2Fmaria/roles/app"), rest.put("/users/root/roles/root"),
                rest.put("/auth", {"enabled": True})]
    TAP.equal([r.status for r in replies], [201] * 4 + [204] * 5, "REST alone turns authentication on")
    TAP.equal(rest.post("/login", {"user": "root", "password": "wrong"}).problem, "unauthenticated", "a wrong password fails")
    basic = {"Authorization": "Basic " + base64.b64encode(b"root:secret").decode()}
    TAP.ok(rest.get("/whoami", headers=basic)["admin"], "Basic authentication works")


def every_route(anonymous, nobody):
    document = anonymous.get("/openapi.json")
    for method, path, operation in operations(document):
        if operation["operationId"] in PUBLIC:
            continue
        replies = [try_route(rest, document, method, path, operation) for rest in (anonymous, Rest(FOLLOWER, "forged"), nobody)]
        TAP.ok([r.status for r in replies[:2]] == [401, 401] and (replies[2].status == 403) != (operation["operationId"] in ANY_USER),
               "%s refuses a caller without rights" % operation["operationId"], *replies)


def predefined_roles(root, nobody):
    document = root.get("/openapi.json")
    for role, expected in PREDEFINED.items():
        root.post("/roles", {"name": role})
        root.put("/users/nobody/roles/" + role)
        TAP.equal({operation["operationId"] for method, path, operation in operations(document)
                   if operation["operationId"] not in PUBLIC | ANY_USER
                   and try_route(nobody, document, method, path, operation).status != 403}, expected, role + " opens only its routes")
        root.delete("/roles/" + role)


def permissions(root, maria):
    rules = [{"op": "readwrite", "prefix": "app/"}, {"op": "call", "key": "m.f"}]
    TAP.equal(maria.get("/whoami"), {"auth_enabled": True, "user": "team:a/maria", "admin": False, "roles": ["app"],
                                     "permissions": rules}, "whoami shows the permissions")
    TAP.equal(root.items("/roles"), [maria.get("/roles/app")], "users see their own roles")
    for question, rule in (({"op": "delete", "prefix": "app/x"}, rules[0]), ({"op": "read", "prefix": "app"}, None),
                           ({"op": "call", "key": "m.f"}, rules[1]), ({"op": "read", "key": "m.f"}, None)):
        answers = maria.post("/authz:check", question), root.post("/authz:check", question | {"user": "team:a/maria"})
        TAP.equal([(a["allowed"], a.get("rule")) for a in answers], [(bool(rule), rule)] * 2, "authz:check %s" % question)
    with maria.watch(prefix="app/") as stream:
        maria.put("/keys/app/x", b"secret", {"T4-Via": "console", "X-Request-Id": "r-1", "Idempotency-Key": "k"})
        TAP.equal(stream.take(2)[1][2]["key"], "app/x", "a user writes and watches, with idempotency keys of their own")
        TAP.equal([r.status for r in (maria.get("/keys", prefix="app/"), maria.get("/keys/a", rev=2),
                                      maria.put("/keys/a", b"", dry_run=1))], [200, 403, 403], "within their rights")
        root.delete("/roles/app/permissions", prefix="app/")
        root.put("/keys/app/y", b"")
        TAP.equal((stream.next()[2].get("status"), stream.next()), (403, None), "revoking the permission ends the watch")
    path = "/users/team%3Aa%2Fmaria"
    TAP.equal([r.status for r in (root.put(path + "/password", {"password": "new"}), maria.get("/whoami"),
                                  root.delete(path + "/roles/app"), root.delete("/roles/app"), root.delete(path), root.get(path))],
              [204, 401, 204, 204, 204, 404], "root changes and deletes a user")
    TAP.equal([u["name"] for u in root.items("/users")], ["nobody", "root"], "and lists the others")


def library(root):
    loaded = root.post("/scripts", {"library": ["counter", "counter"], "sources": ["#!t4 lua name=own\n"]})
    TAP.equal(sorted(module["name"] for module in loaded.get("items", [])), ["counter", "own", "t4lib"],
              "a library module is loaded by its name, with what it requires")
    TAP.equal([root.post("/scripts", {"library": [name]}).problem for name in ("missing", "../lua/queue")], ["not-found"] * 2,
              "a name is not a path")


def audit():
    def text():
        with open(os.path.join(FOLLOWER.directory, "audit.log")) as log:
            return log.read().rpartition("\n")[0]

    wait_for("the audit log", lambda: "r-1" in text())
    lines = [json.loads(line) for line in text().splitlines()]
    TAP.equal([(e["user"], e["checks"][0]["key"]) for e in lines if e.get("request_id") == "r-1"], [("team:a/maria", "app/x")],
              "the audit log has the write")
    TAP.ok(any("counter" in e.get("modules", []) for e in lines), "and the library module")
    TAP.ok(any(e.get("action") == "add_user" and e.get("user") == "nobody" and not e["allowed"] for e in lines)
           and "secret" not in text(), "and the refusals, but no secret")


def origin():
    TAP.ok(FOLLOWER.stop() == 0, "the follower stops", FOLLOWER.log_tail())
    history = subprocess.run([FOLLOWER.binary, "inspect", "history", "app/x", "--origin", "--data-dir", FOLLOWER.data_dir],
                             capture_output=True, text=True)
    TAP.ok(all(word in history.stdout for word in ("maria", "console", "r-1")), "the history names the user and the console", history)


with Cluster("--election-timeout=60000", "--bcrypt-cost=4", "--audit-log=audit.log", "--audit-reads=false") as cluster:
    LEADER, FOLLOWER = cluster.start(2)
    client = Rest(FOLLOWER)
    forwarding(client)
    set_up(client)
    every_route(client, client.log_in("nobody", "secret"))
    predefined_roles(client.log_in("root", "secret"), client.log_in("nobody", "secret"))
    library(client.log_in("root", "secret"))
    permissions(client.log_in("root", "secret"), client.log_in("team:a/maria", "secret"))
    audit()
    origin()
TAP.done()
