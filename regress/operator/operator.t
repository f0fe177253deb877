#!/usr/bin/env python3
"""operator.t - the operator with real API servers and two real fleets.  Run make check-operator.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import datetime
import functools
import itertools
import json
import os
import secrets
import shutil
import sys
import tempfile
import threading
import time
import urllib.error
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import deploytest
import kubenet
import kubetest
import pki
import t4test
from clustertest import wait_for
from deploytest import CONTRIB, Pod, Release, need, output, run
from kubenet import NAMESPACE

TAP = t4test.Tap()
os.environ["PATH"] += os.pathsep + t4test.BUILD_DIR + "/etcd37"
need(TAP, "go", "helm", "ip", "skopeo", "umoci", "etcdctl", "kubectl", kubetest.find() or "kube-apiserver")
if os.geteuid() != 0:
    TAP.skip_all("private namespaces need root")
if "T4_TEST_ISOLATED" not in os.environ:
    built = output(CONTRIB / "image/mkimage.py", "--operator", cwd=t4test.BUILD_DIR, env={"GO": CONTRIB / "operator/go"} | os.environ)
    os.environ["T4_OPERATOR_IMAGE"] = t4test.BUILD_DIR + "/" + built.split()[1]
    shutil.rmtree(pki.FOLDER)  # the isolated process makes its own
kubenet.isolate()

example = functools.partial(deploytest.example, page="operator.md")
DEPLOY = CONTRIB / "operator/deploy"
FOLDER = Path(pki.FOLDER)
DATASTORES = "/apis/kamaji.clastix.io/v1alpha1/datastores/"
TENANT = "--as=mallory"
ROOT = FOLDER / "image"
PASSWORD = secrets.token_hex(16)


def kubectl(*words, body=None):
    return output("kubectl", *words, input=json.dumps(body))


def apply(*objects, flags=()):
    return run("kubectl", "apply", "--validate=strict", *flags, "-f-", input="".join(map(json.dumps, objects)))


def get(path):
    try:
        return kube.call("GET", path)
    except urllib.error.HTTPError as error:
        assert error.code == 404, error
        return None


def database(name, namespace="shop", **spec):
    return {"apiVersion": "t4.internal/v1alpha1", "kind": "Database", "metadata": {"name": name, "namespace": namespace}, "spec": spec}


def path_of(name, namespace="shop"):
    return "/apis/t4.internal/v1alpha1/namespaces/%s/databases/%s" % (namespace, name)


def settled(name, reason="AsExpected", namespace="shop", **wanted):
    """Waits until the status is current and has this reason for Degraded, and returns it."""
    def look():
        found = get(path_of(name, namespace))
        status = found.get("status", {})
        conditions = {c["type"]: c for c in status.get("conditions", ())}
        if (status.get("observedGeneration") != found["metadata"]["generation"] or conditions["Degraded"]["reason"] != reason
                or not wanted.items() <= status.items() or (reason == "AsExpected" and conditions["Progressing"]["status"] == "True")):
            raise OSError(status)
        return status | {"ready": conditions["Ready"]["status"], "problem": conditions["Degraded"].get("message")}
    return wait_for("%s to be %s" % (name, reason), look)


def create(wanted, *reason, **status):
    kube.call("POST", path_of("", wanted["metadata"]["namespace"]), wanted)
    return settled(wanted["metadata"]["name"], *reason, namespace=wanted["metadata"]["namespace"], **status)


def patch(name, **spec):
    kubectl("-nshop", "patch", "database", name, "--type=merge", "-p", json.dumps({"spec": spec}))


def delete(name, namespace="shop"):
    kube.call("DELETE", path_of(name, namespace))
    wait_for("the deletion of " + name, lambda: not get(path_of(name, namespace)))


def secret(name, namespace="shop"):
    return {key: base64.b64decode(value).decode()
            for key, value in get("/api/v1/namespaces/%s/secrets/%s" % (namespace, name))["data"].items()}


def files(data):
    """Writes a Secret's CA, certificate and key, and returns their paths."""
    paths = [FOLDER / secrets.token_hex(8) for _ in range(3)]
    for path, key in zip(paths, ("ca.crt", "tls.crt", "tls.key"), strict=True):
        path.write_text(data[key])
    return paths


def etcdctl(data, *words, timeout="30s"):
    flags = map("--{}={}".format, ("cacert", "cert", "key"), files(data))
    return pki.run("etcdctl", "--endpoints=" + data["endpoints"], "--command-timeout=" + timeout, *flags, *words, no_proxy="*")


