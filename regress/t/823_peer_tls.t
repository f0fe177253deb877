#!/usr/bin/env python3
"""823_peer_tls.t - a server accepts only peers with a listed key, or with a certificate of its CA.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import socket
import ssl
import struct
import sys
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import metrictest
import pki
import t4test
from clustertest import Cluster, Member, frame, retry, wait_for

tap = t4test.Tap()
PATIENT = "--election-timeout=60000"


def pair(name):
    return pki.path(name + ".pem"), pki.path(name + ".key")


def talk(server, files, frames, until_closed=False):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if files:
        context.load_cert_chain(*files)
    with socket.create_connection(tuple(server.peer.split(":")), 60) as plain:
        try:
            with context.wrap_socket(plain) as secure:
                secure.sendall(frames)
                answer = secure.recv(100)
                for _ in t4test.polls(60) if until_closed else ():
                    if not secure.recv(65536):
                        break
                return answer
        except (ssl.SSLError, ConnectionError):
            return b""


def is_answered(server, files, frames):
    return talk(server, files, frames) != b""


pki.cert()
pki.issue("stranger", ca=None)

with Cluster(PATIENT) as cluster:
    a, b = cluster.start(2)
    key, greeting = [os.path.join(b.data_dir, "peer.key")], a.hello(b.id())
    tap.equal(os.stat(key[0]).st_mode & 0o777, 0o600, "only its owner can read a server's key")
    tap.ok(is_answered(a, key, greeting), "a listed key is accepted")
    for what, files, first in [
            ("another key under a listed id", pair("stranger"), greeting),
            ("a peer without a certificate", None, greeting),
            ("a listed key under another id", key, a.hello(7)),
            ("a hello for another server", key, a.hello(b.id(), receiver=7)),
            ("an unknown protocol version", key, a.hello(b.id(), version=2)),
            ("a hello of 0.3.0", key, frame(1, greeting[5:23])),
            ("a hello of 0.4.0", key, frame(1, greeting[5:-8])),
            ("a truncated hello", key, frame(1)),
            ("a huge first frame", key, b"\xff" * 5)]:
        tap.ok(not is_answered(a, files, first), what + " is refused")
    old, upgraded = a.hello(b.id(), process=5, is_probe=False), a.hello(b.id(), process=6)
    b.stop(60)
    fleet_hello = frame(10, struct.pack("<QBBI", 2**64 - 1, 0, 9, 5))  # its newest data format is 5
    talk(a, key, old + frame(2) + fleet_hello, until_closed=True)
    tap.ok("upgrade all servers to 0.6.0 first" in a.log(), "a peer of 0.5.0 is dropped, and the log says what to do", a.log_tail())
    tap.ok(not is_answered(a, key, old) and is_answered(a, key, upgraded), "it is refused until it restarts")
    os.rename(key[0], pki.path("old.key"))
    b.start()
    tap.ok(not is_answered(a, [pki.path("old.key")], greeting), "a new key replaces the old one")


def restart(server, *options):
    server.stop(60)
    server.options += options
    server.start(wait=False)
    wait_for("the restarted server", server.is_ready)


def accepts_keys(server):
    return metrictest.total(server, "t4_peer_tls_accepts_keys")


CA = ["--peer-trusted-ca-file=" + pki.path("ca.pem"), "--peer-cert-file=" + pair("server")[0],
      "--peer-key-file=" + pair("server")[1]]
with Cluster(PATIENT) as cluster:
    a, b = cluster.start(2)
    key, greeting = [shutil.copy(Path(b.data_dir, "peer.key"), pki.path("old.key"))], a.hello(b.id())
    restart(a, *CA)
    tap.ok(retry(a.client.put, b"k") and retry(b.client.put, b"k") and accepts_keys(a),
           "the first server with a CA rejoins, and says that it still accepts keys")
    tap.ok("peer_ca_pending" in pki.t4("doctor", "--endpoints=" + a.address, "--command-timeout=60s").stdout, "so does t4 doctor")
    tap.ok(is_answered(a, key, greeting) and not is_answered(a, pair("stranger"), greeting), "but only listed ones")
    with_key = {path: path.read_bytes() for path in (Path(cluster.store.path, "servers"), Path(a.data_dir, "servers"))}
    restart(b, *CA)
    wait_for("the end of the change", lambda: not accepts_keys(a) and not accepts_keys(b))
    b.stop(60)
    a.stop(60)
    for path, text in with_key.items():
        path.write_bytes(text)
    a.start(wait=False)
    wait_for("the start", lambda: "t4_peer_tls" in a.page("/metrics")[1])
    tap.ok(not accepts_keys(a) and not is_answered(a, key, greeting),
           "after the change, a key that is listed again is refused, even after a restart")

with Cluster(PATIENT, *CA) as cluster:
    a, b = cluster.start(2)
    greeting = a.hello(b.id())
    tap.ok(b.client.put(b"k") and is_answered(a, pair("server"), greeting), "a CA replaces the listed keys")
    tap.ok(not is_answered(a, pair("stranger"), greeting), "a certificate of another CA is refused")
    tap.ok(not is_answered(a, pair("client"), greeting), "a client certificate of the same CA is refused")
    b.stop(60)
    shutil.copy(key[0], Path(b.data_dir, "peer.key"))
    b.start()
    tap.ok("accepts listed peer keys" not in b.log() and not Path(b.data_dir, "peer.key").exists(),
           "a key that an earlier change has left behind begins no new one")


class AsEtcd(Member):
    def argv(self):
        program, _, *flags = t4test.T4.argv(self)
        url = "https://" + self.peer
        return [program, "etcd", *flags, "--listen-peer-urls=" + url, "--initial-advertise-peer-urls=" + url,
                f"--initial-cluster={self.name}={url}"]


def is_greeted(server, name):
    """Listens in the place of a stopped server.  Does the other one go on after it has seen this certificate?"""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*pair(name))
    host, port = server.peer.split(":")
    with socket.create_server((host, int(port))) as listener:
        listener.settimeout(60)
        try:
            with context.wrap_socket(listener.accept()[0], server_side=True) as secure:
                return secure.recv(1) != b""
        except (ssl.SSLError, ConnectionError):
            return False


BOTH = "-addext extendedKeyUsage=serverAuth,clientAuth "
for name, extensions in {"here": BOTH + "-addext subjectAltName=IP:127.0.0.1", "named": BOTH + "-addext subjectAltName=DNS:localhost",
                         "nowhere": BOTH, "elsewhere": BOTH + "-addext subjectAltName=IP:127.0.0.2",
                         "only-server": "-addext extendedKeyUsage=serverAuth -addext subjectAltName=IP:127.0.0.1"}.items():
    pki.issue(name, extensions)
with Cluster(PATIENT, CA[0], "--peer-cert-file=" + pair("here")[0], "--peer-key-file=" + pair("here")[1]) as cluster:
    a, b = cluster.start(2)
    greeting = a.hello(b.id())
    b.stop()
    a.stop()
    a.__class__ = AsEtcd
    a.start()
    tap.equal([name for name in ("here", "named", "nowhere", "elsewhere", "only-server") if is_answered(a, pair(name), greeting)],
              ["here", "named", "nowhere"], "t4 etcd, like etcd, admits a client's certificate from the hosts that it names, if any")
    tap.equal([name for name in ("here", "nowhere", "elsewhere") if is_greeted(b, name)], ["here"], "and a peer that it dials must have that name")
    a.stop()
    a.options.append("--peer-skip-client-san-verification")
    tap.ok(is_answered(a.start(), pair("elsewhere"), greeting), "etcd's flag turns the first check off")


def days_left(server):
    is_answered(server, None, b"")  # a handshake rereads the files
    return round((metrictest.total(server, "t4_peer_tls_certificate_expiry_seconds") - time.time()) / 86400)


pki.issue("brief", "-days 2")
with Cluster("--peer-tls-ca=" + pki.path("ca.pem"),
             "--peer-tls-cert=" + pair("brief")[0], "--peer-tls-key=" + pair("brief")[1]) as cluster:
    a, = cluster.start(1)
    tap.ok("WARN the peer certificate expires soon" in a.log(), "a certificate near its end causes a warning", a.log())
    tap.equal(days_left(a), 2, "a metric has its date")
    pki.write("brief.pem", b"half a file")
    wait_for("the failure", lambda: days_left(a) == 2 and metrictest.total(a, "t4_peer_tls_reload_failed"))
    pki.issue("brief", "-days 90")
    wait_for("the new date", lambda: days_left(a) == 90 and not metrictest.total(a, "t4_peer_tls_reload_failed"))
    tap.equal((a.log().count("expires soon"), a.log().count("cannot reload")), (1, 1),
              "the metrics follow a renewal, and no warning repeats")
tap.done()
