#!/usr/bin/env python3
"""559_contexts.t - a context names a server once, and its credentials go nowhere else.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import concurrent.futures
import json
import os
import pathlib
import re
import shlex
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import fleettest
import pki
import t4test

TAP = t4test.Tap()
TAP.equal(pki.ENVIRONMENT.pop("T4CONTEXTS"), os.devnull, "other tests do not read the developer's contexts")
pki.ENVIRONMENT.update(HOME=pki.FOLDER, XDG_CONFIG_HOME="")
FILE = pathlib.Path(pki.FOLDER, ".config/t4/contexts.yaml")
SECRETS = FILE.with_suffix(".yaml.secrets")
ANONYMOUS = "user name is empty"


def t4(line, **more):
    patient = [] if line.startswith(("context", "gc", "completion")) else ["--command-timeout=60s"]
    return pki.t4(*shlex.split(line), *patient, **more)


def do(*lines, **more):
    return "".join(pki.must(t4(line, **more)) for line in lines)


def says(line, wanted, name, **more):
    text = t4(line, **more).stdout
    TAP.ok(wanted in text and "hush" not in text, name, line, text)


def shown(name=""):
    return json.loads(do("context show --json " + name))


def managing():
    do("context add null --endpoints=a:1,unix:s --branch=b --token-file=password --insecure-skip-tls-verify")
    says("context show", "no context is selected", "adding a context does not select it")
    do("context use null", "context add null --update --branch= --key-password-file=password")
    TAP.equal(shown(), {"name": "null", "current": True, "endpoints": "a:1,unix:" + pki.path("s"), "file": str(FILE),
                        "insecure_skip_tls_verify": True, "token_file": pki.path("password"),
                        "key_password_file": pki.path("password")}, "paths are absolute, and --update changes single fields")
    says("context list", "does not apply while T4_ENDPOINTS", "a variable that hides it is named", T4_ENDPOINTS="b:1")
    for words, reason in (("null", "already exists"), ("../a", "not a valid name"), ("a --user=ann:hush", "password"),
                          ("a --password=hush", "--password-file"), ("a --user=ann --password-file=hush", "cannot read"),
                          ("a --endpoints=https://ann:hush@a:1", "password"), ("a --endpoints=ftp://a", "endpoint"),
                          ("a --database=", "needs a value"), ("a --from=password", "did not get the JSON")):
        says("context add --endpoints=a:1 " + words, reason, "add refuses " + words)
    good, before = FILE.read_text(), shown()
    for name, text in [*t4test.saved_forms(good), ("True", good.replace("true", "True").encode())]:
        FILE.write_bytes(text)
        TAP.equal(shown(), before, "a file with " + name)
    FILE.write_text(good.replace("endpoints", "endpoint"))
    says("context use --none", 'line 4: "endpoint" is not a field of a context\n  did you mean endpoints?', "a typo has its line")
    FILE.write_text(good)
    says("context list", '"Null" does not exist', "list warns of a missing context", T4_CONTEXT="Null")
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        list(pool.map(do, [f"context add c{n} --endpoints=a:1" for n in range(6)]))
    do("context remove null")
    TAP.equal(sorted(re.findall(r"^[a-z]\w+", do("context list"), re.M)), [f"c{n}" for n in range(6)], "no parallel change is lost")
    TAP.ok(os.path.exists(pki.path("password")), "remove keeps the user's own files")


def tenants(fleet):
    do(f"context add admin --endpoints={fleet.address} --use")
    password = re.search(r"only now: (\S+)", do("database create blue --save-context=blue"))[1]
    do("context add green --from=-", stdin=do("database create green --json").splitlines()[-1])
    do("put k blue --context=blue", "--context=green put k green")
    TAP.ok(password not in FILE.read_text() + do("context show blue") and
           not any(path.stat().st_mode & 0o77 for path in [SECRETS, *SECRETS.iterdir()]), "a password goes into a private file")
    TAP.ok(t4("database create red --save-context=blue").returncode and fleet.show("red").status == 404, "a taken name creates nothing")
    says("database drop missing", "using context admin", "a drop names its context")
    for line in ("database list", "database show green"):
        says(line, "green", "t4 %s ignores the selected database" % line, T4_DATABASE="blue")
    says("database list", "green", "and the selected branch", T4_BRANCH="trial")
    do("context use blue")
    says("get k", "blue", "the current context applies", ETCDCTL_USER="other:x")
    says("database list", "green", "its database does not apply to the catalog")
    says("database show missing", "this used the context blue", "and an error names it")
    os.symlink("127.0.0.1", pki.path("db.invalid"))
    says(f"database list --endpoints=db.invalid:{fleet.port}", "green", "the system resolves names, so /etc/hosts works without DNS",
         HOSTS_DIR=pki.FOLDER, LD_PRELOAD=t4test.BUILD_DIR + "/regress/preload/hosts.so")
    says("get k", "green", "the variable overrides it", T4_CONTEXT="green")
    says("get k --context=blue", "k\nblue", "the flag overrides all variables", T4_CONTEXT="green", T4_DATABASE="green",
         T4_ENDPOINTS=t4test.CLOSED_PORT, T4_USER="other", T4_PASSWORD="x")
    says("get k --context=bleu", "does not exist", "a typo reaches no server", T4_ENDPOINTS=fleet.address)
    for line in ("status", "inspect get k", "log"):
        says(line + " --context=blue", "blue" if line != "log" else "root", f"t4 {line} takes it too", T4_DATA_DIR="missing")
    says("log", "does not apply, because T4_DATA_DIR", "a store in a variable overrides the current context", T4_DATA_DIR="missing")
    says("log --data-dir=missing", "missing", "as does one in a flag")
    says("gc --dry-run", "needs a store", "no local store is guessed", T4_CONTEXT="blue", T4_ENDPOINTS=fleet.address)
    says("del k", f"t4 del: using context blue (blue at {fleet.address})\n1\n", "a deletion names its context")
    undo = re.search(r"t4 (\w+ .*--context=blue)$", do("restore --undo=3"), re.M)[1]
    do("context use green", undo)
    TAP.equal(do("get k", "get k --context=blue"), "k\ngreen\n", "a printed command keeps its context")
    kept = re.search(r"password stays in (.*), because", do("context remove green"))
    says(f"get k --context=admin --database=green --user=root --password-file={kept and kept[1]}", "k\ngreen",
         "remove keeps the only copy of a password")
    says("del k --context=blue", "T4_BRANCH selects trial, because the context blue names no branch\n"
         "t4 del: using context blue (branch trial of blue at", "a branch from a variable is named", T4_BRANCH="trial")
    do(f"context add down --endpoints={t4test.CLOSED_PORT} --use")
    text = pki.t4("backup", "save", "file://" + pki.path("backup"), "--object-store=file://" + pki.path("none"), "--command-timeout=10ms").stdout
    TAP.ok("cannot have the servers upload" in text, "a backup of a named store still asks the context's servers", text)


def credentials(server):
    """The server's two ports stand for two servers. A login on the wrong one would succeed."""
    plain, bare = server.address, server.url.removeprefix("https://")
    do(*(f"{line} --endpoints={plain}" for line in ("put k v", "user add root:hush", "user grant-role root root", "auth enable")))
    do(f"context add tls --endpoints={bare} --cacert=ca.pem --cert=client.pem --key=client.key --user=root --password-file=password --use")
    says(f"get k --context=tls --endpoints={server.url}", "k\nv", "--endpoints may pick a server of the context")
    for variables in ({}, {"T4_CONTEXT": "tls"}):
        says(f"get k --endpoints={plain}", ANONYMOUS, f"another server gets no login with {variables}", **variables)
    for variable in ("T4_ENDPOINTS", "ETCDCTL_ENDPOINTS"):
        says("get k", ANONYMOUS, "nor one in " + variable, **{variable: plain})
    for words in (f"get k --endpoints={bare},http://{plain}", f"get k --endpoints=http://{bare}", f"status --endpoints={plain}"):
        says(words + " --context=tls", "not in the context", "--context refuses " + words.split("=")[0])
    says("get k", "not in the context", "two variables must agree", T4_CONTEXT="tls", T4_ENDPOINTS=plain)
    says("endpoint health --cluster", f"does not name http://{plain}", "the list of members cannot attract them")
    says("get k --user=ann", "cannot prompt", "another user does not get the password")


