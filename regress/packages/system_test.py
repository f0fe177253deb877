#!/usr/bin/env python3
"""system_test.py - follows the README on a bare Debian: its commands, then `make deb`.

T4_SUITE names the release. The packages of any other than the newest must also survive the upgrade
to that one. The tests' whole output goes to packaging/SUITE-COMMAND.log. With QUICK=1, it runs only
`quickstart check`.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import re

from packagetest import APT, BUILD, HOST, SRC, TAP, add_node, add_toolchain, fresh_debian, need

SUITE, NEWEST = os.environ["T4_SUITE"], "trixie"


def serving(command):
    """The start of a script: runs a server until the script ends, and waits until it answers."""
    return f"""{command} >/tmp/server.log 2>&1 & server=$!
        trap 'kill $server; wait; tail -n 30 /tmp/server.log' EXIT
        until grep -qs ' ready ' /tmp/server.log; do kill -0 $server; sleep 1; done
        http() {{
            exec 3<>/dev/tcp/127.0.0.1/3379
            printf 'GET %s HTTP/1.0\\r\\nHost: 127.0.0.1\\r\\n\\r\\n' "$1" >&3; cat <&3
        }}
        """


def run_tests(debian, command):
    path = f"{BUILD}/packaging/{SUITE}-{command}.log"
    worked, output = debian.attempt("cd /srv/t4; ./contrib/quickstart " + command)
    with open(path, "w") as log:
        log.write(output)
    TAP.ok(worked and "Result: PASS" in output, f"quickstart {command} passes", "see " + path, output[-4000:])
    TAP.diag("\n".join(re.findall(r"^(?:== going on|== no|== .* could not|== minutes|Files=|skipped: ).*", output, re.M)))


@contextlib.contextmanager
def fresh_checkout():
    with fresh_debian(SUITE, packages=()) as (root, debian):
        HOST.run(f"mkdir {root}/srv/t4; cd {SRC}; git ls-files -co --exclude-standard | tar -cT- | tar -xC {root}/srv/t4")
        add_toolchain(root)
        yield root, debian


def follow_the_readme(debian):
    debian.check("quickstart run serves t4, etcdctl and the console", "cd /srv/t4\n" + serving("./contrib/quickstart run") + """
        ./build/t4 put greeting hello
        [ "$(etcdctl --endpoints=127.0.0.1:3379 get greeting --print-value-only)" = hello ]
        http /ui/""", "<html")
    debian.check("the build gave no warning", "! grep -i warning /srv/t4/build/quickstart.log")
    run_tests(debian, "check-more")


def make_packages(root, debian, target):
    """As a user would: the first attempt names the command that installs what is missing."""
    debian.check("make deb builds the packages", """cd /srv/t4/build
        for attempt in 1 2; do
            make deb >/tmp/deb.log 2>&1 || yes | $(sed -n 's/.*Run as root: //p' /tmp/deb.log)
            ! ls t4_*.deb || exit 0
        done
        make deb""")
    HOST.run(f"cp {root}/srv/t4/build/*.deb {target}/srv")


def use_packages(debian):
    run = serving("t4 run --data-dir=/srv/data")
    debian.check("they install and serve on another bare system",
                 APT + "install /srv/*.deb\n" + run + "t4 put greeting hello; http /livez", "200 OK")
    if SUITE == NEWEST:
        return
    debian.run(f"sed -i s/{SUITE}/{NEWEST}/ /etc/apt/sources.list; {APT} update; {APT} dist-upgrade; rm /tmp/server.log")
    debian.check("the same program serves its data after the system's upgrade", run + f"""
        grep {NEWEST} /etc/os-release; t4 version
        [ "$(t4 get greeting --print-value-only)" = hello ]
        printf '#!t4 lua name=m\\nfunction f(n) return n * 111 end' >/tmp/m.lua
        t4 script load /tmp/m.lua; t4 script call m.f 7 | grep 777
        for request in 1 2 3; do http /livez | grep '200 OK'; done""")


need("debootstrap", "git", "micromamba")
# On a system of its own, because the packages of another command would hide one that it forgets.
with fresh_checkout() as (_, bare):
    run_tests(bare, "check")
if not os.environ.get("QUICK"):
    with fresh_checkout() as (builder, bare), fresh_debian(SUITE, packages=()) as (server, other):
        add_node(builder, bare)
        follow_the_readme(bare)
        make_packages(builder, bare, server)
        use_packages(other)
TAP.done()
