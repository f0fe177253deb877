"""t4test.py - test servers and TAP output for the Python end-to-end tests.

It starts, watches, kills and stops `t4 run` and a real etcd, each on free loopback ports with its
own data directory, and it writes TAP.  The gRPC client is etcdclient.py.

Entry points: Tap, T4, Etcd, reference(), subject().
Environment:  T4_BUILD_DIR  where t4 was built (default: the current folder, build/ or the source
                            tree, whichever was configured)
              T4_SRC_DIR    the source tree (default: found from this file's place)
              T4_SUBJECT    what is tested: t4 (default), etcd or etcd-3.4; the latter two check
                            the tests themselves
              T4_SUBJECT_OPTIONS  more flags for t4, for example --storage-engine=memory
              T4_REFERENCE  etcd (default: 3.7 if it was built, else Debian's), etcd-3.6 or etcd-3.4
              T4_TRANSPORT  core or own: --grpc-transport of every t4 that does not set the flag
              CI=true       a skipped test is a failed test

Readiness is an event (the gRPC channel connects and a request is answered), never a sleep.
Threads: the caller's; each object belongs to one thread.

SPDX-License-Identifier: Apache-2.0
"""

import atexit
import contextlib
import functools
import glob
import http.client
import json
import os
import random
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

import grpc

import explain