def value(data, key):
    return pki.must(etcdctl(data, "get", "--print-value-only", key)).strip()


def is_refused(data):
    return etcdctl(data, "get", "key", timeout="2s").returncode != 0


def admin(fleet, *words):
    return fleets[fleet].pods[0].exec("database", *words, "--user=root:" + PASSWORD, "--command-timeout=1m")


def entries(name):
    """The catalog's record in each fleet that has the database."""
    shown = {fleet: admin(fleet, "show", name, "--json") for fleet in fleets}
    assert all(text.startswith("{") or "not exist" in text or "detached" in text or "dropped" in text for text in shown.values()), shown
    found = {fleet: json.loads(text) for fleet, text in shown.items() if text.startswith("{")}
    return {fleet: entry for fleet, entry in found.items() if entry["state"] == "ready"}


def unpack():
    """Returns the image's settings. Every operator below is the program from this image."""
    archive = Path(os.environ["T4_OPERATOR_IMAGE"])
    policy = FOLDER / "policy.json"  # the node's skopeo is not installed, so it has none
    policy.write_text(json.dumps({"default": [{"type": "reject"}], "transports": {"oci-archive": {"": [{"type": "insecureAcceptAnything"}]}}}))
    output("skopeo", "--policy", policy, "copy", "oci-archive:%s" % archive, "oci:%s/oci:operator" % FOLDER)
    output("umoci", "raw", "unpack", "--image=%s/oci:operator" % FOLDER, ROOT)
    ROOT.chmod(0o755)
    guide = (CONTRIB.parent / "sql-like-docs/guide/operator.md").read_text()
    pushed = "oci-archive:%s docker://%s" % (archive.name.replace("arm64", "amd64"), "{newName}:{newTag}".format(**example("Install")["images"][0]))
    TAP.ok(pushed in guide, "the guide pushes the archive that was built, and installs that image", pushed)
    TAP.ok((ROOT / "usr/share/doc/k8s.io/client-go/LICENSE").exists(), "the image has its libraries' licenses")
    return json.loads(output("skopeo", "inspect", "--config", "oci:%s/oci:operator" % FOLDER))["config"]


def install():
    os.environ.update(KUBECONFIG=str(FOLDER / "kubeconfig"), KUBECACHEDIR=str(FOLDER))
    kubenet.write_kubeconfig(FOLDER / "kubeconfig", {"server": kube.url, "certificate-authority": kube.certificate}, kube.token)
    top = FOLDER / "top"
    shutil.copytree(DEPLOY, top / "contrib/operator/deploy")
    (top / "kustomization.yaml").write_text(json.dumps(example("Install")))
    kubectl("apply", "--validate=strict", "-f", DEPLOY / "namespace.yaml", "-f", DEPLOY / "crds.yaml")
    installed = kubectl("apply", "-k", top, "--validate=strict", "--warnings-as-errors", "-oyaml")
    TAP.ok("image: registry.example.com/t4-operator:" in installed, "the manifests install, and meet Pod Security restricted")
    kubectl("wait", "--for=condition=Established", "crd", "--all", "--timeout=2m")
    for namespace in ("shop", "other"):
        kube.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    kubectl("-nother", "create", "rolebinding", "tenant", "--clusterrole=t4-tenant", "--user=mallory")


