#!/usr/bin/env python3
"""Builds and signs the files of a release from the last commit.

Replaces ./release once everything has worked, and works in ./packaging.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import os
import shlex
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True

import sbom  # noqa: E402
from builder import TOP, Builder, git  # noqa: E402

UNSIGNED = "none"


def sign(key: str, data: bytes) -> bytes:
    return subprocess.check_output(["gpg", "--local-user", key, "--armor", "--detach-sign"], input=data)


def check_needs(key: str) -> None:
    """Finds what would otherwise fail after the long build."""
    if not key:
        sys.exit(f"mkrelease: name the GnuPG key that signs the release, as in make release KEY=FINGERPRINT, or give KEY={UNSIGNED}")
    if missing := [tool for tool in ("apt-config", "debootstrap", "git", "go", "micromamba") if not shutil.which(tool)]:
        sys.exit(f"mkrelease: install {', '.join(missing)} first")
    if os.geteuid() != 0:
        sys.exit("mkrelease: run this as root, because it builds in a Debian system of its own")
    if git("status", "--porcelain", "--untracked-files=no"):
        sys.exit(f"mkrelease: {TOP} has changes that the release would lack. Commit them first")
    if key != UNSIGNED:
        sign(key, b"")


def pack_sources(builder: Builder, version: str) -> None:
    """The builder's gzip and tar give the same bytes on every machine."""
    builder.archive(f"t4-{version}/", builder.out / f"t4-{version}.tar")
    builder.run("packing the sources and the chart", f"""gzip -9n t4-{version}.tar
        tar -C /srv/t4/contrib --sort=name --transform=s/^helm/t4/ -I 'gzip -9n' -cf t4-chart-{version}.tgz helm""")


def build_operator(builder: Builder) -> None:
    """Debian's Go is too old, so this machine's compiles it, without the caller's flags."""
    print(f"{builder.arch}: compiling the operator", file=sys.stderr, flush=True)
    subprocess.run(["env", *builder.variables, "GO=go", "GOFLAGS=-mod=readonly", "GOWORK=off", "GOAMD64=v1", "GOARM64=v8.0",
                    builder.source / "contrib/image/mkimage.py", "--operator", builder.arch],
                   cwd=builder.out, stdout=subprocess.DEVNULL, check=True)


def build(builder: Builder) -> None:
    builder.compile()
    builder.repack()
    build_operator(builder)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--key", default="", help=f"the GnuPG key that signs the checksums, or {UNSIGNED}")
    parser.add_argument("arch", nargs="+", choices=["amd64", "arm64"])
    args = parser.parse_args()
    check_needs(args.key)
    os.umask(0o022)
    commit = git("rev-parse", "HEAD")
    version = subprocess.check_output([TOP / "configure", "--version"], text=True).split()[2]
    work, release = Path.cwd() / "packaging", Path.cwd() / "release"
    if release.exists() and not (release / "SHA256SUMS").exists():
        sys.exit(f"mkrelease: {release} is not an earlier release. Move it away")

    builders = [Builder(work, arch, commit) for arch in sorted(set(args.arch))]
    for builder in builders:
        builder.prepare()
    with ThreadPoolExecutor() as pool:  # most steps use only one core
        list(pool.map(build, builders))
    pack_sources(builders[0], version)

    files = work / "release.new"
    shutil.rmtree(files, ignore_errors=True)
    files.mkdir()
    for builder in builders:
        for path in filter(Path.is_file, builder.out.iterdir()):
            shutil.copyfile(path, files / path.name)
    sbom.write(files, version, commit, [builder.root for builder in builders])
    sums = "".join(f"{sbom.sha256(path)}  {path.name}\n" for path in sorted(files.iterdir()))
    (files / "SHA256SUMS").write_text(sums)
    if args.key != UNSIGNED:
        (files / "SHA256SUMS.asc").write_bytes(sign(args.key, sums.encode()))
    shutil.rmtree(release, ignore_errors=True)
    files.rename(release)
    print(f"wrote t4 {version} ({commit[:12]}) to {release}" + (", without a signature" if args.key == UNSIGNED else ""))


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as failure:
        sys.exit("mkrelease: this command failed: " + shlex.join(map(str, failure.cmd)))
    except OSError as failure:
        sys.exit(f"mkrelease: {failure}")
