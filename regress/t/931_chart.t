#!/usr/bin/env python3
"""931_chart.t - the Helm chart renders, refuses unsafe values, and its pods work as processes.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import socket
import ssl
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import azure_servers
import gcs_servers
import object_servers
import pki
import t4test
import yaml
from clustertest import wait_for
from deploytest import CHART, CONTRIB, Pod, Release, example, issue, need, objects_of, output, render, template

TAP = t4test.Tap()
need(TAP, "helm")
PATIENT = "--command-timeout=1m"


def manifests():
    with tempfile.TemporaryDirectory() as folder:
        output(CONTRIB / "manifests/generate", folder)
        for name in ("one.yaml", "three.yaml"):
            with open(os.path.join(folder, name)) as fresh:
                TAP.ok(objects_of(fresh) == objects_of((CONTRIB / "manifests" / name).read_text()),
                       name + " is current", "run make manifests")
    TAP.ok(yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] in pki.t4("version").stdout,
           "the chart is for this version")


def refusals():
    for values, reason in (("replicas=3", "replicas"),
                           ("settings.log-level=debug", "use config.logLevel"), ("settings.fleet=true", "set by the chart"),
                           ("settings.s3-secret-access-key=x", "is a secret"),
                           ("auth.open=true,auth.enabled=true,auth.existingSecret=s", "only one of auth.open"),
                           ("replicaCount=3", "needs a bucket"),
                           ("replicaCount=2,s3.bucket=b,config.elections=majority", "at least 3"),
                           ("replicaCount=4,s3.bucket=b,config.elections=majority,podDisruptionBudget.maxUnavailable=2",
                            "needs most servers"),
                           ("fleet.enabled=true", "a fleet needs a bucket"),
                           ("standby.of=s3://a/b", "its own bucket"),
                           ("fleet.operator=true", "set fleet.enabled"),
                           ("fleet.enabled=true,fleet.operator=true,s3.bucket=b", "needs tls.enabled"),
                           ("azure.account=abc", "both azure.account and azure.container"),
                           ("replicaCount=3,s3.bucket=b,persistence.enabled=false", "without persistence"),
                           ("s3.bucket=b,persistence.enabled=false", "set auth.enabled or auth.open")):
        done = template({}, "--set=" + values)
        TAP.ok(done.returncode != 0 and reason in done.stderr, "refused: " + values, done.stderr)
    TAP.ok("--elections=majority" in template({}, "--set=replicaCount=3,s3.bucket=b,config.elections=majority").stdout,
           "three servers can elect by majority")
    for flag in ("--is-upgrade", "--set=standby.of=s3://a/b", "--set=auth.open=true", "--set=auth.enabled=true,auth.existingSecret=s",
                 "--set=tls.enabled=true,tls.secretName=s,tls.clientCertAuth=true"):
        done = template({}, "--set=s3.bucket=b,persistence.enabled=false", flag)
        TAP.ok(done.returncode == 0, "no volume is needed with " + flag, done.stderr)


def notes():
    """helm template leaves out the notes, so a copy of the chart includes them in an object."""
    def of(*flags):
        text = yaml.safe_load(output("helm", "template", "t4", chart, "--kube-version=1.30.0", "-s", "templates/notes.yaml", *flags))["notes"]
        return [phrase for phrase in ("initial-password", "nyone who can reach", "If this command works") if phrase in text]

    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, folder + "/t4")
        with open(chart + "/templates/notes.yaml", "w") as file:
            file.write('notes: {{ include "t4/templates/NOTES.txt" . | toJson }}')
        TAP.equal([of(), of("--set=auth.open=true")], [["initial-password"], ["nyone who can reach"]], "an installation's notes say who has access")
        TAP.equal([of("--is-upgrade"), of("--is-upgrade", "--set=auth.open=true")], [["nyone who can reach", "If this command works"]] * 2,
                  "an upgrade's notes warn that the database may be open, and promise no password")
        TAP.equal(of("--is-upgrade", "--set=auth.enabled=true,auth.existingSecret=s"), [], "with auth.enabled, they need no warning")


def container():
    def of(values):
        return render({"s3": {"bucket": "b", "existingSecret": "keys"}} | values)["StatefulSet/t4"]["spec"]["template"]["spec"]["containers"][0]

    own, extra = of({}), [{"name": "AWS_EC2_METADATA_DISABLED", "value": "false"}]
    others = [each for each in own["env"] if each["name"] != extra[0]["name"]]
    TAP.ok(others != own["env"] and of({"extraEnv": extra})["env"] == others + extra, "extraEnv replaces a variable of the chart")
    TAP.equal(own["resizePolicy"], [{"resourceName": "memory", "restartPolicy": "RestartContainer"}], "a new memory limit restarts the server")


def one_server(what, objects, evidence, **platform):
    """The stores' tests share their data between releases, so they create it open."""
    objects["StatefulSet/t4"]["spec"]["template"]["spec"]["containers"][0]["args"].append("--initial-access=open")
    with Release(objects, **platform) as release:
        pod, = release.pods
        pod.create().passes()
        TAP.ok(pod.exec("put", "k", "v", PATIENT) == "OK\n" and evidence(pod), what, pod.log())


