#!/usr/bin/env python3
"""340_status.t - t4 status for a store and a live server, in both modes, as text and JSON.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import shutil
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from resttest import Rest  # noqa: E402
from storetest import DirStore, server, status_page, until  # noqa: E402
from t4test import CLOSED_PORT  # noqa: E402

TAP = t4test.Tap()


def command(*words, **variables):
    environment = {k: v for k, v in os.environ.items() if not k.startswith("T4_")}
    plugins = os.environ.get("T4_PLUGIN_DIR")
    environment.update({"T4_PLUGIN_DIR": plugins} if plugins else {}, **variables)
    run = subprocess.run([t4test.T4.binary] + list(words), stdout=subprocess.PIPE,
                         stderr=subprocess.PIPE, text=True, env=environment, timeout=60)
    return run.returncode, run.stdout, run.stderr


def status(*words, **variables):
    return command("status", *words, **variables)


def of_server(instance):
    code, out, err = status("--endpoints", instance.metrics_address, "--json")
    return json.loads(out) if code == 0 else {"failed": err}


def live_and_store():
    import etcdclient
    with DirStore(on_another_disk=True) as store, server(store, "--wal-sync-upload=false",
                                                         "--upload-max-age=1h") as instance:
        plain = "file://" + store.path
        instance.start()
        client = etcdclient.Client(instance.address)
        for number in range(5):
            client.put(b"key%d" % number)
        instance.wait_idle()  # a write is answered before it counts as lag
        seen = of_server(instance)
        TAP.equal((seen.get("state"), seen.get("commit_rule"), seen.get("revision"),
                   seen.get("durable_revision"), seen.get("lag_entries"),
                   seen.get("lag_revisions")), ("leading", "local", 6, 1, 5, 5),
                  "a server in async mode shows what is not uploaded")
        TAP.ok("would lose 5 writes (revisions 2 to 6)" in seen["at_stake"],
               "and says what a lost disk would lose", seen["at_stake"])
        code, out, err = status("--object-store", plain, "--json")
        held = json.loads(out)
        TAP.equal((code, held["commit_rule"], held["durable_index"], held["released"]),
                  (0, "local", 0, False), "the store does not have it yet")
        lines = status("--endpoints", instance.metrics_address)[1]
        instance.stop()
        code, out, err = status("--json", T4_OBJECT_STORE=plain)
        held = json.loads(out)
        TAP.equal((held["durable_revision"], held["durable_index"], held["released_revision"],
                   held["lock_objects"], held["segments_objects"], held["slots"]),
                  (6, 5, 6, 1, 2, 2), "after the stop it has everything, and the lock is released")
        code, out, err = status("--object-store=" + plain)
        TAP.ok(code == 0 and "durable revision      6\n" in out and "released the lock" in out,
               "the same as a table", out, err)
        lines += out + command("verify", "--object-store=" + plain)[1]
        TAP.ok(lines.count("acknowledged when     the server's disk has the write") == 2 and
               not any(word in lines for word in ("commit rule", "slot", "lineage", "SST")), "reports use plain words", lines)
        client.close()
    with DirStore(on_another_disk=True) as store, server(store) as instance:
        instance.start()
        client = etcdclient.Client(instance.address)
        client.put(b"key")
        seen = of_server(instance)
        TAP.equal((seen["commit_rule"], seen["durable_revision"], seen["lag_entries"],
                   seen["at_stake"]),
                  ("object", 2, 0, "a disk lost now would lose nothing that was acknowledged"),
                  "a server in sync mode")
        store.control("outage")
        # gRPC cancels a call as soon as nothing refers to it.
        waiting = client.begin("KV/Put", etcdclient.api.PutRequest(key=b"waits"), timeout=60)
        until(lambda: status_page(instance)["degraded"])
        TAP.ok(of_server(instance).get("degraded") is True,
               "an outage shows as degraded", of_server(instance))
        code, out, _ = status("--endpoints=http://" + instance.metrics_address)
        TAP.ok(code == 0 and "\nreason " in out, "with the reason, as a table", out)
        waiting.cancel()
        store.control()
        client.close()
    with DirStore() as store, t4test.T4(["--object-store=%s%%20a" % store.plain_url]) as instance:
        seen = of_server(instance.start())
        TAP.ok(seen["same_disk"] and "would lose everything" in seen["at_stake"] and
               Rest(instance).get("/durability")["same_disk"], "a store on the data directory's disk saves nothing", seen)
    with t4test.T4() as instance:
        instance.start()
        seen = of_server(instance)
        TAP.ok(seen["built_in"] is True and "everything" in seen["at_stake"],
               "a server with the built-in store says so", seen)


def finding_the_server():
    """Every command takes --endpoints and T4_ENDPOINTS alike, and any address of the server."""
    import etcdclient
    with t4test.T4() as instance:
        path = os.path.join(instance.directory, "socket")
        instance.options.append("--listen=%s,unix:%s" % (instance.address, path))
        instance.start()
        client = etcdclient.Client(instance.address)
        client.put(b"there")
        client.close()
        first = {"T4_ENDPOINTS": f"{CLOSED_PORT}," + instance.address}
        for words, shown in ((("status",), "revision              2\n"),
                             (("inspect", "list"), "there"), (("get", "there"), "there")):
            code, out, err = command(*words, **first)
            TAP.ok(code == 0 and shown in out, "t4 %s: by T4_ENDPOINTS, the first that answers"
                   % " ".join(words), out, err)
            for there in (instance.address, "http://" + instance.address, "unix:" + path):
                code, out, err = command(*words, "--endpoints", there, T4_ENDPOINTS=CLOSED_PORT)
                TAP.ok(code == 0 and shown in out, "... by --endpoints=%s" % there.split(":")[0],
                       out, err)
        code, out, err = command("get", "there", T4_ENDPOINTS=f'"{CLOSED_PORT}, %s"\r' % instance.address)
        TAP.ok(code == 0 and "there" in out, "a variable from a Docker env file, with a space in the list",
               out, err)
        code, out, err = command("recover", **first)
        TAP.ok(code == 0 and instance.data_dir in out, "t4 recover: looks at the server that answers", out, err)
        for words in (("gc", "--keep=3"), ("recover", "--alone"), ("store", "move", "--to=file:///nowhere/t4")):
            code, out, err = command(*words, **first)
            TAP.ok(code == 2 and "--data-dir=" + instance.data_dir + "\n" in err,
                   "t4 %s: says where the running server has its store" % words[0], code, err)


def failures():
    with DirStore() as store:
        cases = [
            (["--data-dir=" + store.folder + "/none"], 2, "there is no store in"),
            (["--object-store=nonsense"], 2, "--object-store"),
            (["--endpoints=nonsense"], 2, "is not an endpoint"),
            ([f"--endpoints={CLOSED_PORT}"], 1, "no answer"),
            ([f"--endpoints={CLOSED_PORT},"], 2, "the list of endpoints"),
            (["--frobnicate"], 2, "--frobnicate"),
            (["--object-store=file://" + store.folder + "/none"], 1, "is empty"),
        ]
        for words, code, text in cases:
            got, out, err = status(*words)
            TAP.ok(got == code and out == "" and text in err, "t4 status %s" % words, got, err)
        with server(store) as instance:
            instance.start()
            instance.stop()
        lock = os.path.join(store.path, "leader-lock")
        with open(lock, "r+b") as file:
            file.seek(20)
            file.write(b"?")
        got, out, err = status("--object-store=file://" + store.path)
        TAP.ok(got == 1 and "leader-lock is damaged" in err, "a damaged lock is named", got, err)
        os.unlink(lock)
        got, out, err = status("--object-store=file://" + store.path)
        TAP.ok(got == 1 and "no leader-lock" in err, "a missing lock is named", got, err)


BESIDE_TLS = """
ip link set lo up
mount -t tmpfs none /var/lib
cd /var/lib
ready() { until grep -qs 'INFO ready' $1; do kill -0 $!; sleep 0.05; done; }
"$1" run 2>first.log & ready first.log
kill $!; wait
"$1" status 2>&1 | head -n 1
"$1" cert >/dev/null
"$1" run --data-dir=t4/new --client-tls-cert=t4-certs/server.pem --client-tls-key=t4-certs/server.key 2>new.log & ready new.log
"$1" status 2>&1 || echo "exit $?"
"""


def abandoned_directory():
    """With the default address and directory, as on a machine that guide/production.md has set up."""
    if not shutil.which("ip") or not (start := t4test.isolated(BESIDE_TLS, "--net", "--pid", "--mount-proc", "--kill-child")):
        TAP.skip("needs ip, and namespaces")
        return
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("T4_", "ETCDCTL_"))}
    alone, _, beside = subprocess.run([*start, t4test.T4.binary], stdout=subprocess.PIPE, text=True, env=environment,
                                      timeout=120, check=False).stdout.partition("\n")
    TAP.ok("no server answers" in alone and "/var/lib/t4" in alone, "without a server, it reads the default directory", alone)
    TAP.ok("expects TLS" in beside and beside.endswith("exit 1\n") and "/var/lib/t4" not in beside,
           "but not beside a server that wants TLS", beside)


def main():
    if not os.path.exists(t4test.T4.binary):
        TAP.skip_all("t4 was not built")
    live_and_store()
    finding_the_server()
    failures()
    abandoned_directory()
    TAP.done()


main()
