#!/usr/bin/env python3
"""986_fleet_limits.t - a tenant's limits, scripts and seal key, and what its neighbours notice of them.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import storetest
import t4test
from authtest import OK, auth, outcome, request
from calltest import Scripts, source
from clustertest import wait_for
from fleettest import Fleet
from openidtest import replace

TAP = t4test.Tap()
TRIGGER = 'trigger {name = "t", before = "put", prefix = "guarded/", call = function() end}'


class Tenant(Scripts):
    """Each has a connection of its own."""

    def __init__(self, fleet, name):
        super().__init__(fleet.address, [("grpc.use_local_subchannel_pool", 1)])
        self.name = name

    def with_token(self, options):
        return super().with_token(dict(options, metadata=[("t4-database", self.name)]))


def new(fleet, name, **settings):
    fleet.create(name, no_auth=True, **settings)
    return Tenant(fleet, name)


def put(client, key=b"k", value=b"v"):
    return outcome(client, "KV/Put", key=key, value=value)


def limits(fleet):
    fleet.create("few", root_password="secret", limits={"connections": 1, "watchers": 2})
    stranger, first, second = (Tenant(fleet, "few") for _ in range(3))
    put(stranger)
    first.token = second.token = auth(stranger, "Authenticate", name="root", password="secret").token
    TAP.equal(put(first), OK, "a stranger takes none of a tenant's connections")
    TAP.ok("limit of connections" in put(second), "but its root gets only so many", put(second))
    stream = first.watch_stream()
    reasons = [stream.created(b"k").cancel_reason for _ in range(3)]
    TAP.ok(reasons[:2] == ["", ""] and "limit of watchers" in reasons[2], "and only so many watchers", reasons)
    first.close()
    wait_for("a free connection", lambda: put(second) == OK, 15)

    TAP.ok("must keep authentication on" in outcome(second, "Auth/AuthDisable") and put(second) == OK, "its root cannot lock itself out")
    fleet.t4("database", "set", "few", "--no-auth")
    TAP.ok(wait_for("the setting", lambda: outcome(second, "Auth/AuthDisable") == OK, 15), "but may turn authentication off once its record allows that")

    slow = new(fleet, "slow", limits={"requests_per_second": 2})
    TAP.ok(any("limit of requests per second" in put(slow) for _ in range(100)), "a tenant's rate is limited")

    small = new(fleet, "small", limits={"bytes_in_flight": 100000})
    put(small)
    fleet.store.control("hold put wal/")
    writes = [small.begin("KV/Put", request("KV/Put", key=b"k", value=bytes(200000))) for _ in range(2)]
    refused = wait_for("a refusal", lambda: [write for write in writes if write.done()])[0]
    TAP.ok("limit of bytes in flight" in refused.details(), "so are its bytes in flight", refused.details())
    fleet.store.control()
    TAP.equal(([write.code().name for write in writes if write is not refused], put(small)), (["OK"], OK), "until they have been written")

    full = new(fleet, "full", quota_bytes=1 << 20)
    TAP.ok(any("space exceeded" in put(full, value=bytes(300000)) for _ in range(20)) and put(small) == OK, "a full tenant stops alone")


def scripts(fleet):
    tenant = new(fleet, "lua")
    load = {"sources": [source("m", TRIGGER)]}
    TAP.ok("scripts are turned off" in outcome(tenant, "Script/Load", **load), "a new tenant cannot load a script")
    fleet.t4("database", "set", "lua", "--lua")
    wait_for("the script", lambda: outcome(tenant, "Script/Load", **load) == OK, 15)
    TAP.equal(put(tenant, b"guarded/a"), OK, "until its record allows that")
    fleet.t4("database", "set", "lua", "--lua=false")
    wait_for("the refusal", lambda: "scripts are turned off" in put(tenant, b"guarded/a"), 15)
    TAP.equal(put(tenant), OK, "without it, only the writes that need a trigger fail")


def keys(folder):
    """A bucket, because only there do tenants share a client."""
    key, store = os.path.join(folder, "blue.keys"), storetest.S3Store()
    replace(key, "a:" + "01" * 32)
    options = ["--plugin-option=" + setting for setting in store.settings]
    def lost():
        findings = json.loads(fleet.t4("doctor", "--json")[1])["findings"]
        return {f["subject"]: f for f in findings if (f["check"], f["severity"]) == ("seal_key_lost", "critical")}

    with Fleet("--database-key-dir=" + folder, "--sleep-after=300ms", *options, url=store.plain_url, environment=store.environment) as fleet:
        blue, green = new(fleet, "blue", seal_key="blue.keys"), new(fleet, "green")
        TAP.equal([put(blue, value=b"blue"), put(green)], [OK, OK], "tenants with and without a key share a bucket")
        fleet.act("blue", "sleep")
        fleet.wait_state("blue", "asleep")
        replace(key, "a:" + "02" * 32)
        TAP.ok("cannot serve blue" in put(blue) and put(green) == OK, "a wrong key fails only its tenant", put(blue))
        TAP.equal(list(wait_for("a finding", lost)), ["blue"], "t4 doctor reports a sleeper's changed key file as critical")
        replace(key, "a:" + "01" * 32)
        wait_for("the right key", lambda: put(blue, b"again") == OK, 15)
        lease = fleet.t4("lease", "grant", "600", "--database=blue")[1].split()[1]  # keeps it awake
        os.unlink(key)
        found = wait_for("a finding", lambda: [f for f in lost().values() if "is not in" in f["reason"]])
        TAP.ok("snapshot save" in found[0]["command"], "and one that is gone while its tenant is awake", found)
        fleet.t4("lease", "revoke", lease, "--database=blue")
        for _ in range(2):
            put(green)
            fleet.wait_state("green", "asleep")
        TAP.equal(fleet.t4("snapshot", "save", folder + "/saved", "--database=blue")[0], 0, "that tenant stays awake for a snapshot")
        replace(key, "a:" + "01" * 32)
        fleet.wait_state("blue", "asleep")
        TAP.ok(wait_for("the end of the finding", lambda: not lost()), "once the file is back, it sleeps, and the finding ends")
        url = fleet.act("blue", "detach")["url"]
        with t4test.T4(["--object-store=" + url, "--object-store-encryption-key-file=" + key, *options], store.environment).start() as alone:
            TAP.equal(Scripts(alone.address).range(b"k").kvs[0].value, b"blue", "t4 run serves a sealed tenant alone")
    store.close()


with Fleet("--bcrypt-cost=4") as FLEET:
    limits(FLEET)
    scripts(FLEET)
    TAP.equal(FLEET.stop(), 0, "the fleet stops cleanly")
with tempfile.TemporaryDirectory() as FOLDER:
    keys(FOLDER)
TAP.done()
