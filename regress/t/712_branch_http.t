#!/usr/bin/env python3
"""712_branch_http.t - REST, etcd's gateway, the pages and the console of live branches.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import pathlib
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import metrictest
import t4test
from clustertest import wait_for
from gatewaytest import Gateway, b64
from resttest import ROOT, Rest

TAP = t4test.Tap()


def page(path, headers=None, version="1.1", port=None):
    with Gateway(port or SERVER.port, version=version).open(path, None, headers, "GET") as response:
        return response.status, response.read().decode()


def branch(name, token=None):
    return Rest(SERVER, token, database=name)


def basic(password):
    return {"Authorization": "Basic " + base64.b64encode(b"root:" + password).decode()}


def is_awake(name):
    return "\nt4_revision " in page("/db/%s/metrics" % name, port=SERVER.metrics_port)[1]


def selectors():
    for name in ("main", "preview", "preview/fix"):
        branch(name).put("/keys/who", name.encode())
    for version in ("1.1", "2"):
        for base, headers, expected in (
                ("", {}, "main"), ("/db/main", {}, "main"), ("/db/preview", {}, "preview"), ("/db/preview%2Ffix", {}, "preview/fix"),
                ("", {"t4-branch": "preview"}, "preview"), ("", {"Host": "preview--fix.db.test:1"}, "preview/fix"),
                ("", {"X-Forwarded-Host": "preview.db.test"}, "preview"),
                ("/db/preview", {"t4-branch": "preview", "Host": "Preview.db.test"}, "preview")):
            value = json.loads(page(base + ROOT + "/keys/who", headers, version)[1]).get("value")
            with Gateway(SERVER.port, version=version).open(base + "/v3/kv/range", {"key": b64("who")}, headers) as response:
                TAP.equal((value, json.load(response)["kvs"][0]["value"]), (expected, b64(expected)),
                          "HTTP/%s: %r with %s reaches %s, by REST and by the gateway" % (version, base, headers, expected))
    for base, headers, status, problem in (
            ("/db/nope", {}, 404, "unknown-database"), ("", {"Host": "nope.db.test"}, 404, "unknown-database"),
            ("/db/preview", {"t4-branch": "main"}, 400, "invalid-request"), ("/db/", {}, 400, "invalid-request"),
            ("/db/..", {}, 400, "invalid-request"), ("/db/main%00", {}, 400, "invalid-request"),
            ("", {"t4-branch": ""}, 400, "invalid-request"), ("", {"t4-branch": "main", "T4-BRANCH": "preview"}, 400, "invalid-request"),
            ("", {"X-Forwarded-Host": "other.test"}, 400, "invalid-request"),
            ("", {"t4-database": "preview"}, 400, "invalid-request"), ("", {"Host": "preview.other.test"}, 403, "foreign-origin")):
        got, text = page(base + ROOT + "/keys/who", headers)
        TAP.equal((got, json.loads(text).get("type"), Gateway(SERVER.port).status(base + "/v3/kv/range", {"key": b64("who")}, headers)),
                  (status, ROOT + "/problems/" + problem, status), "%r with %s is an error, not main" % (base, headers))
    TAP.equal([json.loads(page(base + "/status")[1])["branch"] for base in ("", "/db/preview")], ["main", "preview"],
              "/status describes the chosen branch")
    with Gateway(SERVER.port).open(ROOT + "/keys/who", None, {"Origin": "https://app.test", "Access-Control-Request-Method": "GET",
                                                              "Access-Control-Request-Headers": "t4-branch"}, "OPTIONS") as response:
        TAP.equal((response.status, response.headers["Access-Control-Allow-Headers"]), (204, "Authorization, *"), "CORS allows the header")


def links():
    fix, prefix = branch("preview/fix"), "/db/preview%2Ffix"
    lease = fix.post("/leases", {"ttl": 100, "id": "7"}).headers["Location"]
    TAP.equal((lease, page(lease)[0], MAIN.get("/leases/7").status), (prefix + ROOT + "/leases/0000000000000007", 200, 404),
              "Location keeps the prefix")
    fix.delete("/leases/7")
    TAP.equal((fix.get("")["openapi"], fix.get("/openapi.json")["servers"], MAIN.get("/openapi.json").get("servers")),
              (prefix + ROOT + "/openapi.json", [{"url": prefix}], None), "so do the index and the OpenAPI document")
    with Gateway(SERVER.port).open(prefix, None, {"Accept": "text/html"}, "GET") as response:
        TAP.equal(response.headers["Location"], prefix + "/ui/", "a browser is sent to the branch's console")
    first, other = (rest.put("/keys/once", b"1", {"Idempotency-Key": "k"}) for rest in (MAIN, fix))
    TAP.equal((first.headers["T4-Idempotent-Replay"], other.headers["T4-Idempotent-Replay"], fix.get("/keys/once").status),
              (None, None, 200), "each branch has its own idempotency keys")
    return fix.post("/checkpoints", headers={"Prefer": "respond-async"}).headers["Location"]


def sleep(operation):
    with branch("preview").watch(key="w") as stream:
        wait_for("sleep", lambda: not is_awake("preview%2Ffix"))
        MAIN.put("/keys/w", b"main")
        TAP.ok(is_awake("preview"), "a watch keeps its branch awake, and scraping does not")
        branch("preview").put("/keys/w", b"preview")
        TAP.equal(stream.take(2)[1][2]["value"], "preview", "and sees only that branch")
    TAP.equal([page("/db/preview%2Ffix" + path)[0] for path in ("/readyz", "/health", "/livez", "/healthz", "/version", "/metrics", "/ui/")]
              + [is_awake("preview%2Ffix")], [200] * 7 + [False], "probes, metrics and the console's files wake nothing")
    TAP.equal((json.loads(page(operation)[1])["state"], is_awake("preview%2Ffix")), ("done", True), "an operation's result outlives the sleep")
    TAP.equal((page(operation[operation.index(ROOT):])[0], MAIN.items("/operations")), (404, []), "and main does not have it")


def metrics():
    def puts():
        return metrictest.total(SERVER, "t4_requests_total", op="txn")

    def states():
        return sum(metrictest.total(SERVER, "t4_fleet_databases", state=state) for state in ("awake", "closing"))

    wait_for("sleep", lambda: states() == 0)
    before, wakes = puts(), metrictest.total(SERVER, "t4_fleet_wake_seconds_count")
    with branch("preview").watch(key="w") as stream:
        stream.next()
        branch("preview").put("/keys/w", b"")
        stream.next()
        named = {name: value for name, labels, value in metrictest.samples(metrictest.page(SERVER)) if labels.get("database") == "preview"}
        TAP.equal((len(named), named["t4_database_revision"], named["t4_database_watchers"], named["t4_database_store_requests_total"] > 0,
                   states(), metrictest.total(SERVER, "t4_fleet_wake_seconds_count")),
                  (10, int(branch("preview").get("/status")["revision"]), 1, True, 1, wakes + 1), "an awake branch has ten series")
        awake = puts()
    wait_for("sleep", lambda: states() == 0)
    TAP.equal((awake > before, puts(), "preview" in metrictest.page(SERVER)), (True, awake, False),
              "the sums include a branch, and keep its counts when its own series have gone")


def failure():
    folder = pathlib.Path(SERVER.data_dir, "db")
    aside = folder.rename(folder.with_name("aside"))
    folder.touch()
    reply = branch("preview").get("/keys/who")
    TAP.ok(reply.problem == "unavailable" and "cannot serve preview" in reply["detail"] and SERVER.directory not in reply["detail"],
           "a branch that cannot open says so, without the server's paths", reply)
    wait_for("its probe to fail", lambda: branch("preview").get("/keys/who").status == page("/db/preview/readyz")[0] == 503)
    TAP.equal((page("/readyz")[0], page("/db/preview/livez")[0], metrictest.total(SERVER, "t4_fleet_failures_total") > 0), (200, 200, True),
              "the server stays ready, and counts the failure")
    folder.unlink()
    aside.rename(folder)
    wait_for("it to recover", lambda: branch("preview").get("/keys/who").status == 200)


def logins():
    MAIN.post("/users", {"name": "root", "password": "of main"})
    MAIN.put("/users/root/roles/root")
    MAIN.put("/auth", {"enabled": True})
    root = MAIN.log_in("root", "of main")
    root.post("/branches", {"name": "locked", "root_password": "of locked"})
    locked = branch("locked").log_in("root", "of locked")
    for path in (ROOT + "/whoami", "/status"):
        TAP.equal([page(base + path, basic(password))[0] for password in (b"of main", b"of locked") for base in ("", "/db/locked")],
                  [200, 401, 401, 200], path + " takes only the chosen branch's password")
    TAP.equal([rest.get("/whoami", headers=other.headers).status for rest in (root, locked) for other in (root, locked)],
              [200, 401, 401, 200], "a token works only where it was issued")
    TAP.equal([page("/db/locked/metrics", headers)[0] for headers in ({}, root.headers, locked.headers)], [401, 401, 200],
              "a branch's metrics need one of its users")
    TAP.equal(branch("preview").get("/keys/who").problem, "permission-denied", "a branch without authentication is refused once main has it")
    return root, locked


def closing(root, locked):
    with locked.watch(key="w") as stream, Gateway(SERVER.port).open("/db/locked/v3/watch", {"create_request": {"key": b64("w")}},
                                                                    locked.headers) as lines:
        stream.next()
        lines.readline()
        TAP.equal(root.delete("/branches/locked", force=1).status, 204, "a branch with open streams is removed")
        TAP.ok(all(event is None or event[1] == "error" for event in stream.take(2)) and b"error" in lines.read(), "which ends them")
    TAP.equal(locked.get("/keys/who").problem, "unknown-database", "and then it is unknown")


with t4test.T4(["--database-domain=db.test", "--sleep-after=300ms", "--cors=https://app.test", "--bcrypt-cost=4"]).start() as SERVER:
    MAIN = Rest(SERVER)
    MAIN.post("/branches", {"name": "preview"})
    MAIN.post("/branches", {"name": "fix", "from": "preview"})
    selectors()
    sleep(links())
    metrics()
    failure()
    closing(*logins())
    TAP.equal(SERVER.stop(), 0, "the server stops cleanly")
TAP.done()
