#!/usr/bin/env python3
"""544_listen.t - listening on several addresses, IPv6, unix sockets and systemd's sockets;
notifying systemd.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import http.client
import os
import pathlib
import shutil
import socket
import stat
import subprocess
import sys
import tempfile
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from clustertest import Cluster, wait_for  # noqa: E402
from diskfault import Disk  # noqa: E402
from etcdclient import Client  # noqa: E402
from storetest import until  # noqa: E402

TAP = t4test.Tap()
SECONDS = 20
OPEN_FILES = """
import os, sys
# Descriptors 3 and up become the sockets that are named, as systemd hands them over.
fds = [int(n) for n in sys.argv[1].split(",")]
kept = [os.dup(fd) for fd in fds]
high = [os.dup2(fd, 100 + i) for i, fd in enumerate(kept)]
for i, fd in enumerate(high):
    os.dup2(fd, 3 + i, inheritable=True)
os.environ["LISTEN_PID"] = str(os.getpid())
os.execv(sys.argv[2], sys.argv[2:])
"""


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("localhost", timeout=SECONDS)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(SECONDS)
        self.sock.connect(self.path)


def health(connection):
    connection.request("GET", "/health")
    answer = connection.getresponse()
    body = answer.read()
    connection.close()
    return answer.status, body


def has_ipv6():
    """Containers may lack IPv6. We then skip only the IPv6 checks."""
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
            return True
    except OSError as error:
        TAP.diag("no IPv6 here: %s" % error)
        return False


IPV6 = has_ipv6()
HEALTHY = (200, b'{"health":"true","reason":""}')


def reaches(address):
    """A put and a get over gRPC."""
    import etcdclient
    client = etcdclient.Client(address)
    try:
        client.put(b"reached", address.encode())
        return client.range(b"reached").kvs[0].value == address.encode()
    except etcdclient.grpc.RpcError as error:
        return error
    finally:
        client.close()


def started(option):
    """Starts a server with this --listen. The test's own address stays first."""
    server = t4test.T4(["--listen=" + option])
    server.options[0] = "--listen=%s,%s" % (server.address, option)
    return server


def addresses():
    """All kinds of address at once, each with both protocols."""
    with t4test.T4() as server:
        path = os.path.join(server.directory, "t4.sock")
        v6 = "%s:%d" % ("[::1]" if IPV6 else "127.0.0.1", t4test.free_port())
        other = "127.0.0.1:%d" % t4test.free_port()
        # The same form as etcd's flag.
        server.options = ["--listen-client-urls=http://%s,http://%s,http://%s,unix://%s" % (
            server.address, v6, other, path)]
        server.start()
        for address in (server.address, v6, other, "unix:" + path):
            TAP.equal(reaches(address), True, "%s is served" % address.split("/")[0])
        for address in (server.address, v6, other):
            TAP.equal(health(http.client.HTTPConnection(address, timeout=SECONDS)), HEALTHY,
                      "HTTP on %s" % address.split(":")[0])
        TAP.equal(health(UnixConnection(path)), HEALTHY, "HTTP on the unix socket")
        TAP.equal(stat.S_IMODE(os.stat(path).st_mode), 0o600, "which only its user may open")
        for binary in [b for _, b in t4test.etcdctl_binaries()][-1:]:
            out = subprocess.run([binary, "--endpoints=unix://" + path, "--dial-timeout=20s",
                                  "--command-timeout=20s", "endpoint", "health"],
                                 stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                                 timeout=SECONDS, env=dict(os.environ, ETCDCTL_API="3"))
            TAP.ok("is healthy" in out.stdout, "etcdctl reaches the unix socket", out.stdout)
        TAP.equal(server.stop(), 0, "the server stops")
        TAP.ok(not os.path.exists(path), "and removes its unix socket")


def unix_sockets():
    with started("unix:/nowhere") as server:
        path = os.path.join(server.directory, "t4.sock")
        server.options = ["--listen=%s,unix:%s" % (server.address, path),
                          "--unix-socket-mode=0660"]
        server.start()
        TAP.equal(stat.S_IMODE(os.stat(path).st_mode), 0o660, "--unix-socket-mode is obeyed")
        server.kill()
        TAP.ok(os.path.exists(path), "kill -9 leaves the socket's file")
        server.start()
        TAP.equal(reaches("unix:" + path), True, "the next start replaces it")
        second = t4test.T4()
        second.options = ["--listen=%s,unix:%s" % (second.address, path)]
        second.start(wait=False)
        TAP.equal(second.wait(), 1, "a socket that somebody listens on is not taken")
        TAP.ok("unix:" + path in second.log() and "in use" in second.log()
               and "another program listens there" in second.log(), "and the error says so",
               second.log_tail())
        second.close()
        TAP.equal(reaches("unix:" + path), True, "and it is still served")
        # At shutdown, the server does not remove another file that has taken that name.
        os.unlink(path)
        with open(path, "w"):
            pass
        TAP.equal(server.stop(), 0, "a socket whose file was replaced: the server stops")
        TAP.ok(os.path.exists(path), "and leaves the other file alone")
        server.start(wait=False)
        TAP.equal(server.wait(), 1, "a file that is not a socket is refused")
        TAP.ok("not a socket" in server.log() and os.path.exists(path), "and not touched",
               server.log_tail())
        server.options = ["--listen=%s,unix:%s/x/y.sock" % (server.address, server.directory)]
        server.start(wait=False)
        TAP.equal(server.wait(), 1, "a folder that does not exist is refused")
        TAP.ok("No such file" in server.log(), "with the reason", server.log_tail())


