#!/usr/bin/env python3
"""production_test.py - follows guide/production.md and its drill as printed, from the packages alone.

Four containers run systemd and sshd: the reader's machine and three servers. They share a private network with an S3 server and
Prometheus. AWS's variables stand in for the servers' role, and lead s3://bucket to that S3 server.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import ctypes
import re
import shlex
import subprocess
import tempfile
from pathlib import Path

from packagetest import APT, BUILD, HOST, SRC, TAP, VERSION, Shell, booted, fresh_debian, need

# isort: split
import productionguide as guide
import quiettest

ADDRESS = {"db1": "10.0.0.1", "db2": "10.0.0.2", "db3": "10.0.0.3", "own": "10.0.0.4"}
SERVERS = ("db1", "db2", "db3")
BUCKET, MONITOR = "10.0.0.100", "10.0.0.101"
AWS = f"AWS_ENDPOINT_URL_S3=http://{BUCKET}:7070 AWS_ACCESS_KEY_ID=local AWS_SECRET_ACCESS_KEY=local-secret AWS_EC2_METADATA_DISABLED=true"
S3_SERVER, PROMETHEUS = BUILD + "/object-servers/versitygw", BUILD + "/prometheus/usr/bin/prometheus"
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


class Machine:
    def __init__(self, name, image, folder):
        self.name, self.root, self.cable = name, f"{folder}/{name}", f"{folder}/{name}.net"
        self.power = contextlib.ExitStack()
        HOST.run(f"""cp -a {image} {self.root}; echo {name} >{self.root}/etc/hostname; : >{self.root}/etc/machine-id
            ip netns add {name}; touch {self.cable}; mount --bind /run/netns/{name} {self.cable}
            ip link add {name} master switch type veth peer name eth0 netns {name}
            ip -n {name} address add {ADDRESS[name]}/24 dev eth0; ip -n {name} link set eth0 up; ip -n {name} link set lo up""")

    def power_on(self, target="multi-user.target"):
        HOST.run(f"ip link set {self.name} up")
        shell = self.power.enter_context(booted(self.root, self.name, "--network-namespace-path=" + self.cable, target))
        self.shell = Shell(*shell.prefix, *AWS.split(), "env", "-C", "/root")

    def power_off(self):
        HOST.run(f"ip link set {self.name} down")
        self.power.close()

    def remove(self):
        self.power.close()
        HOST.run("umount " + self.cable)


def prepare(image, online):
    """Provides what the guide asks for at its top. apt's cache has the dependencies, because the machines are offline."""
    HOST.run(f"cp {BUILD}/t4_{VERSION}_*.deb {BUILD}/libt4-0_{VERSION}_*.deb {image}/root")
    hosts = "".join(f"{address} {name}\n" for name, address in ADDRESS.items())
    online.run(f"""printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
        {APT} install openssh-server rsync sudo; rm /usr/sbin/policy-rc.d; cd
        apt-get -qq install --download-only ./*.deb
        ssh-keygen -qt ed25519 -N '' -f .ssh/id_ed25519; cp .ssh/id_ed25519.pub .ssh/authorized_keys
        echo "db? $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >.ssh/known_hosts
        printf '127.0.0.1 localhost\\n{hosts}' >/etc/hosts; echo 'hosts: files' >>/etc/nsswitch.conf
        echo 'DefaultEnvironment={AWS}' >>/etc/systemd/system.conf""")


def enter_private_network():
    if ctypes.CDLL(None).unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
        raise OSError("cannot create namespaces")
    HOST.run(f"""mount --make-rprivate /; mount -t tmpfs none /run
        ip link set lo up; ip link add switch address 02:00:00:00:00:01 up type bridge
        ip address add {MONITOR}/24 dev switch; ip address add {BUCKET}/32 dev switch""")


