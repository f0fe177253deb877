#!/usr/bin/env python3
"""647_undo_fields.t - t4 undo: periods, filters, and the fields of Kubernetes objects.

regress/kubernetes/undo.t compares it with Kubernetes' libraries, and regress/node/undo.t runs it under real pods.

SPDX-License-Identifier: Apache-2.0
"""

import copy
import json
import os
import re
import shlex
import subprocess
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import kubeobjects
import kubevalues
import t4test
from etcdclient import Client
from pasttest import call, refusal, values, write
from resttest import Rest

TAP = t4test.Tap()
SERVER = t4test.T4([authtest.FAST])
APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
KINDS = kubeobjects.KINDS | {"DaemonSet": ("apps/v1", "daemonsets")}


def t4(*words):
    done = subprocess.run([SERVER.binary, *map(str, words)], env=os.environ | {"T4_ENDPOINTS": SERVER.address},
                          text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300)
    return done.returncode, done.stdout


def decoded(key):
    return json.loads(t4("get", key, "--decode", "--show-secrets", "-wjson")[1])


def revision():
    return C.range(b"-").header.revision


def patched(old, patch):
    """A JSON merge patch."""
    if not isinstance(patch, dict):
        return copy.deepcopy(patch)
    merged = dict(old or {}) | {name: patched((old or {}).get(name), value) for name, value in patch.items()}
    return {name: value for name, value in merged.items() if value is not None}


class Object:
    """An object in JSON. Each write returns its revision."""

    def __init__(self, kind, path, manager=None, **members):
        self.key = ("/registry/%s/%s" % (KINDS[kind][1], path)).encode()
        first = {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": {"name": path.split("/")[-1], "uid": path}}
        self.created = self.patch(manager, **patched(first, members))

    def get(self, *path):
        value = json.loads(values(C, self.key, b"").get(self.key, "null"))
        for name in path:
            value = value and value.get(name)
        return value

    def patch(self, manager=None, **members):
        value = patched(self.get(), members)
        if manager:
            entries = [each for each in value["metadata"].get("managedFields", []) if each["manager"] != manager]
            fields = {"f:data": {"f:" + name: {} for name in members["data"]}}
            value["metadata"]["managedFields"] = [*entries, {"manager": manager, "time": str(revision()), "fieldsV1": fields}]
        return C.put(self.key, json.dumps(value).encode()).header.revision

    def delete(self):
        return C.delete(self.key).header.revision


def recorded():
    """What a real API server and its controllers wrote."""
    web, steps = "/registry/deployments/shop/web", kubevalues.replay(C, "change widget")
    C.compact(revision())
    old, bad = decoded(web), steps["scale up"] + 1
    status, out = t4("restore", "--undo=%d" % bad)
    new = decoded(web)
    TAP.equal((status, [path for path, _, _ in kubevalues.differences(old, new) if "managedFields" not in path]),
              (0, [".metadata.generation", ".metadata.resourceVersion", ".spec.template.spec.containers[].image"]),
              "a new image is undone, although the controller and a scale have written since")
    TAP.equal((new["metadata"]["generation"] - old["metadata"]["generation"],
               [each["manager"] for each in new["metadata"]["managedFields"] if "f:image" in json.dumps(each)]),
              (1, ["kubectl-create"]), "the generation rises, and the field has its old manager again")
    TAP.equal(call(C, "Undo", revision=bad).revision, 0, "repeating it writes nothing")

    scale = ["undo", "--since=%d" % steps["deploy"], "--manager=kubectl", "-n", "shop"]
    status, out = t4(*scale)
    TAP.ok(status == 1 and "spec.replicas: 0 → 3" in out and decoded(web) == new, "a later change of the field is a conflict", out)
    TAP.ok(re.search(r"web: its change at revision \d+ stays", out), "a change without a manager is named", out)
    TAP.equal([(t4(*scale, "--on-conflict=" + how)[0], decoded(web)["spec"]["replicas"]) for how in ("keep", "overwrite")],
              [(0, 0), (0, 3)], "which can be kept or overwritten")
    secrets = ["undo", "--since=%d" % steps["secret"], "--object=secrets"]
    TAP.ok("aHVudGVyMg==" in t4(*secrets, "--dry-run", "--show-secrets")[1], "a preview shows a secret on request")
    out = t4(*secrets)[1]
    key = b"/registry/secrets/shop/db"
    TAP.ok(values(C)[key] == kubevalues.value(key, "secret") and '"(hidden)" → "(hidden)"' in out,
           "a Secret gets the API server's own bytes back, and stays masked", out)


def encodings():
    def field(number, *parts):
        data = b"".join(parts)
        return varint(number << 3 | 2) + varint(len(data)) + data

    def varint(n):
        return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)

    def pod(image, own, others):
        container = field(2, field(1, b"main"), field(2, image), field(900, own), field(901, others), field(901, b"\xff"))
        body = field(2, field(1, field(1, b"p")), field(2, container, field(45, b"Host")))
        return b"k8s\0" + field(1, field(1, b"v1"), field(2, b"Pod")) + body + field(3) + field(4)

    key = b"/registry/pods/new/p"
    bad = [write(C, {key: pod(*each)}) for each in ((b"\xfe", b"1", b"1"), (b"bad", b"2", b"1"), (b"bad", b"2", b"3"))][1]
    call(C, "Undo", revision=bad)
    TAP.equal(values(C)[key], pod(b"\xfe", b"1", b"3"), "unknown fields are reversed or kept like any others")
    TAP.equal(decoded(key.decode())["spec"].get("podNetwork"), "Host", "the fields of Kubernetes 1.38 have names")

    key, value, _ = next(each for each in kubevalues.objects() if each.value.startswith(b"\xd9\xd9\xf7"))
    write(C, {key: value})
    old = decoded(key.decode())
    del old["metadata"]["resourceVersion"]
    bad = write(C, {key: json.dumps(old | {"spec": {}}).encode()})
    write(C, {key: json.dumps(old | {"spec": {}, "later": 0.1}).encode()})
    call(C, "Undo", revision=bad)
    TAP.equal([decoded(key.decode())[name] for name in ("spec", "later")], [old["spec"], 0.1], "CBOR merges with JSON")

    key = b"/registry/secrets/new/sealed"
    _, bad, later = [write(C, {key: b"k8s:enc:aesgcm:v1:a:" + text}) for text in (b"1", b"2", b"3")]
    TAP.equal((call(C, "Undo", revision=bad).unresolved, call(C, "Undo", revisions=[later, bad]).updated, values(C)[key][-1:]),
              (1, 1, b"1"), "an encrypted value goes back as a whole")


