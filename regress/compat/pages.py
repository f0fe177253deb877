"""pages.py - pages for probes and monitors; names, types and labels of metrics.

SPDX-License-Identifier: Apache-2.0
"""

import json
import re

from installed_t4 import Server, compare, names, page
from t4test import CLOSED_PORT, free_port

CHECKS = ("/livez/serializable_read", "/readyz/data_corruption", "/readyz/serializable_read",
          "/readyz/linearizable_read", "/readyz/non_learner")


def answers(tap, server):
    for address, flag, paths in (
            (server.metrics_address, "--metrics-addr",
             ("/metrics", "/health", "/livez", "/readyz", "/version", "/healthz", "/status")
             + CHECKS),
            (server.address, "--listen", ("/metrics", "/health", "/livez", "/readyz", "/version"))):
        wrong = [(path, page(address, path)) for path in paths if page(address, path)[0] != 200]
        tap.equal(wrong, [], "%d pages on %s" % (len(paths), flag))
    tap.equal(page(server.address, "/health")[1], '{"health":"true","reason":""}',
              "/health as etcd's")
    tap.ok(set(json.loads(page(server.address, "/version")[1])) >=
           {"etcdserver", "etcdcluster", "storage"}, "/version as etcd's")
    tap.equal((page(server.address, "/readyz")[1].strip(),
               page(server.metrics_address, "/livez")[1].strip()), ("ok", "ok"),
              "/readyz and /livez say ok")
    tap.ok("[+]linearizable_read ok" in
           page(server.metrics_address, "/readyz?verbose&exclude=non_learner")[1],
           "?verbose and ?exclude")
    tap.equal(page(server.address, "/nothing")[0], 404, "a page that does not exist")


def fields(server):
    found = {"/status " + name for name in names(server.status())}
    text = page(server.metrics_address, "/metrics")[1]
    found.update(re.findall(r"^# TYPE (\S+ \S+)", text, re.M))
    for name, labels in re.findall(r"^(\w+)\{(.*)\} ", text, re.M):
        found.add("labels %s %s" % (name, ",".join(sorted(re.findall(r'(\w+)="', labels)))))
    return found


def optional_metrics(folder):
    """Those of TLS and tracing."""
    with Server("--object-store=file://%s/store" % folder, "--peer-listen=127.0.0.1:%d" % free_port(),
                "--peer-tls-cert=server.pem", "--peer-tls-key=server.key", "--peer-tls-ca=ca.pem",
                environment={"OTEL_EXPORTER_OTLP_ENDPOINT": "http://" + CLOSED_PORT}) as server:
        server.add_tls(host="127.0.0.1")
        return {line for line in fields(server.start()) if "_tls_" in line or "_trace_" in line}


def check(tap, folder):
    with Server("--metrics=extensive") as server:
        server.start()
        server.t4("put", "a", "1")
        answers(tap, server)
        compare(tap, "pages.txt", fields(server) | optional_metrics(folder), "metrics, labels and fields of /status")
