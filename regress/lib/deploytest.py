"""Renders the Helm chart, and runs its pods as processes on loopback.

Release stands in for the kubelet and for cluster DNS. Each start of a pod gets a new loopback
address, and each volume is a folder.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import functools
import http.client
import itertools
import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pki
import t4test
import yaml
from clustertest import wait_for

CONTRIB = Path(t4test.SRC_DIR, "contrib").resolve()
CHART = CONTRIB / "helm"
TOOLS = t4test.BUILD_DIR + "/deploy-tools/bin"
NAMESPACE = "db"
os.environ["PATH"] += os.pathsep + TOOLS
_addresses = ("127.0.0.%d" % n for n in itertools.count(2))


def run(*argv, **options):
    return subprocess.run(argv, capture_output=True, text=True, check=False, **options)


def output(*argv, **options):
    done = run(*argv, **options)
    assert done.returncode == 0, (argv, done.stdout, done.stderr)
    return done.stdout


def need(tap, *programs):
    for program in programs:
        if not shutil.which(program):
            tap.skip_all(program + " is missing: see regress/deploy/README.md")


def compose():
    """The command that runs Compose 2 or later, or None."""
    if shutil.which("docker") and run("docker", "compose", "version").returncode == 0:
        return ["docker", "compose"]
    program = shutil.which("docker-compose", path=TOOLS)
    return program and [program]


def section(heading, page):
    """A page of the guide, from this heading on."""
    return (CONTRIB.parent / "sql-like-docs/guide" / page).read_text().split("# %s\n" % heading)[1]


def example(heading, number=0, page="deploy.md"):
    """A YAML block of the guide."""
    return yaml.safe_load(re.findall(r"```yaml\n(.*?)```", section(heading, page), re.S)[number])


def commands(heading, number=0, page="deploy.md"):
    """The lines of a block that names no language."""
    blocks = [text for language, text in re.findall(r"```(\w*)\n(.*?)```", section(heading, page), re.S) if not language]
    return blocks[number].replace("\\\n", "").splitlines()


def objects_of(text):
    return {o["kind"] + "/" + o["metadata"]["name"]: o for o in yaml.load_all(text, yaml.CSafeLoader) if o}


def template(values, *flags, release="t4", namespace=NAMESPACE):
    return run("helm", "template", release, CHART, "--kube-version=1.30.0", "-n", namespace, "-f-", *flags,
               input=json.dumps(values))


def render(values, *flags, **where):
    done = template(values, *flags, **where)
    assert done.returncode == 0, done.stderr
    return objects_of(done.stdout)


def issue(objects, name):
    """Does cert-manager's work for one Certificate, and returns its Secret."""
    spec = objects["Certificate/" + name]["spec"]
    ca = objects["Issuer/" + spec["issuerRef"]["name"]]["spec"].get("ca", {}).get("secretName")
    if ca and not os.path.exists(pki.path(ca + ".pem")):
        issue(objects, ca)
    extensions = {"basicConstraints": ["CA:%s" % str(spec.get("isCA", False)).upper()],
                  "subjectAltName": ["DNS:" + host for host in spec.get("dnsNames", ())],
                  "extendedKeyUsage": [use.replace(" a", "A") for use in spec.get("usages", ()) if "auth" in use]}
    pki.issue(name, " ".join("-addext %s=%s" % (k, ",".join(v)) for k, v in extensions.items() if v), ca=ca)
    files = {"tls.crt": name + ".pem", "tls.key": name + ".key", "ca.crt": (ca or name) + ".pem"}
    return {spec["secretName"]: {key: pki.read(file).decode() for key, file in files.items()}}


@functools.cache
def can_run_as(user):
    """False unless we are root, and that user can reach the build and the temporary files."""
    return os.geteuid() == 0 and run("sh", "-c", '"$0" version && cd "$1"', t4test.T4.binary, tempfile.gettempdir(),
                                     user=user, group=user, extra_groups=[]).returncode == 0