def wildcards():
    """0.0.0.0 and :: each cover both address families, as in etcd."""
    for host in ("0.0.0.0", "[::]") if IPV6 else ("0.0.0.0",):
        with t4test.T4() as server:
            server.options = ["--listen=%s:%d" % (host, server.port)]
            server.start()
            for address in ("127.0.0.1:%d" % server.port,
                            "[::1]:%d" % server.port)[:2 if IPV6 else 1]:
                TAP.equal(reaches(address), True, "--listen=%s is reached at %s" % (
                    host, address.rsplit(":", 1)[0]))
            TAP.ok("listening beyond this machine" in server.log(), "and warned about")


def errors():
    with t4test.T4() as server:
        for listen, words in (("192.0.2.1:3379", ["cannot listen on 192.0.2.1:3379", "does not have that address"]),
                              ("[2001:db8::1]:3379", ["cannot listen on [2001:db8::1]:3379"]),
                              ("nowhere.invalid:3379", ["cannot listen on nowhere.invalid"])):
            server.options = ["--listen=" + listen]
            server.start(wait=False)
            TAP.equal(server.wait(), 1, "%s is refused" % listen)
            TAP.equal([w for w in words if w not in server.log()], [], "with a message")
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            server.options = ["--metrics-addr=127.0.0.1:%d" % taken.getsockname()[1]]
            server.start(wait=False)
            TAP.equal(server.wait(), 1, "an address for probes that is taken is refused")
            TAP.ok("--metrics-addr" in server.log() and "in use" in server.log(),
                   "with the flag that must change", server.log_tail())


def probes():
    """Probes on several addresses, on unix sockets or on none, even before clients are served."""
    with t4test.T4() as server:
        path = os.path.join(server.directory, "m.sock")
        other = "127.0.0.1:%d" % t4test.free_port()
        server.options = ["--listen-metrics-urls=http://%s,unix://%s" % (other, path)]
        server.start()
        TAP.equal(health(http.client.HTTPConnection(other, timeout=SECONDS)), HEALTHY,
                  "an address in the form of etcd's flag")
        TAP.equal(health(UnixConnection(path)), HEALTHY, "a unix socket for probes")
        TAP.ok(reaches(other) is not True, "no gRPC there")
        server.options = ["--metrics-addr=off"]
        server.restart(crash=False)
        TAP.equal(health(http.client.HTTPConnection(server.address, timeout=SECONDS)), HEALTHY,
                  "without one: on the clients' address")


# ---- systemd --------------------------------------------------------------------------------

def listening(kind, name):
    s = socket.socket(kind)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.bind(name)
    s.listen()
    return s


def activated(server, sockets, names):
    """Starts the server as systemd would, with these sockets and no address of its own."""
    argv = [server.binary, "run", "--data-dir", server.data_dir] + server.options
    environment = {name: value for name, value in os.environ.items()
                   if not name.startswith(("T4_", "ETCD"))}
    environment.update(server.environment, LISTEN_FDS=str(len(sockets)), LISTEN_FDNAMES=names)
    with open(server.log_path, "ab") as log:
        server.process = subprocess.Popen(
            [sys.executable, "-c", OPEN_FILES, ",".join(str(s.fileno()) for s in sockets)] + argv,
            stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment,
            pass_fds=[s.fileno() for s in sockets])


