{{- /* Refuses combinations of values that would lose data, or be less secure than they look. */}}
{{- $clustered := include "t4.clustered" . }}
{{- $bucket := include "t4.hasBucket" . }}
{{- /* helm upgrade --reuse-values from an older chart brings no azure. */}}
{{- $azure := .Values.azure | default dict }}
{{- with .Values }}

{{- if gt (list .s3.bucket .gcs.bucket $azure.container .objectStoreSecret | compact | len) 1 }}
  {{- fail "set only one of s3.bucket, gcs.bucket, azure.container and objectStoreSecret" }}
{{- end }}
{{- if and $clustered (not $bucket) }}
  {{- fail "a cluster needs a bucket: set s3.bucket, gcs.bucket, azure.container or objectStoreSecret" }}
{{- end }}
{{- if and (.standby).of (not $bucket) }}
  {{- fail "a standby needs its own bucket: set s3.bucket, gcs.bucket, azure.container or objectStoreSecret" }}
{{- else if and (.standby).existingSecret (not .standby.of) }}
  {{- fail "standby has settings, but no other site: set standby.of" }}
{{- end }}
{{- if and (.nextStore).url (not $bucket) }}
  {{- fail "an online move starts from a bucket: remove nextStore, and use t4 store move without --online" }}
{{- else if and (.nextStore).existingSecret (not .nextStore.url) }}
  {{- fail "nextStore has settings, but no store: set nextStore.url" }}
{{- end }}
{{- if and (values $azure | compact) (not (and $azure.account $azure.container)) }}
  {{- fail "azure needs both azure.account and azure.container" }}
{{- end }}
{{- if and $azure.clientId $azure.existingSecret }}
  {{- fail "set only one of azure.clientId and azure.existingSecret" }}
{{- end }}
{{- $sources := list .s3.useIRSA .s3.usePodIdentity .s3.existingSecret .s3.credentials.accessKeyId | compact }}
{{- if and (not $bucket) (or $sources .s3.prefix .s3.region .s3.endpoint (values .gcs | compact)) }}
  {{- fail "s3 or gcs has settings, but no bucket: set s3.bucket or gcs.bucket" }}
{{- end }}
{{- if gt (len $sources) 1 }}
  {{- fail "set only one of s3.useIRSA, s3.usePodIdentity, s3.existingSecret and s3.credentials" }}
{{- end }}
{{- if ne (empty .s3.credentials.accessKeyId) (empty .s3.credentials.secretAccessKey) }}
  {{- fail "s3.credentials needs both accessKeyId and secretAccessKey" }}
{{- end }}
{{- $role := or .s3.iamRoleArn (get .serviceAccount.annotations "eks.amazonaws.com/role-arn") }}
{{- if or (and .s3.useIRSA .serviceAccount.create (not $role)) (and .s3.iamRoleArn (not .s3.useIRSA)) }}
  {{- fail "IRSA needs both s3.useIRSA and s3.iamRoleArn" }}
{{- end }}

{{- $synchronous := empty $clustered | ternary (ne (toString .config.walSyncUpload) "false") (eq (toString .config.followerWaitMode) "none") }}
{{- if not (or .persistence.enabled (and $bucket $synchronous)) }}
  {{- fail "without persistence, writes must wait for a bucket: set one, with config.walSyncUpload=true for one server or config.followerWaitMode=none for a cluster" }}
{{- end }}

{{- if and $.Release.IsInstall (include "t4.needsPassword" $) (not (or .persistence.enabled .auth.open (.standby).of)) }}
  {{- fail "without persistence, root's generated password would be lost with its pod: set auth.enabled or auth.open. If the database exists already, auth.open does not change it" }}
{{- end }}

{{- if eq (toString .config.elections) "majority" }}
  {{- if lt (int .replicaCount) 3 }}
    {{- fail "config.elections=majority needs a replicaCount of at least 3" }}
  {{- else if ne (.config.followerWaitMode | default "quorum") "quorum" }}
    {{- fail "config.elections=majority needs config.followerWaitMode=quorum" }}
  {{- else if and .podDisruptionBudget.enabled (ge (mul 2 .podDisruptionBudget.maxUnavailable) (int64 .replicaCount)) }}
    {{- fail "config.elections=majority needs most servers: lower podDisruptionBudget.maxUnavailable" }}
  {{- end }}
{{- end }}

