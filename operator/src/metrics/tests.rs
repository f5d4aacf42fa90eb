use standby_api::StandbyClusterStatus;
use standby_api::reasons::Fault;
use standby_operator_core::resources::pki::Authority;
use standby_operator_core::resources::secret;

use super::*;

#[test]
fn forgotten_cluster_is_not_counted() {
    let metrics = Metrics::new().expect("metrics register");
    let key = crate::test_support::key();
    let mut status = StandbyClusterStatus::default();
    status
        .conditions
        .push(k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition {
            type_: "Ready".into(),
            status: "True".into(),
            reason: "ClusterIsReady".into(),
            message: String::new(),
            last_transition_time: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
                jiff::Timestamp::UNIX_EPOCH,
            ),
            observed_generation: None,
        });
    metrics.per_cluster.track(&key);
    metrics.per_cluster.record_status(&key, &status);
    let line = "standby_operator_clusters{condition=\"Ready\",status=\"True\"} 1";
    assert!(metrics.text().expect("text").contains(line));
    metrics.forget(&key);
    // A status write can finish after its cluster was forgotten.
    metrics.per_cluster.record_status(&key, &status);
    assert!(!metrics.text().expect("text").contains(line));
}

fn lagging_group() -> standby_api::GroupStatus {
    standby_api::GroupStatus {
        name: "eu".into(),
        lag_ms: Some(61_500),
        lag_bytes: Some(4_096),
        ..Default::default()
    }
}

#[test]
fn group_lag_is_exported_until_the_group_is_removed() {
    let metrics = Metrics::new().expect("metrics register");
    let key = crate::test_support::key();
    metrics.groups.record(&key, &[lagging_group()]);
    let labels = r#"{cluster_name="db",cluster_namespace="shop",group="eu"}"#;
    let text = metrics.text().expect("text");
    assert!(text.contains(&format!("group_lag_seconds{labels} 61.5")));
    assert!(text.contains(&format!("group_lag_bytes{labels} 4096")));
    metrics.groups.record(&key, &[]);
    assert!(!metrics.text().expect("text").contains(labels));
}

fn lagging_backup() -> standby_api::backup::BackupStatus {
    let time = "1970-01-01T00:01:40Z";
    let status = serde_json::json!({
        "clusterId": "c0ffee", "lagMs": 1_500, "storedBytes": 1, "lastBase": time,
        "baseDueSince": time, "lastVerified": time, "verificationDueSince": time,
    });
    serde_json::from_value(status).expect("a status")
}

fn lagging_mirror() -> MirrorStatus {
    let mut status = MirrorStatus::default();
    (status.source_revision, status.revision, status.lag_ms) = (Some(9), Some(7), Some(250));
    status
}

#[test]
fn backup_and_mirror_series_last_as_long_as_their_cluster() {
    let metrics = Metrics::new().expect("metrics register");
    let key = crate::test_support::key();
    metrics.backups.record(&key, Some(&lagging_backup()));
    metrics.mirrors.record(&key, Some(&lagging_mirror()));
    let labels = r#"{cluster_name="db",cluster_namespace="shop"}"#;
    let text = metrics.text().expect("text");
    assert!(text.contains(&format!("backup_lag_seconds{labels} 1.5")));
    assert!(text.contains(&format!("base_due_timestamp_seconds{labels} 100")));
    assert!(text.contains(&format!("mirror_lag_seconds{labels} 0.25")));
    assert!(text.contains(&format!("mirror_lag_revisions{labels} 2")));
    metrics.forget(&key);
    assert!(!metrics.text().expect("text").contains(labels));
}

/// The operator metric names in `text`, without labels.
fn names_in(text: &str) -> std::collections::BTreeSet<String> {
    text.split(|c: char| !c.is_ascii_lowercase() && c != '_')
        .filter(|word| word.starts_with("standby_operator_"))
        .map(|word| word.trim_end_matches("_bucket").to_owned())
        .collect()
}

#[test]
fn manual_lists_exactly_the_registered_metrics_and_the_chart_uses_no_others() {
    let metrics = Metrics::new().expect("metrics register");
    // A labeled metric is exported only after its first observation.
    metrics.failovers.with_label_values(&["Handover"]).inc();
    metrics
        .reconcile_errors
        .with_label_values(&["status"])
        .inc();
    metrics.record_step("detected", Some(1));
    metrics.clusters.with_label_values(&["Ready", "True"]).inc();
    metrics
        .groups
        .record(&crate::test_support::key(), &[lagging_group()]);
    metrics.groups.refresh();
    let key = crate::test_support::key();
    let per_cluster = &metrics.per_cluster;
    per_cluster.track(&key);
    per_cluster.record_status(&key, &clusters::tests::status("", &[(2, Fault::PodGone)]));
    metrics.backups.record(&key, Some(&lagging_backup()));
    metrics.backups.refresh();
    metrics.mirrors.record(&key, Some(&lagging_mirror()));
    metrics.mirrors.refresh();
    let ca = Authority::new("db", "shop", jiff::Timestamp::now()).expect("a CA");
    per_cluster.record_certificate(&secret::authority(&crate::test_support::cluster(), &ca));
    CALLS.queued(Priority::Background, Duration::ZERO);
    CALLS.duration(Priority::Background, Duration::ZERO);
    let families = metrics.registry.gather();
    let registered = families.iter().map(|family| family.name().to_owned());
    let ours = registered.filter(|name| name.starts_with("standby_"));
    let ours: std::collections::BTreeSet<_> = ours.collect();
    assert_eq!(ours, names_in(include_str!("../../../docs/monitoring.md")));
    for queries in [
        include_str!("../../../charts/standby/files/alerts.yaml"),
        include_str!("../../../charts/standby/files/dashboard.json"),
    ] {
        let used = names_in(queries);
        assert!(!used.is_empty() && used.is_subset(&ours), "{used:?}");
    }
}
