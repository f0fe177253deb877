#!/usr/bin/env python3
"""872_rest_document.t - the OpenAPI document has every route, and the API has lost nothing.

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
from document import fetch, operations

TAP = t4test.Tap()
document, problems, index = fetch("/openapi.json", "/problems", "")
routes = list(operations(document))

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
