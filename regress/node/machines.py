"""Control-plane machines for kubeadm, inside `up network`.

All their state is in files and processes, so one run of a test can continue from another.

SPDX-License-Identifier: Apache-2.0
"""

import functools
import json
import os
import resource
import shutil
import signal
import subprocess
from pathlib import Path

import yaml
from deploytest import output, run
from guidetest import eventually

HERE = Path(__file__).resolve().parent
TOP = Path(os.environ["NODE_DIR"])
TOKEN, CERTIFICATE_KEY = "abcdef.0123456789abcdef", "5a" * 32
# Three control planes may share two busy cores.
TIMEOUTS = {"controlPlaneComponentHealthCheck": "10m", "kubernetesAPICall": "5m", "etcdAPICall": "5m", "tlsBootstrap": "10m"}
ELECTIONS = {"leader-elect-lease-duration": "60s", "leader-elect-renew-deadline": "50s", "leader-elect-retry-period": "5s"}
PREFLIGHT = ["SystemVerification", "NumCPU"]


def pairs(values):
    return [{"name": name, "value": value} for name, value in values.items()]


class Release:
    """The programs of one version of Kubernetes."""

    def __init__(self, folder):
        self.folder = folder

    @functools.cached_property
    def version(self):
        return output(self.folder / "kubeadm", "version", "-o", "short").strip()

    @property
    def minor(self):
        return int(self.version.split(".")[1])

    def images(self):
        packed = TOP / "images" / self.version
        if not packed.exists():
            output(HERE / "kubernetes-images", packed, "kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd",
                   env=dict(os.environ, PATH=f"{self.folder}:{os.environ['PATH']}"))
        return list(packed.glob("*.tar"))


CURRENT = Release(Path(shutil.which("kubeadm")).parent)
PREVIOUS = Release(Path(os.environ["NODE_TOOLS"], "previous", "bin"))


class Machine:
    def __init__(self, number):
        self.name, self.address = f"machine-{number}", f"10.0.0.{number}"
        self.disk = TOP / self.name
        self.home = self.disk / "home"

    def pid(self):
        """Of its PID 1, or "" while it is off."""
        return run("pgrep", "-of", f"^bash .*/init.sh machine .* {self.address}$").stdout.strip()

    def run(self, script):
        """Returns the output of a root shell. Raises OSError if that fails."""
        done = run("nsenter", "--all", "--target", self.pid(), "timeout", "900", "bash", "-ec", "cd\n" + script, stdin=subprocess.DEVNULL,
                   env=dict(os.environ, HOME=str(self.home), IP=self.address, KUBECONFIG="/etc/kubernetes/admin.conf",
                            PATH=f"{self.disk}/bin:{os.environ['PATH']}"))
        report = f"{self.name}$ {script}\n{done.stdout[-5000:]}{done.stderr[-5000:]}"
        with open(TOP / "commands.log", "a") as log:
            log.write(report)
        if done.returncode != 0:
            raise OSError(report)
        return done.stdout

    def wait(self, script):
        eventually(lambda: [self.run(script)], 600) or self.run(script)

    def get(self, words):
        return json.loads(self.run("kubectl get -o json " + words))

    def power_on(self, *images):
        with open(self.disk / "kubelet.log", "a") as log:
            subprocess.run(["setsid", "--fork", HERE / "up", "machine", *images, "--", HERE / "kubelet-service", self.address], check=True,
                           env=dict(os.environ, NODE_DISK=str(self.disk)), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait("test -x /run/bin/systemctl")
        output("ip", "link", "add", self.name, "up", "master", "eth0", "type", "veth", "peer", "name", "cable", "netns", self.pid())
        # In place of a load balancer, clients try these addresses in order.
        self.run(f"""ip link set eth0 address 02:00:00:00:00:0{self.name[-1]}; ip link set cable up master eth0
                     printf '10.0.0.%d api.example.com\\n' 1 2 3 >>/etc/hosts""")

    def power_off(self):
        if pid := self.pid():
            run("ip", "link", "delete", self.name)
            os.kill(int(pid), signal.SIGKILL)
            assert eventually(lambda: not run("pgrep", "-f", f"/up machine .* {self.address}$").stdout)

    def destroy(self):
        self.power_off()
        shutil.rmtree(self.disk, ignore_errors=True)

    def install(self, release, *programs):
        """Stands in for the package manager."""
        (self.disk / "bin").mkdir(parents=True, exist_ok=True)
        for program in programs:
            (self.disk / "bin" / program).unlink(missing_ok=True)
            (self.disk / "bin" / program).symlink_to(release.folder / program)

    def create(self, image, release):
        self.install(release, "kubeadm", "kubelet", "kubectl")
        self.power_on(image, *release.images())

    def etcd_log(self):
        return "".join(log.read_text() for log in sorted(self.disk.glob("var/log/pods/kube-system_etcd-*/etcd/*.log"), key=os.path.getmtime))

    def _configure(self, kind, settings, *others):
        own = {"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": kind, "timeouts": TIMEOUTS,
               "nodeRegistration": {"taints": [], "imagePullPolicy": "Never", "ignorePreflightErrors": PREFLIGHT}}
        (self.home / "kubeadm.yaml").write_text(yaml.safe_dump_all([own | settings, *others]))

    def configure_init(self, cluster, timeouts=TIMEOUTS):
        """Writes kubeadm.yaml, with this ClusterConfiguration."""
        version = self.run("kubeadm version -o short").strip()
        kubelet = yaml.safe_load((HERE / "kubelet.yaml").read_text()) | {"maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1]}
        patient = {name: {"extraArgs": pairs(ELECTIONS)} for name in ("controllerManager", "scheduler")}
        self._configure("InitConfiguration", {"bootstrapTokens": [{"token": TOKEN}], "certificateKey": CERTIFICATE_KEY, "timeouts": timeouts},
                        kubelet, cluster | patient | {"kubernetesVersion": version, "dns": {"disabled": True}, "proxy": {"disabled": True}})

    def join(self):
        token = {"token": TOKEN, "apiServerEndpoint": "api.example.com:6443", "unsafeSkipCAVerification": True}
        self._configure("JoinConfiguration", {"controlPlane": {"certificateKey": CERTIFICATE_KEY}, "discovery": {"bootstrapToken": token}})
        self.run("kubeadm join --config=kubeadm.yaml")
