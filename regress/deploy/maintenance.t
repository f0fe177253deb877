#!/usr/bin/env python3
"""maintenance.t - the guide's procedures work on the chart's pods, run as processes.  Run make check-chart.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import object_servers
import t4test
from clustertest import wait_for
from deploytest import CHART, Pod, Release, example, need, output, render

TAP = t4test.Tap()
need(TAP, "helm", "etcdctl")
CONFIG = {"dataDir": "/srv/t4", "logLevel": "info", "logFormat": "text", "walSyncUpload": "true", "elections": "lock",
          "followerWaitMode": "all", "readConsistency": "linearizable", "electionTimeout": 2000, "memberWait": "12s",
          "historyRetention": "48h", "autoCompactionMode": "revision", "autoCompactionRetention": 5000000,
          "quotaBackendBytes": 8 << 30, "dataFormat": 6, "segmentMaxSizeMb": 0, "segmentMaxAgeSec": 10,
          "checkpointIntervalMin": 15, "grpcKeepaliveMinTime": "5s", "grpcKeepaliveInterval": "2h",
          "grpcKeepaliveTimeout": "20s", "grpcKeepalivePermitWithoutStream": False}
VALUES = example("Other flags") | {"objectStoreSecret": "t4-store", "config": CONFIG, "auth": {"open": True}}


def start(*pods):
    for pod in pods:
        release.publish(pod.create())


def has_data(what):
    for pod in release.pods:
        pod.passes()
    TAP.ok(all(wait_for(what, lambda: pod.exec("get", "k") == "k\nkept\n") for pod in release.pods), what)


def upgrade(values):
    """Like the StatefulSet controller: scales first, then replaces the outdated pods."""
    spec = render(VALUES, "--set=" + values)["StatefulSet/t4"]["spec"]
    template, pods = spec["template"]["spec"], release.pods
    while len(pods) > spec["replicas"]:
        pods.pop().stop()
    while len(pods) < spec["replicas"]:
        pods.append(Pod(release, "t4-%d" % len(pods), template))
        start(pods[-1])
    for pod in reversed(pods):
        if pod.spec != template:
            pod.stop()
            pod.spec, pod.container = template, template["containers"][0]
            start(pod)
        pod.passes()
    has_data(values)


def member(*words):
    return output("etcdctl", "--endpoints=%s:%d" % (first.ip, first.port_named("client")), "member", *words)


def prints(expected, *words):
    text = first.exec(*words)
    TAP.ok(expected in text, "kubectl exec t4-0 -- t4 " + " ".join(words), text)


TAP.equal(set(CONFIG), set(json.loads((CHART / "values.schema.json").read_text())["properties"]["config"]["properties"]),
          "these servers get every flag of the schema")
with object_servers.Amazon() as amazon, Release(render(VALUES), {
        "t4-seal": {"keys": "one:" + os.urandom(32).hex()},
        "t4-store": {"T4_OBJECT_STORE": "s3://bucket/prod", "T4_S3_ENDPOINT": amazon.url,
                     "T4_S3_ACCESS_KEY_ID": object_servers.ID, "T4_S3_SECRET_ACCESS_KEY": object_servers.SECRET},
        }) as release:
    first, = release.pods
    start(first)
    first.passes()
    prints("OK", "put", "k", "kept")
    prints("1", "del", "k")
    prints("Restored", "restore", "--in-place", "--to-revision=2")
    prints("a disk lost now", "status", first.local("--endpoints=0.0.0.0:3381"))
    prints("replayed to revision", "verify", "--deep")
    upgrade("clustered=true")
    upgrade("replicaCount=3")

    for pod in release.pods:
        pod.kill()
    start(*release.pods)
    has_data("all pods crash, and return at new addresses")

    wait_for("a full sync set", lambda: any("t4_cluster_sync_members 3" in pod.get({"port": "metrics", "path": "/metrics"})
                                            for pod in release.pods))
    for pod in release.pods:
        pod.kill()
    for pod in release.pods:
        shutil.rmtree(pod.volume("data"))
        start(pod)
    TAP.ok(wait_for("a hint", lambda: "t4 recover" in first.log()) and first.passes("livenessProbe"),
           "after all volumes are lost, the pods stay up and say what to do")
    prints("revision", "recover", "--accept-loss", "--take-over-now")
    has_data("t4 recover brings the cluster back")
    TAP.equal(len(member("list").splitlines()), 3, "the new servers have replaced the lost ones")

    upgrade("replicaCount=2")
    upgrade("clustered=true")
    for line in member("list").splitlines():
        if "t4-0" not in line:
            member("remove", line.split(",")[0])
    upgrade("replicaCount=1")
TAP.done()
