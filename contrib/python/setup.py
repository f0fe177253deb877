"""Builds the package for pip.

Inside t4's source tree, this compiles libt4 and its plugins into the package. With
T4_SYSTEM_LIBRARY=1, or in a copy of this folder, the package uses an installed libt4 instead.
T4_BUNDLE_FROM=.../usr/lib/TRIPLET takes the files of an unpacked libt4-0, and compiles nothing.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from setuptools import Distribution, setup
from setuptools.command.bdist_wheel import bdist_wheel
from setuptools.command.build_py import build_py

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))

import build_t4  # noqa: E402

TOP = HERE.parent.parent
IN_TREE = (TOP / "src/include/t4.h").exists()
BUNDLE = IN_TREE and os.environ.get("T4_SYSTEM_LIBRARY") != "1"
PREBUILT = os.environ.get("T4_BUNDLE_FROM")


def version() -> str:
    if IN_TREE:
        return subprocess.check_output([TOP / "configure", "--version"], text=True).split()[2]
    return build_t4.pkg_config("--modversion")


def copy_library(folder: Path, plugins: str, target: Path) -> None:
    """libt4 finds its plugins in the folder t4 beside itself."""
    (target / "t4").mkdir(parents=True, exist_ok=True)
    shutil.copy(folder / build_t4.SONAME, target)
    shutil.copy(TOP / "LICENSE", target)
    for plugin in (folder / plugins).glob("*.so"):
        shutil.copy(plugin, target / "t4")


def bundle_library(target: Path) -> None:
    if PREBUILT:
        copy_library(Path(PREBUILT), "t4", target)
        return
    env = {"CFLAGS": "-O2", "LDFLAGS": "-s", **os.environ, "MAKEFLAGS": ""}
    with tempfile.TemporaryDirectory() as build:
        for command in ([TOP / "configure", "-q", "--disable-server", "--with-luajit"],
                        ["make", "-s", f"-j{len(os.sched_getaffinity(0))}"]):
            if not shutil.which(command[0]) or subprocess.call(command, cwd=build, env=env) != 0:
                sys.exit("cannot compile libt4. Install GCC 16, make and any packages named above, "
                         "or set T4_SYSTEM_LIBRARY=1 to use an installed libt4")
        copy_library(Path(build), "plugins", target)


class Build(build_py):
    def run(self) -> None:
        super().run()
        folder = HERE if self.editable_mode else Path(self.build_lib)
        if BUNDLE:
            bundle_library(folder / "t4/lib")
        if IN_TREE:
            build_t4.generate(str(folder), str(TOP / "src/include"), "lib" if BUNDLE else "")
        else:
            build_t4.generate(str(folder))


class Package(Distribution):
    def has_ext_modules(self) -> bool:
        return BUNDLE


class Wheel(bdist_wheel):
    def get_tag(self) -> tuple[str, str, str]:
        """libt4 does not use Python's C API, so one wheel also serves later Pythons."""
        platform = "linux_" + Path(PREBUILT).name.split("-")[0] if PREBUILT else super().get_tag()[2]
        return "py3", "none", platform


# A reused build folder would leak the files of an earlier build into the wheel.
with tempfile.TemporaryDirectory() as scratch:
    setup(version=version(), license="Apache-2.0", distclass=Package,
          cmdclass={"build_py": Build, "bdist_wheel": Wheel}, options={"build": {"build_base": scratch}})
