"""Writes a release's bill of materials in CycloneDX 1.5, from what its files really contain.

SPDX-License-Identifier: Apache-2.0
"""

import email
import fnmatch
import hashlib
import json
import re
import subprocess
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

from bare_debian import TOOLCHAIN

Component = dict[str, Any]


def sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def library(kind: str, name: str, version: str, qualifiers: str = "") -> Component:
    return {"type": "library", "name": name, "version": version, "purl": f"pkg:{kind}/{name}@{quote(version)}{qualifiers}"}


def debian_package(record: str) -> Component:
    fields = email.message_from_string(record)
    # Debian's advisories name the source package.
    source = fields.get("Source", fields["Package"]).split()[0]
    return library("deb/debian", fields["Package"], fields["Version"],
                   f"?arch={fields['Architecture']}&distro=debian-12&upstream={quote(source)}")


def conda_package(record: Path) -> Component:
    fields = json.loads(record.read_text())
    return library("conda", fields["name"], fields["version"], f"?build={fields['build']}&channel=conda-forge")


def go_modules(program: bytes) -> Iterator[Component]:
    """Go's linker records its own version and each module in the program."""
    for version in re.findall(rb"\xff Go buildinf:.{19}go([\d.]+)", program, re.S):
        yield library("golang", "stdlib", version.decode())
    for name, version in re.findall(rb"^dep\t(\S+)\t(\S+)\th1:", program, re.M):
        yield library("golang", name.decode(), version.decode())


def in_image(path: Path) -> Iterator[Component]:
    with tarfile.open(path) as image:
        (name,) = json.load(image.extractfile("manifest.json"))[0]["Layers"]
        with tarfile.open(fileobj=image.extractfile(name), mode="r|gz") as layer:
            for entry in layer:
                if entry.name.startswith("var/lib/dpkg/status.d/"):
                    yield debian_package(layer.extractfile(entry).read().decode())
                elif entry.name == "t4-operator":
                    yield from go_modules(layer.extractfile(entry).read())


def in_wheel(path: Path) -> Iterator[Component]:
    with zipfile.ZipFile(path) as wheel:
        for name in fnmatch.filter(wheel.namelist(), "*.dist-info/licenses/*/status"):
            yield debian_package(wheel.read(name).decode())


def in_order(components: Iterator[Component]) -> list[Component]:
    return [component for _, component in sorted({c["purl"]: c for c in components}.items())]


def describe(path: Path) -> Component:
    file: Component = {"type": "file", "name": path.name, "hashes": [{"alg": "SHA-256", "content": sha256(path)}]}
    if path.suffix == ".tar":
        file.update(type="container", components=in_order(in_image(path)))
    elif path.suffix == ".whl":
        file.update(components=in_order(in_wheel(path)))
    elif path.suffix == ".deb":
        depends = subprocess.check_output(["dpkg-deb", "--field", path, "Depends"], text=True).strip()
        file.update(properties=[{"name": "t4:depends", "value": depends}])
    return file


def tools(builders: list[Path], files: list[Component]) -> list[Component]:
    """What the bytes depend on besides the commit."""
    debian = (builders[0] / "etc/debian_version").read_text().strip()
    (go,) = {part["version"] for file in files for part in file.get("components", []) if part["name"] == "stdlib"}
    return [{"type": "operating-system", "name": "debian", "version": debian},
            {"type": "application", "name": "go", "version": go},
            *in_order(conda_package(record) for root in builders for record in root.glob(TOOLCHAIN + "/conda/conda-meta/*.json")),
            *in_order(debian_package(record) for root in builders
                      for record in (root / "var/lib/dpkg/status").read_text().strip().split("\n\n"))]


def write(folder: Path, version: str, commit: str, builders: list[Path]) -> None:
    files = [describe(path) for path in sorted(folder.iterdir())]
    t4 = {"type": "application", "name": "t4", "version": version, "licenses": [{"license": {"id": "Apache-2.0"}}],
          "properties": [{"name": "t4:commit", "value": commit}]}
    bill = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
            "metadata": {"component": t4, "tools": {"components": tools(builders, files)}}, "components": files}
    (folder / f"t4-{version}.cdx.json").write_text(json.dumps(bill, indent=1) + "\n")
