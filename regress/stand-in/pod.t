#!/usr/bin/env python3
"""pod.t - the recorded commands on etcd's own ports, and what runbooks call beside them.

It runs in a network namespace of its own.

SPDX-License-Identifier: Apache-2.0
"""

import os
import subprocess
import sys

if sys.argv[1:] != ["inside"]:
    os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.argv[0], "inside"])
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from clustertest import wait_for
from stackedtest import COMMANDS, ETCD, certificates

subprocess.run(["ip", "-batch", "-"], text=True, check=True,
               input="link set lo up\naddress add 192.0.2.1/32 dev lo\naddress add 2001:db8::1/128 dev lo nodad\n")
tap = t4test.Tap()
PKI = certificates()
FLAGS = "--cacert {0}/ca.crt --cert {0}/server.crt --key {0}/server.key".format(PKI + "/etcd")
RUNBOOK = [
    ("etcdctl version", "etcdctl version: 3."), ("etcdctl endpoint health", "is healthy"),
    ("etcdctl -w table endpoint status", "DB SIZE"), ("etcdctl member list", "started, machine, https://192.0.2.1:2380"),
    ("etcdctl put /k one", "OK"), ("t4 mark before", "Marked"), ("etcdctl del /k", "1"),
    ("t4 log /k", "delete"), ("t4 activity", ""), ("t4 get /k --at=before", "one"), ("t4 inspect history /k", "one"),
    ("t4 status", "revision"), ("t4 restore --undo=3", ""), ("etcdctl get /k", "one"),
    ("t4 branch fork trial", "trial"), ("t4 get /k --branch=trial", "one"), ("t4 branch diff trial main", ""),
    ("etcdctl snapshot save backup.db", "backup.db"), ("etcdutl --write-out=table snapshot status backup.db", "TOTAL KEYS"),
    ("etcdctl snapshot status backup.db", ", "), ("etcdutl --data-dir one snapshot restore backup.db", "Restored"),
    ("etcdctl --endpoints=https://127.0.0.1:2379 %s snapshot restore backup.db --data-dir=two" % FLAGS, "Restored"),
    ("etcdctl compaction 3", "compacted"), ("etcdctl defrag", "Finished"), ("etcdctl alarm list", ""), ("etcdctl alarm disarm", "")]
os.symlink(t4test.T4.binary, pki.path("t4"))


class Pod(t4test.Server):
    def argv(self):
        return [ETCD, *(word.replace("/var/lib/etcd", self.data_dir).replace("/etc/kubernetes/pki", PKI) for word in self.options)]

    def wait_ready(self, seconds=60):
        wait_for("the server", lambda: " ready " in self.log() or not self.running(), seconds)


def check(line, expected, name=None, **variables):
    done = pki.run(*("./" + line).split(), ETCDCTL_API="3", ETCDCTL_COMMAND_TIMEOUT="30s", **variables)
    tap.ok(done.returncode == 0 and expected in done.stdout and "variable" not in done.stdout, name or line, done.stdout)


for title, command in COMMANDS.items():
    with Pod(command.split()[1:]).start():
        check("etcdctl %s endpoint health" % FLAGS, "127.0.0.1:2379 is healthy", title)
with Pod([*command.split()[1:], "--object-store=file://" + pki.path("bucket")]).start() as pod:
    for step in RUNBOOK:
        check(*step, T4_KUBEADM="true", T4_KUBEADM_DIR=PKI)
    check("etcdctl get /k", "one", "etcdctl's variables", ETCDCTL_CACERT=PKI + "/etcd/ca.crt",
          ETCDCTL_CERT=PKI + "/etcd/peer.crt", ETCDCTL_KEY=PKI + "/etcd/peer.key")
    check("t4 restore list --object-store=file://" + pki.path("bucket"), "", "a named store wins", T4_KUBEADM_DIR=PKI)
    tap.ok("--kubeadm-dir" in pki.t4("log", "--kubeadm-dir=missing").stdout, "missing certificates get a remedy")
    pod.stop()
with Pod(command.replace("127.0.0.1", "[::1]").replace("192.0.2.1", "[2001:db8::1]").split()[1:]).start():
    check("t4 member list --kubeadm-dir=" + PKI, "https://[2001:db8::1]:2380", "a machine with only IPv6")
    check("t4 status --kubeadm-dir=" + PKI, "revision", "and its pages")
EVERYWHERE = ["--listen-peer-urls=https://0.0.0.0:2380", "--object-store=file://" + pki.path("subnets")]
subprocess.run(["ip", "-batch", "-"], text=True, check=True,
               input="link add one type veth peer name two\nlink set one up\n"
                     "address add 198.51.100.1/32 dev one\naddress add 203.0.113.1/32 dev one\n")
with Pod([*EVERYWHERE, "--initial-advertise-peer-urls=https://203.0.113.1:2380"]).start() as pod:
    pod.options = EVERYWHERE
    pod.stop()
    os.truncate(pod.log_path, 0)
    pod.start()
    check("etcdctl member list", "https://203.0.113.1:2380", "a member keeps its address if a later start advertises none, as under Talos")
EVERYWHERE[1] += "-grown"
with Pod(EVERYWHERE[1:]).start() as pod:
    pod.options = EVERYWHERE
    pod.stop()
    os.truncate(pod.log_path, 0)
    pod.start()
    listed = pki.must(pki.run("./etcdctl", "member", "list", "--command-timeout=30s"))
    tap.ok("://localhost:2380" not in listed, "but not a loopback address, which other machines cannot reach", listed)
with Pod().start():
    check("etcdctl put k v", "OK", "etcd and etcdctl need no flags")
tap.done()
