#!/usr/bin/env python3
"""fleet.t - three kube-apiservers share a fleet of three servers, and one of them is restored.  Run make check-kubernetes.

An API server hides a broken watch from its clients, so the neighbours' databases are also watched directly.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import itertools
import json
import os
import sys
import threading
import urllib.error

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import pki
import t4test
from clustertest import retry, wait_for
from etcdclient import Closed
from fleettest import FleetCluster, FleetMember
from selecttest import Selecting

TAP = t4test.Tap()
MAPS = "/api/v1/namespaces/default/configmaps"
TENANTS = ("blue", "green", "red")
# On a busy machine, the default timeout would cause elections that have nothing to do with the restore.
OPTIONS = ("--cert-file=" + pki.path("server.pem"), "--key-file=" + pki.path("server.key"), "--trusted-ca-file=" + pki.path("ca.pem"),
           "--client-cert-auth", "--watch-progress-notify-interval=5s", "--election-timeout=10000")


class Server(FleetMember):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.url = "https://" + self.address
        self.options.append("--listen=" + self.url)


class Fleet(FleetCluster):
    def set_up(self):
        pki.cert("--client=root")
        for _ in range(3):
            self.add(kind=Server).start(wait=False)
        wait_for("the fleet to start", lambda: all(server.is_ready() for server in self.servers))
        self.endpoints = ",".join(server.url for server in self.servers)
        for words in ("user add root --no-password", "auth enable"):
            pki.must(self.t4("root", *words.split(), "--database=catalog"))
        for name in TENANTS:
            pki.cert("--client=" + name)
            pki.must(self.t4("root", "database", "create", name, "--certificate-names=" + name, "--root-password-file=-", stdin=name + "-pw"))
            for words in ("user add %s --no-password", "user grant-role %s root"):
                pki.must(self.t4(name, *(words % name).split(), "--user=root:%s-pw" % name))

    def t4(self, certificate, *words, **more):
        return pki.t4("--endpoints=" + self.endpoints, "--cacert=ca.pem", "--command-timeout=50s", *pki.identity(certificate), *words, **more)

    def api_server(self, name):
        files = {"ca": "ca.pem", "cert": name + ".pem", "key": name + ".key"}
        return kubetest.ApiServer(self.endpoints, options=["--etcd-%sfile=%s" % (flag, pki.path(file)) for flag, file in files.items()])


def create(kube, name):
    return int(kube.call("POST", MAPS, {"metadata": {"name": name}})["metadata"]["resourceVersion"])


def listed(kube, query=""):
    try:
        return sorted(item["metadata"]["name"] for item in kube.call("GET", MAPS + query)["items"])
    except urllib.error.HTTPError:  # 429 while the cache lists again
        return None


def cache_shows(kube, names):
    return wait_for("the cache to show %s" % names, lambda: listed(kube, "?resourceVersion=0") == names)


def troubles(kube):
    """How often the API server has filled its caches, and how many of its requests to the database have failed."""
    with kube.open("GET", "/metrics") as page:
        lines = page.read().decode().splitlines()
    return [sum(float(line.split()[-1]) for line in lines if line.startswith(name))
            for name in ("apiserver_watch_cache_initializations_total", "etcd_request_errors_total")]


class Neighbour:
    """Keeps creating and reading objects, while its API server and each server of the fleet are watched."""

    def __init__(self, fleet, name, kube):
        self.name, self.kube, self.made, self.failures, self.is_done = name, kube, [], [], threading.Event()
        self.clients = [Selecting(server.url, certificate=name) for server in fleet.servers]
        since = create(kube, name)
        self.watch = kube.open("GET", MAPS + "?watch=1&resourceVersion=%d" % since)
        self.since, self.streams = since, [client.watch_stream() for client in self.clients]
        for stream in self.streams:
            assert stream.created(b"\0", b"\0", start_revision=since + 1).created
        self.before = self.leadership(), troubles(kube)
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()

    def leadership(self):
        return [(status.leader, status.raftTerm) for status in (retry(client.status) for client in self.clients)]

    def work(self):
        for n in itertools.count():
            name = "%s-%d" % (self.name, n)
            try:
                self.made.append((name, create(self.kube, name)))
                self.kube.call("GET", MAPS + "/" + name)
            except OSError as error:
                self.failures.append(error)
            if self.is_done.wait(0.05):
                return

    def await_writes(self):
        goal = len(self.made) + 5
        wait_for(self.name + " to write", lambda: len(self.made) >= goal or self.failures)

    def revisions(self, stream, last):
        """Of the stream's events, up to `last` or until it breaks."""
        found = set()
        with contextlib.suppress(Closed):
            while last not in found and (response := stream.next()) is not None and not response.canceled:
                found.update(event.kv.mod_revision for event in response.events)
        return sorted(revision for revision in found if revision <= last)

    def check(self):
        self.is_done.set()
        self.thread.join()
        TAP.equal(self.failures, [], "%s: no request has failed, of %d" % (self.name, 2 * len(self.made)))
        events = (json.loads(line) for line in itertools.islice(self.watch, len(self.made)))
        TAP.equal([(event["object"]["metadata"].get("name"), int(event["object"]["metadata"].get("resourceVersion", 0))) for event in events],
                  self.made, "its Kubernetes watch has every event")
        last = self.made[-1][1]
        found = [self.revisions(stream, last) for stream in self.streams]
        TAP.ok(all(len(revisions) == last - self.since for revisions in found), "on each server, one watch has seen every revision, and none was skipped",
               self.since, last, found)
        TAP.equal(self.leadership(), self.before[0], "its database has the same leader and term")
        TAP.equal(troubles(self.kube), self.before[1], "its API server has neither met an error nor filled a cache again")
        TAP.equal(listed(self.kube), sorted([self.name, *(name for name, _ in self.made)]), "it has its own objects, and no others")


