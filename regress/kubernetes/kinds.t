#!/usr/bin/env python3
"""kinds.t - t4 decodes every kind as a real API server returns it.  Run make check-kubernetes.

It needs Kubernetes 1.38, with kubectl and kube-controller-manager beside kube-apiserver. With --record it also rewrites
the values that lib/kubevalues.py gives to other tests.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import concurrent.futures
import contextlib
import copy
import json
import os
import subprocess
import sys
import urllib.error

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import kubetest
import kubevalues
import t4test
import yaml
from etcdclient import Client, prefix_end
from storetest import until

TAP = t4test.Tap()
ALL_APIS = ["--runtime-config=api/all=true", "--feature-gates=AllAlpha=true,AllBeta=true,CBORServingAndStorage=false"]
# Records that are not served, and Leases that the API server renews while they are read.
NOT_COMPARED = (b"/registry/ranges/", b"/registry/masterleases/", b"/registry/peerserverleases/", b"/registry/leases/kube-system/")
PROVIDERS = {"secrets": "aescbc", "configmaps": "aesgcm", "podtemplates": "secretbox", "limitranges": "kms"}


def encode(data):
    return base64.b64encode(data).decode()


def samples(directory):
    def openssl(words):
        return subprocess.run(["openssl", *words.split()], cwd=directory, check=True, capture_output=True).stdout

    openssl("ecparam -name prime256v1 -genkey -out sample.key")
    with open(os.path.join(os.path.dirname(kubevalues.PATH), "samples.yaml")) as file:
        text = file.read()
    for word, value in {"$REQUEST": encode(openssl("req -new -key sample.key -subj /CN=sample")),
                        "$CERTIFICATE": openssl("req -x509 -key sample.key -subj /CN=sample").decode(),
                        "$STUB": encode(openssl("req -new -key sample.key -subj /CN=sample -outform DER"))}.items():
        text = text.replace(word, json.dumps(value))
    return yaml.safe_load(text)


def resources(kube, version):
    """The path of an API version, and the resources that it stores."""
    path = "/api/v1" if version == "v1" else "/apis/" + version
    try:
        return path, [each for each in kube.call("GET", path)["resources"]
                      if "/" not in each["name"] and "watch" in each["verbs"]]
    except urllib.error.HTTPError:  # a new definition is not served yet
        return path, []


def create(kube, sample, namespace):
    """Returns the API server's complaint, if it has one."""
    def find():
        path, found = resources(kube, sample["apiVersion"])
        return [path + ("/namespaces/" + namespace if each["namespaced"] else "") + "/" + each["name"]
                for each in found if each["kind"] == sample["kind"]]

    if not until(find):
        return "%(kind)s in %(apiVersion)s is not served" % sample
    body = copy.deepcopy(sample)
    name = body.setdefault("metadata", {}).setdefault("name", namespace if body["kind"] == "Namespace" else "sample")
    try:
        made = kube.call("POST", find()[0] + "?fieldManager=sample&fieldValidation=Strict", body)
        if "status" in body:
            kube.call("PUT", "%s/%s/status?fieldManager=sample" % (find()[0], name), dict(made, status=body["status"]))
    except urllib.error.HTTPError as error:
        return json.load(error)["message"]
    return None


def create_all(kube, wanted, namespace):
    TAP.equal([complaint for each in wanted if (complaint := create(kube, each, namespace))], [],
              "the API server accepts the samples in the namespace " + namespace)


def kind_of(version, thing):
    return version.rpartition("/")[0], thing["kind"]


def all_versions(kube):
    return ["v1"] + [each["groupVersion"] for group in kube.call("GET", "/apis")["groups"] for each in group["versions"]]


def snapshot(kube, client):
    """Each stored value, with what the API server returns for it in the stored version.

    The resourceVersion tells which key an object came from, so the plugin has no part in this.
    """
    served, revision = {}, client.status().header.revision
    for version in all_versions(kube):
        path, found = resources(kube, version)
        for resource in found:
            for item in kube.call("GET", path + "/" + resource["name"])["items"]:
                served.setdefault(int(item["metadata"].pop("resourceVersion")), []).append(
                    dict(item, apiVersion=version, kind=resource["kind"]))
    stored = []
    for row in client.prefix(b"/registry/").kvs:
        forms = served.get(row.mod_revision, [])
        if not forms and row.mod_revision > revision and not row.key.startswith(NOT_COMPARED):
            continue  # it was written after its list, as an Event may be
        if len(forms) > 1:
            forms = [each for each in forms if b"\n%c%s\x12" % (len(each["apiVersion"]), each["apiVersion"].encode()) in row.value[:80]
                     or b'"apiVersion":"%s"' % each["apiVersion"].encode() in row.value[:100]]
        stored.append(kubevalues.Stored(row.key, row.value, forms[0] if forms else None))
    return stored


