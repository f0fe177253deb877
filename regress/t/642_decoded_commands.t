#!/usr/bin/env python3
"""642_decoded_commands.t - get, watch, inspect and branch select objects and decode them.

The values were recorded from a real API server. Each source must give the same answers: a server, its
directory, its store and a real etcd. No form of decoded output may contain a secret unless asked to.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import pty
import re
import select
import subprocess
import sys

import yaml

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest  # noqa: E402
import branchtest  # noqa: E402
import kubevalues  # noqa: E402
import t4test  # noqa: E402
from etcdclient import api, prefix_end  # noqa: E402

TAP = t4test.Tap()
SECONDS = 120
CLEAN = {name: value for name, value in os.environ.items()
         if not name.startswith(("ETCD", "T4_")) or name == "T4_PLUGIN_DIR"}
WEB, DB = ["--object=deployment/web", "-n", "shop"], ["--object=secret/db", "-n", "shop"]
WEB_KEY, DB_KEY = b"/registry/deployments/shop/web", b"/registry/secrets/shop/db"
IMAGE = "spec.template.spec.containers[name=nginx].image"


def run(*words, **environment):
    done = subprocess.run([t4test.T4.binary, *words], capture_output=True, timeout=SECONDS, env=CLEAN | environment)
    return done.returncode, done.stdout.decode(errors="replace"), done.stderr.decode()


def out(*words, **environment):
    status, text, error = run(*words, **environment)
    assert status == 0, (words, status, error)
    return text


def documents(text):
    return [json.loads(each) for each in re.findall(r"^\{.*?^\}", text, re.M | re.S)]


def lines(text):
    return [json.loads(line) for line in text.splitlines()]


def has(text, parts, name):
    missing = [part for part in parts if not re.search(part, text, re.M)]
    TAP.ok(not missing, name, *missing, text)


def exact(line):
    return "^" + re.escape(line) + "$"


def read_until(descriptor, end):
    text = b""
    while end.encode() not in text and select.select([descriptor], [], [], SECONDS)[0]:
        try:
            text += (piece := os.read(descriptor, 65536))
        except OSError:  # a terminal's other end is closed
            break
        if not piece:
            break
    return text.decode(errors="replace")


def watch(end, *words):
    """What a watch prints up to the text `end`."""
    with subprocess.Popen([t4test.T4.binary, "watch", *words], stdout=subprocess.PIPE, env=CLEAN) as process:
        text = read_until(process.stdout.fileno(), end)
        process.terminate()
        return text + process.stdout.read().decode(errors="replace")


def on_terminal(*words):
    ours, theirs = pty.openpty()
    with subprocess.Popen([t4test.T4.binary, *words], stdout=theirs, stderr=theirs, env=CLEAN):
        os.close(theirs)
        text = read_until(ours, "\0never")
    os.close(ours)
    return text


def reveals(text):
    """Whether a password is in the text: plain, in base64, or in a base64 string within it."""
    if re.search("hunter[23]|aHVudGVy", text):
        return True
    return any(b"hunter" in (raw := base64.b64decode(word[:len(word) // 4 * 4])) or b"aHVudGVy" in raw
               for word in re.findall(r"[A-Za-z0-9+/]{12,}", text))


# ---- get ------------------------------------------------------------------------------------

def check_get(server, step):
    at = "--endpoints=" + server.address
    text = out("get", at, *WEB, "--decode")
    now = yaml.safe_load(text)
    TAP.ok(text.startswith("apiVersion: apps/v1\nkind: Deployment\n") and now["spec"]["replicas"] == 0,
           "%s: one object is one YAML document" % server.name, text)
    TAP.equal(json.loads(out("get", at, WEB_KEY, "--decode", "-w", "json")), now, "its key gives the same as JSON")
    then = yaml.safe_load(out("get", at, *WEB, "--decode", "--rev=%d" % step["scale up"]))
    TAP.equal(then["spec"]["replicas"], 5, "--rev shows it as it was")
    brief = yaml.safe_load(out("get", at, *WEB, "--decode", "--brief"))
    TAP.ok(brief["spec"] == now["spec"] and {"managedFields", "resourceVersion"} <= now["metadata"].keys() - brief["metadata"].keys(),
           "--brief leaves out the bookkeeping", brief)

    everything = server.client.prefix(b"/registry/").kvs
    shop = [kv for kv in everything if b"/shop/" in kv.key or kv.key == b"/registry/namespaces/shop"]
    many = list(yaml.safe_load_all(out("get", at, "-n", "shop", "--decode")))
    TAP.ok(len(many) == len(shop) > 5 and many == documents(out("get", at, "-n", "shop", "--decode", "-w", "json")),
           "a namespace is a stream of documents, in YAML and in JSON", len(many), len(shop))

    def keys(*words):
        answer = json.loads(out("get", at, "-n", "shop", "-w", "json", *words))
        return [base64.b64decode(kv["key"]) for kv in answer.get("kvs", [])], answer["count"], "more" in answer

    names, newest = [kv.key for kv in shop], [kv.key for kv in sorted(shop, key=lambda kv: -kv.mod_revision)]
    secrets = [key for key in names if key.startswith(b"/registry/secrets/")]
    for words, want in (([], (names, len(names), False)), (["--keys-only"], (names, len(names), False)),
                        (["--limit=3"], (names[:3], 3, True)), (["--count-only", "--limit=1"], ([], len(names), False)),
                        (["--sort-by=MODIFY", "--order=DESCEND", "--limit=2"], (newest[:2], 2, True)),
                        (["--min-mod-rev=%d" % step["event"]], (newest[:1], 1, False)),
                        (["--prefix", "/registry/secrets/"], (secrets, len(secrets), False))):
        TAP.equal(keys(*words), want, "get -n shop " + " ".join(words))
    TAP.equal(out("get", at, *WEB), out("get", at, WEB_KEY), "without --decode a selection prints the stored bytes")


def check_large(server):
    """3,000 other objects and 150 selected ones, which take several pages."""
    at = "--endpoints=" + server.address
    keys = [b"/registry/configmaps/%s/c%04d" % (name, i)
            for name, n in ((b"a", 1500), (b"m", 150), (b"z", 1500)) for i in range(n)]
    for first in range(0, len(keys), 105):
        server.client.txn(success=[api.RequestOp(request_put=api.PutRequest(key=key, value=b"x" * 100))
                                   for key in keys[first:first + 105]])
    text = out("get", at, "--object=cm", "-n", "m")
    TAP.equal(text.split()[::2], [key.decode() for key in keys[1500:1650]], "a selection spans pages")
    _, text, calls = run("get", at, "--object=cm/c0007", "--debug", "--max-recv-bytes=6000")
    TAP.ok(len(text.split()) == 6 and calls.count("debug:") < 20, "it skips the other keys, and reads none of their values",
           text, calls)
    TAP.equal(out("inspect", "count", "--data-dir=" + server.data_dir, "--object=cm/c0007"), "3\n", "so does a directory")
    server.client.delete(keys[0], keys[1649] + b"\0")
    server.client.delete(keys[1650], keys[-1] + b"\0")


# kubectl 1.34 printed these two texts.
TRICKY = {
    "apiVersion": "v1", "kind": "T", "a10": [[1, 2], [], {}], "a9": None, "a_b": "", "aB": "x: y", "n": "1:20",
    "text": ["on", "0x1F", "1e3", "1e999", "1.2.3", "2024-01-02", "2024-01-02T03:04:05Z", "é\U0001F600", "a\tb"],
    "lines": ["a\nb", " a\n", "a \nb", "a\n\n"], "long": "word " * 20 + "end",
    "metadata": {"labels": {}}, "numbers": [2**63 - 1, 1.0, 0.1, 1234567.5, 1e-7, 1e21]}
TRICKY_YAML = r"""a_b: ""
a9: null
a10:
- - 1
  - 2
