#!/usr/bin/env python3
"""575_reset_root.t - t4 auth reset-root replaces a lost password, and harms nothing else.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pty
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from authtest import (BAD_LOGIN, BAD_TOKEN, FAST, NO_USER, OK, READ, add_user, auth,
                      enable, log_in, outcome, password_of)
from etcdclient import Client
from storetest import DirStore, S3Store, metric, server, until

TAP = t4test.Tap()
NEW = "a new pässword"


def reset(instance, *flags, password=NEW):
    """Runs the command with the server's own flags."""
    done = subprocess.run(
        [instance.binary, "auth", "reset-root", "--data-dir", instance.data_dir, *instance.options,
         "--new-user-password-file=-", *flags], input=password + "\n", text=True, timeout=120,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=dict(os.environ, **instance.environment))
    assert NEW not in done.stdout and "$2a$" not in done.stdout, done.stdout
    return done


def refused(name, text, done):
    TAP.ok(done.returncode in (1, 2) and text in done.stdout, "refused: " + name, done)


def populate(instance):
    """Returns the tokens of root and of another user."""
    root = enable(instance.start())
    add_user(root, "ann", (READ, b"key"))
    root.put(b"key", b"value")
    return root.token, log_in(instance, "ann").token


def check(name, done, instance, tokens):
    TAP.ok(done.returncode == 0 and "Password updated" in done.stdout, name, done)
    instance.start()
    TAP.equal(log_in(instance, "root", NEW).range(b"key").kvs[0].value, b"value",
              name + ": the new password works, and the data is there")
    TAP.equal([outcome(Client(instance.address), "Auth/Authenticate", name="root",
                       password=password_of("root"))] +
              [outcome(Client(instance.address, token=token), "KV/Range", key=b"key")
               for token in (*tokens, None)], [BAD_LOGIN, BAD_TOKEN, OK, NO_USER],
              name + ": only root's old password and token end")
    instance.stop()


def built_in_store():
    with t4test.T4([FAST]) as instance:
        refused("a wrong path", "there is no directory", reset(instance))
        TAP.ok(not os.path.exists(instance.data_dir), "and it is not created")
        instance.start().stop()
        refused("a database without users", "has no user root", reset(instance))
        tokens = populate(instance)
        refused("a running server", "stop that server", reset(instance))
        outcome(log_in(instance, "root"), "Maintenance/Alarm", action=1, memberID=1, alarm=1)
        instance.kill()
        refused("an empty password", "is empty", reset(instance, password=""))
        refused("a long password", "longer than 72", reset(instance, password="x" * 73))
        for word in (NEW, "--password=" + NEW, "--new-user-password=" + NEW):
            refused("a password in the arguments", "", reset(instance, word))
        if os.geteuid() == 0:
            os.chown(instance.data_dir + "/identity", 12345, -1)
            refused("another user's directory", "sudo -u '#12345'", reset(instance))
            os.chown(instance.data_dir + "/identity", 0, -1)
        check("after a crash, with a NOSPACE alarm", reset(instance), instance, tokens)


def lost_certificate():
    with t4test.T4([FAST]) as instance:
        client = Client(instance.start().address)
        auth(client, "UserAdd", name="root", options={"no_password": True})
        auth(client, "UserGrantRole", user="root", role="root")
        auth(client, "AuthEnable")
        instance.stop()
        reset(instance)
        TAP.equal(outcome(log_in(instance.start(), "root", NEW), "Auth/UserList"), OK,
                  "a root without a password gets one")


def running_elsewhere(*flags):
    name = " ".join(("a bucket",) + flags)
    with DirStore() as store, server(store, FAST, *flags) as first, server(store, FAST) as empty:
        refused("a wrong bucket", "there is no database", reset(empty))
        tokens = populate(first)
        root = log_in(first, "root")
        term = root.status().raftTerm
        refused(name + " in use", "stop that server", reset(empty, "--take-over-now"))
        TAP.equal(root.put(b"other").header.raft_term, term, "and its server still leads")
        first.stop()
        options, first.options = first.options, [FAST]
        refused("a forgotten bucket", "--object-store", reset(first))
        first.options = options
        check(name + ", from another directory", reset(empty), first, tokens)
        check(name + ", from its own directory", reset(first), empty, tokens)


def lost_disk():
    with S3Store() as store, server(store, FAST) as empty:
        with server(store, FAST, "--leadership-lease=1s", "--checkpoint-interval=100ms") as first:
            tokens = populate(first)
            TAP.ok(until(lambda: metric(first, "t4_checkpoints_total") > 0), "a checkpoint exists")
        check("S3 after a crash, with an empty disk", reset(empty), empty, tokens)


def slow_bucket():
    with DirStore() as store, server(store, FAST) as instance:
        populate(instance)
        instance.stop()
        store.control("latency 1000")
        screen, terminal = pty.openpty()
        with subprocess.Popen([instance.binary, "auth", "reset-root", "--data-dir", instance.data_dir, *instance.options,
                               "--new-user-password-file=-"], stdin=subprocess.PIPE, stdout=terminal, stderr=terminal) as child:
            child.stdin.write(b"password\n")
            child.stdin.close()
            os.close(terminal)
            shown = b""
            while b"\033[K" not in shown and b"Password updated" not in shown:
                shown += os.read(screen, 4096)
            store.control()
        TAP.ok(b"Password updated" not in shown and child.returncode == 0, "a terminal shows progress meanwhile", shown)


built_in_store()
lost_certificate()
running_elsewhere()
running_elsewhere("--wal-sync-upload=false")
lost_disk()
slow_bucket()
TAP.done()
