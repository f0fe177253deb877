#!/usr/bin/env python3
"""322_azure.t - az://: the object store on Azure Blob Storage.

Against Azurite: `t4 plugin check`, keys and signatures, blocks, leases, and a sealed cluster with a
failover and a branch.  Against mocks on loopback: identities, what each failure means, and
hierarchical namespaces.  No output may contain a secret.

SPDX-License-Identifier: Apache-2.0
"""

import email.utils
import os
import sys
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import gcs_servers
import t4test
from azure_servers import ACCOUNT, KEY, AzureStore, Azurite, Microsoft, container_sas
from branchtest import Family, begin, end, everything, must, start
from clustertest import Cluster, retry
from sitetest import t4
from storetest import status_page, until

TAP = t4test.Tap()
PRINTED = []
URL = "az://%s/tests" % ACCOUNT
SAS = container_sas("tests")
SIGNATURE = SAS.split("sig=")[1]
BLOCKS = "azure.block_size=256kB"


class Tool(gcs_servers.Tool):
    def __init__(self, endpoint, prefix="", settings=(), url=URL, **environment):
        super().__init__(url + prefix, settings, dict(environment, AZURE_STORAGE_SERVICE_ENDPOINT=endpoint))

    def expect(self, command, status, name, *parts):
        answer = self.run(command) if command else self.opened
        TAP.ok(answer.split(" ", 1)[0] == status and all(part in answer for part in parts), name, answer)
        return answer

    def keys(self, words):
        answer = self.run("list " + words)
        return [line.split()[0] for line in self.listed] if answer.startswith("OK") else answer

    def close(self):
        status = super().close()
        PRINTED.extend(self.everything)
        assert status == 0 or not self.opened.startswith("OK"), self.everything


def field(answer, name):
    return dict(word.split("=", 1) for word in answer.split() if "=" in word)[name]


def conformance(azurite, _):
    status, out = end(begin("plugin", "check", "--rounds=5", "--allow-refused-keys", "--set=azure.block_size=8MB",
                            azurite.make_container("check") + "/t4", environment=azurite.environment))
    TAP.ok(status == 0 and out.count("\nok ") > 200, "t4 plugin check passes",
           *[line for line in out.splitlines() if not line.startswith(("ok ", "# the store refuses"))])
    PRINTED.append(out)


def secrets(azurite, _):
    wrong_key = "c2VjcmV0LWtleQ=="
    for name, environment in {
        "a key, which comes before a SAS": {"AZURE_STORAGE_KEY": KEY + "\n", "AZURE_STORAGE_ACCOUNT": ACCOUNT,
                                            "AZURE_STORAGE_SAS_TOKEN": "sig=wrong"},
        "a container's SAS": {"AZURE_STORAGE_SAS_TOKEN": "?" + SAS, "AZURE_CLIENT_SECRET": "unused"},
        "a connection string with a SAS, which comes before a key": {
            "AZURE_STORAGE_CONNECTION_STRING": "sharedaccesssignature=" + SAS, "AZURE_STORAGE_KEY": wrong_key},
    }.items():
        with Tool(azurite.endpoint, "/secrets", **environment) as tool:
            tool.expect("probe p/", "OK", name)
    with Tool("", settings=["azure.endpoint=" + azurite.endpoint + "/"],
              AZURE_STORAGE_CONNECTION_STRING="UseDevelopmentStorage=true") as tool:
        tool.expect("head x", "NOTFOUND", "UseDevelopmentStorage knows the emulator's key")
    for hint, environment in {
        "rotated": {"AZURE_STORAGE_KEY": wrong_key},
        "expired": {"AZURE_STORAGE_SAS_TOKEN": container_sas("tests", expiry="2020-01-01T00:00:00Z")},
        "rcwdl": {"AZURE_STORAGE_SAS_TOKEN": container_sas("tests", "rl")},
    }.items():
        with Tool(azurite.endpoint, **environment) as tool:
            tool.expect("put absent x 1 1", "DENIED", "refused credentials: the hint says " + hint, hint)


