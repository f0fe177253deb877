#!/usr/bin/env python3
"""932_compose.t - the Compose files are valid, and their commands work as processes on loopback.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import json
import os
import re
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import object_servers
import t4test
from clustertest import wait_for
from deploytest import CONTRIB, compose, need, output, run

TAP = t4test.Tap()
COMPOSE = compose() or ["Docker Compose"]
need(TAP, COMPOSE[0], "wget", object_servers.Versitygw.path)
PATH = os.pathsep.join([t4test.BUILD_DIR, object_servers.SERVERS, os.environ["PATH"]])
IMAGE_DEFAULTS = {"T4_LISTEN": "0.0.0.0:3379", "T4_METRICS_ADDR": "0.0.0.0:3381", "T4_DATA_DIR": "/var/lib/t4"}


@functools.cache
def address(_service, _port):
    return "127.0.0.1:%d" % t4test.free_port()


class Container(t4test.Server):
    def __init__(self, name, service):
        super().__init__(environment={"PATH": PATH, "no_proxy": "*", "T4_SEGMENT_SIZE": "1MiB"})
        self.name, self.service = name, service
        self.environment |= {key: self.local(value) for key, value in (IMAGE_DEFAULTS | service["environment"]).items()}
        assert self.environment["T4_DATA_DIR"] == self.data_dir or name == "s3", "the data is not on the volume"

    def local(self, text):
        text = re.sub(r"([\w.-]+):(\d+)", lambda m: address(self.name if m[1][0].isdigit() else m[1], int(m[2])), text)
        return text.replace(self.service["volumes"][0]["target"], self.data_dir)

    def argv(self):
        words = self.service.get("entrypoint") or ["t4", *(self.service.get("command") or ["run"])]
        return [self.local(word) for word in words]

    def exec(self, *words):
        assert self.running(), self.log_tail()
        return run(*map(self.local, words), env=os.environ | self.environment)

    def succeeds(self, *words):
        return wait_for("%s in %s" % (words, self.name), lambda: (done := self.exec(*words)).returncode == 0 and done)

    def healthy(self):
        return self.succeeds(*self.service["healthcheck"]["test"][1:])


tempfile.tempdir = "/var/tmp"  # before Linux 6.6, /dev/shm has no extended attributes
for file in ("one.yaml", "three.yaml"):
    services = json.loads(output(*COMPOSE, "-f", CONTRIB / "compose" / file, "config", "--format=json"))["services"]
    TAP.equal({(port["host_ip"], port["target"]) for s in services.values() for port in s.get("ports", ())},
              {("127.0.0.1", 3379)}, file + " is valid, and publishes client ports on loopback only")
    TAP.ok(all(s["environment"].get("T4_HOST_WHITELIST") for s in services.values() if "ports" in s),
           "each published port is guarded against DNS rebinding")
    with Container("s3", services.pop("s3")) as s3:
        if file == "one.yaml":  # a volume of t4 0.2.0
            os.makedirs(s3.data_dir + "/meta")
        s3.start(wait=False).healthy()
        TAP.ok(all(os.path.exists("%(context)s/%(dockerfile)s" % s["build"]) for s in services.values()),
               "the Dockerfile exists")
        servers = [Container(name, service).start(wait=False) for name, service in services.items()]
        TAP.ok(all(server.healthy() for server in servers), "the servers get healthy")
        TAP.ok(all("user name is empty" in server.exec("t4", "get", "k").stderr for server in servers), "a client needs a login")
        root = ["--user=root", "--password=" + "".join(server.exec("t4", "auth", "initial-password").stdout for server in servers).strip()]
        servers[0].succeeds("t4", "put", "greeting", "hello", *root)
        TAP.equal(servers[-1].succeeds("t4", "get", "greeting", *root).stdout, "greeting\nhello\n", "they serve one database")
        TAP.ok(os.listdir(s3.data_dir + "/buckets/t4-data"), "they use the bucket")
        TAP.equal(os.path.exists(s3.data_dir + "/meta/t4-data"), file == "one.yaml",
                  "only an old volume keeps its metadata in a folder")
        for server in servers:
            server.close()
TAP.done()
