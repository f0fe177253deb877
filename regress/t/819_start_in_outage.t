#!/usr/bin/env python3
"""819_start_in_outage.t - a voter starts and stops although the store, its name or its credentials hang.

A request to the store may take ten minutes here, so a step that waits for one fails the test.
Everything that hangs is local: a socket that never answers, and regress/preload/hosts.c.
With the argument "azure", which 817_start_without_azure.t passes, it tests that plugin instead.

SPDX-License-Identifier: Apache-2.0
"""

import os
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import azure_servers
import object_servers
import t4test
from clustertest import Cluster, retry, wait_for
from gcs_servers import Google
from outagetest import MAJORITY, agree, checkpoint, put, voters
from storetest import NOBODY

PATIENT = [*MAJORITY, "--object-store-timeout=10m"]
HOLE = socket.create_server(("127.0.0.1", 0), backlog=1000)
SILENT = "127.0.0.1:%d" % HOLE.getsockname()[1]
RESOLVER = t4test.BUILD_DIR + "/regress/preload/hosts.so"
assert os.path.exists(RESOLVER), "run make test-programs"
# Without its fixed credentials, each plugin asks the silent socket.
IDENTITIES = dict(NOBODY, AWS_CONTAINER_CREDENTIALS_FULL_URI="http://%s/" % SILENT, GCE_METADATA_HOST=SILENT,
                  IDENTITY_ENDPOINT="http://%s/token" % SILENT, IDENTITY_HEADER="x", T4_S3_REGION="us-east-1",
                  AWS_CONFIG_FILE="/dev/null", AWS_SHARED_CREDENTIALS_FILE="/dev/null", no_proxy="*",
                  LD_PRELOAD=os.environ.get("LD_PRELOAD", "") + " " + RESOLVER)


def s3(endpoint, has_key=True):
    key = {"T4_S3_ACCESS_KEY_ID": object_servers.ID, "T4_S3_SECRET_ACCESS_KEY": object_servers.SECRET}
    return {"T4_S3_ENDPOINT": endpoint} | (key if has_key else {})


def gcs(endpoint, has_key=True):
    return {"STORAGE_EMULATOR_HOST" if has_key else "T4_GCS_ENDPOINT": endpoint}


def azure(endpoint, has_key=True):
    return {"AZURE_STORAGE_SERVICE_ENDPOINT": endpoint} | ({"AZURE_STORAGE_KEY": azure_servers.KEY} if has_key else {})


def serve_degraded(name, servers):
    for server in servers:
        server.start(wait=False)
    yield agree(*servers), name + ": all voters start, and take writes"
    for server in servers:
        wait_for("a degraded server", lambda s=server: (page := s.page("/readyz"))[0] == 200 and "degraded" in page[1])
    errors = [error for server in servers for error in retry(server.client.status).errors]
    yield not errors, name + ": /readyz says degraded with status 200, and Status has no errors", errors


def plugin(variables, url, endpoint):
    with Cluster(*PATIENT) as cluster:
        cluster.store.plain_url = url
        for _ in range(3):
            cluster.add().environment = IDENTITIES | variables(endpoint)
        a, b, c = servers = voters(cluster)
        agree(*servers)
        t4test.kill_together(servers)
        Path(b.directory, "store.test").symlink_to("silent")
        a.environment = IDENTITIES | variables("http://" + SILENT)
        b.environment = IDENTITIES | variables("https://store.test") | {"HOSTS_DIR": b.directory}
        c.environment = IDENTITIES | variables(endpoint, has_key=False)
        yield from serve_degraded(variables.__name__, servers)
        wait_for("a lookup", Path(b.directory, "store.test.asked").exists)
        yield [server.stop() for server in servers] == [0] * 3, variables.__name__ + ": they stop"


def seal():
    with Cluster(*PATIENT, "--checkpoint-interval=100ms") as cluster:
        keys = Path(cluster.store.folder, "keys")
        keys.write_text("k:" + "ab" * 32)
        cluster.options += ("--object-store-encryption-key-command=until cat %s; do sleep 0.3; done" % keys,)
        servers = voters(cluster)
        agree(*servers)
        t4test.kill_together(servers)
        hidden = keys.rename(keys.with_name("hidden"))
        yield from serve_degraded("a key command that hangs", servers)
        hidden.rename(keys)
        checkpoint(cluster, put(servers[0], b"sealed"))
        yield (Path(cluster.store.path, "leader-lock").read_bytes().count(b"t4seal1\nk\0") == 1,
               "once it delivers, the cluster uploads with that key")


def on_azurite():
    with azure_servers.Azurite() as azurite:
        azurite.start().make_container("tests")
        yield from plugin(azure, "az://%s/tests/db" % azure_servers.ACCOUNT, azurite.endpoint)


def main():
    tap = t4test.Tap()
    with object_servers.Amazon() as amazon, Google() as google, ThreadPoolExecutor(4) as pool:
        if sys.argv[1:] != ["azure"]:
            parts = [plugin(s3, "s3://bucket/db", amazon.url), plugin(gcs, "gs://bucket/db", google.url), seal()]
        elif os.path.exists(azure_servers.Azurite.path):
            parts = [on_azurite()]
        else:
            tap.skip_all("no Azurite here: regress/object-servers/build installs it")
        for checks in pool.map(list, parts):
            for check in checks:
                tap.ok(*check)
    tap.done()


main()
