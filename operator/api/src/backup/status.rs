//! `status.backup`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The state of the archive, as the archiver last reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The ID under which the backups are stored.
    #[schemars(length(max = 64))]
    pub cluster_id: String,
    /// The times to which the cluster can be restored, newest first. A gap in the archive or a
    /// forced promotion starts a new range.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20))]
    pub restorable: Vec<RestorableRange>,
    /// The times that the archives of earlier clusters with this name add, newest first. This cluster
    /// was restored from them, directly or through others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20))]
    pub predecessors: Vec<PredecessorRange>,
    /// The newest base backups, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20))]
    pub bases: Vec<BaseBackup>,
    /// Index of the last log entry that can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_index: Option<i64>,
    /// How long the operator has known of a committed write that is not archived, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// Size of the archive in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<i64>,
    /// Time of the newest base backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_base: Option<Time>,
    /// Since when a base backup has been due. Unset if none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base_due_since: Option<Time>,
    /// When a verification last succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_verified: Option<Time>,
    /// Since when a verification has been due. Unset if none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification_due_since: Option<Time>,
    /// The last finished verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
}

impl BackupStatus {
    /// The number of gaps between the restorable ranges of one history.
    #[must_use]
    pub fn gaps(&self) -> usize {
        let pairs = self.restorable.windows(2);
        pairs
            .filter(|pair| pair[0].history == pair[1].history)
            .count()
    }
}

/// A period to any time of which the cluster can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestorableRange {
    /// 0, or the epoch of the forced promotion that began this history.
    pub history: i64,
    /// The earliest time.
    pub from: MicroTime,
    /// The latest time.
    pub until: MicroTime,
}

/// A restorable period of an earlier cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PredecessorRange {
    /// The ID of that cluster.
    #[schemars(length(max = 64))]
    pub cluster_id: String,
    /// The period.
    #[serde(flatten)]
    pub range: RestorableRange,
}

/// A full copy of the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BaseBackup {
    /// Its name in the store.
    #[schemars(length(max = 128))]
    pub name: String,
    /// The history that it belongs to.
    pub history: i64,
    /// The time of the data that it holds.
    pub time: Time,
    /// The etcd revision that it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// The last ZEO transaction that it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 18))]
    pub tid: Option<String>,
    /// Its size in the store.
    pub bytes: i64,
    /// When it was last verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<Time>,
}

/// The result of a verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Verification {
    /// The time for which it was scheduled or requested.
    pub due: Time,
    /// When it finished.
    pub time: Time,
    /// Whether the backup was restored and matched.
    pub succeeded: bool,
    /// What was verified, or the cause of the failure.
    #[schemars(length(max = 1024))]
    pub message: String,
}

/// The record that backup.onCreate found no archive. It holds for one PVC and one location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreFallback {
    /// UID of the first node's PVC.
    #[schemars(length(max = 64))]
    pub pvc_uid: String,
    /// Where the archive was looked for.
    #[schemars(length(max = 2048))]
    pub location: String,
}
