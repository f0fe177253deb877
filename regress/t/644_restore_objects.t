#!/usr/bin/env python3
"""644_restore_objects.t - bringing back Kubernetes objects and namespaces, and the warnings.

regress/kubernetes/undelete.t does the same under real controllers.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import re
import struct
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import kubevalues
import t4test
from calltest import PATIENT, Scripts
from etcdclient import Client, prefix_end
from kubeobjects import (Object, begin_deleting, create, delete, delete_namespace, inside, paste_undo, refused, restore,
                         revision, stored, t4, warnings)
from pasttest import call, refusal, sides, values, write
from restoretest import at

TAP = t4test.Tap()
SMALL = "--memory-limit=64MiB"  # a transaction then holds 4 MiB


def warns(report, expected, name):
    got = warnings(report)
    TAP.ok(len(got) == len(expected) and all(map(re.match, sorted(expected), got)), name, *got)


def recorded(c):
    moment = kubevalues.replay(c)["event"]
    before = {kv.key: kv.value for kv in call(c, "Read", revision=moment, namespace=b"shop").kvs}
    TAP.equal(inside(c, "shop"), {}, "the recorded deletion of a namespace leaves nothing")
    r = restore(c, namespace="shop")
    TAP.equal((r.at.revision, inside(c, "shop") == before, warnings(r)), (moment, True, []), "a restore brings it back")
    TAP.ok({b"Deployment", b"ReplicaSet", b"Service", b"Secret", b"Widget", b"Namespace"} <= {t.kind for t in r.tallies},
           "with all of its kinds", r.tallies)
    service = b"/registry/services/specs/shop/web"
    c.delete(service)
    c.put(b"/registry/services/specs/default/copy", before[service])
    warns(restore(c, object="svc/web", namespace="shop", dry_run=True), ["web: its address", "web: its node port"],
          "a warning reads real values")


def series(clock, c):
    def minutes_ago(minutes):
        os.pwrite(clock.fileno(), struct.pack("q", int(minutes * 60)), 0)

    old, a, b, d = (Object("Secret", "s/" + name) for name in ("old", "s1", "s2", "s3"))
    claim = Object("PersistentVolumeClaim", "s/data")
    create(c, Object("Namespace", "s"), old, a, b, d, claim)
    began = begin_deleting(c, claim)
    delete(c, old)
    call(c, "Checkpoint")
    minutes_ago(5)
    first = delete(c, a)
    call(c, "Checkpoint")
    minutes_ago(4.5)
    delete(c, b, claim)
    minutes_ago(4)
    delete(c, d)
    call(c, "Checkpoint")
    minutes_ago(0)
    r = restore(c, object="secrets", namespace="s")
    TAP.equal((r.at.revision, [change.key for change in r.changes]), (first - 1, [a.key, b.key, d.key]),
              "a kind gets back its last series of deletions, but not an earlier one")
    r = restore(c, object="pvc", namespace="s")
    TAP.equal((r.at.revision, values(c)[claim.key]), (began - 1, claim.value), "even if one of them began long before its end")
    delete(c, a)
    create(c, newer := Object("Secret", "s/s1"))
    delete(c, b, newer)
    restore(c, object="secrets", namespace="s")
    TAP.equal([values(c).get(o.key) for o in (a, b)], [newer.value, b.value], "of two objects with one name, the last comes back")

    stuck, revoked, changed, young = (Object("Secret", "s2/" + name) for name in ("stuck", "revoked", "changed", "young"))
    minutes_ago(-5)
    create(c, Object("Namespace", "s2"), stuck, revoked, changed)
    for i in range(3):
        begin_deleting(c, stuck, labels={"try": str(i)})
    delete(c, revoked)
    call(c, "Checkpoint")
    minutes_ago(-10)
    changed.value = changed.encode(labels={"password": "new"})
    c.compact(create(c, changed, young))
    call(c, "Checkpoint")
    delete(c, young, stuck, changed)
    r = restore(c, object="secrets", namespace="s2")
    TAP.equal((values(c, b"/registry/secrets/s2/", b"/registry/secrets/s20"), warnings(r)), (stored(stuck, changed, young), []),
              "a slow deletion brings back neither an earlier one nor the old values of other objects")
    TAP.equal(restore(c, object="secrets", namespace="s2").revision, 0, "repeating that writes nothing")
    delete(c, stuck)
    create(c, young := Object("Secret", "s2/younger"))
    delete(c, young, changed)
    TAP.equal([change.key for change in restore(c, object="secrets", namespace="s2").changes], [changed.key, young.key],
              "a series begins after all of its objects were created")
    c.put(stuck.key, stuck.encode(deletionTimestamp="2026-03-01T14:03:00Z"))
    delete(c, stuck, changed)
    warns(restore(c, object="secrets", namespace="s2"), ["stuck: it is left out"], "an object without an intact version is named")

    held, quick = Object("Secret", "s3/held"), Object("Secret", "s3/quick")
    create(c, Object("Namespace", "s3"), held, quick)
    begin_deleting(c, held)
    delete(c, quick)
    minutes_ago(-12)
    delete(c, held)
    TAP.equal(restore(c, object="secrets", namespace="s3").created, 2, "a finalizer that holds one object does not split the series")


def tenants():
    def of(tenant, objects):
        return {key.replace(b"/registry", tenant): value for key, value in objects.items()}

    with t4test.T4(["--plugin-option=kubernetes.prefix=/blue /blue2"]) as server:
        c = Client(server.start().address)
        owner = Object("Deployment", "t/web")
        objects = stored(Object("Namespace", "t"), owner, Object("ReplicaSet", "t/web-1", owner))
        for tenant in (b"/blue", b"/blue2"):
            write(c, of(tenant, objects))
        write(c, dict.fromkeys(values(c)))
        TAP.ok("--prefix" in refused(c, namespace="t"), "a namespace that several clusters may have needs a prefix")
        status, out = t4("restore", "--in-place", "-n", "t", "--plugin-option=kubernetes.prefix=/blue", at(server))
        TAP.equal((status, values(c)), (0, of(b"/blue", objects)), "and then comes back in that cluster only")
        write(c, of(b"/blue2", objects))
        TAP.equal((paste_undo(out)[0], values(c)), (0, of(b"/blue2", objects)), "the printed command spares the other one too")


def namespaces(server, c):
    space, other = Object("Namespace", "a"), Object("Secret", "a2/db")
    web = Object("Deployment", "a/web")
    replicas = Object("ReplicaSet", "a/web-1", web)
    pod, old = Object("Pod", "a/web-1-x", replicas), Object("Secret", "a/revoked")
    create(c, space, other, old, pod, replicas, web)  # the Pod was adopted, so it is older than its owners
    delete(c, old)
    ended, alive = c.lease_grant(500).ID, c.lease_grant(500).ID
    events = [Object("Event", "a/old"), Object("Event", "a/new")]
    for event, lease in zip(events, (ended, alive)):
        c.put(event.key, event.value, lease=lease)
    TAP.ok(refused(c, namespace="a").startswith("NOT_FOUND: t4: Namespace a exists"), "a live namespace needs a moment")
    moment = begin_deleting(c, space) - 1
    delete(c, pod, web, replicas, other, *events)
    got = refused(c, namespace="a")
    TAP.ok(got.startswith("FAILED_PRECONDITION") and "--to=%d" % moment in got, "so does one that is terminating", got)
    warns(restore(c, namespace="a", revision=moment, dry_run=True), ["a: it is being deleted"], "and with one, it gets a warning")
    begin_deleting(c, space, labels={"content": "gone"})
    c.lease_revoke(ended)
    c.compact(last := delete(c, space))

    dry = restore(c, namespace="a", dry_run=True, limit=1)
    TAP.equal((dry.at.revision, dry.created, dry.skipped, len(dry.changes), dry.more, warnings(dry), revision(c),
               sorted((t.kind, t.created) for t in dry.tallies)),
              (moment, 5, 1, 1, True, [], last,
               [(kind, 1) for kind in (b"Deployment", b"Event", b"Namespace", b"Pod", b"ReplicaSet")]),
              "a dry run finds the moment before the deletion began, and counts all objects by kind")
    warns(restore(c, keys=list(stored(space, web, replicas, pod)), revision=moment, dry_run=True, one_revision=True),
          ["web-1: .*--one-revision"], "a restore in one revision warns that it cannot order them")
    status, out = t4("restore", "--in-place", "--namespace=a", at(server))
    TAP.equal((status, inside(c, "a"), inside(c, "a2")), (0, stored(space, web, replicas, pod, events[1]), {}),
              "the namespace comes back, without what was deleted earlier, elsewhere, or has lost its lease")
    TAP.equal([c.range(o.key).kvs[0].mod_revision - last for o in (web, replicas, pod, space)], [1, 1, 2, 3],
              "a Pod is written after its ReplicaSet, and the namespace last")
    TAP.ok("revision %d" % moment in out and re.search(r"^Pod +created +1 +web-1-x$", out, re.M),
           "the command names the moment and the objects", out)
    again = restore(c, namespace="a")
    TAP.equal((again.revision, again.at.revision), (0, moment), "repeating it writes nothing")
    TAP.equal((paste_undo(out)[0], inside(c, "a")), (0, {}), "the printed command undoes all of its transactions")


def one_of_a_kind(c):
    space, owners = Object("Namespace", "k"), [Object("Deployment", "k/d%d" % i) for i in range(3)]
    dependents = [Object("ReplicaSet", "k/r%d" % i, owner) for i, owner in enumerate(owners)]
    secrets = [Object("Secret", "k/s%d" % i) for i in range(3)]
    everything = [*owners, *dependents, *secrets]
    moment = create(c, space, *everything)
    last = write(c, dict.fromkeys(stored(*everything)))
    r = restore(c, namespace="k", revision=moment)
    TAP.equal([[c.range(o.key).kvs[0].mod_revision - last for o in kind] for kind in (secrets, owners, dependents)],
              [[1, 2, 3], [3, 4, 5], [3, 4, 5]], "objects of one kind never share a revision, and a dependent follows its owner")
    TAP.equal((r.target_revision, r.created, [t.count for t in r.transactions], sorted(t.created for t in r.tallies)),
              (last, 9, [1, 1, 3, 2, 2], [3, 3, 3]), "the report covers all of these transactions")


def created_again(c):
    space, root, db = Object("Namespace", "b"), Object("ConfigMap", "b/root"), Object("Secret", "b/db")
    create(c, space, root, db)
    moment = delete_namespace(c, space, root, db)
    warns(restore(c, object="ns/b", dry_run=True, no_dependents=True), ["db: it stays missing", "root: it stays missing"],
          "the namespace's object can come alone")
    new = [Object("Namespace", "b"), Object("ConfigMap", "b/root"), Object("Secret", "b/new", finalizers=["a/b"])]
    create(c, *new)
    r = restore(c, namespace="b")
    TAP.equal((inside(c, "b"), len(r.transactions)), (stored(db, *new), 1), "without a moment, new objects stay")
    warns(r, ["b: it was created again", "root: it was created again"], "and the report names those in the way")
    got = refused(c, object="configmap/root", namespace="b")
    TAP.ok(got.startswith("ALREADY_EXISTS") and "--to=" in got, "asking for one of them is an error", got)
    r = restore(c, namespace="b", revision=moment)
    TAP.equal(inside(c, "b"), stored(space, root, db), "with a moment, the whole namespace goes back")
    warns(r, ["b: .*another UID", "root: .*another UID", "new: .*finalizer a/b"], "with warnings")


def objects(server, c):
    web, claim = Object("Deployment", "c/web"), Object("PersistentVolumeClaim", "c/data")
    replicas = Object("ReplicaSet", "c/web-1", web)
    create(c, Object("Namespace", "c"), web, replicas, claim)
    begin_deleting(c, web, finalizers=["foregroundDeletion"])
    delete(c, replicas, web)
    warns(restore(c, object="rs/web-1", namespace="c", dry_run=True), ["web-1: .*web does not exist"],
          "a dependent alone would be collected again")
    status, out = t4("restore", "--in-place", "--object=deploy/web", "-n", "c", "--no-dependents", at(server))
    TAP.equal((status, values(c).get(web.key), replicas.key in values(c)), (0, web.value, False),
              "after a foreground deletion, the owner comes back without its deletionTimestamp")
    TAP.ok("--undo=" in out and paste_undo(out)[0] == 0 and web.key not in values(c), "and an undo reverses that", out)
    began = begin_deleting(c, claim)
    r = restore(c, object="pvc/data", namespace="c")
    TAP.equal((r.at.revision, r.updated, values(c)[claim.key]), (began - 1, 1, claim.value), "a deletion under way is cancelled")

    secrets = [Object("Secret", "c/" + name, data={"password": "b2xk"}) for name in "xyz"]
    moment = create(c, *secrets)
    delete(c, *secrets[:2])
    kept = c.put(secrets[2].key, secrets[2].value.replace(b"b2xk", b"bmV3")).header.revision
    r = restore(c, object="secrets", namespace="c")
    TAP.equal((r.at.revision, r.created, c.range(secrets[2].key).kvs[0].mod_revision), (moment, 2, kept),
              "a kind gets its last deletions back, and keeps its changes")
    words = ("restore", "--dry-run", "--to=%d" % moment, "--object=secrets", "-n", "c", at(server))
    plain, masked, shown = (t4(*words, *more)[1] for more in ((), ("--decode",), ("--decode", "--show-secrets")))
    TAP.ok("data.password" in masked and "b2xk" not in plain + masked and "b2xk" in shown,
           "a preview shows secrets only on request", plain, masked, shown)
    total = json.loads(t4(*words, "--json")[1].splitlines()[-1])
    TAP.equal((total["at"]["revision"], [(k["kind"], k["updated"]) for k in total["kinds"]], total["warnings"]),
              (moment, [("Secret", 1)], []), "JSON has the moment, the kinds and the warnings")
    r = restore(c, object="secrets", namespace="c", revision=moment, if_revision=moment)
    TAP.equal((r.unresolved, r.revision), (1, 0), "if_revision protects a later change")


def doubtful(server, c):
    before = values(c)
    lines = ["--in-place --to=2 --namespace=", "--in-place --to=2 --object=", "--in-place --to=2 --object=secret/ -n c",
             "--namespace=c", "--in-place --to=2 -n c --with-users", "--in-place --to=2 -n c --keep-scripts",
             "--in-place --to=2 -n c --only=k", "--to=2 -n c --data-dir=%s/new" % server.directory, "list -n c",
             "--in-place -n c --prefix=/other/"]
    TAP.equal([line for line in lines if t4("restore", *line.split(), at(server))[0] == 0], [], "doubtful commands fail")
    TAP.equal([refused(c, **fields).split(":")[0] for fields in (
        {}, {"namespace": "c", "with_users": True}, {"namespace": "typo"}, {"object": "secret/typo", "namespace": "c"},
        {"object": "typos", "namespace": "c"})], ["INVALID_ARGUMENT"] * 2 + ["NOT_FOUND"] * 3, "so do such requests")
    status, out = t4("restore", "--in-place", "--to=2", "--namespace=typo", at(server))
    TAP.ok(status == 0 and "nothing matched" in out and values(c) == before, "none of them changes anything", out)


def reviews(server, c):
    def volume(name, claim, phase, policy="Retain"):
        return Object("PersistentVolume", name, status={"phase": phase},
                      spec={"claimRef": claim.reference | {"namespace": "d"}, "persistentVolumeReclaimPolicy": policy})

    def service(path, address, port, **spec):
        return Object("Service", path, spec={"clusterIPs": [address], "ports": [{"nodePort": port}], **spec})

    definition = Object("CustomResourceDefinition", "widgets.example.com", spec={"names": {"kind": "Widget"}, "scope": "Namespaced"})
    space, live, replaced = Object("Namespace", "d"), Object("Widget", "d/live"), Object("Widget", "d/replaced")
    claims = [Object("PersistentVolumeClaim", "d/" + name, spec={"volumeName": name})
              for name in ("gone", "taken", "released", "doomed", "bound")]
    lost = [*claims, service("d/web", "10.0.0.5", 30005), service("d/free", "10.0.0.6", 30006),
            service("d/balanced", "None", 0, type="LoadBalancer"), Object("Gadget", "d/g1"), Object("Gadget", "d/g2"),
            Object("Pod", "d/owned", live), Object("Pod", "d/orphan", replaced),
            Object("Pod", "d/shared", live, Object("Deployment", "d/never")), Object("Pod", "d/odd", Object("Gadget", "d/g3")),
            Object("ConfigMap", "d/damaged"), Object("Secret", "d/s1"), Object("Secret", "d/s2"), Object("Pod", "d/late")]
    lost[-1].value = lost[-1].encode(deletionTimestamp="2026-03-01T14:03:00Z")
    lost[-2].value = lost[-3].value = b"k8s:enc:aescbc:v1:key1:" + bytes(range(32))
    lost[-4].value = b"k8s\0\x0a\xff\xff"
    moment = create(c, space, definition, live, replaced, *lost)
    deleted = write(c, dict.fromkeys(stored(*lost)))
    create(c, Object("Widget", "d/replaced"), service("private/squatter", "10.0.0.5", 30005), service("d/other", "None", 0),
           volume("taken", Object("PersistentVolumeClaim", "d/thief"), "Bound"), volume("released", claims[2], "Released"),
           volume("doomed", claims[3], "Released", "Delete"), volume("bound", claims[4], "Bound"))
    expected = ["gone: .*gone does not exist", "taken: .*bound to another claim, d/thief", "released: .*released; check",
                "doomed: .*data may be gone", "web: its address 10.0.0.5 .*private/squatter",
                "web: its node port 30005 .*private/squatter", "balanced: .*load balancer",
                "g1: .*gadgets.example.com does not exist", "orphan: .*another UID, so the garbage collector",
                "shared: its owner Deployment never does not exist$", "odd: .*Gadget g3 has no Custom",
                "damaged: .*cannot be decoded", "s1: secrets are encrypted.*aescbc key key1", "s1: none of the current secrets",
                "late: .*already begun"]
    warns(restore(c, namespace="d", revision=moment, deleted_only=True, dry_run=True), expected,
          "a preview warns of all that will not come back as it was, and of nothing else")
    warns(restore(c, key="/registry/", range_end="/registry0", revision=moment, deleted_only=True, dry_run=True), expected,
          "so does that of a range")
    warns(call(c, "Undo", revision=deleted, dry_run=True), expected[:-1], "and of an undo, which cancels a deletion itself")
    TAP.equal(warnings(restore(c, keys=[replaced.key], revision=moment, deleted_only=True, dry_run=True)), [],
              "a key that stays as it is gets no warning")
    delete(c, space)
    status, out = t4("restore", "--undo=%d" % deleted, "--prefix=/registry/pods/d/owned", at(server))
    TAP.ok(status == 1 and re.search(r"pods/d/owned: the namespace d does not exist", out), "the command prints them", out)
    c.put(space.key, lost[-2].value)
    c.put(space.key, lost[-2].value)
    delete(c, space)
    warns(restore(c, object="ns/d", dry_run=True), ["d: none of the current", "d: namespaces are encrypted", "d: .*version before"],
          "encryption hides the start of a deletion")
    return moment


def rights(server, moment):
    c = Client(server.address)
    authtest.add_user(c, "ann", (authtest.READWRITE, b"/registry/services/specs/d/", b"/registry/services/specs/d0"),
                      (authtest.READ, b"/registry/secrets/", b"/registry/secrets0"))
    root, ann = authtest.enable(server), authtest.log_in(server, "ann")
    before = revision(root)
    TAP.equal([refused(ann, **fields).split(":")[0] for fields in (
        {"namespace": "d"}, {"object": "services"}, {"object": "secret/s1", "namespace": "d"})] + [revision(root) == before],
        ["PERMISSION_DENIED"] * 3 + [True], "a user needs the right to read and write the whole selection")
    TAP.ok("accept unchecked" in refused(ann, object="service/web", namespace="d", revision=moment),
           "an address that the user cannot check is a danger")
    r = restore(ann, object="service/web", namespace="d", revision=moment, accept="unchecked")
    TAP.equal(r.created, 1, "which the user can accept")
    warns(r, ["web: namespaces were not checked, because you may not", "web: Service addresses .* you may not"],
          "a warning reveals nothing that the user may not read")


def bulk(name, number):
    return [Object("ConfigMap", "%s/m%04d" % (name, i), data={"text": "x" * 10000}) for i in range(number)]


def under(c, prefix):
    return c.range(prefix, prefix_end(prefix), count_only=True).count


def large(server, c):
    space, owner = Object("Namespace", "e"), Object("Deployment", "e/web")
    dependent, maps = Object("ReplicaSet", "e/web-1", owner), bulk("e", 700)
    create(c, space, dependent)
    write(c, stored(*maps))
    create(c, owner)
    before = inside(c, "e")
    delete_namespace(c, space, owner, dependent, *maps)

    status, out = t4("quota", "set", "prefix", "/registry/configmaps/e/", "--bytes=6MB", at(server))
    assert status == 0, out
    status, out = t4("restore", "--in-place", "-n", "e", at(server))
    written = under(c, b"/registry/configmaps/e/")
    TAP.ok(status == 1 and 0 < written < 700 and "stopped after writing %d of 703 keys" % written in out and
           not c.range(space.key).kvs, "a restore that a quota stops says how far it got, and the namespace stays missing", out)
    t4("quota", "remove", "prefix", "/registry/configmaps/e/", at(server))
    r = restore(c, namespace="e", limit=10)
    TAP.equal((inside(c, "e") == before, r.created, sum(t.count for t in r.transactions), len(r.changes)),
              (True, 703 - written, 703 - written, 10), "repeating it finishes a namespace of several transactions")
    TAP.ok(c.range(owner.key).kvs[0].mod_revision <= c.range(dependent.key).kvs[0].mod_revision,
           "an owner comes no later than a dependent that is older")

    space, maps = Object("Namespace", "f"), bulk("f", 1000)
    maps.append(Object("Service", "f/web", spec={"clusterIP": "10.0.0.5"}))
    create(c, space)
    write(c, stored(*maps))
    call(c, "Checkpoint")  # so small a server cannot sort that much log twice
    delete_namespace(c, space, *maps)
    r = restore(c, namespace="f", count_only=True, accept="address-taken")
    TAP.equal((under(c, b"/registry/configmaps/f/"), c.range(space.key).kvs[0].mod_revision), (1000, r.revision),
              "a namespace may be too large to hold in memory")
    warns(r, [": the objects are too large to check", "web: its address"], "and is then checked only for dangers")
    call(c, "Checkpoint")
    c.delete(b"/registry/configmaps/f/", b"/registry/configmaps/f0")
    got = refused(c, object="configmaps", namespace="f")
    TAP.ok("too large" in got and "--to" in got, "a series of that size needs a moment", got)


def family(c, name):
    space, owner = Object("Namespace", name), Object("Deployment", name + "/web")
    everything = [space, owner, Object("ReplicaSet", name + "/web-1", owner)]
    create(c, *everything)
    delete_namespace(c, *everything)
    return stored(*everything)


def triggers(server):
    if not os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so")):
        TAP.skip("Lua was not built")
        return
    c = Scripts(server.address)
    family(c, "g")
    c.load("freeze", 'trigger {name = "t", before = "put", prefix = "/registry/namespaces/g", '
           'call = function() fail("FAILED_PRECONDITION", "frozen") end}', "allow-registry")
    got = refused(c, namespace="g")
    TAP.ok("frozen" in got and inside(c, "g") == {}, "a trigger that refuses the last step prevents the first", got)
    c.ask("Remove", name="freeze")


def counters(server):
    """The counter is written once for each object, in as many transactions."""
    def counted(report):
        return values(c, b"/used", b"/usee"), [row for row in sides(report.changes) if row[0] == b"/used"]

    if not os.path.exists(os.path.join(t4test.BUILD_DIR, "plugins", "lua.so")):
        return
    c = Scripts(server.address)
    c.load("count", 'trigger {name = "t", before = {"put", "delete"}, prefix = "/registry/configmaps/n/", call = function(ev) '
           'kv.put("/used", tostring((tonumber(kv.value("/used") or 0)) + (ev.new and 1 or 0) - (ev.old and 1 or 0))) end}',
           "allow-registry")
    create(c, Object("Namespace", "n"))
    span = {"key": b"/registry/configmaps/n/", "range_end": b"/usee"}
    for number, size, name in ((3, 1, "several transactions count each object once, and list the stored counter"),
                               (10, 500_000, "so does a restore that is too large for one dry run")):
        maps = [Object("ConfigMap", "n/m%d" % i, data={"text": "x" * size}) for i in range(number)]
        for each in maps:
            create(c, each)
        moment = revision(c)
        c.delete(span["key"], prefix_end(span["key"]))
        dry = call(c, "Restore", revision=moment, dry_run=True, count_only=True, **span)
        r = call(c, "Restore", revision=moment, keys_only=size > 1, **span)
        total = b"%d" % number
        TAP.equal((counted(r), r.count, len(r.transactions), [w.text for w in r.warnings if "trigger" in w.text]),
                  (({b"/used": total}, [(b"/used", b"0", total) if size == 1 else (b"/used", b"", b"")]), number + 1, number, []),
                  name)
        TAP.equal((dry.count, [w.key for w in dry.warnings if "trigger" in w.text]),
                  (number + 1, []) if size == 1 else (number, [b"", b"/used"]),
                  "its dry run lists the counter, or says that triggers decide it")
        c.delete(span["key"], prefix_end(span["key"]))
    c.ask("Remove", name="count")
    c.delete(b"/used")


def vanished(c):
    moment, objects = revision(c), [Object("Namespace", "v"), Object("Secret", "v/db")]
    create(c, *objects)
    restore(c, revision=moment)
    restore(c, namespace="v")
    TAP.equal(inside(c, "v"), stored(*objects), "a namespace comes back after a restore of the whole database removed it")


def odd_values(c):
    call(c, "Checkpoint")
    crowded = Object("Pod", "odd/crowded", *[Object("Deployment", "odd/gone")] * 10100)
    long_kind = b"/registry/example.com/%s/odd/a" % (b"x" * 15000)
    moment = write(c, {crowded.key: crowded.value, long_kind: b"x"})
    write(c, dict.fromkeys((crowded.key, long_kind)))
    r = restore(c, namespace="odd", revision=moment, dry_run=True, count_only=True)
    TAP.equal((r.created, [t.kind for t in r.tallies]), (2, [b"Pod"]), "a kind's name cannot inflate the report")
    TAP.ok(any("owners were not checked" in w.text for w in r.warnings), "the review follows a limited number of owners")


def elsewhere(server, c):
    slow = Object("Secret", "old/slow")
    create(c, slow)
    c.compact(begin_deleting(c, slow), physical=True)
    delete(c, slow)
    before = family(c, "h")
    call(c, "Checkpoint")
    call(c, "Fork", branch="try")  # its history begins at the compaction
    got = refusal(c, "Restore", branch="try", object=b"secret/slow", namespace=b"old")
    TAP.ok(got.startswith("OUT_OF_RANGE") and "began before the history" in got, "a deletion may be too old", got)
    r = call(c, "Restore", branch="try", namespace=b"h")
    TAP.equal(({kv.key: kv.value for kv in call(c, "Read", branch="try", namespace=b"h").kvs}, len(r.transactions), inside(c, "h")),
              (before, 2, {}), "a restore on a branch leaves main alone")
    server.stop()
    status, out = t4("restore", "--in-place", "-n", "h", "--from=" + server.data_dir)
    TAP.equal((status, inside(Client(server.start().address), "h")), (0, before), "the command also works without a server")


def main():
    late = {"LD_PRELOAD": "%s %s/regress/preload/late_clock.so" % (t4test.SPARSE_RESERVE, t4test.BUILD_DIR)}
    with tempfile.NamedTemporaryFile() as clock, \
            t4test.T4([SMALL, authtest.FAST, *PATIENT], late | {"LATE_CLOCK_FILE": clock.name}) as server:
        os.pwrite(clock.fileno(), struct.pack("q", 600), 0)
        c = Client(server.start().address)
        vanished(c)
        series(clock, c)
        recorded(c)
        namespaces(server, c)
        one_of_a_kind(c)
        created_again(c)
        objects(server, c)
        doubtful(server, c)
        triggers(server)
        elsewhere(server, c)
        c = Client(server.address)
        moment = reviews(server, c)
        large(server, c)
        counters(server)
        odd_values(c)
        rights(server, moment)
    tenants()


main()
TAP.done()
