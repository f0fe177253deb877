"""backuptest.py - runs t4 backup, for tests.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import subprocess

import t4test

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}


def t4(*words, status=0):
    """Returns the output and the errors together."""
    done = subprocess.run([t4test.T4.binary, *words], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          env=ENVIRONMENT, timeout=900, check=False)
    assert done.returncode == status, done
    return done.stdout


def counts(text):
    return {name: int(number) for name, number in re.findall(r"([a-z]+): (\d+)", text)}


def listed(url, number, *flags):
    """The revision of each database in a backup."""
    rows = [line.split() for line in t4("backup", "list", url, "--number=%d" % number, *flags).splitlines()[1:]]
    return {row[4]: int(row[1]) for row in rows}


def destroy(*servers):
    """Kills a fleet, and deletes its disks and its directory store."""
    t4test.kill_together(servers)
    for server in servers:
        shutil.rmtree(server.data_dir)
    shutil.rmtree(servers[0].store.plain_url.removeprefix("file://"))


def key_file(path):
    with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "w") as out:
        out.write(os.urandom(32).hex())
    return path
