#!/usr/bin/env python3
"""Builds the container image from Debian's packages, without a daemon and without root.

Writes t4-image-VERSION-ARCH.tar to the current folder, and works in ./packaging/image-ARCH.
With --etcd, it also writes t4-etcd-image-VERSION-ARCH.tar: the same files, with etcd's program names and settings.
With --operator, it writes t4-operator-image-VERSION-ARCH.tar, and needs only Go, or the program in $GO.

SPDX-License-Identifier: Apache-2.0
"""

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True

import oci  # noqa: E402
from sysroot import TRIPLETS, Sysroot, output  # noqa: E402

HERE = Path(__file__).resolve().parent
TOP = HERE.parents[1]
CONFIG = oci.read_dockerfile(HERE / "Dockerfile", "t4")
ETCD_CONFIG = oci.read_dockerfile(HERE / "Dockerfile", "etcd")
UID = int(CONFIG["User"].split(":")[0])
DATA = "var/lib/t4"
GO = os.environ.get("GO", "go")
OPERATOR_CONFIG = {"User": CONFIG["User"], "Entrypoint": ["/t4-operator"],
                   "Labels": CONFIG["Labels"] | {"org.opencontainers.image.title": "t4-operator"}}


def check_tools(architectures: list[str]) -> None:
    tools = {"make": "make", "pkg-config": "pkg-config", "protoc-c": "protobuf-c-compiler"}
    for arch in architectures:
        tools[TRIPLETS[arch] + "-readelf"] = "binutils-" + TRIPLETS[arch].replace("_", "-")
    missing = [package for tool, package in tools.items() if not shutil.which(tool)]
    if missing:
        sys.exit("mkimage: tools are missing. Run as root: apt-get install " + " ".join(missing))


def install_t4(sysroot: Sysroot, build: Path, root: Path) -> None:
    """Compiles against the same libraries that the image gets."""
    triplet, path = sysroot.triplet, sysroot.path
    env = {name: value for name, value in os.environ.items() if not name.startswith("MAKE")}
    env.update(PKG_CONFIG_PATH="", PKG_CONFIG_SYSROOT_DIR=str(path),
               PKG_CONFIG_LIBDIR=f"{path}/usr/lib/{triplet}/pkgconfig:{path}/usr/share/pkgconfig")
    compiler = env.get("CC", "gcc") if triplet.startswith(os.uname().machine) else triplet + "-gcc"
    build.mkdir(exist_ok=True)
    subprocess.run([TOP / "configure", "-q", "--prefix=/usr", "--with-luajit", "--host=" + triplet,
                    "cross_compiling=yes", f"CC={compiler} --sysroot={path}",
                    f"CFLAGS={env.get('CFLAGS', '-O2')} -fstack-protector-strong",
                    f"CPPFLAGS=-D_FORTIFY_SOURCE=2 -isystem {path}/usr/include/{triplet} -isystem {path}/usr/include",
                    f"LDFLAGS=-s -Wl,--as-needed,-z,relro,-z,now -L{path}/usr/lib/{triplet} "
                    f"-Wl,-rpath-link,{path}/usr/lib/{triplet}:{path}/lib/{triplet}"],
                   cwd=build, env=env, check=True)
    subprocess.run(["make", "-s", f"-j{len(os.sched_getaffinity(0))}", "install-runtime",
                    "install-openid", f"DESTDIR={root}"], cwd=build, env=env, check=True)


def copy_t4(program: Path, root: Path) -> None:
    """Takes t4 and its plugins from a build folder or an installation."""
    plugins = [*program.parent.glob("plugins/*.so")] or [*program.parent.parent.glob("lib/t4/*.so")]
    if not plugins:
        sys.exit(f"mkimage: {program} has no plugins. Name the t4 in a build folder or in an installation")
    for folder, files in (("usr/bin", [program]), ("usr/lib/t4", plugins)):
        subprocess.run(["install", "--strip", "-D", "-t", root / folder, *files], check=True)
    # It was compiled for another prefix, but looks here first.
    (root / "usr/bin/plugins").symlink_to("../lib/t4")


