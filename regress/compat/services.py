"""services.py - a gRPC client built from the baseline's .proto files calls every method.

services.txt has each call's status and the fields that its response sets.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import re
import subprocess

import grpc
import installed_t4
from baseline import BASELINE
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from installed_t4 import Server, compare, names, none_gone, pack, page, to_try, unpack
from t4test import CHANNEL_OPTIONS

MODULE = b"""#!t4 lua name=m
function add() log("info", "adding") return kv.incr("n") end
function read() return kv.value("n") end
function refuse() fail("OUT_OF_RANGE", "no", {left = 0}) end
readonly("read")
trigger {name = "upper", before = "put", prefix = "t/", call = function(ev) ev.new.value = ev.new.value:upper() end}
"""
# Fields that may well be 0, which protobuf does not send; and those that only repeat others.
LEFT_OUT = re.compile(r"\.(bytes_read|silence_ms|per_second|weight|header\.(?!revision).*)$|\[\]$")


def compile_protos(out):
    folder = installed_t4.SOURCE / "proto"
    subprocess.run(["protoc", "-I", folder, "-o", out, *sorted(folder.glob("*/*.proto"))], check=True)


def read_protos(path):
    return descriptor_pb2.FileDescriptorSet.FromString(path.read_bytes()).file


def freeze(_release, folder):
    compile_protos(folder / "protos")
    pack(BASELINE, "protos", folder)


def declared(scope, messages, enums):
    for enum in enums:
        yield from ("%s.%s.%s = %d" % (scope, enum.name, value.name, value.number) for value in enum.value)
    for message in messages:
        name = scope + "." + message.name
        for field in message.field:
            yield "%s.%s = %d, label %d, type %d %s" % (name, field.name, field.number, field.label,
                                                       field.type, field.type_name)
        yield from declared(name, message.nested_type, message.enum_type)


def contract(files):
    found = set()
    for file in files:
        found.update(declared(file.package, file.message_type, file.enum_type))
        found.update("%s.%s/%s" % (file.package, service.name, " ".join(str(method).split()))
                     for service in file.service for method in service.method)
    return found


class Client(contextlib.AbstractContextManager):
    """Knows only the baseline's messages.  client("KV/Put", key=b"k") notes what comes back."""

    def __init__(self, server, folder):
        pool = descriptor_pool.DescriptorPool()
        self.methods, self.found, self.metadata = {}, set(), []
        for file in read_protos(unpack(BASELINE / "protos.tar.xz", folder)):
            pool.Add(file)
            self.methods.update({service.name + "/" + method.name: (file.package, method)
                                 for service in file.service for method in service.method})
        self.message = lambda name: message_factory.GetMessageClass(pool.FindMessageTypeByName(name[1:]))
        self.channel = grpc.insecure_channel(server.address, options=CHANNEL_OPTIONS)

    def __exit__(self, *exception):
        self.channel.close()

    def unused(self):
        return set(self.methods) - {re.split("[ :]", line)[0] for line in self.found}

    def __call__(self, label, responses=1, /, **fields):
        """A label is a method, and maybe a remark.  Returns the last response, or None."""
        name = label.split()[0]
        package, method = self.methods[name]
        request = self.message(method.input_type)(**fields).SerializeToString()
        call = self.channel.stream_stream("/%s.%s" % (package, name))(
            iter([request]), timeout=60, metadata=self.metadata)
        try:
            for _ in range(responses):
                response = self.message(method.output_type).FromString(next(call))
                answer = json_format.MessageToDict(response, preserving_proto_field_name=True)
                paths = {path.split()[0] for path in names(answer)}
                self.found.update(label + " " + path for path in paths if not LEFT_OUT.search(path))
        except grpc.RpcError as error:
            # Clients of etcd compare its texts.
            text = " " + error.details() if error.details().startswith("etcdserver:") else ""
            self.found.add("%s: %s%s" % (label, error.code().name, text))
            return None
        call.cancel()
        self.found.add(label + ": OK")
        return response