def wrong_settings(azurite, _):
    string, principal = "AZURE_STORAGE_CONNECTION_STRING", {"AZURE_TENANT_ID": "t", "AZURE_CLIENT_ID": "c"}
    for words, more in (
        ("Name=value", {string: "secret-alone"}),
        ("neither AccountKey nor", {string: "AccountName=abc"}),
        ("is for the account other", {string: "AccountName=other;AccountKey=" + KEY}),
        ("base64", {"AZURE_STORAGE_KEY": "secret-key!!"}),
        ("sig=", {"AZURE_STORAGE_SAS_TOKEN": "sp=r&secret-part=1"}),
        ("AZURE_TENANT_ID is not set", {"AZURE_CLIENT_SECRET": "secret-client"}),
        ("AZURE_CLIENT_ID is not set", {"AZURE_FEDERATED_TOKEN_FILE": os.devnull, "AZURE_TENANT_ID": "t"}),
        ("IDENTITY_HEADER is not set", {"IDENTITY_ENDPOINT": "http://" + t4test.CLOSED_PORT}),
        ("does not support", dict(principal, AZURE_CLIENT_CERTIFICATE_PATH=os.devnull)),
        ("uses http", dict(principal, AZURE_CLIENT_SECRET="secret-client", AZURE_AUTHORITY_HOST="http://x.invalid")),
        ("not be encrypted", {"AZURE_STORAGE_SAS_TOKEN": SAS, "settings": ["azure.endpoint=http://x.invalid"]}),
        ("another account", {"settings": ["azure.endpoint=https://other.blob.core.invalid"]}),
        ("AZURE_STORAGE_SAS_TOKEN", {"prefix": "?" + SAS}),
        ("container's name", {"url": "az://" + ACCOUNT}),
    ):
        with Tool(azurite.endpoint, **more) as tool:
            tool.expect(None, "INVALID", "the store does not open: " + words, words)


def clouds(_, mock):
    """The mock is the proxy.  It sees the name of the host, and connects to nothing."""
    sas = {"AZURE_STORAGE_SAS_TOKEN": SAS}
    for suffix, environment in {
        "core.windows.net": sas,
        "core.usgovcloudapi.net": dict(sas, AZURE_AUTHORITY_HOST="https://login.microsoftonline.us/"),
        "example.invalid": {"AZURE_STORAGE_CONNECTION_STRING": "EndpointSuffix=example.invalid;SharedAccessSignature=" + SAS},
    }.items():
        with Tool("", https_proxy=mock.url, **environment) as tool:
            tool.run("head x")
            TAP.equal(mock.requests[-1].path, "%s.blob.%s:443" % (ACCOUNT, suffix), "the account's host in " + suffix)
    with Tool("", https_proxy=mock.url, AZURE_AUTHORITY_HOST="login.invalid", AZURE_TENANT_ID="t", AZURE_CLIENT_ID="c", AZURE_CLIENT_SECRET="secret-x") as tool:
        tool.expect(None, "INVALID", "an unknown cloud's token does not go to the public one", "azure.endpoint")
    with Tool("https://%s-secondary.blob.core.invalid" % ACCOUNT, **sas) as tool:
        tool.expect(None, "OK", "the geo-redundant copy belongs to the account")


def sas_ends(azurite, _):
    for days, form, words in ((1, "se=2999-01-01&ske=%Y-%m-%dT%H%%3A%M%%3A%SZ", "restart"), (9, "se=%Y-%m-%dT%H:%MZ", "expires"), (-1, "se=%Y-%m-%d", "expired")):
        when = time.gmtime(time.time() + days * 86400)
        with Tool(azurite.endpoint, AZURE_STORAGE_SAS_TOKEN="sig=YWJj&" + time.strftime(form, when)) as tool:
            tool.run("head x")
        TAP.equal([(words in line, time.strftime("%Y-%m-%dT", when) in line) for line in tool.everything if "azure: the SAS" in line], [(True, True)],
                  "the log says once when a SAS ends: %+d days" % days)


