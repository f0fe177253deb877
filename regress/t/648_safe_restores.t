#!/usr/bin/env python3
"""648_safe_restores.t - dependents, dangers, one object per revision, crashes, manifests and prefixes.

regress/kubernetes/undelete.t gives the results to a real API server.

SPDX-License-Identifier: Apache-2.0
"""

import json
import os
import struct
import sys
import zlib

import yaml

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import clustertest
import fleettest
import kubeupdates
import kubevalues
import t4test
from etcdclient import Client
from kubeobjects import (Object, begin_deleting, create, delete, delete_namespace, inside, paste_undo, refused, restore,
                         revision, stored, t4, warnings)
from pasttest import call, values, write
from restoretest import at, begin, finish
from storetest import until

TAP = t4test.Tap()


def exist(c, *objects):
    return [values(c).get(o.key) == o.value for o in objects]


def written_at(c, *keys):
    return [c.range(key).kvs[0].mod_revision for key in keys]


def dependents(server, c):
    definition = Object("CustomResourceDefinition", "widgets.example.com")
    old, held, quick = (Object("Widget", "default/" + name) for name in ("old", "held", "quick"))
    owned, orphan = Object("ConfigMap", "default/owned", held), Object("ConfigMap", "default/orphan", held)
    create(c, definition, old, held, quick, owned, orphan)
    delete(c, old)
    moment = begin_deleting(c, definition) - 1
    begin_deleting(c, held)
    delete(c, quick)
    c.put(orphan.key, orphan.encode(ownerReferences=[]))
    owned.value = owned.encode(labels={"changed": "meanwhile"})
    create(c, owned)
    delete(c, held, definition, owned, orphan)
    words = ("restore", "--object=crd/widgets.example.com", at(server))
    for more in ("--no-dependents", "--to=%d" % moment):
        out = t4(*words, "--dry-run", more)[1]
        TAP.ok("only a part" in out and out.count("stays missing") == 3 and "--object=widgets.example.com/held -n default" in out,
               "with %s, the preview lists what stays missing, and its command" % more[:4], out)
    out = t4(*words, "--in-place")[1]
    TAP.equal(exist(c, definition, held, quick, owned, old, orphan), [True] * 4 + [False] * 2,
              "a definition comes back with its objects and theirs, but without those deleted on purpose")
    TAP.ok("\nRestored" in out and "restart kube-controller-manager" in out, "the result says what to restart", out)
    TAP.equal((paste_undo(out)[0], exist(c, definition, held, quick, owned)), (0, [False] * 4), "the printed command undoes it all")
    parent = Object("ConfigMap", "default/parent")
    child = Object("Secret", "default/child", parent)
    create(c, parent, child)
    TAP.equal((t4("undo", str(delete(c, parent, child) - 1), at(server))[0], exist(c, parent, child)), (1, [True, False]),
              "an undo that leaves a dependent missing fails")
    restore(c, object="cm/parent", namespace="default")
    TAP.equal(exist(c, child), [True], "and a restore of the owner then brings the rest")

    space, claim = Object("Namespace", "a"), Object("PersistentVolumeClaim", "a/data")
    binding = Object("ClusterRoleBinding", "a-admins", space)
    volume = Object("PersistentVolume", "disk", spec={"claimRef": claim.reference, "persistentVolumeReclaimPolicy": "Delete"})
    create(c, binding, space, claim, volume)
    delete_namespace(c, space, claim)
    TAP.equal(call(c, "Undo", revision=revision(c), dry_run=True).missing, 1, "undoing only the end of that deletion is partial")
    delete(c, binding, volume)
    status, out = t4("restore", "--in-place", "-n", "a", at(server))
    first, second = written_at(c, space.key, binding.key)
    TAP.ok(first < second, "what a namespace owned outside itself comes back after it")
    TAP.ok(status == 1 and "PersistentVolume disk: it stays missing" in out and "Restored" not in out,
           "a deleted volume makes it partial, so it fails", out)
    last = revision(c)
    paste_undo(out)
    TAP.equal([c.range(o.key, revision=last + 1).count for o in (space, claim)], [0, 1], "going back deletes the namespace first")

    web, api = Object("Deployment", "default/web"), Object("Deployment", "default/api")
    replicas, sealed = Object("ReplicaSet", "default/web-1", web), Object("Secret", "default/sealed")
    sealed.value = b"k8s:enc:aescbc:v1:key0:x"
    create(c, web, api, replicas, sealed)
    delete(c, web, api, replicas, sealed)
    create(c, Object("Deployment", "default/web"))
    r = restore(c, object="deployments", namespace="default")
    TAP.ok((r.count, r.missing) == (1, 3) and all(text in str(warnings(r)) for text in ("been replaced", "owners cannot be read")),
           "the dependents of a replaced owner stay missing, and so may encrypted ones", *warnings(r))


