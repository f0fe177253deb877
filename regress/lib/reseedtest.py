"""reseedtest.py - what the tests of t4 store reseed share.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import shutil
import subprocess
import tempfile

import t4test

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


def wipe(path):
    """Like rm -r PATH/*, but a running server cannot get in its way."""
    away = pathlib.Path(tempfile.mkdtemp(dir=os.path.dirname(path)))
    for entry in sorted(pathlib.Path(path).glob("[a-z]*"), reverse=True):
        entry.rename(away / entry.name)
    while away.exists():
        shutil.rmtree(away, ignore_errors=True)
