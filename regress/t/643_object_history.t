#!/usr/bin/env python3
"""643_object_history.t - the past by object: selections, field managers and routine writes.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import copy
import json
import os
import random
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import clustertest
import kubevalues
import t4test
from branchtest import Family, ask, must
from pasttest import call, refusal, write

TAP = t4test.Tap()
WEB = {"object": "deployment/web", "namespace": "shop"}
WEB_KEY = b"/registry/deployments/shop/web"
SECRET_KEY = b"/registry/secrets/shop/db"
FOREVER = {"after_time_ms": 1, "time_ms": 2**42, "buckets": 1}


def pages(client, **fields):
    while True:
        r = call(client, "Revisions", **fields)
        yield r
        if not r.more:
            return
        fields.update(revision=r.at.revision, after_revision=r.before.revision)


def log(client, **fields):
    return [t for r in pages(client, **fields) for t in r.transactions]


def folded(client, **fields):
    """The listed revisions in ascending order, the number of routine changes, and their tallies."""
    every, tallies = list(pages(client, skip_routine=True, **fields)), collections.Counter()
    for t in (t for r in every for t in r.tallies):
        tallies[t.kind or t.prefix] += t.count
    return sorted(t.revision for r in every for t in r.transactions), sum(r.routine for r in every), tallies


def command(server, *words):
    """Standard output and standard error."""
    done = subprocess.run([t4test.T4.binary, *words, "--endpoints=" + server.address],
                          capture_output=True, text=True, check=True, timeout=120)
    return done.stdout, done.stderr


def lines(text):
    return [json.loads(line) for line in text.splitlines()]


def replay(client):
    """Returns [(revision, write)].  Checkpoints and compactions separate old values from new ones."""
    done = []
    for w in kubevalues.history():
        if done and w.step != done[-1][1].step and w.step in ("scale up", "set image", "change secret", "delete"):
            client.compact(done[-1][0])
            call(client, "Checkpoint")
        done.append((write(client, {w.key: w.value}), w))
    return done


def first(done, step, key):
    return next(revision for revision, w in done if (w.step, w.key) == (step, key))


def selections(c, done):
    before = min(revision for revision, w in done if w.step == "delete") - 1
    neighbours = [b"/registry/deployments/shop/web2", b"/registry/deployments/shop2/web", b"/registry/pods/a/shop"]
    last = write(c, dict.fromkeys(neighbours, b"{}"))
    shop = [kv.key for kv in call(c, "Read", revision=before).kvs if b"customresourcedefinitions" not in kv.key]
    keys, start = [], {}
    while True:
        r = call(c, "Read", revision=before, namespace="shop", limit=2, **start)
        keys += [kv.key for kv in r.kvs]
        start = {"key": keys[-1] + b"\0", "range_end": b"\0"}
        if not r.more:
            break
    TAP.equal((keys, r.selected, call(c, "Read", revision=before, namespace="shop", count_only=True).count),
              (shop, True, len(shop)), "the pages and the count of a read cover the selected keys")
    TAP.equal([[d.key for d in call(c, "Diff", before_revision=last - 1, **selection).changes]
               for selection in ({"namespace": "shop"}, {"object": "deploy"}, {"object": "pods/shop"})],
              [neighbours[:1], neighbours[:2], neighbours[2:]], "a diff skips other namespaces and kinds")
    web = [revision for revision, w in done if w.key == WEB_KEY][::-1]
    TAP.equal(([d.revision for d in call(c, "History", **WEB).changes], [t.revision for t in log(c, limit=3, **WEB)],
               call(c, "Activity", **FOREVER, **WEB).count), (web, web, len(web)),
              "history, revisions and activity select one object")
    TAP.equal(call(c, "History", object="widget/blue", revision=before).changes[0].key,
              b"/registry/example.com/widgets/shop/blue", "a history finds the one object with that name")
    TAP.equal([refusal(c, "History", object="deployments").partition(";")[0],
               refusal(c, "Read", object="deployment/").split(":")[0],
               refusal(c, "Revisions", key=b"other", **WEB).split(":")[0]],
              ["INVALID_ARGUMENT: t4: a history needs exactly one object, but several match"] + ["INVALID_ARGUMENT"] * 2,
              "unclear selections are refused")


def recorded_managers(family, main, done):
    c = main.client
    expected = {first(done, step, key): manager for step, key, manager in (
        ("deploy", WEB_KEY, b"kubectl-create"), ("scale up", WEB_KEY, b"kubectl"), ("set image", WEB_KEY, b"kubectl-set"),
        ("delete", WEB_KEY, b""), ("delete", b"/registry/namespaces/shop", b""),
        ("change secret", SECRET_KEY, b"kubectl-client-side-apply"),
        ("change widget", b"/registry/example.com/widgets/shop/blue", b"kubectl-patch"))}
    for order in (False, True):
        found = {t.revision: t.manager for t in log(c, with_managers=True, oldest_first=order)}
        TAP.equal({revision: found[revision] for revision in expected}, expected,
                  "each change names its manager, or none (oldest_first=%s)" % order)
    r = call(c, "History", with_origins=True, with_managers=True, keys_only=True, **WEB)
    TAP.equal([(t.revision, t.manager) for t in r.transactions],
              [(revision, found[revision]) for revision, w in done if w.key == WEB_KEY], "so do the origins of a history")

    now, want = {}, []
    for revision, w in done:
        want.append((revision, now.get(w.key) or b"", w.value or b""))
        now[w.key] = w.value
    for fields in ({}, {"max_bytes": 30000}, {"max_bytes": 30000, "oldest_first": True}):
        every = list(pages(c, with_changes=True, revision=done[-1][0], **fields))
        TAP.equal((sorted((t.revision, d.before.value, d.after.value)
                          for r in every for t in r.transactions for d in t.changes) == want,
                   max(r.ByteSize() for r in every) <= fields.get("max_bytes", 3 << 20)), (True, True),
                  "pages have both values of every write, within their size (%s)" % fields)

    words = ("log", "--object=deployment/web", "-n", "shop", "--decode", "--skip-routine", "--limit=0")
    out, notes = command(main, *words)
    rows = out.splitlines()
    TAP.equal([rows[rows.index("    spec.replicas: " + change) - 1].split()[-4:] for change in ("3 → 5", "5 → 0")],
              [[manager, "Deployment", "shop/web", "updated"] for manager in ("kubectl", "-")],
              "t4 log --decode shows who scaled a Deployment")
    rows = lines(command(main, *words, "--json")[0])
    left_out = sum(w.key == WEB_KEY for _, w in done) - len(rows)
    TAP.equal(([row for row in rows if row["keys"][0]["type"] == "updated" and
                all(f["path"].startswith("status.") for f in row["keys"][0]["fields"])], notes),
              ([], "Left out %d routine changes: %d Deployment\n" % (left_out, left_out)),
              "status updates are only counted")
    row = next(row for row in rows if row.get("manager") == "kubectl")
    TAP.equal((row["keys"][0]["object"]["kind"], row["keys"][0]["fields"]),
              ("Deployment", [{"path": "spec.replicas", "before": 3, "after": 5}]), "JSON has the same")
    TAP.ok(out in must(family.run(*words)), "and so has the store alone")
    words = ("log", "--object=secret", "-n", "shop", "--decode")
    TAP.equal([any(secret in command(main, *words, *more)[0] for secret in ("hunter", "aHVudGVy"))
               for more in ((), ("--json",), ("--show-secrets",))], [False, False, True], "secrets are masked")

    again = call(c, "Restore", revision=first(done, "deploy", WEB_KEY), key=WEB_KEY).revision
    must(ask(main, "put", "/registry/pods/a/b", json.dumps({"metadata": {"managedFields": [{"manager": "m"}]}})))
    TAP.equal([t.manager for t in log(c, with_managers=True, after_revision=again - 1)], [b"", b""],
              "a restore or a command is not blamed on the value's earlier manager")


def unchanged_entries(c):
    """The writes after which managedFields alone do not tell."""
    def entry(manager, second, fields):
        return {"manager": manager, "operation": "Update", "fieldsV1": {"f:spec": fields},
                **({"time": "2030-01-01T00:00:0%dZ" % second} if second else {})}

    old = {"apiVersion": "example.com/v1", "kind": "Thing",
           "spec": {"a": 1, "b": 1, "replicas": 1, "list": [{"name": "x", "v": 1}, {"name": "y", "v": 1}]},
           "metadata": {"managedFields": [
               entry("early", 1, {"f:a": {}}), entry("scaler", 0, {"f:replicas": {}}),
               entry("one", 2, {"f:b": {}, "f:list": {'k:{"name":"x"}': {"f:v": {}}}}),
               entry("two", 2, {"f:list": {'k:{"name":"y"}': {"f:v": {}}}})]}}
    cases = [(lambda o: o["spec"].update(b=2), b"one"), (lambda o: o["spec"].update(replicas=2), b"scaler"),
             (lambda o: o["spec"]["list"][1].update(v=2), b"two"), (lambda o: o["spec"].update(a=2), b""),
             (lambda o: o["spec"].pop("b"), b""), (lambda o: o["spec"].update(b=2, replicas=2), b""),
             (lambda o: (o["spec"].update(b=2), o["metadata"].update(deletionTimestamp="2030-01-01T00:00:02Z")), b"")]
    for change, _ in cases:
        new = copy.deepcopy(old)
        change(new)
        for value in (old, new):
            c.put(b"/registry/example.com/things/t/t", json.dumps(value).encode())
    TAP.equal([t.manager for t in log(c, object="things.example.com", with_managers=True, oldest_first=True)][1::2],
              [manager for _, manager in cases], "a repeated write is found by the owners of its fields, if they agree")


def kubernetes_routine(main, done):
    c, until = main.client, done[-1][0]
    listed, routine, tallies = folded(c, revision=until)
    steps = collections.defaultdict(list)
    for revision, w in done:
        steps[w.step].append(revision in listed)
    TAP.equal((any(steps["renew"] + steps["event"]), all(steps["change secret"] + steps["change widget"]),
               all(revision in listed for revision, w in done if w.value is None and b"/events/" not in w.key),
               len(listed) + routine, sum(tallies.values())), (False, True, True, len(done), routine),
              "Leases and Events fold, and changes and deletions do not")
    TAP.equal([folded(c, revision=until, limit=2, oldest_first=order) for order in (False, True)],
              [(listed, routine, tallies)] * 2, "short pages agree in both orders")

    start = c.put(b"start", b"").header.revision
    secrets = [b"/registry/secrets/prod/s%d" % i for i in range(6)]
    lease = kubevalues.value(b"/registry/leases/shop/leader", "renew")
    made = write(c, dict.fromkeys(secrets, b"x"))
    for key in secrets:
        c.delete(key)
    for _ in range(36):  # about an hour of one API server
        write(c, {b"/registry/leases/kube-system/l%d" % i: lease for i in range(100)})
    for flag in ("--deleted-only", "--skip-routine"):
        TAP.equal([row["keys"][0]["key"].encode() for row in lines(command(main, "log", flag, "--limit=6", "--json")[0])],
                  secrets[::-1], "heartbeats do not hide six deleted Secrets from t4 log " + flag)
    words = ("activity", "-n", "prod", "--buckets=1")
    TAP.equal(command(main, *words)[0].split()[-4:], ["12", "#" * 40, "6", "deleted"], "nor from t4 activity")
    since = "--since=%d" % start
    whole, rest = (lines(command(main, "activity", since, "--buckets=1", "--json", *more)[0])[0]
                   for more in ((), ("--skip-routine",)))
    TAP.equal((whole["routine"], whole["count"] - rest["count"], rest["deleted"]), (3600, 3600, 6),
              "it counts routine writes and deletions apart")
    every = call(c, "Diff", before_revision=made, skip_routine=True)
    r = call(c, "Diff", before_revision=made, skip_routine=True, limit=2)
    TAP.equal(([d.key for d in every.changes], every.routine, r.routine,
               call(c, "Diff", before_revision=made, skip_routine=True, key=secrets[1] + b"\0", range_end=b"\0").routine),
              (secrets, 100, 100, 0), "a diff only counts the keys that changed routinely")


def heartbeats_in_objects(c):
    def put(holder, status, data="1", **metadata):
        return c.put(b"/registry/configmaps/h/h", json.dumps({
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"x": data}, "status": {"n": status},
            "metadata": {"annotations": {"control-plane.alpha.kubernetes.io/leader": holder}, **metadata}
        }).encode()).header.revision

    real = [put("a", 0)]
    for i in range(12):
        put("b%d" % (i // 2), (i + 1) // 2)
    real += [put("c", 0, str(i + 2)) for i in range(10)]
    put("c", 0, "again")
    real.append(put("c", 0, "edited", managedFields=[{"manager": "kubectl-edit"}]))
    real.append(put("c", 0, "again"))
    real.append(put("c", 0, "again", deletionTimestamp="2030-01-01T00:00:00Z"))
    TAP.equal(folded(c, namespace="h")[:2], (real, 13),
              "frequent writes hide neither a real change, nor another program's, nor the start of a deletion")


def any_key(root, ann):
    """Compares with a model, across checkpoints."""
    rng, updates, writer, listed, tallies = random.Random(1), {}, {}, [], collections.Counter()
    keys, a = [b"a/beat/1", b"a/beat/2", b"a/config"], {"key": b"a/", "range_end": b"a0"}
    for step in range(150):
        client = ann if step == 90 else root
        changes = {k: None if step == 120 and k in updates else b"%d" % step
                   for k in set(rng.choices(keys, (10, 10, 1), k=2))}
        revision, is_listed = write(client, changes), False
        for key, value in changes.items():
            n = 0 if key not in updates else 1 if writer[key] is not client else updates[key] + 1
            updates[key], writer[key] = n, client
            if value is None:
                del updates[key]
            if value is not None and n > 10:
                tallies[b"a/" if key == b"a/config" else b"a/beat/"] += 1
            else:
                is_listed = True
        listed += [revision] * is_listed
        root.put(b"b/beat", b"")
        if step % 40 == 25:
            call(root, "Checkpoint")
    for fields in ({}, {"limit": 3}, {"limit": 3, "oldest_first": True}, {"max_bytes": 600, "with_changes": True}):
        TAP.equal(folded(ann, **a, **fields), (listed, sum(tallies.values()), tallies),
                  "any key folds after ten updates by one user, and each write counts once (%s)" % fields)
    r = call(ann, "Activity", **FOREVER, **a)
    TAP.equal((list(r.routine_buckets), {t.prefix: t.count for t in r.tallies}), ([sum(tallies.values())], tallies),
              "activity agrees, and says nothing about other keys")
    r = call(root, "Diff", before_revision=listed[8], count_writes=True, skip_routine=True, key=b"b/beat")
    TAP.equal((len(r.changes), r.routine), (0, 1), "so does a diff that counts writes")


def rights(root, ann, done):
    denied = [refusal(ann, method, **selection, **more).split(":")[0]
              for method, more in (("Read", {}), ("History", {}), ("Diff", {}), ("Revisions", {}), ("Activity", FOREVER))
              for selection in ({"namespace": "shop"}, {"object": "secret/db", "namespace": "shop"},
                                {"object": "deployment/web"})]
    TAP.equal(set(denied), {"PERMISSION_DENIED"}, "a selection needs the right for its whole range")
    value = kubevalues.value(SECRET_KEY, "secret")
    revision = write(root, {SECRET_KEY: value, WEB_KEY: b"{}"})
    t = call(ann, "Revisions", with_changes=True, with_managers=True, **WEB).transactions[0]
    TAP.equal((t.revision, t.count, t.manager, [d.key for d in t.changes]), (revision, 1, b"", [WEB_KEY]),
              "a user learns nothing about the other keys of a transaction")
    TAP.equal(call(ann, "Read", namespace="shop", key=WEB_KEY, revision=first(done, "deploy", WEB_KEY)).count, 1,
              "a key narrows the selection to what the user may read")


def branch(family, main, done):
    call(main.client, "Fork", branch="work", revision=first(done, "scale up", WEB_KEY) - 1)
    work = family.start("work")
    work.client.put(WEB_KEY, next(w.value for _, w in done if (w.step, w.key) == ("scale up", WEB_KEY)))
    ours = call(work.client, "Revisions", with_managers=True, **WEB).transactions
    work.stop()
    TAP.equal([[t.manager for t in found] for found in
               (ours, call(main.client, "Revisions", branch="work", with_managers=True, **WEB).transactions)],
              [[b"kubectl"]] * 2, "a branch finds the old value before its fork")


def follower():
    with clustertest.Cluster() as cluster:
        leader, other = cluster.start(2)
        kubevalues.replay(leader.client, "scale up")
        out = command(other, "log", "--object=deploy/web", "-n", "shop", "--decode", "--skip-routine", "--json")[0]
        TAP.equal(({row["keys"][0]["key"] for row in lines(out)}, lines(out)[0]["manager"]),
                  ({WEB_KEY.decode()}, "kubectl"), "a follower passes the selection on")


def run():
    with Family() as family:
        main = family.start("main")
        done = replay(main.client)
        selections(main.client, done)
        recorded_managers(family, main, done)
        unchanged_entries(main.client)
        kubernetes_routine(main, done)
        heartbeats_in_objects(main.client)
        branch(family, main, done)
        root = authtest.enable(main)
        authtest.add_user(root, "ann", (authtest.READWRITE, b"a/", b"a0"),
                          (authtest.READ, b"/registry/deployments/shop/", b"/registry/deployments/shop0"))
        authtest.open_history(root, "ann")
        ann = authtest.log_in(main, "ann")
        any_key(root, ann)
        rights(root, ann, done)
        TAP.equal(main.stop(), 0, "the server stops cleanly")
    follower()
    TAP.done()


run()
