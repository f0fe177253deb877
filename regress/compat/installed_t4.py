"""installed_t4.py - what the checks share: commands, servers and lists of an installed t4.

Entry points: t4() runs a command.  Server is t4test.T4 with its own client.  names() lists JSON
fields, and compare() checks such a list.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import subprocess
import urllib.error
import urllib.request

import t4test

RECORD = False  # set by make.py, so that compare() writes the lists


def t4(*words, stdin=None, environment=None):
    """(exit status, standard output, standard error) of a command."""
    done = subprocess.run([t4test.T4.binary, *words], input=stdin, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True, timeout=120,
                          env=dict(os.environ, **environment or {}))
    return done.returncode, done.stdout, done.stderr


def page(address, path):
    """(status, text) of a page over HTTP."""
    try:
        with urllib.request.urlopen("http://%s%s" % (address, path), timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


class Server(t4test.T4):
    def __init__(self, *options, environment=None):
        super().__init__(options, {"T4_PLUGIN_DIR": os.environ["T4_PLUGIN_DIR"],
                                   **(environment or {})})

    def t4(self, *words, stdin=None):
        return t4(*words, "--endpoints=" + self.address, stdin=stdin)

    def json(self, *words, stdin=None):
        status, out, error = self.t4(*words, "--write-out=json", stdin=stdin)
        assert status == 0, (words, error)
        return json.loads(out)

    def status(self):
        return json.loads(page(self.metrics_address, "/status")[1])


def names(value, at=""):
    """Every field of a JSON value as "path type"."""
    if isinstance(value, dict):
        return {name for key, inner in value.items() for name in names(inner, at + "." + key)}
    if isinstance(value, list):
        return {at + " list"} | {name for inner in value for name in names(inner, at + "[]")}
    kind = "bool" if isinstance(value, bool) else \
        "number" if isinstance(value, (int, float)) else type(value).__name__
    return {at + " " + kind}


def compare(tap, path, found, what):
    """Checks that every line of the file was found. Extra lines are allowed."""
    if RECORD:
        with open(path, "w") as out:
            out.write("\n".join(sorted(found)) + "\n")
    with open(path) as file:
        missing = set(file.read().splitlines()) - found
    tap.ok(not missing, what, "gone or of another type: " + "; ".join(sorted(missing)))
