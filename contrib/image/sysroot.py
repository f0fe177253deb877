"""Debian packages of any architecture, unpacked in a folder. Nothing is installed or run.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

TRIPLETS = {"amd64": "x86_64-linux-gnu", "arm64": "aarch64-linux-gnu"}


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True, env=dict(os.environ, LC_ALL="C"))


def download(folder: Path, arch: str, packages: list[str]) -> list[Path]:
    """Fetches packages and their dependencies. apt uses this machine's sources, but its own state."""
    shutil.rmtree(folder / "archives", ignore_errors=True)
    for name in ("lists", "archives"):
        (folder / name / "partial").mkdir(parents=True, exist_ok=True)
    (folder / "status").touch()
    (folder / "apt.conf").write_text(f"""
        #clear APT::Architectures;
        #clear APT::Update;
        #clear Acquire::IndexTargets::deb::DEP-11;
        APT {{ Architecture "{arch}"; Architectures {{ "{arch}"; }}; Install-Recommends "false"; }};
        Dir {{ State "{folder}"; State::status "{folder}/status"; Cache "{folder}"; }};
        Acquire::Languages "none";
    """)
    apt = ["apt-get", "-qq", "-c", str(folder / "apt.conf")]
    output(*apt, "update")
    output(*apt, "install", "--download-only", *packages)
    return sorted(folder.glob("archives/*.deb"))


class Sysroot:
    def __init__(self, work: Path, arch: str, packages: list[str]) -> None:
        self.path, self.triplet = work / "sysroot", TRIPLETS[arch]
        print(f"fetching Debian's packages for {arch}", flush=True)
        self.debs = {deb.name.split("_")[0]: deb for deb in download(work / "apt", arch, packages)}
        self.owners: dict[str, str] = {}
        shutil.rmtree(self.path, ignore_errors=True)
        for package, deb in self.debs.items():
            for name in output("dpkg-deb", "--vextract", deb, self.path).splitlines():
                self.owners[os.path.normpath(name)] = package
                # An absolute link would lead to this machine's own files.
                link = self.path / name
                if link.is_symlink() and link.readlink().is_absolute():
                    target = self.path / link.readlink().relative_to("/")
                    link.unlink()
                    link.symlink_to(target)

    def copy(self, name: str, root: Path) -> None:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(self.path / name, root / name)
        self.copy_package_record(self.owners[name], root)

    def copy_package_record(self, package: str, root: Path) -> None:
        """Adds the license, and the version where vulnerability scanners look for it."""
        record, docs = root / "var/lib/dpkg/status.d" / package, Path("usr/share/doc", package)
        if record.exists():
            return
        record.parent.mkdir(parents=True, exist_ok=True)
        record.write_text(output("dpkg-deb", "--field", self.debs[package]))
        (root / docs).mkdir(parents=True)
        shutil.copy(self.path / docs / "copyright", root / docs)

    def copy_libraries(self, programs: list[Path], root: Path) -> None:
        """Copies the loader and all libraries that the programs need."""
        for program in programs:
            headers = output(self.triplet + "-readelf", "--program-headers", "--dynamic", program)
            names = re.findall(r"program interpreter: /(.*)\]", headers)
            for library in re.findall(r"\(NEEDED\).*\[(.*)\]", headers):
                name = f"lib/{self.triplet}/{library}"
                names.append(name if name in self.owners else "usr/" + name)
            for name in names:
                if not (root / name).exists():
                    self.copy(name, root)
                    self.copy_libraries([root / name], root)
