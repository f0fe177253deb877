# No image is published. Build one, and push it to your registry.
image:
  repository: t4
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# More than one server needs a bucket.
replicaCount: 1
# Runs even a single server as a cluster. This is the step between one server and several.
clustered: false

# Serves many databases, each as NAME.NAMESPACE.svc. Choose this before you install. It needs a bucket.
fleet:
  enabled: false
  hostNames: [] # a Service for each, such as blue or blue--preview. The operator creates its own
  domains: [] # more domains. Point *.DOMAIN at the release's Service
  keySecret: "" # has the key files of the databases that have a seal key of their own
  operator: false # creates the Fleet object for t4's operator. Needs tls and auth
  labels: {} # of that object, for a Database's fleetSelector

# Flags of t4 run, in camel case. values.schema.json lists more, and settings takes the rest.
config:
  dataDir: /var/lib/t4
  logLevel: info
  walSyncUpload: true # one server: acknowledge a write once it is in the bucket
  followerWaitMode: quorum # a cluster: none, quorum or all
  elections: lock # majority: three or more servers fail over without the bucket, but most must run

# The file of t4 run --config, such as {history-retention: 7d}. It goes into a ConfigMap, so leave secrets out.
settings: {}

# Choose s3, gcs, azure or objectStoreSecret. Without them, the data is only on the volume.
s3:
  bucket: ""
  prefix: ""
  region: ""
  endpoint: "" # for a service other than Amazon's
  # Choose at most one of the next four sources of credentials. Default: the node's role.
  useIRSA: false
  usePodIdentity: false
  existingSecret: "" # has T4_S3_ACCESS_KEY_ID and T4_S3_SECRET_ACCESS_KEY
  credentials: # Helm keeps these in the release's history
    accessKeyId: ""
    secretAccessKey: ""
  iamRoleArn: "" # for useIRSA
gcs:
  bucket: ""
  prefix: ""
  endpoint: ""
  # By default, workload identity acts as the Kubernetes service account.
  serviceAccount: "" # or as the Google service account with this address
  existingSecret: "" # without workload identity: has a service account's key.json
azure:
  account: ""
  container: ""
  prefix: ""
  endpoint: "" # default: https://ACCOUNT.blob.core.windows.net
  # Choose at most one of the next two sources of credentials. Default: the node's managed identity.
  clientId: "" # workload identity acts as the identity with this client ID
  existingSecret: "" # has AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or AZURE_STORAGE_CONNECTION_STRING
# A Secret with T4_OBJECT_STORE, and any other variables that the store needs.
objectStoreSecret: ""

# The target of t4 store move --online. Remove it once that store is the release's bucket.
nextStore:
  url: ""
  existingSecret: "" # has the variables that open it, such as T4_NEXT_PLUGIN_OPTION

# A second site. With an empty bucket, this release becomes its standby. From then on, t4 standby changes the roles.
standby:
  of: "" # the URL of that site's store
  existingSecret: "" # has the variables that open it, such as T4_STANDBY_PLUGIN_OPTION
  applyUsers: false # run the Job of auth, which fails unless this site is the primary

tls:
  enabled: false
  secretName: "" # has tls.crt, tls.key and ca.crt
  clientCertAuth: false # require a certificate from ca.crt; its common name is the user
  certManager: # instead of secretName
    enabled: false
    issuerRef: {} # name and kind. Default: a CA for this release
    dnsNames: [] # besides those of the services and pods
  # Peers always use mutual TLS, by default with their own keys. Enable this to use a CA instead.
  peer:
    enabled: false
    secretName: "" # has tls.crt, tls.key and ca.crt. Use this CA for nothing else
    certManager:
      enabled: false # creates a CA for the peers alone

# By default, a new database gets the user root with a generated password. The release's notes say how to get it.
auth:
  open: false # creates the database without a login, so every pod can read and change it. An existing one does not change
  # Applies your own users instead, before the servers first listen. A Job runs t4 auth apply after each install, upgrade and rollback.
  enabled: false
  existingSecret: "" # has each user's password under the user's name, including root
  clientSecretName: "" # the Job's tls.crt and tls.key, for tls.clientCertAuth with tls.secretName
  roles: {} # shop: [{access: readwrite, prefix: /shop/}]. Also "t4:monitor", "t4:backup", "t4:deploy" or "t4:history": []
  users: {} # web: {roles: [shop]}. Add "noPassword: true" for a user with a certificate
  prune: false # delete the users and roles that are not listed here
  podLabels: {} # of the Job's pod, which a sidecar can keep from finishing
  podAnnotations: {}

persistence:
  enabled: true # false needs a bucket, and auth.enabled or auth.open, because a generated password would be lost
  storageClass: "" # default: the cluster's; "-": none. Choose block storage, not NFS
  accessMode: ReadWriteOnce
  size: 10Gi
  annotations: {}

# The pods listen on these ports too. Only the headless service has the last two.
service:
  type: ClusterIP
  annotations: {}
  port: 3379
  peerPort: 3380
  metricsPort: 3381
clusterDomain: cluster.local

serviceAccount:
  create: true
  name: ""
  annotations: {}

serviceMonitor:
  enabled: false
  namespace: "" # default: the release's
  interval: 30s
  scrapeTimeout: 10s
  labels: {}

podDisruptionBudget: # only for more than one server
  enabled: true
  maxUnavailable: 1

# /livez responds during the start too, so the server needs no startup probe.
livenessProbe:
  httpGet: {path: /livez, port: metrics}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 3

# The server sizes its buffers by the memory limit, so it restarts if you resize its memory in place.
resources:
  requests: {cpu: 100m, memory: 256Mi}
  limits: {memory: 1Gi}

# These meet the Pod Security Standard "restricted".
podSecurityContext:
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  runAsUser: 65532
  runAsGroup: 65532
  runAsNonRoot: true
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}

affinity: {} # default: prefer separate nodes and zones
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
fullnameOverride: "" # default: RELEASE-t4, or RELEASE if that contains "t4"

extraArgs: []
extraEnv: [] # replaces the chart's variables of the same names
extraVolumes: []
extraVolumeMounts: []
