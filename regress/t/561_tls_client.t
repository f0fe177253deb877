#!/usr/bin/env python3
"""561_tls_client.t - t4's commands and the load client over TLS, against t4 and etcd.

The server reads its files with the same code, so the formats are tested here for both.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import re
import socket
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import pki  # noqa: E402
import t4test  # noqa: E402
from pki import cert, identity, issue, openssl, path, read, t4, write  # noqa: E402
from running import Running  # noqa: E402

TAP = t4test.Tap()
MUTUAL = "--trusted-ca-file=" + path("ca.pem")
VALUE = "^k\nv\n$"


def expect(title, done, status, pattern=""):
    TAP.ok(done.returncode == status and re.search(pattern, done.stdout, re.S), title,
           done.returncode, done.stdout[:1000])


def commands(server):
    flags, say, big = server.flags(), server.name + ": ", "v" * 1400000
    for line, pattern in (("put k v", "^OK"), ("get k", VALUE), ("endpoint health", "is healthy"),
                          ("snapshot save file.db", "saved"), ("inspect history k", "v")):
        expect(say + line, t4(*line.split(), *flags), 0, pattern)
    t4("put", "big", *flags, stdin=big)
    TAP.ok(t4("get", "big", *flags).stdout == "big\n%s\n" % big, say + "large values go both ways")
    for name, pattern in ((None, "certificate required.*--cert and --key"),
                          ("foreign", "unknown CA.*that the server trusts")):
        for line in ("get k", "watch k", "status"):
            expect("%s%s hears why %s is refused" % (say, line, name or "no certificate"),
                   t4(*line.split(), *server.flags(name)), 1, pattern)
    expect(say + "a refused client is not healthy", t4("endpoint", "health", *server.flags(None)),
           1, "unhealthy.*certificate required")
    expect(say + "plain text on the TLS port",
           t4("get", "k", "--endpoints=127.0.0.1:%d" % server.tls), 1, "connect with https://")
    expect(say + "TLS on the plain port",
           t4("get", "k", *flags, "--endpoints=" + server.address), 1, "connect with http://")


def flags_and_variables(server):
    bare = "localhost:%d" % server.tls
    for prefix in ("T4_", "ETCDCTL_"):
        expect(prefix + "variables turn on TLS for host:port",
               t4("get", "k", **{prefix + "ENDPOINTS": bare, prefix + "CACERT": "ca.pem",
                                 prefix + "CERT": "client.pem", prefix + "KEY": "client.key"}), 0, VALUE)
    expect("http:// stays plain",
           t4("get", "k", *server.flags(), "--endpoints=http://" + server.address), 0,
           "do not use TLS\nk\nv\n$")
    get = ["get", "k", "--endpoints=" + bare, *identity("client")]
    expect("an unknown server is not trusted", t4(*get), 1, "cannot verify.*--cacert")
    expect("unless the system trusts it", t4(*get, SSL_CERT_FILE="ca.pem"), 0, VALUE)
    expect("--cacert replaces the system's CAs",
           t4(*get, "--cacert=foreign.pem", SSL_CERT_FILE="ca.pem"), 1, "cannot verify")
    expect("--insecure-skip-tls-verify", t4(*get, "--insecure-skip-tls-verify"), 0, VALUE)
    alone = ["get", "k", "--endpoints=" + bare]
    expect("--cert finds the key and the CA beside it", t4(*alone, "--cert=client.pem"), 0, VALUE)
    expect("--cacert overrides that CA", t4(*alone, "--cert=client.pem", "--cacert=foreign.pem"), 1, "cannot verify")
    os.mkdir(path("part"))
    for name in ("client.pem", "client.key"):
        write("part/" + name, read(name))
    expect("a folder without ca.pem does not fall back to the system's CAs",
           t4(*alone, "--cert=part/client.pem", SSL_CERT_FILE="ca.pem"), 2, "part/ca.pem")
    write("part/client.pem", read("client.pem") + read("client.key"))
    write("part/ca.pem", read("foreign.pem"))
    expect("a certificate that contains its key ignores the files beside it",
           t4(*alone, "--cert=part/client.pem", SSL_CERT_FILE="ca.pem"), 0, VALUE)
    expect("t4 status", t4("status", *server.flags()), 0, "leading")
    expect("t4 status on the address of probes",
           t4("status", "--cacert=ca.pem", "--endpoints=https://%s/" % server.metrics_address), 0, "leading")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        there = "--endpoints=127.0.0.1:%d" % silent.getsockname()[1]
        expect("a handshake times out",
               t4("get", "k", there, "--cacert=ca.pem", "--command-timeout=100ms"), 1, "timed out")
    expect("the next endpoint is tried", t4("get", "k", *server.flags(), "--dial-timeout=30s",
                                            "--endpoints=%s,%s" % (server.address, bare)), 0, VALUE)
    issue("server", "-addext subjectAltName=IP:127.0.0.2", subject="/CN=localhost")
    for endpoint in (bare, server.url):
        expect("a certificate for another host is not trusted",
               t4("get", "k", *server.flags(), "--endpoints=" + endpoint), 1, "mismatch.*--host")
    cert("--host=localhost")


def formats(server):
    def get(options):
        return t4("get", "k", *server.flags(None), *options.split())

    whole = (read("ca.pem") + b"My key:\n" + read("client.key") + read("client.pem")).decode()
    for title, content in t4test.saved_forms(whole) + [
            ("indentation", whole.replace("\n", " \n\n\t  ").encode()),
            ("one line", whole.replace("\n", " ").encode()),
            ("JSON escapes", json.dumps(whole).encode()),
            ("base64 around it", base64.b64encode(whole.encode()))]:
        write("any", content)
        expect("one PEM file with " + title, get("--cert=any --cacert=any"), 0, VALUE)
    write("passphrase", "secret\r\n".encode("utf-8-sig"))
    p12 = "pkcs12 -export -in client.pem -inkey client.key -certfile ca.pem -passout pass:"
    key, own = "--cert=client.pem --key=any", " --cert=client.pem --key=client.key"
    for command, options in (("x509 -in client.pem -outform DER", "--cert=any --key=client.key"),
                             ("x509 -in ca.pem -text -addtrust serverAuth", "--cacert=any" + own),
                             ("crl2pkcs7 -nocrl -certfile ca.pem", "--cacert=any" + own),
                             ("pkey -in client.key -outform DER", key), ("ec -in client.key", key),
                             ("pkey -in client.key -aes256 -passout pass:secret", key),
                             ("ec -in client.key -aes128 -passout pass:secret", key),
                             (p12, "--cert=any --cacert=any"), (p12 + "secret", "--cert=any"),
                             (p12 + "secret -legacy", "--cert=any")):
        openssl(command + " -out any")
        if "secret" in command:
            expect("a wrong passphrase", get(options + " --key-password-file=ca.pem"), 2, "is wrong")
            options += " --key-password-file=passphrase"
        expect("openssl " + command, get(options), 0, VALUE)
    for kind in ("rsa:2048", "ed25519", "ec -pkeyopt group:P-521"):
        issue("other", key=kind)
        expect("a key of type " + kind, get("--cert=other.pem --key=other.key"), 0, VALUE)
    write("cut", read("ca.pem") + read("client.pem")[:300])
    write("comment", b"# " + read("ca.pem"))
    write("jks", b"\xfe\xed\xfe\xed\0\0\0\2")
    for options, pattern in (("--cacert=cut", "block 2 is damaged"), ("--cacert=jks", "keytool"),
                             ("--cacert=comment", "no certificate"), ("--cacert=.", "directory"),
                             ("--cert=any", "--key-password-file"), ("--key=client.key", "needs --cert"),
                             ("--cert=client.key --key=client.pem", "swapped"),
                             ("--cert=client.pem --key=ca.key", "matches no certificate")):
        expect("refused: " + options, get(options), 2, pattern)
    expect("a key in place of a path is not repeated",
           t4("get", "k", *server.flags(None), "--cert=client.pem", T4_KEY=read("client.key").decode()),
           2, "^t4 get: --key takes the path of a file, not its content\n$")


def load_client(server):
    bench = [os.path.join(t4test.BUILD_DIR, "contrib", "bench", "t4-bench"), "--cacert=ca.pem",
             "--operations=100", "--watchers=4", "--watch-connections=2", "--leases=64", "--prefix=b"]
    for mode in ("par-put", "watch", "keepalive"):
        expect("t4-bench " + mode, pki.run(*bench, *identity("client"), mode, server.url), 0)
    done = pki.run(*bench, "par-put", server.url)
    TAP.ok(done.returncode != 0 and "certificate required" in done.stdout,
           "t4-bench hears why it is refused", done.stdout)


def reconnect(server):
    watch = Running([t4test.T4.binary, "watch", "k", "--rev=1", *server.flags()], pki.ENVIRONMENT)
    try:
        watch.take(3)
        server.restart(crash=False)
        t4("put", "k", "again", *server.flags())
        TAP.equal(watch.take(3), ["PUT", "k", "again"], "a watch resumes after a restart")
        pki.revoke("client")
        cert("--client=client")
        server.restart()
        t4("put", "k", "renewed", *server.flags())
        TAP.equal(watch.take(3), ["PUT", "k", "renewed"], "it reconnects with a renewed certificate")
        key = read("client.key")
        write("client.key", b"")
        pki.revoke("client")
        server.restart()
        said = watch.take(1, True, lambda lines: sum("certificate revoked" in line for line in lines))
        TAP.ok("revoked" in said[-1] and watch.process.wait(30) == 1,
               "it keeps that one while the key file is broken, and ends once it is revoked", *said)
        write("client.key", key)
    finally:
        watch.process.kill()


def main():
    cert()
    issue("foreign", ca=None)
    pki.revoke()
    with pki.T4([MUTUAL, "--client-crl-file=" + path("crl.pem")]) as server:
        server.start()
        for part in (commands, flags_and_variables, formats, load_client, reconnect):
            part(server)
    if os.path.exists(os.path.join(t4test.ETCD_DIR, "etcd")):
        with pki.Etcd([MUTUAL]) as server:
            commands(server.start())
    else:
        TAP.skip("no etcd was built")
    TAP.done()


main()
