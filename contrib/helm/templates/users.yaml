{{- if .Values.auth.enabled }}
{{- $name := include "t4.name" . }}
{{- $secrets := dict "passwords" .Values.auth.existingSecret }}
{{- $users := dict }}
{{- range $user, $spec := merge (dict "root" (dict "roles" (list "root"))) .Values.auth.users }}
  {{- $entry := pick $spec "roles" }}
  {{- if not $spec.noPassword }}
    {{- $_ := set $entry "password_file" (print "../passwords/" $user) }}
  {{- end }}
  {{- $_ := set $users $user $entry }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-users
  labels: {{- include "t4.labels" . | nindent 4 }}
data:
  users.json: | {{- dict "users" $users "roles" .Values.auth.roles | toPrettyJson | nindent 4 }}
{{- if or (not (.Values.standby).of) (.Values.standby).applyUsers }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-users
  labels: {{- include "t4.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # The servers may still be starting.
  backoffLimit: 20
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/component" "users") (include "t4.labels" . | fromYaml) (.Values.auth.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.auth.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: OnFailure
      {{- include "t4.pod" . | nindent 6 }}
      containers:
        - name: users
          {{- include "t4.container" . | nindent 10 }}
          args:
            - auth
            - apply
            - /etc/t4/users/users.json
            - --prune={{ .Values.auth.prune }}
            - --endpoints={{ include "t4.scheme" . }}://{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
            {{- if include "t4.fleet" . }}
            - --database=catalog
            {{- end }}
            - --wait=5m
            - --command-timeout=30s
            - --user=root
            - --password-file=/etc/t4/passwords/root
            {{- if .Values.tls.enabled }}
            - --cacert=/etc/t4/ca/ca.crt
            {{- end }}
            {{- if .Values.tls.clientCertAuth }}
            {{- $_ := set $secrets "client" (include "t4.clientSecret" .) }}
            - --cert=/etc/t4/client/tls.crt
            - --key=/etc/t4/client/tls.key
            {{- end }}
          volumeMounts:
            - {name: users, mountPath: /etc/t4/users, readOnly: true}
            {{- include "t4.secretMounts" $secrets }}
            {{- if .Values.tls.enabled }}
            - {name: ca, mountPath: /etc/t4/ca, readOnly: true}
            {{- end }}
      volumes:
        - name: users
          configMap: {name: {{ $name }}-users}
        {{- include "t4.secretVolumes" $secrets }}
        {{- if .Values.tls.enabled }}
        - name: ca
          secret:
            secretName: {{ include "t4.tlsSecret" . | quote }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
{{- end }}
{{- end }}
