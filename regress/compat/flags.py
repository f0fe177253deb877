"""flags.py - flags of `t4 run`, T4_* variables and the settings file are accepted, and keep their visible effects.

SPDX-License-Identifier: Apache-2.0
"""

import json
import re
from pathlib import Path

from installed_t4 import Server, choices, compare, page, t4
from t4test import CLOSED_PORT

# LISTEN, METRICS, DATA and STORE are replaced with the server's values.
BUILT_IN = """
data-dir=DATA storage-engine=lmdb plugin-option=lmdb.map_size=1GB segment-max-size-mb=1
segment-max-age-sec=3600 moved=true skip-hash-check=false wal-keep-bytes=1MiB
upload-max-age=500ms upload-window=1 upload-segment-size=64KiB checkpoint-interval=1m
checkpoint-bytes=1MiB history-retention=1h listen=LISTEN unix-socket-mode=0660
advertise-client-urls=http://example.org:2379 node-id=somebody read-consistency=serializable
max-request-bytes=512KiB max-txn-ops=5 quota-backend-bytes=8GB max-concurrent-streams=100
max-connections=64 max-request-memory=64MiB watch-progress-notify-interval=1s threads=2
grpc-keepalive-min-time=1s grpc-keepalive-interval=1h grpc-keepalive-timeout=5s
grpc-keepalive-permit-without-stream=false log-level=debug log-format=json metrics-addr=METRICS
metrics=extensive auto-compaction-mode=revision auto-compaction-retention=1000 shutdown-grace=1s
scrub-interval=1d engine-check-interval=1h check-cpu-percent=5
"""
WITH_A_STORE = """
data-dir=DATA listen=LISTEN metrics-addr=METRICS object-store=file://STORE wal-sync-upload=false
take-over-now=true discard-divergent-tail=true leadership-lease=2s object-store-timeout=5s
object-store-unsafe=false auto-compaction-retention=10m
"""
OF_ETCD = """
name=etcds data-dir=DATA listen-client-urls=http://LISTEN advertise-client-urls=http://LISTEN
listen-metrics-urls=http://METRICS max-request-bytes=1048576 quota-backend-bytes=8589934592
log-format=console auto-compaction-retention=1
"""
# `t4 status` reads these settings, and finds no server at their address.
NOBODY = {
    "S3": f"""s3-bucket=bucket s3-prefix=prefix s3-endpoint=http://{CLOSED_PORT}
             s3-region=eu-central-1 s3-access-key-id=id""",
    "S3 with a profile": f"""object-store=s3://bucket/prefix s3-endpoint=http://{CLOSED_PORT}
                            s3-profile=nobody s3-ca-bundle=/nonexistent""",
    "Google Cloud Storage": f"""object-store=gs://bucket/prefix gcs-endpoint=http://{CLOSED_PORT}
                               gcs-credentials-file=/nonexistent"""}


def as_flags(settings):
    return ["--" + setting for setting in settings.split()]


def as_variables(settings):
    split = (setting.split("=", 1) for setting in settings.split())
    return {"T4_" + name.upper().replace("-", "_"): value for name, value in split}


class Configured(Server):
    """A server that is configured only by flags, only by variables, or only by a file."""

    def __init__(self, settings, by):
        super().__init__()
        for word, value in (("DATA", self.data_dir), ("STORE", self.directory + "/store"),
                            ("LISTEN", self.address), ("METRICS", self.metrics_address)):
            settings = settings.replace(word, value)
        if by == "flags":
            self.options = as_flags(settings)
        elif by == "a file":
            Path(self.directory, "t4.yaml").write_text("".join("%s: %s\n" % tuple(one.split("=", 1)) for one in settings.split()))
            self.options = ["--config=t4.yaml"]
        else:
            self.environment.update(as_variables(settings))

    def argv(self):
        return [self.binary, "run"] + self.options


def effects(tap, server, by):
    status = server.status()
    tap.equal((status["quota_bytes"], status["name"]), (8 << 30, "somebody"),
              "quota and name by " + by)
    for size, want in ((513, 1), (500, 0)):
        tap.equal(server.t4("put", "k", stdin="v" * (size << 10))[0], want,
                  "a put of %d KiB, --max-request-bytes by %s" % (size, by))
    for number, want in ((6, 1), (5, 0)):
        tap.equal(server.t4("txn", stdin="\n" + "get a\n" * number + "\n\n")[0], want,
                  "%d operations, --max-txn-ops by %s" % (number, by))
    tap.ok("grpc_server_handling_seconds" in page(server.metrics_address, "/metrics")[1],
           "--metrics=extensive by " + by)
    ready = [line for line in map(json.loads, server.log().splitlines())
             if line["message"] == "ready"]
    tap.ok(ready and ready[0]["level"] == "info" and
           {"time", "endpoints", "revision"} <= set(ready[0]), "--log-format=json by " + by, ready)


def listed():
    """Each flag of t4 run, its variable, its choices, and the other names for it."""
    found = set(re.findall(r"^  (--[a-z0-9-]+)", t4("run", "--help")[1], re.M))
    for row in t4("help", "--table", "run")[1].splitlines():
        flag, variable, _, valid, aliases = row.split("\t")[:5]
        found.update(flag + " " + word for word in (variable, *choices(valid), *aliases.split()))
    return found


def check(tap, _folder):
    compare(tap, "flags.txt", listed(), "flags and variables of t4 run")
    for by in ("flags", "variables", "a file"):
        with Configured(BUILT_IN, by) as server:
            server.start()
            effects(tap, server, by)
            tap.equal(server.stop(), 0, "and the server stops with 0")
        with Configured(WITH_A_STORE, by) as server:
            status = server.start().status()
            tap.ok(status["commit_rule"] == "local" and not status["built_in"] and
                   server.t4("put", "a", "1")[0] == 0, "an object store by " + by, status)
    for what, settings in NOBODY.items():
        tap.equal(t4("status", *as_flags(settings))[0], 1, "%s by flags" % what)
        tap.equal(t4("status", environment=dict(as_variables(settings),
                                                T4_S3_SECRET_ACCESS_KEY="x"))[0], 1,
                  "%s by variables" % what)
    with Configured(OF_ETCD, "flags") as server:
        tap.equal(server.start().status()["name"], "etcds", "etcd's flag names work")
    tap.equal(t4("run", "--no-such-flag=1")[0], 2, "a flag that does not exist")
