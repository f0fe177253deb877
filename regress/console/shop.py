"""shop.py - a real server with the last hour of a web shop, in which a script deleted the tax rules.

The server's clock starts 70 minutes late, and catches up while we write.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import random
import struct
import time

import storetest
import t4test
from resttest import Rest, key_path

COUNTRIES = "at be ch de dk es fi fr ie it nl pl".split()
PAYMENT = "/config/checkout/payment.yaml"
CLEANUP = b"""#!t4 lua name=cleanup api=1

-- Deletes everything under a prefix.
function expired(args)
  local rows = kv.prefix(args.prefix)
  for _, row in ipairs(rows) do
    kv.delete(row.key)
  end
  return {deleted = #rows}
end

trigger {name = "stock", before = "put", prefix = "/stock/",
  call = function(ev)
    if not tonumber(ev.new.value) then
      fail("INVALID_ARGUMENT", "the stock must be a number")
    end
  end}
"""


def checked(reply):
    assert reply.status < 300, reply
    return reply


def put(api, key, value, **query):
    return checked(api.put(key_path(key), value if isinstance(value, bytes) else value.encode(), **query))["revision"]


def put_all(api, values):
    return checked(api.post("/txn", {"then": [{"put": {"key": k, "value": v}} for k, v in values.items()]}))["revision"]


def payment(timeout):
    return "provider: examplepay\ntimeout: %s\nretries: 3\nmethods:\n  - card\n  - invoice\n" % timeout


class LateServer:
    def __init__(self, flags):
        self.store = storetest.DirStore(on_another_disk=True)
        self.clock = open(os.path.join(self.store.folder, "clock"), "wb")
        self.minutes_ago(70)
        flags = flags + ["--wal-sync-upload=false", "--auth-token-ttl=36000", "--plugin-option=rbac.bcrypt_cost=4"]
        self.server = t4test.T4(self.store.options() + flags, {
            "LD_PRELOAD": os.path.join(t4test.BUILD_DIR, "regress", "preload", "late_clock.so"),
            "LATE_CLOCK_FILE": self.clock.name}).start()

    def minutes_ago(self, minutes):
        os.pwrite(self.clock.fileno(), struct.pack("q", int(minutes * 60)), 0)

    def value(self, key):
        reply = self.root.get(key_path(key), raw="true")
        return None if reply.status == 404 else checked(reply).body

    def close(self):
        self.server.close()
        self.clock.close()
        self.store.close()


class Shop(LateServer):
    def __init__(self):
        super().__init__(["--node-id=shop-eu", "--max-txn-ops=10000"])
        self.root, self.maria, self.tom, self.warehouse = self.add_users()
        self.live_through_an_hour()
        self.add_branches()

    def add_users(self):
        api = Rest(self.server)
        roles = {"root": "root", "maria": "root", "tom": "flags", "warehouse": "stock"}
        for role, op, prefix in [("flags", "read", "/config/"), ("flags", "readwrite", "/config/flags/"),
                                 ("stock", "readwrite", "/stock/")]:
            api.post("/roles", {"name": role})
            checked(api.post("/roles/%s/permissions" % role, {"op": op, "prefix": prefix}))
        for user, role in roles.items():
            checked(api.post("/users", {"name": user, "password": "pw"}))
            checked(api.put("/users/%s/roles/%s" % (user, role)))
        checked(api.put("/auth", {"enabled": True}))
        return [api.log_in(user, "pw") for user in roles]

    def live_through_an_hour(self):
        dice = random.Random(1)
        taxes = {"/config/tax/%s.json" % c: json.dumps({"country": c.upper(), "standard": dice.randint(17, 25)})
                 for c in COUNTRIES}
        put_all(self.root, taxes | {PAYMENT: payment("30s"), "/config/banner.txt": "Free shipping", "/config/release": "4.11.3",
                                    "/config/flags/new-basket.json": '{"on": true, "share": 20}'})
        checked(self.maria.put("/scripts/cleanup", CLEANUP))
        lease = checked(self.warehouse.post("/leases", {"ttl": 86400}))["id"]
        story = {45: lambda: checked(self.root.post("/checkpoints")),
                 40: lambda: (checked(self.root.post("/marks", {"text": "deploy 4.12.0"})),
                              put(self.root, "/config/release", "4.12.0")),
                 26: lambda: put(self.maria, PAYMENT, payment("3s")),
                 24: lambda: checked(self.maria.post("/scripts/cleanup/functions/expired:call",
                                                     {"args": {"prefix": "/config/tax/"}})),
                 12: lambda: put(self.tom, "/config/flags/new-basket.json", '{"on": false, "share": 20}')}
        self.before_mistake = time.gmtime(time.time() - 28 * 60)
        for third in range(65 * 3, -1, -1):
            self.minutes_ago(third / 3)
            story.get(third / 3, lambda: None)()
            for _ in range(dice.choice([0, 1, 1, 2, 4])):
                put(self.warehouse, "/stock/sku-%d" % dice.randint(100, 120), str(dice.randint(0, 99)), lease=lease)

    def add_branches(self):
        checked(self.root.post("/branches", {"name": "load-test", "at": "42m ago"}))
        checked(self.root.post("/branches", {"name": "spring-sale", "at": "30m ago"}))
        with t4test.T4(["--object-store=" + self.store.plain_url, "--branch=spring-sale"]).start() as branch:
            put_all(Rest(branch).log_in("maria", "pw"), {
                PAYMENT: payment("45s"), "/config/flags/new-basket.json": '{"on": true, "share": 100}', "/config/sale": "spring"})
            branch.stop()
        checked(self.root.post("/branches", {"name": "review", "from": "spring-sale"}))