def identities(_, mock):
    with tempfile.TemporaryDirectory(prefix="t4test-") as folder:
        file = Path(folder, "token")
        file.write_text("secret-assertion-1\n")
        instance = {"AZURE_POD_IDENTITY_AUTHORITY_HOST": mock.url}
        app = dict(instance, IDENTITY_ENDPOINT=mock.url + "/msi", IDENTITY_HEADER="secret-header", AZURE_CLIENT_ID="me")
        workload = dict(app, AZURE_AUTHORITY_HOST=mock.url + "/", AZURE_TENANT_ID="tenant", AZURE_FEDERATED_TOKEN_FILE=str(file))
        principal = dict(workload, AZURE_CLIENT_SECRET="secret-a&b+c~")
        # Each of the first four has the variables of the one before it, so this shows their order.
        for environment, asked in (
            (instance, ("instance", None, None)),
            (app, ("app", "me", "secret-header")),
            (workload, ("workload", "me", "secret-assertion-1")),
            (principal, ("principal", "me", "secret-a&b+c~")),
            (dict(principal, AZURE_TOKEN_CREDENTIALS="ManagedIdentityCredential"), ("app", "me", "secret-header")),
            (dict(instance, AZURE_CLIENT_ID="me", AZURE_STORAGE_KEY=KEY, AZURE_STORAGE_AUTH_MODE="login"), ("instance", "me", None)),
        ):
            before = len(mock.asked)
            with Tool(mock.endpoint, **environment) as tool:
                answers = [tool.run(command).split()[0] for command in ("put any id 1 1", "head id")]
            TAP.equal((answers, mock.asked[before:]), (["OK", "OK"], [asked]), "one token serves all requests: " + asked[0])

        with Tool(mock.endpoint, AZURE_KUBERNETES_TOKEN_PROXY=mock.url, **workload) as tool:
            mock.rule("/oauth2/", mock.raw(400, {"error": "invalid_request"}))
            tool.expect("head id", "DENIED", "the hint names an identity binding", "AZURE_KUBERNETES_TOKEN_PROXY")
        with Tool(mock.endpoint, **workload) as tool:
            tool.run("head id")
            mock.tokens.clear()
            file.write_text("secret-assertion-2")
            tool.expect("put absent renewed 1 1", "OK", "a refused token is replaced, and the put is sent again")
            TAP.equal(mock.asked[-1][2], "secret-assertion-2", "the federated token is read again")
            mock.tokens.clear()
            file.unlink()
            tool.expect("head id", "DENIED", "a missing token file is not a missing object")

    with Tool(mock.endpoint, **principal) as tool:
        mock.rule("/oauth2/", lambda h: h.answer(401, {"error": "invalid_client", "error_description":
                                                        "AADSTS7000215 secret-a&b+c~ " + h.body.decode()[-30:]}))
        tool.expect("put absent y 1 1", "DENIED", "Entra ID refuses the secret", "AADSTS7000215", "expired")
    with Tool(mock.endpoint, **instance) as tool:
        for code, status in ((400, "DENIED"), (404, "UNAVAILABLE"), (410, "UNAVAILABLE"), (429, "BUSY"), (200, "UNAVAILABLE")):
            mock.rule("/metadata/", mock.raw(code, {"access_token": "a\r\nb: c", "expires_in": "60"}))
            tool.expect("put absent y 1 1", status, "HTTP %d without a token: the put was not sent" % code)
        mock.life = 1
        tool.run("head id")
        mock.clear()
        mock.life, before = 3600, len(mock.asked)
        TAP.ok(until(lambda: tool.run("head id").startswith("OK") and len(mock.asked) > before), "a token is renewed in time")
    with Tool(mock.endpoint, **instance) as tool:
        mock.clear()
        mock.rule("/metadata/", lambda h: mock.issue(h, "instance", expires_in="86400", refresh_in="1"))
        mock.rule("/metadata/", mock.raw(429, {}, [("Retry-After", "300")]))
        TAP.ok(until(lambda: tool.run("head id").startswith("OK") and mock.count("/metadata/") == 2), "it is renewed at refresh_in, and outlasts a failure")
        mock.tokens.clear()
        tool.expect("head id", "BUSY", "without a token, the last failure is reported again", "HTTP 429")
        TAP.equal(mock.count("/metadata/"), 2, "and Retry-After is obeyed")
    with Tool(mock.endpoint) as tool:
        tool.expect("head id", "UNAVAILABLE", "no metadata service: the hint names the alternatives", "AZURE_STORAGE_KEY")


