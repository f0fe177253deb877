"""mirror.py - the commands and the gRPC service of a server that mirrors a real etcd.

SPDX-License-Identifier: Apache-2.0
"""

import t4test
from commands import Session
from installed_t4 import Server, compare
from services import Client
from storetest import until


def check(tap, folder):
    etcd = t4test.reference()
    if etcd is None:
        tap.skip("etcd is not built: run regress/etcd/build")
        return
    run = Session(folder, ["mirror status", "mirror promote", "mirror back"])
    with etcd, Server("--mirror=" + etcd.start().address) as run.server:
        run.server.start().must("put", "k", "v")
        assert until(lambda: run.server.t4("mirror", "status")[0] == 0), run.server.log_tail()
        run("mirror status -w json")
        run("mirror back " + etcd.address, 1)
        run("mirror promote -w json")
        with Client(run.server, folder) as call:
            call("Mirror/Status")
            call("Mirror/Promote")
        run("mirror back --unfence --finish " + etcd.address)
    run.report(tap, "for mirrors")
    compare(tap, "mirror.txt", run.found | call.found, "fields of a mirror's responses")