def copy_packaged_t4(unpacked: Path, triplet: str, root: Path) -> None:
    """Takes t4 from its Debian packages. The plugins move to where every image has them."""
    plugins = f"usr/lib/{triplet}/t4"
    for source, target in (("usr/bin", "usr/bin"), ("usr/share/t4", "usr/share/t4"), (plugins, "usr/lib/t4")):
        shutil.copytree(unpacked / source, root / target)
    (root / plugins).parent.mkdir()
    (root / plugins).symlink_to("../t4")


def add_system_files(sysroot: Sysroot, root: Path) -> None:
    sysroot.copy_libraries([root / "usr/bin/t4", *root.glob("usr/lib/t4/*.so")], root)
    sysroot.copy(f"usr/lib/{sysroot.triplet}/ossl-modules/legacy.so", root)  # for old PKCS#12 files
    sysroot.copy("etc/os-release", root)
    sysroot.copy("etc/debian_version", root)
    for license in sysroot.path.glob("usr/share/common-licenses/*"):
        sysroot.copy(str(license.relative_to(sysroot.path)), root)
    sysroot.copy_package_record("ca-certificates", root)
    sysroot.copy_package_record("tzdata", root)
    # "localtime" links to /etc. "posix" and "right" repeat all zones.
    shutil.copytree(sysroot.path / "usr/share/zoneinfo", root / "usr/share/zoneinfo", symlinks=True,
                    ignore=shutil.ignore_patterns("localtime", "posix", "right", "*.tab", "*.zi", "leap*"))
    certificates = sorted(sysroot.path.glob("usr/share/ca-certificates/mozilla/*.crt"))
    for name, text in {
        "etc/ssl/certs/ca-certificates.crt": "".join(c.read_text() for c in certificates),
        "etc/passwd": f"root:x:0:0::/:/sbin/nologin\nt4:x:{UID}:{UID}::/{DATA}:/sbin/nologin\n",
        "etc/group": f"root:x:0:\nt4:x:{UID}:\n",
        "etc/nsswitch.conf": "hosts: files dns\n",
        "usr/share/doc/t4/LICENSE": (TOP / "LICENSE").read_text(),
    }.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for name, mode in {"usr/lib/ssl": 0o755, "tmp": 0o1777, DATA: 0o700}.items():
        (root / name).mkdir(parents=True)
        (root / name).chmod(mode)
    (root / "usr/lib/ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")


def make_root(arch: str, root: Path | None = None, program: Path | None = None, unpacked: Path | None = None) -> Path:
    work = Path.cwd() / "packaging" / f"image-{arch}"
    if root is None:
        root = work / "root"
        shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    libraries = re.findall(r"^ (\S+-dev),$", (TOP / "contrib/debian/control").read_text(), re.M)
    sysroot = Sysroot(work, arch, ["base-files", "ca-certificates", "libc6-dev", "tzdata", *libraries])
    if program:
        copy_t4(program, root)
    elif unpacked:
        copy_packaged_t4(unpacked, sysroot.triplet, root)
    else:
        install_t4(sysroot, work / "build", root)
    add_system_files(sysroot, root)
    return root


def add_etcd_names(root: Path) -> None:
    (root / "usr/local/bin").mkdir(parents=True)
    for name in ("etcd", "etcdctl", "etcdutl"):
        (root / "usr/local/bin" / name).symlink_to("../../bin/t4")


def etcd_tag(version: str) -> str:
    """kubeadm needs the name etcd, and compares tags as semantic versions of etcd."""
    parts = re.findall(r'#define NODE_ETCD_(?:MINOR|VERSION) .*"(.+)"', (TOP / "src/node/node.h").read_text())
    return f"localhost/t4/etcd:{''.join(parts)}-t4.{version}"


