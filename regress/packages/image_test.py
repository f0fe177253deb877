#!/usr/bin/env python3
"""image_test.py - unpacks the image, and runs it as its user on a read-only root.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import shlex
import subprocess
import sys
import tempfile

from packagetest import ARCH, BUILD, HOST, IMAGE, TAP, VERSION, need

import object_servers

NATIVE = HOST.run("dpkg --print-architecture").strip() == ARCH
QEMU = [] if NATIVE else ["qemu-%s-static" % {"arm64": "aarch64", "amd64": "x86_64"}[ARCH]]
MODULE = """#!t4 lua name=m
function add(n) return kv.incr('n', n) end
function spin() while true do end end
function broken() error('on purpose') end"""


def unpack():
    """Returns the command that runs t4 in the image, and its default arguments."""
    HOST.check("skopeo reads the archive in both formats",
               f"skopeo copy docker-archive:{IMAGE} dir:docker; skopeo copy oci-archive:{IMAGE} oci:oci:t4")
    HOST.run("umoci raw unpack --image oci:t4 root; chmod 755 root")
    image = json.loads(HOST.run("skopeo inspect --config oci:oci:t4"))
    config = image["config"]
    TAP.equal((image["architecture"], config["User"]), (ARCH, "65532:65532"), "it names its architecture and user")
    TAP.equal(HOST.run("find root -path '*bin/*' -o -perm /6000"), "root/usr/bin/t4\n", "t4 is its only program")
    HOST.check("it has CA certificates", "test $(grep -c BEGIN root/etc/ssl/certs/ca-certificates.crt) -gt 100")
    HOST.check("it has time zones", "grep -qa TZif root/usr/share/zoneinfo/Asia/Seoul")
    for emulator in QEMU:
        HOST.run(f"cp $(command -v {emulator}) root/usr/bin")
    HOST.run("""cp -a root/var/lib/t4 volume; mkdir root/{proc,dev}; touch root/dev/{null,urandom}
        echo 127.0.0.1 localhost >root/etc/hosts
        mount --bind -o ro root root; mount --bind volume root/var/lib/t4; mount -t proc proc root/proc
        for device in null urandom; do mount --bind /dev/$device root/dev/$device; done""")
    return (shlex.join(["env", "-i", *config["Env"], "/usr/sbin/chroot", "--userspec=" + config["User"], "root",
                        *QEMU, *config["Entrypoint"]]), shlex.join(config["Cmd"]))


@contextlib.contextmanager
def serving(t4, arguments):
    if QEMU:  # it maps anonymous memory before it maps a file, and the kernel refuses 128 GB of that
        arguments += " --plugin-option=lmdb.map_size=1GB"
    server = subprocess.Popen(shlex.split(f"{t4} {arguments} --log-level=error"))
    try:
        HOST.wait("curl -f --noproxy '*' 127.0.0.1:3381/readyz")
        yield server
    finally:
        server.kill()
        server.wait()


def first_start(t4, run):
    """Returns a command that logs in."""
    with serving(t4, run):
        HOST.check("a new database needs a login", f"! {t4} get greeting", "user name is empty")
        return t4.replace("env -i", "env -i T4_USER=root:" + HOST.run(t4 + " auth initial-password").strip())


def one_disk(t4, run):
    HOST.check("t4 runs", t4 + " version", VERSION)
    HOST.check("all plugins load", t4 + " plugin list", "openid")
    t4 = first_start(t4, run)
    with serving(t4, run):
        HOST.check("put and get work", f"{t4} put greeting hello; {t4} get greeting", "hello")
        HOST.check("the ports are open on all addresses", "curl -f --noproxy '*' 127.0.0.2:{3379,3381}/readyz --fail-early")
        HOST.check("a Lua function runs", f"echo {shlex.quote(MODULE)} >volume/m.lua; "
                   f"{t4} script load /var/lib/t4/m.lua; {t4} script call m.add 777", "777")
        HOST.check("a Lua error reaches the client", f"! {t4} script call m.broken", "on purpose")
        HOST.check("an endless loop is stopped", f"! {t4} script call m.spin", "limit")
    with serving(t4, run) as server:
        HOST.check("the data survives kill -9", f"{t4} script call m.add 111", "888")
        server.terminate()
        TAP.equal(server.wait(), 0, "SIGTERM stops the server")
    HOST.check("this machine's t4 verifies the data", f"cp -r volume/store .; {BUILD}/t4 verify --object-store=file://$PWD/store")


def bucket(t4, run):
    HOST.run(f"{BUILD}/t4 cert --dir=tls; chmod 644 tls/ca.pem; mount --bind tls/ca.pem root/etc/ssl/certs/ca-certificates.crt")
    s3 = object_servers.Versitygw([os.path.abspath("tls/server." + kind) for kind in ("pem", "key")])
    s3.start()
    s3.make_bucket("bucket")
    run += f" --object-store=s3://bucket/t4 --s3-endpoint=https://localhost:{s3.port} --s3-region=us-east-1"
    t4 = t4.replace("env -i", "env -i T4_S3_ACCESS_KEY_ID=%s T4_S3_SECRET_ACCESS_KEY=%s" % s3.keys)
    HOST.run("rm -r volume/*")
    t4 = first_start(t4, run)
    for name, command, expected in (("it writes to S3 over HTTPS", "put k remote", "OK"),
                                    ("it recovers on an empty volume", "get k", "remote")):
        HOST.run("rm -r volume/*")
        with serving(t4, run):
            HOST.check(name, f"{t4} {command}", expected)
    s3.close()


need("skopeo", "umoci", "ip", "curl", *QEMU)
if len(sys.argv) == 1:
    # The image's ports and our mounts stay in namespaces of their own.
    with tempfile.TemporaryDirectory(dir=BUILD + "/packaging") as scratch:
        sys.exit(subprocess.call(["unshare", "--net", "--mount", os.path.abspath(__file__), "inside"], cwd=scratch))
HOST.run("ip link set lo up")
entrypoint = unpack()
one_disk(*entrypoint)
bucket(*entrypoint)
TAP.done()
