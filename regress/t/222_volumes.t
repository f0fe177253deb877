#!/usr/bin/env python3
"""222_volumes.t - a data directory's volume: a changed device number, copies, and file systems
that the storage engine does not support, or that lack inodes.

regress/preload/volume.c imitates other file systems. T4_EXHAUSTIVE=1 also uses XFS, btrfs and ext4
in image files, and fills them to the last block. That needs root and each mkfs.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import grpc  # noqa: E402

import t4test  # noqa: E402
from storetest import until  # noqa: E402

TAP = t4test.Tap()
PRELOAD = os.path.join(t4test.BUILD_DIR, "regress", "preload", "volume.so")




def server_on(directory=None, **volume):
    """Returns a server, not yet started.  `volume` sets the preload's T4_VOLUME_* variables."""
    server = t4test.T4(["--storage-engine=lmdb"],
                       {"T4_PLUGIN_DIR": os.path.join(t4test.BUILD_DIR, "plugins"),
                        "LD_PRELOAD": (os.environ.get("LD_PRELOAD", "") + " " + PRELOAD).strip()})
    server.environment.update({"T4_VOLUME_" + name.upper(): value
                               for name, value in volume.items()})
    if directory is not None:
        server.data_dir = directory
    return server


def serves(directory, what, stored, options=(), **volume):
    """A server starts there, finds the key's value and puts the next one."""
    import etcdclient
    with server_on(directory, **volume) as server:
        server.options += options
        try:
            server.start()
        except t4test.StartError as error:
            TAP.ok(False, what, str(error))
            return
        client = etcdclient.Client(server.address)
        TAP.equal([int(kv.value) for kv in client.range(b"n").kvs], stored, what)
        client.put(b"n", b"%d" % (sum(stored) + 1))
        client.close()
        server.stop()


def refused(directory, what, *words, **volume):
    with server_on(directory, **volume) as server:
        try:
            server.start()
        except t4test.StartError:
            pass
        said = server.log()
        TAP.ok(" ready " not in said and all(word in said for word in words), what, said)


XFS, XFS_AGAIN = "700", "830"  # device numbers
BTRFS, BTRFS_SNAPSHOT = "5d0c9ee0ba3c4d1f", "5d0c9ee0ba3c4c2e"


def volumes_come_back(place):
    for name, volume in (("XFS", {}), ("NFS", {"birth": "no"})):
        data = os.path.join(place, name)
        serves(data, name + ": a server", [], id=XFS, **volume)
        serves(data, name + ": the volume comes back under another number", [1],
               id=XFS_AGAIN, **volume)
        copy = data + "-copy"
        shutil.copytree(data, copy)
        refused(copy, name + ": a copy is refused", "is a copy", "t4 recover", id=XFS, **volume)
        serves(copy, name + ": and serves with --moved", [2], ["--moved"], id=XFS, **volume)
        serves(copy, name + ": and afterwards without the flag", [3], id=XFS_AGAIN, **volume)

    # Directories from earlier versions have no `place` file.
    data = os.path.join(place, "XFS")
    os.unlink(os.path.join(data, "place"))
    serves(data, "a directory of an earlier version, under another number", [2], id=XFS_AGAIN)
    TAP.ok(os.path.exists(os.path.join(data, "place")), "it is like a new one from then on")


def snapshots_are_copies(place):
    """A snapshot has the same inodes and times, but a different file system id."""
    data = os.path.join(place, "btrfs")
    serves(data, "btrfs: a server", [], id=BTRFS)
    refused(data, "btrfs: a snapshot of it is a copy", "is a copy", id=BTRFS_SNAPSHOT)
    serves(data, "btrfs: the original goes on", [1], id=BTRFS)


NFS, EXT4 = "6969", "ef53"


