#!/usr/bin/env python3
"""560_tls.t - TLS on the server: who is served, who is refused and why, reloading; t4 cert.

The clients here are not ours.  561_tls_client.t covers t4's commands and the file formats.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import re
import shlex
import socket
import ssl
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import etcdclient  # noqa: E402
import grpc  # noqa: E402
import pki  # noqa: E402
import t4test  # noqa: E402
from pki import aged, cert, issue, openssl, path, read, revoke, run, t4, write  # noqa: E402
from storetest import until  # noqa: E402

TAP = t4test.Tap()
HEALTHY = '{"health":"true","reason":""}'
MUTUAL = "--trusted-ca-file=" + path("ca.pem")
IS_CA = "-addext basicConstraints=CA:TRUE"
# The HTTP/2 preface, empty SETTINGS, and a PING whose payload the server echoes.
PING = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0" + b"\0\0\x08\6\0\0\0\0\0pingpong"


def context(name, alpn=(), **limits):
    made = ssl.create_default_context(cafile=path("ca.pem"))
    if name:
        made.load_cert_chain(path(name + ".pem"), path(name + ".key"))
    if alpn:
        made.set_alpn_protocols(alpn)
    for limit, value in limits.items():
        setattr(made, limit, value)
    return made


class Server(pki.T4):
    def client(self, name="client"):
        pair = (read(name + ".key"), read(name + ".pem")) if name else (None, None)
        found = etcdclient.Client(self.address)
        found.close()
        found.channel = grpc.secure_channel(
            "127.0.0.1:%d" % self.tls, grpc.ssl_channel_credentials(read("ca.pem"), *pair),
            options=t4test.CHANNEL_OPTIONS)
        return found

    def metric(self, name):
        """Fetched without a client certificate."""
        page = run("curl", "-sS", "--cacert", "ca.pem", "https://%s/metrics" % self.metrics_address)
        return int(re.search(r"^%s (\d+)" % name, page.stdout, re.M).group(1))

    def visit(self, name="client", **limits):
        """(version, cipher, certificate) of a connection that was served, or the error's text."""
        try:
            with context(name, **limits).wrap_socket(
                    socket.create_connection(("127.0.0.1", self.tls), 20),
                    server_hostname="localhost") as found:
                found.sendall(b"GET /health HTTP/1.0\r\n\r\n")
                if not found.recv(100).startswith(b"HTTP/1.1 200"):
                    return "no response"
                return found.version(), found.cipher()[0], found.getpeercert(True)
        except OSError as error:
            return str(error)

    def serves(self, name, title):
        got = self.visit(name)
        TAP.ok(isinstance(got, tuple), title, got)

    def refuses(self, name, why, title, **limits):
        got = self.visit(name, **limits)
        TAP.ok(isinstance(got, str) and why in got, title, got)


def speaks_http2(port, made):
    """Sends a PING in the same packet as the end of the handshake, and waits for its echo."""
    incoming, outgoing, heard = ssl.MemoryBIO(), ssl.MemoryBIO(), None
    session = made.wrap_bio(incoming, outgoing, server_hostname="localhost")
    with socket.create_connection(("127.0.0.1", port), 20) as plain:
        while heard is None or b"pingpong" not in heard:
            try:
                if heard is None:
                    session.write(PING)
                    heard = b""
                heard += session.read()
            except ssl.SSLWantReadError:
                plain.sendall(outgoing.read())
                if not incoming.write(plain.recv(65536)):
                    return False
            except ssl.SSLError:
                return False
    return True


def chosen(port, name=None):
    """The protocol that a client gets if it offers both."""
    with context(name, ["http/1.1", "h2"]).wrap_socket(socket.create_connection(("127.0.0.1", port), 20),
                                                       server_hostname="localhost") as found:
        return found.selected_alpn_protocol()