class Pod(t4test.Server):
    def __init__(self, release, name, spec):
        super().__init__()
        self.release, self.name, self.spec = release, name, spec
        self.container, = spec["containers"]
        self.mounts = {mount["mountPath"]: mount["name"] for mount in self.container["volumeMounts"]}
        self.group = spec["securityContext"]["fsGroup"]
        context = self.container["securityContext"]
        self.as_user = ["setpriv", "--reuid=%(runAsUser)d" % context, "--regid=%(runAsGroup)d" % context,
                        "--groups=%d" % self.group] if can_run_as(context["runAsUser"]) else []
        self.ip = None
        os.chmod(self.directory, 0o755)

    def volume(self, name):
        # Settings keep the last part of their path, because one may refer to another by a relative path.
        settings = {volume: Path(path).name for path, volume in self.mounts.items() if path.startswith("/etc/")}
        folder = Path(self.directory, settings.get(name, name))
        folder.mkdir(exist_ok=True)
        if self.as_user:
            os.chown(folder, 0, self.group)
        folder.chmod(0o2775)
        return folder

    def sync_volumes(self):
        """Like the kubelet, replaces the files of a volume by switching one symbolic link."""
        for volume in self.spec["volumes"]:
            folder = self.volume(volume["name"])
            if source := volume.get("secret"):
                files = self.release.secrets[source["secretName"]]
            elif source := volume.get("configMap"):
                files = self.release.objects["ConfigMap/" + source["name"]]["data"]
            else:
                continue
            if "items" in source:
                files = {item["path"]: files[item["key"]] for item in source["items"]}
            version = Path(tempfile.mkdtemp(dir=folder))
            version.chmod(0o2755)
            for name, text in files.items():
                (version / name).write_text(text)
                (version / name).chmod(source.get("defaultMode", 0o644))
                if not (folder / name).is_symlink():
                    (folder / name).symlink_to("..data/" + name)
            (folder / "..new").symlink_to(version)
            (folder / "..new").replace(folder / "..data")

    def local(self, text):
        text = re.sub(r"\$\((\w+)\)", lambda found: self.environment[found[1]], text)
        text = re.sub("|".join(self.mounts), lambda found: str(self.volume(self.mounts[found[0]])), text)
        return re.sub(r"(0\.0\.0\.0|\.svc[\w.]*):(\d+)", lambda found: "%s:%d" % (
            found[1].replace("0.0.0.0", self.ip), self.release.port(int(found[2]))), text)

    def value(self, variable):
        if "value" in variable:
            return self.local(variable["value"])
        if secret := variable["valueFrom"].get("secretKeyRef"):
            return self.release.secrets[secret["name"]][secret["key"]]
        fields = {"metadata.name": self.name, "metadata.namespace": self.release.namespace}
        return fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]

    def argv(self):
        return [*self.as_user, t4test.T4.binary, *map(self.local, self.container["args"])]

    def create(self):
        self.ip = next(_addresses)
        self.sync_volumes()
        (self.volume("data") / "lost+found").mkdir(0o700, exist_ok=True)
        self.environment = dict(self.release.environment, TMPDIR=self.local("/tmp"))
        for source in self.container.get("envFrom", ()):
            self.environment.update(self.release.secrets[source["secretRef"]["name"]])
        for variable in self.container.get("env", ()):
            self.environment[variable["name"]] = self.value(variable)
        return self.start(wait=False)

    def port_named(self, name):
        return self.release.port({p["name"]: p["containerPort"] for p in self.container["ports"]}[name])

    def get(self, target):
        """Takes a probe's or a scrape's port and path. Returns the page, or None after an error status."""
        assert self.running(), self.name + " has exited"
        connection = http.client.HTTPConnection(self.ip, self.port_named(target["port"]), timeout=60)
        connection.request("GET", target["path"], headers={"Host": "some.proxy.example"})
        with connection.getresponse() as response:
            return response.read().decode() if response.status == 200 else None

    def passes(self, probe="readinessProbe"):
        return wait_for(probe + " of " + self.name, lambda: self.get(self.container[probe]["httpGet"]))

    def root(self):
        """The flag that logs in with the password that this pod has generated."""
        return "--user=root:" + self.exec("auth", "initial-password", "--data-dir=%s" % self.volume("data")).strip()

    def exec(self, *words):
        """Like kubectl exec POD -- t4 WORDS. Returns the output, including errors."""
        outside = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}
        done = run(*self.as_user, t4test.T4.binary, *words, env=outside | self.environment, cwd="/")
        return done.stdout + done.stderr


class Release:
    """`environment` is what the platform adds to each pod."""

    def __init__(self, objects, secrets=(), namespace=NAMESPACE, **environment):
        self.objects, self.secrets, self.namespace = objects, dict(secrets), namespace
        for name, secret in objects.items():
            if name.startswith("Secret/"):
                self.secrets[secret["metadata"]["name"]] = {
                    key: base64.b64decode(value).decode() for key, value in secret["data"].items()}
        self.hosts = Path(tempfile.mkdtemp(prefix="t4test-hosts-"))
        self.hosts.chmod(0o755)
        self.port = functools.cache(lambda _: t4test.free_port())
        self.environment = dict(environment, HOSTS_DIR=str(self.hosts), GRPC_DNS_RESOLVER="native", no_proxy="*",
                                LD_PRELOAD=t4test.BUILD_DIR + "/regress/preload/hosts.so",
                                T4_SEGMENT_SIZE="1MiB", T4_BCRYPT_COST="4")
        servers, = (o for o in objects.values() if o["kind"] == "StatefulSet")
        self.spec = servers["spec"]
        self.pods = [Pod(self, "%s-%d" % (servers["metadata"]["name"], n), self.spec["template"]["spec"])
                     for n in range(self.spec["replicas"])]

    def publish(self, pod, name=None):
        """Points a name at the pod, by default the pod's own."""
        name = name or "%s.%s.%s.svc.cluster.local" % (pod.name, self.spec["serviceName"], self.namespace)
        (self.hosts / "new").symlink_to(pod.ip)
        (self.hosts / "new").replace(self.hosts / name)
        return pod

    def __enter__(self):
        return self

    def __exit__(self, failure, *details):
        for pod in self.pods:
            if failure:
                details[0].add_note("%s:\n%s" % (pod.name, pod.log_tail()))
            pod.close()
        shutil.rmtree(self.hosts)
