#!/usr/bin/env python3
"""557_slips.t - after a slip, a command does what was meant or says what is wrong.

It covers repeated flags, variables, the choice of database and branch, and words from other tools.
556_every_flag.t tries each flag by itself.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import pathlib
import shlex
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))

import t4test  # noqa: E402
from running import Running  # noqa: E402

TAP = t4test.Tap()
if not os.path.exists(t4test.T4.binary):
    TAP.skip_all("t4 was not built")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith(("T4_", "ETCD"))}
MAIN = t4test.T4()
ORPHANS = []  # commands whose server is gone for good
FOLDER = pathlib.Path(MAIN.directory)
STORE = "file://%s/store" % MAIN.data_dir


def t4(line, stdin=""):
    """Runs a command line, which may begin with variables."""
    words = shlex.split(line)
    variables = dict(CLEAN, ETCDCTL_ENDPOINTS=MAIN.address, ETCDCTL_COMMAND_TIMEOUT="60s")
    while "=" in words[0]:
        variables.update([words.pop(0).split("=", 1)])
    return subprocess.run([t4test.T4.binary, *words], capture_output=True, text=True, timeout=120, cwd=FOLDER,
                          env=variables, input=stdin)


def expect(line, status=0, says=None, prints="", stdin=""):
    """`says` is part of standard error, which must otherwise be empty."""
    done = t4(line, stdin)
    TAP.ok(done.returncode == status and prints in done.stdout and (says in done.stderr if says else not done.stderr),
           "%s: %s" % (line.replace(str(FOLDER), "..."), says or prints.strip() or "no complaint"),
           done.returncode, done.stdout, done.stderr)
    return done


def repeated_and_extra_words():
    expect("put a 1 2", says="only the first 2 arguments count", prints="OK")
    expect("get a --rev=1000 --rev=2", says="--rev is given more than once", prints="a\n1\n")
    expect("get a --limit=1 --limit=1", prints="a\n1\n")
    expect(f"status --endpoints={t4test.CLOSED_PORT} --endpoints={MAIN.address}", says="more than once")
    expect(f"log --object-store=file:///none --object-store={STORE} --limit=1", says="--object-store is given more")
    expect("restore --in-place --to-revision=1 --prefix=b --prefix=a", 2, "--prefix is given more than once")
    expect("branch merge ci --into=main --prefix=", 2, "--prefix is empty")
    for expiry in ("0", "1us", "87601h"):
        expect("branch fork brief --expires=" + expiry, 2, "valid: 1ms to 87600h")
    expect("usage keys --period=0", 2, "valid: 1s to 7d")
    expect("usage disconnect --address=", 2, "needs a value")
    expect("branch unfork ci --branch-id=other", 2, "different branches")
    expect("script call m.f --idempotency-key=", 2, "needs a value")
    expect("txn", 2, "--at does not work in a transaction", stdin="\nget a --at=1\n\n\n")
    expect(f"get a --insecure-skip-tls-verify --endpoints=http://{MAIN.address}", says="do not use TLS")
    done = expect("get a --user=ann:hunter2 --auth-jwt-token=hunter3", says="--user has no effect with")
    TAP.ok("hunter" not in done.stderr, "a warning shows no value")


def variables():
    expect("T4_ENDPOINT=elsewhere:1 get a", says="did you mean T4_ENDPOINTS?")
    expect("T4_BRANH=ci get a", says="did you mean T4_BRANCH?")
    expect("T4_DRY_RUN=true gc --data-dir=none", 2, "T4_DRY_RUN has no effect; use --dry-run")
    expect(f"T4_ENDPOINTS={MAIN.address} ETCDCTL_USER=ann get a", says="ETCDCTL_USER has no effect")
    expect("T4_MY_SCRIPTS_OWN=1 T4_LISTEN=:1 T4_S3_REGION=x T4_USER= log", prints="a")


def empty_variables():
    # If a refusal is missing, the context keeps the command away from the default endpoint.
    own = f"T4CONTEXTS={FOLDER}/own-contexts"
    assert t4(f"{own} context add own --endpoints={MAIN.address}").returncode == 0
    for name in ("T4_BRANCH", "T4_DATABASE", "T4_ENDPOINTS", "ETCDCTL_ENDPOINTS"):
        expect(f"{own} T4_CONTEXT=own {name}= del a", 2, name + " is empty")
    for name in ("OBJECT_STORE", "S3_PREFIX", "DATA_DIR", "BRANCH", "CONFIG", "STANDBY_OF", "FROM_SNAPSHOT", "HISTORY_RETENTION",
                 "OBJECT_STORE_ENCRYPTION_KEY_FILE", "INITIAL_USERS", "CLIENT_TLS_CA", "TRUSTED_CA_FILE", "PEER_TLS_CA", "AUDIT_LOG"):
        for command in ("run --check", "etcd --dry-run"):
            expect(f"T4_{name}= {command}", 2, f"T4_{name} is empty")
    expect("T4_OBJECT_STORE= restore list", 2, "T4_OBJECT_STORE is empty")
    expect("T4_DATA_DIR= wal export", 2, "T4_DATA_DIR is empty")
    expect(f"T4_OBJECT_STORE_ENCRYPTION_KEY_FILE= restore --from={STORE} --into=file://{FOLDER}/unsealed", 2, "KEY_FILE is empty")
    (FOLDER / "store.yaml").write_text(f"object-store: {STORE}\n")
    expect("T4_OBJECT_STORE= log --config=store.yaml", 2, "T4_OBJECT_STORE is empty")
    expect(f"T4_BRANCH= T4_ENDPOINTS= T4_OBJECT_STORE= T4_CONTEXT= get a --branch=main --endpoints={MAIN.address}", prints="a\n1\n")
    for line in ("T4_THREADS= T4_S3_SESSION_TOKEN= T4_ENDPOINTS= T4_DATA_DIR= run --check --data-dir=unused", "T4_BRANCH= etcd --version",
                 "ETCD_TRUSTED_CA_FILE= ETCD_DATA_DIR= etcd --dry-run", f"T4_ENDPOINTS= log --object-store={STORE}"):
        done = t4(line)
        TAP.ok(done.returncode == 0, line, done.stderr)


def which_database():
    expect("status --json", prints='"state"')
    expect("verify", prints=STORE)
    expect("gc", 2, "pass --data-dir=" + MAIN.data_dir)
    expect(f"status --endpoints={MAIN.address} --object-store={STORE}", 2, "mutually exclusive")
    expect(f"T4_OBJECT_STORE=file:///none verify --data-dir={MAIN.data_dir}", says="has its own store", prints=STORE)
    expect(f"verify --object-store={STORE} --data-dir=none", says="--data-dir has no effect")
    expect(f"verify --object-store={STORE} --s3-region=x", says="--s3-region has no effect")
    expect(f"log --object-store={STORE} --user=ann", says="--user has no effect, because no server is asked")
    away = f"ETCDCTL_ENDPOINTS={t4test.CLOSED_PORT} "
    expect(away + f"inspect get a --json --object-store={STORE}", prints='"value":"1"')
    expect(away + f"inspect meta --object-store={STORE}", prints=STORE)
    expect(f"ETCDCTL_ENDPOINTS= inspect history a --origin --object-store={STORE}", prints="command")
    expect("import none.ndjson", 2, "the target is missing")


def which_branch():
    for line in ("put a 2", "del a", "restore --in-place --to-revision=1", "mark here", "status", "defrag",
                 "inspect list", "user add bob:x", "snapshot save none", "endpoint health"):
        expect("T4_BRANCH=typo " + line, 1, "branch typo")
    expect("T4_BRANCH=main get a", prints="a\n1\n")
    for command in ("inspect list", "wal export"):
        expect(f"{command} --branch=ci --data-dir={MAIN.data_dir}", 1, "is not its data directory")
    expect("T4_BRANCH=new branch create new", prints="forked new")
    expect("T4_BRANCH=ci branch delete new", 2, "would work on new")
    TAP.ok("new" not in expect("T4_BRANCH=ci branch list", prints="ci").stdout, "it lists only that branch")
    expect("branch delete new", says="cannot be undone", prints="new")
    with t4test.T4(["--object-store=" + STORE], {"T4_BRANCH": "ci"}) as branch:
        at = " --endpoints=" + branch.start().address
        expect("T4_BRANCH=ci put a on-ci" + at, prints="OK")
        lease = t4("lease grant 5" + at).stdout.split()[1]
        ORPHANS.append(Running([t4test.T4.binary, "lease", "keep-alive", lease, "--command-timeout=60s", at.strip()], CLEAN))
        ORPHANS[0].take(1)
        expect("T4_BRANCH=main put a 3" + at, 1, "serves ci")
        expect(f"inspect get a --branch=ci --object-store={STORE}", prints="on-ci")
        expect(f"T4_BRANCH=ci wal export --object-store={STORE}", prints="on-ci")
    expect("get a", prints="a\n1\n")


def usual_words():
    for line, pointer in (("backup", "t4 snapshot save"), ("revert", "t4 undo"), ("fork", "t4 branch fork"),
                          ("cluster", "t4 member list"), ("branch rm", "t4 help branch delete"),
                          ("statsu", "did you mean t4 status?")):
        expect(line, 2, pointer)
    for line in ("branch rest", "branch renew", "dell", "user delet", "recovery"):
        TAP.ok("did you mean" not in t4(line).stderr, line + " suggests nothing that destroys")


def snapshots():
    """Also: t4 run warns of its own slips, and a lease outlives the server that renewed it first."""
    lease = expect("lease grant 12", prints="granted").stdout.split()[1]
    other = t4test.T4(["--s3-region=x", "--threads=1", "--threads=2"], {"T4_GCS_ENDPOINT": "http://127.0.0.1:1"})
    keeper = Running([t4test.T4.binary, "lease", "keep-alive", lease, "--command-timeout=60s",
                      f"--endpoints={MAIN.address},{other.address}"], CLEAN)
    keeper.take(1)
    expect("snapshot save s.db", prints="saved")
    expect("snapshot restore s.db", 2, "--data-dir is missing")
    expect("snapshot restore s.db --data-dir=" + MAIN.data_dir, 1, "is not empty")
    expect(f"snapshot restore s.db --data-dir={other.data_dir} --name=m1 --bump-revision=1000 --mark-compacted",
           says="--name has no effect", prints="Restored")
    (FOLDER / "no-hash.db").write_bytes((FOLDER / "s.db").read_bytes()[:-32])
    for command in ("status no-hash.db", "restore no-hash.db --data-dir=unhashed --bump-revision=100000000000 --mark-compacted"):
        expect("snapshot " + command, 1, "no hash")
        expect("snapshot " + command + " --skip-hash-check")
    expect("export s.ndjson", prints="revision")
    expect("snapshot restore s.ndjson --data-dir=new", 1, "t4 import")
    expect("restore --from=s.db --data-dir=new", 2, "t4 snapshot restore")
    with other.start():
        MAIN.stop()
        TAP.ok(any("connection was lost" in line for line in keeper.take(1, errors=True)), "keep-alive notices")
        lines = keeper.take(keeper.lines.qsize() + 1)
        TAP.ok("keepalived" in lines[-1] and keeper.stop() == 0, "and renews through the next endpoint", lines)
        answer = json.loads(t4("get a -w json --endpoints=" + other.address).stdout)
        TAP.ok(answer["count"] == 1 and answer["header"]["revision"] > 1000, "the restored directory serves", answer)
        for text in ("--s3-region has no effect", "T4_GCS_ENDPOINT has no effect", "--threads is given more than once"):
            TAP.ok(text in other.log(), "t4 run: " + text, other.log())


def sealed_copies():
    (FOLDER / "keys").write_text("one:%s\n" % ("ab" * 32))
    (FOLDER / "keys").chmod(0o600)
    keys = " --object-store-encryption-key-file=%s/keys" % FOLDER
    sealed, clear = f"seal+file://{FOLDER}/sealed", "the copy is not encrypted"
    expect(f"restore --from={STORE} --into={sealed}" + keys)
    expect(f"restore --from={sealed} --into=file://{FOLDER}/plain --standby-unsealed" + keys, says=clear)
    expect(f"restore --from={sealed} --into=seal+file://{FOLDER}/again" + keys)
    expect(f"store move --object-store={sealed} --to=file://{FOLDER}/moved --dry-run --standby-unsealed" + keys, says=clear)
    with t4test.T4(["--object-store=" + sealed, keys.strip()]) as server:
        expect("snapshot save clear.db --endpoints=" + server.start().address, says=clear)


def causes():
    (FOLDER / "users.json").write_text('{"users": {"root": {"roles": ["root"], "password": "hunter2"}}}')
    TAP.ok("hunter2" not in expect("auth apply users.json", 2, "password_file").stderr, "and not the password")
    expect("role add shop", prints="created")
    expect("role grant-permission shop read /shop/*", says="is not a wildcard")


def certificates():
    (FOLDER / "secret").write_text("hunter2\n")
    expect("cert --host=old.example", prints="old.example\n")
    expect("cert --host=new.example", says="not valid for old.example", prints="it replaces a certificate for")
    expect("cert --client=ann --p12-password-file=secret", prints="ann.p12")
    expect("cert --client=ann", 2, says="ann.p12 has a password")
    expect("cert --client=ann --p12-password-file=secret", prints="with your password")
    for name, password in (("client", ""), ("ann", "hunter2")):
        done = subprocess.run(["openssl", "pkcs12", "-in", FOLDER / "t4-certs" / (name + ".p12"), "-nodes",
                               "-passin", "pass:" + password], capture_output=True, text=True)
        TAP.ok("PRIVATE KEY" in done.stdout and (FOLDER / "t4-certs" / (name + ".pem")).read_text() in done.stdout,
               name + ".p12 has the certificate and its key", done.stderr)


def blanks_in_passwords():
    (FOLDER / "blank").write_text("secret \r\n")
    (FOLDER / "users").write_text('{"users": {"root": {"roles": ["root"], "password_file": "blank"}}}')
    with t4test.T4(["--bcrypt-cost=4", "--initial-users=%s/users" % FOLDER]).start() as server:
        login = " --user=root --password-file=blank --endpoints=" + server.address
        expect("auth apply users" + login, says="password of root begins or ends with a space")
        TAP.ok("ends with a space" in server.log(), "--initial-users warns of it too", server.log())
        expect("user add ann --new-user-password-file=blank" + login, says="ends with a space")
        expect("user passwd root --interactive=false" + login, stdin="secret\n")
        expect("get a" + login, 1, says="ends with a space")
        expect("status" + login, 1, says="ends with a space")


with MAIN.start():
    t4("put a 1")
    t4("branch fork ci")  # this also uploads the log
    for part in (repeated_and_extra_words, variables, empty_variables, which_database, which_branch, usual_words, causes, certificates,
                 sealed_copies, snapshots, blanks_in_passwords):
        part()
TAP.ok(ORPHANS[0].process.wait(120) == 1, "without any server, keep-alive gives up")
TAP.done()
