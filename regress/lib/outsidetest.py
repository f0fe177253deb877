"""outsidetest.py - production and branches that live in directory stores of their own.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import hashlib
import os
import pathlib
import tempfile

import t4test
from branchtest import begin, end, start


def t4(*words):
    return end(begin(*words))


class Prefixes(contextlib.ExitStack):
    """Directory stores by name, and their servers."""

    def __init__(self, *options, scheme="file"):
        super().__init__()
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="t4test-store-")))
        self.options = list(options)
        self.scheme = scheme

    def url(self, name):
        return f"{self.scheme}://{self.folder}/{name}"

    def server(self, name, *options):
        """A server on an empty disk, not started."""
        server = t4test.T4(["--object-store=" + self.url(name), "--take-over-now", "--bcrypt-cost=4", *self.options, *options])
        self.callback(server.close)
        return server

    def start(self, name, *options):
        return start(self.server(name, *options))

    def run(self, name, *words):
        return t4(*words, "--object-store=" + self.url(name), *self.options)

    def files(self, name, part=""):
        """{key: (bytes, hash)} of the objects whose keys contain `part`."""
        found = {}
        for folder, _, names in os.walk(self.folder / name):
            for path in (pathlib.Path(folder, name) for name in names):
                key = str(path.relative_to(self.folder / name)).replace("+/", "/")
                with contextlib.suppress(FileNotFoundError):
                    if part in key and "/." not in "/" + key:
                        content = path.read_bytes()
                        found[key] = len(content), hashlib.sha256(content).digest()
        return found
