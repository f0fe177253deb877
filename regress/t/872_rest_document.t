#!/usr/bin/env python3
"""872_rest_document.t - the OpenAPI document has every route and member, and the API has lost nothing.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
sys.path.insert(0, os.path.join(sys.path[0], "..", "rest"))
sys.path.append(os.path.join(sys.path[0], "..", "compat"))

import changes
import t4test
from baseline import BASELINE, unannounced
from document import element, operations, required, resolve
from resttest import Rest

TAP = t4test.Tap()
TYPES = {"string": str, "integer": int, "boolean": bool, "array": list, "object": dict}


def mismatches(value, schema, where):
    schema = resolve(document, schema)
    if "type" not in schema:  # any JSON
        return
    if type(value) is not TYPES[schema["type"]]:
        yield where
    elif "properties" in schema:
        yield from (where + " lacks " + name for name in required(schema) if not {name, name + "_base64"} & value.keys())
        for name, member in value.items():
            known = schema["properties"].get(name)
            yield from mismatches(member, known, where + "." + name) if known else [where + " has " + name]
    elif isinstance(value, list):
        for each in value:
            yield from mismatches(each, element(schema), where)


def widget(size):
    return json.dumps({"apiVersion": "example.com/v1", "kind": "Widget", "spec": {"size": size},
                       "metadata": {"name": "w", "namespace": "shop", "uid": "1"}}).encode()


with t4test.T4() as server:
    rest, key = Rest(server.start()), "/registry/example.com/widgets/shop/w"
    document, index = dict(rest.get("/openapi.json")), rest.get("")
    routes = list(operations(document))
    lease = rest.post("/leases", {"ttl": 600})["id"]
    for name, value, query in (key, widget(1), {}), ("%FF", b"\xff" * 9, {"lease": lease}), ("gone", b"v", {}), (key, widget(2), {}):
        assert rest.put("/keys/" + name, value, **query).status < 300
    rest.delete("/keys/gone")
    # The handlers write these objects without the schema's help.
    for route, path, query in [("/keys", "", {}), ("/keys", "", {"delimiter": "/"}), ("/keys/{key}", "/keys/" + key, {}),
                               ("/history/{key}", "/history/" + key, {"preview": 100}), ("/history/{key}", "/history/%FF", {"preview": 5}),
                               ("/diff", "", {"from": 2, "preview": 5}), ("/revisions", "", {})]:
        schema = document["paths"]["/t4/v1" + route]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
        TAP.equal([wrong for more in ({}, {"decode": "true"})
                   for wrong in mismatches(dict(rest.get(path or route, **query, **more)), schema, route)],
                  [], "the response of %s is as described" % (path or route))
    schema = document["paths"]["/t4/v1/leases"]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
    TAP.equal(list(mismatches(dict(rest.get("/leases")), schema, "/leases")), [], "and so is that of /leases")

TAP.equal(sorted(index["routes"]), sorted("%s %s" % route[:2] for route in routes), "GET /t4/v1 lists every route")
TAP.equal(len({o["operationId"] for _, _, o in routes}), len(routes), "each has its own operationId")
TAP.equal([path for _, path, o in routes
           if set(re.findall(r"{(\w+)}", path)) != {p["name"] for p in o["parameters"] if p["in"] == "path"}],
          [], "and declares the parameters of its path")
empty = {(method, p["name"]) for method, _, o in routes for p in o["parameters"] if p.get("allowEmptyValue")}
TAP.ok(("GET", "pretty") in empty and {name for method, name in empty if method != "GET"} == {"dry_run"},
       "and which flags may be empty", empty)

frozen = json.loads((BASELINE / "openapi.json").read_text())
TAP.equal(unannounced(changes.breaking(frozen, document)), [], "nothing was removed or narrowed, unless the changelog says so")
for what, old, new in (("a removed path", '"/t4/v1/txn"', '"/t4/v1/transaction"'),
                       ("a removed parameter", '"name": "delimiter"', '"name": "separator"'),
                       ("a removed nested member", '"keep_lease": {', '"same_lease": {'),
                       ("a removed member of a response", '"scanned": {', '"seen": {'),
                       ("a removed problem", "problems/compacted", "problems/gone"),
                       ("a lower limit", '"maximum": 10000', '"maximum": 1000'),
                       ("a new requirement", '"required": ["ttl"]', '"required": ["ttl", "id"]'),
                       ("a changed type", '"type": "string", "x-t4-type": "int64"', '"type": "integer"')):
    TAP.ok(list(changes.breaking(document, json.loads(json.dumps(document).replace(old, new)))), "the check notices " + what)
extended = json.loads(json.dumps(document).replace('"properties": {', '"properties": {"added_later": {}, '))
TAP.equal(list(changes.breaking(document, extended)), [], "and allows additions")
TAP.done()
