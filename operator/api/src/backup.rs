//! `spec.backup`, `spec.bootstrap` and `status.backup`.
#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]

mod bootstrap;
mod scratch;
mod status;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::bootstrap::{Bootstrap, EtcdSnapshot, Restore, RestoreTarget, Revisions};
pub use self::scratch::{ANNOTATION_EXPIRES_AT, LABEL_SCRATCH};
pub use self::status::{
    BackupStatus, BaseBackup, PredecessorRange, RestorableRange, RestoreFallback, Verification,
};
use crate::cluster::Resources;

/// Condition: committed writes reach the archive in time, and it can be restored. It does not
/// affect `Ready`, and is absent without `spec.backup`.
pub const CONDITION_BACKED_UP: &str = "BackedUp";
/// Condition: the cluster holds the data that `spec.bootstrap` names, or that `backup.onCreate` found.
/// Absent without those fields.
pub const CONDITION_RESTORED: &str = "Restored";
/// Condition: the store also holds backups under this cluster's name that it does not descend from.
/// Absent otherwise, and not part of `Ready`.
pub const CONDITION_EARLIER_ARCHIVE: &str = "EarlierArchive";

/// Request, any new text: take a base backup now.
pub const ANNOTATION_BACKUP: &str = "standby.dev/backup";
/// Request, any new text: verify the newest base backup now.
pub const ANNOTATION_VERIFY_BACKUP: &str = "standby.dev/verify-backup";
/// Annotation, any new text: carry out `spec.bootstrap` although an earlier cluster of this name has done so.
pub const ANNOTATION_RESTORE_REQUEST: &str = "standby.dev/restore-request";
/// Maximum length of those requests.
pub const REQUEST_LENGTH_MAX: usize = 64;

/// Value of `app.kubernetes.io/component` on the pods that archive, verify, restore and mirror.
pub const COMPONENT_BACKUP: &str = "backup";
/// Maximum length of the lists in `status.backup`.
pub const BACKUP_ROWS_MAX: usize = 20;

/// Continuous backup to object storage or a PVC.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Where backups are stored.
    pub store: Store,
    /// What a new cluster without spec.bootstrap does if the store has backups under its namespace
    /// and name. RestoreIfPresent: it restores the latest state, and starts empty only if there are
    /// none. Empty: it ignores them, and warns. Retained PVCs win over both. Defaults to
    /// RestoreIfPresent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "OnCreate")]
    pub on_create: Option<OnCreate>,
    /// When a base backup, which is a full copy, is taken.
    #[serde(default)]
    pub base: BaseSchedule,
    /// How often new writes are uploaded, which bounds what a restore lacks. Between 1s and 1h.
    #[serde(default = "archive_interval_default")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+(h|m|s))+$')").message(Message::Expression(
        "'archiveInterval must be a duration in h, m or s, such as 10s, was \"' + self + '\"'".into()
    )))]
    pub archive_interval: String,
    /// How far back a restore can go, such as 30d. At least 1h.
    #[serde(default = "retention_default")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+(d|h|m|s))+$')").message(Message::Expression(
        "'retention must be a duration in d, h, m or s, such as 30d, was \"' + self + '\"'".into()
    )))]
    pub retention: String,
    /// When backups are verified by restoring them to a temporary volume.
    #[serde(default)]
    pub verify: VerifySchedule,
    /// Compute resources of the archiver. Restores and verifications get those of a node.
    #[serde(default)]
    pub resources: Resources,
}

/// What a new cluster does with earlier backups under its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OnCreate {
    /// It ignores them.
    Empty,
    /// It restores the latest state.
    RestoreIfPresent,
}

