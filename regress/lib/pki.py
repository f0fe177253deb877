"""pki.py - certificates in a scratch folder, servers that use them, and commands run in it.

SPDX-License-Identifier: Apache-2.0
"""

import atexit
import os
import shutil
import subprocess
import tempfile
import time

import t4test

FOLDER = tempfile.mkdtemp(prefix="t4-pki-")
atexit.register(shutil.rmtree, FOLDER, ignore_errors=True)
ENVIRONMENT = {name: value for name, value in os.environ.items()
               if not name.startswith(("ETCD", "T4_")) and not name.lower().endswith("_proxy")}


def path(name):
    return os.path.join(FOLDER, name)


def read(name):
    with open(path(name), "rb") as file:
        return file.read()


def write(name, content):
    with open(path(name), "wb") as file:
        file.write(content)


def run(*argv, stdin="", **variables):
    """Runs a command without a terminal.  Its stdout includes standard error."""
    return subprocess.run(argv, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          encoding="utf-8", errors="backslashreplace", check=False, cwd=FOLDER,
                          timeout=60, start_new_session=True, env=dict(ENVIRONMENT, **variables))


def t4(*argv, **more):
    """A later flag for the connection replaces an earlier one, of which t4 would warn."""
    names = [word.split("=")[0] for word in argv]
    single = {"--endpoints", "--cacert", "--cert", "--key", "--command-timeout", "--user"}
    return run(t4test.T4.binary, *(word for i, word in enumerate(argv)
                                   if "=" not in word or names[i] not in single or names[i] not in names[i + 1:]), **more)


def must(done):
    assert done.returncode == 0, done.stdout
    return done.stdout


def openssl(line):
    return must(run("openssl", *line.split()))


def cert(*argv):
    return must(t4("cert", "--dir=" + FOLDER, *argv))


def issue(name, options="", ca="ca", subject=None, key="ec -pkeyopt group:P-256"):
    """Makes NAME.pem and NAME.key with openssl, where t4 cert cannot.  ca=None: self-signed."""
    write("empty.cnf", b"")
    signer = "-CA %s.pem -CAkey %s.key" % (ca, ca) if ca else ""
    openssl("req -x509 -config empty.cnf -utf8 -nodes -newkey %s -keyout %s.key -out %s.pem -subj %s %s %s"
            % (key, name, name, subject or "/CN=" + name, signer, options))


def aged(name, left, life=365, user=None, ca="ca"):
    """Makes a client's certificate that has so many days left of its life.  ca=None: a CA."""
    def date(days):
        return time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + days * 86400))

    signer = f"-cert {ca}.pem -keyfile {ca}.key -extensions client" if ca else f"-selfsign -keyfile {name}.key -extensions root"
    os.makedirs(path("aged"), exist_ok=True)
    write("index", b"")
    write("aged.cnf", b"[ca]\ndefault_ca=t4\n[t4]\ndatabase=index\ndefault_md=sha256\nnew_certs_dir=aged\nrand_serial=yes\npolicy=any\n"
                      b"[any]\ncommonName=supplied\n[root]\nbasicConstraints=critical,CA:TRUE\n[client]\nextendedKeyUsage=clientAuth\n")
    openssl(f"req -new -nodes -newkey ec -pkeyopt group:P-256 -keyout {name}.key -out request -subj /CN={user or name}")
    openssl(f"ca -batch -notext -config aged.cnf {signer} -in request -out {name}.pem -startdate {date(left - life)} -enddate {date(left)}")
    return name


def revoke(*names, ca="ca"):
    """Writes crl.pem with exactly these certificates."""
    write("index", b"")
    write("ca.cnf", b"[ca]\ndefault_ca=t4\n[t4]\ndatabase=index\ndefault_md=sha256\n")
    command = "ca -config ca.cnf -cert %s.pem -keyfile %s.key " % (ca, ca)
    for name in names:
        openssl(command + "-revoke " + (name if ".pem" in name else name + ".pem"))
    openssl(command + "-gencrl -crldays 9 -out crl.pem")


def identity(name):
    return ["--cert=" + path(name + ".pem"), "--key=" + path(name + ".key")] if name else []


class WithTls:
    """Adds a second port with TLS.  The plain port shows when the server is ready."""

    def __init__(self, options=(), pair=("server.pem", "server.key")):
        super().__init__(["--%s-file=%s" % (flag, path(name))
                          for flag, name in zip(("cert", "key"), pair)] + list(options))
        self.tls = t4test.free_port()
        self.url = "https://127.0.0.1:%d" % self.tls

    def flags(self, name="client"):
        """For t4's commands and for etcdctl."""
        return ["--endpoints=" + self.url, "--cacert=" + path("ca.pem"), "--command-timeout=30s",
                *identity(name)]


class T4(WithTls, t4test.T4):
    def argv(self):
        return [self.binary, "run", "--data-dir", self.data_dir,
                "--listen=http://%s,%s" % (self.address, self.url),
                "--metrics-addr=https://" + self.metrics_address] + self.options


class Etcd(WithTls, t4test.Etcd):
    def argv(self):
        argv = super().argv()
        argv[argv.index("--listen-client-urls") + 1] += "," + self.url
        return argv
