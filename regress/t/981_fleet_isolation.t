#!/usr/bin/env python3
"""981_fleet_isolation.t - a tenant's or a branch's root on every route, page and gRPC method.

A new route or method fails this test until it is listed here. Before you list one, check that it
tells nothing about the server or other databases, and cannot change them.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import http.client
import os
import re
import ssl
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
sys.path.insert(0, os.path.join(sys.path[0], "..", "rest"))

import grpc

import pki
import t4test
from clustertest import Cluster, wait_for
from document import operations
from etcdclient import Client, api
from examples import try_route
from fleettest import Fleet
from gatewaytest import Gateway
from resttest import Rest

TAP = t4test.Tap()
PUBLIC_ROUTES = {"list_routes", "get_openapi", "list_problems", "get_problem", "log_in"}
SERVER_ROUTES = {"list_settings", "list_plugins", "remove_member", "promote_member", "transfer_leader", "get_fleet", "list_databases",
                 "save_fleet_backup", "switch_to_standby", "abort_standby_switchover",
                 "upload_snapshot", *(verb + "_database" for verb in "create get set drop undrop sleep wake attach detach".split())}
OWN_ROUTES = set("""
    whoami check_permission set_authentication list_users add_user get_user delete_user set_password grant_role revoke_role
    list_roles add_role get_role delete_role grant_permission revoke_permission list_branches create_branch get_branch
    change_branch delete_branch get_branch_diff merge_branch reset_branch promote_branch get_contents list_events list_watches
    list_slow_calls get_traffic get_status get_durability delete_keys get_key put_key delete_key list_leases grant_lease
    get_lease revoke_lease renew_lease list_keys list_members list_alarms disarm_alarms get_mirror promote_mirror
    list_operations get_operation get_history get_diff list_revisions get_activity get_moment list_quotas set_user_quota
    remove_user_quota set_role_quota remove_role_quota set_prefix_quota remove_prefix_quota get_restore_points list_marks
    add_mark remove_marks apply_keys undo restore_keys restore_database list_scripts load_scripts get_script put_script delete_script
    list_loads roll_back_load list_script_errors
    list_script_versions roll_back_script call_function list_calls kill_call list_triggers switch_trigger explain_triggers
    get_snapshot run_transaction list_checkpoints create_checkpoint verify_checkpoint verify_store collect_garbage compact
    defragment get_hash get_diagnosis list_usage disconnect_client revoke_tokens watch_keys""".split())


def methods(**services):
    return {service + "/" + name for service, names in services.items() for name in names.split()}


PUBLIC_METHODS = methods(Health="Check List Watch", Auth="Authenticate")
SERVER_METHODS = methods(Cluster="MemberAdd MemberRemove MemberUpdate MemberPromote", Maintenance="MoveLeader Downgrade",
                         Database="Create List Show Set Drop Undrop Sleep Wake Attach Detach Upload Summary Flush", Store="Reseed")
OWN_METHODS = methods(
    KV="Range RangeStream Put DeleteRange Txn Compact", Watch="Watch", Cluster="MemberList", Lock="Lock Unlock",
    Lease="LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases", Election="Campaign Proclaim Leader Observe Resign",
    Maintenance="Alarm Status Defragment Hash HashKV Snapshot", Mirror="Status Promote", Quota="Set Remove List",
    Auth="""AuthEnable AuthDisable AuthStatus UserAdd UserGet UserList UserDelete UserChangePassword UserGrantRole
        UserRevokeRole RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission""",
    Branch="""Read History Diff Window Restore List Fork Merge Reset Promote Unfork Revisions Activity Mark Checkpoint Verify
        Collect Apply Undo Unmark Contents Forget Forgotten Set""",
    Script="Call Load Loads List Get Rollback RollbackLoad Remove SetTrigger Explain Running Kill Errors",
    Server="Describe Diagnose",
    Usage="List Disconnect RevokeTokens")
# For methods that refuse an empty request before they look at the caller.
FIELDS = {"key": b"a", "name": "a", "peerURLs": ["http://192.0.2.1:2380"], "TTL": 5}
# With the root's own token, these would wait for ever, or end the test.
NOT_AS_ROOT = {"Auth/AuthDisable", "Health/Watch", "Election/Observe", "Election/Campaign", "Lock/Lock"}
PAGES = {"/metrics", "/healthz", "/healthz/leader", "/version", "/debug/vars", "/status", "/auth/trial", "/health", "/livez", "/readyz"}


def page(server, path, headers=None):
    with Gateway(server.port).open(path, None, headers, "GET") as response:
        return response.status, response.read()


def request_for(descriptor):
    message = getattr(api, descriptor.input_type.name)()
    for name, value in FIELDS.items():
        field = descriptor.input_type.fields_by_name.get(name)
        if field and isinstance(value, list):
            getattr(message, name).extend(value)
        elif field and not field.message_type:
            setattr(message, name, value.encode() if field.type == field.TYPE_BYTES and isinstance(value, str) else value)
    if descriptor.name == "Watch" and descriptor.containing_service.name == "Watch":
        message.create_request.key = b"a"
    return message


def call(client, name, metadata):
    """Returns the status, and the bytes of the error or of the first response."""
    service, method = name.split("/")
    descriptor = api.services[service].methods_by_name[method]
    stream = client.channel.stream_stream("/%s/%s" % (api.services[service].full_name, method))(
        iter([request_for(descriptor).SerializeToString()]), timeout=60, metadata=metadata)
    try:
        answer = next(stream)
    except grpc.RpcError as error:
        return error.code().name, error.details().encode()
    finally:
        stream.cancel()
    return "CANCELLED" if name == "Watch/Watch" and api.WatchResponse.FromString(answer).canceled else "OK", answer


def walk(server, guest, strangers, header, secrets):
    """`guest` and `strangers` are roots. Nothing that the guest is told may match `secrets`."""
    what, told, open_to_strangers, refused = guest.database, {}, set(), set()
    document = guest.get("/openapi.json")
    routes = {operation["operationId"]: (method, path, operation) for method, path, operation in operations(document)}
    TAP.equal(set(routes) ^ (PUBLIC_ROUTES | SERVER_ROUTES | OWN_ROUTES), set(), "every route is listed")
    visitors = [Rest(server, stranger.headers["Authorization"].split()[1], what) for stranger in strangers]
    for name, route in routes.items():
        if any(try_route(visitor, document, *route).status != 401 for visitor in visitors) and name != "log_in":
            open_to_strangers.add(name)
        if name != "watch_keys":
            reply = try_route(guest, document, *route)
            told[name] = reply.body
            # The example's branch is not below a branch that asks, which is also refused.
            if name != "log_in" and (reply.status == 401 or (reply.status == 403 and "/branches/" not in route[1])):
                refused.add(name)
    TAP.equal(open_to_strangers, PUBLIC_ROUTES - {"log_in"}, what + ": no route takes another database's token")
    TAP.equal(refused, SERVER_ROUTES, what + ": its root may use every route but the server's")

    client, open_to_strangers, refused = Client(server.address), set(), set()
    everything = {service + "/" + method for service, d in api.services.items() for method in d.methods_by_name}
    TAP.equal(everything ^ (PUBLIC_METHODS | SERVER_METHODS | OWN_METHODS), set(), "every gRPC method is listed")
    for name in sorted(everything):
        tokens = [[(header, what), ("token", rest.headers["Authorization"].split()[1])] for rest in (guest, *strangers)]
        if name not in PUBLIC_METHODS and any(call(client, name, metadata)[0] == "OK" for metadata in tokens[1:]):
            open_to_strangers.add(name)
        if name not in NOT_AS_ROOT:
            status, told[name] = call(client, name, tokens[0])
            if status in ("PERMISSION_DENIED", "UNAUTHENTICATED") or b"is not the catalog" in told[name]:
                refused.add(name)
    TAP.equal(open_to_strangers, set(), what + ": no method takes another database's token")
    # A promotion would replace the parent.
    TAP.equal(refused - {"Branch/Promote"}, SERVER_METHODS, what + ": its root may use every method but the server's")

    TAP.equal(set(re.findall(r" (/\S+)", page(server, "/none")[1].decode().splitlines()[0])), PAGES, "every page is listed")
    for path in PAGES:
        told[path] = page(server, guest.base + path, guest.headers)[1]
        for headers in ({}, guest.headers):
            told["without a selector: %s %d" % (path, len(headers))] = page(server, path, headers)[1]
    TAP.equal(re.findall(rb"^(?:process_|t4_fleet_|t4_connections|grpc_server_)\w*|file_descriptor", told["/metrics"] + told["/debug/vars"], re.M),
              [], what + ": its pages have no figures of the process")
    told["log"] = guest.get("/events", limit=500).body
    told["unknown"] = Rest(server, database=what + "/none").get("/keys").body
    TAP.ok(b"leading" in told["log"] or b"writes commit" in told["log"], what + ": it has its own log events", told["log"])
    # A socket of its own is an endpoint, so the guest must know that path.
    leaks = {name: found for name, text in told.items()
             if (found := re.findall("|".join(map(re.escape, secrets)).encode(), re.sub(rb"unix://[\w/.%+-]+\.sock", b"", text)))}
    TAP.equal(leaks, {}, what + ": no answer names a neighbour, or a path or address of the server")


def credentials(server, guest, neighbour, password):
    basic = {"Authorization": "Basic " + base64.b64encode(b"root:" + password.encode()).decode()}
    TAP.equal([Rest(server, database=rest.database).get("/whoami", headers=basic).status for rest in (neighbour, guest)], [200, 401],
              "a password works only in its own database, even right after it was accepted there")
    replies = [rest.put("/keys/once", b"1", {"Idempotency-Key": "k"}) for rest in (neighbour, guest)]
    TAP.equal([(r.status < 300, r.headers["T4-Idempotent-Replay"]) for r in replies], [(True, None)] * 2, "so does an idempotency key")
    with neighbour.watch(key="alive") as stream:
        stream.next()
        guest.post("/usage:disconnect", {"address": "127.0.0.1"})
        guest.post("/usage:disconnect", {"user": "root"})
        guest.post("/tokens:revoke", {"user": "root"})
        neighbour.put("/keys/alive", b"")
        TAP.equal(stream.next()[1], "put", "disconnecting root and revoking its tokens leaves the neighbour's root alone")


class Certified(Rest):
    """Has a certificate of the server's CA, and no token."""

    def __init__(self, server, name, database=None):
        super().__init__(server, database=database)
        self.tls = ssl.create_default_context(cafile=pki.path("ca.pem"))
        self.tls.load_cert_chain(pki.path(name + ".pem"), pki.path(name + ".key"))

    def connect(self):
        return http.client.HTTPSConnection("localhost", self.server.tls, timeout=120, context=self.tls)


