#!/usr/bin/env python3
"""artifacts_test.py - uses the files of `make release`, and nothing else, on bare Debian 12 and 13.

SPDX-License-Identifier: Apache-2.0
"""

import json
import platform
import re
import shlex
from pathlib import Path

from packagetest import APT, ARCH, HOST, TAP, VERSION, add_python, add_toolchain, fresh_debian, isolated, need, release_files

WHEEL = f"t4-{VERSION}-*{platform.machine()}.whl"
PYTHON = """cd $(mktemp -d); /venv/bin/python -c '
import t4
with t4.open("data") as db:
    db.put("greeting", "hello")
    print(db.get("greeting").value)'"""


def put_and_get(t4, run):
    return f"""{t4} {run} & server=$!
        until {t4} endpoint health; do kill -0 $server; [ $SECONDS -lt 120 ]; sleep 0.2; done
        {t4} put greeting hello; {t4} get greeting; kill $server; wait $server"""


def check_bill(files):
    bill = json.loads((files / f"t4-{VERSION}.cdx.json").read_text())
    parts = {file["name"]: {part["name"] for part in file.get("components", [])} for file in bill["components"]}
    TAP.equal(set(parts), {path.name for path in files.glob("*t4*") if path.suffix != ".json"}, "the bill of materials has each file")
    for pattern, names in (("*.whl", {"libssl3", "liblzma5"}), ("t4-image-*", {"libssl3", "libc6"}),
                           ("t4-operator-*", {"stdlib", "k8s.io/client-go"})):
        for path in sorted(files.glob(pattern)):
            TAP.equal(names - parts[path.name], set(), f"it has the libraries in {path.name}")
    tools = {tool["name"] for tool in bill["metadata"]["tools"]["components"] if tool["version"]}
    TAP.equal({"debian", "go", "binutils", "python", "libgcc"} - tools, set(), "it has the versions of the build tools")
    return parts


def check_licenses(files, parts):
    for name in filter(parts.get, parts):
        listing = HOST.run(f"python3 -m zipfile -l {files / name}" if name.endswith(".whl") else
                           f"cd {files}; tar -xOf {name} $(tar -tf {name} | grep -m1 blobs) | tar -tz")
        licensed = set(re.findall(r"/(?:doc|licenses)/(\S+)/(?:copyright|license)", listing, re.I))
        TAP.equal({"go" if part == "stdlib" else part for part in parts[name]} - licensed, set(), f"{name} has their licenses")


def check_plugins(suite, debian):
    debian.check(f"{suite}: its plugins find their libraries", """for plugin in /venv/lib/*/site-packages/t4/lib/t4/*.so; do
        /venv/bin/python -c "import ctypes; print(ctypes.CDLL('$plugin'))"; done""", "s3.so")


def use_wheel(suite, root, debian):
    add_python(root)
    debian.run(f"{APT} install ca-certificates; python3.15 -m venv /venv; /venv/bin/pip install /srv/{WHEEL}")
    debian.check(f"{suite}: the wheel serves a put and a get", PYTHON, "b'hello'")
    check_plugins(suite, debian)


def use_image(suite, root, debian):
    debian.run(f"""{APT} install umoci; mkdir /oci; tar -C /oci -xf /srv/t4-image-{VERSION}-{ARCH}.tar
        umoci unpack --image /oci:t4:{VERSION} /image; chmod 755 /image/rootfs; mkdir /image/rootfs/{{proc,dev}}""")
    process = json.loads(Path(root, "image/config.json").read_text())["process"]
    program, *arguments = process["args"]
    t4 = ["env", "-i", *process["env"], "T4_INITIAL_ACCESS=open", "/usr/sbin/chroot", "--userspec={uid}:{gid}".format(**process["user"]), ".", program]
    isolated(debian).check(f"{suite}: the image serves a put and a get",
                           "cd /image/rootfs; mount -t proc proc proc; mount --rbind /dev dev\n" +
                           put_and_get(shlex.join(t4), shlex.join(arguments)), "hello")


def use_packages(suite, debian):
    debian.run(f"{APT} install /srv/t4_*_{ARCH}.deb /srv/libt4-0_*_{ARCH}.deb")
    isolated(debian).check(f"{suite}: the package serves a put and a get", "install -d -o t4 /data\n" +
                           put_and_get("setpriv --reuid=t4 env -u HOME t4", "run --data-dir=/data"), "hello")
    debian.run(APT + "purge t4 libt4-0")


def use_git_url(suite, root, debian):
    """With the packages that the archive's own guide names."""
    add_toolchain(root)
    debian.run(f"""tar -C /opt -xf /srv/t4-{VERSION}.tar.gz; cd /opt/t4-{VERSION}; /venv/bin/pip uninstall -y t4
        {APT} install git $(grep -A1 'apt install binutils' sql-like-docs/guide/install.md | sed 's/.*install//' | tr -d '\\\\')
        git init -q; git add -Af; git -c user.name=test -c user.email= commit -qm release""")
    debian.check(f"{suite}: pip installs from a git URL",
                 f"CFLAGS=-O0 /venv/bin/pip install git+file:///opt/t4-{VERSION}#subdirectory=contrib/python\n{PYTHON}", "b'hello'")
    check_plugins(suite, debian)


def main():
    need("debootstrap", "git", "ip", "micromamba")
    files = release_files()
    HOST.check("the checksums match", f"cd {files}; sha256sum --check SHA256SUMS")
    check_licenses(files, check_bill(files))
    for suite in ("bookworm", "trixie"):
        with fresh_debian(suite, packages=()) as (root, debian):
            HOST.run(f"cp {files}/* {root}/srv")
            use_wheel(suite, root, debian)  # before the packages bring libraries that it may lack
            use_image(suite, root, debian)
            use_packages(suite, debian)
            use_git_url(suite, root, debian)
    TAP.done()


main()
