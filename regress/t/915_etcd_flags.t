#!/usr/bin/env python3
"""915_etcd_flags.t - t4 etcd reads etcd's flags, variables and configuration file.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import subprocess
import sys

import yaml

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from stackedtest import COMMANDS, ETCD, RECORDS

tap = t4test.Tap()
FLAGS = dict(line.split() for line in (RECORDS / "etcd-flags.txt").read_text().splitlines())
OUR_NAMES = {row[4].lstrip("-"): row[0][2:] for row in (line.split("\t") for line in pki.t4("help", "--table", "run").stdout.splitlines())}
STORE = "--object-store=file:///bucket"
# t4 must not drop these: each would weaken security, or misplace or replace data.
REFUSED = """wal-dir peer-cert-allowed-cn peer-cert-allowed-hostname peer-crl-file discovery
    discovery-srv discovery-endpoints discovery-token enable-v2 experimental-enable-v2v3 proxy""".split()
VALUES = {"auto-compaction-mode": "revision", "auto-compaction-retention": "77", "log-level": "warn", "log-format": "json",
          "metrics": "extensive", "tls-min-version": "TLS1.2", "tls-max-version": "TLS1.3", "max-learners": "3",
          "initial-cluster-state": "existing", "max-concurrent-streams": "78", "bcrypt-cost": "12"}
CONFIG = """# As etcd's sample, with empty values.
name: one
data-dir: /data
wal-dir:
discovery: ~
proxy: 'off'
force-new-cluster: false
log-outputs: [stderr]
watch-progress-notify-interval: 5.0e+9
grpc-keepalive-timeout: 0
listen-client-urls: https://10.0.0.1:2379
listen-peer-urls: https://127.0.0.1:2380,https://10.0.0.1:2380
cipher-suites:
  - A
  - B
client-transport-security: &tls
  cert-file: /server.crt
  trusted-ca-file: /ca.crt
  client-cert-auth: true
  auto-tls: false
peer-transport-security:
  <<: *tls
  key-file: /peer.key
  allowed-cn:
"""
# Each of etcd's settings here shows in its log.  The first of several merged mappings wins.
YAML_FORMS = """
x-first: &first {name: first, max-learners: 0b11, max-concurrent-streams: 1}
x-second: &second
  name: second
  max-request-bytes: 0x20_0000
  client-transport-security: {cert-file: /absent}
  deeper: [{a: [b]}]
<<: [*first, *second]
client-transport-security: {}
max-concurrent-streams: 0100
quota-backend-bytes: 8_589_934_592
"""


def dry_run(*words, **variables):
    return pki.run(ETCD, "--dry-run", *words, **variables)


def settings(*words, **variables):
    text = pki.must(dry_run(*words, **variables))
    return dict(re.findall(r" --([\w-]+)=(\S*)", " ".join(re.findall("^(?:settings|first start):.*", text, re.M))))


def t4_only_names(text):
    """Returns t4's own flags in a message, where etcd has one with the same meaning."""
    return set(re.findall(r"--[\w-]+", text)) & {"--" + ours for theirs, ours in OUR_NAMES.items() if theirs}


def value_of(flag):
    flag, kind = flag.removeprefix("experimental-"), FLAGS[flag]
    number = 2000 + list(FLAGS).index(flag) if flag in FLAGS else 1
    return VALUES.get(flag) or ("https://127.0.0.1:%d" % number if flag.endswith("-urls") else
                                {"Bool": "true", "Duration": "%ds" % number}.get(kind, str(number)))


def words_of(flag):
    """The value is a word of its own, so t4 must know which flags are switches."""
    return ["--" + flag] + [value_of(flag)] * (FLAGS[flag] != "Bool")


