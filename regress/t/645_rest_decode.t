#!/usr/bin/env python3
"""645_rest_decode.t - REST decodes and selects objects, and shows a secret only on request.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubevalues
import t4test
from etcdclient import Client
from resttest import Rest, key_path

TAP = t4test.Tap()
WEB, SECRET, DAMAGED = "/registry/deployments/shop/web", "/registry/secrets/shop/db", "/registry/secrets/other/damaged"
NAME = {"format": "kubernetes", "kind": "Deployment", "group": "apps", "namespace": "shop", "name": "web"}
SCALED = {"path": "spec.replicas", "before": 3, "after": 5}


def spellings(text, depth):
    """The text, and the parts of its base64 that do not depend on the bytes around it."""
    yield text
    for shift in range(3 if depth else 0):
        aligned = text[shift:]
        yield from spellings(base64.b64encode(aligned[:len(aligned) // 3 * 3]), depth - 1)


def has_secret(body):
    """A Secret's data is base64, and NAME_base64 would encode that again."""
    return any(each in body for password in (b"hunter2", b"hunter3") for each in spellings(password, 2) if len(each) >= 4)


def events(api, n, **query):
    with api.watch(**query) as stream:
        return [data for _, _, data in stream.take(n + 1)[1:]]


def values(api, at):
    plain, decoded = api.get(key_path(WEB)), api.get(key_path(WEB), decode="true")
    TAP.equal((base64.b64decode(plain["value_base64"]), plain["object"], "decoded" in plain),
              (kubevalues.value(WEB.encode(), "event"), NAME, False), "without decode, a key only gains its object's name")
    TAP.equal((decoded["decoded"]["spec"]["replicas"], {"value", "value_base64", "masked"} & set(decoded)), (0, set()),
              "decode replaces the stored bytes")
    TAP.ok("\n  replicas: 3\n" in api.get(key_path(WEB), decode="true", yaml="true", rev=at["deploy"])["decoded"],
           "a past value comes as YAML")
    TAP.equal(["managedFields" in reply["decoded"]["metadata"] for reply in (decoded, api.get(key_path(WEB), decode="true", brief="true"))],
              [True, False], "brief leaves out the noise")
    TAP.equal(api.get(key_path(WEB), decode="true", pretty="true"), decoded, "pretty changes only the layout")
    TAP.equal([api.get("/keys/note", decode="true")["value"], "decoded" in api.get(key_path(WEB), decode="true", preview=50)],
              ["text", False], "other values stay as they are, and preview leaves a long object out")


def selections(api):
    stored = api.items("/keys", keys_only="true")
    in_shop = [i["key"] for i in stored if "shop" in i["key"].split("/")]
    TAP.equal([i["key"] for i in api.items("/keys", namespace="shop", limit=2, delimiter="/")], in_shop,
              "a namespace is listed across pages")
    TAP.equal(int(api.get("/keys", namespace="shop", count_only="true")["count"]), len(in_shop), "and counted")
    TAP.equal([[i["key"] for i in api.items("/keys", **query)] for query in (
        {"object": "deploy/web"}, {"object": "secrets", "namespace": "shop"}, {"namespace": "shop", "prefix": "/registry/dep"},
        {"object": "deployment/none"})], [[WEB], [SECRET], [WEB], []], "kind, name, namespace and prefix narrow a list")
    TAP.equal({event["key"] for event in events(api, 4, object="deployment/web", from_rev=2)}, {WEB}, "and a watch")
    TAP.equal([i["key"] for i in api.items("/diff", object="secret", namespace="shop", **{"from": 2})], [SECRET], "and a diff")
    TAP.equal(sum(api.get("/activity", object="secret/db", namespace="shop")["buckets"]), 2, "and the activity")


