"""kube.py - a real server with an hour of a Kubernetes cluster, from recorded values.

The namespace "shop" is set up, changed and deleted, and so are six Secrets. Heartbeats go on throughout.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import json

import kubevalues
import t4test
from resttest import Rest, key_path
from shop import LateServer, checked, put

WEB, SECRET = "/registry/deployments/shop/web", "/registry/secrets/shop/db"
BLOG, BLOG_SECRET = WEB.replace("shop", "blog"), SECRET.replace("shop", "blog")
HOSTILE = "/registry/example.com/widgets/blog/<img src=x>"
MINUTES_AGO = {"namespace": 65, "deploy": 64, "scale up": 47, "set image": 38, "scale down": 31, "change secret": 24, "delete": 9}


def in_blog(key, step):
    """The two namespaces have names of the same length, so the protobuf stays valid."""
    return kubevalues.value(key.encode(), step).replace(b"shop", b"blog")


class Kube(LateServer):
    def __init__(self):
        super().__init__(["--node-id=kube-prod"])
        api = Rest(self.server)
        for user in ("root", "kube-apiserver"):
            checked(api.post("/users", {"name": user, "password": "pw"}))
            checked(api.put("/users/%s/roles/root" % user))
        checked(api.put("/auth", {"enabled": True}))
        self.root, self.api = api.log_in("root", "pw"), api.log_in("kube-apiserver", "pw")
        self.heartbeats = itertools.cycle([write.value for write in kubevalues.history() if write.step == "renew"])
        self.now = 69
        self.live_through_an_hour()

    def wait_until(self, minutes_ago):
        while self.now > minutes_ago:
            self.now -= 0.25
            self.minutes_ago(self.now)
            put(self.api, "/registry/leases/kube-system/apiserver", next(self.heartbeats))

    def live_through_an_hour(self):
        secrets = [BLOG_SECRET] + ["/registry/secrets/blog/" + name for name in ("mail", "oauth", "s3", "search", "tls")]
        self.wait_until(67)
        put(self.api, "/registry/namespaces/blog", in_blog("/registry/namespaces/shop", "namespace"))
        for key in secrets:
            put(self.api, key, in_blog(SECRET, "secret"))
        put(self.api, BLOG, in_blog(WEB, "deploy"))
        for step, key, value in kubevalues.history():
            self.wait_until(MINUTES_AGO.get(step, self.now))
            checked(self.api.delete(key_path(key)) if value is None else self.api.put(key_path(key), value))
        self.wait_until(6)
        service = "/registry/services/specs/shop/web"  # another one takes its address and port
        put(self.api, service.replace("shop", "blog"), in_blog(service, "service"))
        self.wait_until(3)
        for key in secrets:
            checked(self.api.delete(key_path(key)))
        self.wait_until(0)

    def add_branch(self):
        """Both sides change a Deployment, and the branch changes a Secret."""
        put(self.api, BLOG_SECRET, in_blog(SECRET, "secret"))
        checked(self.root.post("/branches", {"name": "upgrade"}))
        put(self.api, BLOG, in_blog(WEB, "scale up"))
        with t4test.T4(["--object-store=" + self.store.plain_url, "--branch=upgrade"]).start() as branch:
            api = Rest(branch).log_in("root", "pw")
            put(api, BLOG, in_blog(WEB, "set image"))
            put(api, BLOG_SECRET, in_blog(SECRET, "change secret"))
            branch.stop()

    def grow(self):
        """Jobs leave their Pods behind, and three nodes send heartbeats."""
        first = {write.key.split(b"/")[2].decode(): write.value for write in reversed(kubevalues.history()) if write.value}
        for namespace, kind, copies in (("jobs", "pods", 140), ("jobs", "events", 90), ("blog", "pods", 12),
                                        ("blog", "replicasets", 11), ("jobs", "secrets", 30)):
            for i in range(copies):
                put(self.api, "/registry/%s/%s/run-%d" % (kind, namespace, i), first[kind].replace(b"shop", namespace.encode()))
        for i in range(360):
            put(self.api, "/registry/leases/kube-node-lease/node-%d" % (i % 3), next(self.heartbeats))

    def put_widget(self, spec):
        put(self.api, HOSTILE, json.dumps({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {}, "spec": spec}))
