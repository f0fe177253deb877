"""sitetest.py - two sites that switch roles.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import pathlib
import subprocess

import storetest
import t4test
from clustertest import Cluster, wait_for


def t4(*words):
    return subprocess.run([t4test.T4.binary, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=240, check=False)


class Site(Cluster):
    """link.control() cuts its servers off from the other store. `near` and `far` control its commands' requests."""

    def __init__(self, n, *options):
        super().__init__("--standby-interval=100ms", *options)
        self.url, self.other = self.store.plain_url, None
        self.path = pathlib.Path(self.url.removeprefix("file://"))
        self.link, self.near, self.far = (storetest.Store(self.url) for _ in range(3))
        for _ in range(n):
            self.add()
        self.first = self.servers[0]
        if n == 1:
            self.first.peer = None

    def seal(self, key):
        self.url = "seal+" + self.url
        self.near.plain_url = self.url
        self.near.settings.append("seal.key_file=%s" % key)
        for server in self.servers:
            server.options[0] = "--object-store=fault+" + self.url
            server.options.append("--plugin-option=seal.key_file=%s" % key)

    def naming(self, faults):
        return ["--standby-of=fault+" + self.other.url, "--standby-plugin-option=fault.control=" + faults.control_path]

    def launch(self, other=None):
        self.other = other
        for server in self.servers:
            server.options += self.naming(self.link) if other else []
            server.start(wait=False)
        return self

    def words(self, *words):
        return ["standby", *words, *self.near.options(), *self.naming(self.far)]

    def command(self, *words):
        return t4(*self.words(*words))

    @contextlib.contextmanager
    def killed(self, *words):
        """Runs a command until the block ends."""
        with subprocess.Popen([t4test.T4.binary, *self.words(*words)], stdout=subprocess.DEVNULL) as process:
            try:
                yield process
            finally:
                process.kill()
        self.near.control()
        self.far.control()

    def line(self, key, name):
        lines = (self.path / key).read_text("latin-1").splitlines()
        return dict(line.partition(" ")[::2] for line in lines).get(name)

    def becomes(self, role):
        return wait_for("the role " + role, lambda: self.line("site", "role") == role)

    def alive(self):
        assert all(server.running() for server in self.running()), "a server has exited"
        return self.running()

    def put(self, key, value=b"v", **fields):
        """Waits until the site accepts it, and returns its revision."""
        return wait_for("a write", lambda: self.alive()[0].client.put(key, value, **fields)).header.revision

    def has(self, key):
        return wait_for("the key %r" % key, lambda: all(s.client.range(key, serializable=True).kvs for s in self.alive()))

    def ask(self, *words):
        """Repeats a client's command until it succeeds, and returns its output."""
        def attempt():
            done = t4(*words, "--endpoints=" + self.alive()[0].address, "--command-timeout=60s")
            if done.returncode != 0:
                raise OSError(done.stdout)
            return done
        return wait_for(words, attempt).stdout

    def damage(self, *words):
        done = t4("verify", "--deep", "--object-store=" + self.url, *words)
        return done.stdout if done.returncode else ""

    def __exit__(self, *exception):
        super().__exit__(*exception)
        for store in self.link, self.near, self.far:
            store.close()


def pair(primary, standby, is_named=True):
    """Starts both. With is_named, the primary has --standby-of too."""
    primary.launch().put(b"first")
    if is_named:
        for server in primary.servers:
            server.stop()
        primary.launch(standby)
    primary.other = standby
    standby.launch(primary).has(b"first")
