#!/usr/bin/env python3
"""562_auth_commands.t - t4 user, role and auth; --user on every command; passwords stay secret.

The output is compared with etcdctl's.  Logging in is tested against etcd and against t4.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import select
import shlex
import socket
import subprocess
import sys
import termios

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import pki  # noqa: E402
import t4test  # noqa: E402
from running import SECONDS, Running  # noqa: E402

TAP = t4test.Tap()
ETCDCTL = os.path.join(t4test.ETCD_DIR, "etcdctl")
SECRET = "s3cr3t"  # part of every password here
PASSWORD = SECRET + ": pä ss"
ROOT = " --user=root:" + SECRET
VALUE = "^/app/k\nv\n$"
PRINTED = []

# The script leaves nothing behind, so both programs can run it on the same server.
SCRIPT = """auth enable
user add root:pw
user add root:pw
user add a:b --new-user-password=pw -w json
user add c --no-password -w fields
user add d --interactive=false
user passwd d --interactive=false
role add r
role grant-permission r read k
role grant-permission r WRITE a c
role grant-permission r readwrite /p/ --prefix
role grant-permission r read z --from-key
role grant-permission r write '' --prefix
role grant-permission r read ''
role grant-permission r execute k
role grant-permission r read a b --prefix
role get r
role get r -w json
role get r -w fields
user grant-role d r
user get d
user get d -w json
user get d --detail
user list
user list -w json
role revoke-permission r k
role revoke-permission r a c
role revoke-permission r /p/ --prefix
role revoke-permission r '' --from-key
user revoke-role d r
auth enable
auth status --user=root:pw
auth status --user=root:pw -w json
user get root --detail --user=root:pw
auth disable --user=root:pw -w json
role list
role list -w fields
role delete r
role delete root
user delete root
user delete a:b
user delete c
user delete d""".splitlines()


def like_etcdctl(server):
    def result(program, line):
        done = pki.run(program, "--endpoints=" + server.address, "--dial-timeout=30s",
                       *shlex.split(line), stdin="pw\n")
        # etcdctl logs failed attempts, t4 warns of a flag without effect, and the revision of the users keeps growing.
        text = re.sub(r'^{"level".*\n|^t4 auth disable: warning: --write-out.*\n|(?<=uthRevision)\W+\d+', "", done.stdout, flags=re.M)
        return text if done.returncode == 0 else "fails"

    for line, want in [(line, result(ETCDCTL, line)) for line in SCRIPT]:
        TAP.equal(result(t4test.T4.binary, line), want, "like etcdctl: " + line)


def t4(server, line, **more):
    done = pki.t4("--endpoints=" + server.address, "--command-timeout=30s", *shlex.split(line), **more)
    PRINTED.append(done.stdout)
    return done


def expect(server, line, status, pattern="", **more):
    done = t4(server, line, **more)
    TAP.ok(done.returncode == status and re.search(pattern, done.stdout, re.S),
           " ".join([server.name + ":", line, *more]), done.returncode, done.stdout)


def set_up(server):
    for line in ("user add root:" + SECRET, "user add app --new-user-password-file=password",
                 "role add app", "role grant-permission app readwrite /app/ --prefix",
                 "user grant-role app app", "role add root", "put /app/k v" + ROOT):
        pki.must(t4(server, line))


def trial(server):
    expect(server, "put other 1 --user=app --password-file=password", 0, "OK")
    expect(server, "put other 2 " + " ".join(server.flags("app")), 0, "OK")
    page = pki.run("curl", "-sS", "http://%s/auth/trial" % server.address).stdout
    TAP.ok("127.0.0.1\tapp\tPut\t2\t" in page,
           "the trial knows the client's address, and its user by password or certificate", page)


def pages(server):
    expect(server, "status", 1, "needs a user.*--user")
    expect(server, "status --user=root:not" + SECRET, 1, "authentication failed")
    expect(server, "status --user=app --password-file=password", 0, "leading")
    expect(server, "status " + " ".join(server.flags("app")), 0, "leading")
    probes = "status %s --endpoints=%s" % (" ".join(server.flags("app")), server.metrics_address)
    expect(server, probes, 1, "needs a user")  # certificates are not checked there
    expect(server, probes + ROOT, 0, "leading")
    t4(server, "user add a:b --new-user-password-file=password" + ROOT)
    expect(server, "status --user=a:b --password-file=password", 0, "leading")


def logins(server):
    expect(server, "auth enable", 0, "Enabled")
    expect(server, "get /app/k", 1, "user name is empty.*--user")
    expect(server, "get /app/k --user=app:not" + SECRET, 1, "authentication failed")
    expect(server, "get /app/k '--user=app:%s'" % PASSWORD, 0, VALUE)
    expect(server, "get other --user=app --password-file=password", 1, "permission denied")
    expect(server, "watch other --user=app --password-file=password", 1, "permission denied")
    for line in ("endpoint health", "endpoint status", "alarm list", "snapshot save file.db"):
        expect(server, line + ROOT, 0)
    by_certificate = " ".join(server.flags("app"))
    expect(server, "get /app/k " + by_certificate, 0, VALUE)
    for line in ("inspect history /app/k ", "inspect diff --prefix=/app/ "):
        expect(server, line + by_certificate, 0, "v")
    expect(server, "get other " + by_certificate, 1, "permission denied")
    expect(server, "user list " + by_certificate + ROOT, 0, "^app\nroot\n$")


def sources(server):
    get = "get /app/k "
    expect(server, get + "--user app --password '%s'" % PASSWORD, 0, VALUE)
    expect(server, get, 0, VALUE, T4_USER="app", T4_PASSWORD=PASSWORD, ETCDCTL_USER="nobody")
    expect(server, get, 0, VALUE, ETCDCTL_USER="app:" + PASSWORD)
    expect(server, get + ROOT, 0, VALUE, ETCDCTL_PASSWORD="other", T4_JWT_TOKEN="other")
    expect(server, "put /app/k --user=app --password-file=-", 0, "OK", stdin=PASSWORD + "\nv")
    for _, content in t4test.saved_forms(PASSWORD + "\n"):
        pki.write("saved", content)
        expect(server, get + "--user=app --password-file=saved", 0, VALUE, T4_PASSWORD="other")
    expect(server, get + "--auth-jwt-token=" + SECRET, 1, "invalid auth token")
    for line, pattern in ((get + "--user=app", "no terminal.*--password-file"),
                          ("user add new", "no terminal.*--new-user-password-file"),
                          ("user add new:", "empty"), ("user add new --interactive=false", "empty"),
                          ("user passwd app " + SECRET, "too many"),
                          ("--pasword=%s get k" % SECRET, "--pasword"),
                          (get + "--password=" + SECRET, "needs a user"),
                          (get + "--password --" + SECRET, "needs a value"),
                          (get + "--user=app --password-file=" + SECRET, "cannot open"),
                          (get + "--auth-jwt-token=ä" + SECRET, "ASCII"),
                          (get + "--endpoints=http://app:%s@%s" % (SECRET, server.address), "--user")):
        expect(server, line, 2, pattern)


def on_terminal(server, line, *replies):
    """Types a reply at each prompt.  Returns the exit status, and whether echo is back on."""
    master, slave = os.openpty()
    process = subprocess.Popen(["setsid", "--ctty", t4test.T4.binary, "--endpoints=" + server.address,
                                *line.split()], stdin=slave, stdout=slave, stderr=slave,
                               env=pki.ENVIRONMENT)
    for reply in replies:
        screen = ""
        while not screen.endswith(": ") and select.select([master], [], [], SECONDS)[0]:
            screen += os.read(master, 1000).decode()
        PRINTED.append(screen)
        os.write(master, reply.encode())
    result = process.wait(SECONDS), bool(termios.tcgetattr(master)[3] & termios.ECHO)
    os.close(master)
    os.close(slave)
    return result


def prompts(server):
    typed = SECRET + "\n"
    TAP.equal(on_terminal(server, "user add new --user=root", typed, "1" + typed, "2" + typed),
              (2, True), "a new password must be typed the same twice")
    TAP.equal(on_terminal(server, "user add new --user=root", typed, "1" + typed, "1" + typed),
              (0, True), "the prompts ask for the login and then for the new password")
    expect(server, "user get new --user=new:1" + SECRET, 0, "User: new")
    TAP.equal(on_terminal(server, "get k --user=root", "\x03"), (-2, True), "Ctrl-C restores the echo")


def argument_list():
    for line in ("user add a:X --user=root:X", "--user root --password X user add a --new-user-password X",
                 "get k --auth-jwt-token=X"):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            silent.settimeout(SECONDS)
            command = Running([t4test.T4.binary, *line.replace("X", SECRET).split(),
                               "--endpoints=127.0.0.1:%d" % silent.getsockname()[1]], pki.ENVIRONMENT)
            with silent.accept()[0], open("/proc/%d/cmdline" % command.process.pid) as file:
                shown = file.read()
                command.stop()
        TAP.ok("--endpoints" in shown and SECRET not in shown, "ps shows no secret of: " + line, shown)


def outdated_tokens(server):
    """Setting a password, even to the same text, ends the user's tokens as expiry does."""
    lease = pki.must(t4(server, "lease grant 6" + ROOT)).split()[1]
    app = [t4test.T4.binary, "--endpoints=" + server.address, "--user=app:" + PASSWORD]
    keeper = Running(app + ["lease", "keep-alive", lease], pki.ENVIRONMENT)
    watch = Running(app + ["watch", "/app/w", "--rev=1"], pki.ENVIRONMENT)
    try:
        t4(server, "put /app/w 1 --lease=" + lease + ROOT)
        watch.take(3)
        keeper.take(1)
        pki.must(t4(server, "user passwd app --new-user-password-file=password" + ROOT))
        said = keeper.take(keeper.lines.qsize() + 2)
        TAP.ok("keepalived" in said[-1], server.name + ": keep-alive logs in again", *said,
               *keeper.errors.queue)
        t4(server, "put /app/w 2" + ROOT)
        TAP.equal(watch.take(3), ["PUT", "/app/w", "2"], server.name + ": the watch goes on")
        server.kill()
        server.start(wait=False)
        while t4(server, "get k" + ROOT).returncode != 0 and server.running():
            select.select([], [], [], 0.1)
        t4(server, "put /app/w 3" + ROOT)
        TAP.equal(watch.take(3), ["PUT", "/app/w", "3"], server.name + ": also after a restart")
    finally:
        keeper.process.kill()
        watch.process.kill()


def main():
    if not os.path.exists(ETCDCTL):
        TAP.skip_all("no etcd with its tools was built")
    pki.cert("--client=app")
    pki.write("password", PASSWORD.encode() + b"\n")
    options = ["--trusted-ca-file=" + pki.path("ca.pem"), "--client-cert-auth", "--bcrypt-cost=4"]
    with pki.Etcd(options) as server:
        server.start()
        for part in (like_etcdctl, set_up, logins, outdated_tokens):
            part(server)
    with pki.T4(options + ["--auth-trial", "--log-level=debug"]) as server:
        server.start()
        for part in (set_up, trial, logins, pages, sources, prompts, outdated_tokens):
            part(server)
        PRINTED.append(server.log())
    argument_list()
    TAP.equal([text for text in PRINTED if SECRET in text], [], "no output or log contains a password")
    TAP.done()


main()
