"""prometheus.py - a real Prometheus with t4's and etcd's rules, in which time passes faster.

SPDX-License-Identifier: Apache-2.0
"""

import json
import re
import urllib.parse
from pathlib import Path

import yaml

import t4test
from clustertest import DIRECT, wait_for

PROGRAM = Path(t4test.BUILD_DIR, "prometheus/usr/bin/prometheus")
RULES = [Path(t4test.SRC_DIR, "contrib/monitoring/rules.yml"), Path(t4test.BUILD_DIR, "etcd-rules/rules.json")]
SPEED, SHORTEST, LONGEST = 30, 5, 40
UNITS = {"s": 1, "m": 60, "h": 3600}
# Plain numbers that are seconds, and that no story can wait for.
SECONDS = {"T4DataWasWrong": ("< 900", "< 30"), "T4RecoverySlow": ("> 30", "> 1"), "etcdExcessiveDatabaseGrowth": ("4*60*60", str(LONGEST))}


def shorter(duration):
    return "%ds" % min(max(int(duration[:-1]) * UNITS[duration[-1]] // SPEED, SHORTEST), LONGEST)


def speed_up(rule):
    expr = re.sub(r"\[(\w+)(:\w+)?\]", lambda found: "[%s%s]" % (shorter(found[1]), ":1s" if found[2] else ""), rule["expr"])
    rule["expr"] = expr.replace(*SECONDS.get(rule.get("alert"), ("", "")))
    if "for" in rule:
        rule["for"] = shorter(rule["for"])


class Prometheus(t4test.Server):
    """An alert is a pair of name and severity, because some of etcd's names have two rules."""

    name = "prometheus"

    def __init__(self):
        super().__init__()
        groups = [group for path in RULES for group in yaml.safe_load(path.read_text())["groups"]]
        rules = [rule for group in groups for rule in group["rules"]]
        for rule in rules:
            speed_up(rule)
        self.alerts = {(rule["alert"], rule["labels"]["severity"]) for rule in rules if "alert" in rule}
        used = set(re.findall(r"(\w+)[{/)]", " ".join(rule["expr"] for rule in rules))) | {"t4_build_info"}
        # All series of all servers would be too many to evaluate so often.
        relabel = [{"action": "keep", "source_labels": ["__name__"], "regex": "|".join(used)},
                   {"action": "keep", "source_labels": ["job", "grpc_method"], "regex": ".*;(Put)?|.*healthy;.*"}]
        # etcdMembersDown ignores this metric where it has the same labels as `up`. etcd's own test of the rule adds this one.
        relabel.append({"source_labels": ["__name__"], "regex": "etcd_network_peer_sent_failures_total", "target_label": "endpoint", "replacement": "peer"})
        self.write("rules.yml", {"groups": groups})
        self.write("prometheus.yml", {
            "global": {"scrape_interval": "1s", "evaluation_interval": "2s"}, "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": "stories", "file_sd_configs": [{"files": ["*.json"]}],
                                "metric_relabel_configs": relabel}]})

    def write(self, name, content):
        new = Path(self.directory, name + ".new")
        new.write_text(json.dumps(content))
        new.rename(Path(self.directory, name))

    def argv(self):
        return [PROGRAM, "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=" + self.address]

    def wait_ready(self, seconds=t4test.START_SECONDS):
        wait_for("Prometheus", lambda: self.query("vector(1)"), seconds)

    def query(self, expr):
        """Returns the labels of each result."""
        with DIRECT.open("http://%s/api/v1/query?query=%s" % (self.address, urllib.parse.quote(expr)), timeout=60) as page:
            return [result["metric"] for result in json.load(page)["data"]["result"]]

    def scrape(self, job, addresses):
        self.write(job + ".json", [{"targets": addresses, "labels": {"job": job, "namespace": job}}])

    def firing(self, job):
        return {(labels["alertname"], labels["severity"]) for labels in self.query('ALERTS{alertstate="firing", job="%s"}' % job)}

    def ever_fired(self, job):
        return self.query('count_over_time(ALERTS{alertstate="firing", job="%s"}[1d])' % job)