def network_disks(place):
    """A new LMDB is refused on a network disk, but one from an earlier version keeps working."""
    data = os.path.join(place, "remote")
    refused(data, "NFS: no engine is created", "network file system (NFS)", "--storage-engine=memory",
            "lmdb.network_disk=true", type=NFS)
    serves(data, "unless the option allows it", [], ["--plugin-option=lmdb.network_disk=true"], type=NFS)
    with server_on(data, type=NFS) as server:
        server.start()
        TAP.ok("WARN" in server.log() and "(NFS)" in server.log(), "an existing engine gets a warning",
               server.log())
        server.stop()
    other = os.path.join(place, "remote-memory")
    serves(other, "the memory engine works on NFS", [], ["--storage-engine=memory"], type=NFS)


def without_memory(place):
    """Without an in-memory folder, LMDB's reader table goes on the disk, and everything works."""
    import etcdclient
    data = os.path.join(place, "table")
    for volume, size in (({}, 0), ({"type": EXT4}, None), ({}, 0)):
        with server_on(data, **volume) as server:
            server.start()
            client = etcdclient.Client(server.address)
            client.put(b"a", b"1")
            client.close()
            found = os.stat(os.path.join(data, "engine", "lock.mdb")).st_size
            TAP.ok(found == size or (size is None and found > 0),
                   "the table of readers is %s" % ("on the disk" if size is None else "in memory"),
                   found)
            seen = subprocess.run([server.binary, "inspect", "get", "a", "--data-dir=" + data],
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                  env=os.environ | server.environment, text=True, check=False)
            TAP.ok(seen.returncode == 0 and "1" in seen.stdout, "t4 inspect reads beside it",
                   seen.returncode, seen.stdout)
            server.stop()


# ---- real file systems -------------------------------------------------------------------------

