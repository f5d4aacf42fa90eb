//! Extracts the part of a spec that `status.rollout.lastHealthy` records.

use serde_json::{Value, json};
use standby_api::StandbyClusterSpec;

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
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && *value != json!({}) && *value != json!([]));
    }
    fields
}
