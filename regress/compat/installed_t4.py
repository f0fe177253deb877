"""installed_t4.py - what the checks share: commands, servers and lists of an installed t4.

Entry points: t4() runs a command.  Server is t4test.T4 with its own client.  names() lists JSON
fields, and compare() checks such a list against the baseline.  frozen() finds the data of the releases.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import copy
import json
import os
import re
import shutil
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import t4test
from authtest import auth
from baseline import BASELINE, HERE, RELEASE, unannounced
from fleettest import Fleet
from selecttest import Selecting
from storetest import metric, until
from upgrade import settle

# make.py sets these two.
SOURCE = Path(t4test.SRC_DIR)  # the tree of the installed t4, for what is not installed
RECORD = False  # compare() writes the lists
PATIENT = "1m"
RETENTION = "--history-retention=3650d"  # frozen history must not expire
# A server remembers its store's URL. With a link, such a URL is the same wherever an archive is unpacked.
LINKS = "file:///proc/self/cwd/"
STORE = "--object-store=" + LINKS + "store"


def t4(*words, stdin=None, environment=None, cwd=None):
    """(exit status, standard output, standard error) of a command."""
    done = subprocess.run([t4test.T4.binary, *words], input=stdin, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True, timeout=120, cwd=cwd,
                          env=dict(os.environ, **environment or {}))
    return done.returncode, done.stdout, done.stderr


def page(address, path):
    """(status, text) of a page over HTTP."""
    try:
        with urllib.request.urlopen("http://%s%s" % (address, path), timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


class Server(t4test.T4):
    def __init__(self, *options, environment=None):
        super().__init__(options, {"T4_PLUGIN_DIR": os.environ["T4_PLUGIN_DIR"],
                                   **(environment or {})})
        self.user = None  # NAME:PASSWORD of its client
        self.selected = {}

    def wait_ready(self, *seconds):
        (Fleet if "--fleet" in self.options else t4test.T4).wait_ready(self, *seconds)

    def select(self, database=None, branch=None, user=None):
        """The same server, with a client for one of its databases or branches."""
        view = copy.copy(self)
        view.user, view.selected = user, {kind: name for kind, name in (("database", database), ("branch", branch)) if name}
        return view

    @contextlib.contextmanager
    def connect(self):
        """A gRPC client with the same user and database as the commands. It costs less than a process."""
        headers = [("t4-" + kind, name) for kind, name in self.selected.items()]
        with contextlib.closing(Selecting(self.address, headers=headers)) as client:
            if self.user:
                name, password = self.user.split(":")
                client.token = auth(client, "Authenticate", name=name, password=password).token
            yield client

    def client_flags(self):
        return ["--endpoints=" + self.address, "--command-timeout=" + PATIENT] + (
            ["--user=" + self.user] if self.user else []) + ["--%s=%s" % pair for pair in self.selected.items()]

    def t4(self, *words, stdin=None):
        return t4(*words, *self.client_flags(), stdin=stdin)

    def must(self, *words, stdin=None):
        status, out, error = self.t4(*words, stdin=stdin)
        assert status == 0, (words, out, error)
        return out

    def json(self, *words, stdin=None):
        return json.loads(self.must(*words, "--write-out=json", stdin=stdin))

    def checkpoint(self):
        """Waits for one. Only a changed key makes it due."""
        self.must("put", "checkpoint", "now")
        index = metric(self, "t4_log_index")
        assert until(lambda: metric(self, "t4_checkpoint_index") >= index), self.log_tail()

    def status(self):
        return json.loads(page(self.metrics_address, "/status")[1])


class Single(Server):
    """A server of the store in place/store. If it has faults, the lines in place/faults cause them."""

    def __init__(self, place, *options, name="store", has_faults=False):
        url = LINKS + name
        store = ["--object-store=fault+" + url, "--plugin-option=fault.control=%s/faults" % place] if has_faults else ["--object-store=" + url]
        super().__init__(*store, "--name=frozen", "--segment-max-size-mb=1", RETENTION, *options)
        for one in {"store", name}:
            os.symlink(place / one, os.path.join(self.directory, one))

    def move_in(self, directory):
        os.rename(directory, self.data_dir)
        settle(self)
        return self

    def move_out(self, directory):
        """Stops the server first."""
        assert self.stop() == 0, self.log_tail()
        shutil.move(self.data_dir, directory)


def names(value, at=""):
    """Every field of a JSON value as "path type"."""
    if isinstance(value, dict):
        if at.endswith(".shared_settings"):  # its keys are data
            return {at + " dict"}
        return {name for key, inner in value.items() for name in names(inner, at + "." + key)}
    if isinstance(value, list):
        return {at + " list"} | {name for inner in value for name in names(inner, at + "[]")}
    kind = "bool" if isinstance(value, bool) else \
        "number" if isinstance(value, (int, float)) else type(value).__name__
    return {at + " " + kind}


def choices(valid):
    """The words that a flag accepts, given the column of `t4 help --table`."""
    return re.split(r"\||, | or ", valid) if "|" in valid or re.fullmatch(r"[A-Za-z][\w.]*(, [\w.]+)* or [\w.]+", valid) else []


def frozen(name):
    """This file in each release that has it, oldest first."""
    return sorted(HERE.glob("[0-9]*/" + name), key=lambda path: [int(number) for number in path.parent.name.split(".")])


def read_lines(path):
    return path.read_text().splitlines()


def write_lines(path, lines):
    path.write_text("".join(line + "\n" for line in lines))


def none_gone(tap, gone, what):
    lines = unannounced(gone)
    tap.ok(not lines, RELEASE + ": " + what, "gone or changed:", *lines,
           "To remove a name on purpose, write in CHANGELOG.md: - Removed: `NAME`. What to do instead.")


def compare(tap, name, found, what):
    """Checks that every line of the baseline's list was found. Extra lines are allowed."""
    if RECORD:  # a server's findings depend on the machine
        write_lines(BASELINE / name, sorted(line for line in found if not line.endswith(".findings[] str")))
    promised = set(read_lines(BASELINE / name))
    none_gone(tap, promised - found, "%s (%d)" % (what, len(promised)))


def to_try(name, source, pattern):
    """The lines of the baseline's list, or for a new release the matches in a file of its tree."""
    return re.findall(pattern, (SOURCE / source).read_text(), re.M) if RECORD else read_lines(BASELINE / name)


def pack(release, name, folder):
    """Makes an archive of folder/name. A server makes the files that it leaves out anew."""
    subprocess.run(["tar", "cJf", release / (name + ".tar.xz"), "--owner=0", "--group=0",
                    "--numeric-owner", "--exclude=wal/reserve", "--exclude=place", "--exclude=*.sock", "-C", folder, name],
                   check=True, env=dict(os.environ, XZ_OPT="-9e"))


def unpack(archive, folder):
    """Returns the folder that the archive holds."""
    place = folder / archive.parent.name
    shutil.unpack_archive(archive, place)
    return place / archive.name.removesuffix(".tar.xz")
