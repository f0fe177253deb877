"""servers.py - self-hosted S3 servers, each with all its state on one disk whose power can be cut.

Entry points: Disk, change_boot_id(), Ceph, Seaweedfs, Versitygw. regress/stores/build fetches the programs.

SPDX-License-Identifier: Apache-2.0
"""

import fcntl
import os
import platform
import struct
import subprocess
import tempfile
import uuid
from pathlib import Path

import gcs_servers
import object_servers
import t4test
from clustertest import wait_for
from object_servers import ID, SECRET

PROGRAMS = Path(t4test.BUILD_DIR, "stores")
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
LOOP_MAJOR = 7
BOOT_ID = "/proc/sys/kernel/random/boot_id"


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", timeout=300, check=False)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def change_boot_id() -> None:
    """t4 trusts its unsynced notes only within one boot. This needs the mount namespace of `make check-stores`."""
    assert os.environ.get("T4_OWN_MOUNTS"), "run make check-stores"
    with tempfile.NamedTemporaryFile("w") as file:
        print(uuid.uuid4(), file=file, flush=True)
        subprocess.run(["umount", "--lazy", BOOT_ID], capture_output=True, check=False)
        run("mount", "--bind", file.name, BOOT_ID)


class Disk:
    """An ext4 file system of its own, so that no other machine's sync saves its data."""

    def __init__(self, options: str = "defaults") -> None:
        self.folder = tempfile.TemporaryDirectory(prefix="t4test-disk-")
        self.image, self.path, self.options = Path(self.folder.name, "image"), Path(self.folder.name, "mounted"), options
        self.path.mkdir()
        self.format()

    def format(self) -> None:
        self.image.unlink(missing_ok=True)
        run("truncate", "--size=4G", self.image)
        run("mkfs.ext4", "-q", "-E", "lazy_journal_init,assume_storage_prezeroed", self.image)
        self.mount()

    def mount(self) -> None:
        run("mount", "-o", "loop," + self.options, self.image, self.path)

    def sync(self) -> None:
        run("sync", "--file-system", self.path)

    def commit_journal(self) -> None:
        """Saves the names of new files without their data, as ext4 does every five seconds."""
        with tempfile.NamedTemporaryFile(dir=self.path) as file:
            os.fsync(file.fileno())

    def cut(self) -> None:
        """From this instant, neither the page cache nor the journal reaches the image."""
        folder = os.open(self.path, os.O_RDONLY)
        try:
            assert os.major(os.fstat(folder).st_dev) == LOOP_MAJOR and self.path.is_mount(), "this is not our image"
            fcntl.ioctl(folder, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        finally:
            os.close(folder)

    def reboot(self) -> None:
        run("umount", self.path)
        self.mount()

    def wipe(self) -> None:
        run("umount", self.path)
        self.format()

    def close(self) -> None:
        run("umount", self.path)
        self.folder.cleanup()


class Store(gcs_servers.Process):
    """An S3 server with the bucket "bucket"."""

    def __init__(self, mount_options: str = "defaults") -> None:
        super().__init__()
        self.url = "http://" + self.address
        self.disk = Disk(mount_options)

    def create(self) -> None:
        self.start()
        wait_for("the bucket", lambda: self.s3("PUT", "")[0] == 200)
        self.resume()
        self.disk.sync()

    def resume(self) -> None:
        """Starts the server unless it runs, and waits until it stores objects."""
        if self.process is None:
            self.start()
        wait_for("the store", lambda: self.s3("PUT", "/ready", "yes")[0] == 200, 300)

    def s3(self, method: str, key: str, body: str = "") -> tuple[int, bytes]:
        answer = subprocess.run(
            ["curl", "--silent", "--max-time", "30", "--noproxy", "*", "--write-out", "%{http_code}", "--request", method,
             "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ID}:{SECRET}", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
             "--header", "Content-Type: text/plain", "--data-binary", body, f"{self.url}/bucket{key}"], capture_output=True, check=False).stdout
        return int(answer[-3:]), answer[:-3]

    def daemons(self) -> list[gcs_servers.Process]:
        return [self]

    def log_tail(self) -> str:
        return run("tail", "--lines=15", *(Path(daemon.directory, "log") for daemon in self.daemons()))

    def close(self) -> None:
        for daemon in self.daemons():
            gcs_servers.Process.close(daemon)
        self.disk.close()


class Versitygw(Store):
    def argv(self) -> list[str]:
        return [object_servers.Versitygw.path, "--access", ID, "--secret", SECRET, "--quiet", "--port", self.address, "posix", str(self.disk.path)]


class Seaweedfs(Store):
    """Its master, volume server, filer and gateway are one process."""

    def __init__(self, mount_options: str = "defaults") -> None:
        super().__init__(mount_options)
        self.ports = {name: t4test.free_port() for name in (
            "master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc")}

    def argv(self) -> list[str]:
        return [str(PROGRAMS / "seaweedfs/bin/weed"), "-logtostderr", "server", f"-dir={self.disk.path}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
                "-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=200", "-s3", f"-s3.port={self.port}", "-s3.port.iceberg=0",
                f"-filer.localSocket={self.directory}/filer", f"-s3.localSocket={self.directory}/s3",
                *(f"-{name}={port}" for name, port in self.ports.items())]

    def ask_for_fsync(self) -> None:
        """This is its only setting for syncs. The S3 gateway of 4.18 ignores it."""
        master = f"127.0.0.1:{self.ports['master.port']}.{self.ports['master.port.grpc']}"
        said = subprocess.run([PROGRAMS / "seaweedfs/bin/weed", "shell", "-master=" + master], capture_output=True, text=True, timeout=120, check=True,
                              input="fs.configure -locationPrefix=/buckets/ -fsync -apply\n", env=os.environ | {"HOME": self.directory}).stdout
        assert '"fsync":true' in "".join(said.split()), said
        self.disk.sync()


class Daemon(gcs_servers.Process):
    def __init__(self, command: list[str]) -> None:
        super().__init__()
        self.command = command

    def argv(self) -> list[str]:
        return self.command


class Ceph(Store):
    """One monitor, one OSD with BlueStore, and radosgw. Nothing about syncs differs from Ceph's defaults."""

    def __init__(self, release: int) -> None:
        super().__init__()
        self.release, self.root = release, PROGRAMS / f"ceph{release}"
        self.libraries = self.root / f"usr/lib/{platform.machine()}-linux-gnu"
        self.conf = Path(self.directory, "ceph.conf")
        self.monitor = Daemon(self.command("ceph-mon", "-f", "-i", "a"))
        self.osd = Daemon(self.command("ceph-osd", "-f", "-i", "0"))

    def program(self, name: str) -> list[str]:
        """Uses the loader and the libraries of Ceph's own release of Debian."""
        folders = ":".join(str(self.libraries / folder) for folder in ("", "ceph", "blas", "lapack"))
        return ["env", f"PYTHONHOME={self.root}/usr", str(next(self.libraries.glob("ld-linux*"))), "--library-path", folders, f"{self.root}/usr/bin/{name}"]

    def command(self, name: str, *words: str) -> list[str]:
        return [*self.program(name), "-c", str(self.conf), *words]

    def argv(self) -> list[str]:
        return self.command("radosgw", "-f", "-n", "client.admin")

    def daemons(self) -> list[gcs_servers.Process]:
        return [self, self.osd, self.monitor]

    def create(self) -> None:
        cluster, osd, disk = str(uuid.uuid4()), str(uuid.uuid4()), self.disk.path
        monitor = f"[v2:{self.monitor.address}]"
        self.conf.write_text(f"""[global]
fsid = {cluster}
mon host = {monitor}
public addr = 127.0.0.1
ms bind msgr1 = false
ms mon client mode = crc
auth cluster required = none
auth service required = none
auth client required = none
run dir = {self.directory}
crash dir = {self.directory}
admin socket =
log to file = false
log to stderr = true
mon cluster log to file = false
plugin dir = {self.libraries}/ceph
erasure code dir = {self.libraries}/ceph/erasure-code
osd class dir = {self.libraries}/rados-classes
mon data = {disk}/mon
osd data = {disk}/osd
osd objectstore = bluestore
bluestore block size = 2G
osd pool default size = 1
osd pool default pg num = 4
osd pool default pgp num = 4
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
osd mclock skip benchmark = true
rgw data = {self.directory}
rgw frontends = beast endpoint={self.address}
rgw thread pool size = 32
[osd]
ms bind port min = {self.osd.port}
ms bind port max = {self.osd.port + 1000}
""")
        (disk / "osd").mkdir()
        run(*self.program("monmaptool"), "--create", "--addv", "a", monitor, "--fsid", cluster, self.directory + "/map")
        run(*self.command("ceph-mon", "--mkfs", "-i", "a", "--monmap", self.directory + "/map"))
        self.monitor.start()
        run(*self.program("python3"), self.root / "usr/bin/ceph", "-c", self.conf, "osd", "new", osd)
        run(*self.command("ceph-osd", "--mkfs", "-i", "0", "--osd-uuid", osd))
        self.osd.start()
        self.add_user(ID, SECRET)
        super().create()

    def add_user(self, name: str, secret: str) -> None:
        run(*self.command("radosgw-admin", "user", "create", "--uid=" + name, "--display-name=" + name, "--access-key=" + name, "--secret-key=" + secret))

    def start(self) -> "Ceph":
        for daemon in self.monitor, self.osd:
            if daemon.process is None:
                daemon.start()
        super().start()
        return self
