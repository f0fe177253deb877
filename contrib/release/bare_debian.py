"""A minimal Debian in a folder, and the command that enters it. Both need root.

SPDX-License-Identifier: Apache-2.0
"""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

TOOLCHAIN = "opt/toolchain"
CLEAN_ENV = ["env", "-i", f"PATH=/{TOOLCHAIN}/bin:/usr/sbin:/usr/bin", "HOME=/root", "DEBIAN_FRONTEND=noninteractive",
             "PIP_CERT=/etc/ssl/certs/ca-certificates.crt", "NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt"]
APT = "apt-get -qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "

# Makes the folder $0 the root of a new mount namespace. Below a mere chroot, tests could not mount.
ENTER = """mount --bind "$0" "$0"; cd "$0"
    mount -t proc proc proc; mount --rbind /sys sys; mount --rbind /dev dev
    mount -t tmpfs -o size=75% tmpfs dev/shm
    pivot_root . mnt; umount -l mnt; cd /; "$@" """

# The copy reaches the network as this machine does: the same proxies, names and local CAs.
COPY = """cp -a "$0/." "$1"; cd "$1"; apt-config dump Acquire >etc/apt/apt.conf.d/host
    echo force-unsafe-io >etc/dpkg/dpkg.cfg.d/disposable
    cp /etc/hosts /etc/resolv.conf etc
    [ ! -d /usr/local/share/ca-certificates ] || cp -rL /usr/local/share/ca-certificates usr/local/share"""


def create(root: Path, cache: Path, suite: str, packages: Sequence[str] = ()) -> None:
    """Fills `root`. An untouched copy stays in `cache` for the next time."""
    base = cache / "+".join([suite, *packages])
    if not base.exists():
        partial = Path(f"{base}.new")
        shutil.rmtree(partial, ignore_errors=True)
        include = ["--include=" + ",".join(packages)] if packages else []
        done = subprocess.run(["unshare", "--mount", "debootstrap", "--variant=minbase", *include, suite, partial],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if done.returncode != 0:
            sys.exit(f"debootstrap could not install {suite}:\n{done.stdout[-2000:]}")
        partial.rename(base)
    subprocess.run(["sh", "-ec", COPY, base, root], check=True)


def add_toolchain(root: Path, *architectures: str) -> None:
    """Gives it GCC 16 and Python 3.15, which Debian lacks."""
    subprocess.run([Path(__file__).resolve().parents[1] / "toolchain", root / TOOLCHAIN, *architectures], check=True)


def enter(root: Path) -> list[str]:
    """The prefix of a command. The command's mounts and processes end with it."""
    return ["unshare", "--pid", "--fork", "--kill-child", "--mount", "sh", "-ec", ENTER, str(root), *CLEAN_ENV]
