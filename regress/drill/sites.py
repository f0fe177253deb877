"""sites.py - the machines, disks and stores of one drill, with real t4 programs.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import collections
import dataclasses
import glob
import http.client
import json
import os
import random
import shutil
import signal
import subprocess
import tempfile
import time

import t4test

SHAPES = ("single", "asynchronous", "lock", "majority")
PASSWORD = "secret"
FAST = ["--metrics-addr=off", "--segment-max-size-mb=1", "--leadership-lease=1s", "--bcrypt-cost=4",
        "--scrub-interval=10s"]
UNUSED_ADDRESSES: collections.deque[str] = collections.deque()


class Violation(Exception):
    """One of the five checks has failed."""


@dataclasses.dataclass
class Setup:
    shape: str
    standby: bool
    hosted: str  # "", "branch" or "fleet"
    seal: bool
    users: bool

    @classmethod
    def draw(cls, rng: random.Random) -> "Setup":
        return cls(rng.choice(SHAPES), rng.random() < 0.4, rng.choice(("", "", "branch", "fleet")),
                   rng.random() < 0.15, rng.random() < 0.15)

    @property
    def size(self) -> int:
        return 3 if self.shape in ("lock", "majority") else 1

    @property
    def databases(self) -> tuple[str, ...]:
        return {"": ("",), "branch": ("", "preview"), "fleet": ("blue",)}[self.hosted]

    def __str__(self) -> str:
        return "+".join(filter(None, [self.shape, self.standby and "standby", self.hosted, self.seal and "seal",
                                      self.users and "users"]))


def copy_tree(source: str, target: str) -> None:
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


def free_address() -> str:
    """A long run needs more ports than there are, so it takes those of earlier sequences again."""
    try:
        return UNUSED_ADDRESSES.popleft()
    except IndexError:
        return f"127.0.0.1:{t4test.free_port()}"


def has_damaged_end(folder: str) -> bool:
    try:
        with open(max(glob.glob(folder + "/wal+/*")), "rb") as segment:
            return not any(segment.read(8))
    except (ValueError, FileNotFoundError):
        return False


class Disk:
    def __init__(self, machine: "Machine") -> None:
        self.machine = machine
        self.path = machine.world.new_name(machine.name + "-disk")
        self.served = {}  # for each database, the most keys that a server has shown from it
        self.saw_no_database = False  # at its last start, the store lacked its lock, its manifest or its log's end

    @property
    def is_used(self) -> bool:
        return any(os.path.exists(os.path.join(self.path, *name, "identity")) for name in ((), ("catalog",)))


class Machine:
    def __init__(self, site: "Site", number: int) -> None:
        self.site, self.world = site, site.world
        self.name = f"{site.name}{number}"
        self.address, self.peer = free_address(), free_address()
        self.disk = Disk(self)
        self.process = None
        self.store = self.standby_of = None  # the URLs that its process was started with
        self.log_path = os.path.join(self.world.folder, self.name + ".log")
        self.log_start = 0

    @property
    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self, *flags: str, names_other_site: bool = True) -> None:
        world, setup = self.world, self.world.setup
        if self.runs or self.site.is_down:
            return
        self.store = self.site.store
        own = os.path.join(path_of(self.store), "catalog" * (setup.hosted == "fleet"))
        self.disk.saw_no_database = not all(os.path.exists(os.path.join(own, name)) for name in ("leader-lock", "manifest+/latest")) or \
            has_damaged_end(own)
        words = [world.program, "run", "--data-dir=" + self.disk.path, "--listen=" + self.address,
                 "--object-store=" + self.store, *FAST, *world.seal_flags, *flags]
        if setup.size > 1:
            words += ["--peer-listen=" + self.peer, "--name=" + self.name, "--elections=" + setup.shape,
                      "--election-timeout=600", "--member-wait=3s"]
        if setup.shape == "asynchronous":
            words.append("--wal-sync-upload=false")
        if setup.hosted == "fleet":
            words += ["--fleet", "--initial-access=open"]
        self.standby_of = self.site.standby_of if names_other_site and self.site.standby_of != self.store else None
        if self.standby_of:
            words += ["--standby-of=" + self.standby_of, "--standby-interval=300ms"]
        world.say(f"start {self.name} on {self.disk.path}, {self.store} {' '.join(flags)}")
        with open(self.log_path, "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            env=world.environment, cwd=world.folder)

    def kill(self) -> None:
        if self.runs:
            self.world.say("kill " + self.name)
            self.process.kill()
            self.process.wait()

    def stop(self) -> None:
        if self.runs:
            self.world.say("stop " + self.name)
            self.process.terminate()
            try:
                self.process.wait(12)
            except subprocess.TimeoutExpired:  # as systemd and the kubelet do
                self.kill()

    def swap_disk(self, disk: Disk | None = None) -> None:
        """The present disk goes to the shelf."""
        self.kill()
        if self.disk.is_used:
            self.world.shelf.append(self.disk)
        self.disk = disk or Disk(self)
        if disk in self.world.shelf:
            self.world.shelf.remove(disk)
        self.world.say(f"{self.name} has the disk {self.disk.path}")

    def last_log(self) -> str:
        """What its newest process has logged."""
        if self.process is None:
            return ""
        with open(self.log_path, errors="replace") as log:
            log.seek(self.log_start)
            return log.read()

    def post(self, path: str, body: dict, headers: dict, seconds: float) -> dict | None:
        connection = http.client.HTTPConnection(self.address, timeout=seconds)
        try:
            connection.request("POST", path, json.dumps(body), headers)
            answer = connection.getresponse()
            return json.load(answer) if answer.status == 200 else None
        except (OSError, http.client.HTTPException, ValueError):
            return None
        finally:
            connection.close()

    def ask(self, database: str, path: str, body: dict, seconds: float = 2, durable: bool = False) -> dict | None:
        """Calls etcd's JSON gateway. None: there was no answer, or an error."""
        setup = self.world.setup
        headers = {"t4-database" if setup.hosted == "fleet" else "t4-branch": database} if database else {}
        if self.world.login and (setup.hosted != "fleet" or database == "catalog"):
            login = self.post("/v3/auth/authenticate", {"name": "root", "password": PASSWORD}, headers, seconds)
            if login is not None:
                headers["Authorization"] = login["token"]
            elif not self.world.may_lack_users and not self.is_new_database(headers):
                return None
        return self.post(path, body, headers | ({"t4-durability": "object"} if durable else {}), seconds)

    def is_new_database(self, headers: dict) -> bool:
        """A new database in an emptied prefix (I16) has neither users nor keys. One that has lost only its users is a fault."""
        everything = {"key": encoded("\0"), "range_end": encoded("\0"), "limit": 1, "serializable": True}
        answer = self.post("/v3/kv/range", everything, headers, 0.5)
        is_new = answer is not None and "kvs" not in answer
        self.world.may_lack_users |= is_new
        return is_new

    def leads(self) -> bool:
        status = self.runs and self.ask("catalog" * (self.world.setup.hosted == "fleet"), "/v3/maintenance/status", {})
        return bool(status) and status.get("leader", "0") != "0"