{{- range $path, $tls := dict "tls" .tls "tls.peer" .tls.peer }}
  {{- $sources := list $tls.secretName $tls.certManager.enabled | compact }}
  {{- if and $tls.enabled (ne (len $sources) 1) }}
    {{- fail (printf "set either %s.secretName or %s.certManager.enabled" $path $path) }}
  {{- else if and (not $tls.enabled) (or $sources $tls.clientCertAuth) }}
    {{- fail (printf "%s has settings, but is off: set %s.enabled" $path $path) }}
  {{- end }}
{{- end }}

{{- $fleet := .fleet | default dict }}
{{- if not $fleet.enabled }}
  {{- if values $fleet | compact }}
    {{- fail "fleet has settings, but is off: set fleet.enabled" }}
  {{- end }}
{{- else if not $bucket }}
  {{- fail "a fleet needs a bucket: set s3.bucket, gcs.bucket, azure.container or objectStoreSecret" }}
{{- else if gt (int .replicaCount) 5 }}
  {{- fail "a fleet has at most five servers: install another fleet instead" }}
{{- else if and $fleet.operator (not (and .tls.enabled .auth.enabled)) }}
  {{- fail "fleet.operator needs tls.enabled and auth.enabled" }}
{{- end }}

{{- if not .auth.enabled }}
  {{- if or .auth.existingSecret .auth.users .auth.roles }}
    {{- fail "auth has settings, but is off: set auth.enabled" }}
  {{- end }}
{{- else if .auth.open }}
  {{- fail "set only one of auth.open and auth.enabled" }}
{{- else if not .auth.existingSecret }}
  {{- fail "auth needs passwords: set auth.existingSecret" }}
{{- else if hasKey .auth.users "root" }}
  {{- fail "the chart creates root by itself: remove auth.users.root" }}
{{- else if and .tls.clientCertAuth .tls.secretName (not .auth.clientSecretName) }}
  {{- fail "the Job that creates users needs a client certificate: set auth.clientSecretName" }}
{{- end }}
{{- end }}

{{- /* Old and new pods must be able to talk, or a rolling update never finishes. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "t4.name" .) }}
{{- if and $running (gt (max $running.spec.replicas .Values.replicaCount) 1) }}
  {{- $old := toJson $running.spec.template.spec.containers }}
  {{- if not (and $clustered (contains "--peer-listen" $old)) }}
    {{- fail "going between one server and several takes two upgrades: first use replicaCount=1 with clustered=true and --wait" }}
  {{- else if ne .Values.tls.peer.enabled (contains "/etc/t4/peer/ca.crt" $old) }}
    {{- fail "tls.peer.enabled can change only while there is one server: first use replicaCount=1 with clustered=true" }}
  {{- end }}
{{- end }}

{{- /* A deleted pod still counts as a voter, and a rolling update stops one more. */}}
{{- if and $running (contains "--elections=majority" (toJson $running.spec.template.spec.containers)) }}
  {{- if lt (int .Values.replicaCount) 3 }}
    {{- fail "going below three voters takes two upgrades: first use config.elections=lock with --wait" }}
  {{- else if gt (sub $running.spec.replicas .Values.replicaCount) 1 }}
    {{- fail "voters leave one at a time: lower replicaCount by one, run t4 member remove, and repeat" }}
  {{- end }}
{{- end }}

{{- /* A fleet and a single database lay out the bucket and the volumes differently. */}}
{{- if $running }}
  {{- $wasFleet := has "--fleet" (first $running.spec.template.spec.containers).args }}
  {{- if ne $wasFleet (or (include "t4.fleet" . | empty | not) (has "--fleet" .Values.extraArgs)) }}
    {{- fail "fleet.enabled cannot change: install another release, and move data with t4 database attach or detach" }}
  {{- end }}
{{- end }}
