"""stackedtest.py - servers that run the commands of kubeadm's manifests, and kubeadm's member calls.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import json
import os
import pathlib
import shutil

import grpc

import pki
import t4test
from clustertest import DIRECT, Member, wait_for
from etcdclient import api

RECORDS = pathlib.Path(t4test.SRC_DIR, "regress", "stand-in")
COMMANDS = json.loads((RECORDS / "kubeadm-commands.json").read_text())
ETCD, ETCDCTL, ETCDUTL = (pki.path(name) for name in ("etcd", "etcdctl", "etcdutl"))
for link in (ETCD, ETCDCTL, ETCDUTL):
    os.symlink(t4test.T4.binary, link)


@functools.cache
def certificates(name="pki"):
    """A certificatesDir with a CA of its own."""
    os.makedirs(pki.path(name + "/etcd"))
    ca, both = name + "/etcd/ca", "serverAuth,clientAuth -addext subjectAltName=DNS:localhost,IP:127.0.0.1,IP:::1"
    pki.issue(ca, "-addext basicConstraints=critical,CA:true", ca=None, subject="/CN=etcd-ca")
    for file, usage in (("server", both), ("peer", both), ("healthcheck-client", "clientAuth")):
        pki.issue(name + "/etcd/" + file, "-addext extendedKeyUsage=" + usage, ca=ca, subject="/CN=" + file)
    for path in list(pathlib.Path(pki.path(name)).rglob("*.pem")):
        path.rename(path.with_suffix(".crt"))
    return pki.path(name)


class Machine(Member):
    """Only addresses and paths differ from the manifest. One more port serves the test without TLS."""

    def __init__(self, url, name, options=()):
        super().__init__(url, name, options)
        self.options = ["--segment-size=1MiB", *options]
        self.command = list(COMMANDS.values())[(ord(name) - ord("a")) % len(COMMANDS)]
        self.url, self.peer_url = "https://127.0.0.1:%d" % t4test.free_port(), "https://" + self.peer
        self.has_bucket, self.joins, self.others, self.pki = True, False, [], certificates()

    def argv(self):
        command = self.command
        for old, new in (("machine=https://192.0.2.1:2380", ",".join(m.name + "=" + m.peer_url for m in [*self.others, self])),
                         ("=machine", "=" + self.name), ("https://127.0.0.1:2379,", "http://%s," % self.address), ("127.0.0.1:2381 ", self.metrics_address + " "),
                         ("https://192.0.2.1:2379", self.url), ("https://192.0.2.1:2380", self.peer_url),
                         ("/var/lib/etcd", self.data_dir), ("/etc/kubernetes/pki", self.pki)):
            command = command.replace(old, new)
        return [ETCD, *command.split()[1:], *self.options,
                *["--initial-cluster-state=existing"] * self.joins, *self.store.options() * self.has_bucket]

    def status(self):
        with DIRECT.open("http://%s/status" % self.address, timeout=30) as response:
            return json.load(response)

    def reset(self):
        """Loses the disk. The flags are then those that `kubeadm init` and `upgrade` write."""
        self.kill()
        shutil.rmtree(self.data_dir, ignore_errors=True)
        pathlib.Path(self.log_path).write_text("")
        self.joins, self.others = False, []
        return self

    def refusal(self):
        """Starts the server. Returns its last line if it fails, or "" if it serves."""
        self.start(wait=False)
        wait_for("an exit", lambda: not self.running() or self.is_ready())
        failed = self.process.poll() == 1
        self.kill()
        return self.log_tail(1) if failed else ""

    def waits_for(self, words):
        """Anybody can read the reason, so it must not name the store."""
        return (wait_for(words, lambda: words in self.page("/readyz")[1]) and not self.is_ready() and
                self.store.plain_url not in self.page("/readyz")[1])

    def members(self):
        response = self.client.call("Cluster/MemberList", api.MemberListRequest(linearizable=True), timeout=2)
        return {member.peerURLs[0]: member for member in response.members}

    def change(self, verb, is_done, **fields):
        """As kubeadm: looks at the list, gives the call 2 s, and tries again. Returns the errors."""
        errors = []

        def attempt():
            try:
                return is_done(self.members()) or self.client.call(
                    "Cluster/Member" + verb, getattr(api, "Member%sRequest" % verb)(**fields), timeout=2)
            except grpc.RpcError as error:
                errors.append(error.code().name)
                return False
        wait_for("Member" + verb, attempt)
        return errors

    def member(self, other):
        return wait_for("the member", lambda: self.members().get(other.peer_url))

    def announce(self, other):
        other.joins, other.others = True, [self]
        return self.change("Add", lambda found: other.peer_url in found, peerURLs=[other.peer_url], isLearner=True)

    def promote(self, other):
        wait_for("the learner to start", lambda: self.member(other).name)
        return self.change("Promote", lambda found: not found[other.peer_url].isLearner, ID=self.member(other).ID)

    def remove(self, other):
        return self.change("Remove", lambda found: other.peer_url not in found, ID=self.member(other).ID)

    def admit(self, other):
        self.announce(other)
        self.promote(other.start(wait=False))
        other.wait_ready()
