#!/usr/bin/python3
"""915_etcd_flags.t - t4 etcd reads etcd's flags, variables and configuration file.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import sys

import yaml

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from stackedtest import COMMANDS, ETCD, RECORDS

tap = t4test.Tap()
FLAGS = dict(line.split() for line in (RECORDS / "etcd-flags.txt").read_text().splitlines())
STORE = "--object-store=file:///bucket"
# t4 must not drop these: each would weaken security, or misplace or replace data.
REFUSED = """wal-dir auto-tls peer-cert-allowed-cn peer-cert-allowed-hostname peer-crl-file discovery
    discovery-srv discovery-endpoints discovery-token enable-v2 experimental-enable-v2v3 proxy""".split()
VALUES = {"auto-compaction-mode": "revision", "auto-compaction-retention": "77", "log-level": "warn", "log-format": "json",
          "metrics": "extensive", "tls-min-version": "TLS1.2", "tls-max-version": "TLS1.3", "max-learners": "3",
          "initial-cluster-state": "existing", "max-concurrent-streams": "78"}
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


def dry_run(*words, **variables):
    return pki.run(ETCD, "--dry-run", *words, **variables)


def settings(*words, **variables):
    text = pki.must(dry_run(*words, **variables))
    return dict(re.findall(r" --([\w-]+)=(\S*)", " ".join(re.findall("^(?:settings|first start):.*", text, re.M))))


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
    ours = {row[4].lstrip("-"): row[0][2:] for row in (line.split("\t") for line in pki.t4("help", "--table", "run").stdout.splitlines())}
    ours["listen-client-http-urls"] = "listen"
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
                                  ("peer-transport-security: {allowed-cn: [a]}", 2, "--peer-cert-allowed-cn")):
        pki.write("config", content.encode())
        done = dry_run("--config-file=config")
        tap.ok(done.returncode == status and said in done.stdout, "%r: %s" % (content, said), done.stdout)


each_flag()
rules()
config_file()
tap.done()
