"""object_servers.py - servers for the s3:// tests: real ones, and a local mock of Amazon with
scripted faults.

Entry points: Versitygw, Moto, S3rver (made by regress/object-servers/build; real_server() returns
the best one available), Amazon (S3, STS and an instance's metadata in this process, with scripted
faults), Ceph (that mock with radosgw's habits).  object_tool is driven by Tool of gcs_servers.

Amazon records every request, and independently computes its signature from the bytes received.
rule() works as in gcs_servers.Google.

Threads: Amazon answers on threads of its own; everything else belongs to the caller.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import email.utils
import functools
import hashlib
import hmac
import http.server
import itertools
import os
import re
import socket
import ssl
import tempfile
import threading
import time
import types
import urllib.parse
import xml.etree.ElementTree
import zlib
from xml.sax.saxutils import escape

import gcs_servers
import t4test

SERVERS = gcs_servers.SERVERS
SECONDS = gcs_servers.SECONDS
UNSIGNED, CRC = "UNSIGNED-PAYLOAD", "x-amz-checksum-crc32"
REQUESTS = itertools.count(1)  # each response has its own ID
ID, SECRET = "testid", "test+secret/0123456789"


# ---- real servers ---------------------------------------------------------------------------

def has_attributes(folder: str | None) -> bool:
    """Before Linux 6.6, /dev/shm has no extended attributes."""
    with tempfile.TemporaryFile(dir=folder) as file:
        try:
            os.setxattr(file.fileno(), "user.t4", b"")
        except OSError:
            return False
    return True


class Versitygw(gcs_servers.Process):
    """An S3 gateway over files; buckets are the folders of self.files."""

    path = os.path.join(SERVERS, "versitygw")
    checks_signatures = True
    scheme = "http"

    def __init__(self, certificate=None, parent=None):
        super().__init__()
        # Its --sidecar would work on any file system, but can pair old content with a new ETag.
        self.files = tempfile.mkdtemp(prefix="t4test-s3-", dir=parent if has_attributes(parent) else "/var/tmp")
        self.certificate = certificate
        self.keys = (ID, SECRET)  # the accepted keys; a change applies at the next start
        self.scheme = "https" if certificate else "http"
        self.url = "%s://%s" % (self.scheme, self.address)

    def argv(self):
        tls = ["--cert", self.certificate[0], "--key", self.certificate[1]] \
            if self.certificate else []
        return ["env", "ROOT_ACCESS_KEY=" + self.keys[0], "ROOT_SECRET_KEY=" + self.keys[1],
                self.path, "--quiet", "--port", self.address] + tls + ["posix", self.files]

    def make_bucket(self, name):
        os.mkdir(os.path.join(self.files, name))

    def close(self):
        super().close()
        t4test.shutil.rmtree(self.files, ignore_errors=True)


class Moto(gcs_servers.Process):
    """S3 in memory.  It accepts any signature."""

    path = os.path.join(SERVERS, "moto", "bin", "moto_server")
    checks_signatures = False

    def __init__(self):
        super().__init__()
        self.url = "http://" + self.address

    def argv(self):
        return [self.path, "-H", "127.0.0.1", "-p", str(self.port)]

    def make_bucket(self, name):
        assert self.request("PUT", "/" + name) < 300


class S3rver(gcs_servers.Process):
    """An S3 server that ignores If-Match and If-None-Match."""

    path = os.path.join(SERVERS, "s3rver", "node_modules", ".bin", "s3rver")

    def __init__(self):
        super().__init__()
        self.url = "http://" + self.address

    def argv(self):
        return [self.path, "-d", self.directory, "-a", "127.0.0.1", "-p", str(self.port),
                "--silent", "--no-vhost-buckets", "--configure-bucket", "bucket"]


def real_server():
    """Returns an unstarted Versitygw, else a Moto, or None if neither was built."""
    for kind in (Versitygw, Moto):
        if os.path.exists(kind.path):
            return kind()
    return None


# ---- an Amazon that can be told to misbehave ------------------------------------------------

@functools.lru_cache(maxsize=64)
def digest(kind, body):
    """Tests send the same large parts again and again, and comparing them is cheaper than hashing."""
    return hashlib.new(kind, body).digest()


def sign(key, text):
    return hmac.new(key, text.encode(), hashlib.sha256).digest()


def wrong_signature(request, secrets, service="s3"):
    """Returns S3's error code if the request's signature is wrong, else None."""
    match = re.fullmatch(
        r"AWS4-HMAC-SHA256 Credential=([^/]+)/(\d{8})/([^/]+)/%s/aws4_request, "
        r"SignedHeaders=([a-z0-9;-]+), Signature=([0-9a-f]{64})" % service,
        request.headers.get("Authorization", ""))
    if not match:
        return "AccessDenied"
    name, day, region, signed, signature = match.groups()
    if name not in secrets:
        return "InvalidAccessKeyId"
    if request.headers.get("x-amz-content-sha256") not in (digest("sha256", request.body).hex(), UNSIGNED):
        return "XAmzContentSHA256Mismatch"
    must = [n.lower() for n in request.headers if n.lower().startswith(("x-amz-", "if-")) or
            n.lower() in ("host", "range", "content-md5")]
    if sorted(must) != signed.split(";"):
        return "AccessDenied"
    path, _, query = request.path.partition("?")
    canonical = "\n".join(
        [request.command, path, "&".join(sorted(query.split("&"))) if query else ""] +
        ["%s:%s" % (n, " ".join(request.headers[n].split())) for n in signed.split(";")] +
        ["", signed, request.headers["x-amz-content-sha256"]])
    scope = "%s/%s/%s/aws4_request" % (day, region, service)
    text = "\n".join(["AWS4-HMAC-SHA256", request.headers["x-amz-date"], scope,
                      hashlib.sha256(canonical.encode()).hexdigest()])
    key = ("AWS4" + secrets[name]).encode()
    for part in (day, region, service, "aws4_request"):
        key = sign(key, part)
    if sign(key, text).hex() != signature:
        return "SignatureDoesNotMatch"
    return None


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1

    def log_message(self, *words):
        pass

    def version_string(self):
        return self.server.amazon.name

    def handle(self):
        try:
            super().handle()
        except OSError:
            pass

    def date_time_string(self, timestamp=None):
        return email.utils.formatdate(time.time() + self.server.amazon.clock_ahead, usegmt=True)

    def _any(self):
        amazon = self.server.amazon
        self.query = dict(urllib.parse.parse_qsl(self.path.partition("?")[2],
                                                 keep_blank_values=True))
        self.body = t4test.request_body(self)
        with amazon.lock:
            amazon.requests.append(types.SimpleNamespace(
                command=self.command, path=self.path, query=self.query, headers=self.headers,
                body=self.body))
            action = amazon.take_rule("%s %s" % (self.command, self.path))
        if action is None or not action(self):
            amazon.serve(self)

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = _any

    def answer(self, status, body=b"", headers=(), length=None):
        if isinstance(body, str):
            body = body.encode()
        self.send_response(status)
        self.send_header("x-amz-request-id", self.server.amazon.request_id % next(REQUESTS))
        for name, value in headers:
            self.send_header(name, value)
        # An explicit length is a deliberate lie: the connection closes at the end of the body.
        self.send_header("Content-Length", str(len(body) if length is None else length))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)
        self.wfile.flush()
        return self.hang_up() if length is not None and self.command != "HEAD" else True

    def refuse(self, status, code, message="", more="", headers=()):
        return self.answer(status, "<?xml version=\"1.0\"?><Error><Code>%s</Code><Message>%s"
                           "</Message>%s</Error>" % (escape(code), escape(message), more),
                           headers)

    def hang_up(self):
        self.wfile.flush()
        self.close_connection = True
        try:
            self.connection.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass
        return True


class Amazon:
    """Serves the bucket "bucket" in path style, STS at /sts, instance metadata at /latest, and
    container credentials at /container (to callers that present container_token)."""

    name, request_id = "test", "R%d"

    def __init__(self, certificate=None):
        self.lock = threading.Lock()
        self.requests, self.rules, self.objects = [], [], {}
        self.secrets = {ID: SECRET}  # by access key id
        self.tokens = {}             # required session tokens, by access key id
        self.given = 0               # temporary credentials issued
        self.life = 3600             # their lifetime, in seconds
        self.container_token = "container/token"
        self.roles = {}              # "arn": access key id that may assume it
        self.locked = False          # Object Lock's default retention: puts need a checksum
        self.checks_crc = False      # False: ignore a put's CRC, as some servers do
        self.encryption = {}         # headers that a policy demands of every put
        self.clock_ahead = 0
        self.modified = 784111777    # of every object, in a GET or a HEAD
        self.conditions = True       # False: ignore them, as some servers do
        self.quote = '"%s"'          # how ETags are written
        self.if_match = lambda header: header  # how If-Match is read; None: it is ignored
        self.if_none_match = True    # False: ignore this condition
        self.match_creates = False   # If-Match creates an absent object, as in MinIO
        self.versioning = None       # "Enabled" or "Suspended"
        self.limits_writes = False   # one change a second to a name, as in R2
        self.changed, self.throttled = {}, []  # when each key last changed; (method, key) of each 429
        self.listed_times = {}       # by key, for objects of another age
        self.page = 1000             # maximum keys per page
        self.is_listed = lambda key: True
        self.server = gcs_servers.MockServer(("127.0.0.1", 0), Handler)
        self.server.amazon = self
        scheme = "http"
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
            scheme = "https"
        self.url = "%s://127.0.0.1:%d" % (scheme, self.server.server_address[1])
        self.thread = threading.Thread(target=self.server.serve_forever, args=(0.05,),
                                       daemon=True)
        self.thread.start()

    # -- scripts

    def rule(self, match, action, times=1):
        with self.lock:
            self.rules.append([match, action, times])

    def take_rule(self, line):
        for rule in self.rules:
            if rule[2] > 0 and rule[0] in line:
                rule[2] -= 1
                return rule[1]
        return None

    def clear(self):
        with self.lock:
            self.rules.clear()
            self.requests.clear()

    def count(self, match):
        with self.lock:
            return sum(match in "%s %s" % (r.command, r.path) for r in self.requests)

    def status(self, status, code="", message="", more="", headers=()):
        if not code:
            return lambda h: h.answer(status, b"", headers)
        return lambda h: h.refuse(status, code, message, more, headers)

    def raw(self, status, body=b"", headers=(), length=None):
        return lambda h: h.answer(status, body, headers, length)

    def cut(self):
        return lambda h: h.hang_up()

    def apply_and_cut(self):
        def action(handler):
            handler.answer = lambda *words, **more: True
            self.serve(handler)
            return handler.hang_up()
        return action

    def stall(self, until):
        def action(handler):
            until.wait(2 * SECONDS)  # a client that ignores its deadline fails the test first
            return handler.hang_up()
        return action

    # -- the services

    def serve(self, h):
        if h.path.startswith("/sts"):
            return self.sts(h)
        if h.path.startswith("/container"):
            return self.container(h)
        if h.path.startswith("/latest/"):
            return self.metadata(h)
        with self.lock:
            wrong = wrong_signature(h, self.secrets)
            name = h.headers.get("Authorization", "").partition("Credential=")[2].split("/")[0]
            if wrong is None and h.headers.get("x-amz-security-token") != self.tokens.get(name):
                wrong = "InvalidToken"
            if wrong is not None:
                return h.refuse(403, wrong, "not so")
            return self.bucket(h)

    def give(self):
        """Issues temporary credentials: id, secret, token and expiry."""
        with self.lock:
            self.given += 1
            name = "TEMP%d" % self.given
            self.secrets[name] = "temporary/secret%d" % self.given
            self.tokens[name] = "temporary/token+%d==" % self.given
            end = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + self.life))
            return name, self.secrets[name], self.tokens[name], end

    def credentials(self):
        """Credentials in the form that containers and instances get."""
        return ('{"Code":"Success","Type":"AWS-HMAC","AccessKeyId":"%s","SecretAccessKey":"%s",'
                '"Token":"%s","Expiration":"%s"}' % self.give())

    def container(self, h):
        if h.headers.get("Authorization") != self.container_token:
            return h.answer(403, '{"code":"AccessDeniedException","message":"not %s"}'
                            % h.headers.get("Authorization"))
        return h.answer(200, self.credentials())

    def assume_role(self, h, form):
        name = h.headers.get("Authorization", "").partition("Credential=")[2].split("/")[0]
        wrong = wrong_signature(h, self.secrets, "sts")
        if wrong is None and h.headers.get("x-amz-security-token") != self.tokens.get(name):
            wrong = "InvalidClientTokenId"
        if wrong is None and self.roles.get(form.get("RoleArn")) not in (name, "anybody"):
            wrong = "AccessDenied"
        if wrong is not None:
            return h.answer(403, "<ErrorResponse><Error><Type>Sender</Type><Code>%s</Code><Message>"
                            "%s is not authorized</Message></Error></ErrorResponse>" % (wrong, name))
        return self.role(h, "AssumeRole")

    def role(self, h, action):
        return h.answer(
            200, "<%sResponse xmlns=\"https://sts.amazonaws.com/doc/\"><%sResult><Credentials>"
            "<AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey><SessionToken>%s"
            "</SessionToken><Expiration>%s</Expiration></Credentials></%sResult></%sResponse>"
            % ((action, action) + self.give() + (action, action)))

    def sts(self, h):
        form = dict(urllib.parse.parse_qsl(h.body.decode()))
        if form.get("Action") == "AssumeRole":
            return self.assume_role(h, form)
        if form.get("WebIdentityToken") != "identity+token" or form.get("RoleArn") != "arn:role":
            return h.answer(403, "<ErrorResponse><Error><Type>Sender</Type><Code>AccessDenied"
                            "</Code><Message>%s</Message></Error></ErrorResponse>"
                            % escape(form.get("WebIdentityToken", "")))
        return self.role(h, "AssumeRoleWithWebIdentity")

    def metadata(self, h):
        if h.command == "PUT" and h.path == "/latest/api/token":
            if not h.headers.get("X-aws-ec2-metadata-token-ttl-seconds"):
                return h.answer(400)
            return h.answer(200, b"metadata-session")
        if h.headers.get("X-aws-ec2-metadata-token") != "metadata-session":
            return h.answer(401)
        base = "/latest/meta-data/iam/security-credentials/"
        if h.path == base:
            return h.answer(200, b"the role")
        if h.path == base + "the%20role":
            return h.answer(200, self.credentials())
        return h.answer(404)

    def bucket(self, h):
        path = urllib.parse.unquote(h.path.partition("?")[0])
        if path != "/bucket" and not path.startswith("/bucket/"):
            return h.refuse(404, "NoSuchBucket", "The specified bucket does not exist.")
        key = path[len("/bucket/"):]
        wrong = self.forbidden(h) if key else None
        if wrong is not None:
            return h.refuse(*wrong)
        if not key:
            return self.remove_many(h) if "delete" in h.query else self.listing(h)
        if self.limits_writes and h.command in ("PUT", "DELETE") and key in self.changed and time.monotonic() < self.changed[key] + 1:
            self.throttled.append((h.command, key))
            return h.refuse(429, "TooManyRequests", "Reduce your request rate for the same object.")
        if h.command == "PUT":
            return self.store(h, key, h.body)
        if h.command == "DELETE":
            self.objects.pop(key, None)
            self.changed[key] = time.monotonic()
            return h.answer(204, b"", self.version(h))
        if key not in self.objects:
            return h.refuse(404, "NoSuchKey", "The specified key does not exist.")
        return self.fetch(h, self.objects[key])

    def forbidden(self, h):
        """Returns (status, code, message) if the bucket's rules refuse the request."""
        begins = h.command == "PUT"
        for name, value in self.encryption.items():
            if begins and h.headers.get(name) != value:
                return 403, "AccessDenied", "Access Denied"
        if h.command != "PUT":
            return None
        if self.checks_crc and CRC in h.headers:
            is_right = base64.b64decode(h.headers[CRC]) == zlib.crc32(h.body).to_bytes(4, "big")
            return None if is_right else (400, "BadDigest", "The CRC32 you specified did not match")
        if h.headers.get("Content-MD5") is None:
            if not self.locked:
                return None
            return (400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required "
                    "for Put Object requests with Object Lock parameters")
        if base64.b64decode(h.headers["Content-MD5"]) != digest("md5", h.body):
            return 400, "BadDigest", "The Content-MD5 you specified did not match"
        return None

    def version(self, h):
        """While versioning is suspended, only the marker of a delete has an id."""
        if self.versioning == "Enabled":
            return [("x-amz-version-id", "V%d" % next(REQUESTS))]
        return [("x-amz-version-id", "null")] if self.versioning and h.command == "DELETE" else []

    def tag(self, body):
        return self.quote % digest("md5", body).hex()

    def lost(self, h, key):
        """Returns (status, code) if the put's condition fails."""
        old, wanted = self.objects.get(key), h.headers.get("If-Match")
        wanted = wanted and self.if_match(wanted)
        if self.conditions and wanted is not None and old is None:
            return None if self.match_creates else (404, "NoSuchKey")
        if self.conditions and ((wanted is not None and wanted != self.tag(old)) or
                                (self.if_none_match and h.headers.get("If-None-Match") and old is not None)):
            return 412, "PreconditionFailed"
        return None

    def check_first(self):
        """Makes puts check their condition and write a moment later, ignoring writes in between."""
        def action(h):
            key = urllib.parse.unquote(h.path.partition("?")[0])[len("/bucket/"):]
            with self.lock:
                lost = self.lost(h, key)
            if lost:
                return h.refuse(*lost)
            time.sleep(0.25)
            with self.lock:
                self.objects[key] = h.body
            return h.answer(200, b"", [("ETag", self.tag(h.body))])
        return action

    def store(self, h, key, body):
        lost = self.lost(h, key)
        if lost:
            return h.refuse(*lost)
        self.objects[key], self.changed[key] = body, time.monotonic()
        confirmed = [(CRC, h.headers[CRC])] if self.checks_crc and CRC in h.headers else []
        return h.answer(200, b"", [("ETag", self.tag(body))] + confirmed + self.version(h))

    def fetch(self, h, body):
        headers = [("ETag", self.tag(body)), ("Last-Modified", email.utils.formatdate(self.modified, usegmt=True))]
        match = re.fullmatch(r"bytes=(\d+)-(\d*)", h.headers.get("Range", ""))
        if not match:
            return h.answer(200, body, headers)
        first, last = int(match[1]), min(int(match[2] or len(body) - 1), len(body) - 1)
        if first >= len(body):
            return h.refuse(416, "InvalidRange", "not there")
        return h.answer(206, body[first:last + 1], headers + [
            ("Content-Range", "bytes %d-%d/%d" % (first, last, len(body)))])

    def remove_many(self, h):
        tree = xml.etree.ElementTree.fromstring(h.body)
        for node in tree.iter("{http://s3.amazonaws.com/doc/2006-03-01/}Key"):
            self.objects.pop(node.text, None)
        return h.answer(200, "<DeleteResult></DeleteResult>")

    def listing(self, h):
        def shown(text):
            return urllib.parse.quote_plus(text, safe="/") \
                if h.query.get("encoding-type") == "url" else escape(text)

        keys = sorted((k for k in self.objects if k.startswith(h.query.get("prefix", ""))),
                      key=str.encode)
        after = h.query.get("continuation-token", h.query.get("start-after", ""))
        keys = [k for k in keys if k.encode() > after.encode() and self.is_listed(k)]
        most = min(self.page, int(h.query.get("max-keys", 1000)))
        more = len(keys) > most
        text = "".join("<Contents><Key>%s</Key><LastModified>%s"
                       "</LastModified><ETag>%s</ETag><Size>%d</Size></Contents>" % (
                           shown(k), self.listed_times.get(k, "2009-10-12T17:50:30.500Z"),
                           escape(self.tag(self.objects[k])), len(self.objects[k]))
                       for k in keys[:most])
        return h.answer(200, "<?xml version=\"1.0\"?><ListBucketResult "
                        "xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><IsTruncated>%s"
                        "</IsTruncated>%s%s%s</ListBucketResult>" % (
                            str(more).lower(), text,
                            "<EncodingType>url</EncodingType>"
                            if h.query.get("encoding-type") == "url" else "",
                            "<NextContinuationToken>%s</NextContinuationToken>"
                            % escape(keys[most - 1]) if more else ""))

    def close(self):
        self.server.shutdown()
        self.server.server_close()
        self.thread.join()

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()


class Ceph(Amazon):
    """radosgw 18 or 20, as `make check-stores` finds them.

    In a versioned bucket, release 20 also lets two writers win at once.  This mock does not, so that t4 cannot rely on its duels.
    """

    request_id = "tx%021x-006b4313f9-4113-default"

    def __init__(self, release):
        super().__init__()
        self.release = release
        self.name = "Ceph Object Gateway (tentacle)" if release == 20 else "proxy"
        self.if_match = lambda header: '"%s"' % (header.strip('"') if release == 20 else header)

    def lost(self, h, key):
        if self.release == 18 and self.versioning == "Enabled":  # it looks at the new version, which does not exist yet
            return (412, "PreconditionFailed") if "If-Match" in h.headers else None
        return super().lost(h, key)
