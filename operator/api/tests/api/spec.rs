//! The Rust type of the spec agrees with manifests.

use serde_json::{from_value, json};
use standby_api::StandbyClusterSpec;

#[test]
fn the_placeholder_has_the_defaults_of_a_minimal_manifest() {
    assert_eq!(
        StandbyClusterSpec::for_unread(),
        from_value(json!({"storage": {"size": "1Gi"}})).unwrap()
    );
}

#[test]
fn the_wave_and_the_tenant_quota_are_fields_of_their_sections() {
    let manifest = json!({
        "storage": {"size": "2Gi"},
        "maintenance": {"wave": 2},
        "etcd": {"tenantQuota": "400Mi"},
    });
    let spec: StandbyClusterSpec = from_value(manifest.clone()).unwrap();
    assert_eq!(json!(spec.maintenance), manifest["maintenance"]);
    assert_eq!(json!(spec.etcd), manifest["etcd"]);
}
