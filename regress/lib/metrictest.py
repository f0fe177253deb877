"""metrictest.py - reads /metrics with its labels.

SPDX-License-Identifier: Apache-2.0
"""

import re

from clustertest import DIRECT


def page(server):
    with DIRECT.open("http://%s/metrics" % server.metrics_address, timeout=120) as response:
        return response.read().decode()


def samples(text):
    """Returns [(name, labels, value)]."""
    return [(name, dict(re.findall(r'(\w+)="(.*?)"', labels)), float(value))
            for name, labels, value in re.findall(r"^(\w+)(\{.*\})? (\S+)$", text, re.M)]


def total(server, metric, **wanted):
    return sum(value for name, labels, value in samples(page(server))
               if name == metric and wanted.items() <= labels.items())
