#!/usr/bin/env python3
"""kubeadm.t - runs guide/kubernetes.md with kubeadm on three machines.  Run make check-kubeadm.

    [MEGABYTES=2000] kubeadm.t IMAGE.tar [STORY | STEP]...

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import json
import os
import re
import shutil
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
import yaml
from deploytest import example, output, section
from guidetest import eventually
from machines import CURRENT, PREVIOUS, TOP, Machine, pairs
from workloads import Bulk, Traffic

TAP = t4test.Tap()
PAGE = "kubernetes.md"
IMAGE = os.path.abspath(sys.argv[1])
ALL = FIRST, SECOND, THIRD = [Machine(number) for number in (1, 2, 3)]
OTHERS = ALL[1:]
MEGABYTES = int(os.environ.get("MEGABYTES") or 2000)
# etcd needs a higher quota for so much data too.
QUOTA = {"name": "quota-backend-bytes", "value": str(max(8 << 30, MEGABYTES << 21))}
INIT = re.search("`(kubeadm init .*?)`", section("kubeadm", PAGE))[1]


# ---- the guide ------------------------------------------------------------------------------

def block(heading, number=0):
    return re.findall(r"```sh\n(.*?)```", section(heading, PAGE), re.S)[number]


def argument(heading):
    """The entry for extraArgs that the text names."""
    return yaml.safe_load(re.search("`({name: .*?})`", section(heading, PAGE))[1])


def t4_lines(prefix, *arguments):
    """The guide's etcd.local, for our S3 server. Without a prefix, it has no bucket."""
    local = example("kubeadm", 0, PAGE)["etcd"]["local"] | example("kubeadm", 1, PAGE)
    store, = local.pop("extraArgs")
    local["extraEnvs"] += pairs({"AWS_EC2_METADATA_DISABLED": "true"})
    if prefix:
        local["extraArgs"] = [*pairs({store["name"]: f"{store['value']}-{prefix}", "s3-endpoint": "http://10.0.0.100:7070",
                                      "s3-region": "eu-central-1"}), *arguments]
    return local


T4_IMAGE = "{imageRepository}/etcd:{imageTag}".format(**t4_lines(None))


def cluster_with(local):
    return example("kubeadm", 0, PAGE) | {"etcd": {"local": local}}


def give_credentials(machine):
    machine.run("printf '[default]\\naws_access_key_id=local\\naws_secret_access_key=local-secret\\n' | "
                "install -D -m 600 /dev/stdin " + example("kubeadm", 1, PAGE)["extraEnvs"][0]["value"])


def prepare_move(machine, local, file="kubeadm.yaml"):
    machine.run(block("Move an existing cluster"))
    cluster = yaml.safe_load((machine.home / "kubeadm.yaml").read_text())
    (machine.home / file).write_text(yaml.safe_dump(cluster | {"etcd": {"local": local}}))


def follow(heading, number, *machines):
    definitions = block("Move an existing cluster").split("\nkubectl")[0]
    for machine in machines:
        machine.run(definitions + "\n" + block(heading, number))


def edit_configuration(**changes):
    config = FIRST.get("-n kube-system configmap kubeadm-config")
    cluster = yaml.safe_load(config["data"]["ClusterConfiguration"])
    cluster["etcd"]["local"].update(changes)
    config["data"]["ClusterConfiguration"] = yaml.safe_dump(cluster)
    (FIRST.home / "edited.json").write_text(json.dumps(config))
    FIRST.run("kubectl replace -f edited.json")


# ---- what a user would notice ---------------------------------------------------------------

def create(*machines, release=CURRENT):
    for machine in machines:
        machine.create(IMAGE, release)
        give_credentials(machine)


def running():
    return [machine for machine in ALL if machine.pid()]


def new_cluster(local, release=CURRENT):
    for machine in ALL:
        machine.destroy()
    for prefix in TOP.glob("s3/bucket/prod-*"):
        shutil.rmtree(prefix)
    create(FIRST, release=release)
    FIRST.configure_init(cluster_with(local))
    FIRST.run(INIT)
    deploy(FIRST.name, FIRST)