def served():
    with Server([MUTUAL, "--log-level=debug"]) as server:
        client, big = server.start().client(), b"v" * 1400000
        client.put(b"k", big)
        TAP.ok(client.range(b"k").kvs[0].value == big, "large values go both ways")
        watch = client.watch_stream()
        watch.create(b"w")
        watch.next()
        for version, etcdctl in t4test.etcdctl_binaries():
            pki.must(run(etcdctl, *server.flags(), "--dial-timeout=30s", "put", "w", version))
            TAP.equal(watch.next().events[0].kv.value, version.encode(),
                      "a watch sees a put by etcdctl " + version)
        TAP.equal(run("curl", "-sS", "--cacert", "ca.pem", "--cert", "client.pem", "--key",
                      "client.key", server.url + "/health").stdout, HEALTHY, "pages share the port")
        TAP.ok(server.metric("t4_tls_handshakes_total") > 0, "probes need no certificate")
        for alpn in (["h2"], ["h2", "http/1.1"], []):
            TAP.ok(speaks_http2(server.tls, context("client", alpn)), "HTTP/2 with ALPN %s" % alpn)
            TAP.ok(not speaks_http2(server.metrics_port, context(None, alpn)),
                   "but not on the address of probes")
        TAP.equal((chosen(server.tls, "client"), chosen(server.metrics_port)), ("h2", "http/1.1"),
                  "ALPN prefers h2, except on the address of probes")
        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            TAP.ok(all(pool.map(speaks_http2, [server.tls] * 200, [context("client", ["h2"])] * 200)),
                   "concurrent clients keep the data that they sent with the handshake")
        TAP.ok("https://" in run("curl", "-sS", "http://127.0.0.1:%d/" % server.tls).stdout,
               "plain text on the TLS port is told to use https")
        TAP.equal(run("curl", "-sS", "http://%s/health" % server.address).stdout, HEALTHY,
                  "an http:// address serves plain text")
        issue("twice", subject="/CN=first/CN=last")
        server.visit("twice")
        with context("client").wrap_socket(socket.create_connection(("127.0.0.1", server.tls), 20),
                                           server_hostname="localhost"):
            TAP.equal(server.stop(), 0, "the server stops despite a watch and a silent client")
        TAP.ok("client=127.0.0.1 certificate=last" in server.log(),
               "a page knows the client's address and its last common name", server.log_tail())
        client.close()


def refused():
    issue("foreign", ca=None)
    cert("--client=gone")
    revoke("gone")
    openssl("crl -in crl.pem -outform DER -out crl.der")
    with Server([MUTUAL, "--client-crl-file=" + path("crl.der")]) as server:
        server.start().serves("client", "a client of the CA is served")
        for name, why in ((None, "certificate required"), ("foreign", "unknown ca"),
                          ("gone", "certificate revoked"), ("server", "unsupported certificate")):
            server.refuses(name, why, "a refused client hears: " + why)
        TAP.ok(until(lambda: server.metric("t4_tls_refused_total") == 4), "refusals are counted")
    with Server([MUTUAL, "--client-cert-allowed-hostname=a.example, x.b.example,10.0.0.1"]) as server:
        server.start()
        for name in ("DNS:A.example", "DNS:*.b.example", "IP:10.0.0.1"):
            issue("named", "-addext subjectAltName=" + name)
            server.serves("named", name + " is an allowed name")
        for name in ("DNS:c.example", "DNS:x*.b.example", "DNS:10.0.0.1", "email:a@a.example"):
            issue("named", "-addext subjectAltName=" + name, subject="/CN=a.example")
            server.refuses("named", "bad certificate", name + " is not, whatever the common name")


def chains():
    issue("root", IS_CA + " -set_serial 1", ca=None)
    issue("middle", IS_CA, ca="root")
    issue("leaf", ca="middle")
    issue("first", "-set_serial 1", ca="root")
    revoke("first", ca="root")
    write("trusted.pem", read("middle.pem"))
    with Server(["--client-tls-ca=" + path("trusted.pem"),
                 "--client-crl-file=" + path("crl.pem")]) as server:
        server.start().serves("leaf", "an intermediate CA can be trusted without its root")
        for name in ("old", "new", "third"):
            issue(name + "-ca", IS_CA, ca=None, subject="/CN=twin")
            issue(name, "-addext authorityKeyIdentifier=none", ca=name + "-ca")
        write("trusted.pem", read("old-ca.pem") + read("new-ca.pem"))
        for name in ("old", "new"):
            server.serves(name, f"of two CAs with one name, the {name} one's client needs no key identifier")
        server.refuses("third", "alert", "the name alone is not enough")
        write("trusted.pem", read("root.pem"))
        server.refuses("leaf", "unknown ca", "the CA file is reloaded")
        write("leaf.pem", read("leaf.pem") + read("middle.pem"))
        server.serves("leaf", "a root stays valid when a client with its serial number is revoked")
        key = read("server.key")
        write("server.key", b"")
        revoke("middle", ca="root")
        server.refuses("leaf", "revoked", "revoking a CA works, even while the key file is broken")
        write("server.key", key)
        os.unlink(path("crl.pem"))
        server.refuses("leaf", "revoked", "a list that disappears stays in force")


