#!/usr/bin/env python3
"""355_recover_built_in.t - t4 recover for a server without a bucket, whose store is in its data directory.

Each kind of damage meets each state of the store. The operator does what the plan says, and may lose
only the writes that it names.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from storetest import until

TAP = t4test.Tap()
NO_UPLOAD = "--upload-max-age=10m"
ALL_IS_WELL = "Nothing needs to be recovered"


def t4(*words, **variables):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("T4_") or name == "T4_PLUGIN_DIR"}
    return subprocess.run([t4test.T4.binary, *words], capture_output=True, text=True, env=environment | variables,
                          timeout=60, check=False)


def ask(server, *words):
    return t4(*words, "--endpoints=" + server.address, "--dial-timeout=30s")


def healthy_servers():
    with t4test.T4([NO_UPLOAD]).start() as server:
        ask(server, "put", "key", "value")
        done = t4("recover", T4_DATA_DIR=server.data_dir, T4_ENDPOINTS=server.address)
        TAP.ok(done.returncode == 0 and ALL_IS_WELL in done.stdout, "t4 recover succeeds before the first upload", done.stdout)

    def plan():
        return ask(server, "recover").stdout

    with t4test.T4(["--upload-max-age=10ms"]).start() as server:
        shutil.rmtree(server.data_dir + "/store/.tmp")
        os.symlink("/proc", server.data_dir + "/store/.tmp")  # not even root can write there
        ask(server, "put", "key", "value")
        TAP.ok(until(lambda: "cannot upload" in plan(), 30), "t4 recover sees that the first upload fails", plan())

    with t4test.T4(["--upload-max-age=10ms"]).start() as server:
        TAP.ok(ALL_IS_WELL in plan(), "t4 recover leaves a new server alone", plan())
        ask(server, "put", "key", "value")
        until(lambda: os.path.exists(server.data_dir + "/store/manifest+/latest"))
        TAP.ok(until(lambda: ALL_IS_WELL in plan()) and "/store\n" in plan(), "... and finds its store later", plan())
        server.stop()
        server.data_dir = "data"  # this path means nothing outside the server's working directory
        server.start()
        TAP.ok("on its machine" in plan() and "Stop" not in plan(), "... or asks for its directory, without stopping it", plan())


# --- damage ---

def overwrite(value):
    def damage(data):
        for path in data.glob("wal/*.wal"):
            path.write_bytes(path.read_bytes().replace(value, b"x" * len(value)))
    return damage


def copy(data):
    shutil.copytree(data.rename(data.with_name("original")), data, ignore=shutil.ignore_patterns("*.sock"))


def interrupt_first_upload(data):
    """A full disk can end it between the lock and the manifest."""
    with t4test.T4([NO_UPLOAD]) as server:
        server.data_dir = str(data)
        server.start()
        (data / "store/manifest+").symlink_to("/proc")
        server.stop()
    (data / "store/manifest+").unlink()
    assert (data / "store/leader-lock").exists() and not (data / "store/cluster").exists()


HARMLESS = {"nothing": lambda data: None, "a copy": copy, "a lost engine": lambda data: shutil.rmtree(data / "engine")}
HARMFUL = {"a lost log": lambda data: shutil.rmtree(data / "wal"),
           "a lost segment": lambda data: min(data.glob("wal/*.wal")).unlink(),
           "a damaged first entry": overwrite(b"value of first"),
           "a damaged later entry": overwrite(b"value of third"),
           "a damaged identity": lambda data: (data / "identity").write_text("x"),
           "a lost identity": lambda data: (data / "identity").unlink(),
           "a lost store": lambda data: shutil.rmtree(data / "store")}
# The server starts once for each word, writes that key, and is stopped, killed, or killed after an upload.
STATES = {"before the first upload": "first:kill second:kill third:kill fourth:kill",
          "after a stop": "first:kill second:kill third:kill fourth:stop",
          "with writes that are not uploaded": "first:kill second:stop third:kill fourth:kill",
          "after a crash": "first:kill second:upload third:kill fourth:kill"}


# --- the operator ---

def start(server, step):
    server.options = [NO_UPLOAD, *(word for word in step["words"] if not word.startswith("--data-dir="))]
    data = Path(server.data_dir)
    if not any(word.startswith("--data-dir=") for word in step["words"]):
        data.rename(data.with_name("old"))
    try:
        server.start()
    except t4test.StartError:
        damaged = re.search(r"/(identity) is damaged|/(wal)/.* is damaged", server.log_tail())
        if damaged is None or "move only that file, or the folder wal, out of" not in step["text"]:
            raise
        server.kill()
        (data / (damaged[1] or damaged[2])).rename(data.with_name("damaged"))
        server.start()


def follow_plans(server):
    """Returns the steps that were taken."""
    taken = []
    for _ in range(3):
        words = ["--endpoints=" + server.address, "--dial-timeout=30s"] if server.running() else []
        steps = json.loads(t4("recover", server.data_dir, *words, f"--to=file://{server.directory}/new", "--json").stdout)["steps"]
        taken += steps
        for step in steps:
            if step["action"] == "start":
                start(server, step)
            elif step["action"] == "run":
                done = t4(*step["words"])
                assert done.returncode == 0, done.stderr
            else:
                return taken
        if not steps:
            break
    return taken


def stored_revision(server):
    copies = json.loads(ask(server, "recover", "--json").stdout)["copies"]
    return next((each.get("revision") for each in copies if each["name"].startswith("file://")), None)


def recover_from(state, name, damage, is_harmless):
    with t4test.T4([NO_UPLOAD]) as server:
        revisions, uploaded = {}, set()
        for key, end in (word.split(":") for word in STATES[state].split()):
            server.options = ["--upload-max-age=10ms" if end == "upload" else NO_UPLOAD]
            server.start()
            revisions[key] = json.loads(ask(server, "put", key, "value of " + key, "--json").stdout)["header"]["revision"]
            if end == "upload":
                assert until(lambda: stored_revision(server) == max(revisions.values()))
            (server.stop if end == "stop" else server.kill)()
            uploaded = uploaded if end == "kill" else set(revisions)
        damage(Path(server.data_dir))
        steps = follow_plans(server)
        if not uploaded and ("identity" in name or name == "a lost log"):
            TAP.ok("No usable copy" in steps[0]["text"], f"{name} {state}: no plan starts an empty database", steps)
            return
        limits = [loss["after_revision"] for step in steps for loss in step["gives_up"] if "after_revision" in loss]
        due = uploaded | {key for key, revision in revisions.items() if all(revision <= limit for limit in limits)}
        found = set(ask(server, "get", "", "--prefix", "--keys-only").stdout.split())
        TAP.ok(due <= found and ALL_IS_WELL in ask(server, "recover").stdout, f"{name} {state}: only named writes are lost",
               steps, server.log_tail())
        revision = put(server, "next")
        TAP.ok(revision > max(revisions.values()), "... and no revision is used again (I10)", revision, revisions, steps)
        # Nothing shows that a copy has all writes of a server that still held the lock.
        if is_harmless and (name != "a copy" or end == "stop" or not uploaded):
            TAP.ok([step["action"] for step in steps] == ["start"] and not limits, "... and a start is enough", steps)


# --- those who see only the store ---

def put(server, key):
    return json.loads(ask(server, "put", key, "value", "--json").stdout)["header"]["revision"]


def restart(server):
    """A clean stop releases the lock, which tells others that the store has every write."""
    put(server, "uploaded")
    server.stop()
    server.start()


def only_the_store_is_left():
    with t4test.T4([NO_UPLOAD]).start() as server:
        restart(server)
        newest = put(server, "not uploaded")
        server.kill()
        data = Path(server.data_dir)
        old = data.rename(data.with_name("old"))
        data.mkdir()
        (old / "store").rename(data / "store")
        server.start()
        TAP.ok(put(server, "next") > newest, "a directory with nothing but its store uses no revision again (I10)")


def store_is_named_by_url():
    with t4test.T4([NO_UPLOAD]).start() as server:
        restart(server)
        put(server, "not uploaded")
        os.symlink(server.data_dir, link := server.directory + "/link")
        for name in link, server.data_dir + "/":
            plan = ask(server, "recover", name, f"file://{server.data_dir}/store").stdout
            TAP.ok(ALL_IS_WELL in plan, "a directory and its store count once, however they are spelled", plan)
        server.kill()
        for words in (f"file://{server.data_dir}/store",), (f"--object-store=file://{server.data_dir}/store/",):
            steps = json.loads(t4("recover", *words, "--json").stdout)["steps"]
            TAP.equal([(step["words"], step["gives_up"]) for step in steps], [(["--data-dir=" + server.data_dir], [])],
                      "t4 recover finds the directory around a built-in store, which has every write")
        done = t4("recover", *words, "--accept-loss", "--above-revision=100", "--take-over-now")
        TAP.ok("revisions continue" in done.stdout and server.data_dir + "\n" in done.stdout and "empty" not in done.stdout,
               "... and after an accepted loss, it does not advise emptying that directory", done.stdout, done.stderr)


def switchover():
    with t4test.T4([NO_UPLOAD]).start() as primary, t4test.T4() as standby:
        restart(primary)
        sites = [f"--object-store=file://{standby.directory}/west", f"--standby-of=file://{primary.data_dir}/store"]
        standby.options = sites
        standby.start(wait=False)
        assert until(lambda: "role=standby" in standby.log())
        put(primary, "not uploaded")
        primary.kill()
        done = t4("standby", "switchover", *sites, "--timeout=4s")
        TAP.ok(done.returncode != 0, "a switchover waits for a killed server whose writes are not in its store", done.stdout)
        TAP.ok(done.stderr.count("t4 recover") == 1, "... and points to t4 recover once", done.stderr)


def moved_to_sealed_bucket():
    with t4test.T4().start() as server:
        put(server, "key")
        server.stop()
        bucket, key = f"seal+file://{server.directory}/bucket", "--object-store-encryption-key-command=echo a:" + "1a" * 32
        assert t4("store", "move", "--data-dir=" + server.data_dir, "--to=" + bucket, key).returncode == 0
        Path(server.data_dir, "identity").write_text("x")
        plan = t4("recover", server.data_dir, key).stdout
        TAP.ok(f"Add {bucket} to this command" in plan, "a plan asks for the URL of a store that only the old one names", plan)
        plan = t4("recover", server.data_dir, bucket, key).stdout
        TAP.ok("--object-store=" + bucket in plan, "... and then uses the key to read it", plan)


healthy_servers()
only_the_store_is_left()
store_is_named_by_url()
switchover()
moved_to_sealed_bucket()
recover_from("before the first upload", "a full disk", interrupt_first_upload, True)
for each_state in STATES:
    for each in (HARMLESS | HARMFUL).items():
        recover_from(each_state, *each, each[0] in HARMLESS)
TAP.done()