def make_history(kube, kubectl, client):
    """Does what kubevalues.history() describes."""
    def settled():
        web = kube.call("GET", "/apis/apps/v1/namespaces/shop/deployments/web")
        status = web["status"]
        return (status.get("observedGeneration") == web["metadata"]["generation"] and
                status.get("replicas", 0) >= web["spec"]["replicas"] and (web["spec"]["replicas"] or "replicas" not in status))

    def thing(version, kind, name, **members):
        return dict(members, apiVersion=version, kind=kind, metadata={"name": name})

    def patch(what, body):
        return "patch %s --type=merge -p %s" % (what, json.dumps(body, separators=(",", ":")))

    definition = thing("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.example.com", spec={
        "group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {
            "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]})
    apply = "apply --validate=false -f -"
    steps = [
        ("namespace", "create namespace shop", None, lambda: client.range(b"/registry/serviceaccounts/shop/default").count),
        ("deploy", "create deployment web --image=nginx:1.27 --replicas=3", None, settled),
        ("scale up", "scale deployment web --replicas=5", None, settled),
        ("set image", "set image deployment/web nginx=nginx:1.28", None, settled),
        ("scale down", "scale deployment web --replicas=0", None, settled),
        ("service", "expose deployment web --port=80 --type=NodePort", None,
         lambda: client.prefix(b"/registry/endpointslices/shop/").count),
        ("secret", apply, thing("v1", "Secret", "db", stringData={"user": "shop", "password": "hunter2"}), None),
        ("change secret", apply, thing("v1", "Secret", "db", stringData={"user": "shop", "password": "hunter3"}), None),
        ("definition", apply, definition, lambda: len(resources(kube, "example.com/v1")[1]) == 2),
        ("widget", apply, thing("example.com/v1", "Widget", "blue", spec={"size": 1}), None),
        ("change widget", patch("widget blue", {"spec": {"size": 2}}), None, None),
        ("lease", "create --validate=false -f -", thing("coordination.k8s.io/v1", "Lease", "leader", spec={
            "holderIdentity": "web-1", "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z"}), None),
        *(("renew", patch("lease leader", {"spec": {"renewTime": "2026-01-01T00:00:0%d.000000Z" % n}}), None, None) for n in (2, 4, 6)),
        ("event", "create --validate=false -f -", thing("v1", "Event", "web.1", reason="Unhealthy", count=1, involvedObject={
            "kind": "Deployment", "namespace": "shop", "name": "web"}), None),
        ("event", patch("event web.1", {"count": 2}), None, None),
        ("delete", "delete namespace shop --timeout=200s", None, None)]
    first, ends = client.status().header.revision + 1, []
    for step, words, body, is_done in steps:
        kubectl(words, body)
        if is_done and not until(is_done, 200):
            TAP.ok(False, "the controllers finish the step " + step)
        ends.append((client.status().header.revision, step))
    watch, writes = client.watch_stream(), []
    watch.created(b"/registry/", prefix_end(b"/registry/"), start_revision=first)
    while not writes or writes[-1] != ("delete", b"/registry/namespaces/shop", None):
        for event in watch.next().events:
            if b"shop" in event.kv.key.split(b"/") or event.kv.key.endswith(b"/widgets.example.com"):
                writes.append(kubevalues.Write(next(step for end, step in ends if end >= event.kv.mod_revision),
                                               event.kv.key, event.kv.value or None))
    watch.cancel()
    return writes


def every_kind():
    with t4test.T4() as server, kubetest.ApiServer(server.start().address, options=ALL_APIS) as kube:
        client, wanted = Client(server.address), samples(kube.directory)
        create_all(kube, wanted, "sample")
        listed = {kind_of(version, each) for version in all_versions(kube) for each in resources(kube, version)[1]}
        TAP.equal(listed, {kind_of(each["apiVersion"], each) for each in wanted},
                  "there is a sample of each of the %d kinds that discovery lists" % len(listed))
        stored = snapshot(kube, client)
        with kubetest.controllers(kube) as kubectl:
            writes = make_history(kube, kubectl, client)
        return wanted, stored, snapshot(kube, client), writes


@contextlib.contextmanager
def key_service(path):
    """A KMS plugin whose encryption changes nothing: request and response both begin with the data."""
    key = b"\x05key-7"
    methods = {"Status": lambda request, _: b"\n\x02v2\x12\x02ok\x1a" + key,
               "Encrypt": lambda request, _: request[:2 + request[1]] + b"\x12" + key,
               "Decrypt": lambda request, _: request[:2 + request[1]]}
    service = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler(
        "v2.KeyManagementService", {name: grpc.unary_unary_rpc_method_handler(each) for name, each in methods.items()})])
    service.add_insecure_port("unix:" + path)
    service.start()
    try:
        yield {"apiVersion": "v2", "name": "my-kms", "endpoint": "unix://" + path}
    finally:
        service.stop(None)


