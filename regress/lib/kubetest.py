"""A real kube-apiserver on a server under test.

The program comes from T4_KUBE_APISERVER, or else from PATH.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import secrets
import shutil
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

import t4test
from storetest import until


def find():
    return os.environ.get("T4_KUBE_APISERVER") or shutil.which("kube-apiserver")


class ApiServer:
    """Use it in a with statement.  `storage` is the host:port of a t4 server, or URLs."""

    def __init__(self, storage, binary=None, options=()):
        self.storage = storage
        self.binary, self.options = binary or find(), options
        self.port, self.token = t4test.free_port(), secrets.token_hex(16)
        self.url = "https://127.0.0.1:%d" % self.port
        self.directory = tempfile.mkdtemp(prefix="t4test-kube-")
        self.certificate = os.path.join(self.directory, "apiserver.crt")
        self.process = None

    def __enter__(self):
        subprocess.run(["openssl", "genrsa", "-out", os.path.join(self.directory, "key")], check=True, capture_output=True)
        with open(os.path.join(self.directory, "tokens"), "w") as out:
            out.write(self.token + ",admin,1,system:masters\n")
        return self.start(self.storage)

    def start(self, storage):
        """After stop(), it comes back with the same address and credentials."""
        key, tokens, log = (os.path.join(self.directory, name) for name in ("key", "tokens", "log"))
        self.storage = storage if "://" in storage else "http://" + storage
        with open(log, "w") as out:
            self.process = subprocess.Popen(
                [self.binary, "--etcd-servers=" + self.storage,
                 "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
                 "--secure-port=%d" % self.port, "--endpoint-reconciler-type=none",
                 "--cert-dir=" + self.directory, "--token-auth-file=" + tokens,
                 "--service-account-key-file=" + key, "--service-account-signing-key-file=" + key,
                 "--service-account-issuer=" + self.url, "--service-cluster-ip-range=10.0.0.0/24",
                 *self.options],
                stdout=out, stderr=out)
        until(lambda: self.process.poll() is not None or self.is_ready(), 300)
        if not self.is_ready():
            with open(log) as text:
                tail = text.read()[-3000:]
            self.__exit__()
            raise t4test.StartError("kube-apiserver did not start:\n" + tail)
        return self

    def stop(self):
        self.process.kill()
        self.process.wait()

    def __exit__(self, *exception):
        self.stop()
        shutil.rmtree(self.directory, ignore_errors=True)

    def is_ready(self):
        try:
            for path in ("/readyz", "/api/v1/namespaces/default"):
                self.open("GET", path).close()
        except OSError:
            return False
        return True

    def open(self, method, path, body=None):
        """Returns the response as a file.  A watch has one event per line."""
        request = urllib.request.Request(
            self.url + path, body and json.dumps(body).encode(), method=method,
            headers={"Authorization": "Bearer " + self.token, "Content-Type": "application/json"})
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.certificate))
        direct = urllib.request.ProxyHandler({})
        opener = urllib.request.build_opener(tls, direct)
        for _ in range(10):  # as client-go does: a new kind's cache is not ready at once
            try:
                return opener.open(request, timeout=120)
            except urllib.error.HTTPError as error:
                if error.code != 429 or "Retry-After" not in error.headers:
                    raise
                time.sleep(int(error.headers["Retry-After"]))
        return opener.open(request, timeout=120)

    def call(self, method, path, body=None):
        with self.open(method, path, body) as response:
            return json.load(response)


@contextlib.contextmanager
def controllers(kube, publishes_ca=False):
    """Runs a controller manager, and gives a function that runs kubectl in the namespace shop."""
    config, programs = os.path.join(kube.directory, "kubeconfig"), os.path.dirname(kube.binary)
    with open(config, "w") as out:
        json.dump({"apiVersion": "v1", "kind": "Config", "current-context": "t4",
                   "clusters": [{"name": "t4", "cluster": {"server": kube.url, "certificate-authority": kube.certificate}}],
                   "users": [{"name": "t4", "user": {"token": kube.token}}],
                   "contexts": [{"name": "t4", "context": {"cluster": "t4", "user": "t4", "namespace": "shop"}}]}, out)

    def kubectl(words, body=None):
        return subprocess.run([programs + "/kubectl", "--kubeconfig", config, "--cache-dir", kube.directory, *words.split()],
                              input=json.dumps(body), text=True, check=True, stdout=subprocess.PIPE).stdout

    kubectl.environment = {"PATH": programs + os.pathsep + os.environ["PATH"], "KUBECONFIG": config, "KUBECACHEDIR": kube.directory}
    process = kubectl.process = subprocess.Popen(
        [programs + "/kube-controller-manager", "--kubeconfig", config, "--secure-port=0", "--leader-elect=false",
         "--controllers=*,-persistentvolume-attach-detach-controller,-node-lifecycle-controller"
         + ("" if publishes_ca else ",-root-ca-certificate-publisher-controller"),
         "--root-ca-file", kube.certificate, "--flex-volume-plugin-dir", kube.directory + "/flex"], stderr=subprocess.DEVNULL)
    try:
        yield kubectl
    finally:
        process.kill()
        process.wait()
