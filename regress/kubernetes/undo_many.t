#!/usr/bin/env python3
"""undo_many.t - undoing 5,000 Deployments among a million objects takes under a minute.  Run make check-kubernetes.

    undo_many.t [OBJECTS]

The values are recorded ones. After each bad change come its controller's writes and a scale.

SPDX-License-Identifier: Apache-2.0
"""

import os
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubevalues
import t4test
from etcdclient import Client
from pasttest import call, values, write

TAP = t4test.Tap()
OBJECTS, CHANGED = int((sys.argv[1:] or [10**6])[0]), 5000
WEB = b"/registry/deployments/shop/web"
KEYS = [b"/registry/deployments/shop/web-%d" % i for i in range(CHANGED)]


def cpu_seconds(pid):
    with open("/proc/%d/stat" % pid) as stat:
        return sum(map(int, stat.read().split()[13:15])) / os.sysconf("SC_CLK_TCK")


with t4test.T4() as server:
    c = Client(server.start().address)
    secret = kubevalues.value(b"/registry/secrets/shop/db", "secret")
    for first in range(CHANGED, OBJECTS, 1000):
        write(c, {b"/registry/secrets/n%07d/s%d" % (first, i): secret for i in range(1000)})
    write(c, {b"/registry/namespaces/shop": kubevalues.value(b"/registry/namespaces/shop", "namespace")})
    since = write(c, dict.fromkeys(KEYS, kubevalues.value(WEB, "scale up")))
    call(c, "Checkpoint")
    for step, key, value in kubevalues.history():
        if key == WEB and step in ("set image", "scale down"):
            last = write(c, dict.fromkeys(KEYS, value))
    c.compact(last)
    began, used = time.monotonic(), cpu_seconds(server.process.pid)
    done = subprocess.run([server.binary, "undo", "--since=%d" % since, "--manager=kubectl-set", "-n", "shop", "--endpoints=" + server.address],
                          capture_output=True, text=True)
    seconds = time.monotonic() - began
    TAP.ok(done.returncode == 0 and seconds < 60, "the undo takes %.1f s" % seconds, done.stderr[-500:])
    TAP.diag("the server used %.1f s of CPU time, at a load of %.0f" % (cpu_seconds(server.process.pid) - used, os.getloadavg()[0]))
    TAP.diag(done.stdout.splitlines()[-3])
    TAP.equal(sum(b"nginx:1.27" in value for digit in range(10) for value in values(c, WEB + b"-%d" % digit, WEB + b"-%d~" % digit).values()),
              CHANGED, "and all have their old image")
TAP.done()
