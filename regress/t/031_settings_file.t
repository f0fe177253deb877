#!/usr/bin/env python3
"""031_settings_file.t - t4 run --config and --check.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import pki
import t4test
from resttest import Rest

TAP = t4test.Tap()
SAMPLE = """# a comment
log-level: warn
name: 1.10
segment_size: 8 MiB
listen: [127.0.0.1:1, "unix:/a"]
plugin-option:
  - lmdb.map_size=8Gi
"""


def check(text, *flags, **variables):
    pki.write("t4.yaml", text.encode() if isinstance(text, str) else text)
    return pki.t4("run", "--config=t4.yaml", "--check", *flags, **variables)


def values(*arguments, **variables):
    rows = map(json.loads, pki.must(check(*arguments, "--json", **variables)).splitlines())
    return {row["name"]: (row["value"], row["source"], row.get("line")) for row in rows}


def sources():
    pki.write("t4.yaml", b"")
    os.chmod(pki.path("t4.yaml"), 0o600)  # or its plugin-option gets a warning
    plain = values(SAMPLE)
    TAP.equal([plain[name] for name in ("node-id", "listen", "plugin-option", "data-dir")],
              [("1.10", "file", 3), ("127.0.0.1:1,unix:/a", "file", 5), ("lmdb.map_size=***", "file", 6),
               ("/var/lib/t4", "default", None)], "the file has the flags' names, and lists")
    TAP.equal([values(SAMPLE, *flags, T4_LOG_LEVEL=level)["log-level"][:2] for flags, level in (
        (["--log-level=debug"], "error"), ([], "error"), ([], ""))], [("debug", "flag"), ("error", "env"), ("warn", "file")],
        "the order is flag, variable, file")
    TAP.ok("T4_LOG_LEVEL, overrides t4.yaml:2" in check(SAMPLE, T4_LOG_LEVEL="info").stdout, "--check shows what is overridden")
    TAP.ok("data-dir in t4.yaml has no effect" in check("data-dir: a", "--data-dir=b").stdout, "another directory gets a warning")
    for name, text in t4test.saved_forms(SAMPLE):
        TAP.equal(values(text), plain, "a file with " + name)


def spellings():
    wanted = {"quota-backend-bytes": ("8Gi", "8GiB"), "segment-size": ("500M", "500MiB"), "max-request-bytes": ("1.048576e+06", "1MiB"),
              "election-timeout": ("1.5s", "1500"), "auth-token-ttl": ("1h30m", "5400"), "segment-max-size-mb": ("1Gi", "1024"),
              "checkpoint-interval-min": ("2h", "120"), "segment-max-age-sec": ("30", "30")}
    text = pki.must(check("".join("%s: %s\n" % (name, typed) for name, (typed, _) in wanted.items())))
    found = dict(line.split()[:2] for line in text.splitlines())
    TAP.equal({name: (typed, found[name]) for name, (typed, _) in wanted.items()}, wanted, "sizes and durations as in Kubernetes and Go")


def fatal_settings():
    pki.write("hush.txt", b'{"users": {},}')
    os.mkdir(pki.path("modules"))
    pki.write("modules/a.lua", b"return 1")
    bucket = "object-store: s3://bucket/p\n"
    for text, reason in (("initial-users: hush.txt", "invalid JSON\n  JSON allows no comments, and no comma"), ("object-store: https://127.0.0.1:1/b", "write s3://bucket/prefix"),
                         ("object-store: 's3://bucket/p # primary'", "cannot use"), ("object-store: file://relative", "relative path"),
                         (bucket + "s3-endpoint: localhost:9000", "does not begin with https://"), (bucket + "standby-of: ftp://a/b", "--standby-of"),
                         (bucket + "fleet: true\nbackup-store: file://relative", "--backup-store"),
                         (bucket + "object-store-encryption-key-file: hush.txt", "seal"), ("plugin-option: \n- lmdb.map_size=1,5", "map_size"),
                         ("storage-engine: absent", "absent"), ("auth-plugin: absent", "absent"), ("auth-token: jwt", "sign-method"),
                         ("client-tls-cert: hush.txt", "client-tls-cert"), ("script-dir: modules", "does not start with"),
                         (bucket + "peer-listen: 127.0.0.1:1\npeer-tls-cert: hush.txt\npeer-tls-ca: hush.txt", "peer-tls-cert")):
        done = check(text)
        TAP.ok(done.returncode == 2 and reason in done.stdout, "--check refuses " + ascii(text), done.stdout)
    before = os.listdir(pki.FOLDER)
    pki.must(check("data-dir: data\nobject-store: file://%s\nobject-store-encryption-key-command: touch ran" % pki.path("new")))
    TAP.equal(sorted(os.listdir(pki.FOLDER)), sorted(before), "--check creates no folder, and runs no key command")


def refusals():
    for text, reason in (("name: a\ndata-dri: hush", 'line 2: "data-dri" is not a setting\n  did you mean data-dir?'),
                         ("T4_DATA_DIR: a", "did you mean data-dir?"), ("checkpoint-intervall: 1s", "mean checkpoint-interval?"),
                         ("\nsleep-after: 5", 't4.yaml: line 2: sleep-after: "5"'), ("fleet: yes", "needs --object-store"),
                         ("name: a\nnode-id: b", "line 2: node-id is given twice"), ("object-store:", "has no value"),
                         ("data-dir: [a, b]", "not a list"), ("data-dir: ~/a", "full path"), ("# nothing", "no settings"),
                         ("data-dir: \u201ca\u201d", "typographic"), ("config: a", "cannot include"),
                         ("object-store: s3://b/${STAGE}", "contains a variable"), ("cors: *", "quote values"),
                         ("fleet: no\nname:a\n\ncors: b", "begins on line 2"),
                         ("name: a\n---\nfleet: no", "second document"), ("T4_S3_SESSION_TOKEN=hush", "name: value"),
                         ("{s3-session-token=hush}", "not a setting"), ("plugin-option: hush", "line 1: plugin-option takes"),
                         ("standby-of: s3://a:hush@b/c", "contains a user"), ("standby-of: s3://b/c?hush", "needs --object-store"), ("client-tls-cert: hush", "cannot read")):
        done = check(text)
        TAP.ok(done.returncode == 2 and reason in done.stdout and "hush" not in done.stdout, ascii(text) + " is refused", done.stdout)
    TAP.ok("only for t4 run" in pki.t4("etcd", "--dry-run", T4_CONFIG="t4.yaml").stdout, "t4 etcd does not ignore the file")


def secrets():
    os.chmod(pki.path("t4.yaml"), 0o644)
    for form in ("simple", "json"):
        text = pki.must(check("object-store: s3://bucket/p\ns3-access-key-id: a\ns3-secret-access-key: hush\naccept-loss: true\n"
                              "plugin-option: [s3.session_token=hush]\nmirror-user: a:hush\ngcs-endpoint: http://a:hush@b", "-w", form))
        TAP.ok("hush" not in text and "every user can read" in text and "meant for one start" in text,
               "--check warns, and prints no secret as " + form, text)
    lines = ("plugin-option: [s3.a=hush]", "standby-plugin-option: [s3.a=hush]", "next-plugin-option: [s3.a=hush]", "mirror-user: a:hush",
             "s3-endpoint: http://a:hush@b", "s3-region: a")
    for mode, expected in ((0o644, lines[:-1]), (0o640, ())):
        os.chmod(pki.path("t4.yaml"), mode)
        text = check("\n".join(["object-store: s3://bucket/p", *lines])).stdout
        TAP.ok("hush" not in text, "a plugin's refusal shows no secret", text)
        TAP.equal(sorted(re.findall(r"every user can read (\S+)", text)), sorted(line.partition(":")[0] for line in expected),
                  "with mode %o, it warns of %d masked settings" % (mode, len(expected)))
    os.chmod(pki.path("t4.yaml"), 0o644)
    TAP.ok("every user can read plugin-option" in check("plugin-option: [absent.a=hush]").stdout, "it also warns if it refuses the settings")


def serving():
    pki.write("t4.yaml", b"object-store: file://%s\nmax-request-bytes: 1KiB\n" % pki.path("store").encode())
    with t4test.T4(environment={"T4_CONFIG": pki.path("t4.yaml")}).start() as server:
        at = "--endpoints=" + server.address, "--command-timeout=60s"
        TAP.equal([pki.t4("put", "greeting", value, *at).returncode for value in ("v", "v" * 2000)], [0, 1], "a server obeys T4_CONFIG")
        TAP.equal({item["name"] for item in Rest(server).get("/config")["items"] if item["source"] == "file"},
                  {"object-store", "max-request-bytes"}, "and reports the source")
        server.stop()
    for words, wanted in (("log", "greeting"), ("status", pki.path("store")), ("verify", ""), ("inspect list", "greeting"),
                          ("wal export", "greeting")):
        done = pki.t4(*words.split(), "--config=t4.yaml", T4_ENDPOINTS=t4test.CLOSED_PORT)
        TAP.ok(done.returncode == 0 and wanted in done.stdout, "t4 %s opens the file's store" % words, done.stdout)
    TAP.equal(["T4_OBJECT_STORE overrides t4.yaml" in pki.t4("gc", "--dry-run", "--config=t4.yaml", T4_OBJECT_STORE="file://" + pki.path(name)).stdout
               for name in ("store", "other")], [False, True], "a command warns if a variable redirects it")


sources()
spellings()
fatal_settings()
refusals()
secrets()
serving()
TAP.done()
