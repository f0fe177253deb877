# samples.yaml - an object of every kind that an API server stores, for kinds.t.
#
# An object without a name is called "sample", and goes to the namespace "sample" if its kind has
# namespaces. A status is written afterwards. kinds.t fills in the words that begin with "$".
#
# SPDX-License-Identifier: Apache-2.0
- {apiVersion: v1, kind: Namespace, metadata: {labels: {team: shop}}}
- {apiVersion: v1, kind: ServiceAccount, automountServiceAccountToken: false, imagePullSecrets: [{name: pull}]}
- apiVersion: v1
  kind: ConfigMap
  data: {empty: "", text: "two\nlines, \"quotes\", <tags>, \t, \x01, é and \U0001F600"}
  binaryData: {one: /w==, two: //4=, three: AAEC, none: ""}
- {apiVersion: v1, kind: Secret, stringData: {password: hunter2, empty: ""}, immutable: false}
- apiVersion: v1
  kind: Pod
  metadata: {labels: {app: sample}, annotations: {note: ""}}
  spec: &pod
    serviceAccountName: sample
    terminationGracePeriodSeconds: 0
    securityContext: {runAsUser: 0, runAsNonRoot: false, supplementalGroups: [0, 2147483647]}
    tolerations: [{key: busy, operator: Exists, effect: NoExecute, tolerationSeconds: -1}]
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution: &nodes
          nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}]}]
    containers:
      - name: main
        image: example.com/main:1
        args: ["", "-v"]
        ports: [{name: http, containerPort: 80}]
        env:
          - {name: MODE, value: fast}
          - {name: DB_PASSWORD, value: hunter2}
          - {name: API_TOKEN, valueFrom: {secretKeyRef: {name: sample, key: password, optional: false}}}
          - {name: CPU, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
        resources: {limits: {cpu: "1.5", memory: 1Gi}, requests: {cpu: 100m, memory: 1e6}}
        livenessProbe: {httpGet: {port: http}}
        readinessProbe: {tcpSocket: {port: 80}}
    volumes:
      - {name: scratch, emptyDir: {}}
      - {name: all, projected: {sources: [{configMap: {name: sample}}, {secret: {name: sample}}]}}
  status:
    conditions: [{type: Ready, status: "False", lastTransitionTime: "2000-02-29T23:59:59Z"}]
- {apiVersion: v1, kind: PodTemplate, template: &template {metadata: {labels: {app: none}}, spec: *pod}}
- {apiVersion: v1, kind: ReplicationController, spec: {replicas: 0, template: *template}}
- {apiVersion: v1, kind: Service, spec: {type: NodePort, selector: {app: none}, ports: [{port: 80, targetPort: http}]}}
- {apiVersion: v1, kind: Endpoints, metadata: {name: manual}, subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]}
- apiVersion: v1
  kind: Event
  involvedObject: {kind: Secret, apiVersion: v1, namespace: sample, name: sample}
  reason: Tested
  count: 2
  firstTimestamp: "1970-01-01T00:00:00Z"
- {apiVersion: v1, kind: LimitRange, spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Ti}}]}}
- apiVersion: v1
  kind: Node
  spec: {unschedulable: true, taints: [{key: a, effect: NoExecute, timeAdded: "1969-12-31T23:59:59Z"}]}
  status:
    capacity: {cpu: "4"}
    conditions: [{type: Ready, status: "True", lastHeartbeatTime: "2026-01-01T00:00:00Z"}]
    images: [{names: [a], sizeBytes: 5000000000}]
- apiVersion: v1
  kind: PersistentVolume
  spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: sample, volumeHandle: one}}
- {apiVersion: v1, kind: PersistentVolumeClaim, spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
- {apiVersion: apps/v1, kind: ControllerRevision, revision: 0, data: {spec: {$patch: replace, share: 0.1}}}
- {apiVersion: apps/v1, kind: DaemonSet, spec: {selector: &selector {matchLabels: {app: none}}, template: *template}}
- {apiVersion: apps/v1, kind: Deployment, spec: {replicas: 0, selector: *selector, template: *template}}
- {apiVersion: apps/v1, kind: ReplicaSet, spec: {replicas: 0, selector: *selector, template: *template}}
- apiVersion: apps/v1
  kind: StatefulSet
  spec: {replicas: 0, selector: *selector, template: *template, volumeClaimTemplates: [{metadata: {name: data}, spec: *claim}]}
- apiVersion: batch/v1
  kind: Job
  spec: &job {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: main, image: example.com/job}]}}}
