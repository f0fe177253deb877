# Generated from the Helm chart by "make manifests". See README.md.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: t4
  labels:
    app.kubernetes.io/name: t4
    app.kubernetes.io/instance: "t4"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: t4
      app.kubernetes.io/instance: "t4"
      app.kubernetes.io/component: server
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: t4
  labels:
    app.kubernetes.io/name: t4
    app.kubernetes.io/instance: "t4"
---
apiVersion: v1
kind: Service
metadata:
  name: t4
  labels:
    app.kubernetes.io/name: t4
    app.kubernetes.io/instance: "t4"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: t4
    app.kubernetes.io/instance: "t4"
    app.kubernetes.io/component: server
  ports:
    - {name: client, port: 3379, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: t4-headless
  labels:
    app.kubernetes.io/name: t4
    app.kubernetes.io/instance: "t4"
    app.kubernetes.io/component: server
spec:
  clusterIP: None
  # Peers must find each other before they can get ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: t4
    app.kubernetes.io/instance: "t4"
    app.kubernetes.io/component: server
  ports:
    - {name: client, port: 3379}
    - {name: metrics, port: 3381}
    - {name: peer, port: 3380}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: t4
  labels:
    app.kubernetes.io/name: t4
    app.kubernetes.io/instance: "t4"
spec:
  replicas: 3
  serviceName: t4-headless
  # After a full outage, pod 0 may need another pod's writes before it can get ready.
  podManagementPolicy: Parallel
  # Lets a restarted server rejoin the sync set before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: t4
      app.kubernetes.io/instance: "t4"
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: t4
        app.kubernetes.io/name: t4
    spec:
      serviceAccountName: t4
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: t4
                    app.kubernetes.io/instance: "t4"
                    app.kubernetes.io/component: server
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: t4
                    app.kubernetes.io/instance: "t4"
                    app.kubernetes.io/component: server
      containers:
        - name: t4
          image: "t4:0.7.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          # The server reads its memory limit only when it starts.
          resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
          args:
            - run
            - --name=$(POD_NAME)
            - --listen=0.0.0.0:3379,unix:/run/t4/t4.sock
            - --advertise-client-urls=http://$(POD_NAME).t4-headless.$(POD_NAMESPACE).svc.cluster.local:3379
            - --metrics-addr=0.0.0.0:3381
            - --peer-listen=0.0.0.0:3380
            - --advertise-peer=$(POD_NAME).t4-headless.$(POD_NAMESPACE).svc.cluster.local:3380
            - "--data-dir=/var/lib/t4"
            - "--follower-wait-mode=quorum"
            - "--log-level=info"
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Commands under kubectl exec find the server and the bucket through these.
            - {name: T4_ENDPOINTS, value: "unix:/run/t4/t4.sock"}
            # Without this key the pod must not start: it would keep its data only on the volume.
            - name: T4_OBJECT_STORE
              valueFrom: {secretKeyRef: {name: "t4-store", key: T4_OBJECT_STORE}}
            # The server generates the password, so rendering the chart again cannot change it.
            - {name: T4_INITIAL_ACCESS, value: closed}
          envFrom:
            - secretRef: {name: "t4-store"}
          ports:
            - {name: client, containerPort: 3379}
            - {name: metrics, containerPort: 3381}
            - {name: peer, containerPort: 3380}
          # Keep serving until the Service has stopped sending new connections here.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            failureThreshold: 3
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: "/var/lib/t4"}
            - {name: run, mountPath: /run/t4}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: run, emptyDir: {}}
        - {name: tmp, emptyDir: {}} # for commands such as t4 verify --deep
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: "10Gi"}
