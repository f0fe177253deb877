#!/usr/bin/env python3
"""312_s3_credentials.t - s3://: where credentials come from.

Runs only against a local mock of Amazon. It covers keys from settings, environment and profiles,
and roles from web identity, containers, instances and profiles. The order must match AWS's
tools, and the machine's role must never replace configured credentials. It also checks renewal,
files saved by Windows and other editors, and that errors from STS and others are shown without
secrets.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys
import tempfile
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import gcs_servers  # noqa: E402
import object_servers as servers  # noqa: E402
import t4test  # noqa: E402
from s3test import TAP, Tool, expect, leaked, opened, settings  # noqa: E402


def write(folder, name, text):
    path = os.path.join(folder, name)
    with open(path, "wb") as out:
        out.write(text if isinstance(text, bytes) else text.encode())
    return path


# ---- keys and profiles ----------------------------------------------------------------------

def fixed_credentials(amazon):
    endpoint = ["s3.endpoint=" + amazon.url]
    own = {"AWS_ACCESS_KEY_ID": servers.ID, "AWS_SECRET_ACCESS_KEY": servers.SECRET}
    with Tool("s3://bucket", endpoint, own) as tool:
        expect(tool, "put any a 1 1", "OK", "credentials from the environment")
    with Tool("s3://bucket", [], dict(own, AWS_ENDPOINT_URL_S3=amazon.url)) as tool:
        expect(tool, "head a", "OK", "AWS_ENDPOINT_URL_S3")
    with Tool("s3://bucket", [], dict(own, AWS_ENDPOINT_URL=amazon.url,
                                      AWS_DEFAULT_REGION="eu-north-1")) as tool:
        expect(tool, "head a", "OK", "AWS_ENDPOINT_URL and a region")
        TAP.ok("/eu-north-1/s3/" in amazon.requests[-1].headers["Authorization"],
               "which is signed for")
    with Tool("s3://bucket", endpoint, {"AWS_ACCESS_KEY_ID": "x",
                                        "AWS_SECRET_ACCESS_KEY": "y"}) as tool:
        expect(tool, "head a", "DENIED", "a stranger", "InvalidAccessKeyId", "the environment")
    with Tool("s3://bucket", settings(amazon), {"AWS_ACCESS_KEY_ID": "x"}) as tool:
        expect(tool, "head a", "OK", "settings override the environment")
    name, secret, token, _ = amazon.give()
    temporary = ["s3.access_key_id=" + name, "s3.secret_access_key=" + secret]
    with Tool("s3://bucket", endpoint + temporary + ["s3.session_token=" + token]) as tool:
        expect(tool, "head a", "OK", "a session token")
        amazon.rule("", amazon.status(400, "ExpiredToken", "The token %s has expired %s."
                                      % (token, secret)), 2)
        expect(tool, "put absent b 1 1", "DENIED", "that has expired", "has expired",
               "get new temporary credentials")
    with Tool("s3://bucket", endpoint + temporary) as tool:
        expect(tool, "head a", "DENIED", "temporary credentials without their token",
               "InvalidToken")
    opened("s3://bucket", endpoint + ["s3.access_key_id=x"], {}, "an id without a secret",
           "secret access key is missing")
    opened("s3://bucket", endpoint, {"AWS_SECRET_ACCESS_KEY": "x"}, "a secret without an id",
           "access key id is missing")
    with Tool("s3://bucket", endpoint, {"AWS_SHARED_CREDENTIALS_FILE": "/not/there"}) as tool:
        TAP.ok(any("AWS_SHARED_CREDENTIALS_FILE" in line and "/not/there" in line and "not exist" in line
                   for line in tool.everything), "a file that is named and not there: a warning")
        expect(tool, "put any a 1 1", "DENIED", "no credentials at all", "no credentials were found",
               "AWS_ACCESS_KEY_ID")


def profiles(amazon, folder):
    endpoint = ["s3.endpoint=" + amazon.url]
    files = {"AWS_SHARED_CREDENTIALS_FILE": os.path.join(folder, "credentials"),
             "AWS_CONFIG_FILE": os.path.join(folder, "config")}
    with open(files["AWS_SHARED_CREDENTIALS_FILE"], "w") as out:
        out.write("# ours\n[default]\naws_access_key_id = x\naws_secret_access_key = y\n\n"
                  "[ work ]\naws_access_key_id=%s\n  nested = 1\n"
                  "aws_secret_access_key = %s ; comment\n[none]\n" % (servers.ID, servers.SECRET))
    with open(files["AWS_CONFIG_FILE"], "w") as out:
        out.write("[profile work]\nregion = sa-east-1\nendpoint_url = %s\n[work]\nregion = no\n"
                  "[profile sso]\nsso_session = s\n" % amazon.url)
    with Tool("s3://bucket", ["s3.profile=work"], files) as tool:
        expect(tool, "head a", "OK", "a profile, with its endpoint")
        TAP.ok("/sa-east-1/s3/" in amazon.requests[-1].headers["Authorization"], "and its region")
    with Tool("s3://bucket", endpoint, dict(files, AWS_PROFILE="work")) as tool:
        expect(tool, "head a", "OK", "AWS_PROFILE")
    with Tool("s3://bucket", endpoint, files) as tool:
        expect(tool, "head a", "DENIED", "the default profile", "profile default")
        with open(files["AWS_SHARED_CREDENTIALS_FILE"], "w") as out:
            out.write("[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n"
                      % (servers.ID, servers.SECRET))
        expect(tool, "head a", "OK", "a file that was changed is read again after a refusal")
    opened("s3://bucket", endpoint + ["s3.profile=nobody"], files, "a profile that is not there",
           "there are no credentials in profile nobody", folder)
    opened("s3://bucket", endpoint, dict(files, AWS_PROFILE="sso"), "a profile that needs a login",
           "sso_session is not supported")


# ---- services -------------------------------------------------------------------------------

def services(amazon, folder):
    endpoint = ["s3.endpoint=" + amazon.url]
    token = os.path.join(folder, "token")
    with open(token, "w") as out:
        out.write("identity+token\n")
    web = {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "arn:role",
           "AWS_ENDPOINT_URL_STS": amazon.url + "/sts"}
    instance = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": amazon.url,
                "AWS_EC2_METADATA_DISABLED": "false"}
    for name, environment in (("STS", web), ("the instance", instance)):
        amazon.given = 0
        with Tool("s3://bucket", endpoint, environment) as tool:
            for _ in range(3):
                expect(tool, "head a", "OK", "credentials from " + name)
            TAP.equal(amazon.given, 1, "are asked for once")
            amazon.rule("", amazon.status(403, "ExpiredToken", "over"), 2)
            expect(tool, "head a", "DENIED", "if they have expired", "has expired")
            expect(tool, "head a", "OK", "new ones are fetched")
            TAP.equal(amazon.given, 2, "once")
        amazon.given, amazon.life = 0, 5
        with Tool("s3://bucket", endpoint, environment) as tool:
            expect(tool, "head a", "OK", "short-lived credentials from " + name)
            expect(tool, "head a", "OK", "and again")
            TAP.equal(amazon.given, 2, "are renewed before they expire")
            TAP.equal(({tool.status("head a") for _ in range(50)}, amazon.given < 20), ({"OK"}, True),
                      "a service that has no better ones is not asked for each request")
        amazon.life = 3600
        with Tool("s3://bucket", endpoint, environment) as tool:
            amazon.rule("", amazon.status(429, headers=[("Retry-After", "Fri, 01 Jan 2100 00:00:00 GMT")]))
            TAP.equal([tool.status("head a") for _ in range(2)], ["BUSY"] * 2, "the Retry-After of %s is obeyed" % name)
    with Tool("s3://bucket", endpoint, web) as tool:
        amazon.rule("/sts", amazon.status(500))
        expect(tool, "put absent x 1 1", "UNAVAILABLE", "STS is down: no put", "STS")
        with open(token, "w") as out:
            out.write("forged/secret-identity")
        expect(tool, "put absent x 1 1", "DENIED", "STS rejects the token", "arn:role",
               "must trust")
        os.unlink(token)
        expect(tool, "put absent x 1 1", "DENIED", "the token's file is gone", token)
    with Tool("s3://bucket", endpoint, instance) as tool:
        amazon.rule("/latest/api/token", amazon.raw(200, "a\nb"))
        expect(tool, "head a", "UNAVAILABLE", "metadata that cannot be read")
        amazon.rule("security-credentials/the", amazon.raw(200, '{"AccessKeyId": 7}'))
        expect(tool, "head a", "UNAVAILABLE", "credentials that cannot be read")
        amazon.rule("/latest/meta-data", amazon.status(404))
        expect(tool, "head a", "DENIED", "an instance without a role", "give the instance a role")


def refusals():
    for url, options, parts in (
            ("s3://", [], ("bucket",)), ("s3://ab", [], ("bucket",)),
            ("s3://bucket/a?b=c", [], ("use settings such as",)),
            ("s3://bucket", ["s3.endpoint=localhost:1"], ("https://host",)),
            ("s3://bucket", ["s3.endpoint=http://me:secret-in-url@localhost:1"], ("user name",)),
            ("s3://bucket", ["s3.region=US EAST"], ("region",)),
            ("s3://bucket", ["s3.path_style=sometimes"], ("s3.path_style",)),
            ("s3://bucket/" + "x" * 600, [], ("prefix",))):
        opened(url, options + ["s3.access_key_id=x", "s3.secret_access_key=y"], {},
               "refused: %s %s" % (url[:30], " ".join(options).replace("secret-in-url", "...")),
               *parts)


def instance(amazon):
    return {"AWS_EC2_METADATA_SERVICE_ENDPOINT": amazon.url, "AWS_EC2_METADATA_DISABLED": "false"}


def containers(amazon, folder):
    """The role of a task or pod is used even if the machine has its own."""
    endpoint = ["s3.endpoint=" + amazon.url]
    token = write(folder, "container", "container/token\r\n")
    here = dict(instance(amazon), AWS_CONTAINER_CREDENTIALS_FULL_URI=amazon.url + "/container?a=b")
    amazon.clear()
    for name, more in (("a variable", {"AWS_CONTAINER_AUTHORIZATION_TOKEN": "container/token"}),
                       ("a file", {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token,
                                   "AWS_CONTAINER_AUTHORIZATION_TOKEN": "old"})):
        with Tool("s3://bucket", endpoint, dict(here, **more)) as tool:
            expect(tool, "head a", "OK", "a container's role, with its token in " + name)
            TAP.ok(any("role of the container" in line
                       for line in tool.everything), "the log says so", *tool.everything)
    with Tool("s3://bucket", endpoint, dict(here, AWS_PROFILE="region", AWS_CONFIG_FILE=write(
            folder, "regions", "[profile region]\nregion = eu-north-1\n"),
            AWS_CONTAINER_AUTHORIZATION_TOKEN="container/token")) as tool:
        expect(tool, "head a", "OK", "beside a profile that has a region only")
    write(folder, "container", "forged/container-token")
    with Tool("s3://bucket", endpoint,
              dict(here, AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token)) as tool:
        expect(tool, "head a", "DENIED", "a container whose token is rejected",
               "HTTP 403, AccessDeniedException: not ***", "the role of the container")
        amazon.rule("/container", amazon.status(500))
        write(folder, "container", "container/token")
        expect(tool, "head a", "UNAVAILABLE", "the container's agent is down", "HTTP 500")
        expect(tool, "head a", "OK", "and back")
    TAP.equal(amazon.count("/latest"), 0, "the instance's role was never asked for")
    with Tool("s3://bucket", endpoint, instance(amazon)) as tool:
        expect(tool, "head a", "OK", "without a container's role it is the instance's")
    opened("s3://bucket", endpoint, dict(instance(amazon), AWS_WEB_IDENTITY_TOKEN_FILE=token),
           "half of a web identity does not lead to the instance's role", "AWS_ROLE_ARN")


ROLES = """
[profile job]
role_arn = arn:job
source_profile = keys
external_id = x
[profile second]
role_arn = arn:second
source_profile = job
[default]
role_arn = arn:job
source_profile = default
[profile environment]
role_arn = arn:job
credential_source = Environment
[profile container]
role_arn = arn:second
credential_source = EcsContainer
[profile instance]
role_arn = arn:second
credential_source = Ec2InstanceMetadata
[profile stranger]
role_arn = arn:foreign
source_profile = keys
[profile alone]
role_arn = arn:job
[profile circle]
role_arn = arn:job
source_profile = circle
[profile code]
role_arn = arn:job
source_profile = keys
mfa_serial = x
[profile nobody]
role_arn = arn:job
source_profile = not there
[profile half]
aws_access_key_id = x
"""


def roles(amazon, folder):
    """We assume a profile's role_arn, using the source credentials that the profile names."""
    endpoint = ["s3.endpoint=" + amazon.url]
    keys = "aws_access_key_id = %s\naws_secret_access_key = %s\n" % (servers.ID, servers.SECRET)
    files = dict(instance(amazon), AWS_ENDPOINT_URL_STS=amazon.url + "/sts",
                 AWS_CONFIG_FILE=write(folder, "roles", ROLES), AWS_SHARED_CREDENTIALS_FILE=write(
                     folder, "keys", "[default]\n%s[keys]\n%s[alone]\n%s" % (keys, keys, keys)))
    container = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": amazon.url + "/container",
                 "AWS_CONTAINER_AUTHORIZATION_TOKEN": "container/token"}
    own = {"AWS_ACCESS_KEY_ID": servers.ID, "AWS_SECRET_ACCESS_KEY": servers.SECRET}
    amazon.roles = {"arn:job": servers.ID, "arn:second": "anybody"}
    for profile, given, more in (("job", 1, {}), ("second", 2, {}), ("default", 1, {}),
                                 ("environment", 1, own), ("container", 2, container),
                                 ("instance", 2, {})):
        amazon.given = 0
        with Tool("s3://bucket", endpoint + ["s3.profile=" + profile],
                  dict(files, **more)) as tool:
            expect(tool, "head a", "OK", "profile %s assumes its role" % profile)
            TAP.equal(amazon.given, given, "with one request per step")
            amazon.rule("", amazon.status(403, "ExpiredToken", "over"), 2)
            tool.run("head a")
            expect(tool, "head a", "OK", "and again when it has expired")
    with Tool("s3://bucket", endpoint, dict(files, AWS_WEB_IDENTITY_TOKEN_FILE="/nonexistent",
                                            AWS_ROLE_ARN="x")) as tool:
        expect(tool, "head a", "OK", "a profile's role overrides a web identity")
    with Tool("s3://bucket", endpoint + ["s3.profile=stranger"], files) as tool:
        expect(tool, "head a", "DENIED", "a role that does not trust the keys", "arn:foreign",
               "AccessDenied, HTTP 403: %s is not authorized" % servers.ID, "must trust")
        for status, code, want, word in (
                (400, "Throttling", "BUSY", "Rate exceeded"),
                (400, "ExpiredTokenException", "DENIED", "must renew it"),
                (403, "SignatureDoesNotMatch", "DENIED", "secret access key"),
                (403, "RegionDisabledException", "DENIED", "disabled in this region"),
                (503, "ServiceUnavailable", "UNAVAILABLE", "Rate exceeded")):
            amazon.rule("/sts", amazon.status(status, code, "Rate exceeded"))
            answer = expect(tool, "put absent x 1 1", want, "STS says " + code, code, word)
            TAP.ok("must trust" not in answer, "the hint does not blame the trust policy", answer)
    for profile, parts in (("alone", ("source_profile or credential_source",)),
                           ("circle", ("a loop",)), ("code", ("mfa_serial",)),
                           ("nobody", ("profile not there", "no credentials")),
                           ("half", ("aws_secret_access_key is missing",))):
        opened("s3://bucket", endpoint, dict(files, AWS_PROFILE=profile),
               "refused: profile " + profile, *parts)


