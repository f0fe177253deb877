"""add_licenses.py WHEEL - writes the wheel to the current folder, with the licenses of the libraries that auditwheel added.

Each Debian package gets a folder in *.dist-info/licenses. Its file `status` names the version, and so the sources.

SPDX-License-Identifier: Apache-2.0
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from auditwheel.wheeltools import InWheel


def package_of(library: str, cpu: str) -> str:
    """Empty if there is none. auditwheel's own list misses the libraries in /lib."""
    if not shutil.which("dpkg-query"):
        return ""
    original = re.sub(r"-[0-9a-f]{8}\.", ".", library)
    found = subprocess.run(["dpkg-query", "--search", f"*/{cpu}-linux-gnu/{original}"], capture_output=True, text=True)
    return "".join(re.findall(r"^(\S+): ", found.stdout, re.M)[:1])


def add_license(package: str, licenses: Path) -> None:
    folder = licenses / package.split(":")[0]
    folder.mkdir(parents=True, exist_ok=True)
    shutil.copy(Path("/usr/share/doc", folder.name, "copyright"), folder)
    (folder / "status").write_bytes(subprocess.check_output(["dpkg-query", "--status", package]))


def main(wheel: Path) -> None:
    with InWheel(wheel, Path(wheel.name)) as files:
        licenses = next(files.glob("*.dist-info")) / "licenses"
        for library in files.glob("t4.libs/*"):
            if package := package_of(library.name, "aarch64" if "aarch64" in wheel.name else "x86_64"):
                add_license(package, licenses)
            else:
                print(f"mkwheel: {library.name} is not from a Debian package. Add its license before you distribute the wheel",
                      file=sys.stderr)
        if any(licenses.glob("*/copyright")):  # they refer to these texts
            shutil.copytree("/usr/share/common-licenses", licenses / "common-licenses")
    print("wrote", wheel.name)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