- []
- {}
aB: 'x: y'
apiVersion: v1
kind: T
lines:
- |-
  a
  b
- |2
   a
- "a \nb"
- |+
  a

long: word word word word word word word word word word word word word word word word
  word word word word end
metadata:
  labels: {}
"n": "1:20"
numbers:
- 9223372036854775807
- 1
- 0.1
- 1.2345675e+06
- 1e-07
- 1e+21
text:
- "on"
- "0x1F"
- "1e3"
- 1e999
- 1.2.3
- "2024-01-02"
- "2024-01-02T03:04:05Z"
- "é\U0001F600"
- "a\tb"
"""
TRICKY_JSON = ({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"labels": {}, "name": "t"},
                "spec": ["<a>&\n", 0.1, 1e-07, {}, []]}, r"""{
    "apiVersion": "example.com/v1",
    "kind": "Thing",
    "metadata": {
        "labels": {},
        "name": "t"
    },
    "spec": [
        "\u003ca\u003e\u0026\n",
        0.1,
        1e-7,
        {},
        []
    ]
}
""")


def check_other_values(server):
    at = "--endpoints=" + server.address
    server.client.put(b"tricky", json.dumps(TRICKY).encode())
    TAP.equal(out("get", at, "tricky", "--decode", "--print-value-only"), TRICKY_YAML, "YAML has kubectl's bytes")
    server.client.put(b"/registry/example.com/things/t", json.dumps(TRICKY_JSON[0]).encode())
    TAP.equal(re.sub(r',\n *"resourceVersion": "\d+"', "", out("get", at, "--object=thing/t", "--decode", "-w", "json")),
              TRICKY_JSON[1], "and so has JSON")
    odd = {"<<": {"a": 1}, "b": "0x" + "0" * 130}  # a merge key and a number, unless they are quoted
    server.client.put(b"odd", json.dumps(odd).encode())
    TAP.equal(yaml.safe_load(out("get", at, "odd", "--decode"))["decoded"], odd, "YAML reads back as the same value")
    for key, value in ((b"v/bytes", b"\xff\0"), (b"v/json", b'{"id": 18446744073709551615}'), (b"v/text", b"a: b")):
        server.client.put(key, value)
    TAP.equal(list(yaml.safe_load_all(out("get", at, "v/", "--prefix", "--decode", "--stream"))),
              [{"key": "v/bytes", "value_base64": "/wA="}, {"key": "v/json", "decoded": {"id": 2**64 - 1}},
               {"key": "v/text", "value": "a: b"}], "values that no format knows come with their keys")

    def changes(before, after):
        server.client.put(b"d", json.dumps(before).encode())
        revision = server.client.put(b"d", json.dumps(after, indent=1).encode()).header.revision
        text = out("inspect", "diff", at, "--decode", "--from-rev=%d" % (revision - 1))
        return [line.strip() for line in text.splitlines()[2:]]

    a, b, long = {"name": "a", "n": 1}, {"name": "b"}, "x" * 500
    for before, after, want in (
            ({"id": 2**64 - 1}, {"id": 2**64 - 2}, ["id: %d → %d" % (2**64 - 1, 2**64 - 2)]),
            ({"a.b": 1, "c": None}, {"a.b": "1", "d": "x\ny"},
             ['["a.b"]: 1 → "1"', "c: null → (none)", 'd: (none) → "x\\ny"']),
            ([a], [b, a | {"n": 2}], ['[name=b]: (none) → {"name":"b"}', "[name=a].n: 1 → 2"]),
            ([a, b], [b, a], ['[*].name: ["a","b"] → ["b","a"]']),
            ([a, a], [a, a | {"n": 2}], ["[1].n: 1 → 2"]),
            ([1, 2, 3], [1, 9, 2, 3], ["[1]: (none) → 9"]),
            ([long + "a"], [long + "b"], ['[0]: ...%sa" → ...%sb"' % ("x" * 24, "x" * 24)]),
            ({"a": 1, "b": 2}, {"b": 2, "a": 1}, ["(no field changed)"]),
            ("text", {"a": 1}, ['value: "\\"text\\"" → {"a":1}'])):
        TAP.equal(changes(before, after), want, "a diff of plain JSON: " + want[0][:60])
    TAP.equal(changes([0] * 1200, [1] * 1200)[999:], ["[999]: 0 → 1", "(and 200 more)"], "a diff is bounded")


# ---- changes --------------------------------------------------------------------------------

def check_watch(server, step):
    words = ["--endpoints=" + server.address, "--rev=%d" % step["namespace"]]
    text = watch("5 → 0", *words, *WEB, "--decode")
    has(text, [r"^REVISION +OP +MANAGER +OBJECT$", r"put +kubectl-create +Deployment shop/web\n    apiVersion: apps/v1$",
               r"put +kubectl-set +Deployment shop/web\n    %s: nginx:1.27 → nginx:1.28$" % re.escape(IMAGE),
               exact("    spec.replicas: 3 → 5")], "%s: a watch names the manager and the changed fields" % server.name)
    TAP.ok(not re.search("managedFields|resourceVersion|ReplicaSet shop", text), "without noise or other objects", text)
    events = lines(watch('"after":2}]', *words, "--object=widget", "--decode", "-w", "json"))
    TAP.equal([(e["object"]["name"], e["decoded"]["spec"]["size"], e.get("fields"), e["manager"]) for e in events[:2]],
              [("blue", 1, None, "kubectl-client-side-apply"),
               ("blue", 2, [{"path": "spec.size", "before": 1, "after": 2}], "kubectl-patch")], "also in JSON")
    text = watch("widgets/shop/blue", *words, "--object=widget")
    TAP.equal(set(re.findall(r"^/registry/.*|^progress", text, re.M)), {"/registry/example.com/widgets/shop/blue"},
              "without --decode it prints the selected events as before")


def check_inspect(name, source, step):
    def inspect(*words):
        return out("inspect", *words, *source)

    then = "--rev=%d" % step["scale up"]
    web = yaml.safe_load(inspect("get", *WEB, then, "--decode", "--brief"))
    TAP.ok(web["spec"]["replicas"] == 5 and "managedFields" not in web["metadata"], name + ": inspect get", web)
    kinds = [each["kind"] for each in documents(inspect("list", "-n", "shop", then, "--decode", "--json"))]
    TAP.ok({"Namespace", "Deployment", "Pod"} < set(kinds) and inspect("count", "-n", "shop", then) == "%d\n" % len(kinds),
           "list and count", kinds)
    has(inspect("history", *WEB, "--decode"), [r"kubectl-set\n    %s: nginx:1.27 → nginx:1.28$" % re.escape(IMAGE)], "history")
    rows = lines(inspect("diff", "--object=deploy", "--from-rev=%d" % step["deploy"], "--to-rev=%d" % step["scale down"],
                         "--decode", "--json"))
    TAP.ok([row["object"]["name"] for row in rows] == ["web"] and
           {"path": "spec.replicas", "before": 3, "after": 0} in rows[0]["fields"], "diff", rows)


def check_history(server):
    directory = "--data-dir=" + server.data_dir
    has(out("inspect", "history", directory, "--object=widget/blue", "--decode", "--origin", "--limit=1"),
        [r"^REVISION +OP +VERSION +LEASE +MANAGER +TIME +VIA +USER", r"kubectl-patch .* api .*\n    spec.size: 1 → 2\n\Z"],
        "history finds the only match, and the last row within the limit still has its diff")


def check_deleted(server, *sources):
    for space, name in (b"one", b"a"), (b"one", b"b"), (b"two", b"b"):
        key = b"/registry/example.com/gadgets/%s/%s" % (space, name)
        server.client.put(key, b'{"size":7}')
        server.client.delete(key)
    for source in "--endpoints=" + server.address, *sources:
        has(out("inspect", "history", source, "--object=gadget/a", "--decode"), [r"delete .*\n.* put .*\n    size: 7$"],
            server.name + ": history finds a deleted object by its short name")
        TAP.ok("several objects match" in run("inspect", "history", source, "--object=gadget/b")[2], "unless that is ambiguous")


def check_branches(family, server, step):
    at = "--endpoints=" + server.address
    sides = ["main@%d" % step["scale up"], "main@%d" % step["widget"]]
    text = out("branch", "diff", at, *sides, "-n", "shop", "--decode")
    has(text, [r"^Deployment shop/web +updated\n(    .*\n)*    spec.replicas: 5 → 0$", r"^Widget shop/blue +created$"],
        "branch diff shows fields")
    TAP.ok("CustomResourceDefinition" not in text, "of the selected objects", text)

    out("branch", "fork", "trial", at)
    trial = family.start("trial")
    trial.client.put(WEB_KEY, kubevalues.value(WEB_KEY, "set image"))
    trial.client.put(DB_KEY, kubevalues.value(DB_KEY, "secret"))
    trial.stop()
    server.client.delete(WEB_KEY)
    merge = ["branch", "merge", "trial", "--into=main", "--dry-run", "--decode", at]
    text, as_json = run(*merge)[1], run(*merge, "--json")[1]
    has(text, [r"^Deployment shop/web +conflict\n    ours:   deleted\n(    .*\n)*    theirs: spec.replicas: 0 → 5$",
               r"^Secret shop/db +updated\n    data.password: "], "a merge shows its conflicts and changes")
    conflict = lines(as_json)[1]
    TAP.ok("ours" not in conflict and {"path": "spec.replicas", "before": 0, "after": 5} in conflict["theirs"]["fields"],
           "also in JSON", conflict)
    TAP.ok(not reveals(text + as_json), "without secrets")


# ---- secrets, rights and mistakes -----------------------------------------------------------

def check_secrets(server, step):
    at = "--endpoints=" + server.address
    commands = [["get", at], ["get", at, "--at=%d" % step["secret"]], ["inspect", "get", at], ["inspect", "list", at],
                ["inspect", "history", at], ["inspect", "diff", at, "--from-rev=%d" % step["secret"]],
                ["branch", "diff", at, "main@%d" % step["secret"], "main"]]
    for form in "simple", "json":
        words = [*DB, "--decode", "--write-out=" + form]
        shown = [(command[:2], reveals(out(*command, *words)), reveals(out(*command, *words, "--show-secrets")))
                 for command in commands]
        follow = ["data.password", at, "--rev=%d" % step["service"], *words]
        shown.append(("watch", reveals(watch(*follow)), reveals(watch(*follow, "--show-secrets"))))
        TAP.equal([each for each in shown if each[1:] != (False, True)], [], form + ": secrets need --show-secrets")
    has(out("inspect", "history", at, *DB, "--decode"), [exact('    data.password: "(hidden)" → "(hidden)"')],
        "a changed secret shows as changed")

    revision = server.client.put(DB_KEY, kubevalues.value(DB_KEY, "secret")[:-9]).header.revision
    for form in "simple", "json":
        results = [run(*command, *DB, "--decode", "--write-out=" + form) for command in commands[:1] + commands[2:]]
        text = watch("cannot decode", at, "--rev=%d" % revision, *DB, "--decode", "--write-out=" + form)
        results.append((0, text, ""))
        TAP.equal([(status, "cannot decode" in text, reveals(text + error)) for status, text, error in results],
                  [(1, True, False)] * 3 + [(0, True, False)] * 4, form + ": a damaged Secret is reported, and not shown")
    TAP.ok(reveals(run("get", at, *DB, "--decode", "--show-secrets")[1]), "unless asked for")
    server.client.put(DB_KEY, kubevalues.value(DB_KEY, "change secret"))


def check_terminal(server):
    at = "--endpoints=" + server.address
    TAP.ok("add --decode" in on_terminal("get", at, WEB_KEY) and "--decode" not in on_terminal("get", at, "v/bytes") and
           run("get", at, WEB_KEY)[2] == "", "only a terminal gets a hint, and only if a format knows the value")
    TAP.ok("--show-secrets shows them" in on_terminal("get", at, *DB, "--decode"), "it is told of masks")
    key = b"/registry/example.com/things/\x1b[2J\nforged"
    for text in "a", "\x1b[2J\x9b\nforged":
        revision = server.client.put(key, json.dumps({"kind": "Thing", text: text}, ensure_ascii=False).encode()).header.revision
    text = on_terminal("inspect", "diff", at, "--decode", "--from-rev=%d" % (revision - 1))
    TAP.ok("forged" in text and not re.search("[\x1b\x9b]|^forged", text, re.M), "names and fields stay text", text)
    piped = [out(*command, at, "--decode", "--write-out=" + form) for form in ("simple", "json")
             for command in (["get", key], ["inspect", "diff", "--from-rev=%d" % (revision - 1)])]
    TAP.equal([text for text in piped if re.search("[\x1b\x9b]", text)], [], "also in a pipe, which may end at a terminal")
    server.client.delete(key)


def check_tenant(server):
    at, option = "--endpoints=" + server.address, "kubernetes.prefix=/tenant"
    server.client.put(b"/tenant/deployments/shop/web", kubevalues.value(WEB_KEY, "deploy"))
    texts = [out("get", at, *WEB, "--decode", "--plugin-option=" + option),
             out("get", at, *WEB, "--decode", T4_PLUGIN_OPTION="lmdb.map_size=1GB, " + option),
             out("get", at, *WEB, "--decode", "--at=now", "--plugin-option=" + option),
             out("inspect", "get", at, *WEB, "--decode", "--plugin-option=" + option)]
    TAP.equal([yaml.safe_load(text)["spec"]["replicas"] for text in texts], [3] * 4, "a tenant's prefix selects its objects")
    status, text, error = run("get", at, "-n", "shop", "--at=now", "--plugin-option=" + option)
    TAP.ok(status == 0 and "/tenant/deployments" in text and "/registry/" not in text, "a server without it shows no other tenant's", text, error)


def check_mistakes(server):
    at = "--endpoints=" + server.address
    for words, status, message in (
            (["get", "--decode"], 2, "KEY is missing"), (["get", "--object="], 2, "--object needs a value"),
            (["get", "--object=deployment/"], 2, "KIND/NAME"), (["watch", "--object=node", "-n", "a"], 2, "not in a namespace"),
            (["get", "other", *WEB], 2, "outside the given range"), (["get", "", *WEB], 2, "the key is empty"),
            (["get", "--object=deplyment"], 0, "no object matches"),
            (["get", *DB, "--decode", "-w", "protobuf"], 2, "--decode works only with"),
            (["watch", *DB, "--decode", "--hex"], 2, "--decode works only with"),
            (["get", *WEB, "--value-formats=none"], 2, "no value format can select"),
            (["inspect", "list", "-n", "shop", "--value-formats=none"], 2, "no value format can select"),
            (["get", *WEB, "--plugin-option=kubernets.prefix=/a"], 2, "does not set an option"),
            (["get", "none", "--show-secrets"], 0, "no effect without --decode"),
            (["inspect", "history", "--object=rs"], 1, "several objects match"),
            (["inspect", "get", "--object=deploy/none", "-n", "shop"], 1, "does not exist")):
        got = run(*words, at)
        TAP.ok(got[:2] == (status, "") and message in got[2], "t4 %s: %s" % (" ".join(words), message), *got)
    status, text = branchtest.ask(server, "txn", text="\nget -n shop\n\n\n")
    TAP.ok(status == 2 and "do not work in a transaction" in text, "t4 txn refuses a selection", text)


def check_rights(server, step):
    folder = b"/registry/deployments/shop/"
    authtest.add_user(server.client, "ann", (authtest.READ, folder, prefix_end(folder)))
    authtest.open_history(server.client, "ann")
    authtest.enable(server)
    ann = ["--endpoints=" + server.address, "--user=ann:" + authtest.password_of("ann"), "--decode"]
    for command in (["get", "--rev=%d" % step["event"]], ["get", "--at=%d" % step["event"]],
                    ["inspect", "diff", "--from-rev=1"]):
        TAP.ok("web" in out(*command, *ann, "--object=deploy", "-n", "shop"), command[1] + ": a user selects what she may read")
        denied = [run(*command, *ann, *selection) for selection in (DB, ["-n", "shop"])]
        TAP.ok(all(status == 1 and text == "" and "permission denied" in error for status, text, error in denied),
               "and nothing else", denied)


def check_etcd():
    etcd = t4test.reference()
    if etcd is None:
        TAP.skip("etcd is not installed")
        return
    with etcd:
        step = kubevalues.replay(branchtest.start(etcd).client, "event")
        check_get(etcd, step)
        check_watch(etcd, step)
        check_inspect("etcd", ["--endpoints=" + etcd.address], step)
        check_deleted(etcd)


def main():
    with branchtest.Family() as family:
        server = family.start("main")
        at = "--endpoints=" + server.address
        step = kubevalues.replay(server.client, "event")
        check_get(server, step)
        check_watch(server, step)
        check_history(server)
        for name, source in (("a server", [at]), ("a directory", ["--data-dir=" + server.data_dir]),
                             ("a store", family.store.options())):
            check_inspect(name, source, step)
        check_secrets(server, step)
        check_deleted(server, "--data-dir=" + server.data_dir)
        server.client.compact(step["event"])
        then = [out("get", at, *words, "--at=%d" % step["scale up"], "--decode") for words in (WEB, ["--object=deploy"])]
        TAP.equal([yaml.safe_load(text)["spec"]["replicas"] for text in then], [5, 5], "--at reaches a compacted object")
        check_large(server)
        check_other_values(server)
        check_terminal(server)
        check_tenant(server)
        check_mistakes(server)
        check_branches(family, server, step)
        check_rights(server, step)
    check_etcd()
    TAP.done()


main()
