#!/usr/bin/env python3
"""860_gateway.t - every path of the JSON gateway answers as in etcd 3.7.

Both servers get the same requests. The status, the content type and the JSON must match. Of IDs,
sizes and tokens, only the type is compared.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import hashlib
import json
import os
import re
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from gatewaytest import Gateway, b64, next_line  # noqa: E402

TAP = t4test.Tap()
VARYING = {"cluster_id", "member_id", "raft_term", "token"}
A, B, Z = b64("a"), b64("b"), b64("z")
SERVERS, COVERED = [], set()


def masked(value, names):
    if isinstance(value, dict):
        return {name: type(item).__name__ if name in names else masked(item, names)
                for name, item in value.items()}
    return [masked(item, names) for item in value] if isinstance(value, list) else value


def same(path, body=None, varying="", **options):
    """Returns each server's lines."""
    COVERED.add(path)
    seen = []
    for server in SERVERS:
        with server.open(path, body, **options) as response:
            seen.append([response.status, response.getheader("Content-Type"),
                         response.getheader("WWW-Authenticate"), [json.loads(x) for x in response]])
    want, got = masked(seen, VARYING | set(varying.split()))
    TAP.equal(got, want, "%s %.80r: %d" % (path, body, want[0]))
    return [one[-1] for one in seen]


def streams(path, *messages):
    COVERED.add(path)
    return [server.open(path, "\n".join(map(json.dumps, messages))) for server in SERVERS]


def same_line(pair, what):
    want, got = masked([next_line(stream) for stream in pair], VARYING)
    TAP.equal(got, want, what)


def keys():
    same("kv/put", {"key": A, "value": b64(bytes(range(256)))})
    same("kv/put", {"key": B})
    same("kv/put", {"key": A, "value": b64("x" * 100000), "prev_kv": True})
    for more in ({}, {"limit": 1}, {"countOnly": True}, {"revision": "2"}, {"revision": 99},
                 {"keys_only": True, "sort_order": "DESCEND", "sortTarget": 3}):
        same("kv/range", {"key": A, "range_end": Z, **more})
    for target in ({"target": "CREATE", "create_revision": 0}, {"target": "VALUE", "value": ""}):
        same("kv/txn", {
            "compare": [{"key": B, "result": "EQUAL", **target}],
            "success": [{"requestPut": {"key": A, "value": A}}, {"request_txn": {}}],
            "failure": [{"request_range": {"key": B}}, {"request_delete_range": {"key": Z}}]})
    same("kv/deleterange", {"key": B, "prev_kv": True})
    same("kv/compaction", {"revision": 3, "physical": True})
    same("kv/range", {"key": A, "revision": 2})
    same("kv/put", {"key": A, "lease": 5})
    for size in (1600000, 2200000):
        same("kv/put", {"key": A, "value": b64("x" * size)})
    for path in ("/v3beta/kv/range", "kv/range?limit=x", "kv/range/", "kv", "/v3/"):
        same(path, {"key": A})
    for method in ("GET", "PUT", "OPTIONS"):
        same("kv/range", method=method)


def syntax():
    """The parsers' messages differ, but they accept the same input."""
    for body in ("", " ", "{}", "null", "[]", "{", "x", '{"key":"YQ=="} junk', b'{"\xff":1}'):
        same("kv/range", body, "message")
    for key in ('"YQ"', '"YR=="', '"YQ="', '"Y"', '"-_8"', '"+/8="', '"+_8="', '"Y Q="', '"===="',
                r'"\u0059Q=="', r'"YWFh\n"', "1", "null", '["YQ=="]', '"YQ==YQ=="'):
        same("kv/put", '{"key":%s,"prev_kv":true}' % key, "message")
    for member in ('"x":{"y":[1,-2.5e9,null,true,"z"]}', '"x":[1,]', '"x":tru', '"key":"YQ=="',
                   '"KeysOnly":true', '"keys_only":"true"', '"keys_only":1', '"limit":null', "",
                   '"sort_order":"UP"', '"sort_order":9', '"keysOnly":true,"keys_only":true',
                   r'"x":"\ud800"', r'"x":"\q"', '"x":"\t"'):
        same("kv/range", '{"key":"YQ==",%s}' % member, "message")
    for number in ("1e3", '"1e3"', "1.0", "1.5", "150e-1", "7.5878e+18", "0.01e2", "-7", "01", "+1",
                   '""', '" 1"', '"0x1"', "1.", "1e99", "true", 2**63 - 1, 2**63, -2**63):
        same("lease/timetolive", '{"ID":%s}' % number, "message")
    for number in (2**64 - 1, 2**64, -1):
        same("cluster/member/promote", {"ID": number}, "message")
    for success in ([{"request_put": {"key": A}, "request_range": {"key": A}}], [None], {}, None):
        same("kv/txn", {"success": success}, "message")


def leases():
    for prefix in ("", "kv/"):
        same("lease/grant", {"ID": 7, "TTL": 3600})
        same("kv/put", {"key": B, "lease": "7"})
        same(prefix + "lease/timetolive", {"ID": 7, "keys": True}, "TTL")
        same(prefix + "lease/leases")
        same("lease/keepalive", '{"ID":7}{"ID":8}\n{"ID":"7"}')
        same(prefix + "lease/revoke", {"ID": 7})
    same("lease/keepalive")


