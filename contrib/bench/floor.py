"""floor.py - the least that a durable write can take here: a bare round trip and a sync.

Each server is a process that reads a request, writes it, syncs and responds. The first also sends it to the
others before it writes, and waits for them.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time

PAGE = 4096


def connected_pair() -> tuple[socket.socket, socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        ends = socket.create_connection(listener.getsockname()), listener.accept()[0]
    for end in ends:
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return ends


def serve(directory: str, writes: int, size: int, client: socket.socket, *followers: socket.socket) -> None:
    with tempfile.TemporaryFile(dir=directory) as file:
        log = file.fileno()
        for at in range(0, writes * size, PAGE):  # as in t4's log, a sync then changes no metadata
            os.pwrite(log, bytes(PAGE), at)
        os.fsync(log)
        at = 0
        while request := client.recv(size, socket.MSG_WAITALL):
            for follower in followers:
                follower.sendall(request)
            at += os.pwrite(log, request, at)
            os.fdatasync(log)
            for follower in followers:
                follower.recv(1)
            client.sendall(b".")


def start(stack: contextlib.ExitStack, arguments: list[str], followers: list[socket.socket]) -> socket.socket:
    """Starts a server that takes over `followers`. It ends when the returned connection closes."""
    ours, theirs = connected_pair()
    descriptors = [end.fileno() for end in (theirs, *followers)]
    stack.enter_context(subprocess.Popen([sys.executable, __file__, *arguments, *map(str, descriptors)],
                                         pass_fds=descriptors, start_new_session=True))
    for end in (theirs, *followers):
        end.close()
    return stack.enter_context(ours)


def median_us(directory: str, servers: int, writes: int, size: int) -> float:
    arguments, request, times = [directory, str(writes), str(size)], b"v" * size, []
    with contextlib.ExitStack() as stack:
        leader = start(stack, arguments, [start(stack, arguments, []) for _ in range(servers - 1)])
        for _ in range(writes):
            sent = time.perf_counter()
            leader.sendall(request)
            if not leader.recv(1):
                raise ConnectionError("the floor's server has failed")
            times.append(time.perf_counter() - sent)
    return 1e6 * statistics.median(times)


if __name__ == "__main__":
    serve(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), *(socket.socket(fileno=int(fd)) for fd in sys.argv[4:]))
