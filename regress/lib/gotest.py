"""gotest.py - finds Go, and runs go vet cheaply.

SPDX-License-Identifier: Apache-2.0
"""

import json
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import t4test  # noqa: F401 (it puts quickstart's Go on the PATH)

# vet learns that a function takes a format by analyzing it, so it must be told of the dependencies' ones.
TAKE_A_FORMAT = "Debugf,Errorf,Fatalf,Infof,Newf,Warnf,Warningf"


def has_go():
    """Whether this Go can build our modules."""
    if not shutil.which("go"):
        return False
    found = re.search(r"go1\.(\d+)", subprocess.getoutput("go version"))
    return found is not None and int(found[1]) >= 27


def vet(folder):
    """Vets the package in a folder that has a `go` script, with its tests. Returns the status and the findings.

    go vet would first analyze each of hundreds of dependencies. Its tool needs only their compiled interfaces.
    """
    go = str(Path(folder, "go"))
    listed = subprocess.run([go, "list", "-export", "-deps", "-test", "-json=ImportPath,Export,ForTest"],
                            capture_output=True, text=True, check=False)
    if listed.returncode != 0:
        return listed.returncode, listed.stderr
    packages = json.loads("[%s]" % listed.stdout.replace("}\n{", "},{"))
    archives = {one["ImportPath"]: one["Export"] for one in packages if "Export" in one and "ForTest" not in one}
    with tempfile.TemporaryDirectory() as scratch:
        settings = Path(scratch, "vet.cfg")
        settings.write_text(json.dumps({
            "ID": "main", "ImportPath": "main", "Compiler": "gc", "Dir": str(folder),
            "GoVersion": "go" + re.search(r"^go (\S+)", Path(folder, "go.mod").read_text(), re.M)[1],
            "GoFiles": sorted(map(str, Path(folder).glob("*.go"))), "ImportMap": {name: name for name in archives},
            "PackageFile": archives, "VetxOutput": scratch + "/facts"}))
        done = subprocess.run([go, "tool", "vet", "-printf.funcs=" + TAKE_A_FORMAT, settings],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    return done.returncode, done.stdout