def watches():
    pair = streams("watch", {"create_request": {"key": A, "prev_kv": True}},
                   {"createRequest": {"key": B, "filters": ["NOPUT"], "watch_id": 9}})
    same_line(pair, "a watch is created")
    same_line(pair, "and a second one in the same stream")
    same("kv/put", {"key": A, "value": b64("y" * 200000)})
    same_line(pair, "a large event")
    same("kv/put", {"key": B})
    same("kv/deleterange", {"key": B})
    same_line(pair, "a filtered watch gets the deletion")
    pair = streams("watch", {"create_request": {"key": A, "start_revision": 1}})
    same_line(pair, "a compacted watch is created")
    same_line(pair, "and then cancelled")


def contests():
    same("lease/grant", {"ID": 11, "TTL": 3600})
    key = same("lock/lock", {"name": A, "lease": 11})[0][0]["key"]
    same("lock/unlock", {"key": key})
    same("lock/lock", {"name": A, "lease": 12})
    same("election/leader", {"name": B})
    leader = same("election/campaign", {"name": B, "lease": 11, "value": A})[0][0]["leader"]
    pair = streams("election/observe", {"name": B})
    same_line(pair, "an observer sees the leader")
    same("election/proclaim", {"leader": leader, "value": Z})
    same_line(pair, "and its new value")
    same("election/leader", {"name": B})
    same("election/resign", {"leader": leader})


def maintenance():
    same("maintenance/status", {}, "dbSize dbSizeInUse dbSizeQuota leader raftIndex raftTerm "
                                   "raftAppliedIndex")
    same("maintenance/alarm", {"action": "GET"})
    same("maintenance/hash", {}, "hash")
    same("maintenance/hashkv", {}, "hash")
    same("maintenance/defragment")
    same("maintenance/transfer-leadership", {"targetID": 1})
    same("maintenance/downgrade", {"action": "VALIDATE", "version": "x"})
    same("cluster/member/list", {}, "ID name peerURLs clientURLs")
    same("cluster/member/add", {"peerURLs": ["not a URL"]})
    same("cluster/member/update", {"ID": 1, "peerURLs": ["not a URL"]})
    same("cluster/member/remove", {"ID": 1})
    for stream in streams("maintenance/snapshot"):
        data = b"".join(base64.b64decode(json.loads(line)["result"]["blob"]) for line in stream)
        TAP.equal(hashlib.sha256(data[:-32]).digest(), data[-32:], "a snapshot arrives whole")


def log_in(name, password, scheme=""):
    for server, lines in zip(SERVERS, same("auth/authenticate", {"name": name, "password": password})):
        server.headers = {"Authorization": scheme + lines[0]["token"]}


def users():
    name = 'zo\u00eb "<\U0001f600>'
    same("auth/authenticate", {"name": "root", "password": "p"})
    for user, role in (("root", "root"), (name, "reader")):
        same("auth/user/add", {"name": user, "password": "p", "options": {"no_password": False}})
        same("auth/role/add", {"name": role})
        same("auth/user/grant", {"user": user, "role": role})
    for key, kind in ((A, "READ"), (B, "READWRITE")):
        same("auth/role/grant", {"name": "reader", "perm": {"permType": kind, "key": key}})
    same("auth/user/changepw", {"name": name, "password": "q"})
    same("auth/enable")
    same("kv/range", {"key": B})
    same("kv/range", {"key": B}, headers={"Authorization": "wrong"})
    same("auth/authenticate", {"name": name, "password": "p"})
    log_in(name, "q")
    same("kv/put", {"key": B})
    same("kv/put", {"key": A})
    same("maintenance/snapshot")
    same_line(streams("watch", {"create_request": {"key": Z}}), "a forbidden watch")
    log_in("root", "p", "Bearer ")
    for path in ("status", "user/list", "role/list", "user/get", "role/get", "role/revoke",
                 "user/revoke", "role/delete", "user/delete", "disable"):
        same("auth/" + path, {"name": name, "role": "reader", "key": A})


def main():
    reference, subject = t4test.reference(["--bcrypt-cost=4"]), t4test.subject(["--bcrypt-cost=4"])
    if reference is None or not reference.version.startswith("3.7."):
        TAP.skip_all("there is no etcd 3.7 to compare with")
    with reference.start(), subject.start():
        SERVERS.extend((Gateway(reference.port, version="1"), Gateway(subject.port)))
        for part in (keys, syntax, leases, watches, contests, maintenance, users):
            part()
        TAP.equal(subject.stop(), 0, "the server stops cleanly")
    with open(os.path.join(t4test.SRC_DIR, "src/api/grpc/gateway_paths.c")) as source:
        paths = set(re.findall(r'\{"/([^"]+)"', source.read()))
    TAP.equal((len(paths), paths - COVERED), (51, set()), "all of etcd's paths were compared")
    TAP.done()


main()
