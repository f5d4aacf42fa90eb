//! The PVC of one node. It has the same name as the pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::json;
use standby_api::backup::{Bootstrap, Store};
use standby_api::names;

use super::meta;
use super::pod::short_hash;
use crate::spec::validate::ValidatedCluster;

/// Builds a node's PVC. If it is retained, it has no owner and outlives the cluster. Its
/// cluster ID annotation lets a later cluster of the same name adopt it (V10).
#[must_use]
pub fn volume_claim(cluster: &ValidatedCluster, name: &str, bytes: u64) -> PersistentVolumeClaim {
    let (is_retained, bootstrap) = (cluster.retains(), bootstrap_annotation(cluster));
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
    let annotations = metadata.annotations.insert(bootstrap);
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

/// Records the `spec.bootstrap` that the data began with, if there is one.
#[must_use]
pub fn bootstrap_annotation(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    let hash = cluster.backups.bootstrap.as_deref().map(bootstrap_hash);
    let annotation = hash.map(|hash| (names::ANNOTATION_BOOTSTRAP.to_owned(), hash));
    annotation.into_iter().collect()
}

/// Identifies the data that `bootstrap` asks for, whatever the credentials. Retained PVCs store the
/// result, so it must be the same in every release.
pub(crate) fn bootstrap_hash(bootstrap: &Bootstrap) -> String {
    let place = |store: &Store| {
        let claim = store.volume.as_ref().map(|volume| &volume.claim_name);
        json!([store.url, store.endpoint, claim])
    };
    let restore = bootstrap.restore.as_ref().map(|restore| {
        let target = restore.target.clone().unwrap_or_default();
        json!([
            place(&restore.store),
            [&restore.namespace, &restore.name, &restore.cluster_id],
            [restore.history, target.revision],
            [target.time, target.tid],
            restore.revisions,
        ])
    });
    let snapshot = bootstrap.etcd_snapshot.as_ref();
    let snapshot = snapshot.map(|snapshot| {
        json!([
            place(&snapshot.store),
            snapshot.path,
            snapshot.skip_hash_check,
            snapshot.revisions,
        ])
    });
    // A trial copy that may lack writes must not pass for the real one.
    let etcd = bootstrap.etcd.as_ref().map(|source| {
        json!([
            source.endpoints,
            source.follow,
            source.effective_revisions(),
            [source.allow_missing_writes, source.allow_missing_keys],
        ])
    });
    short_hash(&json!([restore, snapshot, etcd]))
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
