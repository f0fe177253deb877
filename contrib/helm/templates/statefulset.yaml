{{- $name := include "t4.name" . }}
{{- $clustered := include "t4.clustered" . }}
{{- $host := printf "$(POD_NAME).%s-headless.$(POD_NAMESPACE).svc.%s" $name .Values.clusterDomain }}
{{- $secrets := dict }}
{{- $azure := .Values.azure | default dict }}
{{- with .Values -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "t4.labels" $ | nindent 4 }}
spec:
  replicas: {{ .replicaCount }}
  serviceName: {{ $name }}-headless
  # After a full outage, pod 0 may need another pod's writes before it can get ready.
  podManagementPolicy: Parallel
  {{- if $clustered }}
  # Lets a restarted server rejoin the sync set before the next one stops.
  minReadySeconds: 10
  {{- end }}
  selector:
    matchLabels: {{- include "t4.selector" $ | nindent 6 }}
  template:
    metadata:
      {{- $labels := include "t4.selector" $ | fromYaml }}
      {{- if $azure.clientId }}
      {{- $_ := set $labels "azure.workload.identity/use" "true" }}
      {{- end }}
      labels: {{- merge $labels .podLabels | toYaml | nindent 8 }}
      {{- /* A pod gets its credentials only when it is created, so a change must replace it. */}}
      {{- $annotations := deepCopy .podAnnotations }}
      {{- with list .s3.credentials.accessKeyId .s3.credentials.secretAccessKey .s3.iamRoleArn $azure.clientId | compact }}
      {{- $_ := set $annotations "checksum/credentials" (toJson . | sha256sum) }}
      {{- end }}
      {{- with .settings }}
      {{- $_ := set $annotations "checksum/settings" (toJson . | sha256sum) }}
      {{- end }}
      {{- with $annotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "t4.serviceAccount" $ }}
      terminationGracePeriodSeconds: 60
      {{- include "t4.pod" $ | nindent 6 }}
      {{- with .topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .affinity }}
      affinity: {{- toYaml .affinity | nindent 8 }}
      {{- else if $clustered }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- include "t4.selector" $ | nindent 20 }}
            {{- end }}
      {{- end }}
      containers:
        - name: t4
          {{- include "t4.container" $ | nindent 10 }}
          # The server reads its memory limit only when it starts.
          resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
          args:
            - run
            - --name=$(POD_NAME)
            - --listen=0.0.0.0:{{ .service.port }},unix:/run/t4/t4.sock
            {{- with (.standby).of }}
            {{- /* An older image must stop here. It would ignore the variable, and create a database. */}}
            - {{ print "--standby-of=" . | quote }}
            {{- end }}
            {{- with (.nextStore).url }}
            - {{ print "--next-object-store=" . | quote }}
            {{- end }}
            {{- if .settings }}
            {{- /* An older image must stop here too. */}}
            - --config=/etc/t4/settings/t4.yaml
            {{- end }}
            {{- $hosts := list $host }}
            {{- if include "t4.fleet" $ }}
            - --fleet
            - --database-domain={{ include "t4.domains" $ }}
            {{- /* The release's own Service is in those domains too. An advertised host selects no database. */}}
            {{- $service := printf "%s.$(POD_NAMESPACE).svc" $name }}
            {{- $hosts = list $host $service (print $service "." .clusterDomain) }}
            {{- $chosen := list .extraArgs .extraEnv .settings | toJson | regexMatch "serve[-_]branches|T4_SERVE_BRANCHES" }}
            {{- if and (not $chosen) (or .fleet.operator (toJson .fleet.hostNames | contains "--")) }}
            - --serve-branches
            {{- end }}
            {{- with .fleet.keySecret }}
            {{- $_ := set $secrets "database-keys" . }}
            - --database-key-dir=/etc/t4/database-keys
            {{- end }}
            {{- end }}
            - --advertise-client-urls={{ range $i, $each := $hosts }}{{ if $i }},{{ end }}{{ include "t4.scheme" $ }}://{{ $each }}:{{ $.Values.service.port }}{{ end }}
            - --metrics-addr=0.0.0.0:{{ .service.metricsPort }}
            {{- if $clustered }}
            - --peer-listen=0.0.0.0:{{ .service.peerPort }}
            - --advertise-peer={{ $host }}:{{ .service.peerPort }}
            {{- end }}
            {{- $config := omit .config (empty $clustered | ternary "followerWaitMode" "walSyncUpload") }}
            {{- if not (include "t4.hasBucket" $) }}
            {{- $config = omit $config "walSyncUpload" }}
            {{- end }}
            {{- /* The default needs no flag, which would stop an older image. */}}
            {{- if eq (toString .config.elections) "lock" }}
            {{- $config = omit $config "elections" }}
            {{- end }}
            {{- range $key, $value := $config }}
            {{- /* toJson, because Helm prints large numbers with an exponent. */}}
            - {{ printf "--%s=%s" (kebabcase $key) (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
            {{- if .tls.enabled }}
            {{- $_ := set $secrets "tls" (include "t4.tlsSecret" $) }}
            - --client-tls-cert=/etc/t4/tls/tls.crt
            - --client-tls-key=/etc/t4/tls/tls.key
            {{- end }}
            {{- if .tls.clientCertAuth }}
            - --client-tls-ca=/etc/t4/tls/ca.crt
            - --client-cert-auth
            {{- end }}
            {{- if and $clustered .tls.peer.enabled }}
            {{- $_ := set $secrets "peer" (.tls.peer.secretName | default (print $name "-peer")) }}
            - --peer-tls-cert=/etc/t4/peer/tls.crt
            - --peer-tls-key=/etc/t4/peer/tls.key
            - --peer-tls-ca=/etc/t4/peer/ca.crt
            {{- end }}
            {{- range .extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- $keys := empty .s3.credentials.accessKeyId | ternary .s3.existingSecret (print $name "-s3") }}
            {{- with .gcs.existingSecret }}
            {{- $_ := set $secrets "gcs" . }}
            {{- end }}
            {{- $env := include "t4.env" $ }}
            {{- with .extraEnv }}
            {{- /* Helm 4 applies on the server, which refuses two variables of one name. */}}
            {{- $given := dict }}
            {{- range . }}
            {{- $_ := set $given .name true }}
            {{- end }}
            {{- range fromYamlArray $env }}
            {{- if not (hasKey $given .name) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            {{- toYaml . | nindent 12 }}
            {{- else }}
            {{- trim $env | nindent 12 }}
            {{- end }}
          {{- with list (.nextStore).existingSecret (.standby).existingSecret .objectStoreSecret $keys $azure.existingSecret | compact }}
          envFrom:
            {{- range . }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          {{- end }}
          ports:
            - {name: client, containerPort: {{ .service.port }}}
            - {name: metrics, containerPort: {{ .service.metricsPort }}}
            {{- if $clustered }}
            - {name: peer, containerPort: {{ .service.peerPort }}}
          # Keep serving until the Service has stopped sending new connections here.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
            {{- end }}
          livenessProbe: {{- toYaml .livenessProbe | nindent 12 }}
          readinessProbe: {{- toYaml .readinessProbe | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: {{ quote .config.dataDir }}}
            - {name: run, mountPath: /run/t4}
            - {name: tmp, mountPath: /tmp}
            {{- include "t4.secretMounts" $secrets }}
            {{- if .auth.enabled }}
            - {name: auth-users, mountPath: /etc/t4/auth/users, readOnly: true}
            - {name: auth-passwords, mountPath: /etc/t4/auth/passwords, readOnly: true}
            {{- end }}
            {{- if .settings }}
            - {name: settings-file, mountPath: /etc/t4/settings, readOnly: true}
            {{- end }}
            {{- with .extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: run, emptyDir: {}}
        - {name: tmp, emptyDir: {}} # for commands such as t4 verify --deep
        {{- include "t4.secretVolumes" $secrets }}
        {{- if .auth.enabled }}
        - name: auth-users
          configMap: {name: {{ $name }}-users}
        - name: auth-passwords # needed only while authentication is off
          secret: {secretName: {{ quote .auth.existingSecret }}, defaultMode: 288, optional: true}
        {{- end }}
        {{- if .settings }}
        - name: settings-file
          configMap: {name: {{ $name }}-settings}
        {{- end }}
        {{- with .extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if not .persistence.enabled }}
        - {name: data, emptyDir: {}}
  {{- else }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .persistence.annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [{{ .persistence.accessMode }}]
        {{- with .persistence.storageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .persistence.size }}}
  {{- end }}
{{- end }}
