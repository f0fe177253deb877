"""What kubeadm.t puts into a cluster, and later looks for.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import hashlib
import http.client
import itertools
import json
import random
import ssl
import string
import threading
import time
import uuid
from collections.abc import Iterator
from typing import Any

import grpc
import t4test
from clustertest import retry
from etcdclient import Client, api
from guidetest import eventually
from kubevalues import protobuf
from machines import Machine

UNREACHABLE = (OSError, http.client.HTTPException)


class Api:
    """A client of any API server. Unlike kubectl, it costs no process for each request."""

    def __init__(self, machine: Machine) -> None:
        self.token = machine.run("kubectl create token default --duration=4h").strip()
        machine.run(f"kubectl create clusterrolebinding {uuid.uuid4().hex} --clusterrole=cluster-admin --serviceaccount=default:default")
        self.context = ssl.create_default_context(cadata=machine.run("cat /etc/kubernetes/pki/ca.crt"))

    @contextlib.contextmanager
    def request(self, machine: Machine, path: str, body: Any = None, seconds: int = 10) -> Iterator[http.client.HTTPResponse]:
        with contextlib.closing(http.client.HTTPSConnection(machine.address, 6443, timeout=seconds, context=self.context)) as connection:
            connection.request("POST" if body else "GET", "/api/v1/namespaces/" + path, body and json.dumps(body),
                               {"Authorization": "Bearer " + self.token, "Content-Type": "application/json"})
            response = connection.getresponse()
            if response.status not in (200, 201):
                raise OSError(f"{machine.name}: {path}: {response.status} {response.read(500)!r}")
            yield response


def name_and_revision(item: Any) -> tuple[str, int]:
    return item["metadata"]["name"], int(item["metadata"]["resourceVersion"])


class Traffic:
    """Creates ConfigMaps through each API server, and may watch them through each."""

    def __init__(self, machines: list[Machine], watched: bool) -> None:
        self.machines, self.api, self.label = machines, Api(machines[0]), uuid.uuid4().hex
        self.written: set[tuple[str, int]] = set()
        self.events: dict[str, list[tuple[str, int]]] = {machine.name: [] for machine in machines if watched}
        self.times = [time.monotonic()]
        self.stop_writing, self.stop_watching = threading.Event(), threading.Event()
        self.writers = [threading.Thread(target=self.write, args=[machine], daemon=True) for machine in machines]

    def create(self, machine: Machine) -> tuple[str, int]:
        with self.api.request(machine, "default/configmaps", {"metadata": {"generateName": "written-", "labels": {"run": self.label}}}) as response:
            write = name_and_revision(json.load(response))
        self.written.add(write)
        self.times.append(time.monotonic())
        return write

    def write(self, machine: Machine) -> None:
        while not self.stop_writing.wait(1):
            with contextlib.suppress(*UNREACHABLE):
                self.create(machine)

    def watch(self, preferred: Machine, revision: int) -> None:
        """Never lists again. A restarted API server lacks the earlier events, so another one has to supply them."""
        events = self.events[preferred.name]
        while not self.stop_watching.wait(0.5):
            for machine in sorted(self.machines, key=lambda machine: machine is not preferred):
                path = f"default/configmaps?watch=1&timeoutSeconds=5&labelSelector=run={self.label}&resourceVersion={revision}"
                with contextlib.suppress(*UNREACHABLE), self.api.request(machine, path) as response:
                    seen = len(events)
                    for line in response:
                        if not line.endswith(b"\n") or (event := json.loads(line))["type"] == "ERROR":
                            break
                        events.append(name_and_revision(event["object"]))
                        revision = events[-1][1]
                    if len(events) > seen:
                        break

    def longest_pause(self) -> float:
        return max(b - a for a, b in itertools.pairwise(self.times))

    def __enter__(self) -> "Traffic":
        revision = int(json.loads(self.machines[0].run("kubectl get --raw /api/v1/namespaces/default/configmaps?limit=1"))["metadata"]["resourceVersion"])
        for machine in self.machines:
            if machine.name in self.events:
                threading.Thread(target=self.watch, args=[machine, revision], daemon=True).start()
        for thread in self.writers:
            thread.start()
        assert eventually(lambda: self.written)
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.stop_writing.set()
        for thread in self.writers:
            thread.join()
        if self.events and not failure:
            last = eventually(lambda: self.create(self.machines[0]))
            assert last
            eventually(lambda: all(last in events for events in self.events.values()))
        self.stop_watching.set()


class Bulk:
    """Half of the bytes are Secrets that do not compress, like Helm's releases. The rest are ConfigMaps with text."""

    NAMESPACE = "bulk"

    def __init__(self, megabytes: int) -> None:
        self.size = megabytes * 10**6
        self.digests: dict[str, bytes] = {}

    def objects(self) -> Iterator[tuple[bytes, bytes]]:
        """Yields keys and values, as an API server would store them."""
        rng = random.Random(1)
        words = ["".join(rng.choices(string.ascii_lowercase, k=rng.randint(2, 12))) for _ in range(5000)]
        text = "".join(f"{rng.choice(words)}: {rng.choice(words)}-{rng.randrange(10**6)}\n" for _ in range(500_000)).encode()
        sizes = {"Secret": 0, "ConfigMap": 0}
        while sum(sizes.values()) < self.size:
            kind, name = min(sizes, key=sizes.__getitem__), f"{rng.getrandbits(64):016x}"
            if kind == "Secret":
                data = rng.randbytes(rng.randint(1_000, 128_000))
            else:
                start = rng.randrange(len(text) - 16_000)
                data = text[start:start + rng.randint(200, 16_000)]
            sizes[kind] += len(data)
            self.digests[name] = hashlib.sha256(data).digest()
            metadata = [(1, name.encode()), (3, self.NAMESPACE.encode()), (5, str(uuid.uuid4()).encode()), (8, [(1, int(time.time()))])]
            yield (f"/registry/{kind.lower()}s/{self.NAMESPACE}/{name}".encode(),
                   protobuf("v1", kind, (1, metadata), (2, [(1, b"data"), (2, data)]), *[(3, b"Opaque")] * (kind == "Secret")))

    def write(self, machine: Machine) -> None:
        """Writes directly to this machine's member."""
        ca, key, certificate = (machine.run("cat /etc/kubernetes/pki/etcd/" + file).encode()
                                for file in ("ca.crt", "healthcheck-client.key", "healthcheck-client.crt"))
        with contextlib.closing(Client("unused:1")) as client:
            client.close()
            client.channel = grpc.secure_channel(machine.address + ":2379", grpc.ssl_channel_credentials(ca, key, certificate), t4test.CHANNEL_OPTIONS)
            self.send(client)

    def send(self, client: Client) -> None:
        objects = self.objects()
        while batch := [api.PutRequest(key=key, value=value) for key, value in itertools.islice(objects, 256)]:
            for request, call in [(request, client.begin("KV/Put", request)) for request in batch]:
                if call.exception():
                    retry(client.call, "KV/Put", request)

    def differences(self, machine: Machine) -> list[str]:
        """Returns the names of some objects that this machine's API server lacks, or returns with other data."""
        client, found = Api(machine), {}
        for resource, decode in (("secrets", base64.b64decode), ("configmaps", str.encode)):
            path = first = f"{self.NAMESPACE}/{resource}?limit=1000"
            while path:
                def read(path: str = path) -> Any:
                    with client.request(machine, path, seconds=120) as response:
                        return json.load(response)

                page = eventually(read) or read()
                found |= {item["metadata"]["name"]: hashlib.sha256(decode(item["data"].get("data", ""))).digest() for item in page["items"]}
                path = (token := page["metadata"].get("continue")) and f"{first}&continue={token}"
        return [name for name, digest in self.digests.items() if found.get(name) != digest][:10]
