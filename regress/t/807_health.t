#!/usr/bin/env python3
"""807_health.t - every probe, page and metric tells the same story, and a server without a leader denies nothing.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import metrictest
import t4test
from clustertest import NO_LEADER, Cluster, retry, wait_for
from etcdclient import Client, api
from gatewaytest import Gateway, b64
from resttest import Rest
from storetest import until

import health_pb2  # isort: skip

SERVING, NOT_SERVING = 1, 2
tap = t4test.Tap()


def basic(name, password):
    return {"Authorization": "Basic " + base64.b64encode(("%s:%s" % (name, password)).encode()).decode()}


def grpc_health(server, method, kind):
    call = getattr(server.client.channel, kind)("/grpc.health.v1.Health/" + method, lambda _: b"",
                                                health_pb2.HealthCheckResponse.FromString)
    return call(None, timeout=120)


def opinions(server, root):
    """What each source says about: is it ready, is there a leader, does it lead?"""
    with contextlib.closing(Client(server.address, token=root.token)) as client:
        status = client.status()
    metrics = {name: value for name, _, value in metrictest.samples(metrictest.page(server))}
    page = Gateway(server.port).call("/status", method="GET", headers={"Authorization": "Bearer " + root.token})
    command = json.loads(subprocess.run(
        [server.binary, "status", "--json", "--endpoints=" + server.address, "--user=root:" + authtest.password_of("root")],
        capture_output=True, check=False).stdout or "{}")
    rest = Rest(server, root.token).get("/status")  # the console shows this
    ready = {"/readyz": server.is_ready(), "/health": server.page("/health?exclude=NOSPACE")[0] == 200,
             "gRPC health": grpc_health(server, "Check", "unary_unary").status == SERVING,
             "Status": not any(error.startswith("t4: not ready: ") for error in status.errors),
             "/status": page.get("ready"), "t4 status": command.get("ready"), "t4_ready": metrics["t4_ready"] == 1,
             "REST": "NOT_READY" not in [alarm["name"] for alarm in rest["alarms"]]}
    has_leader = {"Status leader": status.leader != 0, "Status errors": NO_LEADER not in status.errors,
                  "/status state": page["state"] in ("leading", "following"), "REST leader": "leader_id" in rest,
                  "has_leader": metrics["etcd_server_has_leader"] == 1}
    leads = {"/healthz/leader": server.leads(), "Status is leader": status.leader == status.header.member_id,
             "/status leading": page["state"] == "leading", "t4 status leading": command.get("state") == "leading",
             "REST leading": rest["state"] == "leading", "is_leader": metrics["etcd_server_is_leader"] == 1,
             "t4_store_leading": metrics["t4_store_leading"] == 1}
    return ready | has_leader, leads


def agree(name, server, root, works, leads=False):
    dissent = []

    def unanimous():
        about_working, about_leading = opinions(server, root)
        dissent[:] = [source for source, says in about_working.items() if says != works]
        dissent.extend(source for source, says in about_leading.items() if says != leads)
        return not dissent

    tap.ok(until(unanimous, 30), "%s: all sources agree" % name, dissent)


def same_reason(name, server, root):
    def tell_it():
        why = Rest(server, root.token).get("/status")["alarms"][0].get("reason")
        with contextlib.closing(Client(server.address, token=root.token)) as client:
            return why and why in server.page("/readyz")[1] and "t4: not ready: " + why in client.status().errors

    tap.ok(until(tell_it, 30), "%s: they give the same reason" % name, server.page("/readyz"))


def alert_fires(server):
    """Evaluates the shipped rules as if this server's present metrics had lasted for some minutes."""
    series = [{"series": '%s{job="t4",instance="a"}' % name, "values": "%dx5" % value}
              for name, _, value in [("up", {}, 1), *metrictest.samples(metrictest.page(server))]
              if name == "up" or name.endswith("_leader")]
    query = {"expr": 'count(ALERTS{alertname="T4NoLeader",alertstate="firing",severity="critical"})',
             "eval_time": "5m", "exp_samples": [{"labels": "{}", "value": 1}]}
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"rule_files": [str(pathlib.Path(t4test.SRC_DIR, "contrib/monitoring/rules.yml").resolve())],
                   "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [query]}]}, file)
        file.flush()
        return subprocess.run([os.path.join(t4test.BUILD_DIR, "prometheus/usr/bin/promtool"), "test", "rules", file.name],
                              capture_output=True, check=False).returncode == 0


