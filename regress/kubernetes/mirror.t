#!/usr/bin/env python3
"""mirror.t - a running kube-apiserver moves from etcd to t4 under load.  Run make check-kubernetes.

The API server reaches its storage through a load balancer, so it needs no restart.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import itertools
import json
import os
import socket
import sys
import threading
import time
import urllib.error

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubetest
import mirrortest
import pki
import t4test
from storetest import until

TAP = t4test.Tap()
MAPS = "/api/v1/namespaces/default/configmaps"
EVENTS = "/api/v1/namespaces/default/events"
WRITERS, WRITES_PER_PHASE = 8, 300


def background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


class Balancer:
    def __init__(self, server):
        self.port, self.sockets, self.lock = server.port, [], threading.Lock()
        self.listener = socket.create_server(("127.0.0.1", t4test.free_port()), backlog=512)
        self.address = "%s:%d" % self.listener.getsockname()
        background(self.accept)

    def accept(self):
        while True:
            front = self.listener.accept()[0]
            with self.lock:
                back = socket.create_connection(("127.0.0.1", self.port))
                self.sockets += [front, back]
            background(self.relay, front, back)
            background(self.relay, back, front)

    @staticmethod
    def relay(source, sink):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def switch(self, server):
        """Cuts all connections, with their requests in flight."""
        with self.lock:
            self.port = server.port
            for connection in self.sockets:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
            self.sockets = []


class Load:
    """Each writer creates config maps, and updates each one once."""

    def __init__(self, kube):
        self.kube, self.acked, self.failures, self.seconds, self.ended = kube, [], [], [], False
        self.threads = [background(self.write, n) for n in range(WRITERS)]

    def send(self, method, path, body):
        began = time.monotonic()
        stored = self.kube.call(method, path, body)
        self.seconds.append(time.monotonic() - began)
        self.acked.append(version_of(stored))
        return stored

    def write(self, writer):
        for serial in itertools.takewhile(lambda _: not self.ended, itertools.count()):
            name = "w%d-%d" % (writer, serial)
            try:
                made = self.send("POST", MAPS, {"metadata": {"name": name}})
                self.send("PUT", MAPS + "/" + name, dict(made, data={"a": "b"}))
            except urllib.error.HTTPError as error:
                self.failures.append(error.read())

    def phase(self, name):
        """Returns the failures since the last phase."""
        target = len(self.acked) + WRITES_PER_PHASE
        assert until(lambda: len(self.acked) >= target, 300), self.failures
        seconds, failures, self.seconds, self.failures = sorted(self.seconds), self.failures, [], []
        TAP.diag("%s: %d writes, %d failed, median %.0f ms, slowest %.0f ms" % (
            name, len(seconds), len(failures), 1000 * seconds[len(seconds) // 2], 1000 * seconds[-1]))
        return failures

    def finish(self):
        self.ended = True
        for thread in self.threads:
            thread.join()


def version_of(item):
    return item["metadata"].get("name"), int(item["metadata"].get("resourceVersion", 0))


def cache_lists(kube):
    """How often the watch caches have listed their storage."""
    with kube.open("GET", "/metrics") as page:
        return sum(int(line.split()[-1]) for line in page
                   if line.startswith(b"apiserver_watch_cache_initializations_total"))


def main():
    if kubetest.find() is None:
        sys.exit("put kube-apiserver on PATH, or set T4_KUBE_APISERVER")
    etcd = mirrortest.etcd().start()
    balancer = Balancer(etcd)
    with kubetest.ApiServer(balancer.address) as kube:
        kube.call("POST", EVENTS, {"metadata": {"name": "leased"}, "involvedObject": {"namespace": "default"}})
        watch, seen = kube.open("GET", MAPS + "?watch=1"), []
        watcher = background(lambda: [seen.append(version_of(json.loads(line)["object"])) for line in watch])
        load = Load(kube)
        load.phase("on etcd")
        lists = cache_lists(kube)
        t4 = mirrortest.Mirror(etcd.address).start()
        TAP.equal(load.phase("while the mirror starts"), [], "starting the mirror fails no request")
        balancer.switch(t4)
        load.phase("switching to the mirror")
        TAP.equal(load.phase("on the mirror"), [], "the mirror serves the API server")
        TAP.diag(pki.must(t4.command("mirror", "promote")))
        last, in_etcd = mirrortest.content(etcd.client)
        TAP.equal(mirrortest.put(etcd.client), mirrortest.FENCED, "etcd is fenced")
        etcd.kill()
        TAP.equal(load.phase("promoting"), [], "the promotion fails no request")
        load.finish()

        TAP.equal(mirrortest.content(t4.client, revision=last)[1], in_etcd, "t4 has etcd's last revision, key by key")
        stored = {kv.key.decode().rpartition("/")[2]: kv.mod_revision
                  for kv in t4.client.prefix(b"/registry/configmaps/default/").kvs}
        TAP.ok(all(stored.get(name, 0) >= version for name, version in load.acked),
               "t4 has all %d acknowledged writes" % len(load.acked))
        TAP.ok(until(lambda: dict(seen) == stored) and set(load.acked) <= set(seen) and watcher.is_alive(),
               "one open watch has seen them all")
        TAP.equal(seen, sorted(set(seen), key=lambda item: item[1]), "once each, and in order")
        TAP.equal(dict(map(version_of, kube.call("GET", MAPS)["items"])), stored, "a consistent list agrees")
        lease = t4.client.range(b"/registry/events/default/leased").kvs[0].lease
        TAP.ok(t4.client.time_to_live(lease).TTL > 0, "an event has kept its lease")
        TAP.equal(cache_lists(kube), lists, "none of the %d watch caches has listed again" % lists)
        pki.must(t4.command("restore", "--in-place", "--to-revision=%d" % last))
        TAP.ok(until(lambda: cache_lists(kube) > lists), "that count does notice a new list, after a restore")
    TAP.done()


main()