def certificates(server, guest):
    """blue has a root of each certificate's name. Only the one that is bound to it may count."""
    for name in ("job-blue", "job-zebra"):
        guest.post("/users", {"name": name, "password": "unused"})
        guest.put("/users/%s/roles/root" % name)
    document = guest.get("/openapi.json")
    routes = {operation["operationId"]: (method, path, operation) for method, path, operation in operations(document)}
    own, zebras, catalogs = (Certified(server, name, "blue") for name in ("job-blue", "job-zebra", "root"))
    TAP.equal([rest.get(path).status for rest, path in ((own, "/users"), (Certified(server, "root"), "/databases"))], [200, 200],
              "over HTTPS, a certificate names a user in its own database")
    del routes["watch_keys"]  # its response would never end
    with contextlib.closing(catalogs.send("GET", "/watch", key="a")) as watch:
        TAP.equal(watch.getresponse().status, 401, "a tenant's watch does not take the certificate of the catalog's root")
    TAP.equal({name for name, route in routes.items() if try_route(catalogs, document, *route).status != 401} - {"log_in"},
              PUBLIC_ROUTES - {"log_in"}, "nor does any other route")
    TAP.equal([zebras.get(path).problem for path in ("/users", "/problems")], ["invalid-request"] * 2, "a neighbour's is refused before any route")
    unselected = Certified(server, "job-blue")
    TAP.equal({try_route(unselected, document, *routes[name]).status for name in SERVER_ROUTES}, {403},
              "leaving the selector out does not get a tenant's certificate the server's routes")


