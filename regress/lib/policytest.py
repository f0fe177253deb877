"""policytest.py - the manual's S3 policies, and servers that enforce them.

Both servers have grant(), which makes a User. A User gives a t4 process its credentials.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import fnmatch
import hashlib
import http.client
import json
import pathlib
import re
import time
import urllib.parse
import xml.etree.ElementTree

import object_servers
import storetest
import t4test
from branchtest import begin, end, start

ARN = "arn:aws:s3:::"
DATABASE = "object-store-s3.md", "## Permissions"
ONE_BRANCH = "object-store-s3.md", "### One branch"
CI_JOB = "branches.md", "## A copy of production for a CI job"


def policy(place, **names):
    """Returns the statements of the first policy below a heading of the guide, with the names of buckets and prefixes filled in."""
    page, heading = place
    text = pathlib.Path(t4test.SRC_DIR, "sql-like-docs", "guide", page).read_text().partition(f"\n{heading}\n")[2]
    block = re.search(r"^\{$.*?^\}$", text.partition("\n## ")[0], re.M | re.S)[0]
    return json.loads(re.sub(r"\b[A-Z][A-Z_]+\b", lambda word: names[word[0]], block))["Statement"]


def several(value):
    return value if isinstance(value, list) else [value]


def read_only(statements):
    return [s | {"Action": [action for action in several(s["Action"]) if action in ("s3:GetObject", "s3:ListBucket")]} for s in statements]


class User:
    def __init__(self, server, name, secret=None):
        self.server, self.name, self.secret = server, name, secret or "secret-of-" + name
        self.environment = dict(storetest.NOBODY, AWS_ENDPOINT_URL_S3=server.url, AWS_REGION="us-east-1",
                                AWS_ACCESS_KEY_ID=name, AWS_SECRET_ACCESS_KEY=self.secret)

    def run(self, *words, text=""):
        return end(begin(*words, environment=self.environment), text)

    def t4(self, url, *options):
        """Returns a server on an empty disk, which has not started."""
        return t4test.T4(["--object-store=" + url, "--bcrypt-cost=4", *options], self.environment)

    def start(self, url, *options):
        return start(self.t4(url, "--take-over-now", *options))

    def request(self, method, path, body=b"", conditions=None):
        """Sends a request to the S3 server without t4, and returns the status. A query must be in canonical form."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        scope, digest = now[:8] + "/us-east-1/s3/aws4_request", hashlib.sha256(body).hexdigest()
        headers = {"host": self.server.url.partition("://")[2], "x-amz-content-sha256": digest, "x-amz-date": now}
        canonical = "\n".join([method, *path.partition("?")[::2], *map(":".join, headers.items()), "", ";".join(headers), digest])
        key = ("AWS4" + self.secret).encode()
        for part in [*scope.split("/"), "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])]:
            key = object_servers.sign(key, part)
        headers["Authorization"] = f"AWS4-HMAC-SHA256 Credential={self.name}/{scope}, SignedHeaders={';'.join(headers)}, Signature={key.hex()}"
        with contextlib.closing(http.client.HTTPConnection(headers["host"], timeout=object_servers.SECONDS)) as connection:
            connection.request(method, path, body, headers | (conditions or {}))
            return connection.getresponse().status


class Amazon(object_servers.Amazon):
    """Like Amazon, and unlike versitygw, it tells only those who may list a key that it is missing."""

    def __init__(self):
        super().__init__()
        self.policies = {}
        self.refused = []  # (user, action, key)

    def grant(self, name, statements):
        user = User(self, name)
        self.secrets[name], self.policies[name] = user.secret, statements
        return user

    def allows(self, name, action, key):
        """The key of s3:ListBucket is the listing's prefix."""
        resource = ARN + ("bucket" if action == "s3:ListBucket" else "bucket/" + key)
        for statement in self.policies[name]:
            assert statement["Effect"] == "Allow"
            prefixes = statement["Condition"]["StringLike"]["s3:prefix"] if "Condition" in statement else "*"
            if (action in several(statement["Action"])
                    and any(fnmatch.fnmatchcase(resource, pattern) for pattern in several(statement["Resource"]))
                    and any(fnmatch.fnmatchcase(key, pattern) for pattern in several(prefixes))):
                return True
        return False

    def needs(self, h):
        key = urllib.parse.unquote(h.path.partition("?")[0])[len("/bucket/"):]
        if "delete" in h.query:
            return [("s3:DeleteObject", node.text) for node in xml.etree.ElementTree.fromstring(h.body).iterfind(".//{*}Key")]
        if not key:
            return [("s3:ListBucket", h.query.get("prefix", ""))]
        if h.command == "DELETE":
            return [("s3:DeleteObject", key)]
        if h.command in ("PUT", "POST"):
            return [("s3:PutObject", key)]
        return [("s3:GetObject", key)] + [("s3:ListBucket", key)] * (key not in self.objects)

    def bucket(self, h):
        name = h.headers["Authorization"].partition("Credential=")[2].split("/")[0]
        refused = [(name, *need) for need in self.needs(h) if not self.allows(name, *need)]
        self.refused += refused
        return h.refuse(403, "AccessDenied", "Access Denied") if refused else super().bucket(h)


class Versitygw(object_servers.Versitygw):
    """Its users have no policies of their own, so their statements go into those of the buckets."""

    def __init__(self, buckets, users):
        super().__init__()
        self.root = User(self, *self.keys)
        self.statements = {bucket: [] for bucket in buckets}
        accounts = {name: {"access": name, "secret": User(self, name).secret, "role": "user"} for name in users}
        pathlib.Path(self.directory, "users.json").write_text(json.dumps({"accessAccounts": accounts}))
        self.start()
        for bucket in buckets:
            assert self.root.request("PUT", "/" + bucket) == 200

    def argv(self):
        *first, backend, folder = super().argv()
        return [*first, "--iam-dir", self.directory, backend, folder]

    def grant(self, name, statements):
        for statement in statements:
            bucket = several(statement["Resource"])[0].removeprefix(ARN).partition("/")[0]
            self.statements[bucket].append(statement | {"Principal": {"AWS": [name]}})
            body = json.dumps({"Version": "2012-10-17", "Statement": self.statements[bucket]}).encode()
            assert self.root.request("PUT", f"/{bucket}?policy=", body) < 300, body
        return User(self, name)
