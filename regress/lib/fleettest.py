"""fleettest.py - a fleet of one server or several, for tests.

    with Fleet("--sleep-after=1s") as fleet:          # FleetCluster(...).start(3) returns such servers
        blue = fleet.create("blue", no_auth=True)     # the REST response; blue["root_password"] otherwise
        fleet.rest("blue").put("/keys/a", b"1")
        fleet.t4("get", "a", "--database=blue")

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import fcntl
import os
import subprocess

import grpc

import clustertest
import storetest
import t4test
from resttest import Rest

PATIENT = ("--dial-timeout=60s", "--command-timeout=100s")  # for commands on a busy machine


class FleetServer:
    """What tests do with any server of a fleet. Set `token` once the catalog has authentication on."""

    token = None

    @property
    def admin(self):
        return Rest(self, self.token)

    def rest(self, database, password=None):
        client = Rest(self, database=database)
        return client.log_in("root", password) if password else client

    def create(self, name, **fields):
        reply = self.admin.post("/databases", {"name": name, **fields})
        assert reply.status in (200, 201), reply
        return reply

    def show(self, name):
        return self.admin.get("/databases/" + name)

    def act(self, name, action, body=None, **query):
        return self.admin.post("/databases/%s:%s" % (name, action), body, **query)

    def wait_state(self, name, run_state):
        clustertest.wait_for("%s to be %s" % (name, run_state), lambda: self.show(name).get("run_state") == run_state, 60)

    def t4(self, *words, stdin=""):
        """Runs a client command. Returns its exit status, and its output and errors together."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("T4_")}
        done = subprocess.run([self.binary, *words, "--endpoints=" + self.address], input=stdin, text=True, timeout=120,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment, check=False)
        return done.returncode, done.stdout


class Fleet(FleetServer, t4test.T4):
    """One server. It takes `url`, or makes a store; store.control() causes faults. `with` starts it."""

    def __init__(self, *options, url=None, environment=None, settings=()):
        self.store = storetest.Store(url, settings) if url else storetest.DirStore()
        if not url:  # other fleets and databases can lie beside it
            os.mkdir(self.store.path)
            self.store.plain_url += "/fleet"
        super().__init__(["--fleet", *self.store.options(), *options], environment)

    def wait_ready(self, seconds=t4test.START_SECONDS):
        def answers():
            if self.process.poll() is not None:
                raise t4test.StartError(self.log_tail())
            with contextlib.closing(grpc.insecure_channel(self.address, options=t4test.CHANNEL_OPTIONS)) as channel:
                return channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=1) == b"\x08\x01"

        clustertest.wait_for("the fleet to start", answers, seconds)

    def __enter__(self):
        return self.start()

    def __exit__(self, kind, *exception):
        if kind is not None:
            os.write(2, (self.log_tail(25) + "\n").encode())
        self.close()
        self.store.close()


class FleetMember(FleetServer, clustertest.Member):
    wait_ready = Fleet.wait_ready

    def pause(self):
        """Freezes it while it holds the file lock of no database, which would stop the other servers."""
        with contextlib.ExitStack() as stack:
            for folder, _, names in os.walk(self.store.plain_url.removeprefix("file://")):
                if ".lock" in names:
                    fcntl.flock(stack.enter_context(open(folder + "/.lock")), fcntl.LOCK_EX)
            t4test.T4.pause(self)


class FleetCluster(clustertest.Cluster):
    def __init__(self, *options):
        super().__init__("--fleet", *options)

    def add(self, *options, kind=FleetMember):
        return super().add(*options, kind=kind)