def rules():
    def env(names):
        return {"containers": [{"name": "main", "env": [{"name": name} for name in names]}]}

    def volume(source):
        return {"volumes": [{"name": "v", source: {}}]}

    def ports(*items):
        return {"ports": [{"id": n, "to": to} for n, to in items]}

    owned = {"f:spec": {"f:ports": {'k:{"id":1}': {".": {}, "f:to": {}}}, "f:whole": {}}}
    for n, (name, kind, before, after, now, expected) in enumerate([
            ("an item returns to its place", "Pod", env("abc"), env("ax"), env("yaxz"), env("yabcz")),
            ("a new order is reversed", "Pod", env("abc"), env("cab"), env("cazb"), env("azbc")),
            ("a list that the change began keeps later items", "Pod", {"containers": [{"name": "main"}]}, env("a"), env("ab"), env("b")),
            ("a list with a key twice is not merged", "Pod", env("aa"), env("aab"), env("aabc"), None),
            ("a volume never gets two sources", "Pod", volume("secret"), volume("emptyDir"), volume("hostPath"), None),
            ("half a struct is not left behind", "Pod", {}, {"os": {"name": "a"}}, {"os": {"name": "a", "x": "b"}}, None),
            ("a custom resource's list merges by its keys", "Widget", ports((1, "a")), ports((1, "b")), ports((2, "c"), (1, "b")),
             ports((2, "c"), (1, "a"))),
            ("its other lists do not", "Widget", {"l": [1]}, {"l": [2]}, {"l": [2, 3]}, None),
            ("nor does its atomic map", "Widget", {"whole": {"a": 1}}, {"whole": {"a": 2}}, {"whole": {"a": 2, "b": 1}}, None)]):
        o = Object(kind, "rules/%d" % n, spec=before, metadata={"managedFields": [{"manager": "m", "fieldsV1": owned}]})
        bad, _ = o.patch(spec=after), o.patch(spec=now)
        TAP.equal((call(C, "Undo", revision=bad, accept="refused-update").unresolved, o.get("spec")), (0, expected) if expected else (1, now), name)

    def applied(n, node, seconds):
        spec = {"minReadySeconds": seconds, "template": {"spec": {"nodeName": node}}}
        text = json.dumps({"spec": spec}, separators=(",", ":")).replace("&", "\\u0026") + "\n"
        return {"spec": spec, "metadata": {"generation": n, "annotations": {APPLIED: text, "deprecated.daemonset.template.generation": str(n)}}}

    o = Object("DaemonSet", "rules/d", **applied(1, "a&\t\\u0009", 1))
    bad, _ = o.patch(**applied(2, "b", 1)), o.patch(**applied(3, "b", 2))
    call(C, "Undo", revision=bad)
    TAP.equal(o.get(), patched(o.get(), applied(4, "a&\t\\u0009", 2)), "kubectl's copy of the manifest follows, and counters only rise")


