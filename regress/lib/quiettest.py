"""quiettest.py - false alarms: what t4 doctor and the servers' logs say about a healthy set-up.

SPDX-License-Identifier: Apache-2.0
"""

import json
import re

from clustertest import wait_for

# All that a test machine may cause: its servers share one disk with the bucket, and other tests keep it busy.
OF_THE_MACHINE = {"same_disk", "disk_slow"}
LOGGED_FOR_THE_MACHINE = "syncs of the log are slow|the disk does not respond|stores writes far more slowly"
# True findings and warnings, for a fleet without logins.
OPEN_FLEET = ("catalog_open", "database_unprotected", "the catalog has authentication off")


def await_connections(servers, members_of):
    """A server is ready once it follows the leader. It may learn of the other followers, and reach them, a moment later."""
    wait_for("the connections", lambda: len(servers) ** 2 == sum(
        member["state"] != "unreachable" for server in servers for member in members_of(server)))


def findings(printed, *expected):
    """The problems in the output of t4 doctor --json. Notes are none."""
    try:
        found = json.loads(printed)["findings"]
    except ValueError:
        return [printed]
    return ["%s: %s %s" % (f["check"], f["text"], f.get("reason", "")) for f in found if f["severity"] != "note" and f["check"] not in {*OF_THE_MACHINE, *expected}]


def warnings(log, *expected):
    return [line for line in re.findall(r"^\S+ (?:WARN|ERROR) .*", log, re.M) if not re.search("|".join([LOGGED_FOR_THE_MACHINE, *expected]), line)]