def each_flag():
    built = pki.run(os.path.join(t4test.ETCD_DIR, "etcd"), "--help").stdout
    tap.equal(set(re.findall(r"^  --([\w-]+)", built, re.M)) - set(FLAGS), set(), "the record has all flags of the real etcd")
    ours = {**OUR_NAMES, "listen-client-http-urls": "listen"}
    accepted = [flag for flag in FLAGS if flag not in [*REFUSED, "version", "config-file", "force-new-cluster"]]
    for is_old in (False, True):
        flags = [flag for flag in accepted if flag.startswith("experimental-") == is_old]
        words = [STORE, *(word for flag in flags for word in words_of(flag))]
        found, ignored = settings(*words), dict(re.findall(r"^ignored: --(\S+): (.+)", dry_run(*words).stdout, re.M))
        for flag in flags:
            name = flag.removeprefix("experimental-")
            value = found.get(ours.get(name, name), "")
            is_mapped = value_of(flag) in value.split(",") or (name == "distributed-tracing-address" and value != "")
            tap.ok(is_mapped != (name in ignored), "--%s is %s" % (flag, "ignored: " + ignored[name] if name in ignored else "mapped"))
        tap.equal(settings(STORE, **{"ETCD_" + flag.upper().replace("-", "_"): value_of(flag) for flag in flags}), found,
                  "their variables have the same effect")
    for flag in REFUSED:
        done = dry_run(*words_of(flag))
        tap.ok(done.returncode == 2 and re.search("does not support --%s\n  \\w" % flag.removeprefix("experimental-"), done.stdout),
               "--%s is refused, with t4's way" % flag, done.stdout)
    tap.equal(settings(*("--%s=%s" % (flag, "false" * (FLAGS[flag] == "Bool")) for flag in REFUSED)), settings(), "unless it is off")
    tap.ok(pki.run(ETCD, "--version").stdout.startswith("etcd Version: 3."), "--version begins as etcd's")


def rules():
    for name, command in COMMANDS.items():
        for more in ([], [STORE]):
            text = pki.must(dry_run(*command.split()[1:], *more))
            tap.ok("WARN" not in text and "--watch-progress-notify-interval=5s" in text and ("--elections=majority" in text) == bool(more),
                   "the command of %s, %s a bucket" % (name, "with" if more else "without"), text)
    tap.equal(settings(), {"data-dir": "default.etcd", "listen": "http://localhost:2379", "node-id": "default",
                           "metrics-addr": "off", "initial-cluster-state": "new"}, "the defaults are etcd's")
    tap.equal(settings("--listen-metrics-urls=http://127.0.0.1:1", "--listen-metrics-urls=")["metrics-addr"], "off",
              "as in etcd, an empty flag takes an earlier address for metrics back")
    found = settings("-name", "flag", ETCD_NAME="etcd", ETCD_DATA_DIR="etcd", T4_DATA_DIR="t4", T4_ELECTIONS="lock", T4_S3_BUCKET="b")
    tap.equal([found[name] for name in ("node-id", "data-dir", "elections", "peer-listen")], ["flag", "etcd", "lock", "http://localhost:2380"],
              "a flag beats ETCD_*, which beats T4_*, which beats the default")
    found = settings(STORE, "--mirror=https://etcd:2379", "--cert-file=c", "--key-file=k", "--trusted-ca-file=ca")
    tap.equal([found.get(name) for name in ("mirror-cert", "mirror-key", "mirror-cacert")], ["c", "k", "ca"],
              "a mirror shows etcd its own certificate")
    text = pki.must(dry_run("--feature-gates=LeaseCheckpoint=true,Odd=true", ETCD_S3_BUCKET="b", ETCD_SERVICE_HOST="h", ETCD_PORT="tcp://h:1"))
    tap.equal(re.findall(r"WARN.*(?:variable|gate) (\w+)", text), ["ETCD_S3_BUCKET", "Odd"], "unknown variables and gates get a warning")
    for word, said in (("--objekt-store=hush", "did you mean --object-store"), ("--s3-secret-access-key=hush", "T4_S3_SECRET"),
                       ("--object-store=", "--object-store"), ("--initial-cluster-state=old", "new or existing"),
                       ("--data-dir", "needs a value"), ("gateway", "unexpected")):
        done = dry_run(word)
        tap.ok(done.returncode == 2 and said in done.stdout and "hush" not in done.stdout, word + " is refused", done.stdout)
    tap.ok(pki.t4("etcd", "--dry-run", "--snapshot-count=1").returncode == 0 and pki.t4("run", "--snapshot-count=1").returncode == 2,
           "t4 etcd is the same command, and t4 run stays strict")


