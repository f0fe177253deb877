"""examples.py - calls any route of the OpenAPI document with the least that it requires.

SPDX-License-Identifier: Apache-2.0
"""

from document import required, resolve
from resttest import ROOT

# For routes whose required arguments alone would touch nothing.
QUERIES = {"delete_keys": {"prefix": "a"}, "apply_keys": {"prefix": "a/"}}
BODIES = {"run_transaction": {"else": [{"get": {"key": "a"}}]},
          "restore_keys": {"keys": ["a"], "to_rev": 2},
          "undo": {"revision": 2},
          "apply_keys": {"a": "1"},
          "check_permission": {"user": "root", "op": "read", "key": "a"}}


def example(document, schema):
    schema = resolve(document, schema)
    if "items" in schema:
        return [example(document, schema["items"])]
    if "x-t4-type" not in schema:
        return {name: example(document, schema["properties"][name]) for name in required(schema)}
    return schema.get("enum", [{"text": "a", "bytes": "a", "id": "1", "boolean": True}.get(schema["x-t4-type"], 2)])[0]


def try_route(rest, document, method, path, operation):
    path_values, query = ({p["name"]: example(document, p["schema"]) for p in operation["parameters"]
                           if "required" in p and p["in"] == place} for place in ("path", "query"))
    body = operation.get("requestBody") and example(document, operation["requestBody"]["content"]["application/json"]["schema"])
    name = operation["operationId"]
    return rest.call(method, path.removeprefix(ROOT).format(**path_values), BODIES.get(name, body), **query | QUERIES.get(name, {}))
