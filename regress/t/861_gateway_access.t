#!/usr/bin/env python3
"""861_gateway_access.t - who may use the gateway, and how it behaves in a cluster and at shutdown.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import json
import os
import socket
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from clustertest import Cluster, wait_for  # noqa: E402
from gatewaytest import Gateway, b64, next_line, tls_context  # noqa: E402
from storetest import metric  # noqa: E402

TAP = t4test.Tap()
KEY = {"key": b64("k")}
LIST = {"key": b64("list/"), "range_end": b64("list0")}
ROOT = {"Authorization": "Basic " + b64("root:secret")}
FRIEND = "https://friend.test"


def guards(server, api):
    for origin in ("http://evil.test", "null", "http://127.0.0.1:1", "http://127.0.0.1", "",
                   FRIEND + ".evil.test", "http://%s.evil.test" % server.address):
        TAP.equal(api.status("kv/put", KEY, {"Origin": origin}), 403, "Origin %r is refused" % origin)
    for host in ("evil.test", "localhost.evil.test", "127.0.0.1.evil.test:80"):
        TAP.equal(api.status("kv/put", KEY, {"Host": host, "Origin": "http://" + host}), 403,
                  "Host %s is refused" % host)
    TAP.equal(Gateway(server.metrics_port, version="1").status("kv/put", KEY), 404, "the probe port has no gateway")
    TAP.ok("kvs" not in api.call("kv/range", KEY), "none of these wrote anything")
    for host in (server.address, "LOCALHOST:8080", "[::1]:1", "db.test"):
        TAP.equal(api.status("kv/range", KEY, {"Host": host, "Origin": "http://" + host}), 200,
                  "a page from %s is served" % host)
    for method, status in (("OPTIONS", 204), ("POST", 200)):
        with api.open("kv/range", KEY, {"Origin": FRIEND, "Access-Control-Request-Method": "POST"},
                      method) as response:
            TAP.equal((response.status, response.getheader("Access-Control-Allow-Origin")),
                      (status, FRIEND), "--cors allows " + method)
    for site, page, want in (("cross-site", "http://evil.test/", 403), ("same-site", "http://127.0.0.1:1/", 403),
                             ("cross-site", "", 403), ("cross-site", FRIEND + ".evil.test/", 403),
                             ("cross-site", FRIEND + "/page", 200), ("same-origin", "", 200), ("none", "", 200)):
        headers = {"Sec-Fetch-Site": site, "Referer": page}
        TAP.equal([api.status(path, None, headers, "GET") for path in ("/t4/v1/keys", "/ui/")], [want, 200],
                  "a %s GET from %r gets %d, but may open the console" % (site, page, want))
    foreign = {"Host": "evil.test", "Origin": "http://evil.test"}
    TAP.equal({api.status(page, None, foreign, "GET") for page in ("/health", "/metrics", "/status")},
              {200}, "probes and monitors may use any name")


def chunks(stream):
    while size := int(stream.fp.readline(), 16):
        yield stream.fp.read(size + 2)[:-2]


def framing(api):
    TAP.equal(api.status("kv/put", iter([b'{"key":', b'"aw=="}'])), 200, "a body may be chunked")
    TAP.equal(api.call("watch", '{"create_request":{"key":"!"}}'),
              {"code": 3, "message": "invalid JSON at byte 28, in field key: expected base64"},
              "a malformed watch gets an explanation")
    TAP.equal(api.status("kv/put", KEY, {"Grpc-Metadata-T4-Durability": "x"}), 400,
              "metadata reaches the handler")
    with api.open("lease/keepalive", '{"ID":1}' * 50) as stream:
        TAP.equal([chunk.count(b"\n") for chunk in chunks(stream)], [1] * 50,
                  "each message of a stream has its own chunk")
    values = [b64(os.urandom(size)) for size in (20000, 1, *[1400000] * 6, 1)]
    with api.open("watch", {"create_request": {"key": b64("large")}}) as stream:
        messages, found = map(json.loads, chunks(stream)), []
        next(messages)
        for value in values:
            api.call("kv/put", {"key": b64("large"), "value": value})
        while len(found) < len(values):
            found += [event["kv"]["value"] for event in next(messages)["result"]["events"]]
    TAP.ok(found == values, "so have large messages that fill the socket")


def long_lists(server, *apis):
    def held():
        pools = plain.call("/t4/v1/usage", method="GET")["servers"][0]["pools"]
        return sum(int(pool["amount"]) for pool in pools if pool["name"] == "http_response_memory")

    def kvs(response):
        return [(kv["key"], kv.get("value", "")) for kv in response["kvs"]]

    plain = apis[0]
    sizes = [*range(0, 3000, 3), *[1400000] * 8, 1]
    pairs = [(b64("list/%04d" % i), b64(os.urandom(size))) for i, size in enumerate(sizes)]
    for batch in *itertools.batched(pairs[:1000], 100, strict=True), *zip(pairs[1000:]):
        plain.call("kv/txn", {"success": [{"request_put": {"key": key, "value": value}} for key, value in batch]})
    for name, api in zip(("plain", "TLS", "HTTP/2"), apis, strict=True):
        page = api.call("kv/range", LIST | {"limit": 1001})
        TAP.ok(kvs(page) == pairs[:1001] and (list(page), page["count"]) == (["header", "kvs", "more", "count"], "1009"),
               name + ": a long list is complete")
    connection = plain.send("kv/range", LIST)
    response = connection.getresponse()
    TAP.ok(wait_for("a full socket", held) < 5 << 20, "of an unread list of 17 MB, only a piece is JSON", held())
    connection.sock.shutdown(socket.SHUT_WR)
    TAP.ok(kvs(json.load(response)) == pairs, "a client that closes its sending side gets the rest")
    connection.close()
    plain.open("kv/range", LIST).close()
    TAP.ok(wait_for("the memory", lambda: metric(server, "t4_answers_bytes") == 0), "an abandoned list is freed")


def waiting_lock(api, name):
    """Returns a connection that waits for a lock, and a function that counts the contenders."""
    def request():
        return {"name": b64(name), "lease": api.call("lease/grant", {"TTL": 3600})["ID"]}

    def contenders():
        return int(api.call("kv/range", {"key": b64(name), "range_end": b64(name + "0")})["count"])

    api.call("lock/lock", request())
    waiter = api.send("lock/lock", request())
    wait_for("the waiter's key", lambda: contenders() == 2)
    return waiter, contenders


def enable_auth(api):
    """The retries are for clusters, where a busy machine can cause an election."""
    for path, body in (("user/add", {"name": "root", "password": "secret"}),
                       ("user/add", {"name": "client", "password": "other"}),
                       ("user/grant", {"user": "root", "role": "root"}), ("enable", {})):
        wait_for(path, lambda path=path, body=body: api.status("auth/" + path, body) < 500)


def callers(server, plain, secure, http2):
    enable_auth(plain)
    TAP.equal(plain.status("kv/put", KEY, ROOT), 200, "a Basic password is accepted")
    TAP.equal(plain.status("kv/put", KEY, {"Authorization": "Basic " + b64("root:x")}), 401,
              "a wrong one is refused")
    TAP.equal([api.status("kv/put", KEY) for api in (secure, http2)], [403] * 2,
              "a certificate has only its user's permissions")
    TAP.equal(http2.status("kv/put", KEY, ROOT), 200, "a password is accepted over HTTP/2")
    plain.call("auth/user/grant", {"user": "client", "role": "root"}, ROOT)
    curl = subprocess.run(
        ["curl", "-sSf", "--noproxy", "*", "--cacert", "ca.pem", "--cert", "client.pem", "--key",
         "client.key", "-d", json.dumps(KEY), "https://127.0.0.1:%d/v3/kv/put" % server.tls_port],
        cwd=server.directory, capture_output=True, check=False)
    TAP.ok(curl.returncode == 0, "curl writes over TLS with that certificate", curl.stderr)


def shutdown(server, api):
    stream, (waiter, _) = api.watch("k"), waiting_lock(api, "last")
    stopped = {"code": 14, "message": "etcdserver: server stopped"}
    download = api.open("kv/range", LIST)
    server.process.terminate()
    TAP.equal(json.load(waiter.getresponse()), stopped, "a waiting lock is told that the server stops")
    TAP.equal(len(json.load(download)["kvs"]), 1009, "a list that has begun is completed")
    TAP.equal(server.wait(), 0, "the server stops although requests are open")
    TAP.equal(json.load(stream), {"error": stopped}, "a watch is told why")


def follower():
    with Cluster("--bcrypt-cost=4", "--grpc-transport=core") as cluster:
        cluster.start(2)
        api = Gateway(cluster.settle()[1].port)
        TAP.equal(api.status("kv/put", KEY, {"Host": "evil.test"}), 403, "Host is checked by default")
        enable_auth(api)
        TAP.ok(wait_for("a refusal", lambda: api.status("kv/range", KEY) == 400),
               "a follower asks for a user")
        api.headers = ROOT
        stream = api.watch("k")
        wait_for("a put", lambda: api.status("kv/put", KEY) == 200)
        TAP.equal(next_line(stream)["result"]["events"][0]["kv"]["key"], KEY["key"],
                  "it forwards a put, and its watch sees it")
        lease = wait_for("a lease", lambda: api.call("lease/grant", {"TTL": 3600}).get("ID"))
        renewed = wait_for("a renewal", lambda: api.call("lease/keepalive", {"ID": lease}).get("result"))
        TAP.equal(renewed["TTL"], "3600", "it renews a lease")


def service_names(server):
    def status(host):
        api = Gateway(server.port)
        api.headers = {"Host": host + ":3379"}
        return api.status("kv/range", KEY)

    TAP.equal({status(host) for host in ("my-t4", "my-t4.ns", "MY-T4.ns.svc", "my-t4.ns.svc.cluster.local",
                                         "my-t4-headless.ns.svc", "my-t4-0.my-t4-headless")}, {200},
              "a pod answers to the names of its Services, as a sidecar sends them")
    TAP.equal({status(host) for host in ("my", "my-t4.n", "my-t4.nsx", "my-t4.other.svc", "my-t4x.ns",
                                         "my-t4.ns.svc.cluster.local.example", "x.my-t4.ns")}, {403},
              "but not to similar ones")


def main():
    with t4test.T4(["--bcrypt-cost=4", "--cors=http://other.test," + FRIEND,
                    "--host-whitelist=db.test", "--shutdown-grace=50s",
                    "--grpc-keepalive-timeout=10m",  # framing() leaves a socket full while it writes
                    "--advertise-client-urls=http://my-t4-0.my-t4-headless.ns.svc.cluster.local:3379"]) as server:
        server.add_tls("--client-cert-auth", "--trusted-ca-file=ca.pem")
        server.start()
        plain, secure = Gateway(server.port), Gateway(server.tls_port, tls_context(server, "http/1.1"))
        http2 = Gateway(server.tls_port, tls_context(server, "http/1.1", "h2"), version="2")
        guards(server, plain)
        service_names(server)
        TAP.diag("the same over HTTP/2")
        guards(server, Gateway(server.port, version="2"))
        framing(plain)
        long_lists(server, plain, secure, http2)
        for name, api in (("plain", plain), ("TLS", secure), ("HTTP/2", http2)):
            waiter, contenders = waiting_lock(api, name)
            waiter.close()
            TAP.ok(wait_for("the key to go", lambda count=contenders: count() == 1),
                   "%s: a client that disconnects leaves the lock's queue" % name)
        TAP.ok(all([secure.watch("k") for _ in range(100)]), "100 streams are open over TLS")
        callers(server, plain, secure, http2)
        plain.headers = ROOT
        shutdown(server, plain)
        server.options.append("--enable-grpc-gateway=false")
        server.start()
        TAP.equal(plain.status("kv/range", KEY), 404, "the gateway can be turned off")
    follower()
    TAP.done()


main()