def start_fleet(name, servers, keys):
    values = example("Fleets") | {"replicaCount": servers, "s3": {}, "objectStoreSecret": "store"}
    values["fleet"] |= {"keySecret": "keys", "labels": {"tier": "standard", "size": str(servers)}}
    values["tls"]["clientCertAuth"] = servers > 1
    objects = deploytest.render(values, release=name, namespace=NAMESPACE)
    issuers = deploytest.objects_of((DEPLOY / "ca.yaml").read_text())
    mounted = deploytest.issue(objects | issuers, name + "-tls") | {"t4-passwords": {"root": PASSWORD + "\n"}}
    if values["tls"]["clientCertAuth"]:
        mounted |= deploytest.issue(objects | issuers, name + "-users-tls")
    pki.must(apply(*(o for o in objects.values() if o["kind"] in ("Service", "Fleet")),
                   *({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": key}, "stringData": data} for key, data in mounted.items()),
                   flags=["-n" + NAMESPACE]))
    release = stack.enter_context(Release(
        objects, mounted | {"store": {"T4_OBJECT_STORE": "file://%s/%s" % (bucket, name)}, "keys": keys}, namespace=NAMESPACE))
    release.port = lambda port: port
    for pod in release.pods:
        release.publish(pod.create())
    for pod in release.pods:
        pod.passes()
    release.publish(release.pods[0], "%s.%s.svc" % (name, NAMESPACE))
    with Pod(release, "users", objects["Job/%s-users" % name]["spec"]["template"]["spec"]).create() as job:
        TAP.ok(job.wait(300) == 0, "the chart runs a fleet of %d, with clientCertAuth=%s" % (servers, servers > 1), job.log())
    return release


def validation():
    for spec, reason in (({"fleet": "a", "fleetSelector": {}}, "only one of"), ({"quota": "lots"}, "spec.quota"),
                         ({"branch": {"parent": "shop/blue"}}, "spec.branch.parent"),
                         ({"branch": {"parent": "blue", "namespace": "shop"}}, "unknown field"),
                         ({"branch": {"parent": "blue"}, "fleet": "a"}, "of its parent"),
                         ({"adopt": {"existing": "../a"}}, "spec.adopt.existing")):
        TAP.ok(reason in apply(database("x", "other", **spec), flags=[TENANT]).stderr, "the API server refuses %s" % spec)
    TAP.ok("cannot change" in apply(database("blue", adopt={"retained": "x"})).stderr, "and a later change of adopt")
    account = "--token=" + operator.token
    plain = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "taken-t4", "namespace": "shop"}, "stringData": {"a": "b"}}
    TAP.ok("its own types" in run("kubectl", account, "create", "-f-", input=json.dumps(plain)).stderr and
           "Forbidden" in run("kubectl", account, "-nshop", "get", "secret", "blue-t4").stderr and
           "Forbidden" in run("kubectl", account, "-n" + NAMESPACE, "get", "pods").stderr,
           "the operator can neither write other Secrets, nor get a tenant's, nor see pods")
    for reason, *words in (("its own types", "-n" + NAMESPACE, "delete", "secret", "t4-passwords"),
                           ("its own label", "-n" + NAMESPACE, "delete", "service", "t4-a"),
                           ("not change a spec", "-nshop", "patch", "database", "blue", "--type=merge", '-p{"spec": {"deletionPolicy": "Delete"}}')):
        done = run("kubectl", account, "--dry-run=server", *words)
        TAP.ok(reason in done.stderr, "nor %s %s %s" % tuple(words[1:4]), done.stderr)
    kubectl("create", "-f-", body=plain)
    create(database("taken", deletionPolicy="Delete"), "NameTaken")
    TAP.equal(secret("taken-t4"), {"a": "b"}, "it leaves a foreign Secret alone")
    delete("taken")


def sharing():
    path, data = "/api/v1/namespaces/shop/secrets/blue-t4", secret("blue-t4")
    ours, = get(path)["metadata"]["ownerReferences"]
    other = {"apiVersion": "v1", "kind": "ConfigMap", "name": "theirs", "uid": "theirs"}
    theirs = {"labels": {"a": "b"}, "annotations": {"c": "d"}, "finalizers": ["example.com/theirs"]}
    for what, owners, wanted in (("a second", [ours, other], [ours, other]), ("no", [], [ours]), ("an older", [ours | {"uid": "older"}], [ours])):
        kubectl("-nshop", "patch", "secret", "blue-t4", "--type=merge", "-p", json.dumps(
            {"metadata": theirs | {"ownerReferences": owners}, "stringData": {"tls.crt": "old", "theirs": "x"}}))
        wait_for("the certificate", lambda: secret("blue-t4")["tls.crt"] != "old")
        found = get(path)["metadata"]
        TAP.equal(({key: found.get(key) for key in theirs}, found["ownerReferences"], found.get("deletionTimestamp"), secret("blue-t4")),
                  (theirs, wanted, None, data | {"theirs": "x"}), "it corrects a Secret with %s owner, and keeps others' fields" % what)
    kubectl("-nshop", "create", "secret", "generic", "foreign", "--from-literal=a=b")
    for reason, *words in (("Forbidden", "get", "secret", "foreign"), ("only in a dry run", "delete", "secret", "blue-t4"),
                           ("its own types", "delete", "secret", "foreign", "--dry-run=server", "--cascade=orphan")):
        done = run("kubectl", "--token=" + operator.token, "-nshop", *words)
        TAP.ok(reason in done.stderr, "it cannot " + " ".join(words), done.stderr)
    TAP.equal(run("kubectl", "--token=" + operator.token, "-nshop", "auth", "can-i", "patch", "secrets").stdout, "no\n", "nor patch Secrets")


