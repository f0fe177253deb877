"""packagetest.py - shell commands as assertions, and fresh Debian systems to run them in.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "contrib", "release"))

import bare_debian
import t4test

TAP = t4test.Tap()
BUILD, SRC = t4test.BUILD_DIR, t4test.SRC_DIR
ARCH, VERSION = os.environ.get("T4_ARCH"), os.environ.get("T4_VERSION")
IMAGE = f"{BUILD}/t4-image-{VERSION}-{ARCH}.tar"
APT, CLEAN_ENV = bare_debian.APT, bare_debian.CLEAN_ENV


class Shell:
    """Runs scripts behind a command prefix, such as chroot."""

    def __init__(self, *prefix):
        self.prefix = prefix

    def attempt(self, script):
        # The tests' T4_PLUGIN_DIR would hide that an installation cannot find its own plugins.
        env = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "MAKE"))}
        done = subprocess.run([*self.prefix, "bash", "-ec", script], env=env, text=True, timeout=3 * 3600,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return done.returncode == 0, done.stdout

    def run(self, script):
        worked, output = self.attempt(script)
        if not worked:
            TAP.ok(False, script.strip().splitlines()[0], output[-4000:])
            TAP.done()
        return output

    def check(self, name, script, expected=""):
        worked, output = self.attempt(script)
        TAP.ok(worked and expected in output, name, script, output[-4000:])

    def wait(self, script, seconds=120):
        deadline = time.monotonic() + seconds
        while not self.attempt(script)[0] and time.monotonic() < deadline:
            time.sleep(0.5)
        return self.run(script)


HOST = Shell()


def need(*programs, root=True):
    missing = [program for program in programs if not shutil.which(program)]
    if root and os.geteuid() != 0:
        missing.append("root")
    if missing:
        sys.exit(f"this test needs {', '.join(missing)}: see regress/packages/README.md")


@contextlib.contextmanager
def fresh_debian(suite=None, packages=("systemd", "systemd-sysv", "dbus")):
    """Yields the folder of a minimal Debian, and a shell in it that shares our network.

    The default release is this machine's, because packages built here need its libraries.
    """
    suite = suite or platform.freedesktop_os_release()["VERSION_CODENAME"]
    os.makedirs(BUILD + "/packaging", exist_ok=True)
    with tempfile.TemporaryDirectory(dir=BUILD + "/packaging") as root:
        bare_debian.create(Path(root), Path(BUILD, "packaging"), suite, packages)
        shell = Shell(*bare_debian.enter(Path(root)))
        shell.run(APT + "update")
        yield root, shell


def add_python(root):
    """Gives a Debian a copy of this Python, which the wheel needs, and no compiler."""
    prefix, name = Path(sys.base_prefix).resolve(), "python%d.%d" % sys.version_info[:2]
    assert prefix != Path("/usr"), "this needs a Python in a folder of its own, such as one from pyenv"
    shutil.copytree(prefix, Path(root, "opt", name), symlinks=True)
    Path(root, "usr/bin", name).symlink_to(f"/opt/{name}/bin/{name}")


def add_toolchain(root):
    bare_debian.add_toolchain(Path(root))


def add_node(root, debian):
    """Copies Node.js and npm, because Debian's are too old for Azurite."""
    debian.run(APT + "install libatomic1")
    shutil.copy(shutil.which("node"), Path(root, "usr/bin"))
    shutil.copytree(Path(shutil.which("npm")).resolve().parents[1], Path(root, "opt/npm"), symlinks=True)
    Path(root, "usr/bin/npm").symlink_to("/opt/npm/bin/npm-cli.js")


@contextlib.contextmanager
def own_cgroups():
    """Yields new cgroups below ours, so that a container's systemd manages nothing of this machine."""
    groups, name = [], "t4-test-" + os.urandom(4).hex()  # systemd-nspawn expects the same name in both hierarchies
    try:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            top = {"": "unified" if os.path.isdir("/sys/fs/cgroup/unified") else "", "name=systemd": "systemd"}.get(controllers)
            if top is not None:
                groups.append(f"/sys/fs/cgroup/{top}{path}/{name}")
                os.mkdir(groups[-1])
        yield groups
    finally:
        for group in groups:
            HOST.wait(f"test ! -e {group} || find {group} -depth -type d -delete")


@contextlib.contextmanager
def booted(root, name, network, target="multi-user.target"):
    """Runs the folder's own systemd, and cuts its power at the end. `network` is a flag of systemd-nspawn."""
    with own_cgroups() as groups:
        enter = "".join(f"echo 0 >{group}/cgroup.procs; " for group in groups) + 'mount -t tmpfs none /run; exec "$@"'
        # Without CAP_IPC_LOCK, systemd-nspawn forbids mlock(). The unit still drops that capability.
        container = subprocess.Popen(["unshare", "--mount", "sh", "-ec", enter, "-", "systemd-nspawn", "-qbD", root,
                                      "--machine=" + name, network, "--register=no", "--keep-unit", "--link-journal=no",
                                      "--console=passive", "--capability=CAP_IPC_LOCK"], stdout=subprocess.DEVNULL)
        try:
            init = HOST.wait(f"pgrep -x -P {container.pid} systemd").strip()
            shell = Shell("nsenter", "--all", "--target", init, *CLEAN_ENV)
            shell.wait("systemctl is-active " + target)
            yield shell
        finally:
            subprocess.run(["pkill", "-KILL", "-P", str(container.pid)], check=False)
            container.wait()


def isolated(shell):
    """The same shell with only a loopback of its own, where the default ports are free."""
    return Shell("unshare", "--net", "sh", "-ec", 'ip link set lo up; exec "$@"', "-", *shell.prefix)


def release_files():
    """The folder that `make release` wrote. Without one, this builds an unsigned release."""
    folder = Path(BUILD, "release")
    if not folder.exists():
        HOST.run(f"make -C {BUILD} release KEY=none")
    commit = HOST.run(f"zcat {folder}/t4-{VERSION}.tar.gz | git get-tar-commit-id")
    if commit != HOST.run(f"git -C {SRC} rev-parse HEAD"):
        sys.exit(f"{folder} is from another commit: run make release again, or remove it")
    return folder
