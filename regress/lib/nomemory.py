"""nomemory.py - makes a program's nth allocation, thread start or open fail.

Entry points: NoMemory, the control of regress/preload/no_memory.c.  Threads: the caller's.

SPDX-License-Identifier: Apache-2.0
"""

import mmap
import os
import struct

import t4test

# Allocations fail in the program and in these plugins and libraries, which handle NULL. gRPC and
# the C++ library would end the process.
OBJECTS = "lmdb.so:liblmdb:dir.so:libt4:libprotobuf-c:libmicrohttpd:libzstd:libjansson"
KINDS = ("allocation", "thread start", "open")


class NoMemory:
    """The control file goes in `directory`.  Start the program with environment()."""

    LAYOUT = "=IIQQQQQ"  # struct control

    def __init__(self, directory, objects=OBJECTS):
        self.path, self.objects = os.path.join(directory, "memory"), objects
        with open(self.path, "wb") as out:
            out.truncate(mmap.PAGESIZE)
        with open(self.path, "r+b") as control:
            self.map = mmap.mmap(control.fileno(), mmap.PAGESIZE)

    def environment(self):
        preload = os.path.join(t4test.BUILD_DIR, "regress", "preload", "no_memory.so")
        before = os.environ.get("LD_PRELOAD", "")
        return {"LD_PRELOAD": (before + " " + preload).strip(),
                "T4_NOMEM_CONTROL": self.path, "T4_NOMEM_OBJECTS": self.objects}

    def fail(self, nth, seconds=0, kind="allocation"):
        """Fails the nth call from now, and all that follow it within `seconds`.  0 only counts them."""
        struct.pack_into(self.LAYOUT, self.map, 0, 0, KINDS.index(kind), nth, 0, 0, int(seconds * 1000), 0)
        struct.pack_into("=I", self.map, 0, 1)

    def good(self):
        """Stops the failures.  Returns the number of calls, and how many failed."""
        struct.pack_into("=I", self.map, 0, 0)
        return struct.unpack_from(self.LAYOUT, self.map, 0)[3:5]

    def failures(self):
        return struct.unpack_from(self.LAYOUT, self.map, 0)[4]
