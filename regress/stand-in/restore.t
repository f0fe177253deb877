#!/usr/bin/env python3
"""restore.t - runs the Kubernetes guide's steps that restore a snapshot.

Each machine is a folder.  A thread stands in for its kubelet, and a key for the ConfigMap.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import shutil
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
import yaml
from clustertest import Cluster, retry, wait_for
from deploytest import section
from stackedtest import ETCDCTL, Machine

tap = t4test.Tap()
STEPS = re.findall(r"```sh\n(.*?)```", section("Restore a snapshot", "kubernetes.md").split("\n### ")[0], re.S)
CONFIG_MAP = """apiVersion: v1
data:
  ClusterConfiguration: |
    etcd:
      local:
        dataDir: /var/lib/etcd
        extraArgs:
        - name: object-store
          value: %s
        - name: log-level
          value: info
kind: ConfigMap
"""
COMMANDS = """t4() { "$PROGRAM" "$@"; }
pgrep() { test -e "$ROOT/running/$2"; }
sleep() { command sleep 0.1; }
kubectl() {
    case "$*" in
    "-n kube-system get configmap kubeadm-config -o yaml") t4 get /config --print-value-only $CLIENT ;;
    "replace -f -") t4 put /config $CLIENT ;;
    *) return 1 ;;
    esac
}
"""


class Node(Machine):
    def __init__(self, url, name, options=()):
        super().__init__(url, name, options)
        self.root = pathlib.Path(self.directory, "root")
        self.data_dir, self.manifests = str(self.root / "var/lib/etcd"), self.root / "etc/kubernetes/manifests"
        for folder in (self.manifests, self.root / "var/lib", self.root / "running"):
            folder.mkdir(parents=True)
        self.command_line, self.is_off = None, threading.Event()
        self.kubelet = threading.Thread(target=self.follow_manifest, daemon=True)

    def argv(self):
        return self.command_line or super().argv()

    def hand_to_kubelet(self):
        (self.manifests / "etcd.yaml").write_text(yaml.safe_dump({"command": self.argv()}))
        for name in ("apiserver", "controller-manager", "scheduler"):
            (self.manifests / ("kube-%s.yaml" % name)).touch()
        (self.root / "running/etcd").touch()
        self.kubelet.start()

    def follow_manifest(self):
        manifest, mark = self.manifests / "etcd.yaml", self.root / "running/etcd"
        while not self.is_off.wait(0.05):
            if manifest.exists() and not mark.exists():
                self.command_line = yaml.safe_load(manifest.read_text())["command"]
                self.start(wait=False)
                mark.touch()
            elif mark.exists() and not manifest.exists():
                self.stop()
                mark.unlink()

    def shell(self, step, store):
        """The first step's variables are still set."""
        script = COMMANDS + (STEPS[0].split("\nt4 ")[0] + "\n") * (step != STEPS[0]) + step
        script = re.sub("/etc/|/var/lib/", lambda found: str(self.root) + found[0], re.sub(r"s3://\S+", store, script))
        pki.must(pki.run("sh", "-ec", 'cd "$ROOT"\n' + script, ROOT=str(self.root), PROGRAM=self.binary,
                         CLIENT="--command-timeout=60s --endpoints=" + self.address))

    def close(self):
        self.is_off.set()
        if self.kubelet.is_alive():
            self.kubelet.join()
        super().close()


def restore(cluster, count, has_bucket):
    first, *others = nodes = [cluster.add(kind=Node) for _ in range(count)]
    name, store = "%d machines, %s a bucket: " % (count, "with" if has_bucket else "without"), "fault+" + cluster.store.plain_url + "-2"
    first.has_bucket = has_bucket
    first.start()
    for node in others:
        first.admit(node)
    retry(first.client.put, b"/config", (CONFIG_MAP % "s3://bucket/prod").encode())
    pki.must(pki.run(ETCDCTL, "snapshot", "save", "backup.db", "--command-timeout=60s", "--endpoints=" + first.address))
    last = retry(first.client.put, b"/later").header.revision
    for node in nodes:
        shutil.copy(pki.path("backup.db"), node.root)
        node.hand_to_kubelet()
    for step in STEPS[:3]:
        for node in reversed(nodes):  # a machine that has joined has the state `existing`
            node.shell(step, store)
    for node in nodes:
        wait_for("the member", node.is_ready)
    wait_for("all members", lambda: len(first.members()) == count)
    if others:
        cluster.settle()
    first.shell(STEPS[3], store)
    found = [retry(node.client.prefix, b"/") for node in nodes]
    tap.equal([[kv.key for kv in response.kvs] for response in found], [[b"/config"]] * count, name + "each has the snapshot's keys")
    tap.ok(all(response.header.revision > last + 2**36 for response in found), "far above the old revisions")
    tap.equal({response.kvs[0].value.decode().strip() for response in found}, {(CONFIG_MAP % store).strip()}, "kubeadm-config has the new prefix")
    tap.equal(os.path.exists(cluster.store.path + "-2/cluster"), has_bucket, "which holds the database, if there is a bucket")
    tap.equal([len(list(node.manifests.iterdir())) for node in nodes], [4] * count, "all manifests are back")


for case in ((1, False), (1, True), (3, True)):
    with Cluster() as machines:
        restore(machines, *case)
tap.done()
