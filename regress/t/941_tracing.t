#!/usr/bin/env python3
"""941_tracing.t - traces by OTLP, decoded with OpenTelemetry's own definitions.

SPDX-License-Identifier: Apache-2.0
"""

import http.server
import itertools
import os
import pathlib
import ssl
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as otlp

import authtest
import calltest
import gcs_servers
import metrictest
import pki
import storetest
import t4test
from clustertest import Cluster, wait_for
from etcdclient import Client
from gatewaytest import Gateway, b64
from resttest import ROOT, Rest

tap = t4test.Tap()

SECRET = "confidential"
KEY = SECRET.encode()
PARENT = "00f0a1b2c3d4e5f6"
SERIALS = itertools.count(1)
PROMPT = {"OTEL_BSP_SCHEDULE_DELAY": "1", "OTEL_EXPORTER_OTLP_TIMEOUT": "1000000", "no_proxy": "*"}
WRITE = ["check", "queue", "evaluate", "sync", "upload", "respond"]
EXPORTED, DROPPED = "t4_trace_spans_exported_total", "t4_trace_spans_dropped_total"


class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *words):
        pass

    def do_POST(self):
        collector = self.server
        self.body = self.rfile.read(int(self.headers["Content-Length"]))
        collector.requests.append(self)
        collector.awake.wait()
        status, body = collector.responses.pop(0) if collector.responses else (200, b"")
        if status == 200:
            batch, = otlp.ExportTraceServiceRequest.FromString(self.body).resource_spans
            collector.resource = attributes(batch.resource)
            collector.spans.extend(list(batch.scope_spans[0].spans))
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Collector(gcs_servers.MockServer):
    def __init__(self, context=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if context:
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.address = "127.0.0.1:%d" % self.server_port
        self.flags = ["--enable-distributed-tracing", "--distributed-tracing-address=" + self.address]
        self.requests, self.responses, self.spans = [], [], []
        self.awake = threading.Event()
        self.awake.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def children(self, header, parent=PARENT):
        return [span for span in self.spans if span.trace_id.hex() in header and span.parent_span_id.hex() == parent]

    def trace(self, header, parent=PARENT):
        """Waits for the server's span below `parent`. Returns it and its steps."""
        span, = wait_for("a trace", lambda: self.children(header, parent))
        return span, self.children(header, span.span_id.hex())


def attributes(message):
    return {a.key: getattr(a.value, a.value.WhichOneof("value")) for a in message.attributes}


def names(spans):
    return [span.name for span in spans]


def traceparent(flags="01", low=1):
    return "00-%016x%016x-%s-%s" % (next(SERIALS), low, PARENT, flags)


def call(client, method, /, header=None, **fields):
    """Returns the traceparent that it sent, also if the call fails."""
    header = header or traceparent()
    try:
        client.call(method, authtest.request(method, **fields),
                    metadata=[("traceparent", header), ("tracestate", "a=" + SECRET), ("x-request-id", SECRET)])
    except grpc.RpcError:
        pass
    return header


def over_grpc(collector, client):
    span, steps = collector.trace(call(client, "KV/Put", key=KEY, value=KEY))
    tap.equal((span.name, span.kind, attributes(span)),
              ("etcdserverpb.KV/Put", span.SPAN_KIND_SERVER,
               {"rpc.system": "grpc", "rpc.service": "etcdserverpb.KV", "rpc.method": "Put", "rpc.grpc.status_code": 0,
                "t4.transport": "grpc"}), "a put continues the client's trace")
    tap.equal(names(steps), WRITE, "its steps tell the disk from the store")
    times = [span.start_time_unix_nano, *(t for s in steps for t in (s.start_time_unix_nano, s.end_time_unix_nano)),
             span.end_time_unix_nano]
    tap.ok(times == sorted(times) and times[0] > 1.7e18, "they follow each other within the span", times)
    _, steps = collector.trace(call(client, "KV/Range", key=KEY, serializable=True))
    tap.equal(names(steps), ["check", "read", "respond"], "the steps of a read")
    span, _ = collector.trace(call(client, "KV/Put", key=KEY, lease=5))
    tap.equal((attributes(span)["error.type"], span.status.code), ("etcdserver: requested lease not found", 0),
              "a client's mistake is named, but does not fail the span")
    _, steps = collector.trace(call(client, "Lock/Lock", name=KEY))
    tap.ok("upload" in names(steps), "a lock has steps too", names(steps))
    header = traceparent()
    stream = client.watch_stream(metadata=[("traceparent", header)])
    stream.created(KEY)
    stream.cancel()
    tap.equal(collector.trace(header)[0].name, "etcdserverpb.Watch/Watch", "a stream has a span once it ends")


def over_http(collector, server):
    def rest(method, path, body=None):
        header = traceparent()
        Rest(server).call(method, path, body, {"Traceparent": header, "User-Agent": SECRET})
        return collector.trace(header)

    span, steps = rest("PUT", "/keys/" + SECRET, KEY)
    tap.equal((span.name, names(steps)[-6:]), ("PUT %s/keys/{key*}" % ROOT, WRITE), "REST: the span has the route's pattern")
    tap.equal([attributes(rest(*request)[0])["http.response.status_code"]
               for request in (("GET", "/" + SECRET), ("PATCH", "/keys/" + SECRET), ("GET", "/keys/a?%s=1" % SECRET))],
              [404, 405, 400], "REST: refusals are traced")
    header = traceparent()
    Gateway(server.port).call("kv/put", {"key": b64(SECRET)}, {"Traceparent": header})
    span, steps = collector.trace(header)
    tap.equal((attributes(span)["t4.transport"], names(steps)), ("gateway", WRITE), "the gateway continues a trace")


def refusal_by_trigger(collector, client):
    client.load(SECRET, 'trigger {name = "t", after = "put", key = "bad", call = function() error("%s") end}' % SECRET)
    tap.ok(SECRET in calltest.failure(client.put, b"bad"), "a trigger's error quotes data")
    span, _ = collector.trace(call(client, "KV/Put", key=b"bad"))
    tap.ok(attributes(span)["rpc.grpc.status_code"] != 0 and "error.type" not in attributes(span), "its span has only the code")


def nothing_leaked(collector):
    tap.ok(not any(KEY in request.body for request in collector.requests), "no span has a key, value, name or secret")
    tap.equal(len({span.span_id for span in collector.spans}), len(collector.spans), "span ids are unique")


def failing_collector(collector, server, client):
    def read():
        return call(client, "KV/Range", key=KEY, serializable=True)  # four spans

    def dropped(n):
        return storetest.until(lambda: metrictest.total(server, DROPPED, reason="export_failed") == n)

    tap.ok(storetest.until(lambda: metrictest.total(server, EXPORTED) == len(collector.spans)), "exported spans are counted")
    collector.responses = [(503, b"")]
    tap.ok(collector.trace(read()) and dropped(0), "a batch is sent again after a 503")
    collector.responses = [(400, b"")]
    read()
    tap.ok(dropped(4), "after a 400 it is dropped")
    collector.responses = [(200, otlp.ExportTraceServiceResponse(partial_success={"rejected_spans": 3}).SerializeToString())]
    read()
    tap.ok(dropped(7), "rejected spans count as dropped")
    collector.awake.clear()
    before = len(collector.requests)
    read()
    wait_for("the export", lambda: len(collector.requests) > before)
    for _ in range(30):
        read()
    tap.ok(storetest.until(lambda: metrictest.total(server, DROPPED, reason="queue_full") == 20),
           "while the collector hangs, requests continue and the queue stays bounded")
    tap.equal(server.stop(), 0, "the server stops without waiting for it")


def with_flags():
    collector = Collector()
    with storetest.DirStore() as store:
        store.environment = PROMPT | {"OTEL_BSP_MAX_QUEUE_SIZE": "100", "OTEL_SERVICE_NAME": "overridden"}
        with storetest.server(store, *collector.flags, "--distributed-tracing-service-name=config", "--name=a",
                              "--grpc-transport=own").start() as server:
            client = calltest.Scripts(server.address)
            for header in (traceparent("00"), traceparent().upper(), SECRET):
                call(client, "KV/DeleteRange", header, key=KEY)
            over_grpc(collector, client)
            over_http(collector, server)
            refusal_by_trigger(collector, client)
            collector.trace(call(client, "Auth/Authenticate", name=SECRET, password=SECRET))
            nothing_leaked(collector)
            tap.ok("etcdserverpb.KV/DeleteRange" not in names(collector.spans), "unsampled and malformed parents start no trace")
            tap.equal((collector.requests[0].path, collector.resource["service.name"], collector.resource["service.instance.id"]),
                      ("/v1/traces", "config", "a"), "the path and the resource")
            failing_collector(collector, server, client)


def with_variables():
    pki.cert()
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=pki.path("ca.pem"))
    context.load_cert_chain(pki.path("server.pem"), pki.path("server.key"))
    context.verify_mode = ssl.CERT_REQUIRED
    collector = Collector(context)
    variables = PROMPT | {
        "OTEL_EXPORTER_OTLP_ENDPOINT": "http://" + t4test.CLOSED_PORT,
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "https://%s/%s" % (collector.address, SECRET),
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE": pki.path("client.pem"),
        "OTEL_EXPORTER_OTLP_CLIENT_KEY": pki.path("client.key"),
        "OTEL_EXPORTER_OTLP_HEADERS": "authorization=Bearer%20{0}, broken={0}%0Aextra:1".format(SECRET),
        "OTEL_RESOURCE_ATTRIBUTES": "zone = a%2Cb"}
    with t4test.T4(["--grpc-transport=core", "--segment-size=1MiB"], variables).start() as server:
        wait_for("a warning", lambda: "cannot export traces" in server.log())
        tap.equal(collector.requests, [], "a collector with an unknown CA gets nothing")
        server.environment |= {"OTEL_EXPORTER_OTLP_CERTIFICATE": pki.path("trusted.pem"), "OTEL_TRACES_SAMPLER": "traceidratio",
                               "OTEL_TRACES_SAMPLER_ARG": "0.25"}
        pki.issue("trusted", ca=None)
        server.stop()
        warnings = server.log().count("cannot export traces")
        client = Client(server.start().address)
        wait_for("another warning", lambda: client.range(KEY) and server.log().count("cannot export traces") > warnings)
        pki.write("trusted.pem", pki.read("ca.pem"))
        above = call(client, "KV/Put", traceparent(low=0x41 << 56), key=KEY)
        _, steps = collector.trace(call(client, "KV/Put", traceparent("00", low=0x3f << 56), key=KEY))
        tap.ok("sync" in names(steps), "variables alone turn tracing on: mutual TLS, a renewed CA file, gRPC's C core")
        tap.ok(wait_for("a root span", lambda: client.range(KEY) and any(not span.parent_span_id for span in collector.spans)),
               "a request without a parent may start a trace")
        tap.equal(collector.children(above), [], "the ratio decides by the trace id")
        request = collector.requests[0]
        tap.equal((request.path, request.headers["Authorization"], request.headers["extra"], collector.resource["zone"]),
                  ("/" + SECRET, "Bearer " + SECRET, None, "a,b"), "path, headers and attributes arrive")
        tap.ok(SECRET not in server.log(), "the log shows neither the URL nor the headers")


