"""cgroup.py - a new control group that limits the memory and the page cache of its processes.

It supports cgroup v1 and v2, and needs the right to create a group: root, or a delegated tree.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import sys

import t4test

ROOT = pathlib.Path("/sys/fs/cgroup")


def parent_group() -> pathlib.Path:
    """The closest group to our own that may have a child with a memory limit, so that its limits still apply."""
    groups = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    for controllers, path in groups.items():
        if "memory" in controllers.split(","):
            own = ROOT / "memory" / path.lstrip("/")
            return own if own.exists() else ROOT / "memory"  # a container sees its own group as the root
    own = ROOT / groups.get("", "").lstrip("/")
    for group in (own, *own.parents):
        control = group / "cgroup.subtree_control"
        if control.exists() and "memory" in control.read_text().split():
            return group
    raise FileNotFoundError("no control group has the memory controller")


def evict(directory: pathlib.Path) -> None:
    """Drops these files from the page cache. A cached page stays charged to the group that first read it."""
    for path in directory.rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                os.fdatasync(file)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Group:
    def __init__(self, limit: int) -> None:
        try:
            self.path = parent_group() / ("t4bench-%d-%x" % (os.getpid(), id(self)))
            self.path.mkdir()
        except OSError as error:
            sys.exit("cannot create a control group: %s. Run as root, or leave out the part \"capped\"." % error)
        version2 = (self.path / "memory.max").exists()
        (self.path / ("memory.max" if version2 else "memory.limit_in_bytes")).write_text(str(limit))
        swap = self.path / ("memory.swap.max" if version2 else "memory.swappiness")
        if swap.exists():
            swap.write_text("0")

    def command(self, argv: list[str]) -> list[str]:
        """Returns a command line that runs argv in the group, under the same process id."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.path / "cgroup.procs"), *argv]

    def confine(self, server: t4test.Server) -> None:
        """Makes the server start in the group from now on."""
        argv = server.argv
        server.argv = lambda: self.command(argv())

    def __enter__(self) -> "Group":
        return self

    def __exit__(self, *exception: object) -> None:
        """The processes must have ended."""
        self.path.rmdir()
