"""buckettest.py - servers whose bucket a test can harm, and the writes that must survive that.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import contextlib
import fcntl
import hashlib
import http.client
import os
import re
import shutil
import struct
import subprocess
import tempfile
import time
import traceback
import urllib.parse
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import object_servers
import storetest
import t4test
from clustertest import wait_for
from resttest import Rest

LOCK, MANIFEST, REGISTRY = "leader-lock", "manifest/latest", "branches/latest"
LEASE = "--leadership-lease=1500ms"
DURABLE = {"t4-durability": "object"}
JUMP = 2**36


class Directory:
    """The objects of a file:// store."""

    def __init__(self, url: str) -> None:
        self.top = Path(url.partition("://")[2])

    def path(self, key: str) -> Path:
        return self.top / key.replace("/", "+/")

    def list(self, prefix: str = "") -> list[str]:
        keys = (os.path.relpath(os.path.join(folder, name), self.top).replace("+/", "/")
                for folder, _, names in os.walk(self.top) for name in names)
        return sorted(key for key in keys if key.startswith(prefix) and "/." not in "/" + key)

    def get(self, key: str) -> bytes:
        return self.path(key).read_bytes()[:-32]

    def put(self, key: str, body: bytes) -> None:
        new = self.top.with_name(self.top.name + ".new")
        new.write_bytes(body + b"t4object" + struct.pack("<Q", len(body)) + os.urandom(16))
        self.path(key).parent.mkdir(parents=True, exist_ok=True)
        with open(self.top / ".lock") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            new.rename(self.path(key))

    def delete(self, key: str) -> None:
        self.path(key).unlink(missing_ok=True)


class S3Prefix:
    """The same on an S3 server that the test has started."""

    def __init__(self, url: str, store: storetest.S3Store) -> None:
        self.prefix, self.address = url.partition("://bucket/")[2] + "/", store.server_url.removeprefix("http://")

    def ask(self, method: str, path: str, query: str = "", body: bytes = b"") -> bytes:
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": self.address, "x-amz-content-sha256": digest, "x-amz-date": now}
        canonical = "\n".join([method, path, query, *map(":".join, headers.items()), "", ";".join(headers), digest])
        scope, key = now[:8] + "/us-east-1/s3/aws4_request", ("AWS4" + object_servers.SECRET).encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            key = object_servers.sign(key, part)
        headers["authorization"] = (f"AWS4-HMAC-SHA256 Credential={object_servers.ID}/{scope}, "
                                    f"SignedHeaders={';'.join(headers)}, Signature={key.hex()}")
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=120)) as connection:
            connection.request(method, path + "?" * bool(query) + query, body, headers)
            response = connection.getresponse()
            if response.status >= 300:
                raise FileNotFoundError(f"{method} {path}: {response.status}")
            return response.read()

    def list(self, prefix: str = "") -> list[str]:
        page = self.ask("GET", "/bucket", "list-type=2&prefix=" + urllib.parse.quote(self.prefix + prefix, safe="")).decode()
        assert "<IsTruncated>true" not in page
        return sorted(key.removeprefix(self.prefix) for key in re.findall("<Key>(.*?)</Key>", page))

    def get(self, key: str) -> bytes:
        return self.ask("GET", "/bucket/" + self.prefix + key)

    def put(self, key: str, body: bytes) -> None:
        self.ask("PUT", "/bucket/" + self.prefix + key, body=body)

    def delete(self, key: str) -> None:
        self.ask("DELETE", "/bucket/" + self.prefix + key)


