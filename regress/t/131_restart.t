#!/usr/bin/env python3
"""131_restart.t - what clients see during a graceful restart.

First a put with a blocked sync holds a shutdown open, and we check what each kind of request
gets meanwhile. Then etcd's Go client (regress/etcd/restart) runs across several restarts. It
retries a call, once, if the server reports it as never started. It reopens watches after
"Unavailable" but abandons them after "Canceled".

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import signal
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import storetest  # noqa: E402
import t4test  # noqa: E402

TAP = t4test.Tap()
CLIENTS = 40
RESTARTS = 3
STOPPED = ("UNAVAILABLE", "etcdserver: server stopped")


def wait_for_line(server, text):
    if not storetest.until(lambda: text in server.log()):
        raise t4test.StartError("the server did not say %r:\n%s" % (text, server.log_tail()))


def status_of(call):
    """The status of a call that should fail."""
    import etcdclient
    import grpc
    try:
        return "OK", call()
    except grpc.RpcError as error:
        return etcdclient.status_of(error)


def last_words(tools, stream):
    try:
        while stream.next() is not None:
            pass
        return "nothing came"
    except tools.Closed as closed:
        return closed.error and tools.status_of(closed.error)


def one_stop():
    import etcdclient as tools
    with t4test.T4(["--shutdown-grace", "6s"], {"T4_TEST_HOLD_SYNC": "1"}).start() as server:
        client = tools.Client(server.address)
        watch, keepalive = client.watch_stream(), client.keep_alive()
        watch.created(b"a")
        keepalive.ask(1)
        server.process.send_signal(signal.SIGUSR1)
        wait_for_line(server, "sync is held")
        put = client.begin("KV/Put", tools.api.PutRequest(key=b"a", value=b"1"))
        storetest.until(lambda: storetest.metric(server, 't4_requests_total{op="put"}') >= 1)
        server.process.send_signal(signal.SIGTERM)
        wait_for_line(server, "stopping")
        TAP.ok(watch.created(b"b").created, "while a call is under way, open streams are served")
        late_watch = client.watch_stream()
        late_watch.create(b"a")
        late_get = status_of(lambda: storetest.until(lambda: client.range(b"a") is None))
        TAP.equal(last_words(tools, watch), STOPPED, "then a watch ends with a status")
        TAP.equal(last_words(tools, keepalive), STOPPED, "and a keepalive")
        for name, got in (("gets, sooner or later", late_get),
                          ("a watch that came during the stop", last_words(tools, late_watch)),
                          ("a put when the server is gone",
                           status_of(lambda: client.put(b"a", b"2")))):
            TAP.ok(got and got[0] == "UNAVAILABLE", "UNAVAILABLE for " + name, got)
        TAP.equal(server.wait(), 0, "the server exits cleanly")
        # The stop releases the sync, so the put's response may still beat the hang-up.
        got = status_of(put.result)
        TAP.ok(got[0] == "UNAVAILABLE" or got[0] == "OK" and
               tools.Client(server.start().address, [("grpc.use_local_subchannel_pool", 1)])
               .range(b"a").count == 1,
               "the put that was under way is UNAVAILABLE, or acknowledged and kept", got)
        client.close()


def writes_of_locks():
    """These calls are served as streams, but "server stopped" would claim that they changed nothing."""
    import etcdclient as tools
    api = tools.api
    unknown = ("UNAVAILABLE", "t4: the server stopped before the outcome of the request was known")
    for grace in ("10m", "0"):
        with t4test.T4(["--shutdown-grace", grace], {"T4_TEST_HOLD_SYNC": "1"}).start() as server:
            client = tools.Client(server.address)
            watch = client.watch_stream()
            watch.created(b"a")
            key = client.call("Lock/Lock", api.LockRequest(name=b"l")).key
            stays, goes = (client.call("Election/Campaign", api.CampaignRequest(name=name)).leader
                           for name in (b"a", b"b"))
            server.process.send_signal(signal.SIGUSR1)
            wait_for_line(server, "sync is held")

            def evaluated():
                return sum(storetest.metric(server, 't4_requests_total{op="%s"}' % op)
                           for op in ("txn", "delete_range"))

            before = evaluated()
            calls = [client.begin("Lock/Unlock", api.UnlockRequest(key=key)),
                     client.begin("Election/Proclaim", api.ProclaimRequest(leader=stays, value=b"v")),
                     client.begin("Election/Resign", api.ResignRequest(leader=goes))]
            TAP.ok(storetest.until(lambda: evaluated() == before + 3), "three writes wait for the disk")
            server.process.send_signal(signal.SIGTERM)
            if grace == "0":
                TAP.equal([status_of(call.result) for call in calls], [unknown] * 3,
                          "after the grace period, the outcome of Unlock, Proclaim and Resign is unknown")
                TAP.equal(server.wait(), 0, "and the server exits cleanly")
            else:
                wait_for_line(server, "stopping")
                if t4test.transport() == "own":  # the gRPC library takes new calls for half of the grace period
                    storetest.until(lambda: status_of(lambda: client.range(b"a"))[0] != "OK")
                TAP.ok(watch.created(b"b").created and not any(call.done() for call in calls),
                       "a stop waits for Unlock, Proclaim and Resign")
                server.stop()  # the second signal ends the wait
            client.close()


def go_clients():
    program = os.path.join(t4test.ETCD_DIR, "restart")
    if not os.path.exists(program):
        TAP.skip("no Go clients: regress/etcd/build %s makes them" % os.path.dirname(program))
        return
    with t4test.subject().start() as server:
        clients = subprocess.Popen([program, server.address, str(CLIENTS)], text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        TAP.equal(clients.stdout.readline(), "ready\n", "%d Go clients are at work" % CLIENTS)
        import etcdclient
        for i in range(1, RESTARTS + 1):
            server.restart(crash=False)
            client = etcdclient.Client(server.address)
            client.put(b"seen/%d" % i)
            client.close()
            clients.stdin.write("seen/%d\n" % i)
            clients.stdin.flush()
            said = json.loads(clients.stdout.readline())
            TAP.equal(said, {"watches ended": 0, "errors": {}},
                      "restart %d: watches go on, and calls are answered by the next server" % i)
        clients.kill()
        clients.wait()


def main():
    if t4test.subject() is None:
        TAP.skip_all("the server was not built")
    one_stop()
    writes_of_locks()
    go_clients()
    TAP.done()


main()
