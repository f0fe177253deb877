"""Servers of etcd's API that have no snapshots.  regress/move-in/build makes the real ones.

SPDX-License-Identifier: Apache-2.0
"""

import os
from concurrent.futures import ThreadPoolExecutor

import grpc
import t4test
from etcdclient import api

PROGRAMS = os.path.join(t4test.BUILD_DIR, "move-in", "bin")


class Kine(t4test.Server):
    """`driver` is sqlite, t4 or memory."""

    def __init__(self, driver, *options):
        super().__init__(options)
        self.name = "kine on " + driver
        self.endpoint = {"sqlite": "sqlite://%s/state.db?_journal_mode=WAL&_busy_timeout=30000&_txlock=immediate" % self.directory,
                         "t4": "t4://" + self.data_dir, "memory": "memory://"}[driver]

    def argv(self):
        return [PROGRAMS + "/kine", "--listen-address=" + self.address, "--metrics-bind-address=0",
                "--endpoint=" + self.endpoint, *self.options]


class T4db(t4test.Server):
    name = "t4db/t4"

    def __init__(self, *options):
        super().__init__(options)
        self.metrics_address = "127.0.0.1:%d" % t4test.free_port()

    def argv(self):
        return [PROGRAMS + "/t4db", "run", "--listen=" + self.address, "--metrics-addr=" + self.metrics_address,
                "--data-dir=" + self.data_dir, *self.options]


class StandIn(grpc.GenericRpcHandler):
    """Forwards to a t4 server, but answers like t4db/t4 or like kine.  Use it in a with statement."""

    def __init__(self, server, is_kine=False):
        self.is_kine, self.counts_all, self.hidden, self.after_page = is_kine, True, None, lambda: None
        self.lacks = ("/Snapshot",)
        self.channel = grpc.insecure_channel(server.address, options=t4test.CHANNEL_OPTIONS)
        self.address = "127.0.0.1:%d" % t4test.free_port()
        self.server = grpc.server(ThreadPoolExecutor(2), [self])
        self.server.add_insecure_port(self.address)

    def __enter__(self):
        self.server.start()
        return self

    def __exit__(self, *exception):
        self.server.stop(None).wait()
        self.channel.close()

    def service(self, handler_call_details):
        method = handler_call_details.method
        if method.startswith("/etcdserverpb.") and not (self.is_kine and "Auth/" in method):
            return grpc.unary_unary_rpc_method_handler(lambda request, context: self.answer(method, request, context))
        return None

    def answer(self, method, request, context):
        if self.is_kine and "KV/" not in method:
            context.abort(grpc.StatusCode.UNKNOWN, "this is not supported")
        if method.endswith(self.lacks):
            context.abort(grpc.StatusCode.UNIMPLEMENTED, "not supported")
        try:
            response = self.channel.unary_unary(method)(
                request, metadata=[pair for pair in context.invocation_metadata() if pair[0] == "token"])
        except grpc.RpcError as error:
            context.abort(error.code(), error.details())
        if not method.endswith("/Range"):
            return response
        return self.page(api.RangeRequest.FromString(request), api.RangeResponse.FromString(response)).SerializeToString()

    def page(self, request, response):
        kvs = [kv for kv in response.kvs if kv.key != self.hidden and not (self.is_kine and request.range_end == b"\0")]
        for kv in kvs if self.is_kine else []:
            kv.key, kv.version = (b"compact_rev_key", 7) if kv.key == b"compact_rev_key_apiserver" else (kv.key, 0)
        if kvs:
            self.after_page()
        count = response.count if self.counts_all or request.range_end != b"\0" else 0
        return api.RangeResponse(header=response.header, kvs=kvs, more=response.more, count=count)