@contextlib.contextmanager
def daemon(*argv):
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def prometheus(machines, folder):
    """Has the configuration of guide/monitoring.md, and the rules that the package has installed."""
    text = re.search(r"```yaml\n(.*?)```", Path(SRC, "sql-like-docs/guide/monitoring.md").read_text(), re.S)[1]
    for letter, name in zip("abc", SERVERS):
        text = text.replace(letter + ".example.com", ADDRESS[name])
    Path(folder, "prometheus.yml").write_text("global: {scrape_interval: 5s, evaluation_interval: 5s}\n" + text)
    HOST.run(f"cp {machines['own'].root}/usr/share/t4/monitoring/rules.yml {folder}/t4-rules.yml")
    return daemon(PROMETHEUS, f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/metrics",
                  "--web.listen-address=127.0.0.1:9090")


def expect_alert(name):
    HOST.wait(f"""curl -s --noproxy '*' 127.0.0.1:9090/api/v1/query -d 'query=ALERTS{{alertname="{name}",alertstate="firing"}}' |
                  grep -q {name} || {{ sleep 5; false; }}""", 300)
    TAP.ok(True, name + " fires within five minutes")


def expect_writes(own, title):
    before = own.run("grep -c ^OK writes || true").strip()
    own.wait(f"test $(grep -c ^OK writes) -gt $(({before} + 1))")
    TAP.ok(True, title)


def expect_health(own):
    own.wait("t4 doctor >report || { cat report; sleep 2; false; }; grep '3 of 3 servers' report")
    TAP.equal(quiettest.findings(own.attempt("t4 doctor --json")[1]), [], "t4 doctor finds no problems on three servers")


def set_up(machines):
    own = machines["own"].shell
    for name, body in guide.set_up():
        TAP.ok(True, name or body.splitlines()[0], own.run(guide.as_script((name, body))))
    expect_health(own)
    own.check("a client without a certificate is refused", "! t4 get a --endpoints=db1:3379 --cacert=t4-certs/ca.pem", "certificate required")
    own.check("so is plain text", "! t4 get a --endpoints=http://db1:3379", "expects TLS")
    own.check("the application cannot leave its prefix", "! t4 put /other 1 --cert=t4-certs/shop.pem", "permission denied")
    machines["db1"].shell.check("other users of a server cannot read its key", "! runuser -u nobody cat /etc/t4/server.key", "denied")


def drill(machines):
    own = machines["own"].shell

    def start(name, script):
        own.run(f"systemd-run -qu {name} -E HOME=/root -d -p StandardOutput=file:/root/{name} bash -ec {shlex.quote(script)}")

    start("writes", guide.blocks("6. Rehearse")[0].replace("; done", " || true; done"))
    expect_writes(own, "the client writes")

    members = own.run("t4 member list")
    leader = machines[re.search(r"db\d", next(line for line in members.splitlines() if "leader" in line))[0]]
    leader.power_off()
    expect_writes(own, "writes resume after the leader has lost power")
    expect_alert("T4ServerDown")
    leader.power_on()
    expect_health(own)

    own.run("t4 put /shop/kept yes\n" + guide.blocks("Lose a disk")[0])
    expect_health(own)
    own.check("a server with an empty disk has the keys again", "t4 get /shop/kept --consistency=s --context=prod --endpoints=db2:3379", "yes")

    HOST.run(f"ip address del {BUCKET}/32 dev switch")
    expect_alert("T4StoreDegraded")
    expect_writes(own, "writes continue without the bucket")
    HOST.run(f"ip address add {BUCKET}/32 dev switch")
    expect_health(own)

    delete, undo = guide.blocks("Undo a mistake")
    revision = re.search(r"^(\d+)\s.*delete", own.run(delete), re.M)[1]
    own.check("the undo brings the key back, and keeps later writes",
              "t4 put /shop/orders/2 new\n" + undo.replace("REVISION", revision) + "t4 get /shop/orders/2", "paid\n/shop/orders/2\nnew")
    expect_health(own)

    restore, get = guide.blocks("Restore a backup")
    start("restored", restore)
    own.wait("cat restored; grep -q 'INFO ready' restored")
    own.check("the restored server has the keys and the users", get, "/shop/orders/1\npaid")
    own.run("systemctl stop writes restored")