EXHAUSTIVE = bool(os.environ.get("T4_EXHAUSTIVE"))  # make check-exhaustive
SRC_DIR = os.environ.get("T4_SRC_DIR") or os.path.dirname(
    os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
if not os.environ.get("T4_BUILD_DIR"):  # started by hand, so set what make would
    _build = next((folder for folder in (os.getcwd(), SRC_DIR + "/build", SRC_DIR)
                   if os.path.exists(folder + "/config.status")), os.getcwd())
    os.environ.update(T4_BUILD_DIR=_build, T4_PLUGIN_DIR=_build + "/plugins", T4_SRC_DIR=SRC_DIR)
BUILD_DIR = os.path.abspath(os.environ["T4_BUILD_DIR"])
# contrib/quickstart downloads a Go if the system's is too old.
if os.path.isdir(BUILD_DIR + "/go/bin"):
    os.environ["PATH"] = BUILD_DIR + "/go/bin" + os.pathsep + os.environ["PATH"]

SPARSE_RESERVE = os.path.join(BUILD_DIR, "regress", "preload", "sparse_reserve.so")
# A test that builds an environment from nothing adds these, or a sanitizer's report would be lost.
SANITIZER_OPTIONS = {name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}
C_STANDARD = "-std=gnu23"
START_SECONDS = 120
STOP_SECONDS = 60

# A shell's background job ignores Ctrl-C, and the programs that we start would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)

# While calls fail at once, only gRPC's backup poller drives a reconnect. At its default of 5 s,
# every attempt can time out before the client has read the server's greeting.
os.environ["GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS"] = "50"


def closed_port(port=0):
    """An address that refuses connections: this process holds the port and never listens."""
    held = socket.socket()
    atexit.register(held.close)
    held.bind(("127.0.0.1", port))
    return "%s:%d" % held.getsockname()


CLOSED_PORT = closed_port()

# No test may reach a real cloud or use the developer's credentials. A plugin that is not given a
# mock server gets a closed loopback port instead of its default address.
for _name in [name for name in os.environ if name.startswith((
        "AWS_", "GOOGLE_", "CLOUDSDK_", "AZURE_", "IDENTITY_", "IMDS_", "MSI_", "OTEL_"))]:
    del os.environ[_name]
os.environ.update(AWS_ENDPOINT_URL="http://" + CLOSED_PORT, AWS_EC2_METADATA_DISABLED="true",
                  AWS_EC2_METADATA_SERVICE_ENDPOINT="http://" + CLOSED_PORT,
                  AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull,
                  STORAGE_EMULATOR_HOST=CLOSED_PORT, GCE_METADATA_HOST=CLOSED_PORT,
                  CLOUDSDK_CONFIG="/nonexistent",
                  AZURE_STORAGE_SERVICE_ENDPOINT="http://" + CLOSED_PORT,
                  AZURE_AUTHORITY_HOST="http://" + CLOSED_PORT,
                  AZURE_POD_IDENTITY_AUTHORITY_HOST="http://" + CLOSED_PORT)
# Nor the developer's contexts or settings file. This name survives where a test removes T4_*.
os.environ["T4CONTEXTS"] = os.devnull
# A new cluster waits for older servers to mark its prefix, and a test's new prefix has none.
os.environ["T4TEST_NEW_PREFIX"] = "1"
for _name in ("T4_CONTEXT", "T4_CONFIG"):
    os.environ.pop(_name, None)


# ---- TAP ------------------------------------------------------------------------------------

class Tap:
    """Writes TAP on standard output: plan() first or done() last, ok() for each assertion."""

    def __init__(self):
        self.count = 0
        self.failed = 0
        self.planned = None

    def plan(self, number):
        self.planned = number
        self._print("1..%d" % number)

    @property
    def ok(self):
        """ok(condition, name, *details) is one assertion. A failure prints the details and the condition's values.

        It is a property because Python looks up a function before it evaluates the arguments.
        """
        recorder = explain.Recorder(sys._getframe(1))

        def ok(good, name, *details):
            recorder.stop()
            if not good:
                details += tuple(explain.explain(sys._getframe(1), recorder.results))
            return self._report(good, name, *details)
        return ok

    def _report(self, good, name, *details):
        self.count += 1
        if not good:
            self.failed += 1
        self._print("%sok %d - %s" % ("" if good else "not ", self.count,
                                      name.replace("#", "\\#")))
        if not good:
            # prove hides a test's standard output, but passes its standard error on.
            sys.stderr.write("# failed: %d - %s\n" % (self.count, name))
            for detail in details:
                self.diag(detail)
                sys.stderr.write("".join("# %s\n" % line for line in str(detail).splitlines()))
            sys.stderr.flush()
        return bool(good)

    def equal(self, got, want, name):
        if got == want:
            return self._report(True, name)
        return self._report(False, name, "got:  %s" % short(got), "want: %s" % short(want))

    def at_most_memory(self, used, limit, name):
        """Compares amounts in any one unit, unless a sanitizer's own memory would be counted too."""
        if os.environ.get("T4_SANITIZER"):
            self.skip("under a sanitizer: " + name)
        else:
            self._report(used <= limit, name, "used:  %s" % used, "limit: %s" % limit)

    def diag(self, text):
        for line in str(text).splitlines() or [""]:
            self._print("# " + line)

    def todo(self, name, reason):
        """A known failure, which does not fail the test."""
        self.count += 1
        self._print("not ok %d - %s # TODO %s" % (self.count, name, reason))

    def skip(self, reason):
        """Skips a part that cannot run here.  Under CI, the harness counts that as a failure."""
        self.count += 1
        self._print("ok %d # SKIP %s" % (self.count, reason))

    def skip_all(self, reason):
        """Exits because the whole test cannot run here.  Under CI, that is a failure."""
        if os.environ.get("CI") == "true":
            self._report(False, "skipped under CI: " + reason)
            self.done()
        self._print("1..0 # SKIP " + reason)
        sys.exit(0)

    def done(self):
        """Writes the plan if none was given, and ends the program with the right status."""
        if self.planned is None:
            self._print("1..%d" % self.count)
        elif self.planned != self.count:
            self.diag("planned %d assertions, ran %d" % (self.planned, self.count))
            self.failed += 1
        sys.stdout.flush()
        sys.exit(1 if self.failed else 0)

    @staticmethod
    def _print(line):
        sys.stdout.write(line + "\n")
        sys.stdout.flush()


def short(value, limit=2000):
    text = repr(value)
    if len(text) <= limit:
        return text
    return "%s... (%d characters)" % (text[:limit], len(text))


# ---- processes ------------------------------------------------------------------------------

def crc32c(data):
    """The checksum of t4's formats (Castagnoli)."""
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc ^ 0xffffffff


def saved_forms(text):
    """Returns [(name, bytes)]: the text's lines as editors, Windows and PowerShell save them."""
    windows = text.replace("\n", "\r\n")
    return [("no last line end", text.rstrip("\n").encode()), ("CR LF", windows.encode()),
            ("CR alone", text.replace("\n", "\r").encode()),
            ("a byte-order mark", windows.encode("utf-8-sig")),
            ("UTF-16", b"\xff\xfe" + windows.encode("utf-16-le")),
            ("UTF-16, big end first", b"\xfe\xff" + text.encode("utf-16-be"))]


def _own_ports():
    """Yields ports that no other test and no outgoing connection takes while a server is down.

    They lie below the kernel's ephemeral range.  An abstract socket reserves each block of them
    until this process ends.
    """
    blocks, reservations = list(range(20000, 32000, 50)), []
    random.SystemRandom().shuffle(blocks)
    for first in blocks:
        reservations.append(socket.socket(socket.AF_UNIX))
        try:
            reservations[-1].bind("\0t4test-ports-%d" % first)
        except OSError:
            continue
        yield from range(first, first + 50)


_ports, _ports_lock = _own_ports(), threading.Lock()


def free_port():
    """A loopback port that nothing listens on, and never the same one twice in this process."""
    while True:
        with _ports_lock, socket.socket() as probe:
            port = next(_ports)
            try:
                probe.bind(("127.0.0.1", port))
                return port
            except OSError:
                continue


# Servers start and stop during tests, so reconnect at once.  Accept messages of any size.
CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1),
    ("grpc.initial_reconnect_backoff_ms", 50),
    # The timeout of one attempt.  A busy machine is slow to send its greeting.
    ("grpc.min_reconnect_backoff_ms", 5000),
    ("grpc.max_reconnect_backoff_ms", 200), ("grpc.enable_http_proxy", 0)]