def refusals(server, ann):
    """Requests that the known users and roles refuse. True: the answer was that there is no leader."""
    bearer, gateway, rest = {"Authorization": "Bearer " + ann.token}, Gateway(server.port), Rest(server, ann.token)

    def grpc(token, method, **fields):
        with contextlib.closing(Client(server.address, token=token)) as client:
            outcome = authtest.outcome(client, method, **fields)
        assert outcome != authtest.OK, method
        return outcome == NO_LEADER

    def rest_watch():
        with contextlib.closing(rest.send("GET", "/watch", key="k")) as connection:
            response = connection.getresponse()
            return response.status == 503 or b"no leader" in response.read()

    return {"put": grpc(ann.token, "KV/Put", key=b"k"),
            "serializable get": grpc(ann.token, "KV/Range", key=b"k", serializable=True),
            "call": grpc(ann.token, "Script/Call", name="m.f"),
            "watch": grpc(ann.token, "Watch/Watch", create_request=api.WatchCreateRequest(key=b"k")),
            "snapshot": grpc(ann.token, "Maintenance/Snapshot"),
            "lock": grpc(ann.token, "Lock/Lock", name=b"k"),
            "no token": grpc(None, "KV/Put", key=b"k"),
            "invalid token": grpc("unknown.1", "KV/Put", key=b"k"),
            "unknown user": grpc(None, "Auth/Authenticate", name="bob", password="x"),
            "wrong password": grpc(None, "Auth/Authenticate", name="ann", password="x"),
            "gateway": gateway.status("kv/put", {"key": b64("k")}, headers=bearer) == 503,
            "page": gateway.status("/status", method="GET", headers={"Authorization": "Bearer unknown.1"}) == 503,
            "page with a password": gateway.status("/status", method="GET", headers=basic("ann", "x")) == 503,
            "REST": rest.put("/keys/k", {"value": "v"}).status == 503,
            "REST for root": rest.get("/users").status == 503,
            "REST login": Rest(server).post("/login", {"user": "ann", "password": "x"}).status == 503,
            "REST watch": rest_watch()}


def denies_nothing(name, server, ann):
    tap.equal([what for what, no_leader in refusals(server, ann).items() if not no_leader], [],
              "%s: no leader, instead of a denial" % name)


def with_users(server):
    root = authtest.enable(server)
    authtest.add_user(root, "ann")
    return root, authtest.log_in(server, "ann")


def cluster_states(cluster):
    a, b = cluster.start(2)
    root, ann = with_users(a)
    agree("leader", a, root, True, leads=True)
    agree("follower", b, root, True)
    tap.ok(not alert_fires(a), "the critical alert is quiet")
    tap.equal([what for what, no_leader in refusals(b, ann).items() if no_leader], [], "a healthy follower denies")

    alarm = {"memberID": root.status().header.member_id, "alarm": "NOSPACE"}
    root.call("Maintenance/Alarm", api.AlarmRequest(action=api.AlarmRequest.ACTIVATE, **alarm))
    for server in a, b:
        agree("NOSPACE", server, root, True, leads=server is a)
        tap.ok(until(lambda server=server: server.page("/readyz")[1].startswith("degraded: NOSPACE")),
               "it is degraded")
    root.call("Maintenance/Alarm", api.AlarmRequest(action=api.AlarmRequest.DEACTIVATE, **alarm))

    with cluster.store_outage():
        agree("no bucket, but all members", a, root, True, leads=True)
        with b.frozen():
            agree("cut-off leader", a, root, False)
            same_reason("cut-off leader", a, root)
            tap.ok(alert_fires(a), "cut-off leader: the critical alert fires")
        agree("the leader, once it is heard again", a, root, True, leads=True)
        with a.frozen(), contextlib.closing(Client(b.address, token=root.token)) as client:
            wait_for("the follower to notice", lambda: not b.is_ready())
            unknown = [client.begin(method, authtest.request(method, **fields)) for method, fields in [
                ("Script/Call", {"name": "m.f", "serializable": True}), ("KV/Put", {"key": b"k", "lease": 7}),
                ("Lease/LeaseTimeToLive", {"ID": 7}), ("Lease/LeaseRevoke", {"ID": 7})]]
            tap.equal({call.exception().details() for call in unknown}, {NO_LEADER},
                      "cut-off follower: it calls no function or lease unknown")
            agree("cut-off follower", b, root, False)
            same_reason("cut-off follower", b, root)
            denies_nothing("cut-off follower", b, ann)
            tap.equal(Gateway(b.port).status("/status", method="GET"), 401, "a page still asks for a user")