def renew(machines):
    """Follows guide/harden.md."""
    own = machines["own"].shell
    script, = re.findall(r"```sh\n(t4 cert\n.*?)```", Path(SRC, "sql-like-docs/guide/harden.md").read_text(), re.S)
    own.run(script)
    for name in SERVERS:
        own.wait(f"openssl s_client -connect {name}:3379 </dev/null 2>&1 | openssl x509 | cmp - t4-certs/server.pem")
    TAP.ok(True, "the servers present the renewed certificate without a restart")


def single_server(machine):
    """The unit settings of guide/operate.md, on the service that the reader's machine has got with the package."""
    settings, = re.findall(r"```ini\n(.*?)```", Path(SRC, "sql-like-docs/guide/operate.md").read_text(), re.S)
    machine.shell.check("installing the package again does not activate a settings file", f"""echo 'log-level: debug' >/etc/t4/t4.yaml
        {APT} install --reinstall ./t4_*.deb; ! systemctl cat t4 | grep ^Environment=T4_CONFIG""")
    machine.shell.run("""printf 'T4_%s\\n' OBJECT_STORE=s3://bucket/single S3_REGION=eu-central-1 DATA_DIR=/var/lib/t4/single \\
        PLUGIN_OPTION=lmdb.lock_memory=65536 >>/etc/default/t4""")
    HOST.run(f"ip address del {BUCKET}/32 dev switch")
    machine.power_off()
    machine.power_on("basic.target")
    machine.shell.wait("systemctl show -P StatusText t4 | grep Starting")
    machine.shell.check("the boot waits for a single server that cannot reach its bucket", "systemctl list-jobs | grep 'multi-user.*waiting'")
    machine.shell.run(f"""mkdir /etc/systemd/system/t4.service.d
        echo '{settings.replace("=10min", "=3s")}' >/etc/systemd/system/t4.service.d/override.conf""")
    machine.power_off()
    machine.power_on()
    machine.shell.check("with a start timeout, the boot finishes without the server", "! systemctl is-active t4")
    machine.shell.run("sed -i s/=3s/=10min/ /etc/systemd/system/t4.service.d/override.conf; systemctl daemon-reload")
    HOST.run(f"ip address add {BUCKET}/32 dev switch")
    machine.shell.wait("systemctl is-active t4")
    machine.shell.check("systemd keeps trying until the bucket is back, and takes the data directory from /etc/default/t4",
                        "t4 put key value --endpoints=127.0.0.1:3379 --command-timeout=1m; test -d /var/lib/t4/single/wal")
    machine.shell.check("the unit's sandbox lets the server lock memory", """systemctl restart t4; systemctl show -p LimitMEMLOCK t4
        grep 'VmLck:\\s*[1-9]' /proc/$(systemctl show -P MainPID t4)/status || { journalctl -n 20 -u t4; false; }""", f"={4 << 30}")


def main():
    need("debootstrap", "systemd-nspawn", "ip", "pgrep", "curl", S3_SERVER, PROMETHEUS)
    with contextlib.ExitStack() as stack:
        image, online = stack.enter_context(fresh_debian())
        prepare(image, online)
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=BUILD + "/packaging"))
        enter_private_network()
        Path(folder, "s3", "bucket").mkdir(parents=True)
        stack.enter_context(daemon("env", "ROOT_ACCESS_KEY=local", "ROOT_SECRET_KEY=local-secret", S3_SERVER, "--quiet",
                                   f"--port={BUCKET}:7070", "--region=eu-central-1", "posix", folder + "/s3"))
        machines = {}
        for name in ADDRESS:
            machines[name] = Machine(name, image, folder)
            stack.callback(machines[name].remove)
            machines[name].power_on()
        set_up(machines)
        with prometheus(machines, folder):
            drill(machines)
        renew(machines)
        single_server(machines["own"])
    TAP.done()


main()