def dangers(server, c):
    def service(path):
        return Object("Service", path, spec={"clusterIP": "10.0.0.5", "ports": [{"port": 80, "nodePort": 30005}]})

    lost, other = service("gone/web"), Object("ConfigMap", "default/other")
    moment = create(c, lost, other)
    delete(c, other)
    deleted = delete(c, lost)
    call(c, "Fork", branch="try")
    call(c, "Restore", branch="try", keys=[lost.key, other.key], revision=moment, accept="missing-namespace")
    last = create(c, service("default/squatter"))
    merge = ["branch", "merge", "try", "--into=main", at(server)]
    for words in (["restore", "--in-place", "--object=svc/web", "-n", "gone"], ["undo", str(deleted)], merge[:-1]):
        status, out = t4(*words, "--accept=address-taken", at(server))
        TAP.ok((status, revision(c)) == (1, last) and "add --accept=missing-namespace\n" in out and "t4 undo" in out,
               "t4 %s stops until each danger is accepted" % words[0], out)
    t4(*merge, "-n", "default")
    TAP.equal(exist(c, other, lost), [True, False], "a merge can select objects")
    t4(*merge, "--accept=address-taken", "--accept=missing-namespace")
    TAP.equal(exist(c, lost), [True], "the next one brings the rest, once both dangers are accepted")
    merged = written_at(c, lost.key)[0]
    edited = c.put(lost.key, lost.encode(finalizers=["load-balancer-cleanup"])).header.revision
    TAP.equal(call(c, "Undo", revision=edited, dry_run=True).dangers, [], "keeping an address is not a danger")
    status, out = t4("undo", str(merged), at(server))
    t4(*out.partition("database: t4 ")[2].partition(" [")[0].split(), at(server))
    TAP.equal((status, c.range(lost.key).count), (1, 0), "an undo does not let a finalizer free a shared address, and names another way")
    twins = [Object("Service", "default/" + name, spec={"clusterIP": "10.0.0.6"}) for name in "ab"]
    TAP.equal(call(c, "Undo", revisions=[create(c, o) and delete(c, o) for o in twins], dry_run=True).dangers, ["address-taken"],
              "two Services do not come back with one address")

    key, live = b"/registry/secrets/default/old", b"/registry/secrets/default/live"
    intact = write(c, {key: b"k8s:enc:aescbc:v1:key1:a", live: b"k8s:enc:aescbc:v1:key1:b"})
    c.put(key, b"k8s:enc:aescbc:v1:key1:terminating")
    c.delete(key)
    r = restore(c, object="secret/old", namespace="default", dry_run=True)
    TAP.ok(not r.dangers and "--to=%d" % intact in str(warnings(r)), "an encrypted object may be terminating", *warnings(r))
    c.put(live, b"k8s:enc:aescbc:v1:key2:b")
    TAP.ok("accept retired-key" in refused(c, object="secret/old", namespace="default"), "a key that is out of use is a danger")
    made = create(c, Object("Namespace", "new"))
    create(c, Object("Secret", "new/theirs"))
    TAP.equal(call(c, "Undo", revision=made, dry_run=True).dangers, ["missing-namespace"], "so is deleting a namespace that is in use")


