#!/usr/bin/env python3
"""310_s3.t - s3://: the object store on Amazon S3 and compatible services.

Against versitygw (or moto): `t4 plugin check`, a listing of 10,000 keys, large objects,
wrong secrets and buckets, a private certificate, and a server that dies during a put. The
start-up probe must refuse servers that ignore conditions.

Against a local mock of Amazon: complete signatures, the result of each failure for puts and
reads, puts sent only once, untrusted responses, bucket policies for puts, and no secret in any
output. For credentials, see 312_s3_credentials.t.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import gcs_servers  # noqa: E402
import object_servers as servers  # noqa: E402
import t4test  # noqa: E402
from s3test import PRINTED, TAP, Tool, expect, leaked, opened, settings, words  # noqa: E402

MIB = 1024 * 1024


# ---- real servers ---------------------------------------------------------------------------

def kit(server):
    check = [t4test.T4.binary, "plugin", "check", "--allow-refused-keys", "s3://bucket"]
    for setting in settings(server):
        check += ["--set", setting]
    result = subprocess.run(check, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    PRINTED.append(result.stdout)
    lines = result.stdout.splitlines()
    TAP.ok(result.returncode == 0 and len(lines) > 200 and lines[-1].endswith("safe for a cluster."), "t4 plugin check passes",
           *[line for n, line in enumerate(lines)
             if "not ok" in line or (n and "not ok" in lines[n - 1])] + lines[-3:])


def many_keys(server, tool):
    names = ["many/%02d/key %d" % (n % 7, n * 7919 % 10000) for n in range(10000)]
    uploaded = names
    if isinstance(server, servers.Versitygw):  # it serves plain files, which are much cheaper to make
        uploaded = names[:200]
        for name in names[200:]:
            path = pathlib.Path(server.files, "bucket/prefix", name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
    half = [subprocess.Popen([Tool.path, "s3://bucket/prefix"] + settings(server),
                             stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) for _ in range(2)]
    for n, writer in enumerate(half):
        writer.stdin.write("".join("put any %s 3 0\n" % name.replace(" ", "%20")
                                   for name in uploaded[n::2]).encode())
        writer.stdin.close()
    TAP.equal([writer.wait() for writer in half], [0, 0], "two processes write objects")
    expect(tool, "list many/ - 20000", "OK", "10,000 keys are listed", "count=10000")
    TAP.ok([line.split()[0] for line in tool.listed] ==
           [name.replace(" ", "%20") for name in sorted(names)], "all of them, in order")
    expect(tool, "list many/ many/03/key%207000 3", "OK", "a part of them", "count=3")
    TAP.equal([line.split()[0] for line in tool.listed],
              [n.replace(" ", "%20") for n in sorted(names) if n > "many/03/key 7000"][:3],
              "strictly after the key given, at most three")


def large_body(server, tool):
    made = expect(tool, "put absent large %d 1" % (70 * MIB), "OK", "a put of 70 MiB",
                  "length=%d" % (70 * MIB))
    tag = words(made)["tag"]
    TAP.equal(words(tool.run("head large"))["tag"], tag, "its tag is that of the object")
    for offset, length in ((16 * MIB - 50, 100), (64 * MIB - 1, 2), (70 * MIB - 10, 10)):
        TAP.equal(words(tool.run("get large %d %d" % (offset, length))).get("sum"),
                  words(tool.run("sum %d 1 %d %d" % (70 * MIB, offset, length)))["sum"],
                  "the bytes at %d" % offset)
    expect(tool, "put absent large %d 2" % (65 * MIB), "PRECONDITION",
           "create-if-absent of a large body loses")
    expect(tool, 'put match:"stale" large %d 2' % (65 * MIB), "PRECONDITION", "if-match of a large body loses")
    expect(tool, "put match:%s large %d 3" % (tag, 65 * MIB), "OK", "and wins",
           "length=%d" % (65 * MIB))


def real(server):
    kit(server)
    with Tool("s3://bucket/prefix/", settings(server)) as tool:
        expect(tool, "probe -", "OK", "the probe accepts the server")
        many_keys(server, tool)
        large_body(server, tool)
    with Tool("s3://nobody-has-this", settings(server)) as tool:
        for command in ("put any a 1 1", "put absent a 1 1", "head a", "get a 0 end",
                        "list - - 10", "remove a b"):
            expect(tool, command, "INVALID", "no such bucket: " + command.split()[0],
                   "NoSuchBucket", "create the bucket nobody-has-this")
    if server.checks_signatures:
        with Tool("s3://bucket", settings(server, "wr0ng/secret")) as tool:
            for command in ("put absent a 1 1", "head a", "list - - 10"):
                expect(tool, command, "DENIED", "a wrong secret: " + command.split()[0],
                       "SignatureDoesNotMatch", "secret access key does not match")
        with Tool("s3://bucket", ["s3.endpoint=" + server.url, "s3.access_key_id=stranger",
                                  "s3.secret_access_key=" + servers.SECRET]) as tool:
            expect(tool, "put absent a 1 1", "DENIED", "a wrong access key id",
                   "does not know this access key id")
    with Tool("s3://bucket", settings(server)) as tool:
        expect(tool, "put absent before-the-end 1 1", "OK", "a put before the server dies")
        server.pause()
        tool.send("put absent in-the-end %d 1" % (32 * MIB))
        deadline = time.monotonic() + servers.SECONDS
        while server.unread_bytes() == 0 and time.monotonic() < deadline:
            time.sleep(0.01)
        server.kill()
        TAP.equal(tool.wait().split(" ", 1)[0], "UNKNOWN",
                  "a put whose server dies in the middle of it is UNKNOWN")
        expect(tool, "put absent late 1 1", "UNAVAILABLE", "a put to no server is not carried out",
               "check s3.endpoint")
        expect(tool, "get before-the-end 0 end", "UNAVAILABLE", "a get from no server")
        expect(tool, "remove a", "UNAVAILABLE", "a remove at no server")


def own_certificate():
    with tempfile.TemporaryDirectory(prefix="t4test-") as folder:
        pair = gcs_servers.certificate(folder)
        if os.path.exists(servers.Versitygw.path):
            server = servers.Versitygw(pair).start()
            server.make_bucket("bucket")
        else:
            server = servers.Amazon(pair)
        with server:
            with Tool("s3://bucket", settings(server)) as tool:
                expect(tool, "put any a 1 1", "UNAVAILABLE",
                       "a certificate that nobody vouches for", "s3.ca_bundle")
            with Tool("s3://bucket", settings(server, servers.SECRET,
                                              "s3.ca_bundle=" + pair[0])) as tool:
                expect(tool, "put any a 1 1", "OK", "s3.ca_bundle vouches for it")
            with Tool("s3://bucket", settings(server), {"AWS_CA_BUNDLE": pair[0]}) as tool:
                expect(tool, "head a", "OK", "so does AWS_CA_BUNDLE")
            opened("s3://bucket", settings(server) + ["s3.ca_bundle=/nonexistent"], {},
                   "a bundle that is not there", "cannot read the CA bundle /nonexistent")


def large_bodies():
    def checksums(*sizes):
        amazon.clear()
        assert all(tool.status("put any a %d 1" % size) == "OK" for size in sizes)
        return ["Content-MD5" in request.headers for request in amazon.requests]

    with tempfile.TemporaryDirectory(prefix="t4test-") as folder:
        pair = gcs_servers.certificate(folder)
        with servers.Amazon(pair) as amazon, Tool("s3://bucket", settings(amazon), {"AWS_CA_BUNDLE": pair[0]}) as tool:
            TAP.equal(checksums(1, 50000), [True, False], "over TLS, a large put spares the time for MD5")
            amazon.locked = True
            TAP.equal(checksums(50000, 50000), [False, True, True], "unless the bucket demands it")
            amazon.locked = False
            unsigned_bodies(amazon, {"AWS_CA_BUNDLE": pair[0]})


def unsigned_bodies(amazon, environment):
    def puts(count, then=None):
        """Lists each request's protection and each put's status. `then` answers the second put."""
        seen = []
        with Tool("s3://bucket", settings(amazon), environment) as tool:
            for i in range(count):
                amazon.clear()
                if then and i == 1:
                    amazon.rule("PUT", then)
                status = tool.status("put any a 50000 1")
                seen += ["crc" * (servers.CRC in request.headers) +
                         "+sha" * (request.headers["x-amz-content-sha256"] != servers.UNSIGNED)
                         for request in amazon.requests] + [status]
        return " ".join(seen)

    TAP.equal(puts(2), "crc+sha OK +sha OK", "a store that ignores the CRC never gets an unsigned body")
    amazon.checks_crc = True
    TAP.equal(puts(3), "crc+sha OK crc OK crc OK", "once a store has confirmed a CRC, that replaces the SHA-256")
    for status, code in ((403, "AccessDenied"), (400, "InvalidArgument"), (501, "NotImplemented")):
        TAP.equal(puts(3, amazon.status(status, code)), "crc+sha OK crc +sha OK +sha OK",
                  "after %s the put succeeds with a signed body, and later bodies are signed" % code)
    for what, action in (("a lost answer", amazon.cut()), ("a damaged body", amazon.status(400, "BadDigest"))):
        TAP.equal(puts(3, action), "crc+sha OK crc UNKNOWN +sha OK",
                  "after %s the plugin does not repeat the put, and the next body is signed" % what)


def ignoring_bare_tags(header):
    return header if '"' in header else None


def refusing_quotes_and_ignoring_the_rest(header):
    return ignoring_bare_tags(header) and "never"


BARE = ["s3.bare_etags=true"]
AMAZON, CEPH_18, CEPH_20 = servers.Amazon, lambda: servers.Ceph(18), lambda: servers.Ceph(20)
VERSIONING = "UNSUPPORTED", "versioning is enabled or suspended", "never had versioning"
# The service, its mock, its habits, our settings, the probe's status, and parts of its message.
HABITS = (
    ("Garage, which ignores conditions", AMAZON, {"conditions": False}, [], "UNSUPPORTED",
     "does not honour conditions", "succeeded twice", "overwrite each other's data"),
    ("an old MinIO", AMAZON, {"match_creates": True}, [], "UNSUPPORTED",
     "succeeded on an object that does not exist", "bring back a lock"),
    ("Ceph 18, which wants bare tags", CEPH_18, {}, [], "OK"),
    ("the same, with the setting for that", CEPH_18, {}, BARE, "OK"),
    ("Ceph 20", CEPH_20, {}, [], "OK"),
    ("a versioned bucket of Ceph 18", CEPH_18, {"versioning": "Enabled"}, [], *VERSIONING),
    ("a versioned bucket of Ceph 20", CEPH_20, {"versioning": "Enabled"}, [], *VERSIONING),
    ("the same, with other request ids", CEPH_20, {"versioning": "Enabled", "request_id": "R%d"}, [], *VERSIONING),
    ("the same, once versioning is suspended", CEPH_20, {"versioning": "Suspended"}, [], *VERSIONING),
    ("a versioned bucket of Amazon", AMAZON, {"versioning": "Enabled"}, [], "OK"),
    ("a service that ignores bare tags", AMAZON, {"if_match": ignoring_bare_tags}, BARE, "UNSUPPORTED", "stale tag succeeded"),
    ("one that also refuses quotes", AMAZON, {"if_match": refusing_quotes_and_ignoring_the_rest}, [], "UNSUPPORTED", "stale tag succeeded"),
    ("one where a bare tag creates objects", CEPH_18, {"match_creates": True}, [], "UNSUPPORTED", "does not exist"),
    ("a service that needs the quotes", AMAZON, {}, BARE, "UNSUPPORTED", "remove s3.bare_etags"),
)


def careless():
    for name, service, habits, more, status, *message in HABITS:
        with service() as amazon, Tool("s3://bucket/x", settings(amazon) + more) as tool:
            vars(amazon).update(habits)
            expect(tool, "probe -", status, "the probe of " + name, *message)
            assert amazon.objects == {}, amazon.objects
    with servers.Amazon() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
        amazon.rule("PUT", amazon.status(501, "NotImplemented"), 1 << 30)
        expect(tool, "probe -", "UNSUPPORTED", "the probe of Backblaze B2", "lacks conditional writes")
    if os.path.exists(servers.S3rver.path):
        with servers.S3rver().start() as server:
            with Tool("s3://bucket", ["s3.endpoint=" + server.url, "s3.access_key_id=S3RVER",
                                      "s3.secret_access_key=S3RVER"]) as tool:
                expect(tool, "probe -", "UNSUPPORTED", "s3rver is refused",
                       "does not honour conditions")


def tags_without_a_probe():
    """Most commands do not probe the store before they write."""
    @contextlib.contextmanager
    def replacing(service, **habits):
        with service() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
            vars(amazon).update(habits)
            stale, current = (words(tool.run("put any k 10 %d" % seed))["tag"] for seed in (1, 2))
            amazon.clear()
            yield amazon, tool, "put match:%s k 10 3" % stale, "put match:%s k 10 4" % current

    with replacing(CEPH_18) as (ceph, tool, stale, current):
        TAP.equal([tool.status(put) for put in (stale, current, stale, current)], ["PRECONDITION", "OK", "PRECONDITION", "PRECONDITION"],
                  "a process finds out by itself that the store wants bare tags")
        TAP.equal(([request.command for request in ceph.requests[-3:]], list(ceph.objects)), (["PUT"] * 3, ["k"]), "it does that once, and cleans up")
    with replacing(AMAZON) as (amazon, tool, stale, current):
        TAP.equal(([tool.status(put) for put in (stale, current, stale)], [request.command for request in amazon.requests]),
                  (["PRECONDITION", "OK", "PRECONDITION"], ["PUT", "HEAD", "PUT", "PUT"]), "elsewhere, that costs a HEAD until a tag is accepted")
    with replacing(AMAZON, if_match=refusing_quotes_and_ignoring_the_rest) as (amazon, tool, stale, current):
        before = dict(amazon.objects)
        TAP.equal((tool.status(current), tool.status(stale), amazon.objects), ("UNSUPPORTED", "PRECONDITION", before),
                  "a bare tag that the store ignores is never used")
    with replacing(AMAZON, if_match=ignoring_bare_tags) as (amazon, tool, stale, current):
        before = dict(amazon.objects)
        amazon.rule("HEAD", amazon.raw(200, b"", [("ETag", stale.split()[1].removeprefix("match:"))]))
        TAP.equal((tool.status(stale), amazon.objects), ("PRECONDITION", before), "nor if a stale read makes a refusal look wrong")
    with replacing(CEPH_18) as (ceph, tool, stale, current):
        ceph.rule("PUT /bucket/probe/", ceph.status(500, "InternalError"), 1 << 30)
        TAP.equal(tool.status(current), "UNAVAILABLE", "if the probe fails, the put is neither lost nor in doubt")
        ceph.clear()
        TAP.equal(tool.status(current), "OK", "and the next one tries again")


def one_write_a_second():
    def both_win(h):
        """Lets both writers of a duel for If-Match pass, once the limit allows a write."""
        key = h.path.removeprefix("/bucket/")
        return "If-Match" in h.headers and time.monotonic() >= amazon.changed[key] + 1 and h.answer(200, b"", [("ETag", '"both"')])

    with servers.Amazon() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
        amazon.limits_writes = True
        old, recent = "2009-10-11T17:00:00.000Z", "2009-10-11T18:00:00.000Z"
        amazon.listed_times = {"probe/race-left": old, "probe/member-left": old, "probe/probe-of-another": recent, "probe/scrub": old}
        amazon.objects = dict.fromkeys(amazon.listed_times, b"")
        expect(tool, "probe probe/", "OK", "the probe of a store that takes one write a second to a name")
        TAP.equal(sorted(amazon.objects), ["probe/probe-of-another", "probe/scrub"], "it deletes its objects, and what tests have left over a day ago")
        checks = [key for _, key in amazon.throttled if "/probe-" in key]
        TAP.ok(checks and len(set(checks)) == len(checks), "after a refusal, a check keeps to the limit", *amazon.throttled)
    with servers.Amazon() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
        amazon.limits_writes = True
        amazon.rule("PUT /bucket/race-", both_win, 1 << 30)
        expect(tool, "probe -", "UNSUPPORTED", "the limit does not hide that two writers can win", "(If-Match) succeeded for several writers")


def slow_losers(late_winner):
    """SeaweedFS makes a race's losers wait.  Here they wait until every race has begun."""
    seen, all_begun = set(), threading.Event()

    def queue(h):
        race = h.path, "If-Match" in h.headers
        with amazon.lock:
            is_first = race not in seen
            seen.add(race)
            if len(seen) == 24:
                all_begun.set()
        if is_first:
            return False
        in_time.append(all_begun.wait(servers.SECONDS / 2))
        return late_winner and h.answer(200, b"", [("ETag", '"late"')])

    in_time = []
    with servers.Amazon() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
        amazon.rule("PUT /bucket/race-", queue, 1 << 30)
        if late_winner:
            expect(tool, "probe -", "UNSUPPORTED", "a second winner counts, however late", "several writers at once")
        else:
            expect(tool, "probe -", "OK", "a server with slow losers is accepted")
            TAP.equal(in_time, [True] * 24, "no race waits for the loser of another")
        TAP.equal(amazon.objects, {}, "no late writer leaves an object behind")


