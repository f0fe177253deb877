"""Control-plane machines for kubeadm, inside `up network`.

All their state is in files and processes, so one run of a test can continue from another.

SPDX-License-Identifier: Apache-2.0
"""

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
VERSION = output("kubeadm", "version", "-o", "short").strip()
TOKEN, CERTIFICATE_KEY = "abcdef.0123456789abcdef", "5a" * 32
# Three control planes may share two busy cores.
TIMEOUTS = {"controlPlaneComponentHealthCheck": "10m", "kubernetesAPICall": "5m", "etcdAPICall": "5m", "tlsBootstrap": "10m"}
ELECTIONS = {"leader-elect-lease-duration": "60s", "leader-elect-renew-deadline": "50s", "leader-elect-retry-period": "5s"}
PREFLIGHT = ["SystemVerification", "NumCPU"]


def pairs(values):
    return [{"name": name, "value": value} for name, value in values.items()]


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
                   env=dict(os.environ, HOME=str(self.home), IP=self.address, KUBECONFIG="/etc/kubernetes/admin.conf"))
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
        self.disk.mkdir(exist_ok=True)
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

    def create(self, image):
        if not (TOP / "images").exists():
            output(HERE / "kubernetes-images", TOP / "images", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd")
        self.power_on(image, *TOP.glob("images/*.tar"))

    def etcd_log(self):
        return "".join(log.read_text() for log in sorted(self.disk.glob("var/log/pods/kube-system_etcd-*/etcd/*.log"), key=os.path.getmtime))

    def _configure(self, kind, settings, *others):
        own = {"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": kind, "timeouts": TIMEOUTS,
               "nodeRegistration": {"taints": [], "imagePullPolicy": "Never", "ignorePreflightErrors": PREFLIGHT}}
        (self.home / "kubeadm.yaml").write_text(yaml.safe_dump_all([own | settings, *others]))

    def configure_init(self, cluster):
        """Writes kubeadm.yaml, with this ClusterConfiguration."""
        kubelet = yaml.safe_load((HERE / "kubelet.yaml").read_text()) | {"maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1]}
        patient = {name: {"extraArgs": pairs(ELECTIONS)} for name in ("controllerManager", "scheduler")}
        self._configure("InitConfiguration", {"bootstrapTokens": [{"token": TOKEN}], "certificateKey": CERTIFICATE_KEY}, kubelet,
                        cluster | patient | {"kubernetesVersion": VERSION, "dns": {"disabled": True}, "proxy": {"disabled": True}})

    def join(self):
        token = {"token": TOKEN, "apiServerEndpoint": "api.example.com:6443", "unsafeSkipCAVerification": True}
        self._configure("JoinConfiguration", {"controlPlane": {"certificateKey": CERTIFICATE_KEY}, "discovery": {"bootstrapToken": token}})
        self.run("kubeadm join --config=kubeadm.yaml")
