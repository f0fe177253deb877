# Prometheus alerts for t4. The guide's page monitoring.md says what to do for each.
#
# The name of the scrape job must contain "t4" or "etcd". Servers with the same job and namespace
# count as one database.
#
# SPDX-License-Identifier: Apache-2.0
groups:
  - name: t4-availability
    rules:
      # `up` for the targets that are t4, so that a real etcd raises no alert. One that does not
      # answer is still t4 if it was before.
      - record: t4:up
        expr: |
          up{job=~".*t4.*"}
          or (up{job=~".*etcd.*"} and on (job, namespace, instance) t4_build_info)
          or (up{job=~".*etcd.*"} == 0 and on (job, namespace, instance) (last_over_time(t4_build_info[1h]) or last_over_time(t4:up[1h])))

      - alert: T4NoLeader
        expr: |
          count by (job, namespace) (t4:up)
          unless count by (job, namespace) (etcd_server_is_leader{job=~".*(t4|etcd).*"} == 1)
          unless count by (job, namespace) (t4_standby{job=~".*(t4|etcd).*"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No server of {{ $labels.job }} accepts writes."

      # In a failover, two scrapes may each find a leader, but not for long.
      - alert: T4SeveralLeaders
        expr: count by (job, namespace) (etcd_server_is_leader{job=~".*(t4|etcd).*"} == 1 and on (job, namespace, instance) t4:up) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} leaders, so its servers may have different databases."

      - alert: T4NoTargets
        expr: absent(t4:up)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus has no t4 server to scrape."

      - alert: T4ServerDown
        expr: t4:up == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."

      # This also fires if the member has vanished from the targets, or is cut off from its peers.
      - alert: T4MemberUnreachable
        expr: max by (job, namespace) (t4_cluster_members_unreachable{job=~".*(t4|etcd).*"}) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "A server of {{ $labels.job }} cannot reach {{ $value }} of the other members."

      - alert: T4NotReady
        expr: t4_ready{job=~".*(t4|etcd).*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready."

      # Every check of t4 doctor, except for the notes and those with a rule of their own.
      - alert: T4NeedsAttention
        expr: t4_doctor_findings{job=~".*(t4|etcd).*", check!~"store_lost|hosted_damaged|different_databases|diverged|servers_differ|not_ready|mirror_behind|corrupt|disk_full|quota_full|store_failing|disk_filling|uploads_behind|standby_behind|certificate_expired|audit_failing|not_fenced|member_unreachable|history_lost|checkpoints_failing|clock|sync_set_small|few_voters|certificate_expiring|certificate_unusable|quota_nearly_full|disk_slow|connections|recovery_slow|versions_differ|format_held|no_auth|peer_ca_pending|old_key|scrub_off|history_overdue"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the problem {{ $labels.check }}: run t4 doctor."

      - alert: T4Restarting
        expr: changes(process_start_time_seconds{job=~".*(t4|etcd).*"}[30m]) > 3 and on (job, namespace, instance) t4:up
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting."

      - alert: T4LeaderFlapping
        expr: increase(etcd_server_leader_changes_seen_total{job=~".*(t4|etcd).*"}[15m]) > 5 and on (job, namespace, instance) t4:up
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps seeing new leaders."

      - alert: T4CallsFailing
        expr: |
          sum by (job, namespace, instance) (rate(grpc_server_handled_total{job=~".*(t4|etcd).*", grpc_type="unary", grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, namespace, instance) (rate(grpc_server_handled_total{job=~".*(t4|etcd).*", grpc_type="unary"}[5m])) > 0.05
          and on (job, namespace, instance) t4:up
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls to {{ $labels.instance }} fail."

      - alert: T4UnknownOutcomes
        expr: |
          increase(etcd_server_proposals_failed_total{job=~".*(t4|etcd).*"}[15m]) > 0 and on (job, namespace, instance) t4:up
          or increase(t4_forwarded_unknown_total{job=~".*(t4|etcd).*"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Writes to {{ $labels.instance }} ended with an unknown outcome."

  - name: t4-durability
    rules:
      - alert: T4SyncSetSmall
        expr: |
          max by (job, namespace) (t4_cluster_sync_members{job=~".*(t4|etcd).*"} and etcd_server_is_leader{job=~".*(t4|etcd).*"} == 1)
          < clamp_max(count by (job, namespace) (etcd_server_is_learner{job=~".*(t4|etcd).*"} == 0 and on (job, namespace, instance) t4:up) > 1, 3)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A running follower of {{ $labels.job }} does not keep up."

      - alert: T4NoMajorityElections
        expr: |
          t4_cluster_wants_majority{job=~".*(t4|etcd).*"} == 1 and t4_cluster_voters{job=~".*(t4|etcd).*"} < 3
          unless ignoring (check) t4_doctor_findings{job=~".*(t4|etcd).*", check="few_voters"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has --elections=majority, but its cluster could not fail over without the bucket."

      - alert: T4StoreDegraded
        expr: t4_store_degraded{job=~".*(t4|etcd).*"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The object store does not respond normally to {{ $labels.instance }}."

      - alert: T4OutageFillsDisk
        expr: t4_outage_disk_left_seconds{job=~".*(t4|etcd).*"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Without the object store, the disk of {{ $labels.instance }} lasts about {{ $value | humanizeDuration }}."

      - alert: T4OutageDiskNearlyFull
        expr: 0 < t4_outage_disk_left_seconds{job=~".*(t4|etcd).*"} < 4 * 3600
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Unless the object store returns, {{ $labels.instance }} refuses writes in about {{ $value | humanizeDuration }}."

      - alert: T4StoreLost
        expr: t4_store_lost{job=~".*(t4|etcd).*"} == 1 or increase(t4_store_losses_total{job=~".*(t4|etcd).*"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The bucket of {{ $labels.instance }} has lost objects. Until they are back, a lost disk may lose data. Keep all data directories, and run t4 recover."

      - alert: T4StoreHistoryLost
        expr: t4_store_history_lost{job=~".*(t4|etcd).*"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The bucket of {{ $labels.instance }} lacks objects that the past or a branch needs."

      - alert: T4DatabasesDamaged
        expr: t4_store_damaged_databases{job=~".*(t4|etcd).*"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} databases or branches of {{ $labels.instance }} have lost objects. A lost disk may lose their data. Keep all data directories, and run t4 recover."

      - alert: T4StoreErrors
        expr: |
          sum by (job, namespace, instance) (rate(t4_store_requests_total{job=~".*(t4|etcd).*", result=~"throttled|denied|no_response|not_sent|error"}[5m]))
          / sum by (job, namespace, instance) (rate(t4_store_requests_total{job=~".*(t4|etcd).*"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the store requests from {{ $labels.instance }} fail."

      - alert: T4UploadsBehind
        expr: t4_store_lag_seconds{job=~".*(t4|etcd).*"} > 60 and etcd_server_is_leader{job=~".*(t4|etcd).*"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The object store is {{ $value | humanizeDuration }} behind {{ $labels.instance }}."

      # The primary's own lag counts too, if this Prometheus scrapes it in the same namespace.
      - alert: T4StandbyBehind
        expr: |
          t4_standby_lag_seconds{job=~".*(t4|etcd).*"} > 60
          or (t4_standby_lag_seconds{job=~".*(t4|etcd).*"} > 0)
            + on (namespace) group_left max by (namespace) (t4_store_lag_seconds{job=~".*(t4|etcd).*"}) > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Losing the primary of {{ $labels.instance }} would cost {{ $value | humanizeDuration }} of writes."

      - alert: T4StandbyFailing
        expr: t4_standby_failing{job=~".*(t4|etcd).*"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot copy something from its primary."

      - alert: T4OldPrimaryNotFenced
        expr: t4_standby_unfenced{job=~".*(t4|etcd).*"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The site that {{ $labels.instance }} has replaced may still accept writes."

      - alert: T4CheckpointsFailing
        expr: increase(t4_checkpoint_failures_total{job=~".*(t4|etcd).*"}[15m]) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write checkpoints or remove old ones."

      - alert: T4ClocksDisagree
        expr: t4_clock_disagreement_seconds{job=~".*(t4|etcd).*"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The times of writes on {{ $labels.instance }} may be wrong by {{ $value | humanizeDuration }}."

      - alert: T4RecoverySlow
        expr: t4_recovery_estimate_seconds{job=~".*(t4|etcd).*"} > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replacement for {{ $labels.instance }} would replay the log for {{ $value | humanizeDuration }}."

      - alert: T4RevisionJumped
        expr: |
          max by (job, namespace) (t4_revision{job=~".*(t4|etcd).*"})
          - min by (job, namespace) (min_over_time(t4_revision{job=~".*(t4|etcd).*"}[6h]) > 1) > 2 ^ 35
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} may have lost acknowledged writes in a takeover."

      - alert: T4Diverged
        expr: t4_diverged{job=~".*(t4|etcd).*"} == 1 or t4_check_undecided{job=~".*(t4|etcd).*"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} differs from that of its peers."

      - alert: T4DataWasWrong
        expr: time() - (t4_diverged_timestamp_seconds{job=~".*(t4|etcd).*"} > 0) < 900
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} had wrong data, and may have served it."

  - name: t4-resources
    rules:
      - alert: T4NoSpace
        expr: t4_nospace{job=~".*(t4|etcd).*"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses puts because its disk or quota is full."

      - alert: T4CorruptAlarm
        expr: t4_corrupt{job=~".*(t4|etcd).*"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes because a client raised the CORRUPT alarm."

      - alert: T4QuotaNearlyFull
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*(t4|etcd).*"}
          / (etcd_server_quota_backend_bytes{job=~".*(t4|etcd).*"} > 0) > 0.8 and on (job, namespace, instance) t4:up
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota."

      - alert: T4DiskSlow
        expr: histogram_quantile(0.99, rate(t4_wal_fsync_seconds_bucket{job=~".*(t4|etcd).*"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The slowest log syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }}."

      - alert: T4ConnectionsNearLimit
        expr: |
          t4_connections{job=~".*(t4|etcd).*"} / t4_connections_max{job=~".*(t4|etcd).*"} > 0.8
          or process_open_fds{job=~".*(t4|etcd).*"} / process_max_fds{job=~".*(t4|etcd).*"} > 0.8 and on (job, namespace, instance) t4:up
          or increase(t4_connections_refused_total{job=~".*(t4|etcd).*"}[5m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of connections."

      - alert: T4WatchersBehind
        expr: t4_watchers_unsynced{job=~".*(t4|etcd).*"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Watchers on {{ $labels.instance }} do not catch up."

  - name: t4-features
    rules:
      - alert: T4CertificateExpiring
        expr: t4_tls_certificate_expiry_seconds{job=~".*(t4|etcd).*"} - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} has less than 14 days left."

      - alert: T4CertificateReloadFailed
        expr: t4_tls_reload_failed{job=~".*(t4|etcd).*"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new TLS files."

      - alert: T4PeerCertificateExpiring
        expr: t4_peer_tls_certificate_expiry_seconds{job=~".*(t4|etcd).*"} - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The peer certificate of {{ $labels.instance }} has less than 14 days left."

      - alert: T4PeerCertificateReloadFailed
        expr: t4_peer_tls_reload_failed{job=~".*(t4|etcd).*"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new peer TLS files."

      - alert: T4AuditLogFailing
        expr: |
          t4_audit_log_failing{job=~".*(t4|etcd).*"} == 1
          or increase(t4_audit_lines_lost_total{job=~".*(t4|etcd).*"}[10m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The audit log of {{ $labels.instance }} is incomplete."

      - alert: T4TriggerFailuresIgnored
        expr: increase(t4_trigger_ignored_failures_total{job=~".*(t4|etcd).*"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} committed writes although a trigger failed."

      - alert: T4SpansDropped
        expr: rate(t4_trace_spans_dropped_total{job=~".*(t4|etcd).*"}[5m]) > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} is dropping traces."

  - name: t4-fleet
    rules:
      - alert: T4DatabaseFailed
        expr: increase(t4_fleet_failures_total{job=~".*(t4|etcd).*"}[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A database keeps failing on {{ $labels.instance }}."

      - alert: T4WakesRefused
        expr: increase(t4_fleet_refusals_total{job=~".*(t4|etcd).*"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests because it cannot wake their databases."

      - alert: T4DatabasesWithoutLeader
        expr: t4_fleet_troubled_databases{job=~".*(t4|etcd).*", problem="no_leader"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} databases have no leader on {{ $labels.instance }}."

      - alert: T4DatabasesCommitThroughBucket
        expr: t4_fleet_troubled_databases{job=~".*(t4|etcd).*", problem="bucket_commits"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} databases on {{ $labels.instance }} pay a store request for each commit."

      - alert: T4DatabaseUploadsFailing
        expr: t4_fleet_troubled_databases{job=~".*(t4|etcd).*", problem="store"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} databases on {{ $labels.instance }} cannot upload."

      - alert: T4DatabasesFull
        expr: t4_fleet_troubled_databases{job=~".*(t4|etcd).*", problem="no_space"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} databases on {{ $labels.instance }} have the NOSPACE alarm."

      - alert: T4TenantNeedsHelp
        expr: t4_tenant_problem{job=~".*(t4|etcd).*"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.database }} has the problem {{ $labels.problem }}."

      - alert: T4DatabaseQuotaNearlyFull
        expr: t4_tenant_quota_used_ratio{job=~".*(t4|etcd).*"} > 0.8 or t4_database_size_bytes{job=~".*(t4|etcd).*"} / (t4_database_quota_bytes{job=~".*(t4|etcd).*"} > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.database }} uses more than 80 % of its quota."

      - alert: T4DatabasesUnprotected
        expr: max by (job, namespace) (t4_fleet_unprotected_tenants{job=~".*(t4|etcd).*"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} databases of {{ $labels.job }} do not require authentication."