# ---- what failures mean ---------------------------------------------------------------------

# status, code, the result of a put, the result of a get, and part of the message
MEANING = (
    (400, "ExpiredToken", "DENIED", "DENIED", "has expired"),
    (400, "InvalidToken", "DENIED", "DENIED", "session token"),
    (400, "RequestTimeout", "UNKNOWN", "UNAVAILABLE", ""),
    (400, "EntityTooLarge", "INVALID", "INVALID", ""),
    (403, "AccessDenied", "DENIED", "DENIED", "need the permission s3:"),
    (403, "SignatureDoesNotMatch", "DENIED", "DENIED", "secret access key"),
    (403, "InvalidAccessKeyId", "DENIED", "DENIED", "access key id"),
    (403, "QuotaExceeded", "NOSPACE", "NOSPACE", "quota"),
    (403, "", "DENIED", "DENIED", "HTTP 403"),
    (404, "NoSuchBucket", "INVALID", "INVALID", "create the bucket"),
    (404, "", "UNKNOWN", "UNAVAILABLE", "not from an S3 store"),
    (405, "MethodNotAllowed", "UNSUPPORTED", "UNSUPPORTED", ""),
    (408, "", "UNKNOWN", "UNAVAILABLE", ""),
    (409, "ConditionalRequestConflict", "UNKNOWN", "UNAVAILABLE", ""),
    (409, "OperationAborted", "UNKNOWN", "UNAVAILABLE", ""),
    (409, "", "UNKNOWN", "UNAVAILABLE", ""),
    (429, "", "BUSY", "BUSY", ""),
    (500, "InternalError", "UNKNOWN", "UNAVAILABLE", ""),
    (500, "AccessDenied", "UNKNOWN", "UNAVAILABLE", ""),
    (500, "PreconditionFailed", "UNKNOWN", "UNAVAILABLE", ""),
    (501, "NotImplemented", "UNSUPPORTED", "UNSUPPORTED", "lacks"),
    (502, "", "UNKNOWN", "UNAVAILABLE", ""),
    (503, "SlowDown", "BUSY", "BUSY", "fewer requests"),
    (503, "ServiceUnavailable", "UNKNOWN", "UNAVAILABLE", ""),
    (503, "", "UNKNOWN", "UNAVAILABLE", ""),
    (504, "", "UNKNOWN", "UNAVAILABLE", ""),
)


