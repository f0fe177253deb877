apiVersion: apps/v1
kind: Deployment
metadata: {name: t4-operator, namespace: t4-system}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: t4-operator}
  # A database is offline if the operator dies in the middle of its move, until the other one takes over.
  replicas: 2
  template:
    metadata:
      labels: {app.kubernetes.io/name: t4-operator}
    spec:
      serviceAccountName: t4-operator
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/name: t4-operator}}
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: t4-operator
          args: [--namespace=$(POD_NAMESPACE), "--metrics-addr=:8080", "--health-addr=:8081"]
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: metrics, containerPort: 8080}
            - {name: health, containerPort: 8081}
          livenessProbe:
            httpGet: {path: /healthz, port: health}
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            runAsUser: 65532
            runAsGroup: 65532
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
