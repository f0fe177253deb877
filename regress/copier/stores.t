#!/usr/bin/env python3
"""stores.t - standbys across providers and seals, of fleets and clusters, and with lost responses. Arguments select parts.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import azure_servers
import storetest
import t4test
from backuptest import key_file
from buckettest import JUMP, LOCK, Site
from clustertest import wait_for
from etcdclient import Client, api
from standbytest import Standby, standby_of, status

TAP = t4test.Tap()
FAULTS = ["--plugin-option=fault." + text for text in ("error_before=0.02", "error_after=0.02", "lost=0.02", "late=0.02", "late_ms=300")]


def ask(site, *words):
    assert site.t4(*words, "--endpoints=" + site.servers[0].address) == 0, site.said
    return site.said


def hashes_agree(site, standby):
    return len({Client(each.servers[0].address).call("Maintenance/HashKV", api.HashKVRequest()).hash for each in (site, standby)}) == 1


def seal_apart(site, source, standby, target):
    for each, store in ((site, source), (standby, target)):
        each.url, each.environment = "seal+%s-%s" % (store.plain_url, os.urandom(4).hex()), source.environment | target.environment
        each.store_flags = ["--plugin-option=" + text for text in (*store.settings, "seal.key_file=" + key_file(each.top + "/key"))]


def naming(other):
    return ["--standby-of=" + other.url, *("--standby-" + flag[2:] for flag in other.store_flags)]


def across(source, target):
    with contextlib.closing(Site(False)) as site, contextlib.closing(Standby(site)) as standby:
        seal_apart(site, source, standby, target)
        site.launch("--checkpoint-interval=1s")
        site.put(3)
        standby.launch(*naming(site))
        standby.await_writes()
        site.fork("fix")
        site.put(70)
        standby.await_writes()
        TAP.ok(standby.verifies() and hashes_agree(site, standby), f"from {source.name} to {target.name}, each with its own key", standby.said)


def providers():
    with contextlib.closing(azure_servers.Azurite().start()) as azurite, azure_servers.AzureStore(azurite, "bucket") as azure, \
            storetest.S3Store() as s3, storetest.GcsStore() as gcs, storetest.DirStore() as folder:
        for pair in ((s3, azure), (azure, gcs), (gcs, folder), (folder, s3)):
            across(*pair)


def fleet_across(site, standby, next_url):
    def command(to, other, *words):
        assert to.t4("standby", *words, "--object-store=" + to.url, *to.store_flags, *naming(other)) == 0, to.said
        to.put()
        to.check_writes()

    site.launch("--fleet", "--checkpoint-interval=1s")
    site.put(3)
    site.fork("fix")
    ask(site, "database", "sleep", "blue")
    standby.launch("--fleet", "--scrub-interval=2s", *naming(site))
    standby.await_writes()
    site.put(70)
    standby.await_writes()
    TAP.ok(standby.verifies(), "a sealed fleet is copied from S3 to Azure", standby.said)

    site.stop()
    site.start("--next-object-store=" + next_url, *naming(standby))
    site.put()
    command(standby, site, "switchover")
    command(site, standby, "switchover")
    TAP.ok(site.revision < JUMP and site.verifies(), "it switches there and back", site.said)

    ask(site, "store", "move", "--online", "--to=" + next_url)
    site.url = next_url
    site.store_flags = [flag for flag in site.store_flags if "=s3." not in flag]
    standby.await_problem("no longer the primary's store")
    standby.stop()
    standby.start(*naming(site))
    site.put()
    command(standby, site, "switchover")
    command(site, standby, "switchover")
    TAP.ok(site.revision < JUMP, "... also after an online move to Azure")

    standby.await_writes()
    command(standby, site, "promote", "--force")
    TAP.ok(site.servers[0].wait(120) == 1 and standby.verifies(), "a promotion stops the old site", standby.said)
    TAP.ok("has lost" not in standby.servers[0].log(), "the scrub has raised no false alarm", standby.servers[0].log())


def fleet():
    with contextlib.closing(azure_servers.Azurite().start()) as azurite, azure_servers.AzureStore(azurite, "bucket") as azure, \
            storetest.S3Store() as s3, contextlib.closing(Site(False)) as site, contextlib.closing(Standby(site)) as standby:
        seal_apart(site, s3, standby, azure)
        try:
            fleet_across(site, standby, "seal+" + azure.plain_url)
        except Exception as error:
            raise AssertionError("\n\n".join(server.log_tail() for server in site.servers + standby.servers)) from error


def clusters():
    for elections, rule in (("lock", b"rule members"), ("majority", b"rule votes")):
        with contextlib.closing(Site(False)) as site:
            site.launch("--elections=" + elections, "--checkpoint-interval=1s", servers=3)
            wait_for("the rule", lambda rule=rule: rule in site.objects.get(LOCK))
            site.put()
            before, revision = dict(site.written[None]), site.revision
            with standby_of(site, "--elections=" + elections, servers=2) as standby:
                next(server for server in site.servers if status(server)["state"] == "leading").kill()
                site.start()
                site.put(3)
                standby.await_writes()
                ask(site, "restore", "--in-place", "--to-revision=%d" % revision)
                site.written[None] = before
                site.put()
                standby.await_writes()
                TAP.ok(standby.verifies() and hashes_agree(site, standby), f"a failover and a restore with --elections={elections}", standby.said)


def churn(site, standby):
    for step in range(12):
        site.put(45)
        if step % 3 == 0:
            site.fork("b%d" % step)
            ask(site, "compaction", str(site.revision))
        elif step % 3 == 1:
            ask(site, "restore", "--in-place", "--to-revision=%d" % site.revision)
        elif step < 9:
            ask(site, "branch", "unfork", "b%d" % (step - 2))
            del site.written["b%d" % (step - 2)]
        standby.await_writes()
        victim = site if step % 2 else standby
        victim.kill()
        victim.start()


def lost_responses():
    with contextlib.closing(Site(False)) as site, contextlib.closing(Standby(site)) as standby, concurrent.futures.ThreadPoolExecutor() as pool:
        site.launch("--checkpoint-interval=300ms", "--history-retention=2s")
        site.put()
        standby.url = "fault+" + standby.url
        standby.launch("--standby-of=fault+" + site.url, "--standby-interval=100ms", "--standby-keep-deleted=3s", *FAULTS, servers=2)
        standby.await_writes()
        work, problems = pool.submit(churn, site, standby), []
        while not concurrent.futures.wait([work], 0.5).done:
            if standby.t4("verify", "--deep", "--object-store=" + standby.url) != 0:
                problems.append(standby.said)
        TAP.ok(not problems and not work.exception(), "the copy stays valid through lost responses, crashes, restores, unforks and deletions",
               *problems[:2], repr(work.exception()), *(server.log_tail() for server in standby.servers))
        site.put()
        standby.await_writes()
        TAP.ok(standby.verifies() and hashes_agree(site, standby), "and ends with the same hash", standby.said)


for part in (providers, fleet, clusters, lost_responses):
    if part.__name__ in sys.argv or not sys.argv[1:]:
        part()
TAP.done()
