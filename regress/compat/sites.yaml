# Values of the Helm chart, for chart.py. It follows those that contain "my" or 77 into the objects.
# You may add values and sites, but not change any.
one:
  fullnameOverride: myname
  image: {repository: myregistry/t4, tag: mytag, pullPolicy: Always}
  imagePullSecrets: [{name: mypull}]
  config:
    dataDir: /mydata
    logLevel: debug
    logFormat: json
    walSyncUpload: false
    readConsistency: serializable
    historyRetention: 77h
    autoCompactionMode: revision
    autoCompactionRetention: 7700
    quotaBackendBytes: 77GB
    dataFormat: 3
    segmentMaxSizeMb: 77
    segmentMaxAgeSec: 771
    checkpointIntervalMin: 772
    grpcKeepaliveMinTime: 77s
    grpcKeepaliveInterval: 77m
    grpcKeepaliveTimeout: 773s
    grpcKeepalivePermitWithoutStream: false
  s3: {bucket: mybucket, prefix: myprefix, region: myregion, endpoint: "https://mys3.invalid", existingSecret: mys3}
  tls: {enabled: true, secretName: mytls, clientCertAuth: true}
  auth:
    enabled: true
    existingSecret: mypasswords
    clientSecretName: myclient
    roles: {myrole: [{access: readwrite, prefix: /myshop/}, {access: read, key: mya, range_end: myz}]}
    users: {myweb: {roles: [myrole]}, mycert: {noPassword: true}}
    prune: true
  persistence: {storageClass: myclass, accessMode: ReadWriteOncePod, size: 77Gi, annotations: {volume: mynote}}
  service: {type: NodePort, annotations: {service: mynote}, port: 7701, metricsPort: 7703}
  serviceAccount: {name: myaccount, annotations: {account: mynote}}
  serviceMonitor: {enabled: true, namespace: mymonitors, interval: 77s, scrapeTimeout: 7700ms, labels: {team: myteam}}
  livenessProbe: {periodSeconds: 771}
  readinessProbe: {periodSeconds: 772}
  resources: {limits: {memory: 77Gi}}
  podSecurityContext: {fsGroup: 7704}
  securityContext: {runAsUser: 7705}
  affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: myzone}]}}
  nodeSelector: {disk: myssd}
  tolerations: [{key: mytaint}]
  topologySpreadConstraints: [{topologyKey: myrack}]
  priorityClassName: mypriority
  podAnnotations: {pod: mynote}
  podLabels: {pod: mylabel}
  extraArgs: [--threads=77]
  extraEnv: [{name: EXTRA, value: myvalue}]
  extraVolumes: [{name: myvolume, emptyDir: {}}]
  extraVolumeMounts: [{name: myvolume, mountPath: /mymount}]
three:
  replicaCount: 3
  config: {followerWaitMode: all, electionTimeout: 770}
  s3: {bucket: mybucket, useIRSA: true, iamRoleArn: myarn}
  tls:
    enabled: true
    certManager: {enabled: true, issuerRef: {name: myissuer, kind: ClusterIssuer}, dnsNames: [mydb.invalid]}
    peer: {enabled: true, certManager: {enabled: true}}
  service: {peerPort: 7702}
  clusterDomain: mydomain
  podDisruptionBudget: {maxUnavailable: 77}
google:
  clustered: true
  gcs: {bucket: mybucket, prefix: myprefix, endpoint: "https://mygcs.invalid", serviceAccount: mygoogle}
  tls: {peer: {enabled: true, secretName: mypeers}}
google-key: {gcs: {bucket: mybucket, existingSecret: mykey}}
keys: {s3: {bucket: mybucket, credentials: {accessKeyId: myid, secretAccessKey: mysecret}}}
pod-identity: {s3: {bucket: mybucket, usePodIdentity: true}, serviceAccount: {create: false, name: myexisting}}
no-volume: {objectStoreSecret: mystore, persistence: {enabled: false}}
azure: {azure: {account: myaccount, container: mycontainer, prefix: myprefix, endpoint: "https://myazure.invalid", clientId: myclient}}
fleet:
  replicaCount: 3
  fleet: {enabled: true, hostNames: [myblue], domains: [mydb.invalid], keySecret: mykeys, operator: true, labels: {tier: mytier}}
  azure: {account: myaccount, container: mycontainer, existingSecret: myazure}
  tls: {enabled: true, secretName: mytls, clientCertAuth: true}
  auth: {enabled: true, existingSecret: mypasswords, clientSecretName: myclient, podLabels: {job: myjob}, podAnnotations: {job: myjob}}
voters:
  replicaCount: 3
  config: {elections: majority, memberWait: 77s}
  settings: {history-retention: 77d}
  s3: {bucket: mybucket}
  nextStore: {url: "s3://mynext/prefix", existingSecret: mynext}
standby:
  s3: {bucket: mybucket}
  standby: {of: "s3://myprimary/prefix", existingSecret: myprimary, applyUsers: true}
  auth: {enabled: true, existingSecret: mypasswords}
