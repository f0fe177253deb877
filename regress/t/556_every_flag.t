#!/usr/bin/env python3
"""556_every_flag.t - no command drops a flag in silence.

The commands and their flags come from t4 help. Each command runs once as it is, and then with each
flag added. Something must change: its requests, its output, its exit status or the files that it
creates. A warning or a refusal counts too. A relay in front of the server records the requests and
replays the responses, so two equal command lines look the same.

Arguments select commands: 556_every_flag.t "branch fork" cert

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

import grpc

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from commandlines import all_commands  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}

# What a command needs in order to run. {dir} is a stopped server's directory, and {files} has inputs.
STOPPED = "--data-dir={dir}"
ARGUMENTS = {
    "put": "k v", "get": "k", "del": "none", "watch": "k", "compact": "1000",
    "lease grant": "100", "lease revoke": "1", "lease timetolive": "1", "lease keep-alive": "1",
    "snapshot save": "out", "snapshot status": "{files}/snapshot",
    "snapshot restore": "{files}/snapshot --data-dir=new",
    "member add": "m --peer-urls=https://127.0.0.1:1", "member update": "1 --peer-urls=https://127.0.0.1:1",
    "member remove": "1", "member promote": "1", "move-leader": "1",
    "usage disconnect": "ann", "usage revoke-tokens": "ann",
    "user add": "bob:secret", "user delete": "bob", "user get": "ann",
    "user passwd": "ann --new-user-password-file={files}/password",
    "user grant-role": "ann r", "user revoke-role": "ann r",
    "role add": "s", "role delete": "s", "role get": "r",
    "role grant-permission": "r read k", "role revoke-permission": "r k",
    "quota set": "user ann --leases=5", "quota remove": "user ann",
    "auth apply": "{files}/users.json",
    "auth initial-password": "--data-dir=none",
    "auth reset-root": "--data-dir=none --new-user-password-file={files}/password",
    "script load": "counter", "script show": "counter", "script diff": "{files}/m.lua", "script log": "counter",
    "script rollback": "counter 1", "script remove": "counter", "script call": "m.f", "script kill": "m",
    "script trigger": "m/t on", "script explain": "put k v", "script test": "{files}/m_test.lua",
    "script lint": "{files}/m.lua",
    "activity": "--since='2020-01-01 00:00' --until='2020-01-02 00:00'", "mark": "here",
    "restore": "--in-place --to-revision=2", "undo": "--since=1", "forget": "--before=2",
    "branch fork": "c", "branch diff": "b main", "branch merge": "b --into=main", "branch reset": "b",
    "branch set": "b --expires=1h", "branch promote": "b", "branch unfork": "b", "mirror back": t4test.CLOSED_PORT,
    "inspect meta": STOPPED, "inspect list": STOPPED + " k", "inspect get": STOPPED + " k",
    "inspect count": STOPPED + " --prefix=k",
    "inspect history": STOPPED + " k", "inspect diff": STOPPED + " --prefix=k",
    "status": STOPPED, "verify": STOPPED, "gc": STOPPED + " --dry-run", "recover": STOPPED, "wal export": STOPPED,
    "store keys": STOPPED, "store repair": STOPPED + " --dry-run", "store move": STOPPED + " --to=file://{files}/to --dry-run",
    "database set": "a --quota=1GiB", "database attach": "a file:///missing",
    **{"database " + word: "a" for word in ("create", "show", "drop", "undrop", "sleep", "wake", "detach")},
    **{"backup " + word: "file:///dev/null/missing" for word in ("save", "list", "verify")},
    "backup restore": "file:///dev/null/missing --object-store=file:///dev/null/fleet",
    **{"standby " + word: "--object-store=file://{dir}/store" for word in ("status", "switchover", "promote", "rejoin")},
    **{"context " + word: "a" for word in ("add", "use", "remove")},
    "apply": "{files}/keys.yaml --prefix=k/ --dry-run",
    "export": "out", "import": "{files}/export --data-dir=new --keep-revisions",
    "plugin check": "{files}/missing.so", "completion": "bash"}

# Values to try, by the name that the help gives them. Any other name gets WORDS.
NUMBERS, TIMES, WORDS = ["1", "2"], ["2021-01-01 00:00", "7s"], ["missing", "2"]
VALUES = {"N": NUMBERS, "R": NUMBERS, "K": NUMBERS, "ID": NUMBERS, "INDEX": ["2"], "REVISION": ["2", "1000"],
          "SIZE": NUMBERS, "TIME": TIMES, "MOMENT": TIMES, "DURATION": ["7s"], "URL": ["file:///missing"],
          "DIR": ["/dev/null/missing"], "LIST": [t4test.CLOSED_PORT]}

# The effect of these needs more than one short run. The named test must use the flag.
ELSEWHERE = {
    "script load --prune": "767_deployments.t",  # here it would remove the module of later commands
    "activity --skip-routine": "643_object_history.t",
    "branch detach --parent-store": "716_outside_branch.t",
    "auth apply --wait": "930_auth_apply.t", "branch promote --json": "../compat/commands.py",
    "branch diff --decode": "642_decoded_commands.t", "branch merge --decode": "642_decoded_commands.t",
    "undo --show-secrets": "647_undo_fields.t",
    **{"forget --" + word: "423_forget.t" for word in ("yes", "wait", "with-unapplied")},
    "restore --decode": "644_restore_objects.t",
    **{"database %s --json" % word: "980_fleet.t"  # this server is not a fleet
       for word in ("create", "list", "show", "set", "drop", "undrop", "sleep", "wake", "attach", "detach")},
    **{"backup " + words: "989_fleet_backup.t" for words in (
        "save --full", "save --database-key-dir", "list --number", "verify --number", "verify --database-key-dir",
        "restore --as", "restore --dry-run", "restore --number", "restore --above-revision", "restore --accept-loss", "restore --database-key-dir")},
    "backup save --accept-loss": "357_newest_writes.t", "import --keep-revisions": "911_export.t",
    "backup save --tmp": None, "backup restore --tmp": None,  # only for a huge catalog
    "doctor --limit": "943_doctor.t", "doctor --ignore": "943_doctor.t",
    **{"database list --" + word: "563_forms.t" for word in ("label", "sort-by", "reverse")},
    "database list --urls": "../fleet/stores.t",
    **{"context add --" + word: "559_contexts.t" for word in (
        "endpoints", "database", "branch", "cacert", "insecure-skip-tls-verify", "cert", "key", "key-password-file", "user",
        "password-file", "token-file", "kubeadm", "update", "use")},
    "help --all": "558_help.t",
    "cert --days": "560_tls.t", "export --resume": "911_export.t",
    "mirror back --finish": "900_mirror.t", "mirror back --unfence": "900_mirror.t",
    "mirror back --mirror-password-file": "902_mirror_users.t",
    "plugin check --allow-refused-keys": "310_s3.t", "plugin check --dir": "600_engines.t",
    "plugin check --rounds": "300_object_stores.t", "plugin check --seed": "600_engines.t",
    "recover --accept-loss": "800_members.t", "recover --take-over-now": "800_members.t",
    "recover --alone": "813_majority_features.t", "recover --tmp": None,  # only for a huge catalog or record
    "standby promote --accept-loss": "352_recover_standby.t", "recover --above-revision": "351_recover_hosted.t",
    "recover --to": "348_recover.t",
    "recover --database-key-dir": "351_recover_hosted.t", "store reseed --above-revision": "348_recover.t",
    "snapshot restore --skip-hash-check": "557_slips.t", "snapshot status --skip-hash-check": "557_slips.t",
    "snapshot restore --keep-revisions": "436_from_snapshot.t", "snapshot restore --above-revision": "436_from_snapshot.t",
    "snapshot status --tmp": None,  # only for records above 32 MiB
    **{"store repair --" + word: "415_repair_command.t" for word in ("accept-loss", "data-format", "database-key-dir")},
    "store repair --from-copy": "417_standby.t", "store repair --standby-plugin-option": "417_standby.t",
    "store repair --leadership-lease": "../lib/buckettest.py", "store repair --tmp": None,  # only for a huge catalog
    **{"standby " + words: "346_switchover.t" for words in (
        "switchover --timeout", "switchover --abort", "switchover --standby-of", "promote --force", "promote --standby-of",
        "rejoin --data-dir", "rejoin --save-to", "rejoin --to", "rejoin --standby-unsealed")},
    **{"standby %s --database-key-dir" % word: "985_fleet_standby.t" for word in ("switchover", "promote", "rejoin")},
    **{"standby %s --standby-plugin-option" % word: "../lib/sitetest.py" for word in ("switchover", "promote", "rejoin")},
    "store move --online": "412_online_move.t",
    "store reseed --accept-loss": "411_store_reseed.t", "gc --retire": "324_store_trouble.t",
    "store reseed --as-primary": "352_recover_standby.t",
    "store reseed --promoted": "411_store_reseed.t", "store reseed --none-promoted": "411_store_reseed.t",
    **{"store keys --" + word: "841_sealed_copies.t" for word in (
        "standby-of", "standby-plugin-option", "backup", "backup-plugin-option", "database-key-dir")},
    **{words + " --standby-unsealed": "841_sealed_copies.t" for words in ("store repair", "backup restore")},
    **{words + " --standby-unsealed": "557_slips.t" for words in ("store move", "restore")},
    "store keys --tmp": None,  # only for a huge catalog
    "store keys --reseal": "840_seal.t", "verify --parallel": "420_verify.t",
    "user add --interactive": "562_auth_commands.t", "user passwd --interactive": "562_auth_commands.t",
    # Every client takes these. They are tried with t4 get.
    "get --command-timeout": "550_client.t", "get --dial-timeout": "550_client.t",
    "get --keepalive-time": "550_client.t", "get --keepalive-timeout": "550_client.t",
    "get --auth-jwt-token": "562_auth_commands.t"}


class Relay(grpc.GenericRpcHandler):
    def __init__(self, address):
        self.channel = grpc.insecure_channel(address)
        self.responses, self.requests = {}, []
        self.server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), handlers=[self])
        self.address = "127.0.0.1:%d" % self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()

    def forward(self, method, request):
        if method.endswith("/Watch"):  # it would never end
            return [], (grpc.StatusCode.ABORTED, "enough")
        try:
            return list(self.channel.unary_stream(method)(request)), None
        except grpc.RpcError as error:
            return [], (error.code(), error.details())

    def service(self, details):
        def answer(requests, context):
            key = details.method, next(requests)
            self.requests.append(key)
            if key not in self.responses:
                self.responses[key] = self.forward(*key)
            responses, failure = self.responses[key]
            yield from responses
            if failure:
                context.abort(*failure)
        return grpc.stream_stream_rpc_method_handler(answer)


def t4(*words, **more):
    return subprocess.run([t4test.T4.binary, *words], capture_output=True, text=True, errors="replace", timeout=120,
                          start_new_session=True, **{"env": CLEAN, "input": "\n\n\n", **more})


class Trial:
    def __init__(self, relay, places):
        self.relay, self.places = relay, places

    def observe(self, words):
        self.relay.requests = []
        with tempfile.TemporaryDirectory() as folder:
            done = t4(*words, cwd=folder, env=dict(CLEAN, T4_ENDPOINTS=self.relay.address))
            files = {path.name: path.is_file() and path.read_bytes()[:8] for path in pathlib.Path(folder).iterdir()}
        out, err = (re.sub(r"[\d.]+ ?[mµn]?s\b|\S+Z(?= WARN)", "TIME", text.replace(folder, ""))
                    for text in (done.stdout, done.stderr))
        return done.returncode, out, err, self.relay.requests, files

    def begin(self, command):
        self.words = [*command.split(), *shlex.split(ARGUMENTS.get(command, "").format(**self.places))]
        self.plain = self.observe(self.words)
        return self.plain == self.observe(self.words) and not re.search("is missing|warning: --", self.plain[2])

    def has_effect(self, flag, argument="", default="", valid=""):
        if any(word.split("=")[0] == flag for word in self.words):
            return self.observe([word for word in self.words if word.split("=")[0] != flag]) != self.plain
        values = valid.split("|") if "|" in valid else VALUES.get(argument, WORDS)
        for value in values if argument else [str(default != "true").lower()]:
            seen = self.plain if value == default else self.observe([*self.words, flag + "=" + value])
            if seen != self.plain and not re.search("invalid value|is not a flag", seen[2]):
                return True
        return False


def is_tested_in(name, flag):
    return name is None or flag in pathlib.Path(HERE, name).read_text()


def check(trial, command):
    if not TAP.ok(trial.begin(command), "t4 %s runs, and does the same twice" % command,
                  "it needs a row in ARGUMENTS", *trial.plain[:3]):
        return
    dropped, table = [], t4("help", "--table", *command.split()).stdout
    # A command that writes its own JSON may lack the other formats.
    forms = ("json", "fields") if re.search(r"^--json\t.*\town\t", table, re.M) and "|fields" in table else ("json",)
    for row in table.splitlines():
        flag, argument, _, default, valid, _, whose = row.split("\t")[:7]
        if command + " " + flag in ELSEWHERE:
            dropped += [] if is_tested_in(ELSEWHERE[command + " " + flag], flag) else [flag]
        elif flag == "--write-out":
            dropped += [flag + "=" + form for form in forms if trial.plain[1] and
                        not trial.has_effect(flag, argument, valid=form + "|" + default, default=default)]
        elif (whose == "own" or command == "get") and not trial.has_effect(flag, argument, default, valid):
            dropped.append(flag)
    if "--object-store\t" in table and not trial.has_effect("--max-connections", "N"):
        dropped.append("--max-connections, a flag of t4 run")
    TAP.ok(not dropped, "t4 %s uses, refuses or warns of each flag" % command, "no effect:", *dropped)


def prepare(server, stopped):
    """Fills both servers, and returns the places that ARGUMENTS name."""
    files = stopped.directory
    for name, text in {"password": "secret\n", "m.lua": "#!t4 lua name=m\nfunction f() return 1 end\n",
                       "m_test.lua": 'require("t4test").test("t", function() end)',
                       "keys.yaml": "a: 1\nb: 2\n",
                       "users.json": '{"users": {"root": {"roles": ["root"], "password_file": "password"}}}'}.items():
        with open(os.path.join(files, name), "w") as file:
            file.write(text)
    writes = ["put k 1", "put kl 1", "put l 1", "put k 2"]
    for where, lines in ((stopped, [*writes, "user add ann:secret", "snapshot save snapshot", "export export"]),
                         (server, ["put a 1", "branch fork b", *writes, "user add ann:secret", "role add r",
                                   "quota set user ann --leases=1", "script load counter m.lua"])):
        where.start()
        for line in lines:
            t4(*line.split(), "--endpoints=" + where.address, "--command-timeout=60s", cwd=files, check=True)
    stopped.stop()
    with open(os.path.join(files, "m.lua"), "a") as file:
        file.write("-- changed\n")
    return {"dir": stopped.data_dir, "files": files}


def main():
    with t4test.T4(["--bcrypt-cost=4"]) as server, t4test.T4(["--bcrypt-cost=4"]) as stopped:
        places = prepare(server, stopped)
        trial = Trial(Relay(server.address), places)
        # These would remove what the others need, or lock them out. options_test.c and 915_etcd_flags.t have the servers' flags.
        last = ["undo", "restore", "auth enable", "auth apply", "store move"]
        for command in sorted(all_commands(t4test.T4.binary), key=lambda name: last.index(name) if name in last else -1):
            if command not in ("run", "etcd") and command in (sys.argv[1:] or [command]):
                check(trial, command)
        trial.relay.server.stop(0)
    TAP.done()


main()