def answers(channel, seconds):
    """Whether a linearizable read is answered within that time.

    The request is written out in bytes (key 0x00, count_only): python-etcd3 brings stubs of its
    own, and one process can hold only one set.
    """
    try:
        channel.unary_unary("/etcdserverpb.KV/Range")(
            b"\x0a\x01\x00\x48\x01", timeout=seconds, wait_for_ready=True)
        return True
    except grpc.RpcError as error:
        if error.details() != "etcdserver: user name is empty":
            return False
    try:  # Authentication is on.  This needs a leader too, but no user.
        channel.unary_unary("/etcdserverpb.Auth/AuthStatus")(b"", timeout=seconds)
        return True
    except grpc.RpcError:
        return False


def polls(seconds):
    """Yields until that time has passed. The pauses grow, so a short wait ends soon and a long one costs little."""
    began = time.monotonic()
    while (waited := time.monotonic() - began) < seconds:
        yield
        time.sleep(min(0.01 + waited / 20, 0.15))


def isolated(script, *kinds):
    """The start of a command that runs a script with mounts of its own, or None if this machine forbids that."""
    command = ["unshare", "--map-root-user", "--mount", *kinds, "sh", "-ec"]
    may = shutil.which("unshare") and subprocess.run([*command, "mount -t tmpfs none /mnt"], capture_output=True, check=False).returncode == 0
    return [*command, script, "sh"] if may else None


def request_body(handler):
    """For a mock of an object store. Like the real ones, it drops a request whose client died before the last byte."""
    length = int(handler.headers.get("Content-Length") or 0)
    body = handler.rfile.read(length)
    if len(body) < length:
        raise ConnectionAbortedError("the request ended early")
    return body


class StartError(Exception):
    """The server exited or did not respond in time.  The text ends with the tail of its log."""


