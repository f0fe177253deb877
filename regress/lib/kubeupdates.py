"""Updates of the recorded objects, and which of them an API server refuses.

regress/kubernetes/updates.t asks a real API server about each, and 648_safe_restores.t asks t4.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import copy
import os
import re

import kubevalues

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
# Whether the update is refused, and whether the way back is.
NEVER, FORTH, BACK, BOTH = (False, False), (True, False), (False, True), (True, True)


def table():
    """The rows of updates.tbl as (kind, fields, rule with its condition, whether it stops a command)."""
    with open(os.path.join(ROOT, "plugins", "kubernetes", "updates.tbl")) as file:
        text = file.read()
    words = dict(re.findall(r'^(?:RULE|CONDITION)\((\w+), "(.*)"\)', text, re.M))
    return [(kind, fields.split(), words[rule] + words[condition], effect == "STOPS")
            for kind, fields, rule, condition, effect in re.findall(r'^UPDATE\("(.*)", "(.*)", (\w+), (\w+), (\w+)\)', text, re.M)]


def edited(value, changes):
    """Sets the fields with these paths, in which "[]" is the last item of a list. None removes a field."""
    value = copy.deepcopy(value)
    for path, new in changes.items():
        *outer, last = [-1 if name == "[]" else name for name in re.findall(r"\[\]|[^.[]+", path)]
        parent = value
        for name in outer:
            parent = parent[name] if name == -1 else parent.setdefault(name, {})
        if new is None:
            parent.pop(last, None)
        else:
            parent[last] = copy.deepcopy(new)
    return value


def sample(kind):
    return next(each for each in kubevalues.objects()
                if each.served and each.served["kind"] == kind and b"/json/" not in each.key and b"/vault/" not in each.key
                and re.search(rb"/(sample|gadgets\.example\.com|2001:db8::1)$", each.key))


class Update:
    """Sets a field of the sample of a kind. `given` is set on both sides, `also` on the new one. `via` is a subresource.

    `since` is the first minor version of Kubernetes that behaves this way.
    """

    def __init__(self, kind, field, new, refused=BOTH, given=None, also=None, via="", since=0):
        self.kind, self.field, self.refused, self.via, self.since = kind, field, refused, via, since
        self.key, _, served = sample(kind)
        self.old = edited(served, {"metadata.managedFields": None} | (given or {}))
        self.new = edited(self.old, {field: new} | (also or {}))
        self.name = "%s %s to %.40s" % (kind, field, new)


def workloads():
    labels = {"matchLabels": {"app": "none", "tier": "a"}}
    for kind in ("DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"):
        yield Update(kind, "spec.selector", labels, given={"spec.template.metadata.labels.tier": "a"})
        yield Update(kind, "spec.template.spec.containers[].image", "other", NEVER)
    yield Update("StatefulSet", "spec.serviceName", "other")
    yield Update("StatefulSet", "spec.podManagementPolicy", "Parallel")
    yield Update("StatefulSet", "spec.volumeClaimTemplates", None)
    yield Update("ControllerRevision", "data", {"other": 1})

    indexed, running = {"spec.completionMode": "Indexed"}, {"spec.suspend": False}
    yield Update("Job", "spec.selector", {"matchLabels": {"job-name": "sample"}}, given={"spec.manualSelector": True})
    yield Update("Job", "spec.template.spec.containers[].image", "other")
    yield Update("Job", "spec.podFailurePolicy", {"rules": [{"action": "Ignore", "onExitCodes": {"operator": "In", "values": [1]}}]},
                 given={"spec.podReplacementPolicy": "Failed"})
    yield Update("Job", "spec.successPolicy", {"rules": [{"succeededCount": 1}]}, given=indexed)
    yield Update("Job", "spec.backoffLimitPerIndex", 1, given=indexed)
    yield Update("Job", "spec.managedBy", "example.com/other")
    yield Update("Job", "spec.completionMode", "Indexed")
    for given, refused in (({}, BOTH), (indexed, NEVER)):
        yield Update("Job", "spec.completions", 2, refused, given, {"spec.parallelism": 2})
    for field, new in (("metadata.annotations", {"a": "b"}), ("spec.nodeSelector", {"a": "b"}), ("spec.affinity.nodeAffinity", NODES),
                       ("spec.tolerations", [TOLERATION]), ("spec.schedulingGates", GATES)):
        yield Update("Job", "spec.template." + field, new, NEVER)
        yield Update("Job", "spec.template." + field, new, BOTH, running)
    first = {"spec.template.spec.initContainers": [{"name": "first", "image": "a"}]}
    stopped = {"startTime": EARLIER, "conditions": [{"type": "Suspended", "status": "True"}]}
    for containers in ("containers", "initContainers"):
        for given, refused in (({}, NEVER), (running, BOTH), ({"status": stopped}, NEVER), ({"status": stopped | {"active": 1}}, BOTH),
                               ({"status": {"startTime": EARLIER}}, BOTH)):
            yield Update("Job", "spec.template.spec.%s[].resources" % containers, {"limits": {"cpu": "2"}}, refused, first | given, since=36)
    done = [{"type": name, "status": "True"} for name in ("SuccessCriteriaMet", "Complete")]
    yield Update("Job", "status.completionTime", LATER, via="status",
                 given=running | {"status": {"startTime": EARLIER, "completionTime": EARLIER, "conditions": done}})


def pods():
    main = sample("Pod").served["spec"]["containers"][0]
    first = {"spec.initContainers": [{"name": "first", "image": "a", "imagePullPolicy": "Always", "restartPolicy": "Always",
                                      "resources": main["resources"]}]}
    yield Update("Pod", "spec.containers[].args", ["other"])
    yield Update("Pod", "spec.nodeName", "other", given={"spec.nodeName": "one"})
    yield Update("Pod", "spec.nodeName", "one", BACK, via="binding")
    yield Update("Pod", "spec.activeDeadlineSeconds", 5, BACK)
    yield Update("Pod", "spec.activeDeadlineSeconds", 5, BACK, {"spec.activeDeadlineSeconds": 9})
    yield Update("Pod", "spec.tolerations", [TOLERATION | {"key": "b"}, TOLERATION], BACK, {"spec.tolerations": [TOLERATION]})
    yield Update("Pod", "spec.tolerations[].tolerationSeconds", 7, NEVER)
    yield Update("Pod", "spec.ephemeralContainers", [{"name": "debug", "image": "a"}], BACK, via="ephemeralcontainers")
    yield Update("Pod", "spec.schedulingGates", GATES, FORTH)
    for containers in ("spec.containers[].", "spec.initContainers[]."):
        yield Update("Pod", containers + "image", "other", NEVER, first)
        yield Update("Pod", containers + "resources.limits.cpu", "2", NEVER, first, via="resize")
        yield Update("Pod", containers + "resizePolicy", [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}], BOTH, first, via="resize")
    whole = {"requests": {"cpu": "8", "memory": "8Gi"}, "limits": {"cpu": "9", "memory": "9Gi"}}
    yield Update("Pod", "spec.resources.limits.cpu", "10", NEVER, {"spec.resources": whole}, via="resize", since=36)
    in_memory = [*sample("Pod").served["spec"].get("volumes", []), {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]
    yield Update("Pod", "spec.volumes[].emptyDir.sizeLimit", "2Mi", NEVER, {"spec.volumes": in_memory}, via="resize", since=38)
    preferred = "spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution"
    for given, refused in (({}, BOTH), ({"spec.schedulingGates": GATES}, NEVER)):
        yield Update("Pod", preferred, [{"weight": 1, "preference": TERM}], refused, given)
    yield Update("Pod", "spec.nodeSelector", {"a": "b"})
    yield Update("Pod", "spec.nodeSelector", {"a": "b"}, BACK, {"spec.schedulingGates": GATES})


def storage():
    def size(text):
        return {"spec.resources.requests.storage": text}

    bound = {"spec.volumeName": "one", "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}}
    yield Update("PersistentVolumeClaim", "spec.accessModes", ["ReadWriteMany"])
    yield Update("PersistentVolumeClaim", "spec.volumeName", "one", BACK)
    yield Update("PersistentVolumeClaim", "spec.storageClassName", "fast", BACK)
    source = {"kind": "Gadget", "apiGroup": "example.com", "name": "a"}
    yield Update("PersistentVolumeClaim", "spec.dataSourceRef.name", "b", given={"spec.dataSourceRef": source, "spec.dataSource": source},
                 also={"spec.dataSource.name": "b"})
    for old, new, refused in (("1Gi", "1100M", BACK), ("1G", "2e9", BACK), ("1074M", "1Ti", NEVER)):
        yield Update("PersistentVolumeClaim", "spec.resources.requests.storage", new, refused, bound | size(old))
    for applied, refused in ((None, NEVER), ("fast", BACK)):
        yield Update("PersistentVolumeClaim", "spec.volumeAttributesClassName", "fast", refused,
                     bound | {"status.currentVolumeAttributesClassName": applied})
    yield Update("PersistentVolume", "spec.csi.volumeHandle", "two")
    yield Update("PersistentVolume", "spec.volumeMode", "Block")
    yield Update("PersistentVolume", "spec.nodeAffinity", {"required": {"nodeSelectorTerms": [TERM]}}, BACK)
    yield Update("PersistentVolume", "spec.csi.controllerExpandSecretRef", {"namespace": "a", "name": "b"}, BACK)
    yield Update("PersistentVolume", "spec.volumeAttributesClassName", "fast", BACK)
    for field, new in (("capacity", {"storage": "2Gi"}), ("accessModes", ["ReadWriteMany"]), ("claimRef", {"namespace": "a", "name": "b"}),
                       ("persistentVolumeReclaimPolicy", "Delete"), ("storageClassName", "fast"), ("mountOptions", ["ro"])):
        yield Update("PersistentVolume", "spec." + field, new, NEVER)
    for field, new in (("provisioner", "example.com/other"), ("parameters", {"a": ""}), ("reclaimPolicy", "Retain"),
                       ("volumeBindingMode", "WaitForFirstConsumer")):
        yield Update("StorageClass", field, new)
    yield Update("CSIDriver", "spec.attachRequired", True)
    yield Update("CSIDriver", "spec.volumeLifecycleModes", ["Ephemeral"])
    yield Update("CSIStorageCapacity", "nodeTopology", {"matchLabels": {"a": "b"}})
    yield Update("CSIStorageCapacity", "storageClassName", "other")
    yield Update("VolumeAttachment", "spec.nodeName", "other")
    yield Update("VolumeAttributesClass", "driverName", "other")
    yield Update("VolumeAttributesClass", "parameters", {"iops": "20"})


def network():
    balancer = {"spec.type": "LoadBalancer", "spec.allocateLoadBalancerNodePorts": True}
    yield Update("Service", "spec.clusterIP", "10.0.0.18", also={"spec.clusterIPs": ["10.0.0.18"]})
    yield Update("Service", "spec.clusterIPs[]", "fd00::6", given={"spec.clusterIPs": ["10.0.0.17", "fd00::5"], "spec.ipFamilies": ["IPv4", "IPv6"],
                                                                   "spec.ipFamilyPolicy": "RequireDualStack"})
    yield Update("Service", "spec", {"type": "ExternalName", "externalName": "example.com"}, NEVER)
    yield Update("Service", "spec.healthCheckNodePort", 31001,
                 given=balancer | {"spec.externalTrafficPolicy": "Local", "spec.healthCheckNodePort": 31000})
    yield Update("Service", "spec.loadBalancerClass", "example.com/a", given=balancer)
    yield Update("Service", "spec.loadBalancerClass", "example.com/a", NEVER, also=balancer)
    yield Update("ServiceCIDR", "spec.cidrs", ["10.1.0.0/24", "fd01::/112"], BACK)
    yield Update("EndpointSlice", "addressType", "IPv6")
    yield Update("IngressClass", "spec.controller", "example.com/other")
    yield Update("IPAddress", "spec.parentRef.name", "b")
    yield Update("Node", "spec.podCIDRs", ["10.2.0.0/24"], BACK, also={"spec.podCIDR": "10.2.0.0/24"})
    yield Update("Node", "spec.providerID", "example://one", BACK)


def definitions():
    v1 = sample("CustomResourceDefinition").served["spec"]["versions"][0]
    yield Update("CustomResourceDefinition", "spec.scope", "Cluster")
    yield Update("CustomResourceDefinition", "spec.names.kind", "Other")
    yield Update("CustomResourceDefinition", "status.storedVersions", ["v1", "v2"], BACK,
                 also={"spec.versions": [v1 | {"storage": False}, v1 | {"name": "v2"}]})
    given = {"fixed": {"size": 1, "set": ["a", "b"]}, "outer": {"name": "a", "free": "a"}}
    for field, new, refused in (("fixed.size", 2, BOTH), ("fixed.size", None, BOTH), ("fixed.set", ["b", "a"], NEVER), ("fixed", None, NEVER),
                                ("outer.name", "", BOTH), ("outer.free", "b", NEVER)):
        yield Update("Gadget", field, new, refused, given)


def others():
    immutable = {"immutable": True}
    for kind, fields in (("ConfigMap", ("data", "binaryData")), ("Secret", ("data",))):
        yield Update(kind, "immutable", True, BACK)
        for field in fields:
            yield Update(kind, field + ".more", "", BOTH, immutable)
            yield Update(kind, field + ".more", "", NEVER)
    yield Update("Secret", "type", "example.com/other")
    for deleted, refused in ((None, NEVER), (EARLIER, FORTH)):
        yield Update("LimitRange", "metadata.finalizers", ["example.com/a", "example.com/b"], refused,
                     {"metadata.finalizers": ["example.com/a"], "metadata.deletionTimestamp": deleted})
    certificate = sample("ClusterTrustBundle").served["spec"]["trustBundle"]
    yield Update("CertificateSigningRequest", "status.certificate", base64.b64encode(certificate.encode()).decode(), BACK,
                 {"status.conditions": [{"type": "Approved", "status": "True", "lastUpdateTime": EARLIER, "lastTransitionTime": EARLIER}]}, via="status")
    yield Update("ClusterTrustBundle", "spec.signerName", "example.com/a")
    yield Update("PodCertificateRequest", "spec.podName", "other", since=38)
    yield Update("StorageVersionMigration", "spec.resource.resource", "secrets", since=38)
    yield Update("ClusterRoleBinding", "roleRef.name", "other")
    yield Update("RoleBinding", "roleRef.name", "other")
    yield Update("LeaseCandidate", "spec.leaseName", "third")
    yield Update("PriorityClass", "value", 5)
    yield Update("PriorityClass", "preemptionPolicy", "Never")
    yield Update("ResourceClaim", "spec.devices.requests[].name", "two")
    yield Update("ResourceClaimTemplate", "spec.spec.devices.requests[].name", "two")
    yield Update("ResourceQuota", "spec.scopes", ["BestEffort"])
    yield Update("ResourceSlice", "spec.driver", "example.org")
    yield Update("ResourceSlice", "spec.nodeName", "two", given={"spec.nodeSelector": None, "spec.nodeName": "one"})
    yield Update("ResourceSlice", "spec.pool.name", "other")
    yield Update("RuntimeClass", "handler", "other")


EARLIER, LATER = "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"
TERM = {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}
NODES = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [TERM]}}
TOLERATION, GATES = {"key": "a", "operator": "Exists"}, [{"name": "example.com/wait"}]


def updates():
    return [each for part in (workloads, pods, storage, network, definitions, others) for each in part()]


def definition():
    """The key and the value of a definition that gives Gadgets their rules."""
    def fixed(rule):
        return {"x-kubernetes-validations": [{"rule": rule}]}

    text = {"type": "string", "maxLength": 9}
    members = {"size": {"type": "integer"}, "set": {"type": "array", "items": text, "maxItems": 9, "x-kubernetes-list-type": "set"}}
    key, _, served = sample("CustomResourceDefinition")
    at = "spec.versions[].schema.openAPIV3Schema.properties."
    return key, edited(served, {at + "fixed": {"type": "object", "properties": members} | fixed("self == oldSelf"),
                                at + "outer": {"type": "object", "properties": {"name": text | fixed("oldSelf==self\n"), "free": text}}})
