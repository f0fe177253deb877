#!/usr/bin/python3
"""make.py - freezes a release's programs, clients and files for run.py.

  make.py PREFIX        creates the folder for the version installed under PREFIX

Run it once per release, using that release.  It starts from the previous release's sources.  Add
the new functions of t4.h to program.c, and rerun it on the folder as needed until you commit.

SPDX-License-Identifier: Apache-2.0
"""

import glob
import os
import shutil
import subprocess
import sys
import tempfile

import run

HERE = os.path.dirname(os.path.abspath(__file__))


def first_part(server):
    """What checkpoints and the storage engine hold."""
    server.t4("lease", "grant", "4000000000")
    for number in range(20):
        server.t4("put", "config/%02d" % number, "value %d" % number)
    for number in range(5):
        server.t4("put", "counter", str(number))
    subprocess.run([server.binary, "put", "binary", "--endpoints=" + server.address],
                   input=b"\x00\xff\n\x80 \xc3\xbc", check=True)
    server.t4("put", "empty", "")
    server.t4("put", "large", stdin="0123456789" * 2000)
    server.t4("del", "config/07")
    server.t4("put", "config/07", "again")
    server.t4("compact", "12")
    server.t4("defrag", "--command-timeout=60s")


def second_part(server):
    """What only the log holds."""
    lease = "%x" % server.json("lease", "list")["leases"][0]["id"]
    for number in range(4):
        server.t4("put", "member/%d" % number, "here", "--lease=" + lease)
    server.t4("txn", stdin='version("counter") = "5"\n\nput t/1 a\nput t/2 b\ndel empty\n\n\n')
    server.t4("del", "--prefix", "config/1")
    server.t4("put", "counter", "last")


def filled(*options):
    """Returns a running server with both parts of the data."""
    from installed_t4 import Server
    from storetest import metric, until
    server = Server("--upload-max-age=100ms", "--segment-max-size-mb=1", "--wal-keep-bytes=0",
                    "--checkpoint-interval=100ms", *options).start()
    first_part(server)
    index = metric(server, "t4_log_index")
    until(lambda: metric(server, "t4_checkpoint_index") >= index)
    server.stop()
    server.options.remove("--checkpoint-interval=100ms")
    second_part(server.start())
    return server


def write(release, name, lines):
    with open(os.path.join(release, name + ".txt"), "w") as out:
        out.write("\n".join(lines) + "\n")


def pack(release, name, folder):
    subprocess.run(["tar", "cJf", os.path.join(release, name + ".tar.xz"), "--owner=0",
                    "--group=0", "-C", folder, name], check=True,
                   env=dict(os.environ, XZ_OPT="-9e"))


def data(release, folder):
    from data import inspected, seen
    server = filled()  # the same directory twice: killed, then stopped cleanly
    write(release, "killed", seen(server))
    server.kill()
    write(release, "inspected", inspected(server.data_dir))
    subprocess.run(["cp", "-a", server.data_dir, folder + "/killed"], check=True)
    server.start().t4("put", "after", "a crash")
    write(release, "directory", seen(server))
    server.stop()
    shutil.move(server.data_dir, folder + "/directory")
    server = filled("--object-store=file://" + folder + "/bucket")
    write(release, "bucket", seen(server))
    server.kill()
    for name in ("killed", "directory", "bucket"):
        pack(release, name, folder)


def programs(tap, release, folder):
    from programs import compiled
    place = os.path.join(folder, "binaries")
    os.mkdir(place)
    compiled(tap, release + "/program.c", place + "/program", "-O2", "-s")
    compiled(tap, release + "/engine.c", place + "/hello_engine.so", "-O2", "-s", "-fPIC",
             "-fvisibility=hidden", "-shared", "-lpthread")
    pack(release, "binaries", folder)


def rest_api():
    from installed_t4 import Server
    from resttest import Rest
    sys.path.append(os.path.join(HERE, "..", "rest"))
    from changes import freeze
    with Server() as server:
        freeze(Rest(server.start()).get("/openapi.json"))


def main():
    if len(sys.argv) != 2:
        sys.exit("usage: make.py PREFIX, that of the installed release")
    run.use(sys.argv[1])
    import commands
    import flags
    import installed_t4
    import pages
    version = installed_t4.t4("version")[1].split()[1]
    release = os.path.join(HERE, version)
    before = [path for path in sorted(glob.glob(HERE + "/[0-9]*")) if path != release]
    os.makedirs(release, exist_ok=True)
    for name in ("program.c", "engine.c"):
        if not os.path.exists(os.path.join(release, name)):
            shutil.copy(os.path.join(before[-1], name), release)
    installed_t4.RECORD = True
    tap = run.t4test.Tap()
    with tempfile.TemporaryDirectory(prefix="t4-compat-") as folder:
        programs(tap, release, folder)
        data(release, folder)
        for part in (commands, pages, flags):
            part.check(tap, release, folder)
    rest_api()
    tap.done()


main()
