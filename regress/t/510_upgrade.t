#!/usr/bin/env python3
"""510_upgrade.t - data directories of earlier versions, and of later ones.

regress/upgrade holds a data directory of each data format and a bucket of each released one, with
what their clients saw.  This version must show all of that, raise the format as far as nobody holds
it back, and refuse what a later version wrote.  A server with --data-format=6 stands in for t4 0.6.0.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import ctypes
import glob
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import authtest  # noqa: E402
import resttest  # noqa: E402
import sitetest  # noqa: E402
import storetest  # noqa: E402
import t4test  # noqa: E402
from branchtest import begin, end, must  # noqa: E402
from calltest import PATIENT, Scripts, failure  # noqa: E402
from clustertest import Cluster, retry, wait_for  # noqa: E402
from diskfault import Disk, wait_for_reserve  # noqa: E402
from fleettest import Fleet  # noqa: E402
from pasttest import call, sides  # noqa: E402
from upgrade import JWT, write_jwt_key  # noqa: E402
from upgrade import (SEAL_KEY, SEALED, command, connect, identity, listing, put, refusal,  # noqa: E402
                     rewrite, rows, see, settle, unpack)

TAP = t4test.Tap()
ARCHIVES = sorted(glob.glob(os.path.join(HERE, "..", "upgrade", "format*.tar.xz")))
FORMAT, HELD = 7, 6
HOLD = "--data-format=%d" % HELD
VERSION = subprocess.run([t4test.T4.binary, "version"], stdout=subprocess.PIPE, text=True,
                         check=True).stdout.split()[1] if t4test.subject() else None


def differences(seen, expected):
    """Returns only the first few differences."""
    found = ["%s: %s, not %s" % (name, t4test.short(seen[name], 300),
                                 t4test.short(expected[name], 300))
             for name in ("revision", "oldest", "leases", "events")
             if seen[name] != expected[name]]
    return found + ["at revision %s: %s, not %s" % (
        at, t4test.short(seen["kvs"].get(at), 300), t4test.short(kvs, 300))
        for at, kvs in expected["kvs"].items() if seen["kvs"].get(at) != kvs][:3]


def verify(server):
    result = subprocess.run([server.binary, "verify", "--deep", "--data-dir", server.data_dir],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    return result.returncode, result.stdout[-2000:]


def upgraded(archive):
    import etcdclient
    name = os.path.basename(archive)[:-len(".tar.xz")]
    with t4test.T4(["--segment-max-size-mb=1"]) as server:
        expected = unpack(archive, server)
        before = identity(server)
        TAP.ok("is a copy" in refusal(server), "%s: a copied directory is refused" % name)
        TAP.equal(identity(server), before, "and left as it is")
        settle(server)
        server.start().restart()  # the built-in store's lock rises later than the directory
        TAP.equal(differences(see(server), expected), [],
                  "started and killed, it shows %d revisions, %d events, %d leases as before" % (
                      len(expected["kvs"]), len(expected["events"]), len(expected["leases"])))
        client = etcdclient.Client(server.address)
        revision = client.put(b"new", b"1").header.revision
        TAP.equal(revision, expected["revision"] + 1, "revisions go on")
        from etcdclient import api
        client.call("Maintenance/Alarm", api.AlarmRequest(action=1, memberID=5, alarm=2))
        client.call("Maintenance/Alarm", api.AlarmRequest(action=2, memberID=5, alarm=2))
        client.call("Maintenance/Defragment", api.DefragmentRequest())
        client.close()
        server.restart()
        seen = see(server)
        seen["events"] = seen["events"][:len(expected["events"])]
        seen["revision"] -= 1
        TAP.equal(differences(seen, expected), [], "and everything survives kill -9")
        TAP.equal(server.stop(), 0, "clean stop")
        store = os.path.join(server.data_dir, "store")
        TAP.equal(formats(server, store), {FORMAT}, "the directory and its store were raised")
        status, text = verify(server)
        TAP.equal(status, 0, "t4 verify finds the built-in store whole") or TAP.diag(text)
    with t4test.T4(["--segment-max-size-mb=1"]) as server:
        expected = unpack(archive, server)
        settle(server)
        status, text = verify(server)
        TAP.equal(status, 0, "%s: t4 verify reads the old store as it is" % name) or TAP.diag(text)
        shutil.rmtree(os.path.join(server.data_dir, "engine"))
        server.start()
        TAP.equal(differences(see(server), expected), [],
                  "without its storage engine the log brings everything back")


def lock_number(folder):
    with open(os.path.join(folder, "leader-lock"), "rb") as lock:
        return int(lock.readline().split()[1])


def edit_object(path, edit):
    """Changes a text record in a directory store, with a correct checksum and trailer."""
    with open(path, "rb") as file:
        text = edit(file.read()[:-32 - len("crc 01234567\n")])
    text += b"crc %08x\n" % t4test.crc32c(text)
    with open(path, "wb") as file:
        file.write(text + b"t4object" + len(text).to_bytes(8, "little") + os.urandom(16))


def formats(server, store):
    return {int(identity(server)[0].split()[1]), lock_number(store)}


def holder(server):
    """What t4 doctor says about a format that is held back."""
    findings = json.loads(command("doctor", "--json", "--endpoints=" + server.address).stdout)["findings"]
    return " ".join(finding["text"] for finding in findings if finding["check"] == "format_held")


def unpack_bucket(name, server, store):
    expected = unpack(os.path.join(HERE, "..", "upgrade", name + ".tar.xz"), server)
    shutil.copytree(server.directory + "/store", store.path, dirs_exist_ok=True)
    return expected


def bucket(number, name="bucket"):
    with storetest.DirStore() as store, storetest.server(store, "--segment-max-size-mb=1", "--take-over-now", HOLD) as server:
        expected = unpack_bucket(name + str(number), server, store)
        for wanted in HELD, FORMAT:
            if number < wanted:
                store.control("hold-answer put leader-lock")
                server.start(wait=False)
                wait_for("the raise", lambda: lock_number(store.path) == wanted)
                server.kill()
                store.control()
                TAP.equal(formats(server, store.path), {number, wanted},
                          "%s: a kill comes between the lock and the directory, on the way from %d to %d" % (name, number, wanted))
                number = wanted
            TAP.equal((differences(see(server.start()), expected), formats(server, store.path)), ([], {number}),
                      "it shows everything, in format %d" % number)
            server.stop()  # it deletes the fixture's checkpoints once they are a day old
            server.options = [option for option in server.options if option != HOLD]
        put(server.start(), b"new")
        server.stop()
        TAP.equal(command("verify", "--deep", "--object-store=" + store.plain_url).returncode, 0, "t4 verify accepts it")


def restored_backup():
    source, fleet = Fleet("--wal-sync-upload=false", HOLD), Fleet()
    unpack_fleet(source)
    with source:
        source.wait_state("awake", "awake")  # a stop while it wakes would leave its lock taken
        source.stop()  # the bucket now has the catalog
        backup = "file://%s/backup" % fleet.directory
        for verb, store in (("save", source.store), ("restore", fleet.store)):
            done = command("backup", verb, backup, "--object-store=" + store.plain_url)
            assert done.returncode == 0, done.stderr
    TAP.equal({lock_number(os.path.dirname(path)) for path in glob.glob(fleet.store.path + "/**/leader-lock", recursive=True)},
              {4, HELD}, "a backup keeps the format of each database")
    with fleet:
        TAP.equal([(fleet.rest(name).get("/keys/a").get("value"), fleet.rest(name).get("/status").get("data_format"))
                   for name in ("asleep", "forked/fix")], [("asleep", FORMAT), ("forked/fix", FORMAT)], "until a server opens it")


def standby():
    with sitetest.Site(1) as east, sitetest.Site(1) as west:
        expected = unpack_bucket("bucket5", east.first, east.store)
        keys = [base64.b64decode(kv[0]) for kv in expected["kvs"][str(expected["revision"])]]

        def has_all(server):
            return [kv.key for kv in retry(server.client.range, b"\0", b"\0", serializable=True).kvs] == keys

        west.first.options.append("--data-format=%d" % FORMAT)
        west.launch(east)
        wait_for("the copy", lambda: has_all(west.first))
        TAP.equal(formats(west.first, west.store.path) | {lock_number(east.store.path)}, {5}, "a standby raises nothing, whatever its flag")
        west.first.stop()
        west.first.options.remove("--data-format=%d" % FORMAT)
        west.first.start(wait=False)
        assert west.command("promote", "--force").returncode == 0
        wait_for("the raise", lambda: formats(west.first, west.store.path) == {FORMAT})
        TAP.ok(has_all(west.first), "but it does once it is promoted")


def features():
    with t4test.T4() as home:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "features3.tar.xz"), home)
        url = "--object-store=file://%s/" % home.directory
        for name in ("sealed", "a/b", "main"):
            where = [url + "sealed", SEALED] if name == "sealed" else [url + "store", "--branch=" + name]
            with t4test.T4(["--segment-max-size-mb=1", *PATIENT, *where], SEAL_KEY) as server:
                TAP.equal(differences(see(server.start()), expected[name]), [],
                          "features3: %s shows everything" % name)
                client = Scripts(server.address)
                client.put(b"t/new", b"new")
                TAP.equal(client.run("rules.read", "t/new"), "NEW", "its trigger and function run")
                if name == "main":
                    TAP.equal(sides(call(client, "Merge", branch="a").changes),
                              [(b"t/a", None, b"BRANCH")], "its branch merges")
                    call(client, "Restore", revision=3)
                    TAP.equal(client.values(b"k"), {"k": "abandoned"}, "its restore can be undone")


def merged_before(name):
    with t4test.T4() as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", name + ".tar.xz"), server)
        server.options += ["--object-store=file://%s/store" % server.directory, "--history-retention=3650d"]
        with connect(server.start()) as client:
            call(client, "Merge", branch="a")
            TAP.equal({kv.key.decode(): kv.value.decode() for kv in client.range(b"a", b"z").kvs}, expected,
                      name + ": the next merge continues from the recorded one")


def outside_branch():
    with t4test.T4() as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "outside6.tar.xz"), server)
        parent = "file://%s/parent" % server.directory
        server.options += ["--object-store=file://%s/outside" % server.directory, "--parent-store=" + parent]
        with connect(server.start()) as client:
            TAP.equal({kv.key.decode(): kv.value.decode() for kv in client.range(b"a", b"z").kvs}, expected,
                      "outside6: the branch has its own keys and its parent's")
        listed = must(end(begin("branch", "list", "--object-store=" + parent)))
        TAP.ok(listed.endswith(" outside\n"), "outside6: its parent still lists it", listed)


def announced_member():
    with t4test.T4(["--peer-listen=127.0.0.1:%d" % t4test.free_port()]) as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "members4.tar.xz"), server)
        server.options.append("--object-store=file://%s/store" % server.directory)
        with connect(server.start()) as client:
            TAP.equal([(m.ID, *m.peerURLs, m.isLearner) for m in client.member_list().members if not m.name],
                      [(expected["id"], expected["url"], True)], "members4: the announced learner is listed")


def forwarded_writes():
    with t4test.T4() as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "forwarded7.tar.xz"), server)
        server.options.append("--object-store=file://%s/store" % server.directory)
        verified = command("verify", "--deep", server.options[-1])
        with connect(server.start()) as client:
            TAP.equal((verified.returncode, client.range(b"n").kvs[0].value.decode()), (0, expected["n"]),
                      "forwarded7: entries with ids and results are read")


def accounts_before():
    with t4test.T4() as server:
        token = unpack(os.path.join(HERE, "..", "upgrade", "accounts7.tar.xz"), server)["token"]
        server.options.append("--object-store=file://%s/store" % server.directory)
        with connect(server.start()) as client:
            client.token = token
            TAP.equal(authtest.outcome(client, "Auth/UserDelete", name="inherited"), authtest.OK, "accounts7: a token of the listed key works")
        users = command("user", "list", "--branch=a", "--user=root:" + authtest.password_of("root"), "--endpoints=" + server.address)
        TAP.equal(users.stdout.split(), ["own", "root"], "accounts7: the branch knows which users it has inherited")


def probes_before():
    with t4test.T4(["--wal-sync-upload=false"]) as server:
        lost = unpack(os.path.join(HERE, "..", "upgrade", "probes7.tar.xz"), server)["lost"]
        store = pathlib.Path(server.directory, "store")
        server.options.append(f"--object-store=file://{store}")
        pathlib.Path(server.directory, "lost").rename(store / lost)
        repaired = command("store", "repair", server.options[-1])
        TAP.ok("can be restored again" in repaired.stdout, "probes7: the history that was set aside returns with its object", repaired)

        def asked():
            return int(re.search(rb"asked (\d+)", (store / "probe+" / "uploads").read_bytes())[1])

        before = asked()
        put(server.start(), b"k", b"newest")
        TAP.ok("newest" in command("inspect", "get", "k", server.options[-1]).stdout and asked() == before + 1,
               "probes7: the next request for uploads continues the numbers", before, asked())


def revoked_before():
    with t4test.T4([JWT]) as server:
        at = unpack(os.path.join(HERE, "..", "upgrade", "revoked4.tar.xz"), server)["revoked_at"]
        server.options.append("--object-store=file://%s/store" % server.directory)
        key = write_jwt_key(server)
        with connect(server.start()) as client:
            def status(issued):
                client.token = authtest.make_jwt(key, username="ann", revision=2**50, iat=issued)
                return authtest.outcome(client, "Maintenance/Status")

            TAP.equal([status(at - 600), status(at + 1)], [authtest.BAD_TOKEN, authtest.OK], "revoked4: old tokens stay refused")


def deployed_before():
    with t4test.T4(PATIENT) as server:
        unpack(os.path.join(HERE, "..", "upgrade", "deployed4.tar.xz"), server)
        server.options.append("--object-store=file://%s/store" % server.directory)
        root = Scripts(server.start().address, token=authtest.log_in(server, "root").token)
        root.put(b"other", lease=root.lease_grant(900, 7).ID)
        TAP.ok("outside keys=" in failure(root.run, "m.attach", "7"), "deployed4: the module is still a deployer's")


def loads():
    with t4test.T4(PATIENT) as server:
        unpack(os.path.join(HERE, "..", "upgrade", "loads7.tar.xz"), server)
        server.options.append("--object-store=file://%s/store" % server.directory)
        at = "--endpoints=" + server.start().address
        exported = must(end(begin("export", "--prefix=a/", "--format=yaml", "-", at)))
        TAP.equal(re.findall("own|stored|logged", exported), ["own"], "loads7: an export still leaves out the keys of triggers")
        must(end(begin("script", "rollback", "--load=2", at)))
        TAP.ok("a/stored" in must(end(begin("script", "show", "m", at))), "loads7: the last load can be rolled back")


def grants():
    with t4test.T4() as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "grants7.tar.xz"), server)
        server.options.append("--object-store=file://%s/store" % server.directory)
        role = must(end(begin("role", "get", "r", "--endpoints=" + server.start().address)))
        TAP.equal(re.findall(r"k/\w+", role), expected["keys"], "grants7: the role has both grants, and neither revoked permission")


def quotas():
    with t4test.T4() as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "quotas4.tar.xz"), server)
        server.options += ["--object-store=file://%s/store" % server.directory, "--history-retention=3650d"]
        rest = resttest.Rest(server.start()).log_in("root", authtest.password_of("root"))
        TAP.equal(rest.get("/quotas"), expected, "quotas4: it has the quotas, the bytes of a prefix and the owner of a lease")


def receipts():
    with t4test.T4(PATIENT) as server:
        unpack(os.path.join(HERE, "..", "upgrade", "receipts4.tar.xz"), server)
        server.options += ["--object-store=file://%s/store" % server.directory, "--idempotency-max-bytes=4KiB"]
        server.start()
        ann, bob = (Scripts(server.address, token=authtest.log_in(server, user).token) for user in ("ann", "bob"))
        TAP.equal([failure(c.run, "m.f", idempotency_key=key) == "OK" for c, key in ((ann, b"0"), (ann, b"new"), (bob, b"new"))],
                  [True, False, True], "receipts4: it knows whose receipts fill the room")


def promoted_mirror():
    with t4test.T4(PATIENT) as server:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "mirror3.tar.xz"), server)
        server.options += ["--object-store=file://%s/store" % server.directory, "--history-retention=3650d"]
        TAP.equal(differences(see(server.start()), expected), [], "mirror3: it shows everything")
        rest = resttest.Rest(server)
        TAP.equal((rest.get("/mirror")["state"], put(server, b"own")), ("promoted", 4), "it stays promoted")
        TAP.ok(b"moved in" in rest.get("/restore/points").body, "it has its mark")


def unpack_fleet(fleet):
    expected = unpack(os.path.join(HERE, "..", "upgrade", "fleet4.tar.xz"), fleet)
    shutil.move(fleet.directory + "/store", fleet.store.path + "/fleet")
    settle(fleet)
    return expected


def crashed_fleet():
    fleet = Fleet("--wal-sync-upload=false", "--history-retention=3650d", HOLD)
    expected = unpack_fleet(fleet)
    with fleet:
        fleet.wait_state("awake", "awake")
        items = {item["name"]: item for item in fleet.admin.items("/databases")}
        TAP.equal(({name: {member: item[member] for member in expected[name]} for name, item in items.items()}, items["asleep"]["run_state"]),
                  (expected, "asleep"), "fleet4: it has its records, and wakes only what was awake")
        TAP.equal(len(glob.glob(fleet.data_dir + "/**/forked*fix*", recursive=True)), 1, "it gives the sleeping branch its socket")
        fleet.act("dropped", "undrop")
        names = ["asleep", "dropped", "forked", "forked/fix"]
        TAP.equal([fleet.rest(name).get("/keys/a").get("value") for name in names] + [fleet.rest("awake", "pw").get("/keys/a").get("value")],
                  names + ["in the log only"], "and serves all of them")
        raised_fleet(fleet)


def crashed_voters():
    with t4test.T4() as home, Cluster("--elections=majority", "--member-wait=forever") as cluster:
        expected = unpack(os.path.join(HERE, "..", "upgrade", "voters5.tar.xz"), home)
        shutil.copytree(home.directory + "/store", cluster.store.path, dirs_exist_ok=True)
        # They list ports that other tests may be using.
        for path in glob.glob(home.directory + "/*/servers") + [cluster.store.path + "/servers"]:
            os.unlink(path)
        for server in cluster.add(), cluster.add(), cluster.add():
            shutil.move(os.path.join(home.directory, server.name), server.data_dir)
            settle(server)
            server.start(wait=False)
        TAP.equal({(retry(s.client.range, b"on two disks").kvs[0].mod_revision, s.status()["voters"]) for s in cluster.settle()},
                  {(expected["revision"], 3)}, "voters5: they elect a leader, and have what was never uploaded")
        TAP.ok(wait_for("the raise", lambda: all(formats(s, cluster.store.path) == {FORMAT} for s in cluster.servers)), "and raise the format")


def raised_fleet(fleet):
    def formats_of(*names):
        return {fleet.rest(name).get("/status").get("data_format") for name in names}

    snapshot = fleet.directory + "/s.db"
    fleet.t4("snapshot", "save", snapshot, "--database=asleep")
    fleet.t4("database", "create", "restored", "--no-auth", "--from-snapshot=" + snapshot)
    fleet.create("empty", no_auth=True)
    fleet.create("copy", no_auth=True, template="asleep")
    fleet.rest("empty").post("/branches", {"name": "b"})
    TAP.equal(formats_of("catalog", "asleep", "forked/fix", "restored", "empty", "copy", "empty/b"), {HELD},
              "its databases rise to the format that is held, and new ones get it")
    url = fleet.store.plain_url + "/newer"
    with t4test.T4(["--object-store=" + url]) as newer:
        put(newer.start(), b"a")
        newer.stop()
    refused = fleet.act("newer", "attach", {"url": "fault+" + url, "no_auth": True})
    TAP.ok(refused.status != 200 and "data format 7" in refused["detail"], "it attaches no database of a newer format", refused)
    fleet.options.remove(HOLD)
    fleet.restart(False).create("later", no_auth=True)
    TAP.equal(formats_of("catalog", "asleep", "forked/fix", "later"), {FORMAT}, "without the flag, all get the newest")


def shared_bucket():
    with storetest.DirStore() as store, storetest.server(store, HOLD) as first, storetest.server(store) as second:
        put(first.start(), b"a")
        TAP.ok("--data-format holds" in holder(first) and "64 MiB" in holder(first), "t4 doctor says what the flag costs", holder(first))
        second.start(wait=False)
        storetest.until(lambda: "leads (term" in second.log())
        TAP.equal(formats(second, store.path), {HELD}, "a server raises nothing while it waits for the lead")
        first.stop()
        second.wait_ready()
        put(second, b"b")
        TAP.equal((formats(second, store.path), holder(second)), ({FORMAT}, ""), "but at once when it gets it")
        second.stop()
        TAP.equal((put(first.start(), b"c"), formats(first, store.path)), (4, {FORMAT}), "the other server follows the bucket")
        TAP.ok("--data-format has no effect" in first.log(), "and says that it cannot go back")
    done = command("run", "--check", "--data-format=5")
    TAP.ok(done.returncode != 0 and "remove this setting, or give 6" in done.stderr, "a lower format is refused, with the step to take", done.stderr)


def release(server):
    if server.running():
        server.stop()
    server.options.remove(HOLD)
    return server.start(wait=False)


def waiting_cluster():
    with Cluster(HOLD, "--election-timeout=10000") as cluster:
        last, *others = cluster.start(3)
        for server in others:
            release(server)
            cluster.settle()
        last.stop()
        leader = cluster.settle()[0]
        leader.restart(False)  # now the last server is only an entry in the list
        leader = cluster.settle()[0]
        retry(leader.client.put, b"k", b"v")
        TAP.ok(formats(leader, cluster.store.path) == {HELD} and "A member" in holder(leader), "a member that is down holds the format", holder(leader))
        term = leader.status()["term"]
        release(last)
        wait_for("the raise", lambda: all(formats(server, cluster.store.path) == {FORMAT} for server in cluster.servers))
        TAP.equal(cluster.settle()[0].status()["term"], term, "when it returns upgraded, the format rises without an election")


def raise_on_bad_disks():
    with Cluster(HOLD, "--election-timeout=10000") as cluster:
        disks = {server: Disk(server) for server in (cluster.add(), cluster.add(), cluster.add())}
        for server in disks:
            server.start(wait=False)
        last, *others = cluster.settle()
        for server in others:
            release(server)
            cluster.settle()
        last.stop()
        leader, follower = cluster.settle()
        wait_for_reserve(follower)
        disks[follower].says("free 0")
        blocker = pathlib.Path(leader.data_dir, "identity.new")
        (blocker / "inside").mkdir(parents=True)
        release(last)
        wait_for("the follower's raise", lambda: formats(follower, cluster.store.path) == {FORMAT})
        TAP.ok(retry(leader.client.delete, b"k"), "a follower with a full disk follows the raise")
        wait_for("the leader's failure", lambda: "cannot raise the data format" in leader.log())
        term = leader.status()["term"]
        shutil.rmtree(blocker)
        wait_for("the leader's raise", lambda: formats(leader, cluster.store.path) == {FORMAT})
        TAP.equal(leader.status()["term"], term, "a leader that could not raise its directory tries again")


def program_in_bucket():
    if os.environ.get("T4_SANITIZER"):
        return TAP.skip("under a sanitizer, Python cannot load libt4")
    with storetest.DirStore() as store, storetest.server(store, HOLD) as server:
        put(server.start(), b"a")
        server.stop()
        lib, db = ctypes.CDLL(t4test.BUILD_DIR + "/libt4.so"), ctypes.c_void_p()
        lib.t4_options_new.restype = ctypes.c_void_p
        options = ctypes.c_void_p(lib.t4_options_new())
        lib.t4_options_set(options, b"object_store", store.plain_url.encode())
        lib.t4_options_set(options, b"plugin_dir", t4test.BUILD_DIR.encode() + b"/plugins")
        statuses = lib.t4_open(server.directory.encode() + b"/program", options, ctypes.byref(db), None), lib.t4_close(db)
        return TAP.equal((statuses, lock_number(store.path)), ((0, 0), HELD), "libt4 leaves a bucket readable for the servers that share it")


def waiting_primary():
    with sitetest.Site(1, HOLD) as east, sitetest.Site(1, HOLD) as west:
        sitetest.pair(east, west)
        release(east.first)
        east.put(b"second")
        TAP.ok(formats(east.first, east.store.path) == {HELD} and "A standby" in holder(east.first), "a primary waits for its standby", holder(east.first))
        west.has(b"second")
        release(west.first)
        wait_for("the raise", lambda: formats(east.first, east.store.path) == {FORMAT})
        east.put(b"third")
        west.has(b"third")
        TAP.equal(lock_number(west.store.path), FORMAT, "when that is upgraded, both sites get the format")


def offspring(number):
    """What is made from a database must stay readable for the versions that read that database."""
    flag = "--data-format=%d" % number
    with storetest.DirStore() as store, storetest.DirStore() as copy, \
            storetest.server(store, flag) as server:
        put(server.start(), b"a")
        snapshot, there = os.path.join(server.directory, "s.db"), "--endpoints=" + server.address
        command("snapshot", "save", there, snapshot)
        command("branch", "fork", "b", there)
        command("restore", "--from=" + store.plain_url, "--into=" + copy.plain_url)
        branch = rows("status", "--json", "--object-store=" + store.plain_url, "--branch=b")[0]
        TAP.equal((branch["data_format"], lock_number(copy.path)), (number, number),
                  "a branch and a copy keep format %d" % number)
        with t4test.T4(["--from-snapshot=" + snapshot] + [flag] * (number < FORMAT)) as restored:
            put(restored.start(), b"b")
            TAP.equal(formats(restored, restored.data_dir + "/store"), {number},
                      "a snapshot gets the newest format, or the one that was asked for")


def served_branch():
    def format_of(name):
        return resttest.Rest(server, database=name).get("/status").get("data_format")

    with t4test.T4([HOLD]) as server:
        command("branch", "fork", "b", "--endpoints=" + server.start().address)
        server.options = []
        server.restart(False)
        TAP.equal((format_of("main"), format_of("b")), (FORMAT, FORMAT), "a server raises the branches that it serves")


def later_bucket():
    with storetest.DirStore() as store, storetest.server(store) as server:
        server.start().stop()
        for what, key, edit in (
                ("a higher format", "leader-lock", lambda text: text.replace(b"k %d" % FORMAT, b"k %d" % (FORMAT + 1), 1)),
                ("a feature line", "leader-lock", lambda text: text + b"members 3\n"),
                ("a feature line", "manifest+/latest", lambda text: text + b"inherits 4\n")):
            path = os.path.join(store.path, key)
            good = shutil.copy(path, store.folder)
            edit_object(path, edit)
            before = listing(store.path)
            open(server.log_path, "w").close()
            TAP.ok("newer version" in refusal(server) and listing(store.path) == before,
                   "%s in %s is refused, and nothing is changed" % (what, key), server.log_tail())
            shutil.copy(good, path)


def later_version():
    with t4test.T4() as server:
        server.start()
        server.stop()
        TAP.equal(identity(server)[:2], ["t4-identity %d" % FORMAT, "version " + VERSION],
                  "a new directory records format and version")
        path = os.path.join(server.data_dir, "identity")
        with open(path) as text:
            good = text.read()
        rewrite(server, b"t4-identity 99\nversion 9.8.7\nsomething nobody knows yet\n")
        before = listing(server.data_dir)
        said = refusal(server)
        TAP.ok(all(part in said for part in (
            server.data_dir + " has format 99", "written by t4 9.8.7", "this is t4 " + VERSION,
            "formats up to %d" % FORMAT, "start t4 9.8.7 or a later one")),
            "a later version's directory is refused: who wrote it, who reads it, what to do", said)
        TAP.equal(listing(server.data_dir), before, "and nothing in it was touched")
        with open(path, "r+b") as out:
            out.truncate(0)
            out.write(good.encode())
        server.start()
        TAP.equal(server.stop(), 0, "only the format was in the way")


def main():
    if t4test.subject() is None:
        TAP.skip_all("no t4 in " + t4test.BUILD_DIR)
    TAP.equal([os.path.basename(path) for path in ARCHIVES],
              ["format%d.tar.xz" % number for number in range(1, FORMAT + 1)],
              "there is a directory of each format")
    for archive in ARCHIVES:
        upgraded(archive)
    for number in range(2, FORMAT + 1):
        bucket(number)
    features()
    merged_before("merges4")
    merged_before("merged7")
    accounts_before()
    probes_before()
    outside_branch()
    revoked_before()
    deployed_before()
    loads()
    grants()
    receipts()
    announced_member()
    forwarded_writes()
    quotas()
    promoted_mirror()
    crashed_fleet()
    crashed_voters()
    bucket(4, "sorted")
    restored_backup()
    standby()
    shared_bucket()
    waiting_cluster()
    raise_on_bad_disks()
    program_in_bucket()
    waiting_primary()
    offspring(HELD)
    offspring(FORMAT)
    served_branch()
    later_bucket()
    later_version()
    TAP.done()


main()
