#!/usr/bin/env python3
"""917_listeners.t - with the same flags, t4 etcd opens no more than a real etcd.

Both start in turn on the same loopback addresses.  Each caller tries each way in at each socket, with
users off and on.  etcd's answers are the only expectations.  T4_EXHAUSTIVE=1 tries all set-ups.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import itertools
import json
import os
import re
import shutil
import ssl
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import doors
import pki
import t4test
from clustertest import wait_for
from doors import Caller, Door
from etcdclient import api

tap = t4test.Tap()
ETCD = os.path.join(t4test.ETCD_DIR, "etcd")
if not os.path.exists(ETCD):
    tap.skip_all("needs the etcd of regress/etcd/build")

BOTH = "-addext extendedKeyUsage=serverAuth,clientAuth"
HERE = " -addext subjectAltName=IP:127.0.0.1,DNS:localhost"
for ca in "ca", "other-ca":
    pki.issue(ca, "-addext basicConstraints=critical,CA:true", ca=None)
pki.issue("server", BOTH + HERE)
pki.issue("good", BOTH + HERE, subject="/CN=root")
pki.issue("revoked", BOTH + HERE, subject="/CN=root")
pki.issue("foreign", BOTH + HERE, subject="/CN=root", ca="other-ca")
pki.issue("stranger", BOTH)
pki.issue("nameless", BOTH, subject="/O=nobody")
pki.issue("elsewhere", BOTH + " -addext subjectAltName=IP:192.0.2.1")
pki.revoke("revoked")
# etcd reads only a list of version 2 in DER, and refuses every certificate otherwise.
pki.write("ca.cnf", pki.read("ca.cnf") + b"crl_extensions=list\n[list]\nauthorityKeyIdentifier=keyid\n")
pki.openssl("ca -config ca.cnf -cert ca.pem -keyfile ca.key -gencrl -crldays 9 -out crl.pem")
pki.openssl("crl -in crl.pem -outform DER -out crl.der")
PLAIN, GOOD = Caller("plain text"), Caller("root's certificate", "good")
STRANGER, NAMELESS = Caller("a certificate of no user or host", "stranger"), Caller("a certificate without a name", "nameless")
CALLERS = [PLAIN, GOOD, Caller("plain text for another host", host="other.example"), Caller("no certificate", ""),
           Caller("another CA's certificate", "foreign"), Caller("a revoked certificate", "revoked"),
           STRANGER, Caller("another host's certificate", "elsewhere"),
           Caller("TLS 1.2", "stranger", ssl.TLSVersion.TLSv1_2)]
# Enough for a caller who differs from another one only in being let in or not.
ONE_OF_EACH = {*doors.READS, "/t4.v1.Server/Describe", "/health", "/version", "/status", "/ui/", "/t4/v1/keys/marked-key"}

# ---- the set-ups ------------------------------------------------------------------------------

PORTS = collections.defaultdict(t4test.free_port)
PAIR = {"cert-file": "server.pem", "key-file": "server.key"}
CA = {**PAIR, "trusted-ca-file": "ca.pem"}
AUTH = {**CA, "client-cert-auth": True}
TLS = {"none": {}, "auto": {"auto-tls": True}, "certificate": PAIR, "CA": CA, "CA and names": AUTH,
       "system's CAs": {**PAIR, "client-cert-auth": True}, "revocations": {**AUTH, "client-crl-file": "crl.der"},
       "allowed host": {**AUTH, "client-cert-allowed-hostname": "localhost"}, "TLS 1.3": {**CA, "tls-min-version": "TLS1.3"}}
PEER_TLS = {"none": {}, "auto": {"auto-tls": True}, "certificate": PAIR, "CA": CA, "CA and names": AUTH,
            "allowed name": {**AUTH, "cert-allowed-cn": "server"}, "allowed host": {**AUTH, "cert-allowed-hostname": "localhost"},
            "revocations": {**AUTH, "crl-file": "crl.der"}, "any host": {**AUTH, "skip-client-san-verification": True}}
EXTRAS = {"none": {}, "pprof": {"enable-pprof": True}, "host names": {"host-whitelist": "localhost"}}
SOURCES = ["flags", "variables", "file"]
Setup = collections.namedtuple("Setup", "tls split gateway source peer extra")


def urls(role, has_tls):
    """One address for each scheme."""
    found = ["http://127.0.0.1:%d" % PORTS[role, "http"], "unix://%s:0" % role]
    if has_tls:
        found.append("https://127.0.0.1:%d" % PORTS[role, "https"])
    return ",".join(found)


def flags_of(setup):
    peer = "%s://127.0.0.1:%d" % ("http" if setup.peer == "none" else "https", PORTS["peer", ""])
    has_tls = setup.tls != "none"
    return {"name": "one", "data-dir": "data", "log-level": "error", "bcrypt-cost": 4, "heartbeat-interval": 10, "election-timeout": 200,
            "listen-client-urls": urls("client", has_tls), "advertise-client-urls": urls("client", has_tls),
            "listen-metrics-urls": urls("metrics", has_tls), **({"listen-client-http-urls": urls("http", has_tls)} if setup.split else {}),
            "listen-peer-urls": peer, "initial-advertise-peer-urls": peer, "initial-cluster": "one=" + peer,
            "enable-grpc-gateway": setup.gateway, **TLS[setup.tls], **EXTRAS[setup.extra],
            **{"peer-" + name: value for name, value in PEER_TLS[setup.peer].items()}}


def as_file(flags):
    """etcd's file has sections for TLS, and no place for a revocation list."""
    content = collections.defaultdict(dict)
    for flag, value in flags.items():
        name = flag.removeprefix("peer-")
        section = content["client-transport-security" if name == flag else "peer-transport-security"]
        if "allowed-" in name:
            section[name[name.index("allowed-"):]] = [value]
        elif name in [*AUTH, "auto-tls", "skip-client-san-verification"]:
            section[name] = value
        else:
            content[flag] = value
    return json.dumps({name: value for name, value in content.items() if value != {}}).encode()