def secrets_of(server, store):
    return [server.directory, store, "zebra", server.metrics_address]


def branches():
    with Cluster("--plugin-option=rbac.bcrypt_cost=4") as cluster:
        server = cluster.start(1)[0]
        main = Rest(server)
        main.post("/users", {"name": "root", "password": "of main"})
        main.put("/users/root/roles/root")
        main.put("/auth", {"enabled": True})
        main = main.log_in("root", "of main")
        for name in ("preview", "zebra"):
            main.post("/branches", {"name": name, "root_password": "of " + name})
        guest, neighbour = (Rest(server, database=name).log_in("root", "of " + name) for name in ("preview", "zebra"))
        main.put("/keys/zebra", b"written after the fork")
        wait_for("a leader", lambda: guest.put("/keys/mine", b"").status < 300 and neighbour.put("/keys/zebra", b"").status < 300)
        peer = main.items("/members")[0]["peer_urls"][0].partition("://")[2]
        walk(server, guest, [main, neighbour], "t4-branch", [*secrets_of(server, cluster.store.plain_url.partition("://")[2]), peer])
        attempts = [guest.post("/branches/preview:merge", {}), guest.post("/branches/preview:promote", {"confirm": True, "force": True}),
                    guest.get("/branches/preview/diff"), guest.get("/branches/zebra/diff"), guest.delete("/branches/zebra", force=1),
                    guest.post("/branches/main:reset", {}), guest.post("/branches", {"name": "copy", "from": "zebra"})]
        TAP.equal(([r.status >= 400 for r in attempts], main.get("/keys/mine").status), ([True] * len(attempts), 404),
                  "a branch's root can neither read nor change main and its siblings")
        credentials(server, guest, neighbour, "of zebra")