def hidden_dangers(server, c):
    def dangers_of_undo(made):
        return call(c, "Undo", revision=made, dry_run=True).dangers

    made = write(c, stored(Object("Namespace", "shop"), Object("Namespace", "shop-db")))
    create(c, Object("StatefulSet", "shop-db/theirs"))
    TAP.equal(dangers_of_undo(made), ["missing-namespace"], "namespaces with similar names are checked to the end")
    for kind in ("StatefulSet", "Widget"):
        owner = Object(kind, "default/db")
        claim = Object("PersistentVolumeClaim", "default/db-0", owner)
        made = create(c, owner)
        c.put(claim.key, claim.encode(annotations={"pv.kubernetes.io/bind-completed": "yes"}))
        TAP.equal(dangers_of_undo(made), ["volume-deleted"], "deleting a %s that owns a claim is a danger" % kind)
    claims = dict.fromkeys((b"/registry/persistentvolumeclaims/default/sealed%d" % i for i in range(2)), b"k8s:enc:aescbc:v1:key2:x")
    made = write(c, claims)
    out = t4("undo", str(made), "--print=kubectl", at(server))[1]
    TAP.ok(dangers_of_undo(made) == ["unchecked"] and "kubectl delete" not in out, "so is deleting claims that cannot be read", out)
    write(c, dict.fromkeys(claims))


def versions(server, c):
    def definition(*names):
        o = Object("CustomResourceDefinition", "gadgets.example.com", spec={"versions": [{"name": name} for name in names]},
                   status={"storedVersions": names})
        return o.key, o.encode(uid="gadgets")

    def dangers_of(operation, **fields):
        return call(c, operation, dry_run=True, **fields).dangers

    key, first = definition("v1")
    old, new = Object("Gadget", "default/old"), Object("Gadget", "default/new", apiVersion="example.com/v2")
    before = write(c, {key: first} | stored(old))
    upgrade = c.put(*definition("v1", "v2")).header.revision
    TAP.equal(dangers_of("Undo", revision=upgrade), [], "a version without objects can go")
    call(c, "Fork", branch="downgrade")
    call(c, "Restore", branch="downgrade", keys=[key], revision=before)
    last = create(c, new)
    for words in (["undo", str(upgrade)], ["restore", "--in-place", "--object=crd/gadgets.example.com", "--to=%d" % before],
                  ["restore", "--in-place", "--only=" + key.decode(), "--to=%d" % before], ["branch", "merge", "downgrade", "--into=main"]):
        status, out = t4(*words, at(server))
        TAP.ok((status, revision(c)) == (1, last) and "version v2" in out and "--accept=retired-version" in out,
               "t4 %s does not take away a version that an object is stored in" % words[0], out)
    TAP.equal(dangers_of("Undo", revisions=[upgrade, last]), [], "unless that object goes too")
    c.put(new.key, b"k8s:enc:aescbc:v1:key2:x")
    TAP.equal(dangers_of("Undo", revision=upgrade), ["unchecked"], "an encrypted object may be stored in it")
    create(c, new)
    deleted = delete(c, old)
    migrated = c.put(*definition("v2")).header.revision
    TAP.equal([dangers_of("Undo", revisions=undone) for undone in ([deleted], [deleted, migrated])], [["retired-version"], []],
              "an object of a removed version comes back only together with that version")
    c.delete(key)
    TAP.equal(dangers_of("Restore", keys=[key], revision=before), ["retired-version"], "objects that outlived their definition count too")
    delete(c, new)