# ---- file encodings -------------------------------------------------------------------------

def saved(amazon, folder):
    """The same files as editors, Windows and PowerShell write them."""
    endpoint = ["s3.endpoint=" + amazon.url]
    text = "[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n" % (
        servers.ID, servers.SECRET)
    forms = t4test.saved_forms(text)
    forms += [("quotes", text.replace("= ", '= "').replace("\n", '"\n').replace(']"', "]").encode()),
              ("indented settings", text.replace("aws_", "    aws_").encode()),
              ("colons", text.replace(" = ", ": ").encode()),
              ("a quoted name", text.replace("default", '"default"').encode()),
              ("non-breaking spaces", text.replace(" = ", "\u00a0= ").encode()),
              ("tabs", text.replace(" = ", "\t=\t").replace("]", "]\t").encode())]
    for name, data in forms:
        with Tool("s3://bucket", endpoint,
                  {"AWS_SHARED_CREDENTIALS_FILE": write(folder, "saved", data)}) as tool:
            expect(tool, "head a", "OK", "a credentials file with " + name)
    for data, reason in ((text.partition("\n")[2], "line 1: expected a section"),
                         (text.replace("]", ""), "line 1: the section's name has no closing"),
                         (text.replace(" = ", " "), "line 2: expected name = value")):
        path = write(folder, "saved", data)
        opened("s3://bucket", endpoint, dict(instance(amazon), AWS_SHARED_CREDENTIALS_FILE=path),
               "a malformed file does not lead to the instance's role: " + reason,
               path + ", " + reason)
    with Tool("s3://bucket", endpoint,
              dict(instance(amazon), AWS_EC2_METADATA_DISABLED="true\r")) as tool:
        expect(tool, "head a", "DENIED", "a CR does not enable the metadata service again")
    config = write(folder, "config", '[profile "my work"]\r\nregion = "eu-west-3"\r\n%s' %
                   text.partition("\n")[2])
    with Tool("s3://bucket", endpoint, {"AWS_CONFIG_FILE": config, "AWS_PROFILE": "my work"}) as tool:
        expect(tool, "head a", "OK", "a quoted profile of the config file")
        TAP.ok("/eu-west-3/s3/" in amazon.requests[-1].headers["Authorization"], "its region")
    opened("s3://bucket", endpoint, {"AWS_SHARED_CREDENTIALS_FILE": write(
        folder, "saved", text.encode("utf-16-le"))}, "UTF-16 without a byte order mark",
           os.path.join(folder, "saved") + ", line 1: a NUL byte", "UTF-8")
    with Tool("s3://bucket", endpoint, {"AWS_ACCESS_KEY_ID": servers.ID + "\r",
                                        "AWS_SECRET_ACCESS_KEY": servers.SECRET + "\n",
                                        "AWS_REGION": "eu-west-3\r"}) as tool:
        expect(tool, "head a", "OK", "variables from a file with Windows line endings")
    identity = {"AWS_ROLE_ARN": "arn:role", "AWS_ENDPOINT_URL_STS": amazon.url + "/sts"}
    for name, data in t4test.saved_forms("identity+token\n"):
        with Tool("s3://bucket", endpoint, dict(identity, AWS_WEB_IDENTITY_TOKEN_FILE=write(
                folder, "token", data))) as tool:
            expect(tool, "head a", "OK", "a token file with " + name)
    pair = gcs_servers.certificate(folder)
    with open(pair[0]) as source:
        forms = t4test.saved_forms(source.read())
    with servers.Amazon(pair) as safe:
        for name, data in forms:
            with Tool("s3://bucket", settings(safe) + ["s3.ca_bundle=" + write(
                    folder, "bundle", data)]) as tool:
                expect(tool, "put any a 1 1", "OK", "a CA bundle with " + name)
        os.mkdir(folder + "/other")
        with open(gcs_servers.certificate(folder + "/other")[0]) as source:
            foreign = source.read()
        for encoding in ("ascii", "utf-16"):
            with Tool("s3://bucket", settings(safe) + ["s3.ca_bundle=" + write(
                    folder, "bundle", foreign.encode(encoding))]) as tool, open(pair[0]) as source:
                expect(tool, "head a", "UNAVAILABLE", "another CA's bundle is refused")
                write(folder, "bundle", source.read().encode(encoding))
                expect(tool, "head a", "OK", "the next connection uses a renewed bundle in " + encoding)
        opened("s3://bucket", settings(safe) + ["s3.ca_bundle=" + write(folder, "bundle", b"none")],
               {}, "a CA bundle without a certificate", "bundle has no certificate in PEM format")


