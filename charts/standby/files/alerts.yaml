# Prometheus alerting rules. The chart's PrometheusRule adds a runbook_url to each alert, and Prometheus can also load
# this file as it is. Every alert has a section in docs/runbook.md and test cases in tests/alerts.yaml.
groups:
  - name: standby.operator
    rules:
      # A comparison alone would return nothing once the last operator's series are gone.
      - alert: StandbyOperatorDown
        expr: absent(standby_operator_is_leader == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No Standby operator is leading.
          description: No cluster can fail over, and the alerts on the clusters' conditions are silent.
      - alert: StandbyOperatorErrors
        expr: sum by (namespace, step) (rate(standby_operator_reconcile_errors_total[10m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The Standby operator's reconcile step {{ $labels.step }} keeps failing.
          description: The operator's log names the cluster and the error.

  # These aggregate the reason and the operator's pod away, so that a change of either does not restart `for`.
  - name: standby.clusters
    rules:
      - alert: StandbyClusterUnavailable
        expr: |
          max by (cluster_namespace, cluster_name) (standby_operator_cluster_condition{
            condition="Available", status!="True", reason!~"Surveying|AwaitingNodes|Hibernating|Hibernated|Deleting|Replica|Mirroring"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} does not accept writes."
          description: Writes wait or fail, or the operator cannot tell whether they work.
      - alert: StandbyClusterStalled
        expr: |
          max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="Stalled", status="True"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} needs manual intervention."
          description: The operator cannot continue until an administrator acts or a node returns.
      # A single-node cluster is never safe.
      - alert: StandbyClusterCannotFailOver
        expr: |
          max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="Safe", status="False", reason!="SingleHost"})
          and on (cluster_namespace, cluster_name)
            standby_operator_cluster_condition{condition="Available", status="True"}
          and on (cluster_namespace, cluster_name)
            count by (cluster_namespace, cluster_name) (standby_operator_cluster_node_healthy) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} cannot fail over."
          description: Writes work, but no node could take over from the primary without losing some.
      # A replica on another host takes over as standby after ten minutes.
      - alert: StandbyClusterOnOneHost
        expr: |
          max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="Safe", reason="SingleHost"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} depends on one host."
          description: One host holds every copy that has all acknowledged writes.
      # Copying a large database is routine, so it gets 6 hours here and in the alerts on groups and sites.
      # They look at a whole hour, because a copy that keeps restarting does not have its reason at every moment.
      - alert: StandbyClusterNotReady
        expr: |
          max by (cluster_namespace, cluster_name) (standby_operator_cluster_condition{
            condition="Ready", status!="True", reason!~"Hibernated|Paused|Mirroring"})
          unless on (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition=~"Restored|Replicating", reason=~"Restoring|Resyncing"}
            unless on (cluster_namespace, cluster_name)
              max_over_time(standby_operator_cluster_condition{
                condition=~"Restored|Replicating", reason=~"Restoring|Resyncing"}[1h] offset 6h))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is not ready."
          description: A node is unhealthy or missing, or the cluster has not started.
      - alert: StandbyClusterPaused
        expr: |
          max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="Ready", reason="Paused"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is paused."
          description: A paused cluster does not fail over.
      # Unlike the counter, the timestamp also covers a failover that a new operator leader performed.
      - alert: StandbyClusterFailedOver
        expr: |
          time() - max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_last_failover_timestamp_seconds) < 600
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} failed over."
          description: The primary failed in the last 10 minutes, and another node was promoted.
      - alert: StandbyClusterFlapping
        expr: |
          sum by (cluster_namespace, cluster_name) (
            increase(standby_operator_cluster_failovers_total{kind="failover"}[1h])) > 2.5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} keeps failing over."
          description: There were three or more failovers in the last hour.
      - alert: StandbyReplicaLagging
        expr: max by (cluster_namespace, cluster_name, cluster_node) (standby_operator_cluster_node_lag_entries) > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_node }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} lags."
          description: The node is more than 10,000 log entries behind the primary, so its reads are stale.
      - alert: StandbyNodeSlow
        expr: |
          max by (cluster_namespace, cluster_name, cluster_node) (
            standby_operator_cluster_slow_node_latency_seconds{of="node"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_node }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is slow."
          description: >-
            It takes {{ $value | humanizeDuration }} to store a write
            {{- with printf "standby_operator_cluster_slow_node_latency_seconds{of='peer',cluster_namespace=%q,cluster_node=%q}"
            $labels.cluster_namespace $labels.cluster_node | query }}, and its fastest peer
            {{ . | first | value | humanizeDuration }}{{ end }}.
            The condition SlowNodes names the cause, and `kubectl standby top` shows who loads the cluster.
      # It outlasts the rebuild, because the disk may be failing.
      - alert: StandbyNodeDamaged
        expr: |
          time() - max by (cluster_namespace, cluster_name, cluster_node) (
            standby_operator_cluster_node_last_damage_timestamp_seconds) < 3600
        labels: {severity: warning}
        annotations:
          summary: >-
            A scrub found damage on {{ $labels.cluster_node }} of
            {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}.
          description: The operator rebuilds the node if it safely can. Check the disk.
      - alert: StandbyDataAtRisk
        expr: |
          max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="DataDamaged", reason!="Repairing"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has damage that needs your action."
          description: A damaged node cannot be rebuilt safely, or two nodes hold different data.
      - alert: StandbyRepairOverdue
        expr: |
          time() - max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_node_last_damage_timestamp_seconds) > 12 * 3600
          and on (cluster_namespace, cluster_name)
            standby_operator_cluster_condition{condition="DataDamaged", reason="Repairing"}
        labels: {severity: warning}
        annotations:
          summary: A rebuild in {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has not finished.
          description: A damaged node has waited for 12 hours to be rebuilt.
      - alert: StandbyStorageNeedsAttention
        expr: |
          max by (cluster_namespace, cluster_name) (standby_operator_cluster_condition{
            condition="StorageWarning",
            reason=~"CannotGrow|VolumeReplacementBlocked|ScrubFailing|DisruptionTolerated"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The volumes of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} need attention.
          description: A volume cannot be expanded, moved to its storage class, verified, or protected from Karpenter.
      - alert: StandbyGroupOutOfSync
        expr: |
          max by (cluster_namespace, cluster_name, group) (standby_operator_group_in_sync) == 0
          unless on (cluster_namespace, cluster_name) standby_operator_cluster_condition{reason="Hibernated"}
          unless on (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="GroupsInSync", reason="Resyncing"}
            unless on (cluster_namespace, cluster_name)
              max_over_time(standby_operator_cluster_condition{condition="GroupsInSync", reason="Resyncing"}[1h] offset 6h))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Group {{ $labels.group }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is out of sync.
          description: A node of the replica group is unreachable or behind, so its reads may be stale.
      - alert: StandbySiteLinkDown
        expr: |
          max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition=~"Replicating|SitesConnected", status="False"})
          unless on (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="Replicating", reason="Resyncing"}
            unless on (cluster_namespace, cluster_name)
              max_over_time(standby_operator_cluster_condition{condition="Replicating", reason="Resyncing"}[1h] offset 6h))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} does not replicate with another site."
          description: The remote site's copy is getting older, and a forced promotion would lose more.
      - alert: StandbySiteCertificateExpiring
        expr: |
          max by (cluster_namespace, cluster_name) (standby_operator_cluster_condition{reason="CertificateExpiring"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A site certificate of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} expires soon.
          description: The remote site stops replicating unless it gets the renewed Secret.
      # The time of expiry would not do, because a short-lived certificate always expires soon.
      - alert: StandbyCertificateExpiring
        expr: |
          time() - max by (cluster_namespace, cluster_name, secret) (
            standby_operator_cluster_certificate_overdue_timestamp_seconds) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.secret }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} expires soon."
          description: A tenth of the certificate's life is left, and at most 30 days, so its renewal is overdue.

      - alert: StandbyClientCertificateExpiring
        expr: max by (cluster_namespace, cluster_name) (standby_node_expiring_client_certificates) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has a certificate that runs out."
          description: Without a new one, the client is locked out when it next reconnects. The nodes' logs name it.

  - name: standby.backups
    rules:
      # StandbyBaseBackupOverdue covers a first base backup that takes too long.
      - alert: StandbyBackupFailing
        expr: |
          max by (cluster_namespace, cluster_name) (standby_operator_cluster_condition{
            condition="BackedUp", status="False", reason!~"VerificationFailed|AwaitingFirstBackup"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is not being backed up."
          description: New writes do not reach the archive, so a restore would lack them.
      - alert: StandbyBackupGap
        expr: |
          max by (cluster_namespace, cluster_name) (standby_operator_backup_gaps)
          > min by (cluster_namespace, cluster_name) (min_over_time(standby_operator_backup_gaps[1h]))
        labels: {severity: warning}
        annotations:
          summary: The archive of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has a new gap.
          description: The cluster cannot be restored to a time within the gap.
      - alert: StandbyBaseBackupOverdue
        expr: |
          time() - max by (cluster_namespace, cluster_name) (standby_operator_backup_base_due_timestamp_seconds)
          > 6 * 3600
        labels: {severity: warning}
        annotations:
          summary: A base backup of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is overdue.
          description: It has been due for 6 hours. Restores get slower, and old backups are not deleted.
      - alert: StandbyBackupUnverified
        expr: |
          max by (cluster_namespace, cluster_name) (
            standby_operator_cluster_condition{condition="BackedUp", reason="VerificationFailed"})
          or time() - max by (cluster_namespace, cluster_name) (
            standby_operator_backup_verification_due_timestamp_seconds) > 24 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The backups of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} are not verified.
          description: A verification has failed, or has been due for a day. A restore may fail too.

  # These need the labels that the chart's PodMonitor adds. cluster_name!="" keeps out the series of a real etcd.
  - name: standby.nodes
    rules:
      - alert: StandbyNodeOutOfSpace
        expr: max by (cluster_namespace, cluster_name, cluster_node) (standby_node_disk_full) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_node }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is full."
          description: >-
            The disk is full, or the quota or the memory limit is reached. As primary, the node refuses writes.
            `kubectl standby usage` shows what fills the database.
      - alert: StandbyNodeDiskFillingUp
        expr: |
          min by (cluster_namespace, cluster_name, cluster_node) (
            standby_node_disk_free_bytes / standby_node_disk_size_bytes) < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.cluster_node }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is low on disk
            space.
          description: >-
            Less than 15 % of the volume is free.
            `kubectl standby usage` shows what fills the database.
      - alert: StandbyNodeInodesRunningOut
        expr: |
          min by (cluster_namespace, cluster_name, cluster_node) (
            standby_node_disk_free_inodes / (standby_node_disk_inodes > 0)) < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.cluster_node }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is low on inodes.
          description: Less than 15 % of the volume's inodes are free. Without them, new blobs are refused.
      - alert: StandbyNodeSlowDisk
        expr: |
          histogram_quantile(0.99, sum by (cluster_namespace, cluster_name, cluster_node, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{cluster_name!=""}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.cluster_node }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has a slow disk.
          description: >-
            The 99th percentile of log syncs is above 250 ms. Writes wait for the primary and the standby.
            `kubectl standby top` shows who loads the cluster.
      - alert: StandbyQuotaFillingUp
        expr: |
          max by (cluster_namespace, cluster_name) (
            etcd_mvcc_db_total_size_in_use_in_bytes{cluster_name!=""} / (etcd_server_quota_backend_bytes > 0)) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is near its quota."
          description: >-
            The database has reached 80 % of the size at which writes are refused.
            `kubectl standby usage` shows what fills the database.
      - alert: StandbyTenantNearQuota
        expr: |
          max by (cluster_namespace, cluster_name, user) (
            standby_etcd_tenant_usage_bytes / ignoring (user) group_left standby_etcd_tenant_quota_bytes) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A tenant of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is near its quota."
          description: >-
            The tenant in the label `user` has reached 80 % of the size at which it can no longer grow.
            `kubectl standby usage` shows what it stores.
      - alert: StandbyRequestsFailing
        expr: |
          sum by (cluster_namespace, cluster_name) (rate(grpc_server_handled_total{
            cluster_name!="", grpc_service=~"etcdserverpb.*", grpc_type="unary",
            grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"
          }[5m]))
          / sum by (cluster_namespace, cluster_name) (rate(grpc_server_handled_total{
            cluster_name!="", grpc_service=~"etcdserverpb.*", grpc_type="unary"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests to {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} fail.
          description: >-
            More than 5 % of the etcd requests end with a server error.
            `kubectl standby top` shows who loads the cluster.
      - alert: StandbyReadsDelayed
        expr: max by (cluster_namespace, cluster_name, cluster_node) (standby_node_longest_read_wait_seconds) >= 10
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Reads wait on {{ $labels.cluster_node }} of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}."
          description: >-
            Listings, resumed watches and other large reads have had no turn for 10 s or more.
            `kubectl standby top` shows who loads the cluster.
      - alert: StandbyImportUnfinished
        expr: max by (cluster_namespace, cluster_name) (standby_zeo_import_in_progress) == 1
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: An import into {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has not finished.
          description: The ZEO database may be incomplete, and commits and packs are refused.
      - alert: StandbyPackFailing
        expr: sum by (cluster_namespace, cluster_name) (increase(standby_zeo_pack_failures_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: A pack of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} failed.
          description: The ZEO database keeps growing until a pack succeeds.

  - name: standby.relays
    rules:
      - alert: StandbyRelayMissing
        expr: max by (cluster_namespace, cluster_name, host) (standby_operator_cluster_relay_missing)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.host }} has no working relay of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}."
          description: >-
            The condition RelayReady says whether that host's clients are served without it.
            If the relay gets too little CPU, raise its request in spec.relay.resources, or in spec.relay.podTemplate if it is set there.
      - alert: StandbyRelayFull
        expr: |
          max by (cluster_namespace, cluster_name, host) (
            standby_relay_connections / standby_relay_connections_limit > 0.9
            or increase(standby_relay_resets_total{reason="limit"}[5m]) > 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The relay of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} on {{ $labels.host }} is full.
          description: It has reset new connections, or has used 90 % of its limit.
      - alert: StandbyRelayPartitioned
        expr: max by (cluster_namespace, cluster_name, host) (standby_relay_primary_unreachable) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.host }} cannot reach the primary of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}.
          description: No failover will follow. That host's etcd clients go through a follower, and its ZEO clients wait.