def filters():
    web, db, gone, other = [Object("ConfigMap", path, "helm", data={"a": "1"}, metadata={"labels": {"app": path[2:]}})
                            for path in ("f/web", "f/db", "f/gone", "g/web")]
    since = "--since=%d" % revision()
    first = web.patch("helm", data={"a": "2"})
    edit = web.patch("kubectl-edit", data={"b": "1"})
    call(C, "Checkpoint")
    second = [web.patch("helm", data={"a": str(n)}) for n in range(3, 23)]
    removal = db.patch(data=None, metadata={"managedFields": None})
    deletion = [gone.patch(metadata={"deletionTimestamp": "2026-01-01T00:00:00Z"}), gone.delete()]
    new = Object("Secret", "f/release", "Helm", data={"a": ""})
    other.patch("helm", data={"a": "2"})

    def log(*flags):
        return sorted(json.loads(line)["revision"] for line in t4("log", since, "-n", "f", "--json", *flags)[1].splitlines() if line[0] == "{")

    by_helm = [first, *second, removal, *deletion, new.created]
    TAP.equal([log("--limit=0", flag) for flag in ("--manager=helm", "--manager=x,kubectl*", "--manager=kubectl", "--manager=-")],
              [by_helm, [edit], [], [removal, *deletion]], "t4 log selects by manager")
    TAP.equal([log("-l", labels) for labels in ("app=db", "app,app!=web", "app in (db, gone),app notin (db)", "!app")],
              [[removal], [removal, *deletion], deletion, [new.created]], "and by label")
    rest = Rest(SERVER)
    for order in ("asc", "desc"):
        pages = rest.items("/revisions", after=first - 1, namespace="f", manager="helm", limit=3, order=order)
        TAP.equal([int(each["revision"]) for each in pages], sorted(by_helm, reverse=order == "desc"), "short pages miss nothing, " + order)
    twenty = "--until=%d" % (first + 19)
    TAP.equal(["--limit=0" in t4("log", since, "-n", "f", *flags)[1].splitlines()[-1]
               for flags in ([], [twenty], ["--manager=helm"], ["--manager=helm,kubectl*", twenty])],
              [True, False, True, False], "a list that is cut short says so")
    dry = rest.post("/undo", {"since": str(first - 1), "manager": "helm", "labels": "app=web"}, dry_run="true")
    TAP.equal([each["key"].encode() for each in dry["items"]], [web.key, other.key], "REST has the same filters")

    def state():
        return [o.get("data") for o in (web, db, gone, new, other)]

    after = state()
    status, out = t4("undo", since, "-n", "f", "--manager=helm")
    TAP.equal((status, state(), gone.get("metadata", "deletionTimestamp")),
              (0, [{"a": "1", "b": "1"}, {"a": "1"}, {"a": "1"}, None, {"a": "2"}], None), "t4 undo reverses what t4 log has listed")
    TAP.ok("Nothing is left" in t4("undo", since, "-n", "f", "--manager=helm")[1], "once")
    TAP.equal((t4(*shlex.split(re.search("To undo this: t4 (.*)", out)[1]))[0], state()), (0, after), "the undo can be undone")
    TAP.equal([t4("undo", *words)[0] for words in ([], ["--manager=helm"], [since, "--manager="], ["9-8"], [5, since],
                                                   [since, "-l", "a in b"], [since, "--manager=nobody"])],
              [2] * 5 + [1] * 2, "a slip undoes nothing")


def creations():
    used, bound = Object("ConfigMap", "c/used", data={"a": "1"}), Object("Pod", "c/bound", spec={})
    used.patch(data={"b": "1"})
    bound.patch(spec={"nodeName": "n"}, status={"phase": "Running"}, metadata={"finalizers": ["cleanup"]})
    r = call(C, "Undo", revisions=[used.created, bound.created], strategy="OURS")
    TAP.equal([d.key for d in r.conflicts], [used.key], "later work on a created object is a conflict, unless the control plane did it")
    TAP.ok(bound.get("metadata", "deletionTimestamp"), "finalizers get their turn")
    call(C, "Undo", revision=bound.delete())
    TAP.equal((bound.get("kind"), bound.get("metadata", "deletionTimestamp")), ("Pod", None), "what returns is not being deleted")
    bad = [used.patch(data={"a": "0"}), used.delete()]
    call(C, "Undo", revision=bad[1])
    TAP.equal((call(C, "Undo", revisions=bad).updated, used.get("data", "a")), (1, "1"), "an object that is already back gets its old fields")
    bad = [used.patch(data={"a": text}) for text in "234"][::2]
    TAP.equal([call(C, "Undo", revisions=bad, strategy=how).conflicting for how in ("FAIL", "THEIRS", "FAIL")] + [used.get("data", "a")],
              [1, 1, 0, "1"], "a write between two undone ones is a conflict too")