def numbers_out_of_range():
    for flag, given, used in (("max-request-bytes", 104857600, "64MiB"), ("max-request-bytes", 2**64 - 1, "64MiB"), ("max-txn-ops", 100000, "65536"),
                              ("max-learners", 100, "15"), ("election-timeout", 100, "200"), ("auth-token-ttl", 10**9, "31536000"),
                              ("watch-progress-notify-interval", "1ms", "100ms"), ("grpc-keepalive-timeout", "2h", "1h"), ("bcrypt-cost", 1, "10")):
        pki.write("config", f"{flag}: {given}".encode())
        for way, words, variables in (("flag", [f"--{flag}={given}"], {}), ("file", ["--config-file=config"], {}),
                                      ("variable", [], {"ETCD_" + flag.upper().replace("-", "_"): str(given)})):
            done = dry_run(STORE, *words, **variables)
            tap.ok(done.returncode == 0 and re.search(f"WARN.*--{flag}={used} instead of {given}", done.stdout)
                   and f"--{flag}={given} " not in done.stdout, f"as a {way}, --{flag}={given} becomes {used}", done.stdout)
    tap.ok("WARN" not in pki.must(dry_run("--max-request-bytes=67108864", "--max-txn-ops=65536", "--max-learners=0")), "the bounds get no warning")
    tap.equal([dry_run("--max-txn-ops=-1").returncode, dry_run("--max-txn-ops=many").returncode, dry_run(T4_MAX_TXN_OPS="100000").returncode],
              [2, 2, 2], "what etcd refuses is still refused, and t4's own variables stay strict")
    url = "http://127.0.0.1:%d" % t4test.free_port()
    with subprocess.Popen([ETCD, "--data-dir=high", "--segment-size=1MiB", "--listen-client-urls=" + url, "--max-request-bytes=104857600",
                           "--max-txn-ops=100000"], cwd=pki.FOLDER, env=dict(pki.ENVIRONMENT, T4_PLUGIN_DIR=os.environ["T4_PLUGIN_DIR"]),
                          stderr=subprocess.PIPE, text=True) as server:
        any("ready to serve" in line for line in server.stderr)
        done = subprocess.run([t4test.T4.binary, "txn", "--endpoints=" + url, "--command-timeout=50s"], capture_output=True, text=True,
                              input="\n" + "".join(f"put k{i} {'v' * 3000}\n" for i in range(1000)) + "\n\n", env=pki.ENVIRONMENT)
        server.kill()
    tap.ok(done.stdout.startswith("SUCCESS"), "a server with such limits takes 3 MB in 1,000 puts", done.stderr)


def kubernetes_tests():
    done = dry_run(*"""--data-dir suite --listen-client-urls unix://suite.sock --advertise-client-urls http://127.0.0.111:0
                       --listen-peer-urls http://127.0.0.1:0 -log-level warn --quota-backend-bytes 8589934592""".split())
    tap.ok(done.returncode == 0, "the command of Kubernetes' integration tests is accepted", done.stdout)