class Site:
    def __init__(self, world: "World", name: str) -> None:
        self.world, self.name = world, name
        self.folder = os.path.join(world.folder, name)
        os.mkdir(self.folder)
        self.store = self.new_store()
        self.standby_of = None
        self.is_cut_off = self.is_down = False
        self.machines = [Machine(self, number) for number in range(world.setup.size)]

    def new_store(self) -> str:
        return self.world.url(self.world.new_name(self.name + "/store"))

    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.runs]

    def start(self, *flags: str) -> None:
        for machine in self.machines:
            machine.start(*flags)

    def kill(self) -> None:
        for machine in self.running():  # on a busy machine, the last ones would have time for an election
            machine.process.send_signal(signal.SIGSTOP)
        for machine in self.machines:
            machine.kill()

    def stop(self) -> None:
        for machine in self.machines:
            machine.stop()

    def cut_off(self, with_machines: bool = True) -> None:
        """Its bucket is out of reach until reconnect(). A running server would keep the folder open."""
        if not self.is_cut_off:
            self.kill()
            self.world.say(f"{self.name} is out of reach")
            os.rename(self.folder, self.folder + "-away")
            self.is_cut_off, self.is_down = True, with_machines

    def reconnect(self) -> None:
        if self.is_cut_off:
            self.world.say(f"{self.name} is back")
            os.rename(self.folder + "-away", self.folder)
            self.is_cut_off = self.is_down = False