class Cramped(t4test.T4):
    """Only this server sees its file systems in memory.  The data directory is on /mnt."""

    MOUNTS = """mount -t tmpfs -o size=64m,nr_inodes=200 none /mnt
                for place in /dev/shm /run /tmp; do
                    [ "$(stat -f -c %T $place)" != tmpfs ] || mount -t tmpfs -o size=8m none $place
                done
                exec "$@" """

    def __init__(self):
        super().__init__(["--storage-engine=lmdb"])
        self.data_dir = "/mnt/data"

    def argv(self):
        return [*t4test.isolated(self.MOUNTS), *super().argv()]

    def path(self, inside):
        return pathlib.Path("/proc/%d/root%s" % (self.process.pid, inside))

    def t4(self, *words):
        return subprocess.run([self.binary, *words, "--endpoints=" + self.address, "--command-timeout=60s"],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout


def full_memory(server):
    fillers = [server.path(place + "/filler") for place in ("/dev/shm", "/run", "/tmp")
               if run("stat", "-f", "-c", "%T", place) == "tmpfs"]
    for filler in fillers:
        with contextlib.suppress(OSError):
            filler.write_bytes(bytes(8 << 20))
    said = server.t4("defrag")
    TAP.ok("server's log" in said and "/dev/shm is full" in server.log(), "a defragmentation names a full /dev/shm", said, server.log_tail())
    fillers[0].unlink()
    TAP.ok("Finished" in server.t4("defrag"), "and works once there is room")


def no_inodes(server):
    import etcdclient
    with contextlib.suppress(OSError):
        for n in range(200):
            server.path("/mnt/filler-%d" % n).touch()
    with contextlib.closing(etcdclient.Client(server.address)) as client:
        def fills():
            with contextlib.suppress(grpc.RpcError):
                client.call("KV/Put", etcdclient.api.PutRequest(key=b"k", value=bytes(200000)), timeout=1)
            return "NOSPACE raised" in server.log()

        until(fills)
    TAP.ok(re.search("no free inodes.*NOSPACE raised.*df -i", server.log()), "the log names the lack of inodes", server.log_tail())
    said = server.t4("doctor")
    TAP.ok("inodes" in said and "df -i /mnt/data" in said, "and so does t4 doctor", said)
    for filler in server.path("/mnt").glob("filler-*"):
        filler.unlink()
    TAP.ok(until(lambda: "NOSPACE cleared" in server.log()), "the alarm clears once files are deleted", server.log_tail())


def shortages():
    if not t4test.isolated("") or run("stat", "-f", "-c", "%T", t4test.BUILD_DIR) == "tmpfs":
        TAP.skip("needs namespaces, and a build on a disk")
        return
    with Cramped().start() as server:
        full_memory(server)
        no_inodes(server)
    start = t4test.isolated('mount -t tmpfs -o nr_inodes=1 none /mnt; exec "$@"')
    said = subprocess.run([*start, *server.argv()[len(start):]], capture_output=True, text=True, timeout=60, check=False).stderr
    TAP.ok("no free inodes (see df -i)" in said, "a start names them too", said)


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


class Volume:
    """A file system in an image, mounted through a new loop device each time."""

    def __init__(self, place, kind):
        self.image, self.path = os.path.join(place, kind + ".img"), os.path.join(place, kind)
        os.mkdir(self.path)
        run("truncate", "--size=400M", self.image)
        run("mkfs." + kind, "-q", self.image)
        self.devices = []

    def __enter__(self):
        self.devices.append(run("losetup", "--find", "--show", self.image))
        run("mount", self.devices[-1], self.path)
        return self

    def __exit__(self, *exception):
        run("umount", self.path)

    def close(self):
        """Detaches the devices only now, so that each mount got a different device number."""
        for device in self.devices:
            run("losetup", "--detach", device)


def fill(path):
    """Fills the file system to the last block."""
    for size in (1 << 20, 4096):
        with open("%s-%d" % (path, size), "wb", buffering=0) as out:
            try:
                while True:
                    out.write(b"x" * size)
            except OSError:
                pass
        os.sync()


def full_disk(data, kind):
    """Reads keep working, even after a restart.  Writes resume once there is space."""
    import etcdclient
    from diskfault import FULL, lost, put_until_refused
    filler, stored = os.path.join(os.path.dirname(data), "filler"), {}
    with server_on(data) as server:
        server.start()
        client = etcdclient.Client(server.address)
        client.put(b"first", b"1")
        fill(filler)
        error = put_until_refused(client, stored, 2000)
        TAP.ok(error is not None and FULL in error.details(), kind + ": a full disk is reported", error)
        TAP.equal(lost(client, stored), [], kind + ": reads go on")
        server.restart()
        TAP.equal(lost(client, stored), [], kind + ": also after a kill and a start")
        for size in (1 << 20, 4096):
            os.unlink("%s-%d" % (filler, size))

        def put():
            try:
                return client.put(b"last", b"1")
            except grpc.RpcError:
                return None
        TAP.ok(until(put), kind + ": with room, so do writes")
        client.close()
        TAP.equal(server.stop(), 0, kind + ": the server stops cleanly")


def real_volume(place, kind):
    volume = Volume(place, kind)
    data = os.path.join(volume.path, "data")
    try:
        with volume:
            serves(data, kind + ": a server", [])
        with volume:
            serves(data, kind + ": the volume comes back", [1])
            shutil.copytree(data, data + "-copy")
            refused(data + "-copy", kind + ": a copy is refused", "is a copy")
            full_disk(data, kind)
            if kind == "btrfs":
                run("btrfs", "subvolume", "snapshot", volume.path, data + "-snapshot")
                refused(os.path.join(data + "-snapshot", "data"), "btrfs: and a snapshot",
                        "is a copy")
    finally:
        volume.close()


def main():
    with t4test.T4() as scratch:
        volumes_come_back(scratch.directory)
        snapshots_are_copies(scratch.directory)
        network_disks(scratch.directory)
        without_memory(scratch.directory)
        shortages()
        for kind in ("xfs", "btrfs", "ext4") if t4test.EXHAUSTIVE else ():
            if os.geteuid() == 0 and shutil.which("mkfs." + kind):
                real_volume(scratch.directory, kind)
            else:
                TAP.skip(f"{kind} needs root and mkfs.{kind}")
    TAP.done()


main()
