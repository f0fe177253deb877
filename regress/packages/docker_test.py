#!/usr/bin/env python3
"""docker_test.py - runs the image archive and the Dockerfile's image in Docker.

It runs on the node of regress/node, unless DOCKER=docker or DOCKER=podman names this machine's engine.

SPDX-License-Identifier: Apache-2.0
"""

import os

from packagetest import ARCH, BUILD, HOST, IMAGE, SRC, TAP, VERSION, need

# isort: split
from deploytest import commands

DOCKER = os.environ.get("DOCKER", "docker")
NAME = f"t4-test-{os.getpid()}"
LOGIN = "--user=root --password-file=/var/lib/t4/initial-password"


def serve(image):
    t4 = f"{DOCKER} exec {NAME} t4"
    try:
        for name, command, expected in (("accepts a write", "put k kept", "OK"),
                                        ("finds it in a new container", "get k", "kept")):
            HOST.run(f"{DOCKER} run -d --name={NAME} --pull=never --read-only --cap-drop=ALL --network=none "
                     f"-v {NAME}:/var/lib/t4 {image}")
            HOST.wait(f"{t4} endpoint health {LOGIN}")
            HOST.check(f"{image} {name}", f"{t4} {command} {LOGIN}", expected)
            HOST.check("it stops cleanly", f"{DOCKER} stop {NAME}; test $({DOCKER} wait {NAME}) = 0; {DOCKER} rm {NAME}")
    finally:
        HOST.attempt(f"{DOCKER} rm -f {NAME} || true; {DOCKER} volume rm {NAME}")


need(DOCKER, root=False)
HOST.run(f"{DOCKER} load -i {IMAGE}")
serve("t4:" + VERSION)
if "NODE_DIR" in os.environ:
    guide = "\n".join(commands("Container image", page="install.md")[1:]).replace("build/", BUILD + "/").replace("amd64", ARCH)
    HOST.check("the guide's commands work", guide, "OK")
    HOST.check("so does the published port", f"t4 get greeting --endpoints=127.0.0.1:3379 --user=root:$({DOCKER} exec t4 t4 auth initial-password)", "hello")
    HOST.check("it needs the login", "! t4 get greeting --endpoints=127.0.0.1:3379", "user name is empty")
    TAP.diag("docker build needs a registry: add DOCKER=docker to run it on this machine's engine")
    TAP.done()
HOST.run(f"cd {SRC}; {DOCKER} build --network=host --build-arg CFLAGS=-O0 -f contrib/image/Dockerfile -t {NAME} .")
try:
    serve(NAME)
finally:
    HOST.attempt(f"{DOCKER} rmi {NAME}")
TAP.done()
