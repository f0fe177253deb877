#!/usr/bin/env python3
"""940_store_requests.t - t4_store_requests_total equals what the object store has seen.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import http.client
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import gcs_servers
import metrictest
import object_servers
import s3test
import storetest
import t4test
from etcdclient import Client

tap = t4test.Tap()
RESULTS = {200: "ok", 204: "ok", 206: "ok", 403: "denied", 404: "not_found", 409: "conflict", 412: "conflict",
           500: "error", 503: "throttled"}


def counted(text):
    return {(labels["kind"], labels["result"]): value for name, labels, value in metrictest.samples(text)
            if name == "t4_store_requests_total" and value}


class Proxy(object_servers.Amazon):
    """Counts the requests to a real S3 server. `faults` replace the responses to the next log uploads."""

    def __init__(self, url):
        super().__init__()
        self.behind = url.removeprefix("http://")
        self.seen = collections.Counter()
        self.faults = []

    def forward(self, h):
        connection = http.client.HTTPConnection(self.behind, timeout=120)
        connection.request(h.command, h.path, h.body, dict(h.headers))
        response = connection.getresponse()
        body = response.read() if h.command != "HEAD" else bytes(int(response.getheader("Content-Length", 0)))
        connection.close()
        return response.status, body, [pair for pair in response.getheaders()
                                       if pair[0].lower() in ("etag", "last-modified", "content-range")]

    def serve(self, h):
        kind = "list" if "list-type" in h.query else "delete" if "delete" in h.query else h.command.lower()
        with self.lock:
            response = [self.faults.pop()] if self.faults and kind == "put" and "/wal/" in h.path else self.forward(h)
            self.seen[kind, RESULTS[response[0]] if response[0] else "no_response"] += 1
        return h.answer(*response) if response[0] else h.hang_up()


def server_on_s3():
    with storetest.S3Store() as store, Proxy(store.server_url) as proxy:
        store.settings[0] = "s3.endpoint=" + proxy.url
        with storetest.server(store, "--object-store-timeout=5m").start() as server:
            proxy.faults = [503, 500, None]
            Client(server.address).put(b"key", b"value")
            tap.ok(storetest.until(lambda: counted(metrictest.page(server)) == proxy.seen),
                   "S3: the metric equals a proxy's count since the start", counted(metrictest.page(server)), proxy.seen)
            tap.equal([proxy.seen["put", result] for result in ("throttled", "error", "no_response")], [1, 1, 1],
                      "that includes failed attempts")


def tool_counts(url, settings, *commands):
    with gcs_servers.Tool(url, settings) as tool:
        for command in (*commands, "requests"):
            tool.run(command)
        return counted("\n".join(tool.listed))


def calls_with_many_requests():
    commands = ["put any b 1 1", "put any c 1 1", "put absent c 1 1", "list - - 10", "head b", "get b 0 end", "remove b c"]
    common = {("put", "conflict"): 1, ("head", "ok"): 1, ("get", "ok"): 1}
    with object_servers.Amazon() as amazon:
        amazon.page = 1
        amazon.rule("GET /bucket/private", amazon.status(403, "AccessDenied"))
        counts = tool_counts("s3://bucket", s3test.settings(amazon), "put any a 1 1", *commands, "get private 0 end")
        tap.equal(counts, common | {("put", "ok"): 3, ("list", "ok"): 3, ("delete", "ok"): 1, ("get", "denied"): 1},
                  "S3: each page counts, and a bulk delete counts once")
        tap.equal(sum(counts.values()), len(amazon.requests), "the total is the server's")
        amazon.url = "http://" + t4test.CLOSED_PORT
        tap.equal(tool_counts("s3://bucket", s3test.settings(amazon), "get a 0 end"), {("get", "not_sent"): 1},
                  "a refused connection is told apart, because it is free")
    with gcs_servers.Google() as google:
        google.rule("maxResults", lambda h: h.query.update(maxResults=1), times=3)
        counts = tool_counts("gs://bucket", ["gcs.endpoint=" + google.url, "gcs.anonymous=true", "gcs.upload_chunk=4MB"],
                             "put any a %d 1" % (9 << 20), *commands)
        tap.equal(counts, common | {("put", "ok"): 6, ("list", "ok"): 3, ("delete", "ok"): 2}, "GCS: parts, pages and deletes")
        tap.equal(sum(counts.values()), len(google.requests), "the total is the server's")
    with storetest.DirStore() as store:
        tap.equal(tool_counts(store.plain_url, [], *commands), common | {("put", "ok"): 2, ("list", "ok"): 1, ("delete", "ok"): 1},
                  "a plugin that reports nothing gets one request per call")


server_on_s3()
calls_with_many_requests()
tap.done()
