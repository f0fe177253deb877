"""mirrortest.py - a t4 server that mirrors a real etcd.

SPDX-License-Identifier: Apache-2.0
"""

import json
import shutil
import subprocess

import authtest
import pki
import t4test
from etcdclient import Client, api
from storetest import until

FENCED = "etcdserver: corrupt cluster"


class Patient(Client):
    """Waits for a server that has just restarted."""

    def with_token(self, options):
        return dict(super().with_token(options), wait_for_ready=True)


def etcd(*options, kind=t4test.Etcd, **more):
    server = kind(options, **more)
    server.client = Patient(server.address)
    return server


class Mirror(t4test.T4):
    def __init__(self, source, *options):
        super().__init__(["--mirror=" + source, *options])
        self.client = Patient(self.address)
        self.login = []

    def words(self, *words):
        return [self.binary, *words, "--endpoints", self.address, "--command-timeout=2m", *self.login]

    def command(self, *words):
        """Its stdout includes standard error."""
        return pki.run(*self.words(*words))

    def begin(self, *words):
        return subprocess.Popen(self.words(*words), env=pki.ENVIRONMENT, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def status(self):
        return json.loads(self.command("mirror", "status", "--json").stdout)

    def reaches(self, state, problem=""):
        def is_there():
            now = authtest.attempt(self.client, "Mirror/Status", api.MirrorStatusRequest())
            return getattr(now, "state", None) == state and problem in now.problem
        return until(is_there)

    def refusal(self):
        """The log of a start that must fail."""
        return self.log() if self.start(wait=False).wait() != 0 else ""


def lose_disk(server):
    server.kill()
    shutil.rmtree(server.data_dir)


def content(client, **fields):
    found = client.range(b"\0", b"\0", **fields)
    return found.header.revision, list(found.kvs)


def leases(client):
    return {lease.ID: client.time_to_live(lease.ID).grantedTTL for lease in client.leases().leases}


def history(client, first, last):
    watch, events = client.watch_stream(), []
    watch.created(b"\0", b"\0", start_revision=first)
    while not events or events[-1].kv.mod_revision < last:
        events += watch.next().events
    watch.cancel()
    return events


def put(client, key=b"probe", **fields):
    return authtest.outcome(client, "KV/Put", key=key, **fields)


def puts(*keys):
    return [api.RequestOp(request_put=api.PutRequest(key=key, value=key)) for key in keys]
