# Cases for `promtool test rules`, run by operator/core/tests/chart/alerts.rs on the rendered PrometheusRule. The
# cluster "bad" must raise the alert, and the others must not.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: no operator runs, or only that of another release
    interval: 1m
    input_series:
      - {series: 'standby_operator_is_leader{namespace="standby-system"}', values: 1x10 stale}
      - {series: 'standby_operator_is_leader{namespace="other"}', values: 1x20}
    alert_rule_test:
      - {eval_time: 12m, alertname: StandbyOperatorDown}
      - eval_time: 14m
        alertname: StandbyOperatorDown
        exp_alerts:
          - exp_labels: {namespace: standby-system, severity: critical}
            exp_annotations:
              summary: No Standby operator is leading.
              description: No cluster can fail over, and the alerts on the clusters' conditions are silent.
              runbook_url: docs/runbook.md#standbyoperatordown

  - name: operators run, but none leads
    interval: 1m
    input_series:
      - series: 'standby_operator_is_leader{namespace="standby-system"}'
        values: 0x5
    promql_expr_test:
      - eval_time: 3m
        expr: count by (namespace) (ALERTS{alertname="StandbyOperatorDown", alertstate="firing"})
        exp_samples: [{labels: '{namespace="standby-system"}', value: 1}]

  - name: a step fails for long, and another once
    interval: 1m
    input_series:
      - series: 'standby_operator_reconcile_errors_total{step="objects"}'
        values: 0+1x40
      - series: 'standby_operator_reconcile_errors_total{step="status"}'
        values: 0x20 1x20
    promql_expr_test:
      - eval_time: 35m
        expr: count by (step) (ALERTS{alertname="StandbyOperatorErrors", alertstate="firing"})
        exp_samples: [{labels: '{step="objects"}', value: 1}]

  - name: an outage names the cluster, although its reason changes
    interval: 1m
    input_series:
      - series: >-
          standby_operator_cluster_condition{cluster_namespace="shop", cluster_name="bad",
          condition="Available", status="False", reason="Starting"}
        values: 1 stale
      - series: >-
          standby_operator_cluster_condition{cluster_namespace="shop", cluster_name="bad",
          condition="Available", status="False", reason="FailoverBlocked"}
        values: _ 1x5
    alert_rule_test:
      - eval_time: 1m
        alertname: StandbyClusterUnavailable
        exp_alerts:
          - exp_labels: {cluster_namespace: shop, cluster_name: bad, severity: critical}
            exp_annotations:
              summary: shop/bad does not accept writes.
              description: Writes wait or fail, or the operator cannot tell whether they work.
              runbook_url: docs/runbook.md#standbyclusterunavailable

  - name: a failover, hibernation, creation and a remote site are no outage
    interval: 1m
    input_series:
      - series: >-
          standby_operator_cluster_condition{cluster_name="remote",
          condition="Available", status="False", reason="Replica"}
        values: 1x5
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Available", status="Unknown"}'
        values: 1x5
      - series: 'standby_operator_cluster_condition{cluster_name="good", condition="Available", status="True"}'
        values: 1x5
      - series: 'standby_operator_cluster_condition{cluster_name="brief", condition="Available", status="False"}'
        values: _ _ 1 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="off",
          condition="Available", status="False", reason="Hibernated"}
        values: 1x5
      - series: >-
          standby_operator_cluster_condition{cluster_name="new",
          condition="Available", status="False", reason="AwaitingNodes"}
        values: 1x5
    promql_expr_test:
      - eval_time: 2m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterUnavailable", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 3m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterUnavailable", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: stalled
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Stalled", status="True"}'
        values: 1x5
      - series: 'standby_operator_cluster_condition{cluster_name="good", condition="Stalled", status="False"}'
        values: 1x5
    promql_expr_test:
      - eval_time: 2m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterStalled", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: only a serving cluster with several nodes is expected to be safe
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Safe", status="False"}'
        values: 1x9
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Available", status="True"}'
        values: 1x9
      - series: 'standby_operator_cluster_node_healthy{cluster_name="bad", cluster_node="bad-1"}'
        values: 1x9
      - series: 'standby_operator_cluster_node_healthy{cluster_name="bad", cluster_node="bad-2"}'
        values: 0x9
      - series: 'standby_operator_cluster_condition{cluster_name="good", condition="Safe", status="True"}'
        values: 1x9
      - series: 'standby_operator_cluster_condition{cluster_name="good", condition="Available", status="True"}'
        values: 1x9
      - series: 'standby_operator_cluster_node_healthy{cluster_name="good", cluster_node="good-1"}'
        values: 1x9
      - series: 'standby_operator_cluster_node_healthy{cluster_name="good", cluster_node="good-2"}'
        values: 1x9
      - series: 'standby_operator_cluster_condition{cluster_name="single", condition="Safe", status="False"}'
        values: 1x9
      - series: 'standby_operator_cluster_condition{cluster_name="single", condition="Available", status="True"}'
        values: 1x9
      - series: 'standby_operator_cluster_node_healthy{cluster_name="single", cluster_node="single-1"}'
        values: 1x9
      - series: 'standby_operator_cluster_condition{cluster_name="off", condition="Safe", status="False"}'
        values: 1x9
      - series: 'standby_operator_cluster_condition{cluster_name="off", condition="Available", status="False"}'
        values: 1x9
      - series: 'standby_operator_cluster_node_healthy{cluster_name="off", cluster_node="off-1"}'
        values: 1x9
      - series: 'standby_operator_cluster_node_healthy{cluster_name="off", cluster_node="off-2"}'
        values: 0x9
    promql_expr_test:
      - eval_time: 6m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterCannotFailOver", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: copies on one host have an alert of their own, which waits for the operator
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Safe", status="False", reason="SingleHost"}'
        values: 1x20
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Available", status="True"}'
        values: 1x20
      - series: 'standby_operator_cluster_node_healthy{cluster_name="bad", cluster_node="bad-1"}'
        values: 1x20
      - series: 'standby_operator_cluster_node_healthy{cluster_name="bad", cluster_node="bad-2"}'
        values: 1x20
    promql_expr_test:
      - eval_time: 11m
        expr: count by (alertname) (ALERTS{cluster_name="bad", alertstate="firing"})
        exp_samples: []
      - eval_time: 16m
        expr: count by (alertname) (ALERTS{cluster_name="bad", alertstate="firing"})
        exp_samples: [{labels: '{alertname="StandbyClusterOnOneHost"}', value: 1}]

  - name: not ready, and paused
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Ready", status="False"}'
        values: 1x70
      - series: 'standby_operator_cluster_condition{cluster_name="good", condition="Ready", status="True"}'
        values: 1x70
      - series: >-
          standby_operator_cluster_condition{cluster_name="off",
          condition="Ready", status="False", reason="Hibernated"}
        values: 1x70
      - series: >-
          standby_operator_cluster_condition{cluster_name="paused",
          condition="Ready", status="False", reason="Paused"}
        values: 1x70
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterNotReady", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 50m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterPaused", alertstate="firing"})
      - eval_time: 61m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterPaused", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="paused"}', value: 1}]

  - name: a failover is reported for ten minutes
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_last_failover_timestamp_seconds{cluster_name="bad"}'
        values: _x5 290x20
    promql_expr_test:
      - eval_time: 6m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterFailedOver", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterFailedOver", alertstate="firing"})

  - name: three failovers are flapping, also under two leaders; switchovers are not
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_failovers_total{cluster_name="bad", kind="failover", pod="a"}'
        values: 0x20 1x9 2x9 stale
      - series: 'standby_operator_cluster_failovers_total{cluster_name="bad", kind="failover", pod="b"}'
        values: _x41 0x9 1x9
      - series: 'standby_operator_cluster_failovers_total{cluster_name="twice", kind="failover"}'
        values: 0x20 1x9 2x30
      - series: 'standby_operator_cluster_failovers_total{cluster_name="rolled", kind="switchover"}'
        values: 0+1x60
    promql_expr_test:
      - eval_time: 60m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClusterFlapping", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: lag
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_node_lag_entries{cluster_name="bad"}'
        values: 20000x20
      - series: 'standby_operator_cluster_node_lag_entries{cluster_name="resyncing"}'
        values: 90000-10000x9 0x10
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyReplicaLagging", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: replica groups and sites
    interval: 1m
    input_series:
      - series: 'standby_operator_group_in_sync{cluster_name="bad", group="eu"}'
        values: 0x20
      - series: 'standby_operator_group_in_sync{cluster_name="good", group="eu"}'
        values: 1x20
      - series: 'standby_operator_group_in_sync{cluster_name="off", group="eu"}'
        values: 0x20
      - series: 'standby_operator_cluster_condition{cluster_name="off", condition="Ready", reason="Hibernated"}'
        values: 1x20
      - series: 'standby_operator_cluster_condition{cluster_name="bad", condition="Replicating", status="False"}'
        values: 1x20
      - series: 'standby_operator_cluster_condition{cluster_name="good", condition="Replicating", status="True"}'
        values: 1x20
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyGroupOutOfSync", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbySiteLinkDown", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: certificates that expire in 10 and in 120 days, and one that lives for a day
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_certificate_expiry_timestamp_seconds{cluster_name="bad"}'
        values: 864000x70
      - series: 'standby_operator_cluster_certificate_expiry_timestamp_seconds{cluster_name="good"}'
        values: 10368000x70
      - series: 'standby_operator_cluster_certificate_expiry_timestamp_seconds{cluster_name="daily"}'
        values: 28800x70
      - series: 'standby_operator_cluster_certificate_overdue_timestamp_seconds{cluster_name="bad"}'
        values: -1728000x70
      - series: 'standby_operator_cluster_certificate_overdue_timestamp_seconds{cluster_name="good"}'
        values: 7776000x70
      - series: 'standby_operator_cluster_certificate_overdue_timestamp_seconds{cluster_name="daily"}'
        values: 20160x70
    promql_expr_test:
      - eval_time: 61m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyCertificateExpiring", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: a site's copy of its certificate is old
    interval: 1m
    input_series:
      - series: 'standby_operator_cluster_condition{cluster_name="bad", reason="CertificateExpiring"}'
        values: 1x70
      - series: 'standby_operator_cluster_condition{cluster_name="good", reason="Streaming"}'
        values: 1x70
    promql_expr_test:
      - eval_time: 61m
        expr: count by (cluster_name) (ALERTS{alertname="StandbySiteCertificateExpiring", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: disk space
    interval: 1m
    input_series:
      - series: 'standby_node_disk_full{cluster_name="bad"}'
        values: 1x20
      - series: 'standby_node_disk_full{cluster_name="good"}'
        values: 0x20
      - series: 'standby_node_disk_free_bytes{cluster_name="bad"}'
        values: 10x20
      - series: 'standby_node_disk_size_bytes{cluster_name="bad"}'
        values: 100x20
      - series: 'standby_node_disk_free_bytes{cluster_name="good"}'
        values: 20x20
      - series: 'standby_node_disk_size_bytes{cluster_name="good"}'
        values: 100x20
    promql_expr_test:
      - eval_time: 2m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyNodeOutOfSpace", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyNodeDiskFillingUp", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: few inodes, but not on a file system without a limit
    interval: 1m
    input_series:
      - series: 'standby_node_disk_free_inodes{cluster_name="bad"}'
        values: 10x20
      - series: 'standby_node_disk_inodes{cluster_name="bad"}'
        values: 100x20
      - series: 'standby_node_disk_free_inodes{cluster_name="good"}'
        values: 0x20
      - series: 'standby_node_disk_inodes{cluster_name="good"}'
        values: 0x20
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyNodeInodesRunningOut", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: an import that never finishes
    interval: 4m
    input_series:
      - series: 'standby_zeo_import_in_progress{cluster_name="bad"}'
        values: 1x380
      - series: 'standby_zeo_import_in_progress{cluster_name="good"}'
        values: 1x300 0x80
    promql_expr_test:
      - eval_time: 25h
        expr: count by (cluster_name) (ALERTS{alertname="StandbyImportUnfinished", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: a slow disk, but not a real etcd's
    interval: 1m
    input_series:
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{cluster_name="bad", le="0.256"}'
        values: 0+90x20
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{cluster_name="bad", le="+Inf"}'
        values: 0+100x20
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{cluster_name="good", le="0.128"}'
        values: 0+100x20
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{cluster_name="good", le="+Inf"}'
        values: 0+100x20
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", le="0.256"}'
        values: 0+90x20
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", le="+Inf"}'
        values: 0+100x20
    promql_expr_test:
      - eval_time: 15m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyNodeSlowDisk", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: quota
    interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{cluster_name="bad"}'
        values: 85x20
      - series: 'etcd_server_quota_backend_bytes{cluster_name="bad"}'
        values: 100x20
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{cluster_name="good"}'
        values: 75x20
      - series: 'etcd_mvcc_db_total_size_in_bytes{cluster_name="good"}'
        values: 99x20
      - series: 'etcd_server_quota_backend_bytes{cluster_name="good"}'
        values: 100x20
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{cluster_name="unlimited"}'
        values: 85x20
      - series: 'etcd_server_quota_backend_bytes{cluster_name="unlimited"}'
        values: 0x20
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyQuotaFillingUp", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: a client's certificate
    interval: 1m
    input_series:
      - series: 'standby_node_expiring_client_certificates{cluster_name="bad"}'
        values: 1x20
      - series: 'standby_node_expiring_client_certificates{cluster_name="good"}'
        values: 0x20
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyClientCertificateExpiring", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: a tenant's quota
    interval: 1m
    input_series:
      - series: 'standby_etcd_tenant_usage_bytes{cluster_name="db", user="noisy"}'
        values: 85x5
      - series: 'standby_etcd_tenant_usage_bytes{cluster_name="db", user="quiet"}'
        values: 75x5
      - series: 'standby_etcd_tenant_quota_bytes{cluster_name="db"}'
        values: 100x5
    promql_expr_test:
      - eval_time: 2m
        expr: count by (user) (ALERTS{alertname="StandbyTenantNearQuota", alertstate="firing"})
        exp_samples: [{labels: '{user="noisy"}', value: 1}]

  - name: server errors count, and the client's mistakes do not
    interval: 1m
    input_series:
      - series: >-
          grpc_server_handled_total{cluster_name="bad",
          grpc_service="etcdserverpb.KV", grpc_type="unary", grpc_code="OK"}
        values: 0+90x20
      - series: >-
          grpc_server_handled_total{cluster_name="bad",
          grpc_service="etcdserverpb.KV", grpc_type="unary", grpc_code="Unavailable"}
        values: 0+10x20
      - series: >-
          grpc_server_handled_total{cluster_name="good",
          grpc_service="etcdserverpb.KV", grpc_type="unary", grpc_code="OK"}
        values: 0+50x20
      - series: >-
          grpc_server_handled_total{cluster_name="good",
          grpc_service="etcdserverpb.KV", grpc_type="unary", grpc_code="NotFound"}
        values: 0+50x20
      - series: >-
          grpc_server_handled_total{cluster_name="good",
          grpc_service="etcdserverpb.KV", grpc_type="unary", grpc_code="Unavailable"}
        values: 0+1x20
    promql_expr_test:
      - eval_time: 15m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyRequestsFailing", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: pack
    interval: 1m
    input_series:
      - series: 'standby_zeo_pack_failures_total{cluster_name="bad"}'
        values: 0x5 1x5
      - series: 'standby_zeo_pack_failures_total{cluster_name="good"}'
        values: 1x11
    promql_expr_test:
      - eval_time: 8m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyPackFailing", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: backups fail for changing reasons; a suspended one and a failed verification do not count
    interval: 1m
    input_series:
      - series: >-
          standby_operator_cluster_condition{cluster_name="bad",
          condition="BackedUp", status="False", reason="StoreUnreachable"}
        values: 1x9 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="bad",
          condition="BackedUp", status="False", reason="ArchiverUnavailable"}
        values: _x10 1x10
      - series: >-
          standby_operator_cluster_condition{cluster_name="hibernated",
          condition="BackedUp", status="Unknown", reason="Suspended"}
        values: 1x20
      - series: >-
          standby_operator_cluster_condition{cluster_name="unverified",
          condition="BackedUp", status="False", reason="VerificationFailed"}
        values: 1x20
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyBackupFailing", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyBackupUnverified", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="unverified"}', value: 1}]

  - name: only a new gap in the archive counts
    interval: 1m
    input_series:
      - {series: 'standby_operator_backup_gaps{cluster_name="bad"}', values: 0x5 1x5}
      - {series: 'standby_operator_backup_gaps{cluster_name="old"}', values: 1x11}
    promql_expr_test:
      - eval_time: 8m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyBackupGap", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: overdue base backup and verification
    interval: 1m
    input_series:
      - {series: 'standby_operator_backup_base_due_timestamp_seconds{cluster_name="bad"}', values: -21600x10}
      - {series: 'standby_operator_backup_base_due_timestamp_seconds{cluster_name="good"}', values: 0x10}
      - {series: 'standby_operator_backup_verification_due_timestamp_seconds{cluster_name="bad"}', values: -86400x10}
      - {series: 'standby_operator_backup_verification_due_timestamp_seconds{cluster_name="good"}', values: -21600x10}
    promql_expr_test:
      - eval_time: 8m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyBaseBackupOverdue", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 8m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyBackupUnverified", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: a slow node is named with both latencies
    interval: 1m
    input_series:
      - series: >-
          standby_operator_cluster_slow_node_latency_seconds{cluster_namespace="shop", cluster_name="bad",
          cluster_node="bad-2", of="node"}
        values: 0.066x6
      - series: >-
          standby_operator_cluster_slow_node_latency_seconds{cluster_namespace="shop", cluster_name="bad",
          cluster_node="bad-2", of="peer"}
        values: 0.004x6
    alert_rule_test:
      - {eval_time: 4m, alertname: StandbyNodeSlow}
      - eval_time: 6m
        alertname: StandbyNodeSlow
        exp_alerts:
          - exp_labels: {cluster_namespace: shop, cluster_name: bad, cluster_node: bad-2, severity: warning}
            exp_annotations:
              summary: bad-2 of shop/bad is slow.
              description: >-
                It takes 66ms to store a write, and its fastest peer 4ms.
                The condition SlowNodes names the cause, and `kubectl standby top` shows who loads the cluster.
              runbook_url: docs/runbook.md#standbynodeslow

  - name: reads that keep getting no turn
    interval: 1m
    input_series:
      - {series: 'standby_node_longest_read_wait_seconds{cluster_name="bad"}', values: 10+60x6}
      - {series: 'standby_node_longest_read_wait_seconds{cluster_name="busy"}', values: 9x6}
      - {series: 'standby_node_longest_read_wait_seconds{cluster_name="burst"}', values: 0x3 20 20 0}
    promql_expr_test:
      - eval_time: 5m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyReadsDelayed", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]

  - name: damage, repairs and volumes
    interval: 1m
    input_series:
      - {series: 'standby_operator_cluster_node_last_damage_timestamp_seconds{cluster_name="bad"}', values: 0x20}
      - {series: 'standby_operator_cluster_node_last_damage_timestamp_seconds{cluster_name="old"}', values: -43200x20}
      - {series: 'standby_operator_cluster_node_last_damage_timestamp_seconds{cluster_name="large"}', values: -43200x20}
      - series: >-
          standby_operator_cluster_condition{cluster_name="bad", condition="DataDamaged", reason="HashMismatch"}
        values: 1x20
      - series: >-
          standby_operator_cluster_condition{cluster_name="large", condition="DataDamaged", reason="Repairing"}
        values: 1x20
      - series: >-
          standby_operator_cluster_condition{cluster_name="bad", condition="StorageWarning", reason="CannotGrow"}
        values: 1x20
      - series: >-
          standby_operator_cluster_condition{cluster_name="pack", condition="StorageWarning", reason="PackFailed"}
        values: 1x20
    promql_expr_test:
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyNodeDamaged", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyDataAtRisk", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyStorageNeedsAttention", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="bad"}', value: 1}]
      - eval_time: 16m
        expr: count by (cluster_name) (ALERTS{alertname="StandbyRepairOverdue", alertstate="firing"})
        exp_samples: [{labels: '{cluster_name="large"}', value: 1}]

  - name: relays
    interval: 1m
    input_series:
      - {series: 'standby_operator_cluster_relay_missing{cluster_namespace="shop", cluster_name="db", host="a"}', values: 1x6}
      - {series: 'standby_operator_cluster_relay_missing{cluster_namespace="shop", cluster_name="db", host="new"}', values: 1 stale}
      - {series: 'standby_relay_connections{host="a"}', values: 950x6}
      - {series: 'standby_relay_connections_limit{host="a"}', values: 1000x6}
      - {series: 'standby_relay_connections{host="b"}', values: 500x6}
      - {series: 'standby_relay_connections_limit{host="b"}', values: 1000x6}
      - {series: 'standby_relay_resets_total{host="b", reason="silent"}', values: 0+5x6}
      - {series: 'standby_relay_resets_total{host="c", reason="limit"}', values: 0+5x6}
      - {series: 'standby_relay_primary_unreachable{host="a"}', values: 0x6}
      - {series: 'standby_relay_primary_unreachable{host="b"}', values: 1x6}
    alert_rule_test:
      - eval_time: 3m
        alertname: StandbyRelayMissing
        exp_alerts:
          - exp_labels: {cluster_namespace: shop, cluster_name: db, host: a, severity: warning}
            exp_annotations:
              summary: a has no working relay of shop/db.
              description: >-
                The condition RelayReady says whether that host's clients are served without it.
                If the relay gets too little CPU, raise its request in spec.relay.resources, or in spec.relay.podTemplate if it is set there.
              runbook_url: docs/runbook.md#standbyrelaymissing
    promql_expr_test:
      - eval_time: 4m
        expr: count by (host) (ALERTS{alertname="StandbyRelayFull", alertstate="firing"})
        exp_samples: [{labels: '{host="a"}', value: 1}, {labels: '{host="c"}', value: 1}]
      - eval_time: 4m
        expr: count by (host) (ALERTS{alertname="StandbyRelayPartitioned", alertstate="firing"})
        exp_samples: [{labels: '{host="b"}', value: 1}]

  - name: a restore, a first base backup and the first copy to a group or a site may take 6 hours
    interval: 4m
    input_series:
      - {series: 'standby_operator_is_leader{namespace="standby-system"}', values: 1x100}
      - series: >-
          standby_operator_cluster_condition{cluster_name="restored",
          condition="Restored", status="False", reason="Restoring"}
        values: 1x100
      - series: >-
          standby_operator_cluster_condition{cluster_name="restored",
          condition="Ready", status="False", reason="AwaitingNodes"}
        values: 1x100
      - series: >-
          standby_operator_cluster_condition{cluster_name="restored",
          condition="Available", status="False", reason="AwaitingNodes"}
        values: 1x100
      - series: >-
          standby_operator_cluster_condition{cluster_name="restored",
          condition="BackedUp", status="False", reason="AwaitingFirstBackup"}
        values: 1x100
      - series: >-
          standby_operator_cluster_condition{cluster_name="first",
          condition="BackedUp", status="False", reason="AwaitingFirstBackup"}
        values: 1x100
      - {series: 'standby_operator_backup_base_due_timestamp_seconds{cluster_name="first"}', values: 0x100}
      - series: >-
          standby_operator_cluster_condition{cluster_name="group",
          condition="GroupsInSync", status="False", reason="Resyncing"}
        values: 1x100
      - {series: 'standby_operator_group_in_sync{cluster_name="group", group="eu"}', values: 0x100}
      - series: >-
          standby_operator_cluster_condition{cluster_name="site",
          condition="Replicating", status="False", reason="Resyncing"}
        values: 1x100
      - series: >-
          standby_operator_cluster_condition{cluster_name="site",
          condition="Ready", status="False", reason="NodesNotHealthy"}
        values: 1x100
    promql_expr_test:
      - eval_time: 6h
        expr: count_over_time(ALERTS{alertstate="firing"}[6h])
      - eval_time: 6h20m
        expr: count by (cluster_name, alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{cluster_name="restored", alertname="StandbyClusterNotReady"}', value: 1}
          - {labels: '{cluster_name="first", alertname="StandbyBaseBackupOverdue"}', value: 1}
          - {labels: '{cluster_name="group", alertname="StandbyGroupOutOfSync"}', value: 1}
          - {labels: '{cluster_name="site", alertname="StandbyClusterNotReady"}', value: 1}
          - {labels: '{cluster_name="site", alertname="StandbySiteLinkDown"}', value: 1}

  - name: a copy that keeps restarting gets no more than those 6 hours
    interval: 4m
    input_series:
      - {series: 'standby_operator_is_leader{namespace="standby-system"}', values: 1x110}
      - series: >-
          standby_operator_cluster_condition{cluster_name="site",
          condition="Replicating", status="False", reason="Resyncing"}
        values: >-
          1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2
          stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale
          1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="site",
          condition="Replicating", status="False", reason="SourceUnreachable"}
        values: >-
          stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1
          stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1
          stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1 stale _ _ 1
      - series: >-
          standby_operator_cluster_condition{cluster_name="site",
          condition="Ready", status="False", reason="NodesNotHealthy"}
        values: 1x110
      - series: >-
          standby_operator_cluster_condition{cluster_name="group",
          condition="GroupsInSync", status="False", reason="Resyncing"}
        values: >-
          1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2
          stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale
          1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale
      - {series: 'standby_operator_group_in_sync{cluster_name="group", group="eu"}', values: 0x110}
    promql_expr_test:
      - eval_time: 6h40m
        expr: count by (cluster_name, alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{cluster_name="group", alertname="StandbyGroupOutOfSync"}', value: 1}
          - {labels: '{cluster_name="site", alertname="StandbyClusterNotReady"}', value: 1}
          - {labels: '{cluster_name="site", alertname="StandbySiteLinkDown"}', value: 1}

  - name: an upgrade of the operator, a rolling update, a drain and a deletion raise nothing
    interval: 1m
    input_series:
      - {series: 'standby_operator_is_leader{namespace="standby-system", pod="old"}', values: 1x4 stale}
      - {series: 'standby_operator_is_leader{namespace="standby-system", pod="new"}', values: _x5 0 1x30}
      - series: >-
          standby_operator_cluster_condition{cluster_name="db",
          condition="Ready", status="False", reason="NodesNotHealthy"}
        values: _x6 1x11 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="db",
          condition="Safe", status="False", reason="NoCandidate"}
        values: _x6 1x2 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="db",
          condition="Available", status="True", reason="AcceptsWrites"}
        values: 1x30
      - series: >-
          standby_operator_cluster_condition{cluster_name="db",
          condition="Available", status="False", reason="HandingOver"}
        values: _x17 1 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="db",
          condition="BackedUp", status="False", reason="ArchiverUnavailable"}
        values: _x18 1x3 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="db",
          condition="SitesConnected", status="False", reason="SiteDisconnected"}
        values: _x17 1x1 stale
      - {series: 'standby_operator_cluster_node_healthy{cluster_name="db", cluster_node="db-1"}', values: 1x30}
      - {series: 'standby_operator_cluster_node_healthy{cluster_name="db", cluster_node="db-2"}', values: 1x5 0x11 1x12}
      - {series: 'standby_operator_cluster_failovers_total{cluster_name="db", kind="switchover"}', values: 0x6 1x4 2x4 3x13}
      - {series: 'standby_operator_group_in_sync{cluster_name="db", group="eu"}', values: 1x5 0x11 1x12}
      - {series: 'standby_relay_primary_unreachable{cluster_name="db", host="a"}', values: 0x16 1 0x12}
      - series: >-
          standby_operator_cluster_condition{cluster_name="gone",
          condition="Ready", status="False", reason="Deleting"}
        values: 1x4 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="gone",
          condition="Available", status="False", reason="Deleting"}
        values: 1x4 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="gone",
          condition="Safe", status="False", reason="NoCandidate"}
        values: 1x4 stale
      - series: >-
          standby_operator_cluster_condition{cluster_name="gone",
          condition="BackedUp", status="False", reason="SourceUnreachable"}
        values: 1x4 stale
    promql_expr_test:
      - eval_time: 30m
        expr: count_over_time(ALERTS{alertstate="firing"}[30m])