def meanings():
    with servers.Amazon() as amazon, Tool("s3://bucket/p", settings(amazon)) as tool:
        tool.run("put any there 10 1")
        for status, code, put, get, word in MEANING:
            what = "%d %s" % (status, code)
            for command, want in (("put absent new 10 1", put), ('put match:"x" there 10 1', put),
                                  ("get there 0 end", get),
                                  ("head there", get if status < 500 else ""),
                                  ("list - - 10", get)):
                if not want:
                    continue  # a HEAD response has no body
                amazon.clear()
                amazon.rule("", amazon.status(status, code, "in the server's words"), 2)
                expect(tool, command, want, "%s: %s" % (what, command), word)
                if command.startswith("put"):
                    TAP.equal(amazon.count("PUT"), 1, "it was sent once")
        amazon.clear()
        expect(tool, "put absent there 1 1", "PRECONDITION", "412: it is there")
        expect(tool, 'put match:"x" there 1 1', "PRECONDITION", "412: another tag")
        expect(tool, 'put match:"x" nothing 1 1', "PRECONDITION", "404 of if-match: nothing there")
        expect(tool, "head nothing", "NOTFOUND", "404 NoSuchKey of head")
        expect(tool, "get nothing 0 end", "NOTFOUND", "404 NoSuchKey of get")
        expect(tool, "remove nothing", "OK", "an absent key is removed")
        amazon.rule("", amazon.status(301, "PermanentRedirect", "", "",
                                      [("x-amz-bucket-region", "eu-central-1")]))
        expect(tool, "put absent new 1 1", "INVALID", "301: the wrong region",
               "s3.region to eu-central-1", "s3.region")
        amazon.rule("", amazon.status(400, "AuthorizationHeaderMalformed", "",
                                      "<Region>ap-south-1</Region>"))
        expect(tool, "put absent new 1 1", "INVALID", "400: the wrong region",
               "s3.region to ap-south-1")
        for ahead, word in ((7200, "behind"), (-7200, "ahead of")):
            amazon.clock_ahead = ahead
            amazon.rule("", amazon.status(403, "RequestTimeTooSkewed", "too far"))
            expect(tool, "put absent new 1 1", "DENIED", "a clock that is wrong",
                   "correct this machine's clock", word)
        amazon.clock_ahead = 0
        TAP.ok("p/new" not in amazon.objects, "none of these was carried out")


