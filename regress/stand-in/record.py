#!/usr/bin/env python3
"""record.py - records etcd's flags, and the commands that kubeadm gives etcd.

    record.py KUBEADM...

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

import yaml

HERE = pathlib.Path(__file__).parent
ETCD_VERSIONS = ("3.5.37", "3.6.18", "3.7.4")


def output(*argv: str, **variables: str) -> str:
    return subprocess.check_output(argv, text=True, cwd="/", env={**os.environ, **variables})


def etcd_flags(version: str) -> dict[str, str]:
    """Each flag with its Go type. The help omits some flags, so we read their definitions too."""
    module = json.loads(output("go", "mod", "download", "-json", "go.etcd.io/etcd/server/v3@v" + version))
    usage, *code = (pathlib.Path(module["Dir"], name).read_text()
                    for name in ("etcdmain/help.go", "etcdmain/config.go", "embed/config.go"))
    defined = re.findall(r'fs\.(\w*)Var\(\s*(?:[^,()]|\((?:[^()]|\([^()]*\))*\))+,\s*"([\w-]+)"', "".join(code))
    return {**dict.fromkeys(re.findall(r"^  --([\w-]+)", usage, re.M), "String"),
            **{name: kind or "String" for kind, name in defined}}


def etcd_command(kubeadm: str, kubernetes: str) -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        config = pathlib.Path(folder, "config")
        config.write_text(yaml.dump_all({"apiVersion": "kubeadm.k8s.io/v1beta4", **part} for part in (
            {"kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": "192.0.2.1"},
             "nodeRegistration": {"name": "machine", "criSocket": "unix://%s/none" % folder}},
            {"kind": "ClusterConfiguration", "kubernetesVersion": kubernetes})))
        output(kubeadm, "init", "phase", "etcd", "local", "--dry-run", "--config", str(config), KUBEADM_INIT_DRYRUN_DIR=folder)
        return yaml.safe_load(next(pathlib.Path(folder).rglob("etcd.yaml")).read_text())["spec"]["containers"][0]["command"]


flags = {name: kind for version in ETCD_VERSIONS for name, kind in etcd_flags(version).items()}
(HERE / "etcd-flags.txt").write_text("".join("%s %s\n" % pair for pair in sorted(flags.items())))
commands = {}
for program in sys.argv[1:]:
    own = output(program, "version", "-o", "short").strip()
    for release in (own, "v1.%d.0" % (int(own.split(".")[1]) - 1)):
        commands["kubeadm %s for Kubernetes %s" % (own, release)] = " ".join(etcd_command(program, release))
(HERE / "kubeadm-commands.json").write_text(json.dumps(commands, indent=2) + "\n")