def certificates(server):
    files = {"endpoints": server.url.encode(), "ca.crt": pki.read("ca.pem"), "tls.crt": pki.read("root.pem"), "tls.key": pki.read("root.key")}
    os.mkdir(pki.path("etcd"))
    for name, content in files.items():
        pki.write("etcd/" + name, content)
        pki.write("etcd/" + name.replace("tls", "healthcheck-client"), content)
    secret = {"kind": "Secret", "data": {name: base64.b64encode(content).decode() for name, content in files.items()}}
    pki.write("secret.json", json.dumps(secret, indent=2).encode("utf-16"))
    for source in ("--from=secret.json", "--from=etcd", f"--kubeadm --kubeadm-dir=. --endpoints={server.url}"):
        do("context add tls --update " + source)
        TAP.ok(do("get k") == "k\nv\n" and "user" not in shown(), "a context replaced by " + source.split()[0])
    TAP.equal(list(SECRETS.glob("tls.*")), [], "replaced keys are deleted")


pki.write("password", b"hush\n")
pki.cert("--host=127.0.0.1")
pki.cert("--client=root")
managing()
with fleettest.Fleet("--bcrypt-cost=4") as many:
    tenants(many)
with pki.T4(["--bcrypt-cost=4", "--client-tls-ca=" + pki.path("ca.pem"), "--client-cert-auth"]).start() as one:
    credentials(one)
    certificates(one)
TAP.done()