def deploy(name, machine, namespace="default"):
    pod = {"metadata": {"labels": {"app": name}},
           "spec": {"nodeSelector": {"kubernetes.io/hostname": machine.name}, "containers": [{"name": "pause", "image": "localhost/pause:1"}]}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": namespace},
                  "spec": {"replicas": 2, "selector": {"matchLabels": {"app": name}}, "template": pod}}
    # After an outage, the API server reconnects for each kind of object separately.
    FIRST.wait(f"""kubectl apply --server-side --validate=false -f - <<<'{json.dumps(deployment)}'
                   kubectl -n {namespace} rollout status deployment/{name} --timeout=2m""")


def pods(machines):
    """{UID: container} of the Deployments' pods on these machines."""
    return {pod["metadata"]["uid"]: pod["status"].get("containerStatuses", [{}])[0].get("containerID") for pod in FIRST.get("pods")["items"]
            if pod["spec"].get("nodeName") in [machine.name for machine in machines] and "deletionTimestamp" not in pod["metadata"]}


def check_cluster(machines, program="t4"):
    for machine in machines:
        machine.wait(f"kubectl --server=https://$IP:6443 --request-timeout=20s create configmap {machine.name}-$RANDOM")
        machine.wait("t4 --kubeadm endpoint health --cluster")
    members = json.loads(FIRST.run("t4 --kubeadm member list -w json"))["members"]
    TAP.equal(sorted((member["name"], member.get("isLearner", False)) for member in members),
              [(machine.name, False) for machine in machines], "each machine is a healthy member, and its API server writes")
    TAP.equal({os.path.basename(machine.run("readlink /proc/$(pgrep -x etcd)/exe").strip()) for machine in machines}, {program},
              "the pods run " + program)
    # This needs the controllers, the scheduler and a kubelet, whose watches must all be alive.
    name = "probe-" + uuid.uuid4().hex[:8]
    deploy(name, machines[-1], "kube-public")
    FIRST.run("kubectl -n kube-public delete deployment " + name)


@contextlib.contextmanager
def keeping_pods(machines, program="t4"):
    before = pods(machines)
    assert before
    yield
    check_cluster(machines, program)
    TAP.equal(pods(machines), before, "the Deployments keep their pods and containers")


@contextlib.contextmanager
def writing(watched=False):
    """A watch can only resume while some API server keeps running."""
    with Traffic(running(), watched) as traffic:
        yield
    stored = {(item["metadata"]["name"], int(item["metadata"]["resourceVersion"]))
              for item in FIRST.get("configmaps -l run=" + traffic.label)["items"]}
    TAP.equal(traffic.written - stored, set(), "every acknowledged write is there, with its revision")
    for name, events in traffic.events.items():
        TAP.equal(events, sorted(stored, key=lambda write: write[1]), f"the watch that prefers {name} has seen each write once, in order")
    TAP.diag(f"{len(traffic.written)} writes, at most {traffic.longest_pause():.0f} s apart")


def check_etcd_image(image):
    TAP.equal([pod["spec"]["containers"][0]["image"] for pod in FIRST.get("-n kube-system pods -l component=etcd")["items"]], [image] * 3,
              "all etcd pods have the image " + image)


def without_preflight_errors(script):
    """These machines have no CoreDNS, and kubeadm cannot read their kernel's configuration."""
    return ('kubeadm() { case $1 in upgrade) set -- "$@" --ignore-preflight-errors=SystemVerification,CoreDNSUnsupportedPlugins,'
            'CoreDNSMigration,CreateJob; esac; command kubeadm "$@"; }\n' + script)


def upgrade_control_plane(machine):
    machine.run(without_preflight_errors(block("Upgrade Kubernetes", 0 if machine is FIRST else 1)))


def wait_for_upload():
    def highest(field):
        """Only the leader reports what is uploaded."""
        return max(json.loads(machine.run("t4 status --kubeadm --json")).get(field, 0) for machine in running())

    revision = highest("revision")
    assert eventually(lambda: highest("durable_revision") >= revision)


# ---- the steps ------------------------------------------------------------------------------

def init():
    new_cluster(t4_lines("life", QUOTA))
    check_cluster([FIRST])