def fleet():
    pki.cert()
    for name in ("root", "job-blue", "job-zebra"):
        pki.cert("--client=" + name)
    server = Fleet("--plugin-option=rbac.bcrypt_cost=4", "--client-cert-auth", "--trusted-ca-file=" + pki.path("ca.pem"),
                   "--cert-file=" + pki.path("server.pem"), "--key-file=" + pki.path("server.key"))
    server.tls = t4test.free_port()
    server.options.append("--listen=http://%s,https://127.0.0.1:%d" % (server.address, server.tls))
    with server:
        catalog = server.rest("catalog")
        catalog.post("/users", {"name": "root", "password": "of all"})
        catalog.put("/users/root/roles/root")
        catalog.put("/auth", {"enabled": True})
        catalog = catalog.log_in("root", "of all")
        for name in ("blue", "zebra"):
            catalog.post("/databases", {"name": name, "root_password": "of " + name, "lua": True, "certificate_names": ["job-" + name]})
        guest, neighbour = (Rest(server, database=name).log_in("root", "of " + name) for name in ("blue", "zebra"))
        neighbour.put("/keys/zebra", b"")
        walk(server, guest, [catalog, neighbour], "t4-database", secrets_of(server, server.store.path))
        TAP.equal([page(server, path, headers)[0] for path in ("/metrics", "/debug/vars", "/status", "/t4/v1/events", "/t4/v1/databases")
                   for headers in ({}, guest.headers)], [401] * 10, "leaving the selector out does not get a tenant the server's pages")
        TAP.ok(b'database="zebra"' in page(server, "/metrics", catalog.headers)[1], "the catalog's root gets the metrics of all")
        TAP.equal([Rest(server).get("/keys").problem, page(server, "/readyz")[0], page(server, "/ui/")[0]], ["invalid-request", 200, 200],
                  "keys need a selector, but probes and the console do not")
        certificates(server, guest)
        credentials(server, guest, neighbour, "of zebra")


branches()
fleet()
TAP.done()
