#!/usr/bin/env python3
"""changes.py - finds the changes between two OpenAPI documents that would break a client.

SPDX-License-Identifier: Apache-2.0
"""

import math
from collections.abc import Iterator

from document import Json, element, operations, required, resolve

ACCESS = ["public", "user", "permission", "root"]


def types(schema: Json) -> set[str]:
    found = schema.get("type", ["null", "boolean", "integer", "number", "string", "array", "object"])
    return {found} if isinstance(found, str) else set(found)


def narrowed(old: Json, new: Json) -> bool:
    return (not types(old) <= types(new) or not set(required(new)) <= set(required(old))
            or ("enum" in new and "enum" not in old) or new.get("pattern") not in (None, old.get("pattern"))
            or ("default" in old and old["default"] != new.get("default"))
            or any(new.get(limit, -math.inf) > old.get(limit, -math.inf) for limit in ("minimum", "minLength", "minItems", "minProperties"))
            or any(new.get(limit, math.inf) < old.get(limit, math.inf) for limit in ("maximum", "maxLength", "maxItems", "maxProperties")))


def weakened(old: Json, new: Json) -> bool:
    return (not types(new) <= types(old) or not set(required(old)) <= set(required(new))
            or old.get("pattern") not in (None, new.get("pattern")))


def parts(schema: Json) -> Json:
    nested = {"[]": element(schema), "event": schema.get("x-t4-event")}
    return schema.get("properties", {}) | {name: part for name, part in nested.items() if part}


def content(message: Json) -> Json:
    return {"properties": {media: body["schema"] for media, body in message.get("content", {}).items()}}


def request(operation: Json) -> Json:
    """The parameters and the body as one schema."""
    body = operation.get("requestBody", {})
    return {"properties": {f"{p['in']} {p['name']}": p["schema"] for p in operation["parameters"]} | {"body": content(body)},
            "required": [p["name"] for p in operation["parameters"] if "required" in p]}


def responses(document: Json, operation: Json) -> Json:
    return {"properties": {status: content(resolve(document, r)) for status, r in operation["responses"].items()}}


def breaking(before: Json, after: Json) -> Iterator[str]:
    seen = set()

    def compare(where: str, old: Json, new: Json, is_request: bool) -> Iterator[str]:
        references = old.get("$ref"), new.get("$ref")
        if all(references) and references in seen:
            return
        seen.add(references)
        old, new = resolve(before, old), resolve(after, new)
        if (narrowed if is_request else weakened)(old, new):
            yield where + (" accepts less" if is_request else " promises less")
        if "enum" in new and not set(old.get("enum", [])) <= set(new["enum"]):
            yield where + " lost a value"
        for name, part in parts(old).items():
            if name in parts(new):
                yield from compare(f"{where} {name}", part, parts(new)[name], is_request)
            else:
                yield f"{where} {name} was removed"

    for method, path, old in operations(before):
        where, new = f"{method} {path}", after["paths"].get(path, {}).get(method.lower())
        if new is None or new["operationId"] != old["operationId"]:
            yield where + " was removed or renamed"
            continue
        if ACCESS.index(new["x-t4-access"]) > ACCESS.index(old["x-t4-access"]):
            yield where + " needs more rights"
        if "required" in new.get("requestBody", {}) and "required" not in old.get("requestBody", {}):
            yield where + " without a body"
        yield from compare(where, request(old), request(new), True)
        yield from compare(where, responses(before, old), responses(after, new), False)