/// A location in object storage or on a PVC, and how to access it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.volume) || self.url.startsWith('file:') || has(self.credentialsSecret) != has(self.workloadIdentity)").message(
        "exactly one of credentialsSecret and workloadIdentity must be set"
    ),
    validation = Rule::new("has(self.volume) == self.url.startsWith('file:')").message(
        "volume and a url of the form file:///PREFIX need each other"
    ),
    validation = Rule::new("!has(self.volume) || !(has(self.credentialsSecret) || has(self.workloadIdentity) || has(self.endpoint) || has(self.region) || has(self.addressing) || has(self.caSecret))").message(
        "volume excludes credentialsSecret, workloadIdentity, endpoint, region, addressing and caSecret"
    ),
    validation = Rule::new("!has(self.requireEncryption) || !self.requireEncryption || has(self.encryptionSecret)").message(
        "requireEncryption needs encryptionSecret"
    )
)]
pub struct Store {
    /// The bucket and an optional prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX. With volume, a directory on it: file:///PREFIX.
    #[schemars(length(min = 1, max = 512))]
    #[x_kube(
        validation = Rule::new("self.matches('^((s3|gs|az)://[^/]|file:///)')").message(Message::Expression(
            "'url must start with s3://, gs:// or az:// and a bucket, or with file:///, was \"' + self + '\"'".into()
        )),
        validation = Rule::new("!self.matches('^file:.*/[.][.]?(/|$)')").message(Message::Expression(
            "'url must not have . or .. in its path, was \"' + self + '\"'".into()
        ))
    )]
    pub url: String,
    /// A ReadWriteMany PVC to use instead of a bucket. The operator never creates, changes or deletes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<StoreVolume>,
    /// URL of the service, such as https://s3.example.org. Defaults to that of the cloud.
    #[allow(
        rustdoc::bare_urls,
        reason = "the text is also the description in the CRD"
    )]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/]')").message(Message::Expression(
        "'endpoint must start with https:// or http:// and a host, was \"' + self + '\"'".into()
    )))]
    pub endpoint: Option<String>,
    /// Region of an S3 bucket. Defaults to us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub region: Option<String>,
    /// Where S3 requests name the bucket. Path: in the URL's path. VirtualHosted: in the host name,
    /// in front of the endpoint's. Defaults to Path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Addressing")]
    pub addressing: Option<Addressing>,
    /// Checksum header of S3 uploads. None: no header. SHA256: required by buckets with Object Lock.
    #[serde(default)]
    pub checksum: Checksum,
    /// Encryption header of S3 uploads, for policies that demand one: AES256, aws:kms or aws:kms:dsse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), regex(pattern = "^(AES256|aws:kms|aws:kms:dsse)$"))]
    pub server_side_encryption: Option<String>,
    /// ID or ARN of the KMS key for serverSideEncryption. Defaults to the key that AWS manages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub kms_key_id: Option<String>,
    /// Secret with static credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::backup::secret_reference")]
    pub credentials_secret: Option<LocalObjectReference>,
    /// Gets credentials from the cloud, for the pods' ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload_identity: Option<WorkloadIdentity>,
    /// Secret whose key ca.crt holds further CAs to trust for the endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::backup::secret_reference")]
    pub ca_secret: Option<LocalObjectReference>,
    /// Secret with the keys that encrypt the backups. Without it, they are not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::backup::secret_reference")]
    pub encryption_secret: Option<LocalObjectReference>,
    /// Whether restores and verifications refuse objects that are not encrypted, which can be forged
    /// without a key. Set it to false to restore a time from before the key. Defaults to true with
    /// encryptionSecret, which it needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require_encryption: Option<bool>,
}

/// A PVC that holds backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreVolume {
    /// Name of the PVC, in the cluster's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
}

/// Where S3 requests name the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Addressing {
    /// In the path.
    Path,
    /// In the host name.
    VirtualHosted,
}

/// Checksum header of S3 uploads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Checksum {
    /// No header, which every compatible store accepts.
    #[default]
    None,
    /// SHA-256.
    #[serde(rename = "SHA256")]
    Sha256,
}

/// What a cloud needs to give credentials to a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadIdentity {
    /// An existing ServiceAccount to use. Without it, the operator creates one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Annotations of the ServiceAccount, such as eks.amazonaws.com/role-arn.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::annotation_map")]
    pub service_account_annotations: BTreeMap<String, String>,
    /// Labels of the pods that use it, such as azure.workload.identity/use.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub pod_labels: BTreeMap<String, String>,
}

/// When base backups are taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "BaseSchedule::default")]
pub struct BaseSchedule {
    /// A five-field cron expression, or a macro such as @daily.
    #[schemars(length(min = 1, max = 128))]
    #[x_kube(validation = crate::schemas::cron_rule())]
    pub schedule: String,
    /// IANA time zone of the schedule, such as Europe/Berlin.
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
}

/// When backups are verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "VerifySchedule::default")]
pub struct VerifySchedule {
    /// Whether to verify on schedule. A requested verification runs either way.
    pub enabled: bool,
    /// A five-field cron expression, or a macro such as @weekly.
    #[schemars(length(min = 1, max = 128))]
    #[x_kube(validation = crate::schemas::cron_rule())]
    pub schedule: String,
    /// IANA time zone of the schedule, such as Europe/Berlin.
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
    /// Storage class of the temporary volume. Defaults to spec.storage.storageClassName. A class with
    /// reclaimPolicy Retain keeps one volume for every verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

impl Default for BaseSchedule {
    fn default() -> Self {
        Self {
            schedule: "0 2 * * *".into(),
            time_zone: "UTC".into(),
        }
    }
}

impl Default for VerifySchedule {
    fn default() -> Self {
        Self {
            enabled: true,
            schedule: "0 4 * * 0".into(),
            time_zone: "UTC".into(),
            storage_class_name: None,
        }
    }
}

/// A `LocalObjectReference` whose name is required and bounded.
pub(crate) fn secret_reference(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({
        "type": "object",
        "required": ["name"],
        "properties": {"name": {
            "description": "Name of a Secret in the cluster's namespace.",
            "type": "string",
            "minLength": 1,
            "maxLength": 253,
        }},
    })
}

fn archive_interval_default() -> String {
    "10s".into()
}

fn retention_default() -> String {
    "168h".into()
}