- {apiVersion: batch/v1, kind: CronJob, spec: {schedule: "0 0 1 1 *", jobTemplate: {spec: *job}}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  spec:
    scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: sample}
    maxReplicas: 3
    metrics: [{type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 500m}}}]
- {apiVersion: policy/v1, kind: PodDisruptionBudget, spec: {minAvailable: 50%, selector: {}}, status: {disruptedPods: {a: "2026-01-01T00:00:00Z"}}}
- {apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, spec: {request: $REQUEST, signerName: example.com/sample, usages: [client auth]}}
- {apiVersion: certificates.k8s.io/v1, kind: ClusterTrustBundle, spec: {trustBundle: $CERTIFICATE}}
- apiVersion: certificates.k8s.io/v1
  kind: PodCertificateRequest
  spec: {signerName: example.com/sample, podName: sample, podUID: pod, serviceAccountName: sample, serviceAccountUID: account,
         nodeName: sample, nodeUID: node, stubPKCS10Request: $STUB}
- {apiVersion: coordination.k8s.io/v1, kind: Lease, spec: {holderIdentity: "", leaseTransitions: 0, renewTime: "2026-01-01T00:00:00.000120Z"}}
- {apiVersion: coordination.k8s.io/v1beta1, kind: LeaseCandidate, spec: {leaseName: other, binaryVersion: 1.34.0, strategy: example.com/none}}
- {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4}
- apiVersion: events.k8s.io/v1
  kind: Event
  metadata: {name: newer}
  eventTime: "2026-01-01T00:00:00.999999Z"
  regarding: {kind: Pod, namespace: sample, name: sample}
  reportingController: example.com/sample
  reportingInstance: one
  action: Test
  reason: Tested
  type: Normal
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: example.com/sample}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  spec: {rules: [{host: example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: sample, port: {number: 80}}}}]}}]}
- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {podSelector: {}, ingress: [{}, {ports: [{port: 80, endPort: 90}]}]}}
- {apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: "2001:db8::1", labels: {sample: ""}}, spec: {parentRef: {resource: widgets, name: a}}}
- {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, spec: {cidrs: [10.1.0.0/24]}}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, handler: sample, overhead: {podFixed: {cpu: 1m}}}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, roleRef: {kind: ClusterRole, name: sample}, subjects: [{kind: User, name: ann}]}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, roleRef: {kind: Role, name: sample}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, value: -10}
- {apiVersion: storage.k8s.io/v1, kind: CSIDriver, spec: {attachRequired: false}}
- {apiVersion: storage.k8s.io/v1, kind: CSINode, spec: {drivers: [{name: sample, nodeID: one}]}}
- {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, storageClassName: sample, capacity: 1Ti}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: example.com/sample}
- {apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, spec: {attacher: sample, nodeName: sample, source: {persistentVolumeName: sample}}}
- {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, driverName: sample, parameters: {iops: "10"}}
- {apiVersion: resource.k8s.io/v1, kind: DeviceClass, spec: {config: [{opaque: {driver: example.com, parameters: {level: [1, 2.5, null]}}}]}}
- {apiVersion: resource.k8s.io/v1, kind: ResourceClaim, spec: &devices {devices: {requests: [{name: one, exactly: {deviceClassName: sample}}]}}}
- {apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, spec: {spec: *devices}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  spec:
    driver: example.com
    nodeSelector: *nodes
    pool: {name: sample, generation: 0, resourceSliceCount: 1}
    devices: [{name: one, attributes: {fast: {bool: false}, slots: {int: 0}}, capacity: {memory: {value: 1Gi}}}]
- {apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, spec: {taint: {key: example.com/a, effect: NoSchedule}}}
- {apiVersion: resource.k8s.io/v1alpha3, kind: ResourcePoolStatusRequest, spec: {driver: example.com}}
- {apiVersion: scheduling.k8s.io/v1beta1, kind: Workload, spec: {podGroupTemplates: [{name: all, schedulingPolicy: {gang: {minCount: 2}}}]}}
- {apiVersion: scheduling.k8s.io/v1beta1, kind: PodGroup, spec: &group {workloadRef: {workloadName: sample, templateName: all}, schedulingPolicy: {basic: {}}}}
- {apiVersion: scheduling.k8s.io/v1beta1, kind: CompositePodGroup, spec: *group}
- {apiVersion: lifecycle.k8s.io/v1alpha1, kind: Eviction, spec: {target: &target {pod: {name: other, uid: 00000000-0000-4000-8000-000000000001}}}}
- {apiVersion: lifecycle.k8s.io/v1alpha1, kind: EvictionRequest, spec: {target: *target, requester: example.com/drain, intent: Eviction}}
- {apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, spec: {type: Limited, limited: {limitResponse: {type: Reject}}}}
- {apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, spec: {priorityLevelConfiguration: {name: sample}}}
- {apiVersion: internal.apiserver.k8s.io/v1alpha1, kind: StorageVersion, metadata: {name: example.com.sample, labels: {sample: ""}}, spec: {}}
- {apiVersion: storagemigration.k8s.io/v1, kind: StorageVersionMigration, spec: {resource: {resource: limitranges}}}
- {apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.none.example.com, labels: {sample: ""}},
   spec: {group: none.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1}}
