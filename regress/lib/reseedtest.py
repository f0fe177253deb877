"""reseedtest.py - what the tests of t4 store reseed share.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import shutil
import subprocess
import tempfile

import t4test
from clustertest import wait_for

T4 = os.path.join(t4test.BUILD_DIR, "t4")


def t4(*words, status=0):
    done = subprocess.run([T4, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
                          timeout=600)
    assert done.returncode == status, (words, done.returncode, done.stdout)
    return done.stdout


def endpoints(servers):
    return "--endpoints=" + ",".join(server.address for server in servers)


def directories(servers):
    return ["--data-dir=" + server.data_dir for server in servers]


def reseed(*words, status=0):
    patient = ["--dial-timeout=1m"] if any(word.startswith("--endpoints") for word in words) else []
    return t4("store", "reseed", *patient, *words, status=status)


def await_loading(servers):
    """A branch answers while it still loads its checkpoint. Until that ends, its disk is no complete copy."""
    def is_done(log):
        last = {name: event for event, name in re.findall(r"(beginning from a|holds the whole) checkpoint( database=\S+)?", log)}
        return "beginning from a" not in last.values()

    wait_for("the checkpoints to load", lambda: all(is_done(server.log()) for server in servers))


def wipe(path):
    """Like rm -r PATH/*, but a running server cannot get in its way."""
    away = pathlib.Path(tempfile.mkdtemp(dir=os.path.dirname(path)))
    for entry in sorted(pathlib.Path(path).glob("[a-z]*"), reverse=True):
        entry.rename(away / entry.name)
    while away.exists():
        shutil.rmtree(away, ignore_errors=True)
