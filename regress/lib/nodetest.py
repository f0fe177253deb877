"""Runs the guides' commands and values on the node of regress/node.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import pty
import re
import secrets
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import yaml
from deploytest import CONTRIB, commands, example, output, run, section
from guidetest import eventually

if "NODE_DIR" not in os.environ:
    sys.exit("this test changes its cluster, so it runs only on its own: see regress/node/README.md")

VERSION = yaml.safe_load((CONTRIB / "helm/Chart.yaml").read_text())["appVersion"]
STORE = {"T4_S3_ENDPOINT": "http://10.0.0.1:7070", "T4_S3_ACCESS_KEY_ID": "local", "T4_S3_SECRET_ACCESS_KEY": "local-secret"}
PASSWORDS = {user: secrets.token_hex(8) for user in ("root", "web", "backup")}
ROOT, WEB = ("--user=%s:%s" % (user, PASSWORDS[user]) for user in ("root", "web"))


def until(what, condition):
    result = eventually(condition, 600)
    assert result, "waited in vain for " + what
    return result


def sh(script):
    return output("sh", "-ec", script)


def typed(command, *answers):
    """Runs a command in a terminal, and answers its prompts for passwords."""
    ours, theirs = pty.openpty()
    with subprocess.Popen(["timeout", "--foreground", "300", *shlex.split(command)], stdin=theirs, stdout=theirs, stderr=theirs) as process:
        os.close(theirs)
        text, left = "", list(answers)
        try:
            while True:
                text += os.read(ours, 4096).decode()
                if left and re.search(r"assword.*: \Z", text):
                    os.write(ours, left.pop(0).encode() + b"\n")
        except OSError:  # the command has closed the terminal
            os.close(ours)
    assert process.returncode == 0, (command, text)
    return text


def inline(heading, beginning, page="deploy.md"):
    """A command in the guide's running text."""
    return re.search("`(%s[^`]*)`" % re.escape(beginning), section(heading, page))[1]


def kubectl(*words, **options):
    return output("kubectl", *words, **options)


def get(*words):
    return json.loads(kubectl("get", "-ojson", *words))


def apply(body):
    kubectl("apply", "-f-", input=json.dumps(body))


def define(api, kind, scope):
    """Defines another project's kind of object, without a schema."""
    (group, version), plural = api.split("/"), kind.lower() + "s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    apply({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": plural + "." + group},
           "spec": {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural},
                    "versions": [{"name": version, "served": True, "storage": True, "schema": schema}]}})
    until(kind, lambda: run("kubectl", "get", plural).returncode == 0)


def save(file, body):
    """Writes an example to a file. Its bucket becomes a new one on the node's S3 server."""
    bucket = "test-%d" % os.getpid()
    Path(os.environ["NODE_DIR"], "s3", bucket).mkdir(exist_ok=True)
    Path(file).write_text(json.dumps(body).replace("YOUR-BUCKET", bucket))


def create_secret(name, data):
    apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data})


def secret(*words):
    return {key: base64.b64decode(value).decode() for key, value in get("secret", *words)["data"].items()}


def tls_flags(data, *, client=True):
    """Writes a Secret's files, and returns the flags that name them."""
    folder = tempfile.mkdtemp(dir=".")
    files = {"cacert": "ca.crt"} | ({"cert": "tls.crt", "key": "tls.key"} if client else {})
    for file in files.values():
        Path(folder, file).write_text(data[file])
    return ["--%s=%s/%s" % (flag, folder, file) for flag, file in files.items()]


def client(*words):
    """Runs t4 outside the servers' pods, as soon as the Service leads to one."""
    for _ in range(30):
        if (done := run("t4", *words, "--command-timeout=30s")).returncode == 0:
            return done.stdout
        time.sleep(2)
    raise AssertionError((words, done.stderr))


def push(image):
    """Stands in for the guides' registry."""
    output("flock", "/run/push.lock", "sh", "-c", 'ctr images list -q | grep -qxF "$1" || ctr images tag "$0" "$1"',
           "docker.io/library/" + image, "registry.example.com/" + image)