def changes(api, at):
    history = api.items("/history/" + WEB, decode="true", preview=0)
    TAP.equal([v["manager"] for v in history if SCALED in v.get("fields", [])], ["kubectl"], "a history has fields and managers")
    TAP.equal(api.items("/history/" + WEB, decode="true", preview=0, limit=1), history, "also at the end of a page")
    TAP.equal({v.get("routine", False) == all(f["path"].startswith("status.") for f in v["fields"]) for v in history[:-1]}, {True},
              "it calls updates of the status routine")
    revision = int(next(v["revision"] for v in history if SCALED in v.get("fields", [])))
    change, = api.items("/diff", decode="true", to=revision, **{"from": revision - 1})
    TAP.equal((change["object"], change["fields"], change["manager"]), (NAME, [SCALED], "kubectl"), "so has a diff")
    entry, = api.items("/revisions", decode="true", revs=revision)
    TAP.equal((entry["changes"], entry["manager"]), ([{"key": WEB, "object": NAME, "type": "updated", "fields": [SCALED]}], "kubectl"),
              "and a revision")
    event, = events(api, 1, key=WEB, from_rev=revision, decode="true", prev_kv="true")
    TAP.equal((event["fields"], event["manager"]), ([SCALED], "kubectl"), "and an event")
    renewals = {"after": at["lease"], "before": at["renew"] + 1, "object": "lease"}
    folded = api.get("/revisions", skip_routine="true", **renewals)
    TAP.equal((len(api.items("/revisions", **renewals)), folded["items"], folded["routine"], folded["routine_kinds"][0]["kind"]),
              (3, [], 3, "Lease"), "routine writes are folded, and counted by kind")


def secrets(api, at):
    first, since = {"key": SECRET, "to_rev": at["secret"]}, {"from": at["secret"], "key": SECRET, "preview": 100000}
    api.post("/branches", {"name": "old", "rev": at["secret"]})
    damaged = api.put(key_path(DAMAGED), kubevalues.value(SECRET.encode(), "secret")[:-9])["revision"]
    requests = {
        "a key": lambda **q: api.get(key_path(SECRET), **q).body,
        "a key in the past": lambda **q: api.get(key_path(SECRET), rev=at["secret"], **q).body,
        "a list": lambda **q: api.get("/keys", namespace="shop", **q).body,
        "a history": lambda **q: api.get("/history/" + SECRET, **q).body,
        "a diff": lambda **q: api.get("/diff", **since, **q).body,
        "a creation in a diff": lambda **q: api.get("/diff", **since | {"from": 2}, **q).body,
        "a diff of branches": lambda **q: api.get("/diff", from_branch="old", key=SECRET, preview=100000, **q).body,
        "revisions": lambda **q: api.get("/revisions", key=SECRET, **q).body,
        "a restore's preview": lambda **q: api.post("/keys:restore", first, dry_run="true", **q).body,
        "a merge's preview": lambda **q: api.get("/branches/main/diff", into="old", key=SECRET, **q).body,
        "a watch": lambda **q: json.dumps(events(api, 2, key=SECRET, from_rev=2, prev_kv="true", **q)).encode(),
        "a damaged value": lambda **q: api.get(key_path(DAMAGED), **q).body,
        "a damaged value in a history": lambda **q: api.get("/history/" + DAMAGED, **q).body,
        "a damaged value in a watch": lambda **q: json.dumps(events(api, 1, key=DAMAGED, from_rev=damaged, **q)).encode()}
    for name, send in requests.items():
        TAP.equal([has_secret(send(decode="true", **more)) for more in (
            {}, {"yaml": "true"}, {"show_secrets": "true"}, {"show_secrets": "true", "yaml": "true"})],
            [False, False, True, True], name + " has the secret only with show_secrets")
    change, = api.items("/diff", decode="true", **since)
    TAP.ok(change["masked"] and {"path": "data.password", "before": "(hidden)", "after": "(hidden)"} in change["fields"],
           "a diff says that a secret has changed", change)
    TAP.ok("cannot decode" in api.get(key_path(DAMAGED), decode="true")["decode_error"], "a damaged value says so")


