#!/usr/bin/env python3
"""arm64_test.py - runs the quick tests, or those that T names, on the release's arm64 code under QEMU.

Only our own programs are emulated: the compiler, Perl and Python are this machine's kind. The tests' output goes
to packaging/arm64-tests.log.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shlex
import tempfile
from pathlib import Path

from packagetest import BUILD, HOST, TAP, Shell, fresh_debian, isolated, need

# isort: split
import bare_debian
from builder import Builder, git

WORK = Path(BUILD, "packaging")
LOG = WORK / "arm64-tests.log"
TARGET = "check T=" + shlex.quote(os.environ["T"]) if os.environ.get("T") else "check-quick"
# Since Linux 6.7 a user namespace has its own table of interpreters, so the machine's stays as it is.
TESTS = f"""mount -t binfmt_misc none /mnt; cat /opt/binfmt >/mnt/register
    cd /srv/out/packaging/deb/t4; make -C build -j$(nproc) {TARGET}"""
# Tests give files to other users, but unshare maps only one by itself.
USER_NAMESPACE = """(while [ /proc/$$/ns/user -ef /proc/self/ns/user ]; do sleep 0.1; done
     echo 0 0 65536 | tee /proc/$$/{gid,uid}_map >/dev/null) &
    exec unshare --user --mount sh -c 'until grep -q . /proc/self/uid_map; do sleep 0.1; done; exec "$@"' - """

need("debootstrap", "git", "ip", "micromamba")
builder = Builder(WORK, "arm64", git("rev-parse", "HEAD"))
builder.prepare()
builder.compile()
# In a copy, because the tests' packages do not belong in a release's builder.
with tempfile.TemporaryDirectory(dir=WORK) as root:
    HOST.run(f"cp -a {builder.root}/. {root}")
    # Debian 12's QEMU cannot map a file that is larger than the memory, as LMDB does. This one is static.
    with fresh_debian("trixie", packages=()) as (newer, debian):
        debian.run("cd /srv; apt-get -qq download qemu-user; dpkg-deb --extract qemu-user_*.deb .")
        HOST.run(f"""cd {newer}/srv; cp usr/bin/qemu-aarch64 {root}/opt
            sed 's|:/usr/[^:]*:|:/opt/qemu-aarch64:|' $(find . -name qemu-aarch64.conf) >{root}/opt/binfmt""")
    debian = Shell(*bare_debian.enter(Path(root)), *builder.variables)
    debian.run("cd /srv/out/packaging/deb/t4; cp -an /srv/t4/. .; make -C build python-libraries")
    worked, output = isolated(debian).attempt(USER_NAMESPACE + "bash -ec " + shlex.quote(TESTS))
    HOST.run(f"cp -au {root}/var/cache/ccache {builder.root}/var/cache")
LOG.write_text(output)
TAP.ok(worked and "Result: PASS" in output, f"make {TARGET} passes on arm64", f"see {LOG}", output[-4000:])
TAP.done()
