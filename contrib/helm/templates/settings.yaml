{{- with .Values.settings }}
{{- /* The chart's flags and variables would override these, or the pods would not match them. */}}
{{- $own := "^(name|node-id|listen.*|(initial-)?advertise-.*|metrics-addr|peer-(listen|tls-.*)|client-tls-(cert|key|ca)|client-cert-auth|fleet|database-key-dir|standby-of|object-store|(s3|gcs)-(bucket|prefix|region|endpoint)|initial-(users|access))$" }}
{{- range $key, $_ := . }}
{{- $name := replace "_" "-" $key }}
{{- if regexMatch "^s3-(secret|session)-" $name }}
{{- fail (printf "settings.%s is a secret, and settings go into a ConfigMap: use s3.existingSecret" $key) }}
{{- end }}
{{- if or (regexMatch $own $name) (and (eq $name "database-domain") (include "t4.fleet" $)) }}
{{- fail (printf "settings.%s is set by the chart: use its value in values.yaml, or extraArgs" $key) }}
{{- end }}
{{- range $flag, $_ := $.Values.config }}
{{- if eq (kebabcase $flag) $name }}
{{- fail (printf "settings.%s is set by the chart: use config.%s" $key $flag) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "t4.name" $ }}-settings
  labels: {{- include "t4.labels" $ | nindent 4 }}
data:
  t4.yaml: |
    {{- toYaml . | nindent 4 }}
{{- end }}