def lost_answers():
    with servers.Amazon() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
        for size in (0, 10, 3 * MIB):
            for what, action, there in (("before", amazon.cut(), False),
                                        ("after", amazon.apply_and_cut(), True)):
                key = "cut-%s-%d" % (what, size)
                tool.run("head nothing")  # so that the put reuses a connection
                amazon.clear()
                amazon.rule("PUT", action)
                expect(tool, "put absent %s %d 1" % (key, size), "UNKNOWN",
                       "%d bytes, the connection ends %s the effect" % (size, what))
                TAP.equal((amazon.count("PUT"), key in amazon.objects), (1, there),
                          "it was sent once")
                expect(tool, "put absent %s %d 1" % (key, size), "PRECONDITION" if there else "OK",
                       "a retry settles the outcome")
        amazon.clear()
        amazon.rule("GET", amazon.cut())
        tool.run("head nothing")
        expect(tool, "get cut-after-10 0 end", "OK", "a get on a dead connection is retried",
               "got=10")
        until = threading.Event()
        for command, want in (("put absent slow 10 1", "UNKNOWN"), ("get slow 0 end", "TIMEOUT"),
                              ("head slow", "TIMEOUT"), ("list - - 5", "TIMEOUT"),
                              ("remove slow", "TIMEOUT")):
            tool.run("timeout %d" % (4000 if want == "UNKNOWN" else 300))  # a put must get sent
            amazon.rule("", amazon.stall(until))
            expect(tool, command, want, "no answer within the deadline: " + command.split()[0])
        until.set()
        amazon.clear()