def names_in_messages():
    busy = "http://127.0.0.1:%d" % t4test.free_port()
    start = ["--data-dir=names", "--listen-client-urls=unix://names.sock"]
    for words, said in (
            ("--dry-run --trusted-ca-file=ca", '--trusted-ca-file: "ca" needs --cert-file as well'),
            ("--key-file=k", '--key-file: "k" needs --cert-file as well'),
            ("--client-crl-file=c", "needs --trusted-ca-file"),
            ("--listen-client-urls=https://a:1", '--listen-client-urls: "https://a:1" has https://, which needs --cert-file'),
            ("--listen-client-http-urls=https://a:1", "--listen-client-http-urls has https://, which needs --cert-file"),
            ("--listen-client-http-urls=ftp://a:1", "--listen-client-http-urls "),
            ("--listen-metrics-urls=ftp://a:1", "--listen-metrics-urls: "),
            ("--name=é", "--name: "),
            (STORE + " --peer-cert-file=c", '--peer-cert-file: "c" needs --peer-trusted-ca-file'),
            (STORE + " --initial-advertise-peer-urls=http://0.0.0.0:1", "--initial-advertise-peer-urls: "),
            ("--replica", "needs --object-store"),
            ("--dry-run --name=a --name=b", "--name is given more than once"),
            ("--dry-run --tls-min-version=TLS1.3", "on clients without --cert-file"),
            # These fail later in the start, and so in the log.
            ("--cert-file=absent", "--cert-file: cannot read absent"),
            ("--listen-metrics-urls=unix://absent/m", "with --listen-metrics-urls"),
            ("--listen-client-http-urls=%s --listen-metrics-urls=%s --log-format=json" % (busy, busy), "with --listen-client-http-urls")):
        text = re.sub(r'^settings:.*|settings(=|":)".*', "", pki.run(ETCD, *start, *words.split()).stdout, flags=re.M)
        tap.ok(said in text and not t4_only_names(text) and ":3379" not in text, "%s: %s" % (words, said), text)
    tap.ok('--client-tls-ca: "--listen" needs --cert-file' in dry_run("--client-tls-ca=--listen").stdout,
           "a flag that was given by t4's name keeps it, and a value is not a flag")
    tap.ok("--client-tls-ca" in pki.t4("run", "--trusted-ca-file=ca").stdout, "t4 run keeps its own names")


def auto_tls():
    url = "https://127.0.0.2:%d" % t4test.free_port()
    words = ["--auto-tls", "--data-dir=auto", "--segment-size=1MiB", "--listen-client-urls=" + url]

    def trusts(ca, *more):
        with subprocess.Popen([ETCD, *words, *more], cwd=pki.FOLDER, env=dict(pki.ENVIRONMENT, T4_PLUGIN_DIR=os.environ["T4_PLUGIN_DIR"]),
                              stderr=subprocess.PIPE, text=True) as server:
            any("ready to serve" in line for line in server.stderr)
            done = pki.t4("snapshot", "save", "auto.db", "--endpoints=" + url, "--cacert=" + ca, "--dial-timeout=50s", "--command-timeout=50s")
            server.kill()
        return done.returncode == 0

    os.makedirs(pki.path("auto/auto-tls"))
    pki.write("auto/auto-tls/ca.key", b"")
    tap.ok(trusts("auto/auto-tls/ca.pem"), "--auto-tls makes a certificate for its address, even after an interrupted first start")
    pki.write("first.pem", pki.read("auto/auto-tls/ca.pem"))
    pki.write("auto/auto-tls/server.key", b"")
    tap.ok(trusts("first.pem"), "a restart replaces the certificate, and keeps the CA")
    tap.ok(trusts("again/auto-tls/ca.pem", "--data-dir=again", "--from-snapshot=auto.db"), "its files do not keep a snapshot from being restored")
    tap.equal(settings("--auto-tls", "--cert-file=mine")["client-tls-cert"], "mine", "a given certificate wins")
    os.makedirs(pki.path("theirs/member/wal"))
    done = pki.run(ETCD, *words, "--data-dir=theirs")
    tap.ok("holds etcd's data" in done.stdout and os.listdir(pki.path("theirs")) == ["member"], "etcd's directory stays unchanged", done.stdout)