def access():
    TAP.ok(template({}).stdout == template({}).stdout, "a second rendering is the same")
    with Release(render({})) as release:
        pod = release.pods[0].create()
        TAP.ok(pod.passes() and "user name is empty" in pod.exec("put", "k", "v", PATIENT), "by default, a client needs a login")
        root = pod.root()
        pod.stop()
        pod.create().passes()
        TAP.equal(pod.exec("put", "k", "v", root, PATIENT), "OK\n", "root's password outlives the pod")
        pod.stop()
        (pod.volume("tmp") / "new").write_text("chosen")
        said = pod.exec("auth", "reset-root", pod.local("--data-dir=/var/lib/t4"), pod.local("--new-user-password-file=/tmp/new"))
        pod.create().passes()
        TAP.ok(pod.exec("put", "k", "v", "--user=root:chosen", PATIENT) == "OK\n", "a copy of the pod can replace it", said)
    with Release(render({"auth": {"open": True}})) as release, Release(render({})) as upgraded:
        pod = release.pods[0].create()
        pod.passes()
        pod.stop()
        pod.container = upgraded.pods[0].container
        pod.create().passes()
        TAP.equal(pod.exec("put", "k", "v", PATIENT), "OK\n", "auth.open needs none, and an upgrade leaves that database open")


def annotations(objects):
    return list(objects["ServiceAccount/t4"]["metadata"].get("annotations", ()))


def stores():
    # A pod gets these variables from a Service named t4, unless it turns service links off.
    one_server("the default values run, even with service links", render({}), lambda pod: "T4_" not in pod.log(),
               T4_PORT="tcp://127.0.0.1:1", T4_SERVICE_HOST="127.0.0.1", T4_PORT_3379_TCP_PROTO="tcp")
    with tempfile.NamedTemporaryFile(buffering=0) as token, object_servers.Amazon() as amazon:
        os.chmod(token.name, 0o644)
        amazon.container_token = "identity+token"
        token.write(amazon.container_token.encode())
        mock = "--set=replicaCount=1,s3.bucket=bucket,s3.endpoint=" + amazon.url
        objects = render(example("Amazon S3"), mock)
        TAP.equal(annotations(objects), ["eks.amazonaws.com/role-arn"], "the service account names the IAM role")
        one_server("IRSA", objects, lambda _: amazon.count("POST /sts") and amazon.objects, AWS_ROLE_ARN="arn:role",
                   AWS_WEB_IDENTITY_TOKEN_FILE=token.name, AWS_ENDPOINT_URL_STS=amazon.url + "/sts")
        one_server("Pod Identity; a new volume has the bucket's data",
                   render(example("Amazon S3"), mock, "--set=s3.useIRSA=false,s3.iamRoleArn=,s3.usePodIdentity=true"),
                   lambda pod: amazon.count("GET /container") and '"version":2' in pod.exec("get", "k", "-wjson", PATIENT),
                   AWS_CONTAINER_CREDENTIALS_FULL_URI=amazon.url + "/container",
                   AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token.name)
    with gcs_servers.Google() as google:
        google.tokens = set()
        objects = render(example("Google Cloud"), "--set=replicaCount=1,gcs.bucket=bucket,gcs.endpoint=" + google.url)
        TAP.equal(annotations(objects), ["iam.gke.io/gcp-service-account"], "the service account names Google's")
        one_server("workload identity", objects, lambda _: google.given and google.objects,
                   GCE_METADATA_HOST=google.address)


