"""forktest.py - disks and sites whose histories have forked, for tests.

SPDX-License-Identifier: Apache-2.0
"""

from clustertest import retry, wait_for
from reseedtest import directories, t4
from sitetest import pair
from t4test import kill_together

MANIFEST = "manifest+/latest"
OLD_FORMAT = "--data-format=test-5"  # as t4 0.5.0 wrote it
FORMATS = {"the newest format": (), "format 5": (OLD_FORMAT,)}
GIVEN_UP = ("owner=east", *("gone%d=1" % i for i in range(12)))


def keys(server):
    answer = retry(server.client.range, b"\0", b"\0", serializable=True)
    return {kv.key.decode(): kv.value.decode() for kv in answer.kvs}


def single(site, *options):
    """Another single server of that site, on an empty disk."""
    server = site.add(*options)
    server.peer = None
    return server


def session(server, *pairs, options=()):
    """Starts the server, writes, and stops it. Returns its keys."""
    kept = list(server.options)
    server.options += options
    server.start()
    for pair_ in pairs:
        retry(server.client.put, *pair_.encode().split(b"="))
    found = keys(server)
    assert server.stop() == 0, server.log_tail()
    server.options = kept
    return found


def refusal(server):
    """The error with which it exits."""
    status = server.start(wait=False).wait(120)
    return server.log_tail(3) if status == 1 else "exit status %d" % status


def checkpoint(site, server):
    """Starts the server, writes, and stops it once a checkpoint has the write. Returns its keys."""
    server.options += ["--checkpoint-interval=100ms", "--upload-max-age=10ms"]
    revision = server.start().client.put(b"covered", b"x").header.revision
    wait_for("a checkpoint", lambda: site.line(MANIFEST, "revision") == str(revision))
    found = keys(server)
    server.stop()
    del server.options[-2:]
    return found


def take_over(site):
    session(single(site, "--take-over-now"), *GIVEN_UP)


def fork_sites(east, west, with_checkpoint, go_on=take_over):
    """West is promoted, while go_on() makes east's log longer. By default, both jump once."""
    pair(east, west, is_named=False)
    if east.first.peer:
        east.settle()
    kill_together(east.servers)
    away = east.path.rename(east.path.parent / "away")
    west.first.options += ["--checkpoint-interval=100ms"] if with_checkpoint else []
    assert west.command("promote", "--force").returncode == 0
    west.put(b"owner", b"west")
    west.first.stop()
    west.first.start()
    revision = west.put(b"paid")
    wait_for("a checkpoint", lambda: not with_checkpoint or west.line(MANIFEST, "revision") == str(revision))
    west.first.stop()
    away.rename(east.path)
    go_on(east)
    west.first.start()
    east.becomes("fenced")


def rejoin(fenced, old, standby, primary):
    """Makes a new standby for the fenced site, and points an old server at it without emptying its disk."""
    t4("standby", "rejoin", *fenced.near.options(), *directories([old]), "--to=" + standby.url,
       "--save-to=%s/lost" % old.directory)
    standby.other = primary
    old.options += ["--object-store=fault+" + standby.url, *standby.naming(standby.link)]
