//! The PVC of one node. It has the same name as the pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_api::names;

use super::meta;
use crate::spec::validate::ValidatedCluster;

/// Builds a node's PVC. If it is retained, it has no owner and outlives the cluster. Its
/// cluster ID annotation lets a later cluster of the same name adopt it (V10).
#[must_use]
pub fn volume_claim(cluster: &ValidatedCluster, name: &str, bytes: u64) -> PersistentVolumeClaim {
    let is_retained = cluster.retains();
    let cluster = cluster.for_node(name);
    let mut metadata = meta::owned(
        cluster,
        name.to_owned(),
        meta::instance_labels(cluster, name),
    );
    if is_retained {
        metadata.owner_references = None;
    }
    // Cleanup tools treat an ownerless object with this label as part of the release of that name,
    // and delete it.
    let labels = metadata.labels.get_or_insert_default();
    labels.remove(meta::LABEL_RELEASE);
    let annotations = metadata.annotations.insert(BTreeMap::new());
    annotations.insert(
        names::ANNOTATION_CLUSTER_ID.to_owned(),
        cluster.id.to_string(),
    );
    annotations.extend(class_annotation(cluster));
    PersistentVolumeClaim {
        metadata,
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([(
                    "storage".to_owned(),
                    size(cluster, bytes),
                )])),
                limits: None,
            }),
            storage_class_name: cluster.storage.storage_class_name.clone(),
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

/// Records the storage class that the spec names. The value is empty if it names none.
#[must_use]
pub fn class_annotation(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    let class = cluster.storage.storage_class_name.clone();
    [(
        names::ANNOTATION_STORAGE_CLASS.to_owned(),
        class.unwrap_or_default(),
    )]
    .into()
}

/// `bytes` as a quantity, but at least `storage.size`.
#[must_use]
pub fn size(cluster: &ValidatedCluster, bytes: u64) -> Quantity {
    if bytes <= cluster.storage.size_bytes {
        cluster.storage.size.clone()
    } else if bytes.is_multiple_of(1 << 30) {
        Quantity(format!("{}Gi", bytes >> 30))
    } else {
        Quantity(bytes.to_string())
    }
}
