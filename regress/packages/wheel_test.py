#!/usr/bin/env python3
"""wheel_test.py - each way of `pip install` gives a package that passes the binding's tests.

SPDX-License-Identifier: Apache-2.0
"""

import tempfile

from packagetest import APT, BUILD, HOST, SRC, TAP, VERSION, Shell, add_python, fresh_debian, need

import installed

FOLDER = SRC + "/contrib/python"
TEST = "venv/bin/python -m unittest test_t4"

need("debootstrap", "git")
with tempfile.TemporaryDirectory(dir=BUILD + "/packaging") as scratch:
    shell = Shell("env", "-C", scratch, "CFLAGS=-O0")
    shell.run(f"python3 -m venv venv; cp {FOLDER}/test_t4.py .; cp -r {FOLDER} copy")
    libdir = installed.environment(installed.install(scratch + "/stage"))["LD_LIBRARY_PATH"]
    for name, variables, source in (
            ("the folder", "", FOLDER),
            ("a git URL", "", f"git+file://{SRC}#subdirectory=contrib/python"),
            ("the folder, for an installed libt4", f"export T4_SYSTEM_LIBRARY=1 LD_LIBRARY_PATH={libdir};", FOLDER),
            ("a copy of the folder", f"export PKG_CONFIG_PATH={libdir}/pkgconfig;", "./copy")):
        shell.check("pip installs from " + name, f"{variables} venv/bin/pip install {source}; {TEST}")
        shell.run("venv/bin/pip uninstall -y t4")

    with fresh_debian() as (root, debian):
        HOST.run(f"cd {root}/srv; cp {FOLDER}/test_t4.py {BUILD}/t4-{VERSION}-*.whl .")
        debian.run(APT + "install ca-certificates")
        add_python(root)
        debian.check("the wheel works on a machine that has only Python",
                     f"cd /srv; python3.15 -m venv venv; venv/bin/pip install *.whl; {TEST}")
        debian.check("every plugin finds its libraries there", """
            for plugin in /srv/venv/lib/*/site-packages/t4/lib/t4/*.so; do
                python3.15 -c "import ctypes; print(ctypes.CDLL('$plugin'))"
            done""", "s3.so")
TAP.done()
