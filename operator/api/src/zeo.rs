//! `spec.zeo`: the settings of the ZEO interface.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of the ZEO interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "ZeoOptions::default")]
pub struct ZeoOptions {
    /// Wire encoding. Pickle: every ZEO 5 and 6 client supports it. Msgpack: every client needs the
    /// msgpack package, and hangs without it.
    pub encoding: ZeoEncoding,
    /// The storage name that clients ask for. May contain letters, digits, '.', '_' and '-'.
    #[schemars(length(min = 1, max = 64))]
    #[x_kube(validation = Rule::new("self.matches('^[A-Za-z0-9._-]+$')").message(Message::Expression(
        "'storageName may contain only letters, digits and . _ -, was \"' + self + '\"'".into()
    )))]
    pub storage_name: String,
    /// How long a client may hold the commit lock before it is disconnected, such as 30s or 5m.
    /// Between 1s and 24h.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(h|m|s|ms))+$')").message(Message::Expression(
        "'transactionTimeout must be a duration with a unit, such as 30s or 5m, was \"' + self + '\"'".into()
    )))]
    pub transaction_timeout: String,
    /// What a node copies when it resyncs. Full: every revision it lacks. Fast: only current
    /// revisions, which leaves holes in that node's history; undo does not reach past them.
    pub recovery: ZeoRecovery,
    /// Whether the primary merges conflicting changes of BTrees buckets and sets. If false, clients
    /// merge them, which holds up other commits. True if unset.
    #[serde(rename = "mergeBTrees", skip_serializing_if = "Option::is_none")]
    pub merge_btrees: Option<bool>,
    /// Packing, which removes old revisions and unreachable objects.
    pub pack: ZeoPack,
}

/// The wire encoding of the ZEO protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ZeoEncoding {
    /// Protocol Z5.
    #[default]
    Pickle,
    /// Protocol M5.
    Msgpack,
}

/// What a node copies when it resyncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ZeoRecovery {
    /// Every revision that it lacks.
    #[default]
    Full,
    /// Only current revisions.
    Fast,
}

/// Packing, which removes old revisions and unreachable objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "ZeoPack::default")]
pub struct ZeoPack {
    /// When the primary packs, as a five-field cron expression in UTC or a macro such as @weekly.
    /// If unset, only clients start a pack.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    #[x_kube(validation = crate::schemas::cron_rule())]
    pub schedule: Option<String>,
    /// Days of history that a scheduled pack keeps for undo.
    #[schemars(range(min = 0, max = 36_500))]
    pub keep_days: i32,
    /// Whether a pack, scheduled or not, removes unreachable objects. Turn it off if other
    /// databases hold references into this one.
    pub garbage_collection: bool,
    /// Lets a pack go on when a referenced object is missing, instead of failing. It then deletes
    /// everything that was reachable only through that object.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_dangling_references: bool,
}

impl Default for ZeoOptions {
    fn default() -> Self {
        Self {
            encoding: ZeoEncoding::default(),
            storage_name: "1".into(),
            transaction_timeout: "300s".into(),
            recovery: ZeoRecovery::default(),
            merge_btrees: None,
            pack: ZeoPack::default(),
        }
    }
}

impl Default for ZeoPack {
    fn default() -> Self {
        Self {
            schedule: None,
            keep_days: 7,
            garbage_collection: true,
            allow_dangling_references: false,
        }
    }
}
