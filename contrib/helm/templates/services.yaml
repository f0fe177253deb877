{{- $name := include "t4.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "t4.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "t4.selector" . | nindent 4 }}
    {{- if not (include "t4.hasBucket" .) }}
    # Without a bucket, a pod that kubectl scale adds would be a separate database.
    statefulset.kubernetes.io/pod-name: {{ $name }}-0
    {{- end }}
  ports:
    - {name: client, port: {{ .Values.service.port }}, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels: {{- include "t4.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # Peers must find each other before they can get ready.
  publishNotReadyAddresses: true
  selector: {{- include "t4.selector" . | nindent 4 }}
  ports:
    - {name: client, port: {{ .Values.service.port }}}
    - {name: metrics, port: {{ .Values.service.metricsPort }}}
    {{- if include "t4.clustered" . }}
    - {name: peer, port: {{ .Values.service.peerPort }}}
    {{- end }}