def refused_updates(server, c):
    def claim(size, uid="data", **metadata):
        return Object("PersistentVolumeClaim", "default/data", spec={"resources": {"requests": {"storage": size}}},
                      status={"capacity": {"storage": "1Gi"}}).encode(uid=uid, **metadata)

    def dangers_of_restore(moment):
        return restore(c, keys=[key], revision=moment, dry_run=True).dangers

    key = b"/registry/persistentvolumeclaims/default/data"
    before, grown = (write(c, {key: claim(size)}) for size in ("1Gi", "5Gi"))
    call(c, "Fork", branch="shrink")
    call(c, "Restore", branch="shrink", keys=[key], revision=before, accept="refused-update")
    merge = ["branch", "merge", "shrink", "--into=main"]
    for words in (["undo", str(grown)], ["restore", "--in-place", "--object=pvc/data", "-n", "default", "--to=%d" % before],
                  ["restore", "--in-place", "--only=" + key.decode(), "--to=%d" % before], merge):
        status, out = t4(*words, at(server))
        TAP.ok((status, revision(c)) == (1, grown) and "spec.resources.requests.storage" in out and "--accept=refused-update" in out,
               "t4 %s does not make an update that the API server refuses" % words[0], out)
    TAP.equal((t4(*merge, "--accept=refused-update", at(server))[0], values(c)[key]), (0, claim("1Gi")), "unless that is accepted")
    write(c, {key: claim("5Gi", uid="another")})
    TAP.equal(dangers_of_restore(before), [], "replacing an object that has another UID is not an update")
    c.delete(key)


def update_rules(server, c):
    """regress/kubernetes/updates.t gets the same answers from a real API server."""
    def verdicts(now, wanted):
        """Maps each key whose update is refused to whether that stops a command."""
        moment, _ = write(c, wanted), write(c, now)
        r = restore(c, keys=list(now), revision=moment, dry_run=True)
        assert r.warned == len(r.warnings) and r.updated == len(now)
        return {w.key: w.danger == "refused-update" for w in r.warnings if "would refuse this update" in w.text}

    def has_case(kind, field):
        return any(kind in ("*", u.kind) and (u.field + ".").startswith((field + ".", field + "[")) for u in updates.values())

    def stops(u):
        return not u.field.startswith(("status.", "metadata."))

    table, updates = kubeupdates.table(), {u.key + b"-%d" % i: u for i, u in enumerate(kubeupdates.updates())}
    TAP.equal([(kind, field) for kind, fields, _, _ in table for field in fields if not has_case(kind, field)], [], "each rule has a case")
    key, definition = kubeupdates.definition()
    c.put(key, json.dumps(definition).encode())
    old, new = ({key: json.dumps(getattr(u, side)).encode() for key, u in updates.items()} for side in ("old", "new"))
    for way, found in enumerate((verdicts(old, new), verdicts(new, old))):
        TAP.equal([u.name for key, u in updates.items() if found.get(key) != (stops(u) if u.refused[way] else None)], [],
                  "t4 objects to the same %s as the API server" % ("updates", "ways back")[way])
    samples = [each for each in kubevalues.objects() if each.served and each.value.startswith(b"k8s\0") and b"/sample/" in each.key]
    encoded = {each.key: json.dumps(each.served).encode() for each in samples}
    TAP.equal(verdicts({each.key: each.value for each in samples}, encoded), {}, "another encoding, with its defaults, changes no field")
    write(c, dict.fromkeys([key, *updates, *encoded]))

    with open(os.path.join(kubeupdates.ROOT, "sql-like-docs", "ref", "kubernetes.md")) as file:
        listed = file.read().partition("| kind | field | rule |\n|---|---|---|\n")[2].partition("\n\n")[0].splitlines()
    TAP.equal(listed, ["| %s | `%s` | %s%s |" % (kind.replace("*", "any"), "`, `".join(fields), rule, "" if is_danger else " (a warning)")
                       for kind, fields, rule, is_danger in table], "the manual lists the rules")