def azure():
    if not os.path.exists(azure_servers.Azurite.path):
        return TAP.skip("no Azurite here: regress/object-servers/build installs it (needs npm)")
    with tempfile.NamedTemporaryFile(buffering=0) as token, azure_servers.Azurite() as azurite, \
            azure_servers.Microsoft(azurite.start()) as microsoft:
        os.chmod(token.name, 0o644)
        token.write(b"federated")
        azurite.make_container("t4-data")
        mock = "--set=replicaCount=1,azure.account=%s,azure.endpoint=%s" % (azure_servers.ACCOUNT, microsoft.endpoint)
        objects = render(example("Azure"), mock)
        client = objects["ServiceAccount/t4"]["metadata"]["annotations"]["azure.workload.identity/client-id"]
        TAP.equal(objects["StatefulSet/t4"]["spec"]["template"]["metadata"]["labels"].get("azure.workload.identity/use"),
                  "true", "the pods ask for Azure's workload identity")
        one_server("Azure's workload identity", objects,
                   lambda _: microsoft.asked == [("workload", client, "federated")] and microsoft.count("/t4-data/prod/"),
                   AZURE_CLIENT_ID=client, AZURE_TENANT_ID="tenant", AZURE_FEDERATED_TOKEN_FILE=token.name,
                   AZURE_AUTHORITY_HOST=microsoft.url)
        one_server("an account key; a new volume has the container's data",
                   render(example("Azure"), mock, "--set=azure.clientId=,azure.existingSecret=key"),
                   lambda pod: '"version":2' in pod.exec("get", "k", "-wjson", PATIENT),
                   secrets={"key": {"AZURE_STORAGE_KEY": azure_servers.KEY}})


def standby(store):
    def site(prefix, **values):
        return render(example("Users") | {"s3": store | {"prefix": prefix}, "fullnameOverride": prefix} | values)

    values = example("With Helm", page="standby.md")["standby"] | {"of": "s3://bucket/east"}
    objects = site("west", standby=values)
    TAP.ok("Job/west-users" not in objects, "a standby gets its users from the primary")
    both = {"t4-passwords": passwords, "other-site": {}}
    with Release(site("east"), both) as east, Release(objects, both) as west:
        first = east.pods[0].create()
        first.passes()
        first.exec("put", "k", "v", "--user=root:rootpw", PATIENT)
        second = west.pods[0].create()
        second.passes()
        TAP.ok("now the primary" in second.exec("standby", "switchover"), "a pod switches over without flags", second.log())
        TAP.ok(wait_for("the new primary", lambda: second.exec("get", "k", "--user=root:rootpw") == "k\nv\n"), "... and serves the data")