def renewed():
    with Server() as server:
        server.start().serves(None, "without a CA, nobody needs a certificate")
        client, before = server.client(None), server.visit(None)
        client.put(b"a")
        TAP.ok("expires" not in server.log(), "a fresh certificate causes no warning")
        cert("--days=13")
        after = server.visit(None)
        TAP.ok(isinstance(after, tuple) and after != before, "the next client sees a new certificate")
        TAP.equal(round((server.metric("t4_tls_certificate_expiry_seconds") - time.time()) / 86400),
                  13, "a metric shows when it expires")
        good = read("server.pem")
        for broken in (b"", read("ca.pem"), good + read("ca.pem")[:200]):
            write("server.pem", broken)
            TAP.equal((server.visit(None), server.metric("t4_tls_reload_failed")), (after, 1),
                      "a broken file of %d bytes changes only a metric" % len(broken))
        write("server.pem", good)
        TAP.equal(server.metric("t4_tls_reload_failed"), 0, "which clears after the repair")
        TAP.equal(client.range(b"a").count, 1, "open connections go on")
        client.close()
        server.stop()
        for words in ("expires soon", "matches no certificate"):
            TAP.ok(words in server.log(), "the log says: " + words, server.log_tail())


def protocols():
    openssl("pkcs12 -export -in server.pem -inkey server.key -passout pass:secret -out server.p12")
    write("passphrase", b"secret\n")
    for option in ("--tls-min-version=TLS1.3", "--cipher-suites=TLS_AES_128_GCM_SHA256"):
        with Server([option, "--client-tls-key-password-file=" + path("passphrase")],
                    ["server.p12"]) as server:
            server.start().serves(None, "an encrypted PKCS#12 file holds certificate and key")
            server.refuses(None, "protocol version", option + " refuses TLS 1.2",
                           maximum_version=ssl.TLSVersion.TLSv1_2)
    with Server(["--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
                 "--tls-max-version=TLS1.2"]) as server:
        TAP.equal(server.start().visit(None)[:2], ("TLSv1.2", "ECDHE-ECDSA-CHACHA20-POLY1305"),
                  "version and cipher suite have Go's names")
    with Server(["--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256", "--tls-max-version=TLS1.2"]) as server:
        TAP.equal(chosen(server.start().tls), "http/1.1", "with a cipher that HTTP/2 forbids, ALPN prefers HTTP/1.1")


def wrong_settings():
    pair = "--client-tls-cert=server.pem --client-tls-key=server.key "
    address = "127.0.0.1:%d" % t4test.free_port()
    for options, words in (("--listen=https://" + address, "needs --client-tls-cert"),
                           ("--client-tls-key=x", "needs --client-tls-cert"),
                           ("--client-cert-auth", "needs --client-tls-cert"),
                           ("--client-tls-cert=server.pem", "no private key"),
                           ("--client-tls-cert=server.p12", "--client-tls-key-password-file"),
                           (pair + "--grpc-transport=core", "does not serve TLS"),
                           (pair + "--client-crl-file=crl.der", "needs --client-tls-ca"),
                           (pair + "--client-cert-allowed-hostname=a", "needs --client-tls-ca"),
                           (pair + MUTUAL + " --client-crl-file=ca.pem", "no revocation list"),
                           (pair + "--cipher-suites=FAST", "FAST is unknown"),
                           (pair + "--cipher-suites=TLS_RSA_WITH_NULL_SHA", "insecure"),
                           (pair + "--cipher-suites=X --tls-min-version=TLS1.3", "only to TLS 1.2")):
        done = t4("run", "--data-dir=data", "--metrics-addr=off", *options.split(), T4_LISTEN=address)
        TAP.ok(done.returncode != 0 and words in done.stdout, "refused: " + options.split()[-1],
               done.stdout)


def exposure():
    pair = ["--cert-file=" + path("server.pem"), "--key-file=" + path("server.key")]
    for options, advice in (([], ["t4 cert"]), (pair, ["t4 auth enable"]), (pair + [MUTUAL], [])):
        with t4test.T4(options) as server:
            server.options.append("--listen=http://%s,0.0.0.0:%d" % (server.address, t4test.free_port()))
            server.start().stop()
            TAP.equal(re.findall("WARN.*(t4 cert|t4 auth enable)", server.log()), advice,
                      "a start beyond loopback with %d TLS flags advises %s" % (len(options), advice))