# ---- a server -------------------------------------------------------------------------------

def wrong_secret(amazon):
    """A former leader waits for valid credentials, and logs that once, with the hint."""
    keys = {"AWS_ACCESS_KEY_ID": servers.ID, "AWS_SECRET_ACCESS_KEY": servers.SECRET}
    with t4test.T4(["--object-store=s3://bucket/server", "--s3-endpoint=" + amazon.url], keys) as t4:
        t4.start().stop()
        amazon.clear()
        t4.environment["AWS_SECRET_ACCESS_KEY"] = "wr0ng/secret"
        t4.start(wait=False)
        deadline = time.monotonic() + servers.SECONDS
        while amazon.count("GET /bucket/server/cluster") < 4 and time.monotonic() < deadline:
            time.sleep(0.1)
        lines = [line for line in t4.log().splitlines() if "not leading yet" in line]
        TAP.ok(len(lines) == 1 and "secret access key does not match" in lines[0] and
               amazon.count("GET /bucket/server/cluster") >= 4,
               "a wrong secret is reported once while it is tried again and again", *lines)
        TAP.ok("wr0ng/secret" not in t4.log(), "and is not in the log")


def regions(amazon):
    for region in ("de", "x", "auto", "US_east.1"):
        with Tool("s3://bucket", settings(amazon) + ["s3.region=" + region]) as tool:
            expect(tool, "head a", "OK", "a region of another service: " + region)


with servers.Amazon() as AMAZON, tempfile.TemporaryDirectory(prefix="t4test-") as FOLDER:
    AMAZON.objects["a"] = b""
    for part in (fixed_credentials, regions, wrong_secret):
        part(AMAZON)
    for part in (profiles, services, containers, roles, saved):
        part(AMAZON, FOLDER)
refusals()
TAP.equal(leaked(), [], "no secret was printed")
TAP.done()