def online_move(store):
    values = example("Another bucket")["nextStore"] | {"url": "s3://bucket/new"}
    with Release(render({"s3": store | {"prefix": "old"}, "nextStore": values}), {"next-store": {}}) as before, \
            Release(render({"s3": store | {"prefix": "new"}})) as after:
        pod = before.pods[0].create()
        pod.passes()
        root = pod.root()
        pod.exec("put", "k", "v", root, PATIENT)
        said = pod.exec("store", "move", "--online", "--to=" + values["url"], root)
        pod.stop()
        pod.container = after.pods[0].container
        pod.create().passes()
        TAP.ok(pod.exec("get", "k", root, PATIENT) == "k\nv\n", "a pod and its volume follow an online move", said)


def fleet(store):
    """make check-operator runs a fleet of three too."""
    objects = render(example("A fleet") | {"s3": store | {"prefix": "fleet"}, "fullnameOverride": "many",
                                           "settings": {"quota-backend-bytes": 8 << 30, "cors": ["https://a", "https://b"]},
                                           "tls": {"enabled": True, "certManager": {"enabled": True}}})
    TAP.equal(objects["Service/blue"]["spec"]["selector"], objects["Service/many"]["spec"]["selector"], "a host name leads to the fleet")
    for values, wanted in ((example("A fleet"), ["--serve-branches"]), (example("Fleets", page="operator.md"), ["--serve-branches"]),
                           ({"fleet": {"enabled": True, "hostNames": ["blue"]}}, []),
                           (example("A fleet") | {"extraArgs": ["--serve-branches=false"]}, ["--serve-branches=false"])):
        flags = render(values | {"s3": store})["StatefulSet/t4"]["spec"]["template"]["spec"]["containers"][0]["args"]
        TAP.equal([flag for flag in flags if "branches" in flag], wanted, "%s gets %s" % (values["fleet"], wanted))
    with Release(objects, issue(objects, "many-tls")) as release:
        pod = release.pods[0].create()
        pod.passes()
        TAP.ok("--quota-backend-bytes=8589934592" in pod.log_tail(1000), "the server reads the settings file", pod.log_tail())
        created = pod.exec("database", "create", "blue", "--no-auth", pod.root(), PATIENT)

        def at(name, *words):
            release.publish(pod, name + ".db.svc")
            return pod.exec(*words, "--endpoints=https://%s.db.svc:%d" % (name, pod.port_named("client")),
                            "--cacert=%s/ca.crt" % pod.volume("tls"), PATIENT)

        TAP.ok("https://blue.db.svc:" in created and at("blue", "put", "k", "v") == "OK\n",
               "a fleet serves a database under its host name and the wildcard certificate", created, pod.log_tail())
        TAP.ok("blue" in at("many", "database", "list", pod.root()), "the release's own Service selects no database")
        pod.stop()
        (pod.volume("tmp") / "new").write_text("chosen")
        said = pod.exec("auth", "reset-root", "--object-store=s3://bucket/fleet/catalog",
                        *map(pod.local, ("--data-dir=/var/lib/t4/catalog", "--new-user-password-file=/tmp/new")))
        pod.create().passes()
        TAP.ok("blue" in pod.exec("database", "list", "--user=root:chosen", PATIENT), "a copy of the pod can replace the catalog's password", said)


def served_certificate(pod):
    context = ssl.create_default_context(cafile=pki.path("t4-ca.pem"))
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # issue() sets fewer extensions than cert-manager
    context.load_cert_chain(pki.path("t4-users-tls.pem"), pki.path("t4-users-tls.key"))
    with context.wrap_socket(socket.create_connection((pod.ip, pod.port_named("client"))),
                             server_hostname=pod.name + ".t4-headless.db.svc.cluster.local") as connection:
        return ssl.DER_cert_to_PEM_cert(connection.getpeercert(True))


