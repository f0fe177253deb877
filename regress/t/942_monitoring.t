#!/usr/bin/env python3
"""942_monitoring.t - the alerts and the dashboard of contrib/monitoring, with promtool and a running server.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import yaml

import metrictest
import storetest
import t4test
from clustertest import Cluster
from etcdclient import Client
from fleettest import Fleet
from resttest import Rest

tap = t4test.Tap()
PROMTOOL = pathlib.Path(t4test.BUILD_DIR, "prometheus/usr/bin/promtool")
RULES = pathlib.Path(t4test.SRC_DIR, "contrib/monitoring/rules.yml").resolve()
GUIDE = pathlib.Path(t4test.SRC_DIR, "sql-like-docs/guide/monitoring.md").read_text()
ALERTS = {rule["alert"]: rule["expr"] for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]
          if "alert" in rule}
TARGETS = [target for path in RULES.parent.glob("*.json") for panel in json.loads(path.read_text())["panels"]
           for target in panel.get("targets", [])]
VARIABLES = {"job": "t4", "namespace": ".*", "instance": ".*", "__rate_interval": "5m", "put_price": "1", "get_price": "1"}

# Series have a sample a minute, in promtool's notation. We look at the alerts in minute 30.
ON, OFF, BLIP, RISING = "1x30", "0x30", "0x29 1", "0+60x30"
LONG_AGO, RECENTLY = "0 1x29", "0x26 1x3"
LEADER = ("etcd_server_is_leader", ON, ON)

# An alert, and its input: (series, values that must fire it, values that must not).
CASES = [
    ("NoLeader", ("up", ON, ON), ("etcd_server_is_leader", OFF, OFF), ("etcd_server_is_leader instance=b", OFF, ON)),
    ("NoLeader", ("up", OFF, ON), ("etcd_server_is_leader", "_", "1x29 0")),
    ("SeveralLeaders", LEADER, ("up instance=b", ON, ON), ("etcd_server_is_leader instance=b", ON, "0x28 1 1")),
    ("ServerDown", ("up", OFF, "1x28 0 0")),
    ("MemberUnreachable", ("t4_cluster_members_unreachable", ON, "0x27 1x2")),
    ("NotReady", ("t4_ready", OFF, "1x27 0x2")),
    ("NeedsAttention", ("t4_doctor_findings check=unsafe_store", ON, RECENTLY), ("t4_doctor_findings check=no_auth", OFF, ON)),
    ("NeedsAttention", ("t4_doctor_findings check=of_a_later_release", ON, OFF), ("t4_doctor_findings check=disk_full", OFF, ON)),
    ("Restarting", ("process_start_time_seconds", RISING, RECENTLY)),
    ("LeaderFlapping", ("etcd_server_leader_changes_seen_total", "0+1x30", "0x27 1 2 3")),
    ("CallsFailing", ("grpc_server_handled_total grpc_type=unary grpc_code=NotFound", RISING, RISING),
     ("grpc_server_handled_total grpc_type=unary grpc_code=Unavailable", "0+6x30", "0+1x30")),
    ("UnknownOutcomes", ("etcd_server_proposals_failed_total", RECENTLY, LONG_AGO)),
    ("UnknownOutcomes", ("t4_forwarded_unknown_total", RECENTLY, LONG_AGO)),
    ("SyncSetSmall", LEADER, ("t4_cluster_sync_members", "2x30", "3x30"),
     *(("etcd_server_is_learner instance=" + name, OFF, OFF) for name in "abcd")),
    ("SyncSetSmall", LEADER, ("t4_cluster_sync_members", OFF, OFF), ("etcd_server_is_learner", OFF, OFF),
     ("etcd_server_is_learner instance=b", OFF, ON)),
    ("NoMajorityElections", ("t4_cluster_wants_majority", "1x30", "1x30"), ("t4_cluster_voters", "0x30", "3x20 0x9")),
    ("NoMajorityElections", ("t4_cluster_wants_majority", ON, ON), ("t4_cluster_voters", OFF, OFF),
     ("t4_doctor_findings check=few_voters", ON, OFF)),
    ("StoreDegraded", ("t4_store_degraded", ON, BLIP)),
    ("OutageFillsDisk", ("t4_outage_disk_left_seconds", "900000x30", "0x25 900000x4")),
    ("OutageDiskNearlyFull", ("t4_outage_disk_left_seconds", "0x25 3600x4", "900000x30")),
    ("OutageDiskNearlyFull", ("t4_outage_disk_left_seconds", ON, OFF)),
    ("StoreLost", ("t4_store_lost", BLIP, OFF)),
    ("StoreLost", ("t4_store_losses_total", RECENTLY, LONG_AGO)),
    ("StoreHistoryLost", ("t4_store_history_lost", ON, BLIP)),
    ("DatabasesDamaged", ("t4_store_damaged_databases", BLIP, OFF)),
    ("StoreErrors", ("t4_store_requests_total result=not_found", RISING, RISING),
     ("t4_store_requests_total result=conflict", OFF, RISING), ("t4_store_requests_total result=denied", "0+6x30", "0+1x30")),
    ("UploadsBehind", LEADER, ("t4_store_lag_seconds", RISING, "11x30")),
    ("NoLeader", ("up", ON, ON), ("t4_standby", OFF, ON)),
    ("StandbyBehind", ("t4_standby_lag_seconds", "61x30", "0x29 61")),
    ("StandbyBehind", ("t4_standby_lag_seconds", "40x30", "40x30"), ("t4_store_lag_seconds instance=b", "30x30", "10x30")),
    ("StandbyFailing", ("t4_standby_failing", ON, BLIP)),
    ("OldPrimaryNotFenced", ("t4_standby_unfenced", ON, BLIP)),
    ("ClocksDisagree", ("t4_clock_disagreement_seconds", "3600x30", "0x28 3600x1")),
    ("RecoverySlow", ("t4_recovery_estimate_seconds", "31x30", "29x28 31x1")),
    ("CheckpointsFailing", ("t4_checkpoint_failures_total", RISING, RECENTLY)),
    ("RevisionJumped", ("t4_revision", "500x20 %dx9" % 2**36, "%d+6000000x30" % 2**36)),
    ("RevisionJumped", ("t4_revision", "500x10", "1 %dx29" % 2**36), ("t4_revision instance=b", "_x20 %dx10" % 2**36, "_")),
    ("Diverged", ("t4_diverged", ON, RECENTLY)),
    ("Diverged", ("t4_check_undecided", ON, BLIP)),
    ("DataWasWrong", ("t4_diverged_timestamp_seconds", "0x24 1500x5", "60x30")),
    ("NoSpace", ("t4_nospace", ON, BLIP)),
    ("CorruptAlarm", ("t4_corrupt", ON, OFF)),
    ("QuotaNearlyFull", ("etcd_mvcc_db_total_size_in_use_in_bytes", "81x30", "79x30"),
     ("etcd_server_quota_backend_bytes", "100x30", "100x30")),
    ("DiskSlow", ("t4_wal_fsync_seconds_bucket le=0.256", "0+50x30", RISING),
     ("t4_wal_fsync_seconds_bucket le=1.024", RISING, RISING), ("t4_wal_fsync_seconds_bucket le=+Inf", RISING, RISING)),
    ("ConnectionsNearLimit", ("t4_connections", "81x30", "79x30"), ("t4_connections_max", "100x30", "100x30")),
    ("ConnectionsNearLimit", ("process_open_fds", "81x30", "79x30"), ("process_max_fds", "100x30", "100x30")),
    ("ConnectionsNearLimit", ("t4_connections_refused_total", RECENTLY, LONG_AGO)),
    ("WatchersBehind", ("t4_watchers_unsynced", ON, RECENTLY)),
    ("CertificateExpiring", ("t4_tls_certificate_expiry_seconds", "%dx30" % (13 * 86400), "%dx30" % (15 * 86400))),
    ("CertificateReloadFailed", ("t4_tls_reload_failed", ON, BLIP)),
    ("PeerCertificateExpiring", ("t4_peer_tls_certificate_expiry_seconds", "%dx30" % (13 * 86400), "%dx30" % (15 * 86400))),
    ("PeerCertificateReloadFailed", ("t4_peer_tls_reload_failed", ON, BLIP)),
    ("AuditLogFailing", ("t4_audit_log_failing", ON, BLIP)),
    ("AuditLogFailing", ("t4_audit_lines_lost_total", RECENTLY, LONG_AGO)),
    ("TriggerFailuresIgnored", ("t4_trigger_ignored_failures_total", RECENTLY, LONG_AGO)),
    ("SpansDropped", ("t4_trace_spans_dropped_total", RISING, RECENTLY)),
    ("DatabaseFailed", ("t4_fleet_failures_total", RISING, RECENTLY)),
    ("WakesRefused", ("t4_fleet_refusals_total", RISING, RECENTLY)),
    *((alert, ("t4_fleet_troubled_databases problem=" + problem, ON, BLIP), ("t4_fleet_troubled_databases problem=other", OFF, ON))
      for alert, problem in (("DatabasesWithoutLeader", "no_leader"), ("DatabasesCommitThroughBucket", "bucket_commits"),
                             ("DatabaseUploadsFailing", "store"), ("DatabasesFull", "no_space"))),
    ("TenantNeedsHelp", ("t4_tenant_problem database=a problem=no_space", ON, BLIP)),
    ("DatabaseQuotaNearlyFull", ("t4_tenant_quota_used_ratio database=a", "0.81x30", "0.79x30")),
    ("DatabaseQuotaNearlyFull", ("t4_database_size_bytes database=a", "81x30", "79x30"),
     ("t4_database_quota_bytes database=a", "100x30", "100x30")),
    ("DatabasesUnprotected", ("t4_fleet_unprotected_tenants", ON, RECENTLY)),
]


def promtool(name, command, text):
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        done = subprocess.run([PROMTOOL, *command.split(), file.name], capture_output=True, text=True, check=False)
    tap.ok(done.returncode == 0, name, done.stdout, done.stderr)


def series(name, labels, values):
    labels = {"job": "t4", "instance": "a"} | labels
    return {"series": "%s{%s}" % (name, ",".join('%s="%s"' % pair for pair in labels.items())), "values": values}


def in_job(job, inputs):
    return [one | {"series": one["series"].replace('job="t4"', 'job="%s"' % job)} for one in inputs]


def evaluate(name, inputs, found=(), empty=()):
    """Runs the rules on the input, and checks which queries have a result."""
    queries = [{"expr": "group(%s)" % query, "eval_time": "30m", "exp_samples": [{"labels": "{}", "value": 1}]} for query in found]
    queries += [{"expr": query, "eval_time": "30m"} for query in empty]
    promtool(name, "test rules", json.dumps(
        {"rule_files": [str(RULES)], "tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": queries}]}))


def alerts():
    """Each case is a database of its own, in the namespace with its number."""
    bad, good, firing = [], [], []
    for number, (alert, *inputs) in enumerate(CASES):
        firing.append('ALERTS{alertname="T4%s", alertstate="firing", namespace="%d"}' % (alert, number))
        cases = {}
        for words, *values in inputs:
            name, *pairs = words.split()
            labels = {"instance": "a"} | dict(pair.split("=") for pair in pairs) | {"namespace": number}
            target = (("instance", labels["instance"]), ("namespace", number))
            cases = {("up", target): (ON, ON), ("t4_build_info", target): (ON, ON)} | cases | {(name, tuple(labels.items())): values}
        for (name, labels), (bad_values, good_values) in cases.items():
            bad.append(series(name, dict(labels), bad_values))
            good.append(series(name, dict(labels), good_values))
    evaluate("each alert fires", bad, found=firing)
    evaluate("each alert stays quiet in a harmless case", good, empty=firing)
    kubeadm = in_job("kube-etcd", bad)
    evaluate("each alert fires under kubeadm's job name", kubeadm, found=firing)
    evaluate("there too, a server that stays down is still t4",
             in_job("kube-etcd", [series("up", {}, "1 0x29"), series("t4_build_info", {}, "1 stale")]),
             found=['ALERTS{alertname="T4ServerDown", alertstate="firing"}'])
    for name, inputs in ("a real etcd", [s for s in kubeadm if not s["series"].startswith("t4_")]), ("another job", in_job("other", bad)):
        evaluate(name + " raises nothing but T4NoTargets", inputs,
                 found=['ALERTS{alertname="T4NoTargets", alertstate="firing"}'], empty=['ALERTS{alertname!="T4NoTargets"}'])
    tap.equal({"T4" + case[0] for case in CASES} | {"T4NoTargets"}, set(ALERTS), "every alert has a case")
    tap.equal(re.findall(r"^\| `(T4\w+)`", GUIDE, re.M), list(ALERTS), "the guide explains every alert")
    promtool("the guide's configuration is valid", "check config",
             re.search(r"```yaml\n(.*?)```", GUIDE, re.S)[1].replace("t4-rules.yml", str(RULES)))


def checks():
    table = pathlib.Path(t4test.SRC_DIR, "src/doctor/checks.tbl").read_text()
    rows = re.findall(r'^CHECK_ROW\(\w+, "(\w+)", (\w+), (\w+), \S+, "(.*)", (.*),$', table, re.M)
    pairs = [(name, alert, limit) for name, _, _, names, limit in rows for alert in names.split()]
    tap.equal([(name, alert) for name, alert, limit in pairs
               if limit != "0" and set(re.findall(r"[<>] ([\d.]+(?: \* \d+)?)", ALERTS[alert])) - {"0"} != {limit}], [],
              "t4 doctor and the alerts have the same thresholds")
    tap.equal(set(re.search(r'check!~"(.*?)"', ALERTS["T4NeedsAttention"])[1].split("|")) & {row[0] for row in rows} ^
              {name for name, severity, audience, names, _ in rows
               if audience != "FLEET" and (severity == "NOTE" or names and "T4NeedsAttention" not in names)}, set(),
              "T4NeedsAttention leaves out only the notes, and the checks with an alert of their own")
    tap.equal([name for name, severity, audience, names, _ in rows
               if audience == "FLEET" and severity != "NOTE" and names in ("", "T4NeedsAttention")], [],
              "the checks that t4_doctor_findings lacks have an alert of their own")
    rest = set(ALERTS) ^ {alert for _, alert, _ in pairs}
    tap.equal({alert for alert in rest if not re.search(r"\[\d+[mh]\]|t4:up", ALERTS[alert])},
              {"T4DataWasWrong", "T4OutageFillsDisk", "T4WatchersBehind"},
              "an alert has a check, unless it is about scrapes or a period of time")
    page = pathlib.Path(t4test.SRC_DIR, "sql-like-docs/ref/t4-doctor.md").read_text()
    tap.equal(re.findall(r"^\| `(\w+)` \| (\w+) \|", page, re.M), [(name, severity.lower()) for name, severity, *_ in rows],
              "the manual lists every check")


def unknown_names(query, legend, samples):
    """Yields the metrics, labels and label values that the server does not have."""
    known = {"job", "namespace", "instance"}
    for metric, matchers in re.findall(r"(\w+)\{(.*?)\}", query):
        pairs = {pair for name, labels, _ in samples if name == metric for pair in [("name", name), *labels.items()]}
        wanted = {(label, value) for label, values in re.findall(r'(\w+)[=!~]+"(.*?)"', matchers)
                  if label not in ("job", "namespace", "instance") for value in values.split("|")}
        yield from (wanted | {("name", metric)}) - pairs
        known |= {label for label, _ in pairs}
    used = re.findall(r"by \((.*?)\)", query) + re.findall(r"\{\{(\w+)", legend)
    yield from set(re.findall(r"\w+", " ".join(used))) - known


def running_server():
    with t4test.T4(["--enable-distributed-tracing", "--distributed-tracing-address=" + t4test.CLOSED_PORT]) as server:
        server.add_tls()
        client = Client(server.start().address)
        for _ in range(16):
            client.put(b"key")
            client.delete(b"key")
        tap.ok(storetest.until(lambda: all(metrictest.total(server, "etcd_server_request_duration_seconds_count", type=kind)
                                           for kind in ("Put", "DeleteRange"))), "alternating requests both have a latency")
        tap.equal(len({metrictest.total(server, "process_start_time_seconds") for _ in range(5)}), 1, "the start time is constant")
        Rest(server).post("/branches", {"name": "preview"})
        Rest(server, database="preview").put("/keys/key", b"")
        samples = metrictest.samples(metrictest.page(server) + "up 1\n")
        with Cluster(*("--peer-tls-%s=%s/%s" % (flag, server.directory, name) for flag, name in
                       [("cert", "server.pem"), ("key", "server.key"), ("ca", "ca.pem")])) as cluster:
            samples += [sample for sample in metrictest.samples(metrictest.page(cluster.start(1)[0]))
                        if sample[0].startswith("t4_peer_tls_")]
    with Fleet() as fleet:
        fleet.create("full", no_auth=True, quota_bytes=1)
        fleet.rest("full").put("/keys/key", b"")
        trouble = [sample for sample in metrictest.samples(metrictest.page(fleet)) if sample[0].startswith("t4_tenant_")]
    queries = [(re.sub(r'check!~".*?"', "", query), "") for query in ALERTS.values()]  # checks() has tested that list
    queries += [(t["expr"], t.get("legendFormat", "")) for t in TARGETS]
    tap.equal([name for query in queries for name in unknown_names(*query, samples + trouble)], [],
              "a running server has every metric, label and value of the rules and the dashboard")
    used = set(re.findall(r"\w+", str(queries)))
    samples = [sample for sample in samples if sample[0] in used and sample[1].get("grpc_method", "Range") == "Range"]
    evaluate("that server raises only what doctor finds: it has no bucket",
             [series(name, labels, "%dx30" % value) for name, labels, value in samples],
             found=['ALERTS{check="same_disk"}'], empty=['ALERTS{check!="same_disk"}'])
    evaluate("every panel has data",
             [series(name, labels, RISING if name.endswith("_total") else "%dx30" % value) for name, labels, value in samples],
             found=[re.sub(r"\$(\w+)", lambda m: VARIABLES[m[1]], target["expr"]) for target in TARGETS])


if not PROMTOOL.exists():
    tap.skip_all("no promtool; contrib/quickstart check-more unpacks it")
# Grafana makes $__rate_interval at least four times a query's interval. A panel's interval does not count.
tap.equal({target.get("interval") for target in TARGETS if "$__rate_interval" in target["expr"]}, {"1m"},
          "rates span several samples at Prometheus's default scrape interval")
alerts()
checks()
running_server()
tap.done()