class Server:
    """A server process on a loopback port, with a data directory that outlives restarts.

    Subclasses provide argv(), the command line.  start(), kill() and stop() may be called in turn
    any number of times; the address and the data directory stay the same.  close(), which runs at
    exit at the latest, kills the process and removes its files unless T4_TEST_KEEP is set.
    """

    has_own_session = True

    name = "server"
    tls_port = None

    def __init__(self, options=(), environment=None):
        self.options = list(options)
        self.environment = dict(environment or {})
        self.directory = tempfile.mkdtemp(prefix="t4test-")
        self.data_dir = os.path.join(self.directory, "data")
        self.log_path = os.path.join(self.directory, "log")
        self.port = free_port()
        self.address = "127.0.0.1:%d" % self.port
        self.process = None
        atexit.register(self.close)

    def argv(self):
        raise NotImplementedError

    def add_tls(self, *options, host="localhost"):
        """Also serves TLS on tls_port.  Call before start().  Certificates go in self.directory."""
        subprocess.run([T4.binary, "cert", "--dir", self.directory, "--host", host], check=True,
                       capture_output=True)
        self.tls_port = free_port()
        self.options += ["--cert-file=server.pem", "--key-file=server.key", *options,
                         "--listen-client-urls=http://%s,https://127.0.0.1:%d" % (
                             self.address, self.tls_port)]

    def start(self, wait=True):
        """Starts the process and returns self when it answers a linearizable read."""
        assert self.process is None
        argv = self.argv()
        # The tests' own T4_* variables are not server settings.
        environment = {name: value for name, value in os.environ.items()
                       if not name.startswith(("T4_", "ETCD"))}
        if isinstance(self, T4) and self.directory.startswith("/dev/shm/") and os.path.exists(SPARSE_RESERVE):
            environment.setdefault("LD_PRELOAD", SPARSE_RESERVE)
        # A test that is not about logins would pay for a password check in each command. The last release lacks the setting.
        if isinstance(self, T4) and self.opens_new_fleet and "--fleet" in argv and str(self.binary).startswith(T4.binary):
            environment["T4_INITIAL_ACCESS"] = "open"
        environment.update(self.environment)
        # Linux shares the CPU between sessions first. In a session of its own, as under systemd,
        # the server's low-priority threads do not starve beside other tests.
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env=environment, cwd=self.directory, start_new_session=self.has_own_session)
        if wait:
            self.wait_ready()
        return self

    def wait_ready(self, seconds=START_SECONDS):
        deadline = time.monotonic() + seconds
        channel = grpc.insecure_channel(self.address, options=CHANNEL_OPTIONS)
        try:
            while not answers(channel, 0.25):
                if self.process.poll() is not None:
                    raise StartError("%s ended with status %d before it was ready:\n%s" % (
                        self.name, self.process.returncode, self.log_tail()))
                if time.monotonic() > deadline:
                    raise StartError("%s did not answer within %d s:\n%s" % (
                        self.name, seconds, self.log_tail()))
                time.sleep(0.01)  # a server that does not lead yet refuses at once
        finally:
            channel.close()

    def running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """Crashes the server with kill -9."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def stop(self, seconds=STOP_SECONDS):
        """SIGTERM; returns the exit status (negative: ended by that signal)."""
        self.process.send_signal(signal.SIGTERM)
        status = self.wait(seconds)
        return status

    def wait(self, seconds=STOP_SECONDS):
        """Waits for the process to end by itself and returns its status."""
        try:
            status = self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise StartError("%s did not end within %d s:\n%s" % (
                self.name, seconds, self.log_tail()))
        self.process = None
        return status

    def restart(self, crash=True):
        if crash:
            self.kill()
        else:
            self.stop()
        return self.start()

    def pause(self):
        """SIGSTOP. Returns once every thread has stopped."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def threads(self, file):
        """Yields that file of /proc for each thread. A thread may end meanwhile."""
        process = self.process
        for path in glob.glob("/proc/%d/task/*/%s" % (process.pid, file)) if process else ():
            with contextlib.suppress(OSError), open(path) as source:
                text = source.read()
                if text:
                    yield text

    def is_awake(self, thread=None):
        """Whether the thread of that name or id, or else any, has work to do."""
        return any(thread in (None, int(number), name[1:-1]) and state in "RD"
                   for number, name, state, *_ in map(str.split, self.threads("stat")))

    def wait_idle(self, thread=None):
        deadline = time.monotonic() + STOP_SECONDS
        while self.is_awake(thread) and time.monotonic() < deadline:
            time.sleep(0.002)

    def log(self):
        self.wait_idle("t4-log")  # a response can overtake the line that explains it
        try:
            with open(self.log_path, "r", errors="replace") as log:
                return log.read()
        except FileNotFoundError:
            return ""

    def log_tail(self, lines=20):
        return "\n".join(self.log().splitlines()[-lines:])

    def close(self):
        self.kill()
        atexit.unregister(self.close)
        if os.environ.get("T4_TEST_KEEP"):
            sys.stdout.write("# kept %s of %s\n" % (self.directory, self.name))
        else:
            shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()


def kill_together(servers):
    """Crashes them at one moment. Killed in turn, the last ones would have time to elect a leader or drop a member."""
    for server in servers:
        if server.process is not None:
            server.process.send_signal(signal.SIGSTOP)
    for server in servers:
        server.kill()


def transport():
    """The gRPC transport of the servers under test: "core" or "own"."""
    return os.environ.get("T4_TRANSPORT", "own")


class T4(Server):
    """`t4 run` from the build directory.  Options select the memory engine or another one."""

    name = "t4"
    binary = os.path.join(BUILD_DIR, "t4")
    opens_new_fleet = True

    def __init__(self, options=(), environment=None):
        super().__init__(options, environment)
        self.metrics_port = free_port()
        self.metrics_address = "127.0.0.1:%d" % self.metrics_port

    def wait_ready(self, seconds=START_SECONDS):
        super().wait_ready(seconds)
        # The main thread opens the clients' port before it tells the probes and the log.
        self.wait_idle(self.process.pid)

    def argv(self):
        asked = ["--grpc-transport", transport()] if "T4_TRANSPORT" in os.environ else []
        # t4 warns of a flag that is given twice.
        listen = [] if any(str(option).startswith("--listen=") for option in self.options) else ["--listen", self.address]
        return [self.binary, "run", "--data-dir", self.data_dir, *listen,
                "--metrics-addr", self.metrics_address] + asked + self.options


