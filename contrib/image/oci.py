"""Writes an OCI image archive. The same files always give the same bytes.

SPDX-License-Identifier: Apache-2.0
"""

import hashlib
import io
import json
import os
import tarfile
import time
import zlib
from pathlib import Path
from typing import Any

MEDIA = "application/vnd.oci.image."
EPOCH = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))


def read_dockerfile(path: Path, name: str) -> dict[str, Any]:
    """Returns the settings of a stage as an OCI configuration."""
    stage = path.read_text().split(f" AS {name}\n")[1].split("\nFROM ")[0]
    given = dict(line.split(" ", 1) for line in stage.splitlines() if " " in line)
    return {"User": given["USER"], "Env": given["ENV"].split(),
            "ExposedPorts": {port: {} for port in given["EXPOSE"].split()},
            "Volumes": {volume: {} for volume in given.get("VOLUME", "").split()},
            "Labels": dict(label.split("=") for label in given["LABEL"].split()),
            "Entrypoint": json.loads(given.get("ENTRYPOINT", "[]")), "Cmd": json.loads(given["CMD"])}


def layer(root: Path, owners: dict[str, int]) -> bytes:
    """Packs a folder. Paths that are not in `owners` belong to root."""
    def normalize(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        owner = owners.get(entry.name, 0)
        entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = owner, owner, "", "", EPOCH
        return entry

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for path in sorted(root.iterdir()):
            tar.add(path, path.name, filter=normalize)
    return packed.getvalue()


def digest(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def blob_path(descriptor: dict[str, Any]) -> str:
    return "blobs/" + descriptor["digest"].replace(":", "/")


def encode(content: object) -> bytes:
    return json.dumps(content).encode()


def write(path: Path, contents: bytes, settings: dict[str, Any], arch: str, tag: str) -> None:
    files = {"oci-layout": encode({"imageLayoutVersion": "1.0.0"})}

    def blob(kind: str, data: bytes) -> dict[str, Any]:
        descriptor = {"mediaType": MEDIA + kind, "digest": digest(data), "size": len(data)}
        files[blob_path(descriptor)] = data
        return descriptor

    platform = {"architecture": arch, "os": "linux"}
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(EPOCH))
    gzip = zlib.compressobj(6, wbits=31)  # the header of gzip.compress() depends on Python's version
    packed = blob("layer.v1.tar+gzip", gzip.compress(contents) + gzip.flush())
    config = blob("config.v1+json", encode({
        **platform, "created": created, "config": settings,
        "history": [{"created": created, "created_by": "mkimage.py"}],
        "rootfs": {"type": "layers", "diff_ids": [digest(contents)]}}))
    manifest = blob("manifest.v1+json", encode({
        "schemaVersion": 2, "mediaType": MEDIA + "manifest.v1+json", "config": config, "layers": [packed]}))
    # containerd expands a short name in this way when it looks for a local image.
    names = {"io.containerd.image.name": tag if "/" in tag else "docker.io/library/" + tag,
             "org.opencontainers.image.ref.name": tag}
    files["index.json"] = encode({"schemaVersion": 2, "mediaType": MEDIA + "index.v1+json",
                                  "manifests": [{**manifest, "platform": platform, "annotations": names}]})
    # Docker's classic image store reads this file instead of the index.
    files["manifest.json"] = encode([{"Config": blob_path(config), "RepoTags": [tag],
                                      "Layers": [blob_path(packed)]}])
    partial = path.with_suffix(".new")
    with tarfile.open(partial, "w") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
    partial.replace(path)
