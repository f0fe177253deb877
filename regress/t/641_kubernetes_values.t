#!/usr/bin/env python3
"""641_kubernetes_values.t - what the kubernetes plugin makes of recorded, odd and damaged values.

regress/kubernetes/kinds.t recorded the values, and what a real API server returned for them.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubevalues
import t4test
from etcdclient import Client
from kubevalues import protobuf, varint

TAP = t4test.Tap()
HIDDEN = "(hidden)"
APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
PASSWORDS = re.compile("hunter|" + base64.b64encode(b"hunter").decode())
CBOR = b"\xd9\xd9\xf7"


def cbor(value):
    """Text and maps, as Kubernetes writes them."""
    if isinstance(value, dict):
        return bytes([0xa0 + len(value)]) + b"".join(cbor(name) + cbor(each) for name, each in value.items())
    return b"\x59" + len(value).to_bytes(2, "big") + value.encode()


def text(**members):
    return json.dumps(members).encode()


def recorded_values(server, client):
    stored = kubevalues.objects()
    TAP.ok(len({each.served["kind"] for each in stored if each.served}) >= 60, "every kind was recorded")
    TAP.equal(kubevalues.mismatches(server, client, stored), [], "each decodes to what the API server returned")
    client.put(b"/registry/secrets/shop/db", kubevalues.value(b"/registry/secrets/shop/db", "secret"))
    masked, shown = kubevalues.decode(server, client), kubevalues.decode(server, client, "--show-secrets")
    TAP.equal([key for key, value in masked.items() if PASSWORDS.search(json.dumps(value))], [], "no password shows by default")
    TAP.equal({re.sub(r".*(\.env|\.data|\.stringData|\.annotations|\.ciphertext).*", r"\1", path)
               for key in masked for path, _, _ in kubevalues.differences(masked[key], shown[key])},
              {".env", ".data", ".stringData", ".annotations", ".ciphertext"}, "nothing else is masked")
    TAP.equal(masked[b"/registry/configmaps/sample/sample"], shown[b"/registry/configmaps/sample/sample"], "nor is a ConfigMap")
    TAP.equal([each.get("value") for each in masked[b"/registry/pods/sample/sample"]["spec"]["containers"][0]["env"]],
              ["fast", HIDDEN, None, None], "of a Pod's variables, only the password is masked")
    secret = masked[b"/registry/secrets/shop/db"]
    TAP.equal([secret["data"], json.loads(secret["metadata"]["annotations"][APPLIED])["stringData"]],
              [{"user": HIDDEN, "password": HIDDEN}] * 2, "a Secret keeps its names, also in kubectl's copy")
    TAP.equal([[masked[b"/registry/%s/vault/sample" % plural][name] for name in ("kind", "encrypted")]
               for plural in (b"secrets", b"limitranges")],
              [["Secret", {"provider": "aescbc", "version": "v1", "key": "key-1", "ciphertext": HIDDEN}],
               ["LimitRange", {"provider": "kms", "version": "v2", "key": "my-kms", "keyID": "key-7", "ciphertext": HIDDEN}]],
              "an encrypted value names its provider and key")
    TAP.equal([masked[b"/registry/ranges/servicenodeports"]["range"], masked[b"/registry/masterleases/127.0.0.1"]["subsets"]],
              ["30000-32767", [{"addresses": [{"ip": "127.0.0.1"}]}]], "the API server's own records decode")
    client.delete(b"\0", b"\0")


SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"annotations": {
    APPLIED: json.dumps({"stringData": {"a": "hunter2"}})}}, "data": {"a": "hunter2"}, "future": {"b": "hunter2"}}
MASKED_SECRET = {"data": {"a": HIDDEN}, "future": {"b": HIDDEN}}
# What is tested, the key, the value, and members of the result.
CASES = [
    ("protobuf decodes under any key", b"/elsewhere", protobuf("v1", "ConfigMap", (2, [(1, b"a"), (2, b"b")])), {"data": {"a": "b"}}),
    ("unknown fields show by number", None,
     protobuf("v1", "ConfigMap", (90, 7), (91, b"text"), (91, [(1, b"inner"), (2, -1)]), (92, b"\xff"), (4, b"not a bool")),
     {"90": 7, "91": ["text", {"1": "inner", "2": -1}], "92": "/w==", "4": "not a bool", "immutable": None}),
    ("also in an inlined struct", None, protobuf("v1", "Pod", (2, [(1, [(1, b"a"), (2, [(99, 1)])])])),
     {"spec": {"containers": None, "volumes": [{"name": "a", "volumeSource.99": 1}]}}),
    ("an unknown kind keeps its metadata", None, protobuf("new.k8s.io/v1", "Thing", (1, [(1, b"one")]), (2, [(1, 3)])),
     {"kind": "Thing", "metadata": {"name": "one"}, "2": {"1": 3}}),
    ("unless it has none", None, protobuf("new.k8s.io/v1", "Thing", (1, b"text")), {"1": "text"}),
    ("a dropped kind decodes", None, protobuf("policy/v1beta1", "PodSecurityPolicy", (2, [(1, 1)])), {"spec": {"privileged": True}}),
    ("and so does a dropped field", None, protobuf("v1", "Pod", (1, [(15, b"old")])), {"metadata": {"clusterName": "old"}}),
    ("packed lists decode", None, protobuf("v1", "Pod", (2, [(14, [(4, varint(1) + varint(300))])])),
     {"spec": {"containers": None, "securityContext": {"supplementalGroups": [1, 300]}}}),
    ("a raw extension may be CBOR", None, protobuf("apps/v1", "ControllerRevision", (2, [(1, CBOR + cbor({"a": "b"}))])), {"data": {"a": "b"}}),
    ("invalid UTF-8 is replaced", None, protobuf("v1", "ConfigMap", (2, [(1, b"\xff\0"), (2, b"a\xc0\x80\0")])),
     {"data": {"\ufffd\ufffd": "a\ufffd\ufffd\0"}}),
    ("JSON that Go accepts decodes", None, rb'{ "a" : [100000000000000000000, "\ud83d\ude00\ud83d\u00e9\/"] }',
     {"a": [1e20, "\U0001f600\ufffd\xe9/"]}),
    ("so do other forms of CBOR", None, CBOR + bytes.fromhex("bf61619ff93e00f90001fa3f0000007f61626163ffd641ff3bffffffffffffffffffff"),
     {"a": [1.5, 2.0 ** -24, 0.5, "bc", "/w==", -18446744073709552000]}),  # as Go writes -2**64
    ("the compaction marker decodes", b"compact_rev_key", b"42", {"kind": "Compaction", "revision": 42}),
    ("other values under the prefix are not shown", None, b"plain",
     {"value": None, "decode_error": "kubernetes cannot decode the value: its encoding is unknown"}),
    ("JSON outside the prefix is not an object", b"/app/config", text(kind="Pod", metadata={}), {"decoded": {"kind": "Pod", "metadata": {}}}),
    ("a Secret is masked in JSON", None, text(**SECRET), MASKED_SECRET),
    ("in CBOR", None, CBOR + cbor(SECRET), MASKED_SECRET),
    ("under any key", b"/elsewhere/secret", protobuf("v1", "Secret", (2, [(1, b"a"), (2, b"hunter2")]), (4, [(1, b"b"), (2, b"hunter2")])),
     {"data": {"a": HIDDEN}, "stringData": {"b": HIDDEN}}),
    ("also in JSON", b"/elsewhere/json", text(**SECRET), MASKED_SECRET),
    ("and in CBOR", b"/elsewhere/cbor", CBOR + cbor(SECRET), MASKED_SECRET),
    ("by its key alone", b"/registry/secrets/a/kindless", text(data={"a": "hunter2", "pin": 1234}), {"data": {"a": HIDDEN, "pin": HIDDEN}}),
    ("with its unknown fields", None, protobuf("v1", "Secret", (1, [(77, b"hunter2")]), (9, [(1, b"hunter2"), (2, 5)]), (10, 1234)),
     {"metadata": {"77": HIDDEN}, "9": HIDDEN, "10": HIDDEN}),
    ("in an unknown version", None, protobuf("v2", "Secret", (2, [(1, b"a"), (2, b"hunter2")])), {"2": HIDDEN}),
    ("with other tools' copies and hashes", None, text(apiVersion="v1", kind="Secret", metadata={"annotations": {
        APPLIED: "data: hunter2", "x.io/data-hash": "hunter2", "copy": '{"data":"hunter2"}', "owner": "ann"}}),
     {"metadata": {"annotations": {APPLIED: HIDDEN, "x.io/data-hash": HIDDEN, "copy": HIDDEN, "owner": "ann"}}}),
    ("a reference to a Secret is not masked", None, text(ref={"apiVersion": "v1", "kind": "Secret", "name": "db"}),
     {"ref": {"apiVersion": "v1", "kind": "Secret", "name": "db"}}),
    ("a private key is masked anywhere", None, text(data={"key": "-----BEGIN EC PRIVATE KEY-----\nhunter2", "crt": "-----BEGIN CERTIFICATE-----"}),
     {"data": {"key": HIDDEN, "crt": "-----BEGIN CERTIFICATE-----"}}),
    ("so are variables that hold a credential", None, text(env=[
        {"name": "api_token", "value": "hunter2"}, {"name": "DB", "value": "postgres://ann:hunter2@db/shop"},
        {"name": "PASSWORD_FILE", "value": "/a"}, {"name": "A", "value": "http://a:80/b:c@d"}, {"name": "B", "value": "x://a:$(P)@b"}]),
     {"env": [{"name": "api_token", "value": HIDDEN}, {"name": "DB", "value": HIDDEN},
              {"name": "PASSWORD_FILE", "value": "/a"}, {"name": "A", "value": "http://a:80/b:c@d"}, {"name": "B", "value": "x://a:$(P)@b"}]}),
    ("also in kubectl's copy of any object", None, text(metadata={"annotations": {APPLIED: '{"env":[{"name":"TOKEN","value":"hunter2"}]}'}}),
     {"metadata": {"annotations": {APPLIED: '{"env":[{"name":"TOKEN","value":"(hidden)"}]}\n'}}}),
    ("and in other tools' copies", None, text(metadata={"annotations": {
        "kapp.k14s.io/original": '{"env":[{"name":"TOKEN","value":"hunter2"}]}', "objectset.rio.cattle.io/applied": "H4sIA"}}),
     {"metadata": {"annotations": {"kapp.k14s.io/original": '{"env":[{"name":"TOKEN","value":"(hidden)"}]}\n',
                                   "objectset.rio.cattle.io/applied": HIDDEN}}}),
]
DAMAGED = [(protobuf("v1", "Secret", (2, [(1, b"a"), (2, b"hunter2")]))[:-1], "its protobuf is damaged"),
           (protobuf("v1", "Secret", (2, b"\x0ahunter2")), "its protobuf is damaged"),
           (text(**SECRET)[:-1], "its JSON is damaged"), (text(**SECRET) + b"x", "its JSON is damaged"),
           (CBOR + cbor(SECRET)[:-1], "its CBOR is damaged"), (CBOR + cbor("hunter2"), "it is not an object"),
           (b"k8s:enc:aescbc:hunter2", "it is encrypted, and its header is damaged"),
           (b"hunter2", "it is a Secret in an unknown encoding")]


def odd_values(server, client):
    cases = [(what, key or b"/registry/example.com/things/%d" % n, value, members) for n, (what, key, value, members) in enumerate(CASES)]
    cases += [("a damaged Secret gives only an error: " + why, b"/registry/secrets/a/%d" % n, value,
               {"decode_error": "kubernetes cannot decode the value: " + why}) for n, (value, why) in enumerate(DAMAGED)]
    for _, key, value, _ in cases:
        client.put(key, value)
    decoded = kubevalues.decode(server, client)
    for what, key, _, members in cases:
        decoded[key].get("metadata", {}).pop("resourceVersion", None)
        TAP.equal({name: decoded[key].get(name) for name in members}, members, what)
    TAP.equal([key for key, value in decoded.items() if PASSWORDS.search(json.dumps(value))], [], "none of these shows a password")


with t4test.T4() as server:
    client = Client(server.start().address)
    recorded_values(server, client)
    odd_values(server, client)
TAP.done()