def large_pages(api):
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}, "spec": {"text": "x" * 500000}}
    keys = ["/registry/example.com/widgets/large/w%d" % i for i in range(7)]
    start = [int(api.put(key_path(key), json.dumps(widget).encode())["revision"]) for key in keys][0] - 1
    for path, query in (("/keys", {}), ("/diff", {"from": start})):
        pages = api.pages(path, namespace="large", decode="true", preview=1, **query)
        TAP.equal((len(pages) > 1, [i["key"] for page in pages for i in page["items"]]), (True, keys),
                  "%s ends a page when it has decoded enough, and loses no key" % path)
    plan = api.post("/keys:restore", {"namespace": "large", "to_rev": start}, dry_run="true", decode="true")
    TAP.equal([[i["key"] for i in plan["items"]], ["decoded" in plan["items"][0], plan["items"][-1].get("truncated")]],
              [keys, [True, True]], "a preview lists all keys, and says which it did not decode")
    deep = b'{"a":' * 100 + json.dumps([1] * 5000).encode() + b"}" * 100
    api.put("/keys/deep", deep)
    replies = [api.get("/keys/deep", decode="true", **{layout: "true"}) for layout in ("yaml", "pretty")]
    TAP.equal([len(reply.body) < 20 * len(deep) for reply in replies], [True, True], "indentation cannot inflate a response")
    TAP.equal([json.loads(replies[0]["decoded"]), replies[1]["decoded"]], [json.loads(deep)] * 2, "the value then comes as one line")


def bad_input(api):
    token = api.get("/keys", namespace="shop", limit=1)["next"]
    replies = [api.get(key_path(SECRET), decode="true", raw="true"), api.get(key_path(SECRET), show_secrets="true"),
               api.get("/diff", yaml="true"), api.get("/keys", object=""), api.get("/keys", object="deployment/"),
               api.get("/watch", object="a b"), api.get("/keys", object="secrets", prefix="app/"),
               api.get("/revisions", namespace="x" * 2000), api.get("/keys", namespace="other", token=token),
               api.post("/keys:restore", {"namespace": "", "to_rev": 2}),
               api.post("/keys:restore", {"namespace": "shop", "keys": ["note"], "to_rev": 2}),
               api.post("/keys:restore", {"prefix": "", "to_rev": 2}, namespace="shop"), api.delete("/keys", namespace="shop", all="true")]
    TAP.equal([r.problem for r in replies], ["invalid-request"] * len(replies), "a wrong request is refused, and never widened")


def rights(api):
    for reply in (api.post("/users", {"name": "root", "password": "pw"}), api.put("/users/root/roles/root"),
                  api.post("/users", {"name": "ann", "password": "pw"}), api.post("/roles", {"name": "apps"}),
                  api.post("/roles/apps/permissions", {"op": "read", "prefix": "/registry/deployments/shop/"}),
                  api.put("/users/ann/roles/apps"), api.put("/auth", {"enabled": True})):
        assert reply.status < 300, reply
    ann = api.log_in("ann", "pw")
    for query, status in (({"object": "deployments", "namespace": "shop"}, 200), ({"object": "deployments"}, 403),
                          ({"namespace": "shop"}, 403), ({"object": "secret/db", "namespace": "shop"}, 403)):
        paths = ["/keys", "/diff", "/revisions", "/activity"] + ["/watch"] * (status == 403)
        TAP.equal({ann.get(path, **query).status for path in paths}, {status}, "%s gives %d" % (query, status))
    TAP.equal(ann.post("/keys:restore", {"object": "deployment/web", "namespace": "shop", "to_rev": 2}).status, 403,
              "a restore needs the right to write")


def main():
    with t4test.T4(["--plugin-option=rbac.bcrypt_cost=4"]).start() as server:
        api = Rest(server)
        api.put("/keys/note", b"text")
        at = kubevalues.replay(Client(server.address), "event")
        values(api, at)
        selections(api)
        changes(api, at)
        secrets(api, at)
        large_pages(api)
        bad_input(api)
        rights(api)
    TAP.done()


main()