def failures(azurite, mock):
    with Tool(mock.endpoint, "/failures", AZURE_STORAGE_SAS_TOKEN=SAS) as tool:
        quoted = "%s %s" % (SIGNATURE, urllib.parse.unquote(SIGNATURE))
        for http, code, write, read in (
            (409, "BlobAlreadyExists", "PRECONDITION", "UNAVAILABLE"),
            (409, "BlobImmutableDueToPolicy", "DENIED", "DENIED"),
            (409, "ContainerBeingDeleted", "INVALID", "INVALID"),
            (409, "SomethingNew", "UNKNOWN", "UNAVAILABLE"),
            (412, "SomethingNew", "UNKNOWN", "UNAVAILABLE"),
            (404, "", "INVALID", "INVALID"),
            (429, "", "BUSY", "BUSY"),
            (500, "OperationTimedOut", "UNKNOWN", "UNAVAILABLE"),
            (503, "ServerBusy", "UNKNOWN", "BUSY"),
        ):
            mock.clear()
            mock.rule("failures", mock.status(http, code, quoted), 5)
            answers = [tool.run(command).split()[0] for command in
                       ("put absent a 9 1", "get a 0 end", "head a", "remove a", "list - - 9")]
            TAP.equal((answers, mock.count("PUT")), ([write] + [read] * 4, 1), "HTTP %d %s" % (http, code))
        for key, size in (("lost", 9), ("empty", 0)):
            mock.clear()
            tool.run("list - - 1")  # libcurl would repeat a request on a kept connection
            mock.rule("PUT", mock.apply_and_cut())
            TAP.equal((tool.run("put absent %s %d 1" % (key, size)).split()[0], mock.count("PUT"), tool.run("head " + key)[:2]),
                      ("UNKNOWN", 1, "OK"), "a put of %d bytes whose answer is lost is UNKNOWN, and is sent once" % size)
        mock.rule("PUT", mock.raw(201))
        tool.expect("put absent a 9 1", "UNKNOWN", "so is a put without an ETag")
        mock.rule("GET", mock.raw(206, b"ab", [("ETag", '"1"'), ("Content-Range", "bytes 0-1/9")]))
        tool.expect("get lost 3 2", "CORRUPT", "another range than requested is refused")
        mock.rule("HEAD", mock.raw(403, b"", [("x-ms-error-code", "AuthenticationFailed")]))
        handler = mock.server.RequestHandlerClass
        handler.date_time_string = lambda *_: email.utils.formatdate(time.time() + 3600, usegmt=True)
        tool.expect("head a", "DENIED", "a wrong clock is named", "clock")
        del handler.date_time_string
        tool.expect("put match:* lost 1 1", "PRECONDITION", "the tag * matches nothing")

        tag = field(tool.run("head lost"), "tag")
        assert azurite.as_owner("PUT", "tests/failures/lost?comp=lease",
                                {"x-ms-lease-action": "acquire", "x-ms-lease-duration": "-1"}).status == 201
        tool.expect("put match:%s lost 1 1" % tag, "DENIED", "a lease's 412 is not a failed condition", "lease break")
    with Tool(azurite.endpoint, url=URL + "-missing", AZURE_STORAGE_KEY=KEY) as tool:
        for command in ("head a", "get a 0 end", "remove a", "list - - 1", "put match:1 a 1 1"):
            tool.expect(command, "INVALID", "a missing container is not an empty store: " + command, "create the container")