def selectors(objects):
    def selected(selector, candidates):
        return [name for name, o in candidates.items() if selector.items() <= o["metadata"]["labels"].items()]

    pods = {name: objects[name]["spec"]["template"] for name in ("StatefulSet/t4", "Job/t4-users")}
    job = pods["Job/t4-users"]["metadata"]
    TAP.equal((job["labels"].get("sidecar.istio.io/inject"), job.get("annotations")),
              ("false", {"linkerd.io/inject": "disabled"}), "the Job's pod can opt out of a sidecar")
    for name in ("Service/t4", "Service/t4-headless", "PodDisruptionBudget/t4"):
        selector = objects[name]["spec"]["selector"]
        TAP.equal(selected(selector.get("matchLabels", selector), pods), ["StatefulSet/t4"],
                  name + " selects only the servers")
    TAP.equal(selected(objects["ServiceMonitor/t4"]["spec"]["selector"]["matchLabels"], objects),
              ["Service/t4-headless"], "Prometheus finds each server once")


def cluster(release):
    def says(pod, expected, *words):
        return wait_for("%s: %s" % (words, expected), lambda: expected in pod.exec(*words, "--user=web:webpw", PATIENT))

    objects, pods = release.objects, release.pods
    with Pod(release, "users", objects["Job/t4-users"]["spec"]["template"]["spec"]).create() as job:
        wait_for("the Job's first attempt", job.log)
        for pod in pods:
            pod.create()
        TAP.ok(all(pod.passes("livenessProbe") for pod in pods), "three servers live before their names resolve")
        for pod in pods:
            wait_for("a start", lambda: "joining the cluster" in pod.log())
        for pod in pods:
            release.publish(pod)
        TAP.ok(all(pod.passes() for pod in pods), "and then get ready")
        TAP.ok(all("user name is empty" in pod.exec("user", "add", "root:mine", PATIENT) for pod in pods) and
               pods[1].exec("put", "/shop/k", "early", "--user=web:webpw", PATIENT) == "OK\n",
               "the users exist before the Job has reached a server")
        release.publish(pods[2], "t4.db.svc")
        TAP.ok(job.wait(300) == 0, "the Job has waited for them", job.log())
    TAP.ok(says(pods[0], "OK", "put", "/shop/k", "kept") and says(pods[1], "permission denied", "get", "k"),
           "the user has its role")
    TAP.ok("t4_ready" in pods[0].get(objects["ServiceMonitor/t4"]["spec"]["endpoints"][0]),
           "a scrape needs no certificate or user")

    release.secrets |= issue(objects, "t4-tls") | issue(objects, "t4-peer")
    pods[0].sync_volumes()
    TAP.equal(served_certificate(pods[0]), release.secrets["t4-tls"]["tls.crt"], "a renewal needs no restart")

    for pod in reversed(pods):
        status = pod.stop()
        if pod is pods[0]:
            shutil.rmtree(pod.volume("data"))
        release.publish(pod.create()).passes()
        TAP.ok(status == 0 and says(pod, "kept", "get", "/shop/k"),
               "a rolling update gives %s a new address%s" % (pod.name, " and volume" * (pod is pods[0])))


manifests()
refusals()
notes()
container()
access()
stores()
azure()
with object_servers.Amazon() as amazon:
    store = {"bucket": "bucket", "endpoint": amazon.url,
             "credentials": {"accessKeyId": object_servers.ID, "secretAccessKey": object_servers.SECRET}}
    full = render(example("TLS") | example("Users") | example("Monitoring") | {"s3": store, "replicaCount": 3},
                  r"--set-string=auth.podLabels.sidecar\.istio\.io/inject=false,auth.podAnnotations.linkerd\.io/inject=disabled",
                  "--set=tls.peer.enabled=true,tls.peer.certManager.enabled=true")
    selectors(full)
    secrets = issue(full, "t4-tls") | issue(full, "t4-peer") | issue(full, "t4-users-tls")
    passwords = {user: user + "pw" for user in ("root", *example("Users")["auth"]["users"])}
    with Release(full, secrets | {"t4-passwords": passwords}) as three:
        cluster(three)
    fleet(store)
    standby(store)
    online_move(store)
TAP.done()
