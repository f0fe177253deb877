#!/usr/bin/env python3
"""546_memory.t - a server with little memory, and clients that try to use all of it.

The server must accept many concurrent large puts within its memory limit. Clients that request
large responses and never read them must not lock others out. The probes report the problem, and
those calls are eventually cancelled. A client that does read gets everything it asks for. On an
empty disk, listing all keys must neither load everything into memory nor delay a read of one
key.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import os
import re
import sys
import time
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
import http2  # noqa: E402
from storetest import DirStore, metric, server as server_on, until  # noqa: E402

TAP = t4test.Tap()
MIB = 1 << 20
LIMIT = 256 * MIB
LARGE = 1400000
LISTS = 16
RANGES_BEGUN = ('grpc_server_started_total{grpc_method="Range",grpc_service="etcdserverpb.KV",'
                'grpc_type="unary"}')
LIST_KEYS = 20  # of 1 MiB each


def resident(server):
    """Returns the process's own memory. The kernel reclaims file pages when it needs them."""
    with open("/proc/%d/status" % server.process.pid) as status:
        return int(re.search(r"RssAnon:\s+(\d+) kB", status.read()).group(1)) * 1024


def large_puts(server, client):
    """Sends puts of almost the maximum size, as many at a time as a few busy clients would."""
    import etcdclient
    value, calls, most, failed = os.urandom(LARGE), collections.deque(), 0, []
    for i in range(120):
        calls.append(client.begin("KV/Put", etcdclient.api.PutRequest(key=b"put%d" % (i % 50),
                                                                      value=value)))
        while len(calls) >= 32 or (calls and i == 119):
            error = calls.popleft().exception()
            if error is not None:
                failed.append(error.details())
            most = max(most, resident(server))
    TAP.equal(failed, [], "120 puts of 1.4 MB, 32 at a time, all succeed")
    TAP.at_most_memory(most, LIMIT * 3 // 4, "the server stays well within its memory")


def ready(server):
    with urllib.request.urlopen("http://%s/readyz" % server.metrics_address) as answer:
        return answer.read().decode()


def ask(server, ranges):
    """Returns a connection that requests all these ranges and reads nothing."""
    import etcdclient
    connection = http2.Connection(server.port)
    for i, (key, end) in enumerate(ranges):
        body = etcdclient.api.RangeRequest(key=key, range_end=end).SerializeToString()
        connection.send(http2.frame(http2.HEADERS, http2.END_HEADERS, 2 * i + 1,
                                    http2.request("/etcdserverpb.KV/Range")),
                        http2.frame(http2.DATA, http2.END_STREAM, 2 * i + 1, http2.message(body)))
    return connection


def others_are_served(client):
    import etcdclient
    said = []
    for name, call in (("put", lambda: client.put(b"other", b"1")),
                       ("get", lambda: client.range(b"other")),
                       ("list", lambda: client.prefix(b"list"))):
        try:
            call()
        except etcdclient.grpc.RpcError as error:
            said.append((name, error.details()))
    TAP.equal(said, [], "others put, get and list")


def frozen(server, client):
    until(lambda: metric(server, "t4_answers_bytes") == 0)  # earlier responses are gone
    lists = ask(server, [(b"list", b"lisu")] * LISTS)
    values = ask(server, [(b"list0", b"")] * 100)
    TAP.ok(until(lambda: "degraded: clients are not reading their responses" in ready(server)),
           "clients that read nothing take the memory for answers, and /readyz says so")
    TAP.equal(metric(server, "t4_answers_crowded"), 1, "and so does a metric")
    others_are_served(client)
    TAP.ok(until(lambda: ready(server) == "ok\n", 60), "after a while they lose their calls",
           ready(server))
    TAP.ok(metric(server, "t4_answers_dropped_total") > 0, "which are counted")
    lists.close()
    values.close()


def all_at_once(client):
    import etcdclient
    calls = [client.begin("KV/Range", etcdclient.api.RangeRequest(key=b"list", range_end=b"lisu"))
             for _ in range(LISTS)]
    TAP.equal([len(call.result().kvs) for call in calls], [LIST_KEYS] * LISTS,
              "a client that reads gets %d lists at a time, of %d MiB in all" % (
                  LISTS, LISTS * LIST_KEYS))


def empty_disk(store):
    """The store holds checkpoint files until all requests are sent, then serves them slowly."""
    import etcdclient
    with server_on(store, "--take-over-now", "--memory-limit=%d" % LIMIT) as server:
        store.control("hold get sst/")
        server.start()
        client = etcdclient.Client(server.address)
        before = metric(server, RANGES_BEGUN)
        count_all = etcdclient.api.RangeRequest(key=b"a", range_end=b"z", count_only=True)
        everything = client.begin("KV/Range", count_all, timeout=120)
        until(lambda: metric(server, RANGES_BEGUN) > before)
        one = client.begin("KV/Range", etcdclient.api.RangeRequest(key=b"put9"), timeout=120)
        store.control("latency 700")  # hydration must barely advance while we look
        TAP.equal(len(one.result().kvs[0].value), LARGE, "an empty disk: a read is answered")
        done = metric(server, "t4_hydration_done_bytes") / metric(server, "t4_hydration_bytes")
        TAP.ok(done < 0.7, "before the listing that was asked for earlier has all it needs", done)
        store.control("latency 100")
        most = 0
        for _ in range(10):  # a read waits 20 s for the store, and then asks the client to retry
            while not everything.done():
                most = max(most, resident(server))
                time.sleep(0.005)
            if everything.code() != etcdclient.grpc.StatusCode.UNAVAILABLE:
                break
            everything = client.begin("KV/Range", count_all, timeout=120)
        TAP.equal(everything.result().count, 50 + LIST_KEYS + 1, "the listing is complete")
        TAP.at_most_memory(most, LIMIT // 2, "and did not take the memory for everything")
        store.control()
        client.close()
        TAP.equal(server.stop(), 0, "clean stop")


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    import etcdclient
    with DirStore() as store, server_on(
            store, "--memory-limit=%d" % LIMIT, "--wal-sync-upload=false",
            "--checkpoint-interval=1s", "--checkpoint-bytes=8MiB") as server:
        server.start()
        client = etcdclient.Client(server.address)
        large_puts(server, client)
        for i in range(LIST_KEYS):
            client.put(b"list%d" % i, bytes(MIB))
        all_at_once(client)
        frozen(server, client)
        revision = client.range(b"other").header.revision
        client.close()
        until(lambda: metric(server, "t4_checkpoint_revision") >= revision, 300)
        TAP.equal(server.stop(), 0, "and the server exits cleanly")
        empty_disk(store)
    TAP.done()


main()
