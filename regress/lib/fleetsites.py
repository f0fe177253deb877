"""fleetsites.py - a fleet and its standby, each with a directory store.

SPDX-License-Identifier: Apache-2.0
"""

import json

import backuptest
from clustertest import wait_for
from fleettest import FleetCluster, FleetServer


class FleetSite(FleetCluster):
    @property
    def url(self) -> str:
        return "fault+" + self.store.plain_url

    def launch(self, n: int, other: "FleetSite | None" = None) -> None:
        for _ in range(n):
            server = self.add(*["--standby-of=" + other.url] if other else [])
            server.peer = server.peer if n > 1 else None
            server.start(wait=False)
        wait_for("the servers", lambda: all(server.is_ready() for server in self.running()))

    def command(self, *words: str, status: int = 0) -> str:
        return backuptest.t4("standby", *words, "--object-store=" + self.url, status=status)

    def report(self) -> dict:
        return json.loads(self.command("status", "--json"))


def put(server: FleetServer, name: str, value: str) -> int:
    """Waits until that server takes it."""
    return int(wait_for("a write to " + name, lambda: server.rest(name).put("/keys/a", value.encode()).get("revision")))


def await_value(server: FleetServer, name: str, value: str) -> dict:
    def read() -> dict | None:
        reply = server.rest(name).get("/keys/a", serializable="true")
        return reply if reply.get("value") == value else None

    return wait_for(f"{value} in {name}", read)
