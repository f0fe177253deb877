#!/usr/bin/env python3
"""150_node_edges.t - unusable data directories. Each refusal names the problem and the remedy,
and leaves the data unharmed.

The cases are a second server on the directory, a copy (with and without --moved), a damaged
identity, a lost log, another server's engine, and directories that cannot be created or written.
Another program's database in the directory causes only a warning.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402

TAP = t4test.Tap()
ENGINE = ["--storage-engine=lmdb"]


def refused(data_dir, *options):
    """Starts a server that must not come up.  Returns its exit status and output."""
    port, metrics = t4test.free_port(), t4test.free_port()
    argv = [t4test.T4.binary, "run", "--data-dir", data_dir, "--listen", "127.0.0.1:%d" % port,
            "--metrics-addr", "127.0.0.1:%d" % metrics] + ENGINE + list(options)
    environment = {name: value for name, value in os.environ.items()
                   if not name.startswith("T4_")}
    environment["T4_PLUGIN_DIR"] = os.path.join(t4test.BUILD_DIR, "plugins")
    ended = subprocess.run(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                           stderr=subprocess.STDOUT, env=environment, text=True,
                           timeout=t4test.START_SECONDS)
    return ended.returncode, ended.stdout


def refusal(data_dir, what, *words, options=()):
    status, text = refused(data_dir, *options)
    TAP.equal(status, 1, "%s: refused" % what)
    missing = [word for word in words if word not in text]
    TAP.ok(not missing, "%s: names the problem and the remedy" % what,
           "missing: %r in:" % missing, text)


def server_on(directory=None):
    server = t4test.T4(ENGINE, {"T4_PLUGIN_DIR": os.path.join(t4test.BUILD_DIR, "plugins")})
    if directory is not None:
        server.data_dir = directory
    return server


def value_of(server, key):
    import etcdclient
    client = etcdclient.Client(server.address)
    got = client.range(key)
    client.close()
    return [kv.value for kv in got.kvs]


def ids_of(data_dir):
    with open(os.path.join(data_dir, "identity")) as text:
        return dict(line.split(None, 1) for line in text.read().splitlines())


def another_user(server):
    """Files that the server cannot open: left by an earlier run as root, or without permissions."""
    data, name = server.data_dir, os.path.join(server.data_dir, "store", "leader-lock")
    if os.geteuid() != 0:
        os.chmod(name, 0)
        refusal(data, "a file without permissions", name + ": Permission denied",
                "chmod -R u+rwX '%s'" % data)
        os.chmod(name, 0o600)
        return
    user = 12345
    with tempfile.TemporaryDirectory() as programs:  # the build may be accessible only to root
        os.chmod(programs, 0o755)
        os.chmod(server.directory, 0o755)
        binary = shutil.copy(t4test.T4.binary, programs)
        plugins = shutil.copytree(os.path.join(t4test.BUILD_DIR, "plugins"),
                                  os.path.join(programs, "plugins"))
        for path, theirs in ((name, "root"), (None, None)):
            subprocess.run(["chown", "-R", str(user), data], check=True)
            if path is not None:
                os.chown(path, 0, 0)
            process = subprocess.Popen(
                [binary, "run", "--data-dir=" + data, "--metrics-addr=off",
                 "--listen=127.0.0.1:%d" % t4test.free_port()],
                user=user, group=user, extra_groups=[], cwd="/", text=True,
                env={"T4_PLUGIN_DIR": plugins, "PATH": os.environ["PATH"], **t4test.SANITIZER_OPTIONS},
                stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
            said = ""
            for line in process.stderr:
                said += line
                if " ready " in line:
                    process.terminate()
            process.wait()
            if path is None:
                TAP.ok(" ready " in said, "after that command the server starts", said)
            else:
                TAP.ok(path + ": Permission denied" in said and "belongs to " + theirs in said and
                       "chown -R %d '%s'" % (user, data) in said,
                       "a file owned by root: names the owner and the chown command", said)
    subprocess.run(["chown", "-R", "0", data], check=True)


def directory_of_etcd():
    if t4test.Etcd.find() is None:
        TAP.skip("no etcd was built")
        return
    with t4test.Etcd() as etcd, server_on(etcd.data_dir) as server:
        etcd.start().stop()
        database = Path(etcd.data_dir, "member", "snap", "db")
        before = database.read_bytes()
        refusal(etcd.data_dir, "only etcd's data", "holds etcd's data", "--from-snapshot")
        aside = Path(etcd.data_dir, "member").rename(Path(etcd.directory, "aside"))
        server.start().stop()
        aside.rename(Path(etcd.data_dir, "member"))
        server.start().stop()
        TAP.ok("another program's database" in server.log() and "--from-snapshot" in server.log(),
               "etcd's data beside t4's: a warning says how to move its keys", server.log())
        TAP.ok(database.read_bytes() == before, "etcd's database is unchanged")


def directory_of_go():
    with server_on() as server:
        current = Path(server.data_dir, "db", "CURRENT")
        current.parent.mkdir(parents=True)
        current.write_text("MANIFEST-000001\n")
        refusal(server.data_dir, "only Go t4's data", "holds Go t4's data", "t4 import")
        current.unlink()
        server.start().stop()
        TAP.ok("another program" not in server.log(), "our own directory gets no warning")
        current.write_text("MANIFEST-000001\n")
        TAP.ok("t4 import" in server.start().log(), "Go t4's files beside t4's: a warning says how to move its keys", server.log())


def main():
    if t4test.subject() is None or os.environ.get("T4_SUBJECT", "t4") != "t4":
        TAP.skip_all("no t4 in " + t4test.BUILD_DIR)
    import etcdclient

    with server_on() as server:
        data = server.data_dir
        server.start()
        client = etcdclient.Client(server.address)
        client.put(b"a", b"1")

        # one server per directory
        refusal(data, "a second server", "another server uses the data directory " + data,
                "--data-dir")
        client.put(b"a", b"2")
        client.close()
        TAP.equal(server.stop(), 0, "the first one was not disturbed")

        # a copy
        copy = os.path.join(server.directory, "copy")
        shutil.copytree(data, copy)
        refusal(copy, "a copy", "the data directory " + copy + " is a copy", "t4 recover")
        TAP.equal(ids_of(copy), ids_of(data), "the refusal has written nothing")
        with server_on(copy) as moved:
            moved.options.append("--moved")
            moved.start()
            TAP.equal(value_of(moved, b"a"), [b"2"], "--moved: the copy serves")
            moved.stop()
            before, after = ids_of(data), ids_of(copy)
            TAP.equal((after["cluster"], after["lineage"]), (before["cluster"], before["lineage"]),
                      "it is the same cluster")
            TAP.ok(after["incarnation"] != before["incarnation"], "in another directory")
            moved.options.remove("--moved")
            moved.start()
            TAP.equal(value_of(moved, b"a"), [b"2"], "the next start needs no --moved")
            moved.stop()
            # a rename is not a copy
            os.rename(data, data + ".renamed")
            server.data_dir = data = data + ".renamed"
            server.start()
            TAP.equal(value_of(server, b"a"), [b"2"], "a directory may be renamed")
            server.stop()

            # another server's engine
            with server_on() as other:
                other.start()
                client = etcdclient.Client(other.address)
                client.put(b"b", b"other")
                client.compact(2, physical=True)  # now its engine records its owner
                client.close()
                other.stop()
                own = os.path.join(data, "engine")
                os.rename(own, own + ".own")
                shutil.copytree(os.path.join(other.data_dir, "engine"), own)
                refusal(data, "another server's engine", "belongs to cluster",
                        before["cluster"].strip(), "delete it, and the next start restores it from the log")
                shutil.rmtree(own)
                os.rename(own + ".own", own)

        # the identity
        path = os.path.join(data, "identity")
        with open(path) as text:
            good = text.read()
        for what, bad in (
                ("cut", good[:len(good) // 2]), ("empty", ""),
                ("one digit", good.replace("lineage ", "lineage 1", 1)),
                ("not text", "\0\xff" * 700)):
            with open(path, "r+", encoding="latin-1") as text:  # the same inode
                text.truncate(0)
                text.write(bad)
            refusal(data, "identity damaged (%s)" % what, path + " is damaged", "restore it")
        with open(path, "r+") as text:
            text.truncate(0)
            text.write("t4-identity 9\n" + good.split("\n", 1)[1])
        refusal(data, "identity of a newer version", "has format 9", "or a later one")
        with open(path, "r+") as text:
            text.truncate(0)
            text.write(good)

        # the log
        server.start()
        client = etcdclient.Client(server.address)
        client.compact(client.put(b"a", b"3").header.revision, physical=True)
        client.close()
        server.stop()
        wal = os.path.join(data, "wal")
        os.rename(wal, wal + ".lost")
        server.start()
        TAP.equal(value_of(server, b"a"), [b"3"], "the log is lost: the store brings it back")
        TAP.ok("rebuilding the engine" in server.log(), "and the log says what was missing")
        TAP.equal(server.stop(), 0, "clean stop")

        another_user(server)

        # directories that cannot be created or written
        plain = os.path.join(server.directory, "plain")
        with open(plain, "w"):
            pass
        refusal(plain, "a file in its place", plain, "a file is in its place", "--data-dir")
        below = os.path.join(plain, "below")
        refusal(below, "below a file", below, "--data-dir")
        absent = os.path.join(server.directory, "no", "such")
        refusal(absent, "no parent", absent, "create the directory", "--data-dir")
        # even root cannot create files in /proc
        refusal("/proc/self", "not writable", "/proc/self", "--data-dir")
    directory_of_etcd()
    directory_of_go()
    TAP.done()


main()