def keys(call):
    call("Lease/LeaseGrant", ID=7, TTL=1000)
    call("Lease/LeaseGrant twice", ID=7, TTL=1000)
    for value in (b"1", b"2"):
        call("KV/Put", key=b"a", value=value, lease=7, prev_kv=True)
    call("KV/Put without a lease", key=b"a", lease=8)
    put = {"request_put": {"key": b"b", "value": b"1"}}
    call("KV/Txn", compare=[{"key": b"a", "target": "VERSION", "version": 2}], success=[
        put, {"request_range": {"key": b"a"}}, {"request_txn": {"success": [{"request_delete_range": {"key": b"c"}}]}}])
    call("KV/Txn with a key twice", success=[put, put])
    call("KV/Range", key=b"a", range_end=b"z", limit=1)
    call("KV/Range of the future", key=b"a", revision=1000)
    call("KV/RangeStream", key=b"a")
    call("KV/DeleteRange", key=b"b", prev_kv=True)
    call("Watch/Watch", 2, create_request={"key": b"a", "start_revision": 3, "prev_kv": True, "watch_id": 5})
    call("KV/Compact", revision=3, physical=True)
    call("KV/Range of the compacted past", key=b"a", revision=2)
    call("Watch/Watch of the compacted past", 2, create_request={"key": b"a", "start_revision": 2})
    call("Lease/LeaseKeepAlive", ID=7)
    call("Lease/LeaseTimeToLive", ID=7, keys=True)
    call("Lease/LeaseLeases")
    call("Lock/Unlock", key=call("Lock/Lock", name=b"lock", lease=7).key)
    leader = call("Election/Campaign", name=b"e", lease=7, value=b"me").leader
    call("Election/Proclaim", leader=leader, value=b"still me")
    call("Election/Leader", name=b"e")
    call("Election/Observe", name=b"e")
    call("Election/Resign", leader=leader)
    call("Lease/LeaseRevoke", ID=7)


def maintenance(call):
    member = call("Cluster/MemberList").members[0].ID
    for method in ("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"):
        call("Cluster/" + method)
    for action in ("ACTIVATE", "GET", "DEACTIVATE"):
        call("Maintenance/Alarm", action=action, memberID=member, alarm="NOSPACE")
        if action == "GET":  # the alarm is a finding
            call("Server/Diagnose", details=True)
    for method in ("Status", "Defragment", "Hash", "HashKV", "Snapshot", "Downgrade"):
        call("Maintenance/" + method)
    call("Maintenance/MoveLeader", targetID=member)
    for method in ("Health/Check", "Health/List", "Health/Watch", "Mirror/Status", "Mirror/Promote", "Server/Describe"):
        call(method)
    call("Store/Reseed of the built-in store")


def scripts(call):
    for source in (MODULE, MODULE + b"-- changed\n"):
        call("Script/Load", sources=[source])
    call("Script/Load of nonsense", sources=[b"#!t4 lua name=x\nfunction"])
    for method in ("List", "Get", "Rollback"):
        call("Script/" + method, name="m")
    for _ in range(2):
        call("Script/Call", name="m.add", idempotency_key=b"once")
    call("Script/Call as a dry run", name="m.add", dry_run=True)
    call("Script/Call that fails", name="m.refuse")
    call("Script/Call that fails inline", name="m.refuse", inline_failure=True)
    call("Script/Explain", key=b"t/a", value=b"v")
    call("Script/SetTrigger", name="m/upper", mode="LOG_ONLY")
    call("Script/Running")
    call("Script/Kill")
    call("Script/Remove", name="m")


def the_past(call):
    first = call("KV/Put", key=b"k", value=b"1").header.revision
    for name in ("b", "b/c"):
        call("Branch/Fork", branch=name, expires_ms=10**9)
    call("Branch/Fork twice", branch="b")
    call("Branch/Set", branch="b", expires_ms=2 * 10**9)
    call("Branch/Set of nothing", branch="nothing", never_expires=True)
    call("KV/Put", key=b"k", value=b"2")
    now = call("Branch/Mark", text="here").at.time_ms
    call("Branch/Checkpoint")
    call("Branch/Read", revision=first, with_origins=True)
    call("Branch/History", key=b"k")
    call("Branch/Diff", before_branch="b")
    call("Branch/Diff", before_revision=first, count_writes=True)
    call("Branch/Revisions")
    call("Branch/Activity", after_time_ms=now - 60000, time_ms=now, buckets=2)
    call("Branch/List")
    call("Branch/Merge", branch="main", into="b")
    call("Branch/Reset", branch="b")
    call("Branch/Restore of a key", revision=first, key=b"k")
    call("Branch/Restore", revision=first)
    call("Branch/Window")
    call("Branch/Promote", branch="b/c")
    call("Branch/Fork", branch="d")
    call("Branch/Unfork", branch="d")
    call("Branch/Unfork twice", branch="d")
    call("Branch/Verify", deep=True)
    call("Branch/Collect", dry_run=True)


