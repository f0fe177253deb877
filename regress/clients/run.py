#!/usr/bin/env python3
"""run.py - runs every scenario with every client against every target, and prints TAP.

T4_CLIENTS and T4_TARGETS select some, as comma-separated patterns: T4_CLIENTS='go-*,ruby'.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import fnmatch
import os
import subprocess
import sys
import tempfile
import threading

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import auth_scenarios  # noqa: E402
import scenarios  # noqa: E402
import t4test  # noqa: E402
import targets  # noqa: E402

TAP = t4test.Tap()
REPLY_SECONDS = 60
JAVA = "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "
# A name starts with the driver's folder.  It contains "etcd" if it drives an etcd library.
CLIENTS = {
    "go-new": "./new grpc",
    "go-old": "./old grpc",
    "go-etcd-new": "./new etcd",
    "go-etcd-old": "./old etcd",
    "java-new": JAVA + "new:new/* GrpcDriver",
    "java-old": JAVA + "old:old/* GrpcDriver",
    "java-etcd-new": JAVA + "new:new/* EtcdDriver",
    "java-etcd-old": JAVA + "old:old/* EtcdDriver",
    "node-new": "node grpc.js @grpc/grpc-js",
    "node-old": "node grpc.js grpc-js-old",
    "node-etcd": "node etcd.js",
    "python-new": "venv/bin/python -u sync_driver.py",
    "python-old": "/usr/bin/python3 -u sync_driver.py",
    "python-aio-new": "venv/bin/python -u aio_driver.py",
    "python-aio-old": "/usr/bin/python3 -u aio_driver.py",
    "rust": "target/debug/driver",
    "csharp": "sdk/lib/dotnet/dotnet bin/driver.dll",
    "cpp": "./driver",
    "ruby": "/usr/bin/ruby driver.rb",
    "php": "php -d extension=./grpc.so driver.php",
}
# Target, client, scenario, and why it may fail.  These are reported as TODO.
HAPROXY_CANCELS = "HAProxy 2.6 resets a stream whose response ends before its request"
KNOWN = (
    ("etcd*", "*", "stopped", "etcd closes the connection without a status"),
    ("etcd*", "go-etcd-old", "resumed", "etcd closes the connection without a status"),
    ("etcd*", "node-old", "compressed", "rarely, this client rejects etcd's compressed response"),
    ("*+haproxy", "*", "stopped", HAPROXY_CANCELS),
    ("*+haproxy", "*", "refused_early", HAPROXY_CANCELS),
    *(("*+haproxy", client, "cancelled", "gRPC 1.51 fails through HAProxy 2.6, with etcd too")
      for client in ("python*-old", "cpp", "ruby", "php")),
    ("*+haproxy", "node-*", "large", "rarely, the status is lost on the way through HAProxy 2.6"),
    ("core+haproxy", "*", "*", HAPROXY_CANCELS + ", and the C core responds early"),
    ("etcd+haproxy", "csharp", "*", HAPROXY_CANCELS),
    ("core", "rust", "deadline", "any server on gRPC 1.51 may send two statuses at a deadline, and tonic then disconnects"),
)


class Driver:
    """A client process that takes one command per line."""

    def __init__(self, name, arguments):
        self.name, self.log = name, tempfile.TemporaryFile()
        self.process = subprocess.Popen(
            CLIENTS[name].split() + arguments, cwd=os.path.join(targets.BUILT, folder_of(name)),
            env={key: value for key, value in os.environ.items() if "proxy" not in key.lower()},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log)

    def tell(self, *words):
        self.process.stdin.write(b" ".join(
            word if isinstance(word, bytes) else str(word).encode() for word in words) + b"\n")
        self.process.stdin.flush()

    def read(self):
        watchdog = threading.Timer(REPLY_SECONDS, self.process.kill)
        watchdog.start()
        line = self.process.stdout.readline()
        watchdog.cancel()
        if not line:
            self.log.seek(0)
            raise AssertionError("no reply: " + self.log.read()[-1000:].decode(errors="replace"))
        return line.decode().rstrip("\n")

    def ask(self, *words):
        self.tell(*words)
        return self.read()

    def close(self):
        self.process.kill()
        self.process.wait()


def folder_of(client):
    return client.split("-")[0]


def selected(variable, names):
    patterns = (os.environ.get(variable) or "*").split(",")
    found = [name for name in names if any(fnmatch.fnmatch(name, each) for each in patterns)]
    return found or sys.exit("%s matches none of: %s" % (variable, ", ".join(names)))


def failure_of(step, *arguments):
    try:
        step(*arguments)
    except (AssertionError, BrokenPipeError) as error:
        return repr(error)
    return None


def report(target, client, scenario, failure):
    name = "%s, %s: %s" % (target.name, client, scenario.__doc__)
    for *patterns, reason in KNOWN if failure else ():
        if all(map(fnmatch.fnmatch, (target.name, client, scenario.__name__), patterns)):
            TAP.todo(name, "%s (%.100s)" % (reason, failure))
            return
    TAP.ok(failure is None, name, failure)


def check(target, clients, cleanup):
    def start(client):
        return cleanup.enter_context(contextlib.closing(Driver(client, target.arguments)))

    waiting = []
    for client in clients:
        kind = "etcd" if "etcd" in client else "grpc"
        if kind == "etcd" and target.route == "tls":
            continue
        *simple, last = scenarios.BY_KIND[kind]
        driver = start(client)
        for scenario in simple:
            failure = failure_of(scenario, driver, f"{client}/{scenario.__name__}".encode(), target)
            report(target, client, scenario, failure)
            if failure:
                driver.close()
                driver = start(client)
        steps = last(driver, client.encode(), target)
        waiting.append((client, last, steps, failure_of(next, steps)))
    if target.is_own:
        TAP.ok("closing a client's connection" not in target.server.log(),
               target.name + ": the server has closed no connection", target.server.log_tail())
    target.server.restart(crash=False)
    for client, scenario, steps, failure in waiting:
        report(target, client, scenario, failure or failure_of(list, steps))


def check_auth(name, client):
    with contextlib.closing(targets.Target(name)) as target, \
            contextlib.closing(Driver(client, target.arguments)) as driver:
        for scenario in auth_scenarios.ALL:
            failure = failure_of(scenario, driver, target)
            report(target, client, scenario, failure)
            if failure:
                break


def main():
    clients, names = selected("T4_CLIENTS", CLIENTS), selected("T4_TARGETS", targets.NAMES)
    for folder in sorted({"proxies", *map(folder_of, clients)}):
        subprocess.run([os.path.join(HERE, "build"), targets.BUILT, folder], stdout=sys.stderr,
                       check=True)
    for name in names:
        with contextlib.ExitStack() as cleanup:
            check(cleanup.enter_context(contextlib.closing(targets.Target(name))), clients, cleanup)
        for client in clients:
            if "etcd" in client and not name.endswith("+tls"):
                check_auth(name, client)
    TAP.done()


main()