def join(program="t4", release=CURRENT):
    with keeping_pods(ALL, program):
        for machine in OTHERS:
            create(machine, release=release)
            machine.join()
    for machine in OTHERS:
        deploy(machine.name, machine)


def init_previous():
    new_cluster(t4_lines("life", QUOTA), PREVIOUS)
    join(release=PREVIOUS)


def runbook():
    printed = SECOND.run("exec 2>&1\n" + block("Commands in the pod"))
    TAP.equal((printed.count("is healthy"), printed.count("Finished defragmenting")), (3, 3), "the pod's etcdctl reaches all members")
    TAP.ok(json.loads(SECOND.run("etcdutl snapshot status -w json /var/lib/etcd/backup.db"))["totalKey"] > 100, "etcd's own tool reads its snapshot")
    printed = SECOND.run("""pki=/etc/kubernetes/pki/etcd; kubectl -n kube-system exec etcd-machine-2 -- etcdctl --endpoints https://127.0.0.1:2379 \
        --cacert $pki/ca.crt --cert $pki/server.crt --key $pki/server.key endpoint status --cluster -w json""")
    TAP.equal(len(json.loads(printed)), 3, "it takes the flags that runbooks have")


def upgrade():
    """The new image differs only in its tag."""
    new = T4_IMAGE + ".1"
    for machine in ALL:
        machine.run(f"ctr images tag --force {T4_IMAGE} {new}")
    with writing(), keeping_pods(ALL):
        edit_configuration(imageTag=new.split(":")[1])
        upgrade_control_plane(FIRST)
        upgrade_control_plane(SECOND)
        THIRD.run(block("Upgrade t4"))
    check_etcd_image(new)


def upgrade_kubernetes():
    with writing(watched=True):
        with keeping_pods(ALL):
            for machine in ALL:
                machine.install(CURRENT, "kubeadm")
                for archive in CURRENT.images():
                    machine.run(f"ctr images import {archive}")
                upgrade_control_plane(machine)
        for machine in ALL:
            member, api_server = machine.run("pgrep -x etcd; pgrep -x kube-apiserver").split()
            machine.install(CURRENT, "kubelet", "kubectl")
            machine.run(block("Upgrade Kubernetes", 2))
            # The kubelet of 1.34 computes other UIDs for the static pods, so it replaces them.
            machine.wait(f"""test ! -d /proc/{member}; test ! -d /proc/{api_server}
                             t4 --kubeadm endpoint health; curl -fsk -m 10 https://localhost:6443/readyz""")
        check_cluster(ALL)
        FIRST.run("kubectl rollout status deployment --timeout=10m")
    programs = "kube-apiserver kube-controller-manager kube-scheduler kubelet"
    for machine in ALL:
        TAP.equal(machine.run(f"for name in {programs}; do /proc/$(pgrep -of \"^([^ ]*/)?$name \")/exe --version; done").split(),
                  ["Kubernetes", CURRENT.version] * 4, f"{machine.name} runs the control plane and the kubelet of {CURRENT.version}")
    check_etcd_image(T4_IMAGE)


def renew():
    with keeping_pods(ALL):
        for machine in ALL:
            before = machine.run("pgrep -x etcd")
            machine.run("kubeadm certs renew all")
            for port, name in ((2379, "server"), (2380, "peer")):
                machine.wait(f"""cd /etc/kubernetes/pki/etcd
                    openssl s_client -connect $IP:{port} -cert peer.crt -key peer.key | openssl x509 | cmp - {name}.crt""")
            TAP.equal(machine.run("pgrep -x etcd"), before, machine.name + " serves its new certificates without a restart")


def cold_start():
    before = pods(ALL)
    output("nft", "add table ip outage; add chain ip outage input { type filter hook input priority 0; }; "
                  "add rule ip outage input tcp dport 7070 drop")
    FIRST.run("kubectl create configmap only-on-disks")
    for machine in ALL:
        machine.power_off()
    for machine in ALL:
        machine.power_on()
    check_cluster(ALL)
    TAP.ok(FIRST.get("configmap only-on-disks"), "all three start without the bucket, and have a write that it lacks")
    TAP.ok(eventually(lambda: not set(pods(ALL).values()) & {None, *before.values()}) and pods(ALL).keys() == before.keys(),
           "the same pods run again")
    output("nft", "delete table ip outage")
    wait_for_upload()