def setups():
    if not os.environ.get("T4_EXHAUSTIVE"):
        return [Setup("revocations", True, True, "flags", "CA and names", "pprof"), Setup("none", True, False, "variables", "auto", "none"),
                Setup("none", False, True, "file", "none", "host names"), Setup("auto", False, True, "flags", "none", "none")]
    # The peers' flags concern another listener than the clients'.  Sources and extras take turns, and each meets every value of the rest.
    return [*(Setup(tls, split, gateway, SOURCES[(i + j) % 3], "none", list(EXTRAS)[(i + i // 3 + 2 * j) % 3])
              for i, tls in enumerate(TLS) for j, (split, gateway) in enumerate(itertools.product((False, True), repeat=2))),
            *(Setup("none", False, True, source, peer, "none") for peer, source in itertools.product(list(PEER_TLS)[1:], SOURCES))]


# ---- one server -------------------------------------------------------------------------------

class Server(t4test.Server):
    def __init__(self, program, setup):
        super().__init__(environment={"SSL_CERT_FILE": pki.path("ca.pem"), "T4_PLUGIN_DIR": os.environ["T4_PLUGIN_DIR"]})
        self.program, self.is_t4 = program, program != [ETCD]
        flags = flags_of(setup)
        texts = {name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in flags.items()}
        if setup.source == "flags":
            self.options = ["--%s=%s" % pair for pair in texts.items()]
        elif setup.source == "variables":
            self.environment.update({"ETCD_" + name.upper().replace("-", "_"): text for name, text in texts.items()})
        else:
            pki.write("config", as_file(flags))
            self.options = ["--config-file=config"]
        for folder in "data", doors.BUCKET:
            shutil.rmtree(pki.path(folder), ignore_errors=True)
        os.mkdir(pki.path(doors.BUCKET))

    def argv(self):
        own = ["--object-store=file://" + pki.path(doors.BUCKET), "--segment-size=1MiB"] * self.is_t4
        return ["env", "-C", pki.FOLDER, *self.program, *self.options, *own]

    @staticmethod
    def call(name, request):
        path = "/etcdserverpb." + name
        return Door(("127.0.0.1", PORTS["client", "http"]), PLAIN).over_http2({path: request.SerializeToString()}).get(path)

    def serves(self):
        """False if it refuses the flags."""
        def is_ready():
            try:
                return (self.call("KV/Put", api.PutRequest(key=doors.KEY, value=doors.VALUE)) and
                        Door("metrics:0", PLAIN).over_http1({"/readyz": None}).get("/readyz", doors.FAILED) != doors.FAILED)
            except FileNotFoundError:
                return False

        self.start(wait=False)
        wait_for("the server", lambda: not self.running() or is_ready())
        return self.running()

    def add_users(self):
        """Returns root's token."""
        self.call("Auth/UserAdd", api.AuthUserAddRequest(name="root", password="word"))
        self.call("Auth/RoleAdd", api.AuthRoleAddRequest(name="root"))
        self.call("Auth/UserGrantRole", api.AuthUserGrantRoleRequest(user="root", role="root"))
        self.call("Auth/AuthEnable", api.AuthEnableRequest())
        return api.AuthenticateResponse.FromString(self.call("Auth/Authenticate", api.AuthenticateRequest(name="root", password="word"))).token

    def ways(self, door, is_thorough):
        """etcd has the same pages in both versions of HTTP.  t4 has two transports, so both are tried."""
        if door.address == ("127.0.0.1", PORTS["peer", ""]):
            found = door.over_http1({"/version": None, **doors.OWN_PAGES, **doors.GATEWAY})
            if self.is_t4:
                found.update(door.over_http2({**doors.CALLS, **doors.OWN_CALLS}))
            is_admitted = door.passes_handshake() if self.is_t4 else found.pop("/version", None)
            return {**found, **({"admission": b""} if is_admitted else {})}
        calls = {**doors.CALLS, **(doors.OWN_CALLS if self.is_t4 else {})}
        requests = {**doors.GATEWAY, **doors.PAGES, **(doors.OWN_PAGES if self.is_t4 else {})}
        if not is_thorough:
            calls, requests = ({way: body for way, body in ways.items() if way in ONE_OF_EACH} for ways in (calls, requests))
        again = {way: body for way, body in requests.items() if way in ONE_OF_EACH and self.is_t4}
        return {**door.over_http2(calls, again), **door.over_http1(requests)}

    def survey(self, ours=None):
        """Returns its sockets, and {(socket, caller, users): {way: answer}}.  etcd is spared the bad callers that t4 has refused."""
        sockets, found = doors.sockets(self.process.pid), {}

        def visit(users, callers, thorough, token=None):
            for address, caller in itertools.product(sockets, callers):
                place = address, caller.name, users
                if caller in (PLAIN, GOOD) or (ours.get(place) if ours else caller.certificate is None or not is_plain(address)):
                    found[place] = self.ways(Door(address, caller, token), caller in thorough)

        visit("no users", CALLERS, (PLAIN, GOOD))
        token = self.add_users()
        visit("users", (PLAIN, GOOD, STRANGER), (PLAIN, STRANGER))
        visit("root's token", (PLAIN, GOOD, NAMELESS), (), token)
        return sockets, found


# ---- comparing --------------------------------------------------------------------------------

def name_of(address):
    return next((" ".join(name).strip() for name, port in PORTS.items() if address == ("127.0.0.1", port)), str(address))


def is_plain(address):
    """If it refuses the best certificate, it is not worth trying the others."""
    return name_of(address).endswith((" http", ":0"))


def is_documented(address, caller):
    """etcd compares a certificate's hosts with the caller's address.  For peers, t4 does so only after the handshake (823_peer_tls.t)."""
    return caller == "another host's certificate" and name_of(address) in ("peer", "metrics https")


def compare(setup):
    title = ", ".join("%s: %s" % pair for pair in setup._asdict().items())
    with Server([t4test.T4.binary, "etcd"], setup) as t4:
        if not t4.serves():
            tap.ok(t4.process.returncode == 2 and re.search("does not support --|needs --peer-trusted-ca-file", t4.log()),
                   title + ": t4 refuses the flags", t4.log())
            return
        our_sockets, ours = t4.survey()
    with Server([ETCD], setup) as etcd:
        if not etcd.serves():
            tap.ok(os.environ.get("T4_EXHAUSTIVE"), title + ": etcd refuses the flags", etcd.log())
            tap.diag(etcd.log_tail(1)[:300])
            return
        their_sockets, theirs = etcd.survey(ours)
    more, less = collections.defaultdict(set), collections.defaultdict(set)
    for place, ways in ours.items():
        address, caller, users = place
        given, who = theirs.get(place, {}), "%s (%s)" % (caller, users)
        if name_of(address) == "peer":  # etcd's address without TLS admits anybody
            given = {**given, **theirs.get((address, PLAIN.name, users), {})}
        for way, answer in ways.items():
            if way not in {**given, **doors.OWN_CALLS, **doors.OWN_PAGES} and not is_documented(address, caller):
                more[name_of(address), way].add(who)
            for secret in doors.secrets_in(answer) if not doors.READS & set(given) else ():
                more[name_of(address), "%s in %s" % (secret, way)].add(who)
        if caller in (PLAIN.name, GOOD.name) and name_of(address) != "peer":
            for way in {way for way in given if given[way] != doors.FAILED} - set(ways) - {"/debug/pprof/cmdline"}:
                less[name_of(address), way].add(who)

    def lines(found):
        return ["%s: %s: %s" % (*what, "; ".join(sorted(who))) for what, who in sorted(found.items())]

    tap.equal(our_sockets, their_sockets, title + ": the same sockets")
    tap.ok(not lines(more), "... t4 gives nothing that etcd refuses", *lines(more))
    tap.ok(not lines(less), "... and all that etcd gives to a proper client", *lines(less))
    own = ours[("127.0.0.1", PORTS["client", "http"]), PLAIN.name, "root's token"]
    tap.equal([doors.secrets_in(own.get(way, b"")) for way in ("/t4/v1/keys/marked-key", "/status")] + ["/ui/" in own, "/t4.v1.Server/Describe" in own],
              [["keys"], ["the store's URL"], True, True], "... and its own ways are open where gRPC is")


for each in setups():
    compare(each)
tap.done()