def single_server_states(cluster):
    first, second = cluster.add("--leadership-lease=1s"), cluster.add("--take-over-now")
    first.peer = second.peer = None
    root, ann = with_users(first.start())
    agree("single server", first, root, True, leads=True)
    told = (response.status for response in grpc_health(first, "Watch", "unary_stream"))
    next(told)
    with cluster.store_outage():
        put = root.begin("KV/Put", api.PutRequest(key=b"waits"), timeout=120)
        early = "ok\n", "degraded: t4 doctor reports store_failing\n"  # the self-test may notice it before the upload does
        page = wait_for("the outage", lambda: (got := first.page("/readyz"))[1] not in early and got)
        tap.ok(page[0] == 200 and page[1].startswith("degraded: object store"),
               "no bucket: the only server keeps its clients, and says why it is degraded", page)
    put.result()
    second.start()
    retry(authtest.log_in(second, "root").range, b"k")
    authtest.outcome(root, "KV/Put", key=b"k")
    tap.equal(next(told), NOT_SERVING, "deposed: a watcher of gRPC health is told")
    agree("deposed", first, root, False)
    same_reason("deposed", first, root)
    denies_nothing("deposed", first, ann)


def expired_token(cluster):
    first, second = cluster.add("--auth-token-ttl=2"), cluster.add("--take-over-now")
    first.peer = second.peer = None
    client = Client(first.start().address)
    authtest.add_user(client, "root")
    authtest.auth(client, "AuthEnable")
    second.start()
    root = authtest.log_in(first, "root")
    authtest.outcome(root, "KV/Put", key=b"k")
    wait_for("the deposition", lambda: not first.is_ready())
    time.sleep(3)  # each use would renew the token
    tap.equal(authtest.outcome(root, "KV/Range", key=b"k", serializable=True), "etcdserver: invalid auth token",
              "without a leader, an expired token still makes its client log in again")
    tap.ok(authtest.log_in(first, "root").token, "that login works")


def is_true_to_its_word(server, before):
    """Asks as soon as the log has a new line."""
    wait_for("the line", lambda: server.log().count("INFO ready") > before)
    return server.is_ready() and grpc_health(server, "Check", "unary_unary").status == SERVING


def ready_line(cluster):
    member = cluster.add("--elections=majority").start()
    wait_for("the line", lambda: "INFO ready" in member.log())
    member.stop()
    member.store.control("latency 150")  # it leads long before its first commit
    tap.ok(is_true_to_its_word(member.start(wait=False), 1), "a member is ready when its log says so")


def creation_line(cluster):
    def creations(*servers):
        return [url for server in servers for url in re.findall(r"INFO created a new database.* store=(\S+)", server.log())]

    servers = cluster.start(3)
    tap.ok(len(found := creations(*servers)) == 1 and cluster.store.path in found[0], "one server of a new cluster says that it creates it", found)
    for name, options in (("the built-in store", []), ("a bucket", ["--object-store=file://{}/store"]),
                          ("a fleet", ["--object-store=file://{}/store", "--fleet"])):
        with t4test.T4() as server:
            server.options += [option.format(server.directory) for option in options]
            for _ in range(2):
                server.start(wait=False)
                wait_for("a start", lambda server=server: metrictest.total(server, "t4_ready"))
                server.stop()
            tap.ok(len(found := creations(server)) == 1 and server.directory in found[0], "%s: only the first start says so" % name, found)


for states in cluster_states, single_server_states, expired_token, ready_line, creation_line:
    if states.__name__ in (sys.argv[1:] or [states.__name__]):
        with Cluster("--bcrypt-cost=4") as servers:
            states(servers)
tap.done()
