#!/usr/bin/env python3
"""748_pages.t - pages of the past cost about as much as one long read, and have the same items.

The cost is the number of bytes that the server reads, most of which come from its log.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pasttest
import t4test
from etcdclient import Client, api
from resttest import Rest, key_path

KEYS, PAGE = 1500, 25
tap = t4test.Tap()


def bytes_read(server):
    with open("/proc/%d/io" % server.process.pid) as io:
        return int(io.readline().split()[1])


def measure(server, job):
    before = bytes_read(server)
    return job(), bytes_read(server) - before


def put_all(client, keys):
    for i in range(0, len(keys), 100):
        for call in [client.begin("KV/Put", api.PutRequest(key=key, value=b"%400d" % k))
                     for k, key in enumerate(keys[i:i + 100], i)]:
            call.result()


def grpc_diff(client, last, limit):
    key, pages = b"", []
    while not pages or pages[-1].more:
        pages.append(pasttest.call(client, "Diff", before_revision=2, revision=last, key=key, range_end=key and b"\0",
                                   limit=limit, count_writes=True, with_origins=True))
        key = pages[-1].changes[-1].key + b"\0"
    origins = {t.revision: t for page in pages for t in page.transactions}
    return [(d, origins[d.revision]) for page in pages for d in page.changes]


with t4test.T4() as server:
    client, rest = Client(server.start().address), Rest(server)
    client.put(b"first")
    put_all(client, [key for i in range(KEYS) for key in (b"k/%04d" % (i * 7 % KEYS), b"hot")])
    session = client.lease_grant(600).ID
    for i in range(0, KEYS, 50):
        client.put(b"k/%04d/session" % i, lease=session)
    client.delete(b"k/0100", b"k/0110")
    last = client.put(b"last").header.revision
    client.compact(last, physical=True)

    for name, path, query in [
            ("a diff", "/diff", {"from": 2, "preview": 500}),
            ("a decoded diff of a prefix", "/diff", {"from": 500, "prefix": "k/", "decode": "true"}),
            ("revisions", "/revisions", {}),
            ("revisions of a prefix, oldest first", "/revisions", {"after": 2, "prefix": "k/"}),
            ("decoded revisions", "/revisions", {"decode": "true", "after": 1000, "order": "desc"}),
            ("a key's history", "/history/hot", {}),
            ("keys at a compacted revision", "/keys", {"rev": last - 1})]:
        whole, cost = measure(server, lambda: rest.items(path, limit=10000, **query))
        paged, paged_cost = measure(server, lambda: rest.items(path, limit=PAGE, **query))
        tap.ok(len(whole) >= KEYS * 0.8 and paged == whole, name + ": pages have the items of one long read")
        tap.ok(paged_cost < 8 * cost, name + ": they cost a few such reads", paged_cost / cost)

    for name, path, query in [("revisions", "/revisions", {}), ("revisions, oldest first", "/revisions", {"after": 2}),
                              ("a diff", "/diff", {"from": 2})]:
        (whole,), cost = measure(server, lambda: rest.pages(path, limit=10000, skip_routine="true", **query))
        pages, paged_cost = measure(server, lambda: rest.pages(path, limit=PAGE, skip_routine="true", **query))
        tap.ok([item for page in pages for item in page["items"]] == whole["items"] and paged_cost < 8 * cost,
               name + " without routine changes: the same items, for a few long reads", paged_cost / cost)
        tap.ok(sum(page["routine"] for page in pages) == whole["routine"] > 0, "the pages count each routine change once")
        # Going backwards, no page comes from a batch.
        tap.equal([rest.get(path, limit=PAGE, skip_routine="true", token=pages[i - 1]["next"], **query) for i in (-1, 30, 2)],
                  [pages[i] for i in (-1, 30, 2)], "and each is the same as when it is read by itself")

    whole, cost = measure(server, lambda: grpc_diff(client, last, 0))
    paged, paged_cost = measure(server, lambda: grpc_diff(client, last, PAGE))
    tap.ok(paged == whole and paged_cost < 8 * cost, "the same holds for gRPC", paged_cost / cost)

    query = {"after": last - 3 * PAGE, "limit": PAGE}
    second = rest.get("/revisions", token=rest.get("/revisions", **query)["next"], **query)
    newest = client.put(b"later").header.revision
    third = rest.get("/revisions", token=second["next"], **query)
    tap.equal([item["revision"] for item in rest.get("/revisions", token=third["next"], **query)["items"]],
              [str(newest)], "an ascending list includes what is written between its pages")

    leases = sorted([session, *(int(rest.post("/leases", {"ttl": 600})["id"], 16) for _ in range(30))])
    tap.equal([int(item["id"], 16) for item in rest.items("/leases", limit=4)], leases, "pages have each lease once, by id")

    values = [b"", b"\xff\x00", "naïve \x7f \u0085 text".encode(), '{"a": "\\", "é": "b c d e f g h"}'.encode() * 300,
              *(b"%s%c tail of the value" % (b"." * i, c) for i in range(19) for c in b'"\\\n\x7f')]
    for i, value in enumerate(values):
        client.put(b"v/%02d" % i, value, lease=leases[0] if i == 2 else 0)
    client.put(b"v/\xff")
    listed = rest.items("/keys", prefix="v/", limit=7)
    tap.ok(listed == [dict(rest.get(key_path(kv.key))) for kv in client.range(b"v/", b"v0").kvs] and
           [item["value"].encode() for item in listed[2:-1]] == values[2:], "a listed key is the same as a single one")

    tap.equal([(int(item["count"]), item["keys"]) for item in rest.items("/leases", limit=4)],
              [(int(one["count"]), one["keys"][:3]) for one in (rest.get("/leases/%016x" % lease) for lease in leases)],
              "and so is a listed lease, with its first keys")

    second = rest.get("/history/hot", limit=PAGE, token=rest.get("/history/hot", limit=PAGE)["next"])
    pasttest.call(client, "Forget", revision=newest)
    tap.equal(rest.get("/history/hot", limit=PAGE, token=second["next"]).get("items", []), [],
              "after t4 forget, the next page has no old values")

tap.done()
