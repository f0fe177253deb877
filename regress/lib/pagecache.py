"""pagecache.py - takes a running server's database file out of memory.

SPDX-License-Identifier: Apache-2.0
"""

import ctypes
import mmap
import os
import pathlib
import re

import t4test

SYS_PIDFD_OPEN, SYS_PROCESS_MADVISE, MADV_PAGEOUT, STEP = 434, 440, 21, 1 << 30


def evict(server: t4test.Server) -> float:
    """Returns the share that stays.  Pages that the server has touched go only with CAP_SYS_NICE."""
    maps = pathlib.Path("/proc/%d/maps" % server.process.pid).read_text()
    begin, path = re.search(r"^(\w+)-.* (/\S+/(?:data\.mdb|snap/db))$", maps, re.MULTILINE).groups()
    # A Python that was built for old kernels has no os.pidfd_open.
    size, process = os.path.getsize(path), ctypes.CDLL(None).syscall(SYS_PIDFD_OPEN, server.process.pid, 0)
    assert process >= 0, "pidfd_open failed"
    for at in range(0, size, STEP):
        extent = (ctypes.c_size_t * 2)(int(begin, 16) + at, min(STEP, size - at))
        ctypes.CDLL(None).syscall(SYS_PROCESS_MADVISE, process, extent, ctypes.c_size_t(1), MADV_PAGEOUT, 0)
    os.close(process)
    with open(path, "rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        with mmap.mmap(file.fileno(), size, access=mmap.ACCESS_COPY) as view:
            pages = (ctypes.c_ubyte * -(-size // mmap.PAGESIZE))()
            ctypes.CDLL(None).mincore(ctypes.byref(ctypes.c_char.from_buffer(view)), ctypes.c_size_t(size), pages)
    return 1 - bytes(pages).count(0) / len(pages)