def blocks(azurite, mock):
    with Tool(mock.endpoint, "/blocks", [BLOCKS], AZURE_STORAGE_KEY=KEY) as ours, \
            Tool(mock.endpoint, "/blocks", [BLOCKS], AZURE_STORAGE_KEY=KEY) as rival:
        arrived, go = threading.Semaphore(0), [threading.Event(), threading.Event()]
        for tool, seed, event in ((ours, 1, go[0]), (rival, 2, go[1])):
            mock.rule("comp=blocklist", lambda h, event=event: (arrived.release(), event.wait(60), False)[2])
            tool.send("put any both 700000 %d" % seed)
            assert arrived.acquire(timeout=60)
        go[0].set()
        first = ours.wait()
        go[1].set()
        TAP.equal((first.split()[0], rival.wait().split()[0], field(ours.run("get both 0 end"), "sum")),
                  ("OK", "UNAVAILABLE", field(ours.run("sum 700000 1 0 700000"), "sum")),
                  "two writers have uploaded blocks: the first to commit gets its own bytes, and the other fails")
        mock.rule("blockid=", mock.status(500, "InternalError"))
        ours.expect("put absent new 700000 1", "UNAVAILABLE", "a failed block has certainly written nothing")
        mock.rule("comp=blocklist", mock.apply_and_cut())
        ours.expect("put absent new 700000 1", "UNKNOWN", "a lost answer to the commit is UNKNOWN")
        ours.expect("put absent new 700000 2", "PRECONDITION", "the commit carries the condition")


def listings(_, mock):
    def page(names, marker="", kind=None):
        entries = "".join(
            "<Blob><Name>l/%s</Name><Properties><Etag>0x1</Etag><Content-Length>0</Content-Length>%s</Properties></Blob>"
            % (name.rstrip("/"), "<ResourceType>%s</ResourceType>" % ("directory" if name[-1] == "/" else kind) if kind else "")
            for name in names)
        mock.rule("comp=list", mock.raw(200, (
            "\ufeff<?xml version=\"1.0\" encoding=\"utf-8\"?><EnumerationResults><Blobs>%s</Blobs>"
            "<NextMarker>%s</NextMarker></EnumerationResults>" % (entries, marker)).encode()))

    def sent(name):
        return [request.query.get(name) for request in mock.requests]

    with Tool(mock.endpoint, "/l", AZURE_STORAGE_KEY=KEY) as tool:
        mock.clear()
        page(["a"], "1!+")
        page([], "2")
        page(["b", "c"], "3")
        TAP.equal((tool.keys("- - 2"), sent("marker")), (["a", "b"], [None, "1!+", "2"]), "short and empty pages are not the end")
        mock.clear()
        page(["b", "c"], "3")
        TAP.equal((tool.keys("- b 1"), sent("startFrom")), (["c"], ["l/b"]), "a later listing starts at `after`")
        page(["b", "a"])
        tool.expect("list - - 9", "CORRUPT", "a listing out of order is refused")
        page(["b"])
        tool.expect("list a - 9", "CORRUPT", "so is a name without the prefix")
        page([], "1")
        page([], "1")
        tool.expect("list - - 9", "CORRUPT", "so is a marker that repeats")
        mock.rule("comp=list", mock.raw(200, b"<html>Please log in</html>"))
        tool.expect("list - - 9", "CORRUPT", "a proxy's page is not an empty listing")
    with Tool(mock.endpoint, "/l", AZURE_STORAGE_KEY=KEY) as tool:
        mock.clear()
        found = []
        for after in ("a-b", "-"):
            page(["a/", "a/0", "a/1"], "1", "file")
            page(["a-b", "b", "empty/"], "", "file")
            found.append(tool.keys("- %s 2" % after))
        TAP.equal((found, any(sent("startFrom"))), ([["a/0", "a/1"], ["a-b", "a/0"]], False),
                  "a hierarchical namespace is listed in bytewise order, without its directories")
        tool.run("timeout 3000")
        for number in range(9, -1, -1):
            page(["k%d" % number], number or "", "file")
            mock.rules[-1][1] = lambda h, answer=mock.rules[-1][1]: time.sleep(0.35) or answer(h)  # a slow service
        TAP.equal(tool.keys("- - 1"), ["k0"], "each page has its own timeout")
        tool.run("timeout 0")
        mock.rule("/l/a", mock.raw(200, b"", [("ETag", '"1"'), ("x-ms-resource-type", "directory")]), 2)
        TAP.equal([tool.run(command).split()[0] for command in ("head a", "get a 0 end")], ["NOTFOUND"] * 2,
                  "a directory is not an object")