class Site:
    """One or more servers. `database` is the one under test, and `objects` is its prefix."""

    def __init__(self, is_on_s3: bool) -> None:
        s3 = storetest.S3Store() if is_on_s3 else None
        self.s3, self.top = s3, tempfile.mkdtemp(prefix="t4test-bucket-")
        self.url = "s3://bucket/" + os.path.basename(self.top) if s3 else f"file://{self.top}/bucket"
        self.store_flags = ["--plugin-option=" + setting for setting in s3.settings] if s3 else []
        self.environment = s3.environment if s3 else {}
        self.servers: list[t4test.T4] = []
        self.database: str | None = None
        self.urls: list[str] = []  # of all databases; the last is the one under test
        self.written: dict[str | None, dict[str, str]] = {}
        self.revision, self.said = 0, ""

    def prefix(self, url: str) -> Directory | S3Prefix:
        return S3Prefix(url, self.s3) if self.s3 else Directory(url)

    @property
    def objects(self) -> Directory | S3Prefix:
        return self.prefix(self.urls[-1])

    def launch(self, *options: str, servers: int = 1) -> None:
        for i in range(servers):
            peer = [f"--peer-listen=127.0.0.1:{t4test.free_port()}", f"--name=s{i}", "--election-timeout=3000"] * (servers > 1)
            self.servers.append(t4test.T4([*["--object-store=" + self.url] * bool(self.url), *self.store_flags, LEASE,
                                           "--segment-size=1MiB", *peer, *options], self.environment))
        self.url = self.url or f"file://{self.servers[0].data_dir}/store"
        self.urls = [self.url + "/catalog" * ("--fleet" in options)]
        self.start()
        if "--fleet" in options:
            self.create("blue")

    def create(self, name: str, **fields: str) -> None:
        self.database = None
        self.urls.append(self.ask("POST", "/databases", {"name": name, "no_auth": True, **fields})["url"])
        self.database = name

    def start(self, *options: str) -> None:
        """Starts the servers that are down. `options` replace those of the same names."""
        names = [option.partition("=")[0] for option in options]
        for server in self.servers:
            server.options = [*(option for option in server.options if option.partition("=")[0] not in names), *options]
            if not server.running():
                server.kill()
                server.start(wait=False)

    def stop(self) -> None:
        for server in self.servers:
            server.stop(120)

    def kill(self) -> None:
        t4test.kill_together(self.servers)

    def lose_disks(self) -> None:
        for server in self.servers:
            shutil.rmtree(server.data_dir)

    def ask(self, *request: Any, database: str | None = None, **query: Any) -> dict:
        """Repeats a REST request until a server has answered it."""
        def answer() -> list[dict]:
            assert all(server.running() for server in self.servers), "a server has exited"
            reply = Rest(self.servers[0], database=database or self.database).call(*request, **query)
            if reply.status >= 500:
                time.sleep(0.2)
                raise ConnectionError(reply)
            assert reply.status < 300, reply
            return [reply]

        return wait_for("a response", answer, 90)[0]

    def put(self, n: int = 1, durable: bool = True) -> None:
        written = self.written.setdefault(self.database, {})
        for _ in range(n):
            key = "k" + os.urandom(4).hex()
            revision = int(self.ask("PUT", "/keys/" + key, key.encode(), DURABLE if durable else {})["revision"])
            assert revision > self.revision, "a revision was used twice"
            self.revision, written[key] = revision, key

    def manifest(self, line: str) -> int:
        found = re.search(rf"^{line} (\d+)", self.objects.get(MANIFEST).decode(), re.M)
        return int(found[1]) if found else 0

    def checkpoint(self) -> None:
        self.put()
        wait_for("a checkpoint", lambda: self.manifest("revision") >= self.revision)

    def await_members(self) -> None:
        wait_for("the sync set", lambda: self.ask("GET", "/keys") and b"\nmembers %d\n" % len(self.servers) in self.objects.get(LOCK))

    def fork(self, name: str, *flags: str) -> None:
        """Creates a branch with a write of its own."""
        assert self.t4("branch", "fork", name, *flags, "--endpoints=" + self.servers[0].address,
                       *[f"--database={self.database}"] * bool(self.database)) == 0
        parent, revision = self.database, self.revision
        self.database = f"{parent}/{name}" if parent else name
        self.written[self.database] = dict(self.written[parent])
        self.put()
        self.database, self.revision = parent, revision

    def flip(self, key: str, at: int | None = None, mask: int = 1) -> None:
        body = bytearray(self.objects.get(key))
        body[len(body) // 2 if at is None else at] ^= mask
        self.objects.put(key, bytes(body))

    def copy(self, url: str = "") -> dict[str, bytes]:
        copy, objects = {}, self.prefix(url or self.urls[-1])
        for key in objects.list():
            with contextlib.suppress(FileNotFoundError):
                copy[key] = objects.get(key)
        return copy

    def t4(self, *words: str) -> int:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("T4_")}
        done = subprocess.run([t4test.T4.binary, *words], env=environment | self.environment, text=True, errors="replace",
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300, check=False)
        self.said = done.stdout
        return done.returncode

    def repair(self, *flags: str, url: str = "") -> int:
        return self.t4("store", "repair", "--object-store=" + (url or self.url), LEASE, *self.store_flags, *flags)

    def verifies(self) -> bool:
        branches = [[self.urls[-1], "--branch=" + name.removeprefix("blue/")] for name in self.written if name and name != "blue"]
        return all(self.t4("verify", "--deep", "--object-store", *words, *self.store_flags) == 0
                   for words in [*([url] for url in self.urls), *branches])

    def check_writes(self) -> None:
        for name, written in self.written.items():
            found = {item["key"]: item["value"] for item in self.ask("GET", "/keys", database=name, prefix="k", limit=1000)["items"]}
            assert found == written, f"{name}: {found.keys() ^ written.keys()}"

    def check_bucket(self) -> None:
        """The running servers take a write, and then the bucket alone has everything."""
        self.put()
        for name in self.written:
            self.ask("PUT", "/keys/other", b"", DURABLE, database=name)
        self.stop()
        assert self.verifies()
        for server in self.servers[1:]:
            server.close()
        del self.servers[1:]
        self.lose_disks()
        self.start()
        self.check_writes()
        self.put()

    def close(self) -> None:
        for server in self.servers:
            server.close()
        if self.s3:
            self.s3.close()
        if not os.environ.get("T4_TEST_KEEP"):
            shutil.rmtree(self.top)


def side_by_side(cases: Sequence[tuple[Callable, bool]], width: int) -> Iterator[str]:
    """Calls each function with a new Site, on S3 if its flag says so. Yields what went wrong."""
    def run(case: tuple[Callable, bool]) -> str:
        with contextlib.closing(Site(case[1])) as site:
            try:
                case[0](site)
            except Exception:
                return "\n".join([traceback.format_exc(), site.said, *(server.log_tail(8) + "\n" for server in site.servers)])
        return ""

    with concurrent.futures.ThreadPoolExecutor(width) as pool:
        yield from pool.map(run, cases)