def activation():
    with t4test.T4() as server:
        path = os.path.join(server.directory, "t4.sock")
        sockets = [listening(socket.AF_INET, ("127.0.0.1", server.port)),
                   listening(socket.AF_UNIX, path),
                   listening(socket.AF_INET, ("127.0.0.1", server.metrics_port))]
        early = socket.create_connection(("127.0.0.1", server.port))
        early.sendall(b"GET /version HTTP/1.0\r\n\r\n")  # before the server runs
        activated(server, sockets, "clients:t4.socket:metrics")
        early.settimeout(SECONDS)
        TAP.ok(b"etcdserver" in early.makefile("rb").read(),
               "a client that connected before the start is served")
        early.close()
        server.wait_ready()
        TAP.equal(reaches(server.address), True, "a socket of systemd is served")
        TAP.equal(reaches("unix:" + path), True, "a unix socket of systemd, too")
        TAP.equal(health(http.client.HTTPConnection(server.metrics_address, timeout=SECONDS)),
                  HEALTHY, "the one named metrics is for probes")
        TAP.ok(reaches(server.metrics_address) is not True, "and for nothing else")
        TAP.ok("127.0.0.1:3379" not in server.log(), "the default address is not served")
        import etcdclient
        client = etcdclient.Client(server.address)
        urls = [url for m in client.member_list().members for url in m.clientURLs]
        TAP.ok("http://" + server.address in urls and "unix://" + path in urls,
               "and the member list names them", urls)
        client.close()
        TAP.equal(server.stop(), 0, "the server stops")
        TAP.ok(os.path.exists(path), "and leaves systemd's unix socket")
        activated(server, sockets, "clients:t4.socket:metrics")
        TAP.equal(reaches(server.address), True, "a restart serves the same sockets")
        server.kill()
        for s in sockets:
            s.close()
        with open(os.path.join(server.directory, "file"), "w") as file:
            activated(server, [file], "clients")
            TAP.equal(server.wait(), 2, "a descriptor that is not a socket is refused")
            TAP.ok("is not a socket" in server.log(), "with a message", server.log_tail())
        # The server ignores sockets that are meant for another process.
        server.environment = {"LISTEN_PID": "1", "LISTEN_FDS": "5"}
        server.start()
        TAP.equal(reaches(server.address), True, "sockets for another process are left alone")


class Manager:
    """The socket that systemd would read."""

    def __init__(self, path):
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(path)
        self.lines = []

    def hears(self, line, times=1):
        deadline = time.monotonic() + SECONDS
        while self.lines.count(line) < times and time.monotonic() < deadline:
            self.socket.settimeout(max(deadline - time.monotonic(), 0.01))
            try:
                self.lines += self.socket.recv(4096).decode().splitlines()
            except OSError:
                break
        return self.lines.count(line) >= times

    def hears_nothing(self):
        """For ten times WATCHDOG_USEC."""
        self.socket.settimeout(1)
        try:
            self.socket.recv(4096)
        except TimeoutError:
            return True
        return False


def notification():
    for name in ("notify", "\0t4-test-%d" % os.getpid()):
        with t4test.T4() as server:
            path = name if name[0] == "\0" else os.path.join(server.directory, name)
            manager = Manager(path)
            server.environment = {"NOTIFY_SOCKET": path.replace("\0", "@"),
                                  "WATCHDOG_USEC": "100000"}
            server.start(wait=False)
            TAP.ok(manager.hears("READY=1"), "systemd hears READY=1", manager.lines)
            TAP.equal(reaches(server.address), True, "when clients are served")
            starting = [line for line in manager.lines if line.startswith("STATUS=Starting")]
            TAP.ok(starting and "STATUS=Serving " + server.address in manager.lines,
                   "and what is going on", manager.lines)
            TAP.ok(manager.lines.index(starting[0]) < manager.lines.index("READY=1"),
                   "in this order")
            TAP.ok(manager.hears("WATCHDOG=1", 3), "the watchdog is fed", manager.lines)
            TAP.ok("STOPPING=1" not in manager.lines, "STOPPING=1 is not sent yet")
            TAP.equal(server.stop(), 0, "the server stops")
            TAP.ok(manager.hears("STOPPING=1"), "and STOPPING=1 is heard", manager.lines)
            manager.socket.close()
    with t4test.T4() as server:
        manager = Manager(os.path.join(server.directory, "notify"))
        server.environment = {"NOTIFY_SOCKET": os.path.join(server.directory, "notify"),
                              "WATCHDOG_USEC": "100000", "WATCHDOG_PID": "1"}
        server.start()
        manager.hears("READY=1")
        TAP.ok("WATCHDOG=1" not in manager.lines, "a watchdog of another process is not fed")
        server.stop()
        manager.hears("STOPPING=1")
        TAP.ok("WATCHDOG=1" not in manager.lines, "not even at shutdown")
        manager.socket.close()