def refusals(fleet):
    read = ("get", "/registry/namespaces/default", "--keys-only")
    TAP.ok("/registry" in fleet.t4("green", *read).stdout, "a tenant's certificate selects its database")
    for certificate, words, why in (("blue", read, "the certificate selects the database blue"),
                                    ("blue", ("restore", "--in-place", "--to=2"), "the certificate selects the database blue"),
                                    ("root", read, "user name is empty")):
        done = fleet.t4(certificate, *words, "--database=green")
        TAP.ok(done.returncode != 0 and why in done.stdout, "green refuses t4 %s with the certificate of %s" % (words[0], certificate), done.stdout)


def tools(fleet):
    """What an operator does before a restore."""
    url = json.loads(pki.must(fleet.t4("root", "database", "show", "blue", "--json")))["url"]
    for words, text in (("log --prefix=/registry/configmaps/default/", "precious"), ("branch diff main@good main", "precious"),
                        ("restore list", "good"), ("snapshot save blue.db", "blue.db"), ("branch fork trial --at=good", "trial"),
                        ("get --branch=trial --keys-only --prefix /registry/configmaps/default/", "precious"), ("branch unfork trial", "trial")):
        done = fleet.t4("blue", *words.split())
        TAP.ok(done.returncode == 0 and text in done.stdout, "blue runs t4 " + words, done.stdout)
    for words in ("verify --deep", "gc"):
        done = pki.t4(*words.split(), "--object-store=" + url.removeprefix("fault+"))
        TAP.ok(done.returncode == 0, "t4 %s works on its URL" % words, done.stdout)


def restore(fleet, kube, neighbours):
    create(kube, "precious")
    pki.must(fleet.t4("blue", "mark", "good"))
    kube.call("DELETE", MAPS + "/precious")
    seen = create(kube, "later")
    cache_shows(kube, ["later"])
    tools(fleet)
    watch, before = kube.open("GET", MAPS + "?watch=1&resourceVersion=%d" % seen), troubles(kube)
    for neighbour in neighbours:
        neighbour.await_writes()
    said = pki.must(fleet.t4("blue", "restore", "--in-place", "--to=good"))
    TAP.ok("Database: main of blue at" in said, "the restore names the database that the certificate has selected", said)
    TAP.ok(cache_shows(kube, ["precious"]), "after the restore, blue's cache has the old objects")
    TAP.ok(troubles(kube)[0] > before[0], "because it was filled again")
    TAP.ok(all(json.loads(line)["type"] == "ERROR" for line in watch), "blue's open watch ends")
    TAP.ok(create(kube, "again") > seen, "its resource versions keep growing")
    TAP.ok(cache_shows(kube, ["again", "precious"]), "and its cache follows")
    TAP.equal([[kv.key.split(b"/")[-1] for kv in Selecting(server.url, certificate="blue").prefix(b"/registry/configmaps/default/").kvs]
               for server in fleet.servers], [[b"again", b"precious"]] * 3, "all servers agree")
    for neighbour in neighbours:
        neighbour.await_writes()


def main():
    if kubetest.find() is None:
        sys.exit("put kube-apiserver on PATH, or set T4_KUBE_APISERVER")
    with Fleet(*OPTIONS) as fleet, contextlib.ExitStack() as stack:
        fleet.set_up()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            blue, *others = pool.map(lambda name: stack.enter_context(fleet.api_server(name)), TENANTS)
        neighbours = [Neighbour(fleet, name, kube) for name, kube in zip(TENANTS[1:], others)]
        refusals(fleet)
        restore(fleet, blue, neighbours)
        for neighbour in neighbours:
            neighbour.check()
    TAP.done()


if __name__ == "__main__":
    main()