def folder():
    """The guide's cluster in 020_docs.t runs with such a folder."""
    t4("cert", "--dir=folder", "--client=ann", "--client=bob")
    TAP.equal([openssl("x509 -noout -subject -in folder/%s.pem" % name).split()[-1][-3:] for name in ("ann", "bob")], ["ann", "bob"],
              "t4 cert issues several clients at once")
    for flags, address in (([], ":3379"), (["--listen=127.0.0.1:1"], "127.0.0.1:1")):
        shown = t4("run", "--client-tls-dir=folder", "--check", *flags).stdout
        TAP.ok(re.search("^listen +%s " % address, shown, re.M), "with --client-tls-dir and %s, it listens on %s" % (flags, address), shown)
    for name in ("ca.pem", "server.pem", "server.key"):
        os.rename(path("folder/" + name), path("aside"))
        done = t4("run", "--client-tls-dir=folder", "--data-dir=data", "--metrics-addr=off", "--listen=unix:socket")
        TAP.ok(done.returncode == 2 and "has no readable " + name in done.stdout, "a folder without %s is refused" % name, done.stdout)
        os.rename(path("aside"), path("folder/" + name))
    os.remove(path("folder/ca.pem"))
    TAP.equal(t4("run", "--client-tls-dir=folder", MUTUAL, "--check").returncode, 0, "unless another flag names that file")


def renewal():
    write("p12-password", b"secret\n")
    cert("--client=browser", "--p12-password-file=p12-password")
    ages = {"shop": (20, 365), "weekly": (1, 7), "just-over": (-1, 365), "new-weekly": (6, 7), "long-over": (-60, 7),
            "second": (300, 365), "locked-out": (3, 365), "browser": (3, 365)}
    for name, age in ages.items():
        aged(name, *age)
    aged("by-hand", 3, user="somebody")
    revoke("locked-out")
    issue("stranger", "-days 3", ca=None)
    TAP.ok("weekly.pem expires soon" in cert("--client=third"), "issuing one client names the others that expire")
    before = {name: read(name + ".pem") for name in (*ages, "by-hand", "stranger")}
    said = cert()
    TAP.equal([name for name, old in before.items() if read(name + ".pem") != old], ["shop", "weekly", "just-over"],
              "t4 cert renews the clients that are near their end, but revives and unprotects none")
    TAP.equal(re.findall(r"([\w-]+).pem (?:was not renewed|expires soon|has expired)", said), ["browser", "by-hand", "long-over", "new-weekly"],
              "it names the others that expire")
    TAP.equal([run("openssl", "x509", "-in", "weekly.pem", "-checkend", str(days * 86400)).returncode for days in (6, 8)], [0, 1],
              "a renewal keeps the lifetime")
    write("in-use.crt", before["shop"])
    revoke(*(name for name in os.listdir(path("")) if name.startswith("shop.pem")))
    said = run("openssl", "verify", "-CAfile", "ca.pem", "-CRLfile", "crl.pem", "-crl_check", "in-use.crt", "shop.pem").stdout
    TAP.equal(said.count("certificate revoked"), 2, "revoking NAME.pem* also covers the certificate that the client still has")


def cert_command():
    cert("--host=db.example, 10.1.2.3")
    TAP.equal(os.stat(path("server.key")).st_mode & 0o777, 0o600, "t4 cert keeps keys private")
    printed = t4("cert", "--dir=my certs", "--client=Ann Lee").stdout
    TAP.ok("--cert=my certs/Ann Lee.pem" in shlex.split(printed.split("client: ")[-1]), "its commands can be pasted", printed)
    before = read("my certs/server.key")
    os.makedirs(path("my certs/server.pem.new/in the way"))
    TAP.equal((t4("cert", "--dir=my certs", "--host=db").returncode, read("my certs/server.key") == before), (1, True),
              "a renewal that cannot write the certificate keeps the old key")
    first = read("server.pem")
    cert("--client=second")
    TAP.ok(read("server.pem") == first, "adding a client leaves the server's certificate alone")
    cert()
    names = openssl("x509 -in server.pem -noout -ext subjectAltName")
    TAP.ok(read("server.pem") != first and "DNS:db.example, IP Address:10.1.2.3" in names,
           "renewing it keeps its hosts", names)
    renewal()
    for flag in ("--host=db:3379", "--host=10.1.2", "--client=ca", "--client=../x", "--client=good --client=server"):
        TAP.ok(t4("cert", "--dir=other", *flag.split()).returncode == 2 and not os.path.exists(path("other")),
               flag + " is refused before anything is written")
    os.mkdir(path("other"))
    write("other/ca.key", b"precious")
    TAP.equal((t4("cert", "--dir=other").returncode, read("other/ca.key")), (2, b"precious"),
              "another tool's ca.key is not overwritten")


for part in (cert_command, served, refused, chains, renewed, protocols, folder, exposure, wrong_settings):
    part()
TAP.done()