def deletions_that_spread():
    definition, space = Object("CustomResourceDefinition", "gadgets.example.com"), Object("Namespace", "held")
    claim = Object("PersistentVolumeClaim", "c/data")
    claim.patch(metadata={"finalizers": ["protection"], "annotations": {"pv.kubernetes.io/bind-completed": "yes"}})
    before = Object("Gadget", "held/g").created
    for o, danger in ((definition, "missing-definition"), (space, "missing-namespace"), (claim, "volume-deleted")):
        direct, printed = t4("undo", o.created)[1], t4("undo", o.created, "--print=kubectl")[1]
        TAP.ok("--accept=" + danger in direct and revision() == before and danger in printed and "kubectl delete" not in printed,
               "the danger %s stops an undo, also through kubectl" % danger, direct, printed)

    owner = Object("DaemonSet", "c/owner", metadata={"managedFields": [{"manager": "helm", "operation": "Apply"}]})
    pod = Object("Pod", "c/owned", metadata={"ownerReferences": [{"uid": "c/owner", "controller": True}]})
    deleted, _ = owner.delete(), pod.delete()
    status, out = t4("undo", deleted, "--print=kubectl")
    TAP.ok(status == 0 and "owned: it does not come back" in out, "what a controller makes again does not count as missing", out)
    TAP.ok('"managedFields":[{"manager":"helm"' in out, "kubectl hands the fields back to their manager", out)


def busy_controller():
    o, stop, lost = Object("Widget", "busy/w", spec={"a": 1}, status={"n": 0}), threading.Event(), []
    bad = o.patch(spec={"a": 2})

    def count():
        n = 0
        while not stop.is_set():
            kv = C.range(o.key).kvs[0]
            value = json.loads(kv.value)
            lost.append(value["status"]["n"] != n)
            put = {"key": o.key, "value": json.dumps(value | {"status": {"n": n + 1}}).encode()}
            n += C.txn(compare=[{"key": o.key, "target": "MOD", "mod_revision": kv.mod_revision}], success=[{"request_put": put}]).succeeded

    thread = threading.Thread(target=count)
    thread.start()
    try:
        for _ in range(9):
            bad = call(C, "Undo", revision=bad).revision
    finally:
        stop.set()
        thread.join()
    TAP.equal((o.get("spec"), set(lost)), ({"a": 1}, {False}), "a controller that writes all the time loses nothing, and stops nothing")


def plain_keys():
    lease = C.call("Lease/LeaseGrant", authtest.request("Lease/LeaseGrant", TTL=5000)).ID
    since = write(C, {b"p/a": b"1", b"p/b": b"1"})
    changes = [write(C, each) for each in ({b"p/a": b"2", b"p/c": b"2"}, {b"p/b": None}, {b"p/a": b"3"})]
    C.put(b"p/alive", b"", lease=lease)
    t4("undo", changes[2], "%d-%d" % (changes[0], changes[0]))
    TAP.equal(values(C, b"p/", b"p0"), {b"p/a": b"1", b"p/alive": b""}, "several revisions of plain keys are undone together")
    r = call(C, "Undo", after_revision=since)
    TAP.equal((r.routine, values(C, b"p/", b"p0")), (1, {b"p/a": b"1", b"p/b": b"1", b"p/alive": b""}), "a period leaves out routine writes")
    later = revision()
    for key in (b"p/a", b"p/alive"):
        C.put(key, b"leased", lease=lease)
    C.put(b"p/new", b"leased", lease=lease)
    r = call(C, "Undo", after_revision=later)
    TAP.equal((r.routine, [(kv.value, kv.lease) for kv in C.prefix(b"p/a").kvs]), (2, [(b"1", 0), (b"leased", lease)]),
              "but not a put with a lease that overwrote a permanent key")
    call(C, "Fork", branch="late")
    TAP.ok("does not reach back" in t4("undo", "--since=%d" % since, "--on-branch=late")[1], "a period beyond the log is refused")
    call(C, "Restore", revision=since)
    TAP.ok("restored the whole database" in refusal(C, "Undo", after_revision=since), "so is one with a restore of everything")

    authtest.add_user(C, "ann", (authtest.READWRITE, b"p/", b"p0"))
    since = write(C, {b"p/a": b"2", b"q": b"2"}) - 1
    authtest.enable(SERVER)
    ann = authtest.log_in(SERVER, "ann")
    TAP.equal([refusal(ann, "Undo", after_revision=since, **more).split(":")[0] for more in ({}, {"labels": "a"}, {"key": b"p/a"})],
              ["PERMISSION_DENIED"] * 2 + [""], "a user can neither undo nor filter the changes of other keys")


with SERVER:
    C = Client(SERVER.start().address)
    Object("Namespace", "f")
    Object("Namespace", "c")
    for test in (recorded, encodings, rules, filters, creations, deletions_that_spread, busy_controller, plain_keys):
        test()
TAP.done()
