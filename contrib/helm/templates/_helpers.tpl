{{/* Kubernetes adds 11 characters to a StatefulSet's name in a label, which may have 63. */}}
{{- define "t4.name" -}}
{{- $name := contains "t4" .Release.Name | ternary .Release.Name (print .Release.Name "-t4") -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "t4.labels" -}}
app.kubernetes.io/name: t4
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* Selects the servers, but not the Job's pod. */}}
{{- define "t4.selector" -}}
{{ include "t4.labels" . }}
app.kubernetes.io/component: server
{{- end }}

{{- define "t4.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "t4.name" .) "default") -}}
{{- end }}

{{- define "t4.scheme" -}}
{{- .Values.tls.enabled | ternary "https" "http" -}}
{{- end }}

{{- define "t4.tlsSecret" -}}
{{- .Values.tls.secretName | default (print (include "t4.name" .) "-tls") -}}
{{- end }}

{{- define "t4.clientSecret" -}}
{{- .Values.auth.clientSecretName | default (print (include "t4.name" .) "-users-tls") -}}
{{- end }}

{{/* The domains of a fleet's databases, separated by commas. t4 prints endpoints with the first. */}}
{{- define "t4.domains" -}}
{{- $svc := print .Release.Namespace ".svc" -}}
{{- concat (list $svc (print $svc "." .Values.clusterDomain)) (.Values.fleet.domains | default list) | join "," -}}
{{- end }}

{{/* The next three are empty for false. helm upgrade --reuse-values from an older chart brings no fleet. */}}
{{- define "t4.fleet" -}}
{{- if (.Values.fleet).enabled }}true{{ end -}}
{{- end }}

{{- define "t4.clustered" -}}
{{- if or .Values.clustered (gt (int .Values.replicaCount) 1) }}true{{ end -}}
{{- end }}

{{- define "t4.hasBucket" -}}
{{- if or .Values.s3.bucket .Values.gcs.bucket (.Values.azure).container .Values.objectStoreSecret }}true{{ end -}}
{{- end }}

{{/* A certificate does not protect a fleet's catalog, because its tenants have them too. */}}
{{- define "t4.needsPassword" -}}
{{- if not (or .Values.auth.enabled (and .Values.tls.clientCertAuth (not (include "t4.fleet" .)))) }}true{{ end -}}
{{- end }}

{{/* What the servers and the Job share. */}}
{{- define "t4.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ toYaml (dict $key $value) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "t4.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
resources: {{- toYaml .Values.resources | nindent 2 }}
{{- end }}

{{/*
These two take a dict of volume names and Secret names. The files belong to root and to fsGroup,
so they need mode 0440 (288). A mount with subPath would never see a renewed certificate.
*/}}
{{- define "t4.secretVolumes" -}}
{{- range $name, $secret := . }}
        - name: {{ $name }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 288}
{{- end }}
{{- end }}

{{- define "t4.secretMounts" -}}
{{- range $name, $_ := . }}
            - {name: {{ $name }}, mountPath: /etc/t4/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{/* The server's variables, without extraEnv. */}}
{{- define "t4.env" -}}
{{- $azure := .Values.azure | default dict }}
{{- with .Values }}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
# Commands under kubectl exec find the server and the bucket through these.
- {name: T4_ENDPOINTS, value: "unix:/run/t4/t4.sock"}
{{- if .settings }}
- {name: T4_CONFIG, value: /etc/t4/settings/t4.yaml}
{{- end }}
{{- range $store := list "s3" "gcs" }}
{{- range $key, $value := pick (get $.Values $store) "bucket" "prefix" "region" "endpoint" }}
{{- if $value }}
- {name: T4_{{ upper $store }}_{{ upper $key }}, value: {{ quote $value }}}
{{- end }}
{{- end }}
{{- end }}
{{- with .objectStoreSecret }}
# Without this key the pod must not start: it would keep its data only on the volume.
- name: T4_OBJECT_STORE
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: T4_OBJECT_STORE}}
{{- end }}
{{- if or .s3.useIRSA .s3.usePodIdentity .s3.credentials.accessKeyId .s3.existingSecret }}
# Never fall back to the node's role.
- {name: AWS_EC2_METADATA_DISABLED, value: "true"}
{{- end }}
{{- with .gcs.existingSecret }}
- {name: T4_GCS_CREDENTIALS_FILE, value: /etc/t4/gcs/key.json}
{{- end }}
# The server generates the password, so rendering the chart again cannot change it.
- {name: T4_INITIAL_ACCESS, value: {{ empty .auth.open | ternary "closed" "open" }}}
{{- if .auth.enabled }}
# Turns authentication on before the server listens. As a flag, it would stop an older image.
- {name: T4_INITIAL_USERS, value: /etc/t4/auth/users/users.json}
{{- end }}
{{- if $azure.container }}
- name: T4_OBJECT_STORE
  value: {{ list "az:/" $azure.account $azure.container (trimAll "/" ($azure.prefix | default "")) | compact | join "/" | quote }}
{{- end }}
{{- with $azure.endpoint }}
- {name: AZURE_STORAGE_SERVICE_ENDPOINT, value: {{ quote . }}}
{{- end }}
{{- if or $azure.clientId $azure.existingSecret }}
# Never fall back to the node's identity.
- {name: AZURE_TOKEN_CREDENTIALS, value: {{ empty $azure.clientId | ternary "EnvironmentCredential" "WorkloadIdentityCredential" }}}
{{- end }}
{{- with (.standby).of }}
- {name: T4_STANDBY_OF, value: {{ quote . }}}
{{- end }}
{{- end }}
{{- end }}