def stuck_resolver():
    with t4test.T4(["--segment-size=1MiB", "--enable-distributed-tracing", "--distributed-tracing-address=collector.test:4318"]) as server:
        preload = os.environ.get("LD_PRELOAD", "") + " " + t4test.BUILD_DIR + "/regress/preload/hosts.so"
        server.environment = PROMPT | {"HOSTS_DIR": server.directory, "LD_PRELOAD": preload}
        pathlib.Path(server.directory, "collector.test").symlink_to("silent")
        call(Client(server.start().address), "KV/Range", key=KEY)
        wait_for("a lookup", pathlib.Path(server.directory, "collector.test.asked").exists)
        tap.equal(server.stop(), 0, "the server stops although the lookup of the collector's name hangs")


def off():
    endpoint = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://" + t4test.CLOSED_PORT}
    for why, flags, variables in (("by default", [], {}),
                                  ("if the flag says so", ["--enable-distributed-tracing=false"], endpoint),
                                  ("with OTEL_SDK_DISABLED", [], endpoint | {"OTEL_SDK_DISABLED": "true"}),
                                  ("for a gRPC collector", [], endpoint | {"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"})):
        with t4test.T4(["--segment-size=1MiB", *flags], variables).start() as server:
            tap.ok("libcurl" not in pathlib.Path("/proc/%d/maps" % server.process.pid).read_text(), "tracing is off " + why)
    with t4test.T4(["--enable-distributed-tracing", "--distributed-tracing-address=ftp://u:%s@%s" % (SECRET, t4test.CLOSED_PORT)]) as server:
        server.start(wait=False)
        tap.ok(server.wait() == 1 and "collector is invalid" in server.log() and SECRET not in server.log(),
               "a bad address in the flag stops the start", server.log())


def in_cluster():
    collector = Collector()
    with Cluster(*collector.flags, "--election-timeout=60000") as cluster:
        for _ in range(2):
            server = cluster.add()
            server.environment |= PROMPT
            server.start()
        _, follower = cluster.settle()
        header = call(follower.client, "KV/Put", key=KEY)
        forward = [step for step in collector.trace(header)[1] if step.name == "forward"][-1]
        span, steps = collector.trace(header, forward.span_id.hex())
        tap.equal((attributes(span)["t4.transport"], names(steps)), ("peer", ["check", "queue", "evaluate", "sync", "replicate"]),
                  "the leader continues the follower's trace")
        refusal_by_trigger(collector, calltest.Scripts(follower.address))
        wait_for("the leader's span", lambda: names(collector.spans).count("etcdserverpb.KV/Put") >= 4)
        nothing_leaked(collector)


with_flags()
with_variables()
stuck_resolver()
off()
in_cluster()
tap.done()