class World:
    def __init__(self, setup: Setup, program: str, advisor: str) -> None:
        self.setup, self.program, self.advisor = setup, program, advisor
        self.folder = tempfile.mkdtemp(prefix="t4drill-")
        self.began, self.story, self.names = time.monotonic(), [], 0
        self.environment = {name: value for name, value in os.environ.items()
                            if not name.startswith(("T4_", "ETCD"))} | {"T4CONTEXTS": os.devnull}
        if os.path.exists(t4test.SPARSE_RESERVE):
            self.environment["LD_PRELOAD"] = t4test.SPARSE_RESERVE
        self.seal_flags = []
        if setup.seal:
            path = os.path.join(self.folder, "seal.keys")
            with open(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600), "w") as keys:
                keys.write("first:" + os.urandom(32).hex() + "\n")
            self.seal_flags = ["--object-store-encryption-key-file=" + path]
        self.login = []  # once there are users
        self.may_lack_users = False
        self.shelf = []  # disks that are in no machine
        self.sites = [Site(self, name) for name in ("east", "west")[:1 + setup.standby]]
        self.primary = self.sites[0]  # as the operator believes

    def say(self, text: str) -> None:
        self.story.append(f"{time.monotonic() - self.began:6.1f} {text}".replace(self.folder + "/", ""))

    def new_name(self, stem: str) -> str:
        self.names += 1
        return os.path.join(self.folder, f"{stem}{self.names}")

    def url(self, path: str) -> str:
        return ("seal+" if self.setup.seal else "") + "file://" + path

    @property
    def other(self) -> Site:
        """The site that is not the primary, if there is one."""
        return self.sites[-1] if self.primary is self.sites[0] else self.sites[0]

    def machines(self) -> list[Machine]:
        return [machine for site in self.sites for machine in site.machines]

    def running(self) -> list[Machine]:
        return [machine for machine in self.machines() if machine.runs]

    def spawn(self, *words: str, program: str | None = None) -> subprocess.Popen:
        self.say("t4 " + " ".join(words))
        return subprocess.Popen([program or self.program, *words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                stderr=subprocess.PIPE, text=True, env=self.environment, cwd=self.folder)

    def finish(self, process: subprocess.Popen, seconds: float = 200, quiet: bool = False) -> subprocess.CompletedProcess:
        try:
            out, err = process.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            out, err = process.communicate()
        self.say(f"  status {process.returncode}: " + (err if quiet else out + err).strip().replace("\n", "\n           "))
        if process.returncode < 0 and process.returncode != -signal.SIGKILL:
            raise Violation(f"a command has crashed: {' '.join(process.args[1:3])}: {err[-300:]}")
        return subprocess.CompletedProcess(process.args, process.returncode, out, err)

    def t4(self, *words: str) -> subprocess.CompletedProcess:
        return self.finish(self.spawn(*words))

    def close(self, keep: bool) -> None:
        for machine in self.machines():
            machine.kill()
            UNUSED_ADDRESSES.extend((machine.address, machine.peer))
        if not keep:
            shutil.rmtree(self.folder, ignore_errors=True)


def path_of(url: str) -> str:
    return url.partition("file://")[2]


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