def reset():
    before = pods([THIRD])
    with writing(), keeping_pods([FIRST, SECOND]):
        THIRD.run("kubeadm reset --force")
        FIRST.run("kubectl delete node " + THIRD.name)
    TAP.equal(THIRD.run("ls -A /var/lib/etcd"), "", "the data directory is empty")
    give_credentials(THIRD)
    THIRD.join()
    check_cluster(ALL)
    TAP.ok(eventually(lambda: len(set(pods([THIRD]).values()) - {None, *before.values()}) == len(before)), "its Deployment runs again")


def restore():
    def objects():
        return [(item["metadata"]["uid"], item.get("data")) for item in FIRST.get("-n shop deployments,secrets")["items"]]

    FIRST.run("kubectl create namespace shop; kubectl -n shop create secret generic db --from-literal=password=old")
    deploy("web", SECOND, "shop")
    before = objects()
    with keeping_pods(ALL):
        FIRST.run("kubectl delete namespace shop")
        SECOND.run(block("Commands in the pod", 1))
        TAP.equal(objects(), before, "the deleted namespace is back")
        SECOND.wait("""test $(ctr containers list -q 'labels."io.kubernetes.pod.namespace"==shop,labels."io.cri-containerd.kind"==container' |
            grep -cFf - <(ctr tasks list | grep RUNNING)) = 2""")
        FIRST.run("kubectl -n shop rollout status deployment/web --timeout=10m")


def fill(bulk):
    """Three API servers would each cache it all, so they stop first. Two copies on disks are enough too."""
    FIRST.run("kubectl create namespace " + bulk.NAMESPACE)
    THIRD.destroy()
    for machine in running():
        machine.run("rm /etc/kubernetes/manifests/kube-*.yaml")
    for machine in running():
        machine.wait("! pgrep ^kube-")
    bulk.write(FIRST)


def lose_all(bulk=None):
    def deployments():
        return [item["metadata"]["uid"] for item in FIRST.get("deployments")["items"]]

    FIRST.run(block("If all machines are lost"))
    saved, before = (FIRST.home / "pki.tar").read_bytes(), deployments()
    if bulk:
        fill(bulk)
    wait_for_upload()
    for machine in ALL:
        machine.destroy()
    create(FIRST)
    FIRST.configure_init(cluster_with(t4_lines("life")))
    FIRST.run("for phase in 'certs all' 'kubeconfig all' 'etcd local' kubelet-start; do kubeadm init phase $phase --config=kubeadm.yaml; done")
    TAP.ok(eventually(lambda: "add --adopt-store" in FIRST.etcd_log()), "a new cluster refuses the old one's prefix")
    FIRST.run("kubeadm reset --force --skip-phases=remove-etcd-member --kubeconfig=none")
    give_credentials(FIRST)
    (FIRST.home / "pki.tar").write_bytes(saved)
    FIRST.configure_init(cluster_with(t4_lines("life", QUOTA, argument("If all machines are lost"))), timeouts={})
    began = time.monotonic()
    printed = FIRST.run(block("If all machines are lost", 1))
    TAP.diag(f"the recovery took {time.monotonic() - began:.0f} s, at a load average of {os.getloadavg()[0]:.1f}")
    for line in re.findall(r"kube-\S+ is healthy after .*", printed):
        TAP.diag(line)
    TAP.ok("control plane components. This can take up to 4m0s" in printed, "kubeadm init succeeds with its default timeouts")
    TAP.equal(deployments(), before, "--adopt-store brings the cluster back")


def lose_all_with_data():
    bulk = Bulk(MEGABYTES)
    lose_all(bulk)
    check_cluster([FIRST])
    TAP.equal(bulk.differences(FIRST), [], f"the API server returns all {len(bulk.digests)} objects of the {MEGABYTES} MB unchanged")


