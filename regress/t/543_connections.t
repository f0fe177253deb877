#!/usr/bin/env python3
"""543_connections.t - thousands of idle connections cost little and disturb nobody.

There are 2,000, or 10,000 with T4_EXHAUSTIVE=1, if the open file
limit allows it.  Each has sent the HTTP/2 preface and settings, and received the server's.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import resource
import selectors
import socket
import sys
import time
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
import http2  # noqa: E402
from storetest import metric, until  # noqa: E402

TAP = t4test.Tap()
LEAST = 2000
SECONDS = 120
WINDOW = 200       # connections being opened at a time
KIB_EACH = 40 if t4test.transport() == "core" else 15  # server memory per connection


def wanted():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    room = (2000000 if hard == resource.RLIM_INFINITY else hard) - 400
    return min(10000 if t4test.EXHAUSTIVE else LEAST, room)


def cost_of_puts(server, client):
    """Returns the server's CPU seconds for 100 puts. Unlike their duration, that ignores a busy machine."""
    def used():
        with open("/proc/%d/stat" % server.process.pid) as stat:
            return sum(map(int, stat.read().split()[13:15])) / os.sysconf("SC_CLK_TCK")

    server.wait_idle()
    before = used()
    for i in range(100):
        client.put(b"c", b"%d" % i)
    return used() - before


def resident_kib(server):
    with open("/proc/%d/status" % server.process.pid) as status:
        return int(re.search(r"VmRSS:\s+(\d+)", status.read()).group(1))


def connect(port, number):
    """Returns `number` connections that the server has greeted, or fewer if it stops greeting."""
    selector, ready, begun = selectors.DefaultSelector(), [], 0
    deadline = time.monotonic() + SECONDS
    while len(ready) < number and time.monotonic() < deadline:
        while begun < number and begun - len(ready) < WINDOW:
            s = socket.create_connection(("127.0.0.1", port), 20)
            s.sendall(http2.PREFACE + http2.frame(http2.SETTINGS) +
                      http2.frame(http2.SETTINGS, http2.ACK))
            selector.register(s, selectors.EVENT_READ)
            begun += 1
        for key, _ in selector.select(1):
            selector.unregister(key.fileobj)
            if key.fileobj.recv(4096):
                ready.append(key.fileobj)
            else:
                return ready
    return ready


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    import etcdclient
    number = wanted()
    TAP.ok(number >= LEAST, "the limit of open files allows %d connections" % LEAST, number)
    # The memory limit must leave room for all permitted connections.
    with t4test.T4(["--max-request-memory=64MiB", "--max-connections=%d" % (number + 20)]) as server:
        server.start()
        client = etcdclient.Client(server.address)
        alone = cost_of_puts(server, client)
        before = resident_kib(server)
        connections = connect(server.port, number)
        TAP.equal(len(connections), number, "%d connections are greeted" % number)
        each = (resident_kib(server) - before) / number
        TAP.diag("%.1f KiB of memory for each of %d idle connections" % (each, number))
        TAP.at_most_memory(each, KIB_EACH, "each takes little memory")
        TAP.ok(cost_of_puts(server, client) < 5 * alone + 1, "they add little work to a request")
        TAP.equal(client.range(b"c").kvs[0].version, 200, "the server answers beside them")
        fresh = etcdclient.Client(server.address)
        TAP.equal(fresh.range(b"c").count, 1, "a new client, too")
        with urllib.request.urlopen("http://%s/health" % server.address, timeout=20) as page:
            TAP.equal(page.status, 200, "and a probe")
        TAP.ok(number <= metric(server, "t4_connections") <= number + 10, "all are counted",
               metric(server, "t4_connections"))
        for connection in connections:
            connection.close()
        TAP.ok(until(lambda: metric(server, "t4_connections") <= 10, SECONDS),
               "and forgotten when they are closed",
               metric(server, "t4_connections"))
        fresh.close()
        client.close()
        TAP.equal(server.stop(), 0, "the server exits cleanly")
    TAP.done()


main()
