//! Extracts the part of a spec that `status.rollout.lastHealthy` records.

use serde_json::{Value, json};
use standby_api::v1alpha1::StandbyClusterSpec;

/// The fields of `spec` that affect pods, without the empty ones.
pub(super) fn pod_fields(spec: &StandbyClusterSpec) -> Value {
    let mut tls = spec.tls.clone();
    tls.extra_names.clear();
    let mut fields = json!({
        "image": spec.image,
        "imagePullPolicy": spec.image_pull_policy,
        "imagePullSecrets": spec.image_pull_secrets,
        "resources": spec.resources,
        "placement": spec.placement,
        "podMetadata": spec.pod_metadata,
        "podTemplate": spec.pod_template,
        "reads": spec.reads,
        "tls": tls,
        "etcd": spec.etcd,
        "zeo": spec.zeo,
    });
    // The type keeps this field of `etcd` beside it.
    if let Some(quota) = &spec.etcd_tenant_quota {
        fields["etcd"]["tenantQuota"] = quota.as_str().into();
    }
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && *value != json!({}) && *value != json!([]));
    }
    fields
}