def answers():
    """Responses that we must not trust, and servers that behave differently from Amazon's."""
    with servers.Amazon() as amazon, Tool("s3://bucket/p", settings(amazon)) as tool:
        tool.run("put any there 100 1")
        body = amazon.objects["p/there"]
        for name, action, want in (
                ("the wrong range", amazon.raw(206, body[:10], [
                    ("ETag", '"x"'), ("Content-Range", "bytes 0-9/100")]), "CORRUPT"),
                ("no Content-Range", amazon.raw(206, body[:10], [("ETag", '"x"')]),
                 "CORRUPT"),
                ("a body that is cut", amazon.raw(206, body[20:25], [
                    ("ETag", '"x"'), ("Content-Range", "bytes 20-29/100")], 10), "UNAVAILABLE"),
                ("fewer bytes than the range", amazon.raw(206, body[20:25], [
                    ("ETag", '"x"'), ("Content-Range", "bytes 20-29/100")]), "CORRUPT"),
                ("no ETag", amazon.raw(206, body[20:30], [
                    ("Content-Range", "bytes 20-29/100")]), "UNSUPPORTED")):
            amazon.rule("GET", action)
            expect(tool, "get there 20 10", want, "get: " + name)
        amazon.rule("GET", amazon.raw(200, body, [("ETag", '"x"')]))
        answer = tool.run("get there 20 10")
        TAP.equal(words(answer).get("sum"), words(tool.run("sum 100 1 20 10"))["sum"],
                  "a server without range support: the bytes are correct")
        TAP.equal(words(answer)["length"], "100", "and so is the length")
        answer = tool.run("get there 90 100")
        TAP.equal((words(answer)["got"], words(answer)["length"]), ("10", "100"),
                  "a range that ends past the end of the object")
        answer = tool.run("get there 100 1")
        TAP.equal((words(answer).get("got"), words(answer).get("length")), ("0", "100"),
                  "a range past the end of the object")
        TAP.equal(words(answer)["modified"], "784111777000", "when it was modified")

        for name, document in (
                ("no XML", "nothing"), ("no list", "<a/>"), ("nothing", ""),
                ("an entity", '<!DOCTYPE a [<!ENTITY b "c">]><ListBucketResult>&b;'
                 '</ListBucketResult>'),
                ("a key without end", "<ListBucketResult><Contents><Key>p/a"),
                ("an entry without key", "<ListBucketResult><Contents><Size>1</Size></Contents>"
                 "</ListBucketResult>"),
                ("a negative size", "<ListBucketResult><Contents><Key>p/a</Key><Size>-1"
                 "</Size></Contents></ListBucketResult>"),
                ("too deep", "<ListBucketResult>" + "<a>" * 40 + "</a>" * 40 +
                 "</ListBucketResult>"),
                ("a truncated page with no continuation", "<ListBucketResult><IsTruncated>true</IsTruncated>"
                 "</ListBucketResult>"),
                ("far too long", "<ListBucketResult>" + " " * (17 * MIB))):
            amazon.rule("GET", amazon.raw(200, document))
            expect(tool, "list - - 10", "CORRUPT", "list: " + name)
            TAP.equal(tool.listed, [], "and no entry is returned")
        entries = "".join("<Contents><Key>%s</Key><Size>1</Size><ETag>t</ETag></Contents>" % key
                          for key in ("other", "p/", "p/a", "p/b", "p/c", "q"))
        amazon.rule("GET", amazon.raw(200, "<ListBucketResult>%s</ListBucketResult>" % entries))
        expect(tool, "list - a 10", "OK", "a server that gives more than was asked for", "count=2")
        TAP.equal([line.split()[0] for line in tool.listed], ["b", "c"], "the rest is left out")
        entries = "".join("<Contents><Key>%s</Key><Size>1</Size><ETag>t</ETag></Contents>" % key
                          for key in ("p/b", "p/a"))
        amazon.rule("GET", amazon.raw(200, "<ListBucketResult>%s</ListBucketResult>" % entries))
        expect(tool, "list - - 10", "UNSUPPORTED", "a server that lists out of order")

        amazon.page = 7
        for n in range(50):
            amazon.objects["p/list/%02d+ ä&" % n] = b""
        amazon.clear()
        expect(tool, "list list/ - 100", "OK", "a list of pages of seven", "count=50")
        TAP.equal(amazon.count("list-type"), 8, "is asked for in eight requests")
        TAP.equal(tool.listed[3].split()[0], "list/03+%20%C3%A4&", "keys are decoded")
        expect(tool, "list list/ - 14", "OK", "a part of it", "count=14")
        amazon.page = 1000

        amazon.quote = "W/'%s"
        tag = words(tool.run("put any odd 5 1"))["tag"]
        expect(tool, "put match:%s odd 5 2" % tag, "OK", "an odd tag is given back as it came")
        amazon.quote = '"%s' + "x" * 200 + '"'
        expect(tool, "put any odd 5 1", "UNKNOWN", "a tag that is too long", "ETag")
        amazon.quote = '"%s"'

        amazon.rule("POST", amazon.status(501, "NotImplemented", "no such thing"))
        tool.run("put any r1 1 1"), tool.run("put any r2 1 1"), tool.run("put any r3 1 1")
        amazon.clear()
        amazon.rule("POST", amazon.status(501, "NotImplemented", "no such thing"))
        expect(tool, "remove r1 r2", "OK", "a server without DeleteObjects")
        expect(tool, "remove r2 r3", "OK", "is not asked for it again")
        TAP.equal((amazon.count("POST"), amazon.count("DELETE"),
                   [k for k in amazon.objects if k.startswith("p/r")]), (1, 4, []),
                  "all of them are gone")
    with servers.Amazon() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
        amazon.rule("POST", amazon.raw(200, "<DeleteResult><Error><Key>a</Key><Code>AccessDenied"
                                       "</Code><Message>no</Message></Error></DeleteResult>"))
        expect(tool, "remove a b", "DENIED", "a key that is not removed", "first is a",
               "s3:DeleteObject")
        amazon.rule("POST", amazon.raw(200, "<DeleteResult><Error><Key>a</Key><Code>InternalError"
                                       "</Code></Error></DeleteResult>"))
        expect(tool, "remove a b", "UNAVAILABLE", "one that the server failed to remove")
        amazon.rule("POST", amazon.raw(200, "what?"))
        expect(tool, "remove a b", "UNAVAILABLE", "an answer that says nothing")