def operator_layer(arch: str) -> bytes:
    """The program is static, and trusts only the CAs that Kubernetes gives it. So the rest is licenses."""
    def go(*words: str | Path) -> str:
        return subprocess.check_output([GO, *words], text=True, cwd=TOP / "contrib/operator",
                                       env=dict(os.environ, GOOS="linux", GOARCH=arch, CGO_ENABLED="0", GOTOOLCHAIN="auto"))

    with tempfile.TemporaryDirectory() as root:
        go("build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", Path(root, "t4-operator"))
        modules = go("list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}")
        folders = dict(line.split(" ", 1) for line in modules.splitlines() if line)
        for name, folder in (folders | {"go": go("env", "GOROOT").strip(), "t4": str(TOP)}).items():
            docs = Path(root, "usr/share/doc", name)
            docs.mkdir(parents=True, exist_ok=True)
            for text in Path(folder).iterdir():
                if text.is_file() and re.match("LICENSE|NOTICE", text.name, re.I):
                    shutil.copyfile(text, docs / text.name)
        return oci.layer(Path(root), {})


def write_archive(name: str, layer: bytes, config: dict[str, Any], arch: str, program: Path | None = None) -> None:
    version = re.findall(r"\d+\.\d+\.\S+", output(program or TOP / "configure", "--version"))[0]
    archive = Path(f"{name}-image-{version}-{arch}.tar")
    oci.write(archive, layer, config, arch, etcd_tag(version) if config is ETCD_CONFIG else f"{name}:{version}")
    print(f"wrote {archive} ({archive.stat().st_size / 1e6:.0f} MB)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("arch", nargs="*", help="amd64 or arm64; default: this machine's")
    parser.add_argument("--etcd", action="store_true",
                        help="also build the image that stands in for etcd's; with --root, write its links to ROOT-etcd")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--root", type=Path, help="write the files to this new folder instead; needs root")
    mode.add_argument("--operator", action="store_true", help="build the Kubernetes operator's image instead")
    mode.add_argument("--program", type=Path, help="for tests: pack this machine's build of t4, and compile nothing")
    mode.add_argument("--unpacked", type=Path, help="take t4 from this folder of unpacked Debian packages, and compile nothing")
    args = parser.parse_args()
    if args.program and args.arch:
        parser.error("--program works only for this machine's architecture")
    if args.operator and not shutil.which(GO):
        sys.exit("mkimage: the operator needs Go. Install it from https://go.dev/dl")
    if not args.operator and not shutil.which("apt-get"):
        sys.exit("mkimage: this needs Debian 12. Elsewhere, use contrib/image/Dockerfile")
    native = [GO, "env", "GOHOSTARCH"] if args.operator else ["dpkg", "--print-architecture"]
    architectures = args.arch or [output(*native).strip()]
    if not set(architectures) <= set(TRIPLETS):
        parser.error("the architecture must be amd64 or arm64")
    if not args.operator:
        check_tools(architectures)
    os.umask(0o022)
    for arch in architectures:
        if args.operator:
            write_archive("t4-operator", operator_layer(arch), OPERATOR_CONFIG, arch)
        elif args.root:
            os.chown(make_root(arch, args.root.resolve()) / DATA, UID, UID)
            if args.etcd:
                add_etcd_names(Path(f"{args.root}-etcd"))
        else:
            program = args.program and args.program.resolve()
            root = make_root(arch, program=program, unpacked=args.unpacked)
            write_archive("t4", oci.layer(root, {DATA: UID}), CONFIG, arch, program)
            if args.etcd:
                add_etcd_names(root)
                write_archive("t4-etcd", oci.layer(root, {DATA: UID}), ETCD_CONFIG, arch, program)


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as failure:
        sys.exit("mkimage: this command failed: " + shlex.join(map(str, failure.cmd)))
    except OSError as failure:
        sys.exit(f"mkimage: {failure}")
