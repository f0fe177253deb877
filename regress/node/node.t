#!/usr/bin/env python3
"""node.t - the node runs a container within its limits, and leaves the machine as it was.  Run make check-node.

SPDX-License-Identifier: Apache-2.0
"""

import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from deploytest import output, run

TAP = t4test.Tap()
UP = [Path(__file__).with_name("up"), "containerd"]
CONTAINER = """ctr run --detach --read-only --net-host --memory-limit=1073741824 --cgroup=/limited --env=T4_INITIAL_ACCESS=open \\
        --mount=type=tmpfs,src=tmpfs,dst=/var/lib/t4,options=uid=65532 "$(ctr images list -q | grep library/t4)" t4
    timeout 300 sh -c 'until t4 put k v >/dev/null; do sleep 1; done'
    t4 get k --command-timeout=1m
    cat /sys/fs/cgroup/limited/memory.max || cat /sys/fs/cgroup/memory/limited/memory.limit_in_bytes
    echo $NODE_DIR"""


def machine():
    files = ("/proc/self/mounts", "/etc/hosts", "/etc/resolv.conf", "/proc/net/route", "/proc/sys/kernel/hostname",
             "/proc/sys/net/ipv4/ip_forward", "/proc/sys/vm/overcommit_memory", "/proc/sys/kernel/panic")
    return {file: Path(file).read_text() for file in files}


def remains(folder):
    """A cgroup cannot be removed while it has a process, so this covers processes too."""
    return os.path.exists(folder) or run("find", "/sys/fs/cgroup", "-name", os.path.basename(folder)).stdout


before = machine()
*printed, folder = output(*UP, os.environ["T4_IMAGE"], "--", "sh", "-ec", CONTAINER).split()
TAP.equal(printed, ["k", "v", "1073741824"], "containerd runs the image with a memory limit")
TAP.ok(not remains(folder), "the node's end removes the running container, the cgroups and the files")
TAP.equal(run(*UP, "--", "sh", "-c", "exit 7").returncode, 7, "up exits with its command's status")
with subprocess.Popen([*UP, "--", "sh", "-c", "echo $NODE_DIR; sleep 600"], stdout=subprocess.PIPE, text=True) as running:
    folder = running.stdout.readline().strip()
    TAP.equal(machine(), before, "the machine's mounts, names, routes and settings stay as they are")
    running.terminate()
TAP.ok(folder and not remains(folder), "an interrupted node is removed too")
TAP.done()