def three_servers():
    """The guide's values for S3, with the credentials that work outside Amazon."""
    values = example("Amazon S3")
    values["s3"] = dict(list(values["s3"].items())[:-2], existingSecret="s3")
    create_secret("s3", STORE)
    return values


def users():
    sh("\n".join(commands("Users")))
    return example("Users")


def generated_root():
    """Moves the generated password into a Secret as the guide says, and returns the flag that logs in with it."""
    sh("\n".join(commands("Root's password")))
    return "--user=root:" + secret("t4-passwords")["root"]


def reset_root():
    """Gives root the password of ROOT."""
    sh("\n".join(commands("A lost password")))
    settle()


def install(values, verb="install", chart="contrib/helm", wait=True):
    save("values.yaml", values)
    command = commands("Helm")[0].replace("install", verb).replace("contrib/helm", chart) + " -f values.yaml --timeout=10m"
    sh(command if wait else command.replace("--wait", "--no-hooks"))
    if wait:
        settle()


def upgrade(values, **options):
    install(values, "upgrade", **options)


def pods():
    return {pod["metadata"]["name"]: pod for pod in get("pods", "-lapp.kubernetes.io/component=server")["items"]}


def container(pod):
    return pod["status"].get("containerStatuses", [{}])[0]


def settle():
    """Waits until the release has exactly its pods, and all are current and ready."""
    kubectl("rollout", "status", "statefulset/t4", "--timeout=10m")
    wanted = [True] * get("statefulset/t4")["spec"]["replicas"]
    until("the pods", lambda: [container(pod).get("ready") for pod in pods().values()] == wanted)


def fetch(pod, path):
    """A page of the pod's metrics port, or nothing."""
    return run("timeout", "10", "busybox", "wget", "-qO-", "http://%s:3381%s" % (pod["status"]["podIP"], path)).stdout


def leader():
    return until("a leader", lambda: next((name for name, pod in pods().items() if fetch(pod, "/healthz/leader")), None))


class Scenario:
    """A namespace that enforces Pod Security "restricted", and a working folder that looks like the source tree."""

    def __init__(self, tap, namespace, create=True):
        self.tap, self.namespace, self.folder = tap, namespace, tempfile.TemporaryDirectory()
        self.endpoint = "--endpoints=t4.%s.svc:3379" % namespace
        os.chdir(self.folder.name)
        for part in ("helm", "manifests", "operator/deploy"):
            shutil.copytree(CONTRIB / part, "contrib/" + part)
        for user, password in PASSWORDS.items():
            Path(user + ".password").write_text(password + "\n")
        os.environ["KUBECONFIG"] = shutil.copy("/etc/kubernetes/admin.conf", self.folder.name)
        kubectl("config", "set-context", "--current", "--namespace", namespace)
        if create:
            apply({"apiVersion": "v1", "kind": "Namespace",
                   "metadata": {"name": namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        push("t4:" + VERSION)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure or self.tap.failed:
            self.tap.diag(run("sh", "-c", """kubectl get pods,pvc -owide; kubectl events --types=Warning | tail -n 20
                for pod in $(kubectl get pods -oname); do kubectl logs --prefix --tail=40 $pod; done""").stdout)
        kubectl("delete", "namespace", self.namespace, "--wait=false", "--ignore-not-found")
        os.chdir("/")
        self.folder.cleanup()


class Witness:
    """A client that writes and watches all the time: see regress/etcd/witness."""

    def __init__(self, tap, *flags):
        self.tap, self.log = tap, Path(os.environ["NODE_DIR"], "witness-%s.log" % secrets.token_hex(4))
        with self.log.open("w") as log:
            self.process = subprocess.Popen(["witness", *flags], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)

    def __enter__(self):
        self.check("a new client")
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def check(self, what):
        if self.process.poll() is None:
            self.process.stdin.write(b"\n")
        verdict = self.process.stdout.readline().decode()
        passed = self.tap.ok(verdict.startswith("ok: "), what + ": the database and the watch have every acknowledged write")
        assert passed, self.log.read_text()[-2000:]
        self.tap.diag(verdict.removeprefix("ok: "))