def series(server, c):
    maps, plain = stored(*(Object("ConfigMap", "default/m%d" % i) for i in range(70))), {b"/x/1": b"1", b"/x/2": b"2"}
    moment = write(c, maps | plain)
    deleted = write(c, dict.fromkeys(maps | plain))
    call(c, "Fork", branch="many")
    call(c, "Restore", branch="many", keys=list(maps | plain), revision=moment, one_revision=True)
    back = ["restore", "--in-place", "--prefix=/", "--to=%d" % moment]
    for words, n in ((back, 70), ([*back, "--one-revision"], 1), (["undo", str(deleted)], 70),
                     (["branch", "merge", "many", "--into=main"], 70)):
        out = t4(*words, at(server))[1]
        TAP.equal((len(set(written_at(c, *maps))), len(set(written_at(c, *plain))), "in 70 transactions" in out), (n, 1, n > 1),
                  "t4 %s gives 70 objects %d revisions, and other keys one" % (words[0], n))
        TAP.equal((paste_undo(out)[0], values(c).keys() & (maps | plain)), (0, set()), "the printed command undoes that")
    TAP.equal(call(c, "Merge", branch="many").count, 72, "after an undo in many transactions, the next merge brings every key again")
    write(c, dict.fromkeys(maps | plain))
    TAP.equal(call(c, "Merge", branch="many").count, 0, "the merge has moved its base")


def interrupt(server, c, name, operation, *flags):
    """Starts a change, and returns in the pause between its stages, after a client has written."""
    web = Object("Deployment", name + "/web")
    replicas = Object("ReplicaSet", name + "/web-1", web)
    objects = stored(web, replicas, *(Object("Pod", "%s/p%d" % (name, i), replicas) for i in range(3)))
    create(c, Object("Namespace", name))
    moment = write(c, objects)
    write(c, dict.fromkeys(objects))
    if operation == "merge":
        call(c, "Fork", branch=name)
        call(c, "Restore", branch=name, keys=list(objects), revision=moment)
    running = begin(*{"prefix": ["restore", "--in-place", "--prefix=/registry/", "--to=%d" % moment],
                      "object": ["restore", "--in-place", "--object=deploy/web", "-n", name],
                      "undo": ["undo", "--since=%d" % moment], "merge": ["branch", "merge", name, "--into=main"]}[operation], at(server), *flags)
    assert until(lambda: c.range(web.key).count)
    later = stored(Object("Secret", name + "/later")) | {web.key: web.encode(labels={"later": "work"})}
    write(c, later)
    return running, (objects | later).items()


def has_settled(c, name, wanted):
    return until(lambda: wanted <= inside(c, name).items()) and call(c, "Mark", text="waits for the change") is not None


def crashes(server):
    c = Client(server.address)
    for operation in ("prefix", "undo", "merge"):
        running, wanted = interrupt(server, c, operation, operation)
        server.kill()
        finish(running)
        c = Client(server.start().address)
        TAP.ok(has_settled(c, operation, wanted), "%s: the server finishes it after a crash, and keeps later work" % operation)
    running, wanted = interrupt(server, c, "left", "prefix")
    running.kill()
    finish(running)
    TAP.ok(has_settled(c, "left", wanted), "it also finishes without its client")
    running, _ = interrupt(server, c, "raced", "merge")
    rival = Object("Pod", "raced/p1")
    came_first = not c.put(rival.key, rival.value, prev_kv=True).HasField("prev_kv")
    TAP.equal((finish(running)[0], exist(c, rival), len(inside(c, "raced"))), (int(came_first), [True], 7),
              "a conflict on the way is reported, and only that object is left out")


def failover():
    with clustertest.Cluster() as cluster:
        leader, follower = cluster.start(2)
        running, wanted = interrupt(follower, follower.client, "i", "object")
        leader.kill()
        status, out = finish(running)
        TAP.ok(status == 0 or "may have taken effect" in out, "a lost answer is reported as unknown", out)
        leader.start(wait=False)
        TAP.ok(has_settled(cluster.settle()[1].client, "i", wanted), "the next leader finishes the restore")