# The rules below match no request, so nothing calls these webhooks.
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  webhooks: &webhooks
    - name: sample.example.com
      clientConfig: {service: {namespace: sample, name: none}}
      rules: &rules [{apiGroups: [nothing.example.com], apiVersions: [v1], resources: [nothings], operations: [CREATE]}]
      sideEffects: None
      admissionReviewVersions: [v1]
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, webhooks: *webhooks}
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, spec: {matchConstraints: {resourceRules: *rules}, validations: [{expression: "true"}]}}
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, spec: {policyName: sample, validationActions: [Deny]}}
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingAdmissionPolicy
  spec:
    matchConstraints: {resourceRules: *rules}
    matchConditions: [{name: never, expression: "false"}]
    reinvocationPolicy: Never
    mutations: [{patchType: JSONPatch, jsonPatch: {expression: '[JSONPatch{op: "remove", path: "/spec"}]'}}]
- {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingAdmissionPolicyBinding, spec: {policyName: sample}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: gadgets.example.com, labels: {sample: ""}}
  spec:
    group: example.com
    scope: Namespaced
    names: {kind: Gadget, plural: gadgets}
    versions:
      - name: v1
        served: true
        storage: true
        subresources: {status: {}}
        additionalPrinterColumns: [{name: Share, type: number, jsonPath: .share}]
        schema:
          openAPIV3Schema:
            type: object
            properties:
              spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
              share: {type: number, minimum: 0, maximum: 0.7, default: 0.1, enum: [0.1, 0.5]}
              list: {type: array, items: {type: string, nullable: true}, x-kubernetes-validations: [{rule: "true"}]}
              map: {type: object, additionalProperties: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}}
              any: {type: object, additionalProperties: true}
# Only one version is served, so nothing calls this webhook either.
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: policies.example.org, labels: {sample: ""}}
  spec:
    group: example.org
    scope: Cluster
    names: {kind: Policy, plural: policies}
    versions:
      - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
      - {name: v2, served: false, storage: false, schema: {openAPIV3Schema: {type: object}},
         additionalPrinterColumns: [{name: Age, type: date, jsonPath: .metadata.creationTimestamp}]}
    conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: sample, name: none}}}}
- apiVersion: example.com/v1
  kind: Gadget
  spec:
    numbers: [0, -1, 255, 65536, -9223372036854775808, 9223372036854775807, 0.1, 1.5, 100000.5, 1.0e+20, -1.0e-7]
    others: [true, false, null, "", {}, [], "\0 \u2028 <é> \U0001F600"]
    embedded: {apiVersion: v1, kind: Secret, metadata: {name: inner}, stringData: {password: hunter2}}
- {apiVersion: example.org/v1, kind: Policy}
# Last, because a quota refuses new objects until a controller has counted the old ones.
- {apiVersion: v1, kind: ResourceQuota, spec: {hard: {count/nothings.nothing.example.com: "1"}}}