def read_by_etcd(text):
    """Returns the settings that the real etcd logs for this file."""
    pki.write("real", (text + "listen-client-urls: unix://c:0\nadvertise-client-urls: unix://c:0\nlisten-peer-urls: unix://p:0\n").encode())
    with subprocess.Popen([os.path.join(t4test.ETCD_DIR, "etcd"), "--config-file=real"], cwd=pki.FOLDER, stderr=subprocess.PIPE, text=True) as etcd:
        line = next((line for line in etcd.stderr if "starting an etcd server" in line), "{}")
        etcd.kill()
    return json.loads(line)


def yaml_forms():
    pki.write("config", YAML_FORMS.encode())
    ours, theirs = settings("--config-file=config"), read_by_etcd(YAML_FORMS)
    names = "name max-learners max-request-bytes max-concurrent-streams quota-backend-bytes".split()
    tap.equal([ours.get(OUR_NAMES.get(name, name)) for name in names], [str(theirs.get(name)) for name in names],
              "merges and numbers mean what they mean to etcd")
    tap.ok("client-tls-cert" not in ours, "a section replaces a merged one as a whole")
    tap.equal(re.findall(r"WARN (\S+)", dry_run("--config-file=config").stdout), ['"x-first"', '"x-second"', '"deeper"'],
              "only the unknown keys get a warning, whatever their values")
    for text, number in (("8e9", 8 * 10**9), ("+1_0.5E1", 105), ("0o17", 15), ("019", 19), ("-0x1", -1), ("!!int '0x10'", 16)):
        pki.write("config", b"name: 007\nquota-backend-bytes: " + text.encode())
        found = settings("--config-file=config")
        tap.equal([found["quota-backend-bytes"], found["node-id"]], [str(number), "007"], "%s is %d, and a name is not a number" % (text, number))


def config_file():
    want = settings(STORE, *"""--name=one --data-dir=/data --watch-progress-notify-interval=5000000000ns --cipher-suites=A,B
        --listen-client-urls=https://10.0.0.1:2379 --listen-peer-urls=https://10.0.0.1:2380 --cert-file=/server.crt --client-cert-auth
        --trusted-ca-file=/ca.crt --peer-cert-file=/server.crt --peer-trusted-ca-file=/ca.crt --peer-key-file=/peer.key""".split())
    for name, content in [*t4test.saved_forms(CONFIG), ("JSON", json.dumps(yaml.safe_load(CONFIG)).encode())]:
        pki.write("config", content)
        tap.equal(settings(STORE, "--config-file=config"), want, "the configuration file: " + name)
    tap.equal(settings(STORE, "--name=two", ETCD_CONFIG_FILE="config", ETCD_MAX_TXN_OPS="5"), want, "it replaces etcd's flags and variables")
    for content, status, said in (("", 2, "no settings"), ("name: a\n\tb: c", 2, "line 2"), ("name: a\n---\nname: b", 2, "second document"),
                                  ("&a {<<: *a}", 2, "too many"), ("ETCD_NAME=a", 2, "name: value"), ("datadir: a", 0, "mean data-dir"),
                                  ("<<: &l [{<<: *l}]", 2, "too many"), ("<<: [%s]" % ("{}," * 600), 2, "too many"),
                                  ("x: &x [*x]", 0, "not known"), ("<<: [a]", 2, "name: value"), ("name: {a: b}", 2, "line 1: expected a value"),
                                  ("max-txn-ops: 15e-1", 2, "--max-txn-ops"), ("max-txn-ops: '1_0'", 2, "--max-txn-ops"),
                                  ("quota-backend-bytes: 1e30", 2, "--quota"), ("name: !!binary YQ==", 2, "expected a value"),
                                  ("client-transport-securty: {cert-file: a}", 0, "mean client-transport-security"),
                                  ("peer-transport-security: {allowed-cn: [a]}", 2, "--peer-cert-allowed-cn")):
        pki.write("config", content.encode())
        done = dry_run("--config-file=config")
        tap.ok(done.returncode == status and said in done.stdout, "%.60r: %s" % (content, said), done.stdout)


each_flag()
rules()
numbers_out_of_range()
kubernetes_tests()
names_in_messages()
auto_tls()
config_file()
yaml_forms()
tap.done()