def printing(server, c):
    def deployment(image):
        return {"containers": [{"name": "main", "image": image, "env": [{"name": "DB_PASSWORD", "value": "hunter2"}]}]}

    tricky = ["=", "2001-12-14T21:59:43", "2001-12-14 21:59:43.10 -5", "2001-13-45", "0xFFFFFFFFFFFFFFFFFF", "1.0e+999", "0x_"]
    web = Object("Deployment", "p/web", spec=deployment("good"), status={"replicas": 1})
    web.reference["controller"] = True
    gone = [Object("Service", "p/web", spec={"clusterIP": "10.0.0.9", "ports": [{"port": 80, "nodePort": 30009}]}),
            Object("ReplicaSet", "p/web-1", web), Object("ConfigMap", "p/odd", data=dict(zip("abcdefg", tricky)))]
    moment = create(c, web, *gone, Object("Namespace", "p"))
    delete(c, *gone)
    last = write(c, {web.key: web.value.replace(b"good", b"bad")} | stored(Object("Secret", "p/new"), Object("Secret", "p/a';b")))
    words = ("restore", "-n", "p", "--to=%d" % moment, at(server))
    status, out = t4(*words, "--print=manifests")
    TAP.ok(status == 1 and "--show-secrets" in out and "kind:" not in out, "manifests are never masked", out)
    TAP.ok("--show-secrets" in t4("get", "--decode", web.key, at(server))[1], "t4 get says that it masks, even in a pipe")
    copies = list(yaml.safe_load_all(t4(*words, "--print=manifests", "--show-secrets", "--into-namespace=q")[1]))
    TAP.equal([(m["kind"], m["metadata"].get("namespace", m["metadata"]["name"]), m.get("spec"), "uid" in str(m)) for m in copies],
              [("Namespace", "q", None, False), ("Deployment", "q", deployment("good"), False),
               ("Service", "q", {"ports": [{"port": 80}]}, False), ("ConfigMap", "q", None, False)],
              "a copy has no UIDs, no addresses and nothing that controllers make")
    TAP.equal(list(copies[3]["data"].values()), tricky, "PyYAML reads all strings as strings")
    status, out = t4("undo", str(last), "--print=kubectl", at(server))
    TAP.equal([(step["op"], step["value"]) for line in out.splitlines() if line[0] == "[" for step in json.loads(line)],
              [("test", "main"), ("test", "bad"), ("replace", "good")], "a patch has only the changed field, and tests it")
    TAP.ok(status == 1 and out.count("kubectl delete") == 1 and "a';b: it is left out" in out, "a name cannot break the script", out)
    TAP.equal((t4(*words, "--in-place", "--into-namespace=q")[0], revision(c)), (2, last), "none of this writes")


def compressed(value, algorithm=1):
    n = len(value)
    head, crc = b"\0k8s%c" % algorithm, 0xFFFFFFFF
    body = bytes([n & 127 | 128, n >> 7 & 127 | 128, n >> 14]) + zlib.compress(value)[2:-4] if algorithm else value
    for byte in head + body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return head + struct.pack("<I", crc ^ 0xFFFFFFFF) + body


def encodings(server, c):
    pod = Object("Pod", "default/packed", spec={"env": [{"name": "PASSWORD", "value": "hunter2"}], "padding": "x" * 200000})
    alive = c.put(pod.key, compressed(pod.value)).header.revision
    out = t4("get", "--decode", pod.key, at(server))[1]
    TAP.ok("value: (hidden)" in out, "a compressed object is decoded and masked", out[:300])
    del pod.members["spec"]
    c.put(pod.key, compressed(pod.encode(deletionTimestamp="2026-03-01T14:03:00Z"), 0))
    delete(c, pod)
    TAP.equal(restore(c, object="pod/packed", namespace="default").at.revision, alive, "and comes back from before its deletion")
    for what, value in (("algorithm", compressed(pod.value, 2)), ("encoding", b"zstd:hunter2"),
                        ("checksum", compressed(pod.encode(), 0).replace(b"packed", b"hunter"))):
        c.put(pod.key, value)
        status, out = t4("get", "--decode", pod.key, at(server))
        delete(c, pod)
        r = restore(c, object="pod/packed", namespace="default", dry_run=True)
        TAP.ok(status == 1 and "hunter" not in out and "\nvalue" not in out and "cannot be decoded" in str(warnings(r)),
               "a value with an unknown %s is not printed, and a restore warns" % what, out)