def other_encodings(wanted):
    """JSON for built-in kinds, CBOR for custom resources, and encryption."""
    def of_kinds(*kinds):
        return [each for each in wanted if each["kind"] in kinds]

    with t4test.T4() as server, key_service(server.directory + "/kms") as kms:
        with open(server.directory + "/encryption", "w") as out:
            json.dump({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": [
                {"resources": [resource], "providers": [{provider: kms if provider == "kms" else {
                    "keys": [{"name": "key-1", "secret": encode(os.urandom(32))}]}}]}
                for resource, provider in PROVIDERS.items()]}, out)
        with kubetest.ApiServer(server.start().address, options=[
                "--feature-gates=CBORServingAndStorage=true", "--storage-media-type=application/json",
                "--encryption-provider-config=" + out.name, "--endpoint-reconciler-type=lease", "--advertise-address=192.0.2.1"]) as kube:
            client = Client(server.address)
            create_all(kube, of_kinds("Namespace", "ServiceAccount", "Pod", "Deployment", "CustomResourceDefinition", "Gadget"), "json")
            create_all(kube, of_kinds("Namespace", "Secret", "ConfigMap", "PodTemplate", "LimitRange"), "vault")
            TAP.ok(until(lambda: client.prefix(b"/registry/masterleases/").count), "the API server announces itself")
            return snapshot(kube, client)


def is_sample(each):
    return (b"sample" in each.key.split(b"/") or each.key.startswith(b"/registry/ranges/") or
            "sample" in (each.served or {}).get("metadata", {}).get("labels", {}))


def main():
    if kubetest.find() is None:
        sys.exit("put kube-apiserver on PATH, or set T4_KUBE_APISERVER")
    wanted, fresh, with_controllers, writes = every_kind()
    others = other_encodings(wanted)
    with t4test.T4() as server:
        client = Client(server.start().address)
        for what, stored in (("as it was created", fresh), ("after the controllers have run", with_controllers),
                             ("in JSON and CBOR", others)):
            TAP.equal([each.key for each in stored if not each.served and not each.key.startswith(NOT_COMPARED)], [],
                      "the API server returns each of the %d objects %s" % (sum(bool(each.served) for each in stored), what))
            TAP.equal(kubevalues.mismatches(server, client, stored), [], "each decodes to the same")
        decoded = kubevalues.decode(server, client)
    TAP.equal({each["kind"] for each in wanted} - {each.served["kind"] for each in fresh if each.served}, set(),
              "every kind was compared")
    TAP.equal({each.key: each.value[:3] for each in others}[b"/registry/example.com/gadgets/json/sample"], b"\xd9\xd9\xf7",
              "a custom resource was stored as CBOR")
    TAP.equal({resource: decoded[b"/registry/%s/vault/sample" % resource.encode()]["encrypted"]["provider"]
               for resource in PROVIDERS}, PROVIDERS, "encrypted values name their provider")
    if sys.argv[1:] == ["--record"] and not TAP.failed:
        kubevalues.save([each for each in fresh if is_sample(each)] +
                        [each for each in others if {b"json", b"vault", b"masterleases"} & set(each.key.split(b"/"))], writes)
    TAP.done()


main()
