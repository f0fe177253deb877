"""Made-up Kubernetes objects, and short ways to delete and restore them.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import json
import re
import shlex
import subprocess

import t4test
from pasttest import call, refusal, values, write

KINDS = {"Namespace": ("v1", "namespaces"), "Secret": ("v1", "secrets"), "ConfigMap": ("v1", "configmaps"),
         "Pod": ("v1", "pods"), "Service": ("v1", "services/specs"), "Event": ("v1", "events"),
         "PersistentVolume": ("v1", "persistentvolumes"), "PersistentVolumeClaim": ("v1", "persistentvolumeclaims"),
         "Deployment": ("apps/v1", "deployments"), "ReplicaSet": ("apps/v1", "replicasets"),
         "StatefulSet": ("apps/v1", "statefulsets"),
         "ClusterRoleBinding": ("rbac.authorization.k8s.io/v1", "clusterrolebindings"),
         "Widget": ("example.com/v1", "example.com/widgets"), "Gadget": ("example.com/v1", "example.com/gadgets"),
         "CustomResourceDefinition": ("apiextensions.k8s.io/v1", "apiextensions.k8s.io/customresourcedefinitions")}
UIDS = itertools.count(1)


class Object:
    """A value as an API server with --storage-media-type=application/json stores it."""

    def __init__(self, kind, path, *owners, finalizers=(), **members):
        version, directory = KINDS[kind]
        self.key = ("/registry/%s/%s" % (directory, path)).encode()
        self.reference = {"apiVersion": version, "kind": kind, "name": path.split("/")[-1], "uid": "uid-%d" % next(UIDS)}
        self.metadata = {"name": self.reference["name"], "uid": self.reference["uid"], "finalizers": list(finalizers),
                         "ownerReferences": [owner.reference for owner in owners]}
        self.members = {"apiVersion": version, "kind": kind, **members}
        self.value = self.encode()

    def encode(self, **metadata):
        return json.dumps({**self.members, "metadata": self.metadata | metadata}).encode()


def stored(*objects):
    return {o.key: o.value for o in objects}


def create(c, *objects):
    return [c.put(o.key, o.value).header.revision for o in objects][-1]


def begin_deleting(c, o, **metadata):
    return c.put(o.key, o.encode(deletionTimestamp="2026-03-01T14:03:00Z", **metadata)).header.revision


def delete(c, *objects):
    return [c.delete(o.key).header.revision for o in objects][-1]


def delete_namespace(c, space, *objects):
    """Returns the last revision before the deletion."""
    began = begin_deleting(c, space)
    write(c, dict.fromkeys(stored(*objects)))
    begin_deleting(c, space, labels={"content": "gone"})
    delete(c, space)
    return began - 1


def inside(c, name):
    return {key: value for key, value in values(c, b"/registry/", b"/registry0").items()
            if name.encode() in key.split(b"/")}


def revision(c):
    return c.range(b"-").header.revision


def restore(c, **fields):
    return call(c, "Restore", **{name: value.encode() if isinstance(value, str) else value
                                 for name, value in fields.items()})


def refused(c, **fields):
    return refusal(c, "Restore", **{name: value.encode() if isinstance(value, str) else value
                                    for name, value in fields.items()})


def warnings(report):
    """Without the advice that nearly every restore gives."""
    return sorted("%s: %s" % (w.key.decode().split("/")[-1], w.text) for w in report.warnings
                  if not w.text.startswith("restart kube-controller-manager"))


def t4(*words):
    done = subprocess.run([t4test.T4.binary, *words], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300)
    return done.returncode, done.stdout


def paste_undo(out):
    return t4(*shlex.split(re.search(r"o undo this[a-z ]*: t4 (.*)", out)[1]))
