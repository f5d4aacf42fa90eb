//! What a PVC records about the origin of its data, and the keys by which a `spec.bootstrap` is recognized.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use standby_api::backup::{Bootstrap, Store};
use standby_core::lineage::Origin;

use super::pod::short_hash;
use crate::spec::validate::ValidatedCluster;

/// The version of [`OriginRecord`].
pub const RECORD_VERSION: u32 = 1;

/// The value of the PVC annotation `standby.dev/origin`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OriginRecord {
    /// The format's version.
    pub version: u32,
    /// The UID of the PVC that it was written on. A backup tool restores it onto another.
    pub pvc_uid: String,
    /// Rises with each change, because the PVCs of a cluster are annotated one after another.
    pub revision: u64,
    /// Until the cluster has started: what it starts from, as a value of `standby.dev/start-from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<String>,
    /// What the data began with.
    pub origin: Origin,
}

/// Identifies the data that `bootstrap` asks for. The store's address does not count, because a recovery
/// may read a copy of the bucket. PVCs and archives store the result, so it must never change.
pub(crate) fn request_key(cluster: &ValidatedCluster, bootstrap: &Bootstrap) -> String {
    let mut bootstrap = bootstrap.clone();
    if let Some(restore) = &mut bootstrap.restore {
        restore
            .namespace
            .get_or_insert_with(|| cluster.namespace.clone());
        restore.name.get_or_insert_with(|| cluster.name.clone());
    }
    hash(&bootstrap, |_| Value::Null)
}

/// The key of the request `key` when it is made again with the annotation `standby.dev/restore-request`.
pub(crate) fn repeated_key(key: &str, annotation: &str) -> String {
    short_hash(&json!([key, annotation]))
}

/// The value that 0.10.0 has stored for `bootstrap` in the PVC annotation `standby.dev/bootstrap`.
pub(crate) fn released_key(bootstrap: &Bootstrap) -> String {
    hash(bootstrap, |store| {
        let claim = store.volume.as_ref().map(|volume| &volume.claim_name);
        json!([store.url, store.endpoint, claim])
    })
}

fn hash(bootstrap: &Bootstrap, place: fn(&Store) -> Value) -> String {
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