def objects(call):
    key, web = b"/registry/configmaps/shop/web", {"object": "configmap/web", "namespace": "shop"}
    call("KV/Put", key=key, value=b'{"apiVersion":"v1","kind":"ConfigMap"}')
    call("Branch/Mark", text="whole")
    call("Branch/Contents", by="kind,namespace", period_ms=3600000)
    deleted = call("KV/DeleteRange", key=key).header.revision
    call("Branch/Revisions of an object", with_changes=True, **web)
    call("Branch/Restore of an object", mark="whole", dry_run=True, **web)
    call("Branch/Undo", revision=deleted)
    call("Branch/Undo of a period", after_mark="whole", revision=deleted, strategy="OURS", dry_run=True)
    call("Branch/Unmark", text="whole")


def forgetting(call):
    now = call("KV/Put", key=b"k", value=b"3").header.revision
    call("Branch/Forget as a dry run", revision=now, dry_run=True)
    call("Branch/Forget of the future", revision=now + 1000)
    call("Branch/Forgotten")


def users(call):
    for name, role in (("root", "root"), ("ann", "shop")):
        call("Auth/UserAdd", name=name, password="secret")
        call("Auth/RoleAdd", name=role)
        call("Auth/UserGrantRole", user=name, role=role)
    call("Auth/RoleGrantPermission", name="shop", perm={"permType": "READWRITE", "key": b"s", "range_end": b"t"})
    call("Auth/UserChangePassword", name="ann", password="other")
    call("Auth/AuthEnable")
    call("KV/Put without a user", key=b"k")
    call("Auth/Authenticate with a wrong password", name="ann", password="secret")
    call.metadata = [("token", call("Auth/Authenticate", name="ann", password="other").token)]
    call("KV/Put without permission", key=b"k")
    call.metadata = [("token", call("Auth/Authenticate", name="root", password="secret").token)]
    for method in ("AuthStatus", "UserList", "RoleList"):
        call("Auth/" + method)
    call("Quota/Set", subject="user", name=b"ann", limits=[{"name": "leases", "limit": 5}])
    call("Quota/List")
    call("Usage/List")
    call("Usage/Disconnect", user="ann")
    call("Usage/RevokeTokens", user="ann")
    call("Quota/Remove", subject="user", name=b"ann")
    call("Quota/Remove twice", subject="user", name=b"ann")
    call("Auth/UserGet", name="ann")
    call("Auth/RoleGet", role="shop")
    call("Auth/RoleRevokePermission", role="shop", key=b"s", range_end=b"t")
    call("Auth/UserRevokeRole", name="ann", role="shop")
    call("Auth/RoleDelete", role="shop")
    call("Auth/UserDelete", name="ann")
    call("Auth/AuthDisable")


def gateway(server):
    """The paths of the JSON gateway that exist. They do not take GET, so this changes nothing."""
    return {path for path in to_try("gateway.txt", "src/api/grpc/gateway_paths.c", r'\{"(/[a-z/-]+)"')
            if all(page(server.address, prefix + path)[0] != 404 for prefix in ("/v3", "/v3beta"))}


def check(tap, folder):
    compile_protos(folder / "today")
    then = contract(read_protos(unpack(BASELINE / "protos.tar.xz", folder)))
    none_gone(tap, then - contract(read_protos(folder / "today")), "methods, fields and values in the .proto files (%d)" % len(then))
    with Server("--bcrypt-cost=4") as server, Client(server.start(), folder) as call:
        for part in (keys, maintenance, scripts, the_past, objects, forgetting, users):
            part(call)
        compare(tap, "services.txt", call.found, "statuses and fields of gRPC responses")
        compare(tap, "gateway.txt", gateway(server), "paths of the JSON gateway")
    if installed_t4.RECORD:
        tap.equal({name for name in call.unused() if not name.startswith("Database/")}, set(),
                  "every method was called, except those of catalog.py")
