//! `spec.etcd`.

use std::collections::BTreeMap;

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Settings of the etcd interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.quota) || !has(self.quotaBackendBytes)").field_path(".quota").message(
        "set only one of quota and quotaBackendBytes"
    ),
    validation = Rule::new("(has(self.autoCompactionRetention) ? 1 : 0) + (has(self.autoCompactionRetentionMs) ? 1 : 0) + (has(self.autoCompactionRevisions) ? 1 : 0) <= 1").message(
        "set only one of autoCompactionRetention, autoCompactionRetentionMs and autoCompactionRevisions"
    ),
    validation = Rule::new("!has(self.tenantQuota) || ((has(self.auth) || has(self.users)) && (has(self.autoCompactionRetention) || has(self.autoCompactionRetentionMs)))").field_path(".tenantQuota").message(
        "tenantQuota needs auth or users, which tell tenants apart, and autoCompactionRetention, which frees what they delete"
    )
)]
pub struct EtcdOptions {
    /// Database size at which writes are rejected with etcd's NOSPACE error, such as 2Gi. From 16Mi
    /// to 1Ti, and less than storage.size. Defaults to (storage.size - 528Mi) / 2, up to 2Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('16Mi')) >= 0 && quantity(self).compareTo(quantity('1Ti')) <= 0").message(Message::Expression(
        "'quota must be a quantity from 16Mi to 1Ti, such as 2Gi, was \"' + self + '\"'".into()
    )))]
    pub quota: Option<String>,
    /// Like quota, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 16_777_216, max = 1_099_511_627_776_i64))]
    pub quota_backend_bytes: Option<i64>,
    /// History older than this is compacted, like etcd's periodic auto-compaction. From 1m to 744h;
    /// 0s leaves compaction to clients. If no auto-compaction field is set, history is compacted
    /// once the database takes 75 % of the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+(d|([.][0-9]+)?(h|m|s|ms)))+$')").message(Message::Expression(
        "'autoCompactionRetention must be a duration with a unit, such as 30m or 1h, was \"' + self + '\"'".into()
    )))]
    pub auto_compaction_retention: Option<String>,
    /// Like autoCompactionRetention, in milliseconds: 0, or at least 60000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_678_400_000_i64))]
    #[x_kube(validation = Rule::new("self == 0 || self >= 60000").message("autoCompactionRetentionMs must be 0, or at least 60000"))]
    pub auto_compaction_retention_ms: Option<i64>,
    /// The number of revisions to keep, like etcd's revision auto-compaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub auto_compaction_revisions: Option<i64>,
    /// Size of the largest write request, from 1Ki to 16Mi. Defaults to 1.5Mi, as in etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Ki')) >= 0 && quantity(self).compareTo(quantity('16Mi')) <= 0").message(Message::Expression(
        "'maxRequestSize must be a quantity from 1Ki to 16Mi, was \"' + self + '\"'".into()
    )))]
    pub max_request_size: Option<String>,
    /// Maximum number of operations in a transaction. Defaults to 128, as in etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_txn_ops: Option<i64>,
    /// Keeps etcd's authentication enabled. Nodes serve no client before it is. Removing the field
    /// leaves it enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<EtcdAuth>,
    /// What each tenant, an etcd user without the root role, may store with its history, such as
    /// 400Mi. From 1Mi to half of the quota. Needs autoCompactionRetention, and auth or users.
    /// Lowering it deletes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Mi')) >= 0").message(Message::Expression(
        "'tenantQuota must be a quantity of at least 1Mi, such as 400Mi, was \"' + self + '\"'".into()
    )))]
    pub tenant_quota: Option<String>,
    /// Users that may use only their own keys. The first one enables authentication, and
    /// NAME-client-tls then keeps its access unless auth is set. Changes need no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100))]
    #[x_kube(validation = Rule::new("self.all(a, self.exists_one(b, a.name == b.name))").message("each user needs a name of its own"))]
    pub users: Option<Vec<EtcdUser>>,
}

/// A user of etcd, and its permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdUser {
    /// The user's name. Its certificates are valid until it is removed, and never again.
    #[schemars(
        length(min = 1, max = 63),
        regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$")
    )]
    #[x_kube(validation = Rule::new("self != 'root' && !self.endsWith('-tls')").message(
        "a user's name must not be root, nor end in -tls as the nodes' Secrets do"
    ))]
    pub name: String,
    /// Key prefixes that it may read and watch, such as /config/. They have no wildcards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub read: Vec<String>,
    /// Key prefixes that it may also write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub read_write: Vec<String>,
    /// Grants what a kube-apiserver with this --etcd-prefix needs, such as /registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 256), regex(pattern = r"^(/[^/]+)+/?$"))]
    pub kube_apiserver_prefix: Option<String>,
    /// A new value withdraws the user's certificate within seconds, and puts another in its Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_version: Option<i64>,
    /// The Secret with the user's client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<UserSecret>,
}

/// The name and the metadata of a user's Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct UserSecret {
    /// Name of the Secret, in the cluster's namespace. Defaults to NAME-user-USER.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
    )]
    pub name: Option<String>,
    /// Additional labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations, for example to have a controller copy it to another namespace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::annotation_map")]
    pub annotations: BTreeMap<String, String>,
}

/// Settings of etcd's authentication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdAuth {
    /// The Secret with the password of the user root. Changing the password needs no restart.
    pub root_password_secret: PasswordSecret,
}

/// A Secret with a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct PasswordSecret {
    /// Name of the Secret, in the cluster's namespace.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// The key with the password, of 1 to 72 bytes. Only this key is mounted.
    #[serde(default = "password_key_default")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

fn password_key_default() -> String {
    "password".into()
}