def sas_in_doctor(azurite, _):
    sas = container_sas("tests", expiry=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 5 * 86400)))
    environment = {"AZURE_STORAGE_SAS_TOKEN": sas, "AZURE_STORAGE_SERVICE_ENDPOINT": azurite.endpoint}
    with t4test.T4(["--object-store=az://%s/tests/doctor" % ACCOUNT], environment).start() as server:
        said = t4("doctor", "--endpoints=" + server.address, "--command-timeout=60s").stdout
    TAP.ok("The Azure SAS expires within 5 days" in said and "sig=" not in said, "t4 doctor announces the end of a SAS", said)


def database(azurite, _):
    seal = "--object-store-encryption-key-command=echo k:" + "1a" * 32
    with Family(AzureStore(azurite, "database")) as family, Cluster(seal) as cluster:
        cluster.store.plain_url = family.store.plain_url
        for _ in range(3):
            member = cluster.add()
            member.environment.update(azurite.environment)
            member.start(wait=False)
        leader, follower, _ = cluster.settle()
        retry(follower.client.put, b"before", b"in the clear")
        leader.kill()
        retry(follower.client.put, b"after", b"2")
        want = retry(everything, follower.client)
        TAP.equal(sorted(want), [b"after", b"before"], "a sealed cluster fails over")
        for member in cluster.running():
            member.stop()

        main = family.start("main", seal)
        TAP.equal(everything(main.client), want, "a server with an empty disk gets everything from the container")
        must(family.run("branch", "fork", "copy", seal))
        copy = family.start("copy", seal)
        TAP.equal(everything(copy.client), want, "so does a branch")
        copy.client.put(b"branch", b"3")
        TAP.equal(everything(main.client), want, "whose writes stay its own")
        key = must(family.run("branch", "fork", "--branch-id=second", seal)).split()[-1]
        with t4test.T4(["--object-store=az://%s/database/second" % ACCOUNT, "--branch-prefix=some/prefix",
                        "--branch-checkpoint=" + key, seal], azurite.environment) as second:
            TAP.equal(everything(start(second).client), want, "--branch-prefix names a prefix in the same container")
        status, out = family.run("verify", seal)
        TAP.ok(status == 0, "t4 verify finds no damage", out)
        TAP.ok(azurite.as_owner("GET", "database/some/prefix/cluster").data.startswith(b"t4seal1"), "the blobs are sealed")
        PRINTED.extend([out, str(status_page(main))] + [server.log() for server in cluster.servers + family.servers])


def main():
    if not os.path.exists(Azurite.path):
        TAP.skip_all("no Azurite here: regress/object-servers/build installs it (needs npm)")
    with Azurite() as azurite, Microsoft(azurite.start()) as mock:
        azurite.make_container("tests")
        for part in (secrets, wrong_settings, clouds, sas_ends, sas_in_doctor, identities, failures, blocks, listings, database, conformance):
            part(azurite, mock)
    text = "\n".join(PRINTED)
    TAP.equal([word for word in ("secret-", KEY[:20], SIGNATURE, urllib.parse.unquote(SIGNATURE)) if word in text], [],
              "no secret was printed")
    TAP.done()


main()