def replace_lost():
    FIRST.run(f"kubectl delete node {SECOND.name} {THIRD.name}")
    for machine in OTHERS:
        create(machine)
        machine.join()
    check_cluster(ALL)
    FIRST.run("kubectl rollout status deployment --timeout=10m")


def init_without_bucket():
    new_cluster(t4_lines(None))
    FIRST.run("kubeadm reset --force")
    TAP.equal(FIRST.run("ls -A /var/lib/etcd"), "", "a reset of the only machine empties its data directory")
    give_credentials(FIRST)
    FIRST.run(INIT)
    deploy(FIRST.name, FIRST)
    check_cluster([FIRST])


def add_bucket():
    with writing(), keeping_pods([FIRST, SECOND]):
        edit_configuration(**t4_lines("later"))
        FIRST.run(block("Upgrade t4"))
        create(SECOND)
        SECOND.join()


def init_etcd():
    new_cluster({})
    check_cluster([FIRST], "etcd")


def only_the_image():
    with keeping_pods([FIRST], "etcd"):
        prepare_move(FIRST, t4_lines("one"))
        FIRST.run("cp /etc/kubernetes/manifests/etcd.yaml .; kubeadm init phase etcd local --config=kubeadm.yaml")
        TAP.ok(eventually(lambda: "holds etcd's data" in FIRST.etcd_log()), "t4 refuses etcd's directory")
        FIRST.run("mv etcd.yaml /etc/kubernetes/manifests")


def move_one():
    with writing(), keeping_pods([FIRST]):
        prepare_move(FIRST, t4_lines("one") | {"dataDir": "/var/lib/t4"})
        follow("One machine", 0, FIRST)


def back_one():
    with writing(), keeping_pods([FIRST], "etcd"):
        prepare_move(FIRST, {"dataDir": "/var/lib/etcd-new"})
        for number in (0, 2):
            follow("Back to etcd", number, FIRST)
    FIRST.run("rm -r /var/lib/t4")


def join_etcd():
    join("etcd")


def move_three():
    with writing(), keeping_pods(ALL):
        prepare_move(FIRST, t4_lines("three", argument("Three machines")) | {"dataDir": "/var/lib/t4"}, "mirror.yaml")
        for machine in ALL:
            prepare_move(machine, t4_lines("three") | {"dataDir": "/var/lib/t4"})
        for number, machines in enumerate([[FIRST], OTHERS, [FIRST], OTHERS]):
            follow("Three machines", number, *machines)
    for machine in ALL:
        machine.run("rm -rf /var/lib/etcd-new")


def back_three():
    with writing(), keeping_pods(ALL, "etcd"):
        prepare_move(FIRST, {"dataDir": "/var/lib/etcd-new"})
        for number, machines in enumerate([[FIRST], [FIRST], [FIRST], OTHERS, OTHERS]):
            follow("Back to etcd", number, *machines)


STORIES = {"life": [init, join, runbook, cold_start, renew, restore, reset, upgrade, lose_all, replace_lost],
           "day2": [init_previous, upgrade_kubernetes, lose_all_with_data],
           "single": [init_without_bucket, add_bucket],
           "move": [init_etcd, only_the_image, move_one, back_one, join_etcd, move_three, back_three]}
NAMES = STORIES | {step.__name__: [step] for story in STORIES.values() for step in story}

if not set(sys.argv[2:]) <= set(NAMES):
    sys.exit("kubeadm.t: choose from " + " ".join(NAMES))
CHOSEN = sys.argv[2:] or list(STORIES)
if "day2" in CHOSEN and CURRENT.minor != PREVIOUS.minor + 1:
    TAP.skip(f"day2: kubeadm cannot upgrade {PREVIOUS.version} to {CURRENT.version}")
    CHOSEN.remove("day2")
for step in [step for name in CHOSEN for step in NAMES[name]]:
    TAP.diag(f"{time.strftime('%T')} {CURRENT.version}: {step.__name__}")
    try:
        step()
    except (OSError, AssertionError):
        for failed in ALL:
            TAP.diag(f"{failed.name}:\n{failed.etcd_log()[-1000:]}")
        TAP.diag(f"NODE_KEEP=1 keeps the logs in {TOP}")
        raise
TAP.done()
