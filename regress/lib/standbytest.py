"""standbytest.py - a standby of a buckettest.Site.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import t4test
from buckettest import MANIFEST, Site
from clustertest import wait_for
from resttest import Rest


def status(server: t4test.T4) -> dict:
    with urllib.request.urlopen(f"http://{server.metrics_address}/status", timeout=60) as page:
        return json.load(page)


def faults(primary: Site, text: str = "") -> str:
    """Sets the faults between a standby and the primary's store. Returns the standby's flag for them."""
    Path(primary.top, "new").write_text(text + "\n")
    return "--standby-plugin-option=fault.control=%s" % Path(primary.top, "new").replace(primary.top + "/control")


class Standby(Site):
    def __init__(self, primary: Site) -> None:
        super().__init__(False)
        self.primary, self.written = primary, primary.written

    def create(self, name: str, **fields: str) -> None:
        """A fleet's standby has the primary's databases."""
        self.urls = [self.url + url.removeprefix(self.primary.url) for url in self.primary.urls]
        self.database = name

    def status(self, server: t4test.T4 | None = None) -> dict:
        return status(server or self.servers[0])

    def keys(self, server: t4test.T4, database: str | None = None) -> dict[str, str] | None:
        assert server.running(), "a server of the standby has exited"
        reply = Rest(server, database=database).get("/keys", prefix="k", limit=1000, serializable="true")
        return {item["key"]: item["value"] for item in reply["items"]} if reply.status == 200 else None

    def await_writes(self) -> None:
        servers = [server for server in self.servers if server.process is not None]
        wait_for("the writes on the standby",
                 lambda: all(self.keys(server, name) == written for server in servers for name, written in self.written.items()), 90)

    def await_manifest(self) -> None:
        wait_for("equal manifests", lambda: self.objects.get(MANIFEST) == self.primary.objects.get(MANIFEST), 90)

    def await_problem(self, words: str) -> None:
        wait_for("a problem with " + words, lambda: words in self.status().get("standby_reason", ""), 90)


@contextlib.contextmanager
def standby_of(primary: Site, *options: str, servers: int = 1, wrapper: str = "") -> Iterator[Standby]:
    """`wrapper` goes before the primary's URL."""
    with contextlib.closing(Standby(primary)) as standby:
        try:
            standby.launch(f"--standby-of={wrapper}{primary.url}", "--standby-interval=100ms", *options, servers=servers)
            standby.await_writes()
            yield standby
        except Exception as error:
            raise AssertionError("\n".join([standby.said[-600:], *(server.log_tail(12) for server in standby.servers)])) from error