def mount(name):
    """Like a kubelet, keeps a Secret's files current, and switches them all at once. Returns their folder, and how to stop."""
    link, last = FOLDER / name, None

    def sync():
        nonlocal last
        if (data := secret(name)) != last:
            version, last = Path(tempfile.mkdtemp(dir=FOLDER)), data
            for key, text in data.items():
                (version / key).write_text(text)
            (FOLDER / "next").symlink_to(version)
            (FOLDER / "next").replace(link)

    def follow():
        while not stopping.wait(1):
            sync()

    sync()
    stopping = threading.Event()
    kubenet.background(follow)
    return link, stopping.set


def creation():
    operator.run("--certificate-lifetime=45s", "--resync=2s")
    blue = example("The Kubernetes operator")
    blue["spec"]["sealKey"] = "shared"
    status = create(blue)
    first = secret("blue-t4")
    TAP.equal((status["ready"], first["endpoints"]), ("True", example("HyperShift")["spec"]["etcd"]["unmanaged"]["endpoint"]),
              "ten lines of YAML give a database, at the guide's endpoint")
    entry = entries(status["name"])["t4-a"]
    TAP.equal([entry[name] for name in ("quota_bytes", "history_retention", "auto_compaction_retention")], [8 << 30, "72h", "1h"],
              "it has the quota, the retention and the compaction")
    folder, unmount = mount("blue-t4")
    tenant = running.enter_context(kubetest.ApiServer(first["endpoints"], options=[
        "--etcd-%sfile=%s/%s" % (flag, folder, key) for flag, key in (("ca", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key"))]))
    running.callback(unmount)
    TAP.ok(tenant.is_ready(), "a second API server starts from the Secret")
    TAP.ok(wait_for("a renewal", lambda: secret("blue-t4")["tls.crt"] != first["tls.crt"]), "the certificate is renewed")
    expires = settled("blue")["certificateExpires"]
    operator.run("--resync=5s")
    soon = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)).isoformat()
    wait_for("a long certificate", lambda: settled("blue")["certificateExpires"] > soon)
    data = secret("blue-t4")
    TAP.equal(pki.must(etcdctl(data, "put", "key", "first")), "OK\n", "the renewed one works")
    # So the second API server gets through the moves only if it reads the renewed one.
    wait_for("the expiry", lambda: datetime.datetime.now(datetime.UTC).isoformat() > expires)
    TAP.ok(is_refused(first), "the first one has expired")
    TAP.equal([data["etcd-client" + end] for end in ("-ca.crt", ".crt", ".key")], [data[key] for key in ("ca.crt", "tls.crt", "tls.key")],
              "the Secret has HyperShift's keys")
    owner, = get("/api/v1/namespaces/shop/secrets/blue-t4")["metadata"]["ownerReferences"]
    TAP.equal(owner["uid"], get(path_of("blue"))["metadata"]["uid"], "and goes with the Database")
    wait_for("a size", lambda: settled("blue", state="Awake").get("sizeBytes"))
    head, row = (line.split() for line in kubectl("-nshop", "get", "databases").splitlines())
    TAP.ok(head[:5] == ["NAME", "READY", "STATE", "SIZE", "FLEET"] and row[1:3] == ["True", "Awake"] and row[3][0].isdigit(),
           "kubectl get shows the state and the size", row)
    patch("blue", quota="4Gi", compaction=None)
    settled("blue")
    entry = entries(status["name"])["t4-a"]
    TAP.equal((entry["quota_bytes"], entry.get("auto_compaction_retention", "")), (4 << 30, ""), "settings follow the spec")
    TAP.equal(create(database("blue", "other"))["fleet"], "t4-b", "the next database goes to the less loaded fleet")
    theirs = secret("blue-t4", "other")
    TAP.ok(value(theirs, "key") == "" and is_refused(theirs | {"endpoints": data["endpoints"]}),
           "the same name in another namespace is another database, with other credentials")
    TAP.ok(wait_for("the fleets", lambda: kubectl("-n" + NAMESPACE, "get", "fleets").count(" True ") == 2), "both Fleets are ready")
    return status["name"], tenant


def branches():
    data = secret("blue-t4")
    revision = json.loads(pki.must(etcdctl(data, "put", "key", "second", "-wjson")))["header"]["revision"]
    rehearsal = example("Branches")
    rehearsal["spec"]["branch"]["time"] = datetime.datetime.now(datetime.UTC).isoformat()
    pki.must(etcdctl(data, "put", "key", "third"))
    status = create(rehearsal)
    ours = secret("rehearsal-t4")
    TAP.ok(value(ours, "key") == "second" and "expires" in status, "a branch starts at a time")
    TAP.ok("default" in pki.must(etcdctl(ours, "get", "--prefix", "--keys-only", "/registry/namespaces/")), "with the API server's objects")
    TAP.ok(is_refused(ours | {"endpoints": data["endpoints"]}), "its Secret does not open the parent")
    pki.must(etcdctl(ours, "put", "key", "branched"))
    create(database("brief", branch={"parent": "blue", "revision": revision - 1, "expiresAfter": "20s"}))
    TAP.equal((value(secret("brief-t4"), "key"), value(data, "key")), ("first", "third"), "or at a revision; the parent is unchanged")
    status = create(database("never", branch={"parent": "blue", "revision": 1 << 40}), "Refused")
    TAP.ok("in the future" in status["problem"], "a branch of a revision that does not exist is refused")
    delete("never")


def isolation(name):
    stolen = get(path_of("blue"))["status"]
    for number, (spec, reason) in enumerate((({"branch": {"parent": "rehearsal"}}, "ParentNotFound"),
                                             ({"adopt": {"retained": "rehearsal"}}, "NothingToAdopt"),
                                             ({"adopt": {"existing": name}}, "NothingToAdopt"))):
        thief = database("thief%d" % number, "other", deletionPolicy="Delete", **spec)
        thief["metadata"]["labels"] = {"t4.internal/namespace": "shop", "t4.internal/database": name}
        pki.must(apply(thief, flags=[TENANT]))
        kubectl("-nother", "patch", "database", "thief%d" % number, "--subresource=status", "--type=merge", "-p", json.dumps({"status": stolen}))
        status = settled("thief%d" % number, reason, "other")
        delete("thief%d" % number, "other")
        TAP.ok("endpoint" not in status and not get("/api/v1/namespaces/other/secrets/thief%d-t4" % number) and entries(name),
               "another namespace gets nothing by %s, labels and a forged status" % spec)


class Load(threading.Thread):
    def __init__(self, tenant):
        super().__init__(daemon=True)
        self.tenant, self.written, self.stopping = tenant, set(), threading.Event()
        self.longest_pause = 0
        self.start()

    def run(self):
        last = time.monotonic()
        for name in map("load-{}".format, itertools.count()):
            with contextlib.suppress(OSError):
                self.tenant.call("POST", "/api/v1/namespaces/default/configmaps?timeout=5s", {"metadata": {"name": name}})
                self.longest_pause, last = max(self.longest_pause, time.monotonic() - last), time.monotonic()
                self.written.add(name)
            if self.stopping.wait(0.05):
                return

    def goes_on(self):
        before = len(self.written)
        return wait_for("more writes", lambda: len(self.written) >= before + 3)


def lose_target(name, load, has_attached):
    """The server of t4-a dies in the middle of a move from t4-b."""
    pod, = fleets["t4-a"].pods
    operator.run("--leader-elect=false", proxied=True)
    operator.crash_at(*((3, False) if has_attached else (2, True)))
    patch("blue", fleet="t4-a")
    operator.wait(120)
    pod.kill()
    operator.run("--leader-elect=false", "--resync=2s")
    if has_attached:
        status = settled("blue", "Error", state="Moving")
        TAP.ok("nor can it go back" in status["problem"] and not admin("t4-b", "show", name, "--json").startswith("{"),
               "the source cannot take a database back that a silent target has attached", status)
    else:
        settled("blue", "MoveBlocked", fleet="t4-b")
        TAP.ok(load.goes_on(), "a database goes back if the target dies before the attach")
    fleets["t4-a"].publish(pod.create()).passes()
    settled("blue", fleet="t4-a")
    TAP.ok(list(entries(name)) == ["t4-a"] and load.goes_on(), "the move finishes when the target returns")


def takeover(name, load):
    def leads(process):
        return "Starting workers" in process.log()

    def standby(port_offset):
        replica = stack.enter_context(kubenet.Replica(ROOT, image, container, kube, operator.token, port_offset)).start(wait=False)
        replicas.append(replica)
        wait_for("its probe", lambda: replica.get(replica.probe["port"], replica.probe["path"]) and "acquire leader lease" in replica.log())
        return replica

    container, = get("/apis/apps/v1/namespaces/%s/deployments/t4-operator" % NAMESPACE)["spec"]["template"]["spec"]["containers"]
    operator.run(proxied=True)
    wait_for("a leader", lambda: get("/apis/coordination.k8s.io/v1/namespaces/%s/leases/t4-operator" % NAMESPACE)["spec"].get("holderIdentity"))
    first = standby(0)
    TAP.equal((os.stat("/proc/%d" % first.process.pid).st_uid, image["User"], leads(first)),
              (container["securityContext"]["runAsUser"], "%(runAsUser)d:%(runAsGroup)d" % container["securityContext"], False),
              "the image runs as its user with the Deployment's arguments, and waits while another operator leads")
    operator.crash_at(2, False)
    patch("blue", fleet="t4-b")
    operator.wait(120)
    settled("blue", fleet="t4-b")
    TAP.ok(list(entries(name)) == ["t4-b"] and load.goes_on(), "it takes over from a leader that dies after a detach, and finishes the move")
    TAP.ok("controller_runtime_reconcile_total" in first.get("metrics", "/metrics"), "it has metrics")
    second = standby(2)
    TAP.ok(not leads(second) and first.stop() == 0 and wait_for("the handover", lambda: leads(second)),
           "a replica that stops hands over to the other")
    second.stop()


def moves(name, tenant):
    before, url, load = secret("blue-t4"), entries(name)["t4-a"]["url"], Load(tenant)
    create(database("sealed", fleet="t4-a", sealKey="only-a", deletionPolicy="Delete"))
    patch("sealed", fleet="t4-b")
    status = settled("sealed", "MoveBlocked")
    TAP.ok(status["ready"] == "True" and list(entries(status["name"])) == ["t4-a"] and "only-a" in status["problem"],
           "a database stays if the target lacks its seal key", status)
    delete("sealed")
    settled("brief", state="Expired")
    TAP.ok(wait_for("the expiry", lambda: "brief" not in pki.must(pki.t4(
        "branch", "list", "--endpoints=" + before["endpoints"], *map("--{}={}".format, ("cacert", "cert", "key"), files(before))))),
        "a branch expires")

    lease = pki.must(etcdctl(before, "lease", "grant", "7200")).split()[1]
    pki.must(etcdctl(before, "put", "--lease=" + lease, "leased", "value"))
    load.goes_on()
    load.longest_pause = 0
    patch("blue", fleetSelector={"matchLabels": {"size": "3"}})
    settled("blue", fleet="t4-b")
    TAP.ok(load.goes_on() and list(entries(name)) == ["t4-b"], "the database moves under load, and its API server follows")
    TAP.diag("its writes paused for %.1f s" % load.longest_pause)
    # The writes: the intent, the detach, the Services of the database and its branch, and the end.
    targets = itertools.cycle(fleets)
    operator.run("--leader-elect=false", proxied=True)
    for write, after in itertools.product(range(1, 6), (False, True)):
        target = next(targets)
        operator.crash_at(write, after)
        patch("blue", fleet=target, fleetSelector=None)
        operator.wait(120)
        owners = list(entries(name))
        operator.run("--leader-elect=false", proxied=True)
        settled("blue", fleet=target)
        TAP.ok(len(owners) <= 1 and list(entries(name)) == [target] and load.goes_on(),
               "the move to %s finishes after a crash %s write %d" % (target, "after" if after else "before", write))
    lose_target(name, load, has_attached=False)
    takeover(name, load)
    lose_target(name, load, has_attached=True)
    load.stopping.set()
    load.join()
    stored = pki.must(etcdctl(before, "get", "--prefix", "--keys-only", "/registry/configmaps/default/")).split()
    TAP.equal(load.written - {key.rpartition("/")[2] for key in stored}, set(), "all %d acknowledged writes are there" % len(load.written))
    TAP.equal((secret("blue-t4"), entries(name)["t4-a"]["url"]), (before, url), "the Secret and the place in the bucket are the same")
    TAP.equal(value(secret("rehearsal-t4"), "key"), "branched", "the branch has come along")
    TAP.ok("[leased]" in pki.must(etcdctl(before, "lease", "timetolive", "--keys", lease)), "and so has a lease")
    operator.run("--leader-elect=false", "--resync=5s")


def kamaji():
    """The calls are those of Kamaji's etcd driver, in its order."""
    create(example("Kamaji"), "KamajiUnavailable")
    if path := os.environ.get("T4_KAMAJI_CRD"):
        kubectl("create", "-f", path)
    else:
        kubectl("create", "-f-", body={
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "datastores.kamaji.clastix.io"},
            "spec": {"group": "kamaji.clastix.io", "scope": "Cluster", "names": {"kind": "DataStore", "plural": "datastores"},
                     "versions": [{"name": "v1alpha1", "served": True, "storage": True, "schema": {
                         "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}})
    kubectl("apply", "-f", DEPLOY / "kamaji.yaml")
    status = settled("red", dataStoreName="shop.red")
    spec = get(DATASTORES + "shop.red")["spec"]

    kubectl("create", "-f-", body=get(DATASTORES + "shop.red") | {"metadata": {"name": "shop.theirs"}})
    create(database("theirs", kamajiDataStore=True, deletionPolicy="Delete"), "NameTaken")
    delete("theirs")
    done = run("kubectl", "--token=" + operator.token, "delete", "datastore", "shop.theirs")
    TAP.ok(get(DATASTORES + "shop.theirs")["spec"] == spec and "its own label" in done.stderr,
           "the operator leaves a foreign DataStore alone, and could not delete it", done.stderr)

    def content(pair, part):
        where = spec["tlsConfig"][pair][part]["secretReference"]
        return secret(where["name"], where["namespace"])[where["keyPath"]]

    root = {"endpoints": "https://" + spec["endpoints"][0], "ca.crt": content("certificateAuthority", "certificate"),
            "tls.crt": content("clientCertificate", "certificate"), "tls.key": content("clientCertificate", "privateKey")}
    pki.write("kamaji.pem", root["ca.crt"].encode())
    pki.write("kamaji.key", content("certificateAuthority", "privateKey").encode())
    pki.issue("shop_red", "-addext extendedKeyUsage=clientAuth,serverAuth,codeSigning -addext keyUsage=digitalSignature",
              ca="kamaji", subject="/O=system:masters/CN=shop_red", key="rsa:2048")
    user = root | {"tls.crt": pki.read("shop_red.pem").decode(), "tls.key": pki.read("shop_red.key").decode()}

    def replay(what, *calls):
        answers = [(line, expected, etcdctl(who, *line.split()).stdout) for who, line, expected in calls]
        TAP.equal([answer for answer in answers if answer[1] not in answer[2]], [], what)

    replay("Kamaji's calls set up a tenant",
           (root, "auth status", "true"), (root, "user get shop_red", "user name not found"),
           (root, "user add shop_red --no-password", "created"), (root, "role get shop_red", "role name not found"),
           (root, "role add shop_red", "created"), (root, "role grant-permission shop_red --prefix readwrite /shop_red/", "updated"),
           (root, "user grant-role shop_red shop_red", "granted"),
           (user, "put /shop_red/key value", "OK"), (user, "put /outside value", "permission denied"))
    TAP.equal(entries(status["name"])[status["fleet"]]["auto_compaction_retention"], "5m", "the server compacts for Kamaji")
    kubectl("patch", "datastore", "shop.red", "--type=merge", "-p", '{"metadata": {"finalizers": ["kamaji.clastix.io/TenantControlPlane"]}}')
    kube.call("DELETE", path_of("red"))
    settled("red", "InUse")
    replay("and remove it, while the Database waits for Kamaji",
           (root, "role get shop_red", "/shop_red/"), (root, "user get shop_red", "Roles: shop_red"),
           (root, "role delete shop_red", "deleted"), (root, "del --prefix /shop_red/", "1\n"),
           (root, "user get shop_red", "User: shop_red"), (root, "user delete shop_red", "deleted"),
           (user, "put /shop_red/key value", "Error"))
    later = json.loads(pki.must(etcdctl(root, "put", "/shop_red/later", "value", "-wjson")))["header"]["revision"]
    pki.must(etcdctl(root, "compact", str(later)))
    kubectl("patch", "datastore", "shop.red", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
    TAP.ok(wait_for("the deletion", lambda: not get(path_of("red"))) and not get(DATASTORES + "shop.red"), "then both go")
    create(example("Kamaji", 1))
    TAP.equal(value(secret("red-again-t4"), "/shop_red/key"), "value", "a retained branch has the keys that Kamaji has deleted")


def older_record():
    name = create(database("moved", fleet="t4-a", deletionPolicy="Delete"))["name"]
    data, old = secret("moved-t4"), secret("database." + name, NAMESPACE)
    pki.must(etcdctl(data, "put", "key", "kept"))
    patch("moved", fleet="t4-b")
    settled("moved", fleet="t4-b")
    service = "/api/v1/namespaces/%s/services/%s" % (NAMESPACE, name)
    before = get(service)
    kubectl("-n" + NAMESPACE, "patch", "secret", "database." + name, "-p", json.dumps({"stringData": {"record.json": old["record.json"]}}))
    wait_for("the correction", lambda: json.loads(secret("database." + name, NAMESPACE)["record.json"])["fleet"] == "t4-b")
    TAP.equal((get(service), value(data, "key")), (before, "kept"), "a record from before a move is corrected, and the Service is untouched")
    admin("t4-b", "drop", name)
    settled("moved", "DataMissing")
    delete("moved")
    TAP.ok(not get(service), "a deletion ends if the fleet lists the database as dropped")


def deletion(name):
    service = "/api/v1/namespaces/%s/services/%s" % (NAMESPACE, name)
    delete("brief")
    delete("blue")
    TAP.ok(entries(name) and not get(service) and value(secret("rehearsal-t4"), "key") == "branched",
           "deleting the object keeps the data and the branch")
    create(example("Deleting and adopting"))
    TAP.equal(wait_for("its address", lambda: etcdctl(secret("green-t4"), "get", "key", timeout="2s").stdout.count("third")), 1,
              "another object adopts it")
    patch("green", deletionPolicy="Delete")
    kube.call("DELETE", path_of("green"))
    TAP.ok(settled("green", "InUse") and entries(name), "with the policy Delete, it waits for its branch")
    delete("rehearsal")
    wait_for("the deletion", lambda: not get(path_of("green")))
    TAP.ok(not entries(name) and not get(service) and name not in kubectl("-n" + NAMESPACE, "get", "secrets"),
           "and then drops the database, and leaves nothing behind")

    admin("t4-a", "create", "legacy", "--label=t4.internal/namespace=shop")
    create(database("legacy", "other", adopt={"existing": "legacy"}), "NothingToAdopt")
    create(database("legacy", adopt={"existing": "legacy"}))
    TAP.equal(pki.must(etcdctl(secret("legacy-t4"), "put", "a", "b")), "OK\n", "only the labelled namespace adopts an existing database")

    url = admin("t4-a", "detach", "legacy").split("url: ")[1].split()[0]
    TAP.ok(settled("legacy", "DataMissing") and not entries("legacy"), "a database that its fleet has lost is not created again")
    pki.write("legacy.pem", secret("database.legacy", NAMESPACE)["ca.crt"].encode())
    os.chmod(pki.path("legacy.pem"), 0o644)
    admin("t4-a", "attach", "legacy", url, "--label=t4.internal/namespace=shop", "--client-ca=" + pki.path("legacy.pem"))
    TAP.ok(settled("legacy") and value(secret("legacy-t4"), "a") == "b", "and the guide's attach brings it back")


with contextlib.ExitStack() as stack:
    storage = stack.enter_context(t4test.T4())
    kube = stack.enter_context(kubetest.ApiServer(storage.start().address, options=[
        "--authorization-mode=RBAC", "--enable-admission-plugins=OwnerReferencesPermissionEnforcement"]))
    image, replicas = unpack(), []
    install()
    FOLDER.chmod(0o755)
    bucket = FOLDER / "bucket"
    bucket.mkdir()
    bucket.chmod(0o777)
    shared = {"shared": "1:" + secrets.token_hex(32) + "\n"}
    fleets = {"t4-a": start_fleet("t4-a", 1, shared | {"only-a": "1:" + secrets.token_hex(32) + "\n"}), "t4-b": start_fleet("t4-b", 3, shared)}
    kubenet.Services(kube, fleets.values())
    operator = stack.enter_context(kubenet.Operator(ROOT / "t4-operator", kube, kubectl("-n" + NAMESPACE, "create", "token", "t4-operator").strip()))
    stack.push(lambda failure, *_: failure and TAP.diag(operator.log_tail()))

    with contextlib.ExitStack() as running:
        blue, tenant = creation()
        validation()
        sharing()
        branches()
        isolation(blue)
        moves(blue, tenant)
    kamaji()
    older_record()
    deletion(blue)
    logs = "".join(process.log() for process in (operator, *replicas))
    TAP.equal([line for line in logs.splitlines() if "forbidden" in line and "datastores" not in line], [],
              "the operator has had all the rights that it needs")
    shown = logs + kubectl("get", "databases,fleets,events", "--all-namespaces", "-ojson")
    key = secret("legacy-t4")["tls.key"]
    TAP.equal([text for text in (PASSWORD, "PRIVATE KEY", base64.b64encode(key.encode()).decode()[:32], operator.token, shared["shared"].strip())
               if text in shown], [], "its logs, the statuses and the events have no password, key or token")
TAP.done()
