"""The Debian system in which one architecture's files are built, always in the same folders.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import bare_debian
from bare_debian import APT

TOP = Path(__file__).resolve().parents[2]
SUITE = "bookworm"  # the oldest that t4 supports, because its programs also run on later ones


def git(*words: str | Path) -> str:
    return subprocess.check_output(["git", "-C", TOP, *words], text=True).strip()


class Builder:
    """Has the commit's files in /srv/t4, and writes its results to /srv/out."""

    def __init__(self, work: Path, arch: str, commit: str) -> None:
        self.arch, self.commit = arch, commit
        self.root, self.log = work / f"release-{arch}", work / f"release-{arch}.log"
        self.source, self.out = self.root / "srv/t4", self.root / "srv/out"
        self.variables = [f"ARCH={arch}", "SOURCE_DATE_EPOCH=" + git("log", "-1", "--format=%ct", commit),
                          "PYTHONHASHSEED=0", "CCACHE_DIR=/var/cache/ccache", "CCACHE_DEPEND=1",
                          "CCACHE_COMPILERCHECK=%compiler% --version",  # each run installs it again
                          "DEB_CFLAGS_STRIP=-g",  # the programs are stripped anyway
                          "DEB_BUILD_OPTIONS=noautodbgsym " + os.environ.get("DEB_BUILD_OPTIONS", "")]

    def run(self, step: str, script: str) -> None:
        sys.stderr.write(f"{self.arch}: {step}\n")
        with self.log.open("a") as log:
            status = subprocess.call([*bare_debian.enter(self.root), *self.variables, "bash", "-euc", "cd /srv/out\n" + script],
                                     stdin=subprocess.DEVNULL, stdout=log, stderr=log, umask=0o022)
        if status != 0:
            sys.exit(f"{self.log.read_text(errors='replace')[-2000:]}\n{step} failed for {self.arch}: see {self.log}")

    def archive(self, prefix: str, path: Path) -> None:
        git("-c", "tar.umask=022", "-c", "core.autocrlf=false", "archive", "--prefix=" + prefix, "-o", path, self.commit)

    def prepare(self) -> None:
        """Creates the system, or updates the one of an earlier run."""
        self.root.mkdir(parents=True, exist_ok=True)
        self.log.write_text("")
        bare_debian.add_toolchain(self.root, self.arch)
        security = self.root / "etc/apt/sources.list.d/security.list"
        if not security.exists():
            bare_debian.create(self.root, self.root.parent, SUITE)
            security.write_text(f"deb http://deb.debian.org/debian-security {SUITE}-security main\n")
        shutil.rmtree(self.root / "srv", ignore_errors=True)
        self.source.mkdir(parents=True)
        self.out.mkdir()
        self.archive("t4/", self.root / "srv/t4.tar")
        self.run("installing the build tools", f"""tar -C /srv -xf /srv/t4.tar
            cross=
            [ $ARCH = $(dpkg --print-architecture) ] || cross="-a $ARCH -P cross"
            dpkg --add-architecture $ARCH; dpkg --configure --pending
            {APT} update --error-on=any; {APT} dist-upgrade
            {APT} install ca-certificates ccache libcmocka-dev:$ARCH libc6-dev:$ARCH protobuf-compiler-grpc
            {APT} build-dep $cross /srv/t4/contrib
            {APT} clean""")

    def compile(self) -> None:
        self.run("compiling the Debian packages",
                 'CC="ccache $(dpkg-architecture -a$ARCH -qDEB_HOST_GNU_TYPE)-gcc" /srv/t4/contrib/debian/mkdeb $ARCH')

    def repack(self) -> None:
        """The wheel and the images get the packages' programs, so nothing is compiled twice."""
        self.run("packing the wheel and the images", """
            for package in t4_*.deb libt4-0_*.deb; do dpkg-deb --extract $package /srv/unpacked; done
            T4_BUNDLE_FROM=$(echo /srv/unpacked/usr/lib/*-linux-gnu) /srv/t4/contrib/python/mkwheel
            /srv/t4/contrib/image/mkimage.py --etcd --unpacked=/srv/unpacked $ARCH""")