def first_of_three():
    """A script starts one voter after the other, and systemctl start waits for READY=1."""
    with Cluster("--elections=majority") as cluster:
        first, second, _ = cluster.start(3)
        wait_for("the voters", lambda: all("voters elects" in server.log() for server in cluster.servers))
        t4test.kill_together(cluster.servers)
        pathlib.Path(first.log_path).write_text("")
        manager = Manager(os.path.join(first.directory, "notify"))
        first.environment = {"NOTIFY_SOCKET": os.path.join(first.directory, "notify")}
        first.start(wait=False)
        TAP.ok(manager.hears("READY=1") and manager.lines[-1].startswith("STATUS=Not ready"),
               "the first of three voters lets systemd go on, and says that it is not ready", manager.lines)
        TAP.ok("serving reads only endpoints=" + first.address in first.log() and "INFO ready" not in first.log(),
               "so does its log, with its address", first.log_tail())
        second.start(wait=False)
        TAP.ok(manager.hears("STATUS=Serving " + first.address) and "INFO ready" in first.log(), "with a second one, it is ready", manager.lines)
        manager.socket.close()


def hung_disk():
    with t4test.T4(["--memory-limit=256MiB"]) as server, concurrent.futures.ThreadPoolExecutor() as pool:
        manager = Manager(os.path.join(server.directory, "notify"))
        server.environment = {"NOTIFY_SOCKET": os.path.join(server.directory, "notify"), "WATCHDOG_USEC": "100000"}
        disk = Disk(server)
        server.start()
        disk.says("engine")
        client = Client(server.address)
        puts = pool.submit(lambda: [client.put(b"k", bytes(1 << 20)) for _ in range(48)])  # six memtables
        TAP.ok(until(lambda: "the disk does not respond" in server.log()), "the log says when writes wait for a hung flush")
        TAP.ok(until(manager.hears_nothing), "the watchdog is no longer fed")
        disk.good()
        manager.lines.clear()
        TAP.ok(manager.hears("WATCHDOG=1"), "until the disk responds")
        puts.result()
        client.close()
        manager.socket.close()


def units():
    """systemd accepts the unit files, and they leave the settings to the administrator."""
    source = os.path.join(t4test.SRC_DIR, "contrib", "systemd")
    tool = shutil.which("systemd-analyze")
    if tool is None:
        TAP.skip("systemd-analyze is not installed; Debian package systemd")
        return
    with tempfile.TemporaryDirectory() as folder:
        for name in sorted(os.listdir(source)):
            with open(os.path.join(source, name)) as unit:
                text = unit.read().replace("/usr/local/bin/t4", t4test.T4.binary)
            if name.endswith((".service", ".socket")):
                with open(os.path.join(folder, name), "w") as unit:
                    unit.write(text)
        names = [os.path.join(folder, name) for name in sorted(os.listdir(folder))]
        out = subprocess.run([tool, "verify", "--man=no"] + names, stdout=subprocess.PIPE,
                             stderr=subprocess.STDOUT, text=True, timeout=60)
        TAP.ok(out.returncode == 0 and not out.stdout.strip() and len(names) >= 2,
               "systemd-analyze verify takes %d units" % len(names), out.stdout)
        with open(os.path.join(folder, "t4.service")) as unit:
            line = [line for line in unit.read().splitlines() if line.startswith("ExecStart=")][0]
        for variables, expected in (({}, "/var/lib/t4"), ({"T4_DATA_DIR": "/ssd/t4"}, "/ssd/t4")):
            shown = subprocess.run([*line.removeprefix("ExecStart=").split(), "--check"], env=t4test.SANITIZER_OPTIONS | variables,
                                   stdout=subprocess.PIPE, text=True, timeout=60, check=False).stdout
            TAP.ok(["data-dir", expected] in [row.split()[:2] for row in shown.splitlines()],
                   "with %s, the service keeps its data in %s" % (variables or "no settings", expected), shown)
        TAP.equal(line.split()[1:], ["run"], "the unit has no flag that would override another setting")
        with open(os.path.join(folder, "t4.service")) as unit:
            keys = dict(line.split("=", 1) for line in unit.read().splitlines() if line[:1].isalpha())
    name, final = keys["Environment"].split("=")
    with t4test.T4(environment={name: final}) as server:
        def restarts(*options):
            return str(subprocess.run([*server.argv(), *options], env=os.environ | {name: final}, capture_output=True,
                                      timeout=60, check=False).returncode) not in keys["RestartPreventExitStatus"].split()

        with socket.create_server(("127.0.0.1", server.port)):
            TAP.ok(keys["StartLimitIntervalSec"] == "0" and restarts(), "systemd keeps trying while the address is in use")
        os.makedirs(server.data_dir, exist_ok=True)
        with open(server.data_dir + "/identity", "w") as identity:
            identity.write("damaged")
        TAP.equal([restarts("--no-such-flag"), restarts()], [False, False], "but not after a wrong flag, or with damaged data")


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    for part in (addresses, unix_sockets, wildcards, errors, probes, activation, notification,
                 first_of_three, hung_disk, units):
        if part.__name__ in sys.argv or len(sys.argv) == 1:
            part()
    TAP.done()


main()
