"""lmdbfile.py - finds the bytes in use in an engine's file, by their kind.

It follows the trees from the newer meta page, so it leaves out free pages and the gaps in pages.
It knows LMDB 0.9 on 64-bit, little-endian machines, and the tables in plugins/lmdb/store.h.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import struct

PAGE_HEAD, NODE_HEAD, META_BYTES = 16, 8, 152
FREE_ROOT, MAIN_ROOT, TRANSACTION = 80, 128, 144  # offsets in a meta page
IS_BRANCH, IS_BIG, NO_PAGE = 1, 1, 2 ** 64 - 1
KINDS = ("leaf keys", "values", "references", "packs", "long keys", "journal", "system records", "state and counts",
         "branch keys", "child pointers", "node headers", "offsets of nodes", "leaf headers", "branch headers",
         "overflow pages", "other tables", "list of tables", "free list", "meta pages")

# `key` is the engine's key to which these bytes belong, or one nearby, or empty.
Span = collections.namedtuple("Span", "start length key")


class EngineFile:
    """`spans` maps each kind of bytes to a list of Span."""

    def __init__(self, data):
        self.data, self.spans = data, collections.defaultdict(list)
        self.page_bytes = self.number("I", 40)
        for page in (0, self.page_bytes):
            self.add("meta pages", page, META_BYTES)
        meta = max((0, self.page_bytes), key=lambda page: self.number("Q", page + TRANSACTION))
        self.walk("free list", self.number("Q", meta + FREE_ROOT))
        self.walk("list of tables", self.number("Q", meta + MAIN_ROOT))

    def number(self, kind, at):
        return struct.unpack_from("<" + kind, self.data, at)[0]

    def add(self, kind, start, length, key=b""):
        if length > 0:
            self.spans[kind].append(Span(start, length, key))

    def walk(self, table, number):
        if number == NO_PAGE:
            return
        page, key = number * self.page_bytes, b""
        is_branch = self.number("H", page + 10) & IS_BRANCH
        for slot in range(page + PAGE_HEAD, page + self.number("H", page + 12), 2):
            node = page + self.number("H", slot)
            size, flags, key_length = struct.unpack_from("<IHH", self.data, node)
            value = node + NODE_HEAD + key_length
            key = self.data[node + NODE_HEAD:value]
            self.add("offsets of nodes", slot, 2, key)
            if is_branch:
                self.add("child pointers", node, 6, key)
                self.add("branch keys", node + 6, 2 + key_length, key)
                self.walk(table, size | flags << 32)
                continue
            self.add("node headers", node, NODE_HEAD, key)
            if flags & IS_BIG:
                self.add("overflow pages", value, 8, key)
                value = self.number("Q", value) * self.page_bytes + PAGE_HEAD
                self.add("overflow pages", value - PAGE_HEAD, PAGE_HEAD, key)
            self.record(table, Span(node + NODE_HEAD, key_length, key), Span(value, size, key))
        self.add("branch headers" if is_branch else "leaf headers", page, PAGE_HEAD, key)

    def record(self, table, key, value):
        content = self.data[value.start:value.start + value.length]
        if table == "keys" and key.key.startswith(b"k"):
            self.add("leaf keys", *key)
            self.add("references" if content.startswith(b"\xffre") else "values", *value)
        elif table == "state" and key.key.startswith(b"j"):
            self.add("other tables", *key)
            self.add("journal", value.start, len(content.rstrip(b"\0")))
        elif table == "packs":
            self.add("other tables", *key)
            self.add("packs", *value)
        else:
            kind = {"keys": "system records" if key.key[:1] in b"sl" else "state and counts", "layers": "long keys",
                    "free list": table, "list of tables": table}.get(table, "other tables")
            self.add(kind, *key)
            self.add(kind, *value)
            if table == "list of tables":
                self.walk(key.key.decode(), self.number("Q", value.start + 40))
