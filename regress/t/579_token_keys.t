#!/usr/bin/env python3
"""579_token_keys.t - no copy of the data is enough to make a token, and tokens still outlast their server.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import os
import shutil
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

import backuptest
import t4test
from authtest import BAD_TOKEN, FAST, OK, enable, log_in, outcome, password_of
from buckettest import Site
from clustertest import Cluster, retry, wait_for
from etcdclient import Client
from fleettest import Fleet
from standbytest import standby_of
from storetest import metric, until

TAP = t4test.Tap()
AS_ROOT = "--user=root:" + password_of("root")


def use(server, token, method="KV/Range"):
    """The answer to a token.  A server that is not ready yet gives none."""
    def answer():
        with contextlib.closing(Client(server.address, [("grpc.use_local_subchannel_pool", 1)], token)) as client:
            result = outcome(client, method, key=b"k")
        return result if result in (OK, BAD_TOKEN) else None

    return wait_for("an answer", answer)


def token_from_copy(server, bucket):
    """A server on a copy has all that the copy holds, so its token is the best that a copy can give."""
    with t4test.T4([FAST, "--data-format=6"] if "--data-format=6" in server.options else [FAST]) as copy:
        shutil.copytree(bucket, copy.directory + "/bucket")
        shutil.copytree(server.data_dir, copy.data_dir)
        copy.options += [f"--object-store=file://{copy.directory}/bucket", "--moved"]
        return log_in(copy.start(), "root").token


def copies():
    with t4test.T4([FAST, "--data-format=6"]) as server:
        bucket = server.directory + "/bucket"
        server.options.append("--object-store=file://" + bucket)
        own = enable(server.start()).token
        server.stop()
        old = token_from_copy(server, bucket)
        TAP.equal([use(server.start(), old), use(server, own)], [OK, OK], "in data format 6, a copy's token works, as in 0.6.0")
        server.stop()
        server.options.remove("--data-format=6")
        server.start()
        wait_for("format 7", lambda: use(server, old) == BAD_TOKEN)
        TAP.equal(use(server, own), BAD_TOKEN, "format 7 refuses all tokens of the old key")
        own = log_in(server, "root").token
        server.stop()
        new = token_from_copy(server, bucket)
        server.start()
        text, signature = own.split(".")
        TAP.equal([use(server, token) for token in (own, new, text, new.split(".")[0] + "." + signature)], [OK, *[BAD_TOKEN] * 3],
                  "it refuses a copy's token, also without its signature or with a borrowed one")
        key = base64.b64encode(Ed25519PrivateKey.generate().public_key().public_bytes_raw() + struct.pack("<Q", 2**62))
        TAP.ok("not found" in outcome(log_in(server, "root"), "Auth/UserChangePassword", hashedPassword=key),
               "no client can add a key, not even root")


def has_secret(content, key_id):
    """Tries all 32 bytes in a row that could be random as the private key."""
    windows = {content[i:i + 32] for i in range(len(content) - 31)}
    return any(Ed25519PrivateKey.from_private_bytes(window).public_key().public_bytes_raw().startswith(key_id)
               for window in windows if len(set(window)) > 22)


def id_of_key(token):
    return base64.urlsafe_b64decode(token.split(".")[1] + "==")[:8]


def keys_in(key_id, *places):
    """Which halves of that key the files have."""
    files = {path.read_bytes().rstrip(b"\0") for place in places for path in Path(place).rglob("*") if path.is_file()}
    content = b"".join(part for file in files for part in file.split(bytes(64)))
    return ["public"] * (key_id in content) + ["private"] * has_secret(content, key_id)


def every_copy():
    with contextlib.closing(Site(False)) as site:
        site.launch(FAST)
        server, top = site.servers[0], Path(site.top)
        site.put()
        site.written.clear()  # or the standby would be asked for them without a login
        root = enable(server)
        token = root.token
        assert outcome(root, "Branch/Checkpoint") == OK
        key_id = id_of_key(token)
        for words in ("branch fork inside", f"branch fork outside --into=file://{top}/outside",
                      f"snapshot save {top}/snapshot", f"export {top}/export"):
            assert site.t4(*words.split(), "--endpoints=" + server.address, AS_ROOT, "--command-timeout=60s") == 0, site.said
        assert site.t4("restore", "--from=" + site.url, f"--into=file://{top}/restored") == 0, site.said
        with standby_of(site) as standby:
            other = standby.servers[0]
            wait_for("the standby", lambda: outcome(Client(other.address, token=token), "KV/Range", key=b"k", serializable=True) == OK)
            theirs = log_in(other, "root")
            TAP.equal([outcome(theirs, "KV/Range", key=b"k", serializable=True), use(server, theirs.token)], [OK, BAD_TOKEN],
                      "a standby accepts the primary's tokens and its own, but the primary refuses the standby's")
            standby.stop()
            site.stop()
            found = keys_in(key_id, top, server.data_dir, standby.top, other.data_dir)
    known = Ed25519PrivateKey.generate()
    assert has_secret(b"before" + known.private_bytes_raw() + b"after", known.public_key().public_bytes_raw()[:8])
    TAP.equal(found, ["public"],
              "logs, checkpoints, branches, snapshots, exports, restored copies, standbys and data directories have only the public key")


def fleet_backup():
    with Fleet(FAST) as fleet, tempfile.TemporaryDirectory() as backup:
        fleet.create("blue", root_password="pw")
        rest = fleet.rest("blue", "pw")
        assert rest.put("/keys/k", b"1").status < 300 and rest.post("/branches", {"name": "fix"}).status < 300
        key_id = id_of_key(rest.headers["Authorization"])
        fleet.stop()
        backuptest.t4("backup", "save", "file://" + backup, "--object-store=" + fleet.store.plain_url)
        TAP.equal([keys_in(key_id, backup), keys_in(key_id, fleet.store.path, fleet.data_dir)], [["public"]] * 2,
                  "so have a fleet's backup, its bucket and its data directory")


class Command:
    """Logs in once, and keeps running."""

    def __init__(self, stack, server, binary, *words):
        self.path = Path(stack.enter_context(tempfile.TemporaryDirectory()), "output")
        with self.path.open("w") as out:
            self.process = stack.enter_context(subprocess.Popen(
                [binary, *words, AS_ROOT, "--endpoints=" + server.address, "--dial-timeout=60s", "--command-timeout=60s"],
                stdin=subprocess.PIPE, stdout=out, stderr=out, text=True))
        stack.callback(self.process.kill)

    def says(self, text, times=1):
        return until(lambda: self.path.read_text().count(text) >= times, 60)

    def goes_on(self, text):
        return self.says(text, self.path.read_text().count(text) + 2)


def clients():
    """etcdctl stands for etcd's Go client. The raise happens under their connections, and then those break."""
    with Cluster(FAST, "--data-format=6") as cluster, contextlib.ExitStack() as stack:
        first, server = cluster.start(2)
        root = enable(first)
        server.stop()
        server.options.remove("--data-format=6")
        server.start(wait=False)
        wait_for("its return", server.is_ready)
        old = root.token
        root.put(b"k", b"before")
        lease = "%x" % root.lease_grant(6).ID
        programs = [server.binary, *(path for version, path in t4test.etcdctl_binaries() if version.startswith("3.7"))]
        watches = [Command(stack, server, program, "watch", "k", "--rev=1") for program in programs]
        keepers = [Command(stack, server, program, "lease", "keep-alive", lease) for program in programs]
        txns = [Command(stack, server, program, "txn", "--interactive") for program in programs]
        assert all(c.says(text) for group, text in ((watches, "before"), (keepers, "keepalived"), (txns, "compares")) for c in group)
        first.stop()
        first.options.remove("--data-format=6")
        first.start(wait=False)
        wait_for("format 7", lambda: use(server, old) == BAD_TOKEN)
        for command in txns:
            command.process.communicate("\nput other 1\n\n\n", 120)
        TAP.ok(all(command.says("SUCCESS") for command in txns), "the next request of t4 and of etcdctl logs in again",
               *(command.path.read_text() for command in txns))
        for when in "the raise", "a restart":
            if when == "a restart":
                server.stop()
                server.start(wait=False)
                wait_for("its return", server.is_ready)
            retry(log_in(server, "root").put, b"k", when.encode())
            TAP.equal([[c.says(when) for c in watches], [c.goes_on("keepalived") for c in keepers]], [[True] * len(programs)] * 2,
                      "their watches and keepalives go on after " + when)