def rights(server):
    c = Client(server.address)
    owner = Object("Deployment", "default/mine")
    hidden = Object("Secret", "default/private", owner)
    replicas, sealed = Object("ReplicaSet", "default/mine-1", owner), b"/registry/secrets/ann/a"
    write(c, dict.fromkeys((sealed, sealed + b"2"), b"k8s:enc:aescbc:v1:key2:x"))
    c.delete(sealed)
    create(c, owner, hidden, replicas)
    delete(c, owner, hidden, replicas)
    authtest.add_user(c, "ann", *((authtest.READWRITE, b"/registry/%s/" % kind, b"/registry/%s0" % kind)
                                  for kind in (b"deployments", b"replicasets", b"pods", b"secrets/ann")))
    root, ann = authtest.enable(server), authtest.log_in(server, "ann")
    r = restore(ann, object="deploy/mine", namespace="default")
    TAP.equal((exist(root, owner, replicas, hidden), r.missing, "private" in str(r)), ([True, True, False], 1, False),
              "a user gets dependents back, but neither writes nor sees those beyond their rights")
    TAP.ok(refused(ann, object="deployments", etcd_prefix="/other").startswith("PERMISSION_DENIED"), "or keys of another prefix")
    TAP.equal(restore(ann, object="secret/a", namespace="ann").created, 1, "their own namespace can show that a key is in use")

    running, wanted = interrupt(server, root, "kept", "undo", "--user=ann:" + authtest.password_of("ann"))
    server.kill()
    finish(running)
    root = authtest.log_in(server.start(), "root")
    TAP.ok(has_settled(root, "kept", wanted), "a user's change is finished after a crash")
    running, _ = interrupt(server, root, "revoked", "undo", "--user=ann:" + authtest.password_of("ann"))
    authtest.auth(root, "UserDelete", name="ann")
    last = revision(root)
    server.kill()
    finish(running)
    root = authtest.log_in(server.start(), "root")
    call(root, "Mark", text="waits for the change")
    TAP.equal(revision(root), last, "unless the user has lost the rights")


def tenant():
    with fleettest.Fleet() as server:
        t4("database", "create", "red", "--no-auth", at(server))
        where, key = ("--database=red", at(server)), "/0c5a3c3e/configmaps/shop/web"
        t4("put", key, Object("ConfigMap", "shop/web").value, *where)
        t4("del", key, *where)
        words = ("restore", "--dry-run", "--object=cm/web", "-n", "shop", *where)
        TAP.equal([t4(*words, *more)[0] for more in ((), ("--plugin-option=kubernetes.prefix=/0c5a3c3e",))], [1, 0],
                  "a request can carry the prefix")
        t4("database", "set", "red", "--etcd-prefix=/0c5a3c3e", at(server))
        TAP.ok(until(lambda: t4(*words)[0] == 0) and "ConfigMap shop/web" in t4(*words)[1], "so can a database, and the command learns it")
        t4("put", key, Object("ConfigMap", "shop/web").value, *where)
        TAP.ok(key in t4("get", "--object=cm", "--keys-only", *where)[1], "t4 get learns it too")
        watch = begin("watch", "--prefix", "/", "--decode", "--rev=2", "-wjson", *where)
        TAP.ok('"namespace":"shop"' in watch.stdout.readline(), "and so does t4 watch")
        watch.kill()
        finish(watch)


def main():
    with t4test.T4([authtest.FAST]) as server:
        c = Client(server.start().address)
        create(c, Object("Namespace", "default"))
        for part in (dependents, dangers, hidden_dangers, versions, refused_updates, update_rules, series, printing, encodings):
            part(server, c)
        crashes(server)
        rights(server)
    tenant()
    failover()


main()
TAP.done()
