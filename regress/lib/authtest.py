"""authtest.py - users, roles and tokens for tests.

Entry points: auth(), log_in(), add_user(), enable(), attempt(), outcome(), make_jwt().

SPDX-License-Identifier: Apache-2.0
"""

import base64
import hmac
import json

import grpc

from etcdclient import Client, Closed, Stream, api

FAST = "--bcrypt-cost=4"
READ, WRITE, READWRITE = range(3)
OK = "OK"
DENIED = "etcdserver: permission denied"
NO_USER = "etcdserver: user name is empty"
BAD_TOKEN = "etcdserver: invalid auth token"
OLD_TOKEN = "etcdserver: revision of auth store is old"
BAD_LOGIN = "etcdserver: authentication failed, invalid user ID or password"


def every_method(ours=False):
    """The methods that etcd has; with `ours`, also those of t4.v1."""
    return {"%s/%s" % (name, method.name)
            for name, service in api.services.items() for method in service.methods
            if ours or not service.full_name.startswith("t4.")}


def request(method, /, **fields):
    """The request of "Service/Method" with these fields."""
    service, name = method.split("/")
    return getattr(api, api.services[service].methods_by_name[name].input_type.name)(**fields)


def auth(client, method, /, **fields):
    return client.call("Auth/" + method, request("Auth/" + method, **fields))


def password_of(name):
    return "secret-of-" + name


def log_in(server, name, password=None):
    client = Client(server.address)
    client.token = auth(client, "Authenticate", name=name,
                        password=password or password_of(name)).token
    return client


def grant(client, role, kind, key, end=b""):
    auth(client, "RoleGrantPermission", name=role,
         perm=api.Permission(permType=kind, key=key, range_end=end))


def add_user(client, name, *permissions):
    """Adds a user, and a role of the same name with the (type, key, range_end) given."""
    auth(client, "UserAdd", name=name, password=password_of(name))
    auth(client, "RoleAdd", name=name)
    auth(client, "UserGrantRole", user=name, role=name)
    for permission in permissions:
        grant(client, name, *permission)


def open_history(client, name):
    """Lets that user read below the compacted revision."""
    auth(client, "RoleAdd", name="t4:history")
    auth(client, "UserGrantRole", user=name, role="t4:history")


def enable(server):
    """Adds root, turns authentication on, and returns root's client."""
    client = Client(server.address)
    add_user(client, "root")
    auth(client, "AuthEnable")
    return log_in(server, "root")


def attempt(client, method, message):
    """Calls any method.  Returns its first response, a grpc.RpcError, or None for neither."""
    stream = None
    try:
        if method in ("Watch/Watch", "Lease/LeaseKeepAlive"):
            stream = Stream(client, method)
            stream.send(message)
            return stream.next()
        response = client.call(method, message)
        if not isinstance(response, grpc.Call):
            return response
        stream = response
        return next(stream, None)
    except Closed as end:
        return end.error
    except grpc.RpcError as error:
        return error
    finally:
        if stream is not None:
            stream.cancel()


def outcome(client, method, /, **fields):
    """OK, or the text with which the request was refused."""
    response = attempt(client, method, request(method, **fields))
    if isinstance(response, grpc.RpcError):
        return response.details()
    if response is None:
        return "no response"
    return getattr(response, "cancel_reason", "").partition("desc = ")[2] or OK


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def make_jwt(secret, algorithm="HS256", **claims):
    """A token signed with HMAC-SHA-256, whatever `algorithm` its header names."""
    text = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": algorithm}, claims))
    return text + "." + base64url(hmac.digest(secret, text.encode(), "sha256"))
