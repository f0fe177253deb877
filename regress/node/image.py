#!/usr/bin/env python3
"""Writes an image of programs from the PATH and their libraries to standard output.

    image.py NAME ENTRYPOINT [PROGRAM...]

It is not compressed, because the node unpacks it at once.

SPDX-License-Identifier: Apache-2.0
"""

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def pack(programs: list[str]) -> bytes:
    layer, libraries = io.BytesIO(), set()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as tar:
        for program in programs:
            path = shutil.which(program) or sys.exit(f"node: {program} is not on the PATH")
            tar.add(path, "bin/" + os.path.basename(path))
            if program == "busybox":
                for applet in set(output(path, "--list").split()) - {program}:
                    link = tarfile.TarInfo("bin/" + applet)
                    link.type, link.linkname = tarfile.SYMTYPE, program
                    tar.addfile(link)
            # ldd omits the loader of a program without libraries.
            libraries.update(re.findall(r"(/\S+)(?: \(0x|\]$)", output("ldd", path) + output("readelf", "-l", path), re.M))
        for library in libraries:
            tar.add(library, library[1:] if "/ld-" in library else "lib/" + os.path.basename(library))
    return layer.getvalue()


def main(name: str, *programs: str) -> None:
    layer = pack(list(programs))
    config = {"architecture": output("dpkg", "--print-architecture").strip(), "os": "linux",
              "config": {"Env": ["PATH=/bin"], "Entrypoint": ["/bin/" + os.path.basename(programs[0])]},
              "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]}}
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    files = {"layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|") as tar:
        for file, data in files.items():
            entry = tarfile.TarInfo(file)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))


if __name__ == "__main__":
    main(*sys.argv[1:])
