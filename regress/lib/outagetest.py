"""outagetest.py - clusters that elect by majority, for tests without the bucket.

SPDX-License-Identifier: Apache-2.0
"""

import shutil
from pathlib import Path

from clustertest import retry, wait_for
from etcdclient import api
from storetest import metric

MAJORITY = ["--elections=majority", "--shutdown-grace=0", "--upload-max-age=50ms"]
SHORT_LOG = [*MAJORITY, "--wal-keep-bytes=0", "--checkpoint-interval=100ms", "--member-wait=1s"]
LARGE = bytes(500_000)
SWITCHED = "switched to the copy of a peer's data"


def voters(cluster):
    """Starts the servers that are not running. Returns all three, the leader first, once they vote."""
    while len(cluster.servers) < 3:
        cluster.add()
    for server in cluster.servers:
        if server.process is None:
            server.start(wait=False)
    wait_for("votes", lambda: all("a majority of the voters elects" in server.log() for server in cluster.servers))
    return cluster.settle()


def leader(cluster):
    return wait_for("a leader", lambda: next((server for server in cluster.running() if server.leads()), None))


def put(server, key, value=b""):
    return retry(server.client.put, key, value).header.revision


def checkpoint(cluster, revision):
    wait_for("a checkpoint", lambda: metric(leader(cluster), "t4_checkpoint_revision") >= revision)


def segments(server):
    return {path.name for path in Path(server.data_dir, "wal").glob("0*")}


def outgrow_logs(cluster):
    """Writes until no running server has any of its present log."""
    old = {server: segments(server) for server in cluster.running()}
    first = cluster.running()[0]

    def are_gone():
        revision = put(first, b"hot", LARGE)
        retry(first.client.compact, revision, True)
        checkpoint(cluster, revision)
        return not any(names & segments(server) for server, names in old.items())

    wait_for("the old logs to go", are_gone)


def empty_disk(server, key_of=None):
    server.kill()
    shutil.rmtree(server.data_dir)
    if key_of:
        Path(server.data_dir).mkdir()
        shutil.copy(Path(key_of.data_dir, "peer.key"), server.data_dir)


def agree(*servers, revision=None):
    """Whether they hold the same keys and history."""
    revision = revision or put(servers[0], b"compared")
    for server in servers:
        retry(server.client.range, b"compared")
    request = api.HashKVRequest(revision=revision)
    return len({retry(server.client.call, "Maintenance/HashKV", request, 1800).hash for server in servers}) == 1