# The output of regress/etcd/build: the server, its tools, and clients that use its library.
ETCD_DIR = os.path.join(
    BUILD_DIR, "etcd36" if os.environ.get("T4_REFERENCE") == "etcd-3.6" else "etcd37")
ETCD_DEBIAN = os.path.join(BUILD_DIR, "etcd-debian", "usr", "bin", "etcd")


class Etcd(Server):
    """A real etcd, single member: the one that regress/etcd/build made, else Debian's."""

    def __init__(self, options=(), environment=None, debian=False):
        super().__init__(options, environment)
        self.binary = ETCD_DEBIAN if debian else self.find()
        if self.binary is None or not os.path.exists(self.binary):
            raise FileNotFoundError("no etcd in %s" % BUILD_DIR)
        first = subprocess.run([self.binary, "--version"], stdout=subprocess.PIPE, text=True,
                               check=True).stdout.splitlines()[0]
        self.version = first.split(":")[1].strip()
        self.name = "etcd-" + self.version
        self.http_address = self.address
        self.peer = "http://127.0.0.1:%d" % free_port()

    @staticmethod
    def find():
        for path in (os.path.join(ETCD_DIR, "etcd"), ETCD_DEBIAN):
            if os.path.exists(path):
                return path
        return None

    def wait_ready(self, seconds=START_SECONDS):
        """Also waits for the storage version, which etcd sets some time after it starts to serve."""
        super().wait_ready(seconds)
        deadline = time.monotonic() + seconds
        # Until then it reports "unknown", or guesses 3.5 once it has stored its term.
        while not self.is_old() and self.storage_version() in ("unknown", "3.5.0"):
            if time.monotonic() > deadline:
                raise StartError("%s has no storage version:\n%s" % (self.name, self.log_tail()))
            time.sleep(0.05)

    def storage_version(self):
        with contextlib.closing(http.client.HTTPConnection(self.http_address)) as connection:
            connection.request("GET", "/version")
            return json.load(connection.getresponse())["storage"]

    def add_tls(self, *options, **names):
        # With HTTP on the same port, etcd would serve gRPC through Go's slower HTTP server.
        self.http_address = "127.0.0.1:%d" % free_port()
        super().add_tls("--listen-client-http-urls=http://" + self.http_address, *options, **names)

    def is_old(self):
        """Debian 12 has 3.4, and Debian 13 has 3.5."""
        return self.version.startswith(("3.4.", "3.5."))

    def argv(self):
        url = "http://" + self.address
        argv = [self.binary, "--name", "reference", "--data-dir", self.data_dir,
                "--listen-client-urls", url, "--advertise-client-urls", url,
                "--listen-peer-urls", self.peer, "--initial-advertise-peer-urls", self.peer,
                "--initial-cluster", "reference=" + self.peer, "--log-level", "error"]
        if self.is_old():
            argv += ["--logger", "zap", "--log-outputs", "stderr"]
        else:
            # The reference may lose data in a power cut, because we do not compare that.
            argv += ["--unsafe-no-fsync"]
        return argv + self.options


def reference(options=()):
    """The etcd to compare with, not started; None if none was built."""
    if Etcd.find() is None:
        return None
    return Etcd(options, debian=os.environ.get("T4_REFERENCE") == "etcd-3.4")


def subject(options=()):
    """The server under test, not started; None if it was not built."""
    chosen = os.environ.get("T4_SUBJECT", "t4")
    if chosen == "t4":
        more = shlex.split(os.environ.get("T4_SUBJECT_OPTIONS", ""))
        return T4(list(options) + more) if os.path.exists(T4.binary) else None
    return Etcd(options, debian=chosen == "etcd-3.4")


@functools.cache
def etcdctl_binaries():
    """Returns [(version, path)] of the available real etcdctl programs, Debian's first."""
    found = []
    for path in ("/usr/bin/etcdctl", os.path.join(ETCD_DIR, "etcdctl")):
        if os.path.exists(path):
            text = subprocess.run([path, "version"], stdout=subprocess.PIPE, text=True,
                                  stderr=subprocess.DEVNULL, check=True,
                                  env=dict(os.environ, ETCDCTL_API="3")).stdout
            found.append((text.splitlines()[0].split(":")[1].strip(), path))
    return found
