#!/usr/bin/env python3
"""patroni.t - runs guide/integrations.md with Patroni and PostgreSQL.  Run make check-guides.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from guidetest import ADDRESSES, Guide, eventually

TAP = t4test.Tap()


def start(name, address):
    node = {"name": name, "watchdog": {"mode": "off"},
            "restapi": {"listen": address + ":8008", "connect_address": address + ":8008"},
            "postgresql": {"listen": address + ":5432", "connect_address": address + ":5432",
                           "data_dir": "/var/lib/postgresql/" + name, "pgpass": "/var/lib/postgresql/pgpass-" + name,
                           "parameters": {"unix_socket_directories": "", "fsync": "off"},
                           "pg_hba": ["host all all all trust", "host replication all all trust"],
                           "authentication": {"superuser": {"username": "postgres"},
                                              "replication": {"username": "replicator", "password": "unused"}}}}
    (guide.root / (name + ".yaml")).write_text(guide.local(
        guide.block("Patroni", 2) + "".join("%s: %s\n" % (key, json.dumps(node[key])) for key in node)))
    return guide.start(name, "patroni %s.yaml" % name, user="nobody")


def sql(address, query):
    return guide.run("psql -XAt -h %s -U postgres -c '%s'" % (address, query)).strip()


def has_role(address, role):
    return guide.run("curl -fsS http://%s:8008/%s" % (address, role))


with Guide(TAP, "integrations", "patroni", "initdb", "pg_controldata", "psql", section="Patroni") as guide:
    TAP.diag(guide.run("patroni --version"))
    guide.run(guide.block("Patroni"))
    guide.start_t4(ADDRESSES)
    guide.run("install -D -m 644 /etc/t4/ca.pem /etc/patroni/ca.pem; install -d -o nobody /var/lib/postgresql")
    a, b = ADDRESSES[:2]
    first = start("a", a)
    assert eventually(lambda: has_role(a, "primary"))
    second = start("b", b)
    sql(a, "create table t as select 1 as n")
    TAP.ok(eventually(lambda: sql(b, "table t") == "1"), "a primary and a replica start")

    guide.kill_t4_leader()
    # A demotion would end this session.  The lock's TTL is 30 seconds.
    TAP.equal(sql(a, "select pg_sleep(45); update t set n = 2"), "UPDATE 1", "the primary survives a t4 failover")
    TAP.ok(eventually(lambda: guide.run(f"curl -fsS http://{b}:8008/cluster").count('"role": "leader"') == 1), "and holds the lock")

    guide.run("patronictl -c a.yaml switchover main --candidate b --force")
    assert eventually(lambda: has_role(b, "primary") and sql(b, "update t set n = 3"))
    TAP.ok(eventually(lambda: has_role(a, "replica") and sql(a, "table t") == "3"), "a switchover swaps the roles")

    second.kill()
    guide.run("kill -QUIT $(head -1 /var/lib/postgresql/b/postmaster.pid)")
    TAP.ok(eventually(lambda: sql(a, "update t set n = 4 where n = 3") == "UPDATE 1"),
           "the replica takes over when the lease expires")
    first.terminate()
    first.wait()
TAP.done()