def in_a_cluster():
    with Cluster(FAST, "--data-format=6") as cluster:
        servers = cluster.start(3)
        old = enable(servers[0]).token
        for server in servers[:0:-1]:
            server.stop()
            server.options.remove("--data-format=6")
            server.start(wait=False)
            wait_for("its return", server.is_ready)
        TAP.equal({use(server, old) for server in servers}, {OK}, "during an upgrade, all servers accept the old tokens")
        # The next term begins with members, and the format rises in the middle of it.
        wait_for("the sync set", lambda: metric(servers[0], "t4_cluster_sync_members") == 3)
        servers[0].stop()
        assert use(servers[1], old, "KV/Put") == OK
        servers[0].options.remove("--data-format=6")
        servers[0].start(wait=False)
        wait_for("format 7", lambda: {use(server, old) for server in servers} == {BAD_TOKEN})
        tokens = [log_in(server, "root").token for server in servers]
        TAP.equal({use(server, token, "KV/Put") for server in servers for token in tokens}, {OK}, "afterwards each accepts the others' new ones")
        leader = next(server for server in servers if server.leads())
        followers = [server for server in servers if server is not leader]
        t4test.kill_together(followers)
        TAP.equal(use(leader, tokens[0], "KV/Put"), OK, "the leader that has raised the format can upload what needs it")
        for server in followers:
            server.start(wait=False)
        wait_for("their return", lambda: all(server.is_ready() for server in servers))
        for server in servers:
            server.kill()
            server.start(wait=False)
            wait_for("its return", server.is_ready)
        TAP.equal({use(server, token) for server in servers for token in tokens}, {OK}, "those outlast a crash of each server in turn")


def without_a_leader():
    with Cluster(FAST) as cluster:
        leader, = cluster.start(1)
        follower = cluster.add("--replica").start()
        assert use(follower, enable(leader).token) == OK
        follower.stop()
        leader.stop()
        follower.start(wait=False)
        token = retry(log_in, follower, "root").token
        leader.start(wait=False)
        wait_for("its return", leader.is_ready)
        TAP.ok(until(lambda: use(leader, token) == OK, 30), "a token from a server without a leader works everywhere later, without another login")


for part in (copies, every_copy, fleet_backup, clients, in_a_cluster, without_a_leader):
    if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
        part()
TAP.done()
