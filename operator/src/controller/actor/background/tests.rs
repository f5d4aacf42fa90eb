use super::*;

fn resource(version: &str, primary: &str) -> StandbyCluster {
    let status = StandbyClusterStatus {
        primary: Some(primary.to_owned()),
        ..Default::default()
    };
    let object = json!({
        "metadata": {"name": "db", "resourceVersion": version},
        "spec": {"storage": {"size": "1Gi"}},
        "status": status,
    });
    serde_json::from_value(object).expect("a cluster")
}

#[test]
fn a_status_is_written_again_only_if_a_later_write_has_replaced_it() {
    for (version, primary, is_forgotten) in [
        ("9", "db-1", false),
        ("11", "db-2", false),
        ("11", "db-1", true),
    ] {
        let mut written = Written {
            status: resource("10", "db-2").status.zip(Some(Micros(0))),
            status_version: Some(10),
            ..Written::default()
        };
        written.forget_overwritten_status(&resource(version, primary));
        assert_eq!(
            written.status.is_none(),
            is_forgotten,
            "{version} {primary}"
        );
    }
}

#[test]
fn an_expired_certificate_is_read_again_long_before_the_next_apply() {
    let written = Written {
        expiries_read_at: Some(Micros(0)),
        ..Written::default()
    };
    let interval = Micros::from_millis(REAPPLY_INTERVAL_MS);
    let is_due = |ms| written.is_recheck_due(interval, Micros::from_millis(ms));
    assert!(!is_due(59_000) && is_due(60_000));
}
