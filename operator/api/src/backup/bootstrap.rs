//! `spec.bootstrap`: the data that a new cluster starts with.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Store;
use crate::migration::EtcdSource;

/// The data that a new cluster starts with. It cannot be added or changed later, but can be removed
/// once the cluster has started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.restore), has(self.etcdSnapshot), has(self.etcd)].exists_one(set, set)").message(
        "exactly one of restore, etcdSnapshot and etcd must be set"
    )
)]
pub struct Bootstrap {
    /// Restores a backup of a StandbyCluster with the same interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// Imports a snapshot of etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_snapshot: Option<EtcdSnapshot>,
    /// Copies a running etcd, kine or StandbyCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdSource>,
}

/// A backup to restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// The source cluster's spec.backup.store.
    pub store: Store,
    /// Namespace of the source cluster. Defaults to this cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// Name of the source cluster. Defaults to this cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub name: Option<String>,
    /// ID of the source cluster, as in its status.backup.clusterId. Needed if several clusters of
    /// that name have backups, unless a chain of restores has replaced all but one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub cluster_id: Option<String>,
    /// The history to restore: 0, or the epoch of the forced promotion that began it. Defaults to
    /// the newest one that has the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub history: Option<i64>,
    /// Where to stop. Defaults to the end of the archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<RestoreTarget>,
    /// Jump: etcd's revision rises above any that the source may have issued, so that old watchers
    /// list again. Keep: it continues from the target, and the history before it can be read.
    #[serde(default)]
    pub revisions: Revisions,
}

/// Where a restore stops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.time), has(self.revision), has(self.tid)].exists_one(set, set)").message(
        "exactly one of time, revision and tid must be set"
    )
)]
pub struct RestoreTarget {
    /// No write after this time is restored. RFC 3339, such as 2026-12-01T09:30:00Z.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = Rule::new("self.matches('^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:.]+(Z|[+-][0-9:]+)$')").message(Message::Expression(
        "'time must be RFC 3339 with a zone, such as 2026-12-01T09:30:00Z, was \"' + self + '\"'".into()
    )))]
    pub time: Option<String>,
    /// The last etcd revision to restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,
    /// The last ZEO transaction to restore, as 0x and 16 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 18))]
    #[x_kube(validation = Rule::new("self.matches('^0x[0-9a-fA-F]{1,16}$')").message(Message::Expression(
        "'tid must be 0x and 16 hexadecimal digits, was \"' + self + '\"'".into()
    )))]
    pub tid: Option<String>,
}

/// A snapshot of etcd to import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdSnapshot {
    /// Where the file is stored.
    pub store: Store,
    /// Path of the file below the store's URL, as written by etcdctl snapshot save.
    #[schemars(length(min = 1, max = 512))]
    pub path: String,
    /// Accepts a file without a trailing hash, such as member/snap/db of a stopped etcd.
    #[serde(default)]
    pub skip_hash_check: bool,
    /// Jump: the revision rises above any that the source may have issued, so that old watchers list
    /// again. Keep: watches resume; safe only if the source took no write after the snapshot.
    #[serde(default)]
    pub revisions: Revisions,
}

/// What happens to etcd's revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Revisions {
    /// It rises above any that the source may have issued.
    #[default]
    Jump,
    /// It continues unchanged.
    Keep,
}

impl Bootstrap {
    /// The etcd that the cluster follows until its cutover.
    #[must_use]
    pub fn followed(&self) -> Option<&EtcdSource> {
        self.etcd.as_ref().filter(|source| source.follow)
    }
}

impl Restore {
    /// Restores everything that `store` has under the new cluster's namespace and name.
    #[must_use]
    pub fn new(store: Store) -> Self {
        Self {
            store,
            namespace: None,
            name: None,
            cluster_id: None,
            history: None,
            target: None,
            revisions: Revisions::default(),
        }
    }
}