def one_request():
    """radosgw ignores the condition of an upload in parts."""
    with servers.Amazon() as amazon, Tool("s3://bucket", settings(amazon)) as tool:
        expect(tool, "put absent a %d 1" % (65 * MIB), "OK", "a large put")
        TAP.equal((amazon.count("PUT"), amazon.count("POST")), (1, 0), "is one request")


# ---- what buckets demand --------------------------------------------------------------------

def demands():
    """Object Lock's default retention requires a checksum.  Policies may require an encryption header."""
    with servers.Amazon() as amazon:
        amazon.locked = True
        with Tool("s3://bucket", settings(amazon)) as tool:
            expect(tool, "put absent a 10 1", "OK", "a bucket with Object Lock takes a put")
            expect(tool, "put absent large %d 1" % (65 * MIB), "OK", "and a large one")
            amazon.rule("PUT", amazon.status(400, "BadDigest", "not what was sent"))
            expect(tool, "put absent b 10 1", "UNKNOWN", "a body that was corrupted in transit is sent again",
                   "BadDigest")
        amazon.encryption = {"x-amz-server-side-encryption": "aws:kms",
                             "x-amz-server-side-encryption-aws-kms-key-id": "a-key"}
        with Tool("s3://bucket", settings(amazon)) as tool:
            expect(tool, "put absent c 10 1", "DENIED", "a policy that demands encryption",
                   "s3.server_side_encryption")
            amazon.rule("PUT", amazon.status(
                403, "AccessDenied", "User: me is not authorized to perform: kms:GenerateDataKey on "
                "resource: key with an explicit deny in a resource-based policy"))
            expect(tool, "put absent c 10 1", "DENIED", "the permission that the store names",
                   "denies kms:GenerateDataKey")
        kms = ["s3.server_side_encryption=aws:kms", "s3.kms_key_id=a-key"]
        with Tool("s3://bucket", settings(amazon) + kms) as tool:
            expect(tool, "put absent c 10 1", "OK", "encryption is asked for")
            expect(tool, "put absent large-c %d 1" % (65 * MIB), "OK", "also for large bodies")
            expect(tool, "get c 0 end", "OK", "reads need nothing")
        opened("s3://bucket", settings(amazon) + ["s3.server_side_encryption=yes"], {},
               "another encryption", "AES256")
        opened("s3://bucket", settings(amazon) + kms[1:], {}, "a key without its encryption",
               "s3.kms_key_id needs")


SERVER = servers.real_server()
if SERVER is None:
    # versitygw needs Go, and moto needs a Python package index.  A bare Debian may have neither.
    TAP.ok(os.environ.get("CI") != "true" or shutil.which("go") is None,
           "without a real server: regress/object-servers/build makes one, and CI with Go must "
           "have one")
else:
    with SERVER.start():
        SERVER.make_bucket("bucket")
        real(SERVER)
own_certificate()
large_bodies()
careless()
tags_without_a_probe()
one_write_a_second()
slow_losers(late_winner=False)
slow_losers(late_winner=True)
meanings()
lost_answers()
answers()
one_request()
demands()
TAP.equal(leaked(), [], "no secret was printed")
TAP.done()
